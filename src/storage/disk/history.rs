//! Reads the old and the present files of a replica together, without a lock, while the replica adds and removes files.
//!
//! Unlike recovery, this goes on after a missing or damaged file. No file stays open between two reads, so a slow reader
//! holds no disk space.

use std::collections::BTreeSet;
use std::fs;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use super::access::Access;
use super::errors::{Damage, OpenError};
use super::frame::{self, FrameOwner};
use super::header::{self, DirectoryOwner};
use super::item::{Item, Items};
use super::listing::Listing;
use super::real::RealFiles;
use super::recovered::{Entry, RecoveredItem, SnapshotMeta};
use super::settings::Settings;
use super::{log, names, snapshot};

/// The most bytes that the last frame of a snapshot has: a tag and two numbers, in a frame.
const MAX_END_BYTES: usize = frame::OVERHEAD_BYTES + 21;

/// The files that some directories had when they were listed. Files of the same name must be links to one file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct History {
    /// The directory that the replica writes comes first.
    directories: Vec<PathBuf>,
    segments: BTreeSet<u64>,
    snapshots: BTreeSet<u64>,
}

/// The beginning and the end of a snapshot.
#[derive(Debug)]
pub struct Outline {
    pub meta: SnapshotMeta,
    pub first_piece: Vec<u8>,
    /// The number of the first frame after the last snapshot from a leader.
    pub log_from: u64,
}

/// What the log has, in the order in which it was written.
#[derive(Clone, Copy, Debug)]
pub enum Logged<'a> {
    /// A frame with this number begins.
    Frame(u64),
    /// An entry. It replaces all entries from its index on.
    Entry(Entry<'a>),
    TruncateAfter(u64),
    Metadata(u8, &'a [u8]),
    Incarnation(u32),
    /// A file is damaged or cannot be read. The next frame has a later number than expected.
    Flaw(&'a str),
}

impl History {
    /// Lists the files of `directories`.
    ///
    /// # Errors
    ///
    /// An error message: a directory cannot be read.
    pub fn list(directories: Vec<PathBuf>) -> Result<History, String> {
        let (mut segments, mut snapshots) = (BTreeSet::new(), BTreeSet::new());
        for directory in &directories {
            let listing = Listing::of(&access(directory)).map_err(|failure| described(failure.into()))?;
            segments.extend(listing.segments);
            snapshots.extend(listing.snapshots);
        }
        Ok(History { directories, segments, snapshots })
    }

    /// Reads the header. Returns `None` if there is none.
    ///
    /// # Errors
    ///
    /// An error message: the header cannot be read, is damaged, or has an unknown format.
    pub fn owner(&self) -> Result<Option<DirectoryOwner>, String> {
        let read = self.holders(names::HEADER).next().map(|directory| header::read(&access(directory)));
        Ok(read.transpose().map_err(described)?.map(|(owner, _)| owner))
    }

    /// The incarnation that the newest segments name.
    pub fn incarnation(&self) -> Option<u32> {
        self.segments.iter().rev().take(2).find_map(|&number| {
            let found = self.read_segment(number, &mut |logged| match logged {
                Logged::Incarnation(incarnation) => ControlFlow::Break(incarnation),
                _ => ControlFlow::Continue(()),
            });
            found.break_value()
        })
    }

    /// When the log was last written. A new segment counts, even if it was not listed.
    pub fn modified(&self) -> Option<SystemTime> {
        let newest = *self.segments.last()?;
        let names = [newest, newest.saturating_add(1)].map(names::segment);
        let paths = self.directories.iter().flat_map(|directory| names.iter().map(|name| directory.join(name)));
        paths.filter_map(|path| fs::metadata(path).ok()?.modified().ok()).max()
    }

    /// The last index of each snapshot, in ascending order.
    pub fn snapshots(&self) -> impl Iterator<Item = u64> {
        self.snapshots.iter().copied()
    }

    /// Reads the snapshot through `index`, and passes its contents to `visit`.
    ///
    /// # Errors
    ///
    /// An error message: the snapshot is gone or damaged, or `visit` has failed.
    pub fn read_snapshot(
        &self,
        index: u64,
        mut visit: impl FnMut(RecoveredItem<'_>) -> Result<(), String>,
    ) -> Result<(), String> {
        snapshot::read(&access(self.snapshot_holder(index)?), index, &mut visit).map(drop).map_err(described)
    }

    /// Reads only the beginning and the end of the snapshot through `index`.
    ///
    /// # Errors
    ///
    /// An error message: the snapshot is gone or damaged.
    pub fn outline(&self, index: u64) -> Result<Outline, String> {
        let (mut meta, mut first_piece) = (SnapshotMeta::default(), None);
        let read = self.read_snapshot(index, |item| {
            match item {
                RecoveredItem::Snapshot(found) => meta.clone_from(found),
                RecoveredItem::Piece(piece) => first_piece = Some(piece.to_vec()),
                _ => {}
            }
            // An error ends the reading.
            if first_piece.is_some() { Err(String::new()) } else { Ok(()) }
        });
        let first_piece = first_piece.map_or_else(|| read.map(|()| Vec::new()), Ok)?;
        let path = self.snapshot_holder(index)?.join(names::snapshot(index));
        let log_from = read_log_from(&path, index);
        let log_from = log_from.ok_or_else(|| format!("{}: the snapshot's end cannot be read", path.display()))?;
        Ok(Outline { meta, first_piece, log_from })
    }

    /// Passes the log to `visit`, from the first segment that may have an entry after the index `after`.
    pub fn read_log<B>(&self, after: u64, mut visit: impl FnMut(Logged<'_>) -> ControlFlow<B>) -> ControlFlow<B> {
        let is_early = |number: &u64| {
            let name = names::segment(*number);
            let before = self.holders(&name).find_map(|it| log::index_before(&RealFiles::unlocked(it), *number));
            before.is_some_and(|before| before <= after)
        };
        let first = self.segments.iter().copied().rev().find(|number| after > 0 && is_early(number));
        self.segments.range(first.unwrap_or(0)..).try_for_each(|&number| self.read_segment(number, &mut visit))
    }

    fn read_segment<B>(&self, number: u64, visit: &mut impl FnMut(Logged<'_>) -> ControlFlow<B>) -> ControlFlow<B> {
        let (name, owner) = (names::segment(number), FrameOwner::Segment(number));
        let (mut at, mut expected, mut earlier_fault) = (0, None, None);
        loop {
            // The replica may remove its own link at any time.
            let reads = self.holders(&name).map(|directory| access(directory).read(&name).map(|it| (directory, it)));
            let (directory, file) = match first_success(reads) {
                Some(Ok(found)) => found,
                Some(Err(failure)) => return visit(Logged::Flaw(&described(failure.into()))),
                None => return ControlFlow::Continue(()),
            };
            let found = loop {
                match frame::read_from_rest(file.get(at..).unwrap_or_default(), owner, at, expected) {
                    Ok(Some(frame)) => {
                        visit(Logged::Frame(frame.number))?;
                        if let Err(found) = visit_items(&file[frame.body.clone()], visit)? {
                            break found;
                        }
                        (at, expected) = (frame.end(), frame.number.checked_add(1));
                    }
                    Ok(None) => return ControlFlow::Continue(()),
                    Err(fault) => {
                        let is_last = self.segments.last() == Some(&number)
                            && frame::find_later_frame(&file, owner, at, expected.unwrap_or(0)).is_none();
                        if fault.is_torn && is_last {
                            return ControlFlow::Continue(());
                        }
                        break fault.found;
                    }
                }
            };
            // A frame that was written during the read can look damaged. So damage counts only when it is seen twice.
            if earlier_fault.replace(at) == Some(at) {
                let damage = Damage::new(directory.join(&name).display().to_string(), at, found);
                return visit(Logged::Flaw(&damage.to_string()));
            }
        }
    }

    /// The directories that have a file of this name.
    fn holders<'h>(&'h self, name: &str) -> impl Iterator<Item = &'h Path> {
        self.directories.iter().map(PathBuf::as_path).filter(move |directory| directory.join(name).exists())
    }

    /// The directory that keeps a snapshot longest.
    fn snapshot_holder(&self, index: u64) -> Result<&Path, String> {
        let name = names::snapshot(index);
        self.holders(&name).last().ok_or_else(|| format!("{name} has just been removed"))
    }
}

fn access(directory: &Path) -> Access<RealFiles> {
    Access::new(RealFiles::unlocked(directory), Settings::default())
}

/// The first success, or else the last failure.
fn first_success<T, E>(results: impl Iterator<Item = Result<T, E>>) -> Option<Result<T, E>> {
    let mut last = None;
    for result in results {
        if last.insert(result).is_ok() {
            break;
        }
    }
    last
}

/// Passes on the items of a frame. The error describes an invalid item.
fn visit_items<B>(
    body: &[u8],
    visit: &mut impl FnMut(Logged<'_>) -> ControlFlow<B>,
) -> ControlFlow<B, Result<(), String>> {
    let mut items = Items::of(body);
    loop {
        match items.next() {
            Ok(Some(Item::Entry { index, term, bytes })) => visit(Logged::Entry(Entry { index, term, bytes }))?,
            Ok(Some(Item::TruncateAfter(index))) => visit(Logged::TruncateAfter(index))?,
            Ok(Some(Item::Metadata { key, bytes })) => visit(Logged::Metadata(key, bytes))?,
            Ok(Some(Item::HardState(state))) => visit(Logged::Incarnation(state.incarnation))?,
            Ok(Some(_)) => {}
            end => return ControlFlow::Continue(end.map(drop)),
        }
    }
}

/// Reads the last frame of a snapshot. Its length is not known, but its checksum depends on its offset.
fn read_log_from(path: &Path, index: u64) -> Option<u64> {
    let start = usize::try_from(fs::metadata(path).ok()?.len()).ok()?.saturating_sub(MAX_END_BYTES);
    let tail = super::real::read_part(path, start as u64, MAX_END_BYTES).ok()?;
    (0..tail.len()).find_map(|at| {
        let frame = frame::read_from_rest(&tail[at..], FrameOwner::Snapshot(index), start + at, None).ok()??;
        match Items::of(&tail[frame.body.start - start..frame.body.end - start]).next() {
            Ok(Some(Item::End { log_from, .. })) => Some(log_from),
            _ => None,
        }
    })
}

/// Describes an error without the advice that is meant for a replica which cannot start.
fn described(error: OpenError) -> String {
    match error {
        OpenError::Damaged(damage) => damage.to_string(),
        OpenError::Io { operation, path, message, .. } => format!("{path}: cannot {operation}: {message}"),
        other => other.to_string(),
    }
}
