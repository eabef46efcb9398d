//! Tests that a page says nothing false: it rounds no number, says what it leaves out, and lets no dead replica get a
//! request.

use serde_json::{Value, json};

use super::source::Program;
use super::traces::FinishedRun;
use super::webdriver::Browser;

/// JavaScript's numbers cannot tell it from its neighbours.
const LARGE: u64 = u64::MAX - 2;
/// Each replica exits at its first request.
const CRASHES: (&str, &str) = ("self.answer(message)", "sys.exit(3)");

#[test]
#[ignore = "needs Debian's chromium and chromium-driver"]
fn a_seed_above_2_to_the_53_is_exact_on_every_page() {
    let (program, browser) = (Program::with(&[CRASHES]), Browser::start());
    let next = LARGE + 1;
    program.bench(&format!("-r @replica.py get put --virtual --seed {LARGE} --report @all.html"));
    program.bench(&format!("-r @replica.py get --virtual --seeds {LARGE},{next} --keep @kept --report @sweep.html"));
    for (page, parts) in [
        ("all.html", vec![format!(" {LARGE}")]),
        ("all.get.html", vec![format!("seed {LARGE} · ")]),
        ("sweep.html", vec![format!("(seeds {LARGE} to {next})"), format!("with seed {next}:")]),
    ] {
        browser.open(&program.path(page));
        let text = browser.text("body");
        assert!(parts.iter().all(|part| text.contains(part)), "{parts:?} in {text}");
        let all = browser.run("return ['header', 'main'].map((it) => document.querySelector(it).textContent).join()");
        assert!(!all.to_string().contains(&(LARGE as f64).to_string()), "{page}");
        assert_eq!(browser.console_errors(), json!([]));
    }
}

#[test]
#[ignore = "needs Debian's chromium and chromium-driver"]
fn large_numbers_in_messages_and_states_are_exact_and_roles_may_have_capitals() {
    let (browser, played) = (Browser::start(), FinishedRun::new("configs/start/get.json", 2));
    let mut lines = played.lines.clone();
    for line in &mut lines {
        if line["type"] == "append" {
            line["data"]["stamp"] = json!(LARGE);
        } else if line["role"] == "leader" {
            (line["role"], line["term"]) = (json!("Leader"), json!(LARGE));
        }
    }
    browser.open(&played.render(&lines));
    assert!(browser.text(".event.election").ends_with(&format!(" leads term {LARGE}")));
    browser.run("leasekv.showMessage(leasekv.model.messages.kind.indexOf(leasekv.data.kinds.indexOf('append')))");
    assert!(browser.text("#panel .json").contains(&format!("\"stamp\": {LARGE}")));
    assert_eq!(browser.console_errors(), json!([]));
}

#[test]
#[ignore = "needs Debian's chromium and chromium-driver"]
fn requests_after_the_crash_of_all_replicas_have_no_receiver_and_their_table_says_that_it_is_cut() {
    let (program, browser) = (Program::with(&[CRASHES]), Browser::start());
    program.bench("-r @replica.py simple-1 --virtual --seed 1 --report @report.html");
    browser.open(&program.path("report.html"));
    browser.type_into("#search", "#400\u{E007}");
    assert!(browser.text(".steps .request").ends_with("asks nobody: put: no replica was alive to receive it"));
    browser.click(".steps .request button");
    assert!(browser.text("#panel .facts").contains("fate no replica was alive to receive it"));

    browser.click(".costs details:last-child summary");
    let table = browser.text(".costs details:last-child");
    assert!(table.starts_with("Never answered: 500\nThe first 200 of 500 are listed.\n"), "{table}");
    browser.screenshot("never-answered");
    assert_eq!(browser.console_errors(), json!([]));
}

#[test]
#[ignore = "needs Debian's chromium and chromium-driver"]
fn a_page_without_room_for_all_states_shows_no_empty_log() {
    let (browser, played) = (Browser::start(), FinishedRun::new("configs/start/get.json", 2));
    let mut lines = played.lines.clone();
    let end = lines.pop().unwrap();
    let state =
        |n: u64| -> Value { json!({"event": "state", "time_ns": end["time_ns"], "replica": "0000", "waiting": n}) };
    lines.extend((0..60_000).map(state));
    lines.push(end);
    browser.open(&played.render(&lines));
    assert!(browser.text("#story").contains("Only in the trace: the replicas' logs"));
    browser.run("leasekv.showLane(0, leasekv.model.end)");
    let panel = browser.text("#panel");
    assert!(panel.contains("log is in the trace only") && !panel.contains("0 entries"), "{panel}");
    assert_eq!(browser.console_errors(), json!([]));
}
