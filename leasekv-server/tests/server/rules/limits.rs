//! The limits of sizes, memory and time. A request that reaches one changes nothing, and its error names the option.

use crate::ways::{ATOMIC, PLAIN, READS, Route, WRITES, on_each_route};

const FULL: &str = "command not allowed when used memory > 'maxmemory'";

#[test]
fn a_string_has_up_to_16_mib_on_each_way() {
    on_each_route(1, &[], |_, caller| {
        caller.expect(PLAIN, "SETRANGE full 16777214 x; APPEND full y", ":16777216");
        for way in WRITES {
            caller.expect(way, "SETRANGE full 16777215 y", ":16777216");
            caller.expect(way, "SETBIT full 134217727 1", ":1");
            for (line, error) in [
                ("SETRANGE full 16777216 x", "string exceeds maximum allowed size"),
                ("APPEND full x", "string exceeds maximum allowed size"),
                ("SETBIT full 134217728 1", "bit offset is not an integer or out of range"),
                ("BITFIELD full SET u8 #16777216 1", "bit offset is not an integer or out of range"),
            ] {
                caller.expect_error(way, line, "ERR", error);
            }
        }
        for way in READS {
            caller.expect(way, "GETBIT full 134217727", ":1");
            caller.expect_error(way, "GETBIT full 134217728", "ERR", "bit offset is not an integer or out of range");
        }
        caller.expect(PLAIN, "DEL full", ":1");
    });
}

#[test]
fn a_token_has_up_to_128_bytes_also_in_a_transaction() {
    on_each_route(1, &[], |_, caller| {
        for (way, count) in [(PLAIN, 1), ("PIPELINE", 2), ("MULTI", 3)] {
            let token = format!("{count}{:x>127}", caller.route.database);
            caller.expect_error(way, &format!("ONCE {token}x INCR n"), "ERR", "128 bytes");
            caller.expect(way, &format!("ONCE {token} INCR n; ONCE {token} INCR n"), &format!(":{count}"));
        }
    });
}

#[test]
fn a_request_beyond_the_memory_or_the_outcome_leaves_no_trace_on_any_way() {
    on_each_route(2, &["--max-memory", "1mb", "--max-outcome", "100kb"], |cluster, caller| {
        let mut observer = cluster.caller(Route { protocol: 3, ..caller.route });
        let mut watcher = cluster.caller(caller.route);
        caller.expect(PLAIN, "SET n 1; CONFIG SET notify-keyspace-events KAn", "+OK");
        observer.expect_that(PLAIN, "CLIENT TRACKING ON; GET n; PSUBSCRIBE *", |it| it.contains("psubscribe"));
        watcher.expect(PLAIN, "WATCH n", "+OK");
        let set = format!("SET k {}", "x".repeat(40_000));
        for way in ATOMIC {
            for (excess, code, option) in [
                ("SETRANGE k 2000000 x".to_owned(), "OOM", "--max-memory"),
                (format!("{set}; {set}; {set}"), "ERR", "--max-outcome"),
            ] {
                caller.expect_error(way, &format!("INCR n; PUBLISH news 1; {excess}"), code, option);
            }
        }
        assert_eq!(observer.messages(), [""; 0], "{:?}", caller.route);
        watcher.expect("MULTI", "EXISTS k", ":0");
        caller.expect(PLAIN, "GET n", "$1 1");
        for way in ATOMIC {
            caller.expect(way, &format!("{set}; {set}; DEL k"), ":1");
        }
    });
}

#[test]
fn with_full_memory_each_way_runs_only_what_frees_or_moves_data() {
    on_each_route(1, &["--max-memory", "1mb"], |_, caller| {
        let jobs = format!("RPUSH jobs{}", " job".repeat(100));
        caller.expect(PLAIN, &format!("{jobs}; SET k old; SETRANGE large 1100000 x"), ":1100001");
        for way in WRITES {
            caller.expect_error(way, "SET new 1", "OOM", FULL);
            caller.expect_error(way, "MSETEX 1 new 1", "OOM", FULL);
            caller.expect_error(way, "INCREX new", "OOM", FULL);
            caller.expect(way, "DELEX new IFEQ 1", ":0");
            caller.expect(way, "LPOP jobs", "$3 job");
            caller.expect(way, "SET k new", "+OK");
            caller.expect(way, "RENAME k longer; RENAME longer k", "+OK");
        }
        // A request that removes something may add up to 1 KiB.
        for way in ATOMIC {
            caller.expect(way, &format!("LPOP jobs; RPUSH done {}; EXISTS done", "x".repeat(700)), ":1");
            caller.expect_error(way, &format!("LPOP jobs; RPUSH done {}", "x".repeat(1_100)), "OOM", FULL);
        }
        for way in READS {
            caller.expect(way, "LLEN jobs", &format!(":{}", 100 - WRITES.len() - ATOMIC.len()));
        }
        caller.expect(PLAIN, "DELEX k IFEQ new", ":1");
        caller.expect(PLAIN, "FLUSHDB; SET new 1", "+OK");
    });
}

#[test]
fn the_time_limit_stops_reads_and_writes_on_each_way() {
    on_each_route(2, &["--max-request-time", "0.003"], |_, caller| {
        let members = String::from_iter((0..5_000).map(|number| format!(" 1 {number}")));
        caller.expect(PLAIN, &format!("ZADD z{members}"), ":5000");
        // A union of these visits five million members.
        let sets = format!("1000{}", " z".repeat(1_000));
        for (ways, lines) in [
            (READS, format!("ZUNION {sets}")),
            (WRITES, format!("ZUNIONSTORE k {sets}")),
            (ATOMIC, format!("INCR k{}", "; ZUNIONSTORE k 1 z".repeat(300))),
        ] {
            ways.iter().for_each(|way| caller.expect_error(way, &lines, "ERR", "--max-request-time"));
        }
        for (command, script) in
            [("EVAL", "redis.call('INCR', 'k') while true do end"), ("EVAL_RO", "while true do end")]
        {
            caller.client.submit(&[command, script, "0"]).assert_contains("--max-request-time");
        }
        caller.expect(PLAIN, "EXISTS k", ":0");
    });
}

#[test]
fn a_scan_takes_a_count_above_10_000_on_each_way() {
    on_each_route(2, &[], |_, caller| {
        let fill = "for\ti=1,10100\tdo\tredis.call('MSET',i,1)redis.call('SADD','s',i)redis.call('HSET','h',i,1)\
                    redis.call('ZADD','z',1,i)end";
        caller.expect(PLAIN, &format!("EVAL {fill} 0; SCARD s"), ":10100");
        for (scan, way) in ["SCAN", "SSCAN s", "HSCAN h", "ZSCAN z"].iter().cycle().zip(READS) {
            caller.expect(way, &format!("{scan} 0 MATCH none COUNT 1000000"), "*2 $1 0 *0");
        }
        caller.expect(PLAIN, "FLUSHDB", "+OK");
    });
}
