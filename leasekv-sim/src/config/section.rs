//! Reads an object of a config file: checks that each value exists, has the right type and is in its range. An error is
//! one line that describes the problem.
//!
//! This module is generic: it must not know any particular config key.

use std::time::Duration;

use serde_json::{Map, Value};

/// An error message shows at most this many characters of an invalid value.
const QUOTED_CHARACTERS: usize = 60;
/// The longest duration that a config may set, such as its `lifetime` or the length of a pause.
const MAX_SECONDS: f64 = 86_400.0;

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

    /// Converts the value of `key` with `parse`, which returns `None` for an invalid value. `allowed` describes the
    /// valid values, for the error. The result is `None` if the key is absent.
    pub(super) fn optional<T>(
        &self,
        key: &str,
        allowed: &str,
        parse: impl FnOnce(&'a Value) -> Option<T>,
    ) -> Result<Option<T>, String> {
        self.map.get(key).map(|value| parse(value).ok_or_else(|| self.invalid_value(key, value, allowed))).transpose()
    }

    /// Like [`optional`](Self::optional), but an absent key is an error.
    pub(super) fn required<T>(
        &self,
        key: &str,
        allowed: &str,
        parse: impl FnOnce(&'a Value) -> Option<T>,
    ) -> Result<T, String> {
        self.optional(key, allowed, parse)?.ok_or_else(|| self.missing(key, allowed))
    }

    fn missing(&self, key: &str, allowed: &str) -> String {
        format!("{}: {}{key} is missing: {allowed}", self.file, self.path)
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
        Ok(Section { file: self.file, path, map: self.required(key, "an object", Value::as_object)? })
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
        let number = self.optional(key, &allowed, |value| as_number(value).filter(|it| (min..=max).contains(it)))?;
        number.or(default).ok_or_else(|| self.missing(key, &allowed))
    }

    pub(super) fn seconds(&self, key: &str, default: Option<f64>, min: f64) -> Result<Duration, String> {
        self.number(key, default, min, MAX_SECONDS, "seconds").map(Duration::from_secs_f64)
    }

    pub(super) fn fraction(&self, key: &str, default: f64) -> Result<f64, String> {
        self.number(key, Some(default), 0.0, 1.0, "")
    }

    pub(super) fn flag(&self, key: &str) -> Result<bool, String> {
        Ok(self.optional(key, "true or false", Value::as_bool)?.unwrap_or(false))
    }

    pub(super) fn integer(&self, key: &str, default: Option<u64>, min: u64, max: u64) -> Result<u64, String> {
        let allowed = format!("a whole number from {min} to {max}");
        // The course's program also reads `5.0`.
        let whole = |value| as_number(value).filter(|it| *it >= 0.0 && it.fract() == 0.0).map(|it| it as u64);
        let number = self.optional(key, &allowed, |value| whole(value).filter(|it| (min..=max).contains(it)))?;
        number.or(default).ok_or_else(|| self.missing(key, &allowed))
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
