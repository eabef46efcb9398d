//! Logs who has done what, and counts what was denied. No client can reset these counts.

use std::collections::BTreeMap;
use std::fmt::Display;

use log::{Level, log};

use crate::Spec;
use crate::line_limit::LineLimit;
use crate::rights::{Denial, Requester};

/// Operators select all lines of the server with `RUST_LOG=leasekv_server`.
const TARGET: &str = "leasekv_server::redis::statistics::audit";

/// A request counts as repeated if it has last come within so many ticks.
const REPETITION_TICKS: u8 = 10;
const MAX_SERIES: usize = 256;
/// A series logs this many events. Later ones are only counted.
const LINES_PER_SERIES: usize = 5;
/// A series reports its count after 2, 4, 8, ... ticks, and from this age on at this interval.
const REPORT_TICKS: u64 = 32;

/// Each topic has its own limit of lines, so that a flood of one hides nothing of the others.
#[derive(Clone, Copy, Debug)]
pub enum Topic {
    FailedLogins,
    Refusals,
    Flushes,
    Settings,
    Functions,
    Members,
}

/// The name and the level of each [`Topic`].
const TOPICS: [(&str, Level); 6] = [
    ("failed logins", Level::Warn),
    ("refusals", Level::Warn),
    ("flushes", Level::Info),
    ("changes of settings", Level::Info),
    ("changes of functions", Level::Info),
    ("changes of members", Level::Info),
];

/// Events that differ only in the client's port, or in a refused key or channel. It ends when it has nothing to report.
#[derive(Debug, Default)]
struct Series {
    logged: Vec<String>,
    /// The number of events that were left out since the last report, and the last of them.
    count: u64,
    last: String,
    ticks: u64,
}

#[derive(Debug, Default)]
pub struct Audit {
    /// By their topic, and what their lines have in common.
    series: BTreeMap<(usize, String), Series>,
    limits: [LineLimit; TOPICS.len()],
    /// The last argument of `is_repeated`, and the ticks for which it still counts.
    last_request: (String, u8),
    pub failed_logins: u64,
    pub denied_commands: u64,
    pub denied_keys: u64,
    pub denied_channels: u64,
}

impl Audit {
    /// `line` must have only [`quoted`] words of clients, and no password.
    pub fn log(&mut self, topic: Topic, line: String) {
        let words = line.split(' ').take_while(|word| !(matches!(topic, Topic::Refusals) && word.starts_with('"')));
        let key: (usize, String) = (topic as usize, words.map(without_port).collect());
        if let Some(series) = self.series.get_mut(&key)
            && (series.logged.len() == LINES_PER_SERIES || series.logged.contains(&line))
        {
            (series.count, series.last) = (series.count + 1, line);
        } else if let Some(line) = self.limits[topic as usize].admit(line) {
            log!(target: TARGET, TOPICS[topic as usize].1, "{line}");
            // Each change keeps its own line, because its time matters for a restore.
            let is_denial = matches!(topic, Topic::FailedLogins | Topic::Refusals);
            if is_denial && (self.series.len() < MAX_SERIES || self.series.contains_key(&key)) {
                self.series.entry(key).or_default().logged.push(line);
            }
        }
    }

    /// `user` must be `None` unless it exists: people type passwords in its place.
    pub fn note_failed_login(&mut self, from: impl Display, user: Option<&str>) {
        self.failed_logins += 1;
        let user = user.map_or("an unknown user".to_owned(), |name| format!("user {name}"));
        self.log(Topic::FailedLogins, format!("failed login from {from} as {user}"));
    }

    /// `who` names the client, or its script.
    pub fn note_denial(&mut self, who: impl Display, command: &str, denial: Denial<'_>) {
        let (count, what) = match denial {
            Denial::Command(name) => (&mut self.denied_commands, name.to_owned()),
            Denial::Key(key) => (&mut self.denied_keys, format!("{command} on the key {}", quoted(key))),
            Denial::SortOption(option) => (&mut self.denied_keys, format!("{command} with {option}")),
            Denial::Channel(name) => (&mut self.denied_channels, format!("{command} on the channel {}", quoted(name))),
        };
        *count += 1;
        self.log(Topic::Refusals, format!("{who} is refused {what}"));
    }

    pub fn note_flush(&mut self, requester: &Requester, flush: &Spec) {
        let (who, name) = (&requester.label, flush.name.to_uppercase());
        self.log(Topic::Flushes, format!("{who} has run {name} in a request with a script"));
    }

    pub fn is_repeated(&mut self, request: String) -> bool {
        let (last, ticks) = std::mem::replace(&mut self.last_request, (request, REPETITION_TICKS));
        ticks > 0 && last == self.last_request.0
    }

    /// Is called once a second.
    pub fn tick(&mut self) {
        self.last_request.1 = self.last_request.1.saturating_sub(1);
        self.series.retain(|(topic, _), Series { count, last, ticks, .. }| {
            *ticks += 1;
            let is_due = *ticks > 1 && ticks.is_power_of_two() || ticks.is_multiple_of(REPORT_TICKS);
            if is_due && *count > 0 {
                log!(target: TARGET, TOPICS[*topic].1, "further {}: {count}; the last: {last}", TOPICS[*topic].0);
            }
            !is_due || std::mem::take(count) > 0
        });
        for (limit, (name, level)) in self.limits.iter_mut().zip(TOPICS) {
            if let Some((count, last)) = limit.tick() {
                log!(target: TARGET, level, "further {name}: {count}; the last: {last}");
            }
        }
    }
}

/// Drops the port from a client's address. Other words stay as they are.
fn without_port(word: &str) -> &str {
    word.rsplit_once(':').filter(|(_, port)| port.parse::<u16>().is_ok()).map_or(word, |(host, _)| host)
}

/// A client's word for the log: shortened, escaped and in quotes.
pub fn quoted(word: &[u8]) -> String {
    let (shown, rest) = word.split_at(word.len().min(100));
    format!("\"{}\"{}", shown.escape_ascii(), if rest.is_empty() { "" } else { "..." })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repetitions_are_reported_at_intervals_that_grow_to_32_s_until_there_are_none() {
        let mut audit = Audit::default();
        let reported = (1..=128).filter(|_| {
            (0..2).for_each(|_| audit.note_failed_login("host:1", None));
            audit.tick();
            audit.series.values().all(|series| series.count == 0)
        });
        assert_eq!(Vec::from_iter(reported), [2, 4, 8, 16, 32, 64, 96, 128]);
        (0..32).for_each(|_| audit.tick());
        assert!(audit.series.is_empty());
    }

    #[test]
    fn series_and_their_lines_have_limits() {
        let mut audit = Audit::default();
        (1..=8).for_each(|port| audit.note_failed_login(format!("host:{port}"), None));
        assert_eq!(Vec::from_iter(audit.series.values().map(|it| (it.logged.len(), it.count))), [(5, 3)]);
        for host in 0..300 {
            audit.limits = Default::default();
            audit.note_failed_login(format!("host{host}:1"), None);
        }
        assert_eq!(audit.series.len(), 256);
    }

    #[test]
    fn a_request_counts_as_repeated_for_ten_seconds() {
        let mut audit = Audit::default();
        for (seconds, request, is_repeated) in [(0, "a", false), (9, "a", true), (10, "a", false), (0, "b", false)] {
            (0..seconds).for_each(|_| audit.tick());
            assert_eq!(audit.is_repeated(request.to_owned()), is_repeated, "{request} after {seconds} s");
        }
    }
}
