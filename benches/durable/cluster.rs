//! A cluster whose replicas all run in one thread, without a network. If disks are used, each replica also has a writer
//! thread.

use std::collections::VecDeque;
use std::path::Path;
use std::sync::mpsc::{self, Receiver};
use std::time::Duration;

use leasekv::consensus::{Storage, Time};
use leasekv::disk::Writer;
use leasekv::id::Id;
use leasekv::kv::{Operation, Request};
use leasekv::replica::{Input, Options, Output, PeerMessage, Replica};
use leasekv::stored::replicas;
use rustix::time::{ClockId, clock_gettime};

/// The total length of a put's key and value, in bytes.
pub(crate) const PUT_BYTES: usize = 256;

/// The simulated clock advances by this much whenever the replicas are idle. A real clock would cause spurious election
/// timeouts on a busy machine.
const TICK: Duration = Duration::from_micros(100);

/// Replicas and their clients.
pub(crate) struct Cluster {
    members: Vec<Member>,
    in_flight: VecDeque<(Id, Id, PeerMessage)>,
    /// Wake-ups from the disk writer threads. Each carries the index of the replica whose disk has made progress.
    woken: Receiver<usize>,
    now: Time,
    submitted: u64,
    answered: u64,
    /// The replica that neither sends nor receives messages, if any.
    pub(crate) cut_off: Option<Id>,
    /// The CPU time of each event loop iteration of the replicas; `None` if it is not measured.
    pub(crate) step_times: Option<Vec<Duration>>,
    /// The number of snapshot writes that the replicas have started.
    pub(crate) snapshots: u64,
}

struct Member {
    replica: Replica,
    writer: Option<Writer>,
}

impl Cluster {
    /// Creates three replicas, and waits until they have a leader. Their data directories go under `directory`. With
    /// `None`, they keep everything in memory.
    pub(crate) fn new(options: &str, directory: Option<&Path>) -> Cluster {
        let ids = [0, 1, 2].map(Id);
        let mut options = Options::from_text(options).expect("well-formed");
        if directory.is_some() {
            options.consensus.storage = Storage::Stable;
        }
        let (waker, woken) = mpsc::channel();
        let member = |id: Id| {
            let peers: Vec<Id> = ids.into_iter().filter(|&peer| peer != id).collect();
            let writer = directory.map(|directory| {
                let (path, waker) = (directory.join(id.to_string()), waker.clone());
                let wake = move || {
                    // Ignore an error: at the end of a measurement, the receiver is gone.
                    let _ = waker.send(usize::from(id.0));
                };
                let opened = replicas::open(&path, id, &peers, &options, wake);
                opened.expect("an empty directory").0
            });
            let seed = u64::from(id.0);
            let replica = Replica::new(id, &peers, options.clone(), seed, Time::ZERO);
            Member { replica, writer }
        };
        let mut cluster = Cluster {
            members: ids.into_iter().map(member).collect(),
            in_flight: VecDeque::new(),
            woken,
            now: Time::ZERO,
            submitted: 0,
            answered: 0,
            cut_off: None,
            step_times: None,
            snapshots: 0,
        };
        while cluster.leader().is_none() {
            cluster.poll();
        }
        cluster.run_puts(1, 100, 1);
        cluster
    }

    pub(crate) fn leader(&self) -> Option<usize> {
        let leads = |member: &Member| member.replica.view().consensus().is_leader();
        self.members.iter().position(leads)
    }

    /// Returns how often the leader has synced its log to disk.
    pub(crate) fn syncs(&self) -> u64 {
        let leader = &self.members[self.leader().expect("a leader")];
        leader.writer.as_ref().expect("it has a disk").progress().syncs
    }

    /// Whether a replica has committed less than the leader.
    pub(crate) fn is_behind(&self, id: Id) -> bool {
        let commit = |index: usize| self.members[index].replica.view().commit_index();
        commit(usize::from(id.0)) < commit(self.leader().expect("a leader"))
    }

    /// Runs a workload with the given numbers of clients, puts and distinct keys, until all puts are answered. Each
    /// client sends one put at a time.
    pub(crate) fn run_puts(&mut self, clients: u64, puts: u64, keys: u64) {
        let end = self.submitted + puts;
        while self.answered < end {
            let free = (self.answered + clients).min(end) - self.submitted;
            if free > 0 {
                let requests: Vec<Input> = (0..free).map(|_| self.request(keys)).collect();
                let leader = self.leader().expect("a leader");
                self.step(leader, requests);
            }
            self.poll();
        }
    }

    fn request(&mut self, keys: u64) -> Input {
        self.submitted += 1;
        let key = self.submitted.wrapping_mul(0x9e37_79b9_7f4a_7c15) % keys;
        let key = format!("key {key:010}");
        let value = format!("{:0width$x}", self.submitted, width = PUT_BYTES - key.len());
        Input::Request(Request {
            client: Id(0x15),
            mid: format!("{:08x}", self.submitted),
            operation: Operation::Put { key, value },
        })
    }

    /// Lets the replicas handle all pending messages and finished disk writes. If there are none, advances the clock.
    pub(crate) fn poll(&mut self) {
        let mut was_idle = true;
        while let Some((from, to, peer_message)) = self.in_flight.pop_front() {
            was_idle = false;
            if self.cut_off != Some(to) && self.cut_off != Some(from) {
                self.step(usize::from(to.0), [Input::Peer { from, peer_message }]);
            }
        }
        while let Ok(index) = self.woken.try_recv() {
            was_idle = false;
            self.step(index, []);
        }
        if !was_idle {
            return;
        }
        let has_disks = self.members[0].writer.is_some();
        if has_disks && let Ok(index) = self.woken.recv_timeout(TICK) {
            self.step(index, []);
        }
        self.now = self.now + TICK;
        for index in 0..self.members.len() {
            if self.members[index].replica.deadline() <= self.now {
                self.step(index, []);
            }
        }
    }

    /// Executes one iteration of a replica's event loop, without sockets.
    fn step(&mut self, index: usize, inputs: impl IntoIterator<Item = Input>) {
        let began = self.step_times.is_some().then(processor_time);
        let Member { replica, writer } = &mut self.members[index];
        for input in inputs {
            replica.receive(self.now, input);
        }
        if let Some(writer) = writer
            && let Some(number) = writer.newly_durable().expect("the disk works")
        {
            replica.receive(self.now, Input::Durable(number));
        }
        replica.advance(self.now);
        for output in replica.outputs() {
            match output {
                Output::Send { to, peer_message } => self.in_flight.push_back((Id(index as u16), to, peer_message)),
                Output::Answer(_) => self.answered += 1,
            }
        }
        if writer.as_ref().is_some_and(|writer| replicas::store(replica, writer)) {
            self.snapshots += 1;
        }
        if let (Some(steps), Some(began)) = (&mut self.step_times, began) {
            steps.push(processor_time() - began);
        }
    }
}

/// Returns the processor time of this thread. Other processes on the machine do not affect it.
pub(crate) fn processor_time() -> Duration {
    let time = clock_gettime(ClockId::ThreadCPUTime);
    Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
}
