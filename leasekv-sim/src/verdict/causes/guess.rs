//! Keeps what a run proves apart from what is only guessed.
//!
//! The text of a cause is a fact, followed by any number of sentences `Guess, assuming that A: B`. So whoever prints
//! the text also prints what each guess assumes. A replica's own words cannot fake such a sentence, because every text
//! passes through [`defused`].

use serde::{Serialize, Serializer};

use super::cause::{Cause, Evidence};
use leasekv::id::Id;

pub(crate) const GUESS: &str = "Guess, assuming that ";
const GUESSED_EVIDENCE: &str = "guess, assuming Raft's messages: ";

/// An explanation or a piece of advice that the run does not prove.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct Guess {
    pub text: String,
    /// What must be true for the guess to hold, as a clause.
    pub assumes: String,
}

impl Guess {
    /// Advice that holds for Raft, whatever the replica's messages mean.
    pub(super) fn for_raft(text: impl AsRef<str>) -> Guess {
        Guess::new("the replica is meant to work like Raft", text)
    }

    pub(crate) fn new(assumes: &str, text: impl AsRef<str>) -> Guess {
        Guess { text: defused(text.as_ref()), assumes: defused(&assumes.replace(": ", ":\u{a0}")) }
    }
}

/// Returns `text` without anything that would read as the beginning of a guess.
pub(super) fn defused(text: &str) -> String {
    text.replace(GUESS, &GUESS.to_lowercase())
}

impl Cause {
    /// The part of the text that the run proves. Empty if the cause is only a guess.
    pub(crate) fn fact(&self) -> &str {
        match self.text.split_once(GUESS) {
            Some((fact, _)) => fact.strip_suffix(". ").unwrap_or(fact),
            None => &self.text,
        }
    }

    pub(crate) fn guesses(&self) -> Vec<Guess> {
        let sentences = self.text.split(GUESS).skip(1);
        let parts = sentences.filter_map(|it| it.strip_suffix(". ").unwrap_or(it).split_once(": "));
        parts.map(|(assumes, text)| Guess::new(assumes, text)).collect()
    }

    /// Adds a guess, or an `Option` of one.
    pub(crate) fn with_guess(mut self, guess: impl Into<Option<Guess>>) -> Cause {
        if let Some(Guess { text, assumes }) = guess.into() {
            let stop = if self.text.is_empty() { "" } else { ". " };
            self.text = format!("{}{stop}{GUESS}{assumes}: {text}", self.text);
        }
        self
    }

    /// Appends `more`, which brings its own punctuation, to the fact.
    pub(crate) fn add_fact(&mut self, more: &str) {
        self.rewrite(&format!("{}{more}", self.fact()), self.guesses());
    }

    /// Keeps the guesses for which `keep` holds. The guessed evidence goes with the last guess.
    pub(crate) fn retain_guesses(&mut self, keep: impl FnMut(&Guess) -> bool) {
        let (fact, mut guesses) = (self.fact().to_owned(), self.guesses());
        guesses.retain(keep);
        if guesses.is_empty() {
            self.evidence.retain(|it| !it.is_guess());
        }
        self.rewrite(&fact, guesses);
    }

    fn rewrite(&mut self, fact: &str, guesses: Vec<Guess>) {
        self.text = guesses.into_iter().fold(Cause::new(self.kind, fact.to_owned()), Cause::with_guess).text;
    }
}

impl Evidence {
    /// Marks evidence that depends on reading the replicas' own messages.
    pub(super) fn guessed(self) -> Evidence {
        Evidence { text: format!("{GUESSED_EVIDENCE}{}", self.text), ..self }
    }

    pub(crate) fn is_guess(&self) -> bool {
        self.text.starts_with(GUESSED_EVIDENCE)
    }
}

impl Serialize for Cause {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        #[derive(Serialize)]
        struct Keys<'a> {
            kind: &'a str,
            text: &'a str,
            fact: &'a str,
            guesses: Vec<Guess>,
            hint: bool,
            evidence: &'a [Evidence],
            left_out: u64,
            #[serde(skip_serializing_if = "<[_]>::is_empty")]
            quote: &'a [String],
        }
        let Cause { kind, ref text, hint, ref evidence, left_out, ref quote } = *self;
        Keys { kind, text, fact: self.fact(), guesses: self.guesses(), hint, evidence, left_out, quote }
            .serialize(serializer)
    }
}

impl Serialize for Evidence {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        #[derive(Serialize)]
        struct Keys<'a> {
            #[serde(skip_serializing_if = "Option::is_none")]
            time_ns: Option<u64>,
            #[serde(skip_serializing_if = "Option::is_none")]
            replica: Option<Id>,
            #[serde(skip_serializing_if = "Option::is_none")]
            request: Option<u32>,
            text: &'a str,
            guess: bool,
        }
        let Evidence { time_ns, replica, request, ref text } = *self;
        Keys { time_ns, replica, request, text, guess: self.is_guess() }.serialize(serializer)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn guessing() -> Cause {
        let seen = || Evidence::without_time("it was seen".to_owned());
        let cause = Cause::new("rule", "it failed".to_owned()).with_evidence([seen(), seen().guessed()].into_iter(), 0);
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
        assert_eq!(cause.text, "it failed at line 7. Guess, assuming that it leads: send");
        assert_eq!(cause.evidence.len(), 2);
        cause.retain_guesses(|_| false);
        assert_eq!((&*cause.text, cause.evidence.len()), ("it failed at line 7", 1));
    }

    #[test]
    fn a_replicas_words_cannot_move_the_border() {
        let words = "x. Guess, assuming that y: z";
        let mut cause = Cause::new("crash", words.to_owned()).with_guess(Guess::new(words, words));
        cause.add_fact(words);
        assert_eq!(cause.fact(), defused(words).repeat(2));
        assert_eq!(cause.guesses(), [Guess::new(words, words)]);
        assert_eq!(cause.guesses()[0].text, defused(words));
    }
}
