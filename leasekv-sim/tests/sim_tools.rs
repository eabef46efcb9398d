//! The bench's tests that need something that a machine may lack: see [`needs`]. All others are in `sim`.

#[path = "../../tests/child/mod.rs"]
mod child;
#[path = "../../tests/needs/mod.rs"]
mod needs;
mod programs;

mod grading;
mod installed;
mod mistakes;
mod python_virtual;
mod readme;
mod seen;
mod shrink;
mod stand_ins;

use std::env;
use std::path::Path;
use std::process::Command;

fn main() {
    use_plain_python();
    needs::run([
        ("python_virtual", python_virtual::trials()),
        ("grading", grading::trials()),
        ("installed", installed::trials()),
        ("stand_ins", stand_ins::trials()),
        ("mistakes", mistakes::trials()),
        ("seen", seen::trials()),
        ("shrink", shrink::trials()),
        ("readme", readme::trials()),
    ]);
}

/// Puts an empty environment of Python first in the `PATH`, if one can be made. The tests start Python a thousand times,
/// and a version manager's wrapper and the machine's own packages can triple the time of a start.
#[allow(unsafe_code)]
fn use_plain_python() {
    let directory = Path::new(env!("CARGO_TARGET_TMPDIR")).join("python");
    let python = directory.join("bin/python3");
    let succeeds = |command: &mut Command| command.output().is_ok_and(|output| output.status.success());
    if succeeds(child::command(python).arg("--version"))
        || succeeds(child::command("python3").args(["-m", "venv", "--clear", "--without-pip"]).arg(&directory))
    {
        let path = format!("{}/bin:{}", directory.display(), env::var("PATH").expect("a PATH"));
        // SAFETY: No other thread runs yet.
        unsafe { env::set_var("PATH", path) };
    }
}
