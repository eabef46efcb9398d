//! Tests that keys of any size and age take little memory, and that the rest returns.

#[path = "../../../benches/peers/points.rs"]
mod points;

use super::Keyspace;
use super::reclaiming::PATIENCE;
use super::storage::item::Value;
use super::tests::{check, run, snapshot_chunks};
use points::{Age, Point, Type};

/// Runs `work`, and returns by how many bytes it has changed the heap.
fn allocated(keyspace: &mut Keyspace, work: impl FnOnce(&mut Keyspace)) -> i64 {
    let counted = allocation_counter::measure(|| {
        work(keyspace);
        settle(keyspace);
        // An entry's list of changed keys is no part of the data.
        keyspace.replicated.databases.get_mut(0).activity.changed = Vec::new();
    });
    counted.bytes_current
}

/// Returns the number of steps that it took to finish all background work.
fn settle(keyspace: &mut Keyspace) -> usize {
    (0..).take_while(|_| keyspace.has_garbage().then(|| keyspace.free_some()).is_some()).count()
}

fn write(keyspace: &mut Keyspace, point: Point, keys: std::ops::Range<usize>) {
    point.write(keys, |request| assert!(!run(keyspace, &request.join(" ")).starts_with('-'), "{point}"));
}

fn defragment(keyspace: &mut Keyspace) {
    keyspace.note_resident_bytes(0);
    stay_at(keyspace, u64::MAX);
}

pub(super) fn stay_at(keyspace: &mut Keyspace, resident_bytes: u64) {
    (0..PATIENCE.get()).for_each(|_| keyspace.note_resident_bytes(resident_bytes));
}

/// The nominal size is what 0.4.0 has calculated for its own form, and the footprint is what `--max-memory` limits.
#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn no_point_of_the_sweep_takes_much_more_than_its_counts() {
    let is_quick = |(number, point): &(usize, Point)| match point.count {
        ..=18 => point.bytes() < 250_000,
        19..1000 => point.bytes() < 250_000 && number % 5 == 0,
        _ => point.length < 100 && number % 23 == 0,
    };
    let mut failures = Vec::new();
    for (_, point) in points::all().enumerate().filter(is_quick) {
        let (mut keyspace, keys) =
            (Keyspace::latest(1), if point.count < 4 || point.kind == Type::String { 8 } else { 2 });
        // The first keys also create the indexes.
        allocated(&mut keyspace, |it| write(it, Point { count: 1, length: 4, ..point }, 100..104));
        let before = [keyspace.key_bytes(), keyspace.key_footprint()];
        let is_new = matches!(point.age, Age::Fresh | Age::Grown);
        let mut bytes = allocated(&mut keyspace, |it| write(it, point, 0..keys)) as f64;
        if !is_new {
            // Blocks keep some room when they shrink, until the process becomes too large.
            bytes += allocated(&mut keyspace, defragment) as f64;
        }
        let [nominal, footprint] =
            [keyspace.key_bytes() - before[0], keyspace.key_footprint() - before[1]].map(|it| it as f64);
        let (of_nominal, of_footprint) = (bytes / nominal, bytes / footprint);
        if point.kind != Type::Stream && (is_new && of_nominal > 1.3 || of_footprint > 1.5) {
            failures.push(format!("{point}: {of_nominal:.2} of the nominal size, {of_footprint:.2} of the footprint"));
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

/// The addresses of all strings and elements.
fn addresses(keyspace: &Keyspace) -> Vec<usize> {
    let items = keyspace.replicated.databases.all().flat_map(|(_, items)| items.iter_from_index(0));
    let of_item = |item: &super::storage::item::Item| match item.value() {
        Value::String(text) => vec![text.as_ptr().addr()],
        Value::Collection(all) => all.open().addresses(),
    };
    items.flat_map(of_item).collect()
}

#[test]
fn defragmenting_moves_everything_in_small_steps_and_changes_nothing() {
    let shapes = [(1, 36), (8, 300), (4, 2049), (513, 49), (230, 1025), (10_000, 14)];
    for point in points::all().filter(|it| it.age == Age::Thinned && shapes.contains(&(it.count, it.length))) {
        let mut keyspace = Keyspace::latest(1);
        write(&mut keyspace, point, 0..if point.count > 1000 { 1 } else { 8 });
        run(&mut keyspace, "#3 set elsewhere 1");
        settle(&mut keyspace);
        let (contents, before) = (snapshot_chunks(&keyspace, usize::MAX), addresses(&keyspace));
        let growth = allocated(&mut keyspace, defragment);
        assert!(growth <= 0, "{point}: {growth}");
        assert!(before.iter().zip(addresses(&keyspace)).all(|(old, new)| *old != new), "{point}");
        assert_eq!(snapshot_chunks(&keyspace, usize::MAX), contents);
        check(&keyspace);
    }

    let mut keyspace = Keyspace::latest(1);
    write(&mut keyspace, Point { kind: Type::SortedSet, count: 10_000, length: 1000, age: Age::Fresh }, 0..1);
    defragment(&mut keyspace);
    assert!(settle(&mut keyspace) > 30);
}

#[test]
fn defragmenting_waits_for_copies_and_is_not_repeated_in_vain() {
    const GIB: u64 = 1 << 30;
    let mut keyspace = Keyspace::latest(1);
    run(&mut keyspace, "set key value");
    let frozen = keyspace.freeze();
    keyspace.note_resident_bytes(GIB);
    assert!(!keyspace.has_garbage());
    drop(frozen);
    assert!(settle(&mut keyspace) > 0);

    for (resident_bytes, is_due) in
        [(GIB, false), (2 * GIB, true), (GIB / 2, false), (GIB, true), (0, false), (1 << 26, false)]
    {
        stay_at(&mut keyspace, resident_bytes);
        assert_eq!(settle(&mut keyspace) > 0, is_due, "{resident_bytes}");
    }
}

#[test]
fn the_keys_of_a_copy_that_another_thread_drops_are_freed_by_the_keyspace() {
    let mut keyspace = Keyspace::latest(1);
    let point = Point { kind: Type::String, count: 1, length: 300, age: Age::Fresh };
    let full = allocated(&mut keyspace, |it| write(it, point, 0..20_000));
    let frozen = keyspace.lend();
    assert!(allocated(&mut keyspace, |it| _ = run(it, "flushall")) > -full / 100);
    std::thread::spawn(move || drop(frozen)).join().expect("it is dropped");
    assert!(allocated(&mut keyspace, |_| {}) < -full * 9 / 10);
}

#[test]
fn passing_buffers_cause_no_defragmenting_but_deletions_do_at_once() {
    let mut keyspace = Keyspace::latest(1);
    run(&mut keyspace, "setrange key 8000000 x");
    settle(&mut keyspace);
    for mebibytes in [70, 150, 150, 150, 70].repeat(20) {
        keyspace.note_resident_bytes(mebibytes << 20);
        assert_eq!(settle(&mut keyspace), 0);
    }
    run(&mut keyspace, "set key x");
    settle(&mut keyspace);
    keyspace.note_resident_bytes(80 << 20);
    assert!(settle(&mut keyspace) > 0);
}

#[test]
fn elements_that_were_shortened_take_about_as_much_as_short_ones() {
    for command in ["hset", "lset"] {
        let [shortened, short] = [800, 4].map(|length| {
            allocated(&mut Keyspace::latest(1), |keyspace| {
                if command == "lset" {
                    run(keyspace, &format!("rpush key{}", " x".repeat(3000)));
                }
                for value in ["x".repeat(length), "tiny".to_owned()] {
                    (0..3000).for_each(|number| _ = run(keyspace, &format!("{command} key {number} {value}")));
                }
                check(keyspace);
            })
        });
        assert!(shortened < short * 3 / 2, "{command}: {shortened}, {short}");
    }
}
