//! Warns of options with which a member would bootstrap a second cluster if it lost its directory. An empty directory
//! remembers nothing, so only the options can make it ask its peers.

use super::node::Node;
use crate::server::config::settings::Settings;

/// The field of `INFO replication` that has the [`warning`].
pub(crate) const FIELD: &str = "bootstrap_warning";

/// Returns the warning, with the line for the config file; `None` if the options are safe.
///
/// A member must ask all other voters. A sole voter must ask its learners, because nobody else has the data.
pub(crate) fn warning(settings: &Settings, node: &Node) -> Option<String> {
    let (member, own) = (&node.member, node.peers.own_address());
    // A learner with `--members` is still catching up, so its configuration may be outdated.
    if !settings.join.is_empty() || !settings.members.is_empty() && !member.is_voter() {
        return None;
    }
    let configuration = member.configuration().filter(|it| !it.removed.contains(&member.id()))?;
    let seats = configuration.seats.iter().filter(|(_, seat)| seat.is_voter || member.is_sole_voter());
    let mut addresses: Vec<&str> =
        seats.filter(|(id, _)| **id != member.id()).map(|(_, seat)| &*seat.address).collect();
    // `--peers` does not count, because a majority of those bootstraps without the rest.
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
