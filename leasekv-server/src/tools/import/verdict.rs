//! Decides whether an import may declare both sides equal. The sides are the *source*, the Redis that is copied, and
//! the *target* cluster. A key is *selected* if `--database`, `--match` and `--exclude` allow it to be copied. No I/O.
//!
//! Comparing the two sides takes time, so the result is valid only if no client wrote to the source meanwhile. The
//! caller collects [`Facts`] during the last comparison, and [`decide`] looks for writes in two kinds of evidence:
//!
//! - The source's write counter, `rdb_changes_since_last_save`. It covers all keys, selected or not. A save resets it,
//!   and some servers also count expiries in it.
//! - With `--follow`, the names of changed keys that the source reports by [`CLIENT TRACKING`](super::tracking). An
//!   expiry also reports a name, so a name counts as a write only if its key now differs or still exists.
//!
//! For example, suppose that all keys are selected and 60 of them expire during the comparison. If the counter rises by
//! 61, a client has written. If it does not rise, none has. If it rises by 1 to 60, the counter proves nothing, and the
//! reported names decide.
//!
//! The names are weaker evidence than the counter. They can miss these writes:
//!
//! - A write to a key that exists only for a moment.
//! - A write that leaves a key unchanged, if an unselected database has a key of the same name.
//! - A write that leaves a hash unchanged, while hash fields expire.
//!
//! Without `--follow` there are no names, so a write can go unnoticed if only some keys are selected or keys expire.

use std::fmt;

use super::activity::Activity;
use super::error::{Error, NextStep};
use super::report::named;

/// An operator's request to finish `--follow` is refused once this many attempts have found a difference although the
/// source counted no write. That can happen because Redis does not count some changes to consumer groups.
const MAX_UNEXPLAINED_DIFFERENCES: usize = 3;

/// A key with the number of its database at the source.
pub(super) type SourceKey = (usize, Vec<u8>);

/// What was observed during the last comparison. The default value means that both sides are equal.
#[derive(Clone, Debug, Default)]
pub(super) struct Facts {
    pub is_followed: bool,
    /// The source's counters before and after the comparison, if its `INFO` has them.
    pub counters: Option<[Activity; 2]>,
    /// Whether `--match` or `--exclude` is given. The write counter then includes writes to keys that are not selected.
    pub has_patterns: bool,
    /// Whether the source has keys in databases that are not selected. Tracking reports names without their database,
    /// so a name may then belong to a key that is not selected.
    pub has_other_databases: bool,
    /// How many times tracking reported a selected key between the two `counters`.
    pub reported_names: u64,
    /// Whether tracking may have missed names.
    pub has_gap: bool,
    /// A key that differs between the sides although it was just copied.
    pub changed: Option<SourceKey>,
    /// A key that tracking has reported and that still exists. An expiry cannot have caused that report, so a client
    /// has written the key.
    pub rewritten: Option<SourceKey>,
    /// Whether the two sides count different numbers of keys.
    pub counts_differ: bool,
    pub differing_library: Option<String>,
    /// Whether a replica has left the source since the operator was last told of such an event. This can indicate a
    /// failover.
    pub has_lost_replica: bool,
    /// The error for problems that were found earlier: keys that `SCAN` did not list, that cannot be copied, or that
    /// differ permanently.
    pub flaw: Option<Error>,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Done,
    /// Copy the changed keys once more, collect new facts, and decide again. This occurs only with `--follow`.
    Again(Retry),
    /// The import cannot finish now. With `--follow` it keeps running, and the operator can ask it to finish again.
    Refuse(Refusal),
    Fail(Error),
}

/// Why the last round is repeated before the import can finish.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Retry {
    /// Tracking may have missed names, or a save has reset the write counter.
    NoEvidence,
    /// A key differs, although the source counted no write.
    Difference,
    /// The key counts differ. All keys must be compared, to find those that only one side has.
    Counts,
}

/// Why the import cannot finish now.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Refusal {
    LostReplica,
    /// Clients still write to the source, for example to this key.
    Written(Option<SourceKey>),
    /// This key differs again after each copy.
    Unsteady(SourceKey),
    Library(String),
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const EXCLUDE: &str =
            "To leave out a key whose writer cannot be stopped, run the import again with --exclude PATTERN";
        match self {
            Refusal::LostReplica => f.write_str(
                "a replica has left the source, as in a failover. Check that the source is still the master. If it is not, \
                 save what you need, empty the target, and import from the new master",
            ),
            Refusal::Written(None) => write!(f, "the source is still being written. {EXCLUDE}"),
            Refusal::Written(Some((database, key))) => {
                write!(f, "the source is still being written, for example {}. {EXCLUDE}", named(*database, key))
            }
            Refusal::Unsteady((database, key)) => write!(f, "{} differs after each copy. {EXCLUDE}", named(*database, key)),
            Refusal::Library(name) => write!(f, "the two sides differ in the library {name}, which a client has changed"),
        }
    }
}

/// What the counters prove about writes to the selected keys.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Writes {
    None,
    Some,
    /// The counters prove nothing, so the keys that tracking has reported must decide.
    Unknown,
    /// A save has reset the write counter. Another attempt may give an answer.
    Hidden,
}

fn writes(facts: &Facts) -> Writes {
    // A replica counts its master's expiries as writes, so its counter is not used.
    let Some([before, after]) = facts.counters.filter(|[_, after]| !after.is_replica) else { return Writes::Unknown };
    let selects_all_keys = !facts.has_patterns && !facts.has_other_databases;
    let (rise, expiries) = (after.writes.abs_diff(before.writes), after.expiries().abs_diff(before.expiries()));
    match rise {
        _ if selects_all_keys && after.saves != before.saves => Writes::Hidden,
        0 if selects_all_keys => Writes::None,
        // Some servers count an expiry as a write, and others do not. So a smaller rise proves nothing either way.
        _ if selects_all_keys && rise > expiries => Writes::Some,
        // The counter may include keys that are not selected. But if tracking reported more selected keys than have
        // expired, one of them was written.
        1.. if !facts.has_other_databases && facts.reported_names > expiries => Writes::Some,
        _ => Writes::Unknown,
    }
}

/// Returns the verdict for `facts`. `retries` lists the retries that were already made for the current request to
/// finish. The first matching rule below applies.
pub(super) fn decide(facts: Facts, retries: &[Retry]) -> Verdict {
    let (writes, written_key) = (writes(&facts), facts.changed.clone().or(facts.rewritten.clone()));
    let differences = 1 + retries.iter().filter(|retry| **retry == Retry::Difference).count();
    match facts {
        Facts { is_followed: false, flaw: Some(flaw), .. } => Verdict::Fail(flaw),
        Facts { has_lost_replica: true, .. } => Verdict::Refuse(Refusal::LostReplica),
        _ if writes == Writes::Some || writes == Writes::Unknown && written_key.is_some() => {
            Verdict::Refuse(Refusal::Written(written_key))
        }
        _ if facts.has_gap || facts.is_followed && writes == Writes::Hidden => Verdict::Again(Retry::NoEvidence),
        Facts { changed: Some(_), .. } if differences < MAX_UNEXPLAINED_DIFFERENCES => {
            Verdict::Again(Retry::Difference)
        }
        Facts { changed: Some(key), .. } => Verdict::Refuse(Refusal::Unsteady(key)),
        Facts { flaw: Some(flaw), .. } => Verdict::Fail(flaw),
        Facts { counts_differ: true, .. } if !retries.contains(&Retry::Counts) => Verdict::Again(Retry::Counts),
        Facts { counts_differ: true, .. } => Verdict::Fail(NextStep::NameMaster.after(
            "the two sides have different numbers of keys, although all keys that SCAN lists are equal. A proxy may \
             be hiding some keys",
        )),
        Facts { differing_library: Some(name), .. } => Verdict::Refuse(Refusal::Library(name)),
        _ => Verdict::Done,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The facts for a followed source whose counters have risen by these amounts.
    fn after(writes: i64, expired_keys: i64) -> Facts {
        let counters = Some([Activity::default(), Activity { writes, expired_keys, ..Activity::default() }]);
        Facts { is_followed: true, counters, ..Facts::default() }
    }

    fn key() -> Option<SourceKey> {
        Some((0, b"key".to_vec()))
    }

    #[test]
    fn expiries_neither_prove_nor_hide_writes() {
        let written = |key| Verdict::Refuse(Refusal::Written(key));
        for (facts, expected) in [
            (after(0, 60), Verdict::Done),
            (Facts { reported_names: 60, ..after(60, 60) }, Verdict::Done),
            (after(61, 60), written(None)),
            (Facts { rewritten: key(), ..after(1, 60) }, written(key())),
            (Facts { reported_names: 70, ..after(10, 60) }, written(None)),
            (Facts { has_patterns: true, ..after(9, 0) }, Verdict::Done),
            (Facts { has_patterns: true, reported_names: 1, ..after(9, 0) }, written(None)),
            (Facts { has_other_databases: true, reported_names: 1, ..after(9, 0) }, Verdict::Done),
        ] {
            assert_eq!(decide(facts.clone(), &[]), expected, "{facts:?}");
        }
    }

    #[test]
    fn any_fact_against_equality_prevents_it_and_only_a_gap_is_retried_without_end() {
        for bits in 0..1 << 7 {
            let has = |bit: u32| bits >> bit & 1 == 1;
            let facts = Facts {
                has_gap: has(0),
                changed: key().filter(|_| has(1)),
                counts_differ: has(2),
                differing_library: has(3).then(String::new),
                has_lost_replica: has(4),
                flaw: has(5).then(|| "lost".into()),
                ..after(has(6).into(), 0)
            };
            let mut retries = Vec::new();
            for _ in 0..10 {
                match decide(facts.clone(), &retries) {
                    Verdict::Again(retry) => retries.push(retry),
                    verdict => assert_eq!(verdict == Verdict::Done, bits == 0, "{facts:?}"),
                }
            }
            assert!(facts.has_gap || retries.len() < MAX_UNEXPLAINED_DIFFERENCES, "{facts:?}");
        }
    }

    #[test]
    fn a_save_or_a_replica_leaves_the_count_of_writes_without_meaning() {
        let saved = Activity { writes: 9, saves: [Some(1), None], ..Activity::default() };
        let replica = Activity { writes: 9, is_replica: true, ..Activity::default() };
        let fields = Activity { writes: 9, expired_fields: Some(9), ..Activity::default() };
        for (after, is_followed, expected) in [
            (saved, true, Verdict::Again(Retry::NoEvidence)),
            (saved, false, Verdict::Done),
            (replica, false, Verdict::Done),
            (fields, true, Verdict::Done),
        ] {
            let facts = Facts { is_followed, counters: Some([Activity::default(), after]), ..Facts::default() };
            assert_eq!(decide(facts, &[]), expected, "{after:?}");
        }
    }
}
