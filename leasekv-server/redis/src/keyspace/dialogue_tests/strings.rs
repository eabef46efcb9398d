//! Dialogues about strings, bitmaps and HyperLogLogs.

use super::play;

#[test]
fn set_obeys_its_conditions() {
    play(
        "
        set k a xx → nil
        set k a xx get → nil
        set k a nx nx → +OK ⚑ set k
        set k b nx → nil
        set k b nx get → a
        set k b XX GET → a ⚑ set k
        set k c nx xx → -ERR syntax error
        set k c xx nx → -ERR syntax error
        set k c other → -ERR syntax error
        setnx k c → :0
        setnx new c → :1 ⚑ set new
        getset k d → b ⚑ set k
        getset other e → nil ⚑ set other
        getdel k → d ⚑ del k
        getdel k → nil
        msetnx k 1 new 2 → :0
        msetnx k 1 l 2 k 3 → :1 ⚑ set k, set l, set k
        mset l 4 m 5 → +OK ⚑ set l, set m
        mset l 4 m → -ERR wrong number of arguments for 'mset' command
        msetnx x 4 y → -ERR wrong number of arguments for 'msetnx' command
        rpush list a → :1 ⚑ rpush list
        mget k l list missing → [3 4 nil nil]
        set list a get → -WRONGTYPE Operation …
        getset list a → -WRONGTYPE Operation …
        getdel list → -WRONGTYPE Operation …
        setnx list a → :0
        set list a → +OK ⚑ set list
        type list → +string
        ",
    );
}

#[test]
fn each_write_keeps_or_clears_the_ttl() {
    play(
        "
        set k 1 ex 10 → +OK ⚑ set k, expire k
        set k 2 keepttl → +OK ⚑ set k
        incr k → :3 ⚑ incrby k
        incrbyfloat k 1 → 4 ⚑ incrbyfloat k
        append k 0 → :2 ⚑ append k
        setrange k 0 5 → :2 ⚑ setrange k
        setbit k 7 0 → :1 ⚑ setbit k
        bitfield k set u8 0 49 → [:52] ⚑ setbit k
        set k 9 nx px 5 → nil
        pttl k → :10000
        set k 1 xx → +OK ⚑ set k
        pttl k → :-1
        set k 1 px 1500 px 2500 → +OK ⚑ set k, expire k
        pttl k → :2500
        getset k 1 → 1 ⚑ set k
        pttl k → :-1
        set k 1 exat 5020 → +OK ⚑ set k, expire k
        pttl k → :20000
        mset k 1 → +OK ⚑ set k
        pttl k → :-1
        set k 1 pxat 5000001 → +OK ⚑ set k, expire k
        pttl k → :1
        setex k 7 1 → +OK ⚑ set k, expire k
        pttl k → :7000
        psetex k 7 1 → +OK ⚑ set k, expire k
        pttl k → :7
        set k 1 ex 0 → -ERR invalid expire time in 'set' command
        set k 1 pxat -1 → -ERR invalid expire time in 'set' command
        set k 1 ex 9223372036854776 → -ERR invalid expire time in 'set' command
        set k 1 px 9223372036854775807 → -ERR invalid expire time in 'set' command
        set k 1 ex x → -ERR value is not an integer or out of range
        set k 1 ex → -ERR syntax error
        set k 1 ex 1 px 1 → -ERR syntax error
        set k 1 ex 1 keepttl → -ERR syntax error
        set k 1 keepttl ex 1 → -ERR syntax error
        setex k 0 1 → -ERR invalid expire time in 'setex' command
        psetex k -1 1 → -ERR invalid expire time in 'psetex' command
        events
        set k 1 pxat 1 → +OK
        exists k → :0
        ",
    );
}

#[test]
fn getex_changes_the_ttl() {
    play(
        "
        getex k ex 10 → nil
        set k v → +OK ⚑ set k
        getex k persist → v
        getex k ex 5 ex 10 → v ⚑ expire k
        getex k → v
        pttl k → :10000
        getex k px 10 → v ⚑ expire k
        pttl k → :10
        getex k exat 5003 → v ⚑ expire k
        pttl k → :3000
        getex k pxat 5000004 → v ⚑ expire k
        pttl k → :4
        getex k persist → v ⚑ persist k
        pttl k → :-1
        getex k ex 0 → -ERR invalid expire time in 'getex' command
        getex k ex 1 px 1 → -ERR syntax error
        getex k ex 1 persist → -ERR syntax error
        getex k persist ex 1 → -ERR syntax error
        getex k keepttl → -ERR syntax error
        getex k ex → -ERR syntax error
        getex k pxat 5000000 → v ⚑ del k
        exists k → :0
        ",
    );
}

#[test]
fn ranges_of_a_string_are_clamped() {
    play(
        r"
        append k abc → :3 ⚑ append k
        append k de → :5 ⚑ append k
        strlen k → :5
        strlen missing → :0
        getrange k 1 3 → bcd
        getrange k 0 -1 → abcde
        getrange k -2 99 → de
        getrange k -99 0 → a
        getrange k 0 -99 → a
        getrange k -98 -99 → ''
        getrange k 3 2 → ''
        getrange k 4 4 → e
        getrange k 5 9 → ''
        getrange k 0 9223372036854775807 → abcde
        getrange k x 1 → -ERR value is not an integer or out of range
        substr missing 0 -1 → ''
        setrange k 1 X → :5 ⚑ setrange k
        setrange k 4 YZ → :6 ⚑ setrange k
        setrange k 8 ! → :9 ⚑ setrange k
        setrange k 99 '' → :9
        setrange k -1 a → -ERR offset is out of range
        get k → aXcdYZ\x00\x00!
        setrange new 5 '' → :0
        exists new → :0
        setrange new 2 a → :3 ⚑ setrange new
        get new → \x00\x00a
        append empty '' → :0 ⚑ append empty
        exists empty → :1
        ",
    );
}

#[test]
fn counters_do_not_overflow() {
    play(
        "
        decr n → :-1 ⚑ incrby n
        incrby n -9223372036854775807 → :-9223372036854775808 ⚑ incrby n
        decr n → -ERR increment or decrement would overflow
        decrby n -9223372036854775808 → -ERR decrement would overflow
        set n 9223372036854775806 → +OK ⚑ set n
        incr n → :9223372036854775807 ⚑ incrby n
        incr n → -ERR increment or decrement would overflow
        decrby n 9223372036854775807 → :0 ⚑ incrby n
        incrby n 9223372036854775808 → -ERR value is not an integer or out of range
        incrby n +1 → -ERR value is not an integer or out of range
        incrby n 01 → -ERR value is not an integer or out of range
        incrby n -0 → -ERR value is not an integer or out of range
        incrby n '' → -ERR value is not an integer or out of range
        incrby n 1.0 → -ERR value is not an integer or out of range
        incrbyfloat n 1.5 → 1.5 ⚑ incrbyfloat n
        incr n → -ERR value is not an integer or out of range
        incrbyfloat n -1.5 → 0 ⚑ incrbyfloat n
        incrbyfloat n 1e3 → 1000 ⚑ incrbyfloat n
        incrbyfloat n -.25 → 999.75 ⚑ incrbyfloat n
        incrbyfloat n +5. → 1004.75 ⚑ incrbyfloat n
        incrbyfloat n 25E-2 → 1005 ⚑ incrbyfloat n
        incrbyfloat n -2000 → -995 ⚑ incrbyfloat n
        incrbyfloat n inf → -ERR increment would produce NaN or Infinity
        incrbyfloat n nan → -ERR value is not a valid float
        incrbyfloat n 1e → -ERR value is not a valid float
        incrbyfloat n '' → -ERR value is not a valid float
        incrbyfloat small 0.1 → 0.1 ⚑ incrbyfloat small
        incrbyfloat small 0.2 → 0.3 ⚑ incrbyfloat small
        incrbyfloat tiny 1e-17 → 0.00000000000000001 ⚑ incrbyfloat tiny
        incrbyfloat tinier 1e-18 → 0 ⚑ incrbyfloat tinier
        incrbyfloat large 1e18 → 1000000000000000000 ⚑ incrbyfloat large
        set text a → +OK ⚑ set text
        incrbyfloat text 1 → -ERR value is not a valid float
        ",
    );
}

#[test]
fn single_bits_are_set_counted_and_found() {
    play(
        r"
        setbit k 9 0 → :0 ⚑ setbit k
        setbit k 9 0 → :0
        setbit k 9 1 → :0 ⚑ setbit k
        setbit k 9 1 → :1
        setbit k 23 0 → :0 ⚑ setbit k
        setbit k 0 1 → :0 ⚑ setbit k
        setbit k 22 1 → :0 ⚑ setbit k
        get k → \x80@\x02
        getbit k 9 → :1
        getbit k 10 → :0
        getbit k 999 → :0
        getbit k -1 → -ERR bit offset is not an integer or out of range
        setbit k 0 2 → -ERR bit is not an integer or out of range
        bitcount k → :3
        bitcount k 1 1 → :1
        bitcount k -2 -1 byte → :2
        bitcount k 0 -99 → :1
        bitcount k -98 -99 → :0
        bitcount k 2 1 → :0
        bitcount k 1 21 bit → :1
        bitcount k 9 22 bit → :2
        bitcount k 9 9 bit → :1
        bitcount k -2 99 bit → :1
        bitcount k 0 → -ERR syntax error
        bitcount k 0 1 word → -ERR syntax error
        bitcount missing → :0
        bitpos k 1 → :0
        bitpos k 0 → :1
        bitpos k 1 1 → :9
        bitpos k 1 -1 → :22
        bitpos k 1 3 → :-1
        bitpos k 1 10 21 bit → :-1
        bitpos k 1 10 22 bit → :22
        bitpos k 1 1 -1 bit → :9
        bitpos k 1 2 1 → :-1
        bitpos k 2 → -ERR The bit argument must be 1 or 0.
        bitpos k 1 0 1 word → -ERR syntax error
        bitpos k 1 0 1 bit bit → -ERR syntax error
        bitpos missing 0 → :0
        bitpos missing 1 → :-1
        bitfield ones set i16 0 -1 → [:0] ⚑ setbit ones
        bitpos ones 0 → :16
        bitpos ones 0 1 → :16
        bitpos ones 0 2 → :-1
        bitpos ones 0 0 -1 → :-1
        setbit far 300 1 → :0 ⚑ setbit far
        bitpos far 1 → :300
        bitpos far 1 3 → :300
        bitpos far 1 3 36 → :-1
        bitop not far far → :38 ⚑ set far
        bitpos far 0 1 → :300
        ",
    );
}

#[test]
fn bitop_pads_shorter_strings_with_zeros() {
    play(
        r"
        mset a abc b c → +OK ⚑ set a, set b
        set d old ex 10 → +OK ⚑ set d, expire d
        bitop and d a b → :3 ⚑ set d
        get d → a\x00\x00
        ttl d → :-1
        bitop or d b a → :3 ⚑ set d
        get d → cbc
        bitop xor d a b missing → :3 ⚑ set d
        get d → \x02bc
        bitop not d b → :1 ⚑ set d
        get d → \x9c
        bitop and d a missing → :3 ⚑ set d
        get d → \x00\x00\x00
        bitop not d a b → -ERR BITOP NOT must be called with a single source key.
        bitop nand d a b → -ERR syntax error
        bitop or d missing → :0 ⚑ del d
        bitop or d missing → :0
        rpush list a → :1 ⚑ rpush list
        bitop or d a list → -WRONGTYPE Operation …
        bitop or list a → :3 ⚑ set list
        ",
    );
}

#[test]
fn bitfield_wraps_saturates_or_fails() {
    play(
        r"
        bitfield k get u8 0 → [:0]
        bitfield k → []
        exists k → :0
        bitfield k set u8 #1 200 get i8 8 get u4 10 get u8 99 → [:0 :-56 :2 :0] ⚑ setbit k
        get k → \x00\xc8
        bitfield k set u8 8 200 → [:200]
        bitfield k incrby u8 8 56 incrby i8 8 128 incrby i8 8 -1 → [:0 :-128 :127] ⚑ setbit k
        bitfield k overflow sat incrby i8 8 1 incrby i8 8 -300 incrby u8 8 -129 incrby u8 8 256 → [:127 :-128 :0 :255] ⚑ setbit k
        bitfield k overflow sat set u4 0 -1 get u4 0 set i4 0 -9 get i4 0 set i4 0 8 get i4 0 → [:0 :15 :-1 :-8 :-8 :7] ⚑ setbit k
        bitfield k overflow fail incrby u8 8 1 incrby u8 8 -255 incrby u8 8 -1 overflow wrap incrby u8 8 -1 → [nil :0 nil :255] ⚑ setbit k
        bitfield k overflow fail set i4 0 8 set i4 0 -9 set i4 0 -8 set i4 0 7 → [nil nil :7 :-8] ⚑ setbit k
        bitfield k overflow fail set u2 30 4 → [nil]
        get k → p\xff\x00\x00
        bitfield wide set i64 3 -2 get u63 3 get u3 0 incrby i64 3 -9223372036854775807 → [:0 :9223372036854775807 :0 :9223372036854775807] ⚑ setbit wide
        bitfield k get u64 0 → -ERR Invalid bitfield type. Use something like i16 u8. Note that u64 is …
        bitfield k get i65 0 → -ERR Invalid bitfield type. Use something like i16 u8. Note that u64 is …
        bitfield k get i0 0 → -ERR Invalid bitfield type. Use something like i16 u8. Note that u64 is …
        bitfield k get u8 -1 → -ERR bit offset is not an integer or out of range
        bitfield k get u8 #-1 → -ERR bit offset is not an integer or out of range
        bitfield k set u8 0 x → -ERR value is not an integer or out of range
        bitfield k set u8 0 → -ERR syntax error
        bitfield k overflow never → -ERR Invalid OVERFLOW type specified
        bitfield_ro k get u8 8 get i1 1 → [:255 :-1]
        bitfield_ro k set u8 0 1 → -ERR BITFIELD_RO only supports the GET subcommand
        ",
    );
}

#[test]
fn hyperloglogs_count_and_merge() {
    play(
        r"
        pfcount h → :0
        pfadd h → :1 ⚑ pfadd h
        pfadd h → :0
        pfadd h a b c → :1 ⚑ pfadd h
        expire h 10 → :1 ⚑ expire h
        pfadd h a → :0
        pfadd h d a → :1 ⚑ pfadd h
        get h → HYLL\x01\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x80\{\x80Dv\x80P\xb1\x84K\xfb\x80BZ
        pfcount h → :4
        pfadd i d e → :1 ⚑ pfadd i
        pfcount h i missing → :5
        pfcount h → :4
        pfmerge h i missing → +OK ⚑ pfadd h
        pfcount h → :5
        ttl h → :10
        pfmerge empty → +OK ⚑ pfadd empty
        pfcount empty → :0
        set text abc → +OK ⚑ set text
        pfadd text a → -WRONGTYPE Key is not a valid HyperLogLog string value.
        pfcount text → -WRONGTYPE Key is not a valid HyperLogLog string value.
        pfcount h text → -WRONGTYPE Key is not a valid HyperLogLog string value.
        pfmerge h text → -WRONGTYPE Key is not a valid HyperLogLog string value.
        pfmerge text h → -WRONGTYPE Key is not a valid HyperLogLog string value.
        events
        lua for i = 0, 3 do local all = {} for j = 1, 500 do all[j] = i * 500 + j end redis.call('pfadd', 'dense', unpack(all)) end → nil
        strlen dense → :12304
        pfcount dense → :2006
        pfmerge h dense → +OK
        strlen h → :12304
        pfcount h → :2012
        ",
    );
}

#[test]
fn increx_and_msetex_set_times_to_live() {
    play(
        r"
        increx n ubound 0 ex 10 → [:0 :0]
        increx n ubound 2 ex 10 enx → [:1 :1] ⚑ incrby n, expire n
        msetex 2 a 1 b 2 px 8000 → :1 ⚑ expire a, set a, expire b, set b
        sleep 4000
        increx n ubound 2 ex 10 enx → [:2 :1] ⚑ incrby n
        increx n ubound 2 ex 10 → [:2 :0]
        ttl n → :6
        msetex 2 a 3 c 4 keepttl → :1 ⚑ set a, set c
        ttl a → :4
        ttl c → :-1
        increx a persist → [:4 :1] ⚑ incrby a, persist a
        increx a exat 5004 → [:5 :1] ⚑ del a
        events
        sleep 6000
        msetex 1 b 5 xx → :0
        increx n ubound 2 ex 10 enx → [:1 :1]
        ttl n → :10
        ",
    );
}

/// Redis sends two replies to the first `SET`, and has a wider range of numbers.
#[test]
fn invalid_digests_and_huge_numbers_change_nothing() {
    play(
        r"
        events
        set k 1e308 → +OK
        set k 1 ifdne short get → -ERR must be exactly 16 hexadecimal characters
        increx k byfloat 1e308 ubound inf → -ERR applied increment would be Infinity
        increx k byfloat 1 lbound -inf ubound -1e308 saturate → -ERR applied increment would be Infinity
        increx k byfloat 2e308 → -ERR BYFLOAT increment cannot be Infinity
        get k → 1e308
        ",
    );
}
