//! Finds the replica's program, and checks that it can be started.
//!
//! Every error is one line that names the program and says what to change.

use std::ffi::OsStr;
use std::fs::File;
use std::io::Read;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use crate::drivers::real::children::BUILT_IN_REPLICA;

/// The file names that the university courses CS 3700 and CS 4730 require for a student's replica program.
const COURSE_PROGRAM_NAMES: [&str; 2] = ["3700kvstore", "4730kvstore"];
/// The environment variable in which `./run` lists the programs that `make` has built, separated by spaces.
const SKIPPED_VARIABLE: &str = "LEASEKV_SKIPPED_PROGRAMS";
/// A file with this name next to the simulator's executable keeps it from running as a replica. An environment variable
/// would not do, because a submission can remove it.
const OFF_SWITCH: &str = "no-built-in-replica";
/// The number of bytes that are read from a program to check its `#!` line. That line must be shorter than this.
const HEAD_BYTES: u64 = 256;
/// The number of bytes of a shell script that are searched for a call of Python.
const SCRIPT_BYTES: u64 = 1 << 16;
const SHELLS: [&str; 5] = ["sh", "bash", "dash", "ksh", "zsh"];

/// Returns the program to test, or `None` for the built-in replica. In order of preference:
///
/// 1. The `given` path. The name `leasekv` selects the built-in replica, unless such a file exists.
/// 2. A student's program in the current directory, named `3700kvstore` or `4730kvstore`, unless
///    `SKIPPED_VARIABLE` lists it.
/// 3. The built-in replica.
pub(crate) fn chosen(given: Option<&Path>) -> Option<PathBuf> {
    match given {
        Some(path) if path == Path::new(BUILT_IN_REPLICA) && !path.is_file() => None,
        Some(path) => Some(path.to_owned()),
        None => {
            let skipped = std::env::var(SKIPPED_VARIABLE).unwrap_or_default();
            let names = COURSE_PROGRAM_NAMES.iter().filter(|name| !skipped.split(' ').any(|it| it == **name));
            names.map(PathBuf::from).find(|path| path.is_file())
        }
    }
}

/// Looks in `directory` for `3700kvstore` or `4730kvstore`, the university course's names for a replica program.
pub(crate) fn in_directory(directory: &Path) -> Option<PathBuf> {
    let mut programs = COURSE_PROGRAM_NAMES.iter().map(|name| directory.join(name));
    programs.find(|path| path.is_file())
}

/// The path of the simulator's executable, which can also run as the built-in replica.
///
/// # Errors
///
/// If the operating system cannot report the path.
pub(crate) fn simulator_path() -> Result<PathBuf, String> {
    std::env::current_exe().map_err(|error| format!("the bench cannot find its own executable: {error}"))
}

/// Whether this installation of the simulator must not run as a replica, as in an autograder.
pub(crate) fn is_built_in_replica_off() -> bool {
    simulator_path().is_ok_and(|own| own.with_file_name(OFF_SWITCH).exists())
}

/// Formats a program's path for display. A path inside the current directory becomes relative.
pub(crate) fn display_path(program: &Path) -> String {
    let here = std::env::current_dir().unwrap_or_default();
    match program.strip_prefix(here) {
        Ok(inside) if program.is_absolute() => format!("./{}", inside.display()),
        _ => program.display().to_string(),
    }
}

/// Returns the absolute path of a program that can be started.
///
/// # Errors
///
/// If it cannot be started.
pub(crate) fn check(program: &Path) -> Result<PathBuf, String> {
    let shown = program.display();
    let wrong = |what: String| format!("replica {shown}: {what}");
    let metadata = std::fs::metadata(program).map_err(|error| wrong(error.to_string()))?;
    if metadata.is_dir() {
        let hint = in_directory(program).map(|it| format!("; did you mean {}?", it.display()));
        let hint = hint.unwrap_or_default();
        return Err(wrong(format!("a directory, not a program file{hint}")));
    }
    if !metadata.is_file() {
        return Err(wrong("not a program file".to_owned()));
    }
    if metadata.permissions().mode() & 0o111 == 0 {
        return Err(wrong(format!("not executable; run chmod +x {shown}")));
    }
    if metadata.len() == 0 {
        return Err(wrong("an empty file".to_owned()));
    }
    check_shebang(&read_head(program, HEAD_BYTES)).map_err(wrong)?;
    // Make the path absolute. A bare file name would be looked up in $PATH instead of the current directory.
    std::path::absolute(program).map_err(|error| wrong(error.to_string()))
}

/// Checks that a program is a Python script, or a shell script that starts one. The simulator cannot run other programs
/// in virtual time.
///
/// # Errors
///
/// If the program is neither.
pub(crate) fn check_python(program: &Path) -> Result<(), String> {
    let script = String::from_utf8_lossy(&read_head(program, SCRIPT_BYTES)).into_owned();
    if let Some(why) = isolation(&script) {
        return Err(format!("replica {}: {why}, or run it in real time, without --virtual", program.display()));
    }
    match starts_python(&script) {
        true => Ok(()),
        false => Err(format!(
            "replica {}: only programs in Python can run in virtual time, and its first line does not name \
             python3, nor is it a shell script that starts Python; without --virtual it runs in real time",
            program.display()
        )),
    }
}

/// Describes a line that keeps the bench's module out of the replica's Python, and what to do about it.
fn isolation(script: &str) -> Option<String> {
    let is_python = script.lines().next()?.contains("python");
    let lines = (1..).zip(script.lines()).take(if is_python { 1 } else { usize::MAX });
    let mut commands = lines.filter(|(number, line)| *number == 1 || !line.trim_start().starts_with('#'));
    let keeps_path = script.contains("$PYTHONPATH") || script.contains("${PYTHONPATH");
    commands.find_map(|(number, line)| {
        // A shell script may run other Python programs first. Only the replica is given the script's arguments.
        let starts_replica = is_python || ["$@", "$*", "$1", "${@", "${*", "${1"].iter().any(|it| line.contains(it));
        if let Some(option) = isolating_option(line).filter(|_| starts_replica) {
            return Some(format!(
                "line {number} starts Python with {option}, which keeps out the bench's virtual time; leave that out"
            ));
        }
        let words: Vec<&str> = line.split_whitespace().collect();
        let sets_path = words.iter().any(|word| word.starts_with("PYTHONPATH="));
        let lasts = words.len() == 1 || words.first() == Some(&"export");
        (sets_path && !keeps_path && (starts_replica || lasts)).then(|| {
            format!(
                "line {number} replaces PYTHONPATH, which keeps out the bench's virtual time; add to it, as in \
                 PYTHONPATH=\"$PYTHONPATH:src\""
            )
        })
    })
}

/// Finds an option of Python in a command that makes it ignore `PYTHONPATH` or `sitecustomize`.
fn isolating_option(command: &str) -> Option<&str> {
    let is_python = |word: &str| word.rsplit('/').next().is_some_and(|name| name.starts_with("python"));
    let mut words = command.split_whitespace().skip_while(|word| !is_python(word)).skip(1);
    while let Some(word) = words.next().filter(|word| word.starts_with('-')) {
        // What follows one of these letters is its value.
        let flags = word.split(['W', 'X', 'c', 'm']).next()?;
        if flags.contains(['I', 'E', 'S']) {
            return Some(word);
        }
        if matches!(&word[flags.len()..], "W" | "X") {
            words.next();
        }
    }
    None
}

fn starts_python(script: &str) -> bool {
    let mut lines = script.lines();
    let Some(interpreter) = lines.next().and_then(|line| line.strip_prefix("#!")) else {
        return false;
    };
    let is_shell = interpreter.split([' ', '\t', '/']).any(|word| SHELLS.contains(&word));
    let mut commands = lines.filter(|line| !line.trim_start().starts_with('#'));
    interpreter.contains("python")
        || is_shell && commands.any(|line| line.to_lowercase().contains("python") || line.contains(".py"))
}

/// The first `bytes` bytes of a program; empty if the file is not readable.
pub(super) fn read_head(program: &Path, bytes: u64) -> Vec<u8> {
    let mut head = Vec::new();
    let opened = File::open(program);
    let _ = opened.and_then(|file| file.take(bytes).read_to_end(&mut head));
    head
}

/// Checks that a script begins with a valid `#!` line, so that it is not mistaken for a shell script.
fn check_shebang(head: &[u8]) -> Result<(), String> {
    const PYTHON: &str = "the first line must be `#!/usr/bin/env python3`";
    // The header of every executable format is padded with zeros.
    if head.is_empty() || head.windows(3).any(|bytes| bytes == [0; 3]) {
        // The file is unreadable or a binary, so there is no `#!` line to check.
        return Ok(());
    }
    let line = leasekv::text::decode(head.split(|&byte| byte == b'\n').next().unwrap_or_default())?;
    let Some(command) = line.strip_prefix("#!") else {
        return Err(format!("{PYTHON}, or name the interpreter of another language"));
    };
    let command = command.trim();
    let (path, argument) = command.split_once(char::is_whitespace).unwrap_or((command, ""));
    let argument = argument.trim();
    let is_env = Path::new(path).file_name() == Some(OsStr::new("env"));
    let lacks_split = is_env && needs_split(argument);
    let right = if lacks_split { format!("#!{path} -S {argument}") } else { format!("#!{command}") };
    if head.starts_with("\u{feff}".as_bytes()) {
        return Err(format!(
            "the first line must be `{right}`, without the byte-order mark before it; save the file as UTF-8 without BOM"
        ));
    }
    if line.ends_with('\r') {
        return Err(format!(
            "the first line must be `{right}`, without the carriage return at its end; save the file with Unix line endings"
        ));
    }
    if path.is_empty() || is_env && argument.is_empty() {
        return Err(format!("{PYTHON}, or name the interpreter of another language"));
    }
    let missing = |name: &str| {
        let missing = format!("its first line names `{name}`, which is not installed");
        match name.contains("python") && name != "python3" {
            true => format!("{missing}; {PYTHON}"),
            false => missing,
        }
    };
    if !Path::new(path).exists() {
        let name = path.rsplit('/').next().unwrap_or(path);
        if !is_installed(name) || name.contains("python") && name != "python3" {
            return Err(missing(path));
        }
        let command = if is_env { argument.to_owned() } else { format!("{name} {argument}").trim_end().to_owned() };
        let split = if needs_split(&command) { "-S " } else { "" };
        return Err(format!(
            "its first line names `{path}`, but `{name}` is installed elsewhere; the first line must be \
             `#!/usr/bin/env {split}{command}`"
        ));
    }
    let absent = program_of_env(argument).filter(|name| is_env && !is_installed(argument) && !is_installed(name));
    match (absent, lacks_split) {
        (Some(name), true) => Err(format!("{}; also, `env` needs `-S` for arguments", missing(name))),
        (Some(name), false) => Err(missing(name)),
        (None, true) => Err(format!("`env` needs `-S` for arguments: the first line must be `{right}`")),
        (None, false) => Ok(()),
    }
}

/// Whether `env` would take several words for one. Linux passes it the rest of a `#!` line as a single argument.
fn needs_split(argument: &str) -> bool {
    let flags = argument.strip_prefix('-').map(|it| it.trim_start_matches(['i', 'v']));
    let splits = flags.is_some_and(|it| it.starts_with('S') || it.starts_with("-s"));
    cfg!(target_os = "linux") && argument.contains(char::is_whitespace) && !splits && !is_installed(argument)
}

/// The program that `env` looks for in `$PATH`. `None` if options, quotes or variables leave that unclear.
fn program_of_env(argument: &str) -> Option<&str> {
    let mut words = argument.strip_prefix("-S").unwrap_or(argument).split_whitespace();
    let name = words.find(|word| !word.contains('=') || word.starts_with("PATH=") || word.starts_with('-'))?;
    let is_plain = !name.starts_with('-') && !name.contains('=') && !argument.contains(['"', '\'', '$', '\\']);
    is_plain.then_some(name)
}

/// Whether a program can be found in `$PATH`.
fn is_installed(name: &str) -> bool {
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path).any(|directory| directory.join(name).is_file())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shell_script_counts_as_python_if_a_command_names_it() {
        for script in ["#!/usr/bin/python3", "#!/bin/sh\npython3 raft \"$@\"", "#!/usr/bin/env bash\n./raft.py $@"] {
            assert!(starts_python(script), "{script}");
        }
        for script in ["", "python3 raft.py", "#!/bin/sh\n# was Python\njava Raft", "#!/usr/bin/env node\n'python'"] {
            assert!(!starts_python(script), "{script}");
        }
    }

    #[test]
    fn lines_that_keep_out_virtual_time_are_found() {
        for (script, said) in [
            ("#!/usr/bin/python3 -uI\n", "line 1 starts Python with -uI,"),
            ("#!/usr/bin/env -S python3 -u -E\n", "line 1 starts Python with -E,"),
            ("#!/bin/sh\n\nexec /usr/bin/python3 -X utf8 -I raft.py \"$@\"", "line 3 starts Python with -I,"),
            ("#!/bin/sh\nPYTHONPATH=src python3 -m raft $*", "line 2 replaces PYTHONPATH"),
            ("#!/bin/sh\nexport PYTHONPATH=\"$(dirname \"$0\")\"\npython3 -m raft $@", "line 2 replaces PYTHONPATH"),
        ] {
            assert!(isolation(script).is_some_and(|why| why.starts_with(said)), "{script}");
        }
        for script in [
            "#!/usr/bin/env -S python3 -uWignore::ImportWarning\n# -I",
            "#!/usr/bin/env python3\nPYTHONPATH='src'",
            "#!/bin/sh\npython3 -I check.py\npython3 raft.py -E \"$@\"\n# python3 -I raft.py $@",
            "#!/bin/sh\nPYTHONPATH=tools python3 check.py\npython3 raft.py $@",
            "#!/bin/sh\nPYTHONPATH=src:${PYTHONPATH:-} python3 -m raft $@",
        ] {
            assert_eq!(isolation(script), None, "{script}");
        }
    }

    #[test]
    fn the_beginning_of_a_program_tells_whether_it_can_be_started() {
        let wrong = |start: &str| check_shebang(start.as_bytes()).err().unwrap_or_default();
        for good in [
            "",
            "\x7fELF\x02\x01\x01\0\0\0",
            "#!/bin/sh\n\r",
            "#! /bin/sh -e\n",
            "#!/usr/bin/env sh\nx",
            "#!/usr/bin/env -S sh -e",
        ] {
            assert_eq!(wrong(good), "", "{good:?}");
        }
        let python = "the first line must be `#!/usr/bin/env python3`";
        for bad in ["import socket\n", "\n#!/usr/bin/env python3\n", "\u{feff}import socket"] {
            let said = format!("{python}, or name the interpreter of another language");
            assert_eq!(wrong(bad), said, "{bad:?}");
        }
        for bad in ["#!/usr/bin/env python3\r\nimport socket\r\n", "\u{feff}#!/usr/bin/env python3\r\n"] {
            assert!(wrong(bad).starts_with(&format!("{python}, without the ")), "{bad:?}");
        }
        for bad in ["#!/no/python\n", "#!/usr/bin/env python9\n", "#!/usr/bin/env -S python9 -u\n"] {
            let said = wrong(bad);
            assert!(said.ends_with(&format!(", which is not installed; {python}")), "{said}");
        }
        assert_eq!(
            wrong("#!/usr/bin/env no-such-language\n"),
            "its first line names `no-such-language`, which is not installed"
        );
        assert_eq!(check_shebang(b"\xFF\xFE#\0!\0").unwrap_err(), "line 1: not UTF-8; save the file as UTF-8");
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn a_first_line_is_corrected_to_one_that_works() {
        let wrong = |start: &str| check_shebang(start.as_bytes()).err().unwrap_or_default();
        for (bad, why, good) in [
            ("#!/usr/bin/env sh -e", "`env` needs `-S` for arguments", "#!/usr/bin/env -S sh -e"),
            ("#!/usr/bin/env A=1 sh", "`env` needs `-S` for arguments", "#!/usr/bin/env -S A=1 sh"),
            ("#!/usr/bin/env -u A sh", "`env` needs `-S` for arguments", "#!/usr/bin/env -S -u A sh"),
            ("#!/usr/bin/env sh -e\r\n", "carriage return", "#!/usr/bin/env -S sh -e"),
            ("#!/usr/bin/env -S sh -e\r\n", "carriage return", "#!/usr/bin/env -S sh -e"),
            ("\u{feff}#!/usr/bin/env sh -e", "byte-order mark", "#!/usr/bin/env -S sh -e"),
            ("#!/opt/none/sh", "`sh` is installed elsewhere", "#!/usr/bin/env sh"),
            ("#!sh -e", "`sh` is installed elsewhere", "#!/usr/bin/env -S sh -e"),
            ("#!/user/bin/env sh", "`env` is installed elsewhere", "#!/usr/bin/env sh"),
        ] {
            let said = wrong(bad);
            assert!(said.contains(why) && said.contains(&format!("must be `{good}`")), "{bad:?}: {said}");
            assert_eq!(wrong(good), "");
        }
        assert_eq!(
            wrong("#!/usr/bin/env no-such-language -x"),
            "its first line names `no-such-language`, which is not installed; also, `env` needs `-S` for arguments"
        );
        for good in ["#!/usr/bin/env sh \n", "#!/usr/bin/env -vS sh -e", "#!/usr/bin/env -S PATH=/opt/bin other"] {
            assert_eq!(wrong(good), "", "{good:?}");
        }
    }
}
