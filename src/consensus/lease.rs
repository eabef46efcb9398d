//! The leader's lease, which is based on the log (LeaseGuard, Davis et al., SIGMOD 2026, arXiv 2512.15659).
//!
//! A leader with a lease serves reads without asking other replicas. It gets the lease by committing an entry of its
//! own term. The lease lasts for a time Δ, counted from the *creation* of that entry.
//!
//! A new leader replicates immediately, but commits nothing until it has held its last entry of an earlier term for a
//! time W. W is Δ plus a margin for clock drift.
//!
//! Why the old leader's lease ends before a new leader commits, so that no read is stale:
//! 1. The old leader's lease rests on a committed entry e, created at time c. The lease ends at c + Δ.
//! 2. The new leader has e in its log (leader completeness), and received e at some time r ≥ c.
//! 3. The new leader commits nothing before r + W, because it received its last inherited entry no earlier than e.
//!    Neither do its followers: until then its appends are marked `deferred` (`replication/forwarding.rs`).
//! 4. W on the new leader's clock is longer than Δ on the old leader's clock, so r + W is after c + Δ.
//!
//! The clocks need not agree on the time, only on its rate.
//!
//! Δ is part of the cluster configuration, so a configuration entry can change it. A shorter Δ applies as soon as the
//! leader appends the entry. A longer Δ applies only once the entry is committed.
//!
//! A new leader takes Δ from the latest configuration entry in its log. Call that entry K. The wait is long enough
//! wherever K is in the log:
//! - K is at or before e. Then K was the old leader's committed configuration, so the old lease lasts at most K's Δ.
//! - The old leader appended K after e. Appending K limited the old lease to K's Δ.
//! - A later leader appended K. A leader must commit an entry before it may change the configuration, so the old lease
//!   had already ended.

use std::time::Duration;

use ::log::{Level, debug, log_enabled, trace};

use super::core::Core;
use super::entry::Command;
use super::time::Time;
use super::types::Index;

/// A leader's lease.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Lease {
    /// The start of the lease: the time at which this leader created its latest committed entry.
    pub(super) start: Option<Time>,
    /// Whether the leader has given up its lease for a leadership transfer. Later commits do not bring the lease back.
    pub(super) is_given_up: bool,
}

impl Lease {
    /// Renews the lease after the leader has committed one of its own entries. `created_at` is that entry's creation
    /// time.
    pub(super) fn renew(&mut self, created_at: Time) {
        self.start = Some(created_at);
    }

    /// Logs what the latest commit has made of the lease `before`.
    pub(super) fn log_renewal<C: Command>(&self, before: Lease, core: &Core<C>) {
        if log_enabled!(Level::Debug)
            && let Some(left) = self.remaining(core)
        {
            let (index, ms) = (core.log.commit_index(), left.as_millis());
            match before.remaining(core) {
                None => debug!("the commit of index {index} starts a lease: {ms} ms left"),
                Some(_) => trace!("the commit of index {index} extends the lease: {ms} ms left"),
            }
        }
    }

    /// Whether any entry of the leader's term has been committed.
    pub(super) fn was_held(&self) -> bool {
        self.start.is_some()
    }

    /// Gives up the lease for good.
    pub(super) fn give_up(&mut self) {
        self.is_given_up = true;
    }

    /// The remaining duration of the lease; `None` if the leader has no lease.
    pub(super) fn remaining<C: Command>(&self, core: &Core<C>) -> Option<Duration> {
        let (now, until) = (core.now, self.start? + duration(core));
        (now < until && !self.is_given_up).then(|| until.since(now))
    }
}

/// The lease duration that a leader may use now. The duration is part of the cluster configuration. While a
/// configuration change is uncommitted, the shorter of the old and new durations applies.
pub(super) fn duration<C: Command>(core: &Core<C>) -> Duration {
    let committed = duration_at(core, core.log.commit_index());
    let latest = duration_at(core, core.log.last_index());
    // A successor may or may not have the uncommitted change, so it may wait for either duration.
    committed.min(latest)
}

fn duration_at<C: Command>(core: &Core<C>, index: Index) -> Duration {
    core.log.configuration_at(index).map_or(core.options.timing.lease, |it| it.lease)
}

/// The earliest time at which a new leader may commit: when the leases of all earlier leaders have expired.
///
/// A lease runs from the creation of a committed entry, and a new leader has all committed entries. So no lease started
/// after this replica received its last entry, and the wait is counted from that moment.
///
/// After a leadership transfer to this replica there is no wait, because no lease is left:
/// - The previous leader has given up its own lease.
/// - That leader had already waited for all older leases to expire.
/// - No other leader has gained a lease since. Otherwise this log would contain an entry of a later term.
///
/// # Panics
///
/// If the log does not record when this replica received its last entry.
pub(super) fn earliest_commit_time<C: Command>(core: &Core<C>) -> Time {
    let (log, now) = (&core.log, core.now);
    if log.last_index() == Index::ZERO || core.transfer_term == Some(log.last().term) {
        return now;
    }
    let held_since = log
        .held_since(log.last_index())
        .expect("the age of the last entry must be known: a deposed leader's lease may rest on it");
    held_since + core.options.timing.commit_deferral(duration_at(core, log.last_index()))
}
