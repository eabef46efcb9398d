//! Manages a replica's process, from its start until it and all its descendants are gone.
//!
//! A descendant that leaves the process group is found by an inherited environment variable. It is missed if it clears
//! its environment, or if the system has no `/proc`.

use std::io;
use std::os::unix::process::ExitStatusExt;
use std::process::{Child, Command, ExitStatus};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process_group, waitid};

use super::guard::guard;
use super::reading::{PipeState, Reader};
use super::strays::{self, ProcessTag};
use super::watchdog::Watchdog;
use crate::world::interface::Input;

/// The time that a replica has to exit after SIGTERM, before it gets SIGKILL.
pub(super) const GRACE_PERIOD: Duration = Duration::from_millis(500);
/// How long to wait for a dead replica's remaining output. EOF may never come, because a surviving descendant can keep
/// the pipes open.
pub(super) const DRAIN_TIMEOUT: Duration = Duration::from_millis(200);

/// A replica's process, tracked from its start until the cleanup after its exit.
#[derive(Debug)]
pub(super) struct ReplicaProcess {
    child: Child,
    /// The process group that the child leads.
    group: Pid,
    /// A unique tag, set as an environment variable. Descendants inherit it, which lets the simulator find them.
    tag: ProcessTag,
    phase: Phase,
    output: PipeState,
    /// The cleanup thread, which kills any descendants that have left the process group. `None` until the replica is
    /// stopped or dies.
    cleanup: Option<JoinHandle<()>>,
}

#[derive(Clone, Copy, Debug)]
enum Phase {
    Running,
    /// The process got SIGTERM at the given time, and has not exited yet.
    Terminating(Instant),
    /// The process got SIGKILL with no SIGTERM first, and has not exited yet.
    Killed,
    /// The process exited on its own at the given time. Some of its output may still be unread.
    Draining(Instant),
    /// The final phase: the process has exited, and no longer needs to be polled.
    Over,
}

/// A report on how a replica's process has ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ExitEvent {
    /// The process has exited by itself, with this status.
    Exited(i32),
    /// The process has ended without an exit status, for example by a signal. Contains the reason.
    Died(String),
    /// The last lines that the process printed on stderr, if any. Reported after its end.
    LastWords(Vec<String>),
    /// The process was asked to exit, did not do so in time, and was killed.
    HadToBeKilled,
}

impl ExitEvent {
    /// The event for a process that has ended by itself.
    pub(in crate::drivers) fn of(status: ExitStatus) -> ExitEvent {
        match (status.code(), status.signal()) {
            (Some(code), _) => ExitEvent::Exited(code),
            (None, Some(signal)) => ExitEvent::Died(match signal_hook::low_level::signal_name(signal) {
                Some(name) => format!("killed by signal {signal} ({name})"),
                None => format!("killed by signal {signal}"),
            }),
            (None, None) => ExitEvent::Died("ended".to_owned()),
        }
    }

    /// The input that reports this event of `replica` to the simulation.
    pub(in crate::drivers) fn into_input<'a, P>(self, replica: usize) -> Input<'a, P> {
        match self {
            ExitEvent::Exited(code) => Input::Exited(replica, code),
            ExitEvent::Died(how) => Input::Died(replica, how),
            ExitEvent::LastWords(words) => Input::StderrTail(replica, words),
            ExitEvent::HadToBeKilled => Input::HadToBeKilled(replica),
        }
    }
}

impl ReplicaProcess {
    /// Starts the process. The caller must then call [`read_output`](Self::read_output) to read its output.
    pub(super) fn spawn(mut command: Command, tag: ProcessTag, watchdog: &Watchdog) -> io::Result<ReplicaProcess> {
        command.env(strays::VARIABLE, tag.to_string());
        guard(&mut command, watchdog.pipe());
        let child = command.spawn()?;
        let group = i32::try_from(child.id()).ok().and_then(Pid::from_raw);
        let group = group.ok_or_else(|| io::Error::other("a process without an ID"))?;
        Ok(ReplicaProcess { child, group, tag, phase: Phase::Running, output: PipeState::default(), cleanup: None })
    }

    /// Begins to read the output of the process.
    pub(super) fn read_output(&mut self, reader: &Reader) -> io::Result<()> {
        if let Some(stdout) = self.child.stdout.take() {
            reader.start("stdout", stdout, &self.output)?;
        }
        if let Some(stderr) = self.child.stderr.take() {
            reader.start("stderr", stderr, &self.output)?;
        }
        Ok(())
    }

    pub(super) fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Sends SIGTERM to the process group. If the process does not exit in time, [`poll`](Self::poll) kills
    /// it. Descendants outside the group get no signal.
    ///
    /// If the process is no longer running, this sends nothing and returns `false`.
    pub(super) fn terminate(&mut self, now: Instant) -> bool {
        let can_be_stopped = self.can_be_stopped();
        if can_be_stopped {
            self.signal(Signal::TERM);
            // A paused process receives SIGTERM only when it continues.
            self.signal(Signal::CONT);
            self.phase = Phase::Terminating(now);
        }
        can_be_stopped
    }

    /// Sends SIGTERM to the process group, and also stops any descendants that have left the group.
    pub(super) fn terminate_all(&mut self, now: Instant) {
        if self.terminate(now) {
            let (tag, group) = (self.tag.clone(), self.group);
            self.cleanup = in_background(move || strays::terminate(&tag, group, GRACE_PERIOD));
        }
    }

    /// Kills the process immediately, unless it has already ended by itself.
    pub(super) fn kill(&mut self) {
        if self.can_be_stopped() {
            self.signal(Signal::KILL);
            self.phase = Phase::Killed;
            self.kill_strays();
        }
    }

    fn can_be_stopped(&self) -> bool {
        self.is_running() && !self.is_dead()
    }

    fn kill_strays(&mut self) {
        let tag = self.tag.clone();
        self.cleanup = in_background(move || strays::kill(&tag));
    }

    /// Whether the process was alive at the last check, and has not been sent SIGTERM or SIGKILL.
    pub(super) fn is_running(&self) -> bool {
        matches!(self.phase, Phase::Running)
    }

    /// Whether the process and all known descendants are gone.
    pub(super) fn has_exited(&self) -> bool {
        let is_cleaning_up = self.cleanup.as_ref().is_some_and(|hunt| !hunt.is_finished());
        matches!(self.phase, Phase::Over) && !is_cleaning_up
    }

    /// Whether more output may arrive.
    pub(super) fn may_have_output(&self) -> bool {
        self.output.may_have_output()
    }

    /// Polls the process, and reports if it has ended. A crash is reported in two parts: the end at once, and
    /// `LastWords` when the remaining output has been read.
    pub(super) fn poll(&mut self, now: Instant, watchdog: &Watchdog) -> Vec<ExitEvent> {
        let mut endings = Vec::new();
        let ended = match self.phase {
            Phase::Running | Phase::Terminating(_) | Phase::Killed => self.reap_if_dead(watchdog),
            Phase::Draining(_) | Phase::Over => None,
        };
        match (self.phase, ended) {
            (Phase::Running, Some(status)) => {
                endings.push(ExitEvent::of(status));
                self.phase = Phase::Draining(now);
                self.kill_strays();
            }
            (phase, Some(status)) => {
                // Report a process that did not exit after SIGTERM and had to be killed. Use the exit status to tell,
                // because the SIGKILL may have come from another thread.
                let was_killed = status.signal() == Some(Signal::KILL.as_raw());
                if was_killed && matches!(phase, Phase::Terminating(_)) {
                    endings.push(ExitEvent::HadToBeKilled);
                }
                self.phase = Phase::Over;
            }
            (Phase::Terminating(since), None) if now.saturating_duration_since(since) >= GRACE_PERIOD => {
                self.signal(Signal::KILL);
            }
            (_, None) => {}
        }
        if let Phase::Draining(since) = self.phase
            && (!self.may_have_output() || now.saturating_duration_since(since) >= DRAIN_TIMEOUT)
        {
            endings.push(ExitEvent::LastWords(self.output.stderr_tail()));
            self.phase = Phase::Over;
        }
        endings
    }

    pub(super) fn signal(&self, signal: Signal) {
        // This cannot hit an unrelated process: the child is not reaped yet, so the group's ID is still reserved.
        let _ = kill_process_group(self.group, signal);
    }

    /// Whether the child has died. This does not reap it.
    pub(super) fn is_dead(&self) -> bool {
        let options = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
        !matches!(waitid(WaitId::Pid(self.group), options), Ok(None))
    }

    /// If the child has died, kills the rest of its process group and reaps the child.
    fn reap_if_dead(&mut self, watchdog: &Watchdog) -> Option<ExitStatus> {
        // Kill the group before reaping the child. After reaping, the group's ID might belong to unrelated processes.
        if !self.is_dead() {
            return None;
        }
        self.signal(Signal::KILL);
        let status = self.child.wait().ok()?;
        watchdog.forget(self.group);
        Some(status)
    }
}

/// Runs a search for leftover processes on its own thread, so that it does not hold up message routing. If the thread
/// cannot be started, the cleanup at the end of the run finds those processes.
fn in_background(work: impl FnOnce() + Send + 'static) -> Option<JoinHandle<()>> {
    let started = thread::Builder::new().name("strays".to_owned()).spawn(work);
    started.ok()
}
