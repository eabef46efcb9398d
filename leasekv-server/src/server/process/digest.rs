//! Computes the digests (hashes) with which the command-line tool `member verify` checks that all members have the same
//! data.
//!
//! Sending a hash of every key would be too expensive, so the comparison has two rounds. Each key belongs to one of
//! [`BUCKETS`] buckets, chosen by a hash of its database and name. A bucket's digest is the XOR of its keys' digests,
//! and thus does not depend on the order of the keys. The first round compares the digests of all buckets
//! ([`summary`]). The second round compares the individual keys of a few buckets that differ ([`list`]).
//!
//! All members hash a frozen copy of their keyspace, taken at the same log index. A function library (`FUNCTION LOAD`)
//! is hashed like a key.

use crate::redis::Frozen;
use crate::redis::keyspace::DigestedKey;
use crate::server::storage::replay::skipping::quoted;

/// The number of buckets into which the keys are grouped.
pub(crate) const BUCKETS: usize = 4_096;
/// The maximum number of keys that [`list`] returns.
pub(crate) const MAX_LISTED: usize = 50_000;

fn bucket(key: &DigestedKey) -> usize {
    (key.id % BUCKETS as u64) as usize
}

/// Returns the number of keys and each bucket's digest, separated by spaces. Stops early, with an incomplete result,
/// once `is_wanted` returns `false`.
pub(crate) fn summary(keys: &Frozen, is_wanted: impl Fn() -> bool) -> String {
    let (mut count, mut buckets) = (0_u64, vec![0_u64; BUCKETS]);
    keys.digest_each(is_wanted, |key| {
        count += u64::from(key.database.is_some());
        buckets[bucket(key)] ^= key.digest();
    });
    let digests: String = buckets.iter().map(|digest| format!(" {digest:x}")).collect();
    format!("{count}{digests}")
}

/// Returns one line for each key in `buckets`, with its digest, its ID and a readable name. Stops early, with an
/// incomplete result, once `is_wanted` returns `false`.
pub(crate) fn list(keys: &Frozen, buckets: &[usize], is_wanted: impl Fn() -> bool) -> String {
    let mut lines = Vec::new();
    keys.digest_each(is_wanted, |key| {
        if buckets.contains(&bucket(key)) && lines.len() < MAX_LISTED {
            let (digest, name) = (key.digest(), quoted(&key.name));
            lines.push(match key.database {
                None => format!("{digest:x} {:x} the library {name}\n", key.id),
                Some(database) => format!("{digest:x} {:x} {name} in database {database}\n", key.id),
            });
        }
    });
    lines.concat()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::redis::database::split_prefix;
    use crate::redis::{Keyspace, Protocol, Reply, look_up};

    fn keyspace(requests: &str) -> Keyspace {
        let mut keyspace = Keyspace::latest(7);
        for request in requests.split_terminator("; ") {
            let args: Vec<&[u8]> = request.split(' ').map(str::as_bytes).collect();
            let spec = look_up(split_prefix(&args).1).expect("a command");
            keyspace.write(spec, &args, &mut Reply::new(Protocol::Resp2, &mut Vec::new()));
        }
        keyspace
    }

    fn digest(keyspace: &Keyspace) -> String {
        summary(&keyspace.freeze(), || true)
    }

    #[test]
    fn every_difference_changes_the_digest() {
        let long = "element ".repeat(20_000);
        let all = [
            "",
            "set a 1",
            "set a 2",
            "set b 1",
            "#1 set a 1",
            "set a 1; #1 set a 1",
            "set a 1 px 5",
            "set a 1 px 6",
            "set a 1; set b 2",
            "set a 2; set b 1",
            "rpush a 1",
            "sadd a 1",
            "rpush a 1 2",
            "rpush a 2 1",
            "rpush a 12",
            "hset a f 1",
            "hset a f 2",
            "function load #!lua\tname=a\nredis.register_function('f',function()end)",
            "function load #!lua\tname=a\nredis.register_function('f',function()return(1)end)",
            "hset a f 1; hpexpire a 5 fields 1 f",
            "hset a f 1; hpexpire a 6 fields 1 f",
            "zadd a 1 m",
            "zadd a 2 m",
            "xadd a 1-1 f 1",
            "xadd a 1-1 f 1; xgroup create a g 0",
            &format!("rpush a {long}x"),
            &format!("rpush a {long}y"),
        ];
        let digests: std::collections::BTreeSet<String> = all.iter().map(|it| digest(&keyspace(it))).collect();
        assert_eq!(digests.len(), all.len());
        assert!(digest(&keyspace(all[all.len() - 1])).starts_with("1 "));
    }

    #[test]
    fn expired_keys_do_not_count() {
        let expiring: String = (0..6_000).map(|it| format!("set {it} 1 px 5; ")).collect();
        let mut with_expired = keyspace(&format!("{expiring}set a 1"));
        with_expired.set_time(5);
        assert!(with_expired.len() > 1);
        assert_eq!(digest(&with_expired), digest(&keyspace("set a 1")));
    }

    #[test]
    fn expired_fields_do_not_count() {
        let expiring: String = (0..6_000).map(|it| format!("hsetex {it} px 5 fields 1 f 1; ")).collect();
        let mut with_expired = keyspace(&format!("{expiring}set a 1"));
        with_expired.set_time(5);
        assert!(with_expired.len() > 1);
        assert_eq!(digest(&with_expired), digest(&keyspace("set a 1")));
    }
}
