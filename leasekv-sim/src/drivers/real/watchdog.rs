//! The watchdog: a second process that kills the replicas if the simulator was killed.
//!
//! The watchdog is the simulator's own program, started with [`ARGUMENT`]. It receives each replica's process group
//! through a pipe. The pipe closes when the simulator ends, for whatever reason. Then the watchdog:
//! - kills the process groups that are still on its list
//! - kills all processes that have this simulator's tag in their environment ([`crate::drivers::real::strays`])
//! - removes the replicas' temporary directories
//!
//! The process has a name of its own, so that a user who kills the simulator by name does not kill the watchdog as
//! well.
//!
//! The kernel also sends each replica a signal when the simulator dies ([`crate::drivers::real::guard`]). That is not
//! enough: if the replica is a wrapper script, its children get no signal.
//!
//! The watchdog must do nothing but this cleanup, and must exit afterwards.

use std::io::{Read, Write};
use std::os::fd::OwnedFd;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::{collections::HashSet, io};

use rustix::process::{Pid, Signal};

use super::directories;
use super::strays::{self, Mark};

/// The command-line flag that starts this program as the watchdog. It is followed by the tag that identifies the
/// simulator's processes.
pub const ARGUMENT: &str = "--watch-replica-groups";

/// The watchdog's process name. Tools such as `ps` may show only the first fifteen characters.
const NAME: &std::ffi::CStr = c"replica-watchdog";

/// The maximum number of process groups that the watchdog tracks; it ignores further ones. This is enough for the
/// largest case: 32 parallel runs with 21 groups each.
const MAX_GROUPS: usize = 1_000;

/// A message to the watchdog about a process group. It is sent as a record of five bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Word {
    /// The process group has started. The watchdog must kill it if the simulator dies.
    Watch = b'+' as isize,
    /// The process group has exited, and need not be killed.
    Forget = b'-' as isize,
}

const RECORD_BYTES: usize = 5;

/// Encodes a message to the watchdog. The result is short enough for an atomic write to a pipe. This function must not
/// allocate, because it runs between fork and exec.
pub fn record(word: Word, group: i32) -> [u8; RECORD_BYTES] {
    let [a, b, c, d] = group.to_le_bytes();
    [word as u8, a, b, c, d]
}

/// A handle to the watchdog, the process that kills the replicas if the simulator dies.
#[derive(Debug)]
pub struct Watchdog {
    /// The pipe to the watchdog. Closing it makes the watchdog exit.
    pipe: Option<Arc<OwnedFd>>,
    child: Child,
    mark: Mark,
    runs: AtomicU32,
}

impl Watchdog {
    /// Starts a watchdog from the simulator's own program, and waits until it is ready.
    ///
    /// # Errors
    ///
    /// If the watchdog does not start.
    pub fn start(simulator: &Path) -> io::Result<Watchdog> {
        let mark = Mark::new();
        let mut child = Command::new(simulator)
            .arg0(NAME.to_string_lossy().as_ref())
            .arg(ARGUMENT)
            .arg(mark.to_string())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()?;
        let (Some(pipe), Some(mut ready)) = (child.stdin.take(), child.stdout.take()) else {
            return Err(io::Error::other("no pipe to the watchdog"));
        };
        let watchdog = Watchdog {
            pipe: Some(Arc::new(OwnedFd::from(pipe))),
            child,
            mark,
            runs: AtomicU32::new(0),
        };
        ready.read_exact(&mut [0])?;
        Ok(watchdog)
    }

    /// Returns the pipe to the watchdog. Each new replica process reports its process group through it.
    pub fn pipe(&self) -> Option<Arc<OwnedFd>> {
        self.pipe.clone()
    }

    /// Returns the tag that identifies this simulator's replica processes. They carry it in an environment variable.
    pub fn mark(&self) -> &Mark {
        &self.mark
    }

    /// Creates a tag to put in the environment of a new run's processes. The tags of all runs share a prefix, which the
    /// watchdog searches for.
    pub fn mark_of_next_run(&self) -> Mark {
        self.mark.run(self.runs.fetch_add(1, Ordering::Relaxed))
    }

    /// Tells the watchdog that a process group is gone, and need not be killed.
    pub fn forget(&self, group: Pid) {
        if let Some(pipe) = &self.pipe {
            // Ignore an error: it only means that the watchdog has exited.
            let _ = rustix::io::write(pipe, &record(Word::Forget, group.as_raw_nonzero().get()));
        }
    }
}

impl Drop for Watchdog {
    fn drop(&mut self) {
        // Closing the pipe ends the watchdog.
        self.pipe = None;
        let _ = self.child.wait();
    }
}

/// Runs the watchdog: waits until the simulator closes the pipe, and then kills the remaining replicas. Also kills all
/// processes that have `mark` in their environment.
///
/// # Errors
///
/// If the watchdog cannot report that it is ready.
pub fn watch(mark: Option<&Mark>) -> io::Result<()> {
    #[cfg(target_os = "linux")]
    let _ = rustix::thread::set_name(NAME);
    // Start a new session, so that signals to the simulator's group or session do not reach the watchdog. This fails,
    // harmlessly, if the watchdog already leads a process group, as when it is started from a shell.
    let _ = rustix::process::setsid();
    let mut stdout = io::stdout().lock();
    stdout.write_all(b"!")?;
    stdout.flush()?;
    for group in listen(&mut io::stdin().lock()) {
        let _ = rustix::process::kill_process_group(group, Signal::KILL);
    }
    if let Some(mark) = mark {
        strays::kill(mark);
        // Ignore an error: usually the simulator has not created this directory.
        let _ = std::fs::remove_dir_all(directories::all_of(mark));
    }
    Ok(())
}

#[cfg(test)]
impl Watchdog {
    /// Returns a dummy watchdog, and a pipe from which a test can read the messages sent to it.
    pub(crate) fn stand_in() -> (Watchdog, OwnedFd) {
        let (told, pipe) = rustix::pipe::pipe().unwrap();
        let watchdog = Watchdog {
            pipe: Some(Arc::new(pipe)),
            child: Command::new("true").spawn().unwrap(),
            mark: Mark::new(),
            runs: AtomicU32::new(0),
        };
        (watchdog, told)
    }

    /// Reads watchdog messages from a pipe until it closes. Returns the process groups that a watchdog would then kill.
    pub(crate) fn groups_left(told: OwnedFd) -> HashSet<Pid> {
        listen(&mut std::fs::File::from(told))
    }
}

/// Reads messages until the pipe closes. Returns the remaining process groups.
fn listen(pipe: &mut impl Read) -> HashSet<Pid> {
    let mut groups = HashSet::new();
    let mut bytes = [0; RECORD_BYTES];
    while pipe.read_exact(&mut bytes).is_ok() {
        let [word, a, b, c, d] = bytes;
        // Ignore group IDs below 2, which are special to `kill`. For example, group 1 would mean all processes.
        let group = Some(i32::from_le_bytes([a, b, c, d])).filter(|&group| group > 1);
        let group = group.and_then(Pid::from_raw);
        match (word, group) {
            (b'+', Some(group)) if groups.len() < MAX_GROUPS => {
                groups.insert(group);
            }
            (b'-', Some(group)) => {
                groups.remove(&group);
            }
            _ => {}
        }
    }
    groups
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn groups_that_nobody_reported_gone_are_left() {
        let left = |words: &[(Word, i32)]| -> Vec<i32> {
            let bytes: Vec<u8> = words
                .iter()
                .flat_map(|&(word, group)| record(word, group))
                .collect();
            listen(&mut &bytes[..])
                .into_iter()
                .map(|pid| pid.as_raw_nonzero().get())
                .collect()
        };
        use Word::{Forget, Watch};
        assert_eq!(left(&[]), Vec::<i32>::new());
        assert_eq!(left(&[(Watch, 70), (Watch, 80), (Forget, 70)]), [80]);
        assert_eq!(
            left(&[(Watch, 0), (Watch, 1), (Watch, -5)]),
            Vec::<i32>::new()
        );
    }
}
