//! Checks that the addresses given to a tool all belong to one cluster.
//!
//! After a split brain, a tool would otherwise use whichever cluster answers first, and might back up the wrong keys.
//! So each address is followed to its leader, which must answer a linearizable read (`DBSIZE`) and list its voters
//! (`CLUSTER NODES`). Two leaders are in the same cluster only if each lists the other. The check uses only these two
//! commands, so that it works for a backup user with the few permissions that the manual recommends.

use crate::member::peers::split_brain::STOPPED_REPLY;
use crate::server::config::settings::Settings;
use crate::server::outbound::remote::{ErrorReply, RequestError, SURVEY_TIMEOUT, Server, survey, warn};

/// A leader that has just answered a linearizable read.
struct Leader {
    /// The address, of those given to the tool, through which this leader was found.
    through: String,
    /// The node ID and the address of each voter, beginning with the leader itself. The address is needed because the
    /// node ID alone does not distinguish two one-member clusters.
    voters: Vec<String>,
}

/// Returns the addresses `at`, reordered so that those through which a working leader was found come first. Prints a
/// warning for each server that has stopped serving to prevent a split brain.
///
/// # Errors
///
/// If two of them lead to working leaders that do not list each other.
pub(super) fn of_one_cluster(mut at: Vec<String>, settings: &Settings) -> Result<Vec<String>, String> {
    if at.len() < 2 {
        return Ok(at);
    }
    let find = || survey(&at, settings, find_leader);
    let mut leaders = find();
    if clusters(&leaders).len() > 1 {
        // Check again: a failover between two replies can make one cluster look like two.
        leaders = find();
    }
    if let clusters @ [_, _, ..] = &clusters(&leaders)[..] {
        let dumps: Vec<String> =
            clusters.iter().map(|cluster| format!("`leasekv-server --dump --at {}`", cluster.through)).collect();
        return Err(format!(
            "split brain: these addresses lead to {} separate clusters, whose leaders do not list each other. \
             `leasekv-server status` shows them. Save each side to a file of its own, with {}",
            clusters.len(),
            dumps.join(" and ")
        ));
    }
    at.sort_by_key(|address| leaders.iter().all(|leader| leader.through != *address));
    Ok(at)
}

/// Returns one leader for each distinct cluster.
fn clusters(leaders: &[Leader]) -> Vec<&Leader> {
    let mut clusters: Vec<&Leader> = Vec::new();
    for leader in leaders {
        if !clusters
            .iter()
            .any(|cluster| cluster.voters.contains(&leader.voters[0]) && leader.voters.contains(&cluster.voters[0]))
        {
            clusters.push(leader);
        }
    }
    clusters
}

fn find_leader(address: &str, settings: &Settings) -> Option<Leader> {
    let read_at = |address: &str| {
        let mut server = Server::resolve_and_connect(address, settings, SURVEY_TIMEOUT)?;
        server.request(&["DBSIZE"]).and_then(|_| server.request(&["CLUSTER", "NODES"]))
    };
    let nodes = read_at(address).or_else(|error| match &error {
        RequestError::Reply(reply) if let ErrorReply::Moved(leader) = ErrorReply::parse(reply) => read_at(leader),
        RequestError::Reply(reply) if reply == STOPPED_REPLY => {
            warn(&format!(
                "the server at {address} has stopped serving, to prevent a split brain. Its keys are left out, and may be the \
                 ones that you need: see `leasekv-server status`"
            ));
            Err(error)
        }
        _ => Err(error),
    });
    let voters: Vec<String> = nodes.ok()?.lines().filter_map(|line| Some(line.split_once('@')?.0.to_owned())).collect();
    (!voters.is_empty()).then(|| Leader { through: address.to_owned(), voters })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leaders_are_on_one_side_only_if_each_lists_the_other() {
        for (lists, count) in [("abc bac cab", 1), ("a b", 2), ("ab b", 2), ("b ab", 2), ("abc d bac", 2)] {
            let leader =
                |list: &str| Leader { through: String::new(), voters: list.chars().map(String::from).collect() };
            assert_eq!(clusters(&Vec::from_iter(lists.split(' ').map(leader))).len(), count, "{lists}");
        }
    }
}
