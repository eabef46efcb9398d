//! Connections that a test uses itself, instead of the random clients.

use std::time::Duration;

use super::connection::{ConnectionId, Manner, Owner, Port, Request, words};
use crate::member::forwarding::Availability;
use crate::simulation::SECOND;
use crate::simulation::world::{Plan, World};

/// Returns a cluster without faults, random clients or snapshots, whose standalone ports are open.
pub(crate) fn quiet_world(seed: u64, plan: Plan) -> World {
    let mut world = World::new(seed, &Plan { has_faults: false, has_changes: true, keeps_log: true, ..plan });
    world.settle_down();
    world
}

impl World {
    /// Silences the random clients of a new world, and waits until its standalone ports are open.
    pub(crate) fn settle_down(&mut self) {
        self.clients.is_idle = true;
        let waited = self.wait_for("open ports", 5 * SECOND, |it| {
            (0..it.cluster.machines.len()).all(|index| it.availability(index) == Some(Availability::Open))
        });
        assert_eq!(waited, Ok(()));
        self.run_for(SECOND / 5);
    }

    pub(crate) fn availability(&self, index: usize) -> Option<Availability> {
        self.cluster.machines[index].member().map(|member| member.availability())
    }

    /// Connects to the cluster port.
    pub(crate) fn connect(&mut self, index: usize) -> ConnectionId {
        self.cluster.connect(Owner::Test, index, Port::Listen)
    }

    pub(crate) fn connect_standalone(&mut self, index: usize) -> ConnectionId {
        self.cluster.connect(Owner::Test, index, Port::Standalone)
    }

    /// Sends a request whose words are separated by spaces.
    pub(crate) fn send(&mut self, client: ConnectionId, line: &str) {
        self.send_all(client, &[words(line)]);
    }

    pub(crate) fn send_all(&mut self, client: ConnectionId, requests: &[Request]) {
        self.cluster.send(client, requests, Manner::Whole);
    }

    /// All replies on a connection so far. Its end is "closed".
    pub(crate) fn replies(&self, client: ConnectionId) -> Vec<String> {
        let connection = &self.cluster.connections[client];
        let replies = connection.replies.iter().map(|it| String::from_utf8_lossy(it).into_owned());
        replies.chain(connection.has_ended.then(|| "closed".to_owned())).collect()
    }

    /// Runs until the test's connections have had `count` replies in all, and returns how long that has taken.
    pub(crate) fn await_replies(&mut self, count: usize) -> Duration {
        let began = self.cluster.now;
        let replies = |world: &World| -> usize {
            let own = world.cluster.connections.all().iter().filter(|it| it.owner == Owner::Test);
            own.map(|it| it.replies.len()).sum()
        };
        while replies(self) < count {
            self.run_for(Duration::from_millis(2));
            assert!(self.cluster.now < began + 30 * SECOND, "fewer than {count} replies have come");
        }
        self.cluster.now - began
    }
}
