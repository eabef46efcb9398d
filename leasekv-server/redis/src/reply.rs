//! The encoding of replies in RESP2 and RESP3.

use std::ops::Range;

use super::errors::Error;
use super::number::integer;
use super::request_limits::{Guard, LONG_ALLOCATION_BYTES};
use crate::buffer;

/// The approximate protocol overhead of a bulk string, in bytes.
const FRAME_BYTES: usize = 8;

/// The protocol version of a connection. It is RESP2 until the client sends `HELLO 3`.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum Protocol {
    /// The older version, which all clients support.
    #[default]
    Resp2,
    /// The newer version, which has types for maps, sets and null.
    Resp3,
}

/// What an encoded reply is, as far as the server's next steps depend on it.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Shape {
    Null,
    Array,
    /// The error for a key of another type.
    WrongType,
    Other,
}

impl Shape {
    pub fn of(encoded: &[u8]) -> Shape {
        match encoded {
            b"_\r\n" | b"*-1\r\n" | b"$-1\r\n" => Shape::Null,
            [b'*', ..] => Shape::Array,
            _ if encoded.starts_with(b"-WRONGTYPE") => Shape::WrongType,
            _ => Shape::Other,
        }
    }
}

/// Appends encoded replies to a buffer.
#[derive(Debug)]
pub struct Reply<'a> {
    protocol: Protocol,
    /// Whether the reply is kept for `ONCE` to repeat later. It is then written in an internal format, because the
    /// repeating client may use either RESP2 or RESP3.
    is_stored: bool,
    /// Whether a script gets the reply. Only reads may depend on this, because the log does not record it.
    pub(super) is_for_script: bool,
    /// Whether nobody gets the reply, because the request is another member's, or is only replayed.
    pub(super) is_discarded: bool,
    /// The approximate size of the reply so far, in bytes; see [`approx_bytes`](Self::approx_bytes).
    approx_bytes: usize,
    /// The limits of the request; `None` for a command from the log, whose result must not depend on this member.
    pub(super) guard: Option<Guard>,
    /// The part of `to` that the reply may take: see [`within`](Self::within). It is emptied when the reply exceeds it.
    allowed: Range<usize>,
    to: &'a mut Vec<u8>,
}

impl<'a> Reply<'a> {
    /// Creates an encoder that appends to `to`.
    pub fn new(protocol: Protocol, to: &'a mut Vec<u8>) -> Reply<'a> {
        Reply {
            protocol,
            is_stored: false,
            is_for_script: false,
            is_discarded: false,
            approx_bytes: 0,
            guard: None,
            allowed: 0..usize::MAX,
            to,
        }
    }

    /// Creates an encoder for a reply that is saved in case the client retries its request.
    ///
    /// The retry may use either protocol version. So the encoder writes an internal superset of RESP3, which
    /// [`replay`](Self::replay) can convert to both.
    pub(super) fn for_storage(to: &'a mut Vec<u8>) -> Reply<'a> {
        Reply { is_stored: true, ..Reply::new(Protocol::Resp3, to) }
    }

    /// Creates an encoder for a reply that nobody gets. It empties `scratch`, and writes there.
    pub fn discarded(scratch: &'a mut Vec<u8>) -> Reply<'a> {
        scratch.clear();
        Reply { is_discarded: true, ..Reply::new(Protocol::Resp2, scratch) }
    }

    pub fn protocol(&self) -> Protocol {
        self.protocol
    }

    /// Calls `write` for a reply whose command cannot fail for its length. If it exceeds `max_bytes`, it is replaced by an
    /// error. Every long reply has bulk strings, so only those are checked.
    pub fn within(&mut self, max_bytes: usize, write: impl FnOnce(&mut Self)) {
        let start = self.position();
        self.allowed = start..start.saturating_add(max_bytes);
        write(self);
        if std::mem::replace(&mut self.allowed, 0..usize::MAX).is_empty() {
            self.truncate(start);
            self.error(&Error::new(format!("OOM the server has no memory for a reply of more than {max_bytes} bytes")));
        }
    }

    pub fn ok(&mut self) {
        self.to.extend_from_slice(b"+OK\r\n");
    }

    /// Writes a simple string, which must not have line ends.
    pub fn simple(&mut self, text: &str) {
        self.line(b'+', text.as_bytes());
    }

    /// Writes a simple string. `text` need not be UTF-8, but must not contain CR or LF.
    pub(super) fn status(&mut self, text: &[u8]) {
        self.line(b'+', text);
    }

    /// Writes a boolean. In RESP2 it is an integer.
    pub(super) fn boolean(&mut self, value: bool) {
        match self.protocol {
            Protocol::Resp2 => self.integer(value.into()),
            Protocol::Resp3 => self.line(b'#', if value { b"t" } else { b"f" }),
        }
    }

    /// Writes a floating-point number. In RESP2 it is a bulk string.
    pub(super) fn double(&mut self, text: &[u8]) {
        match self.protocol {
            Protocol::Resp2 => self.bulk(text),
            Protocol::Resp3 => {
                self.approx_bytes += text.len() + FRAME_BYTES;
                self.line(b',', text);
            }
        }
    }

    /// Writes an integer of any size. In RESP2 it is a bulk string.
    pub(super) fn big_number(&mut self, text: &[u8]) {
        match self.protocol {
            Protocol::Resp2 => self.bulk(text),
            Protocol::Resp3 => self.line(b'(', text),
        }
    }

    pub fn error(&mut self, error: &Error) {
        self.line(b'-', error.text());
    }

    pub fn integer(&mut self, value: i64) {
        self.line(b':', itoa::Buffer::new().format(value).as_bytes());
    }

    /// Writes a count as an integer.
    pub fn count(&mut self, count: usize) {
        self.header(b':', count);
    }

    /// Writes a bulk string, which may have any bytes.
    pub fn bulk(&mut self, bytes: &[u8]) {
        if self.to.len() + bytes.len() > self.allowed.end {
            self.allowed.end = self.allowed.start;
            return self.to.truncate(self.allowed.start);
        }
        self.approx_bytes += bytes.len() + FRAME_BYTES;
        buffer::reserve(self.to, bytes.len() + 32);
        self.header(b'$', bytes.len());
        self.to.extend_from_slice(bytes);
        self.to.extend_from_slice(b"\r\n");
    }

    /// The reply to `TIME`: the seconds since 1970, and the microseconds of the present second.
    pub fn time(&mut self, unix_us: u64) {
        self.array(2);
        for number in [unix_us / 1_000_000, unix_us % 1_000_000] {
            self.bulk(itoa::Buffer::new().format(number).as_bytes());
        }
    }

    pub fn bulk_or_null(&mut self, bytes: Option<&[u8]>) {
        match bytes {
            Some(bytes) => self.bulk(bytes),
            None => self.null(),
        }
    }

    pub fn null(&mut self) {
        let text: &[u8] = match self.protocol {
            Protocol::Resp2 => b"$-1\r\n",
            Protocol::Resp3 => b"_\r\n",
        };
        self.to.extend_from_slice(text);
    }

    /// Writes a null array: `*-1` in RESP2, and the ordinary null in RESP3.
    pub fn null_array(&mut self) {
        let text: &[u8] = match self.protocol {
            _ if self.is_stored => b"N\r\n",
            Protocol::Resp2 => b"*-1\r\n",
            Protocol::Resp3 => b"_\r\n",
        };
        self.to.extend_from_slice(text);
    }

    /// Begins an array. The caller must write `len` replies next.
    pub fn array(&mut self, len: usize) {
        self.header(b'*', len);
    }

    /// Begins a push message (an array in RESP2), as used by Pub/Sub. The caller must write `len` elements next.
    pub fn push(&mut self, len: usize) {
        match self.protocol {
            Protocol::Resp2 => self.header(b'*', len),
            Protocol::Resp3 => self.header(b'>', len),
        }
    }

    /// Begins a map (a flat array in RESP2). The caller must write the key and the value of each pair next.
    pub fn map(&mut self, pairs: usize) {
        match self.protocol {
            Protocol::Resp2 => self.header(b'*', pairs * 2),
            Protocol::Resp3 => self.header(b'%', pairs),
        }
    }

    /// Begins an array of `len` [pairs](Self::pair): `[[a, 1], [b, 2]]` in RESP3, and `[a, 1, b, 2]` in RESP2.
    pub(super) fn pairs(&mut self, len: usize) {
        match self.protocol {
            _ if self.is_stored => self.header(b'P', len),
            Protocol::Resp2 => self.array(2 * len),
            Protocol::Resp3 => self.array(len),
        }
    }

    /// Begins one pair in an array of pairs, such as a member and its score. The caller must write both values next.
    pub(super) fn pair(&mut self) {
        match self.protocol {
            _ if self.is_stored => self.line(b'p', b""),
            Protocol::Resp2 => {}
            Protocol::Resp3 => self.array(2),
        }
    }

    /// Begins a reply in the style of XREAD: a map in RESP3, and an array of `[name, value]` arrays in RESP2. Start
    /// each of the `len` entries with [`entry_name`](Self::entry_name).
    pub(super) fn named_entries(&mut self, len: usize) {
        match self.protocol {
            _ if self.is_stored => self.header(b'M', len),
            Protocol::Resp2 => self.array(len),
            Protocol::Resp3 => self.map(len),
        }
    }

    /// Writes the key of a map entry, such as a stream's name in the reply to XREAD. The caller writes the value next.
    pub(super) fn entry_name(&mut self, name: &[u8]) {
        self.begin_named_entry();
        self.bulk(name);
    }

    fn begin_named_entry(&mut self) {
        match self.protocol {
            _ if self.is_stored => self.line(b'm', b""),
            Protocol::Resp2 => self.array(2),
            Protocol::Resp3 => {}
        }
    }

    /// Inserts the output of `write` at position `at` of the buffer.
    pub(super) fn insert(&mut self, at: usize, write: impl FnOnce(&mut Self)) {
        let end = self.position();
        write(self);
        self.to[at..].rotate_left(end - at);
    }

    /// Begins a set (an array in RESP2). The caller must write `len` elements next.
    pub fn set(&mut self, len: usize) {
        match self.protocol {
            Protocol::Resp2 => self.header(b'*', len),
            Protocol::Resp3 => self.header(b'~', len),
        }
    }

    /// Writes a text for people, such as the reply to INFO.
    pub fn verbatim(&mut self, text: &str) {
        self.verbatim_as(b"txt", text.as_bytes());
    }

    /// Writes a verbatim string. `format` is a three-letter code such as `txt`. RESP2 gets a plain bulk string.
    pub(super) fn verbatim_as(&mut self, format: &[u8], text: &[u8]) {
        match self.protocol {
            Protocol::Resp2 => self.bulk(text),
            Protocol::Resp3 => {
                self.header(b'=', text.len() + 4);
                let letters = format.iter().chain(b"   ").take(3);
                self.to.extend(letters.chain(b":"));
                self.to.extend_from_slice(text);
                self.to.extend_from_slice(b"\r\n");
            }
        }
    }

    /// Writes a reply that is already encoded in this encoder's protocol version.
    pub fn encoded(&mut self, reply: &[u8]) {
        buffer::append(self.to, reply);
    }

    /// Fails if the request has reached its time limit, or another limit before.
    pub(super) fn check_time(&self) -> Result<(), Error> {
        self.guard.as_ref().map_or(Ok(()), Guard::check_time)
    }

    /// Fails if the process lacks the memory for `bytes` that the command is about to allocate.
    pub(super) fn check_room(&self, bytes: usize) -> Result<(), Error> {
        self.guard.as_ref().filter(|_| bytes >= LONG_ALLOCATION_BYTES).map_or(Ok(()), |guard| guard.check_room(bytes))
    }

    /// The length of the buffer, including what it contained before this encoder was created.
    pub(super) fn position(&self) -> usize {
        self.to.len()
    }

    /// The bytes behind an earlier [position](Self::position).
    pub(super) fn since(&self, position: usize) -> &[u8] {
        self.to.get(position..).unwrap_or_default()
    }

    /// The approximate size of all bulk strings and scores that this encoder has written. It is the same in RESP2 and
    /// RESP3.
    ///
    /// A size limit that can stop a write must use this instead of the exact length. Every member applies the write and
    /// must reach the same result, but followers do not know the client's protocol version.
    pub(super) fn approx_bytes(&self) -> usize {
        self.approx_bytes
    }

    /// Removes everything after position `end` of the buffer, so that another reply can replace it.
    pub(super) fn truncate(&mut self, end: usize) {
        self.to.truncate(end);
    }

    /// Writes a reply that was encoded earlier, converting it to this encoder's protocol version. It may come from a
    /// snapshot, so this stops at anything malformed.
    pub(super) fn replay(&mut self, mut reply: &[u8]) {
        while let Some(end) = memchr::memchr(b'\r', reply)
            && let Some(([kind, line @ .., _, _], rest)) = reply.split_at_checked(end + 2)
        {
            let kind = *kind;
            reply = rest;
            let count = || integer(line).map_or(0, |count| count as usize);
            match kind {
                b'_' => self.null(),
                b'#' => self.boolean(line == b"t"),
                b',' => self.double(line),
                b'(' => self.big_number(line),
                b'N' => self.null_array(),
                b'P' => self.pairs(count()),
                b'p' => self.pair(),
                b'M' => self.named_entries(count()),
                b'm' => self.begin_named_entry(),
                b'%' => self.map(count()),
                b'~' => self.set(count()),
                b'$' | b'=' => {
                    let Some(([text @ .., _, _], rest)) = reply.split_at_checked(count().saturating_add(2)) else {
                        return;
                    };
                    reply = rest;
                    // A verbatim string begins with a four-byte prefix, such as `txt:`.
                    match kind {
                        b'=' if text.len() >= 4 => self.verbatim_as(&text[..3], &text[4..]),
                        _ => self.bulk(text),
                    }
                }
                _ => self.line(kind, line),
            }
        }
    }

    fn header(&mut self, kind: u8, len: usize) {
        let digit = |number: usize| b'0' + number as u8;
        match len {
            ..10 => self.to.extend_from_slice(&[kind, digit(len), b'\r', b'\n']),
            10..100 => self.to.extend_from_slice(&[kind, digit(len / 10), digit(len % 10), b'\r', b'\n']),
            _ => self.line(kind, itoa::Buffer::new().format(len).as_bytes()),
        }
    }

    fn line(&mut self, kind: u8, text: &[u8]) {
        self.to.push(kind);
        self.to.extend_from_slice(text);
        self.to.extend_from_slice(b"\r\n");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_malformed_stored_reply_ends_without_a_panic() {
        for stored in ["\r\n", ":1\r", "$5\r\nab", "$-1\r\n", "=1\r\na\r\n"] {
            let mut bytes = Vec::new();
            Reply::new(Protocol::Resp2, &mut bytes).replay(format!("+OK\r\n{stored}").as_bytes());
            assert!(bytes.starts_with(b"+OK\r\n"), "{stored:?}");
        }
    }

    #[test]
    fn each_protocol_has_its_own_types() {
        let all = |protocol| {
            let mut bytes = Vec::new();
            let mut reply = Reply::new(protocol, &mut bytes);
            reply.null();
            reply.map(1);
            reply.bulk(b"a\r\n\0");
            reply.integer(i64::MIN);
            reply.set(1);
            reply.verbatim("a:1");
            reply.error(&Error::new("ERR a\r\nb\r\n"));
            String::from_utf8(bytes).expect("a text")
        };
        let same = "$4\r\na\r\n\0\r\n:-9223372036854775808\r\n";
        assert_eq!(all(Protocol::Resp2), format!("$-1\r\n*2\r\n{same}*1\r\n$3\r\na:1\r\n-ERR a  b\r\n"));
        assert_eq!(all(Protocol::Resp3), format!("_\r\n%1\r\n{same}~1\r\n=7\r\ntxt:a:1\r\n-ERR a  b\r\n"));
    }

    #[test]
    fn a_reply_beyond_its_limit_becomes_one_error_and_spares_its_neighbours() {
        for (count, expected) in [(2, "*2\r\n$3\r\nabc\r\n:1\r\n$3\r\nabc\r\n:1\r\n"), (9, "-OOM ")] {
            let mut bytes = Vec::new();
            let mut reply = Reply::new(Protocol::Resp2, &mut bytes);
            reply.ok();
            reply.within(40, |reply| {
                reply.array(count);
                for _ in 0..count {
                    reply.bulk(b"abc");
                    reply.integer(1);
                }
            });
            reply.bulk(&[b'x'; 50]);
            let text = String::from_utf8(bytes).expect("ASCII");
            let middle = text.strip_prefix("+OK\r\n").and_then(|it| it.split_once("$50\r\n")).expect("both").0;
            assert!(middle.starts_with(expected) && middle.lines().count() == if count == 2 { 7 } else { 1 }, "{text}");
        }
    }

    #[test]
    fn a_reply_in_resp3_can_be_repeated_in_resp2() {
        let write = |reply: &mut Reply| {
            reply.array(3);
            reply.map(1);
            reply.set(1);
            reply.bulk(b"a\r\n_\r\n");
            reply.null();
            reply.boolean(true);
            reply.double(b"1.5");
            reply.big_number(b"12");
            reply.verbatim("a:1");
            reply.status(b"fine");
            reply.error(&Error::SYNTAX);
        };
        let mut bytes = [Protocol::Resp2, Protocol::Resp3].map(|protocol| {
            let mut bytes = Vec::new();
            write(&mut Reply::new(protocol, &mut bytes));
            bytes
        });
        let mut again = Vec::new();
        Reply::new(Protocol::Resp2, &mut again).replay(&bytes[1]);
        assert_eq!(again, bytes[0]);
        again.clear();
        Reply::new(Protocol::Resp3, &mut again).replay(&bytes[1]);
        assert_eq!(again, std::mem::take(&mut bytes[1]));
    }
}
