//! Tests of `RUST_LOG`: the log is complete, or one line says why it is missing.

use std::path::Path;

use serde_json::json;

use super::bench::{Bench, simulator, stderr, stdout};
use crate::child;

/// Runs the bench, and returns its stdout and the lines of its stderr that concern the log.
fn run(filter: &str, arguments: &str) -> (String, Vec<String>) {
    let bench = Bench::new(json!({}));
    let mut command = child::command(simulator());
    let output =
        command.current_dir(&bench.directory).env("RUST_LOG", filter).args(arguments.split(' ')).output().unwrap();
    (
        stdout(&output),
        stderr(&output).lines().filter(|it| it.to_lowercase().contains("log")).map(str::to_owned).collect(),
    )
}

#[test]
fn a_missing_log_is_explained_in_one_line_unless_the_bench_is_silenced() {
    let levels = "(error, warn, info, debug, trace), or a module that logs, with the prefix leasekv::";
    for (filter, arguments, reason) in [
        ("info", "put election", "Name one test"),
        ("info", "put --seeds 2", "Name one test"),
        ("info", "put --seeds 1", "Name one test"),
        ("info", "put --seed 1 --shrink", "Name one test"),
        ("inf", "put --seed 1", levels),
        ("/lease", "put --seed 1", levels),
        ("debug/a/b", "put --seed 1", levels),
        ("consensus=debug", "put --seed 1", levels),
        ("leasekv=verbose", "put --seed 1", levels),
        ("leasekv::replica=info", "put --seed 1", "no line of this run"),
    ] {
        let (_, said) = run(filter, &format!("{arguments} --virtual"));
        assert!(matches!(&said[..], [line] if line.contains(reason)), "{filter} {arguments}: {said:?}");
        assert_eq!(run(filter, &format!("{arguments} --virtual --silence")).1, [""; 0]);
    }
    for (filter, arguments) in [("off", "put election"), ("", "put election"), ("warn", "put"), ("info", "put")] {
        assert_eq!(run(filter, &format!("{arguments} --virtual --seed 1")).1, [""; 0], "{filter}");
    }
    assert!(run("", "--help").0.contains("RUST_LOG"));
}

#[test]
fn processes_do_not_repeat_the_warning() {
    let output = Bench::new(json!({})).command(Path::new("leasekv")).env("RUST_LOG", "info,kv=debug").output().unwrap();
    assert_eq!(stderr(&output).matches("RUST_LOG").count(), 1, "{output:?}");
    assert!(stdout(&output).contains("[INFO ]") && !stdout(&output).contains("RUST_LOG"), "{output:?}");
}

#[test]
fn any_replica_that_is_asked_for_a_log_is_shown_beyond_the_usual_limit() {
    let bench = Bench::new(json!({"lifetime": 60}));
    // The run ends when this replica exits.
    let replica = bench.script("counts", r#"if [ "$2" = 0000 ]; then seq 100000; else exec "$ECHO" "$@"; fi"#);
    for (filter, is_shown) in [("their_crate=debug", true), ("off", false)] {
        let output = bench.command(&replica).env("RUST_LOG", filter).output().unwrap();
        assert_eq!(stdout(&output).contains("Replica 0000]: 50000\n"), is_shown, "{filter}");
        assert!(!stderr(&output).contains("RUST_LOG"), "{}", stderr(&output));
    }
}

#[test]
fn a_log_shows_long_lines_whole() {
    let bench = Bench::new(json!({"lifetime": 60}));
    let replica =
        bench.script("long", r#"if [ "$2" = 0000 ]; then printf '%400000s\n' end; else exec "$ECHO" "$@"; fi"#);
    for (filter, length, end) in [("trace", 399_997, "end"), ("off", 4_096, "... (cut)")] {
        let output = bench.command(&replica).env("RUST_LOG", filter).output().unwrap();
        assert!(stdout(&output).contains(&format!("Replica 0000]: {}{end}\n", " ".repeat(length))), "{filter}");
    }
}

#[test]
fn a_build_of_the_replica_gets_the_warning_under_any_name() {
    let bench = Bench::new(json!({}));
    let program = bench.directory.path().join("3700kvstore");
    // The bench's executable contains the replica. The warning comes before the run, so it need not start as one.
    // If this process wrote the file, the child of another test could inherit it and keep it busy.
    assert!(child::command("cp").arg(simulator()).arg(&program).status().unwrap().success());
    let output = bench.command(&program).args(["--runs", "1"]).env("RUST_LOG", "info").output().unwrap();
    assert_eq!(stderr(&output).matches("RUST_LOG: only a single run").count(), 1, "{output:?}");
}

#[test]
fn each_module_in_the_manual_logs_from_its_level_on() {
    let page = include_str!("../../../docs/bench/replica.md");
    let rows: Vec<Vec<&str>> =
        page.lines().filter(|it| it.starts_with("| `leasekv")).map(|it| it.split('`').collect()).collect();
    assert!(rows.len() >= 5);
    for row in rows {
        let filter = format!("{}={}", row[1], row[3]);
        let (text, warnings) = run(&filter, "advanced-4 --virtual --seed 14");
        assert!(warnings.is_empty() && text.lines().any(|it| it.starts_with('[')), "{filter}: {warnings:?}");
    }
}

#[test]
fn each_answer_to_a_get_has_one_line_about_the_lease() {
    let (text, _) = run("trace", "crash-3 --virtual --seed 7");
    let count = |part: &str| text.lines().filter(|it| it.contains("[DEBUG]") && it.contains(part)).count();
    assert_eq!(count(" under the lease: ") + count(" without a lease: "), count(" ok \""));
    assert!(count("serving the get") > 0 && count("serving the held get") > 0 && count("there is no lease") > 0);
    for rest in text.split(" under the lease: ").skip(1) {
        assert!(rest.split_once(" ms left\n").unwrap().0.parse::<u32>().unwrap() <= 350);
    }
    assert!(text.lines().filter(|it| it.starts_with('[')).all(str::is_ascii));
}
