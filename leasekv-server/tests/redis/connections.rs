//! Sends connection commands such as `PING` and `AUTH` to our server and to a real Redis, and compares the replies.
//! Invalid requests are included.

use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};

use leasekv_server::redis::Protocol;

use super::replies;
use super::server::Redis;
use super::setting::{Port, Setting};
use crate::cluster::{Cluster, STANDALONE};

/// The requests to send to both servers. Each line uses a new connection, and `|` separates requests.
const STREAMS: &str = "
    PING | PING a | PING a b | ECHO | ECHO a | ECHO a b
    AUTH | AUTH a | AUTH a b | AUTH default b | AUTH default a b | PING
    HELLO 1 | HELLO x | HELLO 2 a | HELLO 2 AUTH a b | HELLO 2 AUTH default | HELLO 2 SETNAME
    HELLO 2 SETNAME 'a b' | CLIENT GETNAME
    SELECT | SELECT 0 | SELECT a | SELECT 0 0 | SELECT '' | SELECT 01 | SELECT +1 | SELECT -1 | SELECT 15 | SELECT 16
    SELECT 2147483648 | SELECT -2147483649 | SELECT 99999999999999999999
    SET a 0 | SELECT 1 | GET a | SET a 1 | SET b 1 | DBSIZE | SELECT 15 | APPEND a 15 | RPUSH l 15 | EXISTS b l
    INFO keyspace | GET a | SELECT 1 | GET a | SELECT x | GET a | SELECT 16 | GET a | SELECT 15 | GET a | LRANGE l 0 -1
    SELECT 1 | DEL b | KEYS * | SCAN 0 | GET a | CLIENT SETNAME x | RESET | GET a | KEYS *
    SELECT 1 | PEXPIRE a 100000000 | MSETNX a 1 c 1 | SELECT 2 | MSETNX a 1 c 1 | FLUSHDB x | FLUSHDB | DBSIZE
    SELECT 1 | DBSIZE | FLUSHDB | DBSIZE | SELECT 15 | DBSIZE
    INFO keyspace | FLUSHALL x | SELECT 15 | DBSIZE | SELECT 9 | FLUSHALL | SELECT 15 | DBSIZE
    INFO keyspace | DBSIZE
    CONFIG GET databases
    CLIENT | CLIENT a | CLIENT ID a | CLIENT GETNAME a | CLIENT INFO a
    CLIENT SETNAME | CLIENT SETNAME 'a b' | CLIENT SETNAME a | CLIENT GETNAME | CLIENT SETNAME '' | CLIENT GETNAME
    CLIENT SETNAME a | RESET | CLIENT GETNAME | RESET a
    CLIENT LIST a | CLIENT LIST TYPE | CLIENT LIST TYPE a | CLIENT LIST TYPE normal a | CLIENT LIST TYPE master
    CLIENT LIST TYPE replica | CLIENT LIST TYPE SLAVE | CLIENT LIST TYPE pubsub
    CLIENT LIST ID | CLIENT LIST ID a | CLIENT LIST ID 0 | CLIENT LIST ID 0 -1 | CLIENT LIST ID 1 TYPE normal
    CLIENT TRACKING | CLIENT TRACKING a | CLIENT TRACKING ON a | CLIENT TRACKING ON PREFIX | CLIENT TRACKING ON PREFIX a
    CLIENT TRACKING ON REDIRECT | CLIENT TRACKING ON REDIRECT a | CLIENT TRACKING ON REDIRECT 0 | CLIENT TRACKING OFF REDIRECT -1
    CLIENT TRACKING ON OPTIN OPTOUT | CLIENT TRACKING ON BCAST OPTIN | CLIENT CACHING YES | CLIENT GETREDIR | CLIENT TRACKINGINFO
    CLIENT TRACKING ON OPTIN | CLIENT TRACKING ON OPTOUT | CLIENT TRACKING ON BCAST | CLIENT CACHING NO | CLIENT CACHING a
    CLIENT TRACKING ON OPTIN NOLOOP | CLIENT CACHING YES | CLIENT GETREDIR | CLIENT TRACKINGINFO | PING | CLIENT TRACKINGINFO
    CLIENT TRACKING ON BCAST PREFIX b PREFIX a | CLIENT TRACKING ON BCAST PREFIX ab | CLIENT TRACKINGINFO | RESET | CLIENT GETREDIR
    MULTI | CLIENT TRACKING ON | CLIENT GETREDIR | EXEC | GET t | DEL t | MONITOR a | MONITOR | GET t | RESET | GET t
    COMMAND INFO monitor | CONFIG GET tracking-table-max-keys
    CLIENT NO-EVICT | CLIENT NO-EVICT a | CLIENT NO-EVICT on | CLIENT NO-EVICT OFF
    CONFIG | CONFIG a | CONFIG GET | CONFIG GET zqxj | CONFIG RESETSTAT | CONFIG RESETSTAT a
    COMMAND a | COMMAND COUNT a | CLUSTER | CLUSTER a | CLUSTER KEYSLOT | INFO zqxj
    SHUTDOWN ABORT | SHUTDOWN abort abort | SHUTDOWN a | SHUTDOWN NOSAVE SAVE | SHUTDOWN NOW ABORT | SHUTDOWN NOW a
    EXEC | DISCARD | EXEC a | DISCARD a | MULTI a | MULTI | MULTI | DISCARD | DISCARD
    MULTI | zqxj | EXEC | PING
    MULTI | EXEC a | PING
    MULTI | RESET | EXEC
    MULTI | EXEC | MULTI | MULTI | SET a 1 | EXEC | MULTI | SET a | SET a 2 | EXEC | GET a | MULTI | SET a 3 | EXEC a | EXEC
    MULTI | GET a | SET a 2 | GET a | RPUSH a 1 | INCR a | MGET a a | EXEC | GET a | MULTI | SET a 9 | DISCARD | GET a
    MULTI | SELECT 3 | SET b 1 | PING a b | PING | PING x | ECHO y | EXEC | GET b | SELECT 0 | GET b
    SELECT 5 | MULTI | SET a 5 | GET a | EXEC | MULTI | GET a | EXEC | MULTI | SELECT 0 | GET a | EXEC | GET a
    MULTI | SELECT 4 | DISCARD | SET c 1 | SELECT 4 | EXISTS c | FLUSHALL
    MULTI | SHUTDOWN | EXEC | MULTI | DISCARD a | EXEC | MULTI | CLIENT a | EXEC | MULTI | MULTI a | EXEC
    MULTI | ECHO a b | EXEC | MULTI | FLUSHALL a | EXEC | MULTI | SET a 1 | QUIT | PING
    GET a
    WATCH | WATCH a | MULTI | WATCH b | EXEC | UNWATCH a | UNWATCH
    WATCH a | SET a 1 | MULTI | EXEC | MULTI | EXEC
    WATCH a | SET a 1 | MULTI | PING | EXEC a | MULTI | EXEC | WATCH a | SET a 1 | EXEC a | MULTI | EXEC
    WATCH a | SET a 1 | EXEC | DISCARD | MULTI | GET a | EXEC | WATCH a | SET a 1 | MULTI | zqxj | EXEC | MULTI | EXEC
    WATCH a | SET a 1 | MULTI | UNWATCH | EXEC | MULTI | UNWATCH | EXEC | WATCH a | SET a 1 | UNWATCH | MULTI | EXEC
    WATCH a | SET a 1 | MULTI | DISCARD | MULTI | EXEC | WATCH a | SET a 1 | RESET | MULTI | GET a | EXEC
    WATCH a | SELECT 1 | SET a 1 | WATCH a | MULTI | EXEC | WATCH b | SELECT 0 | WATCH b | SELECT 1 | SET b 1 | MULTI | EXEC
    SUBSCRIBE | SUBSCRIBE a b | GET a | CLIENT ID | MULTI | PING | PING x | PING x y | UNSUBSCRIBE a | PSUBSCRIBE a*
    SUBSCRIBE a b | UNSUBSCRIBE a | PSUBSCRIBE a* | UNSUBSCRIBE | PUNSUBSCRIBE | PUNSUBSCRIBE | GET a
    SUBSCRIBE a a | SUBSCRIBE a | UNSUBSCRIBE b a | UNSUBSCRIBE | PUNSUBSCRIBE x | SUBSCRIBE a | RESET | GET a
    SSUBSCRIBE | SSUBSCRIBE a b | SUBSCRIBE a | PING | GET a | SUNSUBSCRIBE a | UNSUBSCRIBE | GET a | SUNSUBSCRIBE | GET a
    SUNSUBSCRIBE | SUNSUBSCRIBE a | SPUBLISH a | SPUBLISH a b | SSUBSCRIBE a | RESET | PUBSUB SHARDNUMSUB a b
    PUBSUB SHARDCHANNELS | PUBSUB SHARDCHANNELS a b | COMMAND GETKEYS SPUBLISH a b | COMMAND INFO ssubscribe sunsubscribe
    CONFIG SET notify-keyspace-events KEA | CONFIG GET notify-* | CONFIG SET notify-keyspace-events q | CONFIG GET notify-*
    CONFIG SET Notify-Keyspace-Events mEl$ | CONFIG GET notify-* | CONFIG SET notify-keyspace-events '' | CONFIG GET notify-*
    CLIENT KILL | CLIENT KILL a | CLIENT KILL a b | CLIENT KILL ID | CLIENT KILL ID a | CLIENT KILL ID 0 | CLIENT KILL ID 1 ID
    CLIENT KILL TYPE a | CLIENT KILL TYPE master | CLIENT KILL TYPE PUBSUB | CLIENT KILL USER a | CLIENT KILL SKIPME a
    CLIENT KILL ADDR a | CLIENT KILL LADDR a | CLIENT KILL USER default TYPE normal | CLIENT KILL ID 999 SKIPME no | PING
    SET a 1 | CLIENT KILL USER default SKIPME no | PING
    MULTI | GET a | CLIENT KILL SKIPME no | EXEC | PING
    WAIT | WAIT a 0 | WAIT 0 a | WAIT 0 -1 | WAIT 0 0 | WAIT -1 0 | SET a 1 | WAIT 0 0 | GET a | MULTI | WAIT 1 0 | EXEC
    SLOWLOG | SLOWLOG a | SLOWLOG GET a | SLOWLOG GET -2 | SLOWLOG GET 1 2 | SLOWLOG LEN a | SLOWLOG HELP a | SLOWLOG GET 0
    CONFIG GET slowlog-max-len | CONFIG GET slowlog-log-slower-than | CONFIG GET latency-monitor-threshold
    CONFIG SET slowlog-max-len a | CONFIG SET slowlog-max-len -1 | CONFIG SET slowlog-log-slower-than -2
    CONFIG SET slowlog-max-len 1 slowlog-max-len 2 | CONFIG SET slowlog-max-len 1 zqxj 2 | CONFIG GET slowlog-max-len
    CONFIG SET slowlog-log-slower-than 0 slowlog-max-len 3 | SLOWLOG RESET | SET a 1 | SLOWLOG LEN | GET a | SLOWLOG LEN
    CONFIG SET slowlog-log-slower-than -1 | SLOWLOG RESET | GET a | SLOWLOG GET -1 | EVAL \"return redis.call('slowlog','len')\" 0
    LATENCY | LATENCY a | LATENCY LATEST | LATENCY HISTORY a | LATENCY GRAPH a | LATENCY RESET | LATENCY RESET a b
    CONFIG RESETSTAT | LATENCY HISTOGRAM get zqxj | LATENCY HISTORY | LATENCY DOCTOR a
    QUIT | PING
    PING | QUIT | PING";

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
        for line in lines(STREAMS) {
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
