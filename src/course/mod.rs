//! The replica for the university course: a process that connects a replica to one UDP socket and exchanges JSON
//! datagrams.
//!
//! This module contains the clock, the socket, the command line and the wire format. It must not make any decisions
//! of the protocol.
//!
//! | file | content |
//! | --- | --- |
//! | [`program`] | the program's main function |
//! | [`arguments`] | the course's command line |
//! | [`logging`] | `RUST_LOG`, and the form of a line of the log |
//! | [`event_loop`] | waiting for datagrams, and driving the replica |
//! | `mailbox` | the socket: handling a full buffer, and detecting that the simulator has exited |
//! | [`storage`], `directory` | stable storage |
//! | [`decode`], [`encode`] | converting datagrams to inputs, and outputs to datagrams |
//! | `wire` | the JSON forms of entries, log IDs and receipts |
//! | [`state`], `state_reporter` | reporting the replica's state on stderr, if requested |
//!
//! Every datagram is a JSON object with `src`, `dst`, `leader` and `type`. The course's simulator defines the other
//! keys of messages to and from clients. Messages between replicas have these keys:
//!
//! | `type` | further keys |
//! | --- | --- |
//! | all of these | `term`, `life` (the sender's incarnation) |
//! | | a report on answered puts (see `kv/replies/report.rs`): `applied`, `settled`, and after a restart `forgotten` |
//! | `append` | `previous` (`[index, term]`), `entries`, `commit`, `response` (whether one is required), `sent_ns` |
//! | | optional: `deferred`, `in_doubt`, `route`, `receipts` |
//! | `append_response` | `receipts`, `commit`, `sent_ns`; no receipts if the append was outdated |
//! | `snapshot` | `last` (`[index, term]`), `start`, `end`, `sent_ns`, `text`; optional: `in_doubt` |
//! | | in the last part: `whole` (`[index, term]` of each term's first entry) |
//! | `snapshot_response` | `last`, `have`, `sent_ns` |
//! | `pre_vote`, `vote` | `last` (`[index, term]`), `suspicion` |
//! | `pre_vote_response`, `vote_response` | `granted`, `last` |
//! | `timeout_now` | none |
//!
//! An entry is `[term, "noop"]`, or `[term, command]` with a command `{"put": {…}}` or `{"take_over": {…}}`.
//! A receipt is one follower's response to an append: `[follower, life, {"matched": index}]` or
//! `[follower, life, {"refused": {"previous": index, "hint": [index, term]}}]`.

pub mod arguments;
pub mod decode;
#[cfg(feature = "disk")]
pub mod directory;
pub mod encode;
pub mod event_loop;
pub mod logging;
mod mailbox;
pub mod program;
pub mod state;
mod state_reporter;
pub mod storage;
mod wire;

/// The maximum size of a datagram in UDP over IPv4, in bytes.
pub const MAX_DATAGRAM_BYTES: usize = 65_507;

/// The maximum value of a term or an index. Some JSON parsers would round larger numbers.
pub const MAX_NUMBER: u64 = (1 << 53) - 1;

/// The maximum length of a request ID (`MID`), in bytes. The limit ensures that an answer, which contains the ID and a
/// value, fits into a datagram. The course's clients use 16 bytes.
pub const MAX_MID_BYTES: usize = 256;
