//! A test cluster in virtual time. The network is reliable, and a test can set each machine's wall clock.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::member::{Batch, ConnectionId, Member, Options, Outgoing, Recovered, Request};
use crate::redis::{Keyspace, Protocol, find, find_write};
use leasekv::consensus::Time;
use leasekv::consensus::image::StorageImage;
use leasekv::id::Id;

pub(super) const SECOND: Duration = Duration::from_secs(1);
pub(super) const HOUR: Duration = Duration::from_secs(3_600);

/// A machine that runs one member.
pub(super) struct Machine {
    member: Option<Member>,
    disk: StorageImage<Batch>,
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
    request_count: u64,
}

fn id(position: usize) -> Id {
    Id(position as u16)
}

impl Machines {
    /// Creates machines and starts their members.
    pub(super) fn new(count: usize) -> Machines {
        let machine = || Machine { member: None, disk: StorageImage::default(), wall_offset_ms: 0 };
        let mut machines = Machines {
            members: (0..count).map(|_| machine()).collect(),
            now: Duration::ZERO,
            allowed_version: 0,
            request_count: 0,
        };
        (0..count).for_each(|position| machines.start(position));
        machines
    }

    /// The true time of day, in milliseconds since 1970.
    pub(super) fn wall_ms(&self) -> u64 {
        1_800_000_000_000 + self.now.as_millis() as u64
    }

    /// Reads a machine's monotonic clock. Each machine's clock has a different epoch.
    fn clock(&self, position: usize) -> Time {
        Time::from_epoch(self.now + (position as u32 + 1) * HOUR)
    }

    pub(super) fn set_wall_offsets(&mut self, offset_ms: i64) {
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

    pub(super) fn start(&mut self, position: usize) {
        let all: Vec<Id> = (0..self.members.len()).map(id).collect();
        let recovered = self.members[position].disk.restored().map(|consensus| {
            let mut store = Keyspace::new(7);
            if let Some(snapshot) = &consensus.snapshot {
                let (items, _) = snapshot.state.encode_part(0, usize::MAX);
                store.load_chunk(&items).expect("it was frozen by a member");
            }
            Recovered { consensus, store, attachment: Vec::new() }
        });
        let addresses: BTreeMap<Id, String> = all.iter().map(|id| (*id, id.to_string())).collect();
        let (seed, now) = (position as u64 + self.request_count, self.clock(position));
        let member = Member::start(id(position), addresses, 7, Options::default(), recovered, seed, now);
        let mut member = member.expect("it has left that itself");
        member.allow_version(self.allowed_version);
        self.members[position].member = Some(member);
    }

    pub(super) fn kill(&mut self, position: usize) {
        self.members[position].member = None;
        for other in 0..self.members.len() {
            let now = self.clock(other);
            if let Some(member) = &mut self.members[other].member {
                member.note_peer_disconnected(now, id(position));
            }
        }
    }

    /// Stops all members, and restarts them after a delay.
    pub(super) fn restart_all(&mut self, downtime: Duration) {
        (0..self.members.len()).for_each(|position| self.kill(position));
        self.now += downtime;
        (0..self.members.len()).for_each(|position| self.start(position));
    }

    /// Advances the time without running any member, even if a member's deadline passes.
    pub(super) fn skip_time(&mut self, duration: Duration) {
        self.now += duration;
    }

    /// Runs the members for the given time.
    pub(super) fn run(&mut self, duration: Duration) {
        let end = self.now + duration;
        while self.now < end {
            let is_busy = self.step(&mut Vec::new());
            let due = (0..self.members.len()).filter_map(|position| {
                let deadline = self.members[position].member.as_ref()?.deadline();
                Some(deadline.since(self.clock(position)))
            });
            let next = due.min().filter(|_| !is_busy).unwrap_or_default();
            self.now = end.min(self.now + next.max(Duration::from_micros(100)));
        }
    }

    /// Runs each member once. The network and the disks have no delay. Returns whether any member sent a message or
    /// wrote to its disk.
    fn step(&mut self, replies: &mut Vec<(ConnectionId, String)>) -> bool {
        let mut is_busy = false;
        let mut messages = Vec::new();
        for position in 0..self.members.len() {
            let (now, wall_ms) = (self.clock(position), self.wall_ms());
            let machine = &mut self.members[position];
            let Some(member) = &mut machine.member else {
                continue;
            };
            member.advance_timed(|| now, wall_ms.saturating_add_signed(machine.wall_offset_ms));
            member.drain_outgoing(|connection, answer| {
                let reply = match answer {
                    Outgoing::Reply(bytes) => String::from_utf8_lossy(&bytes).replace("\r\n", " "),
                    Outgoing::Redirect(bytes) => String::from_utf8_lossy(bytes).replace("\r\n", " "),
                    Outgoing::Close => "closed".to_owned(),
                };
                replies.push((connection, reply.trim_end().to_owned()));
            });
            messages.extend(member.take_messages().map(|envelope| (position, envelope)));
            if let Some(write) = member.take_write() {
                is_busy = true;
                machine.disk.store(&write);
                member.note_durable(now, write.number);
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
    pub(super) fn submit_to(&mut self, position: usize, line: &str) -> String {
        let args: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
        self.request_count += 1;
        let connection = ConnectionId(self.request_count);
        let now = self.clock(position);
        let member = self.members[position].member.as_mut().expect("it runs");
        let request = Request {
            connection,
            protocol: Protocol::Resp2,
            is_readonly: true,
            spec: find_write(args[0]).or(find(args[0])).expect("a command"),
            arrived_at: now,
        };
        member.submit(request, &args);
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
    pub(super) fn submit(&mut self, line: &str) -> String {
        let leader = self.leader();
        self.submit_to(leader, line)
    }

    /// Runs the cluster until a leader has committed an entry in its term. Returns the leader's position in `members`.
    pub(super) fn leader(&mut self) -> usize {
        for _ in 0..100_000 {
            let leads = |machine: &Machine| {
                let member = machine.member.as_ref();
                member.is_some_and(|it| it.consensus().is_leader() && it.consensus().is_up_to_date())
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

    pub(super) fn age(&self, position: usize) -> Option<Duration> {
        self.members[position].member().staleness(self.clock(position))
    }
}
