//! A replica's open data directory: appends to the log, writes snapshots, and removes obsolete files.
//!
//! These calls block while the disk syncs. Use [`super::writer`] to run them on a background thread.

use std::collections::{BTreeMap, VecDeque};
use std::path::Path;

use super::access::{Access, Handle};
use super::batch::Batch;
use super::errors::{Damage, Failure, OpenError, TornTail};
use super::files::Files;
use super::frame::{self, FrameOwner};
use super::header::{self, DirectoryOwner, LATEST_FORMAT, SEEDED_FORMAT};
use super::item::{HardState, Item};
use super::listing::Listing;
use super::log::{self, Bounds, Log, Segment};
use super::names;
use super::real::RealFiles;
use super::recovered::RecoveredItem;
use super::recovered::SnapshotMeta;
use super::settings::Settings;
use super::snapshot::{self, SnapshotWriter};

/// An upper bound on the file size of a newly created, empty log, in bytes.
///
/// Recovery uses it to judge a directory whose header file is missing. If the log is this small, a crash merely
/// interrupted the directory's creation. If the log is larger, the directory is damaged.
const MAX_NEW_LOG_BYTES: usize = 64;

/// The state recovered when a directory is opened. Entries and snapshots are delivered separately, as [`RecoveredItem`]
/// items.
#[derive(Debug, Default)]
pub struct RecoveredMetadata {
    /// The most recently stored term and vote, if any.
    pub hard_state: Option<HardState>,
    /// The caller's own metadata, stored with [`Batch::set_metadata`]. Holds the latest value for each key.
    pub metadata: BTreeMap<u8, Vec<u8>>,
    /// The partly written end of the log, if a crash left one. Recovery has cut it off.
    pub torn: Option<TornTail>,
}

/// The part of the log that stays valid after a new snapshot was written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ValidLog {
    /// The entries after the snapshot's last index are kept, because the snapshot matches this log.
    EntriesAfter,
    /// The whole log is discarded. The snapshot came from another replica, and the snapshot's last entry is not in this
    /// log.
    Nothing,
}

/// An open replica directory. No other process can use it at the same time.
#[derive(Debug)]
pub struct Directory<F: Files> {
    access: Access<F>,
    owner: DirectoryOwner,
    format: u32,
    /// The log's files, oldest first. Each write appends one frame (a checksummed block) to the last file.
    segments: VecDeque<Segment>,
    /// The open file of the last log segment, to which frames are appended.
    file: Handle<F::File>,
    /// The file size of the last log segment, including the zeros preallocated at its end. Right after opening, the
    /// zeros are not counted, so the file may be longer.
    file_bytes: u64,
    hard_state: Option<HardState>,
    metadata: BTreeMap<u8, Vec<u8>>,
    /// The index of the log's last entry. It can be too high: a truncation sets it to the truncation's index, even if
    /// the log was shorter.
    last_index: u64,
    next_frame: u64,
    /// The number of the last segment that was begun by [`Batch::begin_segment`], or 0.
    requested_segment: u64,
    bounds: Bounds,
    /// The indices of all stored snapshots, in ascending order.
    snapshots: Vec<u64>,
    unfinished: Option<SnapshotWriter<F::File>>,
    buffer: Vec<u8>,
    bytes_written: u64,
}

impl Directory<RealFiles> {
    /// Opens or creates a replica's directory, and passes the stored snapshot and log entries to the callback `visit`.
    ///
    /// # Errors
    ///
    /// If the directory is in use by another process, belongs to another replica, or is damaged. Also if `visit` or the
    /// file system returns an error.
    pub fn open(
        path: &Path,
        owner: DirectoryOwner,
        settings: Settings,
        visit: impl FnMut(RecoveredItem<'_>) -> Result<(), String>,
    ) -> Result<(Self, RecoveredMetadata), OpenError> {
        Directory::open_in(RealFiles::lock(path)?, owner, settings, visit)
    }
}

impl<F: Files> Directory<F> {
    /// Like [`open`](Self::open), but on any file system, such as a simulated one. The caller must ensure exclusive
    /// access to `files`.
    ///
    /// # Errors
    ///
    /// If the directory belongs to another replica or is damaged. Also if the callback `visit` or the file system
    /// returns an error.
    pub fn open_in(
        files: F,
        owner: DirectoryOwner,
        settings: Settings,
        mut visit: impl FnMut(RecoveredItem<'_>) -> Result<(), String>,
    ) -> Result<(Self, RecoveredMetadata), OpenError> {
        let mut access = Access::new(files, settings);
        let mut listing = Listing::of(&access)?;
        if !listing.has_header {
            create(&mut access, &listing, owner)?;
            listing = Listing::of(&access)?;
        }
        let format = check_owner(&access, owner)?;
        let mut bounds = Bounds::default();
        if let Some(&index) = listing.snapshots.last() {
            bounds.snapshot_index = index;
            bounds.log_from = snapshot::read(&access, index, &mut visit)?.log_from;
        }
        let (log, result) = log::read(&access, &listing.segments, bounds, &mut visit);
        result?;
        let file = repair_and_sync(&mut access, &log)?;
        for name in &listing.temporary {
            access.remove(name)?;
        }
        let recovered =
            RecoveredMetadata { hard_state: log.hard_state, metadata: log.metadata.clone(), torn: log.torn };
        let mut directory = Directory {
            access,
            owner,
            format,
            file_bytes: log.segments.last().map_or(0, |segment| segment.bytes),
            segments: log.segments.into(),
            file,
            hard_state: log.hard_state,
            metadata: log.metadata,
            last_index: log.last_index,
            next_frame: log.next_frame,
            requested_segment: 0,
            bounds,
            snapshots: listing.snapshots,
            unfinished: None,
            buffer: Vec::new(),
            bytes_written: 0,
        };
        directory.remove_obsolete()?;
        Ok((directory, recovered))
    }

    /// Makes the batches durable with one sync. The write is atomic, even if it fails: recovery finds either all of the
    /// batches or none. Only the first of them can [begin a segment](Batch::begin_segment).
    ///
    /// # Errors
    ///
    /// If the file system reports an error. The batches may or may not be durable then, and all further writes fail.
    ///
    /// # Panics
    ///
    /// If a batch would leave a gap in the log indices, or if the batches do not fit into one frame (on-disk record).
    pub fn write<'b>(&mut self, batches: impl IntoIterator<Item = &'b Batch>) -> Result<(), Failure> {
        let mut batches = batches.into_iter().peekable();
        let is_requested = batches.peek().is_some_and(|batch| batch.begins_segment);
        if self.segment().bytes >= self.access.settings.segment_bytes || is_requested && self.segment().bytes > 0 {
            self.begin_segment()?;
        }
        if is_requested {
            self.requested_segment = self.segment().number;
        }
        frame::begin(&mut self.buffer);
        let segment = *self.segment();
        let is_first = segment.bytes == 0;
        if is_first {
            let before = self.segments.len().checked_sub(2);
            let previous_bytes = before.map_or(0, |before| self.segments[before].bytes);
            write_begin(&segment, previous_bytes, &mut self.buffer);
            if let Some(state) = self.hard_state {
                Item::HardState(state).write(&mut self.buffer);
            }
            for (&key, bytes) in &self.metadata {
                Item::Metadata { key, bytes }.write(&mut self.buffer);
            }
        }
        for batch in batches {
            let most = self.last_index.max(self.bounds.snapshot_index) + 1;
            let first = batch.first_entry;
            assert!(first.is_none_or(|first| first <= most), "entry {first:?} leaves a gap after entry {}", most - 1);
            self.buffer.extend_from_slice(&batch.items);
            self.hard_state = batch.hard_state.or(self.hard_state);
            self.metadata.extend(batch.metadata.iter().cloned());
            self.last_index = batch.last_index.unwrap_or(self.last_index);
        }
        let owner = FrameOwner::Segment(segment.number);
        frame::seal(&mut self.buffer, owner, segment.bytes, self.next_frame);
        let length = self.buffer.len() as u64;
        self.preallocate(segment.bytes + length)?;
        self.access.write(&mut self.file, segment.bytes, &self.buffer)?;
        self.access.sync(&mut self.file)?;
        if is_first {
            self.access.sync_directory()?;
        }
        self.segments.back_mut().expect("the log has at least one segment").bytes += length;
        self.bytes_written += length;
        self.next_frame += 1;
        Ok(())
    }

    /// Raises the directory's format version to at least `format`. Call this before writing data in that format, so
    /// that releases that cannot read the data refuse to open the directory.
    ///
    /// # Errors
    ///
    /// If the file system reports an error. After one such error, all further writes fail too.
    ///
    /// # Panics
    ///
    /// If this program does not know the format.
    pub fn raise_format(&mut self, format: u32) -> Result<(), Failure> {
        assert!(format <= LATEST_FORMAT, "unknown format {format}");
        if format > self.format {
            header::write(&mut self.access, self.owner, format)?;
            self.format = format;
        }
        Ok(())
    }

    /// Changes the directory's cluster ID. Also raises the format to [`SEEDED_FORMAT`], because the seed can no longer
    /// be derived from the members.
    ///
    /// # Errors
    ///
    /// If the file system reports an error. After one such error, all further writes fail too.
    pub fn move_to_cluster(&mut self, cluster: u128) -> Result<(), Failure> {
        self.owner.cluster = cluster;
        self.format = self.format.max(SEEDED_FORMAT);
        header::write(&mut self.access, self.owner, self.format)
    }

    /// Begins to write a snapshot. First removes an unfinished snapshot and all obsolete files, because the new snapshot
    /// may need their space.
    ///
    /// # Errors
    ///
    /// If the file system reports an error. After one such error, all further writes fail too.
    ///
    /// # Panics
    ///
    /// If a snapshot with this index or a later one exists, or if `meta.extra` is too long.
    pub fn begin_snapshot(&mut self, meta: &SnapshotMeta) -> Result<(), Failure> {
        assert!(
            meta.index > self.bounds.snapshot_index,
            "a snapshot through {}, but there is one through {}",
            meta.index,
            self.bounds.snapshot_index
        );
        self.abort_snapshot()?;
        self.remove_obsolete()?;
        self.unfinished = Some(SnapshotWriter::begin(&mut self.access, meta)?);
        Ok(())
    }

    /// Writes the next piece of the snapshot in progress.
    ///
    /// # Errors
    ///
    /// If the file system reports an error. After one such error, all further writes fail too.
    ///
    /// # Panics
    ///
    /// If no snapshot was begun.
    pub fn add_piece(&mut self, piece: &[u8]) -> Result<(), Failure> {
        let unfinished = self.unfinished.as_mut().expect("a snapshot was begun");
        unfinished.add(&mut self.access, piece)
    }

    /// Whether a snapshot is in progress, and all its pieces so far are synced.
    pub(super) fn has_synced_pieces(&self) -> bool {
        self.unfinished.as_ref().is_some_and(SnapshotWriter::is_synced)
    }

    /// Completes the snapshot in progress: makes it durable, and removes the files that it replaces.
    ///
    /// # Errors
    ///
    /// If the file system reports an error. After one such error, all further writes fail too.
    ///
    /// # Panics
    ///
    /// If no snapshot was begun.
    pub fn finish_snapshot(&mut self, valid: ValidLog) -> Result<(), Failure> {
        self.commit_snapshot(valid)?;
        self.remove_obsolete()
    }

    /// Makes the snapshot in progress durable, but keeps the files that it replaces. Call
    /// [`remove_one_obsolete`](Self::remove_one_obsolete) afterwards to remove them.
    ///
    /// # Errors
    ///
    /// If the file system reports an error. After one such error, all further writes fail too.
    ///
    /// # Panics
    ///
    /// If no snapshot was begun.
    pub fn commit_snapshot(&mut self, valid: ValidLog) -> Result<(), Failure> {
        let unfinished = self.unfinished.take().expect("a snapshot was begun");
        let index = unfinished.index;
        let bounds = Bounds {
            snapshot_index: index,
            log_from: match valid {
                ValidLog::EntriesAfter => self.bounds.log_from,
                ValidLog::Nothing => self.next_frame,
            },
        };
        unfinished.end(&mut self.access, bounds.log_from)?;
        self.bounds = bounds;
        self.snapshots.push(index);
        if valid == ValidLog::Nothing {
            self.last_index = index;
        }
        Ok(())
    }

    /// Discards the unfinished snapshot, if there is one.
    ///
    /// # Errors
    ///
    /// If the file system reports an error. After one such error, all further writes fail too.
    pub fn abort_snapshot(&mut self) -> Result<(), Failure> {
        match self.unfinished.take() {
            Some(unfinished) => self.access.remove(&snapshot::temporary(unfinished.index)),
            None => Ok(()),
        }
    }

    /// The number of bytes written to the log since the directory was opened.
    pub fn bytes_written(&self) -> u64 {
        self.bytes_written
    }

    /// The index of the last entry that the newest snapshot covers, or 0 without a snapshot.
    pub fn snapshot_index(&self) -> u64 {
        self.bounds.snapshot_index
    }

    /// See [`Writer::old_segments`](super::Writer::old_segments).
    pub(super) fn old_segments(&self) -> Option<u64> {
        // Each segment records the last index before it.
        let successors = self.segments.iter().skip(1).take_while(|it| it.number <= self.requested_segment);
        let through = successors.map(|it| it.last_index).max()?;
        Some(if through > self.bounds.snapshot_index { through } else { 0 })
    }

    fn segment(&self) -> &Segment {
        self.segments.back().expect("the log has at least one segment")
    }

    /// Extends the last log segment's file to at least `bytes` bytes.
    ///
    /// The file grows in large steps, because a sync takes a third less time when the file's length has not changed.
    fn preallocate(&mut self, bytes: u64) -> Result<(), Failure> {
        if bytes > self.file_bytes {
            self.file_bytes = bytes.next_multiple_of(self.access.settings.preallocation_bytes());
            self.access.set_length(&mut self.file, self.file_bytes)?;
        }
        Ok(())
    }

    fn begin_segment(&mut self) -> Result<(), Failure> {
        let number = self.segment().number + 1;
        self.file = self.access.create(&names::segment(number))?;
        self.file_bytes = 0;
        self.segments.push_back(Segment {
            number,
            first_frame: self.next_frame,
            last_index: self.last_index,
            bytes: 0,
        });
        Ok(())
    }

    fn remove_obsolete(&mut self) -> Result<(), Failure> {
        while self.remove_one_obsolete()? {}
        Ok(())
    }

    /// Removes one file that the newest snapshot has made obsolete. Returns `false` if there is none.
    ///
    /// Old snapshots go first, then log segments from oldest to newest. Each removal is synced, so that a crash cannot
    /// reorder the removals and leave a gap in the log.
    ///
    /// # Errors
    ///
    /// If the file system reports an error. After one such error, all further writes fail too.
    pub fn remove_one_obsolete(&mut self) -> Result<bool, Failure> {
        if let [oldest, _, ..] = self.snapshots[..] {
            self.access.remove(&names::snapshot(oldest))?;
            self.snapshots.remove(0);
            return Ok(true);
        }
        let Bounds { snapshot_index, log_from } = self.bounds;
        let is_obsolete = self
            .segments
            .get(1)
            .is_some_and(|next| (next.last_index <= snapshot_index || next.first_frame <= log_from) && next.bytes > 0);
        if is_obsolete {
            let name = names::segment(self.segments[0].number);
            self.access.remove(&name)?;
            self.segments.pop_front();
        }
        Ok(is_obsolete)
    }
}

fn write_begin(segment: &Segment, previous_bytes: u64, to: &mut Vec<u8>) {
    let item = Item::Begin { segment: segment.number, previous_bytes, last_index: segment.last_index };
    item.write(to);
}

/// Creates a new directory: first an empty log, then the header. So a directory with a header always has a log.
fn create<F: Files>(access: &mut Access<F>, listing: &Listing, owner: DirectoryOwner) -> Result<(), OpenError> {
    let segment = Segment { number: 1, first_frame: 1, last_index: 0, bytes: 0 };
    let name = names::segment(segment.number);
    let is_new = listing.snapshots.is_empty()
        && match listing.segments[..] {
            [] => true,
            [1] => access.read(&name)?.len() <= MAX_NEW_LOG_BYTES,
            _ => false,
        };
    if !is_new {
        let found = "the file is missing, but the directory has a log or snapshots".to_owned();
        return Err(Damage::new(access.display_path(names::HEADER), 0, found).into());
    }
    let leftovers = (listing.temporary.iter().cloned()).chain(listing.segments.first().map(|_| name.clone()));
    for name in leftovers {
        access.remove(&name)?;
    }
    let mut file = access.create(&name)?;
    let mut frame = Vec::new();
    frame::begin(&mut frame);
    write_begin(&segment, 0, &mut frame);
    let frame_owner = FrameOwner::Segment(segment.number);
    frame::seal(&mut frame, frame_owner, 0, segment.first_frame);
    access.write(&mut file, 0, &frame)?;
    access.sync(&mut file)?;
    access.sync_directory()?;
    Ok(header::write(access, owner, access.settings.first_format)?)
}

/// Returns the directory's format if the directory belongs to this cluster and replica.
fn check_owner<F: Files>(access: &Access<F>, owner: DirectoryOwner) -> Result<u32, OpenError> {
    let (stored, format) = header::read(access)?;
    let foreign = |what, found: String, expected: String| {
        let path = access.display_path(names::HEADER);
        Err(OpenError::Foreign { path, what, found, expected })
    };
    if stored.cluster != owner.cluster {
        let shown = |cluster: u128| format!("{cluster:032X}");
        return foreign("cluster", shown(stored.cluster), shown(owner.cluster));
    }
    if stored.replica != owner.replica {
        let shown = |id: crate::id::Id| id.to_string();
        return foreign("replica", shown(stored.replica), shown(owner.replica));
    }
    Ok(format)
}

/// Cuts any torn write off the recovered log, and makes the rest durable: recovery may have read data that was only in
/// the page cache. Returns the last segment's file.
///
/// The log's last write is repeated before the sync. If the previous process's sync of that write failed, the kernel
/// has marked the unwritten pages as clean, and a sync alone would skip them. All earlier writes are already durable.
fn repair_and_sync<F: Files>(access: &mut Access<F>, log: &Log) -> Result<Handle<F::File>, Failure> {
    let segment = log.segments.last().expect("the log has at least one segment");
    let mut file = access.open(&names::segment(segment.number))?;
    if log.torn.is_some() {
        access.set_length(&mut file, segment.bytes)?;
    }
    if let Some((offset, frame)) = &log.last_frame {
        access.write(&mut file, *offset, frame)?;
    }
    access.sync(&mut file)?;
    access.sync_directory()?;
    Ok(file)
}
