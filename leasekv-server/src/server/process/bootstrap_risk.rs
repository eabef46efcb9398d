//! Detects options that would let a member bootstrap a second cluster after it has lost its data directory.
//!
//! A member with an empty directory does not know that it belonged to a cluster. It finds that out only if its options
//! make it contact its peers first, which `--members`, `--peers` and `--join` do. Otherwise it may start a new cluster
//! beside the existing one: a split brain.

use super::node::Node;
use crate::member::goal::Goal;
use crate::server::config::settings::Settings;

/// The field of `INFO replication` that contains the [`warning`].
pub(crate) const FIELD: &str = "bootstrap_warning";

/// Returns the warning, which includes the line to put into the config file. Returns `None` if the options are safe.
pub(crate) fn warning(settings: &Settings, node: &Node) -> Option<String> {
    Some(format!(
        "member {} could bootstrap a second cluster (split brain) if it lost its directory, because its options do not make \
         it ask all its peers. Restart it with {} in its config",
        node.member.id(),
        safe_options(settings, node)?
    ))
}

/// Returns the reason why `goal` must not add a second voter: this member is the only voter, and its options
/// name no other server. Without its directory it would serve alone at once, beside the cluster that it has grown into.
pub(crate) fn refusal_to_grow(goal: &Goal, settings: &Settings, node: &Node) -> Option<String> {
    let adds_voter = match *goal {
        Goal::Replace { old, .. } if old == node.member.id() => false,
        Goal::Add(new) | Goal::Replace { new, .. } => node.member.members().peers().contains(&new),
        Goal::Join { .. } | Goal::Remove(_) => false,
    };
    if !adds_voter || !node.member.is_sole_voter() || settings.named_peers().next().is_some() {
        return None;
    }
    Some(format!(
        "the options of member {} name no other member, so it would serve as a second, empty cluster if it lost its \
         directory. Restart it with {} in its config; only then can another member get a vote",
        node.member.id(),
        safe_options(settings, node)?
    ))
}

/// Returns the lines for the config file that would make the options safe. Returns `None` if they are safe already.
///
/// The options are safe if they include `--join`, or if they list all other voters. If this member is the only voter,
/// they must list the learners instead, because those are the only other servers with the data.
fn safe_options(settings: &Settings, node: &Node) -> Option<String> {
    let (member, own) = (&node.member, node.peers.own_address());
    // `--join` is always safe. A learner with `--members` gets no warning either: it is still catching up, so its Raft
    // configuration may be outdated.
    if !settings.join.is_empty() || !settings.members.is_empty() && !member.is_voter() {
        return None;
    }
    let configuration = member.configuration().filter(|configuration| !configuration.removed.contains(&member.id()))?;
    // A *seat* is one member's entry in the Raft configuration. Collect the addresses that the options must list.
    let seats = configuration.seats.iter().filter(|(_, seat)| seat.is_voter || member.is_sole_voter());
    let mut addresses: Vec<&str> =
        seats.filter(|(id, _)| **id != member.id()).map(|(_, seat)| &*seat.address).collect();
    if addresses.iter().all(|address| settings.named_peers().any(|listed| listed == address)) {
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
    Some(line)
}
