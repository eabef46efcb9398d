//! Judges runs.
//!
//! | file | contents |
//! | --- | --- |
//! | `stored` | the facts that stored results have only as text |
//! | [`scoring`] | the verdict by the university course's rules, and a grade for each metric |
//! | `draw` | recognises the draws of requests that no replica can pass |
//! | [`history_check`] | the linearizability check of the clients' history |
//! | [`violation`] | errors that fail every run, such as broken invariants and wrong answers |
//! | [`causes`] | the causes of a failure |
//! | `recovery` | decides whether a correct cluster never recovered from a fault |
//! | `seen` | adds to the causes what was seen inside Python replicas |
//! | [`costs`] | the reasons why a metric missed the best grade |
//! | [`report`] | a run with all of these results |
//! | [`samples`] | the results of many runs |
//! | [`comparison`] | significant changes compared with earlier runs |
//! | [`noise`] | statistical tests for differences |
//!
//! All of this depends only on the records of a run. This module must not depend on how the replicas were run, nor on
//! how a verdict is shown.

pub(crate) mod causes;
pub(crate) mod comparison;
pub(crate) mod costs;
pub(crate) mod draw;
pub(crate) mod history_check;
pub(crate) mod noise;
pub(crate) mod recovery;
pub(crate) mod report;
pub(crate) mod samples;
pub(crate) mod scoring;
pub(crate) mod seen;
pub(crate) mod stored;
pub(crate) mod violation;
