//! Dialogues about sorted sets.

use super::play;

#[test]
fn zadd_obeys_its_conditions() {
    play(
        "
        zadd z xx 1 a → :0
        zadd z xx incr 1 a → nil
        exists z → :0
        zadd z 1 a 2 b 3 a → :2 ⚑ zadd z
        zadd z 3 a → :0
        zadd z 4 a → :0 ⚑ zadd z
        zadd z ch 4 a 3 b 1 c → :2 ⚑ zadd z
        zadd z nx ch 9 a 5 d → :1 ⚑ zadd z
        zadd z xx ch 5 a 1 e → :1 ⚑ zadd z
        zadd z gt ch 5 a 2 b 2 c 0 e → :2 ⚑ zadd z
        zadd z lt ch 5 a 2 b 3 c → :1 ⚑ zadd z
        zrange z 0 -1 withscores → [e 0 b 2 c 2 a 5 d 5]
        zadd z incr 1.5 a → 6.5 ⚑ zincr z
        zadd z incr 0 a → 6.5
        zadd z incr nx 1 a → nil
        zadd z incr gt 0 a → nil
        zadd z incr gt 1 a → 7.5 ⚑ zincr z
        zadd z incr lt 0 a → nil
        zadd z incr lt -1 a → 6.5 ⚑ zincr z
        zincrby z -2 new → -2 ⚑ zincr z
        zincrby z +inf a → inf ⚑ zincr z
        zincrby z -inf a → -ERR resulting score is not a number (NaN)
        zscore z a → inf
        zadd z nx xx 1 a → -ERR XX and NX options at the same time are not compatible
        zadd z nx gt 1 a → -ERR GT, LT, and/or NX options at the same time are not compatible
        zadd z nx lt 1 a → -ERR GT, LT, and/or NX options at the same time are not compatible
        zadd z gt lt 1 a → -ERR GT, LT, and/or NX options at the same time are not compatible
        zadd z incr 1 a 2 b → -ERR INCR option supports a single increment-element pair
        zadd z 1 f nan g → -ERR value is not a valid float
        zadd z 1e999 f → -ERR value is not a valid float
        zadd z 1 f 2 → -ERR syntax error
        zadd z nx ch → -ERR syntax error
        zmscore z b f → [2 nil]
        zcard z → :6
        zrem z f → :0
        zrem z a a b f → :2 ⚑ zrem z
        zrem z c d e new → :4 ⚑ zrem z, del z
        ",
    );
}

#[test]
fn scores_have_the_text_of_redis_7_4() {
    play(
        "
        zadd z 0.1 a 1e18 b -inf c 1e-5 d 123456789012345 e -2.5e0 f 1e17 g 9007199254740993 h → :8 ⚑ zadd z
        zrange z 0 -1 withscores → [c -inf f -2.5 d 0.00001 a 0.1 e 123456789012345 h 9007199254740992 g 100000000000000000 b 1000000000000000000]
        ",
    );
}

#[test]
fn ranks_follow_scores_and_then_names() {
    play(
        "
        zadd z 2 c 1 d 2 b 3 a → :4 ⚑ zadd z
        zrank z b → :1
        zrevrank z b → :2
        zrank z a withscore → [:3 3]
        zrevrank z a withscore → [:0 3]
        zrank z x → nil
        zrank z x withscore → *nil
        zrank z a withscores → -ERR syntax error
        zrevrank z a withscore 1 → -ERR wrong number of arguments for 'zrevrank' command
        zrange z 1 -2 → [b c]
        zrange z -99 0 → [d]
        zrange z 4 9 → []
        zrange z 0 1 rev → [a c]
        zrevrange z -1 99 withscores → [d 1]
        zrange z 0 -1 limit 0 1 → -ERR syntax error, LIMIT is only supported in combination with either …
        zrange z 0 -1 rev rev → -ERR syntax error
        zrevrange z 0 -1 byscore → -ERR syntax error
        zrange z 0 x → -ERR value is not an integer or out of range
        zscan z 0 count 1 → [0 [d 1 b 2 c 2 a 3]]
        zscan z 0 match a → [0 [a 3]]
        zremrangebyrank z 2 1 → :0
        zremrangebyrank z 1 -2 → :2 ⚑ zremrangebyrank z
        zrange z 0 -1 → [d a]
        zremrangebyrank z 0 -1 → :2 ⚑ zremrangebyrank z, del z
        ",
    );
}

#[test]
fn ranges_of_scores_have_inclusive_and_exclusive_bounds() {
    play(
        "
        zadd z -inf min 1 a 2 b 2 c 3 d inf max → :6 ⚑ zadd z
        zrangebyscore z 1 2 → [a b c]
        zrangebyscore z (1 (3 withscores → [b 2 c 2]
        zrangebyscore z (-inf (+inf → [a b c d]
        zrangebyscore z (2 2 → []
        zrangebyscore z 3 1 → []
        zrangebyscore z 1 3 limit 1 2 → [b c]
        zrangebyscore z 1 3 limit 2 -1 → [c d]
        zrangebyscore z 1 3 limit -1 2 → []
        zrangebyscore z 1 3 limit 0 0 → []
        zrangebyscore z 1 3 limit 4 1 → []
        zrangebyscore z 1 3 limit 1 → -ERR syntax error
        zrangebyscore z 1 3 rev → -ERR syntax error
        zrangebyscore z 1 x → -ERR min or max is not a float
        zrevrangebyscore z 3 (1 → [d c b]
        zrevrangebyscore z 3 1 limit 1 2 → [c b]
        zrevrangebyscore z 1 3 → []
        zrange z (3 1 byscore rev limit 0 2 → [c b]
        zrange z 1 3 byscore bylex → -ERR syntax error
        zcount z -inf inf → :6
        zcount z 2 2 → :2
        zcount z '' 1 → :1
        zcount z 3 1 → :0
        zcount missing 1 2 → :0
        zremrangebyscore z 4 5 → :0
        zremrangebyscore z (1 2 → :2 ⚑ zremrangebyscore z
        zrange z 0 -1 → [min a d max]
        zremrangebyscore z -inf inf → :4 ⚑ zremrangebyscore z, del z
        ",
    );
}

#[test]
fn ranges_of_names_have_inclusive_and_exclusive_bounds() {
    play(
        "
        zadd z 0 a 0 b 0 bb 0 c 0 d → :5 ⚑ zadd z
        zrangebylex z [b [c → [b bb c]
        zrangebylex z (b (c → [bb]
        zrangebylex z - (b → [a]
        zrangebylex z + - → []
        zrangebylex z [ + limit 3 9 → [c d]
        zrangebylex z b c → -ERR min or max not valid string range item
        zrangebylex z -a + → -ERR min or max not valid string range item
        zrevrangebylex z [c (a limit 1 2 → [bb b]
        zrange z + [c bylex rev → [d c]
        zrange z - + bylex withscores → -ERR syntax error, WITHSCORES not supported in combination with BYLEX
        zrange z - + bylex byscore → -ERR syntax error
        zlexcount z - + → :5
        zlexcount z [bb [bb → :1
        set d old ex 10 → +OK ⚑ set d, expire d
        zrangestore d z [c - bylex rev limit 0 2 → :2 ⚑ zrangestore d
        zrange d 0 -1 withscores → [bb 0 c 0]
        ttl d → :-1
        zrangestore d d 0 0 → :1 ⚑ zrangestore d
        zrangestore d z 0 -1 withscores → -ERR syntax error
        zrangestore d z 1 2 byscore → :0 ⚑ del d
        zrangestore d missing 0 -1 → :0
        zremrangebylex z (a [c → :3 ⚑ zremrangebylex z
        zremrangebylex z - + → :2 ⚑ zremrangebylex z, del z
        ",
    );
}

#[test]
fn the_lowest_and_highest_members_are_popped() {
    play(
        "
        zadd z 1 a 2 b 3 c 4 d 5 e 6 f 7 g 8 h 9 i 10 j 11 k → :11 ⚑ zadd z
        zpopmin z → [a 1] ⚑ zpopmin z
        zpopmax z → [k 11] ⚑ zpopmax z
        zpopmax z 2 → [j 10 i 9] ⚑ zpopmax z
        zpopmin z 0 → []
        zpopmin z -1 → -ERR value is out of range, must be positive
        zpopmin z 1 1 → -ERR syntax error
        bzpopmin missing z 0 → [z b 2] ⚑ zpopmin z
        bzpopmax z 0 → [z h 8] ⚑ zpopmax z
        bzpopmax z -1 → -ERR timeout is negative
        zmpop 2 missing z min → [z [[c 3]]] ⚑ zpopmin z
        zmpop 1 z max count 2 → [z [[g 7] [f 6]]] ⚑ zpopmax z
        zmpop 1 z left → -ERR syntax error
        bzmpop 0 1 z min count 9 → [z [[d 4] [e 5]]] ⚑ zpopmin z, del z
        zpopmin z → []
        zmpop 1 z min → *nil
        bzpopmin z 1 → *nil
        ",
    );
}

#[test]
fn scores_are_doubles_and_come_in_pairs_in_resp3() {
    play(
        "
        hello 3
        zadd z 1 a 2 b 3 c 4 d 5 e → :5 ⚑ zadd z
        zscore z a → ,1
        zmscore z a x → [,1 nil]
        zincrby z 0.5 a → ,1.5 ⚑ zincr z
        zrank z a withscore → [:0 ,1.5]
        zrange z 0 1 withscores → [[a ,1.5] [b ,2]]
        zinter 1 z withscores → [[a ,1.5] [b ,2] [c ,3] [d ,4] [e ,5]]
        zscan z 0 match a → [0 [a 1.5]]
        zpopmin z → [a ,1.5] ⚑ zpopmin z
        zpopmin z 1 → [[b ,2]] ⚑ zpopmin z
        bzpopmin z 0 → [z c ,3] ⚑ zpopmin z
        zmpop 1 z min → [z [[d ,4]]] ⚑ zpopmin z
        ",
    );
}

#[test]
fn sorted_sets_are_combined_with_weights() {
    play(
        "
        zadd a 1 x 2 y 3 z → :3 ⚑ zadd a
        zadd b 10 y 1 z → :2 ⚑ zadd b
        sadd s z w → :2 ⚑ sadd s
        zunion 2 a b withscores → [x 1 z 4 y 12]
        zunion 3 a b s weights 2 -1 5 withscores → [y -6 x 2 w 5 z 10]
        zunion 3 a missing b aggregate min withscores → [x 1 z 1 y 2]
        zunion 2 a b aggregate max withscores → [x 1 z 3 y 10]
        zinter 2 a b → [z y]
        zinter 2 a b weights 2 3 aggregate sum withscores → [z 9 y 34]
        zinter 2 a b aggregate min withscores → [z 1 y 2]
        zinter 3 a b s weights 1 1 7 aggregate max withscores → [z 7]
        zinter 2 a a withscores → [x 2 y 4 z 6]
        zinter 2 a missing → []
        zdiff 2 a s withscores → [x 1 y 2]
        zdiff 3 a b s → [x]
        zdiff 2 s b withscores → [w 1]
        zintercard 2 a b → :2
        zintercard 2 a b limit 1 → :1
        zintercard 2 a b limit 0 → :2
        zadd high inf x → :1 ⚑ zadd high
        zadd low -inf x → :1 ⚑ zadd low
        zunion 2 high low withscores → [x 0]
        zinter 2 high low withscores → [x 0]
        zunion 1 high weights 0 withscores → [x 0]
        zunion 0 a → -ERR at least 1 input key is needed for 'zunion' command
        zunion 3 a b → -ERR syntax error
        zunion 2 a b weights 1 → -ERR syntax error
        zunion 2 a b weights 1 x → -ERR weight value is not a float
        zunion 1 a aggregate avg → -ERR syntax error
        zunion 1 a limit 1 → -ERR syntax error
        zdiff 1 a weights 1 → -ERR syntax error
        zdiff 1 a aggregate min → -ERR syntax error
        zintercard 1 a withscores → -ERR syntax error
        zintercard 1 a weights 1 → -ERR syntax error
        zintercard 1 a limit -1 → -ERR LIMIT can't be negative
        zunionstore d 1 a withscores → -ERR syntax error
        zinterstore d 0 a → -ERR at least 1 input key is needed for 'zinterstore' command
        set d old ex 10 → +OK ⚑ set d, expire d
        zunionstore d 2 a b → :3 ⚑ zunionstore d
        ttl d → :-1
        zinterstore d 2 d b weights 1 2 → :2 ⚑ zinterstore d
        zrange d 0 -1 withscores → [z 6 y 32]
        zdiffstore d 2 d s → :1 ⚑ zdiffstore d
        zdiffstore d 2 d a → :0 ⚑ del d
        zinterstore d 1 missing → :0
        ",
    );
}

#[test]
fn a_large_union_adds_each_score_once() {
    play(
        "
        events
        lua for i = 1, 600 do redis.call('zadd', 'a', i, i) end → nil
        zunionstore d 3 a a a weights 1 2 4 → :600
        zrange d 0 1 withscores → [1 7 2 14]
        zrange d -1 -1 withscores → [600 4200]
        zremrangebyrank d 100 499 → :400
        zrank d 501 → :100
        zrangebyscore d (693 3507 → [100 501]
        ",
    );
}
