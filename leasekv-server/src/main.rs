//! The program `leasekv-server`, with its allocator. The library's module `program` has the rest.

use std::alloc::{GlobalAlloc, Layout};
use std::process::ExitCode;
use std::sync::Mutex;
use std::time::Duration;

use mimalloc::MiMalloc;
use mimalloc::sys::mi_option_arena_max_object_size as MAX_KIB_IN_ARENA;

/// Lua allocates through it, too. Unlike glibc's, it can return memory to the system without locking the heap.
/// `allocator.c` has its early settings. AddressSanitizer sees only the blocks of the system's allocator.
#[cfg_attr(not(sanitized), global_allocator)]
#[cfg_attr(sanitized, allow(dead_code))]
static ALLOCATOR: Allocator = Allocator;

/// mimalloc, with a second attempt at an allocation that fails.
///
/// Under `ulimit`, each long block gets a mapping of its own. The *arenas*, which hold the short blocks, are never
/// unmapped. They may take the whole limit although much of them is free, and a follower cannot refuse an entry. So a
/// long block goes into an arena if it cannot be mapped.
struct Allocator;

impl Allocator {
    #[inline]
    fn attempt(allocate: impl Fn() -> *mut u8) -> *mut u8 {
        let block = allocate();
        if block.is_null() { Allocator::in_arena(allocate) } else { block }
    }

    #[cold]
    fn in_arena(allocate: impl Fn() -> *mut u8) -> *mut u8 {
        static CHANGING_OPTION: Mutex<()> = Mutex::new(());
        let (_lock, usual) = (CHANGING_OPTION.lock(), mimalloc::option_get(MAX_KIB_IN_ARENA));
        mimalloc::option_set(MAX_KIB_IN_ARENA, 1 << 20);
        let block = allocate();
        mimalloc::option_set(MAX_KIB_IN_ARENA, usual);
        block
    }
}

// SAFETY: Each method passes its arguments on. An attempt that fails changes nothing, so it can be repeated.
#[allow(unsafe_code)]
unsafe impl GlobalAlloc for Allocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        Allocator::attempt(|| unsafe { MiMalloc.alloc(layout) })
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        Allocator::attempt(|| unsafe { MiMalloc.alloc_zeroed(layout) })
    }

    unsafe fn realloc(&self, block: *mut u8, layout: Layout, new_size: usize) -> *mut u8 {
        Allocator::attempt(|| unsafe { MiMalloc.realloc(block, layout, new_size) })
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        unsafe { MiMalloc.dealloc(block, layout) }
    }
}

/// How often a server returns its free memory to the system.
const PURGE_INTERVAL: Duration = Duration::from_secs(2);

fn main() -> ExitCode {
    leasekv_server::program::main(purge_in_background)
}

/// Returns free memory to the system on a thread of its own. By default, the allocator does that while it serves an
/// allocation: never in an idle server, and in a busy one within the event loop.
fn purge_in_background() {
    const NEVER_MS: std::ffi::c_long = 3_600_000;
    let purge = || loop {
        std::thread::sleep(PURGE_INTERVAL);
        mimalloc::collect(true);
    };
    match std::thread::Builder::new().name("purge".to_owned()).spawn(purge) {
        Ok(_) => mimalloc::option_set(mimalloc::sys::mi_option_purge_delay, NEVER_MS),
        Err(error) => log::warn!("cannot start the thread that returns free memory: {error}"),
    }
}
