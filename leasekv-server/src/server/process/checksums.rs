//! Checksums for the [frames](super::frames) between members. TCP's own checksum is weak, and does not detect
//! corruption inside a proxy.
//!
//! Checksums are negotiated in the handshake. A member that supports them ends its handshake frame with a checksum of
//! that frame, followed by [`OFFER`]. Releases up to 0.6.0 ignore both. If both sides have made the offer, each later
//! frame has this layout:
//!
//! ```text
//! length (4 bytes) | checksum of the length (4 bytes) | data | checksum of the data (4 bytes)
//! ```
//!
//! Each checksum is a CRC-32C, little-endian. The length has its own checksum, because a corrupted length could make
//! the receiver wait for data that never comes.

use crc32c::crc32c;

/// The size of a checksum.
pub(super) const BYTES: usize = 4;
/// The error for a frame that was corrupted in transit.
pub(crate) const DAMAGED: &str = "a frame has a wrong checksum";
/// The suffix of a handshake frame by which its sender announces that it supports checksums.
const OFFER: &[u8] = b"\0crc32c";

/// Appends the checksum of the bytes from `start` on.
fn append(start: usize, to: &mut Vec<u8>) {
    to.extend(crc32c(&to[start..]).to_le_bytes());
}

/// Verifies and removes the checksum at the end of `bytes`.
pub(super) fn strip(bytes: &[u8]) -> Result<&[u8], &'static str> {
    match bytes.split_last_chunk() {
        Some((data, checksum)) if crc32c(data).to_le_bytes() == *checksum => Ok(data),
        _ => Err(DAMAGED),
    }
}

/// Adds the checksums to the last frame of a buffer, which begins at `start`.
pub(super) fn add(start: usize, to: &mut Vec<u8>) {
    let data = start + 4;
    append(data, to);
    let of_length = crc32c(&to[start..data]);
    to.splice(data..data, of_length.to_le_bytes());
}

/// Appends the checksum and the offer to a handshake frame whose data begins at `start`.
pub(super) fn append_offer(start: usize, to: &mut Vec<u8>) {
    append(start, to);
    to.extend_from_slice(OFFER);
}

/// Verifies the checksum of a handshake frame, and returns its data without the checksum and the offer. Returns `None`
/// if the frame has no offer.
pub(super) fn strip_offer(frame: &[u8]) -> Result<Option<&[u8]>, &'static str> {
    frame.strip_suffix(OFFER).map(strip).transpose()
}
