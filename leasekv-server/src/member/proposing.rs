//! Creates log entries from the clients' requests that were gathered since the last entry.

use std::collections::VecDeque;
use std::time::Duration;

use super::batch::Record;
use super::group::{Group, Load};
use super::requests::Requests;
use super::{Leadership, Member};
use crate::redis::keyspace::clock::FIRST_VERSION;
use leasekv::consensus::{LogId, Time};

/// The minimum interval between log entries that carry only a timestamp. An idle leader appends such entries because
/// keys expire by the timestamps in the log, not by each member's clock.
const TIMESTAMP_INTERVAL_MS: u64 = 1_000;
/// The age from which an entry's timestamp misleads a member that receives it.
const OLD_ENTRY_MS: u64 = 200;

impl Member {
    /// Creates log entries from the queued requests, until too many entries are in flight. An entry may also be created
    /// without requests: to renew the lease, to log the current time, or to upgrade the log format.
    ///
    /// `clock` is read again after a trial, which can take seconds.
    pub(super) fn propose(&mut self, clock: &impl Fn() -> Time) {
        let last = self.consensus.log().last_index();
        while self.propose_part() || self.can_propose() && self.propose_next(clock) {}
        let is_sending = std::mem::take(&mut self.has_new_link) || self.consensus.log().last_index() > last;
        if is_sending && self.must_follow_old_entries() {
            let batch = self.log_time.stamp(self.consensus.now(), FIRST_VERSION, None, &[]);
            let id = self.consensus.propose(batch).expect("this member leads");
            self.requests.note_proposed(id, VecDeque::new(), Group::default());
        }
    }

    /// Whether entries that have waited for a link, a trial or earlier parts must be followed by one with the current
    /// time, even if this leader doubts its quorum. A peer cannot tell their age. If it were elected, keys would expire
    /// late.
    fn must_follow_old_entries(&self) -> bool {
        let log = self.consensus.log();
        let may_append = self.leadership.term().is_some()
            && self.requests.unfinished().is_none()
            && self.requests.proposed().len() <= self.options.max_full_in_flight;
        may_append
            && self.store.keyspace.next_expiry_ms().is_some()
            && self.log_time.ms_since_stamp(self.consensus.now()) >= OLD_ENTRY_MS
            && self.consensus.match_indices().any(|(_, matched)| matched < log.last_index())
    }

    /// Appends the next part of a large outcome, if there is one and few parts are in flight. Returns whether it has.
    fn propose_part(&mut self) -> bool {
        let window = self.options.max_full_in_flight as u64;
        let is_due = |last: LogId| last.index.0 < self.store.applied.0 + window;
        let is_due = self.requests.unfinished().is_some_and(is_due);
        if is_due {
            let append = |part| self.consensus.propose(part).expect("this member leads");
            self.requests.propose_part(append);
        }
        is_due
    }

    /// Proposes one group of requests, or an entry without any. Returns whether it has.
    fn propose_next(&mut self, clock: &impl Fn() -> Time) -> bool {
        let is_idle = self.requests.proposed().len() == 0;
        let has_work = |group: &Group| !group.writes.is_empty() || self.needs_trial(group.load());
        let changes_something = self.requests.gathered().iter().any(has_work)
            || !self.forwarding.inbox.is_empty()
            || self.requests.needs_entry
            || self.checkpoint_wanted.is_some()
            || self.must_upgrade_format();
        if !changes_something && !self.requests.gathered().is_empty() {
            // Only reads are queued. There are three cases:
            // - An entry is in flight: the reads wait.
            // - The leader has a lease: it serves the reads now.
            // - The leader has no lease: it proposes an entry to get one.
            if !is_idle {
                return false;
            }
            if self.can_read_locally() {
                for group in self.requests.take_gathered() {
                    for (request, args) in group.each_read() {
                        self.serve(*request, &args);
                    }
                }
                // `serve` queues a read again if it needs a log entry first, for example because its key has expired.
                return self.requests.needs_entry;
            }
        } else if !(changes_something || is_idle && self.needs_empty_entry()) {
            return false;
        }
        let now = self.consensus.now();
        // An upgrade has an entry of its own, because the new format decides how requests are logged.
        let own_bytes = self.requests.gathered().front().map_or(0, Group::bytes);
        let (version, (has_own, parcels, forwarded)) = match self.must_upgrade_format() {
            true => (self.allowed_version, (false, 0, Load::default())),
            false => (FIRST_VERSION, self.forwarding.inbox.plan(own_bytes, self.options.entry_bytes)),
        };
        let mut group = if has_own { self.requests.next_group() } else { Group::default() };
        let mut entries = if !self.needs_trial(group.load() + forwarded) {
            Requests::refuse_too_new_writes(&mut group, self.log_time.version());
            (group.logged_bytes, group.growth) = (group.writes.len(), group.growth + forwarded.growth);
            self.forwarding.inbox.pack(parcels, &mut group.writes);
            let checkpoint = self.checkpoint_wanted.take().map(Record::Checkpoint);
            VecDeque::from([self.log_time.stamp(now, version, checkpoint, &group.writes)])
        } else if self.can_try() {
            let checkpoint = self.checkpoint_wanted.take().map(Record::Checkpoint);
            let first = self.log_time.stamp(now, version, checkpoint, &[]);
            let entries = self.try_group(&mut group, parcels, &first);
            self.consensus.set_clock(clock());
            self.requests.note_progress(self.consensus.now());
            entries
        } else {
            self.requests.put_back(group);
            return false;
        };
        let first = entries.pop_front().expect("a group has an entry");
        let id = self.consensus.propose(first).expect("this member leads");
        self.requests.note_proposed(id, entries, group);
        self.has_readers = false;
        true
    }

    /// Whether a trial may begin: all entries are applied, and the driver has taken any long replies.
    fn can_try(&self) -> bool {
        self.has_applied_all() && self.requests.replies.bytes() < self.options.max_gathered_bytes
    }

    /// Whether an idle leader has a reason to append an entry. One reason is to free the parts of an outcome that an
    /// earlier leader has left unfinished.
    fn needs_empty_entry(&self) -> bool {
        self.must_renew() || self.must_log_time() || self.store.keyspace.has_parts()
    }

    /// Whether requests wait for this leader to propose them.
    pub(super) fn has_queued_requests(&self) -> bool {
        !self.requests.gathered().is_empty() || !self.forwarding.inbox.is_empty()
    }

    pub(super) fn has_applied_all(&self) -> bool {
        self.store.applied == self.consensus.log().last_index()
    }

    pub(super) fn can_propose(&self) -> bool {
        let may_lead_on = match self.leadership {
            Leadership::Leading(_) => !self.awaits_format_upgrade(),
            Leadership::Doubting(_) => self.must_inform_successor(),
            Leadership::Following(_) | Leadership::Leaderless => false,
        };
        let next_bytes = self.requests.gathered().front().map_or(0, Group::bytes) + self.forwarding.inbox.bytes();
        let max_in_flight = match next_bytes >= self.options.entry_bytes {
            true => self.options.max_full_in_flight,
            false => self.options.max_in_flight,
        };
        may_lead_on && self.requests.unfinished().is_none() && self.requests.proposed().len() < max_in_flight
    }

    /// Whether the log may be switched to a newer format, but this leader must first commit an entry of its term.
    /// Requests are held back meanwhile, because they may need the new format.
    fn awaits_format_upgrade(&self) -> bool {
        self.log_time.version() < self.allowed_version && !self.must_upgrade_format()
    }

    /// Whether this leader must now append an entry that switches the log to a newer format, which all members can
    /// read.
    ///
    /// The leader first makes sure that it has a quorum: it must have committed in this term, or be the only voter.
    pub(super) fn must_upgrade_format(&self) -> bool {
        matches!(self.leadership, Leadership::Leading(_))
            && self.log_time.version() < self.allowed_version
            && (self.consensus.is_up_to_date() || self.consensus.members().is_sole_voter())
    }

    /// Whether this leader must append an entry to renew its lease. There are two reasons to renew:
    ///
    /// - Clients are reading, and less than half of the lease is left.
    /// - The leader has been idle for a few seconds, and needs to find out whether it still has a quorum.
    fn must_renew(&self) -> bool {
        let lease = self.consensus.lease_duration();
        let left = self.consensus.lease_left();
        let has_peers = !self.consensus.members().is_sole_voter();
        self.has_readers && left.is_some_and(|left| left < lease / 2)
            || has_peers && self.freshness.must_renew(self.consensus.now())
    }

    /// Whether the leader must append an entry just to log the current time, which members need for expiring keys. It
    /// must do so if:
    ///
    /// - Keys are due to expire.
    /// - Some keys have a TTL, and a peer may have restarted. That peer needs a new entry to learn the leader's time.
    /// - The wall clock has jumped, and some keys have a TTL.
    /// - A leadership transfer is about to happen, and the next leader needs the current time.
    fn must_log_time(&self) -> bool {
        let has_jumped = || self.log_time.has_wall_clock_jumped(self.consensus.now());
        let is_due = |at_ms| at_ms <= self.log_ms() || has_jumped();
        self.must_inform_successor() || self.next_timestamp_ms().is_some_and(is_due)
    }

    /// The time at which the leader must next append an entry, because keys expire only by the timestamps in log
    /// entries. `None` if no key has a TTL.
    ///
    /// Normally this is when the next key is due. It is sooner if a peer may have restarted since its last entry. That
    /// peer does not know how old its entries are. If elected, it would have to expire keys by its own wall clock.
    fn next_timestamp_ms(&self) -> Option<u64> {
        let keyspace = &self.store.keyspace;
        let next_end_ms = keyspace.next_expiry_ms()?;
        // The last entry has left expired keys, because one entry removes only so many.
        if next_end_ms <= keyspace.time_ms() {
            return Some(next_end_ms);
        }
        let soonest = keyspace.time_ms().saturating_add(TIMESTAMP_INTERVAL_MS);
        match self.log_time.has_uninformed_peer(&self.consensus) {
            true => Some(soonest),
            false => Some(next_end_ms.max(soonest)),
        }
    }

    /// The time at which this leader must wake up and create an entry to expire keys. `None` if no key has a TTL, this
    /// member is not the leader, requests are waiting, or a log format upgrade is pending.
    pub(super) fn next_expiry_wakeup(&self) -> Option<Time> {
        let is_leading = matches!(self.leadership, Leadership::Leading(_));
        // Queued requests may wait for their trial. No entry can pass them, and theirs will have the time.
        let is_idle = self.requests.proposed().len() == 0 && !self.has_queued_requests();
        let at_ms = self.next_timestamp_ms().filter(|_| is_leading && !self.awaits_format_upgrade() && is_idle)?;
        let left = Duration::from_millis(at_ms.saturating_sub(self.log_ms()));
        Some(self.consensus.now() + left)
    }
}
