//! Counters and durations for `/metrics` and `INFO`.

use std::time::Duration;

use prometheus_client::encoding::text::encode;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::Registry;

use super::connections::Connections;
use super::links::Links;
use super::node::Node;

/// The server's request count and latency histograms since startup.
#[derive(Debug)]
pub struct Metrics {
    /// The number of requests from clients.
    pub commands: u64,
    /// Seconds from the arrival of a write to its reply.
    writes: Histogram,
    /// Seconds from the arrival of a read to its reply.
    reads: Histogram,
    /// Seconds that each disk write took to become durable.
    syncs: Histogram,
}

impl Default for Metrics {
    fn default() -> Metrics {
        // The buckets range from 50 µs to 13 s.
        let histogram = || Histogram::new(exponential_buckets(50e-6, 2.0, 19));
        Metrics {
            commands: 0,
            writes: histogram(),
            reads: histogram(),
            syncs: histogram(),
        }
    }
}

impl Metrics {
    /// Records the time from a request to its reply.
    pub fn note_answer(&self, is_write: bool, latency: Duration) {
        let histogram = match is_write {
            true => &self.writes,
            false => &self.reads,
        };
        histogram.observe(latency.as_secs_f64());
    }

    /// Records how long a disk write took to become durable.
    pub fn note_sync(&self, latency: Duration) {
        self.syncs.observe(latency.as_secs_f64());
    }

    /// Returns all metrics in the text format of Prometheus.
    pub fn text(&self, node: &Node, connections: &Connections, links: &Links) -> String {
        let mut registry = Registry::with_prefix("leasekv");
        for (name, help, value) in self.gauges(node, connections, links) {
            registry.register(name, help, ConstGauge::new(value));
        }
        let histograms = [
            (
                "write_seconds",
                "Time from a write's arrival to its reply",
                &self.writes,
            ),
            (
                "read_seconds",
                "Time from a read's arrival to its reply",
                &self.reads,
            ),
            (
                "sync_seconds",
                "Time until something was durable on the disk",
                &self.syncs,
            ),
        ];
        for (name, help, histogram) in histograms {
            registry.register(name, help, histogram.clone());
        }
        let mut text = self.counters(connections);
        encode(&mut text, &registry).expect("a string takes anything");
        text
    }

    /// Formats the counters by hand, in the classic Prometheus text format. `prometheus_client` would write
    /// OpenMetrics, which omits the suffix `_total` in the `# TYPE` line.
    fn counters(&self, connections: &Connections) -> String {
        let counters = [
            (
                "connections_accepted",
                "Connections since the start",
                connections.total,
            ),
            (
                "commands_served",
                "Clients' requests since the start",
                self.commands,
            ),
        ];
        let lines = counters.map(|(name, help, value)| {
            let name = format!("leasekv_{name}_total");
            format!("# HELP {name} {help}.\n# TYPE {name} counter\n{name} {value}\n")
        });
        lines.concat()
    }

    /// Returns the name, the description and the present value of each gauge.
    #[rustfmt::skip]
    fn gauges(
        &self,
        node: &Node,
        connections: &Connections,
        links: &Links,
    ) -> Vec<(&'static str, &'static str, f64)> {
        let (member, consensus) = (&node.member, node.member.consensus());
        let (numbers, log) = (member.stats(), consensus.log());
        let lease = consensus.lease_left().unwrap_or_default();
        let age = node.staleness().map_or(f64::INFINITY, |age| age.as_secs_f64());
        let (open, waiting_for_members) = links.stats();
        let buffers: usize = connections.iter().map(|it| it.measured_usage.bytes()).sum();
        vec![
            ("leader", "1 if this member leads", f64::from(u8::from(node.leads()))),
            ("leader_known", "1 if a leader is known", f64::from(u8::from(node.claimed_leader().is_some()))),
            ("term", "The present term", consensus.term().0 as f64),
            ("lease_seconds", "The time for which reads may still be served without messages to other members", lease.as_secs_f64()),
            ("age_seconds", "How much older the keys here may be than the leader's", age),
            ("last_index", "The last entry of the log", log.last_index().0 as f64),
            ("commit_index", "The last entry that is known to be committed", log.commit_index().0 as f64),
            ("applied_index", "The last entry that is applied to the keys", numbers.applied.0 as f64),
            ("requests_waiting", "Requests that wait for the log", numbers.waiting as f64),
            ("requests_held", "Requests that wait for a leader", numbers.held as f64),
            ("writes_unsynced", "Writes that were passed to the disk and are not durable yet", node.directory.unsynced() as f64),
            ("links", "Open connections to other members", open as f64),
            ("link_bytes", "Bytes that wait to be sent to members", waiting_for_members as f64),
            ("clients", "Clients that are connected", connections.clients as f64),
            ("client_buffer_bytes", "Memory for the buffers of clients", buffers as f64),
            ("connections_accepted", "The same as connections_accepted_total", connections.total as f64),
            ("commands_served", "The same as commands_served_total", self.commands as f64),
            ("keys", "Keys", member.keyspace().len() as f64),
            ("keys_bytes", "Approximate memory for keys and values", member.keyspace().bytes() as f64),
        ]
    }
}
