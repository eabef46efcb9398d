//! Tests of the watched replay and of `--break`. `scenarios.py` has the details of what is seen.

use std::fs;
use std::io::Write;
use std::process::{Output, Stdio};

use tempfile::TempDir;

use super::{CONFIG, DEBUGGER_SCRIPT, in_each_python, play, play_with, replica, text};
use crate::child;
use crate::needs::{Need, trials};

pub(super) fn trials() -> Vec<libtest_mimic::Trial> {
    let python = Need::python();
    let mut all = Vec::from(trials!(
        python,
        [
            a_breakpoint_that_cannot_be_reached_is_explained,
            programs_of_each_style_are_seen,
            a_series_watches_only_its_worst_failure,
            the_debugger_works_in_a_terminal_and_thinking_is_no_hang,
            the_arrow_keys_edit_a_line_in_the_debugger,
            ctrl_c_in_the_debugger_ends_the_run
        ]
    ));
    all.extend(in_each_python("passes_the_scenarios", passes_the_scenarios));
    all.extend(in_each_python("reports_the_variables_of_a_failure", reports_the_variables_of_a_failure));
    all.extend(in_each_python("is_debugged_with_the_same_messages", is_debugged_with_the_same_messages));
    all
}

fn passes_the_scenarios(variables: &[(&str, &str)]) {
    let mut python = child::command("python3");
    python.envs(variables.iter().copied());
    let output = python.arg("-B").arg(replica("watching/scenarios.py")).output().unwrap();
    assert!(output.status.success(), "{}", text(&output.stderr));
}

fn programs_of_each_style_are_seen() {
    passes_the_scenarios(&[]);
}

/// A folder with a `short.json` that has few requests.
fn brief_test() -> TempDir {
    let folder = TempDir::new().unwrap();
    let config = CONFIG.replace(r#""requests": 60"#, r#""requests": 20"#);
    fs::write(folder.path().join("short.json"), config).unwrap();
    folder
}

fn a_series_watches_only_its_worst_failure() {
    let (output, folder) = play("recorded.py", &["--seeds", "2"]);
    let starts = fs::read_to_string(folder.path().join("starts")).unwrap();
    assert_eq!(starts.matches("watched").count(), 5, "{output:?}");
    assert_eq!(text(&output.stdout).matches("played again with its variables watched:\nWhy: ").count(), 1);
}

fn reports_the_variables_of_a_failure(variables: &[(&str, &str)]) {
    let (output, folder) = play_with(variables, "recorded.py", &["--seed", "1", "--report", "page"]);
    assert!(!text(&output.stdout).contains("differently"), "{output:?}");
    assert!(fs::read_to_string(folder.path().join("page")).unwrap().contains("goodbye"));
}

/// Plays `plain.py` with these arguments, and types `commands`.
fn debug(variables: &[(&str, &str)], folder: &TempDir, arguments: &[&str], commands: &str) -> Output {
    let mut bench = child::command(env!("CARGO_BIN_EXE_leasekv-sim"))
        .args(["short.json", "--seed", "1", "-r"])
        .arg(replica("plain.py"))
        .args(arguments)
        .envs(variables.iter().copied())
        .current_dir(folder)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    bench.stdin.take().unwrap().write_all(commands.as_bytes()).unwrap();
    bench.wait_with_output().unwrap()
}

fn is_debugged_with_the_same_messages(variables: &[(&str, &str)]) {
    let folder = brief_test();
    let plain = debug(variables, &folder, &["--virtual", "--trace", "plain"], "");
    let arguments = ["--virtual", "--trace", "stopped", "--break", "0000@5.5"];
    let stopped = debug(variables, &folder, &arguments, "p self.id * 2\nn\nn\nn\nc\n");
    let said = text(&stopped.stdout);
    for part in ["0000 is stopped at 5.5", "common.py(", "(Pdb) p self.id * 2\n'00000000'\n"] {
        assert!(said.contains(part), "{part:?} is not in {said}");
    }
    assert_eq!(stopped.status.code(), plain.status.code());
    let trace = |name| fs::read_to_string(folder.path().join(name)).unwrap();
    assert!(trace("plain") == trace("stopped"));

    for commands in ["q\n", ""] {
        let ended = debug(variables, &folder, &["--virtual", "--break", "0003@0.5"], commands);
        assert!(text(&ended.stdout).ends_with("without a verdict.\n"), "{ended:?}");
        assert_eq!(ended.status.code(), Some(0));
    }
}

/// Plays `plain.py` to a breakpoint in the terminal of `script`, and returns what it shows.
fn debug_in_terminal(script: &str) -> String {
    let folder = brief_test();
    let output = child::command("python3")
        .args(["-c", script, env!("CARGO_BIN_EXE_leasekv-sim"), "short.json"])
        .args(["--virtual", "--seed", "1", "--break", "0002@1", "-r"])
        .arg(replica("plain.py"))
        .current_dir(&folder)
        .output()
        .unwrap();
    text(&output.stdout)
}

fn the_debugger_works_in_a_terminal_and_thinking_is_no_hang() {
    // A replica hangs after 10 s.
    let think = "len(answers) == 1 and __import__('time').sleep(13); os.write(";
    let said = debug_in_terminal(&DEBUGGER_SCRIPT.replace("os.write(", think));
    assert!(said.contains("'0002'") && said.contains("Simulation Finished") && !said.contains("hangs"), "{said}");
}

fn the_arrow_keys_edit_a_line_in_the_debugger() {
    let said = debug_in_terminal(&DEBUGGER_SCRIPT.replace("p self.id", r"p self.d * 2\x1b[D\x1b[D\x1b[D\x1b[D\x1b[Di"));
    assert!(said.contains("'00020002'") && said.contains("Simulation Finished"), "{said}");
}

fn ctrl_c_in_the_debugger_ends_the_run() {
    let said = debug_in_terminal(&DEBUGGER_SCRIPT.replace(r#"b"c\n""#, r#"b"\x03""#));
    assert!(said.trim_end().ends_with("without a verdict."), "{said}");
}

fn a_breakpoint_that_cannot_be_reached_is_explained() {
    let folder = brief_test();
    let cases = [
        (&["--virtual", "--break", "0005@1"][..], "there is no replica 0005. This test has 0000 to 0004"),
        (&["--virtual", "--break", "0000@60"], "0000 cannot stop at 60 s: the run ends at "),
        (&["--break", "0000@1"], "--break needs --virtual"),
        (&["simple-1", "--virtual", "--break", "0000@1"], "--break needs a single test"),
    ];
    for (arguments, expected) in cases {
        let output = debug(&[], &folder, arguments, "");
        assert!(text(&output.stderr).contains(expected), "{output:?}");
        assert_eq!(output.status.code(), Some(2));
    }
    let (output, _) = play("recorded.py", &["--seed", "1", "--break", "0000@9"]);
    assert!(text(&output.stderr).contains("0000 cannot stop at 9 s: it is dead by then"), "{output:?}");
}
