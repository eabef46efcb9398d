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
        let problem = format!("error: {file}: line 1: not UTF-8; save the file as UTF-8\n");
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

const OUTPUT_OPTIONS: [&str; 6] = ["--json", "--history", "--trace", "--report", "--gradescope", "--junit"];
const FOREIGN: &str = "a file that the bench has not written";

#[test]
fn no_output_overwrites_an_input_or_a_file_that_the_bench_has_not_written() {
    let bench = finished_run();
    let config = fs::read_to_string(bench.path("short.json")).unwrap();
    let files = [
        ("other.json", config.as_str()),
        ("points.json", r#"{"default": 1}"#),
        ("README.md", "# Notes on leasekv\n"),
        ("raft.lua", "return {}\n"),
        ("raft.jar", "PK\u{3}\u{4}\0\0"),
        ("unfinished.json", "{\"default\": "),
        ("index.html", "<!DOCTYPE html>\n<html lang=\"en\">\n<head>\n<title>My leasekv</title>\n"),
        ("pytest.xml", "<?xml version=\"1.0\"?>\n<testsuites>\n<testsuite name=\"pytest\" tests=\"1\">\n"),
        ("by-hand.json", r#"{"score": 7, "output": "late", "tests": []}"#),
        ("late.json", r#"{"score": 7, "output": "late", "output_format": "text"}"#),
        ("markdown.json", r#"{"score": 0, "output": "**late**", "output_format": "md"}"#),
        ("style.json", r#"{"score": 2, "execution_time": 1, "output": "", "output_format": "text", "tests": [{}]}"#),
        ("quiz.json", r#"{"answers":["a","#),
        ("seeds.jsonl", "{\"config\": \"crash-1\", \"seed\": 3}\n"),
    ];
    for (file, text) in files {
        bench.write(file, text);
    }
    std::os::unix::fs::symlink("README.md", bench.path("link")).unwrap();
    let refuses = |line: &str, option: &str, file: &str, what: &str| {
        let before = fs::read(bench.path(file)).unwrap();
        let output = run(&bench, &format!("{line} {option} {file}"));
        assert_eq!(
            stderr(&output),
            format!("error: {file}: {option} would overwrite {what}; give it another file name\n")
        );
        assert_eq!(output.status.code(), Some(2));
        assert_eq!(fs::read(bench.path(file)).unwrap(), before, "{line} {option} {file}");
    };
    for option in OUTPUT_OPTIONS {
        for file in files.map(|(file, _)| file).into_iter().chain(["short.json", "link"]) {
            refuses("short.json --virtual", option, file, FOREIGN);
        }
    }
    crate::programs::write(&bench.path("mine"), "#!/bin/sh\n", 0o755);
    fs::hard_link(bench.path("mine"), bench.path("same")).unwrap();
    refuses("-r mine short.json", "--report", "same", "the replica's program");
    refuses("short.json --virtual --seeds 2", "--report", "other.json", FOREIGN);
    refuses("short.json --virtual --points points.json", "--gradescope", "points.json", "the file of --points");
    refuses("short.json --virtual --baseline r.jsonl", "--trace", "r.jsonl", "the file of --baseline");
    refuses("--merge r.jsonl", "--report", "./r.jsonl", "a file of --merge");
    refuses("--from t.jsonl", "--report", "raft.lua", FOREIGN);
    refuses("--merge r.jsonl", "--junit", "pytest.xml", FOREIGN);

    // Several tests derive their files' names, and `--gradescope` also writes its file if the program cannot be run.
    bench.write("h.other.json", &config);
    for (line, file) in [
        ("short.json other.json --virtual --history h.json", "h.other.json"),
        ("-r no-such-program short.json --gradescope other.json", "other.json"),
    ] {
        assert_eq!(run(&bench, line).status.code(), Some(2), "{line}");
        assert_eq!(fs::read_to_string(bench.path(file)).unwrap(), config, "{line}");
    }
}

/// The outputs' keys are common words, such as `format`, `seed` and `score`.
#[test]
fn a_file_is_not_taken_for_an_output_because_of_one_key() {
    let bench = Bench::new(json!({"requests": 1}));
    for option in ["--json", "--history", "--trace", "--gradescope"] {
        run(&bench, &format!("short.json --virtual --seed 3 {option} out"));
        let output = fs::read(bench.path("out")).unwrap();
        let first: Value = serde_json::Deserializer::from_slice(&output).into_iter().next().unwrap().unwrap();
        for key in first.as_object().unwrap().keys() {
            bench.write("mine.json", &json!({key: "mine"}).to_string());
            assert!(stderr(&run(&bench, "short.json --virtual --json mine.json")).contains(FOREIGN), "{key}");
        }
    }
}

#[test]
fn a_refused_command_writes_nothing() {
    let bench = finished_run();
    bench.write("points.json", r#"{"shrot": 4}"#);
    run(&bench, "short.json --virtual --gradescope old.json");
    let files = || {
        let paths = fs::read_dir(&bench.directory).unwrap().map(|it| it.unwrap().path());
        paths.map(|path| (path.clone(), fs::read(path).ok())).collect::<std::collections::BTreeMap<_, _>>()
    };
    let before = files();
    for mistake in [
        "no-such-test",
        "short.json --points points.json",
        "short.json --baseline no-such-file",
        "short.json --junit points.json",
        "short.json --virtual --slow",
        "short.json --virtual --break 0000@1",
        "-r no-such-program short.json --report points.json",
        "--merge no-such-file",
    ] {
        for grades in ["old.json", "new.json"] {
            let more = if mistake.starts_with("--merge") { "" } else { " --json r.jsonl --trace new.jsonl" };
            let output = run(&bench, &format!("--gradescope {grades} {mistake}{more}"));
            assert_eq!(output.status.code(), Some(2), "{mistake}");
            assert!(files() == before, "{mistake}");
        }
    }
}

#[test]
fn outputs_go_through_links_into_devices_and_pipes_and_after_a_redirected_log() {
    let bench = finished_run();
    let results = fs::read_to_string(bench.path("r.jsonl")).unwrap();
    let line = |file: &str| format!("short.json --virtual --seed 3 --json {file}");
    for (link, file) in [("to-trace", "t.jsonl"), ("dangling", "new.jsonl")] {
        std::os::unix::fs::symlink(file, bench.path(link)).unwrap();
        run(&bench, &line(link));
        assert_eq!(fs::read_to_string(bench.path(file)).unwrap(), results);
    }
    assert_eq!(stderr(&run(&bench, &line("/dev/null"))), "");
    assert_eq!(stderr(&run(&bench, &line("/dev/stderr"))), results);

    let log = fs::File::options().append(true).open(bench.write("log", "earlier lines\n")).unwrap();
    command(&bench, &line("/dev/stderr")).stderr(log).output().unwrap();
    assert_eq!(fs::read_to_string(bench.path("log")).unwrap(), format!("earlier lines\n{results}"));

    assert!(child::command("mkfifo").arg(bench.path("pipe")).status().unwrap().success());
    for (line, part) in [(line("pipe"), &*results), ("-r none short.json --gradescope pipe".to_owned(), "\"score\": 0")]
    {
        let writer = command(&bench, &line).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        assert!(fs::read_to_string(bench.path("pipe")).unwrap().contains(part), "{line}");
        writer.wait_with_output().unwrap();
    }
}

/// Each text is the shortened beginning of an output of 0.1.0.
#[test]
fn the_outputs_of_earlier_releases_are_replaced_also_with_windows_line_endings() {
    let bench = Bench::new(json!({"requests": 1}));
    for old in [
        r#"{"command":"./run put --virtual --seed 0","config":"put","passed":false,"seed":0,"virtual":true}"#,
        r#"{"time_ns":5,"event":"redirect","op":"put","client":"0015","mid":"UQKUuW5sf7GVoQ2a","request":0,"key":"k"}"#,
        r#"{"event":"start","format":"leasekv-trace","version":1,"config":{"lifetime":5.0}}"#,
        "{\n  \"output\": \"why\",\n  \"output_format\": \"text\",\n  \"score\": 0\n}",
        r#"{"execution_time": 1, "output": "", "output_format": "text", "score": 0.0, "tests": []}"#,
        "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<testsuites tests=\"1\">\n<testsuite name=\"leasekv\" tests=\"1\">",
        "<!DOCTYPE html>\n<html lang=\"en\">\n<head>\n<meta charset=\"utf-8\">\n<title>put, seed 1 · leasekv</title>",
    ] {
        for text in [format!("{old}\n"), format!("\u{feff}{old}\n").replace('\n', "\r\n")] {
            bench.write("old", &text);
            let output = run(&bench, "short.json --virtual --json old");
            assert!(stdout(&output).contains("Wrote old"), "{text}{}", stderr(&output));
        }
    }
}

#[test]
fn an_output_that_was_cut_short_is_replaced() {
    let bench = Bench::new(json!({"requests": 1}));
    for option in OUTPUT_OPTIONS {
        let line = format!("short.json --virtual --seed 3 {option} out");
        run(&bench, &line);
        let whole = fs::read(bench.path("out")).unwrap();
        for length in [300.min(whole.len()), whole.len() - 3] {
            fs::write(bench.path("out"), &whole[..length]).unwrap();
            let output = run(&bench, &line);
            assert!(stdout(&output).contains("Wrote out"), "{option}, {length} bytes: {}", stderr(&output));
        }
    }
}

#[test]
fn any_output_replaces_any_earlier_one() {
    let bench = finished_run();
    for file in ["out.json", "out.py"] {
        bench.write(file, "");
        for option in OUTPUT_OPTIONS.into_iter().chain(["--json"]) {
            let before = fs::read(bench.path(file)).unwrap();
            let output = run(&bench, &format!("short.json --virtual --seed 3 {option} {file}"));
            assert_ne!(fs::read(bench.path(file)).unwrap(), before, "{}", stderr(&output));
        }
    }
    let output = run(&bench, "short.json --virtual --seed 4 --baseline r.jsonl --json r.jsonl");
    assert!(stdout(&output).contains("Wrote r.jsonl"), "{}", stderr(&output));
}

#[test]
fn the_slowest_request_is_the_one_that_the_history_shows() {
    let bench = Bench::new(json!({"start_wait": 2, "events": [{"type": "kill_leader", "time": 2}]}));
    let output = stdout(&run(&bench, "short.json --virtual --seed 3 --history h.jsonl"));
    let history = fs::read_to_string(bench.path("h.jsonl")).unwrap();
    let events: Vec<Value> = history.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let first_of = |event: &Value| events.iter().find(|it| it["request"] == event["request"]).unwrap();
    let waited = |ok: &Value| ok["time_ns"].as_u64().unwrap() - first_of(ok)["time_ns"].as_u64().unwrap();
    let ok = events.iter().filter(|it| it["event"] == "ok").max_by_key(|ok| waited(ok)).unwrap();

    let line = output.lines().find(|line| line.starts_with("Slowest request:")).expect(&output);
    let text = |event: &Value, key: &str| event[key].as_str().unwrap().to_owned();
    let (op, client, mid) = (text(ok, "op"), text(ok, "client"), text(first_of(ok), "mid"));
    let ms = waited(ok) as f64 / 1e6;
    assert!(
        line.contains(&format!("{op} #{} of client {client}, MID {mid}: `ok` after {ms:.3} ms", ok["request"])),
        "{line}"
    );
    assert!(line.contains(&text(ok, "mid")), "{line}");
}
