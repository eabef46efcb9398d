//! The checksums of [frames](super::frames). That of TCP is weak, and does not cover what happens inside a proxy.
//!
//! A member that knows checksums ends its handshake frame with one, and with [`OFFER`]. Releases up to 0.6.0 ignore
//! both. If both sides have done so, each later frame consists of its length, a checksum, its data, and a checksum.
//!
//! Each checksum is a CRC-32C, little-endian. The length has its own, so that nobody waits for data that never comes.

use crc32c::crc32c;

/// The size of a checksum.
pub(super) const BYTES: usize = 4;
/// The error for a frame that has changed on its way.
pub(crate) const DAMAGED: &str = "a frame has a wrong checksum";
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

/// Ends the data of a handshake frame, which begins at `start`.
pub(super) fn append_offer(start: usize, to: &mut Vec<u8>) {
    append(start, to);
    to.extend_from_slice(OFFER);
}

/// Verifies and removes the offer of a handshake frame. Returns `None` if it has none.
pub(super) fn strip_offer(frame: &[u8]) -> Result<Option<&[u8]>, &'static str> {
    frame.strip_suffix(OFFER).map(strip).transpose()
}
