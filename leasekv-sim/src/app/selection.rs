//! Turns the TEST arguments into a list of tests. An argument is `all`, a name, a path or a pattern.
//!
//! The tests are in the order of the arguments, each at its first place. A name identifies a test in all results, so
//! two different configs cannot share one.

use std::collections::{BTreeMap, HashSet};
use std::path::{Path, PathBuf};

use super::configs::{self, DIRECTORY_VARIABLE, FoundConfig, Source};
use super::pattern;
use crate::config::built_in;
use crate::config::suite::{TESTS, Test};
use leasekv::text::printable;

const ALL: &str = "all";
/// The most tests in one command. `--merge` and `--baseline` read no more.
const MAX_TESTS: usize = 1_000;

#[derive(Debug)]
pub(super) struct Selection {
    pub tests: Vec<Selected>,
    /// `false` only for a single name or path. So the names of output files do not depend on how many tests match.
    pub is_suite: bool,
}

#[derive(Debug)]
pub(super) struct Selected {
    pub found: FoundConfig,
    pub source: Source,
    /// An argument that selects this test alone, without `--config_directory`.
    pub argument: String,
    /// The course's test that this is, in a suite.
    pub test: Option<&'static Test>,
    pub warnings: Vec<String>,
}

/// Finds and reads the configs for `arguments`. `directory` is that of `--config_directory`.
///
/// # Errors
///
/// If an argument selects nothing, a config is invalid, two configs have one name, or there are too many.
pub(super) fn select(arguments: &[PathBuf], directory: Option<&Path>) -> Result<Selection, String> {
    let mut selection = Selection { tests: Vec::new(), is_suite: arguments.len() > 1 };
    let mut seen = HashSet::new();
    for argument in arguments {
        let (sources, is_one) = sources(argument, arguments.len() == 1, directory)?;
        selection.is_suite |= !is_one;
        for source in sources.into_iter().filter(|source| seen.insert(source.path())) {
            let (found, warnings) = source.read()?;
            let written = if is_one { argument.clone() } else { PathBuf::from(&found.config.name) };
            let argument = argument_for(&source, &written, directory);
            let test = course_test(&found, directory).filter(|_| selection.is_suite);
            selection.add(Selected { found, source, argument, test, warnings })?;
        }
    }
    Ok(selection)
}

impl Selection {
    fn add(&mut self, new: Selected) -> Result<(), String> {
        let name = &new.found.config.name;
        match self.tests.iter().find(|it| it.found.config.name == *name) {
            Some(old) if old.found.config == new.found.config => Ok(()),
            Some(old) => Err(printable(&format!(
                "two different tests are named {name}: {} and {}; rename a file, or run them in separate commands",
                old.source, new.source
            ))),
            None if self.tests.len() == MAX_TESTS => Err(format!("more than {MAX_TESTS} tests in one command")),
            None => {
                self.tests.push(new);
                Ok(())
            }
        }
    }
}

/// Returns what an argument selects, and whether it is the name or path of one config.
fn sources(argument: &Path, is_alone: bool, directory: Option<&Path>) -> Result<(Vec<Source>, bool), String> {
    if argument.as_os_str() == ALL {
        return Ok((TESTS.iter().map(|test| configs::locate_in_suite(test.name, directory)).collect(), false));
    }
    let is_pattern = pattern::is_pattern(argument);
    // Among several, names mean the same configs as in `all`, whatever files the current directory has.
    if !is_alone && !is_path(argument) {
        let named = named(&with_extension(argument), directory)?;
        if !named.is_empty() {
            return Ok((named, !is_pattern));
        }
    }
    match configs::locate(argument, directory) {
        Ok(source) if !is_pattern || source.exists() => Ok((vec![source], true)),
        Err(unknown) if !is_pattern => Err(unknown),
        _ => Ok((matching(argument, directory)?, false)),
    }
}

/// Returns the matches in the first place that has any. So `crash-*` leaves out `extra/crash-restart`.
fn matching(argument: &Path, directory: Option<&Path>) -> Result<Vec<Source>, String> {
    let wanted = with_extension(argument);
    let files_in = |place: &Path| Ok(in_order(pattern::files(place, &wanted)?.into_iter().map(Source::File)));
    let here = || files_in(Path::new(""));
    let places: [&dyn Fn() -> Result<Vec<Source>, String>; 5] = [
        &|| if is_path(argument) { here() } else { Ok(Vec::new()) },
        &|| named(wanted.strip_prefix(configs::DEFAULT_DIRECTORY).unwrap_or(&wanted), directory),
        &|| named(&Path::new("*").join(&wanted), directory),
        &|| directory.and_then(Path::parent).filter(|_| is_path(argument)).map_or(Ok(Vec::new()), files_in),
        &here,
    ];
    for place in places {
        let sources = place()?;
        if !sources.is_empty() {
            return Ok(sources);
        }
    }
    let argument = printable(&argument.to_string_lossy());
    Err(match directory.filter(|directory| !directory.is_dir()) {
        Some(directory) => format!("{argument}: there is no directory {}", directory.display()),
        None => format!("{argument}: no config matches this pattern{}", configs::list(directory)),
    })
}

/// Returns the configs whose path within the directory of configs matches. A file there replaces a built-in config.
fn named(wanted: &Path, directory: Option<&Path>) -> Result<Vec<Source>, String> {
    let place = directory.unwrap_or(Path::new(configs::DEFAULT_DIRECTORY));
    let built_in = built_in::ALL.iter().filter(|_| directory.is_none()).map(Source::BuiltIn);
    let built_in = built_in.filter(|it| pattern::matches(&place.join(wanted), &it.path()));
    let sources = built_in.chain(pattern::files(place, wanted)?.into_iter().map(Source::File));
    let by_path: BTreeMap<PathBuf, Source> = sources.map(|source| (source.path(), source)).collect();
    Ok(in_order(by_path.into_values()))
}

/// Sorts the course's tests first, in its order, and the others by path, with `replicas-9` before `replicas-21`.
fn in_order(sources: impl Iterator<Item = Source>) -> Vec<Source> {
    let mut sources: Vec<Source> = sources.collect();
    sources.sort_by_cached_key(|source| {
        let path = source.path().with_extension("");
        let place = TESTS.iter().position(|test| path.ends_with(test.name)).unwrap_or(TESTS.len());
        let path = path.to_string_lossy();
        (place, path.trim_end_matches(|it: char| it.is_ascii_digit()).to_owned(), path.len(), path.into_owned())
    });
    sources
}

fn is_json(argument: &Path) -> bool {
    argument.as_os_str().as_encoded_bytes().ends_with(b".json")
}

fn is_path(argument: &Path) -> bool {
    is_json(argument) || argument.as_os_str().as_encoded_bytes().contains(&b'/')
}

fn with_extension(argument: &Path) -> PathBuf {
    let mut path = argument.as_os_str().to_owned();
    path.push(if is_json(argument) { "" } else { ".json" });
    path.into()
}

/// Returns `short` if it leads to `source` in a command that has no `--config_directory`, and otherwise the path.
fn argument_for(source: &Source, short: &Path, directory: Option<&Path>) -> String {
    let inherited = std::env::var_os(DIRECTORY_VARIABLE).map(PathBuf::from).filter(|_| directory.is_some());
    let leads_there = configs::locate(short, inherited.as_deref()).is_ok_and(|it| it.path() == source.path());
    let path = if leads_there && short.as_os_str() != ALL { short.to_owned() } else { source.path() };
    match path.to_string_lossy() {
        text if text.starts_with('-') && text != "-" => format!("./{text}"),
        text => text.into_owned(),
    }
}

/// Returns the course's test, if `all` plays this config for it.
fn course_test(found: &FoundConfig, directory: Option<&Path>) -> Option<&'static Test> {
    let test = TESTS.iter().find(|test| test.name == found.config.name)?;
    configs::of_suite(test.name, directory).is_ok_and(|it| it.config == found.config).then_some(test)
}
