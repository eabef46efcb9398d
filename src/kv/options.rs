//! All constants for serving clients, with their units, reasons and constraints.

use std::time::Duration;

use super::mistakes::Mistake;

/// The constants for serving clients.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Options {
    /// Durations.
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
    /// The time that a request waits for a leader before its client is redirected to another replica. The wait is
    /// longer if there has been no leader for some time.
    pub client_hold: Duration,
    /// The maximum time for which a request waits for a leader. A request always waits this long at a replica that
    /// receives messages from a quorum, because that replica can expect a leader soon.
    pub client_hold_max: Duration,
    /// The time window for detecting a failed leader: if a redirected client returns with the same request within this
    /// time, the leader is suspected.
    pub suspicion_window: Duration,
    /// Each put names the follower that answers its client. If that follower is silent for this long, the leader
    /// answers instead. This value applies while few messages are lost, so that a duplicate answer is unlikely.
    pub answerer_patience: Duration,
    /// Like `answerer_patience`, but while many messages are lost. The follower may then have answered without the
    /// leader learning of it. To avoid duplicate answers, this time outlasts many partitions. Meanwhile the affected
    /// puts wait, and so do gets of their keys.
    pub answerer_doubt: Duration,
    /// Like `answerer_patience`, but for puts from before the leader's term. It is long because such puts have probably
    /// been answered.
    pub answerer_return: Duration,
}

/// Size limits.
#[derive(Clone, Debug, PartialEq)]
pub struct Limits {
    /// The maximum number of waiting requests in each queue. Further requests are answered with `fail`.
    pub max_held_requests: usize,
    /// The maximum size of the strings of all requests in each queue, in bytes. Further requests are answered with
    /// `fail`.
    pub max_held_bytes: usize,
    /// The maximum number of clients whose last redirect is remembered. When it is reached, all of them are
    /// forgotten.
    pub max_remembered_clients: usize,
    /// The number of latest puts that are remembered, to detect puts that the network delivers twice.
    pub max_remembered_puts: usize,
    /// The maximum number of puts in the log that may not have been answered yet. Further puts wait outside of the
    /// log.
    pub max_unsettled: usize,
    /// The maximum size of a put, in bytes, measured by the upper bound of its encoded size. A larger put is answered
    /// with `fail`, because no datagram could carry it to the followers.
    pub max_put_bytes: usize,
    /// The minimum log size at which a snapshot replaces older entries, in bytes. It is far more than a run of the
    /// course's test suite needs, and still little memory.
    pub log_floor: usize,
    /// The log size at which a snapshot replaces older entries, in percent of the store's size, if that is more than
    /// `log_floor`. It depends on the store because a snapshot of a larger store costs more.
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
