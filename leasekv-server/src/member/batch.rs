//! Batches: the write requests from one iteration of the leader's event loop, stored as one log entry.
//!
//! From log format 2 on, a batch may also contain pseudo-commands, whose names begin with `#`. They encode:
//! - metadata *records*, at the start of the batch
//! - requests for [databases](crate::redis::database) other than 0
//!
//! A release that knows only format 1 sees an unknown command, so it rejects such a batch instead of misreading it.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::redis::database::split_prefix;
use crate::redis::keyspace::clock::{Clock, LATEST_VERSION, unknown_version};
use crate::redis::{Args, Command, find_write, pack, transaction, unpack};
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
    /// Any metadata [`Record`]s, followed by the [encoded](crate::redis::pack) write requests. There may be no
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
}

const VERSION: &[u8] = b"#version";
const WALL_CLOCK: &[u8] = b"#day";

impl Record {
    pub fn pack(self, to: &mut Vec<u8>) {
        let (name, number) = match self {
            Record::Version(version) => (VERSION, version.into()),
            Record::WallClock(ms) => (WALL_CLOCK, ms),
        };
        pack(&[name, &number.to_le_bytes()], to);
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
                Ok(known @ ..=LATEST_VERSION) => Record::Version(known),
                _ => return Err(unknown_version(version)),
            },
            ([WALL_CLOCK, _], Some(ms)) => Record::WallClock(ms),
            _ => {
                let name = String::from_utf8_lossy(&words[0][..words[0].len().min(40)]);
                return Err(format!("unknown record {name:?}"));
            }
        };
        Ok(Some((record, rest)))
    }
}

impl Batch {
    /// Returns the batch's metadata records in order.
    fn records(&self) -> impl Iterator<Item = Record> {
        let mut rest = &*self.requests;
        std::iter::from_fn(move || {
            let (record, after) = Record::unpack(rest).expect("it was checked on arrival")?;
            rest = after;
            Some(record)
        })
    }

    /// Applies this batch's timestamp and metadata records to `clock`. Keys expire by that clock, which only log
    /// entries advance, so it reads the same on every member.
    pub fn update_clock(&self, clock: &mut Clock) {
        clock.advance_to(self.at_ms);
        for record in self.records() {
            match record {
                Record::Version(version) => clock.upgrade_to(version),
                Record::WallClock(ms) => clock.set_unix_time(ms),
            }
        }
    }

    /// The version of the log format to which this batch switches; `None` if the version stays the same.
    pub fn version(&self) -> Option<u32> {
        self.records().find_map(|record| match record {
            Record::Version(version) => Some(version),
            Record::WallClock(_) => None,
        })
    }

    /// Returns the packed requests without the metadata records that precede them.
    ///
    /// # Panics
    ///
    /// If the records are invalid. Batches from other members are [checked](consensus::Command::check) on arrival.
    pub fn writes(&self) -> &[u8] {
        let mut rest = &*self.requests;
        while let Some((_, after)) = Record::unpack(rest).expect("it was checked on arrival") {
            rest = after;
        }
        rest
    }

    /// Returns the unpacked requests in order.
    ///
    /// # Panics
    ///
    /// If the records or the requests are invalid. Batches from other members are
    /// [checked](consensus::Command::check) on arrival.
    pub fn requests(&self) -> impl Iterator<Item = Args<'_>> {
        let mut rest = self.writes();
        std::iter::from_fn(move || {
            if rest.is_empty() {
                return None;
            }
            let (args, after) = unpack(rest).expect("it was checked on arrival");
            rest = after;
            Some(args)
        })
    }
}

impl consensus::Command for Batch {
    fn size_bound(&self) -> usize {
        FRAME_BYTES + self.requests.len()
    }

    fn check(&self, _: Index, _: &Members) -> Result<(), String> {
        let mut rest = &*self.requests;
        while let Some((_, after)) = Record::unpack(rest)? {
            rest = after;
        }
        while !rest.is_empty() {
            let (args, after) = unpack(rest)?;
            let (_, args) = split_prefix(&args);
            let spec = find_write(args[0])
                .ok_or_else(|| format!("{:?} is no write", String::from_utf8_lossy(args[0])))?;
            if spec.command == Command::Exec {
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
        let (at_ms, requests) = bytes
            .split_first_chunk()
            .ok_or_else(|| format!("a batch of {} bytes", bytes.len()))?;
        Ok(Batch {
            at_ms: u64::from_le_bytes(*at_ms),
            requests: requests.into(),
        })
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
        Batch {
            at_ms: 5_000,
            requests: bytes.into(),
        }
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
        assert_eq!(
            (clock.version(), clock.ms(), clock.unix_ms()),
            (2, 5_000, 8_000)
        );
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
        for wrong in [
            &[&b"#7"[..], b"get", b"a"][..],
            &[b"#7"],
            &[b"#16", b"del", b"a"],
        ] {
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
        assert_eq!(problem, "\"later\" is no command for a transaction");
        assert!(check(&batch(&[], &[&[b"exec"]])).is_err());
    }

    #[test]
    fn what_only_later_programs_read_is_refused() {
        let later = batch(&[Record::Version(5)], &[]);
        assert_eq!(
            check(&later).expect_err("a later version"),
            "this has version 5 of the log's contents, and this program reads versions up to 4: a newer one is needed"
        );
        let unknown = batch(&[], &[&[b"#lease", b"12345678"]]);
        assert_eq!(
            check(&unknown).expect_err("a later record"),
            "unknown record \"#lease\""
        );
        let misplaced = batch(&[], &[&[b"del", b"a"], &[WALL_CLOCK, b"12345678"]]);
        assert_eq!(
            check(&misplaced).expect_err("no command"),
            "\"#day\" is no write"
        );
    }
}
