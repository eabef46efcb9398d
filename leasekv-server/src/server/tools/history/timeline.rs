//! Decides which stored entries are committed, and puts them in order.
//!
//! The log on disk also has entries that a later leader has replaced. An entry counts as committed if:
//!
//! - a commit index that was stored after it covers it, with no snapshot from a leader and no missing frame in between;
//! - a snapshot covers its index, and names its term for that index; or
//! - the member is the only voter.

use std::collections::{BTreeMap, VecDeque};
use std::fs;
use std::ops::ControlFlow::{self, Continue};
use std::path::Path;

use super::moment::Stamp;
use crate::member::{self, Batch};
use crate::redis::keyspace::Clock;
use crate::redis::{Keyspace, unpack};
use crate::server::storage::history::HISTORY;
use crate::server::storage::identity::Identity;
use leasekv::consensus::{Command as _, Configuration, Index, LogId, Members, Payload, Term};
use leasekv::disk::history::{History, Logged};
use leasekv::disk::recovered::LEGACY_PIECE_BYTES;
use leasekv::disk::{self, RecoveredItem};
use leasekv::stored::codec;
use leasekv::stored::jobs::ATTACHMENT_KEY;
use leasekv::stored::opening::Recoverable;

/// The files of a member's history, as they were listed at one time.
#[derive(Debug)]
pub(super) struct Timeline {
    pub files: History,
    pub identity: Identity,
    /// In ascending order.
    snapshots: Vec<Snapshot>,
    /// Says which files are ignored, and why.
    pub flaws: Vec<String>,
}

/// What is known of a snapshot without loading it.
#[derive(Debug)]
struct Snapshot {
    index: Index,
    /// The first entry of each of the last terms.
    term_starts: Vec<LogId>,
    configuration: Option<Configuration>,
    clock: Clock,
    /// The entries in earlier frames were replaced by a snapshot from a leader.
    log_from: u64,
}

/// What a walk meets, in the order of the indexes.
#[derive(Clone, Copy, Debug)]
pub(super) enum Event<'a> {
    /// After missing entries, a snapshot has the keys as they were after this index.
    Snapshot(Index, Stamp),
    Entry(Step<'a>),
    /// Says why a part of the log cannot be read.
    Flaw(&'a str),
}

/// A valid entry.
#[derive(Clone, Copy, Debug)]
pub(super) struct Step<'a> {
    pub index: Index,
    /// An entry without a time of its own has that of the one before.
    pub stamp: Stamp,
    pub payload: &'a Payload<Batch>,
    /// False if that is not known, which holds only for the log's last entries.
    pub is_committed: bool,
    /// Whether a snapshot, or the log's beginning, leads to this entry without a gap.
    pub is_reachable: bool,
    /// Whether the member is the only voter after this entry.
    pub is_sole_voter: bool,
}

impl Timeline {
    /// Lists the files in a member's directory and its history, or in a history alone.
    pub(super) fn open(data: &Path) -> Result<Timeline, String> {
        let problem = |problem: &dyn std::fmt::Display| format!("--data {}: {problem}", data.display());
        fs::read_dir(data).map_err(|error| problem(&error))?;
        let (mut files, mut flaws) = (History::list(vec![data.to_owned()])?, Vec::new());
        let kept = data.join(HISTORY);
        if kept.is_dir() {
            match (files.incarnation(), History::list(vec![kept.clone()])?.incarnation()) {
                (Some(own), Some(other)) if own != other => flaws.push(format!(
                    "{} is from an earlier life of the directory. To read it, name it with --data",
                    kept.display()
                )),
                _ => files = History::list(vec![data.to_owned(), kept])?,
            }
        }
        let owner = files.owner()?.ok_or_else(|| problem(&"there is no store and no history in this directory"))?;
        // Early formats store no seed. It is derived from the founders, like the cluster's ID.
        let seed = owner.seed.unwrap_or(owner.cluster as u64);
        let identity = Identity { id: owner.replica, cluster: owner.cluster, seed, initial_members: BTreeMap::new() };
        let read = files.snapshots().map(|index| Snapshot::read(&files, index));
        let snapshots = read.filter_map(|it| it.map_err(|flaw| flaws.push(flaw)).ok()).collect();
        Ok(Timeline { files, identity, snapshots, flaws })
    }

    /// The indexes up to `limit` after which a replay can start, newest first: those of the snapshots, and zero.
    pub(super) fn starts(&self, limit: Index) -> impl Iterator<Item = Index> {
        self.snapshots.iter().rev().map(|it| it.index).filter(move |index| *index <= limit).chain([Index::ZERO])
    }

    /// The first of [`starts`](Self::starts).
    pub(super) fn start(&self, limit: Index) -> Index {
        self.starts(limit).next().unwrap_or(Index::ZERO)
    }

    /// Loads the keys after one of the [`starts`](Self::starts).
    pub(super) fn load(&self, start: Index) -> Result<Keyspace, String> {
        let mut keys = Keyspace::new(self.identity.seed);
        if start == Index::ZERO {
            return Ok(keys);
        }
        // In files from earlier releases, an item can span several pieces.
        let mut partial = Vec::new();
        self.files.read_snapshot(start.0, |item| {
            let RecoveredItem::Piece(piece) = item else { return Ok(()) };
            partial.extend_from_slice(piece);
            if piece.len() != LEGACY_PIECE_BYTES || Keyspace::ends_with_whole_item(&partial) {
                keys.load_chunk(&partial)?;
                partial.clear();
            }
            Ok(())
        })?;
        keys.load_chunk(&partial).map(|()| keys)
    }

    /// Passes all that follows one of the [`starts`](Self::starts) to `visit`, beginning with its snapshot. Returns the
    /// value with which `visit` has ended the walk.
    pub(super) fn walk<B>(&self, start: Index, visit: impl FnMut(Event<'_>) -> ControlFlow<B>) -> Option<B> {
        let mut walk = Walk {
            timeline: self,
            visit,
            members: member::initial_members(self.identity.id, &BTreeMap::new()),
            ahead: &self.snapshots[self.snapshots.partition_point(|it| it.index < start)..],
            last: Index::ZERO,
            clock: Clock::default(),
            is_reachable: true,
            is_sole_voter: self.is_sole_voter(None),
            frame: None,
            pending: VecDeque::new(),
        };
        walk.run(start).break_value()
    }

    /// Whether the member is the only voter in the snapshot through `index`.
    pub(super) fn is_sole_voter_at(&self, index: Index) -> bool {
        self.snapshots.iter().any(|it| it.index == index && self.is_sole_voter(it.configuration.as_ref()))
    }

    fn is_sole_voter(&self, configuration: Option<&Configuration>) -> bool {
        let own = self.identity.id;
        configuration.map_or_else(|| self.identity.is_only_initial_member(own), |it| it.voters().eq([own]))
    }

    /// Whether an entry is the committed one at its index. `None` if no snapshot tells.
    fn confirms(&self, entry: LogId) -> Option<bool> {
        let covering = self.snapshots.get(self.snapshots.partition_point(|it| it.index < entry.index))?;
        let start = covering.term_starts.iter().rfind(|start| start.index <= entry.index)?;
        Some(start.term == entry.term)
    }
}

impl Snapshot {
    fn read(files: &History, index: u64) -> Result<Snapshot, String> {
        let outline = files.outline(index)?;
        let problem = |problem| format!("the snapshot through entry {index}: {problem}");
        let last = LogId { term: Term(outline.meta.term), index: Index(index) };
        let (terms, configuration) = codec::read_extra(&outline.meta.extra, last).map_err(problem)?;
        // The first record has the clock.
        let (piece, mut keys) = (&outline.first_piece, Keyspace::new(0));
        let rest = unpack(piece).map_err(problem)?.1;
        keys.load_chunk(&piece[..piece.len() - rest.len()]).map_err(problem)?;
        let (term_starts, clock) = (terms.firsts().to_vec(), keys.clock());
        Ok(Snapshot { index: last.index, term_starts, configuration, clock, log_from: outline.log_from })
    }
}

struct Walk<'t, V> {
    timeline: &'t Timeline,
    visit: V,
    members: Members,
    /// The snapshots that the walk has not passed yet.
    ahead: &'t [Snapshot],
    /// The index of the last entry or snapshot that was passed.
    last: Index,
    clock: Clock,
    is_reachable: bool,
    is_sole_voter: bool,
    /// The number of the present frame.
    frame: Option<u64>,
    /// Consecutive entries that are not known to be committed yet.
    pending: VecDeque<(LogId, Payload<Batch>)>,
}

impl<B, V: FnMut(Event<'_>) -> ControlFlow<B>> Walk<'_, V> {
    fn run(&mut self, start: Index) -> ControlFlow<B> {
        self.pass_snapshots(start)?;
        let timeline = self.timeline;
        timeline.files.read_log(start.0, |logged| self.read(logged))?;
        if timeline.snapshots.iter().any(|it| Some(it.log_from) > self.frame) {
            self.drop_pending()?;
        }
        self.pass_confirmed()?;
        self.pass_snapshots(Index(u64::MAX))?;
        while let Some((id, payload)) = self.pending.pop_front() {
            if timeline.confirms(id) == Some(false) {
                break;
            }
            let has_others = matches!(&payload, Payload::Configuration(new) if !timeline.is_sole_voter(Some(new)));
            let is_committed = self.is_sole_voter && !has_others && id.index.0 - 1 == self.last.0;
            self.pass(id.index, &payload, is_committed)?;
        }
        Continue(())
    }

    fn read(&mut self, logged: Logged<'_>) -> ControlFlow<B> {
        match logged {
            Logged::Frame(number) => {
                let follows = self.frame.replace(number).is_some_and(|before| before.checked_add(1) == Some(number));
                if !follows || self.timeline.snapshots.iter().any(|it| it.log_from == number) {
                    self.drop_pending()?;
                }
            }
            Logged::Entry(entry) => self.add(entry)?,
            // This follows a snapshot from a leader.
            Logged::TruncateAfter(0) => self.drop_pending()?,
            Logged::TruncateAfter(index) => self.truncate_after(Index(index)),
            Logged::Metadata(ATTACHMENT_KEY, bytes) => {
                self.commit(Keyspace::commit_index(bytes).ok().flatten().unwrap_or(Index::ZERO))?;
            }
            Logged::Flaw(flaw) => (self.visit)(Event::Flaw(flaw))?,
            _ => {}
        }
        Continue(())
    }

    fn add(&mut self, entry: disk::Entry<'_>) -> ControlFlow<B> {
        let id = LogId { term: Term(entry.term), index: Index(entry.index) };
        let before = Index(entry.index.saturating_sub(1));
        self.truncate_after(before);
        if self.pending.back().is_some_and(|(last, _)| last.index != before) {
            self.drop_pending()?;
        }
        if id.index <= self.last {
            return Continue(());
        }
        let payload = codec::read_payload::<Batch>(entry.bytes).and_then(|payload| match &payload {
            Payload::Command(batch) => batch.check(id.index, &self.members).map(|()| payload),
            Payload::Noop | Payload::Configuration(_) => Ok(payload),
        });
        match payload {
            Ok(payload) => self.pending.push_back((id, payload)),
            Err(problem) => (self.visit)(Event::Flaw(&format!("entry {}: {problem}", entry.index)))?,
        }
        Continue(())
    }

    fn truncate_after(&mut self, index: Index) {
        self.pending.truncate(self.pending.partition_point(|(id, _)| id.index <= index));
    }

    fn commit(&mut self, index: Index) -> ControlFlow<B> {
        let count = self.pending.partition_point(|(id, _)| id.index <= index);
        let Some(&(last, _)) = count.checked_sub(1).and_then(|at| self.pending.get(at)) else {
            return Continue(());
        };
        // If the index does not fit these entries, it refers to a snapshot from a leader.
        match last.index == index && self.timeline.confirms(last) != Some(false) {
            true => self.pass_pending(count),
            false => self.drop_pending(),
        }
    }

    /// Forgets the pending entries, because later commit indexes may not refer to them.
    fn drop_pending(&mut self) -> ControlFlow<B> {
        self.pass_confirmed()?;
        self.pending.clear();
        Continue(())
    }

    /// Passes on the pending entries that a snapshot confirms.
    fn pass_confirmed(&mut self) -> ControlFlow<B> {
        let last = self.pending.iter().rposition(|(id, _)| self.timeline.confirms(*id) == Some(true));
        self.pass_pending(last.map_or(0, |at| at + 1))
    }

    fn pass_pending(&mut self, count: usize) -> ControlFlow<B> {
        for _ in 0..count {
            let (id, payload) = self.pending.pop_front().expect("they were counted");
            self.pass(id.index, &payload, true)?;
        }
        Continue(())
    }

    fn pass(&mut self, index: Index, payload: &Payload<Batch>, is_committed: bool) -> ControlFlow<B> {
        let before = Index(index.0 - 1);
        self.pass_snapshots(before)?;
        if before < self.last {
            return Continue(());
        }
        if before > self.last {
            (self.is_reachable, self.is_sole_voter) = (false, false);
            // The missing entries have set the time of day. The next snapshot has the best guess for it.
            if let Some(next) = self.ahead.first() {
                self.clock.set_unix_time(next.clock.to_unix_ms(self.clock.ms()));
            }
        }
        match payload {
            Payload::Command(batch) => batch.update_clock(&mut self.clock),
            Payload::Configuration(new) => self.is_sole_voter = is_committed && self.timeline.is_sole_voter(Some(new)),
            Payload::Noop => {}
        }
        self.last = index;
        let (stamp, is_reachable, is_sole_voter) = (Stamp(self.clock.unix_ms()), self.is_reachable, self.is_sole_voter);
        (self.visit)(Event::Entry(Step { index, stamp, payload, is_committed, is_reachable, is_sole_voter }))
    }

    fn pass_snapshots(&mut self, through: Index) -> ControlFlow<B> {
        while let [snapshot, later @ ..] = self.ahead
            && snapshot.index <= through
        {
            self.ahead = later;
            if snapshot.index > self.last || !self.is_reachable {
                (self.last, self.clock, self.is_reachable) = (snapshot.index, snapshot.clock, true);
                self.is_sole_voter = self.timeline.is_sole_voter(snapshot.configuration.as_ref());
                (self.visit)(Event::Snapshot(self.last, Stamp(self.clock.unix_ms())))?;
            }
        }
        Continue(())
    }
}
