//! Decides when the leader creates a log entry, and fills it with the requests gathered since the last one.
//!
//! Each entry costs messages and a disk sync, so requests should be batched into few entries, but batching should not
//! delay them for long. An entry is *in flight* from its creation until it is applied. With fewer than
//! [`Options::max_in_flight`] entries in flight, a new one is created at once. Beyond that, requests accumulate until
//! their entry is full, or is due by [`Agenda::next_entry_at`]. [`has_room_after`] sets the upper limit for entries in
//! flight.
//!
//! Most writes are logged unchanged. Five kinds first need a *trial*: expensive requests such as scripts, writes that
//! may exceed a memory or disk limit, writes that the log version lacks, which the trial refuses,
//! writes that may wake a blocked *pop* such as `BLPOP`, and flushes, which must
//! begin an entry. In a trial, the leader runs the requests, records their writes, and undoes them. The log then gets
//! the recorded writes, the *outcome*. A large outcome is split into *parts*, one per entry.
//!
//! A [bulk removal](crate::redis::Keyspace::is_bulk_removal) never gets a trial, and has an entry of its own instead.
//!
//! A trial must see all earlier writes. So it either waits until the entries in flight are applied, or *redoes* those
//! entries: it runs their writes before its own requests.
//!
//! The leader also creates entries without requests: to renew its lease, to expire keys, and to log the current time.
//!
//! The glossary in `docs/code/server.md` defines the terms.

use std::collections::VecDeque;
use std::time::Duration;

use super::serving::{mark_requests, may_serve_pops};
use super::space::Space;
use super::trying::{Sources, can_redo_unapplied, try_proposal};
use crate::member::clients::{Load, Proposal, Requests};
use crate::member::forwarding::Inbox;
use crate::member::log::batch::Record;
use crate::member::log::{Core, Leadership, Upgrade};
use crate::member::options::Options;
use crate::redis::Spec;
use crate::redis::keyspace::any_write;
use crate::redis::packed::packed_len;
use leasekv::consensus::{Index, Time};

/// The minimum interval between log entries that only make keys expire. An idle leader appends such entries because
/// keys expire by the timestamps in the log, not by each member's clock.
const EXPIRY_INTERVAL_MS: u64 = 100;
/// The interval between log entries that only carry the current time to a peer that may have restarted.
const TIMESTAMP_INTERVAL_MS: u64 = 1_000;
/// If the last entry's timestamp is at least this old when the entry is sent, another entry follows it. The receiver
/// would otherwise take the old timestamp for the current time.
const OLD_ENTRY_MS: u64 = 200;
/// If the entries in flight are small, the limit on their number is multiplied by this. See [`has_room_after`].
const SMALL_PER_FULL: usize = 4;
/// After a trial that took the time `t`, no trial may redo entries for `PAUSE_PER_TRIAL_TIME * t`. So a busy leader
/// spends only a part of its time on redoing entries, and rarely runs a slow command twice.
const PAUSE_PER_TRIAL_TIME: u32 = 2;

/// The inputs from the member's other components that decide whether and when the next entry is created.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Agenda {
    /// Whether the log must switch to a later format version.
    pub upgrade: Upgrade,
    /// Whether this leader is handing over, and must first log the current time, from which its successor continues.
    pub must_inform_successor: bool,
    /// Whether an entry is needed to renew the lease: for clients that are reading, or to check that an idle leader
    /// still has a quorum.
    pub must_renew: bool,
    /// Whether reads may run now, without an entry: all committed entries are applied, and the turn has time left.
    pub may_read: bool,
    /// Whether a trial may run. A trial produces replies, so none runs while too many bytes of replies are unsent.
    pub may_run_trial: bool,
    /// Whether this member has blocked pops, such as `BLPOP`, and may [serve](super::serving) them.
    pub may_run_pops: bool,
    /// The time from which a new entry may be created although `max_in_flight` entries are in flight. If commits are
    /// slow, this makes the leader create entries at even intervals. `None` if only a full entry may exceed that limit.
    pub next_entry_at: Option<Time>,
    /// The earliest time at which a trial may redo the entries in flight; `None` if it must wait until they are
    /// applied.
    pub redo_at: Option<Time>,
}

impl Agenda {
    /// Whether this member may create an entry now. A leader that may have lost its quorum or is handing over may only
    /// log the time for its successor. No entry may come between the parts of an outcome.
    fn may_propose(self, core: &Core, requests: &Requests, inbox: &Inbox) -> bool {
        let may_append_as_leader = match core.leadership {
            Leadership::Leading(_) => self.upgrade != Upgrade::NeedsQuorum,
            Leadership::Switching(_) => matches!(self.upgrade, Upgrade::Due(_)),
            Leadership::Doubting(_) => self.must_inform_successor,
            Leadership::Following(_) | Leadership::Leaderless => false,
        };
        may_append_as_leader
            && requests.unfinished().is_none()
            && self.may_stop_batching(core, requests, inbox)
            && (self.must_inform_successor || !must_wait_for_disk(core))
    }

    /// Whether the next entry may be created now, instead of gathering more requests. The answer is yes if few entries
    /// are in flight. Otherwise the entry must be due or full, and [`has_room_after`] must allow it.
    fn may_stop_batching(self, core: &Core, requests: &Requests, inbox: &Inbox) -> bool {
        let in_flight = requests.proposed().len();
        let is_full =
            requests.gathered().front().map_or(0, Proposal::bytes) + inbox.bytes() >= core.options.entry_bytes;
        let is_due = self.next_entry_at.is_some_and(|at| at <= core.now());
        in_flight < core.options.max_in_flight || (is_due || is_full) && has_room_after(in_flight, core, requests)
    }

    /// Whether a trial may run now: no entry is in flight, or the trial may redo the entries in flight.
    fn may_run_trial_now(self, core: &Core) -> bool {
        let may_redo = || self.redo_at.is_some_and(|at| at <= core.now()) && can_redo_unapplied(core);
        self.may_run_trial && (core.has_applied_all() || may_redo())
    }

    /// Whether an idle leader has a reason to append an entry. One reason is that an earlier leader has logged only
    /// some parts of an outcome. The members keep those parts in memory until another entry follows.
    fn needs_empty_entry(self, core: &Core) -> bool {
        self.must_renew || self.must_inform_successor || must_log_time(core) || core.keyspace().has_parts()
    }

    /// Whether the leader has something to propose without further input.
    pub(crate) fn is_urgent(self, core: &Core, requests: &Requests, inbox: &Inbox) -> bool {
        // Requests are left over if long reads used up the time budget of the last turn.
        let has_leftovers =
            has_queued(requests, inbox) && core.has_applied_all() && core.next_check_of_copy().is_none();
        (matches!(self.upgrade, Upgrade::Due(_)) || has_leftovers) && self.may_propose(core, requests, inbox)
    }

    /// When the leader must wake up to create an entry for the queued requests. `None` if no request is queued, or no
    /// timer holds back the entry.
    pub(crate) fn next_entry_wakeup(self, core: &Core, requests: &Requests, inbox: &Inbox) -> Option<Time> {
        let next = [self.next_entry_at, self.redo_at].into_iter().flatten().filter(|at| *at > core.now()).min();
        next.filter(|_| core.is_leading() && has_queued(requests, inbox))
    }

    /// The time at which this leader must wake up and create an entry to expire keys. `None` if no key has a TTL, this
    /// member is not the leader, requests are waiting, or a log format upgrade is pending.
    pub(crate) fn next_expiry_wakeup(self, core: &Core, requests: &Requests, inbox: &Inbox) -> Option<Time> {
        // Queued requests may be waiting for their trial. No entry can overtake them, and their own entry will carry
        // the current time, so no wakeup is needed.
        let is_idle = !requests.has_proposed() && !has_queued(requests, inbox);
        let at_ms =
            next_timestamp_ms(core).filter(|_| core.is_leading() && self.upgrade != Upgrade::NeedsQuorum && is_idle)?;
        Some(core.now() + Duration::from_millis(at_ms.saturating_sub(core.log_ms())))
    }
}

/// What the leader does next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// Append the next part of a large outcome.
    AppendPart,
    /// Append an entry, with or without requests.
    Append,
    /// Serve the queued requests without an entry. They are all reads.
    Read,
    /// Do nothing more in this turn.
    Idle,
}

#[derive(Debug, Default)]
pub(crate) struct Proposer {
    /// Whether to propose a log entry even without writes. This is set in two cases:
    /// - A read has found an expired key, and only applying an entry can remove the key.
    /// - A membership change must know which followers are alive, and a new entry makes them respond.
    pub needs_entry: bool,
    /// The ID of a checkpoint that this leader has to log. At a checkpoint, all members copy their keys for a
    /// comparison.
    checkpoint_wanted: Option<u64>,
    /// Whether entries with old timestamps may be sent now, because a connection to a peer has opened or the leadership
    /// has changed since the last turn.
    may_send_old_entries: bool,
    /// The earliest time at which a trial may redo entries again. See [`PAUSE_PER_TRIAL_TIME`].
    pub next_redo_at: Time,
}

impl Proposer {
    /// Asks for the checkpoint `id` to be logged with the next entry. Returns `false` unless this member leads.
    pub(crate) fn request_checkpoint(&mut self, id: u64, core: &Core) -> bool {
        self.checkpoint_wanted = core.is_leading().then_some(id);
        core.is_leading()
    }

    pub(crate) fn note_link_opened(&mut self) {
        self.may_send_old_entries = true;
    }

    pub(crate) fn note_leadership_changed(&mut self) {
        (self.needs_entry, self.checkpoint_wanted) = (false, None);
        self.may_send_old_entries = true;
    }

    /// Decides what the leader does next. The caller carries out the step, and asks again.
    pub(crate) fn next_step(
        &self,
        agenda: Agenda,
        core: &Core,
        requests: &Requests,
        inbox: &Inbox,
        space: &Space,
    ) -> Step {
        // Keep at most `max_full_in_flight` parts of a large outcome in flight.
        let window = core.options.max_full_in_flight as u64;
        if requests.unfinished().is_some_and(|last| last.index.0 < core.applied().0 + window) {
            return Step::AppendPart;
        }
        if !agenda.may_propose(core, requests, inbox) {
            return Step::Idle;
        }
        let has_work =
            |proposal: &Proposal| !proposal.writes.is_empty() || space.needs_trial(proposal.load(), core, requests);
        let changes_something = requests.gathered().iter().any(has_work)
            || !inbox.is_empty()
            || self.needs_entry
            || self.checkpoint_wanted.is_some()
            || matches!(agenda.upgrade, Upgrade::Due(_));
        let has_reads = !requests.gathered().is_empty();
        if changes_something {
            Step::Append
        } else if requests.has_proposed() {
            // The reads may have to follow writes of their connections that are still in flight.
            Step::Idle
        } else if has_reads && !agenda.may_read {
            Step::Append
        } else if has_reads {
            Step::Read
        } else if agenda.needs_empty_entry(core) {
            Step::Append
        } else {
            Step::Idle
        }
    }

    /// Carries out [`Step::Append`]. Returns `false` if the requests have to wait for their trial, or for memory.
    ///
    /// `clock` is read again after a trial, which can take seconds.
    pub(crate) fn append(
        &mut self,
        agenda: Agenda,
        core: &mut Core,
        Sources { clients, requests, inbox }: Sources<'_>,
        space: &Space,
        clock: &impl Fn() -> Time,
    ) -> bool {
        let now = core.now();
        // An upgrade has an entry of its own, because the new format decides how requests are logged.
        let direct_bytes = requests.gathered().front().map_or(0, Proposal::bytes);
        let (version, (has_direct, mut parcels, forwarded)) = match agenda.upgrade {
            Upgrade::Due(version) => (Some(version), (false, 0, Load::default())),
            // A leader that hands over logs the time even before its switch.
            _ if !core.has_served_version() => (None, (false, 0, Load::default())),
            Upgrade::None | Upgrade::NeedsQuorum => (None, inbox.plan(direct_bytes, core.options.entry_bytes)),
        };
        let mut proposal = if has_direct { requests.next_proposal() } else { Proposal::default() };
        assert!(
            proposal.is_empty() && parcels == 0 || core.has_served_version(),
            "no request is logged in an old version"
        );
        let mut load = proposal.load() + forwarded;
        let all_writes = || std::iter::once(&proposal.writes[..]).chain(inbox.planned_writes(parcels));
        if core.must_hold_back(all_writes()) {
            requests.put_back(proposal);
            return false;
        }
        for writes in load.may_claim.then(all_writes).into_iter().flatten() {
            any_write(writes, |spec, args| {
                load.growth += core.keyspace().claimed_bytes(spec, args);
                false
            });
        }
        let mut needs_trial = space.needs_trial(load, core, requests)
            || all_writes().any(|writes| {
                agenda.may_run_pops && may_serve_pops(writes, &clients.blocked, core.keyspace())
                    || core.keyspace().may_take_too_many(writes)
            });
        if needs_trial {
            let is_bulk_removal = |spec: &Spec, args: &[&[u8]]| space.is_bulk_removal(spec, args, core.keyspace());
            let first = proposal.each(&proposal.writes).next();
            if first.is_some_and(|(request, args)| is_bulk_removal(request.spec, &args)) {
                requests.put_back(proposal.split_off(1));
                (needs_trial, parcels, load) = (false, 0, proposal.load());
            } else if proposal.is_empty() && parcels > 0 && inbox.split_off_first_if(is_bulk_removal) {
                (needs_trial, parcels, load) = (false, 1, Load::default());
            }
        }
        let mut entries = if !needs_trial {
            let start = mark_requests(&mut proposal);
            (proposal.logged, proposal.growth) = (start..proposal.writes.len(), load.growth);
            if proposal.requests.iter().any(|request| request.is_returnable) {
                let mut offset = start;
                for (write, args) in proposal.each(&proposal.writes[start..]).filter(|(it, _)| it.is_write()) {
                    clients.returns.note_logging(write, core.consensus.term(), offset);
                    offset += packed_len(&args);
                }
            }
            inbox.pack(parcels, &mut proposal.writes);
            let checkpoint = self.checkpoint_wanted.take().map(Record::Checkpoint);
            VecDeque::from([core.log_time.stamp(now, version, checkpoint, &proposal.writes)])
        } else if agenda.may_run_trial_now(core) {
            let checkpoint = self.checkpoint_wanted.take().map(Record::Checkpoint);
            let first = core.log_time.stamp(now, version, checkpoint, &[]);
            let entries = try_proposal(
                &mut proposal,
                parcels,
                &first,
                agenda.may_run_pops,
                core,
                Sources { clients, requests, inbox },
                space,
            );
            core.set_clock(clock());
            core.progress.note(core.now());
            self.next_redo_at = core.now() + PAUSE_PER_TRIAL_TIME * core.now().since(now);
            entries
        } else {
            requests.put_back(proposal);
            return false;
        };
        let first = entries.pop_front().expect("a proposal has an entry");
        let id = core.propose(first);
        requests.note_proposed(id, entries, proposal);
        self.needs_entry = false;
        true
    }

    /// Appends an entry with the current time if entries with old timestamps are being sent. `last` is the last log
    /// index before this turn created any entries.
    pub(crate) fn end_turn(&mut self, last: Index, core: &mut Core, requests: &mut Requests) {
        let is_sending = std::mem::take(&mut self.may_send_old_entries) || core.last_index() > last;
        if is_sending && needs_fresh_timestamp(core, requests) {
            let batch = core.log_time.stamp(core.now(), None, None, &[]);
            let id = core.propose(batch);
            requests.note_proposed(id, VecDeque::new(), Proposal::default());
            self.needs_entry = false;
        }
    }
}

/// Whether the limits on entries in flight allow another entry after the first `count` of them.
///
/// Up to `max_full_in_flight` entries of any size may be in flight. Up to [`SMALL_PER_FULL`] times as many are allowed
/// while their total size is below that of `max_full_in_flight - 1` full entries, which leaves room for a full one.
fn has_room_after(count: usize, core: &Core, requests: &Requests) -> bool {
    let Options { max_full_in_flight, entry_bytes, .. } = core.options;
    let batches = requests.proposed().take(count).filter_map(|id| core.consensus.log().entry(id.index)?.command());
    let has_bytes_left = || {
        batches.map(|batch| batch.requests.len()).sum::<usize>()
            < max_full_in_flight.saturating_sub(1).saturating_mul(entry_bytes)
    };
    count < max_full_in_flight || count / SMALL_PER_FULL < max_full_in_flight && has_bytes_left()
}

/// Whether the leader's own disk must catch up first. Followers commit without it, so entries pile up in its queue.
fn must_wait_for_disk(core: &Core) -> bool {
    let log = core.consensus.log();
    let unsynced = log.last_index().0.saturating_sub(log.durable_index().0);
    unsynced > core.options.max_full_in_flight as u64
        && !core.keyspace().has_room_to_grow(core.options.max_gathered_bytes)
}

/// Whether requests wait for this leader to propose them.
pub(crate) fn has_queued(requests: &Requests, inbox: &Inbox) -> bool {
    !requests.gathered().is_empty() || !inbox.is_empty()
}

/// Whether the leader must append an entry with the current time, because its last entry has an old timestamp and some
/// peer has yet to acknowledge it. A timestamp gets old when its entry waits for a connection, for a slow trial, or for
/// earlier parts of an outcome.
///
/// A peer cannot tell how old an entry is, so it takes the old timestamp for the current time. That has two effects. If
/// the peer is elected, keys expire late. If the peer's machine was paused, the peer underestimates the pause, and may
/// run requests whose clients have long given up. So the entry is appended even if this leader may have lost its
/// quorum.
fn needs_fresh_timestamp(core: &Core, requests: &Requests) -> bool {
    let log = core.consensus.log();
    let may_append = core.leadership.term().is_some()
        && requests.unfinished().is_none()
        && has_room_after(requests.proposed().len().saturating_sub(1), core, requests);
    may_append
        && core.log_time.ms_since_stamp(core.now()) >= OLD_ENTRY_MS
        && core.consensus.match_indices().any(|(_, matched)| matched < log.last_index())
}

/// Whether the leader must append an entry just to log the current time, which members need for expiring keys. It must
/// do so if:
///
/// - Keys are due to expire.
/// - Some keys have a TTL, and a peer may have restarted. That peer needs a new entry to learn the leader's time.
/// - The wall clock has jumped.
fn must_log_time(core: &Core) -> bool {
    next_timestamp_ms(core).is_some_and(|at_ms| at_ms <= core.log_ms())
        || core.log_time.has_wall_clock_jumped(core.now())
}

/// The time at which the leader must next append an entry, because keys expire only by the timestamps in log
/// entries. `None` if no key has a TTL. Old tokens of `ONCE` count as such keys.
///
/// Normally this is when the next key is due. It is sooner if a peer may have restarted and has received no entry
/// since. Such a peer does not know how old its stored entries are. If it were elected, it would have to estimate the
/// time from wall clocks.
fn next_timestamp_ms(core: &Core) -> Option<u64> {
    let keyspace = core.keyspace();
    let next_end_ms = keyspace.next_cleanup_ms()?;
    // One entry removes only a limited number of expired keys. If some remain, the next entry is due at once.
    if next_end_ms <= keyspace.time_ms() {
        return Some(next_end_ms);
    }
    let after = |interval_ms| keyspace.time_ms().saturating_add(interval_ms);
    let due_ms = next_end_ms.max(after(EXPIRY_INTERVAL_MS));
    match core.log_time.has_peer_without_time(&core.consensus) {
        true => Some(due_ms.min(after(TIMESTAMP_INTERVAL_MS))),
        false => Some(due_ms),
    }
}
