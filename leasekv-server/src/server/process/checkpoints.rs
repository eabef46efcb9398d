//! The server's side of the command-line tool `member verify`, which checks that all members have the same data.
//!
//! Members can only be compared at the same log index. So `member verify` appends a log entry at which each member
//! takes a *checkpoint*: a frozen copy of its keyspace. This module keeps the latest checkpoints, and computes their
//! *digests* (hashes) on request. Keys are grouped into *buckets* by a hash of their name, so that the tool can compare
//! whole buckets first, and then only the keys of the buckets that differ.
//!
//! Each checkpoint is owned by its own thread, so that neither hashing nor freeing its keys delays clients. The event
//! loop never waits for that thread. The tool repeats its query until the result is ready.

use std::collections::{BTreeMap, VecDeque};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::thread::JoinHandle;
use std::time::Duration;

use log::warn;

use super::{digest, machine};
use crate::member::Checkpoint;
use crate::redis::Frozen;
use leasekv::consensus::Index;

/// The maximum number of checkpoints that are kept. Each costs memory, because it holds the old values of all keys that
/// have changed since it was taken.
const MAX_CHECKPOINTS: usize = 4;
/// A checkpoint is dropped if it is not queried for this long.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// The maximum number of cached results per checkpoint: enough for the summary and one list of keys.
const MAX_ANSWERS: usize = 2;

/// A query about a checkpoint's keys.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Question {
    /// The number of keys, and the digest of each bucket.
    Summary,
    /// The digest of each key in these buckets.
    List(Vec<usize>),
}

/// The computed results of one checkpoint, by query. The thread writes them, and the event loop reads them.
type Answers = Mutex<BTreeMap<Question, String>>;

/// The latest checkpoints, oldest first.
#[derive(Debug, Default)]
pub(crate) struct Checkpoints(VecDeque<Handle>);

/// The event loop's handle to a checkpoint. Dropping it ends the thread, which frees the keys.
#[derive(Debug)]
struct Handle {
    id: u64,
    index: Index,
    questions: SyncSender<Question>,
    answers: Arc<Answers>,
    thread: JoinHandle<()>,
}

impl Checkpoints {
    /// Keeps a checkpoint that the member has taken.
    pub(crate) fn add(&mut self, checkpoint: Checkpoint) {
        let Checkpoint { id, index, keys } = checkpoint;
        self.0.retain(|handle| !handle.thread.is_finished());
        if self.0.len() == MAX_CHECKPOINTS {
            self.0.pop_front();
        }
        let (answers, (questions, asked)) = (Arc::default(), sync_channel(1));
        let shared = Arc::downgrade(&answers);
        let thread = std::thread::Builder::new().name("checkpoint".to_owned());
        match thread.spawn(move || answer(&keys, &asked, &shared)) {
            Ok(thread) => self.0.push_back(Handle { id, index, questions, answers, thread }),
            Err(error) => warn!("cannot keep a checkpoint: {error}"),
        }
    }

    /// Returns the log index of the checkpoint `id`, and the result of the query if it has been computed. If it has
    /// not, the caller must repeat the query later. Returns `None` if there is no such checkpoint.
    pub(crate) fn ask(&self, id: u64, question: Question) -> Option<(Index, Option<String>)> {
        let handle = self.0.iter().find(|handle| handle.id == id && !handle.thread.is_finished())?;
        let answers = handle.answers.lock().unwrap_or_else(PoisonError::into_inner);
        let answer = answers.get(&question).cloned();
        // Send the query even if its result is cached, because that restarts the thread's idle timeout.
        let _ = handle.questions.try_send(question);
        Some((handle.index, answer))
    }

    /// Drops all checkpoints. Returns whether there was any.
    pub(crate) fn clear(&mut self) -> bool {
        std::mem::take(&mut self.0).iter().any(|handle| !handle.thread.is_finished())
    }

    pub(crate) fn remove(&mut self, id: u64) {
        self.0.retain(|handle| handle.id != id);
    }
}

/// The thread of one checkpoint. Computes results until it has been idle for [`IDLE_TIMEOUT`] or its handle
/// ([`Handle`]) is dropped.
fn answer(keys: &Frozen, questions: &Receiver<Question>, answers: &Weak<Answers>) {
    machine::lower_thread_priority();
    let is_wanted = || answers.strong_count() > 0;
    let mut cached = BTreeMap::new();
    while let Ok(question) = questions.recv_timeout(IDLE_TIMEOUT) {
        if cached.contains_key(&question) {
            continue;
        }
        let text = match &question {
            Question::Summary => digest::summary(keys, is_wanted),
            Question::List(buckets) => digest::list(keys, buckets, is_wanted),
        };
        let Some(answers) = answers.upgrade() else {
            return;
        };
        // `Summary` sorts first, so this drops a list of keys and keeps the summary.
        if cached.len() == MAX_ANSWERS {
            cached.pop_last();
        }
        cached.insert(question, text);
        let copy = cached.clone();
        *answers.lock().unwrap_or_else(PoisonError::into_inner) = copy;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::redis::Keyspace;

    #[test]
    fn the_latest_four_checkpoints_are_kept_until_they_are_removed() {
        let mut checkpoints = Checkpoints::default();
        (1..=5)
            .for_each(|id| checkpoints.add(Checkpoint { id, index: Index(10 * id), keys: Keyspace::new(7).freeze() }));
        checkpoints.remove(4);
        let indices = [1, 2, 3, 4, 5].map(|id| checkpoints.ask(id, Question::Summary).map(|(index, _)| index.0));
        assert_eq!(indices, [None, Some(20), Some(30), None, Some(50)]);
    }
}
