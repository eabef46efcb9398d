//! A backup's label: a text in its first request that says when and from where the backup was made.
//!
//! The label has four fields of the form `name: value`, separated by [`SEPARATOR`]: `time`, `cluster`, `log index` and
//! `origin`. Only the last field may itself contain the separator.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use crate::redis::keyspace::{Clock, Keyspace};
use crate::server::storage::identity::Identity;
use leasekv::consensus::Index;
use leasekv::text::printable;

const SEPARATOR: &str = "; ";
const FIELDS: usize = 4;

/// The format of a backup that has a label. Format 1 has none. Format 3 adds function libraries and the TTLs of hash
/// fields to format 2. Format 4 adds the pending entries that `XNACK` has released.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Format {
    Second,
    Third,
    Fourth,
}

impl Format {
    /// The earliest format that can hold all of `keyspace`, except for released entries: only a scan finds those.
    pub(super) fn of(keyspace: &Keyspace) -> Format {
        if keyspace.has_libraries() || keyspace.has_field_ttls() { Format::Third } else { Format::Second }
    }

    /// The text of a backup's first request, up to its label.
    pub(crate) fn beginning(self) -> &'static str {
        match self {
            Format::Second => "leasekv backup, format 2; ",
            Format::Third => "leasekv backup, format 3; ",
            Format::Fourth => "leasekv backup, format 4; ",
        }
    }
}

/// Returns the label in the text of a backup's first request; `None` if the format has none, or is unknown.
pub(crate) fn find(heading: &[u8]) -> Option<&[u8]> {
    [Format::Second, Format::Third, Format::Fourth]
        .iter()
        .find_map(|format| heading.strip_prefix(format.beginning().as_bytes()))
}

/// Where the keys of a backup come from.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Origin<'a> {
    /// The leader at this address.
    Leader(&'a str),
    /// The memory of the running member at this address. Its data files were removed, so it may hold the last copy of
    /// the keys.
    Memory(&'a str),
    /// A directory that no server uses.
    Directory(&'a Path),
    /// A point-in-time recovery from the *history* in the data directory `path`, that is, from the old snapshots and
    /// log files that a member keeps. The log entries in `skipped` were not applied, and the first `requests` of the
    /// entry after the label's index were. The label's time is the point in time that the keys are restored to, and
    /// `read_at` is the current Unix time.
    History { path: &'a Path, requests: u64, skipped: &'a BTreeSet<Index>, read_at: Duration },
}

/// Returns the label for a backup that is made at the Unix time `now`. `clock` is the keyspace's replicated clock after
/// applying the log entry `index`. The clock supplies the time of that entry, and the random ID that the cluster has
/// stored in its log.
pub(crate) fn text(now: Duration, member: &Identity, index: Index, clock: Clock, origin: Origin<'_>) -> String {
    let random = clock.cluster_id().map_or(String::new(), |id| format!(", random ID {id:016x}"));
    let origin = match origin {
        Origin::Leader(address) => format!("the leader, member {} at {address}", member.id),
        Origin::Memory(address) => format!("the memory of member {} at {address}, whose files were removed", member.id),
        Origin::Directory(path) => directory(path, member, clock),
        Origin::History { path, requests, skipped, read_at } => {
            let end = match (index.next(), requests) {
                (Index(next), 0) => format!("entry {next}"),
                (Index(next), _) => format!("request {next}.{requests}"),
            };
            let skipped: Vec<String> = skipped.iter().map(|index| format!(", without entry {}", index.0)).collect();
            format!(
                "the history of member {} in {}, before {end}{}, read at {}",
                member.id,
                printable(&path.to_string_lossy()),
                skipped.concat(),
                date(read_at.as_secs())
            )
        }
    };
    let fields: [String; FIELDS] = [
        format!("time: {}", date(now.as_secs())),
        format!("cluster: {:032x}{random}", member.cluster),
        format!("log index: {}", index.0),
        format!("origin: {origin}"),
    ];
    fields.join(SEPARATOR)
}

/// Names a stopped member's directory, and the time at which its log ends.
pub(crate) fn directory(path: &Path, member: &Identity, clock: Clock) -> String {
    let end = match clock.unix_ms() {
        0 => String::new(),
        ms => format!(", whose log ends at {}", date(ms / 1_000)),
    };
    format!("the directory {} of the stopped member {}{end}", printable(&path.to_string_lossy()), member.id)
}

/// Splits a label into its fields, which are safe to print.
pub(super) fn fields(label: &[u8]) -> Vec<String> {
    String::from_utf8_lossy(label).splitn(FIELDS, SEPARATOR).map(printable).collect()
}

/// Formats a Unix time like `2030-01-31T02:00:00Z`.
fn date(seconds: u64) -> String {
    let time = i64::try_from(seconds).ok().and_then(|it| jiff::Timestamp::from_second(it).ok());
    time.map_or_else(|| format!("Unix time {seconds}"), |time| time.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use leasekv::id::Id;
    use std::collections::BTreeMap;

    #[test]
    fn a_label_has_the_time_the_cluster_the_index_and_the_origin() {
        let member = Identity { id: Id(2), cluster: 0xab, seed: 0, initial_members: BTreeMap::new() };
        let (path, skipped) = (Path::new("/a; b"), &BTreeSet::from([Index(5)]));
        let origin = Origin::History { path, requests: 0, skipped, read_at: Duration::from_secs(86_400) };
        let label = text(Duration::from_secs(61), &member, Index(7), Clock::default(), origin);
        let expected = [
            "time: 1970-01-01T00:01:01Z",
            "cluster: 000000000000000000000000000000ab",
            "log index: 7",
            "origin: the history of member 0002 in /a; b, before entry 8, without entry 5, read at 1970-01-02T00:00:00Z",
        ];
        assert_eq!(fields(label.as_bytes()), expected);
        let is_known = |format| find(format!("leasekv backup, format {format}; label").as_bytes()) == Some(b"label");
        assert_eq!([1, 2, 3, 4, 5].map(is_known), [false, true, true, true, false]);
    }
}
