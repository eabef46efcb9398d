//! Tests with replicas that have one known mistake each. The simulator must name the mistake in the terminal, in the
//! JSON results and on the HTML page about the run.
//!
//! These replicas are Python programs in this directory. They are called *stand-ins*, because they take the place of a
//! student's program.
//!
//! Without Python 3, the tests are skipped. Only with `--features all-tests` is the page opened in a browser.
//!
//! With `LEASEKV_BROWSER=required`, a page must also open within 3 s. This check is off by default, because it could
//! fail on a busy machine.

#[path = "../browser/webdriver.rs"]
#[allow(dead_code, reason = "the other tests use the rest")]
mod webdriver;

use std::fs;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use libtest_mimic::Trial;
use serde_json::{Value, json};

use crate::child;
use crate::needs::{self, Need};
use webdriver::Browser;

/// The time limit for drawing an HTML page about a run.
const PAGE_TIME_LIMIT: Duration = Duration::from_secs(3);
/// The largest HTML report that these tests accept, in bytes.
const MAX_PAGE_BYTES: u64 = 10_000_000;

/// A replica with a known bug, and the diagnosis that the simulator must give.
struct StandIn {
    /// The name of the program's file, without its extension.
    name: &'static str,
    /// The name under which the JSON results must report the bug: either the `kind` of an entry in `causes`, or a
    /// top-level key.
    cause: &'static str,
    /// Phrases that the simulator's diagnosis must contain, in this order.
    phrases: &'static [&'static str],
    /// The events in the run's config, for example kills of replicas, as JSON.
    events: &'static str,
    /// Whether the run is expected to fail; `None` if the test accepts either result.
    fails: Option<bool>,
    time: Clock,
}

#[derive(Clone, Copy, PartialEq)]
enum Clock {
    /// Virtual time, in which a run takes less than a second.
    Virtual,
    /// Real time. Used for bugs that involve real processes, their output or their disks. Also used for replicas that
    /// send so many messages that virtual time would be slower.
    Real,
}

const fn stand_in(name: &'static str, cause: &'static str, phrases: &'static [&'static str]) -> StandIn {
    StandIn { name, cause, phrases, events: "[]", fails: Some(true), time: Clock::Virtual }
}

/// All replicas with a known bug. The two with the largest HTML pages come first, so that their slow rendering overlaps
/// with the other tests.
const ALL: [StandIn; 13] = [
    StandIn {
        events: r#"[{"type": "kill_leader", "time": 1}]"#,
        time: Clock::Real,
        ..stand_in(
            "redirect_to_dead",
            "no_recovery",
            &["after the kill of the leader 0000 at ", "no other replica has claimed the leadership"],
        )
    },
    StandIn {
        time: Clock::Real,
        ..stand_in(
            "redirect_in_circle",
            "redirects_in_a_circle",
            &["clients are redirected in a loop: request #", " → "],
        )
    },
    stand_in("never_hello", "no_hello", &["no replica ever sent a hello"]),
    stand_in("late_hello", "late_hello", &["replica 0002 sent its hello too late: ", " sent 0002 a message at "]),
    stand_in(
        "crash_at_start",
        "crash_at_start",
        &[" crashed at startup, before sending a hello", "AttributeError: 'Crash' object has no attribute 'greeting'"],
    ),
    StandIn {
        time: Clock::Real,
        ..stand_in(
            "crash_later",
            "crash",
            &[
                "replica 0001 crashed at ",
                " of crash_later.py: ",
                "AttributeError: 'CrashLater' object has no attribute 'log'",
            ],
        )
    },
    StandIn {
        fails: Some(false),
        ..stand_in("answer_twice", "duplicate_answers", &["was answered by 000", "and again by 000"])
    },
    StandIn {
        fails: None,
        ..stand_in(
            "no_heartbeats",
            "silent_leader",
            &[" did not name itself as `leader` ", "leaders send too few heartbeats"],
        )
    },
    StandIn { fails: None, ..stand_in("storm", "message_storm", &["message storm: ", " % `echo` by all"]) },
    StandIn {
        fails: None,
        ..stand_in(
            "answer_early",
            "early_answer",
            &["acknowledged before a quorum can have confirmed them: replica 0000 answered"],
        )
    },
    StandIn {
        fails: None,
        time: Clock::Real,
        ..stand_in("print_without_end", "prints_without_end", &[" prints excessively: ", " MB in "])
    },
    StandIn {
        events: POWER_LOSS,
        time: Clock::Real,
        ..stand_in(
            "forgets",
            "incorrect",
            &[
                " had acknowledged put #",
                "replicas 0000, 0001, 0002, 0003 and 0004 had restarted",
                "acknowledged puts must survive a restart",
            ],
        )
    },
    StandIn {
        events: r#"[{"type": "restart", "time": 1, "replica": "0001", "down": 0.1}]"#,
        fails: Some(false),
        time: Clock::Real,
        ..stand_in("ignores_sigterm", "ignores_sigterm", &["replica 0001 did not exit on SIGTERM and had to be killed"])
    },
];

/// An event that restarts all replicas while clients make requests.
const POWER_LOSS: &str = r#"[{"type": "power_loss", "time": 2, "down": 0.1}]"#;

pub(crate) fn trials() -> Vec<Trial> {
    let python = Need::python();
    let trial = |stand_in: &'static StandIn| {
        let trial = python.trial(stand_in.name, || check_stand_in(stand_in));
        // A run in real time takes 12 s.
        if stand_in.time == Clock::Real && stand_in.name != "crash_later" { needs::slow(trial) } else { trial }
    };
    let mut trials: Vec<Trial> = ALL.iter().map(trial).collect();
    for (step, outcome) in TUTORIAL_STEPS.iter().enumerate() {
        let name = format!("the_replica_of_the_page_step_{}", step + 1);
        trials.push(python.trial(&name, move || check_tutorial_step(step, outcome)));
    }
    trials.push(python.trial("remembers", check_durable_replica));
    trials
}

/// Tests that no data is lost in a power failure if the replicas save each put before they acknowledge it.
///
/// Unanswered requests are not checked, because their number depends on the machine.
fn check_durable_replica() {
    let directory = tempfile::tempdir().expect("a directory");
    let program = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/stand_ins/remembers.py");
    let (results, terminal) = play(directory.path(), &program, POWER_LOSS, Clock::Real);
    assert_eq!(results["linearizable"], true, "{terminal}");
    assert_eq!(results["incorrect"], 0, "{terminal}");
    let started = terminal.matches("]: starts replica ").count();
    assert_eq!(started, 5, "{terminal}");
}

/// `docs/bench/protocol.md` builds a replica in three steps. For each step's program, this is the kind of cause with
/// which its run must fail; `None` if it must pass.
const TUTORIAL_STEPS: [Option<&str>; 3] = [Some("no_answers"), Some("early_answer"), None];

/// Runs a program from `docs/bench/protocol.md`, and checks its result.
fn check_tutorial_step(step: usize, outcome: &Option<&str>) {
    let page = Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/..")).join("docs/bench/protocol.md");
    let page = fs::read_to_string(page).expect("the page");
    let programs = page.split("```python\n").skip(1);
    let programs: Vec<&str> = programs.filter_map(|it| it.split("```").next()).collect();
    assert_eq!(programs.len(), TUTORIAL_STEPS.len(), "one outcome for each program");
    let lines = programs[step].lines().filter(|line| !line.is_empty());
    assert!(lines.count() <= 33, "it stays short");
    let directory = tempfile::tempdir().expect("a directory");
    let program = directory.path().join("replica.py");
    crate::programs::write(&program, programs[step], 0o755);
    let (results, terminal) = play(directory.path(), &program, "[]", Clock::Virtual);
    match outcome {
        Some(cause) => assert_eq!(results["causes"][0]["kind"], **cause, "{terminal}"),
        None => assert_eq!(results["passed"], true, "{terminal}"),
    }
}

/// Runs a program with a short config, with all files in `directory`. Returns the results and the terminal output.
fn play(directory: &Path, program: &Path, events: &str, time: Clock) -> (Value, String) {
    let path = |name: &str| directory.join(name);
    let mut config = json!({
        "lifetime": 5, "start_wait": 6, "end_wait": 1, "replicas": 5, "requests": 100, "mix": 0.5,
        "tests": {"maximum_get_generation_fail_fraction": 0.5, "benchmarks": {
            "total_msgs": [300, 1000, 5000], "failures": [1, 2, 5],
            "duplicates": [1, 2, 5], "median_latency": [0.001, 0.005, 0.05]
        }}
    });
    config["events"] = serde_json::from_str(events).expect("JSON");
    fs::write(path("short.json"), config.to_string()).expect("a config");
    let output = child::command(env!("CARGO_BIN_EXE_leasekv-sim"))
        .arg(path("short.json"))
        .arg("--replica")
        .arg(program)
        .arg("--keep")
        .arg(path("failed-runs"))
        .args((time == Clock::Virtual).then_some("--virtual"))
        .args(["--seed", "1", "--json"])
        .arg(path("run.json"))
        .arg("--report")
        .arg(path("run.html"))
        .arg("--trace")
        .arg(path("run.jsonl"))
        .stdin(Stdio::null())
        .output()
        .expect("the bench runs");
    let terminal = String::from_utf8_lossy(&output.stdout).into_owned();
    let text = fs::read_to_string(path("run.json")).expect("results");
    (serde_json::from_str(&text).expect("JSON"), terminal)
}

/// Runs a replica with a known bug, and checks the simulator's diagnosis.
fn check_stand_in(stand_in: &StandIn) {
    let directory = tempfile::tempdir().expect("a directory");
    let path = |name: &str| directory.path().join(name);
    let program =
        Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/stand_ins").join(stand_in.name).with_extension("py");
    let (results, terminal) = play(directory.path(), &program, stand_in.events, stand_in.time);
    if let Some(fails) = stand_in.fails {
        assert_eq!(results["passed"], !fails, "{terminal}");
    }
    assert_phrases(&terminal, stand_in, "the terminal");
    check_failure_output(stand_in, &terminal, &results);
    check_json(stand_in, &results, &terminal);
    check_page(stand_in, &path("run.html"));
    // The trace must contain the output of the replicas.
    let trace = fs::read_to_string(path("run.jsonl")).expect("a trace");
    if stand_in.name.starts_with("crash") {
        assert!(trace.contains(r#""event":"output""#), "the traceback");
        let traceback = "Traceback (most recent call last)";
        let shown = terminal.matches(traceback).count();
        assert!((1..=5).contains(&shown), "once a replica: {terminal}");
    }
    assert!(terminal.len() < 4_000_000, "{} bytes", terminal.len());
}

/// If the run failed, checks that the terminal output names the replica's bug and awards no bonus.
fn check_failure_output(stand_in: &StandIn, terminal: &str, results: &Value) {
    if results["passed"] != false {
        return;
    }
    let (_, end) = terminal.split_once("\nFAILED short").unwrap_or_else(|| panic!("{terminal}"));
    let why = end.split_once("\nWhy:").and_then(|it| it.1.split_once("\nWhen:"));
    assert_phrases(why.unwrap_or_else(|| panic!("{terminal}")).0, stand_in, "Why:");
    assert!(!terminal.contains("Bonus!"), "{terminal}");
    if results["completed"] == 0 {
        assert!(!terminal.contains("History: linearizable"), "{terminal}");
        assert_eq!(results["linearizable"], Value::Null);
    }
}

/// Checks that the JSON results report the replica's bug.
fn check_json(stand_in: &StandIn, results: &Value, terminal: &str) {
    let causes = results["causes"].as_array().expect("causes");
    if let Some(cause) = causes.iter().find(|it| it["kind"] == stand_in.cause) {
        let text = cause["text"].as_str().expect("a text");
        assert_phrases(text, stand_in, "the JSON");
        return;
    }
    let list = results[stand_in.cause].as_array();
    let list = list.unwrap_or_else(|| panic!("{}: {causes:?}\n{terminal}", stand_in.cause));
    assert!(!list.is_empty(), "{}", stand_in.cause);
    assert!(list[0]["by"].is_string() && list[0]["first_by"].is_string());
}

/// Checks that the HTML page about a run names the mistake, is small, and opens quickly.
fn check_page(stand_in: &StandIn, page: &Path) {
    let size = fs::metadata(page).expect("a page").len();
    assert!(size <= MAX_PAGE_BYTES, "{size} bytes");
    if !cfg!(feature = "all-tests") {
        return;
    }
    let browser = Browser::start();
    let took = browser.time_to_open(page, PAGE_TIME_LIMIT);
    println!("{}: {size} bytes, drawn after {took:?}", stand_in.name);
    if std::env::var("LEASEKV_BROWSER").is_ok_and(|it| it == "required") {
        assert!(took <= PAGE_TIME_LIMIT, "the page took {took:?}");
    }
    if stand_in.cause == "duplicate_answers" {
        let shown = browser.run("return document.querySelector('.summary').textContent");
        assert!(shown.to_string().contains("Answered twice: "), "{shown}");
    } else {
        // The page sets as code what the phrases have in backticks.
        browser.run("document.querySelectorAll('#story code').forEach((it) => { it.before('`'); it.after('`'); })");
        assert_phrases(&browser.text("#story"), stand_in, "the page");
    }
    assert_eq!(browser.console_errors(), json!([]));
    browser.screenshot(&format!("stand-in-{}", stand_in.name));
}

/// Checks that `text` contains all parts of `stand_in.phrases`, in their order. `source` names the text in error
/// messages.
fn assert_phrases(text: &str, stand_in: &StandIn, source: &str) {
    let mut rest = text;
    for part in stand_in.phrases {
        let Some((_, after)) = rest.split_once(part) else {
            panic!("{source} does not say {part:?} of {}:\n{text}", stand_in.name);
        };
        rest = after;
    }
}
