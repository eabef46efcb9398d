//! Converts a trace to the compact JSON that is embedded in its HTML page. To save space, tables are stored by column,
//! and names are replaced by numbers. `assets/model.js` reads this JSON.

use std::borrow::Cow;
use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use serde_json::value::{RawValue, to_raw_value};

use super::bands::{self, Band};
use super::code::Code;
use super::printed::{self, Output};
use crate::record::journal::Message;
use crate::record::timeline::{Claims, Fault, Leader, Note, Reign};
use crate::trace::cut;
use crate::trace::record::{End, Start, State, Trace, Violation};
use leasekv::course::state::StateChange;
use leasekv::id::Id;

/// The maximum size of the data in an HTML page, in bytes. It keeps the page below 10 MB. If a trace is too large, the
/// page leaves out details.
const MAX_BYTES: usize = 9_000_000;
/// The size limits for the first try at building the HTML page. They are halved until the page is small enough.
const INITIAL_BUDGET: Budget =
    Budget { datagrams_bytes: 6_000_000, messages: 30_000, states: 60_000, output_bytes: 4_000_000 };
/// Once an HTML page is down to about this many messages, it is not shrunk further, even if it is still too large.
const MIN_MESSAGES: usize = 1_000;
/// The minimum number of bytes that remain of a truncated datagram.
const MIN_CUT_BYTES: usize = 64;
/// The maximum number of message types that are shown separately. A third-party replica may send any number of types.
const MAX_KINDS: usize = 24;
/// The HTML page shows at most this many characters of a message type's name.
const MAX_KIND_CHARACTERS: usize = 32;
/// If there are too many message types to show, the rarest are grouped under this label.
const OTHER_KINDS: &str = "(other types)";

#[derive(Serialize)]
struct Data<'a> {
    start: &'a Start,
    end: &'a End,
    /// The names of the message types.
    kinds: Vec<String>,
    /// The participants: replicas, then clients.
    parties: Vec<Id>,
    messages: Messages<'a>,
    /// The number of messages in the trace.
    total: usize,
    /// Summaries of the messages that are not shown individually, one for each group of similar messages.
    bands: Vec<Band>,
    attempts: Attempts<'a>,
    states: States<'a>,
    output: Output<'a>,
    leaders: &'a [Leader],
    /// When each replica named itself as the leader. `None` if none did, or if the trace has replica states, or gaps in
    /// its messages.
    claims: Option<Vec<Reign>>,
    faults: &'a [Fault],
    notes: &'a [Note],
    violations: &'a [Violation],
    /// A Python program's source and variables.
    #[serde(skip_serializing_if = "Option::is_none")]
    code: Option<&'a RawValue>,
    /// The file name of the suite's index, which is in the same folder.
    #[serde(skip_serializing_if = "Option::is_none")]
    index: Option<&'a str>,
}

/// A table of messages, stored by column: message `i` is `from[i]`, `to[i]`, and so on. Senders, receivers, message
/// types and client requests are indices into other tables, with -1 for none.
#[derive(Default, Serialize)]
struct Messages<'a> {
    from: Vec<i32>,
    to: Vec<i32>,
    kind: Vec<usize>,
    sent: Vec<u64>,
    /// Each message's arrival time. A negative value `-t` means that the simulator processed the message at time `t`,
    /// but it never arrived.
    end: Vec<i64>,
    fate: Vec<u8>,
    effect: Vec<i8>,
    attempt: Vec<i32>,
    /// Maps the index of each duplicate that the network made to the index of its original.
    copies: BTreeMap<usize, usize>,
    /// Each message's index in the full trace. Filled only if the HTML page omits some messages.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    number: Vec<usize>,
    /// Each message's Raft term, or -1 if it has none. This column is a fallback, filled only if the trace has no
    /// replica states to take the terms from.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    term: Vec<i64>,
    /// For each message between replicas, the client requests whose message IDs appear in it. They are given as indices
    /// into `Attempts`.
    related: BTreeMap<usize, Vec<usize>>,
    data: Vec<Cow<'a, RawValue>>,
    /// Where a Python program sent and read each message.
    #[serde(skip_serializing_if = "Option::is_none")]
    code: Option<Value>,
}

/// A table of attempts, stored by column. An attempt is one transmission of a client's request: the first or a retry.
#[derive(Default, Serialize)]
struct Attempts<'a> {
    mid: Vec<&'a str>,
    request: Vec<u32>,
    client: Vec<i32>,
    /// The index of the message that carried each attempt.
    message: Vec<usize>,
    put: Vec<u8>,
    key: Vec<String>,
    value: Vec<String>,
}

#[derive(Default, Serialize)]
struct States<'a> {
    time: Vec<u64>,
    replica: Vec<i32>,
    causes: Vec<Option<Vec<usize>>>,
    change: Vec<Cow<'a, StateChange>>,
    /// Whether this table was reduced to changes of role, term, vote and leader, to keep the HTML page small.
    thinned: bool,
}

/// Limits on how much of a trace its HTML page includes.
#[derive(Clone, Copy, Debug)]
struct Budget {
    /// The maximum total size of the datagrams, in bytes. To stay within it, the longest datagrams are truncated first.
    datagrams_bytes: usize,
    /// The approximate maximum number of messages that are shown individually. The rest are only summarized.
    messages: usize,
    /// The maximum number of replica state changes on the page.
    states: usize,
    /// The largest total length of the replicas' output, in bytes.
    output_bytes: usize,
}

/// Converts a trace to the JSON for its HTML page. `term_key` names the message field that holds the Raft term.
pub(super) fn to_json(trace: &Trace, term_key: &str, code: Option<Code<'_>>, index: Option<&str>) -> String {
    let program = code.map(|it| to_raw_value(&it.to_json()).expect("plain data can be written to memory"));
    let mut budget = INITIAL_BUDGET;
    loop {
        let data = to_json_within(trace, term_key, code.zip(program.as_deref()), index, budget);
        if super::size(&data) <= MAX_BYTES || budget.messages <= MIN_MESSAGES {
            return data;
        }
        // Truncate datagrams first: the end of a long datagram is the least useful data on the page.
        budget.datagrams_bytes /= 2;
        if budget.datagrams_bytes < INITIAL_BUDGET.datagrams_bytes / 8 {
            budget.messages /= 2;
            budget.states /= 2;
            budget.output_bytes /= 2;
        }
    }
}

/// `code` comes with its [`Code::to_json`].
fn to_json_within(
    trace: &Trace,
    term_key: &str,
    code: Option<(Code<'_>, &RawValue)>,
    index: Option<&str>,
    budget: Budget,
) -> String {
    let parties: Vec<Id> = trace.start.replicas.iter().chain(&trace.start.clients).copied().collect();
    let number: HashMap<Id, i32> = parties.iter().copied().zip(0..).collect();
    let party = |id: Id| number.get(&id).copied().unwrap_or(-1);
    let chosen = bands::choose(&trace.messages, budget.messages);
    let shown: Vec<&Message> = chosen.kept.iter().map(|at| &trace.messages[*at]).collect();
    let (attempts, by_mid) = attempts(&shown, &party);
    let is_whole = shown.len() == trace.messages.len();
    let on_page: HashMap<usize, usize> = match is_whole {
        true => HashMap::new(),
        false => shown.iter().enumerate().map(|(at, it)| (it.number, at)).collect(),
    };
    let position = |number: usize| match is_whole {
        true => Some(number),
        false => on_page.get(&number).copied(),
    };
    let (mut messages, kinds) = messages(&shown, &by_mid, &party, &position, budget.datagrams_bytes);
    if !is_whole {
        messages.number = shown.iter().map(|it| it.number).collect();
    }
    if trace.states.is_empty() {
        messages.term = terms(&shown, term_key);
    }
    messages.code = code.map(|(code, _)| code.of_messages(&shown, &trace.start.replicas));
    let data = Data {
        start: &trace.start,
        end: &trace.end,
        kinds,
        parties,
        messages,
        total: trace.messages.len(),
        bands: chosen.bands,
        attempts,
        states: states(&trace.states, &party, &position, budget.states),
        output: printed::trim(&trace.output, &trace.start.replicas, cut::failure_ns(trace), budget.output_bytes),
        leaders: &trace.leaders,
        claims: if trace.states.is_empty() { claims(trace) } else { None },
        faults: &trace.faults,
        notes: &trace.notes,
        violations: &trace.violations,
        code: code.map(|(_, program)| program),
        index,
    };
    serde_json::to_string(&data).expect("plain data can be written to memory")
}

/// Returns when each replica named itself as the leader, as far as the trace has messages.
fn claims(trace: &Trace) -> Option<Vec<Reign>> {
    #[derive(Deserialize)]
    struct Named {
        leader: Id,
    }
    let mut claims = Claims::default();
    for message in trace.messages.iter().filter(|it| it.copy_of.is_none() && it.request.is_none()) {
        if let Ok(Named { leader }) = serde_json::from_str(message.data.get())
            && trace.start.replicas.contains(&message.from)
        {
            let time = Duration::from_nanos(message.time_ns);
            match message.mid {
                Some(_) => claims.note_answer(time, message.from, leader, message.kind == "ok"),
                None => claims.note(time, message.from, leader),
            }
        }
    }
    let last = trace.messages.last().filter(|_| trace.end.left_out > 0);
    let end = Duration::from_nanos(last.map_or(trace.end.time_ns, |it| it.time_ns));
    (!claims.is_empty() && trace.start.options["message_gaps"][0].is_null()).then(|| claims.reigns(&trace.faults, end))
}

/// Returns each message's Raft term, read from the JSON field `key`. The term is -1 for a client message or if the
/// field is missing. If all terms would be -1, the list is empty.
fn terms(messages: &[&Message], key: &str) -> Vec<i64> {
    let term = |it: &&Message| -> i64 {
        let value: Option<Value> = match it.mid {
            None => serde_json::from_str(it.data.get()).ok(),
            Some(_) => None,
        };
        value.and_then(|value| value.get(key)?.as_i64()).unwrap_or(-1)
    };
    let terms: Vec<i64> = messages.iter().map(term).collect();
    match terms.iter().any(|term| *term >= 0) {
        true => terms,
        false => Vec::new(),
    }
}

fn attempts<'a>(messages: &[&'a Message], party: &impl Fn(Id) -> i32) -> (Attempts<'a>, HashMap<&'a str, usize>) {
    let mut attempts = Attempts::default();
    let mut by_mid = HashMap::new();
    for (position, message) in messages.iter().enumerate() {
        let (Some(mid), Some(request)) = (&message.mid, message.request) else {
            continue;
        };
        by_mid.insert(mid.as_str(), attempts.mid.len());
        let datagram: Value = serde_json::from_str(message.data.get()).unwrap_or_default();
        let text = |key: &str| datagram[key].as_str().unwrap_or_default().to_owned();
        attempts.mid.push(mid);
        attempts.request.push(request);
        attempts.client.push(party(message.from));
        attempts.message.push(position);
        attempts.put.push(u8::from(message.kind == "put"));
        attempts.key.push(text("key"));
        attempts.value.push(text("value"));
    }
    (attempts, by_mid)
}

fn messages<'a>(
    messages: &[&'a Message],
    by_mid: &HashMap<&str, usize>,
    party: &impl Fn(Id) -> i32,
    on_page: &impl Fn(usize) -> Option<usize>,
    max_bytes: usize,
) -> (Messages<'a>, Vec<String>) {
    let mut columns = Messages::default();
    let (kinds, number_of) = kinds(messages);
    let cut = truncation_length(messages, max_bytes);
    for (position, message) in messages.iter().enumerate() {
        columns.from.push(party(message.from));
        columns.to.push(party(message.to));
        columns.kind.push(number_of[message.kind.as_str()]);
        columns.sent.push(message.sent_ns.unwrap_or(message.time_ns));
        let signed = |time: u64| i64::try_from(time).unwrap_or(i64::MAX);
        columns.end.push(match message.arrived_ns {
            Some(time) => signed(time),
            None => -signed(message.time_ns),
        });
        columns.fate.push(message.fate as u8);
        columns.effect.push(message.effect.map_or(-1, |effect| effect as i8));
        let attempt = message.mid.as_deref().and_then(|mid| by_mid.get(mid));
        let attempt = attempt.and_then(|attempt| i32::try_from(*attempt).ok());
        columns.attempt.push(attempt.unwrap_or(-1));
        let original = message.copy_of.and_then(on_page);
        if let Some(original) = original.filter(|original| *original < position) {
            columns.copies.insert(position, original);
        }
        if message.mid.is_none() {
            let related = mentioned_attempts(message.data.get(), by_mid);
            if !related.is_empty() {
                columns.related.insert(position, related);
            }
        }
        columns.data.push(truncated(&message.data, cut));
    }
    (columns, kinds)
}

/// Lists the display names of the message types, in order of first appearance. Also returns a map from each type to its
/// index in that list.
fn kinds<'a>(messages: &[&'a Message]) -> (Vec<String>, HashMap<&'a str, usize>) {
    let mut counts: HashMap<&str, usize> = HashMap::new();
    let mut order: Vec<&str> = Vec::new();
    for message in messages {
        let count = counts.entry(message.kind.as_str()).or_default();
        if *count == 0 {
            order.push(&message.kind);
        }
        *count += 1;
    }
    let mut frequent = order.clone();
    frequent.sort_by_key(|kind| std::cmp::Reverse(counts[kind]));
    frequent.truncate(MAX_KINDS);
    let mut names: Vec<String> = Vec::new();
    let mut number_of = HashMap::new();
    for kind in order {
        let mut name = OTHER_KINDS.to_owned();
        if frequent.contains(&kind) {
            name = kind.chars().take(MAX_KIND_CHARACTERS).collect();
            if name.len() < kind.len() {
                name.push('…');
            }
        }
        let number = names.iter().position(|known| *known == name);
        number_of.insert(kind, number.unwrap_or(names.len()));
        if number.is_none() {
            names.push(name);
        }
    }
    (names, number_of)
}

/// Returns the indices of the attempts whose message IDs occur in a datagram. `by_mid` maps a message ID to the index
/// of its attempt.
fn mentioned_attempts(datagram: &str, by_mid: &HashMap<&str, usize>) -> Vec<usize> {
    let mut found: Vec<usize> = Vec::new();
    // No JSON parser is needed: message IDs are alphanumeric, so they appear unescaped between quotes.
    for text in datagram.split('"') {
        if let Some(attempt) = by_mid.get(text)
            && !found.contains(attempt)
        {
            found.push(*attempt);
        }
    }
    found
}

/// Returns the length in bytes to which each datagram must be cut so that all of them fit into `max_bytes` bytes.
fn truncation_length(messages: &[&Message], max_bytes: usize) -> usize {
    let mut cut = 1 << 17;
    let total = |cut: usize| -> usize {
        let lengths = messages.iter().map(|message| message.data.get().len());
        lengths.map(|length| length.min(cut)).sum()
    };
    while cut > MIN_CUT_BYTES && total(cut) > max_bytes {
        cut /= 2;
    }
    cut
}

fn truncated(data: &RawValue, cut: usize) -> Cow<'_, RawValue> {
    let text = data.get();
    if text.len() <= cut {
        return Cow::Borrowed(data);
    }
    let short = format!("{}… ({} bytes, in full in the trace)", &text[..text.floor_char_boundary(cut)], text.len());
    Cow::Owned(to_raw_value(&short).expect("serializing a string cannot fail"))
}

/// Builds the HTML page's table of replica state changes. If `states` is longer than `limit`, only changes of role,
/// term, vote and leader are included.
fn states<'a>(
    states: &'a [State],
    party: &impl Fn(Id) -> i32,
    on_page: &impl Fn(usize) -> Option<usize>,
    limit: usize,
) -> States<'a> {
    let mut columns = States { thinned: states.len() > limit, ..States::default() };
    for state in states {
        let change = match columns.thinned {
            false => Cow::Borrowed(&state.change),
            true => Cow::Owned(StateChange {
                role: state.change.role.clone(),
                term: state.change.term,
                vote: state.change.vote,
                leader: state.change.leader,
                ..StateChange::default()
            }),
        };
        if columns.thinned && (columns.time.len() >= limit || *change == StateChange::default()) {
            continue;
        }
        let causes = state.causes.as_ref();
        let causes = causes.map(|all| all.iter().filter_map(|it| on_page(*it)).collect());
        columns.time.push(state.time_ns);
        columns.replica.push(party(state.replica));
        columns.causes.push(causes);
        columns.change.push(change);
    }
    columns
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::journal::{Effect, Fate};
    use serde::de::DeserializeOwned;

    /// The page's data stores the enums `Fate` and `Effect` as integers. `model.js` maps the integers back to names, so
    /// it must list the variants in the same order as Rust does.
    #[test]
    fn the_page_knows_fates_and_effects_by_their_places() {
        fn places<T: DeserializeOwned>(list: &str, place: impl Fn(T) -> usize) {
            let script = include_str!("assets/model.js");
            let (_, names) = script.split_once(&format!("const {list} = ")).unwrap();
            let (names, _) = names.split_once(';').unwrap();
            let names: Vec<String> = serde_json::from_str(names).unwrap();
            for (at, name) in names.iter().enumerate() {
                let name = Value::from(name.replace(' ', "_"));
                assert_eq!(place(serde_json::from_value(name).unwrap()), at);
            }
        }
        places("FATES", |fate: Fate| fate as usize);
        places("EFFECTS", |effect: Effect| effect as usize);
    }

    #[test]
    fn mids_are_found_wherever_they_stand() {
        let by_mid = HashMap::from([("abc", 0), ("def", 1)]);
        let datagram = r#"{"entries":[[1,{"MID":"def"}],{"x":"abc"}],"y":"def","z":"abcd"}"#;
        assert_eq!(mentioned_attempts(datagram, &by_mid), [1, 0]);
    }

    fn message(kind: String) -> Message {
        Message {
            number: 0,
            time_ns: 0,
            sent_ns: None,
            arrived_ns: None,
            from: Id(0),
            to: Id(1),
            kind,
            fate: Fate::Lost,
            copy_of: None,
            mid: None,
            request: None,
            effect: None,
            data: RawValue::from_string("1".to_owned()).unwrap(),
        }
    }

    #[test]
    fn of_very_many_types_the_frequent_ones_are_told_apart() {
        let rare = (0..100).map(|at| format!("t{at}"));
        let often = ["append".to_owned(), "é".repeat(50)];
        let often = often.iter().cycle().take(4).cloned();
        let messages: Vec<Message> = rare.chain(often).map(message).collect();
        let messages: Vec<&Message> = messages.iter().collect();
        let (names, number_of) = kinds(&messages);
        assert_eq!(names.len(), MAX_KINDS + 1);
        assert_eq!(names[number_of["append"]], "append");
        assert_eq!(names[number_of["t99"]], OTHER_KINDS);
        assert_eq!(names[number_of["é".repeat(50).as_str()]], format!("{}…", "é".repeat(32)));
    }

    #[test]
    fn only_what_is_long_is_cut_and_it_stays_json() {
        let raw = |text: &str| RawValue::from_string(format!("{text:?}")).unwrap();
        let long = raw(&"é".repeat(200));
        let short = truncated(&long, 100);
        let text: String = serde_json::from_str(short.get()).unwrap();
        assert!(text.ends_with("(402 bytes, in full in the trace)"), "{text}");
        assert_eq!(truncated(&raw("x"), 100).get(), "\"x\"");
    }

    #[test]
    fn messages_keep_their_numbers_if_all_bands_are_dropped() {
        use crate::trace::compile::{Invocation, compile};

        let circumstances = Invocation {
            is_virtual: true,
            program: String::new(),
            replica_options: Value::Null,
            command: String::new(),
        };
        let report = crate::show::golden::report();
        let mut trace = compile(&report, None, Vec::new(), &circumstances);
        // The messages of type `a` are merged into one summary (a band). With a limit of 2, the page is cut off after 4
        // messages. That loses the last `a`, so the band is dropped too.
        let messages =
            "aaabcdea".chars().zip(0..).map(|(kind, number)| Message { number, ..message(kind.to_string()) });
        trace.messages = messages.collect();
        let budget = Budget { messages: 2, ..INITIAL_BUDGET };
        let data: Value = serde_json::from_str(&to_json_within(&trace, "term", None, None, budget)).unwrap();
        assert_eq!(data["bands"].to_string(), "[]");
        assert_eq!(data["messages"]["number"].to_string(), "[0,3,4,5]");
    }
}
