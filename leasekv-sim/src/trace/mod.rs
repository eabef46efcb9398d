//! Traces: a run as a file of JSON lines, one for each message, fault and change of a replica's state.
//!
//! `docs/bench/trace.md` describes the format.
//!
//! | file | contents |
//! | --- | --- |
//! | [`record`] | the kinds of lines |
//! | [`recording`] | converts a run's messages, state changes and output to trace lines |
//! | [`compile`] | combines a run's report and recording into a trace |
//! | [`mod@file`] | writes and reads the lines |
//! | [`validate`] | checks whether records are consistent |
//! | [`run_results`] | reads the output of `--json` |
//! | [`results`] | the results of a run as one JSON object, for `--json` and for a trace's last line |
//! | `cut` | chooses which messages and printed lines remain if there are too many |
//! | `shorten` | limits the size of a trace |
//! | `without_source` | removes source code and variables from traces and results |
//!
//! This module must not depend on the replica's code, except for the formats of its messages and state reports
//! ([`course::state`](leasekv::course::state)). Rendering belongs in other modules.

pub(crate) mod compile;
pub(crate) mod cut;
pub(crate) mod file;
pub(crate) mod record;
pub(crate) mod recording;
pub(crate) mod results;
pub(crate) mod run_results;
pub(crate) mod shorten;
pub(crate) mod validate;
pub(crate) mod without_source;

pub(crate) use record::{Output, State, Trace, Violation};
pub(crate) use recording::Recording;
