//! `CONFIG GET` and `CONFIG SET`: settings under their Redis names.
//!
//! `is_standalone` says that the client is connected to `--listen-standalone`, where every member looks like a single
//! Redis server.

use std::collections::BTreeSet;
use std::time::Duration;

use super::standalone;
use crate::redis::database::DATABASES;
use crate::redis::keyspace::MAX_VALUE_BYTES;
use crate::redis::keyspace::events;
use crate::redis::number::integer;
use crate::redis::op::Op;
use crate::redis::{self, Error, Reply, Spec};
use crate::server::session::shared::Shared;

/// Redis' settings for the encoding of collections, with their defaults. They have no effect in this server, which has
/// only one encoding per type.
const ENCODINGS: [(&str, &str); 15] = [
    ("hash-max-listpack-entries", "512"),
    ("hash-max-ziplist-entries", "512"),
    ("hash-max-listpack-value", "64"),
    ("hash-max-ziplist-value", "64"),
    ("list-max-listpack-size", "-2"),
    ("list-max-ziplist-size", "-2"),
    ("zset-max-listpack-entries", "128"),
    ("zset-max-ziplist-entries", "128"),
    ("zset-max-listpack-value", "64"),
    ("zset-max-ziplist-value", "64"),
    ("hll-sparse-max-bytes", "3000"),
    ("list-compress-depth", "0"),
    ("set-max-intset-entries", "512"),
    ("stream-node-max-bytes", "4096"),
    ("stream-node-max-entries", "100"),
];

/// An integer setting that `CONFIG SET` can change. The change applies only to this member, and is lost at a restart.
struct IntegerSetting {
    name: &'static str,
    min: i64,
    get: fn(&Shared) -> i64,
    set: fn(&Shared, i64),
}

static INTEGER_SETTINGS: [IntegerSetting; 4] = [
    IntegerSetting {
        name: "latency-monitor-threshold",
        min: 0,
        get: |shared| shared.metrics.delays.borrow().threshold_ms.cast_signed(),
        set: |shared, ms| shared.metrics.delays.borrow_mut().threshold_ms = ms.cast_unsigned(),
    },
    IntegerSetting {
        name: "slowlog-log-slower-than",
        min: -1,
        get: |shared| shared.statistics().slow_log().threshold().map_or(-1, |threshold| threshold.as_micros() as i64),
        set: |shared, micros| shared.statistics().set_slow_threshold(micros.try_into().ok().map(Duration::from_micros)),
    },
    IntegerSetting {
        name: "slowlog-max-len",
        min: 0,
        get: |shared| shared.statistics().slow_log().max_len() as i64,
        set: |shared, count| shared.statistics().slow_log().set_max_len(count.try_into().unwrap_or(usize::MAX)),
    },
    IntegerSetting {
        name: "tracking-table-max-keys",
        min: 0,
        get: |shared| shared.member().max_tracked_keys().get() as i64,
        set: |shared, count| shared.member().max_tracked_keys().set(count.try_into().unwrap_or(usize::MAX)),
    },
];

impl IntegerSetting {
    fn parse(&self, value: &[u8]) -> Result<i64, Error> {
        let problem = match integer(value) {
            Some(number) if number >= self.min => return Ok(number),
            Some(_) => format!("argument must be between {} and {} inclusive", self.min, i64::MAX),
            None => "argument couldn't be parsed into an integer".to_owned(),
        };
        Err(Error::new(format!("ERR CONFIG SET failed (possibly related to argument '{}') - {problem}", self.name)))
    }
}

/// Runs `CONFIG SET`, which changes either all of the given settings or none. There are four kinds of setting:
///
/// - The settings in [`INTEGER_SETTINGS`] are changed here.
/// - `notify-keyspace-events` is only validated here. It is replicated, so the caller must submit the [new
///   value](new_event_setting) as a write.
/// - The settings in [`ENCODINGS`] accept any value, and are ignored.
/// - All other settings are immutable, and accept only their current value.
pub(crate) fn set(words: &[&[u8]], is_standalone: bool, shared: &Shared) -> Result<(), Error> {
    let (pairs, []) = words.as_chunks() else {
        return Err(Error::SYNTAX);
    };
    let mut names = BTreeSet::new();
    if let Some([name, _]) = pairs.iter().find(|[name, _]| !names.insert(name.to_ascii_lowercase())) {
        let problem = "ERR CONFIG SET failed (possibly related to argument '%') - duplicate parameter";
        return Err(Error::from_template(problem, &[name]));
    }
    let all = parameters(is_standalone, shared);
    let mut changes: Vec<(&IntegerSetting, i64)> = Vec::new();
    for [name, value] in pairs {
        let is_named = |other: &str| name.eq_ignore_ascii_case(other.as_bytes());
        if let Some(number) = INTEGER_SETTINGS.iter().find(|setting| is_named(setting.name)) {
            changes.push((number, number.parse(value)?));
            continue;
        }
        let problem = match all.iter().find(|(other, _)| is_named(other)) {
            _ if ENCODINGS.iter().any(|(other, _)| is_named(other)) => continue,
            Some((events::SETTING_NAME, _)) => {
                events::Setting::parse(value)?;
                continue;
            }
            Some((_, present)) if present.as_bytes() == *value => continue,
            Some(("maxmemory", _)) => {
                "ERR CONFIG SET failed (possibly related to argument '%') - can't set immutable config; change max-memory \
                 in the config file of each server, and send it SIGHUP"
            }
            Some(_) => "ERR CONFIG SET failed (possibly related to argument '%') - can't set immutable config",
            None => "ERR Unknown option or number of arguments for CONFIG SET - '%'",
        };
        return Err(Error::from_template(problem, &[name]));
    }
    changes.into_iter().for_each(|(number, value)| (number.set)(shared, value));
    Ok(())
}

/// Whether `CONFIG SET` can change the setting of this name.
pub(super) fn can_change(name: &[u8]) -> bool {
    INTEGER_SETTINGS
        .iter()
        .map(|setting| setting.name)
        .chain([events::SETTING_NAME])
        .any(|setting| name.eq_ignore_ascii_case(setting.as_bytes()))
}

/// Returns the new value of `notify-keyspace-events`, if this is a `CONFIG SET` that sets it. Unlike the other
/// settings, this one applies to the whole cluster.
pub(crate) fn new_event_setting<'a>(spec: &Spec, args: &[&'a [u8]]) -> Option<&'a [u8]> {
    let (pairs, _) = args.get(2..).filter(|_| spec.op == Op::ConfigSet)?.as_chunks();
    let [_, letters] = pairs.iter().rfind(|[name, _]| name.eq_ignore_ascii_case(events::SETTING_NAME.as_bytes()))?;
    Some(letters)
}

/// Replies with the settings whose names match one of the patterns.
pub(super) fn get(patterns: &[&[u8]], is_standalone: bool, shared: &Shared, reply: &mut Reply<'_>) {
    let mut all = parameters(is_standalone, shared);
    all.extend(ENCODINGS.map(|(name, value)| (name, value.to_owned())));
    all.extend(INTEGER_SETTINGS.iter().map(|setting| (setting.name, (setting.get)(shared).to_string())));
    all.retain(|(name, _)| {
        let mut patterns = patterns.iter().map(|pattern| pattern.to_ascii_lowercase());
        patterns.any(|pattern| redis::glob::matches(&pattern, name.as_bytes()))
    });
    reply.map(all.len());
    for (name, value) in all {
        reply.bulk(name.as_bytes());
        reply.bulk(value.as_bytes());
    }
}

/// Returns the server's settings under their Redis names. Some values are fixed: for example, the server always
/// persists writes and never evicts keys.
fn parameters(is_standalone: bool, shared: &Shared) -> Vec<(&'static str, String)> {
    let settings = &shared.settings;
    let (text, address) = (str::to_owned, standalone::address(is_standalone, shared));
    vec![
        ("appendfsync", text("always")),
        ("appendonly", text("yes")),
        ("bind", address.ip().to_string()),
        ("cluster-enabled", text(if is_standalone { "no" } else { "yes" })),
        ("databases", DATABASES.to_string()),
        ("dir", settings.data.display().to_string()),
        ("latency-tracking", text("yes")),
        ("latency-tracking-info-percentiles", text("50 99 99.9")),
        ("maxclients", settings.max_clients.to_string()),
        ("maxmemory", settings.max_memory.unwrap_or(0).to_string()),
        ("maxmemory-policy", text("noeviction")),
        (events::SETTING_NAME, shared.keyspace().event_setting().to_string()),
        ("port", address.port().to_string()),
        ("proto-max-bulk-len", settings.max_request_bytes.min(MAX_VALUE_BYTES).to_string()),
        ("client-query-buffer-limit", settings.max_request_bytes.to_string()),
        ("save", String::new()),
        ("timeout", text("0")),
    ]
}
