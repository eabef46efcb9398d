//! The program's allocator: mimalloc for short blocks, and the C library for long ones.
//!
//! Unlike glibc, mimalloc can return the memory of short blocks to the system without locking the heap. But it never unmaps
//! the *arenas* that hold them, and `ulimit` counts those. So a long block gets a mapping of its own, which freeing unmaps.
//!
//! mimalloc must not make these mappings. It puts each at a new address, and keeps 32 KiB of its page map for that address
//! forever. It also maps 4 MiB for a single block of 80 to 512 KiB, which would count against the request that needs it.
//!
//! The arenas may take the whole limit although much of them is free, and a follower cannot refuse an entry. So a long block
//! goes into an arena if it cannot be mapped.

#![allow(unsafe_code)]

use std::alloc::{GlobalAlloc, Layout};
use std::ptr;

use mimalloc::MiMalloc;
use mimalloc::sys::mi_any_heap_contains;

// SAFETY: `allocator.c` defines it as a `size_t`, and changes it only before `main`.
unsafe extern "C" {
    safe static leasekv_max_short_bytes: usize;
}

/// The field is the C library's allocator. Tests replace it by one that fails.
pub(crate) struct Allocator<C>(pub C);

fn is_long(bytes: usize) -> bool {
    bytes > leasekv_max_short_bytes
}

/// Whether `block`, of `bytes`, is from the C library.
fn is_mapped(block: *mut u8, bytes: usize) -> bool {
    // SAFETY: The function takes any address.
    is_long(bytes) && !unsafe { mi_any_heap_contains(block.cast()) }
}

/// Calls `map` for a long block, and `in_arena` for a short one or if that fails.
#[inline]
fn allocate(bytes: usize, map: impl FnOnce() -> *mut u8, in_arena: impl FnOnce() -> *mut u8) -> *mut u8 {
    let block = if is_long(bytes) { map() } else { ptr::null_mut() };
    if block.is_null() { in_arena() } else { block }
}

// SAFETY: Each block goes back to the allocator that it came from, because the C library has only long ones. An attempt that
// fails changes nothing.
unsafe impl<C: GlobalAlloc> GlobalAlloc for Allocator<C> {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        allocate(layout.size(), || unsafe { self.0.alloc(layout) }, || unsafe { MiMalloc.alloc(layout) })
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        allocate(layout.size(), || unsafe { self.0.alloc_zeroed(layout) }, || unsafe { MiMalloc.alloc_zeroed(layout) })
    }

    unsafe fn realloc(&self, block: *mut u8, layout: Layout, new_size: usize) -> *mut u8 {
        let new_layout = unsafe { Layout::from_size_align_unchecked(new_size, layout.align()) };
        let move_to = |new: *mut u8| unsafe {
            if !new.is_null() {
                ptr::copy_nonoverlapping(block, new, layout.size().min(new_size));
                self.dealloc(block, layout);
            }
            new
        };
        match is_mapped(block, layout.size()) {
            true => allocate(
                new_size,
                || unsafe { self.0.realloc(block, layout, new_size) },
                || move_to(unsafe { MiMalloc.alloc(new_layout) }),
            ),
            false => allocate(
                new_size,
                || move_to(unsafe { self.0.alloc(new_layout) }),
                || unsafe { MiMalloc.realloc(block, layout, new_size) },
            ),
        }
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        match is_mapped(block, layout.size()) {
            true => unsafe { self.0.dealloc(block, layout) },
            false => unsafe { MiMalloc.dealloc(block, layout) },
        }
    }
}

#[cfg(test)]
mod tests {
    use std::alloc::System;
    use std::cell::Cell;
    use std::slice;

    use super::*;

    /// The C library, in a process whose address space the test can declare full.
    #[derive(Default)]
    struct Mappings {
        is_full: Cell<bool>,
        bytes: Cell<usize>,
    }

    impl Mappings {
        fn map(&self, old_bytes: usize, new_bytes: usize, call: impl FnOnce() -> *mut u8) -> *mut u8 {
            if self.is_full.get() {
                return ptr::null_mut();
            }
            self.bytes.update(|bytes| bytes + new_bytes - old_bytes);
            call()
        }
    }

    unsafe impl GlobalAlloc for Mappings {
        unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
            self.map(0, layout.size(), || unsafe { System.alloc(layout) })
        }

        unsafe fn realloc(&self, block: *mut u8, layout: Layout, new_size: usize) -> *mut u8 {
            self.map(layout.size(), new_size, || unsafe { System.realloc(block, layout, new_size) })
        }

        unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
            self.bytes.update(|bytes| bytes - layout.size());
            unsafe { System.dealloc(block, layout) }
        }
    }

    #[test]
    fn a_block_keeps_its_contents_and_is_mapped_only_while_it_is_long_and_there_is_room() {
        let longest_short = leasekv_max_short_bytes;
        let states = [(longest_short, false), (longest_short + 1, false), (longest_short + 9_000, false)];
        let states = [states, states.map(|(bytes, _)| (bytes, true))].concat();
        let contents = Vec::from_iter(1..=251).repeat(longest_short / 200);
        let allocator = Allocator(Mappings::default());
        let layout = |bytes| Layout::array::<u8>(bytes).expect("a valid size");
        let mapped_bytes = |(bytes, is_full): (usize, bool)| if bytes == longest_short || is_full { 0 } else { bytes };
        for (first, second) in states.iter().flat_map(|first| states.iter().map(|second| (*first, *second))) {
            allocator.0.is_full.set(first.1);
            let block = unsafe { allocator.alloc(layout(first.0)) };
            assert_eq!(allocator.0.bytes.get(), mapped_bytes(first), "{first:?}");
            unsafe { block.copy_from(contents.as_ptr(), first.0) };

            allocator.0.is_full.set(second.1);
            let block = unsafe { allocator.realloc(block, layout(first.0), second.0) };
            assert_eq!(allocator.0.bytes.get(), mapped_bytes(second), "{first:?} to {second:?}");
            let kept = unsafe { slice::from_raw_parts(block, first.0.min(second.0)) };
            assert!(contents.starts_with(kept), "{first:?} to {second:?}");

            unsafe { allocator.dealloc(block, layout(second.0)) };
            assert_eq!(allocator.0.bytes.get(), 0, "{first:?} to {second:?}");
        }
    }
}
