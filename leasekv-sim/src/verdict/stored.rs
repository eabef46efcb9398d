//! The only place that reads facts back from the texts of results.
//!
//! Stored results and the released types [`Cause`] and [`Sample`] have no fields for some facts. Their texts carry these
//! behind fixed markers, which belong to the format.

use super::causes::{Cause, CauseKind, Diagnosis, Evidence, Finding, Guess};
use super::recovery::{DID_NOT_RECOVER, NO_RECOVERY};
use super::samples::Sample;
use super::scoring::UNPASSABLE;

pub(super) const GUESS: &str = "Guess, assuming that ";
pub(super) const GUESSED_EVIDENCE: &str = "guess, assuming Raft's messages: ";
/// Begins the evidence that may quote the program. Behind `; `, it begins that part of a fact.
pub(super) const SEEN: &str = "seen: ";
/// Joins the excuse of a run to its main problem.
const AND: &str = "; and ";
/// Joins the main problem of a failed run to a cluster that never recovered.
const ALSO: &str = "\nAlso: ";

/// Chooses [`Sample::main_cause`] from a run's causes, which are given as (kind, text).
pub(crate) fn main_cause<'a>(
    mut causes: impl Iterator<Item = (&'a str, &'a str)> + Clone,
    is_correct: bool,
    is_excused: bool,
) -> Option<String> {
    // The kind decides on the marker, however a cause is worded.
    let marked = |(kind, text): (&str, &str)| {
        let text = text.replace(ALSO, &ALSO.to_lowercase());
        match (kind == NO_RECOVERY, text.starts_with(DID_NOT_RECOVER)) {
            (true, false) => format!("{DID_NOT_RECOVER}: {text}"),
            (false, is_marked) if is_marked || excuse(&text).is_some() => format!("{kind}: {text}"),
            _ => text,
        }
    };
    match causes.clone().find(|(kind, _)| *kind == NO_RECOVERY).map(marked) {
        Some(text) if is_excused => Some(format!("{UNPASSABLE}{AND}{text}")),
        None if is_excused => Some(UNPASSABLE.to_owned()),
        Some(text) if is_correct => Some(text),
        stuck => causes.next().map(|first| match stuck {
            Some(text) if first.0 != NO_RECOVERY => format!("{}{ALSO}{text}", marked(first)),
            _ => marked(first),
        }),
    }
}

/// What follows the marker of an excused run.
fn excuse(text: &str) -> Option<&str> {
    text.strip_prefix(UNPASSABLE).and_then(|rest| rest.strip_prefix(AND).or(rest.is_empty().then_some(rest)))
}

impl Sample {
    /// Whether the course would fail the run only for its draw, which no replica can pass.
    pub(crate) fn is_excused(&self) -> bool {
        !self.passed && self.violation.is_none() && excuse(&self.main_cause).is_some()
    }

    /// Describes how the cluster never recovered, if it did not.
    pub(crate) fn no_recovery(&self) -> Option<&str> {
        let after_failure = self.main_cause.rsplit_once(ALSO).map(|(_, rest)| rest);
        let text = excuse(&self.main_cause).or(after_failure).unwrap_or(&self.main_cause);
        text.starts_with(DID_NOT_RECOVER).then_some(text)
    }

    /// Returns what a failed run's `Why:` line says: a broken invariant, or else the main cause. For what the clients
    /// saw, the violation's own text has only the raw values.
    pub fn why(&self) -> &str {
        let clients_saw = |text: &str| ["incorrect: ", "not linearizable"].iter().any(|start| text.starts_with(start));
        let violation = self.violation.as_deref();
        let cause = self.main_cause.rsplit_once(ALSO).map_or(&*self.main_cause, |(first, _)| first);
        violation.filter(|text| !clients_saw(text) || cause.is_empty()).unwrap_or(cause)
    }
}

/// The fact in the text of a stored cause.
fn fact_of(text: &str) -> &str {
    text.split_once(GUESS).map_or(text, |(fact, _)| fact.strip_suffix(". ").unwrap_or(fact))
}

/// Marks the end of a fact as one that may quote the program.
pub(super) fn quoted_suffix(text: &str) -> String {
    format!("; {SEEN}{text}")
}

/// The text of a cause or of a sample, without what [`quoted_suffix`] has marked.
pub(crate) fn without_seen(text: &str) -> String {
    let clear = |cause: &str| {
        let fact = fact_of(cause);
        format!("{}{}", fact.split_once(&quoted_suffix("")).map_or(fact, |it| it.0), &cause[fact.len()..])
    };
    text.split(ALSO).map(clear).collect::<Vec<_>>().join(ALSO)
}

/// Whether evidence in JSON may quote the program. Results of earlier releases have only its text.
pub(crate) fn is_seen(evidence: &serde_json::Value) -> bool {
    evidence.get("seen").or(evidence.get("stop")).is_some()
        || evidence["text"].as_str().is_some_and(|it| it.starts_with(SEEN))
}

/// The first word behind the option `-r` in the command of a result.
pub(crate) fn replica_of(command: &str) -> Option<&str> {
    // A quoted path may contain the option's letters.
    let mut is_quoted = false;
    let mut words = command.split(' ').skip_while(|word| {
        is_quoted ^= word.replace(r"'\''", "").matches('\'').count() % 2 == 1;
        is_quoted || *word != "-r"
    });
    words.nth(1)
}

impl Cause {
    /// Reads the texts again, for the public functions that get nothing else.
    pub(crate) fn to_diagnosis(&self) -> Diagnosis {
        let guesses =
            self.text.split(GUESS).skip(1).filter_map(|it| it.strip_suffix(". ").unwrap_or(it).split_once(": "));
        Diagnosis {
            guesses: guesses.map(|(assumes, text)| Guess::new(assumes, text)).collect(),
            hint: self.hint,
            evidence: self.evidence.iter().map(Evidence::to_finding).collect(),
            left_out: self.left_out,
            quote: self.quote.clone(),
            ..Diagnosis::new(CauseKind::of(self), fact_of(&self.text).to_owned())
        }
    }
}

impl Evidence {
    pub(super) fn to_finding(&self) -> Finding {
        let Evidence { time_ns, replica, request, ref text } = *self;
        let guessed = text.strip_prefix(GUESSED_EVIDENCE);
        let found = Finding::without_time(guessed.unwrap_or(text).to_owned());
        Finding { time_ns, replica, request, is_guess: guessed.is_some(), ..found }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_wording_changes_what_is_graded() {
        for text in ["", "any words", UNPASSABLE, DID_NOT_RECOVER, &format!("a{ALSO}{DID_NOT_RECOVER}")] {
            for (kind, is_excused) in [("crash", false), ("crash", true), (NO_RECOVERY, false), (NO_RECOVERY, true)] {
                let main_cause = main_cause([(kind, text)].into_iter(), false, is_excused).unwrap();
                let run = Sample { main_cause, violation: None, ..Sample::of_panic(1, String::new()) };
                assert_eq!(
                    (run.is_excused(), run.no_recovery().is_some()),
                    (is_excused, kind == NO_RECOVERY),
                    "{run:?}"
                );
            }
        }
    }

    #[test]
    fn a_quoted_path_names_no_replica() {
        assert_eq!(["./run 'a -r b.json'", r"'it'\''s -r a' -r b put"].map(replica_of), [None, Some("b")]);
    }
}
