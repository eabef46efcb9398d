//! Tests of grading with replicas in Python. Most run the script `run_autograder` from `docs/bench/instructors.md`,
//! with a temporary directory for `/autograder`, and one short test in place of `all`.

use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::PathBuf;

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::child;
use crate::needs::{Need, trials};

pub(crate) fn trials() -> Vec<libtest_mimic::Trial> {
    let as_nobody = ["--reuid=nobody", "--regid=nogroup", "--clear-groups", "env", "python3", "--version"];
    let root = Need::new("root", rustix::process::geteuid().is_root())
        .and(&Need::program("make"))
        .and(&Need::probe("setpriv, and a python3 for all users", child::command("setpriv").args(as_nobody)));
    let python = Need::python();
    let mut all = Vec::from(trials!(
        python,
        [
            the_milestones_of_the_page_select_their_tests,
            early_acknowledgements_cost_points_on_request,
            a_cluster_that_never_recovers_passes_and_is_told_so
        ]
    ));
    all.extend(trials!(
        root,
        [
            a_submission_is_built_and_graded_without_privileges,
            what_virtual_time_refuses_is_played_in_real_time,
            a_milestone_is_graded_for_the_other_name_of_the_program,
            a_submission_that_cannot_be_built_is_told_why,
            a_submission_cannot_start_the_built_in_replica
        ]
    ));
    all
}

const BENCH: &str = env!("CARGO_BIN_EXE_leasekv-sim");
const PAGE: &str = include_str!("../../docs/bench/instructors.md");
const PUT: &str = include_str!("../../configs/start/put.json");
const RAFT: &str = include_str!("mistakes/raft.py");
const PREAMBLE: &str = "#!/usr/bin/env python3\nfrom raft import Raft\n";

/// A stand-in for `/autograder`. The submission has the module `raft`, but no program yet.
struct Autograder(TempDir);

impl Autograder {
    fn new() -> Autograder {
        let autograder = Autograder(TempDir::new().unwrap());
        // Anybody may change anything, unless the script prevents it.
        for name in ["", "source", "submission", "submission/configs", "results"] {
            fs::create_dir_all(autograder.path(name)).unwrap();
            fs::set_permissions(autograder.path(name), Permissions::from_mode(0o777)).unwrap();
        }
        symlink(BENCH, autograder.path("source/leasekv-sim")).unwrap();
        autograder.write("source/points.json", r#"{"put": 8}"#);
        autograder.write("submission/raft.py", RAFT);
        autograder
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn write(&self, name: &str, text: &str) {
        crate::programs::write(&self.path(name), text, 0o666);
    }

    fn results(&self) -> Value {
        serde_json::from_slice(&fs::read(self.path("results/results.json")).unwrap()).unwrap()
    }

    fn grade(&self) -> Value {
        self.grade_with("tests=(configs/put.json)")
    }

    /// Runs the script with another line that sets its tests.
    fn grade_with(&self, tests: &str) -> Value {
        let script = PAGE.split("`run_autograder`:\n\n```sh\n").nth(1).and_then(|rest| rest.split("```").next());
        let script = script.expect("the page has the script");
        assert!(script.contains("\ntests=(all)\n"), "{script}");
        let script = script.replace("/autograder", self.0.path().to_str().unwrap()).replace("tests=(all)", tests);
        let output = child::command("bash").args(["-c", &script]).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        self.results()
    }
}

fn output(entry: &Value) -> &str {
    entry["output"].as_str().unwrap_or_else(|| panic!("{entry}"))
}

fn a_submission_is_built_and_graded_without_privileges() {
    let autograder = Autograder::new();
    let root = autograder.0.path().display();
    // The program plays only if it can change none of the grader's files.
    let checks = format!(
        "import os\n\
         assert os.getuid() != 0\n\
         for path in ['{root}/source/points.json', '{root}/results', 'configs']:\n    \
             assert not os.access(path, os.W_OK), path\n\
         bench = open('/proc/self/stat').read().rpartition(')')[2].split()[1]\n\
         assert not os.access('/proc/%s/fd' % bench, os.R_OK), 'the bench'\n"
    );
    autograder.write("submission/main.py", &format!("{PREAMBLE}{checks}Raft().run()\n"));
    let makefile = "3700kvstore:\n\ttest `id -u` != 0\n\t! mv configs old\n\tcp main.py 3700kvstore\n";
    autograder.write("submission/Makefile", makefile);
    autograder.write("submission/configs/put.json", "not the instructor's test");
    let results = autograder.grade();
    assert_eq!((&results["score"], output(&results)), (&8.0.into(), ""), "{results}");
    assert!(output(&results["tests"][0]).starts_with("5 of 5 runs passed."), "{results}");
}

fn what_virtual_time_refuses_is_played_in_real_time() {
    let autograder = Autograder::new();
    fs::create_dir(autograder.path("source/configs")).unwrap();
    autograder.write("source/configs/put.json", PUT);
    let program = format!("{PREAMBLE}import threading\nthreading.Thread(target=Raft().run).start()\n");
    autograder.write("submission/3700kvstore", &program);
    let results = autograder.grade();
    assert!(output(&results).starts_with("Graded in real time"), "{results}");
    assert!(output(&results).contains("thread"), "{results}");
    // Whether the runs pass depends on the machine's load.
    assert!(output(&results["tests"][0]).contains(" of 3 runs passed."), "{results}");
}

fn names(results: &Value) -> Vec<&str> {
    results["tests"].as_array().into_iter().flatten().filter_map(|test| test["name"].as_str()).collect()
}

fn a_milestone_is_graded_for_the_other_name_of_the_program() {
    let autograder = Autograder::new();
    autograder.write("source/points.json", r#"{"crash-1": 4, "advanced-4": 9, "default": 1}"#);
    fs::create_dir(autograder.path("source/configs")).unwrap();
    for name in ["simple-1", "simple-2", "crash-1"] {
        autograder.write(&format!("source/configs/{name}.json"), PUT);
        autograder.write(&format!("submission/{name}"), "not the instructor's test");
    }
    autograder.write("submission/main.py", &format!("{PREAMBLE}Raft().run()\n"));
    autograder.write("submission/Makefile", "4730kvstore:\n\tcp main.py 4730kvstore\n");
    let results =
        autograder.grade_with(PAGE.lines().find_map(|it| it.strip_prefix("# For milestone 1 of CS 4730: ")).unwrap());
    assert_eq!(names(&results), ["simple-1", "simple-2", "crash-1"], "{results}");
    assert_eq!((&results["score"], output(&results)), (&6.0.into(), ""), "{results}");
}

/// Runs the page's commands with the built-in replica, one seed, and a short config under each name of the course.
fn the_milestones_of_the_page_select_their_tests() {
    let directory = TempDir::new().unwrap();
    let groups = [("simple", 2), ("unreliable", 3), ("crash", 4), ("partition", 4), ("advanced", 4)];
    let all = groups.into_iter().flat_map(|(group, count)| (1..=count).map(move |it| format!("{group}-{it}")));
    let all: Vec<String> = all.collect();
    for folder in ["configs", "target"] {
        fs::create_dir(directory.path().join(folder)).unwrap();
    }
    for name in &all {
        fs::write(directory.path().join(format!("configs/{name}.json")), PUT).unwrap();
    }
    let milestones = [&["simple-1", "simple-2", "crash-1"].map(String::from)[..], &all[..13], &all];
    let commands: Vec<&str> = PAGE.lines().filter_map(|line| line.strip_prefix("./run -r ./4730kvstore ")).collect();
    assert_eq!(commands.len(), milestones.len());
    for (command, expected) in commands.into_iter().zip(milestones) {
        let (tests, _) = command.split_once(" --").unwrap();
        assert!(PAGE.contains(&format!("tests=({tests})\n")), "the script offers {tests}");
        let line = format!("\"$0\" {}", command.replace("--seeds 10", "--seeds 1"));
        let output = child::command("sh").args(["-c", &line, BENCH]).current_dir(&directory).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        let results = fs::read(directory.path().join("target/results.json")).unwrap();
        assert_eq!(names(&serde_json::from_slice(&results).unwrap()), expected);
    }
}

fn a_cluster_that_never_recovers_passes_and_is_told_so() {
    let autograder = Autograder::new();
    // Only 0000 ever stands for election. It stops for good once a majority has been silent for a second.
    let fixed = "import time
class Fixed(Raft):
    heard = float('inf')
    def stand(self):
        self.patience = time.monotonic() + 1
        if self.id == '0000' and self.term == 0:
            super().stand()
    def on_stored(self, message, current):
        if time.monotonic() < self.heard + 1:
            self.heard = time.monotonic()
            super().on_stored(message, current)
Fixed().run()
";
    crate::programs::write(&autograder.path("submission/4730kvstore"), &format!("{PREAMBLE}{fixed}"), 0o755);
    autograder.write("source/points.json", r#"{"default": 8, "no_recovery": 0.25}"#);
    let run = |arguments: &str| {
        let mut command = child::command(BENCH);
        command.args(arguments.split(' ')).args(["--gradescope", "../results/results.json"]);
        let output = command.current_dir(autograder.path("submission")).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        (String::from_utf8(output.stdout).unwrap(), autograder.results()["tests"][0].take())
    };
    let at = |kind: &str, time: f64| json!({"type": kind, "time": time});
    for (events, is_to_blame) in [
        (json!([at("kill_leader", 5.0)]), true),
        (json!([at("isolate_leader", 4.0), at("part_end", 5.5)]), true),
        (json!([at("kill_leader", 5.0), at("kill_non_leader", 5.0)]), false),
        (json!([at("isolate_leader", 5.0)]), false),
    ] {
        let mut config: Value = serde_json::from_str(PUT).unwrap();
        for (key, value) in
            [("lifetime", json!(7)), ("requests", json!(35)), ("end_wait", json!(2)), ("events", events)]
        {
            config[key] = value;
        }
        config["tests"]["maximum_put_fail_fraction"] = json!(0.5);
        autograder.write("submission/late.json", &config.to_string());
        let (terminal, entry) = run("late.json --virtual --seed 1 --json runs");
        assert_eq!((&entry["score"], &entry["status"]), (&json!(1.0), &json!("passed")), "{entry}");
        assert_eq!(output(&entry).contains("\nSeed 1: the cluster did not recover"), is_to_blame, "{entry}");
        let said = terminal.contains("\nCorrect by the course's rules, but the cluster did not recover.\n");
        assert!(said == is_to_blame && !(said && terminal.contains("All correct")), "{terminal}");
        let (_, entry) = run("--merge runs --points ../source/points.json");
        assert_eq!(entry["score"], if is_to_blame { 2.0 } else { 8.0 }, "{entry}");
    }
}

fn a_submission_that_cannot_be_built_is_told_why() {
    let autograder = Autograder::new();
    autograder.write("submission/Makefile", "3700kvstore: forgotten.c\n");
    let results = autograder.grade();
    assert_eq!(results["score"], 0);
    for part in ["make failed", "forgotten.c", "3700kvstore: No such file", "3700kvstore or 4730kvstore"] {
        assert!(output(&results).contains(part), "{part}: {results}");
    }
    assert!(!output(&results).contains("real time"), "{results}");
}

fn a_submission_cannot_start_the_built_in_replica() {
    let autograder = Autograder::new();
    let program = "#!/usr/bin/env bash\nexec -c -a leasekv \"$(command -v leasekv-sim)\" \"$@\"\n";
    autograder.write("submission/3700kvstore", program);
    let results = autograder.grade();
    assert_eq!(results["score"], 0.0, "{results}");
    assert!(output(&results["tests"][0]).contains("built-in replica is switched off"), "{results}");
}

fn early_acknowledgements_cost_points_on_request() {
    let autograder = Autograder::new();
    let hasty = "class Hasty(Raft):
    def request(self, request):
        if self.leader == self.id:
            self.answer(request, 'ok')
        super().request(request)
        self.asked.clear()
Hasty().run()
";
    autograder.write("submission/3700kvstore", &format!("{PREAMBLE}{hasty}"));
    let config = PUT.replace(r#""replicas": 3"#, r#""replicas": 5"#).replace(r#""requests": 1"#, r#""requests": 10"#);
    autograder.write("submission/configs/put.json", &config);
    let score = |points: &str, arguments: &str| {
        autograder.write("source/points.json", points);
        let line = format!(
            "chmod +x 3700kvstore && \"$0\" {arguments} --points ../source/points.json --gradescope ../results/results.json"
        );
        let mut command = child::command("sh");
        let output = command.args(["-c", &line, BENCH]).current_dir(autograder.path("submission")).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        autograder.results()["score"].take()
    };
    let strict = r#"{"put": 8, "early_acknowledgements": 0.25}"#;
    assert_eq!(score(strict, "put --virtual --seed 1 --json runs"), 2.0);
    assert_eq!(score(strict, "--merge runs"), 2.0);
    assert_eq!(score(r#"{"put": 8}"#, "--merge runs"), 8.0);
}
