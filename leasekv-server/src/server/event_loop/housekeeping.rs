//! The checks that run once a second. They close connections that are dead or stalled, keep client-side caches from
//! going stale, sample memory usage, follow the memory limit, and warn of unsafe options.
//!
//! Terms, besides those in the glossary of `docs/code/server.md`:
//!
//! - A *tick* is one run of these checks. A *turn* is one iteration of the event loop.
//! - A connection is *stalled* while it has unsent output and no bytes move in either direction. `stuck_since` holds
//!   the start of that period.

use std::time::Duration;

use super::closing::{close_now, indices_where, shrink_and_recount};
use super::full_memory::FullMemory;
use super::output::Output;
use super::ports::Ports;
use super::{clients, members};
use crate::server::process::machine::MemoryLimits;
use crate::server::process::{bootstrap_risk, system};
use crate::server::session::commands::export;
use crate::server::session::{Shared, slots};
use leasekv::consensus::Time;

/// The time between two runs of the checks.
const TICK: Duration = Duration::from_secs(1);
/// A connection with unsent output is closed if no bytes move in either direction for this long.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Debug)]
pub(super) struct Housekeeping {
    pub(super) next_tick: Time,
    /// Whether client-side caches could miss invalidations at the last tick, because this member was cut off from the
    /// majority or far behind the leader.
    are_caches_at_risk: bool,
    /// The last tick's [warning](bootstrap_risk) that this member's options could make it bootstrap a second cluster.
    /// It is kept so that each warning is logged only once.
    bootstrap_warning: Option<String>,
    full_memory: FullMemory,
}

impl Housekeeping {
    pub(super) fn new(now: Time) -> Housekeeping {
        Housekeeping {
            next_tick: now,
            are_caches_at_risk: false,
            bootstrap_warning: None,
            full_memory: FullMemory::default(),
        }
    }

    /// Runs the checks if a tick is due. Also accepts waiting connections, in case an earlier `accept` has failed.
    /// `polled_at` is when the event loop last polled its sockets.
    pub(super) fn advance(&mut self, polled_at: Time, shared: &mut Shared, output: &mut Output, ports: &mut Ports) {
        let now = shared.node.now();
        if now < self.next_tick {
            return;
        }
        system::resident_bytes().inspect(|bytes| shared.node.member.note_resident_bytes(*bytes));
        follow_memory_limits(shared);
        shrink_and_recount(shared);
        clients::disconnect_stalled(polled_at, shared);
        members::disconnect_silent(polled_at, shared);
        self.protect_caches(now, shared, output);
        self.next_tick = now + TICK;
        shared.metrics.note_tick(&shared.connections, now);
        if shared.node.is_cut_off(now) {
            clients::disconnect_stranded_clients(now, shared, output);
            output.flush(shared);
        }
        disconnect_overdue(now, shared);
        let warning = bootstrap_risk::warning(&shared.settings, &shared.node);
        if warning != self.bootstrap_warning {
            warning.iter().for_each(|warning| log::warn!("{warning}"));
            self.bootstrap_warning = warning;
        }
        self.full_memory.tick(now, shared);
        if shared.node.member.needs_memory_of_copies() {
            abort_copies(shared);
        }
        shared.connections.closings.tick();
        shared.statistics().audit().tick();
        ports.accept_all(shared, &mut output.lingering);
    }

    /// Limits how stale client-side caches can get. A member sends invalidations when it applies writes, so its clients
    /// get no invalidations while the member misses writes. A member that is cut off from the majority disconnects the
    /// caching clients. A member that is only far behind the leader sends those clients an invalidation of all keys at
    /// each tick.
    fn protect_caches(&mut self, now: Time, shared: &mut Shared, output: &mut Output) {
        let node = &shared.node;
        let is_cut_off = node.is_cut_off(now);
        // A follower that has been up to date at some time since its start (so its staleness is known), but whose data
        // is now too old even for `READONLY` clients.
        let is_stale =
            node.member.is_following() && node.member.staleness(now).is_some() && !node.member.is_readable(now);
        let was_at_risk = std::mem::replace(&mut self.are_caches_at_risk, is_cut_off || is_stale);
        // A tick that is a second or more late means that this member itself was busy or paused. If the caches were not
        // at risk before that, allow the member one more tick to reconnect and catch up before the caches are dropped.
        let has_paused = now.since(self.next_tick) >= TICK;
        if !self.are_caches_at_risk || has_paused && !was_at_risk {
            return;
        }
        match is_cut_off {
            true => clients::disconnect_caches(shared),
            false => output.invalidate_caches(shared),
        }
        output.send_all(shared);
    }
}

/// Reads the limits of the process again. `docker update` and the resize of a pod change them without a signal.
fn follow_memory_limits(shared: &mut Shared) {
    let Some(gauge) = shared.node.gauge.clone() else { return };
    let (limits, given) = (MemoryLimits::read(), shared.max_memory.given);
    // Nothing can be read while the process has no file descriptor left.
    let Some(bytes) = limits.resident.and(limits.least()) else { return };
    if limits == gauge.limits() {
        // A larger limit that is shared with other programs may have changed.
        return gauge.set_limits(limits, given);
    }
    shared.set_max_memory(given, limits);
    let default = shared.settings.max_memory.filter(|_| given.is_none());
    let keys = default.map(|bytes| format!(", so the keys may take {} MiB", bytes >> 20)).unwrap_or_default();
    log::info!("the memory limit of the process is now {} MiB{keys}", bytes >> 20);
}

/// Aborts the backups and the runs of `member verify`, each of which holds a copy of the keys.
fn abort_copies(shared: &mut Shared) {
    // A dump is sent only after its connection's earlier replies.
    let unsent = indices_where(shared, |connection| connection.client().is_some_and(|it| it.export.is_some()));
    if export::abort_all() | shared.node.checkpoints.clear() | !unsent.is_empty() {
        log::warn!(
            "aborting backups and `member verify`, because writes wait for their memory: raise the memory limit"
        );
    }
    unsent.into_iter().for_each(|index| close_now(index, shared));
}

/// Closes three kinds of connections:
///
/// - connections whose user has lost the necessary rights in a reload of the users file, once their deadline for
///   receiving pending replies (`closes_at`) has passed;
/// - connections that have been stalled for [`STALL_TIMEOUT`];
/// - extra connections that have been idle for too long. The server accepts a few extra connections beyond
///   `--max-clients`, so that operators can still connect.
fn disconnect_overdue(now: Time, shared: &mut Shared) {
    for index in indices_where(shared, |connection| {
        connection.client().and_then(|client| client.closes_at).is_some_and(|at| at <= now)
    }) {
        close_now(index, shared);
    }
    let is_stuck = |since: Time| now.since(since) > STALL_TIMEOUT;
    for index in indices_where(shared, |connection| {
        connection.stuck_since.is_some_and(is_stuck) || slots::has_idle_timed_out(connection, now)
    }) {
        if let Some(from) =
            shared.connections.get(index).filter(|it| it.stuck_since.is_some_and(is_stuck)).map(|it| it.from)
        {
            shared.connections.closings.log(from, &format!("it has read nothing for {} s", STALL_TIMEOUT.as_secs()));
        }
        close_now(index, shared);
    }
}

/// Call this after a long turn, for example one that ran an expensive command. Subtracts the turn's `length` from the
/// time for which each connection has been stalled. The server sent nothing during that turn, so the delay was not the
/// clients' fault.
pub(super) fn discount_long_turn(length: Duration, shared: &mut Shared) {
    let now = shared.node.now();
    for since in shared.connections.iter_mut().filter_map(|it| it.stuck_since.as_mut()) {
        *since = now.min(*since + length);
    }
}
