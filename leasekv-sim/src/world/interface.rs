//! The interface between the simulation and its *driver*, the code that runs the replicas and delivers messages.
//!
//! To match the simulator of the university course CS 3700, the driver repeats these steps:
//!
//! - Wait for a datagram, at most until [`Simulation::next_deadline`].
//! - Go through the replicas in order. If a replica has sent datagrams, pass one to [`Simulation::step`].
//! - Trigger the client requests and planned events that are due: call [`Simulation::fire`] until it returns `false`.
//!
//! One such round is a *turn*. After each call of `step` or `fire`, the driver carries out the actions that the
//! simulation requests.
//!
//! [`Simulation::next_deadline`]: super::simulation::Simulation::next_deadline
//!
//! [`Simulation::step`]: super::simulation::Simulation::step
//!
//! [`Simulation::fire`]: super::simulation::Simulation::fire

use std::time::Duration;

use crate::fault::FaultKind;
use crate::protocol::message::{ClientRequest, Envelope};

/// An input to the simulation: a replica has sent something, or its process has ended.
#[derive(Clone, Debug)]
pub(crate) enum Input<'a, P> {
    /// The replica with this index has sent a message.
    Message(usize, Envelope<'a, P>),
    /// The replica with this index has sent an invalid message. Contains the reason.
    Malformed(usize, String),
    /// A replica has sent a datagram that is empty or not UTF-8: `(replica index, reason)`. The simulation responds by
    /// killing the replica, and counts it as dead.
    Unreadable(usize, String),
    /// A replica's process has exited on its own: `(replica index, exit status)`. This counts as a crash, even if the
    /// simulator notices it only after the run.
    Died(usize, String),
    /// Like [`Input::Died`], for a process whose exit status is a number.
    Exited(usize, i32),
    /// The replica with this index was asked to exit, did not do so in time, and was killed.
    HadToBeKilled(usize),
    /// A crashed replica's last output on stderr: `(replica index, lines)`. Reported after [`Input::Died`].
    StderrTail(usize, Vec<String>),
}

/// An action that the driver must carry out.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Action<P> {
    /// Deliver a message to a replica.
    Deliver {
        /// The index of the receiver.
        to: usize,
        payload: P,
        /// The delay of the delivery. Later messages can overtake a delayed one.
        delay: Duration,
    },
    /// Deliver a client's request to a replica.
    Request {
        /// The index of the receiver.
        to: usize,
        request: ClientRequest,
    },
    /// Kill, restart, pause or resume the replica with this index.
    Fault(usize, FaultKind),
    /// Show a message to the user.
    Note(String),
}
