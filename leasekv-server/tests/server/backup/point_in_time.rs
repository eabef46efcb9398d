//! Tests of `--list-writes` and `--dump --until`, which read a member's history.

use std::fs;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::process::{Command, Output, Stdio};
use std::thread::sleep;
use std::time::Duration;

use super::dump_at::{PROGRAM, run_with_input};
use crate::child;
use crate::client::Value;
use crate::cluster::{Cluster, STANDALONE, await_reply, wait_until, write_until};
use crate::operator::run_with_status;

fn command(data: &Path, arguments: &[&str]) -> Command {
    let mut command = child::command(PROGRAM);
    command.args(arguments).arg("--data").arg(data);
    command
}

/// Runs a command that must end with this status, and returns its stdout and its stderr.
#[track_caller]
fn run_to(expected: i32, data: &Path, arguments: &[&str]) -> (String, String) {
    let Output { status, stdout, stderr } = command(data, arguments).output().expect("it runs");
    let [output, said] = [stdout, stderr].map(|it| String::from_utf8_lossy(&it).into_owned());
    assert_eq!(status.code(), Some(expected), "{arguments:?}: {said}");
    (output, said)
}

#[track_caller]
fn run(data: &Path, arguments: &[&str]) -> (String, String) {
    run_to(0, data, arguments)
}

#[track_caller]
fn refused(data: &Path, arguments: &[&str]) -> String {
    let (output, said) = run_to(2, data, arguments);
    assert!(output.is_empty(), "{arguments:?}: {said}");
    said
}

/// The index and the time of the first listed write that contains `text`.
#[track_caller]
fn find(data: &Path, text: &str) -> (String, String) {
    let listing = run(data, &["--list-writes"]).0;
    let line = listing.lines().find(|line| line.contains(text)).unwrap_or_else(|| panic!("no {text}: {listing}"));
    let words: Vec<&str> = line.split(' ').collect();
    (words[0].to_owned(), words[1].to_owned())
}

fn later_by(time: &str, ms: u64) -> String {
    (time.parse::<jiff::Timestamp>().expect("a time") + Duration::from_millis(ms)).to_string()
}

/// The listed writes without their indexes and times.
fn writes(listing: &str) -> Vec<&str> {
    listing.lines().filter_map(|line| line.splitn(3, ' ').nth(2)).collect()
}

/// Those of the words in `keys` that a backup has.
fn present(backup: &str, keys: &str) -> String {
    keys.split(' ').filter(|key| backup.contains(&format!("\r\n{key}\r\n"))).collect::<Vec<_>>().join(" ")
}

/// Writes until a snapshot has replaced the segment `number`.
fn outgrow_segment(cluster: &Cluster, number: u64) {
    let (path, text) = (cluster.data_dir(0).join(format!("log-{number:012}")), "x".repeat(8 << 20));
    write_until("a snapshot has replaced the segment", text.len(), || {
        cluster.submit_with_retries(&["SET", "large", &text]);
        cluster.submit_with_retries(&["DEL", "large"]);
        (!path.exists()).then_some(())
    });
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn the_listing_names_each_write_and_no_value() {
    let cluster = Cluster::with_data(3, &[STANDALONE]);
    let leader = cluster.leader();
    let (data, mut client) = (cluster.data_dir(leader), cluster.standalone_client((leader + 1) % 3));
    let large = "for i=1,3 do redis.call('SET', 'part'..i, string.rep('x', 900000)) end";
    for request in [
        &["MSET", "a b", "secret", "\x1b[2J\n", "secret"][..],
        &["SELECT", "3"],
        &["ONCE", "token", "INCR", "counter"],
        &["WATCH", "counter"],
        &["MULTI"],
        &["GET", "counter"],
        &["XGROUP", "CREATE", "stream", "group", "$", "MKSTREAM"],
        &["EXEC"],
        &["EVAL", "redis.call('SELECT', 5) redis.call('flushdb')", "0"],
        &["EVAL", large, "0"],
        &["INCR", "last"],
    ] {
        let reply = client.submit(request);
        assert!(!matches!(reply, Value::Error(_)), "{request:?}: {reply:?}");
    }
    let listing = wait_until("all is known to be committed", || {
        Some(run(&data, &["--list-writes"]).0).filter(|it| it.ends_with(" INCR last\n"))
    });
    let expected = [
        "db0 SET first",
        r#"db0 MSET "a b" "\x1b[2J\n""#,
        "db3 INCR counter",
        "db3 XGROUP CREATE stream",
        "db5 FLUSHDB",
        "db3 SET part1",
        "db3 SET part2",
        "db3 SET part3",
        "db3 INCR last",
    ];
    let mut listed = writes(&listing);
    listed.dedup();
    assert_eq!(listed.iter().map(|it| it.trim_end_matches(" (ONCE)")).collect::<Vec<_>>(), expected);

    // An outcome counts from its last part, in the listing as in the dump.
    let ((flush, _), (parts, _), (last, time)) =
        (find(&data, "FLUSHDB"), find(&data, "part1"), find(&data, "INCR last"));
    assert_eq!(writes(&run(&data, &["--list-writes", "--since", &flush, "--until", &last]).0), expected[4..8]);
    assert_eq!(writes(&run(&data, &["--list-writes", "--since", &parts]).0), expected[5..]);
    let has_last = |limit| run(&data, &["--list-writes", limit, &time]).0.contains("INCR last");
    assert_eq!(["--since", "--until"].map(has_last), [true, false]);
    assert_eq!(present(&run(&data, &["--dump", "--until", &parts]).0, "counter part1 part3"), "counter");
    assert_eq!(present(&run(&data, &["--dump", "--until", &last]).0, "part1 part3"), "part1 part3");
    let (nothing, said) = run(&data, &["--list-writes", "--until", "1 hour ago"]);
    assert!(nothing.is_empty() && said.contains("It covers:\n  --until 1 to "), "{said}");

    let (reader, writer) = std::io::pipe().expect("a pipe");
    drop(reader);
    assert_eq!(run_with_status(command(&data, &["--list-writes"]).stdout(Stdio::from(writer)), 0), "");
}

#[test]
fn a_flush_is_undone_by_index_by_time_or_by_skipping_it() {
    let mut cluster = Cluster::with_data(1, &[]);
    let data = cluster.data_dir(0);
    cluster.submit_with_retries(&["SET", "brief", "1", "PX", "1"]);
    await_reply("the key has expired", || cluster.submit_with_retries(&["DBSIZE"]), &Value::Integer(1));
    // The log's times have whole milliseconds.
    sleep(Duration::from_millis(5));
    cluster.submit_with_retries(&["FLUSHALL"]);
    outgrow_segment(&cluster, 1);
    cluster.submit_with_retries(&["SET", "later", "1"]);
    let ((flush, flush_time), (brief, time)) = (find(&data, "FLUSHALL"), find(&data, "brief"));

    let (backup, said) = run(&data, &["--dump", "--until", &flush]);
    assert_eq!(present(&backup, "first brief later"), "first");
    assert!(said.contains(&format!("before entry {flush};")) && !said.contains("expired"), "{said}");
    let (backup, said) = run(&data, &["--dump", "--until", &flush_time]);
    assert!(present(&backup, "first later") == "first" && said.contains(&format!("before entry {flush};")), "{said}");
    // A line of the server's log has such a time.
    let said = refused(&data, &["--dump", "--until", &later_by(&flush_time, 1)]);
    assert!(said.contains(&format!("--until {flush} leaves it out")), "{said}");
    let (backup, said) = run(&data, &["--dump", "--until", &later_by(&time, 1)]);
    assert!(said.contains(&format!("its last entry is {brief}, written at {time}")), "{said}");
    assert!(said.contains("1 key has expired since"), "{said}");
    let label = run_with_input(PROGRAM, "--check-backup -", backup.as_bytes(), 0);
    for expected in [format!("time: {}Z\n", &time[..19]), format!("log index: {brief}\n"), "history of member".into()] {
        assert!(label.contains(&expected), "{label}");
    }
    // A single server appends nothing while it is idle.
    sleep(Duration::from_secs(1));
    assert_eq!(present(&run(&data, &["--dump", "--until", &later_by(&flush_time, 1_001)]).0, "first"), "");
    for until in ["now", "0s ago"] {
        assert_eq!(present(&run(&data, &["--dump", "--until", until]).0, "first later"), "later");
    }
    let (backup, said) = run(&data, &["--dump", "--until", "now", "--skip-entry", &flush]);
    assert!(present(&backup, "first later") == "first later" && said.contains("\n  FLUSHALL\n"), "{said}");
    assert!(backup.contains(&format!("without entry {flush},")));

    cluster.kill(0);
    assert_eq!(present(&run(&data, &["--dump", "--skip-entry", &flush]).0, "first later"), "first later");
    run_with_status(
        child::command("sh").args(["-c", "cp -al history ../copy && rm header log-*"]).current_dir(&data),
        0,
    );
    for directory in [data.with_file_name("copy"), data.join("history"), data] {
        assert_eq!(present(&run(&directory, &["--dump", "--until", &flush]).0, "first later"), "first");
        assert_eq!(present(&run(&directory, &["--dump", "--until", "now"]).0, "first later"), "later");
    }
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn a_moment_that_is_not_covered_is_refused_with_those_that_are() {
    let mut cluster = Cluster::with_data(1, &[]);
    let (data, history) = (cluster.data_dir(0), cluster.data_dir(0).join("history"));
    (1..=2).for_each(|number| outgrow_segment(&cluster, number));
    cluster.submit_with_retries(&["SET", "later", "1"]);
    cluster.kill(0);
    let (first, time) = find(&data, "first");
    for (line, reason) in [
        ("--dump --until 999999", "It covers:\n  --until 1 to "),
        ("--dump --until 1798379877", "needs an @"),
        ("--dump --until 2001-01-01T00:00Z", "does not cover"),
        ("--dump --until 2999-01-01T00:00Z", "does not cover"),
        ("--dump --until 2030-01-01T00:00", "has no zone"),
        ("--dump --until 3 --skip-entry 3", "the backup ends with entry 2"),
        ("--dump --until 3 --at 127.0.0.1:1", "cannot be used with '--at"),
        ("--dump --since 3", "cannot be used with '--since"),
        ("--until 3", "<--dump|--list-writes>"),
        ("--list-writes --dump", "cannot be used with '--dump"),
        ("--list-writes --since 5 --until 3", "is later than"),
    ] {
        let said = refused(&data, &line.split(' ').collect::<Vec<_>>());
        assert!(said.contains(reason), "{line}: {said}");
    }

    let damaged = fs::File::options().write(true).open(history.join("log-000000000002")).expect("a segment");
    damaged.write_all_at(b"?", 0).expect("a disk");
    let (listing, said) = run_to(2, &data, &["--list-writes"]);
    assert!(listing.contains("SET first") && listing.contains("SET later"));
    assert!(said.contains("log-000000000002, byte 0"), "{said}");
    let missing = said.split_once("a gap: the entries ").and_then(|it| it.1.split(' ').nth(2)).expect("a gap");
    let said = refused(&data, &["--dump", "--until", missing]);
    assert!(said.contains("a gap: the entries ") && said.matches("\n  --until ").count() == 2, "{said}");
    assert!(refused(&data, &["--dump", "--until", "now", "--skip-entry", &first]).contains("the whole range"));

    fs::remove_dir_all(history).expect("a history");
    assert!(refused(&data, &["--dump", "--until", &time]).contains("It covers:\n  --until "));
    assert_eq!(present(&run(&data, &["--dump", "--until", "now"]).0, "first later"), "first later");
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn a_quiet_cluster_gives_its_last_acknowledged_write_but_no_write_that_lacks_a_majority() {
    let mut cluster = Cluster::with_data(3, &[]);
    cluster.submit_with_retries(&["SET", "acknowledged", "1"]);
    let leader = cluster.leader();
    let data = cluster.data_dir(leader);
    assert_eq!(present(&run(&data, &["--dump", "--until", "now"]).0, "acknowledged"), "acknowledged");

    // A leader that has noticed the loss would not append the write.
    let (mut client, others) = (cluster.client(leader), [(leader + 1) % 3, (leader + 2) % 3]);
    client.submit(&["SET", "renewed", "1"]);
    others.iter().for_each(|other| cluster.signal(*other, rustix::process::Signal::STOP));
    client.send(&crate::client::request(&["SET", "alone", "1"])).expect("it is read");
    wait_until("the write is stored", || {
        run(&data, &["--list-writes"]).0.ends_with("SET alone (not known to be committed)\n").then_some(())
    });
    (0..3).for_each(|position| cluster.kill(position));
    // Otherwise the dump would first wait for the member's next write.
    let segment = fs::File::open(data.join("log-000000000001")).expect("a segment");
    segment.set_modified(std::time::UNIX_EPOCH).expect("a disk");
    let (backup, said) = run(&data, &["--dump", "--until", "now"]);
    assert!(present(&backup, "renewed alone") == "renewed" && said.contains("are left out"), "{said}");
    assert!(refused(&data, &["--dump", "--until", "0s ago"]).contains("is not known to be committed"));
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn dumps_are_consistent_while_files_are_added_and_removed() {
    let cluster = Cluster::with_data(1, &["--max-history", "1mb", "--disk-reserve", "8mb"]);
    let (data, addresses) = (cluster.data_dir(0), cluster.addresses());
    let script = "redis.call('SET', 'large', ARGV[1]) redis.call('DEL', 'large') \
                  redis.call('SET', 'copy', redis.call('INCR', 'count'))";
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            let text = "x".repeat(300_000);
            let is_removed = (0..200).any(|_| {
                (0..20).for_each(|_| drop(addresses.submit_with_retries(&mut None, &["EVAL", script, "0", &text])));
                !data.join("history/log-000000000001").exists()
            });
            assert!(is_removed, "the first segment is still in the history");
        });
        let mut has_ended = false;
        while !has_ended {
            has_ended = writer.is_finished();
            let (backup, said) = run(&data, &["--dump", "--until", "now"]);
            let value = |key| backup.split_once(&format!("\r\n{key}\r\n")).and_then(|it| it.1.lines().nth(1));
            assert!(value("count") == value("copy") && value("first") == Some("kept"), "{backup}");
            assert!(!said.contains("byte"), "{said}");
        }
    });
}

#[test]
fn no_kind_of_flush_gets_into_a_dump_until_its_time_or_just_after() {
    for request in [
        &["FLUSHDB"][..],
        &["flushall", "async"],
        &["ONCE", "token", "FLUSHDB"],
        &["EVAL", "redis.call('SET', 'a', 1) redis.call('FLUSHDB')", "0"],
    ] {
        let cluster = Cluster::with_data(1, &[]);
        // The log's times have whole milliseconds.
        sleep(Duration::from_millis(5));
        cluster.submit_with_retries(request);
        let data = cluster.data_dir(0);
        let (flush, time) = find(&data, "FLUSH");
        assert_eq!(present(&run(&data, &["--dump", "--until", &time]).0, "first"), "first", "{request:?}");
        let said = refused(&data, &["--dump", "--until", &later_by(&time, 1)]);
        assert!(said.contains(&format!("--until {flush} leaves it out")), "{request:?}: {said}");
    }
}

#[test]
fn a_dump_does_not_pass_off_the_keys_before_damage_as_the_latest() {
    let mut cluster = Cluster::with_data(1, &[]);
    let data = cluster.data_dir(0);
    ["damaged", "later"].iter().for_each(|key| drop(cluster.submit_with_retries(&["SET", key, "1"])));
    cluster.kill(0);
    let (index, path) = (find(&data, "damaged").0, data.join("log-000000000001"));
    let at = fs::read(&path).expect("a segment").windows(7).position(|it| it == b"damaged").expect("the write");
    fs::File::options().write(true).open(path).and_then(|it| it.write_all_at(b"?", at as u64)).expect("a disk");
    for until in ["now", "0s ago"] {
        let said = refused(&data, &["--dump", "--until", until]);
        assert!(said.contains(&format!("--until 1 to {index} ")) && said.contains("log-000000000001, byte"), "{said}");
    }
    assert_eq!(present(&run(&data, &["--dump", "--until", &index]).0, "first later"), "first");
}

#[test]
fn skipping_an_entry_warns_of_the_writes_that_run_on_other_data() {
    let cluster = Cluster::with_data(1, &[]);
    let data = cluster.data_dir(0);
    for line in ["RPUSH jobs a b", "FLUSHALL", "RPOP jobs", "DEL other", "EVAL redis.call('RPOP','jobs') 0", "DEL last"]
    {
        cluster.submit_with_retries(&line.split(' ').collect::<Vec<_>>());
    }
    let [flush, other, last] = ["FLUSHALL", "other", "last"].map(|text| find(&data, text).0);
    let said = run(&data, &["--dump", "--until", "now", "--skip-entry", &flush]).1;
    assert!(
        said.contains("warning: 4 later writes ran on different data") && said.contains("A pop that originally found"),
        "{said}"
    );
    let said = run(&data, &["--dump", "--until", &last, "--skip-entry", &flush, "--skip-entry", &other]).1;
    assert!(said.contains("warning: 2 later writes"), "{said}");
    assert!(!run(&data, &["--dump", "--until", "now", "--skip-entry", &last]).1.contains("warning"));
}

#[test]
#[cfg(target_os = "linux")]
fn a_time_that_the_log_passes_more_than_once_is_refused() {
    let mut cluster = Cluster::with_data(1, &[]);
    let data = cluster.data_dir(0);
    let mut write_at = |hours: i32, key: &str| {
        cluster.kill(0);
        cluster.shift_wall_clock(hours * 3_600);
        cluster.restart(0);
        cluster.submit_with_retries(&["SET", key, "1"]);
    };
    write_at(1, "ahead");
    assert!(refused(&data, &["--dump", "--until", "0s ago"]).contains("a clock is or was wrong"));

    write_at(0, "later");
    let said = refused(&data, &["--dump", "--until", "0s ago"]);
    assert!(said.contains("more than once") && said.matches("\n  entry ").count() == 2, "{said}");
    let jump = said.split_once("\n  entry ").and_then(|it| it.1.split(' ').next()).expect("an index");
    assert!(run_to(2, &data, &["--list-writes", "--until", "0s ago"]).1.contains("steps back"));
    let before_jump = later_by(&find(&data, "first").1, 1);
    assert!(refused(&data, &["--dump", "--until", &before_jump]).contains(&format!("entry {jump} goes forward")));
    assert_eq!(present(&run(&data, &["--dump", "--until", jump]).0, "first ahead later"), "first");

    write_at(-1, "behind");
    write_at(0, "last");
    assert_eq!(refused(&data, &["--dump", "--until", &before_jump]).matches("\n  entry ").count(), 3);
}
