//! Compares the reasons in the replica's log with the messages that the same log shows.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use super::bench::{simulator, stdout};
use crate::child;

/// A line of a replica's log, without its level.
struct Line {
    seconds: f64,
    text: String,
}

/// The log of each replica, in a few runs with crashes, partitions and lost messages.
fn logs() -> Vec<Vec<Line>> {
    let runs = [
        ("crash-3", "7"),
        ("advanced-4", "1"),
        ("advanced-2", "5"),
        ("partition-3", "2"),
        ("advanced-2", "700007"),
        ("replicas-3", "700000"),
    ];
    let logs = runs.into_iter().flat_map(|(test, seed)| {
        let mut command = child::command(simulator());
        command.env("RUST_LOG", "debug").args([test, "--virtual", "--seed", seed, "-c"]);
        let output = stdout(&command.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/../configs")).output().unwrap());
        let mut logs: BTreeMap<String, Vec<Line>> = BTreeMap::new();
        for (time, rest) in output.lines().filter_map(|line| line.strip_prefix('[')?.split_once("  Replica ")) {
            let (replica, rest) = rest.split_once("]: [").unwrap();
            let line = Line { seconds: time.parse().unwrap(), text: rest.split_once("] ").unwrap().1.to_owned() };
            logs.entry(replica.to_owned()).or_default().push(line);
        }
        logs.into_values()
    });
    logs.collect()
}

/// Calls `check` for each line that contains `part`, with the replica's earlier lines. There must be such a line.
fn check_each(part: &str, check: impl Fn(&Line, &[Line]) -> bool) {
    static LOGS: LazyLock<Vec<Vec<Line>>> = LazyLock::new(logs);
    let mut count = 0;
    for log in LOGS.iter() {
        for (at, line) in log.iter().enumerate().filter(|(_, line)| line.text.contains(part)) {
            assert!(check(line, &log[..at]), "at {} s: {}", line.seconds, line.text);
            count += 1;
        }
    }
    assert!(count > 0, "no line has {part:?}");
}

fn word_after<'a>(line: &'a Line, part: &str) -> &'a str {
    line.text.split_once(part).unwrap().1.split([' ', ';', ':']).next().unwrap()
}

#[test]
fn a_campaign_names_an_event_that_the_replica_has_seen() {
    check_each(": asking for pre-votes (", |line, earlier| {
        let has_seen = |part: &str, seconds: f64| {
            earlier.iter().any(|it| it.text.contains(part) && it.seconds > line.seconds - seconds)
        };
        match line.text.split(' ').collect::<Vec<_>>()[..] {
            // The election timeout is at least 4 s.
            ["nothing", "heard", ..] => !has_seen(" append term=", 3.99),
            ["leader", id, "is", "suspected", ..] => has_seen(&format!("to leader {id}: suspecting"), 1.0),
            [id, "has", "begun", "a", "campaign,", ..] => has_seen(&format!("<- {id} pre_vote "), 1.0),
            _ => true,
        }
    });
}

#[test]
fn a_held_get_names_the_put_that_it_waits_for() {
    check_each("to its key at index ", |line, earlier| {
        let key = |line: &Line| line.text.split('"').nth(1).map(str::to_owned);
        let request = |client: &str, lines: &[Line], kind: &str| {
            lines.iter().rfind(|it| it.text.starts_with(&format!("<- client {client} {kind} "))).and_then(key)
        };
        let entry = format!(" is entry {}@", word_after(line, "at index "));
        // A put that an earlier leader has logged has no line here.
        earlier.iter().rposition(|it| it.text.contains(&entry)).is_none_or(|at| {
            let wanted = request(word_after(line, "of client "), earlier, "get").unwrap();
            let put = format!("<- client {} put {wanted:?}", word_after(&earlier[at], "of client "));
            earlier[..at].iter().any(|it| it.text.starts_with(&put))
        })
    });
}

#[test]
fn a_retry_names_an_entry_that_no_response_has_shown_on_a_quorum() {
    check_each("retry after ", |line, earlier| {
        let index: u64 = word_after(line, "without a quorum for index ").parse().unwrap();
        let of_term = earlier.iter().rev().take_while(|it| !it.text.starts_with("leading term "));
        of_term.filter(|it| it.text.starts_with("<- ") && it.text.contains(" append_response ")).all(|response| {
            let matched = response.text.split(' ').filter_map(|it| it.split_once(":matched=")?.1.parse().ok());
            // With the leader, two followers are a quorum of five.
            matched.filter(|it: &u64| *it >= index).count() < 2
        })
    });
}

#[test]
fn a_retry_blames_a_response_only_if_one_has_come_since_the_last_route() {
    check_each("the last response did not complete", |_, earlier| {
        let last = earlier.iter().rfind(|it| it.text.starts_with("route ") || it.text.contains(" append_response "));
        last.is_some_and(|it| it.text.starts_with("<- "))
    });
}

#[test]
fn no_follower_is_sent_the_same_append_twice_in_one_step() {
    check_each(" append term=", |line, earlier| {
        let mut of_step =
            earlier.iter().rev().take_while(|it| it.seconds == line.seconds && it.text.starts_with("-> "));
        !line.text.starts_with("-> ") || of_step.all(|it| it.text != line.text)
    });
}

#[test]
fn a_late_retry_comes_when_the_log_has_announced_it() {
    check_each("retry after ", |line, earlier| {
        let is_cause = |it: &&Line| ["<- ", "-> ", "waiting "].iter().any(|start| it.text.starts_with(start));
        let wait = earlier.iter().rfind(|it| it.text.starts_with("waiting ") && it.text.contains(" ms to send index "));
        let is_announced = wait.is_some_and(|wait| {
            let ms: f64 = word_after(wait, "waiting ").parse().unwrap();
            (wait.seconds + ms / 1e3 - line.seconds).abs() < 0.005
        });
        is_announced || earlier.iter().rfind(is_cause).is_some_and(|it| line.seconds - it.seconds < 0.02)
    });
}
