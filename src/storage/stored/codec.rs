//! Serialises the Raft state for the disk with `postcard`, a compact binary serde format.
//!
//! The types here are separate from those of the network protocol, so a protocol change does not affect the disk
//! format.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::consensus::configuration::MemberConfig;
use crate::consensus::snapshot::Snapshot;
use crate::consensus::term_starts::TermStarts;
use crate::consensus::{Command, Configuration, HardState, Incarnation, Index, LogId, Payload, Term};
use crate::id::Id;

/// A command that can be stored on a disk.
pub trait Storable: Command {
    /// Appends the encoded command to `to`. The encoding has at least one byte.
    fn write(&self, to: &mut Vec<u8>);

    /// Decodes a command.
    ///
    /// # Errors
    ///
    /// If the bytes are not a valid command.
    fn read(bytes: &[u8]) -> Result<Self, String>;
}

/// The on-disk form of the part of the hard state that guards against replicas that have lost their data.
#[derive(Debug, Serialize, Deserialize)]
struct DataLossGuard {
    is_newcomer: bool,
    /// The ID and last known incarnation of each peer. An incarnation is a number that changes when a replica restarts
    /// without its state.
    known: Vec<(u16, u32)>,
}

/// The prefix that marks an entry as a configuration. No encoded command begins with these bytes.
const CONFIGURATION: &[u8] = b"\xff\xff\xff\xff\xff\xff\xff\xff\0";

/// The on-disk form of a cluster configuration.
#[derive(Debug, Serialize, Deserialize)]
struct StoredConfiguration {
    /// The members, as `(ID, address, is a voter, nonce of the join request)`.
    seats: Vec<(Id, String, bool, Option<u64>)>,
    removed: Vec<Id>,
    lease: Duration,
}

fn write_configuration(configuration: &Configuration, to: &mut Vec<u8>) {
    let members = configuration.seats.iter();
    let stored = StoredConfiguration {
        seats: members.map(|(id, it)| (*id, it.address.clone(), it.is_voter, it.ticket)).collect(),
        removed: configuration.removed.iter().copied().collect(),
        lease: configuration.lease,
    };
    write(&stored, to);
}

fn read_configuration(bytes: &[u8]) -> Result<Configuration, String> {
    let stored: StoredConfiguration = read(bytes)?;
    let member = |(id, address, is_voter, ticket)| (id, MemberConfig { address, is_voter, ticket });
    let configuration = Configuration {
        seats: stored.seats.into_iter().map(member).collect(),
        removed: stored.removed.into_iter().collect(),
        lease: stored.lease,
    };
    configuration.check()?;
    Ok(configuration)
}

/// Clears `to`, and encodes an entry's payload into it. For a no-op, `to` stays empty.
pub fn write_payload<C: Storable>(payload: &Payload<C>, to: &mut Vec<u8>) {
    to.clear();
    match payload {
        Payload::Noop => {}
        Payload::Command(command) => {
            command.write(to);
            assert!(!to.is_empty() && !to.starts_with(CONFIGURATION), "a command must differ from other payloads");
        }
        Payload::Configuration(configuration) => {
            to.extend_from_slice(CONFIGURATION);
            write_configuration(configuration, to);
        }
    }
}

/// Decodes an entry's payload.
///
/// # Errors
///
/// If the bytes are not a valid payload.
pub fn read_payload<C: Storable>(bytes: &[u8]) -> Result<Payload<C>, String> {
    match bytes.strip_prefix(CONFIGURATION) {
        Some(rest) => Ok(Payload::Configuration(Box::new(read_configuration(rest)?))),
        None if bytes.is_empty() => Ok(Payload::Noop),
        None => C::read(bytes).map(Payload::Command),
    }
}

/// Encodes the part of the hard state that guards against data loss: whether this replica has yet to catch up after
/// starting empty, and its peers' incarnations (IDs that change when a peer loses its data).
pub fn write_data_loss_guard(state: &HardState) -> Vec<u8> {
    let known = state.peer_incarnations.iter();
    let mut bytes = Vec::new();
    let guard = DataLossGuard {
        is_newcomer: state.is_newcomer,
        known: known.map(|(id, incarnation)| (id.0, incarnation.0)).collect(),
    };
    write(&guard, &mut bytes);
    bytes
}

/// Decodes the output of [`write_data_loss_guard`]. Returns whether this replica has yet to catch up after starting
/// empty, and each peer's incarnation (an ID that changes when the peer loses its data).
///
/// # Errors
///
/// If the bytes are invalid.
pub fn read_data_loss_guard(bytes: &[u8]) -> Result<(bool, Vec<(Id, Incarnation)>), String> {
    let DataLossGuard { is_newcomer, known } = read(bytes)?;
    let known = known.into_iter();
    let known = known.map(|(id, incarnation)| (Id(id), Incarnation(incarnation)));
    Ok((is_newcomer, known.collect()))
}

/// Encodes an index.
pub fn write_index(index: Index) -> Vec<u8> {
    let mut bytes = Vec::new();
    write(&index.0, &mut bytes);
    bytes
}

/// Decodes an index.
///
/// # Errors
///
/// If the bytes are invalid.
pub fn read_index(bytes: &[u8]) -> Result<Index, String> {
    read(bytes).map(Index)
}

/// Encodes a snapshot's metadata: the index at which each term begins, then the cluster configuration, if any.
pub fn write_extra(snapshot: &Snapshot) -> Vec<u8> {
    let firsts = snapshot.term_starts.firsts().iter();
    let firsts: Vec<(u64, u64)> = firsts.map(|id| (id.term.0, id.index.0)).collect();
    let mut bytes = Vec::new();
    write(&firsts, &mut bytes);
    if let Some(configuration) = &snapshot.configuration {
        write_configuration(configuration, &mut bytes);
    }
    bytes
}

/// Decodes the output of [`write_extra`] for a snapshot whose last entry is `last`.
///
/// # Errors
///
/// If the bytes are invalid.
pub fn read_extra(bytes: &[u8], last: LogId) -> Result<(TermStarts, Option<Configuration>), String> {
    let (firsts, rest): (Vec<(u64, u64)>, _) = take(bytes)?;
    let configuration = (!rest.is_empty()).then(|| read_configuration(rest));
    let firsts = firsts.into_iter().map(|(term, index)| LogId { term: Term(term), index: Index(index) });
    Ok((TermStarts::new(firsts.collect(), last)?, configuration.transpose()?))
}

pub(super) fn write(what: &impl Serialize, to: &mut Vec<u8>) {
    postcard::to_extend(what, to).expect("writing to memory cannot fail");
}

fn take<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<(T, &'a [u8]), String> {
    let problem = |error| format!("{} bytes that cannot be decoded: {error}", bytes.len());
    postcard::take_from_bytes(bytes).map_err(problem)
}

pub(super) fn read<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<T, String> {
    let (what, rest) = take(bytes)?;
    match rest.len() {
        0 => Ok(what),
        more => Err(format!("{} bytes, {more} of them too many", bytes.len())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kv;

    /// An encoded configuration entry:
    /// - Member 1 is a voter at "a:1".
    /// - Member 2 was removed.
    /// - Member 3 is a learner at "b:1", and joined with nonce 9.
    /// - The lease duration is one second.
    const ENTRY: &[u8] = b"\xff\xff\xff\xff\xff\xff\xff\xff\0\x02\x01\x03a:1\x01\0\x03\x03b:1\0\x01\x09\x01\x02\x01\0";

    #[test]
    fn a_configuration_keeps_its_encoding_in_entries_and_snapshots() {
        let payload = read_payload::<kv::Command>(ENTRY).expect("an entry");
        let mut written = Vec::new();
        write_payload(&payload, &mut written);
        assert_eq!(written, ENTRY);
        let last = LogId { term: Term(1), index: Index(5) };
        let spans = [1, 1, 1];
        assert_eq!(read_extra(&spans, last).expect("format 2").1, None);
        let extra = read_extra(&[&spans, &ENTRY[CONFIGURATION.len()..]].concat(), last);
        let read = extra.expect("format 4").1.expect("a configuration");
        assert_eq!(read.to_string(), "voter 0001 at a:1, learner 0003 at b:1, lease 1000 ms");
        assert_eq!(payload, Payload::Configuration(Box::new(read)));
    }

    #[test]
    fn a_damaged_configuration_is_refused_or_usable() {
        for at in CONFIGURATION.len()..ENTRY.len() {
            assert!(read_payload::<kv::Command>(&ENTRY[..at]).is_err());
            for byte in 0..=u8::MAX {
                let mut bytes = ENTRY.to_vec();
                bytes[at] = byte;
                if let Ok(Payload::Configuration(read)) = read_payload::<kv::Command>(&bytes) {
                    assert_eq!(read.check(), Ok(()));
                }
            }
        }
    }

    #[test]
    fn the_lives_of_others_are_read_back() {
        let state = HardState {
            term: Term(4),
            voted_for: None,
            incarnation: Incarnation(9),
            is_newcomer: true,
            peer_incarnations: vec![(Id(7), Incarnation(u32::MAX)), (Id(8), Incarnation(0))],
        };
        let read = read_data_loss_guard(&write_data_loss_guard(&state));
        assert_eq!(read, Ok((true, state.peer_incarnations)));
        assert_eq!(read_index(&write_index(Index(300))), Ok(Index(300)));
    }
}
