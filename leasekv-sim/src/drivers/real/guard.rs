//! Prepares a replica's process between fork and exec, so that it cannot outlive the simulator.
//!
//! This is the only unsafe code of the simulator, and it must stay this small: between fork and exec a process may make
//! system calls, but must not allocate memory or take locks.

#![allow(unsafe_code)]

use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::sync::Arc;

use rustix::process::{getpid, getppid};

use super::watchdog::{Operation, encode};

/// Sets up `command` so that the child process cannot outlive the simulator. The child gets its own session and process
/// group. It registers that group with the watchdog, a process that kills the group if the simulator dies.
///
/// On Linux, the child is also killed when the thread that spawned it exits. So that thread must live as long as the
/// child is needed.
pub(crate) fn guard(command: &mut Command, watchdog: Option<Arc<OwnedFd>>) {
    let simulator = getpid();
    let prepare = move || -> io::Result<()> {
        #[cfg(target_os = "linux")]
        rustix::process::set_parent_process_death_signal(Some(rustix::process::Signal::KILL))?;
        // If the simulator has already died, the parent-death signal will never arrive. So abort here.
        if getppid() != Some(simulator) {
            return Err(io::Error::from_raw_os_error(rustix::io::Errno::SRCH.raw_os_error()));
        }
        // Put each replica in its own Unix session. Linux divides CPU time evenly among sessions, so all replicas start
        // about equally fast even on a busy machine.
        rustix::process::setsid()?;
        let group = getpid().as_raw_nonzero().get();
        if let Some(watchdog) = &watchdog {
            rustix::io::write(watchdog, &encode(Operation::Watch, group))?;
        }
        Ok(())
    };
    // SAFETY: `prepare` makes five system calls and uses only memory that was set up before the fork. It neither
    // allocates nor locks, and an `io::Error` from an OS error number owns no memory.
    unsafe {
        command.pre_exec(prepare);
    }
}
