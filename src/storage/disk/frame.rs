//! Frames: the unit in which files are written, synced and checked.
//!
//! The log is synced after each frame, so a crash can tear only its last frame. A checksum over the frame shows whether
//! it is complete, whichever parts of it reached the disk.
//!
//! | bytes | contents |
//! | --- | --- |
//! | 1 | `F` |
//! | 4 | length of the body |
//! | 8 | number of the frame: one more than that of the frame before |
//! | 4 | number of blank (all-zero) sectors in the frame |
//! | 4 | CRC32C of the body |
//! | 4 | CRC32C of the file's kind and number, the frame's offset in the file, and the 21 bytes above |
//! | 1 | `R` |
//! | | body |
//! | 1 | `E` |
//!
//! Numbers are little-endian. A *sector* is a range of 512 bytes in the file that begins at a multiple of 512. The disk
//! writes a sector completely or not at all. A sector that was never written reads as zeros, or lies after the end of
//! the file.
//!
//! Recovery must tell a torn write from corruption, such as a flipped bit. Only a torn write leaves one of these signs:
//! - The frame has more blank sectors than its header says.
//! - The marker `E` is zero.
//! - The marker `R` and everything after it are zero.
//!
//! A frame may have only a few bytes in its first or last sector. The markers keep those bytes from being all zero,
//! which would make them look unwritten.
//!
//! This module must never interpret a body.

use std::ops::Range;

/// The size of a sector in bytes. The disk writes a sector completely or not at all.
pub(super) const SECTOR_BYTES: usize = 512;
/// The number of bytes in a frame before its body.
pub(super) const HEADER_BYTES: usize = 26;
/// The number of bytes that a frame has besides its body.
pub(super) const OVERHEAD_BYTES: usize = HEADER_BYTES + 1;
/// The maximum size of a frame's body, in bytes. The limit keeps a corrupt length field from causing a huge allocation.
/// A crash tears at most one frame, so the limit also bounds the size of a torn write.
pub(super) const MAX_BODY_BYTES: usize = 64 << 20;

const BEGIN: u8 = b'F';
const BODY_FOLLOWS: u8 = b'R';
const END: u8 = b'E';

/// The file that a frame belongs to. It is part of the frame's checksum, so that a frame of another file is not
/// accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FrameOwner {
    /// The header file of the directory.
    Header,
    /// The segment of the log with this number.
    Segment(u64),
    /// The snapshot that covers the log through this index.
    Snapshot(u64),
}

impl FrameOwner {
    fn checksum(self, offset: usize, header: &[u8]) -> u32 {
        let (kind, number) = match self {
            FrameOwner::Header => (0, 0),
            FrameOwner::Segment(number) => (1, number),
            FrameOwner::Snapshot(index) => (2, index),
        };
        let mut sum = crc32c::crc32c(&[kind]);
        sum = crc32c::crc32c_append(sum, &number.to_le_bytes());
        sum = crc32c::crc32c_append(sum, &(offset as u64).to_le_bytes());
        crc32c::crc32c_append(sum, header)
    }
}

/// Clears a buffer, and reserves the bytes for a frame's header. The caller then appends the frame's body.
pub(super) fn begin(buffer: &mut Vec<u8>) {
    buffer.clear();
    buffer.resize(HEADER_BYTES, 0);
}

/// Finishes a frame that was started with [`begin`]: fills in the header, and appends the end marker. The checksum
/// covers the file's identity (`owner`) and `offset`, so the frame is invalid anywhere else.
///
/// # Panics
///
/// If the body is longer than [`MAX_BODY_BYTES`].
pub(super) fn seal(buffer: &mut Vec<u8>, owner: FrameOwner, offset: u64, number: u64) {
    let length = buffer.len() - HEADER_BYTES;
    assert!(length <= MAX_BODY_BYTES, "a body of {length} bytes is too long");
    let offset = usize::try_from(offset).expect("a file fits into memory");
    buffer.push(END);
    buffer[0] = BEGIN;
    buffer[HEADER_BYTES - 1] = BODY_FOLLOWS;
    let blank = blank_sectors(buffer, offset);
    let sum = crc32c::crc32c(&buffer[HEADER_BYTES..HEADER_BYTES + length]);
    buffer[1..5].copy_from_slice(&(length as u32).to_le_bytes());
    buffer[5..13].copy_from_slice(&number.to_le_bytes());
    buffer[13..17].copy_from_slice(&blank.to_le_bytes());
    buffer[17..21].copy_from_slice(&sum.to_le_bytes());
    let sum = owner.checksum(offset, &buffer[..21]);
    buffer[21..25].copy_from_slice(&sum.to_le_bytes());
}

/// Counts the all-zero sectors in `bytes`, including partial sectors at either end. `offset` is the position of `bytes`
/// in the file.
fn blank_sectors(bytes: &[u8], offset: usize) -> u32 {
    let first = (SECTOR_BYTES - offset % SECTOR_BYTES).min(bytes.len());
    let (first, others) = bytes.split_at(first);
    let blank = |part: &[u8]| !part.is_empty() && part.iter().all(|&byte| byte == 0);
    let count = others.chunks(SECTOR_BYTES).filter(|part| blank(part));
    count.count() as u32 + u32::from(blank(first))
}

pub(super) struct Header {
    pub length: usize,
    pub number: u64,
    blank: u32,
    body_sum: u32,
}

impl Header {
    /// Decodes the frame header at `offset` in a file. `rest` holds the file's bytes from that offset on. Returns
    /// `None` if the header is not intact.
    pub(super) fn read(rest: &[u8], owner: FrameOwner, offset: usize) -> Option<Header> {
        let header = rest.get(..HEADER_BYTES)?;
        if header[0] != BEGIN || header[HEADER_BYTES - 1] != BODY_FOLLOWS {
            return None;
        }
        let short = |at: usize| u32::from_le_bytes(header[at..at + 4].try_into().expect("4 bytes"));
        let number = u64::from_le_bytes(header[5..13].try_into().expect("8 bytes"));
        let is_whole = short(21) == owner.checksum(offset, &header[..21]);
        is_whole.then(|| Header { length: short(1) as usize, number, blank: short(13), body_sum: short(17) })
    }
}

/// An intact frame.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Frame {
    /// The sequence number: one more than that of the previous frame.
    pub(super) number: u64,
    /// The position of the body in the file.
    pub(super) body: Range<usize>,
}

impl Frame {
    /// The position in the file where the frame begins.
    pub(super) fn start(&self) -> usize {
        self.body.start - HEADER_BYTES
    }

    /// The position in the file where the next frame begins.
    pub(super) fn end(&self) -> usize {
        self.body.end + 1
    }
}

/// The reason why there is no intact frame where one was expected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Fault {
    /// A description of the problem, for error messages.
    pub(super) found: String,
    /// Whether a part of the frame looks as if it had never been written, as after a crash.
    pub(super) is_torn: bool,
}

/// The length of the frame at `offset` in a file, or `None` if no frame begins there. `rest` holds the file's bytes
/// from that offset on.
pub(super) fn length(rest: &[u8], owner: FrameOwner, offset: usize) -> Option<usize> {
    let header = Header::read(rest, owner, offset)?;
    (header.length <= MAX_BODY_BYTES).then_some(header.length + OVERHEAD_BYTES)
}

/// Reads the frame at an offset of a file. If `number` is given, the frame must have that number. Returns `None` at the
/// end of the file, or if only zeros follow (preallocated space).
///
/// # Errors
///
/// If the bytes at the offset are neither zeros nor the expected intact frame.
pub(super) fn read(
    bytes: &[u8],
    owner: FrameOwner,
    offset: usize,
    number: Option<u64>,
) -> Result<Option<Frame>, Fault> {
    read_from_rest(&bytes[offset..], owner, offset, number)
}

/// Like [`read`], but `rest` holds only the file's bytes from `offset` on.
pub(super) fn read_from_rest(
    rest: &[u8],
    owner: FrameOwner,
    offset: usize,
    number: Option<u64>,
) -> Result<Option<Frame>, Fault> {
    if rest.iter().all(|&byte| byte == 0) {
        return Ok(None);
    }
    let Some(header) = Header::read(rest, owner, offset) else {
        return Err(header_fault(rest, offset));
    };
    let actual = header.number;
    let damaged = |found: String| Fault { found, is_torn: false };
    if let Some(number) = number.filter(|&number| number != actual) {
        return Err(damaged(format!("found frame {actual}, expected frame {number}")));
    }
    if header.length > MAX_BODY_BYTES {
        let length = header.length;
        return Err(damaged(format!("frame {actual} has a body of {length} bytes, more than {MAX_BODY_BYTES}")));
    }
    let start = offset + HEADER_BYTES;
    let body = start..start + header.length;
    let body_in_rest = HEADER_BYTES..HEADER_BYTES + header.length;
    let Some(&end) = rest.get(body_in_rest.end) else {
        let takes = header.length + OVERHEAD_BYTES;
        let left = rest.len();
        return Err(Fault {
            found: format!("frame {actual} needs {takes} bytes, but the file has only {left} left"),
            is_torn: true,
        });
    };
    if end != END || crc32c::crc32c(&rest[body_in_rest.clone()]) != header.body_sum {
        let blank = blank_sectors(&rest[..=body_in_rest.end], offset);
        let missing = blank.saturating_sub(header.blank);
        let (found, is_torn) = match missing {
            _ if end == 0 => (format!("the end of frame {actual} was never written"), true),
            0 => {
                let found = format!("frame {actual} was changed after it was written: checksum mismatch");
                (found, false)
            }
            _ => (format!("{missing} sectors of frame {actual} were never written"), true),
        };
        return Err(Fault { found, is_torn });
    }
    let number = header.number;
    Ok(Some(Frame { number, body }))
}

/// Describes why there is no valid frame header at `offset`.
fn header_fault(rest: &[u8], offset: usize) -> Fault {
    let is_blank = |part: &[u8]| part.iter().all(|&byte| byte == 0);
    let its_sectors = (offset + HEADER_BYTES).next_multiple_of(SECTOR_BYTES) - offset;
    let its_sectors = &rest[..rest.len().min(its_sectors)];
    let (found, is_torn) = if rest.len() < HEADER_BYTES {
        ("the file ends within a frame header", true)
    } else if is_blank(&rest[..HEADER_BYTES])
        // The header's last byte is a nonzero marker. If the marker and all later bytes are zero, the write was torn.
        || is_blank(&rest[HEADER_BYTES - 1..])
        || blank_sectors(its_sectors, offset) > 0
    {
        ("a frame header was never written", true)
    } else {
        let found = "a frame header was changed after it was written";
        (found, false)
    };
    Fault { found: found.to_owned(), is_torn }
}

/// Searches after `offset` for a frame with a sequence number above `number`. Returns its offset and sequence number.
///
/// A frame is written only after all earlier frames are synced. So if a later frame exists, the damage at `offset`
/// cannot be a torn write.
pub(super) fn find_later_frame(bytes: &[u8], owner: FrameOwner, offset: usize, number: u64) -> Option<(usize, u64)> {
    (offset + 1..bytes.len()).filter(|&at| bytes[at] == BEGIN).find_map(|at| {
        let header = Header::read(&bytes[at..], owner, at)?;
        // Frames are numbered consecutively and have a minimum size. So the distance from `offset` limits how high
        // this frame's number can be.
        let most = number + ((at - offset) / OVERHEAD_BYTES) as u64;
        let is_plausible = number < header.number && header.number <= most;
        is_plausible.then_some((at, header.number))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const OWNER: FrameOwner = FrameOwner::Segment(7);

    /// Builds a file with one frame for each of these bodies, numbered from 3 on.
    fn file(bodies: &[&[u8]]) -> Vec<u8> {
        let mut file = Vec::new();
        let mut buffer = Vec::new();
        for (number, body) in (3..).zip(bodies) {
            begin(&mut buffer);
            buffer.extend_from_slice(body);
            seal(&mut buffer, OWNER, file.len() as u64, number);
            file.extend_from_slice(&buffer);
        }
        file
    }

    fn fault(bytes: &[u8], offset: usize, number: u64) -> Fault {
        read(bytes, OWNER, offset, Some(number)).expect_err("a fault")
    }

    #[test]
    fn the_page_of_the_format_has_the_sizes_and_marks_of_a_frame() {
        let page = include_str!("../../../docs/code/disk-format.md");
        let table = page.split("\n\n").find(|it| it.starts_with("| bytes |")).expect("the table");
        let sizes = table.lines().filter_map(|it| it.split(' ').nth(1)?.parse::<usize>().ok());
        assert_eq!(sizes.sum::<usize>(), OVERHEAD_BYTES);
        let marks = table.lines().filter_map(|it| it.strip_prefix("| 1 | `")?.bytes().next());
        assert_eq!(marks.collect::<Vec<_>>(), [BEGIN, BODY_FOLLOWS, END]);
        assert!(table.contains(&format!(" {} MiB at most", MAX_BODY_BYTES >> 20)));
    }

    #[test]
    fn frames_are_read_back_in_order() {
        let file = file(&[b"one", b"", &[0; 5_000]]);
        let first = read(&file, OWNER, 0, None).unwrap().unwrap();
        assert_eq!((first.number, &file[first.body.clone()]), (3, &b"one"[..]));
        let second = read(&file, OWNER, first.end(), Some(4)).unwrap().unwrap();
        assert_eq!((second.number, second.body.len()), (4, 0));
        let third = read(&file, OWNER, second.end(), Some(5)).unwrap().unwrap();
        assert_eq!(file[third.body.clone()], [0; 5_000]);
        assert_eq!(read(&file, OWNER, third.end(), Some(6)), Ok(None));
    }

    #[test]
    fn a_frame_of_another_file_or_place_is_none() {
        let file = file(&[b"one", b"two"]);
        assert!(read(&file, FrameOwner::Segment(8), 0, None).is_err());
        assert!(read(&file, FrameOwner::Snapshot(7), 0, None).is_err());
        let second = &file[b"one".len() + OVERHEAD_BYTES..];
        assert!(read(second, OWNER, 0, None).is_err());
    }

    #[test]
    fn every_changed_bit_is_seen_and_is_no_torn_tail() {
        // The second frame's body is all zeros, so it looks like unwritten sectors. Vary the first frame's size, to
        // test different alignments of the second.
        for padding in (0..SECTOR_BYTES).step_by(37) {
            let padding = vec![1; padding];
            let good = file(&[&padding, &[0; 1_700]]);
            let offset = padding.len() + OVERHEAD_BYTES;
            for at in offset..good.len() {
                for bit in [0, 3, 7] {
                    let mut bad = good.clone();
                    bad[at] ^= 1 << bit;
                    let fault = fault(&bad, offset, 4);
                    assert!(!fault.is_torn, "byte {at}: {fault:?}");
                }
            }
        }
    }

    #[test]
    fn a_frame_is_torn_if_any_of_its_sectors_is_missing() {
        for padding in (0..SECTOR_BYTES).step_by(37) {
            let padding = vec![1; padding];
            // Put a whole sector of zeros into the body. It must not be mistaken for an unwritten sector.
            let mut body = vec![2; 2_000];
            body[300..1_400].fill(0);
            let good = file(&[&padding, &body]);
            let offset = padding.len() + OVERHEAD_BYTES;
            for sector in (0..good.len()).step_by(SECTOR_BYTES) {
                let range = sector.max(offset)..(sector + SECTOR_BYTES).min(good.len());
                let mut bad = good.clone();
                if range.is_empty() || good[range.clone()].iter().all(|&byte| byte == 0) {
                    continue;
                }
                bad[range].fill(0);
                let fault = fault(&bad, offset, 4);
                assert!(fault.is_torn, "sector at {sector}: {fault:?}");
            }
            for length in offset + 1..good.len() {
                assert!(fault(&good[..length], offset, 4).is_torn, "{length}");
            }
        }
    }

    #[test]
    fn a_write_that_was_broken_off_anywhere_is_a_torn_tail() {
        let mut body = vec![2; 1_100];
        body[300..900].fill(0);
        body[1_050..].fill(0);
        for padding in [0, 300, 459, 460, 470, 484, 485] {
            for body in [&body[..], &[], &[0; 20]] {
                let good = file(&[&vec![1; padding], body]);
                let offset = padding + OVERHEAD_BYTES;
                let ways = 1 << good.len().div_ceil(SECTOR_BYTES);
                // Try every possible torn write. `length` is where the write stopped, and `way` is a bit mask of the
                // sectors that reached the disk.
                let torn = (offset..=good.len()).flat_map(|length| (0..ways).map(move |way| (length, way)));
                for (length, way) in torn {
                    let mut torn = good[..length].to_vec();
                    for at in (offset..length).filter(|at| way >> (at / SECTOR_BYTES) & 1 == 0) {
                        torn[at] = 0;
                    }
                    torn.resize(good.len() + 700, 0);
                    match read(&torn, OWNER, offset, Some(4)) {
                        Ok(Some(_)) => assert_eq!(torn[..good.len()], good),
                        Ok(None) => assert!(torn[offset..].iter().all(|&byte| byte == 0)),
                        Err(fault) => assert!(fault.is_torn, "{length} bytes: {fault:?}"),
                    }
                }
            }
        }
    }

    #[test]
    fn a_byte_that_became_zero_is_no_torn_tail_unless_it_is_the_last() {
        for padding in (0..SECTOR_BYTES).step_by(37) {
            let mut good = file(&[&vec![1; padding], &[3; 700]]);
            let (offset, end) = (padding + OVERHEAD_BYTES, good.len() - 1);
            good.resize(end + 2_000, 0);
            for at in (offset..end).filter(|&at| good[at] != 0) {
                let mut bad = good.clone();
                bad[at] = 0;
                let fault = fault(&bad, offset, 4);
                assert!(!fault.is_torn, "byte {at}: {fault:?}");
            }
        }
    }

    #[test]
    fn a_later_frame_is_found_behind_damage() {
        let good = file(&[b"one", b"two", b"three"]);
        let second = b"one".len() + OVERHEAD_BYTES;
        let third = second + b"two".len() + OVERHEAD_BYTES;
        assert_eq!(find_later_frame(&good, OWNER, 0, 3), Some((second, 4)));
        assert_eq!(find_later_frame(&good, OWNER, second, 4), Some((third, 5)));
        assert_eq!(find_later_frame(&good, OWNER, third, 5), None);
        // A frame with an implausibly high number must be ignored. If frame 1 began at offset 0, frames 2 and 3 would
        // have to fit before frame 4. But only one short frame precedes it, and frame 5 is too close as well.
        assert_eq!(find_later_frame(&good, OWNER, 0, 1), None);
    }
}
