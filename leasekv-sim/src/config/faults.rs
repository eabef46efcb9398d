//! The config settings for network and clock faults that last for a whole run, such as latency and clock drift. Each
//! fault is off by default.

use std::time::Duration;

use serde_json::Value;

use super::section::Section;

/// The keys in the config file that this module reads.
pub(super) const KEYS: [&str; 7] = [
    "latency",
    "reorder",
    "reorder_ms",
    "duplicate",
    "client_drops",
    "clock_drift_ppm",
    "clock_drift_beyond_bound_ppm",
];

/// The longest delay that can be configured for a message, in milliseconds.
const MAX_DELAY_MS: f64 = 10_000.0;
/// The largest clock drift that leasekv's replica tolerates, in parts per million. A test checks that it equals the
/// default of the replica's option `max_clock_drift_ppm`.
pub(crate) const DRIFT_BOUND_PPM: u32 = 1_000;
/// The largest clock drift that a config may set, in parts per million. At this limit, the slowest clock runs at a
/// tenth of normal speed.
const MAX_DRIFT_PPM: u64 = 900_000;

/// Network and clock faults that last for the whole run. Message loss between replicas is set separately, by `drops`.
#[derive(Clone, Debug, PartialEq)]
pub struct Faults {
    /// The delay of each message between replicas.
    pub latency: Latency,
    /// The share of messages between replicas that are held back, so that others can overtake them.
    pub reorder: f64,
    /// The maximum extra delay of a reordered message.
    pub reorder_by: Duration,
    /// The share of messages between replicas that are duplicated.
    pub duplicate: f64,
    /// The share of messages between clients and replicas that are lost.
    pub client_drops: f64,
    /// The largest error of the replicas' clock rates, in parts per million. It has an effect only in virtual time.
    pub clock_drift_ppm: u32,
}

impl Default for Faults {
    fn default() -> Self {
        Faults {
            latency: Latency::None,
            reorder: 0.0,
            reorder_by: Duration::from_millis(10),
            duplicate: 0.0,
            client_drops: 0.0,
            clock_drift_ppm: 0,
        }
    }
}

/// The distribution of message delays.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Latency {
    /// No delays.
    None,
    /// Uniformly distributed between a minimum and a maximum.
    Uniform(Duration, Duration),
    /// Exponentially distributed, with a maximum.
    Exponential {
        /// The mean delay, before delays are capped at `max`.
        mean: Duration,
        /// The cap: longer delays are shortened to this.
        max: Duration,
    },
}

/// Reads the network and clock fault settings from the top-level object of a config file.
pub(super) fn read(top: &Section<'_>) -> Result<Faults, String> {
    let default = Faults::default();
    let default_ms = default.reorder_by.as_secs_f64() * 1e3;
    Ok(Faults {
        latency: latency(top)?,
        reorder: top.fraction("reorder", 0.0)?,
        reorder_by: milliseconds(top, "reorder_ms", Some(default_ms), 0.0)?,
        duplicate: top.fraction("duplicate", 0.0)?,
        client_drops: top.fraction("client_drops", 0.0)?,
        clock_drift_ppm: clock_drift_ppm(top)?,
    })
}

fn latency(top: &Section<'_>) -> Result<Latency, String> {
    let allowed = "an object {\"type\", \"min_ms\", \"max_ms\"} or {\"type\", \"mean_ms\", \"max_ms\"}";
    let Some(map) = top.optional("latency", allowed, Value::as_object)? else {
        return Ok(Latency::None);
    };
    let section = Section { file: top.file, path: "latency.", map };
    let allowed = "\"uniform\" or \"exponential\"";
    let named = section.required("type", allowed, Some)?;
    match named.as_str() {
        Some("uniform") => {
            section.deny_unknown_keys(&["type", "min_ms", "max_ms"])?;
            let min = milliseconds(&section, "min_ms", None, 0.0)?;
            let max = milliseconds(&section, "max_ms", None, min.as_secs_f64() * 1e3)?;
            Ok(Latency::Uniform(min, max))
        }
        Some("exponential") => {
            section.deny_unknown_keys(&["type", "mean_ms", "max_ms"])?;
            let mean = milliseconds(&section, "mean_ms", None, 0.0)?;
            let max = milliseconds(&section, "max_ms", None, mean.as_secs_f64() * 1e3)?;
            Ok(Latency::Exponential { mean, max })
        }
        _ => Err(section.invalid_value("type", named, allowed)),
    }
}

fn clock_drift_ppm(top: &Section<'_>) -> Result<u32, String> {
    const BEYOND: &str = "clock_drift_beyond_bound_ppm";
    let bound = u64::from(DRIFT_BOUND_PPM);
    let within = top.integer("clock_drift_ppm", Some(0), 0, bound)?;
    let Some(value) = top.map.get(BEYOND) else {
        return Ok(within as u32);
    };
    if top.map.contains_key("clock_drift_ppm") {
        return Err(top.invalid_value(BEYOND, value, "not together with clock_drift_ppm"));
    }
    top.integer(BEYOND, None, bound + 1, MAX_DRIFT_PPM).map(|beyond| beyond as u32)
}

fn milliseconds(section: &Section<'_>, key: &str, default: Option<f64>, min_ms: f64) -> Result<Duration, String> {
    section.number(key, default, min_ms, MAX_DELAY_MS, "ms").map(|ms| Duration::from_secs_f64(ms / 1e3))
}
