//! Sends random transactions and `WATCH` requests on several connections to this project's server and to a real Redis,
//! and compares the replies.

use std::time::Duration;

use leasekv_server::redis::{Kind, look_up};
use rand::rngs::Xoshiro256PlusPlus;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use super::answers::command;
use super::replies::{NAMED_LIMIT, show};
use super::server::Redis;
use super::setting::{Connection, PERIOD, Port, Setting};
use crate::cluster::{Cluster, STANDALONE};

const SEQUENCES: u64 = 300;
/// The number of pipelines in each random test case. Each pipeline is sent on a random connection.
const PIPELINES: usize = 20;
const CONNECTIONS: usize = 3;

/// The commands to choose from while no transaction is open. K stands for a random key.
const OUTSIDE_MULTI: [&str; 12] = [
    "watch K",
    "watch K K",
    "watch a b c {a}d",
    "watch a b c {a}d",
    "unwatch",
    "multi",
    "multi",
    "exec",
    "discard",
    "reset",
    "select 0",
    "select 1",
];
/// The commands to choose from after `MULTI`. K stands for a random key.
const INSIDE_MULTI: [&str; 9] = ["exec", "exec", "exec", "exec", "discard", "multi", "watch K", "unwatch", "select 1"];
/// Commands that change a key only sometimes, or in another database.
const VALUE_COMMANDS: [&str; 12] = [
    "setbit K 2 1",
    "setbit K 40000 0",
    "bitfield K overflow sat incrby u2 #1 3",
    "bitfield K get u8 0",
    "bitop and K K K",
    "pfadd K x",
    "pfmerge K K",
    "copy K K",
    "copy K K db 1 replace",
    "move K 1",
    "sort K alpha",
    "sort K alpha store K",
];
const KEYS: [&str; 4] = ["a", "b", "c", "{a}d"];

/// Two connections that get identical requests: one to our server, and one to Redis.
struct Pair {
    ours: Connection,
    theirs: Connection,
    is_in_transaction: bool,
}

impl Pair {
    /// Picks a random request, and updates the connection's `MULTI` and `WATCH` state to match.
    fn request(&mut self, rng: &mut Xoshiro256PlusPlus) -> Vec<Vec<u8>> {
        if rng.random_bool(0.6) {
            return self.ours.setting.request(&key_command(rng));
        }
        let forms = match self.is_in_transaction {
            true => &INSIDE_MULTI[..],
            false => &OUTSIDE_MULTI,
        };
        let form = forms.choose(rng).expect("one");
        match (*form, self.is_in_transaction) {
            ("exec" | "discard", true) | ("reset", _) => {
                self.is_in_transaction = false;
            }
            ("multi", _) => self.is_in_transaction = true,
            _ => {}
        }
        with_keys(form, rng)
    }

    /// Sends requests to both servers, and returns the replies of each.
    fn submit(&mut self, requests: &[Vec<Vec<u8>>]) -> [Vec<String>; 2] {
        [&mut self.ours, &mut self.theirs]
            .map(|it| it.exchange(requests).iter().map(|reply| show(reply).replace(NAMED_LIMIT, "")).collect())
    }
}

fn with_keys(form: &str, rng: &mut Xoshiro256PlusPlus) -> Vec<Vec<u8>> {
    let words = form.split(' ').map(|word| match word {
        "K" => KEYS.choose(rng).expect("one"),
        _ => word,
    });
    words.map(|word| word.as_bytes().to_vec()).collect()
}

/// Returns a random command that operates on keys. Excludes commands such as `TTL` and `KEYS`, whose replies depend on
/// the time or on key order.
fn key_command(rng: &mut Xoshiro256PlusPlus) -> Vec<Vec<u8>> {
    if rng.random_bool(0.15) {
        return with_keys(VALUE_COMMANDS.choose(rng).expect("one"), rng);
    }
    loop {
        let command = command(rng);
        let args: Vec<&[u8]> = command.iter().map(Vec::as_slice).collect();
        // Keep invalid requests rare, because each one aborts its transaction.
        let mut is_invalid = || str::from_utf8(args[0]).is_ok() && rng.random_bool(0.1);
        let is_comparable = look_up(&args).map_or_else(
            |_| is_invalid(),
            |spec| {
                spec.kind != Kind::Connection
                    && !matches!(
                        spec.name,
                        "ttl" | "pttl" | "expiretime" | "pexpiretime" | "randomkey" | "dbsize" | "keys" | "scan"
                    )
            },
        );
        if is_comparable {
            return command;
        }
    }
}

fn words(line: &str) -> Vec<Vec<u8>> {
    line.split(' ').map(|word| word.as_bytes().to_vec()).collect()
}

pub(crate) fn compare() {
    let ([single, cluster], redis) = ([1, 3].map(|count| Cluster::with_data(count, &[STANDALONE])), Redis::start());
    let (mut run, mut aborted) = (0, 0);
    for seed in 0..SEQUENCES {
        let (mut rng, setting) = (Xoshiro256PlusPlus::seed_from_u64(seed), Setting::of(seed));
        let mut log = String::new();
        // A single server is faster.
        let address =
            setting.address(if setting.port == Port::Follower && seed < 2 * PERIOD { &cluster } else { &single });
        let mut pairs = [(); CONNECTIONS].map(|()| Pair {
            ours: Connection::open(address, setting),
            theirs: Connection::open(redis.address(), setting),
            is_in_transaction: false,
        });
        pairs[0].submit(&[words("flushall")]);
        for _ in 0..PIPELINES {
            let number = rng.random_range(0..CONNECTIONS);
            let pair = &mut pairs[number];
            let mut requests: Vec<_> = (0..rng.random_range(1..6)).map(|_| pair.request(&mut rng)).collect();
            let expires_key = !pair.is_in_transaction && rng.random_bool(0.1);
            if expires_key {
                let key = KEYS.choose(&mut rng).expect("one");
                requests.push(words(&format!("pexpire {key} 1")));
            }
            let [ours, theirs] = pair.submit(&requests);
            for (request, reply) in requests.iter().zip(&ours) {
                let request = String::from_utf8_lossy(&request.join(&b' ')).into_owned();
                log += &format!("{number}: {request:?} {reply}\n");
                let is_null = reply.starts_with("*-1") || reply.starts_with('_');
                run += usize::from(request == "exec" && reply.starts_with('*') && !is_null);
                aborted += usize::from(request == "exec" && is_null);
            }
            assert_eq!(ours, theirs, "{setting:?}, Redis on the right, after\n{log}");
            if expires_key {
                // A key was just given a TTL of 1 ms. Let it expire on both servers before the next request.
                std::thread::sleep(Duration::from_millis(3));
            }
        }
    }
    assert!(run > 100 && aborted > 100, "{run} and {aborted}");
}
