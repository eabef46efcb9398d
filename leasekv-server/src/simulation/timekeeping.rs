//! Wrong rates of clocks, and what the manual promises about the expiry of keys.
//!
//! Without an election, a key expires within milliseconds of its time. Each election adds what it can explain.
//!
//! Times of day are wrong, and jump. They may decide only if a leader has got no entry since its start, and reaches no
//! member that has known the time since before that start.
//!
//! A follower's monotonic clock may leave the 0.1 % for a while. Leases need a correct rate since the last entry, so a
//! member that becomes a candidate without that crashes instead.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use rand::RngExt;

use super::cluster::{Cluster, id};
use super::event::Event;
use super::machine::{DRIFT_PPB, Machine};
use super::process::Process;
use crate::member::Member;
use leasekv::consensus::{Index, LogId, RoleName, Term};
use leasekv::machine::clock::TRUE_RATE_PPB;

/// What the rounding of clocks to milliseconds may add to a TTL or take off it, at its start and at each election.
const ROUNDING: Duration = Duration::from_millis(3);
/// How much older than its entry a timestamp may be, if that entry has waited for earlier parts of an outcome, or if it is
/// only known that a snapshot has it.
const UNKNOWN_AGE: Duration = Duration::from_secs(2);

/// A TTL that a client has given to a key, at some time between `sent_at` and `made_at`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Ttl {
    pub(crate) sent_at: Duration,
    pub(crate) made_at: Duration,
    pub(crate) length: Duration,
}

/// How far an election may have moved the log's clock.
struct Election {
    at: Duration,
    back: Duration,
    /// `None` unless times of day have decided.
    forward: Option<Duration>,
}

/// What the clients can expect of the time at which keys expire.
#[derive(Default)]
pub(crate) struct Expiry {
    /// Since when the log has had a clock of its own.
    trusted_since: Option<Duration>,
    /// For each entry with which a leader's log has ended: the machine, and its last step before that.
    created: BTreeMap<LogId, (usize, Duration)>,
    /// For each of those times, when its entry was committed.
    committed: BTreeMap<Duration, Duration>,
    /// The least and the most that each machine's time of day has been ahead, in milliseconds.
    offsets: BTreeMap<usize, (i64, i64)>,
    /// When a process has last had an entry from which it could count the time.
    counted_at: Duration,
    elections: Vec<Election>,
}

impl Expiry {
    /// The earliest and the latest time at which a key may expire, as far as the faults up to `now` explain.
    pub(crate) fn end(&self, Ttl { sent_at, made_at, length }: Ttl, now: Duration) -> Range<Duration> {
        if self.trusted_since.is_none_or(|since| sent_at < since) {
            return Duration::ZERO..Duration::MAX;
        }
        let error = ROUNDING + now.saturating_sub(sent_at) / 1_000;
        let elections = || self.elections.iter().filter(|it| (sent_at..=now).contains(&it.at));
        let early: Duration = elections().map(|it| it.forward.unwrap_or_default() + ROUNDING).sum();
        let late: Duration = elections().map(|it| it.back + ROUNDING).sum();
        (sent_at + length).saturating_sub(early + error)..made_at + length + late + error
    }

    /// When an entry that was created after `time` was first committed. Until then, a follower that has restarted or got its
    /// entries late cannot know that `time` has passed, and no client has seen a key expire by it.
    pub(crate) fn committed_after(&self, time: Duration) -> Duration {
        self.committed.range(time..).next().map_or(Duration::MAX, |(_, at)| *at)
    }

    /// Whether a leader has taken the time from times of day since `time`.
    pub(crate) fn has_guessed_since(&self, time: Duration) -> bool {
        self.elections.iter().any(|it| it.at >= time && it.forward.is_some())
    }

    /// When times of day can last have set the log's clock forward by `step` or more.
    pub(crate) fn jumped_at(&self, step: Duration) -> Option<Duration> {
        self.elections.iter().rfind(|it| it.forward >= Some(step)).map(|it| it.at)
    }

    /// The most that the time of day of one machine can have been ahead of another's. `None` stands for any machine.
    fn lead(&self, ahead: Option<usize>, behind: Option<usize>) -> Duration {
        let of = |machine: Option<usize>| self.offsets.iter().filter(move |it| machine.is_none_or(|one| one == *it.0));
        let (most, least) = (of(ahead).map(|(_, it)| it.1).max(), of(behind).map(|(_, it)| it.0).min());
        Duration::from_millis(most.zip(least).map_or(0, |(most, least)| (most - least).max(0) as u64))
    }
}

/// What a machine's process knows about the time by which keys expire.
#[derive(Default)]
pub(crate) struct Timekeeping {
    started_at: Duration,
    /// Entries up to this one tell the time wrongly: they were restored, or have arrived before the rate was corrected.
    misleading: LogId,
    /// When the process has applied a later entry with a timestamp.
    known_since: Option<Duration>,
    /// The usual rate of the clock, while it has another one.
    usual_rate_ppb: Option<u64>,
    /// Whether the rate has been wrong since the last applied timestamp arrived.
    has_slewed: bool,
    stepped_at: Duration,
    /// The last term in which the process has led.
    led_in: Option<Term>,
}

impl Timekeeping {
    pub(crate) fn note_start(&mut self, now: Duration, restored: LogId) {
        (self.started_at, self.stepped_at, self.misleading) = (now, now, restored);
    }
}

impl Machine {
    /// Changes the rate of the monotonic clock without a jump.
    pub(super) fn set_rate(&mut self, now: Duration, rate_ppb: u64) {
        let clock = &mut self.host.clock;
        let before = clock.read(now).since_epoch();
        clock.rate_ppb = rate_ppb;
        clock.start = clock.start + before - clock.read(now).since_epoch();
    }
}

/// The last entry with a timestamp that a member's log has up to `end`.
fn last_stamped(member: &Member, end: Index) -> Option<LogId> {
    let log = member.consensus().log();
    let mut entries = (0..=end.0).rev().map_while(|index| Some((Index(index), log.entry(Index(index))?)));
    entries.find_map(|(index, entry)| entry.command().map(|_| LogId { term: entry.term, index }))
}

impl Cluster {
    /// Lets a follower's monotonic clock run at `permille` of its rate, as a daemon does that corrects the time of day.
    pub(crate) fn slew_clock(&mut self, index: usize, permille: u64, duration: Duration) {
        let machine = &mut self.machines[index];
        let follows = machine.member().is_some_and(Member::is_following);
        if follows && machine.timekeeping.usual_rate_ppb.is_none() {
            let (usual, it) = (machine.host.clock.rate_ppb, &mut machine.timekeeping);
            (it.usual_rate_ppb, it.known_since, it.has_slewed) = (Some(usual), None, true);
            machine.set_rate(self.now, usual * permille / 1_000);
            self.log(|| format!("{index}'s clock runs at {permille} ‰ for {duration:?}"));
            self.schedule(duration, Event::CorrectRate { index });
        }
    }

    /// Gives a machine's clock another rate within the bound, often an extreme one. This is no fault.
    pub(crate) fn drift(&mut self) {
        let index = self.any_machine();
        let rate_ppb = TRUE_RATE_PPB - DRIFT_PPB + DRIFT_PPB * self.rng.random_range(0..=2);
        let machine = &mut self.machines[index];
        // A busy process has read its clock ahead of the simulation.
        if machine.timekeeping.usual_rate_ppb.is_none()
            && machine.process.as_ref().is_none_or(Process::is_between_turns)
        {
            machine.set_rate(self.now, rate_ppb);
        }
        let pause = Duration::from_millis(self.rng.random_range(1..1_000));
        self.schedule(pause, Event::Drift);
    }

    pub(crate) fn correct_rate(&mut self, index: usize) {
        let machine = &mut self.machines[index];
        if let Some(usual) = machine.timekeeping.usual_rate_ppb.take() {
            machine.set_rate(self.now, usual);
            machine.timekeeping.misleading = machine.member().map(|it| it.consensus().log().last()).unwrap_or_default();
        }
    }

    /// Takes note that a machine's process has ended.
    pub(crate) fn forget_time(&mut self, index: usize) {
        self.correct_rate(index);
        self.machines[index].timekeeping = Timekeeping::default();
    }

    /// Takes note of a member's step.
    pub(crate) fn check_timekeeping(&mut self, index: usize) {
        let ahead_ms = self.machines[index].host.wall_clock.ahead_ms;
        let offsets = self.expiry.offsets.entry(index).or_insert((ahead_ms, ahead_ms));
        *offsets = (offsets.0.min(ahead_ms), offsets.1.max(ahead_ms));
        if let Some(term) = self.leader_term(index)
            && self.machines[index].timekeeping.led_in.replace(term) != Some(term)
        {
            self.note_election(index);
        }
        let member = self.member(index);
        let (role, last, has_switched) =
            (member.consensus().role(), member.consensus().log().last(), member.has_served_version());
        let applied = last_stamped(member, member.stats().applied);
        let Machine { timekeeping, life, .. } = &mut self.machines[index];
        if timekeeping.usual_rate_ppb.is_none() && applied > Some(timekeeping.misleading) {
            timekeeping.known_since.get_or_insert(self.now);
            timekeeping.has_slewed = false;
        }
        if last > timekeeping.misleading || timekeeping.has_slewed {
            self.expiry.counted_at = self.now;
        }
        let stepped_at = std::mem::replace(&mut timekeeping.stepped_at, self.now);
        if role == RoleName::Candidate && timekeeping.has_slewed {
            let life = *life;
            self.schedule(Duration::ZERO, Event::Disqualify { index, life });
        }
        if role == RoleName::Leader {
            self.expiry.created.entry(last).or_insert((index, stepped_at));
            if let Some((_, (_, created))) = applied.and_then(|it| self.expiry.created.range(..=it).next_back()) {
                self.expiry.committed.entry(*created).or_insert(self.now);
            }
            if has_switched {
                self.expiry.trusted_since.get_or_insert(self.now);
            }
        }
    }

    fn note_election(&mut self, index: usize) {
        let (machine, expiry) = (&self.machines[index], &self.expiry);
        let (node, own) = (machine.node().expect("it leads"), &machine.timekeeping);
        let is_witness = |(other, it): (usize, &Machine)| {
            it.timekeeping.known_since.is_some_and(|since| since <= own.started_at)
                && node.peers.is_reachable(id(other))
        };
        let guesses = own.known_since.is_none() && !self.machines.iter().enumerate().any(is_witness);
        let (member, consensus) = (&node.member, node.member.consensus());
        let log = consensus.log();
        let inherited = (0..=log.last_index().0)
            .rev()
            .map(Index)
            .find(|it| log.id_at(*it).is_none_or(|it| it.term < consensus.term()));
        let stamped = last_stamped(member, inherited.unwrap_or_default());
        let created = expiry.created.range(stamped.unwrap_or(log.base())..).next();
        let creator = created.filter(|(it, _)| stamped.is_some_and(|entry| entry.term == it.term)).map(|(_, it)| it.0);
        let is_whole = stamped.and_then(|it| log.entry(it.index)?.command()).is_some_and(|it| it.part().is_none());
        let arrival = stamped.filter(|_| own.known_since.is_some()).and_then(|it| log.held_since(it.index));
        let arrived_at = arrival.map_or(self.now, |at| machine.true_time(at));
        let mut back = arrived_at.saturating_sub(created.map_or(self.now, |(_, it)| it.1))
            + (self.now.saturating_sub(arrived_at)) / 500
            + if is_whole { Duration::ZERO } else { UNKNOWN_AGE };
        if guesses && expiry.counted_at < own.started_at {
            // A peer's time of day is late by its way here, which began after this process had started.
            let reported_at = node.peers.time_reports().map(|(_, at)| machine.true_time(at)).max();
            back =
                back.min(expiry.lead(creator, None) + reported_at.unwrap_or_default().saturating_sub(own.started_at));
        }
        let forward = guesses.then(|| expiry.lead(Some(index), creator));
        self.log(|| format!("{index} may set the log's clock back by {back:?}, or forward by {forward:?}"));
        self.expiry.elections.push(Election { at: self.now, back, forward });
    }
}
