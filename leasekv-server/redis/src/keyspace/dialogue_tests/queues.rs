//! The commands and options of Redis 8.2 to 8.8 for streams. The replies are those of Redis 8.8.

use super::{ask, play};
use crate::Protocol;
use crate::keyspace::Keyspace;

/// The group `g` has delivered the entries 1 to 3 to `ann`, and `h` the first to `bob`.
const QUEUE: &str = "
    events E
    lua for id = 1, 4 do redis.call('xadd', 's', id, 'f', 'v') end → nil
    xgroup create s g 0 → +OK
    xgroup create s h 0 → +OK
    xreadgroup group g ann count 3 streams s > → [[s [[1-0 [f v]] [2-0 [f v]] [3-0 [f v]]]]]
    xreadgroup group h bob count 1 streams s > → [[s [[1-0 [f v]]]]]
    events AE
";

fn play_with_queue(dialogue: &str) {
    play(&(QUEUE.to_owned() + dialogue));
}

#[test]
fn a_deletion_keeps_removes_or_respects_references() {
    play_with_queue(
        "
        xackdel s g acked ids 4 1 2 2 4 → [:2 :2 :-1 :-1]
        xackdel s h acked ids 1 1 → [:1] ⚑ xdel s
        xdelex s acked ids 3 1 2 9 → [:-1 :2 :2]
        xdelex s ids 2 3 3 → [:1 :-1] ⚑ xdel s
        xpending s g → [:1 3-0 3-0 [[ann 1]]]
        xdelex s delref ids 1 3 → [:-1]
        xpending s g → [:0 nil nil *nil]
        xackdel s none ids 1 x → [:-1]
        xdelex s acked delref ids 1 2 → -ERR syntax error
        xdelex s ids 2 2 → -ERR The `numids` parameter must match the number of arguments
        ",
    );
}

#[test]
fn trimming_passes_the_entries_that_must_stay() {
    play_with_queue(
        "
        xtrim s maxlen 0 acked → :0
        xgroup destroy s h → :1 ⚑ xgroup-destroy s
        xack s g 2 → :1
        xadd s acked maxlen 1 5 f v → 5-0 ⚑ xadd s, xtrim s
        xrange s - 3 → [[1-0 [f v]] [3-0 [f v]]]
        xtrim s minid ~ 2 delref → :1 ⚑ xtrim s
        xtrim s minid 4 keepref → :1 ⚑ xtrim s
        xpending s g → [:1 3-0 3-0 [[ann 1]]]
        ",
    );
}

#[test]
fn trimming_ends_at_the_blocks_of_redis() {
    play(
        "
        events E
        lua for id = 1, 350 do redis.call('xadd', 's', id, 'f', 'v') end → nil
        xgroup create s g 0 → +OK
        lua return #redis.call('xreadgroup', 'group', 'g', 'ann', 'count', 100, 'streams', 's', '>')[1][2] → :100
        xgroup setid s g $ → +OK
        xtrim s maxlen 300 acked → :0
        xtrim s maxlen ~ 340 limit 50 delref → :0
        xtrim s maxlen ~ 0 limit 150 acked → :100
        xtrim s maxlen ~ 220 delref → :30
        xpending s g → [:70 31-0 100-0 [[ann 70]]]
        ",
    );
}

#[test]
fn trimming_passes_many_blocks_and_those_of_large_entries() {
    play(
        "
        events E
        lua for id = 1, 900 do redis.call('xadd', 's', id, 'f', 'v') end → nil
        xgroup create s g $ → +OK
        xgroup create s h $ → +OK
        xclaim s g ann 0 1 250 800 force justid → [1-0 250-0 800-0]
        xclaim s h bob 0 250 251 force justid → [250-0 251-0]
        xtrim s maxlen ~ 0 limit 350 acked → :297
        xtrim s maxlen 150 acked → :453
        xrange s - 757 → [[1-0 [f v]] [250-0 [f v]] [251-0 [f v]] [754-0 [f v]] [755-0 [f v]] [756-0 [f v]] [757-0 [f v]]]
        lua for id = 1, 200 do redis.call('xadd', 'large', id, 'f', ('v'):rep(1000)) end → nil
        xgroup create large g 0 → +OK
        lua return #redis.call('xreadgroup', 'group', 'g', 'ann', 'count', 100, 'streams', 'large', '>')[1][2] → :100
        xgroup setid large g $ → +OK
        xtrim large maxlen 199 acked → :0
        xtrim large maxlen 150 acked → :50
        ",
    );
}

#[test]
fn a_released_entry_has_no_consumer_and_is_claimed_first() {
    play_with_queue(
        "
        sleep 50
        xnack s g fail ids 3 3 3 4 → :2
        xnack s g silent ids 1 4 force → :1
        xnack s g fatal ids 1 2 → :1
        xpending s g → [:4 1-0 4-0 [[ann 1]]]
        xpending s g idle 51 - + 9 → [[2-0 '' :-1 :9223372036854775807] [3-0 '' :-1 :1] [4-0 '' :-1 :0]]
        xpending s g - + 9 '' → []
        xinfo stream s full count 2 → [length :4 radix-tree-keys :1 radix-tree-nodes :2 last-generated-id 4-0 max-deleted-entry-id 0-0 entries-added :4 recorded-first-entry-id 1-0 entries [[1-0 [f v]] [2-0 [f v]]] groups [[name g last-delivered-id 3-0 entries-read :3 lag :1 pel-count :4 nacked-count :3 pending [[1-0 ann :5000000 :1] [2-0 '' :0 :9223372036854775807]] …
        xreadgroup group g ann claim 50 count 4 streams s > → [[s [[3-0 [f v] :5000050 :1] [4-0 [f v] :5000050 :0] [2-0 [f v] :5000050 :9223372036854775807] [1-0 [f v] :50 :1]]]]
        xnack s g fail retrycount 7 ids 2 1 2 → :2
        xclaim s g ann 99999999 1 justid → [1-0]
        xautoclaim s g ann 99999999 0 → [0-0 [[2-0 [f v]]] []]
        xpending s g - 2 9 → [[1-0 ann :0 :7] [2-0 ann :0 :8]]
        ",
    );
}

#[test]
fn claim_takes_idle_entries_in_the_order_of_their_deliveries_and_then_new_ones() {
    play_with_queue(
        "
        sleep 10
        xclaim s g ann 0 3 1 justid → [3-0 1-0]
        xreadgroup group g cay claim 11 streams s > → [[s [[4-0 [f v] :0 :0]]]] ⚑ xgroup-createconsumer s
        xreadgroup group g cay claim 11 streams s > → *nil
        sleep 1
        xreadgroup group g cay claim 11 noack streams s > → [[s [[2-0 [f v] :11 :1]]]]
        xdel s 2 → :1 ⚑ xdel s
        xreadgroup group g cay claim 0 streams s 0 → [[s [[2-0 *nil] [4-0 [f v]]]]]
        hello 3
        xreadgroup group g cay claim 0 streams s > → %[s [[3-0 [f v] :1 :1] [1-0 [f v] :1 :1] [4-0 [f v] :0 :2]]]
        ",
    );
}

#[test]
fn entries_that_a_group_reads_again_are_claimed_after_earlier_deliveries() {
    play_with_queue(
        "
        xgroup setid s g 0 → +OK ⚑ xgroup-setid s
        xreadgroup group g ann count 1 streams s > → [[s [[1-0 [f v]]]]]
        xreadgroup group g ann claim 0 count 3 streams s > → [[s [[2-0 [f v] :0 :1] [3-0 [f v] :0 :1] [1-0 [f v] :0 :1]]]]
        ",
    );
}

#[test]
fn before_log_version_9_the_options_keep_their_errors() {
    let mut keyspace = Keyspace::new(1);
    let mut clock = keyspace.clock();
    clock.upgrade_to(8);
    keyspace.set_clock(clock);
    ask(&mut keyspace, Protocol::Resp2, "xgroup create s g 0 mkstream");
    let (invalid_id, syntax) = ("-ERR Invalid stream ID specified as stream command argument", "-ERR syntax error");
    for (request, error) in [
        ("xadd s keepref 1 f v", invalid_id),
        ("xadd s maxlen ~ 1 acked 1 f v", invalid_id),
        ("xtrim s maxlen 0 delref", syntax),
        ("xreadgroup group g ann claim 0 streams s >", syntax),
        ("xreadgroup group g ann claim x streams s >", syntax),
        ("once t xtrim s acked maxlen 0", syntax),
        ("lua return redis.pcall('xread', 'claim', 0, 'streams', 's', 0)", syntax),
    ] {
        assert_eq!(ask(&mut keyspace, Protocol::Resp2, request), error, "{request}");
    }
}
