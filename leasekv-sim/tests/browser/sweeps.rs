//! Tests of the HTML pages that summarize a batch of runs.

use serde_json::{Value, json};

use super::traces::{FinishedRun, simulator};
use super::webdriver::Browser;

#[test]
#[ignore = "needs Debian's chromium and chromium-driver"]
fn a_sweep_shows_how_its_metrics_are_spread_and_its_worst_seeds() {
    let browser = Browser::start();
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name);
    let (page, results) = (path("sweep.html"), path("results.jsonl"));
    let output = simulator(&[
        "configs/crash-3.json",
        "--virtual",
        "--seeds",
        "12",
        "--report",
        page.to_str().unwrap(),
        "--json",
        results.to_str().unwrap(),
    ]);
    assert!(output.status.code() <= Some(1), "{output:?}");
    let text = std::fs::read_to_string(results).unwrap();
    let runs: Vec<Value> = text.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    browser.open(&page);
    let messages = |run: &Value| run["metrics"]["total_msgs"].as_u64().unwrap();
    let worst = runs.iter().max_by_key(|run| (messages(run), std::cmp::Reverse(run["seed"].as_u64())));
    let worst = worst.unwrap();
    browser.click("figure:first-of-type summary");
    let figure = browser.text("figure:first-of-type");
    let most = messages(worst);
    for part in [
        "total messages".to_owned(),
        format!("greatest {most}"),
        "full < 4000".to_owned(),
        "partial < 5000 →".to_owned(),
        format!("--virtual --seed {} --report report.html", worst["seed"]),
    ] {
        assert!(figure.contains(&part), "{part}: {figure}");
    }
    let counts = "leasekv.data.sweeps[0].metrics[0].tiers.reduce((a, b) => a + b)";
    assert_eq!(browser.number(counts), 12.0);
    let outages = browser.number("leasekv.data.sweeps[0].metrics[5].values.count");
    let expected: usize = runs.iter().map(|run| run["outages_ms"].as_array().unwrap().len()).sum();
    assert_eq!(outages, expected as f64);
    browser.screenshot("report-sweep");
    assert_eq!(browser.console_errors(), json!([]));
}

#[test]
#[ignore = "needs Debian's chromium and chromium-driver"]
fn excused_runs_are_neither_passed_nor_failed() {
    let browser = Browser::start();
    let directory = tempfile::tempdir().unwrap();
    let page = directory.path().join("sweep.html");
    simulator(&["simple-2", "--virtual", "--seeds", "1,", "--json", page.with_extension("a").to_str().unwrap()]);
    simulator(&["advanced-3", "--virtual", "--seeds", "600017,", "--json", page.with_extension("b").to_str().unwrap()]);
    let [a, b, html] = ["a", "b", "html"].map(|extension| page.with_extension(extension).display().to_string());
    simulator(&["--merge", &a, &b, "--report", &html]);
    browser.open(&page);
    assert_eq!(browser.text("#verdict"), "1 PASSED, 1 EXCUSED");
    assert!(browser.text("nav").contains("excused"));
    let section = browser.text("#advanced-3");
    assert!(section.contains("Excused: 1 run (seed 600017)") && !section.contains("failed"), "{section}");
    assert_eq!(browser.console_errors(), json!([]));
}

/// Checks two things:
/// - The overview page starts with links to the configs that have failed runs.
/// - The pages say how many runs shared the machine, because that can distort timings.
#[test]
#[ignore = "needs Debian's chromium and chromium-driver"]
fn a_page_of_many_configs_leads_to_those_that_failed() {
    let browser = Browser::start();
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name).display().to_string();
    let (results, page) = (path("results.jsonl"), path("merged.html"));
    let all = ["all", "--virtual", "--seeds", "2", "--json", &results];
    assert_eq!(simulator(&all).status.code(), Some(0));
    // Edit the results to pretend that there were four parallel jobs, and that two runs failed.
    let text = std::fs::read_to_string(&results).unwrap();
    let edit = |line: &str| {
        let mut run: Value = serde_json::from_str(line).unwrap();
        run["jobs"] = json!(4);
        run["virtual"] = json!(false);
        let fails = run["config"] == "crash-2" || run["config"] == "advanced-4";
        if fails && run["seed"] == 1 {
            run["passed"] = json!(false);
            run["incomplete"] = json!(true);
            run["causes"] = json!([{"text": "a message storm"}]);
        }
        format!("{run}\n")
    };
    std::fs::write(&results, text.lines().map(edit).collect::<String>()).unwrap();
    let merged = simulator(&["--merge", &results, "--report", &page]);
    assert_eq!(merged.status.code(), Some(1), "{merged:?}");
    browser.open(page.as_ref());
    assert_eq!(browser.text("#verdict"), "2 FAILED");
    let wrong = browser.text("#wrong");
    assert_eq!(wrong, "Look at: crash-2 (1 of 2 failed) advanced-4 (1 of 2 failed)");
    browser.click("#wrong a:last-of-type");
    let failed = browser.text("#advanced-4");
    for part in ["a message storm", "Incomplete: 1 run ended early", "with seed 1 (incomplete)"] {
        assert!(failed.contains(part), "{failed}");
    }
    let at = "document.getElementById('advanced-4').getBoundingClientRect().top";
    assert!(browser.number(at).abs() < 50.0, "it is scrolled to");
    let header = browser.text("header");
    assert!(header.contains("34 runs of real processes, 4 at a time"), "{header}");
    let figures = browser.text("#crash-2");
    assert!(figures.contains("median latency, 4 runs at a time"), "{figures}");

    let played = FinishedRun::new("configs/simple-1.json", 1);
    let mut lines = played.lines.clone();
    let shared = "8 runs at a time: they share";
    browser.open(&played.render(&lines));
    assert!(!browser.text("body").contains(shared));
    let end = lines.last_mut().unwrap();
    end["results"]["jobs"] = json!(8);
    browser.open(&played.render(&lines));
    assert!(browser.text("body").contains(shared));
    assert_eq!(browser.console_errors(), json!([]));
}

/// A metric earns a tier only if it is below the tier's threshold. So the chart must draw the bar of a value that
/// equals a threshold on the worse side of the threshold's line, which is the right side.
#[test]
#[ignore = "needs Debian's chromium and chromium-driver"]
fn bars_stand_on_the_right_side_of_thresholds() {
    let browser = Browser::start();
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name).display().to_string();
    let (results, page) = (path("results.jsonl"), path("page.html"));
    let line = |duplicates: u64| {
        json!({"config": "c", "seed": duplicates, "passed": true,
            "metrics": {"failures": 1, "duplicates": duplicates},
            "thresholds": {"failures": [1, 5, 10], "duplicates": [1, 2, 3]}})
    };
    let text: String = (1..=3).map(|it| format!("{}\n", line(it))).collect();
    std::fs::write(&results, text).unwrap();
    simulator(&["--merge", &results, "--report", &page]);
    browser.open(page.as_ref());
    // The positions of the bars and of the thresholds.
    let drawn = browser.run(
        "return [...document.querySelectorAll('figure svg')].slice(0, 2).map((svg) => [
            [...svg.querySelectorAll('.dist')].map((bar) => bar.x.baseVal.value),
            [...svg.querySelectorAll('.threshold')].map((line) => line.x1.baseVal.value)])",
    );
    for (figure, expected) in [(0, 1), (1, 3)] {
        let positions = |kind: usize| -> Vec<f64> {
            let list = drawn[figure][kind].as_array().unwrap();
            list.iter().map(|it| it.as_f64().unwrap()).collect()
        };
        let (bars, thresholds) = (positions(0), positions(1));
        assert_eq!((bars.len(), thresholds.len()), (expected, expected));
        for (bar, threshold) in bars.iter().zip(thresholds) {
            let beyond = bar - threshold;
            assert!((0.0..2.0).contains(&beyond), "{drawn}");
        }
    }
    assert_eq!(browser.console_errors(), json!([]));
}

#[test]
#[ignore = "needs Debian's chromium and chromium-driver"]
fn figures_keep_their_zeros_and_a_failed_run_has_the_words_of_the_terminal() {
    let browser = Browser::start();
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name).display().to_string();
    let (results, page) = (path("results.jsonl"), path("page.html"));
    let run = json!({"config": "c", "seed": 1, "passed": false, "causes": [{"text": "nobody answered `vote`"}],
        "metrics": {"total_msgs": 123_456, "duplicates": 1}, "thresholds": {"duplicates": [0, 2, 3]},
        "outages_ms": [0.25, 1_000.02, 21_959.7]});
    std::fs::write(&results, format!("{run}\n")).unwrap();
    simulator(&["--merge", &results, "--report", &page]);
    browser.open(page.as_ref());
    let text = browser.text("main");
    let figures = ["least 0.25 ms · median 1000 ms · p99 21960 ms", "greatest 123456"];
    for part in figures.into_iter().chain(["bonus not offered", "no credit 1", "A failed run earns no credit"]) {
        assert!(text.contains(part), "{part}: {text}");
    }
    assert!(!text.contains("< 0") && !text.contains('`'), "{text}");
    assert_eq!(browser.text(".why code"), "vote");
    assert_eq!(browser.console_errors(), json!([]));
}
