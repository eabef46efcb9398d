//! Checksums for the [frames](super::frames) between members. TCP's own checksum is weak, and does not detect
//! corruption inside a proxy.
//!
//! The two frames of the handshake end with their checksum and a fixed *trailer*. Each later frame has this layout:
//!
//! ```text
//! length (4 bytes) | checksum of the length (4 bytes) | data | checksum of the data (4 bytes)
//! ```
//!
//! Each checksum is a CRC-32C, little-endian. The length has its own checksum, because a corrupted length could make
//! the receiver wait for data that never comes.

use crc32c::crc32c;

use crate::redis::buffer;

/// The size of a checksum.
pub(super) const BYTES: usize = 4;

/// Why a frame was rejected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum FrameError {
    /// The frame was corrupted in transit.
    Damaged,
    Invalid(String),
}

impl From<FrameError> for String {
    fn from(error: FrameError) -> String {
        if let FrameError::Invalid(text) = error { text } else { "a frame has a wrong checksum".to_owned() }
    }
}

pub(super) fn of(bytes: &[u8]) -> [u8; BYTES] {
    crc32c(bytes).to_le_bytes()
}

/// Appends the checksum of the bytes from `start` on.
pub(super) fn append(start: usize, to: &mut Vec<u8>) {
    let checksum = of(&to[start..]);
    buffer::append(to, &checksum[..]);
}

/// Verifies and removes the checksum at the end of `bytes`.
pub(super) fn strip(bytes: &[u8]) -> Result<&[u8], FrameError> {
    match bytes.split_last_chunk() {
        Some((data, checksum)) if of(data) == *checksum => Ok(data),
        _ => Err(FrameError::Damaged),
    }
}

/// Verifies a frame of the handshake, and returns its data without the checksum and the `trailer`. Returns `None` if it
/// has neither of them.
pub(super) fn strip_with_trailer<'a>(frame: &'a [u8], trailer: &[u8]) -> Result<Option<&'a [u8]>, FrameError> {
    let (checked, end) = frame.split_at(frame.len().saturating_sub(trailer.len()));
    match (strip(checked), end == trailer) {
        (Ok(data), true) => Ok(Some(data)),
        (Err(_), false) => Ok(None),
        _ => Err(FrameError::Damaged),
    }
}
