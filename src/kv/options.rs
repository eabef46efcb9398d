//! The timeouts and size limits of the key-value service.

use std::time::Duration;

use crate::consensus::options::join_errors;

/// The default of [`Timing::answerer_return`]. It must outlast the course's partitions of 5 s, because a new leader may
/// ask a partitioned answerer for a response right after its election.
const DEFAULT_ANSWERER_RETURN: Duration = Duration::from_secs(6);

/// The settings of the key-value service that runs on top of Raft.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Options {
    /// The timeouts for waiting requests and for unresponsive replicas.
    pub timing: Timing,
    pub limits: Limits,
}

/// The timeouts of the key-value service.
#[derive(Clone, Debug, PartialEq)]
pub struct Timing {
    /// While no leader is known, a replica holds a request for at least this long before it redirects the client.
    /// During a long outage, the wait grows up to `client_hold_max`.
    pub client_hold: Duration,
    /// The maximum time that a replica holds a request while no leader is known. A replica that can reach a quorum
    /// waits this full time, because an election is likely to succeed soon.
    pub client_hold_max: Duration,
    /// If a redirected client comes back with the same request within this time, the redirect has not helped. The
    /// replica then suspects that the leader has failed.
    pub suspicion_window: Duration,
    /// How long the leader waits for a silent *answerer* on a reliable network. The answerer is the follower chosen to
    /// reply to a put's client. After the wait, the leader replies instead.
    ///
    /// The wait can be short, because on such a network silence usually means a crash.
    pub answerer_patience: Duration,
    /// Like `answerer_patience`, but for a lossy network. There, a follower that is cut off may have answered a put
    /// whose report was lost. A longer wait avoids some duplicate answers, but delays all of that follower's puts.
    pub answerer_doubt: Duration,
    /// How long the leader waits for a silent answerer before it answers that replica's puts from earlier terms. The
    /// wait is long because the replica has probably answered these older puts already, and clients would get two
    /// answers.
    ///
    /// If this is left at its default and `answerer_doubt` is longer, the leader waits for `answerer_doubt`.
    pub answerer_return: Duration,
}

/// Size limits.
#[derive(Clone, Debug, PartialEq)]
pub struct Limits {
    /// The maximum length of each queue of waiting client requests. Further requests are answered with `fail`.
    pub max_held_requests: usize,
    /// The maximum size of each queue of waiting client requests, in bytes of keys, values and other strings. Further
    /// requests are answered with `fail`.
    pub max_held_bytes: usize,
    /// How many redirects a replica remembers, to notice when a client comes back with the same request. At the
    /// limit, it forgets them all.
    pub max_remembered_clients: usize,
    /// How many recent puts a replica remembers, to detect a put that the network delivers twice.
    pub max_remembered_puts: usize,
    /// The maximum number of puts that are in the log but not yet known to be answered. Further puts are queued.
    pub max_unsettled: usize,
    /// The maximum encoded size of a put, in bytes; the size is estimated conservatively. A larger put is answered with
    /// `fail`, because no datagram could carry it to the followers.
    pub max_put_bytes: usize,
    /// The size in bytes below which the log is never compacted. The default is high enough that short runs take no
    /// snapshots.
    pub log_floor: usize,
    /// The log size that triggers a snapshot, as a percentage of the store's size. A larger store costs more to
    /// snapshot, so it is snapshotted less often. The threshold is at least `log_floor` bytes.
    pub log_percent: u32,
}

impl Default for Timing {
    fn default() -> Self {
        Timing {
            client_hold: Duration::from_millis(20),
            client_hold_max: Duration::from_millis(500),
            suspicion_window: Duration::from_secs(2),
            answerer_patience: Duration::from_millis(100),
            answerer_doubt: Duration::from_millis(100),
            answerer_return: DEFAULT_ANSWERER_RETURN,
        }
    }
}

impl Timing {
    /// `answerer_return`, whose default is raised to `answerer_doubt` if that is longer.
    pub(crate) fn effective_answerer_return(&self) -> Duration {
        match self.answerer_return == DEFAULT_ANSWERER_RETURN {
            true => self.answerer_return.max(self.answerer_doubt),
            false => self.answerer_return,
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
    /// Checks that the constants are consistent.
    ///
    /// # Errors
    ///
    /// All violated constraints, in one line.
    pub fn check(&self) -> Result<(), String> {
        let (timing, limits) = (&self.timing, &self.limits);
        let constraints = [
            (
                Duration::ZERO < timing.client_hold && timing.client_hold <= timing.client_hold_max,
                "client_hold must be above 0 and at most client_hold_max",
            ),
            (
                timing.answerer_patience <= timing.answerer_doubt
                    && timing.answerer_doubt <= timing.effective_answerer_return(),
                "answerer_doubt must be at least answerer_patience, and answerer_return at least answerer_doubt",
            ),
            (limits.max_unsettled >= 2, "max_unsettled must be at least 2"),
        ];
        join_errors(constraints.into_iter().filter(|(holds, _)| !holds).map(|(_, relation)| relation.to_owned()))
    }
}
