//! Reads the fields of one message between replicas: its type, its numbers, and whether it says yes or no.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};

use serde_json::value::RawValue;

use leasekv::id::Id;
use leasekv::text::excerpt;

/// Names of types and fields are cut to this many characters.
const MAX_NAME: usize = 40;
/// The fields that the course defines. None of them says yes or no.
const ENVELOPE: [&str; 5] = ["src", "dst", "leader", "type", "MID"];
/// Parts of the usual names for a term, for what describes log entries, and for positions and amounts.
pub(super) const TERM: [&str; 5] = ["term", "epoch", "ballot", "view", "generation"];
const ENTRY: [&str; 6] = ["prev", "last", "log", "entry", "conflict", "commit"];
const AMOUNT: [&str; 6] = ["ind", "idx", "len", "count", "num", "votes"];
/// What may precede and follow a word of [`TERM`] in a name that certainly means the sender's own term.
const BEFORE_OWN_TERM: [&str; 16] = [
    "",
    "current",
    "curr",
    "cur",
    "my",
    "own",
    "src",
    "sender",
    "leader",
    "candidate",
    "follower",
    "voter",
    "node",
    "replica",
    "raft",
    "election",
];
const AFTER_OWN_TERM: [&str; 5] = ["", "number", "num", "no", "id"];
/// Parts of names that mean yes, that mean no, and of flags that mean neither.
const YES: [&str; 6] = ["grant", "succe", "accept", "ok", "vote", "yes"];
const NO: [&str; 8] = ["reject", "deny", "denied", "refus", "fail", "nack", "conflict", "mismatch"];
const NEITHER: [&str; 4] = ["beat", "pre", "read", "empty"];
/// Whole words that mean yes and no.
const YES_WORDS: [&str; 7] = ["true", "yes", "ok", "success", "granted", "accept", "accepted"];
const NO_WORDS: [&str; 12] =
    ["false", "no", "not", "fail", "failed", "failure", "deny", "denied", "reject", "rejected", "refused", "nack"];
/// Whole words for a confirmation, and parts of the names of fields that may take it back.
const CONFIRMATIONS: [&str; 9] =
    ["ack", "acked", "ok", "success", "accept", "accepted", "confirm", "confirmed", "appended"];
const OUTCOME: [&str; 5] = ["status", "result", "reason", "err", "code"];

/// The fields of a message, by name.
pub(super) struct Fields<'a>(BTreeMap<String, &'a RawValue>);

impl<'a> Fields<'a> {
    pub(super) fn new(text: &'a str) -> Self {
        let object = |text: &'a str| serde_json::from_str::<BTreeMap<String, &'a RawValue>>(text).unwrap_or_default();
        let mut fields = object(text);
        // Some replicas keep their own fields in an object of their own.
        if !fields.keys().any(|name| may_be_term(name)) {
            let inner = fields.extract_if(.., |name, value| value.get().starts_with('{') && !has_part(name, &ENTRY));
            let inner: Vec<_> = inner.flat_map(|(_, value)| object(value.get())).collect();
            for (name, value) in inner {
                fields.entry(name).or_insert(value);
            }
        }
        Fields(fields)
    }

    pub(super) fn kind(&self) -> String {
        excerpt(&self.string("type").unwrap_or_default(), MAX_NAME)
    }

    /// Whether the field `name` holds `id`.
    pub(super) fn names(&self, name: &str, id: Id) -> bool {
        self.string(name) == Some(id.to_string())
    }

    pub(super) fn numbers(&self) -> Vec<(String, i64)> {
        self.0.iter().filter_map(|(name, value)| Some((name.clone(), value.get().parse().ok()?))).collect()
    }

    /// A hash of the fields' names.
    pub(super) fn shape(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        self.own().for_each(|(name, _)| name.hash(&mut hasher));
        hasher.finish()
    }

    pub(super) fn is_pre_vote(&self) -> bool {
        let is_named = |name: &str| has_part(name, &["prevot", "pre_vot", "pre-vot"]);
        is_named(&self.kind()) || self.own().any(|(name, value)| value == "true" && (name == "pre" || is_named(name)))
    }

    /// Returns whether the message says yes or no, and the field that says so, such as `success: false`.
    pub(super) fn answer(&self) -> (Option<bool>, Option<String>) {
        let flags = self.own().filter(|(name, _)| !has_part(name, &NEITHER));
        let flags: Vec<_> = flags.filter_map(|(name, value)| Some((name, value, truth(name, value)?))).collect();
        let flag = match flags[..] {
            [only] => Some(only),
            _ => flags.iter().copied().find(|(name, ..)| has_part(name, &YES)),
        };
        let kind = self.kind();
        match flag {
            Some((name, value, truth)) => {
                (Some(truth != has_part(name, &NO)), Some(format!("{}: {value}", excerpt(name, MAX_NAME))))
            }
            None if has_part(&kind, &NO) || words(&kind).any(|word| NO_WORDS.contains(&&*word)) => (Some(false), None),
            None => (None, None),
        }
    }

    /// Whether the type or the outcome is a word such as `ack`, and no field suggests otherwise.
    pub(super) fn acknowledges(&self) -> bool {
        let is_word = |text: &str| words(text).any(|word| CONFIRMATIONS.contains(&&*word));
        let outcomes: Vec<_> = self.own().filter(|(name, _)| has_part(name, &OUTCOME)).collect();
        let is_named = match outcomes[..] {
            [] => is_word(&self.kind()),
            _ => outcomes.iter().all(|(_, value)| is_word(value)),
        };
        is_named && self.own().all(|(_, value)| value != "-1")
    }

    /// Whether each field is a term, describes the log, or names the receiver or the sender.
    pub(super) fn is_plain(&self, from: Id, to: Id) -> bool {
        self.own().all(|(name, value)| match value.parse::<i64>() {
            Ok(_) => has_part(name, &TERM) || has_part(name, &ENTRY) || !has_part(name, &YES) && name.len() == 1,
            // A replica whose `voted_for` is its own ID has refused.
            Err(_) => self.names(name, to) || self.names(name, from) && !has_part(name, &["for", "candida"]),
        })
    }

    /// The names and JSON texts of the fields that the course does not define.
    pub(super) fn own(&self) -> impl Iterator<Item = (&str, &'a str)> {
        let all = self.0.iter().map(|(name, value)| (name.as_str(), value.get()));
        all.filter(|(name, _)| !ENVELOPE.contains(name))
    }

    fn string(&self, name: &str) -> Option<String> {
        serde_json::from_str(self.0.get(name)?.get()).ok()
    }
}

/// Whether a message says no in one of the usual ways.
pub(in crate::verdict) fn refuses(text: &str) -> bool {
    Fields::new(text).answer().0 == Some(false)
}

/// Whether `name` may mean the sender's term. It may also mean that of a log entry, as `prefixTerm` does.
pub(super) fn may_be_term(name: &str) -> bool {
    has_part(name, &TERM) && !has_part(name, &ENTRY)
}

/// Whether `name` is a usual name for the sender's own term, such as `term` or `currentTerm`.
pub(super) fn is_own_term(name: &str) -> bool {
    let letters = name.to_ascii_lowercase().replace(['_', '-', ' '], "");
    let mut splits = TERM.iter().filter_map(|word| letters.split_once(word));
    splits.any(|(before, after)| BEFORE_OWN_TERM.contains(&before) && AFTER_OWN_TERM.contains(&after))
}

pub(super) fn has_part(name: &str, parts: &[&str]) -> bool {
    let name = name.to_ascii_lowercase();
    parts.iter().any(|part| name.contains(part))
}

/// Reads a boolean, a word such as "yes", or a 0 or 1 under a name that means yes.
fn truth(name: &str, value: &str) -> Option<bool> {
    if let "0" | "1" = value {
        let is_flag = has_part(name, &YES) && ![&TERM[..], &ENTRY, &AMOUNT].iter().any(|it| has_part(name, it));
        return is_flag.then_some(value == "1");
    }
    let is_among = |words: &[&str]| words.iter().any(|word| word.eq_ignore_ascii_case(value.trim_matches('"')));
    (is_among(&YES_WORDS) || is_among(&NO_WORDS)).then(|| is_among(&YES_WORDS))
}

/// Splits a name such as `vote_no` or `VoteNo` into lower-case words.
fn words(name: &str) -> impl Iterator<Item = String> {
    let mut words = vec![String::new()];
    let mut is_after_lower = false;
    for letter in name.chars() {
        if !letter.is_alphabetic() || is_after_lower && letter.is_uppercase() {
            words.push(String::new());
        }
        is_after_lower = letter.is_lowercase();
        if let Some(word) = words.last_mut().filter(|_| letter.is_alphabetic()) {
            word.push(letter.to_ascii_lowercase());
        }
    }
    // A no-op is no refusal.
    let is_no_op = words.iter().any(|word| word == "op");
    words.into_iter().filter(move |_| !is_no_op)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn yes_and_no_are_read_in_their_usual_forms() {
        for (text, agrees) in [
            (r#"{"success": true, "heartbeat": false}"#, Some(true)),
            (r#"{"rejected": true}"#, Some(false)),
            (r#"{"voteGranted": "False"}"#, Some(false)),
            (r#"{"status": "yes"}"#, Some(true)),
            (r#"{"vote": 0, "term": 1}"#, Some(false)),
            (r#"{"MID": 0, "data": {"term": 1, "granted": false}}"#, Some(false)),
            (r#"{"yes": 0}"#, Some(false)),
            (r#"{"status": "NACK"}"#, Some(false)),
            (r#"{"type": "vote_no"}"#, Some(false)),
            (r#"{"type": "VoteNo"}"#, Some(false)),
            (r#"{"type": "NO_VOTE"}"#, Some(false)),
            (r#"{"type": "no_op"}"#, None),
            (r#"{"type": "notify"}"#, None),
            (r#"{"accepted_index": 0, "votes": 1, "match": 0}"#, None),
            ("[]", None),
        ] {
            assert_eq!(Fields::new(text).answer().0, agrees, "{text}");
        }
    }

    #[test]
    fn only_a_word_for_it_makes_a_reply_an_acknowledgement() {
        for (text, acknowledges) in [
            (r#"{"type": "AppendAck", "index": 3}"#, true),
            (r#"{"type": "reply", "status": "ACK"}"#, true),
            (r#"{"type": "ack", "status": "behind"}"#, false),
            (r#"{"type": "ack", "index": -1}"#, false),
            (r#"{"type": "go_back", "index": 3}"#, false),
        ] {
            assert_eq!(Fields::new(text).acknowledges(), acknowledges, "{text}");
        }
    }

    #[test]
    fn an_answer_is_plain_only_if_no_field_can_hide_a_refusal() {
        for (text, is_plain) in [
            (r#"{"type": "vote", "MID": "x", "term": 2, "lastIndex": 0}"#, true),
            (r#"{"voter": "0001", "votedFor": "0002"}"#, true),
            (r#"{"votedFor": "0001"}"#, false),
            (r#"{"votedFor": null}"#, false),
            (r#"{"answer": 0}"#, false),
        ] {
            assert_eq!(Fields::new(text).is_plain(Id(1), Id(2)), is_plain, "{text}");
        }
    }
}
