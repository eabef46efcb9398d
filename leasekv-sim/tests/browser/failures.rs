//! Tests of what the page shows first about typical failures of other people's replicas. Each test makes the failure by
//! editing the trace of a correct run.

use serde_json::{Value, json};

use super::traces::FinishedRun;
use super::webdriver::Browser;

const SECOND: u64 = 1_000_000_000;

fn time(line: &Value) -> u64 {
    line["time_ns"].as_u64().unwrap_or(0)
}

/// Returns the trace without the replicas' states, with the lines `more`, and with `causes` as the reason of a failure.
fn failed(played: &FinishedRun, more: Vec<Value>, causes: Value) -> Vec<Value> {
    let mut lines: Vec<Value> = played.lines.iter().filter(|line| line["event"] != "state").cloned().collect();
    let mut end = lines.pop().unwrap();
    end["passed"] = json!(false);
    end["results"]["causes"] = causes;
    lines.extend(more);
    lines.sort_by_key(time);
    lines.push(end);
    lines
}

#[test]
#[ignore = "needs Debian's chromium and chromium-driver"]
fn three_leaders_at_once_are_three_turns() {
    let browser = Browser::start();
    let played = FinishedRun::new("configs/simple-1.json", 1);
    let mut lines = failed(&played, Vec::new(), json!([]));
    let leaders = ["0000", "0001", "0002"];
    for line in lines.iter_mut().filter(|line| line["event"] == "message" && line["request"].is_null()) {
        let leads = leaders.iter().any(|it| line["from"] == *it);
        line["data"]["leader"] =
            if leads { line["from"].clone() } else { json!(leaders[line["number"].as_u64().unwrap() as usize % 3]) };
        line["data"]["term"] = json!(1);
    }
    browser.open(&played.render(&lines));
    let at_20 = "leasekv.model.reigns.filter((it) => it.from < 2e10 && it.to > 2e10)";
    assert_eq!(browser.run(&format!("return {at_20}.map((it) => it.leader).sort()")), json!([0, 1, 2]));
    assert_eq!(browser.run(&format!("return {at_20}.map((it) => it.row).sort()")), json!([0, 1, 2]));
    let led = browser.text("#led");
    assert!(led.contains("; 3 turns. Up to 3 at once"), "{led}");
    assert_eq!(browser.console_errors(), json!([]));
}

#[test]
#[ignore = "needs Debian's chromium and chromium-driver"]
fn a_wrong_read_is_stated_once_above_the_diagram() {
    let browser = Browser::start();
    let played = FinishedRun::new("configs/simple-2.json", 2);
    let at = 9 * SECOND;
    let get = json!({"client": "0015", "request": 3, "op": "get", "key": "k", "value": "v1",
        "invoked_ns": at - 1_000, "returned_ns": at});
    let violations = vec![
        json!({"event": "violation", "time_ns": at, "kind": "history", "name": "linearizability",
            "text": "a stale get", "operations": [get]}),
        json!({"event": "violation", "time_ns": at, "kind": "incorrect", "name": "incorrect answer",
            "text": "a stale answer"}),
    ];
    let causes = json!([
        {"kind": "incorrect", "text": format!("a stale value: {}", "with a reason ".repeat(30)),
            "evidence": [{"time_ns": at - SECOND, "text": "a put"}, {"time_ns": at, "text": "a stale read"}]},
        {"kind": "not_linearizable", "text": "a stale history", "evidence": []},
    ]);
    browser.open(&played.render(&failed(&played, violations, causes)));
    assert_eq!(browser.number("document.body.innerText.split('a stale').length - 1"), 1.0);
    assert_eq!(browser.number("document.querySelectorAll('.event.violation').length"), 1.0);
    let top = browser.number("document.getElementById('diagram').getBoundingClientRect().top");
    assert!(top < 400.0, "the diagram begins at {top}");
    assert!(browser.text("#proofs").contains("get → “v1”"));
    browser.click("#proofs summary");
    assert!(browser.text("#proofs").contains("a stale answer"));
    assert_eq!(browser.console_errors(), json!([]));
}

/// A kept trace: it has no states, 10 MB of one replica's output, and no messages from 10 to 15 s.
#[test]
#[ignore = "needs Debian's chromium and chromium-driver"]
fn a_kept_trace_shows_the_prints_at_the_failure_and_says_what_it_lacks() {
    let browser = Browser::start();
    let played = FinishedRun::new("configs/simple-1.json", 1);
    let print = |n: u64| {
        let text = format!("print {n} {}", "x".repeat(1_000));
        json!({"event": "output", "time_ns": n * 3_000_000, "replica": "0002", "stream": "stdout", "text": text})
    };
    let causes = json!([{"kind": "incorrect", "text": "-", "evidence": [{"time_ns": 18 * SECOND, "text": "a get"}]}]);
    let mut lines = failed(&played, (1..=10_000).map(print).collect(), causes);
    lines.retain(|line| line["event"] != "message" || !(10 * SECOND..15 * SECOND).contains(&time(line)));
    for (number, line) in lines.iter_mut().filter(|line| line["event"] == "message").enumerate() {
        line["number"] = json!(number);
    }
    lines[0]["options"] = json!({"virtual": false, "message_gaps": [[10 * SECOND, 15 * SECOND]]});
    lines.last_mut().unwrap()["left_out"] = json!(7);
    browser.open(&played.render(&lines));
    let story = browser.text("#story");
    assert!(story.contains("7 messages, including all from 10.000 s to 15.000 s"), "{story}");
    browser.run("leasekv.showLane(2, 18e9)");
    let panel = browser.text("#panel");
    assert!(panel.contains("print 5990 ") && panel.contains("print 6000 "), "{panel}");
    assert_eq!(panel.matches("printed lines are only in the trace").count(), 2, "{panel}");
    assert!(panel.contains("LEASEKV_STATE") && panel.contains("--seed 1 --report report.html"), "{panel}");
    assert_eq!(browser.console_errors(), json!([]));
}

/// No put is acknowledged from 8 s on, and the leader is killed at 15 s.
#[test]
#[ignore = "needs Debian's chromium and chromium-driver"]
fn a_standstill_is_shown_where_it_began() {
    let browser = Browser::start();
    let played = FinishedRun::new("configs/crash-3.json", 3);
    let at_kill = json!([{"time_ns": time(played.first_event("fault")), "text": "the kill"}]);
    for cause in
        [json!({"kind": "rule", "text": "-"}), json!({"kind": "no_recovery", "text": "-", "evidence": at_kill})]
    {
        let mut lines = failed(&played, Vec::new(), json!([cause]));
        for line in lines.iter_mut().filter(|line| line["effect"] == "completed" && time(line) > 8 * SECOND) {
            line["fate"] = json!("lost");
            line.as_object_mut().unwrap().retain(|key, _| key != "arrived_ns" && key != "effect");
        }
        browser.open(&played.render(&lines));
        let story = browser.text("#story");
        assert!(story.contains("Standstill from 8.") && !story.contains("any more"), "{story}");
        let (from, to) = (browser.number("leasekv.diagram.view.from"), browser.number("leasekv.diagram.view.to"));
        assert!(from > 7e9 && from < to && to < 10e9, "{from} to {to}");
        assert_eq!(browser.console_errors(), json!([]));
    }
}
