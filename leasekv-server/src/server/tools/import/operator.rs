//! How the operator tells an import that follows to finish: with SIGUSR1, or with Enter at a terminal.

use std::io::{self, IsTerminal};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use signal_hook::consts::SIGUSR1;

pub(super) struct Operator {
    is_signalled: Arc<AtomicBool>,
}

impl Operator {
    /// From now on, the signal no longer ends the process.
    pub(super) fn listen() -> Result<Operator, String> {
        let is_signalled = Arc::default();
        let registered = signal_hook::flag::register(SIGUSR1, Arc::clone(&is_signalled));
        registered.map(|_| Operator { is_signalled }).map_err(|error| format!("cannot handle SIGUSR1: {error}"))
    }

    /// Says what to do next. Lines that were typed before do not count.
    pub(super) fn prompt() -> String {
        take_lines();
        let enter = if has_terminal() { "press Enter, or " } else { "" };
        let command = match std::process::id() {
            // Outside of its container, that number means another process.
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

/// A process in the background would be stopped if it read from its terminal.
fn has_terminal() -> bool {
    let is_background = rustix::termios::tcgetpgrp(io::stdin()).is_ok_and(|group| group != rustix::process::getpgrp());
    io::stdin().is_terminal() && !is_background
}

/// Reads what was typed, without waiting. Returns whether it has the end of a line.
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
