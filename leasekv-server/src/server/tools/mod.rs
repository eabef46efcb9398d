//! The operator's tools. They run in a process of their own, and work on a running server or on a stopped one's directory.
//!
//! | file | contents |
//! | --- | --- |
//! | `resp` | the RESP client, and the parser of `INFO` |
//! | [`remote`] | a connection to a member: TLS, the password, and the meaning of its errors |
//! | `leaders` | checks that several addresses lead to one cluster |
//! | [`history`] | `--list-writes`, and the keys of a past moment: reads a member's history |
//! | [`dump`] | `--dump`: prints all keys as a backup |
//! | [`members`] | `member`, `--join` and `--members`: lists, changes and compares the members |
//! | [`status`] | `status`: says whether the cluster is healthy |
//! | [`import`] | `import`: copies the keys of a Redis or of a backup into a cluster |

pub mod dump;
pub mod history;
pub mod import;
mod leaders;
pub mod members;
pub mod remote;
pub(crate) mod resp;
pub mod status;
