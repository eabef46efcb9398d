//! Tests of what a return puts back, after the writes that have followed its pop.

use std::collections::BTreeSet;

use super::returns::Popped;
use super::savepoint::any_write;
use super::trial_tests::{commit, run, spec_of, submit};
use crate::keyspace::Keyspace;
use crate::marks::Ticket;
use crate::op::Op;
use crate::script::sha1;
use crate::specs::{SHORT_EXEC, SPECS};
use crate::transaction::EXEC_WRITES;
use crate::{Kind, Protocol, Reply, look_up, pack};

const UNIX_MS: u64 = 1_900_000_000_000;
/// The scenarios run in each of these, and `@` in a request stands for it.
const DATABASES: [usize; 3] = [0, 3, 15];
/// The database that none of the scenarios selects.
const ELSEWHERE: usize = 7;

/// Writes that would have removed the element `job`, with the score 5, from the list or the sorted set `k`.
const REMOVING: &str = "del other k,unlink k,delex k,once t del k,flushdb,flushall,rename k new,rename list k,\
    renamenx k new,move k 7,copy list k replace,copy list k db @ replace,expire k 0,pexpire k -1,expireat k 1,\
    pexpireat k 1,set k v,set k v xx,setex k 9 v,psetex k 9 v,mset new v k v,msetex 1 k v,bitop not k text,\
    sort list alpha store k,sdiffstore k set,sinterstore k set,sunionstore k none,zdiffstore k 1 zset,\
    zinterstore k 1 zset,zunionstore k 1 none,zrangestore k zset 0 -1,eval redis.call(unpack(ARGV)) 0 del k,\
    evalsha SHA 0,fcall delete 0";
const REMOVING_FROM_LIST: &str = "lrem k 0 job,lrem k 1 job,lrem k -2 job,ltrim k 1 0,ltrim k -1 -2";
const REMOVING_FROM_SET: &str = "zrem k a job,zremrangebyscore k 5 5,zremrangebylex k [j [k,zremrangebyrank k 0 -1";
/// Writes that would have left it there.
const KEEPING: &str = "del other,delex k ifeq v,delifeq k v,getdel k,getex k px 1,getset k v,set k v nx,set k v get,\
    set k v ex 0,setnx k v,msetnx k v,msetex 1 k v nx,append k v,setrange k 0 v,incr k,incrby k 1,incrbyfloat k 1,increx k,\
    decr k,decrby k 1,setbit k 0 1,bitfield k set u8 0 1,bitop not new k,pfadd k v,pfmerge k,flushdb x,rename k k,\
    renamenx list k,renamenx k k,move k @,move k 99,copy list k,copy k new replace,copy list k db 7 replace,persist k,\
    expire k 60,expire k 0 xx,expire k 0 gt,sort k alpha store new,lpush k v,rpush k v,lpushx k v,rpushx k v,\
    linsert k before job v,lrem k 0 v,lrem k x job,ltrim k 0 999,ltrim k 0 -1,ltrim k x 0,lmove list k left left,\
    zadd k 1 v,zincrby k 1 v,zrem k v,zremrangebyscore k (5 9,zremrangebylex k [a [b,zremrangebyrank k 0 -999,\
    zunionstore k 2 k zset,zunionstore new 1 k,zunionstore k 1 zset weights x,zrangestore k k 0 -1,hset k f v,hmset k f v,\
    hsetnx k f v,hdel k job,hincrby k f 1,hincrbyfloat k f 1,hexpire k 0 fields 1 job,hpexpire k 0 fields 1 job,\
    hexpireat k 1 fields 1 job,hpexpireat k 1 fields 1 job,hpersist k fields 1 job,hgetdel k fields 1 job,\
    hgetex k px 1 fields 1 job,hsetex k fields 1 f v,sadd k v,srem k job,spop k,smove k new job,xadd k 1 f v,xdel k 1,\
    xdelex k ids 1 1,xtrim k maxlen 0,xsetid k 1,xack k g 1,xackdel k g ids 1 1,xnack k g fail ids 1 1,xclaim k g c 0 1,\
    xautoclaim k g c 0 0,xreadgroup group g c streams k >,xgroup create k g 0 mkstream,xgroup setid k g 0,\
    xgroup createconsumer k g c,xgroup delconsumer k g c,xgroup destroy k g,publish k job,spublish k job,\
    function delete k,function flush,function load k";
/// Writes that would have taken or changed it. But they have met other elements or none, so it returns.
const IN_DOUBT: &str = "lpop k,rpop k,lmpop 1 k left,blpop k 0,brpop k 0,blmpop 0 1 k left,lmove k new left left,\
    blmove k new left left 0,rpoplpush k new,brpoplpush k new 0,lset k 0 v,ltrim k 1 -1,zpopmin k,zpopmax k,\
    zmpop 1 k min,bzpopmin k 0,bzpopmax k 0,bzmpop 0 1 k min,zremrangebyrank k 0 0,zinterstore k 2 k zset";

const SCRIPT: &str = "redis.call('unlink','k')";

/// A keyspace in which one pop is abandoned.
struct Scenario {
    keyspace: Keyspace,
    database: usize,
}

impl Scenario {
    fn new(database: usize, lines: &str) -> Scenario {
        let mut keyspace = Keyspace::latest(1);
        let mut clock = keyspace.clock();
        clock.set_unix_time(UNIX_MS);
        keyspace.set_clock(clock);
        let library = format!("#!lua name=l\nredis.register_function('delete', function() {SCRIPT} end)");
        assert_eq!(submit(&mut keyspace, &[b"function", b"load", library.as_bytes()]), "$1 l");
        run(&mut keyspace, &format!("eval {SCRIPT} 0"));
        // Each database has a key of the same name, which a return must not touch.
        (0..16).filter(|it| ![database, ELSEWHERE].contains(it)).for_each(|other| {
            run(&mut keyspace, &Scenario::prefixed(other, "rpush k bystander"));
        });
        let mut scenario = Scenario { keyspace, database };
        lines.split(',').for_each(|line| drop(scenario.run(line)));
        scenario
    }

    fn prefixed(database: usize, line: &str) -> String {
        let sha = String::from_utf8_lossy(sha1(SCRIPT.as_bytes()).as_ref()).into_owned();
        let line = line.replace('@', &database.to_string()).replace("SHA", &sha);
        if database == 0 { line } else { format!("#{database} {line}") }
    }

    fn run(&mut self, line: &str) -> String {
        run(&mut self.keyspace, &Scenario::prefixed(self.database, line))
    }

    /// Commits a request, and returns the writes in its entry.
    fn log(&mut self, line: &str) -> Vec<u8> {
        let line = Scenario::prefixed(self.database, line);
        let args = Vec::from_iter(line.split(' ').map(str::as_bytes));
        let reply = &mut Vec::new();
        commit(&mut self.keyspace, |it| it.request(spec_of(&args), &args, &mut Reply::new(Protocol::Resp2, reply)))
    }

    fn pop(&mut self, line: &str) -> Option<Popped> {
        let prefixed = Scenario::prefixed(self.database, line);
        let args = Vec::from_iter(prefixed.split(' ').map(str::as_bytes));
        let popped = self.keyspace.about_to_pop(spec_of(&args), &args);
        self.run(line);
        popped
    }

    fn wait(&mut self, ms: u64) {
        let mut clock = self.keyspace.clock();
        clock.advance_to(clock.ms() + ms);
        self.keyspace.set_clock(clock);
    }

    /// Runs a pop, then `lines`, and then the return. The pop's member follows the lines, unless `is_sent_early`. Then the
    /// leader does. A line that is a number lets as many milliseconds pass.
    fn abandon(&mut self, pop: &str, lines: &[&str], is_sent_early: bool) {
        let mut popped = self.pop(pop).expect("an element");
        let mut entries = Vec::new();
        for line in lines {
            if let Ok(ms) = line.parse() {
                self.wait(ms);
                continue;
            }
            let (writes, clock) = (self.log(line), self.keyspace.clock());
            match is_sent_early {
                true => entries.push((clock.ms(), writes)),
                false => _ = any_write(&writes, |spec, args| !popped.follow(spec, args, clock)),
            }
        }
        self.put_back(&popped, &entries);
    }

    fn put_back(&mut self, popped: &Popped, entries: &[(u64, Vec<u8>)]) {
        let before = self.other_databases();
        popped.encode(77, |args| {
            let (popped, checked) = Popped::decode(&EXEC_WRITES, args, 1).expect("a return");
            assert_eq!(checked, 77);
            let entries = entries.iter().map(|(ms, writes)| (*ms, &writes[..]));
            commit(&mut self.keyspace, |trial| trial.put_back(Ticket { run: 1, number: 0 }, popped, entries));
        });
        assert_eq!(self.other_databases(), before);
    }

    fn other_databases(&mut self) -> Vec<String> {
        let others = (0..16).filter(|it| *it != self.database);
        let lines = others.flat_map(|it| ["dbsize", "llen k", "pttl k"].map(|line| Scenario::prefixed(it, line)));
        lines.map(|line| run(&mut self.keyspace, &line)).collect()
    }

    fn has_job(&mut self) -> bool {
        ["lrange k 0 -1", "zrange k 0 -1"].iter().any(|line| self.run(line).contains("$3 job"))
    }
}

fn lines(lists: &[&'static str]) -> Vec<&'static str> {
    lists.iter().flat_map(|list| list.split(',')).collect()
}

#[test]
fn a_return_undoes_exactly_what_its_pop_has_done() {
    let contents = |it: &mut Scenario| ["lrange k 0 -1", "zrange z 0 -1 withscores", "pttl k"].map(|line| it.run(line));
    let pops = "blpop none k 0,brpop k text 0,blmpop 0 2 none k left count 2,blmpop 0 1 k RIGHT count 9,bzpopmin z 0,\
                bzpopmax none z 0,bzmpop 0 1 z max count 2,bzmpop 0 1 z min count 9";
    let taking_nothing = "blpop none 0,blpop text k 0,blpop z k 0,bzpopmin k z 0,blpop k -1,blmpop x 1 k left,\
                          blmpop 0 1 k left count 0,bzmpop 0 1 z left";
    for (line, database) in lines(&[pops, taking_nothing]).into_iter().flat_map(|it| DATABASES.map(|db| (it, db))) {
        let mut scenario = Scenario::new(database, "rpush k a b c,expire k 9,zadd z -inf a 0.1 b 1e300 c,set text v");
        let (before, popped) = (contents(&mut scenario), scenario.pop(line));
        assert_eq!(contents(&mut scenario) != before, popped.is_some(), "{line}");
        popped.iter().for_each(|popped| scenario.put_back(popped, &[]));
        assert_eq!(contents(&mut scenario), before, "{line}");
    }
}

#[test]
fn the_lists_of_writes_have_every_write_command() {
    let named = |line: &str| look_up(&Vec::from_iter(line.split(' ').map(str::as_bytes))).expect(line).name;
    let all = lines(&[REMOVING, REMOVING_FROM_LIST, REMOVING_FROM_SET, KEEPING, IN_DOUBT]);
    let listed = BTreeSet::from_iter(all.into_iter().map(named));
    let writes = SPECS.iter().filter(|spec| spec.kind == Kind::Write && spec.op != Op::Container);
    assert_eq!(Vec::from_iter(writes.map(|spec| spec.name).filter(|name| !listed.contains(name))), [""; 0]);
}

#[test]
fn an_element_returns_unless_a_write_would_have_removed_it() {
    let others = "set text v,rpush list v,sadd set v,zadd zset 1 v";
    for (push, pop, own, foreign) in [
        ("rpush k job", "blpop k 0", REMOVING_FROM_LIST, REMOVING_FROM_SET),
        ("zadd k 5 job", "bzpopmin k 0", REMOVING_FROM_SET, REMOVING_FROM_LIST),
    ] {
        let (removing, in_doubt) = (lines(&[REMOVING, own]), lines(&[IN_DOUBT]));
        for (number, line) in lines(&[REMOVING, own, KEEPING, foreign, IN_DOUBT]).into_iter().enumerate() {
            let new = || Scenario::new(DATABASES[number % 3], &format!("{others},{push}"));
            let mut without_pop = new();
            without_pop.run(line);
            assert!(in_doubt.contains(&line) || without_pop.has_job() != removing.contains(&line), "{push}, {line}");
            for is_sent_early in [false, true] {
                let mut scenario = new();
                let mut popped = scenario.pop(pop).expect("an element");
                let (writes, clock) = (scenario.log(line), scenario.keyspace.clock());
                // The write may have given the emptied key another type, which is a reason of its own not to return.
                scenario.run("del k");
                if !is_sent_early {
                    any_write(&writes, |spec, args| !popped.follow(spec, args, clock));
                }
                scenario.put_back(&popped, &Vec::from_iter(is_sent_early.then_some((clock.ms(), writes))));
                assert_eq!(scenario.has_job(), !removing.contains(&line), "{push}, {line}, {is_sent_early}");
            }
        }
    }
}

#[test]
fn a_write_that_affects_a_returned_element_is_logged_although_its_key_is_missing() {
    let affecting = lines(&[REMOVING, REMOVING_FROM_LIST, REMOVING_FROM_SET, "expire k 60,persist k"]);
    let harmless = lines(&["lpop k,lmove k new left left,zpopmin k,del other"]);
    for line in affecting.iter().chain(&harmless) {
        let scenario = Scenario::new(0, "set text v,rpush list v,sadd set v,zadd zset 1 v,rpush k job,blpop k 0");
        let prefixed = Scenario::prefixed(0, line);
        let (args, keyspace) = (Vec::from_iter(prefixed.split(' ').map(str::as_bytes)), &scenario.keyspace);
        let (spec, mut reply) = (spec_of(&args), Vec::new());
        let reply = &mut Reply::new(Protocol::Resp2, &mut reply);
        let is_kept =
            spec.may_change_nothing() && keyspace.attempt(None, spec, &args, keyspace.time_ms(), reply).is_ok();
        assert_eq!(is_kept, harmless.contains(line), "{line}");
    }
}

#[test]
fn only_writes_to_the_same_database_count() {
    for line in ["del k", "flushdb", "expire k 0", "lrem k 0 job", "move k 3", "copy k k db 3", "copy a k replace"] {
        let mut scenario = Scenario::new(3, "rpush k job");
        let mut popped = scenario.pop("blpop k 0").expect("an element");
        let args = Vec::from_iter(line.split(' ').map(str::as_bytes));
        assert!(popped.follow(spec_of(&args), &args, scenario.keyspace.clock()), "{line}");
    }
}

#[test]
fn the_writes_of_a_short_transaction_count() {
    for (last, is_left) in [("#3 del k", false), ("del k", true)] {
        let mut scenario = Scenario::new(3, "rpush k job");
        let (mut popped, mut packed) = (scenario.pop("blpop k 0").expect("an element"), Vec::new());
        for line in ["#3 incr n", last] {
            pack(&Vec::from_iter(line.split(' ').map(str::as_bytes)), &mut packed);
        }
        let (spec, args) = (&SHORT_EXEC, [&b"!exec"[..], &packed]);
        assert_eq!(popped.follow(spec, &args, scenario.keyspace.clock()), is_left);
    }
}

#[test]
fn only_the_removed_elements_stay_away() {
    for (fill, pop, lines, read, expected) in [
        ("rpush k a b c", "blmpop 0 1 k left count 3", &["lrem k 0 b"][..], "lrange k 0 -1", "*2 $1 a $1 c"),
        ("zadd k 1 a 2 b", "bzmpop 0 1 k min count 2", &["zremrangebyscore k 2 9"], "zrange k 0 -1", "*1 $1 a"),
        // `LREM` has removed an equal element in the place of the popped one.
        ("rpush k a a", "blpop k 0", &["lrem k 1 a"], "llen k", ":1"),
        ("rpush k a", "blpop k 0", &["rpush k a", "lrem k 1 a"], "llen k", ":1"),
        ("rpush k a", "blpop k 0", &["delex k", "rpush k new"], "lrange k 0 -1", "*1 $3 new"),
    ] {
        for is_sent_early in [false, true] {
            let mut scenario = Scenario::new(3, fill);
            scenario.abandon(pop, lines, is_sent_early);
            assert_eq!(scenario.run(read), expected, "{lines:?}");
        }
    }
}

#[test]
fn an_element_returns_with_the_latest_deadline_of_its_key() {
    let at = format!("pexpireat k {}", UNIX_MS + 7_000);
    for (first, lines, pttl) in [
        ("persist k", &["expire k 60"][..], 60_000),
        ("persist k", &["expire k 60", "1000", "pexpire k 5000", "1000"], 4_000),
        ("persist k", &[&at, "1000"], 6_000),
        ("persist k", &["eval redis.call('expire','k',60) 0"], 60_000),
        ("persist k", &["expire k 60 xx"], -1),
        ("persist k", &["expire k 1", "1001"], -2),
        ("expire k 9", &["1000"], 8_000),
        ("expire k 9", &["expire k 60 nx", "expire k 5 gt"], 9_000),
        ("expire k 9", &["persist k", "10000"], -1),
        ("expire k 9", &["expire k 60", "10000"], 50_000),
        ("expire k 9", &["10000", "expire k 60"], -2),
        // A key that exists keeps its own.
        ("expire k 9", &["rpush k new"], -1),
        ("persist k", &["rpush k new", "expire k 60"], 60_000),
    ] {
        for (database, is_sent_early) in DATABASES.into_iter().flat_map(|it| [(it, false), (it, true)]) {
            let mut scenario = Scenario::new(database, &format!("rpush k job,{first}"));
            scenario.abandon("blpop k 0", lines, is_sent_early);
            assert_eq!((scenario.run("pttl k"), scenario.has_job()), (format!(":{pttl}"), pttl != -2), "{lines:?}");
        }
    }
}
