//! The kinds of causes, and their names in results. `docs/bench/output.md` has the condition for each.

macro_rules! kinds {
    ($($kind:ident = $name:literal,)+) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub(crate) enum CauseKind {
            $($kind,)+
        }

        impl CauseKind {
            pub(crate) const fn name(self) -> &'static str {
                match self {
                    $(CauseKind::$kind => $name,)+
                }
            }
        }
    };
}

kinds! {
    CrashAtStart = "crash_at_start",
    Hang = "hang",
    NoHello = "no_hello",
    LateHello = "late_hello",
    MisdirectedAnswer = "misdirected_answer",
    Crash = "crash",
    NoSecondHello = "no_second_hello",
    Incorrect = "incorrect",
    EarlyAnswer = "early_answer",
    NotLinearizable = "not_linearizable",
    RepeatedFails = "repeated_fails",
    MessageStorm = "message_storm",
    NoLeader = "no_leader",
    NoRecovery = "no_recovery",
    RedirectsToTheDead = "redirects_to_the_dead",
    RedirectsInACircle = "redirects_in_a_circle",
    NoAnswers = "no_answers",
    Unanswered = "unanswered",
    PrintsWithoutEnd = "prints_without_end",
    LatePuts = "late_puts",
    Rule = "rule",
    ElectionRule = "election_rule",
    NotReplicated = "not_replicated",
    RaftRule = "raft_rule",
    TwoLeaders = "two_leaders",
    SilentLeader = "silent_leader",
    IgnoresSigterm = "ignores_sigterm",
    SkippedFault = "skipped_fault",
}
