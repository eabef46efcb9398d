//! Reads a member's log files, decides which entries are committed, and yields them in index order. `--list-writes` and
//! `--dump --until` use this. The files are the member's *history*: its current log and snapshot, and the older ones
//! that it keeps for point-in-time recovery. Some of the files may be missing or damaged.
//!
//! The log on disk is append-only, so it also contains uncommitted entries that a later leader has overwritten.
//! Replaying those would produce keys that never existed. A *walk* over the log therefore reads the frames (the units
//! in which the log is written) in order, and keeps each entry in a pending queue. A truncation removes entries from
//! that queue, as it did from the member's Raft log. A pending entry is yielded as committed if one of these holds:
//!
//! - A commit index that was stored after the entry covers it. (The member stores its commit index along with each
//!   write to the log.) This does not count if a frame is missing between the entry and that commit index, or if a
//!   snapshot from a leader was installed between them, because the entry could then have been replaced.
//! - A snapshot confirms this entry or a later pending one: the snapshot covers that entry's index, and records the
//!   same term for it. By Raft's log matching property, the pending entries up to that one are then the committed ones.
//! - The member is the only voter, so that every entry that it has stored is committed.
//!
//! For example, suppose the files contain entries 1 to 3 of term 1, a truncation after entry 2, entries 3 and 4 of term
//! 2, and the commit index 3. The walk yields entries 1 and 2 and the second entry 3 as committed, and entry 4 as not
//! known to be committed.

use std::collections::{BTreeMap, VecDeque};
use std::fs;
use std::ops::ControlFlow::{self, Continue};
use std::path::Path;

use super::moment::UnixTime;
use crate::member::{self, Batch, RaftKeys};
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

/// The files of a member's history, as they were listed by [`Timeline::open`]. A running member may add or remove files
/// later.
#[derive(Debug)]
pub(super) struct Timeline {
    pub files: History,
    pub identity: Identity,
    /// The readable snapshots, by ascending index.
    snapshots: Vec<Snapshot>,
    /// Messages that say which files are ignored, and why.
    pub flaws: Vec<String>,
}

/// A snapshot's metadata, which can be read without loading its keys.
#[derive(Debug)]
struct Snapshot {
    index: Index,
    /// The first entry of each recent term. The list gives the term of every entry from its first element through
    /// `index`.
    term_starts: Vec<LogId>,
    configuration: Option<Configuration>,
    clock: Clock,
    /// The number of the first valid log frame. The entries in earlier frames were replaced by a snapshot from a
    /// leader.
    log_from: u64,
}

/// An item that a walk yields. Snapshots and entries come in index order.
#[derive(Clone, Copy, Debug)]
pub(super) enum Event<'a> {
    /// A snapshot of the keys after this index, with its time. It is yielded only where the preceding entries do not
    /// already lead to that state: at the start of a walk, or after a gap.
    Snapshot(Index, UnixTime),
    Entry(LogEntry<'a>),
    /// A message that says why a part of the log cannot be read.
    Flaw(&'a str),
}

/// A log entry that was decoded successfully, and what the walk knows about it.
#[derive(Clone, Copy, Debug)]
pub(super) struct LogEntry<'a> {
    pub index: Index,
    /// The entry's wall-clock time. An entry that carries no time gets that of the previous entry.
    pub stamp: UnixTime,
    pub payload: &'a Payload<Batch>,
    /// True if the entry is known to be committed. It can be false only at the tail of the log.
    pub is_committed: bool,
    /// Whether all entries since a snapshot or since the beginning of the log are present, so that the keys after this
    /// entry can be rebuilt.
    pub can_rebuild_keys: bool,
    /// Whether the member is the only voter after this entry.
    pub is_sole_voter: bool,
}

impl Timeline {
    /// Lists the files of a history. `data` is either a member's data directory, whose history subdirectory is
    /// included, or a history directory by itself.
    pub(super) fn open(data: &Path) -> Result<Timeline, String> {
        let problem = |problem: &dyn std::fmt::Display| format!("--data {}: {problem}", data.display());
        fs::read_dir(data).map_err(|error| problem(&error))?;
        let (mut files, mut flaws) = (History::list(vec![data.to_owned()])?, Vec::new());
        let kept = data.join(HISTORY);
        if kept.is_dir() {
            // The incarnation is a number that differs each time that the member's data directory is created anew.
            match (files.incarnation(), History::list(vec![kept.clone()])?.incarnation()) {
                (Some(current), Some(other)) if current != other => flaws.push(format!(
                    "{} is ignored, because it was written before this data directory was created anew. To read it, pass it as --data",
                    kept.display()
                )),
                _ => files = History::list(vec![data.to_owned(), kept])?,
            }
        }
        let owner = files.owner()?.ok_or_else(|| problem(&"there is no store and no history in this directory"))?;
        // Early disk formats store no hash seed. There, the seed is the low half of the cluster ID, which is derived
        // from the initial members.
        let seed = owner.seed.unwrap_or(owner.cluster as u64);
        let identity = Identity { id: owner.replica, cluster: owner.cluster, seed, initial_members: BTreeMap::new() };
        let read = files.snapshots().map(|index| Snapshot::read(&files, index));
        let snapshots = read.filter_map(|result| result.map_err(|flaw| flaws.push(flaw)).ok()).collect();
        Ok(Timeline { files, identity, snapshots, flaws })
    }

    /// The points from which the keys can be rebuilt, up to `limit`, newest first. They are the indexes of the
    /// snapshots, and zero, which stands for the empty keyspace before the first entry.
    pub(super) fn starts(&self, limit: Index) -> impl Iterator<Item = Index> {
        self.snapshots.iter().rev().map(|it| it.index).filter(move |index| *index <= limit).chain([Index::ZERO])
    }

    /// The latest index up to `limit` after which a replay can start.
    pub(super) fn start(&self, limit: Index) -> Index {
        self.starts(limit).next().unwrap_or(Index::ZERO)
    }

    /// Loads the keys after one of the [`starts`](Self::starts).
    pub(super) fn load(&self, start: Index) -> Result<Keyspace, String> {
        let mut keys = Keyspace::new(self.identity.seed);
        if start == Index::ZERO {
            return Ok(keys);
        }
        // A snapshot is stored in pieces, each with the records of some keys. Earlier releases cut the pieces at a
        // fixed length, so a record can span several of them. Such pieces are joined before they are loaded.
        let mut partial = Vec::new();
        self.files.read_snapshot(start.0, |item| {
            let RecoveredItem::Piece(piece) = item else { return Ok(()) };
            partial.extend_from_slice(piece);
            if piece.len() != LEGACY_PIECE_BYTES || RaftKeys::ends_with_whole_item(&partial) {
                keys.load_chunk(&partial)?;
                partial.clear();
            }
            Ok(())
        })?;
        keys.load_chunk(&partial).map(|()| keys)
    }

    /// Calls `visit` for the snapshot at `start`, if any, and for every event after it. `start` must be one of the
    /// [`starts`](Self::starts). Returns the value with which `visit` breaks, or `None` if the log ends first.
    pub(super) fn walk<B>(&self, start: Index, visit: impl FnMut(Event<'_>) -> ControlFlow<B>) -> Option<B> {
        let mut walk = Walk {
            timeline: self,
            visit,
            members: member::initial_members(self.identity.id, &BTreeMap::new()),
            remaining_snapshots: &self.snapshots[self.snapshots.partition_point(|it| it.index < start)..],
            last: Index::ZERO,
            clock: Clock::default(),
            can_rebuild_keys: true,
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
        let own_id = self.identity.id;
        configuration.map_or_else(|| self.identity.is_only_initial_member(own_id), |it| it.voters().eq([own_id]))
    }

    /// Whether `entry` has the term of the committed entry at its index, according to the first snapshot that covers
    /// the index. `None` if there is no such snapshot, or it does not record that term.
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
        // The snapshot's first record holds the keyspace's clock, which gives the snapshot's time. Load only that
        // record.
        let (piece, mut keys) = (&outline.first_piece, Keyspace::new(0));
        let rest = unpack(piece).map_err(problem)?.1;
        keys.load_chunk(&piece[..piece.len() - rest.len()]).map_err(problem)?;
        let (term_starts, clock) = (terms.firsts().to_vec(), keys.clock());
        Ok(Snapshot { index: last.index, term_starts, configuration, clock, log_from: outline.log_from })
    }
}

/// The state of one [`Timeline::walk`]. It *emits* an entry or a snapshot by calling `visit` with it.
struct Walk<'t, V> {
    timeline: &'t Timeline,
    visit: V,
    members: Members,
    /// The snapshots that the walk has not reached yet.
    remaining_snapshots: &'t [Snapshot],
    /// The index of the last entry or snapshot that was emitted.
    last: Index,
    clock: Clock,
    can_rebuild_keys: bool,
    is_sole_voter: bool,
    /// The number of the frame that is being read.
    frame: Option<u64>,
    /// Consecutive entries that are not known to be committed yet.
    pending: VecDeque<(LogId, Payload<Batch>)>,
}

impl<B, V: FnMut(Event<'_>) -> ControlFlow<B>> Walk<'_, V> {
    fn run(&mut self, start: Index) -> ControlFlow<B> {
        self.emit_snapshots(start)?;
        let timeline = self.timeline;
        timeline.files.read_log(start.0, |logged| self.read(logged))?;
        // A snapshot from a leader that was installed after the last frame has replaced the pending entries.
        if timeline.snapshots.iter().any(|it| Some(it.log_from) > self.frame) {
            self.drop_pending()?;
        }
        self.emit_confirmed()?;
        self.emit_snapshots(Index(u64::MAX))?;
        // No commit index covers the remaining entries. They are committed only if this member is the only voter, both
        // before and after the entry, and no entry is missing before it.
        while let Some((id, payload)) = self.pending.pop_front() {
            if timeline.confirms(id) == Some(false) {
                break;
            }
            let ends_sole_voter = matches!(&payload, Payload::Configuration(new) if !timeline.is_sole_voter(Some(new)));
            let is_committed = self.is_sole_voter && !ends_sole_voter && id.index.0 - 1 == self.last.0;
            self.emit(id.index, &payload, is_committed)?;
        }
        Continue(())
    }

    fn read(&mut self, logged: Logged<'_>) -> ControlFlow<B> {
        match logged {
            Logged::Frame(number) => {
                let follows = self.frame.replace(number).is_some_and(|before| before.checked_add(1) == Some(number));
                // A missing frame or a snapshot from a leader may have replaced the pending entries.
                if !follows || self.timeline.snapshots.iter().any(|it| it.log_from == number) {
                    self.drop_pending()?;
                }
            }
            Logged::Entry(entry) => self.add(entry)?,
            // The whole log is truncated when a snapshot from a leader is installed.
            Logged::TruncateAfter(0) => self.drop_pending()?,
            Logged::TruncateAfter(index) => self.truncate_after(Index(index)),
            Logged::Metadata(ATTACHMENT_KEY, bytes) => {
                self.commit(RaftKeys::commit_index(bytes).ok().flatten().unwrap_or(Index::ZERO))?;
            }
            Logged::Flaw(flaw) => (self.visit)(Event::Flaw(flaw))?,
            _ => {}
        }
        Continue(())
    }

    /// Decodes an entry, and appends it to the pending queue in place of any entries with the same or a higher index.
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

    /// Handles a stored commit index: emits the pending entries up to `index` as committed.
    fn commit(&mut self, index: Index) -> ControlFlow<B> {
        let count = self.pending.partition_point(|(id, _)| id.index <= index);
        let Some(&(last, _)) = count.checked_sub(1).and_then(|at| self.pending.get(at)) else {
            return Continue(());
        };
        // The commit index may belong to a snapshot from a leader, and then proves nothing about the pending entries.
        // That is the case if no pending entry has exactly this index, or if a snapshot shows another term for the
        // index.
        match last.index == index && self.timeline.confirms(last) != Some(false) {
            true => self.emit_pending(count),
            false => self.drop_pending(),
        }
    }

    /// Emits the pending entries that a snapshot confirms, and discards the rest. This is called when the pending
    /// entries may have been overwritten, so that a later commit index could refer to different entries.
    fn drop_pending(&mut self) -> ControlFlow<B> {
        self.emit_confirmed()?;
        self.pending.clear();
        Continue(())
    }

    /// Emits the pending entries up to the last one whose term a snapshot confirms.
    fn emit_confirmed(&mut self) -> ControlFlow<B> {
        let last = self.pending.iter().rposition(|(id, _)| self.timeline.confirms(*id) == Some(true));
        self.emit_pending(last.map_or(0, |at| at + 1))
    }

    fn emit_pending(&mut self, count: usize) -> ControlFlow<B> {
        for _ in 0..count {
            let (id, payload) = self.pending.pop_front().expect("they were counted");
            self.emit(id.index, &payload, true)?;
        }
        Continue(())
    }

    /// Emits one entry, after any snapshots that precede it. Ignores an entry that an emitted snapshot already covers.
    fn emit(&mut self, index: Index, payload: &Payload<Batch>, is_committed: bool) -> ControlFlow<B> {
        let before = Index(index.0 - 1);
        self.emit_snapshots(before)?;
        if before < self.last {
            return Continue(());
        }
        if before > self.last {
            (self.can_rebuild_keys, self.is_sole_voter) = (false, false);
            // Entries carry *log time*, the cluster's own clock, and only some of them also say which wall-clock time
            // that corresponds to. The entries that are missing here may have changed the offset between the two
            // clocks. The best estimate is the offset in the next snapshot.
            if let Some(next) = self.remaining_snapshots.first() {
                self.clock.set_unix_time(next.clock.to_unix_ms(self.clock.ms()));
            }
        }
        match payload {
            Payload::Command(batch) => batch.update_clock(&mut self.clock),
            Payload::Configuration(new) => self.is_sole_voter = is_committed && self.timeline.is_sole_voter(Some(new)),
            Payload::Noop => {}
        }
        self.last = index;
        let (stamp, can_rebuild_keys, is_sole_voter) =
            (UnixTime(self.clock.unix_ms()), self.can_rebuild_keys, self.is_sole_voter);
        (self.visit)(Event::Entry(LogEntry { index, stamp, payload, is_committed, can_rebuild_keys, is_sole_voter }))
    }

    /// Moves past the snapshots up to the index `through`. A snapshot is emitted only if the entries so far do not
    /// already lead to its state.
    fn emit_snapshots(&mut self, through: Index) -> ControlFlow<B> {
        while let [snapshot, later @ ..] = self.remaining_snapshots
            && snapshot.index <= through
        {
            self.remaining_snapshots = later;
            if snapshot.index > self.last || !self.can_rebuild_keys {
                (self.last, self.clock, self.can_rebuild_keys) = (snapshot.index, snapshot.clock, true);
                self.is_sole_voter = self.timeline.is_sole_voter(snapshot.configuration.as_ref());
                (self.visit)(Event::Snapshot(self.last, UnixTime(self.clock.unix_ms())))?;
            }
        }
        Continue(())
    }
}
