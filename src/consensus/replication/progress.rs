//! The leader's state for one follower: replication progress, and the schedule for sending messages.

use std::time::Duration;

use super::contact::Contact;
use super::transfer::SnapshotTransfer;
use crate::consensus::log::Log;
use crate::consensus::options::Limits;
use crate::consensus::server::window::Window;
use crate::consensus::time::Time;
use crate::consensus::types::{Index, LogId};

/// See [`Progress::keeps_losing_entries`].
const MAX_LOST_WINDOWS: u32 = 3;

/// How a leader sends entries to a follower.
#[derive(Clone, Debug)]
pub(crate) enum State {
    /// The leader is searching for the point where the follower's log matches its own. It guesses the next index, sends
    /// one append, and waits for the response.
    Probe {
        /// Whether the follower has rejected the last append, and the leader has yet to retry with a better guess.
        is_refused: bool,
    },
    /// The follower's log matches. New entries are sent without waiting for a response.
    Replicate,
    /// The follower needs entries that the leader has removed. It is sent a snapshot instead.
    Snapshot(Box<SnapshotTransfer>),
}

/// One follower's state from the leader's point of view.
#[derive(Clone, Debug)]
pub(crate) struct Progress {
    /// The phase of replication: searching for a matching entry, streaming entries, or sending a snapshot.
    pub state: State,
    /// Raft's `matchIndex`: the last index at which the follower's log is known to match the leader's.
    pub matched: Index,
    /// The index of the next entry to send, either for the first time or again.
    pub next: Index,
    /// The last index that has been sent in this term.
    pub sent_through: Index,
    /// The highest commit index sent to the follower. Only appends that asked for a response count, because the leader
    /// would not notice the loss of any other.
    pub sent_commit: Index,
    /// Whether the follower needs more entries than fitted into the last append.
    pub has_backlog: bool,
    /// The times of the latest messages to and from the follower.
    pub contact: Contact,
    /// The unacknowledged appends. Always empty unless the links are reliable.
    pub window: Window,
    /// How often the follower has lost a full window since `matched` last advanced.
    pub lost_windows: u32,
    /// When `next` was last moved back. On a reliable link, refusals of earlier appends are no news.
    pub backed_off_at: Time,
    /// Whether the follower must do without a snapshot for now, because the leader lacks the memory for one.
    pub is_snapshot_withheld: bool,
}

impl Progress {
    /// The initial state of a follower whose log is assumed to match through `last`.
    pub(crate) fn new(last: Index, contact: Contact) -> Progress {
        Progress {
            state: State::Probe { is_refused: false },
            matched: Index::ZERO,
            next: last.next(),
            sent_through: Index::ZERO,
            sent_commit: Index::ZERO,
            has_backlog: false,
            contact,
            window: Window::default(),
            lost_windows: 0,
            backed_off_at: Time::ZERO,
            is_snapshot_withheld: false,
        }
    }

    /// The snapshot being sent to the follower, if there is one.
    pub(crate) fn transfer(&self) -> Option<&SnapshotTransfer> {
        match &self.state {
            State::Snapshot(transfer) => Some(transfer),
            State::Probe { .. } | State::Replicate => None,
        }
    }

    /// Whether the follower's log is known to match the leader's, so that new entries need not wait for a response.
    pub(crate) fn is_replicating(&self) -> bool {
        matches!(self.state, State::Replicate)
    }

    /// Whether to send entries now instead of with the next heartbeat. `last` is the leader's last index, and
    /// `timeout` is the response timeout.
    pub(crate) fn wants_entries(&self, now: Time, last: Index, timeout: Duration) -> bool {
        match self.state {
            // A follower that must do without its snapshot would refuse each append at once.
            State::Probe { .. } => self.contact.awaiting_since.is_none() && !self.is_snapshot_withheld,
            State::Replicate if self.has_backlog => self.contact.awaiting_since.is_none(),
            State::Replicate => self.next <= last && !self.contact.is_silent(now, timeout),
            // A follower gets no entries while it is receiving a snapshot.
            State::Snapshot(_) => false,
        }
    }

    /// Whether the next append on a reliable link may carry entries: the logs match, and the window has room. A late
    /// response is no reason to wait, because a follower with a slow disk stores later entries with its next sync.
    pub(crate) fn takes_entries(&self, limits: &Limits) -> bool {
        self.is_replicating() && self.window.has_room(limits)
    }

    /// Whether the follower needs a snapshot, although the leader has the entries that it lacks. A follower whose disk
    /// is too small for a window of entries exits, and gets the same window after each restart. It would never see
    /// the later entries, which may have deleted enough for a snapshot to fit.
    pub(crate) fn keeps_losing_entries(&self) -> bool {
        self.lost_windows >= MAX_LOST_WINDOWS
    }

    /// Makes the next message, which is due at once, ask the follower what it has.
    pub(crate) fn probe_again(&mut self) {
        match &mut self.state {
            State::Snapshot(transfer) => transfer.ask_again(),
            State::Probe { .. } | State::Replicate => {
                self.state = State::Probe { is_refused: false };
                self.contact.seeks_leader = true;
            }
        }
    }

    /// The time at which the next message to the follower is due. Usually that is a heartbeat, `interval` after the
    /// last message. There are three exceptions:
    ///
    /// - A snapshot transfer has its own schedule.
    /// - A follower that has started an election gets a message at once.
    /// - Unacknowledged entries are resent early if the follower is far behind, or if the caller asks for it with
    ///   `resends`. The wait starts at twice the response timeout (`timeout`), and doubles with each attempt.
    pub(crate) fn heartbeat_at(&self, interval: Duration, resends: bool, timeout: impl FnOnce() -> Duration) -> Time {
        if let State::Snapshot(transfer) = &self.state {
            return transfer.next_send_at(timeout, interval);
        }
        if self.contact.seeks_leader {
            return Time::ZERO;
        }
        let has_entries = self.has_backlog || resends && self.sent_through > self.matched;
        if has_entries && self.contact.awaiting_since.is_some() && !self.contact.missing {
            let late = timeout() * 2u32.saturating_pow(self.contact.unanswered.min(20));
            return self.contact.sent_at + late.min(interval);
        }
        self.contact.sent_at + interval
    }

    /// Whether the next heartbeat must ask the follower for a response. Unlike in standard Raft, followers do not
    /// answer heartbeats unless asked.
    pub(crate) fn needs_response(&self) -> bool {
        self.contact.awaiting_since.is_some() || self.has_backlog || self.contact.seeks_leader || !self.is_replicating()
    }

    /// The index of the first entry that the follower should be sent now.
    pub(crate) fn next_to_send(&mut self, now: Time, timeout: Duration) -> Index {
        if self.contact.is_silent(now, timeout) && self.is_replicating() {
            // The follower has not responded in time, so resend all entries that it has not acknowledged.
            self.next = self.matched.next();
        }
        self.next
    }

    /// Records that the follower was sent an append that ends at index `end`. `log` is the leader's
    /// `(last index, commit index)`.
    pub(crate) fn note_sent(&mut self, now: Time, end: Index, log: (Index, Index), response_wanted: bool) {
        let (last, commit) = log;
        match &mut self.state {
            State::Probe { is_refused } => *is_refused = false,
            State::Replicate if response_wanted => self.next = self.next.max(end.next()),
            State::Replicate | State::Snapshot(_) => {}
        }
        self.has_backlog = end < last;
        self.sent_through = self.sent_through.max(end);
        if response_wanted {
            self.sent_commit = self.sent_commit.max(commit);
        }
        self.contact.note_sent(now, response_wanted);
    }

    pub(crate) fn note_part_sent(&mut self, now: Time) {
        self.has_backlog = true;
        self.contact.note_sent(now, true);
    }

    /// The last index that the follower already has, or will get from the snapshot that is being sent.
    pub(crate) fn has_through(&self) -> Index {
        let through = self.transfer().map_or(Index::ZERO, |transfer| transfer.last().index);
        self.matched.max(through)
    }

    /// Records that the follower has acknowledged all entries up to `index`. `last` is the leader's last index.
    pub(crate) fn note_matched(&mut self, index: Index, last: Index) {
        if index > self.matched {
            (self.matched, self.lost_windows) = (index, 0);
        }
        self.window.note_matched(index);
        let transfer = self.transfer();
        if transfer.is_none_or(|transfer| transfer.last().index <= index) {
            self.state = State::Replicate;
        }
        self.next = self.next.max(index.next());
        self.has_backlog &= self.next <= last;
    }

    /// Handles a refused append: moves `next` back to where the two logs may match (Raft §5.3). The refusal is ignored
    /// if it is stale, or if a snapshot is being sent.
    pub(crate) fn back_off<C>(&mut self, now: Time, previous: Index, hint: LogId, log: &Log<C>, limits: &Limits) {
        let is_outdated = previous <= self.matched || previous > log.last_index();
        if is_outdated || self.transfer().is_some() {
            return;
        }
        let start = hint.index.min(previous.previous()).0;
        // Search backwards for an entry that may match the follower's log. Stop at the last compacted entry, because a
        // follower that is further behind needs a snapshot anyway.
        let lowest = self.matched.max(log.base().index).0;
        let fits = (lowest..=start)
            .rev()
            .filter_map(|index| log.id_at(Index(index)))
            .find(|ours| ours.term <= hint.term)
            .map_or(self.matched, |ours| ours.index);
        self.next = fits.next();
        self.lost_windows = self.lost_windows.saturating_add(u32::from(!self.window.has_room(limits)));
        self.window = Window::default();
        self.backed_off_at = now;
        self.state = State::Probe { is_refused: true };
    }
}
