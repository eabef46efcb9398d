//! The checks that run once a second: they close the connections that are dead, stalled or no longer safe to keep,
//! measure the memory, and warn of unsafe options.

use std::time::Duration;

use super::closing::{cut_off, select};
use super::full_memory::FullMemory;
use super::output::Output;
use super::ports::Ports;
use super::{clients, members};
use crate::server::process::{bootstrap_risk, system};
use crate::server::session::{Shared, places};
use leasekv::consensus::Time;

/// The time between two checks for connections that must be closed.
const TICK: Duration = Duration::from_secs(1);
/// A connection with unsent output is closed if no bytes move in either direction for this long.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Debug)]
pub(super) struct Housekeeping {
    pub(super) next_tick: Time,
    /// Whether this member was cut off or far behind at the last tick.
    are_caches_at_risk: bool,
    /// The warning of the last tick, which need not be logged again.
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

    /// Runs the checks if a tick is due, and retries `accept` in case it has failed. `polled_at` is when the event loop
    /// last looked for input.
    pub(super) fn advance(&mut self, polled_at: Time, shared: &mut Shared, output: &mut Output, ports: &mut Ports) {
        let now = shared.node.now();
        if now < self.next_tick {
            return;
        }
        system::resident_bytes().inspect(|bytes| shared.node.member.note_resident_bytes(*bytes));
        recount_shared_messages(shared);
        clients::disconnect_stuck_reader(now, shared);
        members::disconnect_silent(polled_at, shared);
        self.protect_caches(now, shared, output);
        self.next_tick = now + TICK;
        shared.metrics.note_tick(&shared.connections, now);
        if shared.node.is_cut_off(now) {
            clients::disconnect_stranded_clients(now, shared, output);
            output.flush(shared);
        }
        disconnect_late(now, shared);
        let warning = bootstrap_risk::warning(&shared.settings, &shared.node);
        if warning != self.bootstrap_warning {
            warning.iter().for_each(|warning| log::warn!("{warning}"));
            self.bootstrap_warning = warning;
        }
        self.full_memory.tick(now, shared);
        shared.connections.closings.tick();
        shared.statistics().audit().tick();
        ports.accept_all(shared, &mut output.lingering);
    }

    /// Limits the age of cached values while this member may miss writes. If it is cut off, it disconnects the caches.
    /// If it is far behind, they must drop all keys.
    fn protect_caches(&mut self, now: Time, shared: &mut Shared, output: &mut Output) {
        let node = &shared.node;
        let is_cut_off = node.is_cut_off(now);
        let is_stale =
            node.member.is_following() && node.member.staleness(now).is_some() && !node.member.is_readable(now);
        let was_at_risk = std::mem::replace(&mut self.are_caches_at_risk, is_cut_off || is_stale);
        // After a long turn or a pause of its own, a member gets one tick to open its links again and catch up.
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

/// Charges the messages that other subscribers have read meanwhile to those that still hold them.
fn recount_shared_messages(shared: &mut Shared) {
    for index in select(shared, |it| it.stuck_since.is_some()) {
        if let Some(mut connection) = shared.connections.take(index) {
            connection.output.recount();
            shared.connections.put_back(connection);
        }
    }
}

/// Closes the connections that are stalled, have been idle for too long without a client's place, or have used up their
/// time for last replies.
fn disconnect_late(now: Time, shared: &mut Shared) {
    for index in
        select(shared, |connection| connection.client().and_then(|client| client.closes_at).is_some_and(|at| at <= now))
    {
        cut_off(index, shared);
    }
    let is_stuck = |since: Time| now.since(since) > STALL_TIMEOUT;
    for index in select(shared, |it| it.stuck_since.is_some_and(is_stuck) || places::is_overdue(it, now)) {
        if let Some(from) = shared.connections.get(index).filter(|it| it.stuck_since.is_some()).map(|it| it.from) {
            shared.connections.closings.log(from, &format!("it has read nothing for {} s", STALL_TIMEOUT.as_secs()));
        }
        cut_off(index, shared);
    }
}

/// Takes a long turn, in which nobody was served, off the time for which connections have been stalled.
pub(super) fn excuse_stalls(length: Duration, shared: &mut Shared) {
    let now = shared.node.now();
    for since in shared.connections.iter_mut().filter_map(|it| it.stuck_since.as_mut()) {
        *since = now.min(*since + length);
    }
}
