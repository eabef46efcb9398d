//! Tests that the simulator works when installed. A copy of the binary is put on the `PATH`, and run in folders outside
//! the repository.

use std::fs;
use std::path::Path;
use std::process::Output;

use tempfile::TempDir;

use crate::child;
use crate::needs::{self, Need, trials};

pub(crate) fn trials() -> Vec<libtest_mimic::Trial> {
    let python = Need::python();
    let mut all = Vec::from(trials!(
        python,
        [the_suggested_commands_work, a_program_that_a_shell_would_misread_is_refused_with_the_remedy]
    ));
    all.extend(trials!(
        Need::NOTHING,
        [
            all_configs_can_be_run_in_an_empty_folder,
            the_users_configs_win_over_the_built_in_ones,
            the_program_calls_itself_as_the_user_does,
            the_verdict_says_that_the_built_in_replica_stood_in,
            help_names_the_tests,
            points_may_name_only_tests
        ]
    ));
    all.extend(trials!(python, [the_courses_program_in_the_folder_plays]).map(needs::slow));
    all
}

const SHEBANG: &str = "#!/usr/bin/env python3";

/// A test fixture with two temporary directories: the simulator is installed in `programs`, and run in `folder`.
struct Installed {
    programs: TempDir,
    folder: TempDir,
}

impl Installed {
    fn new() -> Installed {
        let programs = TempDir::new().unwrap();
        let program = programs.path().join("leasekv-sim");
        // Use `cp` instead of `fs::copy`. If another test forked during `fs::copy`, its child would inherit the open
        // file. Running the copy would then fail with "Text file busy".
        let copied = child::command("cp").arg(env!("CARGO_BIN_EXE_leasekv-sim")).arg(program).status();
        assert!(copied.unwrap().success());
        let folder = TempDir::new().unwrap();
        Installed { programs, folder }
    }

    /// Writes a program into the test's working directory.
    fn write(&self, name: &str, text: &str, mode: u32) {
        crate::programs::write(&self.folder.path().join(name), text, mode);
    }

    /// Runs a shell command in the test's working directory.
    fn shell(&self, line: &str) -> Output {
        let path = std::env::var("PATH").unwrap();
        child::command("sh")
            .args(["-c", line])
            .current_dir(&self.folder)
            .env("PATH", format!("{}:{path}", self.programs.path().display()))
            .output()
            .unwrap()
    }

    /// Runs a command, which must succeed, and returns its standard output.
    fn expect_success(&self, line: &str) -> String {
        let output = self.shell(line);
        assert_eq!(output.status.code(), Some(0), "{line}: {output:?}");
        text(&output.stdout)
    }

    /// Runs a command, which must be refused with exit status 2, and returns its error message.
    fn expect_refusal(&self, line: &str) -> String {
        let output = self.shell(line);
        assert_eq!(output.status.code(), Some(2), "{line}: {output:?}");
        text(&output.stderr)
    }
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8(bytes.to_vec()).unwrap()
}

fn all_configs_can_be_run_in_an_empty_folder() {
    let installed = Installed::new();
    let said = installed.expect_success("leasekv-sim simple-1 --virtual --seed 1");
    let first = "# Running simple-1 with the built-in replica leasekv in virtual time, seed 1\n";
    assert!(said.starts_with(first), "{said}");
    let said = installed.expect_success("leasekv-sim all --virtual --seed 1");
    assert!(said.starts_with("# Running all with the built-in replica leasekv"));
    assert_eq!(said.matches("[PASS]").count(), 17, "{said}");
    installed.expect_success("leasekv-sim configs/extra/chaos.json --virtual --seed 1");
    let left = fs::read_dir(&installed.folder).unwrap().count();
    assert_eq!(left, 0, "no file is written");
}

fn the_users_configs_win_over_the_built_in_ones() {
    let installed = Installed::new();
    fs::create_dir(installed.folder.path().join("configs")).unwrap();
    let root = Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/.."));
    let config = fs::read_to_string(root.join("configs/crash-3.json")).unwrap();
    let config = config.replace(r#""requests": 400"#, r#""requests": 123"#);
    installed.write("configs/crash-3.json", &config, 0o644);
    for (test, requests) in [("crash-3", 123), ("crash-4", 300)] {
        installed.expect_success(&format!("leasekv-sim {test} --virtual --seed 1 --history h"));
        let history = fs::read_to_string(installed.folder.path().join("h")).unwrap();
        let has = |request: i32| history.contains(&format!(r#""request":{request},"#));
        assert!(has(requests - 1) && !has(requests), "{test}");
    }
    let said = installed.expect_refusal("leasekv-sim crash-4 -c configs --virtual");
    assert!(said.contains("crash-4: there is no such config; did you mean crash-3?"), "{said}");
}

fn the_program_calls_itself_as_the_user_does() {
    let installed = Installed::new();
    let usage = "Usage: leasekv-sim [OPTIONS] TEST...\n       leasekv-sim --from TRACE --report FILE\n";
    assert!(installed.expect_success("leasekv-sim --help").contains(usage));
    assert!(installed.expect_refusal("leasekv-sim --bogus").contains(usage));
    let script = "LEASEKV_COMMAND=../project/run leasekv-sim --help";
    assert!(installed.expect_success(script).contains("Usage: ../project/run [OPTIONS] TEST...\n"));
}

fn the_verdict_says_that_the_built_in_replica_stood_in() {
    const CAVEAT: &str = "This verdict is about the built-in replica leasekv.";
    let installed = Installed::new();
    for (arguments, around) in [
        ("put --seed 1", format!("PASSED put (seed 1)\n{CAVEAT}")),
        ("all --seed 1", format!("out of 17 tests\n{CAVEAT}")),
        ("put --seeds 1 --gradescope grades", "3700kvstore.\n1 run in ".to_owned()),
    ] {
        let said = installed.expect_success(&format!("leasekv-sim --virtual {arguments}"));
        assert!(said.contains(&around), "{said}");
    }
    assert!(installed.expect_success("cat grades").contains("grades of the built-in replica"));
    let said = installed.expect_success("leasekv-sim -r leasekv put --virtual --seed 1");
    assert!(!said.contains(CAVEAT), "{said}");
}

fn help_names_the_tests() {
    let help = Installed::new().expect_success("leasekv-sim --help");
    for part in ["simple-1 simple-2 unreliable-1", "advanced-4", "election", "chaos", "-r ./3700kvstore all --virtual"]
    {
        assert!(help.contains(part), "{part}: {help}");
    }
}

fn points_may_name_only_tests() {
    let installed = Installed::new();
    for name in ["mine.json", "other.json"] {
        installed.write(name, include_str!("../../configs/start/put.json"), 0o644);
    }
    let grade = "--gradescope grades --points points";
    installed.write("points", r#"{"mine": 1, "other": 2, "simple-1": 5}"#, 0o644);
    installed.expect_success(&format!("leasekv-sim mine.json --virtual --seed 1 --json results {grade}"));
    installed.write("points", r#"{"simple-1.json": 5, "default": 1}"#, 0o644);
    for arguments in ["all --virtual", "--merge results"] {
        let said = installed.expect_refusal(&format!("leasekv-sim {arguments} {grade}"));
        assert!(said.ends_with("there is no such test; did you mean \"simple-1\"?\n"), "{said}");
    }
}

fn the_suggested_commands_work() {
    let installed = Installed::new();
    installed.write("forgets", &format!("{SHEBANG}\nraise SystemExit('no port')\n"), 0o755);
    let said = text(&installed.shell("leasekv-sim -r forgets simple-1 --virtual --seed 7").stdout);
    let command = said.lines().find_map(|line| line.strip_prefix("See:  ")).expect(&said);
    assert!(command.starts_with("leasekv-sim -r ./forgets simple-1 "), "{command}");
    let again = installed.shell(command);
    assert_eq!(again.status.code(), Some(1));
    assert!(text(&again.stdout).ends_with("Wrote report.html (report)\n"), "{again:?}");

    installed.write("waits", &format!("{SHEBANG}\nimport threading\nthreading.Thread().start()\n"), 0o755);
    let said = installed.expect_refusal("leasekv-sim -r waits simple-1 --virtual --seed 7");
    let (_, command) = said.trim_end().split_once(" In real time: ").expect(&said);
    let again = text(&installed.shell(command).stdout);
    assert!(again.contains("FAILED simple-1 (seed 7)"), "{command}: {again}");

    let said = text(&installed.shell("leasekv-sim -r forgets simple-1 --runs 1 --seed 7 --keep 'my runs'").stdout);
    let command = said.lines().find(|line| line.contains(" --from ")).expect(&said);
    installed.expect_success(command);
}

fn the_courses_program_in_the_folder_plays() {
    let installed = Installed::new();
    let program = format!("{SHEBANG}\nprint('here I am')\n");
    installed.write("4730kvstore", &program, 0o755);
    let said = text(&installed.shell("leasekv-sim simple-1").stdout);
    let first = said.lines().next().unwrap();
    assert!(first.starts_with("# Running simple-1 with ./4730kvstore, seed "), "{first}");
    assert!(said.contains("]: here I am"), "{said}");
    let said = text(&installed.shell("leasekv-sim all --virtual --seeds 1").stdout);
    let first = said.lines().next().unwrap();
    assert!(first.ends_with(" with ./4730kvstore in virtual time"), "{first}");

    // `-r leasekv` selects the built-in replica. The option must also appear in the results file, as part of the
    // command that repeats the run.
    let said = installed.expect_success("leasekv-sim -r leasekv simple-1 --virtual --seed 1 --json results");
    assert!(said.contains("with the built-in replica leasekv"), "{said}");
    let result = fs::read_to_string(installed.folder.path().join("results")).unwrap();
    assert!(result.contains("leasekv-sim -r leasekv simple-1 --virtual --seed 1"), "{result}");

    installed.write("4730kvstore", &program, 0o644);
    let said = installed.expect_refusal("leasekv-sim simple-1");
    assert_eq!(said, "error: replica 4730kvstore: not executable; run chmod +x 4730kvstore\n");
}

fn a_program_that_a_shell_would_misread_is_refused_with_the_remedy() {
    let installed = Installed::new();
    let wanted = format!("the first line must be `{SHEBANG}`");
    for start in ["", "\u{feff}", "#!/no/such/python\n"] {
        installed.write("kvstore", &format!("{start}import os\nos.mkdir('x')\n"), 0o755);
        for time in ["", " --virtual"] {
            let said = installed.expect_refusal(&format!("leasekv-sim -r kvstore simple-1{time}"));
            assert!(said.starts_with("error: replica kvstore: "), "{said}");
            assert!(said.contains(&wanted), "{said}");
            assert_eq!(said.lines().count(), 1, "{said}");
        }
    }
    installed.write("kvstore", &format!("{SHEBANG}\r\nimport os\r\n"), 0o755);
    let said = installed.expect_refusal("leasekv-sim -r kvstore simple-1");
    assert!(said.contains(&format!("{wanted}, without the carriage return")), "{said}");
}
