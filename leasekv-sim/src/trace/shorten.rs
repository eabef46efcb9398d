//! Limits the size of the trace of a run in real time.

use std::collections::BTreeMap;
use std::rc::Rc;

use rustc_hash::{FxHashMap, FxHashSet};
use serde::Serialize;
use serde_json::value::RawValue;

use super::cut;
use super::record::Trace;
use super::recording::to_raw_json;
use crate::record::journal::{Effect, Message, renumber};

const MB: usize = 1_000_000;
const MAX_MESSAGE_BYTES: usize = 20 * MB;
/// Each request keeps this many of its refused attempts.
const KEPT_REFUSALS: usize = 20;
/// The payloads of messages between replicas are kept whole until they add up to this.
const WHOLE_PAYLOAD_BYTES: usize = 8 * MB;
/// The most bytes of a later payload, and of each of its values.
const SHORT_PAYLOAD_BYTES: usize = 500;
const SHORT_VALUE_BYTES: usize = 50;
const MAX_OUTPUT_BYTES: usize = 6 * MB;

/// Adds a payload's size to `total`. Once that is large, leaves out the long values of the payload, such as log entries.
pub(crate) fn shorten_payload(payload: &mut Rc<[u8]>, total: &mut usize) {
    *total = total.saturating_add(payload.len());
    if *total <= WHOLE_PAYLOAD_BYTES || payload.len() <= SHORT_PAYLOAD_BYTES {
        return;
    }
    let without_long_values = || {
        let mut fields: BTreeMap<String, &RawValue> = serde_json::from_slice(payload)?;
        let mark = serde_json::from_str("\"(left out of the trace)\"")?;
        fields.values_mut().filter(|value| value.get().len() > SHORT_VALUE_BYTES).for_each(|value| *value = mark);
        serde_json::to_vec(&fields)
    };
    let mut short = without_long_values().unwrap_or_else(|_| payload.to_vec());
    short.truncate(SHORT_PAYLOAD_BYTES);
    *payload = short.into();
}

/// Shortens a trace to about 32 MB at most. Storms of retries go first, because the failure often comes after them.
pub(crate) fn shortened(mut trace: Trace) -> Trace {
    let (messages, failure_ns) = (trace.messages.len(), cut::failure_ns(&trace));
    // With `--trace` or `--report`, the run has recorded whole payloads.
    let mut total = 0;
    for message in trace.messages.iter_mut().filter(|message| message.mid.is_none()) {
        let mut payload = Rc::from(message.data.get().as_bytes());
        shorten_payload(&mut payload, &mut total);
        if payload.len() != message.data.get().len() {
            message.data = to_raw_json(&payload);
        }
    }
    if fitting(&trace.messages, MAX_MESSAGE_BYTES) < messages {
        remove_storms(&mut trace.messages);
        let failure = failure_ns.map(|time| trace.messages.partition_point(|it| it.time_ns <= time));
        let gaps = cut::gaps(&trace.messages, failure, MAX_MESSAGE_BYTES, size);
        let times = gaps.iter().map(|gap| [gap.start, gap.end - 1].map(|at| trace.messages[at].time_ns));
        trace.start.options["message_gaps"] = times.map(Vec::from).collect();
        gaps.into_iter().rev().for_each(|gap| drop(trace.messages.drain(gap)));
        renumber(&mut trace.messages);
    }
    let mut by_replica = BTreeMap::<_, Vec<_>>::new();
    trace.output.drain(..).for_each(|line| by_replica.entry(line.replica).or_default().push(line));
    let mut outputs: Vec<_> = by_replica.into_values().collect();
    // Those that printed least come first, so that the others get what they leave of their shares.
    outputs.sort_by_cached_key(|lines| lines.iter().map(|line| line.text.len()).sum::<usize>());
    let mut room = MAX_OUTPUT_BYTES;
    for (sharing, mut lines) in (1..=outputs.len()).rev().zip(outputs) {
        trace.end.output_left_out += cut::output(&mut lines, failure_ns, room / sharing, size);
        room = room.saturating_sub(lines.iter().map(size).sum());
        trace.output.append(&mut lines);
    }
    trace.output.sort_by_key(|line| line.time_ns);
    trace.states.truncate(fitting(&trace.states, 3 * MB));
    trace.leaders.truncate(fitting(&trace.leaders, MB));
    trace.notes.truncate(fitting(&trace.notes, MB));
    trace.violations.truncate(fitting(&trace.violations, MB));
    trace.end.left_out += messages - trace.messages.len();
    trace
}

/// The bytes of a record in a file.
fn size(record: &impl Serialize) -> usize {
    serde_json::to_vec(record).map_or(0, |line| line.len()) + "\"event\":\"violation\",\n".len()
}

/// How many of the first records fit into `bytes` of a file.
fn fitting(records: &[impl Serialize], mut bytes: usize) -> usize {
    records.iter().map_while(|record| bytes.checked_sub(size(record)).map(|left| bytes = left)).count()
}

/// Removes each request's later refused attempts with their answers.
pub(crate) fn remove_storms<D>(messages: &mut Vec<Message<D>>) {
    let requests: FxHashMap<_, _> = messages.iter().filter_map(|it| Some((&it.mid, it.request?))).collect();
    let mut refusals = FxHashMap::<_, usize>::default();
    let mut removed = FxHashSet::default();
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
    let mut kept = kept.iter().peekable();
    messages.retain(|message| kept.next_if_eq(&&message.number).is_some());
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::record::journal::{Data, Fate, Journal};
    use crate::trace::file;
    use crate::trace::record::{FORMAT, Output, Start, VERSION, Violation};
    use leasekv::id::Id;

    /// Shortens and rereads a trace of 40 MB: 1,000 attempts, of which only the last is not refused. Attempt
    /// `n` is made at `n` ns, and the run fails at 600 ns.
    fn reread(request_of_attempt: fn(u32) -> u32) -> Trace {
        let (replicas, clients) = (vec![Id(0)], vec![Id(1)]);
        let mut trace = Trace {
            start: Start { format: FORMAT.to_owned(), version: VERSION, replicas, clients, ..Start::default() },
            ..Trace::default()
        };
        let blank = Message::new(Duration::ZERO, (Id(0), Id(1)), "", Fate::UnderWay, to_raw_json(&[b'x'; 20_000]));
        for attempt in 0..1_000 {
            let effect = if attempt < 999 { Effect::Retry } else { Effect::Wrong };
            for (request, effect) in [(Some(request_of_attempt(attempt)), None), (None, Some(effect))] {
                let (number, mid) = (trace.messages.len(), Some(attempt.to_string()));
                trace.messages.push(Message { number, time_ns: attempt.into(), mid, request, effect, ..blank.clone() });
            }
        }
        trace.violations.push(Violation { time_ns: 600, ..Violation::default() });
        trace.end.time_ns = 1_000;
        let mut bytes = Vec::new();
        file::write(&shortened(trace), &mut bytes).unwrap();
        assert!(bytes.len() < 32 * MB);
        let trace = file::read(&bytes[..]).unwrap();
        assert_eq!(trace.messages.len() + trace.end.left_out, 2_000);
        trace
    }

    #[test]
    fn later_payloads_keep_only_their_short_values() {
        let append = format!(r#"{{"leader": "0001", "entries": ["{}"]}}"#, "x".repeat(30_000));
        let mut total = 0;
        let mut kept = |text: &str| {
            let mut payload = Rc::from(text.as_bytes());
            shorten_payload(&mut payload, &mut total);
            String::from_utf8(payload.to_vec()).unwrap()
        };
        assert_eq!((0..300).filter(|_| kept(&append) == append).count(), 8 * MB / append.len());
        assert_eq!(kept(&append), r#"{"entries":"(left out of the trace)","leader":"0001"}"#);
        assert_eq!(kept(&append[1..]), append[1..501], "it is no JSON");
    }

    #[test]
    fn whole_payloads_are_shortened_before_any_message_is_left_out() {
        let mut trace = Trace::default();
        let append = to_raw_json(format!(r#"{{"entries": "{}"}}"#, "x".repeat(30_000)).as_bytes());
        trace.messages = vec![Message::new(Duration::ZERO, (Id(0), Id(1)), "", Fate::Lost, append); 1_000];
        assert_eq!(shortened(trace).messages[999].data.get(), r#"{"entries":"(left out of the trace)"}"#);
    }

    #[test]
    fn long_lines_are_cut_before_any_is_left_out() {
        let mut trace = Trace::default();
        let line = Output { time_ns: 0, replica: Id(0), stream: "stdout".into(), text: "€".repeat(3_000) };
        trace.output = vec![line; 1_000];
        let output = shortened(trace).output;
        assert_eq!(output[500].text, "€".repeat(66) + "…");
        assert_eq!(output[999].text, "€".repeat(3_000));
    }

    #[test]
    fn each_replica_keeps_its_output_at_the_start_the_failure_and_the_end() {
        let mut trace = Trace::default();
        let evidence = serde_json::json!([{"time_ns": 5_000}, {"time_ns": 14_000}]);
        trace.end.results = serde_json::json!({"causes": [{"kind": "incorrect", "evidence": evidence}]});
        let line = |id, time_ns| Output { time_ns, replica: Id(id), stream: "stdout".into(), text: "x".repeat(500) };
        trace.output = (0..20_000).flat_map(|time| [line(0, time), line(1, time)]).collect();
        trace.output.insert(20_000, line(2, 10_000));
        let trace = shortened(trace);
        assert!((5 * MB..MAX_OUTPUT_BYTES + 1_000).contains(&trace.output.iter().map(size).sum()));
        for id in [0, 1] {
            assert!([0, 13_900, 14_000, 14_100, 19_999].iter().all(|time| trace.output.contains(&line(id, *time))));
        }
        assert!(trace.output.contains(&line(2, 10_000)));
        assert_eq!(trace.output.iter().filter(|line| line.text == cut::GAP_LINE).count(), 4);
        assert_eq!(trace.output.len() as u64 - 4 + trace.end.output_left_out, 40_001);
    }

    #[test]
    fn the_failure_after_a_storm_remains() {
        let messages = reread(|_| 0).messages;
        assert_eq!((messages.len(), messages[41].effect), (42, Some(Effect::Wrong)));
    }

    #[test]
    fn a_storm_is_removed_while_it_is_recorded() {
        let mut journal = Journal::default();
        journal.prune = remove_storms;
        let blank = Message::new(Duration::ZERO, (Id(0), Id(1)), "", Fate::UnderWay, Data::Peer(()));
        let mut delayed = 0;
        for attempt in 0..=60_000 {
            let mid = Some(attempt.to_string());
            journal.push(Message { mid: mid.clone(), request: Some(0), ..blank.clone() });
            let answer = journal.push(Message { mid, ..blank.clone() });
            journal.note_effect(answer, if attempt < 60_000 { Effect::Retry } else { Effect::Wrong });
            if attempt == 30_000 {
                delayed = journal.push(blank.clone());
            }
        }
        journal.note_arrived(delayed, Duration::from_nanos(7));
        journal.push(Message { copy_of: Some(delayed), ..blank });

        assert_eq!(journal.left_out(), 2 * (60_000 - 20));
        let messages = journal.into_messages();
        assert!(messages.iter().map(|message| message.number).eq(0..44));
        assert_eq!(messages[40].arrived_ns, Some(7));
        assert_eq!(messages[42].effect, Some(Effect::Wrong));
        assert_eq!(messages[43].copy_of, Some(40));
    }

    #[test]
    fn a_large_trace_without_a_storm_keeps_its_start_its_failure_and_its_end() {
        let trace = reread(|attempt| attempt);
        let gaps: Vec<[u64; 2]> = serde_json::from_value(trace.start.options["message_gaps"].clone()).unwrap();
        assert_eq!(gaps.len(), 2);
        for time in 0..1_000 {
            let is_whole = trace.messages.iter().filter(|it| it.time_ns == time).count() == 2;
            assert_eq!(is_whole, gaps.iter().all(|[from, to]| time < *from || *to < time), "{time}");
            assert!(is_whole || !matches!(time, ..100 | 500..700 | 900..), "{time}");
        }
    }
}
