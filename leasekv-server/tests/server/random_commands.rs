//! Seeded commands on collections of all types. Their replies do not depend on the time of day.

use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;

/// `H`, `L`, `S`, `Z` and `X` stand for a key that usually has that type, and `K` for any key. `M` is a member, `V` a value,
/// `F` a score, `I` a small integer, and `T` one of the given times. What follows `*` is repeated.
const FORMS: &str = "hset H * M V,hset H M V,hsetnx H M V,hdel H * M,hincrby H M I,hget H M,hmget H * M,hgetall H,hlen H,\
    hexists H M,hstrlen H M,hscan H 0,hrandfield H I withvalues,hpexpireat H T fields 3 M M M,hpersist H fields 1 M,\
    hsetex H pxat T fields 2 M V M V,hgetdel H fields 2 M M,\
    rpush L * V,lpush L M,lpushx L V,lpop L,rpop L I,lmove L L left right,lrange L 0 -1,lindex L I,lset L I V,llen L,\
    ltrim L I I,lrem L I M,linsert L before M V,lpos L M,lmpop 2 L L left,\
    sadd S * M,sadd S I,srem S * M,spop S,spop S I,srandmember S I,smembers S,smismember S * M,scard S,smove S S M,\
    sscan S 0,sinter S S,sunionstore S S S,sdiffstore S S S,\
    zadd Z * F M,zincrby Z F M,zrem Z * M,zpopmin Z,zrange Z 0 -1 withscores,zrevrangebyscore Z F F,zrank Z M,zcard Z,\
    zmscore Z * M,zscan Z 0,zrandmember Z I,zremrangebyrank Z I I,zunionstore Z 2 Z S,zinter 2 Z Z withscores,\
    zcount Z F F,zrevrange Z I I,zrangestore Z Z I I,xadd X 7-* M V,xrange X - +,xtrim X maxlen I,\
    del K,del K,rename K K,copy K K replace,pexpireat K T,persist K,type K,object encoding K,memory usage K,set K V,\
    append K V,get K,llen K,sadd K M,sort K alpha,sort S alpha get h*->m1 store L";

/// Returns a command, with spaces between its words. There are `keys` keys for each type.
pub(crate) fn random_command(random: &mut StdRng, keys: usize, unix_ms: std::ops::Range<u64>) -> String {
    let form = *FORMS.split(',').collect::<Vec<_>>().choose(random).expect("a form");
    let (start, repeated) = form.split_once(" *").unwrap_or((form, ""));
    let most = if random.random_bool(0.2) { 60 } else { 6 };
    let form = start.to_owned() + &repeated.repeat(random.random_range(1..most));
    let words = form.split(' ').map(|word| match word {
        "H" | "L" | "S" | "Z" | "X" => format!("{}{}", word.to_lowercase(), random.random_range(0..keys)),
        "K" => format!("{}{}", ["h", "l", "s", "z", "x"][random.random_range(0..5)], random.random_range(0..keys)),
        "V" if random.random_bool(0.05) => "v".repeat(random.random_range(0..1500)),
        "M" | "V" => match random.random_range(0..48) {
            number @ ..20 => number.to_string(),
            number @ ..46 => format!("m{}", number - 20),
            number => "long".repeat(10 * (number - 45)),
        },
        "F" => (f64::from(random.random_range(-30..30)) / 10.0).to_string(),
        "I" => random.random_range(-5..12).to_string(),
        "T" => random.random_range(unix_ms.clone()).to_string(),
        _ => word.to_owned(),
    });
    words.collect::<Vec<_>>().join(" ")
}
