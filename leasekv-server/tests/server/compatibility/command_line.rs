//! The meaning and the exit status of odd command lines. Also tests of `--help`, `--version`,
//! the man page and the completions.

use std::ffi::OsString;
use std::fs;
use std::net::TcpListener;
use std::os::unix::ffi::OsStringExt;

use leasekv_server::server::config::options::SERVER_OPTIONS;

use crate::child;
use crate::cluster::Cluster;
use crate::operator::run_with_status;

const PROGRAM: &str = env!("CARGO_BIN_EXE_leasekv-server");

/// The names under which the data directory of a stopped server can be found. It has the key `first`.
const DIRECTORIES: [&str; 8] = ["d", "--x", "--", "-", "--dump", "a=b", "member", "\u{fffd}"];

/// Command line, exit status, and a part of the output: of stdout with status 0, else of stderr.
///
/// `''` is an empty argument, and `%` a byte that is not UTF-8. `UP` is the address of a running server, `MUTE` one
/// that never answers, and `TAKEN` a port that is in use. The standard input is the file `backup`.
#[rustfmt::skip]
const CASES: &[(&str, i32, &str)] = &[
    // Values
    ("--dump --data d", 0, "first"),
    ("--data=d --dump", 0, "first"),
    ("--dump --data=a=b", 0, "first"),
    ("--dump --data --x", 0, "first"),
    ("--dump --data=--x", 0, "first"),
    ("--data -- --dump", 0, "first"),
    ("--data - --dump", 0, "first"),
    ("--data=--dump --dump", 0, "first"),
    ("--data --dump --dump", 2, "the option's value is missing before --dump"),
    ("--data --hold-version", 2, "the option's value is missing before --hold-version"),
    ("--data member --dump", 0, "first"),
    ("--dump --data %", 0, "first"),
    ("--dump --data=%", 0, "first"),
    ("--dump --data d --cluster ''", 2, "--cluster \"\": expected"),
    ("--dump --data=", 2, "--data \"\": expected"),
    ("--check-backup backup", 0, "is whole"),
    ("--check-backup -", 0, "the standard input: the backup is whole"),
    ("--check-backup=-", 0, "is whole"),
    ("--check-backup - --id= --listen '' --max-clients -1", 0, "is whole"),
    ("--check-backup good.conf", 1, "good.conf"),
    ("--check-backup ''", 2, "No such file"),
    // Repetitions
    ("--dump --dump --data d", 0, "first"),
    ("--dump --config none --config good.conf", 2, "--config is given twice"),
    ("--config good.conf --dump --config good.conf", 0, "first"),
    ("--config good.conf member list --config good.conf --at UP", 0, "0001"),
    ("--data d --members a:1,b:1 --members a:1", 2, "--members lists a:1 twice"),
    ("--dump --data d --skip-entry 998 --skip-entry=999", 2, "the log ends with entry"),
    ("--dump --data d --skip-entry x --skip-entry 1,2", 2, "invalid value 'x' for '--skip-entry"),
    ("--dump --data d --id 1 --id 1", 2, "'--id <ID>' cannot be used multiple times"),
    ("--dump --data d --insecure --insecure", 2, "'--insecure' cannot be used multiple times"),
    ("--check-backup - --check-backup -", 2, "'--check-backup <FILE>' cannot be used multiple times"),
    // Mistakes
    ("", 2, "--data DIR is needed"),
    ("--port 1", 2, "unexpected argument '--port'"),
    ("--port=1", 2, "unexpected argument '--port'"),
    ("--dat d", 2, "a similar argument exists: '--data'"),
    ("-data d", 2, "unexpected argument '-d'"),
    ("-V", 2, "unexpected argument '-V'"),
    ("--%", 2, "unexpected argument '--\u{fffd}'"),
    ("--a\x1b[2J\nb", 2, "unexpected argument '--a\u{fffd}[2J\u{fffd}b'"),
    ("--data d --id \x1b[2J\n", 2, "--id \u{fffd}[2J\u{fffd}: expected"),
    ("--data", 2, "a value is required for '--data <DIR>'"),
    ("--data d --listen", 2, "a value is required for '--listen <IP:PORT>'"),
    ("--insecure=yes", 2, "unexpected value 'yes' for '--insecure'"),
    ("--dump=", 2, "unexpected value '' for '--dump'"),
    ("--help=x", 2, "unexpected value 'x' for '--help'"),
    ("help", 2, "try '--help'"),
    ("backup", 2, "`leasekv-server --dump "),
    ("--config good.conf restore backup", 2, "`leasekv-server import FILE"),
    ("''", 2, "unrecognized subcommand ''"),
    ("--dump --data d member list", 2, "the options of `member` must come after"),
    ("--at UP --dump status", 2, "the options of `status` must come after"),
    ("--config good.conf cluster", 2, "the options of `cluster` must come after"),
    ("--dump --check-backup -", 2, "'--dump' cannot be used with '--check-backup"),
    ("--data none --at UP --since 1", 2, "cannot be used with"),
    ("--dump --at UP --skip-entry 1", 2, "cannot be used with '--skip-entry"),
    ("--at UP", 2, "not provided:\n  --dump"),
    ("--data none --user u", 2, "--dump"),
    ("--data none --until 1", 2, "<--dump|--list-writes>"),
    ("--config bad.conf", 2, "bad.conf:2: unknown option port"),
    // Help and version
    ("--help", 0, "--max-clients"),
    ("-h", 0, "--max-clients"),
    ("--data none --help --port % nonsense", 0, "--max-clients"),
    ("--data --help", 2, "the option's value is missing"),
    ("-- -h", 2, "unrecognized subcommand '-h'"),
    ("--help --version", 0, "--max-clients"),
    ("--version --help", 0, "leasekv-server 0."),
    ("--help member", 0, "--max-clients"),
    ("--version", 0, "leasekv-server 0."),
    ("--version nonsense --id", 0, "leasekv-server 0."),
    ("--data --version", 2, "the option's value is missing"),
    ("member --help", 0, "--timeout"),
    ("member add -h", 0, "--timeout"),
    ("member --version", 2, "unexpected argument '--version'"),
    ("cluster --keep --help", 2, "the option's value is missing"),
    ("cluster --replicas 2 -h", 0, "--keep"),
    ("cluster --version", 2, "unexpected argument '--version'"),
    // status
    ("status -h", 0, "--json"),
    ("--config good.conf status --listen UP --timeout 60", 0, "healthy"),
    ("status --at UP now", 2, "unexpected argument 'now'"),
    ("status --at UP --timeout 0", 2, "expected a time above 0"),
    ("member list --at UP --json", 2, "unexpected argument '--json'"),
    // member
    ("member list --at UP", 0, "0001"),
    ("member --at UP list", 0, "0001"),
    ("member --at=UP list --timeout=60", 0, "0001"),
    ("member --listen UP list", 0, "0001"),
    ("member --at UP list --at MUTE", 0, "0001"),
    ("member --timeout 5 list --at UP --timeout 60", 2, "--timeout is given twice"),
    ("member list --at UP --timeout 5 --timeout 60", 2, "'--timeout <SECONDS>' cannot be used multiple times"),
    ("member --config none list --config good.conf --at UP", 2, "--config is given twice"),
    ("member --at x list --at UP", 2, "invalid value 'x' for '--at"),
    ("member --id 7 --insecure list --max-clients 5 --learner --at UP", 0, "0001"),
    ("member --data list list --at UP", 0, "0001"),
    ("member list --data=--dump --at UP", 0, "0001"),
    ("member --timeout 60 replace --at UP 1 --insecure 9 --data d", 1, "there is no member 0009"),
    ("member remove --at UP 9", 1, "there is no member 0009"),
    ("member transfer --at UP 9", 1, "the only one with a vote"),
    ("member add --at MUTE --timeout 1 -- -host:1", 1, ""),
    ("member --force recover --force --timeout 1 --data none", 1, "no data"),
    ("member --skip-entry x recover --skip-entry 2 --data d", 2, "invalid value 'x' for '--skip-entry"),
    ("member --id 1 list --id 1 --at UP", 2, "--id is given twice"),
    ("member list --force --at UP", 2, "--force works only with"),
    ("member list --dump --at UP", 2, "unexpected argument '--dump'"),
    ("member --at UP add --tiemout 5 2", 2, "unexpected argument '--tiemout'"),
    ("member --at UP add --host:1", 2, "unexpected argument '--host:1'"),
    ("member --at UP list 1", 2, "unexpected argument '1'"),
    ("member --at UP replace 1", 2, "not provided:\n  <NEW>"),
    ("member --at UP remove ''", 2, "expected a member's ID"),
    ("member list --at", 2, "a value is required for '--at <HOST:PORT,...>'"),
    ("member", 2, "requires a subcommand"),
    ("member help", 2, "unrecognized subcommand 'help'"),
    ("member lsit", 2, "unrecognized subcommand 'lsit'"),
    // import
    ("import -h", 0, "--source-ca"),
    ("import", 2, "not provided:\n  <URL|FILE>"),
    ("import backup backup", 2, "unexpected argument"),
    ("import none", 2, "none: there is no such file"),
    ("import d", 2, "d: is a directory"),
    ("import http://UP", 2, "must begin with redis://"),
    ("import redis://UP --source-ca x", 2, "need a URL with rediss://"),
    ("import rediss://UP --source-key x", 2, "not provided:\n  --source-cert"),
    ("import redis://UP --database 16", 2, "expected a number from 0 to 15"),
    ("import backup --source-ca x", 2, "works only with a URL"),
    ("import backup --at redis://UP", 2, "not a URL"),
    ("import --at UP -", 1, "the target is not empty: it has 1 key"),
    ("import redis://MUTE --at UP --timeout 1", 1, "cannot be reached: it does not reply"),
    // No message shows a password.
    ("redis://:secret@UP", 2, "unrecognized subcommand"),
    ("--requirepass=secret", 2, "unexpected argument '--requirepass'"),
    ("status --at redis://:secret,secret@UP", 2, "not a URL"),
    ("--dump --at redis://:secret@UP", 2, "not a URL"),
    ("status --at redis://UP?password=secret", 2, "not a URL"),
    ("member add redis://:secret@UP", 2, "expected a member's ID"),
    ("import redis://:a secret b@UP", 2, "unexpected argument"),
    ("import backup --redis://:secret@UP", 2, "unexpected argument"),
    ("import backup --database redis://:secret@UP", 2, "expected a number"),
    // cluster
    ("cluster --replicas 1 --port TAKEN --keep k", 2, "is in use"),
    ("cluster --replicas=1 --port=TAKEN --keep --x", 2, "is in use"),
    ("cluster --port TAKEN --keep a --keep b", 2, "'--keep <DIR>' cannot be used multiple times"),
    ("cluster --password-file f --port TAKEN", 2, "unexpected argument '--password-file'"),
    ("cluster --replicas 0", 2, "0 is not in 1..=9"),
    ("cluster --port -1", 2, "unexpected argument '-1'"),
    ("cluster --keep", 2, "a value is required for '--keep <DIR>'"),
    ("cluster --config good.conf", 2, "unexpected argument '--config'"),
    ("cluster 3", 2, "unexpected argument '3'"),
];

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn odd_command_lines_keep_their_meaning() {
    let (running, mut stopped) = (Cluster::with_data(1, &[]), Cluster::with_data(1, &[]));
    stopped.terminate(0);
    let directory = tempfile::tempdir().expect("a directory");
    let path = |name: &str| directory.path().join(name);
    for name in DIRECTORIES {
        std::os::unix::fs::symlink(stopped.data_dir(0), path(name)).expect("a link");
    }
    fs::write(path("backup"), stopped.dump(0)).expect("a file");
    fs::write(path("good.conf"), "data = d\n").expect("a file");
    fs::write(path("bad.conf"), "data = d\nport = 1\n").expect("a file");
    let mute = TcpListener::bind("127.0.0.1:0").expect("a port");
    let argument = |word: &str| {
        let word = word.replace("''", "").replace("UP", &running.address(0).to_string());
        let word = word.replace("MUTE", &mute.local_addr().expect("an address").to_string());
        let word = word.replace("TAKEN", &running.address(0).port().to_string());
        OsString::from_vec(word.bytes().map(|byte| if byte == b'%' { 0xff } else { byte }).collect())
    };
    let mut failures = Vec::new();
    for &(line, status, expected) in CASES {
        let mut command = child::command(PROGRAM);
        command.args(line.split_terminator(' ').map(argument)).current_dir(&directory);
        let output = command.stdin(fs::File::open(path("backup")).expect("a file")).output().expect("it runs");
        let text = String::from_utf8_lossy(if status == 0 { &output.stdout } else { &output.stderr });
        let is_brief = status != 2 || (text.lines().count() <= 6 && output.stdout.is_empty());
        if output.status.code() != Some(status) || !text.contains(expected) || !is_brief || text.contains("secret") {
            failures.push(format!("{line:?}: {output:?}"));
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

fn words(line: &str) -> Vec<String> {
    line.split(' ').map(str::to_owned).collect()
}

#[test]
fn every_option_of_a_server_is_in_a_group() {
    let help = run_with_status(child::command(PROGRAM).arg("--help"), 0);
    let (_, groups) = help.split_once("\nServer:").expect("the first group");
    for option in SERVER_OPTIONS {
        let is_listed = |line: &str| line.split(' ').nth(6) == Some(&format!("--{}", option.name));
        assert!(groups.lines().any(is_listed), "--{}: {help}", option.name);
    }
}

#[test]
fn version_and_info_name_the_same_release_and_formats() {
    let cluster = Cluster::start(1, &[]);
    let info = cluster.client(0).submit(&["INFO"]).text();
    let field = |name: &str| info.lines().find_map(|line| line.strip_prefix(&format!("{name}:"))).expect(name);
    let (log, disk) = (field("latest_log_version"), field("latest_data_format"));
    let expected = format!(
        "leasekv-server {}\nlog version {log} (reads 1 to {log})\n\
         disk format {disk} (reads 2 to {disk})\n",
        field("leasekv_version")
    );
    assert_eq!(run_with_status(child::command(PROGRAM).arg("--version"), 0), expected);
}

#[test]
fn the_man_page_and_the_completions_know_all_options() {
    let share = tempfile::tempdir().expect("a directory");
    run_with_status(child::command(PROGRAM).arg("--write-manuals").arg(share.path()), 0);
    let bash = "bash-completion/completions/leasekv-server";
    for (file, prefix) in [
        ("man/man1/leasekv-server.1", "--"),
        (bash, "--"),
        ("zsh/vendor-completions/_leasekv-server", "--"),
        ("fish/vendor_completions.d/leasekv-server.fish", "-l "),
    ] {
        let text = fs::read_to_string(share.path().join(file)).expect(file).replace("\\-", "-");
        for name in
            SERVER_OPTIONS.iter().map(|option| option.name).chain(["dump", "at", "force", "source-ca", "replicas"])
        {
            assert!(text.contains(&format!("{prefix}{name}")), "{file} lacks --{name}");
        }
        assert!(text.contains("transfer") && !text.contains("write-manuals"), "{file}");
    }
    let script = r#". "$0"; COMP_WORDS=(leasekv-server "$@"); COMP_CWORD=$#
        read -r _ _ function _ < <(complete -p leasekv-server | sed 's/ -o [a-z]*//g')
        "$function" leasekv-server "${COMP_WORDS[$#]}" "${COMP_WORDS[$# - 1]}"; echo "${COMPREPLY[*]}""#;
    for (line, expected) in [
        ("mem", "member"),
        ("--hold", "--hold-version"),
        ("member rep", "replace"),
        ("member add 4 --ti", "--timeout"),
        ("import --source-p", "--source-password-file"),
        ("cluster --k", "--keep"),
    ] {
        let mut command = child::command("bash");
        command.args(["-c", script]).arg(share.path().join(bash)).args(words(line));
        assert_eq!(run_with_status(&mut command, 0).trim(), expected, "{line}");
    }
}
