//! Tests that run unmodified Python replicas in virtual time.

use std::fs;
use std::net::UdpSocket;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Output, Stdio};
use std::thread::sleep;
use std::time::Duration;

use rayon::prelude::*;
use serde_json::Value;
use tempfile::TempDir;

use crate::child;
use crate::needs::{Need, slow, trials};

mod watching;

pub(crate) fn trials() -> Vec<libtest_mimic::Trial> {
    let python = Need::python();
    let mut all = Vec::from(trials!(
        python,
        [
            a_seed_repeats_the_run_of_a_replica_that_selects,
            only_one_replica_can_bind_a_port,
            a_shell_script_can_start_python,
            a_run_is_refused_if_virtual_time_cannot_be_set_up,
            an_endless_loop_fails_the_run_with_its_line,
            a_hang_costs_only_its_run,
            a_sweep_marks_the_runs_that_ended_early,
            failures_of_many_seeds_are_summed_up_with_the_commands_that_repeat_them,
            a_failure_that_the_seed_does_not_repeat_is_marked,
            replicas_are_slower_on_an_overloaded_machine,
            a_storm_after_a_crash_ends_early,
            all_tests_get_a_seed_before_any_gets_the_next,
            a_datagram_to_the_ipv6_loopback_address_is_lost,
            the_standard_library_behaves_as_in_real_time,
            what_a_replica_prints_and_why_it_fails_is_shown,
            what_cannot_be_played_is_refused_with_the_command_for_real_time,
            a_seed_repeats_the_run_of_each_style_of_replica,
            a_storm_that_lasts_is_slowed_down_and_only_replayed_to_be_watched,
            ctrl_c_is_no_crash_of_a_replica
        ]
    ));
    all.extend(in_each_python("repeats_runs_and_behaves_as_in_real_time", repeats_runs_and_behaves_as_in_real_time));
    all.extend(in_each_python("stops_at_a_breakpoint_in_the_program", stops_at_a_breakpoint_in_the_program));
    all.extend(watching::trials());
    all
}

/// The config for a short run in which one follower is killed. It has so few gets that the usual limit on those that
/// become puts would make many draws unpassable.
const CONFIG: &str = r#"{
  "lifetime": 5, "start_wait": 5, "end_wait": 1, "replicas": 5, "requests": 60, "mix": 0.5, "drops": 0.0,
  "events": [{"type": "kill_non_leader", "time": 1}],
  "tests": {"maximum_get_generation_fail_fraction": 0.5, "benchmarks": {
    "total_msgs": [2000, 4000, 6000], "failures": [1, 2, 10],
    "duplicates": [1, 3, 10], "median_latency": [0.05, 0.1, 0.2]
  }}
}"#;

/// The Python replicas to test. Each of them waits, reads messages and looks at the clock in a different way.
const STYLES: [&str; 11] = [
    "blocking.py",
    "connecting.py",
    "events.py",
    "generating.py",
    "plain.py",
    "polling.py",
    "registering.py",
    "scheduling.py",
    "selecting.py",
    "sleeping.py",
    "spinning.py",
];

fn replica(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/python_virtual").join(name)
}

/// Makes a trial for each version that the manual promises. `test` gets the variables that select it. All but the oldest
/// and the newest are slow.
fn in_each_python(name: &str, test: fn(&[(&str, &str)])) -> Vec<libtest_mimic::Trial> {
    let versions: Vec<&str> = include_str!("versions.txt").lines().collect();
    let mut all = Vec::new();
    for (position, version) in versions.iter().enumerate() {
        let is_slow = position != 0 && position != versions.len() - 1;
        let installer = if is_slow { ".ci/install-long" } else { ".ci/install" };
        let folder = format!("{}/../target/python-{version}/bin", env!("CARGO_MANIFEST_DIR"));
        let need =
            Need::new(&format!("Python {version} from {installer}"), Path::new(&folder).join("python3").exists());
        let path = format!("{folder}:{}", std::env::var("PATH").unwrap());
        let name = format!("python_{}_{name}", version.replace('.', "_"));
        let trial = need.trial(&name, move || test(&[("PATH", path.as_str())]));
        all.push(if is_slow { slow(trial) } else { trial });
    }
    all
}

/// Runs the simulator on the Python replica `name`, in a new temporary folder. Returns the output and the folder.
fn play(name: &str, arguments: &[&str]) -> (Output, TempDir) {
    play_with(&[], name, arguments)
}

/// Like [`play`], with these environment variables.
fn play_with(variables: &[(&str, &str)], name: &str, arguments: &[&str]) -> (Output, TempDir) {
    let folder = TempDir::new().unwrap();
    fs::write(folder.path().join("short.json"), CONFIG).unwrap();
    let output = child::command(env!("CARGO_BIN_EXE_leasekv-sim"))
        .args(["short.json", "--virtual", "-r"])
        .arg(replica(name))
        .args(arguments)
        .current_dir(&folder)
        .env("LEASEKV_COMMAND", "./run")
        .envs(variables.iter().copied())
        .output()
        .unwrap();
    (output, folder)
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

fn a_seed_repeats_the_run_of_a_replica_that_selects() {
    assert_seed_repeats("selecting.py");
}

fn a_seed_repeats_the_run_of_each_style_of_replica() {
    STYLES.into_par_iter().for_each(assert_seed_repeats);
}

fn assert_seed_repeats(name: &str) {
    let run = |seed: &str| {
        let arguments = ["--seed", seed, "--trace", "t.jsonl", "--json", "r.jsonl"];
        let (output, folder) = play(name, &arguments);
        let result = fs::read_to_string(folder.path().join("r.jsonl")).unwrap();
        let result: Value = serde_json::from_str(&result).unwrap();
        assert_eq!(result["passed"], true, "{name}: {}", text(&output.stdout));
        assert_eq!(result["incomplete"], false);
        fs::read_to_string(folder.path().join("t.jsonl")).unwrap()
    };
    let [first, again, other] = ["7", "7", "8"].map(run);
    assert!(first == again, "{name}: the same seed gave another trace");
    assert!(first != other, "{name}: another seed gave the same trace");
}

fn failures_of_many_seeds_are_summed_up_with_the_commands_that_repeat_them() {
    let (output, folder) = play("crash.py", &["--seeds", "3..5,9", "--jobs", "3"]);
    let said = text(&output.stdout);
    assert!(said.contains("3 runs in "), "{said}");
    assert!(said.contains(" 3 failed"), "{said}");
    assert!(said.contains("--virtual --seeds 3,4,9\n"), "{said}");
    assert!(!said.contains("differently"), "{said}");
    assert_eq!(output.status.code(), Some(1));
    let kept = fs::read_dir(folder.path().join("failed-runs")).unwrap();
    assert_eq!(kept.count(), 2, "one kind of failure, and .gitignore");
}

fn a_failure_that_the_seed_does_not_repeat_is_marked() {
    let (output, _) = play("random_order.py", &["--seed", "1"]);
    let said = text(&output.stdout);
    assert!(said.contains("behaved differently"), "{said}");
}

fn replicas_are_slower_on_an_overloaded_machine() {
    let latency = |arguments: &[&str]| {
        let (_, folder) = play("plain.py", &[arguments, &["--seed", "1", "--json", "r.jsonl"]].concat());
        let result = fs::read_to_string(folder.path().join("r.jsonl")).unwrap();
        let result: Value = serde_json::from_str(&result).unwrap();
        result["mean_latency"].as_f64().unwrap()
    };
    assert!(latency(&["--slow"]) > 5.0 * latency(&[]));
}

/// Plays the replica `name` with `arguments`, and returns the results of the runs, of which at least one must fail.
fn failed_results(name: &str, arguments: &[&str]) -> Vec<Value> {
    let (output, folder) = play(name, &[arguments, &["--json", "r.jsonl"]].concat());
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    let results = fs::read_to_string(folder.path().join("r.jsonl")).unwrap();
    results.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

fn an_endless_loop_fails_the_run_with_its_line() {
    let (output, _) = play("computing.py", &["--seed", "1"]);
    let said = text(&output.stdout);
    // Before Python 3.10, the head of such a loop is not executed again.
    assert!([13, 14].iter().any(|line| said.contains(&format!(" hangs at line {line} of computing.py"))), "{said}");
    assert!(said.contains("ends early and is incomplete"), "{said}");
    assert!(said.contains("\nINCOMPLETE: the run ended after "), "{said}");
    assert_eq!(output.status.code(), Some(1));
}

fn a_hang_costs_only_its_run() {
    let results = failed_results("deadlock.py", &["--seeds", "2"]);
    assert_eq!(results.len(), 2);
    for result in results {
        assert_eq!((&result["passed"], &result["incomplete"]), (&false.into(), &true.into()));
        let [cause] = result["causes"].as_array().unwrap().as_slice() else { panic!("{result:#}") };
        assert_eq!(cause["kind"], "hang");
        assert!(cause["text"].as_str().unwrap().contains(" hangs at line 12 of deadlock.py"), "{cause}");
    }
}

fn a_sweep_marks_the_runs_that_ended_early() {
    let (output, folder) = play("deadlock.py", &["--seeds", "2", "--gradescope", "grades", "--report", "page"]);
    let said = text(&output.stdout);
    for part in ["(seed 1), incomplete\n", "\nincomplete runs (", " (incomplete) N hangs at "] {
        assert!(said.contains(part), "{part:?} is not in {said}");
    }
    let file = |name| fs::read_to_string(folder.path().join(name)).unwrap();
    assert!(file("grades").contains("Seed 1 (incomplete): "));
    assert!(file("page").contains(r#""incomplete":2"#));
}

fn a_storm_after_a_crash_ends_early() {
    let result = &failed_results("crashing_leader.py", &["--seed", "1"])[0];
    assert_eq!(result["causes"][0]["kind"], "crash");
    assert!(result["warnings"][0].as_str().unwrap().contains("5000 retries after the run had failed"), "{result:#}");
}

fn a_storm_that_lasts_is_slowed_down_and_only_replayed_to_be_watched() {
    let (output, folder) = play("redirecting.py", &["--seed", "1", "--json", "r.jsonl"]);
    let result: Value = serde_json::from_slice(&fs::read(folder.path().join("r.jsonl")).unwrap()).unwrap();
    assert_eq!((&result["passed"], &result["incomplete"]), (&false.into(), &false.into()), "{output:?}");
    assert!((20_000..23_000).contains(&result["redirects"].as_u64().unwrap()), "{result:#}");
    assert!(text(&output.stdout).contains("A storm of retries was slowed down"), "{output:?}");
    assert_eq!(fs::read_to_string(folder.path().join("starts")).unwrap().lines().count(), 2 * 5);
}

fn all_tests_get_a_seed_before_any_gets_the_next() {
    let folder = TempDir::new().unwrap();
    let configs = fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("../configs")).unwrap();
    for config in configs.map(Result::unwrap).filter(|it| it.path().is_file()) {
        fs::write(folder.path().join(config.file_name()), CONFIG).unwrap();
    }
    // This program ends at once, without the time that Python takes to start.
    let program = folder.path().join("3700kvstore");
    crate::programs::write(&program, "#!/bin/sh\nexit 1\npython3\n", 0o755);
    let output = child::command(env!("CARGO_BIN_EXE_leasekv-sim"))
        .args(["all", "-c", ".", "--virtual", "--seeds", "2", "--json", "-"])
        .current_dir(&folder)
        .output()
        .unwrap();
    let seed = |line: &str| serde_json::from_str::<Value>(line).unwrap()["seed"].as_u64().unwrap();
    let seeds: Vec<u64> = text(&output.stdout).lines().map(seed).collect();
    assert_eq!(seeds, [[0; 17], [1; 17]].concat(), "{output:?}");
}

fn a_datagram_to_the_ipv6_loopback_address_is_lost() {
    if UdpSocket::bind("[::1]:0").is_err() {
        return eprintln!("this machine has no IPv6");
    }
    let (output, _) = play_with(&[("HOST", "::ffff:127.0.0.1")], "ipv6.py", &["--seed", "1"]);
    assert_eq!(output.status.code(), Some(0), "{output:?}");
    let (output, _) = play_with(&[("HOST", "::1")], "ipv6.py", &["--seed", "1", "--json", "-"]);
    assert!(text(&output.stdout).contains(r#""kind":"no_hello""#), "{output:?}");
}

fn check_standard_library(variables: &[(&str, &str)]) {
    let (output, _) = play_with(variables, "library.py", &["--seed", "1"]);
    let said = text(&output.stdout);
    assert_eq!(output.status.code(), Some(0), "{said}{}", text(&output.stderr));
    for part in ["]: 2026-01-01 00:00:00,2", " logged\n", "]: written\n", "]: written to a descriptor\n"] {
        assert!(said.contains(part), "{part:?} is not in {said}");
    }
}

fn the_standard_library_behaves_as_in_real_time() {
    check_standard_library(&[]);
}

fn repeats_runs_and_behaves_as_in_real_time(variables: &[(&str, &str)]) {
    check_standard_library(variables);
    let [first, again] = [(); 2].map(|()| {
        let (output, folder) = play_with(variables, "selecting.py", &["--seed", "7", "--trace", "t.jsonl"]);
        assert_eq!(output.status.code(), Some(0), "{output:?}");
        fs::read_to_string(folder.path().join("t.jsonl")).unwrap()
    });
    assert!(first == again, "the same seed gave another trace");
}

fn only_one_replica_can_bind_a_port() {
    let cause = &failed_results("fixed_port.py", &["--seed", "1"])[0]["causes"][0];
    assert_eq!(cause["kind"], "crash_at_start");
    assert!(cause["text"].as_str().unwrap().contains("Address already in use"), "{cause}");
}

fn a_shell_script_can_start_python() {
    let (output, _) = play("wrapped.sh", &["--seed", "1"]);
    assert_eq!(output.status.code(), Some(0), "{output:?}");
    assert!(text(&output.stdout).contains("]: prepared\n"), "{output:?}");
}

fn a_run_is_refused_if_virtual_time_cannot_be_set_up() {
    let modules = TempDir::new().unwrap();
    fs::write(modules.path().join("uuid.py"), "raise ImportError('broken')").unwrap();
    let (output, _) = play_with(&[("PYTHONPATH", modules.path().to_str().unwrap())], "plain.py", &["--seed", "1"]);
    assert!(text(&output.stderr).contains("ImportError('broken')"), "{output:?}");
    assert_eq!(output.status.code(), Some(2));
}

/// A Python script that runs the simulator in a terminal. When the replica stops in the Python debugger, the script
/// types two debugger commands.
const DEBUGGER_SCRIPT: &str = r#"
import os, pty, sys
pid, terminal = pty.fork()
if pid == 0:
    os.execv(sys.argv[1], sys.argv[1:])
seen, answers = b"", [b"p self.id\n", b"c\n"]
while True:
    try:
        new = os.read(terminal, 65536)
    except OSError:
        break
    seen += new
    if answers and seen.count(b"(Pdb) ") > 2 - len(answers):
        os.write(terminal, answers.pop(0))
sys.stdout.buffer.write(seen)
"#;

fn stops_at_a_breakpoint_in_the_program(variables: &[(&str, &str)]) {
    let folder = TempDir::new().unwrap();
    fs::write(folder.path().join("short.json"), CONFIG).unwrap();
    let output = child::command("python3")
        .args(["-c", DEBUGGER_SCRIPT, env!("CARGO_BIN_EXE_leasekv-sim"), "short.json"])
        .args(["--virtual", "--seed", "1", "-r"])
        .arg(replica("debugged.py"))
        .envs(variables.iter().copied())
        .current_dir(&folder)
        .output()
        .unwrap();
    let said = text(&output.stdout);
    // Since Python 3.13, the debugger opens at the call, and not at the next line.
    assert!(said.contains("-> super().heartbeat()") || said.contains("-> breakpoint()"), "{said}");
    assert!(said.contains("'0000'"), "{said}");
    assert!(said.contains("PASSED"), "{said}");
}

fn ctrl_c_is_no_crash_of_a_replica() {
    let folder = TempDir::new().unwrap();
    fs::write(folder.path().join("short.json"), CONFIG).unwrap();
    let bench = child::command(env!("CARGO_BIN_EXE_leasekv-sim"))
        .args(["short.json", "--virtual", "--seeds", "40", "--jobs", "4"])
        .args(["--json", "r.jsonl", "-r"])
        .arg(replica("plain.py"))
        .current_dir(&folder)
        .process_group(0)
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let began = std::time::Instant::now();
    // The file also exists for a moment at the start, when the bench checks that it can be written.
    while !fs::metadata(folder.path().join("r.jsonl")).is_ok_and(|it| it.len() > 0) {
        assert!(began.elapsed() < Duration::from_secs(300), "no run has ended");
        sleep(Duration::from_millis(20));
    }
    // Send the signal to the whole process group: the simulator and all replicas. This is what a terminal does after
    // Ctrl-C.
    let group = format!("-{}", bench.id());
    let kill = child::command("kill").args(["-INT", "--", &group]).status();
    assert!(kill.unwrap().success());
    let said = text(&bench.wait_with_output().unwrap().stdout);
    assert!(said.contains(" 0 failed"), "{said}");
}

fn what_a_replica_prints_and_why_it_fails_is_shown() {
    let (output, _) = play("crash.py", &["--seed", "1"]);
    let said = text(&output.stdout);
    assert!(said.contains("]: KeyError: 'no such thing'"), "{said}");
    assert_eq!(output.status.code(), Some(1));
}

fn what_cannot_be_played_is_refused_with_the_command_for_real_time() {
    for arguments in [["--seed", "4"], ["--seeds", "2"]] {
        let (output, _) = play("threads.py", &arguments);
        let said = text(&output.stderr);
        assert!(
            said.contains("virtual time: it uses threads, at line 10 of threads.py. In real time: ./run -r "),
            "{said}"
        );
        assert_eq!(output.status.code(), Some(2));
    }
    let output = child::command(env!("CARGO_BIN_EXE_leasekv-sim"))
        .args(["x.json", "--virtual", "-r", "/bin/sh"])
        .output()
        .unwrap();
    assert_eq!(output.status.code(), Some(2));
}
