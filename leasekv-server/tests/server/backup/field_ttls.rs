//! Tests that backups, restores and the history keep the TTLs of hash fields.

use super::dump_at::{PROGRAM, run_with_input};
use crate::child;
use crate::client::{Client, Value};
use crate::cluster::{Cluster, wait_until};

const END: i64 = 4_000_000_000_000;

/// Sends requests that are separated by `; `, and returns the last reply.
fn send(client: &mut Client, requests: &str) -> Value {
    let replies = requests.split("; ").map(|line| client.submit(&Vec::from_iter(line.split(' '))));
    replies.inspect(|reply| assert!(!matches!(reply, Value::Error(_)), "{reply:?}")).last().expect("a request")
}

/// When the fields `a`, `b` and `c` expire, in hours after [`END`]. -1 and -2 stay.
fn ends(cluster: &Cluster, key: &str) -> Vec<i64> {
    let all = send(&mut cluster.leader_client(), &format!("HPEXPIRETIME {key} FIELDS 3 a b c")).into_list();
    let hours = |ms: i64| if ms < 0 { ms } else { (ms - END + 1_800_000) / 3_600_000 };
    all.iter().map(|it| hours(it.text().parse().expect("a time"))).collect()
}

fn has_format(backup: &[u8], number: u32) -> bool {
    String::from_utf8_lossy(backup).contains(&format!("leasekv backup, format {number}; "))
}

fn restore(backup: &[u8], target: &Cluster, options: &str, status: i32) -> String {
    run_with_input(PROGRAM, format!("import - --at {} {options}", target.address(0)).trim_end(), backup, status)
}

#[test]
fn a_backup_has_format_3_only_while_fields_have_ttls() {
    let (mut source, target) = (Cluster::start(1, &[]), Cluster::start(1, &["--max-request", "4096"]));
    let mut client = source.client(0);
    send(&mut client, "HSET mixed a 1 b 2 c 3");
    assert!(has_format(&source.dump(0), 2));
    send(&mut client, &format!("HPEXPIREAT mixed {END} FIELDS 1 a; HPEXPIREAT mixed {} FIELDS 1 b", END + 3_600_000));
    let pairs: String = (0..2_000).map(|number| format!("field{number} 1 ")).collect();
    send(&mut client, &format!("HSETEX large PXAT {END} FIELDS 2001 {pairs}a 1"));

    // The TTL is doubled until the backup is made within it.
    let mut ttl_ms = 250;
    let backup = wait_until("the backup has the brief fields", || {
        ttl_ms *= 2;
        send(&mut client, &format!("HSETEX brief PX {ttl_ms} FIELDS 2 a 1 b 2; HPEXPIRE mixed {ttl_ms} FIELDS 1 c"));
        Some(source.dump(0)).filter(|it| String::from_utf8_lossy(it).contains("brief"))
    });
    assert!(has_format(&backup, 3));
    wait_until("they have expired", || (ends(&source, "mixed")[2] == -2).then_some(()));
    assert!(restore(&backup, &target, "", 0).contains("restored 2 keys; 1 key had expired"));
    assert_eq!([ends(&target, "mixed"), ends(&target, "large")], [[0, 1, -2], [0, -2, -2]]);

    send(&mut target.client(0), "HSET mixed a 0 b 0 c 0");
    assert!(restore(&backup, &target, "--existing replace", 0).contains("restored 2 keys; 1 key had expired"));
    assert_eq!(ends(&target, "mixed"), [0, 1, -2]);

    source.terminate(0);
    assert!(has_format(&source.dump(0), 3));
    source.restart(0);
    send(&mut source.leader_client(), "DEL large; HPERSIST mixed FIELDS 2 a b");
    assert!(has_format(&source.dump(0), 2));
}

#[test]
fn a_past_moment_has_the_ttls_of_its_fields() {
    let (source, target) = (Cluster::start(1, &[]), Cluster::start(1, &[]));
    let requests = format!("HSETEX hash PXAT {END} FIELDS 2 a 1 b 2; HSET hash c 3; HGETEX hash PERSIST FIELDS 1 a");
    send(&mut source.client(0), &format!("{requests}; HPERSIST hash FIELDS 1 b; HGETDEL hash FIELDS 1 c; SET last 1"));
    let run = |line: &str| {
        let mut command = child::command(PROGRAM);
        command.args(line.split(' ')).arg("--data").arg(source.data_dir(0)).output().expect("it runs").stdout
    };
    let listing = String::from_utf8(run("--list-writes")).expect("a text");
    let index = |write: &str| listing.lines().find(|it| it.contains(write)).and_then(|it| it.split(' ').next());
    assert!(
        ["HSETEX", "HGETEX", "HGETDEL"].iter().all(|name| index(&format!("db0 {name} hash")).is_some()),
        "{listing}"
    );
    let backup = run(&format!("--dump --until {}", index("db0 HPERSIST hash").expect("it is listed")));
    assert!(has_format(&backup, 3));
    restore(&backup, &target, "", 0);
    assert_eq!(ends(&target, "hash"), [-1, 0, -1]);
}
