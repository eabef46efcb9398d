//! A reply has the types of its client's protocol, wherever and whenever it is made. The expected replies are Redis'.

use crate::cluster::{Cluster, await_text};
use crate::ways::{Caller, PLAIN, READS, Route, WRITES, on_each_route};

/// The replies in RESP2 and in RESP3.
type Replies = [&'static str; 2];

const NULL: Replies = ["$-1", "_"];
const NULL_ARRAY: Replies = ["*-1", "_"];
const ENTRY: Replies = ["*1 *2 $1 s *1 *2 $3 1-0 *2 $1 f $1 v", "%1 $1 s *1 *2 $3 1-0 *2 $1 f $1 v"];

/// Runs `test` for each port in each protocol, on an empty database. It also gets the index for [`Replies`].
fn in_each_protocol(test: impl Fn(&Cluster, &mut Caller, usize)) {
    on_each_route(2, &[], |cluster, first| {
        for (index, protocol) in [2, 3].into_iter().enumerate() {
            first.expect(PLAIN, "FLUSHDB", "+OK");
            test(cluster, &mut cluster.caller(Route { protocol, ..first.route }), index);
        }
    });
}

#[test]
fn each_way_replies_in_the_protocol_of_its_client() {
    const SCORE: Replies = ["$3 1.5", ",1.5"];
    const PAIRS: Replies = ["*2 $1 m $3 1.5", "*1 *2 $1 m ,1.5"];
    const SET: Replies = ["*1 $1 m", "~1 $1 m"];
    in_each_protocol(|cluster, caller, index| {
        caller.expect(PLAIN, "HSET h f v; SADD set m; XADD s 1 f v; ZADD z 1.5 m", ":1");
        let writes = [
            ("ZINCRBY z 0 m", SCORE),
            ("ZADD popped 1.5 m; ZPOPMIN popped 1", PAIRS),
            ("SADD popped m; SPOP popped 1", SET),
            ("GETDEL none", NULL),
        ];
        let reads = [
            ("HGETALL h", ["*2 $1 f $1 v", "%1 $1 f $1 v"]),
            ("SMEMBERS set", SET),
            ("ZRANGE z 0 -1 WITHSCORES", PAIRS),
            ("XREAD STREAMS s 0", ENTRY),
            ("GET none", NULL),
        ];
        for (ways, rows) in [(READS, &reads[..]), (WRITES, &writes)] {
            for (line, replies) in rows {
                ways.iter().for_each(|way| caller.expect(way, line, replies[index]));
            }
        }

        // A repetition may come from a client with the other protocol.
        let mut other = cluster.caller(Route { protocol: [3, 2][index], ..caller.route });
        caller.expect(PLAIN, "XGROUP CREATE s g 0; ZADD popped 1.5 m", ":1");
        for (line, replies) in [
            ("ZPOPMIN popped 1", PAIRS),
            ("SPOP set 1", SET),
            ("XREADGROUP GROUP g c STREAMS s >", ENTRY),
            ("LPOP none 1", NULL_ARRAY),
        ] {
            let line = format!("ONCE {} {line}", rand::random::<u64>());
            caller.expect(PLAIN, &line, replies[index]);
            other.expect(PLAIN, &line, replies[1 - index]);
            other.expect("MULTI", &line, replies[1 - index]);
        }
    });
}

/// Each blocking command with `#` for its timeout, a write that gives it data, and its replies then.
const BLOCKING: [(&str, &str, Replies); 10] = [
    ("BLPOP a #", "RPUSH a x", ["*2 $1 a $1 x"; 2]),
    ("BRPOP b #", "RPUSH b x", ["*2 $1 b $1 x"; 2]),
    ("BLMOVE c done LEFT LEFT #", "RPUSH c x", ["$1 x"; 2]),
    ("BRPOPLPUSH d done #", "RPUSH d x", ["$1 x"; 2]),
    ("BLMPOP # 1 e LEFT", "RPUSH e x", ["*2 $1 e *1 $1 x"; 2]),
    ("BZPOPMIN f #", "ZADD f 1.5 m", ["*3 $1 f $1 m $3 1.5", "*3 $1 f $1 m ,1.5"]),
    ("BZPOPMAX g #", "ZADD g 1.5 m", ["*3 $1 g $1 m $3 1.5", "*3 $1 g $1 m ,1.5"]),
    ("BZMPOP # 1 h MIN", "ZADD h 1.5 m", ["*2 $1 h *1 *2 $1 m $3 1.5", "*2 $1 h *1 *2 $1 m ,1.5"]),
    ("XREAD BLOCK # STREAMS s 0", "XADD s 1 f v", ENTRY),
    ("XREADGROUP GROUP g c BLOCK # STREAMS s >", "PING", ENTRY),
];

#[test]
fn a_blocking_command_replies_in_the_protocol_of_its_client_however_its_wait_ends() {
    const EMPTY: &str = "DEL s; XGROUP CREATE s g 0 MKSTREAM";
    let fill = BLOCKING.map(|(_, write, _)| write).join("; ");
    in_each_protocol(|cluster, caller, index| {
        let mut writer = cluster.caller(Route { protocol: [3, 2][index], ..caller.route });
        let mut waiters = BLOCKING.map(|_| cluster.caller(caller.route));
        let mut send_all = |timeout: &dyn Fn(&str) -> &'static str, meanwhile: &mut dyn FnMut()| {
            for (waiter, (line, ..)) in waiters.iter_mut().zip(BLOCKING) {
                waiter.client.send(format!("{}\r\n", line.replace('#', timeout(line))).as_bytes()).expect("it is read");
            }
            meanwhile();
            waiters.each_mut().map(Caller::read)
        };
        let (expected, route) = (BLOCKING.map(|(.., replies)| replies[index]), caller.route);

        writer.expect(PLAIN, EMPTY, "+OK");
        let timed_out = send_all(&|line| if line.starts_with('X') { "1" } else { "0.001" }, &mut || ());
        assert_eq!(timed_out, [NULL_ARRAY[index]; 10], "{route:?}");

        // The leader serves a pop with its push. A follower wakes it afterwards.
        for way in [PLAIN, "MULTI"] {
            writer.expect(PLAIN, EMPTY, "+OK");
            let served = send_all(&|_| "0", &mut || {
                await_text("all wait", || writer.client.submit_line("INFO clients"), "blocked_clients:10\r");
                writer.expect(way, &fill, "+PONG");
            });
            assert_eq!(served, expected, "{way:?} by {route:?}");
        }

        writer.expect(PLAIN, &format!("{EMPTY}; {fill}"), "+PONG");
        assert_eq!(send_all(&|_| "0", &mut || ()), expected, "{route:?}");

        for way in ["MULTI", "EVAL"] {
            writer.expect(PLAIN, &format!("{EMPTY}; {fill}"), "+PONG");
            for (line, _, replies) in BLOCKING {
                caller.expect(way, &line.replace('#', "0"), replies[index]);
            }
        }
    });
}
