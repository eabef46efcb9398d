//! Tests of a restarted member whose leader has other entries.

use crate::member::{Batch, Member, Options, Recovered};
use crate::redis::Keyspace;
use leasekv::consensus::message::{Append, SnapshotPart};
use leasekv::consensus::{Body, Entry, HardState, Incarnation, Index, LogId, Message, Payload, Restored, Term, Time};
use leasekv::id::Id;
use leasekv::stored::codec;

fn id((index, term): (u64, u64)) -> LogId {
    LogId { index: Index(index), term: Term(term) }
}

fn entries(terms: &[u64]) -> Vec<Entry<Batch>> {
    terms.iter().map(|term| Entry { term: Term(*term), payload: Payload::Noop }).collect()
}

/// A member in term 3, whose entries have the terms 1, 1, 3 and 3. It has stored the first three as committed.
fn restarted() -> Member {
    let (term, incarnation) = (Term(3), Incarnation(1));
    let hard_state =
        HardState { term, voted_for: None, incarnation, is_newcomer: false, peer_incarnations: Vec::new() };
    let consensus = Restored { hard_state, snapshot: None, entries: entries(&[1, 1, 3, 3]) };
    let recovered = Recovered { consensus, store: Keyspace::new(0), attachment: codec::write_index(Index(3)) };
    let addresses = (1..=3).map(|id| (Id(id), format!("host:{id}"))).collect();
    Member::start(Id(1), addresses, 0, Options::default(), Some(recovered), 0, Time::ZERO).expect("a valid state")
}

fn append(previous: (u64, u64), terms: &[u64]) -> Body<Batch> {
    Body::Append(Append {
        previous: id(previous),
        entries: entries(terms),
        commit: Index::ZERO,
        response_wanted: true,
        deferred: false,
        in_doubt: false,
        route: Vec::new(),
        receipts: Vec::new(),
        sent_at: Time::ZERO,
    })
}

fn snapshot(last: (u64, u64), term_starts: &[(u64, u64)]) -> Body<Batch> {
    Body::Snapshot(SnapshotPart {
        last: id(last),
        start: 0,
        end: 0,
        whole: Some(term_starts.iter().copied().map(id).collect()),
        configuration: None,
        in_doubt: false,
        items: Vec::new(),
        sent_at: Time::ZERO,
    })
}

#[test]
fn only_another_entry_at_a_committed_index_stops_a_member() {
    let mut other_write = append((2, 1), &[3]);
    if let Body::Append(append) = &mut other_write {
        append.entries[0].payload = Payload::Command(Batch { at_ms: 1, requests: [].into() });
    }
    for (what, term, body, diverges_at) in [
        ("an entry replaces a committed one", 4, append((1, 1), &[1, 4]), Some(3)),
        ("a second leader of the same term has another write", 3, other_write, Some(3)),
        ("a heartbeat names another committed entry", 4, append((3, 4), &[]), Some(3)),
        ("a longer snapshot lacks a committed entry", 4, snapshot((9, 4), &[(1, 1), (3, 4)]), Some(3)),
        ("a shorter snapshot does", 4, snapshot((2, 2), &[(1, 1), (2, 2)]), Some(2)),
        ("an entry replaces an uncommitted one", 4, append((2, 1), &[3, 4]), None),
        ("a snapshot does", 4, snapshot((9, 4), &[(1, 1), (3, 3), (4, 4)]), None),
        ("a snapshot has forgotten the term", 4, snapshot((9, 4), &[(8, 4)]), None),
        ("a deposed leader's entry arrives late", 2, append((2, 1), &[2]), None),
    ] {
        let mut member = restarted();
        member.receive(
            Time::ZERO,
            Id(2),
            Message { term: Term(term), leader: Id(2), incarnation: Incarnation(2), body },
        );
        assert_eq!(member.divergence, diverges_at.map(|index| (Id(2), Index(index))), "{what}");
        assert!(member.consensus().log().holds(id((3, 3))), "{what}");
    }
}
