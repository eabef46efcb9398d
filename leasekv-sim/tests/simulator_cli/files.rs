//! Tests of the simulator's input and output files, including Windows line endings, byte order marks, and `-` for stdin
//! or stdout.

use std::fs;
use std::process::{Command, Output, Stdio};

use serde_json::{Value, json};

use super::bench::{Bench, simulator, stderr, stdout};
use crate::child;

/// Makes a short run in virtual time that writes its results, its history and its trace into files.
fn finished_run() -> Bench {
    let bench = Bench::new(json!({}));
    let written = "short.json --virtual --seed 3 --json r.jsonl --history h.jsonl --trace t.jsonl";
    let output = run(&bench, written);
    assert!(output.status.code() <= Some(1), "{}", stderr(&output));
    bench
}

/// Returns the simulator's command with the words of `line` as its arguments.
fn command(bench: &Bench, line: &str) -> Command {
    let mut command = child::command(simulator());
    command.current_dir(bench.directory.path());
    command.args(line.split(' '));
    command
}

fn run(bench: &Bench, line: &str) -> Output {
    command(bench, line).output().unwrap()
}

/// The simulator's standard output, without the parts that vary between runs, such as durations.
fn stable_stdout(output: &Output) -> String {
    let text = stdout(output);
    let lines = text.lines().filter(|line| !line.contains(" runs in ") && !line.starts_with("1 run in "));
    let lines = lines.map(|line| line.split(" (0.").next().unwrap_or_default());
    lines.collect::<Vec<_>>().join("\n")
}

#[test]
fn files_are_read_as_people_save_them() {
    let bench = finished_run();
    for (file, command) in [
        ("short.json", "short.json --virtual --seed 3"),
        ("h.jsonl", "--check h.jsonl"),
        ("r.jsonl", "--merge r.jsonl"),
        ("r.jsonl", "short.json --virtual --seed 3 --baseline r.jsonl"),
        ("t.jsonl", "--from t.jsonl --report page.html"),
    ] {
        let text = fs::read_to_string(bench.path(file)).unwrap();
        let expected = run(&bench, command);
        assert!(expected.status.code() <= Some(1), "{}", stderr(&expected));
        let windows = format!("\u{feff}{}\r\n\r\n", text.trim_end().replace('\n', "\r\n"));
        for saved in [windows.as_str(), text.trim_end()] {
            bench.write(file, saved);
            let output = run(&bench, command);
            assert_eq!(stable_stdout(&output), stable_stdout(&expected), "{}", stderr(&output));
            assert_eq!(output.status, expected.status, "{command}");
        }
        let utf16 = windows.encode_utf16().flat_map(u16::to_le_bytes);
        fs::write(bench.path(file), utf16.collect::<Vec<u8>>()).unwrap();
        let output = run(&bench, command);
        let problem = format!("error: {file}: saved as UTF-16; save it as UTF-8\n");
        assert_eq!(stderr(&output), problem, "{command}");
        assert_eq!(output.status.code(), Some(2));
        bench.write(file, &text);
    }
}

#[test]
fn a_minus_is_the_standard_output_and_nothing_else_is_printed_there() {
    let bench = finished_run();
    for (option, file) in [("--json", "r.jsonl"), ("--history", "h.jsonl"), ("--trace", "t.jsonl")] {
        let output = run(&bench, &format!("short.json --virtual --seed 3 {option} -"));
        let expected = fs::read_to_string(bench.path(file)).unwrap();
        assert_eq!(stdout(&output), expected, "{option}");
        assert!(stderr(&output).contains(" short (seed 3)"), "{option}");
    }
    let page = run(&bench, "short.json --virtual --seeds 2 --report -");
    assert!(stdout(&page).starts_with("<!DOCTYPE html>"));
    assert!(stdout(&page).ends_with("</html>\n"));
    assert!(!bench.path("-").exists());

    let mut unread = command(&bench, "short.json --virtual --seed 3 --trace -");
    let mut unread = unread.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    drop(unread.stdout.take());
    let unread = unread.wait_with_output().unwrap();
    assert!(unread.status.code() <= Some(1), "{}", stderr(&unread));

    let two = run(&bench, "short.json --virtual --json - --report -");
    assert_eq!(stderr(&two), "error: -: --json and --report need different files\n");
    let all = run(&bench, "all --virtual --history - -c ../configs");
    assert_eq!(all.status.code(), Some(2));
}

#[test]
fn a_minus_is_the_standard_input_of_whatever_reads_a_file() {
    let bench = finished_run();
    for (file, line) in [
        ("short.json", "FILE --virtual --seed 3 --history -"),
        ("r.jsonl", "--merge FILE --report -"),
        ("t.jsonl", "--from FILE --report -"),
    ] {
        let named = run(&bench, &line.replace("FILE", file));
        let mut piped = command(&bench, &line.replace("FILE", "-"));
        piped.stdin(fs::File::open(bench.path(file)).unwrap());
        let output = piped.output().unwrap();
        assert!(!output.stdout.is_empty(), "{}", stderr(&output));
        assert_eq!(output.stdout, named.stdout);
    }
}

#[test]
fn grades_are_written_for_gradescope_and_for_continuous_integration() {
    let bench = finished_run();
    bench.write("points.json", r#"{"short": 4}"#);
    let grades =
        |name: &str| -> Value { serde_json::from_str(&fs::read_to_string(bench.path(name)).unwrap()).unwrap() };
    for how in ["--seed 3", "--seeds 3"] {
        let line = "--gradescope g.json --points points.json --junit j.xml";
        let output = run(&bench, &format!("short.json --virtual {how} {line}"));
        assert!(output.status.code() <= Some(1), "{}", stderr(&output));
        let grades = grades("g.json");
        assert_eq!(grades["tests"][0]["name"], "short");
        assert_eq!(grades["tests"][0]["max_score"], 4.0);
        assert_eq!(grades["tests"][0]["score"], grades["score"]);
        let junit = fs::read_to_string(bench.path("j.xml")).unwrap();
        assert!(junit.contains("<testcase classname=\"leasekv\" name=\"short\">"));
    }
    // If a student's program cannot be run, the file for Gradescope must contain the reason.
    bench.write("notes.txt", "");
    let output = run(&bench, "-r notes.txt short.json --gradescope g.json");
    assert_eq!(output.status.code(), Some(2));
    assert_eq!(grades("g.json")["score"], 0);
    let said = grades("g.json")["output"].as_str().unwrap().to_owned();
    assert!(said.contains("notes.txt: not executable"), "{said}");
    // A misspelt test name in the `--points` file must be reported before the first run.
    bench.write("points.json", r#"{"shrot": 4}"#);
    let output = run(&bench, "short.json --gradescope g.json --points points.json");
    assert!(stderr(&output).contains("no points for short"));
}
