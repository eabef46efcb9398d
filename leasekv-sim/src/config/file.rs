//! Config files: the settings of a run, and the limits by which it is judged.
//!
//! Reading any file gives either a valid [`Config`], or an error in one line that names the file, the key, the value
//! and what is allowed. So no other part of the simulation has to check a config.
//!
//! These inputs are refused:
//!
//! - a file that cannot be read, is larger than 1 MiB or is not a JSON object
//! - a missing required key, or an unknown key
//! - a value of the wrong type or outside its range
//! - grading thresholds that decrease or are negative
//! - more than 1,000 events, events of an unknown type, and events at a negative time
//!
//! What is odd but can be played, such as an event after the end of the run, gets a warning from the module `warnings`.

use std::io::Read;
use std::path::Path;
use std::time::Duration;

use serde_json::Value;

use super::disk;
use super::events::{self, PlannedEvent};
use super::faults::{self, Faults};
use super::metric::Metric;
use super::section::{Section, as_number, quoted};
use crate::input;
use crate::protocol::roster::{DEFAULT_CLIENTS, Roster};
use leasekv::machine::disk::DiskFaults;
use leasekv::text;

/// The shortest `lifetime` that a config may set.
pub(crate) const MIN_LIFETIME_SECONDS: f64 = 5.0;
const MAX_FILE_BYTES: u64 = 1 << 20;
const MAX_REQUESTS: u64 = 1_000_000;
const MAX_PACKETS: u64 = 1_000_000_000;
const MAX_PURPOSE_CHARACTERS: usize = 200;
const MAX_CLIENTS: u64 = 64;
const MAX_SHARED_KEYS: u64 = 100_000;

/// The settings of a run, and the limits by which it is judged.
#[derive(Clone, Debug, PartialEq)]
pub struct Config {
    /// The file's name without directory and extension.
    pub name: String,
    /// An optional one-line description of what the run tests.
    pub purpose: Option<String>,
    /// The time during which clients make requests.
    pub lifetime: Duration,
    pub replicas: usize,
    pub clients: usize,
    /// The number of keys that all clients share. With 0, each client uses its own keys.
    pub shared_keys: usize,
    /// The total number of gets and puts that the clients make, not counting retries.
    pub requests: u32,
    /// Whether client requests and planned events happen exactly on schedule. If `false`, the simulator sleeps between
    /// them and may wake up too late, so they can be delayed and come in bursts.
    pub punctual: bool,
    /// The share of gets among the requests.
    pub mix: f64,
    /// The time between the start of the replicas and the first request.
    pub start_wait: Duration,
    /// The extra time after `lifetime` in which replicas can still answer.
    pub end_wait: Duration,
    /// The share of messages between replicas that the network loses.
    pub drops: f64,
    /// Faults that last for the whole run, such as latency and clock drift. Message loss is set in `drops`.
    pub faults: Faults,
    /// The faults to inject into the replicas' simulated disks. With `None`, a run that needs disks anyway, for example
    /// to restart a replica, uses the default fault rates.
    pub disk: Option<DiskFaults>,
    /// The limit on messages between replicas. A run that reaches it ends early.
    pub max_packets: u64,
    pub seed: Option<u64>,
    /// The planned events, such as kills and partitions, sorted by time.
    pub events: Vec<PlannedEvent>,
    /// The grading thresholds `[bonus, full credit, partial credit]` for each metric in `Metric::ALL`.
    pub benchmarks: [[f64; 3]; 4],
    /// The largest tolerated share of gets without an answer, from 0 to 1.
    pub maximum_get_fail_fraction: f64,
    /// The largest tolerated share of puts without an answer, from 0 to 1.
    pub maximum_put_fail_fraction: f64,
    /// The largest tolerated share of planned gets that are replaced by puts. A client replaces a get if no put has
    /// given it a key to read yet.
    pub maximum_get_generation_fail_fraction: f64,
    /// The share by which batching may lower the minimum number of messages between replicas. A run below that minimum
    /// fails. With 0, the minimum is (expected puts) × (replicas). With 0.5, it is half that.
    pub maximum_appends_batched_fraction: f64,
    /// The JSON object that the config was read from, for writing variants of it.
    pub source: Value,
}

impl Config {
    /// Reads a config file.
    ///
    /// # Errors
    ///
    /// If the file cannot be read, is larger than 1 MiB, or is not a valid config.
    pub fn load(file: &Path) -> Result<Config, String> {
        Config::load_with_text(file).map(|(config, _)| config)
    }

    /// Like [`Config::load`], but also returns the file's contents.
    pub(crate) fn load_with_text(file: &Path) -> Result<(Config, Vec<u8>), String> {
        let shown = input::name(file);
        // Count the bytes while reading, because a pipe does not report its length.
        let mut text = Vec::new();
        input::open(file)?
            .take(MAX_FILE_BYTES + 1)
            .read_to_end(&mut text)
            .map_err(|error| format!("{shown}: {error}"))?;
        if text.len() as u64 > MAX_FILE_BYTES {
            return Err(format!("{shown}: larger than {MAX_FILE_BYTES} bytes"));
        }
        let name = match input::is_stdio(file) {
            true => "stdin".to_owned(),
            false => (file.file_stem().unwrap_or_default()).to_string_lossy().into(),
        };
        Ok((Config::parse(&text, &shown, name)?, text))
    }

    /// Parses a config. `file` is used only in error messages.
    ///
    /// # Errors
    ///
    /// If the text is not a valid config.
    pub fn parse(text: &[u8], file: &str, name: String) -> Result<Config, String> {
        let text = text::decode(text).map_err(|problem| format!("{file}: {problem}"))?;
        let value: Value = serde_json::from_str(text)
            .map_err(|error| format!("{file}: not JSON: {}", input::json_error(text, &error)))?;
        let Value::Object(map) = &value else {
            return Err(format!("{file}: {}: a config is a JSON object", quoted(&value)));
        };
        let top = Section { file, path: "", map };
        if let Some(wait) = map.get("wait") {
            return Err(top.invalid_value("wait", wait, "this key is called start_wait"));
        }
        let mut known = vec![
            "lifetime",
            "replicas",
            "requests",
            "tests",
            "mix",
            "start_wait",
            "end_wait",
            "drops",
            "max_packets",
            "seed",
            "events",
            // This setting belongs under `tests`. Some existing config files have it at the top level, where it is
            // accepted but ignored.
            "maximum_get_generation_fail_fraction",
            "purpose",
            "clients",
            "shared_keys",
            "punctual",
        ];
        known.extend(faults::KEYS);
        known.push(disk::KEY);
        top.deny_unknown_keys(&known)?;
        let tests = top.section("tests", "tests.")?;
        tests.deny_unknown_keys(&[
            "benchmarks",
            "maximum_get_fail_fraction",
            "maximum_put_fail_fraction",
            "maximum_get_generation_fail_fraction",
            "maximum_appends_batched_fraction",
        ])?;
        let replicas = top.integer("replicas", None, 3, 21)? as usize;
        Ok(Config {
            name,
            purpose: purpose(&top)?,
            lifetime: top.seconds("lifetime", None, MIN_LIFETIME_SECONDS)?,
            replicas,
            clients: top.integer("clients", Some(DEFAULT_CLIENTS as u64), 1, MAX_CLIENTS)? as usize,
            shared_keys: top.integer("shared_keys", Some(0), 0, MAX_SHARED_KEYS)? as usize,
            requests: top.integer("requests", None, 0, MAX_REQUESTS)? as u32,
            punctual: top.flag("punctual")?,
            mix: top.fraction("mix", 0.8)?,
            start_wait: top.seconds("start_wait", Some(5.0), 0.0)?,
            end_wait: top.seconds("end_wait", Some(2.0), 0.0)?,
            drops: top.fraction("drops", 0.0)?,
            faults: faults::read(&top)?,
            disk: disk::read(&top)?,
            max_packets: top.integer("max_packets", Some(20_000), 1, MAX_PACKETS)?,
            seed: seed(&top)?,
            events: events::read(&top, Roster::new(replicas))?,
            benchmarks: benchmarks(&tests)?,
            maximum_get_fail_fraction: tests.fraction("maximum_get_fail_fraction", 0.5)?,
            maximum_put_fail_fraction: tests.fraction("maximum_put_fail_fraction", 0.5)?,
            maximum_get_generation_fail_fraction: tests.fraction("maximum_get_generation_fail_fraction", 0.1)?,
            maximum_appends_batched_fraction: tests.fraction("maximum_appends_batched_fraction", 0.5)?,
            source: value.clone(),
        })
    }

    /// Returns the duration of the whole run.
    pub fn total(&self) -> Duration {
        self.start_wait + self.lifetime + self.end_wait
    }

    /// Whether the replicas need stable storage.
    pub(crate) fn has_disks(&self) -> bool {
        self.disk.is_some() || self.events.iter().any(PlannedEvent::restarts)
    }

    /// Returns the IDs of the run's participants.
    pub(crate) fn roster(&self) -> Roster {
        Roster::new(self.replicas).with_clients(self.clients)
    }
}

fn purpose(top: &Section<'_>) -> Result<Option<String>, String> {
    let allowed = format!("one line of at most {MAX_PURPOSE_CHARACTERS} characters");
    let is_short_line =
        |text: &&str| text.chars().count() <= MAX_PURPOSE_CHARACTERS && !text.contains(char::is_control);
    top.optional("purpose", &allowed, |value| value.as_str().filter(is_short_line).map(str::to_owned))
}

fn benchmarks(tests: &Section<'_>) -> Result<[[f64; 3]; 4], String> {
    const ALLOWED: &str = "three numbers from 0, none below the one before (bonus, full, partial)";
    let section = tests.section("benchmarks", "tests.benchmarks.")?;
    section.deny_unknown_keys(&Metric::ALL.map(Metric::name))?;
    let mut benchmarks = [[0.0; 3]; 4];
    for (metric, thresholds) in Metric::ALL.into_iter().zip(&mut benchmarks) {
        *thresholds = section.required(metric.name(), ALLOWED, |value| {
            let numbers: Vec<f64> = value.as_array()?.iter().map(as_number).collect::<Option<_>>()?;
            let [bonus, full, partial] = numbers.try_into().ok()?;
            (0.0 <= bonus && bonus <= full && full <= partial).then_some([bonus, full, partial])
        })?;
    }
    Ok(benchmarks)
}

/// Reads the seed, which can be any integer. A negative seed is cast to `u64`. A seed that does not fit into 64 bits is
/// read as an `f64`, and its bit pattern is used.
fn seed(top: &Section<'_>) -> Result<Option<u64>, String> {
    top.optional("seed", "a whole number", |value| {
        value
            .as_u64()
            .or_else(|| value.as_i64().map(i64::cast_unsigned))
            .or_else(|| value.as_f64().filter(|n| n.abs() >= 9e18).map(f64::to_bits))
    })
}

#[cfg(test)]
pub(crate) mod tests;
