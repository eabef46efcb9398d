//! Counters and durations for `/metrics` and `INFO`.
//!
//! The *history* consists of old snapshots and log files, which are kept for point-in-time recovery.

use std::cell::{Cell, RefCell};
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use prometheus_client::encoding::text::encode;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::{ConstGauge, Gauge};
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::Registry;

use super::connections::Connections;
use super::delays::{Delays, Event};
use crate::redis::keyspace::clock::LATEST_VERSION;
use crate::redis::rights::Users;
use crate::server::process::links::Links;
use crate::server::process::node::Node;
use crate::server::process::system;
use crate::server::process::tls::Tls;
use crate::server::process::{logging, machine};
use leasekv::consensus::Time;
use leasekv::id::Id;

/// A gauge with a value for each member.
type ByMember = Family<[(&'static str, String); 1], Gauge<f64, AtomicU64>>;

/// The connection and traffic counters that `INFO` shows, and `CONFIG RESETSTAT` resets. The keyspace has a separate
/// type of the same name for the per-command statistics.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Statistics {
    pub connections: u64,
    pub commands: u64,
    pub rejected_connections: u64,
    pub input_bytes: u64,
    pub output_bytes: u64,
}

impl Statistics {
    fn since(self, earlier: Statistics) -> Statistics {
        Statistics {
            connections: self.connections - earlier.connections,
            commands: self.commands - earlier.commands,
            rejected_connections: self.rejected_connections - earlier.rejected_connections,
            input_bytes: self.input_bytes - earlier.input_bytes,
            output_bytes: self.output_bytes - earlier.output_bytes,
        }
    }
}

/// How far a follower is behind its leader.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Lag {
    pub member: Id,
    /// The number of committed entries that the follower has not acknowledged.
    pub entries: u64,
    /// The age of the oldest such entry. This is an underestimate if the leader no longer has that entry in its log.
    pub time: Duration,
}

/// The lag of each other member. Empty unless this member is the leader.
pub(crate) fn follower_lags(node: &Node) -> Vec<Lag> {
    let (consensus, now) = (node.member.consensus(), node.now());
    let log = consensus.log();
    let lags = consensus.match_indices().map(|(member, matched)| {
        let entries = log.commit_index().0.saturating_sub(matched.0);
        let since = log.held_since(matched.next()).filter(|_| entries > 0);
        Lag { member, entries, time: since.map_or(Duration::ZERO, |since| now.since(since)) }
    });
    lags.collect()
}

/// The numbers of voters and of learners, as far as this member knows.
pub(crate) fn voters_and_learners(node: &Node) -> (usize, usize) {
    let members = node.member.members();
    let all = members.peers().iter().copied().chain([members.own_id()]);
    let learners = all.filter(|id| members.contains(*id) && !members.is_voter(*id));
    (members.voters().len(), learners.count())
}

/// The server's counters and latency histograms since startup, and the other state that `/metrics` and `INFO` report,
/// such as the TLS certificate and failed reloads.
#[derive(Debug)]
pub(crate) struct Metrics {
    /// The number of requests from clients.
    pub commands: u64,
    /// The connections that were refused because there were too many.
    pub rejected_connections: u64,
    /// The frames with a wrong checksum, on connections that other members have opened.
    pub(crate) damaged_frames: u64,
    /// The value of `--max-clients`, reduced if the limit on open files is too low for it.
    pub(crate) max_clients: usize,
    pub(crate) tls: Option<Tls>,
    /// The names of the files whose last reload failed or is hanging.
    pub(crate) failed_reloads: Vec<String>,
    /// Whether the last reload has refused well-formed TLS files, because other members would refuse the certificate.
    pub(crate) has_refused_certificate: bool,
    /// The total size of the clients' requests, in bytes.
    pub input_bytes: u64,
    pub output_bytes: u64,
    /// A random ID for this process, which `INFO` shows as `run_id`.
    pub run_id: [u8; 20],
    pub delays: RefCell<Delays>,
    /// The peak memory use of the keyspace, in bytes. It is sampled at the end of each iteration of the event loop.
    pub peak_bytes: Cell<usize>,
    /// The keyspace's count of expired keys at the start, or at the last `CONFIG RESETSTAT`.
    expired_at_reset: Cell<u64>,
    /// The counters at the last two [ticks](Self::note_tick), the earlier one first.
    at_ticks: [(Time, Statistics); 2],
    /// The counters at the last `CONFIG RESETSTAT`. `INFO` subtracts these values. The counters themselves are never
    /// reset, because Prometheus expects them only to increase.
    at_reset: Cell<Statistics>,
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
            rejected_connections: 0,
            damaged_frames: 0,
            max_clients: 0,
            tls: None,
            failed_reloads: Vec::new(),
            has_refused_certificate: false,
            input_bytes: 0,
            output_bytes: 0,
            run_id: system::random(),
            delays: RefCell::default(),
            peak_bytes: Cell::new(0),
            expired_at_reset: Cell::new(0),
            at_ticks: [(Time::ZERO, Statistics::default()); 2],
            at_reset: Cell::default(),
            writes: histogram(),
            reads: histogram(),
            syncs: histogram(),
        }
    }
}

impl Metrics {
    /// The counters since the start, or since they were reset.
    pub(crate) fn statistics(&self, connections: &Connections) -> Statistics {
        self.totals(connections).since(self.at_reset.get())
    }

    fn totals(&self, connections: &Connections) -> Statistics {
        let Metrics { commands, rejected_connections, input_bytes, output_bytes, .. } = *self;
        Statistics { connections: connections.total, commands, rejected_connections, input_bytes, output_bytes }
    }

    /// Samples the counters for [`recent`](Self::recent). Call this about once a second.
    pub(crate) fn note_tick(&mut self, connections: &Connections, now: Time) {
        self.at_ticks = [self.at_ticks[1], (now, self.totals(connections))];
    }

    /// Returns how much the counters have grown in the last one to two seconds, and the exact length of that interval.
    pub(crate) fn recent(&self, connections: &Connections, now: Time) -> (Statistics, Duration) {
        let (at, totals) = self.at_ticks[0];
        (self.totals(connections).since(totals), now.since(at))
    }

    /// The number of keys that have expired since startup, or since the last `CONFIG RESETSTAT`.
    pub(crate) fn expired_keys(&self, node: &Node) -> u64 {
        node.member.keyspace().expired_keys().saturating_sub(self.expired_at_reset.get())
    }

    /// Records a delay for `LATENCY`.
    pub(crate) fn note_delay(&self, event: Event, delay: Duration) {
        self.delays.borrow_mut().note(event, delay, || machine::unix_time().as_secs());
    }

    /// Runs `CONFIG RESETSTAT`.
    pub(crate) fn reset_all(&self, node: &Node, connections: &Connections) {
        let keyspace = node.member.keyspace();
        self.reset_statistics(connections);
        self.expired_at_reset.set(keyspace.expired_keys());
        self.peak_bytes.set(keyspace.used_memory());
        keyspace.statistics().reset();
    }

    /// Resets the [`statistics`](Self::statistics) to zero.
    pub(crate) fn reset_statistics(&self, connections: &Connections) {
        self.at_reset.set(self.totals(connections));
    }

    /// Records the time from a request to its reply.
    pub(crate) fn note_answer(&self, is_write: bool, latency: Duration) {
        let histogram = match is_write {
            true => &self.writes,
            false => &self.reads,
        };
        histogram.observe(latency.as_secs_f64());
    }

    /// Records how long a disk write took to become durable.
    pub(crate) fn note_sync(&self, latency: Duration) {
        self.syncs.observe(latency.as_secs_f64());
        self.note_delay(Event::Sync, latency);
    }

    /// The seconds until the certificate [expires](Tls::expires_at); negative if it has expired, and `None` without
    /// TLS.
    pub(super) fn certificate_expiry_seconds(&self) -> Option<i64> {
        Some(self.tls.as_ref()?.expires_at()?.saturating_sub_unsigned(machine::unix_time().as_secs()))
    }

    /// Returns all metrics in the text format of Prometheus.
    pub(crate) fn text(&self, node: &Node, connections: &Connections, links: &Links) -> String {
        let mut registry = Registry::with_prefix("leasekv");
        for (name, help, value) in self.gauges(node, connections, links) {
            registry.register(name, help, ConstGauge::new(value));
        }
        let release = [("version".into(), env!("CARGO_PKG_VERSION").into())];
        let with_release = registry.sub_registry_with_labels(release.into_iter());
        with_release.register("build_info", "Always 1, with this member's release as a label", ConstGauge::new(1));
        let [entries, seconds] = [(); 2].map(|()| ByMember::default());
        for lag in follower_lags(node) {
            let label = [("member", lag.member.to_string())];
            entries.get_or_create(&label).set(lag.entries as f64);
            seconds.get_or_create(&label).set(lag.time.as_secs_f64());
        }
        let help = "At the leader: the committed entries that a member has not confirmed";
        registry.register("follower_lag_entries", help, entries);
        let help = "At the leader: the age of the oldest committed entry that a member has not confirmed";
        registry.register("follower_lag_seconds", help, seconds);
        let histograms = [
            ("write_seconds", "Time from a write's arrival to its reply", &self.writes),
            ("read_seconds", "Time from a read's arrival to its reply", &self.reads),
            ("sync_seconds", "Time until a write was durable on disk", &self.syncs),
        ];
        for (name, help, histogram) in histograms {
            registry.register(name, help, histogram.clone());
        }
        let mut text = self.counters(node, connections, links);
        encode(&mut text, &registry).expect("writing to a string cannot fail");
        text
    }

    /// Formats the counters by hand, in the classic Prometheus text format. `prometheus_client` would write
    /// OpenMetrics, which omits the suffix `_total` in the `# TYPE` line.
    fn counters(&self, node: &Node, connections: &Connections, links: &Links) -> String {
        let audit = node.member.keyspace().statistics().audit();
        let counters = [
            ("connections_accepted", "Connections since the start", connections.total),
            (
                "connections_rejected",
                "Connections that were refused because of --max-clients",
                self.rejected_connections,
            ),
            ("commands_served", "Clients' requests since the start", self.commands),
            ("logins_failed", "Logins with a wrong user or password", audit.failed_logins),
            (
                "commands_denied",
                "Commands that their user had no right to",
                audit.denied_commands + audit.denied_keys + audit.denied_channels,
            ),
            ("commits_slow", "Commits that took a second or more, timed one at a time", node.member.slow_commits()),
            ("frames_damaged", "Frames from members with a wrong checksum", self.damaged_frames + links.damaged_frames),
            ("log_lines_dropped", "Lines of the log that stderr has not taken", logging::dropped_lines()),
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
        let buffers: usize = connections.iter().map(|connection| connection.measured_usage.bytes()).sum();
        let ((voters, learners), space) = (voters_and_learners(node), &node.directory.space);
        let resident = machine::resident_bytes().map_or(f64::NAN, |bytes| bytes as f64);
        let expiry = self.certificate_expiry_seconds().map_or(f64::INFINITY, |seconds| seconds as f64);
        vec![
            ("leader", "1 if this member leads", f64::from(u8::from(node.leads()))),
            ("leader_known", "1 if a leader is known", f64::from(u8::from(node.claimed_leader().is_some()))),
            ("term", "The current term", consensus.term().0 as f64),
            ("lease_seconds", "The time for which reads may still be served without messages to other members", lease.as_secs_f64()),
            ("age_seconds", "How much older the keys here may be than the leader's", age),
            ("last_index", "The last entry of the log", log.last_index().0 as f64),
            ("commit_index", "The last entry that is known to be committed", log.commit_index().0 as f64),
            ("commit_wait_seconds", "At the leader: the age of the oldest entry that is not committed", member.commit_wait(node.now()).as_secs_f64()),
            ("applied_index", "The last entry that is applied to the keys", numbers.applied.0 as f64),
            ("requests_waiting", "Requests that wait for the log, or for a majority to confirm the leader", numbers.waiting as f64),
            ("requests_held", "Requests that wait for a leader", numbers.held as f64),
            ("writes_unsynced", "Writes that were passed to the disk and are not durable yet", node.directory.unsynced() as f64),
            ("sync_wait_seconds", "The time for which writes have waited without the disk completing one", node.sync_wait(node.now()).as_secs_f64()),
            ("links", "Open connections to other members", open as f64),
            ("link_bytes", "Bytes that wait to be sent to members", waiting_for_members as f64),
            ("clients", "Clients that are connected", connections.clients as f64),
            ("max_clients", "The value of --max-clients", self.max_clients as f64),
            ("client_buffer_bytes", "Memory for the buffers of clients", buffers as f64),
            ("keys", "Keys", member.keyspace().len() as f64),
            ("keys_bytes", "Approximate memory for keys, values and tokens of ONCE beyond 16 MiB, which --max-memory limits", member.keyspace().used_memory() as f64),
            ("max_memory_bytes", "The value of --max-memory; 0 if there is no limit", member.max_memory.unwrap_or(0) as f64),
            ("resident_bytes", "The memory of the process that is in RAM", resident),
            ("disk_free_bytes", "Disk space that is free for the log and the next snapshot", space.free_bytes() as f64),
            ("disk_needed_bytes", "The free disk space below which the disk counts as low on space", space.needed_bytes() as f64),
            ("disk_short", "1 if the disk is low on space", f64::from(u8::from(node.directory.is_low_on_space))),
            ("history_seconds", "How far back --dump --until reaches with this member's history", space.history().reach(machine::unix_time()).as_secs() as f64),
            ("history_bytes", "Disk space for the history's replaced snapshots and log", space.history().bytes as f64),
            ("certificate_expiry_seconds", "The time until the certificate in use or one of its issuers expires; infinite without TLS", expiry),
            ("reload_failed", "1 if the last reload could not read or use a file", f64::from(u8::from(!self.failed_reloads.is_empty()))),
            ("users_digest", "A digest of the users' names and rights; 0 without --users-file", connections.users.as_ref().map_or(0, Users::digest).into()),
            ("ready", "1 if /ready returns 200", f64::from(u8::from(node.problem().is_none()))),
            ("voter", "1 if this member has a vote", f64::from(u8::from(consensus.members().is_voter(member.id())))),
            ("voters", "Members that have a vote", voters as f64),
            ("learners", "Members that have no vote", learners as f64),
            ("data_format", "The format of the data directory", f64::from(member.disk_format())),
            ("log_version", "The version of the log's entries", f64::from(member.version())),
            ("latest_log_version", "The latest version of the log that this release knows", f64::from(LATEST_VERSION)),
        ]
    }
}
