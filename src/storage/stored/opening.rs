//! Recovers a replica's state from its directory.
//!
//! To save memory, recovery streams the data in the order in which it was written. The snapshot and the committed
//! entries go straight into the store. Only the newest entries stay in the in-memory log.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::path::Path;

use super::codec::{self, Storable};
use super::jobs::{ATTACHMENT_KEY, DATA_LOSS_GUARD_KEY, FIRST_METADATA_KEY};
use crate::consensus::snapshot::{Restorable, Snapshot};
use crate::consensus::term_starts::{MAX_TERM_STARTS, TermStarts};
use crate::consensus::{Configuration, Entry, HardState, Incarnation, Index, LogId, Members, Payload, Restored, Term};
use crate::disk::real::RealFiles;
use crate::disk::recovered::LEGACY_PIECE_BYTES;
use crate::disk::{
    self, Directory, DirectoryOwner, Files, OpenError, RecoveredItem, RecoveredMetadata, Settings, TornTail, Writer,
};
use crate::id::Id;

/// The maximum size of the committed entries that stay in the in-memory log after recovery, in bytes. With these
/// entries, a restarted leader can update a lagging follower without sending a snapshot.
pub const LOG_BYTES: usize = 16 << 20;

/// The recovered contents of a directory.
#[derive(Debug)]
pub struct Contents<C, S> {
    /// The replica's state; `None` if the directory holds no Raft state yet.
    pub recovered: Option<Recovered<C, S>>,
    /// Application metadata that was stored with [`set_metadata`](super::jobs::set_metadata) under one-byte keys. Each
    /// key has its latest value.
    pub metadata: BTreeMap<u8, Vec<u8>>,
    /// The half-written end of the log, if a crash left one. Recovery has discarded it.
    pub torn: Option<TornTail>,
    /// The size of the snapshot plus all later entries, in bytes. This much must be read at startup.
    pub bytes: usize,
}

/// A replica's recovered state: its Raft state, its store, and the caller's own metadata.
#[derive(Debug)]
pub struct Recovered<C, S> {
    /// The Raft state: term, vote, snapshot and log.
    pub consensus: Restored<C>,
    /// The store, restored from the snapshot in `consensus`; empty if there is no snapshot.
    pub store: S,
    /// The latest value of the metadata that the application stores with each Raft write, such as a commit index.
    pub attachment: Vec<u8>,
}

/// A state machine that recovery can rebuild from the snapshot and the log on disk.
pub trait Recoverable<C>: Restorable {
    /// Whether these snapshot bytes can be decoded on their own, that is, do not end in the middle of a key or a value.
    /// Files from earlier releases may continue a value in the next chunk, but only after a chunk of exactly
    /// [`LEGACY_PIECE_BYTES`]. After such a chunk, recovery calls this to decide whether to wait for the next one.
    fn ends_with_whole_item(items: &[u8]) -> bool;

    /// Decodes the commit index from `attachment`, the application's metadata in a stored write. Recovery may apply the
    /// entries up to this index and drop them from memory.
    ///
    /// Return `None` to keep recovery from applying any entries. That is necessary if applying has side effects, such
    /// as answering clients.
    ///
    /// # Errors
    ///
    /// If the bytes are invalid.
    fn commit_index(attachment: &[u8]) -> Result<Option<Index>, String>;

    /// Applies a committed command. The command has already been validated.
    fn apply(&mut self, command: &C);

    /// Like [`apply`](Self::apply), for a store that needs the index of the command's entry.
    fn apply_entry(&mut self, _index: Index, command: &C) {
        self.apply(command);
    }
}

/// The parameters for opening a replica's directory.
#[derive(Debug)]
pub struct RecoveryOptions<S> {
    /// The replica and the cluster that the directory must belong to.
    pub owner: DirectoryOwner,
    /// The cluster's initial members. A configuration in the log overrides them.
    pub members: Members,
    /// An empty store.
    pub store: S,
    /// The maximum size of the committed entries that recovery keeps in the in-memory log, so that they can be sent to
    /// a lagging follower; usually [`LOG_BYTES`].
    pub log_bytes: usize,
}

/// Opens or creates a replica's directory, and recovers the replica's state. Then starts a writer thread. That thread
/// calls `wake` whenever it has something to report, such as a finished sync.
///
/// # Errors
///
/// An error message: the directory belongs to another replica, another process uses it, it is damaged, or the file
/// system reports an error.
pub fn open<C: Storable, S: Recoverable<C>>(
    path: &Path,
    options: RecoveryOptions<S>,
    wake: impl Fn() + Send + 'static,
) -> Result<(Writer, Contents<C, S>), String> {
    open_with(path, Settings::default(), options, wake)
}

/// Like [`open`], but with other settings than the default ones.
///
/// # Errors
///
/// As for [`open`].
pub fn open_with<C: Storable, S: Recoverable<C>>(
    path: &Path,
    settings: Settings,
    options: RecoveryOptions<S>,
    wake: impl Fn() + Send + 'static,
) -> Result<(Writer, Contents<C, S>), String> {
    let files = RealFiles::lock(path).map_err(|error| error.to_string())?;
    let (directory, contents) = read(files, settings, options)?;
    if let Some(torn) = &contents.torn {
        log::info!(target: "leasekv::stored::opening", "discarding an incomplete write after a crash: {torn}");
    }
    let writer = Writer::try_start(directory, wake).map_err(|error| format!("cannot start a thread: {error}"))?;
    Ok((writer, contents))
}

/// Like [`open`], but with any implementation of [`Files`], and without starting a thread.
///
/// # Errors
///
/// As for [`open`].
pub fn read<F: Files, C: Storable, S: Recoverable<C>>(
    files: F,
    settings: Settings,
    options: RecoveryOptions<S>,
) -> Result<(Directory<F>, Contents<C, S>), String> {
    recover(files, settings, options, Applying::Committed).map_err(|error| error.to_string())
}

/// Like [`read`], but applies all entries, even those that may not be committed. The result has no entries, and its
/// snapshot covers the whole log.
///
/// # Errors
///
/// As for [`open`].
pub fn read_and_apply<F: Files, C: Storable, S: Recoverable<C>>(
    files: F,
    settings: Settings,
    options: RecoveryOptions<S>,
) -> Result<(Directory<F>, Contents<C, S>), String> {
    recover(files, settings, options, Applying::All).map_err(|error| error.to_string())
}

/// Which entries [`recover`] may apply to the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Applying {
    /// As [`read`] does.
    Committed,
    /// As [`read_and_apply`] does.
    All,
}

/// The reason why a replica's state cannot be recovered.
#[derive(Debug)]
pub enum RecoveryError {
    Open(OpenError),
    /// The files are whole, but hold no valid state.
    Invalid(String),
}

impl fmt::Display for RecoveryError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            RecoveryError::Open(error) => error.fmt(f),
            RecoveryError::Invalid(problem) => f.write_str(problem),
        }
    }
}

impl std::error::Error for RecoveryError {}

/// Like [`read`] or [`read_and_apply`], with an error that keeps its cause.
///
/// # Errors
///
/// As for [`open`].
pub fn recover<F: Files, C: Storable, S: Recoverable<C>>(
    files: F,
    settings: Settings,
    options: RecoveryOptions<S>,
    applying: Applying,
) -> Result<(Directory<F>, Contents<C, S>), RecoveryError> {
    let owner = options.owner;
    let mut recovery = Recovery {
        options,
        partial_item: Vec::new(),
        applied: LogId::default(),
        term_starts: Vec::new(),
        configuration: None,
        commit: None,
        entries: VecDeque::new(),
        held_bytes: 0,
        bytes: 0,
    };
    let path = files.display_path("");
    let opened = Directory::open_in(files, owner, settings, |found| recovery.replay(found));
    let (directory, recovered) = opened.map_err(RecoveryError::Open)?;
    let invalid = |problem| RecoveryError::Invalid(format!("{path}: {problem}"));
    while applying == Applying::All && !recovery.entries.is_empty() {
        recovery.apply_oldest().map_err(invalid)?;
    }
    let contents = recovery.finish(recovered).map_err(invalid)?;
    Ok((directory, contents))
}

/// Returns the cluster ID and replica ID to record in a data directory. The cluster ID is a hash of all member IDs.
pub fn directory_owner(id: Id, peers: &[Id]) -> DirectoryOwner {
    const START: u128 = 0x6c62_272e_07bb_0142_62b8_2175_6295_c58d;
    const PRIME: u128 = 0x0000_0000_0100_0000_0000_0000_0000_013b;
    let mut members: Vec<Id> = peers.iter().copied().chain([id]).collect();
    members.sort_unstable();
    // FNV-1a, written out here so that the hash is the same in all builds.
    let bytes = members.iter().flat_map(|member| member.0.to_be_bytes());
    let cluster = bytes.fold(START, |hash, byte| (hash ^ u128::from(byte)).wrapping_mul(PRIME));
    DirectoryOwner { cluster, replica: id, seed: None }
}

/// The state of an unfinished recovery.
struct Recovery<C, S> {
    options: RecoveryOptions<S>,
    /// Snapshot bytes that cannot be decoded until the next chunk is read. In files from earlier releases, a large
    /// value can span several chunks.
    partial_item: Vec<u8>,
    /// The last entry that was applied to the store.
    applied: LogId,
    /// The first applied entry of each term. Only the latest `MAX_TERM_STARTS` terms are kept.
    term_starts: Vec<LogId>,
    /// The configuration in force at the last applied entry.
    configuration: Option<Configuration>,
    /// The commit index read from disk, up to which recovery may apply entries. `None` if none is known.
    commit: Option<Index>,
    /// The entries after the applied ones, each with its length in bytes.
    entries: VecDeque<(Entry<C>, usize)>,
    /// The total size of `entries`, in bytes.
    held_bytes: usize,
    /// The number of bytes of snapshot data and log entries read so far.
    bytes: usize,
}

impl<C: Storable, S: Recoverable<C>> Recovery<C, S> {
    fn replay(&mut self, found: RecoveredItem<'_>) -> Result<(), String> {
        match found {
            RecoveredItem::Snapshot(about) => {
                self.applied = LogId { term: Term(about.term), index: Index(about.index) };
                let (spans, configuration) = codec::read_extra(&about.extra, self.applied)?;
                self.configuration = configuration;
                self.term_starts = spans.firsts().to_vec();
            }
            RecoveredItem::Piece(piece) => self.replay_piece(piece)?,
            RecoveredItem::Entry(disk::Entry { index, term, bytes }) => {
                self.bytes += bytes.len();
                self.held_bytes += bytes.len();
                let payload = codec::read_payload(bytes);
                let payload = payload.map_err(|problem| format!("entry {index}: {problem}"))?;
                let term = Term(term);
                self.entries.push_back((Entry { term, payload }, bytes.len()));
                self.shrink_log_to(self.options.log_bytes)?;
            }
            RecoveredItem::TruncateAfter(index) => {
                let kept = index.checked_sub(self.applied.index.0);
                let kept = kept.ok_or_else(|| format!("committed entries after {index} were truncated"))?;
                let gone = self.entries.drain(self.entries.len().min(kept as usize)..);
                self.held_bytes -= gone.map(|(_, bytes)| bytes).sum::<usize>();
            }
            // Files from earlier releases have an empty record in place of the commit index. If this replica is the
            // only voter, all its stored entries are committed, so the largest index lets recovery apply any of them.
            RecoveredItem::Metadata(ATTACHMENT_KEY, []) if self.options.members.is_sole_voter() => {
                self.commit = Some(Index(u64::MAX));
            }
            RecoveredItem::Metadata(ATTACHMENT_KEY, attachment) => self.commit = S::commit_index(attachment)?,
            RecoveredItem::Metadata(..) => {}
        }
        Ok(())
    }

    fn replay_piece(&mut self, piece: &[u8]) -> Result<(), String> {
        self.bytes += piece.len();
        let may_go_on = piece.len() == LEGACY_PIECE_BYTES;
        if self.partial_item.is_empty() && !may_go_on {
            return self.options.store.load_part(piece);
        }
        self.partial_item.extend_from_slice(piece);
        if may_go_on && !S::ends_with_whole_item(&self.partial_item) {
            return Ok(());
        }
        self.options.store.load_part(&std::mem::take(&mut self.partial_item))
    }

    /// Shrinks the in-memory log to the given size, as far as possible, by applying and dropping its oldest committed
    /// entries.
    fn shrink_log_to(&mut self, held_bytes: usize) -> Result<(), String> {
        while self.held_bytes > held_bytes && self.commit > Some(self.applied.index) {
            self.apply_oldest()?;
        }
        Ok(())
    }

    /// Applies and drops the oldest entry in memory, if there is one.
    fn apply_oldest(&mut self) -> Result<(), String> {
        if let Some((entry, bytes)) = self.entries.pop_front() {
            self.held_bytes -= bytes;
            let (index, term) = (self.applied.index.next(), entry.term);
            let wrong = |problem| format!("the stored entry {index}: {problem}");
            if term < self.applied.term {
                return Err(wrong(format!("it has term {term}, but follows entry {}", self.applied)));
            }
            self.applied = LogId { term, index };
            if self.term_starts.last().is_none_or(|first| first.term < term) {
                if self.term_starts.len() == MAX_TERM_STARTS {
                    self.term_starts.remove(0);
                }
                self.term_starts.push(self.applied);
            }
            entry.check(index, &self.options.members).map_err(wrong)?;
            match entry.payload {
                Payload::Noop => {}
                Payload::Command(command) => self.options.store.apply_entry(index, &command),
                Payload::Configuration(configuration) => self.configuration = Some(*configuration),
            }
        }
        Ok(())
    }

    fn finish(self, stored: RecoveredMetadata) -> Result<Contents<C, S>, String> {
        let RecoveredMetadata { hard_state, metadata: mut kept, torn } = stored;
        let (guard, attachment) = (kept.remove(&DATA_LOSS_GUARD_KEY), kept.remove(&ATTACHMENT_KEY));
        kept.retain(|&number, _| number >= FIRST_METADATA_KEY);
        let bytes = self.bytes;
        let recovered = match hard_state {
            None => None,
            Some(state) => {
                let guard = guard.ok_or("the stored hard state lacks the peers' incarnations")?;
                let (is_newcomer, peer_incarnations) = codec::read_data_loss_guard(&guard)
                    .map_err(|problem| format!("the stored incarnations of the peers: {problem}"))?;
                let hard_state = HardState {
                    term: Term(state.term),
                    voted_for: state.vote.map(Id),
                    incarnation: Incarnation(state.incarnation),
                    is_newcomer,
                    peer_incarnations,
                };
                let attachment = attachment.ok_or("the stored hard state lacks its accompanying metadata")?;
                Some(self.into_recovered(hard_state, attachment)?)
            }
        };
        Ok(Contents { recovered, metadata: kept, torn, bytes })
    }

    fn into_recovered(self, hard_state: HardState, attachment: Vec<u8>) -> Result<Recovered<C, S>, String> {
        let last = self.applied;
        if !self.partial_item.is_empty() {
            return Err("the stored snapshot ends within an item".to_owned());
        }
        let snapshot = match last.index {
            Index::ZERO => None,
            _ => Some(Snapshot {
                last,
                term_starts: TermStarts::new(self.term_starts, last)?,
                configuration: self.configuration,
                state: self.options.store.snapshot_state(),
            }),
        };
        Ok(Recovered {
            consensus: Restored {
                hard_state,
                snapshot,
                entries: self.entries.into_iter().map(|(entry, _)| entry).collect(),
            },
            store: self.options.store,
            attachment,
        })
    }
}
