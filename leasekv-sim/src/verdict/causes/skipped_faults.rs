//! Tells that a run has earned its points without one of the test's faults.
//!
//! As in the course's program, `kill_leader` kills nobody if the replicas' messages name no living leader. A replica
//! that cannot fail over then passes. The points stay the course's, but the verdict and the grades must say so.

use super::cause::{plural, seconds};
use super::diagnosis::{Diagnosis, Finding};
use super::kind::CauseKind;
use crate::record::observed::{Counted, SkippedFault};

/// Returns a hint that describes the first of the skipped faults, if there is one. Stored results keep it with the causes.
pub(in crate::verdict) fn skipped_fault(skipped: &Counted<SkippedFault>) -> Option<Diagnosis> {
    let first = skipped.examples.first()?;
    let (target, why) = match first.lacks_leader {
        true => (" aimed at the leader", "the bench knew no living leader from the key `leader` of the last messages"),
        false => ("", "it found no replica to act on"),
    };
    let mut text = format!("the {}{target} at {} was skipped, because {why}", first.what, seconds(first.time));
    if skipped.count > 1 {
        text += &format!(" ({} skipped in all)", plural(skipped.count, "fault"));
    }
    let evidence =
        skipped.examples.iter().map(|it| Finding::at(it.time, None, None, format!("a {} is skipped", it.what)));
    Some(Diagnosis::hint(CauseKind::SkippedFault, text).with_evidence(evidence, skipped.count))
}
