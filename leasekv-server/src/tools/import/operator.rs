//! Receives the operator's request to finish `import --follow`: the signal SIGUSR1, or Enter at a terminal.
//!
//! `--follow` keeps copying changed keys from the *source* Redis until this request arrives.

use std::io::{self, IsTerminal};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use signal_hook::consts::SIGUSR1;

pub(super) struct Operator {
    is_signalled: Arc<AtomicBool>,
}

impl Operator {
    /// Installs the handler for SIGUSR1, which would otherwise terminate the process.
    pub(super) fn listen() -> Result<Operator, String> {
        let is_signalled = Arc::default();
        let registered = signal_hook::flag::register(SIGUSR1, Arc::clone(&is_signalled));
        registered.map(|_| Operator { is_signalled }).map_err(|error| format!("cannot handle SIGUSR1: {error}"))
    }

    /// Returns the instructions for finishing. Discards earlier input, so that a stray Enter does not count as a
    /// request.
    pub(super) fn prompt() -> String {
        take_lines();
        let enter = if has_terminal() { "press Enter, or " } else { "" };
        let command = match std::process::id() {
            // PID 1 means that we run in a container. On the host, `kill -USR1 1` would signal a different process.
            1 => "docker kill -s USR1 CONTAINER".to_owned(),
            id => format!("kill -USR1 {id}"),
        };
        format!("Stop all clients that write to the source. Then {enter}run: {command}")
    }

    /// Whether the operator has asked since the last call.
    pub(super) fn wants_to_finish(&self) -> bool {
        take_lines() | self.is_signalled.swap(false, Ordering::Relaxed)
    }
}

/// Whether stdin is a terminal that we may read. A background process would be stopped if it read from its terminal.
fn has_terminal() -> bool {
    let is_background = rustix::termios::tcgetpgrp(io::stdin()).is_ok_and(|group| group != rustix::process::getpgrp());
    io::stdin().is_terminal() && !is_background
}

/// Consumes the pending terminal input without blocking. Returns whether it contained a line ending.
fn take_lines() -> bool {
    let (input, mut typed, mut has_line) = (io::stdin(), [0; 1_024], false);
    while has_terminal()
        && poll(&mut [PollFd::new(&input, PollFlags::IN)], Some(&Timespec::default())) == Ok(1)
        && let Ok(count @ 1..) = rustix::io::read(&input, &mut typed)
    {
        has_line |= typed[..count].iter().any(|byte| matches!(byte, b'\n' | b'\r'));
    }
    has_line
}
