//! Tests that the real program syncs what it relies on. Killing it cannot show that, because the page cache survives.

mod trace;

use std::fs;

use libtest_mimic::Trial;

use crate::addresses::free_addresses;
use crate::child;
use crate::client::Value;
use crate::cluster::{Cluster, wait_until};
use crate::harness::operator::run_with_status;
use crate::needs::{Need, trials};
use trace::{Change, NOTE, Trace};

/// Gives a reply that does not wait for its sync the time to overtake it.
const SLOW_SYNCS: &str = "fsync,fdatasync:delay_enter=20ms";

pub(crate) fn trials() -> Vec<Trial> {
    let mut on_ext4_or_xfs = child::command("sh");
    on_ext4_or_xfs
        .args(["-c", "strace true && stat -f -c %T \"$0\" | grep -qE '^(ext|xfs)'"])
        .arg(std::env::temp_dir());
    let mut all = Vec::from(trials!(
        Need::probe("strace, and TMPDIR on ext4 or XFS", &mut on_ext4_or_xfs),
        [snapshots_are_synced_on_a_low_disk_and_at_the_start_after_a_full_one]
    ));
    all.extend(trials!(
        Need::probe("strace", child::command("strace").arg("true")),
        [
            members_sync_their_segments_and_their_own_and_received_snapshots,
            a_single_server_syncs_at_its_starts_and_in_a_recovery,
            a_file_that_is_put_back_from_the_history_is_synced,
            a_failed_sync_ends_the_server_and_is_not_acknowledged,
        ]
    ));
    all
}

/// Prepares servers that run under `strace`, and starts none.
fn traced(count: usize, injection: &str) -> (Cluster, Trace) {
    let (mut cluster, addresses) = (Cluster::launch(0, &[], None), free_addresses(count));
    addresses.iter().for_each(|address| _ = cluster.add(*address));
    cluster.set_members(if count > 1 { &addresses } else { &[] });
    let trace = Trace::new(cluster.data_dir(0).parent().expect("a directory"));
    cluster.set_shell_prelude(&trace.prelude(injection));
    (cluster, trace)
}

/// Writes a value that begins with `label`. The running servers must be a bare majority, so that each has to store it.
fn write(cluster: &Cluster, trace: &Trace, label: &str, padding: usize) {
    assert_eq!(cluster.submit_with_retries(&["SET", "key", &(label.to_owned() + &"x".repeat(padding))]), Value::ok());
    trace.note_acknowledged(label, cluster.running().count());
}

fn recover(cluster: &Cluster, trace: &Trace, position: usize, options: &[&str]) {
    let (mut shell, data) = (child::command("sh"), cluster.data_dir(position));
    let headers = trace.check().count(Change::Renamed, &data, "header");
    shell.args(["-c", &(trace.prelude(SLOW_SYNCS) + "exec \"$@\""), "sh", env!("CARGO_BIN_EXE_leasekv-server")]);
    run_with_status(shell.args(["member", "recover", "--data"]).arg(&data).args(options), 0);
    let disk = trace.check();
    assert!(disk.count(Change::Renamed, &data, "header") > headers);
    assert_eq!(disk.unsynced(&data), None, "the recovery has reported success");
}

fn members_sync_their_segments_and_their_own_and_received_snapshots() {
    let (mut cluster, trace) = traced(3, SLOW_SYNCS);
    (0..3).for_each(|position| cluster.restart(position));
    cluster.submit_with_retries(&["SET", "first", "kept"]);
    (0..3).for_each(|position| cluster.await_log(position, "] ready: "));
    cluster.assert_works();
    cluster.kill(2);

    // A segment has 16 MiB, and a snapshot is due after 64 MiB.
    (0..20).for_each(|number| write(&cluster, &trace, &format!("large {number}."), 4 << 20));
    wait_until("snapshots have replaced segments", || {
        let disk = trace.check();
        (0..2).all(|position| disk.count(Change::Removed, &cluster.data_dir(position), "log-") > 1).then_some(())
    });
    write(&cluster, &trace, "after a snapshot", 0);
    let writebacks = |prefix| trace.check().count(Change::WrittenBack, &cluster.data_dir(0), prefix);
    assert!(writebacks("snapshot-") > 0 && writebacks("log-") == 0);

    cluster.restart(2);
    cluster.kill(1);
    // This write may share a frame with large ones, of which the trace has only the beginning.
    cluster.submit_with_retries(&["SET", "caught", "up"]);
    cluster.await_log(2, "installing a snapshot");
    assert!(trace.check().count(Change::Renamed, &cluster.data_dir(2), "snapshot-") > 0);
    write(&cluster, &trace, "after a received snapshot", 0);

    [0, 2].into_iter().for_each(|position| cluster.kill(position));
    recover(&cluster, &trace, 2, &[]);
}

fn a_single_server_syncs_at_its_starts_and_in_a_recovery() {
    let (mut cluster, trace) = traced(1, SLOW_SYNCS);
    for start in 0..3 {
        cluster.restart(0);
        let index = wait_until("a write has an entry of its own", || {
            let before = last_index(&cluster);
            cluster.submit_with_retries(&["SET", "skipped", "1"]);
            Some(last_index(&cluster)).filter(|index| *index == before + 1)
        });
        (0..5).for_each(|number| write(&cluster, &trace, &format!("write {number} of start {start}"), 0));
        cluster.kill(0);
        recover(&cluster, &trace, 0, &["--skip-entry", &index.to_string()]);
    }
    let (disk, data) = (trace.check(), cluster.data_dir(0));
    assert_eq!(disk.count(Change::Renamed, &data, "original-"), 3);
    assert_eq!(disk.count(Change::Removed, &data, "snapshot-"), 2);
}

/// A reserve that no disk has makes the disk low. The server then keeps a note for its next start.
fn snapshots_are_synced_on_a_low_disk_and_at_the_start_after_a_full_one() {
    const LOW: &[&str] = &["--disk-reserve", "1000000gb"];
    let (mut cluster, trace) = traced(1, SLOW_SYNCS);
    let (data, megabyte) = (cluster.data_dir(0), "x".repeat(1 << 20));
    let snapshots = || trace.check().count(Change::Renamed, &data, "snapshot-");
    cluster.restart(0);
    write(&cluster, &trace, "kept", 1 << 20);
    cluster.kill(0);

    cluster.restart_with(0, LOW);
    wait_until("the note is written", || fs::metadata(data.join(NOTE)).ok().filter(|file| file.len() > 0));
    wait_until("a snapshot is stored", || {
        cluster.submit_with_retries(&["PUBLISH", "channel", &megabyte]);
        (snapshots() > 0).then_some(())
    });
    for _ in 0..3 {
        cluster.submit_with_retries(&["PUBLISH", "channel", "after the snapshot"]);
    }
    cluster.kill(0);

    // A server that finds no block for the file leaves it empty.
    fs::write(data.join(NOTE), "").expect("a file");
    let before = snapshots();
    cluster.restart(0);
    assert!(cluster.log(0).contains("because the disk was full") && snapshots() > before);
    assert_eq!(cluster.submit_with_retries(&["GETRANGE", "key", "0", "3"]), Value::bulk("kept"));
    write(&cluster, &trace, "after the start", 0);
    wait_until("the note is removed", || (!data.join(NOTE).exists()).then_some(()));
}

fn last_index(cluster: &Cluster) -> u64 {
    let info = cluster.client(0).submit(&["INFO", "replication"]).text();
    info.lines().find_map(|line| line.strip_prefix("last_index:")?.parse().ok()).expect("an index")
}

fn a_file_that_is_put_back_from_the_history_is_synced() {
    let (mut cluster, trace) = traced(1, SLOW_SYNCS);
    cluster.restart(0);
    cluster.await_latest_format(0);
    write(&cluster, &trace, "before the removal", 0);
    let headers = || trace.check().count(Change::Created, &cluster.data_dir(0), "header");
    let headers_before = headers();
    fs::remove_file(cluster.data_dir(0).join("header")).expect("a file");
    cluster.await_log(0, "are put back: header");
    wait_until("the trace has the new name", || (headers() > headers_before).then_some(()));
    wait_until("the directory is synced", || trace.check().unsynced(&cluster.data_dir(0)).is_none().then_some(()));
}

/// Only one call fails, so a server that ignored the error, or tried again, would go on.
fn a_failed_sync_ends_the_server_and_is_not_acknowledged() {
    assert_sync_is_fatal("EIO", "Input/output error");
    assert_sync_is_fatal("ENOSPC", "No space left");
}

fn assert_sync_is_fatal(error: &str, message: &str) {
    // The first start syncs the directory's parent, a segment and the header, and the directory after each of the two.
    for (call, number) in [("fsync", 1), ("fdatasync", 1), ("fsync", 2), ("fdatasync", 2), ("fsync", 3)] {
        let (mut cluster, _trace) = traced(1, &format!("{call}:error={error}:when={number}"));
        cluster.spawn(0, &[]);
        assert!(!cluster.await_exit(0).success() && cluster.log(0).contains(message), "{call} {number}");
    }
    let (mut cluster, trace) = traced(1, &format!("fdatasync:error={error}:when=50"));
    cluster.restart(0);
    let mut client = cluster.leader_client();
    let labels = (0..50).map(|number| format!("write {number}."));
    let acknowledged = labels.take_while(|label| client.try_submit(&["SET", "key", label]).ok() == Some(Value::ok()));
    acknowledged.for_each(|label| trace.note_acknowledged(&label, 1));
    trace.check();
    assert!(!cluster.await_exit(0).success() && cluster.log(0).contains(message));
}
