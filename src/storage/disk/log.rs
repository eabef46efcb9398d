//! Reads the log from disk to recover the entries, the term, the vote and other metadata.
//!
//! The log is a series of files, called *segments*. Only one is in memory at a time. A segment is a series of *frames*:
//! checksummed blocks, one for each synced write, that are numbered consecutively across all segments.

use std::collections::BTreeMap;
use std::ops::Range;

use super::access::Access;
use super::errors::{Damage, OpenError, TornTail};
use super::files::Files;
use super::frame::{self, Fault, Frame, FrameOwner};
use super::item::{HardState, Item, Items};
use super::names;
use super::recovered::{Entry, RecoveredItem, Visitor};

/// The boundary between the snapshot and the log that follows it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Bounds {
    /// The index of the last entry that the snapshot covers.
    pub(super) snapshot_index: u64,
    /// The number of the first frame (checksummed block) whose entries recovery replays. A snapshot from the leader can
    /// invalidate the whole log, even entries after the snapshot's index. The frames written before such a snapshot
    /// have lower numbers, so their entries are skipped.
    pub(super) log_from: u64,
}

/// A segment of the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Segment {
    /// The segment's number: one more than that of the previous segment.
    pub(super) number: u64,
    /// The number of the segment's first frame.
    pub(super) first_frame: u64,
    /// An upper bound on the log's last index at the time when this segment was created. Once a snapshot covers this
    /// index, the earlier segments are no longer needed.
    pub(super) last_index: u64,
    /// The length of the segment's intact frames, in bytes.
    pub(super) bytes: u64,
}

/// The state that results from reading all segments.
#[derive(Debug, Default)]
pub(super) struct Log {
    /// The segments, in ascending order.
    pub(super) segments: Vec<Segment>,
    /// The most recently stored term and vote.
    pub(super) hard_state: Option<HardState>,
    /// The latest value of each metadata key; see [`Batch::set_metadata`](super::Batch::set_metadata).
    pub(super) metadata: BTreeMap<u8, Vec<u8>>,
    /// The index of the last entry, whether that entry is in the log or in the snapshot. It can be too high: a stored
    /// truncation sets it to the truncation's index, even if the log was shorter.
    pub(super) last_index: u64,
    /// The number of the next frame to be written.
    pub(super) next_frame: u64,
    /// The file offset and contents of the newest segment's last frame; `None` if that segment is empty.
    pub(super) last_frame: Option<(u64, Vec<u8>)>,
    /// The torn end of the log after the last intact frame, if there is one.
    pub(super) torn: Option<TornTail>,
}

/// Reads the segments with the given `numbers`, which must be ascending, and passes their contents to `visit`. Returns
/// the state that could be recovered, along with any error.
pub(super) fn read<F: Files>(
    access: &Access<F>,
    numbers: &[u64],
    bounds: Bounds,
    visit: Visitor<'_>,
) -> (Log, Result<(), OpenError>) {
    let mut reader = Reader { access, bounds, visit, log: Log::default(), entries: None };
    let mut result = reader.segments(numbers);
    if let Err(OpenError::Damaged(damage)) = &mut result
        && let Some(files) = reader.obsolete_cause(numbers)
    {
        damage.found += &format!(". The log is whole without {files}, which the snapshot covers");
        damage.is_obsolete = true;
    }
    let mut log = reader.log;
    log.last_index = log.last_index.max(bounds.snapshot_index);
    (log, result)
}

/// An upper bound on the log's last index before the segment `number`: a snapshot through that index needs no earlier
/// segment. `None` if the segment has no whole frame, or cannot be read.
pub fn index_before(files: &impl Files, number: u64) -> Option<u64> {
    let (name, owner) = (names::segment(number), FrameOwner::Segment(number));
    let length = frame::length(&files.read_part(&name, 0, frame::OVERHEAD_BYTES).ok()?, owner, 0)?;
    let bytes = files.read_part(&name, 0, length).ok()?;
    let first = frame::read(&bytes, owner, 0, None).ok()??;
    match Items::of(&bytes[first.body]).next() {
        Ok(Some(Item::Begin { last_index, .. })) => Some(last_index),
        _ => None,
    }
}

struct Reader<'a, F> {
    access: &'a Access<F>,
    bounds: Bounds,
    visit: Visitor<'a>,
    log: Log,
    /// The first and last index of the valid entries read so far, including entries that the snapshot covers.
    entries: Option<(u64, u64)>,
}

impl<F: Files> Reader<'_, F> {
    fn segments(&mut self, numbers: &[u64]) -> Result<(), OpenError> {
        let Some(&last) = numbers.last() else {
            let found = "the file is missing, and there is no other segment of the log".to_owned();
            return Err(self.damage(1, 0, found).into());
        };
        for (&number, expected) in numbers.iter().zip(numbers[0]..) {
            if number != expected {
                let found = format!("the file is missing, but {} exists", names::segment(number));
                return Err(self.damage(expected, 0, found).into());
            }
            let file = self.access.read(&names::segment(number))?;
            let last_frame = self.segment(&file, number, number == last)?;
            self.log.last_frame =
                last_frame.filter(|_| number == last).map(|frame| (frame.start as u64, file[frame].to_vec()));
        }
        let Bounds { log_from, .. } = self.bounds;
        if self.log.next_frame < log_from {
            let at = self.log.segments.last().map_or(0, |segment| segment.bytes);
            let found = format!(
                "the log ends with frame {}, but the snapshot was made after frame {}",
                self.log.next_frame - 1,
                log_from - 1
            );
            return Err(self.damage(last, at as usize, found).into());
        }
        Ok(())
    }

    /// After an error, names the segments that the snapshot covers, if only they stand in the way.
    fn obsolete_cause(&self, numbers: &[u64]) -> Option<String> {
        let Reader { access, bounds, .. } = *self;
        let is_start =
            |number: &u64| index_before(&access.files, *number).is_some_and(|last| last <= bounds.snapshot_index);
        let (old, needed) = numbers.split_at(numbers.iter().rposition(is_start).filter(|count| *count > 0)?);
        let has_passed = self.log.segments.get(old.len()).is_some_and(|segment| segment.bytes > 0);
        (!has_passed && read(access, needed, bounds, &mut |_| Ok(())).1.is_ok())
            .then(|| old.iter().copied().map(names::segment).collect::<Vec<_>>().join(" "))
    }

    /// Reads a segment. Returns the position of its last frame, if it has any.
    fn segment(&mut self, file: &[u8], number: u64, is_last: bool) -> Result<Option<Range<usize>>, Damage> {
        let is_first = self.log.segments.is_empty();
        self.log.segments.push(Segment {
            number,
            first_frame: self.log.next_frame,
            last_index: self.log.last_index,
            bytes: 0,
        });
        let mut last_frame = None;
        let mut at = 0;
        loop {
            // Frames are numbered consecutively. But the log's first frame may have any number, because older segments
            // may have been deleted.
            let expected = (at > 0 || !is_first).then_some(self.log.next_frame);
            let frame = match frame::read(file, FrameOwner::Segment(number), at, expected) {
                Ok(Some(frame)) => frame,
                Ok(None) if at > 0 || (is_last && !is_first) => return Ok(last_frame),
                Ok(None) => {
                    let found = "the file is empty, or contains only zeros".to_owned();
                    return Err(self.damage(number, 0, found));
                }
                Err(fault) => {
                    let may_be_torn = is_last && (at > 0 || !is_first);
                    let damage = self.classify_fault(file, fault, number, at, may_be_torn)?;
                    // Trailing zeros are just unused space, so they do not count as lost bytes.
                    let last = file[at..].iter().rposition(|&byte| byte != 0);
                    let bytes = last.map_or(0, |last| last as u64 + 1);
                    self.log.torn = Some(TornTail { at: damage, bytes });
                    return Ok(last_frame);
                }
            };
            self.items(&file[frame.body.clone()], number, &frame)?;
            self.log.next_frame = frame.number + 1;
            last_frame = Some(frame.start()..frame.end());
            at = frame.end();
            let segment = self.log.segments.last_mut().expect("the segment being read is in the list");
            segment.bytes = at as u64;
        }
    }

    /// Classifies an unreadable frame. Returns `Ok` if it is a torn write that a crash has left at the end of the log.
    ///
    /// # Errors
    ///
    /// If the frame is unreadable for any other reason.
    fn classify_fault(
        &self,
        file: &[u8],
        fault: Fault,
        number: u64,
        at: usize,
        may_be_torn: bool,
    ) -> Result<Damage, Damage> {
        let mut damage = self.damage(number, at, fault.found);
        if !fault.is_torn || !may_be_torn {
            return Err(damage);
        }
        // A crash can tear only the last frame. If another frame follows, the log is corrupt.
        match frame::find_later_frame(file, FrameOwner::Segment(number), at, self.log.next_frame) {
            None => Ok(damage),
            Some((offset, frame)) => {
                damage.found += &format!(", but frame {frame} follows at byte {offset}");
                Err(damage)
            }
        }
    }

    fn items(&mut self, body: &[u8], number: u64, frame: &Frame) -> Result<(), Damage> {
        let at = frame.start();
        let mut items = Items::of(body);
        let mut result = Ok(());
        while result.is_ok() {
            let is_first = at == 0 && items.position() == 0;
            result = match items.next() {
                Ok(None) if is_first => Err("an empty frame".to_owned()),
                Ok(None) => break,
                Ok(Some(Item::Begin { .. })) if !is_first => {
                    Err("a segment header in the middle of a segment".to_owned())
                }
                Ok(Some(item)) if is_first => self.begin(item, number, frame.number),
                Ok(Some(item)) => self.item(item, frame.number),
                Err(found) => Err(found),
            };
        }
        result.map_err(|found| self.damage(number, at, found))
    }

    fn begin(&mut self, item: Item<'_>, number: u64, frame: u64) -> Result<(), String> {
        let Item::Begin { segment, previous_bytes, last_index } = item else {
            return Err("the segment does not begin with a segment header".to_owned());
        };
        if segment != number {
            return Err(format!("this is segment {segment} of the log"));
        }
        let before = self.log.segments.len().checked_sub(2);
        if let Some(before) = before.map(|before| self.log.segments[before])
            && before.bytes != previous_bytes
        {
            let is = before.bytes;
            return Err(format!("the segment before this one had {previous_bytes} bytes, and now has {is}"));
        }
        let current = self.log.segments.last_mut().expect("the segment being read is in the list");
        current.first_frame = frame;
        current.last_index = last_index;
        self.log.last_index = last_index;
        Ok(())
    }

    /// Replays one log record, such as an entry or a truncation. `frame` is the number of the frame that contains it.
    fn item(&mut self, item: Item<'_>, frame: u64) -> Result<(), String> {
        let Bounds { snapshot_index, log_from } = self.bounds;
        match item {
            Item::HardState(state) => self.log.hard_state = Some(state),
            Item::Metadata { key, bytes } => {
                (self.visit)(RecoveredItem::Metadata(key, bytes))?;
                self.log.metadata.insert(key, bytes.to_vec());
            }
            Item::TruncateAfter(_) | Item::Entry { .. } if frame < log_from => {}
            Item::TruncateAfter(index) => {
                self.truncate_after(index)?;
                self.log.last_index = index;
            }
            Item::Entry { index, term, bytes } => {
                let last = self.entries.map_or(snapshot_index, |(_, last)| last);
                let follows = self.entries.is_some_and(|(first, _)| (first..=last.saturating_add(1)).contains(&index));
                // Installing a snapshot can leave a gap in the log. Accept a gap only if the snapshot covers it.
                if !follows && (index == 0 || index - 1 > snapshot_index) {
                    return Err(format!("entry {index}, but the last one before it is entry {last}"));
                }
                self.truncate_after(index - 1)?;
                let first = self.entries.filter(|_| follows);
                self.entries = Some((first.map_or(index, |(first, _)| first), index));
                if index > snapshot_index {
                    (self.visit)(RecoveredItem::Entry(Entry { index, term, bytes }))?;
                }
                self.log.last_index = index;
            }
            _ => return Err("an item that does not belong in a log".to_owned()),
        }
        Ok(())
    }

    fn truncate_after(&mut self, index: u64) -> Result<(), String> {
        let Some((first, last)) = self.entries.filter(|(_, last)| *last > index) else {
            return Ok(());
        };
        self.entries = (first <= index).then_some((first, index));
        let snapshot_index = self.bounds.snapshot_index;
        match last > snapshot_index {
            true => (self.visit)(RecoveredItem::TruncateAfter(index.max(snapshot_index))),
            false => Ok(()),
        }
    }

    fn damage(&self, number: u64, offset: usize, found: String) -> Damage {
        Damage::new(self.access.display_path(&names::segment(number)), offset, found)
    }
}
