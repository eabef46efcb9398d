//! Warns if a member's options would let it bootstrap a second cluster after it has lost its data directory.
//!
//! A member with an empty directory does not know that it belonged to a cluster. It finds that out only if its options
//! make it contact its peers first, which `--members` and `--join` do. Otherwise it may start a new cluster beside the
//! existing one: a split brain.

use super::node::Node;
use crate::server::config::settings::Settings;

/// The field of `INFO replication` that contains the [`warning`].
pub(crate) const FIELD: &str = "bootstrap_warning";

/// Returns the warning, which includes the line to put into the config file. Returns `None` if the options are safe.
///
/// The options are safe if they include `--join`, or if `--members` lists all other voters. If this member is the only
/// voter, `--members` must list the learners instead, because they are the only other servers with the data.
pub(crate) fn warning(settings: &Settings, node: &Node) -> Option<String> {
    let (member, own) = (&node.member, node.peers.own_address());
    // `--join` is always safe. A learner with `--members` gets no warning either: it is still catching up, so its Raft
    // configuration may be outdated.
    if !settings.join.is_empty() || !settings.members.is_empty() && !member.is_voter() {
        return None;
    }
    let configuration = member.configuration().filter(|configuration| !configuration.removed.contains(&member.id()))?;
    // A *seat* is one member's entry in the Raft configuration. Collect the addresses that `--members` must list.
    let seats = configuration.seats.iter().filter(|(_, seat)| seat.is_voter || member.is_sole_voter());
    let mut addresses: Vec<&str> =
        seats.filter(|(id, _)| **id != member.id()).map(|(_, seat)| &*seat.address).collect();
    // It is not enough to list the addresses in `--peers`. With `--peers`, a majority of empty servers bootstraps a
    // cluster without waiting for the rest.
    if addresses.iter().all(|address| settings.members.iter().any(|listed| listed == address)) {
        return None;
    }
    addresses.extend(member.is_voter().then_some(own));
    addresses.sort_unstable();
    addresses.dedup();
    let mut line = format!("`{} = {}`", if member.is_voter() { "members" } else { "join" }, addresses.join(", "));
    if settings.advertise.is_none() && own != settings.listen.to_string() {
        line += &format!(" and `advertise = {own}`");
    }
    if settings.id.is_some() || !settings.peers.is_empty() {
        line += " in place of `id` and `peers`";
    }
    Some(format!(
        "member {} could bootstrap a second cluster (split brain) if it lost its directory, because its options do not make \
         it ask all its peers. Restart it with {line} in its config",
        member.id()
    ))
}
