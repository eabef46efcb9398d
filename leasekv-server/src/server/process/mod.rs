//! The process and its network: one member with real clocks, a directory, and links to the other members.
//!
//! | file | contents |
//! | --- | --- |
//! | [`node`] | the member with its data directory and clocks |
//! | [`problem`] | the reasons why a member is not ready |
//! | `readiness` | decides which of them holds |
//! | `bootstrap_risk` | warns of options that can lead to a split brain |
//! | [`clock`] | the member's clock, which counts suspended time |
//! | `system` | sockets, clocks, threads and the directory: the real ones, or in unit tests simulated ones |
//! | [`machine`] | further services of the operating system |
//! | [`logging`] | writes the log without blocking |
//! | [`service`] | tells systemd the result of the start |
//! | [`signals`] | receives signals as events |
//! | [`stream`] | a socket with or without TLS, and the buffer for its output |
//! | [`tls`] | certificates and keys |
//! | `expiry` | reads when certificates expire |
//! | [`frames`] | the protocol between members |
//! | `checksums` | detects frames that have changed on their way |
//! | [`links`] | the connections that this member opens to the others |
//! | [`liveness`] | decides when a connection between members is dead |
//! | [`keep_alive`] | signs of life for the other members during a long command |
//! | [`checkpoints`] | keeps the keys of one moment for `member verify` |
//! | `digest` | digests those keys |
//! | `mistakes` | deliberate bugs for the fault test; not in ordinary builds |

pub(super) mod bootstrap_risk;
pub mod checkpoints;
pub(super) mod checksums;
pub mod clock;
pub(super) mod digest;
mod expiry;
pub mod frames;
pub mod keep_alive;
pub mod links;
pub mod liveness;
pub mod logging;
pub mod machine;
#[cfg(feature = "mistakes")]
mod mistakes;
pub mod node;
pub mod problem;
mod readiness;
pub mod service;
pub mod signals;
pub mod stream;
pub(crate) mod system;
pub mod tls;
