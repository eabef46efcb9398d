//! `tests/redis/rights.rs` compares the rights to each command with those in a real Redis.

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use super::users::hash;
use super::*;

fn parse(rules: &str) -> Result<(Users, Vec<String>), String> {
    Users::parse(&format!("user default off\nuser app {rules}"))
}

fn allows(users: &Users, name: &str, line: &str) -> bool {
    let args: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
    users.get(name.as_bytes()).expect("a user").rights.check(look_up(&args).expect("a command"), &args).is_ok()
}

#[test]
fn a_rule_that_is_not_understood_is_refused_with_its_place() {
    for (rules, expected) in [
        ("+@all -flushal", "word 4: it denies an unknown command or category; did you mean -flushall?"),
        ("-@dangerus", "did you mean -@dangerous?"),
        ("-config|sett", "did you mean -config|set?"),
        ("+select|0", "first argument of select"),
        ("+config|get|dir", "first argument of config|get"),
        ("(+get ~a)", "selectors"),
        ("db=0,1", "all databases"),
        ("resetdbs", "all databases"),
        ("~* ~app:*", "restricts nothing"),
        ("~* %R~*", "restricts nothing"),
        ("allchannels &news", "restricts nothing"),
        ("%~a", "%R~PATTERN"),
        ("on # the shop", "a line of its own"),
        ("> secret", "right after >"),
        (">${APP_PASSWORD}", "not expanded"),
        (">\"$APP_PASSWORD\"", "not expanded"),
        (">{{password}}", "not expanded"),
        ("+@all ~a,-flushall", "denies nothing"),
        ("-@dangerous +@all", "put it first"),
        ("-flushall allcommands", "put it first"),
        ("<secret", "does not have"),
        ("+@all ~a\u{a0}-flushall", "non-breaking"),
        ("+@all ~a\u{200b}-flushall", "invisible"),
        (&"+get ".repeat(2_000), "more than 8192 bytes"),
    ] {
        let problem = parse(rules).expect_err(rules);
        assert!(problem.starts_with("line 2: ") && problem.contains(expected), "{problem}");
    }
    assert_eq!(parse("on\nuser app off").expect_err("twice"), "line 3: this user has an earlier line");
    assert!(Users::parse("user app on").expect_err("no default").contains("user default off"));
}

#[test]
fn what_this_server_lacks_may_be_denied_and_grants_nothing() {
    let (users, warnings) =
        parse("on >a -debug -@geo -@json -ft.search -config|rewrite +geoadd +gett ~*").expect("valid");
    assert!(!allows(&users, "app", "get a"));
    assert!(matches!(&warnings[..], [a, b] if a.contains("+geoadd") && b.ends_with("+get?")), "{warnings:?}");
}

#[test]
fn likely_slips_get_a_message_without_the_password() {
    for (line, expected) in [
        ("user app>s3cret on", "expected `user NAME"),
        ("user app:s3cret on", "needs >PASSWORD"),
        ("user app >s3cret", "needs the rule on"),
        ("user app on >'s3cret'", "quotes"),
        ("user app on >s3cret +@all ~a,~b", "commas"),
    ] {
        let said =
            Users::parse(&format!("user default off\n{line}")).map_or_else(|it| it, |(_, warnings)| warnings.concat());
        assert!(said.contains(expected) && !said.contains("s3cret"), "{line}: {said}");
    }
}

#[test]
fn passwords_are_added_and_removed_and_nopass_matches_nothing() {
    for (rules, valid) in [
        (format!(">a #{} >c <c", hash(b"b")), "ab"),
        (format!(">a >a >b !{}", hash(b"a")), "b"),
        (">a resetpass >b".to_owned(), "b"),
        (">a reset >c".to_owned(), "c"),
        (">a nopass".to_owned(), ""),
    ] {
        let (users, warnings) = parse(&format!("{rules} on")).expect("valid");
        let accepted = ["a", "b", "c"].into_iter().filter(|it| users.with_password(b"app", it.as_bytes()).is_some());
        assert_eq!((&*accepted.collect::<String>(), warnings.is_empty()), (valid, !valid.is_empty()), "{rules}");
    }
}

#[test]
fn the_digest_depends_on_rights_but_not_on_passwords() {
    let digest = |rules| parse(rules).expect("valid").0.digest();
    assert_eq!(digest("on >a ~a +get"), digest("on >b resetchannels ~a -@all +GET"));
    for other in ["off ~a +get", "on %R~a +get", "on ~a &a +get", "on ~a +set"] {
        assert_ne!(digest("on ~a +get"), digest(other));
    }
}

#[test]
fn nobody_can_name_the_token_of_another_user() {
    let (users, _) = Users::parse("user default ~a +@all\nuser a\nuser ab").expect("valid");
    let token = |name: &str, token: &str| users.get(name.as_bytes()).expect("a user").own_token(token.as_bytes());
    assert_ne!(token("a", "bc"), token("ab", "c"));
    assert_eq!(token("default", "c"), None);
    let foreign = String::from_utf8(token("a", "c").expect("a token")).expect("text");
    assert!(
        allows(&users, "default", "once c incr a") && !allows(&users, "default", &format!("once {foreign} incr a"))
    );
}

#[test]
fn any_file_is_read_alike_however_it_is_saved_and_no_message_has_a_password() {
    let starts = ["", ">", ">", "<", "#", "!", "~", "~", "%", "%R~", "%w~", "&", "+", "+", "-", "+@", "-@", "(", "é"];
    let ends = ["", "*", "s3cret", "s3cret", "all", "read", "get", "config|get", "on", "reset", "é|", "[a", "\\", "\""];
    let (random, mut valid) = (&mut StdRng::seed_from_u64(1), 0);
    for _ in 0..3_000 {
        let count = random.random_range(0..5);
        let rule = |_| [&starts[..], &ends].map(|all| *all.choose(random).expect("a part")).concat();
        let rules = (0..count).map(rule).collect::<Vec<_>>().join(" ");
        let summary = |parsed: Result<(Users, Vec<String>), String>| parsed.map(|(users, said)| (users.digest(), said));
        let expected = summary(parse(&rules));
        assert!(!format!("{expected:?}").contains("s3cret"), "{expected:?}");
        for saved in [
            format!("user default off\r\n\tuser  app\t{} \r\n\r\n# the end", rules.replace(' ', " \t")),
            format!(" 9) \"user default off\"\n10) \"user app {}\"\n", rules.as_bytes().escape_ascii()),
        ] {
            assert_eq!(summary(Users::parse(&saved)), expected, "{saved}");
        }
        valid += usize::from(count > 1 && expected.is_ok());
    }
    assert!(valid > 200, "{valid}");
}

#[test]
fn a_command_needs_the_access_that_its_options_ask_for() {
    let (users, _) = parse("on nopass +@all %R~r* %W~w* ~both* &news*").expect("valid rules");
    for (allowed, denied) in [
        ("set w v", "set w v get"),
        ("set both v ifeq old", "set w v ifeq old"),
        ("delifeq both v", "delifeq w v"),
        ("bitfield r get u8 0", "bitfield r incrby u8 0 1"),
        ("bitfield both set u8 0 1", "bitfield r set u8 0 1"),
        ("sort r store w", "sort w store r"),
        ("sort r", "sort r get other*"),
        ("once t set w v", "once t set r v"),
        ("publish news1 text", "publish other news"),
        ("spublish news1 text", "spublish other news"),
        ("subscribe news1 news2", "subscribe news1 other"),
        ("sunsubscribe other", "ssubscribe other"),
        ("psubscribe news*", "psubscribe news1*"),
    ] {
        assert_eq!([allowed, denied].map(|line| allows(&users, "app", line)), [true, false], "{allowed}");
    }
}
