//! Collects the findings about one cause of a failure. A finding is a sentence for the user, with an optional source
//! excerpt. Duplicates are dropped, and so are findings beyond a limit.
//!
//! This is part of the bench's diagnosis of a failed test run of a user's Raft replica, written in Python. A *cause* is
//! a reason for the failure that the bench has found in the messages alone. It comes with *guesses* about the bug, each
//! of which makes *claims*, such as "a follower answers gets".

use super::checks::{Rule, Violation};
use super::excerpts;
use super::recorded_run::{Point, RecordedRun};
use crate::record::sight::SourceLocation;
use crate::verdict::causes::{Claim, Excerpt, Finding};
use leasekv::text::printable;

/// A cause gets at most this many findings.
const MAX_FINDINGS: usize = 4;
/// A finding gives the values of at most this many variables.
const MAX_VARIABLES: usize = 4;

/// The findings about one cause, the most important first.
#[derive(Default)]
pub(super) struct Notes {
    /// Each finding with the point in the run that it describes. A replay in the debugger can stop there.
    pub found: Vec<(Point, Finding)>,
    /// The rules that were found broken.
    pub rules: Vec<Rule>,
    /// The claims that the findings have confirmed or disproved. Guesses that make these claims are removed from the
    /// diagnosis.
    pub settled: Vec<Claim>,
    /// How many findings are allowed beyond [`MAX_FINDINGS`].
    pub extra_findings: usize,
    /// Whether the latest finding was dropped. If so, [`add_values`](Self::add_values) must not add to an earlier one.
    was_last_dropped: bool,
}

impl Notes {
    pub(super) fn add(&mut self, point: Point, text: String) {
        self.add_captioned(point, text, None);
    }

    /// Adds a finding whose sentence is printed together with its excerpt.
    pub(super) fn add_with_excerpt(&mut self, point: Point, text: String, excerpt: Option<Excerpt>) {
        let excerpt = excerpt.map(|excerpt| Excerpt { caption: Some(text.clone()), ..excerpt });
        self.add_captioned(point, text, excerpt);
    }

    /// Adds a finding. Where its excerpt is printed, the excerpt's own caption, if any, replaces the sentence.
    pub(super) fn add_captioned(&mut self, point: Point, text: String, excerpt: Option<Excerpt>) {
        let finding = Finding { excerpt, ..Finding::at(point.time, Some(point.id), None, printable(&text)) };
        self.was_last_dropped =
            self.found.len() >= MAX_FINDINGS + self.extra_findings || self.found.iter().any(|found| found.1 == finding);
        if !self.was_last_dropped {
            self.found.push((point, finding));
        }
    }

    /// Adds a sentence about the innermost statement of the call stack `locations`, with an excerpt of the lines that
    /// explain why it ran.
    pub(super) fn add_explained(
        &mut self,
        run: &RecordedRun<'_>,
        point: Point,
        text: String,
        locations: &[SourceLocation],
    ) {
        self.add_with_excerpt(point, text, excerpts::why_it_ran(run, point, locations));
    }

    /// Adds the values that `variables` have at `point` to the last finding.
    pub(super) fn add_values(&mut self, run: &RecordedRun<'_>, point: Point, variables: &[usize]) {
        if let Some((_, last)) = self.found.last_mut().filter(|_| !self.was_last_dropped) {
            last.states.extend(
                variables.iter().filter_map(|variable| run.describe_variable(point, *variable)).take(MAX_VARIABLES),
            );
        }
    }

    /// Marks the findings from `position` on as background: they show what the replicas did, and need not explain the
    /// failure.
    pub(super) fn mark_as_background(&mut self, position: usize) {
        self.found[position..].iter_mut().for_each(|found| found.1.is_background = true);
    }

    /// Adds a finding for a broken rule of Raft, if there is one.
    pub(super) fn add_violation(&mut self, run: &RecordedRun<'_>, violation: Option<Violation>) {
        if let Some(Violation { rule, point, text, locations }) = violation {
            self.rules.push(rule);
            self.add_explained(run, point, text, &locations);
        }
    }
}
