//! Restores what a backup has besides keys: loaded scripts, function libraries, and the setting
//! `notify-keyspace-events`. An import from a running server copies that setting too.

use super::connection::Value;
use super::error::Error;
use super::report::{MAX_SHOWN_BYTES, Report};
use super::writer::Writer;
use crate::redis::keyspace::events::{SETTING_NAME, Setting};

/// Whether a backup's request restores a script, a library or the setting for notifications.
pub(super) fn is_extra(words: &[&[u8]]) -> bool {
    match *words {
        [b"SCRIPT", b"LOAD", _] | [b"FUNCTION", b"LOAD", b"REPLACE", _] => true,
        [b"CONFIG", b"SET", name, _] => name == SETTING_NAME.as_bytes(),
        _ => false,
    }
}

pub(super) fn describe_library(text: &[u8]) -> String {
    let first_line = text.iter().take(MAX_SHOWN_BYTES).take_while(|byte| **byte != b'\n').count();
    format!("the library \"{}\"", text[..first_line].escape_ascii())
}

/// Adds the `letters` that this release knows to the target's setting for notifications. With `keeps_own`, a target
/// that has a setting keeps it, and that is reported if it lacks any of the letters.
pub(super) fn add_setting(letters: &[u8], keeps_own: bool, writer: &mut Writer, report: &Report) -> Result<(), Error> {
    let reply = writer.target_after_batch()?.ask_one(0, &[b"CONFIG", b"GET", SETTING_NAME.as_bytes()])?;
    let own = reply.field(SETTING_NAME).map_or(&[][..], Value::bytes);
    let known = Vec::from_iter(letters.iter().chain(own).copied().filter(|letter| Setting::parse(&[*letter]).is_ok()));
    let Some(both) = Setting::parse(&known).ok().filter(|both| Some(*both) != Setting::parse(own).ok()) else {
        return Ok(());
    };
    if keeps_own && !own.is_empty() {
        let own = own.escape_ascii();
        report.existing_extra(&format!("setting {own}. To add the backup's, send CONFIG SET {SETTING_NAME} '{both}'"));
        return Ok(());
    }
    report.print_line(&format!("setting the target's {SETTING_NAME} to {both}"));
    restore(writer, &[b"CONFIG", b"SET", SETTING_NAME.as_bytes(), both.to_string().as_bytes()])
}

/// Sends a request for which [`is_extra`] holds, after all earlier writes. The request is idempotent, so it is simply
/// retried, without the [`Writer`]'s protection against duplicates.
pub(super) fn restore(writer: &mut Writer, words: &[&[u8]]) -> Result<(), Error> {
    writer.drain()?;
    let what = match *words {
        [b"SCRIPT", _, text] => format!("a script of {} bytes", text.len()),
        [b"FUNCTION", .., text] => describe_library(text),
        _ => format!("the setting {SETTING_NAME}"),
    };
    if !writer.fits(words) {
        return Err(format!("{what} exceeds the target's --max-request").into());
    }
    let reply = writer.target_after_batch()?.retry(|connection| {
        let reply = connection.call(words)?;
        // A deposed leader accepts `SCRIPT LOAD`, but keeps the script only locally. So `DBSIZE` follows: a deposed
        // leader redirects it, and both requests are then repeated at the new leader.
        connection.call(&[b"DBSIZE"]).map(|_| reply)
    })?;
    match reply {
        Value::Error(error) => Err(format!("the target refuses {what}: {error}").into()),
        _ => Ok(()),
    }
}
