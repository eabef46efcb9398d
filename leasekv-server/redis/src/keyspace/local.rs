//! The state of a keyspace that is this member's own.

use std::mem::{swap, take};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex};

use super::execution::no_ops::PoppedKeys;
use super::moment::Ticks;
use super::observing::{CallRecorder, Flush};
use super::reclaiming::Reclaiming;
use crate::channels::Channels;
use crate::request_limits::Limits;
use crate::rng::Rng;
use crate::rope::garbage::Garbage;
use crate::script::cache::ScriptCache;
use crate::statistics::Statistics;

/// It differs from member to member, so applying a log entry must not let it decide about replicated state. It outlives
/// a keyspace that a snapshot replaces. Each database also has an [`Activity`](super::storage::items::Activity).
#[derive(Debug, Default)]
pub(super) struct Local {
    /// The limits for one request.
    pub(super) limits: Arc<Limits>,
    /// The scripts that this member has seen.
    pub(super) script_cache: Mutex<ScriptCache>,
    /// The subscribers.
    pub(super) channels: Mutex<Channels>,
    pub(super) statistics: Arc<Statistics>,
    /// The number of keys that have expired in the keyspaces which this one has replaced.
    pub(super) expired_before: u64,
    /// Deleted keys and elements whose memory is not freed yet.
    pub(super) garbage: Garbage,
    pub(super) reclaiming: Reclaiming,
    /// The nominal size that the keys had, if they were [freed](super::Keyspace::free_keys).
    pub(super) freed_bytes: Option<usize>,
    /// The room that the process had after the last [`reclaim`](super::Keyspace::reclaim).
    pub(super) reclaimed_room: Option<isize>,
    pub(super) calls: CallRecorder,
    pub(super) flushes: Vec<Flush>,
    /// See [`first_change_mut`](super::Keyspace::first_change_mut).
    pub(super) first_change_ms: Option<u64>,
    /// Whether a request has reached the time limit since the member has last asked.
    pub(super) has_reached_time_limit: AtomicBool,
    pub(super) refuses_flushes: bool,
    pub(super) ticks: Ticks,
    /// An empty keyspace, on which writes that do nothing get their replies.
    pub(super) scratch: Mutex<Option<Box<super::Keyspace>>>,
    pub(super) popped_keys: PoppedKeys,
    /// `None` unless a member has seeded it.
    pub(super) rng: Option<Rng>,
}

impl Local {
    /// Continues from `before`, the state of a keyspace that has counted `expired_keys`.
    pub(super) fn take_over(&mut self, before: &mut Local, expired_keys: u64) {
        let Local {
            limits,
            script_cache,
            channels,
            statistics,
            expired_before,
            garbage,
            reclaiming,
            freed_bytes: _,
            reclaimed_room: _,
            calls: _,
            flushes: _,
            first_change_ms: _,
            has_reached_time_limit: _,
            refuses_flushes,
            ticks,
            scratch: _,
            popped_keys,
            rng,
        } = self;
        swap(limits, &mut before.limits);
        swap(script_cache, &mut before.script_cache);
        swap(channels, &mut before.channels);
        swap(statistics, &mut before.statistics);
        swap(reclaiming, &mut before.reclaiming);
        swap(ticks, &mut before.ticks);
        swap(popped_keys, &mut before.popped_keys);
        swap(rng, &mut before.rng);
        *refuses_flushes = before.refuses_flushes;
        *expired_before = expired_keys;
        garbage.append(take(&mut before.garbage));
    }
}
