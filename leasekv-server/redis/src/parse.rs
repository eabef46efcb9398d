//! Parses the requests that arrive on a connection, and writes those that the tools send.
//!
//! Requests are parsed like in Redis, and errors have the same text. If a request arrives in many pieces, the parser
//! continues where it stopped, instead of starting again with each piece.

use std::io;
use std::ops::Range;

use super::errors::Error;
use super::inline;
use super::keyspace::MAX_VALUE_BYTES;
use super::number::integer;
use super::packed::Args;
use crate::buffer;

/// The maximum length in bytes of an inline request, or of a header line such as `*3` or `$5`.
const MAX_LINE_BYTES: usize = 64 * 1024;
/// The limits for an unauthenticated client: (arguments per request, bytes per argument).
const UNAUTHENTICATED_LIMITS: (usize, usize) = (10, 16 * 1024);
/// After each request, the parser's list of arguments is shrunk to this capacity.
const MAX_KEPT_CAPACITY: usize = 256;
/// The most arguments of a request that [`peek`] returns. This bounds its time.
const MAX_PEEKED_ARGS: usize = 32;

/// The limits for requests. If a request exceeds one, the parser returns an error, and the connection must be closed.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// The maximum length of an encoded request, in bytes.
    pub request_bytes: usize,
    /// The maximum number of arguments, including the command's name.
    pub args: usize,
    /// Whether the client has sent the password, or needs none. If `false`, a request is limited to 10 arguments of 16
    /// KiB each, as in Redis.
    pub is_authenticated: bool,
}

impl Default for Limits {
    fn default() -> Limits {
        Limits { request_bytes: 16 * 1024 * 1024, args: 1_048_576, is_authenticated: true }
    }
}

/// Parses the requests on one connection.
#[derive(Debug, Default)]
pub struct Parser {
    /// The byte ranges of the arguments parsed so far, relative to the start of the request. For an inline request, the
    /// ranges refer to the `inline` buffer instead.
    arg_ranges: Vec<Range<usize>>,
    /// The number of arguments still to be parsed.
    remaining_args: usize,
    /// The position where parsing continues, relative to the beginning of the request.
    position: usize,
    /// The length of the next argument, if it is already known.
    bulk_len: Option<usize>,
    /// The number of bytes of this request that must have arrived before parsing can continue.
    needed_bytes: usize,
    /// The arguments of an inline request, without their quotes.
    inline: Vec<u8>,
    /// The limit, if any, that has made the request fail.
    exceeded: Option<Limit>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Limit {
    Request,
    Line,
    Unauthenticated,
}

/// The result of parsing the beginning of the input.
enum Parsed {
    /// A complete request in RESP array form, with its length in bytes. An empty array is ignored.
    Array(usize),
    /// A complete inline request, with the length of its line.
    Inline(usize),
    /// An incomplete request.
    Incomplete,
}

impl Parser {
    pub fn new() -> Parser {
        Parser::default()
    }

    /// Parses the next request from `input[*at..]`, and advances `at` past it. Empty requests are skipped.
    ///
    /// Returns `None` if the request is incomplete. In that case, keep the bytes from `at` on, append new input, and
    /// call again.
    ///
    /// # Errors
    /// If the client has violated the protocol. The connection should be closed, because the beginning of the next
    /// request is unknown.
    pub fn next<'a>(&'a mut self, input: &'a [u8], at: &mut usize, limits: &Limits) -> Result<Option<Args<'a>>, Error> {
        loop {
            let rest = &input[*at..];
            let (bytes, is_inline) = match self.request(rest, limits)? {
                Parsed::Incomplete => return Ok(None),
                Parsed::Array(bytes) => (bytes, false),
                Parsed::Inline(bytes) => (bytes, true),
            };
            *at += bytes;
            self.position = 0;
            self.needed_bytes = 0;
            if !self.arg_ranges.is_empty() {
                let source = if is_inline { &self.inline } else { rest };
                let mut args = Args::with_capacity(self.arg_ranges.len());
                self.arg_ranges.drain(..).for_each(|arg| args.push(&source[arg]));
                self.arg_ranges.shrink_to(MAX_KEPT_CAPACITY);
                return Ok(Some(args));
            }
        }
    }

    /// The memory for the positions of an incomplete request's arguments, in bytes.
    pub fn bytes(&self) -> usize {
        size_of_val(self.arg_ranges.as_slice())
    }

    /// The memory that is kept for later requests, in bytes.
    pub fn spare_bytes(&self) -> usize {
        buffer::spare_bytes(&self.arg_ranges) + self.inline.capacity()
    }

    /// Frees that memory.
    pub fn shrink(&mut self) {
        buffer::shrink(&mut self.arg_ranges);
        self.inline = Vec::new();
    }

    /// The length that an incomplete request has at least, by what it has announced.
    pub fn needed_bytes(&self) -> usize {
        self.needed_bytes
    }

    /// Whether the request has failed because it exceeds the [`Limits`].
    pub fn is_too_long(&self) -> bool {
        self.exceeded == Some(Limit::Request)
    }

    /// Appends the limit, if any, that has caused an error of [`next`](Self::next).
    pub fn explain(&self, error: Error, limits: &Limits) -> Error {
        let (words, word_bytes) = UNAUTHENTICATED_LIMITS;
        let limit = match self.exceeded {
            Some(Limit::Request) => format!(
                "a request can have up to {} bytes (--max-request), and a value up to {MAX_VALUE_BYTES} (no option raises that)",
                limits.request_bytes
            ),
            Some(Limit::Line) => format!("a line can have up to {MAX_LINE_BYTES} bytes (no option raises that)"),
            Some(Limit::Unauthenticated) => {
                format!("before AUTH, a request can have up to {words} words of {word_bytes} bytes")
            }
            None => return error,
        };
        Error::new(format!("{error}: {limit}"))
    }

    fn exceed(&mut self, limit: Limit, what: &str) -> Error {
        self.exceeded = Some(limit);
        protocol_error(what)
    }

    fn request(&mut self, rest: &[u8], limits: &Limits) -> Result<Parsed, Error> {
        match rest.first() {
            None => Ok(Parsed::Incomplete),
            _ if rest.len() < self.needed_bytes => Ok(Parsed::Incomplete),
            Some(b'*') => self.array(rest, limits),
            Some(_) => self.line(rest),
        }
    }

    fn array(&mut self, rest: &[u8], limits: &Limits) -> Result<Parsed, Error> {
        if self.position == 0 {
            let Some((line, after)) = self.header(rest, 0, "mbulk count")? else {
                return Ok(Parsed::Incomplete);
            };
            let count = integer(&line[1..]).ok_or_else(|| protocol_error("invalid multibulk length"))?;
            self.remaining_args = usize::try_from(count).unwrap_or(0);
            if self.remaining_args > limits.args {
                return Err(self.exceed(Limit::Request, "invalid multibulk length"));
            }
            if self.remaining_args > UNAUTHENTICATED_LIMITS.0 && !limits.is_authenticated {
                return Err(self.exceed(Limit::Unauthenticated, "unauthenticated multibulk length"));
            }
            self.position = after;
        }
        while self.remaining_args > 0 {
            let bulk = match self.bulk_len {
                Some(bulk) => bulk,
                None => {
                    let Some((line, after)) = self.header(rest, self.position, "bulk count")? else {
                        return Ok(Parsed::Incomplete);
                    };
                    let bulk = self.bulk_length(line, limits)?;
                    self.position = after;
                    bulk
                }
            };
            let end = self.position + bulk;
            if end + 2 > limits.request_bytes {
                return Err(self.exceed(Limit::Request, &format!("request larger than {} bytes", limits.request_bytes)));
            }
            if rest.len() < end + 2 {
                self.bulk_len = Some(bulk);
                self.needed_bytes = end + 2;
                return Ok(Parsed::Incomplete);
            }
            self.bulk_len = None;
            self.arg_ranges.push(self.position..end);
            // Like Redis, this does not check that the two bytes after an argument are a line end.
            self.position = end + 2;
            self.remaining_args -= 1;
        }
        Ok(Parsed::Array(self.position))
    }

    /// Returns the line at position `from` and the position after its end; `None` if the line is incomplete.
    fn header<'a>(&mut self, rest: &'a [u8], from: usize, what: &str) -> Result<Option<(&'a [u8], usize)>, Error> {
        let line = &rest[from..];
        match find(line, b'\r') {
            Some(end) if end + 2 <= line.len() => Ok(Some((&line[..end], from + end + 2))),
            None if line.len() > MAX_LINE_BYTES => Err(self.exceed(Limit::Line, &format!("too big {what} string"))),
            _ => Ok(None),
        }
    }

    /// Parses the line with the length of an argument.
    fn bulk_length(&mut self, line: &[u8], limits: &Limits) -> Result<usize, Error> {
        let Some(digits) = line.strip_prefix(b"$") else {
            let first = line.first().copied().unwrap_or(b'\r');
            let mut text = b"ERR Protocol error: expected '$', got '".to_vec();
            text.extend([first, b'\'']);
            return Err(Error::new(text));
        };
        match integer(digits).and_then(|bulk| usize::try_from(bulk).ok()) {
            None => Err(protocol_error("invalid bulk length")),
            Some(bulk) if bulk > limits.request_bytes => Err(self.exceed(Limit::Request, "invalid bulk length")),
            Some(bulk) if bulk > UNAUTHENTICATED_LIMITS.1 && !limits.is_authenticated => {
                Err(self.exceed(Limit::Unauthenticated, "unauthenticated bulk length"))
            }
            Some(bulk) => Ok(bulk),
        }
    }

    fn line(&mut self, rest: &[u8]) -> Result<Parsed, Error> {
        let Some(end) = find(rest, b'\n') else {
            return match rest.len() > MAX_LINE_BYTES {
                true => Err(self.exceed(Limit::Line, "too big inline request")),
                false => Ok(Parsed::Incomplete),
            };
        };
        let line = rest[..end].strip_suffix(b"\r").unwrap_or(&rest[..end]);
        self.inline.clear();
        if !inline::split(line, &mut self.inline, &mut self.arg_ranges) {
            return Err(protocol_error("unbalanced quotes in request"));
        }
        // A web page can make a browser send HTTP requests to this server. The lines of such a request must not be run
        // as commands.
        let name = self.arg_ranges.first().map_or(&b""[..], |name| &self.inline[name.clone()]);
        if name.eq_ignore_ascii_case(b"post") || name.eq_ignore_ascii_case(b"host:") {
            return Err(protocol_error("this is no HTTP server"));
        }
        Ok(Parsed::Inline(end + 1))
    }
}

/// Takes a short, complete request from the beginning of `input`, for a look ahead. It has at least one word. This checks
/// less than a [`Parser`], so the request must not be run.
pub fn peek<'a>(input: &mut &'a [u8]) -> Option<Args<'a>> {
    let number = |kind: u8, bytes: &'a [u8]| {
        let (digits, mut number) = (bytes.strip_prefix(&[kind])?, 0);
        for (position, byte) in digits.iter().enumerate().take(9) {
            if !byte.is_ascii_digit() {
                return Some((number, digits.get(position + 2..)?));
            }
            number = number * 10 + usize::from(byte - b'0');
        }
        None
    };
    let (count, mut rest) = number(b'*', input).filter(|(count, _)| (1..=MAX_PEEKED_ARGS).contains(count))?;
    let mut args = Args::with_capacity(count);
    for _ in 0..count {
        let (length, after) = number(b'$', rest)?;
        rest = after.get(length + 2..)?;
        args.push(&after[..length]);
    }
    *input = rest;
    Some(args)
}

fn protocol_error(what: &str) -> Error {
    Error::new(format!("ERR Protocol error: {what}"))
}

/// Finds the first occurrence of `wanted`. As in Redis, the search gives up at a NUL byte.
fn find(bytes: &[u8], wanted: u8) -> Option<usize> {
    let found = bytes.iter().position(|&byte| byte == wanted || byte == 0)?;
    (bytes[found] == wanted).then_some(found)
}

/// Writes one request as a RESP array of bulk strings.
pub fn request(words: &[&[u8]], to: &mut impl io::Write) -> io::Result<()> {
    let mut digits = itoa::Buffer::new();
    let mut write = |parts: &[&[u8]]| parts.iter().try_for_each(|part| to.write_all(part));
    write(&[b"*", digits.format(words.len()).as_bytes(), b"\r\n"])?;
    for word in words {
        write(&[b"$", digits.format(word.len()).as_bytes(), b"\r\n", word, b"\r\n"])?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Feeds `stream` to a parser, `piece` bytes at a time. Returns the parsed requests and the first error, if any.
    fn requests(stream: &[u8], piece: usize, limits: &Limits) -> (Vec<Vec<Vec<u8>>>, Option<String>) {
        let mut parser = Parser::new();
        let (mut input, mut requests) = (Vec::new(), Vec::new());
        for piece in stream.chunks(piece) {
            input.extend_from_slice(piece);
            let mut at = 0;
            loop {
                match parser.next(&input, &mut at, limits) {
                    Ok(Some(args)) => requests.push(args.iter().map(|arg| arg.to_vec()).collect()),
                    Ok(None) => break,
                    Err(error) => return (requests, Some(error.to_string())),
                }
            }
            input.drain(..at);
        }
        (requests, None)
    }

    fn fault(stream: &[u8], limits: &Limits) -> String {
        requests(stream, 7, limits).1.expect("an error")
    }

    #[test]
    fn requests_come_whole_wherever_the_stream_is_cut() {
        let stream = b"*2\r\n$3\r\nGET\r\n$1\r\na\r\n*0\r\n\r\nset a 'b c'\n*-1\r\n*1\r\n$0\r\n\r\n*3\r\n$1\r\n";
        for piece in 1..stream.len() {
            let (found, error) = requests(stream, piece, &Limits::default());
            assert_eq!(error, None);
            assert_eq!(
                found,
                [
                    vec![b"GET".to_vec(), b"a".to_vec()],
                    vec![b"set".to_vec(), b"a".to_vec(), b"b c".to_vec()],
                    vec![vec![]]
                ]
            );
        }
    }

    #[test]
    fn a_look_ahead_finds_only_whole_requests_and_survives_any_damage() {
        let stream = b"*2\r\n$3\r\nGET\r\n$1\r\na\r\n*2\r\n$10\r\n0123456789\r\n$0\r\n\r\n*0\r\n";
        let peeked = |mut rest: &[u8]| -> Vec<Vec<Vec<u8>>> {
            std::iter::from_fn(|| peek(&mut rest)).map(|args| args.iter().map(|arg| arg.to_vec()).collect()).collect()
        };
        for end in 0..stream.len() {
            assert_eq!(peeked(&stream[..end]), requests(&stream[..end], 1, &Limits::default()).0);
            for byte in *b"09-*$\r\xff" {
                let mut damaged = *stream;
                damaged[end] = byte;
                assert!(peeked(&damaged).iter().all(|args| !args.is_empty()));
            }
        }
        assert!(peeked(b"*1\r\n$99999999999999999999999\r\n").is_empty());
    }

    /// The parser must resume where it stopped. If it reparsed the request for each new piece, this test would take
    /// minutes.
    #[test]
    fn a_request_that_comes_in_many_pieces_is_read_once() {
        let stream = format!("*200000\r\n{}", "$1\r\na\r\n".repeat(200_000));
        let (found, error) = requests(stream.as_bytes(), 7, &Limits::default());
        assert_eq!((found[0].len(), error), (200_000, None));
    }

    #[test]
    fn at_each_limit_there_is_an_error() {
        let limits = Limits { request_bytes: 100, args: 20, is_authenticated: true };
        let error = |stream: &str| fault(stream.as_bytes(), &limits);
        assert_eq!(error("*21\r\n"), "ERR Protocol error: invalid multibulk length");
        assert_eq!(error("*1\r\n$101\r\n"), "ERR Protocol error: invalid bulk length");
        assert_eq!(error("*1\r\n$95\r\n"), "ERR Protocol error: request larger than 100 bytes");
        assert_eq!(error(&"x".repeat(70_000)), "ERR Protocol error: too big inline request");
        assert_eq!(error(&format!("*{}", "1".repeat(70_000))), "ERR Protocol error: too big mbulk count string");
        let unknown = Limits { is_authenticated: false, ..Limits::default() };
        assert_eq!(fault(b"*11\r\n", &unknown), "ERR Protocol error: unauthenticated multibulk length");
        assert_eq!(fault(b"*1\r\n$16385\r\n", &unknown), "ERR Protocol error: unauthenticated bulk length");
    }

    #[test]
    fn what_a_browser_sends_is_refused() {
        let error = fault(b"POST / HTTP/1.1\r\nHost: a\r\n\r\nFLUSHALL\r\n", &Limits::default());
        assert_eq!(error, "ERR Protocol error: this is no HTTP server");
    }
}
