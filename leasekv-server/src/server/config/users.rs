//! Reads `--users-file`.

use std::path::{Path, PathBuf};

use super::fatal::Fatal;
use super::files::{FileId, Source};
use super::options::GivenOptions;
use super::password::read_text;
use super::values::read_path;
use crate::redis::rights::Users;

/// The users of `--users-file`, as they were last read.
#[derive(Debug)]
pub struct UsersFile {
    pub(crate) path: PathBuf,
    pub(crate) users: Users,
    pub(crate) warnings: Vec<String>,
    /// The file's ID, if it ended with a newline.
    pub(crate) terminated_file: Option<FileId>,
}

impl UsersFile {
    /// Removes `--users-file` from `given`, and reads that file. Returns `None` if the option was not given.
    ///
    /// # Errors
    ///
    /// If the file cannot be read, or has a rule that is not understood.
    pub fn take(given: &mut GivenOptions) -> Result<Option<UsersFile>, Fatal> {
        let path = given.take("users-file", "the path of a file", read_path)?;
        path.map(|path| UsersFile::read(Source::Disk, &path)).transpose()
    }

    pub(crate) fn read(source: Source<'_>, path: &Path) -> Result<UsersFile, Fatal> {
        let id = FileId::of(path);
        let (origin, text) = read_text(source, "--users-file", path)?;
        let with_origin = |text| format!("{origin}: {text}");
        let (users, warnings) = Users::parse(&text).map_err(with_origin)?;
        let warnings = warnings.into_iter().map(with_origin).collect();
        Ok(UsersFile { path: path.to_owned(), users, warnings, terminated_file: id.filter(|_| text.ends_with('\n')) })
    }
}
