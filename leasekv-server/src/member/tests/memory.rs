//! Tests that memory returns: whatever requests have run, a member's peak is bounded, and once it is idle, it holds only
//! what its keys and its log need.
//!
//! Each member's allocations are counted separately. Messages are encoded, so that members share no memory.

use std::collections::BTreeMap;
use std::time::Duration;

use allocation_counter::{measure, opt_out};
use rand::rngs::Xoshiro256PlusPlus;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use crate::member::{Batch, ConnectionId, Member, Options, Outgoing, Request, run_without_replies};
use crate::redis::keyspace::clock::LATEST_VERSION;
use crate::redis::transaction::EXEC_WRITES;
use crate::redis::{Keyspace, Protocol, RequestLimits, Spec, look_up, pack};
use leasekv::consensus::Time;
use leasekv::id::Id;

const SEED: u64 = 7;
const IDLE_TIME: Duration = Duration::from_secs(10);
const MAX_MEMORY: usize = 1 << 20;
/// The sum in `docs/server/production.md`, without its minimum sizes: twice the keys, which take up to three times what
/// is counted for them, three times for one request, and the rest for the log.
const MAX_PEAK: i64 = 12 * MAX_MEMORY as i64;
/// What a member without keys and entries may hold: buffers, and the interpreter for scripts.
const FIXED_BYTES: i64 = 512 << 10;

struct Machine {
    member: Member,
    live: i64,
    peak: i64,
    /// The encoded commands of the entries that it has stored.
    disk: Vec<Vec<u8>>,
}

impl Machine {
    /// Counts the allocations of `work` as this machine's.
    fn run(&mut self, work: impl FnOnce(&mut Member)) {
        let counted = measure(|| work(&mut self.member));
        self.peak = self.peak.max(self.live + counted.bytes_max as i64);
        self.live += counted.bytes_current;
    }

    /// The memory that the keys take after they are loaded from a snapshot.
    fn need_of_keys(&self) -> i64 {
        let (snapshot, _) = self.member.keyspace().freeze().encode_chunk(0, usize::MAX);
        let mut loaded = Keyspace::new(SEED);
        measure(|| loaded.load_chunk(&snapshot).expect("a snapshot")).bytes_current
    }

    /// The most memory that replaying the whole log takes.
    fn peak_of_start(&self) -> i64 {
        let mut keyspace = Keyspace::new(SEED);
        let batches = self.disk.iter().map(|bytes| postcard::from_bytes::<Batch>(bytes).expect("a batch"));
        measure(|| batches.for_each(|batch| run_without_replies(&mut keyspace, &batch))).bytes_max as i64
    }
}

/// Members with a network and disks that neither fail nor delay.
struct Cluster {
    machines: Vec<Machine>,
    now: Time,
    replies: Vec<String>,
}

fn encoded(value: &impl serde::Serialize) -> Vec<u8> {
    postcard::to_vec(value).expect("writing to memory cannot fail")
}

fn words(line: &str) -> Vec<&[u8]> {
    line.split(' ').map(str::as_bytes).collect()
}

impl Cluster {
    fn start(members: u16) -> Cluster {
        let addresses: BTreeMap<Id, String> = (0..members).map(|id| (Id(id), id.to_string())).collect();
        let start = |id: &Id| {
            let options = Options { log_bytes: 64 << 10, ..Options::default() };
            let member = Member::start(*id, addresses.clone(), SEED, options, None, id.0.into(), Time::ZERO);
            let mut member = member.expect("a new member");
            member.allow_version(LATEST_VERSION);
            member.set_limits(RequestLimits { max_memory: Some(MAX_MEMORY), ..RequestLimits::default() });
            Machine { member, live: 0, peak: 0, disk: Vec::new() }
        };
        let machines = addresses.keys().map(start).collect();
        let mut cluster = Cluster { machines, now: Time::ZERO, replies: Vec::new() };
        cluster.idle(Duration::from_secs(3));
        cluster
    }

    /// Gives each member one turn, and advances the time to the next one.
    fn step(&mut self) {
        let (now, mut messages) = (self.now, Vec::new());
        let wall_ms = 1_800_000_000_000 + now.since(Time::ZERO).as_millis() as u64;
        for machine in &mut self.machines {
            let mut stored = Vec::new();
            machine.run(|member| {
                let from = member.id();
                member.advance_timed(|| now, wall_ms);
                member.drain_outgoing(|_, answer| match answer {
                    Outgoing::Reply(bytes) => opt_out(|| self.replies.push(bytes.escape_ascii().to_string())),
                    other => panic!("{other:?} instead of a reply"),
                });
                for envelope in member.take_messages() {
                    opt_out(|| messages.push((from, envelope.to, encoded(&envelope.message))));
                }
                if let Some(write) = member.take_write() {
                    opt_out(|| stored.extend(write.entries.iter().filter_map(|it| it.command()).map(encoded)));
                    member.note_durable(now, write.number);
                }
            });
            machine.disk.append(&mut stored);
        }
        let next = self.machines.iter().map(|it| it.member.deadline()).min().filter(|_| messages.is_empty());
        let wait = next.filter(|_| self.replies.is_empty()).map_or(Duration::ZERO, |at| at.since(now));
        self.now = now + wait.clamp(Duration::from_millis(1), IDLE_TIME);
        for (from, to, bytes) in messages {
            let receive = |member: &mut Member| {
                member.receive(now, from, postcard::from_bytes(&bytes).expect("a message"));
            };
            self.machines[usize::from(to.0)].run(receive);
        }
    }

    fn idle(&mut self, duration: Duration) {
        let end = self.now + duration;
        while self.now < end {
            self.step();
        }
    }

    /// Sends requests to the leader at once, and returns their replies.
    fn submit(&mut self, requests: &[(&'static Spec, Vec<&[u8]>)]) -> Vec<String> {
        let leader = self.machines.iter_mut().find(|it| it.member.consensus().is_leader()).expect("a leader");
        for (spec, args) in requests {
            let (connection, protocol) = (ConnectionId(1), Protocol::Resp2);
            let request = Request { connection, protocol, is_readonly: false, spec, arrived_at: self.now };
            leader.run(|member| member.submit(request, args));
        }
        while self.replies.len() < requests.len() {
            self.step();
        }
        std::mem::take(&mut self.replies)
    }

    fn pipeline(&mut self, lines: &[String]) -> Vec<String> {
        let requests = lines.iter().map(|line| (look_up(&words(line)).expect("a command"), words(line)));
        self.submit(&requests.collect::<Vec<_>>())
    }

    fn transaction(&mut self, lines: &[String]) -> String {
        let mut packed = Vec::new();
        lines.iter().for_each(|line| pack(&words(line), &mut packed));
        self.submit(&[(&EXEC_WRITES, vec![b"exec", &packed])]).remove(0)
    }

    /// Runs a script that calls these commands `times` times, and returns 1.
    fn script(&mut self, lines: &[impl AsRef<str>], times: usize) -> String {
        let call = |line: &str| format!("redis.pcall('{}') ", line.replace(' ', "','"));
        let calls: String = lines.iter().map(|line| call(line.as_ref())).collect();
        let text = format!("for i = 1, {times} do {calls}end return 1");
        let args = vec![b"eval", text.as_bytes(), b"0"];
        self.submit(&[(look_up(&args).expect("a command"), args)]).remove(0)
    }

    fn take_snapshots(&mut self) {
        self.machines.iter_mut().for_each(|machine| machine.run(|member| drop(member.take_snapshot())));
    }

    /// Lets the members be idle, and checks their memory.
    fn judge(mut self, case: &str) {
        self.idle(IDLE_TIME);
        for machine in &self.machines {
            let Machine { member, live, peak, .. } = machine;
            let role = if member.consensus().is_leader() { "the leader" } else { "a follower" };
            // Trees that have shrunk are less full than new ones, and the log's queue has spare capacity.
            let need = FIXED_BYTES + 2 * (machine.need_of_keys() + member.consensus().log().bytes() as i64);
            assert!(*live <= need, "{case}: {role} holds {live} bytes when idle, and needs {need} at most");
            assert!(*peak <= MAX_PEAK, "{case}: {role} has held {peak} bytes");
        }
        let peak = self.machines[0].peak_of_start();
        assert!(peak <= MAX_PEAK, "{case}: a start takes {peak} bytes");
    }
}

/// Repeats `template` for each number below `count`, which replaces `#`.
fn numbered(template: &str, count: usize) -> Vec<String> {
    (0..count).map(|number| template.replace('#', &number.to_string())).collect()
}

#[test]
fn transactions_on_many_collections_leave_nothing_behind() {
    let mut cluster = Cluster::start(3);
    cluster.pipeline(&numbered(&format!("hset h# {}", numbered("f# 0", 100).join(" ")), 200));
    for _ in 0..40 {
        assert!(cluster.transaction(&numbered("hincrby h# f7 1", 200)).starts_with("*200"));
    }
    cluster.judge("transactions");
}

#[test]
fn a_script_that_copies_and_changes_a_collection_takes_little_memory() {
    let mut cluster = Cluster::start(3);
    cluster.pipeline(&[format!("hset h {}", numbered("f# 0", 2_000).join(" "))]);
    assert_eq!(cluster.script(&["copy h t replace", "hset t f 1"], 5_000), r":1\r\n");
    cluster.judge("copies");
}

#[test]
fn flushed_keys_make_room_for_new_ones() {
    let mut cluster = Cluster::start(3);
    assert_eq!(cluster.script(&["setrange k 900000 x", "move k 1", "flushall"], 30), r":1\r\n");
    cluster.judge("flushes");
}

#[test]
fn an_idle_member_frees_the_keys_of_its_last_write() {
    let removals = ["flushall", "del l", "ltrim l 0 0", "pexpire l 100"];
    for (removal, has_snapshot) in removals.into_iter().flat_map(|it| [(it, false), (it, true)]) {
        let mut cluster = Cluster::start(1);
        let push = format!("rpush l {}", numbered(&format!("#{}", "x".repeat(500)), 4_000).join(" "));
        cluster.pipeline(&[push]);
        if has_snapshot {
            cluster.take_snapshots();
        }
        cluster.pipeline(&[removal.to_owned()]);
        cluster.judge(removal);
    }
}

/// `K` is a key, `N` a number, `V` a long value, and `MANY` a few hundred pairs of numbers.
const COMMANDS: &[&str] = &[
    "set K V",
    "setrange K 200000 x",
    "append K V",
    "hset K MANY",
    "hincrby K N 1",
    "hdel K MANY",
    "rpush K MANY V",
    "lmove K K left right",
    "lrem K 1 N",
    "ltrim K N -N",
    "sadd K MANY",
    "spop K N",
    "sunionstore K K K",
    "zadd K MANY",
    "zincrby K 1 N",
    "zremrangebyrank K 0 N",
    "xadd K maxlen N * f V",
    "xgroup create K g 0 mkstream",
    "xreadgroup group g c streams K >",
    "copy K K replace",
    "rename K K",
    "move K 1",
    "pexpire K N",
    "del K",
    "flushdb",
    "flushall",
];

fn random_command(rng: &mut Xoshiro256PlusPlus) -> String {
    let template = COMMANDS.choose(rng).expect("there are some");
    let fill = |word: &str| match word {
        "K" => format!("k{}", rng.random_range(0..4)),
        "V" => "v".repeat(rng.random_range(1..3_000)),
        "MANY" => numbered("# #", rng.random_range(1..300)).join(" "),
        _ => word.replace('N', &rng.random_range(1..100).to_string()),
    };
    template.split(' ').map(fill).collect::<Vec<_>>().join(" ")
}

/// Repeats a few random commands many times: in pipelines, in transactions and in scripts.
fn play(seed: u64) {
    let mut rng = Xoshiro256PlusPlus::seed_from_u64(seed);
    let mut cluster = Cluster::start(3);
    for _ in 0..8 {
        let lines: Vec<String> = (0..rng.random_range(1..6)).map(|_| random_command(&mut rng)).collect();
        let times = rng.random_range(1..30);
        match rng.random_range(0..3) {
            0 => drop(cluster.pipeline(&vec![lines; times].concat())),
            1 => (0..times).for_each(|_| drop(cluster.transaction(&lines))),
            _ => drop(cluster.script(&lines, times)),
        }
        if rng.random_ratio(1, 4) {
            cluster.take_snapshots();
        }
    }
    cluster.judge(&format!("seed {seed}"));
}

#[test]
fn memory_returns_after_random_requests() {
    (0..10).for_each(play);
}

/// To choose the seeds yourself, set the environment variable `SEEDS=A..B`.
#[test]
#[ignore = "slow: .ci/long simulation"]
fn memory_returns_for_thousands_of_seeds() {
    crate::simulation::seeds_from_env().unwrap_or(0..10_000).for_each(play);
}
