//! The driver's interface to stable storage: taking writes, reporting them as durable, and restarting from the stored
//! state.

use ::log::info;

use super::core::Core;
use super::durable::{Restored, Write};
use super::entry::Command;
use super::members::Members;
use super::mistakes::Mistake;
use super::node::Consensus;
use super::options::Options;
use super::replication::storing;
use super::role::Role;
use super::role::follower::Follower;
use super::role::leader::Leader;
use super::snapshot::Snapshot;
use super::time::Time;

impl<C: Command> Consensus<C> {
    /// Restarts a replica from its stored state. It becomes a follower, whatever its role was, and keeps its term,
    /// vote, log and incarnation.
    ///
    /// Times are not stored, so everything that depends on them starts again at `now`:
    /// - The replica has no lease.
    /// - All entries count as held since `now`. If it becomes the leader, it therefore waits long enough for earlier
    ///   leases to end.
    /// - It refuses pre-votes as if the leader's last message had arrived at `now`.
    ///
    /// The commit index is not stored either. The replica receives it from the leader, or determines it when it leads
    /// itself.
    ///
    /// # Errors
    ///
    /// A description of what in `restored` cannot come from a replica of this cluster.
    ///
    /// # Panics
    ///
    /// For the same reasons as [`among`](Self::among).
    pub fn restore(
        founders: Members,
        options: Options,
        restored: Restored<C>,
        seed: u64,
        now: Time,
    ) -> Result<Consensus<C>, String> {
        if let Err(relation) = options.check() {
            panic!("the options do not fit together: {relation}");
        }
        restored.check(&founders)?;
        if !options.members_change {
            restored.check_fixed(&founders)?;
        }
        let mut core = Core::restored(founders, options, restored, seed, now);
        info!(
            "starting again in term {} with a log through {}",
            core.term,
            core.log.last()
        );
        let led = core.voted_for == Some(core.own()) && core.log.last().term == core.term;
        let role = match led && core.options.makes(Mistake::LeaseSurvivesRestart) {
            true => Role::Leader(Box::new(Leader::resume(&mut core))),
            false => Role::Follower(Follower::at_restart(&mut core)),
        };
        Ok(Consensus { core, role })
    }

    /// Returns the changes to store since the last call, if there are any. Call it after each [`flush`](Self::flush).
    /// Writes must be stored in order; several may be made durable together.
    pub fn writes(&mut self) -> Option<Write<C>> {
        self.core.take_write()
    }

    /// Returns the newest snapshot, which the driver stores in addition to the log; `None` if there is no new one. The
    /// driver calls this when it has time to store a snapshot. Nothing waits for the snapshot to become durable: until
    /// then, the stored log still has the entries that the snapshot covers.
    pub fn snapshot_to_store(&mut self) -> Option<Snapshot> {
        let is_new = std::mem::take(&mut self.core.is_snapshot_new);
        self.core.snapshot.clone().filter(|_| is_new)
    }

    /// Reports at `now` that all writes through `number` are durable. As after a message, call
    /// [`advance`](Self::advance) and [`flush`](Self::flush) next.
    ///
    /// # Panics
    ///
    /// If no write with this number exists.
    pub fn durable(&mut self, now: Time, number: u64) {
        self.core.set_clock(now);
        let has_stored_vote = self.core.note_durable(number);
        storing::give_receipts(&mut self.core);
        if has_stored_vote {
            self.on_vote_stored();
        }
        self.assert_invariants();
    }

    fn on_vote_stored(&mut self) {
        match &mut self.role {
            Role::Candidate(own) => {
                let transition = own.ask_others(&mut self.core);
                self.change(transition);
            }
            Role::Follower(own) => own.on_vote_stored(&mut self.core),
            Role::PreCandidate(_) | Role::Leader(_) => {}
        }
    }
}
