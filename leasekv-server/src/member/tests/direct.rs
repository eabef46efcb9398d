//! Connections that a test uses itself, instead of the random clients.

use std::time::Duration;

use super::client::request;
use super::cluster::to_member;
use super::scenarios::SECOND;
use super::world::{Plan, World};
use crate::member::ConnectionId;
use crate::member::forwarding::Availability;

/// A connection to the member with this index.
#[derive(Clone, Copy, Debug)]
pub(super) struct Direct(pub(super) usize, pub(super) ConnectionId);

/// Returns a cluster without faults, random clients or snapshots, whose standalone ports are open.
pub(super) fn quiet_world(seed: u64, plan: Plan) -> World {
    let mut world = World::new(seed, &Plan { has_faults: false, has_changes: true, ..plan });
    world.clients.is_idle = true;
    world.cluster.options.log_bytes = usize::MAX;
    let waited = world.wait_for("open ports", 5 * SECOND, |it| {
        (0..plan.members).all(|index| it.availability(index) == Some(Availability::Open))
    });
    assert_eq!(waited, Ok(()));
    world.run_for(SECOND / 5);
    world
}

impl World {
    pub(super) fn availability(&self, index: usize) -> Option<Availability> {
        self.cluster.nodes[index].member.as_ref().map(|member| member.availability())
    }

    /// Connects to the port of `--listen`.
    pub(super) fn connect(&mut self, index: usize) -> Direct {
        let connection = ConnectionId(self.cluster.next_number());
        self.cluster.direct.insert(connection, Vec::new());
        Direct(index, connection)
    }

    pub(super) fn connect_standalone(&mut self, index: usize) -> Direct {
        let client = self.connect(index);
        self.cluster.with_member(index, |member, _| member.open_standalone(client.1));
        client
    }

    /// Submits a request whose words are separated by spaces.
    pub(super) fn send(&mut self, Direct(index, connection): Direct, line: &str) {
        let words = request(&line.split(' ').collect::<Vec<_>>());
        self.cluster.with_member(index, |member, now| {
            let (request, args) = to_member(connection, false, &words, now);
            member.submit(request, &args);
        });
    }

    /// All replies on a connection so far.
    pub(super) fn replies(&self, client: Direct) -> &[String] {
        &self.cluster.direct[&client.1]
    }

    /// Runs until the direct connections have had `count` replies in all, and returns how long that has taken.
    pub(super) fn await_replies(&mut self, count: usize) -> Duration {
        let began = self.cluster.now;
        while self.cluster.direct.values().map(Vec::len).sum::<usize>() < count {
            self.run_for(Duration::from_millis(2));
            assert!(self.cluster.now < began + 30 * SECOND, "fewer than {count} replies have come");
        }
        self.cluster.now - began
    }
}
