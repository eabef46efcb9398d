//! The number of commands that an import sends for each key.

use super::contents::{assert_equal, repeat, send};
use super::programs::{Redis, import, run};
use super::protection::add_user;
use crate::client::Client;
use crate::cluster::Cluster;

const KEYS: usize = 3_000;
const STRING: &str = "r('SET', i, i)";
const HASH: &str = "r('HSET', i, 'a', i, 'b', i)";

/// Lists the commands that a server has run about once or more for each key, such as `hlen 2, hscan 2`.
fn commands_per_key(client: &mut Client) -> String {
    let stats = client.submit(&["INFO", "commandstats"]).text();
    let lines = stats.lines().filter_map(|line| line.strip_prefix("cmdstat_")?.split_once(":calls="));
    let calls = lines.filter_map(|(name, rest)| Some((name, rest.split(',').next()?.parse::<usize>().ok()?)));
    let rounded = calls.map(|(name, calls)| (name, (calls + KEYS / 2) / KEYS)).filter(|(_, calls)| *calls > 0);
    let mut all = Vec::from_iter(rounded.map(|(name, calls)| format!("{name} {calls}")));
    all.sort();
    all.join(", ")
}

/// Each key is read twice: for the copy, and for the comparison.
pub(crate) fn a_small_key_takes_few_commands() {
    for (body, at_source, at_target) in [
        (STRING, "getrange 2, strlen 2", "getrange 1"),
        ("r('SET', i, i, 'EX', 9000)", "getrange 2, pexpiretime 2, strlen 2", "getrange 1, pexpiretime 1, set 1"),
        (HASH, "hlen 2, hscan 2, memory|usage 2", "hlen 1, hmget 1, hset 1"),
    ] {
        let (source, target) = (Redis::start(&[]), Cluster::start(1, &[]));
        add_user(&mut source.client());
        repeat(&mut source.client(), KEYS, body);
        send(&mut source.client(), "CONFIG RESETSTAT");
        let url = format!("redis://mover:PASSWORD@{}", source.address);
        run(&mut import(&url, target.address(0)), 0, &["imported 3,000 keys; both sides are equal"]);
        assert_eq!([source.client(), target.client(0)].map(|mut it| commands_per_key(&mut it)), [at_source, at_target]);
    }
}

pub(crate) fn rare_types_and_ttls_among_many_like_keys_are_copied() {
    let (source, target) = (Redis::start(&[]), Cluster::start(1, &[]));
    let mut client = source.client();
    for (database, body) in [STRING, HASH].into_iter().enumerate() {
        send(&mut client, &format!("SELECT {database}"));
        repeat(&mut client, KEYS, body);
        repeat(&mut client, 1, "r('SET', 'empty', '') r('XGROUP', 'CREATE', 'stream', 'g', 0, 'MKSTREAM')");
        send(&mut client, "RPUSH list a; HSET hash a b; SET string a; EXPIRE 7 9000");
    }
    run(&mut import(&source.url(), target.address(0)), 0, &["imported 6,010 keys; both sides are equal"]);
    assert_equal(source.client(), target.client(0));
}

pub(crate) fn mixed_types_cause_no_errors_at_the_source() {
    let (source, target) = (Redis::start(&[]), Cluster::start(1, &[]));
    repeat(&mut source.client(), KEYS, &format!("if i % 2 == 0 then {STRING} else {HASH} end"));
    run(&mut import(&source.url(), target.address(0)), 0, &["both sides are equal"]);
    let errors = source.client().submit(&["INFO", "errorstats"]).text();
    assert!(!errors.contains("WRONGTYPE"), "{errors}");
}
