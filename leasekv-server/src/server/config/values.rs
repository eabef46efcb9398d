//! Parses the values of options.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use leasekv::consensus::Index;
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

/// Parses a list of log indices that are separated by commas.
pub fn read_indices(text: &str) -> Option<BTreeSet<Index>> {
    let index = |word: &str| word.trim().parse().ok().filter(|it| *it > 0).map(Index);
    text.split(',').map(index).collect()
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

/// Parses a number of bytes with an optional unit, as in Redis: `k` means 1,000 bytes and `kb` 1,024 bytes.
pub(super) fn read_bytes(text: &str) -> Option<usize> {
    let digits = text.len() - text.trim_start_matches(|digit: char| digit.is_ascii_digit()).len();
    let (number, unit) = text.split_at(digits);
    let unit = match unit.to_ascii_lowercase().as_str() {
        "" | "b" => 1,
        "k" => 1_000,
        "kb" => 1 << 10,
        "m" => 1_000_000,
        "mb" => 1 << 20,
        "g" => 1_000_000_000,
        "gb" => 1 << 30,
        _ => return None,
    };
    number.parse::<usize>().ok()?.checked_mul(unit)
}

/// Parses a positive number of seconds, which may have a fraction. The upper bound keeps sums of times from overflowing.
pub(super) fn read_seconds(text: &str) -> Option<Duration> {
    let time = Duration::try_from_secs_f64(text.parse().ok()?).ok()?;
    (!time.is_zero() && time <= Duration::from_secs(1_000_000)).then_some(time)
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
