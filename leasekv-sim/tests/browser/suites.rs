//! Tests of the index that lists a suite's pages. As in all tests here, the browser opens the files from the disk.

use std::fs;
use std::path::Path;
use std::process::Stdio;

use serde_json::{Value, json};

use super::source::{CRASHES_AT_THE_GET, Program};
use super::traces::simulator;
use super::webdriver::Browser;
use crate::child;
use crate::simulator_cli::bench::{Bench, send_signal, wait_until};

/// Returns the name, the verdict and the existence of a link for each test in the index.
fn listed(browser: &Browser) -> Value {
    browser.run(
        "return [...document.querySelectorAll('#tests tbody')].map((it) => \
           [it.querySelector('th').textContent, it.querySelector('.verdict').textContent, !!it.querySelector('a')])",
    )
}

/// Clicks on the test at `position`, which counts from 0.
fn open_test(browser: &Browser, position: usize) {
    browser.click(&format!("#tests tbody:nth-of-type({}) a", position + 1));
}

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

#[test]
#[ignore = "needs Debian's chromium and chromium-driver"]
fn all_tests_are_listed_with_the_verdicts_and_grades_of_their_pages() {
    let browser = Browser::start();
    let directory = tempfile::tempdir().unwrap();
    let [index, results] = ["all.html", "results.jsonl"].map(|name| directory.path().join(name));
    simulator(&["all", "--virtual", "--seed", "1", "--report", text(&index), "--json", text(&results)]);
    let results = fs::read_to_string(results).unwrap();
    let runs: Vec<Value> = results.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    browser.open(&index);
    assert_eq!(browser.run("return location.protocol"), "file:");
    assert_eq!((browser.text("h1").as_str(), browser.text("#verdict").as_str()), ("17 tests", "✓ ALL PASSED"));
    assert_eq!(listed(&browser), runs.iter().map(|run| json!([run["config"], "✓ PASSED", true])).collect::<Value>());
    browser.screenshot("report-index");
    for position in [0, 16] {
        let row = browser.text(&format!("#tests tbody:nth-of-type({})", position + 1));
        open_test(&browser, position);
        let metrics = browser.run("return [...document.querySelectorAll('.metric dd')].map((it) => it.textContent)");
        let metrics: Vec<&str> = metrics.as_array().unwrap().iter().map(|it| it.as_str().unwrap()).collect();
        assert_eq!(metrics[0], runs[position]["metrics"]["total_msgs"].to_string());
        assert_eq!(row, format!("{} ✓ PASSED {} {}", browser.text("h1"), metrics.join(" "), runs[position]["seed"]));
        browser.click("#index");
    }
    browser.resize(400, 800);
    assert_eq!(browser.number("document.documentElement.scrollWidth - document.documentElement.clientWidth"), 0.0);
    assert_eq!(browser.console_errors(), json!([]));
}

#[test]
#[ignore = "needs Debian's chromium and chromium-driver"]
fn links_work_with_any_name_and_after_the_folder_has_moved() {
    let bench = Bench::new(json!({"requests": 10, "mix": 0, "start_wait": 2}));
    let names = ["a #1?x=%41", "<img src=x onerror=alert(1)>&amp;", "größe \"it's\" \\ :"];
    let configs = names.map(|name| bench.path(&format!("{name}.json")));
    for config in &configs {
        fs::copy(bench.path("short.json"), config).unwrap();
    }
    const INDEX: &str = "javascript:50% #2?.html";
    fs::create_dir(bench.path("reports")).unwrap();
    let index = bench.path("reports").join(INDEX);
    let mut arguments = vec!["--virtual", "--seed", "1", "--report", text(&index)];
    arguments.extend(configs.iter().map(|it| text(it)));
    let output = simulator(&arguments);
    assert!(output.status.success(), "{output:?}");
    fs::rename(bench.path("reports"), bench.path("handed in")).unwrap();

    let browser = Browser::start();
    browser.open(&bench.path("handed in").join(INDEX));
    for (position, name) in names.into_iter().enumerate() {
        assert_eq!(listed(&browser)[position][0], name);
        open_test(&browser, position);
        assert_eq!(browser.text("h1"), name);
        browser.click("#index");
    }
    assert_eq!(browser.console_errors(), json!([]));
}

#[test]
#[ignore = "needs Debian's chromium and chromium-driver"]
fn a_failed_test_has_its_cause_and_no_grades() {
    // An exception that the program has caught is known only from inside it, so `--no-source` leaves it out.
    const RUNS: &str = "Replica(int(sys.argv[1]), sys.argv[2]).run()";
    let catches = format!("try:\n        {RUNS}\n    except KeyError:\n        sys.exit(1)");
    let program = Program::with(&[CRASHES_AT_THE_GET, (RUNS, &catches)]);
    let browser = Browser::start();
    for (option, has_source) in [("", true), (" --no-source", false)] {
        program.bench(&format!("-r @replica.py put get --virtual --seed 1 --report @all.html{option}"));
        browser.open(&program.path("all.html"));
        assert_eq!(browser.text("#verdict"), "1 FAILED");
        let failed = browser.text("#tests tbody:last-child");
        assert!(failed.starts_with("get ✗ FAILED") && failed.contains("Why: replica 0000 "), "{failed}");
        assert_eq!(failed.matches("not judged").count(), 4, "{failed}");
        assert_eq!(program.read("all.html").contains("KeyError"), has_source, "{failed}");
        browser.screenshot(&format!("index-failed-{has_source}"));
    }
    // A single test has no index.
    program.bench("-r @replica.py put --virtual --report @all.html");
    browser.open(&program.path("all.html"));
    assert_eq!(browser.run("return document.getElementById('index')"), Value::Null);
    assert_eq!(browser.console_errors(), json!([]));
}

#[test]
#[ignore = "needs Debian's chromium and chromium-driver"]
fn the_index_a_run_and_a_series_tell_of_a_skipped_kill() {
    let bench =
        Bench::new(json!({"requests": 10, "mix": 0, "replicas": 5, "start_wait": 2, "lifetime": 8, "end_wait": 3}));
    let mut config: Value = serde_json::from_slice(&fs::read(bench.path("short.json")).unwrap()).unwrap();
    // The second kill comes before there is a new leader.
    config["events"] = json!([{"type": "kill_leader", "time": 2}, {"type": "kill_leader", "time": 2.0001}]);
    let [short, twice, page] =
        [bench.path("short.json"), bench.write("twice.json", &config.to_string()), bench.path("r.html")];
    const SKIPPED: &str = "was skipped, because the bench knew no living leader";
    let browser = Browser::start();
    let open = |option: &str| {
        let output = simulator(&[text(&short), text(&twice), "--virtual", option, "--report", text(&page)]);
        browser.open(&page);
        assert_eq!(browser.text("#verdict"), "✓ ALL PASSED", "{output:?}");
    };

    open("--seed=1");
    let rows = [1, 2].map(|row| browser.text(&format!("#tests tbody:nth-of-type({row})")));
    assert!(!rows[0].contains("Hint: ") && rows[1].contains("Hint: ") && rows[1].contains(SKIPPED), "{rows:?}");
    open_test(&browser, 1);
    assert!(browser.text("#story").contains(SKIPPED), "{}", browser.text("#story"));

    open("--seeds=2");
    assert_eq!(browser.text("#skipped"), "A fault was skipped, and so not tested, in: twice");
    let note = browser.text("#twice .skipped");
    assert!(note.contains("in 2 runs. Seed 0: ") && note.contains(SKIPPED), "{note}");
    assert_eq!(browser.run("return document.querySelector('#short .skipped')"), Value::Null);
    browser.screenshot("sweep-skipped");
    assert_eq!(browser.console_errors(), json!([]));
}

#[test]
#[ignore = "needs Debian's chromium and chromium-driver"]
fn an_interrupted_suite_links_to_no_page_of_an_earlier_command() {
    let bench = Bench::new(json!({"requests": 1, "mix": 0, "lifetime": 600}));
    fs::copy(bench.path("short.json"), bench.path("second.json")).unwrap();
    let command = || {
        let mut command = child::command(env!("CARGO_BIN_EXE_leasekv-sim"));
        command.current_dir(&bench.directory).stdout(Stdio::null()).stderr(Stdio::null());
        command.args(["short.json", "second.json", "--seed", "1", "--report", "all.html"]);
        command
    };
    command().arg("--virtual").status().unwrap();
    assert!(bench.path("all.second.html").is_file());
    let mut child = command().args(["--directories", "data"]).spawn().unwrap();
    wait_until("the first test has begun", || bench.path("data/short.seed-1").exists());
    send_signal("-TERM", &child.id().to_string());
    assert_eq!(child.wait().unwrap().code(), Some(143));

    let browser = Browser::start();
    browser.open(&bench.path("all.html"));
    assert_eq!(browser.text("#verdict"), "‖ INTERRUPTED");
    assert_eq!(listed(&browser), json!([["short", "‖ INTERRUPTED", true], ["second", "not run", false]]));
    browser.screenshot("index-interrupted");
    open_test(&browser, 0);
    assert_eq!(browser.text("#verdict"), "‖ INTERRUPTED");
    assert_eq!(browser.console_errors(), json!([]));
}
