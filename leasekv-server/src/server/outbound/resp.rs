//! A blocking RESP client, and a parser of `INFO`.
//!
//! The client speaks RESP2. It also reads the RESP3 types that client tracking needs: null, pushes and maps. Pushes and
//! maps are returned as flat lists. Text from a server is returned unchanged, so callers must escape it before
//! printing.

use std::fmt;
use std::io::{self, BufRead, BufReader, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use crate::redis::parse::request;

/// The first bytes of a TLS alert record, which a TLS server sends when it receives plain text.
const TLS_ALERT: &[u8] = &[21, 3];

/// The error for a server that has replied to plain text with a TLS alert.
#[derive(Debug)]
pub(crate) struct UsesTls;

impl fmt::Display for UsesTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("it uses TLS")
    }
}

impl std::error::Error for UsesTls {}

/// The names and values in a reply to `INFO`.
pub(crate) fn info_lines(info: &[u8]) -> impl Iterator<Item = (&str, &str)> {
    info.split(|byte| *byte == b'\n').filter_map(|line| str::from_utf8(line).ok()?.trim_end().split_once(':'))
}

pub(crate) fn info_field<'a>(info: &'a [u8], name: &str) -> Option<&'a str> {
    info_lines(info).find(|line| line.0 == name).map(|line| line.1)
}

/// A parsed RESP reply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Value {
    Null,
    Integer(i64),
    /// A simple string or a bulk string. It may contain any bytes.
    Text(Vec<u8>),
    Error(String),
    List(Vec<Value>),
    /// The beginning of a string that is longer than [`Limits::text_bytes`].
    LongText(Vec<u8>),
    /// A reply that was skipped, because it would take more than [`Limits::reply_bytes`].
    LongReply,
}

impl Value {
    pub(crate) fn integer(&self) -> Option<i64> {
        match self {
            Value::Integer(number) => Some(*number),
            Value::Text(text) => str::from_utf8(text).ok()?.parse().ok(),
            _ => None,
        }
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        if let Value::Text(text) = self { text } else { &[] }
    }

    pub(crate) fn items(&self) -> &[Value] {
        if let Value::List(items) = self { items } else { &[] }
    }

    /// Looks up a name in a list of names and values.
    pub(crate) fn field(&self, name: &str) -> Option<&Value> {
        let (pairs, _) = self.items().as_chunks();
        pairs.iter().find(|[other, _]| other.bytes() == name.as_bytes()).map(|[_, value]| value)
    }

    pub(crate) fn info_lines(&self) -> impl Iterator<Item = (&str, &str)> {
        info_lines(self.bytes())
    }

    pub(crate) fn info(&self, name: &str) -> Option<&str> {
        info_field(self.bytes(), name)
    }

    /// Describes a reply that was not expected.
    pub(crate) fn problem(&self) -> String {
        if let Value::Error(error) = self { error.clone() } else { "an unexpected reply".to_owned() }
    }
}

/// Limits on the size of a reply, so that a server cannot exhaust the tool's memory.
pub(crate) struct Limits {
    pub line_bytes: u64,
    pub text_bytes: usize,
    /// How many bytes are kept of a string that exceeds `text_bytes`; the rest is skipped. With `None`, such a string
    /// is an error.
    pub kept_bytes: Option<usize>,
    pub reply_bytes: usize,
    /// How deeply lists may be nested.
    pub depth: usize,
}

impl Limits {
    /// Allows a line, or a string of up to `text_bytes`.
    pub(crate) const fn text(text_bytes: usize) -> Limits {
        Limits { line_bytes: 16 << 10, text_bytes, kept_bytes: None, reply_bytes: usize::MAX, depth: 0 }
    }
}

/// Connects to `address`. `timeout` applies to connecting, and to each read or write.
pub(crate) fn open_socket(address: SocketAddr, timeout: Duration) -> io::Result<TcpStream> {
    let socket = TcpStream::connect_timeout(&address, timeout)?;
    socket.set_read_timeout(Some(timeout))?;
    socket.set_write_timeout(Some(timeout))?;
    socket.set_nodelay(true)?;
    Ok(socket)
}

/// A byte stream to a server, with or without TLS.
pub(crate) trait Wire: Read + Write + Send {}

impl<T: Read + Write + Send> Wire for T {}

pub(crate) struct Client {
    wire: BufReader<Box<dyn Wire>>,
    line: Vec<u8>,
    /// The approximate memory needed for the last reply. It includes list items that were dropped because of
    /// [`Limits::reply_bytes`].
    pub reply_bytes_so_far: usize,
}

impl Client {
    pub(crate) fn new(wire: impl Wire + 'static) -> Client {
        Client { wire: BufReader::with_capacity(1 << 16, Box::new(wire)), line: Vec::new(), reply_bytes_so_far: 0 }
    }

    pub(crate) fn send(&mut self, words: &[&[u8]]) -> io::Result<()> {
        let mut bytes = Vec::new();
        request(words, &mut bytes)?;
        self.send_encoded(&bytes)
    }

    pub(crate) fn send_encoded(&mut self, requests: &[u8]) -> io::Result<()> {
        let wire = self.wire.get_mut();
        wire.write_all(requests).and_then(|()| wire.flush())
    }

    pub(crate) fn reply(&mut self, limits: &Limits) -> io::Result<Value> {
        self.reply_bytes_so_far = 0;
        let value = self.read_value(limits, 0)?;
        Ok(if self.reply_bytes_so_far > limits.reply_bytes { Value::LongReply } else { value })
    }

    /// Copies a reply that is a bulk string of any size into `to`, and returns its length.
    pub(crate) fn copy_bulk_string(&mut self, to: &mut impl Write) -> io::Result<u64> {
        let (b'$', _, Some(length @ 0..)) = self.read_line(&Limits::text(0))? else {
            return Err(io::Error::other(String::from_utf8_lossy(self.line.trim_ascii_end())));
        };
        self.copy_rest(length as u64, to).map(|()| length as u64)
    }

    /// Reads a line. Returns its type byte, the text after that byte, and the text as a number if it is one.
    fn read_line(&mut self, limits: &Limits) -> io::Result<(u8, &[u8], Option<i64>)> {
        self.line.clear();
        (&mut self.wire).take(limits.line_bytes).read_until(b'\n', &mut self.line)?;
        if self.line.starts_with(TLS_ALERT) {
            return Err(io::Error::new(ErrorKind::InvalidData, UsesTls));
        }
        let [type_byte, text @ .., b'\r', b'\n'] = &self.line[..] else {
            // An unfinished line that begins like RESP was cut off. Anything else is another protocol.
            let is_cut =
                self.line.last() != Some(&b'\n') && self.line.first().is_none_or(|it| b"+-:$*>%_".contains(it));
            return Err(if is_cut { closed() } else { invalid() });
        };
        self.reply_bytes_so_far = self.reply_bytes_so_far.saturating_add(size_of::<Value>() + text.len());
        Ok((*type_byte, text, str::from_utf8(text).ok().and_then(|text| text.parse().ok())))
    }

    fn read_value(&mut self, limits: &Limits, depth: usize) -> io::Result<Value> {
        Ok(match self.read_line(limits)? {
            (b'+', text, _) => Value::Text(text.to_vec()),
            (b'-', text, _) => Value::Error(String::from_utf8_lossy(text).into_owned()),
            (b':', _, Some(number)) => Value::Integer(number),
            (b'$' | b'*', _, Some(-1)) | (b'_', _, None) => Value::Null,
            (b'$', _, Some(length @ 0..)) => self.read_text(limits, length as u64)?,
            (type_byte @ (b'*' | b'>' | b'%'), _, Some(count @ 0..)) if depth < limits.depth => {
                let count = if type_byte == b'%' { count.saturating_mul(2) } else { count };
                let mut items = Vec::with_capacity(count.min(1_024) as usize);
                for _ in 0..count {
                    let item = self.read_value(limits, depth + 1)?;
                    if self.reply_bytes_so_far <= limits.reply_bytes {
                        items.push(item);
                    }
                }
                Value::List(items)
            }
            _ => return Err(invalid()),
        })
    }

    fn read_text(&mut self, limits: &Limits, length: u64) -> io::Result<Value> {
        let is_long = length > limits.text_bytes as u64;
        let too_long = || io::Error::new(ErrorKind::InvalidData, "its reply is too long");
        let mut text = vec![0; if is_long { limits.kept_bytes.ok_or_else(too_long)? } else { length as usize }];
        self.wire
            .read_exact(&mut text)
            .map_err(|error| if error.kind() == ErrorKind::UnexpectedEof { closed() } else { error })?;
        self.reply_bytes_so_far = self.reply_bytes_so_far.saturating_add(text.len());
        self.copy_rest(length - text.len() as u64, &mut io::sink())?;
        Ok(if is_long { Value::LongText(text) } else { Value::Text(text) })
    }

    /// Copies the last `bytes` of a bulk string, and reads the CRLF after them.
    fn copy_rest(&mut self, bytes: u64, to: &mut impl Write) -> io::Result<()> {
        if bytes > 0 {
            io::copy(&mut (&mut self.wire).take(bytes), to)?;
        }
        self.line.clear();
        (&mut self.wire).take(2).read_until(b'\n', &mut self.line)?;
        if self.line == b"\r\n" { Ok(()) } else { Err(closed()) }
    }
}

fn closed() -> io::Error {
    io::Error::new(ErrorKind::UnexpectedEof, "the server has closed the connection")
}

fn invalid() -> io::Error {
    io::Error::new(ErrorKind::InvalidData, "its reply is not in Redis' protocol")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_for_text_refuse_lists_and_long_strings_without_reading_them() {
        let reply = |bytes: &[u8]| Client::new(io::Cursor::new(bytes.to_vec())).reply(&Limits::text(2));
        assert_eq!(reply(b"$2\r\n\x1b\r\r\n").expect("it fits"), Value::Text(b"\x1b\r".to_vec()));
        for start in [&b"$3\r\n"[..], b"*1\r\n"] {
            assert_eq!(reply(start).expect_err("it is refused").kind(), ErrorKind::InvalidData);
        }
    }

    const LIMITS: Limits = Limits { line_bytes: 8, text_bytes: 4, kept_bytes: Some(2), reply_bytes: 1_000, depth: 2 };

    /// A client whose server has sent `replies`, with ";" for each line's end.
    fn client(replies: &str) -> Client {
        Client::new(io::Cursor::new(replies.replace(';', "\r\n").into_bytes()))
    }

    fn text(text: &str) -> Value {
        Value::Text(text.into())
    }

    #[test]
    fn a_reply_is_read_up_to_its_end() {
        use Value::{Integer, List, Null};
        for (reply, expected) in [
            ("+12345;", text("12345")),
            ("-ERR a;", Value::Error("ERR a".to_owned())),
            (":-7;", Integer(-7)),
            ("$-1;", Null),
            ("*-1;", Null),
            ("_;", Null),
            ("$0;;", text("")),
            ("$4;a;b;", text("a\r\nb")),
            ("$5;abcde;", Value::LongText("ab".into())),
            ("*0;", List(Vec::new())),
            ("*2;*1;:1;*1;:2;", List(vec![List(vec![Integer(1)]), List(vec![Integer(2)])])),
            (">1;:1;", List(vec![Integer(1)])),
            ("%1;+a;:1;", List(vec![text("a"), Integer(1)])),
            (&format!("*99;{}", ":1;".repeat(99)), Value::LongReply),
        ] {
            let mut client = client(&format!("{reply}+next;"));
            assert_eq!([(); 2].map(|()| client.reply(&LIMITS).expect(reply)), [expected, text("next")], "{reply}");
        }
    }

    #[test]
    fn a_reply_that_is_cut_off_differs_from_one_in_another_protocol() {
        let error = |reply, limits| client(reply).reply(limits).expect_err(reply).to_string();
        for reply in ["", "+OK", "-", ":1\r", "$", "*", ">", "%", "_", "$3;a", "$3;abc", "$9;abc", "*2;:1;"] {
            assert_eq!(error(reply, &LIMITS), "the server has closed the connection", "{reply}");
        }
        for reply in ["HTTP/1.1 400;", "SSH", "+OK\n", ";", ":a;", "$-2;", "*-2;", "_1;", "*1;*1;*0;"] {
            assert_eq!(error(reply, &LIMITS), "its reply is not in Redis' protocol", "{reply}");
        }
        assert_eq!(error("\x15\x03\x03", &LIMITS), "it uses TLS");
        assert_eq!(error("$5;abcde;", &Limits { kept_bytes: None, ..LIMITS }), "its reply is too long");
        assert!(client("+123456;").reply(&LIMITS).is_err(), "the line is too long");
    }

    #[test]
    fn a_reply_may_take_all_the_memory_of_its_limit() {
        let bytes = 3 * size_of::<Value>() + "2 4 abcd 10".replace(' ', "").len();
        let read =
            |reply_bytes| client("*2;$4;abcd;:10;").reply(&Limits { reply_bytes, ..LIMITS }).expect("it is valid");
        assert_eq!(read(bytes), Value::List(vec![text("abcd"), Value::Integer(10)]));
        assert_eq!(read(bytes - 1), Value::LongReply);
        let read_line = |bytes: usize| client(&format!("+{};", "x".repeat(bytes - 3))).reply(&Limits::text(0)).is_ok();
        assert_eq!([16_384, 16_385].map(read_line), [true, false]);
    }

    #[test]
    fn only_whole_strings_are_copied() {
        let (mut whole, mut copy) = (client("$1;a;$3;bcd;$0;;"), Vec::new());
        assert_eq!([(); 3].map(|()| whole.copy_bulk_string(&mut copy).expect("a string")), [1, 3, 0]);
        assert_eq!(copy, b"abcd");
        let closed = "the server has closed the connection";
        for (reply, error) in
            [("-ERR no;", "-ERR no"), ("$-1;", "$-1"), (":0;", ":0"), ("$3;ab", closed), ("$1;abc", closed)]
        {
            assert_eq!(client(reply).copy_bulk_string(&mut copy).expect_err(reply).to_string(), error);
        }
    }

    #[test]
    fn a_field_is_found_by_its_whole_name() {
        let info = Value::Text(b"# Server\r\nready_at:1\r\n\xff:1\r\nready:0\r\nleader:a:1\r\nempty:".to_vec());
        let found = ["ready", "leader", "empty", "read"].map(|name| info.info(name));
        assert_eq!(found, [Some("0"), Some("a:1"), Some(""), None]);
        let pairs = Value::List(vec![text("a"), text("b"), text("b"), text("-2"), text("c"), Value::Integer(3)]);
        let numbers = ["a", "b", "c", "d"].map(|name| pairs.field(name).map(Value::integer));
        assert_eq!(numbers, [Some(None), Some(Some(-2)), Some(Some(3)), None]);
    }
}
