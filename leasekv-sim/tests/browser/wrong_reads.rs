//! Tests of the page about a replica that acknowledges puts too early, and loses one. The early `ok` is the first
//! cause, and a get returns a wrong value.

use serde_json::{Value, json};

use super::source::{Program, STORES};
use super::webdriver::Browser;

const ANSWERS_AT_ONCE: (&str, &str) = (r#"self.send("FFFF", "copy","#, r#"self.send(request["src"], "ok","#);

/// The page of such a run, and the trace's lines for the lost put and for the first get of its key.
struct WrongRead {
    browser: Browser,
    program: Program,
    put: Value,
    get: Value,
}

impl WrongRead {
    /// The replica stores the Python expression `instead` in place of the fifth put's value.
    fn open(instead: &str) -> WrongRead {
        let loses = format!("self.values[key] = {instead} if self.puts == 4 else value");
        let program = Program::with(&[ANSWERS_AT_ONCE, (STORES, &loses)]);
        program.bench("-r @replica.py simple-1 --virtual --seed 1 --report @report.html --trace @trace.jsonl");
        let trace = program.read("trace.jsonl");
        let lines: Vec<Value> = trace.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
        let wrong = lines.iter().find(|line| line["effect"] == "wrong").expect("a wrong answer");
        let get = lines.iter().find(|line| line["MID"] == wrong["MID"]).unwrap().clone();
        let put = lines.iter().filter(|line| line["type"] == "put" && line["to"] == "0000").nth(4).unwrap().clone();
        assert_eq!(put["data"]["key"], get["data"]["key"]);
        let browser = Browser::start();
        browser.open(&program.path("report.html"));
        WrongRead { browser, program, put, get }
    }

    #[track_caller]
    fn assert_both_are_shown(&self) {
        let followed = self.browser.run("return leasekv.state.followed?.requests.map((it) => it.id)");
        assert_eq!(followed, json!([self.put["request"], self.get["request"]]));
        let view = self.browser.number("leasekv.diagram.view.from")..self.browser.number("leasekv.diagram.view.to");
        for line in [&self.put, &self.get] {
            assert!(view.contains(&line["time_ns"].as_f64().unwrap()), "{line} in {view:?}");
        }
    }
}

#[test]
#[ignore = "needs Debian's chromium and chromium-driver"]
fn the_get_and_the_put_that_it_missed_are_shown_together() {
    let run = WrongRead::open("''");
    let browser = &run.browser;
    let headline = browser.text("#story .cause");
    assert!(headline.contains("acknowledged before a quorum"), "{headline}");
    run.assert_both_are_shown();
    browser.screenshot("wrong-read");
    // The headline names the first early put, the get, and the put that it missed.
    let link = |position: usize| format!("#story .cause > .request:nth-of-type({position})");
    for (position, line) in [(2, &run.get), (3, &run.put)] {
        browser.click(&link(1));
        assert_eq!(browser.text("#panel h2"), format!("Request {}", browser.text(&link(1))));
        assert_eq!(browser.text(&link(position)), format!("#{}", line["request"]));
        browser.click(&link(position));
        run.assert_both_are_shown();
    }
    assert_eq!(browser.console_errors(), json!([]));
}

#[test]
#[ignore = "needs Debian's chromium and chromium-driver"]
fn a_wrong_answer_has_its_request_its_key_and_both_values() {
    let run = WrongRead::open("'<b>lost'");
    let (browser, put, get) = (&run.browser, &run.put, &run.get);
    run.program.bench("--from @trace.jsonl --report @from.html");
    for page in ["report.html", "from.html"] {
        browser.open(&run.program.path(page));
        browser.click("[data-kind=ok]");
        browser.click(".event.violation");
        assert_eq!(browser.run("return document.querySelector('[data-kind=ok]').checked"), true);
        let facts = browser.text("#panel .facts");
        for row in [
            format!("request get #{} of client {}", get["request"], get["from"].as_str().unwrap()),
            format!("key {}", get["data"]["key"].as_str().unwrap()),
            "returned “<b>lost”".to_owned(),
            format!("right value “{}” of put #{}", put["data"]["value"].as_str().unwrap(), put["request"]),
        ] {
            assert!(facts.lines().any(|line| line == row), "{row} in {facts}");
        }
        browser.screenshot("wrong-answer");
        browser.click("#panel .request");
        run.assert_both_are_shown();
    }
    assert_eq!(browser.console_errors(), json!([]));
}

#[test]
#[ignore = "needs Debian's chromium and chromium-driver"]
fn each_operation_of_the_proof_has_its_number_and_its_whole_bar() {
    let run = WrongRead::open("''");
    let browser = &run.browser;
    let numbers =
        browser.run("return [...document.querySelectorAll('.operations tbody th')].map((it) => it.textContent)");
    assert_eq!(numbers, json!([&run.put, &run.get].map(|line| format!("#{}", line["request"]))));
    assert!(!browser.text("#proofs").contains("another get"));
    let are_whole = "return [...document.querySelectorAll('.operations .bar')].every((it) => { \
        const [bar, cell] = [it, it.parentElement].map((element) => element.getBoundingClientRect()); \
        return bar.width >= 7 && bar.left >= cell.left - 0.5 && bar.right <= cell.right + 0.5; })";
    for width in [400, 1280] {
        browser.resize(width, 800);
        assert_eq!(browser.run(are_whole), true, "{width}");
    }
    browser.run("document.getElementById('proofs').scrollIntoView()");
    browser.screenshot("wrong-proof");
    browser.click(".operations tbody tr:last-child .request");
    assert_eq!(browser.text("#panel h2"), format!("Request #{}", run.get["request"]));
    assert_eq!(browser.console_errors(), json!([]));
}

#[test]
#[ignore = "needs Debian's chromium and chromium-driver"]
fn a_get_that_returns_null_is_shown_with_its_put() {
    let run = WrongRead::open("None");
    run.assert_both_are_shown();
    run.browser.click(".event.violation");
    let facts = run.browser.text("#panel .facts");
    assert!(facts.contains("returned no string\nright value "), "{facts}");
}

#[test]
#[ignore = "needs Debian's chromium and chromium-driver"]
fn the_step_of_a_wrong_answer_has_its_value_beside_that_of_the_put() {
    let run = WrongRead::open("'<b>lost'");
    let (browser, put, get) = (&run.browser, &run.put, &run.get);
    let (key, value) = (put["data"]["key"].as_str().unwrap(), put["data"]["value"].as_str().unwrap());
    let step = format!("ok → “<b>lost” (wrong: put #{} wrote “{value}”)", put["request"]);
    let panel = browser.text("#panel");
    for part in [&step, &format!("{key} = {value}"), &format!("{key} → “<b>lost”")] {
        assert!(panel.contains(part), "{part} in {panel}");
    }
    browser.click("#panel .requests li:last-child .link");
    assert_eq!(browser.text("#panel h2"), format!("Request #{}", get["request"]));
    let panel = browser.text("#panel");
    assert!(panel.contains(&step) && panel.contains("returned “<b>lost”"), "{panel}");
    browser.screenshot("wrong-step");
    assert_eq!(browser.console_errors(), json!([]));
}

#[test]
#[ignore = "needs Debian's chromium and chromium-driver"]
fn each_of_many_wrong_values_names_its_request_and_key_and_the_rest_are_counted() {
    let program = Program::with(&[ANSWERS_AT_ONCE, (STORES, "self.values[key] = ''")]);
    program.bench("-r @replica.py simple-1 --virtual --seed 1 --report @report.html --trace @trace.jsonl");
    let trace = program.read("trace.jsonl");
    let lines: Vec<Value> = trace.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let wrongs = lines.iter().filter(|line| line["effect"] == "wrong");
    let gets: Vec<&Value> = wrongs.map(|wrong| lines.iter().find(|it| it["MID"] == wrong["MID"]).unwrap()).collect();
    let subject = |get: &Value| format!("get #{}, key {}", get["request"], get["data"]["key"].as_str().unwrap());
    let browser = Browser::start();
    browser.open(&program.path("report.html"));
    let buttons = browser.run("return [...document.querySelectorAll('.event.violation')].map((it) => it.textContent)");
    for get in &gets[..10] {
        assert!(buttons.to_string().contains(&format!(" {}: wrong value", subject(get))), "{get} in {buttons}");
    }
    let rest = format!("and {} more", gets.len() - 10);
    assert_eq!(browser.run("return document.querySelector('.events > .soft').textContent"), rest);
    browser.screenshot("wrong-buttons");

    let proof = lines.iter().find(|line| line["kind"] == "history").unwrap()["operations"].as_array().unwrap();
    let proven = proof.iter().find(|it| it["op"] == "get").unwrap();
    let proven = gets.iter().find(|get| get["request"] == proven["request"]).unwrap();
    assert!(browser.text("#proofs figcaption").ends_with(&subject(proven)));
    assert_ne!(proven, &gets[0]);
    let remark = format!("The first cause names another get: #{}.", gets[0]["request"]);
    assert!(browser.text("#proofs").contains(&remark));
    browser.click("#proofs summary");
    assert_eq!(browser.text("#proofs summary"), format!("Incorrect answers and messages: {}", gets.len()));
    assert!(browser.text("#proofs details").ends_with(&rest));
    browser.screenshot("wrong-list");
    assert_eq!(browser.console_errors(), json!([]));
}
