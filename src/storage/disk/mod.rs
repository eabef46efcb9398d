//! A replica's stable storage: a directory with its log, term, vote and snapshots.
//!
//! Data that was reported as durable survives any crash. This module does not interpret entries and snapshots, and
//! must never depend on consensus, keys and values, or sockets. `docs/code/disk-format.md` describes the file format, the
//! guarantees and the assumptions behind them.
//!
//! | file | contents |
//! | --- | --- |
//! | [`files`] | the file system operations that are needed |
//! | [`real`] | the operating system's file system |
//! | [`simulated`] | a simulated disk that loses data, tears writes and fails, controlled by a seed |
//! | [`errors`] | errors with their messages |
//! | [`settings`] | the settings of a directory |
//! | `access` | file access that names the file in errors, and stops writing after a failed write |
//! | `names`, `listing` | the names and kinds of files |
//! | `frame` | the unit of a sync, with a checksum; distinguishes torn from damaged frames |
//! | [`item`] | the contents of frames |
//! | [`batch`] | changes that are made durable together |
//! | [`header`] | the directory's owner and format |
//! | [`recovered`] | the state that is recovered when a directory is opened |
//! | [`snapshot`] | writing and reading snapshots |
//! | [`log`] | reading the log |
//! | [`directory`] | the whole directory: opening, writing, removing old files |
//! | [`writer`] | a thread that writes, so that other threads need not wait for the disk |
//! | [`history`] | reading old and present files together, while the replica runs |
//! | [`inspect`] | a description of a directory's contents, for people |

mod access;
pub mod batch;
pub mod directory;
pub mod errors;
pub mod files;
mod frame;
pub mod header;
pub mod history;
pub mod inspect;
pub mod item;
mod listing;
pub mod log;
mod names;
pub mod real;
pub mod recovered;
pub mod settings;
pub mod simulated;
pub mod snapshot;
pub mod writer;

#[cfg(test)]
mod tests;

pub use batch::Batch;
pub use directory::{Directory, RecoveredMetadata, ValidLog};
pub use errors::{Damage, Failure, OpenError, TornTail};
pub use files::Files;
pub use header::DirectoryOwner;
pub use item::HardState;
pub use recovered::{Entry, RecoveredItem, SnapshotMeta};
pub use settings::Settings;
pub use writer::{Job, Writer};
