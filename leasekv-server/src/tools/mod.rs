//! The operator's tools. Each runs as a separate process, and either connects to running servers or reads a data
//! directory.
//!
//! | file | contents |
//! | --- | --- |
//! | `leaders` | checks that several addresses belong to the same cluster |
//! | [`history`] | reads a member's history, for `--list-writes` and `--dump --until` |
//! | [`dump`] | `--dump`: prints all keys as a backup |
//! | [`members`] | `member`: lists, changes and compares the members |
//! | [`status`] | `status`: reports whether the cluster is healthy |
//! | [`import`] | `import`: copies the keys of a Redis or of a backup into a cluster |

pub(crate) mod dump;
pub(crate) mod history;
pub(crate) mod import;
mod leaders;
pub(crate) mod members;
pub(crate) mod status;
