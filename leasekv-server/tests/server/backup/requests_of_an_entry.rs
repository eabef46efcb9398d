//! A dump can end before any request of a log entry, and never within a transaction or a script.

use super::dump_at::{PROGRAM, command, dump};
use super::flush_entries::{pipeline, writes};
use crate::client::{Value, request};
use crate::cluster::{Cluster, STANDALONE, await_text};
use crate::operator::run_with_status;

/// Requests that delete `victim`. Those that can also write the key `half` first. `_` stands for a space within a word.
const MISTAKES: [&str; 5] = [
    "DEL victim",
    "ONCE TOKEN DEL victim",
    "MULTI; INCR half; DEL victim; EXEC",
    "MULTI; XADD half * a b; DEL victim; EXEC",
    "EVAL redis.call('INCR','half')_redis.call('DEL','victim') 0",
];

fn data(cluster: &Cluster) -> String {
    format!("--data {}", cluster.data_dir(cluster.leader()).display())
}

/// The backup from before `position`, and what the command has said.
fn before(cluster: &Cluster, position: &str) -> (String, String) {
    let (backup, said) = dump(PROGRAM, &format!("{} --until {position}", data(cluster)));
    (String::from_utf8_lossy(&backup).into_owned(), said)
}

fn position_of(cluster: &Cluster, write: &str) -> String {
    writes(cluster).into_iter().find(|(_, listed)| listed.contains(write)).expect(write).0
}

#[test]
fn the_undo_of_a_mistake_has_all_earlier_requests_and_nothing_else() {
    let cluster = Cluster::with_data(2, &[STANDALONE]);
    let mut count = 0;
    for route in cluster.routes() {
        let mut client = cluster.caller(route).client;
        for mistake in MISTAKES {
            count += 1;
            let mistake = mistake.replace("TOKEN", &count.to_string());
            let earlier = if count % 2 == 0 { "SET victim 1" } else { "EVAL redis.call('SET','victim',1) 0" };
            pipeline(&mut client, &format!("{earlier}; SET paid paid{count}; {mistake}; SET paid later; DEL half"));
        }
    }
    // The next entry shows that the last mistake is committed.
    cluster.submit_with_retries(&["SET", "last", "1"]);
    let mistakes = Vec::from_iter(writes(&cluster).into_iter().filter(|(_, write)| write.contains("DEL victim")));
    assert_eq!(mistakes.len(), count);
    assert!(mistakes.iter().any(|(position, _)| position.contains('.')), "{mistakes:?}");
    for ((position, _), number) in mistakes.into_iter().zip(1..) {
        let (backup, said) = before(&cluster, &position);
        let has = |word: &str| backup.contains(&format!("\r\n{word}\r\n"));
        assert!(has(&format!("paid{number}")) && has("victim") && !has("half"), "{position}: {backup}");
        assert!(said.contains(&format!(" {position};")) && !said.contains("warning"), "{said}");
    }
}

#[test]
fn a_listing_begins_and_ends_at_a_request_and_a_skip_drops_no_request_that_is_not_named() {
    let cluster = Cluster::with_data(1, &[]);
    pipeline(&mut cluster.client(0), &Vec::from_iter((0..12).map(|key| format!("SET k{key} 1"))).join("; "));
    let (index, data) = (position_of(&cluster, "SET k0"), data(&cluster));
    let run = |options: &str, status| run_with_status(&mut command(PROGRAM, &format!("{data} {options}")), status);
    let listing = run(&format!("--list-writes --since {index}.9 --until {index}.11"), 0);
    let listed = listing.lines().map(|line| Vec::from_iter(line.split(' '))).map(|it| format!("{} {}", it[0], it[4]));
    assert_eq!(Vec::from_iter(listed), [format!("{index}.9 k9"), format!("{index}.10 k10")]);
    assert!(run(&format!("--dump --until {index}.12"), 2).contains("no such request"));
    assert!(run(&format!("--list-writes --since {index}.10 --until {index}.9"), 2).contains("later than"));
    for tool in ["--dump", "--list-writes"] {
        assert!(run(&format!("{tool} --until 1799174660.076230"), 2).contains("an @"));
    }
    for line in [
        format!("--dump --until now --skip-entry {index}.3"),
        format!("--dump --until now --skip-entry {index}"),
        format!("--dump --skip-entry {index},{index}.3"),
        format!("member recover --skip-entry {index}.3,{index}.4"),
    ] {
        let said = run_with_status(&mut command(PROGRAM, &format!("{line} {data}")), 2);
        assert!(said.contains(&format!("entry {index} has other requests too")), "{line}: {said}");
    }
    let all = Vec::from_iter(writes(&cluster).into_iter().filter(|it| it.1.contains("SET k")).map(|it| it.0));
    assert!(run(&format!("--dump --until now --skip-entry {}", all.join(",")), 0).contains("these 12 requests"));
}

#[test]
fn a_request_in_an_outcome_of_several_entries_and_a_served_pop_have_their_positions() {
    let cluster = Cluster::with_data(1, &[]);
    let (mut client, mut worker) = (cluster.client(0), cluster.client(0));
    worker.send(&request(&["BLPOP", "jobs", "0"])).expect("it reads");
    await_text("the worker waits", || client.submit(&["INFO", "clients"]), "blocked_clients:1");
    let large = "EVAL for_i=1,3_do_redis.call('SET','half'..i,('x'):rep(900000))_end 0";
    pipeline(&mut client, &format!("RPUSH jobs taken; DEL first; SET paid 1; {large}"));
    assert_eq!(worker.read().expect("a reply"), Value::List(["jobs", "taken"].map(Value::bulk).into()));
    for (write, expected) in [("BLPOP", "first taken"), ("DEL first", "first"), ("half3", "paid")] {
        let (backup, _) = before(&cluster, &position_of(&cluster, write));
        let present =
            ["first", "taken", "paid", "half1"].into_iter().filter(|it| backup.contains(&format!("\n{it}\r")));
        assert_eq!(Vec::from_iter(present).join(" "), expected, "{write}");
    }
}

#[test]
fn the_time_that_monitor_shows_for_a_read_gives_the_keys_that_it_has_seen() {
    let cluster = Cluster::with_data(1, &[]);
    let (mut client, mut monitor) = (cluster.client(0), cluster.client(0));
    client.submit(&["SET", "seen", "1"]);
    monitor.submit(&["MONITOR"]);
    // The log's times have whole milliseconds.
    let pause = || std::thread::sleep(std::time::Duration::from_millis(20));
    pause();
    client.submit(&["GET", "seen"]);
    pause();
    client.submit(&["DEL", "seen"]);
    let line = monitor.read().expect("a line").text();
    let (backup, said) = before(&cluster, &format!("@{}", line.split(' ').next().expect("a time")));
    assert!(backup.contains("\r\nseen\r\n"), "{line}: {said}");
}
