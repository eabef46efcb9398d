//! Times in files are whole nanoseconds since the start of the run. Fields with `#[serde(with = "time")]` are written
//! and read in this form.

use std::time::Duration;

use serde::{Deserialize, Deserializer, Serializer};

/// Converts a time to nanoseconds. 64 bits are enough for 584 years.
pub(crate) fn nanoseconds(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}

pub(super) fn serialize<S: Serializer>(time: &Duration, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_u64(nanoseconds(*time))
}

pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Duration, D::Error> {
    u64::deserialize(deserializer).map(Duration::from_nanos)
}
