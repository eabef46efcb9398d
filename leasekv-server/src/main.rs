//! The program `leasekv-server`. The library's module `program` has all but its allocator.

use std::alloc::System;
use std::process::ExitCode;
use std::time::Duration;

use allocator::Allocator;

mod allocator;

/// Lua allocates through it, too. AddressSanitizer sees only the blocks of the system's allocator.
#[cfg_attr(not(sanitized), global_allocator)]
#[cfg_attr(sanitized, allow(dead_code))]
static ALLOCATOR: Allocator<System> = Allocator(System);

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
