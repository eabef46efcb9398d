//! The process and its network: one member with real clocks, a directory, and links to the other members.
//!
//! A file may use only those above it in this table.
//!
//! | file | contents |
//! | --- | --- |
//! | `kernel` | TCP timeouts, and the figures for memory |
//! | [`signals`] | receives signals as events |
//! | `system` | sockets, clocks, threads and the directory: the real ones, or in unit tests simulated ones |
//! | [`clock`] | the member's clock, which counts suspended time |
//! | [`machine`] | further services of the operating system |
//! | [`logging`] | writes the log without blocking |
//! | [`service`] | tells systemd the result of the start |
//! | [`stream`] | a socket with or without TLS, and the buffer for its output |
//! | `checksums` | detects frames that have changed on their way |
//! | [`frames`] | the protocol between members |
//! | [`liveness`] | decides when a connection between members is dead |
//! | `digest` | digests those keys |
//! | [`checkpoints`] | keeps the keys of one moment for `member verify` |
//! | `mistakes` | deliberate bugs for the fault test; not in ordinary builds |
//! | [`problem`] | the reasons why a member is not ready |
//! | `readiness` | decides which of them holds |
//! | [`node`] | the member with its data directory and clocks |
//! | `bootstrap_risk` | warns of options that can lead to a split brain |
//! | `x509` | reads the fields of certificates |
//! | `expiry` | says when certificates are valid |
//! | `algorithms` | finds the algorithms in certificates that cannot be verified |
//! | [`tls`] | certificates and keys |
//! | [`links`] | the connections that this member opens to the others |
//! | [`keep_alive`] | signs of life for the other members during a long command |
//! | `messages` | passes messages between the node and its connections |
//! | `released` | the methods that remain only because they were released |

mod algorithms;
pub(super) mod bootstrap_risk;
pub mod checkpoints;
pub(super) mod checksums;
pub mod clock;
pub(super) mod digest;
mod expiry;
pub mod frames;
pub mod keep_alive;
mod kernel;
pub mod links;
pub mod liveness;
pub mod logging;
pub mod machine;
mod messages;
#[cfg(feature = "mistakes")]
mod mistakes;
pub mod node;
pub mod problem;
mod readiness;
mod released;
pub mod service;
pub mod signals;
pub mod stream;
pub(crate) mod system;
pub mod tls;
mod x509;
