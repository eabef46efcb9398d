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
    /// A bug to inject into the replica, to test that the checks find it. `None` outside of tests.
    pub mistake: Option<Mistake>,
}

/// The timeouts of the key-value service.
#[derive(Clone, Debug, PartialEq)]
pub struct Timing {
    /// The minimum time that a replica holds a request while it waits for a leader. Afterwards it redirects the client.
    /// During a long outage, the time grows up to `client_hold_max`.
    pub client_hold: Duration,
    /// The maximum time that a replica holds a request while it waits for a leader. A replica in contact with a quorum
    /// always waits up to this limit, because an election should succeed soon.
    pub client_hold_max: Duration,
    /// A replica suspects that the leader has failed if a redirected client comes back with the same request within
    /// this time.
    pub suspicion_window: Duration,
    /// The leader delegates the answer to each put to a follower, the *answerer*. If the leader hears nothing from the
    /// answerer for this long, it answers the client itself.
    ///
    /// This timeout applies when few messages are lost. A silent answerer has then probably crashed, so the client is
    /// unlikely to get two answers.
    pub answerer_patience: Duration,
    /// On a lossy network, how long the leader waits before it answers a put on behalf of a silent follower. The
    /// follower may have answered already. To avoid a duplicate answer, the timeout is long enough to outlast many
    /// partitions. Reads of that key wait, too.
    pub answerer_doubt: Duration,
    /// How long the leader waits before it answers a put from an earlier term on behalf of a silent follower. The
    /// follower has probably answered already, so a short timeout would cause duplicate answers.
    pub answerer_return: Duration,
}

/// Size limits.
#[derive(Clone, Debug, PartialEq)]
pub struct Limits {
    /// The maximum length of each of a replica's request queues. Further requests are answered with `fail`.
    pub max_held_requests: usize,
    /// The maximum total size of the requests in each queue, in bytes. Only their strings count, such as keys and
    /// values. Further requests are answered with `fail`.
    pub max_held_bytes: usize,
    /// The maximum number of clients in the table of recent redirects. A full table is cleared.
    pub max_remembered_clients: usize,
    /// How many recent puts a replica remembers, to detect those that the network delivers twice.
    pub max_remembered_puts: usize,
    /// The maximum number of puts that are in the log but not yet known to be answered. Further puts wait in a queue.
    pub max_unsettled: usize,
    /// The maximum encoded size of a put, in bytes; the size is estimated conservatively. A larger put is answered with
    /// `fail`, because no datagram could carry it to the followers.
    pub max_put_bytes: usize,
    /// The size in bytes below which the log is never compacted. The default costs little memory, and is high enough
    /// that the university course's tests never cause a compaction.
    pub log_floor: usize,
    /// The log is compacted when it exceeds both `log_floor` and this percentage of the store's size. So snapshots
    /// become rarer as they become more expensive.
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
    /// Whether the injected bug `mistake` is enabled. Only tests can enable one.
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
