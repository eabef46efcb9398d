//! Dialogues about streams and their consumer groups.

use super::play;

#[test]
fn xadd_takes_only_rising_ids() {
    play(
        "
        xadd s 0-0 f v → -ERR The ID specified in XADD must be greater than 0-0
        xadd s 0-* f v → 0-1 ⚑ xadd s
        xadd s 0-* f v → 0-2 ⚑ xadd s
        xadd s 5 f v → 5-0 ⚑ xadd s
        xadd s 5-0 f v → -ERR The ID specified in XADD is equal or smaller than the target …
        xadd s 5-1 f v → 5-1 ⚑ xadd s
        xadd s 5-* f v → 5-2 ⚑ xadd s
        xadd s 4-* f v → -ERR The ID specified in XADD is equal or smaller than the target …
        xadd s 6-* f v → 6-0 ⚑ xadd s
        xadd s 7-18446744073709551615 f v → 7-18446744073709551615 ⚑ xadd s
        xadd s 7-* f v → -ERR The ID specified in XADD is equal or smaller than the target …
        xadd s * f v → 5000000-0 ⚑ xadd s
        xadd s * f v → 5000000-1 ⚑ xadd s
        sleep 3
        xadd s * f v → 5000003-0 ⚑ xadd s
        xadd s 9000000-18446744073709551615 f v → 9000000-18446744073709551615 ⚑ xadd s
        xadd s * f v → 9000001-0 ⚑ xadd s
        xadd s 18446744073709551615-18446744073709551615 f v → 18446744073709551615-18446744073709551615 ⚑ xadd s
        xadd s * f v → -ERR The stream has exhausted the last possible ID, unable to add more …
        xlen s → :13
        xadd t 1-x f v → -ERR Invalid stream ID specified as stream command argument
        xadd t -1 f v → -ERR Invalid stream ID specified as stream command argument
        xadd t 18446744073709551616 f v → -ERR Invalid stream ID specified as stream command argument
        xadd t 1 f v g → -ERR wrong number of arguments for 'xadd' command
        xadd t maxlen 1 1 → -ERR wrong number of arguments for 'xadd' command
        xadd t nomkstream 1 f v → nil
        exists t → :0
        xadd t 1 f v f w → 1-0 ⚑ xadd t
        xadd t nomkstream 2 g v → 2-0 ⚑ xadd t
        xrange t - + → [[1-0 [f v f w]] [2-0 [g v]]]
        ",
    );
}

#[test]
fn xrange_has_inclusive_and_exclusive_bounds() {
    play(
        "
        xadd s 1-0 f a → 1-0 ⚑ xadd s
        xadd s 1-1 f b → 1-1 ⚑ xadd s
        xadd s 2-0 f c → 2-0 ⚑ xadd s
        xadd s 2-5 g d → 2-5 ⚑ xadd s
        xrange s 1 1 → [[1-0 [f a]] [1-1 [f b]]]
        xrange s 1-1 2-0 → [[1-1 [f b]] [2-0 [f c]]]
        xrange s (1-0 (2-5 → [[1-1 [f b]] [2-0 [f c]]]
        xrange s (1 (2 → [[1-1 [f b]] [2-0 [f c]] [2-5 [g d]]]
        xrange s 2 1 → []
        xrange s + - → []
        xrange s - + count 1 → [[1-0 [f a]]]
        xrange s - + count 0 → *nil
        xrange s - + count -1 → *nil
        xrange s - + count 3 count 1 → [[1-0 [f a]]]
        xrange s - + count → -ERR syntax error
        xrange s - + limit 1 → -ERR syntax error
        xrange s (- + → -ERR Invalid stream ID specified as stream command argument
        xrange s - (0-0 → -ERR invalid end ID for the interval
        xrange s (18446744073709551615-18446744073709551615 + → -ERR invalid start ID for the interval
        xrevrange s + - count 2 → [[2-5 [g d]] [2-0 [f c]]]
        xrevrange s 1 1 → [[1-1 [f b]] [1-0 [f a]]]
        xrevrange s (2-0 (1-0 → [[1-1 [f b]]]
        xrevrange s - + → []
        xrange missing - + → []
        ",
    );
}

#[test]
fn trimming_and_deleting_keep_the_stream_and_its_last_id() {
    play(
        "
        xadd s 1 f v → 1-0 ⚑ xadd s
        xadd s 2 f v → 2-0 ⚑ xadd s
        xadd s maxlen 3 3 f v → 3-0 ⚑ xadd s
        xadd s maxlen = 3 4 f v → 4-0 ⚑ xadd s, xtrim s
        xadd s minid 3 5 f v → 5-0 ⚑ xadd s, xtrim s
        expire s 100 → :1 ⚑ expire s
        xtrim s minid 3 → :0
        xtrim s minid 3-1 → :1 ⚑ xtrim s
        xtrim s maxlen 2 → :0
        xtrim s maxlen 1 → :1 ⚑ xtrim s
        xadd s minid 7 6 f v → 6-0 ⚑ xadd s, xtrim s
        xadd s maxlen 0 7 f v → 7-0 ⚑ xadd s, xtrim s
        xlen s → :0
        ttl s → :100
        xadd s 7 f v → -ERR The ID specified in XADD is equal or smaller than the target …
        xadd s 8 f v → 8-0 ⚑ xadd s
        xadd s 9 f v → 9-0 ⚑ xadd s
        xadd s 10 f v → 10-0 ⚑ xadd s
        xdel s 9 x → -ERR Invalid stream ID specified as stream command argument
        xdel s 9 9 8 11 → :2 ⚑ xdel s
        xdel s 9 → :0
        xinfo stream s → [length :1 radix-tree-keys :1 radix-tree-nodes :2 last-generated-id 10-0 max-deleted-entry-id 9-0 entries-added :10 recorded-first-entry-id 10-0 groups :0 first-entry [10-0 [f v]] last-entry [10-0 [f v]]]
        xdel s 10 → :1 ⚑ xdel s
        xinfo stream s → [length :0 radix-tree-keys :0 radix-tree-nodes :1 last-generated-id 10-0 max-deleted-entry-id 10-0 entries-added :10 recorded-first-entry-id 0-0 groups :0 first-entry nil last-entry nil]
        xdel missing 1 → :0
        xtrim missing maxlen 0 → :0
        exists missing → :0
        xtrim s maxlen -1 → -ERR The MAXLEN argument must be >= 0.
        xtrim s maxlen 1 minid 1 → -ERR syntax error, MAXLEN and MINID options at the same time are not …
        xtrim s maxlen 1 limit 1 → -ERR syntax error, LIMIT cannot be used without the special ~ option
        xtrim s maxlen = 1 limit 0 → -ERR syntax error, LIMIT cannot be used without the special ~ option
        xtrim s maxlen ~ 1 limit -1 → -ERR The LIMIT argument must be >= 0.
        xtrim s limit 1 → -ERR syntax error, LIMIT cannot be used without specifying a trimming …
        xtrim s limit 0 → -ERR syntax error, XTRIM must be called with a trimming strategy
        xtrim s maxlen 1 nomkstream → -ERR syntax error
        xtrim s maxlen ~ → -ERR value is not an integer or out of range
        xtrim s minid x → -ERR Invalid stream ID specified as stream command argument
        ",
    );
}

#[test]
fn approximate_trimming_removes_whole_blocks() {
    play(
        "
        events
        lua for i = 1, 450 do redis.call('xadd', 's', i, 'f', 'v') end → nil
        xtrim s maxlen ~ 351 → :0
        xtrim s maxlen ~ 350 → :100
        xtrim s minid ~ 200 → :0
        xtrim s minid ~ 201 → :100
        xtrim s maxlen ~ 0 limit 99 → :0
        xtrim s maxlen ~ 0 limit 199 → :100
        xadd s maxlen ~ 52 451 f v → 451-0
        xlen s → :151
        xadd s maxlen ~ 52 452 f v → 452-0
        xlen s → :52
        xtrim s maxlen ~ 0 limit 0 → :52
        // In a script, a block also ends at 4 KiB.
        lua for i = 1, 30 do redis.call('xadd', 'wide', i, 'f', string.rep('x', 500)) end → nil
        lua return redis.call('xtrim', 'wide', 'maxlen', '~', 24) → :0
        lua return redis.call('xtrim', 'wide', 'maxlen', '~', 23) → :7
        lua return redis.call('xtrim', 'wide', 'minid', '~', 25) → :14
        lua for i = 1, 200 do redis.call('xadd', 'mixed', 'maxlen', '~', 90, i * 1000, 'f' .. i % 2, i ^ 4, 'g', ('x'):rep(70)) end → nil
        xlen mixed → :113
        ",
    );
}

#[test]
fn xsetid_sets_the_counters() {
    play(
        "
        xsetid s 1 → -ERR no such key
        xadd s 1 f v → 1-0 ⚑ xadd s
        xadd s 5 f v → 5-0 ⚑ xadd s
        xsetid s 4 → -ERR The ID specified in XSETID is smaller than the target stream top …
        xsetid s 5 → +OK ⚑ xsetid s
        xsetid s 9 entriesadded 1 → -ERR The entries_added specified in XSETID is smaller than the target …
        xsetid s 9 entriesadded -1 → -ERR entries_added must be positive
        xsetid s 9 entriesadded 2 → +OK ⚑ xsetid s
        xsetid s 9 maxdeletedid 9-1 → -ERR The ID specified in XSETID is smaller than the provided …
        xsetid s 9 maxdeletedid 9 → +OK ⚑ xsetid s
        xsetid s 9 entriesadded → -ERR syntax error
        xsetid s 10 entriesadded 7 → +OK ⚑ xsetid s
        xsetid s 11 → +OK ⚑ xsetid s
        xinfo stream s → [length :2 radix-tree-keys :1 radix-tree-nodes :2 last-generated-id 11-0 max-deleted-entry-id 9-0 entries-added :7 recorded-first-entry-id 1-0 groups :0 first-entry [1-0 [f v]] last-entry [5-0 [f v]]]
        xadd s 11 f v → -ERR The ID specified in XADD is equal or smaller than the target …
        xadd s 11-* f v → 11-1 ⚑ xadd s
        ",
    );
}

#[test]
fn xread_returns_what_follows_each_id() {
    play(
        "
        xadd s 1 f a → 1-0 ⚑ xadd s
        xadd s 2 f b → 2-0 ⚑ xadd s
        xadd t 3 f c → 3-0 ⚑ xadd t
        xread streams s 0 → [[s [[1-0 [f a]] [2-0 [f b]]]]]
        xread streams s t 1 3 → [[s [[2-0 [f b]]]]]
        xread count 1 streams s missing t 0 0 0 → [[s [[1-0 [f a]]]] [t [[3-0 [f c]]]]]
        xread count 0 streams s 0 → [[s [[1-0 [f a]] [2-0 [f b]]]]]
        xread count -1 streams s 0 → [[s [[1-0 [f a]] [2-0 [f b]]]]]
        xread streams s t $ 2 → [[t [[3-0 [f c]]]]]
        xread streams s 2 → *nil
        xread streams s t missing + + + → [[s [[2-0 [f b]]]] [t [[3-0 [f c]]]]]
        xread block 0 streams t 0 → [[t [[3-0 [f c]]]]]
        xread block -1 streams t 0 → -ERR timeout is negative
        xread block x streams t 0 → -ERR timeout is not an integer or out of range
        xread streams s > → -ERR The > ID can be specified only when calling XREADGROUP using the …
        xread streams s x → -ERR Invalid stream ID specified as stream command argument
        xread streams s t 0 → -ERR Unbalanced XREAD list of streams: for each stream key an ID or '$' …
        xread noack streams s 0 → -ERR The NOACK option is only supported by XREADGROUP. You called XREAD …
        xread group g c streams s 0 → -ERR The GROUP option is only supported by XREADGROUP. You called XREAD …
        xread count 1 count 2 → -ERR syntax error
        hello 3
        xread count 1 streams s t 0 0 → %[s [[1-0 [f a]]] t [[3-0 [f c]]]]
        xread streams s $ → nil
        ",
    );
}

#[test]
fn xgroup_manages_groups_and_consumers() {
    play(
        "
        xgroup create s g 0 → -ERR The XGROUP subcommand requires the key to exist. Note that for …
        xgroup create s g x mkstream → -ERR Invalid stream ID specified as stream command argument
        exists s → :0
        xgroup create s g $ mkstream → +OK ⚑ xgroup-create s
        xgroup create s g 0 → -BUSYGROUP Consumer Group name already exists
        xadd s 1 f a → 1-0 ⚑ xadd s
        xadd s 2 f b → 2-0 ⚑ xadd s
        xgroup create s h $ entriesread 2 → +OK ⚑ xgroup-create s
        xgroup create s i 1 entriesread -2 → -ERR value for ENTRIESREAD must be positive or -1
        xgroup create s i 1 entriesread → -ERR unknown subcommand or wrong number of arguments for 'create'. Try …
        xgroup create s i 0 entriesread 0 → +OK ⚑ xgroup-create s
        xinfo groups s → [[name g consumers :0 pending :0 last-delivered-id 0-0 entries-read nil lag :2] [name h consumers :0 pending :0 last-delivered-id 2-0 entries-read :2 lag :0] [name i consumers :0 pending :0 last-delivered-id 0-0 entries-read :0 lag :2]]
        xgroup destroy s i → :1 ⚑ xgroup-destroy s
        xgroup destroy s i → :0
        xgroup setid s i 0 → -NOGROUP No such consumer group 'i' for key name 's'
        xgroup setid s g 0 mkstream → -ERR unknown subcommand or wrong number of arguments for 'setid'. Try …
        xgroup setid missing g 0 → -ERR The XGROUP subcommand requires the key to exist. Note that for …
        xgroup createconsumer s g ann → :1 ⚑ xgroup-createconsumer s
        sleep 5
        xgroup createconsumer s g ann → :0
        xgroup createconsumer s i ann → -NOGROUP No such consumer group 'i' for key name 's'
        xinfo consumers s g → [[name ann pending :0 idle :5]]
        xreadgroup group g bob streams s > → [[s [[1-0 [f a]] [2-0 [f b]]]]] ⚑ xgroup-createconsumer s
        xreadgroup group g ann streams s > → *nil
        xgroup setid s h - → +OK ⚑ xgroup-setid s
        xreadgroup group h bob count 1 streams s > → [[s [[1-0 [f a]]]]] ⚑ xgroup-createconsumer s
        xgroup delconsumer s g bob → :2 ⚑ xgroup-delconsumer s
        xgroup delconsumer s g bob → :0
        xgroup delconsumer s i bob → -NOGROUP No such consumer group 'i' for key name 's'
        xinfo groups s → [[name g consumers :1 pending :0 last-delivered-id 2-0 entries-read :2 lag :0] [name h consumers :1 pending :1 last-delivered-id 1-0 entries-read :1 lag :1]]
        xgroup setid s g 1 entriesread 1 → +OK ⚑ xgroup-setid s
        xreadgroup group g ann streams s > → [[s [[2-0 [f b]]]]]
        xgroup destroy s g → :1 ⚑ xgroup-destroy s
        xgroup create s g $ → +OK ⚑ xgroup-create s
        xinfo groups s → [[name g consumers :0 pending :0 last-delivered-id 2-0 entries-read nil lag :0] [name h consumers :1 pending :1 last-delivered-id 1-0 entries-read :1 lag :1]]
        xpending s h - + 9 bob → [[1-0 bob :0 :1]]
        xpending s g - + 9 ann → []
        xinfo consumers s i → -NOGROUP No such consumer group 'i' for key name 's'
        xinfo consumers missing g → -ERR no such key
        xinfo groups missing → -ERR no such key
        xgroup destroy missing g → -ERR The XGROUP subcommand requires the key to exist. Note that for …
        ",
    );
}

#[test]
fn xreadgroup_delivers_new_entries_once_and_pending_ones_again() {
    play(
        "
        xgroup create s g 0 mkstream → +OK ⚑ xgroup-create s
        xadd s 1 f a → 1-0 ⚑ xadd s
        xadd s 2 f b → 2-0 ⚑ xadd s
        xadd s 3 f c → 3-0 ⚑ xadd s
        xadd s 4 f d → 4-0 ⚑ xadd s
        xreadgroup group g ann count 2 streams s > → [[s [[1-0 [f a]] [2-0 [f b]]]]] ⚑ xgroup-createconsumer s
        xreadgroup group g bob count 1 noack streams s > → [[s [[3-0 [f c]]]]] ⚑ xgroup-createconsumer s
        xreadgroup group g bob streams s 0 → [[s []]]
        xreadgroup group g bob streams s > → [[s [[4-0 [f d]]]]]
        sleep 10
        xreadgroup group g ann count 1 streams s 0 → [[s [[1-0 [f a]]]]]
        xpending s g - + 9 → [[1-0 ann :0 :2] [2-0 ann :10 :1] [4-0 bob :10 :1]]
        xreadgroup group g ann streams s 1 → [[s [[2-0 [f b]]]]]
        xreadgroup group g ann streams s 2 → [[s []]]
        xdel s 1 → :1 ⚑ xdel s
        sleep 10
        xreadgroup group g ann streams s 0 → [[s [[1-0 *nil] [2-0 [f b]]]]]
        xpending s g - + 9 → [[1-0 ann :10 :2] [2-0 ann :0 :3] [4-0 bob :20 :1]]
        // A poll creates its consumer, and resets its idle time.
        xreadgroup group g cy streams s > → *nil ⚑ xgroup-createconsumer s
        sleep 10
        xreadgroup group g bob streams s > → *nil
        xinfo consumers s g → [[name ann pending :2 idle :10] [name bob pending :1 idle :0] [name cy pending :0 idle :10]]
        // An entry that is delivered as new again changes its owner, and its count starts over.
        xgroup setid s g 0 → +OK ⚑ xgroup-setid s
        xreadgroup group g cy count 1 streams s > → [[s [[2-0 [f b]]]]]
        xpending s g - + 9 → [[1-0 ann :20 :2] [2-0 cy :0 :1] [4-0 bob :30 :1]]
        xpending s g - + 9 ann → [[1-0 ann :20 :2]]
        xgroup create t g 0 mkstream → +OK ⚑ xgroup-create t
        xadd t 7 f e → 7-0 ⚑ xadd t
        xreadgroup group g cy count 1 streams s t missing > > > → -NOGROUP No such key 'missing' or consumer group 'g' in XREADGROUP with …
        xreadgroup group g cy count 1 streams s t > > → [[s [[3-0 [f c]]]] [t [[7-0 [f e]]]]] ⚑ xgroup-createconsumer t
        xreadgroup group g cy streams t s > 2 → [[s [[3-0 [f c]]]]]
        xreadgroup group g cy streams s $ → -ERR The $ ID is meaningless in the context of XREADGROUP: you want to …
        xreadgroup group h cy streams s > → -NOGROUP No such key 's' or consumer group 'h' in XREADGROUP with GROUP …
        xreadgroup count 1 noack noack streams s > → -ERR Missing GROUP option for XREADGROUP
        ",
    );
}

#[test]
fn xpending_and_xack_see_only_their_group() {
    play(
        "
        xgroup create s g 0 mkstream → +OK ⚑ xgroup-create s
        xgroup create s h 0 → +OK ⚑ xgroup-create s
        xpending s g → [:0 nil nil *nil]
        xadd s 1 f a → 1-0 ⚑ xadd s
        xadd s 2 f b → 2-0 ⚑ xadd s
        xadd s 3 f c → 3-0 ⚑ xadd s
        xreadgroup group h ann streams s > → [[s [[1-0 [f a]] [2-0 [f b]] [3-0 [f c]]]]] ⚑ xgroup-createconsumer s
        xreadgroup group g bob count 1 streams s > → [[s [[1-0 [f a]]]]] ⚑ xgroup-createconsumer s
        sleep 10
        xreadgroup group g ann streams s > → [[s [[2-0 [f b]] [3-0 [f c]]]]] ⚑ xgroup-createconsumer s
        xgroup createconsumer s g cy → :1 ⚑ xgroup-createconsumer s
        sleep 5
        xpending s g → [:3 1-0 3-0 [[ann 2] [bob 1]]]
        xpending s g - + 2 → [[1-0 bob :15 :1] [2-0 ann :5 :1]]
        xpending s g - + 0 → []
        xpending s g - + -1 → []
        xpending s g 2 2 9 → [[2-0 ann :5 :1]]
        xpending s g (1 (3-0 9 → [[2-0 ann :5 :1]]
        xpending s g - + 9 ann → [[2-0 ann :5 :1] [3-0 ann :5 :1]]
        xpending s g 3 + 9 ann → [[3-0 ann :5 :1]]
        xpending s g - + 9 nobody → []
        xpending s g idle 15 - + 9 → [[1-0 bob :15 :1]]
        xpending s g idle 16 - + 9 → []
        xpending s g idle 5 - + 1 ann → [[2-0 ann :5 :1]]
        xpending s g idle 6 - + 9 ann → []
        xpending s g - + → -ERR syntax error
        xpending s g idle 5 - + → -ERR syntax error
        xpending s i → -NOGROUP No such key 's' or consumer group 'i'
        xpending missing g - + 9 → -NOGROUP No such key 'missing' or consumer group 'g'
        xack s g 1 x → -ERR Invalid stream ID specified as stream command argument
        xack s g 3 1 1 9 → :2
        xack s g 1 → :0
        xack s i 2 → :0
        xack missing g 2 → :0
        exists missing → :0
        xpending s g → [:1 2-0 2-0 [[ann 1]]]
        xpending s h → [:3 1-0 3-0 [[ann 3]]]
        xinfo consumers s g → [[name ann pending :1 idle :5] [name bob pending :0 idle :15] [name cy pending :0 idle :5]]
        xreadgroup group h ann count 1 streams s 0 → [[s [[1-0 [f a]]]]]
        xclaim s h bob 0 1 justid → [1-0] ⚑ xgroup-createconsumer s
        sleep 1
        xpending s h idle 2 - + 1 → [[2-0 ann :16 :1]]
        ",
    );
}

#[test]
fn xclaim_takes_idle_entries() {
    play(
        "
        xgroup create s g 0 mkstream → +OK ⚑ xgroup-create s
        xadd s 1 f a → 1-0 ⚑ xadd s
        xadd s 2 f b → 2-0 ⚑ xadd s
        xadd s 3 f c → 3-0 ⚑ xadd s
        xreadgroup group g ann count 2 streams s > → [[s [[1-0 [f a]] [2-0 [f b]]]]] ⚑ xgroup-createconsumer s
        sleep 10
        xclaim s g bob 11 1 → [] ⚑ xgroup-createconsumer s
        xclaim s g bob 10 1 3 9 → [[1-0 [f a]]]
        xclaim s g bob 10 2 1 justid → [2-0]
        xpending s g - + 9 → [[1-0 bob :0 :2] [2-0 bob :0 :1]]
        xpending s g - + 9 ann → []
        xclaim s g ann -1 1 idle 500 retrycount 7 justid → [1-0]
        xclaim s g ann 0 2 time 4999000 retrycount 0 → [[2-0 [f b]]]
        xpending s g - + 9 → [[1-0 ann :500 :7] [2-0 ann :1010 :0]]
        xclaim s g ann 0 1 time 6000000 retrycount -1 → [[1-0 [f a]]]
        xclaim s g ann 0 2 idle -5 justid → [2-0]
        xclaim s g bob 0 3 9 force → [[3-0 [f c]]]
        xpending s g - + 9 → [[1-0 ann :0 :8] [2-0 ann :0 :0] [3-0 bob :0 :2]]
        xclaim s g bob 0 9 lastid 1 → []
        xinfo groups s → [[name g consumers :2 pending :3 last-delivered-id 2-0 entries-read :2 lag :1]]
        xclaim s g bob 0 9 lastid 3 → []
        xinfo groups s → [[name g consumers :2 pending :3 last-delivered-id 3-0 entries-read :2 lag :1]]
        // A deleted entry leaves the list, however short it has been idle.
        xdel s 2 → :1 ⚑ xdel s
        sleep 7
        xclaim s g bob 1000 2 → []
        xpending s g → [:2 1-0 3-0 [[ann 1] [bob 1]]]
        xinfo consumers s g → [[name ann pending :1 idle :7] [name bob pending :1 idle :0]]
        xclaim s g bob x 1 → -ERR Invalid min-idle-time argument for XCLAIM
        xclaim s g bob 0 1 idle x → -ERR Invalid IDLE option argument for XCLAIM
        xclaim s g bob 0 1 time x → -ERR Invalid TIME option argument for XCLAIM
        xclaim s g bob 0 1 retrycount x → -ERR Invalid RETRYCOUNT option argument for XCLAIM
        xclaim s g bob 0 1 lastid x → -ERR Invalid stream ID specified as stream command argument
        xclaim s g bob 0 1 idle → -ERR Unrecognized XCLAIM option 'idle'
        xclaim s g bob 0 1 justid 3 → -ERR Unrecognized XCLAIM option '3'
        xclaim s h bob 0 1 → -NOGROUP No such key 's' or consumer group 'h'
        ",
    );
}

#[test]
fn xautoclaim_counts_claimed_and_deleted_entries() {
    play(
        "
        xgroup create s g 0 mkstream → +OK ⚑ xgroup-create s
        lua for i = 1, 7 do redis.call('xadd', 's', i, 'f', i) end redis.call('xreadgroup', 'group', 'g', 'ann', 'streams', 's', '>') → nil ⚑ xadd s ×7, xgroup-createconsumer s
        sleep 10
        xautoclaim s g bob 11 - → [0-0 [] []] ⚑ xgroup-createconsumer s
        xautoclaim s g bob 10 - count 1 → [2-0 [[1-0 [f 1]]] []]
        xdel s 2 4 5 → :3 ⚑ xdel s
        xautoclaim s g bob 10 - count 2 → [4-0 [[3-0 [f 3]]] [2-0]]
        xautoclaim s g bob 1000 - count 1 → [5-0 [] [4-0]]
        xautoclaim s g bob 10 (3 count 2 justid → [7-0 [6-0] [5-0]]
        xpending s g - + 9 → [[1-0 bob :0 :2] [3-0 bob :0 :2] [6-0 bob :0 :1] [7-0 ann :10 :1]]
        xautoclaim s g cy 0 7 count 1 justid → [0-0 [7-0] []] ⚑ xgroup-createconsumer s
        xautoclaim s g cy 0 8 → [0-0 [] []]
        xpending s g → [:4 1-0 7-0 [[bob 3] [cy 1]]]
        xtrim s maxlen 1 → :3 ⚑ xtrim s
        sleep 5
        xautoclaim s g ann 0 0 → [0-0 [[7-0 [f 7]]] [1-0 3-0 6-0]]
        xinfo consumers s g → [[name ann pending :1 idle :0] [name bob pending :0 idle :5] [name cy pending :0 idle :5]]
        xautoclaim s g bob 0 0 count 0 → -ERR COUNT must be > 0
        xautoclaim s g bob 0 0 count 9223372036854775807 → -ERR COUNT must be > 0
        xautoclaim s g bob 0 0 force → -ERR syntax error
        xautoclaim s g bob x 0 → -ERR Invalid min-idle-time argument for XAUTOCLAIM
        xautoclaim s g bob 0 x → -ERR Invalid stream ID specified as stream command argument
        xautoclaim s h bob 0 0 → -NOGROUP No such key 's' or consumer group 'h'
        ",
    );
}

#[test]
fn xautoclaim_claims_100_entries_and_examines_ten_for_each() {
    play(
        "
        events
        xgroup create s g 0 mkstream → +OK
        lua for i = 1, 102 do redis.call('xadd', 's', i, 'f', i) end redis.call('xreadgroup', 'group', 'g', 'ann', 'streams', 's', '>') → nil
        xautoclaim s g bob 1 - count 1 → [11-0 [] []]
        xautoclaim s g bob 1 5 count 3 → [35-0 [] []]
        lua local reply = redis.call('xautoclaim', 's', 'g', 'bob', 0, '-') return {reply[1], #reply[2]} → [101-0 :100]
        xpending s g → [:102 1-0 102-0 [[ann 2] [bob 100]]]
        lua local function lengths(...) local full = redis.call('xinfo', 'stream', 's', 'full', ...) local group = full[18][1] return {#full[16], group[10], #group[12], #group[14][2][#group[14][2]]} end return {lengths(), lengths('count', 3), lengths('count', 0), lengths('count', -1)} → [[:10 :102 :10 :10] [:3 :102 :3 :3] [:102 :102 :102 :100] [:10 :102 :10 :10]]
        ",
    );
}

#[test]
fn a_lag_is_known_unless_a_deleted_entry_lies_ahead() {
    play(
        "
        xgroup create s g 0 mkstream → +OK ⚑ xgroup-create s
        xinfo groups s → [[name g consumers :0 pending :0 last-delivered-id 0-0 entries-read nil lag :0]]
        lua for i = 1, 6 do redis.call('xadd', 's', i, 'f', i) end → nil ⚑ xadd s ×6
        xinfo groups s → [[name g consumers :0 pending :0 last-delivered-id 0-0 entries-read nil lag :6]]
        xreadgroup group g c count 1 noack streams s > → [[s [[1-0 [f 1]]]]] ⚑ xgroup-createconsumer s
        xinfo groups s → [[name g consumers :1 pending :0 last-delivered-id 1-0 entries-read :1 lag :5]]
        xdel s 3 → :1 ⚑ xdel s
        xinfo groups s → [[name g consumers :1 pending :0 last-delivered-id 1-0 entries-read :1 lag nil]]
        xreadgroup group g c count 1 noack streams s > → [[s [[2-0 [f 2]]]]]
        xinfo groups s → [[name g consumers :1 pending :0 last-delivered-id 2-0 entries-read nil lag nil]]
        xreadgroup group g c count 1 noack streams s > → [[s [[4-0 [f 4]]]]]
        xinfo groups s → [[name g consumers :1 pending :0 last-delivered-id 4-0 entries-read nil lag nil]]
        xreadgroup group g c noack streams s > → [[s [[5-0 [f 5]] [6-0 [f 6]]]]]
        xinfo groups s → [[name g consumers :1 pending :0 last-delivered-id 6-0 entries-read :6 lag :0]]
        xadd s 7 f 7 → 7-0 ⚑ xadd s
        xadd s 8 f 8 → 8-0 ⚑ xadd s
        xdel s 5 → :1 ⚑ xdel s
        xreadgroup group g c count 1 noack streams s > → [[s [[7-0 [f 7]]]]]
        xinfo groups s → [[name g consumers :1 pending :0 last-delivered-id 7-0 entries-read :7 lag :1]]
        xdel s 7 → :1 ⚑ xdel s
        xinfo groups s → [[name g consumers :1 pending :0 last-delivered-id 7-0 entries-read :7 lag nil]]
        xgroup setid s g $ entriesread -1 → +OK ⚑ xgroup-setid s
        xinfo groups s → [[name g consumers :1 pending :0 last-delivered-id 8-0 entries-read nil lag :0]]
        xgroup setid s g 9 → +OK ⚑ xgroup-setid s
        xinfo groups s → [[name g consumers :1 pending :0 last-delivered-id 9-0 entries-read nil lag nil]]
        ",
    );
}

#[test]
fn a_lag_leaves_out_trimmed_entries() {
    play(
        "
        lua for i = 1, 6 do redis.call('xadd', 's', i, 'f', i) end → nil ⚑ xadd s ×6
        xgroup create s g 1 → +OK ⚑ xgroup-create s
        xinfo groups s → [[name g consumers :0 pending :0 last-delivered-id 1-0 entries-read nil lag :5]]
        xgroup setid s g 1 entriesread 0 → +OK ⚑ xgroup-setid s
        xreadgroup group g c count 1 noack streams s > → [[s [[2-0 [f 2]]]]] ⚑ xgroup-createconsumer s
        xinfo groups s → [[name g consumers :1 pending :0 last-delivered-id 2-0 entries-read :1 lag :5]]
        xgroup setid s g 2 → +OK ⚑ xgroup-setid s
        xinfo groups s → [[name g consumers :1 pending :0 last-delivered-id 2-0 entries-read nil lag nil]]
        xgroup setid s g 2 entriesread 2 → +OK ⚑ xgroup-setid s
        xinfo groups s → [[name g consumers :1 pending :0 last-delivered-id 2-0 entries-read :2 lag :4]]
        xtrim s maxlen 3 → :3 ⚑ xtrim s
        xinfo groups s → [[name g consumers :1 pending :0 last-delivered-id 2-0 entries-read :2 lag :3]]
        xreadgroup group g c count 1 noack streams s > → [[s [[4-0 [f 4]]]]]
        xinfo groups s → [[name g consumers :1 pending :0 last-delivered-id 4-0 entries-read :4 lag :2]]
        xdel s 4 → :1 ⚑ xdel s
        xinfo groups s → [[name g consumers :1 pending :0 last-delivered-id 4-0 entries-read :4 lag :2]]
        xtrim s maxlen 0 → :2 ⚑ xtrim s
        xinfo groups s → [[name g consumers :1 pending :0 last-delivered-id 4-0 entries-read :4 lag :0]]
        ",
    );
}

#[test]
fn xinfo_stream_describes_everything() {
    play(
        "
        xinfo stream s → -ERR no such key
        xadd s 1 f a → 1-0 ⚑ xadd s
        xadd s 2 f b → 2-0 ⚑ xadd s
        xgroup create s g 0 → +OK ⚑ xgroup-create s
        sleep 3
        xreadgroup group g ann streams s > → [[s [[1-0 [f a]] [2-0 [f b]]]]] ⚑ xgroup-createconsumer s
        sleep 4
        xclaim s g bob 0 2 → [[2-0 [f b]]] ⚑ xgroup-createconsumer s
        xinfo stream s count 1 → -ERR unknown subcommand or wrong number of arguments for 'stream'. Try …
        xinfo stream s full count → -ERR unknown subcommand or wrong number of arguments for 'stream'. Try …
        xinfo stream s full count x → -ERR value is not an integer or out of range
        hello 3
        xinfo stream s → %[length :2 radix-tree-keys :1 radix-tree-nodes :2 last-generated-id 2-0 max-deleted-entry-id 0-0 entries-added :2 recorded-first-entry-id 1-0 groups :1 first-entry [1-0 [f a]] last-entry [2-0 [f b]]]
        xinfo stream s full → %[length :2 radix-tree-keys :1 radix-tree-nodes :2 last-generated-id 2-0 max-deleted-entry-id 0-0 entries-added :2 recorded-first-entry-id 1-0 entries [[1-0 [f a]] [2-0 [f b]]] groups [%[name g last-delivered-id 2-0 entries-read :2 lag :0 pel-count :2 pending [[1-0 ann :5000003 :1] [2-0 bob :5000007 :2]] consumers [%[name ann seen-time :5000003 pel-count :1 pending [[1-0 :5000003 :1]]] %[name bob seen-time :5000007 pel-count :1 pending [[2-0 :5000007 :2]]]]]]]
        xinfo stream s full count 1 → %[length :2 radix-tree-keys :1 radix-tree-nodes :2 last-generated-id 2-0 max-deleted-entry-id 0-0 entries-added :2 recorded-first-entry-id 1-0 entries [[1-0 [f a]]] groups [%[name g last-delivered-id 2-0 entries-read :2 lag :0 pel-count :2 pending [[1-0 ann :5000003 :1]] consumers [%[name ann seen-time :5000003 pel-count :1 pending [[1-0 :5000003 :1]]] %[name bob seen-time :5000007 pel-count :1 pending [[2-0 :5000007 :2]]]]]]]
        xinfo groups s → [%[name g consumers :2 pending :2 last-delivered-id 2-0 entries-read :2 lag :0]]
        xinfo consumers s g → [%[name ann pending :1 idle :4] %[name bob pending :1 idle :0]]
        copy s t → :1 ⚑ copy_to t
        xack s g 1 2 → :2
        xpending t g - + 9 → [[1-0 ann :4 :1] [2-0 bob :0 :2]]
        ",
    );
}
