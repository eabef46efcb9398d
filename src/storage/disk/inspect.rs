//! Produces a human-readable description of a replica's data directory. This only reads files, and needs no lock. If
//! the replica is running, a write in progress looks like a torn write.

use std::fmt;
use std::path::Path;

use super::access::Access;
use super::errors::{OpenError, TornTail};
use super::files::Files;
use super::header::{self, DirectoryOwner};
use super::item::HardState;
use super::listing::Listing;
use super::log::{self, Bounds};
use super::names;
use super::real::RealFiles;
use super::recovered::{Entry, RecoveredItem};
use super::settings::Settings;
use super::snapshot;
use crate::id::Id;

/// The contents of a replica's directory.
#[derive(Debug, Default)]
pub struct Contents {
    pub path: String,
    /// The replica to which the directory belongs; `None` if the header cannot be read.
    pub owner: Option<DirectoryOwner>,
    /// The directory's format, if the header can be read.
    pub format: Option<u32>,
    /// The most recently stored term and vote, if any.
    pub hard_state: Option<HardState>,
    /// A summary of the valid log entries after the newest snapshot.
    pub entries: Option<EntriesSummary>,
    /// The log's segment files that could be read.
    pub segments: Vec<SegmentSummary>,
    /// The intact snapshots, in ascending order.
    pub snapshots: Vec<SnapshotSummary>,
    /// A partial write at the end of the log, left by a crash. It does not count as damage.
    pub torn: Option<TornTail>,
    /// A description of each damaged place. Damage to the header, the log or the newest snapshot keeps the directory
    /// from being opened.
    pub damage: Vec<String>,
    /// Unfinished files. They are removed when the directory is opened.
    pub temporary: Vec<String>,
    /// Files that do not belong to this program. They are left alone.
    pub others: Vec<String>,
}

/// A summary of a log's entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EntriesSummary {
    /// The indices of the first and the last entry.
    pub indices: (u64, u64),
    /// The lowest and the highest term of the entries.
    pub terms: (u64, u64),
    /// The total length of the entries, in bytes.
    pub bytes: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SegmentSummary {
    pub name: String,
    /// The total length of the segment's intact frames (checksummed records), in bytes.
    pub bytes: u64,
    /// The sequence number of the segment's first frame (checksummed record).
    pub first_frame: u64,
    /// One past the sequence number of the segment's last frame (checksummed record).
    pub next_frame: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotSummary {
    pub name: String,
    /// The index of the last entry that the snapshot covers.
    pub index: u64,
    /// The term of the last entry that the snapshot covers.
    pub term: u64,
    /// The length of the snapshot's contents, in bytes.
    pub bytes: u64,
    /// The length of the application's metadata in the snapshot, in bytes.
    pub extra_bytes: usize,
}

/// Inspects a replica's directory.
///
/// # Errors
///
/// If the directory cannot be listed. All other problems are part of the returned value.
pub fn inspect(path: &Path) -> Result<Contents, OpenError> {
    inspect_in(RealFiles::unlocked(path))
}

/// Like [`inspect`], but with any implementation of [`Files`].
///
/// # Errors
///
/// If the files cannot be listed.
pub fn inspect_in<F: Files>(files: F) -> Result<Contents, OpenError> {
    let access = Access::new(files, Settings::default());
    let listing = Listing::of(&access)?;
    let mut contents = Contents {
        path: access.display_path(""),
        temporary: listing.temporary,
        others: listing.others,
        ..Contents::default()
    };
    match header::read(&access) {
        Ok((owner, format)) => {
            contents.owner = Some(owner);
            contents.format = Some(format);
        }
        Err(error) => contents.damage.push(error.to_string()),
    }
    let mut bounds = Bounds::default();
    for index in listing.snapshots {
        match snapshot::read(&access, index, &mut |_| Ok(())) {
            Ok(snapshot) => {
                bounds.snapshot_index = index;
                bounds.log_from = snapshot.log_from;
                contents.snapshots.push(SnapshotSummary {
                    name: names::snapshot(index),
                    index,
                    term: snapshot.meta.term,
                    bytes: snapshot.bytes,
                    extra_bytes: snapshot.meta.extra.len(),
                });
            }
            Err(error) => contents.damage.push(error.to_string()),
        }
    }
    // Index, term and length of each entry.
    let mut entries: Vec<(u64, u64, usize)> = Vec::new();
    let mut visit = |found: RecoveredItem<'_>| {
        match found {
            RecoveredItem::Entry(Entry { index, term, bytes }) => entries.push((index, term, bytes.len())),
            RecoveredItem::TruncateAfter(last) => {
                entries.truncate(entries.partition_point(|(index, ..)| *index <= last));
            }
            RecoveredItem::Snapshot(_) | RecoveredItem::Piece(_) | RecoveredItem::Metadata(..) => {}
        }
        Ok(())
    };
    let (log, result) = log::read(&access, &listing.segments, bounds, &mut visit);
    contents.damage.extend(result.err().map(|error| error.to_string()));
    contents.hard_state = log.hard_state;
    contents.torn = log.torn;
    if let (Some(first), Some(last)) = (entries.first(), entries.last()) {
        let terms = entries.iter().map(|(_, term, _)| *term);
        contents.entries = Some(EntriesSummary {
            indices: (first.0, last.0),
            terms: (terms.clone().min().unwrap_or(0), terms.max().unwrap_or(0)),
            bytes: entries.iter().map(|(.., length)| *length as u64).sum(),
        });
    }
    let next = log.segments.iter().skip(1).map(|next| next.first_frame);
    let next = next.chain([log.next_frame]);
    let segments = log.segments.iter().zip(next);
    contents.segments = segments
        .map(|(segment, next_frame)| SegmentSummary {
            name: names::segment(segment.number),
            bytes: segment.bytes,
            first_frame: segment.first_frame,
            next_frame,
        })
        .collect();
    Ok(contents)
}

impl fmt::Display for Contents {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: ", self.path)?;
        match (self.owner, self.format) {
            (Some(DirectoryOwner { cluster, replica, .. }), Some(format)) => {
                writeln!(f, "replica {replica} of cluster {cluster:032X}, format {format}")?;
            }
            _ => writeln!(f, "owner unknown")?,
        }
        match self.hard_state {
            Some(state) => {
                let vote = state.vote.map_or("nobody".to_owned(), |id| Id(id).to_string());
                let HardState { term, incarnation, .. } = state;
                writeln!(f, "hard state: term {term}, voted for {vote}, incarnation {incarnation:08X}")?;
            }
            None => writeln!(f, "hard state: none")?,
        }
        match &self.entries {
            Some(EntriesSummary { indices: (first, last), terms: (least, most), bytes }) => {
                writeln!(f, "log: entries {first} to {last} of terms {least} to {most}, {bytes} bytes")?
            }
            None => writeln!(f, "log: no entries")?,
        }
        for segment in &self.segments {
            let SegmentSummary { name, bytes, first_frame, next_frame } = segment;
            match next_frame - first_frame {
                0 => writeln!(f, "  {name}: empty")?,
                _ => writeln!(f, "  {name}: frames {first_frame} to {}, {bytes} bytes", next_frame - 1)?,
            }
        }
        if self.snapshots.is_empty() {
            writeln!(f, "snapshots: none")?;
        } else {
            writeln!(f, "snapshots:")?;
        }
        for snapshot in &self.snapshots {
            let SnapshotSummary { name, index, term, bytes, extra_bytes } = snapshot;
            writeln!(
                f,
                "  {name}: through entry {index} of term {term}, {bytes} bytes and {extra_bytes} bytes of extra data"
            )?;
        }
        for name in &self.temporary {
            writeln!(f, "incomplete: {name}")?;
        }
        for name in &self.others {
            writeln!(f, "unknown file: {name}")?;
        }
        if let Some(torn) = &self.torn {
            writeln!(f, "torn: {torn}")?;
        }
        if self.damage.is_empty() {
            writeln!(f, "damage: none")?;
        }
        self.damage.iter().try_for_each(|it| writeln!(f, "damage: {it}"))
    }
}
