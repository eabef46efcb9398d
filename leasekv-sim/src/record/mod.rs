//! What happened in a run, as plain data.
//!
//! | file | contents |
//! | --- | --- |
//! | `stats` | counts and latencies |
//! | `timeline` | leaders, faults and waiting requests over time |
//! | [`history`] | the clients' requests and answers, for external checkers |
//! | [`journal`] | all messages, if they are kept |
//! | `exchange` | the texts of the messages between replicas, to explain a failure |
//! | `observed` | observations that help to explain the result |
//! | `sight` | the lines and variables of Python replicas in virtual time |
//! | `syntax` | their statements |
//! | `host_delays` | delays of the machine, in real time |
//! | `status` | the present state of a run |
//! | `time` | times in files |
//! | `run_data` | all data about a finished run |
//!
//! This module must not depend on the code that fills in, judges or prints these records. It must never influence a
//! run.

pub(crate) mod exchange;
pub mod history;
pub(crate) mod host_delays;
pub mod journal;
pub(crate) mod observed;
pub(crate) mod run_data;
pub(crate) mod sight;
pub(crate) mod stats;
pub(crate) mod status;
pub(crate) mod syntax;
pub(crate) mod time;
pub(crate) mod timeline;
