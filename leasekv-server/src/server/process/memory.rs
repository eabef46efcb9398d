//! Measures how much memory the process has left, so that a request can get `OOM` before the system kills the process.
//!
//! There are two kinds of limits. A cgroup and the machine limit the *resident* memory, together with
//! [that of the sockets](SocketMemory). `ulimit -d` and `ulimit -v` limit the *mapped* memory, which includes pages that the
//! allocator keeps for short values after they were freed. A short value can reuse those pages, and a long one needs a new
//! mapping. So only long allocations are compared with the mapped size.
//!
//! Without `--max-memory`, the room is also limited by [what other programs leave](super::sharing). With it, the operator has
//! divided the memory already.
//!
//! A measurement reads a file in `/proc`, which is too slow for each command. It is reused for as long as the process
//! cannot have used up the room that it showed, and for at least a millisecond.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use rustix::time::{ClockId, clock_gettime};

use super::kernel::{read_status, size_in};
use super::machine::{MemoryLimits, advised_limit, is_about_to_kill};
use super::sharing::{SharedLimit, SocketMemory};
use crate::redis::request_limits::{KeyCapacity, LONG_ALLOCATION_BYTES, ProcessMemory, Threshold, threshold_step};

/// An upper bound on how fast a process can take memory.
const BYTES_PER_MICROSECOND: usize = 16 << 10;
const MEASURING_INTERVAL: Duration = Duration::from_millis(1);
/// The same two figures for the other programs, whose memory takes longer to measure.
const OTHERS_BYTES_PER_MICROSECOND: usize = 4 << 10;
const OTHERS_INTERVAL: Duration = Duration::from_millis(10);
/// The most members of one cluster that are assumed to share a limit.
const MAX_SHARING_MEMBERS: usize = 3;
/// The longest tick of a kernel.
const COARSE_LAG: Duration = Duration::from_millis(10);

/// The part of a limit that no request may use. It is for what is not checked beforehand: one more value, the buffers for
/// the disk and the peers, and the kernel's share.
fn reserve(limit: usize) -> usize {
    (16 << 20) + limit / 16
}

/// The sizes of the process, in bytes.
#[derive(Clone, Copy, Debug, Default)]
struct Sizes {
    resident: usize,
    /// What the kernel charges for the sockets' buffers, and for the sockets themselves.
    socket_buffers: usize,
    sockets: usize,
    /// What `ulimit -d` counts.
    data: usize,
    /// What `ulimit -v` counts.
    address_space: usize,
}

impl Sizes {
    fn read(sockets: Option<&SocketMemory>) -> Option<Sizes> {
        let [socket_buffers, sockets] = sockets.and_then(SocketMemory::bytes).unwrap_or_default();
        let status = read_status("/proc/self/status")?;
        let size = |name| usize::try_from(size_in(&status, name)?).ok();
        Some(Sizes {
            resident: size("VmRSS:")?,
            socket_buffers,
            sockets,
            data: size("VmData:")?,
            address_space: size("VmSize:")?,
        })
    }

    /// What a cgroup and the machine count.
    fn charged(self) -> usize {
        self.resident + self.socket_buffers + self.sockets
    }

    /// The bytes that are left for an allocation of `wanted` bytes. `at_start` are the sizes without keys.
    fn room(self, wanted: usize, limits: MemoryLimits, at_start: Sizes) -> isize {
        let mapped = |now: usize, at_start_bytes: usize| match wanted >= LONG_ALLOCATION_BYTES {
            true => now,
            false => now.min(self.resident + at_start_bytes.saturating_sub(at_start.resident)),
        };
        let uses = [
            (limits.resident, self.charged()),
            (limits.data, mapped(self.data, at_start.data)),
            (limits.address_space, mapped(self.address_space, at_start.address_space)),
        ];
        let left = |limit: usize, used: usize| limit.cast_signed() - reserve(limit).cast_signed() - used.cast_signed();
        uses.into_iter().filter_map(|(limit, used)| Some(left(limit?, used))).min().unwrap_or(isize::MAX / 2)
    }
}

/// What the other programs leave of the tightest limit that the process shares with them.
#[derive(Clone, Copy, Debug)]
struct Others {
    bytes: usize,
    /// The [charged](Sizes::charged) size at which this process has no room left.
    ceiling: isize,
    at: Instant,
}

impl Others {
    fn read(limits: &[SharedLimit], own_bytes: usize) -> Option<Others> {
        let of = |limit: &SharedLimit| Some(Others::of(limit.bytes, limit.used_bytes()?.saturating_sub(own_bytes)));
        limits.iter().filter_map(of).min_by_key(|it| it.ceiling)
    }

    fn of(limit: usize, bytes: usize) -> Others {
        // A sixteenth of a large machine would refuse writes while gigabytes are free.
        let ceiling = limit.cast_signed() - (reserve(limit.min(1 << 30)) + bytes).cast_signed();
        Others { bytes, ceiling, at: Instant::now() }
    }

    fn may_have_filled(self, own_bytes: usize) -> bool {
        let (age, room) = (self.at.elapsed(), usize::try_from(self.ceiling).unwrap_or(0).saturating_sub(own_bytes));
        age >= OTHERS_INTERVAL && age.as_micros() > (room / OTHERS_BYTES_PER_MICROSECOND) as u128
    }
}

/// The limits, and the last measurement.
#[derive(Debug)]
struct State {
    limits: MemoryLimits,
    /// Empty if other programs do not count.
    shared_limits: Vec<SharedLimit>,
    others: Option<Others>,
    sockets: Option<SocketMemory>,
    sizes: Sizes,
    /// The room for a short allocation, and for a long one.
    rooms: [isize; 2],
    at: Instant,
    /// The same by [`coarse_time`].
    coarse_at: Duration,
    /// Whether free memory was returned to the system just before.
    follows_release: bool,
}

impl State {
    /// The room that the other programs leave.
    fn shared_room(&self) -> isize {
        self.others.map_or(isize::MAX / 2, |others| others.ceiling - self.sizes.charged().cast_signed())
    }
}

#[derive(Debug)]
pub(crate) struct Gauge {
    /// The least of the limits.
    limit: AtomicUsize,
    margin: AtomicUsize,
    at_start: Sizes,
    state: Mutex<State>,
}

impl Gauge {
    /// Create it before the keys are loaded. Returns `None` if the system does not tell the process's size. Until
    /// [`set_limits`](Self::set_limits) is called, it has no margin, and ignores sockets and other programs.
    pub(crate) fn new(limits: MemoryLimits) -> Option<Gauge> {
        let sizes = Sizes::read(None)?;
        let state = State {
            limits,
            shared_limits: Vec::new(),
            others: None,
            sockets: None,
            sizes,
            rooms: [0, LONG_ALLOCATION_BYTES].map(|wanted| sizes.room(wanted, limits, sizes)),
            at: Instant::now(),
            coarse_at: coarse_time(),
            follows_release: false,
        };
        let limit = limits.least().unwrap_or(usize::MAX).into();
        Some(Gauge { limit, margin: 0.into(), at_start: sizes, state: Mutex::new(state) })
    }

    pub(crate) fn limits(&self) -> MemoryLimits {
        self.state().limits
    }

    /// What the kernel charged for the sockets' buffers at the last measurement.
    pub(crate) fn socket_buffer_bytes(&self) -> usize {
        self.state().sizes.socket_buffers
    }

    /// `max_memory` is the value of `--max-memory`, if it is given.
    pub(crate) fn set_limits(&self, limits: MemoryLimits, max_memory: Option<usize>) {
        self.limit.store(limits.least().unwrap_or(usize::MAX), Relaxed);
        self.margin.store(margin(limits, max_memory), Relaxed);
        let state = &mut *self.state();
        (state.limits, state.others, state.sockets) = (limits, None, SocketMemory::find());
        state.shared_limits = if max_memory.is_none() { SharedLimit::all() } else { Vec::new() };
        self.repeat(state, false);
    }

    /// How large the keys can become, if they take `used` bytes now.
    pub(crate) fn key_capacity(&self, used: usize) -> KeyCapacity {
        let state = self.state();
        let own_room = state.sizes.room(0, state.limits, self.at_start);
        // The other programs may be members of the same cluster, which grow with this one.
        let growing =
            (1 + state.others.map_or(0, |it| it.bytes.div_ceil(state.sizes.resident.max(1)))).min(MAX_SHARING_MEMBERS);
        KeyCapacity(Threshold::ALL.map(|threshold| {
            let (own, shared) = (own_room - threshold.floor(self), state.shared_room() - threshold.floor(self));
            let room = own.min(shared).min(shared / growing.cast_signed());
            u32::try_from(used.saturating_add_signed(room) >> 20).unwrap_or(u32::MAX)
        }))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn repeat(&self, state: &mut State, releases: bool) {
        if releases {
            mimalloc::collect(true);
        }
        // Reading fails if the process has no file descriptor left.
        state.sizes = Sizes::read(state.sockets.as_ref()).unwrap_or(state.sizes);
        if state.others.is_none_or(|others| others.may_have_filled(state.sizes.charged())) {
            state.others = Others::read(&state.shared_limits, state.sizes.charged()).or(state.others);
        }
        let room = |wanted| state.sizes.room(wanted, state.limits, self.at_start).min(state.shared_room());
        state.rooms = [0, LONG_ALLOCATION_BYTES].map(room);
        (state.at, state.coarse_at, state.follows_release) = (Instant::now(), coarse_time(), releases);
    }
}

/// The room that producers must leave. With the advised limit, the reserve is enough for workers and clients, because the keys
/// cannot fill the process. A `ulimit` has no margin, because it counts memory that can be used again.
fn margin(limits: MemoryLimits, max_memory: Option<usize>) -> usize {
    let is_advised = |limit| max_memory.is_some_and(|bytes| bytes > 0 && limit >= advised_limit(bytes));
    let limit = limits.resident.filter(|limit| Some(*limit) == limits.least() && !is_advised(*limit));
    limit.map_or(0, |limit| 2 * threshold_step(limit))
}

/// Reads a clock that is several times cheaper than [`Instant`], and lags by up to [`COARSE_LAG`].
fn coarse_time() -> Duration {
    #[cfg(target_os = "linux")]
    const SOURCE: ClockId = ClockId::MonotonicCoarse;
    #[cfg(not(target_os = "linux"))]
    const SOURCE: ClockId = ClockId::Monotonic;
    Duration::try_from(clock_gettime(SOURCE)).unwrap_or_default()
}

impl ProcessMemory for Gauge {
    fn limit(&self) -> usize {
        self.limit.load(Relaxed)
    }

    fn margin(&self) -> usize {
        self.margin.load(Relaxed)
    }

    fn room(&self, wanted: usize, may_release: bool) -> isize {
        let mut last = self.state();
        let room = |it: &State| it.rooms[usize::from(wanted >= LONG_ALLOCATION_BYTES)];
        let spare = |it: &State| usize::try_from(room(it)).ok()?.checked_sub(wanted);
        let spare_bytes = spare(&last);
        let may_be_used_up =
            |age: Duration| spare_bytes.is_none_or(|it| age.as_micros() > (it / BYTES_PER_MICROSECOND) as u128);
        // Each command of a script asks several times.
        if !may_be_used_up(coarse_time().saturating_sub(last.coarse_at) + COARSE_LAG) {
            return room(&last);
        }
        let age = last.at.elapsed();
        if age >= MEASURING_INTERVAL && may_be_used_up(age) {
            self.repeat(&mut last, false);
        }
        // Freed memory stays resident for up to two seconds. It must not cause a refusal.
        if may_release && spare(&last).is_none() && !last.follows_release {
            self.repeat(&mut last, true);
        }
        room(&last)
    }

    fn room_for_short_values(&self, key_bytes: usize) -> Option<isize> {
        let state = self.state();
        let mapped = MemoryLimits { resident: None, ..state.limits };
        mapped.least()?;
        Some(state.sizes.room(0, mapped, self.at_start).saturating_sub_unsigned(key_bytes))
    }

    fn is_exhausted(&self, wanted: usize) -> bool {
        let is_at_limit = || self.limits().resident.is_some_and(|limit| is_about_to_kill(limit as u64, wanted as u64));
        self.room(wanted, false) < wanted.cast_signed() && is_at_limit() && {
            self.release();
            is_at_limit()
        }
    }

    fn release(&self) {
        self.repeat(&mut self.state(), true);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;
    const AT_START: Sizes =
        Sizes { resident: 10 * MIB, socket_buffers: 0, sockets: 0, data: 20 * MIB, address_space: 50 * MIB };

    #[test]
    fn the_room_is_the_least_that_any_limit_leaves_after_its_reserve() {
        let sizes = Sizes { resident: 100 * MIB, data: 300 * MIB, address_space: 400 * MIB, ..AT_START };
        let (none, limit) = (MemoryLimits { resident: None, data: None, address_space: None }, Some(512 * MIB));
        for (limits, for_long_mib, for_short_mib) in [
            (MemoryLimits { resident: limit, ..none }, 364, 364),
            (MemoryLimits { resident: limit, data: limit, ..none }, 164, 354),
            (MemoryLimits { resident: limit, data: limit, address_space: limit }, 64, 324),
            (MemoryLimits { resident: Some(64 * MIB), data: limit, ..none }, -56, -56),
        ] {
            let rooms = [64 << 10, (64 << 10) - 1].map(|wanted| sizes.room(wanted, limits, AT_START) >> 20);
            assert_eq!(rooms, [for_long_mib, for_short_mib], "{limits:?}");
        }
    }

    #[test]
    fn sockets_take_the_room_of_a_cgroup_but_not_of_a_ulimit() {
        let (sizes, limit) = (Sizes { socket_buffers: 170 * MIB, sockets: 30 * MIB, ..AT_START }, Some(512 * MIB));
        let room_mib =
            |resident, data| sizes.room(0, MemoryLimits { resident, data, address_space: None }, AT_START) >> 20;
        assert_eq!([room_mib(limit, None), room_mib(None, limit)], [254, 444]);
    }

    #[test]
    fn producers_leave_a_margin_unless_the_limit_is_the_advised_one() {
        let limits = |mib, data| MemoryLimits { resident: Some(mib * MIB), data, address_space: None };
        for (limits, max_memory_mib, margin_mib) in [
            (limits(512, None), None, 32),
            (limits(512, None), Some(0), 32),
            (limits(512, None), Some(118), 32),
            (limits(512, None), Some(117), 0),
            (limits(9_000, None), None, 64),
            (limits(9_000, Some(512 * MIB)), None, 0),
        ] {
            assert_eq!(margin(limits, max_memory_mib.map(|mib| mib * MIB)), margin_mib * MIB, "{limits:?}");
        }
    }

    #[test]
    fn members_that_share_a_limit_report_their_share_of_its_room() {
        let gauge = Gauge::new(MemoryLimits { resident: Some(1_024 * MIB), data: None, address_space: None });
        let gauge = gauge.expect("Linux");
        // The reserve is 80 MiB, and the thresholds are 32 MiB apart.
        for (others_mib, capacity_mib) in
            [(0, [794, 826, 858]), (200, [322, 338, 354]), (444, [150, 160, 171]), (764, [30, 54, 64])]
        {
            gauge.state().sizes.resident = 200 * MIB;
            gauge.state().others = Some(Others::of(1_024 * MIB, others_mib * MIB));
            assert_eq!(gauge.key_capacity(50 * MIB), KeyCapacity(capacity_mib), "{others_mib}");
        }
    }
}
