//! Two clients of one member that play short dialogues, whose replies are known.
//!
//! [Twins](crate::simulation::clients::twins) cannot notice what a session gets wrong with and without a pipeline. Here
//! any fault may end a dialogue, but none may change it.

use rand::RngExt;
use rand::seq::IndexedRandom;

use super::{Complaint, Probe, connect};
use crate::redis::glob::matches;
use crate::simulation::clients::connection::{ConnectionId, Manner, Owner, is_refusal, words};
use crate::simulation::cluster::Cluster;
use crate::simulation::coverage::Case;
use crate::simulation::service::Cause;

/// The client, its pipeline, and what it has got once that is answered.
///
/// `@` stands for a new name, and `^` for the first client's address. The replies lack the lengths of strings and arrays,
/// messages come first, and `*` is any text.
type Step = (usize, &'static str, &'static str);

const DIALOGUES: &[&[Step]] = &[
    &[
        (0, "WATCH @:other; WATCH @", "+OK +OK"),
        (1, "SET @ 1", "+OK"),
        (0, "MULTI; INCR @; EXEC", "+OK +QUEUED null"),
        (0, "WATCH @; MULTI; INCR @; EXEC; MULTI; GET @; EXEC", "+OK +OK +QUEUED :2 +OK +QUEUED 2"),
    ],
    &[
        (0, "WATCH @; UNWATCH; SET @ 1; MULTI; INCR @; EXEC", "+OK +OK +OK +OK +QUEUED :2"),
        (0, "WATCH @; MULTI; INCR @; DISCARD; INCR @; MULTI; INCR @; EXEC", "+OK +OK +QUEUED +OK :3 +OK +QUEUED :4"),
        (0, "MULTI; DEL @; NOSUCH; EXEC; GET @", "+OK +QUEUED -ERR * -EXECABORT * 4"),
    ],
    &[
        (
            0,
            "SELECT 1; SET @ one; MULTI; SELECT 4; SET @ four; EXEC; GET @",
            "+OK +OK +OK +QUEUED +QUEUED +OK +OK four",
        ),
        (1, "GET @; SELECT 1; WATCH @; GET @", "null +OK +OK one"),
        (0, "SELECT 1; DEL @; RESET; GET @", "+OK :1 +RESET null"),
        (1, "MULTI; DEL @; EXEC", "+OK +QUEUED null"),
    ],
    &[
        (0, "WATCH @; WATCH @; SELECT 2; WATCH @", "+OK +OK +OK +OK"),
        (1, "SELECT 2; SET @ 1", "+OK +OK"),
        (0, "MULTI; DEL @; EXEC", "+OK +QUEUED null"),
    ],
    &[
        (0, "HELLO 3; GET @; LPOP @; ZINCRBY @ 2 a; MULTI; ZINCRBY @ 1 a; EXEC", "%* _ _ ,2 +OK +QUEUED ,3"),
        (0, "CLIENT SETNAME @; CLIENT GETNAME; RESET; ZINCRBY @ 1 a; CLIENT GETNAME", "+OK @ +RESET 4 null"),
    ],
    &[
        (0, "SUBSCRIBE @; PSUBSCRIBE @*; GET @", "subscribe @ :1 psubscribe @? :2 -ERR *"),
        (1, "PUBLISH @ one; PUBSUB NUMSUB @", ":2 @ :1"),
        (0, "UNSUBSCRIBE @", "message @ one pmessage @? @ one unsubscribe @ :1"),
        (1, "MULTI; PUBLISH @ two; EXEC", "+OK +QUEUED :*"),
        (0, "RESET", "pmessage @? @ two +RESET"),
        (1, "PUBLISH @ three", ":0"),
        (0, "PING", "+PONG"),
    ],
    &[
        (0, "HELLO 3; CLIENT TRACKING ON NOLOOP; GET @; SET @ 1; GET @", "%* +OK _ +OK 1"),
        (1, "INCR @; INCR @", ":2 :3"),
        (0, "GET @; CLIENT TRACKING OFF", "invalidate @ 3 +OK"),
        (1, "DEL @", ":1"),
        (0, "PING", "+PONG"),
    ],
    &[
        (0, "HELLO 3; CLIENT TRACKING ON OPTIN; CLIENT CACHING YES; GET @; GET @:other", "%* +OK +OK _ _"),
        (1, "MSET @ 1 @:other 1", "+OK"),
        (0, "PING", "invalidate @ +PONG"),
    ],
    &[
        (0, "HELLO 3; CLIENT TRACKING ON OPTOUT; CLIENT CACHING NO; GET @:other; GET @", "%* +OK +OK _ _"),
        (1, "MSET @ 1 @:other 1", "+OK"),
        (0, "PING", "invalidate @ +PONG"),
    ],
    &[
        (0, "ONCE @ INCR @; WAIT 0 0; WAIT 20 30; GET @", ":1 :* :* 1"),
        (1, "ONCE @ INCR @; BLPOP @ 1; BLPOP @:other 0.02; INCR @", ":1 -WRONGTYPE * null :2"),
    ],
    &[
        (0, "CLIENT REPLY OFF; SET @ 1; INCR @; GET @; LPOP @; NOSUCH; CLIENT REPLY ON", "+OK"),
        (1, "GET @; CLIENT REPLY SKIP; INCR @; INCR @", "2 :4"),
        (0, "CLIENT REPLY OFF; WATCH @; MULTI; INCR @; EXEC; CLIENT REPLY ON", "+OK"),
        (1, "CLIENT REPLY SKIP; INCR @; PING", "+PONG"),
        (0, "GET @", "6"),
    ],
    &[
        (0, "SUBSCRIBE @; UNSUBSCRIBE", "subscribe @ :1 unsubscribe @ :0"),
        (1, "PUBLISH @ one", ":0"),
        (0, "PING", "+PONG"),
    ],
    &[
        (0, "ZADD @ 1 a 2 b 3 c 4 d 5 e 6 f 7 g; ZREMRANGEBYRANK @ 0 3; ZSCORE @ a", ":7 :4 null"),
        (1, "ZMSCORE @ d e; DEL @", "null 5 :1"),
    ],
    &[
        (0, "SADD @ a; SINTER @; SUNION @; SDIFF @ @; SREM @ a; SINTER @; SUNION @; EXISTS @", ":1 a a :1 :0"),
        (1, "SADD @ b", ":1"),
        (0, "SINTER @; SUNION @; SINTERCARD 1 @; SCARD @; SDIFF @; DEL @", "b b :1 :1 b :1"),
    ],
    &[(0, "SET @ 1; QUIT; SET @ 2", "+OK +OK closed"), (1, "GET @", "1")],
    &[(0, "SET @ 1", "+OK"), (1, "CLIENT KILL ADDR ^", ":1"), (0, "PING", "closed")],
];

#[derive(Default)]
pub(super) struct Dialogues {
    name: String,
    clients: Vec<ConnectionId>,
    /// The rest of the present dialogue. Its first step has been sent.
    steps: &'static [Step],
}

/// Writes replies as a [`Step`] does.
fn shorten<'r>(replies: impl Iterator<Item = &'r Vec<u8>>) -> Vec<&'r str> {
    let lines = replies.flat_map(|reply| str::from_utf8(reply).expect("a text").lines());
    let short = |line: &'r str| match line.split_at_checked(1) {
        Some(("$" | "*" | ">", length)) => (length == "-1").then_some("null"),
        _ => Some(line),
    };
    lines.filter_map(short).collect()
}

impl Dialogues {
    fn go_on(&mut self, cluster: &mut Cluster, steps: &'static [Step]) {
        self.steps = steps;
        let Some((client, pipeline, _)) = steps.first() else {
            return self.clients.drain(..).for_each(|id| cluster.close(id));
        };
        let address = cluster.connections[self.clients[0]].address.to_string();
        let pipeline = pipeline.replace('@', &self.name).replace('^', &address);
        let manner = if cluster.rng.random_bool(0.3) { Manner::Split } else { Manner::Whole };
        cluster.send(self.clients[*client], &Vec::from_iter(pipeline.split("; ").map(words)), manner);
    }

    /// Whether a fault has ended the dialogue, or has flushed a cache.
    fn is_interrupted(&self, cluster: &Cluster) -> bool {
        let is_interruption = |reply: &Vec<u8>| {
            is_refusal(reply) || reply.starts_with(b"-ERR WAIT cannot") || reply.ends_with(b"invalidate\r\n_\r\n")
        };
        self.clients.iter().map(|id| &cluster.connections[*id]).any(|it| {
            it.cause.map_or(it.has_ended, |cause| cause != Cause::Asked) || it.replies.iter().any(is_interruption)
        })
    }

    /// Checks the present step if it is answered, and sends the next one.
    fn advance(&mut self, cluster: &mut Cluster) -> Result<(), Complaint> {
        let Some(&(client, _, expected)) = self.steps.first() else {
            return Ok(());
        };
        if self.is_interrupted(cluster) {
            self.go_on(cluster, &[]);
            return Ok(());
        }
        let (id, expected) = (self.clients[client], expected.replace('@', &self.name));
        let connection = &mut cluster.connections[id];
        if connection.is_waiting() && !connection.has_ended {
            return Ok(());
        }
        let mut got = shorten(connection.messages.iter().chain(&connection.replies));
        got.extend(connection.has_ended.then_some("closed"));
        if !matches(expected.as_bytes(), got.join(" ").as_bytes()) {
            return Err((id, format!("a client gets {:?} instead of {expected:?}", got.join(" "))));
        }
        connection.messages.clear();
        connection.replies.clear();
        if self.steps.len() == 1 {
            cluster.coverage.count(Case::Dialogue);
        }
        self.go_on(cluster, &self.steps[1..]);
        Ok(())
    }
}

impl Probe for Dialogues {
    fn take_turn(&mut self, cluster: &mut Cluster, owner: Owner) -> Result<(), Complaint> {
        if !self.steps.is_empty() || !cluster.rng.random_bool(0.2) {
            return self.advance(cluster);
        }
        let member = cluster.ready_member();
        let steps = DIALOGUES.choose(&mut cluster.rng).expect("there are some");
        // A full table of tracked keys causes further invalidations.
        if steps[0].1.contains("TRACKING") && cluster.limits.tracked_keys.or(cluster.limits.buffer_bytes).is_some() {
            return Ok(());
        }
        if let Some(first) = connect(cluster, owner, member) {
            cluster.connections[first].is_to_be_closed = steps.iter().any(|step| step.2.ends_with("closed"));
            self.clients = vec![first, cluster.connect(owner, member, cluster.connections[first].port)];
            self.name = format!("name{}", first.0);
            self.go_on(cluster, steps);
        }
        Ok(())
    }

    fn on_news(&mut self, cluster: &mut Cluster, _: ConnectionId) -> Result<(), Complaint> {
        self.advance(cluster)
    }
}
