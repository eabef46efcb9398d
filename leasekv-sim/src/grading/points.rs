//! The points file, which says how many points each test is worth, and what share of them a run earns:
//!
//! ```json
//! {"simple-1": 5, "crash-3": 10, "default": 2,
//!  "tiers": {"bonus": 1.1, "full": 1, "partial": 0.5, "none": 0}, "early_acknowledgements": 0, "no_recovery": 0.5}
//! ```
//!
//! `default` applies to all unlisted tests. Without `default`, an unlisted test is an error.

use std::collections::{BTreeMap, BTreeSet};

use leasekv::text;
use serde::Deserialize;
use serde_json::Value;

use super::{Flaw, is_good};
use crate::config::Metric;
use crate::input;
use crate::verdict::samples::Sample;
use crate::verdict::scoring::Tier;

/// The JSON key that gives the points for all unlisted tests.
const DEFAULT: &str = "default";
const TIERS: &str = "tiers";
/// The largest factor of a tier. It refuses a percentage that stands for a factor.
const MAX_TIER_FACTOR: f64 = 2.0;
/// The largest edit distance for a "did you mean" suggestion.
const MAX_TYPOS: usize = 3;

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Points {
    tests: BTreeMap<String, f64>,
    tiers: Option<TierFactors>,
    /// The factor for a run that has passed with a flaw.
    flaws: BTreeMap<Flaw, f64>,
}

/// What each tier is worth, as a factor of the points.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object with a factor for bonus, full, partial and none")]
struct TierFactors {
    bonus: f64,
    full: f64,
    partial: f64,
    none: f64,
    /// The names of the metrics that count.
    #[serde(default = "all_metrics")]
    metrics: BTreeSet<String>,
}

fn all_metrics() -> BTreeSet<String> {
    Metric::ALL.iter().map(|metric| metric.name().to_owned()).collect()
}

impl TierFactors {
    fn read(value: Value) -> Result<TierFactors, String> {
        let tiers: TierFactors = serde_json::from_value(value).map_err(|error| error.to_string())?;
        let factors = [tiers.bonus, tiers.full, tiers.partial, tiers.none];
        if let Some(factor) = factors.iter().find(|factor| !(0.0..=MAX_TIER_FACTOR).contains(*factor)) {
            return Err(format!("{factor}: expected a factor from 0 to {MAX_TIER_FACTOR}"));
        }
        if tiers.metrics.is_empty() || !tiers.metrics.is_subset(&all_metrics()) {
            return Err(format!("\"metrics\": expected some of {}", Metric::ALL.map(Metric::name).join(", ")));
        }
        Ok(tiers)
    }

    /// The mean factor of the metrics that count. `tiers` is in the order of [`Metric::ALL`].
    fn mean(&self, tiers: [Tier; 4]) -> f64 {
        let counted = Metric::ALL.iter().zip(tiers).filter(|(metric, _)| self.metrics.contains(metric.name()));
        let factors = counted.map(|(_, tier)| match tier {
            Tier::Bonus => self.bonus,
            Tier::Full => self.full,
            Tier::Partial => self.partial,
            Tier::None => self.none,
        });
        factors.sum::<f64>() / self.metrics.len() as f64
    }
}

impl Default for Points {
    /// One point for each test.
    fn default() -> Points {
        Points { tests: BTreeMap::from([(DEFAULT.to_owned(), 1.0)]), tiers: None, flaws: BTreeMap::new() }
    }
}

impl Points {
    /// Parses the JSON file that says how many points each test is worth.
    ///
    /// # Errors
    ///
    /// A description of the problem in one line.
    pub(crate) fn read(bytes: &[u8]) -> Result<Points, String> {
        const SHAPE: &str = "not an object with a number for each test";
        let json = text::decode(bytes)?;
        let mut keys: BTreeMap<String, Value> =
            serde_json::from_str(json).map_err(|error| format!("{SHAPE}: {}", input::json_error(json, &error)))?;
        let tiers = keys.remove(TIERS).map(TierFactors::read).transpose();
        let tiers = tiers.map_err(|what| format!("{TIERS:?}: {}", text::printable(&what)))?;
        let mut flaws = BTreeMap::new();
        for (flaw, value) in Flaw::ALL.into_iter().filter_map(|flaw| Some((flaw, keys.remove(flaw.key())?))) {
            let factor = value.as_f64().filter(|factor| (0.0..=1.0).contains(factor));
            flaws.insert(
                flaw,
                factor.ok_or_else(|| format!("{:?}: {value}: expected a factor from 0 to 1", flaw.key()))?,
            );
        }
        let tests = keys.into_iter().map(|(test, value)| match value.as_f64() {
            None => Err(format!("{SHAPE}: {test:?} has {value}")),
            Some(points) if points < 0.0 => Err(format!("{test:?}: {points}: expected 0 or more points")),
            Some(points) => Ok((test, points)),
        });
        Ok(Points { tests: tests.collect::<Result<_, _>>()?, tiers, flaws })
    }

    /// Returns how many points `test` is worth.
    ///
    /// # Errors
    ///
    /// If the test is not listed and there is no default.
    pub(crate) fn of(&self, test: &str) -> Result<f64, String> {
        let points = self.tests.get(test).or_else(|| self.tests.get(DEFAULT));
        points.copied().ok_or_else(|| format!("no points for {test}, and no {DEFAULT:?}"))
    }

    /// Checks that every name in the file is one of `tests`.
    ///
    /// # Errors
    ///
    /// One line with the first other name, and a similar one if there is any.
    pub(crate) fn check_names(&self, tests: &BTreeSet<String>) -> Result<(), String> {
        let Some(name) = self.tests.keys().find(|name| *name != DEFAULT && !tests.contains(*name)) else {
            return Ok(());
        };
        let stem = name.rsplit('/').next().unwrap_or(name).trim_end_matches(".json").to_lowercase();
        let known = tests.iter().map(String::as_str).chain([DEFAULT, TIERS]).chain(Flaw::ALL.map(Flaw::key));
        let nearest = known.map(|it| (strsim::damerau_levenshtein(&stem, it), it)).min();
        let hint = nearest.filter(|(typos, _)| *typos <= MAX_TYPOS).map(|(_, it)| format!("; did you mean {it:?}?"));
        Err(format!("the points name {name:?}, but there is no such test{}", hint.unwrap_or_default()))
    }

    /// The share of its test's points that a run earns.
    pub(super) fn share(&self, run: &Sample) -> f64 {
        match is_good(run) {
            true => self.tier_factor(run).unwrap_or(1.0) * self.flaw_factor(run),
            false => 0.0,
        }
    }

    /// What a run's tiers are worth. `None` if tiers do not count.
    pub(super) fn tier_factor(&self, run: &Sample) -> Option<f64> {
        self.tiers.as_ref().map(|factors| factors.mean(run.tiers))
    }

    /// What is left to a run with this flaw. `None` if the flaw costs nothing.
    pub(super) fn factor(&self, flaw: Flaw) -> Option<f64> {
        self.flaws.get(&flaw).copied().filter(|factor| *factor < 1.0)
    }

    /// What is left to a run after all of its flaws.
    pub(super) fn flaw_factor(&self, run: &Sample) -> f64 {
        Flaw::ALL.into_iter().filter(|flaw| flaw.of(run).is_some()).filter_map(|flaw| self.factor(flaw)).product()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tests_without_points_get_the_default_or_are_named() {
        let points = Points::read("\u{feff}{\"put\": 2.5, \"default\": 3}\r\n".as_bytes()).unwrap();
        assert_eq!((points.of("put"), points.of("get")), (Ok(2.5), Ok(3.0)));
        let strict = Points::read(br#"{"putt": 2}"#).unwrap();
        let problem = "no points for put, and no \"default\"";
        assert_eq!(strict.of("put").unwrap_err(), problem);
        assert_eq!(Points::default().of("put"), Ok(1.0));
    }

    #[test]
    fn a_name_that_is_no_test_is_refused_in_spite_of_a_default() {
        let tests = BTreeSet::from(["simple-1", "simple-2"].map(str::to_owned));
        let check = |name: &str| {
            let file = format!(r#"{{"{name}": 5, "default": 1}}"#);
            Points::read(file.as_bytes()).unwrap().check_names(&tests)
        };
        assert_eq!(check("simple-2"), Ok(()));
        for name in ["simple-2.json", "configs/simple-2.json", "Simple_2"] {
            let said = format!("the points name {name:?}, but there is no such test; did you mean \"simple-2\"?");
            assert_eq!(check(name), Err(said));
        }
        assert!(check("everything").unwrap_err().ends_with("there is no such test"));
    }

    #[test]
    fn other_files_are_refused() {
        for (text, said) in [
            ("[]", "not an object with a number for each test: "),
            (r#"{"put": "2"}"#, "not an object with a number"),
            (r#"{"put": -1}"#, "\"put\": -1: expected 0 or more points"),
            (r#"{"tiers": true}"#, "\"tiers\": invalid type: boolean `true`, expected an object with a factor"),
            (r#"{"tiers": {"bonus": 1, "full": 1, "partial": 1}}"#, "\"tiers\": missing field `none`"),
            (r#"{"tiers": {"bonsu": 1}}"#, "\"tiers\": unknown field `bonsu`"),
            (r#"{"tiers": {"bonus": 110, "full": 1, "partial": 1, "none": 0}}"#, "\"tiers\": 110: expected a factor"),
            (
                r#"{"tiers": {"bonus": 1, "full": 1, "partial": 1, "none": 0, "metrics": ["speed"]}}"#,
                "\"tiers\": \"metrics\": expected some of total_msgs, failures, ",
            ),
            (r#"{"early_acknowledgements": 50}"#, "\"early_acknowledgements\": 50: expected a factor from 0 to 1"),
        ] {
            let problem = Points::read(text.as_bytes()).unwrap_err();
            assert!(problem.starts_with(said), "{problem}");
        }
    }
}
