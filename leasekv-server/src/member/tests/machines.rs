//! A test cluster in virtual time. The network is reliable, and a test can set each machine's wall clock.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::member::{Batch, ConnectionId, Member, Options, Outgoing, Recovered, Request};
use crate::redis::database::split_prefix;
use crate::redis::keyspace::clock::LATEST_VERSION;
use crate::redis::{Keyspace, Protocol, find, find_write};
use leasekv::consensus::image::StorageImage;
use leasekv::consensus::{Envelope, Time};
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

pub(in crate::member) struct Machines {
    pub(super) members: Vec<Machine>,
    now: Duration,
    /// The number of requests so far. Each request uses a new connection, numbered by this counter.
    request_count: u64,
    replies: BTreeMap<ConnectionId, String>,
    /// While this is set, the messages wait in `in_transit`.
    pub(super) is_stalled: bool,
    /// Whether new connections are at the standalone port. Only a leader answers them, because nothing is forwarded.
    pub(super) is_standalone: bool,
    in_transit: Vec<(usize, Envelope<Batch>)>,
}

fn id(position: usize) -> Id {
    Id(position as u16)
}

/// Starts members, and waits until all of them have switched to the latest version of the log format.
pub(in crate::member) fn upgraded_cluster(count: usize) -> Machines {
    let mut machines = Machines::new(count);
    machines.leader();
    machines.run(SECOND);
    assert_eq!(machines.versions(), vec![LATEST_VERSION; count]);
    machines
}

impl Machines {
    /// Creates machines and starts their members.
    pub(super) fn new(count: usize) -> Machines {
        let machine = || Machine { member: None, disk: StorageImage::default(), wall_offset_ms: 0 };
        let mut machines = Machines {
            members: (0..count).map(|_| machine()).collect(),
            now: Duration::ZERO,
            request_count: 0,
            replies: BTreeMap::new(),
            is_stalled: false,
            is_standalone: false,
            in_transit: Vec::new(),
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
        member.allow_version(LATEST_VERSION);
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
    pub(in crate::member) fn run(&mut self, duration: Duration) {
        let end = self.now + duration;
        while self.now < end {
            let is_busy = self.step();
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
    pub(super) fn step(&mut self) -> bool {
        let mut is_busy = false;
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
                    Outgoing::Close | Outgoing::Flooded => "closed".to_owned(),
                    Outgoing::Invalidation(_) => return,
                };
                self.replies.insert(connection, reply.trim_end().to_owned());
            });
            self.in_transit.extend(member.take_messages().map(|envelope| (position, envelope)));
            if let Some(write) = member.take_write() {
                is_busy = true;
                machine.disk.store(&write);
                member.note_durable(now, write.number);
            }
        }
        let messages = if self.is_stalled { Vec::new() } else { std::mem::take(&mut self.in_transit) };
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

    pub(in crate::member) fn member_mut(&mut self, position: usize) -> &mut Member {
        self.members[position].member.as_mut().expect("it runs")
    }

    /// Sends a request to a member. The request is sent in Redis's `READONLY` mode, so a follower may serve a read
    /// instead of redirecting it.
    pub(in crate::member) fn send(&mut self, position: usize, protocol: Protocol, line: &str) -> ConnectionId {
        let args: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
        self.request_count += 1;
        let (connection, name) = (ConnectionId(self.request_count), split_prefix(&args).1[0]);
        let spec = find_write(name).or(find(name)).expect("a command");
        let request = Request { connection, protocol, is_readonly: true, spec, arrived_at: self.clock(position) };
        if self.is_standalone {
            self.member_mut(position).open_standalone(connection);
        }
        self.member_mut(position).submit(request, &args);
        connection
    }

    pub(super) fn reply(&self, connection: ConnectionId) -> Option<&str> {
        self.replies.get(&connection).map(String::as_str)
    }

    /// [Sends](Self::send) a request to a member, and returns the reply.
    pub(super) fn submit_to(&mut self, position: usize, line: &str) -> String {
        let connection = self.send(position, Protocol::Resp2, line);
        for _ in 0..1_000_000 {
            self.step();
            if let Some(reply) = self.reply(connection) {
                return reply.to_owned();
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
    pub(in crate::member) fn leader(&mut self) -> usize {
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
