//! Collects the sentences about one cause, without repeating anything.

use super::checks::{Finding, Rule};
use super::view::{Point, View};
use crate::record::sight::{Place, StackNumber};
use crate::verdict::causes::{join_with_and, seconds};

/// A line with the values of variables begins with this. It belongs to the sentence before it.
pub(crate) const VALUES: &str = "values in ";
/// A cause gets at most this many sentences, besides values and gaps.
const MAX_SENTENCES: usize = 4;
/// A line gives the values of at most this many variables.
const MAX_VARIABLES: usize = 4;

/// What was seen of one cause, the most important first.
#[derive(Default)]
pub(super) struct Notes {
    pub lines: Vec<(Point, String)>,
    /// The rules that `lines` name as broken.
    pub rules: Vec<Rule>,
    /// Phrases by which the guesses are known that `lines` contradict or settle.
    pub contradicted: Vec<String>,
    /// The conditions that `lines` quote.
    pub tests: Vec<Place>,
    /// Where the debugger should stop, if not at the first line's point.
    pub moment: Option<Point>,
    sentences: usize,
    /// Whether the last sentence was left out.
    is_closed: bool,
}

impl Notes {
    pub(super) fn add(&mut self, point: Point, text: String) {
        let is_added = self.sentences < MAX_SENTENCES && self.lines.iter().all(|it| it.1 != text);
        self.is_closed = !is_added;
        if is_added {
            self.sentences += 1;
            self.lines.push((point, text));
        }
    }

    /// Removes the last sentence, if it says no more than `text`.
    pub(super) fn take_back(&mut self, text: &str) {
        self.sentences -= usize::from(self.lines.pop_if(|it| it.1 == text).is_some());
    }

    /// Lets one more sentence in, if the limit is reached.
    pub(super) fn make_room(&mut self) {
        self.sentences = self.sentences.min(MAX_SENTENCES - 1);
    }

    /// Adds a sentence, and the values that `variables` have at `point`.
    pub(super) fn add_with(&mut self, view: &View<'_>, point: Point, text: String, variables: &[usize]) {
        self.add(point, text);
        self.values(view, point, variables);
    }

    /// Adds the values that `variables` have at `point` to the last sentence.
    pub(super) fn values(&mut self, view: &View<'_>, point: Point, variables: &[usize]) {
        let start = format!("{VALUES}{}", point.id);
        let is_told = |state: &String| self.lines.iter().any(|it| it.1.starts_with(&start) && it.1.contains(state));
        let states = variables.iter().filter_map(|it| view.state(point, *it)).filter(|it| !is_told(it));
        let states: Vec<String> = states.take(MAX_VARIABLES).collect();
        let (start, states) = (format!("{start} at {}: ", seconds(point.time)), states.join(", "));
        match self.lines.last_mut() {
            _ if states.is_empty() || self.is_closed => {}
            Some((_, last)) if last.starts_with(&start) => *last += &format!(", {states}"),
            _ => self.lines.push((point, start + &states)),
        }
    }

    /// Adds a sentence about `stack`, the last conditions on the way there, and the values that these mention.
    pub(super) fn add_tested(&mut self, view: &View<'_>, point: Point, text: &str, stack: Option<StackNumber>) {
        let all = stack.map_or_else(Vec::new, |it| view.code.conditions(it));
        let first = all.iter().position(|it| !view.mentioned(point, &[it]).is_empty()).unwrap_or(0);
        let tests: Vec<&Place> = all.into_iter().skip(first).take(2).collect();
        let quoted: Vec<_> = tests.iter().rev().filter_map(|it| view.code.quote(it)).collect();
        let text = match quoted.is_empty() {
            true => text.to_owned(),
            false => format!("{text}. On the way there {} tested {}", point.id, join_with_and(&quoted)),
        };
        self.add_with(view, point, text, &view.mentioned(point, &tests));
        self.tests.extend(tests.into_iter().cloned());
    }

    pub(super) fn broke(&mut self, view: &View<'_>, finding: Option<Finding>) {
        if let Some(Finding { rule, point, text, stack }) = finding {
            self.rules.push(rule);
            self.add_tested(view, point, &text, stack);
        }
    }

    pub(super) fn contradict(&mut self, phrases: &[&str]) {
        self.contradicted.extend(phrases.iter().map(|it| (*it).to_owned()));
    }
}
