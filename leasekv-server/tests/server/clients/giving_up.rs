//! Tests of clients that time out and close their connections while their requests wait.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::thread::sleep;
use std::time::Duration;

use rustix::net::sockopt::set_socket_linger;
use rustix::process::Signal;

use crate::client::{Client, Value, request};
use crate::cluster::{Cluster, STANDALONE, Transport, await_reply, await_text, with_and_without_tls};

/// Well over the manual's 50 ms, within which a client may half-close and still get its reply.
const CLIENT_TIMEOUT: Duration = Duration::from_millis(200);

/// Well over the manual's second, after which a client that closes may retry.
const LONG_TIMEOUT: Duration = Duration::from_millis(1_500);

with_and_without_tls!(a_pop_whose_client_has_timed_out_returns_its_element_although_memory_is_full);

/// Sends a request, times out, and closes the sending side.
fn give_up(mut client: Client, words: &[&str]) -> Client {
    client.send(&request(words)).expect("it is open");
    sleep(CLIENT_TIMEOUT);
    let (client, socket) = client.split();
    socket.shutdown_write();
    client
}

fn rest_of(mut client: Client) -> String {
    let mut text = String::new();
    // The connection may end with a reset.
    let _ = client.stream().read_to_string(&mut text);
    text
}

fn a_pop_whose_client_has_timed_out_returns_its_element_although_memory_is_full(transport: Transport) {
    let cluster = Cluster::start_over(transport, 3, &[STANDALONE, "--max-memory", "1000000"]);
    (0..3).for_each(|position| cluster.await_latest_format(position));
    cluster.submit_with_retries(&["RPUSH", "jobs", "a", "b"]);
    cluster.submit_with_retries(&["SETRANGE", "filler", "900000", "x"]);
    cluster.submit_with_retries(&["SET", "more", &"x".repeat(200_000)]);
    cluster.submit_with_retries(&["RPUSH", "jobs", "c"]).assert_starts_with("OOM");
    for is_standalone in [false, true] {
        let leader = cluster.leader();
        let worker = if is_standalone { cluster.standalone_client(leader) } else { cluster.client(leader) };
        let followers = [1, 2].map(|step| (leader + step) % 3);
        followers.iter().for_each(|position| cluster.freeze(*position));
        let worker = give_up(worker, &["BLPOP", "jobs", "0"]);
        followers.iter().for_each(|position| cluster.signal(*position, Signal::CONT));
        assert!(!rest_of(worker).contains("jobs"));
        let jobs = Value::List(vec![Value::bulk("a"), Value::bulk("b")]);
        await_reply("the job is back", || cluster.submit_with_retries(&["LRANGE", "jobs", "0", "-1"]), &jobs);
    }
}

/// The member finds the request and the end of the connection together, as after a half-close.
#[cfg(target_os = "linux")]
#[test]
fn a_pop_whose_client_has_timed_out_while_its_member_was_frozen_takes_nothing_for_good() {
    let cluster = Cluster::with_data(3, &[STANDALONE]);
    cluster.submit_with_retries(&["RPUSH", "jobs", "a"]);
    for position in 0..3 {
        let mut worker = cluster.standalone_client(position);
        await_reply("the job is there", || worker.submit(&["LLEN", "jobs"]), &Value::Integer(1));
        cluster.freeze(position);
        let worker = give_up(worker, &["BLPOP", "jobs", "0"]);
        cluster.signal(position, Signal::CONT);
        assert_eq!(rest_of(worker), "");
    }
    await_reply("the job is back", || cluster.submit_with_retries(&["LLEN", "jobs"]), &Value::Integer(1));
}

/// Each blocking command that takes something, and the write that adds a job for it.
const POPS: [(&str, &str); 9] = [
    ("BLMOVE # taken LEFT LEFT 1", "RPUSH # job"),
    ("BRPOPLPUSH # taken 0", "RPUSH # job"),
    ("BLPOP # 1", "RPUSH # job"),
    ("BRPOP # 0", "RPUSH # job"),
    ("BLMPOP 1 1 # LEFT", "RPUSH # job"),
    ("BZPOPMIN # 1", "ZADD # 1 job"),
    ("BZPOPMAX # 0", "ZADD # 1 job"),
    ("BZMPOP 1 1 # MIN", "ZADD # 1 job"),
    ("XREADGROUP GROUP g c NOACK BLOCK 1000 STREAMS # >", "XADD # * job 1"),
];

/// Workers send their pops to the frozen member, and then go. Half of them have a job already, and the others get one later.
fn assert_departed_workers_take_nothing(cluster: &Cluster, frozen: usize, address: SocketAddr) {
    let mut producer = cluster.standalone_client(if cluster.running().count() > 1 { (frozen + 1) % 3 } else { 0 });
    let (mut workers, mut later, mut cases) = (Vec::new(), Vec::new(), Vec::new());
    for (number, (pop, push)) in POPS.repeat(4).into_iter().enumerate() {
        let (key, has_job, resets) =
            (format!("{address}:{number}"), (number / POPS.len()).is_multiple_of(2), number < 2 * POPS.len());
        let (pop, push) = (pop.replace('#', &key), push.replace('#', &key));
        if push.starts_with("XADD") {
            producer.submit_line(&format!("XGROUP CREATE {key} g 0 MKSTREAM"));
        }
        match has_job {
            true => drop(producer.submit_line(&push)),
            false => later.push(push),
        }
        let mut socket = TcpStream::connect(address).expect("it listens");
        set_socket_linger(&socket, resets.then_some(Duration::ZERO)).expect("a socket");
        socket.write_all(b"PING\r\n").and_then(|()| socket.read_exact(&mut [0; 7])).expect("a reply");
        workers.push((socket, resets));
        cases.push(pop);
    }
    // The member has the first jobs once it has answered a write.
    cluster.standalone_client(frozen).submit(&["SET", "behind", "all"]);
    cluster.freeze(frozen);
    for ((socket, _), pop) in workers.iter_mut().zip(&cases) {
        socket.write_all(format!("{pop}\r\n").as_bytes()).expect("it is open");
    }
    workers.retain(|(_, resets)| !resets);
    sleep(CLIENT_TIMEOUT);
    drop(workers);
    producer.send((later.join("\r\n") + "\r\n").as_bytes()).expect("it is open");
    sleep(CLIENT_TIMEOUT);
    cluster.signal(frozen, Signal::CONT);
    later.iter().for_each(|_| drop(producer.read().expect("a reply")));
    cluster.standalone_client(frozen).submit(&["SET", "behind", "all"]);
    for pop in cases {
        // Each job is still there, so this pop does not block.
        let reply = producer.submit_line(&format!("ONCE {} {pop}", pop.replace(' ', "")));
        assert!(reply != Value::Null && !matches!(reply, Value::Error(_)), "{pop}: {reply:?}");
    }
}

#[cfg(target_os = "linux")]
#[test]
fn a_frozen_member_takes_no_job_for_workers_that_have_gone() {
    let cluster = Cluster::with_data(3, &[STANDALONE]);
    let follower = (cluster.leader() + 1) % 3;
    assert_departed_workers_take_nothing(&cluster, follower, cluster.standalone_address(follower));
    let single = Cluster::with_data(1, &[STANDALONE]);
    for address in [single.address(0), single.standalone_address(0)] {
        assert_departed_workers_take_nothing(&single, 0, address);
    }
}

/// The leader is frozen in its first script, so that all copies arrive before that one reaches the limit.
#[test]
fn after_the_time_limit_the_waiting_scripts_of_closed_connections_are_dropped_with_their_later_requests() {
    let cluster = Cluster::with_data(1, &[STANDALONE, "--max-request-time", "1"]);
    drop(cluster.standalone_client(0));
    for (is_standalone, command) in [(false, "EVAL"), (true, "EVAL"), (false, "EVAL_RO"), (true, "EVAL_RO")] {
        // Connecting must not wait for a reply, because the server is frozen for some of it.
        let address = if is_standalone { cluster.standalone_address(0) } else { cluster.address(0) };
        let connect = || Client::connect_with(address, None).expect("it listens");
        let (mut first, mut observer) = (connect(), cluster.client(0));
        observer.submit(&["DEL", "before", "behind", "alone"]);
        let script = [command, "redis.log(redis.LOG_WARNING, ARGV[1]) while true do end", "0"];
        let name = format!("begun {is_standalone} {command}.");
        first.send(&request(&[&script[..], &[&name]].concat())).expect("it is open");
        cluster.await_log(0, &name);
        cluster.freeze(0);
        let copy =
            [request(&["INCR", "before"]), request(&[&script[..], &["copy"]].concat()), request(&["INCR", "behind"])];
        let clients = [copy.concat(), copy.concat(), request(&["INCR", "alone"])].map(|bytes| {
            let (mut client, socket) = connect().split();
            client.send(&bytes).expect("it is open");
            socket.shutdown_write();
            client
        });
        cluster.signal(0, Signal::CONT);
        first.read().expect("an error").assert_contains("time limit");
        clients.into_iter().for_each(|client| drop(rest_of(client)));
        let counts = Value::List(vec![Value::bulk("2"), Value::Null, Value::bulk("1")]);
        await_reply("the writes have run", || observer.submit(&["MGET", "before", "behind", "alone"]), &counts);
        assert!(!cluster.log(0).contains("copy"), "{name}");
    }
    let mut late = cluster.client(0);
    late.send(&request(&["EVAL", "return redis.call('SET', 'late', 'yes')", "0"])).expect("it is open");
    drop(late);
    cluster.await_value(0, "late", "yes");
}

/// Sends an inline pipeline, in which `#` stands for `name`.
fn send_lines(mut client: Client, lines: &str, name: &str) -> Client {
    client.send(format!("{}\r\n", lines.replace(", ", "\r\n").replace('#', name)).as_bytes()).expect("it is open");
    client
}

/// Keeps the member `busy` in a script for seven seconds. Meanwhile clients write at each of the `addresses`.
fn assert_only_awaited_writes_are_dropped(cluster: &Cluster, busy: usize, command: &str, addresses: &[SocketAddr]) {
    let connect = |address: &SocketAddr| Client::connect(*address).expect("it listens");
    let earlier = Vec::from_iter(addresses.iter().map(connect));
    let script = "redis.log(redis.LOG_WARNING, 'begun') local from = os.clock() while os.clock() - from < 7 do end";
    let mut slow = cluster.standalone_client(busy);
    slow.send(&request(&[command, script, "0"])).expect("it is open");
    cluster.await_log(busy, "begun");

    let (mut leaving, mut resetting, mut patient) = (Vec::new(), Vec::new(), Vec::new());
    for (address, earlier) in addresses.iter().zip(earlier) {
        let send = |client, lines| send_lines(client, lines, &address.to_string());
        drop(send(connect(address), "INCR hasty#"));
        leaving.extend([
            send(earlier, "INCR dropped#, CLIENT REPLY OFF, INCR dropped#"),
            send(connect(address), "EVAL \"redis.call('INCR', KEYS[1])\" 1 dropped#, INCR dropped#"),
            send(connect(address), "MULTI, INCR dropped#, EXEC"),
            send(connect(address), "CLIENT REPLY OFF, INCR silent#"),
        ]);
        patient.push(send(connect(address), "INCR patient#"));
        let mut socket = TcpStream::connect(address).expect("it listens");
        set_socket_linger(&socket, Some(Duration::ZERO)).expect("a socket");
        socket.write_all(&request(&["INCR", &format!("dropped{address}")])).expect("it is open");
        resetting.push(socket);
    }
    // These close well within the manual's second.
    let brief = Vec::from_iter(addresses.iter().map(|it| send_lines(connect(it), "INCR hasty#", &it.to_string())));
    sleep(CLIENT_TIMEOUT);
    drop(brief);
    sleep(LONG_TIMEOUT);
    drop((leaving, resetting));

    assert_eq!(slow.read().expect("a reply"), Value::Null);
    patient.iter_mut().for_each(|client| assert_eq!(client.read().expect("a reply"), Value::Integer(1)));
    let expected = Value::List(vec![Value::bulk("2"), Value::bulk("1"), Value::Null]);
    for address in addresses {
        let line = "MGET hasty# silent# dropped#".replace('#', &address.to_string());
        assert_eq!(slow.submit(&["SET", "behind", "all"]), Value::ok());
        await_reply("the other writes have run", || slow.submit_line(&line), &expected);
    }
}

/// A client sends a script of over five seconds between two other writes, and times out. Its retry waits for the reply.
fn assert_a_retried_script_runs_once(cluster: &Cluster, address: SocketAddr) {
    let script = "redis.log(redis.LOG_WARNING, 'begun') local from = os.clock() \
        while os.clock() - from < 5.2 do end redis.call('RPUSH', 'jobs', 'job') return redis.call('INCR', 'count')";
    let (leader, slow) = (cluster.leader(), request(&["EVAL", script, "0"]));
    let worker = send_lines(cluster.standalone_client(leader), "BLMOVE jobs taken LEFT LEFT 0", "");
    let mut observer = cluster.client(leader);
    await_text("the worker is blocked", || observer.submit(&["INFO", "clients"]), "blocked_clients:1");
    let mut client = Client::connect(address).expect("it listens");
    client.send(&[&request(&["INCR", "before"]), &slow[..], b"INCR behind\r\n"].concat()).expect("it is open");
    cluster.await_log(leader, "begun");
    sleep(LONG_TIMEOUT);
    let (client, socket) = client.split();
    socket.shutdown_write();
    assert!([":1\r\n", ""].contains(&rest_of(client).as_str()));

    let mut retry = Client::connect(address).expect("it listens");
    retry.send(&slow).expect("it is open");
    assert_eq!(retry.read().expect("a reply"), Value::Integer(1));
    assert_eq!({ worker }.read().expect("a job"), Value::bulk("job"));
    for mut client in cluster.running().map(|position| cluster.standalone_client(position)) {
        let counts = Value::List(vec![Value::bulk("1"), Value::bulk("1"), Value::Null]);
        assert_eq!(client.submit_line("MGET before count behind"), counts);
        assert_eq!(client.submit_line("EXISTS jobs"), Value::Integer(0));
    }
}

#[cfg(target_os = "linux")]
#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn a_long_script_whose_client_has_timed_out_at_the_cluster_port_changes_nothing_also_after_a_restart() {
    let mut cluster = Cluster::with_data(1, &[STANDALONE]);
    assert_a_retried_script_runs_once(&cluster, cluster.address(0));
    cluster.kill(0);
    cluster.restart(0);
    assert_eq!(cluster.submit_with_retries(&["GET", "count"]), Value::bulk("1"));
}

#[cfg(target_os = "linux")]
#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn a_long_script_whose_client_has_timed_out_at_the_leaders_standalone_port_changes_nothing() {
    let cluster = Cluster::with_data(3, &[STANDALONE]);
    assert_a_retried_script_runs_once(&cluster, cluster.standalone_address(cluster.leader()));
}

#[cfg(target_os = "linux")]
#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn a_long_script_whose_client_has_timed_out_at_a_follower_changes_nothing() {
    let cluster = Cluster::with_data(3, &[STANDALONE]);
    let follower = (cluster.leader() + 1) % 3;
    drop(cluster.standalone_client(follower));
    assert_a_retried_script_runs_once(&cluster, cluster.standalone_address(follower));
}

/// Starts a script of over five seconds, which counts its runs in the key `name`. `prefix` comes before its `EVAL`.
fn begin_long_script(cluster: &Cluster, leader: usize, address: SocketAddr, prefix: &str, name: &str) -> Client {
    let line = "EVAL \"redis.log(redis.LOG_WARNING, 'begun #.') local from = os.clock() \
        while os.clock() - from < 5.2 do end return redis.call('INCR', '#')\" 0";
    let mut client = Client::connect(address).expect("it listens");
    client.send(format!("{prefix} {}\r\n", line.replace('#', name)).as_bytes()).expect("it is open");
    cluster.await_log(leader, &format!("begun {name}."));
    client
}

#[cfg(target_os = "linux")]
#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn a_long_script_in_once_completes_although_its_client_has_timed_out() {
    let cluster = Cluster::with_data(3, &[STANDALONE]);
    let leader = cluster.leader();
    let follower = (leader + 1) % 3;
    let mut observer = cluster.standalone_client(follower);
    for (name, address) in [("direct", cluster.address(leader)), ("forwarded", cluster.standalone_address(follower))] {
        let client = begin_long_script(&cluster, leader, address, &format!("ONCE {name}"), name);
        sleep(LONG_TIMEOUT);
        drop(client);
        observer.submit(&["SET", "behind", "all"]);
        assert_eq!(observer.submit(&["GET", name]), Value::bulk("1"), "{name}");
    }
}

#[cfg(target_os = "linux")]
#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn a_long_script_whose_client_waits_completes_although_another_client_of_its_port_has_timed_out() {
    let cluster = Cluster::with_data(3, &[STANDALONE]);
    let leader = cluster.leader();
    let follower = (leader + 1) % 3;
    let mut observer = cluster.standalone_client(follower);
    for (name, address) in [("direct", cluster.address(leader)), ("forwarded", cluster.standalone_address(follower))] {
        let mut patient = begin_long_script(&cluster, leader, address, "", name);
        let other = send_lines(Client::connect(address).expect("it listens"), "INCR #", name);
        sleep(LONG_TIMEOUT);
        drop(other);
        assert_eq!(patient.read().expect("a reply"), Value::Integer(1), "{name}");
        observer.submit(&["SET", "behind", "all"]);
        assert_eq!(observer.submit(&["GET", name]), Value::bulk("1"), "{name}");
    }
}

#[cfg(target_os = "linux")]
#[test]
fn after_a_long_script_of_the_leader_the_writes_of_clients_that_have_timed_out_are_dropped() {
    let cluster = Cluster::with_data(3, &[STANDALONE]);
    (0..3).for_each(|position| drop(cluster.standalone_client(position)));
    let leader = cluster.leader();
    let addresses =
        [cluster.address(leader), cluster.standalone_address(leader), cluster.standalone_address((leader + 1) % 3)];
    assert_only_awaited_writes_are_dropped(&cluster, leader, "EVAL", &addresses);
}

#[cfg(target_os = "linux")]
#[test]
fn after_a_long_read_of_a_follower_the_writes_of_clients_that_have_timed_out_are_dropped() {
    let cluster = Cluster::with_data(3, &[STANDALONE]);
    let follower = (cluster.leader() + 1) % 3;
    drop(cluster.standalone_client(follower));
    assert_only_awaited_writes_are_dropped(&cluster, follower, "EVAL_RO", &[cluster.standalone_address(follower)]);
}

/// The pops and the writes behind them commit together, once the followers are back.
#[test]
fn the_writes_between_a_pop_and_its_return_affect_its_element() {
    let cluster = Cluster::with_data(3, &[STANDALONE]);
    let leader = cluster.leader();
    let in_database = |mut client: Client| {
        assert_eq!(client.submit(&["SELECT", "5"]), Value::ok());
        client
    };
    let connect = || in_database(cluster.standalone_client(leader));
    let (mut producer, workers) = (connect(), ["tokens", "jobs"].map(|key| (connect(), key)));
    ["RPUSH tokens old", "RPUSH jobs job"].iter().for_each(|line| drop(producer.submit_line(line)));
    let followers = [1, 2].map(|step| (leader + step) % 3);
    followers.iter().for_each(|position| cluster.freeze(*position));
    let workers = workers.map(|(worker, key)| give_up(worker, &["BLPOP", key, "0"]));
    let _producer = send_lines(producer, "DELEX tokens, RPUSH tokens new, LTRIM jobs 0 999, EXPIRE jobs 1000", "");
    followers.iter().for_each(|position| cluster.signal(*position, Signal::CONT));
    workers.into_iter().for_each(|worker| drop(rest_of(worker)));

    let mut observer = connect();
    await_reply("the job is back", || observer.submit_line("LLEN jobs"), &Value::Integer(1));
    assert!((900..=1_000).contains(&observer.submit_line("TTL jobs").integer()));
    assert_eq!(observer.submit_line("RPUSH tokens last"), Value::Integer(2));
    assert_eq!(observer.submit_line("LINDEX tokens 0"), Value::bulk("new"));
}

#[test]
fn a_restart_warns_of_no_old_flush_again_but_of_each_new_one() {
    let mut cluster = Cluster::with_data(3, &[]);
    cluster.submit_with_retries(&["FLUSHALL"]);
    for position in 0..3 {
        cluster.await_log(position, "has run FLUSHALL");
        cluster.terminate(position);
        cluster.restart(position);
        cluster.submit_with_retries(&["SET", "after", &position.to_string()]);
        cluster.await_value(position, "after", &position.to_string());
        assert!(cluster.log(position).matches("has run FLUSHALL").count() <= 1, "{}", cluster.log(position));
        let flush = format!("redis.call('SELECT', {position}) redis.call('FLUSHDB')");
        cluster.submit_with_retries(&["EVAL", &flush, "0"]);
        cluster.await_log(position, &format!("has run FLUSHDB of database {position}"));
    }
}
