//! Reads a backup's requests one at a time, and verifies that the backup is whole, that is, complete and unmodified.
//!
//! The reader counts the keys and hashes the bytes as it goes, and compares both with the backup's last request. A
//! backup is *sealed* by two `ECHO` requests (see the module `seal`): the first names the format, and the last has the
//! key count and the SHA-256. The requests that the reader returns can be trusted only once it has reached the end
//! without an error. A [`Flaw`] names the likely cause of a failure, such as a truncated or compressed file.

use std::fmt;
use std::io::{self, BufRead, Read};

use super::label;
use super::seal::{COMMAND, FORMAT_1_HEADING, Tally, number};

/// The memory limit for one request. A valid backup stays below it, because the sizes of keys and elements are limited.
const MAX_REQUEST_BYTES: usize = 256 << 20;
/// The memory that a *word* (a request's command name or one argument) takes besides its bytes.
const WORD_OVERHEAD_BYTES: usize = size_of::<Vec<u8>>();
/// The maximum length of a RESP header line, such as `$12`.
const MAX_LINE_BYTES: u64 = 32;

/// The reason why a file is not known to be a whole backup. Positions are offsets in bytes.
#[derive(Debug)]
pub(crate) enum Flaw {
    Unreadable(io::Error),
    Empty,
    /// The file is not a backup. The text says what it seems to be.
    Foreign(&'static str),
    /// The line endings were converted, as by a transfer in text mode.
    LineEnds,
    /// The file is truncated.
    Cut {
        at: u64,
        keys: u64,
    },
    /// The request that begins here is invalid.
    Malformed {
        at: u64,
    },
    /// The key count or the checksum in the last request does not match the contents.
    Changed,
    /// Other data follows the last request.
    Extended {
        at: u64,
    },
    /// All requests are valid, but the file lacks the opening and closing `ECHO`, like the backups of 0.1.0.
    Unsealed {
        keys: u64,
    },
}

impl std::error::Error for Flaw {}

impl fmt::Display for Flaw {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Flaw::Unreadable(error) => error.fmt(f),
            Flaw::Empty => f.write_str(
                "it is empty: either the dump failed, or an earlier release dumped a store that had no keys",
            ),
            Flaw::Foreign(what) => write!(f, "it is not a backup as --dump prints it: {what}"),
            Flaw::LineEnds => f.write_str(
                "its line ends were converted, which also changes values. Copy the original again, as a binary file",
            ),
            Flaw::Cut { at, keys } => {
                write!(f, "it is cut off: it ends after {at} bytes and {keys} keys, without a checksum")
            }
            Flaw::Malformed { at } => write!(
                f,
                "it was changed: the request at byte {at} is invalid. If it was copied as text, line ends in its values may have been converted"
            ),
            Flaw::Changed => {
                f.write_str("it was changed: the count or the checksum at its end does not match its contents")
            }
            Flaw::Extended { at } => {
                write!(f, "it was extended: the backup is whole, but other data follows its {at} bytes")
            }
            Flaw::Unsealed { keys } => write!(
                f,
                "it cannot be verified: like a backup of an earlier release, it has no checksum. It has valid requests for {keys} keys, but more may be missing"
            ),
        }
    }
}

impl From<io::Error> for Flaw {
    fn from(error: io::Error) -> Flaw {
        Flaw::Unreadable(error)
    }
}

#[cfg(test)]
pub(crate) fn check(from: impl BufRead) -> Result<u64, Flaw> {
    summarize(from).map(|summary| summary.keys)
}

/// The key count of a verified backup, and its *label*, which says when and from where the backup was made.
#[derive(Debug)]
pub(crate) struct Summary {
    pub keys: u64,
    /// Printable lines with the backup's time, cluster, log index and origin. Empty for format 1, which has no label.
    pub label: Vec<String>,
}

/// Reads a whole backup, and returns its number of keys and its label.
///
/// # Errors
///
/// The reason why the backup could not be verified as complete and unmodified.
pub(crate) fn summarize(from: impl BufRead) -> Result<Summary, Flaw> {
    let mut reader = Reader::new(from);
    while reader.next_request()?.is_some() {}
    Ok(Summary { keys: reader.tally.keys, label: reader.label })
}

/// A reader of a backup. It holds only one request in memory.
pub(crate) struct Reader<R> {
    from: R,
    /// The key count and the checksum of what was read so far.
    tally: Tally,
    /// The number of bytes read.
    position: u64,
    /// The position at which the current request begins.
    start: u64,
    /// Whether the file begins with the opening `ECHO`, and must therefore end with the closing one.
    is_sealed: bool,
    label: Vec<String>,
    line: Vec<u8>,
}

impl<R> fmt::Debug for Reader<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Reader at byte {}", self.position)
    }
}

impl<R: BufRead> Reader<R> {
    pub(crate) fn new(from: R) -> Reader<R> {
        Reader {
            from,
            tally: Tally::new(),
            position: 0,
            start: 0,
            is_sealed: false,
            label: Vec::new(),
            line: Vec::new(),
        }
    }

    /// Returns the words of the next request that restores data, or `None` at the end of a whole backup. The checksum
    /// is verified only at the end, so earlier requests may come from a damaged file.
    ///
    /// # Errors
    ///
    /// The reason why the backup is not known to be whole. After an error or `None`, do not call this again.
    pub(crate) fn next_request(&mut self) -> Result<Option<Vec<Vec<u8>>>, Flaw> {
        self.start = self.position;
        if self.from.fill_buf()?.is_empty() {
            return Err(match (self.position, self.is_sealed) {
                (0, _) => Flaw::Empty,
                (_, true) => self.cut(),
                (_, false) => Flaw::Unsealed { keys: self.tally.keys },
            });
        }
        // The checksum in the last request covers only the bytes before that request.
        let before = self.tally.clone();
        let words = self.read_words()?;
        // `COMMAND` is `ECHO`, which only the first and the last request of a backup have.
        match (&*words[0], &words[1..], self.start) {
            (COMMAND, [text], 0) if text == FORMAT_1_HEADING || label::find(text).is_some() => {
                self.label = label::find(text).map(label::fields).unwrap_or_default();
                self.is_sealed = true;
                self.next_request()
            }
            // A backup without a seal begins directly with data.
            (b"SET" | b"DEL" | b"SELECT", _, 0) => Ok(Some(self.count_request(words))),
            (_, _, 0) => Err(Flaw::Foreign("its beginning is missing or changed, or a later release has written it")),
            (COMMAND, [text], _) if text == before.closing_text().as_bytes() => match self.from.fill_buf()? {
                [] => Ok(None),
                _ => Err(Flaw::Extended { at: self.position }),
            },
            (COMMAND, ..) => Err(Flaw::Changed),
            _ => Ok(Some(self.count_request(words))),
        }
    }

    /// The SHA-256 of all bytes that were read, in hexadecimal digits.
    pub(crate) fn checksum(&self) -> String {
        self.tally.checksum()
    }

    /// Adds a request to the key count, and returns it unchanged.
    fn count_request(&mut self, words: Vec<Vec<u8>>) -> Vec<Vec<u8>> {
        self.tally.add_request(&words[0]);
        words
    }

    /// Reads a request, which has at least one word.
    fn read_words(&mut self) -> Result<Vec<Vec<u8>>, Flaw> {
        let (mut words, mut room) = (Vec::new(), MAX_REQUEST_BYTES);
        for _ in 0..self.read_length(b'*')? {
            let length = self.read_length(b'$')?;
            let left = room.checked_sub(length.saturating_add(WORD_OVERHEAD_BYTES));
            room = left.ok_or_else(|| self.malformed())?;
            let mut word = Vec::with_capacity((length + 2).min(1 << 20));
            let count = (&mut self.from).take(length as u64 + 2).read_to_end(&mut word)?;
            self.tally.add_bytes(&word);
            self.position += count as u64;
            if count < length + 2 {
                return Err(self.cut());
            }
            if !word.ends_with(b"\r\n") {
                return Err(self.malformed());
            }
            word.truncate(length);
            words.push(word);
        }
        match words.is_empty() {
            true => Err(self.malformed()),
            false => Ok(words),
        }
    }

    /// Reads a RESP header line, which consists of `prefix` (`*` or `$`) and a length. Returns the length.
    fn read_length(&mut self, prefix: u8) -> Result<usize, Flaw> {
        let is_first = self.position == 0;
        self.line.clear();
        let mut from = (&mut self.from).take(MAX_LINE_BYTES);
        self.position += from.read_until(b'\n', &mut self.line)? as u64;
        self.tally.add_bytes(&self.line);
        let Some(rest) = self.line.strip_prefix(&[prefix]) else {
            return Err(match &*self.line {
                [] => self.cut(),
                line if is_first => Flaw::Foreign(describe(line)),
                _ => self.malformed(),
            });
        };
        let count = rest.iter().take_while(|byte| byte.is_ascii_digit()).count();
        let (digits, end) = rest.split_at(count);
        match end {
            b"\r\n" => number(digits).ok_or_else(|| self.malformed()),
            b"" | b"\r" if self.line.len() < MAX_LINE_BYTES as usize => Err(self.cut()),
            [b'\r' | b'\n', ..] if is_first => Err(Flaw::LineEnds),
            _ => Err(self.malformed()),
        }
    }

    fn cut(&self) -> Flaw {
        Flaw::Cut { at: self.position, keys: self.tally.keys }
    }

    fn malformed(&self) -> Flaw {
        Flaw::Malformed { at: self.start }
    }
}

/// Guesses from its first bytes what kind of file was given instead of a backup.
fn describe(start: &[u8]) -> &'static str {
    match start {
        [0x1f, 0x8b, ..] | [0x28, 0xb5, 0x2f, 0xfd, ..] | [0xfd, b'7', b'z', ..] | [b'B', b'Z', b'h', ..] => {
            "it is compressed. Decompress it, and pipe the output into `--check-backup -` or `import -`"
        }
        _ if start.starts_with(b"REDIS") || start.starts_with(b"VALKEY") => {
            "it is an RDB file. Let a Redis load it, and import from that server: see migrating.md in the manual"
        }
        _ if start.starts_with(b"file ") || start.starts_with(b"#TS:") => {
            "it belongs to an append-only file. Let a Redis load it, and import from that server: see migrating.md in the manual"
        }
        _ => "it does not begin with a request. If it was saved as text, copy the original again, as a binary file",
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::super::seal::Sealer;
    use super::*;
    use crate::redis::parse::request;

    /// The requests for three keys. Some words look like parts of requests.
    fn requests() -> Vec<u8> {
        let all: [&[&[u8]]; 8] = [
            &[b"SELECT", b"1"],
            &[b"SET", b"SET", b"*3\r\n$3\r\nDEL\r\n"],
            &[b"DEL", b"*list"],
            &[b"RPUSH", b"*list", b"", b"DEL", b"a\nb"],
            &[b"SELECT", b"0"],
            &[b"SET", b"", b"\xff\0"],
            &[b"SCRIPT", b"LOAD", b"return 1"],
            &[b"CONFIG", b"SET", b"notify-keyspace-events", b"xE"],
        ];
        let mut bytes = Vec::new();
        for words in all {
            request(words, &mut bytes).expect("memory takes anything");
        }
        bytes
    }

    fn sealed(requests: &[u8], chunk_bytes: usize) -> Vec<u8> {
        let heading = "leasekv backup, format 2; time: now; cluster: 1; log index: 2; origin: a; b\x1b";
        sealed_with(Some(heading), requests, chunk_bytes)
    }

    fn sealed_with(heading: Option<&str>, requests: &[u8], chunk_bytes: usize) -> Vec<u8> {
        let mut bytes = Vec::new();
        let mut sealer = Sealer::new(heading, &mut bytes);
        for chunk in requests.chunks(chunk_bytes) {
            sealer.write_all(chunk).expect("memory takes anything");
        }
        sealer.end().expect("memory takes anything");
        bytes
    }

    fn flaw(bytes: &[u8]) -> Flaw {
        check(bytes).expect_err("it is not whole")
    }

    #[test]
    fn a_whole_backup_has_its_keys_counted() {
        for chunk_bytes in 1..50 {
            let backup = sealed(&requests(), chunk_bytes);
            let reader = io::BufReader::with_capacity(chunk_bytes, &*backup);
            assert_eq!(check(reader).expect("it is whole"), 3);
        }
        assert_eq!(check(&*sealed(b"", 1)).expect("it is whole"), 0);
    }

    #[test]
    fn only_format_1_has_no_label() {
        let summary = summarize(&*sealed(&requests(), 100)).expect("it is whole");
        assert_eq!(summary.label, ["time: now", "cluster: 1", "log index: 2", "origin: a; b\u{fffd}"]);
        let summary = summarize(&*sealed_with(None, &requests(), 100)).expect("it is whole");
        assert_eq!((summary.keys, summary.label.len()), (3, 0));
    }

    #[test]
    fn every_cut_and_every_changed_bit_is_noticed() {
        let backup = sealed(&requests(), 100);
        for at in 1..backup.len() {
            assert!(matches!(flaw(&backup[..at]), Flaw::Cut { .. }), "{at}");
        }
        for (at, bit) in (0..backup.len()).flat_map(|at| (0..8).map(move |bit| (at, bit))) {
            let mut changed = backup.clone();
            changed[at] ^= 1 << bit;
            assert!(!matches!(flaw(&changed), Flaw::Unsealed { .. }), "{at}");
        }
    }

    #[test]
    fn no_backup_with_a_piece_removed_or_repeated_is_whole() {
        let (backup, mut random) = (sealed(&requests(), 100), StdRng::seed_from_u64(1));
        for _ in 0..5_000 {
            let [end, start] = [(); 2].map(|()| random.random_range(0..=backup.len()));
            let spliced = [&backup[..end], &backup[start..]].concat();
            assert_eq!(check(&*spliced).is_ok(), spliced == backup, "{end} {start}");
        }
    }

    #[test]
    fn each_flaw_is_named() {
        let backup = sealed(&requests(), 100);
        let text = String::from_utf8_lossy(&backup).into_owned();
        let cases: [(Vec<u8>, &str); 12] = [
            (Vec::new(), "it is empty"),
            (requests(), "earlier release, it has no checksum. It has valid requests for 3 keys"),
            ([&*backup, b"\n"].concat(), "it was extended"),
            ([&*backup, &*backup].concat(), "it was extended"),
            ([requests(), backup].concat(), "it was changed"),
            (text.replace("\r\n", "\n").into(), "line ends were converted"),
            (text.replace("\r\n", "\r").into(), "line ends were converted"),
            (text.replace('\n', "\r\n").into(), "line ends were converted"),
            (b"\x1f\x8b\x08".into(), "it is compressed"),
            (text.replace("format 2", "format 5").into(), "a later release has written it"),
            (b"REDIS0011".into(), "an RDB file"),
            (b"*1\r\n$18446744073709551615\r\n".into(), "at byte 0 is invalid"),
        ];
        for (bytes, expected) in cases {
            let message = flaw(&bytes).to_string();
            assert!(message.contains(expected), "{message}");
        }
    }
}
