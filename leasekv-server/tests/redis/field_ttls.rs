//! Compares random commands for the TTLs of hash fields with a real Redis: their replies and their events.

use leasekv_server::redis::{Keyspace, Protocol};
use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt, SeedableRng};

use super::answers::{Both, format_commands, now_ms, parse_commands};
use super::releases::Release;
use super::server::Redis;
use super::setting::Setting;
use super::{events, types};

const SEQUENCES: u64 = 150;
const COMMANDS: usize = 60;

/// [Templates](types::TEMPLATES) for the commands of Redis 7.4. `@` stands for a long time that is different each time.
const OF_7_4: &str = "hset K V V V V, hset a|b a 1 b 2 c 3, hsetnx K V V, hdel K V, hincrby K V 1, hmget K a b c 1 2, hlen K, copy K K replace, \
    hexpire|hpexpire K @|@|0|-1|x|70368744177663 fields 1|1|1|0|2|x V, hexpire|hpexpire K @|@|0 nx|xx|GT|lt|x fields 2 V V, \
    hpexpireat K 4102444800000|4102444800001|1|70368744177663|70368744177664 fields|fields|x 3 V V V, \
    hexpireat K 4102444800|4102444801|0|9223372036854775807 nx|xx|gt|lt fields 2|2|-1 V V, hexpire K @ nx xx fields 1 V, \
    hpersist K fields|fields|fields|x 2|2|2|1|0 V V, httl|hpttl|hexpiretime|hpexpiretime K fields|FIELDS|x 3|3|3|2|0|x V V V, \
    hpexpiretime a|b fields 3 a b c";
/// The same for the three commands of Redis 8.
const OF_8: &str = "hset K V V V V, hset a|b a 1 b 2 c 3, hmget K a b c 1 2, hlen K, hpexpiretime a|b fields 3 a b c, \
    hgetdel K fields|fields|x 2|2|2|1|0|x V V, hgetex K fields 2|2|3|0|x V V ? persist|ex|fields ? @, \
    hgetex K ex|px|persist|x @|@|0|-1|x fields 2 V V, hgetex K persist fields 2 V V, \
    hgetex K pxat|exat 4102444800000|4102444800|1|70368744177664 fields 1 V ? persist, \
    hsetex K fields 2|2|2|1|0|x V V V V ? keepttl|fnx|fxx|px ? @, hsetex K fnx|fxx|keepttl|persist fields 1 V V ? fnx|keepttl, \
    hsetex K fnx|fxx ex|px @|@|0|-1|x fields 2 V V V V, hsetex K ex|px @|@|0 fields 2 V V V V, \
    hsetex K pxat 4102444800000|4102444800001|1|70368744177664 fields 1 V V ? keepttl";

pub(super) fn random_commands(release: Release, seed: u64) -> Vec<Vec<Vec<u8>>> {
    let mut rng = Xoshiro256PlusPlus::seed_from_u64(seed);
    let templates = if release == Release::REDIS_7_4 { OF_7_4 } else { OF_8 };
    let mut commands: Vec<_> = (0..COMMANDS).map(|_| types::command(templates, &mut rng)).collect();
    for word in commands.iter_mut().flatten().filter(|word| *word == b"@") {
        *word = rng.random_range(1_000_000..1_000_000_000_u64).to_string().into();
    }
    commands
}

/// Whether two lines of replies are the same, but for times that count from the present. Those may differ by `elapsed_ms`.
fn is_alike(ours: &str, theirs: &str, is_in_ms: bool, elapsed_ms: u64) -> bool {
    let time = |line: &str| line.strip_prefix(':')?.parse::<u64>().ok().filter(|it| *it > 2);
    let tolerance = if is_in_ms { elapsed_ms } else { elapsed_ms.div_ceil(1_000) };
    ours == theirs || time(ours).zip(time(theirs)).is_some_and(|(ours, theirs)| ours.abs_diff(theirs) <= tolerance)
}

pub(crate) fn compare(release: Release) {
    let redis = Redis::start_release(release);
    let mut both = Both::new(&redis, Protocol::Resp2);
    for seed in 0..SEQUENCES {
        let setting = Setting::of(seed);
        let (commands, mut keyspace) = (random_commands(release, seed), Keyspace::latest(seed));
        keyspace.set_time(now_ms());
        both.begin(setting);
        let theirs = String::from_utf8(both.theirs(&commands)).expect("text");
        let (mut theirs, elapsed_ms) = (theirs.lines(), now_ms() - keyspace.time_ms());
        for (number, command) in commands.iter().enumerate() {
            let name = command[0].to_ascii_lowercase();
            for ours in String::from_utf8(both.ours(&mut keyspace, command)).expect("text").lines() {
                let theirs = theirs.next().expect("a reply");
                let is_alike = is_alike(ours, theirs, name.starts_with(b"hp") || name == b"pexpiretime", elapsed_ms);
                assert!(
                    is_alike,
                    "{setting:?}: {ours} instead of {theirs} after\n{}",
                    format_commands(&commands[..=number])
                );
            }
        }
        assert_eq!(theirs.next(), None, "{setting:?}");
    }
    events::compare_commands(&redis, SEQUENCES, |seed| random_commands(release, seed));
}

pub(crate) fn compare_command_info() {
    let of_7_4 = "hexpire hexpireat hpexpire hpexpireat hexpiretime hpexpiretime httl hpttl hpersist";
    // Redis has a note in the key specification of HGETEX.
    for (release, names) in [(Release::REDIS_7_4, of_7_4), (Release::REDIS_8, "hgetdel hsetex")] {
        let redis = Redis::start_release(release);
        let (mut both, request) =
            (Both::new(&redis, Protocol::Resp3), parse_commands(&[&format!("command info {names}")]));
        let replies = [both.ours(&mut Keyspace::latest(0), &request[0]), both.theirs(&request)];
        let [ours, theirs] = replies.map(|bytes| bytes.escape_ascii().to_string());
        assert_eq!(ours, theirs);
    }
}
