//! Checks of stable storage. A replica may send a vote or acknowledge an entry only once it is durable. It must not
//! vote twice in a term, even after a restart.

use std::collections::BTreeMap;
use std::hash::{Hash, Hasher};

use super::broken::{CheckResult, broken};
use crate::consensus::image::StorageImage;
use crate::consensus::message::AppendOutcome;
use crate::consensus::snapshot::Snapshot;
use crate::consensus::{Body, Command, Consensus, Index, LogId, Message, Restored, Term, Write};
use crate::id::Id;

/// The durable state of a replica, and the votes that it has sent.
#[derive(Clone, Debug)]
struct Disk<C> {
    image: StorageImage<C>,
    /// The candidate that the replica has voted for in each term, according to its messages.
    votes: BTreeMap<Term, Id>,
}

/// The stable storage of all replicas; empty if they keep their state only in memory.
#[derive(Clone, Debug)]
pub(super) struct Disks<C>(Vec<Disk<C>>);

impl<C> Default for Disk<C> {
    fn default() -> Self {
        Disk { image: StorageImage::default(), votes: BTreeMap::new() }
    }
}

impl<C: Command> Disks<C> {
    /// Tracks no disks. Use this if the replicas keep their state only in memory.
    pub(super) fn none() -> Self {
        Disks(Vec::new())
    }

    /// Starts with one empty disk for each replica.
    pub(super) fn empty(replicas: usize) -> Self {
        Disks(vec![Disk::default(); replicas])
    }

    /// Records that a write is durable.
    pub(super) fn synced(&mut self, id: Id, write: &Write<C>) {
        if let Some(disk) = self.0.get_mut(usize::from(id.0)) {
            disk.image.store(write);
        }
    }

    /// Records that a replica has compacted its own log into a snapshot, and that the snapshot is durable.
    pub(super) fn snapshot_synced(&mut self, id: Id, snapshot: &Snapshot) {
        if let Some(disk) = self.0.get_mut(usize::from(id.0)) {
            disk.image.store_snapshot(snapshot);
        }
    }

    /// Checks that a restarted replica still has its durable term and vote. `restored` is `None` if its disk was wiped.
    pub(super) fn restarted(&mut self, id: Id, restored: Option<&Restored<C>>) -> CheckResult {
        let Some(disk) = self.0.get_mut(usize::from(id.0)) else {
            return Ok(());
        };
        let Some(restored) = restored else {
            *disk = Disk::default();
            return Ok(());
        };
        let image = StorageImage::from(restored.clone());
        let before = disk.image.last_index();
        let kept = disk.image.hard_state().map(|it| (it.term, it.voted_for));
        let now = (restored.hard_state.term, restored.hard_state.voted_for);
        disk.image = image;
        match kept {
            Some((term, vote)) if now.0 < term || now.0 == term && vote.is_some() && vote != now.1 => broken(
                "what is durable is there after a crash",
                format!(
                    "{id} had {term} and a vote for {vote:?} on its disk, and restarts with {now:?}; its log went through {before}"
                ),
            ),
            _ => Ok(()),
        }
    }

    /// Checks that a replica whose writes are all durable would restart with the hard state that it has now.
    pub(super) fn check_hard_state(&self, replica: &Consensus<C>) -> CheckResult {
        let id = replica.members().own_id();
        let stored = self.0.get(usize::from(id.0)).and_then(|disk| disk.image.hard_state());
        let Some((stored, mut live)) = stored.and_then(|stored| Some((stored, replica.settled_hard_state()?))) else {
            return Ok(());
        };
        if *stored == live {
            return Ok(());
        }
        // Forgetting a removed member needs no write.
        let mut stored = stored.clone();
        for state in [&mut stored, &mut live] {
            state.peer_incarnations.retain(|(peer, _)| !replica.log().has_removed(*peer));
        }
        match stored == live {
            true => Ok(()),
            false => broken("the hard state is stored", format!("{id} has {live:?}, but its disk has {stored:?}")),
        }
    }

    /// Whether the entry `at` is missing from a replica's stable storage. Always `false` for in-memory replicas.
    pub(super) fn lacks(&self, id: Id, at: LogId) -> bool {
        let disk = self.0.get(usize::from(id.0));
        disk.is_some_and(|disk| disk.image.id_at(at.index) != Some(at))
    }

    /// If a message casts a vote or acknowledges entries, checks that the vote or the entries are on the sender's disk.
    pub(super) fn check_claims(&mut self, sender: &Consensus<C>, to: Id, message: &Message<C>) -> CheckResult {
        let id = sender.members().own_id();
        let Some(disk) = self.0.get_mut(usize::from(id.0)) else {
            return Ok(());
        };
        let receipts = match &message.body {
            Body::Vote(_) => return disk.check_vote(id, message.term, id),
            Body::VoteResponse(response) if response.granted => {
                return disk.check_vote(id, message.term, to);
            }
            Body::Append(append) => &append.receipts,
            Body::AppendResponse(response) => &response.receipts,
            _ => return Ok(()),
        };
        // Skip a message from an earlier term: the sender's term has changed while the message waited for a disk write.
        // The sender's log may have changed too, so the receipts cannot be checked against it.
        if message.term != sender.term() {
            return Ok(());
        }
        for receipt in receipts.iter().filter(|receipt| receipt.follower == id) {
            if let AppendOutcome::Matched(index) = receipt.outcome
                && index > Index::ZERO
                && disk.image.id_at(index) != sender.log().id_at(index)
            {
                let last = disk.image.last_index();
                return broken(
                    "nothing is claimed before it is durable",
                    format!("{id} says that it holds the log through {index}; its disk has {last}"),
                );
            }
        }
        Ok(())
    }

    /// Hashes the stored states for the model checker.
    pub(super) fn fingerprint(&self, hasher: &mut impl Hasher) {
        for Disk { image, votes } in &self.0 {
            (image, votes).hash(hasher);
        }
    }
}

impl<C: Command> Disk<C> {
    /// Checks a vote that a replica sends: it must be the only one in its term, and it must be durable.
    fn check_vote(&mut self, id: Id, term: Term, vote: Id) -> CheckResult {
        let first = *self.votes.entry(term).or_insert(vote);
        if first != vote {
            return broken("one vote a term", format!("{id} has voted for {first} in term {term}, and now for {vote}"));
        }
        let knows =
            self.image.hard_state().is_some_and(|it| it.term > term || it.term == term && it.voted_for == Some(vote));
        match knows {
            true => Ok(()),
            false => broken(
                "nothing is claimed before it is durable",
                format!("{id} votes for {vote} in term {term}, but the vote is not on its disk"),
            ),
        }
    }
}
