//! The identity of a member: its ID, its cluster's ID, and the seed for hashing keys.
//!
//! The servers that bootstrap a cluster are its *initial members*, or *founders*. They derive their identity from their
//! options. A member that joins later gets its identity from the leader. Either way, the identity is stored in the data
//! directory's `header` file for later starts. The storage layer's type for this identity is [`DirectoryOwner`].
//!
//! This module also checks that the options match the directory, and builds the advice for a directory that cannot be
//! used. That advice often points to the *history*, a subdirectory with hard links to current and old data files, from
//! which the keys can be saved after the data files were removed.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::path::Path;

use rustix::fs::Access;
use rustix::io::Errno;

use super::history::HISTORY;
use super::read_only::ReadOnly;
use crate::member::peers::{INITIAL_MEMBERS, Metadata};
use crate::member::{self, Member};
use crate::redis::Keyspace;
use crate::redis::LogVersion;
use crate::server::config::fatal::{Cause, Fatal};
use crate::server::config::settings::Settings;
use leasekv::disk::history::{History, Logged};
use leasekv::disk::{self, Directory, DirectoryOwner, OpenError, header};
use leasekv::id::Id;
use leasekv::stored::opening::{self, LOG_BYTES, RecoveryOptions};

#[derive(Clone, Debug)]
pub(crate) struct Identity {
    pub id: Id,
    pub cluster: u128,
    /// The seed for hashing keys, derived from the IDs of the cluster's initial members.
    pub seed: u64,
    /// The cluster's initial members and their addresses, used until the log has a configuration entry. They are this
    /// server and those in `--peers` or `--members`. The map is empty if the options do not list the members that
    /// bootstrapped the cluster, for example because this server joined later.
    pub initial_members: BTreeMap<Id, String>,
}

/// Whether the data directory belongs to a member already.
pub(crate) fn exists(settings: &Settings) -> bool {
    settings.data.join("header").exists()
}

/// The ID of the member to which a data directory belongs; `None` if it has no readable header.
pub(crate) fn stored_id(data: &Path) -> Option<Id> {
    header::read_owner(ReadOnly(data)).ok().map(|owner| owner.replica)
}

/// Checks that a directory without a header has no log or snapshot either, so that it can be treated as empty.
///
/// # Errors
///
/// If the directory has a log or a snapshot.
pub(crate) fn check_empty(settings: &Settings) -> Result<(), Fatal> {
    // Let the storage layer examine the directory, through a view that ignores writes. It reports `Damaged` if there is
    // a log or a snapshot without a header. On an empty directory it fails with another error, because it cannot create
    // the header.
    let (files, owner) = (ReadOnly(&settings.data), of_founder(settings));
    match Directory::open_in(files, owner, disk::Settings::default(), |_| Ok(())) {
        Err(error @ OpenError::Damaged(_)) => Err(error.into()),
        _ => Ok(()),
    }
}

/// Returns advice on how to save the keys from a directory's history. Returns `None` if the history has neither a
/// snapshot nor a log entry, for example after an interrupted first start. A history that cannot be read is assumed to
/// have data.
pub(crate) fn rescue_advice(data: &Path) -> Option<String> {
    let history = data.join(HISTORY);
    (history.is_dir() && has_data(&history)).then(|| {
        let (history, data) = (history.display(), data.display());
        format!("{history} still has data: save its keys with `leasekv-server --data {data} --dump --until now > rescued.resp`")
    })
}

/// Whether a folder has a snapshot or a log entry, or cannot be read.
fn has_data(folder: &Path) -> bool {
    let find_entry = |logged: Logged<'_>| match logged {
        Logged::Entry(_) | Logged::Flaw(_) => ControlFlow::Break(()),
        _ => ControlFlow::Continue(()),
    };
    let is_empty = |it: History| it.snapshots().next().is_none() && it.read_log(0, find_entry).is_continue();
    !History::list(vec![folder.to_owned()]).is_ok_and(is_empty)
}

/// Refuses `--hold-version` for data in a log version that is no longer served. The first leader would switch that log, and
/// so end the downgrade that the option promises. This check writes nothing.
pub(crate) fn check_held_format(settings: &Settings) -> Result<(), Fatal> {
    if !settings.holds_version || !exists(settings) {
        return Ok(());
    }
    let format = header::read_format(ReadOnly(&settings.data))?;
    if format >= LogVersion::OLDEST_SERVED.disk_format() || !has_data(&settings.data) {
        return Ok(());
    }
    Err(format!(
        "--data {}: --hold-version cannot keep disk format {format}, because this release serves only log version {} and later. \
         Finish the format upgrade first: restart all members on their present release without --hold-version, and upgrade \
         them to 0.13.0. Or stop all members, and remove that option. Both end the way back to 0.11.0 and earlier",
        settings.data.display(),
        LogVersion::OLDEST_SERVED
    )
    .into())
}

/// Adds the [`rescue_advice`], if there is any, to an error message.
pub(crate) fn with_rescue_advice(problem: &str, data: &Path) -> String {
    rescue_advice(data).map_or_else(|| problem.to_owned(), |advice| format!("{problem}. But {advice}"))
}

/// Adds advice on how to fix an error in the data directory `data`, if there is any advice for its cause.
pub(crate) fn with_remedy(error: impl Into<Fatal>, data: &Path) -> Fatal {
    let Fatal { cause, text } = error.into();
    let remedy = match &cause {
        Cause::Damaged => rescue_advice(data)
            .map(|advice| format!(". But {advice}. For an empty start, move `{HISTORY}` away with all other files")),
        Cause::File(path, _) => denial_advice(path, data),
        Cause::Permanent | Cause::Transient | Cause::Failed => None,
    };
    Fatal { cause, text: text + &remedy.unwrap_or_default() }
}

/// Advises `chown` if `path` is inside `data`, and this user cannot access it because another user owns it. If `path`
/// cannot be examined, its nearest ancestor within `data` is checked instead.
fn denial_advice(path: &Path, data: &Path) -> Option<String> {
    let user = rustix::process::geteuid().as_raw();
    let mut candidates = path.ancestors().take_while(|it| it.starts_with(data));
    let (path, owner) = candidates.find_map(|it| Some((it, rustix::fs::stat(it).ok()?.st_uid)))?;
    let is_denied = rustix::fs::access(path, Access::READ_OK | Access::WRITE_OK) == Err(Errno::ACCESS);
    (owner != user && is_denied).then(|| {
        let owner = if owner == 0 { "root".to_owned() } else { format!("user {owner}") };
        format!(". The owner of {} is {owner}: use `chown -R {user}` on the data directory", path.display())
    })
}

/// Returns the reason why a directory without a header must not bootstrap a cluster, if its history still has data.
///
/// Such a directory is not new: somebody has removed its files. Bootstrapping an empty cluster from it would lose all
/// keys, and would, for example, grant locks that clients still hold. The files are not restored from the history
/// automatically, because the history may lack the member's latest Raft votes.
pub(crate) fn refusal_to_found(data: &Path) -> Option<String> {
    let advice = rescue_advice(data)?;
    Some(format!(
        "its files were removed, so it will not bootstrap a cluster, and can only join one. {advice}. For an empty \
         start, move `{HISTORY}` away, and start the server again"
    ))
}

/// The members in `--members`, with the IDs that they get if they bootstrap a cluster.
fn founders(settings: &Settings) -> BTreeMap<Id, String> {
    (1..).map(Id).zip(settings.members.iter().cloned()).collect()
}

/// The identity of this server if it bootstraps a cluster with the others in `--members`.
pub(crate) fn of_founder(settings: &Settings) -> DirectoryOwner {
    let founders = founders(settings);
    let this_server = founders.iter().find(|(_, address)| Some(*address) == settings.advertise.as_ref());
    let id = *this_server.expect("--members lists this member").0;
    let derived = derived_cluster(id, &founders);
    DirectoryOwner { cluster: settings.cluster.unwrap_or(derived), replica: id, seed: Some(derived as u64) }
}

/// The cluster ID that follows from the initial members' IDs. Its low 64 bits are the seed for hashing keys.
fn derived_cluster(id: Id, initial_members: &BTreeMap<Id, String>) -> u128 {
    opening::directory_owner(id, member::initial_members(id, initial_members).peers()).cluster
}

impl Identity {
    /// Reads this member's identity from the data directory. Whatever is not stored there is derived from the options.
    ///
    /// Does not check `--id` and `--cluster` against the stored values. Opening the directory does that.
    ///
    /// # Errors
    ///
    /// An error message: the directory's header cannot be read.
    pub(crate) fn read(settings: &Settings) -> Result<Identity, String> {
        Ok(Identity::of(settings)?)
    }

    pub(crate) fn of(settings: &Settings) -> Result<Identity, Fatal> {
        let stored = exists(settings).then(|| header::read_owner(ReadOnly(&settings.data)));
        let stored = stored.transpose()?;
        let id = settings.id.or(stored.map(|it| it.replica)).unwrap_or(Id(1));
        let mut initial_members = if settings.members.is_empty() { settings.peers.clone() } else { founders(settings) };
        initial_members.insert(id, settings.own_address(id, None));
        let derived = derived_cluster(id, &initial_members);
        // Use the stored cluster ID and key-hashing seed if both exist. A new directory has neither, and older releases
        // stored no seed. In those cases, derive both from the members' IDs.
        let stored = stored.and_then(|it| Some((it.cluster, it.seed?)));
        let (cluster, seed) = stored.unwrap_or((derived, derived as u64));
        // A different seed means that the options do not list the members that bootstrapped the cluster.
        if seed != derived as u64 {
            initial_members.clear();
        }
        Ok(Identity { id, cluster: settings.cluster.unwrap_or(cluster), seed, initial_members })
    }

    /// Whether the cluster ID is the [derived one](derived_cluster), whose low 64 bits are the seed.
    pub(crate) fn has_derived_cluster(&self) -> bool {
        self.cluster as u64 == self.seed
    }

    /// Checks that `--peers` or `--members` gives the same member IDs as at the first start.
    ///
    /// Until the log has a configuration entry, these options define the voters. A member that is restarted without
    /// `--peers` would consider itself the only voter and elect itself, which is a split brain. The cluster ID in the
    /// header normally catches this mistake, because it is derived from the members' IDs. A cluster ID that is set with
    /// `--cluster` does not catch it. So the members' IDs are also stored in the directory's `metadata` (values that
    /// are kept outside the Raft log), and compared here.
    ///
    /// Returns the value that the caller must store under [`INITIAL_MEMBERS`], or `None` if nothing needs to be stored.
    ///
    /// # Errors
    ///
    /// An error message: the directory belongs to a cluster of other members.
    pub(crate) fn check_initial_members(
        &self,
        settings: &Settings,
        member: &Member,
        metadata: &Metadata,
    ) -> Result<Option<Vec<u8>>, String> {
        let consensus = member.consensus();
        if consensus.log().configuration().is_some() {
            return Ok(None);
        }
        // `--members` assigns IDs by position in the sorted list. After a switch from `--peers` to `--members`, these
        // may differ from the IDs with which the cluster was bootstrapped.
        let has_other_id = founders(settings).get(&self.id) != settings.advertise.as_ref();
        let is_initial_member_with_log = consensus.has_log() && metadata.contains_key(&INITIAL_MEMBERS);
        if !settings.members.is_empty()
            && is_initial_member_with_log
            && (has_other_id || self.initial_members.is_empty())
        {
            return Err(format!(
                "{} has not stored its members' addresses yet, and --members does not give the IDs of its first start. Keep \
                 the options of that start until the member has been ready",
                settings.data.display()
            ));
        }
        if self.initial_members.is_empty() {
            return Ok(None);
        }
        let given: BTreeSet<Id> = self.initial_members.keys().copied().collect();
        let stored = metadata.get(&INITIAL_MEMBERS);
        let stored: Option<BTreeSet<Id>> = stored.and_then(|it| postcard::from_bytes(it).ok());
        if stored.as_ref() == Some(&given) {
            return Ok(None);
        }
        // Earlier releases did not store the list of IDs, only the members that they had heard from.
        let mut known = stored.clone().unwrap_or_default();
        known.extend(consensus.known_peers().chain([self.id]));
        let is_unused = !consensus.has_log() && consensus.voted_for().is_none();
        // Accept the given IDs in two cases:
        // - The member has neither a log nor a vote, and the new list does not make it the only member.
        // - No list is stored, and the given list includes all known members.
        if is_unused && given.len() > 1 || stored.is_none() && known.is_subset(&given) {
            return Ok(Some(postcard::to_vec(&given).expect("writing to memory cannot fail")));
        }
        let known: Vec<String> = known.iter().map(Id::to_string).collect();
        Err(format!(
            "{} belongs to a cluster with the members {}: start it with the --peers of its first start",
            settings.data.display(),
            known.join(", ")
        ))
    }

    /// Whether the cluster was created with `id` as its only member. The seed for hashing keys is derived from the
    /// initial members' IDs, so this compares it with the seed that `id` alone would give.
    pub(crate) fn is_only_initial_member(&self, id: Id) -> bool {
        opening::directory_owner(id, &[]).cluster as u64 == self.seed
    }

    /// Returns what is needed to open the data directory: the identity that its header must contain, the initial
    /// members and an empty keyspace.
    pub(crate) fn starting(&self) -> RecoveryOptions<Keyspace> {
        RecoveryOptions {
            owner: DirectoryOwner { cluster: self.cluster, replica: self.id, seed: Some(self.seed) },
            members: member::initial_members(self.id, &self.initial_members),
            store: Keyspace::new(self.seed),
            log_bytes: LOG_BYTES,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn identity(options: &str) -> Identity {
        Identity::of(&Settings::with(options, Some("secret"))).expect(options)
    }

    #[test]
    fn founders_agree_on_their_cluster_whatever_the_order_of_their_lists() {
        let founders = [("a:1,b:1", "b:1"), ("b:1,a:1", "a:1")].map(|(members, own)| {
            of_founder(&Settings::with(&format!("--members {members} --advertise {own}"), Some("secret")))
        });
        let (peer, alone, named) = (identity("--id 2 --peers 1=a:1"), identity(""), identity("--cluster ab"));
        assert_eq!(
            founders.map(|it| (it.replica, it.cluster, it.seed)),
            [2, 1].map(|id| (Id(id), peer.cluster, Some(peer.seed)))
        );
        assert_eq!((alone.id, named.cluster, named.seed), (Id(1), 0xab, alone.seed));
        assert_eq!([&alone, &named, &peer].map(|it| it.is_only_initial_member(it.id)), [true, true, false]);
    }
}
