//! `leasekv-server import`: copies the keys of a running Redis, or those in a backup, into a cluster.
//!
//! The *source* is the Redis or the backup, and the *target* is the cluster. An import from a running server has four
//! steps:
//!
//! 1. It stores a *marker* in the target. This key records the progress, so that an interrupted import can be
//!    continued.
//! 2. It lists the source's keys with `SCAN`, reads each value in parts, and writes the parts to the target. Without
//!    `--follow`, a second thread reads ahead, here and in the next step.
//! 3. It compares both sides. With `--follow`, it keeps copying changed keys in *rounds*, until the operator asks it to
//!    finish.
//! 4. It deletes the marker, if both sides are equal.
//!
//! A key that cannot be copied is reported as "not carried over", and the code calls it *lost*. The import then copies
//! the remaining keys, and fails at the end. A *run* is one execution of the command, so an import that is interrupted
//! and continued has several runs.
//!
//! The import's memory grows with the size of single elements, and not with the number of keys. A continued import
//! needs up to about 60 MB more, to recognize the keys that it has written.
//!
//! Each file in this table may use only the files above it.
//!
//! | file | contents |
//! | --- | --- |
//! | `url` | parses the URL of a source |
//! | `selection` | the options that choose keys and databases |
//! | `options` | the other options of the command line |
//! | [`origin`] | reads the options for a source |
//! | `error` | why an import has ended, and the next step |
//! | `report` | prints the progress, and names the keys that are lost or differ |
//! | `connection` | sends pipelines, and reads replies in bounded memory |
//! | `link` | connects again after a failure |
//! | `fields` | represents and compares hash fields with their TTLs; no I/O |
//! | `reading` | the requests that read a value in parts, and their replies; no I/O |
//! | `eviction` | whether the source may evict keys, or has done so; no I/O |
//! | `activity` | the source's counters of writes and commands; no I/O |
//! | `verdict` | decides whether both sides are equal; no I/O |
//! | `source` | the Redis that is copied |
//! | `target` | the connection to the cluster's leader |
//! | `compatibility` | warns of eviction and of commands that the target lacks |
//! | `ownership` | distinguishes the keys of an unfinished import from those of other clients |
//! | `open_value` | whether the value of a backup that is being written is complete; no I/O |
//! | `staging` | restores each key of a backup atomically, and overwrites no client's key; no I/O |
//! | `writer` | applies writes exactly once, and keeps the marker of an unfinished import |
//! | `surplus_fields` | looks for fields that only the target has |
//! | `comparing` | compares both sides |
//! | `copying` | turns the parts of values into writes |
//! | `extras` | restores a backup's scripts, its libraries and its setting for notifications |
//! | `libraries` | copies and compares the libraries of functions |
//! | `plain` | an import without `--follow` |
//! | `tracking` | a thread that collects the names of the keys that change |
//! | `pace` | schedules the rounds, and estimates how long the applications must pause; no I/O |
//! | `mirror` | copies and compares individual keys while clients write to the source |
//! | `operator` | receives the operator's request to finish |
//! | `following` | `--follow`: passes, rounds and the finish |
//! | `restoring` | checks and restores a backup |

mod activity;
mod comparing;
mod compatibility;
mod connection;
mod copying;
mod error;
mod eviction;
mod extras;
mod fields;
mod following;
mod libraries;
mod link;
mod mirror;
mod open_value;
mod operator;
mod options;
pub(crate) mod origin;
mod ownership;
mod pace;
mod plain;
mod reading;
mod report;
mod restoring;
mod selection;
mod source;
mod staging;
mod surplus_fields;
mod target;
#[cfg(test)]
pub(super) mod test_servers;
#[cfg(test)]
mod tests;
mod tracking;
mod url;
mod verdict;
mod writer;

use crate::redis::{glob, keyspace::events::SETTING_NAME};
use error::Error;
use eviction::SuspectedLoss;
use libraries::Libraries;
use mirror::Mirror;
use operator::Operator;
pub(crate) use options::Options;
use origin::Origin;
use report::Report;
pub(crate) use restoring::BackupFile;
use restoring::restore;
use selection::{NOTHING_SELECTED, name_misses};
use source::Source;
pub(crate) use target::Destination;
use tracking::Tracking;
use writer::Writer;

/// Runs `import` with its operand `source`. The inner result is the import's summary,
/// or the reason why the import failed.
///
/// # Errors
///
/// An error message, if an option or a file cannot be used.
pub(crate) fn run(
    source: &str,
    options: &Options,
    destination: &Destination,
) -> Result<Result<String, String>, String> {
    Ok(match Origin::read(source, options)? {
        Some(origin) => copy(&origin, destination).map_err(|error| error.problem),
        None => {
            let mut selection = options.selection.clone();
            selection.into = selection.into.or(selection.database);
            restore(BackupFile::open(source)?, &selection, destination).map_err(|error| error.problem)
        }
    })
}

/// Copies the keys of a running server, and compares both sides. Returns a summary. Progress goes to stderr. With
/// `--follow`, a second thread collects the names of the keys that change.
///
/// # Errors
///
/// An error message: a side fails, the target has other data, a key was not carried over, the sides differ, or the
/// options, or one of the patterns, select none of the source's keys.
fn copy(origin: &Origin, destination: &Destination) -> Result<String, Error> {
    let report = Report::new();
    let operator = origin.is_followed.then(Operator::listen).transpose()?;
    let mut source = Source::open(origin, destination.timeout, &report)?;
    let Some(operator) = operator else {
        return transfer(origin, destination, &mut source, &report, |source, writer, libraries| {
            plain::run(source, writer, libraries, &report)
        });
    };
    let (tracking, dialer) = (Tracking::default(), source.link.dialer.clone());
    std::thread::scope(|threads| {
        let collector =
            std::thread::Builder::new().spawn_scoped(threads, || tracking.collect(dialer, destination.timeout));
        collector.map_err(|error| format!("cannot start a thread: {error}"))?;
        let _stop = tracking.stopper();
        let activity = following::prepare(&mut source, &tracking)?;
        transfer(origin, destination, &mut source, &report, |source, writer, libraries| {
            following::run(Mirror::new((source, activity), writer, &tracking, &report), libraries, &operator)
        })
    })
}

/// Stores the marker in the target, calls `equalize` to copy and compare the keys, and deletes the marker. Returns the
/// summary. After a failure the marker stays, and the error says how to go on.
fn transfer<'a>(
    origin: &Origin,
    destination: &'a Destination,
    source: &mut Source<'a>,
    report: &'a Report,
    equalize: impl FnOnce(&mut Source<'a>, &mut Writer<'a>, &mut Libraries) -> Result<(), Error>,
) -> Result<String, Error> {
    let (selection, scope) = (&origin.selection, origin.selection.scope());
    let unfinished = |error: Error| error.unfinished(selection);
    compatibility::warn(source, report)?;
    let other_databases = source.other_databases()?;
    for omission in selection.omissions(&other_databases) {
        report.print_line(&format!("left out: {omission}"));
        report.leave_out(&omission);
    }
    let may_omit_keys = !other_databases.is_empty() || selection.has_patterns() && source.keys_at_start != Some(0);
    let mut writer = Writer::begin(destination, origin.name(), selection, false, report)?;
    // If the source shows the marker that we have just written, it is the target itself. That is allowed only for
    // copying one database into another.
    let keeps_numbers = selection.into.is_none() || selection.into == selection.database;
    if keeps_numbers && !writer.is_continuing() && writer.has_marked(&mut source.link).map_err(unfinished)? {
        writer.finish()?;
        return Err("the source and the target are the same. Name a member of the target with --at HOST:PORT".into());
    }
    let run = || {
        // Store the source's eviction counter in the marker, so that a later run can detect evictions since now.
        if !writer.is_continuing() {
            writer.set_note(source.eviction.note());
        }
        match compatibility::setting(source, SETTING_NAME)? {
            letters if letters.is_empty() => {}
            letters if selection.has_no_database_or_match() => {
                extras::add_setting(letters.as_bytes(), false, &mut writer, report)?;
            }
            letters => report.leave_out(&format!("the source's {SETTING_NAME} {letters}")),
        }
        let mut libraries = Libraries::default();
        equalize(source, &mut writer, &mut libraries)?;
        if libraries.are_left_out {
            report.leave_out("the source's libraries of functions");
        }
        if let Some(suspected_loss @ (SuspectedLoss::Evicted | SuspectedLoss::Interrupted)) =
            source.eviction.suspected_loss
        {
            report.print_line(&format!(
                "warning: {}; keys that were lost before they were copied are missing on both sides",
                suspected_loss.reason()
            ));
        }
        writer.finish()?;
        writer.target_after_batch()?.count(scope.clone())
    };
    let keys = run().map_err(|mut error: Error| {
        // The source may have evicted keys that were read but not yet written, so store the pending writes. Also record
        // the eviction in the marker, so that a later run does not delete the copies of the evicted keys.
        if source.eviction.has_happened {
            writer.set_note(source.eviction.note());
            if let Err(other) = writer.drain() {
                error = error.with_line(&format!("The last copies were not stored: {}", other.problem));
            }
        }
        if report.losses() > 0 {
            error = error.with_line("Change or delete the keys that were not carried over, or add --exclude PATTERN");
        }
        unfinished(error)
    })?;
    if keys == 0 && may_omit_keys {
        return Err(NOTHING_SELECTED.into());
    }
    // The target now has exactly the selected keys.
    let mut unused = selection.patterns.clone();
    ownership::for_each_key(writer.target_after_batch()?, scope, |_, _, key| {
        unused.retain(|pattern| !glob::matches(pattern.as_bytes(), key));
        Ok(!unused.is_empty())
    })?;
    let summary = report.summary(keys);
    if unused.is_empty() { Ok(summary) } else { Err((summary + &name_misses(unused)).into()) }
}
