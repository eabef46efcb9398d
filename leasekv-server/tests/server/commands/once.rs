//! Tests that `ONCE` runs a write once, whatever other clients do, and whatever happens to the members.

use crate::client::{Client, Value, request};
use crate::cluster::{Cluster, STANDALONE, wait_until, write_until};

/// An increment whose reply is too long to stay with an older token.
const LARGE: i64 = 1_000_000_000_000;

fn info_number(client: &mut Client, name: &str) -> usize {
    let info = client.submit(&["INFO", "memory"]).text();
    let value = info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
    value.expect("a field").parse().expect("a number")
}

/// Fills the 16 MiB for replies with those of other tokens.
fn crowd_out(client: &mut Client) {
    assert_eq!(client.submit(&["SETRANGE", "large", "999999", "x"]), Value::Integer(1_000_000));
    for number in 0..17 {
        assert_eq!(client.submit(&["ONCE", &format!("large{number}"), "GETEX", "large"]).text().len(), 1_000_000);
    }
    assert_eq!(client.submit(&["DEL", "large"]), Value::Integer(1));
}

#[test]
fn tokens_outlast_other_clients_a_snapshot_a_failover_and_a_restart() {
    let mut cluster = Cluster::start(3, &[STANDALONE]);
    let leader = cluster.leader();
    let (follower, late) = ((leader + 1) % 3, (leader + 2) % 3);
    cluster.kill(late);
    let script = format!("ONCE script EVAL return(redis.call('INCRBY',KEYS[1],{LARGE})) 1 c");
    let writes = ["ONCE short INCR a", &format!("ONCE long INCRBY b {LARGE}"), &script];
    let mut client = cluster.standalone_client(follower);
    assert_eq!(writes.map(|line| client.submit_line(line)), [1, LARGE, LARGE].map(Value::Integer));
    crowd_out(&mut client);

    let check = |client: &mut Client| {
        assert_eq!(client.submit_line(writes[0]), Value::Integer(1));
        writes[1..].iter().for_each(|line| client.submit_line(line).assert_contains("has run, but its reply"));
        client.submit_line("ONCE short INCR other").assert_contains("its first write has run");
        client.submit_line("ONCE long INCRBY b -1").assert_contains("its first write has run");
        client
            .submit_line("ONCE script EVAL return(redis.call('DEL',KEYS[1])) 1 c")
            .assert_contains("its first write has run");
        client.submit_line("ONCE script DEL c").assert_contains("its first write has run");
        assert_eq!(client.submit_line("ONCE large16 GETEX large").text().len(), 1_000_000);
        let values = client.submit_line("MGET a b c").into_list();
        assert_eq!(values, [1, LARGE, LARGE].map(|number| Value::bulk(&number.to_string())));
    };
    check(&mut client);

    // The log moves on until the third member needs a snapshot, and the others have stored one.
    let value = "x".repeat(1 << 20);
    write_until("a snapshot is stored", value.len(), || {
        assert_eq!(client.submit(&["SET", "filler", &value]), Value::ok());
        cluster.log(follower).contains("storing a snapshot").then_some(())
    });
    cluster.restart(late);
    cluster.await_log(late, "has replaced the log");
    cluster.kill(leader);
    assert_eq!(cluster.submit_with_retries(&["SET", "filler", "x"]), Value::ok());
    check(&mut cluster.standalone_client(late));

    [follower, late].into_iter().for_each(|position| cluster.kill(position));
    (0..3).for_each(|position| cluster.restart(position));
    assert_eq!(cluster.submit_with_retries(&["SET", "filler", "y"]), Value::ok());
    for position in 0..3 {
        let mut client = cluster.standalone_client(position);
        check(&mut client);
        assert_eq!(info_number(&mut client, "once_tokens"), 20);
    }
    cluster.run_member("verify");
}

#[test]
fn tokens_fill_the_memory_until_they_are_five_minutes_old() {
    const COUNT: usize = 40_000;
    let mut cluster = Cluster::start(1, &["--max-memory", "1100000"]);
    let mut client = cluster.client(0);
    assert_eq!(client.submit_line("RPUSH queue a b"), Value::Integer(2));
    for first in (0..COUNT).step_by(1_000) {
        let requests = (first..first + 1_000).flat_map(|number| request(&["ONCE", &number.to_string(), "DEL", "k"]));
        client.send(&Vec::from_iter(requests)).expect("they are read");
        (0..1_000).for_each(|_| assert_eq!(client.read().expect("a reply"), Value::Integer(0)));
    }
    assert_eq!(info_number(&mut client, "used_memory_tokens"), 0);
    crowd_out(&mut client);
    assert!(info_number(&mut client, "used_memory") > 1_100_000);
    client.submit_line("SET k v").assert_starts_with("OOM");
    client.submit_line("ONCE set SET k v").assert_starts_with("OOM");
    assert_eq!(client.submit_line("ONCE move LMOVE queue active LEFT LEFT"), Value::bulk("a"));

    cluster.kill(0);
    // As after a reboot, the wall clock tells how long the server was down.
    std::fs::remove_file(cluster.data_dir(0).join("boot-clock")).expect("it has led");
    cluster.shift_wall_clock(301);
    cluster.restart(0);
    let mut client = cluster.client(0);
    wait_until("the old tokens are freed", || (info_number(&mut client, "once_tokens") == 17).then_some(()));
    assert_eq!(client.submit_line("ONCE set SET k v"), Value::ok());
    assert_eq!(client.submit_line("ONCE move LMOVE queue active LEFT LEFT"), Value::bulk("a"));
}
