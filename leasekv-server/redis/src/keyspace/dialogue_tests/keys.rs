//! Dialogues about keys of any type.

use super::play;

#[test]
fn expire_obeys_its_conditions() {
    play(
        "
        expire k 10 → :0
        ttl k → :-2
        pexpiretime k → :-2
        set k v → +OK ⚑ set k
        ttl k → :-1
        expiretime k → :-1
        persist k → :0
        expire k 10 xx → :0
        expire k 10 gt → :0
        expire k 10 lt → :1 ⚑ expire k
        expire k 20 nx → :0
        expire k 10 gt → :0
        expire k 10 lt → :0
        pexpire k 10001 xx gt → :1 ⚑ expire k
        pexpire k 10000 LT → :1 ⚑ expire k
        persist k → :1 ⚑ persist k
        expire k 10 xx lt → :0
        expire k 10 nx → :1 ⚑ expire k
        expire k 1 nx xx → -ERR NX and XX, GT or LT options at the same time are not compatible
        expire k 1 nx gt → -ERR NX and XX, GT or LT options at the same time are not compatible
        expire k 1 nx lt → -ERR NX and XX, GT or LT options at the same time are not compatible
        expire k 1 gt lt → -ERR GT and LT options at the same time are not compatible
        expire k 1 soon → -ERR Unsupported option soon
        expire k x → -ERR value is not an integer or out of range
        expire k 9223372036854776 → -ERR invalid expire time in 'expire' command
        expire k -9223372036854776 → -ERR invalid expire time in 'expire' command
        pexpire k 9223372036854775807 → -ERR invalid expire time in 'pexpire' command
        expire k -1 gt → :0
        expire k 0 → :1 ⚑ del k
        ",
    );
}

#[test]
fn times_are_rounded_to_the_nearest_second() {
    play(
        "
        set k v → +OK ⚑ set k
        pexpire k 1500 → :1 ⚑ expire k
        ttl k → :2
        expiretime k → :5002
        sleep 1
        ttl k → :1
        pttl k → :1499
        pexpireat k 5002499 → :1 ⚑ expire k
        expiretime k → :5002
        pexpiretime k → :5002499
        expireat k 5003 → :1 ⚑ expire k
        pttl k → :2999
        pexpireat k 5000002 → :1 ⚑ expire k
        pexpireat k 5000001 → :1 ⚑ del k
        set k v → +OK ⚑ set k
        expireat k -1 → :1 ⚑ del k
        ",
    );
}

#[test]
fn renaming_copying_and_moving_carry_the_ttl() {
    play(
        "
        events AEn
        set a 1 ex 10 → +OK ⚑ new a, set a, expire a
        set b 2 ex 20 → +OK ⚑ new b, set b, expire b
        rename missing a → -ERR no such key
        renamenx missing a → -ERR no such key
        rename a a → +OK
        renamenx a a → :0
        renamenx a b → :0
        rename a b → +OK ⚑ new b, rename_from a, rename_to b
        ttl b → :10
        renamenx b a → :1 ⚑ new a, rename_from b, rename_to a
        rpush list x → :1 ⚑ new list, rpush list
        copy list a → :0
        copy missing a replace → :0
        copy a a → -ERR source and destination objects are the same
        copy a b → :1 ⚑ new b, copy_to b
        ttl b → :10
        copy list b replace → :1 ⚑ new b, copy_to b
        ttl b → :-1
        rpush b y → :2 ⚑ rpush b
        lrange list 0 -1 → [x]
        rename b a → +OK ⚑ new a, rename_from b, rename_to a
        ttl a → :-1
        expire a 30 → :1 ⚑ expire a
        copy a a db 1 → :1 ⚑ #1 new a, #1 copy_to a
        copy a a db 1 → :0
        #1 ttl a → :30
        copy a a db 16 → -ERR DB index is out of range
        copy a a db → -ERR syntax error
        copy a c other → -ERR syntax error
        move a 1 → :0
        move a 0 → -ERR source and destination objects are the same
        move a -1 → -ERR DB index is out of range
        move missing 1 → :0
        #1 move a 2 → :1 ⚑ #2 new a, #1 move_from a, #2 move_to a
        #2 ttl a → :30
        #1 exists a → :0
        #2 del a → :1 ⚑ #2 del a
        exists a a list missing → :3
        touch a missing → :1
        unlink a a list missing → :2 ⚑ del a, del list
        ",
    );
}

#[test]
fn each_letter_selects_a_class_of_events() {
    play(
        "
        events Eg
        lua redis.call('set', 'k', 1, 'ex', 9) redis.call('persist', 'k') redis.call('rpush', 'l', 1) redis.call('lpop', 'l') → nil ⚑ expire k, persist k, del l
        lua redis.call('copy', 'k', 'c') redis.call('rename', 'c', 'd') redis.call('move', 'd', 1) redis.call('setex', 'k', 9, 1) → nil ⚑ copy_to c, rename_from c, rename_to d, move_from d, #1 move_to d, expire k
        events E$
        lua redis.call('set', 'k', 1, 'ex', 9) redis.call('append', 'k', 1) redis.call('setbit', 'k', 0, 1) redis.call('pfadd', 'p') → nil ⚑ set k, append k, setbit k, pfadd p
        events El
        lua redis.call('rpush', 'l', 1) redis.call('sadd', 's', 1) redis.call('sort', 's', 'store', 'l') → nil ⚑ rpush l, sortstore l
        events Es
        lua redis.call('sadd', 's', 2) redis.call('zadd', 'z', 1, 1) redis.call('sunionstore', 't', 's') → nil ⚑ sadd s, sunionstore t
        events Ez
        lua redis.call('zadd', 'z', 2, 2) redis.call('hset', 'h', 1, 1) redis.call('zunionstore', 't', 1, 's') → nil ⚑ zadd z, zunionstore t
        events Eh
        lua redis.call('hset', 'h', 1, 1) redis.call('xadd', 'x', 1, 1, 1) redis.call('hexpire', 'h', 9, 'fields', 1, 1) → nil ⚑ hset h, hexpire h
        events Et
        lua redis.call('xadd', 'x', 'maxlen', 1, 2, 1, 1) redis.call('xgroup', 'create', 'x', 'g', 0) redis.call('del', 'x') → nil ⚑ xadd x, xtrim x, xgroup-create x
        ",
    );
}

#[test]
fn a_command_refuses_a_key_of_another_type() {
    play(
        "
        set k v → +OK ⚑ set k
        rpush l a → :1 ⚑ rpush l
        sadd s a → :1 ⚑ sadd s
        zadd z 1 a → :1 ⚑ zadd z
        hset h a 1 → :1 ⚑ hset h
        xadd x 1 a 1 → 1-0 ⚑ xadd x
        lua local all = {} for key in ('klszhx?'):gmatch('.') do all[#all + 1] = redis.call('type', key) end return all → [+string +list +set +zset +hash +stream +none]
        get l → -WRONGTYPE Operation …
        strlen l → -WRONGTYPE Operation …
        append l a → -WRONGTYPE Operation …
        incr l → -WRONGTYPE Operation …
        getex l → -WRONGTYPE Operation …
        setrange l 0 '' → -WRONGTYPE Operation …
        getbit l 0 → -WRONGTYPE Operation …
        bitcount l → -WRONGTYPE Operation …
        pfcount l → -WRONGTYPE Operation …
        lpushx s a → -WRONGTYPE Operation …
        lpop s 0 → -WRONGTYPE Operation …
        lmove l s left left → -WRONGTYPE Operation …
        llen l → :1
        lmpop 2 s l left → -WRONGTYPE Operation …
        smove s z a → -WRONGTYPE Operation …
        smove missing z a → :0
        sinter missing z → -WRONGTYPE Operation …
        sunionstore s s k → -WRONGTYPE Operation …
        zunion 2 z h → -WRONGTYPE Operation …
        zrangestore z s 0 -1 → -WRONGTYPE Operation …
        zpopmin s 0 → -WRONGTYPE Operation …
        hget z a → -WRONGTYPE Operation …
        httl z fields 1 a → -WRONGTYPE Operation …
        hscan s 0 → -WRONGTYPE Operation …
        xlen h → -WRONGTYPE Operation …
        xadd h nomkstream * a 1 → -WRONGTYPE Operation …
        xread streams x k 0 0 → -WRONGTYPE Operation …
        xack k g 1 → -WRONGTYPE Operation …
        xgroup create k g 0 mkstream → -WRONGTYPE Operation …
        sort h → -WRONGTYPE Operation …
        sort k → -WRONGTYPE Operation …
        ",
    );
}

#[test]
fn patterns_and_scans_select_keys() {
    play(
        r"
        randomkey → nil
        set hello 1 → +OK ⚑ set hello
        randomkey → hello
        rpush [a]* 1 → :1 ⚑ rpush [a]*
        keys h?llo → [hello]
        keys h?lo → []
        keys *l*o → [hello]
        keys hello* → [hello]
        keys *hell → []
        keys h[a-e]llo → [hello]
        keys h[e-a]llo → [hello]
        keys h[f-z]llo → []
        keys h[^e]llo → []
        keys h[^ax]llo → [hello]
        keys H* → []
        keys \[a\]\* → [[a]*]
        keys [\[]a* → [[a]*]
        keys hell[o → [hello]
        keys hell[] → []
        scan 0 match h* → [0 [hello]]
        scan 0 type LIST → [0 [[a]*]]
        scan 0 type list match h* → [0 []]
        scan 0 count 0 → -ERR syntax error
        scan 0 count x → -ERR value is not an integer or out of range
        scan 0 match → -ERR syntax error
        scan 0 novalues → -ERR syntax error
        scan x → -ERR invalid cursor
        dbsize → :2
        #1 set other 1 → +OK ⚑ #1 set other
        flushdb now → -ERR syntax error
        flushdb async → +OK
        dbsize → :0
        #1 dbsize → :1
        flushall sync → +OK
        #1 dbsize → :0
        ",
    );
}

#[test]
fn an_encoding_changes_at_its_bound() {
    play(
        "
        events
        mset int -12 shared 9999 own 10000 padded 012 → +OK
        object encoding int → int
        object encoding padded → embstr
        object refcount int → :1
        object refcount shared → :2147483647
        object refcount own → :1
        object idletime own → :0
        object freq own → -ERR An LFU maxmemory policy is not selected, access frequency not …
        object encoding missing → nil
        object refcount missing → nil
        lua for len = 44, 45 do redis.call('set', len, ('x'):rep(len)) end → nil
        object encoding 44 → embstr
        object encoding 45 → raw
        lua for i = 1, 512 do redis.call('sadd', 's', i) redis.call('hset', 'h', i, i) redis.call('zadd', 'z', 0, i % 128) end → nil
        object encoding s → intset
        object encoding h → listpack
        object encoding z → listpack
        lua local function page(...) local reply = redis.call(...) return {reply[1], #reply[2]} end return {page('sscan', 's', 0), page('hscan', 'h', 0), page('zscan', 'z', 0)} → [[0 :512] [0 :1024] [0 :256]]
        lua return {redis.call('smembers', 's')[500], redis.call('hkeys', 'h')[500]} → [500 500]
        sadd s 513 → :1
        hset h 513 513 → :1
        zadd z 0 128 → :1
        object encoding s → hashtable
        object encoding h → hashtable
        object encoding z → skiplist
        lua for len = 64, 65 do local x = ('x'):rep(len) redis.call('hset', 'f' .. len, x, 1) redis.call('hset', 'v' .. len, 1, x) redis.call('zadd', 'z' .. len, 1, x) end → nil
        object encoding f64 → listpack
        object encoding f65 → hashtable
        object encoding v64 → listpack
        object encoding v65 → hashtable
        object encoding z64 → listpack
        object encoding z65 → skiplist
        sadd words a → :1
        object encoding words → hashtable
        rpush list a → :1
        object encoding list → quicklist
        xadd stream 1 f v → 1-0
        object encoding stream → stream
        ",
    );
}

#[test]
fn sort_orders_limits_and_looks_up() {
    play(
        "
        rpush l 10 2 -1.5 3 → :4 ⚑ rpush l
        sort l → [-1.5 2 3 10]
        sort l desc → [10 3 2 -1.5]
        sort l desc asc alpha → [-1.5 10 2 3]
        sort l limit 1 2 → [2 3]
        sort l limit -1 1 → [-1.5]
        sort l limit 2 -1 → [3 10]
        sort l limit 0 0 → []
        sort l limit 4 1 → []
        sort l limit 1 → -ERR syntax error
        sort l by nosort → [10 2 -1.5 3]
        sort l by nosort desc limit 1 2 → [-1.5 2]
        mset w10x 1 w2x 1 w3x -4 → +OK ⚑ set w10x, set w2x, set w3x
        sort l by w*x → [3 -1.5 10 2]
        sort l by w*x desc → [2 10 -1.5 3]
        sort l by nosort by w*x → [10 2 -1.5 3]
        sort l by w*x alpha limit 0 2 → [-1.5 3]
        hset h2 f 9 → :1 ⚑ hset h2
        hset h3 f 8 → :1 ⚑ hset h3
        set h3-> arrow → +OK ⚑ set h3->
        sort l by h*->f get # get h*->f → [-1.5 nil 10 nil 3 8 2 9]
        sort l get h* get w*x->f limit 1 1 → [nil nil]
        sort l get h*-> get constant limit 2 1 → [arrow nil]
        set d old ex 10 → +OK ⚑ set d, expire d
        sort l get w*x store d → :4 ⚑ sortstore d
        lrange d 0 -1 → ['' 1 -4 1]
        ttl d → :-1
        sort missing store d → :0 ⚑ del d
        sort missing store d → :0
        sort_ro l store d → -ERR syntax error
        sadd s b c a → :3 ⚑ sadd s
        sort s → -ERR One or more scores can't be converted into double
        sort_ro s alpha desc → [c b a]
        sort s by nosort store d → :3 ⚑ sortstore d
        lrange d 0 -1 → [a b c]
        lua return redis.call('sort', 's', 'by', 'nosort') → [a b c]
        zadd z 1 c 2 a 3 b → :3 ⚑ zadd z
        sort z by nosort → [c a b]
        sort z by nosort desc limit 0 2 → [b a]
        rpush zeros 0 -0 '' → :3 ⚑ rpush zeros
        sort zeros → ['' -0 0]
        ",
    );
}
