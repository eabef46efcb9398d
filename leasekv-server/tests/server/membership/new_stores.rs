//! Tests of where a server creates a store, and of who may read it.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use rustix::process::Signal;

use crate::addresses::free_addresses;
use crate::child;
use crate::client::{Client, Value};
use crate::cluster::{Cluster, STANDALONE, await_reply, wait_until};
use crate::operator::run_with_status;

const PROGRAM: &str = env!("CARGO_BIN_EXE_leasekv-server");

/// Runs a server in `directory` that must refuse to start, and returns its message. One that starts is stopped.
fn refusal(directory: &Path, options: &str) -> String {
    let own = free_addresses(1)[0].to_string();
    let mut command = child::command("timeout");
    command.args(["30", PROGRAM, "--listen", &own]).args(options.replace("OWN", &own).split_whitespace());
    run_with_status(command.current_dir(directory), 2)
}

/// The options of a single server, of a founder, and of a server that joins.
const KINDS: [&str; 5] =
    ["", "--members OWN", "--members OWN,127.0.0.1:1", "--peers 2=127.0.0.1:1", "--join 127.0.0.1:1"];

fn advice_to_create(path: &str) -> String {
    format!("`install -d -o {} {path}`", rustix::process::geteuid().as_raw())
}

fn entries(directory: &Path) -> usize {
    fs::read_dir(directory).expect("a directory").count()
}

#[test]
fn a_single_server_creates_no_store_below_a_missing_directory() {
    let directory = tempfile::tempdir().expect("a directory");
    let volume = directory.path().join("volume").display().to_string();
    for kind in &KINDS[..2] {
        let said = refusal(directory.path(), &format!("--data {volume}/kv {kind}"));
        assert!(said.contains("mount its volume") && said.contains(&advice_to_create(&volume)), "{said}");
        assert_eq!(entries(directory.path()), 0);
    }
}

#[test]
fn a_single_server_does_not_create_the_directory_that_its_config_file_names() {
    let directory = tempfile::tempdir().expect("a directory");
    let full = directory.path().canonicalize().expect("it exists").join("dtaa").display().to_string();
    for data in ["dtaa", &full] {
        fs::write(directory.path().join("config"), format!("data = {data}")).expect("a file");
        for kind in &KINDS[..2] {
            let said = refusal(directory.path(), &format!("--config config {kind}"));
            assert!(said.contains("correct the path") && said.contains(&advice_to_create(&full)), "{said}");
            assert_eq!(entries(directory.path()), 1);
        }
    }
}

#[test]
fn no_store_is_named_after_a_comment_of_another_file_format() {
    let directory = tempfile::tempdir().expect("a directory");
    for (kind, end) in KINDS.into_iter().zip([" ; note", ";", " ; note", " // note", "\t;note"]) {
        fs::write(directory.path().join("config"), format!("data = {}/kv{end}", directory.path().display()))
            .expect("a file");
        let said = refusal(directory.path(), &format!("--config config {kind}"));
        assert!(said.contains("config:1: data: a comment must begin with #"), "{said}");
        assert_eq!(entries(directory.path()), 1);
    }
}

/// The shell has dropped the empty variable in `--data $EMPTY`.
#[test]
fn no_store_is_named_after_the_next_option() {
    let directory = tempfile::tempdir().expect("a directory");
    for next in ["--hold-version", "--max-memory=1gb", "--mistyped"] {
        let said = refusal(directory.path(), &format!("--data {next}"));
        assert!(said.contains("Check for an empty variable"), "{said}");
        assert_eq!(entries(directory.path()), 0);
    }
}

#[test]
fn a_link_to_a_missing_volume_is_named() {
    let directory = tempfile::tempdir().expect("a directory");
    std::os::unix::fs::symlink("volume/kv", directory.path().join("link")).expect("a link");
    let said = refusal(directory.path(), "--data link");
    assert!(said.contains("Mount its volume"), "{said}");
}

/// Earlier releases created such stores, and they must survive an upgrade.
#[test]
fn an_existing_store_is_used_although_its_path_has_a_variable_or_a_comment() {
    let mut cluster = Cluster::with_data(1, &[]);
    cluster.terminate(0);
    let [data, config] = ["${DATA_DIR} ; note", "config"].map(|name| cluster.data_dir(0).with_file_name(name));
    fs::rename(cluster.data_dir(0), &data).expect("a directory");
    fs::write(&config, format!("data = {}", data.display())).expect("a file");
    // The shell replaces the harness's `--data`, whose value is the fifth word.
    cluster.set_shell_prelude(&format!(
        "p=$1 a=$3; shift 5; set -- \"$p\" --listen \"$a\" --config '{}' \"$@\";",
        config.display()
    ));
    cluster.restart(0);
    assert_eq!(cluster.submit_with_retries(&["DBSIZE"]), Value::Integer(1));
}

#[test]
fn no_store_is_created_at_a_variable_that_was_not_expanded() {
    let directory = tempfile::tempdir().expect("a directory");
    for (kind, data) in KINDS.into_iter().zip(["${DATA_DIR}", "{{ data_dir }}", "$DATA/kv", "kv/$(POD)", "~/kv"]) {
        fs::write(directory.path().join("config"), format!("data = {data}")).expect("a file");
        let said = refusal(directory.path(), &format!("--config config {kind}"));
        assert!(said.contains("variables are not expanded"), "{said}");
        assert_eq!(entries(directory.path()), 1);
    }
}

#[test]
fn no_store_is_created_beside_the_files_of_redis() {
    for (kind, file) in KINDS.into_iter().zip(["dump.rdb", "6379.rdb", "appendonly.aof", "appendonlydir", "dump.rdb"]) {
        let directory = tempfile::tempdir().expect("a directory");
        fs::write(directory.path().join(file), "REDIS0010").expect("a file");
        let said = refusal(directory.path(), &format!("--data . {kind}"));
        assert!(said.contains(file) && said.contains("leasekv-server import"), "{said}");
        assert_eq!(entries(directory.path()), 1);
    }
}

#[test]
fn a_member_with_only_a_standalone_password_creates_no_store_but_keeps_an_existing_one() {
    let directory = tempfile::tempdir().expect("a directory");
    let file = directory.path().join("password").display().to_string();
    fs::write(&file, "secret").expect("a file");
    for kind in &KINDS[2..] {
        let options = format!("--data d --listen-standalone 127.0.0.1:0 --standalone-password-file password {kind}");
        let said = refusal(directory.path(), &options);
        assert!(said.contains("--password-file") && said.contains("--insecure"), "{said}");
        assert_eq!(entries(directory.path()), 1);
    }
    let mut cluster = Cluster::with_data(2, &[STANDALONE, "--standalone-password-file", &file, "--insecure"]);
    cluster.set_options(&["--standalone-password-file", &file]);
    cluster.kill(0);
    cluster.restart(0);
    cluster.await_log(0, "every local user can read");
    cluster.assert_works();
}

#[test]
fn a_single_server_asks_for_the_standalone_password_at_both_ports() {
    let directory = tempfile::tempdir().expect("a directory");
    let file = directory.path().join("password").display().to_string();
    fs::write(&file, "old").expect("a file");
    let mut cluster = Cluster::start(1, &[STANDALONE, "--standalone-password-file", &file]);
    let mut client = cluster.client(0);
    client.submit(&["GET", "a"]).assert_starts_with("NOAUTH");
    assert_eq!(client.submit(&["AUTH", "old"]), Value::ok());
    await_reply("it leads", || client.submit(&["SET", "a", "kept"]), &Value::ok());

    let dump = |options: &[&str], status| {
        let mut command = child::command(PROGRAM);
        run_with_status(command.args(["--dump", "--at", &cluster.running_addresses()]).args(options), status)
    };
    assert!(!dump(&[], 2).contains("kept"));
    assert!(dump(&["--standalone-password-file", &file], 0).contains("kept"));

    fs::write(&file, "# managed\nnewer\n").expect("a file");
    cluster.signal(0, Signal::HUP);
    await_reply("it has reloaded", || cluster.client(0).submit(&["AUTH", "newer"]), &Value::ok());
    cluster.client(0).submit(&["AUTH", "old"]).assert_starts_with("WRONGPASS");

    // After its next start, it would send no password to this member.
    fs::write(&file, "newer").expect("a file");
    cluster.set_options(&["--password-file", &file]);
    cluster.assert_cannot_join(&[], "restart it with --password-file");
}

#[test]
fn a_standalone_password_in_a_variable_needs_its_port_unless_there_is_another_password() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut command = child::command("timeout");
    command.args(["30", PROGRAM, "--listen", "127.0.0.1:0", "--data", "d"]).current_dir(&directory);
    let said = run_with_status(command.env("LEASEKV_STANDALONE_PASSWORD", "secret"), 2);
    assert!(said.contains("without --listen-standalone") && !said.contains("secret"), "{said}");

    let mut cluster = Cluster::with_data(1, &[]);
    cluster.kill(0);
    cluster.set_shell_prelude("export LEASEKV_STANDALONE_PASSWORD=a LEASEKV_PASSWORD=b;");
    cluster.restart(0);
    cluster.await_log(0, "LEASEKV_STANDALONE_PASSWORD has no effect");
}

#[test]
fn a_comment_in_a_password_file_lets_nobody_in() {
    const COMMENT: &str = "# Ansible managed";
    let directory = tempfile::tempdir().expect("a directory");
    let path = |name: &str| directory.path().join(name).display().to_string();
    let files = [("first", "members"), ("second", COMMENT), ("standalone", &format!("{COMMENT}\nsecret\n"))];
    files.iter().for_each(|(name, text)| fs::write(path(name), text).expect("a file"));
    let (mut cluster, address) = (Cluster::launch(0, &[], None), free_addresses(1)[0]);
    cluster.add(free_addresses(1)[0]);
    cluster.set_options(&["--password-file", &path("first"), "--second-password-file", &path("second")]);
    cluster.restart_with(0, &[STANDALONE, &address.to_string(), "--standalone-password-file", &path("standalone")]);
    cluster.await_log(0, "second: line 1 is no password");
    cluster.await_log(0, "standalone: line 1 is no password");
    for (address, password) in [(cluster.address(0), "members"), (address, "secret")] {
        let mut client = wait_until("it listens", || Client::connect_with(address, None).ok());
        client.submit(&["AUTH", COMMENT]).assert_starts_with("WRONGPASS");
        assert_eq!(client.submit(&["AUTH", password]), Value::ok());
    }
}

#[test]
fn a_line_that_anybody_could_guess_stops_the_start_and_is_not_shown() {
    let directory = tempfile::tempdir().expect("a directory");
    let start = |option: &str, text: &str| {
        fs::write(directory.path().join("first"), "members").expect("a file");
        fs::write(directory.path().join("file"), text).expect("a file");
        let first = if option == "password-file" { "" } else { "--password-file first" };
        let said =
            refusal(directory.path(), &format!("--data d --listen-standalone 127.0.0.1:0 {first} --{option} file"));
        assert!(said.contains(&format!("--{option} file: ")) && !said.contains("SECRET"), "{text:?}: {said}");
        said
    };
    for line in ["#Managed by Puppet", "---", "#OLD-SECRET", "; managed", "// managed", "${PASSWORD}", "{{ password }}"]
    {
        for option in ["password-file", "second-password-file", "standalone-password-file"] {
            assert!(start(option, &format!("{line}\n")).contains("anybody could guess"));
        }
        for text in [format!("{line}\nSECRET\n"), format!("SECRET\r\n{line}")] {
            assert!(start("standalone-password-file", &text).contains("lines 1 and 2 both have text"));
        }
    }
    assert!(start("password-file", "#\n# Ansible managed\n#\n\n").contains("anybody could guess"));
    assert!(
        start("standalone-password-file", "SECRET\nOTHER-SECRET").contains("`user default on >SECOND ~* &* +@all`")
    );
}

#[test]
fn a_start_closes_the_servers_own_files_to_other_users() {
    let mut cluster = Cluster::with_data(1, &[]);
    cluster.terminate(0);
    let data = cluster.data_dir(0);
    let script = "mkdir history-1 original-2 && touch history-1/log-1 original-2/header notes log-notes ../outside &&
        ln -s ../outside history-3 && chmod -R o+rX . ../outside";
    run_with_status(child::command("sh").args(["-c", script]).current_dir(&data), 0);
    cluster.restart(0);
    let mut find = child::command("sh");
    find.args(["-c", "find . ../outside ! -type l -perm -o+r | LC_ALL=C sort"]).current_dir(&data);
    assert_eq!(run_with_status(&mut find, 0), ".\n../outside\n./log-notes\n./notes\n");
    assert_eq!(cluster.submit_with_retries(&["GET", "first"]), Value::bulk("kept"));
}

/// Checks that nothing at or below `path` gives a permission to other users, or lacks one for the group.
fn assert_private(path: &Path) {
    let mode = fs::metadata(path).expect("it exists").permissions().mode() & 0o7777;
    assert_eq!(mode, if path.is_dir() { 0o2770 } else { 0o660 }, "{path:?} has {mode:o}");
    fs::read_dir(path).into_iter().flatten().flatten().for_each(|entry| assert_private(&entry.path()));
}

#[test]
#[cfg(target_os = "linux")]
fn new_files_are_for_their_owner_and_group_whatever_the_umask() {
    let mut cluster = Cluster::launch(0, &[], None);
    let position = cluster.add(free_addresses(1)[0]);
    let data = cluster.data_dir(position);
    fs::set_permissions(data.parent().expect("a parent"), Permissions::from_mode(0o2777)).expect("it is ours");
    cluster.set_shell_prelude("umask 0;");
    cluster.restart(position);
    cluster.submit_with_retries(&["SET", "a", "1"]);
    cluster.terminate(position);
    assert!(data.join("history").is_dir());
    assert_private(&data);
}
