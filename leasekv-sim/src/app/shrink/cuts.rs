//! Proposes smaller versions of a config. This module must never run anything.

use std::fmt;
use std::time::Duration;

use serde_json::{Value, json};

use crate::config::{Config, MIN_LIFETIME_SECONDS, as_number};
use crate::verdict::causes::plural;

/// Pauses between events are not cut below this many seconds, so that an election still fits into them.
const MIN_PAUSE_SECONDS: f64 = 1.0;

/// The parts of a config that are cut. Times are in seconds from the first request.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Scenario {
    lifetime: f64,
    requests: u32,
    /// The events in order of time, each with its object from the config file.
    events: Vec<(f64, Value)>,
}

/// Proposes smaller scenarios, the boldest first, for one that fails at the given time. Each has less of the lifetime,
/// the requests or the events, and more of none, so a search ends.
type Cut = fn(&Scenario, Duration) -> Vec<Scenario>;

/// The kinds of cuts, in the order in which they are tried. Those that make all later runs cheaper come first.
pub(super) const CUTS: [Cut; 5] = [earlier_end, fewer_events, shorter_pauses, faster_pace, fewer_requests];

impl Scenario {
    pub(super) fn of(config: &Config) -> Scenario {
        let events = config.source["events"].as_array().into_iter().flatten();
        let mut events: Vec<_> = events.map(|it| (as_number(&it["time"]).unwrap_or(0.0), it.clone())).collect();
        events.sort_by(|a, b| a.0.total_cmp(&b.0));
        Scenario { lifetime: config.lifetime.as_secs_f64(), requests: config.requests, events }
    }

    /// Returns the text of a config file with this scenario, and the other settings of `original`.
    pub(super) fn config_file(&self, original: &Config, seed: u64) -> String {
        let event = |(time, event): &(f64, Value)| {
            let mut event = event.clone();
            event["time"] = json!(time);
            event
        };
        let mut file = original.source.clone();
        file["purpose"] = json!(crate::app::overwriting::SHRUNK_PURPOSE);
        file["seed"] = json!(seed);
        file["lifetime"] = json!(self.lifetime);
        file["requests"] = json!(self.requests);
        file["events"] = self.events.iter().map(event).collect();
        // Shares mean nothing for a handful of requests. With these limits, a corrected replica might still fail.
        for limit in ["get_fail", "put_fail", "get_generation_fail", "appends_batched"] {
            file["tests"][format!("maximum_{limit}_fraction")] = json!(1);
        }
        format!("{file:#}\n")
    }
}

impl fmt::Display for Scenario {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let requests = plural(u64::from(self.requests), "request");
        let events = plural(self.events.len() as u64, "event");
        write!(f, "lifetime {} s, {requests}, {events}", rounded(self.lifetime, 3))
    }
}

fn rounded(seconds: f64, decimals: i32) -> f64 {
    let scale = 10_f64.powi(decimals);
    (seconds * scale).round() / scale
}

/// Drops what comes after the failure. The remaining requests keep their times, so the run is the same up to there.
fn earlier_end(from: &Scenario, failure: Duration) -> Vec<Scenario> {
    let failure = failure.as_secs_f64();
    let mut cut = from.clone();
    cut.events.retain(|(time, _)| *time <= failure);
    if from.requests == 0 {
        cut.lifetime = failure.ceil().clamp(MIN_LIFETIME_SECONDS, from.lifetime);
    } else {
        let step = from.lifetime / f64::from(from.requests);
        let needed = ((failure / step).floor() + 1.0).max((MIN_LIFETIME_SECONDS / step).ceil());
        if needed < f64::from(from.requests) {
            cut.requests = needed as u32;
            cut.lifetime = rounded(needed * step, 9).max(MIN_LIFETIME_SECONDS);
        }
    }
    if cut == *from { Vec::new() } else { vec![cut] }
}

/// Drops all events, then each half of them, each quarter, and so on down to single events.
fn fewer_events(from: &Scenario, _: Duration) -> Vec<Scenario> {
    /// With more events than this, only groups of them are dropped. No search has the runs to try each one.
    const MAX_GROUPS: usize = 32;
    let count = from.events.len();
    let sizes = std::iter::successors(Some(count), |&size| (size > 1).then(|| size.div_ceil(2)));
    let sizes = sizes.filter(|&size| size > 0 && count.div_ceil(size) <= MAX_GROUPS);
    let groups = sizes.flat_map(|size| (0..count).step_by(size).rev().map(move |at| at..count.min(at + size)));
    let without = |group| {
        let mut cut = from.clone();
        cut.events.drain(group);
        cut
    };
    groups.map(without).collect()
}

/// Shortens the pause before an event, and drops the requests of the time saved.
fn shorter_pauses(from: &Scenario, _: Duration) -> Vec<Scenario> {
    /// Only the longest pauses are tried.
    const MAX_PAUSES: usize = 8;
    let time = |index: usize| from.events[index].0;
    let pause = |index: usize| time(index) - index.checked_sub(1).map_or(0.0, time);
    let mut longest: Vec<usize> = (0..from.events.len()).collect();
    longest.sort_by(|&a, &b| pause(b).total_cmp(&pause(a)));
    let mut cuts = Vec::new();
    for index in longest.into_iter().take(MAX_PAUSES) {
        for saved in [pause(index) - MIN_PAUSE_SECONDS, pause(index) / 2.0].map(f64::floor) {
            if saved < 1.0 || from.lifetime <= MIN_LIFETIME_SECONDS {
                continue;
            }
            let mut cut = from.clone();
            cut.lifetime = rounded(from.lifetime - saved, 3).max(MIN_LIFETIME_SECONDS);
            cut.requests = (f64::from(from.requests) * cut.lifetime / from.lifetime).round() as u32;
            cut.events[index..].iter_mut().for_each(|(time, _)| *time = rounded(*time - saved, 3).max(0.0));
            cuts.push(cut);
        }
    }
    cuts
}

/// Fits the same requests and events into a shorter lifetime.
fn faster_pace(from: &Scenario, _: Duration) -> Vec<Scenario> {
    let lifetimes = [0.0, 0.5, 0.75].map(|share| (from.lifetime * share).ceil().max(MIN_LIFETIME_SECONDS));
    let within = |lifetime: f64| {
        let mut cut = Scenario { lifetime, ..from.clone() };
        cut.events.iter_mut().for_each(|(time, _)| *time = rounded(*time * lifetime / from.lifetime, 3));
        cut
    };
    lifetimes.into_iter().filter(|&lifetime| lifetime < from.lifetime).map(within).collect()
}

/// Spreads fewer requests over the same lifetime.
fn fewer_requests(from: &Scenario, _: Duration) -> Vec<Scenario> {
    let all = from.requests;
    let counts = [1, all / 8, all / 4, all / 2, all * 3 / 4, all * 7 / 8, all.saturating_sub(1)];
    // One request stays, because a run without any fails even with a correct replica.
    let counts = counts.into_iter().filter(|requests| (1..all).contains(requests));
    counts.map(|requests| Scenario { requests, ..from.clone() }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::built_in;

    fn parse(text: &str) -> Config {
        Config::parse(text.as_bytes(), "config", "config".to_owned()).unwrap()
    }

    #[test]
    fn every_cut_of_every_built_in_config_is_a_valid_and_smaller_config() {
        for config in built_in::ALL.iter().map(|it| parse(it.text)) {
            let from = Scenario::of(&config);
            let size = |it: &Config| [it.lifetime.as_nanos(), it.requests.into(), it.events.len() as u128];
            for failure in [Duration::ZERO, config.lifetime / 2, config.total()] {
                for cut in CUTS.iter().flat_map(|cut| cut(&from, failure)) {
                    let (before, after) = (size(&config), size(&parse(&cut.config_file(&config, 1))));
                    assert!(after != before && after.iter().zip(before).all(|(a, b)| *a <= b), "{from} to {cut}");
                }
            }
        }
    }

    #[test]
    fn the_time_of_an_event_may_be_in_quotes() {
        let mut file = parse(built_in::ALL[0].text).source.clone();
        file["events"] = json!([{"type": "kill_leader", "time": "1.5"}]);
        assert_eq!(Scenario::of(&parse(&file.to_string())).events[0].0, 1.5);
    }

    #[test]
    fn an_earlier_end_keeps_the_rate_of_requests_and_the_events_before_the_failure() {
        let events = vec![(8.0, json!({"type": "kill_leader"})), (16.0, json!({"type": "kill_leader"}))];
        let from = Scenario { lifetime: 30.0, requests: 400, events: events.clone() };
        let cut = Scenario { lifetime: 10.05, requests: 134, events: events[..1].to_vec() };
        assert_eq!(earlier_end(&from, Duration::from_secs(10)), [cut]);
    }
}
