//! A replica: the key-value service on top of consensus, without I/O. Drivers connect it to a real network or a
//! simulated one.

mod fingerprint;

use std::time::Duration;

use ::log::{debug, trace};

use crate::consensus::log::Log;
use crate::consensus::snapshot::Snapshot;
use crate::consensus::{self, Consensus, Entry, Index, LogId, Message, RoleName, Term, Time};
use crate::id::Id;
use crate::kv::store::Store;
use crate::kv::{self, Answer, AnswerReport, Command, Request, Service};
use crate::routes::{self, Routes};

/// The bytes available for entries in one append: the maximum UDP payload, minus 3,000 for the other fields.
pub const MAX_ENTRY_BYTES: usize = 65_507 - 3_000;

/// All settings of a replica.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Options {
    pub consensus: consensus::Options,
    /// The settings for replication along routes: chains of followers that forward entries to each other.
    pub routes: routes::Options,
    /// The settings for serving clients.
    pub kv: kv::Options,
}

/// One replica.
///
/// The event loop calls [`receive`](Self::receive) for each input that has arrived, and then [`advance`](Self::advance)
/// once, so that entries which arrived together are sent together. It also calls `advance` when the
/// [`deadline`](Self::deadline) is reached. After each `advance`, it carries out the [`outputs`](Self::outputs).
#[derive(Clone, Debug)]
pub struct Replica {
    consensus: Consensus<Command>,
    routes: Routes,
    service: Service,
}

/// An input to a replica.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Input {
    /// A message from another replica.
    Peer {
        from: Id,
        peer_message: PeerMessage,
    },
    Request(Request),
    /// The disk has synced the `Write` with this sequence number, and all earlier ones.
    Durable(u64),
}

/// A message between replicas. It wraps a Raft message, and also tells the receiver which puts have been answered.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct PeerMessage {
    pub message: Message<Command>,
    /// The sender's progress in answering puts. Replicas exchange this because followers answer clients too.
    pub report: Option<AnswerReport>,
}

/// A set of changes to stable storage.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Write {
    /// The changes to the Raft state.
    pub consensus: consensus::Write<Command>,
    /// The log index up to which all puts have been answered. Storing it keeps a restarted replica from answering them
    /// again. It is not needed for safety: at worst, a client gets a duplicate answer.
    pub settled: Index,
}

/// The stored state that a replica finds at a restart.
#[derive(Clone, Debug)]
pub struct Restored {
    /// The Raft state that was read from disk.
    pub consensus: consensus::Restored<Command>,
    /// The key-value store, rebuilt from the snapshot.
    pub store: Store,
    /// The log index up to which all puts had been answered, according to the last stored write.
    pub settled: Index,
}

impl Restored {
    /// Rebuilds the key-value store from the snapshot in `consensus`. Without a snapshot, the store is empty.
    ///
    /// # Errors
    ///
    /// If the snapshot does not hold a valid key-value store.
    pub fn with_state(
        consensus: consensus::Restored<Command>,
        settled: Index,
        options: &Options,
    ) -> Result<Restored, String> {
        let limit = options.kv.limits.max_remembered_puts;
        let store = match &consensus.snapshot {
            Some(snapshot) => Store::from_snapshot(&*snapshot.state, limit)?,
            None => Store::new(limit),
        };
        Ok(Restored { consensus, store, settled })
    }
}

/// An action that the replica asks its event loop to carry out.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Output {
    /// Send a message to another replica. It may be lost.
    Send { to: Id, peer_message: PeerMessage },
    /// Answer a client. A replica answers a request at most once, unless it receives the request again.
    Answer(Answer),
}

impl Replica {
    /// A new replica: a follower in term 0 with an empty log.
    ///
    /// `peers` are the other members of the cluster. `seed` is the only source of randomness.
    ///
    /// # Panics
    ///
    /// If the options are inconsistent ([`Options::check`]), or `peers` contains `id` or a duplicate.
    pub fn new(id: Id, peers: &[Id], options: Options, seed: u64, now: Time) -> Replica {
        if let Err(constraint) = options.check() {
            panic!("inconsistent options: {constraint}");
        }
        Replica {
            consensus: Consensus::new(id, peers, options.consensus, seed, now),
            routes: Routes::new(options.routes),
            service: Service::new(id, options.kv, now),
        }
    }

    /// Restarts a replica from its stored state; see [`Consensus::restore`]. The entries after the snapshot are
    /// applied to its store again.
    ///
    /// # Errors
    ///
    /// If `restored` is not a valid state for a replica of this cluster. The message says why.
    ///
    /// # Panics
    ///
    /// For the same reasons as [`new`](Self::new).
    pub fn restore(
        id: Id,
        peers: &[Id],
        options: Options,
        restored: Restored,
        seed: u64,
        now: Time,
    ) -> Result<Replica, String> {
        if let Err(constraint) = options.check() {
            panic!("inconsistent options: {constraint}");
        }
        let Restored { consensus, store, settled } = restored;
        let consensus =
            Consensus::restore(consensus::Members::new(id, peers), options.consensus, consensus, seed, now)?;
        let service = Service::restore(id, options.kv, store, consensus.log(), settled, now);
        Ok(Replica { consensus, routes: Routes::new(options.routes), service })
    }

    /// Takes the changes that must be written to disk, if any. Call this after each [`advance`](Self::advance).
    ///
    /// The caller need not wait for the disk before it sends messages. If a message depends on a write, the replica
    /// itself holds it back until the write is durable.
    pub fn take_write(&mut self) -> Option<Write> {
        let consensus = self.consensus.take_write()?;
        let settled = self.service.report().settled;
        Some(Write { consensus, settled })
    }

    /// Returns a new snapshot to write to disk, if there is one; see [`Consensus::snapshot_to_store`].
    pub fn snapshot_to_store(&mut self) -> Option<Snapshot> {
        self.consensus.snapshot_to_store()
    }

    /// Handles an input. The caller must read the clock for `now` only after the input has arrived. An earlier time
    /// could make an expired lease look valid.
    pub fn receive(&mut self, now: Time, input: Input) {
        match &input {
            Input::Peer { from, peer_message } => debug!("<- {from} {peer_message}"),
            Input::Request(request) => debug!("<- client {} {request}", request.client),
            Input::Durable(number) => debug!("write {number} is durable"),
        }
        trace!("<- {input:?}");
        match input {
            Input::Peer { from, peer_message } => {
                let has_receipts = routes::has_receipts(&peer_message.message);
                let is_current = peer_message.message.term == self.consensus.term();
                if !self.consensus.receive(now, from, peer_message.message) {
                    return;
                }
                if has_receipts && is_current {
                    self.routes.on_append_response(&self.consensus);
                }
                if let Some(report) = peer_message.report {
                    self.service.receive_report(from, report);
                }
            }
            Input::Request(request) => self.service.submit(request),
            Input::Durable(number) => self.consensus.on_durable(now, number),
        }
    }

    /// Fires the timers that are due at `now`, and produces the outputs for all inputs since the last call.
    pub fn advance(&mut self, now: Time) {
        self.consensus.advance(now);
        self.routes.sync_with_consensus(&self.consensus);
        self.service.advance(&mut self.consensus, &mut self.routes);
        self.routes.flush(&mut self.consensus, now);
        // A leader redirects waiting clients only if it seems to have lost its quorum. `flush` detects that, so this
        // call must come after `flush`.
        self.service.redirect_overdue(&self.consensus, &self.routes);
    }

    /// The time by which [`advance`](Self::advance) must be called again.
    pub fn deadline(&self) -> Time {
        let routes = self.routes.deadline();
        let service = self.service.deadline(&self.consensus, &self.routes);
        let others = [routes, service].into_iter().flatten();
        others.fold(self.consensus.deadline(), Time::min)
    }

    /// Takes the outputs since the last call, in order. Answers come first, because clients are waiting for them.
    pub fn outputs(&mut self) -> impl Iterator<Item = Output> {
        let report = Some(self.service.report());
        let peer_messages = self.consensus.drain_outbox().map(move |envelope| {
            let (to, message) = (envelope.to, envelope.message);
            let peer_message = PeerMessage { message, report };
            Output::Send { to, peer_message }
        });
        self.service.drain_answers().map(Output::Answer).chain(peer_messages).inspect(|output| {
            match output {
                Output::Send { to, peer_message } => debug!("-> {to} {peer_message}"),
                Output::Answer(answer) => debug!("-> client {} {answer}", answer.client),
            }
            trace!("-> {output:?}");
        })
    }

    /// Read-only access to this replica.
    pub fn view(&self) -> View<'_> {
        View { replica: self }
    }
}

impl Options {
    /// Checks that the options are valid and do not conflict with each other.
    ///
    /// # Errors
    ///
    /// All violated constraints, in one line.
    pub fn check(&self) -> Result<(), String> {
        let checks = [self.consensus.check(), self.routes.check(), self.kv.check(), self.check_datagram_size()];
        consensus::options::join_errors(checks.into_iter().filter_map(Result::err))
    }

    fn check_datagram_size(&self) -> Result<(), String> {
        let entries = self.consensus.limits.max_append_bytes;
        if entries.max(self.kv.limits.max_put_bytes) > MAX_ENTRY_BYTES {
            return Err(format!(
                "max_put_bytes and max_append_bytes must be at most {MAX_ENTRY_BYTES}, so that an append fits into a datagram"
            ));
        }
        Ok(())
    }
}

impl std::fmt::Display for PeerMessage {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}", self.message)?;
        match self.report {
            Some(report) => {
                let AnswerReport { applied, settled, forgotten } = report;
                write!(f, " applied={applied} settled={settled}")?;
                match forgotten {
                    Index::ZERO => Ok(()),
                    _ => write!(f, " forgotten={forgotten}"),
                }
            }
            None => Ok(()),
        }
    }
}

/// Read-only access to a replica's state.
#[derive(Clone, Copy, Debug)]
pub struct View<'a> {
    replica: &'a Replica,
}

impl<'a> View<'a> {
    /// The replica's Raft state, such as its log, term and leader.
    pub fn consensus(&self) -> &'a Consensus<Command> {
        &self.replica.consensus
    }

    /// The time from which this leader will suspect that it has lost its quorum, unless a quorum responds first. `None`
    /// if the replica does not lead, or if ordinary message loss can still explain its unanswered appends.
    pub fn doubts_quorum_at(&self) -> Option<Time> {
        self.replica.routes.doubts_quorum_at(self.consensus())
    }

    /// The replica's key-value service, which holds the store and the waiting client requests.
    pub fn service(&self) -> &'a Service {
        &self.replica.service
    }

    /// A copy of the settings that the replica was created with.
    pub fn options(&self) -> Options {
        Options {
            consensus: self.consensus().options().clone(),
            routes: self.replica.routes.options().clone(),
            kv: self.service().options().clone(),
        }
    }

    pub fn id(&self) -> Id {
        self.consensus().members().own_id()
    }

    /// The replica's current time: the last `now` that the caller passed in.
    pub fn now(&self) -> Time {
        self.consensus().now()
    }

    pub fn role(&self) -> RoleName {
        self.consensus().role()
    }

    pub fn term(&self) -> Term {
        self.consensus().term()
    }

    /// The leader of the replica's current term, as far as the replica knows.
    pub fn leader(&self) -> Option<Id> {
        self.consensus().leader()
    }

    pub fn log(&self) -> &'a Log<Command> {
        self.consensus().log()
    }

    pub fn commit_index(&self) -> Index {
        self.log().commit_index()
    }

    /// The term and index of the last log entry.
    pub fn last(&self) -> LogId {
        self.log().last()
    }

    pub fn entry(&self, index: Index) -> Option<&'a Entry<Command>> {
        self.log().entry(index)
    }

    /// The log entries that have not been compacted away.
    pub fn entries(&self) -> impl DoubleEndedIterator<Item = &'a Entry<Command>> + use<'a> {
        self.log().entries().map(|(_, entry)| entry)
    }

    /// The value of a key in the replica's store.
    pub fn value(&self, key: &str) -> Option<&'a str> {
        self.service().store().get(key)
    }

    /// The remaining duration of the replica's lease at the time [`now`](Self::now); `None` if it has no lease.
    pub fn lease_left(&self) -> Option<Duration> {
        self.consensus().lease_left()
    }
}
