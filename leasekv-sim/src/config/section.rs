//! Reads an object of a config file: checks that each value exists, has the right type and is in its range. An error is
//! one line that describes the problem.
//!
//! This module is generic: it must not know any particular config key.

use std::time::Duration;

use serde_json::{Map, Value};

/// An error message shows at most this many characters of an invalid value.
const QUOTED_CHARACTERS: usize = 60;
/// The longest duration that a config may set, such as its `lifetime` or the length of a pause.
pub(super) const MAX_SECONDS: f64 = 86_400.0;

/// A JSON object in a config file. The file name and the key path are kept for error messages.
pub(super) struct Section<'a> {
    pub(super) file: &'a str,
    /// The prefix of this object's keys in error messages, such as `tests.`.
    pub(super) path: &'a str,
    pub(super) map: &'a Map<String, Value>,
}

impl<'a> Section<'a> {
    pub(super) fn invalid_value(&self, key: &str, value: &Value, allowed: &str) -> String {
        let Section { file, path, .. } = self;
        format!("{file}: {path}{key} = {}: {allowed}", quoted(value))
    }

    pub(super) fn required(&self, key: &str, allowed: &str) -> Result<&'a Value, String> {
        let Section { file, path, .. } = self;
        self.map.get(key).ok_or_else(|| format!("{file}: {path}{key} is missing: {allowed}"))
    }

    pub(super) fn deny_unknown_keys(&self, known: &[&str]) -> Result<(), String> {
        match self.map.iter().find(|(key, _)| !known.contains(&key.as_str())) {
            None => Ok(()),
            Some((key, value)) => {
                let key: String = key.chars().take(QUOTED_CHARACTERS).collect();
                let allowed = format!("unknown key; the keys are {}", known.join(", "));
                Err(self.invalid_value(key.escape_default().to_string().as_str(), value, &allowed))
            }
        }
    }

    pub(super) fn section(&self, key: &str, path: &'a str) -> Result<Section<'a>, String> {
        match self.required(key, "an object")? {
            Value::Object(map) => Ok(Section { file: self.file, path, map }),
            other => Err(self.invalid_value(key, other, "an object")),
        }
    }

    pub(super) fn number(
        &self,
        key: &str,
        default: Option<f64>,
        min: f64,
        max: f64,
        unit: &str,
    ) -> Result<f64, String> {
        let gap = if unit.is_empty() { "" } else { " " };
        let allowed = format!("a number from {min} to {max}{gap}{unit}");
        let value = match (self.map.get(key), default) {
            (None, Some(default)) => return Ok(default),
            _ => self.required(key, &allowed)?,
        };
        as_number(value)
            .filter(|number| (min..=max).contains(number))
            .ok_or_else(|| self.invalid_value(key, value, &allowed))
    }

    pub(super) fn seconds(&self, key: &str, default: Option<f64>, min: f64) -> Result<Duration, String> {
        self.number(key, default, min, MAX_SECONDS, "seconds").map(Duration::from_secs_f64)
    }

    pub(super) fn fraction(&self, key: &str, default: f64) -> Result<f64, String> {
        self.number(key, Some(default), 0.0, 1.0, "")
    }

    pub(super) fn flag(&self, key: &str) -> Result<bool, String> {
        let Some(value) = self.map.get(key) else {
            return Ok(false);
        };
        value.as_bool().ok_or_else(|| self.invalid_value(key, value, "true or false"))
    }

    pub(super) fn integer(&self, key: &str, default: Option<u64>, min: u64, max: u64) -> Result<u64, String> {
        let allowed = format!("a whole number from {min} to {max}");
        let value = match (self.map.get(key), default) {
            (None, Some(default)) => return Ok(default),
            _ => self.required(key, &allowed)?,
        };
        // The course's program also reads `5.0`.
        let whole =
            as_number(value).filter(|number| *number >= 0.0 && number.fract() == 0.0).map(|number| number as u64);
        whole.filter(|number| (min..=max).contains(number)).ok_or_else(|| self.invalid_value(key, value, &allowed))
    }
}

/// Reads a number, which may be in quotes, as for the course's program.
pub(crate) fn as_number(value: &Value) -> Option<f64> {
    value.as_f64().or_else(|| value.as_str()?.trim().parse().ok()).filter(|number| number.is_finite())
}

/// Formats a value as one short line.
pub(super) fn quoted(value: &Value) -> String {
    leasekv::text::excerpt(&value.to_string(), QUOTED_CHARACTERS)
}
