//! Recovers a replica's state from its directory.
//!
//! To save memory, recovery streams the data in the order in which it was written. The snapshot and the committed
//! entries go straight into the store. Only the newest entries stay in the in-memory log.

use std::collections::{BTreeMap, VecDeque};
use std::path::Path;

use super::codec::{self, Recorded};
use super::jobs::{BESIDE, FIRST_KEPT, OTHERS};
use crate::consensus::snapshot::{Restorable, Snapshot};
use crate::consensus::spans::{MAX_SPANS, Spans};
use crate::consensus::{
    Configuration, Entry, HardState, Incarnation, Index, LogId, Members, Payload, Restored, Term,
};
use crate::disk::found::CUT_PIECE_BYTES;
use crate::disk::real::RealFiles;
use crate::disk::{
    self, Directory, DirectoryOwner, Files, Found, Recovered, Settings, TornTail, Writer,
};
use crate::id::Id;

/// The maximum size of the committed entries that stay in the in-memory log after recovery, in bytes. With these
/// entries, a restarted leader can update a lagging follower without sending a snapshot.
pub const LOG_BYTES: usize = 16 << 20;

/// The recovered contents of a directory.
#[derive(Debug)]
pub struct Contents<C, S> {
    /// The replica's state; `None` if the directory holds no Raft state yet.
    pub memory: Option<Memory<C, S>>,
    /// Application metadata that was stored with [`keep`](super::jobs::keep) under one-byte keys. Each key has its
    /// latest value.
    pub kept: BTreeMap<u8, Vec<u8>>,
    /// The half-written end of the log, if a crash left one. Recovery has discarded it.
    pub torn: Option<TornTail>,
    /// The size of the snapshot plus all later entries, in bytes. This much must be read at startup.
    pub bytes: usize,
}

/// A replica's recovered state: its Raft state, its store, and the caller's own metadata.
#[derive(Debug)]
pub struct Memory<C, S> {
    /// The Raft state: term, vote, snapshot and log.
    pub consensus: Restored<C>,
    /// The store, restored from the snapshot in `consensus`; empty if there is no snapshot.
    pub store: S,
    /// The latest value of the metadata that the application stores with each Raft write, such as a commit index.
    pub beside: Vec<u8>,
}

/// A state machine that recovery can rebuild from the snapshot and the log on disk.
pub trait Rebuilt<C>: Restorable {
    /// Whether these snapshot bytes end with a complete item, such as a key and its value. Earlier releases split long
    /// pieces at [`CUT_PIECE_BYTES`], even within an item. So recovery asks this after each piece of exactly that size.
    fn are_whole(items: &[u8]) -> bool;

    /// Decodes the commit index from `beside`, the application's metadata in a stored write. Recovery may apply the
    /// entries up to this index and drop them from memory.
    ///
    /// Return `None` to keep recovery from applying any entries. That is necessary if applying has side effects, such
    /// as answering clients.
    ///
    /// # Errors
    ///
    /// If the bytes are invalid.
    fn committed(beside: &[u8]) -> Result<Option<Index>, String>;

    /// Applies a committed command. The command has already been validated.
    fn apply(&mut self, command: &C);
}

/// The parameters for opening a replica's directory.
#[derive(Debug)]
pub struct Starting<S> {
    /// The replica and the cluster that the directory must belong to.
    pub whose: DirectoryOwner,
    /// The cluster's initial members. A configuration in the log overrides them.
    pub members: Members,
    /// An empty store.
    pub store: S,
    /// How many bytes of the latest committed entries stay in the log after recovery; usually [`LOG_BYTES`].
    pub log_bytes: usize,
}

/// Opens or creates a replica's directory, and recovers the replica's state. Then starts a writer thread. That thread
/// calls `wake` whenever it has something to report, such as a finished sync.
///
/// # Errors
///
/// An error message: the directory belongs to another replica, another process uses it, it is damaged, or the file
/// system reports an error.
pub fn open<C: Recorded, S: Rebuilt<C>>(
    path: &Path,
    starting: Starting<S>,
    wake: impl Fn() + Send + 'static,
) -> Result<(Writer, Contents<C, S>), String> {
    let files = RealFiles::lock(path).map_err(|error| error.to_string())?;
    let (directory, contents) = read(files, Settings::default(), starting)?;
    if let Some(torn) = &contents.torn {
        log::info!("a crash had left something unfinished, which is cut off: {torn}");
    }
    Ok((Writer::start(directory, wake), contents))
}

/// Like [`open`], but with any implementation of [`Files`], and without starting a thread.
///
/// # Errors
///
/// As for [`open`].
pub fn read<F: Files, C: Recorded, S: Rebuilt<C>>(
    files: F,
    settings: Settings,
    starting: Starting<S>,
) -> Result<(Directory<F>, Contents<C, S>), String> {
    let whose = starting.whose;
    let mut reading = Reading {
        starting,
        begun: Vec::new(),
        applied: LogId::default(),
        firsts: Vec::new(),
        configuration: None,
        commit: None,
        entries: VecDeque::new(),
        held_bytes: 0,
        bytes: 0,
    };
    let place = files.place("");
    let opened = Directory::open_in(files, whose, settings, |found| reading.take(found));
    let (directory, recovered) = opened.map_err(|error| error.to_string())?;
    let contents = reading.end(recovered);
    let contents = contents.map_err(|problem| format!("{place}: {problem}"))?;
    Ok((directory, contents))
}

/// Returns the cluster ID and replica ID to record in a data directory. The cluster ID is a hash of all member IDs.
pub fn whose(id: Id, peers: &[Id]) -> DirectoryOwner {
    const START: u128 = 0x6c62_272e_07bb_0142_62b8_2175_6295_c58d;
    const PRIME: u128 = 0x0000_0000_0100_0000_0000_0000_0000_013b;
    let mut members: Vec<Id> = peers.iter().copied().chain([id]).collect();
    members.sort_unstable();
    // FNV-1a, written out here so that the hash is the same in all builds.
    let bytes = members.iter().flat_map(|member| member.0.to_be_bytes());
    let cluster = bytes.fold(START, |hash, byte| {
        (hash ^ u128::from(byte)).wrapping_mul(PRIME)
    });
    DirectoryOwner {
        cluster,
        replica: id,
        seed: None,
    }
}

/// The state of an unfinished recovery.
struct Reading<C, S> {
    starting: Starting<S>,
    /// Snapshot bytes that cannot be decoded until the next chunk is read. In files from earlier releases, a large
    /// value can span several chunks.
    begun: Vec<u8>,
    /// The last entry that was applied to the store.
    applied: LogId,
    /// The first applied entry of each term. Only the latest `MAX_SPANS` terms are kept.
    firsts: Vec<LogId>,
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

impl<C: Recorded, S: Rebuilt<C>> Reading<C, S> {
    fn take(&mut self, found: Found<'_>) -> Result<(), String> {
        match found {
            Found::Snapshot(about) => {
                self.applied = LogId {
                    term: Term(about.term),
                    index: Index(about.index),
                };
                let (spans, configuration) = codec::read_extra(&about.extra, self.applied)?;
                self.configuration = configuration;
                self.firsts = spans.firsts().to_vec();
            }
            Found::Piece(piece) => self.take_piece(piece)?,
            Found::Entry(disk::Entry { index, term, bytes }) => {
                self.bytes += bytes.len();
                self.held_bytes += bytes.len();
                let payload = codec::read_payload(bytes);
                let payload = payload.map_err(|problem| format!("entry {index}: {problem}"))?;
                let term = Term(term);
                self.entries
                    .push_back((Entry { term, payload }, bytes.len()));
                self.apply(self.starting.log_bytes)?;
            }
            Found::TruncateAfter(index) => {
                let kept = index.checked_sub(self.applied.index.0);
                let kept = kept.ok_or_else(|| {
                    format!("entries behind {index} are cut off, which were committed")
                })?;
                let gone = self.entries.drain(self.entries.len().min(kept as usize)..);
                self.held_bytes -= gone.map(|(_, bytes)| bytes).sum::<usize>();
            }
            // Files from earlier releases have an empty record in place of the commit index. If this replica is the
            // only voter, all its stored entries are committed anyway.
            Found::Kept(BESIDE, []) if self.starting.members.votes_alone() => {
                self.commit = Some(Index(u64::MAX));
            }
            Found::Kept(BESIDE, beside) => self.commit = S::committed(beside)?,
            Found::Kept(..) => {}
        }
        Ok(())
    }

    fn take_piece(&mut self, piece: &[u8]) -> Result<(), String> {
        self.bytes += piece.len();
        let may_go_on = piece.len() == CUT_PIECE_BYTES;
        if self.begun.is_empty() && !may_go_on {
            return self.starting.store.take_in(piece);
        }
        self.begun.extend_from_slice(piece);
        if may_go_on && !S::are_whole(&self.begun) {
            return Ok(());
        }
        self.starting
            .store
            .take_in(&std::mem::take(&mut self.begun))
    }

    /// Shrinks the in-memory log to the given size, as far as possible, by applying and dropping its oldest committed
    /// entries.
    fn apply(&mut self, held_bytes: usize) -> Result<(), String> {
        while self.held_bytes > held_bytes
            && self.commit > Some(self.applied.index)
            && let Some((entry, bytes)) = self.entries.pop_front()
        {
            self.held_bytes -= bytes;
            let (index, term) = (self.applied.index.next(), entry.term);
            let wrong = |problem| format!("the stored entry {index}: {problem}");
            if term < self.applied.term {
                return Err(wrong(format!("it is of {term}, behind {}", self.applied)));
            }
            self.applied = LogId { term, index };
            if self.firsts.last().is_none_or(|first| first.term < term) {
                if self.firsts.len() == MAX_SPANS {
                    self.firsts.remove(0);
                }
                self.firsts.push(self.applied);
            }
            entry.check(index, &self.starting.members).map_err(wrong)?;
            match entry.payload {
                Payload::Noop => {}
                Payload::Command(command) => self.starting.store.apply(&command),
                Payload::Configuration(configuration) => self.configuration = Some(*configuration),
            }
        }
        Ok(())
    }

    fn end(self, recovered: Recovered) -> Result<Contents<C, S>, String> {
        let Recovered {
            hard_state,
            mut kept,
            torn,
        } = recovered;
        let (others, beside) = (kept.remove(&OTHERS), kept.remove(&BESIDE));
        kept.retain(|&number, _| number >= FIRST_KEPT);
        let bytes = self.bytes;
        let memory = match hard_state {
            None => None,
            Some(state) => {
                let others = others.ok_or("the stored hard state lacks the peers' lives")?;
                let (is_newcomer, known) = codec::read_others(&others)
                    .map_err(|problem| format!("the stored lives of the peers: {problem}"))?;
                let hard_state = HardState {
                    term: Term(state.term),
                    voted_for: state.vote.map(Id),
                    incarnation: Incarnation(state.incarnation),
                    is_newcomer,
                    known,
                };
                let beside = beside.ok_or("the stored hard state stands alone")?;
                Some(self.memory(hard_state, beside)?)
            }
        };
        Ok(Contents {
            memory,
            kept,
            torn,
            bytes,
        })
    }

    fn memory(self, hard_state: HardState, beside: Vec<u8>) -> Result<Memory<C, S>, String> {
        let last = self.applied;
        if !self.begun.is_empty() {
            return Err("the stored snapshot ends within an item".to_owned());
        }
        let snapshot = match last.index {
            Index::ZERO => None,
            _ => Some(Snapshot {
                last,
                spans: Spans::new(self.firsts, last)?,
                configuration: self.configuration,
                state: self.starting.store.state(),
            }),
        };
        Ok(Memory {
            consensus: Restored {
                hard_state,
                snapshot,
                entries: self.entries.into_iter().map(|(entry, _)| entry).collect(),
            },
            store: self.starting.store,
            beside,
        })
    }
}
