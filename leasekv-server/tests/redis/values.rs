//! Compares with a real Redis what follows from its encodings of large values.

use leasekv_server::redis::{Keyspace, Protocol};
use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt, SeedableRng};

use super::answers::Both;
use super::server::Redis;
use super::setting::{Setting, Way};

/// A Redis and a keyspace that get the same commands.
struct Pair {
    both: Both,
    keyspace: Keyspace,
    _redis: Redis,
}

fn words(line: &str) -> Vec<Vec<u8>> {
    line.split(' ').map(Vec::from).collect()
}

impl Pair {
    fn start() -> Pair {
        let redis = Redis::start();
        Pair { both: Both::new(&redis, Protocol::Resp2), keyspace: Keyspace::latest(0), _redis: redis }
    }

    /// Switches to the setting of a seed, but stays in the database with the values.
    fn vary(&mut self, seed: usize) {
        self.both.redis.switch(Setting { database: 0, ..Setting::of(seed as u64) });
    }

    /// Our reply and that of Redis.
    fn replies(&mut self, command: Vec<Vec<u8>>) -> [Vec<u8>; 2] {
        [self.both.ours(&mut self.keyspace, &command), self.both.theirs(&[command])]
    }

    /// Returns the reply, which must be the same on both sides.
    #[track_caller]
    fn run(&mut self, line: &str) -> Vec<u8> {
        let [ours, theirs] = self.replies(words(line));
        assert_eq!(
            ours.escape_ascii().to_string(),
            theirs.escape_ascii().to_string(),
            "{:?}: {line}",
            self.both.redis.setting
        );
        ours
    }

    /// Returns a string, which must be the same on both sides.
    fn get(&mut self, key: &str) -> Vec<u8> {
        let reply = self.run(&format!("get {key}"));
        let start = reply.iter().position(|byte| *byte == b'\n').expect("a length") + 1;
        reply[start..reply.len() - 2].to_vec()
    }

    fn set(&mut self, key: &str, value: Vec<u8>) {
        self.replies(vec![b"set".into(), key.into(), value]);
    }
}

fn random_elements(count: usize, rng: &mut Xoshiro256PlusPlus) -> String {
    let element = |_| format!(" {}", &format!("{:032x}", rng.random::<u128>())[rng.random_range(0..32)..]);
    (0..count).map(element).collect()
}

/// Sketches grow from empty to dense, and are merged on the way. Their bytes and their estimates must be those of Redis.
pub(crate) fn compare_sketches() {
    let (mut pair, mut rng) = (Pair::start(), Xoshiro256PlusPlus::seed_from_u64(1));
    for round in 0..150 {
        pair.vary(round);
        let count = if round < 120 { 50 } else { 3000 };
        pair.run(&format!("pfadd {}{}", ["a", "b"][round % 2], random_elements(count, &mut rng)));
        for line in ["del new", "pfmerge new a b", "pfmerge old a", "get a", "get new", "get old", "pfcount a b"] {
            pair.run(line);
        }
        // Redis caches this estimate in the value, which we then read.
        pair.run("pfcount new");
        let cached = pair.both.theirs(&[words("get new")]);
        let start = cached.iter().position(|byte| *byte == b'H').expect("a header");
        pair.set("copy", cached[start..cached.len() - 2].to_vec());
        for line in ["pfcount copy", "pfadd copy x y z", "get copy", "pfcount copy"] {
            pair.run(line);
        }
    }
    // This element has a rank that the sparse encoding cannot hold.
    pair.run("pfadd rare a 1692856687");
    assert!(pair.get("rare").len() > 12_000);
}

pub(crate) fn compare_corrupt_sketches() {
    let (mut pair, mut rng) = (Pair::start(), Xoshiro256PlusPlus::seed_from_u64(2));
    for count in [0, 3, 200, 5000] {
        pair.run(&format!("pfadd whole{}", random_elements(count, &mut rng)));
        let whole = pair.get("whole");
        for round in 0..100 {
            pair.vary(round);
            let (mut value, at) = (whole.clone(), rng.random_range(0..whole.len()));
            // A cached estimate would hide the damage.
            match rng.random_range(0..3) {
                0 => value.truncate(at),
                1 => value.insert(at.max(16), rng.random()),
                _ => value[at] = rng.random::<u8>() | if at == 15 { 0x80 } else { 0 },
            }
            pair.set("damaged", value);
            for line in ["pfcount damaged whole", "pfmerge merged damaged", "pfcount damaged", "pfadd damaged x"] {
                pair.run(line);
            }
        }
    }
}

/// Streams of similar entries lose the same blocks. Only in a script or transaction do those also end by their size.
pub(crate) fn compare_trimming() {
    let (mut pair, mut rng) = (Pair::start(), Xoshiro256PlusPlus::seed_from_u64(3));
    let cases = [1, 40, 70, 300, 5000].map(|bytes| (Way::Script, bytes));
    let cases = [&[(Way::Plain, 1)], &cases[..], &[(Way::Transaction, 70)]].concat();
    for ((way, value_bytes), seed) in cases.into_iter().zip(0..) {
        pair.both.redis.switch(Setting { way, ..Setting::of(seed) });
        let mut ms = 0;
        for number in 0..600 {
            ms += rng.random_range(1..200);
            let (name, value) = (["a", "a", "b"][number % 3], "v".repeat(value_bytes + number % 7));
            pair.run(&format!("xadd s maxlen ~ 250 {ms}-{} {name} {value} n {number}", number % 5));
            pair.run("xlen s");
        }
        for line in ["xtrim s maxlen ~ 5 limit 120", &format!("xtrim s minid ~ {}", ms - 1000), "del s"] {
            pair.run(line);
        }
    }
}

/// A collection that is compact in Redis has its encoding, and is scanned in one call. All others obey `COUNT`.
pub(crate) fn compare_encodings() {
    let mut pair = Pair::start();
    let forms =
        [("sadd", "sscan", " #"), ("hset", "hscan", " # v"), ("hset", "hscan", " f# #"), ("zadd", "zscan", " 1 #")];
    let mut settings = (0..).map(Setting::of);
    for (add, scan, form) in forms {
        for (len, name_bytes) in [(100, 0), (128, 0), (129, 0), (512, 0), (513, 0), (100, 63), (100, 64), (100, 65)] {
            let setting = settings.next().expect("they have no end");
            pair.both.redis.switch(setting);
            let members: String = (0..len).map(|it| form.replace('#', &format!("{it:x>name_bytes$}"))).collect();
            for line in ["del k", &format!("{add} k{members}"), "object encoding k"] {
                pair.run(line);
            }
            let is_done =
                pair.replies(words(&format!("{scan} k 0 count 5"))).map(|it| it.starts_with(b"*2\r\n$1\r\n0"));
            assert_eq!(is_done[0], is_done[1], "{setting:?}: {scan} of {len} names with {name_bytes} bytes");
        }
    }
}
