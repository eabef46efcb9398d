//! Runs the commands of the manual's page for mistakes.

use std::collections::HashSet;
use std::fs;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use rustix::process::Signal;
use tempfile::TempDir;

use super::flush_entries::pipeline;
use super::import::contents::{repeat, send};
use super::manual::{CONFIG, block, shell};
use crate::client::{Client, Value, request};
use crate::cluster::{Cluster, STANDALONE, await_reply, wait_until};
use crate::operator::run_with_status;
use crate::replication::crashes::StopGuard;

const PAGE: &str = include_str!("../../../../docs/server/mistakes.md");
const ADDRESSES: &str = "10.0.0.1:7001,10.0.0.2:7001,10.0.0.3:7001";

/// An operator's shell on the machine of one member.
struct Machine {
    directory: TempDir,
    /// What stands for the page's examples.
    replacements: Vec<(&'static str, String)>,
}

impl Machine {
    fn of(cluster: &Cluster, position: usize) -> Machine {
        let directory = tempfile::tempdir().expect("a directory");
        let (data, address) = (cluster.data_dir(position).display().to_string(), cluster.address(position).to_string());
        fs::write(directory.path().join("server.conf"), format!("data = {data}\nlisten = {address}\n"))
            .expect("a file");
        let replacements = vec![(CONFIG, "server.conf".into()), ("/var/lib/leasekv", data), (ADDRESSES, address)];
        Machine { directory, replacements }
    }

    /// Runs the page's block that contains `part`.
    #[track_caller]
    fn run(&self, part: &str) -> String {
        self.run_script(block(PAGE, part))
    }

    #[track_caller]
    fn run_script(&self, script: &str) -> String {
        let script = self.replacements.iter().fold(script.to_owned(), |text, (old, new)| text.replace(old, new));
        run_with_status(&mut shell(&format!("set -e\n{script}"), self.directory.path(), "unused"), 0)
    }

    /// Runs all blocks of a section in their order, and returns the output. `word` is in the listed write to go back to.
    fn follow(&mut self, heading: &str, word: &str) -> String {
        let section = PAGE.split("\n## ").find(|it| it.starts_with(heading)).expect(heading);
        let mut output = String::new();
        for script in section.split("```").filter_map(|it| it.strip_prefix("sh\n")) {
            if script.contains(" import ") {
                // The import may need the space.
                self.run_script("test ! -e /var/lib/leasekv/saved");
            }
            match script.contains("--list-writes") {
                true => self.find(script, word),
                false => output += &self.run_script(script),
            }
        }
        output
    }

    /// Runs a listing, and uses the index of its first line with `word` in all later commands.
    fn find(&mut self, part: &str, word: &str) {
        let listing = self.run(part);
        let line = listing.lines().find(|line| line.contains(word)).unwrap_or_else(|| panic!("{listing}"));
        let index = line.split_whitespace().next().expect("an index");
        self.replacements.insert(0, ("1042", index.to_owned()));
    }
}

/// Sends a request for each number below `count` in pipelines, and checks each reply.
fn for_each(client: &mut Client, count: usize, exchange: impl Fn(usize) -> (Vec<u8>, Value)) {
    for first in (0..count).step_by(1_000) {
        let (requests, replies): (Vec<_>, Vec<_>) = (first..count.min(first + 1_000)).map(&exchange).unzip();
        client.send(&requests.concat()).expect("it reads");
        for (reply, number) in replies.into_iter().zip(first..) {
            assert_eq!(client.read().expect("a reply"), reply, "{number}");
        }
    }
}

/// Flushes `keys` keys and gets them back, while a client writes new keys and overwrites every second old one.
fn drill(keys: usize) {
    let cluster = Cluster::with_data(3, &[]);
    let value = |number: usize| format!("{number:0100}");
    let set = |number| (request(&["SET", &format!("old:{number}"), &value(number)]), Value::ok());
    for_each(&mut cluster.leader_client(), keys, set);
    let (is_over, rounds) = (AtomicBool::new(false), AtomicUsize::new(0));
    let await_writes = || {
        let goal = rounds.load(Ordering::Relaxed) + 20;
        wait_until("the client writes", || (rounds.load(Ordering::Relaxed) >= goal).then_some(()));
    };
    let time = |what: &str, start: Instant| {
        println!("{keys} keys: {what} after {:.1} s", start.elapsed().as_secs_f64());
    };
    std::thread::scope(|scope| {
        let stop = StopGuard(&is_over);
        let load = scope.spawn(|| {
            let (addresses, mut connection, mut longest) = (cluster.addresses(), None, Duration::ZERO);
            while !is_over.load(Ordering::Relaxed) {
                let (round, start) = (rounds.load(Ordering::Relaxed), Instant::now());
                let words = ["MSET", &format!("new:{round}"), "new", &format!("old:{}", 2 * round % keys), "new"];
                assert_eq!(addresses.submit_with_retries(&mut connection, &words), Value::ok());
                longest = longest.max(start.elapsed());
                rounds.fetch_add(1, Ordering::Relaxed);
                std::thread::sleep(Duration::from_millis(1));
            }
            longest
        });
        await_writes();
        assert_eq!(cluster.submit_with_retries(&["FLUSHALL"]), Value::ok());
        await_writes();

        let (mut machine, start) = (Machine::of(&cluster, cluster.leader()), Instant::now());
        machine.run("cp -al");
        machine.find("grep -E", "FLUSHALL");
        time("the flush is found", start);
        machine.run("> before.resp");
        time("the backup is made", start);
        machine.run("rm -r");
        assert!(machine.run("server.conf --existing keep").contains("kept: "));
        time("all are back", start);
        drop(stop);
        let longest = load.join().expect("it writes");
        println!("the slowest of {} other writes took {longest:.0?}", rounds.load(Ordering::Relaxed));
    });

    let mut client = cluster.leader_client();
    let rounds = rounds.into_inner();
    for_each(&mut client, rounds, |round| (request(&["GET", &format!("new:{round}")]), Value::bulk("new")));
    let overwritten: HashSet<usize> = (0..rounds).map(|round| 2 * round % keys).collect();
    for_each(&mut client, keys, |number| {
        let expected = if overwritten.contains(&number) { "new".to_owned() } else { value(number) };
        (request(&["GET", &format!("old:{number}")]), Value::bulk(&expected))
    });
    assert_eq!(client.submit(&["DBSIZE"]).text(), (1 + keys + rounds).to_string());
}

#[test]
fn flushed_keys_come_back_and_newer_writes_stay() {
    drill(10_000);
}

#[test]
#[ignore = "slow"]
fn a_million_flushed_keys_come_back() {
    drill(1_000_000);
}

#[test]
fn the_writes_of_a_bad_script_are_undone() {
    let cluster = Cluster::with_data(3, &[]);
    let mut client = cluster.leader_client();
    send(&mut client, "MSET user:1 good user:2 good order:1 old");
    repeat(&mut client, 1, "r('DEL', 'user:1') r('APPEND', 'user:2', 'bad')");
    send(&mut client, "SET order:1 new; SET user:3 new");
    let mut machine = Machine::of(&cluster, cluster.leader());
    machine.run("cp -al");
    machine.find("grep user:", "DEL");
    machine.run("> before.resp");
    assert!(machine.run("--into 15 --match 'user:*'").contains("restored 2 keys"));
    assert_eq!(client.submit(&["EXISTS", "user:1"]), Value::Integer(0));
    assert!(machine.run("'user:*' --existing replace").contains("restored 2 keys"));
    let values = client.submit(&["MGET", "user:1", "user:2", "user:3", "order:1"]);
    assert_eq!(values, Value::List(["good", "good", "new", "new"].map(Value::bulk).into()));
}

#[test]
fn after_the_undo_of_a_del_a_busy_queue_has_each_acknowledged_job_once() {
    let cluster = Cluster::with_data(3, &[STANDALONE]);
    let (is_over, pushed) = (AtomicBool::new(false), AtomicUsize::new(0));
    let next_job = || pushed.fetch_add(1, Ordering::Relaxed).to_string();
    let await_jobs = || {
        let goal = pushed.load(Ordering::Relaxed) + 50;
        wait_until("the producers push", || (pushed.load(Ordering::Relaxed) >= goal).then_some(()));
    };
    let produce = |mut client: Client| {
        send(&mut client, "SELECT 0");
        while !is_over.load(Ordering::Relaxed) {
            assert!(client.submit(&["LPUSH", "jobs", &next_job()]).integer() > 0);
            assert!(
                client.submit(&["EVAL", "return redis.call('LPUSH', 'jobs', ARGV[1])", "0", &next_job()]).integer() > 0
            );
            std::thread::sleep(Duration::from_millis(1));
        }
    };
    let mut client = cluster.leader_client();
    std::thread::scope(|scope| {
        let _stop = StopGuard(&is_over);
        for route in cluster.routes() {
            let producer = cluster.caller(route).client;
            scope.spawn(move || produce(producer));
        }
        await_jobs();
        pipeline(&mut client, &format!("LPUSH jobs {}; DEL jobs; LPUSH jobs {}", next_job(), next_job()));
        await_jobs();

        let mut machine = Machine::of(&cluster, cluster.leader());
        machine.run("cp -al");
        machine.replacements.push(("grep user:", "grep ' DEL .*jobs'".into()));
        machine.find("grep user:", "DEL");
        assert!(!machine.run("> before.resp").contains("warning"));
        let import = block(PAGE, "'user:*' --existing replace").replace("'user:*'", "jobs").replace("replace", "keep");
        assert!(machine.run_script(&import).contains("kept: \"jobs\""));
        machine.run("--match jobs");
        while client.submit(&["EVAL", block(PAGE, "unpack(jobs)"), "1", "jobs", "RIGHT"]).integer() > 0 {}
    });
    let jobs = client.submit(&["LRANGE", "jobs", "0", "-1"]).into_list();
    let mut jobs = Vec::from_iter(jobs.iter().map(|job| job.text().parse::<usize>().expect("a job")));
    jobs.sort_unstable();
    assert_eq!(jobs, Vec::from_iter(0..pushed.into_inner()));
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn workers_that_go_on_polling_get_each_flushed_job_once() {
    let cluster = Cluster::with_data(3, &[]);
    repeat(&mut cluster.leader_client(), 100, "r('LPUSH', 'jobs', i)");
    send(&mut cluster.leader_client(), "FLUSHALL");
    let polls =
        [&["RPOP", "jobs"][..], &["BRPOP", "jobs", "0.01"], &["EVAL", "return redis.call('RPOP', 'jobs')", "0"]];
    let (is_over, empty_polls) = (AtomicBool::new(false), AtomicUsize::new(0));
    let work = |poll: &[&str]| {
        let (mut client, mut jobs) = (cluster.leader_client(), Vec::new());
        while !is_over.load(Ordering::Relaxed) {
            match client.submit(poll) {
                job @ Value::Bulk(_) => jobs.push(job),
                Value::List(mut key_and_job) => jobs.extend(key_and_job.pop()),
                _ => _ = empty_polls.fetch_add(1, Ordering::Relaxed),
            }
            std::thread::sleep(Duration::from_millis(2));
        }
        jobs
    };
    let mut jobs: Vec<usize> = std::thread::scope(|scope| {
        let stop = StopGuard(&is_over);
        let workers = polls.map(|poll| scope.spawn(move || work(poll)));
        wait_until("there are more polls than jobs", || (empty_polls.load(Ordering::Relaxed) > 150).then_some(()));
        let mut machine = Machine::of(&cluster, cluster.leader());
        machine.run("cp -al");
        assert!(machine.follow("After a flush", "FLUSHALL").contains("restored 2 keys"));
        await_reply("all are taken", || cluster.submit_with_retries(&["LLEN", "jobs"]), &Value::Integer(0));
        drop(stop);
        workers
            .into_iter()
            .flat_map(|it| it.join().expect("it polls"))
            .map(|it| it.text().parse().expect("a job"))
            .collect()
    });
    jobs.sort_unstable();
    assert_eq!(jobs, (1..=100).collect::<Vec<_>>());
}

#[test]
fn the_old_jobs_of_a_list_are_merged_ahead_of_the_new_ones() {
    const OLD_JOBS: usize = 5_002;
    for (push, pop, end) in [("LPUSH", "RPOP", "RIGHT"), ("RPUSH", "LPOP", "LEFT")] {
        let cluster = Cluster::with_data(1, &[]);
        let (mut client, mut machine) = (cluster.client(0), Machine::of(&cluster, 0));
        repeat(&mut client, OLD_JOBS, &format!("r('{push}', 'jobs', i)"));
        send(&mut client, &format!("FLUSHALL; {push} jobs {} {}", OLD_JOBS + 1, OLD_JOBS + 2));
        machine.run("cp -al");
        assert!(machine.follow("After a flush", "FLUSHALL").contains("kept: \"jobs\""));
        machine.run("--match jobs");
        let moved = [(); 3].map(|()| client.submit(&["EVAL", block(PAGE, "unpack(jobs)"), "1", "jobs", end]).integer());
        assert_eq!(moved, [5_000, 2, 0]);
        let jobs = client.submit(&[pop, "jobs", "9999"]).into_list();
        assert!(jobs.iter().map(Value::text).eq((1..=OLD_JOBS + 2).map(|it| it.to_string())), "{end}");
    }
}

#[test]
fn no_import_sets_back_a_counter_in_another_database() {
    let cluster = Cluster::with_data(1, &[]);
    let (mut client, mut machine) = (cluster.client(0), Machine::of(&cluster, 0));
    send(&mut client, "SET user:1 a; SELECT 1; SET user:count 10; SELECT 0; FLUSHDB; SELECT 1; INCRBY user:count 50");
    machine.run("cp -al");
    machine.follow("After a flush", "FLUSHDB");
    PAGE.lines()
        .filter(|it| it.contains(" import ") && it.ends_with("replace"))
        .for_each(|it| _ = machine.run_script(it));
    assert_eq!(client.submit(&["GET", "user:count"]), Value::bulk("60"));
    assert_eq!(cluster.submit_with_retries(&["GET", "first"]), Value::bulk("kept"));
}

#[test]
fn flushed_functions_come_back() {
    let cluster = Cluster::with_data(1, &[]);
    let (mut client, mut machine) = (cluster.client(0), Machine::of(&cluster, 0));
    client.submit(&["FUNCTION", "LOAD", "#!lua name=numbers\nredis.register_function('one', function() return 1 end)"]);
    send(&mut client, "FUNCTION FLUSH");
    machine.run("cp -al");
    machine.follow("After a flush", "FUNCTION FLUSH");
    assert_eq!(client.submit(&["FCALL", "one", "0"]), Value::Integer(1));
}

/// Checks the rescued keys, and restores them into a new server in place of the stopped one.
fn assert_is_rescued(cluster: &mut Cluster, machine: &Machine) {
    assert!(machine.run("--check-backup rescued").contains("is whole, with 1 key"));
    machine.run_script("mv /var/lib/leasekv /var/lib/leasekv.old");
    cluster.restart(0);
    machine.run("import rescued.resp");
    assert_eq!(cluster.submit_with_retries(&["GET", "first"]), Value::bulk("kept"));
}

#[test]
fn the_keys_of_a_running_server_are_rescued_after_rm() {
    let mut cluster = Cluster::with_data(1, &[]);
    let machine = Machine::of(&cluster, 0);
    // Between the two removals, the server could link the log into a new history, and so lose nothing.
    cluster.signal(0, Signal::STOP);
    machine.run_script("rm -r /var/lib/leasekv/history /var/lib/leasekv/log-*");
    cluster.signal(0, Signal::CONT);
    wait_until("it refuses writes", || {
        let reply = cluster.client(0).try_submit(&["SET", "first", "kept"]);
        (reply.ok()? != Value::ok()).then_some(())
    });
    machine.run("--dump --at");
    cluster.kill(0);
    assert_is_rescued(&mut cluster, &machine);
}

#[test]
fn the_keys_of_a_stopped_server_are_rescued_after_rm() {
    let mut cluster = Cluster::with_data(1, &[]);
    let machine = Machine::of(&cluster, 0);
    cluster.terminate(0);
    machine.run_script("rm /var/lib/leasekv/header /var/lib/leasekv/log-*");
    machine.run("--until now > rescued.resp");
    assert_is_rescued(&mut cluster, &machine);
}
