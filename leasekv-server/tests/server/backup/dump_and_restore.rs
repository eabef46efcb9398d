//! Tests of backups: dumping running and stopped servers with `--dump`, and restoring the dumps.

use std::collections::BTreeMap;
use std::fs;
use std::io::Write;
use std::path::Path;
use std::process::{Output, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::SystemTime;

use crate::certificates::Authority;
use crate::child;
use crate::client::{Client, Value, request};
use crate::cluster::{Cluster, wait_until};
use crate::replication::crashes::StopGuard;

/// Runs `--dump` for server `position` in a cluster of `count` servers. `options` are additional options.
fn dump(cluster: &Cluster, position: usize, count: usize, options: &[&str]) -> Output {
    let peers = (0..count).map(|at| format!("{}={}", at + 1, cluster.address(at)));
    let mut program = child::command(env!("CARGO_BIN_EXE_leasekv-server"));
    program
        .args(["--id", &format!("{}", position + 1)])
        .args(["--peers", &peers.collect::<Vec<_>>().join(",")])
        .arg("--data")
        .arg(cluster.data_dir(position))
        .args(options)
        .arg("--dump");
    if !options.contains(&"--listen") {
        program.args(["--listen", &cluster.address(position).to_string()]);
    }
    program.output().expect("it runs")
}

/// Asserts that `--dump` succeeded, and returns the dump.
fn expect_dump(output: Output) -> Vec<u8> {
    let said = String::from_utf8_lossy(&output.stderr);
    let is_expected = |line: &str| line.contains("of the stopped member") || line.starts_with("waiting: ");
    assert!(output.status.success() && said.lines().all(is_expected), "{said}");
    output.stdout
}

/// Asserts that `--dump` failed, and returns its error message.
fn expect_refusal(output: &Output) -> String {
    assert_eq!((output.status.code(), output.stdout.len()), (Some(2), 0));
    String::from_utf8_lossy(&output.stderr).into_owned()
}

/// Sends requests like `redis-cli --pipe`, and asserts that no reply is an error.
fn restore(client: Client, requests: &[u8]) {
    let (mut client, mut writer) = client.split();
    std::thread::scope(|scope| {
        scope.spawn(move || {
            writer.write_all(requests).expect("they are read");
            writer.write_all(&request(&["ECHO", "end"])).expect("it is read");
        });
        loop {
            match client.read().expect("a reply") {
                Value::Error(error) => panic!("{error}"),
                value if value == Value::bulk("end") => return,
                _ => {}
            }
        }
    });
}

/// One key in a dump: (the requests that recreate the key, its expiry time in Unix seconds).
type DumpedKey = (Vec<Vec<Vec<u8>>>, Option<u64>);

/// Groups the requests of a dump by key.
fn by_key(mut bytes: &[u8]) -> BTreeMap<Vec<u8>, DumpedKey> {
    let mut keys: BTreeMap<Vec<u8>, DumpedKey> = BTreeMap::new();
    let number = |bytes: &mut &[u8]| -> usize {
        let end = bytes.iter().position(|&byte| byte == b'\r').expect("a line");
        let text = std::str::from_utf8(&bytes[1..end]).expect("a number");
        *bytes = &bytes[end + 2..];
        text.parse().expect("a number")
    };
    while !bytes.is_empty() {
        let count = number(&mut bytes);
        let words = (0..count).map(|_| {
            let length = number(&mut bytes);
            let word = bytes[..length].to_vec();
            bytes = &bytes[length + 2..];
            word
        });
        let words: Vec<Vec<u8>> = words.collect();
        let length: usize = words.iter().map(Vec::len).sum();
        assert!(length < 1 << 20, "a request of {length} bytes");
        if words[0] == b"ECHO" {
            continue;
        }
        let (requests, expiry) = keys.entry(words[1].clone()).or_default();
        match &words[0][..] {
            b"PEXPIREAT" => {
                let text = String::from_utf8(words[2].clone()).expect("a number");
                *expiry = Some(text.parse::<u64>().expect("a number") / 1_000);
            }
            _ => requests.push(words),
        }
    }
    keys
}

#[test]
fn a_running_cluster_is_dumped_through_any_member_and_restored() {
    let directory = tempfile::tempdir().expect("a directory");
    let file = directory.path().join("password");
    fs::write(&file, "secret\n").expect("a file");
    let options = ["--password-file", file.to_str().expect("a plain name")];
    let cluster = Cluster::start(3, &options);
    let mut client = wait_until("somebody leads", || {
        (0..3).find_map(|position| {
            let mut client = cluster.client(position);
            assert_eq!(client.submit(&["AUTH", "secret"]), Value::ok());
            (client.submit(&["SET", "first", "1"]) == Value::ok()).then_some(client)
        })
    });
    for number in 0..500 {
        client.submit(&["SET", &format!("key {number}"), "value", "EX", "1000"]);
    }
    // Include a value of the maximum size, 16 MiB. It is too long for one request, so write it in two halves.
    let part = "x".repeat(8 << 20);
    client.submit(&["SET", "long", &part]);
    client.submit(&["APPEND", "long", &part]);
    let elements = vec!["an element"; 50_000];
    client.submit(&[&["RPUSH", "list"], &elements[..]].concat());
    client.submit(&["SET", "last", "1"]);

    let first = expect_dump(dump(&cluster, 0, 3, &options));
    let keys = by_key(&first);
    assert_eq!(keys.len(), 504);
    assert!(keys[&b"key 7"[..]].1.is_some() && keys[&b"last"[..]].1.is_none());
    for position in 1..3 {
        assert!(by_key(&expect_dump(dump(&cluster, position, 3, &options))) == keys, "{position}");
    }

    let other = Cluster::start(1, &[]);
    restore(other.leader_client(), &first);
    let mut client = other.client(0);
    assert_eq!(client.submit(&["STRLEN", "long"]), Value::Integer(16 << 20));
    assert_eq!(client.submit(&["LLEN", "list"]), Value::Integer(50_000));
    let again = by_key(&expect_dump(dump(&other, 0, 1, &[])));
    assert!(again.keys().eq(keys.keys()));
    for (key, (requests, expiry)) in &keys {
        let (same, restored_expiry) = &again[key];
        assert!(same == requests, "{}", String::from_utf8_lossy(key));
        assert!(expiry.unwrap_or(0).abs_diff(restored_expiry.unwrap_or(0)) <= 1);
    }
}

/// A client keeps setting two keys to the same value with MSET. A consistent dump never shows two different values.
#[test]
fn a_dump_has_the_keys_of_one_moment_with_all_that_was_acknowledged() {
    let cluster = Cluster::start(1, &[]);
    let mut client = cluster.leader_client();
    let filling = "x".repeat(1_000);
    for number in 0..5_000 {
        client.send(&request(&["SET", &format!("key {number}"), &filling])).expect("it is read");
    }
    (0..5_000).for_each(|_| assert_eq!(client.read().expect("a reply"), Value::ok()));
    assert_eq!(client.submit(&["MSET", "a", "0", "b", "0"]), Value::ok());
    let is_over = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let stop = StopGuard(&is_over);
        let writing = scope.spawn(|| {
            let mut count = 0;
            while !is_over.load(Ordering::Relaxed) {
                count += 1;
                let count = count.to_string();
                client.submit(&["MSET", "a", &count, "b", &count]);
            }
        });
        for round in 0..10 {
            let round = round.to_string();
            cluster.submit_with_retries(&["SET", "round", &round]);
            let keys = by_key(&expect_dump(dump(&cluster, 0, 1, &[])));
            let value = |key: &str| keys[key.as_bytes()].0[0][2].clone();
            assert_eq!(value("a"), value("b"));
            assert_eq!(value("round"), round.as_bytes());
            assert_eq!(keys.len(), 5_003);
        }
        drop(stop);
        writing.join().expect("it writes");
    });
}

/// Returns all files of a directory with their contents and modification times.
fn files(directory: &Path) -> BTreeMap<String, (Vec<u8>, SystemTime)> {
    let entries = [directory, &directory.join("history")].map(fs::read_dir).into_iter().flatten().flatten().flatten();
    let entries = entries.filter(|entry| entry.path().is_file()).map(|entry| {
        let changed = entry.metadata().and_then(|metadata| metadata.modified());
        let bytes = fs::read(entry.path()).expect("a file");
        (entry.path().display().to_string(), (bytes, changed.expect("a time")))
    });
    entries.collect()
}

#[test]
fn the_files_of_a_server_that_has_ended_are_read_and_not_changed() {
    let mut cluster = Cluster::start(1, &[]);
    let mut client = cluster.leader_client();
    client.submit(&["SET", "a", "1", "EX", "1000"]);
    client.submit(&["RPUSH", "l", "1", "2"]);
    let running = expect_dump(dump(&cluster, 0, 1, &[]));
    cluster.kill(0);
    let before = files(&cluster.data_dir(0));
    // Dumping a stopped server must work without the password file. A service manager may provide that file only while
    // the server runs.
    let options = ["--password-file", "/none/such"];
    assert!(by_key(&expect_dump(dump(&cluster, 0, 1, &options))) == by_key(&running));
    assert!(files(&cluster.data_dir(0)) == before, "something was changed");
}

/// Runs `--check-backup`. Returns the exit status and the output.
fn check(file: &Path, input: Stdio) -> (Option<i32>, String) {
    let mut program = child::command(env!("CARGO_BIN_EXE_leasekv-server"));
    let output = program.arg("--check-backup").arg(file).stdin(input).output();
    let output = output.expect("it runs");
    let said = [output.stdout, output.stderr].concat();
    (output.status.code(), String::from_utf8_lossy(&said).into_owned())
}

#[test]
fn a_backup_says_whether_it_is_whole() {
    let mut cluster = Cluster::start(1, &[]);
    let mut client = cluster.leader_client();
    client.submit(&["SET", "text", "a value", "EX", "1000"]);
    client.submit(&["XGROUP", "CREATE", "stream", "group", "$", "MKSTREAM"]);
    client.submit(&["SELECT", "3"]);
    client.submit(&["RPUSH", "text", "a", "b"]);
    let running = cluster.dump(0);
    cluster.kill(0);
    let directory = tempfile::tempdir().expect("a directory");
    let file = directory.path().join("backup.resp");
    assert_eq!(check(&file, Stdio::null()).0, Some(2));
    for backup in [running, cluster.dump(0)] {
        let text = String::from_utf8(backup).expect("a text");
        let echo = "*2\r\n$4\r\nECHO\r\n";
        let first_key = 1 + text[1..].find('*').expect("a request");
        let end = text.rfind(echo).expect("an end");
        for (contents, status, expected) in [
            (&*text, 0, "the backup is whole, with 3 keys"),
            (&text[..end], 1, "it is cut off"),
            (&text.replace("a value", "a valve"), 1, "it was changed"),
            (&text.repeat(2), 1, "it was extended"),
            (&text.replace("\r\n", "\n"), 1, "line ends were converted"),
            ("", 1, "it is empty"),
            (&text[first_key..end], 3, "an earlier release"),
        ] {
            fs::write(&file, contents).expect("a file");
            let input = fs::File::open(&file).expect("a file").into();
            for (code, said) in [check(&file, Stdio::null()), check(Path::new("-"), input)] {
                assert!(code == Some(status) && said.contains(expected), "{code:?} {said}");
            }
        }
    }
}

#[test]
fn a_dump_says_why_there_is_none() {
    let directory = tempfile::tempdir().expect("a directory");
    let program = |data: &Path| {
        let mut program = child::command(env!("CARGO_BIN_EXE_leasekv-server"));
        let output = program.arg("--dump").arg("--data").arg(data).output();
        expect_refusal(&output.expect("it runs"))
    };
    let typo = directory.path().join("typo");
    assert!(program(&typo).contains("typo: No such file or directory"));
    assert!(!typo.exists());
    assert!(program(directory.path()).contains("there is no store in this directory"));
    assert_eq!(fs::read_dir(directory.path()).expect("a directory").count(), 0);

    let (cluster, other) = (Cluster::start(1, &[]), Cluster::start(1, &[]));
    let listen = other.address(0).to_string();
    let said = expect_refusal(&dump(&cluster, 0, 1, &["--listen", &listen]));
    assert!(said.contains("but not the one at --listen"), "{said}");
    let listen = crate::addresses::free_addresses(1)[0].to_string();
    let said = expect_refusal(&dump(&cluster, 0, 1, &["--listen", &listen, "--timeout", "1"]));
    assert!(said.contains("cannot be reached at --listen") && said.contains("refused"), "{said}");
}

#[test]
fn encrypted_servers_are_dumped_with_the_files_that_they_were_started_with() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = |name: &str| directory.path().join(name).display().to_string();
    let (cert, key, ca) = (path("cert"), path("key"), path("ca"));
    let alone = ["--tls-cert", &cert, "--tls-key", &key];
    let options = [&alone[..], &["--tls-ca", &ca]].concat();
    let authority = Authority::new();
    authority.issue(directory.path(), "127.0.0.1");
    let cluster = Cluster::start_with(3, &options, Some(authority.client_config()));
    cluster.submit_with_retries(&["SET", "a", "1"]);
    // Renew the certificate on disk. `--dump` must work even though the members still use the old one.
    authority.issue(directory.path(), "127.0.0.1");
    for position in 0..3 {
        assert_eq!(by_key(&expect_dump(dump(&cluster, position, 3, &options))).len(), 1);
    }
    // A server without peers needs no `--tls-ca`, and neither does `--dump` for it. But without a CA, `--dump` fails
    // once the certificate on disk differs from the one that the server uses.
    let single = Cluster::start_with(1, &alone, Some(authority.client_config()));
    assert!(by_key(&expect_dump(dump(&single, 0, 1, &alone))).is_empty());
    authority.issue(directory.path(), "127.0.0.1");
    let said = expect_refusal(&dump(&single, 0, 1, &[&alone[..], &["--timeout", "1"]].concat()));
    assert!(said.contains("its certificate differs from the one in --tls-cert"), "{said}");
}
