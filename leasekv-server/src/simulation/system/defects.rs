//! Lasting faults of the network between members. They hit new connections, too.

use std::collections::BTreeSet;
use std::time::Duration;

use rand::RngExt;
use rand::rngs::Xoshiro256PlusPlus;

/// The most bytes that pass a way with a wrong MTU, and that are lost together.
const SEGMENT_BYTES: usize = 1_400;
/// How often in a second a bottleneck turns to another connection, at most.
const TURNS_A_SECOND: usize = 200;

/// A sending and a receiving machine.
pub(crate) type Route = (usize, usize);

/// A bandwidth that all connections on some routes share.
#[derive(Debug)]
struct Bottleneck {
    routes: BTreeSet<Route>,
    bytes_a_second: usize,
    free_at: Duration,
}

#[derive(Debug, Default)]
pub(crate) struct Defects {
    /// The routes that drop large packets. TCP then delivers nothing behind such a packet.
    pub(crate) wrong_mtu: BTreeSet<Route>,
    /// The routes that drop 30 % of the packets.
    pub(crate) lossy: BTreeSet<Route>,
    /// The machine at which only the connections that it has opened itself work.
    pub(crate) blocked_port: Option<usize>,
    bottlenecks: Vec<Bottleneck>,
}

impl Defects {
    pub(crate) fn narrow(&mut self, routes: BTreeSet<Route>, bytes_a_second: usize) {
        self.bottlenecks.push(Bottleneck { routes, bytes_a_second, free_at: Duration::ZERO });
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.wrong_mtu.is_empty() && self.lossy.is_empty() && self.blocked_port.is_none() && self.bottlenecks.is_empty()
    }

    /// Whether bytes on this route wait in their sender's buffer.
    pub(super) fn holds_back(&self, route: Route) -> bool {
        self.lossy.contains(&route) || self.bottlenecks.iter().any(|bottleneck| bottleneck.routes.contains(&route))
    }

    /// Of `bytes` that could arrive `at` some time, returns when how many do.
    pub(super) fn pace(&mut self, route: Route, mut at: Duration, mut bytes: usize) -> (Duration, usize) {
        if self.lossy.contains(&route) {
            bytes = bytes.min(SEGMENT_BYTES);
        }
        if let Some(bottleneck) = self.bottlenecks.iter_mut().find(|bottleneck| bottleneck.routes.contains(&route)) {
            bytes = bytes.min(SEGMENT_BYTES.max(bottleneck.bytes_a_second / TURNS_A_SECOND));
            at = at.max(bottleneck.free_at) + Duration::from_secs_f64(bytes as f64 / bottleneck.bytes_a_second as f64);
            bottleneck.free_at = at;
        }
        (at, bytes)
    }

    /// Whether a packet is lost. `acceptor` is the machine to which its connection was opened.
    pub(super) fn drops(&self, route: Route, acceptor: usize, bytes: usize, rng: &mut Xoshiro256PlusPlus) -> bool {
        self.blocked_port == Some(acceptor)
            || bytes > SEGMENT_BYTES && self.wrong_mtu.contains(&route)
            || self.lossy.contains(&route) && rng.random_bool(0.3)
    }
}
