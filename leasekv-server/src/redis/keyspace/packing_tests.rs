//! Tests that packed collections are small, and behave like their trees.

#[path = "../../../tests/server/random_commands.rs"]
mod random_commands;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::Keyspace;
use super::storage::item::Item;
use super::tests::{check, restore, run, snapshot_chunks};
use random_commands::random_command;

fn set_packed(keyspace: &mut Keyspace, is_packed: bool) {
    keyspace.replicated.databases.get_mut(0).set_packed(is_packed);
}

#[test]
fn packing_changes_no_reply_snapshot_or_count() {
    for seed in 0..40 {
        let random = &mut StdRng::seed_from_u64(seed);
        let (mut packed, mut trees) = (Keyspace::latest(1), Keyspace::latest(1));
        for now_ms in 1..400 {
            let line = random_command(random, 2, now_ms..now_ms + 100);
            let [got, wanted] = [(&mut packed, true), (&mut trees, false)].map(|(keyspace, is_packed)| {
                set_packed(keyspace, is_packed);
                match now_ms % 50 {
                    0 => keyspace.set_time(now_ms),
                    // Leave overdue fields stored.
                    _ => keyspace.replicated.databases.get_mut(0).clock.advance_to(now_ms),
                }
                (run(keyspace, &line), keyspace.key_bytes(), snapshot_chunks(keyspace, 1000))
            });
            assert_eq!(got, wanted, "seed {seed}: {line}");
            check(&packed);
        }
    }
}

#[test]
fn undoing_and_snapshots_survive_changes_of_the_form() {
    let (random, mut keyspace) = (&mut StdRng::seed_from_u64(1), Keyspace::latest(1));
    for _ in 0..1000 {
        run(&mut keyspace, &random_command(random, 2, 1..100));
        let (before, frozen) = (snapshot_chunks(&keyspace, usize::MAX), keyspace.freeze());
        keyspace.replicated.databases.get_mut(0).begin_journal();
        for _ in 0..8 {
            run(&mut keyspace, &random_command(random, 2, 1..100));
            set_packed(&mut keyspace, random.random());
        }
        keyspace.replicated.databases.get_mut(0).undo_journal();
        check(&keyspace);
        assert_eq!(snapshot_chunks(&keyspace, usize::MAX), before);
        assert_eq!(frozen.encode_chunk(0, usize::MAX).0, before[0]);
        assert_eq!(snapshot_chunks(&restore(&before).expect("a snapshot"), usize::MAX), before);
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
    for line in ["rpush old x", "rpush a x", "rpush b x", "rename old c", "rpush a y", "expire a 9"] {
        run(&mut keyspace, line);
        set_packed(&mut keyspace, true);
    }
    let items = keyspace.replicated.databases.get(0);
    assert!([b"a", b"b", b"c"].map(|key| items.get(key).and_then(Item::serial).expect("a list")).is_sorted());
}

#[test]
fn small_collections_take_little_memory_also_if_they_grew_singly() {
    const KEYS: i64 = 5000;
    for form in ["hset K M value", "hsetex K ex 99 fields 1 M value", "rpush K M", "sadd K M", "zadd K 1.5 M"] {
        let mut keyspace = Keyspace::latest(1);
        let counted = allocation_counter::measure(|| {
            for (member, key) in (0..5).flat_map(|member| (0..KEYS).map(move |key| (member, key))) {
                run(&mut keyspace, &form.replace('K', &key.to_string()).replace('M', &member.to_string()));
            }
        });
        assert!(counted.bytes_current / KEYS < 300, "{form}: {counted:?}");
    }
}
