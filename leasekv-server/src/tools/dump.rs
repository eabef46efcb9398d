//! `--dump`: prints all keys as Redis requests, which restore the keys in any Redis-compatible server.
//!
//! The keys are normally copied from the leader. If no server is running on the data directory, they are read from its
//! files instead, provided that they are a single server's, or that the operator has asked for them. With `--until`,
//! they are rebuilt from the member's [`history`], the old snapshots and log that it keeps for point-in-time recovery.
//!
//! A backup begins with a *label*, which says when and from where it was made, and ends with a checksum.
//!
//! | file | contents |
//! | --- | --- |
//! | `from_leader` | copies the keys from the leader |
//! | `files` | reads the keys from a directory without changing it |

mod files;
mod from_leader;

use std::io::{self, BufWriter, Write};
use std::path::PathBuf;
use std::time::Duration;

use super::history::{self, Rewound};
use super::leaders;
use crate::redis::Keyspace;
use crate::server::backup::label::{self, Origin};
use crate::server::backup::requests::Export;
use crate::server::backup::seal::Sealer;
use crate::server::config::settings::Settings;
use crate::server::outbound::remote::warn;
use crate::server::process::machine;
use files::{Source, Stored};
use leasekv::id::Id;

/// The default for how long a dump looks for a leader. It exceeds the default of `--max-request-time`, so that a dump
/// can wait for a leader that is busy with one long script.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(30);

/// Dumps a consistent snapshot of all keys into `to`. Warnings go to stderr. The member's data directory decides where
/// the keys come from. If a server is running on it, they come from the leader, which must be found within `timeout`,
/// and include every write that was acknowledged before this call. Otherwise they come from its files or its history.
///
/// # Errors
///
/// An error message: the directory cannot be used, the server cannot be reached, or `to` cannot be written. The output
/// is then incomplete, and lacks its checksum.
pub(crate) fn from_member(settings: &Settings, timeout: Duration, to: impl Write) -> Result<(), String> {
    let source = files::open(settings)?;
    if let Source::Files(stored) = &source {
        warn(&format!(
            "this backup is read from {}. If the cluster has accepted writes since then, these keys are out of date. To \
             copy the current keys, use --dump --at HOST:PORT,...",
            label::directory(&absolute_data(settings), &stored.identity, stored.keys.clock())
        ));
    }
    from_source(source, settings, timeout, to)
}

/// Like [`from_member`], if only a config file names the directory. The operator then wants the cluster's keys, and the
/// files of a stopped member lack all that its peers have done since. So those peers are asked instead.
///
/// # Errors
///
/// As for [`from_member`], or for [`from_cluster`] if the peers are asked.
pub(crate) fn from_config(settings: &Settings, timeout: Duration, to: impl Write) -> Result<(), String> {
    let mut peers = peers_in_options(settings);
    if peers.is_empty() || files::is_in_use(&settings.data) {
        // A single server may have got peers that its options do not name.
        peers = match files::open(settings)? {
            Source::Files(stored) if stored.peers.is_some() => stored.peers.unwrap_or_default(),
            source => return from_source(source, settings, timeout, to),
        };
    }
    let download = leaders::of_one_cluster(peers, settings).and_then(|at| {
        from_leader::through_members(at, settings, timeout).map_err(|problem| {
            let data = settings.data.display();
            format!(
                "no server runs on {data}, and the other members give no backup: {problem}\nName running members with \
                 --at HOST:PORT. To read this member's files instead, which may lack acknowledged writes, add --data {data}"
            )
        })
    });
    download?.copy(to)
}

/// The addresses of the other members in `--members`, `--peers` and `--join`.
fn peers_in_options(settings: &Settings) -> Vec<String> {
    let own = settings.own_address(settings.id.unwrap_or(Id(1)), None);
    let named = settings.members.iter().chain(settings.peers.values()).chain(&settings.join);
    named.filter(|address| **address != own).cloned().collect()
}

fn absolute_data(settings: &Settings) -> PathBuf {
    std::path::absolute(&settings.data).unwrap_or_else(|_| settings.data.clone())
}

fn from_source(source: Source, settings: &Settings, timeout: Duration, to: impl Write) -> Result<(), String> {
    let Stored { keys, identity, index, .. } = match source {
        Source::Files(stored) => *stored,
        Source::Server => return from_leader::through_own_server(settings, timeout)?.copy(to),
        Source::History => return from_history(settings, "now", to),
    };
    let path = absolute_data(settings);
    let label = label::text(machine::unix_time(), &identity, index, keys.clock(), Origin::Directory(&path));
    write_keys(&keys, label, settings, to)
}

/// Dumps the keys as they were at the moment `until`, which is a request or a time, and is exclusive. The
/// member may be running.
///
/// # Errors
///
/// An error message: `until` is invalid or outside the history, the directory cannot be read, or `to` cannot be
/// written.
pub(crate) fn from_history(settings: &Settings, until: &str, to: impl Write) -> Result<(), String> {
    let Rewound { mut keys, identity, index, requests } = history::rewind(settings, until)?;
    let (now, clock) = (machine::unix_time(), keys.clock());
    let path = absolute_data(settings);
    let origin = Origin::History { path: &path, requests, skipped: &settings.skipped_entries, read_at: now };
    let label = label::text(Duration::from_millis(clock.unix_ms()), &identity, index, clock, origin);
    write_keys(&keys, label, settings, to)?;
    // Report how many keys have expired between that moment and now. Keys that had already expired at that moment are
    // removed first, so that they are not counted.
    expire(&mut keys, clock.ms());
    match expire(&mut keys, clock.to_log_ms(now.as_millis() as u64)) {
        0 => {}
        1 => history::print_message("1 key has expired since, and will not be restored"),
        count => history::print_message(&format!("{count} keys have expired since, and will not be restored")),
    }
    Ok(())
}

/// Removes the keys that have expired at `at_ms`, and returns their number. `at_ms` is in log time, the clock that the
/// log entries carry and that TTLs are measured in.
fn expire(keys: &mut Keyspace, at_ms: u64) -> usize {
    let before = keys.len();
    while keys.next_expiry_ms().is_some_and(|end_ms| end_ms <= at_ms) {
        keys.set_time(at_ms);
    }
    before - keys.len()
}

fn write_keys(keys: &Keyspace, label: String, settings: &Settings, to: impl Write) -> Result<(), String> {
    let export = Export::begin(keys, settings.max_request_bytes).expect("no other export is running");
    let export = export.with_label(label);
    seal(export.heading().as_deref(), to, |to| export.write(to))
        .map_err(|error| format!("cannot write the keys: {error}"))
}

/// Dumps the keys of the leader, which is found through the members `at`. No directory is read.
///
/// # Errors
///
/// An error message: the addresses belong to different clusters, no leader is found within `timeout`, a server refuses
/// the request, or the copy is interrupted.
pub(crate) fn from_cluster(
    at: Vec<String>,
    settings: &Settings,
    timeout: Duration,
    to: impl Write,
) -> Result<(), String> {
    from_leader::through_members(leaders::of_one_cluster(at, settings)?, settings, timeout)?.copy(to)
}

/// Writes a backup whose requests are produced by `write`. The closing checksum is appended only if `write` succeeds,
/// so an incomplete backup cannot be mistaken for a complete one.
fn seal<W: Write>(
    heading: Option<&str>,
    to: W,
    write: impl FnOnce(&mut BufWriter<Sealer<W>>) -> io::Result<()>,
) -> io::Result<()> {
    let mut to = BufWriter::with_capacity(1 << 16, Sealer::new(heading, to));
    write(&mut to)?;
    to.into_inner()?.end()
}
