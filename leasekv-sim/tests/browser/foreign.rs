//! Tests of the HTML page with traces that only other people's replicas would produce. Each test makes such a trace by
//! editing an ordinary one.

use serde_json::{Value, json};

use super::traces::FinishedRun;
use super::webdriver::Browser;

/// The page must draw a message whatever its `type` is. The test tries about a hundred type names, including HTML
/// markup and `__proto__`.
#[test]
#[ignore = "needs Debian's chromium and chromium-driver"]
fn any_type_of_message_is_drawn() {
    let browser = Browser::start();
    let played = FinishedRun::new("configs/crash-3.json", 3);
    let mut lines = played.lines.clone();
    let names = ["constructor", "__proto__", "toString", "", "</script><b>", "é\u{2028}"];
    let peers = lines.iter_mut().filter(|line| line["event"] == "message" && line["MID"].is_null());
    for (position, line) in peers.enumerate() {
        line["type"] = match names.get(position % 12) {
            Some(name) => json!(name),
            None => json!(format!("t{}", position % 97)),
        };
    }
    browser.open(&played.render(&lines));
    assert_eq!(browser.text("#verdict"), "✓ PASSED");
    let shown = browser.number("leasekv.diagram.shown()");
    assert_eq!(shown, played.events("message").count() as f64);
    let chips = browser.number("document.querySelectorAll('.kinds .chip').length");
    assert!(chips <= 25.0, "rare types share a chip: {chips}");
    assert_eq!(browser.run("return {}.polluted"), Value::Null);
    assert_eq!(browser.console_errors(), json!([]));
}

/// If two replicas are killed at the same moment, the page must list two outages, each linking to the right replica.
#[test]
#[ignore = "needs Debian's chromium and chromium-driver"]
fn two_kills_at_the_same_moment_are_told_apart() {
    let browser = Browser::start();
    let played = FinishedRun::new("configs/crash-3.json", 3);
    let mut lines = played.lines.clone();
    let position = lines.iter().position(|line| line["kind"] == "kill");
    let position = position.expect("crash-3 kills the leader");
    let mut second = lines[position].clone();
    let first = second["replica"].as_str().unwrap().to_owned();
    let other = if first == "0000" { "0001" } else { "0000" };
    second["replica"] = json!(other);
    second["text"] = json!(format!("kills the leader, replica {other}"));
    lines.insert(position + 1, second);
    browser.open(&played.render(&lines));
    for (row, replica) in [(1, first.as_str()), (2, other)] {
        browser.click(&format!(".outages tbody tr:nth-child({row}) .link"));
        let panel = browser.text("#panel");
        assert!(panel.starts_with(replica), "{replica}: {panel}");
    }
    assert_eq!(browser.console_errors(), json!([]));
}

/// The protocol allows any replica to answer a request. Here a follower answers a put that was sent to the leader. The
/// HTML page must still link the answer to the put, also when the user navigates by keyboard.
#[test]
#[ignore = "needs Debian's chromium and chromium-driver"]
fn an_answer_of_a_follower_belongs_to_its_request() {
    let browser = Browser::start();
    let played = FinishedRun::new("configs/simple-2.json", 2);
    let mut lines = played.lines.clone();
    let puts = played.events("message").filter(|line| line["type"] == "put");
    let mids: Vec<&str> = puts.filter_map(|line| line["MID"].as_str()).collect();
    let is_ok = |line: &&mut Value| line["type"] == "ok" && line["MID"].as_str().is_some_and(|mid| mids.contains(&mid));
    let answer = lines.iter_mut().find(is_ok).expect("a put is answered");
    let follower = if answer["from"] == "0000" { "0001" } else { "0000" };
    answer["from"] = json!(follower);
    answer["data"]["src"] = json!(follower);
    let (number, mid) = (answer["number"].clone(), answer["MID"].clone());
    browser.open(&played.render(&lines));
    // Select the answer, then press `f` to follow its request step by step.
    browser.run(&format!("leasekv.showMessage({number}, true)"));
    browser.type_into("#diagram", "f");
    let steps = browser.run("return leasekv.state.followed.steps.map((it) => [it.kind, it.message, it.text])");
    let steps = steps.as_array().unwrap();
    let last = steps.iter().find(|step| step[1] == number).expect("it lights up");
    assert_eq!(last[0], "answer");
    assert!(last[2].as_str().unwrap().starts_with(follower), "{last}");
    for kind in ["request", "append", "stored", "ack", "commit"] {
        assert!(steps.iter().any(|step| step[0] == kind), "{kind}");
    }
    assert!(browser.text("#panel").contains(mid.as_str().unwrap()));
    // Each press of `l` shows the next replica.
    for replica in ["0000", "0001"] {
        browser.type_into("#diagram", "l");
        let panel = browser.text("#panel");
        assert!(panel.starts_with(replica), "{replica}: {panel}");
    }
    assert_eq!(browser.console_errors(), json!([]));
}

/// For third-party replicas, the HTML page has to infer terms and leaders from the messages. The page must:
/// - read the term from the message field that `--term-key` names;
/// - stop showing a killed replica as leader, even if the survivors' messages still name it.
#[test]
#[ignore = "needs Debian's chromium and chromium-driver"]
fn terms_and_deaths_of_strangers_are_seen() {
    let browser = Browser::start();
    let played = FinishedRun::new("configs/crash-3.json", 3);
    let kill = played.events("fault").find(|line| line["kind"] == "kill");
    let kill = kill.expect("crash-3 kills the leader").clone();
    let time = kill["time_ns"].as_u64().unwrap();
    let mut lines: Vec<Value> = (played.lines.iter())
        .filter(|line| line["event"] != "state")
        // Drop the `leader` events after the kill, as if the survivors never noticed that the leader had died.
        .filter(|line| line["event"] != "leader" || line["time_ns"].as_u64() < Some(time))
        .cloned()
        .collect();
    for line in &mut lines {
        if line["event"] == "message" && line["MID"].is_null() {
            line["data"]["epoch"] = json!(41);
        }
        if line["event"] == "message" && line["time_ns"].as_u64() > Some(time) {
            line["data"]["leader"] = kill["replica"].clone();
        }
    }
    let page = played.render_with(&lines, &["--term-key", "epoch"]);
    browser.open(&page);
    let reigns = browser.run("return leasekv.model.reigns.map((it) => [it.term, it.to])");
    let reigns = reigns.as_array().unwrap();
    assert!(!reigns.is_empty());
    for reign in reigns {
        assert_eq!(reign[0], 41);
        assert!(reign[1].as_u64() <= Some(time), "it is dead: {reign}");
    }
    assert_eq!(browser.console_errors(), json!([]));
}

/// The trace mixes message types that the page knows with ten unknown ones. Each type must get its own style.
#[test]
#[ignore = "needs Debian's chromium and chromium-driver"]
fn strange_types_look_different() {
    let browser = Browser::start();
    let played = FinishedRun::new("configs/simple-1.json", 3);
    let mut lines = played.lines.clone();
    let peers = lines.iter_mut().filter(|line| line["event"] == "message" && line["MID"].is_null());
    for (position, line) in peers.enumerate() {
        line["type"] = match position % 12 {
            0 => json!("append"),
            1 => json!("pre_vote"),
            other => json!(format!("kind-{other}")),
        };
    }
    browser.open(&played.render(&lines));
    let looks = browser.number("new Set(leasekv.data.kinds.map((it) => JSON.stringify(leasekv.style(it)))).size");
    let kinds = browser.number("leasekv.data.kinds.length");
    assert_eq!(looks, kinds);
    assert_eq!(browser.console_errors(), json!([]));
}

/// A replica that does not report its state has two leaders in one term, and prints more than fits on the page.
#[test]
#[ignore = "needs Debian's chromium and chromium-driver"]
fn rival_leaders_and_printed_lines_are_shown_as_what_they_are() {
    let browser = Browser::start();
    let played = FinishedRun::new("configs/crash-3.json", 3);
    let mut lines: Vec<Value> = played.lines.iter().filter(|line| line["event"] != "state").cloned().collect();
    for line in lines.iter_mut().filter(|line| line["event"] == "message" && line["MID"].is_null()) {
        line["data"]["term"] = json!(1);
    }
    let end = lines.pop().unwrap();
    lines.extend((0..1_000_u64).map(|n| {
        json!({"event": "output", "time_ns": n * 10_000_000, "replica": "0002", "stream": "stdout", "text": "x".repeat(960)})
    }));
    lines[1..].sort_by_key(|line| line["time_ns"].as_u64());
    lines.push(end);
    browser.open(&played.render(&lines));
    let distinct = |what: &str| browser.number(&format!("new Set(leasekv.model.reigns.map((it) => {what})).size"));
    assert_eq!(distinct("it.leader"), 2.0);
    assert_eq!(distinct("it.term"), 1.0);
    assert_eq!(distinct("leasekv.model.leaderColour(it.term, it.leader)"), 2.0);
    let signs = browser.text(".signs");
    assert!(signs.contains("lines printed") && !signs.contains("committed"), "{signs}");
    let note =
        json!({"from": 4_000_000_000_u64, "to": 5_990_000_000_u64, "text": "200 printed lines are only in the trace"});
    assert_eq!(browser.run("return leasekv.model.unprinted"), json!([[], [], [note], [], []]));
    assert_eq!(browser.console_errors(), json!([]));
}
