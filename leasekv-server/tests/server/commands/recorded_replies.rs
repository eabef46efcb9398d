//! Replays what a real Redis has answered to commands about connections, transactions, watches and subscriptions.
//! `tests/redis/connections.rs` describes the recording, and checks it against Redis.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};

use crate::cluster::{Cluster, STANDALONE};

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
            let mut connection = TcpStream::connect(address).expect("it listens");
            connection.write_all(format!("{}\r\n", line.replace(" | ", "\r\n")).as_bytes()).expect("it is open");
            // The server may have closed the connection already, after QUIT.
            let _ = connection.shutdown(Shutdown::Write);
            let mut replies = String::new();
            let _ = connection.read_to_string(&mut replies);
            assert_eq!(replies.replace("\r\n", " ").trim(), recorded.trim(), "Redis on the right: {line}");
        }
    }
}
