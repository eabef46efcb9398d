//! Tests of commands that involve many runs: parallel runs, repeated runs, baseline comparisons and merged results.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::{Output, Stdio};

use serde_json::{Value, json};

use super::bench::{
    Bench, echo_replica, ignores_signal, processes_with, send_signal, simulator, stderr, stdout, wait_until,
};
use crate::child;

/// Runs the simulator on `short.json` in virtual time. `options` configures the replicas, and `arguments` go to the
/// simulator.
fn sweep(bench: &Bench, options: &str, arguments: &[&str]) -> Output {
    let mut command = child::command(simulator());
    command.current_dir(bench.directory.path());
    command.env("LEASEKV_OPTIONS", options);
    command.args(["short.json", "--virtual"]).args(arguments);
    command.output().unwrap()
}

fn results(bench: &Bench, name: &str) -> Vec<Value> {
    let text = fs::read_to_string(bench.path(name)).unwrap();
    let lines = text.lines();
    lines.map(|line| serde_json::from_str(line).unwrap()).collect()
}

fn files(bench: &Bench) -> BTreeSet<String> {
    let entries = fs::read_dir(bench.directory.path()).unwrap().flatten();
    entries.map(|entry| entry.file_name().to_string_lossy().into_owned()).collect()
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn what_failed_how_often_is_told_and_the_worst_of_each_kind_is_kept() {
    let bench = Bench::new(json!({"seed": 7, "mix": 0}));
    // Provoke two kinds of failures. In all runs, the replicas do not replicate anything. Replica 0003 also crashes,
    // except in the one run whose `mkdir first` succeeds.
    let script = r#"[ "$2" = 0003 ] && ! mkdir first 2>/dev/null && (sleep 1; echo "oh no $$" >&2; kill -9 $$) &
exec "$ECHO" "$@""#;
    let replica = bench.script("perhaps", script);
    let output = bench.run(&replica, &["--runs", "3", "--jobs", "3", "--json", "out.jsonl"]);
    assert_eq!(output.status.code(), Some(1), "{}", stderr(&output));
    let text = stdout(&output);
    for part in [
        "[FAIL] short ",
        "(seed 7)",
        "(seed 9)",
        "\ntotal_msgs\n",
        "\nwhat failed\n",
        "replica N crashed at N s (killed by signal N (SIGKILL)): oh no N",
        "The worst of each kind is kept:\n  ./run --from failed-runs/short.seed-",
        "3 failed, ",
        "Wrote out.jsonl (results)\n",
    ] {
        assert!(text.contains(part), "{part:?} in {text}");
    }
    assert!(!text.contains("  Replica "), "output is not shown: {text}");
    let seeds: Vec<Value> = results(&bench, "out.jsonl").iter().map(|run| run["seed"].clone()).collect();
    assert_eq!(seeds, [json!(7), json!(8), json!(9)]);
    assert!(text.contains("\nmedian_latency (ms, 3 runs at a time)\n"), "{text}");
    // For each kind of failure, the simulator saves one trace and prints a command that turns it into a report. Check
    // that this command works.
    let suggested: Vec<&str> = text.lines().filter_map(|line| line.strip_prefix("  ./run --from ")).collect();
    assert_eq!(suggested.len(), 2, "{text}");
    let kept = fs::read_dir(bench.path("failed-runs")).unwrap().count();
    assert_eq!(kept, suggested.len() + 1, "the traces and .gitignore");
    for command in suggested {
        let arguments: Vec<&str> = command.split(' ').collect();
        let drawn = child::command(simulator())
            .current_dir(bench.directory.path())
            .arg("--from")
            .args(arguments)
            .output()
            .unwrap();
        assert_eq!(drawn.status.code(), Some(0), "{}", stderr(&drawn));
        assert_eq!(stdout(&drawn), "Wrote report.html (report)\n");
    }
}

#[test]
fn runs_at_the_same_time_are_told_in_their_order_and_their_times_are_marked() {
    let bench = Bench::new(json!({}));
    let configs = Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/..")).join("configs");
    let mut all = child::command(simulator());
    all.current_dir(bench.directory.path()).arg("all");
    all.arg("-c").arg(configs).arg("-r");
    // The replicas exit after varying delays, so that parallel runs finish out of order.
    all.arg(bench.script("exits", "sleep 0.$(($1 % 3)); exit 1"));
    all.args(["--jobs", "8", "--seed", "1", "--json", "out.jsonl"]);
    let output = all.output().unwrap();
    assert_eq!(output.status.code(), Some(1), "{}", stderr(&output));
    let text = stdout(&output);
    let order: Vec<&str> = text
        .lines()
        .filter_map(|line| line.strip_prefix("  [FAIL] "))
        .filter_map(|line| line.split_whitespace().next())
        .collect();
    assert_eq!(order.len(), 17);
    assert!(order.starts_with(&["simple-1", "simple-2", "unreliable-1"]));
    assert_eq!(text.matches(" tests\n").count(), 6, "{text}");
    for part in [
        "┆ median latency* ┆",
        "\n* 8 runs at a time: they share the machine, which affects these times\n",
        "Passed 0 out of 17 tests\n",
    ] {
        assert!(text.contains(part), "{part:?} in {text}");
    }
    let runs = results(&bench, "out.jsonl");
    let written_order: Vec<&str> = runs.iter().filter_map(|run| run["config"].as_str()).collect();
    assert_eq!(written_order, order);
    assert!(runs.iter().all(|run| run["jobs"] == 8));
}

/// Finds the processes whose command line contains `name`, and returns their port arguments.
fn ports_of(name: &str) -> BTreeSet<String> {
    processes_with(name)
        .into_iter()
        .filter_map(|pid| fs::read(format!("/proc/{pid}/cmdline")).ok())
        .filter_map(|line| {
            let line = String::from_utf8_lossy(&line).into_owned();
            let mut words = line.split('\0').skip_while(|word| !word.parse::<u16>().is_ok_and(|it| it > 999));
            words.next().map(str::to_owned)
        })
        .collect()
}

#[test]
fn many_runs_that_are_interrupted_leave_no_process_no_port_and_no_half_file() {
    let wrapped = r#""$ECHO" "$@" "$0"
exit"#;
    // If a shell runs this test in the background, the test and its children ignore SIGINT. Use SIGTERM in that case.
    let (request, status) = match ignores_signal(std::process::id(), 2) {
        true => ("-TERM", 143),
        false => ("-INT", 130),
    };
    for (is_built_in, signal) in [(true, request), (false, request), (true, "-KILL"), (false, "-KILL")] {
        let bench = Bench::new(json!({"lifetime": 60}));
        let replica = match is_built_in {
            // The simulator's binary acts as a replica when it is named `leasekv`, so copy it to that name. The copy's
            // unique path also lets the test find the replicas' processes.
            true => {
                let copy = bench.path("leasekv");
                // Copy in a subprocess. With `fs::copy`, another test could fork and inherit the open file. Executing
                // the copy would then fail with "Text file busy".
                let copied = child::command("cp").arg(env!("CARGO_BIN_EXE_leasekv-sim")).arg(&copy).status();
                assert!(copied.unwrap().success());
                copy
            }
            false => bench.script("wrapper", wrapped),
        };
        let before = files(&bench);
        let mut command = bench.command(&replica);
        command.args(["--runs", "5", "--jobs", "3", "--report", "report.html"]);
        let child = command.stdout(Stdio::piped()).spawn().unwrap();
        let name = replica.display().to_string();
        // Expect 1 simulator and 15 replicas (3 runs of 5), plus 15 shells if a wrapper script starts the replicas.
        let expected = if is_built_in { 16 } else { 31 };
        // Wait for the ports too: a newly forked replica shows its port argument only after `exec`.
        wait_until("all run", || processes_with(&name).len() == expected && ports_of(&name).len() == 15);
        let ports = ports_of(&name);
        send_signal(signal, &child.id().to_string());
        let output = child.wait_with_output().unwrap();
        wait_until("nobody is left", || processes_with(&name).is_empty());
        let sockets = fs::read_to_string("/proc/net/udp").unwrap();
        for port in ports {
            let port: u16 = port.parse().unwrap();
            let bound = format!(":{port:04X} 00000000:0000");
            assert!(!sockets.contains(&bound), "{port} in {sockets}");
        }
        if signal == request {
            assert_eq!(output.status.code(), Some(status));
            let text = stdout(&output);
            assert_eq!(text.matches("  Interrupted after ").count(), 3, "{text}");
            let last = "Interrupted before all 5 runs were done: 0 runs in ";
            assert!(text.contains(last), "{text}");
        }
        assert_eq!(files(&bench), before, "there is nothing to draw");
    }
}

#[test]
fn a_run_that_cannot_be_made_ends_the_others_and_is_told_once() {
    let bench = Bench::new(json!({"lifetime": 60}));
    let odd = bench.script("odd", "");
    fs::write(&odd, "#!/etc/passwd\n").unwrap();
    let output = bench.run(&odd, &["--runs", "9", "--jobs", "4"]);
    assert_eq!(output.status.code(), Some(2));
    let said = stderr(&output);
    assert!(said.contains("cannot be started") && said.lines().count() == 1, "{said}");
}

#[test]
fn a_baseline_tells_what_is_worse_and_what_is_the_same() {
    let bench = Bench::new(json!({}));
    sweep(&bench, "", &["--seeds", "30", "--json", "old.jsonl"]);
    // `--baseline` may read the old results from the very file that `--json` overwrites with the new ones.
    let same = ["--seeds", "30", "--baseline", "old.jsonl", "--json", "old.jsonl"];
    let output = sweep(&bench, "", &same);
    assert_eq!(output.status.code(), Some(0), "{}", stdout(&output));
    let said = "Against old.jsonl: 0 worse, 0 better, ";
    assert!(stdout(&output).contains(said), "{}", stdout(&output));
    // Changing only the seeds must not be reported as a regression.
    let others = ["--seeds", "100..130", "--baseline", "old.jsonl"];
    let output = sweep(&bench, "", &others);
    assert_eq!(output.status.code(), Some(0), "{}", stdout(&output));

    let beating = "heartbeat_interval=20ms,leader_stickiness=30ms,suspected_stickiness=20ms";
    let against_old = ["--seeds", "30", "--baseline", "old.jsonl", "--json", "new.jsonl"];
    let output = sweep(&bench, beating, &against_old);
    assert_eq!(output.status.code(), Some(1), "{}", stdout(&output));
    let text = stdout(&output);
    let row = text.lines().find(|line| line.contains("┆ messages "));
    let row = row.unwrap_or_else(|| panic!("no messages in {text}"));
    assert!(row.contains("30 pairs") && row.contains("WORSE"), "{row}");
    let output = sweep(&bench, "", &["--seeds", "30", "--baseline", "new.jsonl"]);
    let text = stdout(&output);
    let row = text.lines().find(|line| line.contains("┆ messages "));
    assert!(row.is_some_and(|row| row.ends_with("┆ better │")), "{text}");

    bench.write("bad.jsonl", "{\"config\": 7}\n");
    let output = sweep(&bench, "", &["--seeds", "2", "--baseline", "bad.jsonl"]);
    assert_eq!(output.status.code(), Some(2));
    let said = "error: bad.jsonl: line 1: not the result of a run: ";
    assert!(stderr(&output).starts_with(said), "{}", stderr(&output));
}

#[test]
fn merged_parts_are_the_whole() {
    let bench = Bench::new(json!({}));
    for (seeds, file) in [("0..4", "a.jsonl"), ("4..10", "b.jsonl"), ("10", "whole.jsonl")] {
        sweep(&bench, "", &["--seeds", seeds, "--json", file]);
    }
    let merge = |arguments: &[&str]| {
        let mut command = child::command(simulator());
        command.current_dir(bench.directory.path()).arg("--merge");
        command.args(arguments).output().unwrap()
    };
    let tables = |output: &Output| {
        let text = stdout(output);
        let (tables, last) = text.split_once("\n10 runs in ").expect("ten runs");
        let counts = last.lines().next().and_then(|line| line.split_once(" s, ")).expect("counts").1;
        assert!(counts.contains(" failed, 0 with a violation, 1 excused"), "{last}");
        // Skip the heading with the replica program's name. The output of `--merge` does not have it.
        tables[tables.find("\ntotal_msgs").expect("a table")..].to_owned() + counts
    };
    let merged = merge(&["b.jsonl", "a.jsonl", "--report", "merged.html"]);
    assert_eq!(merged.status.code(), Some(0), "{}", stderr(&merged));
    let whole = sweep(&bench, "", &["-r", "leasekv", "--seeds", "10", "--report", "whole.html"]);
    assert_eq!(tables(&merged), tables(&whole));
    let page = |name: &str| {
        let page = fs::read_to_string(bench.path(name)).unwrap();
        page.len()
    };
    assert_eq!(page("merged.html"), page("whole.html"));
    let held = merge(&["a.jsonl", "b.jsonl", "--baseline", "whole.jsonl"]);
    assert!(stdout(&held).contains("0 worse, 0 better"), "{}", stdout(&held));

    let twice = merge(&["a.jsonl", "whole.jsonl"]);
    assert_eq!(twice.status.code(), Some(2));
    assert_eq!(stderr(&twice), "error: short: seed 0 occurs twice\n");
    sweep(&bench, "lease=250ms", &["--seeds", "4..6", "--json", "other.jsonl"]);
    let mixed = merge(&["a.jsonl", "other.jsonl"]);
    assert_eq!(mixed.status.code(), Some(2));
    let said = "error: other.jsonl: line 1: short was run differently before: ";
    assert!(stderr(&mixed).starts_with(said), "{}", stderr(&mixed));
}

#[test]
fn what_is_asked_for_in_vain_is_refused() {
    let bench = Bench::new(json!({}));
    for arguments in [
        &["--runs", "0"][..],
        &["--jobs", "0"],
        &["--jobs", "33"],
        &["--runs", "2", "--trace", "t"],
        &["--runs", "2", "--history", "h"],
        &["--virtual", "--runs", "2"],
        &["--virtual", "--jobs", "2"],
        &["--merge", "a", "--seed", "1"],
    ] {
        let output = bench.run(&echo_replica(), arguments);
        assert_eq!(output.status.code(), Some(2), "{arguments:?}");
    }
}

#[test]
fn a_run_that_a_broken_invariant_aborts_is_a_failure_in_all_results() {
    let bench = Bench::new(json!({}));
    bench.write("short.json", include_str!("../../../configs/extra/beyond-bound.json"));
    let arguments = ["--seed=0", "--json=r", "--junit=j", "--gradescope=g"];
    let output = sweep(&bench, "", &arguments);
    let text = stdout(&output);
    assert_eq!(output.status.code(), Some(1));
    assert!(text.contains("FAILED short (seed 0): aborted"), "{text}");
    assert!(!text.contains("Interrupted"), "{text}");
    assert_eq!(results(&bench, "r")[0]["passed"], false);
    for name in ["r", "j", "g"] {
        let file = fs::read_to_string(bench.path(name)).unwrap();
        assert!(file.contains("lease at "), "{file}");
    }
}

#[test]
fn a_sweep_of_the_built_in_replica_has_a_thread_for_each_job() {
    let mut child = child::command(simulator())
        .args(["simple-1", "--virtual", "--seeds=100000", "--jobs=3"])
        .stdout(Stdio::null())
        .spawn()
        .unwrap();
    let tasks = format!("/proc/{}/task", child.id());
    let threads = || {
        let tasks = fs::read_dir(&tasks).unwrap().flatten();
        let names = tasks.flat_map(|task| fs::read_to_string(task.path().join("comm")));
        names.filter(|name| name == "run\n").count()
    };
    // `wait_until` panics on a timeout. Catch that, so that the simulator is killed in any case.
    let waited = std::panic::catch_unwind(|| wait_until("three threads", || threads() == 3));
    child.kill().unwrap();
    child.wait().unwrap();
    assert!(waited.is_ok());
}

#[test]
fn merged_failures_have_the_status_of_their_sweep() {
    let bench = Bench::new(json!({}));
    for (command, passed, status) in [
        ("./run c --virtual", false, 0),
        ("./run -r leasekv c --virtual", false, 0),
        ("./run -r ./a.py c --virtual", false, 1),
        ("./run -r ./a.py c --virtual", true, 0),
        ("./run c", false, 1),
    ] {
        let line = json!({"config": "c", "seed": 1, "passed": passed, "command": command,
            "virtual": command.ends_with("--virtual")});
        let file = bench.write("r.jsonl", &line.to_string());
        let output = child::command(simulator()).arg("--merge").arg(file).output();
        assert_eq!(output.unwrap().status.code(), Some(status), "{line}");
    }
}
