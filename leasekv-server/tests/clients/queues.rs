//! Tests third-party job queue libraries against a cluster whose leader is killed repeatedly.
//!
//! The directory `queues` holds a program for each library. Each program gets a URL or the members' ports, and a role:
//! - `ROLE=producer`: reads numbers from stdin, enqueues a job for each, and prints `added N` or `failed N`.
//! - `ROLE=worker`: runs the jobs one at a time, and prints `ran N` for each.

use std::collections::{BTreeMap, BTreeSet};
use std::env;
use std::ffi::OsString;
use std::fs::{self, File};
use std::io::Write;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};

use libtest_mimic::Trial;
use rustix::process::{Pid, Signal, kill_process, kill_process_group};
use tempfile::TempDir;

use super::haproxy::{self, Haproxy};
use super::standalone::{Members, url};
use super::{CLIENTS, interpreter, node_packages, path_of, python_modules};
use crate::cluster::{Cluster, USERS_PAGE, users_of_manual, wait_until};
use crate::import::follower::Follower;
use crate::import::programs::{Redis, import};
use crate::needs::{Need, slow};

/// The number of jobs that the test enqueues as one batch.
const JOBS: usize = 10;

/// A job queue library, and how it is expected to behave when a worker loses its connection. Some libraries lose or
/// repeat jobs; `docs/server/clients.md` explains why.
#[derive(Clone, Copy)]
struct Library {
    package: &'static str,
    example: &'static str,
    /// A Redis key that exists while an interrupted job is waiting to be retried.
    pending_key: &'static str,
    /// The number of jobs that the library may lose after acknowledging them.
    max_lost: usize,
    /// The number of duplicate job runs that the test tolerates.
    max_repeated: usize,
    restart: Restart,
}

/// Whether a worker must be restarted after a leader change.
#[derive(Clone, Copy, PartialEq)]
enum Restart {
    Never,
    /// The worker may exit, and must then be restarted.
    IfEnded,
    /// The worker must be restarted although it is still running, because some jobs may be stuck until then.
    ToFreeJobs,
}

const LIBRARIES: [Library; 8] = [
    Library { max_repeated: 1, restart: Restart::IfEnded, ..exactly_once("arq", "arq_jobs.py", "arq:queue") },
    exactly_once("bullmq", "bullmq.js", "bull:example:active"),
    exactly_once("bull", "bull.js", "bull:example:active"),
    exactly_once("bee-queue", "bee_queue.js", "bq:example:active"),
    Library { max_lost: 1, max_repeated: 1, ..exactly_once("celery", "celery_jobs.py", "celery") },
    Library { restart: Restart::ToFreeJobs, ..exactly_once("dramatiq", "dramatiq_jobs.py", "dramatiq:default.msgs") },
    Library { max_lost: 1, restart: Restart::IfEnded, ..exactly_once("rq", "rq_jobs.py", "rq:queue:default") },
    Library { max_lost: 1, ..exactly_once("huey", "huey_jobs.py", "huey.redis.example") },
];

const MOVING: Library = exactly_once("bullmq", "bullmq_moving.js", "bull:example:active");

/// It is tested only at the standalone port.
const STREAQ: Library = exactly_once("streaq", "streaq_jobs.py", "streaq:default:index:running");

/// Describes a library that runs each job exactly once, and whose worker never needs a restart.
const fn exactly_once(package: &'static str, example: &'static str, pending_key: &'static str) -> Library {
    Library { package, example, pending_key, max_lost: 0, max_repeated: 0, restart: Restart::Never }
}

pub(crate) fn trials() -> impl Iterator<Item = Trial> {
    let haproxy = haproxy::need();
    let need = MOVING.need().and(&Need::program("redis-server"));
    let moving = need.trial(&format!("queues/{}", MOVING.example), an_application_moves_in_with_jobs_in_flight);
    let failovers = LIBRARIES.into_iter().flat_map(move |library| {
        let (need, example) = (library.need(), library.example);
        let stays = |kills| {
            need.trial(&format!("queues/{kills}_kills/{example}"), move || {
                a_member_that_stays_hides_kills(library, kills)
            })
        };
        let mut trials = vec![
            need.trial(&format!("queues/{example}"), move || jobs_outlive_leaders(library, Route::Sentinel)),
            slow(need.and(&haproxy).trial(&format!("queues/haproxy/{example}"), move || {
                jobs_outlive_leaders(library, Route::Haproxy);
            })),
            slow(stays(20)),
        ];
        if library.max_lost + library.max_repeated > 0 {
            trials.push(stays(2));
        }
        trials
    });
    let streaq = |kills| {
        let name = format!("queues/{kills}_kills/{}", STREAQ.example);
        STREAQ.need().trial(&name, move || a_member_that_stays_hides_kills(STREAQ, kills))
    };
    let restricted = LIBRARIES.into_iter().filter_map(|library| {
        let rights = match library.package {
            "bullmq" => ["~bull:*", "+client|list"],
            "celery" => ["~celery* ~_kombu.* ~unacked* ~*.pidbox* &*", "~mail*"],
            _ => return None,
        };
        Some([("killed", false), ("frozen", true)].map(|(fault, freezes)| {
            let name = format!("users/{fault}/{}", library.example);
            library.need().trial(&name, move || runs_as_a_restricted_user(library, rights, freezes))
        }))
    });
    failovers.chain(restricted.flatten()).chain([moving, streaq(2), slow(streaq(20))])
}

/// Jobs run through a failover, and through the manual's change of a password. After that, the library does what needs the
/// `extra` right.
fn runs_as_a_restricted_user(library: Library, [patterns, extra]: [&str; 2], freezes: bool) {
    assert!([patterns, extra].iter().all(|rules| USERS_PAGE.contains(&format!("`{rules}`"))));
    let users = users_of_manual().replace("~app:* &app:*", patterns);
    let mut cluster = Cluster::with_users(3, &users, &[]);
    let (leader, own) = (cluster.leader(), (cluster.leader() + 1) % 3);
    cluster.standalone_client(own);
    let url = format!("redis://app:APP-PASSWORD@{}", cluster.standalone_address(own));
    let mut queue = Queue::new(library, &cluster, Some(url.clone()));
    queue.start_worker();
    queue.request(2 * JOBS);
    queue.wait("jobs flow", |jobs| !jobs.runs.is_empty());
    queue.request(JOBS);
    if freezes {
        cluster.signal(leader, Signal::STOP);
        let all = queue.add(JOBS);
        queue.wait("all jobs have run", |jobs| jobs.runs.len() == all);
    }
    cluster.kill(leader);
    cluster.reload_users(&users.replace(">APP-", ">NEW-PASSWORD >APP-"));
    let all = queue.add(JOBS);
    queue.wait("all jobs have run", |jobs| jobs.runs.len() == all && is_drained(library, &cluster));

    queue.stop_worker();
    queue.stop_producer();
    let app = users.lines().find(|line| line.starts_with("user app ")).expect("a user");
    let users = users.replace(app, &format!("{app} {extra}"));
    cluster.reload_users(&users.replace(">APP-", ">NEW-PASSWORD >APP-"));
    queue.command.env("REDIS_URL", url.replace("APP-", "NEW-")).env("QUEUE", "mail").env("LIST_WORKERS", "1");
    queue.start_producer();
    queue.start_worker();
    cluster.reload_users(&users.replace(">APP-", ">NEW-"));
    let all = queue.add(JOBS);
    let jobs = queue.wait("all jobs have run", |jobs| jobs.runs.len() == all);
    assert_eq!((jobs.added.len(), jobs.repeats()), (all, 0));
    assert!((0..3).all(|position| !cluster.log(position).contains(") is refused")));
}

/// Takes the steps of `docs/server/migrating.md`.
fn an_application_moves_in_with_jobs_in_flight() {
    let (source, members) = (Redis::start(&[]), Members::start());
    let count = |command, state| source.client().submit(&[command, &format!("bull:example:{state}")]).text();
    let mut queue = Queue::new(MOVING, &members.cluster, Some(url(source.address)));
    queue.command.env("HOLD_FROM", "201");
    queue.start_worker();
    queue.add(50);

    queue.request(100);
    let follower = Follower::ready(&mut import(&source.url(), members.cluster.address(0)));
    queue.add(100);
    queue.wait("the worker holds two jobs", |jobs| {
        jobs.runs.len() == 180 && count("ZCARD", "completed") == "180" && count("LLEN", "active") == "2"
    });

    queue.stop_worker();
    queue.stop_producer();
    assert_eq!([count("LLEN", "active"), count("LLEN", "wait"), count("ZCARD", "delayed")], ["2", "43", "25"]);
    follower.finish();
    drop(source);

    queue.command.env("REDIS_URL", url(members.standalone[0])).env_remove("HOLD_FROM");
    queue.start_producer();
    queue.start_worker();
    let all = queue.add(9);
    let completed = || members.cluster.submit_with_retries(&["ZCARD", "bull:example:completed"]).text();
    let jobs = queue.wait("all jobs have run", |jobs| jobs.runs.len() == all && completed() == all.to_string());
    assert_eq!((jobs.added.len(), jobs.repeats()), (all, 0));
}

/// With a plain URL at a member that stays alive, no library has an error, loses a job, repeats one, or needs a restart.
fn a_member_that_stays_hides_kills(library: Library, kills: usize) {
    let mut members = Members::start();
    let own = (members.cluster.leader() + 1) % 3;
    let library = Library { restart: Restart::Never, ..library };
    let mut queue = Queue::new(library, &members.cluster, Some(url(members.standalone[own])));
    queue.start_worker();
    for _ in 0..kills {
        let before = queue.requested;
        queue.request(2 * JOBS);
        queue.wait("jobs flow", |jobs| jobs.runs.len() > before);
        // The producer must be busy, too.
        queue.request(JOBS);
        members.crash_leader_but_not(own);
    }
    let all = queue.add(1);
    queue.wait("all jobs have run", |jobs| jobs.runs.len() == all && is_drained(library, &members.cluster));
    let jobs = Jobs::parse(&queue.read("stdout"));
    assert_eq!((jobs.added.len(), jobs.repeats()), (all, 0));
}

fn is_drained(library: Library, cluster: &Cluster) -> bool {
    cluster.leader_client().submit(&["TYPE", library.pending_key]).text() == "none"
}

/// How a library reaches the cluster. Either way, it loses its connections to a leader that is killed.
#[derive(Clone, Copy, PartialEq)]
enum Route {
    Sentinel,
    Haproxy,
}

fn jobs_outlive_leaders(library: Library, route: Route) {
    let mut members = Members::start();
    let haproxy = (route == Route::Haproxy).then(|| Haproxy::start(&members));
    let mut queue = Queue::new(library, &members.cluster, haproxy.as_ref().map(|it| url(it.address)));

    // Kill the leader while jobs are queued and no worker has started yet. Each job must still run exactly once.
    queue.add(JOBS);
    let leader = members.cluster.leader();
    members.cluster.kill(leader);
    members.restart(leader);
    queue.add(JOBS);
    queue.start_worker();
    let before = queue.wait("the waiting jobs have run", |jobs| jobs.missing().is_empty());
    assert_eq!(before.repeats(), 0);

    // Kill the leader while the producer and the worker are both busy.
    let leader = members.cluster.leader();
    queue.request(6 * JOBS);
    queue.wait("jobs flow", |jobs| jobs.runs.len() >= before.runs.len() + JOBS / 2);
    members.cluster.kill(leader);
    let last = queue.add(JOBS);
    queue.wait("the last job has run", |jobs| jobs.runs.contains_key(&last));
    if library.restart == Restart::ToFreeJobs {
        queue.stop_worker();
        queue.start_worker();
    }
    queue.wait("no interrupted job is left", |_| is_drained(library, &members.cluster));

    // Add a final batch, which queues up behind any retried jobs. Once its last job has run, the queue is drained.
    let last = queue.add(JOBS);
    let jobs = queue.wait("the acknowledged jobs have run", |jobs| {
        jobs.runs.contains_key(&last) && jobs.missing().len() <= library.max_lost
    });
    let (example, lost, repeats) = (library.example, jobs.missing().len(), jobs.repeats());
    eprintln!("{example}: {lost} lost, {repeats} repeated");
    assert!(repeats <= library.max_repeated);
}

impl Library {
    fn is_python(&self) -> bool {
        self.example.ends_with(".py")
    }

    /// The folder `for-PACKAGE` comes first, so that a library can have its own versions of its dependencies.
    fn python_path(&self) -> OsString {
        let paths = [format!("{CLIENTS}/for-{}", self.package).into(), CLIENTS.into(), path_of("")];
        env::join_paths(paths).expect("paths without colons")
    }

    fn interpreter(&self) -> Command {
        let mut command = interpreter(if self.is_python() { "python3" } else { "node" });
        command.env("PYTHONPATH", self.python_path());
        command
    }

    fn need(&self) -> Need {
        match self.is_python() {
            true => python_modules(self.interpreter(), &[self.package]),
            false => node_packages(&[self.package]),
        }
    }
}

/// The outcome of each job, parsed from the output of the producer and the workers.
#[derive(Debug, Default)]
struct Jobs {
    added: BTreeSet<usize>,
    /// The jobs for which the producer got an error. They may run nevertheless.
    failed: BTreeSet<usize>,
    /// The number of runs of each job.
    runs: BTreeMap<usize, usize>,
}

impl Jobs {
    fn parse(output: &str) -> Jobs {
        let mut jobs = Jobs::default();
        let (whole_lines, _) = output.rsplit_once('\n').unwrap_or_default();
        for (event, number) in whole_lines.lines().filter_map(|line| line.split_once(' ')) {
            match (event, number.parse()) {
                ("added", Ok(number)) => _ = jobs.added.insert(number),
                ("failed", Ok(number)) => _ = jobs.failed.insert(number),
                ("ran", Ok(number)) => *jobs.runs.entry(number).or_default() += 1,
                _ => {}
            }
        }
        jobs
    }

    /// The acknowledged jobs that have not run.
    fn missing(&self) -> Vec<usize> {
        let added = self.added.iter().copied();
        added.filter(|job| !self.runs.contains_key(job)).collect()
    }

    /// A number that grows when a job is acknowledged, and when it runs for the first time.
    fn progress(&self) -> usize {
        self.added.len() + self.runs.len()
    }

    fn repeats(&self) -> usize {
        self.runs.values().map(|runs| runs - 1).sum()
    }
}

/// A child process in its own process group. Dropping this value kills the whole group.
pub(super) struct Process(pub(super) Child);

impl Process {
    fn has_ended(&mut self) -> bool {
        self.0.try_wait().expect("a child").is_some()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = kill_process_group(Pid::from_child(&self.0), Signal::KILL);
        let _ = self.0.wait();
    }
}

/// A running job queue: the producer and worker processes for one library.
struct Queue {
    library: Library,
    command: Command,
    producer: Process,
    worker: Option<Process>,
    /// How many jobs the test has asked the producer to add. Jobs are numbered from 1.
    requested: usize,
    /// The directory with the files `stdout` and `stderr`, which the processes share.
    output: TempDir,
}

impl Queue {
    /// Starts the producer. The library uses the plain `url`, or else Sentinel.
    fn new(library: Library, cluster: &Cluster, url: Option<String>) -> Queue {
        let output = TempDir::new().expect("a directory");
        let [stdout, stderr] = ["stdout", "stderr"].map(|name| {
            let path = output.path().join(name);
            File::options().create(true).append(true).open(path).expect("a file")
        });
        let mut command = library.interpreter();
        command.arg(path_of("queues").join(library.example));
        match url {
            Some(url) => command.env("REDIS_URL", url),
            None => command.env_remove("REDIS_URL").args((0..3).map(|it| cluster.address(it).port().to_string())),
        };
        command.stdin(Stdio::piped()).stdout(stdout).stderr(stderr);
        let producer = command.process_group(0).env("ROLE", "producer").spawn();
        let producer = Process(producer.expect("it is installed"));
        Queue { library, command, producer, worker: None, requested: 0, output }
    }

    fn start_producer(&mut self) {
        self.producer = Process(self.command.env("ROLE", "producer").spawn().expect("it is installed"));
    }

    fn stop_producer(&mut self) {
        drop(self.producer.0.stdin.take());
        wait_until("the producer ends", || self.producer.has_ended().then_some(()));
    }

    fn start_worker(&mut self) {
        let worker = self.command.env("ROLE", "worker").spawn();
        self.worker = Some(Process(worker.expect("it is installed")));
    }

    fn stop_worker(&mut self) {
        let mut worker = self.worker.take().expect("a worker");
        kill_process(Pid::from_child(&worker.0), Signal::TERM).expect("a process");
        wait_until("the worker ends", || worker.has_ended().then_some(()));
    }

    /// Tells the producer to enqueue `count` more jobs. Does not wait for the result.
    fn request(&mut self, count: usize) {
        let stdin = self.producer.0.stdin.as_mut().expect("a pipe");
        for _ in 0..count {
            self.requested += 1;
            writeln!(stdin, "{}", self.requested).expect("a running producer");
        }
    }

    /// Enqueues batches of `count` jobs until a whole batch is acknowledged. Returns the last job's ID.
    fn add(&mut self, count: usize) -> usize {
        wait_until("jobs are acknowledged", || {
            let first = self.requested + 1;
            self.request(count);
            let last = self.requested;
            let jobs = self.wait("the producer answers", |jobs| jobs.added.len() + jobs.failed.len() == last);
            (jobs.added.range(first..).count() == count).then_some(last)
        })
    }

    /// Waits until the jobs satisfy the condition `holds`. Restarts a worker that exits, if that is expected for this
    /// library. Any other exit of the worker or the producer fails the test.
    ///
    /// The timeout starts again whenever the jobs make progress, because their rate depends on the machine.
    fn wait(&mut self, what: &str, holds: impl Fn(&Jobs) -> bool) -> Jobs {
        let mut progress = 0;
        loop {
            let (jobs, is_done) = wait_until(what, || {
                assert!(!self.producer.has_ended(), "the producer has ended");
                if self.worker.as_mut().is_some_and(Process::has_ended) {
                    assert!(self.library.restart == Restart::IfEnded, "the worker has ended");
                    self.start_worker();
                }
                let jobs = Jobs::parse(&self.read("stdout"));
                let is_done = holds(&jobs);
                (is_done || jobs.progress() > progress).then_some((jobs, is_done))
            });
            if is_done {
                return jobs;
            }
            progress = jobs.progress();
        }
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.output.path().join(name)).unwrap_or_default()
    }
}

impl Drop for Queue {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let (example, jobs) = (self.library.example, Jobs::parse(&self.read("stdout")));
            eprintln!("--- {example}: {:?} are missing in {jobs:?}", jobs.missing());
            eprintln!("{}", self.read("stderr"));
        }
    }
}
