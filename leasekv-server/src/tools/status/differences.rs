//! The notes on releases and options that differ between the members, and on the format that `--hold-version` keeps.

use std::collections::BTreeMap;

use super::answer::{Answer, Answers};

/// The options that decide whether a request is refused, or what it is promised, each with its field in `INFO`. If they
/// differ, the result depends on which member leads or serves. A member that lacks the field is left out.
const OPTIONS: [(&str, &str); 6] = [
    (MAX_MEMORY, "maxmemory"),
    ("--reads", "reads"),
    ("--refuse-flush", "refuse_flush"),
    ("--max-request", "max_request"),
    ("--max-request-time", "max_request_time"),
    ("--max-outcome", "max_outcome"),
];
const MAX_MEMORY: &str = "--max-memory";

pub(super) fn notes(answers: &Answers) -> Vec<String> {
    // A member may answer at several addresses.
    let members: BTreeMap<&str, &Answer> =
        answers.values().flatten().filter_map(|answer| Some((answer.field("member")?, answer))).collect();
    let mut notes = Vec::from_iter(OPTIONS.iter().filter_map(|(option, field)| difference(option, field, &members)));
    notes.extend(release_note(&members));
    notes.extend(format_note(&members));
    notes
}

/// The IDs of the members, grouped by their values of `field`.
fn by_value<'a>(field: &str, members: &BTreeMap<&'a str, &'a Answer>) -> BTreeMap<&'a str, Vec<&'a str>> {
    let mut by_value: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for (id, value) in members.iter().filter_map(|(id, answer)| Some((*id, answer.field(field)?))) {
        by_value.entry(value).or_default().push(id);
    }
    by_value
}

fn listed(by_value: &BTreeMap<&str, Vec<&str>>) -> String {
    Vec::from_iter(by_value.iter().map(|(value, ids)| format!("{value} at {}", ids.join(" and ")))).join("; ")
}

fn release_note(members: &BTreeMap<&str, &Answer>) -> Option<String> {
    let releases = by_value("leasekv_version", members);
    (releases.len() > 1).then(|| {
        format!("the members run different releases, so finish the upgrade or downgrade: {}", listed(&releases))
    })
}

fn difference(option: &str, field: &str, members: &BTreeMap<&str, &Answer>) -> Option<String> {
    let by_value = by_value(field, members);
    // The default depends on the machine's memory, which differs a little even between machines of one type.
    let sizes = || by_value.keys().filter_map(|value| value.parse::<u64>().ok());
    if by_value.len() < 2 || option == MAX_MEMORY && sizes().min() >= sizes().max().map(|most| most - most / 20) {
        return None;
    }
    Some(format!(
        "{option} differs between the members, so requests may fare differently after a failover: {}",
        listed(&by_value)
    ))
}

/// Says whether an earlier format is kept, if it is or if a member asks for that.
fn format_note(members: &BTreeMap<&str, &Answer>) -> Option<String> {
    let highest = |field| members.values().filter_map(|answer| answer.number(field)).max();
    // A member that has not been sent the upgrade yet will get it.
    let (version, latest) = (highest("log_version")?, highest("latest_log_version")?);
    let holders = members.iter().filter(|(_, answer)| answer.number("hold_version") == Some(1));
    let holders = Vec::from_iter(holders.map(|(id, _)| *id)).join(" and ");
    let waits = format!("the format upgrade to log version {latest} has not been made");
    let downgrade = format!("A downgrade to a release that reads log version {version} is possible");
    // A new cluster upgrades its format as soon as all members have connected.
    let is_imminent = members.values().all(|answer| {
        answer.number("hold_version") == Some(0)
            && answer.number("latest_log_version") == Some(latest)
            && answer.listed_members().len() == members.len()
    });
    match (version < latest, holders.is_empty()) {
        (true, false) => Some(format!("{waits}, because of --hold-version at {holders}. {downgrade}")),
        (true, true) if !is_imminent => Some(format!(
            "{waits}, because a member has --hold-version, is down, or runs an earlier release. {downgrade} until then"
        )),
        (false, false) => Some(format!(
            "--hold-version at {holders} has no effect: the cluster has log version {version} already, so a release that \
             does not read that is refused"
        )),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The notes for three members that report these fields.
    fn notes_for(fields: [&str; 3]) -> Vec<String> {
        let list = String::from_iter((0..3).map(|number| format!("member{number}:id={number},address=a\n")));
        let answer =
            |(fields, id)| (format!("host:{id}"), Ok(Answer { info: format!("{fields}\nmember:{id}\n{list}") }));
        notes(&fields.into_iter().zip(1..).map(answer).collect())
    }

    #[test]
    fn each_option_that_differs_has_a_note_with_the_values() {
        for (option, field) in OPTIONS {
            let [usual, other] = [1_000, 100].map(|value| format!("{field}:{value}"));
            let notes = notes_for([&usual, &other, &usual]);
            assert!(notes.len() == 1 && notes[0].starts_with(&format!("{option} differs")), "{notes:?}");
            assert!(notes[0].ends_with(": 100 at 2; 1000 at 1 and 3"), "{notes:?}");
            assert_eq!(notes_for([&usual, "", &usual]), [""; 0]);
        }
    }

    #[test]
    fn a_half_upgraded_cluster_has_a_note_with_the_releases() {
        let [old, new] = ["leasekv_version:0.13.0", "leasekv_version:0.14.0"];
        let notes = notes_for([new, old, old]).concat();
        assert!(notes.contains("different releases") && notes.ends_with(": 0.13.0 at 2 and 3; 0.14.0 at 1"), "{notes}");
        assert_eq!(notes_for([new, "", new]), [""; 0]);
    }

    #[test]
    fn limits_for_memory_may_differ_by_a_twentieth_but_not_be_missing() {
        let counts =
            ["maxmemory:950", "maxmemory:949", "maxmemory:0"].map(|it| notes_for(["maxmemory:1000", it, ""]).len());
        assert_eq!(counts, [0, 1, 1]);
    }

    #[test]
    fn a_note_says_whether_the_earlier_format_is_still_kept() {
        for (version, holds, expected) in [
            (8, ["0", "1", "0"], "--hold-version at 2. A downgrade to a release that reads log version 8 is possible"),
            (8, ["0", "unknown", "0"], "is possible until then"),
            (9, ["1", "1", "0"], "--hold-version at 1 and 2 has no effect"),
            (8, ["0"; 3], ""),
            (9, ["0", "unknown", "0"], ""),
        ] {
            let fields = holds.map(|it| format!("log_version:{version}\nlatest_log_version:9\nhold_version:{it}"));
            let notes = notes_for(fields.each_ref().map(String::as_str)).concat();
            assert!(notes.contains(expected) && notes.is_empty() == expected.is_empty(), "{holds:?}: {notes}");
        }
    }
}
