//! Tests of a Python program's source and variables in the report, and of `--no-source`. Each test edits a copy of the
//! replica in `program`, and plays one put and one get.

use std::fs;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};
use tempfile::TempDir;

use super::traces::simulator;
use super::webdriver::Browser;

pub(super) const STORES: &str = "self.values[key] = value";
const RETURNS: &str = "return self.values[key]";
const SENDS_COPY: &str = r#"self.send("FFFF", "copy","#;
const CUTS_THE_VALUE: (&str, &str) = (STORES, "self.values[key] = value[:4]");
pub(super) const CRASHES_AT_THE_GET: (&str, &str) = (RETURNS, "return self.values[key.lower()]");

/// A copy of the program, with the files that the bench has written about it.
pub(super) struct Program(TempDir);

impl Program {
    /// Replaces texts, each in the file that has it.
    pub(super) fn with(edits: &[(&str, &str)]) -> Program {
        let program = Program(tempfile::tempdir().unwrap());
        for name in ["replica.py", "store.py"] {
            let original = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/browser/program").join(name);
            fs::copy(original, program.path(name)).unwrap();
            let edited = edits.iter().fold(program.read(name), |text, (old, new)| text.replace(old, new));
            fs::write(program.path(name), edited).unwrap();
        }
        program
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    pub(super) fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap_or_else(|error| panic!("{name}: {error}"))
    }

    /// Runs the bench, and returns its output. `@` in the arguments stands for the program's directory.
    pub(super) fn bench(&self, arguments: &str) -> String {
        let directory = format!("{}/", self.0.path().display());
        let arguments: Vec<String> = arguments.split(' ').map(|it| it.replace('@', &directory)).collect();
        let output = simulator(&arguments.iter().map(String::as_str).collect::<Vec<_>>());
        assert!(matches!(output.status.code(), Some(0 | 1)), "{output:?}");
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    fn open_report(&self) -> Browser {
        self.bench("-r @replica.py get --virtual --report @report.html");
        let browser = Browser::start();
        browser.open(&self.path("report.html"));
        browser
    }

    /// Checks that the report's source shows a file, and marks its line that contains `text`.
    #[track_caller]
    fn assert_marked(&self, browser: &Browser, file: &str, text: &str) {
        let number = self.read(file).lines().position(|line| line.contains(text)).unwrap() + 1;
        let shown = browser.run(
            "const [line, box] = ['#source .marked', '#source'].map((it) => document.querySelector(it)); \
             const top = line.offsetTop - box.scrollTop; \
             return [document.getElementById('file').selectedOptions[0].text, Number(line.dataset.line), \
               top >= 0 && top < box.clientHeight]",
        );
        assert_eq!(shown, json!([file, number, true]));
        assert!(browser.text("#source .marked").contains(text));
    }
}

#[test]
#[ignore = "needs Debian's chromium and chromium-driver"]
fn a_failure_has_its_slice_in_the_whole_width_and_counts_what_it_leaves_out() {
    let program = Program::with(&[]);
    let waits = include_str!("../patches/with_class.py").replace("time.time() + 1 +", "time.time() + timers.first() +");
    fs::write(program.path("replica.py"), waits.replace("import time\n", "import time, timers\n")).unwrap();
    fs::write(program.path("timers.py"), "def first():\n    return 5 * 100\n").unwrap();
    program.bench("-r @replica.py dead-follower --virtual --seed 1 --report @report.html");
    let browser = Browser::start();
    browser.open(&program.path("report.html"));
    let story = browser.text("#story");
    for part in ["timers.first() +", "timers.py:2 in first", "return 5 * 100", " (in 495 s)", "#4 and 5 more"] {
        assert!(story.contains(part) && !story.contains('`'), "{part} in {story}");
    }
    assert!(browser.number("document.querySelector('.annotated').getBoundingClientRect().left") < 100.0);
    browser.screenshot("slice");
}

#[test]
#[ignore = "needs Debian's chromium and chromium-driver"]
fn the_cause_and_the_timeline_are_on_the_first_screen() {
    let (program, browser) = (Program::with(&[]), Browser::start());
    browser.resize(1280, 800);
    for (name, old, new, cause, timeline) in [
        ("ignored", "self.on_request(message)", "pass", "and ignored it", "diagram"),
        ("stalled", "[-self.majority]", "[0]", "values()])[0]", "overview"),
    ] {
        fs::write(program.path("replica.py"), include_str!("../patches/with_class.py").replace(old, new)).unwrap();
        program.bench("-r @replica.py dead-follower --virtual --seed 1 --report @report.html");
        browser.open(&program.path("report.html"));
        browser.screenshot(name);
        let story = browser.text("#story");
        assert!(story.contains(cause) && !story.contains("select") && !story.contains("recv"), "{story}");
        let top = browser.number(&format!("document.getElementById('{timeline}').getBoundingClientRect().top"));
        assert!(top < 700.0, "{name}: the {timeline} begins at {top}");
        assert_eq!(browser.console_errors(), json!([]));
    }
}

#[test]
#[ignore = "needs Debian's chromium and chromium-driver"]
fn the_links_of_a_cause_bring_their_moment_into_view() {
    let (program, browser) = (Program::with(&[]), Browser::start());
    let waits_for_all = include_str!("../patches/with_class.py").replace("[-self.majority]", "[0]");
    fs::write(program.path("replica.py"), waits_for_all).unwrap();
    program.bench("-r @replica.py dead-follower --virtual --seed 1 --report @report.html");
    browser.resize(1280, 720);
    let is_in_view = "const { top, bottom } = document.getElementById('diagram').getBoundingClientRect(); \
        return top >= 0 && bottom <= innerHeight";
    // A request, the time of the standstill, and a time in the evidence.
    for link in ["#story > li:last-child .link", ".standstill .link", ".cause details li .link"] {
        browser.open(&program.path("report.html"));
        browser.run("document.querySelector('.cause > details').open = true; scrollTo(0, 0)");
        assert_eq!(browser.run(is_in_view), false);
        browser.click(link);
        assert_eq!(browser.run(is_in_view), true, "{link}");
    }

    // The first link names the line that no longer runs, and not the line of the excerpt.
    browser.click("#story .link:not(.request)");
    program.assert_marked(&browser, "replica.py", "self.commit_index = index");
    assert!(browser.text("#variables h3").starts_with("Variables of 0002 at 11.99"));

    browser.click(&format!("{} th button", row("self.deadline")));
    let listed = || browser.number("document.querySelectorAll('.history li:not(.soft)').length");
    let more = browser.text(".history .soft button");
    let hidden = more.strip_prefix("and ").and_then(|it| it.strip_suffix(" earlier changes")).expect(&more);
    let all = listed() + hidden.parse::<f64>().unwrap();
    browser.click(".history .soft button");
    assert_eq!(listed(), all);
    assert_eq!(browser.console_errors(), json!([]));
}

/// Selects the first message of a type, as a click on its arrow does.
fn select(browser: &Browser, kind: &str) {
    browser.run(&format!(
        "leasekv.showMessage(leasekv.model.messages.kind.indexOf(leasekv.data.kinds.indexOf('{kind}')), true)"
    ));
}

fn changed(browser: &Browser) -> Value {
    browser.run("return [...document.querySelectorAll('#variables .changed')].map((it) => it.dataset.name).sort()")
}

fn row(name: &str) -> String {
    format!("#variables [data-name='{name}']")
}

fn focused(browser: &Browser) -> Value {
    browser.run("return document.activeElement.id")
}

#[test]
#[ignore = "needs Debian's chromium and chromium-driver"]
fn a_message_opens_its_line_and_the_variables_of_that_moment() {
    let program = Program::with(&[CUTS_THE_VALUE]);
    let browser = program.open_report();
    assert!(browser.text("#notice").starts_with("This page contains the program's source code and variables."));
    // The page opens on the step that the cause names, and gives the command for the debugger.
    program.assert_marked(&browser, "replica.py", "value=self.store.get(");
    assert!(browser.text("#debug").contains("get --virtual --seed 2 --break 0000@"));

    // The marked line is the one that made the message, not the helper that sends all messages.
    select(&browser, "copy");
    program.assert_marked(&browser, "replica.py", SENDS_COPY);
    assert!(browser.text("#place .marked").contains(SENDS_COPY));
    assert!(browser.text("#variables h3").starts_with("Variables of 0000 at 2.0"));
    let by_the_put = json!(["message", "self.clients", "self.last_put", "self.store.puts", "self.store.values"]);
    assert_eq!(changed(&browser), by_the_put);
    assert_eq!(browser.text(&format!("{} td", row("self.store.puts"))), "1\nwas 0");
    let sent = browser.number("leasekv.model.messages.sent[leasekv.state.selected] / 1e9");
    assert!(browser.text(&row("self.last_put")).contains(&format!("({sent:.2}")), "a clock's value is also a time");
    browser.screenshot("source-message");

    // A change leads to its line, here in the other file.
    browser.click(&format!("{} td:last-child button:last-child", row("self.store.values")));
    program.assert_marked(&browser, "store.py", CUTS_THE_VALUE.1);

    // The receiver has its own line and variables.
    assert!(browser.text("#effects").contains("self.store.puts = 1"));
    browser.click("#effects button");
    program.assert_marked(&browser, "replica.py", "self.socket.recv(");
    assert_eq!(browser.text(&format!("{} td", row("self.id"))), "'0001'");
    assert_eq!(changed(&browser), json!(["message", "self.store.puts", "self.store.values"]));

    browser.click("#story .seen .link:not(.request)");
    program.assert_marked(&browser, "replica.py", "value=self.store.get(");

    // The keyboard leads to the source, through the messages, and back.
    select(&browser, "copy");
    let before = browser.number("leasekv.state.selected");
    browser.type_into("#diagram", "s");
    assert_eq!(focused(&browser), "code");
    browser.type_into("#code", "n");
    assert_ne!(browser.number("leasekv.state.selected"), before);
    browser.type_into("#code", "s");
    assert_eq!(focused(&browser), "diagram");
    assert_eq!(browser.console_errors(), json!([]));
}

#[test]
#[ignore = "needs Debian's chromium and chromium-driver"]
fn a_cause_has_its_excerpt_and_its_links_leave_no_other_moments_variables() {
    let program = Program::with(&[(RETURNS, "größe = '日本'; return größe and self.values[key.lower()]")]);
    let browser = program.open_report();
    let excerpt = browser.text("#story .annotated");
    assert!(excerpt.starts_with("store.py:16 in get, replica 0000 at ") && excerpt.contains("key = '"), "{excerpt}");
    // Before Python 3.11, the whole line is marked.
    let marked = browser.text("#story .annotated mark.decided");
    assert!(marked == "self.values[key.lower()]" || marked.starts_with("größe"), "{marked}");
    browser.screenshot("source-excerpt");

    select(&browser, "copy");
    browser.click("#effects button");
    assert!(browser.text("#variables h3").starts_with("Variables of 0001 "));
    browser.click("#story .annotated .link");
    program.assert_marked(&browser, "store.py", "key.lower()");
    assert!(browser.text("#variables h3").starts_with("Variables of 0000 at 4."));

    // A line that is named without a moment has no variables.
    select(&browser, "copy");
    browser.click("#story .cause > .link");
    program.assert_marked(&browser, "store.py", "key.lower()");
    assert_eq!(browser.number("document.querySelectorAll('#variables h3').length"), 0.0);
    assert_eq!(browser.console_errors(), json!([]));
}

#[test]
#[ignore = "needs Debian's chromium and chromium-driver"]
fn a_trace_of_an_earlier_release_keeps_its_findings_and_its_breakpoint() {
    let played = super::traces::FinishedRun::new("configs/start/get.json", 2);
    let mut lines = played.lines.clone();
    let end = lines.last_mut().unwrap();
    end["passed"] = json!(false);
    end["results"]["causes"] = json!([{"text": "it failed", "evidence": [
        {"text": "seen: line 7 never ran"},
        {"text": "seen: odd", "seen": {"excerpt": {"marks": [null, {"span": 1, "values": 2}], "lines": [3]}, "states": [null]}},
        {"replica": "0001", "text": "seen: the debugger stops there with --break 0001@2.500000"},
    ]}]);
    let browser = Browser::start();
    browser.open(&played.render(&lines));
    assert_eq!(browser.text("#story .seen"), "Seen: line 7 never ran");
    assert!(browser.text("#debug").ends_with(" --break 0001@2.500000"));
    assert_eq!(browser.console_errors(), json!([]));
}

#[test]
#[ignore = "needs Debian's chromium and chromium-driver"]
fn a_passing_run_has_lines_and_says_why_it_has_no_variables() {
    let program = Program::with(&[]);
    let browser = program.open_report();
    assert_eq!(browser.text("#verdict"), "✓ PASSED");
    assert!(browser.text("#notice").starts_with("This page contains the program's source code."));
    select(&browser, "copy");
    program.assert_marked(&browser, "replica.py", SENDS_COPY);
    assert!(browser.text("#variables").contains("only in the replay of a failed run"));
    assert_eq!(browser.console_errors(), json!([]));
}

#[test]
#[ignore = "needs Debian's chromium and chromium-driver"]
fn a_crash_opens_on_its_traceback_and_its_line() {
    let program = Program::with(&[CRASHES_AT_THE_GET]);
    let browser = program.open_report();
    assert!(browser.text("#last-words").lines().last().unwrap().starts_with("KeyError: "));
    assert!(browser.number("document.getElementById('last-words').getBoundingClientRect().bottom") < 800.0);
    assert!(browser.text("#crash .marked").contains(CRASHES_AT_THE_GET.1));
    browser.screenshot("source-crash");
    select(&browser, "copy");
    browser.click("#crash .link");
    program.assert_marked(&browser, "store.py", CRASHES_AT_THE_GET.1);
    // The message at which it crashed is a local variable.
    assert!(browser.text("#variables").contains("'type': 'get'"));
    // What the limits have left out is said.
    browser.run("leasekv.showLane(1, leasekv.model.end)");
    assert!(browser.text("#variables").contains("Variables were watched only up to 4."));
    assert_eq!(browser.console_errors(), json!([]));
}

#[test]
#[ignore = "needs Debian's chromium and chromium-driver"]
fn source_names_and_values_are_text() {
    const MARKUP: &str = "</script><img src=x onerror=alert(1)><!--";
    let odd_variables = format!(
        "self.puts = 0\n        import latin\n        self.note = latin.NOTE + '\u{202e}\\x1b'\n        \
         setattr(self, '{MARKUP}', {{'{MARKUP}': 'w' * 50_000}})"
    );
    let crash = format!("raise ValueError('{MARKUP}')  # \u{202e}\u{1b}\u{c}\n# {}", "x".repeat(50_000));
    let program = Program::with(&[("self.puts = 0", &odd_variables), (RETURNS, &crash)]);
    fs::write(program.path("latin.py"), b"# coding: latin-1\r\nif True:\r\n\tNOTE = 'caf\xe9'\r\n").unwrap();
    let browser = program.open_report();
    let line = format!(r"raise ValueError('{MARKUP}')  # \u202e\x1b\x0c");
    assert_eq!(browser.text("#source .marked").trim(), line);
    assert!(browser.text("#source").contains("xx …(shortened)… xx"));
    assert!(browser.text("#last-words").contains(&format!(r"{MARKUP}')  # \u202e\x1b")));
    assert!(browser.text("#story").contains(MARKUP));
    let variables = browser.text("#variables");
    assert!(variables.contains(&format!("self.store.{MARKUP}")) && variables.contains("'café\\u"), "{variables}");
    assert_eq!(browser.run(r"return /[\u202e\x1b]/.test(document.querySelector('main').textContent)"), false);
    assert_eq!(browser.number("document.querySelectorAll('img').length"), 0.0);
    for width in [400, 1280] {
        browser.resize(width, 800);
        browser.await_drawn();
        let overhang = "document.documentElement.scrollWidth - document.documentElement.clientWidth";
        assert_eq!(browser.number(overhang), 0.0, "{width}");
    }
    browser.type_into("#file", "latin");
    let lines = browser.run("return [...document.querySelectorAll('#source .line')].map((it) => it.textContent)");
    assert_eq!(lines, json!(["# coding: latin-1", "if True:", "\tNOTE = 'café'"]));
    assert_eq!(browser.console_errors(), json!([]));
}

#[test]
#[ignore = "needs Debian's chromium and chromium-driver"]
fn no_source_leaves_source_and_variables_out_of_every_file() {
    let secret = [(RETURNS, "return self.values[self.secret]"), ("self.puts = 0", "self.puts = self.secret = 0")];
    let program = Program::with(&secret);
    let quotes = |name: &str| ["self.secret", "self.answer("].iter().any(|it| program.read(name).contains(it));
    let run = "-r @replica.py --virtual";
    program.bench(&format!("{run} get --report @all.html --trace @all.trace --json @all.json"));
    assert!(["all.html", "all.trace", "all.json"].into_iter().all(quotes));

    let files = "--report @r.html --trace @r.trace --json @r.json --junit @r.xml --gradescope @r.grades";
    let terminal = program.bench(&format!("{run} get put --no-source {files}"));
    assert!(terminal.contains("self.secret"), "{terminal}");
    program.bench(&format!("{run} get --seeds 2,3 --no-source --keep @kept --report @series.html --json @series.json"));
    program.bench("--from @all.trace --no-source --report @from.html");
    program.bench("--merge @all.json --no-source --report @merged.html");
    let kept = fs::read_dir(program.path("kept")).unwrap().next().unwrap().unwrap().path();
    let others = ["series.html", "series.json", "from.html", "merged.html", kept.to_str().unwrap()];
    for name in ["r.get.html", "r.put.html", "r.get.trace", "r.json", "r.xml", "r.grades"].into_iter().chain(others) {
        assert!(!quotes(name), "{name}");
    }

    // The result, the place of the crash and the messages remain.
    let browser = Browser::start();
    for name in ["r.get.html", "from.html"] {
        browser.open(&program.path(name));
        assert!(browser.text("#notice").contains("were left out with --no-source"));
        assert!(browser.text("#story").contains("line 16 of store.py"));
        assert!(browser.text("#last-words").contains("(source left out)"));
        select(&browser, "copy");
        assert_eq!(browser.number("document.querySelectorAll('#code, #place, .seen').length"), 0.0);
    }
    assert_eq!(browser.console_errors(), json!([]));
}

#[test]
#[ignore = "needs Debian's chromium and chromium-driver"]
fn a_guess_stands_apart_from_the_fact() {
    let played = super::traces::FinishedRun::new("configs/start/get.json", 2);
    let mut lines = played.lines.clone();
    let end = lines.last_mut().unwrap();
    end["passed"] = json!(false);
    end["results"]["causes"] = json!([{"text": "it failed. Guess, assuming that it votes: count", "fact": "it failed",
        "guesses": [{"assumes": "it votes", "text": "count"}]}]);
    let browser = Browser::start();
    browser.open(&played.render(&lines));
    assert_eq!(browser.text("#story .cause"), "✗ it failed\nGuess, assuming that it votes: count");
    assert_eq!(browser.text("#story .guess"), "Guess, assuming that it votes: count");
}

#[test]
#[ignore = "needs Debian's chromium and chromium-driver"]
fn the_failing_line_and_its_variables_stay_while_nothing_else_is_selected() {
    const ESCAPE: &str = "\u{E00C}";
    for (mistake, file, line) in [
        (CUTS_THE_VALUE, "replica.py", "value=self.store.get("),
        (CRASHES_AT_THE_GET, "store.py", CRASHES_AT_THE_GET.1),
    ] {
        let program = Program::with(&[mistake]);
        let browser = program.open_report();
        let variables = browser.text("#variables");
        let assert_stays = || {
            program.assert_marked(&browser, file, line);
            assert_eq!(browser.text("#variables"), variables);
        };
        browser.type_into("#diagram", ESCAPE);
        assert_stays();
        browser.screenshot("source-after-escape");
        select(&browser, "copy");
        browser.type_into("#diagram", ESCAPE);
        assert_stays();
        browser.type_into("#search", "#0\u{E007}");
        assert_stays();
        browser.click(".event");
        assert_eq!(browser.console_errors(), json!([]));
    }
}

#[test]
#[ignore = "needs Debian's chromium and chromium-driver"]
fn a_value_in_the_history_of_a_variable_stands_apart_from_its_line() {
    let program = Program::with(&[CUTS_THE_VALUE]);
    let browser = program.open_report();
    browser.click(&format!("{} th button", row("self.store.puts")));
    let change = ".history:not([hidden]) li";
    assert!(browser.text(change).ends_with(" s store.py:13: 1"), "{}", browser.text(change));
    assert_eq!(browser.text(&format!("{change} b")), "1");
    browser.run(&format!("document.querySelector({change:?}).scrollIntoView({{block: 'center'}})"));
    browser.screenshot("source-history");
}
