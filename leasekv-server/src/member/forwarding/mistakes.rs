//! Deliberate bugs, which only tests can switch on. They prove that the simulation's checks can find such bugs.

/// A deliberate bug, which the simulation must find.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mistake {
    /// An origin sends its requests again as soon as it hears of a new term, before it has applied an entry of that
    /// term.
    NoFence,
    /// A leader accepts parcels of earlier terms, and keeps its queued parcels when its term ends.
    NoTermCheck,
    /// An origin sends its requests again after a snapshot, which may contain them.
    ResendAfterSnapshot,
    /// A leader accepts a parcel although an earlier one is missing.
    AcceptGaps,
    /// An origin omits the permissions of a script's user when it sends the script again.
    RightsOnlyOnce,
    /// A member counts as healthy as long as it receives messages from the others, however late they are.
    TrustsSignsOfLife,
    /// A member wakes blocked pops although it may be about to close their connections.
    WakesWhileLate,
    /// A member accepts a frame whose checksum is wrong.
    IgnoresChecksums,
}

#[cfg(test)]
thread_local! {
    /// The mistake that all members in this thread make.
    pub(crate) static MISTAKE: std::cell::Cell<Option<Mistake>> = const { std::cell::Cell::new(None) };
}

/// Whether a test has switched `mistake` on.
#[cfg(test)]
pub(crate) fn makes(mistake: Mistake) -> bool {
    MISTAKE.get() == Some(mistake)
}

#[cfg(not(test))]
pub(crate) fn makes(_: Mistake) -> bool {
    false
}
