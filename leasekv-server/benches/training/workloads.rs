//! The requests of the training.
//!
//! The compiler optimises code for size if the training never runs it. So the common commands of each type are here,
//! and those of the recommended uses are the most frequent. The commands of `peers/untrained.rs` must stay out.

pub(crate) struct Workload {
    /// How often each connection sends the requests.
    pub(crate) passes: usize,
    pub(crate) keys: usize,
    /// Requests, separated by `;`. In each pass, `@` is another number below `keys`, and `#` one below 1,009.
    /// `<short>`, `<value>`, `<long>` and `<huge>` are values, and other words in angle brackets are [`SCRIPTS`].
    pub(crate) requests: &'static str,
}

const fn workload(passes: usize, keys: usize, requests: &'static str) -> Workload {
    Workload { passes, keys, requests }
}

pub(crate) const SET: Workload = workload(80, 10_000, "SET string:@ <value>");

pub(crate) const WORKLOADS: &[Workload] = &[
    SET,
    workload(200, 12_000, "GET string:@"),
    // Locks: free, and held by another client.
    workload(30, 10_000, "SET lock:@ owner:# NX PX 30000; EVALSHA <release> 1 lock:@ owner:#"),
    workload(8, 5, "SET held:@ owner:# NX PX 30000; EVALSHA <release> 1 held:@ nobody; RPOP empty:@"),
    // Rate limiters.
    workload(60, 2_000, "EVALSHA <counter> 1 rate:@ 60000"),
    workload(12, 100, "EVALSHA <window> 1 window:@ 60000 8 #"),
    workload(20, 2_000, "MULTI; INCR count:@; EXPIRE count:@ 60; EXEC"),
    // A job queue.
    workload(
        8,
        10_000,
        r#"EVALSHA <add> 4 q:id q:wait q:marker q:events {"name":"mail","attempts":3,"delay":0.5,"tags":["a","b"]} <value>;
        EVALSHA <take> 4 q:wait q:active q:delayed q:events worker:#; EVALSHA <finish> 3 q:active q:done q:events"#,
    ),
    // Sessions, counters and compare-and-set.
    workload(
        2,
        1_000,
        "SET session:@ <short> EX 600; GET session:@; GETEX session:@ EX 900; TTL session:@; EXISTS session:@;
        MSET a:@ # b:@ <short>; MGET a:@ b:@ c:@; INCRBY a:@ 5; DECR a:@; INCRBYFLOAT float:@ 0.5; APPEND b:@ <short>;
        SETRANGE b:@ 3 <short>; GETRANGE b:@ 2 9; RENAME b:@ c:@; SETEX brief:@ 1 #; PEXPIRE brief:@ 20; DEL a:@ c:@;
        SET cas:@ 1; SET cas:@ 2 IFEQ 1; DELEX cas:@ IFEQ 2; ONCE token:@:# INCR once:@; INCREX quota:@ UBOUND 100 EX 60 ENX;
        WATCH session:@; GET session:@; MULTI; SET session:@ <value>; HSET user:@ seen #; EXEC; UNLINK session:@; PING",
    ),
    workload(2, 50, "SET long:@ <long>; GET long:@; HSET longs:@ # <long>; HGETALL longs:@; RPUSH jobs:@ <long>; LPOP jobs:@"),
    workload(
        2,
        20,
        "SETBIT bits:@ # 1; GETBIT bits:@ #; BITCOUNT bits:@; BITCOUNT long:@; BITFIELD bits:@ INCRBY u8 8 1; PFADD visitors:@ #;
        PFCOUNT visitors:@; SCAN 0 MATCH string:* COUNT 20; TYPE bits:@; EVALSHA_RO <text> 0 <short>; PUBLISH nobody <short>",
    ),
    // Small collections, and then those that `LARGE` has filled.
    workload(2, 500, COLLECTIONS),
    workload(2, 4, COLLECTIONS),
];

const COLLECTIONS: &str =
    "HSET hash:@ field:# <short> n 1; HGET hash:@ field:#; HINCRBY hash:@ n 1; HMGET hash:@ n other;
    HSCAN hash:@ 0; HSET fields:@ # <short>; HEXPIRE fields:@ 600 FIELDS 1 #; HDEL hash:@ n;
    LPUSH list:@ <value> <short>; LRANGE list:@ 0 9; LSET list:@ 1 <short>; LMOVE list:@ list:@ LEFT RIGHT; RPOP list:@;
    LLEN list:@; LTRIM list:@ 0 1999;
    SADD set:@ member:# other; SISMEMBER set:@ member:#; SRANDMEMBER set:@ 5; SREM set:@ other; SADD ids:@ #;
    SINTER ids:@ set:@; SCARD set:@;
    ZADD sorted:@ # member:# 0 first; ZINCRBY sorted:@ 1.5 member:#; ZSCORE sorted:@ member:#; ZRANK sorted:@ member:#;
    ZRANGE sorted:@ 0 9 WITHSCORES; ZRANGEBYSCORE sorted:@ # +inf LIMIT 0 5; ZPOPMIN sorted:@;
    XADD stream:@ MAXLEN ~ 2000 * field <short>; XRANGE stream:@ - + COUNT 10; XLEN stream:@";

/// Fills four collections of each type beyond their compact encodings.
pub(crate) const LARGE: Workload = workload(
    170,
    4,
    "HSET hash:@ field:# <short>; RPUSH list:@ <value>; SADD set:@ member:#; ZADD sorted:@ # member:#;
    XADD stream:@ * field <short>",
);

/// Values that take several reads of a socket.
pub(crate) const HUGE: Workload = workload(2, 10, "SET huge:@ <huge>; GET huge:@");

/// The keys for snapshots, backups and imports.
pub(crate) const MANY_KEYS: Workload = workload(
    200,
    usize::MAX,
    "SET a:@ <short>; SET b:@ <value>; SET c:@ <value> EX 9000; SET d:@ #; HSET e:@ name <short> n # state new;
    HSET f:@ data <value> n #; RPUSH g:@ <short> # <short>; SADD h:@ 1 # <short>; ZADD i:@ # a 1.5 <short>; XADD j:@ * n #",
);

/// A consumer's first request, the request with which it waits, and the producer's request.
pub(crate) const WAKEUPS: [(&str, Option<&str>, &str); 4] = [
    ("DEL tasks:@", Some("BRPOP tasks:@ 0"), "LPUSH tasks:@ <value>"),
    ("DEL marker:@", Some("BZPOPMIN marker:@ 0"), "ZADD marker:@ 0 0"),
    (
        "EVALSHA <group> 1 events:@",
        Some("XREADGROUP GROUP workers me COUNT 1 BLOCK 0 STREAMS events:@ >"),
        "EVALSHA <acknowledge> 1 events:@ <value>",
    ),
    ("SUBSCRIBE channel:@", None, "PUBLISH channel:@ <value>"),
];

pub(crate) const SCRIPTS: [(&str, &str); 9] = [
    ("<release>", "if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('del', KEYS[1]) end return 0"),
    (
        "<counter>",
        "local count = redis.call('incr', KEYS[1])
        if count == 1 then redis.call('pexpire', KEYS[1], ARGV[1]) end
        return count",
    ),
    (
        "<window>",
        "local time = redis.call('TIME')
        local now = time[1] * 1000 + math.floor(time[2] / 1000)
        redis.call('ZREMRANGEBYSCORE', KEYS[1], 0, now - tonumber(ARGV[1]))
        local count = redis.call('ZCARD', KEYS[1])
        if count >= tonumber(ARGV[2]) then return {0, count} end
        redis.call('ZADD', KEYS[1], now, now .. ':' .. ARGV[3])
        redis.call('PEXPIRE', KEYS[1], ARGV[1])
        return {1, count + 1}",
    ),
    (
        "<add>",
        "local options = cmsgpack.unpack(cmsgpack.pack(cjson.decode(ARGV[1])))
        local id = redis.call('INCR', KEYS[1])
        if redis.call('EXISTS', 'q:' .. id) == 1 then return -1 end
        local fields = {'name', options.name, 'data', ARGV[2], 'options', cjson.encode(options), 'delay', options.delay}
        redis.call('HMSET', 'q:' .. id, unpack(fields))
        redis.call('HMGET', 'q:meta', 'paused', 'concurrency')
        redis.call('LPUSH', KEYS[2], id)
        redis.call('ZADD', KEYS[3], 0, '0')
        redis.call('XADD', KEYS[4], 'MAXLEN', '~', 1000, '*', 'event', 'waiting', 'id', id)
        return tostring(id)",
    ),
    (
        "<take>",
        "for _, id in ipairs(redis.call('ZRANGEBYSCORE', KEYS[3], 0, 1e12, 'LIMIT', 0, 100)) do redis.call('LPUSH', KEYS[1], id) end
        local id = redis.call('RPOPLPUSH', KEYS[1], KEYS[2])
        if not id then return {0, 0} end
        redis.call('SET', 'q:' .. id .. ':lock', ARGV[1], 'PX', 30000)
        redis.call('HINCRBY', 'q:' .. id, 'attempts', 1)
        redis.call('XADD', KEYS[4], '*', 'event', 'active', 'id', id)
        return {redis.call('HGETALL', 'q:' .. id), id}",
    ),
    (
        "<finish>",
        "local id = redis.call('LINDEX', KEYS[1], -1)
        if not id or not redis.call('GET', 'q:' .. id .. ':lock') then return -1 end
        redis.call('DEL', 'q:' .. id .. ':lock')
        redis.call('LREM', KEYS[1], -1, id)
        redis.call('ZADD', KEYS[2], id * 4096, id)
        redis.call('HSET', 'q:' .. id, 'result', 'null', 'attempts', redis.call('HGET', 'q:' .. id, 'attempts'))
        redis.call('XADD', KEYS[3], '*', 'event', 'completed', 'id', id)
        redis.call('XTRIM', KEYS[3], 'MAXLEN', '~', 1000)
        for _, old in ipairs(redis.call('ZREVRANGE', KEYS[2], 300, -1)) do
          redis.call('DEL', 'q:' .. old)
          redis.call('ZREM', KEYS[2], old)
        end
        return redis.call('LLEN', KEYS[1])",
    ),
    (
        "<text>",
        "local parts = {}
        for i = 1, 10 do table.insert(parts, string.format('%s:%d', ARGV[1]:sub(1, i), bit.band(i * 7, 15))) end
        table.sort(parts)
        return (table.concat(parts, ','):gsub('%d+', function(n) return n % 3 end))",
    ),
    ("<group>", "redis.call('DEL', KEYS[1]) return redis.call('XGROUP', 'CREATE', KEYS[1], 'workers', '$', 'MKSTREAM')"),
    (
        "<acknowledge>",
        "for _, entry in ipairs(redis.call('XPENDING', KEYS[1], 'workers', '-', '+', 10)) do
          redis.call('XACK', KEYS[1], 'workers', entry[1])
        end
        return redis.call('XADD', KEYS[1], '*', 'data', ARGV[1])",
    ),
];
