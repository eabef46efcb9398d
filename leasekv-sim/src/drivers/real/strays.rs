//! Finds processes that a replica has started and that have left its process group.
//!
//! For example, a wrapper script that calls `timeout` or `setsid` moves the real replica to another process group.
//! Signals to the original group then miss it. So each replica gets a *tag*: an environment variable with a unique
//! value, which its descendants inherit. This module scans `/proc` for that tag.
//!
//! An unrelated process must never be signalled, even if it reuses a PID. So the scan first opens a pidfd, then checks
//! the tag, and then signals through the pidfd.
//!
//! Limits: a process that leaves its group *and* clears its environment is not found. On systems without Linux's
//! `/proc`, no process is found.

use std::fmt;
use std::thread;
use std::time::{Duration, Instant, SystemTime};

use rustix::process::{Pid, Signal};

use leasekv::id::Id;

/// The environment variable that tags a replica's processes, so that the simulator can find them.
pub(crate) const VARIABLE: &str = "LEASEKV_REPLICA";

/// The maximum number of searches for processes to kill. More than one is needed, because a process may start another
/// one during a search.
const ROUNDS: usize = 20;
/// The polling interval while waiting for processes to exit.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A unique tag in the environment of a replica's processes, of the form `SIMULATOR-RUN-REPLICA-RESTARTS`. The shorter
/// tags `SIMULATOR-RUN` and `SIMULATOR` match all processes of a run or of a simulator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ProcessTag(String);

impl ProcessTag {
    /// Creates the tag that identifies all processes started by this simulator. It consists of our PID and the time.
    pub(crate) fn new() -> ProcessTag {
        let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
        let nanoseconds = now.unwrap_or_default().as_nanos();
        ProcessTag(format!("{}-{nanoseconds}", std::process::id()))
    }

    /// Parses a process tag that was passed as a command-line argument. Returns `None` if the text is malformed.
    pub(crate) fn parse(text: &str) -> Option<ProcessTag> {
        let proper = |c: char| c.is_ascii_digit() || c == '-';
        (text.contains('-') && text.chars().all(proper)).then(|| ProcessTag(text.to_owned()))
    }

    /// Returns the tag for one run's processes: the simulator's tag (`self`), followed by the run's number.
    pub(crate) fn for_run(&self, number: u32) -> ProcessTag {
        ProcessTag(format!("{self}-{number}"))
    }

    /// Extends a run's tag (`self`) to the tag that identifies one replica's processes. `restarts` is the number of
    /// times that the replica has been restarted.
    pub(crate) fn for_replica(&self, own: Id, restarts: u32) -> ProcessTag {
        ProcessTag(format!("{self}-{own}-{restarts}"))
    }

    /// Whether a process has this tag in its `environment` (from `/proc/PID/environ`). A prefix is enough: `1-2`
    /// matches a process tagged `1-2-3`.
    #[cfg(any(test, target_os = "linux"))]
    fn is_in(&self, environment: &[u8]) -> bool {
        let wanted = format!("{VARIABLE}={self}");
        environment.split(|byte| *byte == 0).any(|variable| {
            variable.strip_prefix(wanted.as_bytes()).is_some_and(|rest| rest.is_empty() || rest[0] == b'-')
        })
    }
}

impl fmt::Display for ProcessTag {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Kills all processes with the tag `tag` in their environment, including those that they start in the meantime.
pub(crate) fn kill(tag: &ProcessTag) {
    for _ in 0..ROUNDS {
        if signal(tag, Signal::KILL, None) == 0 {
            return;
        }
    }
}

/// Ends all processes that have `tag` in their environment: sends SIGTERM, waits up to `grace`, then sends SIGKILL.
/// The process group `group` gets no SIGTERM, because the caller has already sent one.
pub(crate) fn terminate(tag: &ProcessTag, group: Pid, grace: Duration) {
    let begin = Instant::now();
    signal(tag, Signal::TERM, Some(group));
    // `signal` returns how many processes it reached. SIGCONT is harmless, so use it to see whether any are left.
    while signal(tag, Signal::CONT, None) > 0 && begin.elapsed() < grace {
        thread::sleep(POLL_INTERVAL);
    }
    kill(tag);
}

/// Sends a signal to all processes tagged with `tag`, except those in the process group `except`. Returns the number
/// of processes that got the signal.
#[cfg(target_os = "linux")]
pub(crate) fn signal(tag: &ProcessTag, signal: Signal, except: Option<Pid>) -> usize {
    use rustix::process::{PidfdFlags, getpgid, pidfd_open, pidfd_send_signal};

    let Ok(entries) = std::fs::read_dir("/proc") else {
        return 0;
    };
    let reached = |entry: std::fs::DirEntry| -> Option<()> {
        let pid = Pid::from_raw(entry.file_name().to_str()?.parse().ok()?)?;
        let process = pidfd_open(pid, PidfdFlags::empty()).ok()?;
        let environment = std::fs::read(entry.path().join("environ")).ok()?;
        let is_stray = tag.is_in(&environment) && except.is_none_or(|group| getpgid(Some(pid)) != Ok(group));
        is_stray.then(|| pidfd_send_signal(process, signal).ok())?
    };
    entries.flatten().filter_map(reached).count()
}

/// Does nothing and returns 0, because finding a replica's processes requires Linux's `/proc`.
#[cfg(not(target_os = "linux"))]
pub fn signal(_: &ProcessTag, _: Signal, _: Option<Pid>) -> usize {
    0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mark_is_found_in_its_own_processes_and_in_no_others() {
        let simulator = ProcessTag("12-345".to_owned());
        let run = simulator.for_run(6);
        let environment = |mark: &ProcessTag| format!("HOME=/\0{VARIABLE}={mark}\0X={VARIABLE}=7-7\0");
        let replica = environment(&run.for_replica(Id(1), 0));
        for mark in [&simulator, &run, &run.for_replica(Id(1), 0)] {
            assert!(mark.is_in(replica.as_bytes()), "{mark}");
        }
        for other in ["2-345", "12-34", "12-345-61", "12-345-6-0001-1", "7-7"] {
            assert!(!ProcessTag(other.to_owned()).is_in(replica.as_bytes()), "{other}");
        }
        assert!(!simulator.is_in(b""));
    }

    #[test]
    fn only_a_mark_is_read_as_one() {
        let mark = ProcessTag::new();
        assert_eq!(ProcessTag::parse(&mark.to_string()), Some(mark));
        assert_eq!(ProcessTag::parse(""), None);
        assert_eq!(ProcessTag::parse("x-1"), None);
    }
}
