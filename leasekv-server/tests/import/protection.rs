//! What an import may cost its source, also when it stalls.

use rustix::process::Signal;

use super::contents::{assert_equal, info_number, repeat, send};
use super::follower::Follower;
use super::following::{Application, sides};
use super::memory::leave_room;
use super::programs::{Redis, import, run};
use crate::client::{Client, Value};
use crate::cluster::{Cluster, wait_until};
use crate::proxy::Proxy;

/// Sets 200 keys whose names have 400 kB in all.
const BUSY_KEYS: &str = "for i = 1, 200 do redis.call('SET', string.rep('k', 2000) .. i, ARGV[1]) end";
/// Takes from the manual's user what that of release 0.4.0 lacks.
pub(super) const FEWER_RIGHTS: &str = "ACL SETUSER mover -subscribe -function resetchannels";

/// Creates the user `mover` with the password `PASSWORD`, as the manual does.
pub(super) fn add_user(client: &mut Client) {
    let manual = include_str!("../../../docs/server/migrating.md");
    send(client, manual.lines().find(|line| line.starts_with("ACL SETUSER mover")).expect("a user"));
}

/// Overwrites the [`BUSY_KEYS`] so often that tracking sends `megabytes` of names. Returns the number of refusals.
pub(super) fn flood(client: &mut Client, megabytes: usize) -> usize {
    (0..megabytes * 5 / 2).filter(|it| client.submit(&["EVAL", BUSY_KEYS, "0", &it.to_string()]) != Value::Null).count()
}

pub(crate) fn an_import_that_is_cut_off_does_not_fill_the_source() {
    for policy in ["allkeys-lru", "noeviction"] {
        let (source, target) = sides(&format!("CONFIG SET maxmemory 64mb maxmemory-policy {policy}; SET a b"));
        let (proxy, mut client) = (Proxy::start(source.address), source.client());
        add_user(&mut client);
        let url = format!("redis://mover:PASSWORD@{}", proxy.address);
        let follower = Follower::ready(&mut import(&url, target.address(0)));
        let counts = ["warning", "the target never evicts"].map(|part| follower.said().matches(part).count());
        assert_eq!(counts, [usize::from(policy != "noeviction"); 2]);
        proxy.stall(true);
        assert_eq!((flood(&mut client, 120), info_number(&mut client, "evicted_keys")), (0, 0));
    }
}

pub(crate) fn a_lost_connection_is_closed_by_the_import_or_by_its_advice() {
    for login in ["", "mover:PASSWORD@"] {
        let (source, target) = sides("SET a b");
        let (proxy, mut client) = (Proxy::start(source.address), source.client());
        add_user(&mut client);
        let mut command = import(&format!("redis://{login}{}", proxy.address), target.address(0));
        let mut follower = Follower::ready(command.args(["--timeout", "8"]));
        proxy.stall(false);
        follower.await_line("ready:");
        let advice: Vec<_> = follower.said().lines().filter_map(|it| it.split_once("send the source: ")).collect();
        assert_eq!(advice.is_empty(), login.is_empty());
        advice.iter().for_each(|(_, request)| send(&mut client, request));
        assert_eq!(info_number(&mut client, "tracking_clients"), 1);
        follower.finish();
    }
}

pub(crate) fn missing_room_rights_and_limits_are_named_before_the_copy() {
    let limit = "client-output-buffer-limit";
    for (cause, warning, remedy) in [
        (
            &["CONFIG", "SET", "maxmemory", "30mb"][..],
            "raise its maxmemory",
            &["CONFIG", "SET", "maxmemory", "64mb"][..],
        ),
        (
            &["CONFIG", "SET", limit, "pubsub 0 0 0"],
            "'pubsub 32mb 8mb 60'",
            &["CONFIG", "SET", limit, "pubsub 32mb 8mb 60"],
        ),
        (
            &["ACL", "SETUSER", "default", "resetchannels"],
            "+subscribe &leasekv:import",
            &["ACL", "SETUSER", "default", "+subscribe", "&leasekv:import"],
        ),
    ] {
        let (source, target) = sides("SET a b");
        assert_eq!(source.client().submit(cause), Value::ok());
        let said = Follower::ready(&mut import(&source.url(), target.address(0))).finish();
        assert!(said.split_once("importing from").is_some_and(|(before, _)| before.contains(warning)), "{said}");
        assert_eq!(source.client().submit(remedy), Value::ok());
        send(&mut target.client(0), "FLUSHALL");
        assert!(!Follower::ready(&mut import(&source.url(), target.address(0))).said().contains("warning"));
    }
}

/// `MEMORY USAGE` sees the large elements of the list, but not those of the sorted set.
pub(crate) fn large_elements_after_many_small_ones_evict_nothing(program: &str) {
    for add in ["r('RPUSH', 'uneven', v)", "r('ZADD', 'uneven', i, v)"] {
        let source = Redis::start_program(program, &["--maxmemory-policy", "volatile-lru"]);
        let (target, mut client) = (Cluster::start(1, &[]), source.client());
        repeat(&mut client, 1_000, "r('SET', i, i, 'EX', 1000)");
        repeat(&mut client, 11_150, &format!("local v = i .. string.rep('x', i > 11000 and 100000 or 0) {add}"));
        leave_room(&mut client, 8 << 20);
        let said = Follower::ready(&mut import(&source.url(), target.address(0))).finish();
        assert!(said.contains(r#"warning: "uneven" in database 0 may be too large"#), "{said}");
        send(&mut target.client(0), "FLUSHALL");
        run(&mut import(&source.url(), target.address(0)), 0, &["imported 1,001 keys"]);
        assert_eq!(info_number(&mut client, "evicted_keys"), 0);
    }
}

pub(crate) fn several_keys_that_make_a_large_round_are_explained() {
    let (source, target) = sides("SET a b");
    repeat(&mut source.client(), 3, "r('SETRANGE', i, 600000, 'x')");
    let application = Application::start(&source, "SETRANGE 1 0 y; SETRANGE 2 0 y; SETRANGE 3 0 y");
    let mut follower = Follower::start(&mut import(&application.url, target.address(0)));
    follower.await_line("large round:");
    application.stop();
    follower.finish();
    assert_equal(source.client(), target.client(0));
}

pub(crate) fn tools_end_on_signals_as_the_first_process_of_a_container() {
    let (source, target) = sides("SET a b");
    for signal in [Signal::TERM, Signal::INT] {
        let (plain, mut unshare) = (import(&source.url(), target.address(0)), crate::child::command("unshare"));
        unshare.args(["-Urpf", "--kill-child"]).arg(plain.get_program()).args(plain.get_args());
        let follower = Follower::ready(&mut unshare);
        assert!(follower.said().contains("docker kill -s USR1"));
        let parent = format!("\nPPid:\t{}\n", follower.id());
        let inner = wait_until("the import is found", || {
            let mut processes = std::fs::read_dir("/proc").expect("Linux").flatten();
            let status = |it: &std::fs::DirEntry| std::fs::read_to_string(it.path().join("status")).unwrap_or_default();
            processes.find(|it| status(it).contains(&parent))?.file_name().to_str()?.parse().ok()
        });
        rustix::process::kill_process(rustix::process::Pid::from_raw(inner).expect("an ID"), signal).expect("it runs");
        follower.expect(128 + signal.as_raw(), &[]);
    }
}

pub(crate) fn the_warning_on_room_comes_although_many_keys_are_too_large() {
    let (source, target) = sides("SET a b");
    let mut client = source.client();
    repeat(&mut client, 300, "r('RPUSH', i % 3, string.rep('x', 220000))");
    leave_room(&mut client, 42 << 20);
    let mut follower = Follower::ready(&mut import(&source.url(), target.address(0)));
    leave_room(&mut client, 5 << 20);
    follower.await_line("warning: the source is");
    assert_eq!(follower.said().matches("may be too large").count(), 1, "{}", follower.said());
}
