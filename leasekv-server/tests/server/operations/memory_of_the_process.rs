//! Tests that with the default settings, no single request or pipeline kills a member that may use 512 MiB.
//!
//! The limit is `ulimit -v`, which needs no privileges. A process that exceeds it aborts.

use std::fs;
use std::io::{self, Read};
use std::process::{Child, ChildStdout, Stdio};
use std::time::{Duration, Instant};

use rustix::process::Signal;

use crate::addresses::free_addresses;
use crate::child;
use crate::client::{Client, Value, request};
use crate::cluster::{Cluster, LONG_REQUESTS, STANDALONE, wait_until};
use crate::operator::run_with_status;

const PROGRAM: &str = env!("CARGO_BIN_EXE_leasekv-server");
const PAGE: &str = include_str!("../../../../docs/server/troubleshooting.md");
const MIB: usize = 1 << 20;
const LIMIT: &str = "ulimit -v 524288;";
/// How long writes wait for a backup before it is aborted.
const MAX_WAIT: Duration = Duration::from_secs(20);
const ENDLESS_SCRIPT: &str = "local all = {} for i = 1, 1e9 do all[i] = string.rep('x', 1000) .. i end";

pub(super) fn info_number(client: &mut Client, name: &str) -> usize {
    let info = client.submit(&["INFO"]).text();
    let value = info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
    value.and_then(|text| text.parse().ok()).unwrap_or_else(|| panic!("{name} is no number in {info}"))
}

fn limited(count: usize) -> Cluster {
    let mut cluster = Cluster::with_data(count, &[&[STANDALONE], LONG_REQUESTS].concat());
    restart_under(LIMIT, &mut cluster, &[]);
    assert_healthy(&cluster);
    cluster
}

fn restart_under(limit: &str, cluster: &mut Cluster, options: &[&str]) {
    let all = Vec::from_iter(cluster.running());
    all.iter().for_each(|position| cluster.kill(*position));
    cluster.set_shell_prelude(limit);
    all.iter().for_each(|position| cluster.restart_with(*position, options));
}

/// Checks that all members are ready and take writes. Nothing restarts a member that has aborted.
fn assert_healthy(cluster: &Cluster) {
    for position in cluster.running() {
        wait_until("the member is ready", || (info_number(&mut cluster.client(position), "ready") == 1).then_some(()));
        let write = || cluster.standalone_client(position).try_submit(&["DEL", "nothing"]).ok();
        wait_until("the member takes a write", || write().filter(|reply| *reply == Value::Integer(0)));
    }
}

fn patient(client: Client) -> Client {
    client.set_reply_timeout(Duration::from_secs(180));
    client
}

fn follower_client(cluster: &Cluster) -> Client {
    patient(cluster.standalone_client((cluster.leader() + 1) % 3))
}

/// Sends `line` for each number below `count`, which replaces `#`.
fn send_numbered(client: &mut Client, line: &str, count: usize) {
    let encode = |number: usize| request(&Vec::from_iter(line.replace('#', &number.to_string()).split(' ')));
    client.send(&Vec::from_iter((0..count).flat_map(encode))).expect("it is read");
}

fn pipeline(client: &mut Client, line: &str, count: usize) -> Vec<Value> {
    send_numbered(client, line, count);
    (0..count).map(|_| client.read().expect("a reply")).collect()
}

/// Runs `line` in a transaction, as often as [`send_numbered`] sends it.
fn transaction(client: &mut Client, line: &str, count: usize) -> Value {
    client.submit(&["MULTI"]);
    pipeline(client, line, count);
    client.submit(&["EXEC"])
}

/// Fills the keys `k0`, `k1` and so on with `count` strings of 16 MB.
fn store_strings(client: &mut Client, count: usize) {
    assert_eq!(pipeline(client, "SETRANGE k# 15999999 x", count), vec![Value::Integer(16_000_000); count]);
}

#[test]
fn the_keys_may_take_half_of_the_least_limit_unless_the_option_says_otherwise() {
    let mut cluster = Cluster::with_data(1, &[]);
    let [for_keys, of_machine] =
        ["maxmemory", "total_system_memory"].map(|name| info_number(&mut cluster.client(0), name));
    assert!((1..=of_machine / 2).contains(&for_keys), "{for_keys} of {of_machine}");
    for (limits, options, expected_mib) in [
        ("ulimit -v 614400; ulimit -d 524288;", &[][..], 256),
        ("ulimit -v 524288; ulimit -d 614400;", &[], 256),
        (LIMIT, &["--max-memory", "0"], 0),
        (LIMIT, &["--max-memory", "300mb"], 300),
    ] {
        restart_under(limits, &mut cluster, options);
        assert_eq!(info_number(&mut cluster.client(0), "maxmemory"), expected_mib * MIB, "{limits} {options:?}");
    }
    cluster.await_log(0, "the keys may take 256 MiB, which is half of the memory limit (--max-memory)");
    cluster.assert_works();
}

#[test]
fn the_default_for_the_keys_does_not_lower_the_buffers() {
    let cluster = limited(1);
    // The error for an overlong name has the value of `--max-buffers`.
    cluster.client(0).submit(&["SUBSCRIBE", &"x".repeat(5_000)]).assert_contains(&format!(" {} bytes", 256 * MIB));
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn without_a_limit_for_the_keys_writes_get_oom_when_the_process_is_full() {
    let mut cluster = limited(1);
    restart_under(LIMIT, &mut cluster, &["--max-memory", "0"]);
    assert_healthy(&cluster);
    let mut client = cluster.patient_client();
    let replies = Vec::from_iter((0..40).map(|number| client.submit_line(&format!("SETRANGE k{number} 15999999 x"))));
    replies[39].assert_starts_with("OOM");
    assert_healthy(&cluster);
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn repeated_requests_do_not_use_up_the_address_space() {
    const ROUNDS: usize = 1_000;
    let cluster = limited(1);
    let mapped_bytes = || {
        let status = fs::read_to_string(format!("/proc/{}/status", cluster.process_ids()[0])).expect("it runs");
        let kib = status.lines().find_map(|line| line.strip_prefix("VmSize:")?.strip_suffix("kB"));
        kib.and_then(|it| it.trim().parse::<usize>().ok()).expect("a size") << 10
    };
    let mut client = cluster.patient_client();
    client.submit_line("SETRANGE long 1200000 x");
    let mut repeat = |rounds| {
        for line in ["GETRANGE long 1 100000", "GETRANGE long 1 600000", "GET long"] {
            (0..rounds).for_each(|_| assert!(matches!(client.submit_line(line), Value::Bulk(_))));
        }
    };
    repeat(10);
    let before = mapped_bytes();
    repeat(ROUNDS);
    wait_until("the replies have left nothing", || (mapped_bytes() < before + 8 * MIB).then_some(()));
}

#[test]
fn a_member_with_peers_warns_of_a_limit_for_keys_that_the_machine_cannot_hold() {
    let mut cluster = Cluster::with_data(2, &["--max-memory", "1000000gb"]);
    cluster.await_log(0, "--max-memory is more than half of the memory limit");
    cluster.set_options(&[]);
    let earlier = cluster.log(0).matches("WARN").count();
    restart_under(LIMIT, &mut cluster, &[]);
    cluster.await_log(0, "the keys may take 256 MiB");
    let log = cluster.log(0);
    let warnings = Vec::from_iter(log.lines().filter(|line| line.contains("WARN")).skip(earlier));
    assert!(!warnings.iter().any(|line| line.contains("memory")), "the default is safe: {warnings:?}");
    cluster.assert_works();
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn with_more_keys_than_the_default_the_start_and_status_name_the_option() {
    let mut cluster = Cluster::with_data(1, &[STANDALONE]);
    store_strings(&mut cluster.patient_client(), 18);
    restart_under(LIMIT, &mut cluster, &[]);
    cluster.await_log(0, "set --max-memory higher, or to 0 for no limit");
    let status = run_with_status(child::command(PROGRAM).args(["status", "--at", &cluster.running_addresses()]), 1);
    assert!(status.contains("--max-memory"), "{status}");
    cluster.submit_with_retries(&["SET", "new", "1"]).assert_starts_with("OOM");

    restart_under(LIMIT, &mut cluster, &["--max-memory", "0"]);
    assert_eq!(cluster.submit_with_retries(&["SET", "new", "1"]), Value::ok());
    assert_healthy(&cluster);
}

#[test]
#[ignore = "slow"]
fn a_short_pipeline_of_long_values_gets_oom_and_the_members_restart() {
    let mut cluster = limited(3);
    for mut client in [cluster.patient_client(), follower_client(&cluster)] {
        let replies = pipeline(&mut client, "SETRANGE k# 15999999 x", 250);
        assert_eq!(replies[..16], vec![Value::Integer(16_000_000); 16]);
        // One write may cross the limit, but only while the process has ample room, which a snapshot delays.
        let refused = Vec::from_iter(replies.iter().filter(|reply| **reply != Value::Integer(16_000_000)));
        assert!(refused.len() >= 250 - 17, "{replies:?}");
        refused.iter().for_each(|reply| reply.assert_starts_with("OOM"));
    }
    assert_healthy(&cluster);
    restart_under(LIMIT, &mut cluster, &[]);
    assert_healthy(&cluster);
    assert_eq!(cluster.submit_with_retries(&["DEL", "k0", "k1"]), Value::Integer(2));
    assert_eq!(cluster.submit_with_retries(&["SET", "new", "1"]), Value::ok());
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn a_start_replays_long_values_into_the_memory_of_flushed_short_ones() {
    let mut cluster = Cluster::with_data(1, &[&[STANDALONE], LONG_REQUESTS].concat());
    let mut client = cluster.patient_client();
    for length in [8_000, 100_000] {
        assert_eq!(client.submit(&["FLUSHALL", "SYNC"]).text(), "OK");
        for part in 0..25 {
            pipeline(&mut client, &format!("SETRANGE k{part}-# {} x", length - 1), 10_000_000 / length);
        }
    }
    // This entry stores that the earlier ones are committed, so the start replays them.
    cluster.submit_with_retries(&["DEL", "k0-0"]);
    restart_under(LIMIT, &mut cluster, &[]);
    assert_healthy(&cluster);
    assert_eq!(cluster.submit_with_retries(&["DBSIZE"]), Value::Integer(2_499));
    assert_eq!(cluster.submit_with_retries(&["STRLEN", "k24-99"]), Value::Integer(100_000));
}

/// Only the leader can refuse a write, and its process may have more room than a follower's.
#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn a_follower_stores_long_values_in_the_memory_of_deleted_short_ones() {
    let mut cluster = Cluster::with_data(3, &[&[STANDALONE], LONG_REQUESTS].concat());
    let follower = (cluster.leader() + 1) % 3;
    cluster.kill(follower);
    cluster.set_shell_prelude(LIMIT);
    cluster.restart(follower);
    assert_healthy(&cluster);
    // The replies show that the follower has applied the writes.
    let mut client = patient(cluster.standalone_client(follower));
    for length in [8_000, 2_000_000] {
        let count = 10_000_000 / length;
        for part in 0..24 {
            let replies = pipeline(&mut client, &format!("SETRANGE k{part}-# {} x", length - 1), count);
            assert!(replies.iter().all(|reply| reply.integer() == length as i64));
        }
        if length == 8_000 {
            assert_eq!(client.submit(&["FLUSHALL", "SYNC"]).text(), "OK");
        }
    }
    // Its address space is now full, so it cannot forward long requests.
    let line = format!("SET long# {}", "x".repeat(4 * MIB));
    pipeline(&mut client, &line, 5).iter().for_each(|reply| reply.assert_contains("OOM the request needs more memory"));
    transaction(&mut client, &line, 1).assert_contains("OOM the request needs more memory");
    assert_eq!(cluster.leader_client().submit(&["SET", "long", &"x".repeat(4 * MIB)]).text(), "OK");
    assert_eq!(client.submit(&["STRLEN", "long"]).integer(), 4 << 20);
    assert_healthy(&cluster);
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn a_script_that_allocates_without_end_gets_oom_wherever_it_is_sent() {
    let mut cluster = limited(3);
    for mut client in [cluster.patient_client(), follower_client(&cluster)] {
        for command in ["EVAL", "EVAL_RO"] {
            client.submit(&[command, ENDLESS_SCRIPT, "0"]).assert_starts_with("OOM");
        }
    }
    // A learner sends the script to each new leader, also after its client has left.
    let learner = cluster.add(free_addresses(1)[0]);
    cluster.restart_with(learner, &["--learner", "--join", &cluster.running_addresses()]);
    assert_healthy(&cluster);
    cluster.standalone_client(learner).send(&request(&["EVAL", ENDLESS_SCRIPT, "0"])).expect("it is read");
    patient(cluster.standalone_client(learner)).submit(&["EVAL", ENDLESS_SCRIPT, "0"]).assert_starts_with("OOM");
    assert_healthy(&cluster);
    assert_eq!(cluster.submit_with_retries(&["EVAL", "return redis.call('SET', 'a', 1)", "0"]), Value::ok());
    // Under `ulimit`, long values cannot reuse the memory of those scripts.
    store_strings(&mut cluster.patient_client(), 14);
    assert_healthy(&cluster);
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn beside_many_keys_large_requests_get_oom_and_ordinary_ones_are_served() {
    let cluster = limited(1);
    let mut client = cluster.patient_client();
    store_strings(&mut client, 15);
    for script in [
        "return #string.rep('x', 3e8)",
        "local text = 'x' while true do text = text .. text end",
        "local text, all = string.rep('x', 1e6), {} for i = 1, 1000 do all[i] = text end return #cjson.encode(all)",
        "local text, all = string.rep('x', 1e6), {} for i = 1, 1000 do all[i] = text end return all",
        "for i = 1, 500 do redis.call('PUBLISH', 'news', string.rep('x', 1e6)) end",
        // The keys do not grow, but the old values are kept until the script ends.
        "for i = 0, 14 do redis.call('DEL', 'k' .. i) redis.call('SETRANGE', 'k' .. i, 15999999, 'y') end",
    ] {
        client.submit(&["EVAL", script, "0"]).assert_starts_with("OOM");
    }
    client.submit(&[&["MGET"][..], &["k0"; 15]].concat()).assert_starts_with("OOM");
    for line in ["GET k#", "SETBIT bits# 127999999 1", "RENAME k# other#", "COPY k# other#"] {
        transaction(&mut client, line, 15).assert_starts_with("OOM");
    }
    client.submit_line("RPUSH names 0 1 2 3 4 5 6 7 8 9 10 11 12 13 14");
    for line in ["SORT names GET k*", "SORT names GET k* STORE sorted"] {
        client.submit_line(line).assert_starts_with("OOM");
    }

    assert_eq!(client.submit_line("GETRANGE k14 -1 -1"), Value::bulk("x"));
    assert_eq!(client.submit_line("MGET k0 k1 k2").into_list().len(), 3);
    assert_eq!(client.submit(&["EVAL", "return #redis.call('GET', 'k0')", "0"]), Value::Integer(16_000_000));
    assert_eq!(client.submit(&["SET", "k0", &"x".repeat(16_000_000)]), Value::ok());
    assert_healthy(&cluster);
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn a_client_that_does_not_read_its_replies_waits_while_others_are_served() {
    let cluster = limited(1);
    let mut client = cluster.patient_client();
    store_strings(&mut client, 15);
    let mut reader = cluster.patient_client();
    send_numbered(&mut reader, "GETRANGE k0 0 999999", 1_000);
    wait_until("replies pile up", || (info_number(&mut client, "mem_clients_normal") > 8 * MIB).then_some(()));
    assert_eq!(client.submit_line("SET a 1"), Value::ok());
    for _ in 0..1_000 {
        reader.read().expect("a value, or the error for unread replies");
    }
    assert_healthy(&cluster);
}

#[test]
fn a_client_that_leaves_before_its_replies_frees_their_memory() {
    let cluster = Cluster::with_data(3, &[STANDALONE]);
    let leader = cluster.leader();
    let mut leaving = cluster.standalone_client(leader);
    leaving.submit_line("SETRANGE long 999999 x");
    (1..3).for_each(|step| cluster.freeze((leader + step) % 3));
    // The unread `PONG` makes the kernel reset the connection.
    leaving.send(b"PING\r\nSET a 1\r\nGET long\r\n").expect("it is read");
    let is_held = || info_number(&mut cluster.client(leader), "mem_clients_normal") > 900_000;
    wait_until("a reply is expected", || is_held().then_some(()));
    drop(leaving);
    wait_until("it is no longer expected", || (!is_held()).then_some(()));
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn many_clients_with_pipelines_of_reads_share_the_memory_that_is_left() {
    let cluster = limited(3);
    store_strings(&mut cluster.patient_client(), 15);
    for (position, bytes, count) in [(0, 10_000, 1_000), (1, 8_000_000, 2), (2, 500_000, 20)] {
        let mut readers = Vec::from_iter((0..30).map(|_| patient(cluster.standalone_client(position))));
        readers.iter_mut().for_each(|it| send_numbered(it, &format!("GETRANGE k0 1 {bytes}"), count));
        let mut client = cluster.client(position);
        wait_until("replies pile up", || (info_number(&mut client, "mem_clients_normal") > 8 * MIB).then_some(()));
        std::thread::scope(|threads| {
            for mut reader in readers {
                let is_whole = move |reply| matches!(reply, Value::Bulk(value) if value.len() == bytes);
                threads.spawn(move || assert!((0..count).all(|_| is_whole(reader.read().expect("a reply")))));
            }
        });
    }
    assert_healthy(&cluster);
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn a_pop_or_a_copy_of_a_whole_large_collection_gets_oom_and_smaller_pops_empty_it() {
    for (add, pop, others) in [
        ("RPUSH", "LPOP", &["LRANGE all 0 -1", "LMPOP 1 all LEFT COUNT 1000"][..]),
        ("SADD", "SPOP", &["SMEMBERS all", "SUNIONSTORE copy all", "SRANDMEMBER all -1000"]),
    ] {
        let cluster = limited(1);
        let mut client = cluster.patient_client();
        for number in 0..200 {
            client.submit(&[add, "all", &format!("{number:03}{}", "x".repeat(MIB))]).integer();
        }
        for line in others.iter().copied().chain([&*format!("{pop} all 1000")]) {
            client.submit_line(line).assert_starts_with("OOM");
        }
        for _ in 0..20 {
            assert_eq!(client.submit(&[pop, "all", "10"]).into_list().len(), 10);
        }
        assert_healthy(&cluster);
    }
}

#[test]
#[ignore = "slow"]
fn a_follower_that_has_missed_a_rewrite_of_all_keys_frees_its_own_and_returns() {
    let mut cluster = limited(3);
    let (mut client, follower) = (cluster.patient_client(), (cluster.leader() + 1) % 3);
    let mut write_all = |letter: &str| {
        let value = letter.repeat(20_000);
        for part in 0..120 {
            assert_eq!(pipeline(&mut client, &format!("SET k{part}-# {value}"), 100), vec![Value::ok(); 100]);
        }
    };
    write_all("a");
    wait_until("it has the keys", || cluster.standalone_client(follower).try_submit(&["GET", "k119-99"]).ok());
    cluster.kill(follower);
    write_all("b");
    cluster.restart(follower);
    cluster.await_log(follower, "freeing this member's keys");
    assert_healthy(&cluster);
    let mut reader = cluster.standalone_client(follower);
    assert_eq!(reader.submit_line("KEYS k*").into_list().len(), 12_000);
    assert_eq!(reader.submit_line("GETRANGE k0-0 0 2"), Value::bulk("bbb"));
}

fn begin_backup(cluster: &Cluster) -> (Child, ChildStdout) {
    let mut dump = child::command(PROGRAM);
    dump.args(["--dump", "--at", &cluster.running_addresses()]).stdout(Stdio::piped());
    let mut dump = dump.spawn().expect("the server's program");
    let mut backup = dump.stdout.take().expect("a pipe");
    backup.read_exact(&mut vec![0; MIB]).expect("the backup has begun");
    (dump, backup)
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn writes_that_would_copy_all_keys_wait_for_a_backup() {
    let cluster = limited(1);
    let mut client = cluster.patient_client();
    store_strings(&mut client, 15);
    let (mut dump, mut backup) = begin_backup(&cluster);

    let began = Instant::now();
    send_numbered(&mut client, "APPEND k# y", 15);
    io::copy(&mut backup, &mut io::sink()).expect("the rest of the backup");
    assert!(dump.wait().expect("a child").success() || began.elapsed() >= MAX_WAIT);
    for _ in 0..15 {
        assert_eq!(client.read().expect("a reply"), Value::Integer(16_000_001));
    }
    assert_healthy(&cluster);
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn a_backup_and_a_snapshot_that_keep_writes_waiting_are_aborted() {
    let mut cluster = limited(3);
    let (leader, mut client) = (cluster.leader(), cluster.patient_client());
    let follower = (leader + 1) % 3;
    cluster.kill(follower);
    store_strings(&mut client, 15);
    // The leader keeps less log than this.
    (0..100).for_each(|_| assert_eq!(client.submit(&["SET", "other", &"x".repeat(MIB)]), Value::ok()));
    cluster.restart(follower);
    cluster.await_log(leader, "sending a snapshot");
    cluster.signal(follower, Signal::STOP);
    let (mut dump, mut backup) = begin_backup(&cluster);

    let began = Instant::now();
    assert_eq!(pipeline(&mut client, "APPEND k# y", 15), vec![Value::Integer(16_000_001); 15]);
    assert!(began.elapsed() >= MAX_WAIT);
    cluster.await_log(leader, "aborting the snapshot");
    cluster.await_log(leader, "aborting backups");
    io::copy(&mut backup, &mut io::sink()).expect("the rest of the backup");
    assert!(!dump.wait().expect("a child").success());
    assert_eq!(client.submit_line("FLUSHALL"), Value::ok());
    cluster.signal(follower, Signal::CONT);
    assert_healthy(&cluster);
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn subscribers_and_monitors_that_do_not_read_cannot_use_up_the_memory() {
    for (listen, command, bytes, count) in
        [("SUBSCRIBE news", "PUBLISH", 10_000, 3_000), ("MONITOR", "EXISTS", 15 * MIB, 1)]
    {
        let cluster = limited(1);
        let mut client = cluster.patient_client();
        store_strings(&mut client, 15);
        let mut listeners = Vec::from_iter((0..20).map(|_| cluster.patient_client()));
        listeners.iter_mut().for_each(|listener| drop(listener.submit_line(listen)));
        let line = format!("{command} news {}", "\x01".repeat(bytes));
        for reply in pipeline(&mut client, &line, count) {
            assert!(!matches!(reply, Value::Error(_)), "{reply:?}");
        }
        assert_healthy(&cluster);
    }
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn an_endless_pipeline_behind_a_blocked_pop_closes_only_its_connection() {
    let cluster = limited(1);
    let mut client = cluster.patient_client();
    store_strings(&mut client, 16);
    client.send(&request(&["BLPOP", "empty", "0"])).expect("it is read");
    let write = request(&["SET", "other", &"x".repeat(MIB)]);
    assert!((0..300).any(|_| client.send(&write).is_err()));
    assert_healthy(&cluster);
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn tracked_keys_and_subscriptions_cannot_use_up_the_memory() {
    for command in ["EXISTS", "SUBSCRIBE"] {
        let cluster = limited(1);
        store_strings(&mut cluster.patient_client(), 16);
        let mut client = cluster.patient_client();
        client.submit_line("HELLO 3");
        assert_eq!(client.submit_line("CLIENT TRACKING ON"), Value::ok());
        let mut has_met_limit = false;
        for round in 0..640 {
            send_numbered(&mut client, &format!("{command} {round}:#:{}", "x".repeat(4_000)), 100);
            client.send(&request(&["PING"])).expect("it is read");
            let replies = std::iter::repeat_with(|| client.read().expect("a reply"));
            for reply in replies.take_while(|reply| *reply != Value::Simple("PONG".into())) {
                has_met_limit |= match &reply {
                    Value::List(parts) => parts[0] == Value::bulk("invalidate"),
                    Value::Error(text) => text.starts_with("OOM"),
                    _ => false,
                };
            }
        }
        assert!(has_met_limit, "{command}");
        assert_healthy(&cluster);
    }
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn the_manual_leads_out_of_a_log_that_needs_more_memory_than_the_members_have() {
    const SMALL_LIMIT: &str = "ulimit -d 262144;";
    let mut cluster = Cluster::with_data(3, &[STANDALONE]);
    pipeline(&mut cluster.patient_client(), "SETRANGE big:# 15999999 x", 18);
    cluster.submit_with_retries(&["SET", "later", "kept"]);
    (0..3).for_each(|position| cluster.await_value(position, "later", "kept"));
    // The next entries store that the earlier ones are committed.
    cluster.assert_works();
    (0..3).for_each(|position| cluster.kill(position));
    cluster.set_shell_prelude(SMALL_LIMIT);
    let replay = format!("{SMALL_LIMIT} exec {PROGRAM} --dump --data {}", cluster.data_dir(0).display());
    let replay = child::command("sh").args(["-c", &replay]).output().expect("a shell");
    assert_eq!(replay.status.code(), None, "replaying the log aborts");

    let commands =
        PAGE.split("```").find_map(|block| block.strip_prefix("sh").filter(|it| it.contains("--skip-entry")));
    let commands = (commands.expect("the manual has them").replace("leasekv-server", PROGRAM))
        .replace("--config /etc/leasekv/server.conf", &format!("--data {}", cluster.data_dir(0).display()));
    run_with_status(child::command("sh").args(["-ec", &format!("{SMALL_LIMIT}{commands}")]), 0);
    cluster.restart(0);
    for position in 1..3 {
        fs::remove_dir_all(cluster.data_dir(position)).expect("a directory");
        cluster.restart(position);
    }
    cluster.assert_works();
    assert_healthy(&cluster);
    (0..3).for_each(|position| cluster.await_value(position, "later", "kept"));
    assert_eq!(cluster.submit_with_retries(&["EXISTS", "big:0", "big:17"]), Value::Integer(0));
}
