//! Replays what a real Redis has answered to commands about connections, transactions, watches and subscriptions, and to
//! those of Redis 8. `tests/redis/connections.rs` and `tests/redis/redis_8` describe the recordings, and check them.

use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};

use crate::cluster::{Cluster, STANDALONE};

/// Sends inline requests on a new connection, and returns all replies.
fn replies(address: SocketAddr, requests: &str) -> String {
    let mut connection = TcpStream::connect(address).expect("it listens");
    connection.write_all(format!("{requests}\r\n").as_bytes()).expect("it is open");
    // The server may have closed the connection already, after QUIT.
    let _ = connection.shutdown(Shutdown::Write);
    let mut replies = String::new();
    let _ = connection.read_to_string(&mut replies);
    replies
}

/// Replays a recording of `tests/redis/redis_8`.
fn replay(recording: &str) {
    let cluster = Cluster::with_data(1, &[]);
    cluster.submit_with_retries(&["FLUSHALL"]);
    for sequence in recording.split("RESP").skip(1) {
        let (protocol, lines) = sequence.split_once('\n').expect("a sequence");
        let lines = Vec::from_iter(lines.lines().map(|line| line.split_once(" =>").expect("a reply")));
        let requests = String::from_iter(lines.iter().map(|(request, _)| format!("PING\r\n{request}\r\n")));
        let replies = replies(cluster.address(0), &format!("HELLO {protocol}\r\n{requests}"));
        let replies = Vec::from_iter(replies.split("+PONG\r\n").skip(1));
        assert_eq!(replies.len(), lines.len());
        for ((request, recorded), reply) in lines.iter().zip(replies) {
            let reply = String::from_iter(reply.lines().map(|line| format!(" {}", line.as_bytes().escape_ascii())));
            let [ours, theirs] = [reply.trim_end(), recorded].map(|it| Vec::from_iter(it.split(' ')));
            let is_alike = ours.len() == theirs.len() && ours.iter().zip(theirs).all(|it| it.1 == "?" || *it.0 == it.1);
            assert!(is_alike, "{request} in RESP{protocol}: we answer{reply}, and Redis{recorded}");
        }
    }
}

#[test]
fn streams_are_answered_as_redis_8_has() {
    replay(include_str!("../../redis/redis_8/streams.txt"));
}

#[test]
fn strings_are_answered_as_redis_8_has() {
    replay(include_str!("../../redis/redis_8/strings.txt"));
}

#[test]
fn both_ports_answer_as_redis_has() {
    let lines = Vec::from_iter(include_str!("../../redis/connections.txt").lines());
    for is_standalone in [false, true] {
        let cluster = Cluster::with_data(1, &[STANDALONE]);
        cluster.standalone_client(0).submit(&["FLUSHALL"]);
        let address = if is_standalone { cluster.standalone_address(0) } else { cluster.address(0) };
        // The standalone port refuses SHUTDOWN.
        for [line, recorded] in
            lines.as_chunks().0.iter().filter(|[line, _]| !(is_standalone && line.contains("SHUTDOWN")))
        {
            let replies = replies(address, &line.replace(" | ", "\r\n"));
            assert_eq!(replies.replace("\r\n", " ").trim(), recorded.trim(), "Redis on the right: {line}");
        }
    }
}
