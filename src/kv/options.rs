//! All constants for serving clients, with their units, reasons and constraints.

use std::time::Duration;

use super::mistakes::Mistake;

/// The settings of the key-value service that runs on top of Raft.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Options {
    /// The timeouts for waiting requests and for unresponsive replicas.
    pub timing: Timing,
    /// Size limits.
    pub limits: Limits,
    /// A classic implementation mistake that the replica makes deliberately, to test that the checks find it; `None`
    /// outside of tests.
    pub mistake: Option<Mistake>,
}

/// Durations.
#[derive(Clone, Debug, PartialEq)]
pub struct Timing {
    /// The minimum time that a request waits for a leader before its client is redirected to another replica. The wait
    /// grows the longer there is no leader, up to `client_hold_max`.
    pub client_hold: Duration,
    /// The maximum time that a request waits for a leader. A replica that hears from a quorum can expect a leader soon,
    /// so it always allows the full time.
    pub client_hold_max: Duration,
    /// If a client was redirected to the leader and returns with the same request within this time, the replica
    /// suspects that the leader has failed.
    pub suspicion_window: Duration,
    /// How long the leader waits for a silent follower when message loss is low. Each put is assigned to a follower,
    /// which answers the client. After this time, the leader answers instead. With low loss, the follower has probably
    /// failed, so a duplicate answer is unlikely.
    pub answerer_patience: Duration,
    /// Replaces `answerer_patience` when message loss is high. A silent follower may then have answered its clients
    /// already. To avoid duplicate answers, the leader waits longer than many partitions last. Meanwhile the follower's
    /// puts wait, and so do gets of their keys.
    pub answerer_doubt: Duration,
    /// Replaces `answerer_patience` for puts from earlier terms. The wait is long, because the silent follower has
    /// probably answered these puts already.
    pub answerer_return: Duration,
}

/// Size limits.
#[derive(Clone, Debug, PartialEq)]
pub struct Limits {
    /// The maximum number of waiting requests in each queue. Further requests are answered with `fail`.
    pub max_held_requests: usize,
    /// The maximum total size of the requests in each queue, in bytes. Only their strings count, such as keys and
    /// values. Further requests are answered with `fail`.
    pub max_held_bytes: usize,
    /// The maximum number of clients whose last redirect is remembered. When it is reached, all of them are
    /// forgotten.
    pub max_remembered_clients: usize,
    /// The number of latest puts that are remembered, to detect puts that the network delivers twice.
    pub max_remembered_puts: usize,
    /// The maximum number of logged puts whose clients may still be waiting for an answer. Further puts are queued
    /// instead of being appended.
    pub max_unsettled: usize,
    /// The maximum encoded size of a put, in bytes; the size is estimated conservatively. A larger put is answered with
    /// `fail`, because no datagram could carry it to the followers.
    pub max_put_bytes: usize,
    /// The size in bytes below which the log is never compacted. Such a log takes little memory, yet the university
    /// course's tests stay far below this size.
    pub log_floor: usize,
    /// The compaction threshold for the log, in percent of the store's size. `log_floor` applies instead if it is
    /// higher. The threshold grows with the store because larger snapshots cost more.
    pub log_percent: u32,
}

impl Default for Timing {
    fn default() -> Self {
        Timing {
            client_hold: Duration::from_millis(20),
            client_hold_max: Duration::from_millis(200),
            suspicion_window: Duration::from_secs(2),
            answerer_patience: Duration::from_millis(100),
            answerer_doubt: Duration::from_secs(4),
            answerer_return: Duration::from_secs(10),
        }
    }
}

impl Default for Limits {
    fn default() -> Self {
        Limits {
            max_held_requests: 1_024,
            max_held_bytes: 16 << 20,
            max_remembered_clients: 4_096,
            max_remembered_puts: 1_024,
            max_unsettled: 4_096,
            max_put_bytes: 60_000,
            log_floor: 4 << 20,
            log_percent: 50,
        }
    }
}

impl Options {
    /// Whether this mistake is switched on, which only tests can do.
    pub fn makes(&self, mistake: Mistake) -> bool {
        cfg!(feature = "mistakes") && self.mistake == Some(mistake)
    }

    /// Checks that the constants are consistent.
    ///
    /// # Errors
    ///
    /// The violated constraint, as a sentence.
    pub fn check(&self) -> Result<(), String> {
        let (timing, limits) = (&self.timing, &self.limits);
        let relations = [
            (
                Duration::ZERO < timing.client_hold && timing.client_hold <= timing.client_hold_max,
                "client_hold must be above 0 and at most client_hold_max",
            ),
            (
                timing.answerer_patience <= timing.answerer_doubt
                    && timing.answerer_doubt <= timing.answerer_return,
                "answerer_doubt must be at least answerer_patience, and answerer_return at least answerer_doubt",
            ),
            (
                limits.max_unsettled >= 2,
                "max_unsettled must be at least 2",
            ),
        ];
        match relations.into_iter().find(|(holds, _)| !holds) {
            None => Ok(()),
            Some((_, relation)) => Err(relation.to_owned()),
        }
    }
}
