//! Adds the first and the last request of a backup, which let a reader detect a truncated or modified file.
//!
//! Both are `ECHO` requests, so they change nothing when the backup is replayed. The first one names the format. The
//! last one has the number of keys, and the SHA-256 of all bytes before it. The `--dump` process adds both requests to
//! the stream that it receives from the server. The server does not add them, so that this also works with a server of
//! an earlier release.

use std::io::{self, Write};

use ring::digest::{Context, SHA256};

use crate::redis::parse::request;

/// The command of the first and the last request. No other request has it.
pub(super) const COMMAND: &[u8] = b"ECHO";
/// The text of the first request in format 1.
pub(super) const FORMAT_1_HEADING: &[u8] = b"leasekv backup, format 1";

/// The number of keys and the checksum of a backup so far.
#[derive(Clone)]
pub(super) struct Tally {
    pub keys: u64,
    digest: Context,
}

impl Tally {
    pub(super) fn new() -> Tally {
        Tally { keys: 0, digest: Context::new(&SHA256) }
    }

    pub(super) fn add_bytes(&mut self, bytes: &[u8]) {
        self.digest.update(bytes);
    }

    /// Counts the key if this request begins one. Each key's first request is `SET` or `DEL`, and no other request uses
    /// these commands.
    pub(super) fn add_request(&mut self, command: &[u8]) {
        self.keys += u64::from(matches!(command, b"SET" | b"DEL"));
    }

    /// The checksum, in hexadecimal digits.
    pub(super) fn checksum(&self) -> String {
        self.digest.clone().finish().as_ref().iter().map(|byte| format!("{byte:02x}")).collect()
    }

    /// The text of the last request.
    pub(super) fn closing_text(&self) -> String {
        format!("leasekv backup ends: keys={} sha256={}", self.keys, self.checksum())
    }
}

/// A writer that forwards a backup's requests, and adds the first and the last request. It writes nothing before the
/// first call of `write` or [`end`](Self::end).
pub(crate) struct Sealer<W> {
    to: W,
    tally: Tally,
    /// The text of the first request, until that is written.
    heading: Option<Vec<u8>>,
    /// The part of the current line that was received so far. Only RESP headers and command names are collected here;
    /// the bytes of arguments are skipped.
    line: Vec<u8>,
    /// The number of lines since the beginning of the current request.
    lines: usize,
    /// The number of bytes of the current argument that remain to be skipped.
    bytes_to_skip: usize,
}

impl<W: Write> Sealer<W> {
    /// `heading` is the text of the first request: the format and the [label](super::label), which says when and from
    /// where the backup was made. `None` selects format 1, which has no label.
    pub(crate) fn new(heading: Option<&str>, to: W) -> Sealer<W> {
        let heading = heading.map_or(FORMAT_1_HEADING, str::as_bytes).to_vec();
        Sealer { to, tally: Tally::new(), heading: Some(heading), line: Vec::new(), lines: 0, bytes_to_skip: 0 }
    }

    /// Writes the last request. Call this only if all keys were written.
    pub(crate) fn end(mut self) -> io::Result<()> {
        self.begin()?;
        request(&[COMMAND, self.tally.closing_text().as_bytes()], &mut self.to)?;
        self.to.flush()
    }

    /// Writes the first request, unless it is already written.
    fn begin(&mut self) -> io::Result<()> {
        self.heading.take().map_or(Ok(()), |text| request(&[COMMAND, &text], self))
    }

    /// Finds the command names in a RESP stream that may be split at any byte, and counts the keys. In each request,
    /// line 1 is the array header, line 2 is the length of the command's name, and line 3 is that name.
    fn count_requests(&mut self, mut bytes: &[u8]) {
        loop {
            let skipped = self.bytes_to_skip.min(bytes.len());
            self.bytes_to_skip -= skipped;
            let Some((&byte, rest)) = bytes[skipped..].split_first() else {
                return;
            };
            bytes = rest;
            if byte != b'\n' {
                self.line.push(byte);
                continue;
            }
            self.lines += 1;
            match (self.line.trim_ascii_end(), self.lines) {
                ([b'*', ..], _) => self.lines = 1,
                (_, 2) => {}
                (command, 3) => self.tally.add_request(command),
                (line, _) => {
                    let length = line.strip_prefix(b"$").and_then(number);
                    self.bytes_to_skip = length.unwrap_or(0).saturating_add(2);
                }
            }
            self.line.clear();
        }
    }
}

impl<W: Write> Write for Sealer<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.begin()?;
        self.to.write_all(bytes)?;
        self.tally.add_bytes(bytes);
        self.count_requests(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.to.flush()
    }
}

/// Parses a decimal number in the form that backups use, without a sign or leading zeros.
pub(crate) fn number(digits: &[u8]) -> Option<usize> {
    let is_plain = matches!(digits, [b'0'] | [b'1'..=b'9', ..]);
    str::from_utf8(digits).ok().filter(|_| is_plain)?.parse().ok()
}
