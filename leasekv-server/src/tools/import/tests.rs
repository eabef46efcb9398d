//! Whole imports between scripted servers.

use std::io::Write;

use super::test_servers::{Scripted, assert_has, options, printed};
use crate::redis::parse::request;
use crate::server::backup::seal::Sealer;

const STRING: &str = "TYPE k => string; STRLEN => :1; GETRANGE => v";
const LIST: &str = "TYPE k => list; LLEN => :2; LRANGE k => [a b]";
const SET: &str = "TYPE k => set; SCARD => :2; SSCAN => [0 [a b]]; SMISMEMBER => [:1 :1]";
const SORTED_SET: &str = "TYPE k => zset; ZCARD => :1; ZRANGE => [1 1.5]";
const HASH: &str =
    "TYPE k => hash; HLEN => :2; HSCAN => [0 [f v g w]]; HMGET => [v w]; HPEXPIRETIME k => [:-1 :4000000000000]";
const STREAM: &str = "TYPE k => stream; XLEN => :1; XRANGE => [[1-2 [f v]]]; XINFO CONSUMERS => [[name c]]; \
    XINFO GROUPS => [[name g last-delivered-id 1-2 entries-read :6 consumers :1 pending :1]]; \
    XPENDING => [[1-2 c :9000000000000 :3]]; XINFO STREAM => [last-generated-id 5-0 max-deleted-entry-id 4-0 entries-added :7]";
/// A target that is empty at the start of an import, and has a key at its end.
const FILLED: &str = "0: DBSIZE => :0 then :0 then :1";
const EQUAL: &str = "both sides are equal\n";

/// A source that lists the key `k`, and a target that lists no keys. Both reply by the rules in `value`.
fn sides(value: &str, source: &str, target: &str) -> [Scripted; 2] {
    [format!("{source}; 0: SCAN => [0 [k]]; 0: DBSIZE => :1"), target.to_owned()]
        .map(|rules| Scripted::new(&format!("{rules}; {value}")))
}

/// Returns the target's writes, and all that the import prints.
fn run(source: &str, target: &Scripted, given: &str) -> String {
    let result = super::run(source, &options(given), &target.destination()).and_then(|result| result);
    let mut state = target.state();
    assert!(result.is_err() || state.marker.is_empty(), "the marker stays");
    let writes = std::mem::take(&mut state.writes).join(", ");
    format!("<{writes}>\n{}{}", printed(), result.unwrap_or_else(|problem| format!("failed: {problem}")))
}

fn import([source, target]: &[Scripted; 2], given: &str) -> String {
    run(&format!("redis://{}", source.address), target, given)
}

#[test]
fn each_type_is_copied() {
    let empty =
        format!("XINFO GROUPS => []; XRANGE => []; XINFO STREAM => [last-generated-id 5-0 length :0]; {STREAM}");
    for (value, writes) in [
        (STRING, "MSET k v"),
        // An interruption must not separate a string from its TTL.
        (&format!("{STRING}; PEXPIRETIME k => :4000000000000"), "SET k v PXAT 4000000000000"),
        (LIST, "RPUSH k a b"),
        (&format!("{LIST}; PEXPIRETIME k => :4000000000000"), "RPUSH k a b, PEXPIREAT k 4000000000000"),
        (SET, "SADD k a b"),
        (SORTED_SET, "ZADD k 1.5 1"),
        (HASH, "HSET k f v g w, HPEXPIREAT k 4000000000000 FIELDS 1 g"),
        (
            STREAM,
            "XGROUP CREATE k g 1-2 MKSTREAM ENTRIESREAD 6, XGROUP CREATECONSUMER k g c, XADD k 1-2  , \
             XCLAIM k g c 0 1-2 FORCE JUSTID RETRYCOUNT 3 TIME 0, XTRIM k MAXLEN 0, XSETID k 0-0, XADD k 1-2 f v, \
             XSETID k 5-0 ENTRIESADDED 7 MAXDELETEDID 4-0",
        ),
        (&empty, "XADD k 0-1  , XTRIM k MAXLEN 0, XSETID k 0-0, XSETID k 5-0 ENTRIESADDED 0 MAXDELETEDID 0-0"),
    ] {
        assert_has(&import(&sides(value, "", ""), "").replace("0: ", ""), &format!("<{writes}> & {EQUAL} & !warning"));
    }
}

#[test]
fn each_difference_is_found() {
    let expiring: &str = &format!("{STRING}; PEXPIRETIME k => :4000000000000");
    for (value, target, expected) in [
        (STRING, "TYPE k => none; GETRANGE => ''", "only the source has it"),
        (STRING, "TYPE k => none; PEXPIRETIME => :-2", "only the source has it"),
        (&format!("STRLEN => :2; {STRING}"), "STRLEN => :1", "the target has a different value"),
        (LIST, "LLEN => :3", "the target has a different value"),
        (STRING, "TYPE k => list; GETRANGE => -WRONGTYPE no", "the target has a different type"),
        (STRING, "GETRANGE => w", "the target has a different value & differ in 1 key & Run the same command again"),
        (STRING, "PEXPIRETIME => :4000000000000", "the target has a different TTL"),
        (STRING, "15: SCAN => [0 [x]]", "\"x\" in database 15: only the target has it"),
        (STRING, "0: SCAN => [0 [k x]]; PTTL => :2001", "\"x\" in database 0: only the target has it & !\"k\""),
        (STRING, "0: SCAN => [0 [x]]; PTTL => :1999", EQUAL),
        (STRING, "0: SCAN => [0 [x leasekv:import]]; PTTL x => :-2", EQUAL),
        (&format!("{STRING}; PEXPIRETIME k => :1"), "TYPE k => none; PEXPIRETIME => :-2", EQUAL),
        (expiring, "PEXPIRETIME => :4000000001999", EQUAL),
        (expiring, "PEXPIRETIME => :3999999997999", "the target has a different TTL"),
        (expiring, "PEXPIRETIME => :-1", "the target has a different TTL"),
        (LIST, "LRANGE k => [b a]", "the target has a different value"),
        (SET, "SMISMEMBER => [:1 :0]", "the target has a different value"),
        (SET, "SCARD => :3", "the target has a different value"),
        (SORTED_SET, "ZRANGE => [1 1.50]", EQUAL),
        (SORTED_SET, "ZRANGE => [1.0 1.5]", "the target has a different value"),
        (SORTED_SET, "ZRANGE => [1 1.6]", "the target has a different value"),
        (SORTED_SET, "ZRANGE => [1 1.5 2 2]", "the target has a different value"),
        (HASH, "HMGET => [v x]", "the target has a different value"),
        (HASH, "HPEXPIRETIME => [:-1 :-1]", "a field has a different TTL in the target"),
        (HASH, "TYPE k => none; HMGET => [nil nil]", "only the source has it"),
        (
            &format!("{HASH}; HPTTL k => [:-2]"),
            "HLEN => :3; HSCAN => [0 [h]]; HPTTL => [:2001]",
            "the target has a different value",
        ),
        (&format!("{HASH}; HPTTL k => [:-2]"), "HLEN => :3; HSCAN => [0 [h]]; HPTTL => [:1999]", EQUAL),
        (HASH, "INFO => log_version:8", "<> & has not switched to log version 9"),
        (STREAM, "XINFO CONSUMERS => [[name d]]", "the target has different consumer groups"),
        (STREAM, "XPENDING => [[1-2 c :9000000000000 :4]]", "the target has different consumer groups"),
        (STREAM, "XPENDING => [[1-2 d :9000000000000 :3]]", "the target has different consumer groups"),
        (STREAM, "XPENDING => [[1-2 c :0 :3]]", "the target has different consumer groups"),
        (STREAM, "XPENDING => []", "the target has different consumer groups"),
        (STREAM, "XINFO STREAM => [last-generated-id 5-0 entries-added :7]", "the target has a different value"),
    ] {
        assert_has(&import(&sides(value, "", target), ""), expected);
    }
}

#[test]
fn ttls_are_left_unread_only_if_info_shows_that_there_are_none() {
    const NONE: &str = "INFO => db0:keys=1,expires=0,subexpiry=0";
    const EXPIRING: &str = "PEXPIRETIME k => :4000000000000";
    let empty: &str = "TYPE k => string; STRLEN => :0; GETRANGE => ''";
    let hash: &str = &format!("HPEXPIRETIME k => [:-1 :-1]; {HASH}");
    for (value, source, target, expected) in [
        (STRING, NONE, &*format!("INFO => db0:keys=2,expires=1; {EXPIRING}"), "the target has a different TTL"),
        (hash, NONE, "INFO => db0:keys=2,expires=0,subexpiry=1; HPEXPIRETIME => [:-1 :9]", "a field has a different"),
        (empty, NONE, "INFO => db0:keys=1,expires=0; TYPE => none; PEXPIRETIME => :-2", "only the source has it"),
        (STRING, &format!("INFO => db0:keys=1,expires=1; {EXPIRING}"), "INFO => db0:expires=0", "a different TTL"),
        // This `INFO` does not count the key that `DBSIZE` counts.
        (STRING, &format!("INFO => db0:keys=0,expires=0; {EXPIRING}"), EXPIRING, "SET k v PXAT & both sides are equal"),
    ] {
        assert_has(&import(&sides(value, source, target), ""), expected);
    }
}

#[test]
fn a_string_may_have_16_mib() {
    for (length, expected) in [(16 << 20, EQUAL), ((16 << 20) + 1, "not carried over & its value has more than 16 MiB")]
    {
        assert_has(&import(&sides(&format!("STRLEN => :{length}; {STRING}"), "", ""), ""), expected);
    }
}

#[test]
fn the_clocks_of_the_two_sides_need_not_agree() {
    const HOUR_MS: i64 = 3_600_000;
    let reported = |hours: i64| format!("PEXPIRETIME k => :{}", 4_000_000_000_000 + hours * HOUR_MS);
    let sides = sides(STRING, &format!("TIME => {HOUR_MS}; {}", reported(0)), &format!("TIME => {}", 3 * HOUR_MS));
    import(&sides, "");
    let write = sides[1].take("PXAT").remove(0);
    let expiry_ms: i64 = write.rsplit(' ').next().and_then(|it| it.parse().ok()).expect("a time");
    assert!(expiry_ms.abs_diff(4_000_000_000_000 + 2 * HOUR_MS) < 600_000, "{write}");
}

#[test]
fn a_source_that_may_lack_keys_is_refused() {
    for (source, expected) in [
        ("INFO => redis_mode:sentinel", "<> & is a Sentinel"),
        ("INFO => redis_mode:cluster; CLUSTER SLOTS => [[:0 :16383 [h]]]", EQUAL),
        ("INFO => server_mode:cluster; CLUSTER SLOTS => [[:0 :16382 [h]]]", "<> & does not have all slots"),
        ("HELLO => [mode cluster]; CLUSTER SLOTS => -NOPERM no", "<> & +cluster|slots"),
        ("INFO => role:slave", "the source is a replica & both sides are equal"),
        ("INFO => role:slave master_link_status:down", "<> & without a link to its master"),
        ("INFO => loading:1 then loading:0", "it is loading its keys & both sides are equal"),
        ("INFO all => role:slave", "has become a replica & name the current master"),
        ("TYPE k => -MOVED 1 h:1", "keys are at h:1 & name the current master"),
        ("PING => -NOAUTH no", "<> & needs a password"),
        ("SCAN => -NOPERM no", "<> & does not list its keys"),
        ("INFO => -NOPERM no; SELECT => -NOPERM no", "<> & does not show which databases"),
        ("INFO => -NOPERM no; SELECT => -ERR unknown command", "0: MSET k v & left out: any databases other than 0"),
        ("INFO => maxmemory:1048575", "<> & would evict"),
        ("INFO => maxmemory:1048576", EQUAL),
        ("INFO => maxmemory:1048575 maxmemory_policy:noeviction", "may then refuse writes & both sides are equal"),
        ("INFO stats => evicted_keys:1 then evicted_keys:3", "<> & has evicted 2 keys & To start again"),
        ("DBSIZE => :2", "SCAN has left out 1 key & name the current master"),
        ("DBSIZE => :2; INFO => db0:keys=2,expires=1", "seem to have expired; both sides are equal"),
        ("DBSIZE => :3; INFO => db0:keys=3,expires=1", "SCAN has left out 2 keys"),
        ("DBSIZE => :99; INFO => db0:keys=99,expires=99", "SCAN has left out 98 keys"),
        ("INFO all => a then a then rdb_changes_since_last_save:1", "still being written"),
        ("INFO all => connected_slaves:2 then connected_slaves:2 then connected_slaves:1", "a replica has left"),
        ("INFO all => connected_slaves:1 then connected_slaves:1 then connected_slaves:2", EQUAL),
    ] {
        assert_has(&import(&sides(STRING, source, ""), ""), expected);
    }
}

#[test]
fn keys_go_to_the_selected_databases_or_are_named() {
    let written = "INFO all => a then a then rdb_changes_since_last_save:1";
    let listed = &*format!("{FILLED}; 0: SCAN => [0 [k]]");
    for (source, target, given, expected) in [
        ("", FILLED, "", "imported 1 key; both sides are equal\n"),
        ("INFO => db15:keys=1; 15: SCAN => [0 [k]]", "", "", "<0: MSET k v, 15: MSET k v> & both sides are equal"),
        ("INFO => db16:keys=1; 16: SCAN => [0 [k]]", "", "", "<0: MSET k v> & only the databases 0 to 15 & failed"),
        ("3: SCAN => [0 [k]]", "0: DBSIZE => :9", "database=3", "<3: MSET k v> & both sides are equal"),
        ("3: SCAN => [0 [k]]", "3: DBSIZE => :9", "database=3 into=5", "<5: MSET k v> & both sides are equal"),
        ("", "5: DBSIZE => :2", "database=3 into=5", "<> & has 2 keys already in database 5"),
        ("", "15: DBSIZE => :1", "", "<> & has 1 key already. Nothing & !--existing"),
        ("", "", "match=x*", "<> & left out: the keys outside --match \"x*\" & failed & select none & !not finished"),
        ("0: DBSIZE => :0; 0: SCAN => [0 []]", "", "match=x*", "<> & failed: imported 0 keys & selects no key"),
        ("", listed, "match=k* match=k", "<0: MSET k v> & outside --match \"k*\" --match \"k\"; both & !failed"),
        ("", listed, "match=x* match=k", "<0: MSET k v> & failed & \"x*\" selects no key & !\"k\" selects"),
        (written, FILLED, "exclude=x*", "left out: the keys that match --exclude \"x*\"; both sides are equal"),
        ("INFO k => db0:keys=1", "", "database=2", "<> & left out: database 0\n & failed & select none"),
        ("INFO => -NOPERM no", "", "database=2", "<> & left out: database 0\n & failed & select none"),
        (
            &format!("{written}; INFO k => db1:keys=1"),
            FILLED,
            "database=0",
            "left out: database 1; both sides are equal",
        ),
        (&format!("{written}; INFO k => db0:keys=1"), "", "database=0", "still being written"),
        ("TYPE k => ReJSON-RL", "", "", "not carried over: \"k\" in database 0: its type ReJSON-RL & add --exclude"),
        ("TYPE k => -NOPERM no", "", "", "not carried over & 1 key could not be carried over"),
        ("PEXPIRETIME k => :-2", "", "", "<> & both sides are equal"),
        ("SCAN => [0 [leasekv:import]]; TYPE => string", "", "", "<> & reserved for the import's marker"),
        ("", "MSET => -ERR no", "", "<0: MSET k v, 0: DEL k> & the target refuses it: ERR no"),
        ("", "MULTI => -OOM no", "", "raise --max-memory"),
        ("", "DBSIZE => -NOPERM no", "", "<> & ~* +@all"),
    ] {
        assert_has(&import(&sides(STRING, source, target), given), expected);
    }
    let server = Scripted::new("");
    assert_has(&run(&format!("redis://{}", server.address), &server, "database=1"), "are the same");
    assert_eq!(server.state().marker, []);
}

#[test]
fn the_marker_is_in_database_0_or_in_that_of_into() {
    for (given, expected) in [("database=3", "0: "), ("database=3 into=5", "5: ")] {
        let sides = sides(STRING, "3: SCAN => [0 [k]]", "");
        assert_has(&import(&sides, given), EQUAL);
        let requests = sides[1].take("leasekv:import");
        assert!(!requests.is_empty() && requests.iter().all(|it| it.starts_with(expected)), "{requests:?}");
    }
}

#[test]
fn what_the_target_lacks_is_named() {
    let commands = "INFO all => cmdstat_geoadd:calls=1, cmdstat_geopos:calls=0, cmdstat_get:calls=1, cmdstat_psync:calls=1, \
                    cmdstat_memory|purge:calls=1, cmdstat_bf.add:calls=10,";
    for (source, target, expected) in [
        ("INFO => maxmemory_policy:allkeys-lru", "", "has maxmemory-policy allkeys-lru"),
        ("CONFIG GET maxmemory-policy => [maxmemory-policy volatile-ttl]", "", "has maxmemory-policy volatile-ttl"),
        ("INFO => maxmemory_policy:noeviction", "", "!warning"),
        (commands, "", "the target lacks: BF.ADD, GEOADD. Check"),
    ] {
        assert_has(&import(&sides(STRING, source, target), ""), &format!("{expected} & {EQUAL}"));
    }
}

fn events(letters: &str) -> String {
    format!("CONFIG GET notify => [notify-keyspace-events {letters}]")
}

/// The letters of each `CONFIG SET` that a server has got.
fn settings(server: &Scripted) -> String {
    Vec::from_iter(server.take("CONFIG SET").iter().filter_map(|it| it.rsplit(' ').next())).join(" ")
}

#[test]
fn the_sources_notifications_are_added_to_the_targets_unless_keys_are_selected() {
    for (source, target, given, set, expected) in [
        ("Ex", "''", "", "xE", "notify-keyspace-events to xE"),
        ("Exoc", "Kl", "exclude=x", "lxKE", "!warning"),
        ("Ex", "AE", "", "", "!notify"),
        ("''", "AE", "", "", "!notify"),
        ("Ex", "''", "database=0", "", "left out: the source's notify-keyspace-events Ex; both"),
    ] {
        let sides = sides(STRING, &events(source), &format!("{}; {FILLED}", events(target)));
        assert_has(&import(&sides, given), &format!("{expected} & {EQUAL}"));
        assert_eq!(settings(&sides[1]), set, "{source} to {target}");
    }
    let sides = sides(STRING, &events("Ex"), "DBSIZE => :1");
    assert_has(&import(&sides, ""), "is not empty");
    assert_eq!(settings(&sides[1]), "");
}

#[test]
fn a_set_whose_members_have_ttls_is_named_and_so_are_ttls_that_cannot_be_read() {
    const COUNTED: &str = "INFO => db0:keys=1,subexpiry=1";
    const NAMED: &str = "not carried over: \"k\" in database 0 & failed";
    const UNREAD: &str = "failed: in the source's database 0, INFO counts TTLs of elements";
    for (value, source, expected) in [
        (SET, "SPTTL k MEMBERS 2 a b => [:-1 :5000]; SPTTL => [:-2]", &*format!("{NAMED} & members have TTLs")),
        (SET, "SPTTL => -NOPERM no", NAMED),
        (SET, "SPTTL k => [:-1 :-1]; SPTTL => [:-2]; DBSIZE => :2; 0: SCAN => [0 [k h]]; TYPE h => none", EQUAL),
        (SET, "SPTTL => -ERR unknown command", UNREAD),
        (SORTED_SET, "SPTTL => [:-2]", UNREAD),
        (SORTED_SET, "INFO => db0:keys=1,keys_with_volatile_items=1", UNREAD),
        // Redis still counts a hash whose last TTL `HPERSIST` has removed.
        (&format!("HPEXPIRETIME k => [:-1 :-1]; {HASH}"), "", EQUAL),
    ] {
        assert_has(&import(&sides(value, &format!("{source}; {COUNTED}"), ""), ""), expected);
    }
    let sides = sides(SET, "INFO => db0:keys=1,subexpiry=0; SPTTL => [:-2]", "");
    assert_has(&import(&sides, ""), EQUAL);
    assert!(sides[0].take("SPTTL k").is_empty());
}

#[test]
fn libraries_are_copied_only_with_all_keys() {
    const LIBRARY: &str = "FUNCTION LIST => [[library_name a library_code text]]";
    const LEFT_OUT: &str = "!copied the library & left out: the source's libraries of functions; both";
    for (source, target, given, expected) in [
        (LIBRARY, LIBRARY, "", "copied the library a & !left out & both sides are equal"),
        (LIBRARY, LIBRARY, "exclude=x", "copied the library a & both sides are equal"),
        (LIBRARY, "", "", "differ in the library a"),
        (LIBRARY, "FUNCTION LOAD => -ERR no", "", "the target refuses the library & --match '*'"),
        (LIBRARY, "0: SCAN => [0 [k]]", "match=*", LEFT_OUT),
        (LIBRARY, "", "database=0", LEFT_OUT),
        ("FUNCTION => -NOPERM no", "", "", LEFT_OUT),
        ("FUNCTION => -NOPERM no; INFO => number_of_libraries:0", "", "", "!left out & both sides are equal"),
        ("FUNCTION => -ERR unknown command", "", "", "!left out & both sides are equal"),
        ("FUNCTION => -ERR unknown command; INFO => number_of_libraries:1", "", "", "failed: the source has libraries"),
        ("FUNCTION => -NOPERM no; INFO => number_of_libraries:1", "", "database=0", LEFT_OUT),
        ("", LIBRARY, "", "!library & both sides are equal"),
    ] {
        assert_has(&import(&sides(STRING, source, &format!("{target}; {FILLED}")), given), expected);
    }
    for (info, expected) in [("", "removed from the target: the library a"), ("run_id:b", "the target keeps libraries")]
    {
        let sides = sides(STRING, LIBRARY, &format!("{LIBRARY}; GETRANGE => w then v"));
        assert_has(&import(&sides, ""), "failed");
        sides[0].set(&format!("FUNCTION LIST => []; INFO => {info}"));
        assert_has(&import(&sides, ""), expected);
        assert_eq!(sides[1].take("FUNCTION DELETE a").len(), usize::from(info.is_empty()));
    }
}

#[test]
fn only_the_same_import_continues_and_it_removes_only_its_own_copies() {
    const DELETED: &str = "0: SCAN => [0 [other]]; TYPE k => none";
    for (source, target, given, expected) in [
        ("", "", "", "<> & continuing the import & both sides are equal"),
        ("", "LRANGE k => [a] then [a b]", "", "<0: DEL k, 0: RPUSH k a b> & both sides are equal"),
        ("", "", "match=k*", "<> & it has an unfinished import from"),
        ("", "", "database=0", "<> & it has an unfinished import from"),
        ("", "", "exclude=k", "<0: DEL k> & it is excluded"),
        ("INFO => run_id:b", "", "exclude=k", "<0: DEL k> & it is excluded"),
        ("", "1: SCAN => [0 [k]]", "", "<> & not written by the import: \"k\" in database 1 & has 1 key that another"),
        (DELETED, "", "", "<0: DEL k> & the source lacks it"),
        (&format!("{DELETED}; INFO => evicted_keys:1"), "", "", "<> & the target keeps 1 key"),
        ("INFO => run_id:b", "", "", "are missing on both sides & both sides are equal"),
        ("DBSIZE => :0", "", "", "<> & the source has no keys any more"),
    ] {
        let sides = sides(LIST, "", "LRANGE k => [a] then [a b]");
        assert_has(&import(&sides, ""), "failed");
        sides[0].set(source);
        sides[1].set(&format!("{target}; 0: SCAN => [0 [k leasekv:import]]; 0: DBSIZE => :2"));
        assert_has(&import(&sides, given), expected);
    }
}

/// Restores a backup of these requests. The name under which values are built is shown as `NEW`.
fn restore(requests: &str, target: &Scripted, given: &str) -> String {
    let mut file = tempfile::NamedTempFile::new().expect("a file");
    let mut bytes = Vec::new();
    let mut sealer = Sealer::new(None, &mut bytes);
    for words in requests.split(", ") {
        request(&Vec::from_iter(words.split(' ').map(str::as_bytes)), &mut sealer).expect("memory takes anything");
    }
    sealer.end().and_then(|()| file.write_all(&bytes)).expect("it is written");
    let text = run(&file.path().to_string_lossy(), target, given);
    text.find("leasekv:import:").map_or(text.clone(), |at| text.replace(&text[at..at + 31], "NEW"))
}

#[test]
fn a_backup_is_restored_as_the_options_say() {
    const TWO: &str = "SET a 1, SELECT 2, SET b 2";
    const FIELDS: &str = "DEL h, HSET h f v g w, HPEXPIREAT h 1 FIELDS 1 f";
    const EXTRAS: &str = "SCRIPT LOAD s, FUNCTION LOAD REPLACE text, SET a 1";
    for (requests, target, given, expected) in [
        (TWO, "", "", "<0: SET a 1 NX, 2: SET b 2 NX, 0: DEL NEW & restored 2 keys\n & !left out"),
        (TWO, "2: DBSIZE => :1", "", "<> & --existing keep"),
        (TWO, "", "database=2", "<2: SET b 2 NX, 2: DEL NEW> & left out: 1 key of database 0"),
        (TWO, "", "database=0 into=3", "<3: SET a 1 NX, 3: DEL NEW> & restored 1 key\n"),
        (TWO, "0: SET a => nil", "", "kept: \"a\" & failed: restored 1 key; kept 1 key & --into M & !not finished"),
        (TWO, "0: SET a => nil", "database=0", "kept: \"a\" & failed: restored 0 keys; kept 1 key"),
        (TWO, "0: SET a => nil", "match=?", "kept: \"a\" & failed: restored 1 key; kept 1 key"),
        (TWO, "3: SET a => nil", "database=0 into=3", "kept: \"a\" & failed: restored 0 keys; kept 1 key"),
        (TWO, "", "match=a match=x", "SET a 1 & failed: restored 1 key\n--match \"x\" selects no key & !not finished"),
        (TWO, "", "database=0 match=a match=b", "SET a 1 & failed & --match \"b\" selects no key"),
        (TWO, "", "match=a match=?", "restored 2 keys\n & !failed"),
        ("SET c7 1, SET c[7] 2", "", "match=c[7]", "failed & \"c[7]\" selects no key, or not the key of that name"),
        ("SET c7 1, SET c[7] 2", "", "match=c\\[7]", "<0: SET c[7] 2 NX, 0: DEL & !failed"),
        ("SELECT 0", "", "database=0 existing=keep", "<> & failed & select none"),
        (TWO, "EVAL => -ERR no", "", "failed: the target refuses the writes"),
        (
            TWO,
            "EXEC => OK then cut then OK",
            "existing=keep",
            "2 keys may have been kept without being named & !failed",
        ),
        ("SET a 1, PEXPIREAT a 4000000000000", "", "", "<0: SET a 1 NX PXAT 4000000000000, 0: DEL NEW"),
        (
            "SET a 1, PEXPIREAT a 4000000000000, APPEND a 2",
            "",
            "",
            "<0: SET NEW 1 PXAT 4000000000000, 0: APPEND NEW 2, ",
        ),
        ("SET a 1, APPEND a 2", "", "", "<0: SET NEW 1, 0: APPEND NEW 2, 0: RENAMENX NEW a, "),
        (TWO, "", "match=x", "<> & left out: 1 key of database 2 & failed & select none"),
        (
            TWO,
            "DBSIZE => :1",
            "existing=replace",
            "0: RENAME NEW a & 2: RENAME NEW b & 15: DEL NEW> & restored 2 keys\n",
        ),
        (TWO, "0: RENAMENX => :0", "existing=keep", "kept: \"a\" in database 0 & restored 1 key; kept 1 key that"),
        (TWO, "0: RENAMENX => -ERR no such key", "existing=keep", "\"a\" in database 0: a client has deleted & failed"),
        ("SET a 1, PEXPIREAT a 1", "RENAMENX => -ERR no such key", "existing=keep", "0 keys; 1 key had expired\n"),
        ("DEL l, RPUSH l a, RPUSH l b", "RPUSH => :1 then -ERR no", "existing=replace", "!RENAME & failed"),
        (TWO, "0: RENAMENX => -ERR no", "existing=keep", "not carried over: \"a\" & failed & !DEL a"),
        (TWO, "0: SET a => -ERR no", "", "not carried over: \"a\" & Run the same command again & !--match"),
        ("DEL s, XGROUP CREATE s g 0 MKSTREAM", "", "database=0", "0: XGROUP CREATE NEW g 0 MKSTREAM"),
        ("SET leasekv:import 1, SET leasekv:import:0123456789abcdef 1", "", "existing=keep", "restored 0 keys\n"),
        ("SET leasekv:import:a 1, SET leasekv:import:0123456789abcdeg 1", "", "database=0", "restored 2 keys\n"),
        ("SET a 1, PEXPIREAT a 1, SET b 1", "RENAMENX => -ERR no such key", "", "restored 1 key; 1 key had expired\n"),
        (FIELDS, "", "", "0: HPEXPIREAT NEW 1 FIELDS 1 f, 0: RENAMENX NEW h & restored 1 key\n"),
        (FIELDS, "RENAMENX => -ERR no such key", "", "0 keys; 1 key had expired\n"),
        (FIELDS, "INFO => log_version:8", "", "<> & has not switched to log version 9"),
        ("SET a 1, FLUSHALL x", "", "", "<> & Nothing was imported"),
        ("SET a 1, SET b 1, APPEND a 2", "", "database=0", "<> & do not follow each other"),
        ("SET a 1, SET b 1, APPEND a 2", "", "", "<> & do not follow each other & redis-cli --pipe"),
        (EXTRAS, "SCRIPT => -ERR no", "", "the target refuses a script"),
        (EXTRAS, "", "match=*", "!restored the library & and any libraries"),
    ] {
        assert_has(&restore(requests, &Scripted::new(target), given), expected);
    }
}

#[test]
fn a_restore_of_all_keys_loads_the_scripts_and_replaces_no_setting() {
    const BACKUP: &str = "SCRIPT LOAD s, CONFIG SET notify-keyspace-events xE, SET a 1";
    const KEPT: &str = "kept: the target's setting lK & CONFIG SET notify-keyspace-events 'lxKE'";
    for (own, given, scripts, set, expected) in [
        ("''", "", 1, "xE", "!failed"),
        ("''", "existing=keep", 1, "xE", "!left out & !failed"),
        ("''", "existing=replace", 1, "xE", "!left out & !failed"),
        ("AE", "", 1, "", "!kept & !failed"),
        ("lK", "", 1, "", &*format!("{KEPT} & failed")),
        ("lK", "existing=replace", 1, "", &format!("{KEPT} & failed")),
        ("lK", "existing=keep", 1, "", &format!("{KEPT} & !failed")),
        ("''", "database=0", 0, "", "left out: the backup's scripts and settings & !failed"),
    ] {
        let target = Scripted::new(&events(own));
        assert_has(&restore(BACKUP, &target, given), expected);
        let loaded = target.state().requests.iter().filter(|it| it.ends_with("SCRIPT LOAD s")).count();
        assert_eq!((loaded, &*settings(&target)), (scripts, set), "{own} {given}");
    }
}

#[test]
fn only_the_same_backup_continues_a_restore() {
    const TWO: &str = "SET a 1, SET b 2";
    for (first, requests, scan, given, expected) in [
        ("", TWO, "a b", "", "continuing the import & !SET & 2 keys had been processed & !failed"),
        ("", TWO, "a c", "", "continuing the import & !SET & !failed"),
        ("", "SET a 1, SET b 3", "", "", "<> & an unfinished import from the backup"),
        (
            "database=0",
            "SELECT 1, SET a 1",
            "",
            "database=1 into=0",
            "<> & an unfinished import from database 0 of the backup",
        ),
        ("existing=keep", TWO, "", "existing=replace", "<> & an unfinished import from"),
        (
            "existing=keep",
            TWO,
            "c",
            "existing=keep",
            "!SET & restored 0 keys; 2 keys had been processed before an interruption",
        ),
    ] {
        // The first run ends when it looks at the marker after its last write.
        let target = Scripted::new("WATCH => OK then OK then -ERR no");
        assert_has(&restore(TWO, &target, first), "Run the same command again");
        target.set(&format!("WATCH => OK; 0: SCAN => [0 [{scan}]]"));
        assert_has(&restore(requests, &target, given), expected);
    }
}

#[test]
fn a_restore_that_0_12_has_begun_is_refused() {
    let target = Scripted::new("WATCH => OK then OK then -ERR no");
    assert_has(&restore("SET a 1", &target, ""), "Run the same command again");
    target.state().marker.insert(1, super::connection::Value::Text(b"@1".to_vec()));
    target.set("WATCH => OK");
    assert_has(&restore("SET a 1", &target, ""), "<> & an earlier release has begun");
}

/// Each key is large enough to end a batch. Runs are interrupted before their n-th batch, and some keys fail at first.
#[test]
fn a_restore_that_is_interrupted_twice_restores_each_key_once() {
    let backup =
        ["a", "b", "c", "d", "e"].map(|key| format!("DEL {key}, RPUSH {key} {}", key.repeat(800_000))).join(", ");
    let renamed = |target: &Scripted| {
        let renames = target.take(": RENAME ").into_iter().filter_map(|it| it.chars().next_back());
        renames.collect::<String>()
    };
    for (first, second) in [(1, 1), (2, 1), (2, 2), (3, 2), (2, 4), (4, 3), (9, 2), (9, 9)] {
        for limits in [[16 << 20; 2], [700_000, 16 << 20], [16 << 20, 700_000]] {
            let (target, mut all) = (Scripted::new(""), String::new());
            for (batches, max_request) in [(first, limits[0]), (second, limits[1]), (99, 16 << 20)] {
                let watches = "OK then ".repeat(batches);
                target.set(&format!(
                    "WATCH => {watches}-ERR no; CONFIG GET => [client-query-buffer-limit {max_request}]"
                ));
                let is_done = !restore(&backup, &target, "existing=replace").contains("failed");
                all += &renamed(&target);
                if is_done {
                    break;
                }
            }
            assert_eq!((&all[..], target.state().marker.len()), ("abcde", 0), "{first} {second} {limits:?}");
        }
    }
}

#[test]
fn a_value_that_spans_batches_is_renamed_only_if_all_replies_show_it_complete() {
    let backup = format!("DEL l{}, SET z 1", format!(", RPUSH l {}", "x".repeat(400_000)).repeat(5));
    for (rules, renames, expected) in [
        ("EXISTS => :1", 1, "restored 2 keys\n"),
        ("EXISTS => :0", 0, "\"l\" in database 0: a client has deleted it & failed"),
        ("EXISTS => :1; RPUSH leasekv:import: => :1 then -ERR no then :2", 0, "the target refuses it & failed"),
        // The replies to the list's first batch are lost, so a second pass writes it again.
        ("EXISTS => :1; EXEC => OK then cut then OK", 1, "restored 2 keys\n"),
    ] {
        let target = Scripted::new(rules);
        let said = restore(&backup, &target, "existing=replace");
        let counts = ["RENAME NEW l", "RENAME NEW z"].map(|it| said.matches(it).count());
        assert_eq!(counts, [renames, 1], "{rules}");
        assert_eq!(said.matches("RPUSH NEW").count(), if rules.contains("cut") { 10 } else { 5 }, "{rules}");
        assert_has(said.split_once('>').expect("the writes come first").1, expected);
    }
}

#[test]
fn the_parts_of_a_small_collection_are_joined_so_that_its_rename_need_not_wait() {
    let part = "x".repeat(70_000);
    let backup = format!("DEL l, RPUSH l {part}, RPUSH l y, PEXPIREAT l 4000000000000, DEL s, SADD s {part}, SADD s z");
    let said = restore(&backup, &Scripted::new(""), "existing=replace").replace(&part, "X");
    let list = "0: DEL NEW, 0: RPUSH NEW X y, 0: PEXPIREAT NEW 4000000000000, 0: RENAME NEW l";
    assert_has(&said, &format!("<{list}, 0: DEL NEW, 0: SADD NEW X z, 0: RENAME NEW s, & restored 2 keys\n"));
}
