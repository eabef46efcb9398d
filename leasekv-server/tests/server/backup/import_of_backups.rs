//! Imports that need no Redis, mostly of backups.

use std::fs;
use std::io::Write;
use std::path::Path;

use super::import::contents::{assert_equal, call, info_number, repeat, send};
use super::import::programs::{Running, import, run};
use crate::client::{Value, request};
use crate::cluster::{Cluster, await_reply, users_of_manual, wait_until};

#[test]
fn a_backup_is_restored_only_if_it_is_whole() {
    let (source, target) = (Cluster::start(1, &[]), Cluster::start(1, &["--max-request", "4096"]));
    let mut client = source.client(0);
    call(&mut client, &[b"SET", b"", &[0xff; 10_000]]);
    send(&mut client, "XADD x 1-1 a b; XGROUP CREATE x g 0; XREADGROUP GROUP g c STREAMS x >; XDEL x 1-1; SELECT 3");
    repeat(&mut client, 500, "r('RPUSH', 'l', i) r('HSET', 'h', i, i) r('ZADD', 'z', i, i) r('EXPIRE', 'l', 1000)");
    let (backup, directory) = (source.dump(0), tempfile::tempdir().expect("a directory"));
    let file = directory.path().join("backup").display().to_string();
    let mut changed = backup.clone();
    changed[100] ^= 1;
    for (bytes, expected) in [
        (&backup[..backup.len() - 1], "it is cut off"),
        (&changed, "it was changed"),
        (b"", "it is empty"),
        (b"REDIS0010", "it is an RDB file. Let a Redis load it, and import from that server: see migrating.md"),
        (&[request(&["SET", "a", "b"]), request(&["SHUTDOWN"])].concat(), "a request that no backup has"),
    ] {
        fs::write(&file, bytes).expect("a file");
        run(&mut import(&file, target.address(0)), 1, &[expected, "Nothing was imported"]);
        assert_eq!(target.client(0).submit(&["DBSIZE"]), Value::Integer(0));
    }

    let (reader, _writer) = std::io::pipe().expect("a pipe");
    Running::start(import("-", target.address(0)).stdin(reader).env("TMPDIR", directory.path().join("none")))
        .expect(2, &["Name a directory with enough room in TMPDIR"]);
    // An empty variable counts as unset.
    for temporary in [directory.path(), Path::new("")] {
        send(&mut target.client(0), "FLUSHALL");
        let (reader, mut writer) = std::io::pipe().expect("a pipe");
        let running = Running::start(import("-", target.address(0)).stdin(reader).env("TMPDIR", temporary));
        writer.write_all(&backup).expect("it reads");
        drop(writer);
        running.expect(0, &["restored 5 keys"]);
        assert_equal(source.client(0), target.client(0));
    }
}

fn file_with(bytes: &[u8]) -> tempfile::NamedTempFile {
    let mut file = tempfile::NamedTempFile::new().expect("a file");
    file.write_all(bytes).expect("a file");
    file
}

#[test]
fn a_restore_counts_the_keys_that_have_expired() {
    let old =
        "SET a 1;PEXPIREAT a 1000;SET b 1;PEXPIREAT b 4000000000000;SET c 1;SELECT 2;DEL l;RPUSH l a;PEXPIREAT l 1";
    let requests = old.split(';').flat_map(|words| request(&words.split(' ').collect::<Vec<_>>()));
    let (file, target) = (file_with(&requests.collect::<Vec<_>>()), Cluster::start(1, &[]));
    run(
        &mut import(&file.path().display().to_string(), target.address(0)),
        0,
        &["restored 2 keys; 2 keys had expired"],
    );
    let mut client = target.client(0);
    assert_eq!(client.submit(&["DBSIZE"]), Value::Integer(2));

    // The TTL is doubled until the backup is made within it.
    let mut ttl_ms = 250;
    let backup = wait_until("the backup has the key", || {
        ttl_ms *= 2;
        send(&mut client, &format!("SET brief 1 PX {ttl_ms}"));
        Some(target.dump(0)).filter(|it| String::from_utf8_lossy(it).contains("brief"))
    });
    await_reply("it has expired", || client.submit(&["EXISTS", "brief"]), &Value::Integer(0));
    send(&mut client, "FLUSHALL");
    let file = file_with(&backup);
    run(&mut import(&file.path().display().to_string(), target.address(0)), 0, &["restored 2 keys; 1 key had expired"]);
}

#[test]
fn a_backup_fits_into_the_memory_that_its_keys_had() {
    let source = Cluster::start(1, &[]);
    repeat(&mut source.client(0), 5_000, "r('SET', i, i)");
    let file = file_with(&source.dump(0));
    let limit = (info_number(&mut source.client(0), "used_memory") * 101 / 100).to_string();
    let target = Cluster::start(1, &["--max-memory", &limit]);
    run(&mut import(&file.path().display().to_string(), target.address(0)), 0, &["restored 5,000 keys"]);
}

#[test]
fn a_restore_is_continued_once_the_target_has_more_memory() {
    let (source, mut target) = (Cluster::start(1, &[]), Cluster::start(1, &["--max-memory", "1500000"]));
    repeat(&mut source.client(0), 30, "r('SET', i, string.rep('x', 100000))");
    let file = file_with(&source.dump(0));
    let path = file.path().display().to_string();
    run(&mut import(&path, target.address(0)), 1, &["the target is out of memory"]);
    target.terminate(0);
    target.set_options(&[]);
    target.restart(0);
    run(&mut import(&path, target.address(0)), 0, &["continuing", "before an interruption"]);
    assert_equal(source.client(0), target.client(0));
}

/// Earlier releases write no checksum, and claim pending entries at the end.
#[test]
fn a_backup_of_an_earlier_release_is_restored() {
    let requests = "SET a b;APPEND a c;PEXPIREAT a 4000000000000;DEL l;RPUSH l a b;SELECT 2;DEL x;XADD x 1-1 a b;\
        XSETID x 1-1 ENTRIESADDED 1 MAXDELETEDID 0-0;XGROUP CREATE x g 1-1 ENTRIESREAD -1;XGROUP CREATECONSUMER x g c;\
        XCLAIM x g c 0 1-1 TIME 1700000000000 RETRYCOUNT 2 JUSTID FORCE;SELECT 0";
    let (expected, target) = (Cluster::start(1, &[]), Cluster::start(1, &[]));
    send(&mut expected.client(0), requests);
    let mut file = tempfile::NamedTempFile::new().expect("a file");
    for words in requests.split(';') {
        file.write_all(&request(&words.split(' ').collect::<Vec<_>>())).expect("a file");
    }
    run(&mut import(&file.path().display().to_string(), target.address(0)), 0, &["no checksum", "restored 3 keys"]);
    assert_equal(expected.client(0), target.client(0));
}

#[test]
fn a_cluster_is_not_imported_into_itself() {
    let target = Cluster::start(1, &[]);
    target.leader();
    run(&mut import(&format!("redis://{}", target.address(0)), target.address(0)), 1, &["are the same"]);
    assert_eq!(target.client(0).submit(&["DBSIZE"]), Value::Integer(0));
}

#[test]
fn a_file_cannot_be_followed() {
    let (file, target) = (tempfile::NamedTempFile::new().expect("a file"), Cluster::start(1, &[]));
    run(import(&file.path().display().to_string(), target.address(0)).arg("--follow"), 2, &["--follow"]);
}

#[test]
fn a_missing_permission_at_the_target_is_named() {
    let lacking = ["dbsize", "lindex", "watch"];
    let users = lacking.map(|command| format!("user no-{command} on >BACKUP-PASSWORD ~* +@all -{command}\n")).concat();
    let target = Cluster::with_users(1, &format!("{}{users}", users_of_manual()), &[]);
    let file = file_with(&request(&["SET", "a", "b"]));
    for (user, command) in [("backup".to_owned(), "info")].into_iter().chain(lacking.map(|it| (format!("no-{it}"), it)))
    {
        let mut restore = import(&file.path().display().to_string(), target.address(0));
        restore.args(["--user", &user]).env("LEASEKV_PASSWORD", "BACKUP-PASSWORD");
        run(&mut restore, 1, &["NOPERM", &format!("'{command}'"), "~* +@all"]);
    }
}
