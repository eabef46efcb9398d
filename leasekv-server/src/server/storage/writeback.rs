//! Hands a growing snapshot to the disk in small steps.
//!
//! Otherwise each of its syncs would write megabytes at once, and the log would wait for them. More syncs would cost
//! time on disks with a high latency.

use std::fs::File;
use std::ops::Range;

const STEP_BYTES: u64 = 512 << 10;

/// The steps that a write of these positions has completed. They leave out the file's last page, because on some file
/// systems, the next write would have to wait for its writeback.
pub(super) fn completed_steps(written: Range<u64>) -> Option<Range<u64>> {
    let round_down = |position| position - position % STEP_BYTES;
    Some(round_down(written.start)..round_down(written.end)).filter(|steps| !steps.is_empty())
}

/// Starts writing a part of a file. The call does not wait for the writes to complete, but it can block while the device's
/// queue is full. It makes nothing durable, and the next sync reports any failed write.
#[cfg(target_os = "linux")]
#[expect(unsafe_code, reason = "rustix has no function for this call")]
pub(super) fn start(file: &File, part: Range<u64>) {
    use std::ffi::{c_int, c_uint};
    use std::os::fd::AsRawFd;

    const SYNC_FILE_RANGE_WRITE: c_uint = 2;
    // SAFETY: this is the declaration in Linux' manual, and the call touches no memory of the process.
    unsafe extern "C" {
        safe fn sync_file_range(file: c_int, offset: i64, length: i64, flags: c_uint) -> c_int;
    }
    let (offset, length) = (part.start.cast_signed(), (part.end - part.start).cast_signed());
    sync_file_range(file.as_raw_fd(), offset, length, SYNC_FILE_RANGE_WRITE);
}

#[cfg(not(target_os = "linux"))]
pub(super) fn start(_: &File, _: Range<u64>) {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_whole_512_kib_are_written_back_once() {
        const KIB: u64 = 1 << 10;
        let ends = [0, 512 * KIB - 1, 512 * KIB, 1_024 * KIB - 1, 2_100 * KIB];
        let steps = Vec::from_iter(ends.windows(2).map(|pair| completed_steps(pair[0]..pair[1])));
        assert_eq!(steps, [None, Some(0..512 * KIB), None, Some(512 * KIB..2_048 * KIB)]);
    }
}
