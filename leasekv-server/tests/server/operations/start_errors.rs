//! Tests of the error messages for servers that cannot start, and that no message shows a password.

use std::fs;

use leasekv_server::server::config::options::SERVER_OPTIONS;

use crate::child;
use crate::cluster::Cluster;

/// Runs the program, and returns its output on stderr and its exit status.
fn run(args: &[&str]) -> (String, Option<i32>) {
    let mut program = child::command(env!("CARGO_BIN_EXE_leasekv-server"));
    let output = program.args(args).output().expect("it runs");
    (String::from_utf8_lossy(&output.stderr).into_owned(), output.status.code())
}

#[test]
fn a_mistake_is_one_clear_line() {
    let cases: [(&[&str], &str); 4] = [
        (&[], "--data DIR is needed"),
        (&["--listen", "7001", "--data", "d"], "--listen 7001: expected IP:PORT"),
        (&["--config", "/none/such"], "--config /none/such: No such file"),
        (&["--data", "d", "--listen", "0.0.0.0:1"], "set a password"),
    ];
    for (words, expected) in cases {
        let (said, status) = run(words);
        assert!(said.contains(expected), "{words:?}: {said}");
        assert_eq!((said.lines().count(), status), (1, Some(2)), "{words:?}: {said}");
    }
}

#[test]
fn an_address_and_a_directory_have_one_server() {
    let cluster = Cluster::start(1, &[]);
    let (address, data) = (cluster.address(0).to_string(), cluster.data_dir(0));
    let data = data.to_str().expect("a plain name");
    let (said, status) = run(&["--data", "/none/such", "--listen", &address]);
    assert!(said.contains(&format!("--listen {address}: Address")), "{said}");
    assert_eq!(status, Some(2));
    let (said, status) = run(&["--data", data, "--listen", "127.0.0.1:0"]);
    assert!(said.contains("another process uses this directory"), "{said}");
    assert_eq!(status, Some(2));
}

#[test]
fn a_config_file_has_the_same_words() {
    let directory = tempfile::tempdir().expect("a directory");
    let file = directory.path().join("server.conf");
    fs::write(&file, "# one\nid = 1\nlisten = here\n").expect("a file");
    let file = file.to_str().expect("a plain name");
    let (said, status) = run(&["--config", file]);
    assert!(said.contains(&format!("{file}:3: listen here: expected IP:PORT")), "{said}");
    assert_eq!(status, Some(2));
}

#[test]
fn a_slip_in_the_config_file_is_refused_with_its_cause_and_the_right_spelling() {
    let file = tempfile::NamedTempFile::new().expect("a file");
    for (line, expected) in [
        ("keep-history = 1M", "Write 1m for a minute, and 30d for a month"),
        ("keep-history = 6 M", "minutes or months"),
        ("max-history = 4", "Write 4mb or 4gb, or 4b if you mean bytes"),
        ("max-memory = 512", "Write 512mb"),
        ("max-outcome = 64", "Write 64mb"),
        ("disk-reserve = 128", "Write 128mb"),
        ("; note", "a comment must begin with #"),
        (";max-memory = 2gb", "a comment must begin with #"),
        ("// note", "a comment must begin with #"),
        ("max-memory = 2gb ; note", "a comment must begin with #"),
        ("password-file = /etc/leasekv/password // note", "a comment must begin with #"),
        ("[server]", "no [sections]"),
        ("maxmemory 2gb", "did you mean max-memory = VALUE?"),
        ("--max-memory 2gb", "did you mean max-memory = VALUE?"),
        ("max_clients: 5", "did you mean max-clients = VALUE?"),
        ("dir /var/lib/redis", "did you mean data = VALUE?"),
        ("aclfile = users", "did you mean users-file?"),
    ] {
        fs::write(&file, line).expect("a file");
        let (said, status) = run(&["--config", &file.path().to_string_lossy(), "--data", "/none/such/kv"]);
        assert!(status == Some(2) && said.contains(":1: ") && said.contains(expected), "{line}: {said}");
    }
}

#[test]
fn a_refused_thread_is_an_error_with_its_cause() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut program = child::command(env!("CARGO_BIN_EXE_leasekv-server"));
    // No system has room for such a stack.
    program.env("RUST_MIN_STACK", (1_u64 << 60).to_string());
    let output = program.args(["--listen", "127.0.0.1:0", "--data"]).arg(directory.path()).output().expect("it runs");
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(said.contains("cannot start a thread: ") && !said.contains("panic"), "{said}");
    assert_eq!(output.status.code(), Some(2), "{said}");
}

#[test]
fn no_error_shows_a_password() {
    let directory = tempfile::tempdir().expect("a directory");
    let file = directory.path().join("server.conf");
    let of_redis = ["requirepass SECRET", "requirepass SECRET=1", "masterauth = SECRET", "user a on >SECRET"];
    for line in of_redis.into_iter().chain(["SECRET", "SECRET=", "SECRET==", "join = a:SECRET@host:1"]) {
        fs::write(&file, line).expect("a file");
        let (said, status) = run(&["--config", file.to_str().expect("a plain name")]);
        assert!(status == Some(2) && said.contains("server.conf:1: ") && !said.contains("SECRET"), "{said}");
    }
    for words in [["status", "redis://:SECRET@host"], ["--join", "redis://app:SECRET@host"]] {
        let (said, status) = run(&words);
        assert!(status == Some(2) && said.contains("(redacted)") && !said.contains("SECRET"), "{said}");
    }
}

#[test]
fn no_option_shows_the_password_in_a_misplaced_url() {
    let mut cluster = Cluster::with_data(1, &[]);
    cluster.terminate(0);
    let directory = tempfile::tempdir().expect("a directory");
    let of_server = SERVER_OPTIONS.iter().filter(|option| !option.value.is_empty()).map(|option| option.name);
    let mut lines = Vec::from_iter(of_server.clone().map(|name| format!("--{name} URL")));
    lines.extend(of_server.map(|name| format!("--config {name}.conf")));
    lines.extend(
        "--config URL,--check-backup URL,--dump --data URL,--dump --data DATA --until URL,\
         --list-writes --data DATA --since URL,status --config URL,member recover --data URL,cluster --keep URL,\
         import redis://127.0.0.1:1 --source-password-file URL,import rediss://127.0.0.1:1 --source-ca URL"
            .split(',')
            .map(str::to_owned),
    );
    for url in ["redis://app:SECRET@host:1/0", "redis://host?password=SECRET", ":SECRET@host"] {
        for line in &lines {
            if let Some(name) = line.strip_prefix("--config ").and_then(|it| it.strip_suffix(".conf")) {
                fs::write(directory.path().join(format!("{name}.conf")), format!("{name} = {url}")).expect("a file");
            }
            let line = line.replace("URL", url).replace("DATA", &cluster.data_dir(0).display().to_string());
            let mut program = child::command(env!("CARGO_BIN_EXE_leasekv-server"));
            let output = program.args(line.split(' ')).current_dir(&directory).output().expect("it runs");
            let said = String::from_utf8_lossy(&output.stderr);
            assert!(output.status.code() == Some(2) && !said.contains("SECRET"), "{line}: {said}");
        }
    }
}

#[test]
fn a_path_that_only_resembles_a_url_is_accepted() {
    let directory = tempfile::tempdir().expect("a directory");
    fs::write(directory.path().join("12:00@host"), "").expect("a file");
    for path in ["12:00@host", "./13:00@host", "/none/a://b", "app@host:1", "a//b", "12:00"] {
        let mut program = child::command(env!("CARGO_BIN_EXE_leasekv-server"));
        let output = program.args(["--check-backup", path]).current_dir(&directory).output().expect("it runs");
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(said.contains(path) && !said.contains("URL"), "{path}: {said}");
    }
}

#[test]
fn the_slow_log_shows_no_password_of_a_quoted_login() {
    let cluster = Cluster::with_data(1, &[]);
    let mut client = cluster.client(0);
    client.submit(&["CONFIG", "SET", "slowlog-log-slower-than", "0"]);
    client.submit(&["ACL", "DRYRUN", "default", "AUTH", "SECRET"]);
    client.submit(&["COMMAND", "GETKEYS", "AUTH", "SECRET"]);
    let entries = client.submit(&["SLOWLOG", "GET", "100"]).into_list().into_iter();
    let words = entries.flat_map(|entry| entry.into_list().swap_remove(3).into_list());
    let words = Vec::from_iter(words.map(|word| word.text())).join(" ");
    assert!(words.contains("DRYRUN default AUTH (redacted)") && !words.contains("SECRET"), "{words}");
}
