//! What happened in a run, as plain data.
//!
//! | file | contents |
//! | --- | --- |
//! | [`stats`] | counts and latencies |
//! | [`timeline`] | leaders, faults and waiting requests over time |
//! | [`history`] | the clients' requests and answers, for external checkers |
//! | [`journal`] | all messages, if they are kept |
//! | [`exchange`] | the texts of the messages between replicas, to explain a failure |
//! | [`observed`] | observations that help to explain the result |
//! | `sight` | the lines and variables of Python replicas in virtual time |
//! | `syntax` | their statements |
//! | [`host_delays`] | delays of the machine, in real time |
//! | [`status`] | the present state of a run |
//! | [`time`] | times in files |
//! | [`run_data`] | all data about a finished run |
//!
//! This module must not depend on the code that fills in, judges or prints these records. It must never influence a
//! run.

pub mod exchange;
pub mod history;
pub mod host_delays;
pub mod journal;
pub mod observed;
pub mod run_data;
pub(crate) mod sight;
pub mod stats;
pub mod status;
pub(crate) mod syntax;
pub mod time;
pub mod timeline;
