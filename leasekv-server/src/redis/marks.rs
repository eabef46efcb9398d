//! Marks in the log that tell a member where the requests are that it has passed to the leader. They change no data.
//!
//! They are encoded like internal writes, so any reader of the log can skip them.

use super::op::Op;
use super::specs::{MARK_PLACE, MARK_REPLY};
use super::table::Spec;

/// The logged reply to a request that the leader has dropped. The origin closes the connection instead of sending it.
pub(crate) const DROPPED: &[u8] =
    b"-ERR not run: the connection was closed, and a request has reached the time limit\r\n";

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

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mark<'a> {
    /// The log position of a request. It is the first of so many whose replies the origin computes itself: the writes
    /// among them follow, and the reads are left out.
    Place(Ticket, u64),
    /// The encoded reply to a request whose outcome ends here.
    Reply(Ticket, &'a [u8]),
}

impl<'a> Mark<'a> {
    /// Passes the mark's words to `take`.
    pub fn encode(self, take: impl FnOnce(&[&[u8]])) {
        let (Mark::Place(ticket, _) | Mark::Reply(ticket, _)) = self;
        let ticket = [ticket.run, ticket.number].map(u64::to_le_bytes);
        match self {
            Mark::Place(_, count) => take(&[MARK_PLACE.name.as_bytes(), ticket.as_flattened(), &count.to_le_bytes()]),
            Mark::Reply(_, reply) => take(&[MARK_REPLY.name.as_bytes(), ticket.as_flattened(), reply]),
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
        Some(if spec.op == Op::MarkPlace { Mark::Place(ticket, number(last)?) } else { Mark::Reply(ticket, last) })
    }

    /// Whether a write from the log has the name of a mark.
    pub fn is_one(args: &[&[u8]]) -> bool {
        [&MARK_PLACE, &MARK_REPLY].iter().any(|spec| spec.name.as_bytes() == args[0])
    }
}

/// What a [`Mark::Place`] means. [`Mark`] is public and cannot grow, so a special ticket and a count of 0 tell these apart.
///
/// Each kind stands between two requests, where any member may answer a blocked `XREAD`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PositionMark {
    /// So many forwarded requests follow. Each write is a request by itself.
    Forwarded { first: Ticket, count: u64 },
    /// The same for the leader's direct requests.
    Direct { count: u64 },
    /// The writes up to the next mark are the outcome of this forwarded request.
    Outcome(Ticket),
    /// The outcome of a direct request ends here. Further outcomes may follow.
    Boundary,
}

impl PositionMark {
    pub(crate) fn of(mark: Mark<'_>) -> Option<PositionMark> {
        match mark {
            Mark::Place(Ticket::NONE, 0) => Some(PositionMark::Boundary),
            Mark::Place(Ticket::NONE, count) => Some(PositionMark::Direct { count }),
            Mark::Place(ticket, 0) => Some(PositionMark::Outcome(ticket)),
            Mark::Place(first, count) => Some(PositionMark::Forwarded { first, count }),
            Mark::Reply(..) => None,
        }
    }

    pub(crate) fn mark(self) -> Mark<'static> {
        match self {
            PositionMark::Boundary => Mark::Place(Ticket::NONE, 0),
            PositionMark::Direct { count } => Mark::Place(Ticket::NONE, count),
            PositionMark::Outcome(ticket) => Mark::Place(ticket, 0),
            PositionMark::Forwarded { first, count } => Mark::Place(first, count),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::redis::{find_write, look_up};

    #[test]
    fn a_mark_is_read_as_it_was_written_and_only_from_the_log() {
        let ticket = Ticket { run: u64::MAX - 1, number: 7 };
        for mark in [Mark::Place(ticket, 3), Mark::Reply(ticket, b"+OK\r\n")] {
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

    #[test]
    fn each_kind_of_position_mark_is_decoded_as_itself() {
        let first = Ticket { run: 9, number: 0 };
        for position in [
            PositionMark::Boundary,
            PositionMark::Direct { count: 1 },
            PositionMark::Outcome(first),
            PositionMark::Forwarded { first, count: 1 },
        ] {
            assert_eq!(PositionMark::of(position.mark()), Some(position));
        }
        assert_eq!(PositionMark::of(Mark::Reply(first, b"")), None);
    }
}
