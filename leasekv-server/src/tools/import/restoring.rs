//! Restores a [backup](crate::server::backup), which is a file of Redis requests, into a cluster (the *target*).
//!
//! The file is read twice. The first pass verifies all of it, so that a damaged backup writes nothing. The second pass
//! sends its requests to the [`Writer`]. Clients may write meanwhile, so the keys are restored through [`staging`],
//! which builds each value in a temporary key and renames it.
//!
//! Besides keys, a backup has [`extras`]: scripts, function libraries and the setting for keyspace notifications. They
//! belong to no database, so they are restored only if neither `--database` nor `--match` is given. A library or a
//! setting that the target has is never replaced.

use std::fs::File;
use std::io::{self, BufReader, Seek};

use super::error::Error;
use super::open_value::OpenValue;
use super::ownership::Fingerprint;
use super::report::{Report, counted};
use super::selection::{Existing, NOTHING_SELECTED, Selection, name_misses};
use super::target::Destination;
use super::writer::{FieldExpiry, Writer};
use super::{extras, libraries, staging};
use crate::redis::database::DATABASES;
use crate::redis::glob;
use crate::server::backup::reading::{Flaw, Reader};
use crate::server::backup::seal::number;

/// The most passes over a backup in one run. A further pass repeats the values whose replies were lost.
const MAX_PASSES: usize = 5;
/// How a restore without `--existing keep` ends if it has kept keys, libraries or the setting.
const KEPT_ADVICE: &str = "\
The backup's copy of what is named as `kept` is not restored, because a client has written that. Even an idle worker's \
empty stream counts, or a counter that has begun again. All else is restored. Run the command with one of these \
instead of its options for keys, with a --match for each such key:
  to replace it, and lose what clients have written:  --database N --match KEY --existing replace
  to merge it, from a copy in the empty database M:   --database N --match KEY --into M
KEY is a pattern, so escape any of *?[\\ in a name with a backslash. To replace a library, send FUNCTION DELETE NAME, and \
add --existing keep. See backup.md in the manual";

/// An open backup. It is a regular file, so it can be read twice.
#[derive(Debug)]
pub(crate) struct BackupFile {
    file: File,
    shown: String,
}

impl BackupFile {
    /// Opens a file; `-` is the standard input. A pipe is first copied to a temporary file, which has no name.
    ///
    /// # Errors
    ///
    /// An error message, if the file cannot be opened or copied.
    pub(crate) fn open(path: &str) -> Result<BackupFile, String> {
        let shown = if path == "-" { "the standard input" } else { path }.to_owned();
        Ok(BackupFile { file: open(path).map_err(|error| format!("{shown}: {error}"))?, shown })
    }
}

/// Checks and restores a backup. Returns a summary.
pub(super) fn restore(file: BackupFile, selection: &Selection, destination: &Destination) -> Result<String, Error> {
    let report = Report::new();
    let backup = Backup::check(file, selection, &report)?;
    let mut writer = Writer::begin(destination, backup.name(), selection, true, &report)?;
    let restored = backup.restore(&mut writer, &report).and_then(|summary| {
        report.verdict()?;
        writer.finish().map(|()| summary)
    });
    let summary = restored.map_err(|error: Error| error.unfinished(selection))?;
    // The marker is gone by now, so that the commands in the advice are accepted.
    let has_kept = writer.staging().has_kept_keys() || report.has_existing_extra();
    let advice = if has_kept && selection.existing != Some(Existing::Keep) { KEPT_ADVICE } else { "" };
    match backup.misses + advice {
        problems if problems.is_empty() => Ok(summary),
        problems => Err(format!("{summary}{problems}").into()),
    }
}

/// A backup that was checked.
struct Backup<'a> {
    file: File,
    /// The file's name in messages.
    shown: String,
    contents: Contents,
    selection: &'a Selection,
    /// The number of its keys that are selected.
    selected: u64,
    /// The result of [`name_misses`].
    misses: String,
}

/// The result of reading a whole backup. Comparing the results of both passes detects a file that has changed.
#[derive(PartialEq, Eq)]
struct Contents {
    keys: u64,
    checksum: String,
    /// Whether the file ends with a key count and a checksum. The backups of 0.1.0 do not.
    is_sealed: bool,
}

/// A request of a backup, other than `SELECT`.
struct Request<'a> {
    database: usize,
    key: &'a [u8],
    words: &'a [&'a [u8]],
}

impl Request<'_> {
    /// Whether it is the first request for its key.
    fn is_first(&self) -> bool {
        matches!(self.words[0], b"SET" | b"DEL")
    }

    /// Whether the request belongs to a key that is restored. The marker and the temporary keys of an import are not,
    /// which a backup contains if it was made during that import.
    fn is_selected(&self, selection: &Selection) -> bool {
        let is_wanted = selection.database.is_none_or(|only| only == self.database) && selection.matches(self.key);
        is_wanted && !extras::is_extra(self.words) && !staging::is_internal(self.key)
    }

    fn write(self, writer: &mut Writer) -> Result<(), Error> {
        let Request { database, key, words } = self;
        // The target may have a lower `--max-request` than the server that made the backup, so long requests are split.
        match *words {
            [command @ (b"SET" | b"APPEND"), _, text] => writer.add_string(database, [command, key], text),
            [command @ (b"RPUSH" | b"SADD"), _, ref rest @ ..] => writer.add(database, [command, key], rest, 1),
            [command @ (b"HSET" | b"ZADD"), _, ref rest @ ..] => writer.add(database, [command, key], rest, 2),
            [b"PEXPIREAT", _, time] => writer.add_expiry(database, key, time),
            [b"HPEXPIREAT", _, time, _, _, ref names @ ..] => {
                writer.expire_fields(database, key, names, FieldExpiry::Unix(time))
            }
            // This claim is for servers without `XNACK`. Here it could only leave a consumer that the group never had.
            [b"XCLAIM", .., b"TIME", b"0"] => Ok(()),
            _ => writer.write(database, key, words),
        }
    }
}

impl<'a> Backup<'a> {
    /// Reads and verifies the whole file, counts the selected keys, and reports what will be left out.
    fn check(
        BackupFile { file, shown }: BackupFile,
        selection: &'a Selection,
        report: &Report,
    ) -> Result<Backup<'a>, Error> {
        report.begin("checked", None);
        let (mut selected, mut left_out, mut has_extras) = (0, [0; DATABASES], false);
        let (mut last, mut is_scattered) = (None, false);
        // The patterns that have selected no key so far, and those that are the name of a key which they leave out.
        let (mut unused, mut literal) = (selection.patterns.clone(), Vec::new());
        let contents = read(&file, &shown, report, |request| {
            if extras::is_extra(request.words) {
                has_extras = true;
            } else {
                // Staging builds one key at a time, so all requests for a key must be consecutive.
                let key = Some(Fingerprint::of(request.database, request.key));
                is_scattered |= std::mem::replace(&mut last, key) != key && !request.is_first();
            }
            if request.is_first() && request.is_selected(selection) {
                selected += 1;
                unused.retain(|pattern| !glob::matches(pattern.as_bytes(), request.key));
            } else if let Some(keys) = left_out.get_mut(request.database).filter(|_| request.is_first()) {
                *keys += 1;
                let is_named = |pattern: &&String| pattern.as_bytes() == request.key && !selection.matches(request.key);
                literal.extend(selection.patterns.iter().find(is_named).cloned());
            }
            Ok(())
        });
        let contents = contents.map_err(|error| format!("{}. Nothing was imported", error.problem))?;
        report.end();
        if is_scattered {
            let flaw = Flaw::Foreign("the requests for a key do not follow each other, beginning with SET or DEL");
            return Err(format!("{shown}: {flaw}. Nothing was imported. Send such a file with redis-cli --pipe").into());
        }
        if !contents.is_sealed {
            report.print_line(&format!("warning: {shown}: {}", Flaw::Unsealed { keys: contents.keys }));
        }
        for (database, keys) in left_out.into_iter().enumerate().filter(|(_, keys)| *keys > 0) {
            report.print_line(&format!("left out: {} of database {database}", counted(keys, "key")));
        }
        if has_extras && !selection.has_no_database_or_match() {
            report.print_line("left out: the backup's scripts and settings, and any libraries");
        }
        let misses = name_misses([unused, literal].concat());
        if selected == 0 && !selection.has_no_database_or_match() {
            return Err(format!("{misses}{NOTHING_SELECTED}").into());
        }
        Ok(Backup { file, shown, contents, selection, selected, misses })
    }

    /// Identifies the backup and the options. The target stores this text during the restore, and an interrupted
    /// restore can be continued only with the same text.
    fn name(&self) -> String {
        let database = self.selection.database.map_or(String::new(), |number| format!("database {number} of "));
        self.selection.import_identity(format!(
            "{database}the backup whose SHA-256 begins with {}",
            &self.contents.checksum[..16]
        ))
    }

    /// Writes the selected keys that no earlier run has restored, and returns a summary.
    fn restore(&self, writer: &mut Writer, report: &Report) -> Result<String, Error> {
        for _ in 0..MAX_PASSES {
            self.write_pending_keys(writer, report)?;
            if std::mem::take(&mut writer.staging().needs_another_pass) {
                continue;
            }
            match (writer.staging().unknown(self.selected), self.selection.existing) {
                (0, _) | (_, Some(Existing::Replace)) => {}
                (_, None) => writer.name_kept_keys()?,
                (keys, Some(Existing::Keep)) => report.print_line(&format!(
                    "warning: because of an interruption, {} may have been kept without being named here",
                    counted(keys, "key")
                )),
            }
            return Ok(writer.staging().summary(self.selected));
        }
        Err("the connection to the target keeps breaking while large values are being written".into())
    }

    /// Makes one pass over the backup. It skips the keys that an earlier pass or run has restored.
    fn write_pending_keys(&self, writer: &mut Writer, report: &Report) -> Result<(), Error> {
        report.begin("copied", Some(self.selected));
        let (mut number, mut is_pending) = (0, true);
        let contents = read(&self.file, &self.shown, &Report::new(), |mut request| {
            if !request.is_selected(self.selection) {
                return self.restore_extra(request.words, writer, report);
            }
            request.database = self.selection.into.unwrap_or(request.database);
            if request.is_first() {
                number += 1;
                report.advance(1, 0);
                let Request { database, key, .. } = request;
                is_pending = writer.staging().is_pending(number, Fingerprint::of(database, key));
                if is_pending {
                    writer.begin_value(OpenValue::new(database, key, number, self.contents.is_sealed))?;
                }
            }
            if is_pending { request.write(writer) } else { Ok(()) }
        })?;
        if contents != self.contents {
            return Err(format!("{}: it has changed during the import", self.shown).into());
        }
        writer.end_value()?;
        writer.end_staging(self.selection.scope());
        writer.drain()?;
        report.end();
        Ok(())
    }

    /// Sends a request if it is one of the [`extras`], and the options include it.
    fn restore_extra(&self, words: &[&[u8]], writer: &mut Writer, report: &Report) -> Result<(), Error> {
        match *words {
            _ if !extras::is_extra(words) || !self.selection.has_no_database_or_match() => Ok(()),
            [b"FUNCTION", .., text] => libraries::load_if_missing(text, writer, report),
            [b"CONFIG", .., letters] => extras::add_setting(letters, true, writer, report),
            _ => extras::restore(writer, words),
        }
    }
}

fn open(path: &str) -> io::Result<File> {
    let mut file = match path {
        "-" => File::from(std::os::fd::AsFd::as_fd(&io::stdin()).try_clone_to_owned()?),
        _ => File::open(path)?,
    };
    match file.metadata()?.file_type() {
        kind if kind.is_file() => return Ok(file),
        kind if kind.is_dir() => {
            let advice = "Name a backup's file. For the files of a Redis, let a Redis load them, and import from that \
                          server: see migrating.md in the manual";
            return Err(io::Error::other(format!("is a directory. {advice}")));
        }
        _ => {}
    }
    let failure = |error: io::Error| {
        let shown = tempfile::env::temp_dir().display().to_string();
        io::Error::other(format!("cannot copy it to {shown}: {error}. Name a directory with enough room in TMPDIR"))
    };
    let mut copy = tempfile::tempfile().map_err(failure)?;
    io::copy(&mut file, &mut copy).map_err(failure)?;
    Ok(copy)
}

/// Reads a backup from its beginning, and passes its requests to `take`.
fn read(
    mut file: &File,
    shown: &str,
    report: &Report,
    mut take: impl FnMut(Request) -> Result<(), Error>,
) -> Result<Contents, Error> {
    file.rewind().map_err(|error| format!("{shown}: {error}"))?;
    let mut reader = Reader::new(BufReader::with_capacity(1 << 16, file));
    let (mut database, mut keys, mut is_foreign) = (0, 0, false);
    let is_sealed = loop {
        let words = match reader.next_request() {
            Ok(Some(words)) => words,
            Ok(None) => break true,
            Err(Flaw::Unsealed { .. }) => break false,
            Err(flaw) => return Err(format!("{shown}: {flaw}").into()),
        };
        let words: Vec<&[u8]> = words.iter().map(Vec::as_slice).collect();
        let key = match words[..] {
            [b"SELECT", digits] if number(digits).is_some() => {
                database = number(digits).unwrap_or(database);
                continue;
            }
            [b"SET", key, _] | [b"DEL", key] => {
                keys += 1;
                report.advance(1, 0);
                key
            }
            [b"APPEND" | b"PEXPIREAT", key, _]
            | [b"RPUSH" | b"SADD" | b"XSETID", key, _, ..]
            | [b"HSET" | b"ZADD" | b"XTRIM", key, _, _, ..]
            | [b"XADD" | b"XCLAIM" | b"XNACK", key, _, _, _, ..]
            | [b"XGROUP", b"CREATE" | b"SETID" | b"CREATECONSUMER", key, _, _, ..] => key,
            [b"HPEXPIREAT", key, _, b"FIELDS", count, ref names @ ..] if number(count) == Some(names.len()) => key,
            _ if extras::is_extra(&words) => b"",
            // Keep reading: if the checksum shows that the file was modified, that is the more useful error.
            _ => {
                is_foreign = true;
                continue;
            }
        };
        take(Request { database, key, words: &words })?;
    };
    if is_foreign {
        return Err(format!("{shown}: {}", Flaw::Foreign("it has a request that no backup has. If it is an append-only file, let a Redis load it, and import from that \
             server: see migrating.md in the manual")).into());
    }
    Ok(Contents { keys, checksum: reader.checksum(), is_sealed })
}
