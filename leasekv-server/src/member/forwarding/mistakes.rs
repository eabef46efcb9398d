//! Deliberate bugs, which only tests can switch on.

/// A deliberate bug, which the simulation must find.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mistake {
    /// An origin sends its requests again as soon as it hears of a new term.
    NoFence,
    /// A leader accepts parcels of earlier terms, and keeps those that it had then.
    NoTermCheck,
    /// An origin sends its requests again after a snapshot, which may contain them.
    ResendAfterSnapshot,
    /// A leader accepts a parcel although an earlier one is missing.
    AcceptGaps,
    /// An origin sends a script's rights only the first time.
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

#[cfg(test)]
pub(crate) fn makes(mistake: Mistake) -> bool {
    MISTAKE.get() == Some(mistake)
}

#[cfg(not(test))]
pub(crate) fn makes(_: Mistake) -> bool {
    false
}
