//! Reads and writes the options of a replica as text, for example `lease=300ms,message_price=5ms`.
//!
//! This module reads neither the environment nor the command line; the programs do.

use std::time::Duration;

use crate::consensus::Storage;
use crate::replica::Options;
use crate::routes::Plan;

const MAX_DURATION: Duration = Duration::from_secs(3_600);

/// The heartbeat interval to use if the user sets none, and the default is too long for the timeouts that the user has
/// set.
const FALLBACK_HEARTBEAT: Duration = Duration::from_millis(1_500);

/// The group of an option. `docs/bench/replica.md` lists the groups in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Group {
    /// Options that set timeouts and intervals.
    Timing,
    Limits,
    /// How entries are routed between replicas, and whether they are stored on disk.
    Tuning,
}

/// A mutable reference to an option's value, with one variant for each type of value.
enum Slot<'a> {
    Time(&'a mut Duration),
    Count(&'a mut u32),
    Size(&'a mut usize),
    Term(&'a mut u64),
    Plan(&'a mut Plan),
    Storage(&'a mut Storage),
}

impl Slot<'_> {
    fn text(&self) -> String {
        match self {
            Slot::Time(time) => format_duration(**time),
            Slot::Count(count) => count.to_string(),
            Slot::Size(size) => size.to_string(),
            Slot::Term(term) => term.to_string(),
            Slot::Plan(Plan::Route) => "route".to_owned(),
            Slot::Plan(Plan::Star) => "star".to_owned(),
            Slot::Storage(Storage::Memory) => "memory".to_owned(),
            Slot::Storage(Storage::Stable) => "disk".to_owned(),
        }
    }

    /// Parses `text` and sets the option. The error says what was expected.
    fn set(self, text: &str) -> Result<(), &'static str> {
        match self {
            Slot::Time(slot) => *slot = parse_duration(text)?,
            Slot::Count(slot) => *slot = text.parse().map_err(|_| "a whole number below 2^32")?,
            Slot::Size(slot) => *slot = text.parse().map_err(|_| "a whole number")?,
            Slot::Term(slot) => *slot = text.parse().map_err(|_| "a whole number")?,
            Slot::Plan(slot) => {
                *slot = match text {
                    "route" => Plan::Route,
                    "star" => Plan::Star,
                    _ => return Err("route or star"),
                }
            }
            Slot::Storage(slot) => {
                *slot = match text {
                    "memory" => Storage::Memory,
                    "disk" => Storage::Stable,
                    _ => return Err("memory or disk"),
                }
            }
        }
        Ok(())
    }
}

impl Options {
    /// Parses a comma-separated list of `name=value`. Options that are not listed keep their defaults. Durations need a
    /// unit: `250us`, `300ms` or `2s`. The bare word `prompt` is a preset that sets several options for low latency.
    ///
    /// # Errors
    ///
    /// One line that names the invalid option, its value and what was expected. If options conflict, the line states
    /// all violated constraints.
    pub fn from_text(text: &str) -> Result<Options, String> {
        let mut options = Options::default();
        options.set_from_text(text)?;
        Ok(options)
    }

    /// Sets the options named in `text`, and leaves the others unchanged.
    ///
    /// # Errors
    ///
    /// For the same reasons as [`from_text`](Self::from_text).
    pub fn set_from_text(&mut self, text: &str) -> Result<(), String> {
        for setting in text.split(',').map(str::trim).filter(|part| !part.is_empty()) {
            if setting == "prompt" {
                self.apply_prompt_preset();
                continue;
            }
            let (name, value) =
                setting.split_once('=').ok_or_else(|| format!("{setting:?}: expected name=value, or prompt"))?;
            self.set(name.trim(), value.trim())?;
        }
        if !text.contains("answerer_doubt") {
            let timing = &mut self.kv.timing;
            timing.answerer_doubt = timing.answerer_doubt.max(timing.answerer_patience);
            timing.answerer_doubt = timing.answerer_doubt.min(timing.effective_answerer_return());
        }
        if self.check().is_err() && !text.contains("heartbeat_interval") {
            let interval = &mut self.consensus.timing.heartbeat_interval;
            *interval = FALLBACK_HEARTBEAT.min(*interval);
        }
        self.check()
    }

    /// Applies the preset `prompt`, which cuts tail latency but costs about a third more messages on a lossy network.
    /// The leader resends a lost append soon, instead of waiting for the next put, and soon polls a silent answerer.
    fn apply_prompt_preset(&mut self) {
        self.routes.message_price = Duration::from_millis(1);
        self.kv.timing.answerer_doubt = self.kv.timing.answerer_patience;
    }

    /// The group, name and value of every option. [`from_text`](Self::from_text) can read the values.
    pub fn settings(&self) -> Vec<(Group, &'static str, String)> {
        let mut copy = self.clone();
        let slots = copy.slots().into_iter();
        slots.map(|(group, name, slot)| (group, name, slot.text())).collect()
    }

    /// The options that differ from their defaults, as text for [`from_text`](Self::from_text).
    pub fn changes(&self) -> String {
        let defaults = Options::default().settings();
        let changed = self.settings().into_iter().zip(defaults);
        changed
            .filter(|(own, default)| own != default)
            .map(|((_, name, value), _)| format!("{name}={value}"))
            .collect::<Vec<_>>()
            .join(",")
    }

    fn set(&mut self, name: &str, value: &str) -> Result<(), String> {
        let slot = self.slots().into_iter().find_map(|(_, known, slot)| (known == name).then_some(slot));
        let Some(slot) = slot else {
            let known: Vec<_> = self.slots().iter().map(|(_, known, _)| *known).collect();
            return Err(format!("unknown option {name:?}; the options are {}", known.join(", ")));
        };
        slot.set(value).map_err(|expected| format!("{name}: {value:?} is not {expected}"))
    }

    /// All options with their names. The structures are destructured field by field, so that a new option does not
    /// compile until it is listed here.
    fn slots(&mut self) -> Vec<(Group, &'static str, Slot<'_>)> {
        use crate::consensus::options as consensus;
        use crate::kv::options as kv;

        macro_rules! slots {
            ($($group:ident { $($kind:ident: $($name:ident),+;)+ })+) => {
                vec![$($($((Group::$group, stringify!($name), Slot::$kind($name)),)+)+)+]
            };
        }

        let Options {
            consensus: consensus::Options { members_change: _, timing, limits, storage },
            routes: crate::routes::Options { plan, burst_routes, message_price, remembered_attempts },
            kv: kv::Options { timing: kv_timing, limits: kv_limits },
        } = self;
        let consensus::Timing {
            lease,
            max_clock_drift_ppm,
            heartbeat_interval,
            election_timeout,
            first_election_timeout,
            leaderless_patience,
            leader_stickiness,
            suspected_stickiness,
            suspicion_patience,
            objection_time,
            campaign_retry_min,
            campaign_retry_max,
            campaign_timeout,
            retry_min,
            retry_max,
            quorum_doubt,
        } = timing;
        let kv::Timing {
            client_hold,
            client_hold_max,
            suspicion_window,
            answerer_patience,
            answerer_doubt,
            answerer_return,
        } = kv_timing;
        let consensus::Limits { max_append_bytes, max_append_entries, max_term_jump } = limits;
        let kv::Limits {
            max_held_requests,
            max_held_bytes,
            max_remembered_clients,
            max_remembered_puts,
            max_unsettled,
            max_put_bytes,
            log_floor,
            log_percent,
        } = kv_limits;
        slots! {
            Timing {
                Time: lease;
                Count: max_clock_drift_ppm;
                Time: heartbeat_interval, election_timeout, first_election_timeout, leaderless_patience,
                    leader_stickiness, suspected_stickiness, suspicion_patience, suspicion_window,
                    objection_time, campaign_retry_min, campaign_retry_max, campaign_timeout, retry_min,
                    retry_max, quorum_doubt, answerer_patience, answerer_doubt, answerer_return, client_hold,
                    client_hold_max;
            }
            Limits {
                Size: max_put_bytes, max_append_bytes, max_append_entries, max_unsettled,
                    max_held_requests, max_held_bytes, max_remembered_clients, max_remembered_puts;
                Term: max_term_jump;
                Size: log_floor;
                Count: log_percent;
            }
            Tuning {
                Time: message_price;
                Plan: plan;
                Count: burst_routes;
                Count: remembered_attempts;
                Storage: storage;
            }
        }
    }
}

/// Formats a duration in the largest unit in which it is a whole number.
fn format_duration(time: Duration) -> String {
    let micros = time.as_micros();
    match micros {
        _ if micros.is_multiple_of(1_000_000) => format!("{}s", micros / 1_000_000),
        _ if micros.is_multiple_of(1_000) => format!("{}ms", micros / 1_000),
        _ => format!("{micros}us"),
    }
}

/// Parses a duration with its unit, and rounds it to microseconds. The error says what was expected.
fn parse_duration(text: &str) -> Result<Duration, &'static str> {
    const EXPECTED: &str = "a time such as 250us, 300ms or 2s";
    let split = text.find(|c: char| c.is_ascii_alphabetic()).ok_or(EXPECTED)?;
    let (number, unit) = text.split_at(split);
    let number = number.trim().parse::<f64>().ok().filter(|number| *number >= 0.0).ok_or(EXPECTED)?;
    let micros = match unit {
        "us" => number,
        "ms" => number * 1e3,
        "s" => number * 1e6,
        _ => return Err(EXPECTED),
    };
    let time = Duration::from_micros(micros.round() as u64);
    if time > MAX_DURATION {
        return Err("a time of at most an hour");
    }
    Ok(time)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_not_named_keeps_its_default() {
        let options = Options::from_text("lease=0.25s, max_clock_drift_ppm=50,plan=star").expect("fits together");
        let mut expected = Options::default();
        expected.consensus.timing.lease = Duration::from_millis(250);
        expected.consensus.timing.max_clock_drift_ppm = 50;
        expected.routes.plan = Plan::Star;
        assert_eq!(options, expected);
        assert_eq!(Options::from_text(""), Ok(Options::default()));
    }

    #[test]
    fn prompt_stands_for_options_that_can_be_changed_again() {
        let options = Options::from_text("prompt, answerer_doubt=200ms").expect("well-formed");
        assert_eq!(options.changes(), "answerer_doubt=200ms,message_price=1ms");
    }

    #[test]
    fn what_was_changed_is_written_as_it_is_read() {
        assert_eq!(Options::default().changes(), "");
        let text = "lease=1500us,heartbeat_interval=1s,max_append_entries=8,plan=star";
        let options = Options::from_text(text).expect("fits together");
        assert_eq!(options.changes(), text);
        let all = options.settings().into_iter();
        let all: Vec<_> = all.map(|(_, name, value)| format!("{name}={value}")).collect();
        assert_eq!(Options::from_text(&all.join(",")), Ok(options));
    }

    #[test]
    fn mistakes_are_named() {
        for (text, part) in [
            ("lease", "name=value"),
            ("leese=1s", "unknown option \"leese\"; the options are lease,"),
            ("lease=300", "lease: \"300\" is not a time such as 250us, 300ms or 2s"),
            ("lease=-0.5s", "is not a time"),
            ("lease=2h", "is not a time"),
            ("lease=99999s", "is not a time of at most an hour"),
            ("max_put_bytes=-1", "max_put_bytes: \"-1\" is not a whole number"),
            ("plan=ring", "plan: \"ring\" is not route or star"),
            ("heartbeat_interval=20s", "election_timeout at least"),
            ("max_put_bytes=65000", "max_put_bytes and max_append_bytes must be at most"),
        ] {
            let message = Options::from_text(text).expect_err(text);
            assert!(message.contains(part), "{text}: {message}");
        }
    }

    #[test]
    fn one_message_names_all_that_must_change() {
        let waits = ["heartbeat_interval", "leader_stickiness", "suspected_stickiness", "suspicion_patience"];
        for (text, expected) in [
            ("election_timeout=2500ms", &waits[..1]),
            ("election_timeout=1s", &waits[..2]),
            ("election_timeout=80ms", &waits),
            (
                "lease=0s,burst_routes=0,client_hold=0s,max_unsettled=1",
                &["lease", "burst_routes", "client_hold", "max_unsettled"],
            ),
        ] {
            let message = Options::from_text(text).expect_err(text);
            let named: Vec<_> = message.split("; ").filter_map(|it| it.split(' ').next()).collect();
            assert_eq!(named, expected, "{message}");
        }
    }

    #[test]
    fn the_examples_on_the_page_of_options_are_accepted() {
        let words = include_str!("../docs/bench/replica.md").split_whitespace();
        let examples: Vec<_> = words.filter_map(|it| it.strip_prefix("LEASEKV_OPTIONS=")).collect();
        assert!(examples.iter().any(|it| it.contains("election_timeout")));
        for text in examples {
            Options::from_text(text).expect(text);
        }
    }

    #[test]
    fn the_default_heartbeat_interval_yields_to_shorter_timeouts() {
        for text in ["election_timeout=3s", "leader_stickiness=1800ms"] {
            let timing = Options::from_text(text).expect(text).consensus.timing;
            assert_eq!(timing.heartbeat_interval, Duration::from_millis(1_500));
            assert!(Options::from_text(&format!("{text},heartbeat_interval=1900ms")).is_err());
        }
    }

    #[test]
    fn the_default_of_answerer_doubt_stays_between_its_bounds() {
        for (text, ms) in [("answerer_patience=10ms,answerer_return=50ms", 50), ("answerer_patience=5s", 5_000)] {
            let timing = Options::from_text(text).expect(text).kv.timing;
            assert_eq!(timing.answerer_doubt, Duration::from_millis(ms));
            assert!(Options::from_text(&format!("{text},answerer_doubt=4s")).is_err());
        }
        assert!(Options::from_text("answerer_return=2s,answerer_patience=5s").is_err());
    }

    #[test]
    fn the_default_of_answerer_return_yields_to_longer_waits() {
        for (text, seconds) in
            [("", 6), ("answerer_doubt=9s", 9), ("answerer_patience=5s", 6), ("answerer_patience=7s", 7)]
        {
            let options = Options::from_text(text).expect(text);
            assert_eq!(options.kv.timing.effective_answerer_return(), Duration::from_secs(seconds));
            assert_eq!(Options::from_text(&options.changes()), Ok(options));
        }
        let mut options = Options::default();
        options.kv.timing.answerer_patience = Duration::from_secs(5);
        options.kv.timing.answerer_doubt = Duration::from_secs(10);
        assert_eq!(options.check(), Ok(()));
        assert_eq!(options.set_from_text("lease=200ms"), Ok(()));
        assert_eq!(options.changes(), "lease=200ms,answerer_patience=5s,answerer_doubt=10s");
    }

    #[test]
    fn the_page_of_options_lists_each_in_its_group_with_its_default() {
        let page = include_str!("../docs/bench/replica.md");
        let (_, section) = page.split_once("\n## Options\n").expect("the section");
        let mut group = None;
        let mut listed = Vec::new();
        for line in section.lines() {
            match line {
                "### Timing" => group = Some(Group::Timing),
                "### Limits of sizes" => group = Some(Group::Limits),
                "### Tuning" => group = Some(Group::Tuning),
                _ => {}
            }
            if let Some(row) = line.strip_prefix("| `") {
                let cells: Vec<&str> = row.split('|').map(str::trim).collect();
                let [name, default, meaning, ..] = cells[..] else {
                    panic!("{line}");
                };
                assert!(!meaning.is_empty(), "{line}: what is it?");
                let name = name.trim_end_matches('`').to_owned();
                listed.push((group.expect("below a heading"), name, default.to_owned()));
            }
        }
        let settings = Options::default().settings().into_iter();
        let settings: Vec<_> = settings.map(|(group, name, value)| (group, name.to_owned(), value)).collect();
        assert_eq!(listed, settings);
    }
}
