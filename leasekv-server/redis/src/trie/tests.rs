//! Tests that compare the trie and its copies with ordinary ordered maps.

use std::collections::BTreeMap;

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use super::*;

/// A test item: a key and a number. It is reference-counted, like a real keyspace item.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
struct Pair(Option<Arc<(Vec<u8>, u64)>>);

impl Item for Pair {
    fn key(&self) -> &[u8] {
        self.0.as_ref().map_or(b"", |pair| &pair.0)
    }

    fn touch(&self) -> u64 {
        self.0.as_ref().map_or(0, |pair| pair.1)
    }
}

fn pair(key: &[u8], number: u64) -> Pair {
    Pair(Some(Arc::new((key.to_vec(), number))))
}

type Model = BTreeMap<(u64, Vec<u8>), Pair>;

/// Returns hashes that are evenly distributed for consecutive numbers.
fn spread(number: u64) -> u64 {
    (number + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15)
}

/// The hash functions to test with. The first distributes evenly, and the second has many collisions. The third varies
/// only the low bits, and the fourth only the high bits.
const HASHES: [fn(u64) -> u64; 4] = [spread, |number| spread(number % 97), |number| number, |number| number << 50 | 1];

fn put(trie: &mut Trie<Pair>, model: &mut Model, hash: u64, key: &[u8], number: u64) {
    let position = trie.find(hash, key);
    let old = model.insert((hash, key.to_vec()), pair(key, number));
    assert_eq!(trie.get(&position), old.as_ref());
    match position.is_occupied() {
        true => *trie.get_mut(&position) = pair(key, number),
        false => trie.insert(&position, pair(key, number)),
    }
}

fn remove(trie: &mut Trie<Pair>, model: &mut Model, hash: u64, key: &[u8]) {
    let position = trie.find(hash, key);
    let old = model.remove(&(hash, key.to_vec()));
    assert_eq!(position.is_occupied(), old.is_some());
    assert_eq!(position.is_occupied().then(|| trie.remove(&position)), old);
}

/// Asserts that the trie is well-formed, and that it has the same items as the reference map `model`.
fn check(trie: &Trie<Pair>, model: &Model) {
    check_node(&trie.root, 0, 0);
    assert_eq!((trie.len(), trie.is_empty()), (model.len(), model.is_empty()));
    let all: Vec<(u64, &Pair)> = model.iter().map(|((hash, _), pair)| (*hash, pair)).collect();
    let len = all.len();
    for start in [0, 1, len / 3, len / 2, len.saturating_sub(1), len, len + 1] {
        let rest = all.get(start..).unwrap_or_default();
        assert!(trie.iter_from_index(start).eq(rest.iter().copied()), "from {start}");
        let hash = rest.first().map_or(u64::MAX, |&(hash, _)| hash);
        let first = all.partition_point(|&(other, _)| other < hash);
        assert!(trie.iter_from_hash(hash).eq(all[first..].iter().copied()), "from {hash:x}");
    }
    trie.prefetch(all.iter().step_by(97).map(|&(hash, _)| hash));
    for &(hash, pair) in all.iter().step_by(7) {
        let position = trie.find(hash, pair.key());
        assert_eq!(trie.get(&position), Some(pair));
        let found = trie.find_by(hash, |other| other == pair).expect("it is there");
        assert_eq!(trie.get(&found), Some(pair));
        assert_eq!(trie.find_by(hash, |_| false).map(|position| position.hash()), None);
    }
}

fn check_node(node: &Node<Pair>, level: u32, path: u64) {
    match node {
        Node::Leaf(leaf) => {
            let hashes = || leaf.entries().iter().map(|entry| entry.hash);
            assert!(leaf.len() <= MAX_LEAF || level == MAX_LEVELS || hashes().min() == hashes().max());
            let shared = u64::MAX.checked_shr(used_bits(level)).unwrap_or(0);
            assert!(hashes().all(|hash| hash & !shared == path));
        }
        Node::Branch(branch) => {
            assert!(node.len() > MIN_BRANCH);
            assert_eq!(node.len(), branch.nodes.iter().map(Node::len).sum::<usize>());
            for (slot, node) in branch.nodes.iter().enumerate() {
                let bits = (slot as u64) << (u64::BITS - used_bits(level + 1));
                check_node(node, level + 1, path | bits);
            }
        }
    }
}

/// The trie must match an ordinary map through many insertions and removals. Clones taken along the way must keep their
/// contents.
#[test]
fn it_holds_what_a_plain_map_holds_and_so_do_its_copies() {
    for (seed, hash) in HASHES.into_iter().enumerate() {
        let mut rng = SmallRng::seed_from_u64(seed as u64);
        let (mut trie, mut model) = (Trie::default(), Model::new());
        let mut copies: Vec<(Trie<Pair>, Model)> = Vec::new();
        // Grow and shrink the trie twice. Each phase is (number of changes, probability that a change is a removal).
        for (changes, removals) in [(20_000, 0.2), (30_000, 0.95), (10_000, 0.3), (60_000, 0.99)] {
            for _ in 0..changes {
                let number = rng.random_range(0..10_000);
                let key = format!("{number}");
                match rng.random_bool(removals) {
                    true => remove(&mut trie, &mut model, hash(number), key.as_bytes()),
                    false => {
                        let value = rng.random();
                        put(&mut trie, &mut model, hash(number), key.as_bytes(), value);
                    }
                }
                if rng.random_ratio(1, 10_000) {
                    copies.push((trie.clone(), model.clone()));
                }
            }
            check(&trie, &model);
            for (mut copy, model) in copies.drain(copies.len() / 2..) {
                check(&copy, &model);
                while copy.free_some(3) {}
                assert!(copy.is_empty());
            }
        }
        for (hash, key) in model.clone().into_keys() {
            remove(&mut trie, &mut model, hash, &key);
        }
        check(&trie, &model);
        assert!(matches!(trie.root, Node::Leaf(_)));
        copies.iter().for_each(|(copy, model)| check(copy, model));
    }
}

#[test]
fn items_come_in_order_and_each_is_the_last_one_then() {
    for hash in HASHES {
        let mut model = Model::new();
        for number in 0..5_000 {
            let key = number.to_string().into_bytes();
            model.insert((hash(number), key.clone()), pair(&key, number));
        }
        let mut trie = Trie::default();
        for ((hash, key), pair) in &model {
            let position = trie.find(*hash, key);
            assert!(trie.is_last(&position));
            trie.insert(&position, pair.clone());
            assert!(!trie.is_last(&trie.find(*hash, key)), "it is there");
        }
        check(&trie, &model);
        assert!(!trie.is_last(&trie.find(0, b"")));
    }
}

/// Unused slots and branches take little memory, even after many items were removed.
#[test]
fn memory_shrinks_with_the_number_of_items() {
    fn slots(node: &Node<Pair>) -> usize {
        match node {
            Node::Leaf(leaf) => leaf.slots(),
            Node::Branch(branch) => branch.nodes.len() + branch.nodes.iter().map(slots).sum::<usize>(),
        }
    }
    let (mut trie, mut model) = (Trie::default(), Model::new());
    let mut check = |numbers: std::ops::Range<u64>, is_put: bool| {
        for number in numbers {
            let key = number.to_string().into_bytes();
            match is_put {
                true => put(&mut trie, &mut model, spread(number), &key, 0),
                false => remove(&mut trie, &mut model, spread(number), &key),
            }
        }
        let slots = slots(&trie.root);
        assert!(slots <= trie.len() * 5 + 2 * (1 << WIDE_BITS), "{slots} slots for {} items", trie.len());
    };
    for end in 1..30 {
        check((end - 1) * 3_000..end * 3_000, true);
    }
    for start in 0..87 {
        check(start * 1_000..(start + 1) * 1_000, false);
    }
}

/// After a trie is cloned, a write must copy only one leaf and its ancestors. The two tries keep sharing all other
/// nodes.
#[test]
fn a_write_after_a_copy_copies_little() {
    fn own_slots(node: &Node<Pair>) -> usize {
        match node {
            Node::Leaf(leaf) if leaf.is_shared() => 0,
            Node::Leaf(leaf) => leaf.slots(),
            Node::Branch(branch) if Arc::strong_count(&branch.nodes) > 1 => 0,
            Node::Branch(branch) => branch.nodes.len() + branch.nodes.iter().map(own_slots).sum::<usize>(),
        }
    }
    let (mut trie, mut model) = (Trie::default(), Model::new());
    for number in 0..100_000 {
        put(&mut trie, &mut model, spread(number), b"", 0);
    }
    let copy = trie.clone();
    assert_eq!(own_slots(&trie.root), 0);
    put(&mut trie, &mut model, spread(5), b"", 1);
    assert!(own_slots(&trie.root) <= 2 * MAX_LEAF + 2 * (1 << WIDE_BITS) + 30);
    assert_eq!(copy.len(), 100_000);
}
