//! Compares what users with random rules may do with a real Redis: directly, in a transaction and in a script.

use leasekv_server::redis::{Kind, Spec, table};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use super::releases::Release;
use super::server::Redis;
use super::setting::{Port, Setting};
use crate::client::{Client, Value};
use crate::cluster::Cluster;

const USERS: usize = 24;
/// Every argument is one of these, so Redis decides which arguments are keys or channels.
const NAMES: [&str; 10] = ["a1", "a1", "a1", "a2", "a2", "a*", "b1", "b1", "c", ""];
const PATTERNS: [&str; 7] = ["a*", "a*", "b*", "?1", "[ab]2", "a\\*", "c"];

/// The requests whose keys or rights depend on options. `K` stands for a name.
const FORMS: &str = "set K K, set K K get, set K get, set K K nx GET, bitfield K, bitfield K get u8 0, \
    bitfield K get u8 0 set u8 0 1, bitfield K overflow sat INCRBY u8 0 1, sort K, sort K store K, sort K by nosort, \
    sort K store K store K, sort K by store, sort K store get, sort K by w*, sort K get #, sort_ro K, sort_ro K get w*, \
    xread streams K 0, xread count 1 streams K K 0 0, xreadgroup group K K streams K K > >, \
    xreadgroup group streams K noack streams K >";

/// The commands that Redis 7.4 lacks: a request, rights that suffice, and rights that do not.
const OWN_CASES: [(&str, &str, &[&str]); 24] = [
    ("delifeq a v", "~a +@string", &["%R~a +@all", "%W~a +@all", "~a +@read"]),
    ("set a v ifeq w", "~a +set", &["%W~a +@all"]),
    ("set a v ifdne w", "~a +set", &["%W~a +@all"]),
    ("delex a", "%W~a +@string", &["%R~a +@all", "~a +@read", "~a +@all -delex"]),
    ("delex a ifne v", "~a +delex", &["%R~a +@all", "%W~a +@all"]),
    ("digest a", "%R~a +@read", &["%W~a +@all", "~a +@write"]),
    ("increx a", "~a +@string", &["%R~a +@all", "%W~a +@all", "~a +@read"]),
    ("msetex 2 a v b w ex 9", "%W~a %W~b +@string", &["~a ~v +@all", "%R~* +@all", "~* +@fast"]),
    ("once t msetex 1 a v", "%W~a +once +msetex", &["~1 ~v +@all"]),
    ("hgetdel a fields 1 f", "~a +@hash", &["%R~a +@all", "%W~a +@all", "~a +@read"]),
    ("hgetex a ex 9 fields 1 f", "~a +@hash", &["%R~a +@all", "%W~a +@all", "~a +@read"]),
    ("hsetex a fields 1 f v", "%W~a +@hash", &["%R~a +@all", "~a +@read"]),
    ("xackdel a g ids 1 1", "%W~a +@stream", &["%R~a +@all", "~a +@read", "~a +xack +xdel"]),
    ("xdelex a ids 1 1", "%W~a +@stream", &["%R~a +@all", "~a +@read", "~a +xdel"]),
    ("xnack a g fail ids 1 1", "%W~a +@stream", &["%R~a +@all", "~a +@read"]),
    ("once t set a v", "%W~a +once +set", &["~a +set", "~a +once", "%R~a +@all", "~a +@all -@dangerous"]),
    ("once t xgroup create a g $", "~a +once +xgroup|create", &["~create +@all", "~a +@all -xgroup|create"]),
    ("once t publish a v", "&a +once +publish", &["~a +@all"]),
    ("once t once u set a v", "", &["~b +@all"]),
    ("leasekv.dump LAST", "%R~* +leasekv.dump", &["~a* +@all", "%W~* +@all", "~* +@all -@admin"]),
    ("leasekv.member LIST", "+leasekv.member", &["+@all -@dangerous"]),
    ("leasekv.member REMOVE 7", "", &["~* &* +@all"]),
    ("sentinel masters", "+sentinel -sentinel|failover", &["+@all -@dangerous"]),
    ("sentinel failover other", "+@admin", &["+sentinel -sentinel|failover"]),
];

fn texts(list: Value) -> Vec<String> {
    let Value::List(all) = list else { panic!("{list:?}") };
    all.iter().map(Value::text).collect()
}

fn connect(redis: &Redis) -> Client {
    Client::connect(redis.address()).expect("a connection")
}

/// Starts a server whose user `uN` has the rules at position N.
fn server_with(rules: &[impl AsRef<str>]) -> Cluster {
    let lines = rules.iter().enumerate().map(|(n, rules)| format!("user u{n} on >U{n}-PASSWORD {}\n", rules.as_ref()));
    Cluster::with_users(1, &(lines.collect::<String>() + "user default off"), &[])
}

fn is_denial(reply: &Value) -> bool {
    matches!(reply, Value::Error(text) if text.contains("NOPERM") || text.contains("ACL failure") || text.contains("ACL permissions"))
}

fn random_rules(specs: &[&Spec], categories: &[String], random: &mut StdRng) -> String {
    let mut pick = |all: &[&'static str]| *all.choose(random).expect("a word");
    let mut rules = vec![pick(&["+@all", "+@all", "allcommands", "nocommands"]).to_owned()];
    rules.extend((0..6).map(|_| [pick(&["~", "~", "%R~", "%W~", "%RW~", "&", "&"]), pick(&PATTERNS)].concat()));
    rules.push(pick(&["on", "on", "on", "%R~*", "%W~*", "allkeys", "&*", "resetchannels"]).to_owned());
    for _ in 0..random.random_range(0..24) {
        let (sign, name) = (if random.random() { '+' } else { '-' }, specs.choose(random).expect("a command").name);
        rules.push(match random.random_range(0..4) {
            0 => format!("{sign}@{}", categories.choose(random).expect("a category")),
            1 => format!("{sign}{}", name.split('|').next().unwrap_or(name).to_uppercase()),
            _ => format!("{sign}{name}"),
        });
    }
    rules.extend(random.random_bool(0.8).then(|| "+multi +exec +eval".to_owned()));
    rules.join(" ")
}

fn random_requests(spec: &Spec, random: &mut StdRng) -> Vec<Vec<&'static str>> {
    let forms = FORMS.split(", ").map(|form| form.split(' ').collect::<Vec<_>>());
    let mut forms: Vec<_> = forms.filter(|form| form[0] == spec.name).collect();
    if forms.is_empty() {
        let mut form: Vec<&str> = spec.name.split('|').collect();
        let more = if spec.arity < 0 && spec.name != "command" { random.random_range(0..3) } else { 0 };
        form.resize(usize::from(spec.arity.unsigned_abs()) + more, "K");
        match spec.syntax.split(' ').position(|word| word == "numkeys") {
            Some(at) => form[at + 1] = ["0", "1", "2", "2"][more + usize::from(spec.group != "scripting")],
            None => assert!(
                !spec.flags.contains("movable") && !spec.key_flags.contains("variable"),
                "{} needs forms",
                spec.name
            ),
        }
        forms.push(form);
    }
    forms
        .iter_mut()
        .flatten()
        .filter(|word| **word == "K")
        .for_each(|word| *word = NAMES.choose(random).expect("a name"));
    forms
}

pub(crate) fn compare() {
    let (redis, random) = (Redis::start_release(Release::REDIS_7_4), &mut StdRng::seed_from_u64(1));
    let mut reference = connect(&redis);
    let (known, categories) = (texts(reference.submit_line("COMMAND LIST")), texts(reference.submit_line("ACL CAT")));
    let (mut specs, own): (Vec<&Spec>, Vec<_>) =
        table::all().iter().partition(|spec| known.iter().any(|it| it == spec.name));
    for spec in own {
        assert!(
            OWN_CASES.iter().any(|case| case.0.split(' ').next() == spec.name.split('|').next()),
            "{} needs a case",
            spec.name
        );
    }
    let rules: Vec<String> = (0..USERS).map(|_| random_rules(&specs, &categories, random)).collect();
    specs.retain(|spec| spec.arity == -1 || !known.contains(&format!("{}|help", spec.name)));
    let server = server_with(&rules);
    let mut operator = server.client(0);
    assert_eq!(texts(operator.submit_line("ACL CAT")), categories);
    for category in &categories {
        let [ours, theirs] = [&mut operator, &mut reference].map(|it| texts(it.submit(&["ACL", "CAT", category])));
        for name in specs.iter().map(|spec| spec.name.to_owned()) {
            assert_eq!(ours.contains(&name), theirs.contains(&name), "{name} in {category}");
        }
    }
    for (n, rules) in rules.iter().enumerate() {
        let user = &format!("u{n}");
        assert_eq!(reference.submit_line(&format!("ACL SETUSER {user} on >U{n}-PASSWORD {rules}")), Value::ok());
        let setting = Setting::of(n as u64);
        let [mut ours, mut theirs] = [setting.address(&server), redis.address()].map(|address| {
            let mut client = Client::connect(address).expect("a connection").logged_in(user);
            assert!(matches!(client.submit(&["HELLO", setting.version()]), Value::List(_)), "{setting:?}");
            client
        });
        // The rules may deny this.
        let select = format!("SELECT {}", setting.database);
        assert_eq!(ours.submit_line(&select), theirs.submit_line(&select), "{setting:?} with {rules}");
        for (spec, words) in
            specs.iter().flat_map(|spec| random_requests(spec, random).into_iter().map(move |it| (spec, it)))
        {
            let case = format!("{setting:?}: {words:?} with {rules}");
            let dry_run = [&["ACL", "DRYRUN", user], &words[..]].concat();
            let (verdict, expected) = (operator.submit(&dry_run), reference.submit(&dry_run));
            // Redis checks the options of SORT only when it runs.
            assert!(
                verdict == expected || verdict.text().contains("option of SORT"),
                "{case}: {}, {}",
                verdict.text(),
                expected.text()
            );
            let is_denied = verdict != Value::ok();
            // The standalone port refuses these whatever the rights.
            let is_at_port = setting.port == Port::Cluster
                || (spec.group != "cluster" && !["bgrewriteaof", "shutdown"].contains(&spec.name));
            // A command such as QUIT or SHUTDOWN would end the test.
            if (is_denied || spec.kind != Kind::Connection) && is_at_port {
                let (reply, expected) = (ours.submit(&words), theirs.submit(&words));
                assert_eq!([is_denial(&reply), is_denial(&expected)], [is_denied; 2], "{case}");
                assert!(!is_denied || reply == expected, "{case}: {reply:?}, {expected:?}");
                if rules.ends_with("+multi +exec +eval") {
                    check_indirectly(&mut ours, &words, is_denied, &case);
                }
            }
        }
    }
}

/// Sends a command in a transaction and in a script.
fn check_indirectly(client: &mut Client, words: &[&str], is_denied: bool, case: &str) {
    client.submit(&["MULTI"]);
    assert_eq!(is_denial(&client.submit(words)), is_denied, "{case}");
    assert!(matches!(client.submit(&["EXEC"]), Value::Error(_)) || !is_denied, "{case}");
    let reply = client.submit(&[&["EVAL", "return redis.call(unpack(ARGV))", "0"], words].concat());
    let is_barred = matches!(&reply, Value::Error(text) if text.contains("not allowed from script"));
    assert!(is_barred || is_denial(&reply) == is_denied, "{case}: {reply:?}");
}

pub(crate) fn check_own_commands() {
    let cases = OWN_CASES.iter().flat_map(|(line, enough, too_few)| {
        let allowed = (!enough.is_empty()).then_some((line, enough, false));
        too_few.iter().map(move |rules| (line, rules, true)).chain(allowed)
    });
    let server = server_with(&Vec::from_iter(cases.clone().map(|(_, rules, _)| format!("{rules} +multi +exec +eval"))));
    for (n, (line, rules, is_denied)) in cases.enumerate() {
        let (mut client, case) = (server.client(0).logged_in(&format!("u{n}")), format!("{line} with {rules}"));
        assert_eq!(is_denial(&client.submit_line(line)), is_denied, "{case}");
        check_indirectly(&mut client, &line.split(' ').collect::<Vec<_>>(), is_denied, &case);
    }
}

/// The lists also deny each command and each category that the release has.
pub(crate) fn read_lists() {
    for release in [Release::REDIS_7_0, Release::REDIS_7_4, Release::REDIS_8, Release::VALKEY_9] {
        let redis = Redis::start_release(release);
        let mut reference = connect(&redis);
        let categories = texts(reference.submit_line("ACL CAT")).into_iter().map(|name| format!("@{name}"));
        for name in texts(reference.submit_line("COMMAND LIST")).into_iter().chain(categories) {
            reference.submit_line(&format!("ACL SETUSER without-{name} +@all -{name}"));
        }
        reference.submit_line("ACL SETUSER app on >APP-PASSWORD ~a:* %R~b:* &news +@all -@dangerous +config|get");
        let server = Cluster::with_users(1, &texts(reference.submit_line("ACL LIST")).join("\n"), &[]);
        let mut client = server.client(0).logged_in("app");
        let lines = ["INCR a:1", "GET b:1", "PUBLISH news 1", "CONFIG GET port", "INCR b:1", "PUBLISH a 1", "FLUSHALL"];
        assert_eq!(lines.map(|it| is_denial(&client.submit_line(it))), [false, false, false, false, true, true, true]);
    }
}
