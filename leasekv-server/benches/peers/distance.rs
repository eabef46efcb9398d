//! Measures the latency of writes if the servers are far from each other. Clients are near their server.

use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::mpsc::channel;
use std::thread;
use std::time::{Duration, Instant};

use comfy_table::Table;
use comfy_table::presets::ASCII_MARKDOWN;

use crate::KEYS;
use crate::load::{Load, Until};
use crate::resp::Wait;
use crate::systems::{Kind, System};

const WORKERS: usize = 16;
const SCRIPT: &str = "redis.call('hincrby',KEYS[1],'n',1) return redis.call('set',KEYS[2],ARGV[1])";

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

/// The mean latency in milliseconds of workers that each send one request after the other.
fn mean_latency(system: &System, member: usize, is_script: bool, duration: Duration) -> f64 {
    let work = |worker: usize| {
        let client = redis::Client::open(format!("redis://{}", system.standalone_addresses()[member]));
        let mut connection = client.and_then(|it| it.get_connection()).expect("a connection");
        let (mut request, key, value) = (redis::pipe(), format!("key:{worker}"), "x".repeat(256));
        match is_script {
            true => request.cmd("EVAL").arg(&[SCRIPT, "2", &format!("hash:{worker}"), &key, &value]),
            false => request.set(&key, &value),
        };
        if system.kind != Kind::Leasekv {
            request.cmd("WAIT").arg(&[1, 0]);
        }
        let began = Instant::now();
        let replies = std::iter::repeat_with(|| request.exec(&mut connection).expect("a reply"));
        let count = 1 + replies.take_while(|()| began.elapsed() < duration).count();
        began.elapsed().as_secs_f64() * 1e3 / count as f64
    };
    thread::scope(|scope| {
        let workers: Vec<_> = (0..WORKERS).map(|worker| scope.spawn(move || work(worker))).collect();
        workers.into_iter().map(|it| it.join().expect("it works")).sum::<f64>() / WORKERS as f64
    })
}

/// The part `distance`.
pub(crate) fn latencies(duration: Duration) -> Table {
    let mut table = Table::new();
    let header = ["mean latency of 16 workers, ms", "SET", "script", "SET at a follower", "script at a follower"];
    table.load_style(ASCII_MARKDOWN).set_header(header);
    let release = std::env::var("BENCH_RELEASE").ok();
    let kinds = [Kind::Leasekv, Kind::ValkeyReplicated(Wait::Receipt), Kind::Etcd].into_iter();
    let programs = kinds.filter(|it| it.is_installed()).map(|kind| (kind, kind.name(), kind.program()));
    let programs: Vec<_> = programs.chain(release.as_deref().map(|it| (Kind::Leasekv, "release", it))).collect();
    for (ms, (kind, name, program)) in [2, 40].into_iter().flat_map(|ms| programs.iter().map(move |it| (ms, *it))) {
        let mut system = System::start_distant(kind, program, Duration::from_millis(ms));
        let figures = if kind == Kind::Etcd {
            let load =
                Load { is_put: true, connections: WORKERS, pipeline: 1, keys: KEYS, until: Until::Elapsed(duration) };
            vec![WORKERS as f64 * 1e3 / system.load(&load).per_second]
        } else {
            let leader = system.leader();
            // leasekv first measures its commits.
            mean_latency(&system, leader, false, duration);
            let members = [leader, (leader + 1) % 3].into_iter().take(if kind == Kind::Leasekv { 2 } else { 1 });
            members.flat_map(|at| [false, true].map(|it| mean_latency(&system, at, it, duration))).collect()
        };
        table.add_row([format!("{ms} ms: {name}")].into_iter().chain(figures.iter().map(|it| format!("{it:.1}"))));
    }
    table
}
