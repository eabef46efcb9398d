//! `member recover`: when a cluster has lost its majority, turns a stopped member into a new one-member cluster.
//!
//! The command changes the member's data directory in two steps, and can be rerun if interrupted between them:
//!
//! 1. It sets a new cluster ID, so that the other members can never connect again.
//! 2. It appends a configuration entry that removes the other members.

use std::time::{SystemTime, UNIX_EPOCH};

use crate::member::{Batch, Options, Recovered, run_without_replies};
use crate::redis::Keyspace;
use crate::server::identity::{self, Identity};
use crate::server::settings::Settings;
use leasekv::consensus::{Configuration, Entry, HardState, Payload, Restored, Term, Write};
use leasekv::disk::Job;
use leasekv::disk::{self, real::RealFiles};
use leasekv::stored::jobs::jobs;
use leasekv::stored::opening;

/// Rewrites a member's data directory, so that the member starts as a new one-member cluster. Returns a report for the
/// operator.
///
/// # Errors
///
/// If the directory has no data, is in use by a server, or cannot be read or written.
pub fn recover(settings: &Settings) -> Result<String, String> {
    let no_data = || {
        format!(
            "--data {}: there is no data in this directory",
            settings.data.display()
        )
    };
    if !identity::exists(settings) {
        return Err(no_data());
    }
    check_user(settings)?;
    let files = RealFiles::lock(&settings.data).map_err(|error| match error {
        disk::OpenError::InUse { .. } => format!("stop the server first: {error}"),
        _ => error.to_string(),
    })?;
    let identity = Identity::read(settings)?;
    let (mut directory, contents) =
        opening::read(files, disk::Settings::default(), identity.starting())?;
    let recovered = contents
        .recovered
        .filter(|it| it.consensus.last_index().0 > 0);
    let Recovered {
        consensus: log,
        mut store,
        attachment,
    } = recovered.ok_or_else(no_data)?;
    log.check(&identity.starting().members)?;
    let cluster = rand::random();
    directory
        .move_to_cluster(cluster)
        .map_err(|failure| failure.to_string())?;
    for job in jobs(&last_write(&log, &identity, settings), &attachment) {
        if let Job::Write(batch) = job {
            directory
                .write([&batch])
                .map_err(|failure| failure.to_string())?;
        }
    }
    for batch in log.entries.iter().filter_map(Entry::command) {
        run_without_replies(&mut store, batch);
    }
    let mut report = format!(
        "Member {} is now the only member of the new cluster {cluster:032x}.\n\
         It has {} keys. Its log ends with entry {}, and the last write in it is {} s old.\n\
         Later writes may be missing, even acknowledged ones: the lost members may have stored them without this one.\n\
         The last writes in this log take effect even if they were never acknowledged.\n\
         Stop all other former members. Then start this one, and add members with --join and empty directories.\n",
        identity.id,
        store.len(),
        log.last_index(),
        age_in_seconds(&store),
    );
    if settings.cluster.is_some() {
        report += "Remove the option `cluster` before the start: it names the old cluster.\n";
    }
    Ok(report)
}

/// Checks that the current user owns the data files. If another user, such as root, ran the recovery, the server might
/// lack permission for the new files.
fn check_user(settings: &Settings) -> Result<(), String> {
    let path = settings.data.display();
    let header = rustix::fs::stat(settings.data.join("header"));
    let owner = header
        .map_err(|error| format!("--data {path}: {error}"))?
        .st_uid;
    match rustix::process::geteuid().as_raw() == owner {
        true => Ok(()),
        false => Err(format!(
            "the files in {path} belong to another user: run this command with sudo -u '#{owner}'"
        )),
    }
}

/// Builds the log write for the recovery: a configuration entry that removes all other members.
fn last_write(log: &Restored<Batch>, identity: &Identity, settings: &Settings) -> Write<Batch> {
    let logged = log
        .entries
        .iter()
        .rev()
        .find_map(|entry| match &entry.payload {
            Payload::Configuration(configuration) => Some(&**configuration),
            _ => None,
        });
    let before = logged.or_else(|| log.snapshot.as_ref()?.configuration.as_ref());
    let own = (identity.id, settings.own_address(identity.id, None));
    let mut alone = Configuration::initial([own], Options::default().consensus.timing.lease);
    alone
        .removed
        .extend(before.into_iter().flat_map(Configuration::ids));
    alone.removed.extend(identity.initial_members.keys());
    alone.removed.remove(&identity.id);
    let last_term = log
        .entries
        .last()
        .map_or(log.base().term, |entry| entry.term);
    let term = Term(last_term.max(log.hard_state.term).0.saturating_add(1));
    Write {
        number: 1,
        snapshot: None,
        truncate_after: None,
        first: log.last_index().next(),
        entries: vec![Entry {
            term,
            payload: Payload::Configuration(Box::new(alone)),
        }],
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
    let now = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default();
    now.as_secs()
        .saturating_sub(keyspace.clock().unix_ms() / 1_000)
}
