//! Tracks the virtual time and the running replica in a thread-local, so that log messages can show both. The replica's
//! own logging code does not have this information.

use std::cell::Cell;
use std::time::Duration;

use log::info;

use leasekv::id::Id;

thread_local! {
    /// The current virtual time, and the simulated replica that is running on this thread.
    static SPEAKER: Cell<Option<(Duration, Id)>> = const { Cell::new(None) };
}

/// Returns the current virtual time, and the simulated replica that is running on this thread. Returns `None` if no
/// replica is running.
pub(crate) fn running_replica() -> Option<(Duration, Id)> {
    SPEAKER.get()
}

/// Sets the virtual time and the replica ID that log messages show. `None` means that no replica is running.
pub(super) fn set(who: Option<(Duration, Id)>) {
    SPEAKER.set(who);
}

/// Logs a message of the simulator, such as a fault, among those of the replicas. Its ID is [`Id::UNKNOWN`].
pub(super) fn log_note(now: Duration, text: &str) {
    set(Some((now, Id::UNKNOWN)));
    info!("{text}");
    set(None);
}
