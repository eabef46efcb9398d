//! A replica's stable storage: writes a replica's state into its directory, and reads it when the replica starts.
//!
//! [`crate::replica`] does no I/O, and [`crate::disk`] stores opaque bytes. This module connects the two. It must never
//! decide the order in which writes become durable: consensus does that.
//!
//! | file | contents |
//! | --- | --- |
//! | [`codec`] | encodes the state of consensus as bytes |
//! | [`jobs`] | translates a write into jobs for the disk |
//! | [`opening`] | reads a directory when a replica starts |
//! | [`replicas`] | the storage code that is specific to `kv`'s commands and store |

pub mod codec;
pub mod jobs;
pub mod opening;
pub mod replicas;
