//! All that a running server needs from the operating system: sockets, clocks, threads, chance and its directory.
//!
//! Unit tests get simulated items with the same names, so that they can run whole servers by seed. Traits would do the
//! same, but make every command generic. Code that the simulation runs must reach the system only through this module.

#[cfg(not(test))]
mod real;

#[cfg(test)]
pub(crate) use crate::simulation::system::*;
#[cfg(not(test))]
pub(crate) use real::*;

/// What a [`Repeater`] does after a call.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Pause {
    For(std::time::Duration),
    UntilWoken,
    End,
}
