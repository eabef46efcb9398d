//! A blocking client of other servers. A server uses it to found or join a cluster, and to look for a split brain. The
//! operator's tools use it too.
//!
//! | file | contents |
//! | --- | --- |
//! | `resp` | the RESP client, and the parser of `INFO` |
//! | [`remote`] | a connection to a member: TLS, the password, and the meaning of its errors |
//! | `asking` | retries a membership request until the leader has carried it out, and `--join` |
//! | `enrolling` | `--members`: founds or joins a cluster, and becomes a voter |

pub(crate) mod asking;
pub(crate) mod enrolling;
pub(crate) mod remote;
pub(crate) mod resp;
