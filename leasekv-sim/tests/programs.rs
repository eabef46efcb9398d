//! Writes programs that tests run.

use std::io::Write;
use std::path::Path;
use std::process::Stdio;

use crate::child;

/// Writes a file with the permissions `mode`. Another process does the writing: a child that another test starts
/// meanwhile would inherit the open file, and running the file would then fail with "Text file busy".
pub(crate) fn write(path: &Path, text: &str, mode: u32) {
    let mut command = child::command("sh");
    command.args(["-c", &format!("cat >\"$0\" && chmod {mode:o} \"$0\"")]).arg(path).stdin(Stdio::piped());
    let mut shell = command.spawn().expect("a shell");
    shell.stdin.take().expect("a pipe").write_all(text.as_bytes()).expect("it reads");
    assert!(shell.wait().expect("a child").success(), "cannot write {}", path.display());
}
