//! Tracks the virtual time and the running replica in a thread-local, so that log messages can show both. The replica's
//! own logging code does not have this information.

use std::cell::Cell;
use std::time::Duration;

use log::debug;

use leasekv::id::Id;
use leasekv::replica::{Input, Output};

thread_local! {
    /// The current virtual time, and the simulated replica that is running on this thread.
    static SPEAKER: Cell<Option<(Duration, Id)>> = const { Cell::new(None) };
}

/// Returns the current virtual time, and the simulated replica that is running on this thread. Returns `None` if no
/// replica is running.
pub fn running_replica() -> Option<(Duration, Id)> {
    SPEAKER.get()
}

/// Sets the virtual time and the replica ID that log messages show. `None` means that no replica is running.
pub(super) fn set(who: Option<(Duration, Id)>) {
    SPEAKER.set(who);
}

pub(super) fn log_input(input: &Input) {
    match input {
        Input::Peer { from, peer_message } => debug!("<- {from} {peer_message:?}"),
        Input::Request(request) => debug!("<- {request:?}"),
        Input::Durable(number) => debug!("<- write {number} is durable"),
    }
}

pub(super) fn log_output(output: &Output) {
    match output {
        Output::Send { to, peer_message } => debug!("-> {to} {peer_message:?}"),
        Output::Answer(answer) => debug!("-> {answer:?}"),
    }
}
