//! Grows, joins and moves byte buffers, which can have many megabytes.

use std::borrow::Cow;
use std::sync::Arc;

/// From this length on, a buffer grows by an eighth instead of doubling. Unused capacity counts towards the limit of a
/// process's data segment.
const LARGE_BYTES: usize = 1 << 20;
/// The allocator gives a longer buffer pages of its own, so moving it would close no holes.
pub(crate) const MAX_RELOCATED_BYTES: usize = 512 << 10;

/// Makes room for `additional` bytes.
#[inline]
pub(crate) fn reserve(buffer: &mut Vec<u8>, additional: usize) {
    if buffer.capacity() - buffer.len() < additional {
        match buffer.len() < LARGE_BYTES {
            true => buffer.reserve(additional),
            false => buffer.reserve_exact(additional.max(buffer.len() / 8)),
        }
    }
}

/// The memory of a vector's unused capacity.
#[inline]
pub fn spare_bytes<T>(buffer: &Vec<T>) -> usize {
    (buffer.capacity() - buffer.len()) * size_of::<T>()
}

/// Frees memory if most of a vector is unused. The gap between the two factors keeps repeated calls cheap.
pub fn shrink<T>(buffer: &mut Vec<T>) {
    if buffer.capacity() > 4 * buffer.len() {
        buffer.shrink_to(2 * buffer.len());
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

/// Joins groups of parts in one allocation. Converting a `Vec` would take a second one.
#[inline]
pub(crate) fn join(groups: &[&[&[u8]]]) -> Arc<[u8]> {
    if let [[only]] = groups {
        return Arc::from(*only);
    }
    let parts = || groups.iter().copied().flatten();
    let mut bytes: Arc<[u8]> = std::iter::repeat_n(0, parts().map(|part| part.len()).sum()).collect();
    let mut rest = Arc::get_mut(&mut bytes).expect("a new buffer is not shared");
    for part in parts() {
        rest.split_off_mut(..part.len()).expect("there is room for all parts").copy_from_slice(part);
    }
    bytes
}

/// A copy of `bytes`, unless they are [too long](MAX_RELOCATED_BYTES).
pub(crate) fn relocated(bytes: &[u8]) -> Option<Arc<[u8]>> {
    (bytes.len() <= MAX_RELOCATED_BYTES).then(|| bytes.into())
}

/// Moves `bytes` to a new allocation, unless they are shared or too long.
pub(crate) fn relocate(bytes: &mut Arc<[u8]>) {
    if let Some(copy) = Arc::get_mut(bytes).and_then(|it| relocated(it)) {
        *bytes = copy;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_buffer_doubles_below_a_mebibyte_and_then_grows_by_an_eighth() {
        const MIB: usize = 1 << 20;
        for (length, additional, capacity) in
            [(MIB - 1, 1, 2 * MIB - 2), (MIB, 0, MIB), (MIB, 1, MIB / 8 * 9), (MIB, MIB, 2 * MIB)]
        {
            let mut buffer = vec![0; length];
            reserve(&mut buffer, additional);
            assert_eq!(buffer.capacity(), capacity, "{length} + {additional}");
        }
    }

    #[test]
    fn only_short_bytes_that_are_not_shared_are_relocated() {
        for (length, is_shared, moves) in [(512 << 10, false, true), ((512 << 10) + 1, false, false), (1, true, false)]
        {
            let mut bytes: Arc<[u8]> = vec![0; length].into();
            let (before, _other) = (bytes.as_ptr(), is_shared.then(|| Arc::clone(&bytes)));
            relocate(&mut bytes);
            assert_eq!(bytes.as_ptr() != before, moves, "{length}");
        }
    }
}
