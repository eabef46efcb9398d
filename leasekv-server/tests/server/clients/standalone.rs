//! Tests of the standalone port, at which every member looks like one ordinary Redis.

use std::fs;
use std::net::TcpStream;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::thread;
use std::time::Duration;

use rustix::process::Signal;

use crate::addresses::free_addresses;
use crate::child;
use crate::client::{Client, Value, assert_matches, request, shortened};
use crate::cluster::{Cluster, STANDALONE, Transport, await_reply, await_text, wait_until, with_and_without_tls};

with_and_without_tls!(a_pipeline_at_a_follower_runs_in_order);

fn start() -> Cluster {
    Cluster::with_data(3, &[STANDALONE])
}

fn list(words: &[&str]) -> Value {
    Value::List(words.iter().map(|word| Value::bulk(word)).collect())
}

fn message(text: &str) -> Value {
    list(&["message", "news", text])
}

fn subscriber(cluster: &Cluster, position: usize) -> Client {
    let mut client = cluster.standalone_client(position);
    client.submit(&["SUBSCRIBE", "news"]);
    client
}

/// Sends `BLPOP`, and waits until `count` clients are blocked at the member.
fn block(cluster: &Cluster, position: usize, client: &mut Client, count: usize) {
    client.send(&request(&["BLPOP", "jobs", "0"])).expect("it is open");
    let (mut observer, line) = (cluster.client(position), format!("blocked_clients:{count}\r"));
    await_text("the client is blocked", || observer.submit(&["INFO", "clients"]), &line);
}

#[test]
fn every_member_is_a_master_that_is_no_cluster_and_no_sentinel() {
    let mut cluster = start();
    let (learner, first) = (cluster.add(free_addresses(1)[0]), cluster.address(0).to_string());
    cluster.restart_with(learner, &["--learner", "--join", &first]);
    for position in 0..=learner {
        let mut client = cluster.standalone_client(position);
        let (info, port) = (client.submit(&["INFO"]).text(), cluster.standalone_address(position).port());
        for line in ["redis_mode:standalone", "role:master", "cluster_enabled:0", &format!("tcp_port:{port}")] {
            assert!(info.lines().any(|it| it == line), "{line}: {info}");
        }
        assert_matches!(client.submit(&["ROLE"]), Value::List(role) if role[0] == Value::bulk("master"));
        assert_matches!(client.submit(&["HELLO"]), Value::List(all) if all.contains(&Value::bulk("standalone")));
        assert_eq!(client.submit(&["CONFIG", "GET", "cluster-enabled"]), list(&["cluster-enabled", "no"]));
        client.submit(&["CLUSTER", "SLOTS"]).assert_contains("cluster support disabled");
        client.submit(&["SENTINEL", "MASTERS"]).assert_contains("unknown command");
        assert_eq!(client.submit(&["SELECT", "15"]), Value::ok());
        assert_eq!(client.submit(&["INCR", "visits"]), Value::Integer(position as i64 + 1));
    }
}

#[test]
fn operators_and_members_are_sent_to_the_other_port() {
    let cluster = Cluster::start(1, &[STANDALONE]);
    let mut client = cluster.standalone_client(0);
    for words in [&["SHUTDOWN"][..], &["LEASEKV.MEMBER", "REMOVE", "1"], &["LEASEKV.DUMP", "FULL", "1000"]] {
        client.submit(words).assert_contains("use the address of --listen");
    }
    let address = cluster.standalone_address(0).to_string();
    let tool = child::command(env!("CARGO_BIN_EXE_leasekv-server")).args(["member", "list", "--at", &address]).output();
    assert!(String::from_utf8_lossy(&tool.expect("it runs").stderr).contains("--listen"));
    let mut member = Client::connect(cluster.standalone_address(0)).expect("it listens");
    member.send(b"\0leasekv\x01\0\0\0").expect("it is open");
    let mut refusal = Vec::new();
    std::io::Read::read_to_end(member.stream(), &mut refusal).expect("it is closed");
    assert!(String::from_utf8_lossy(&refusal).contains("members must use the --listen port"));
}

fn a_pipeline_at_a_follower_runs_in_order(transport: Transport) {
    let cluster = Cluster::start_over(transport, 3, &[STANDALONE]);
    let mut client = cluster.standalone_client((cluster.leader() + 1) % 3);
    let script = "return redis.call('INCR', 'n')";
    let sha1 = client.submit(&["SCRIPT", "LOAD", script]).text();
    let (mut pipeline, mut expected) = (Vec::new(), Vec::new());
    let mut add = |words: &[&str], reply: Value| {
        pipeline.extend(request(words));
        expected.push(reply);
    };
    add(&["GET", "n"], Value::Null);
    for round in 0..200 {
        let n = 3 * round;
        add(&["INCR", "n"], Value::Integer(n + 1));
        add(&["GET", "n"], Value::bulk(&(n + 1).to_string()));
        add(&["EVALSHA", &sha1, "0"], Value::Integer(n + 2));
        add(&["WATCH", "n"], Value::ok());
        add(&["MULTI"], Value::ok());
        add(&["INCR", "n"], Value::Simple("QUEUED".to_owned()));
        add(&["EXEC"], Value::List(vec![Value::Integer(n + 3)]));
        if round % 20 == 0 {
            add(&["EVAL_RO", "return redis.call('GET', 'n')", "0"], Value::bulk(&(n + 3).to_string()));
        }
    }
    let large = "x".repeat(3 << 20);
    add(&["SET", "large", &large], Value::ok());
    add(&["EVAL", "return redis.call('GETDEL', 'large')", "0"], Value::bulk(&large));
    add(&["EXISTS", "large"], Value::Integer(0));
    client.send(&pipeline).expect("it is open");
    for (number, expected) in expected.into_iter().enumerate() {
        let reply = client.read().expect("a reply");
        assert!(reply == expected, "reply {number}: {}", shortened(&reply));
    }
}

#[test]
fn a_read_sees_every_acknowledged_write_and_expiry_at_any_member() {
    let cluster = start();
    let mut clients = [0, 1, 2].map(|position| cluster.standalone_client(position));
    for round in 0..60 {
        let value = round.to_string();
        assert_eq!(clients[round % 3].submit(&["SET", "key", &value]), Value::ok());
        assert_eq!(clients[(round + 1 + round / 30) % 3].submit(&["GET", "key"]), Value::bulk(&value));
    }
    for position in 0..3 {
        clients[0].submit(&["SET", "brief", "x", "PX", "20"]);
        thread::sleep(std::time::Duration::from_millis(40));
        assert_eq!(clients[position].submit(&["GET", "brief"]), Value::Null);
    }
    clients[1].submit(&["WATCH", "key"]);
    clients[2].submit(&["SET", "key", "changed"]);
    clients[1].submit(&["MULTI"]);
    clients[1].submit(&["DEL", "key"]);
    assert_eq!(clients[1].submit(&["EXEC"]), Value::Null);
}

#[test]
fn a_follower_serves_a_long_pipeline_of_large_values_that_it_has_not_seen_yet() {
    let cluster = Cluster::with_data(3, &[STANDALONE, "--max-buffers", "16mb"]);
    let (leader, value) = (cluster.leader(), "x".repeat(1 << 20));
    let mut reader = cluster.standalone_client((leader + 1) % 3);
    let mut writer = cluster.standalone_client(leader);
    cluster.signal((leader + 1) % 3, Signal::STOP);
    assert_eq!(writer.submit(&["SET", "large", &value]), Value::ok());
    reader.send(&request(&["GET", "large"]).repeat(200)).expect("it is open");
    cluster.signal((leader + 1) % 3, Signal::CONT);
    (0..200).for_each(|_| assert_matches!(reader.read(), Ok(reply) if *reply == Value::bulk(&value)));
}

#[test]
fn a_script_that_has_only_read_at_a_follower_is_known_there() {
    let cluster = start();
    let mut client = cluster.standalone_client((cluster.leader() + 1) % 3);
    assert_eq!(client.submit(&["EVAL_RO", "return 1", "0"]), Value::Integer(1));
    assert_eq!(client.submit(&["EVALSHA", "e0e1f9fabfc9d4800c877a703b823ac0578ff8db", "0"]), Value::Integer(1));
}

#[test]
fn subscribers_at_all_members_are_counted_and_get_only_later_messages() {
    let cluster = start();
    let mut publisher = cluster.standalone_client(0);
    let subscribe = |position| {
        publisher.submit(&["PUBLISH", "news", "old"]);
        let mut client = subscriber(&cluster, position);
        publisher.submit(&["PUBLISH", "news", "new"]);
        assert_eq!(client.read().expect("a message"), message("new"));
        client
    };
    let subscribers = [0, 1, 2].map(subscribe);
    let mut watcher = cluster.standalone_client(2);
    watcher.submit(&["PSUBSCRIBE", "n*"]);
    await_reply("all are counted", || publisher.submit(&["PUBLISH", "news", "x"]), &Value::Integer(4));
    assert_eq!(publisher.submit(&["EVAL", "return redis.call('PUBLISH', 'news', 'x')", "0"]), Value::Integer(4));
    let counted = |count| Value::List(vec![Value::bulk("news"), Value::Integer(count)]);
    assert_eq!(publisher.submit(&["PUBSUB", "NUMSUB", "news"]), counted(3));
    assert_eq!(publisher.submit(&["PUBSUB", "NUMPAT"]), Value::Integer(1));
    assert_eq!(cluster.client(0).submit(&["PUBSUB", "NUMSUB", "news"]), counted(1));
    drop(subscribers);
    await_reply("they are gone", || publisher.submit(&["PUBSUB", "CHANNELS"]), &list(&[]));
}

#[test]
fn blocked_clients_at_different_members_all_get_elements() {
    let cluster = start();
    let mut producer = cluster.standalone_client(cluster.leader());
    let served = [0, 1, 2].map(|_| AtomicUsize::new(0));
    let total = || served.iter().map(|count| count.load(SeqCst)).sum::<usize>();
    let mut observers = [0, 1, 2].map(|position| cluster.client(position));
    thread::scope(|scope| {
        for (position, count) in served.iter().enumerate() {
            let mut client = cluster.standalone_client(position);
            scope.spawn(move || {
                while client.submit(&["BLPOP", "jobs", "0"]) == list(&["jobs", "job"]) {
                    count.fetch_add(1, SeqCst);
                }
            });
        }
        for pushed in 1..=30 {
            let is_blocked = |it: &mut Client| it.submit(&["INFO", "clients"]).text().contains("blocked_clients:1");
            wait_until("all are blocked", || observers.iter_mut().all(is_blocked).then_some(()));
            producer.submit(&["RPUSH", "jobs", "job"]);
            wait_until("the job is taken", || (total() == pushed).then_some(()));
        }
        producer.submit(&["RPUSH", "jobs", "end", "end", "end"]);
    });
    assert!(served.iter().all(|count| count.load(SeqCst) >= 4), "{served:?}");
}

/// Lets `fail` act on the leader, while clients at the members `offsets` behind it write, wait and listen. They must get
/// each reply and message exactly once.
fn check_failover(cluster: &mut Cluster, offsets: &[usize], fail: impl FnOnce(&mut Cluster, usize, &dyn Fn())) {
    let leader = cluster.leader();
    let positions: Vec<usize> = offsets.iter().map(|offset| (leader + offset) % 3).collect();
    let idle = positions.iter().map(|&position| {
        let mut blocked = cluster.standalone_client(position);
        block(cluster, position, &mut blocked, 1);
        // Sentinel's announcements of the failover must not appear.
        let mut subscriber = subscriber(cluster, position);
        subscriber.submit(&["SUBSCRIBE", "+switch-master"]);
        (blocked, subscriber)
    });
    let idle: Vec<(Client, Client)> = idle.collect();
    let (is_over, rounds) = (AtomicBool::new(false), AtomicUsize::new(0));
    thread::scope(|scope| {
        let writers = positions.iter().map(|&position| {
            let (mut client, key) = (cluster.standalone_client(position), format!("n{position}"));
            let (is_over, rounds) = (&is_over, &rounds);
            scope.spawn(move || {
                for n in (0..).step_by(2).take_while(|_| !is_over.load(SeqCst)) {
                    let script = "redis.call('PUBLISH', 'news', KEYS[1]) return redis.call('INCR', KEYS[1])";
                    let both = [request(&["INCR", &key]), request(&["EVAL", script, "1", &key])];
                    client.send(&both.concat()).expect("it stays open");
                    let replies = [(); 2].map(|()| client.read().expect("it stays open"));
                    assert_eq!(replies, [Value::Integer(n + 1), Value::Integer(n + 2)]);
                    rounds.fetch_add(1, SeqCst);
                }
            })
        });
        let writers: Vec<_> = writers.collect();
        let await_writes = || {
            let enough = rounds.load(SeqCst) + 30;
            let has_failed = || writers.iter().any(|writer| writer.is_finished());
            wait_until("writes go on", || (rounds.load(SeqCst) >= enough || has_failed()).then_some(()));
        };
        // Stop the writers also if a wait panics.
        let _stop = Stop(&is_over);
        await_writes();
        fail(cluster, leader, &await_writes);
        await_writes();
    });
    let mut client = cluster.standalone_client(positions[0]);
    client.submit(&["PUBLISH", "news", "end"]);
    client.submit(&["RPUSH", "jobs", "job", "job", "job"]);
    for (mut blocked, mut subscriber) in idle {
        assert_eq!(blocked.read().expect("it stays open"), list(&["jobs", "job"]));
        let messages = std::iter::repeat_with(|| subscriber.read().expect("it stays open"));
        assert_eq!(messages.take_while(|it| *it != message("end")).count(), rounds.load(SeqCst));
    }
}

struct Stop<'a>(&'a AtomicBool);

impl Drop for Stop<'_> {
    fn drop(&mut self) {
        self.0.store(true, SeqCst);
    }
}

#[test]
fn clients_of_the_followers_do_not_notice_that_the_leader_is_killed() {
    check_failover(&mut start(), &[1, 2], |cluster, leader, _| cluster.kill(leader));
}

#[test]
fn clients_of_the_followers_do_not_notice_that_the_leader_is_frozen_and_deposed() {
    check_failover(&mut start(), &[1, 2], |cluster, leader, await_writes| {
        cluster.signal(leader, Signal::STOP);
        await_writes();
        cluster.signal(leader, Signal::CONT);
    });
}

#[test]
fn clients_of_all_members_do_not_notice_that_the_leader_is_briefly_frozen() {
    check_failover(&mut start(), &[0, 1, 2], |cluster, leader, _| {
        cluster.signal(leader, Signal::STOP);
        // This is usually enough for an election. Waiting for one could make the freeze a long one.
        thread::sleep(Duration::from_millis(1_500));
        cluster.signal(leader, Signal::CONT);
    });
}

#[test]
fn a_follower_that_is_stopped_answers_every_write_that_takes_effect() {
    let mut cluster = start();
    let follower = (cluster.leader() + 1) % 3;
    let (mut client, answered) = (cluster.standalone_client(follower), AtomicUsize::new(0));
    thread::scope(|scope| {
        scope.spawn(|| {
            while client.try_submit(&["INCR", "n"]).is_ok() {
                answered.fetch_add(1, SeqCst);
            }
        });
        wait_until("it writes", || (answered.load(SeqCst) > 20).then_some(()));
        assert!(cluster.terminate(follower).success());
    });
    assert_eq!(cluster.submit_with_retries(&["GET", "n"]).text(), answered.load(SeqCst).to_string());
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn a_member_without_a_leader_closes_its_port_until_it_has_one() {
    let mut cluster = start();
    let [mut idle, mut writer] = [(); 2].map(|()| cluster.standalone_client(0));
    let mut subscriber = subscriber(&cluster, 0);
    cluster.kill(1);
    cluster.kill(2);
    writer.send(&request(&["SET", "key", "x"])).expect("it is open");
    assert!(idle.is_closed() && writer.is_closed() && subscriber.is_closed());
    wait_until("connections are refused", || TcpStream::connect(cluster.standalone_address(0)).err());
    cluster.restart(1);
    assert_eq!(cluster.standalone_client(0).submit(&["SET", "key", "y"]), Value::ok());
}

#[test]
fn the_port_takes_one_password_of_its_own_and_reloads_it() {
    let directory = tempfile::tempdir().expect("a directory");
    let [members, own] = ["members", "own"].map(|name| directory.path().join(name).display().to_string());
    fs::write(&members, "members\n").expect("a file");
    fs::write(&own, "old\n").expect("a file");
    let cluster = Cluster::start(1, &[STANDALONE, "--password-file", &members, "--standalone-password-file", &own]);
    let accepted =
        || ["members", "old", "new"].map(|it| cluster.standalone_client(0).submit(&["AUTH", it]) == Value::ok());
    let reload = |text: &str, count: usize| {
        fs::write(&own, text).expect("a file");
        cluster.signal(0, Signal::HUP);
        wait_until("it is read", || (cluster.log(0).matches("--listen-standalone:").count() >= count).then_some(()));
    };
    let mut client = cluster.standalone_client(0);
    client.submit(&["GET", "key"]).assert_starts_with("NOAUTH");
    assert_eq!(client.submit(&["AUTH", "old"]), Value::ok());
    cluster.client(0).submit(&["AUTH", "old"]).assert_starts_with("WRONGPASS");
    assert_eq!(accepted(), [false, true, false]);
    reload("\u{feff}old\r\n\r\nnew", 1);
    assert_eq!(accepted(), [false, true, false]);
    reload("\u{feff}\r\nnew\r\n", 2);
    assert_eq!(accepted(), [false, false, true]);
    reload("", 3);
    assert_eq!(accepted(), [false, false, true]);
    assert_eq!(client.submit(&["GET", "key"]), Value::Null);
}

#[test]
fn without_a_password_the_port_is_not_opened_to_other_machines() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut command = child::command(env!("CARGO_BIN_EXE_leasekv-server"));
    command.args([STANDALONE, "0.0.0.0:6380", "--data"]).arg(directory.path());
    let output = command.output().expect("it runs");
    assert_eq!(output.status.code(), Some(2));
    assert!(
        String::from_utf8_lossy(&output.stderr).contains("--listen-standalone 0.0.0.0:6380: this address is not local")
    );
}
