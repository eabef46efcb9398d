//! Options for the replicas in the model check. They use few distinct timeouts, to keep the state space small.

use std::time::Duration;

use leasekv::consensus::options::{Limits, Storage, Timing};
use leasekv::kv;
use leasekv::replica::Options;
use leasekv::routes;

use crate::pinned;

/// The unit of time in the model check: all clocks advance by whole ticks.
pub(crate) const TICK: Duration = Duration::from_millis(1);
/// Just under one `TICK`, so a timer with this duration fires at the next tick.
const ALMOST_A_TICK: Duration = Duration::from_micros(900);
/// A timeout so short that it expires at the model's next clock tick, even with random jitter added.
const TINY_TIMEOUT: Duration = Duration::from_nanos(1);

/// Options with timeouts shorter than one `TICK`, so that random jitter cannot change when a timer fires.
pub(crate) fn coarse() -> Options {
    let mut options = pinned::replica();
    options.consensus.timing = Timing {
        lease: TINY_TIMEOUT,
        max_clock_drift_ppm: 0,
        heartbeat_interval: Duration::from_micros(250),
        // Random jitter stretches these 600 µs to at most 900 µs, so the timer always fires at the next 1 ms tick.
        election_timeout: Duration::from_micros(600),
        first_election_timeout: ALMOST_A_TICK,
        leaderless_patience: Duration::from_micros(450),
        // Allow an election at any time, even right after a message from the leader.
        leader_stickiness: Duration::ZERO,
        suspected_stickiness: Duration::ZERO,
        suspicion_patience: Duration::ZERO,
        objection_time: Duration::ZERO,
        campaign_retry_min: TINY_TIMEOUT,
        campaign_retry_max: TINY_TIMEOUT,
        campaign_timeout: TINY_TIMEOUT,
        retry_min: ALMOST_A_TICK,
        retry_max: ALMOST_A_TICK,
        quorum_doubt: ALMOST_A_TICK,
    };
    options.routes = routes::Options {
        // Treat messages as free, so that the leader never skips a retry to save messages.
        message_price: Duration::ZERO,
        burst_routes: 1,
        remembered_attempts: 0,
        ..options.routes
    };
    options.consensus.limits = Limits {
        // An append contains a single entry, so that replication can be interrupted between any two entries.
        max_append_entries: 1,
        ..options.consensus.limits
    };
    options.kv.timing = kv::options::Timing {
        client_hold: ALMOST_A_TICK,
        client_hold_max: ALMOST_A_TICK,
        suspicion_window: Duration::ZERO,
        answerer_patience: ALMOST_A_TICK,
        answerer_doubt: ALMOST_A_TICK,
        answerer_return: ALMOST_A_TICK,
    };
    options
}

/// Changes options so that each replica has a disk.
pub(crate) fn with_disks(mut options: Options) -> Options {
    options.consensus.storage = Storage::Stable;
    options
}

/// Options in which a new leader can be elected while the old one still has a lease. The lease lasts 3 ms, and the
/// election timeout at most 2 ms.
pub(crate) fn leased() -> Options {
    let mut options = coarse();
    options.consensus.timing.lease = TICK * 3 - TINY_TIMEOUT;
    options.consensus.timing.election_timeout = Duration::from_micros(1_300);
    options.consensus.timing.heartbeat_interval = Duration::from_micros(600);
    options
}

/// Options that let the leader send all of a follower's missing entries in one append.
pub(crate) fn batched() -> Options {
    let mut options = coarse();
    options.consensus.limits.max_append_entries = 512;
    options
}

/// Options in which the leader waits longer before it answers an earlier term's put in place of a silent follower. It
/// waits two `TICK`s, instead of one as for the puts of its own term.
pub(crate) fn slow_take_over() -> Options {
    let mut options = batched();
    options.kv.timing.answerer_return = TICK + ALMOST_A_TICK;
    options
}
