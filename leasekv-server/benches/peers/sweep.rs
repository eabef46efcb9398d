//! Measures resident memory: on a sample of the [sweep's points](crate::points), and in a cluster whose data is replaced
//! again and again.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::ops::Range;
use std::process::{Command, Stdio};
use std::sync::Mutex;
use std::thread;
use std::time::Duration;

use comfy_table::Table;
use rand::SeedableRng;
use rand::rngs::Xoshiro256PlusPlus;
use rand::seq::IteratorRandom;

use crate::costs::{for_each, is_selected, memory, single, summarize};
use crate::points::{self, Age, Point, Request, Type};
use crate::requests::synced_peer;
use crate::standalone::Comparison;
use crate::systems::{Kind, System};

/// The random points, besides [`HARD`].
const SAMPLE: usize = 52;
/// Points at which some release has been at its worst.
const HARD: [(Type, usize, usize, Age); 8] = [
    (Type::SortedSet, 8, 300, Age::Fresh),
    (Type::SortedSet, 4, 700, Age::Fresh),
    (Type::SortedSet, 18, 120, Age::Fresh),
    (Type::ExpiringHash, 12, 200, Age::Fresh),
    (Type::SortedSet, 60, 36, Age::Fresh),
    (Type::SortedSet, 60, 36, Age::Grown),
    (Type::SortedSet, 110, 14, Age::Grown),
    (Type::String, 1, 84_000, Age::Fresh),
];
/// The data of a point grows to about this size, or to this number of elements.
const BYTES: usize = 60_000_000;
const ELEMENTS: usize = 600_000;
/// Points are measured side by side, because much of their time is waiting.
const AT_ONCE: usize = 2;
/// The time for free memory to return to the system.
const SETTLING: Duration = Duration::from_secs(3);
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

fn is_new(point: &Point) -> bool {
    matches!(point.age, Age::Fresh | Age::Grown)
}

/// The resident bytes and `used_memory` for a key at each system, while the data triples. For older data they are the
/// totals in MiB, because defragmenting can shrink a process while its data grows.
fn measure(systems: &[System], point: Point) -> Vec<[f64; 2]> {
    let elements = if point.age == Age::Resized { ELEMENTS / 3 } else { ELEMENTS };
    let third = ((BYTES / (point.bytes() + 100)).min(elements / point.count) / 3).max(1);
    for_each(systems, |system| {
        let [before, after] = [0..third, third..3 * third].map(|keys| {
            write(system, point, keys);
            thread::sleep(SETTLING);
            memory(system)
        });
        [0, 1].map(|at| if is_new(&point) { (after[at] - before[at]) / (2 * third) as f64 } else { after[at] / MIB })
    })
}

/// The part `sweep`. The mean and the worst points are those of fresh and grown data.
pub(crate) fn sweep() -> Table {
    let mut results = Comparison::new(Some(synced_peer()));
    let mut random = Xoshiro256PlusPlus::seed_from_u64(1);
    let mut sample = HARD.map(|(kind, count, length, age)| Point { kind, count, length, age }).to_vec();
    sample.extend(points::all().filter(is_new).sample(&mut random, SAMPLE * 3 / 4));
    sample.extend(points::all().filter(|it| !is_new(it)).sample(&mut random, SAMPLE / 4));
    sample.retain(|it| is_selected(&it.to_string()));

    let (waiting, measured) = (Mutex::new(sample.iter().enumerate()), Mutex::new(Vec::new()));
    let next = || waiting.lock().expect("no thread has failed").next();
    thread::scope(|scope| {
        for _ in 0..AT_ONCE {
            scope.spawn(|| {
                while let Some((number, point)) = next() {
                    let figures = measure(&results.start(Kind::LeasekvAlone, 1), *point);
                    measured.lock().expect("no thread has failed").push((number, figures));
                }
            });
        }
    });
    let mut measured = measured.into_inner().expect("no thread has failed");
    measured.sort_by_key(|(number, _)| *number);

    let mut rows = Vec::new();
    for (point, (_, figures)) in sample.iter().zip(measured) {
        let resident = Vec::from_iter(figures.iter().map(|[resident, _]| *resident));
        let unit = if is_new(point) { "bytes a key" } else { "MiB" };
        results.add(&format!("{point}: {unit}, {:.0} counted", figures[0][1]), &single(resident.clone()), "");
        rows.extend(is_new(point).then(|| (point.to_string(), resident)));
    }
    summarize(&mut results, &rows, ["at most 1.15", "at most 2.5"]);
    results.table
}

/// The part `aging`: three members are filled as far as `--max-memory 256mb` allows. After a backup, nine of ten keys are
/// deleted, and keys of another shape take their place. The figures are those of the largest member.
pub(crate) fn aging() -> Table {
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
            thread::sleep(2 * SETTLING);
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
