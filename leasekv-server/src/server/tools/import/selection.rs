//! The options that say which keys an import takes, and where it puts them.
//!
//! The *source* is the Redis or backup that is copied, and the *target* is the cluster that receives the keys.

use std::collections::BTreeMap;
use std::ops::Range;

use crate::redis::database::DATABASES;
use crate::redis::glob;

/// The name of the *marker*, a key in the target that records the progress of an unfinished import. It is in the
/// database of `--into`, or else in database 0.
pub(super) const MARKER: &str = "leasekv:import";

/// What happens to a key that exists in both the backup and the target.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Existing {
    Keep,
    Replace,
}

/// The keys to import, and their destination. By default, all keys are copied, and keep their database numbers.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Selection {
    /// The source's only database to copy.
    pub database: Option<usize>,
    /// The target's database for those keys, from `--into`. It also holds the marker.
    pub into: Option<usize>,
    /// The pattern of `--match`.
    pub pattern: Option<String>,
    /// The patterns of `--exclude`. They may change when an import is continued.
    pub excluded: Vec<String>,
    /// The value of `--existing`. Without that option, the target's databases must be empty.
    pub existing: Option<Existing>,
}

impl Selection {
    /// Reads the options of `import` by name.
    pub(super) fn read(options: &BTreeMap<&str, String>) -> Result<Selection, String> {
        let [database, into] = ["database", "into"].map(|name| {
            let number = options.get(name).map(|text| {
                let number = text.parse().ok().filter(|number| *number < DATABASES);
                number.ok_or(format!("--{name} {text:?}: expected a number from 0 to {}", DATABASES - 1))
            });
            number.transpose()
        });
        let (database, into) = (database?, into?);
        if into.is_some() && database.is_none() {
            return Err("--into needs --database N, the database that the keys come from; usually 0".to_owned());
        }
        let existing = match options.get("existing") {
            None => None,
            Some(text) if text.eq_ignore_ascii_case("keep") => Some(Existing::Keep),
            Some(text) if text.eq_ignore_ascii_case("replace") => Some(Existing::Replace),
            Some(text) => return Err(format!("--existing {text:?}: expected keep or replace")),
        };
        // The command line parser joins the values of repeated `--exclude` options with NUL bytes.
        let excluded = options.get("exclude").into_iter().flat_map(|all| all.split('\0')).map(str::to_owned).collect();
        Ok(Selection { database, into, pattern: options.get("match").cloned(), excluded, existing })
    }

    /// Whether no option but `--exclude` is given.
    pub(super) fn has_no_option_but_exclude(&self) -> bool {
        matches!(self, Selection { database: None, into: None, pattern: None, existing: None, excluded: _ })
    }

    /// Whether neither `--database` nor `--match` is given. `--exclude` may still leave keys out.
    pub(super) fn has_no_database_or_match(&self) -> bool {
        self.database.is_none() && self.pattern.is_none()
    }

    pub(super) fn matches(&self, key: &[u8]) -> bool {
        self.pattern.as_ref().is_none_or(|pattern| glob::matches(pattern.as_bytes(), key)) && !self.excludes(key)
    }

    pub(super) fn excludes(&self, key: &[u8]) -> bool {
        self.excluded.iter().any(|pattern| glob::matches(pattern.as_bytes(), key))
    }

    pub(super) fn has_patterns(&self) -> bool {
        self.pattern.is_some() || !self.excluded.is_empty()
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
            self.pattern.as_ref().map(|pattern| format!("--match {pattern:?}")),
            self.existing.map(|it| format!("--existing {}", if it == Existing::Keep { "keep" } else { "replace" })),
        ];
        let options: Vec<String> = options.into_iter().flatten().collect();
        if options.is_empty() { source } else { format!("{source}, with {}", options.join(" ")) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::server::tools::import::test_servers::options;

    fn read(text: &str) -> Selection {
        Selection::read(&options(text)).expect(text)
    }

    #[test]
    fn the_marker_records_each_option_except_exclude() {
        for (given, name) in [
            ("exclude=a", "s"),
            ("database=1 into=1", "s"),
            ("database=1 into=0", "s, with --into 0"),
            ("match=a*", "s, with --match \"a*\""),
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
            assert!(Selection::read(&options(given)).is_err(), "{given}");
        }
        let selection = read("match=a* exclude=ab*\0ac");
        assert_eq!(
            ["a", "abc", "ac", "acd", "b"].map(|it| selection.matches(it.as_bytes())),
            [true, false, false, true, false]
        );
        let kinds = ["exclude=a", "match=a", "database=0", "existing=keep"].map(read);
        assert_eq!(
            kinds.map(|it| (it.has_no_option_but_exclude(), it.has_no_database_or_match(), it.has_patterns())),
            [(true, true, true), (false, false, true), (false, false, false), (false, true, false)]
        );
    }
}
