//! Marks in the log that separate requests, and tell a member which of them it has passed to the leader. They change no
//! data.
//!
//! They are encoded like internal writes, so any reader of the log can skip them.

use super::op::Op;
use super::specs::{MARK_PLACE, MARK_REPLY};
use super::table::Spec;

/// The logged reply to a request that the leader has dropped. The origin closes the connection instead of sending it.
pub const DROPPED: &[u8] = b"-ERR not run: the connection was closed, and a request has reached the time limit\r\n";

/// Identifies a forwarded request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ticket {
    /// A random number that the origin draws whenever it begins to count from 0.
    pub run: u64,
    pub number: u64,
}

impl Ticket {
    /// No origin has this run.
    const NONE: Ticket = Ticket { run: 0, number: 0 };
}

/// Every mark but `Reply` stands between two requests, where any member may answer a blocked `XREAD`, and where a dump
/// of the history may end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mark<'a> {
    /// So many forwarded requests follow, whose replies the origin computes itself. Each write is a request by itself,
    /// and the reads are left out.
    Forwarded { first: Ticket, count: u64 },
    /// The same for the leader's direct requests.
    Direct { count: u64 },
    /// The writes up to the next mark are the outcome of this forwarded request.
    Outcome(Ticket),
    /// Any earlier request ends here, and the outcome of a direct request may follow.
    Boundary,
    /// The encoded reply to a request whose outcome ends here.
    Reply(Ticket, &'a [u8]),
}

impl<'a> Mark<'a> {
    /// Passes the mark's words to `take`. The first four kinds have one name: a special ticket and a count of 0 tell
    /// them apart.
    pub fn encode(self, take: impl FnOnce(&[&[u8]])) {
        let (ticket, count) = match self {
            Mark::Forwarded { first, count } => (first, count),
            Mark::Direct { count } => (Ticket::NONE, count),
            Mark::Outcome(ticket) | Mark::Reply(ticket, _) => (ticket, 0),
            Mark::Boundary => (Ticket::NONE, 0),
        };
        let ticket = [ticket.run, ticket.number].map(u64::to_le_bytes);
        match self {
            Mark::Reply(_, reply) => take(&[MARK_REPLY.name.as_bytes(), ticket.as_flattened(), reply]),
            _ => take(&[MARK_PLACE.name.as_bytes(), ticket.as_flattened(), &count.to_le_bytes()]),
        }
    }

    /// Returns the mark that a write from the log encodes; `None` for any other write.
    pub fn decode(spec: &Spec, args: &[&'a [u8]]) -> Option<Mark<'a>> {
        let (Op::MarkPlace | Op::MarkReply, [_, ticket, last]) = (spec.op, args) else {
            return None;
        };
        let number = |bytes: &[u8]| bytes.try_into().ok().map(u64::from_le_bytes);
        let (run, position) = ticket.split_at_checked(8)?;
        let ticket = Ticket { run: number(run)?, number: number(position)? };
        if spec.op == Op::MarkReply {
            return Some(Mark::Reply(ticket, last));
        }
        Some(match (ticket, number(last)?) {
            (Ticket::NONE, 0) => Mark::Boundary,
            (Ticket::NONE, count) => Mark::Direct { count },
            (ticket, 0) => Mark::Outcome(ticket),
            (first, count) => Mark::Forwarded { first, count },
        })
    }

    /// Whether a write from the log has the name of a mark.
    pub fn is_one(args: &[&[u8]]) -> bool {
        [&MARK_PLACE, &MARK_REPLY].iter().any(|spec| spec.name.as_bytes() == args[0])
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{find_write, look_up};

    #[test]
    fn a_mark_is_read_as_it_was_written_and_only_from_the_log() {
        let ticket = Ticket { run: u64::MAX - 1, number: 7 };
        for mark in [
            Mark::Forwarded { first: ticket, count: 3 },
            Mark::Direct { count: 1 },
            Mark::Outcome(ticket),
            Mark::Boundary,
            Mark::Reply(ticket, b"+OK\r\n"),
        ] {
            mark.encode(|args| {
                let spec = find_write(args[0]).expect("the log may have it");
                assert_eq!(Mark::decode(spec, args), Some(mark));
                assert!(look_up(args).is_err(), "no client can send it");
                for length in 0..16 {
                    assert_eq!(Mark::decode(spec, &[args[0], &args[1][..length], args[2]]), None);
                }
            });
        }
    }
}
