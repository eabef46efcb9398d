//! Tests of the traces that failed runs in real time leave behind.

use std::fs::{self, File};
use std::path::PathBuf;
use std::time::{Duration, UNIX_EPOCH};

use serde_json::json;

use super::bench::{Bench, simulator, stderr, stdout};
use crate::child;

fn crashing_replica() -> (Bench, PathBuf) {
    let bench = Bench::new(json!({}));
    let replica = bench.path("crashes");
    crate::programs::write(&replica, "#!/bin/sh\necho \"oh no, state=$LEASEKV_STATE.\" >&2\nexit 1\n", 0o755);
    (bench, replica)
}

#[test]
fn see_draws_each_failed_run_without_the_replica() {
    for more_tests in [&[][..], &["other.json"]] {
        let (bench, replica) = crashing_replica();
        fs::copy(bench.path("short.json"), bench.path("other.json")).unwrap();
        let text = stdout(&bench.run(&replica, more_tests));
        fs::remove_file(replica).unwrap();
        let commands: Vec<&str> = text.lines().filter_map(|line| line.strip_prefix("See:  ./run ")).collect();
        assert_eq!(commands.len(), 1 + more_tests.len(), "{text}");
        for command in commands {
            let drawn = child::command(simulator()).current_dir(&bench.directory).args(command.split(' ')).output();
            assert_eq!(stdout(&drawn.unwrap()), "Wrote report.html (report)\n");
            // Reports of the state would slow the replica down, so nobody has asked for them.
            assert!(fs::read_to_string(bench.path("report.html")).unwrap().contains("oh no, state=."));
        }
    }
}

#[test]
fn only_the_oldest_traces_are_removed() {
    let (bench, replica) = crashing_replica();
    fs::create_dir_all(bench.path("kept/recent")).unwrap();
    let mut names = vec!["kept/worst.seed-1.jsonl".to_owned(), "kept/recent/mine.jsonl".to_owned()];
    names.extend((0..21).map(|seed| format!("kept/recent/old.seed-{seed}.jsonl")));
    for (second, name) in (0..).zip(&names) {
        File::create(bench.path(name)).unwrap().set_modified(UNIX_EPOCH + Duration::from_secs(second)).unwrap();
    }
    bench.run(&replica, &["--keep", "kept"]);
    names.retain(|name| !bench.path(name).exists());
    assert_eq!(names, ["kept/recent/old.seed-0.jsonl", "kept/recent/old.seed-1.jsonl"]);
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn git_ignores_kept_traces() {
    let (bench, replica) = crashing_replica();
    let git = |arguments: &[&str]| {
        stdout(&child::command("git").current_dir(&bench.directory).args(arguments).output().unwrap())
    };
    git(&["init"]);
    for arguments in [&[][..], &["--runs", "1"], &["--keep", "."]] {
        assert!(stdout(&bench.run(&replica, arguments)).contains(" --from "));
        assert_eq!(git(&["ls-files", "--others", "--exclude-standard"]), "crashes\nshort.json\n");
    }
    assert!(!bench.path(".gitignore").exists());

    // Earlier releases left the directory without this file.
    fs::remove_file(bench.path("failed-runs/.gitignore")).unwrap();
    bench.run(&replica, &["--runs", "1"]);
    assert_eq!(git(&["ls-files", "--others", "--exclude-standard"]), "crashes\nshort.json\n");
}

#[test]
fn a_file_that_only_has_the_name_of_a_trace_is_neither_replaced_nor_removed() {
    let (bench, replica) = crashing_replica();
    fs::create_dir_all(bench.path("kept/recent")).unwrap();
    let mut names = vec!["kept/short.seed-3.jsonl".to_owned(), ".gitignore".to_owned()];
    names.extend((3..30).map(|seed| format!("kept/recent/short.seed-{seed}.jsonl")));
    for name in &names {
        bench.write(name, "mine");
    }
    for (arguments, is_kept) in [
        ("--keep kept --seed 3", false),
        ("--keep kept --seed 3 --runs 1", false),
        ("--keep kept --seed 1", true),
        ("--keep new/.. --seed 1", true),
    ] {
        let output = bench.run(&replica, &arguments.split(' ').collect::<Vec<_>>());
        assert_eq!(stderr(&output).contains("warning: the trace is not kept"), !is_kept, "{output:?}");
        assert!(names.iter().all(|name| fs::read(bench.path(name)).unwrap() == b"mine"), "{arguments}");
    }
}

#[test]
fn shrinking_replaces_only_its_own_config() {
    let bench = Bench::new(json!({}));
    fs::create_dir(bench.path("failed-runs")).unwrap();
    for (purpose, is_refused) in [("My own test", true), ("A failing run, cut down by --shrink", false)] {
        bench.write("failed-runs/short.seed-3.shrunk.json", &json!({"lifetime": 5, "purpose": purpose}).to_string());
        let output = bench.run("leasekv".as_ref(), &["--virtual", "--seed", "3", "--shrink"]);
        assert_eq!(stderr(&output).contains("a file that the bench has not written"), is_refused, "{output:?}");
    }
}

#[test]
fn a_trace_that_cannot_be_written_is_only_a_warning() {
    let (bench, replica) = crashing_replica();
    bench.write("failed-runs", "a file is in the way");
    for arguments in [&["--seed", "3"][..], &["--seed", "3", "--runs", "1"]] {
        let output = bench.run(&replica, arguments);
        assert_eq!(output.status.code(), Some(1), "{output:?}");
        assert!(stderr(&output).contains("warning: the trace is not kept"), "{output:?}");
        assert!(stdout(&output).contains("short.json --seed 3 --report report.html\n"), "{output:?}");
    }
}
