//! The limits for one request: its time, its memory, and the size of its outcome.
//!
//! Only the member that serves a request checks them, so they need not give the same result on all members. They never
//! apply to the commands in a log entry.
//!
//! Memory has two limits. The *working memory* is a count of what the request holds, with a limit that follows from
//! `--max-memory`. But the count misses some things, such as the old values that are kept to undo the request, and the
//! process may have less memory left. So a request also stops when the measured size of the process
//! nears its limit. What a request adds to the keys stays, so growth stops earlier, at a `Threshold`.

use std::cell::Cell;
use std::fmt;
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::errors::Error;

/// The least memory that a running request may use, however low `--max-memory` is.
const MIN_WORKING_BYTES: usize = 96 << 20;
/// The most memory that a running request may use, also without `--max-memory`.
const MAX_WORKING_BYTES: usize = 2_047 << 20;
/// The maximum length of a reply, in bytes. Without a limit, one MGET could request the same large value a million
/// times.
pub(super) const MAX_REPLY_BYTES: usize = 256 * 1024 * 1024;

/// What a request may take even if the process has no room, so that keys can still be read and deleted.
pub const ALWAYS_ALLOWED_BYTES: usize = 8 << 20;
/// How the errors begin that a higher memory limit would cure.
pub(super) const LACK_OF_ROOM: &str = "OOM the request needs more memory than";
/// A reply of this length is always built, so that `INFO` works when memory is full.
const MIN_REPLY_BYTES: usize = 16 << 10;
/// From this size on, an allocation may be unable to reuse the memory of freed short values.
pub const LONG_ALLOCATION_BYTES: usize = 64 << 10;

/// Measures the memory of the process. The caller provides it, because this module has no I/O.
pub trait ProcessMemory: fmt::Debug + Send + Sync {
    /// The most bytes that the process may use.
    fn limit(&self) -> usize;

    /// The bytes that the process can still take, without a reserve. It is negative once the reserve is in use. The
    /// figure is only precise enough to be compared with `wanted`. If it is lower and `may_release`, free memory is
    /// returned to the system first.
    fn room(&self, wanted: usize, may_release: bool) -> isize;

    /// The most that short values may take without keeping long values of `key_bytes` out for good. `None` if the memory of
    /// freed short values is of use to long ones.
    fn room_for_short_values(&self, key_bytes: usize) -> Option<isize>;

    /// Returns free memory to the system, so that the next figure does not count it.
    fn release(&self);

    /// Whether the system would kill the process for taking `wanted` more bytes, even after it has returned free memory.
    fn is_exhausted(&self, _wanted: usize) -> bool {
        false
    }

    /// The [room](Self::room) at which [`Threshold::Adding`] is reached.
    fn margin(&self) -> usize {
        0
    }
}

/// How far the memory of a process may be used up, in the order in which a growing process gets there.
///
/// Workers make the keys grow too: `XREADGROUP` adds pending entries, and `LMOVE` a key. If they stopped where producers
/// do, a full queue could never be emptied. So each threshold leaves some room for the next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Threshold {
    /// Requests that add data get `OOM`.
    Adding,
    /// So do requests that claim much work at once.
    Claiming,
    /// So does every request that makes the keys grow, and the clients that hold the most are closed.
    Last,
}

impl Threshold {
    pub const ALL: [Threshold; 3] = [Threshold::Adding, Threshold::Claiming, Threshold::Last];

    /// The [room](ProcessMemory::room) at which `process` reaches this threshold.
    pub fn floor(self, process: &dyn ProcessMemory) -> isize {
        process.margin().cast_signed() - (self as usize * threshold_step(process.limit())).cast_signed()
    }
}

/// The distance between two thresholds. Neither workers nor unchecked buffers need more because the limit is large.
pub fn threshold_step(limit: usize) -> usize {
    limit.min(1 << 30) / 32
}

/// The [memory of the keys](super::Keyspace::used_memory) at which a member would reach each [`Threshold`], in MiB.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyCapacity(pub [u32; 3]);

impl KeyCapacity {
    pub const UNLIMITED: KeyCapacity = KeyCapacity([u32::MAX; 3]);

    pub(crate) fn holds(self, threshold: Threshold, bytes: usize) -> bool {
        bytes >> 20 <= self.0[threshold as usize] as usize
    }
}

/// A monotonic clock for measuring how long work takes. The caller provides it, because this module reads no clock.
#[derive(Clone)]
pub struct Stopwatch(Arc<dyn Fn() -> Duration + Send + Sync>);

impl Stopwatch {
    pub fn new(read: impl Fn() -> Duration + Send + Sync + 'static) -> Stopwatch {
        Stopwatch(Arc::new(read))
    }

    pub fn read(&self) -> Duration {
        self.0()
    }
}

impl Default for Stopwatch {
    /// A stopwatch that stands still.
    fn default() -> Stopwatch {
        Stopwatch::new(|| Duration::ZERO)
    }
}

impl fmt::Debug for Stopwatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Stopwatch")
    }
}

#[derive(Clone, Debug)]
pub struct RequestLimits {
    /// How long a script, a transaction or a combination of sets may run.
    pub time: Duration,
    /// The memory for keys, in bytes; `None` if there is no limit.
    pub max_memory: Option<usize>,
    /// The most bytes that one request may add to the log.
    pub outcome_bytes: usize,
    pub stopwatch: Stopwatch,
}

impl Default for RequestLimits {
    fn default() -> RequestLimits {
        RequestLimits {
            time: Duration::from_secs(20),
            max_memory: None,
            outcome_bytes: 512 << 20,
            stopwatch: Stopwatch::default(),
        }
    }
}

/// [`RequestLimits`], and what the server knows about its process.
#[derive(Clone, Debug, Default)]
pub struct Limits {
    pub(crate) configured: RequestLimits,
    /// `None` if the process is not measured.
    pub process: Option<Arc<dyn ProcessMemory>>,
    /// Whether the server has chosen `max_memory`, because `--max-memory` was not given.
    pub(crate) has_default_max_memory: bool,
}

impl Deref for Limits {
    type Target = RequestLimits;

    fn deref(&self) -> &RequestLimits {
        &self.configured
    }
}

/// The disk space that requests may still use, in bytes. Each takes its length in the log, and what it adds to snapshots.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskRoom {
    /// The room for requests that add data.
    pub for_growth: usize,
    /// The room for all other requests. It includes `for_growth`.
    pub for_others: usize,
    /// The size up to which a request that adds no data runs even without room.
    pub small_bytes: usize,
    /// The size up to which the tokens of `ONCE` may grow without room.
    pub token_bytes: usize,
    /// The free space. No request may log more than half of it, however much data it removes.
    pub free_bytes: usize,
}

impl DiskRoom {
    pub const UNLIMITED: DiskRoom = DiskRoom {
        for_growth: usize::MAX,
        for_others: usize::MAX,
        small_bytes: usize::MAX,
        token_bytes: usize::MAX,
        free_bytes: usize::MAX,
    };

    /// The room that is left once `bytes` are used.
    pub fn without(self, bytes: usize) -> DiskRoom {
        DiskRoom {
            for_growth: self.for_growth.saturating_sub(bytes),
            for_others: self.for_others.saturating_sub(bytes),
            free_bytes: self.free_bytes.saturating_sub(bytes),
            ..self
        }
    }

    /// Whether there is surely room for writes that neither log nor add more than `bytes`.
    pub fn is_ample_for(self, bytes: usize) -> bool {
        bytes <= self.for_growth / 2
    }

    /// Like [`is_ample_for`](Self::is_ample_for), for a request that only removes.
    pub fn is_ample_for_request(self, args: &[&[u8]]) -> bool {
        self.is_ample_for(args.iter().map(|arg| arg.len() + 1).sum())
    }

    /// Whether there is room for a request that logs `logged` bytes, and changes the keyspace's size from `before` to
    /// `after`.
    pub fn fits(self, logged: usize, [before, after]: [usize; 2], is_growth: bool) -> bool {
        // New data is stored twice while a snapshot is written: in that one, and in the log or the snapshot before.
        let cost = match after.checked_sub(before) {
            Some(added) => added + added.max(logged),
            None => logged.saturating_sub(before - after),
        };
        let room = match is_growth {
            true => self.for_growth,
            false => self.for_others.max(self.small_bytes),
        };
        cost <= room && logged <= self.free_bytes / 2
    }
}

/// A limit that a request has reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Limit {
    Time,
    /// The memory of the request while it runs: see [`RequestLimits::working_bytes`].
    WorkingMemory,
    ReplyMemory,
    /// The memory that the process has left.
    ProcessMemory,
    /// The memory that a majority of the voters has left.
    MajorityMemory,
    /// The length of any reply, [`MAX_REPLY_BYTES`].
    ReplyLength,
    /// The memory of all keys after the request.
    KeyMemory,
    Disk,
    Outcome,
}

impl RequestLimits {
    /// The memory that a request may use while it runs: for its Lua values, its outcome, and the keys that it adds.
    ///
    /// It is three times the memory for keys, because a script that moves a full queue has each job in a Lua table, in
    /// its outcome, and in its reply.
    pub fn working_bytes(&self) -> usize {
        let wanted = self.max_memory.map_or(usize::MAX, |max| max.saturating_mul(3));
        wanted.clamp(MIN_WORKING_BYTES, MAX_WORKING_BYTES)
    }

    /// The memory for a reply, which is copied once on its way to the client.
    fn reply_bytes(&self) -> usize {
        self.working_bytes() / 2
    }
}

impl Limits {
    /// Whether the process can take `bytes` more memory.
    pub(super) fn has_room_for(&self, bytes: usize) -> bool {
        self.process.as_ref().is_none_or(|process| is_within(bytes, process.room(bytes, true)))
    }

    /// Like [`has_room_for`](Self::has_room_for), but it counts free memory as used. Returning that takes time, so this is
    /// for checks that can fail for long in a healthy server.
    pub(super) fn has_surely_room_for(&self, bytes: usize) -> bool {
        self.process.as_ref().is_none_or(|process| is_within(bytes, process.room(bytes, false)))
    }

    /// Whether the process can take `bytes` more memory before it reaches `threshold`.
    pub fn has_room_before(&self, threshold: Threshold, bytes: usize) -> bool {
        self.process.as_deref().is_none_or(|process| {
            let needed = bytes.cast_signed().saturating_add(threshold.floor(process));
            let wanted = bytes.saturating_add(process.margin());
            process.room(wanted, false) >= needed || process.room(wanted, true) >= needed
        })
    }

    /// The most bytes of a reply that is built without a `Guard`. Its buffer is copied when it grows.
    pub fn max_unguarded_reply_bytes(&self) -> usize {
        let left =
            |process: &dyn ProcessMemory| process.room(LONG_ALLOCATION_BYTES, true) - Threshold::Last.floor(process);
        let left = self.process.as_deref().map_or(usize::MAX, |it| usize::try_from(left(it)).unwrap_or(0));
        (left / 3).clamp(MIN_REPLY_BYTES, MAX_REPLY_BYTES)
    }

    /// The reply to a request for which the process has no room.
    pub fn lack_of_room(&self) -> Error {
        self.error(Limit::ProcessMemory)
    }

    /// The reply to a request that has reached `limit`.
    pub(super) fn error(&self, limit: Limit) -> Error {
        let reason = match limit {
            Limit::Time => format!(
                "ERR the request has reached the time limit of {} s (--max-request-time)",
                self.time.as_secs_f64()
            ),
            Limit::WorkingMemory => format!(
                "OOM the request has reached the memory limit for one request, {} bytes (derived from --max-memory)",
                self.working_bytes()
            ),
            Limit::ReplyMemory => format!(
                "OOM the request has reached the memory limit for one reply, {} bytes (derived from --max-memory)",
                self.reply_bytes()
            ),
            Limit::ProcessMemory => format!(
                "{LACK_OF_ROOM} the server has left of its limit of {} bytes (raise that limit, or lower --max-memory)",
                self.process.as_ref().map_or(0, |process| process.limit())
            ),
            Limit::MajorityMemory => {
                format!("{LACK_OF_ROOM} a majority of the members has left (raise their memory limits)")
            }
            Limit::ReplyLength => {
                format!("ERR the request has reached the limit for one reply, {MAX_REPLY_BYTES} bytes")
            }
            Limit::KeyMemory => format!(
                "{} The request would exceed the memory limit of {} bytes (--max-memory)",
                Error::MEMORY_FULL,
                self.max_memory.unwrap_or_default()
            ),
            Limit::Disk => {
                format!("{}. The request would use the reserve of the disks (--disk-reserve)", Error::DISK_FULL)
            }
            Limit::Outcome => format!(
                "ERR the request has reached the size limit for its outcome, {} bytes for the log (--max-outcome)",
                self.outcome_bytes
            ),
        };
        Error::new(format!("{reason}, and has changed nothing"))
    }
}

fn is_within(bytes: usize, room: isize) -> bool {
    usize::try_from(room).is_ok_and(|room| bytes <= room)
}

/// Holds a running request to its limits. It travels with the request's [`Reply`](super::Reply), which every command
/// gets. Once a limit is reached, all later checks fail, too.
#[derive(Clone, Debug)]
pub(super) struct Guard {
    limits: Arc<Limits>,
    /// The stopwatch's reading at the first check of the time. Most requests never check it.
    started: Cell<Option<Duration>>,
    reached: Cell<Option<Limit>>,
    /// The room of the process at the first check of it.
    first_room: Cell<Option<isize>>,
    /// The sum of what the request has asked room for; `usize::MAX` once it has written.
    asked_bytes: Cell<usize>,
    /// The length of the reply at the last check of it, in whole MiB.
    reply_mib: Cell<usize>,
}

impl Guard {
    pub(super) fn new(limits: &Arc<Limits>) -> Guard {
        Guard {
            limits: Arc::clone(limits),
            started: Cell::new(None),
            reached: Cell::new(None),
            first_room: Cell::new(None),
            asked_bytes: Cell::new(0),
            reply_mib: Cell::new(0),
        }
    }

    pub(super) fn limits(&self) -> &Limits {
        &self.limits
    }

    pub(super) fn reached(&self) -> Option<Limit> {
        self.reached.get()
    }

    /// Records that `limit` is reached if `is_reached`. Fails if any limit has been reached so far.
    pub(super) fn check(&self, limit: Limit, is_reached: bool) -> Result<(), Error> {
        let reached = self.reached.get().or(is_reached.then_some(limit));
        self.reached.set(reached);
        reached.map_or(Ok(()), |limit| Err(self.limits.error(limit)))
    }

    pub(super) fn check_time(&self) -> Result<(), Error> {
        let now = self.limits.stopwatch.read();
        let started = self.started.get().unwrap_or(now);
        self.started.set(Some(started));
        self.check(Limit::Time, now.saturating_sub(started) > self.limits.time)
    }

    pub(super) fn check_reply(&self, bytes: usize) -> Result<(), Error> {
        self.check(Limit::ReplyMemory, bytes > self.limits.reply_bytes())?;
        // A reply needs room for one copy: when its buffer grows, or when it is added to the outcome.
        match self.reply_mib.replace(bytes >> 20) < bytes >> 20 {
            true => self.check_room(bytes),
            false => Ok(()),
        }
    }

    /// Notes that the request runs a write. That copies old values to be able to undo it, without asking for room.
    pub(super) fn note_write(&self) {
        self.asked_bytes.set(usize::MAX);
    }

    /// Fails if the process has no room for `more_bytes`, unless the request has taken little so far.
    ///
    /// The room also falls because of other threads, and in large steps when the allocator maps memory in advance. So a
    /// request has taken what the room has fallen by, but at most what it has asked for.
    pub(super) fn check_room(&self, more_bytes: usize) -> Result<(), Error> {
        self.asked_bytes.update(|bytes| bytes.saturating_add(more_bytes));
        let is_reached = self.limits.process.as_ref().is_some_and(|process| {
            let room = process.room(more_bytes.max(LONG_ALLOCATION_BYTES), true);
            let first_room = self.first_room.get().unwrap_or(room);
            self.first_room.set(Some(first_room));
            let needed = more_bytes.saturating_add_signed(first_room - room).min(self.asked_bytes.get());
            !is_within(more_bytes, room) && needed > ALWAYS_ALLOWED_BYTES
        });
        self.check(Limit::ProcessMemory, is_reached)
    }

    /// The most memory that a script may use, and the limit that decides this. It has `lua_bytes` now, and its request
    /// holds `held_bytes` outside of Lua. The keys take `key_bytes`.
    pub(super) fn script_allowance(&self, lua_bytes: usize, held_bytes: usize, key_bytes: usize) -> (usize, Limit) {
        let working = (self.limits.working_bytes().saturating_sub(held_bytes), Limit::WorkingMemory);
        let Some(process) = &self.limits.process else {
            return working;
        };
        // Lua may exceed its allowance by half, with garbage or with the buffer for a new string.
        let room = process.room((lua_bytes / 2).max(LONG_ALLOCATION_BYTES), true);
        // The leader may later accept keys up to their limit, and this member must then have the room for them.
        let max_key_bytes = self.limits.max_memory.unwrap_or(0).min(process.limit() / 2);
        let room = room.min(process.room_for_short_values(max_key_bytes.saturating_sub(key_bytes)).unwrap_or(room));
        let left = (lua_bytes.saturating_add_signed(room) / 3 * 2).max(ALWAYS_ALLOWED_BYTES);
        if left < working.0 { (left, Limit::ProcessMemory) } else { working }
    }

    /// Call this after a script that had up to `lua_bytes`. The next script cannot tell beforehand how much room it wants,
    /// and must not find this one's garbage in its way.
    pub(super) fn release_after_script(&self, lua_bytes: usize) {
        let is_large = || lua_bytes > ALWAYS_ALLOWED_BYTES && !self.limits.has_surely_room_for(8 * lua_bytes);
        self.limits.process.iter().filter(|_| is_large()).for_each(|process| process.release());
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicIsize, AtomicU64, Ordering::Relaxed};

    use super::*;

    const MIB: usize = 1 << 20;

    fn unmeasured(configured: RequestLimits) -> Arc<Limits> {
        Arc::new(Limits { configured, ..Limits::default() })
    }

    /// A process with so many MiB of room.
    impl ProcessMemory for AtomicIsize {
        fn limit(&self) -> usize {
            512 * MIB
        }

        fn room(&self, _: usize, _: bool) -> isize {
            self.load(Relaxed) << 20
        }

        fn room_for_short_values(&self, _: usize) -> Option<isize> {
            None
        }

        fn release(&self) {}
    }

    fn measured(room_mib: isize) -> (Guard, Arc<AtomicIsize>) {
        let room = Arc::new(AtomicIsize::new(room_mib));
        (Guard::new(&Arc::new(Limits { process: Some(Arc::clone(&room) as _), ..Limits::default() })), room)
    }

    #[test]
    fn a_request_may_take_the_room_of_the_process_and_always_8_mib() {
        for (first_mib, later_mib, most_bytes) in
            [(100, 100, 100 * MIB), (100, 1, MIB), (0, 0, 8 * MIB), (-5, -12, MIB)]
        {
            let fits = |bytes| {
                let (guard, room) = measured(first_mib);
                guard.check_room(0).expect("it has taken nothing");
                guard.note_write();
                room.store(later_mib, Relaxed);
                guard.check_room(bytes).is_ok()
            };
            assert_eq!([most_bytes, most_bytes + 1].map(fits), [true, false], "{first_mib}, {later_mib}");
        }
    }

    #[test]
    fn each_threshold_leaves_16_of_512_mib_for_the_next() {
        for (room_mib, expected) in
            [(1, [true; 3]), (0, [false, true, true]), (-16, [false, false, true]), (-32, [false; 3])]
        {
            let (guard, _) = measured(room_mib);
            assert_eq!(Threshold::ALL.map(|it| guard.limits().has_room_before(it, MIB)), expected, "{room_mib}");
        }
    }

    #[test]
    fn a_script_may_take_two_thirds_of_the_room_that_it_has_found() {
        for (room_mib, lua_mib, allowed_mib, limit) in [
            (300, 0, 200, Limit::ProcessMemory),
            (180, 120, 200, Limit::ProcessMemory),
            (-20, 1, 8, Limit::ProcessMemory),
            (9_000, 0, 2_047, Limit::WorkingMemory),
        ] {
            assert_eq!(measured(room_mib).0.script_allowance(lua_mib * MIB, 0, 0), (allowed_mib * MIB, limit));
        }
    }

    #[test]
    fn working_memory_is_three_times_that_for_keys_within_bounds_and_a_reply_may_take_half() {
        // The upper bound stays just below 2 GiB.
        for (max_mib, working_mib) in
            [(Some(1), 96), (Some(32), 96), (Some(33), 99), (Some(682), 2_046), (Some(683), 2_047), (None, 2_047)]
        {
            let limits =
                unmeasured(RequestLimits { max_memory: max_mib.map(|mib| mib * MIB), ..RequestLimits::default() });
            assert_eq!(limits.working_bytes(), working_mib * MIB);
            let half = working_mib * MIB / 2;
            assert_eq!([half, half + 1].map(|bytes| Guard::new(&limits).check_reply(bytes).is_ok()), [true, false]);
        }
    }

    #[test]
    fn a_request_may_run_for_20_s_from_its_first_check_and_then_stays_stopped() {
        let now_ms = Arc::new(AtomicU64::new(0));
        let clock = Arc::clone(&now_ms);
        let stopwatch = Stopwatch::new(move || Duration::from_millis(clock.load(Relaxed)));
        let guard = Guard::new(&unmeasured(RequestLimits { stopwatch, ..RequestLimits::default() }));
        for (ms, may_run) in [(7_000, true), (27_000, true), (27_001, false)] {
            now_ms.store(ms, Relaxed);
            assert_eq!(guard.check_time().is_ok(), may_run, "at {ms} ms");
        }
        assert!(guard.check(Limit::Outcome, false).is_err() && guard.check(Limit::Outcome, true).is_err());
        assert_eq!(guard.reached(), Some(Limit::Time));
    }

    #[test]
    fn a_request_fits_if_the_disk_has_room_for_its_log_and_its_share_of_two_snapshots() {
        let room =
            DiskRoom { for_growth: 1_100, for_others: 1_300, small_bytes: 50, token_bytes: 0, free_bytes: 3_000 };
        for (used, most_logged, sizes, is_growth) in [
            (1_000, 60, [500, 540], true),
            (1_000, 50, [500, 550], true),
            (1_000, 300, [500, 500], false),
            (1_000, 400, [500, 400], false),
            (2_000, 50, [500, 500], false),
            (1_000, 1_000, [9_000, 0], false),
        ] {
            let fits = |logged| room.without(used).fits(logged, sizes, is_growth);
            assert_eq!([most_logged, most_logged + 1].map(fits), [true, false], "{used}, {sizes:?}");
        }
        assert!(!room.without(1_000).fits(0, [500, 551], true));
        assert_eq!([550, 551].map(|bytes| room.is_ample_for(bytes)), [true, false]);
    }
}
