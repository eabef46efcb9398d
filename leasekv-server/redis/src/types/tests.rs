//! Compares the collections with models from the standard library, in blocks of all sizes and with colliding cursors.

use std::cell::Cell;
use std::collections::BTreeMap;

use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt, SeedableRng};

use super::*;
use crate::hooks::BUDGET_SEED;

thread_local! {
    /// The bits of cursors that are used in this thread. Real collisions are too hard to find.
    pub(super) static CURSOR_MASK: Cell<u64> = const { Cell::new(u64::MAX) };
}

const STEPS: usize = 4000;

/// Calls `test` for several sizes of blocks, with cursors that collide never, in their tags, and entirely.
fn in_all_forms(test: impl Fn(&mut Xoshiro256PlusPlus)) {
    for (seed, mask) in (0..12).zip([u64::MAX, 0xF000_0000_FFFF, 0x3000_0000_0003].into_iter().cycle()) {
        BUDGET_SEED.set(Some(seed).filter(|seed| *seed >= 3));
        CURSOR_MASK.set(mask);
        test(&mut Xoshiro256PlusPlus::seed_from_u64(seed));
    }
}

/// One of 700 texts. Some are too long for a block, and one is empty.
fn text(random: &mut Xoshiro256PlusPlus) -> Vec<u8> {
    let number = random.random_range(0..700_usize);
    let times = [(97, 400), (13, 20)].into_iter().find(|(every, _)| number % every == 0).map_or(1, |it| it.1);
    number.to_string().repeat(times * usize::from(number > 0)).into()
}

/// Collections grow and shrink in turns, so that they cross each limit of size both ways.
fn grows(random: &mut Xoshiro256PlusPlus, step: usize) -> bool {
    random.random_bool(if (step / 1000).is_multiple_of(2) { 0.8 } else { 0.2 })
}

#[test]
fn a_list_behaves_like_a_vector_and_its_copies_stay_unchanged() {
    in_all_forms(|random| {
        let (mut list, mut model, mut copies) = (List::default(), Vec::new(), Vec::new());
        for step in 0..STEPS {
            let at = [0, model.len(), random.random_range(0..=model.len())][random.random_range(0..3)];
            let element = text(random);
            if step % 7 == 0 && at < model.len() {
                list.set(at, &element);
                model[at] = element;
            } else if grows(random, step) {
                list.insert(at, &element);
                model.insert(at, element);
            } else {
                let range = at..at + if step % 100 == 1 { 150 } else { 1 };
                list.remove_range(range.clone());
                model.drain(at..range.end.min(model.len()));
            }
            assert_eq!(list.get(at), model.get(at).map(|it| &it[..]));
            copies.extend((step % 50 == 0).then(|| (list.clone(), model.clone())));
        }
        for (list, model) in copies {
            assert!(list.iter().eq(&model) && list.iter().rev().eq(model.iter().rev()));
            assert_eq!((list.len(), list.bytes()), (model.len(), model.concat().len()));
        }
    });
}

/// Asserts that `all` has the model's names in the order of their cursors, from any cursor on.
fn check_order<'a, F: Format, V>(all: impl Fn() -> ByCursor<'a, F>, model: &BTreeMap<Vec<u8>, V>, middle: u64) {
    let mut names: Vec<_> = model.keys().map(|name| (cursor(name), &name[..])).collect();
    names.sort_unstable();
    assert_eq!(all().get(names.len() / 2).map(|it| it.name), names.get(names.len() / 2).map(|it| it.1));
    for first in [0, middle, middle + 1, 1 << 48, u64::MAX] {
        assert!(all().from(first).map(|it| it.name).eq(names.iter().filter(|it| it.0 >= first).map(|it| it.1)));
    }
}

#[test]
fn a_hash_behaves_like_a_map() {
    in_all_forms(|random| {
        let (mut hash, mut model) = (Hash::default(), BTreeMap::new());
        for step in 0..STEPS {
            let (name, value) = (text(random), text(random));
            assert_eq!(hash.get(&name), model.get(&name).map(|it: &Vec<u8>| &it[..]));
            match grows(random, step) {
                true => assert_eq!(hash.set(&name, &value), model.insert(name.clone(), value).is_none()),
                false => assert_eq!(hash.remove(&name), model.remove(&name).is_some()),
            }
            if step % 200 == 0 {
                check_order(|| ByCursor::Table(hash.fields()), &model, cursor(&name));
                assert_eq!(
                    hash.fields.0.totals().payload,
                    model.iter().map(|it| it.0.len() + it.1.len()).sum::<usize>()
                );
            }
        }
    });
}

#[test]
fn a_sorted_set_behaves_like_a_sorted_map() {
    in_all_forms(|random| {
        let (mut set, mut model) = (SortedSet::default(), BTreeMap::<Vec<u8>, u8>::new());
        for step in 0..STEPS {
            let (name, score) = (text(random), random.random_range(0..9));
            assert_eq!(set.score(&name), model.get(&name).copied().map(f64::from));
            let is_growing = grows(random, step);
            match is_growing {
                true => {
                    assert_eq!(set.update(&name, |_| Some(score.into())), model.insert(name.clone(), score).is_none())
                }
                false => assert_eq!(set.remove(&name), model.remove(&name).is_some()),
            }
            if step % 50 == 0 {
                check_order(|| set.by_cursor(), &model, cursor(&name));
                let mut ranked: Vec<_> = model.iter().map(|(name, score)| (*score, name.clone())).collect();
                ranked.sort_unstable();
                assert!(set.iter().map(|it| (it.score() as u8, it.name.to_vec())).eq(ranked.iter().cloned()));
                assert_eq!(set.rank(&name), ranked.iter().position(|it| it.1 == name));
                let start = random.random_range(0..=ranked.len() / 4);
                let ranks = start..if is_growing { start } else { random.random_range(start..=ranked.len()) };
                ranked.drain(ranks.clone()).for_each(|(_, name)| _ = model.remove(&name));
                set.remove_ranks(ranks);
            }
        }
    });
}

#[test]
fn a_stream_gives_back_its_entries_whatever_their_names() {
    in_all_forms(|random| {
        let (mut stream, mut model) = (Stream::default(), Vec::new());
        for step in 0..STEPS as u64 / 4 {
            let mut words: Vec<_> = (0..2 * random.random_range(1..3)).map(|_| text(random)).collect();
            if random.random_bool(0.8) {
                words.iter_mut().step_by(2).for_each(|name| *name = b"usual".to_vec());
            }
            let id = stream::EntryId(step / 3 * (u64::MAX / 400), 1 + step % 3 * (u64::MAX / 3));
            stream.add(id, &words.iter().map(|it| &it[..]).collect::<Vec<_>>());
            model.push((id, words));
            let (id, words) = &model[random.random_range(0..model.len())];
            assert!(stream.entries.get(*id).is_some_and(|it| it.words().eq(words)));
            if step % 100 == 99 {
                let count = model.len() / random.random_range(1..4);
                stream.entries.remove_range(0..count);
                model.drain(..count);
            }
        }
    });
}

impl Collection {
    /// Where the rows are stored.
    pub(crate) fn addresses(&self) -> Vec<usize> {
        fn of<L: block::Layout>(rows: &sequence::Sequence<L>) -> Vec<usize> {
            rows.range(0..usize::MAX).map(|row| row.bytes.as_ptr().addr()).collect()
        }
        let of_set = |set: &SortedSet| {
            [of(&set.ranked), set.by_cursor().from(0).map(|it| it.name.as_ptr().addr()).collect()].concat()
        };
        match self {
            Collection::List(list) => of(&list.0),
            Collection::Set(set) => of(&set.0),
            Collection::SortedSet(set) => of_set(set),
            Collection::Hash(hash) => [of(&hash.fields.0), of_set(&hash.deadlines)].concat(),
            Collection::Stream(stream) => of(&stream.entries.rows),
        }
    }
}
