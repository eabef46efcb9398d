//! Tests that transactions are atomic: no client sees a partial result, and an aborted transaction runs no command. The
//! exact replies are tested in `tests/redis`, against a real Redis.

use std::io;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use crate::client::{Client, Value, request};
use crate::cluster::{Cluster, LONG_REQUESTS, STANDALONE, wait_until};

const ABORTED: &str = "EXECABORT Transaction discarded because of previous errors.";

fn error(text: &str) -> Value {
    Value::Error(text.to_owned())
}

fn queued() -> Value {
    Value::Simple("QUEUED".to_owned())
}

/// Sends a whole transaction, and returns the replies to its commands and to `EXEC`.
fn try_transact(client: &mut Client, commands: &[&[&str]]) -> io::Result<(Vec<Value>, Value)> {
    let mut bytes = request(&["MULTI"]);
    commands.iter().for_each(|it| bytes.extend(request(it)));
    bytes.extend(request(&["EXEC"]));
    client.send(&bytes)?;
    assert_eq!(client.read()?, Value::ok());
    let replies: io::Result<Vec<Value>> = commands.iter().map(|_| client.read()).collect();
    Ok((replies?, client.read()?))
}

fn transact(client: &mut Client, commands: &[&[&str]]) -> Value {
    let (replies, end) = try_transact(client, commands).expect("replies");
    assert!(replies.iter().all(|it| *it == queued()), "{replies:?}");
    end
}

/// Most clients send a transaction in one piece, but it may also arrive in several.
#[test]
fn a_transaction_may_come_in_pieces() {
    let cluster = Cluster::start(1, &[]);
    cluster.leader();
    let whole = b"SET a 1\r\nMULTI\r\nSET a 2\r\nINCR a\r\nEXEC\r\nGET a\r\n";
    for cut in 0..whole.len() {
        let mut client = cluster.client(0);
        client.send(&whole[..cut]).expect("it is read");
        client.send(&whole[cut..]).expect("it is read");
        let mut read = || client.read().expect("a reply");
        assert_eq!((read(), read()), (Value::ok(), Value::ok()));
        assert_eq!((read(), read()), (queued(), queued()));
        let replies = vec![Value::ok(), Value::Integer(3)];
        assert_eq!(read(), Value::List(replies), "cut at {cut}");
        assert_eq!(read(), Value::bulk("3"));
    }
}

/// Such a transaction enters the log as it is, and every member runs it.
#[test]
fn a_short_transaction_counts_once_serves_a_blocked_pop_first_and_survives_a_restart() {
    let mut cluster = Cluster::start(3, &[STANDALONE]);
    let (leader, follower) = (cluster.leader(), (cluster.leader() + 1) % 3);
    for (mut client, count) in [cluster.client(leader), cluster.standalone_client(follower)].into_iter().zip(1..) {
        let replies = transact(&mut client, &[&["INCR", "n"], &["EXPIRE", "n", "900"], &["TTL", "n"]]);
        assert_eq!(replies, Value::List([count, 1, 900].map(Value::Integer).into()));
    }
    let calls = (0..3).filter_map(|member| {
        let info = cluster.client(member).submit_line("INFO commandstats").text();
        info.split_once("cmdstat_incr:calls=")?.1.split_once(',')?.0.parse::<u64>().ok()
    });
    assert_eq!(calls.sum::<u64>(), 2);

    let (mut worker, mut client) = (cluster.client(leader), cluster.client(leader));
    worker.send(&request(&["BLPOP", "jobs", "0"])).expect("it is read");
    wait_until("the pop blocks", || {
        client.submit_line("INFO clients").text().contains("blocked_clients:1").then_some(())
    });
    client.send(b"MULTI\r\nRPUSH jobs a\r\nEXEC\r\nLPOP jobs\r\n").expect("it is read");
    assert_eq!(worker.read().expect("a reply"), Value::List(["jobs", "a"].map(Value::bulk).into()));

    (0..3).for_each(|member| cluster.kill(member));
    (0..3).for_each(|member| cluster.restart(member));
    assert_eq!(cluster.submit_with_retries(&["GET", "n"]), Value::bulk("2"));
}

/// One test transaction. It returns whether `EXEC` ran the commands, or an error if the client must reconnect.
type Transaction<'a> = &'a (dyn Fn(&mut Client) -> io::Result<bool> + Sync);

/// Runs each transaction in a loop on a separate connection, and meanwhile kills the leader several times.
fn repeat_while_leaders_are_killed(cluster: &mut Cluster, transactions: &[Transaction<'_>]) {
    cluster.leader();
    let addresses = cluster.addresses();
    let (is_over, count) = (AtomicBool::new(false), AtomicUsize::new(0));
    let work = |transact: Transaction<'_>| {
        let mut connection = None;
        while !is_over.load(Ordering::Relaxed) {
            // Make sure that `connection` goes to the current leader: `submit_with_retries` reconnects until the GET
            // succeeds.
            addresses.submit_with_retries(&mut connection, &["GET", "a"]);
            match transact(connection.as_mut().expect("it was used")) {
                Ok(is_run) => {
                    count.fetch_add(is_run.into(), Ordering::Relaxed);
                }
                Err(_) => connection = None,
            }
        }
    };
    std::thread::scope(|scope| {
        for transact in transactions {
            scope.spawn(|| work(*transact));
        }
        let faults = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
            for _ in 0..3 {
                let before = count.load(Ordering::Relaxed);
                // One wait for all of them would demand a rate.
                for done in before..=before + 200 {
                    wait_until("a transaction is run", || (count.load(Ordering::Relaxed) > done).then_some(()));
                }
                let leader = cluster.leader();
                cluster.kill(leader);
                cluster.leader();
                cluster.restart(leader);
            }
        }));
        is_over.store(true, Ordering::Relaxed);
        if let Err(panic) = faults {
            std::panic::resume_unwind(panic);
        }
    });
}

/// Two counters are only changed together. So all transactions must see equal values, even while leaders are killed.
#[test]
fn nobody_sees_half_a_transaction_even_if_leaders_are_killed() {
    let mut cluster = Cluster::start(3, &[]);
    let see_equal = |client: &mut Client, commands: &[&[&str]]| match try_transact(client, commands)? {
        (_, Value::List(replies)) => {
            let [.., a, b] = &replies[..] else {
                panic!("{replies:?}: too few replies");
            };
            assert_eq!(a, b);
            Ok(true)
        }
        (_, other) => Err(io::Error::other(other.text())),
    };
    let write = |client: &mut Client| see_equal(client, &[&["INCR", "a"], &["INCR", "b"]]);
    let read = |client: &mut Client| see_equal(client, &[&["GET", "a"], &["GET", "b"]]);
    let all: [Transaction<'_>; 6] = [&write, &write, &write, &read, &read, &read];
    repeat_while_leaders_are_killed(&mut cluster, &all);
    let values = cluster.submit_with_retries(&["MGET", "a", "b"]).into_list();
    assert_eq!(values[0], values[1]);
}

/// Each client reads a counter and writes the next number. Without `WATCH`, they would overwrite each other's numbers.
#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn clients_that_watch_a_counter_lose_no_count_even_if_leaders_are_killed() {
    let mut cluster = Cluster::start(3, &[]);
    let (done, unknown) = (AtomicUsize::new(0), AtomicUsize::new(0));
    let count_up = |client: &mut Client| {
        if let Value::Error(error) = client.try_submit(&["WATCH", "count"])? {
            return Err(io::Error::other(error));
        }
        let count = match client.try_submit(&["GET", "count"])? {
            Value::Null => 0,
            count => count.text().parse::<usize>().map_err(io::Error::other)?,
        };
        let next = (count + 1).to_string();
        match try_transact(client, &[&["SET", "count", &next]]) {
            Ok((_, Value::List(_))) => {
                done.fetch_add(1, Ordering::Relaxed);
                Ok(true)
            }
            Ok((_, Value::Null)) => Ok(false),
            Ok((_, other)) => Err(io::Error::other(other.text())),
            Err(error) => {
                unknown.fetch_add(1, Ordering::Relaxed);
                Err(error)
            }
        }
    };
    let all: [Transaction<'_>; 4] = [&count_up; 4];
    repeat_while_leaders_are_killed(&mut cluster, &all);
    let count = cluster.submit_with_retries(&["GET", "count"]).text();
    let count: usize = count.parse().expect("a number");
    let (done, unknown) = (done.into_inner(), unknown.into_inner());
    assert!((done..=done + unknown).contains(&count), "{done} done, {unknown} unknown, {count} counted");
}

/// `WATCH` has two limits: the total size of the watched keys is capped, and the following transaction must not contain
/// `SELECT`.
#[test]
fn watches_have_limits() {
    let cluster = Cluster::start(1, &[]);
    let mut client = cluster.leader_client();
    let key = "x".repeat(1_040_000);
    assert_eq!(client.submit(&["WATCH", &key]), Value::ok());
    let refused = "ERR a client can watch up to 32768 keys of 1048576 bytes together until it sends EXEC or UNWATCH \
                   (no option raises that)";
    assert_eq!(client.submit(&["WATCH", &format!("{key}y")]), error(refused));
    // A key that is already watched takes no more room.
    let again = request(&["WATCH", "a"]).repeat(5_000);
    client.send(&again).expect("it is read");
    for _ in 0..5_000 {
        assert_eq!(client.read().expect("a reply"), Value::ok());
    }
    assert_eq!(client.submit(&["UNWATCH"]), Value::ok());
    assert_eq!(client.submit(&["WATCH", &format!("{key}y")]), Value::ok());

    assert_eq!(client.submit(&["UNWATCH"]), Value::ok());
    let names: Vec<String> = (0..32_768).map(|number| number.to_string()).collect();
    let words: Vec<&str> = ["WATCH"].into_iter().chain(names.iter().map(String::as_str)).collect();
    assert_eq!(client.submit(&words), Value::ok());
    assert_eq!(client.submit(&["WATCH", "more"]), error(refused));
    assert_eq!(transact(&mut client, &[&["INCR", "7"]]), Value::List(vec![Value::Integer(1)]));
}

#[test]
fn followers_redirect_transactions_and_run_reads_if_asked() {
    let cluster = Cluster::start(3, &[]);
    cluster.submit_with_retries(&["SET", "a", "1"]);
    let leader = cluster.leader();
    let mut follower = cluster.client((leader + 1) % 3);
    let (replies, end) = try_transact(&mut follower, &[&["GET", "a"], &["SET", "{a}b", "2"]]).expect("replies");
    let moved = error(&format!("MOVED 15495 {}", cluster.address(leader)));
    assert_eq!(replies, [moved.clone(), moved]);
    assert_eq!(end, error(ABORTED));
    assert_eq!(follower.submit(&["READONLY"]), Value::ok());
    wait_until("the follower has the key", || {
        let end = transact(&mut follower, &[&["GET", "a"], &["EXISTS", "a"]]);
        (end == Value::List(vec![Value::bulk("1"), Value::Integer(1)])).then_some(())
    });
}

#[test]
fn a_transaction_has_limits() {
    // `EXEC` must not be the first write: behind a slow sync of the server's start, it gets `CLUSTERDOWN`.
    let cluster = Cluster::with_data(1, &[&["--max-memory", "40mb"], LONG_REQUESTS].concat());
    let mut client = cluster.patient_client();
    let long = "x".repeat(6_000_000);
    let set: &[&str] = &["SET", "a", &long];
    let (replies, end) = try_transact(&mut client, &[set, set, set, set]).expect("replies");
    let too_much = error("ERR a transaction can have up to 16777216 bytes (no option raises that)");
    assert_eq!(replies, [queued(), queued(), too_much, queued()]);
    assert_eq!(end, error(ABORTED));
    let commands = vec![&["INCR", "n"][..]; 200_000];
    let replies = transact(&mut client, &commands).into_list();
    assert_eq!(replies.last(), Some(&Value::Integer(200_000)));
    assert_eq!(client.submit(&["GET", "n"]), Value::bulk("200000"));

    // When memory is full, only transactions that need more memory are refused.
    let mut other = cluster.client(0);
    assert_eq!(other.submit(&["MULTI"]), Value::ok());
    assert_eq!(other.submit(&["SET", "b", "1"]), queued());
    let oom = "OOM command not allowed when used memory > 'maxmemory'.";
    wait_until("the memory is full", || {
        let key = client.submit(&["DBSIZE"]);
        (client.submit(&["SET", &format!("{key:?}"), &long]) == error(oom)).then_some(())
    });
    other.submit(&["EXEC"]).assert_starts_with(oom);
    transact(&mut client, &[&["SET", "b", "1"]]).assert_starts_with(oom);
    assert_eq!(client.submit(&["EXISTS", "b"]), Value::Integer(0));
    let freed = transact(&mut client, &[&["GET", "n"], &["FLUSHALL"]]);
    assert_eq!(freed, Value::List(vec![Value::bulk("200000"), Value::ok()]));
    assert_eq!(client.submit(&["SET", "b", "1"]), Value::ok());
}
