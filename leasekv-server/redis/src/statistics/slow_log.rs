//! The latest requests that have taken long, and the replies to `SLOWLOG`.

use std::collections::VecDeque;
use std::time::Duration;

use crate::database::split_prefix;
use crate::errors::Error;
use crate::number::integer;
use crate::op::Op;
use crate::reply::Reply;
use crate::table::{Kind, Spec, find};
use crate::transaction::commands;

/// An entry has at most this many words of a request, and this many bytes of each word, as in Redis.
const MAX_WORDS: usize = 32;
const MAX_WORD_BYTES: usize = 128;
/// The most entries, whatever `slowlog-max-len` says. They take up to 60 MB.
const MAX_ENTRIES: usize = 10_000;
/// The settings of Redis and Valkey whose values are secrets. This server refuses them, but a client may send them all the same.
const SECRET_SETTINGS: [&str; 7] = [
    "requirepass",
    "masterauth",
    "masteruser",
    "primaryauth",
    "primaryuser",
    "tls-key-file-pass",
    "tls-client-key-file-pass",
];

/// What only the server knows about an entry.
#[derive(Clone, Debug, Default)]
pub struct Sender {
    pub unix_seconds: u64,
    pub address: String,
    pub name: String,
}

#[derive(Debug)]
struct Entry {
    id: i64,
    duration: Duration,
    words: Vec<Vec<u8>>,
    connection: u64,
    sender: Option<Sender>,
    /// Whether others than operators may see it. They may not until its sender is known.
    is_public: bool,
}

#[derive(Debug)]
pub struct SlowLog {
    /// The newest entry first.
    entries: VecDeque<Entry>,
    next_id: i64,
    pub(super) threshold: Option<Duration>,
    max_len: usize,
}

impl Default for SlowLog {
    fn default() -> SlowLog {
        SlowLog { entries: VecDeque::new(), next_id: 0, threshold: Some(Duration::from_millis(10)), max_len: 128 }
    }
}

impl SlowLog {
    /// The least duration of a new entry; `None` if the log is off.
    pub fn threshold(&self) -> Option<Duration> {
        self.threshold
    }

    pub fn max_len(&self) -> usize {
        self.max_len
    }

    pub fn set_max_len(&mut self, max_len: usize) {
        self.max_len = max_len;
        self.entries.truncate(max_len);
    }

    pub(super) fn add(&mut self, duration: Duration, spec: &Spec, args: &[&[u8]], connection: u64) {
        let words = words(spec, args);
        self.entries.push_front(Entry {
            id: self.next_id,
            duration,
            words,
            connection,
            sender: None,
            is_public: false,
        });
        self.entries.truncate(self.max_len.min(MAX_ENTRIES));
        self.next_id += 1;
    }

    /// Completes the new entries. `describe` gets the ID of a connection.
    /// `describe` also says whether others than operators may see the entry.
    pub fn complete(&mut self, describe: impl Fn(u64) -> (Sender, bool)) {
        for entry in self.entries.iter_mut().take_while(|entry| entry.sender.is_none()) {
            let (sender, is_public) = describe(entry.connection);
            (entry.sender, entry.is_public) = (Some(sender), is_public);
        }
    }

    /// Answers a subcommand of `SLOWLOG`. Operators' entries exist only if the caller `is_operator`.
    pub fn answer_for(&mut self, is_operator: bool, spec: &Spec, args: &[&[u8]], reply: &mut Reply) {
        let is_visible = |entry: &&Entry| is_operator || entry.is_public;
        let visible = self.entries.iter().filter(is_visible);
        match (spec.op, &args[2..]) {
            (Op::SlowlogLen, _) => reply.count(visible.count()),
            (Op::SlowlogReset, _) => {
                self.entries.retain(|entry| !is_visible(&entry));
                reply.ok();
            }
            (_, []) => Self::list(visible.take(10), reply),
            (_, [count]) => match integer(count) {
                Some(count @ -1..) => Self::list(visible.take(usize::try_from(count).unwrap_or(usize::MAX)), reply),
                _ => reply.error(&Error::constant("ERR count should be greater than or equal to -1")),
            },
            _ => reply.error(&Error::wrong_subcommand(args)),
        }
    }

    fn list<'e>(entries: impl Iterator<Item = &'e Entry> + Clone, reply: &mut Reply) {
        reply.array(entries.clone().count());
        for entry in entries {
            let sender = entry.sender.clone().unwrap_or_default();
            reply.array(6);
            reply.integer(entry.id);
            reply.integer(sender.unix_seconds.cast_signed());
            reply.integer(i64::try_from(entry.duration.as_micros()).unwrap_or(i64::MAX));
            reply.array(entry.words.len());
            entry.words.iter().for_each(|word| reply.bulk(word));
            reply.bulk(sender.address.as_bytes());
            reply.bulk(sender.name.as_bytes());
        }
    }
}

/// The words to show for a request. For a transaction, these are `exec` and the words of its commands.
fn words(spec: &Spec, args: &[&[u8]]) -> Vec<Vec<u8>> {
    match spec.op {
        Op::Exec => {
            // Leave out the commands that the server has replaced by their replies.
            let sent = commands(args).filter(|(spec, args)| spec.op != Op::Echo || args.len() == 2);
            let inner = sent.flat_map(|(spec, args)| Vec::from_iter(redacted(spec, split_prefix(&args).1)));
            shortened(std::iter::once(&b"exec"[..]).chain(inner))
        }
        // The last word is the watch's ID.
        Op::Watch => shortened(args[..args.len() - 1].iter().copied()),
        _ => shortened(redacted(spec, args)),
    }
}

fn redacted<'a>(spec: &Spec, args: &[&'a [u8]]) -> impl Iterator<Item = &'a [u8]> {
    (0..args.len()).map(move |at| if is_secret(spec, args, at) { b"(redacted)" } else { args[at] })
}

/// Whether the word at position `at` may be a password.
pub fn is_secret(spec: &Spec, args: &[&[u8]], at: usize) -> bool {
    let follows =
        |distance: usize, word: &str| at > distance && args[at - distance].eq_ignore_ascii_case(word.as_bytes());
    match spec.op {
        Op::Auth => at > 0,
        // What `ONCE` refuses may be anything.
        Op::Once => at > 2 && find(args[2]).is_none_or(|it| it.kind != Kind::Write || it.op == Op::Once),
        // These take another request, which may be a login. Only its command is shown.
        Op::AclDryrun => at > 3,
        Op::CommandGetkeys => at > 2,
        Op::Hello => follows(1, "auth") || follows(2, "auth"),
        Op::ConfigSet => SECRET_SETTINGS.iter().any(|name| follows(1, name)),
        _ => false,
    }
}

fn shortened<'a>(mut words: impl Iterator<Item = &'a [u8]>) -> Vec<Vec<u8>> {
    let cut = |word: &[u8]| match word.len().saturating_sub(MAX_WORD_BYTES) {
        0 => word.to_vec(),
        more => [&word[..MAX_WORD_BYTES], format!("... ({more} more bytes)").as_bytes()].concat(),
    };
    let mut kept: Vec<_> = words.by_ref().take(MAX_WORDS).map(cut).collect();
    if let more @ 1.. = words.count() {
        kept[MAX_WORDS - 1] = format!("... ({} more arguments)", more + 1).into_bytes();
    }
    kept
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::look_up;

    fn shown(line: &str) -> String {
        let args: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
        String::from_utf8_lossy(&words(look_up(&args).expect("a command"), &args).join(&b' ')).into_owned()
    }

    #[test]
    fn an_entry_has_32_words_of_128_bytes_and_no_password() {
        let (many, long) = (format!("del{}", " k".repeat(30)), format!("get {}", "k".repeat(128)));
        for (line, expected) in [
            (format!("{many} k"), format!("{many} k")),
            (format!("{many} k k"), format!("{many} ... (2 more arguments)")),
            (long.clone(), long.clone()),
            (format!("{long}k"), format!("{long}... (1 more bytes)")),
        ] {
            assert_eq!(shown(&line), expected);
        }
        for line in [
            "auth ? ?",
            "hello 3 auth ? ? setname n",
            "config set a b requirepass ?",
            "config set primaryauth ?",
            "acl dryrun app auth ? ?",
            "command getkeys auth ?",
            "once t auth ?",
            "once t set k v",
        ] {
            assert_eq!(shown(line), line.replace('?', "(redacted)"));
        }
    }

    #[test]
    fn the_log_keeps_the_newest_10_000_entries_at_most() {
        let (mut log, spec) = (SlowLog::default(), find(b"dbsize").expect("a command"));
        log.set_max_len(20_000);
        (0..10_001).for_each(|_| log.add(Duration::ZERO, spec, &[b"dbsize"], 1));
        assert_eq!((log.entries.len(), log.entries[0].id), (10_000, 10_000));
    }
}
