//! The messages that members exchange in addition to Raft's, mainly for [forwarding](super::forwarding) requests to the
//! leader.
//!
//! The glossary in `docs/code/server.md` defines the terms.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::clients::Claim;
use super::clients::tracking::Accesses;
use crate::redis::Protocol;
use crate::redis::channels::Topic;
use crate::redis::encoding::{self, Decoded};
use crate::redis::rights::{MAX_LINE_BYTES, Requester, Rights};
use leasekv::consensus::{Index, LogId, Term, bytes};
use leasekv::id::Id;

/// The size of a padded probe or echo. It exceeds a jumbo frame, so it needs full-size packets with any usual MTU.
const PADDING_BYTES: usize = 16 << 10;

/// A message between members that is not part of Raft. Any message may be lost, but a link does not reorder them.
///
/// The variants that serde skips are encoded as parcels without requests.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Message {
    /// To the leader: requests for the log.
    Parcel(Parcel),
    /// To the leader: the sender has sent `sent` requests in this run. The leader responds if some are missing.
    Probe { run: u64, sent: u64 },
    /// From the leader, after a probe: the requests of this run from number `from` on have not arrived.
    Resend { run: u64, from: u64 },
    /// To the leader: a ReadIndex request. The sender numbers its reads and its ReadIndex requests from one counter, so
    /// this request covers all reads whose number is below `serial`. It may be sent only to the leader of the sender's
    /// current term, because the receiver counts it as the sender's confirmation of its leadership.
    Question { serial: u64 },
    /// From the leader: the ReadIndex response, sent once it has confirmed that it still led when the reads arrived.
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
    /// From the leader: the keys that the scripts of tracked requests have used. Each request is
    /// identified by its run and its number.
    #[serde(skip)]
    Accesses { term: Term, all: Vec<(u64, u64, Accesses)> },
    /// To the other followers: a health report, which says that the sender is serving its clients. `has_delay` means
    /// that it sees queueing delay on its link to the leader. See `health`.
    #[serde(skip)]
    HealthReport { term: Term, has_delay: bool },
    /// To the leader: a probe that is padded, so that it needs full-size packets.
    #[serde(skip)]
    PaddedProbe { term: Term, number: u64 },
    /// From the leader: the echo of such a probe, with the same padding.
    #[serde(skip)]
    PaddedEcho { term: Term, number: u64 },
    /// To any peer, as the first message on a new link: the sender's estimate of the clock by which keys expire,
    /// extrapolated from the earlier `term`. A peer measures by that clock how long its process was frozen. An election
    /// can set the clock back, so a peer that was frozen during the election needs this value. See
    /// `forwarding/freezes.rs`.
    #[serde(skip)]
    FormerTime { term: Term, ms: u64 },
    /// To any peer, once on each link, and to the leader after its `Survey`: the last entry that the sender has
    /// applied.
    #[serde(skip)]
    Applied(Index),
    /// To the leader: the writes in this run that come from closed connections, from each connection's first script or
    /// write in `given_up` on. Each has its number and its connection, and the numbers ascend. `given_up` has the numbers
    /// of those whose clients have timed out.
    #[serde(skip)]
    OfClosed { run: u64, writes: Vec<(u64, u64)>, given_up: Vec<u64> },
}

/// Forwarded requests with consecutive numbers. The sender counts from 0 in each *run*, and `run` is that run's ID.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Parcel {
    /// The only term in which these requests may enter the log.
    pub(crate) term: Term,
    pub(crate) run: u64,
    /// The number of the first request.
    pub(crate) first: u64,
    pub(crate) items: Vec<Item>,
    /// The encoded arguments of the writes.
    #[serde(with = "bytes")]
    pub(crate) writes: Vec<u8>,
    /// The ascending numbers of the requests whose replies may be cached.
    #[serde(skip)]
    pub(crate) tracked: Vec<u64>,
    #[serde(skip)]
    pub(crate) restrictions: Restrictions,
}

/// What follows an encoded parcel, if anything does.
#[derive(Serialize, Deserialize)]
enum Appendix<'a> {
    Tracked(Cow<'a, [u64]>),
    Accesses(Cow<'a, [(u64, u64, Accesses)]>),
    Restricted(Cow<'a, [u64]>, Cow<'a, Restrictions>),
}

impl Message {
    /// Appends the message to `to`.
    ///
    /// A member closes the connection at an unknown variant, but ignores a parcel without requests. So the later
    /// variants travel as such parcels: `first` selects the variant, and `run` holds its value.
    pub(crate) fn encode(&self, to: &mut Vec<u8>) {
        let empty =
            |term, first, run, writes| Message::Parcel(Parcel { term, run, first, writes, ..Parcel::default() });
        let carrier = match *self {
            Message::Accesses { term, .. } => &empty(term, 0, 0, Vec::new()),
            Message::HealthReport { term, has_delay } => &empty(term, 1, has_delay.into(), Vec::new()),
            Message::PaddedProbe { term, number } => &empty(term, 2, number, vec![0; PADDING_BYTES]),
            Message::PaddedEcho { term, number } => &empty(term, 3, number, vec![0; PADDING_BYTES]),
            Message::FormerTime { term, ms } => &empty(term, 4, ms, Vec::new()),
            Message::Applied(index) => &empty(Term(0), 5, index.0, Vec::new()),
            Message::OfClosed { run, ref writes, .. } => {
                let numbers = writes.iter().flat_map(|&(number, from)| [number, from]);
                &empty(Term(0), 6, run, numbers.flat_map(u64::to_le_bytes).collect())
            }
            _ => self,
        };
        let appendix = match self {
            Message::Accesses { all, .. } => Appendix::Accesses(all.into()),
            Message::Parcel(Parcel { tracked, restrictions, .. }) if !restrictions.0.is_empty() => {
                Appendix::Restricted(tracked.into(), Cow::Borrowed(restrictions))
            }
            Message::Parcel(Parcel { tracked, .. }) if !tracked.is_empty() => Appendix::Tracked(tracked.into()),
            Message::OfClosed { given_up, .. } if !given_up.is_empty() => Appendix::Tracked(given_up.into()),
            _ => return encoding::append(carrier, to),
        };
        encoding::append(&(carrier, appendix), to);
    }

    /// The reverse of [`encode`](Self::encode).
    pub(crate) fn decode(bytes: &[u8]) -> Decoded<Message> {
        let (mut parcel, rest) = match postcard::take_from_bytes(bytes)? {
            (Message::Parcel(parcel), rest) => (parcel, rest),
            (message, _) => return Ok(message),
        };
        let Parcel { term, run, first, .. } = parcel;
        match (!rest.is_empty()).then(|| postcard::from_bytes(rest)).transpose()? {
            Some(Appendix::Accesses(all)) => return Ok(Message::Accesses { term, all: all.into_owned() }),
            Some(Appendix::Tracked(tracked)) => parcel.tracked = tracked.into_owned(),
            Some(Appendix::Restricted(tracked, restrictions)) => {
                (parcel.tracked, parcel.restrictions) = (tracked.into_owned(), restrictions.into_owned());
            }
            None => {}
        }
        Ok(match (parcel.items.is_empty(), first) {
            (true, 1) => Message::HealthReport { term, has_delay: run != 0 },
            (true, 2) => Message::PaddedProbe { term, number: run },
            (true, 3) => Message::PaddedEcho { term, number: run },
            (true, 4) => Message::FormerTime { term, ms: run },
            (true, 5) => Message::Applied(Index(run)),
            (true, 6) => {
                let pairs = parcel.writes.as_chunks().0.as_chunks().0.iter();
                let writes = pairs.map(|[number, from]| (u64::from_le_bytes(*number), u64::from_le_bytes(*from)));
                Message::OfClosed { run, writes: writes.collect(), given_up: parcel.tracked }
            }
            _ => Message::Parcel(parcel),
        })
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
pub(crate) enum Item {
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
    fn messages_that_0_11_0_lacks_are_parcels_without_requests_which_it_ignores() -> Decoded<()> {
        let closed = |given_up| Message::OfClosed { run: 9, writes: vec![(1, u64::MAX), (4, 2)], given_up };
        for message in [Message::Applied(Index(77)), closed(vec![]), closed(vec![4])] {
            let mut bytes = Vec::new();
            message.encode(&mut bytes);
            assert!(matches!(postcard::from_bytes(&bytes)?, Message::Parcel(parcel) if parcel.items.is_empty()));
            assert_eq!(Message::decode(&bytes)?, message);
        }
        Ok(())
    }

    #[test]
    fn each_restricted_request_keeps_its_label_and_rights() {
        let (mut restrictions, rights) = (Restrictions::default(), Arc::new(Rights::default()));
        for (number, label, rights) in [(1, "a", Some(&rights)), (2, "b", None), (3, "c", Some(&rights))] {
            restrictions.add(number, &Requester { label: label.to_owned(), rights: rights.cloned() });
        }
        let all = restrictions.by_number();
        let all = all.iter().map(|(number, it)| (*number, &*it.label, it.rights.as_ref()));
        assert_eq!(Vec::from_iter(all), [(1, "a", Some(&rights)), (3, "c", Some(&rights))]);
    }
}
