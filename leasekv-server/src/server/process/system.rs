//! Everything that a running server needs from the operating system: sockets, clocks, threads, random numbers and its
//! data directory.
//!
//! Unit tests get simulated items with the same names, so that they can run whole servers deterministically from a
//! seed. Traits could achieve the same, but the code of every command would then need a type parameter. Code that runs
//! in the simulation must access the system only through this module.

#[cfg(not(test))]
mod real;

#[cfg(test)]
pub(crate) use crate::simulation::system::*;
#[cfg(not(test))]
pub(crate) use real::*;

/// A socket that listens on `[::]` reports an IPv4 address as `::ffff:10.0.0.1`. This restores the form that the client
/// knows, and that it would pass to `CLIENT KILL`.
pub(crate) fn unmapped(mut address: std::net::SocketAddr) -> std::net::SocketAddr {
    address.set_ip(address.ip().to_canonical());
    address
}

/// What a [`Repeater`] does after each call of its function: sleep, park until it is woken, or exit.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Pause {
    For(std::time::Duration),
    UntilWoken,
    End,
}
