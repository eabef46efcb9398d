//! Lets the simulator wait for Unix signals with `poll`.
//!
//! On SIGCHLD or the first stop signal (SIGINT, SIGTERM, SIGHUP), the handler only wakes the event loop. A second stop
//! signal ends the simulator immediately, even if the event loop is busy.

use std::io::{self, Read};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use signal_hook::consts::{SIGCHLD, SIGHUP, SIGINT, SIGTERM};
use signal_hook::{flag, low_level::pipe};

/// Stop signals that arrive within this time of the first count as duplicates. (The `timeout` command always signals
/// twice.) A later stop signal forces an immediate exit.
const FORCE_EXIT_AFTER: Duration = Duration::from_millis(300);

/// The signals that request a stop.
const STOP_SIGNALS: [i32; 3] = [SIGINT, SIGTERM, SIGHUP];

/// A handle through which a thread learns about Unix signals. Dropping it does not uninstall the signal handlers.
#[derive(Debug)]
pub(crate) struct Signals {
    /// A socket that becomes readable on SIGCHLD or a stop signal.
    wake: UnixStream,
    /// The number of the stop signal that has arrived, or 0 if there was none.
    stop: Arc<AtomicUsize>,
    /// Whether all runs must stop because of an error.
    cancelled: Arc<AtomicBool>,
}

impl Signals {
    /// Installs handlers for SIGCHLD and for the stop signals: SIGINT, SIGTERM and SIGHUP. A second stop signal ends
    /// the process immediately, with status 128 + signal.
    ///
    /// If the process already ignores a stop signal, as under `nohup`, that signal gets no handler.
    ///
    /// # Errors
    ///
    /// If the operating system reports an error.
    pub(crate) fn install() -> io::Result<Signals> {
        let (mut asked, asking) = UnixStream::pair()?;
        let stop = Arc::new(AtomicUsize::new(0));
        let force_exit = Arc::new(AtomicBool::new(false));
        for signal in STOP_SIGNALS.into_iter().filter(|&signal| !is_ignored(signal)) {
            flag::register_conditional_shutdown(signal, 128 + signal, Arc::clone(&force_exit))?;
            let number = usize::try_from(signal).unwrap_or(1);
            flag::register_usize(signal, Arc::clone(&stop), number)?;
            pipe::register(signal, asking.try_clone()?)?;
        }
        std::thread::Builder::new().name("signals".to_owned()).spawn(move || {
            if asked.read_exact(&mut [0]).is_ok() {
                std::thread::sleep(FORCE_EXIT_AFTER);
                force_exit.store(true, Ordering::Relaxed);
            }
        })?;
        Ok(Signals { wake: woken_by_signals()?, stop, cancelled: Arc::default() })
    }

    /// Creates a handle for another thread. Each handle has its own socket, so a signal wakes all threads.
    ///
    /// # Errors
    ///
    /// If the operating system reports an error.
    pub(crate) fn for_another_thread(&self) -> io::Result<Signals> {
        Ok(Signals { wake: woken_by_signals()?, stop: Arc::clone(&self.stop), cancelled: Arc::clone(&self.cancelled) })
    }

    /// Sets a flag that asks all threads to stop. Unlike a signal, this does not wake sleeping threads.
    pub(crate) fn cancel_all(&self) {
        self.cancelled.store(true, Ordering::Relaxed);
    }

    /// Returns a file descriptor that becomes readable after a signal.
    pub(crate) fn fd(&self) -> BorrowedFd<'_> {
        self.wake.as_fd()
    }

    /// Empties the file descriptor that [`fd`](Self::fd) returns, so that it can report the next signal.
    pub(crate) fn drain(&mut self) {
        let mut bytes = [0; 64];
        while matches!(self.wake.read(&mut bytes), Ok(count) if count > 0) {}
    }

    /// Returns the signal that asked the simulator to stop, if there was one.
    pub(crate) fn stop_signal(&self) -> Option<u8> {
        u8::try_from(self.stop.load(Ordering::Relaxed)).ok().filter(|&signal| signal != 0)
    }

    /// Whether the simulator was asked to stop.
    pub(crate) fn stop_requested(&self) -> bool {
        self.stop_signal().is_some() || self.cancelled.load(Ordering::Relaxed)
    }
}

/// Returns a socket that becomes readable on SIGCHLD, and on any stop signal that the process does not ignore.
fn woken_by_signals() -> io::Result<UnixStream> {
    let (wake, woken) = UnixStream::pair()?;
    wake.set_nonblocking(true)?;
    for signal in STOP_SIGNALS.into_iter().filter(|&signal| !is_ignored(signal)) {
        pipe::register(signal, woken.try_clone()?)?;
    }
    pipe::register(SIGCHLD, woken)?;
    Ok(wake)
}

/// Whether this process ignores the signal. Returns `false` if Linux's `/proc` is not available.
fn is_ignored(signal: i32) -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    is_ignored_in(&status, signal)
}

fn is_ignored_in(status: &str, signal: i32) -> bool {
    status
        .lines()
        .find_map(|line| line.strip_prefix("SigIgn:"))
        .and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok())
        .is_some_and(|mask| (1..=64).contains(&signal) && mask >> (signal - 1) & 1 == 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ignored_signals_are_read_from_the_mask() {
        let status = "SigBlk:\t0000000000000000\nSigIgn:\t0000000000001001\nSigCgt:\tffffffffffffffff\n";
        assert!(is_ignored_in(status, SIGHUP));
        assert!(is_ignored_in(status, 13));
        assert!(!is_ignored_in(status, SIGINT));
        assert!(!is_ignored_in("", SIGHUP));
    }
}
