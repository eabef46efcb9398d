//! Builds shell commands to suggest to the user: for repeating a run, and for turning a trace into an HTML page.

use std::env;
use std::path::Path;

use crate::drivers::real::children::BUILT_IN_REPLICA;
use leasekv::course::arguments::OPTIONS_VARIABLE;

/// The environment variable in which a wrapper script, such as `./run`, passes its own name to the simulator.
pub(crate) const VARIABLE: &str = "LEASEKV_COMMAND";

/// Returns the name under which the user started the simulator, such as `./run`, quoted for a shell.
pub(crate) fn program() -> String {
    let called = env::var(VARIABLE).ok().or_else(|| env::args().next());
    let called = called.filter(|called| !called.is_empty());
    called.map_or_else(|| "leasekv-sim".to_owned(), |called| quoted(&called))
}

/// Builds the shell command that repeats a run. The caller must append `--seed`.
///
/// - `config_argument`: the name or path of the run's config.
/// - `replica`: the program under test, or `None` to leave out `-r` and use the default.
/// - `options`: leasekv's settings, which the command passes in an environment variable.
pub(crate) fn command(config_argument: &str, replica: Option<&str>, options: &str, is_virtual: bool) -> String {
    command_of(&program(), config_argument, replica, options, is_virtual)
}

/// Whether a command from [`command`] selects a replica other than the built-in one.
pub(crate) fn names_other_replica(command: &str) -> bool {
    crate::verdict::stored::replica_of(command).is_some_and(|it| it != BUILT_IN_REPLICA)
}

/// Returns the shell command that turns a trace file into an HTML page.
pub(crate) fn report_command(trace: &Path) -> String {
    format!("{} --report report.html", load_command(trace))
}

/// Like [`report_command`]. The caller must append `--report`.
pub(super) fn load_command(trace: &Path) -> String {
    format!("{} --from {}", program(), quoted(&trace.display().to_string()))
}

fn command_of(program: &str, config_argument: &str, replica: Option<&str>, options: &str, is_virtual: bool) -> String {
    let mut text = String::new();
    if !options.is_empty() {
        text.push_str(&format!("{OPTIONS_VARIABLE}={} ", quoted(options)));
    }
    text.push_str(program);
    text.push(' ');
    if let Some(replica) = replica {
        text.push_str(&format!("-r {} ", quoted(replica)));
    }
    text.push_str(&quoted(config_argument));
    if is_virtual {
        text.push_str(" --virtual");
    }
    text
}

/// Quotes a text as one word for a shell. Only a NUL cannot be quoted, and no argument or path has one.
fn quoted(text: &str) -> String {
    shlex::try_quote(text).unwrap_or_default().into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_is_what_a_shell_takes() {
        assert_eq!(
            command_of("./run", "crash-3", None, "lease=1s,plan=star", true),
            "LEASEKV_OPTIONS='lease=1s,plan=star' ./run crash-3 --virtual"
        );
        assert_eq!(
            command_of("leasekv-sim", "a b/<i>'s.json", Some("/x/my replica"), "", false),
            r#"leasekv-sim -r '/x/my replica' "a b/<i>'s.json""#
        );
    }
}
