//! Limits the size of the trace of a run in real time.

use std::collections::{HashMap, HashSet};

use serde::Serialize;

use super::record::Trace;
use crate::record::journal::{Effect, Message};

const MB: usize = 1_000_000;
const MAX_MESSAGE_BYTES: usize = 20 * MB;
/// Each request keeps this many of its refused attempts.
const KEPT_REFUSALS: usize = 20;

/// Shortens a trace to about 32 MB at most. Storms of retries go first, because the failure often comes after them.
pub(crate) fn shortened(mut trace: Trace) -> Trace {
    let (messages, lines) = (trace.messages.len(), trace.output.len());
    if fitting(&trace.messages, MAX_MESSAGE_BYTES) < messages {
        remove_storms(&mut trace.messages);
        trace.messages.truncate(fitting(&trace.messages, MAX_MESSAGE_BYTES));
    }
    trace.output.truncate(fitting(&trace.output, 6 * MB));
    trace.states.truncate(fitting(&trace.states, 3 * MB));
    trace.leaders.truncate(fitting(&trace.leaders, MB));
    trace.notes.truncate(fitting(&trace.notes, MB));
    trace.violations.truncate(fitting(&trace.violations, MB));
    trace.end.left_out += messages - trace.messages.len();
    trace.end.output_left_out += (lines - trace.output.len()) as u64;
    trace
}

/// How many of the first records fit into `bytes` of a file.
fn fitting(records: &[impl Serialize], bytes: usize) -> usize {
    let mut total = 0;
    let fits = |record: &_| {
        total += serde_json::to_vec(record).map_or(0, |line| line.len()) + "\"event\":\"violation\",\n".len();
        total <= bytes
    };
    records.iter().take_while(fits).count()
}

/// Removes each request's later refused attempts with their answers, and renumbers the other messages.
fn remove_storms(messages: &mut Vec<Message>) {
    let requests: HashMap<_, _> = messages.iter().filter_map(|it| Some((&it.mid, it.request?))).collect();
    let mut refusals = HashMap::<_, usize>::new();
    let mut removed = HashSet::new();
    for refusal in messages.iter().filter(|it| it.effect == Some(Effect::Retry)) {
        let count = refusals.entry(requests.get(&refusal.mid)).or_default();
        *count += 1;
        if *count > KEPT_REFUSALS {
            removed.insert(&refusal.mid);
        }
    }
    // An attempt that got a second answer may be the failure.
    for answer in messages.iter().filter(|it| it.effect.is_some_and(|effect| effect != Effect::Retry)) {
        removed.remove(&answer.mid);
    }
    let kept: Vec<_> = messages.iter().filter(|it| !removed.contains(&it.mid)).map(|it| it.number).collect();
    messages.retain_mut(|message| {
        message.copy_of = message.copy_of.and_then(|original| kept.binary_search(&original).ok());
        kept.binary_search(&message.number).map(|number| message.number = number).is_ok()
    });
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::record::journal::Fate;
    use crate::trace::record::{FORMAT, Start, VERSION};
    use crate::trace::{file, recording::to_raw_json};
    use leasekv::id::Id;

    /// Shortens and rereads a trace of 40 MB: 1,000 attempts, of which only the last is not refused.
    fn reread(request_of_attempt: fn(u32) -> u32) -> Trace {
        let (replicas, clients) = (vec![Id(0)], vec![Id(1)]);
        let mut trace =
            Trace::new(Start { format: FORMAT.to_owned(), version: VERSION, replicas, clients, ..Start::default() });
        let blank = Message::new(Duration::ZERO, (Id(0), Id(1)), "", Fate::UnderWay, to_raw_json(&[b'x'; 20_000]));
        for attempt in 0..1_000 {
            let effect = if attempt < 999 { Effect::Retry } else { Effect::Wrong };
            for (request, effect) in [(Some(request_of_attempt(attempt)), None), (None, Some(effect))] {
                let (number, mid) = (trace.messages.len(), Some(attempt.to_string()));
                trace.messages.push(Message { number, mid, request, effect, ..blank.clone() });
            }
        }
        let mut bytes = Vec::new();
        file::write(&shortened(trace), &mut bytes).unwrap();
        assert!(bytes.len() < 32 * MB);
        let trace = file::read(&bytes[..]).unwrap();
        assert_eq!(trace.messages.len() + trace.end.left_out, 2_000);
        trace
    }

    #[test]
    fn the_failure_after_a_storm_remains() {
        let messages = reread(|_| 0).messages;
        assert_eq!((messages.len(), messages[41].effect), (42, Some(Effect::Wrong)));
    }

    #[test]
    fn a_large_trace_without_a_storm_loses_its_end() {
        assert_eq!(reread(|attempt| attempt).messages[900].request, Some(450));
    }
}
