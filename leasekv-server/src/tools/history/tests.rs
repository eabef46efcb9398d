//! Seeded runs of three members in virtual time, whose writes go into real directories with real histories.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, Receiver};
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::coverage::Coverage;
use super::rewinding::{find_index, rebuild};
use super::timeline::Timeline;
use crate::member::{Batch, ConnectionId, Member, Options, Request, run_without_replies};
use crate::redis::keyspace::clock::LATEST_VERSION;
use crate::redis::{Keyspace, Protocol, find};
use crate::server::config::safeguards::Retention;
use crate::server::storage::guarded::GuardedFiles;
use crate::server::storage::history::HISTORY;
use leasekv::consensus::{Entry, Index, Payload, Time};
use leasekv::disk::header::LATEST_FORMAT;
use leasekv::disk::{self, Directory, DirectoryOwner, Writer};
use leasekv::id::Id;
use leasekv::stored::{codec, jobs};

const KEY_SEED: u64 = 7;
const MEMBERS: usize = 3;

struct Node {
    member: Member,
    data: PathBuf,
    writer: Writer,
    woken: Receiver<()>,
    /// All entries of its log, from the first on.
    log: Vec<Entry<Batch>>,
    /// The commit index of its last write.
    stored_commit: Index,
}

impl Node {
    fn start(position: usize, seed: u64, root: &Path) -> Node {
        let (id, data) = (Id(position as u16), root.join(position.to_string()));
        // A leader that is cut off appends many entries, and a follower soon needs a snapshot.
        let options = Options { max_in_flight: 100, log_bytes: 1_000, ..Options::default() };
        let addresses: BTreeMap<Id, String> = (0..MEMBERS as u16).map(|id| (Id(id), id.to_string())).collect();
        let now = Time::from_epoch(Duration::ZERO);
        let member = Member::start(id, addresses, KEY_SEED, options, None, seed * 10 + position as u64, now);
        let mut member = member.expect("it is new");
        member.allow_version(LATEST_VERSION);
        let files = GuardedFiles::lock(&data, Retention::default()).expect("a directory");
        let segments = disk::Settings::with_segment_bytes(if seed.is_multiple_of(2) { 3_000 } else { 100_000 });
        let settings = disk::Settings { first_format: LATEST_FORMAT, ..segments };
        let owner = DirectoryOwner { cluster: 1, replica: id, seed: Some(KEY_SEED) };
        let (directory, _) = Directory::open_in(files, owner, settings, |_| Ok(())).expect("a disk");
        let (wake, woken) = mpsc::channel();
        let writer = Writer::start(directory, move || _ = wake.send(()));
        Node { member, data, writer, woken, log: Vec::new(), stored_commit: Index::ZERO }
    }

    fn await_disk(&self, is_done: impl Fn(disk::writer::Progress) -> bool) {
        while !is_done(self.writer.progress()) {
            assert_eq!(self.writer.progress().failure, None);
            self.woken.recv().expect("the disk's thread runs");
        }
    }
}

struct Run {
    rng: StdRng,
    nodes: Vec<Node>,
    now: Duration,
    cut_off: Option<usize>,
    committed: Vec<Entry<Batch>>,
    requests: u64,
    /// How often a leader's snapshot has replaced a log that reached beyond it.
    replaced_tails: usize,
}

impl Run {
    fn step(&mut self) {
        self.now += Duration::from_millis(10);
        let (now, mut messages) = (Time::from_epoch(self.now), Vec::new());
        for (from, node) in self.nodes.iter_mut().enumerate() {
            node.member.advance_timed(|| now, 1_800_000_000_000 + self.now.as_millis() as u64);
            node.member.drain_outgoing(|_, _| {});
            messages.extend(node.member.take_messages().map(|envelope| (from, envelope)));
            let commit = node.member.consensus().log().commit_index();
            if let Some(write) = node.member.take_write() {
                if let Some(snapshot) = &write.snapshot {
                    let length = snapshot.last.index.0 as usize;
                    self.replaced_tails += usize::from(node.log.len() >= length);
                    node.log = self.committed[..length].to_vec();
                }
                node.log.truncate(write.first.0 as usize - 1);
                node.log.extend(write.entries.iter().cloned());
                node.writer.submit(write.number, jobs::jobs(&write, &codec::write_index(commit)));
                node.await_disk(|progress| progress.durable == write.number);
                node.member.note_durable(now, write.number);
                node.stored_commit = commit;
            }
            self.committed.extend(node.log.iter().take(commit.0 as usize).skip(self.committed.len()).cloned());
            if self.rng.random_bool(0.004)
                && let Some(snapshot) = node.member.take_snapshot()
                && Some(snapshot.last.index.0) > node.writer.progress().snapshot
            {
                node.writer.compact(jobs::snapshot_meta(&snapshot), jobs::pieces(&snapshot));
                node.await_disk(|progress| !progress.is_compacting);
            }
        }
        for (from, envelope) in messages {
            let to = usize::from(envelope.to.0);
            if self.cut_off.is_none_or(|cut_off| cut_off != from && cut_off != to) {
                self.nodes[to].member.receive(now, Id(from as u16), envelope.message);
            }
        }
    }

    fn pass(&mut self, steps: usize) {
        (0..steps).for_each(|_| self.step());
    }

    /// The member that leads, apart from one that is cut off.
    fn leader(&mut self) -> usize {
        for _ in 0..10_000 {
            let leads = |position: &usize| self.nodes[*position].member.consensus().is_leader();
            if let Some(leader) = (0..MEMBERS).filter(leads).find(|position| Some(*position) != self.cut_off) {
                return leader;
            }
            self.step();
        }
        panic!("no leader is elected");
    }

    /// Sends up to `most` writes to a member, each in a turn of its own.
    fn write(&mut self, position: usize, most: usize) {
        for _ in 0..self.rng.random_range(1..=most) {
            self.requests += 1;
            let (number, key) = (self.requests, self.rng.random_range(0..5));
            let line = match self.rng.random_range(0..20) {
                0 => "FLUSHALL".to_owned(),
                1..4 => format!("SET lease{key} {number} PX 500"),
                4..7 => format!("EVAL redis.call('RPUSH','list',{number})redis.call('SPOP','set') 0"),
                7..10 => format!("SADD set {number} -{number}"),
                _ => format!("SET key{key} {number:0200}"),
            };
            let args: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
            let (connection, spec) = (ConnectionId(number), find(args[0]).expect("a command"));
            let arrived_at = Time::from_epoch(self.now);
            // A script waits until all entries are committed, and would hold up the others.
            if self.cut_off != Some(position) || args[0] != b"EVAL" {
                let request = Request { connection, protocol: Protocol::Resp2, is_readonly: false, spec, arrived_at };
                self.nodes[position].member.submit(request, &args);
            }
            self.step();
        }
    }

    /// The encoded keys after each committed entry, beginning with the empty keyspace.
    fn committed_states(&self) -> Vec<Vec<u8>> {
        let mut keys = Keyspace::new(KEY_SEED);
        let mut states = vec![encoded(&keys)];
        for entry in &self.committed {
            if let Payload::Command(batch) = &entry.payload {
                run_without_replies(&mut keys, batch);
            }
            states.push(encoded(&keys));
        }
        states
    }
}

fn encoded(keys: &Keyspace) -> Vec<u8> {
    keys.freeze().encode_chunk(0, usize::MAX).0
}

/// Does what `cp -al` does. So the copy of the open segment goes on growing.
fn link_all(from: &Path, to: &Path) {
    fs::create_dir(to).expect("a directory");
    for file in fs::read_dir(from).expect("a history").flatten() {
        fs::hard_link(file.path(), to.join(file.file_name())).expect("a link");
    }
}

/// Checks that a directory gives the committed keys at each index that it offers, and no keys at others. With
/// `only_ends`, only the indexes around the end of each range are tried. Returns the last index that is offered, and the
/// number of gaps.
fn check(data: &Path, states: &[Vec<u8>], only_ends: bool) -> (usize, usize) {
    let timeline = Timeline::open(data).expect("a history");
    let ranges = Coverage::of(&timeline).ranges;
    let ends = ranges.iter().flat_map(|range| [range.last.0, range.last.0 + 1]);
    let indexes: Vec<u64> = if only_ends { ends.collect() } else { (0..states.len() as u64 + 3).collect() };
    for index in indexes.into_iter().map(Index) {
        let is_offered = ranges.iter().any(|range| (range.first..=range.last).contains(&index));
        let rebuilt = rebuild(&timeline, index, &BTreeSet::new(), &mut Vec::new()).expect("nothing is skipped");
        let expected = is_offered.then(|| states.get(index.0 as usize).expect("it is committed"));
        assert!(rebuilt.map(|(keys, _)| encoded(&keys)).as_ref() == expected, "{data:?} after {index}: {ranges:?}");
        assert_eq!(find_index(&timeline, index).last.is_some(), is_offered, "{data:?} after {index}");
    }
    (ranges.last().map_or(0, |range| range.last.0 as usize), ranges.len().saturating_sub(1))
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn the_keys_at_every_offered_index_are_the_committed_ones() {
    let (mut replaced_tails, mut gaps) = (0, 0);
    for seed in 0..12 {
        let root = tempfile::tempdir().expect("a directory");
        let mut run = Run {
            rng: StdRng::seed_from_u64(seed),
            nodes: (0..MEMBERS).map(|position| Node::start(position, seed, root.path())).collect(),
            now: Duration::ZERO,
            cut_off: None,
            committed: Vec::new(),
            requests: 0,
            replaced_tails: 0,
        };
        let mut copies = Vec::new();
        for round in 0..5 {
            let deposed = run.leader();
            run.write(deposed, 10);
            run.pass(3);
            run.cut_off = Some(deposed);
            run.write(deposed, 40);
            copies.push(root.path().join(format!("copy-{round}")));
            link_all(&run.nodes[deposed].data.join(HISTORY), &copies[round]);
            let leader = run.leader();
            run.write(leader, 20);
            run.cut_off = None;
            run.pass(150);
        }
        let (states, directories) = (run.committed_states(), run.nodes.iter());
        let directories: Vec<_> = directories.map(|node| (node.data.clone(), node.stored_commit.0 as usize)).collect();
        assert!(run.nodes.iter().any(|node| Some(&encoded(node.member.keyspace())) == states.last()), "{seed}");
        run.nodes.clear();
        for (data, stored_commit) in &directories {
            let (last, its_gaps) = check(data, &states, false);
            assert!(last >= *stored_commit, "seed {seed}: {data:?} ends with {last}, before {stored_commit}");
            assert_eq!(check(&data.join(HISTORY), &states, true), (last, its_gaps));
            gaps += its_gaps;
        }
        copies.iter().for_each(|copy| _ = check(copy, &states, true));
        replaced_tails += run.replaced_tails;
    }
    assert!(replaced_tails >= 3 && gaps >= 6, "{replaced_tails} replaced tails, {gaps} gaps");
}
