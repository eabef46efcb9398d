//! Hands a growing snapshot to the disk in small steps.
//!
//! Otherwise each of its syncs would write megabytes at once, and the log would wait for them. More syncs would cost
//! time on disks with a high latency.

use std::fs::File;
use std::ops::Range;

const STEP_BYTES: u64 = 512 << 10;

/// Whether a write of these positions has completed a step.
pub(super) fn is_due(written: Range<u64>) -> bool {
    written.end / STEP_BYTES > written.start / STEP_BYTES
}

/// Starts writing a file's dirty pages, without waiting for the disk. This makes nothing durable, and the next sync
/// reports any failed write.
#[cfg(target_os = "linux")]
#[expect(unsafe_code, reason = "rustix has no function for this call")]
pub(super) fn start(file: &File) {
    use std::ffi::{c_int, c_uint};
    use std::os::fd::AsRawFd;

    const SYNC_FILE_RANGE_WRITE: c_uint = 2;
    // SAFETY: this is the declaration in Linux' manual, and the call touches no memory of the process.
    unsafe extern "C" {
        safe fn sync_file_range(file: c_int, offset: i64, length: i64, flags: c_uint) -> c_int;
    }
    // A length of zero means the rest of the file.
    sync_file_range(file.as_raw_fd(), 0, 0, SYNC_FILE_RANGE_WRITE);
}

#[cfg(not(target_os = "linux"))]
pub(super) fn start(_: &File) {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writeback_starts_once_for_every_512_kib() {
        const KIB: u64 = 1 << 10;
        assert!(!is_due(0..512 * KIB - 1) && is_due(512 * KIB - 1..512 * KIB));
        assert!(!is_due(512 * KIB..1_024 * KIB - 1) && is_due(600 * KIB..4_000 * KIB));
    }
}
