//! `leasekv-server import`: copies the keys of a running Redis, or those in a backup, into an empty cluster.
//!
//! | file | contents |
//! | --- | --- |
//! | `url` | parses the URL of a source |
//! | [`origin`] | reads the options for a source |
//! | `report` | prints the progress, and names the keys that are lost or differ |
//! | `connection` | sends pipelines, and reads replies in bounded memory |
//! | `link` | connects again after a failure |
//! | `reading` | the requests that read a value in parts, and their replies; no I/O |
//! | `eviction` | whether the source may evict keys, or has done so; no I/O |
//! | `source` | the Redis that is copied |
//! | `target` | the connection to the cluster's leader |
//! | `ownership` | tells the keys of an unfinished import from those of other clients |
//! | `writer` | applies writes exactly once, and keeps the marker of an unfinished import |
//! | `copying` | turns the parts of values into writes |
//! | `comparing` | compares both sides |
//! | `extras` | restores a backup's scripts and its setting for notifications |
//! | `restoring` | checks and restores a backup |

mod comparing;
mod connection;
mod copying;
mod eviction;
mod extras;
mod link;
pub mod origin;
mod ownership;
mod reading;
mod report;
mod restoring;
mod source;
mod target;
mod url;
mod writer;

use std::collections::BTreeMap;
use std::time::Duration;

use crate::redis::database::DATABASES;
use crate::server::config::settings::Settings;
use eviction::Doubt;
use origin::Origin;
use ownership::MARKER;
use report::{Report, counted};
pub use restoring::BackupFile;
use source::Source;
use writer::Writer;

/// The cluster that gets the keys.
#[derive(Debug)]
pub struct Destination {
    /// The addresses of any of its members.
    pub at: Vec<String>,
    /// Its password and its TLS files.
    pub settings: Settings,
    /// How long either side may be unavailable.
    pub timeout: Duration,
}

/// Runs `import` with its operand `source`, and its own options in `found`. Returns the result of the import.
///
/// # Errors
///
/// An error message, if an option or a file cannot be used.
pub fn run(
    source: &str,
    found: &BTreeMap<&str, String>,
    destination: &Destination,
) -> Result<Result<String, String>, String> {
    Ok(match Origin::read(source, found)? {
        Some(origin) => from_server(&origin, destination),
        None => from_file(BackupFile::open(source)?, destination),
    })
}

/// Restores the backup in `file`. Returns a summary. Progress goes to stderr.
///
/// # Errors
///
/// An error message: the backup is not whole, the target has other data or fails, or a key was not restored.
pub fn from_file(file: BackupFile, destination: &Destination) -> Result<String, String> {
    let report = Report::new();
    let backup = restoring::Backup::check(file, &report)?;
    let mut writer = Writer::begin(destination, backup.name(), 0..DATABASES, Some(&backup), &report)?;
    let restored = backup.restore(&mut writer, &report).and_then(|restoring::Restored { keys, expired }| {
        report.verdict()?;
        writer.finish()?;
        Ok(match expired {
            0 => format!("restored {}\n", counted(keys, "key")),
            _ => format!("restored {}; {} had expired\n", counted(keys, "key"), counted(expired, "key")),
        })
    });
    restored.map_err(unfinished)
}

/// Copies the keys of a running server, and compares both sides. Returns a summary. Progress goes to stderr.
///
/// # Errors
///
/// An error message: a side fails, the target has other data, a key was not carried over, or the sides differ.
pub fn from_server(origin: &Origin, destination: &Destination) -> Result<String, String> {
    let report = Report::new();
    let mut source = Source::open(origin, destination.timeout, &report)?;
    let scope = origin.database.map_or(0..DATABASES, |only| only..only + 1);
    let mut writer = Writer::begin(destination, origin.name(), scope.clone(), None, &report)?;
    if !writer.is_continuing() && writer.has_marked(&mut source.link).map_err(unfinished)? {
        writer.finish()?;
        return Err(
            "the source and the target are the same. Name a member of the target with --at HOST:PORT".to_owned()
        );
    }
    let mut run = || {
        if writer.is_continuing() {
            copying::resume(&mut source, &mut writer, scope.clone(), &report)?;
        } else {
            writer.set_note(source.eviction.note());
        }
        copying::copy_all(&mut source, &mut writer, &report)?;
        comparing::compare_all(&mut source, &mut writer, scope.clone(), &report)?;
        source.check_losses()?;
        report.verdict()?;
        if let Some(doubt @ (Doubt::Evicted | Doubt::Interrupted)) = source.eviction.doubt {
            report.say(&format!("warning: {}; neither side has those keys", doubt.reason()));
        }
        writer.finish()?;
        let keys = writer.settled_target()?.count(scope.clone())?;
        Ok(format!("imported {}; both sides are equal\n", counted(keys, "key")))
    };
    run().map_err(|mut problem: String| {
        if source.eviction.has_happened {
            writer.set_note(source.eviction.note());
            if let Err(other) = writer.drain() {
                problem += &format!("\nThe last copies were not stored: {other}");
            }
        }
        unfinished(problem)
    })
}

fn unfinished(problem: String) -> String {
    format!(
        "{problem}\nThe import is not finished. Run the same command again to continue it. To use the target as it is, \
         delete the key {MARKER} in its database 0"
    )
}
