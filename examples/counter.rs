//! A counter on three replicas, which loses its leader and restarts it: `cargo run --example counter`.
//!
//! The files are real. The network is a list of messages, and the clock is a variable. The counter takes no snapshots,
//! so its log only grows; `consensus::Compactor` would shorten it. It needs the crates `leasekv` and `tempfile`.

use std::collections::BTreeMap;
use std::error::Error;
use std::path::Path;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use leasekv::consensus::snapshot::{Restorable, SnapshotState};
use leasekv::consensus::{Command, Consensus, Envelope, Index, Members, Options, Storage, Time};
use leasekv::disk::Writer;
use leasekv::id::Id;
use leasekv::stored::codec::Storable;
use leasekv::stored::jobs::jobs;
use leasekv::stored::opening::{self, LOG_BYTES, Recoverable, RecoveryOptions};

type Result<T, E = Box<dyn Error>> = std::result::Result<T, E>;

const IDS: [Id; 3] = [Id(1), Id(2), Id(3)];

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Add(u64);

impl Command for Add {
    fn size_bound(&self) -> usize {
        20
    }
    fn check(&self, _: Index, _: &Members) -> Result<(), String> {
        Ok(())
    }
}

impl Storable for Add {
    fn write(&self, to: &mut Vec<u8>) {
        to.extend(self.0.to_le_bytes());
    }
    fn read(bytes: &[u8]) -> Result<Add, String> {
        Ok(Add(u64::from_le_bytes(bytes.try_into().map_err(|_| "expected 8 bytes")?)))
    }
}

struct Counter(u64);

impl Recoverable<Add> for Counter {
    fn apply(&mut self, command: &Add) {
        self.0 = self.0.wrapping_add(command.0);
    }
    /// Recovery applies nothing. The replica learns from a leader which of its entries are committed.
    fn commit_index(_: &[u8]) -> Result<Option<Index>, String> {
        Ok(None)
    }
    fn ends_with_whole_item(_: &[u8]) -> bool {
        true
    }
}

impl Restorable for Counter {
    fn empty(&self) -> Counter {
        Counter(0)
    }
    fn snapshot_state(&self) -> Arc<dyn SnapshotState> {
        unreachable!("needed only with a `Compactor` or a stored commit index")
    }
    fn load_part(&mut self, _: &[u8]) -> Result<(), String> {
        Err("this counter has no snapshots".to_owned())
    }
}

struct Replica {
    consensus: Consensus<Add>,
    counter: Counter,
    applied: Index,
    disk: Writer,
    disk_events: mpsc::Receiver<()>,
}

impl Replica {
    /// Starts a replica with the term, the vote and the log that it has stored below `root`, if any.
    fn start(id: Id, root: &Path, now: Time) -> Result<Replica> {
        let peers: Vec<Id> = IDS.into_iter().filter(|peer| *peer != id).collect();
        let (owner, members) = (opening::directory_owner(id, &peers), Members::new(id, &peers));
        let recovery = RecoveryOptions { owner, members: members.clone(), store: Counter(0), log_bytes: LOG_BYTES };
        let (wake, disk_events) = mpsc::sync_channel(1);
        let (disk, contents) = opening::open(&root.join(id.to_string()), recovery, move || _ = wake.try_send(()))?;
        let options = Options { storage: Storage::Stable, ..Options::default() };
        // A real program must draw a random seed at each start.
        let seed = u64::from(id.0);
        let consensus = match contents.recovered {
            Some(recovered) => Consensus::restore(members, options, recovered.consensus, seed, now)?,
            None => Consensus::with_members(members, options, seed, now),
        };
        Ok(Replica { consensus, counter: Counter(0), applied: Index::ZERO, disk, disk_events })
    }

    /// Applies what is committed, stores what has changed, and returns the messages to send.
    fn turn(&mut self, now: Time) -> Result<Vec<Envelope<Add>>> {
        self.consensus.advance(now);
        while self.applied < self.consensus.log().commit_index() {
            self.applied = self.applied.next();
            if let Some(command) = self.consensus.log().entry(self.applied).ok_or("an entry is missing")?.command() {
                self.counter.apply(command);
            }
        }
        self.consensus.flush(now);
        if let Some(write) = self.consensus.take_write() {
            self.disk.submit(write.number, jobs(&write, &[]));
            // A real program need not wait: the disk's event starts another turn.
            while self.disk.newly_durable()? != Some(write.number) {
                self.disk_events.recv()?;
            }
            self.consensus.on_durable(now, write.number);
        }
        Ok(self.consensus.drain_outbox().collect())
    }
}

/// Runs the replicas for ten seconds of their clock, which is enough for an election.
fn run(replicas: &mut BTreeMap<Id, Replica>, now: &mut Time) -> Result<()> {
    for _ in 0..10_000 {
        *now = *now + Duration::from_millis(1);
        for from in IDS {
            let Some(sender) = replicas.get_mut(&from) else { continue };
            for Envelope { to, message } in sender.turn(*now)? {
                if let Some(receiver) = replicas.get_mut(&to) {
                    receiver.consensus.receive(*now, from, message);
                }
            }
        }
    }
    Ok(())
}

/// Proposes an addition at the leader, and returns the leader's ID.
fn add(replicas: &mut BTreeMap<Id, Replica>, amount: u64) -> Result<Id> {
    let (id, leader) = replicas.iter_mut().find(|(_, replica)| replica.consensus.is_leader()).ok_or("no leader")?;
    leader.consensus.propose(Add(amount))?;
    println!("replica {id} leads, and adds {amount}");
    Ok(*id)
}

pub(crate) fn main() -> Result<()> {
    let (root, mut now) = (tempfile::tempdir()?, Time::ZERO);
    // The second round begins with nothing but the files of the first.
    for expected in [3, 6] {
        let mut replicas = BTreeMap::new();
        for id in IDS {
            replicas.insert(id, Replica::start(id, root.path(), now)?);
        }
        run(&mut replicas, &mut now)?;
        let leader = add(&mut replicas, 1)?;
        run(&mut replicas, &mut now)?;

        replicas.remove(&leader);
        run(&mut replicas, &mut now)?;
        add(&mut replicas, 2)?;
        run(&mut replicas, &mut now)?;

        replicas.insert(leader, Replica::start(leader, root.path(), now)?);
        run(&mut replicas, &mut now)?;
        assert_eq!(IDS.map(|id| replicas[&id].counter.0), [expected; 3]);
        println!("replica {leader} is back, and all count {expected}");
    }
    Ok(())
}
