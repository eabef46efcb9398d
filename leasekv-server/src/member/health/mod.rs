//! Decides whether a voting follower is *sick*: it then closes its standalone port, and fails `/ready`.
//!
//! 1. The leader echoes its [`probes`]. An echo is *overdue* after 5 s, and answers all earlier probes.
//! 2. It becomes sick once echoes have stayed overdue for 5 s more. Only time counts in which it is connected to the
//!    leader, and the leader has a majority with the *witnesses*: other voters that report that they serve their clients.
//! 3. Load is an excuse: the link delivers 83 kB/s, or the witnesses report queues, too. Requests ahead of a probe add their
//!    time at that rate to its 5 s. There is no excuse after five reconnects without an echo (a stall of 2 s causes one).
//! 4. While it is sick, and from a stall's reconnect until the next echo, it sends only one probe a second, padded to 16 KiB.
//! 5. It recovers after 5 s in which its keys are fresh (it has caught up) and its last echoed probe is under 3 s old.
//!    It also does when it is needed: it is elected, or that majority has been missing for 20 s.

mod probes;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::mem::replace;
use std::time::Duration;

use super::log::LONGEST_STEP;
use super::message::{Meaning, Message};
use leasekv::consensus::{Members, Term, Time};
use leasekv::id::Id;
use probes::Link;

/// An echo is *late* after this long. A stalled connection takes longer to be replaced.
const LATE_AFTER: Duration = Duration::from_millis(1_500);
const OVERDUE_AFTER: Duration = Duration::from_secs(5);
/// How long echoes must stay overdue.
const SICK_AFTER: Duration = Duration::from_secs(5);
/// A link that is at least this fast (83 kB/s) is only loaded, however long its queue is.
const TIME_PER_BYTE: Duration = Duration::from_micros(12);
/// From this many reconnects without an echo on, load is no excuse. Two resets of both connections do not suffice.
const MAX_RECONNECTS: u8 = 5;
const RECOVERY_TIME: Duration = Duration::from_secs(5);
/// It allows for the pause between padded probes, and for their round trip on a slow link.
const RECOVERY_ECHO_AGE: Duration = Duration::from_secs(3);
/// How long a member stays sick without witnesses. A poor network loses their messages, too.
const SICK_WITHOUT_WITNESSES: Duration = Duration::from_secs(20);
/// How long a member is [late](Health::is_late) at most. One that is not sick by then may serve slowly for good.
const MAX_LATE: Duration = Duration::from_secs(15);

/// A member is *well* while its keys are fresh, and its last echoed probe is younger than this.
const WELL_ECHO_AGE: Duration = Duration::from_millis(1_500);
/// A member is no witness while a request of its clients has waited this long.
const WITNESS_REQUEST_AGE: Duration = Duration::from_secs(5);
/// A witness reports a queue if its echoes take this much longer than the quickest one, on average.
const WITNESS_QUEUE_TIME: Duration = Duration::from_millis(50);
const TESTIMONY_INTERVAL: Duration = Duration::from_millis(500);
const TESTIMONY_LIFETIME: Duration = Duration::from_secs(3);
// If the leader stops, no witness may be left when echoes become overdue.
const _: () = assert!(WELL_ECHO_AGE.as_millis() + TESTIMONY_LIFETIME.as_millis() < OVERDUE_AFTER.as_millis());

/// What a follower knows in one turn.
#[derive(Clone, Copy, Debug)]
pub(super) struct Turn<'a> {
    pub now: Time,
    pub members: &'a Members,
    pub is_fresh: bool,
    /// It takes clients, and its disk works.
    pub is_serving: bool,
    /// The size of its unanswered requests, and the age of the oldest.
    pub request_bytes: usize,
    pub request_age: Duration,
}

#[derive(Clone, Copy, Debug, Default)]
enum State {
    #[default]
    Healthy,
    /// Echoes are overdue. The link had received `bytes_before` when that began.
    Suspect { overdue_for: Duration, bytes_before: u64 },
    /// The times are the last at which it failed the conditions for recovery, and at which it had witnesses.
    Sick { failed_at: Time, witnessed_at: Time },
}

/// Whether the leader and the witnesses are a majority without this voter.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Witnesses {
    #[default]
    TooFew,
    /// Only with some that report a queue. The leader's link may be full, and TCP can share that very unevenly.
    Loaded,
    Enough,
}

impl State {
    /// The state after a turn that comes `step` after the last.
    fn next(self, link: &Link, witnesses: Witnesses, is_fresh: bool, step: Duration, now: Time) -> State {
        match self {
            State::Sick { failed_at, witnessed_at } => {
                let failed_at = if is_fresh && link.has_echo_within(RECOVERY_ECHO_AGE, now) { failed_at } else { now };
                let witnessed_at = if witnesses == Witnesses::TooFew { witnessed_at } else { now };
                match now.since(failed_at) >= RECOVERY_TIME || now.since(witnessed_at) >= SICK_WITHOUT_WITNESSES {
                    true => State::Healthy,
                    false => State::Sick { failed_at, witnessed_at },
                }
            }
            // After a pause of this process, the echoes may just be unread.
            _ if step > LONGEST_STEP || !has_waited(link, OVERDUE_AFTER, now) => State::Healthy,
            State::Healthy => State::Suspect { overdue_for: Duration::ZERO, bytes_before: link.received_bytes },
            State::Suspect { bytes_before, .. } if excused(link, link.received_bytes - bytes_before) >= SICK_AFTER => {
                State::Healthy
            }
            State::Suspect { .. } if witnesses != Witnesses::Enough || !link.is_open => self,
            State::Suspect { overdue_for, bytes_before } if overdue_for + step < SICK_AFTER => {
                State::Suspect { overdue_for: overdue_for + step, bytes_before }
            }
            State::Suspect { .. } => State::Sick { failed_at: now, witnessed_at: now },
        }
    }
}

fn keeps_breaking(link: &Link) -> bool {
    link.reconnects >= MAX_RECONNECTS
}

/// The delay that a load of `bytes` excuses.
fn excused(link: &Link, bytes: u64) -> Duration {
    if keeps_breaking(link) { Duration::ZERO } else { TIME_PER_BYTE * u32::try_from(bytes).unwrap_or(u32::MAX) }
}

/// Whether a probe has waited `time` longer for its echo than the requests ahead of it excuse.
fn has_waited(link: &Link, time: Duration, now: Time) -> bool {
    link.oldest_unanswered().is_some_and(|probe| now.since(probe.sent_at) >= time + excused(link, probe.bytes_ahead))
}

/// A witness's last report.
#[derive(Debug)]
struct Testimony {
    at: Time,
    has_queue: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Health {
    seed: u64,
    state: State,
    /// The link to the last known leader; `None` if that is this member.
    link: Option<Link>,
    testimonies: BTreeMap<Id, Testimony>,
    witnesses: Witnesses,
    testify_at: Time,
    last_turn: Time,
    /// When this member was last well, and how many bytes the link had received by then.
    last_well: (Time, u64),
}

impl Health {
    pub(super) fn new(seed: u64) -> Health {
        Health { seed, ..Health::default() }
    }

    /// The leader, if this member is sick.
    pub(crate) fn sick_link(&self) -> Option<Id> {
        self.link.as_ref().filter(|_| matches!(self.state, State::Sick { .. })).map(|link| link.leader)
    }

    /// Whether a round trip takes at least `limit`, or an echo is late for whatever reason.
    pub(crate) fn is_slow(&self, limit: Duration, term: Term, now: Time) -> bool {
        let limit = limit.min(LATE_AFTER);
        self.link_in(term).is_some_and(|link| link.round_trip >= limit || has_waited(link, limit, now))
    }

    /// Whether this voter may be about to become sick: it has witnesses, and an echo is late without an excuse. It then
    /// wakes no blocked pop, whose element would be lost with the connection.
    pub(crate) fn is_late(&self, term: Term, now: Time) -> bool {
        let (well_at, bytes_before) = self.last_well;
        self.link_in(term).is_some_and(|link| {
            self.witnesses == Witnesses::Enough
                && has_waited(link, LATE_AFTER, now)
                && (excused(link, link.received_bytes - bytes_before)..MAX_LATE).contains(&now.since(well_at))
        })
    }

    /// A time before which the leader of `term` has sent nothing that is still to arrive; `None` before its first echo.
    pub(crate) fn echoed(&self, term: Term) -> Option<Time> {
        self.link_in(term)?.echoed
    }

    pub(super) fn lead(&mut self) {
        (self.link, self.state) = (None, State::Healthy);
    }

    /// A sick member stays so under a new leader, because the fault may be at its own end.
    pub(super) fn follow(&mut self, leader: Id, term: Term, now: Time) {
        if self.link_in(term).is_none() {
            (self.link, self.last_well) = (Some(Link::new(leader, term, self.seed)), (now, 0));
        }
    }

    fn link_in(&self, term: Term) -> Option<&Link> {
        self.link.as_ref().filter(|link| link.term == term)
    }

    fn measure(&mut self, peer: Id, note: impl FnMut(&mut Link)) {
        self.link.iter_mut().filter(|link| link.leader == peer).for_each(note);
    }

    pub(super) fn note_links(&mut self, is_linked: impl Fn(Id) -> bool) {
        self.link.iter_mut().for_each(|link| link.is_open = is_linked(link.leader));
    }

    /// Records that a connection to or from `peer` was replaced.
    pub(crate) fn note_break(&mut self, peer: Id) {
        self.measure(peer, |link| link.reconnects = link.reconnects.saturating_add(1));
    }

    pub(crate) fn note_bytes(&mut self, peer: Id, bytes: usize, partial: usize) {
        self.measure(peer, |link| link.note_bytes(bytes, partial));
    }

    pub(super) fn note_echo(&mut self, from: Id, number: u64, now: Time) {
        self.measure(from, |link| link.note_echo(number, now));
    }

    pub(super) fn note_testimony(&mut self, from: Id, term: Term, has_queue: bool, now: Time) {
        if self.link_in(term).is_some() {
            self.testimonies.insert(from, Testimony { at: now, has_queue });
        }
    }

    pub(super) fn forget_testimony(&mut self, from: Id) {
        self.testimonies.remove(&from);
    }

    /// Takes note of a turn, and sends what is due. Heartbeats and pings cause enough turns.
    pub(super) fn update(&mut self, turn: Turn<'_>, outbox: &mut Vec<(Id, Message)>) {
        let Turn { now, members, .. } = turn;
        let step = now.since(replace(&mut self.last_turn, now));
        let Some(link) = &mut self.link else {
            return;
        };
        self.testimonies.retain(|_, testimony| now.since(testimony.at) < TESTIMONY_LIFETIME);
        self.witnesses = count_witnesses(&self.testimonies, members, link);
        self.state = self.state.next(link, self.witnesses, turn.is_fresh, step, now);

        // With a wrong MTU, small probes pass on each new connection. Padding stalls such a link, so it is used only
        // while the cluster can do without this member.
        let has_stalled =
            link.reconnects > 0 && link.oldest_unanswered().is_some_and(|probe| now.since(probe.sent_at) >= LATE_AFTER);
        let is_padded =
            self.witnesses != Witnesses::TooFew && (has_stalled || matches!(self.state, State::Sick { .. }));
        link.probe(is_padded, turn.request_bytes as u64, now, outbox);

        if !turn.is_fresh || !link.has_echo_within(WELL_ECHO_AGE, now) {
            return;
        }
        self.last_well = (now, link.received_bytes);
        let is_witness =
            members.is_voter(members.own_id()) && turn.is_serving && turn.request_age < WITNESS_REQUEST_AGE;
        if is_witness && self.testify_at <= now {
            self.testify_at = now + TESTIMONY_INTERVAL;
            let others = members.peers().iter().filter(|id| **id != link.leader && members.is_voter(**id));
            let has_queue = link.queue_time > WITNESS_QUEUE_TIME;
            outbox.extend(others.map(|id| (*id, Meaning::Testimony { has_queue }.encode(link.term))));
        }
    }
}

fn count_witnesses(testimonies: &BTreeMap<Id, Testimony>, members: &Members, link: &Link) -> Witnesses {
    let is_majority = |counts: fn(&Testimony) -> bool| {
        members.is_quorum(|id| id == link.leader || testimonies.get(&id).is_some_and(counts))
    };
    if !members.is_voter(members.own_id()) || !is_majority(|_| true) {
        Witnesses::TooFew
    } else if keeps_breaking(link) || is_majority(|testimony| !testimony.has_queue) {
        Witnesses::Enough
    } else {
        Witnesses::Loaded
    }
}
