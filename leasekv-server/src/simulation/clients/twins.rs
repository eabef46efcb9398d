//! Judges order from outside: a pipeline, however it is split, gives what its requests give one at a time.
//!
//! Two clients send the same random requests to one port, each on keys and channels of its own. They must get the same
//! replies and messages, and leave the same keys. If a request blocks for ever, both leave there, so nothing behind it may run.

use std::time::Duration;

use rand::RngExt;
use rand::rngs::Xoshiro256PlusPlus;
use rand::seq::IndexedRandom;

use super::connection::{ConnectionId, Manner, Owner, Port, Request, is_refusal, words};
use crate::simulation::cluster::Cluster;
use crate::simulation::coverage::Case;
use crate::simulation::event::Event;
use crate::simulation::judge::read;
use crate::simulation::service::Cause;

/// In the requests, `@` stands for the twin's own prefix.
const DATA: &[&str] = &[
    "SET @s a",
    "SET @s d NX",
    "APPEND @s b",
    "GET @s",
    "DEL @s",
    "INCR @n",
    "INCR @s",
    "MGET @s @n",
    "RPUSH @l x y",
    "LPOP @l",
    "LRANGE @l 0 -1",
    "SETRANGE @s 3000 c",
    "KEYS @s",
    "EVAL return(redis.call('INCR',KEYS[1])) 1 @n",
    "EVAL return(redis.pcall('RPOP',KEYS[1])) 1 @l",
    "EVAL_RO return(redis.call('GET',KEYS[1])) 1 @s",
    "PUBLISH @c news",
    "PUBLISH @c news",
    "ECHO text",
    "SELECT 0",
    "SELECT 1",
];
/// The requests that are not sent inside a transaction.
const OTHERS: &[&str] = &[
    "SUBSCRIBE @c",
    "SUBSCRIBE @c",
    "UNSUBSCRIBE @c",
    "PSUBSCRIBE @c*",
    "PUNSUBSCRIBE @c*",
    "PUBSUB NUMSUB @c",
    "HELLO 2",
    "HELLO 3",
    "RESET",
    "PING",
    "WATCH @s",
    "UNWATCH",
    "CLIENT SETNAME @name",
    "CLIENT GETNAME",
    "BLPOP @l 0.01",
    "NOSUCH",
    "GET",
];
const ENDLESS: &[&str] =
    &["BLPOP @e 0", "BLMOVE @e @l LEFT RIGHT 0", "BZPOPMIN @e 0", "XREAD BLOCK 0 STREAMS @e $", "WAIT 20 0"];
/// The first characters of the prefixes: of the twin that waits for each reply, and of the one with a pipeline.
const SIGNS: [u8; 2] = *b"@&";

/// Returns random requests, and how many of them come before one that blocks for ever.
fn random_lines(rng: &mut Xoshiro256PlusPlus) -> (Vec<&'static str>, usize) {
    let mut lines = Vec::from_iter(rng.random_bool(0.6).then_some("HELLO 3"));
    let pick = |from: &[&'static str], rng: &mut Xoshiro256PlusPlus| *from.choose(rng).expect("there are some");
    for _ in 0..rng.random_range(1..12) {
        match rng.random_range(0..10) {
            0 => {
                lines.push("MULTI");
                lines.extend((0..rng.random_range(0..4)).map(|_| pick(DATA, rng)));
                lines.push(pick(&["EXEC", "EXEC", "DISCARD"], rng));
            }
            1..5 => lines.push(pick(OTHERS, rng)),
            _ => lines.push(pick(DATA, rng)),
        }
    }
    // A subscriber in RESP2 could not block, and this waits for the last messages.
    lines.extend(["UNSUBSCRIBE @c", "PUNSUBSCRIBE @c*"]);
    let answered = lines.len();
    if rng.random_bool(0.4) {
        lines.push(pick(ENDLESS, rng));
        lines.extend((0..rng.random_range(1..4)).map(|_| pick(DATA, rng)));
    }
    (lines, answered)
}

/// The twins of a run, one pair after the other.
#[derive(Default)]
pub(crate) struct Twins {
    /// The number of the present pair. Its events carry it.
    number: u64,
    pair: Option<Pair>,
}

struct Pair {
    lines: Vec<&'static str>,
    /// The number of requests that get a reply.
    answered: usize,
    connections: [ConnectionId; 2],
    /// The number of requests that the first twin has sent.
    sent: usize,
    stage: Stage,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    Talking,
    /// Both have their replies, and are about to leave.
    Leaving,
    /// They have left, and the server gets time to do what it should not.
    Gone,
}

impl Twins {
    fn request(&self, twin: usize, line: &str) -> Request {
        words(&line.replace('@', &format!("{}{}:", char::from(SIGNS[twin]), self.number)))
    }

    fn schedule(&self, cluster: &mut Cluster, longest_ms: u64) {
        let pause = Duration::from_micros(cluster.rng.random_range(longest_ms * 100..longest_ms * 1_000));
        cluster.schedule(pause, Event::Twins { number: self.number });
    }

    pub(crate) fn on_event(&mut self, cluster: &mut Cluster, number: u64, is_idle: bool) {
        match &mut self.pair {
            _ if number != self.number => {}
            None if is_idle => self.schedule(cluster, 500),
            None => self.begin(cluster),
            Some(Pair { stage: stage @ Stage::Leaving, connections, .. }) => {
                *stage = Stage::Gone;
                for id in *connections {
                    [Cluster::close, Cluster::reset, Cluster::half_close][cluster.rng.random_range(0..3)](cluster, id);
                }
                self.schedule(cluster, 200);
            }
            Some(_) => {
                let pair = self.pair.take().expect("there is one");
                if let Err(what) = self.compare(cluster, &pair) {
                    cluster.blame(pair.connections[1], cluster.describe(pair.connections[0], &what));
                }
                pair.connections.into_iter().for_each(|id| cluster.close(id));
                self.number += 1;
                self.schedule(cluster, 200);
            }
        }
    }

    fn begin(&mut self, cluster: &mut Cluster) {
        let (member, port) = match cluster.rng.random_bool(0.3) {
            true => (cluster.leader(), Port::Listen),
            false => (cluster.ready_member(), Port::Standalone),
        };
        if !cluster.has_switched(member) {
            return self.schedule(cluster, 200);
        }
        let (lines, answered) = random_lines(&mut cluster.rng);
        let connections = [0, 1].map(|_| cluster.connect(Owner::Twins, member, port));
        let pipeline: Vec<Request> = lines.iter().map(|line| self.request(1, line)).collect();
        let manner = [Manner::Whole, Manner::Whole, Manner::Split, Manner::Lazy][cluster.rng.random_range(0..4)];
        cluster.send(connections[1], &pipeline, manner);
        // The script of a closed connection is dropped if another one reaches the time limit, as those of a crowd do.
        let may_be_dropped = cluster.plan.has_deadlines && lines.iter().any(|line| line.starts_with("EVAL"));
        if !lines.contains(&"BLPOP @l 0.01") && !may_be_dropped && cluster.rng.random_bool(0.2) {
            cluster.half_close(connections[1]);
        }
        self.pair = Some(Pair { lines, answered, connections, sent: 0, stage: Stage::Talking });
        self.on_news(cluster);
    }

    /// Goes on after a reply, or the end of a connection.
    pub(crate) fn on_news(&mut self, cluster: &mut Cluster) {
        let Some(pair) = self.pair.as_ref().filter(|it| it.stage == Stage::Talking) else {
            return;
        };
        let [first, second] = pair.connections.map(|id| &cluster.connections[id]);
        let is_done = [first, second].iter().all(|it| it.has_ended || it.replies.len() >= pair.answered);
        let is_due = first.replies.len() == pair.sent && pair.sent <= pair.answered;
        let next = pair.lines.get(pair.sent).filter(|_| is_due).map(|line| self.request(0, line));
        let pair = self.pair.as_mut().expect("there is one");
        if let Some(next) = next {
            cluster.send(pair.connections[0], &[next], Manner::Whole);
            pair.sent += 1;
        }
        if is_done {
            pair.stage = Stage::Leaving;
            self.schedule(cluster, 20);
        }
    }

    fn compare(&self, cluster: &mut Cluster, pair: &Pair) -> Result<(), String> {
        let twins = pair.connections.map(|id| &cluster.connections[id]);
        let text = |bytes: &[u8]| bytes.escape_ascii().to_string().replace(char::from(SIGNS[1]), "@");
        let differ = |what: &str, [first, second]: [String; 2]| match first == second {
            true => Ok(()),
            false => Err(format!("{what} is {first:.200} one at a time, and {second:.200} in a pipeline")),
        };
        let member = twins[0].member;
        let is_undisturbed = cluster.is_undisturbed(member, twins[0].opened_at);
        let served = twins.map(|it| it.replies.iter().take_while(|reply| !is_refusal(reply)).count());
        for (position, line) in pair.lines.iter().enumerate().take(served[0].min(served[1]).min(pair.answered)) {
            // `HELLO` has the client's ID.
            if !line.starts_with("HELLO") {
                differ(&format!("reply {position}"), twins.map(|it| text(&it.replies[position])))?;
            }
        }
        let is_cut_short = twins.iter().any(|it| it.has_ended && it.cause != Some(Cause::ClientLeft));
        if is_cut_short || twins.iter().zip(served).any(|(it, served)| served < it.replies.len()) {
            return Ok(());
        }
        differ("the text of the messages", twins.map(|it| text(&it.messages.concat())))?;
        if !is_undisturbed {
            return Ok(());
        }
        if served != [pair.answered; 2] {
            return Err(format!("the twins have got {served:?} replies instead of {}", pair.answered));
        }
        let keyspace = cluster.member(member).keyspace();
        for (database, line) in [0, 1].into_iter().flat_map(|it| [(it, "MGET @s @n"), (it, "LRANGE @l 0 -1")]) {
            differ(line, [0, 1].map(|twin| text(&read(keyspace, database, &self.request(twin, line)))))?;
        }
        cluster.coverage.count(if pair.answered < pair.lines.len() {
            Case::TwinsLeftBlocked
        } else {
            Case::TwinsCompared
        });
        Ok(())
    }
}
