//! Reports to systemd whether startup has succeeded and, if not, whether a restart may help.
//!
//! A failed start normally exits with status 2, after which the systemd unit does not restart the server. If the server
//! runs under systemd (`NOTIFY_SOCKET` is set) and the cause may be transient, it exits with `EX_TEMPFAIL` instead, and
//! is restarted.

use std::sync::Once;

use log::warn;
use sd_notify::NotifyState;

use crate::server::config::fatal::{Cause, Fatal};

/// The exit status after which systemd does not restart the server.
const UNUSABLE: u8 = 2;
/// The exit status for a temporary failure, from `sysexits.h`.
const EX_TEMPFAIL: u8 = 75;

/// Notifies systemd that startup has succeeded: the options, the ports and the directory are usable. Call this before
/// waiting for other members. Operators start one machine after another, so `systemctl start` would otherwise hang on
/// the first machine.
pub(crate) fn report_ready() {
    static REPORTED: Once = Once::new();
    REPORTED.call_once(|| {
        if let Err(error) = sd_notify::notify(&[NotifyState::Ready]) {
            warn!("cannot notify systemd (NOTIFY_SOCKET) that the server has started: {error}");
        }
    });
}

/// The exit status of a server that ends with `fatal`.
pub(crate) fn exit_status(fatal: &Fatal) -> u8 {
    match fatal.cause {
        Cause::Failed => 1,
        Cause::Permanent | Cause::Damaged => status(false),
        Cause::Transient | Cause::File(..) => status(true),
    }
}

fn status(is_transient: bool) -> u8 {
    if is_transient && std::env::var_os("NOTIFY_SOCKET").is_some() { EX_TEMPFAIL } else { UNUSABLE }
}
