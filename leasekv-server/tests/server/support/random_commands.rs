//! Seeded commands on collections of all types. Their replies do not depend on the time of day.

use rand::Rng;

/// `H`, `L`, `S`, `Z` and `X` stand for a key that usually has that type, and `K` for any key. `M` is a member, `V` a value,
/// `F` a score, `I` a small integer, `P` a position, `C` a cursor, `B` a bound of members, `D` an entry's ID, and `T` one
/// of the given times. What follows `*` is repeated.
const FORMS: &str = "hset H * M V,hset H M V,hsetnx H M V,hdel H * M,hincrby H M I,hget H M,hmget H * M,hgetall H,hlen H,\
    hexists H M,hstrlen H M,hscan H 0,hrandfield H I withvalues,hpexpireat H T fields 3 M M M,hpersist H fields 1 M,\
    hsetex H pxat T fields 2 M V M V,hgetdel H fields 2 M M,hscan H C count P,hkeys H,hpexpiretime H fields 2 M M,\
    hsetex H pxat T fields 9 M I M I M I M I M I M I M I M I M I,\
    rpush L * V,lpush L M,lpushx L V,lpop L,rpop L I,lmove L L left right,lrange L 0 -1,lindex L P,lset L P V,llen L,\
    ltrim L I P,lrem L I M,linsert L before M V,lpos L M,lmpop 2 L L left,lpush L * M,rpoplpush L L,lrange L P P,\
    sadd S * M,sadd S I,srem S * M,spop S,spop S I,srandmember S I,smembers S,smismember S * M,scard S,smove S S M,\
    sscan S 0,sinter S S,sunionstore S S S,sdiffstore S S S,sscan S C,spop S P,sintercard 2 S S limit I,sadd S * P,\
    zadd Z * F M,zincrby Z F M,zrem Z * M,zpopmin Z,zrange Z 0 -1 withscores,zrevrangebyscore Z F F,zrank Z M,zcard Z,\
    zmscore Z * M,zscan Z 0,zrandmember Z I,zremrangebyrank Z I P,zunionstore Z 2 Z S,zinter 2 Z Z withscores,\
    zcount Z F F,zrevrange Z I P,zrangestore Z Z I P,zadd Z * 0 M,zrangebylex Z B B,zscan Z C,zpopmax Z I,zdiff 2 Z S,\
    xadd X 7-* M V,xrange X - +,xtrim X maxlen P,xadd X 7-* a V b M,xadd X 7-* a M b I,xadd X 7-* a I,xdel X D D,\
    xrevrange X D - count P,xadd X maxlen ~ P 7-* a M b M,xread count I streams X D,xgroup create X g 0,xack X g D,\
    xreadgroup group g M count I streams X >,xclaim X g M 0 D D force,xautoclaim X g M 0 D,\
    del K,del K,rename K K,copy K K replace,pexpireat K T,persist K,type K,object encoding K,memory usage K,set K V,\
    append K V,get K,llen K,sadd K M,sort K alpha,sort S alpha get h*->m1 store L";

/// How large the data of random commands becomes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Scale {
    /// The number of keys for each type.
    pub keys: u64,
    /// The number of different members. A command has up to as many.
    pub members: u64,
}

/// Returns a command, with spaces between its words. It uses only `next_u64`, which no update of `rand` changes.
pub(crate) fn random_command(random: &mut impl Rng, scale: Scale, unix_ms: std::ops::Range<u64>) -> String {
    let Scale { keys, members } = scale;
    let mut below = |end: u64| random.next_u64() % end;
    let forms: Vec<_> = FORMS.split(',').collect();
    let form = forms[below(forms.len() as u64) as usize];
    let (start, repeated) = form.split_once(" * ").map_or((form, String::new()), |it| (it.0, format!(" {}", it.1)));
    let most = if below(4) == 0 { members } else { 5 };
    let form = start.to_owned() + &repeated.repeat(1 + below(most) as usize);
    let words = form.split(' ').map(|word| match word {
        "H" | "L" | "S" | "Z" | "X" => format!("{}{}", word.to_lowercase(), below(keys)),
        "K" => format!("{}{}", ["h", "l", "s", "z", "x"][below(5) as usize], below(keys)),
        "V" if below(20) == 0 => "v".repeat(below(1500) as usize),
        "M" | "V" => match below(members) {
            number if number % 50 >= 47 => format!("{number:0>0$}", [40, 80, 1100][number as usize % 50 - 47]),
            number if number % 5 < 2 => number.to_string(),
            number => format!("m{number}"),
        },
        "F" => ((below(60) as f64 - 30.0) / 10.0).to_string(),
        "I" => (below(17).cast_signed() - 5).to_string(),
        "P" => (below(2 * members).cast_signed() - 5).to_string(),
        "C" => below(1 << 48).to_string(),
        "B" => format!("[m{}", below(members)),
        "D" => format!("7-{}", below(30)),
        "T" => (unix_ms.start + below(unix_ms.end - unix_ms.start)).to_string(),
        _ => word.to_owned(),
    });
    words.collect::<Vec<_>>().join(" ")
}
