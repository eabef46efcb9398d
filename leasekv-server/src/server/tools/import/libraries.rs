//! Copies function libraries (`FUNCTION LOAD`) from the *source* Redis to the *target* cluster, and compares them. A
//! library belongs to no database, so libraries are copied only if neither `--database` nor `--match` is given.
//!
//! An interrupted import can be continued by another *run* of the command. That run must distinguish the copied
//! libraries from those that the target already had. So the *fingerprint* (a hash) of each library's code is stored in
//! the [marker](super::writer), the key in the target that records an unfinished import. A library is not loaded in the
//! same transaction as its fingerprint, so the fingerprint is stored first.

use std::collections::BTreeMap;

use super::connection::Value;
use super::error::Error;
use super::extras;
use super::link::{Dialer, Link};
use super::ownership::{self, Fingerprint};
use super::report::{KEPT_LIBRARIES, Report};
use super::source::Source;
use super::writer::Writer;
use crate::server::tools::remote::ErrorReply;

const ONLY_KEYS: &str = "To import only the keys, empty the target, and add --match '*'";

/// The code of each library, by name.
type Texts = BTreeMap<Vec<u8>, Vec<u8>>;

/// The libraries that the import has copied. The target's other libraries are not deleted.
#[derive(Default)]
pub(super) struct Libraries {
    copied: Texts,
    /// Whether the copies made by earlier runs were already added to `copied`.
    knows_earlier_runs: bool,
    /// Whether, at the last check, the source had or may have had libraries that are not copied.
    pub are_left_out: bool,
}

impl Libraries {
    /// Gives the target the source's libraries, and deletes the copies of those that the source no longer has. Copies
    /// from earlier runs stay if the source may have lost data since those runs, for example in a restart.
    pub(super) fn copy(&mut self, source: &mut Source, writer: &mut Writer, report: &Report) -> Result<(), Error> {
        let wanted = self.wanted(source, report)?;
        if writer.is_continuing() && !self.are_left_out && !std::mem::replace(&mut self.knows_earlier_runs, true) {
            self.copied = copies_of_earlier_runs(writer)?;
            if source.eviction.doubt.is_some() {
                let surplus = self.copied.extract_if(.., |name, _| !wanted.contains_key(name));
                surplus.for_each(|(name, _)| report.kept_library(&name));
            }
        }
        if wanted != self.copied {
            writer.claim(wanted.values().map(|text| Fingerprint::of_library(text)))?;
        }
        // Delete all outdated libraries before loading any, because a function may have moved to another library, and
        // function names must be unique.
        for (name, _) in self.copied.iter().filter(|(name, text)| wanted.get(*name) != Some(text)) {
            writer.settled_target()?.retry(|connection| connection.call(&[b"FUNCTION", b"DELETE", name]))?;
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

    /// Compares both sides. Returns the name of a library that differs.
    pub(super) fn compare(
        &mut self,
        source: &mut Source,
        writer: &mut Writer,
        report: &Report,
    ) -> Result<Option<String>, Error> {
        let wanted = self.wanted(source, report)?;
        if wanted.is_empty() && self.copied.is_empty() {
            return Ok(None);
        }
        let Listed::All(present) = list(writer.settled_target()?, &[])? else {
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
    fn wanted(&mut self, source: &mut Source, report: &Report) -> Result<Texts, Error> {
        let is_selected = source.selection().is_default();
        let count = source
            .link
            .ask_one(0, &[b"INFO", b"memory"])?
            .info("number_of_libraries")
            .and_then(|it| it.parse::<u64>().ok());
        self.are_left_out = false;
        let explanation = match list(&mut source.link, &[])? {
            Listed::Refused(_) | Listed::Unknown(_) if count == Some(0) => return Ok(Texts::new()),
            Listed::Unknown(_) if count.is_none() => return Ok(Texts::new()),
            Listed::All(all) if is_selected || all.is_empty() => return Ok(all),
            Listed::TooLarge if is_selected => {
                return Err(format!("the source's libraries are too large. {ONLY_KEYS}").into());
            }
            Listed::All(_) | Listed::TooLarge => "left out: the source's libraries of functions".to_owned(),
            Listed::Refused(problem) | Listed::Unknown(problem) if !self.copied.is_empty() => {
                return Err(format!("the source no longer lists its libraries: {problem}").into());
            }
            Listed::Refused(problem) | Listed::Unknown(problem) => {
                format!("libraries of functions are not copied, because FUNCTION LIST fails: {problem}")
            }
        };
        self.are_left_out = true;
        report.say_once("libraries", || explanation);
        Ok(Texts::new())
    }
}

/// Returns the target's libraries whose fingerprints are in the marker.
fn copies_of_earlier_runs(writer: &mut Writer) -> Result<Texts, Error> {
    let target = writer.settled_target()?;
    let Listed::All(mut present) = list(target, &[])? else {
        return Ok(Texts::new());
    };
    let foreign =
        ownership::foreign(target, present.values().map(|text| Fingerprint::of_library(text)).collect(), None)?;
    present.retain(|_, text| !foreign.contains(&Fingerprint::of_library(text)));
    Ok(present)
}

/// Loads a backup's library, unless the target has one with that name. If the target refuses the library, this only
/// prints a warning, so that the keys are still restored.
pub(super) fn load_if_missing(text: &[u8], writer: &mut Writer, report: &Report) -> Result<(), Error> {
    let (words, what) = ([b"FUNCTION", &b"LOAD"[..], text], extras::describe_library(text));
    let reply = match writer.fits(&words) {
        true => writer.settled_target()?.retry(|connection| connection.call(&words))?,
        false => Value::Error("it exceeds --max-request".to_owned()),
    };
    let Value::Error(error) = reply else {
        report.print_line(&format!("restored {what}"));
        return Ok(());
    };
    match error.strip_prefix("ERR Library '").and_then(|rest| rest.strip_suffix("' already exists")) {
        Some(name) => match list(writer.settled_target()?, &[b"LIBRARYNAME", name.as_bytes()])? {
            Listed::All(present) if present.values().any(|it| it == text) => {}
            _ => report.print_line(&format!("kept: the target's library {name}, which differs from the backup's")),
        },
        None => report.print_line(&format!("warning: {what} is left out, because the target refuses it: {error}")),
    }
    Ok(())
}

/// The result of `FUNCTION LIST`.
enum Listed {
    All(Texts),
    TooLarge,
    Refused(String),
    /// The server lacks the command, or has renamed it.
    Unknown(String),
}

/// Lists a server's libraries.
fn list(link: &mut Link<impl Dialer>, filter: &[&[u8]]) -> Result<Listed, Error> {
    let words = [&[&b"FUNCTION"[..], b"LIST", b"WITHCODE"], filter].concat();
    let reply = link.retry(|connection| connection.call(&words))?;
    let lacks_functions = |error: &str| {
        ErrorReply::parse(error) == ErrorReply::UnknownCommand
            || error.starts_with("ERR unknown subcommand")
            || error.contains("needs an upgrade of all members")
    };
    let read = |library: &Value| match (library.field("library_name"), library.field("library_code")) {
        (Some(Value::Text(name)), Some(Value::Text(text))) => Some((name.clone(), text.clone())),
        _ => None,
    };
    Ok(match &reply {
        Value::List(all) => all.iter().map(read).collect::<Option<_>>().map_or(Listed::TooLarge, Listed::All),
        Value::LongReply => Listed::TooLarge,
        Value::Error(error) if lacks_functions(error) => Listed::Unknown(error.clone()),
        _ => Listed::Refused(reply.problem()),
    })
}
