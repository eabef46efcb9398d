//! Keeps the other members from considering this one failed while an expensive command blocks its event loop.
//!
//! Without this, a command that runs for longer than the election timeout would cause a failover. So once a *turn* (one
//! iteration of the event loop) has lasted for [`LONG_TURN`], a background thread takes over. It repeats the member's
//! [keep-alives](leasekv::consensus::Consensus::keep_alives): a leader's heartbeats, or a follower's empty response. It
//! also sends what is left in the buffers of the [`Links`], which are this member's outgoing connections to its peers.
//!
//! Real failures are still detected. If the process dies or freezes, the thread stops too, so the peers notice as
//! quickly as they would for an idle member. If only the event loop hangs, the thread stops sending after
//! [`hang_timeout`].
//!
//! The keep-alives do not renew the leader's lease, so safety does not depend on their timing. Turns can therefore be
//! measured with a clock that stops while the machine is suspended.
//!
//! The thread also distinguishes a long turn from a freeze of the whole process, such as a paused VM. During a long
//! turn, the thread keeps running. So if neither the thread nor the event loop has run for `LONG_FREEZE` (5 s), the
//! process was frozen. The event loop then drops the client writes that it has not yet forwarded to the leader, because
//! their clients may have timed out long ago.

use std::io;
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::{Duration, Instant};

use log::warn;

use super::links::Links;
use super::node::Node;
use super::system::{self, Pause, Repeater};
use crate::member::Batch;
use crate::member::forwarding::LONG_FREEZE;
use leasekv::consensus::Envelope;

/// A turn counts as long once it has lasted this long. The value equals the heartbeat interval.
pub(crate) const LONG_TURN: Duration = Duration::from_millis(100);
/// The time between two keep-alives.
const INTERVAL: Duration = Duration::from_millis(50);
/// The time between two attempts to send, while a link has unsent bytes and its peer is reading them.
const SENDING_INTERVAL: Duration = Duration::from_millis(2);
/// The minimum of [`hang_timeout`]. `--max-request-time` does not interrupt a single ordinary command. So if that
/// option is small, a healthy turn may take far longer than three times the option's value.
const MIN_HANG_TIMEOUT: Duration = Duration::from_secs(60);
/// How long the keep-alives go on while the event loop waits for room in the disk's queue.
const DISK_TIMEOUT: Duration = Duration::from_secs(5);

/// How long one turn may take before the member counts as hung. That is three times `--max-request-time`, because one
/// turn can contain three long operations: serving a read, applying a log entry, and a *trial*. In a trial, the leader
/// runs a new request before it logs it, to check that the request stays within the limits.
pub(crate) fn hang_timeout(max_request_time: Duration) -> Duration {
    max_request_time.saturating_mul(3).max(MIN_HANG_TIMEOUT)
}

/// The event loop's handle of the thread. The thread ends when this is dropped.
#[derive(Debug)]
pub(crate) struct KeepAlive {
    state: Arc<Mutex<State>>,
    thread: Repeater,
    hang_timeout: Duration,
}

/// Lets another thread see whether the event loop hangs.
#[derive(Debug)]
pub(crate) struct Pulse(Weak<Mutex<State>>);

impl Pulse {
    /// Whether the present turn has lasted so long that the keep-alives have ended: for [`hang_timeout`], or for
    /// `DISK_TIMEOUT` in a wait for the disk. It also works without peers.
    pub(crate) fn hangs(&self) -> bool {
        self.0.upgrade().is_some_and(|state| duty(lock(&state).turn, system::now()) == Duty::GiveUp)
    }
}

/// The state that the event loop shares with the thread.
#[derive(Debug, Default)]
struct State {
    /// The keep-alives to repeat.
    messages: Vec<Envelope<Batch>>,
    /// The present turn; `None` while the event loop waits for events.
    turn: Option<Turn>,
    /// Whether the member has peers. Without any, the thread is parked.
    has_peers: bool,
    /// When the event loop or the thread last ran, by the clock that counts suspended time. `None` while there are no
    /// peers, because the thread is then parked.
    ran_at: Option<Duration>,
    /// Whether the process has resumed after a long freeze, and the event loop has not handled that yet.
    has_resumed_after_freeze: bool,
}

impl State {
    /// Records that the process is running, and detects a freeze by the gap since the last call. Both the event loop
    /// and the thread call this, because either may be the first to run after a freeze.
    fn note_running(&mut self) {
        let before = std::mem::replace(&mut self.ran_at, self.has_peers.then(system::time_since_boot));
        self.has_resumed_after_freeze |=
            before.zip(self.ran_at).is_some_and(|(before, now)| now >= before + LONG_FREEZE);
    }
}

/// The turn that the event loop is running.
#[derive(Clone, Copy, Debug)]
struct Turn {
    began: Instant,
    /// How long after `began` the keep-alives end.
    timeout: Duration,
}

/// Locks a value that the event loop shares with the keep-alive thread. Panics if the mutex is poisoned.
pub(crate) fn lock<T>(value: &Mutex<T>) -> MutexGuard<'_, T> {
    value.lock().expect("no thread panics while it holds the lock")
}

impl KeepAlive {
    /// Starts the thread.
    ///
    /// # Errors
    ///
    /// If no thread can be started.
    pub(crate) fn start(links: Arc<Mutex<Links>>, hang_timeout: Duration) -> io::Result<KeepAlive> {
        let state = Arc::default();
        let mut watcher =
            Watcher { state: Arc::downgrade(&state), links, due_at: system::now(), last_duty: Duty::Send };
        let thread = Repeater::start("keep-alive", move || watcher.tick())?;
        Ok(KeepAlive { state, thread, hang_timeout })
    }

    pub(crate) fn pulse(&self) -> Pulse {
        Pulse(Arc::downgrade(&self.state))
    }

    /// Records that a turn begins. The thread sends keep-alives if the turn becomes long.
    pub(crate) fn begin_turn(&self) {
        lock(&self.state).turn = Some(Turn { began: system::now(), timeout: self.hang_timeout });
    }

    pub(crate) fn end_turn(&self) {
        lock(&self.state).turn = None;
    }

    /// Returns whether the process has resumed after a long freeze since the last call.
    pub(crate) fn take_resumed_after_freeze(&self) -> bool {
        let mut state = lock(&self.state);
        state.note_running();
        std::mem::take(&mut state.has_resumed_after_freeze)
    }

    /// Updates the keep-alives to match the member's current state. Call this before work that may take long.
    pub(crate) fn prepare(&self, node: &Node) {
        let mut state = lock(&self.state);
        state.messages.clear();
        node.keep_alives(&mut state.messages);
        let has_peers = node.peers.ids().next().is_some();
        if std::mem::replace(&mut state.has_peers, has_peers) != has_peers {
            self.thread.wake();
        }
    }

    /// Runs `store`, which may block on the disk. If it blocks for `DISK_TIMEOUT`, the keep-alives stop, so that the
    /// other members treat this one as failed.
    pub(crate) fn while_storing(&self, store: impl FnOnce()) {
        if let Some(turn) = &mut lock(&self.state).turn {
            turn.timeout = turn.timeout.min(system::now() - turn.began + DISK_TIMEOUT);
        }
        store();
        if let Some(turn) = &mut lock(&self.state).turn {
            turn.timeout = self.hang_timeout;
        }
    }
}

impl Drop for KeepAlive {
    fn drop(&mut self) {
        // The thread exits once the shared state is gone. Release the state before waking the thread, or the thread
        // could park again.
        self.state = Arc::default();
        self.thread.wake();
    }
}

/// What the thread has to do at some moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Duty {
    /// No turn is long yet, and none can become long before this time has passed.
    Wait(Duration),
    /// The present turn is long, so keep-alives are sent.
    Send,
    /// The turn has exceeded its timeout, so no more keep-alives are sent.
    GiveUp,
}

fn duty(turn: Option<Turn>, now: Instant) -> Duty {
    let Some(turn) = turn else {
        return Duty::Wait(LONG_TURN);
    };
    match now.saturating_duration_since(turn.began) {
        length if length < LONG_TURN => Duty::Wait(LONG_TURN - length),
        length if length < turn.timeout => Duty::Send,
        _ => Duty::GiveUp,
    }
}

/// The thread's private state. The thread polls for long turns, because waking it at each turn would cost the event
/// loop a system call.
struct Watcher {
    state: Weak<Mutex<State>>,
    links: Arc<Mutex<Links>>,
    /// When the next keep-alives are due.
    due_at: Instant,
    /// The duty in the previous iteration. It is kept so that giving up is logged only once.
    last_duty: Duty,
}

impl Watcher {
    /// Runs one iteration of the thread, and returns how long to sleep. During a long turn, sends the links' unsent
    /// bytes, and the keep-alives if they are due.
    fn tick(&mut self) -> Pause {
        let Some(state) = self.state.upgrade() else {
            return Pause::End;
        };
        // Hold the lock while sending. Otherwise the event loop could start another turn meanwhile, and an outdated
        // keep-alive could be sent after that turn's messages.
        let mut state = lock(&state);
        state.note_running();
        let now = system::now();
        let duty = duty(state.turn, now);
        let pause = match duty {
            Duty::Wait(pause) => pause,
            Duty::Send => {
                let mut messages = None;
                if now >= self.due_at {
                    (messages, self.due_at) = (Some(&state.messages[..]), now + INTERVAL);
                }
                match lock(&self.links).keep_alive(messages) {
                    true => SENDING_INTERVAL,
                    false => self.due_at - now,
                }
            }
            Duty::GiveUp => LONG_TURN,
        };
        let (turn, has_peers) = (state.turn, state.has_peers);
        drop(state);
        if let Some(turn) = turn.filter(|_| duty == Duty::GiveUp && self.last_duty != duty) {
            let seconds = (now - turn.began).as_secs();
            warn!(
                "the event loop has been blocked for {seconds} s: the other members will treat this member as failed"
            );
        }
        self.last_duty = duty;
        if has_peers { Pause::For(pause) } else { Pause::UntilWoken }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keep_alives_begin_when_a_turn_is_long_and_end_when_it_hangs() {
        let began = Instant::now();
        let timeout = hang_timeout(Duration::from_secs(30));
        let at = |ms| began + Duration::from_millis(ms);
        let duties = [30, 100, 89_999, 90_000].map(|ms| duty(Some(Turn { began, timeout }), at(ms)));
        let rest = Duty::Wait(Duration::from_millis(70));
        assert_eq!(duties, [rest, Duty::Send, Duty::Send, Duty::GiveUp]);
        assert_eq!(duty(None, at(500)), Duty::Wait(LONG_TURN));
        assert_eq!(hang_timeout(Duration::from_millis(1)), MIN_HANG_TIMEOUT);
    }

    #[test]
    fn a_turn_hangs_after_three_times_the_time_for_a_request_but_at_least_a_minute() {
        assert_eq!([1, 20, 21].map(|seconds| hang_timeout(Duration::from_secs(seconds)).as_secs()), [60, 60, 63]);
    }

    fn keep_alive(hang_seconds: u64) -> KeepAlive {
        KeepAlive { state: Arc::default(), thread: Repeater, hang_timeout: Duration::from_secs(hang_seconds) }
    }

    #[test]
    fn a_wait_for_the_disk_gets_five_seconds_but_does_not_prolong_the_turn() {
        for (turn_seconds, timeout_ms) in [(0, 5_000), (10, 15_000), (58, 60_000)] {
            let keep_alive = keep_alive(60);
            let timeout = || lock(&keep_alive.state).turn.map(|it| it.timeout.as_millis());
            keep_alive.begin_turn();
            lock(&keep_alive.state).turn.iter_mut().for_each(|it| it.began -= Duration::from_secs(turn_seconds));
            keep_alive.while_storing(|| assert_eq!(timeout(), Some(timeout_ms)));
            assert_eq!(timeout(), Some(60_000));
            keep_alive.end_turn();
            assert_eq!(timeout(), None);
        }
    }

    #[test]
    fn the_pulse_fails_only_while_a_turn_is_past_its_timeout() {
        let keep_alive = keep_alive(60);
        let pulse = keep_alive.pulse();
        let hangs = [0, 59, 60].map(|seconds| {
            keep_alive.begin_turn();
            lock(&keep_alive.state).turn.iter_mut().for_each(|it| it.began -= Duration::from_secs(seconds));
            pulse.hangs()
        });
        assert_eq!(hangs, [false, false, true]);
        keep_alive.end_turn();
        assert!(!pulse.hangs());
    }

    #[test]
    fn a_freeze_is_reported_once_although_a_thread_has_run_since() {
        let keep_alive = keep_alive(60);
        *lock(&keep_alive.state) = State { has_peers: true, has_resumed_after_freeze: true, ..State::default() };
        lock(&keep_alive.state).note_running();
        assert_eq!([keep_alive.take_resumed_after_freeze(), keep_alive.take_resumed_after_freeze()], [true, false]);
    }
}
