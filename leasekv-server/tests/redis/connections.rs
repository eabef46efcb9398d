//! Sends connection commands such as `PING` and `AUTH` to our server and to a real Redis, and compares the replies.
//! Invalid requests are included.

use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};

use leasekv_server::redis::Protocol;

use super::replies;
use super::server::Redis;
use super::setting::{Port, Setting};
use crate::cluster::{Cluster, STANDALONE};

/// The requests to send to both servers. Each line uses a new connection, and `|` separates requests. The indented line
/// after it has Redis' replies in RESP2, with spaces for line ends. The program `server` replays those without a Redis.
const RECORDED: &str = include_str!("connections.txt");

/// Requests whose effects on the statistics are compared.
const COUNTED: &str = "
    SET s 1 | HSET h f v | SADD set m | XADD x 1 f v | ZADD z 1 m | RPUSH l a b | GET s | GET none | GET h | MGET s none h s
    EXISTS s none | TTL s | TTL none | TYPE none | STRLEN s | HGET h g | HGETALL none | SUNION set none | ZSCORE z m | LLEN none
    LRANGE l 0 -1 | XINFO GROUPS x | XRANGE none - + | GETBIT none 0 | BITCOUNT s | PFCOUNT none | DBSIZE | KEYS zqxj | BLPOP l 0
    zqxj | GET | CLIENT zqxj | CLIENT ID a | INCR h | SET a 1 EX x | PING | AUTH a | EXEC | SELECT 3 | GET s | XGROUP DESTROY y g
    MULTI | INCR n | GET n | LPUSH n a | XINFO GROUPS x | TIME | SELECT 0 | EXEC | MULTI | GET s | EXEC | MULTI | GET | EXEC
    WATCH s | UNWATCH | SCRIPT LOAD return | EVALSHA none 0 | SUBSCRIBE a | GET s
    EVAL \"redis.call('incr','n') return redis.call('get','none')\" 0 | EVAL_RO \"return redis.call('get','s')\" 0
    EVAL \"redis.pcall('incr','h')\" 0 | EVAL \"redis.call('incr','h')\" 0 | EVAL \"return redis.error_reply('MINE x')\" 0";

/// Requests to servers with the password `secret`.
const WITH_PASSWORD: &str = "
    PING | zqxj | PING a b | ECHO | GET a | MULTI | DISCARD | SHUTDOWN | AUTH a | AUTH a secret | AUTH default a
    AUTH secret | PING | AUTH a | PING | RESET | PING
    AUTH default secret | PING
    HELLO 2 | HELLO | HELLO 3 AUTH default a | PING | HELLO 2 AUTH a secret
    QUIT | PING";

/// Sends requests, closes the sending side of the connection, and returns all replies.
fn answers(address: SocketAddr, stream: &[u8]) -> String {
    let mut connection = TcpStream::connect(address).expect("a connection");
    connection.write_all(stream).expect("it takes all");
    // The server may have closed the connection already, after QUIT.
    let _ = connection.shutdown(Shutdown::Write);
    let mut answers = Vec::new();
    let _ = connection.read_to_end(&mut answers);
    String::from_utf8_lossy(&answers).into_owned()
}

fn lines(streams: &str) -> impl Iterator<Item = &str> {
    streams.lines().map(str::trim).filter(|line| !line.is_empty())
}

fn stream(line: &str) -> String {
    format!("{}\r\n", line.replace(" | ", "\r\n"))
}

/// The lines choose their databases and transactions themselves, so only the protocol and the port vary.
pub(crate) fn compare() {
    for setting in [0, 1, 4, 5].map(Setting::of) {
        let (ours, theirs) = (Cluster::with_data(1, &[STANDALONE]), Redis::start());
        ours.submit_with_retries(&["FLUSHALL"]);
        let addresses = [setting.address(&ours), theirs.address()];
        for [line, recorded] in Vec::from_iter(lines(RECORDED)).as_chunks().0.iter().copied() {
            // The standalone port refuses SHUTDOWN. In RESP3, a subscriber may ask for its ID and begin a transaction.
            if setting.port != Port::Cluster && line.contains("SHUTDOWN") {
                continue;
            }
            let line =
                if setting.protocol == Protocol::Resp3 { &line.replace("CLIENT ID | MULTI | ", "") } else { line };
            let [ours, theirs] = addresses.map(|address| {
                let answers = answers(address, stream(&format!("HELLO {} | {line}", setting.version())).as_bytes());
                let hello = replies::read(&mut answers.as_bytes()).expect("a reply");
                answers[hello.len()..].to_owned()
            });
            assert_eq!(ours, theirs, "{setting:?}, Redis on the right: {line}");
            if setting.protocol == Protocol::Resp2 {
                assert_eq!(recorded, theirs.replace("\r\n", " ").trim(), "Redis on the right: {line}");
            }
        }
    }
}

/// Runs [`COUNTED`], and returns the lines of `INFO` about it, without durations.
fn counts(address: SocketAddr) -> Vec<String> {
    answers(address, b"CONFIG RESETSTAT\r\n");
    for line in COUNTED.lines() {
        answers(address, format!("{}\r\n", line.trim().replace(" | ", "\r\n")).as_bytes());
    }
    let info = answers(address, b"INFO everything\r\n");
    let names = ["cmdstat_", "errorstat_", "keyspace_", "total_error_replies"];
    let lines = info.lines().filter(|line| names.iter().any(|name| line.starts_with(name)));
    let mut lines: Vec<String> = lines.map(|it| it.split(',').filter(|it| !it.starts_with("usec")).collect()).collect();
    lines.sort();
    lines
}

pub(crate) fn compare_statistics() {
    let theirs = counts(Redis::start().address());
    let ours = Cluster::start(1, &[STANDALONE]);
    ours.standalone_client(0).submit(&["DBSIZE"]);
    for address in [ours.address(0), ours.standalone_address(0)] {
        answers(address, b"FLUSHALL\r\n");
        assert_eq!(counts(address), theirs, "Redis on the right");
    }
}

pub(crate) fn compare_with_password() {
    let directory = tempfile::tempdir().expect("a directory");
    let file = directory.path().join("password");
    std::fs::write(&file, "secret").expect("a file");
    let file = file.to_str().expect("a plain name");
    let (ours, theirs) = (Cluster::start(1, &["--password-file", file]), Redis::start());
    let set = theirs.answers(b"CONFIG SET requirepass secret\r\n");
    assert_eq!(set, b"+OK\r\n");
    for line in lines(WITH_PASSWORD) {
        let [ours, theirs] = [ours.address(0), theirs.address()].map(|it| answers(it, stream(line).as_bytes()));
        assert_eq!(ours, theirs, "Redis on the right: {line}");
    }
}
