//! The commands of `member` that list or change the members, or move the leader.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use crate::server::config::settings::{Settings, read_address};
use crate::server::outbound::asking::{ClusterClient, TIMEOUT};
use crate::server::outbound::remote::{self, Server, survey};
use crate::server::outbound::resp::info_field;
use crate::server::process::bootstrap_risk;

/// Sends an operator's membership request to the cluster, and returns the reply. `at` lists the addresses to try.
/// During retries, `report` receives messages that explain the delay.
///
/// # Errors
///
/// An error message: a member refuses, or `timeout` has passed.
pub(crate) fn submit(
    at: Vec<String>,
    request: &[&str],
    settings: &Settings,
    timeout: Duration,
    report: impl Fn(&str),
) -> Result<String, String> {
    let mut cluster = ClusterClient::for_operator(at, settings, Instant::now() + timeout);
    let list = cluster.submit_with_retries(&["LIST"], &report)?;
    if request == ["LIST"] {
        return Ok(list);
    }
    // Remember all members' addresses as fallbacks, in case the member that just answered fails or is removed.
    cluster.addresses.extend(list.split_whitespace().filter_map(read_address));
    if request == ["TRANSFER"] {
        // Choose the successor once, so that a retry does not move the leader again.
        let successor = cluster.submit_with_retries(&["SUCCESSOR"], &report)?;
        return cluster.submit_with_retries(&["TRANSFER", &successor], &report);
    }
    let reply = cluster.submit_with_retries(request, &report)?;
    if matches!(request, ["ADD" | "REPLACE", ..]) {
        for warning in BTreeSet::from_iter(survey(BTreeSet::from_iter(&cluster.addresses), settings, bootstrap_warning))
        {
            remote::warn(&warning);
        }
    }
    Ok(reply)
}

/// Asks a member for its [`bootstrap_risk::warning`]. That warning says that the member's options would let it start a
/// second cluster if it lost its data directory. Each member must be asked, because only the member itself knows its
/// options.
fn bootstrap_warning(address: &str, settings: &Settings) -> Option<String> {
    let info = Server::resolve_and_connect(address, settings, TIMEOUT).ok()?.info(&["replication"]).ok()?;
    info_field(info.as_bytes(), bootstrap_risk::FIELD).map(str::to_owned)
}
