//! An import without `--follow`: copies a Redis (the *source*) whose clients have stopped writing, and compares it with
//! the cluster.
//!
//! The source's counters are read before and after the comparison, so that the [verdict] can detect a client that still
//! writes.

use super::activity::Activity;
use super::error::Error;
use super::libraries::Libraries;
use super::report::Report;
use super::source::Source;
use super::verdict::{self, Facts, Verdict};
use super::writer::Writer;
use super::{comparing, copying};

/// Copies all selected keys and function libraries. Succeeds only if both sides are then equal.
pub(super) fn run(
    source: &mut Source,
    writer: &mut Writer,
    libraries: &mut Libraries,
    report: &Report,
) -> Result<(), Error> {
    let selection = source.selection();
    if writer.is_continuing() {
        copying::resume(source, writer, selection.scope(), report)?;
    }
    libraries.copy(source, writer, report)?;
    copying::copy_all(source, writer, report)?;
    let before = Activity::of(&source.info()?);
    comparing::compare_all(source, writer, selection.scope(), report)?;
    source.check_for_evictions()?;
    let differing_library = libraries.find_difference_and_mark(source, writer, report)?;
    let (others, after) = (source.other_databases()?, Activity::of(&source.info()?));
    let facts = Facts {
        counters: before.zip(after).map(Into::into),
        has_patterns: selection.has_patterns(),
        has_other_databases: !others.is_empty(),
        differing_library,
        has_lost_replica: source.has_lost_replica,
        flaw: report.verdict().err(),
        ..Facts::default()
    };
    match verdict::decide(facts, &[]) {
        Verdict::Done => Ok(()),
        Verdict::Refuse(refusal) => Err(format!("{refusal}. Stop all clients that write to the source").into()),
        Verdict::Fail(error) => Err(error),
        Verdict::Again(retry) => unreachable!("{retry:?} needs facts from tracking"),
    }
}
