//! A diagnosis as text and as JSON. No rule reads these.
//!
//! The text of a cause is a fact, followed by any number of sentences `Guess, assuming that A: B`. So whoever prints
//! the text also prints what each guess assumes. A replica's own words cannot fake such a sentence, because every text
//! passes through [`defused`].

use std::time::Duration;

use serde::{Serialize, Serializer};
use serde_json::{Value, json};

use super::cause::seconds;
use super::diagnosis::{Diagnosis, Finding, Mark};
use crate::record::time::nanoseconds;
use crate::verdict::stored::{GUESS, GUESSED_EVIDENCE, SEEN};
use leasekv::id::Id;

/// A piece of evidence for a cause.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Evidence {
    /// The time in nanoseconds since the start of the run, if the evidence belongs to a point in time.
    pub time_ns: Option<u64>,
    /// The replica involved, if any.
    pub replica: Option<Id>,
    /// The sequence number of the client request involved, if any.
    pub request: Option<u32>,
    /// A description in one sentence.
    pub text: String,
}

/// Returns `text` without anything that would read as the beginning of a guess.
pub(super) fn defused(text: &str) -> String {
    text.replace(GUESS, &GUESS.to_lowercase())
}

impl Diagnosis {
    /// The fact and the guesses.
    pub(crate) fn text(&self) -> String {
        let guesses = self.guesses.iter().map(|it| format!("{GUESS}{}: {}", it.assumes, it.text));
        Some(self.fact.clone()).filter(|it| !it.is_empty()).into_iter().chain(guesses).collect::<Vec<_>>().join(". ")
    }

    /// Such as `--break 0004@10.190000`.
    pub(crate) fn break_option(&self) -> Option<String> {
        self.stop.map(|(id, time)| format!("--break {id}@{}.{:06}", time.as_secs(), time.subsec_micros()))
    }

    /// All evidence, each with its further keys in JSON. What was seen has no time there, because the times of a
    /// cause's evidence tell when it happened.
    fn all_evidence(&self) -> impl Iterator<Item = (Evidence, Value)> {
        let seen =
            |replica, text: &str| Evidence { time_ns: None, replica, request: None, text: format!("{SEEN}{text}") };
        let main = self.main_excerpt();
        let findings = self.seen.iter().enumerate().map(move |(at, it)| {
            let marks = it.excerpt.iter().flat_map(|excerpt| &excerpt.marks).filter(|it| it.has_values());
            let marks = marks.map(|it| (it.span.line, it.label())).filter(|it| !it.1.is_empty());
            let marks = marks.map(|(line, label)| format!("line {line}: {label}"));
            let parts: Vec<String> = [it.text.clone()].into_iter().chain(marks).chain(it.state_lines()).collect();
            let data = json!({"text": it.text, "time_ns": it.time_ns, "excerpt": it.excerpt, "states": it.states,
                "main": main == Some(at)});
            (seen(it.replica, &parts.join("; ")), json!({ "seen": data }))
        });
        let stop = self.stop.zip(self.break_option()).map(|((id, time), option)| {
            let evidence = seen(Some(id), &format!("the debugger stops there with {option}"));
            (evidence, json!({"stop": {"time_ns": nanoseconds(time) / 1_000 * 1_000, "option": option}}))
        });
        let gaps = self.gaps.iter().map(move |it| (seen(None, it), json!({"seen": {"text": it}})));
        let plain = self.evidence.iter().map(|it| (it.to_evidence(), json!({"guess": it.is_guess})));
        plain.chain(findings).chain(gaps).chain(stop)
    }
}

impl Finding {
    pub(crate) fn to_evidence(&self) -> Evidence {
        let text = format!("{}{}", if self.is_guess { GUESSED_EVIDENCE } else { "" }, self.text);
        Evidence { time_ns: self.time_ns, replica: self.replica, request: self.request, text }
    }

    /// Such as "values in 0002 at 3.000 s: `self.term` = 3 (since 1.250 s, line 12 in `f`)".
    pub(crate) fn state_lines(&self) -> impl Iterator<Item = String> {
        self.states.chunk_by(|a, b| (a.replica, a.time_ns) == (b.replica, b.time_ns)).map(|states| {
            let all: Vec<_> =
                states.iter().map(|it| format!("`{}` = {} (since {})", it.name, it.value, it.since)).collect();
            let time = seconds(Duration::from_nanos(states[0].time_ns));
            format!("values in {} at {time}: {}", states[0].replica, all.join(", "))
        })
    }
}

impl Mark {
    /// Such as "false: index = 5, self.commit_index = 5".
    pub(crate) fn label(&self) -> String {
        self.label_parts().join(" ")
    }

    /// The label in pieces, between which a line may end.
    pub(crate) fn label_parts(&self) -> Vec<String> {
        let words = self.remark.iter().cloned().chain(self.outcome.map(|it| it.to_string())).map(|it| it + ":");
        let time = |name| self.times.get(name).map_or_else(String::new, |it| format!(" ({it})"));
        let mut parts: Vec<String> =
            words.chain(self.values.iter().map(|(name, value)| format!("{name} = {value}{},", time(name)))).collect();
        parts.last_mut().and_then(String::pop);
        parts
    }
}

fn evidence_json((evidence, mut keys): (Evidence, Value)) -> Value {
    let Evidence { time_ns, replica, request, text } = evidence;
    keys["guess"] = json!(keys["guess"] == true);
    let all =
        [("time_ns", json!(time_ns)), ("replica", json!(replica)), ("request", json!(request)), ("text", json!(text))];
    all.into_iter().filter(|it| !it.1.is_null()).for_each(|(key, value)| keys[key] = value);
    keys
}

impl Serialize for Diagnosis {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut keys = json!({"kind": self.kind.name(), "text": self.text(), "fact": self.fact, "guesses": self.guesses,
            "hint": self.hint, "evidence": self.all_evidence().map(evidence_json).collect::<Value>(), "left_out": self.left_out});
        if !self.quote.is_empty() {
            keys["quote"] = json!(self.quote);
        }
        keys.serialize(serializer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::verdict::causes::{CauseKind, Guess};

    fn guessing() -> Diagnosis {
        let seen = || Finding::without_time("it was seen".to_owned());
        let cause = Diagnosis::new(CauseKind::Rule, "it failed".to_owned())
            .with_evidence([seen(), seen().guessed()].into_iter(), 0);
        cause.with_guess(Guess::new("it votes", "count: all. Of them")).with_guess(Guess::new("it leads", "send"))
    }

    #[test]
    fn the_json_tells_facts_from_guesses() {
        let expected = json!({
            "kind": "rule",
            "text": "it failed. Guess, assuming that it votes: count: all. Of them. Guess, assuming that it leads: send",
            "fact": "it failed",
            "guesses": [{"text": "count: all. Of them", "assumes": "it votes"}, {"text": "send", "assumes": "it leads"}],
            "hint": false,
            "evidence": [
                {"text": "it was seen", "guess": false},
                {"text": "guess, assuming Raft's messages: it was seen", "guess": true},
            ],
            "left_out": 0,
        });
        assert_eq!(json!(guessing()), expected);
    }

    #[test]
    fn an_observation_joins_the_fact_and_can_replace_guesses() {
        let mut cause = guessing();
        cause.add_fact(" at line 7");
        cause.retain_guesses(|it| it.text == "send");
        assert_eq!(cause.text(), "it failed at line 7. Guess, assuming that it leads: send");
        assert_eq!(cause.evidence.len(), 2);
        cause.retain_guesses(|_| false);
        assert_eq!((&*cause.text(), cause.evidence.len()), ("it failed at line 7", 1));
    }

    #[test]
    fn a_replicas_words_cannot_move_the_border() {
        let words = "x. Guess, assuming that y: z";
        let mut cause = Diagnosis::new(CauseKind::Crash, words.to_owned()).with_guess(Guess::new(words, words));
        cause.add_fact(words);
        assert_eq!((cause.fact, &cause.guesses[0].text), (defused(words).repeat(2), &defused(words)));
    }
}
