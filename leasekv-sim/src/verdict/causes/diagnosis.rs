//! What the rules find, as data. The terminal, the JSON and the page are made from it.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::Serialize;

use super::guess::Guess;
use super::kind::CauseKind;
use crate::record::sight::Span;
use leasekv::id::Id;

const MAX_EVIDENCE: usize = 50;

/// A reason why something is wrong with a run.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Diagnosis {
    pub kind: CauseKind,
    /// What the run proves. Empty if there is only a guess.
    pub fact: String,
    pub guesses: Vec<Guess>,
    /// Whether it is only a problem that is not known to explain a failure.
    pub hint: bool,
    pub evidence: Vec<Finding>,
    /// The number of findings that are left out of `evidence` to keep it short.
    pub left_out: u64,
    /// Lines that a replica printed, such as its last ones before a crash.
    pub quote: Vec<String>,
    /// What was seen inside Python replicas, the most important first.
    pub seen: Vec<Finding>,
    /// Sentences on what could not be seen.
    pub gaps: Vec<String>,
    /// Where the debugger should stop.
    pub stop: Option<(Id, Duration)>,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Finding {
    /// Since the start of the run.
    pub time_ns: Option<u64>,
    pub replica: Option<Id>,
    pub request: Option<u32>,
    pub text: String,
    /// Whether it depends on reading the replicas' own messages.
    pub is_guess: bool,
    /// Whether it only shows how the replicas went on, whatever the failure.
    pub is_background: bool,
    pub excerpt: Option<Excerpt>,
    /// Variables that tell the state of the replicas, such as their roles.
    pub states: Vec<State>,
}

/// Lines of a replica's source, with what it did there. The replica and the time are those of the first mark.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub(crate) struct Excerpt {
    pub replica: Id,
    pub time_ns: u64,
    pub file: String,
    pub line: u32,
    pub function: String,
    /// The lines of the marked statements, by number.
    pub lines: BTreeMap<u32, String>,
    /// The first one matters most.
    pub marks: Vec<Mark>,
    /// What it leaves to say of its finding's text.
    pub caption: Option<String>,
    /// The steps in other files. Their remarks refer to this excerpt's replica and time.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub elsewhere: Vec<Excerpt>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub(crate) struct Mark {
    /// It lies within the excerpt's lines.
    pub span: Span,
    /// `None` if it is no condition, or its outcome was not seen.
    pub outcome: Option<bool>,
    /// Expressions and their values, as Python writes them.
    pub values: Vec<(String, String)>,
    /// For the expressions whose values are readings of a clock, texts such as "in 495 s".
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub times: BTreeMap<String, String>,
    /// Such as "never ran".
    pub remark: Option<String>,
}

/// The value of a variable.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub(crate) struct State {
    pub replica: Id,
    pub time_ns: u64,
    pub name: String,
    pub value: String,
    /// Its last change, such as "1.250 s, line 12 in `f`".
    pub since: String,
}

impl Diagnosis {
    pub(crate) fn new(kind: CauseKind, fact: String) -> Diagnosis {
        Diagnosis {
            kind,
            fact: super::text::defused(&fact),
            guesses: Vec::new(),
            hint: false,
            evidence: Vec::new(),
            left_out: 0,
            quote: Vec::new(),
            seen: Vec::new(),
            gaps: Vec::new(),
            stop: None,
        }
    }

    pub(crate) fn hint(kind: CauseKind, fact: String) -> Diagnosis {
        Diagnosis { hint: true, ..Diagnosis::new(kind, fact) }
    }

    /// Attaches up to `MAX_EVIDENCE` pieces of evidence. `count` is how many exist in total, so that the report can say
    /// how many were left out.
    pub(crate) fn with_evidence(mut self, evidence: impl Iterator<Item = Finding>, count: u64) -> Diagnosis {
        self.evidence = evidence.take(MAX_EVIDENCE).collect();
        self.left_out = count.saturating_sub(self.evidence.len() as u64);
        self
    }

    /// Adds a guess, or an `Option` of one.
    pub(crate) fn with_guess(mut self, guess: impl Into<Option<Guess>>) -> Diagnosis {
        self.guesses.extend(guess.into());
        self
    }

    /// Appends `more`, which brings its own punctuation, to the fact.
    pub(crate) fn add_fact(&mut self, more: &str) {
        self.fact = super::text::defused(&format!("{}{more}", self.fact));
    }

    /// Keeps the guesses for which `keep` holds. The guessed evidence goes with the last guess.
    pub(crate) fn retain_guesses(&mut self, keep: impl FnMut(&Guess) -> bool) {
        let had_guesses = !self.guesses.is_empty();
        self.guesses.retain(keep);
        if had_guesses && self.guesses.is_empty() {
            self.evidence.retain(|it| !it.is_guess);
        }
    }

    /// The time of the earliest evidence.
    pub(crate) fn time_ns(&self) -> Option<u64> {
        self.evidence.iter().filter_map(|it| it.time_ns).min()
    }

    /// Whether the evidence is the story of a wrong value, which ends with the wrong answer.
    pub(crate) fn is_story(&self) -> bool {
        matches!(self.kind, CauseKind::Incorrect | CauseKind::NotLinearizable) && self.time_ns().is_some()
    }

    /// Returns the time at which the problem was seen: that of the earliest evidence, or the end of a story.
    pub(crate) fn seen_ns(&self) -> Option<u64> {
        let times = self.evidence.iter().filter_map(|it| it.time_ns);
        if self.is_story() { times.max() } else { times.min() }
    }

    /// The position in `seen` of the excerpt that tells most: the first one with a label, if there is one.
    pub(crate) fn main_excerpt(&self) -> Option<usize> {
        let is_telling = |it: &Excerpt| it.marks.iter().any(|it| it.has_values() || it.remark.is_some());
        let telling = self.seen.iter().position(|it| it.excerpt.as_ref().is_some_and(is_telling));
        telling.or_else(|| self.seen.iter().position(|it| it.excerpt.is_some()))
    }
}

impl Mark {
    pub(crate) fn has_values(&self) -> bool {
        self.outcome.is_some() || !self.values.is_empty()
    }
}

impl Finding {
    pub(crate) fn at(time: Duration, replica: Option<Id>, request: Option<u32>, text: String) -> Finding {
        let time_ns = Some(u64::try_from(time.as_nanos()).unwrap_or(u64::MAX));
        Finding { time_ns, replica, request, text, ..Finding::default() }
    }

    pub(crate) fn without_time(text: String) -> Finding {
        Finding { text, ..Finding::default() }
    }

    pub(super) fn guessed(self) -> Finding {
        Finding { is_guess: true, ..self }
    }
}
