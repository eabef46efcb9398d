//! `member recover`: when a cluster has lost its majority, turns a stopped member into a new one-member cluster.
//!
//! The other members of the old cluster, the *former members*, may come back. They must then never mix their log with
//! that of the recovered member. They should not keep serving either, because that would be a split brain. So the
//! command refuses to run while any of them accepts connections, unless `--force` is given.
//!
//! The command first replays the log. Then it changes the member's data directory in these steps, and can be rerun if
//! it is interrupted between them:
//!
//! 1. If the operator drops log entries that cannot be applied (`--skip-entry`), it keeps a copy of the directory.
//! 2. Without `--force`, it records the old cluster's identity. The recovered member uses this to recognize former
//!    members that connect to it, and makes them exit.
//! 3. It sets a new cluster ID, so that the former members can never take part again.
//! 4. It appends a configuration entry that removes the former members.
//! 5. If entries are skipped, it stores a snapshot that covers them. So they are not replayed at the next start, and
//!    are not replicated to new members.

use std::collections::BTreeSet;
use std::net::{TcpStream, ToSocketAddrs};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use super::original;
use crate::member::peers::former::FormerClusters;
use crate::member::{Batch, Options, Recovered};
use crate::redis::Keyspace;
use crate::server::config::fatal::Fatal;
use crate::server::config::settings::Settings;
use crate::server::storage::identity::{self, Identity};
use crate::server::storage::replay::Replay;
use crate::server::storage::replay::marker::Marker;
use crate::server::storage::replay::skipping::Found;
use leasekv::consensus::snapshot::Snapshot;
use leasekv::consensus::{Configuration, Entry, HardState, Index, Payload, Restored, Term, Write};
use leasekv::disk::directory::ValidLog;
use leasekv::disk::{self, Failure, Job, real::RealFiles};
use leasekv::stored::jobs::{jobs, pieces, snapshot_meta};
use leasekv::stored::opening;

/// How long a former member has to accept a connection.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// Rewrites a member's data directory, so that the member starts as a new one-member cluster. Returns a report for the
/// operator.
///
/// # Errors
///
/// If the directory has no data, is in use by a server, or cannot be read or written. Also if an entry cannot be
/// skipped, or if a former member is reachable and `--force` is not given.
pub(crate) fn recover(settings: &Settings) -> Result<String, String> {
    let no_data = || format!("--data {}: there is no data in this directory", settings.data.display());
    if !identity::exists(settings) {
        return Err(identity::with_rescue_advice(&no_data(), &settings.data));
    }
    check_user(settings)?;
    let files = RealFiles::lock(&settings.data).map_err(|error| match error {
        disk::OpenError::InUse { .. } => format!("stop the server first: {error}"),
        _ => error.to_string(),
    })?;
    let identity = Identity::read(settings)?;
    let (skipped, mut report) = entries_to_skip(settings, &identity)?;
    let mut marker = Marker::for_command(settings);
    let options = Replay::options(&identity, &skipped, &mut marker);
    let (mut directory, contents) = opening::recover(files, disk::Settings::default(), options, opening::Applying::All)
        .map_err(|error| identity::with_remedy(error, &settings.data))?;
    let Recovered { consensus: log, store, attachment } = contents.recovered.map(Replay::finish).ok_or_else(no_data)?;
    let snapshot = log.snapshot.as_ref().ok_or_else(no_data)?;
    // With `--force`, this directory may be a copy from a cluster that is still in use. That cluster's members must not
    // be made to exit, so no former cluster is recorded.
    let mut former = FormerClusters::default();
    let has_other_members = has_other_members(&log, &identity);
    if !settings.is_forced {
        check_others_stopped(&log, &identity, settings)?;
        former = FormerClusters::read(&contents.metadata)?;
        if has_other_members {
            former.add(identity.cluster, store.clock().cluster_id(), &contents.metadata)?;
        }
    }
    if !skipped.is_empty() {
        let copy = original::keep(&settings.data, log.last_index(), &skipped).map_err(|error| {
            format!(
                "--data {}: the original log cannot be copied, so nothing is changed: {error}",
                settings.data.display()
            )
        })?;
        report += &format!("The original log is kept in {}. Remove it when you no longer need it.\n", copy.display());
    }
    let ((key, value), mut batch) = (former.encode(), disk::Batch::new());
    batch.set_metadata(key, &value);
    directory.write([&batch]).map_err(|failure| failure.to_string())?;
    let cluster = rand::random();
    directory.move_to_cluster(cluster).map_err(|failure| failure.to_string())?;
    for job in jobs(&recovery_write(&log, &identity, settings), &attachment) {
        if let Job::Write(batch) = job {
            directory.write([&batch]).map_err(|failure| failure.to_string())?;
        }
    }
    if !skipped.is_empty() {
        store_snapshot(&mut directory, snapshot).map_err(|failure| failure.to_string())?;
    }
    marker.clear();
    report += &format!(
        "Member {} is now the only member of the new cluster {cluster:032x}.\n\
         It has {} keys. Its log ends with entry {}, and the last write in it is {} s old.\n\
         Later writes may be missing, even acknowledged ones: the lost members may have committed them without this member.\n\
         The last writes in this log take effect even if they were never acknowledged.\n\
         Stop all other former members. Then start this one, and add members with --members or --join, and new directories.\n\
         Keep the former members' directories until you have checked the data.\n",
        identity.id,
        store.len(),
        log.last_index(),
        age_in_seconds(&store),
    );
    if settings.is_forced {
        report += "Because of --force, former members go on serving even if they reach this one.\n";
    } else if has_other_members {
        report += "A former member exits when it connects to this one. It keeps its data, and can start again once this member is stopped.\n";
    }
    if settings.cluster.is_some() {
        report += "Remove the option `cluster` before you start this member or new ones: it names the old cluster.\n";
    }
    Ok(report)
}

/// Whether the old cluster has other members. This reads the configuration from the snapshot in `log`. That snapshot is
/// up to date, because [`recover`] has applied all entries to it.
fn has_other_members(log: &Restored<Batch>, identity: &Identity) -> bool {
    match log.snapshot.as_ref().and_then(|it| it.configuration.as_ref()) {
        Some(configuration) => configuration.seats.keys().any(|id| *id != identity.id),
        None => !identity.is_only_initial_member(identity.id),
    }
}

/// Checks that no other member runs, at its stored address or at the one in the options.
///
/// A member counts as running if its address accepts a TCP connection. So the check needs no password or certificate,
/// and it also detects a frozen member, which could resume later.
fn check_others_stopped(log: &Restored<Batch>, identity: &Identity, settings: &Settings) -> Result<(), String> {
    let configuration = log.snapshot.as_ref().and_then(|it| it.configuration.as_ref());
    let seats = configuration.into_iter().flat_map(|it| &it.seats);
    let stored = seats.map(|(id, seat)| (id, &seat.address));
    let is_member = |id| configuration.is_none_or(|it| it.seats.contains_key(id));
    let given = settings.peers.iter().filter(|(id, _)| is_member(*id));
    let founders = identity.initial_members.iter().filter(|_| configuration.is_none());
    let others: BTreeSet<_> = stored.chain(given).chain(founders).filter(|(id, _)| **id != identity.id).collect();
    if others.is_empty() && configuration.is_none() && !log.hard_state.peer_incarnations.is_empty() {
        return Err("the log does not list the other members, so it is not possible to check that they have stopped: give --peers, or --force".to_owned());
    }
    let answering = std::thread::scope(|scope| -> Result<Vec<String>, Fatal> {
        let probe = |(id, address)| {
            std::thread::Builder::new()
                .spawn_scoped(scope, move || accepts_connection(address).then(|| format!("member {id} at {address}")))
        };
        let probes: Result<Vec<_>, _> = others.iter().map(|(id, address)| probe((**id, address.as_str()))).collect();
        let probes = probes.map_err(Fatal::no_thread)?;
        Ok(probes.into_iter().filter_map(|it| it.join().expect("a probe does not panic")).collect())
    })?;
    match answering.is_empty() {
        true => Ok(()),
        false => Err(format!(
            "nothing is changed, because former members still answer: {}. Two clusters could grant the same lock. If the other members \
             are working, start or replace this member instead of recovering it. Otherwise stop them first. Use --force only to turn a copy \
             into a separate cluster, or if other servers have these addresses now",
            answering.join(", ")
        )),
    }
}

/// Whether anything accepts a TCP connection at `address`.
fn accepts_connection(address: &str) -> bool {
    let mut found = address.to_socket_addrs().into_iter().flatten();
    found.any(|address| TcpStream::connect_timeout(&address, PROBE_TIMEOUT).is_ok())
}

/// Checks `--skip-entry` against the log. Returns the entries that are still to be skipped, and a description for the
/// operator. An entry that an earlier run of the command has already dropped is left out, so that the command can be
/// repeated.
fn entries_to_skip(settings: &Settings, identity: &Identity) -> Result<(BTreeSet<Index>, String), String> {
    let (mut skipped, mut report) = (BTreeSet::new(), String::new());
    if settings.skipped_entries.is_empty() {
        return Ok((skipped, report));
    }
    let found = Found::read(&settings.data, identity, &settings.skipped_entries)?;
    for &index in &settings.skipped_entries {
        match original::find(&settings.data, index).filter(|_| index <= found.snapshot) {
            Some(copy) => {
                report += &format!(
                    "Entry {} is no longer in the log. An earlier run has kept the original log in {}.\n",
                    index.0,
                    copy.display()
                );
            }
            None => {
                report += &found.describe(index)?;
                skipped.insert(index);
            }
        }
    }
    Ok((skipped, report))
}

fn store_snapshot(directory: &mut disk::Directory<RealFiles>, snapshot: &Snapshot) -> Result<(), Failure> {
    directory.begin_snapshot(&snapshot_meta(snapshot))?;
    pieces(snapshot).try_for_each(|piece| directory.add_piece(&piece))?;
    directory.finish_snapshot(ValidLog::EntriesAfter)
}

/// Checks that the current user owns the data files. If another user, such as root, ran the recovery, the server might
/// lack permission for the new files.
fn check_user(settings: &Settings) -> Result<(), String> {
    let path = settings.data.display();
    let header = rustix::fs::stat(settings.data.join("header"));
    let owner = header.map_err(|error| format!("--data {path}: {error}"))?.st_uid;
    match rustix::process::geteuid().as_raw() == owner {
        true => Ok(()),
        false => Err(format!("the files in {path} belong to another user: run this command with sudo -u '#{owner}'")),
    }
}

/// Builds the log write for the recovery: a configuration entry that removes all other members. The snapshot in
/// `log` must cover all entries.
fn recovery_write(log: &Restored<Batch>, identity: &Identity, settings: &Settings) -> Write<Batch> {
    let before = log.snapshot.as_ref().and_then(|it| it.configuration.as_ref());
    let this_member = (identity.id, settings.own_address(identity.id, None));
    let mut configuration = Configuration::initial([this_member], Options::default().consensus.timing.lease);
    configuration.removed.extend(before.into_iter().flat_map(Configuration::ids));
    configuration.removed.extend(identity.initial_members.keys());
    configuration.removed.remove(&identity.id);
    let term = Term(log.base().term.max(log.hard_state.term).0.saturating_add(1));
    Write {
        number: 1,
        snapshot: None,
        truncate_after: None,
        first: log.last_index().next(),
        entries: vec![Entry { term, payload: Payload::Configuration(Box::new(configuration)) }],
        hard_state: Some(HardState {
            term,
            voted_for: None,
            incarnation: log.hard_state.incarnation,
            is_newcomer: false,
            peer_incarnations: Vec::new(),
        }),
    }
}

/// The age of the last applied log entry, by the wall clock.
fn age_in_seconds(keyspace: &Keyspace) -> u64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    now.as_secs().saturating_sub(keyspace.clock().unix_ms() / 1_000)
}

#[cfg(test)]
mod tests {
    use super::*;
    use leasekv::consensus::Incarnation;
    use leasekv::id::Id;

    fn log(peer_incarnations: Vec<(Id, Incarnation)>) -> Restored<Batch> {
        let hard_state = HardState {
            term: Term(4),
            voted_for: Some(Id(2)),
            incarnation: Incarnation(7),
            is_newcomer: true,
            peer_incarnations,
        };
        Restored { hard_state, snapshot: None, entries: vec![Entry { term: Term(3), payload: Payload::Noop }] }
    }

    #[test]
    fn the_last_entry_removes_the_others_in_a_new_term() {
        let settings = Settings::with("--peers 2=localhost:1,3=localhost:2", None);
        let (identity, log) = (Identity::read(&settings).expect("it is new"), log(vec![(Id(2), Incarnation(1))]));
        let write = recovery_write(&log, &identity, &settings);
        let [Entry { term: Term(5), payload: Payload::Configuration(configuration) }] = &write.entries[..] else {
            panic!("{write:?}")
        };
        assert!(
            has_other_members(&log, &identity)
                && configuration.voters().eq([Id(1)])
                && configuration.removed.iter().eq(&[Id(2), Id(3)])
        );
        let state = HardState {
            term: Term(5),
            voted_for: None,
            is_newcomer: false,
            peer_incarnations: Vec::new(),
            ..log.hard_state
        };
        assert_eq!((write.first, write.hard_state), (Index(2), Some(state)));
    }

    #[test]
    fn a_former_member_that_answers_or_cannot_be_asked_prevents_a_recovery() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
        let address = listener.local_addr().expect("it is bound");
        for (options, peers, expected) in [
            (format!("--peers 2={address}"), Vec::new(), "former members still answer: member 0002"),
            (format!("--peers 1={address}"), Vec::new(), "Ok"),
            (String::new(), vec![(Id(2), Incarnation(1))], "give --peers, or --force"),
        ] {
            let settings = Settings::with(&options, None);
            let result = check_others_stopped(&log(peers), &Identity::read(&settings).expect("it is new"), &settings);
            assert!(format!("{result:?}").contains(expected), "{options}: {result:?}");
        }
    }
}
