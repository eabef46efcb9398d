//! Wrong rates of clocks, and what the manual promises about the expiry of keys.
//!
//! Times of day are wrong, and jump. They may decide only if a leader has got no entry since its start, and reaches no
//! member that has known the time since before that start.
//!
//! A follower's monotonic clock may leave the 0.1 % for a while. Leases need a correct rate since the last entry, so a
//! member that becomes a candidate without that crashes instead.

use std::collections::BTreeMap;
use std::time::Duration;

use super::cluster::{Cluster, id};
use super::event::Event;
use super::machine::Machine;
use crate::member::Member;
use crate::redis::keyspace::clock::LATEST_VERSION;
use leasekv::consensus::{Index, LogId, RoleName};

/// What the clients can expect of the time at which keys expire.
#[derive(Default)]
pub(crate) struct Expiry {
    /// Only keys that were written since this time must expire on time. `None` while a time of day may decide.
    pub(crate) trusted_since: Option<Duration>,
    /// When a leader's log has first ended with each entry.
    created_at: BTreeMap<LogId, Duration>,
    /// The time of each election, and how long the winner's last timestamp had taken to reach it.
    delays: Vec<(Duration, Duration)>,
}

impl Expiry {
    /// How much later a key expires because of the elections since `time`.
    pub(crate) fn lost_since(&self, time: Duration) -> Duration {
        self.delays.iter().filter(|(at, _)| *at >= time).map(|(_, delay)| *delay).sum()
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
}

impl Timekeeping {
    pub(crate) fn note_start(&mut self, now: Duration, restored: LogId) {
        (self.started_at, self.misleading) = (now, restored);
    }
}

impl Machine {
    /// Changes the rate of the monotonic clock without a jump.
    fn set_rate(&mut self, now: Duration, rate_ppb: u64) {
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
        if self.machines.iter().all(|machine| machine.timekeeping.known_since.is_none()) {
            self.expiry.trusted_since = None;
        }
    }

    /// Takes note of a member's step. `leads_anew` says whether it has just been elected.
    pub(crate) fn check_timekeeping(&mut self, index: usize, leads_anew: bool) {
        if leads_anew {
            self.note_election(index);
        }
        let member = self.member(index);
        let (role, last, version) = (member.consensus().role(), member.consensus().log().last(), member.version());
        let applied = last_stamped(member, member.stats().applied);
        let Machine { timekeeping, life, .. } = &mut self.machines[index];
        if timekeeping.usual_rate_ppb.is_none() && applied > Some(timekeeping.misleading) {
            timekeeping.known_since.get_or_insert(self.now);
            timekeeping.has_slewed = false;
        }
        if role == RoleName::Candidate && timekeeping.has_slewed {
            let life = *life;
            self.schedule(Duration::ZERO, Event::Disqualify { index, life });
        }
        if role == RoleName::Leader {
            self.expiry.created_at.entry(last).or_insert(self.now);
            if version == LATEST_VERSION {
                self.expiry.trusted_since.get_or_insert(self.now);
            }
        }
    }

    fn note_election(&mut self, index: usize) {
        let machine = &self.machines[index];
        let node = machine.node().expect("it leads");
        let is_witness = |(other, it): (usize, &Machine)| {
            let knows = it.timekeeping.known_since.is_some_and(|since| since <= machine.timekeeping.started_at);
            knows && node.peers.is_reachable(id(other))
        };
        if machine.timekeeping.known_since.is_none() && !self.machines.iter().enumerate().any(is_witness) {
            self.expiry.trusted_since = None;
        }
        let (member, consensus) = (&node.member, node.member.consensus());
        let log = consensus.log();
        let inherited = (0..=log.last_index().0)
            .rev()
            .map(Index)
            .find(|it| log.id_at(*it).is_none_or(|it| it.term < consensus.term()));
        let entry = last_stamped(member, inherited.unwrap_or_default()).unwrap_or(log.base());
        let created_at = self.expiry.created_at.range(entry..).next().map_or(self.now, |(_, at)| *at);
        let arrived_at = log.held_since(entry.index).map_or(created_at, |at| machine.true_time(at));
        self.expiry.delays.push((self.now, arrived_at.saturating_sub(created_at)));
    }
}
