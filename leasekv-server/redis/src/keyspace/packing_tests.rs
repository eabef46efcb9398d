//! Tests that collections are small, and that their form changes no result.

#[path = "../../../tests/server/support/random_commands.rs"]
mod random_commands;

use std::hash::Hasher;

use rand::SeedableRng;
use rand::rngs::Xoshiro256PlusPlus;
use siphasher::sip::SipHasher13;

use super::Keyspace;
use super::storage::item::Item;
use super::tests::{check, restore, run, snapshot_chunks};
use crate::hooks::BUDGET_SEED;
use random_commands::{Scale, random_command};

/// Runs random commands, and hashes their replies, the nominal sizes and the snapshots.
fn digest_of_random_commands(version: u32, seed: u64) -> u64 {
    let scale = Scale { keys: 2, members: [12, 50, 300, 1500][seed as usize % 4] };
    let (mut random, mut digest) = (Xoshiro256PlusPlus::seed_from_u64(seed), SipHasher13::new());
    let mut keyspace = Keyspace::new(1);
    keyspace.replicated.databases.get_mut(0).clock.upgrade_to(version);
    for now_ms in 1..=1500 {
        match now_ms % 50 {
            0 => keyspace.set_time(now_ms),
            // Leave overdue fields stored.
            _ => keyspace.replicated.databases.get_mut(0).clock.advance_to(now_ms),
        }
        digest.write(run(&mut keyspace, &random_command(&mut random, scale, now_ms..now_ms + 300)).as_bytes());
        digest.write(&(keyspace.key_bytes() as u64).to_le_bytes());
        if now_ms % 30 == 0 {
            super::size_tests::stay_at(&mut keyspace, (now_ms % 60) << 40);
        }
        keyspace.free_some();
        if now_ms % 100 == 0 {
            check(&keyspace);
            let snapshot = snapshot_chunks(&keyspace, 1000);
            digest.write(&snapshot.concat());
            keyspace = if now_ms % 300 == 0 { restore(&snapshot).expect("a snapshot") } else { keyspace };
        }
    }
    digest.finish()
}

/// The digests come from the same function in the sources of 0.4.0, which packs no collections. After a change of the
/// random commands, record them there again.
#[test]
fn random_commands_give_the_results_of_0_4_0_with_blocks_of_any_size() {
    let recorded: [(u32, u64); 6] = [
        (1, 0xabd8_1bee_980f_f6c0),
        (2, 0xb126_dd0c_31a2_2e91),
        (3, 0xfb93_b607_0b6e_9369),
        (4, 0xb285_0f40_72dc_0e04),
        (5, 0xac20_1c62_7205_c4e8),
        (6, 0x6b20_5a44_6140_ddeb),
    ];
    for (version, wanted) in recorded {
        let seeds = 0..if version == 6 { 24 } else { 4 };
        let digests = seeds.map(|seed| {
            BUDGET_SEED.set(Some(seed + u64::from(version)).filter(|it| it % 3 > 0));
            digest_of_random_commands(version, seed)
        });
        assert_eq!(digests.fold(0, u64::wrapping_add), wanted, "log version {version}");
    }
}

#[test]
fn undoing_and_snapshots_survive_changes_of_the_form() {
    for (members, budget) in [(50, None), (400, None), (50, Some(1)), (50, Some(2))] {
        BUDGET_SEED.set(budget);
        let (mut random, mut keyspace) = (Xoshiro256PlusPlus::seed_from_u64(1), Keyspace::latest(1));
        let mut command = || random_command(&mut random, Scale { keys: 2, members }, 1..100);
        for _ in 0..300 {
            run(&mut keyspace, &command());
            let (before, frozen) = (snapshot_chunks(&keyspace, usize::MAX), keyspace.freeze());
            let footprint = keyspace.key_footprint();
            keyspace.replicated.databases.get_mut(0).begin_journal();
            (0..8).for_each(|_| _ = run(&mut keyspace, &command()));
            keyspace.replicated.databases.get_mut(0).undo_journal();
            check(&keyspace);
            let restored = restore(&before).expect("a snapshot");
            assert_eq!(snapshot_chunks(&keyspace, usize::MAX), before);
            assert_eq!(frozen.encode_chunk(0, usize::MAX).0, before[0]);
            assert_eq!(snapshot_chunks(&restored, usize::MAX), before);
            assert_eq!([keyspace.key_footprint(), restored.key_footprint()], [footprint; 2]);
        }
    }
}

#[test]
fn a_string_of_any_length_replaces_a_packed_collection() {
    let mut keyspace = Keyspace::latest(1);
    for len in 0..20 {
        run(&mut keyspace, "sadd key member");
        run(&mut keyspace, &format!("set key {}", "v".repeat(len)));
        assert_eq!(run(&mut keyspace, "strlen key"), format!(":{len}"));
        run(&mut keyspace, "del key");
    }
}

#[test]
fn lists_keep_the_order_in_which_they_got_their_keys() {
    let mut keyspace = Keyspace::latest(1);
    let grow = format!("rpush a {}", "y".repeat(5000));
    for line in ["rpush old x", "rpush a x", "rpush b x", "rename old c", &grow, "rpop a", "expire a 9"] {
        run(&mut keyspace, line);
    }
    let items = keyspace.replicated.databases.get(0);
    assert!([b"a", b"b", b"c"].map(|key| items.get(key).and_then(Item::serial).expect("a list")).is_sorted());
}

/// The commands that add and remove the element `M` at the key `K`, and the most bytes that it may take besides `M`.
const SHAPES: [(&str, &str, i64); 6] = [
    ("rpush K M", "lrem K -1 M", 5),
    ("sadd K M", "srem K M", 12),
    ("hset K M value", "hdel K M", 22),
    ("zadd K 1.5 M", "zrem K M", 50),
    ("hsetex K ex 99 fields 1 M value", "hdel K M", 72),
    ("xadd K M-0 temperature 21 humidity 45", "xdel K M-0", 10),
];

/// Runs a command for the numbers of some keys and elements. Returns by how many bytes that has changed the heap.
fn allocated(keyspace: &mut Keyspace, form: &str, numbers: impl Iterator<Item = (i64, i64)>) -> i64 {
    let line = |(key, element): (i64, i64)| form.replace('K', &key.to_string()).replace('M', &element.to_string());
    let counted = allocation_counter::measure(|| {
        numbers.for_each(|it| _ = run(keyspace, &line(it)));
        // An entry's list of changed keys is no part of the data.
        keyspace.replicated.databases.get_mut(0).activity.changed = Vec::new();
    });
    counted.bytes_current
}

#[test]
fn small_collections_take_little_memory_also_if_they_grew_singly() {
    const KEYS: i64 = 3000;
    for (add, _, overhead) in &SHAPES[..5] {
        let mut keyspace = Keyspace::latest(1);
        let bytes = allocated(&mut keyspace, add, (0..5).flat_map(|element| (0..KEYS).map(move |key| (key, element))));
        assert!(bytes / KEYS < 70 + 5 * overhead.min(&40), "{add}: {bytes}");
        assert!(keyspace.key_footprint() as i64 > bytes * 9 / 10, "{add}: {bytes}");
    }
}

#[test]
fn large_collections_take_little_memory_also_after_most_elements_are_deleted() {
    const ELEMENTS: std::ops::Range<i64> = 10_000..20_000;
    for (add, remove, overhead) in SHAPES {
        let (mut keyspace, most) = (Keyspace::latest(1), (overhead + 5) * 10_000);
        let full = allocated(&mut keyspace, add, ELEMENTS.map(|it| (0, it)));
        assert!(full < most && keyspace.key_footprint() as i64 > full * 7 / 10, "{add}: {full}");
        let left = full + allocated(&mut keyspace, remove, ELEMENTS.rev().filter(|it| it % 10 > 0).map(|it| (0, it)));
        assert!(left < most / 6, "{add}: {left}");
    }
}

#[test]
fn long_elements_are_stored_once_and_not_copied() {
    let (mut keyspace, long) = (Keyspace::latest(1), "j".repeat(1000));
    let bytes = allocated(&mut keyspace, &format!("zadd K 1 {long}M"), (0..1000).map(|it| (0, it)));
    assert!(bytes < 1_200_000, "{bytes}");

    run(&mut keyspace, &format!("rpush list {}", long.repeat(1000)));
    let frozen = keyspace.freeze();
    let bytes = allocated(&mut keyspace, "lmove list K-other left right", [(0, 0)].into_iter());
    assert!(bytes < 10_000, "{bytes}");
    drop(frozen);
}

#[test]
fn the_limit_counts_collections_as_packed_and_memory_usage_does_not() {
    let mut keyspace = Keyspace::latest(1);
    run(&mut keyspace, "hset key field value");
    assert!(keyspace.used_memory() < keyspace.key_bytes() / 3);
    assert_eq!(run(&mut keyspace, "memory usage key"), format!(":{}", keyspace.key_bytes()));
}
