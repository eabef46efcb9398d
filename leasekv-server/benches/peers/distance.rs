//! Measures the latency of writes if the servers are far from each other. Clients are near their server.

use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::mpsc::channel;
use std::thread;
use std::time::{Duration, Instant};

use comfy_table::Table;
use comfy_table::presets::ASCII_MARKDOWN;
use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt, SeedableRng};

use crate::resp::Wait;
use crate::systems::{Kind, System};

const WORKERS: usize = 16;
const SCRIPT: &str = "redis.call('hincrby',KEYS[1],'n',1) return redis.call('set',KEYS[2],ARGV[1])";

#[derive(Clone, Copy)]
enum Request {
    Set,
    Script,
    Transaction,
}

/// Passes the connections to `from` on to `to`, with this round trip.
pub(crate) fn relay(from: SocketAddr, to: SocketAddr, round_trip: Duration) {
    let listener = TcpListener::bind(from).expect("a free address");
    thread::spawn(move || {
        for near in listener.incoming().flatten() {
            if let Ok(far) = TcpStream::connect(to) {
                [(&near, &far), (&far, &near)].into_iter().for_each(|(from, to)| pass(from, to, round_trip / 2));
            }
        }
    });
}

fn pass(from: &TcpStream, to: &TcpStream, delay: Duration) {
    let [mut from, mut to] = [from, to].map(|it| it.try_clone().expect("a socket"));
    to.set_nodelay(true).expect("a socket");
    let (sender, parts) = channel();
    thread::spawn(move || {
        let mut buffer = vec![0; 64 << 10];
        while let Ok(count @ 1..) = from.read(&mut buffer)
            && sender.send((Instant::now() + delay, buffer[..count].to_vec())).is_ok()
        {}
    });
    thread::spawn(move || {
        let _ = parts.iter().try_for_each(|(due, part)| {
            thread::sleep(due.saturating_duration_since(Instant::now()));
            to.write_all(&part)
        });
        let _ = to.shutdown(Shutdown::Both);
    });
}

/// The mean latency in milliseconds of workers that each send one request after the other. They pause at random for up to
/// `pause`, because they would otherwise move in step and share their round trips.
fn mean_latency(system: &System, member: usize, kind: Request, pause: Duration, duration: Duration) -> f64 {
    let work = |worker: usize| {
        let client = redis::Client::open(format!("redis://{}", system.standalone_addresses()[member]));
        let mut connection = client.and_then(|it| it.get_connection()).expect("a connection");
        let (mut request, key, value) = (redis::pipe(), format!("key:{worker}"), "x".repeat(256));
        let hash = format!("hash:{worker}");
        match kind {
            Request::Set => request.set(&key, &value),
            Request::Script => request.cmd("EVAL").arg(&[SCRIPT, "2", &hash, &key, &value]),
            Request::Transaction => request.cmd("MULTI").hincr(&hash, "n", 1).set(&key, &value).cmd("EXEC"),
        };
        if system.kind != Kind::Leasekv {
            request.cmd("WAIT").arg(&[1, 0]);
        }
        let (began, mut rng) = (Instant::now(), Xoshiro256PlusPlus::seed_from_u64(worker as u64));
        let (mut count, mut waited) = (0, Duration::ZERO);
        while began.elapsed() < duration {
            thread::sleep(pause.mul_f64(rng.random()));
            let sent = Instant::now();
            request.exec(&mut connection).expect("a reply");
            (count, waited) = (count + 1, waited + sent.elapsed());
        }
        (waited / count).as_secs_f64() * 1e3
    };
    thread::scope(|scope| {
        let workers: Vec<_> = (0..WORKERS).map(|worker| scope.spawn(move || work(worker))).collect();
        workers.into_iter().map(|it| it.join().expect("it works")).sum::<f64>() / WORKERS as f64
    })
}

/// The part `distance`.
pub(crate) fn latencies(duration: Duration) -> Table {
    let mut table = Table::new();
    let header = ["mean latency of 16 workers, ms", "SET", "script", "MULTI", "SET at a follower", "script", "MULTI"];
    table.load_style(ASCII_MARKDOWN).set_header(header);
    let release = std::env::var("BENCH_RELEASE").ok();
    let kinds = [Kind::Leasekv, Kind::ValkeyReplicated(Wait::Receipt)].into_iter();
    let programs = kinds.filter(|it| it.is_installed()).map(|kind| (kind, kind.name(), kind.program()));
    let programs: Vec<_> = programs.chain(release.as_deref().map(|it| (Kind::Leasekv, "release", it))).collect();
    for (ms, (kind, name, program)) in [2, 40].into_iter().flat_map(|ms| programs.iter().map(move |it| (ms, *it))) {
        let system = System::start_distant(kind, program, Duration::from_millis(ms));
        let (leader, pause) = (system.leader(), Duration::from_millis(ms));
        // leasekv first measures its commits.
        mean_latency(&system, leader, Request::Set, pause, duration);
        let members = [leader, (leader + 1) % 3].into_iter().take(if kind == Kind::Leasekv { 2 } else { 1 });
        let requests = [Request::Set, Request::Script, Request::Transaction];
        let figures = members.flat_map(|at| requests.map(|it| mean_latency(&system, at, it, pause, duration)));
        table.add_row([format!("{ms} ms: {name}")].into_iter().chain(figures.map(|it| format!("{it:.1}"))));
    }
    table
}
