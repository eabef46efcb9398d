//! When an import may say that both sides are equal, and which step helps if it does not.

use rustix::process::Signal;

use super::contents::{assert_equal, repeat, send};
use super::follower::Follower;
use super::following::{Application, await_copy, sides};
use super::libraries::load;
use super::programs::{Redis, import, run};
use super::protection::{FEWER_RIGHTS, add_user};
use crate::client::Value;
use crate::cluster::{Cluster, wait_until};
use crate::proxy::Proxy;

const NO_LIBRARIES: &str = "; left out: the source's libraries of functions; both sides are equal\n";

pub(crate) fn the_last_line_names_libraries_that_are_left_out() {
    for (has_library, has_rights) in [(true, true), (true, false), (false, false)] {
        let (source, target) = sides("SET a b");
        let (mut client, url) = (source.client(), format!("redis://mover:PASSWORD@{}", source.address));
        add_user(&mut client);
        has_library.then(|| load(&mut client, "first", "f", "1"));
        (!has_rights).then(|| send(&mut client, FEWER_RIGHTS));
        let is_refused = has_library && !has_rights;
        if is_refused {
            run(&mut import(&url, target.address(0)), 1, &["the source has libraries", "--match '*'"]);
            send(&mut target.client(0), "FLUSHALL");
        }
        let command = || {
            let mut command = import(&url, target.address(0));
            command.args(is_refused.then_some("--match=*"));
            command
        };
        let plain = run(&mut command(), 0, &[]);
        send(&mut target.client(0), "FLUSHALL; FUNCTION FLUSH");
        for said in [plain, Follower::ready(&mut command()).finish()] {
            assert_eq!(said.ends_with(NO_LIBRARIES), is_refused, "{said}");
            assert_eq!(said.contains("librar"), has_library, "{said}");
        }
        assert_eq!(target.client(0).submit(&["FCALL", "f", "0"]) == Value::bulk("1"), has_rights);
    }
    let (source, target) = (Redis::start(&["--rename-command", "FUNCTION", "HIDDEN"]), Cluster::start(1, &[]));
    source.client().submit(&["HIDDEN", "LOAD", "#!lua name=a\nredis.register_function('f', function() end)"]);
    run(&mut import(&source.url(), target.address(0)), 1, &["the source has libraries"]);
}

fn without_cursor(reply: &str) -> Option<String> {
    match reply.splitn(4, "\r\n").collect::<Vec<_>>()[..] {
        ["*2", _, _, keys] if keys.starts_with('*') => Some(format!("*2\r\n$1\r\n0\r\n{keys}")),
        _ => None,
    }
}

pub(crate) fn a_pass_notices_a_scan_that_ends_early() {
    for (ttl, options) in [(", 'EX', 1000", &[][..]), ("", &["--match", "k*"]), ("", &[])] {
        let (source, target) = sides("SET kept 1");
        repeat(&mut source.client(), 500, &format!("r('SET', 'k' .. i, i {ttl})"));
        let proxy = Proxy::start(source.address);
        proxy.change_replies(without_cursor);
        let mut command = import(&format!("redis://{}", proxy.address), target.address(0));
        let mut follower = Follower::start(command.args(options));
        assert_eq!(follower.find_line("ready:"), None);
        let said = follower.expect(1, &["SCAN has left out", "empty the target"]);
        assert!(!said.contains("the same command"), "{said}");
        send(&mut target.client(0), "FLUSHALL");
        run(import(&source.url(), target.address(0)).args(options), 0, &["imported 501 keys"]);
    }
}

/// Each request of the import renames keys, which its scan may therefore miss.
pub(crate) fn keys_that_come_and_go_may_be_unlisted() {
    let (source, target) = sides("SET taken 1");
    repeat(&mut source.client(), 3_000, "r('SET', i, i)");
    let script = "#!lua name=a\nredis.register_function('rename', function() for i = 1, 50 do
        local n = redis.call('INCR', 'count') redis.call('RENAME', n, n + 3000) end end)";
    source.client().submit(&["FUNCTION", "LOAD", script]);
    let application = Application::start(&source, "FCALL rename 0");
    for _ in 0..5 {
        Follower::ready(import(&application.url, target.address(0)).args(["--match", "t*"]));
    }
    application.stop();
}

/// Starts a replica, and waits until it has all keys.
pub(super) fn replica_of(master: &Redis, program: &str) -> Redis {
    send(&mut master.client(), "CONFIG SET repl-diskless-sync-delay 0");
    let replica = Redis::start_program(program, &["--replicaof", "127.0.0.1", &master.address.port().to_string()]);
    let is_linked = || replica.client().submit(&["INFO", "replication"]).text().contains("master_link_status:up");
    wait_until("the replica has the keys", || is_linked().then_some(()));
    replica
}

pub(crate) fn a_replica_that_leaves_puts_off_the_finish_once() {
    let (source, target) = sides("SET a b");
    let replica = replica_of(&source, "redis-server");
    let mut follower = Follower::ready(&mut import(&source.url(), target.address(0)));
    send(&mut replica.client(), "REPLICAOF NO ONE");
    follower.signal(Signal::USR1);
    assert!(follower.await_line("not finished:").contains("still the master"));
    follower.finish();
}

pub(crate) fn after_a_failover_the_new_master_is_imported_into_an_emptied_target() {
    for cut in ["PING", "CLIENT KILL TYPE normal; CLIENT KILL TYPE pubsub"] {
        let (old, target) = sides("SET a b");
        let new = replica_of(&old, "redis-server");
        let follower = Follower::ready(&mut import(&old.url(), target.address(0)));
        send(&mut new.client(), "REPLICAOF NO ONE; SET later 1");
        send(&mut old.client(), &format!("MULTI; REPLICAOF 127.0.0.1 {}; {cut}; EXEC", new.address.port()));
        let said = follower.expect(1, &["has become a replica", "save what you need, empty the target, and name the"]);
        assert!(!said.contains("the same command"), "{said}");
        send(&mut target.client(0), "FLUSHALL");
        Follower::ready(&mut import(&new.url(), target.address(0))).finish();
        assert_equal(new.client(), target.client(0));
    }
}

/// Changes a reply to `INFO all` to that of a server which counts expiries as writes.
fn with_counted_expiries(reply: &str) -> Option<String> {
    const WRITES: &str = "rdb_changes_since_last_save:";
    let number = |name| reply.lines().find_map(|line| line.strip_prefix(name)?.parse::<u64>().ok());
    let (writes, expiries) = (number(WRITES)?, number("expired_keys:")?);
    let text =
        reply.split_once("\r\n")?.1.replace(&format!("{WRITES}{writes}"), &format!("{WRITES}{}", writes + expiries));
    Some(format!("${}\r\n{text}", text.len() - 2))
}

pub(crate) fn expiries_that_count_as_writes_do_not_put_off_the_finish() {
    let (source, target) = sides("SET stays 1");
    repeat(&mut source.client(), 5_000, "r('SET', i, i, 'PX', 20 * i)");
    send(&mut source.client(), "CONFIG SET hz 100");
    let proxy = Proxy::start(source.address);
    proxy.change_replies(with_counted_expiries);
    Follower::ready(&mut import(&format!("redis://{}", proxy.address), target.address(0))).finish();
}

pub(crate) fn keys_that_are_written_for_ever_can_be_excluded() {
    for is_followed in [true, false] {
        let (source, target) = sides("MSET a b clock 1 beat,1 1");
        load(&mut source.client(), "first", "f", "1");
        let application = Application::start(&source, "MSET clock 1 beat,1 1");
        let mut command = import(&application.url, target.address(0));
        let excluded = ["--exclude", "clock", "--exclude", "beat,*"];
        let said = if is_followed {
            let mut follower = Follower::ready(&mut command);
            follower.signal(Signal::USR1);
            let refusal = follower.await_line("not finished:");
            assert!(refusal.contains(r#""clock""#) && refusal.contains("--exclude PATTERN"), "{refusal}");
            drop(follower);
            let follower = Follower::ready(command.args(excluded));
            await_copy(&source, &target, "1");
            follower.finish()
        } else {
            run(&mut command, 1, &["still being written", "--exclude PATTERN"]);
            run(command.args(excluded), 0, &[])
        };
        assert!(said.ends_with("--exclude \"clock\"; both sides are equal\n"), "{said}");
        assert_eq!(target.client(0).submit(&["FCALL", "f", "0"]), Value::bulk("1"));
        application.stop();
        send(&mut source.client(), "DEL clock beat,1");
        assert_equal(source.client(), target.client(0));
    }
}

pub(crate) fn append_only_files_are_imported_through_a_redis() {
    let (directory, target) = (tempfile::tempdir().expect("a directory"), Cluster::start(1, &[]));
    let path = directory.path().to_str().expect("text");
    let start = || Redis::start(&["--dir", path, "--appendonly", "yes", "--appendfsync", "always"]);
    send(&mut start().client(), "INCR a");
    for (file, status) in [("", 2), ("appendonly.aof.manifest", 1), ("appendonly.aof.1.incr.aof", 1)] {
        run(&mut import(&format!("{path}/appendonlydir/{file}"), target.address(0)), status, &["a Redis load"]);
    }
    run(&mut import(&start().url(), target.address(0)), 0, &["imported 1 key;"]);
}
