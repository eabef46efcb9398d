//! Reads log entries, their indices and commit indices from the messages of leaders.
//!
//! Indices are given as the replica counts them. They stay unknown unless a field's name tells what it counts.

use std::collections::BTreeMap;

use serde_json::value::RawValue;

use super::fields::{Fields, TERM, has_part};
use super::reading::{Message, Role};
use crate::record::exchange::Request;

/// The layout is learned from this many puts.
const SAMPLE: usize = 20;
/// Parts of the names for the index before a message's entries, and for that of its first entry.
const PREVIOUS: [&str; 4] = ["prev", "prefix", "before", "preced"];
const FIRST: [&str; 7] = ["start", "first", "from", "offset", "next", "index", "idx"];
/// Parts of the names of indices that do not place a message's entries.
const ELSEWHERE: [&str; 6] = ["commit", "last", "appl", "match", "snap", "read"];

/// Where the messages of leaders have their entries.
#[derive(Debug)]
pub(super) struct Layout {
    field: String,
    /// Whether the commit index is the number of committed entries, and indices begin at 0.
    is_commit_a_count: bool,
}

impl Layout {
    /// Learns the layout from the first puts. Returns `None` if it does not give each of them its own index.
    pub(super) fn new(messages: &[Message<'_>], requests: &[Request]) -> Option<Layout> {
        let puts = requests.iter().filter(|it| it.value.is_some()).take(SAMPLE);
        let sent = puts.filter_map(|put| {
            let later = &messages[messages.partition_point(|it| it.time < put.time)..];
            Some((put, later.iter().find(|it| it.role == Role::Leads && it.carries(put))?))
        });
        let sent: Vec<(&Request, &Message<'_>)> = sent.collect();
        let &(put, message) = sent.first()?;
        let fields = Fields::new(message.text);
        let field = fields.own().find(|(_, text)| has_value(text, put))?.0.to_owned();
        let mut layout = Layout { field, is_commit_a_count: false };
        let (mut places, mut ahead) = (BTreeMap::new(), 0);
        for (put, message) in &sent {
            let Some(index) = layout.index_of(message, put) else { continue };
            if places.insert((message.from, message.term, index), &put.value).is_some_and(|it| *it != put.value) {
                return None;
            }
            // An entry is not committed yet when it is first sent.
            ahead += usize::from(commit_of(message).is_some_and(|it| it.1 == index));
        }
        layout.is_commit_a_count = number(message, &PREVIOUS).is_none() && 3 * ahead > places.len();
        (!places.is_empty()).then_some(layout)
    }

    /// The entries of a message whose indices are known, as JSON texts.
    fn entries<'a>(&self, message: &Message<'a>) -> Vec<(i64, &'a str)> {
        let fields = Fields::new(message.text);
        let text = fields.own().find(|it| it.0 == self.field).map_or("null", |it| it.1);
        let entries = match serde_json::from_str::<Vec<&RawValue>>(text) {
            Ok(list) if list.iter().all(|it| it.get().starts_with(['{', '[', '"'])) => {
                list.into_iter().map(RawValue::get).collect()
            }
            // A text may encode any number of entries.
            _ if self.field != "value" && text.starts_with('"') => Vec::new(),
            _ if matches!(text, "null" | "{}" | "\"\"") => Vec::new(),
            _ => vec![text],
        };
        let first = first_index(message);
        let placed = entries.into_iter().zip(0..).filter_map(|(entry, position)| {
            let own = Fields::new(entry).numbers().into_iter().find(|(name, _)| is_own_index(name));
            Some((own.map(|it| it.1).or_else(|| first?.checked_add(position))?, entry))
        });
        placed.collect()
    }

    pub(super) fn index_of(&self, message: &Message<'_>, put: &Request) -> Option<i64> {
        self.entries(message).into_iter().find(|it| has_value(it.1, put)).map(|it| it.0)
    }

    /// Whether the message has an entry at `index` that is not `put`.
    pub(super) fn has_other(&self, message: &Message<'_>, index: i64, put: &Request) -> bool {
        self.entries(message).into_iter().any(|(at, entry)| at == index && !has_value(entry, put))
    }

    /// Whether a commit index or an applied index includes the entry at `index`.
    pub(super) fn covers(&self, position: i64, index: i64) -> bool {
        position > index || position == index && !self.is_commit_a_count
    }
}

/// The index at which the entries of a message begin, even if it has none.
pub(super) fn first_index(message: &Message<'_>) -> Option<i64> {
    number(message, &PREVIOUS).map_or_else(|| number(message, &FIRST), |previous| previous.checked_add(1))
}

/// The name and the value of a message's commit index.
pub(super) fn commit_of<'m>(message: &'m Message<'_>) -> Option<&'m (String, i64)> {
    only(message, |name| has_part(name, &["commit"]))
}

/// The name and the value of the index up to which the sender has applied its log.
pub(super) fn applied_of<'m>(message: &'m Message<'_>) -> Option<&'m (String, i64)> {
    only(message, |name| has_part(name, &["applied"]))
}

/// The name and the value of the field that tells how far the log of a follower or a candidate reaches.
pub(super) fn reach_of<'m>(message: &'m Message<'_>) -> Option<&'m (String, i64)> {
    only(message, |name| {
        has_part(name, &["match", "index", "idx", "len"])
            && !has_part(name, &["commit", "appl", "conflict", "entries"])
            && !has_part(name, &PREVIOUS)
    })
}

pub(super) fn has_value(text: &str, put: &Request) -> bool {
    put.value.as_deref().is_some_and(|value| has_word(text, value))
}

/// Whether `word` is in `text`, and not only as the beginning of a longer word.
pub(super) fn has_word(text: &str, word: &str) -> bool {
    let mut ends = text.match_indices(word).map(|(at, _)| &text[at + word.len()..]);
    text.contains(word) && ends.any(|rest| !rest.starts_with(char::is_alphanumeric))
}

fn is_own_index(name: &str) -> bool {
    has_part(name, &["index", "idx"]) && !has_part(name, &PREVIOUS) && !has_part(name, &ELSEWHERE)
}

fn number(message: &Message<'_>, parts: &[&str]) -> Option<i64> {
    only(message, |name| has_part(name, parts) && !has_part(name, &["commit", "appl"]) && is_placing(name, parts))
        .map(|it| it.1)
}

/// Whether a name with one of `parts` places entries. `prevLastIndex` does, and `lastIndex` does not.
fn is_placing(name: &str, parts: &[&str]) -> bool {
    parts == PREVIOUS || !has_part(name, &ELSEWHERE) && !has_part(name, &PREVIOUS)
}

/// The number whose name fits and is not that of a term, if there is exactly one.
fn only<'m>(message: &'m Message<'_>, fits: impl Fn(&str) -> bool) -> Option<&'m (String, i64)> {
    let mut found = message.numbers.iter().filter(|(name, _)| fits(name) && !has_part(name, &TERM));
    found.next().filter(|_| found.next().is_none())
}
