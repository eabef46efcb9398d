//! Batches: the write requests from one iteration of the leader's event loop, stored as one log entry.
//!
//! From log format 2 on, a batch may also contain pseudo-commands, whose names begin with `#`. They encode:
//! - metadata *records*, at the start of the batch
//! - requests for [databases](crate::redis::database) other than 0
//!
//! From log format 5 on, a batch may instead contain one *part* of an [*outcome*](crate::redis::keyspace::outcome). The
//! leader runs some requests, such as scripts, before it logs them. The outcome is the writes that those requests have
//! made, and is logged in place of the requests. A large outcome is split into parts, one per entry.
//!
//! A release that knows only format 1 sees an unknown command, so it rejects such a batch instead of misreading it.

use std::collections::VecDeque;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

use crate::redis::database::split_prefix;
use crate::redis::keyspace::clock::{Clock, unknown_version};
use crate::redis::keyspace::outcome::Part;
use crate::redis::marks::Mark;
use crate::redis::op::Op;
use crate::redis::{Args, LogVersion, find_write, pack, transaction, unpack};
use leasekv::consensus::{self, Index, Members, bytes};
use leasekv::stored::codec::Storable;

/// The maximum encoding overhead of a batch, in bytes.
const FRAME_BYTES: usize = 32;

/// The content of one log entry: write requests, and a timestamp that drives key expiry.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Batch {
    /// The entry's timestamp in milliseconds. For key expiry, "now" is the highest timestamp applied so far, so a key
    /// expires at the same log index on every member.
    ///
    /// In log format 1, timestamps come from the leader's wall clock. In later formats, they advance with its monotonic
    /// clock.
    pub at_ms: u64,
    /// Any metadata `Record`s, followed by the [encoded](crate::redis::pack) write requests. There may be no
    /// requests, because even an idle leader appends entries to renew its lease and to expire keys.
    #[serde(with = "bytes")]
    pub requests: Arc<[u8]>,
}

/// An item of metadata at the start of a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Record {
    /// The version of the log format from this batch on.
    Version(u32),
    /// The leader's Unix time when it created the batch, in milliseconds.
    WallClock(u64),
    /// The rest of the batch is a part of an outcome, and more parts follow. The number counts the earlier parts.
    Part(u64),
    /// The rest of the batch is the last part of an outcome. The number counts the earlier parts.
    LastPart(u64),
    /// Each member keeps a copy of its keys as of this batch, so that the copies can be compared. The number identifies
    /// the comparison.
    Checkpoint(u64),
    /// A random ID that distinguishes this cluster from others whose members have the same IDs.
    ClusterId(u64),
}

const VERSION: &[u8] = b"#version";
const WALL_CLOCK: &[u8] = b"#day";
const PART: &[u8] = b"#part";
const LAST_PART: &[u8] = b"#last";
const CHECKPOINT: &[u8] = b"#checkpoint";
const CLUSTER_ID: &[u8] = b"#cluster";

impl Record {
    pub fn pack(self, to: &mut Vec<u8>) {
        let (name, number) = match self {
            Record::Version(version) => (VERSION, version.into()),
            Record::WallClock(ms) => (WALL_CLOCK, ms),
            Record::Part(earlier) => (PART, earlier),
            Record::LastPart(earlier) => (LAST_PART, earlier),
            Record::Checkpoint(id) => (CHECKPOINT, id),
            Record::ClusterId(id) => (CLUSTER_ID, id),
        };
        pack(&[name, &number.to_le_bytes()], to);
    }

    fn begins_part(self) -> bool {
        matches!(self, Record::Part(_) | Record::LastPart(_))
    }

    /// Reads the first record. Returns the record and the remaining bytes, or `None` if the bytes do not begin with a
    /// record.
    fn unpack(bytes: &[u8]) -> Result<Option<(Record, &[u8])>, String> {
        // A quick test that spares unpacking most requests. A record is packed like a command whose name begins with
        // `#`, such as `#version`. Its word count and the length of its name take one byte each, so its third byte is
        // always `#`.
        if bytes.get(2) != Some(&b'#') {
            return Ok(None);
        }
        let (words, rest) = unpack(bytes)?;
        if !words[0].starts_with(b"#") || split_prefix(&words).0 > 0 {
            return Ok(None);
        }
        let number = words.get(1).and_then(|word| (*word).try_into().ok());
        let number = number.map(u64::from_le_bytes);
        let record = match (&*words, number) {
            ([VERSION, _], Some(version)) => match u32::try_from(version) {
                Ok(known) if LogVersion::new(known).is_known() => Record::Version(known),
                _ => return Err(unknown_version(version)),
            },
            ([WALL_CLOCK, _], Some(ms)) => Record::WallClock(ms),
            ([PART, _], Some(earlier)) => Record::Part(earlier),
            ([LAST_PART, _], Some(earlier)) => Record::LastPart(earlier),
            ([CHECKPOINT, _], Some(id)) => Record::Checkpoint(id),
            ([CLUSTER_ID, _], Some(id)) => Record::ClusterId(id),
            _ => {
                let name = String::from_utf8_lossy(&words[0][..words[0].len().min(40)]);
                return Err(format!("unknown record {name:?}"));
            }
        };
        Ok(Some((record, rest)))
    }
}

impl Batch {
    /// Returns the batch's metadata records, and the bytes after them.
    fn split(&self) -> Result<(SmallVec<Record, 4>, &[u8]), String> {
        let (mut records, mut rest) = (SmallVec::new(), &*self.requests);
        while let Some((record, after)) = Record::unpack(rest)? {
            records.push(record);
            rest = after;
            if record.begins_part() {
                break;
            }
        }
        Ok((records, rest))
    }

    /// Returns the batch's metadata records in order.
    fn records(&self) -> impl Iterator<Item = Record> {
        self.split().expect("a batch is validated on arrival").0.into_iter()
    }

    /// Applies this batch's timestamp and metadata records to `clock`. Keys expire by that clock, which only log
    /// entries advance, so it reads the same on every member.
    pub fn update_clock(&self, clock: &mut Clock) {
        clock.advance_to(self.at_ms);
        for record in self.records() {
            match record {
                Record::Version(version) => clock.upgrade_to(version),
                Record::WallClock(ms) => clock.set_unix_time(ms),
                Record::ClusterId(id) => clock.set_cluster_id(id),
                Record::Part(_) | Record::LastPart(_) | Record::Checkpoint(_) => {}
            }
        }
    }

    /// The version of the log format to which this batch switches; `None` if the version stays the same.
    pub fn version(&self) -> Option<u32> {
        self.records().find_map(|record| match record {
            Record::Version(version) => Some(version),
            _ => None,
        })
    }

    /// The cluster's ID, if this batch sets it.
    pub fn cluster_id(&self) -> Option<u64> {
        self.records().find_map(|record| match record {
            Record::ClusterId(id) => Some(id),
            _ => None,
        })
    }

    /// The number in this batch's checkpoint, if it has one.
    pub fn checkpoint(&self) -> Option<u64> {
        self.records().find_map(|record| match record {
            Record::Checkpoint(id) => Some(id),
            _ => None,
        })
    }

    /// Whether the batch has clients' writes, or a part of an outcome.
    pub(crate) fn has_writes(&self) -> bool {
        !self.writes().is_empty() || self.part().is_some()
    }

    /// If this batch has a part of an outcome, returns that part and the record before it.
    pub fn part(&self) -> Option<(Record, Part)> {
        let (records, rest) = self.split().expect("a batch is validated on arrival");
        let record = records.last().filter(|last| last.begins_part())?;
        let start = self.requests.len() - rest.len();
        Some((*record, Part::new(Arc::clone(&self.requests), start)))
    }

    /// Returns the batches that carry an outcome, one for each of its `parts`. `self` must have no requests. It
    /// provides the timestamp for all the batches, and the metadata records for the first batch.
    pub(crate) fn with_outcome(&self, parts: Vec<Vec<u8>>) -> VecDeque<Batch> {
        let last = parts.len() as u64 - 1;
        let batches = (0..).zip(parts).map(|(earlier, part)| {
            let mut records = if earlier == 0 { self.requests.to_vec() } else { Vec::new() };
            if earlier < last {
                Record::Part(earlier).pack(&mut records);
            } else if earlier > 0 {
                Record::LastPart(earlier).pack(&mut records);
            }
            Batch { at_ms: self.at_ms, requests: [records, part].concat().into() }
        });
        batches.collect()
    }

    /// Returns the packed requests without the metadata records that precede them. For a part of an outcome, the result
    /// is empty, because a part may begin or end in the middle of a request.
    ///
    /// # Panics
    ///
    /// If the records are invalid. Batches from other members are [checked](consensus::Command::check) on arrival.
    pub fn writes(&self) -> &[u8] {
        match self.split().expect("a batch is validated on arrival") {
            (records, _) if records.last().is_some_and(|last| last.begins_part()) => &[],
            (_, writes) => writes,
        }
    }

    /// Returns the unpacked requests in order, without marks, the pseudo-commands that show
    /// where a client's request begins or ends.
    ///
    /// # Panics
    ///
    /// If the records or the requests are invalid. Batches from other members are
    /// [checked](consensus::Command::check) on arrival.
    pub fn requests(&self) -> impl Iterator<Item = Args<'_>> {
        unpack_all(self.writes()).filter(|args| !Mark::is_one(args))
    }
}

/// Unpacks the writes of a valid batch. `rest` may begin at any of its requests.
pub(crate) fn unpack_all(mut rest: &[u8]) -> impl Iterator<Item = Args<'_>> {
    std::iter::from_fn(move || {
        if rest.is_empty() {
            return None;
        }
        let (args, after) = unpack(rest).expect("a batch is validated on arrival");
        rest = after;
        Some(args)
    })
}

impl consensus::Command for Batch {
    fn size_bound(&self) -> usize {
        FRAME_BYTES + self.requests.len()
    }

    fn check(&self, _: Index, _: &Members) -> Result<(), String> {
        self.split()?;
        let mut rest = self.writes();
        while !rest.is_empty() {
            let (args, after) = unpack(rest)?;
            let (_, args) = split_prefix(&args);
            let spec = find_write(args[0])
                .ok_or_else(|| format!("{:?} is not a write command", String::from_utf8_lossy(args[0])))?;
            if spec.op == Op::Exec {
                transaction::check(args)?;
            }
            rest = after;
        }
        Ok(())
    }
}

impl Storable for Batch {
    fn write(&self, to: &mut Vec<u8>) {
        to.extend_from_slice(&self.at_ms.to_le_bytes());
        to.extend_from_slice(&self.requests);
    }

    fn read(bytes: &[u8]) -> Result<Batch, String> {
        let (at_ms, requests) = bytes.split_first_chunk().ok_or_else(|| format!("a batch of {} bytes", bytes.len()))?;
        Ok(Batch { at_ms: u64::from_le_bytes(*at_ms), requests: requests.into() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use leasekv::consensus::Command as _;
    use leasekv::id::Id;

    fn batch(records: &[Record], requests: &[&[&[u8]]]) -> Batch {
        let mut bytes = Vec::new();
        records.iter().for_each(|record| record.pack(&mut bytes));
        requests.iter().for_each(|words| pack(words, &mut bytes));
        Batch { at_ms: 5_000, requests: bytes.into() }
    }

    fn check(batch: &Batch) -> Result<(), String> {
        batch.check(Index(1), &Members::new(Id(1), &[]))
    }

    #[test]
    fn records_stand_before_the_requests_and_set_the_clock() {
        let set: &[&[u8]] = &[b"set", b"#day", b"1"];
        let batch = batch(&[Record::Version(2), Record::WallClock(8_000)], &[set, set]);
        assert_eq!(check(&batch), Ok(()));
        assert!(batch.version().is_some());
        let requests: Vec<_> = batch.requests().map(|args| args.to_vec()).collect();
        assert_eq!(requests, [set, set]);
        let mut clock = Clock::default();
        batch.update_clock(&mut clock);
        assert_eq!((clock.version(), clock.ms(), clock.unix_ms()), (2, 5_000, 8_000));
    }

    #[test]
    fn a_request_of_many_words_is_taken_for_no_record() {
        // `Record::unpack` first tests whether the third byte is `#` (ASCII 35). An ordinary request that passes this
        // test must still be read as a request. Here the word count, 200, is packed into two bytes, so the third byte
        // is the length of the first word: 35.
        let name = [b'x'; 35];
        let mut words = vec![&name[..]];
        words.resize(200, b"");
        let batch = batch(&[], &[&words]);
        assert_eq!(batch.requests[2], b'#');
        assert_eq!(batch.requests().count(), 1);
    }

    #[test]
    fn a_request_for_another_database_is_no_record() {
        let set: &[&[u8]] = &[b"#7", b"set", b"a", b"1"];
        let addressed = batch(&[Record::WallClock(8_000)], &[set, set]);
        assert_eq!(check(&addressed), Ok(()));
        assert_eq!(addressed.requests().count(), 2);
        for wrong in [&[&b"#7"[..], b"get", b"a"][..], &[b"#7"], &[b"#16", b"del", b"a"]] {
            assert!(check(&batch(&[], &[wrong])).is_err(), "{wrong:?}");
        }
    }

    #[test]
    fn a_transaction_is_checked_whole() {
        let exec = |packed: &[u8]| check(&batch(&[], &[&[b"exec", packed]]));
        let mut packed = Vec::new();
        pack(&[b"#3", b"set", b"a", b"1"], &mut packed);
        pack(&[b"get", b"a"], &mut packed);
        assert_eq!(exec(&packed), Ok(()));
        assert!(exec(&packed[..packed.len() - 1]).is_err());
        pack(&[b"later", b"a"], &mut packed);
        let problem = exec(&packed).expect_err("an unknown command");
        assert_eq!(problem, "\"later\" is not allowed in a transaction");
        assert!(check(&batch(&[], &[&[b"exec"]])).is_err());
    }

    #[test]
    fn what_only_later_programs_read_is_refused() {
        let later = batch(&[Record::Version(11)], &[]);
        assert_eq!(
            check(&later).expect_err("a later version"),
            "the data has log version 11, but this program reads versions up to 10: a newer one is needed"
        );
        let unknown = batch(&[], &[&[b"#lease", b"12345678"]]);
        assert_eq!(check(&unknown).expect_err("a later record"), "unknown record \"#lease\"");
        let misplaced = batch(&[], &[&[b"del", b"a"], &[WALL_CLOCK, b"12345678"]]);
        assert_eq!(check(&misplaced).expect_err("no command"), "\"#day\" is not a write command");
    }
}
