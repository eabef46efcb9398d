//! Tests of servers on small file systems that they fill, and on one without stable inode numbers. They need mount
//! namespaces.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::path::PathBuf;
use std::process::{Child, Stdio};
use std::thread;
use std::time::Duration;

use libtest_mimic::Trial;
use tempfile::TempDir;

use crate::child;
use crate::client::{Client, Value, request};
use crate::cluster::{Cluster, wait_until};
use crate::needs::{Need, trials};

pub(crate) fn trials() -> Vec<Trial> {
    let tmpfs = Need::new("a tmpfs from `unshare -rm`", Disk::new().is_some());
    let fuse = Need::new("mergerfs in `unshare -rm`", Disk::mounted(MERGERFS).is_some());
    let mut all = Vec::from(trials!(fuse, [changing_inode_numbers_stop_no_writes]));
    all.extend(trials!(
        tmpfs,
        [
            a_flush_of_one_database_keeps_its_way_back,
            the_history_leaves_room_for_others_but_undoes_a_flush,
            the_log_names_a_saved_history_that_holds_the_space,
            writes_that_add_no_data_never_fill_a_disk_low_on_space,
            the_followers_disks_do_not_fill_either,
            the_history_gives_way_to_data_and_to_other_files,
            data_from_short_requests_and_large_outcomes_leaves_room_for_snapshots,
            a_server_without_room_for_a_snapshot_goes_on_with_reads_and_deletions,
        ]
    ));
    all
}

const DISK_BYTES: usize = 16 << 20;
/// Mounts a file system that makes up inode numbers for its names.
const MERGERFS: &str = "mkdir \"$0/../below\" && mergerfs -o cache.entry=0,cache.attr=0 \"$0/../below\" \"$0\"";
/// The pause after a refusal. A refusal may last only until a snapshot is stored and the free space is measured again.
const PAUSE: Duration = Duration::from_millis(20);

/// A file system, by default a tmpfs of `DISK_BYTES`. It exists in the namespace of a process that ends when its input is closed.
struct Disk {
    holder: Child,
    path: PathBuf,
    _parent: TempDir,
}

impl Disk {
    fn new() -> Option<Disk> {
        Disk::mounted(&format!("mount -t tmpfs -o size={DISK_BYTES} none \"$0\""))
    }

    /// `mount` is a shell command that mounts at `$0`.
    fn mounted(mount: &str) -> Option<Disk> {
        let parent = tempfile::tempdir().expect("a directory");
        let mount_point = parent.path().join("disk");
        fs::create_dir(&mount_point).expect("a directory");
        let script = format!("{mount} && echo && read line; umount -l \"$0\"");
        let mut command = child::command("unshare");
        command.args(["-rm", "sh", "-c", &script]).arg(&mount_point).stderr(Stdio::null());
        let holder = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().ok()?;
        let path = format!("/proc/{}/root{}", holder.id(), mount_point.display()).into();
        let mut disk = Disk { path, holder, _parent: parent };
        BufReader::new(disk.holder.stdout.take()?).lines().next()?.ok()?;
        Some(disk)
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        // Waiting closes its input.
        let _ = self.holder.wait();
    }
}

/// Starts `count` servers, each on a disk of its own.
fn start(count: usize) -> (Vec<Disk>, Cluster) {
    start_on((0..count).map(|_| Disk::new().expect("a tmpfs")).collect(), &[])
}

fn start_on(disks: Vec<Disk>, options: &[&str]) -> (Vec<Disk>, Cluster) {
    let mut cluster = Cluster::start(disks.len(), options);
    for (position, disk) in disks.iter().enumerate() {
        cluster.terminate(position);
        let data = cluster.data_dir(position);
        for file in fs::read_dir(&data).expect("a directory").flatten().filter(|it| it.path().is_file()) {
            fs::copy(file.path(), disk.path.join(file.file_name())).expect("a copy");
        }
        fs::remove_dir_all(&data).expect("it is removed");
        std::os::unix::fs::symlink(&disk.path, data).expect("a link");
        cluster.restart(position);
    }
    (disks, cluster)
}

fn is_refusal(reply: &Value) -> bool {
    matches!(reply, Value::Error(error) if error.starts_with("MISCONF"))
}

/// Adds the keys 0, 1, ... by `command` with `arguments`, until that is refused for good. Returns their number.
fn fill(cluster: &Cluster, command: &str, arguments: &[&str]) -> usize {
    let (mut count, mut refusals, mut connection) = (0, 0, None);
    while refusals < 30 {
        let key = count.to_string();
        let words = [&[command, &key], arguments].concat();
        match cluster.addresses().submit_with_retries(&mut connection, &words) {
            reply if is_refusal(&reply) => {
                refusals += 1;
                thread::sleep(PAUSE);
            }
            Value::Error(error) => panic!("{error}"),
            _ => (count, refusals) = (count + 1, 0),
        }
    }
    count
}

/// Sends a request `count` times, in pipelines. Returns how often it has run; otherwise it must be refused.
fn flood(client: &mut Client, words: &[&str], count: usize) -> usize {
    let mut accepted = 0;
    for _ in 0..count / 20 {
        let before = accepted;
        client.send(&request(words).repeat(20)).expect("it is read");
        for _ in 0..20 {
            match client.read().expect("a reply") {
                reply if is_refusal(&reply) => {}
                Value::Error(error) => panic!("{error}"),
                _ => accepted += 1,
            }
        }
        if accepted == before {
            thread::sleep(PAUSE);
        }
    }
    accepted
}

/// Asserts that the servers start again with `count` keys, and take new ones once those are deleted.
fn assert_recovers(cluster: &mut Cluster, count: usize) {
    let all: Vec<_> = cluster.running().collect();
    all.iter().for_each(|position| cluster.kill(*position));
    all.iter().for_each(|position| cluster.restart(*position));
    assert_eq!(cluster.submit_with_retries(&["DBSIZE"]), Value::Integer(count as i64));
    for key in 0..count {
        assert_eq!(cluster.submit_with_retries(&["DEL", &key.to_string()]), Value::Integer(1));
    }
    wait_until("there is room", || (cluster.submit_with_retries(&["SET", "a", "1"]) == Value::ok()).then_some(()));
}

fn writes_that_add_no_data_never_fill_a_disk_low_on_space() {
    let (_disks, mut cluster) = start(1);
    let text = "x".repeat(50_000);
    let count = fill(&cluster, "SET", &[&text]);
    assert!(count * text.len() > DISK_BYTES / 3, "{count} keys");
    let (mut client, times) = (cluster.leader_client(), DISK_BYTES / text.len());
    let script = "redis.call('PUBLISH', 'channel', ARGV[1])";
    for words in
        [&["PUBLISH", "channel", &text][..], &["DEL", &text], &["EXPIRE", &text, "1"], &["EVAL", script, "0", &text]]
    {
        assert!(flood(&mut client, words, times) > 0, "{}", words[0]);
    }
    assert!(is_refusal(&client.submit(&["PUBLISH", "channel", &"x".repeat(4 << 20)])));
    assert_eq!(client.submit(&["GET", "0"]), Value::bulk(&text));
    assert_recovers(&mut cluster, count);
}

fn the_followers_disks_do_not_fill_either() {
    let (_disks, mut cluster) = start(3);
    let text = "x".repeat(50_000);
    let (count, mut connection) = (fill(&cluster, "SET", &[&text]), None);
    for _ in 0..DISK_BYTES / text.len() {
        let reply = cluster.addresses().submit_with_retries(&mut connection, &["PUBLISH", "channel", &text]);
        assert!(reply == Value::Integer(0) || is_refusal(&reply), "{reply:?}");
    }
    assert_recovers(&mut cluster, count);
}

fn data_from_short_requests_and_large_outcomes_leaves_room_for_snapshots() {
    let (_disks, mut cluster) = start(1);
    let mut client = cluster.leader_client();
    for script in [
        "local text = ('x'):rep(1e6) for i = 1, 20 do redis.call('PUBLISH', 'channel', text) end",
        "for i = 1, 10 do redis.call('SETRANGE', i, 1e6, 'x') end",
    ] {
        assert!(is_refusal(&client.submit(&["EVAL", script, "0"])), "{script}");
    }
    assert!(is_refusal(&client.submit(&["SETRANGE", "a", "10000000", "x"])));
    let count = fill(&cluster, "SETRANGE", &["200000", "x"]);
    assert!(flood(&mut client, &["PUBLISH", "channel", &"x".repeat(50_000)], 400) > 0);
    assert_recovers(&mut cluster, count);
}

fn a_server_without_room_for_a_snapshot_goes_on_with_reads_and_deletions() {
    let (disks, mut cluster) = start(1);
    let text = "x".repeat(50_000);
    let count = fill(&cluster, "SET", &[&text]);
    cluster.terminate(0);
    // The history would make room.
    fs::remove_dir_all(cluster.data_dir(0).join("history")).expect("a history");
    let system = rustix::fs::statvfs(&disks[0].path).expect("a file system");
    let free = (system.f_bavail * system.f_frsize) as usize;
    fs::write(disks[0].path.join("other"), vec![1; free - (1 << 20)]).expect("a file");
    cluster.restart(0);
    let mut client = cluster.leader_client();
    assert_eq!(flood(&mut client, &["PUBLISH", "channel", &text], 40), 0);
    assert!(flood(&mut client, &["PUBLISH", "channel", &text[..4_000]], 400) < 400);
    assert_recovers(&mut cluster, count);
}

fn the_history_gives_way_to_data_and_to_other_files() {
    let (disks, mut cluster) = start(1);
    let (mut client, text) = (cluster.leader_client(), "x".repeat(50_000));
    let make_history = |client: &mut Client| {
        wait_until("there is history", || {
            flood(client, &["SET", "0", &text], 20);
            (history_bytes(client) > 0).then_some(())
        });
    };
    make_history(&mut client);
    let other = disks[0].path.join("other");
    let mut file = fs::File::create(&other).expect("a file");
    // Another program fills the disk. It has to wait if it is faster than the server's checks.
    wait_until("the history is gone", || {
        let _ = file.write_all(&[1; 128 << 10]);
        (history_bytes(&mut client) == 0).then_some(())
    });
    // This frees the space even if a child that another test is starting has a copy of the file.
    file.set_len(0).expect("a file");
    drop(file);
    fs::remove_file(other).expect("a file");
    make_history(&mut client);
    let count = fill(&cluster, "SET", &[&text]);
    assert!(count * text.len() > DISK_BYTES / 3, "{count} keys");
    assert_recovers(&mut cluster, count);
}

fn history_bytes(client: &mut Client) -> usize {
    let info = client.submit(&["INFO", "persistence"]).text();
    info.lines().find_map(|line| line.strip_prefix("history_bytes:")?.parse().ok()).expect("a number")
}

fn a_flush_of_one_database_keeps_its_way_back() {
    for (reserve, kept) in [("3mb", 45), ("8mb", 0)] {
        let (disks, cluster) = start_on(vec![Disk::new().expect("a tmpfs")], &["--disk-reserve", reserve]);
        let (mut client, text) = (cluster.leader_client(), "x".repeat(50_000));
        for (database, count) in [("1", kept), ("0", 40)] {
            client.submit(&["SELECT", database]);
            (0..count).for_each(|key| assert_eq!(client.submit(&["SET", &format!("old{key}"), &text]), Value::ok()));
        }
        assert_eq!(client.submit(&["FLUSHDB"]), Value::ok());
        let info = client.submit(&["INFO", "replication"]).text();
        let index = info.lines().find_map(|line| line.strip_prefix("commit_index:")).expect("an index");
        // Writes that add no data bring the snapshot that retires the flushed keys.
        wait_until("the flushed keys are only in the history", || {
            flood(&mut client, &["PUBLISH", "channel", &text[..5_000]], 20);
            let snapshots = fs::read_dir(&disks[0].path).expect("a directory").flatten();
            let mut indexes =
                snapshots.filter_map(|it| it.file_name().to_str()?.strip_prefix("snapshot-")?.parse::<u64>().ok());
            indexes.any(|it| Ok(it) >= index.parse().map_err(drop)).then_some(())
        });
        // The history is pruned every 100 ms.
        thread::sleep(25 * PAUSE);
        let mut dump = child::command(env!("CARGO_BIN_EXE_leasekv-server"));
        let backup =
            dump.args(["--dump", "--until", index, "--data"]).arg(&disks[0].path).output().expect("a program").stdout;
        assert_eq!(backup.windows(3).filter(|it| it == b"old").count(), kept + 40, "{reserve}");
    }
}

fn the_history_leaves_room_for_others_but_undoes_a_flush() {
    let (disks, cluster) = start(1);
    let (mut client, text, path) = (cluster.leader_client(), "x".repeat(50_000), &disks[0].path);
    let free_bytes = || rustix::fs::statvfs(path).map(|disk| (disk.f_bavail * disk.f_frsize) as usize).expect("a disk");
    let snapshot = || {
        let names = fs::read_dir(path).expect("a directory").flatten().map(|file| file.file_name());
        names.filter_map(|name| name.to_str()?.strip_prefix("snapshot-")?.parse::<u64>().ok()).max()
    };
    // The generation with the restart might have a flush.
    while path.join("history/log-000000000001").exists() {
        flood(&mut client, &["SET", "0", &text], 20);
    }
    for _ in 0..20 {
        flood(&mut client, &["SET", "0", &text], 20);
        wait_until("there is room", || (free_bytes() >= history_bytes(&mut client).min(DISK_BYTES / 4)).then_some(()));
    }

    // No snapshot has the flushed key.
    let await_snapshot = |client: &mut Client| {
        let before = snapshot();
        while snapshot() == before {
            flood(client, &["PUBLISH", "channel", &text[..5_000]], 20);
        }
    };
    await_snapshot(&mut client);
    for words in [&["SELECT", "1"][..], &["SET", "flushed", &text], &["FLUSHDB"]] {
        wait_until("it is accepted", || (client.submit(words) == Value::ok()).then_some(()));
    }
    await_snapshot(&mut client);
    fs::write(path.join("other"), vec![1; free_bytes().saturating_sub(DISK_BYTES / 8)]).expect("a file");
    thread::sleep(25 * PAUSE);
    let (log, mut dump) = (cluster.log(0), child::command(env!("CARGO_BIN_EXE_leasekv-server")));
    let advice = log.split('`').find(|part| part.starts_with("--dump --until")).expect("the flush is logged");
    let backup = dump.args(advice.split(' ')).arg("--data").arg(path).output().expect("a program").stdout;
    assert!(String::from_utf8_lossy(&backup).contains("flushed"));
}

/// The links are made while the server is stopped. Otherwise they could take the space of a snapshot that has begun.
fn the_log_names_a_saved_history_that_holds_the_space() {
    let (disks, mut cluster) = start(1);
    let (text, saved) = ("x".repeat(50_000), disks[0].path.join("saved"));
    (0..100).for_each(|key| drop(cluster.submit_with_retries(&["SET", &key.to_string(), &text])));
    fs::create_dir(&saved).expect("a directory");
    wait_until("the log names the links", || {
        assert!(cluster.terminate(0).success());
        for file in fs::read_dir(disks[0].path.join("history")).expect("a directory").flatten() {
            let _ = fs::hard_link(file.path(), saved.join(file.file_name()));
        }
        cluster.restart(0);
        flood(&mut cluster.leader_client(), &["SET", "0", &text], 100);
        cluster.log(0).contains("saved hold").then_some(())
    });
}

fn changing_inode_numbers_stop_no_writes() {
    let (disks, mut cluster) = start_on(vec![Disk::mounted(MERGERFS).expect("mergerfs")], &[]);
    assert_eq!(cluster.submit_with_retries(&["SET", "a", "1"]), Value::ok());
    fs::remove_file(disks[0].path.join("header")).expect("a file");
    cluster.await_log(0, "are put back: header");
    assert!(cluster.terminate(0).success());
    cluster.restart(0);
    assert_eq!(cluster.submit_with_retries(&["INCR", "a"]), Value::Integer(2));
    let log = cluster.log(0);
    assert!(log.matches("checked only by name").count() == 2 && !log.contains("foreign-"), "{log}");
    fs::write(disks[0].path.join("header"), "").expect("a file");
    cluster.await_log(0, "replaced or shortened");
}
