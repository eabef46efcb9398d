//! The Raft settings, their defaults, and the constraints between them.

use std::time::Duration;

pub const MAX_LEASE: Duration = Duration::from_secs(3600);

/// The Raft settings. All replicas of a cluster must use the same values: the lease is safe only if all of them assume
/// the same lease duration and clock drift.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Options {
    /// The timeouts for elections, replication and the lease.
    pub timing: Timing,
    pub limits: Limits,
    pub storage: Storage,
    /// Whether the membership can change, through [configuration entries](super::configuration) in the log. If so, a
    /// replica accepts messages from unknown senders: they may be new members that it has not heard of yet.
    pub members_change: bool,
}

/// The timeouts for elections, replication and the lease.
#[derive(Clone, Debug, PartialEq)]
pub struct Timing {
    /// The lease duration. The leader may serve reads locally while a committed entry of its own term is younger than
    /// this. A short lease needs more renewals; a long one delays the first commit after an election.
    ///
    /// A configuration entry in the log overrides this setting.
    pub lease: Duration,
    /// The maximum drift of a replica's clock, in parts per million. It determines the safety margin when a new leader
    /// waits for the old lease to expire. Quartz clocks drift by less than 100 ppm; 1,000 is generous.
    pub max_clock_drift_ppm: u32,
    /// The maximum time between two messages from the leader to a follower. An idle leader sends empty appends.
    pub heartbeat_interval: Duration,
    /// How long the leader must be silent before a follower starts a campaign. Each follower multiplies this by a
    /// random factor from 1 to 1.5, which makes split votes unlikely (Raft §5.2). The timeout must be at least two
    /// heartbeat intervals, so that one lost heartbeat causes no election.
    pub election_timeout: Duration,
    /// The longest that a new replica waits before its first campaign. The wait is short because a new cluster has no
    /// leader yet.
    pub first_election_timeout: Duration,
    /// A shorter election timeout, used when requests are waiting and no leader is known.
    pub leaderless_patience: Duration,
    /// How long a follower refuses pre-votes after hearing from the leader. This keeps a replica that returns from a
    /// partition from deposing a healthy leader. The value must exceed the heartbeat interval, or be 0 to turn the
    /// protection off.
    pub leader_stickiness: Duration,
    /// How long after hearing from the leader a follower refuses pre-votes, if the candidate reports that the leader
    /// seems dead. This time can be short: a live leader gets the request too, and its response ends the campaign.
    pub suspected_stickiness: Duration,
    /// A shorter election timeout, used when a follower suspects that the leader has failed.
    ///
    /// A value below about half the lease duration gains nothing, because the new leader cannot commit until the old
    /// lease has expired.
    pub suspicion_patience: Duration,
    /// How long a pre-candidate waits for all replicas to respond, even if a quorum has granted the pre-vote. A late
    /// response may reveal a longer log or a live leader.
    pub objection_time: Duration,
    /// The initial delay before a candidate repeats an unanswered request. Each retry multiplies the delay by 4, up to
    /// `campaign_retry_max`. If too few of four or more voters have responded to a pre-vote, the candidate is probably
    /// cut off, so it multiplies the delay by 16 to save messages. A rival's request can end the back-off.
    pub campaign_retry_min: Duration,
    /// The maximum time before a candidate repeats its request to replicas that have not responded.
    pub campaign_retry_max: Duration,
    /// How long a candidate waits for votes before it starts over with a pre-vote. The actual wait is random, between
    /// one and two times this value.
    pub campaign_timeout: Duration,
    /// The minimum time that a leader waits for the response to an append before it regards the append as lost. It
    /// waits longer if round trips take longer.
    pub retry_min: Duration,
    /// The maximum wait between attempts to send the same entries.
    pub retry_max: Duration,
    /// How long a leader must go without acknowledgements from a quorum before it suspects that it is cut off.
    ///
    /// This is a minimum. With the `routes` module, the leader also waits until more retries have failed than random
    /// message loss can explain.
    pub quorum_doubt: Duration,
}

/// Size limits.
#[derive(Clone, Debug, PartialEq)]
pub struct Limits {
    /// The maximum total size of the entries in one append, in bytes. Encoded sizes are estimated on the high side. A
    /// single entry that exceeds the limit is still sent.
    pub max_append_bytes: usize,
    /// The maximum number of entries in one append.
    pub max_append_entries: usize,
    /// How many terms a message may be ahead of its receiver. Messages that are further ahead are ignored. Otherwise
    /// one damaged message could use up all term numbers. A correct cluster never reaches this limit.
    pub max_term_jump: u64,
}

/// The place where a replica keeps its state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Storage {
    /// Only in memory. A replica that restarts has lost its state, and the other replicas ignore it.
    #[default]
    Memory,
    /// On stable storage. Messages that depend on a write are held back until the write is durable; see `durable.rs`.
    Stable,
}

impl Default for Timing {
    fn default() -> Self {
        Timing {
            lease: Duration::from_millis(350),
            max_clock_drift_ppm: 1_000,
            heartbeat_interval: Duration::from_millis(1_900),
            election_timeout: Duration::from_millis(4_000),
            first_election_timeout: Duration::from_millis(1_500),
            leaderless_patience: Duration::from_millis(300),
            leader_stickiness: Duration::from_millis(2_200),
            suspected_stickiness: Duration::from_millis(100),
            suspicion_patience: Duration::from_millis(150),
            objection_time: Duration::from_millis(20),
            campaign_retry_min: Duration::from_millis(10),
            campaign_retry_max: Duration::from_millis(2_000),
            campaign_timeout: Duration::from_millis(100),
            retry_min: Duration::from_millis(2),
            retry_max: Duration::from_millis(1_000),
            quorum_doubt: Duration::from_millis(30),
        }
    }
}

impl Default for Limits {
    fn default() -> Self {
        Limits { max_append_bytes: 60_000, max_append_entries: 512, max_term_jump: 1 << 20 }
    }
}

impl Timing {
    /// How long a new leader must wait before its first commit, so that the old leader's lease has expired. The wait is
    /// counted from when this replica received its last entry of an earlier term.
    ///
    /// Let ρ be the maximum clock drift. In the worst case, the old leader's clock runs at the rate 1 − ρ, and the new
    /// leader's at 1 + ρ. So the wait is `lease` · (1 + ρ) / (1 − ρ), rounded up.
    pub fn commit_deferral(&self, lease: Duration) -> Duration {
        let lease = lease.as_nanos();
        let drift = u128::from(self.max_clock_drift_ppm);
        let nanos = (lease * (1_000_000 + drift)).div_ceil(1_000_000 - drift) + 1;
        Duration::from_nanos(u64::try_from(nanos).expect("leases are far below 584 years"))
    }

    /// How long the response to an append may take before it counts as overdue. This is the upper limit of the leader's
    /// adaptive response timeout.
    ///
    /// The `routes` module uses it too. There, each new append repeats the uncommitted entries, and so postpones their
    /// retry. Once they have waited this long, the retry is no longer postponed, or steady load would prevent it.
    pub(crate) fn max_response_timeout(&self) -> Duration {
        self.retry_max / 5
    }

    /// The upper bound of the randomised election timeout.
    pub fn longest_election_timeout(&self) -> Duration {
        self.election_timeout * 3 / 2
    }
}

impl Options {
    /// Checks that the settings are consistent.
    ///
    /// # Errors
    ///
    /// All violated constraints, in one line.
    pub fn check(&self) -> Result<(), String> {
        let (timing, limits) = (&self.timing, &self.limits);
        let constraints = [
            (timing.lease > Duration::ZERO && timing.lease <= MAX_LEASE, "lease must be above 0 and at most an hour"),
            (timing.max_clock_drift_ppm < 500_000, "max_clock_drift_ppm must be below 500,000"),
            (
                Duration::ZERO < timing.heartbeat_interval && timing.election_timeout >= 2 * timing.heartbeat_interval,
                "heartbeat_interval must be above 0 and election_timeout at least two of them",
            ),
            (
                timing.leader_stickiness.is_zero()
                    || timing.heartbeat_interval < timing.leader_stickiness
                        && timing.leader_stickiness <= timing.election_timeout,
                "leader_stickiness must be 0, or above heartbeat_interval and at most election_timeout",
            ),
            (
                // A leader_stickiness above election_timeout must be lowered, and this one with it.
                timing.suspected_stickiness <= timing.leader_stickiness.min(timing.election_timeout),
                "suspected_stickiness must be at most leader_stickiness and election_timeout",
            ),
            (
                timing.suspicion_patience <= timing.election_timeout,
                "suspicion_patience must be at most election_timeout",
            ),
            (
                Duration::ZERO < timing.campaign_retry_min && timing.campaign_retry_min <= timing.campaign_retry_max,
                "campaign_retry_min must be above 0 and at most campaign_retry_max",
            ),
            (
                Duration::ZERO < timing.first_election_timeout && Duration::ZERO < timing.leaderless_patience,
                "first_election_timeout and leaderless_patience must be above 0",
            ),
            (timing.objection_time <= timing.campaign_timeout, "objection_time must be at most campaign_timeout"),
            (
                Duration::ZERO < timing.retry_min && timing.retry_min <= timing.retry_max,
                "retry_min must be above 0 and at most retry_max",
            ),
            (limits.max_append_entries >= 1, "max_append_entries must be at least 1"),
        ];
        join_errors(constraints.into_iter().filter(|(holds, _)| !holds).map(|(_, relation)| relation.to_owned()))
    }
}

/// Fails with all `errors` in one line, if there are any, so that the user can correct them in one go.
pub(crate) fn join_errors(errors: impl Iterator<Item = String>) -> Result<(), String> {
    errors.reduce(|all, next| format!("{all}; {next}")).map_or(Ok(()), Err)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_defaults_fit_together() {
        assert_eq!(Options::default().check(), Ok(()));
    }

    #[test]
    fn a_relation_that_does_not_hold_is_named() {
        let mut options = Options::default();
        options.timing.heartbeat_interval = Duration::from_secs(4);
        options.timing.leader_stickiness = Duration::from_secs(5);
        let message = options.check().expect_err("heartbeats too rare");
        assert!(message.contains("election_timeout"), "{message}");
    }

    #[test]
    fn the_deferral_outlasts_the_lease_whatever_the_drift_within_bounds() {
        for ppm in [0, 1, 1_000, 50_000] {
            let timing = Timing { max_clock_drift_ppm: ppm, ..Timing::default() };
            let drift = f64::from(ppm) / 1e6;
            let lease_at_most = timing.lease.as_secs_f64() / (1.0 - drift);
            let wait_at_least = timing.commit_deferral(timing.lease).as_secs_f64() / (1.0 + drift);
            assert!(wait_at_least >= lease_at_most, "{ppm} ppm");
        }
    }
}
