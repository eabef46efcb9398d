//! Dialogues about lists, hashes and sets.

use super::play;

#[test]
fn lists_are_pushed_and_popped_at_both_ends() {
    play(
        "
        lpushx l a → :0
        rpushx l a → :0
        lpop l → nil
        lpop l 1 → *nil
        lpush l c b a → :3 ⚑ lpush l
        rpush l d e → :5 ⚑ rpush l
        expire l 10 → :1 ⚑ expire l
        lpushx l 1 0 → :7 ⚑ lpush l
        rpushx l f g → :9 ⚑ rpush l
        lpop l → 0 ⚑ lpop l
        rpop l → g ⚑ rpop l
        lpop l 0 → []
        lpop l 2 → [1 a] ⚑ lpop l
        rpop l 2 → [f e] ⚑ rpop l
        lpop l -1 → -ERR value is out of range, must be positive
        lpop l 1 1 → -ERR wrong number of arguments for 'lpop' command
        ttl l → :10
        rpop l 9 → [d c b] ⚑ rpop l, del l
        rpush l a b c d e f g → :7 ⚑ rpush l
        ttl l → :-1
        rpush m x → :1 ⚑ rpush m
        blpop missing l m 0 → [l a] ⚑ lpop l
        brpop m l 0.5 → [m x] ⚑ rpop m, del m
        blpop missing 1 → *nil
        blpop l -1 → -ERR timeout is negative
        blpop l x → -ERR timeout is not a float or out of range
        lmpop 2 missing l right → [l [g]] ⚑ rpop l
        lmpop 1 l left count 2 → [l [b c]] ⚑ lpop l
        blmpop 0 1 l right count 9 → [l [f e d]] ⚑ rpop l, del l
        lmpop 1 l left → *nil
        lmpop 0 l left → -ERR numkeys should be greater than 0
        lmpop 2 l left → -ERR syntax error
        lmpop 1 l up → -ERR syntax error
        lmpop 1 l left count 0 → -ERR count should be greater than 0
        lmpop 1 l left count 1 count 1 → -ERR syntax error
        blmpop -1 1 l left → -ERR timeout is negative
        ",
    );
}

#[test]
fn an_element_moves_between_any_ends() {
    play(
        "
        rpush l a b c d e → :5 ⚑ rpush l
        lmove l m left left → a ⚑ lpush m, lpop l
        lmove l m right left → e ⚑ lpush m, rpop l
        lmove l m left right → b ⚑ rpush m, lpop l
        blmove l m right right 0 → d ⚑ rpush m, rpop l
        lrange m 0 -1 → [e a b d]
        expire l 10 → :1 ⚑ expire l
        rpoplpush l l → c ⚑ lpush l, rpop l
        ttl l → :10
        lmove m m left right → e ⚑ rpush m, lpop m
        rpoplpush m m → e ⚑ lpush m, rpop m
        brpoplpush l m 0 → c ⚑ lpush m, rpop l, del l
        lrange m 0 -1 → [c e a b d]
        lmove l m left left → nil
        lmove m l up left → -ERR syntax error
        blmove m l left left -1 → -ERR timeout is negative
        brpoplpush m l x → -ERR timeout is not a float or out of range
        ",
    );
}

#[test]
fn indexes_of_a_list_count_from_both_ends() {
    play(
        "
        rpush l a b c d e → :5 ⚑ rpush l
        lrange l 1 -2 → [b c d]
        lrange l -99 0 → [a]
        lrange l 4 99 → [e]
        lrange l 5 99 → []
        lrange l 0 -5 → [a]
        lrange l 0 -6 → []
        lrange l 2 1 → []
        lrange l -9223372036854775808 9223372036854775807 → [a b c d e]
        lindex l 4 → e
        lindex l 5 → nil
        lindex l -5 → a
        lindex l -6 → nil
        lindex l x → -ERR value is not an integer or out of range
        lindex missing 0 → nil
        lset l -1 E → +OK ⚑ lset l
        lset l 0 A → +OK ⚑ lset l
        lset l 5 x → -ERR index out of range
        lset l -6 x → -ERR index out of range
        lset missing 0 x → -ERR no such key
        linsert l before A 0 → :6 ⚑ linsert l
        linsert l after E A → :7 ⚑ linsert l
        linsert l after A 1 → :8 ⚑ linsert l
        linsert l before nothing x → :-1
        linsert l beside A x → -ERR syntax error
        linsert missing before a x → :0
        ltrim l 0 -1 → +OK ⚑ ltrim l
        lrange l 0 -1 → [0 A 1 b c d E A]
        ltrim l 2 -3 → +OK ⚑ ltrim l
        lrange l 0 -1 → [1 b c d]
        ltrim missing 0 1 → +OK
        ltrim l 1 0 → +OK ⚑ ltrim l, del l
        ",
    );
}

#[test]
fn equal_elements_are_found_and_removed_from_either_end() {
    play(
        "
        rpush l a b a a c a b a → :8 ⚑ rpush l
        lpos l b → :1
        lpos l x → nil
        lpos l x count 0 → []
        lpos missing x count 1 → []
        lpos l a rank 2 → :2
        lpos l a rank -2 → :5
        lpos l a rank 6 → nil
        lpos l a count 0 → [:0 :2 :3 :5 :7]
        lpos l a rank 2 count 2 → [:2 :3]
        lpos l a rank -1 count 3 → [:7 :5 :3]
        lpos l a count 0 maxlen 3 → [:0 :2]
        lpos l c maxlen 4 → nil
        lpos l c maxlen 0 → :4
        lpos l a rank -1 count 0 maxlen 3 → [:7 :5]
        lpos l a rank 0 → -ERR RANK can't be zero: use 1 to start from the first match, 2 from …
        lpos l a count -1 → -ERR COUNT can't be negative
        lpos l a maxlen -1 → -ERR MAXLEN can't be negative
        lpos l a rank → -ERR syntax error
        lpos l a other 1 → -ERR syntax error
        lrem l 1 b → :1 ⚑ lrem l
        lrem l -2 a → :2 ⚑ lrem l
        lrem l 0 x → :0
        lrange l 0 -1 → [a a a c b]
        lrem l 2 a → :2 ⚑ lrem l
        lrange l 0 -1 → [a c b]
        rpush m a a a → :3 ⚑ rpush m
        lrem m 0 a → :3 ⚑ lrem m, del m
        lrem m 0 a → :0
        ",
    );
}

#[test]
fn a_small_hash_keeps_the_order_of_its_fields() {
    play(
        "
        hset h z 1 a 2 z 3 → :2 ⚑ hset h
        hset h z 3 → :0 ⚑ hset h
        hset h a 1 b → -ERR wrong number of arguments for 'hset' command
        hmset h m 45 a 5 → +OK ⚑ hset h
        hsetnx h a 6 → :0
        hsetnx h b '' → :1 ⚑ hset h
        hgetall h → [z 3 a 5 m 45 b '']
        hdel h z z missing → :1 ⚑ hdel h
        hdel h z → :0
        hset h z 7 → :1 ⚑ hset h
        hkeys h → [a m b z]
        hvals h → [5 45 '' 7]
        hlen h → :4
        hmget h a missing b → [5 nil '']
        hmget missing a → [nil]
        hstrlen h m → :2
        hstrlen h missing → :0
        hexists h b → :1
        hexists h missing → :0
        hscan h 0 count 1 → [0 [a 5 m 45 b '' z 7]]
        hscan h 0 match [am] novalues → [0 [a m]]
        hscan h 0 type hash → -ERR syntax error
        hscan missing 0 → [0 []]
        hincrby h n -3 → :-3 ⚑ hincrby h
        hincrby h a 9223372036854775802 → :9223372036854775807 ⚑ hincrby h
        hincrby h a 1 → -ERR increment or decrement would overflow
        hincrby h b 1 → -ERR hash value is not an integer
        hincrby h a x → -ERR value is not an integer or out of range
        hincrbyfloat h n 0.5 → -2.5 ⚑ hincrbyfloat h
        hincrbyfloat h b 1 → -ERR hash value is not a float
        hincrbyfloat h n x → -ERR value is not a valid float
        hincrbyfloat missing n inf → -ERR value is NaN or Infinity
        exists missing → :0
        hdel h a m b z n → :5 ⚑ hdel h, del h
        ",
    );
}

#[test]
fn the_ttl_of_a_field_obeys_its_conditions() {
    play(
        "
        hexpire h 10 fields 1 a → [:-2]
        httl h fields 1 a → [:-2]
        hpersist h fields 1 a → [:-2]
        hset h a 1 b 2 c 3 → :3 ⚑ hset h
        hexpire h 10 xx fields 1 a → [:0]
        hexpire h 10 gt fields 1 a → [:0]
        hexpire h 10 lt fields 2 a missing → [:1 :-2] ⚑ hexpire h
        hexpire h 20 nx fields 2 a b → [:0 :1] ⚑ hexpire h
        hexpire h 10 gt fields 1 a → [:0]
        hexpire h 20 lt fields 1 b → [:0]
        hpexpire h 10001 gt fields 2 a b → [:1 :0] ⚑ hexpire h
        hpexpire h 19999 lt fields 2 a b → [:0 :1] ⚑ hexpire h
        hpttl h fields 4 a b c missing → [:10001 :19999 :-1 :-2]
        hexpireat h 5030 xx fields 2 a c → [:1 :0] ⚑ hexpire h
        hpexpireat h 5001100 fields 1 b → [:1] ⚑ hexpire h
        httl h fields 2 a b → [:30 :2]
        hexpiretime h fields 3 a b c → [:5030 :5002 :-1]
        hpexpiretime h fields 2 a b → [:5030000 :5001100]
        hpersist h fields 4 a a c missing → [:1 :-1 :-1 :-2] ⚑ hpersist h
        hpersist h fields 1 a → [:-1]
        hexpire h -1 fields 1 a → -ERR invalid expire time, must be >= 0
        hpexpireat h 70368744177664 fields 1 a → -ERR invalid expire time in 'hpexpireat' command
        hpexpireat h 70368744177663 fields 1 a → [:1] ⚑ hexpire h
        hexpire h 1 fields 0 a → -ERR Parameter `numFields` should be greater than 0
        hexpire h 1 fields 2 a → -ERR The `numfields` parameter must match the number of arguments
        hexpire h 1 fields 1 a b → -ERR The `numfields` parameter must match the number of arguments
        hexpire h 1 nx xx fields 1 a → -ERR Mandatory argument FIELDS is missing or not at the right position
        httl h fields 0 a → -ERR Number of fields must be a positive integer
        hpersist h field 1 a → -ERR Mandatory argument FIELDS is missing or not at the right position
        hexpire h 0 gt fields 1 a → [:0]
        hexpire h 0 fields 2 a a → [:2 :-2] ⚑ hdel h
        hpexpireat h 5000000 fields 2 b c → [:2 :2] ⚑ hdel h, del h
        ",
    );
}

#[test]
fn each_write_keeps_or_clears_the_ttl_of_a_field() {
    play(
        "
        hset h a 1 b 2 c 3 d 4 e 5 → :5 ⚑ hset h
        hexpire h 10 fields 5 a b c d e → [:1 :1 :1 :1 :1] ⚑ hexpire h
        hset h a 1 → :0 ⚑ hset h
        hincrby h b 1 → :3 ⚑ hincrby h
        hincrbyfloat h c 1 → 4 ⚑ hincrbyfloat h
        hsetnx h d 1 → :0
        hdel h e → :1 ⚑ hdel h
        hset h e 5 → :1 ⚑ hset h
        copy h i → :1 ⚑ copy_to i
        rename i j → +OK ⚑ rename_from i, rename_to j
        httl j fields 5 a b c d e → [:-1 :10 :10 :10 :-1]
        ttl j → :-1
        ",
    );
}

#[test]
fn hgetex_hsetex_and_hgetdel_are_those_of_redis_8() {
    play(
        "
        hsetex h fxx fields 1 a 1 → :0
        exists h → :0
        hsetex h fnx ex 10 fields 2 a 1 b 2 → :1 ⚑ hset h, hexpire h
        hsetex h fnx ex 20 fields 2 c 3 a 4 → :0
        hsetex h fxx fields 2 a 4 c 3 → :0
        hsetex h fxx keepttl fields 1 a 5 → :1 ⚑ hset h
        hsetex h fields 2 b 6 c 7 → :1 ⚑ hset h
        hpttl h fields 3 a b c → [:10000 :-1 :-1]
        hsetex h fields 1 c 8 pxat 5000007 → :1 ⚑ hset h, hexpire h
        hgetex h px 50 fields 2 b missing → [6 nil] ⚑ hexpire h
        hgetex h fields 1 b → [6]
        hpttl h fields 3 a b c → [:10000 :50 :7]
        hgetex h exat 5002 fields 1 a → [5] ⚑ hexpire h
        hgetex h persist fields 1 b → [6] ⚑ hpersist h
        hgetex h persist fields 1 b → [6]
        hpttl h fields 2 a b → [:2000 :-1]
        hsetex h fxx fnx fields 1 a 1 → -ERR Only one of FXX or FNX arguments can be specified
        hsetex h ex 1 keepttl fields 1 a 1 → -ERR Only one of EX, PX, EXAT, PXAT or KEEPTTL arguments can be …
        hsetex h persist fields 1 a 1 → -ERR unknown argument: persist
        hsetex h fields 2 a 1 b → -ERR wrong number of arguments
        hsetex h fields 0 a 1 → -ERR invalid number of fields
        hsetex h fields 1 a 1 fields 1 b 2 → -ERR FIELDS keyword specified multiple times
        hsetex h fields 1 a 1 ex → -ERR missing expire time
        hsetex h ex -1 fields 1 a 1 → -ERR invalid expire time, must be >= 0
        hgetex h persist px 1 fields 1 a → -ERR Only one of EX, PX, EXAT, PXAT or PERSIST arguments can be …
        hgetex h fxx fields 1 a → -ERR unknown argument: fxx
        hgetdel h fields 2 a → -ERR The `numfields` parameter must match the number of arguments
        hgetdel h fields 3 a a missing → [5 nil nil] ⚑ hdel h
        hgetdel h fields 1 a → [nil]
        hgetex h px 0 fields 2 b b → [6 nil] ⚑ hdel h
        hsetex h exat 1 fields 1 c 9 → :1 ⚑ hset h, hdel h, del h
        hgetex h ex 1 fields 1 a → [nil]
        hgetdel h fields 1 a → [nil]
        ",
    );
}

#[test]
fn members_are_added_moved_and_popped() {
    play(
        "
        sadd s 10 -3 2 2 → :3 ⚑ sadd s
        sadd s 2 → :0
        smembers s → [-3 2 10]
        scard s → :3
        sismember s 2 → :1
        smismember s 10 1 → [:1 :0]
        smismember missing 1 → [:0]
        sscan s 0 count 1 → [0 [-3 2 10]]
        sscan s 0 match 1* → [0 [10]]
        sscan s 0 novalues → -ERR syntax error
        smove s s 2 → :1
        smove s s 1 → :0
        smove s t 1 → :0
        smove s t 2 → :1 ⚑ srem s, sadd t
        sadd t 10 → :1 ⚑ sadd t
        smove s t 10 → :1 ⚑ srem s
        smove s t -3 → :1 ⚑ srem s, del s, sadd t
        srem t 1 → :0
        srem t 2 2 1 → :1 ⚑ srem t
        spop t 0 → []
        spop t -1 → -ERR value is out of range, must be positive
        spop t 1 1 → -ERR syntax error
        spop t 2 → [-3 10] ⚑ spop t, del t
        spop t → nil
        spop t 1 → []
        sadd t 5 → :1 ⚑ sadd t
        spop t → 5 ⚑ spop t, del t
        sadd t 5 → :1 ⚑ sadd t
        srem t 5 → :1 ⚑ srem t, del t
        ",
    );
}

#[test]
fn random_members_repeat_only_for_a_negative_count() {
    play(
        "
        sadd s 1 → :1 ⚑ sadd s
        hset h f v → :1 ⚑ hset h
        zadd z 2 m → :1 ⚑ zadd z
        srandmember s → 1
        srandmember s 0 → []
        srandmember s 3 → [1]
        srandmember s -3 → [1 1 1]
        srandmember s 1 withvalues → -ERR syntax error
        srandmember s -9223372036854775808 → -ERR value is out of range, value must between -9223372036854775807 and …
        srandmember missing → nil
        srandmember missing -1 → []
        hrandfield h → f
        hrandfield h 2 withvalues → [f v]
        hrandfield h -2 withvalues → [f v f v]
        hrandfield h 1 withscores → -ERR syntax error
        hrandfield h 4611686018427387903 withvalues → [f v]
        hrandfield h 4611686018427387904 withvalues → -ERR value is out of range
        zrandmember z -2 → [m m]
        zrandmember z 1 withscores → [m 2]
        events
        sadd s 2 3 4 5 6 7 8 9 → :8
        lua return redis.call('sadd', 'drawn', unpack(redis.call('srandmember', 's', 8))) → :8
        lua return redis.call('sadd', 'all', unpack(redis.call('srandmember', 's', -500))) → :9
        lua return redis.call('sadd', 'popped', unpack(redis.call('spop', 's', 7))) → :7
        scard s → :2
        sinter s popped → []
        hello 3
        hrandfield h -2 withvalues → [[f v] [f v]]
        zrandmember z 1 withscores → [[m ,2]]
        hgetall h → %[f v]
        smembers missing → ~[]
        spop missing 1 → ~[]
        sunion missing → ~[]
        ",
    );
}

#[test]
fn sets_are_combined() {
    play(
        "
        sadd a 1 2 3 4 → :4 ⚑ sadd a
        sadd b 3 4 5 → :3 ⚑ sadd b
        sadd c 4 1 → :2 ⚑ sadd c
        sinter a b → [3 4]
        sinter a b c → [4]
        sinter a missing → []
        sunion c b missing → [1 3 4 5]
        sdiff a b → [1 2]
        sdiff a missing b c → [2]
        sdiff a a → []
        sdiff missing a → []
        sintercard 2 a b → :2
        sintercard 1 a limit 3 → :3
        sintercard 1 a limit 0 → :4
        sintercard 1 a limit -1 → -ERR LIMIT can't be negative
        sintercard 1 a limit → -ERR syntax error
        sintercard 0 a → -ERR numkeys should be greater than 0
        sintercard 2 a → -ERR Number of keys can't be greater than number of args
        set d old ex 10 → +OK ⚑ set d, expire d
        sunionstore d b c → :4 ⚑ sunionstore d
        ttl d → :-1
        sinterstore d d a → :3 ⚑ sinterstore d
        sdiffstore d d b → :1 ⚑ sdiffstore d
        smembers d → [1]
        sdiffstore d d a → :0 ⚑ del d
        sinterstore d a missing → :0
        ",
    );
}
