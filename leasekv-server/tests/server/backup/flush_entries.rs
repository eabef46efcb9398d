//! The undo of a flush has every request before the one that flushes, and nothing of that request.

use std::sync::atomic::{AtomicBool, Ordering};

use super::dump_at::{PROGRAM, command, dump};
use crate::client::{Client, Value, request};
use crate::cluster::{Cluster, STANDALONE, wait_until};
use crate::operator::run_with_status;
use crate::replication::crashes::StopGuard;

/// Requests that flush. Those that can also write the key `half` first. `_` stands for a space within a word.
const FLUSHES: [&str; 6] = [
    "FLUSHALL",
    "FLUSHDB ASYNC",
    "ONCE TOKEN FLUSHALL",
    "MULTI; INCR half; FLUSHALL; EXEC",
    "WATCH other; MULTI; INCR half; FLUSHDB; EXEC",
    "EVAL redis.call('INCR','half')_redis.call('FLU'..'SHALL') 0",
];

/// Sends the requests in one piece, and returns the last reply. No reply may be an error.
pub(super) fn pipeline(client: &mut Client, lines: &str) -> Value {
    let encode = |line: &str| {
        let words = Vec::from_iter(line.split(' ').map(|word| word.replace('_', " ")));
        request(&Vec::from_iter(words.iter().map(String::as_str)))
    };
    client.send(&Vec::from_iter(lines.split("; ").flat_map(encode))).expect("it reads");
    let mut replies = Vec::from_iter(lines.split("; ").map(|_| client.read().expect("a reply")));
    assert!(!replies.iter().any(|it| matches!(it, Value::Error(_))), "{lines}: {replies:?}");
    replies.pop().expect("a reply")
}

/// The writes in the leader's history, such as `db0 SET a`, with their indexes.
pub(super) fn writes(cluster: &Cluster) -> Vec<(String, String)> {
    let data = cluster.data_dir(cluster.leader());
    let listing = run_with_status(&mut command(PROGRAM, &format!("--data {} --list-writes", data.display())), 0);
    let split = |line: &str| {
        let (index, rest) = line.split_once(' ')?;
        Some((index.to_owned(), rest.split_once("Z ")?.1.to_owned()))
    };
    listing.lines().filter_map(split).collect()
}

#[test]
fn a_write_that_is_pipelined_before_a_flush_is_in_its_undo() {
    let cluster = Cluster::with_data(2, &[STANDALONE]);
    let mut count = 0;
    for route in cluster.routes() {
        let mut client = cluster.caller(route).client;
        for flush in FLUSHES {
            count += 1;
            let flush = flush.replace("TOKEN", &count.to_string());
            let lines = format!("SET paid paid{count}; INCR n; {flush}; INCR n; DBSIZE");
            assert_eq!(pipeline(&mut client, &lines), Value::Integer(1), "{lines}");
        }
    }
    // The next entry shows that the last flush is committed.
    cluster.submit_with_retries(&["SET", "last", "1"]);
    let flushes = Vec::from_iter(writes(&cluster).into_iter().filter(|(_, write)| write.contains("FLUSH")));
    assert_eq!(flushes.len(), count);
    for ((index, write), number) in flushes.into_iter().zip(1..) {
        let (backup, _) =
            dump(PROGRAM, &format!("--data {} --until {index}", cluster.data_dir(cluster.leader()).display()));
        let backup = String::from_utf8_lossy(&backup);
        assert!(backup.contains(&format!("\r\npaid{number}\r\n")) && !backup.contains("half"), "{write}: {backup}");
    }
}

#[test]
fn a_flush_begins_its_entry_while_other_clients_keep_writing() {
    let cluster = Cluster::with_data(3, &[STANDALONE]);
    let (leader, is_over) = (cluster.leader(), AtomicBool::new(false));
    let clients = || (0..3).map(|position| cluster.standalone_client(position)).chain([cluster.client(leader)]);
    std::thread::scope(|scope| {
        let _stop = StopGuard(&is_over);
        for mut client in clients().chain(clients()) {
            let is_over = &is_over;
            scope.spawn(move || {
                while !is_over.load(Ordering::Relaxed) {
                    pipeline(&mut client, "INCR load; INCR load");
                }
            });
        }
        for (mut client, number) in clients().zip(1..) {
            for flush in FLUSHES {
                wait_until("the others write", || (client.submit(&["GET", "load"]) != Value::Null).then_some(()));
                pipeline(&mut client, &flush.replace("TOKEN", &number.to_string()));
            }
        }
    });
    let mut all = writes(&cluster);
    all.retain(|(_, write)| !write.contains("half"));
    let flushes = Vec::from_iter(all.windows(2).filter(|pair| pair[1].1.contains("FLUSH")));
    assert_eq!(flushes.len(), 4 * FLUSHES.len());
    assert_eq!(flushes.iter().find(|pair| pair[0].0 == pair[1].0 || pair[1].0.contains('.')), None);
}

#[test]
fn a_library_that_is_loaded_just_before_function_flush_is_in_its_undo() {
    let cluster = Cluster::with_data(1, &[]);
    let load = request(&["FUNCTION", "LOAD", "#!lua name=numbers\nredis.register_function('one', function() end)"]);
    let mut client = cluster.client(0);
    client.send(&[load, request(&["FUNCTION", "FLUSH"])].concat()).expect("it reads");
    assert_eq!([(); 2].map(|()| client.read().expect("a reply")), [Value::bulk("numbers"), Value::ok()]);
    let (index, _) = writes(&cluster).pop().expect("the flush");
    let (backup, _) = dump(PROGRAM, &format!("--data {} --until {index}", cluster.data_dir(0).display()));
    assert!(String::from_utf8_lossy(&backup).contains("name=numbers"));
}
