//! Tests of how the HTML report presents the result of a run.

use serde_json::{Value, json};

use super::traces::FinishedRun;
use super::webdriver::Browser;

/// The page shows the causes of a failure in full. Even a long text gets no scrollbar of its own.
#[test]
#[ignore = "needs Debian's chromium and chromium-driver"]
fn the_causes_of_a_failure_stand_in_whole() {
    let browser = Browser::start();
    let played = FinishedRun::new("configs/simple-1.json", 1);
    let mut lines = played.lines.clone();
    let end = lines.last_mut().unwrap();
    let evidence: Vec<Value> = (0..5).map(|n| json!({"text": format!("evidence {n}")})).collect();
    let cause = json!({"text": "a cause ".repeat(60), "evidence": evidence});
    end["passed"] = json!(false);
    end["results"]["causes"] = json!([cause, cause, cause]);
    browser.open(&played.render(&lines));
    assert_eq!(browser.text("#verdict"), "✗ FAILED");
    assert!(browser.text("#story").contains("evidence 4"));
    let boxes = "[document.getElementById('story'), ...document.querySelectorAll('#story ul')]";
    let hidden = format!("Math.max(...{boxes}.map((it) => it.scrollHeight - it.clientHeight))");
    assert_eq!(browser.number(&hidden), 0.0);
    assert_eq!(browser.console_errors(), json!([]));
}

#[test]
#[ignore = "needs Debian's chromium and chromium-driver"]
fn a_run_that_ended_early_is_marked() {
    let browser = Browser::start();
    let played = FinishedRun::new("configs/simple-1.json", 1);
    let mut lines = played.lines.clone();
    let end = lines.last_mut().unwrap();
    end["passed"] = json!(false);
    end["results"]["warnings"] = json!(["packet storm"]);
    browser.open(&played.render(&lines));
    assert_eq!(browser.text("#verdict"), "✗ FAILED, INCOMPLETE");
    assert_eq!(browser.console_errors(), json!([]));
}

#[test]
#[ignore = "needs Debian's chromium and chromium-driver"]
fn an_excused_run_says_why_and_shows_its_tiers() {
    let browser = Browser::start();
    let played = FinishedRun::new("configs/advanced-3.json", 600_017);
    browser.open(&played.render(&played.lines));
    assert_eq!(browser.text("#verdict"), "EXCUSED");
    let story = browser.text("#story");
    assert!(story.contains("no replica can pass this draw: 4 clients") && !story.contains('✗'), "{story}");
    assert!(!browser.text("body").contains("not judged"));
    assert_eq!(browser.console_errors(), json!([]));
}

/// If a run ended early but passed, its HTML report must show no sign of failure.
#[test]
#[ignore = "needs Debian's chromium and chromium-driver"]
fn a_passed_run_has_no_cross() {
    let browser = Browser::start();
    let played = FinishedRun::new("configs/simple-1.json", 1);
    let mut lines = played.lines.clone();
    let end = lines.last_mut().unwrap();
    end["results"]["causes"] = json!([{"text": "message storm"}]);
    browser.open(&played.render(&lines));
    assert_eq!(browser.text("#verdict"), "✓ PASSED");
    assert!(browser.text("#story").starts_with("! message storm"));
}

/// Clicking *Follow* on an unanswered request makes the timeline show what happened after the request was sent.
#[test]
#[ignore = "needs Debian's chromium and chromium-driver"]
fn the_silence_after_an_open_request_is_shown() {
    let browser = Browser::start();
    let played = FinishedRun::new("configs/simple-1.json", 1);
    // Create an unanswered request: edit the trace so that the last successful answer is lost.
    let is_answer = |line: &&Value| line["effect"] == "completed";
    let answer = played.events("message").filter(is_answer).last().unwrap();
    let mut lines = played.lines.clone();
    for line in lines.iter_mut().filter(|line| *line == answer) {
        line["fate"] = json!("lost");
        let line = line.as_object_mut().unwrap();
        line.remove("arrived_ns");
        line.remove("effect");
    }
    browser.open(&played.render(&lines));
    browser.click("#story .link");
    let request = played.events("message").find(|line| line["MID"] == answer["MID"]).unwrap();
    let sent_ns = request["time_ns"].as_f64().unwrap();
    let end = played.lines.last().unwrap()["time_ns"].as_f64().unwrap();
    let to = browser.number("leasekv.diagram.view.to");
    assert!(to >= end.min(sent_ns + 9e9), "{sent_ns} {to} {end}");
    let panel = browser.text("#panel");
    assert!(panel.contains("not completed when the run ended"), "{panel}");
    browser.screenshot("open-request");
    assert_eq!(browser.console_errors(), json!([]));
}

/// The page of a failed run opens at the earliest evidence for its main cause, with few enough arrows to read.
#[test]
#[ignore = "needs Debian's chromium and chromium-driver"]
fn a_failed_run_opens_where_it_failed() {
    let browser = Browser::start();
    let played = FinishedRun::new("configs/simple-1.json", 1);
    let mut lines = played.lines.clone();
    let end = lines.last_mut().unwrap();
    let evidence = [20e9, 12e9].map(|time: f64| json!({"time_ns": time as u64, "text": "seen"}));
    end["passed"] = json!(false);
    end["results"]["causes"] = json!([{"text": "a cause", "evidence": evidence}]);
    browser.open(&played.render(&lines));
    let (from, to) = (browser.number("leasekv.diagram.view.from"), browser.number("leasekv.diagram.view.to"));
    assert!((11e9..12e9).contains(&from) && to > 12e9 && to <= 13e9, "{from} to {to}");
    assert_eq!(browser.console_errors(), json!([]));
}

#[test]
#[ignore = "needs Debian's chromium and chromium-driver"]
fn only_the_numbers_of_requests_are_links() {
    let browser = Browser::start();
    let played = FinishedRun::new("configs/simple-1.json", 1);
    let mut lines = played.lines.clone();
    let end = lines.last_mut().unwrap();
    let text = r#"put #1 (#2), but not #99999, x#3, "a #4" or `a #5`"#;
    end["passed"] = json!(false);
    end["results"]["causes"] = json!([{"text": text}, {"kind": "crash", "text": "ValueError: bad entry #6"}]);
    browser.open(&played.render(&lines));
    assert_eq!(browser.text("#story .cause"), format!("✗ {}", text.replace('`', "")));
    let links = browser.run("return [...document.querySelectorAll('.cause .link')].map((it) => it.textContent)");
    assert_eq!(links, json!(["#1", "#2"]));
    assert_eq!(browser.console_errors(), json!([]));
}
