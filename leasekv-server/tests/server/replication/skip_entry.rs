//! Tests of `--skip-entry`, the way out for a directory with an entry that ends the process at every start.

use std::fs;
use std::path::Path;
use std::process::Command;

use crate::child;
use crate::client::Value;
use crate::cluster::Cluster;
use crate::operator::run_with_status;

const PROGRAM: &str = env!("CARGO_BIN_EXE_leasekv-server");
const LITTLE_MEMORY: &str = "export RUST_BACKTRACE=0; ulimit -c 0; ulimit -d 300000; ";
const HARMFUL: &str = "for i=1,100 do redis.call('SETRANGE','big'..i,16000000,'x') end";

/// Returns a command line for a shell with little memory, in which `leasekv-server` is the program under test.
fn shell(line: &str) -> Command {
    let mut command = child::command("sh");
    let line = line.replacen("leasekv-server", "exec \"$0\"", 1);
    command.args(["-c", &format!("{LITTLE_MEMORY}{line}"), PROGRAM]);
    command
}

/// Returns a stopped server whose log has a script that needs more memory than the server has.
fn harmed() -> Cluster {
    let mut cluster = Cluster::unpacked("0.11.0/harmed.tar.xz", &["harmed"], &[]);
    cluster.set_shell_prelude(LITTLE_MEMORY);
    cluster
}

/// Returns the command in backticks that begins with `start`.
fn suggested<'t>(text: &'t str, start: &str) -> &'t str {
    let found = text.split('`').find(|part| part.starts_with(start));
    found.unwrap_or_else(|| panic!("no {start}: {text}"))
}

fn last_index(cluster: &Cluster) -> u64 {
    let info = cluster.client(0).submit(&["INFO", "replication"]).text();
    let index = info.lines().find_map(|it| it.strip_prefix("last_index:"));
    index.and_then(|it| it.parse().ok()).expect("an index")
}

fn log_files(directory: &Path) -> Vec<Vec<u8>> {
    let mut paths: Vec<_> =
        fs::read_dir(directory).expect("a directory").map(|it| it.expect("a file").path()).collect();
    paths.retain(|it| it.is_file() && !["skipped", "lock", "boot-clock"].iter().any(|name| it.ends_with(name)));
    paths.sort();
    paths.iter().map(|it| fs::read(it).expect("a file")).collect()
}

#[test]
#[cfg(target_os = "linux")]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn the_start_after_a_failed_replay_names_commands_that_get_past_the_entry() {
    let mut cluster = harmed();
    for _ in 0..2 {
        assert!(!cluster.log(0).contains("--skip-entry"));
        cluster.spawn(0, &[]);
        assert_eq!(cluster.await_exit(0).code(), None);
    }
    let (log, original) = (cluster.log(0), log_files(&cluster.data_dir(0)));
    let dump = run_with_status(&mut shell(suggested(&log, "leasekv-server --dump")), 0);
    assert!(dump.contains("\r\nkept\r\n") && !dump.contains("\r\nbig1\r\n"));
    assert!(dump.contains(&format!("EVAL \"{HARMFUL}\"")));
    assert!(log_files(&cluster.data_dir(0)) == original);

    let mut recover = shell(suggested(&log, "leasekv-server member recover"));
    let report = run_with_status(&mut recover, 0);
    assert!(report.contains(HARMFUL), "{report}");
    let copy = report.split_once("is kept in ").and_then(|it| it.1.split_once(". "));
    let copy = Path::new(copy.expect("a copy").0);
    assert!(run_with_status(&mut recover, 0).contains("An earlier run"));

    // The new member has little memory, too.
    cluster.restart(0);
    cluster.grow(&[]);
    cluster.assert_works();
    assert_eq!(cluster.submit_with_retries(&["EXISTS", "big1"]), Value::Integer(0));
    assert!(!cluster.log(0)[log.len()..].contains("--skip-entry"));
    assert!(log_files(copy) == original);
    assert_eq!(cluster.disk_format(0), 11);
}

#[test]
#[cfg(target_os = "linux")]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn a_dump_after_a_failed_one_names_the_entry() {
    let cluster = harmed();
    let mut dump = shell(&format!("leasekv-server --dump --data {}", cluster.data_dir(0).display()));
    let outputs = [(); 2].map(|()| dump.output().expect("a shell"));
    assert!(outputs.iter().all(|it| it.status.code().is_none()));
    let text = String::from_utf8_lossy(&outputs[1].stderr);
    run_with_status(&mut shell(suggested(&text, "leasekv-server --dump")), 0);
}

#[test]
fn only_the_named_entries_are_dropped_and_mistakes_change_nothing() {
    let mut cluster = Cluster::with_data(1, &[]);
    let indices = ["a", "b", "c", "d"].map(|element| {
        cluster.submit_with_retries(&["RPUSH", "list", element]);
        last_index(&cluster)
    });
    let data = cluster.data_dir(0);
    let run = |line: &str, status| {
        let mut command = child::command(PROGRAM);
        run_with_status(command.args(line.split(' ')).arg("--data").arg(&data), status)
    };
    assert!(run("--dump --skip-entry 1", 2).contains("stop the server first"));
    cluster.kill(0);
    let before = log_files(&data);
    for (line, status, reason) in [
        ("--skip-entry 1", 2, "were not provided:\n  --dump"),
        ("member list --skip-entry 1", 2, "only with `member recover`"),
        ("--dump --skip-entry 0", 2, "expected the index"),
        ("--dump --skip-entry 999", 2, "the log ends with entry"),
        ("member recover --skip-entry 999", 1, "the log ends with entry"),
        ("member recover --skip-entry 1", 1, "has no requests"),
    ] {
        let text = run(line, status);
        assert!(text.contains(reason), "{line}: {text}");
    }
    assert!(log_files(&data) == before);

    let [_, b, c, d] = indices;
    let report = run(&format!("member recover --skip-entry {d} --skip-entry {b}"), 0);
    assert!(report.contains(r#"RPUSH "list" "b""#) && report.contains(r#"RPUSH "list" "d""#), "{report}");
    assert!(run(&format!("member recover --skip-entry {c}"), 1).contains("the snapshot already has"));
    assert!(run(&format!("--dump --skip-entry {}", d + 1), 2).contains("is a configuration"));
    cluster.restart(0);
    assert_eq!(
        cluster.submit_with_retries(&["LRANGE", "list", "0", "-1"]),
        Value::List(vec![Value::bulk("a"), Value::bulk("c")])
    );
}

#[test]
fn an_outcome_of_several_entries_is_dropped_as_a_whole() {
    let mut cluster = Cluster::with_data(1, &[]);
    let script = "for i=1,40 do redis.call('SET', 'part'..i, string.rep('x', 100000)) end";
    cluster.submit_with_retries(&["EVAL", script, "0"]);
    let last = last_index(&cluster);
    cluster.submit_with_retries(&["SET", "later", "kept too"]);
    cluster.kill(0);
    for index in last - 3..=last {
        let mut dump = child::command(PROGRAM);
        dump.args(["--dump", "--skip-entry", &index.to_string(), "--data"]);
        let text = run_with_status(dump.arg(cluster.data_dir(0)), 0);
        assert!(text.contains("kept too") && !text.contains("\r\npart"), "{index}");
        assert!(text.contains(r#"SET "part1""#), "{index}: {text}");
    }
}
