//! The settings that guard against the mistakes of users: the history, and the refusal of flushes.

use std::time::Duration;

use super::options::GivenOptions;
use super::values::{read_bytes, read_flag};

#[derive(Clone, Copy, Debug, Default)]
pub struct Safeguards {
    pub(crate) retention: Retention,
    /// Whether `FLUSHALL` and `FLUSHDB` are refused.
    pub(crate) refuses_flush: bool,
}

/// How much history is kept.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Retention {
    /// For how long a generation is kept after its end. Zero switches the history off.
    pub time: Duration,
    /// The limit for the retired files after the oldest generation; `None` chooses the default.
    pub max_bytes: Option<u64>,
}

impl Default for Retention {
    fn default() -> Retention {
        Retention { time: Duration::from_secs(24 * 3_600), max_bytes: None }
    }
}

impl Safeguards {
    /// Takes their options out of `given`.
    ///
    /// # Errors
    ///
    /// An error message with the option, its value and the expected values.
    pub fn take(given: &mut GivenOptions) -> Result<Safeguards, String> {
        let time = given.take("keep-history", "a time with its unit, such as 30s, 90m, 24h or 7d, or 0", read_time)?;
        let max_bytes = given.take("max-history", "a number of bytes, such as 512mb or 2gb", read_bytes)?;
        let refuses_flush = given.take("refuse-flush", "yes or no", read_flag)?.unwrap_or(false);
        let time = time.unwrap_or(Retention::default().time);
        Ok(Safeguards { retention: Retention { time, max_bytes: max_bytes.map(|bytes| bytes as u64) }, refuses_flush })
    }
}

/// Parses a time such as `90m` or `1.5 hours`. Only zero needs no unit, because `24` could be meant as hours or as seconds.
fn read_time(text: &str) -> Option<Duration> {
    let (number, unit) = text.split_at(text.find(|it: char| !it.is_ascii_digit() && it != '.').unwrap_or(text.len()));
    let number: f64 = number.parse().ok()?;
    let seconds = match unit.trim_start().to_ascii_lowercase().as_str() {
        "" if number == 0.0 => 0.0,
        "s" | "sec" | "second" | "seconds" => 1.0,
        "m" | "min" | "minute" | "minutes" => 60.0,
        "h" | "hour" | "hours" => 3_600.0,
        "d" | "day" | "days" => 86_400.0,
        _ => return None,
    };
    Duration::try_from_secs_f64(number * seconds).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_needs_its_unit() {
        let times = ["0", "30s", "90m", "1.5 Hours", "7d"].map(|text| read_time(text).map(|it| it.as_secs()));
        assert_eq!(times, [0, 30, 5_400, 5_400, 604_800].map(Some));
        for text in ["", "24", "h", "-1h", "1h30m", "1..2h", "1e9d", "1 ä", &format!("{}d", "9".repeat(400))] {
            assert_eq!(read_time(text), None, "{text}");
        }
    }

    proptest::proptest! {
        #[test]
        fn a_time_is_its_number_times_its_unit(number: u16, unit in 0..4_usize, rest in "\\PC*") {
            let (name, seconds) = [("s", 1), ("m", 60), ("h", 3_600), ("d", 86_400)][unit];
            assert_eq!(read_time(&format!("{number}{name}")), Some(Duration::from_secs(u64::from(number) * seconds)));
            assert_eq!(read_time(&format!("{number}{name}?{rest}")), None);
        }
    }
}
