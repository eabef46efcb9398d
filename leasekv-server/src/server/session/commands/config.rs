//! `CONFIG GET` and `CONFIG SET`: settings under their Redis names.

use super::{databases, standalone};
use crate::redis::keyspace::events;
use crate::redis::{self, Command, Error, Reply, Spec};
use crate::server::session::Shared;

/// Redis' settings for the encoding of collections, with their defaults. They have no effect in this server, which has
/// only one encoding per type.
const ENCODINGS: [(&str, &str); 14] = [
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
    ("list-compress-depth", "0"),
    ("set-max-intset-entries", "512"),
    ("stream-node-max-bytes", "4096"),
    ("stream-node-max-entries", "100"),
];

/// Validates a `CONFIG SET` request. The command cannot change anything on this server, so each new value must equal
/// the current one. Settings that the server ignores ([`ENCODINGS`]) may have any value. The caller must put a
/// [`new_event_setting`] into the log.
pub(crate) fn check_set(words: &[&[u8]], is_standalone: bool, shared: &Shared) -> Result<(), Error> {
    let (pairs, []) = words.as_chunks() else {
        return Err(Error::SYNTAX);
    };
    let all = parameters(is_standalone, shared);
    for [name, value] in pairs {
        let is_named = |other: &str| name.eq_ignore_ascii_case(other.as_bytes());
        let problem = match all.iter().find(|(other, _)| is_named(other)) {
            _ if ENCODINGS.iter().any(|(other, _)| is_named(other)) => continue,
            Some((events::SETTING_NAME, _)) => {
                events::Setting::parse(value)?;
                if databases::supports_version_5(shared) {
                    continue;
                }
                "ERR CONFIG SET failed (possibly related to argument '%') - it needs an upgrade of all members, and none \
                 may run with --hold-version"
            }
            Some((_, present)) if present.as_bytes() == *value => continue,
            Some(_) => "ERR CONFIG SET failed (possibly related to argument '%') - can't set immutable config",
            None => "ERR Unknown option or number of arguments for CONFIG SET - '%'",
        };
        return Err(Error::from_template(problem, &[name]));
    }
    Ok(())
}

/// The value for `notify-keyspace-events`, if this is a `CONFIG SET` with one. That setting is the whole cluster's.
pub(crate) fn new_event_setting<'a>(spec: &Spec, args: &[&'a [u8]]) -> Option<&'a [u8]> {
    let (pairs, _) = args.get(2..).filter(|_| spec.command == Command::ConfigSet)?.as_chunks();
    let [_, letters] = pairs.iter().rfind(|[name, _]| name.eq_ignore_ascii_case(events::SETTING_NAME.as_bytes()))?;
    Some(letters)
}

/// Replies with the settings whose names match one of the patterns.
pub(super) fn get(patterns: &[&[u8]], is_standalone: bool, shared: &Shared, reply: &mut Reply<'_>) {
    let mut all = parameters(is_standalone, shared);
    all.extend(ENCODINGS.map(|(name, value)| (name, value.to_owned())));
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
        ("databases", databases::count(shared).to_string()),
        ("dir", settings.data.display().to_string()),
        ("maxclients", settings.max_clients.to_string()),
        ("maxmemory", settings.max_memory.unwrap_or(0).to_string()),
        ("maxmemory-policy", text("noeviction")),
        (events::SETTING_NAME, shared.node.member.keyspace().event_setting().to_string()),
        ("port", address.port().to_string()),
        ("proto-max-bulk-len", settings.max_request_bytes.to_string()),
        ("save", String::new()),
        ("timeout", text("0")),
    ]
}
