//! Finds and reads the config for a name or a path: in the user's files, or else among the built-in ones.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::fmt;
use std::path::{Path, PathBuf};

use crate::config::built_in::{self, BuiltIn};
use crate::config::{self, Config};
use crate::input;
use leasekv::text::printable;

/// The directory that is searched for config files if the user names none.
pub(super) const DEFAULT_DIRECTORY: &str = "configs";
/// The environment variable that stands for `--config_directory`.
pub(super) const DIRECTORY_VARIABLE: &str = "LEASEKV_CONFIG_DIRECTORY";
/// The maximum edit distance for a "did you mean" suggestion of a config name.
const MAX_TYPOS: usize = 3;

/// A config, and the place where it was found.
#[derive(Debug)]
pub(crate) struct FoundConfig {
    pub config: Config,
    /// The path of the config's file. For a built-in config, its name.
    pub display_name: String,
}

/// The place of a config.
#[derive(Debug)]
pub(super) enum Source {
    File(PathBuf),
    BuiltIn(&'static BuiltIn),
}

impl Source {
    /// The path of the file. For a built-in config, that of the file which would replace it.
    pub(super) fn path(&self) -> PathBuf {
        match self {
            Source::File(file) => file.clone(),
            Source::BuiltIn(it) => Path::new(DEFAULT_DIRECTORY).join(format!("{}.json", it.path)),
        }
    }

    pub(super) fn exists(&self) -> bool {
        !matches!(self, Source::File(file) if !file.exists())
    }

    /// Returns the config, and its warnings with the name of the file.
    pub(super) fn read(&self) -> Result<(FoundConfig, Vec<String>), String> {
        let file = match self {
            Source::File(file) => file,
            Source::BuiltIn(it) => return Ok((parse(it)?, Vec::new())),
        };
        let (config, text) = Config::load_with_text(file)?;
        let warnings = config::warnings(&config, &text).into_iter().map(|it| format!("{self}: {it}")).collect();
        Ok((FoundConfig { config, display_name: input::name(file) }, warnings))
    }
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Source::File(file) => f.write_str(&printable(&input::name(file))),
            Source::BuiltIn(it) => write!(f, "the built-in {}", it.path),
        }
    }
}

/// Finds the config for the command-line argument TEST. `-` means stdin. The search order is:
///
/// 1. the path as given;
/// 2. the parent of `directory`, then `directory` itself (default: `configs`), then its subdirectories;
/// 3. the built-in configs, but only if `directory` is `None`.
///
/// # Errors
///
/// If there is no such config. For an unknown name, the message lists all configs, and suggests a
/// similar name if there is one.
pub(super) fn locate(test: &Path, directory: Option<&Path>) -> Result<Source, String> {
    if input::is_stdio(test) {
        return Ok(Source::File(test.to_owned()));
    }
    let search_directory = directory.unwrap_or(Path::new(DEFAULT_DIRECTORY));
    let mut named = test.as_os_str().to_owned();
    named.push(".json");
    let mut candidates = vec![test.to_owned()];
    candidates.extend(search_directory.parent().map(|parent| parent.join(test)));
    for directory in std::iter::once(search_directory.to_owned()).chain(subdirectories(search_directory)) {
        candidates.extend([directory.join(test), directory.join(&named)]);
    }
    if let Some(file) = candidates.into_iter().find(|candidate| candidate.is_file()) {
        return Ok(Source::File(file));
    }
    if let Some(config) = built_in(test).filter(|_| directory.is_none()) {
        return Ok(Source::BuiltIn(config));
    }
    match test.exists() || directory.is_some_and(|directory| !directory.is_dir()) {
        true => Ok(Source::File(test.to_owned())),
        false => Err(unknown(test, &names(search_directory, directory.is_none()))),
    }
}

/// Reads a test's config from `<directory>/<name>.json`. If `directory` is `None`, tries `configs/<name>.json` first,
/// and then the built-in configs.
///
/// # Errors
///
/// If the file cannot be read, or the config is invalid.
pub(crate) fn of_suite(name: &str, directory: Option<&Path>) -> Result<FoundConfig, String> {
    Ok(locate_in_suite(name, directory).read()?.0)
}

/// Like [`of_suite`], but reads nothing.
pub(super) fn locate_in_suite(name: &str, directory: Option<&Path>) -> Source {
    let directory_or_default = directory.unwrap_or(Path::new(DEFAULT_DIRECTORY));
    let file = directory_or_default.join(format!("{name}.json"));
    match built_in(Path::new(name)) {
        Some(config) if directory.is_none() && !file.exists() => Source::BuiltIn(config),
        _ => Source::File(file),
    }
}

fn parse(found: &BuiltIn) -> Result<FoundConfig, String> {
    let (_, name) = found.group_and_name();
    let config = Config::parse(found.text.as_bytes(), found.path, name.to_owned())?;
    Ok(FoundConfig { config, display_name: found.path.to_owned() })
}

/// Returns the built-in config for a TEST argument such as `chaos`, `extra/chaos` or `configs/extra/chaos.json`.
fn built_in(test: &Path) -> Option<&'static BuiltIn> {
    let path = test.strip_prefix(DEFAULT_DIRECTORY).unwrap_or(test);
    let path = match path.extension() == Some(OsStr::new("json")) {
        true => path.with_extension(""),
        false => path.to_owned(),
    };
    let mut all = built_in::ALL.iter();
    all.find(|it| Path::new(it.path) == path || Path::new(it.group_and_name().1) == path)
}

fn subdirectories(directory: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    let mut found: Vec<PathBuf> = entries.map(|entry| entry.path()).filter(|path| path.is_dir()).collect();
    found.sort();
    found
}

/// Config names, grouped by subdirectory. Top-level configs are under the key `""`.
type Names = BTreeMap<String, BTreeSet<String>>;

fn names(directory: &Path, with_built_in: bool) -> Names {
    let mut names = Names::new();
    let inside = subdirectories(directory).into_iter().map(|path| {
        let name = path.file_name().unwrap_or_default();
        (name.to_string_lossy().into_owned(), path)
    });
    for (group, path) in std::iter::once((String::new(), directory.to_owned())).chain(inside) {
        let entries = std::fs::read_dir(path).into_iter().flatten().flatten();
        let paths = entries.map(|entry| entry.path());
        for path in paths.filter(|path| path.extension().is_some_and(|it| it == "json")) {
            let name = path.file_stem().unwrap_or_default().to_string_lossy();
            let group = names.entry(group.clone()).or_default();
            group.insert(name.into_owned());
        }
    }
    for config in built_in::ALL.iter().filter(|_| with_built_in) {
        let (group, name) = config.group_and_name();
        let group = names.entry(group.to_owned()).or_default();
        group.insert(name.to_owned());
    }
    names
}

/// The names of the built-in configs, and of those in `directory` (default: `configs`) and its subdirectories.
pub(super) fn all_names(directory: Option<&Path>) -> BTreeSet<String> {
    names(directory.unwrap_or(Path::new(DEFAULT_DIRECTORY)), true).into_values().flatten().collect()
}

/// The error message for a config that does not exist.
fn unknown(test: &Path, names: &Names) -> String {
    let name = test.file_stem().unwrap_or_default().to_string_lossy();
    let name = name.to_lowercase();
    // A prefix counts as a perfect match: `ch` suggests `chaos`.
    let near = |other: &&str| match !name.is_empty() && other.starts_with(&name) {
        true => 0,
        false => strsim::damerau_levenshtein(&name, other),
    };
    let all = names.values().flatten().map(String::as_str);
    let nearest = std::iter::once("all").chain(all).min_by_key(near).filter(|it| near(it) <= MAX_TYPOS);
    let hint = nearest.map_or_else(String::new, |it| format!("; did you mean {it}?"));
    format!("{}: there is no such config{hint}{}", test.display(), lines(names))
}

/// Lists the names of all configs, in indented lines that continue an error message.
pub(super) fn list(directory: Option<&Path>) -> String {
    lines(&names(directory.unwrap_or(Path::new(DEFAULT_DIRECTORY)), directory.is_none()))
}

fn lines(names: &Names) -> String {
    let mut text = "\n  all".to_owned();
    for (group, names) in names {
        let names: Vec<&str> = names.iter().map(String::as_str).collect();
        let title = match group.is_empty() {
            true => String::new(),
            false => format!("{group}: "),
        };
        text += &format!("\n  {title}{}", names.join(", "));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_built_in_config_has_the_names_of_its_file() {
        let path = |test: &str| built_in(Path::new(test)).map(|config| config.path);
        for test in ["chaos", "chaos.json", "extra/chaos", "configs/extra/chaos.json"] {
            assert_eq!(path(test), Some("extra/chaos"), "{test}");
        }
        assert_eq!(path("configs/simple-1.json"), Some("simple-1"));
        for test in ["", "configs", "extra", "chaos.txt", "other/chaos", "start/chaos"] {
            assert_eq!(path(test), None, "{test}");
        }
    }

    #[test]
    fn every_built_in_config_is_valid() {
        for config in built_in::ALL {
            parse(config).unwrap();
        }
    }
}
