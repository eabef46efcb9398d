//! A user's permissions, which also hold in transactions, scripts, functions and `ONCE`.

use crate::cluster::Cluster;
use crate::pauses::without_pauses;
use crate::ways::{PLAIN, READS, WRITES};

const USERS: &str =
    "user default off\nuser app on >APP-PASSWORD ~untouched ~own %R~readable %W~writable &own +@all -strlen -decr";
const KEY: &str = "No permissions to access a key";

#[test]
fn permissions_hold_on_each_way() {
    let test = |cluster: &mut Cluster| {
        (0..2).for_each(|position| cluster.await_latest_format(position));
        cluster.prepare_ways();
        for route in cluster.routes() {
            let mut caller = cluster.caller_as(Some("app"), route);
            for (ways, allowed, reply, refused, error) in [
                (READS, "EXISTS own readable", ":0", "EXISTS own foreign", KEY),
                (READS, "LLEN readable", ":0", "GET writable", KEY),
                (READS, "SORT_RO own", "*0", "STRLEN own", "no permissions to run the 'strlen' command"),
                (WRITES, "SET writable 1", "+OK", "SET readable 1", KEY),
                (WRITES, "MSETEX 2 own 1 writable 1 XX", ":0", "MSETEX 2 own 1 readable 1", KEY),
                (WRITES, "DELEX own IFNE 1", ":0", "DELEX writable IFNE 1", KEY),
                (WRITES, "COPY readable writable", ":0", "COPY writable own", KEY),
                (WRITES, "DEL own", ":0", "DECR own", "no permissions to run the 'decr' command"),
                (WRITES, "PUBLISH own 1", ":0", "PUBLISH foreign 1", "No permissions to access a channel"),
            ] {
                for way in ways {
                    caller.expect(way, allowed, reply);
                    caller.expect_error(way, refused, "", error);
                }
            }
            caller.expect(PLAIN, "EXISTS own readable", ":0");
        }
    };
    without_pauses(|| Cluster::with_users(2, USERS, &[]), test);
}
