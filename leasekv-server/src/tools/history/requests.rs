//! Finds where the requests of a log entry begin, so that a dump can end between two of them. No I/O.
//!
//! An entry holds the writes of many clients, and a script or a transaction is logged as its single writes. A dump that
//! ended at any write could have half a transaction. So only [marks](Mark) separate requests:
//!
//! - After `Boundary` or `Outcome`, all writes up to the next mark are one request.
//! - After any other mark, each write is a request.
//! - The writes before the first mark count as one request.
//!
//! A leader of 0.12.0 or earlier has not marked the requests of its cluster port, except after a write to a stream. So
//! what counts as one request may be several, unless the entry begins with `Boundary`, as no entry of those leaders does.

use std::fmt;
use std::ops::Range;

use crate::redis::marks::Mark;
use crate::redis::{find_write, unpack};
use leasekv::consensus::Index;

/// The place of a request in the log. It is shown as `1042` for the first request of that entry, and then as `1042.1`,
/// `1042.2`, and so on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Position {
    /// At least 1.
    pub index: Index,
    /// The number of earlier requests in the entry.
    pub request: u64,
}

impl Position {
    pub(super) const fn first_of(index: Index) -> Position {
        Position { index, request: 0 }
    }

    pub(crate) fn parse(text: &str) -> Option<Position> {
        let (index, request) = text.split_once('.').unwrap_or((text, "0"));
        let index = index.parse().ok().filter(|index| *index > 0)?;
        Some(Position { index: Index(index), request: request.parse().ok()? })
    }

    /// The last entry that has a request before this position.
    pub(super) fn last_entry_before(self) -> Index {
        Index(self.index.0 - u64::from(self.request == 0))
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.request {
            0 => write!(f, "{}", self.index.0),
            request => write!(f, "{}.{request}", self.index.0),
        }
    }
}

/// Writes that a dump has either all or none of.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Request {
    /// Where they are in the entry's writes. Never empty.
    pub bytes: Range<usize>,
    /// Whether they may be several requests that no mark separates.
    pub may_be_several: bool,
}

/// Splits the writes of an entry, or those of all parts of an outcome, into their requests.
pub(super) fn split(writes: &[u8]) -> Vec<Request> {
    let mut requests = Vec::<Request>::new();
    let (mut start, mut is_each_whole, mut may_be_several, mut has_all_marks) = (0, false, true, false);
    while let Ok((args, rest)) = unpack(&writes[start..]) {
        let end = writes.len() - rest.len();
        match (find_write(args[0]).and_then(|spec| Mark::decode(spec, &args)), requests.last_mut()) {
            (Some(mark), _) => {
                has_all_marks |= start == 0 && mark == Mark::Boundary;
                is_each_whole = !matches!(mark, Mark::Boundary | Mark::Outcome(_));
                may_be_several = mark == Mark::Boundary && !has_all_marks;
            }
            (None, Some(last)) if last.bytes.end == start && !is_each_whole => last.bytes.end = end,
            (None, _) => requests.push(Request { bytes: start..end, may_be_several }),
        }
        start = end;
    }
    requests
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::member::batch::unpack_all;
    use crate::redis::marks::Ticket;
    use crate::redis::pack;

    /// Splits an entry in which a capital letter is a mark, and any other letter deletes that key. `?` follows what may
    /// be several requests.
    fn requests(letters: &str) -> String {
        let (mut writes, ticket) = (Vec::new(), Ticket { run: 1, number: 0 });
        for letter in letters.bytes() {
            let mut log = |words: &[&[u8]]| pack(words, &mut writes);
            match letter {
                b'B' => Mark::Boundary.encode(log),
                b'D' => Mark::Direct { count: 2 }.encode(log),
                b'F' => Mark::Forwarded { first: ticket, count: 2 }.encode(log),
                b'O' => Mark::Outcome(ticket).encode(log),
                b'R' => Mark::Reply(ticket, b"+OK\r\n").encode(log),
                key => log(&[b"#3", b"del", &[key]]),
            }
        }
        let shown = split(&writes).into_iter().map(|request| {
            let keys: String = unpack_all(&writes[request.bytes]).map(|args| char::from(args[2][0])).collect();
            keys + if request.may_be_several { "?" } else { "" }
        });
        Vec::from_iter(shown).join(" ")
    }

    #[test]
    fn only_marks_separate_requests() {
        for (entry, expected) in [
            ("", ""),
            ("DabFcd", "a b c d"),
            ("BabBcBde", "ab c de"),
            ("OabRFcROdeR", "ab c de"),
            ("abFcd", "ab? c d"),
            ("abBcdOefR", "ab? cd? ef"),
        ] {
            assert_eq!(requests(entry), expected, "{entry}");
        }
    }

    #[test]
    fn a_position_is_two_numbers_and_no_fraction() {
        let positions = ["7", "7.2", "7.10", "8"].map(|text| Position::parse(text).expect(text));
        assert!(positions.is_sorted());
        assert_eq!(positions.map(|it| it.to_string()), ["7", "7.2", "7.10", "8"]);
        assert_eq!(positions.map(|it| it.last_entry_before().0), [6, 7, 7, 7]);
        assert_eq!(["0", "0.1", "7.", ".7", "7.1.2"].map(Position::parse), [None; 5]);
    }
}
