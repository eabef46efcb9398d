//! Imports with `--follow`, one promise at a time.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;

use rustix::process::Signal;

use super::contents::{assert_equal, call, fill, repeat, send};
use super::follower::Follower;
use super::memory::evict;
use super::programs::{Redis, import};
use crate::child;
use crate::client::{Client, Value};
use crate::cluster::{Cluster, wait_until};
use crate::proxy::Proxy;

/// Starts a source with the keys that `requests` make, and an empty target.
pub(super) fn sides(requests: &str) -> (Redis, Cluster) {
    let source = Redis::start(&[]);
    send(&mut source.client(), requests);
    (source, Cluster::start(1, &[]))
}

fn follow(source: &Redis, target: &Cluster) -> Follower {
    Follower::ready(&mut import(&source.url(), target.address(0)))
}

/// Sets a key at the source, and waits until the target has it.
pub(super) fn await_copy(source: &Redis, target: &Cluster, value: &str) {
    send(&mut source.client(), &format!("SET latest {value}"));
    let mut client = target.client(0);
    wait_until("a write is copied", || (client.submit(&["GET", "latest"]) == Value::bulk(value)).then_some(()));
}

/// An application that never pauses, however slow the machine is: a proxy that writes to the source whenever the
/// import sends anything.
pub(super) struct Application {
    pub(super) url: String,
    /// Its connection, and the requests that it repeats.
    work: Arc<Mutex<Option<(Client, &'static str)>>>,
}

impl Application {
    pub(super) fn start(source: &Redis, requests: &'static str) -> Application {
        let (listener, address) = (TcpListener::bind("127.0.0.1:0").expect("a port"), source.address);
        let url = format!("redis://{}", listener.local_addr().expect("an address"));
        let application = Application { url, work: Arc::new(Mutex::new(Some((source.client(), requests)))) };
        let work = Arc::clone(&application.work);
        thread::spawn(move || {
            for near in listener.incoming().flatten() {
                let (Ok(far), work) = (TcpStream::connect(address), Arc::clone(&work)) else { return };
                near.set_nodelay(true).and(far.set_nodelay(true)).expect("sockets");
                thread::spawn(move || {
                    thread::scope(|scope| {
                        scope.spawn(|| std::io::copy(&mut &far, &mut &near));
                        let mut buffer = [0; 32 << 10];
                        while let Ok(count @ 1..) = (&near).read(&mut buffer) {
                            if let Some((client, requests)) = &mut *work.lock().expect("no panic") {
                                send(client, requests);
                            }
                            let _ = (&far).write_all(&buffer[..count]);
                        }
                        let _ = far.shutdown(Shutdown::Both);
                    });
                });
            }
        });
        application
    }

    pub(super) fn stop(&self) {
        *self.work.lock().expect("no panic") = None;
    }
}

pub(crate) fn changes_are_followed_until_the_signal() {
    let (source, target) = sides("HSET hash a b");
    fill(&mut source.client());
    let mut follower = follow(&source, &target);
    follower.press_enter();
    let status = follower.await_line("following: ");
    assert!(status.contains(" behind; expect a pause of ") && status.ends_with(" s"), "{status}");
    send(
        &mut source.client(),
        "DEL bits; PERSIST brief; EXPIRE words 5000; SETRANGE long 500000 y; LSET list 1 c; HDEL hash a; SET scores 1;
         RENAME jobs tasks; MOVE numbers 3; SELECT 15; LPOP list; SELECT 9; SET first 1",
    );
    await_copy(&source, &target, "1");
    follower.finish();
    assert_equal(source.client(), target.client(0));
}

pub(crate) fn the_signal_may_come_before_the_copy() {
    let (source, mut target) = sides("SET a b");
    target.kill(0);
    let mut follower = Follower::start(&mut import(&source.url(), target.address(0)));
    follower.await_line("waiting for the target");
    follower.signal(Signal::USR1);
    target.restart(0);
    follower.expect(0, &["imported 1 key;"]);
    assert_equal(source.client(), target.client(0));
}

/// Runs its arguments with a terminal as stdin, and types its own input there.
const AT_A_TERMINAL: &str = "
import os, sys
keyboard, terminal = os.openpty()
if os.fork() == 0:
    os.closerange(1, 3)
    while os.write(keyboard, os.read(0, 1)): pass
    os._exit(0)
os.dup2(terminal, 0)
os.execv(sys.argv[1], sys.argv[1:])";

pub(crate) fn enter_at_a_terminal_finishes() {
    let (source, target) = sides("SET a b");
    let (plain, mut python) = (import(&source.url(), target.address(0)), child::command("python3"));
    let mut follower =
        Follower::ready(python.args(["-c", AT_A_TERMINAL]).arg(plain.get_program()).args(plain.get_args()));
    follower.press_enter();
    follower.expect(0, &["imported 1 key;"]);
}

/// Tracking reports the first of these writes, but not the others.
pub(crate) fn an_active_writer_puts_off_the_finish() {
    const GROUPS: &str = "XGROUP SETID jobs group 0; XREADGROUP GROUP group ann STREAMS jobs >";
    for (requests, options) in [
        ("INCR counter", &[][..]),
        (GROUPS, &[]),
        // These two leave no difference that a comparison could see.
        ("RPUSH queue job; LPOP queue", &["--database", "0"]),
        ("SET lock held PX 600000", &["--match", "*"]),
    ] {
        let (source, target) = sides("XADD jobs 1-1 a b; XGROUP CREATE jobs group 0");
        let application = Application::start(&source, requests);
        let mut follower = Follower::ready(import(&application.url, target.address(0)).args(options));
        follower.signal(Signal::USR1);
        follower.await_line("not finished:");
        application.stop();
        await_copy(&source, &target, "1");
        follower.finish();
        assert_equal(source.client(), target.client(0));
    }
}

pub(crate) fn writes_to_other_keys_do_not_put_off_the_finish() {
    for (requests, options) in
        [("SELECT 1; INCR other; INCR taken", ["--database", "0"]), ("INCR other", ["--match", "t*"])]
    {
        let (source, target) = sides("SET taken 1");
        let application = Application::start(&source, requests);
        let follower = Follower::ready(import(&application.url, target.address(0)).args(options));
        send(&mut source.client(), "SET taken 2; SET too 3");
        follower.finish();
        application.stop();
        send(&mut source.client(), "DEL other; SELECT 1; FLUSHDB");
        assert_equal(source.client(), target.client(0));
    }
}

pub(crate) fn a_database_is_followed_into_another() {
    let (source, target) = sides("SET left 1; SELECT 2; MSET changed 1 deleted 1");
    send(&mut target.client(0), "SELECT 2; SET deleted own");
    let follower = Follower::ready(import(&source.url(), target.address(0)).args(["--database", "2", "--into", "5"]));
    send(&mut source.client(), "SET left 2; SELECT 2; SET changed 2; DEL deleted");
    follower.finish();
    send(&mut source.client(), "DEL left; SWAPDB 2 5; SELECT 2; SET deleted own");
    assert_equal(source.client(), target.client(0));
}

/// A key expires every 20 ms, for longer than the test may take.
pub(crate) fn expiring_keys_do_not_put_off_the_finish() {
    let (source, target) = sides("SET stays 1");
    repeat(&mut source.client(), 5_000, "r('SET', i, i, 'PX', 20 * i)");
    follow(&source, &target).finish();
}

/// Tracking reports few of these changes. Each has a stream of its own, so that none hides another.
pub(crate) fn changes_of_consumer_groups_alone_are_copied() {
    let changes = [
        "XREADGROUP GROUP group ann STREAMS % >",
        "XREADGROUP GROUP group ann NOACK STREAMS % >",
        "XREADGROUP GROUP group ann STREAMS % 0",
        "XACK % group 1-1",
        "XCLAIM % group bob 0 1-1 JUSTID",
        "XCLAIM % group ann 0 1-1 RETRYCOUNT 9",
        "XCLAIM % group ann 0 1-1 IDLE 3600000 JUSTID",
        "XAUTOCLAIM % group bob 0 0",
        "XGROUP CREATE % second $",
        "XGROUP DESTROY % group",
        "XGROUP SETID % group 0",
        "XGROUP CREATECONSUMER % group cay",
        "XGROUP DELCONSUMER % group bob",
        "XSETID % 9-9",
        "XSETID % 3-1 ENTRIESADDED 9",
    ];
    let for_each = |requests: &str, number: usize| {
        format!("SELECT {}; {}", number % 2, requests.replace('%', &format!("stream{number}")))
    };
    let (source, target) = sides("SET a b");
    let stream = "XADD % 1-1 a b; XADD % 2-1 a b; XADD % 3-1 a b; XGROUP CREATE % group 0;
                  XREADGROUP GROUP group ann COUNT 2 STREAMS % >; XGROUP CREATECONSUMER % group bob";
    // Half of the streams are made while the import follows.
    (0..changes.len()).for_each(|number| send(&mut source.client(), &for_each(stream, number)));
    let follower = follow(&source, &target);
    (changes.len()..2 * changes.len()).for_each(|number| send(&mut source.client(), &for_each(stream, number)));
    await_copy(&source, &target, "1");
    await_copy(&source, &target, "2");
    for (number, change) in changes.iter().chain(&changes).enumerate() {
        send(&mut source.client(), &for_each(change, number));
    }
    follower.finish();
    assert_equal(source.client(), target.client(0));
}

pub(crate) fn a_large_key_that_changes_is_named() {
    let (source, target) = sides("SETRANGE resting 2000000 x; SET small 1");
    repeat(&mut source.client(), 1_000, "r('RPUSH', 'busy', string.rep('x', 2000))");
    let mut follower = follow(&source, &target);
    send(&mut source.client(), "INCR small; RPUSH busy 1");
    assert!(follower.await_line("large key:").contains(r#""busy" in database 0"#));
    send(&mut source.client(), "RPUSH busy 2");
    let said = follower.finish();
    assert!(!said.contains("resting") && !said.contains("small"), "{said}");
    assert_equal(source.client(), target.client(0));
}

pub(crate) fn the_marker_does_not_grow_while_the_same_keys_change() {
    let (source, target) = sides("SET latest 0");
    let follower = follow(&source, &target);
    let change = |round: usize| {
        repeat(&mut source.client(), 100, "r('INCR', i) r('RPUSH', 'list' .. i, i)");
        await_copy(&source, &target, &round.to_string());
    };
    let marker_bytes = || match call(&mut target.client(0), &[b"LRANGE", b"leasekv:import", b"0", b"-1"]) {
        Value::List(all) => all.iter().map(|it| if let Value::Bulk(bytes) = it { bytes.len() } else { 0 }).sum(),
        other => panic!("{other:?} is no list"),
    };
    (1..=2).for_each(change);
    let before: usize = marker_bytes();
    (3..=12).for_each(change);
    // The number of the last batch may have gained a digit or two.
    assert!(before >= 8 * 200 && marker_bytes() <= before + 2, "{before} bytes, then {}", marker_bytes());
    follower.finish();
    assert_equal(source.client(), target.client(0));
}

pub(crate) fn everything_is_compared_again_when_changes_may_be_missed() {
    let (source, target) = sides("MSET changed 1 deleted 1; SELECT 1; SET swapped 1");
    let (proxy, mut client) = (Proxy::start(source.address), source.client());
    let mut follower = Follower::ready(&mut import(&format!("redis://{}", proxy.address), target.address(0)));
    let mut is_repaired = || {
        follower.await_line("comparing everything again: ");
        follower.await_line("ready:");
    };
    send(
        &mut client,
        "MULTI; CLIENT KILL TYPE normal; CLIENT KILL TYPE pubsub; SET changed 2; DEL deleted; SET added 1; EXEC",
    );
    is_repaired();
    assert_eq!(
        target.client(0).submit(&["MGET", "changed", "deleted"]),
        Value::List(vec![Value::bulk("2"), Value::Null])
    );
    // The reset hides the swap.
    send(&mut client, "MULTI; SWAPDB 0 2; CONFIG RESETSTAT; EXEC");
    is_repaired();
    send(&mut client, "SWAPDB 1 3");
    is_repaired();
    follower.finish();
    assert_equal(source.client(), target.client(0));
}

pub(crate) fn a_swap_just_before_the_signal_is_noticed() {
    let (source, target) = sides("SET a 0; SELECT 1; SET a 1");
    let follower = follow(&source, &target);
    follower.signal(Signal::STOP);
    send(&mut source.client(), "SWAPDB 0 1");
    follower.signal(Signal::USR1);
    follower.signal(Signal::CONT);
    follower.expect(0, &["comparing everything again: "]);
    assert_equal(source.client(), target.client(0));
}

pub(crate) fn the_copies_are_kept_when_the_source_loses_keys() {
    for loss in ["FLUSHALL", "FLUSHDB", "evicted", "restarted", "become a replica"] {
        let (mut source, target) = sides("SET lost 1 EX 1000");
        let follower = follow(&source, &target);
        match loss {
            "evicted" => evict(&mut source.client()),
            "become a replica" => {
                let unused = crate::addresses::free_addresses(1)[0];
                send(&mut source.client(), &format!("REPLICAOF 127.0.0.1 {}", unused.port()));
            }
            "restarted" => {
                let address = source.address;
                drop(source);
                source = Redis::start_at(address, "redis-server", &[]);
            }
            // The name of the key is reported, too.
            flush => send(&mut source.client(), &format!("MULTI; APPEND lost 2; {flush}; EXEC")),
        }
        follower.expect(1, &[if loss.starts_with("FLUSH") { "emptied" } else { loss }]);
        assert_eq!(target.client(0).submit(&["GET", "lost"]), Value::bulk("1"), "{loss}");
        drop(source);
    }
}

pub(crate) fn a_flush_of_another_database_ends_the_import_and_another_run_continues_it() {
    let (source, target) = sides("SET kept 1; SELECT 1; SET other 1");
    let follow = || Follower::ready(import(&source.url(), target.address(0)).args(["--database", "0"]));
    let follower = follow();
    send(&mut source.client(), "SELECT 1; FLUSHDB");
    follower.expect(1, &["emptied", "one outside --database counts"]);
    follow().finish();
    assert_equal(source.client(), target.client(0));
}

pub(crate) fn a_source_that_cannot_be_followed_is_refused_first() {
    let (source, target) = sides("SET a b");
    let is_refused = |url: &str, command: &str| {
        Follower::start(&mut import(url, target.address(0))).expect(1, &[command, "without --follow"]);
        assert_eq!(target.client(0).submit(&["DBSIZE"]), Value::Integer(0));
    };
    let without_hello = Redis::start(&["--rename-command", "HELLO", ""]);
    send(&mut without_hello.client(), "SET a b");
    is_refused(&without_hello.url(), "HELLO");
    let master = Redis::start(&["--repl-diskless-sync-delay", "0"]);
    let replica = Redis::start(&["--replicaof", "127.0.0.1", &master.address.port().to_string()]);
    send(&mut master.client(), "SET a b");
    let mut client = replica.client();
    wait_until("the replica has the key", || (client.submit(&["GET", "a"]) == Value::bulk("b")).then_some(()));
    is_refused(&replica.url(), "is a replica");

    let manual = include_str!("../../../docs/server/migrating.md");
    let user = manual.lines().find(|line| line.starts_with("ACL SETUSER mover")).expect("a user");
    let url = format!("redis://mover:PASSWORD@{}", source.address);
    send(&mut source.client(), &format!("{user} -client"));
    is_refused(&url, "CLIENT TRACKING");
    send(&mut source.client(), "ACL SETUSER mover +client|tracking -info");
    is_refused(&url, "INFO");

    send(&mut source.client(), &user.replace("mover on", "mover reset on"));
    let follower = Follower::ready(&mut import(&url, target.address(0)));
    send(&mut source.client(), "SET a c");
    follower.finish();
    assert_equal(source.client(), target.client(0));
}

pub(crate) fn only_keys_that_are_too_large_at_the_end_count() {
    let (source, target) = (Redis::start(&[]), Cluster::start(1, &["--max-request", "100000"]));
    let widen = |key: &str| call(&mut source.client(), &[b"RPUSH", key.as_bytes(), b"a", &[0; 100_000]]);
    widen("deleted");
    widen("trimmed");
    send(&mut source.client(), "RPUSH widened a");
    let mut follower = follow(&source, &target);
    widen("widened");
    follower.await_line(r#"not carried over: "widened""#);
    send(&mut source.client(), "DEL deleted; RPOP trimmed");
    follower.signal(Signal::USR1);
    follower.expect(1, &[r#"not carried over: "trimmed""#, "1 key could not be carried over"]);
    assert_eq!(target.client(0).submit(&["EXISTS", "widened"]), Value::Integer(0));

    let follower = follow(&source, &target);
    send(&mut source.client(), "RPOP widened");
    assert!(follower.finish().contains(r#"not carried over: "widened""#));
    assert_equal(source.client(), target.client(0));
}

pub(crate) fn a_foreign_key_in_the_target_fails_the_finish() {
    for options in [&[][..], &["--database", "4"], &["--database", "0", "--into", "4"]] {
        let (source, target) = sides("SET a b; SELECT 4; SET c d");
        let follower = Follower::ready(import(&source.url(), target.address(0)).args(options));
        let mut client = target.client(0);
        send(&mut client, "SELECT 4; SET order 1");
        follower.signal(Signal::USR1);
        follower.expect(1, &[r#""order" in database 4: only the target has it"#]);
        assert_eq!(client.submit(&["GET", "order"]), Value::bulk("1"));
    }
}
