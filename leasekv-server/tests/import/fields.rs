//! Imports hashes whose fields have TTLs.

use libtest_mimic::Trial;

use super::contents::{assert_equal, call, fill_with_field_ttls, repeat, send};
use super::follower::Follower;
use super::following::{Application, await_copy};
use super::programs::{Redis, import, run};
use crate::client::Value;
use crate::cluster::Cluster;
use crate::needs::{Need, slow};
use crate::redis::releases::Release;

/// The tests with Redis 7.4 are the usual ones.
pub(super) fn trials(name: &str, release: Release) -> Vec<Trial> {
    let tests = [
        ("move_in_and_out", move_in_and_out as fn(&str)),
        ("need_no_clock", need_no_clock),
        ("that_expire_are_no_difference", that_expire_are_no_difference),
        ("that_a_paused_source_keeps_hide_nothing", that_a_paused_source_keeps_hide_nothing),
        ("are_corrected_by_the_next_run", are_corrected_by_the_next_run),
        ("hide_no_foreign_hash", hide_no_foreign_hash),
        ("are_followed", are_followed),
        ("that_expire_do_not_put_off_the_finish", that_expire_do_not_put_off_the_finish),
        ("that_expire_are_not_taken_for_writes", that_expire_are_not_taken_for_writes),
    ];
    let need = release.need().and(&Need::program("redis-cli"));
    let all = tests.map(|(what, test)| need.trial(&format!("fields_of_{name}_{what}"), move || test(release.program)));
    all.map(|trial| if release == Release::REDIS_7_4 { trial } else { slow(trial) }).into()
}

fn sides(program: &str, requests: &str) -> (Redis, Cluster) {
    let source = Redis::start_program(program, &["--enable-debug-command", "yes"]);
    send(&mut source.client(), requests);
    (source, Cluster::start(1, &[]))
}

/// The target accepts only short requests.
fn move_in_and_out(program: &str) {
    let (source, target) = (Redis::start_program(program, &[]), Cluster::start(1, &["--max-request", "4096"]));
    fill_with_field_ttls(&mut source.client());
    let body =
        "r('HSET', 'together', 'field' .. i, i) r('HEXPIREAT', 'together', 4000000000, 'FIELDS', 1, 'field' .. i)";
    repeat(&mut source.client(), 2_000, body);
    run(&mut import(&source.url(), target.address(0)), 0, &["imported 4 keys; both sides are equal"]);
    assert_equal(source.client(), target.client(0));
    let back = Redis::start_program(program, &[]);
    back.restore(&target.dump(0));
    assert_equal(source.client(), back.client());
}

/// A user without `TIME` and `INFO` can only ask for the time that is left.
fn need_no_clock(program: &str) {
    let (source, target) = sides(program, "ACL SETUSER mover on >secret ~* +@read +select -@dangerous");
    fill_with_field_ttls(&mut source.client());
    run(&mut import(&format!("redis://mover:secret@{}", source.address), target.address(0)), 0, &[]);
    assert_equal(source.client(), target.client(0));

    send(&mut target.client(0), "FLUSHALL");
    send(&mut source.client(), "ACL SETUSER mover -hpttl");
    let expected = r#"not carried over: "both" in database 0: it cannot be read from the source"#;
    run(&mut import(&format!("redis://mover:secret@{}", source.address), target.address(0)), 1, &[expected]);
}

/// Fields expire for seconds: in small hashes that end with them, in small ones that stay, and in a large one.
fn add_expiring(source: &Redis, count: usize, step_ms: usize) {
    let body = format!(
        "r('HSET', 'stays' .. i, 'kept', i)
         for _, key in ipairs({{'ends' .. i, 'stays' .. i, 'large'}}) do
             r('HSET', key, i, i) r('HPEXPIRE', key, {step_ms} * i, 'FIELDS', 1, i)
         end"
    );
    repeat(&mut source.client(), count, &body);
}

fn that_expire_are_no_difference(program: &str) {
    let (source, target) = sides(program, "PING");
    add_expiring(&source, 1_000, 2);
    run(&mut import(&source.url(), target.address(0)), 0, &["both sides are equal"]);
}

/// Leaves the marker of an unfinished import, so that the next run continues.
fn import_and_fail(source: &Redis, target: &Cluster) {
    send(&mut source.client(), "SET leasekv:import 1");
    run(&mut import(&source.url(), target.address(0)), 1, &["1 key could not be carried over"]);
    send(&mut source.client(), "DEL leasekv:import");
}

/// Such a source counts the fields that have expired. So `even` has the same length on both sides, with other fields.
fn that_a_paused_source_keeps_hide_nothing(program: &str) {
    let (source, target) = sides(program, "DEBUG SET-ACTIVE-EXPIRE 0; HSET even a 1 b 2");
    import_and_fail(&source, &target);
    send(
        &mut source.client(),
        "HDEL even b; HSET even c 3; HSET ended c 3; HSET shrunk a 1 c 3;
         HPEXPIRE even 50 FIELDS 1 c; HPEXPIRE ended 50 FIELDS 1 c; HPEXPIRE shrunk 50 FIELDS 1 c;
         DEBUG SLEEP 0.06; CLIENT PAUSE 600000 WRITE",
    );
    run(&mut import(&source.url(), target.address(0)), 0, &["imported 2 keys; both sides are equal"]);
    for key in ["even", "shrunk"] {
        assert_eq!(target.client(0).submit(&["HKEYS", key]), Value::List(vec![Value::bulk("a")]));
    }
}

/// Each change has a hash of its own, so that none hides another.
const CHANGES: [&str; 7] = [
    "HPERSIST % FIELDS 1 a",
    "HEXPIRE % 9000 FIELDS 1 a",
    "HEXPIRE % 9000 FIELDS 1 b",
    "HSET % a 1",
    "HDEL % a",
    "HPEXPIRE % 1 FIELDS 1 b",
    "DEL %",
];

fn for_each_change(source: &Redis, requests: impl Fn(&str) -> &str) {
    for (number, change) in CHANGES.iter().enumerate() {
        send(&mut source.client(), &requests(change).replace('%', &format!("hash{number}")));
    }
}

fn are_corrected_by_the_next_run(program: &str) {
    let (source, target) = sides(program, "PING");
    for_each_change(&source, |_| "HSET % a 1 b 2; HEXPIRE % 5000 FIELDS 1 a");
    // The source then shows no TTLs in this database.
    send(&mut source.client(), "SELECT 1; HSET last a 1; HEXPIRE last 5000 FIELDS 1 a");
    import_and_fail(&source, &target);
    for_each_change(&source, |change| change);
    send(&mut source.client(), "SELECT 1; DEL last; HSET last a 1; DEBUG SLEEP 0.01");
    run(&mut import(&source.url(), target.address(0)), 0, &["continuing", "both sides are equal"]);
    assert_equal(source.client(), target.client(0));
}

/// Only a hash whose fields all are about to expire may be missing at the source.
fn hide_no_foreign_hash(program: &str) {
    let (source, target) = sides(program, "SET a 1");
    let mut follower = Follower::ready(&mut import(&source.url(), target.address(0)));
    send(&mut target.client(0), "HSETEX ending PX 1900 FIELDS 2 a 1 b 2");
    send(&mut source.client(), "CONFIG RESETSTAT");
    follower.await_line("ready:");
    send(&mut target.client(0), "HSETEX foreign EX 5000 FIELDS 1 a 1");
    send(&mut source.client(), "CONFIG RESETSTAT");
    follower.expect(1, &[r#"differs: "foreign" in database 0: only the target has it"#]);
}

/// The source has no TTLs at first.
fn are_followed(program: &str) {
    let (source, target) = sides(program, "PING");
    for_each_change(&source, |_| "HSET % a 1 b 2");
    let follower = Follower::ready(&mut import(&source.url(), target.address(0)));
    for_each_change(&source, |_| "HEXPIRE % 5000 FIELDS 1 a");
    ["1", "2"].into_iter().for_each(|value| await_copy(&source, &target, value));
    assert_ne!(
        call(&mut target.client(0), &[b"HTTL", b"hash0", b"FIELDS", b"1", b"a"]),
        Value::List(vec![Value::Integer(-1)])
    );
    for_each_change(&source, |change| change);
    follower.finish();
    assert_equal(source.client(), target.client(0));
}

/// The source removes a hash later than the target does, so it counts more keys.
fn that_expire_do_not_put_off_the_finish(program: &str) {
    let (source, target) = sides(program, "DEBUG SET-ACTIVE-EXPIRE 0");
    add_expiring(&source, 500, 20);
    Follower::ready(&mut import(&source.url(), target.address(0))).finish();
}

/// With `--match`, the name of a key that still exists usually shows a write.
fn that_expire_are_not_taken_for_writes(program: &str) {
    let (source, target) = sides(program, "PING");
    add_expiring(&source, 500, 100);
    let application = Application::start(&source, "INCR other");
    Follower::ready(import(&application.url, target.address(0)).args(["--match", "[els]*"])).finish();
    application.stop();
}
