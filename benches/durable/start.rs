//! Measures the time that a replica with a long log and a large store needs to start.

use std::collections::HashMap;
use std::fs;
use std::hint::black_box;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use leasekv::consensus::snapshot::{Restorable, Snapshot};
use leasekv::consensus::term_starts::TermStarts;
use leasekv::consensus::{
    Entry, HardState, Incarnation, Index, LogId, Payload, Storage, Term, Time, Write as Remembered,
};
use leasekv::disk::{Directory, Settings, Writer};
use leasekv::id::Id;
use leasekv::kv::store::Store;
use leasekv::kv::{Command, Put};
use leasekv::replica::{Options, Replica, Write};
use leasekv::stored::{opening, replicas};

use crate::cluster::{PUT_BYTES, processor_time};
use crate::quantile;

const KEYS: u64 = 1_000_000;
const LOG_BYTES: u64 = 256 << 20;
const STARTS: usize = 3;
const ID: Id = Id(0);
const TERM: Term = Term(1);

fn put(number: u64) -> Arc<Put> {
    let key = format!("key {:010}", number.wrapping_mul(0x9e37_79b9_7f4a_7c15) % KEYS);
    let value = format!("{number:0width$x}", width = PUT_BYTES - key.len());
    Arc::new(Put { key, value, client: Id(0x15), mid: format!("{number:08x}"), answerer: ID })
}

/// Measures a replica's startup time. The baseline is loading the same amount of data from a plain file into a hash
/// map.
pub(crate) fn start(directory: &Path) {
    let path = directory.join("replica");
    let entries = create_directory(&path);
    let bare = directory.join("bare");
    let puts = (1..=KEYS).chain(1..=entries).map(put);
    let texts: Vec<String> = puts.map(|put| format!("{}{}", put.key, put.value)).collect();
    fs::write(&bare, texts.concat()).expect("written");
    drop(texts);
    let mut times = [const { Vec::new() }; 3];
    for _ in 0..STARTS {
        let began = processor_time();
        let map = load_plain_file(&bare);
        times[0].push(processor_time() - began);
        assert!(map.len() as u64 <= KEYS);
        drop(map);

        let began = processor_time();
        let mut replica = restore(&path);
        times[1].push(processor_time() - began);
        let mut now = Time::ZERO;
        while replica.view().service().applied() < Index(KEYS + entries) {
            now = now + Duration::from_millis(1);
            replica.advance(now);
            if let Some(write) = replica.take_write() {
                replica.receive(now, leasekv::replica::Input::Durable(write.consensus.number));
            }
        }
        times[2].push(processor_time() - began);
    }
    let [bare, started, applied] = times.map(|times| quantile(times, 0.5).as_secs_f64());
    println!(
        "a start with {KEYS} keys and {entries} entries, {} MiB, behind them: {started:.2} s, {:.2} times reading such bytes and filling a map, {bare:.2} s; wanted: 1.5. All is applied after {applied:.2} s",
        LOG_BYTES >> 20,
        started / bare
    );
}

/// Creates the data directory for a one-replica cluster, with a snapshot and a log. Returns the number of entries after
/// the snapshot.
fn create_directory(path: &Path) -> u64 {
    let owner = opening::directory_owner(ID, &[]);
    let opened = Directory::open(path, owner, Settings::default(), |_| Ok(()));
    let (directory, _) = opened.expect("an empty directory");
    let (woken, wakes) = std::sync::mpsc::channel();
    let wake = move || {
        // Ignore errors: the disk thread may call this closure after the receiver has been dropped.
        let _ = woken.send(());
    };
    let mut writer = Writer::start(directory, wake);
    let mut store = Store::new(1_024);
    (1..=KEYS).for_each(|number| {
        store.apply(&put(number));
    });
    let last = LogId { term: TERM, index: Index(KEYS) };
    let first = LogId { term: TERM, index: Index(1) };
    let snapshot = Snapshot {
        last,
        configuration: None,
        term_starts: TermStarts::new(vec![first], last).expect("one term"),
        state: store.snapshot_state(),
    };
    let mut write = Write {
        consensus: Remembered {
            number: 1,
            snapshot: Some(snapshot),
            truncate_after: None,
            first: last.index.next(),
            entries: Vec::new(),
            hard_state: Some(HardState {
                term: TERM,
                voted_for: Some(ID),
                incarnation: Incarnation(1),
                is_newcomer: false,
                peer_incarnations: Vec::new(),
            }),
        },
        settled: last.index,
    };
    let mut entries = 0;
    loop {
        let number = write.consensus.number;
        writer.submit(number, replicas::jobs_of(&write));
        while writer.newly_durable().expect("the disk works") != Some(number) {
            wakes.recv().expect("it lives");
        }
        if entries * PUT_BYTES as u64 >= LOG_BYTES {
            return entries;
        }
        let more = (entries + 1..=entries + 4_096)
            .map(|number| Entry { term: TERM, payload: Payload::Command(Command::Put(put(number))) });
        write.consensus = Remembered {
            number: number + 1,
            snapshot: None,
            truncate_after: None,
            first: Index(KEYS + entries + 1),
            entries: more.collect(),
            hard_state: None,
        };
        entries += 4_096;
    }
}

fn restore(path: &Path) -> Replica {
    let mut options = Options::default();
    options.consensus.storage = Storage::Stable;
    let opened = replicas::open(path, ID, &[], &options, || {});
    let (_, recovered) = opened.expect("as it was left");
    let recovered = recovered.expect("it was here");
    let replica = Replica::restore(ID, &[], options, recovered, 1, Time::ZERO);
    replica.expect("its own memory")
}

/// Loads keys and values from a plain file into a hash map. This is the baseline for the replica's startup time.
fn load_plain_file(file: &Path) -> HashMap<String, String> {
    let text = fs::read_to_string(file).expect("a file");
    let key_bytes = put(1).key.len();
    let mut map = HashMap::new();
    for at in (0..text.len()).step_by(PUT_BYTES) {
        let (key, value) = text[at..at + PUT_BYTES].split_at(key_bytes);
        map.insert(key.to_owned(), value.to_owned());
    }
    black_box(map)
}
