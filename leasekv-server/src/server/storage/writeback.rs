//! Flushes a snapshot to the disk in small steps while it is being written.
//!
//! The kernel normally keeps written data in the page cache until the next sync. Each sync of a snapshot would then
//! write megabytes at once, and writes to the log would have to wait for it. Syncing more often is no solution, because
//! every sync is slow on a disk with a high latency. Instead, the server asks the kernel to start writeback after every
//! [`STEP_BYTES`], and does not wait for the result. The next sync then has little left to write.

use std::fs::File;
use std::ops::Range;

const STEP_BYTES: u64 = 512 << 10;

/// Returns the byte range that is ready for writeback after the range `written` was appended: all blocks of
/// [`STEP_BYTES`] that this write has completed. For example, a write from 400 KiB to 1,100 KiB gives 0 to 1,024 KiB.
///
/// The incomplete block at the end of the file is left out. The next write may change its last page, and on some file
/// systems it would have to wait for that page's writeback.
pub(super) fn completed_steps(written: Range<u64>) -> Option<Range<u64>> {
    let round_down = |position| position - position % STEP_BYTES;
    Some(round_down(written.start)..round_down(written.end)).filter(|steps| !steps.is_empty())
}

/// Starts the writeback of a part of a file. The call does not wait for it to complete, but can block while the
/// device's queue is full. It makes nothing durable, and the next sync reports any failed write.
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
