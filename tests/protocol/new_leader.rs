//! What a follower must store and forget when it meets a leader.

use std::time::Duration;

use leasekv::consensus::image::StorageImage;
use leasekv::consensus::message::Append;
use leasekv::consensus::{Body, Consensus, Entry, Incarnation, Index, Message, Options, Payload, Storage, Term, Time};
use leasekv::id::Id;

use crate::machine::Word;

/// Lets `follower` receive one entry. Member N leads term N, and its clock shows `seconds`.
fn append(follower: &mut Consensus<Word>, leader: u16, seconds: u64, commit: u64) {
    let (term, leader) = (Term(leader.into()), Id(leader));
    let body = Body::Append(Append {
        previous: follower.log().last(),
        entries: vec![Entry { term, payload: Payload::Noop }],
        commit: Index(commit),
        response_wanted: true,
        deferred: false,
        in_doubt: false,
        route: Vec::new(),
        receipts: Vec::new(),
        sent_at: Time::ZERO + Duration::from_secs(seconds),
    });
    follower.receive(Time::ZERO, leader, Message { term, leader, incarnation: Incarnation(7), body });
}

/// The follower orders a leader's messages by their timestamps, but the clocks of two leaders are unrelated.
#[test]
fn a_follower_believes_the_commit_index_of_a_new_leader_whose_clock_is_behind_the_old_ones() {
    let mut follower = Consensus::new(Id(0), &[Id(1), Id(2)], Options::default(), 1, Time::ZERO);
    for (leader, seconds, commit, is_up_to_date) in [(1, 1_000, 1, true), (2, 5, 3, false), (2, 6, 3, true)] {
        append(&mut follower, leader, seconds, commit);
        assert_eq!(follower.is_up_to_date(), is_up_to_date, "at {seconds} s");
    }
}

/// Nothing else in the hard state changes then. A follower that restarted as a newcomer would refuse to vote.
#[test]
fn a_newcomer_stores_that_it_has_caught_up() {
    let options = Options { storage: Storage::Stable, ..Options::default() };
    let (mut follower, mut disk) =
        (Consensus::new(Id(0), &[Id(1), Id(2)], options, 1, Time::ZERO), StorageImage::default());
    for is_newcomer in [true, false] {
        append(&mut follower, 1, 1, 2);
        while let Some(write) = follower.take_write() {
            disk.store(&write);
            follower.on_durable(Time::ZERO, write.number);
        }
        assert_eq!(disk.hard_state().map(|state| state.is_newcomer), Some(is_newcomer));
    }
}
