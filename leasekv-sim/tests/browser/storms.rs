//! Tests that the HTML page copes with a huge number of messages and output lines.

use std::time::Duration;

use serde_json::{Value, json};

use super::traces::FinishedRun;
use super::webdriver::Browser;

const STORM_MESSAGES: u64 = 300_000;
/// The number of output lines with which a replica floods the trace.
const LINES: u64 = 100_000;

/// The HTML page must stay small and open quickly, even with a huge number of messages. So it draws similar messages as
/// one shape (a band). Failures, and messages that complete a request, are still drawn individually.
#[test]
#[ignore = "needs Debian's chromium and chromium-driver"]
fn a_storm_is_drawn_as_bands() {
    let browser = Browser::start();
    let played = FinishedRun::new("configs/crash-3.json", 3);
    let (ids, begin, end) = (["0000", "0001", "0002", "0003", "0004"], 8e9, 30e9);
    let mut lines: Vec<Value> = played.lines.clone();
    let last = lines.pop().expect("an end");
    let at = |n: u64, of: u64| (begin + (end - begin) * n as f64 / of as f64) as u64;
    for n in 0..STORM_MESSAGES {
        let (from, to) = (ids[n as usize % 5], ids[(n as usize + 1) % 5]);
        let time = at(n, STORM_MESSAGES);
        let fate = if n == 123_456 { "lost" } else { "delivered" };
        let mut line = json!({"event": "message", "time_ns": time, "from": from, "to": to, "type": "echo",
            "fate": fate, "data": {"src": from, "dst": to, "leader": "FFFF", "type": "echo", "n": n}});
        if fate == "delivered" {
            line["arrived_ns"] = json!(time + 50_000);
        }
        lines.push(line);
    }
    for n in 0..LINES {
        lines.push(json!({"event": "output", "time_ns": at(n, LINES), "replica": "0002",
            "stream": "stdout", "text": format!("line number {n} of very many")}));
    }
    lines[1..].sort_by_key(|line| line["time_ns"].as_u64());
    let mut number = 0;
    let mut new_numbers = std::collections::HashMap::new();
    for line in lines.iter_mut().filter(|line| line["event"] == "message") {
        if let Some(before) = line["number"].as_u64() {
            new_numbers.insert(before, number);
        }
        line["number"] = json!(number);
        number += 1;
    }
    for line in lines.iter_mut().filter(|line| line["event"] == "state") {
        let causes = line["causes"].as_array().cloned().unwrap_or_default();
        let moved = causes.iter().filter_map(|it| new_numbers.get(&it.as_u64()?));
        line["causes"] = json!(moved.collect::<Vec<_>>());
    }
    lines.push(last);
    let page = played.render(&lines);
    let size = std::fs::metadata(&page).expect("a page").len();
    assert!(size <= 10_000_000, "{size} bytes");
    let expected = Duration::from_secs(3);
    let took = browser.time_to_open(&page, expected);
    println!("a storm of {STORM_MESSAGES} messages: {size} bytes, drawn after {took:?}");
    if std::env::var("LEASEKV_BROWSER").is_ok_and(|it| it == "required") {
        assert!(took <= expected, "the page took {took:?}");
    }
    assert_eq!(browser.console_errors(), json!([]));
    // The page must count every message, and the diagram must cover nearly all of them, singly or in groups. Two kinds
    // must stay single messages in the page's data: the only lost one (fate 1), and those that completed a request
    // (effect 0).
    let shown = browser.number("leasekv.diagram.shown()");
    assert!(shown >= number as f64 * 0.99, "{shown} of {number}");
    assert_eq!(browser.number("leasekv.model.total"), f64::from(number));
    let lost = "leasekv.data.messages.fate.filter((fate) => fate === 1).length";
    assert_eq!(browser.number(lost), 1.0);
    let completed = "leasekv.data.messages.effect.filter((effect) => effect === 0).length";
    let expected = played.events("message").filter(|it| it["effect"] == "completed");
    assert_eq!(browser.number(completed), expected.count() as f64);
    // The page draws many similar messages as one shape, a band. Selecting a band must show its details in the panel.
    let band = browser.run("leasekv.showBand(leasekv.model.bands[0]); return null");
    assert_eq!(band, Value::Null);
    let panel = browser.text("#panel");
    assert!(panel.contains("× ") && panel.contains("trace only"), "{panel}");
    // The replicas' output must be searchable.
    browser.type_into("#search", "number 17 of\n");
    let panel = browser.text("#panel");
    assert!(panel.contains("line number 17 of very many"), "{panel}");
    browser.screenshot("storm");
}
