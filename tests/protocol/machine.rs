//! The two kinds of node in a test cluster: whole replicas, and Raft nodes without the key-value service.

use std::fmt::{Debug, Display};

use leasekv::consensus::snapshot::Snapshot;
use leasekv::consensus::{self, Consensus, Index, Message, Restored, Time, Write};
use leasekv::id::Id;
use leasekv::kv::{Answer, Command, Request};
use leasekv::replica::{Input, Options, Output, PeerMessage, Replica};
use leasekv::routes::{self, Routes};

/// A state machine without I/O that exchanges messages with others of its type.
pub(crate) trait Machine {
    /// The commands in the machine's log.
    type Command: consensus::Command;
    type PeerMessage: Clone + Debug + Display;
    /// The answers to clients.
    type Answer;
    type Options: Clone;

    fn new(id: Id, peers: &[Id], options: &Self::Options, seed: u64, now: Time) -> Self;
    /// Restarts a node from its disk. `stored` holds the Raft state, and the log index up to which all puts have been
    /// answered.
    fn restore(
        id: Id,
        peers: &[Id],
        options: &Self::Options,
        stored: (Restored<Self::Command>, Index),
        seed: u64,
        now: Time,
    ) -> Self;
    fn receive(&mut self, now: Time, from: Id, peer_message: Self::PeerMessage);
    /// Takes the pending changes to the Raft state, for writing to disk. The `Index` is stored with them: all puts up
    /// to that log index have been answered, so a restarted replica does not answer them again.
    fn writes(&mut self) -> Option<(Write<Self::Command>, Index)>;
    /// Takes the next snapshot to write to disk, if there is one.
    fn snapshot_to_store(&mut self) -> Option<Snapshot>;
    /// Reports that all writes through `number` are durable.
    fn durable(&mut self, now: Time, number: u64);
    fn advance(&mut self, now: Time) -> Outputs<Self>;
    fn deadline(&self) -> Time;
    fn consensus(&self) -> &Consensus<Self::Command>;
    /// The time at which this leader will suspect that it is cut off, unless a quorum responds first. `None` if it is
    /// not the leader, is not waiting for a quorum, or can still explain the missing responses by message loss.
    fn doubts_from(&self) -> Option<Time>;
    /// The name of a message's type.
    fn kind(peer_message: &Self::PeerMessage) -> &'static str;
}

/// The outputs of a step.
pub(crate) struct Outputs<M: Machine + ?Sized> {
    pub(crate) peer_messages: Vec<(Id, M::PeerMessage)>,
    pub(crate) answers: Vec<M::Answer>,
}

impl Outputs<Replica> {
    /// The outputs as one list, as the checks in `leasekv::promises` expect them.
    pub(crate) fn into_list(self) -> Vec<Output> {
        let answers = self.answers.into_iter().map(Output::Answer);
        let peer_messages = self.peer_messages.into_iter();
        let peer_messages = peer_messages.map(|(to, peer_message)| Output::Send { to, peer_message });
        answers.chain(peer_messages).collect()
    }
}

impl Machine for Replica {
    type Command = Command;
    type PeerMessage = PeerMessage;
    type Answer = Answer;
    type Options = Options;

    fn new(id: Id, peers: &[Id], options: &Options, seed: u64, now: Time) -> Replica {
        Replica::new(id, peers, options.clone(), seed, now)
    }

    fn restore(
        id: Id,
        peers: &[Id],
        options: &Options,
        (consensus, settled): (Restored<Command>, Index),
        seed: u64,
        now: Time,
    ) -> Replica {
        let restored = leasekv::replica::Restored::with_state(consensus, settled, options);
        let restored = restored.expect("its own snapshot makes a store");
        let replica = Replica::restore(id, peers, options.clone(), restored, seed, now);
        replica.expect("it has written that itself")
    }

    fn receive(&mut self, now: Time, from: Id, peer_message: PeerMessage) {
        self.receive(now, Input::Peer { from, peer_message });
    }

    fn writes(&mut self) -> Option<(Write<Command>, Index)> {
        let write = self.take_write()?;
        Some((write.consensus, write.settled))
    }

    fn snapshot_to_store(&mut self) -> Option<Snapshot> {
        self.snapshot_to_store()
    }

    fn durable(&mut self, now: Time, number: u64) {
        self.receive(now, Input::Durable(number));
    }

    fn advance(&mut self, now: Time) -> Outputs<Replica> {
        self.advance(now);
        let (mut peer_messages, mut answers) = (Vec::new(), Vec::new());
        for output in self.outputs() {
            match output {
                Output::Send { to, peer_message } => peer_messages.push((to, peer_message)),
                Output::Answer(answer) => answers.push(answer),
            }
        }
        Outputs { peer_messages, answers }
    }

    fn deadline(&self) -> Time {
        self.deadline()
    }

    fn consensus(&self) -> &Consensus<Command> {
        self.view().consensus()
    }

    fn doubts_from(&self) -> Option<Time> {
        self.view().doubts_quorum_at()
    }

    fn kind(peer_message: &PeerMessage) -> &'static str {
        peer_message.message.body.name()
    }
}

/// Passes a client's request to a replica.
pub(crate) fn submit(replica: &mut Replica, now: Time, request: Request) {
    replica.receive(now, Input::Request(request));
}

/// A plain string as a log command, for testing Raft without the key-value service.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Word(pub(crate) String);

impl consensus::Command for Word {
    fn size_bound(&self) -> usize {
        self.0.len()
    }

    fn check(&self, _: consensus::Index, _: &consensus::Members) -> Result<(), String> {
        match self.0.as_str() {
            "forbidden" => Err("a forbidden word".to_owned()),
            _ => Ok(()),
        }
    }
}

/// A bare Raft node, without the key-value service. `routes` chooses the paths that appends take to the followers.
pub(crate) struct RaftNode {
    pub(crate) consensus: Consensus<Word>,
    pub(crate) routes: Routes,
}

impl Machine for RaftNode {
    type Command = Word;
    type PeerMessage = Message<Word>;
    type Answer = std::convert::Infallible;
    type Options = (consensus::Options, routes::Options);

    fn new(id: Id, peers: &[Id], options: &Self::Options, seed: u64, now: Time) -> Self {
        let (consensus, routes) = options.clone();
        RaftNode { consensus: Consensus::new(id, peers, consensus, seed, now), routes: Routes::new(routes) }
    }

    fn restore(
        id: Id,
        peers: &[Id],
        options: &Self::Options,
        (restored, _): (Restored<Word>, Index),
        seed: u64,
        now: Time,
    ) -> Self {
        let (consensus, routes) = options.clone();
        let consensus = Consensus::restore(leasekv::consensus::Members::new(id, peers), consensus, restored, seed, now);
        RaftNode { consensus: consensus.expect("it has written that itself"), routes: Routes::new(routes) }
    }

    fn receive(&mut self, now: Time, from: Id, peer_message: Message<Word>) {
        let is_response = routes::has_receipts(&peer_message) && peer_message.term == self.consensus.term();
        if self.consensus.receive(now, from, peer_message) && is_response {
            self.routes.on_append_response(&self.consensus);
        }
    }

    fn writes(&mut self) -> Option<(Write<Word>, Index)> {
        Some((self.consensus.take_write()?, Index::ZERO))
    }

    fn snapshot_to_store(&mut self) -> Option<Snapshot> {
        self.consensus.snapshot_to_store()
    }

    fn durable(&mut self, now: Time, number: u64) {
        self.consensus.on_durable(now, number);
    }

    fn advance(&mut self, now: Time) -> Outputs<Self> {
        self.consensus.advance(now);
        self.routes.flush(&mut self.consensus, now);
        let peer_messages = self.consensus.drain_outbox();
        Outputs { peer_messages: peer_messages.map(|it| (it.to, it.message)).collect(), answers: Vec::new() }
    }

    fn deadline(&self) -> Time {
        let deadline = self.consensus.deadline();
        self.routes.deadline().map_or(deadline, |at| at.min(deadline))
    }

    fn consensus(&self) -> &Consensus<Word> {
        &self.consensus
    }

    fn doubts_from(&self) -> Option<Time> {
        self.routes.doubts_quorum_at(&self.consensus)
    }

    fn kind(peer_message: &Message<Word>) -> &'static str {
        peer_message.body.name()
    }
}
