//! Sorts the servers by cluster. Terms and member IDs mean something only within one cluster.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::answer::{Answer, Answers, Failure};
use crate::member::peers::OF_ANOTHER_CLUSTER;
use crate::member::peers::split_brain::REMEMBERS_ANOTHER;
use crate::server::tools::resp::info_lines;

/// Returns the answers once for each cluster, with the other clusters' servers as unreachable.
pub(super) fn split(answers: &Answers) -> Vec<Answers> {
    let mut servers: Vec<_> = answers.iter().filter_map(|(address, it)| Some((address, it.as_ref().ok()?))).collect();
    servers.sort_by_cached_key(|(_, answer)| Reverse((is_complete(answer), answer.rank())));
    let foreign = Failure::Unavailable("unreachable: a server of another cluster has its address".to_owned());
    let mut none = answers.clone();
    none.values_mut().filter(|it| it.is_ok()).for_each(|it| *it = Err(foreign.clone()));
    // Each side with its best informed server.
    let mut sides: Vec<(&Answer, Answers)> = Vec::new();
    for (address, answer) in servers {
        if sides.iter().all(|(view, _)| are_separate(view, answer)) {
            sides.push((answer, none.clone()));
        }
        let best = sides.iter_mut().min_by_key(|(view, _)| Reverse(closeness(view, answer)));
        best.expect("there is a side").1.insert(address.clone(), Ok(answer.clone()));
    }
    sides.into_iter().map(|(_, side)| side).collect()
}

/// The evidence that `other` is in the cluster of `view`, the strongest first. With `--peers`, two clusters list the same
/// members, and the newer one has no ID while it lacks one of them.
fn closeness(view: &Answer, other: &Answer) -> [bool; 4] {
    let is_same = |name| view.field(name) == other.field(name);
    let follows = other.heard_leader().is_some() && is_same("leader") && is_same("term");
    [!are_separate(view, other), lists(view, other), follows, is_same("cluster_id")]
}

/// Whether a server leads a whole cluster. A single server does, even if it has stopped serving.
fn is_complete(answer: &Answer) -> bool {
    answer.has_majority() || answer.leads() && answer.members().len() == 1
}

fn are_separate(view: &Answer, other: &Answer) -> bool {
    let says = |answer: &Answer, text| answer.field("not_ready_reason").is_some_and(|it| it.contains(text));
    let ids_differ = match (view.field("cluster_id"), other.field("cluster_id")) {
        (Some(one), Some(other)) => one != other,
        // A new cluster has no ID yet, and releases up to 0.7.0 show none.
        _ => {
            is_complete(view) && says(other, OF_ANOTHER_CLUSTER) || says(view, REMEMBERS_ANOTHER) && !lists(view, other)
        }
    };
    ids_differ || is_complete(view) && is_complete(other) && !(lists(view, other) && lists(other, view))
}

/// Whether `view` names `other` as a member, with the ID and the address that `other` has for itself.
fn lists(view: &Answer, other: &Answer) -> bool {
    let own = other.members().into_iter().find(|it| Some(it.id) == other.field("member"));
    own.is_some_and(|own| view.members().iter().any(|it| (it.id, it.address) == (own.id, own.address)))
}

/// Names the servers of one side, and its number of keys.
pub(super) fn describe(side: &Answers) -> String {
    let by_process: BTreeMap<_, _> =
        side.iter().filter_map(|(at, it)| Some((it.as_ref().ok()?.field("run_id"), &**at))).collect();
    let mut addresses: Vec<&str> = by_process.into_values().collect();
    addresses.sort_unstable();
    let view = side.values().flatten().max_by_key(|it| it.number("applied_index")).expect("a side has a server");
    let counts = info_lines(view.info.as_bytes())
        .filter_map(|(_, line)| line.strip_prefix("keys=")?.split(',').next()?.parse().ok());
    let keys = match counts.fold(0, u64::saturating_add) {
        // After a restart without a leader, a member with all the data may count no key.
        _ if view.field("state_age_ms") == Some("-1") => {
            "an unknown number of keys (its log is not applied yet)".to_owned()
        }
        1 => "1 key".to_owned(),
        count => format!("{count} keys"),
    };
    format!("{} with {keys}", addresses.join(", "))
}
