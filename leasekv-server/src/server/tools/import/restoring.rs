//! Restores a backup. The file is read twice: nothing is written before all of it is checked.

use std::fs::File;
use std::io::{self, BufReader, Seek};
use std::path::PathBuf;

use super::extras;
use super::ownership::{Fingerprint, Listing};
use super::report::Report;
use super::writer::Writer;
use crate::server::backup::reading::{Flaw, Reader};
use crate::server::backup::seal::number;

/// Where a pipe is copied to if the usual directory for temporary files is not writable, as in many containers.
const OTHER_DIRECTORIES: [&str; 2] = ["/var/tmp", "/dev/shm"];

/// A file that can be read twice.
#[derive(Debug)]
pub struct BackupFile {
    file: File,
    shown: String,
}

impl BackupFile {
    /// Opens a file; `-` is the standard input. A pipe is first copied to a temporary file, which has no name.
    ///
    /// # Errors
    ///
    /// An error message, if the file cannot be opened or copied.
    pub fn open(path: &str) -> Result<BackupFile, String> {
        let shown = if path == "-" { "the standard input" } else { path }.to_owned();
        Ok(BackupFile { file: open(path).map_err(|error| format!("{shown}: {error}"))?, shown })
    }
}

/// A backup that was checked.
pub(super) struct Backup {
    file: File,
    /// The file's name in messages.
    shown: String,
    contents: Contents,
}

#[derive(PartialEq, Eq)]
struct Contents {
    keys: u64,
    checksum: String,
    is_sealed: bool,
}

/// What has become of a backup's keys.
pub(super) struct Restored {
    pub keys: u64,
    /// The number of further keys, whose lifetimes were over.
    pub expired: u64,
}

/// A request of a backup, other than `SELECT`.
struct Request<'a> {
    database: usize,
    key: &'a [u8],
    words: &'a [&'a [u8]],
}

impl Request<'_> {
    /// The Unix time at which it lets its key expire, in milliseconds.
    fn end_ms(&self) -> Option<i64> {
        let [b"PEXPIREAT", _, time] = *self.words else { return None };
        str::from_utf8(time).ok()?.parse().ok()
    }

    fn write(self, writer: &mut Writer) -> Result<(), String> {
        let Request { database, key, words } = self;
        // The target may accept only shorter requests than the server that has made the backup.
        match *words {
            [command @ (b"SET" | b"APPEND"), _, text] => writer.add_text(database, [command, key], text),
            [command @ (b"RPUSH" | b"SADD"), _, ref rest @ ..] => writer.add(database, [command, key], rest, 1),
            [command @ (b"HSET" | b"ZADD"), _, ref rest @ ..] => writer.add(database, [command, key], rest, 2),
            _ if extras::is_extra(words) => extras::restore(writer, words),
            _ => writer.write(database, key, words),
        }
    }
}

impl Backup {
    pub(super) fn check(BackupFile { file, shown }: BackupFile, report: &Report) -> Result<Backup, String> {
        report.begin("checked", None);
        let contents = read(&file, &shown, report, |_| Ok(()));
        let contents = contents.map_err(|problem| format!("{problem}. Nothing was imported"))?;
        report.end();
        if !contents.is_sealed {
            report.say(&format!("warning: {shown}: {}", Flaw::Unsealed { keys: contents.keys }));
        }
        Ok(Backup { file, shown, contents })
    }

    /// Identifies the backup when an import is continued.
    pub(super) fn name(&self) -> String {
        format!("the backup whose SHA-256 begins with {}", &self.contents.checksum[..16])
    }

    /// Writes all keys. The first request for each key replaces it, so this can be repeated.
    pub(super) fn restore(&self, writer: &mut Writer, report: &Report) -> Result<Restored, String> {
        report.begin("copied", Some(self.contents.keys));
        let mut expired = 0;
        let contents = read(&self.file, &self.shown, report, |request| {
            writer.advance();
            expired += u64::from(request.end_ms().is_some_and(|end_ms| end_ms <= writer.target_ms()));
            request.write(writer)
        })?;
        if contents != self.contents {
            return Err(format!("{}: it has changed during the import", self.shown));
        }
        writer.drain()?;
        report.end();
        Ok(Restored { keys: contents.keys.saturating_sub(expired), expired })
    }
}

impl Listing for Backup {
    fn list(&self, position: u64, visit: &mut dyn FnMut(Fingerprint)) -> Result<(), String> {
        let mut count = 0;
        let listed = read(&self.file, &self.shown, &Report::new(), |request| {
            count += 1;
            if count <= position && !extras::is_extra(request.words) {
                visit(Fingerprint::of(request.database, request.key));
            }
            Ok(())
        });
        listed.map(drop)
    }
}

fn open(path: &str) -> io::Result<File> {
    let mut file = match path {
        "-" => File::from(std::os::fd::AsFd::as_fd(&io::stdin()).try_clone_to_owned()?),
        _ => File::open(path)?,
    };
    match file.metadata()?.file_type() {
        kind if kind.is_file() => return Ok(file),
        kind if kind.is_dir() => return Err(io::ErrorKind::IsADirectory.into()),
        _ => {}
    }
    let failure = |directory: PathBuf, error: io::Error| {
        let shown = directory.display();
        io::Error::other(format!("cannot copy it to {shown}: {error}. Name a directory with enough room in TMPDIR"))
    };
    let usual = std::env::temp_dir();
    let (mut copy, directory) = match tempfile::tempfile_in(&usual) {
        Ok(copy) => (copy, usual),
        Err(error) => {
            let other = OTHER_DIRECTORIES.iter().find_map(|it| Some((tempfile::tempfile_in(it).ok()?, it.into())));
            other.ok_or_else(|| failure(usual, error))?
        }
    };
    io::copy(&mut file, &mut copy).map_err(|error| failure(directory, error))?;
    Ok(copy)
}

/// Reads a backup from its beginning, and passes its requests to `take`.
fn read(
    mut file: &File,
    shown: &str,
    report: &Report,
    mut take: impl FnMut(Request) -> Result<(), String>,
) -> Result<Contents, String> {
    file.rewind().map_err(|error| format!("{shown}: {error}"))?;
    let mut reader = Reader::new(BufReader::with_capacity(1 << 16, file));
    let (mut database, mut keys, mut is_foreign) = (0, 0, false);
    let is_sealed = loop {
        let words = match reader.next_request() {
            Ok(Some(words)) => words,
            Ok(None) => break true,
            Err(Flaw::Unsealed { .. }) => break false,
            Err(flaw) => return Err(format!("{shown}: {flaw}")),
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
            | [b"XADD" | b"XCLAIM", key, _, _, _, ..]
            | [b"XGROUP", b"CREATE" | b"SETID" | b"CREATECONSUMER", key, _, _, ..] => key,
            _ if extras::is_extra(&words) => b"",
            // Read on, because the checksum may show that the file was changed.
            _ => {
                is_foreign = true;
                continue;
            }
        };
        take(Request { database, key, words: &words })?;
    };
    if is_foreign {
        return Err(format!("{shown}: {}", Flaw::Foreign("it has a request that no backup has")));
    }
    Ok(Contents { keys, checksum: reader.checksum(), is_sealed })
}
