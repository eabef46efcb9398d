//! Measures how much memory the process has left, so that a request can get `OOM` before the system kills the process.
//!
//! There are two kinds of limits. A cgroup and the machine limit the *resident* memory. `ulimit -d` and `ulimit -v`
//! limit the *mapped* memory, which includes pages that the allocator keeps for short values after they were freed. A
//! short value can reuse those pages, and a long one needs a new mapping. So only long allocations are compared with the
//! mapped size.
//!
//! A measurement reads a file in `/proc`, which is too slow for each command. It is reused for as long as the process
//! cannot have used up the room that it showed, and for at least a millisecond.

use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use rustix::time::{ClockId, clock_gettime};

use super::kernel::{read_status, size_in};
use super::machine::MemoryLimits;
use crate::redis::request_limits::{LONG_ALLOCATION_BYTES, ProcessMemory};

/// An upper bound on how fast a process can take memory.
const BYTES_PER_MICROSECOND: usize = 16 << 10;
const MEASURING_INTERVAL: Duration = Duration::from_millis(1);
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
    /// What `ulimit -d` counts.
    data: usize,
    /// What `ulimit -v` counts.
    address_space: usize,
}

impl Sizes {
    fn read() -> Option<Sizes> {
        let status = read_status("/proc/self/status")?;
        let size = |name| usize::try_from(size_in(&status, name)?).ok();
        Some(Sizes { resident: size("VmRSS:")?, data: size("VmData:")?, address_space: size("VmSize:")? })
    }

    /// The bytes that are left for an allocation of `wanted` bytes. `at_start` are the sizes without keys.
    fn room(self, wanted: usize, limits: MemoryLimits, at_start: Sizes) -> isize {
        let mapped = |now: usize, at_start_bytes: usize| match wanted >= LONG_ALLOCATION_BYTES {
            true => now,
            false => now.min(self.resident + at_start_bytes.saturating_sub(at_start.resident)),
        };
        let uses = [
            (limits.resident, self.resident),
            (limits.data, mapped(self.data, at_start.data)),
            (limits.address_space, mapped(self.address_space, at_start.address_space)),
        ];
        let left = |limit: usize, used: usize| limit.cast_signed() - reserve(limit).cast_signed() - used.cast_signed();
        uses.into_iter().filter_map(|(limit, used)| Some(left(limit?, used))).min().unwrap_or(isize::MAX / 2)
    }
}

#[derive(Clone, Copy, Debug)]
struct Measurement {
    sizes: Sizes,
    /// The room for a short allocation, and for a long one.
    rooms: [isize; 2],
    at: Instant,
    /// The same by [`coarse_time`].
    coarse_at: Duration,
    /// Whether free memory was returned to the system just before.
    follows_release: bool,
}

#[derive(Debug)]
pub(crate) struct Gauge {
    limits: MemoryLimits,
    /// The least of `limits`.
    limit: usize,
    at_start: Sizes,
    last: Mutex<Measurement>,
}

impl Gauge {
    /// Create it before the keys are loaded. Returns `None` if the system does not tell the process's size.
    pub(crate) fn new(limits: MemoryLimits) -> Option<Gauge> {
        let sizes = Sizes::read()?;
        let last = Mutex::new(Measurement::of(sizes, limits, sizes, false));
        Some(Gauge { limits, limit: limits.least().unwrap_or(usize::MAX), at_start: sizes, last })
    }

    fn repeat(&self, last: &mut Measurement, releases: bool) {
        if releases {
            mimalloc::collect(true);
        }
        // Reading fails if the process has no file descriptor left.
        *last = Measurement::of(Sizes::read().unwrap_or(last.sizes), self.limits, self.at_start, releases);
    }
}

/// Reads a clock that is several times cheaper than [`Instant`], and lags by up to [`COARSE_LAG`].
fn coarse_time() -> Duration {
    #[cfg(target_os = "linux")]
    const SOURCE: ClockId = ClockId::MonotonicCoarse;
    #[cfg(not(target_os = "linux"))]
    const SOURCE: ClockId = ClockId::Monotonic;
    Duration::try_from(clock_gettime(SOURCE)).unwrap_or_default()
}

impl Measurement {
    fn of(sizes: Sizes, limits: MemoryLimits, at_start: Sizes, follows_release: bool) -> Measurement {
        let rooms = [0, LONG_ALLOCATION_BYTES].map(|wanted| sizes.room(wanted, limits, at_start));
        Measurement { sizes, rooms, at: Instant::now(), coarse_at: coarse_time(), follows_release }
    }
}

impl ProcessMemory for Gauge {
    fn limit(&self) -> usize {
        self.limit
    }

    fn room(&self, wanted: usize, may_release: bool) -> isize {
        let mut last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
        let room = |it: &Measurement| it.rooms[usize::from(wanted >= LONG_ALLOCATION_BYTES)];
        let spare = |it: &Measurement| usize::try_from(room(it)).ok()?.checked_sub(wanted);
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
        let mapped = MemoryLimits { resident: None, ..self.limits };
        mapped.least()?;
        let sizes = self.last.lock().unwrap_or_else(PoisonError::into_inner).sizes;
        Some(sizes.room(0, mapped, self.at_start).saturating_sub_unsigned(key_bytes))
    }

    fn release(&self) {
        self.repeat(&mut self.last.lock().unwrap_or_else(PoisonError::into_inner), true);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;
    const AT_START: Sizes = Sizes { resident: 10 * MIB, data: 20 * MIB, address_space: 50 * MIB };

    #[test]
    fn the_room_is_the_least_that_any_limit_leaves_after_its_reserve() {
        let sizes = Sizes { resident: 100 * MIB, data: 300 * MIB, address_space: 400 * MIB };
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
}
