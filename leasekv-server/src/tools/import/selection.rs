//! The options that say which keys an import takes, and where it puts them.
//!
//! The *source* is the Redis or backup that is copied, and the *target* is the cluster that receives the keys.

use std::collections::BTreeSet;
use std::ops::Range;

use clap::{Args, ValueEnum};

use crate::redis::database::DATABASES;
use crate::redis::glob;

/// The name of the *marker*, a key in the target that records the progress of an unfinished import. It is in the
/// database of `--into`, or else in database 0.
pub(super) const MARKER: &str = "leasekv:import";

/// The error if the options select no key, which is most likely a mistake.
pub(super) const NOTHING_SELECTED: &str = "if the source has keys, the options select none of them. Nothing was imported. Check them against what is left out";

/// What happens to a key that exists in both the backup and the target.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Existing {
    Keep,
    Replace,
}

/// The keys to import, and their destination. By default, all keys are copied, and keep their database numbers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Args)]
pub(super) struct Selection {
    /// Copy only this database; the cluster's other databases need not be empty
    #[arg(long, value_name = "N", value_parser = database)]
    pub database: Option<usize>,
    /// With --database: copy into this database of the cluster; clients can keep using the other databases
    #[arg(long, value_name = "N", value_parser = database, requires = "database")]
    pub into: Option<usize>,
    /// Copy only the keys that match this pattern, as in SCAN; may be repeated
    #[arg(long = "match", value_name = "PATTERN")]
    pub patterns: Vec<String>,
    /// Leave out the keys of a running server that match this pattern; may be repeated
    #[arg(long = "exclude", value_name = "PATTERN")]
    pub excluded: Vec<String>,
    /// Restore a backup into databases that are not empty; keep or replace each key that already exists
    #[arg(long, value_name = "keep|replace", ignore_case = true, hide_possible_values = true)]
    pub existing: Option<Existing>,
}

fn database(text: &str) -> Result<usize, String> {
    let number = text.parse().ok().filter(|number| *number < DATABASES);
    number.ok_or_else(|| format!("expected a number from 0 to {}", DATABASES - 1))
}

impl Selection {
    /// Whether neither `--database` nor `--match` is given. `--exclude` may still leave keys out.
    pub(super) fn has_no_database_or_match(&self) -> bool {
        self.database.is_none() && self.patterns.is_empty()
    }

    pub(super) fn matches(&self, key: &[u8]) -> bool {
        (self.patterns.is_empty() || matches_any(&self.patterns, key)) && !self.excludes(key)
    }

    pub(super) fn excludes(&self, key: &[u8]) -> bool {
        matches_any(&self.excluded, key)
    }

    pub(super) fn has_patterns(&self) -> bool {
        !self.patterns.is_empty() || !self.excluded.is_empty()
    }

    /// Describes what the options leave out of a source. `other_databases` have keys, and are not selected.
    pub(super) fn omissions(&self, other_databases: &[usize]) -> Vec<String> {
        let databases = other_databases.iter().map(|number| format!("database {number}"));
        let unmatched = self.match_options().map(|options| format!("the keys outside {options}"));
        let excluded = self.excluded.iter().map(|pattern| format!("the keys that match --exclude {pattern:?}"));
        databases.chain(unmatched).chain(excluded).collect()
    }

    /// The `--match` options as a command line has them; `None` if there are none.
    fn match_options(&self) -> Option<String> {
        let options: Vec<String> = self.patterns.iter().map(|pattern| format!("--match {pattern:?}")).collect();
        (!options.is_empty()).then(|| options.join(" "))
    }

    /// The target's databases that get keys.
    pub(super) fn scope(&self) -> Range<usize> {
        self.into.or(self.database).map_or(0..DATABASES, |only| only..only + 1)
    }

    /// The target's database that has the marker.
    pub(super) fn marker_database(&self) -> usize {
        self.into.unwrap_or(0)
    }

    /// Returns a text that identifies this import. `source` describes the Redis or the backup, and already names the
    /// database of `--database`. This function appends the other options, except `--exclude`. The marker stores the
    /// result, and an interrupted import can be continued only by a command that gives the same result.
    pub(super) fn import_identity(&self, source: String) -> String {
        let options = [
            self.into.filter(|into| Some(*into) != self.database).map(|into| format!("--into {into}")),
            self.match_options(),
            self.existing.map(|it| format!("--existing {}", if it == Existing::Keep { "keep" } else { "replace" })),
        ];
        let options: Vec<String> = options.into_iter().flatten().collect();
        if options.is_empty() { source } else { format!("{source}, with {}", options.join(" ")) }
    }
}

/// A line for each `--match` pattern that has missed what the operator meant, as `cart[7]` misses the key of that name.
pub(super) fn name_misses(patterns: Vec<String>) -> String {
    let problem = "selects no key, or not the key of that name. In a name, escape any of *?[\\ with a backslash";
    BTreeSet::from_iter(patterns).iter().map(|pattern| format!("--match {pattern:?} {problem}\n")).collect()
}

fn matches_any(patterns: &[String], key: &[u8]) -> bool {
    patterns.iter().any(|pattern| glob::matches(pattern.as_bytes(), key))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tools::import::test_servers::{options, try_options};

    fn read(text: &str) -> Selection {
        options(text).selection
    }

    #[test]
    fn the_marker_records_each_option_except_exclude() {
        for (given, name) in [
            ("exclude=a", "s"),
            ("database=1 into=1", "s"),
            ("database=1 into=0", "s, with --into 0"),
            ("match=a*", "s, with --match \"a*\""),
            ("match=a match=b", "s, with --match \"a\" --match \"b\""),
            ("existing=KEEP", "s, with --existing keep"),
            ("database=1 into=2 match=b existing=replace", "s, with --into 2 --match \"b\" --existing replace"),
        ] {
            assert_eq!(read(given).import_identity("s".to_owned()), name);
        }
    }

    #[test]
    fn the_options_choose_databases_and_keys() {
        let places = ["", "database=15", "database=1 into=15"].map(read).map(|it| (it.scope(), it.marker_database()));
        assert_eq!(places, [(0..16, 0), (15..16, 0), (15..16, 15)]);
        for given in ["database=16", "database=-1", "database=0 into=16", "into=1", "existing=merge"] {
            assert!(try_options(given).is_err(), "{given}");
        }
        let selection = read("match=a* match=c exclude=ab* exclude=ac");
        assert_eq!(
            ["a", "abc", "ac", "acd", "b", "c"].map(|it| selection.matches(it.as_bytes())),
            [true, false, false, true, false, true]
        );
        let kinds = ["exclude=a", "match=a", "database=0", "existing=keep"].map(read);
        assert_eq!(
            kinds.map(|it| (it.has_no_database_or_match(), it.has_patterns())),
            [(true, true), (false, true), (false, false), (true, false)]
        );
    }
}
