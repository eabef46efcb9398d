//! Judges a run by its faults and messages alone: answers must come with a majority, and quiet without one.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use leasekv::id::Id;
use leasekv_sim::config::Config;
use leasekv_sim::drivers::virtual_time::run::run;
use leasekv_sim::drivers::virtual_time::run_spec::RunSpec;
use leasekv_sim::fault::FaultKind;
use leasekv_sim::protocol::message::Op;
use leasekv_sim::record::history::{HistoryEvent, HistoryKind};
use leasekv_sim::record::journal::Message;
use serde_json::Value;

use super::configs::Network;

/// A rate of messages is measured over at least this time.
const SHORTEST_SAMPLE: Duration = Duration::from_secs(4);

#[derive(Debug, Default)]
pub(crate) struct Judgement {
    /// The number of requests that had to meet the deadline, and did.
    pub in_time: usize,
    /// The wait of each late request. An unanswered one waits until the end of the run.
    pub late: Vec<Range<Duration>>,
    /// The most messages per second and running replica in a period without a majority.
    pub rate_without_majority: Option<f64>,
}

/// The faults that are in effect.
#[derive(Default)]
struct Faults {
    dead: BTreeSet<Id>,
    paused: BTreeSet<Id>,
    sides: Vec<Vec<Id>>,
    cuts: Vec<(Id, Id)>,
}

impl Faults {
    fn apply(&mut self, fault: &FaultKind) {
        match fault {
            FaultKind::Kill { replica, .. } | FaultKind::Died { replica } => {
                self.dead.insert(*replica);
                self.paused.remove(replica);
            }
            FaultKind::Start { replica, .. } => _ = self.dead.remove(replica),
            FaultKind::Pause { replica } => _ = self.paused.insert(*replica),
            FaultKind::Resume { replica } => _ = self.paused.remove(replica),
            FaultKind::Split(partition) => self.sides.clone_from(&partition.sides),
            FaultKind::Cut { cut } => self.cuts.push(*cut),
            FaultKind::Heal => (self.sides, self.cuts) = Default::default(),
        }
    }

    fn runs(&self, id: Id) -> bool {
        !self.dead.contains(&id) && !self.paused.contains(&id)
    }

    fn connects(&self, one: Id, other: Id) -> bool {
        let has_both = |side: &Vec<Id>| side.contains(&one) && side.contains(&other);
        let is_cut = self.cuts.contains(&(one, other)) || self.cuts.contains(&(other, one));
        one == other || (self.sides.is_empty() || self.sides.iter().any(has_both)) && !is_cut
    }

    /// Whether some `size` of the `candidates` all reach each other.
    fn has_connected(&self, candidates: &[Id], size: usize) -> bool {
        size == 0
            || candidates.iter().enumerate().any(|(at, &first)| {
                let mut others = candidates[at + 1..].to_vec();
                others.retain(|&other| self.connects(first, other));
                self.has_connected(&others, size - 1)
            })
    }
}

struct Request<'a> {
    first: &'a HistoryEvent,
    ok: Option<&'a HistoryEvent>,
}

fn requests(history: &[HistoryEvent]) -> Vec<Request<'_>> {
    let mut requests = BTreeMap::new();
    for event in history {
        let request = requests.entry(event.request).or_insert(Request { first: event, ok: None });
        request.ok = request.ok.or((event.event == HistoryKind::Ok).then_some(event));
    }
    requests.into_values().collect()
}

fn time(message: &Message) -> Duration {
    Duration::from_nanos(message.time_ns)
}

/// Whether `late` waits at a dead or paused replica when it is `due`, or behind its client's unsettled put to the same
/// key. A put is unsettled if it has no `ok` yet, or if its answerer was cut off before it could tell that replica.
fn is_excused(late: &HistoryEvent, due: Duration, all: &[Request<'_>], messages: &[Message], faults: &Faults) -> bool {
    let messages = &messages[..messages.partition_point(|message| time(message) <= due)];
    let holder = messages.iter().rfind(|message| message.request == Some(late.request)).unwrap().to;
    let is_unreported = |ok: &HistoryEvent| {
        let at = messages.iter().position(|message| message.to == ok.client && time(message) == ok.time).unwrap();
        let answerer = messages[at].from;
        let tells =
            |message: &Message| (message.from, message.to) == (answerer, holder) && message.arrived_ns.is_some();
        !(faults.runs(answerer) && faults.connects(answerer, holder) || messages[at..].iter().any(tells))
    };
    let is_unsettled = |Request { first, ok }: &Request<'_>| {
        (first.op, first.client, &first.key) == (Op::Put, late.client, &late.key)
            && first.request < late.request
            && ok.is_none_or(|ok| ok.time > late.time || is_unreported(ok))
    };
    !faults.runs(holder) || all.iter().any(is_unsettled)
}

/// Plays `config`, and judges each period between two faults.
///
/// # Panics
///
/// If the run breaks a rule of safety.
pub(crate) fn judge(network: &Network, config: &Value, seed: u64) -> Judgement {
    let config = Arc::new(Config::parse(config.to_string().as_bytes(), "random", "random".to_owned()).unwrap());
    let spec = RunSpec::new(Arc::clone(&config), seed);
    // Recording is slow, so the run is repeated with it only if the messages are needed.
    let recorded = RunSpec { keep_recording: true, check_steps: false, keep_history: false, ..spec.clone() };
    let messages = LazyCell::new(|| run(&recorded).recording.unwrap().messages);
    let run = run(&spec);
    assert_eq!(run.violation, None, "seed {seed}");
    assert!(run.report.complete && run.report.linearizability.is_linearizable() != Some(false), "seed {seed}");
    let (requests, changes) = (requests(run.report.history.as_ref().unwrap()), &run.report.timeline.faults);
    let (mut judgement, mut faults) = (Judgement::default(), Faults::default());
    let mut since = Duration::ZERO;
    for change in changes.iter().map(Some).chain([None]) {
        let period = since + network.grace..change.map_or(run.report.duration, |change| change.time);
        let running: Vec<Id> = (0..config.replicas as u16).map(Id).filter(|&id| faults.runs(id)).collect();
        let quorum = config.replicas / 2 + 1;
        // After one-way cuts, a route may find a quorum although no majority is connected. Nothing is demanded then.
        let sides = Faults { sides: faults.sides.clone(), ..Faults::default() };
        if faults.has_connected(&running, quorum) {
            for Request { first, ok } in &requests {
                let (due, done) = (first.time + network.deadline, ok.map_or(run.report.duration, |ok| ok.time));
                if !period.contains(&first.time) || !period.contains(&due) {
                    continue;
                }
                if done <= due {
                    judgement.in_time += 1;
                } else if !is_excused(first, due, &requests, &messages, &faults) {
                    judgement.late.push(first.time..done);
                }
            }
        } else if !sides.has_connected(&running, quorum) && period.start + SHORTEST_SAMPLE <= period.end {
            let messages = messages.iter().filter(|message| message.mid.is_none());
            let count = messages.filter(|message| period.contains(&time(message))).count();
            let rate = count as f64 / running.len().max(1) as f64 / (period.end - period.start).as_secs_f64();
            judgement.rate_without_majority = Some(judgement.rate_without_majority.unwrap_or(0.0).max(rate));
        }
        if let Some(change) = change {
            faults.apply(&change.kind);
            since = change.time;
        }
    }
    judgement
}
