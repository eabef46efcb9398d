//! Finds processes that a replica has started and that have left its process group.
//!
//! For example, a wrapper script that calls `timeout` or `setsid` puts the real replica into another group, where
//! signals to the original group do not reach it. So every replica has a mark in its environment, which all its
//! descendants inherit, and processes with the mark are found in `/proc`. No other process may ever get a signal. For
//! this reason marks are unique, and a process is signalled through a descriptor that was opened before its mark was
//! read.
//!
//! Limits: a process that leaves its group *and* clears its environment is not found. On systems without Linux's
//! `/proc`, no process is found.

use std::fmt;
use std::thread;
use std::time::{Duration, Instant, SystemTime};

use rustix::process::{Pid, Signal};

use leasekv::id::Id;

/// The environment variable that contains a replica's mark.
pub const VARIABLE: &str = "LEASEKV_REPLICA";

/// The number of searches for processes to kill. More than one is needed, because a process may start another one
/// during a search.
const ROUNDS: usize = 20;
/// The time between two searches for processes that were asked to exit.
const LOOK_EVERY: Duration = Duration::from_millis(20);

/// A unique tag in the environment of a replica's processes, by which they can be found and killed. Tags are
/// hierarchical (simulator, run, replica), so a prefix finds all processes of a run or a simulator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mark(String);

impl Mark {
    /// Creates a unique mark for the environment of all processes that this simulator starts.
    pub fn new() -> Mark {
        let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
        let nanoseconds = now.unwrap_or_default().as_nanos();
        Mark(format!("{}-{nanoseconds}", std::process::id()))
    }

    /// Parses a simulator's mark, which the watchdog gets as an argument. Returns `None` if the text cannot be a mark.
    pub fn read(text: &str) -> Option<Mark> {
        let proper = |c: char| c.is_ascii_digit() || c == '-';
        (text.contains('-') && text.chars().all(proper)).then(|| Mark(text.to_owned()))
    }

    /// Returns the mark for all processes of the simulator's run with this number.
    pub fn run(&self, number: u32) -> Mark {
        Mark(format!("{self}-{number}"))
    }

    /// Returns the mark for a replica's processes in this run. `life` is the number of the replica's earlier starts.
    pub fn replica(&self, own: Id, life: u32) -> Mark {
        Mark(format!("{self}-{own}-{life}"))
    }

    /// Whether an environment, in the format of `/proc`, contains this mark or one that begins with it.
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

/// Kills all processes with this mark in their environment, including those that they start in the meantime.
pub fn kill(mark: &Mark) {
    for _ in 0..ROUNDS {
        if signal(mark, Signal::KILL, None) == 0 {
            return;
        }
    }
}

/// Asks all processes with this mark in their environment to exit, except those in `group`, which have been asked
/// already. Returns when all of them are gone. Processes that are still there after `grace` are killed.
pub fn end(mark: &Mark, group: Pid, grace: Duration) {
    let begin = Instant::now();
    signal(mark, Signal::TERM, Some(group));
    // SIGCONT has no effect on a running process, so it can be used to count the remaining ones.
    while signal(mark, Signal::CONT, None) > 0 && begin.elapsed() < grace {
        thread::sleep(LOOK_EVERY);
    }
    kill(mark);
}

/// Sends a signal to all processes with this mark in their environment, except those in the process group `except`.
/// Returns the number of processes that got the signal.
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

/// Without Linux's `/proc`, no process can be found.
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
