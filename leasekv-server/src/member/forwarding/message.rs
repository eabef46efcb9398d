//! The messages between a member that serves clients and the leader. They are sent only from log version 5 on.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::member::clients::Claim;
use crate::member::clients::tracking::Accesses;
use crate::redis::Protocol;
use crate::redis::channels::Topic;
use crate::redis::rights::{MAX_LINE_BYTES, Requester, Rights};
use leasekv::consensus::{Index, LogId, Term, bytes};
use leasekv::id::Id;

/// More than a jumbo frame.
const PADDING_BYTES: usize = 16 << 10;

/// A message about forwarded requests. Any of them may be lost, but a link does not reorder them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Message {
    /// To the leader: requests for the log. From the leader: no requests, but what it has found out by trying some.
    Parcel(Parcel),
    /// To the leader: the sender has sent so many requests in this run.
    Probe { run: u64, sent: u64 },
    /// From the leader, after a probe: the requests of this run from number `from` on have not arrived.
    Resend { run: u64, from: u64 },
    /// To the leader: what must the sender apply before it runs the reads that have a lower serial number?
    Question { serial: u64 },
    /// From the leader, once it is sure that it still led when asked: its commit index, and the time by which keys expire.
    Answer { serial: u64, commit: LogId, at_ms: u64 },
    /// From the leader: this entry is committed.
    Committed(LogId),
    /// To all members: a client of the sender is blocked.
    Claim { position: u64, claim: Claim },
    /// To all members: that client waits no longer.
    Release { position: u64 },
    /// To all members: numbers of subscribers at the sender. A whole list replaces all earlier numbers.
    Subscribers { is_whole: bool, counts: Vec<(usize, Topic)> },
    /// From the leader: how long it has taken to try requests, each named by its run and its number.
    Durations(Vec<(u64, u64, Duration)>),
    /// To the leader: how much of the log do the members have?
    Survey,
    /// From the leader: the last committed entry that each member has on its disk.
    Copies(Vec<(Id, Index)>),
}

impl Message {
    /// Whether it is an origin's message, which only a leader takes.
    pub(crate) fn is_for_leader(&self) -> bool {
        match self {
            Message::Parcel(parcel) => match Signal::decode(parcel) {
                Some(signal) => matches!(signal, Signal::PaddedProbe { .. }),
                None => !matches!(parcel.appendix, Some(Appendix::Accesses(_))),
            },
            _ => matches!(self, Message::Probe { .. } | Message::Question { .. }),
        }
    }
}

/// Consecutive requests of one run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Parcel {
    /// The only term in which these requests may enter the log.
    pub(super) term: Term,
    pub(super) run: u64,
    /// The number of the first request.
    pub(super) first: u64,
    pub(super) items: Vec<Item>,
    /// The encoded arguments of the writes.
    #[serde(with = "bytes")]
    pub(super) writes: Vec<u8>,
    /// It follows the message in its frame, where release 0.3.0 ignores it.
    #[serde(skip)]
    pub(crate) appendix: Option<Appendix>,
}

impl Parcel {
    /// The leader's answer to [`Appendix::Tracked`].
    pub(super) fn with_accesses(term: Term, accesses: Vec<(u64, u64, Accesses)>) -> Parcel {
        let appendix = Some(Appendix::Accesses(accesses));
        Parcel { term, run: 0, first: 0, items: Vec::new(), writes: Vec::new(), appendix }
    }
}

/// A message about [health](super::health). It travels as a parcel without requests, which releases up to 0.6.0 ignore.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Signal {
    /// To the other followers: the sender serves its clients.
    Testimony { has_queue: bool },
    /// To the leader: a probe that needs large packets.
    PaddedProbe { number: u64 },
    /// From the leader: the answer, which is as large.
    PaddedEcho { number: u64 },
}

impl Signal {
    pub(super) fn decode(parcel: &Parcel) -> Option<Signal> {
        match (&parcel.items[..], parcel.first) {
            ([], 1) => Some(Signal::Testimony { has_queue: parcel.run != 0 }),
            ([], 2) => Some(Signal::PaddedProbe { number: parcel.run }),
            ([], 3) => Some(Signal::PaddedEcho { number: parcel.run }),
            _ => None,
        }
    }

    pub(super) fn encode(self, term: Term) -> Message {
        let (first, run, padding) = match self {
            Signal::Testimony { has_queue } => (1, has_queue.into(), 0),
            Signal::PaddedProbe { number } => (2, number, PADDING_BYTES),
            Signal::PaddedEcho { number } => (3, number, PADDING_BYTES),
        };
        Message::Parcel(Parcel { term, run, first, items: Vec::new(), writes: vec![0; padding], appendix: None })
    }
}

/// What an origin and the leader tell each other for the sake of clients with caches, and of restricted users.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Appendix {
    /// To the leader: the ascending numbers of the parcel's requests whose replies may be cached.
    Tracked(Vec<u64>),
    /// From the leader: the keys that the scripts of such requests have used. Each is named by its run and its number.
    Accesses(Vec<(u64, u64, Accesses)>),
    /// To the leader, from log version 8 on: the same as `Tracked`, and the rights of scripts.
    Restricted(Vec<u64>, Restrictions),
}

impl Appendix {
    pub(super) fn for_leader(tracked: Vec<u64>, restrictions: Restrictions) -> Option<Appendix> {
        match restrictions.0.is_empty() {
            true => (!tracked.is_empty()).then_some(Appendix::Tracked(tracked)),
            false => Some(Appendix::Restricted(tracked, restrictions)),
        }
    }
}

/// The rights of each restricted user with scripts in a parcel, and the number and the [label](Requester::label) of each
/// such request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Restrictions(Vec<(Rights, Vec<(u64, String)>)>);

impl Restrictions {
    /// Returns about how many bytes the parcel may have grown.
    pub(super) fn add(&mut self, number: u64, requester: &Requester) -> usize {
        let Requester { label, rights: Some(rights) } = requester else {
            return 0;
        };
        if let Some((_, requests)) = self.0.iter_mut().find(|(known, _)| known == &**rights) {
            requests.push((number, label.clone()));
            return label.len();
        }
        self.0.push((Rights::clone(rights), vec![(number, label.clone())]));
        label.len() + MAX_LINE_BYTES
    }

    pub(super) fn by_number(self) -> BTreeMap<u64, Requester> {
        let all = self.0.into_iter().flat_map(|(rights, requests)| {
            let rights = Some(Arc::new(rights));
            requests.into_iter().map(move |(number, label)| (number, Requester { label, rights: rights.clone() }))
        });
        all.collect()
    }
}

/// A request in a parcel.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Item {
    /// It only needs a place in the log.
    Place,
    Resp2Write,
    Resp3Write,
}

impl Item {
    pub(super) fn write(protocol: Protocol) -> Item {
        match protocol {
            Protocol::Resp2 => Item::Resp2Write,
            Protocol::Resp3 => Item::Resp3Write,
        }
    }

    /// The protocol of a write's reply; `None` for a place.
    pub(super) fn protocol(self) -> Option<Protocol> {
        match self {
            Item::Place => None,
            Item::Resp2Write => Some(Protocol::Resp2),
            Item::Resp3Write => Some(Protocol::Resp3),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signals_are_the_parcels_of_release_0_7_0() {
        for (signal, first, run, padding) in [
            (Signal::Testimony { has_queue: false }, 1, 0, 0),
            (Signal::Testimony { has_queue: true }, 1, 1, 0),
            (Signal::PaddedProbe { number: 77 }, 2, 77, 16_384),
            (Signal::PaddedEcho { number: 77 }, 3, 77, 16_384),
        ] {
            let parcel = Parcel { term: Term(5), run, first, items: vec![], writes: vec![0; padding], appendix: None };
            assert_eq!(Signal::decode(&parcel), Some(signal));
            assert_eq!(Signal::decode(&Parcel { items: vec![Item::Place], ..parcel.clone() }), None);
            assert_eq!(signal.encode(Term(5)), Message::Parcel(parcel));
        }
    }
}
