//! What the server knows from its own messages and its own state, and Raft's messages do not show.

use crate::consensus::entry::Command;
use crate::consensus::node::Consensus;
use crate::consensus::role::Role;
use crate::consensus::role::follower::Follower;
use crate::consensus::types::LogId;
use crate::id::Id;

impl<C: Command> Consensus<C> {
    /// Tells a follower that `entry` is committed, if the caller has heard that from a leader before any append says so.
    /// Has no effect unless the log holds that entry.
    pub fn note_committed(&mut self, entry: LogId) {
        if matches!(self.role, Role::Follower(_)) && self.core.log.id_at(entry.index) == Some(entry) {
            self.core.commit_at_least(entry.index);
        }
    }

    /// Accepts `peer` although it has restarted without its state. That is safe only if the caller has learned of the
    /// restart while neither replica had a log.
    pub fn accept_emptied(&mut self, peer: Id) {
        self.core.forget_incarnation(peer);
    }

    /// Sets whether this replica may take part in the first election of a new cluster, in which all logs are empty. The
    /// default is `true`. The replica can follow an existing leader either way.
    ///
    /// Pass `false` until you know that no other member [has a log](Self::has_log). Otherwise, replicas that have lost
    /// their disks could elect one of themselves, as if the cluster were new.
    pub fn allow_bootstrap(&mut self, is_allowed: bool) {
        let core = &mut self.core;
        let is_changed = core.may_bootstrap != is_allowed;
        core.may_bootstrap = is_allowed;
        if is_changed && core.leader.is_none() && core.log.last() == LogId::default() {
            self.role = Role::Follower(Follower::at_start(core));
        }
    }

    /// Sets whether the caller has the state that the applied entries produce. The default is `true`. Without it, the
    /// replica does not campaign. It still votes and stores entries, because those need only the log.
    pub fn set_has_state(&mut self, has_state: bool) {
        self.core.has_state = has_state;
    }

    /// Sets whether the caller has memory for more entries and parts of snapshots. The default is `true`. Otherwise such a
    /// message only shows that the leader is alive, and the leader repeats its data as after any loss.
    pub fn set_takes_data(&mut self, takes_data: bool) {
        self.core.takes_data = takes_data;
    }
}
