//! The ways in which a client can have a command run, and the routes by which it can reach the cluster. The server has
//! separate code for many of them, so the test of a rule asks each.

use std::io::{BufRead, Read};
use std::ops::RangeInclusive;

use crate::client::{Client, Value, request, shortened};
use crate::cluster::{Cluster, STANDALONE, await_reply};
use crate::pauses::without_pauses;

/// What is put around a command, outermost first. `PIPELINE` sends a script before it, so that they share a trial.
pub(crate) type Way = &'static str;

pub(crate) const PLAIN: Way = "";
/// The ways on which several commands are one request that may write.
pub(crate) const ATOMIC: &[Way] = &["MULTI", "WATCH MULTI", "EVAL", "FCALL", "MULTI EVALSHA", "ONCE EVALSHA"];
pub(crate) const WRITES: &[Way] = &[
    PLAIN,
    "PIPELINE",
    "ONCE",
    "MULTI",
    "WATCH MULTI",
    "MULTI ONCE",
    "EVAL",
    "FCALL",
    "MULTI EVALSHA",
    "ONCE EVALSHA",
];
pub(crate) const READS: &[Way] = &[
    PLAIN,
    "PIPELINE",
    "MULTI",
    "WATCH MULTI",
    "EVAL",
    "EVAL_RO",
    "FCALL",
    "FCALL_RO",
    "MULTI EVAL_RO",
    "ONCE EVALSHA",
];

/// Its arguments are a protocol version, and commands that each end with `;`. It returns the last reply.
const SCRIPT: &str = "redis.setresp(tonumber(ARGV[1]))
    local reply, first = nil, 2
    for at = 2, #ARGV do
        if ARGV[at] == ';' then reply, first = redis.pcall(unpack(ARGV, first, at - 1)), at + 1 end
    end
    return reply";

#[derive(Clone, Copy, Debug)]
pub(crate) struct Route {
    pub position: usize,
    pub is_standalone: bool,
    pub protocol: u8,
    pub database: u8,
}

impl Cluster {
    /// Stores what the ways with scripts and functions need.
    pub(crate) fn prepare_ways(&self) {
        let library = format!(
            "#!lua name=ways\nlocal function run(_, ARGV) {SCRIPT} end
            redis.register_function('FCALL', run)
            redis.register_function{{function_name = 'FCALL_RO', flags = {{'no-writes'}}, callback = run}}"
        );
        let mut client = self.leader_client();
        // A test's low time limit may stop the first attempts.
        await_reply("it is loaded", || client.submit(&["FUNCTION", "LOAD", "REPLACE", &library]), &Value::bulk("ways"));
        await_reply("it is loaded", || client.submit(&["SCRIPT", "LOAD", SCRIPT]), &Value::bulk(&sha1()));
    }

    /// Both ports of the leader, and the standalone port of a follower if there is one. Their settings differ.
    pub(crate) fn routes(&self) -> Vec<Route> {
        let leader = self.leader();
        let mut routes = vec![
            Route { position: leader, is_standalone: false, protocol: 3, database: 3 },
            Route { position: leader, is_standalone: true, protocol: 2, database: 0 },
        ];
        let follower = self.running().find(|position| *position != leader);
        routes.extend(follower.map(|position| Route { position, is_standalone: true, protocol: 3, database: 15 }));
        routes
    }

    pub(crate) fn caller(&self, route: Route) -> Caller {
        self.caller_as(None, route)
    }

    pub(crate) fn caller_as(&self, user: Option<&str>, route: Route) -> Caller {
        let connect = if route.is_standalone { Cluster::standalone_client } else { Cluster::client };
        let client = user.into_iter().fold(connect(self, route.position), Client::logged_in);
        let mut caller = Caller { client, route };
        caller.expect(PLAIN, &format!("HELLO {}; SELECT {}", route.protocol, route.database), "+OK");
        caller
    }
}

/// Runs `test` for each route of a new cluster, with a connection on that route. The data stays between the routes.
/// Two members have all routes.
pub(crate) fn on_each_route(count: usize, options: &[&str], test: impl Fn(&Cluster, &mut Caller)) {
    without_pauses(
        || Cluster::with_data(count, &[options, &[STANDALONE]].concat()),
        |cluster| {
            cluster.prepare_ways();
            cluster.routes().into_iter().for_each(|route| test(cluster, &mut cluster.caller(route)));
        },
    );
}

fn sha1() -> String {
    let digest = ring::digest::digest(&ring::digest::SHA1_FOR_LEGACY_USE_ONLY, SCRIPT.as_bytes());
    digest.as_ref().iter().map(|byte| format!("{byte:02x}")).collect()
}

/// A connection that returns replies as they are encoded, with a space between their lines: `%1 $1 f ,1.5`.
pub(crate) struct Caller {
    pub client: Client,
    pub route: Route,
}

impl Caller {
    /// Runs the commands, which are separated by `; `, and returns the reply to the last one. If a transaction or a
    /// script fails as a whole, returns its error.
    pub(crate) fn submit(&mut self, way: Way, lines: &str) -> String {
        let requests = self.requests(way, lines);
        let encoded = |line: &String| request(&Vec::from_iter(line.split('\0')));
        self.client.send(&Vec::from_iter(requests.iter().flat_map(encoded))).expect("it is read");
        let earlier = Vec::from_iter((1..requests.len()).map(|_| self.read()));
        let line = self.read_line();
        if !way.contains("MULTI") {
            return self.read_rest(line);
        }
        match line.strip_prefix('*').and_then(|count| count.parse::<usize>().ok()) {
            Some(count) => (0..count).fold(line, |_, _| self.read()),
            None => earlier.into_iter().find(|reply| reply.starts_with('-')).unwrap_or(line),
        }
    }

    /// Each request has a NUL between its words.
    fn requests(&self, way: Way, lines: &str) -> Vec<String> {
        const NO_KEYS: u8 = 0;
        let commands = Vec::from_iter(lines.split("; ").map(|line| line.replace(' ', "\0")));
        way.split_whitespace().rev().fold(commands, |inner, wrapper| {
            let call = |program: &str| {
                vec![format!("{wrapper}\0{program}\0{NO_KEYS}\0{}\0{}\0;", self.route.protocol, inner.join("\0;\0"))]
            };
            let after = |first: &str| [&[first.replace(' ', "\0")], &inner[..]].concat();
            match wrapper {
                "PIPELINE" => after("EVAL return 0"),
                "WATCH" => after("WATCH untouched"),
                "MULTI" => [after("MULTI"), vec!["EXEC".to_owned()]].concat(),
                "ONCE" => inner.iter().map(|it| format!("ONCE\0{}\0{it}", rand::random::<u64>())).collect(),
                "EVAL" | "EVAL_RO" => call(SCRIPT),
                "EVALSHA" => call(&sha1()),
                "FCALL" | "FCALL_RO" => call(wrapper),
                _ => panic!("{wrapper} is no way"),
            }
        })
    }

    #[track_caller]
    pub(crate) fn expect(&mut self, way: Way, lines: &str, expected: &str) {
        self.expect_that(way, lines, |reply| reply == expected);
    }

    #[track_caller]
    pub(crate) fn expect_error(&mut self, way: Way, lines: &str, code: &str, part: &str) {
        self.expect_that(way, lines, |reply| reply.starts_with(&format!("-{code}")) && reply.contains(part));
    }

    #[track_caller]
    pub(crate) fn expect_that(&mut self, way: Way, lines: &str, is_right: impl FnOnce(&str) -> bool) {
        let reply = self.submit(way, lines);
        assert!(is_right(&reply), "{way:?} by {:?}: {lines:.200} got {}", self.route, shortened(&reply));
    }

    /// The reply to `TIME`, in microseconds.
    #[track_caller]
    pub(crate) fn time(&mut self, way: Way) -> u64 {
        let reply = self.submit(way, "TIME");
        match Vec::from_iter(reply.split(' ').map(str::parse::<u64>))[..] {
            [_, _, Ok(seconds), _, Ok(micros)] => seconds * 1_000_000 + micros,
            _ => panic!("{way:?} by {:?}: TIME got {reply}", self.route),
        }
    }

    /// Reads a reply or a message.
    pub(crate) fn read(&mut self) -> String {
        let line = self.read_line();
        self.read_rest(line)
    }

    /// The messages that arrive before the reply to a read, so all for acknowledged writes. It needs RESP3.
    pub(crate) fn messages(&mut self) -> Vec<String> {
        self.client.send(&request(&["DBSIZE"])).expect("it is read");
        std::iter::repeat_with(|| self.read()).take_while(|it| it.starts_with('>')).collect()
    }

    fn read_line(&mut self) -> String {
        let mut line = String::new();
        self.client.stream().read_line(&mut line).expect("a reply");
        line.strip_suffix("\r\n").expect("the connection is open").to_owned()
    }

    fn read_rest(&mut self, line: String) -> String {
        let rest = match (&line[..1], line[1..].parse::<usize>()) {
            ("$" | "=", Ok(length)) => {
                let mut bytes = vec![0; length + 2];
                self.client.stream().read_exact(&mut bytes).expect("a string");
                vec![String::from_utf8_lossy(&bytes[..length]).into_owned()]
            }
            ("*" | "~" | ">", Ok(count)) => (0..count).map(|_| self.read()).collect(),
            ("%", Ok(count)) => (0..2 * count).map(|_| self.read()).collect(),
            _ => Vec::new(),
        };
        [vec![line], rest].concat().join(" ")
    }
}

/// Whether an encoded reply is an integer in this range.
pub(crate) fn is_within(reply: &str, range: RangeInclusive<i64>) -> bool {
    reply.strip_prefix(':').and_then(|it| it.parse().ok()).is_some_and(|it| range.contains(&it))
}
