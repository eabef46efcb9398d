//! The commands of Redis 8 for locks, counters and sessions. `tests/redis` compares their replies with Redis'.

use crate::cluster::{Cluster, STANDALONE};
use crate::ways::{PLAIN, READS, Route, WRITES, is_within, on_each_route};

/// The digest of `1`.
const DIGEST: &str = "65cd25028f98f158";

#[test]
fn locks_counters_and_sessions_work_on_each_way() {
    on_each_route(2, &[], |cluster, caller| {
        let mut cache = cluster.caller(Route { protocol: 3, ..caller.route });
        cache.expect(PLAIN, "CLIENT TRACKING ON", "+OK");
        let floats = if caller.route.protocol == 3 { "*2 ,2.5 ,1.5" } else { "*2 $3 2.5 $3 1.5" };
        for (way, read) in WRITES.iter().zip(READS) {
            for (line, reply, changes) in [
                ("MSETEX 2 other k k 1 NX EX 1000", ":1", true),
                ("MSETEX 2 new 1 k 2 XX", ":0", false),
                ("SET k 2 IFNE 1 GET", "$1 1", false),
                (&format!("SET k 0 IFDEQ {DIGEST}"), "+OK", true),
                ("INCREX k BYINT 2 UBOUND 1", "*2 :0 :0", false),
                ("INCREX k BYINT 2 UBOUND 1 SATURATE", "*2 :1 :1", true),
                (&format!("DELEX k IFDNE {DIGEST}"), ":0", false),
                ("INCREX k BYFLOAT 1.5", floats, true),
                ("DELEX k IFEQ 2.5", ":1", true),
            ] {
                cache.submit(read, "DIGEST k");
                caller.expect(way, line, reply);
                assert_eq!(cache.messages().len(), usize::from(changes), "{line} {way:?} by {:?}", caller.route);
            }
            caller.expect_that(PLAIN, "TTL other", |it| is_within(it, 1..=1000));
            caller.expect(PLAIN, "SET other 1", "+OK");
            caller.expect(read, "DIGEST other", &format!("$16 {DIGEST}"));
            caller.expect(way, "DELEX other", ":1");
        }
        assert!(cluster.run_member("verify").contains("the same keys"));
    });
}

#[test]
fn counters_and_sessions_outlast_a_restart() {
    let mut cluster = Cluster::with_data(1, &[STANDALONE]);
    let lines = "MSETEX 2 a 1 b 2 EXAT 4102444800; INCREX a BYFLOAT 0.1 EX 5 ENX; SET c 3 IFNE 1; DELEX b IFNE 1";
    cluster.caller(cluster.routes()[1]).expect(PLAIN, lines, ":1");
    cluster.kill(0);
    cluster.restart(0);
    let mut caller = cluster.caller(cluster.routes()[1]);
    caller.expect(PLAIN, "MGET a b c", "*3 $3 1.1 $-1 $1 3");
    caller.expect(PLAIN, "EXPIRETIME a", ":4102444800");
}
