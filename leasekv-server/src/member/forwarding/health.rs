//! The facts on a follower's link to its leader. The standalone port, `/ready` and `READONLY` draw their own conclusions.
//!
//! A follower sends probes, and the leader *echoes* them. Both queue behind requests and entries, but wait for no disk
//! and no quorum. A voter that serves its clients tells the others so, and is then their *witness*.
//!
//! A voter is *sick* if its echoes stay overdue, the load does not explain that, and its witnesses and the leader are a
//! majority. So what delays all members, such as a long script, makes none of them sick.

use std::collections::{BTreeMap, VecDeque};
use std::mem::replace;
use std::time::Duration;

use super::message::{Message, Signal};
use crate::member::log::LONGEST_STEP;
use leasekv::consensus::{Members, Term, Time};
use leasekv::id::Id;

/// A member is *prompt* while its last echoed probe is younger than this. A stalled link takes longer to be replaced.
const PROMPT: Duration = Duration::from_millis(1_500);
/// A link *has a queue* if its echoes take this much longer than the quickest one, on average.
const MAX_QUEUE_TIME: Duration = Duration::from_millis(50);
/// An echo or a request is overdue after this long. It takes as long again to become sick, and to recover.
pub(super) const OVERDUE: Duration = Duration::from_secs(5);
/// A link that is at least this fast (83 kB/s) is only loaded, however long its queue is.
const TIME_PER_BYTE: Duration = Duration::from_micros(12);
/// After this many broken connections without an echo, load is no excuse. One reset can break two.
const MAX_BREAKS: u8 = 3;
/// Breaks and silences count for this long. Under lasting load, a member may never be well enough to forget them.
const RECENT: Duration = Duration::from_secs(20);
/// A link with this many recent breaks is *unsteady*. Two resets do not suffice.
const MAX_RECENT_BREAKS: usize = 5;
/// After this many *silences*, in which a member gives up on a leader that the others keep, one break is enough.
const MAX_SILENCES: usize = 3;
/// About how long a silence has lasted when it is noticed.
const SILENCE: Duration = Duration::from_secs(1);
/// After [`MAX_SILENCES`], a member recovers only this long after the last one. Five good seconds may be luck.
const CALM_AFTER_SILENCES: Duration = Duration::from_secs(12);
const PROBE_INTERVAL: Duration = Duration::from_millis(200);
/// The time between padded probes while they are late, so that their queue drains.
const SLOW_PROBE_INTERVAL: Duration = Duration::from_secs(1);
const MAX_PROBES: usize = 1_024;
const TESTIMONY_INTERVAL: Duration = Duration::from_millis(500);
/// Together with [`PROMPT`], less than [`OVERDUE`]: if the leader stops, no witness is left when echoes are overdue.
const TESTIMONY_LIFETIME: Duration = Duration::from_secs(3);
/// How long a member stays sick without witnesses. A poor network loses their messages, too.
const SICK_WITHOUT_WITNESSES: Duration = Duration::from_secs(20);
/// How long a member is [late](Health::is_late) at most. One that is not sick by then may serve slowly for good.
const MAX_LATE: Duration = Duration::from_secs(15);

/// What a follower knows in one turn.
#[derive(Clone, Copy, Debug)]
pub(super) struct Turn<'a> {
    pub now: Time,
    pub members: &'a Members,
    pub has_leader: bool,
    pub is_fresh: bool,
    pub is_closed: bool,
    /// It takes clients, and none of their requests is overdue.
    pub is_serving: bool,
    /// The size of its unanswered requests, which may be ahead of a probe.
    pub request_bytes: usize,
}

#[derive(Debug, Default)]
pub(crate) struct Health {
    /// A probe's number is this plus its time in milliseconds, so that an echo for an earlier process fits none.
    seed: u64,
    /// The link to the last known leader; `None` if that is this member.
    link: Option<Link>,
    testimonies: BTreeMap<Id, Testimony>,
    testify_at: Time,
    witnessed_at: Time,
    unwitnessed_at: Time,
    last_turn: Time,
    was_closed: bool,
    had_leader: bool,
    /// While this member is sick: when it recovers, if it stays prompt and fresh.
    sick_until: Option<Time>,
}

#[derive(Debug)]
struct Testimony {
    at: Time,
    has_queue: bool,
}

#[derive(Debug)]
struct Link {
    leader: Id,
    term: Term,
    since: Time,
    is_open: bool,
    /// It is down, and has been since before this member became sick. That says nothing about a link to another leader.
    is_cut: bool,
    probed_at: Option<Time>,
    /// When each unanswered probe has left, and how long the requests ahead of it may take.
    probes: VecDeque<(Time, Duration)>,
    /// When the last echoed probe has left.
    echoed: Option<Time>,
    shortest_round_trip: Duration,
    /// A moving average of what the round trips take beyond the shortest.
    queue_time: Duration,
    /// The connections that have broken since the last echo.
    breaks: u8,
    /// The times of the last breaks and silences since `unwell_for` was zero, the newest first.
    last_breaks: VecDeque<Time>,
    last_silences: VecDeque<Time>,
    /// When this member was last *well*: prompt and fresh.
    well_at: Time,
    received_since_well: usize,
    /// Grows while the others are well and this member is not, and shrinks as fast while it is.
    unwell_for: Duration,
    overdue_for: Duration,
    /// The bytes that have arrived while echoes were overdue.
    received: usize,
    /// The bytes of an incomplete frame that are already counted.
    partial: usize,
}

impl Health {
    pub(super) fn new(seed: u64) -> Health {
        Health { seed, ..Health::default() }
    }

    /// The leader, if this member is sick.
    pub(crate) fn sick_link(&self) -> Option<Id> {
        self.sick_until.and(self.link.as_ref()).map(|link| link.leader)
    }

    /// Whether this voter may be about to become sick: it has witnesses, and an echo takes longer than the load explains.
    pub(crate) fn is_late(&self, term: Term, now: Time) -> bool {
        self.witnessed_at == self.last_turn
            && self.link.as_ref().is_some_and(|link| link.term == term && link.is_late(now))
    }

    /// A time before which the leader of `term` has sent nothing that is still to arrive; `None` before its first echo.
    pub(crate) fn echoed(&self, term: Term) -> Option<Time> {
        self.link.as_ref().filter(|link| link.term == term)?.echoed
    }

    pub(super) fn lead(&mut self) {
        (self.link, self.sick_until) = (None, None);
    }

    pub(super) fn follow(&mut self, leader: Id, term: Term, now: Time) {
        if self.link.as_ref().is_none_or(|link| link.term != term) {
            self.sick_until.take_if(|_| self.link.as_ref().is_some_and(|link| link.is_cut && link.leader != leader));
            self.link = Some(Link {
                leader,
                term,
                since: now,
                is_open: true,
                is_cut: false,
                probed_at: None,
                probes: VecDeque::new(),
                echoed: None,
                shortest_round_trip: PROMPT,
                queue_time: Duration::ZERO,
                breaks: 0,
                last_breaks: VecDeque::new(),
                last_silences: VecDeque::new(),
                well_at: now,
                received_since_well: 0,
                unwell_for: Duration::ZERO,
                overdue_for: Duration::ZERO,
                received: 0,
                partial: 0,
            });
        }
    }

    fn link_to(&mut self, peer: Id) -> Option<&mut Link> {
        self.link.as_mut().filter(|link| link.leader == peer)
    }

    pub(super) fn note_links(&mut self, is_linked: impl Fn(Id) -> bool) {
        self.link.iter_mut().for_each(|link| link.is_open = is_linked(link.leader));
    }

    /// Records that a connection to or from `peer` was replaced.
    pub(crate) fn note_break(&mut self, peer: Id) {
        let now = self.last_turn;
        if let Some(link) = self.link_to(peer) {
            link.breaks = link.breaks.saturating_add(1);
            link.last_breaks.push_front(now);
            link.last_breaks.truncate(MAX_RECENT_BREAKS);
        }
    }

    /// Records that `bytes` from `peer` are at hand. The last `partial` ones will be reported again.
    pub(crate) fn note_bytes(&mut self, peer: Id, bytes: usize, partial: usize) {
        if let Some(link) = self.link_to(peer) {
            let new = bytes.saturating_sub(replace(&mut link.partial, partial));
            link.received = link.received.saturating_add(new);
            link.received_since_well = link.received_since_well.saturating_add(new);
        }
    }

    pub(super) fn note_echo(&mut self, from: Id, number: u64, now: Time) {
        let sent = Duration::from_millis(number.wrapping_sub(self.seed));
        if let Some(link) = self.link_to(from)
            && link.probed_at.is_some_and(|at| sent <= at.since_epoch())
        {
            (link.echoed, link.breaks) = (link.echoed.max(Some(Time::from_epoch(sent))), 0);
            link.probes.retain(|(at, _)| at.since_epoch().as_millis() > sent.as_millis());
            let round_trip = now.since(Time::from_epoch(sent)).min(PROMPT);
            link.shortest_round_trip = link.shortest_round_trip.min(round_trip);
            link.queue_time = (7 * link.queue_time + round_trip - link.shortest_round_trip) / 8;
        }
    }

    pub(super) fn note_testimony(&mut self, from: Id, term: Term, has_queue: bool, now: Time) {
        if self.link.as_ref().is_some_and(|link| link.term == term) {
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
        let has_closed = !replace(&mut self.was_closed, turn.is_closed) && turn.is_closed;
        let has_lost_leader = replace(&mut self.had_leader, turn.has_leader) && !turn.has_leader;
        let Some(link) = &mut self.link else {
            return;
        };
        let is_voter = members.is_voter(members.own_id());
        self.testimonies.retain(|_, testimony| now.since(testimony.at) < TESTIMONY_LIFETIME);
        let is_majority = |counts: fn(&Testimony) -> bool| {
            is_voter && members.is_quorum(|id| id == link.leader || self.testimonies.get(&id).is_some_and(counts))
        };
        let is_dispensable = is_majority(|_| true);
        // A witness's queue may mean that the leader's link is full. TCP can share that very unevenly, which explains late
        // echoes, but not that every connection breaks.
        let has_witnesses = match self.sick_until.is_some() || usize::from(link.breaks) >= MAX_RECENT_BREAKS {
            true => is_dispensable,
            false => is_majority(|testimony| !testimony.has_queue),
        };
        if has_witnesses {
            self.witnessed_at = now;
        } else {
            self.unwitnessed_at = now;
        }
        // The others replace their connections to a process that was paused.
        if step > LONGEST_STEP {
            link.forget_faults();
        }
        if step > LONGEST_STEP || !link.is_overdue(now) {
            (link.overdue_for, link.received) = (Duration::ZERO, 0);
        } else if has_witnesses && link.is_open {
            link.overdue_for += step;
        }
        let is_prompt = now.since(link.echoed.unwrap_or(link.since)) < PROMPT;
        let is_well = is_prompt && link.echoed.is_some() && turn.is_fresh;
        if has_lost_leader && has_witnesses {
            link.last_silences.push_front(now);
            link.last_silences.truncate(MAX_SILENCES);
            link.unwell_for += SILENCE;
        }
        link.count(is_well, now.since(self.witnessed_at) < OVERDUE, step.min(LONGEST_STEP), now);
        // Heavy loss leaves good moments, which must not keep the port open.
        let has_lasted = (has_witnesses || turn.is_closed) && !is_well && link.unwell_for >= 2 * OVERDUE;
        let is_lossy = has_lasted && link.is_unsteady(now);
        // Nor may they open a port that has closed for lack of a leader. The end of a cut or an outage does that at once:
        // there, the witnesses outlast this member only by their last testimony.
        let is_outlasted = has_witnesses || self.witnessed_at > link.well_at + TESTIMONY_LIFETIME + TESTIMONY_INTERVAL;
        // At the end of a cut, a witness may connect a moment before the leader.
        let is_returning = has_witnesses && !link.is_open && now.since(self.unwitnessed_at) < PROMPT;
        let is_suspect =
            link.is_unsteady(now) || link.is_late(now) && link.unwell_for >= TESTIMONY_LIFETIME && !is_returning;
        let is_singled_out = has_closed && is_outlasted && is_suspect;
        link.is_cut = !link.is_open && (link.is_cut || self.sick_until.is_none());
        if link.overdue_for >= OVERDUE || is_lossy || is_singled_out || self.sick_until.is_some() && !is_well {
            self.sick_until = Some(now + OVERDUE);
        }
        let is_calm =
            link.last_silences.len() < MAX_SILENCES || now.since(link.last_silences[0]) >= CALM_AFTER_SILENCES;
        if self.sick_until.take_if(|until| is_calm && *until <= now).is_some() {
            link.forget_faults();
        }
        self.sick_until.take_if(|_| now.since(self.witnessed_at) >= SICK_WITHOUT_WITNESSES);

        // Small probes pass on each new connection, and on a narrow link once its clients have left. Padding may stall
        // the link, so it is used only while the cluster can do without this member.
        let is_padded = is_dispensable && (self.sick_until.is_some() || !is_prompt && link.breaks > 0);
        let interval = if is_padded && !is_prompt { SLOW_PROBE_INTERVAL } else { PROBE_INTERVAL };
        if link.probed_at.is_none_or(|at| now.since(at) >= interval) {
            link.probed_at = Some(now);
            if link.probes.len() < MAX_PROBES {
                link.probes.push_back((now, time_for(turn.request_bytes)));
            }
            let number = self.seed.wrapping_add(now.since_epoch().as_millis() as u64);
            outbox.extend(is_padded.then(|| (link.leader, Signal::PaddedProbe.message(link.term, number))));
            // Every release answers a probe of an unknown run with `Resend`.
            outbox.push((link.leader, Message::Probe { run: number, sent: 1 }));
        }
        if is_voter && is_well && turn.is_serving && self.testify_at <= now {
            self.testify_at = now + TESTIMONY_INTERVAL;
            let others = members.peers().iter().filter(|id| **id != link.leader && members.is_voter(**id));
            let has_queue = link.queue_time > MAX_QUEUE_TIME;
            outbox.extend(others.map(|id| (*id, Signal::Testimony.message(link.term, has_queue.into()))));
        }
    }
}

impl Link {
    fn count(&mut self, is_well: bool, are_others_well: bool, step: Duration, now: Time) {
        if is_well {
            (self.unwell_for, self.well_at) = (self.unwell_for.saturating_sub(step), now);
            self.received_since_well = 0;
            if self.unwell_for.is_zero() {
                self.forget_faults();
            }
        } else if are_others_well {
            self.unwell_for = (self.unwell_for + step).min(2 * OVERDUE).min(now.since(self.since));
        }
    }

    /// Whether the link keeps failing. Silences alone do not show that, because a full link drops packets, too.
    fn is_unsteady(&self, now: Time) -> bool {
        let recent = |times: &VecDeque<Time>| times.iter().filter(|at| now.since(**at) < RECENT).count();
        recent(&self.last_breaks) >= if recent(&self.last_silences) >= MAX_SILENCES { 1 } else { MAX_RECENT_BREAKS }
    }

    fn forget_faults(&mut self) {
        self.last_breaks.clear();
        self.last_silences.clear();
    }

    fn is_late(&self, now: Time) -> bool {
        self.probes.front().is_some_and(|&(at, allowance)| now >= at + PROMPT + allowance)
            && (time_for(self.received_since_well)..MAX_LATE).contains(&now.since(self.well_at))
    }

    /// Whether an echo is overdue, and the load in neither direction explains it.
    fn is_overdue(&self, now: Time) -> bool {
        self.probes.front().is_some_and(|&(at, allowance)| {
            let is_loaded = now < at + OVERDUE + allowance || time_for(self.received) >= OVERDUE;
            now >= at + OVERDUE && (!is_loaded || self.breaks >= MAX_BREAKS)
        })
    }
}

fn time_for(bytes: usize) -> Duration {
    TIME_PER_BYTE * u32::try_from(bytes).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEADER: Id = Id(2);
    const WITNESS: Id = Id(3);

    /// What a follower meets during one second.
    #[derive(Clone, Copy)]
    struct Second {
        runs: bool,
        leader: (Id, Term),
        has_leader: bool,
        is_fresh: bool,
        is_closed: bool,
        has_echoes: bool,
        passes_padding: bool,
        has_witness: bool,
        witness_has_queue: bool,
        breaks: bool,
        received: usize,
        request_bytes: usize,
    }

    const WELL: Second = Second {
        runs: true,
        leader: (LEADER, Term(1)),
        has_leader: true,
        is_fresh: true,
        is_closed: false,
        has_echoes: true,
        passes_padding: true,
        has_witness: true,
        witness_has_queue: false,
        breaks: false,
        received: 0,
        request_bytes: 0,
    };
    const LATE: Second = Second { has_echoes: false, ..WELL };

    /// Plays phases of so many seconds. Returns the seconds in which the follower becomes sick, or recovers.
    fn changes(phases: &[(usize, Second)]) -> Vec<u64> {
        changes_of(|health, _| health.sick_link().is_some(), phases)
    }

    fn changes_of(verdict: fn(&Health, Time) -> bool, phases: &[(usize, Second)]) -> Vec<u64> {
        let (members, mut health) = (Members::new(Id(1), &[LEADER, WITNESS]), Health::new(u64::MAX - 7));
        let mut changes = Vec::new();
        let tenths = phases.iter().flat_map(|(seconds, second)| std::iter::repeat_n(second, 10 * seconds));
        for (tenth, second) in (0..).zip(tenths).filter(|(_, second)| second.runs) {
            let (now, mut outbox) = (Time::from_epoch(Duration::from_millis(100 * tenth + 500)), Vec::new());
            let (leader, term) = second.leader;
            health.follow(leader, term, now);
            health.note_links(|_| !second.is_closed);
            health.note_bytes(LEADER, second.received / 10, 0);
            if second.has_witness {
                health.note_testimony(WITNESS, Term(1), second.witness_has_queue, now);
            }
            if second.breaks && tenth % 20 == 0 {
                health.note_break(LEADER);
            }
            let request_bytes = second.request_bytes;
            health.update(
                Turn {
                    now,
                    members: &members,
                    has_leader: second.has_leader,
                    is_fresh: second.is_fresh,
                    is_closed: second.is_closed,
                    is_serving: true,
                    request_bytes,
                },
                &mut outbox,
            );
            for (_, message) in outbox {
                match message {
                    Message::Probe { run, .. } if second.has_echoes => health.note_echo(leader, run, now),
                    Message::Parcel(_) if !second.passes_padding => break,
                    _ => {}
                }
            }
            if verdict(&health, now) != (changes.len() % 2 == 1) {
                changes.push((tenth + 1) / 10);
            }
        }
        changes
    }

    #[test]
    fn a_narrow_link_makes_a_voter_sick_until_it_has_been_prompt_for_five_seconds() {
        let narrow = Second { received: 50_000, ..LATE };
        assert_eq!(changes(&[(20, narrow), (3, WELL), (7, narrow), (20, WELL)]), [10, 35]);
    }

    #[test]
    fn small_probes_do_not_hide_a_link_that_drops_large_packets() {
        assert_eq!(
            changes(&[(2, Second { breaks: true, ..LATE }), (60, Second { passes_padding: false, ..WELL })]),
            [10]
        );
    }

    #[test]
    fn load_in_either_direction_is_an_excuse_unless_the_link_keeps_breaking() {
        for loaded in [Second { received: 100_000, ..LATE }, Second { request_bytes: 16 << 20, ..LATE }] {
            assert!(changes(&[(100, loaded)]).is_empty());
            assert_eq!(changes(&[(100, Second { breaks: true, ..loaded })]), [10]);
        }
    }

    #[test]
    fn a_closed_member_must_prove_a_link_that_kept_breaking_but_not_one_that_was_cut() {
        let cut = Second { is_closed: true, ..LATE };
        assert!(changes(&[(20, cut), (10, WELL)]).is_empty());
        assert_eq!(changes(&[(20, Second { breaks: true, ..cut }), (10, WELL)]).len(), 2);
    }

    #[test]
    fn a_port_that_heavy_loss_has_closed_does_not_open_at_the_next_good_moment() {
        let behind = Second { breaks: true, is_fresh: false, ..WELL };
        let alone = Second { has_witness: false, ..behind };
        let closed = |second| Second { is_closed: true, ..second };
        assert_eq!(changes(&[(5, behind), (1, WELL), (3, behind), (1, closed(behind)), (10, WELL)]).len(), 2);
        assert_eq!(changes(&[(7, behind), (1, WELL), (4, alone), (1, closed(alone)), (10, WELL)]).len(), 2);
        assert!(changes(&[(10, WELL), (15, closed(alone)), (10, WELL)]).is_empty(), "an outage of all members");
    }

    #[test]
    fn a_member_that_closes_while_it_hears_witnesses_must_prove_its_link() {
        let outage =
            |second| changes(&[(10, WELL), (6, second), (2, Second { is_closed: true, ..second }), (10, WELL)]);
        assert_eq!(outage(LATE), [16, 23]);
        assert!(outage(Second { has_witness: false, ..LATE }).is_empty());
        assert!(outage(Second { received: 100_000, ..LATE }).is_empty());
    }

    #[test]
    fn a_new_leader_ends_the_doubt_after_a_cut_but_not_after_a_poor_link() {
        let cut = (2, Second { is_closed: true, ..LATE });
        let replaced = (10, Second { leader: (WITNESS, Term(2)), ..WELL });
        assert_eq!(changes(&[(10, WELL), (6, LATE), cut, replaced]), [16, 18]);
        assert_eq!(changes(&[(16, Second { received: 50_000, ..LATE }), cut, replaced]), [10, 23]);
    }

    #[test]
    fn good_moments_do_not_hide_a_link_that_keeps_breaking() {
        assert!(changes(&[(60, Second { breaks: true, ..WELL })]).is_empty());
        let behind = Second { breaks: true, is_fresh: false, ..WELL };
        assert!(changes(&[(3, behind), (4, WELL)].repeat(10)).is_empty());
        assert!(matches!(changes(&[(4, behind), (1, WELL)].repeat(10))[..], [13..=16]));
    }

    #[test]
    fn repeated_silences_of_the_leader_count_once_a_connection_has_broken() {
        let stalls = [(2, Second { has_leader: false, ..LATE }), (1, LATE), (1, WELL)].repeat(10);
        assert!(changes(&stalls).is_empty());
        let broken = [&stalls[..], &[(2, Second { breaks: true, ..LATE })], &stalls[..]].concat();
        assert_eq!(changes(&broken).len(), 1);
    }

    #[test]
    fn reconnections_at_the_end_of_a_cut_do_not_keep_the_port_closed() {
        let cut = Second { has_leader: false, has_witness: false, ..LATE };
        let reconnecting = Second { is_closed: true, breaks: true, ..cut };
        let catching_up = Second { is_closed: true, is_fresh: false, ..WELL };
        assert!(changes(&[(10, WELL), (6, cut), (6, reconnecting), (1, catching_up), (10, WELL)]).is_empty());
    }

    #[test]
    fn a_witness_that_returns_before_the_leader_does_not_keep_the_port_closed() {
        let cut = Second { has_leader: false, has_witness: false, ..LATE };
        let closing = Second { has_witness: true, is_closed: true, ..cut };
        assert!(changes(&[(10, WELL), (5, cut), (1, closing), (10, WELL)]).is_empty());
    }

    #[test]
    fn rare_faults_do_not_add_up_under_lasting_load() {
        let loaded = Second { received: 200_000, ..LATE };
        let batch = [(6, loaded), (2, WELL)];
        let with_reset = [(4, Second { breaks: true, ..loaded }), (2, loaded), (2, WELL)];
        let with_silence = [(1, Second { has_leader: false, ..loaded }), (5, loaded), (2, WELL)];
        assert!(changes(&[&with_reset[..], &with_reset, &with_silence, &batch].concat().repeat(9)).is_empty());
    }

    #[test]
    fn a_member_that_has_recovered_does_not_close_again_under_load() {
        let loaded = Second { received: 200_000, ..LATE };
        assert_eq!(changes(&[(14, Second { breaks: true, ..loaded }), (6, WELL), (60, loaded)]).len(), 2);
    }

    #[test]
    fn a_lucky_spell_does_not_open_the_port_of_a_lossy_link() {
        let lossy = [(3, Second { has_leader: false, breaks: true, ..LATE }), (1, LATE)].repeat(5);
        assert_eq!(changes(&[&lossy[..], &[(7, WELL)], &lossy, &[(10, WELL)]].concat()).len(), 2);
    }

    #[test]
    fn nobody_becomes_or_stays_sick_without_witnesses() {
        let alone = Second { has_witness: false, ..LATE };
        assert!(changes(&[(5, WELL), (2, LATE), (300, alone), (2, LATE), (10, WELL)]).is_empty());
        assert_eq!(changes(&[(20, LATE), (60, alone)]), [10, 42]);
    }

    #[test]
    fn a_member_is_late_only_for_a_while_with_witnesses_and_without_load() {
        let lateness = |seconds, second| {
            changes_of(|health, now| health.is_late(Term(1), now), &[(10, WELL), (seconds, second), (10, WELL)])
        };
        assert_eq!(lateness(4, LATE), [11, 14]);
        assert_eq!(lateness(60, Second { received: 50_000, ..LATE }), [11, 26]);
        assert_eq!(lateness(60, Second { has_witness: false, ..LATE }), [11, 13]);
        assert!(lateness(60, Second { received: 100_000, ..LATE }).is_empty());
        assert!(lateness(60, Second { request_bytes: 16 << 20, ..LATE }).is_empty());
    }

    #[test]
    fn a_long_turn_of_its_own_does_not_make_a_member_sick() {
        assert!(changes(&[(8, LATE), (20, Second { runs: false, ..LATE }), (3, LATE), (10, WELL)]).is_empty());
    }

    #[test]
    fn repeated_pauses_of_its_process_do_not_make_a_member_sick() {
        let pause = [(2, Second { runs: false, ..LATE }), (2, Second { breaks: true, is_fresh: false, ..WELL })];
        assert!(changes(&pause.repeat(20)).is_empty());
    }

    #[test]
    fn a_witness_with_a_queue_counts_only_against_a_broken_link_or_a_sick_member() {
        let queued = |second| Second { witness_has_queue: true, ..second };
        let wrong_mtu = queued(Second { passes_padding: false, ..WELL });
        assert!(changes(&[(60, queued(Second { received: 50_000, ..LATE }))]).is_empty());
        let breaking = queued(Second { breaks: true, ..LATE });
        assert!(changes(&[(8, breaking), (60, queued(LATE))]).is_empty(), "two resets");
        assert_eq!(changes(&[(10, breaking), (60, wrong_mtu)]), [13]);
        assert_eq!(changes(&[(12, LATE), (60, wrong_mtu), (10, queued(WELL))]).len(), 2);
        assert_eq!(changes(&[(12, LATE), (60, wrong_mtu)]), [10]);
    }

    #[test]
    fn a_witness_tells_a_queue_from_distance() {
        // The echoes take these times in turn. Returns what the last testimony says.
        let has_queue = |round_trips_ms: &[u64]| {
            let (members, mut health) = (Members::new(Id(1), &[LEADER, WITNESS]), Health::new(0));
            let (mut round_trips, mut echoes, mut last) = (round_trips_ms.iter().cycle(), Vec::new(), None);
            for ms in (0..20_000).step_by(10) {
                let (now, mut outbox) = (Time::from_epoch(Duration::from_millis(ms)), Vec::new());
                health.follow(LEADER, Term(1), now);
                echoes.extract_if(.., |(at, _)| *at <= ms).for_each(|(_, run)| health.note_echo(LEADER, run, now));
                let (has_leader, is_fresh, is_serving) = (true, true, true);
                let turn = Turn {
                    now,
                    members: &members,
                    has_leader,
                    is_fresh,
                    is_closed: false,
                    is_serving,
                    request_bytes: 0,
                };
                health.update(turn, &mut outbox);
                for (_, message) in outbox {
                    match message {
                        Message::Probe { run, .. } => echoes.push((ms + round_trips.next().expect("a cycle"), run)),
                        Message::Parcel(testimony) => last = Some(testimony.run != 0),
                        _ => {}
                    }
                }
            }
            last.expect("a testimony")
        };
        assert!(!has_queue(&[300, 340]));
        assert!(!has_queue(&[10, 10, 10, 10, 10, 10, 10, 200]));
        assert!(has_queue(&[10, 200, 300, 150]));
    }
}
