//! Parses the values of options.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use jiff::{Span, SpanRelativeTo};

use leasekv::consensus::configuration::MAX_ADDRESS_BYTES;
use leasekv::id::Id;

/// The form of a list of addresses, for error messages.
pub const ADDRESSES: &str = "HOST:PORT,..., such as 10.0.0.1:7001";

/// Parses a list of addresses that are separated by commas.
pub fn read_addresses(text: &str) -> Option<Vec<String>> {
    text.split(',').map(|address| read_address(address.trim())).collect()
}

/// Checks that a text has the form "host:port".
pub fn read_address(text: &str) -> Option<String> {
    let (host, port) = text.rsplit_once(':')?;
    port.parse::<u16>().ok().filter(|port| *port > 0)?;
    let is_host = !host.is_empty() && host.chars().all(|it| it.is_alphanumeric() || ".-_:[]%".contains(it));
    (is_host && text.len() <= MAX_ADDRESS_BYTES).then(|| text.to_owned())
}

/// Parses a member's ID: one to four hexadecimal digits.
pub fn read_id(text: &str) -> Option<Id> {
    let digits = format!("{text:0>4}");
    let id = Id::from_digits(digits.as_bytes())?;
    (!text.is_empty() && !id.is_unknown()).then_some(id)
}

pub(super) fn read_flag(text: &str) -> Option<bool> {
    match text {
        "yes" => Some(true),
        "no" => Some(false),
        _ => None,
    }
}

/// Splits a text such as `1.5 gb` into its leading number and the rest.
fn number_and_unit(text: &str) -> (&str, &str) {
    let (number, unit) = text.split_at(text.find(|it: char| !it.is_ascii_digit() && it != '.').unwrap_or(text.len()));
    (number, unit.trim_start())
}

/// Parses a size in bytes. As in Redis, `k` means 1,000 bytes and `kb` means 1,024. `Ki` and `KiB` also mean 1,024, and
/// `m`, `g` and `t` work the same way. A fraction such as `1.5` is only allowed with one of these units.
pub(super) fn read_bytes(text: &str) -> Option<usize> {
    let text = text.to_ascii_lowercase();
    let (number, unit) = number_and_unit(&text);
    if matches!(unit, "" | "b") {
        return number.parse().ok();
    }
    let (prefix, rest) = unit.split_at_checked(1)?;
    let base: u128 = match rest {
        "" => 1_000,
        "b" | "i" | "ib" => 1_024,
        _ => return None,
    };
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let digits: u128 = [whole, fraction].concat().parse().ok()?;
    let scaled = digits.checked_mul(base.pow("kmgt".find(prefix)? as u32 + 1))?;
    // Round up, so that a tiny size does not become 0, which often means "no limit".
    scaled.div_ceil(10_u128.checked_pow(fraction.len().try_into().ok()?)?).try_into().ok()
}

/// Whether a size is so small that its unit was probably forgotten, as in `512` for 512 MB.
pub(super) fn lacks_unit(text: &str) -> bool {
    matches!(text.trim_end().parse(), Ok(1..100_000_u64))
}

/// Whether a duration has the unit `M`, which means minutes in some programs and months in others.
pub(super) fn may_be_months(text: &str) -> bool {
    number_and_unit(text.trim()).1 == "M"
}

/// Parses a duration such as `90m`, `1h30m` or `1.5 days`. Every value except 0 needs a unit, because a plain `24`
/// could mean hours or seconds.
pub(crate) fn read_duration(text: &str) -> Option<Duration> {
    let exact = |text: &str| {
        let span: Span = text.parse().ok()?;
        Duration::try_from(span.to_duration(SpanRelativeTo::days_are_24_hours()).ok()?).ok()
    };
    let text = text.to_ascii_lowercase();
    match number_and_unit(&text) {
        (number, "") => (number.parse() == Ok(0.0)).then_some(Duration::ZERO),
        // jiff does not accept a fraction of a day, so parse one unit and multiply it by the number.
        (number, unit) if unit.chars().all(char::is_alphabetic) => {
            Duration::try_from_secs_f64(number.parse::<f64>().ok()? * exact(&format!("1{unit}"))?.as_secs_f64()).ok()
        }
        _ => exact(&text),
    }
}

/// Parses a positive duration, or a plain number of seconds. The upper bound keeps sums of times from overflowing.
pub fn read_seconds(text: &str) -> Option<Duration> {
    let time = read_duration(text).or_else(|| Duration::try_from_secs_f64(text.parse().ok()?).ok())?;
    (!time.is_zero() && time.as_secs() <= u32::MAX.into()).then_some(time)
}

/// Parses a list of members and their addresses. Returns `None` if the list is invalid or contains an ID twice.
pub(super) fn read_peers(text: &str) -> Option<BTreeMap<Id, String>> {
    let mut peers = BTreeMap::new();
    for peer in text.split(',') {
        let (id, address) = peer.trim().split_once('=')?;
        if peers.insert(read_id(id)?, read_address(address)?).is_some() {
            return None;
        }
    }
    Some(peers)
}

/// Whether an address of the form "host:port" is reachable only from this machine.
pub fn is_local(address: &str) -> bool {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let host = host.trim_start_matches('[').trim_end_matches(']');
    host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
}

pub(super) fn read_path(text: &str) -> Option<PathBuf> {
    (!text.is_empty()).then(|| PathBuf::from(text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_needs_its_unit() {
        let texts = ["0", "30s", "90M", "1.5 Hours", "1h30m", "1 hour 30 min", ".5d", "1d12h", "2000ms"];
        let seconds = [0, 30, 5_400, 5_400, 5_400, 5_400, 43_200, 129_600, 2];
        assert_eq!(texts.map(read_duration), seconds.map(|it| Some(Duration::from_secs(it))));
        for text in ["", "24", "h", "-1h", "1h ago", "1mo", "1..2h", "1e9d", "1 ä", &format!("{}d", "9".repeat(400))] {
            assert_eq!(read_duration(text), None, "{text}");
        }
        assert_eq!(["90", "9e1", "1m30s"].map(read_seconds), [Some(Duration::from_secs(90)); 3]);
    }

    proptest::proptest! {
        #[test]
        fn a_value_is_its_number_times_its_unit(number: u16, unit in 0..4_usize, rest in "\\PC*") {
            let (name, seconds) = [("s", 1), ("m", 60), ("h", 3_600), ("d", 86_400)][unit];
            let time = Duration::from_secs(u64::from(number) * seconds);
            assert_eq!(read_duration(&format!("{number}{name}")), Some(time));
            assert_eq!(read_duration(&format!("{number}{name}?{rest}")), None);
            let (name, bytes) = [("m", 1_000_000), ("kb", 1 << 10), ("Mi", 1 << 20), ("GiB", 1 << 30)][unit];
            assert_eq!(read_bytes(&format!("{number}.5{name}")), Some(usize::from(number) * bytes + bytes / 2));
            assert_eq!(read_bytes(&format!("{number}{rest}?")), None);
        }
    }
}
