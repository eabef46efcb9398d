//! Copies function libraries (`FUNCTION LOAD`) from the *source* Redis to the *target* cluster, and compares them. A
//! library belongs to no database, so libraries are copied only if neither `--database` nor `--match` is given.
//!
//! An interrupted import can be continued by another *run* of the command. That run must distinguish the copied
//! libraries from those that the target already had. So the *fingerprint* (a hash) of each library's code is stored in
//! the [marker](super::writer), the key in the target that records an unfinished import.
//!
//! A library is not loaded in the same transaction as its fingerprint, so the import can be interrupted between the
//! two. The fingerprint is therefore stored first. If the library came first, the next run could mistake the copy for
//! one of the target's own libraries.

use std::collections::BTreeMap;

use super::connection::Value;
use super::error::Error;
use super::extras;
use super::link::{Dialer, Link};
use super::ownership::{self, Fingerprint};
use super::report::{KEPT_LIBRARIES, Report};
use super::source::Source;
use super::writer::Writer;
use crate::server::outbound::remote::ErrorReply;

/// The advice if libraries cannot be copied. Any `--match` leaves libraries out, even one that selects all keys.
const ONLY_KEYS: &str = "To import only the keys, empty the target, and add --match '*'";

/// The code of each library, by name.
type CodeByName = BTreeMap<Vec<u8>, Vec<u8>>;

/// The libraries that the import has copied. The target's other libraries are not deleted.
#[derive(Default)]
pub(super) struct Libraries {
    copied: CodeByName,
    /// Whether the copies made by earlier runs were already added to `copied`.
    knows_earlier_runs: bool,
    /// Whether the last check left out libraries of the source. It is also set if the source refused to list them, and
    /// so may have some.
    pub are_left_out: bool,
}

impl Libraries {
    /// Gives the target the source's libraries, and deletes the copies of those that the source no longer has. Copies
    /// from earlier runs stay if the source may have lost data since those runs, by eviction or in a restart
    /// (`source.eviction.suspected_loss`). A missing library may then have been lost and not deleted, and the target
    /// may have its only copy.
    pub(super) fn copy(&mut self, source: &mut Source, writer: &mut Writer, report: &Report) -> Result<(), Error> {
        let wanted = self.wanted(source, report)?;
        if writer.is_continuing() && !self.are_left_out && !std::mem::replace(&mut self.knows_earlier_runs, true) {
            self.copied = copies_of_earlier_runs(writer)?;
            if source.eviction.suspected_loss.is_some() {
                let surplus = self.copied.extract_if(.., |name, _| !wanted.contains_key(name));
                surplus.for_each(|(name, _)| report.kept_library(&name));
            }
        }
        if wanted != self.copied {
            writer.store_fingerprints(wanted.values().map(|text| Fingerprint::of_library(text)))?;
        }
        // Delete all outdated libraries before loading any, because a function may have moved to another library, and
        // function names must be unique.
        for (name, _) in self.copied.iter().filter(|(name, text)| wanted.get(*name) != Some(text)) {
            writer.target_after_batch()?.retry(|connection| connection.call(&[b"FUNCTION", b"DELETE", name]))?;
            let reason = if wanted.contains_key(name) { "it has changed" } else { "the source lacks it" };
            report.print_line(&format!("removed from the target: the library {}: {reason}", name.escape_ascii()));
        }
        for (name, text) in wanted.iter().filter(|(name, text)| self.copied.get(*name) != Some(text)) {
            // If loading fails, the cause may be a library from an earlier run that was kept and has a function of the
            // same name.
            let advice = if report.keeps_libraries() { KEPT_LIBRARIES } else { ONLY_KEYS };
            extras::restore(writer, &[b"FUNCTION", b"LOAD", b"REPLACE", text])
                .map_err(|error| error.with_line(advice))?;
            report.print_line(&format!("copied the library {}", name.escape_ascii()));
        }
        self.copied = wanted;
        Ok(())
    }

    /// Compares both sides. Returns the name of a library that differs. Also marks each copy that has changed in the
    /// target, so that the next [`copy`](Self::copy) loads it again.
    pub(super) fn find_difference_and_mark(
        &mut self,
        source: &mut Source,
        writer: &mut Writer,
        report: &Report,
    ) -> Result<Option<String>, Error> {
        let wanted = self.wanted(source, report)?;
        if wanted.is_empty() && self.copied.is_empty() {
            return Ok(None);
        }
        let Listed::All(present) = list(writer.target_after_batch()?, &[])? else {
            return Err("the target does not list its libraries".into());
        };
        let differing = wanted.keys().chain(self.copied.keys()).find(|name| wanted.get(*name) != present.get(*name));
        let differing = differing.map(|name| name.escape_ascii().to_string());
        // Clear the recorded code of each library that has changed in the target, so that the next `copy` loads it
        // again.
        for (_, text) in self.copied.iter_mut().filter(|(name, text)| present.get(*name) != Some(text)) {
            text.clear();
        }
        Ok(differing)
    }

    /// Returns the source's libraries. The result is empty if the options leave libraries out, or if the source does
    /// not list them. Also updates `are_left_out`.
    fn wanted(&mut self, source: &mut Source, report: &Report) -> Result<CodeByName, Error> {
        let is_selected = source.selection().has_no_database_or_match();
        let count = source
            .link
            .ask_one(0, &[b"INFO", b"memory"])?
            .info("number_of_libraries")
            .and_then(|it| it.parse::<u64>().ok());
        self.are_left_out = false;
        let explanation = match list(&mut source.link, &[])? {
            Listed::Refused(_) | Listed::UnknownCommand(_) if count == Some(0) => return Ok(CodeByName::new()),
            Listed::UnknownCommand(_) if count.is_none() => return Ok(CodeByName::new()),
            Listed::All(all) if is_selected || all.is_empty() => return Ok(all),
            Listed::TooLargeOrMalformed if is_selected => {
                return Err(format!("the source's libraries are too large. {ONLY_KEYS}").into());
            }
            Listed::All(_) | Listed::TooLargeOrMalformed => "left out: the source's libraries of functions".to_owned(),
            Listed::Refused(problem) | Listed::UnknownCommand(problem) if !self.copied.is_empty() => {
                return Err(format!("the source no longer lists its libraries: {problem}").into());
            }
            Listed::Refused(problem) | Listed::UnknownCommand(problem) if is_selected && count.is_some() => {
                return Err(format!("the source has libraries, but FUNCTION LIST fails: {problem}. {ONLY_KEYS}").into());
            }
            Listed::Refused(problem) | Listed::UnknownCommand(problem) => {
                format!("libraries of functions are not copied, because FUNCTION LIST fails: {problem}")
            }
        };
        self.are_left_out = true;
        report.say_once("libraries", || explanation);
        Ok(CodeByName::new())
    }
}

/// Returns the target's libraries whose fingerprints are in the marker.
fn copies_of_earlier_runs(writer: &mut Writer) -> Result<CodeByName, Error> {
    let target = writer.target_after_batch()?;
    let Listed::All(mut present) = list(target, &[])? else {
        return Ok(CodeByName::new());
    };
    let foreign = ownership::foreign(target, present.values().map(|text| Fingerprint::of_library(text)).collect())?;
    present.retain(|_, text| !foreign.contains(&Fingerprint::of_library(text)));
    Ok(present)
}

/// Loads a backup's library, unless the target has one with that name. If the target refuses the library, the keys
/// are still restored, and the import fails at its end.
pub(super) fn load_if_missing(text: &[u8], writer: &mut Writer, report: &Report) -> Result<(), Error> {
    let (words, what) = ([b"FUNCTION", &b"LOAD"[..], text], extras::describe_library(text));
    let reply = match writer.fits(&words) {
        true => writer.target_after_batch()?.retry(|connection| connection.call(&words))?,
        false => Value::Error("it exceeds --max-request".to_owned()),
    };
    let Value::Error(error) = reply else {
        report.print_line(&format!("restored {what}"));
        return Ok(());
    };
    match error.strip_prefix("ERR Library '").and_then(|rest| rest.strip_suffix("' already exists")) {
        Some(name) => match list(writer.target_after_batch()?, &[b"LIBRARYNAME", name.as_bytes()])? {
            Listed::All(present) if present.values().any(|it| it == text) => {}
            _ => report.existing_extra(&format!("library {name}, which differs from the backup's")),
        },
        None => report.lose_library(&what, &error),
    }
    Ok(())
}

/// The result of `FUNCTION LIST`.
enum Listed {
    All(CodeByName),
    TooLargeOrMalformed,
    Refused(String),
    /// The server lacks the command, or has renamed it.
    UnknownCommand(String),
}

/// Lists a server's libraries.
fn list(link: &mut Link<impl Dialer>, filter: &[&[u8]]) -> Result<Listed, Error> {
    let words = [&[&b"FUNCTION"[..], b"LIST", b"WITHCODE"], filter].concat();
    let reply = link.retry(|connection| connection.call(&words))?;
    let lacks_functions = |error: &str| {
        ErrorReply::parse(error) == ErrorReply::UnknownCommand || error.starts_with("ERR unknown subcommand")
    };
    let read = |library: &Value| match (library.field("library_name"), library.field("library_code")) {
        (Some(Value::Text(name)), Some(Value::Text(text))) => Some((name.clone(), text.clone())),
        _ => None,
    };
    Ok(match &reply {
        Value::List(all) => {
            all.iter().map(read).collect::<Option<_>>().map_or(Listed::TooLargeOrMalformed, Listed::All)
        }
        Value::LongReply => Listed::TooLargeOrMalformed,
        Value::Error(error) if lacks_functions(error) => Listed::UnknownCommand(error.clone()),
        _ => Listed::Refused(reply.problem()),
    })
}
