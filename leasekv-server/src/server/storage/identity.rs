//! The identity of a member: its ID, its cluster's ID, and the seed for hashing keys.
//!
//! A cluster's initial members derive their identity from their options. A member that joins later gets its identity
//! from the leader. Either way, the identity is stored in the data directory's `header` file for later starts.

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
use crate::server::config::fatal::{Cause, Fatal};
use crate::server::config::settings::Settings;
use leasekv::disk::history::{History, Logged};
use leasekv::disk::{self, Directory, DirectoryOwner, OpenError, header};
use leasekv::id::Id;
use leasekv::stored::opening::{self, LOG_BYTES, RecoveryOptions};

#[derive(Clone, Debug)]
pub struct Identity {
    pub id: Id,
    pub cluster: u128,
    /// The seed for hashing keys, derived from the founding members' IDs.
    pub seed: u64,
    /// The cluster's initial members and their addresses, used until the log has a configuration entry. They are this
    /// server and those in `--peers` or `--members`. Empty if those are not the members that founded the cluster, for
    /// example because this server joined later.
    pub initial_members: BTreeMap<Id, String>,
}

/// Whether the data directory belongs to a member already.
pub fn exists(settings: &Settings) -> bool {
    settings.data.join("header").exists()
}

/// The ID of the member to which a data directory belongs; `None` if it has no readable header.
pub(crate) fn stored_id(data: &Path) -> Option<Id> {
    header::read_owner(ReadOnly(data)).ok().map(|owner| owner.replica)
}

/// Checks that a directory without a header has no other files of a member, so that it may count as empty.
///
/// # Errors
///
/// If the directory has a log or a snapshot.
pub(crate) fn check_empty(settings: &Settings) -> Result<(), Fatal> {
    // Opening tries to create the header, which this view ignores. So it fails in any case.
    let (files, owner) = (ReadOnly(&settings.data), of_founder(settings));
    match Directory::open_in(files, owner, disk::Settings::default(), |_| Ok(())) {
        Err(error @ OpenError::Damaged(_)) => Err(error.into()),
        _ => Ok(()),
    }
}

/// Says how to get the keys from a directory's history. `None` if that has neither a snapshot nor an entry, as after an
/// interrupted first start. What cannot be read counts as data.
pub(crate) fn rescue_advice(data: &Path) -> Option<String> {
    let history = data.join(HISTORY);
    let find_entry = |logged: Logged<'_>| match logged {
        Logged::Entry(_) | Logged::Flaw(_) => ControlFlow::Break(()),
        _ => ControlFlow::Continue(()),
    };
    let is_empty = |it: History| it.snapshots().next().is_none() && it.read_log(0, find_entry).is_continue();
    (history.is_dir() && !History::list(vec![history.clone()]).is_ok_and(is_empty)).then(|| {
        let (history, data) = (history.display(), data.display());
        format!("{history} still has data: save its keys with `leasekv-server --data {data} --dump --until now > rescued.resp`")
    })
}

/// Adds the [`rescue_advice`], if there is any, to an error message.
pub(crate) fn with_rescue_advice(problem: &str, data: &Path) -> String {
    rescue_advice(data).map_or_else(|| problem.to_owned(), |advice| format!("{problem}. But {advice}"))
}

/// Adds the remedy, if one is known, to an error with the directory `data`.
pub(crate) fn with_remedy(error: impl Into<Fatal>, data: &Path) -> Fatal {
    let Fatal { cause, text } = error.into();
    let remedy = match &cause {
        Cause::Damaged => rescue_advice(data)
            .map(|advice| format!(". But {advice}. For an empty start, move `{HISTORY}` away with all other files")),
        Cause::File(path) => denial_advice(path, data),
        Cause::Lasting | Cause::Passing | Cause::Failed => None,
    };
    Fatal { cause, text: text + &remedy.unwrap_or_default() }
}

/// The remedy if `path` is in `data`, and is closed to this user because it belongs to another one.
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

/// Why a directory without a header must not found a cluster, which would grant locks that are still held. The files
/// are not put back from the history, because that may lack votes.
pub(crate) fn refusal_to_found(data: &Path) -> Option<String> {
    let advice = rescue_advice(data)?;
    Some(format!(
        "its files were removed, so it founds no cluster, and can only join one. {advice}. For an empty start, move \
         `{HISTORY}` away, and start the server again"
    ))
}

/// The members in `--members`, with the IDs that they get if they found a cluster.
fn founders(settings: &Settings) -> BTreeMap<Id, String> {
    (1..).map(Id).zip(settings.members.iter().cloned()).collect()
}

/// The identity of this server if it founds a cluster with the others in `--members`.
pub(crate) fn of_founder(settings: &Settings) -> DirectoryOwner {
    let founders = founders(settings);
    let own = founders.iter().find(|(_, address)| Some(*address) == settings.advertise.as_ref());
    let id = *own.expect("--members lists this member").0;
    let derived = derived_cluster(id, &founders);
    DirectoryOwner { cluster: settings.cluster.unwrap_or(derived), replica: id, seed: Some(derived as u64) }
}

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
    pub fn read(settings: &Settings) -> Result<Identity, String> {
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
        if seed != derived as u64 {
            initial_members.clear();
        }
        Ok(Identity { id, cluster: settings.cluster.unwrap_or(cluster), seed, initial_members })
    }

    /// Checks `--peers` while the log does not name the members yet. With `--cluster`, the header cannot reveal that
    /// the option has changed, and a member without it would lead alone.
    ///
    /// Returns the value to store under [`INITIAL_MEMBERS`], if that is new.
    ///
    /// # Errors
    ///
    /// An error message: the directory belongs to a cluster of other members.
    pub fn check_initial_members(
        &self,
        settings: &Settings,
        member: &Member,
        metadata: &Metadata,
    ) -> Result<Option<Vec<u8>>, String> {
        let consensus = member.consensus();
        if consensus.log().configuration().is_some() {
            return Ok(None);
        }
        // The list gives IDs by position, and these may differ from the IDs in `--peers`.
        let is_misplaced = founders(settings).get(&self.id) != settings.advertise.as_ref();
        let is_used_founder = consensus.has_log() && metadata.contains_key(&INITIAL_MEMBERS);
        if !settings.members.is_empty() && is_used_founder && (is_misplaced || self.initial_members.is_empty()) {
            return Err(format!(
                "{} has not stored its members' addresses yet, and --members does not give the IDs of its first start. Keep \
                 the options of that start until all members have run together without --hold-version",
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
        // Earlier releases have stored only the members that they have heard from.
        let mut known = stored.clone().unwrap_or_default();
        known.extend(consensus.known_peers().chain([self.id]));
        let is_unused = !consensus.has_log() && consensus.voted_for().is_none();
        if is_unused && given.len() > 1 || stored.is_none() && known.is_subset(&given) {
            return Ok(Some(postcard::to_stdvec(&given).expect("writing to memory cannot fail")));
        }
        let known: Vec<String> = known.iter().map(Id::to_string).collect();
        Err(format!(
            "{} belongs to a cluster with the members {}: start it with the --peers of its first start",
            settings.data.display(),
            known.join(", ")
        ))
    }

    /// Whether the cluster was created with `id` as its only member. The seed for hashing keys is derived from the
    /// founding members' IDs, so this compares it with the seed that `id` alone would give.
    pub fn is_only_initial_member(&self, id: Id) -> bool {
        opening::directory_owner(id, &[]).cluster as u64 == self.seed
    }

    /// Returns what is needed to open the data directory: the identity that its header must contain, the initial
    /// members and an empty keyspace.
    pub fn starting(&self) -> RecoveryOptions<Keyspace> {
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
