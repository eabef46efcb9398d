//! Tests of commands with several tests, and of warnings about configs. The built-in replica plays in virtual time.

use std::fs;
use std::process::Output;

use serde_json::{Value, json};

use super::bench::{Bench, simulator, stderr, stdout};
use crate::child;

/// Returns a directory with a short config under each of these paths.
fn with_configs(paths: &[&str]) -> Bench {
    let bench = Bench::new(json!({"requests": 10, "mix": 0, "replicas": 3, "start_wait": 2}));
    for path in paths {
        fs::create_dir_all(bench.path(path).parent().unwrap()).unwrap();
        fs::copy(bench.path("short.json"), bench.path(path)).unwrap();
    }
    bench
}

/// Runs a line in a shell, in which `run` is the bench.
fn shell(bench: &Bench, line: &str) -> Output {
    let mut command = child::command("sh");
    command.args(["-c", &format!("run() {{ \"$0\" \"$@\"; }}; {line}")]).arg(simulator());
    command.env("LEASEKV_COMMAND", "run");
    command.current_dir(&bench.directory).output().unwrap()
}

fn results(bench: &Bench, line: &str) -> Vec<Value> {
    let output = shell(bench, &format!("{line} --virtual --json -"));
    assert!(output.status.success(), "{line}: {}", stderr(&output));
    stdout(&output).lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

#[test]
fn names_paths_and_patterns_select_each_test_once_and_each_run_can_be_repeated() {
    let course = ["simple-1", "crash-1", "crash-2", "crash-3", "crash-4"].map(|it| format!("configs/{it}.json"));
    let mut paths =
        vec!["mine/t-10.json", "mine/t-9.json", "mine/.t-1.json", "mine/notes.txt", "odd/a[1].json", "odd/all.json"];
    paths.extend(course.iter().map(String::as_str));
    let bench = with_configs(&paths);
    bench.write("crash-3.html", "an earlier report");
    for (tests, expected) in [
        ("crash-2 simple-1", "crash-2 simple-1"),
        ("'crash-*'", "crash-1 crash-2 crash-3 crash-4"),
        ("crash-3 configs/crash-*.json 'crash-[12]' ./configs/crash-3.json", "crash-3 crash-1 crash-2 crash-4"),
        ("'[cs]*-1'", "simple-1 crash-1"),
        ("'mine/*' short.json", "t-9 t-10 short"),
        ("'p?t' 'configs/start/el*.json'", "put election"),
        ("odd/a*.json", "a[1] all"),
        ("-c odd 'a*'", "a[1] all"),
        ("-c mine t-9", "t-9"),
    ] {
        let runs = results(&bench, &format!("run {tests} --seed 5"));
        let names: Vec<&str> = runs.iter().map(|run| run["config"].as_str().unwrap()).collect();
        assert_eq!(names.join(" "), expected, "{tests}");
        let last = runs.last().unwrap();
        assert_eq!(last["seed"], 4 + runs.len());
        let again = last["command"].as_str().unwrap().replace(" --virtual", "");
        assert_eq!(results(&bench, &again), std::slice::from_ref(last));
    }
}

#[test]
fn several_tests_have_the_outputs_of_all() {
    let bench = with_configs(&["configs/crash-1.json"]);
    let line = "run crash-1 short.json --virtual";
    let output = shell(&bench, &format!("{line} --report r.html --trace t.jsonl --history h.jsonl --junit junit.xml"));
    let text = stdout(&output);
    for part in
        ["# Running crash-1, short with ", "Crash failure tests\n", "Other tests\n  [PASS] short ", "2 out of 2"]
    {
        assert!(text.contains(part), "{part} in {text}");
    }
    assert!(shell(&bench, "run 'sho*' --virtual --report one.html").status.success());
    for file in ["r.crash-1.html", "r.short.html", "t.short.jsonl", "h.crash-1.jsonl", "junit.xml", "one.short.html"] {
        assert!(bench.path(file).is_file(), "{file}");
    }
    let output = shell(&bench, &format!("{line} --seeds 2 --json before && {line} --seeds 2 --baseline before"));
    assert!(
        stdout(&output).contains("4 runs in ") && stdout(&output).contains("Against before: 0 worse"),
        "{output:?}"
    );
}

#[test]
fn the_index_of_the_reports_is_an_output_like_the_others() {
    let bench = with_configs(&["other.json"]);
    let line = "run short.json other.json --virtual --seed 1 --report";
    // The command can be repeated, and several seeds have one page for all runs instead.
    for _ in 0..2 {
        let output = shell(&bench, &format!("{line} r.html"));
        assert!(stdout(&output).contains("Wrote r.html (index of the reports)\n"), "{output:?}");
    }
    let output = shell(&bench, "run short.json other.json --virtual --seeds 2 --report r.html");
    assert!(stdout(&output).ends_with("\nWrote r.html (report)\n"), "{output:?}");

    for (arguments, said) in [
        ("out --json out", "out: --json and --report need different files"),
        ("h.short --history h", "h.short: --report and --history need different files"),
        ("other.json", "other.json: --report would overwrite "),
        ("missing/r.html", "missing/r.html cannot be written"),
    ] {
        let output = shell(&bench, &format!("{line} {arguments}"));
        assert_eq!((output.status.code(), stdout(&output).as_str()), (Some(2), ""), "{arguments}");
        assert!(stderr(&output).starts_with(&format!("error: {said}")), "{}", stderr(&output));
    }
}

#[test]
fn several_tests_write_no_files_beside_a_device_or_a_pipe() {
    let bench = with_configs(&["other.json"]);
    // With links, a failure of this test leaves nothing in /dev.
    assert!(
        shell(&bench, "ln -s /dev/null null && ln -s /dev/stdout out && mkfifo pipe && touch log").status.success()
    );
    let files = || fs::read_dir(&bench.directory).unwrap().count();
    let before = files();
    let line = "run short.json other.json --virtual --seed 1";
    let output = shell(&bench, &format!("{line} --trace null --history null --report null --json null --junit null"));
    assert_eq!((output.status.code(), stderr(&output).as_str()), (Some(0), ""));
    for option in ["--trace", "--history", "--report"] {
        for (path, redirection) in [("pipe", ""), ("out", ""), ("out", "> log")] {
            let output = shell(&bench, &format!("{line} {option} {path} {redirection}"));
            assert!(stderr(&output).starts_with(&format!("error: {option} {path}: ")), "{output:?}");
        }
    }
    assert_eq!(files(), before);
}

#[test]
fn a_selection_with_a_mistake_plays_nothing() {
    let bench = with_configs(&["mine/put.json"]);
    for (tests, said) in [
        ("put 'crsh-*'", "crsh-*: no config matches this pattern\n  all\n"),
        ("put configs/crsh-*.json", "configs/crsh-*.json: no config matches this pattern\n"),
        ("put crsh-1", "crsh-1: there is no such config; did you mean crash-1?\n"),
        ("-c nowhere 'crash-*'", "crash-*: there is no directory nowhere\n"),
        ("put mine/put.json", "two different tests are named put: the built-in start/put and mine/put.json; "),
        ("put get --shrink", "--shrink needs a single test"),
        ("put get --trace -", "--trace -: "),
    ] {
        let output = shell(&bench, &format!("run {tests} --virtual"));
        assert_eq!((output.status.code(), stdout(&output).as_str()), (Some(2), ""), "{tests}");
        assert!(stderr(&output).starts_with(&format!("error: {said}")), "{}", stderr(&output));
    }
}

#[test]
fn an_odd_config_is_played_and_warned_of_once() {
    let bench = with_configs(&[]);
    let text = fs::read_to_string(bench.path("short.json")).unwrap();
    bench.write("odd.json", &text.replacen('{', r#"{"events": [{"type": "kill_leader", "time": 1, "time": 50}],"#, 1));
    let output = shell(&bench, "run odd.json 'o*.json' --virtual --seeds 2 --json -");
    assert!(output.status.success(), "{output:?}");
    assert_eq!(stdout(&output).lines().filter_map(|line| serde_json::from_str::<Value>(line).ok()).count(), 2);
    assert!(!stdout(&output).contains("warning: "));
    let said = stderr(&output);
    assert_eq!(
        said.lines().filter(|line| line.starts_with("warning: ")).collect::<Vec<_>>(),
        [
            "warning: odd.json: the key events[0].time is given twice; only its last value counts",
            "warning: odd.json: the event kill_leader at 50 s never happens: the run ends at 5.5 s (lifetime + end_wait)"
        ]
    );
}
