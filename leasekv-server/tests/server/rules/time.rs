//! Time and TTLs. The time of the keys moves only with log entries, so each way must allow for the time since the last.

use std::thread::sleep;
use std::time::Duration;

use crate::ways::{PLAIN, READS, WRITES, is_within, on_each_route};

#[test]
fn no_way_sees_a_key_or_field_that_has_expired() {
    const KEY: &str = "SET k 7 PX 1";
    const FIELD: &str = "HSETEX h PX 1 FIELDS 1 brief 7";
    on_each_route(2, &[], |_, caller| {
        caller.expect(PLAIN, "HSET h lasting 1", ":1");
        // The first request that finds an expired key removes it for all, so each gets its own.
        for (ways, write, line, expected) in [
            (READS, KEY, "EXISTS h k", ":1"),
            (READS, KEY, "KEYS k", "*0"),
            (READS, FIELD, "HEXISTS h brief", ":0"),
            (READS, FIELD, "HLEN h", ":1"),
            (WRITES, KEY, "INCR k", ":1"),
            (WRITES, FIELD, "HINCRBY h brief 1", ":1"),
        ] {
            for way in ways {
                caller.expect_that(PLAIN, write, |reply| ["+OK", ":1"].contains(&reply));
                sleep(Duration::from_millis(2));
                caller.expect(way, line, expected);
            }
        }
        // This also holds for a database that the request itself selects.
        let (here, there) = (caller.route.database, caller.route.database ^ 1);
        for way in READS.iter().filter(|way| way.contains("MULTI") || way.contains("EVAL") || way.contains("FCALL")) {
            caller.expect(PLAIN, &format!("SELECT {there}; {KEY}; SELECT {here}"), "+OK");
            sleep(Duration::from_millis(2));
            caller.expect(way, &format!("SELECT {there}; EXISTS k"), ":0");
        }
    });
}

#[test]
fn time_passes_without_writes_on_each_way() {
    const PAUSE: Duration = Duration::from_millis(6);
    on_each_route(2, &[], |_, caller| {
        caller.expect_that(
            PLAIN,
            "HSET h f 1; XADD s 1 f v; XGROUP CREATE s g 0; XREADGROUP GROUP g c STREAMS s >",
            |it| it.contains("1-0"),
        );
        for way in READS {
            // TTLs have a resolution of 1 ms, so half of the pause must show.
            let mut after_pause = |write: &str, read: &str, is_right: fn(&str) -> bool| {
                caller.expect_that(PLAIN, write, |reply| !reply.starts_with('-'));
                sleep(PAUSE);
                caller.expect_that(way, read, is_right);
            };
            after_pause("SET k 1 PX 600000", "PTTL k", |it| is_within(it, 300_000..=599_997));
            after_pause("HPEXPIRE h 600000 FIELDS 1 f", "HPTTL h FIELDS 1 f", |it| {
                is_within(it.trim_start_matches("*1 "), 300_000..=599_997)
            });
            after_pause("XCLAIM s g c 0 1", "XPENDING s g IDLE 3 - + 1", |it| it.starts_with("*1 "));

            // `TIME` follows the wall clock, whose reading a busy machine can delay.
            let mut step = || {
                let before = caller.time(PLAIN);
                sleep(PAUSE);
                caller.time(way).saturating_sub(before)
            };
            let steps = Vec::from_iter((0..5).map(|_| step()).take_while(|step| *step < 3_000));
            assert!(steps.len() < 5, "{way:?} by {:?}: {steps:?} µs", caller.route);
        }
    });
}

#[test]
fn a_ttl_is_stored_as_it_was_given_on_each_way() {
    on_each_route(2, &[], |_, caller| {
        for way in WRITES {
            let end = caller.time(PLAIN) / 1_000 + 900_000;
            let writes = format!(
                "DEL relative absolute far h; SET relative 1 PX 900000; SET absolute 1 PXAT {end}; \
                 SET far 1 PXAT 9223372036854775807; HSETEX h PX 900000 FIELDS 1 f 1; HSETEX h PXAT {end} FIELDS 1 g 1"
            );
            caller.expect(way, &writes, ":1");
            for read in ["PTTL relative", "PTTL absolute", "HPTTL h FIELDS 1 f", "HPTTL h FIELDS 1 g"] {
                caller.expect_that(PLAIN, read, |it| is_within(it.trim_start_matches("*1 "), 600_000..=910_000));
            }
            caller.expect_that(PLAIN, "TTL far", |it| is_within(it, 1_000_000_000_000..=i64::MAX));
        }
    });
}
