//! Records what holds up the members' messages, so that a check can bound a round trip without asking a server.

use std::collections::BTreeMap;
use std::time::Duration;

use super::defects::Route;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Wait {
    /// From a write until the receiver has read all that the sender has for it.
    Transit(Route),
    /// From a server's input, or from a freeze, until its output.
    Turn(usize),
}

#[derive(Default)]
struct History {
    waiting_since: Option<Duration>,
    /// The end and the length of each wait that was longer than all later ones.
    peaks: Vec<(Duration, Duration)>,
}

impl History {
    fn add(&mut self, end: Duration, length: Duration) {
        while self.peaks.pop_if(|(_, earlier)| *earlier <= length).is_some() {}
        self.peaks.push((end, length));
    }
}

#[derive(Default)]
pub(crate) struct Delays(BTreeMap<Wait, History>);

impl Delays {
    /// Does nothing if that wait has already begun.
    pub(crate) fn begin(&mut self, wait: Wait, now: Duration) {
        self.0.entry(wait).or_default().waiting_since.get_or_insert(now);
    }

    pub(crate) fn end(&mut self, wait: Wait, now: Duration) {
        let history = self.0.entry(wait).or_default();
        if let Some(since) = history.waiting_since.take() {
            history.add(now, now.saturating_sub(since));
        }
    }

    /// Records that messages may have been lost.
    pub(crate) fn note_loss(&mut self, wait: Wait, now: Duration) {
        self.0.entry(wait).or_default().add(now, Duration::MAX);
    }

    fn longest(&self, wait: Wait, since: Duration, now: Duration) -> Duration {
        self.0.get(&wait).map_or(Duration::ZERO, |History { waiting_since, peaks }| {
            let ended = peaks.iter().find(|(end, _)| *end >= since).map(|(_, length)| *length);
            ended.max(waiting_since.map(|at| now.saturating_sub(at))).unwrap_or_default()
        })
    }

    /// An upper bound for the round trips between `since` and `now`. One turn asks, one answers, and one reads the answer.
    pub(super) fn longest_round_trip(&self, (from, to): Route, since: Duration, now: Duration) -> Duration {
        [Wait::Turn(from), Wait::Transit((from, to)), Wait::Turn(to), Wait::Transit((to, from)), Wait::Turn(from)]
            .into_iter()
            .map(|wait| self.longest(wait, since, now))
            .fold(Duration::ZERO, Duration::saturating_add)
    }
}
