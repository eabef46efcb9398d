//! Sends the random commands of the other modules to the ports of a cluster and to a real Redis, and compares the replies
//! and the keyspace notifications. Unlike a keyspace, a cluster also publishes those of scripts and transactions.

use super::answers::{format_commands, parse_commands};
use super::releases::Release;
use super::replies::{NAMED_LIMIT, show};
use super::server::Redis;
use super::setting::{Connection, PERIOD, Setting, Words, spec};
use super::{events, field_ttls, options, types};
use crate::cluster::{Cluster, STANDALONE};

/// Each setting meets each of the ten kinds of sequences.
pub(super) fn compare_with_7_0() {
    compare(Release::REDIS_7_0, 10 * PERIOD, |seed| {
        let mut commands = events::random_commands(seed);
        let has = |command: &Words, words: &str| {
            command.iter().any(|word| words.split(' ').any(|it| word.eq_ignore_ascii_case(it.as_bytes())))
        };
        // The lag of groups and the creation of consumers are those of later releases.
        commands.retain(|it| !has(it, "xinfo createconsumer"));
        // The server refuses this bit offset before it looks at the other arguments.
        commands.retain(|it| !has(it, "134217728"));
        // These depend on the order of keys, or on the milliseconds between two commands.
        commands.retain(|it| !has(it, "randomkey scan") && (has(it, "zadd") || !has(it, "gt lt")));
        commands.retain(|it| !(has(it, "px") && has(it, "100 5000")));
        commands
    });
}

pub(super) fn compare_with_7_4() {
    compare(Release::REDIS_7_4, 4 * PERIOD, |seed| match seed % 4 {
        3 => field_ttls::random_commands(Release::REDIS_7_4, seed),
        templates => options::random_commands(templates as usize, true, seed),
    });
}

pub(super) fn compare_with_8() {
    compare(Release::REDIS_8, PERIOD, |seed| field_ttls::random_commands(Release::REDIS_8, seed));
}

/// Like [`types::comparable`], but also without the order of keys, and without times that count from the present.
fn comparable(command: &Words, reply: &[u8]) -> String {
    let (name, text) = (spec(command).map_or("", |spec| spec.name), types::text(reply));
    let mut lines = types::comparable(name, text.lines().collect());
    if name == "keys" {
        lines.sort_unstable();
    }
    if name.ends_with("ttl") || name.ends_with("expiretime") {
        let is_time = |line: &str| line.strip_prefix(':').is_some_and(|it| it.parse::<u64>().is_ok());
        lines.iter_mut().filter(|line| is_time(line)).for_each(|line| *line = "a time");
    }
    lines.join(" ").replace(NAMED_LIMIT, "")
}

fn compare(release: Release, sequences: u64, random_commands: impl Fn(u64) -> Vec<Words>) {
    compare_by(release, sequences, random_commands, comparable);
}

/// `comparable` returns the part of a command's reply that must be the same.
pub(super) fn compare_by(
    release: Release,
    sequences: u64,
    random_commands: impl Fn(u64) -> Vec<Words>,
    comparable: impl Fn(&Words, &[u8]) -> String,
) {
    // Scores have the text of Redis 7.0 only up to log version 9.
    let options: &[&str] = if release == Release::REDIS_7_0 { &[STANDALONE, "--hold-version"] } else { &[STANDALONE] };
    let (redis, cluster) = (Redis::start_release(release), Cluster::with_data(3, options));
    let addresses = |setting: Setting| [setting.address(&cluster), redis.address()];
    for address in addresses(Setting::of(0)) {
        Connection::open(address, Setting::of(0)).run(&parse_commands(&["config set notify-keyspace-events KEAn"]));
    }
    for setting in (0..sequences).map(Setting::of) {
        let commands = [parse_commands(&["flushall"]), random_commands(setting.seed)].concat();
        let [ours, theirs] = addresses(setting).map(|address| {
            let [mut writer, mut subscriber] = [(); 2].map(|()| Connection::open(address, setting));
            subscriber.exchange(&parse_commands(&["psubscribe __key*"]));
            let replies = writer.run(&[commands.clone(), parse_commands(&["publish __key end"])].concat());
            let events = std::iter::repeat_with(|| show(&subscriber.read()));
            (replies, Vec::from_iter(events.take_while(|event| !event.ends_with(r"__key\r\n$3\r\nend\r\n"))))
        });
        for (number, command) in commands.iter().enumerate() {
            let [ours, theirs] = [&ours, &theirs].map(|(replies, _)| comparable(command, &replies[number]));
            assert_eq!(ours, theirs, "{setting:?}, after\n{}", format_commands(&commands[..=number]));
        }
        // The empty polls of Redis 7.0 create no consumers.
        let [ours, theirs] = [ours, theirs].map(|(_, mut events)| {
            events.retain(|event| release != Release::REDIS_7_0 || !event.contains("consumer"));
            events
        });
        for at in 0..ours.len().max(theirs.len()) {
            assert_eq!(ours.get(at), theirs.get(at), "{setting:?}, event {at} of\n{}", format_commands(&commands));
        }
    }
}
