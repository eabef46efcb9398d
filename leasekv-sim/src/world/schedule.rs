//! The schedule of a run: the times of the client requests, of events such as faults, and of the end.
//!
//! If a request and an event are due at the same time, their order depends on the config:
//!
//! - By default, the order is the same as in the course's own simulator. Like that program, this module keeps Unix
//!   times as floats, so rounding errors decide. If the floats are equal, the request comes first.
//! - With `punctual`, times are exact, and the event comes first.
//!
//! This module must not depend on what a request or an event does, nor on any clock.

use std::time::Duration;

use crate::config::Config;

/// A made-up Unix time for the start of every run, in seconds. The course's own simulator computes its schedule with
/// Unix times in `f64`, and this offset gives our times the same rounding errors. Any date from 2004 to 2038 (2^30 to
/// 2^31 seconds) would do.
const START_UNIX_TIME: f64 = 1.8e9;

/// An item of the schedule: a request, an event, or the end of the run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Due {
    /// The client request with this number, counted from 0.
    Request(u32),
    /// The event with this index in the config's list.
    Event(usize),
    /// The end of the run.
    End,
}

/// The requests and events that are still to come. All times count from the start of the run.
#[derive(Clone, Debug)]
pub(crate) struct Schedule {
    timing: RequestTiming,
    requests: u32,
    next_request: u32,
    /// The cached result of [`Schedule::peek`]. It is read often, and changes rarely.
    next: (Duration, Due),
    events: Vec<Duration>,
    next_event: usize,
    end: Duration,
}

/// The method by which the times of requests are calculated.
#[derive(Clone, Debug)]
enum RequestTiming {
    /// Each request's time is the previous request's time plus `step`. Rounding errors accumulate on purpose, as they
    /// do in the course's own simulator.
    Accumulated {
        /// The time of the next request.
        next: f64,
        /// The time between two requests.
        step: f64,
    },
    /// Each request's time is computed directly from its sequence number, so rounding errors do not accumulate.
    Punctual { start_wait: Duration, lifetime: Duration },
}

impl Schedule {
    pub(crate) fn new(config: &Config) -> Self {
        let base = START_UNIX_TIME + config.start_wait.as_secs_f64();
        let timing = match config.punctual {
            true => RequestTiming::Punctual { start_wait: config.start_wait, lifetime: config.lifetime },
            false => RequestTiming::Accumulated {
                next: base,
                step: config.lifetime.as_secs_f64() / f64::from(config.requests),
            },
        };
        let event_time = |time: Duration| match timing {
            RequestTiming::Punctual { start_wait, .. } => start_wait + time,
            RequestTiming::Accumulated { .. } => since_start(base + time.as_secs_f64()),
        };
        let mut schedule = Schedule {
            requests: config.requests,
            next_request: 0,
            next: (Duration::ZERO, Due::End),
            events: (config.events.iter()).map(|event| event_time(event.time)).collect(),
            next_event: 0,
            end: config.total(),
            timing,
        };
        schedule.next = schedule.find_next();
        schedule
    }

    /// Returns the next scheduled item and its time. In a tie, requests and events come before the end of the run.
    pub(crate) fn peek(&self) -> (Duration, Due) {
        self.next
    }

    fn find_next(&self) -> (Duration, Due) {
        let mut next = (self.end, Due::End);
        if self.next_request < self.requests {
            let time = match self.timing {
                RequestTiming::Accumulated { next, .. } => since_start(next),
                RequestTiming::Punctual { start_wait, lifetime } => {
                    let share = f64::from(self.next_request) / f64::from(self.requests);
                    start_wait + lifetime.mul_f64(share)
                }
            };
            if time <= next.0 {
                next = (time, Due::Request(self.next_request));
            }
        }
        if let Some(&time) = self.events.get(self.next_event) {
            let comes_first = match (&self.timing, next.1) {
                (RequestTiming::Accumulated { .. }, Due::Request(_)) => time < next.0,
                _ => time <= next.0,
            };
            if comes_first {
                next = (time, Due::Event(self.next_event));
            }
        }
        next
    }

    /// Removes and returns the next item, if it is due. Once the run is over, every call returns `Due::End`.
    pub(crate) fn take_due(&mut self, now: Duration) -> Option<Due> {
        let (time, due) = self.next;
        if time > now {
            return None;
        }
        match due {
            Due::Request(_) => {
                self.next_request += 1;
                if let RequestTiming::Accumulated { next, step } = &mut self.timing {
                    *next += *step;
                }
            }
            Due::Event(..) => self.next_event += 1,
            Due::End => {}
        }
        self.next = self.find_next();
        Some(due)
    }
}

/// Converts a Unix time to the time since the start of the run. Distinct times stay distinct, because a `Duration` has
/// a finer resolution than an `f64` of this size.
fn since_start(time: f64) -> Duration {
    Duration::from_secs_f64((time - START_UNIX_TIME).max(0.0))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::tests::config;
    use serde_json::json;

    fn whole(config: &Config) -> Vec<(Duration, Due)> {
        let mut schedule = Schedule::new(config);
        let mut seen = Vec::new();
        loop {
            let (time, due) = schedule.peek();
            assert_eq!(schedule.take_due(time - Duration::from_nanos(1)), None);
            assert_eq!(schedule.take_due(time), Some(due));
            seen.push((time, due));
            if due == Due::End {
                return seen;
            }
        }
    }

    fn example(punctual: bool) -> Config {
        config(json!({
            "requests": 5, "start_wait": 1, "end_wait": 1, "punctual": punctual,
            "events": [{"type": "kill_leader", "time": 2}, {"type": "part_end", "time": 6},
                       {"type": "kill_leader", "time": 6.1}]
        }))
    }

    /// Checks the order of a request and an event that are due at the same time. Here these are request 2 and event 0,
    /// both due 3 s into the run.
    #[test]
    fn of_what_coincides_the_request_comes_first_and_in_a_punctual_run_the_event() {
        let first = [(3, Due::Request(2)), (3, Due::Event(0))];
        for (punctual, at_the_tie) in [(false, first), (true, [first[1], first[0]])] {
            let mut expected = vec![(1, Due::Request(0)), (2, Due::Request(1))];
            expected.extend(at_the_tie);
            expected.extend([(4, Due::Request(3)), (5, Due::Request(4)), (7, Due::Event(1)), (7, Due::End)]);
            let seen = whole(&example(punctual));
            let seen: Vec<_> = (seen.iter())
                .map(|&(time, due)| {
                    assert_eq!(time.subsec_nanos(), 0);
                    (time.as_secs(), due)
                })
                .collect();
            assert_eq!(seen, expected, "punctual: {punctual}");
        }
    }

    /// Request times must be rounded exactly as in the course's own simulator, a Python program. The expected values
    /// were computed in Python: start at `START_UNIX_TIME` plus the default `start_wait` of 5 s, and add
    /// `lifetime / requests` for each request.
    #[test]
    fn times_are_added_up_and_rounded_as_the_program_does() {
        let of = |requests: u32, number: u32| {
            let config = config(json!({"lifetime": 30, "requests": requests}));
            let seen = whole(&config);
            let due = Due::Request(number);
            let found = seen.iter().find(|(_, seen)| *seen == due).unwrap();
            found.0.as_nanos()
        };
        assert_eq!(of(300, 0), 5_000_000_000);
        assert_eq!(of(300, 1), 5_099_999_905);
        assert_eq!(of(300, 150), 19_999_985_695);
        assert_eq!(of(400, 399), 34_925_019_026);
        assert_eq!(of(500, 250), 19_999_985_695);
    }

    /// Checks two things for the 17 configs of the standard test suite:
    /// - If a request and an event are due at the same time, the request comes first.
    /// - All other requests are at least 19 ms away from any event, so rounding cannot change their order.
    #[test]
    fn at_every_tie_of_the_seventeen_the_request_comes_first() {
        let mut ties = Vec::new();
        for test in crate::config::suite::TESTS {
            let file = format!("{}/configs/{}.json", concat!(env!("CARGO_MANIFEST_DIR"), "/.."), test.name);
            let config = Config::load(std::path::Path::new(&file)).unwrap();
            let seen = whole(&config);
            for (position, &(time, due)) in seen.iter().enumerate() {
                let Due::Event(event) = due else { continue };
                let before = seen[..position].iter().rev();
                let mut before = before.filter(|(_, due)| matches!(due, Due::Request(_)));
                let request = before.next().unwrap().0;
                let after = seen[position..].iter();
                let mut after = after.filter(|(_, due)| matches!(due, Due::Request(_)));
                let next = after.next().unwrap().0;
                assert!(next - time > Duration::from_millis(19), "{}", test.name);
                if time - request < Duration::from_millis(1) {
                    ties.push((test.name, config.events[event].time.as_secs()));
                } else {
                    let gap = (time - request).as_secs_f64();
                    assert!(gap > 0.019, "{} {gap}", test.name);
                }
            }
        }
        let expected = [
            ("crash-1", 15),
            ("crash-4", 8),
            ("crash-4", 16),
            ("partition-2", 5),
            ("partition-2", 10),
            ("partition-2", 18),
            ("partition-2", 23),
            ("partition-4", 5),
            ("partition-4", 10),
            ("partition-4", 18),
            ("partition-4", 23),
            ("advanced-1", 12),
            ("advanced-1", 15),
            ("advanced-2", 8),
            ("advanced-2", 16),
            ("advanced-4", 5),
            ("advanced-4", 8),
            ("advanced-4", 12),
            ("advanced-4", 15),
            ("advanced-4", 19),
            ("advanced-4", 21),
            ("advanced-4", 25),
        ];
        assert_eq!(ties, expected);
    }

    #[test]
    fn without_requests_only_events_come() {
        let config = config(json!({
            "requests": 0, "events": [{"type": "part_end", "time": 0}]
        }));
        let seen: Vec<Due> = whole(&config).into_iter().map(|(_, due)| due).collect();
        assert_eq!(seen, [Due::Event(0), Due::End]);
    }
}
