//! Finds processes that a replica has started and that have left its process group.
//!
//! For example, a wrapper script that calls `timeout` or `setsid` moves the real replica to another process group.
//! Signals to the original group then miss it. So each replica gets a *mark*: an environment variable with a unique
//! value, which its descendants inherit. This module scans `/proc` for that mark.
//!
//! An unrelated process must never be signalled, even if it reuses a PID. So the scan first opens a pidfd, then checks
//! the mark, and then signals through the pidfd.
//!
//! Limits: a process that leaves its group *and* clears its environment is not found. On systems without Linux's
//! `/proc`, no process is found.

use std::fmt;
use std::thread;
use std::time::{Duration, Instant, SystemTime};

use rustix::process::{Pid, Signal};

use leasekv::id::Id;

/// The environment variable that tags a replica's processes, so that the simulator can find them.
pub const VARIABLE: &str = "LEASEKV_REPLICA";

/// The maximum number of searches for processes to kill. More than one is needed, because a process may start another
/// one during a search.
const ROUNDS: usize = 20;
/// The polling interval while waiting for processes to exit.
const LOOK_EVERY: Duration = Duration::from_millis(20);

/// A unique tag in the environment of a replica's processes, of the form `SIMULATOR-RUN-REPLICA-RESTARTS`. The shorter
/// tags `SIMULATOR-RUN` and `SIMULATOR` match all processes of a run or of a simulator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mark(String);

impl Mark {
    /// Creates the tag that identifies all processes started by this simulator. It consists of our PID and the time.
    pub fn new() -> Mark {
        let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
        let nanoseconds = now.unwrap_or_default().as_nanos();
        Mark(format!("{}-{nanoseconds}", std::process::id()))
    }

    /// Parses a process tag that was passed as a command-line argument. Returns `None` if the text is malformed.
    pub fn read(text: &str) -> Option<Mark> {
        let proper = |c: char| c.is_ascii_digit() || c == '-';
        (text.contains('-') && text.chars().all(proper)).then(|| Mark(text.to_owned()))
    }

    /// Returns the tag for one run's processes: the simulator's tag (`self`), followed by the run's number.
    pub fn run(&self, number: u32) -> Mark {
        Mark(format!("{self}-{number}"))
    }

    /// Extends a run's tag (`self`) to the tag that identifies one replica's processes. `life` is the number of times
    /// that the replica has been restarted.
    pub fn replica(&self, own: Id, life: u32) -> Mark {
        Mark(format!("{self}-{own}-{life}"))
    }

    /// Whether a process has this tag in its `environment` (from `/proc/PID/environ`). A prefix is enough: `1-2`
    /// matches a process tagged `1-2-3`.
    #[cfg(any(test, target_os = "linux"))]
    fn is_in(&self, environment: &[u8]) -> bool {
        let wanted = format!("{VARIABLE}={self}");
        environment.split(|byte| *byte == 0).any(|variable| {
            variable
                .strip_prefix(wanted.as_bytes())
                .is_some_and(|rest| rest.is_empty() || rest[0] == b'-')
        })
    }
}

impl Default for Mark {
    fn default() -> Self {
        Mark::new()
    }
}

impl fmt::Display for Mark {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Kills all processes with the tag `mark` in their environment, including those that they start in the meantime.
pub fn kill(mark: &Mark) {
    for _ in 0..ROUNDS {
        if signal(mark, Signal::KILL, None) == 0 {
            return;
        }
    }
}

/// Ends all processes that have `mark` in their environment: sends SIGTERM, waits up to `grace`, then sends SIGKILL.
/// The process group `group` gets no SIGTERM, because the caller has already sent one.
pub fn end(mark: &Mark, group: Pid, grace: Duration) {
    let begin = Instant::now();
    signal(mark, Signal::TERM, Some(group));
    // `signal` returns how many processes it reached. SIGCONT is harmless, so use it to see whether any are left.
    while signal(mark, Signal::CONT, None) > 0 && begin.elapsed() < grace {
        thread::sleep(LOOK_EVERY);
    }
    kill(mark);
}

/// Sends a signal to all processes tagged with `mark`, except those in the process group `except`. Returns the number
/// of processes that got the signal.
#[cfg(target_os = "linux")]
pub fn signal(mark: &Mark, signal: Signal, except: Option<Pid>) -> usize {
    use rustix::process::{PidfdFlags, getpgid, pidfd_open, pidfd_send_signal};

    let Ok(entries) = std::fs::read_dir("/proc") else {
        return 0;
    };
    let reached = |entry: std::fs::DirEntry| -> Option<()> {
        let pid = Pid::from_raw(entry.file_name().to_str()?.parse().ok()?)?;
        let process = pidfd_open(pid, PidfdFlags::empty()).ok()?;
        let environment = std::fs::read(entry.path().join("environ")).ok()?;
        let is_stray =
            mark.is_in(&environment) && except.is_none_or(|group| getpgid(Some(pid)) != Ok(group));
        is_stray.then(|| pidfd_send_signal(process, signal).ok())?
    };
    entries.flatten().filter_map(reached).count()
}

/// Does nothing and returns 0, because finding a replica's processes requires Linux's `/proc`.
#[cfg(not(target_os = "linux"))]
pub fn signal(_: &Mark, _: Signal, _: Option<Pid>) -> usize {
    0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mark_is_found_in_its_own_processes_and_in_no_others() {
        let simulator = Mark("12-345".to_owned());
        let run = simulator.run(6);
        let environment = |mark: &Mark| format!("HOME=/\0{VARIABLE}={mark}\0X={VARIABLE}=7-7\0");
        let replica = environment(&run.replica(Id(1), 0));
        for mark in [&simulator, &run, &run.replica(Id(1), 0)] {
            assert!(mark.is_in(replica.as_bytes()), "{mark}");
        }
        for other in ["2-345", "12-34", "12-345-61", "12-345-6-0001-1", "7-7"] {
            assert!(!Mark(other.to_owned()).is_in(replica.as_bytes()), "{other}");
        }
        assert!(!simulator.is_in(b""));
    }

    #[test]
    fn only_a_mark_is_read_as_one() {
        let mark = Mark::new();
        assert_eq!(Mark::read(&mark.to_string()), Some(mark));
        assert_eq!(Mark::read(""), None);
        assert_eq!(Mark::read("x-1"), None);
    }
}
