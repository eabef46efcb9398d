//! Collects the findings about one cause, without repeating anything.

use super::checks::{Broken, Rule};
use super::excerpts;
use super::view::{Point, View};
use crate::record::sight::Place;
use crate::verdict::causes::{Claim, Excerpt, Finding};
use leasekv::text::printable;

/// A cause gets at most this many findings.
const MAX_FINDINGS: usize = 4;
/// A finding gives the values of at most this many variables.
const MAX_STATES: usize = 4;

/// What was seen of one cause, the most important first.
#[derive(Default)]
pub(super) struct Notes {
    /// Each with the point at which the debugger shows it.
    pub found: Vec<(Point, Finding)>,
    /// The rules that were found broken.
    pub rules: Vec<Rule>,
    /// What the findings contradict or settle.
    pub settled: Vec<Claim>,
    /// How many findings may exceed the limit.
    pub room: usize,
    /// Whether the last finding was left out.
    is_closed: bool,
}

impl Notes {
    pub(super) fn add(&mut self, point: Point, text: String) {
        self.add_captioned(point, text, None);
    }

    /// Adds a sentence, and an excerpt that stands beside it.
    pub(super) fn add_shown(&mut self, point: Point, text: String, excerpt: Option<Excerpt>) {
        let excerpt = excerpt.map(|it| Excerpt { caption: Some(text.clone()), ..it });
        self.add_captioned(point, text, excerpt);
    }

    /// Adds a sentence, and an excerpt that replaces it, with its own caption if it has one.
    pub(super) fn add_captioned(&mut self, point: Point, text: String, excerpt: Option<Excerpt>) {
        let finding = Finding { excerpt, ..Finding::at(point.time, Some(point.id), None, printable(&text)) };
        self.is_closed = self.found.len() >= MAX_FINDINGS + self.room || self.found.iter().any(|it| it.1 == finding);
        if !self.is_closed {
            self.found.push((point, finding));
        }
    }

    /// Adds a sentence about the innermost of `places`, and the lines that decided it.
    pub(super) fn add_tested(&mut self, view: &View<'_>, point: Point, text: String, places: &[Place]) {
        self.add_shown(point, text, excerpts::ran(view, point, places));
    }

    /// Adds the values that `variables` have at `point` to the last finding.
    pub(super) fn values(&mut self, view: &View<'_>, point: Point, variables: &[usize]) {
        if let Some((_, last)) = self.found.last_mut().filter(|_| !self.is_closed) {
            last.states.extend(variables.iter().filter_map(|it| view.state(point, *it)).take(MAX_STATES));
        }
    }

    /// Marks the findings from this position on as background.
    pub(super) fn put_back(&mut self, position: usize) {
        self.found[position..].iter_mut().for_each(|it| it.1.is_background = true);
    }

    pub(super) fn broke(&mut self, view: &View<'_>, broken: Option<Broken>) {
        if let Some(Broken { rule, point, text, places }) = broken {
            self.rules.push(rule);
            self.add_tested(view, point, text, &places);
        }
    }
}
