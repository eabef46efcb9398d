//! Tests of what a member does against mistakes: it keeps a history, notices removed files, and names or refuses flushes.

use std::fs;
use std::path::Path;

use crate::child;
use crate::client::{Value, request};
use crate::cluster::{Cluster, STANDALONE, wait_until, write_until};
use crate::operator::run_with_status;
use crate::ways::{PLAIN, WRITES, on_each_route};

fn shell(directory: &Path, line: &str) {
    run_with_status(child::command("sh").args(["-c", line]).current_dir(directory), 0);
}

fn info(cluster: &Cluster, position: usize, name: &str) -> u64 {
    let text = cluster.client(position).submit(&["INFO"]).text();
    text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':')?.parse().ok()).expect(name)
}

/// Runs `--dump --at`, and returns the backup with the warnings.
fn dump(addresses: &str) -> String {
    run_with_status(child::command(env!("CARGO_BIN_EXE_leasekv-server")).args(["--dump", "--at", addresses]), 0)
}

fn set_aside(data: &Path) -> usize {
    let names = fs::read_dir(data).expect("a directory").flatten().map(|it| it.file_name());
    names.filter(|name| name.to_string_lossy().starts_with("history-")).count()
}

#[test]
fn the_history_outlasts_a_snapshot_and_a_copy_of_the_directory_until_it_is_switched_off() {
    let mut cluster = Cluster::with_data(1, &[]);
    let (data, text) = (cluster.data_dir(0), "x".repeat(8 << 20));
    write_until("a snapshot has replaced a segment", text.len(), || {
        cluster.submit_with_retries(&["SET", "large", &text]);
        (!data.join("log-000000000001").exists()).then_some(())
    });
    cluster.terminate(0);
    shell(&data, "cp -r ../1 ../copy && cd .. && rm -r 1 && mv copy 1");
    cluster.restart(0);
    wait_until("the history reaches back", || (info(&cluster, 0, "history_seconds") > 0).then_some(()));
    assert!(info(&cluster, 0, "history_bytes") > 8 << 20 && data.join("history/log-000000000001").exists());
    assert_eq!(set_aside(&data), 0);

    cluster.terminate(0);
    cluster.restart_with(0, &["--keep-history", "0"]);
    assert_eq!(["history_seconds", "history_bytes"].map(|name| info(&cluster, 0, name)), [0, 0]);
    assert!(!data.join("history").exists());
}

#[test]
fn the_history_of_an_emptied_directory_stays_even_if_it_is_switched_off() {
    let mut cluster = Cluster::with_data(1, &[]);
    cluster.terminate(0);
    shell(&cluster.data_dir(0), "rm header lock log-*");
    cluster.spawn(0, &["--keep-history", "0"]);
    assert_eq!(cluster.await_exit(0).code(), Some(2));
    shell(&cluster.data_dir(0), "ln history/* .");
    cluster.restart(0);
    cluster.await_value(0, "first", "kept");
}

/// Stores keys until a flush makes a snapshot due, flushes them, and waits until their log is retired.
fn fill_and_flush(cluster: &Cluster) {
    let text = "x".repeat(1 << 20);
    for key in 0..70 {
        assert_eq!(cluster.submit_with_retries(&["SET", &key.to_string(), &text]), Value::ok());
    }
    cluster.submit_with_retries(&["FLUSHALL"]);
    wait_until("the log is retired", || (!cluster.data_dir(0).join("log-000000000004").exists()).then_some(()));
}

#[test]
fn a_flush_of_more_than_the_limit_keeps_its_way_back_unless_the_limit_is_zero() {
    let mut cluster = Cluster::with_data(1, &[]);
    cluster.await_log(0, "up to 4 GiB or 4 times the largest snapshot (--max-history)");
    cluster.terminate(0);
    cluster.restart_with(0, &["--max-history", "32mb"]);
    fill_and_flush(&cluster);
    wait_until("all is kept", || (info(&cluster, 0, "history_bytes") >= 64 << 20).then_some(()));
    let log = cluster.log(0);
    let advice = log.split('`').find(|it| it.starts_with("--dump --until")).expect("the flush is logged");
    let mut command = child::command(env!("CARGO_BIN_EXE_leasekv-server"));
    let backup = run_with_status(command.arg("--data").arg(cluster.data_dir(0)).args(advice.split(' ')), 0);
    assert!(backup.len() > 70 << 20);

    cluster.terminate(0);
    cluster.restart_with(0, &["--max-history", "0"]);
    cluster.await_log(0, "--max-history 0 keeps no replaced files");
    assert_eq!(info(&cluster, 0, "history_bytes"), 0);
}

#[test]
fn a_start_names_the_old_segment_that_a_copy_has_left() {
    let mut cluster = Cluster::with_data(1, &[]);
    fill_and_flush(&cluster);
    cluster.submit_with_retries(&["SET", "later", "kept"]);
    cluster.terminate(0);
    // The first leaves a gap, and the second was copied while it grew.
    for (copy, name) in [("cat", "log-000000000001"), ("head -c 5000", "log-000000000004")] {
        shell(&cluster.data_dir(0), &format!("{copy} history/{name} > {name}"));
        cluster.spawn(0, &[]);
        assert_eq!(cluster.await_exit(0).code(), Some(2));
        let log = cluster.log(0);
        assert!(log.contains(&format!("whole without {name}")) && !log.contains("data is lost"), "{log}");
        shell(&cluster.data_dir(0), &format!("rm {name}"));
    }
    cluster.restart(0);
    cluster.await_value(0, "later", "kept");
}

/// A C library with which syncs exceed a quota while the file `EXCESS` exists.
const QUOTA: &str = r#"
#include <errno.h>
#include <stdlib.h>
#include <unistd.h>

int fsync(int file) { return access(getenv("EXCESS"), F_OK) == 0 ? (errno = EDQUOT, -1) : 0; }
int fdatasync(int file) { return fsync(file); }
"#;

#[test]
fn a_quota_that_shows_only_at_a_sync_costs_one_restart() {
    let (library, mut cluster) = (tempfile::tempdir().expect("a directory"), Cluster::with_data(1, &[]));
    fs::write(library.path().join("quota.c"), QUOTA).expect("a file");
    shell(library.path(), "cc -shared -fPIC -o quota.so quota.c");
    fill_and_flush(&cluster);
    cluster.submit_with_retries(&["SET", "later", "kept"]);
    cluster.terminate(0);
    let (library, excess) = (library.path().join("quota.so"), cluster.data_dir(0).join("history/log-000000000001"));
    cluster.set_shell_prelude(&format!("export LD_PRELOAD='{}' EXCESS='{}'; ", library.display(), excess.display()));
    cluster.spawn(0, &[]);
    assert!(!cluster.await_exit(0).success());
    cluster.await_log(0, "Start again, with a --max-history that fits");
    cluster.restart(0);
    cluster.await_value(0, "later", "kept");
}

#[test]
fn a_server_whose_files_were_replaced_or_shortened_stores_nothing_more() {
    for line in ["for file in log-* history/log-*; do cp $file copy && mv copy $file; done", "truncate -s 100 log-*"] {
        let cluster = Cluster::with_data(1, &[]);
        shell(&cluster.data_dir(0), line);
        cluster.await_log(0, "log-000000000001 was replaced or shortened");
        cluster.await_log(0, "its memory may be the last copy");
        cluster.client(0).submit(&["SET", "never", "1"]).assert_starts_with("MISCONF");
        assert!(dump(&cluster.running_addresses()).contains("\r\nkept\r\n"));
    }
}

#[test]
fn removed_files_are_put_back() {
    let mut cluster = Cluster::with_data(3, &[]);
    for (line, file) in
        [("rm log-*", "log-000000000001"), ("rm -r history", "history/header"), ("rm header lock", "lock")]
    {
        for data in (0..3).map(|position| cluster.data_dir(position)) {
            shell(&data, &format!("{line} || true"));
            wait_until(file, || {
                (data.join(file).exists() && data.join("history/log-000000000001").exists()).then_some(())
            });
        }
        cluster.assert_works();
    }
    (0..3).for_each(|position| cluster.await_log(position, "are put back: header"));
    (0..3).for_each(|position| cluster.kill(position));
    (0..3).for_each(|position| cluster.restart(position));
    assert_eq!(cluster.submit_with_retries(&["GET", "checks"]), Value::bulk("3"));
}

#[test]
fn a_leader_that_has_lost_files_leaves_the_cluster_to_the_others() {
    let mut cluster = Cluster::with_data(3, &["--keep-history", "0"]);
    let leader = cluster.leader();
    shell(&cluster.data_dir(leader), "rm log-*");
    assert_eq!(cluster.await_exit(leader).code(), Some(1));
    assert!(cluster.log(leader).contains("not ready: files of the data directory were removed"));
    assert_eq!(cluster.submit_with_retries(&["SET", "later", "1"]), Value::ok());
}

#[test]
fn members_that_have_all_lost_files_refuse_writes_and_give_their_keys() {
    for count in [1, 3] {
        let cluster = Cluster::with_data(count, &["--keep-history", "0", STANDALONE]);
        let mut clients: Vec<_> = (0..count).map(|position| cluster.standalone_client(position)).collect();
        shell(&cluster.data_dir(0), "cd .. && rm -r [123]");
        (0..count).for_each(|position| cluster.await_log(position, "its memory may be the last copy"));
        for client in &mut clients {
            let is_refused = |reply: Value| reply.text().starts_with("MISCONF files of this server's");
            wait_until("the others' state is known", || is_refused(client.submit(&["DEL", "first"])).then_some(()));
            let read = client.submit(&["GET", "first"]);
            assert!(if count == 1 { read == Value::bulk("kept") } else { is_refused(read.clone()) }, "{read:?}");
        }
        let backup = dump(&cluster.running_addresses());
        assert!(backup.contains("\r\nkept\r\n") && backup.contains("warning: files of the member"), "{backup}");
    }
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn a_member_that_has_lost_files_completes_no_majority_and_gives_its_keys_without_a_leader() {
    let mut cluster = Cluster::with_data(3, &["--keep-history", "0"]);
    let leader = cluster.leader();
    let (lost, down) = ((leader + 1) % 3, (leader + 2) % 3);
    cluster.kill(down);
    shell(&cluster.data_dir(lost), "rm header");
    wait_until("the leader knows", || cluster.run_member("list").contains("files removed").then_some(()));
    let mut client = cluster.client(leader);
    let committed = info(&cluster, leader, "last_index");
    client.send(&request(&["SET", "never", "1"])).expect("it is open");
    assert!(client.is_closed() && info(&cluster, leader, "commit_index") <= committed);

    cluster.kill(leader);
    let backup = dump(&format!("{},{}", cluster.address(leader), cluster.address(lost)));
    assert!(backup.contains("\r\nkept\r\n") && backup.contains("origin: the memory of member"), "{backup}");
    assert!(!backup.contains("never"));
}

#[test]
fn every_member_logs_each_flush_with_its_entry() {
    let cluster = Cluster::with_data(3, &[]);
    let mut client = cluster.leader_client();
    client.submit(&["EVAL", "redis.call('SELECT', 2) redis.call('MSET', 'a', 1, 'b', 1) redis.call('FLUSHDB')", "0"]);
    let before = info(&cluster, cluster.leader(), "last_index");
    client.submit(&["FLUSHALL"]);
    let entries = before + 1..=info(&cluster, cluster.leader(), "last_index");
    for position in 0..3 {
        cluster.await_log(position, "has run FLUSHALL, keys removed: 1.");
        let log = cluster.log(position);
        assert_eq!(log.matches("has run FLUSHDB of database 2, keys removed: 2.").count(), 1);
        assert!(entries.clone().any(|index| log.contains(&format!("entry {index} has run FLUSHALL"))));
    }
}

#[test]
fn an_option_refuses_flushes_in_every_form() {
    on_each_route(2, &["--refuse-flush"], |_, caller| {
        caller.expect(PLAIN, "SET k 1", "+OK");
        for way in WRITES {
            caller.expect_error(way, "FLUSHALL", "ERR", "--refuse-flush");
            caller.expect_error(way, "flushdb async", "ERR", "--refuse-flush");
        }
        caller.client.submit(&["EVAL", "return redis.call('FLUSH' .. 'ALL')", "0"]).assert_contains("--refuse-flush");
        caller.expect_error(PLAIN, "MULTI; FLUSHALL; EXEC", "EXECABORT", "");
        caller.expect(PLAIN, "EXISTS k", ":1");
    });
}
