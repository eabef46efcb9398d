//! Compares the config file with the one that the server was started with, after SIGHUP.
//!
//! Only `max-memory` takes effect without a restart. The other options are checked too, so that a mistake shows before
//! the next start fails, and the log names those that have changed. It never shows their values, which could be
//! misplaced secrets.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use log::{info, warn};

use crate::server::config::files::Source;
use crate::server::config::options::{GivenOptions, SERVER_OPTIONS};
use crate::server::config::safeguards::Safeguards;
use crate::server::config::settings::{Purpose, Settings};
use crate::server::process::machine::{self, MemoryLimits};
use crate::server::session::Shared;
use leasekv::text::printable;

const MAX_MEMORY: &str = "max-memory";

/// The file of `--config`, as it was at the start.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ConfigFile {
    pub(super) path: PathBuf,
    at_start: BTreeMap<&'static str, String>,
    /// The options on the command line, which take precedence.
    overridden: BTreeSet<&'static str>,
}

/// How a valid config file differs from the one at the start.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Changes {
    /// The new [`MaxMemory::given`](crate::server::process::max_memory::MaxMemory::given). The outer `None` means that
    /// the command line sets it.
    max_memory: Option<Option<usize>>,
    /// The changed options that only a restart applies.
    for_restart: Vec<&'static str>,
    /// The changed options that the command line overrides.
    overridden: Vec<&'static str>,
    warnings: Vec<String>,
}

impl ConfigFile {
    /// `bytes` are the contents that the server starts with, and `given` are all its options. Returns `None` for a file
    /// that cannot be read again, such as a pipe.
    pub(crate) fn new(path: &Path, bytes: &[u8], given: &GivenOptions) -> Option<ConfigFile> {
        let at_start = values(path, bytes).ok().filter(|_| path.is_file())?;
        let overridden = SERVER_OPTIONS.iter().map(|it| it.name).filter(|name| given.is_on_command_line(name));
        Some(ConfigFile { path: path.to_owned(), at_start, overridden: overridden.collect() })
    }

    /// Reads the file again.
    ///
    /// # Errors
    ///
    /// If it cannot be read, or has a mistake.
    pub(super) fn read(&self, source: Source<'_>) -> Result<Changes, String> {
        let bytes = source.read(&self.path).map_err(|error| format!("{}: {error}", self.name()))?;
        let mut given = parse(&self.path, &bytes)?;
        // The files that the options name are left out of the check. They may appear only with the restart, as with
        // systemd's `LoadCredential=`.
        for option in SERVER_OPTIONS.iter().filter(|it| it.value == "FILE" || self.overridden.contains(it.name)) {
            given.take(option.name, "", |_| Some(()))?;
        }
        let (warnings, safeguards) = (given.warnings(), Safeguards::take(&mut given)?);
        let settings = Settings::read(given, |_| None, Purpose::Client)?;
        let max_memory = settings.max_memory.or(safeguards.has_max_memory.then_some(0));

        let now = values(&self.path, &bytes)?;
        let changed = SERVER_OPTIONS.iter().map(|it| it.name).filter(|name| now.get(name) != self.at_start.get(name));
        let (overridden, mut for_restart): (Vec<_>, Vec<_>) = changed.partition(|name| self.overridden.contains(name));
        // This also catches an empty file, which would remove the limit.
        if for_restart.contains(&"data") && !now.contains_key("data") {
            return Err(format!("{}: data is missing", self.name()));
        }
        for_restart.retain(|name| *name != MAX_MEMORY);
        let max_memory = (!self.overridden.contains(MAX_MEMORY)).then_some(max_memory);
        Ok(Changes { max_memory, for_restart, overridden, warnings })
    }

    fn name(&self) -> String {
        printable(&self.path.to_string_lossy())
    }
}

fn parse(path: &Path, bytes: &[u8]) -> Result<GivenOptions, String> {
    let mut given = GivenOptions::default();
    given.parse_file(&path.to_string_lossy(), bytes)?;
    Ok(given)
}

/// The options in a config file, with their values as text.
fn values(path: &Path, bytes: &[u8]) -> Result<BTreeMap<&'static str, String>, String> {
    let mut given = parse(path, bytes)?;
    let mut value = |name| given.take(name, "", |text| Some(text.to_owned())).ok()?;
    Ok(SERVER_OPTIONS.iter().filter_map(|it| Some((it.name, value(it.name)?))).collect())
}

impl Changes {
    /// Sets `max-memory`, and logs all changes.
    pub(super) fn apply(self, shared: &mut Shared) {
        self.warnings.iter().for_each(|warning| warn!("{warning}"));
        let new = self.max_memory.filter(|given| *given != shared.max_memory.given);
        if let Some(given) = new {
            let limits = MemoryLimits::read();
            shared.set_max_memory(given, limits);
            let value = shared.settings.max_memory.map_or("unlimited".to_owned(), |bytes| format!("{bytes} bytes"));
            let origin = if given.is_none() { " (the default)" } else { "" };
            info!("SIGHUP: max-memory is now {value}{origin}; the keys take {}", shared.keyspace().used_memory());
            let has_peers = !shared.member().members().peers().is_empty();
            if let Some((limit, bytes)) = limits.least().zip(given).filter(|(_, bytes)| has_peers && *bytes > 0) {
                machine::low_limit_warning(limit, bytes).inspect(|warning| warn!("{warning}"));
            }
        }
        if !self.for_restart.is_empty() {
            warn!("SIGHUP: these changes in the config file need a restart: {}", self.for_restart.join(", "));
        }
        if !self.overridden.is_empty() {
            warn!(
                "SIGHUP: the command line overrides these changes in the config file: {}",
                self.overridden.join(", ")
            );
        }
        if new.is_none() && self.for_restart.is_empty() && self.overridden.is_empty() {
            info!("SIGHUP: the config file has no change to apply");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Starts with a command line and a file, and then reads the file with the contents `new`.
    fn changes(line: &str, old: &str, new: &str) -> Result<Changes, String> {
        let file = tempfile::NamedTempFile::new().expect("a file");
        let config = ConfigFile::new(file.path(), old.as_bytes(), &GivenOptions::of(line)).expect("it is regular");
        std::fs::write(&file, new).expect("a file");
        config.read(Source::Disk)
    }

    #[test]
    fn each_changed_option_is_applied_or_named() {
        let old = "max-memory = 1mb\nreads = lease\nmax-clients = 5";
        for (line, new, max_memory, for_restart, overridden) in [
            ("", "# note\nmax-clients=5\nreads = 'lease'\nmax-memory = 2mb", Some(Some(2 << 20)), "", ""),
            ("", "max-memory = 0\nreads = lease\nmax-clients = 6", Some(Some(0)), "max-clients", ""),
            ("", "max-clients = 5\ntls-key = /not/there/yet", Some(None), "tls-key reads", ""),
            ("--max-memory 3mb --reads quorum", "max-memory = x\nreads = lease", None, "max-clients", "max-memory"),
        ] {
            let found = changes(line, old, new).expect(new);
            assert_eq!(found.max_memory, max_memory, "{new}");
            assert_eq!([found.for_restart.join(" "), found.overridden.join(" ")], [for_restart, overridden], "{new}");
        }
    }

    #[test]
    fn a_mistake_in_any_option_refuses_the_file() {
        for (new, problem) in [
            ("max-memory = lots", ":1: max-memory lots: expected a number"),
            ("max-memory = 1gb\nmax-memory = 2gb", ":2: max-memory is given twice"),
            ("max-memory = 1gb\nreads = fast", ":2: reads fast: expected"),
            ("max-memory = 1gb\nlisten = here", ":2: listen here: expected"),
            ("maxmemory = 1gb", ":1: unknown option maxmemory"),
        ] {
            let found = changes("", "", new).expect_err(new);
            assert!(found.contains(problem), "{found}");
        }
        assert!(changes("", "data = /d", "").is_err() && changes("--data /e", "data = /d", "").is_ok());
    }

    #[test]
    fn only_a_regular_file_is_read_again() {
        assert_eq!(ConfigFile::new(Path::new("/dev/null"), b"", &GivenOptions::default()), None);
    }
}
