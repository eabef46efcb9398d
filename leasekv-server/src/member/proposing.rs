//! Creates log entries from the clients' requests that were gathered since the last entry.

use std::time::Duration;

use super::{Leadership, Member};
use crate::redis::keyspace::clock::FIRST_VERSION;
use leasekv::consensus::Time;

/// The minimum interval between log entries that carry only a timestamp. An idle leader appends such entries because
/// keys expire by the timestamps in the log, not by each member's clock.
const TIMESTAMP_INTERVAL_MS: u64 = 1_000;

impl Member {
    /// Creates a log entry from the queued requests, unless too many entries are in flight. An entry may also be
    /// created without requests: to renew the lease, to log the current time, or to upgrade the log format.
    pub(super) fn propose(&mut self) {
        if !self.can_propose() {
            return;
        }
        let gathered = &self.requests.gathered;
        let is_idle = self.requests.proposed().len() == 0;
        let changes_something =
            !gathered.writes.is_empty() || gathered.needs_entry || self.must_upgrade_format();
        if !changes_something && !gathered.is_empty() {
            // Only reads are queued. There are three cases:
            // - An entry is in flight: the reads wait.
            // - The leader has a lease: it serves the reads now.
            // - The leader has no lease: it proposes an entry to get one.
            if !is_idle {
                return;
            }
            if self.can_read_locally() {
                let reads = self.requests.take_gathered();
                for (request, args) in reads.each_read() {
                    self.serve(*request, &args);
                }
                // `serve` queues a read again if it needs a log entry first, for example because its key has expired.
                // Propose that entry now.
                if self.requests.gathered.needs_entry {
                    self.propose();
                }
                return;
            }
        } else if !changes_something && !(is_idle && (self.must_renew() || self.must_log_time())) {
            return;
        }
        let version = match self.must_upgrade_format() {
            true => self.allowed_version,
            false => FIRST_VERSION,
        };
        self.requests
            .refuse_too_new_writes(self.log_time.version().max(version));
        let writes = &self.requests.gathered.writes;
        let batch = self.log_time.stamp(self.consensus.now(), version, writes);
        let id = self.consensus.propose(batch);
        self.requests.note_proposed(id.expect("this member leads"));
        self.has_readers = false;
    }

    pub(super) fn can_propose(&self) -> bool {
        let may_lead_on = match self.leadership {
            Leadership::Leading(_) => !self.awaits_format_upgrade(),
            Leadership::Doubting(_) => self.must_inform_successor(),
            Leadership::Following(_) | Leadership::Leaderless => false,
        };
        may_lead_on && self.requests.proposed().len() < self.options.max_in_flight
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
        let soonest = keyspace.time_ms().saturating_add(TIMESTAMP_INTERVAL_MS);
        match self.log_time.has_uninformed_peer(&self.consensus) {
            true => Some(soonest),
            false => Some(next_end_ms.max(soonest)),
        }
    }

    /// The time at which this leader must wake up and create an entry to expire keys. `None` if no key has a TTL, this
    /// member is not the leader, an entry is in flight, or a log format upgrade is pending.
    pub(super) fn next_expiry_wakeup(&self) -> Option<Time> {
        let is_leading = matches!(self.leadership, Leadership::Leading(_));
        let at_ms = self.next_timestamp_ms().filter(|_| {
            is_leading && !self.awaits_format_upgrade() && self.requests.proposed().len() == 0
        })?;
        let left = Duration::from_millis(at_ms.saturating_sub(self.log_ms()));
        Some(self.consensus.now() + left)
    }
}
