//! Tests which ReadIndex requests the leader answers without a round.

use super::machines::upgraded_cluster;
use crate::member::Member;
use crate::member::forwarding::Message;
use leasekv::consensus::Incarnation;
use leasekv::id::Id;

fn answers_at_once(leader: &mut Member, asker: Id, serial: u64) -> bool {
    let now = leader.core.now();
    leader.receive_forwarded(now, asker, Message::Question { serial });
    leader.advance_timed(|| now, 0);
    leader
        .take_forwarded()
        .any(|(to, it)| to == asker && matches!(it, Message::Answer { serial: s, .. } if s == serial))
}

#[test]
fn a_request_counts_only_after_a_raft_message_of_the_known_incarnation_on_its_connection() {
    let mut machines = upgraded_cluster(3);
    let position = machines.leader();
    let (asker, mut messages) = (Id((position as u16 + 1) % 3), Vec::new());
    machines.member_mut(usize::from(asker.0)).consensus().keep_alives(|it| messages.push(it.message));
    let (leader, known) = (machines.member_mut(position), messages.remove(0));
    let emptied = leasekv::consensus::Message { incarnation: Incarnation(known.incarnation.0 ^ 1), ..known.clone() };
    leader.set_quorum_reads(true);
    assert!(answers_at_once(leader, asker, 1));
    for (serial, first_message, is_answered) in [(2, None, false), (3, Some(emptied), false), (4, Some(known), true)] {
        leader.note_peer_connected(asker);
        first_message.into_iter().for_each(|it| leader.receive(leader.core.now(), asker, it));
        assert_eq!(answers_at_once(leader, asker, serial), is_answered, "request {serial}");
    }
}
