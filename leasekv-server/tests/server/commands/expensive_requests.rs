//! Tests of requests that take far more time or memory than their size shows. None of them may harm the cluster.

use crate::client::{Client, Value, assert_matches, request};
use crate::cluster::{Cluster, LONG_REQUESTS, await_reply, await_text, wait_until};

/// Starts three members with `--max-memory 50mb`, whose processes cannot allocate more than 300 MB.
fn small_cluster(options: &[&str]) -> Cluster {
    limited_cluster(300_000, options)
}

fn limited_cluster(limit_kib: usize, options: &[&str]) -> Cluster {
    let mut cluster = Cluster::start(3, &[&["--max-memory", "50mb"], LONG_REQUESTS, options].concat());
    cluster.set_shell_prelude(&format!("ulimit -d {limit_kib}; "));
    restart_all(&mut cluster);
    // During the format upgrade of a new cluster, a pipeline waits at its first read, and other clients overtake it.
    (0..3).for_each(|position| cluster.await_latest_format(position));
    assert_eq!(cluster.submit_with_retries(&["DEL", "nothing"]), Value::Integer(0));
    cluster
}

fn restart_all(cluster: &mut Cluster) {
    (0..3).for_each(|position| cluster.kill(position));
    (0..3).for_each(|position| cluster.restart(position));
    // A member that has not heard of the first leader may replace it at once.
    wait_until("all members are ready", || {
        let is_ready = |position| {
            cluster.log(position).rsplit("] restarting in ").next().is_some_and(|it| it.contains("] ready: "))
        };
        (0..3).all(is_ready).then_some(())
    });
}

/// Sends requests at once, and returns all replies.
fn pipeline(client: &mut Client, requests: &[Vec<String>]) -> Vec<Value> {
    let encoded = |words: &Vec<String>| request(&words.iter().map(String::as_str).collect::<Vec<_>>());
    let bytes: Vec<u8> = requests.iter().flat_map(encoded).collect();
    client.send(&bytes).expect("it is read");
    requests.iter().map(|_| client.read().expect("a reply")).collect()
}

/// The requests `template` with each `#` replaced by the numbers below `count`.
fn numbered(template: &str, count: usize) -> Vec<Vec<String>> {
    let words = |number: usize| template.replace('#', &number.to_string()).split(' ').map(str::to_owned).collect();
    (0..count).map(words).collect()
}

/// Runs commands as a transaction, and returns the reply to `EXEC`.
fn transaction(client: &mut Client, commands: Vec<Vec<String>>) -> Value {
    let requests = [numbered("MULTI", 1), commands, numbered("EXEC", 1)].concat();
    pipeline(client, &requests).pop().expect("a reply")
}

#[track_caller]
fn assert_error(reply: &Value, code: &str, option: &str) {
    assert_matches!(*reply, Value::Error(text) if text.starts_with(code) && text.contains(option));
}

/// Waits until every member gives `expected` as its reply to a read.
#[track_caller]
fn await_everywhere(cluster: &Cluster, words: &[&str], expected: &Value) {
    for position in 0..3 {
        let mut client = cluster.client(position);
        client.submit(&["READONLY"]);
        await_reply("the member has caught up", || client.submit(words), expected);
    }
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn requests_that_need_too_much_memory_change_nothing_and_end_no_member() {
    let mut cluster = small_cluster(&[]);
    let mut client = cluster.patient_client();
    client.submit(&["SET", "value", &"x".repeat(8_000_000)]);
    for script in [
        "for i = 1, 100 do redis.call('SETRANGE', 'k' .. i, 16000000, 'x') end",
        "local v = redis.call('GET', 'value') for i = 1, 100 do redis.call('SET', 'k', v) end",
        "redis.call('SET', 'k', 1) local all = {} for i = 1, 100 do all[i] = redis.call('GET', 'value') .. i end",
    ] {
        assert_error(&client.submit(&["EVAL", script, "0"]), "OOM", "--max-memory");
    }
    for commands in [numbered("SETRANGE k# 16000000 x", 100), numbered("GET value", 100)] {
        assert_error(&transaction(&mut client, commands), "OOM", "--max-memory");
    }
    assert_error(&client.submit(&[&["MGET"][..], &["value"; 30]].concat()), "OOM", "--max-memory");
    await_everywhere(&cluster, &["DBSIZE"], &Value::Integer(1));

    let replies = pipeline(&mut client, &numbered("SETRANGE k# 16000000 x", 30));
    let stored = replies.iter().filter(|it| matches!(it, Value::Integer(_))).count();
    assert_eq!(stored, 3, "the third one takes the keys beyond the limit");
    restart_all(&mut cluster);
    await_everywhere(&cluster, &["DBSIZE"], &Value::Integer(4));
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn an_outcome_of_many_entries_reaches_all_members_and_survives_restarts() {
    const MOVE_DUE_JOBS: &str = "local due = redis.call('zrangebyscore', 'delayed', '-inf', '+inf') \
        redis.call('zremrangebyrank', 'delayed', 0, #due - 1) \
        for i = 1, #due, 100 do redis.call('rpush', 'queue', unpack(due, i, math.min(i + 99, #due))) end \
        return #due";
    let mut cluster = Cluster::start(3, &[&["--max-outcome", "30mb"], LONG_REQUESTS].concat());
    let mut client = cluster.patient_client();
    let job = format!("ZADD delayed # #{}#", "j".repeat(20_000));
    pipeline(&mut client, &numbered(&job, 1_000));
    assert_eq!(client.submit(&["EVAL", MOVE_DUE_JOBS, "0"]), Value::Integer(1_000));
    let double = "for i = 0, 1999 do redis.call('rpush', 'queue', redis.call('lindex', 'queue', i)) end";
    assert_error(&client.submit(&["EVAL", double, "0"]), "ERR", "--max-outcome");
    restart_all(&mut cluster);
    await_everywhere(&cluster, &["LLEN", "queue"], &Value::Integer(1_000));
    await_everywhere(&cluster, &["EXISTS", "delayed"], &Value::Integer(0));
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn replies_that_are_far_longer_than_expected_end_only_their_connection() {
    let cluster = small_cluster(&["--max-buffers", "4mb"]);
    let grow = request(&["EVAL", "redis.call('SETRANGE', KEYS[1] .. '!', 4000000, 'x')", "1", "k"]);
    let produce = request(&["EVAL", "return string.rep('x', 4000000)", "0"]);
    // The last write forces the reads before it to run.
    for pipeline in [[grow.clone(), request(&["GET", "k!"]).repeat(200), grow].concat(), produce.repeat(200)] {
        let mut client = cluster.leader_client();
        client.send(&pipeline).expect("it is read");
        // This write follows the pipeline in the log, so all of its replies exist before any is read.
        assert_eq!(cluster.submit_with_retries(&["SET", "other", "1"]), Value::ok());
        let replies = std::iter::from_fn(|| client.read().ok()).take(200).count();
        assert!(replies < 200, "{replies}");
    }
    await_everywhere(&cluster, &["DBSIZE"], &Value::Integer(2));
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn many_clients_that_read_a_large_value_take_turns() {
    let cluster = small_cluster(&[]);
    let length = cluster.submit_with_retries(&["SETRANGE", "k", "15999999", "x"]);
    assert_eq!(length, Value::Integer(16_000_000));
    for command in ["GET", "GETEX"] {
        let mut clients: Vec<Client> = (0..30).map(|_| cluster.leader_client()).collect();
        for client in &mut clients {
            client.send(&request(&[command, "k"])).expect("it is read");
        }
        std::thread::scope(|scope| {
            for client in &mut clients {
                scope.spawn(|| {
                    let value = client.read().expect("a reply");
                    assert_matches!(value, Value::Bulk(bytes) if bytes.len() == 16_000_000);
                });
            }
        });
    }
}

#[test]
fn a_large_entry_for_many_blocked_readers_ends_no_member() {
    let cluster = small_cluster(&[]);
    let mut writer = cluster.patient_client();
    let mut readers: Vec<Client> = (0..100).map(|_| cluster.leader_client()).collect();
    for reader in &mut readers {
        let read = request(&["XREAD", "BLOCK", "0", "STREAMS", "s", "0"]);
        reader.send(&read).expect("it is read");
    }
    await_text("all readers are blocked", || writer.submit(&["INFO", "clients"]), "blocked_clients:100");
    writer.submit(&["XADD", "s", "*", "field", &"x".repeat(8 << 20)]);
    assert_eq!(writer.submit(&["XLEN", "s"]), Value::Integer(1));
}

#[test]
fn a_transaction_that_reaches_a_limit_selects_no_database() {
    let cluster = small_cluster(&[]);
    let mut client = cluster.patient_client();
    assert_eq!(client.submit(&["SET", "here", "1"]), Value::ok());
    let commands = [numbered("SELECT 1", 1), numbered("SETRANGE k# 16000000 x", 20)];
    assert_error(&transaction(&mut client, commands.concat()), "OOM", "--max-memory");
    assert_eq!(client.submit(&["EXISTS", "here"]), Value::Integer(1));
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn many_short_elements_reach_the_limit_before_the_process_does() {
    let cluster = small_cluster(&[]);
    let mut client = cluster.patient_client();
    let fill = "for i = 1, 20000 do redis.call('ZADD', 'z', i, 'm' .. i) end";
    client.submit(&["EVAL", fill, "0"]);
    let reply = transaction(&mut client, numbered("ZUNIONSTORE k# 1 z", 300));
    assert_error(&reply, "OOM", "--max-memory");
    await_everywhere(&cluster, &["DBSIZE"], &Value::Integer(1));
}

#[cfg(target_os = "linux")]
#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn large_outcomes_in_a_pipeline_do_not_add_up() {
    // The limit also counts mapped memory that is not in use, so it is the manual's worst case.
    let cluster = limited_cluster(600_000, &[]);
    let script = "local s = string.rep('x', 1000000) for i = 1, 140 do redis.call('SET', 'k', s) end return 1";
    let requests = vec![["EVAL", script, "0"].map(str::to_owned).to_vec(); 2];
    assert_eq!(pipeline(&mut cluster.patient_client(), &requests), [Value::Integer(1), Value::Integer(1)]);
    for process in cluster.process_ids() {
        let status = std::fs::read_to_string(format!("/proc/{process}/status")).expect("it runs");
        let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:")?.strip_suffix("kB"));
        let peak_kib: usize = peak.expect("a peak").trim().parse().expect("a number");
        assert!(peak_kib * 1024 < 2 * 140_000_000, "{peak_kib} KiB are resident");
    }
}
