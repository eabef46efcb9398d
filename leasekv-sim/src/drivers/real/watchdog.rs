//! The watchdog: a second process that kills the replicas if the simulator dies.
//!
//! The watchdog runs the same executable as the simulator, with the flag [`ARGUMENT`]. It learns each
//! replica's process group through a pipe. When the simulator exits or is killed, the pipe closes, and the watchdog:
//! - kills the process groups that are still running
//! - kills all processes that have this simulator's tag in their environment ([`crate::drivers::real::strays`])
//! - removes the replicas' temporary directories
//!
//! It must do nothing else, and must exit afterwards.
//!
//! The kernel's parent-death signal ([`crate::drivers::real::guard`]) cannot replace the watchdog: if a replica is a
//! wrapper script, the signal does not reach the script's children.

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
use super::strays::{self, ProcessTag};

/// The command-line flag that starts this program as the watchdog. It is followed by the tag that identifies the
/// simulator's processes.
pub(crate) const ARGUMENT: &str = "--watch-replica-groups";

/// The watchdog's process name. It differs from the simulator's, so that killing the simulator by name spares the
/// watchdog.
const NAME: &std::ffi::CStr = c"replica-watchdog";

/// The maximum number of process groups that the watchdog tracks; further ones are ignored. Each replica is one group,
/// and the simulator allows at most 32 parallel runs of 21 replicas.
const MAX_GROUPS: usize = 1_000;

/// A message to the watchdog about a process group. It is sent as a record of five bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Operation {
    /// The process group has started. The watchdog must kill it if the simulator dies.
    Watch = b'+' as isize,
    /// The process group has exited, and need not be killed.
    Forget = b'-' as isize,
}

const RECORD_BYTES: usize = 5;

/// Encodes a message to the watchdog. The result is short enough for an atomic write to a pipe. This function must not
/// allocate, because it runs between fork and exec.
pub(crate) fn encode(operation: Operation, group: i32) -> [u8; RECORD_BYTES] {
    let [a, b, c, d] = group.to_le_bytes();
    [operation as u8, a, b, c, d]
}

/// A handle to the watchdog, the process that kills the replicas if the simulator dies.
#[derive(Debug)]
pub(crate) struct Watchdog {
    /// The pipe to the watchdog. Closing it makes the watchdog exit.
    pipe: Option<Arc<OwnedFd>>,
    child: Child,
    tag: ProcessTag,
    runs: AtomicU32,
}

impl Watchdog {
    /// Starts the watchdog process, and waits until it is ready. `simulator` is the path of the simulator's executable.
    ///
    /// # Errors
    ///
    /// If the watchdog does not start.
    pub(crate) fn start(simulator: &Path) -> io::Result<Watchdog> {
        let tag = ProcessTag::new();
        let mut child = Command::new(simulator)
            .arg0(NAME.to_string_lossy().as_ref())
            .arg(ARGUMENT)
            .arg(tag.to_string())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()?;
        let (Some(pipe), Some(mut ready)) = (child.stdin.take(), child.stdout.take()) else {
            return Err(io::Error::other("no pipe to the watchdog"));
        };
        let watchdog = Watchdog { pipe: Some(Arc::new(OwnedFd::from(pipe))), child, tag, runs: AtomicU32::new(0) };
        ready.read_exact(&mut [0])?;
        Ok(watchdog)
    }

    /// Returns the pipe to the watchdog. Each new replica process reports its process group through it.
    pub(crate) fn pipe(&self) -> Option<Arc<OwnedFd>> {
        self.pipe.clone()
    }

    /// Returns the tag that this simulator puts in its replicas' environment, so that their processes can be found
    /// later.
    pub(crate) fn tag(&self) -> &ProcessTag {
        &self.tag
    }

    /// Returns a new tag that identifies the processes of one run. It begins with the simulator's tag, so the watchdog
    /// can find the processes of all runs at once.
    pub(crate) fn next_run_tag(&self) -> ProcessTag {
        self.tag.for_run(self.runs.fetch_add(1, Ordering::Relaxed))
    }

    /// Tells the watchdog that a process group is gone, and need not be killed.
    pub(crate) fn forget(&self, group: Pid) {
        if let Some(pipe) = &self.pipe {
            // Ignore an error: it only means that the watchdog has exited.
            let _ = rustix::io::write(pipe, &encode(Operation::Forget, group.as_raw_nonzero().get()));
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

/// The main function of the watchdog process. Waits until the simulator is gone, and then kills the remaining replicas.
/// `tag` is the tag that the replicas and their children carry in their environment.
///
/// # Errors
///
/// If the watchdog cannot report that it is ready.
pub(crate) fn watch(tag: Option<&ProcessTag>) -> io::Result<()> {
    #[cfg(target_os = "linux")]
    let _ = rustix::thread::set_name(NAME);
    // Start a new session, so that signals to the simulator's group or session do not reach the watchdog. This fails,
    // harmlessly, if the watchdog already leads a process group, as when it is started from a shell.
    let _ = rustix::process::setsid();
    let mut stdout = io::stdout().lock();
    stdout.write_all(b"!")?;
    stdout.flush()?;
    for group in read_live_groups(&mut io::stdin().lock()) {
        let _ = rustix::process::kill_process_group(group, Signal::KILL);
    }
    if let Some(mark) = tag {
        strays::kill(mark);
        // Ignore an error: usually the simulator has not created this directory.
        let _ = std::fs::remove_dir_all(directories::temporary_root(mark));
    }
    Ok(())
}

#[cfg(test)]
impl Watchdog {
    /// Returns a dummy watchdog for tests, and the read end of its pipe.
    pub(crate) fn stand_in() -> (Watchdog, OwnedFd) {
        let (read_end, pipe) = rustix::pipe::pipe().unwrap();
        let watchdog = Watchdog {
            pipe: Some(Arc::new(pipe)),
            child: Command::new("true").spawn().unwrap(),
            tag: ProcessTag::new(),
            runs: AtomicU32::new(0),
        };
        (watchdog, read_end)
    }

    /// Reads a dummy watchdog's pipe to the end. Returns the process groups that a real watchdog would kill.
    pub(crate) fn groups_left(read_end: OwnedFd) -> HashSet<Pid> {
        read_live_groups(&mut std::fs::File::from(read_end))
    }
}

/// Reads messages until the pipe closes. Returns the process groups that were reported as started, but not as exited.
fn read_live_groups(pipe: &mut impl Read) -> HashSet<Pid> {
    let mut groups = HashSet::new();
    let mut bytes = [0; RECORD_BYTES];
    while pipe.read_exact(&mut bytes).is_ok() {
        let [operation, a, b, c, d] = bytes;
        // Ignore group IDs below 2, which are special to `kill`. For example, group 1 would mean all processes.
        let group = Some(i32::from_le_bytes([a, b, c, d])).filter(|&group| group > 1);
        let group = group.and_then(Pid::from_raw);
        match (operation, group) {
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
        let left = |words: &[(Operation, i32)]| -> Vec<i32> {
            let bytes: Vec<u8> = words.iter().flat_map(|&(word, group)| encode(word, group)).collect();
            read_live_groups(&mut &bytes[..]).into_iter().map(|pid| pid.as_raw_nonzero().get()).collect()
        };
        use Operation::{Forget, Watch};
        assert_eq!(left(&[]), Vec::<i32>::new());
        assert_eq!(left(&[(Watch, 70), (Watch, 80), (Forget, 70)]), [80]);
        assert_eq!(left(&[(Watch, 0), (Watch, 1), (Watch, -5)]), Vec::<i32>::new());
    }
}
