//! Stores a [`Replica`] on disk. Besides the Raft state, this includes the log index up to which all puts have been
//! answered, so that a restarted replica does not answer them again.

use std::path::Path;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::codec::{self, Storable};
use super::jobs::{jobs, pieces, snapshot_meta};
use super::opening::{self, LOG_BYTES, Recoverable, Recovered, RecoveryOptions};
use crate::consensus::{Index, Members};
use crate::disk::{Job, Writer};
use crate::id::Id;
use crate::kv::store::Store;
use crate::kv::{Command, Put, TakeOver};
use crate::replica::{Options, Replica, Restored, Write};

/// The on-disk form of a command. Variants are encoded by position, so add new ones at the end.
#[derive(Debug, Serialize, Deserialize)]
enum Stored<'a> {
    Put { key: &'a str, value: &'a str, client: u16, mid: &'a str, answerer: u16 },
    TakeOver { from: u16, by: u16, after: u64 },
}

impl Storable for Command {
    fn write(&self, to: &mut Vec<u8>) {
        let stored = match self {
            Command::Put(put) => Stored::Put {
                key: &put.key,
                value: &put.value,
                client: put.client.0,
                mid: &put.mid,
                answerer: put.answerer.0,
            },
            Command::TakeOver(TakeOver { from, by, after }) => {
                Stored::TakeOver { from: from.0, by: by.0, after: after.0 }
            }
        };
        codec::write(&stored, to);
    }

    fn read(bytes: &[u8]) -> Result<Command, String> {
        Ok(match codec::read(bytes)? {
            Stored::Put { key, value, client, mid, answerer } => Command::Put(Arc::new(Put {
                key: key.to_owned(),
                value: value.to_owned(),
                client: Id(client),
                mid: mid.to_owned(),
                answerer: Id(answerer),
            })),
            Stored::TakeOver { from, by, after } => {
                Command::TakeOver(TakeOver { from: Id(from), by: Id(by), after: Index(after) })
            }
        })
    }
}

impl Recoverable<Command> for Store {
    fn ends_with_whole_item(_: &[u8]) -> bool {
        // Only snapshot chunks of more than 1 MiB were ever split within an item. This store's chunks are far smaller,
        // because a key and its value take less than 64 KiB.
        true
    }

    fn commit_index(_: &[u8]) -> Result<Option<Index>, String> {
        // Apply no entries during recovery. An answerer answers a put when it applies the put, but recovery cannot send
        // answers. Clients may still be waiting, so the running replica applies the entries later.
        Ok(None)
    }

    fn apply(&mut self, command: &Command) {
        if let Command::Put(put) = command {
            Store::apply(self, put);
        }
    }
}

/// Converts a replica's write into jobs for the disk writer.
pub fn jobs_of(write: &Write) -> Vec<Job> {
    jobs(&write.consensus, &codec::write_index(write.settled))
}

/// Submits the replica's pending changes to the disk writer. Also submits a new snapshot, if there is one and the
/// writer has finished the previous snapshot. Returns whether a snapshot was submitted.
pub fn store(replica: &mut Replica, writer: &Writer) -> bool {
    if let Some(write) = replica.take_write() {
        writer.submit(write.consensus.number, jobs_of(&write));
    }
    if !writer.progress().is_compacting
        && let Some(snapshot) = replica.snapshot_to_store()
    {
        writer.compact(snapshot_meta(&snapshot), pieces(&snapshot));
        return true;
    }
    false
}

/// Opens or creates a replica's directory: see [`opening::open`].
///
/// # Errors
///
/// As for [`opening::open`].
pub fn open(
    path: &Path,
    id: Id,
    peers: &[Id],
    options: &Options,
    wake: impl Fn() + Send + 'static,
) -> Result<(Writer, Option<Restored>), String> {
    let recovery_options = RecoveryOptions {
        owner: opening::directory_owner(id, peers),
        members: Members::new(id, peers),
        store: empty_store(options),
        log_bytes: LOG_BYTES,
    };
    let (writer, contents) = opening::open(path, recovery_options, wake)?;
    let recovered = contents.recovered.map(restored).transpose();
    Ok((writer, recovered.map_err(|problem| format!("{}: {problem}", path.display()))?))
}

pub fn empty_store(options: &Options) -> Store {
    Store::new(options.kv.limits.max_remembered_puts)
}

/// Assembles a replica's state from the contents of its directory.
///
/// # Errors
///
/// If the stored state is invalid.
pub fn restored(recovered: Recovered<Command, Store>) -> Result<Restored, String> {
    let settled = codec::read_index(&recovered.attachment)
        .map_err(|problem| format!("the stored index through which puts are settled: {problem}"))?;
    Ok(Restored { consensus: recovered.consensus, store: recovered.store, settled })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::consensus::Payload;
    use crate::stored::codec::{read_payload, write_payload};

    fn payloads() -> Vec<Payload<Command>> {
        let put = Put {
            key: "key \u{1} größe".to_owned(),
            value: String::new(),
            client: Id(0xABCD),
            mid: "m1".to_owned(),
            answerer: Id(2),
        };
        let take_over = TakeOver { from: Id(1), by: Id(0), after: Index(u64::MAX) };
        vec![
            Payload::Noop,
            Payload::Command(Command::Put(Arc::new(put))),
            Payload::Command(Command::TakeOver(take_over)),
        ]
    }

    #[test]
    fn what_entries_do_is_read_back() {
        let mut bytes = vec![1, 2, 3];
        for payload in payloads() {
            write_payload(&payload, &mut bytes);
            assert_eq!(read_payload(&bytes), Ok(payload));
        }
    }

    /// Later versions must be able to read stored entries, so their encoding must not change.
    #[test]
    fn the_bytes_stay_as_they_are() {
        let mut bytes = Vec::new();
        let written = payloads().into_iter().map(|payload| {
            write_payload(&payload, &mut bytes);
            bytes.clone()
        });
        let expected: [&[u8]; 3] = [
            b"",
            b"\x00\x0dkey \x01 gr\xc3\xb6\xc3\x9fe\x00\xcd\xd7\x02\x02m1\x02",
            b"\x01\x01\x00\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01",
        ];
        assert_eq!(written.collect::<Vec<_>>(), expected);
    }

    #[test]
    fn bytes_that_are_no_entry_are_refused() {
        let read = read_payload::<Command>;
        let mut bytes = Vec::new();
        for payload in payloads().into_iter().skip(1) {
            write_payload(&payload, &mut bytes);
            assert!((1..bytes.len()).all(|end| read(&bytes[..end]).is_err()));
            bytes.push(0);
            let problem = read(&bytes).expect_err("one too many");
            assert!(problem.contains("1 of them too many"), "{problem}");
        }
        for bad in [&b"\x02"[..], b"\x00\x02\xff\xff\x00\x01\x00\x02"] {
            assert!(read(bad).is_err(), "{bad:?}");
        }
    }
}
