//! Decides from the facts of a finish whether both sides are equal. No I/O.

use std::fmt;

use super::activity::Activity;
use super::error::{Error, NextStep};
use super::report::named;

/// How often a finish may find a difference at a source that counts no writes. Some changes of groups are not counted.
const MAX_DOUBTS: usize = 3;

/// A key with the number of its database at the source.
pub(super) type Place = (usize, Vec<u8>);

/// What was seen during the last comparison. The default has nothing against equality.
#[derive(Clone, Debug, Default)]
pub(super) struct Facts {
    pub is_followed: bool,
    /// The source's counters before and after the comparison, if it tells them.
    pub counters: Option<[Activity; 2]>,
    /// Whether patterns leave out keys. The source counts the writes to all keys together.
    pub has_patterns: bool,
    /// Whether databases with keys are left out. Tracking sends names without their databases.
    pub has_other_databases: bool,
    /// How often tracking has named a selected key between the two `counters`.
    pub sent_names: u64,
    /// Whether tracking may have missed names.
    pub has_gap: bool,
    /// A key that differs again after its copy.
    pub changed: Option<Place>,
    /// A key that has sent its name, and has not expired.
    pub rewritten: Option<Place>,
    /// Whether the two sides count different numbers of keys.
    pub counts_differ: bool,
    pub differing_library: Option<String>,
    /// Whether a replica has left the source since the operator was last told so.
    pub has_lost_replica: bool,
    /// Keys that were not listed, cannot be carried over, or differ for good.
    pub flaw: Option<Error>,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Done,
    /// Only for a source that is followed.
    Again(Retry),
    /// An import that follows goes on, and may be told to finish again.
    Refuse(Refusal),
    Fail(Error),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Retry {
    /// Names are missing, or a save has reset the counter of writes.
    NoEvidence,
    Difference,
    /// All keys must be compared, to find those that only one side has.
    Counts,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Refusal {
    LostReplica,
    Written(Option<Place>),
    Unsteady(Place),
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
    /// Only the keys themselves can tell.
    Unknown,
    /// A save has reset the counter, which would tell otherwise.
    Hidden,
}

fn writes(facts: &Facts) -> Writes {
    let Some([before, after]) = facts.counters.filter(|[_, after]| !after.is_replica) else { return Writes::Unknown };
    let is_whole = !facts.has_patterns && !facts.has_other_databases;
    let (rise, expiries) = (after.writes.abs_diff(before.writes), after.expiries().abs_diff(before.expiries()));
    match rise {
        _ if is_whole && after.saves != before.saves => Writes::Hidden,
        0 if is_whole => Writes::None,
        // Some servers count an expiry as a write, and others do not. So a smaller rise proves nothing either way.
        _ if is_whole && rise > expiries => Writes::Some,
        1.. if !facts.has_other_databases && facts.sent_names > expiries => Writes::Some,
        _ => Writes::Unknown,
    }
}

/// `retries` are those that this finish has made already.
pub(super) fn decide(facts: Facts, retries: &[Retry]) -> Verdict {
    let (writes, witness) = (writes(&facts), facts.changed.clone().or(facts.rewritten.clone()));
    let doubts = 1 + retries.iter().filter(|it| **it == Retry::Difference).count();
    match facts {
        Facts { is_followed: false, flaw: Some(flaw), .. } => Verdict::Fail(flaw),
        Facts { has_lost_replica: true, .. } => Verdict::Refuse(Refusal::LostReplica),
        _ if writes == Writes::Some || writes == Writes::Unknown && witness.is_some() => {
            Verdict::Refuse(Refusal::Written(witness))
        }
        _ if facts.has_gap || facts.is_followed && writes == Writes::Hidden => Verdict::Again(Retry::NoEvidence),
        Facts { changed: Some(_), .. } if doubts < MAX_DOUBTS => Verdict::Again(Retry::Difference),
        Facts { changed: Some(place), .. } => Verdict::Refuse(Refusal::Unsteady(place)),
        Facts { flaw: Some(flaw), .. } => Verdict::Fail(flaw),
        Facts { counts_differ: true, .. } if !retries.contains(&Retry::Counts) => Verdict::Again(Retry::Counts),
        Facts { counts_differ: true, .. } => Verdict::Fail(NextStep::NameMaster.after(
            "the two sides count different numbers of keys, although each key that SCAN lists is equal. A proxy may hide some",
        )),
        Facts { differing_library: Some(name), .. } => Verdict::Refuse(Refusal::Library(name)),
        _ => Verdict::Done,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The facts of a followed source whose counters have risen so.
    fn after(writes: i64, expired_keys: i64) -> Facts {
        let counters = Some([Activity::default(), Activity { writes, expired_keys, ..Activity::default() }]);
        Facts { is_followed: true, counters, ..Facts::default() }
    }

    fn key() -> Option<Place> {
        Some((0, b"key".to_vec()))
    }

    #[test]
    fn expiries_neither_prove_nor_hide_writes() {
        let written = |place| Verdict::Refuse(Refusal::Written(place));
        for (facts, expected) in [
            (after(0, 60), Verdict::Done),
            (Facts { sent_names: 60, ..after(60, 60) }, Verdict::Done),
            (after(61, 60), written(None)),
            (Facts { rewritten: key(), ..after(1, 60) }, written(key())),
            (Facts { sent_names: 70, ..after(10, 60) }, written(None)),
            (Facts { has_patterns: true, ..after(9, 0) }, Verdict::Done),
            (Facts { has_patterns: true, sent_names: 1, ..after(9, 0) }, written(None)),
            (Facts { has_other_databases: true, sent_names: 1, ..after(9, 0) }, Verdict::Done),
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
            assert!(facts.has_gap || retries.len() < MAX_DOUBTS, "{facts:?}");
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
