//! A test cluster in virtual time. The network is reliable, and a test can set each machine's wall clock.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::member::{Answer, Batch, Connection, Member, Memory, Options, Request};
use crate::redis::{Keyspace, Protocol, find, find_write};
use leasekv::consensus::Time;
use leasekv::consensus::image::Image;
use leasekv::id::Id;

pub(super) const SECOND: Duration = Duration::from_secs(1);
pub(super) const HOUR: Duration = Duration::from_secs(3_600);

/// A machine that runs one member.
pub(super) struct Machine {
    member: Option<Member>,
    disk: Image<Batch>,
    /// The error of this machine's wall clock, in milliseconds. Positive if the clock is ahead.
    pub(super) wall_offset_ms: i64,
}

impl Machine {
    pub(super) fn member(&self) -> &Member {
        self.member.as_ref().expect("it runs")
    }
}

pub(super) struct Machines {
    pub(super) members: Vec<Machine>,
    now: Duration,
    allowed_version: u32,
    /// The number of requests so far. Each request uses a new connection, numbered by this counter.
    asked: u64,
}

fn id(place: usize) -> Id {
    Id(place as u16)
}

impl Machines {
    /// Creates machines and starts their members.
    pub(super) fn new(count: usize) -> Machines {
        let machine = || Machine {
            member: None,
            disk: Image::default(),
            wall_offset_ms: 0,
        };
        let mut machines = Machines {
            members: (0..count).map(|_| machine()).collect(),
            now: Duration::ZERO,
            allowed_version: 0,
            asked: 0,
        };
        (0..count).for_each(|place| machines.start(place));
        machines
    }

    /// The true time of day, in milliseconds since 1970.
    pub(super) fn wall_ms(&self) -> u64 {
        1_800_000_000_000 + self.now.as_millis() as u64
    }

    /// Reads a machine's monotonic clock. Each machine's clock has a different epoch.
    fn clock(&self, place: usize) -> Time {
        Time::from_epoch(self.now + (place as u32 + 1) * HOUR)
    }

    pub(super) fn set_walls(&mut self, offset_ms: i64) {
        for machine in &mut self.members {
            machine.wall_offset_ms = offset_ms;
        }
    }

    pub(super) fn allow_version(&mut self, latest: u32) {
        self.allowed_version = latest;
        for machine in &mut self.members {
            if let Some(member) = &mut machine.member {
                member.allow_version(latest);
            }
        }
    }

    pub(super) fn start(&mut self, place: usize) {
        let all: Vec<Id> = (0..self.members.len()).map(id).collect();
        let memory = self.members[place].disk.restored().map(|consensus| {
            let mut store = Keyspace::new(7);
            if let Some(snapshot) = &consensus.snapshot {
                let (items, _) = snapshot.state.part(0, usize::MAX);
                store.take_in(&items).expect("it was frozen by a member");
            }
            Memory {
                consensus,
                store,
                beside: Vec::new(),
            }
        });
        let addresses: BTreeMap<Id, String> = all.iter().map(|id| (*id, id.to_string())).collect();
        let (seed, now) = (place as u64 + self.asked, self.clock(place));
        let member = Member::start(
            id(place),
            addresses,
            7,
            Options::default(),
            memory,
            seed,
            now,
        );
        let mut member = member.expect("it has left that itself");
        member.allow_version(self.allowed_version);
        self.members[place].member = Some(member);
    }

    pub(super) fn kill(&mut self, place: usize) {
        self.members[place].member = None;
        for other in 0..self.members.len() {
            let now = self.clock(other);
            if let Some(member) = &mut self.members[other].member {
                member.lost(now, id(place));
            }
        }
    }

    /// Stops all members, and restarts them after a delay.
    pub(super) fn restart_all(&mut self, later: Duration) {
        (0..self.members.len()).for_each(|place| self.kill(place));
        self.now += later;
        (0..self.members.len()).for_each(|place| self.start(place));
    }

    /// Advances the time without running any member, even if a member's deadline passes.
    pub(super) fn sleep(&mut self, duration: Duration) {
        self.now += duration;
    }

    /// Runs the members for the given time.
    pub(super) fn run(&mut self, duration: Duration) {
        let end = self.now + duration;
        while self.now < end {
            let is_busy = self.step(&mut Vec::new());
            let due = (0..self.members.len()).filter_map(|place| {
                let deadline = self.members[place].member.as_ref()?.deadline();
                Some(deadline.since(self.clock(place)))
            });
            let next = due.min().filter(|_| !is_busy).unwrap_or_default();
            self.now = end.min(self.now + next.max(Duration::from_micros(100)));
        }
    }

    /// Runs each member once. The network and the disks have no delay. Returns whether any member sent a message or
    /// wrote to its disk.
    fn step(&mut self, replies: &mut Vec<(Connection, String)>) -> bool {
        let mut is_busy = false;
        let mut messages = Vec::new();
        for place in 0..self.members.len() {
            let (now, wall_ms) = (self.clock(place), self.wall_ms());
            let machine = &mut self.members[place];
            let Some(member) = &mut machine.member else {
                continue;
            };
            member.advance(now, wall_ms.saturating_add_signed(machine.wall_offset_ms));
            member.replies(|connection, answer| {
                let reply = match answer {
                    Answer::Reply(bytes) => String::from_utf8_lossy(bytes).replace("\r\n", " "),
                    Answer::Close => "closed".to_owned(),
                };
                replies.push((connection, reply.trim_end().to_owned()));
            });
            messages.extend(member.messages().map(|envelope| (place, envelope)));
            if let Some(write) = member.writes() {
                is_busy = true;
                machine.disk.store(&write);
                member.durable(now, write.number);
            }
        }
        is_busy |= !messages.is_empty();
        for (from, envelope) in messages {
            let to = usize::from(envelope.to.0);
            let now = self.clock(to);
            if let Some(member) = &mut self.members[to].member {
                member.receive(now, id(from), envelope.message);
            }
        }
        is_busy
    }

    /// Sends a request to a member, and returns the reply. The request is sent in Redis's `READONLY` mode, so a
    /// follower may serve a read instead of redirecting it.
    pub(super) fn ask_at(&mut self, place: usize, line: &str) -> String {
        let args: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
        self.asked += 1;
        let connection = Connection(self.asked);
        let now = self.clock(place);
        let member = self.members[place].member.as_mut().expect("it runs");
        let request = Request {
            connection,
            protocol: Protocol::Resp2,
            is_readonly: true,
            spec: find_write(args[0]).or(find(args[0])).expect("a command"),
            arrived_at: now,
        };
        member.ask(request, &args);
        let mut replies = Vec::new();
        for _ in 0..1_000_000 {
            self.step(&mut replies);
            if let Some((_, reply)) = replies.iter().find(|(to, _)| *to == connection) {
                return reply.clone();
            }
            self.now += Duration::from_micros(100);
        }
        panic!("no reply to {line}");
    }

    /// Sends a request to the leader, and returns the reply.
    pub(super) fn ask(&mut self, line: &str) -> String {
        let leader = self.leader();
        self.ask_at(leader, line)
    }

    /// Runs the cluster until a leader has committed an entry in its term. Returns the leader's position in `members`.
    pub(super) fn leader(&mut self) -> usize {
        for _ in 0..100_000 {
            let leads = |machine: &Machine| {
                let member = machine.member.as_ref();
                member.is_some_and(|it| it.consensus().leads() && it.consensus().is_up_to_date())
            };
            if let Some(leader) = self.members.iter().position(leads) {
                return leader;
            }
            self.run(Duration::from_millis(1));
        }
        panic!("nobody leads");
    }

    pub(super) fn versions(&self) -> Vec<u32> {
        let versions = self.members.iter().map(|it| it.member().version());
        versions.collect()
    }

    pub(super) fn formats(&self) -> Vec<u32> {
        let formats = self.members.iter().map(|it| it.member().disk_format());
        formats.collect()
    }

    pub(super) fn age(&self, place: usize) -> Option<Duration> {
        self.members[place].member().age(self.clock(place))
    }
}
