//! The blocks in which Redis would store a stream's entries. Trimming with `~` removes only whole blocks.
//!
//! The blocks of our streams differ from member to member, so these ends are computed from the entries. They are those of Redis as long as the
//! entries have similar sizes, and only whole blocks were removed.

use crate::number::integer;
use crate::types::{Entry, Stream};

pub(super) const MAX_BLOCK_LEN: usize = 100;
const MAX_BLOCK_BYTES: usize = 4096;
/// The most entries that one trimming measures, so that it is fast for any count.
const MAX_MEASURED: usize = 100 * MAX_BLOCK_LEN;

/// Returns the last position at which a block begins, up to `position`, if all blocks have [`MAX_BLOCK_LEN`] entries.
/// They are counted from the first entry that was ever added. This is what `~` means in the log, so it must not change.
pub(super) fn round_by_count(stream: &Stream, position: usize) -> usize {
    position.saturating_sub((removed_len(stream) + position) % MAX_BLOCK_LEN)
}

/// The number of entries that were ever removed.
pub(super) fn removed_len(stream: &Stream) -> usize {
    (stream.metadata.added as usize).saturating_sub(stream.entries.len())
}

/// Like [`round_by_count`], but a block also ends at [`MAX_BLOCK_BYTES`]. There must be an entry at `position`.
pub(super) fn round_by_size(stream: &Stream, position: usize) -> usize {
    let by_count = round_by_count(stream, position);
    let entries = &stream.entries;
    let first_len = || entries.first_block_len.get_or_init(|| block_len(entries.iter()).map(|len| len as u8));
    let len_from = |start: usize, end: usize| match start {
        0 if position > 0 && entries.len() > MAX_BLOCK_LEN => first_len().map(usize::from).filter(|len| *len < end),
        _ => block_len(entries.range(start..end)),
    };
    let mut start = position.saturating_sub(MAX_MEASURED);
    // Most calls remove nothing, and need not look beyond `position` to find that out.
    let end = if by_count == 0 { position + 1 } else { usize::MAX };
    if len_from(start, end).is_none_or(|len| len == MAX_BLOCK_LEN) {
        return by_count;
    }
    while let Some(len) = len_from(start, position + 1) {
        start += len;
    }
    start
}

/// The number of entries in a block that begins with `entries`; `None` if it has room for all of them. `LIMIT` with `DELREF`
/// or `ACKED` means this in the log, so it must not change.
pub(super) fn block_len<'a>(entries: impl Iterator<Item = Entry<'a>>) -> Option<usize> {
    let mut entries = entries.peekable();
    let first = *entries.peek()?;
    let first_words = first.fields_and_values();
    let names = || first_words.iter().step_by(2);
    // A block begins with a header, two counts and the field names of its first entry.
    let mut bytes = 13 + integer_bytes(names().len() as i64) + names().map(|it| text_bytes(it)).sum::<usize>();
    for (len, entry) in entries.enumerate() {
        let words = entry.fields_and_values();
        let payload: usize = words.iter().map(|word| word.len()).sum();
        if len == MAX_BLOCK_LEN || len > 0 && bytes + payload >= MAX_BLOCK_BYTES {
            return Some(len);
        }
        // An entry has flags, its distance from the first ID, its texts, and the number of these parts. It repeats the
        // field names only if they differ.
        let distance = [entry.id.0 - first.id.0, entry.id.1.wrapping_sub(first.id.1)];
        let (texts, count): (usize, _) = match words.iter().step_by(2).eq(names()) {
            true => (words.iter().skip(1).step_by(2).map(|it| text_bytes(it)).sum(), 0),
            false => (words.iter().map(|it| text_bytes(it)).sum(), integer_bytes(words.len() as i64 / 2)),
        };
        bytes += 4 + distance.map(|it| integer_bytes(it.cast_signed())).iter().sum::<usize>() + count + texts;
    }
    None
}

/// The size of an integer in Redis' encoding `listpack`.
fn integer_bytes(number: i64) -> usize {
    match number {
        0..128 => 2,
        -4096..4096 => 3,
        -32_768..32_768 => 4,
        -8_388_608..8_388_608 => 5,
        -2_147_483_648..2_147_483_648 => 6,
        _ => 10,
    }
}

/// The size of a text in that encoding, if it fits into a block.
fn text_bytes(text: &[u8]) -> usize {
    match (integer(text), text.len()) {
        (Some(number), _) => integer_bytes(number),
        (None, len @ ..64) => len + 2,
        (None, len @ ..126) => len + 3,
        (None, len) => len + 4,
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;
    use crate::types::stream::EntryId;

    fn round_without_cache(stream: &Stream, position: usize) -> usize {
        if block_len(stream.entries.iter()).is_none_or(|len| len == MAX_BLOCK_LEN) {
            return round_by_count(stream, position);
        }
        let next = |start: &usize| Some(start + block_len(stream.entries.range(*start..position + 1))?);
        std::iter::successors(Some(0), next).last().expect("the first block")
    }

    #[test]
    fn the_cached_length_follows_additions_and_removals() {
        let mut random = StdRng::seed_from_u64(1);
        for longest in [5, 60, 300, 5_000] {
            let mut stream = Stream::default();
            for ms in 1..400 {
                stream.add(EntryId(ms, 0), &[b"field", &vec![b'x'; random.random_range(0..longest)]]);
                let at = random.random_range(0..stream.entries.len());
                assert_eq!(round_by_size(&stream, at), round_without_cache(&stream, at), "{longest}, {ms}");
                match random.random_range(0..20) {
                    0 => stream.entries.remove_range(0..at.min(7)),
                    1 => stream.entries.remove_range(at..at + 1),
                    _ => {}
                }
            }
        }
    }
}
