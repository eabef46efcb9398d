//! Compares the text of scores with that of Redis 7.4, in each command that returns one.

use rand::rngs::Xoshiro256PlusPlus;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use super::answers::parse_commands;
use super::ports::compare_by;
use super::releases::Release;
use super::setting::{PERIOD, Words};
use super::types::text;

/// `F` is a random score. The sets `z` and `one` are compact, and `large` is not, because of its long name `L`.
const COMMANDS: &str = "zadd z F a F b F c F d F e F f F g F h F i F j F k F l, zadd large F a F b F c F L, zadd one F a, \
    zscore z a, zscore large a, zmscore z a none b, zincrby z F new, zincrby z 0.1 a, zadd z incr 19.99 b, \
    zrank z c withscore, zrevrank large c withscore, zrange z 0 -1 withscores, zrevrange large 0 -1 withscores, \
    zrange z -inf inf byscore withscores, zrangebyscore z -inf inf withscores, zrevrangebyscore z inf -inf withscores, \
    zrandmember one 1 withscores, zrandmember one -2 withscores, zscan z 0, zscan large 0 match a count 100, \
    zunion 2 z large weights 0.1 3 withscores, zinter 2 z large aggregate max withscores, zdiff 2 z one withscores, \
    zpopmin z, zpopmax z, zpopmin z 2, zpopmax large 2, zmpop 1 z min count 2, bzmpop 0 1 z max, bzpopmin z 0, bzpopmax z 0, \
    eval return{double=tonumber(ARGV[1])} 0 F, eval return{{double=0/0},{double=-1/math.huge}} 0, \
    eval redis.call('set',KEYS[1],redis.call('zscore',KEYS[2],'a')) 2 copy one, get copy, del z large one";

fn random_score(rng: &mut Xoshiro256PlusPlus) -> String {
    let special = ["19.99", "0.1", "1e17", "-1e18", "5e18", "1e23", "1e-7", "inf", "-inf", "1.7976931348623157e308"];
    match rng.random_range(0..4) {
        0 => (*special.choose(rng).expect("a score")).to_owned(),
        1 => format!("{:.6}", rng.random_range(1.7e9..1.8e9)),
        _ => format!("{}e{}", rng.random::<i64>() >> rng.random_range(0..60) | 1, rng.random_range(-25..10)),
    }
}

fn random_commands(seed: u64) -> Vec<Words> {
    let mut rng = Xoshiro256PlusPlus::seed_from_u64(seed);
    let mut commands = parse_commands(&Vec::from_iter(COMMANDS.split(", ")).repeat(10));
    for word in commands.iter_mut().flatten() {
        match &word[..] {
            b"F" => *word = random_score(&mut rng).into(),
            b"L" => *word = vec![b'x'; 65],
            _ => {}
        }
    }
    commands
}

pub(super) fn compare() {
    compare_by(Release::REDIS_7_4, PERIOD, random_commands, |_, reply| text(reply));
}
