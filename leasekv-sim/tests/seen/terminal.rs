//! Tests the output in a terminal of 80 columns.

use super::*;

pub(super) fn trials() -> Vec<libtest_mimic::Trial> {
    Vec::from(trials!(Need::python(), [grades_and_excerpts_fit_80_columns, a_suite_in_80_columns_ends_with_its_cause]))
}

/// Returns what the terminal shows, and checks that each line fits.
fn shown(edits: &[(&str, &str)], arguments: &str) -> String {
    let student = Student::new(CLASS, edits);
    let script = format!("stty cols 80 rows 24; \"$0\" -r ./3700kvstore --virtual --silence {arguments} 2>/dev/null");
    let output = child::command("python3")
        .args([
            "-c",
            "import pty, sys; pty.spawn(sys.argv[1:])",
            "sh",
            "-c",
            &script,
            env!("CARGO_BIN_EXE_leasekv-sim"),
        ])
        .env("LEASEKV_COMMAND", "./run")
        .current_dir(&student.folder)
        .output()
        .unwrap();
    let text = console::strip_ansi_codes(&String::from_utf8_lossy(&output.stdout)).replace('\r', "");
    assert!(text.lines().all(|line| console::measure_text_width(line) <= 80), "{text}");
    text
}

fn grades_and_excerpts_fit_80_columns() {
    assert_says(&shown(&[], "dead-follower --seed 1"), &["\n  (bonus < "], &[]);
    for seeds in ["--seed 1", "--seeds 2"] {
        let text = shown(&[("[-self.majority]", "[0]")], &format!("dead-follower {seeds}"));
        assert_says(&text, &["| if index > self.commit_index", "|    ^^^^^^^^^^^^^^^^^^^^^^^^^ false"], &[]);
    }
}

fn a_suite_in_80_columns_ends_with_its_cause() {
    let text = shown(&[("(len(peers) + 1) // 2", "(len(peers) + 1) // 0")], "put get --seed 1");
    assert_says(text.lines().last().unwrap(), &["put and 1 more: crash at line ", "ZeroDivisionError"], &[]);
}
