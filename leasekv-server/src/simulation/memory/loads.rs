//! The loads. Each has requests for the clients of the pool, and later ones for the writer.

use rand::rngs::Xoshiro256PlusPlus;

use crate::redis::keyspace::COPIES_OF_A_WRITE;
use crate::simulation::pick;

/// The memory that admission control reckons with for each argument of a request.
const ARGUMENT_BYTES: usize = 64;
const LONG_VALUE_BYTES: usize = 100_000;

#[derive(Clone, Copy, Debug)]
pub(super) enum Load {
    /// Writes the keys that the other loads read.
    Keys,
    DeepReads,
    DeepWrites,
    /// Replies that are ready before those to earlier requests.
    HeldReplies,
    LongReplies,
    LongRequests,
    ManyArguments,
    InlineRequests,
    Transactions,
    Watches,
    Blocking,
    Subscriptions,
    ShortMessages,
    LongMessages,
    Notifications,
    Tracking,
    Monitors,
    LongErrorsAndNames,
}

/// Encoded requests.
#[derive(Default)]
pub(super) struct Requests {
    pub bytes: Vec<u8>,
    /// The most memory that one of them needs while it runs, or for its reply.
    pub working_bytes: usize,
}

impl Requests {
    /// Adds a request `times` times. Spaces divide `line` into its arguments.
    fn add(&mut self, times: usize, line: &str) -> &mut Requests {
        let words = Vec::from_iter(line.split(' '));
        let encoded = String::from_iter(words.iter().map(|word| format!("${}\r\n{word}\r\n", word.len())));
        self.bytes.extend(format!("*{}\r\n{encoded}", words.len()).repeat(times).as_bytes());
        self.needs(COPIES_OF_A_WRITE * encoded.len() + ARGUMENT_BYTES * words.len())
    }

    fn needs(&mut self, working_bytes: usize) -> &mut Requests {
        self.working_bytes = self.working_bytes.max(working_bytes);
        self
    }
}

/// `count` arguments from `pattern`, in which a number replaces `#`.
fn numbered(count: usize, pattern: &str) -> String {
    Vec::from_iter((0..count).map(|number| pattern.replace('#', &number.to_string()))).join(" ")
}

impl Load {
    pub(super) const ALL: [Load; 17] = {
        use Load::*;
        [
            DeepReads,
            DeepWrites,
            HeldReplies,
            LongReplies,
            LongRequests,
            ManyArguments,
            InlineRequests,
            Transactions,
            Watches,
            Blocking,
            Subscriptions,
            ShortMessages,
            LongMessages,
            Notifications,
            Tracking,
            Monitors,
            LongErrorsAndNames,
        ]
    };

    /// The requests of each client in the pool, and those of the writer.
    pub(super) fn requests(self, rng: &mut Xoshiro256PlusPlus) -> (Requests, Requests) {
        let (mut pool, mut writer) = (Requests::default(), Requests::default());
        let (count, length) = (pick(&[130, 300, 520], rng), pick(&[20_000, 70_000, 300_000], rng));
        let text = |bytes| "x".repeat(bytes);
        match self {
            Load::Keys => {
                writer.add(1, &format!("MSET short 1 medium {} long {}", text(2_000), text(LONG_VALUE_BYTES)))
            }
            Load::DeepReads => pool.add(count, pick(&["GET short", "GET medium"], rng)),
            Load::DeepWrites => pool.add(count, "INCR counter"),
            Load::HeldReplies => pool.add(1, "INCR counter").add(count / 10, &format!("ECHO {}", text(2_000))),
            Load::LongReplies => pool.add(count / 50, "GET long").needs(COPIES_OF_A_WRITE * LONG_VALUE_BYTES),
            Load::LongRequests => pool.add(1, &format!("SET uploaded {}", text(length))),
            Load::ManyArguments => pool.add(1, &format!("MGET {}", numbered(3 * count, "key:#"))),
            Load::InlineRequests => {
                pool.bytes.extend(format!("EXISTS {}\r\n", text(length / 5)).as_bytes());
                pool.needs(length)
            }
            Load::Transactions => {
                pool.add(1, "MULTI").add(count / 4, &format!("SET queued {}", text(500)));
                pool.needs(COPIES_OF_A_WRITE * pool.bytes.len()).add(pick(&[0, 1], rng), "EXEC")
            }
            Load::Watches => pool.add(1, &format!("WATCH {}", numbered(count, "key:#"))),
            Load::Blocking => {
                writer.add(pick(&[0, 5], rng), &format!("RPUSH list:0 {}", text(length)));
                pool.add(1, &format!("BLPOP {} 2", numbered(pick(&[1, 15, count], rng), "list:#"))).add(count, "PING")
            }
            Load::Subscriptions => {
                let command = pick(&["SUBSCRIBE", "PSUBSCRIBE", "SSUBSCRIBE"], rng);
                pool.add(1, &format!("{command} {}", numbered(count, "channel:#")))
            }
            Load::ShortMessages => {
                writer.add(count, &format!("PUBLISH news {}", text(300)));
                pool.add(1, "SUBSCRIBE news")
            }
            Load::LongMessages => {
                writer.add(1, &format!("PUBLISH news {}", text(300_000)));
                pool.add(1, "SUBSCRIBE news")
            }
            Load::Notifications => {
                writer.add(1, &format!("MSET {}", numbered(10 * count, "key:# 1")));
                writer.add(1, "CONFIG SET notify-keyspace-events KEA").add(1, "PSUBSCRIBE __key*");
                writer.add(1, &format!("DEL {}", numbered(10 * count, "key:#")));
                writer.add(1, "PUNSUBSCRIBE")
            }
            Load::Tracking => {
                writer.add(1, &format!("MSET {}", numbered(count, "key:# 2")));
                pool.add(1, pick(&["CLIENT TRACKING ON", "CLIENT TRACKING ON BCAST"], rng));
                pool.add(1, &format!("MGET {}", numbered(count, "key:#")))
            }
            Load::Monitors => {
                writer.add(count / 4, &format!("ECHO {}", text(500)));
                pool.add(1, "MONITOR")
            }
            Load::LongErrorsAndNames => {
                pool.add(1, &format!("CLIENT SETNAME {}", text(length))).add(1, &format!("CLIENT {}", text(length)));
                pool.add(1, &format!("CLIENT SETINFO LIB-NAME {}", text(length)))
            }
        };
        (pool, writer)
    }
}
