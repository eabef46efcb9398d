//! Appends to byte buffers that can grow to many megabytes.

use std::borrow::Cow;

/// From this length on, a buffer grows by an eighth instead of doubling. Unused capacity counts towards the limit of a
/// process's data segment.
const LARGE_BYTES: usize = 1 << 20;

/// Makes room for `additional` bytes.
#[inline]
pub fn reserve(buffer: &mut Vec<u8>, additional: usize) {
    if buffer.capacity() - buffer.len() < additional {
        match buffer.len() < LARGE_BYTES {
            true => buffer.reserve(additional),
            false => buffer.reserve_exact(additional.max(buffer.len() / 8)),
        }
    }
}

/// Appends `bytes`. Owned bytes are not copied if the buffer is empty.
pub fn append<'a>(buffer: &mut Vec<u8>, bytes: impl Into<Cow<'a, [u8]>>) {
    match bytes.into() {
        Cow::Owned(bytes) if buffer.is_empty() => *buffer = bytes,
        bytes => {
            reserve(buffer, bytes.len());
            buffer.extend_from_slice(&bytes);
        }
    }
}
