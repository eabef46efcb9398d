//! Creates and removes the directories in which replicas store data that must survive a restart. The contents are
//! opaque to this module.
//!
//! Each replica gets its directory's path in an environment variable. By default, the directories are removed after the
//! run. If the simulator is killed, a separate watchdog process removes them.

use std::fs::{self, DirBuilder};
use std::io::{self, ErrorKind};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use super::strays::ProcessTag;
use leasekv::id::Id;

/// The directories of a run's replicas.
#[derive(Debug)]
pub(crate) struct Directories {
    /// The directory that contains the directories of all replicas.
    parent: PathBuf,
    are_kept: bool,
}

impl Directories {
    /// Creates a temporary directory for one run. It will hold one subdirectory per replica.
    ///
    /// # Errors
    ///
    /// If the directory cannot be created. The error names it.
    pub(crate) fn temporary(simulator: &ProcessTag, run: &ProcessTag) -> io::Result<Directories> {
        let outer = temporary_root(simulator);
        match create_private(&outer) {
            // `AlreadyExists` is fine: all runs of this simulator share the directory.
            Err(error) if error.kind() != ErrorKind::AlreadyExists => return Err(error),
            _ => {}
        }
        Directories::new(outer.join(run.to_string()), false)
    }

    /// Creates `parent`, which will hold the replicas' directories and is kept after the run.
    ///
    /// # Errors
    ///
    /// If `parent` cannot be created or already exists. An existing directory may hold old data, which the replicas
    /// would mistake for their own.
    pub(crate) fn kept(parent: &Path) -> io::Result<Directories> {
        if let Some(outer) = parent.parent() {
            fs::create_dir_all(outer).map_err(|error| error_with_path(outer, &error))?;
        }
        let parent = std::path::absolute(parent)?;
        Directories::new(parent, true).map_err(|error| match error.kind() {
            ErrorKind::AlreadyExists => {
                let text =
                    format!("{error}: expected a new directory, because replicas would load the old state in it");
                io::Error::new(error.kind(), text)
            }
            _ => error,
        })
    }

    fn new(parent: PathBuf, are_kept: bool) -> io::Result<Directories> {
        create_private(&parent)?;
        Ok(Directories { parent, are_kept })
    }

    /// The directory that contains the directories of all replicas.
    pub(crate) fn path(&self) -> &Path {
        &self.parent
    }

    /// Returns the path of a replica's directory.
    pub(crate) fn of(&self, replica: Id) -> PathBuf {
        self.parent.join(replica.to_string())
    }

    /// Gives a replica an empty directory. Its old directory, if any, is deleted first.
    ///
    /// # Errors
    ///
    /// If the file system reports an error. The error names the directory.
    pub(crate) fn create_empty(&self, replica: Id) -> io::Result<PathBuf> {
        let path = self.of(replica);
        match fs::remove_dir_all(&path) {
            Err(error) if error.kind() != ErrorKind::NotFound => {
                return Err(error_with_path(&path, &error));
            }
            _ => {}
        }
        create_private(&path)?;
        Ok(path)
    }
}

impl Drop for Directories {
    fn drop(&mut self) {
        if !self.are_kept {
            // Ignore an error: the simulator's cleanup process (the watchdog) also removes the directory.
            let _ = fs::remove_dir_all(&self.parent);
        }
    }
}

/// Returns the parent of all temporary directories of the simulator process identified by `simulator`.
pub(crate) fn temporary_root(simulator: &ProcessTag) -> PathBuf {
    std::env::temp_dir().join(format!("leasekv-{simulator}"))
}

/// Creates a directory that only its owner can enter.
fn create_private(path: &Path) -> io::Result<()> {
    let made = DirBuilder::new().mode(0o700).create(path);
    made.map_err(|error| error_with_path(path, &error))
}

fn error_with_path(path: &Path, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn temporary_directories_are_gone_with_their_run_and_others_stay() {
        let simulator = ProcessTag::new();
        let runs = [0, 1].map(|run| Directories::temporary(&simulator, &simulator.for_run(run)));
        let [first, second] = runs.map(|made| made.expect("a directory"));
        let path = first.create_empty(Id(3)).expect("a directory");
        assert!(path.starts_with(temporary_root(&simulator)));
        fs::write(path.join("log"), "x").expect("a file");
        assert_eq!(first.create_empty(Id(3)).expect("it is emptied"), path);
        assert!(path.is_dir() && !path.join("log").exists());
        drop(first);
        assert!(!path.exists() && temporary_root(&simulator).exists());
        drop(second);
        fs::remove_dir(temporary_root(&simulator)).expect("nothing is left in it");

        let outer = tempfile::tempdir().expect("a directory");
        let parent = outer.path().join("a/b");
        let kept = Directories::kept(&parent).expect("a new one");
        let path = kept.create_empty(Id(0)).expect("a directory");
        drop(kept);
        assert!(path.is_dir());
        let refused = Directories::kept(&parent).expect_err("it is another run's");
        assert!(refused.to_string().contains("a/b"), "{refused}");
    }
}
