//! The messages that members exchange in addition to Raft's, mainly for [forwarding](super::forwarding) requests to the
//! leader. They are sent only from log version 5 on.
//!
//! Terms:
//!
//! - A *run* is a sequence of forwarded requests that one member numbers from 0. It has a random ID, and is valid in
//!   one term.
//! - A *parcel* is a message with a batch of [forwarded](crate::member::forwarding) requests.
//! - A *link* is the connection that a member opens to a peer, and on which it sends its messages.
//! - In a [*trial*](crate::redis::keyspace::trial), the leader runs requests before logging them, records their writes,
//!   and undoes them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::clients::Claim;
use super::clients::tracking::Accesses;
use crate::redis::Protocol;
use crate::redis::channels::Topic;
use crate::redis::rights::{MAX_LINE_BYTES, Requester, Rights};
use leasekv::consensus::{Index, LogId, Term, bytes};
use leasekv::id::Id;

/// The size of a padded probe or echo. It exceeds a jumbo frame, so it needs full-size packets with any usual MTU.
const PADDING_BYTES: usize = 16 << 10;

/// A message between members that is not part of Raft. Any message may be lost, but a link does not reorder them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Message {
    /// To the leader: requests for the log. A parcel without requests carries one of several other messages, such as a
    /// health report.
    Parcel(Parcel),
    /// To the leader: the sender has sent `sent` requests in this run. The leader responds if some are missing.
    Probe { run: u64, sent: u64 },
    /// From the leader, after a probe: the requests of this run from number `from` on have not arrived.
    Resend { run: u64, from: u64 },
    /// To the leader: a ReadIndex request. The sender numbers its reads and its ReadIndex requests from one counter, so
    /// this request covers all reads whose number is below `serial`.
    Question { serial: u64 },
    /// From the leader: the ReadIndex response, sent once it has confirmed that it still led when the request arrived.
    /// Contains its commit index, and its current time for key expiry.
    Answer { serial: u64, commit: LogId, at_ms: u64 },
    /// From the leader: this entry is committed.
    Committed(LogId),
    /// To all members: a client of the sender is blocked in a pop, such as `BLPOP`. The receivers leave an element for
    /// that client before they serve their own clients that blocked later. `position` identifies the pop among the
    /// sender's blocked requests; it is not a log position.
    Claim { position: u64, claim: Claim },
    /// To all members: withdraws the `Claim` with this `position`, because its client is no longer blocked.
    Release { position: u64 },
    /// To all members: the sender's Pub/Sub subscriber counts. With `is_whole`, they replace all its earlier counts.
    Subscribers { is_whole: bool, counts: Vec<(usize, Topic)> },
    /// From the leader: how long requests took when the leader ran them in a trial, for the receiver's slow log and
    /// statistics. Each item has a request's run ID, its number, and the duration.
    Durations(Vec<(u64, u64, Duration)>),
    /// To the leader: asks how much of the log each member has stored. The response is `Copies`. From the leader: asks
    /// how much of the log the receiver has applied.
    Survey,
    /// From the leader: the response to `Survey`. For each member, the index of the last committed entry on its disk.
    Copies(Vec<(Id, Index)>),
}

/// Forwarded requests with consecutive numbers. The sender counts from 0 in each *run*, and `run` is that run's ID.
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
    /// Optional extra data. It is encoded after the message, in the same frame, where release 0.3.0 ignores it.
    #[serde(skip)]
    pub(crate) appendix: Option<Appendix>,
}

/// The message that a [`Parcel`] carries. In effect, the variants of this enum are further variants of [`Message`].
///
/// [`Message`] is a public enum, so adding a variant would be a breaking change. Newer messages are therefore encoded
/// as parcels without requests, which earlier releases ignore. In such a parcel, `first` selects the kind of message,
/// and `run` holds its value. The exception is `Accesses`, which is recognized by its appendix.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum ParcelContent {
    /// To the leader: requests for the log.
    Requests(Parcel),
    /// From the leader: the keys that scripts have used, in response to [`Appendix::Tracked`].
    Accesses(Vec<(u64, u64, Accesses)>),
    /// To the other followers: a health report, which says that the sender is serving its clients. `has_delay` means
    /// that it sees queueing delay on its link to the leader. See [`health`](super::health).
    HealthReport { has_delay: bool },
    /// To the leader: a probe that is padded, so that it needs full-size packets.
    PaddedProbe { number: u64 },
    /// From the leader: the echo of such a probe, with the same padding.
    PaddedEcho { number: u64 },
    /// To any peer, as the first message on a new link: the sender's estimate of the clock by which keys expire,
    /// extrapolated from an earlier term (the parcel's `term`). A peer measures by that clock how long its process was
    /// frozen. An election can set the clock back, so a peer that was frozen during the election needs this value. See
    /// `forwarding/freezes.rs`.
    FormerTime { ms: u64 },
    /// To any peer, once on each link, and to the leader after its [`Message::Survey`]: the last entry that the sender
    /// has applied. Releases up to 0.11.0 never send it.
    Applied(Index),
    /// To the leader: the writes in this run that come from closed connections, from each connection's first script on.
    /// Each has its number and its connection, and the numbers ascend. They are encoded in place of the writes.
    OfClosed { run: u64, writes: Vec<(u64, u64)> },
}

impl ParcelContent {
    pub(super) fn of(parcel: Parcel) -> ParcelContent {
        match (parcel.items.is_empty(), parcel) {
            (_, Parcel { appendix: Some(Appendix::Accesses(all)), .. }) => ParcelContent::Accesses(all),
            (true, Parcel { first: 1, run, .. }) => ParcelContent::HealthReport { has_delay: run != 0 },
            (true, Parcel { first: 2, run, .. }) => ParcelContent::PaddedProbe { number: run },
            (true, Parcel { first: 3, run, .. }) => ParcelContent::PaddedEcho { number: run },
            (true, Parcel { first: 4, run, .. }) => ParcelContent::FormerTime { ms: run },
            (true, Parcel { first: 5, run, .. }) => ParcelContent::Applied(Index(run)),
            (true, Parcel { first: 6, run, writes, .. }) => {
                let pairs = writes.as_chunks().0.as_chunks().0.iter();
                let writes = pairs.map(|[number, from]| (u64::from_le_bytes(*number), u64::from_le_bytes(*from)));
                ParcelContent::OfClosed { run, writes: writes.collect() }
            }
            (_, parcel) => ParcelContent::Requests(parcel),
        }
    }

    pub(super) fn encode(self, term: Term) -> Message {
        let (first, run, writes, appendix) = match self {
            ParcelContent::Requests(parcel) => return Message::Parcel(Parcel { term, ..parcel }),
            ParcelContent::Accesses(all) => (0, 0, Vec::new(), Some(Appendix::Accesses(all))),
            ParcelContent::HealthReport { has_delay } => (1, has_delay.into(), Vec::new(), None),
            ParcelContent::PaddedProbe { number } => (2, number, vec![0; PADDING_BYTES], None),
            ParcelContent::PaddedEcho { number } => (3, number, vec![0; PADDING_BYTES], None),
            ParcelContent::FormerTime { ms } => (4, ms, Vec::new(), None),
            ParcelContent::Applied(index) => (5, index.0, Vec::new(), None),
            ParcelContent::OfClosed { run, writes } => {
                let numbers = writes.into_iter().flat_map(|(number, from)| [number, from]);
                (6, run, numbers.flat_map(u64::to_le_bytes).collect(), None)
            }
        };
        Message::Parcel(Parcel { term, run, first, items: Vec::new(), writes, appendix })
    }
}

/// Extra data in a parcel, for client-side caching and for users with restricted rights.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Appendix {
    /// To the leader: the ascending numbers of the parcel's requests whose replies may be cached.
    Tracked(Vec<u64>),
    /// From the leader: the keys that the scripts of such requests have used. Each request is identified by its run and
    /// its number.
    Accesses(Vec<(u64, u64, Accesses)>),
    /// To the leader, from log version 8 on: the same numbers as in `Tracked`, and the rights under which scripts must
    /// run.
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

/// The rights under which the scripts in a parcel must run. Each distinct set of rights is listed once, with the number
/// and the [label](Requester::label) of each request to which it applies.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Restrictions(Vec<(Rights, Vec<(u64, String)>)>);

impl Restrictions {
    /// Adds the request `number` if its user is restricted. Returns an estimate of the bytes that this adds to the
    /// parcel.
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
    /// A placeholder for a request that only needs a position in the log, such as a read that follows a write. Its
    /// arguments are not sent.
    Placeholder,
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

    /// The protocol of a write's reply; `None` if the request is not a write.
    pub(super) fn protocol(self) -> Option<Protocol> {
        match self {
            Item::Placeholder => None,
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
        for (meaning, first, run, padding) in [
            (ParcelContent::HealthReport { has_delay: false }, 1, 0, 0),
            (ParcelContent::HealthReport { has_delay: true }, 1, 1, 0),
            (ParcelContent::PaddedProbe { number: 77 }, 2, 77, 16_384),
            (ParcelContent::PaddedEcho { number: 77 }, 3, 77, 16_384),
        ] {
            let parcel = Parcel { term: Term(5), run, first, items: vec![], writes: vec![0; padding], appendix: None };
            assert_eq!(ParcelContent::of(parcel.clone()), meaning);
            let requests = Parcel { items: vec![Item::Placeholder], ..parcel.clone() };
            assert_eq!(ParcelContent::of(requests.clone()), ParcelContent::Requests(requests));
            assert_eq!(meaning.encode(Term(5)), Message::Parcel(parcel));
        }
    }

    #[test]
    fn accesses_are_the_appendix_of_an_empty_parcel() {
        let appendix = Some(Appendix::Accesses(Vec::new()));
        let parcel = Parcel { term: Term(5), run: 0, first: 0, items: vec![], writes: vec![], appendix };
        assert_eq!(ParcelContent::of(parcel.clone()), ParcelContent::Accesses(Vec::new()));
        assert_eq!(ParcelContent::Accesses(Vec::new()).encode(Term(5)), Message::Parcel(parcel));
    }

    #[test]
    fn later_messages_come_back_with_their_term_from_parcels_without_requests() {
        for content in [
            ParcelContent::FormerTime { ms: 77 },
            ParcelContent::Applied(Index(77)),
            ParcelContent::OfClosed { run: 9, writes: vec![(1, u64::MAX), (4, 2)] },
        ] {
            let Message::Parcel(parcel) = content.clone().encode(Term(5)) else { panic!("no parcel") };
            assert!(parcel.items.is_empty(), "earlier releases ignore only such a parcel");
            assert_eq!((parcel.term, ParcelContent::of(parcel)), (Term(5), content));
        }
    }

    #[test]
    fn each_restricted_request_keeps_its_label_and_rights() {
        let (mut restrictions, rights) = (Restrictions::default(), Arc::new(Rights::default()));
        assert_eq!(Appendix::for_leader(vec![], restrictions.clone()), None);
        assert_eq!(Appendix::for_leader(vec![4], restrictions.clone()), Some(Appendix::Tracked(vec![4])));
        for (number, label, rights) in [(1, "a", Some(&rights)), (2, "b", None), (3, "c", Some(&rights))] {
            restrictions.add(number, &Requester { label: label.to_owned(), rights: rights.cloned() });
        }
        let appendix = Appendix::for_leader(vec![4], restrictions.clone());
        assert_eq!(appendix, Some(Appendix::Restricted(vec![4], restrictions.clone())));
        let all = restrictions.by_number();
        let all = all.iter().map(|(number, it)| (*number, &*it.label, it.rights.as_ref()));
        assert_eq!(Vec::from_iter(all), [(1, "a", Some(&rights)), (3, "c", Some(&rights))]);
    }
}
