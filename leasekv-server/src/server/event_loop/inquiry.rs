//! Prevents a split brain between a *single server* (the only member that its cluster has ever had) and the other
//! servers in its `--members`.
//!
//! A single server is a quorum by itself, so it can serve without hearing from any other server. If `--members` lists
//! other addresses, another cluster may be running there, and clients could write to both clusters. So this server
//! keeps polling those addresses, and may stop serving if it finds a member of another cluster. This polling is called
//! the *inquiry*. The polls run on threads, and the event loop keeps running, because the other servers may be polling
//! this one at the same time.
//!
//! Terms:
//!
//! - A member is *ready* if it reports that it can serve clients.
//! - A server is [*in use*](enrolling::is_used) if it has keys, or has had keys and has received a write since it
//!   started.
//! - A single server is *starting* for up to a second after its start. During that time it delays client requests, and
//!   waits for the results of the first polls.
//!
//! The rules aim to stop a server that was started by mistake, and not the server that applications use. Suppose that a
//! poll finds a member of another cluster. The first rule that applies wins:
//!
//! 1. If the other member has keys, and this server is not in use, this server stops serving. It would grant locks that
//!    clients hold at the other one.
//! 2. If the other member has itself stopped serving, this server may serve.
//! 3. If this server is still starting, it stops, unless only it is in use. In that case, rule 1 will stop the other
//!    one. This server remains *starting* until a poll confirms that, so the two never serve together. Without that
//!    confirmation, it stops after [`STOP_WAIT`].
//! 4. If the other member is not ready, this server keeps serving.
//! 5. If the other member is in use, this server stops. It stops at once if it has not run longer than the other member.
//!    If it has run longer, it stops only after the other member has been ready for [`OLDER_SERVER_DELAY`], which gives
//!    the newer server time to stop first.
//! 6. If neither is in use, this server stops if it has not run longer than the other member.
//!
//! Until a server has applied the log that it had at its start, it cannot know that it is not in use. Where that
//! matters, it remains *starting* as in rule 3.

use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::Duration;

use log::{info, warn};

use crate::member::peers::split_brain::ServingState;
use crate::server::config::settings::Settings;
use crate::server::outbound::enrolling::{self, CheckError, Finding, OtherMember};
use crate::server::process::system::Waker;
use crate::server::session::Shared;
use leasekv::consensus::{Index, Time};
use leasekv::text::excerpt;

/// The first pause before an address is polled again. It doubles after each poll, up to [`MAX_PAUSE`].
const MIN_PAUSE: Duration = Duration::from_millis(100);
const MAX_PAUSE: Duration = Duration::from_secs(2);
/// The pause after a refused login or TLS handshake. It is long because the other server logs each refusal.
const REFUSED_PAUSE: Duration = Duration::from_secs(60);
/// If two servers are both serving, the older one waits this long for the newer one to stop, before it stops itself.
const OLDER_SERVER_DELAY: Duration = Duration::from_secs(5);
/// How long a starting server waits for another to stop. That one needs up to [`MAX_PAUSE`] to find this one.
const STOP_WAIT: Duration = Duration::from_secs(5);
/// How much of another server's error a warning quotes.
const MAX_QUOTED_CHARACTERS: usize = 400;

/// The result of one poll: the address's position in [`Inquiry::listed`], and what was found there.
type PollResult = (usize, Result<Finding, CheckError>);

/// Polls the other addresses in `--members`.
#[derive(Debug)]
pub(super) struct Inquiry {
    /// The addresses in `--members`, except this server's own.
    listed: Vec<PolledAddress>,
    /// The channel on which the polling threads send their results.
    answers: (SyncSender<PollResult>, Receiver<PollResult>),
    waker: Arc<Waker>,
    /// The last entry that the log had when the inquiry began.
    replay_end: Option<Index>,
}

/// What this server must do because of one address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    Serve,
    /// Keep delaying client requests.
    Wait,
    Stop,
}

/// This server's own state, as far as the rules depend on it.
#[derive(Clone, Copy, Debug)]
struct OwnState {
    /// Whether this server still delays client requests after its start.
    is_starting: bool,
    /// See [`enrolling::is_used`].
    is_used: bool,
    /// Whether it has applied the log that it had at its start. Until then, it may lack keys.
    has_replayed: bool,
}

/// One of the other addresses in `--members`. Each is polled on its own schedule, so that an address that hangs does
/// not delay the others.
#[derive(Debug)]
struct PolledAddress {
    address: String,
    /// When to poll next. `Time::NEVER` while a poll is running.
    poll_at: Time,
    /// The pause after the next poll.
    pause: Duration,
    /// Whether at least one poll of this address has finished.
    was_polled: bool,
    /// The warning to show if the last poll has failed.
    warning: Option<String>,
    /// The time since which every poll has found a ready member. `None` if the last poll found no ready member.
    ready_since: Option<Time>,
    /// While this starting server waits because of that address: when it gives up, and stops serving.
    waits_until: Option<Time>,
}

impl PolledAddress {
    /// Records the result of a poll, and schedules the next one. Returns whether this server must stop serving.
    fn note(&mut self, answer: Result<Finding, CheckError>, own: OwnState, now: Time) -> bool {
        let warning = answer.as_ref().err().map(|(CheckError::Refused(problem) | CheckError::Unreadable(problem))| {
            let (address, problem) = (&self.address, excerpt(problem, MAX_QUOTED_CHARACTERS));
            format!("cannot check whether {address} in --members serves another cluster: {problem}")
        });
        if let (None, Some(warning)) = (&self.warning, &warning) {
            warn!("{warning}");
        }
        let is_refused = matches!(answer, Err(CheckError::Refused(_)));
        let ready_since = self.ready_since.take().unwrap_or(now);
        let verdict = match answer {
            Ok(Finding::Member(other)) => {
                self.ready_since = other.is_ready.then_some(ready_since);
                self.judge(other, own, now)
            }
            Ok(Finding::NoOtherMember) => Verdict::Serve,
            // A server that no longer answers this one may still answer its clients.
            Ok(Finding::Silence) | Err(_) if self.waits_until.is_some() => Verdict::Wait,
            Ok(Finding::Silence) | Err(_) => Verdict::Serve,
        };
        if verdict == Verdict::Wait {
            self.pause = MIN_PAUSE;
            self.waits_until.get_or_insert_with(|| {
                info!("requests wait until {} in --members has stopped serving its separate cluster", self.address);
                now + STOP_WAIT
            });
        } else {
            self.waits_until = None;
        }
        let pause = if is_refused { REFUSED_PAUSE } else { self.pause };
        (self.was_polled, self.poll_at, self.warning) = (true, now + pause, warning);
        self.pause = MAX_PAUSE.min(self.pause * 2);
        verdict == Verdict::Stop
    }

    /// Applies the rules at the top of this file.
    fn judge(&self, other: OtherMember, own: OwnState, now: Time) -> Verdict {
        let stop_if = |must_stop| if must_stop { Verdict::Stop } else { Verdict::Serve };
        let is_unused = !own.is_used && own.has_replayed;
        if other.has_keys && is_unused {
            return Verdict::Stop;
        }
        if other.has_stopped {
            return if own.is_starting && other.has_keys && !own.is_used { Verdict::Wait } else { Verdict::Serve };
        }
        if own.is_starting {
            return if other.is_used || is_unused { Verdict::Stop } else { Verdict::Wait };
        }
        // This server's clock starts at zero, so `now` is its uptime.
        let is_other_newer = other.uptime_seconds < now.since_epoch().as_secs();
        match self.ready_since {
            None => Verdict::Serve,
            Some(since) if other.is_used => stop_if(!is_other_newer || now.since(since) >= OLDER_SERVER_DELAY),
            // If the other server runs without --members, it never stops by itself. But it does no harm while nobody
            // uses it, so a server that is older or in use keeps serving.
            Some(_) => stop_if(!is_other_newer && is_unused),
        }
    }
}

impl Inquiry {
    pub(super) fn new(settings: &Settings, waker: Arc<Waker>) -> Inquiry {
        let others = settings.members.iter().filter(|address| Some(*address) != settings.advertise.as_ref());
        let listed = Vec::from_iter(others.map(|address| PolledAddress {
            address: address.clone(),
            poll_at: Time::ZERO,
            pause: MIN_PAUSE,
            was_polled: false,
            warning: None,
            ready_since: None,
            waits_until: None,
        }));
        Inquiry { answers: sync_channel(listed.len()), listed, waker, replay_end: None }
    }

    /// Records the results of finished polls, and starts the polls that are due. To stop this server, it sets
    /// `evidence.listed_member`, which the `Node` acts on later in the same iteration of the event loop. Returns
    /// whether polling is over, because this server must stop serving or is no longer a single server.
    ///
    /// Call this only once the server is listening. If two servers start together, each then listens before it polls,
    /// so at least one finds the other.
    pub(super) fn advance(&mut self, shared: &mut Shared) -> bool {
        let called = shared.statistics().commands().map(|(spec, _)| spec);
        let is_used = enrolling::is_used(!shared.keyspace().is_empty(), shared.metrics.peak_bytes.get(), called);
        let node = &mut shared.node;
        let replay_end = *self.replay_end.get_or_insert(node.member.consensus().log().last_index());
        let has_replayed = node.member.stats().applied >= replay_end;
        let own = OwnState { is_starting: node.serving_state == ServingState::Starting, is_used, has_replayed };
        // `evidence` holds the signs of a split brain that this server has seen. Its list `unchecked` has a warning for
        // each address whose last poll has failed.
        let (now, evidence) = (node.now(), &mut node.peers.evidence);
        for (position, other) in self.answers.1.try_iter() {
            if self.listed[position].note(other, own, now) {
                evidence.listed_member = Some(self.listed[position].address.clone());
            }
            evidence.unchecked = self.listed.iter().filter_map(|listed| listed.warning.clone()).collect();
        }
        if let Some(listed) = self.listed.iter().find(|it| it.waits_until.is_some_and(|end| end <= now)) {
            evidence.listed_member = Some(listed.address.clone());
        }
        let is_over = evidence.listed_member.is_some() || !node.member.was_always_alone();
        if is_over {
            evidence.unchecked.clear();
        }
        evidence.awaits_listed = !is_over && self.listed.iter().any(|listed| !listed.was_polled);
        evidence.awaits_stop = !is_over && self.listed.iter().any(|listed| listed.waits_until.is_some());
        for (position, listed) in self.listed.iter_mut().enumerate().filter(|(_, it)| !is_over && it.poll_at <= now) {
            let (address, settings, run_id) = (listed.address.clone(), shared.settings.clone(), shared.metrics.run_id);
            let (answers, waker) = (self.answers.0.clone(), Arc::clone(&self.waker));
            let ask = move || {
                // Sending fails only if the inquiry is over.
                if answers.send((position, enrolling::find_other_member(&address, &settings, &run_id))).is_ok() {
                    let _ = waker.wake();
                }
            };
            let thread = std::thread::Builder::new().name("inquiry".to_owned()).spawn(ask);
            listed.poll_at = thread.map_or(now + listed.pause, |_| Time::NEVER);
        }
        is_over
    }

    /// The time by which [`advance`](Self::advance) must be called again.
    pub(super) fn deadline(&self) -> Option<Time> {
        self.listed.iter().map(|listed| listed.poll_at.min(listed.waits_until.unwrap_or(Time::NEVER))).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::server::process::system::Registry;
    use mio::Token;

    const SERVING: OwnState = OwnState { is_starting: false, is_used: true, has_replayed: true };
    const STARTING: OwnState = OwnState { is_starting: true, ..SERVING };
    /// A member in use that has started after the server that asks.
    const YOUNGER: OtherMember =
        OtherMember { has_stopped: false, has_keys: false, is_ready: true, is_used: true, uptime_seconds: 99 };
    const UNUSED: OtherMember = OtherMember { is_used: false, ..YOUNGER };
    const OLDER: OtherMember = OtherMember { uptime_seconds: 100, ..YOUNGER };

    /// The time `ms` after the server that asks has run for 100 seconds.
    fn at(ms: u64) -> Time {
        Time::from_epoch(Duration::from_millis(100_000 + ms))
    }

    fn inquiry() -> Inquiry {
        let settings = Settings::with("--insecure --advertise b:1 --members a:1,b:1,c:1", None);
        Inquiry::new(&settings, Arc::new(Waker::new(&Registry, Token(0)).expect("it is simulated")))
    }

    fn listed() -> PolledAddress {
        inquiry().listed.remove(0)
    }

    #[test]
    fn each_other_address_is_asked_at_once_and_then_on_its_own_schedule() {
        let mut inquiry = inquiry();
        assert_eq!(Vec::from_iter(inquiry.listed.iter().map(|it| &it.address)), ["a:1", "c:1"]);
        assert_eq!(inquiry.deadline(), Some(Time::ZERO));
        inquiry.listed[0].note(Ok(Finding::Silence), SERVING, at(50));
        assert_eq!([0, 1].map(|it| inquiry.listed[it].was_polled), [true, false]);
        inquiry.listed[1].note(Ok(Finding::Silence), SERVING, at(0));
        assert_eq!(inquiry.deadline(), Some(at(100)));
    }

    #[test]
    fn the_pause_doubles_up_to_two_seconds_and_is_a_minute_after_a_refusal() {
        let mut listed = listed();
        let mut pause_ms = |answer| {
            assert!(!listed.note(answer, SERVING, at(0)));
            listed.poll_at.since(at(0)).as_millis()
        };
        assert_eq!([(); 8].map(|()| pause_ms(Ok(Finding::Silence))), [100, 200, 400, 800, 1_600, 2_000, 2_000, 2_000]);
        assert_eq!(pause_ms(Err(CheckError::Refused(String::new()))), 60_000);
        assert_eq!(pause_ms(Err(CheckError::Unreadable(String::new()))), 2_000);
    }

    #[test]
    fn an_error_stops_nothing_and_is_a_warning_until_the_next_answer() {
        for error in [CheckError::Refused, CheckError::Unreadable] {
            let (mut listed, starting) = (listed(), OwnState { is_starting: true, ..SERVING });
            assert!(!listed.note(Err(error("x".repeat(401))), starting, at(0)));
            let expected =
                format!("cannot check whether a:1 in --members serves another cluster: {}…", "x".repeat(400));
            assert_eq!((listed.was_polled, &listed.warning), (true, &Some(expected)));
            assert!(!listed.note(Ok(Finding::Silence), starting, at(0)));
            assert_eq!(listed.warning, None);
        }
    }

    #[test]
    fn a_server_stops_at_its_start_or_for_keys_that_it_lacks_and_otherwise_only_for_one_that_serves() {
        let unused = OwnState { is_used: false, ..SERVING };
        let stopped = OtherMember { has_stopped: true, has_keys: true, is_ready: false, ..YOUNGER };
        for (own, other, stops_at_once, stops_later) in [
            (OwnState { is_used: false, ..STARTING }, OtherMember { is_ready: false, ..UNUSED }, true, true),
            (STARTING, OtherMember { is_ready: false, ..YOUNGER }, true, true),
            (STARTING, stopped, false, false),
            (SERVING, stopped, false, false),
            (unused, stopped, true, true),
            (unused, OtherMember { has_keys: false, ..stopped }, false, false),
            (unused, OtherMember { has_stopped: false, ..stopped }, true, true),
            (OwnState { has_replayed: false, ..unused }, stopped, false, false),
            (SERVING, OLDER, true, true),
            (SERVING, YOUNGER, false, true),
            (unused, YOUNGER, false, true),
            (unused, OtherMember { is_ready: false, ..OLDER }, false, false),
            (SERVING, OtherMember { is_used: false, ..OLDER }, false, false),
            (unused, OtherMember { is_used: false, ..OLDER }, true, true),
            (unused, OtherMember { is_used: false, ..YOUNGER }, false, false),
        ] {
            let (mut listed, later) = (listed(), OtherMember { uptime_seconds: other.uptime_seconds + 60, ..other });
            let stops =
                [(other, 0), (later, 60_000)].map(|(other, ms)| listed.note(Ok(Finding::Member(other)), own, at(ms)));
            assert_eq!(stops, [stops_at_once, stops_later], "{own:?}, {other:?}");
        }
    }

    #[test]
    fn a_starting_server_in_use_waits_five_seconds_for_an_unused_one_to_say_that_it_has_stopped() {
        let stopped = OtherMember { has_stopped: true, is_ready: false, ..UNUSED };
        for (answer, stops, waits) in [
            (Ok(Finding::Member(UNUSED)), false, true),
            (Ok(Finding::Silence), false, true),
            (Err(CheckError::Unreadable(String::new())), false, true),
            (Ok(Finding::Member(stopped)), false, false),
            (Ok(Finding::NoOtherMember), false, false),
            (Ok(Finding::Member(YOUNGER)), true, false),
        ] {
            let (mut listed, text) = (listed(), format!("{answer:?}"));
            assert!(!listed.note(Ok(Finding::Member(UNUSED)), STARTING, at(0)));
            assert_eq!(listed.note(answer, STARTING, at(100)), stops, "{text}");
            assert_eq!(listed.waits_until, waits.then(|| at(5_000)), "{text}");
        }
    }

    #[test]
    fn a_starting_server_without_keys_waits_until_it_has_replayed_its_log() {
        let stopped = OtherMember { has_stopped: true, has_keys: true, is_ready: false, ..YOUNGER };
        for other in [UNUSED, stopped] {
            let own = |has_replayed| OwnState { is_starting: true, is_used: false, has_replayed };
            let verdicts = [false, true].map(|has_replayed| listed().judge(other, own(has_replayed), at(0)));
            assert_eq!(verdicts, [Verdict::Wait, Verdict::Stop], "{other:?}");
        }
    }

    #[test]
    fn a_younger_member_must_serve_for_five_seconds_without_a_break() {
        let unready = OtherMember { is_ready: false, ..YOUNGER };
        for interruption in
            [Ok(Finding::Silence), Ok(Finding::Member(unready)), Err(CheckError::Unreadable(String::new()))]
        {
            let mut listed = listed();
            assert!(!listed.note(Ok(Finding::Member(YOUNGER)), SERVING, at(0)));
            assert!(!listed.note(interruption, SERVING, at(1_000)));
            let stops =
                [2_000, 4_000, 6_999, 7_000].map(|ms| listed.note(Ok(Finding::Member(YOUNGER)), SERVING, at(ms)));
            assert_eq!(stops, [false, false, false, true]);
        }
    }
}
