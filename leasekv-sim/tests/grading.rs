//! Tests of grading with replicas in Python. Most run the script `run_autograder` from `docs/bench/instructors.md`,
//! with a temporary directory for `/autograder`, and one short test for `all`.

use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::PathBuf;
use std::process::Command;

use serde_json::Value;
use tempfile::TempDir;

use crate::needs::{Need, trials};

pub(crate) fn trials() -> Vec<libtest_mimic::Trial> {
    let as_nobody = ["--reuid=nobody", "--regid=nogroup", "--clear-groups", "env", "python3", "--version"];
    let root = Need::new("root", rustix::process::geteuid().is_root())
        .and(&Need::program("make"))
        .and(&Need::probe("setpriv, and a python3 for all users", Command::new("setpriv").args(as_nobody)));
    let mut all = Vec::from(trials!(Need::program("python3"), [early_acknowledgements_cost_points_on_request]));
    all.extend(trials!(
        root,
        [
            a_submission_is_built_and_graded_without_privileges,
            what_virtual_time_refuses_is_played_in_real_time,
            a_submission_that_cannot_be_built_is_told_why,
            a_submission_cannot_start_the_built_in_replica
        ]
    ));
    all
}

const BENCH: &str = env!("CARGO_BIN_EXE_leasekv-sim");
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
        let page = include_str!("../../docs/bench/instructors.md");
        let script = page.split("`run_autograder`:\n\n```sh\n").nth(1).and_then(|rest| rest.split("```").next());
        let script = script.expect("the page has the script");
        assert!(script.contains("3700kvstore all "), "{script}");
        let script = script
            .replace("/autograder", self.0.path().to_str().unwrap())
            .replace("3700kvstore all ", "3700kvstore configs/put.json ");
        let output = Command::new("bash").args(["-c", &script]).env_remove("LEASEKV_COMMAND").output().unwrap();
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

fn a_submission_that_cannot_be_built_is_told_why() {
    let autograder = Autograder::new();
    autograder.write("submission/Makefile", "3700kvstore: forgotten.c\n");
    let results = autograder.grade();
    assert_eq!(results["score"], 0);
    for part in ["make failed", "forgotten.c", "3700kvstore: No such file"] {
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
        let mut command = Command::new("sh");
        let output = command.args(["-c", &line, BENCH]).current_dir(autograder.path("submission")).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        autograder.results()["score"].take()
    };
    let strict = r#"{"put": 8, "early_acknowledgements": 0.25}"#;
    assert_eq!(score(strict, "put --virtual --seed 1 --json runs"), 2.0);
    assert_eq!(score(strict, "--merge runs"), 2.0);
    assert_eq!(score(r#"{"put": 8}"#, "--merge runs"), 8.0);
}
