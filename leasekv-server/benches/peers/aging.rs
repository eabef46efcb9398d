//! The part `aging`: the resident memory of a cluster whose data is replaced again and again.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::ops::Range;
use std::process::{Command, Stdio};
use std::thread;
use std::time::Duration;

use comfy_table::Table;

use crate::points::{Age, Point, Request, Type};
use crate::shapes::{for_each, memory, single};
use crate::standalone::Comparison;
use crate::systems::{Kind, System};

/// The time for free memory to return to the system.
const SETTLING: Duration = Duration::from_secs(6);
const MIB: f64 = (1 << 20) as f64;

/// Sends the requests that `requests` passes to its argument, in pipelines.
fn send(system: &System, requests: impl FnOnce(&mut dyn FnMut(Request))) {
    let socket = TcpStream::connect(system.standalone_addresses()[0]).expect("a connection");
    let mut replies = BufReader::new(&socket).lines().map(|line| line.expect("a reply"));
    let mut finish = |batch: &mut String| {
        (&socket).write_all((std::mem::take(batch) + "PING\r\n").as_bytes()).expect("a connection");
        replies.by_ref().take_while(|it| it != "+PONG").for_each(|it| assert!(!it.starts_with('-'), "{it}"));
    };
    let mut batch = String::new();
    requests(&mut |request| {
        batch += &format!("*{}\r\n", request.len());
        request.iter().for_each(|word| batch += &format!("${}\r\n{word}\r\n", word.len()));
        if batch.len() > 200_000 {
            finish(&mut batch);
        }
    });
    finish(&mut batch);
}

fn write(system: &System, point: Point, keys: Range<usize>) {
    send(system, |run| point.write(keys, run));
}

/// Three members are filled as far as `--max-memory 256mb` allows. After a backup, nine of ten keys are
/// deleted, and keys of another shape take their place. The figures are those of the largest member.
pub(crate) fn measure() -> Table {
    const FULL_BYTES: f64 = 224.0 * MIB;
    const PLAN: &str = "at most 484";
    let shapes = [
        (Type::String, 1, 1000),
        (Type::String, 1, 1400),
        (Type::SortedSet, 8, 300),
        (Type::String, 1, 1900),
        (Type::Hash, 60, 120),
        (Type::String, 1, 84_000),
        (Type::ExpiringHash, 4, 36),
        (Type::List, 2, 1025),
    ];
    let mut results = Comparison::new(None);
    let systems = results.start(Kind::Leasekv, 1);
    let largest = |system: &System, size: fn(&System, usize) -> u64| {
        (0..3).map(|at| size(system, at)).max().unwrap_or(0) as f64 / MIB
    };
    for (round, (kind, count, length)) in shapes.into_iter().enumerate() {
        let point = Point { kind, count, length, age: Age::Fresh };
        let figures = for_each(&systems, |system| {
            let (first, step) = (round * 10_000_000, 2_000_000 / (point.bytes() + 100));
            let starts = (first..).step_by(step).take_while(|_| memory(system)[1] < FULL_BYTES);
            let end =
                starts.inspect(|start| write(system, point, *start..start + step)).last().map_or(first, |it| it + step);
            back_up(system);
            thread::sleep(SETTLING);
            let resident = largest(system, System::memory);
            let doomed = (first..end).filter(|key| key % 10 > 0);
            send(system, |run| doomed.for_each(|key| run(vec!["DEL".to_owned(), format!("key:{key:08}")])));
            resident
        });
        results.add(&format!("{point}: resident MiB, {PLAN}"), &single(figures), "");
    }
    results.add("peak, MiB", &single(systems.iter().map(|it| largest(it, System::peak_memory))), "");
    results.table
}

fn back_up(system: &System) {
    let mut command = Command::new(Kind::Leasekv.program());
    command.args(["--dump", "--at", &system.leader_address().to_string()]).stdout(Stdio::null()).stderr(Stdio::null());
    assert!(command.status().expect("it is built").success());
}
