//! The settings with which a replica's directory is opened.

use super::header::FIRST_FORMAT;

/// The maximum space that is preallocated at the end of a log segment's file. More would slow down startup, which reads
/// the unused space too.
const MAX_PREALLOCATED_BYTES: u64 = 4 << 20;

#[derive(Clone, Debug, PartialEq)]
pub struct Settings {
    /// The size at which a log segment is full and a new one is started. Smaller segments free disk space sooner after
    /// a snapshot, but require creating more files.
    pub segment_bytes: u64,
    /// The format version for a newly created directory.
    pub first_format: u32,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings::with_segment_bytes(64 << 20)
    }
}

impl Settings {
    /// The default settings, except for [`Settings::segment_bytes`].
    pub fn with_segment_bytes(segment_bytes: u64) -> Settings {
        Settings { segment_bytes, first_format: FIRST_FORMAT }
    }

    /// The number of bytes by which a segment's file grows at a time.
    pub(super) fn preallocation_bytes(&self) -> u64 {
        (self.segment_bytes / 16).clamp(1, MAX_PREALLOCATED_BYTES)
    }
}
