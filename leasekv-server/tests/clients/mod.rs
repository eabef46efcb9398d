//! Tests third-party Redis clients against leasekv.
//!
//! The main tests put a cluster of three servers under load, while killing and stopping its leaders. They check that:
//!
//! - The client reports no error to its user. The exceptions are redis-py's Sentinel client, redis-rs and redis-cli,
//!   for which the test itself retries.
//! - The history of all requests is linearizable.
//! - No acknowledged write is lost.
//!
//! Each key has only one writer. Clients retry after a broken connection, so a write may take effect twice. With
//! several writers, the duplicate could overwrite a newer value and break linearizability.
//!
//! Further tests cover a dead follower, a frozen leader, and higher-level libraries such as job queues. The libraries
//! run both with Sentinel and with a plain URL. Limiters, locks and semaphores also run under [`contention`].
//!
//! A test is ignored if its client is not installed. `.ci/install` installs all of them in `target/clients`. Name
//! that directory in `PYTHONPATH`, and its `node_modules` in `NODE_PATH`.

mod contention;
mod embedded;
mod haproxy;
mod log;
mod queues;
mod script;
mod standalone;
mod traefik;
mod users;

use std::io::{BufRead, BufReader};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::thread;

use leasekv::linearizability::history::History;
use leasekv::linearizability::{Outcome, check};
use libtest_mimic::Trial;
use rustix::process::Signal;

use self::log::Log;
use crate::child;
use crate::cluster::{self, Cluster};
use crate::needs::{Need, slow};
use haproxy::Haproxy;
use standalone::Members;

/// The number of concurrent clients (workers) in a test. No two of them write the same key.
const WORKERS: usize = 4;
/// The number of keys that each worker writes.
const KEYS: usize = 3;
/// The number of replies that each client must receive before the test injects the next fault.
const ANSWERS_PER_FAULT: usize = 25;

/// What the examples in `libraries` import.
const PYTHON_LIBRARIES: [&str; 13] = [
    "aiocache",
    "cachelib",
    "django",
    "django_redis",
    "dogpile.cache",
    "flask",
    "flask_caching",
    "flask_session",
    "limits",
    "pottery",
    "redis",
    "redis_lock",
    "redlock",
];
const NODE_LIBRARIES: [&str; 18] = [
    "@fastify/rate-limit",
    "@keyv/redis",
    "@sesamecare-oss/redlock",
    "@socket.io/redis-adapter",
    "connect-redis",
    "express",
    "express-rate-limit",
    "express-session",
    "fastify",
    "ioredis",
    "keyv",
    "rate-limit-redis",
    "rate-limiter-flexible",
    "redis-semaphore",
    "redlock",
    "sliding-window-rate-limiter",
    "socket.io",
    "socket.io-client",
];

/// Where `.ci/install` puts the pinned libraries.
const CLIENTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../target/clients");

/// A function that runs Redis clients against the given servers until the test ends.
type Workload = fn(&[SocketAddr], &Log);

pub(crate) fn trials() -> Vec<Trial> {
    let redis_py = &python_modules(interpreter("python3"), &["redis.cluster"]);
    let ioredis = &node_packages(&["ioredis"]);
    let node_clients = &node_packages(&["ioredis", "redis"]);
    let python_libraries = &python_modules(interpreter("python3"), &PYTHON_LIBRARIES);
    let node_libraries = &node_packages(&NODE_LIBRARIES);
    let trials = vec![
        failover_trial("redis_rs", &Need::NOTHING, |servers, log| {
            embedded::work(log, || embedded::RedisRs::new(servers));
        }),
        Need::NOTHING.trial("redis_rs_with_lease_reads", || {
            outlives_leaders(&["--reads", "lease"], |servers, log| {
                embedded::work(log, || embedded::RedisRs::new(servers))
            });
        }),
        failover_trial("redis_cli", &Need::program("redis-cli"), |servers, log| {
            embedded::work(log, || embedded::RedisCli::new(servers));
        }),
        failover_trial("redis_py", redis_py, |servers, log| {
            script::run("python3", "redis_py.py", "cluster", servers, log);
        }),
        failover_trial("redis_py_sentinel", redis_py, |servers, log| {
            script::run("python3", "redis_py.py", "sentinel", servers, log);
        }),
        failover_trial("ioredis", ioredis, |servers, log| {
            script::run("node", "ioredis.js", "cluster", servers, log);
        }),
        failover_trial("ioredis_sentinel", ioredis, |servers, log| {
            script::run("node", "ioredis.js", "sentinel", servers, log);
        }),
        dead_follower_trial("python3", "everyday.py", redis_py),
        dead_follower_trial("node", "everyday.js", node_clients),
        dead_follower_trial("python3", "scripts.py", redis_py),
        dead_follower_trial("node", "scripts.js", node_clients),
    ];
    let trials = trials.into_iter().chain([
        databases_trial("python3", "databases.py", redis_py),
        databases_trial("node", "databases.js", node_clients),
        stopped_leader_trial("node", "frozen.js", node_clients, |cluster, leader| {
            cluster.signal(leader, Signal::STOP);
        }),
        stopped_leader_trial("python3", "libraries.py", python_libraries, Cluster::kill),
        stopped_leader_trial("node", "libraries.js", node_libraries, Cluster::kill),
        balanced_trial("python3", "libraries.py", python_libraries),
        balanced_trial("node", "libraries.js", node_libraries),
        cache_trial("python3", "caches.py", &python_modules(interpreter("python3"), &["cashews", "redis"])),
        cache_trial("node", "caches.js", node_clients),
        cache_trial("python3", "redis_py_cache.py", redis_py),
        cache_trial("python3", "redis_py_streams.py", redis_py),
        faststream_trial("faststream_claims.py"),
        large_library_trial("prefect", "prefect_redis", "prefect_events.py"),
        large_library_trial("redis-om", "redis_om", "redis_om_fields.py"),
        traefik::trial(),
    ]);
    // The tests of job queue libraries and of contention are slow, so start them first.
    let first = queues::trials().chain(contention::trials(python_libraries, node_libraries));
    let trials = first.chain(haproxy::trials()).chain(users::trials()).chain(trials);
    trials.collect()
}

/// Python or Node.js, with the pinned libraries.
fn interpreter(program: &str) -> Command {
    let mut command = child::command(program);
    command.env("PYTHONPATH", CLIENTS).env("NODE_PATH", format!("{CLIENTS}/node_modules"));
    command
}

fn python_modules(mut python: Command, modules: &[&str]) -> Need {
    let find = "import sys; from importlib.util import find_spec; assert all(map(find_spec, sys.argv[1:]))";
    Need::probe(&format!("Python's {}", modules.join(", ")), python.args(["-c", find]).args(modules))
}

fn node_packages(packages: &[&str]) -> Need {
    let find = "process.argv.slice(1).forEach((name) => fs.accessSync(`${process.env.NODE_PATH}/${name}`))";
    Need::probe(&format!("Node's {}", packages.join(", ")), interpreter("node").args(["-e", find]).args(packages))
}

fn failover_trial(client: &str, need: &Need, work: Workload) -> Trial {
    need.trial(client, move || outlives_leaders(&[], work))
}

/// Creates a test that kills one of two followers, and then runs a client script. The script's arguments are the ports
/// of the leader and the surviving follower.
fn dead_follower_trial(program: &'static str, script: &'static str, need: &Need) -> Trial {
    let test = move || {
        let mut cluster = Cluster::start(3, &[]);
        let leader = cluster.leader();
        let positions = [leader, (leader + 1) % 3];
        cluster.kill((leader + 2) % 3);
        for position in positions {
            cluster::wait_until("the dead one is noticed", || {
                let nodes = cluster.client(position).submit(&["CLUSTER", "NODES"]).text();
                (nodes.matches("fail").count() == 1).then_some(())
            });
        }
        let mut command = interpreter(program);
        command.arg(path_of(script));
        command.args(positions.map(|position| cluster.address(position).port().to_string()));
        run(command)
    };
    need.trial(script, test)
}

/// Creates a test of Redis' numbered databases, which runs `script` against a single server.
fn databases_trial(program: &'static str, script: &'static str, need: &Need) -> Trial {
    let test = move || {
        let server = Cluster::start(1, &[]);
        let mut command = interpreter(program);
        command.arg(path_of(script));
        command.arg(server.address(0).port().to_string());
        run(command)
    };
    need.trial(script, test)
}

/// Creates a test that stops the leader while a client script runs. The script prints "ready" and waits. The test then
/// stops the leader with `stop`, and closes the script's stdin to let it continue.
///
/// The script's arguments are the ports of the two followers and then of the leader.
fn stopped_leader_trial(
    program: &'static str,
    script: &'static str,
    need: &Need,
    stop: fn(&mut Cluster, usize),
) -> Trial {
    let test = move || {
        let mut cluster = Cluster::start(3, &[]);
        let leader = cluster.leader();
        let positions = [leader + 1, leader + 2, leader].map(|position| position % 3);
        let mut command = interpreter(program);
        command.arg(path_of(script));
        command.args(positions.map(|position| cluster.address(position).port().to_string()));
        interrupt(&mut command, || {
            assert_eq!(cluster.leader(), leader);
            stop(&mut cluster, leader);
        });
    };
    need.trial(script, test)
}

/// Like [`stopped_leader_trial`], but the script has only the URL of HAProxy, and the leader is killed.
fn balanced_trial(program: &'static str, script: &'static str, need: &Need) -> Trial {
    let test = move || {
        let mut members = Members::start();
        let haproxy = Haproxy::start(&members);
        let mut command = interpreter(program);
        command.arg(path_of(script)).env("REDIS_URL", standalone::url(haproxy.address));
        interrupt(&mut command, || members.cluster.kill(members.cluster.leader()));
    };
    need.and(&haproxy::need()).trial(&format!("haproxy/{script}"), test)
}

/// Like [`stopped_leader_trial`], but the script has only the standalone port of a follower, and the leader is killed.
fn cache_trial(program: &'static str, script: &'static str, need: &Need) -> Trial {
    need.trial(script, move || stays_at_a_follower(interpreter(program), script))
}

/// The same for FastStream, whose dependencies are in a folder of their own.
fn faststream_trial(script: &'static str) -> Trial {
    let python = || {
        let mut python = interpreter("python3");
        python.env("PYTHONPATH", format!("{CLIENTS}/for-faststream:{CLIENTS}"));
        python
    };
    python_modules(python(), &["faststream", "redis"]).trial(script, move || stays_at_a_follower(python(), script))
}

/// The same for a large Python `package`, which `.ci/install-long` puts into a folder of its own.
fn large_library_trial(package: &'static str, module: &str, script: &'static str) -> Trial {
    let python = move || {
        let mut python = interpreter("python3");
        python.env("PYTHONPATH", format!("{}/../target/long-clients/{package}", env!("CARGO_MANIFEST_DIR")));
        python
    };
    slow(python_modules(python(), &[module]).trial(script, move || stays_at_a_follower(python(), script)))
}

fn stays_at_a_follower(mut interpreter: Command, script: &str) {
    let mut members = Members::start();
    let leader = members.cluster.leader();
    interpreter.arg(path_of(script)).arg(members.standalone[(leader + 1) % 3].port().to_string());
    interrupt(&mut interpreter, || members.cluster.kill(leader));
}

/// Runs a script until it prints "ready", calls `fault`, and closes the script's stdin. The script must then succeed.
fn interrupt(command: &mut Command, fault: impl FnOnce()) {
    command.stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut child = command.spawn().expect("it is installed");
    let mut stdout = BufReader::new(child.stdout.take().expect("a pipe"));
    let mut line = String::new();
    stdout.read_line(&mut line).expect("a line");
    assert_eq!(line, "ready\n");
    fault();
    drop(child.stdin.take());
    let ended = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
        cluster::wait_until("the script ends", || child.try_wait().expect("a child"))
    }));
    // If the script hangs, it must not outlive the test.
    let _ = child.kill();
    assert!(ended.expect("it ends by itself").success());
}

fn run(mut command: Command) {
    let output = command.output().expect("it is installed");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

fn path_of(script: &str) -> PathBuf {
    [env!("CARGO_MANIFEST_DIR"), "tests/clients", script].iter().collect()
}

fn outlives_leaders(options: &[&str], work: Workload) {
    let mut cluster = Cluster::start(3, options);
    cluster.leader();
    let servers: Vec<SocketAddr> = (0..3).map(|position| cluster.address(position)).collect();
    let log = Log::new();
    thread::scope(|scope| {
        // The clients must also stop if this thread panics. Otherwise the test would never end.
        let over = log.stop_on_drop();
        scope.spawn(|| work(&servers, &log));
        log.await_answers(ANSWERS_PER_FAULT);
        for is_killed in [true, false, true] {
            let leader = cluster.leader();
            match is_killed {
                true => cluster.kill(leader),
                false => assert!(cluster.terminate(leader).success()),
            }
            log.await_answers(ANSWERS_PER_FAULT);
            cluster.restart(leader);
            log.await_answers(ANSWERS_PER_FAULT);
        }
        drop(over);
    });
    let lines = log.into_lines();
    let history = History::read(lines.as_bytes());
    let history = history.unwrap_or_else(|error| panic!("{error}\n{lines}"));
    match check(&history.operations) {
        Outcome::Linearizable { keys } => assert_eq!(keys, WORKERS * KEYS),
        Outcome::Violation(violation) => panic!("{violation}"),
        Outcome::GaveUp { key, .. } => panic!("{key} has too many operations at once"),
    }
}
