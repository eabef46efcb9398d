//! Decides whether writes have room in memory and on the disks.
//!
//! The exact growth that a write causes is known only after it has run. So the leader first checks an estimate, which
//! includes the entries that are not applied yet. If the estimate clearly fits, the write is logged unchanged.
//! Otherwise the write gets a [*trial*](crate::redis::keyspace::trial): the leader runs it before logging it, measures
//! the growth, and refuses the write if necessary.

use crate::member::clients::{Load, Requests};
use crate::member::log::Core;
use crate::redis::op::Op;
use crate::redis::request_limits::KeyCapacity;
use crate::redis::{DiskRoom, Error, Keyspace, Spec};

#[derive(Debug)]
pub(crate) struct Space {
    /// Whether writes must be refused because too many members are low on disk space.
    pub lacks_disk: bool,
    /// How large the keys may become, so that a majority of the voters holds them.
    pub majority_capacity: KeyCapacity,
    /// The disk space that requests may use, and the keyspace's size at the time of that measurement.
    measured_room: (DiskRoom, usize),
}

impl Default for Space {
    fn default() -> Space {
        Space { lacks_disk: false, majority_capacity: KeyCapacity::UNLIMITED, measured_room: (DiskRoom::UNLIMITED, 0) }
    }
}

impl Space {
    pub(crate) fn set_disk_room(&mut self, room: DiskRoom, keyspace: &Keyspace) {
        self.measured_room = (room, keyspace.bytes());
    }

    /// The disk space that requests may still use: the last measurement, minus twice the keyspace's growth since then.
    /// New data counts twice, because it is stored in both the log and a snapshot.
    pub(crate) fn disk_room(&self, keyspace: &Keyspace) -> DiskRoom {
        let (room, bytes) = self.measured_room;
        room.without(2 * keyspace.bytes().saturating_sub(bytes))
    }

    /// Whether requests may enter the log only after a trial: one of them is expensive (a script, for example), or
    /// their writes may not fit.
    pub(crate) fn needs_trial(&self, load: Load, core: &Core, requests: &Requests) -> bool {
        let keyspace = core.keyspace();
        let may_lack_space = || {
            let growth = requests.proposed_growth() + load.growth;
            self.lacks_disk
                || !self.disk_room(keyspace).is_ample_for(growth)
                || !keyspace.has_room_to_grow(growth)
                || !self.majority_capacity.has_room_to_grow(keyspace, growth)
                || keyspace.limits().max_memory.is_some_and(|max| keyspace.used_memory() + growth > max)
        };
        load.is_expensive || load.growth > 0 && may_lack_space()
    }

    /// Whether a trial would defer this write, so that it must be logged without one.
    pub(crate) fn is_bulk_removal(&self, spec: &Spec, args: &[&[u8]], keyspace: &Keyspace) -> bool {
        keyspace.is_bulk_removal(spec, args) && self.disk_room(keyspace).is_ample_for_request(args)
    }

    /// Returns an error if the request can be refused without a trial, because it may add data and the disks are full.
    pub(crate) fn refusal(&self, spec: &Spec, args: &[&[u8]]) -> Option<Error> {
        // `ONCE` makes a write safe to retry. It is not refused here, because a retry must get the reply of the first
        // attempt.
        (self.lacks_disk && spec.op != Op::Once && spec.may_add(args)).then_some(Error::DISK_FULL)
    }
}
