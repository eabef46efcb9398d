//! Tests of `BGREWRITEAOF`, which erases deleted values from a member's disk.

use std::fs;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::client::{Client, Value};
use crate::cluster::{Cluster, STANDALONE, await_text, wait_until};

const SECRET: &str = "a secret that must go";

/// Whether any file below `path` has the secret. A file may be removed meanwhile.
fn has_secret(path: &Path) -> bool {
    match fs::read_dir(path) {
        Ok(entries) => entries.flatten().any(|entry| has_secret(&entry.path())),
        Err(_) => fs::read(path).is_ok_and(|bytes| String::from_utf8_lossy(&bytes).contains(SECRET)),
    }
}

fn rewrite(client: &mut Client) {
    client.submit(&["BGREWRITEAOF"]).assert_starts_with("Background append only file rewriting ");
    await_text("it has finished", || client.submit(&["INFO", "persistence"]), "aof_rewrite_in_progress:0");
}

#[test]
fn deleted_values_and_messages_leave_all_disks_of_a_quiet_cluster() {
    let mut cluster = Cluster::with_data(3, &["--keep-history", "0"]);
    cluster.submit_with_retries(&["SET", "in a snapshot", SECRET]);
    rewrite(&mut cluster.leader_client());
    cluster.submit_with_retries(&["SET", "in the log", SECRET]);
    cluster.submit_with_retries(&["PUBLISH", "news", SECRET]);
    cluster.submit_with_retries(&["DEL", "in a snapshot", "in the log"]);
    cluster.run_member("verify");
    for position in 0..3 {
        wait_until("it is stored", || has_secret(&cluster.data_dir(position)).then_some(()));
        // The second time, there is nothing new for a snapshot.
        for _ in 0..2 {
            rewrite(&mut cluster.client(position));
            assert!(!has_secret(&cluster.data_dir(position)), "member {position}");
        }
    }
    let learner = cluster.join();
    cluster.await_value(learner, "first", "kept");
    cluster.run_member("verify");
    assert!(cluster.terminate(learner).success());
    assert!(!has_secret(&cluster.data_dir(learner)), "a new member has got the erased entries");
    cluster.run_member(&format!("remove {}", learner + 1));
    (0..3).for_each(|position| cluster.kill(position));
    (0..3).for_each(|position| cluster.restart(position));
    (0..3).for_each(|position| rewrite(&mut cluster.client(position)));
    cluster.assert_works();
}

#[test]
fn a_rewrite_under_load_erases_the_value_and_loses_no_write() {
    let mut cluster = Cluster::with_data(1, &["--keep-history", "0"]);
    let (mut client, mut writer, is_over) = (cluster.client(0), cluster.client(0), AtomicBool::new(false));
    let (count, were_erased) = std::thread::scope(|scope| {
        let writes = scope.spawn(|| {
            let replies = std::iter::repeat_with(|| writer.submit(&["INCR", "count"]).integer());
            replies.take(100_000).find(|_| is_over.load(Ordering::Relaxed))
        });
        let were_erased = [(); 5].map(|()| {
            client.submit(&["SET", "key", SECRET]);
            client.submit(&["DEL", "key"]);
            rewrite(&mut client);
            !has_secret(&cluster.data_dir(0))
        });
        is_over.store(true, Ordering::Relaxed);
        (writes.join().expect("it writes").unwrap_or(100_000), were_erased)
    });
    assert_eq!(were_erased, [true; 5]);
    cluster.kill(0);
    cluster.restart(0);
    assert_eq!(cluster.submit_with_retries(&["GET", "count"]), Value::bulk(&count.to_string()));
}

#[test]
fn replies_that_were_forwarded_to_a_follower_are_erased_too() {
    let cluster = Cluster::with_data(3, &["--keep-history", "0", STANDALONE]);
    let mut client = cluster.standalone_client((cluster.leader() + 1) % 3);
    for request in [
        &["RPUSH", "list", SECRET, SECRET][..],
        &["LPOP", "list"],
        &["BLPOP", "list", "0"],
        &["SET", "key", SECRET],
        &["EVAL", "return redis.call('GETDEL', 'key')", "0"],
    ] {
        assert!(!matches!(client.submit(request), Value::Error(_)), "{request:?}");
    }
    cluster.run_member("verify");
    for position in 0..3 {
        rewrite(&mut cluster.client(position));
        assert!(!has_secret(&cluster.data_dir(position)), "member {position}");
    }
}

#[test]
fn the_history_keeps_the_value_until_it_is_emptied() {
    let mut cluster = Cluster::with_data(1, &[]);
    let (mut client, data) = (cluster.client(0), cluster.data_dir(0));
    client.submit(&["SET", "key", SECRET]);
    client.submit(&["DEL", "key"]);
    rewrite(&mut client);
    assert!(has_secret(&data.join("history")));
    let files = Vec::from_iter(fs::read_dir(data.join("history")).expect("a directory").flatten());
    files.iter().for_each(|file| fs::remove_file(file.path()).expect("a file"));
    wait_until("a new history begins", || data.join("history/header").exists().then_some(()));
    assert_eq!(client.submit(&["SET", "later", "1"]), Value::ok());
    assert!(!has_secret(&data));
    cluster.kill(0);
    cluster.restart(0);
    assert_eq!(cluster.submit_with_retries(&["EXISTS", "first", "later"]), Value::Integer(2));
}

#[test]
fn it_is_refused_at_the_standalone_port_in_a_transaction_and_in_a_script() {
    let cluster = Cluster::with_data(1, &[STANDALONE]);
    cluster.standalone_client(0).submit(&["BGREWRITEAOF"]).assert_contains("use the address of --listen");
    let mut client = cluster.client(0);
    client.submit(&["EVAL", "return redis.call('BGREWRITEAOF')", "0"]).assert_contains("not allowed from script");
    client.submit(&["MULTI"]);
    client.submit(&["BGREWRITEAOF"]).assert_contains("not allowed inside a transaction");
}

/// Restarts all members with their wall clocks this many hours ahead.
#[cfg(target_os = "linux")]
fn restart_after(cluster: &mut Cluster, members: usize, hours: i32) {
    (0..members).for_each(|position| cluster.kill(position));
    cluster.shift_wall_clock(hours * 3_600);
    (0..members).for_each(|position| cluster.restart(position));
    cluster.submit_with_retries(&["GET", "first"]);
}

/// How many rewrites a member has begun by itself.
#[cfg(target_os = "linux")]
fn own_rewrites(cluster: &Cluster, position: usize) -> usize {
    let mut client = cluster.client(position);
    await_text("none is running", || client.submit(&["INFO", "persistence"]), "aof_rewrite_in_progress:0");
    cluster.log(position).matches("rewriting the log").count()
}

/// The cluster has two members. A third one could start after the leader's rewrite, and get its snapshot. It would then
/// never apply its old entries, and would count their day from that moment.
#[test]
#[cfg(target_os = "linux")]
fn deleted_values_and_messages_leave_a_quiet_cluster_after_a_day() {
    let mut cluster = Cluster::with_data(2, &["--keep-history", "0", STANDALONE]);
    for request in [&["SET", "key", SECRET][..], &["DEL", "key"], &["PUBLISH", "news", SECRET]] {
        cluster.submit_with_retries(request);
    }
    cluster.run_member("verify");
    restart_after(&mut cluster, 2, 23);
    cluster.run_member("verify");
    assert_eq!([0, 1].map(|position| own_rewrites(&cluster, position)), [0; 2]);
    restart_after(&mut cluster, 2, 25);
    for position in 0..2 {
        wait_until("it is erased", || (!has_secret(&cluster.data_dir(position))).then_some(()));
    }
    cluster.assert_works();
}

#[test]
#[cfg(target_os = "linux")]
fn a_cluster_without_writes_takes_no_snapshot() {
    let mut cluster = Cluster::start(2, &[STANDALONE]);
    cluster.run_member("verify");
    restart_after(&mut cluster, 2, 2_400);
    cluster.run_member("verify");
    assert_eq!([0, 1].map(|position| own_rewrites(&cluster, position)), [0; 2]);
}

#[test]
#[cfg(target_os = "linux")]
fn a_follower_whose_clock_is_days_off_takes_no_snapshot_for_each_write() {
    for days in [-3, 3] {
        let mut cluster = Cluster::with_data(3, &["--keep-history", "0"]);
        let follower = (cluster.leader() + 1) % 3;
        cluster.kill(follower);
        cluster.shift_wall_clock(days * 86_400);
        cluster.restart(follower);
        for _ in 0..5 {
            cluster.submit_with_retries(&["INCR", "count"]);
            cluster.run_member("verify");
            // Writes that arrive before the first snapshot begins can call for a second one.
            assert!(own_rewrites(&cluster, follower) <= 2, "{days}: {}", cluster.log(follower));
        }
    }
}

#[test]
#[cfg(target_os = "linux")]
fn a_value_that_expires_leaves_the_snapshot_and_only_then_is_the_store_idle() {
    let mut cluster = Cluster::with_data(1, &["--keep-history", "0"]);
    cluster.submit_with_retries(&["SET", "key", SECRET, "EX", "3600"]);
    rewrite(&mut cluster.client(0));
    // Without this file, the time between two processes is taken from the wall clock.
    cluster.kill(0);
    let _ = fs::remove_file(cluster.data_dir(0).join("boot-clock"));
    cluster.shift_wall_clock(2 * 3_600);
    cluster.restart(0);
    await_text("it has expired", || cluster.submit_with_retries(&["INFO", "stats"]), "expired_keys:1");
    restart_after(&mut cluster, 1, 25);
    assert!(own_rewrites(&cluster, 0) == 0 && has_secret(&cluster.data_dir(0)));
    restart_after(&mut cluster, 1, 27);
    wait_until("it is erased", || (!has_secret(&cluster.data_dir(0))).then_some(()));
    assert_eq!(own_rewrites(&cluster, 0), 1);
    restart_after(&mut cluster, 1, 2_400);
    assert_eq!(own_rewrites(&cluster, 0), 1);
}

#[test]
#[cfg(target_os = "linux")]
fn the_log_moves_to_the_history_after_keep_history_unless_that_is_full() {
    for (max_history, expected) in [("1gb", 1), ("1kb", 0)] {
        let mut cluster = Cluster::with_data(1, &["--keep-history", "3d", "--max-history", max_history]);
        rewrite(&mut cluster.client(0));
        cluster.submit_with_retries(&["PUBLISH", "news", SECRET]);
        restart_after(&mut cluster, 1, 71);
        assert_eq!(own_rewrites(&cluster, 0), 0);
        restart_after(&mut cluster, 1, 73);
        assert_eq!(own_rewrites(&cluster, 0), expected, "{max_history}");
        assert!(cluster.data_dir(0).join("history/log-000000000001").exists());
    }
}
