//! What others learn of a request: subscribers, caches, watchers, blocked clients, monitors and the statistics.

use crate::cluster::await_text;
use crate::ways::{PLAIN, READS, Route, WRITES, on_each_route};

const INVALIDATION: &str = ">2 $10 invalidate *1 $1 k";

#[test]
fn a_write_on_each_way_is_noticed_once() {
    on_each_route(2, &[], |cluster, caller| {
        let database = caller.route.database;
        caller.expect(PLAIN, "CONFIG SET notify-keyspace-events K$", "+OK");
        let channel = format!("__keyspace@{database}__:k");
        let event = format!(">3 $7 message ${} {channel} $6 incrby", channel.len());
        let observers = cluster.routes().into_iter().map(|route| {
            let [mut subscriber, cache] = [(); 2].map(|()| cluster.caller(Route { protocol: 3, database, ..route }));
            subscriber.expect_that(PLAIN, &format!("SUBSCRIBE {channel}"), |it| it.ends_with(":1"));
            (subscriber, cache)
        });
        let mut observers = Vec::from_iter(observers);
        for (way, count) in WRITES.iter().zip(1..) {
            for (_, cache) in &mut observers {
                cache.expect_that(PLAIN, "CLIENT TRACKING ON; WATCH k; EXISTS k", |it| it.starts_with(':'));
            }
            caller.expect(way, "INCR k", &format!(":{count}"));
            for (subscriber, cache) in &mut observers {
                let context = format!("{way:?} by {:?}, seen by {:?}", caller.route, cache.route);
                assert_eq!(subscriber.read(), event, "{context}");
                assert_eq!(cache.messages(), [INVALIDATION], "{context}");
                assert_eq!(cache.submit("MULTI", "PING"), "_", "{context}");
            }
        }
        for (subscriber, _) in &mut observers {
            assert_eq!(subscriber.messages(), [""; 0], "{:?}, seen by {:?}", caller.route, subscriber.route);
        }
    });
}

#[test]
fn a_read_on_each_way_is_tracked_and_disturbs_no_watch() {
    on_each_route(2, &[], |cluster, writer| {
        let mut cache = cluster.caller(Route { protocol: 3, ..writer.route });
        cache.expect(PLAIN, "CLIENT TRACKING ON", "+OK");
        for way in READS {
            writer.expect(PLAIN, "WATCH k", "+OK");
            cache.expect(way, "LLEN other; GETBIT k 0", ":0");
            writer.expect("MULTI", "SET unread 1; SET k 1; SET k 2", "+OK");
            assert_eq!(cache.messages(), [INVALIDATION], "{way:?} by {:?}", cache.route);
        }
    });
}

#[test]
fn a_script_that_only_reads_is_tracked_also_once_it_needs_no_entry() {
    on_each_route(2, &[], |cluster, writer| {
        let mut cache = cluster.caller(Route { protocol: 3, ..writer.route });
        cache.expect(PLAIN, "CLIENT TRACKING ON", "+OK");
        for _ in 0..3 {
            cache.expect("EVAL", "LPOP none; GETBIT k 0", ":0");
            writer.expect(PLAIN, "SET k 1", "+OK");
            assert_eq!(cache.messages(), [INVALIDATION], "{:?}", cache.route);
        }
    });
}

#[test]
fn a_write_on_each_way_ends_the_waits_for_its_keys() {
    on_each_route(2, &[], |cluster, writer| {
        for route in cluster.routes() {
            let route = Route { protocol: 2, database: writer.route.database, ..route };
            let [mut worker, mut reader, mut observer] = [(); 3].map(|()| cluster.caller(route));
            for way in WRITES {
                worker.client.send(b"BLPOP jobs 0\r\n").expect("it is read");
                reader.client.send(b"XREAD BLOCK 0 STREAMS events $\r\n").expect("it is read");
                await_text("both wait", || observer.client.submit_line("INFO clients"), "blocked_clients:2\r");
                writer.expect(way, "XADD events MAXLEN 1 * f v; RPUSH jobs job", ":1");
                let (job, event) = (worker.read(), reader.read());
                assert_eq!(job, "*2 $4 jobs $3 job", "{way:?} by {:?} for {route:?}", writer.route);
                assert!(event.ends_with("$1 f $1 v"), "{way:?} by {:?} for {route:?}: {event}", writer.route);
            }
        }
    });
}

/// Redis has no `ONCE`, so nothing says how its command is shown or counted.
#[test]
fn a_command_on_each_way_is_shown_and_counted_once() {
    on_each_route(1, &[], |cluster, caller| {
        caller.expect(PLAIN, "SET k 1", "+OK");
        let mut monitor = cluster.caller(caller.route);
        monitor.expect(PLAIN, "MONITOR", "+OK");
        let lookups = ["keyspace_hits:2\r", "keyspace_misses:1\r"];
        for (ways, lines, name, counts) in [
            (READS, "STRLEN k; STRLEN k; STRLEN none", "STRLEN", &lookups[..]),
            (
                WRITES,
                "RPUSH list 1; RPUSH list 2; RPUSH k 3",
                "RPUSH",
                &["errorstat_WRONGTYPE:count=1\r", "failed_calls=1\r"],
            ),
        ] {
            for way in ways.iter().filter(|way| !way.ends_with("ONCE")) {
                caller.expect(PLAIN, "CONFIG RESETSTAT", "+OK");
                caller.submit(way, lines);
                let calls = format!("cmdstat_{}:calls=3,", name.to_lowercase());
                let info = caller.submit(PLAIN, "INFO everything");
                for count in counts.iter().chain([&&*calls]) {
                    assert!(info.contains(count), "{way:?} by {:?}: no {count:?} in {info}", caller.route);
                }
                let lines = std::iter::repeat_with(|| monitor.read()).take_while(|line| !line.contains("everything"));
                let shown = Vec::from_iter(lines.filter(|line| line.contains(&format!("] \"{name}\""))));
                let database = format!(" [{} ", caller.route.database);
                assert!(shown.len() == 3 && shown.iter().all(|it| it.contains(&database)), "{way:?}: {shown:?}");
            }
        }
    });
}
