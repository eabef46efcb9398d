//! Causes background work in three leasekv-servers or three Valkeys, and finds out when it begins and ends.

use std::ops::Range;
use std::process::{Command, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant, SystemTime};

use redis::{Connection, InfoDict, Pipeline};

use crate::codec::key;
use crate::steady::VALUE;
use crate::systems::{Kind, System};

const MEMBERS: usize = 3;
const POLL_INTERVAL: Duration = Duration::from_millis(20);
const TIMEOUT: Duration = Duration::from_secs(600);
/// The pause between the preparation of an event and its beginning.
const SETTLING: Duration = Duration::from_secs(1);
const BALLAST_BYTES: usize = 128 << 10;
/// More than the log that leasekv keeps for a follower, and than Valkey's backlog.
const MISSED_BYTES: usize = 56 << 20;

/// The periods in which the servers have worked on an event. Its preparation is not among them.
pub(crate) type Periods = Vec<Range<Instant>>;

pub(crate) struct Cluster {
    pub(crate) system: System,
    pub(crate) leader: usize,
    connection: Connection,
    keys: u64,
}

impl Cluster {
    pub(crate) fn start(kind: Kind, program: &str, round_trip: Duration, keys: u64) -> Cluster {
        let system = System::start_distant(kind, program, round_trip);
        let leader = system.leader();
        let mut cluster = Cluster { connection: connect(&system, leader), system, leader, keys };
        for chunk in Vec::from_iter((0..keys).map(key)).chunks(20_000) {
            let pairs = Vec::from_iter(chunk.iter().map(|key| (&key[..], VALUE)));
            redis::cmd("MSET").arg(pairs).exec(&mut cluster.connection).expect("a reply");
        }
        cluster
    }

    pub(crate) fn is_valkey(&self) -> bool {
        self.system.kind != Kind::Leasekv
    }

    pub(crate) fn rest(&mut self) -> Periods {
        self.settle();
        timed(|| sleep(Duration::from_secs(3)))
    }

    /// Each server writes one snapshot. Valkey rewrites its log.
    pub(crate) fn snapshot(&mut self) -> Periods {
        self.settle();
        if self.is_valkey() {
            return timed(|| {
                for member in 0..MEMBERS {
                    redis::cmd("BGREWRITEAOF").exec(&mut connect(&self.system, member)).expect("a reply");
                }
                self.wait_for_snapshots();
            });
        }
        // leasekv begins a snapshot when its log is long enough, which need not be at the same time on all members.
        let (mut periods, mut has_written) = (Periods::new(), [false; MEMBERS]);
        while has_written.contains(&false) {
            self.write_ballast(BALLAST_BYTES);
            let mut is_quiet = || {
                let writers = Vec::from_iter((0..MEMBERS).filter(|member| self.system.writes_snapshot(*member)));
                writers.iter().for_each(|member| has_written[*member] = true);
                writers.is_empty()
            };
            if !is_quiet() {
                periods.extend(timed(|| wait_until("the end of a snapshot", is_quiet)));
            }
        }
        periods
    }

    /// A follower returns, and needs a snapshot. The period begins when it has loaded its own files.
    pub(crate) fn catch_up(&mut self) -> Periods {
        let follower = (self.leader + 1) % MEMBERS;
        self.settle();
        self.system.kill(follower);
        (0..MISSED_BYTES >> 20).for_each(|_| self.write_ballast(1 << 20));
        self.settle();
        self.system.restart(follower);
        let mut connection = connect(&self.system, follower);
        if self.is_valkey() {
            wait_until("the end of loading", || info(&mut connection, "persistence", "loading") == 0);
            return timed(|| self.system.replicate());
        }
        let missed = info(&mut self.connection, "replication", "applied_index");
        timed(|| {
            wait_until("a snapshot", || info(&mut connection, "replication", "applied_index") >= missed);
            self.system.wait_until_ready(follower);
        })
    }

    /// The backup is discarded, as if it went to another machine's disk.
    pub(crate) fn backup(&mut self) -> Periods {
        let address = self.system.addresses[self.leader];
        let mut command = Command::new(if self.is_valkey() { "valkey-cli" } else { &self.system.program });
        match self.is_valkey() {
            true => command.args(["-u", &format!("redis://{address}"), "--rdb", "-"]),
            false => command.args(["--dump", "--at", &address.to_string()]),
        };
        self.settle();
        timed(|| {
            let output = command.stdout(Stdio::null()).output().expect("it is installed");
            assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
        })
    }

    /// Adds a tenth to the keys, and lets those expire in the same millisecond.
    pub(crate) fn expiry(&mut self) -> Periods {
        let keys = Vec::from_iter((0..self.keys / 10).map(|number| format!("expiring:{number}")));
        let expired = info(&mut self.connection, "stats", "expired_keys") + keys.len() as u64;
        let began = Instant::now();
        self.for_each(&keys, |pipeline, key| pipeline.set(key, VALUE));
        // Setting the times takes about as long as setting the keys.
        let lead = 3 * began.elapsed() + SETTLING;
        let (due_at, unix_time) = (Instant::now() + lead, SystemTime::UNIX_EPOCH.elapsed().expect("a clock") + lead);
        self.for_each(&keys, |pipeline, key| pipeline.pexpire_at(key, unix_time.as_millis() as i64));
        sleep(due_at.checked_duration_since(Instant::now()).expect("the machine keeps its speed"));
        timed(|| wait_until("the expiry", || info(&mut self.connection, "stats", "expired_keys") >= expired))
    }

    fn for_each(&mut self, keys: &[String], add: impl for<'p> Fn(&'p mut Pipeline, &str) -> &'p mut Pipeline) {
        for chunk in keys.chunks(2_000) {
            let mut pipeline = redis::pipe();
            chunk.iter().fold(&mut pipeline, |all, key| add(all, key)).exec(&mut self.connection).expect("replies");
        }
    }

    /// Lengthens the log, without adding to the keys.
    fn write_ballast(&mut self, bytes: usize) {
        redis::cmd("SET").arg("ballast").arg(vec![b'x'; bytes]).exec(&mut self.connection).expect("a reply");
    }

    fn wait_for_snapshots(&self) {
        for member in (0..MEMBERS).filter(|member| self.system.listens(*member)) {
            let mut connection = connect(&self.system, member);
            wait_until("the end of a snapshot", || match self.is_valkey() {
                true => info(&mut connection, "persistence", "aof_rewrite_in_progress") == 0,
                false => !self.system.writes_snapshot(member),
            });
        }
    }

    fn settle(&self) {
        self.wait_for_snapshots();
        sleep(SETTLING);
    }
}

fn connect(system: &System, member: usize) -> Connection {
    // A member's standalone port is closed while it catches up, and only that port takes an `MSET` of any keys.
    let addresses = if member == system.leader() { system.standalone_addresses() } else { &system.addresses };
    let client = redis::Client::open(format!("redis://{}", addresses[member]));
    client.and_then(|it| it.get_connection()).expect("a connection")
}

fn info(connection: &mut Connection, section: &str, field: &str) -> u64 {
    let fields: InfoDict = redis::cmd("INFO").arg(section).query(connection).expect("a reply");
    fields.get(field).unwrap_or_else(|| panic!("INFO {section} lacks {field}"))
}

fn timed(work: impl FnOnce()) -> Periods {
    let began = Instant::now();
    work();
    Periods::from_iter(Some(began..Instant::now()))
}

fn wait_until(what: &str, mut has_come: impl FnMut() -> bool) {
    let until = Instant::now() + TIMEOUT;
    while !has_come() {
        assert!(Instant::now() < until, "{TIMEOUT:?} have passed without {what}");
        sleep(POLL_INTERVAL);
    }
}
