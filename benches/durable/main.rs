//! Measures the cost of stable storage, compared with the cost of plain writes to the same disk.
//!
//! Usage: `cargo bench --bench durable [-- [DIRECTORY] ROW...]`
//! - DIRECTORY is a directory on the disk to test. The default is Cargo's target directory.
//! - Each ROW names a benchmark in `ROWS`. By default, all are run.
//!
//! CPU-bound benchmarks report CPU time instead of elapsed time, to exclude other load on the machine.

mod cluster;
mod start;

use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, Sender};
use std::thread;
use std::time::{Duration, Instant};

use cluster::{Cluster, PUT_BYTES};
use leasekv::id::Id;

/// A benchmark function. Its argument is an empty scratch directory.
type Benchmark = fn(&Path);

/// All benchmarks, with their command-line names.
const ROWS: [(&str, Benchmark); 6] = [
    // This must run first, because the process keeps memory that the other benchmarks have freed.
    ("memory", memory),
    ("bytes", bytes),
    ("syncs", syncs),
    ("put", put),
    ("start", start::start),
    ("stall", stall),
];

/// Options that disable snapshots.
const NO_SNAPSHOTS: &str = "log_floor=1000000000";
/// Options that remove the minimum log size for a snapshot, so that even a small store takes snapshots.
const EARLY_SNAPSHOTS: &str = "log_floor=0";
const MILLION: u64 = 1_000_000;

fn main() {
    let arguments = std::env::args().skip(1).filter(|it| it != "--bench");
    let is_row = |name: &String| ROWS.iter().any(|(row, _)| row == name);
    let (rows, directories): (Vec<String>, Vec<String>) = arguments.partition(is_row);
    let directory = directories.first().map_or(PathBuf::from(env!("CARGO_TARGET_TMPDIR")), PathBuf::from);
    let directory = directory.join("durable");
    println!("puts of {PUT_BYTES} bytes, in {}", directory.display());
    for (name, measure) in ROWS {
        if rows.is_empty() || rows.iter().any(|row| row == name) {
            // An interrupted measurement may have left the directory behind.
            let _ = fs::remove_dir_all(&directory);
            fs::create_dir_all(&directory).expect("a directory");
            measure(&directory);
        }
    }
    fs::remove_dir_all(&directory).expect("it is there");
}

/// Measures the number of bytes that each replica writes for a put.
fn bytes(directory: &Path) {
    const KEYS: u64 = 20_000;
    let measure = |options: &str, name: &str, puts: u64| {
        let mut cluster = Cluster::new(options, Some(&directory.join(name)));
        // Warm up, so that the measurement covers only the steady state.
        cluster.run_puts(64, puts, KEYS);
        let (before, snapshots) = (bytes_written(), cluster.snapshots);
        cluster.run_puts(64, puts, KEYS);
        let each = (bytes_written() - before) as f64 / (3 * puts) as f64 / PUT_BYTES as f64;
        (each, cluster.snapshots - snapshots)
    };
    let (each, _) = measure(NO_SNAPSHOTS, "log", KEYS);
    println!("bytes written for a put, without snapshots: {each:.2} times the put; wanted: 1.3");
    let (each, snapshots) = measure(EARLY_SNAPSHOTS, "snapshots", 5 * KEYS);
    println!("  with them, {KEYS} keys put again and again, {snapshots} snapshots: {each:.2} times; wanted: 2.5");
}

/// Returns the number of bytes that this process has written to files.
fn bytes_written() -> u64 {
    proc_field("/proc/self/io", "wchar:")
}

/// Reads the numeric field `name` from a `/proc` file, for example `wchar:` from `/proc/self/io`.
fn proc_field(file: &str, name: &str) -> u64 {
    let text = fs::read_to_string(file).expect("Linux has it");
    let line = text.lines().find_map(|line| line.strip_prefix(name));
    let number = line.and_then(|line| line.split_whitespace().next());
    number.expect("a number").parse().expect("a number")
}

/// Measures group commit: the average number of puts per disk sync.
fn syncs(directory: &Path) {
    const PUTS: u64 = 40_000;
    let mut cluster = Cluster::new(NO_SNAPSHOTS, Some(directory));
    let before = cluster.syncs();
    let began = Instant::now();
    cluster.run_puts(64, PUTS, PUTS);
    let each = PUTS as f64 / (cluster.syncs() - before) as f64;
    let rate = PUTS as f64 / began.elapsed().as_secs_f64();
    println!("puts a sync with 64 clients: {each:.1}, {rate:.0} puts a second; wanted: 20");
}

/// Starts a writer thread with its own file. On each request, the thread appends one put's worth of bytes, syncs the
/// file, and signals that it is done.
fn spawn_writer(directory: &Path, number: usize) -> Sender<Sender<()>> {
    let mut file = File::create(directory.join(format!("bare-{number}"))).expect("a file");
    let (asks, asked) = mpsc::channel::<Sender<()>>();
    thread::spawn(move || {
        for done in asked {
            file.write_all(&[7; PUT_BYTES]).expect("written");
            file.sync_data().expect("synced");
            done.send(()).expect("somebody waits");
        }
    });
    asks
}

/// Has every writer thread do one write and sync. Returns the time until the first `wanted` threads have finished.
fn write_bare(writers: &[Sender<Sender<()>>], wanted: usize) -> Duration {
    let (done, answers) = mpsc::channel();
    let began = Instant::now();
    for writer in writers {
        writer.send(done.clone()).expect("it lives");
    }
    drop(done);
    answers.iter().take(wanted).for_each(drop);
    let took = began.elapsed();
    answers.iter().for_each(drop);
    took
}

/// Measures the put latency of a single client, with all three replicas on one disk. The puts alternate with raw file
/// writes, which serve as a baseline.
fn put(directory: &Path) {
    const BLOCKS: u64 = 20;
    const BLOCK: u64 = 100;
    let writers: Vec<_> = (0..3).map(|number| spawn_writer(directory, number)).collect();
    let mut cluster = Cluster::new("plan=star", Some(directory));
    let mut times = [const { Vec::new() }; 3];
    for _ in 0..BLOCKS {
        for _ in 0..BLOCK {
            times[0].push(write_bare(&writers[..1], 1));
        }
        for _ in 0..BLOCK {
            times[1].push(write_bare(&writers, 2));
        }
        for _ in 0..BLOCK {
            let began = Instant::now();
            cluster.run_puts(1, 1, MILLION);
            times[2].push(began.elapsed());
        }
    }
    let [one, two_of_three, put] = times.map(|times| quantile(times, 0.5));
    let ratio = |bare: Duration| put.as_secs_f64() / bare.as_secs_f64();
    println!(
        "a put of one client, three replicas in a star without a network: median {put:.1?}; {:.2} times a bare write and fdatasync, {one:.1?}; {:.2} times two of three at once, {two_of_three:.1?}; wanted: 1.3",
        ratio(one),
        ratio(two_of_three)
    );
}

/// Measures the longest time for which a replica's event loop is blocked while a snapshot of a million keys is taken,
/// stored or sent.
fn stall(directory: &Path) {
    // Take snapshots more often than by default, so that there are many.
    let mut cluster = Cluster::new("log_percent=10", Some(directory));
    let report = |cluster: &mut Cluster, what: &str| {
        let steps = cluster.step_times.replace(Vec::new()).unwrap_or_default();
        let snapshots = std::mem::take(&mut cluster.snapshots);
        if !steps.is_empty() {
            let (usual, rare) = (quantile(steps.clone(), 0.5), quantile(steps.clone(), 0.999));
            let longest = quantile(steps, 1.0);
            println!(
                "the loop's longest stall, {MILLION} keys, {what}, {snapshots} snapshots stored: {longest:.1?} (median {usual:.1?}, 99.9 % {rare:.1?}); wanted: 5 ms"
            );
        }
    };
    report(&mut cluster, "");
    cluster.run_puts(64, MILLION, MILLION);
    report(&mut cluster, "put for the first time");
    cluster.run_puts(16, MILLION / 3, MILLION);
    report(&mut cluster, "put again");
    let leader = cluster.leader().expect("a leader");
    let away = Id(((leader + 1) % 3) as u16);
    cluster.cut_off = Some(away);
    cluster.run_puts(16, MILLION / 3, MILLION);
    report(&mut cluster, "put again while one replica is cut off");
    cluster.cut_off = None;
    while cluster.is_behind(away) {
        cluster.poll();
    }
    report(&mut cluster, "while that one catches up with a snapshot");
}

/// Measures the memory that a process needs, depending on the number of puts.
fn memory(_: &Path) {
    const KEYS: u64 = 1_000;
    let mut cluster = Cluster::new("", None);
    let resident_mib = || proc_field("/proc/self/status", "VmRSS:") as f64 / 1024.0;
    cluster.run_puts(64, MILLION, KEYS);
    let first = resident_mib();
    cluster.run_puts(64, 9 * MILLION, KEYS);
    println!(
        "memory of three replicas after 1 and after 10 million puts over {KEYS} keys: {first:.0} and {:.0} MiB; wanted: bounded",
        resident_mib()
    );
}

/// Returns a quantile of `times`. For example, a `share` of 0.5 gives the median.
fn quantile(mut times: Vec<Duration>, share: f64) -> Duration {
    times.sort_unstable();
    times[((times.len() - 1) as f64 * share) as usize]
}
