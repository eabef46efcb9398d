//! Tells systemd whether the start has succeeded, and whether another attempt may help.
//!
//! A failed start has the exit status 2, at which the unit gives up. If systemd waits for a notification and the cause
//! may pass, the status is `EX_TEMPFAIL` instead.

mod released;

use std::sync::Once;

use log::warn;
use sd_notify::NotifyState;

use crate::server::config::fatal::{Cause, Fatal};

#[expect(deprecated, reason = "released under these paths")]
pub use released::{status_of_options, status_of_start};

const UNUSABLE: u8 = 2;
const EX_TEMPFAIL: u8 = 75;

/// Reports that the options, the ports and the directory are usable. This must not wait for other members, because
/// operators start one machine after another.
pub(crate) fn report_ready() {
    static REPORTED: Once = Once::new();
    REPORTED.call_once(|| {
        if let Err(error) = sd_notify::notify(&[NotifyState::Ready]) {
            warn!("cannot report the start to NOTIFY_SOCKET: {error}");
        }
    });
}

/// The exit status of a server that ends with `fatal`.
pub fn exit_status(fatal: &Fatal) -> u8 {
    match fatal.cause {
        Cause::Failed => 1,
        Cause::Lasting | Cause::Damaged => status(false),
        Cause::Passing | Cause::File(_) => status(true),
    }
}

fn status(may_pass: bool) -> u8 {
    if may_pass && std::env::var_os("NOTIFY_SOCKET").is_some() { EX_TEMPFAIL } else { UNUSABLE }
}
