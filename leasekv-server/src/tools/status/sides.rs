//! Groups the servers that have replied by cluster, to detect a split brain. Each group is called a *side*.
//!
//! Terms and member IDs can be compared only within one cluster, so this must happen before the replies are evaluated.
//! Cluster IDs alone are not enough: a new cluster reports no ID yet, and separate clusters can have the same ID. Two
//! servers count as separate if any of these holds:
//!
//! - They report different cluster IDs.
//! - At least one of them has no cluster ID, and one server reports a conflict: a peer belongs to another cluster, or
//!   remembers this server with another data directory.
//! - Each leads a working cluster, and at least one of them does not list the other as a member. A cluster is *working*
//!   if its leader reports a majority of voters that are up to date or catching up, or is the only member.
//!
//! The servers are processed in order of how reliable their information is, working leaders first. A server starts a
//! new side if it is separate from the first server of every existing side. Otherwise it joins the side for which
//! [`closeness`] is highest. A deposed leader therefore does not cause a false alarm merely by still claiming to lead:
//! it also has to report a working majority, and a list of members that conflicts with the new leader's.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::answer::{Answer, Answers, Failure};
use crate::server::outbound::resp::info_lines;

/// Returns one copy of `answers` for each cluster. In each copy, the servers of the other clusters are marked as
/// unreachable.
pub(super) fn split(answers: &Answers) -> Vec<Answers> {
    let mut servers: Vec<_> = answers.iter().filter_map(|(address, it)| Some((address, it.as_ref().ok()?))).collect();
    servers.sort_by_cached_key(|(_, answer)| Reverse((leads_working_cluster(answer), answer.rank())));
    let foreign = Failure::Unavailable("unreachable: a server of another cluster has its address".to_owned());
    let mut empty_side = answers.clone();
    empty_side.values_mut().filter(|it| it.is_ok()).for_each(|it| *it = Err(foreign.clone()));
    // Each side is stored with the reply of its first server, which has the most reliable information.
    let mut sides: Vec<(&Answer, Answers)> = Vec::new();
    for (address, answer) in servers {
        if sides.iter().all(|(first, _)| are_separate(first, answer)) {
            sides.push((answer, empty_side.clone()));
        }
        let best = sides.iter_mut().min_by_key(|(first, _)| Reverse(closeness(first, answer)));
        best.expect("there is a side").1.insert(address.clone(), Ok(answer.clone()));
    }
    sides.into_iter().map(|(_, side)| side).collect()
}

/// The evidence that the server `other` belongs to the side whose first server is `first`. The result is a sort key,
/// with the strongest kind of evidence first.
///
/// No single kind of evidence is enough. Two clusters that were started with the same `--peers` list the same members.
/// The newer cluster also has no cluster ID until all of those members have joined it.
fn closeness(first: &Answer, other: &Answer) -> [bool; 4] {
    let is_same = |name| first.field(name) == other.field(name);
    let follows = other.heard_leader().is_some() && is_same("leader") && is_same("term");
    [!are_separate(first, other), lists(first, other), follows, is_same("cluster_id")]
}

/// Whether a server leads a working cluster: it has a majority, or it is the only member. A single server counts even
/// if it has stopped serving.
fn leads_working_cluster(answer: &Answer) -> bool {
    answer.has_majority() || answer.is_leader() && answer.members().len() == 1
}

/// Whether two servers belong to different clusters, by the three rules in the module comment. `first` is the first
/// server of a side.
fn are_separate(first: &Answer, other: &Answer) -> bool {
    let says = |answer: &Answer, field| answer.number(field) == Some(1);
    let ids_differ = match (first.field("cluster_id"), other.field("cluster_id")) {
        (Some(one), Some(other)) => one != other,
        // A new cluster has no ID yet.
        _ => {
            leads_working_cluster(first) && says(other, "peer_in_other_cluster")
                || says(first, "peer_knows_other_directory") && !lists(first, other)
        }
    };
    ids_differ
        || leads_working_cluster(first) && leads_working_cluster(other) && !(lists(first, other) && lists(other, first))
}

/// Whether the server `first` lists `other` as a member, with the ID and the address that `other` has for itself.
fn lists(first: &Answer, other: &Answer) -> bool {
    let self_listed = other.members().into_iter().find(|it| Some(it.id) == other.field("member"));
    self_listed.is_some_and(|self_listed| {
        first.members().iter().any(|it| (it.id, it.address) == (self_listed.id, self_listed.address))
    })
}

/// Formats the addresses of one side's servers, and the number of keys on the server that has applied the most entries.
pub(super) fn describe(side: &Answers) -> String {
    let by_process: BTreeMap<_, _> =
        side.iter().filter_map(|(at, it)| Some((it.as_ref().ok()?.field("run_id"), &**at))).collect();
    let mut addresses: Vec<&str> = by_process.into_values().collect();
    addresses.sort_unstable();
    let most_current =
        side.values().flatten().max_by_key(|it| it.number("applied_index")).expect("a side has a server");
    let counts = info_lines(most_current.info.as_bytes())
        .filter_map(|(_, line)| line.strip_prefix("keys=")?.split(',').next()?.parse().ok());
    let keys = match counts.fold(0, u64::saturating_add) {
        // A member that has restarted and has no leader may not have applied its log. It can then report zero keys
        // although it has all the data.
        _ if most_current.field("state_age_ms") == Some("-1") => {
            "an unknown number of keys (its log is not applied yet)".to_owned()
        }
        1 => "1 key".to_owned(),
        count => format!("{count} keys"),
    };
    format!("{} with {keys}", addresses.join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The server whose ID is `id`, at the address of the same name. It lists the members in `listed`, and leads them
    /// unless its `fields` name a leader. A member in capitals is unreachable.
    fn server(id: char, listed: &str, fields: &str) -> (String, Result<Answer, Failure>) {
        let line = |(number, listed): (usize, char)| {
            let (id, flag) = (listed.to_ascii_lowercase(), u8::from(listed.is_lowercase()));
            format!(";member{number}:id={id},address={id},role=follower,reachable={flag},working={flag}")
        };
        let (role, list) = match fields.contains("leader:") {
            true => ("follower", String::new()),
            false => ("leader", listed.chars().enumerate().map(line).collect()),
        };
        let addresses = Vec::from_iter(listed.to_lowercase().chars().map(|id| format!("{id}={id}"))).join(",");
        let info =
            format!("{fields};run_id:{id};member:{id};leader:{id};raft_role:{role};member_addresses:{addresses}{list}");
        (id.to_string(), Ok(Answer { info: info.replace(';', "\r\n") }))
    }

    /// The servers of each side, in alphabetical order.
    fn sides(servers: &[(char, &str, &str)]) -> String {
        let sides = split(&servers.iter().map(|(id, listed, fields)| server(*id, listed, fields)).collect());
        let names = |side: &Answers| String::from_iter(side.iter().filter(|it| it.1.is_ok()).map(|it| it.0.as_str()));
        let mut names = Vec::from_iter(sides.iter().map(names));
        names.sort();
        names.join(" ")
    }

    #[test]
    fn servers_are_separate_by_their_cluster_ids_their_lists_or_their_own_words() {
        let stranger = "leader:-;peer_in_other_cluster:1";
        for (servers, expected) in [
            ([('a', "ab", "cluster_id:1"), ('b', "ab", "cluster_id:1")], "ab"),
            ([('a', "ab", "cluster_id:1"), ('b', "ab", "cluster_id:2;leader:-")], "a b"),
            ([('a', "ab", "cluster_id:1"), ('b', "ab", "leader:-")], "ab"),
            ([('a', "a", "cluster_id:1"), ('b', "b", "cluster_id:1")], "a b"),
            ([('a', "A", ""), ('b', "b", "")], "a b"),
            ([('a', "ab", ""), ('b', "b", "")], "a b"),
            ([('a', "a", ""), ('b', "ab", "")], "a b"),
            ([('a', "a", ""), ('b', "Ab", "")], "ab"),
            ([('a', "a", ""), ('b', "ab", stranger)], "a b"),
            ([('a', "aB", ""), ('b', "ab", stranger)], "ab"),
            ([('a', "a", "peer_knows_other_directory:1"), ('b', "ab", "leader:-")], "a b"),
            ([('a', "ab", "peer_knows_other_directory:1"), ('b', "ab", "leader:-")], "ab"),
        ] {
            assert_eq!(sides(&servers), expected, "{servers:?}");
        }
    }

    #[test]
    fn a_server_that_may_belong_to_either_side_goes_by_the_strongest_evidence() {
        let stranger = "term:1;peer_in_other_cluster:1";
        for (listed_by_b, fields_of_c, expected) in [
            ("Abc", "cluster_id:1;term:1;leader:b;master_last_io_seconds_ago:0", "a bc"),
            ("Abc", "cluster_id:1;term:1;leader:b;master_last_io_seconds_ago:1", "ac b"),
            ("Abc", "cluster_id:1;term:2;leader:b;master_last_io_seconds_ago:0", "ac b"),
            ("Abc", "cluster_id:1;term:1;leader:d;master_last_io_seconds_ago:0", "ac b"),
            ("Abc", "leader:-", "a bc"),
            ("Abc", "cluster_id:1;leader:-", "ac b"),
            ("Abd", "term:1;leader:b;master_last_io_seconds_ago:0", "ac b"),
        ] {
            let servers =
                [('a', "aBc", "cluster_id:1;term:5"), ('b', listed_by_b, stranger), ('c', "abc", fields_of_c)];
            assert_eq!(sides(&servers), expected, "{listed_by_b}, {fields_of_c}");
        }
    }

    #[test]
    fn a_side_has_the_keys_of_all_databases_at_the_member_that_has_applied_most() {
        for (fields, keys) in [
            ("", "0 keys"),
            ("db0:keys=1,expires=1", "1 key"),
            ("db0:keys=2,expires=1;db7:keys=10,expires=0", "12 keys"),
            ("state_age_ms:-1", "an unknown number of keys (its log is not applied yet)"),
        ] {
            let ahead = server('a', "ab", &format!("applied_index:10;{fields}"));
            let side = [ahead, server('b', "ab", "applied_index:9;db0:keys=99,expires=0")].into();
            assert_eq!(describe(&side), format!("a, b with {keys}"));
        }
    }
}
