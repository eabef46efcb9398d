//! Test data for measuring memory: each type of data with many numbers and lengths of elements, at several ages. A
//! unit test counts the allocated bytes at these points, and the part `aging` writes a few of them.

use std::fmt;
use std::ops::Range;

/// On both sides of the limits for small sorted sets, and for Valkey's packed hashes and sets.
const COUNTS: [usize; 13] = [1, 2, 4, 8, 18, 60, 110, 128, 129, 230, 512, 513, 10_000];
/// On both sides of these limits: Valkey's embedded strings (44) and packed elements (64); our short keys of blocks (14),
/// copied members (48), rows in blocks (1,024), blocks (2,048) and packed strings (4,096); Valkey's list nodes (8,192);
/// the allocator's small (10,240) and medium objects (81,920).
#[rustfmt::skip]
const LENGTHS: [usize; 26] = [
    4, 14, 15, 36, 44, 45, 48, 49, 64, 65, 120, 200, 300, 700, 1000, 1025, 2000, 2049, 4000, 4097, 8000, 8200, 10_300,
    80_000, 84_000, 100_000,
];
const MAX_KEY_BYTES: usize = 32_000_000;
const MAX_REQUEST_BYTES: usize = 500_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Type {
    /// Its elements are appended to each other.
    String,
    List,
    Set,
    /// The elements are values.
    Hash,
    /// The elements are the names of fields with TTLs.
    ExpiringHash,
    SortedSet,
    Stream,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Age {
    /// Each key is written at once.
    Fresh,
    /// The keys get their elements in turns.
    Grown,
    /// The elements were first half as long, and then twice as long.
    Resized,
    /// Three of four elements are deleted again, or of the keys if they have few.
    Thinned,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Point {
    pub(crate) kind: Type,
    pub(crate) count: usize,
    pub(crate) length: usize,
    pub(crate) age: Age,
}

pub(crate) type Request = Vec<String>;

pub(crate) fn all() -> impl Iterator<Item = Point> {
    let types = [Type::String, Type::List, Type::Set, Type::Hash, Type::ExpiringHash, Type::SortedSet, Type::Stream];
    let shapes = types.into_iter().flat_map(|kind| COUNTS.map(|count| (kind, count)));
    let shapes = shapes.flat_map(|(kind, count)| LENGTHS.map(|length| (kind, count, length)));
    let points = shapes.flat_map(|(kind, count, length)| {
        [Age::Fresh, Age::Grown, Age::Resized, Age::Thinned].map(|age| Point { kind, count, length, age })
    });
    // A string has at most 16 MiB.
    points.filter(|it| it.bytes() * if it.kind == Type::String { 4 } else { 1 } <= MAX_KEY_BYTES)
}

impl fmt::Display for Point {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} of {} × {} bytes, {:?}", self.kind, self.count, self.length, self.age)
    }
}

impl Point {
    /// The length of all elements of a key.
    pub(crate) fn bytes(self) -> usize {
        self.count * self.length
    }

    /// Passes the requests that create the keys with these numbers to `run`.
    pub(crate) fn write(self, keys: Range<usize>, mut run: impl FnMut(Request)) {
        let Point { kind, count, length, age } = self;
        let is_singly = age == Age::Grown || kind == Type::Stream;
        let step = if is_singly { 1 } else { (MAX_REQUEST_BYTES / length).min(1000) };
        let mut add = |elements: Range<usize>, key: usize, length: usize| run(self.addition(key, elements, length));
        let parts = || (0..count).step_by(step).map(|first| first..count.min(first + step));
        let first_length = if age == Age::Resized { (length / 2).max(4) } else { length };
        match age {
            Age::Grown => parts().for_each(|part| keys.clone().for_each(|key| add(part.clone(), key, first_length))),
            _ => keys.clone().for_each(|key| parts().for_each(|part| add(part, key, first_length))),
        }
        let elements = || (0..count).flat_map(|at| keys.clone().map(move |key| (key, at)));
        match age {
            Age::Fresh | Age::Grown => {}
            Age::Resized => {
                for (round, lengths) in [[first_length, 2 * length], [2 * length, length]].into_iter().enumerate() {
                    elements().flat_map(|(key, at)| self.resizing(key, at, lengths, round)).for_each(&mut run);
                }
            }
            Age::Thinned if count < 4 || kind == Type::String => {
                keys.clone().filter(|key| key % 4 > 0).for_each(|key| run(request("DEL", key, [])));
            }
            Age::Thinned => {
                elements().filter(|it| it.1 % 4 > 0).for_each(|(key, at)| run(self.removal(key, at, length)))
            }
        }
    }

    fn addition(self, key: usize, elements: Range<usize>, length: usize) -> Request {
        let (first, texts) = (elements.start, elements.clone().map(|at| text(at, length)));
        match self.kind {
            Type::String => request(if first == 0 { "SET" } else { "APPEND" }, key, [texts.collect()]),
            Type::List => request("RPUSH", key, texts),
            Type::Set => request("SADD", key, texts),
            Type::Hash => request("HSET", key, elements.zip(texts).flat_map(|(at, it)| [format!("f{at}"), it])),
            Type::ExpiringHash => {
                let options = ["EX", "9999", "FIELDS", &elements.len().to_string()].map(str::to_owned);
                request("HSETEX", key, options.into_iter().chain(texts.flat_map(|it| [it, "v".to_owned()])))
            }
            Type::SortedSet => request(
                "ZADD",
                key,
                elements.zip(texts).flat_map(|(at, it)| [(1_700_000_000_000 + at).to_string(), it]),
            ),
            Type::Stream => request("XADD", key, [format!("{}-0", first + 1), "f".to_owned()].into_iter().chain(texts)),
        }
    }

    fn removal(self, key: usize, at: usize, length: usize) -> Request {
        match self.kind {
            Type::String => request("DEL", key, []),
            Type::List => request("LREM", key, ["1".to_owned(), text(at, length)]),
            Type::Set => request("SREM", key, [text(at, length)]),
            Type::Hash => request("HDEL", key, [format!("f{at}")]),
            Type::ExpiringHash => request("HDEL", key, [text(at, length)]),
            Type::SortedSet => request("ZREM", key, [text(at, length)]),
            Type::Stream => request("XDEL", key, [format!("{}-0", at + 1)]),
        }
    }

    /// The requests that give an element a new length.
    fn resizing(self, key: usize, at: usize, [old, new]: [usize; 2], round: usize) -> Vec<Request> {
        let id = round * self.count + at;
        match self.kind {
            Type::String | Type::Hash => vec![self.addition(key, at..at + 1, new)],
            Type::List => vec![request("LSET", key, [at.to_string(), text(at, new)])],
            Type::Stream => {
                vec![self.addition(key, id + self.count..id + self.count + 1, new), self.removal(key, id, old)]
            }
            _ => vec![self.removal(key, at, old), self.addition(key, at..at + 1, new)],
        }
    }
}

fn request(command: &str, key: usize, words: impl IntoIterator<Item = String>) -> Request {
    [command.to_owned(), format!("key:{key:08}")].into_iter().chain(words).collect()
}

/// An element of at least four bytes. It is no number, which Valkey would store in less space.
fn text(at: usize, length: usize) -> String {
    let letters = (0..4).map(|place| char::from(b'a' + (at / 26_usize.pow(place) % 26) as u8));
    "x".repeat(length - 4) + &letters.collect::<String>()
}
