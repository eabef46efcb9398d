//! The part `syncs`: the latency of writes that arrive at random, on disks whose syncs are slow.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use comfy_table::Table;
use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt, SeedableRng};

use crate::codec::{Answer, BlockingClient, key};
use crate::standalone::{Comparison, take_turns};
use crate::systems::{Kind, System};

const SLOW_SYNCS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/server/support/slow_syncs.c");
const ARRIVALS_PER_SYNC: u32 = 10;
/// The connections take the arrivals in turn. There are so many that none is still waiting then.
const CONNECTIONS: usize = 100;
const ROUNDS: usize = 3;

/// Starts a system whose syncs take `sync` longer. Its servers cannot be restarted.
pub(crate) fn start(kind: Kind, program: &str, sync: Duration) -> System {
    let directory = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a directory");
    let [library, script] = ["slow.so", "slow.sh"].map(|name| directory.path().join(name));
    let compiled = Command::new("cc").args(["-shared", "-fPIC", SLOW_SYNCS, "-ldl", "-o"]).arg(&library).status();
    assert!(compiled.expect("a C compiler").success());
    let variables = format!("LD_PRELOAD='{}' SYNC_MS={}", library.display(), sync.as_millis());
    fs::write(&script, format!("#!/bin/sh\n{variables} exec '{program}' \"$@\"\n")).expect("a file");
    fs::set_permissions(&script, Permissions::from_mode(0o755)).expect("a file");
    System::start_with_standalone_ports(kind, &script.to_string_lossy())
}

/// The mean latency and its 99th percentile, in syncs. They count from the planned arrival.
fn measure(system: &System, sync: Duration, duration: Duration) -> [f64; 2] {
    let mut rng = Xoshiro256PlusPlus::seed_from_u64(1);
    let gap = |rng: &mut Xoshiro256PlusPlus| (sync / ARRIVALS_PER_SYNC).mul_f64(-(1.0 - rng.random::<f64>()).ln());
    let arrivals = std::iter::successors(Some(Duration::ZERO), |last| Some(*last + gap(&mut rng)));
    let arrivals: Vec<_> = arrivals.take_while(|arrival| *arrival < duration).collect();
    let (address, began) = (system.leader_address(), Instant::now() + Duration::from_millis(100));
    let work = |first: usize| {
        let mut client = BlockingClient::connect(address, system.kind.codec(), 1_000 * sync).expect("a connection");
        Vec::from_iter(arrivals.iter().skip(first).step_by(CONNECTIONS).map(|arrival| {
            thread::sleep((began + *arrival).saturating_duration_since(Instant::now()));
            assert!(matches!(client.put(&key(first as u64)), Ok(Answer::Done)));
            (began + *arrival).elapsed().div_duration_f64(sync)
        }))
    };
    let mut latencies: Vec<f64> = thread::scope(|scope| {
        let workers: Vec<_> = (0..CONNECTIONS).map(|first| scope.spawn(move || work(first))).collect();
        workers.into_iter().flat_map(|worker| worker.join().expect("it works")).collect()
    });
    latencies.sort_by(f64::total_cmp);
    [latencies.iter().sum::<f64>() / latencies.len() as f64, latencies[latencies.len() * 99 / 100]]
}

/// The mean time from a push until a blocked client has its element, in syncs.
fn wake_up(system: &System, sync: Duration) -> [f64; 1] {
    const PUSHES: u32 = 20;
    let connect =
        || redis::Client::open(format!("redis://{}", system.leader_address())).and_then(|it| it.get_connection());
    let [mut worker, mut producer] = [connect(), connect()].map(|it| it.expect("a connection"));
    let mut push = || {
        worker.send_packed_command(&redis::cmd("BRPOP").arg(&["jobs", "0"]).get_packed_command()).expect("it is sent");
        thread::sleep(4 * sync);
        let began = Instant::now();
        producer
            .send_packed_command(&redis::cmd("LPUSH").arg(&["jobs", "job"]).get_packed_command())
            .expect("it is sent");
        worker.recv_response().expect("the job");
        let took = began.elapsed();
        producer.recv_response().expect("a reply");
        took
    };
    [((0..PUSHES).map(|_| push()).sum::<Duration>() / PUSHES).div_duration_f64(sync)]
}

pub(crate) fn latencies(duration: Duration) -> Table {
    let mut results = Comparison::new(Some(Kind::ValkeySynced));
    for sync in [10, 2].map(Duration::from_millis) {
        for (what, kind) in [("one server", Kind::LeasekvAlone), ("three members", Kind::Leasekv)] {
            let own = results.programs().map(|program| (kind, program));
            let programs = own.chain([(Kind::ValkeySynced, Kind::ValkeySynced.program())]);
            let mut systems: Vec<_> = programs.map(|(kind, program)| start(kind, program, sync)).collect();
            let [means, tails] = take_turns(&mut systems, ROUNDS, |_, system| measure(system, sync, duration));
            results.add(&format!("{what}: mean latency of SET, in syncs of {sync:?}"), &means, "");
            results.add("  p99", &tails, "");
            let [wake_ups] = take_turns(&mut systems, ROUNDS, |_, system| wake_up(system, sync));
            results.add("  from LPUSH until BRPOP returns", &wake_ups, "");
        }
    }
    results.table
}
