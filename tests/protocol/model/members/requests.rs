//! Adds a ReadIndex request to the searches of `members.rs`. Any replica may send it, also the leader or a learner.
//!
//! The request may be delayed for any time. So its arrival is no step: each later state is checked for what would happen if
//! it arrived then. A request that waits for a round is like a read at the leader, which `reads.rs` covers.

use leasekv::consensus::{Consensus, Index, ReadIndexRequest};
use leasekv::id::Id;
use stateright::Property;

use super::{Budget, Cluster, FAULTS, Put, Scene, Search, TICK, check};
use crate::model::assert_on_page;

const ANSWER_IS_FRESH: &str = "the answer covers all that was committed before the asker's read";
const OTHER_READ_IS_FRESH: &str = "a request confirms no stale read at the leader";

#[derive(Clone, Copy, Debug, Hash)]
pub(super) struct Request {
    asker: Id,
    leader: Id,
    /// The last index that was committed when the read arrived at the asker.
    committed: Index,
}

impl Cluster {
    fn last_committed(&self) -> Index {
        Index(self.committed.len() as u64)
    }

    /// The request that `asker` sends for a read that arrives now; `None` if it knows no leader.
    pub(super) fn request_of(&self, asker: Id) -> Option<Request> {
        let leader = self.replicas[usize::from(asker.0)].consensus.leader()?;
        Some(Request { asker, leader, committed: self.last_committed() })
    }

    /// Lets the request arrive at a copy of its receiver in the next tick. Returns both if it is answered at once.
    fn answered_request(&self) -> Option<(Request, Consensus<Put>)> {
        let request = self.request?;
        let [asker, leader] = [request.asker, request.leader].map(|id| &self.replicas[usize::from(id.0)].consensus);
        let (mut leader, arrived_at) = (leader.clone(), self.now + TICK);
        leader.set_clock(arrived_at);
        let arrived = ReadIndexRequest { asker: request.asker, incarnation: Some(asker.incarnation()), arrived_at };
        leader.confirm_request(arrived).then_some((request, leader))
    }
}

pub(super) fn properties() -> [Property<Search>; 3] {
    [
        Property::always(ANSWER_IS_FRESH, |_, cluster: &Cluster| {
            cluster.answered_request().is_none_or(|(request, leader)| leader.log().commit_index() >= request.committed)
        }),
        // The leader's own read arrives now, just before the request.
        Property::always(OTHER_READ_IS_FRESH, |_, cluster: &Cluster| {
            cluster.answered_request().is_none_or(|(_, leader)| {
                !leader.has_confirmed(cluster.now) || leader.log().commit_index() >= cluster.last_committed()
            })
        }),
        Property::sometimes("a deposed leader answers a request that was sent in time", |_, cluster: &Cluster| {
            cluster.answered_request().is_some_and(|(_, leader)| leader.log().commit_index() < cluster.last_committed())
        }),
    ]
}

const ASKING: Budget = Budget { crashes: 0, lost_receipts: 0, requests: 1, ..FAULTS };

#[test]
fn requests_are_safe() {
    assert_on_page("requests", &format!("| {} |", check(Scene::Fixed, Budget { crashes: 1, ..ASKING })));
}

#[test]
fn requests_are_safe_while_members_change() {
    assert_on_page("requests and changes", &format!("| {} |", check(Scene::RemoveFirst, ASKING)));
}

#[test]
#[ignore = "slow"]
fn requests_are_safe_within_wider_bounds() {
    let (four, contest) = (check(Scene::AddFirst, ASKING), check(Scene::Fixed, Budget { campaigns: 2, ..ASKING }));
    assert_on_page("requests, wider", &format!("| {four}; {contest} |"));
}
