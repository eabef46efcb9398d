//! Seeded requests for every write command of the table, in any database, and with up to five groups for a stream.

use rand::RngExt;
use rand::rngs::Xoshiro256PlusPlus;
use rand::seq::IndexedRandom;

/// `T`, `Y`, `H`, `L`, `S`, `Z` and `X` stand for a key that usually has that type, and `K` for any key. `M` is a member, `I`
/// a small integer, `G` a group, `D` an entry's ID, and `B` a database. `N` is a lifetime in seconds or milliseconds, `A` a
/// Unix time in seconds and `P` one in milliseconds; none ends during a test. `O` is a new token, and `|` separates choices.
const FORMS: &str = "set T M,set T I,set K M ex N,setex T N M,psetex T N M,setnx T M,getset T M,getdel T,getex T pxat P,\
    mset T M T I,msetnx T M,msetex 2 T M T I ex N,append T M,setrange T I M,incr T,decr T,incrby T I,decrby T I,\
    incrbyfloat T 0.1,increx T ex N,delex T ifne M,delifeq T M,setbit T I 1,bitfield T incrby u8 I I,bitop xor T T T,\
    pfadd Y M M,pfmerge Y Y,\
    hset H M M M I,hmset H M I M I,hsetnx H M M,hdel H M,hincrby H M I,hincrbyfloat H M 0.1,hexpire H N fields 2 M M,\
    hpexpire H N fields 1 M,hexpireat H A fields 1 M,hpexpireat H P fields 2 M M,hpersist H fields 1 M,\
    hgetdel H fields 1 M,hgetex H ex N fields 1 M,hsetex H pxat P fields 2 M M M I,\
    rpush L M M M M,lpush L M M M M,rpushx L M,lpushx L M,linsert L before M M,lset L 0 M,lrem L I M,ltrim L 1 -1,lpop L,\
    rpop L,lmpop 2 L L left,lmove L L left right,rpoplpush L L,blpop L 0.001,brpop L 0.001,blmpop 0.001 1 L right,\
    blmove L L right left 0.001,brpoplpush L L 0.001,sort L alpha store L,\
    sadd S M M M M,sadd S I I,srem S M,spop S,smove S S M,sunionstore S S S,sinterstore S S S,sdiffstore S S S,\
    zadd Z I M 0.1 M -inf M 1e300 M,zadd Z I M I M I M,zincrby Z 0.1 M,zrem Z M,zpopmin Z,zpopmax Z,zmpop 1 Z min,\
    bzpopmin Z 0.001,bzpopmax Z 0.001,bzmpop 0.001 1 Z max,zremrangebyrank Z I I,zremrangebyscore Z I I,\
    zremrangebylex Z [m1 [m2,zunionstore Z 2 Z S,zinterstore Z 2 Z Z,zdiffstore Z 2 Z S,zrangestore Z Z 0 I,\
    del K,unlink T,rename T T,renamenx K K,copy K K db B,move K B,expire K N,pexpire K N,expireat K A,pexpireat K P,\
    persist K,once O lpush L M,publish M M,spublish M M,eval SCRIPT 0 rpush L M,evalsha SHA 0 sadd S M,\
    function load replace LIBRARY,function load replace LIBRARY,fcall run 0 hset H M M,function delete library";
/// The state of a stream has the most parts, so these are drawn as often as all others together.
const STREAM_FORMS: &str = "xadd X 7-* M M,xadd X 7-* a M b I,xadd X 7-* a I,xadd X keepref|delref|acked maxlen 20 7-* a M,\
    xgroup create X G 0|$ mkstream,xgroup create X G 0,xreadgroup group G M count 5 streams X >,\
    xreadgroup group G M claim 0 count 1 streams X >,xnack X G silent|fail|fatal ids 2 D D,xnack X G fail ids 1 D force,\
    xclaim X G M 0 D idle 3600000 force,xautoclaim X G M 0 D count 1,xack X G D,xackdel X G keepref|delref|acked ids 1 D,\
    xdel X D,xdelex X keepref|delref|acked ids 1 D,xtrim X maxlen 15 keepref|delref|acked,xgroup createconsumer X G M";
/// These undo much of what the others have built.
const RARE_FORMS: &str = "flushall,flushdb,function flush,xgroup destroy X G,xgroup delconsumer X G M,xgroup setid X G D,\
    xsetid X 7-40 entriesadded 50 maxdeletedid 7-1";

/// A client must load this for `EVALSHA`.
pub(crate) const SCRIPT: &str = "return redis.call(unpack(ARGV))";
const LIBRARY: &str =
    "#!lua name=library\nredis.register_function('run', function(_, args) return redis.call(unpack(args)) end)";

/// Makes the requests of one seed. They use a few databases, so that each gets enough of them.
pub(crate) struct RandomWrites {
    pub(crate) random: Xoshiro256PlusPlus,
    pub(crate) databases: [usize; 3],
    /// The reply to loading [`SCRIPT`].
    pub(crate) sha: String,
}

impl RandomWrites {
    /// Returns a database, and a request for it.
    pub(crate) fn next(&mut self, may_be_rare: bool) -> (usize, Vec<String>) {
        let forms = match self.random.random_range(0..20) {
            0 if may_be_rare => RARE_FORMS,
            0..10 => FORMS,
            _ => STREAM_FORMS,
        };
        let form = self.choose(forms, ',');
        let words = form.split(' ').map(|word| self.word(word)).collect();
        (self.database(), words)
    }

    fn choose<'a>(&mut self, choices: &'a str, separator: char) -> &'a str {
        Vec::from_iter(choices.split(separator)).choose(&mut self.random).expect("a choice")
    }

    fn database(&mut self) -> usize {
        *self.databases.choose(&mut self.random).expect("three")
    }

    fn word(&mut self, word: &str) -> String {
        let mut below = |end: u64| self.random.random_range(0..end);
        match word {
            "T" | "Y" | "H" | "L" | "S" | "Z" | "X" => format!("{}{}", word.to_lowercase(), below(2)),
            "K" => format!("{}{}", ["t", "y", "h", "l", "s", "z", "x"][below(7) as usize], below(8)),
            "M" if below(30) == 0 => format!("\r\n\"é {}", "v".repeat(below(2_000) as usize)),
            "M" => format!("m{}", below(8)),
            "I" => below(9).to_string(),
            "G" => format!("g{}", below(5)),
            "D" => format!("7-{}", below(25)),
            "N" => (10_000_000 * (1 + below(9))).to_string(),
            "A" => (4_000_000_000 + 1_000 * below(9)).to_string(),
            "P" => (4_000_000_000_000 + 1_000_001 * below(9)).to_string(),
            "O" => below(u64::MAX).to_string(),
            "B" => self.database().to_string(),
            "SCRIPT" => SCRIPT.to_owned(),
            "SHA" => self.sha.clone(),
            "LIBRARY" => LIBRARY.to_owned(),
            _ => self.choose(word, '|').to_owned(),
        }
    }
}
