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
    /// While no leader is known, a replica holds a request for at least this long before it redirects the client.
    /// During a long outage, the wait grows up to `client_hold_max`.
    pub client_hold: Duration,
    /// The maximum time that a replica holds a request while no leader is known. A replica that can reach a quorum
    /// expects a new leader soon, so it does not redirect the client earlier.
    pub client_hold_max: Duration,
    /// If a redirected client comes back with the same request within this time, the redirect has not helped. The
    /// replica then suspects that the leader has failed.
    pub suspicion_window: Duration,
    /// The leader picks a follower, the *answerer*, to reply to each put. If that follower is silent for this long, the
    /// leader replies to the client itself.
    ///
    /// This short timeout is for reliable networks. There, silence usually means a crash, so a duplicate reply is
    /// unlikely.
    pub answerer_patience: Duration,
    /// Followers reply to puts for the leader. On a lossy network, the leader waits this long for a silent follower
    /// before it replies itself. The follower may only be cut off and have replied already, so a short wait would risk
    /// a duplicate reply. Reads of that key wait too.
    pub answerer_doubt: Duration,
    /// Followers reply to puts for the leader. For a put from an earlier term, the leader waits this long for a silent
    /// follower before it replies itself. The wait is long because the client probably has its reply already.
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
    /// How many recently redirected clients a replica remembers. At the limit, it forgets them all.
    pub max_remembered_clients: usize,
    /// How many recent puts a replica remembers, to detect a put that the network delivers twice.
    pub max_remembered_puts: usize,
    /// The maximum number of puts in the log whose clients may still be waiting for an answer. Further puts are queued.
    pub max_unsettled: usize,
    /// The maximum encoded size of a put, in bytes; the size is estimated conservatively. A larger put is answered with
    /// `fail`, because no datagram could carry it to the followers.
    pub max_put_bytes: usize,
    /// A log smaller than this many bytes is never compacted. The default costs little memory, and the university
    /// course's tests never reach it.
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
