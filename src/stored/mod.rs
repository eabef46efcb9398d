//! A replica's stable storage: writes a replica's state into its directory, and reads it when the replica starts.
//!
//! This module connects [`crate::replica`], which never uses a disk, with [`crate::disk`], which does not interpret its
//! data. It must never decide what has to be durable before what: consensus does that.
//!
//! | file | contents |
//! | --- | --- |
//! | [`codec`] | encodes the state of consensus as bytes |
//! | [`jobs`] | translates a write into jobs for the disk |
//! | [`opening`] | reads a directory when a replica starts |
//! | [`replicas`] | applies all this to the commands and the store of `kv` |

pub mod codec;
pub mod jobs;
pub mod opening;
pub mod replicas;
