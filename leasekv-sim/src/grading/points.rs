//! The points file, which says how many points each test is worth:
//!
//! ```json
//! {"simple-1": 5, "crash-3": 10, "default": 2}
//! ```
//!
//! `default` applies to all unlisted tests. Without `default`, an unlisted test is an error, so a misspelt test name
//! gets noticed.

use std::collections::BTreeMap;

use leasekv::text;

/// The JSON key that gives the points for all unlisted tests.
const DEFAULT: &str = "default";

#[derive(Clone, Debug, PartialEq)]
pub struct Points(BTreeMap<String, f64>);

impl Default for Points {
    /// One point for each test.
    fn default() -> Points {
        Points(BTreeMap::from([(DEFAULT.to_owned(), 1.0)]))
    }
}

impl Points {
    /// Parses the JSON file that says how many points each test is worth.
    ///
    /// # Errors
    ///
    /// A description of the problem in one line.
    pub fn read(bytes: &[u8]) -> Result<Points, String> {
        let points: BTreeMap<String, f64> = serde_json::from_str(text::decode(bytes)?)
            .map_err(|error| format!("not an object with a number for each test: {error}"))?;
        match points.iter().find(|(_, points)| **points < 0.0) {
            None => Ok(Points(points)),
            Some((test, points)) => Err(format!("{test:?}: {points}: expected 0 or more points")),
        }
    }

    /// Returns how many points `test` is worth.
    ///
    /// # Errors
    ///
    /// If the test is not listed and there is no default.
    pub fn of(&self, test: &str) -> Result<f64, String> {
        let points = self.0.get(test).or_else(|| self.0.get(DEFAULT));
        points.copied().ok_or_else(|| format!("no points for {test}, and no {DEFAULT:?}"))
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
    fn other_files_are_refused() {
        for (text, said) in [
            ("[]", "not an object with a number for each test: "),
            (r#"{"put": "2"}"#, "not an object with a number"),
            (r#"{"put": -1}"#, "\"put\": -1: expected 0 or more points"),
        ] {
            let problem = Points::read(text.as_bytes()).unwrap_err();
            assert!(problem.starts_with(said), "{problem}");
        }
    }
}
