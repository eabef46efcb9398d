//! Clients that arrive at fixed times, however slow the cluster is, and take the members in turn.
//!
//! In every condition, no value is changed, and no `READONLY` read misses a write that was acknowledged five seconds before.

use std::collections::BTreeSet;
use std::time::Duration;

use rand::RngExt;

use crate::simulation::SECOND;
use crate::simulation::clients::connection::{ConnectionId, is_refusal, request, words};
use crate::simulation::cluster::STANDALONE_PORT;
use crate::simulation::system::network::address;
use crate::simulation::system::{enter, with_network};
use crate::simulation::world::World;

/// The time between two writers.
const INTERVAL: Duration = Duration::from_millis(100);
/// The manual's bound for `READONLY`, and what a slow clock adds.
const MAX_AGE: Duration = Duration::from_millis(5_010);
const KEYS: usize = 7;

/// What a client or a probe can notice at a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Sign {
    /// The standalone port refuses connections.
    Refuses,
    Unready,
    /// A connection without a request was closed.
    ClosesIdle,
    /// The connection of a client that had arrived at this time was closed, or the client has lost patience.
    Fails(Duration),
}

pub(super) struct Visitors {
    /// The size of the largest value. With 0, nobody arrives.
    max_bytes: usize,
    patience: Duration,
    arrivals: usize,
    visits: Vec<ConnectionId>,
    /// An idle connection to each member.
    residents: Vec<Option<ConnectionId>>,
    /// The acknowledged values of the counter, with their times.
    counts: Vec<(Duration, u64)>,
}

pub(super) fn is_open(index: usize) -> bool {
    with_network(|network| network.is_listening(address(index, STANDALONE_PORT)))
}

impl Visitors {
    pub(super) fn new(world: &mut World, max_bytes: usize, patience: Duration) -> Visitors {
        let members = 0..world.cluster.machines.len();
        let residents = members.map(|index| is_open(index).then(|| world.connect_standalone(index))).collect();
        Visitors { max_bytes, patience, arrivals: 0, visits: Vec::new(), residents, counts: Vec::new() }
    }

    pub(super) fn written_at(&self) -> Duration {
        self.counts.last().map_or(Duration::ZERO, |(at, _)| *at)
    }

    /// Plays one interval. Returns what is to be noticed at which member.
    pub(super) fn step(&mut self, world: &mut World) -> Result<BTreeSet<(usize, Sign)>, String> {
        if self.max_bytes > 0 {
            self.arrive(world);
        }
        world.run_until(world.cluster.now + INTERVAL);
        let mut signs = self.probe(world);
        for visit in std::mem::take(&mut self.visits) {
            let connection = &world.cluster.connections[visit];
            if !connection.is_waiting() {
                self.check_replies(world, visit).unwrap_or_else(|what| world.cluster.blame(visit, what));
            } else if !connection.has_ended && world.cluster.now - connection.opened_at < self.patience {
                self.visits.push(visit);
                continue;
            } else if !connection.is_readonly {
                signs.insert((connection.member, Sign::Fails(connection.opened_at)));
            }
            world.cluster.close(visit);
        }
        world.cluster.violation.clone().map_or(Ok(signs), Err)
    }

    /// Plays a second without a fault.
    pub(super) fn warm_up(&mut self, world: &mut World) -> Result<(), String> {
        (0..SECOND.as_millis() / INTERVAL.as_millis()).try_for_each(|_| self.step(world).map(drop))
    }

    fn arrive(&mut self, world: &mut World) {
        self.arrivals += 1;
        let (members, key) = (self.residents.len(), format!("value:{}", self.arrivals % KEYS));
        // A balancer passes a client on if a member refuses it.
        if let Some(index) = (0..members).map(|step| (self.arrivals + step) % members).find(|index| is_open(*index)) {
            let value = "v".repeat(world.cluster.rng.random_range(1..=self.max_bytes));
            let writer = world.connect_standalone(index);
            world.send_all(writer, &[request(&["SET", &key, &value, "GET"]), words("INCR count"), words("GET count")]);
            self.visits.push(writer);
        }
        let reader = world.connect(self.arrivals % members);
        world.send_all(reader, &[words("READONLY"), request(&["GET", &key]), words("GET count")]);
        self.visits.push(reader);
    }

    fn probe(&mut self, world: &World) -> BTreeSet<(usize, Sign)> {
        let mut signs = BTreeSet::new();
        for (index, machine) in world.cluster.machines.iter().enumerate() {
            let (Some(process), Some(node)) = (&machine.process, machine.node()) else { continue };
            // A probe waits for the end of a long turn.
            let answers = process.busy_until < world.cluster.now + INTERVAL;
            let is_unready = answers && enter(machine.host, || node.problem()).0.is_some();
            let closed = self.residents[index].take_if(|resident| world.cluster.connections[*resident].has_ended);
            signs.extend(is_unready.then_some((index, Sign::Unready)));
            signs.extend((!is_open(index)).then_some((index, Sign::Refuses)));
            signs.extend(closed.map(|_| (index, Sign::ClosesIdle)));
        }
        signs
    }

    fn check_replies(&mut self, world: &World, visit: ConnectionId) -> Result<(), String> {
        let (connection, replies) = (&world.cluster.connections[visit], world.replies(visit));
        if connection.is_readonly && replies.iter().any(|reply| is_refusal(reply.as_bytes())) {
            return Ok(());
        }
        let content = |position: usize| replies[position].split_once("\r\n").map_or("", |(_, rest)| rest.trim_end());
        let value = content(usize::from(connection.is_readonly));
        if replies.iter().any(|reply| reply.starts_with('-')) || value != "v".repeat(value.len()) {
            return Err("a client gets an error, or a value that nobody has written".to_owned());
        }
        let count = content(2).parse().unwrap_or(0);
        if !connection.is_readonly {
            self.counts.push((world.cluster.now, count));
            return Ok(());
        }
        match self.counts.iter().find(|(at, written)| *written > count && *at + MAX_AGE < connection.opened_at) {
            Some((at, _)) => Err(format!("READONLY misses a write that was acknowledged by {at:?}")),
            None => Ok(()),
        }
    }
}
