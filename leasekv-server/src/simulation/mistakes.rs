//! Tests the simulation itself: it must find deliberate bugs from random seeds.

use leasekv::consensus::mistakes::Mistake;

use super::seeds::{Kind, plan};
use super::world::Plan;
use super::{play, play_many};
use crate::member::forwarding;

/// A search ends with its first find. The limit is so far beyond the usual need that no search fails by chance.
const MAX_RUNS: usize = 10_000;

/// Plays the seeds whose plan `fits`, with the bug that `plant` adds. Returns whether one fails, and asserts that it passes
/// without the bug.
fn is_found(name: &str, fits: fn(&Plan) -> bool, plant: impl Fn(Plan) -> Plan + Sync) -> bool {
    let seeds = (0..).filter(|seed| plan(*seed).members > 1 && fits(&plan(*seed))).take(MAX_RUNS);
    let (broken, _) = play_many(seeds, 1, |seed| plant(plan(seed)));
    let Some((seed, what)) = broken.first() else {
        return false;
    };
    println!("{name}, SEED={seed} ({:?}): {what}", Kind::of(*seed));
    assert_eq!(play(*seed, &plan(*seed)).err(), None, "SEED={seed} also fails without {name}");
    true
}

/// Returns those of the `mistakes` that are not found.
fn missed(mistakes: &[Mistake], fits: fn(&Plan) -> bool) -> Vec<Mistake> {
    let is_missed = |it: &Mistake| !is_found(&format!("{it:?}"), fits, |plan| Plan { mistake: Some(*it), ..plan });
    mistakes.iter().copied().filter(is_missed).collect()
}

/// Scripts take time, and do not help to find these bugs.
fn is_quick(plan: &Plan) -> bool {
    plan.is_short && !plan.has_scripts
}

fn has_long_lease(plan: &Plan) -> bool {
    plan.lease.is_some()
}

#[test]
fn mistakes_in_consensus_are_found() {
    assert_eq!(missed(&[Mistake::NoDeferral, Mistake::ReceiptBeforeSync, Mistake::LeaderCountsUnsynced], is_quick), []);
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn mistakes_in_changes_are_found() {
    let mistakes = [Mistake::LearnersCount, Mistake::ChangeBeforeOwnCommit, Mistake::OverlappingChanges];
    assert_eq!(missed(&mistakes, |plan| is_quick(plan) && plan.has_changes), []);
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn mistakes_in_rounds_are_found() {
    let mistakes = [Mistake::OlderAnswerCounts, Mistake::KeepAliveCounts];
    assert_eq!(missed(&mistakes, |plan| plan.is_short && plan.ticks_us.contains(&1_000)), []);
}

#[test]
#[ignore = "slow"]
fn mistakes_in_read_index_requests_are_found() {
    let fits = |plan: &Plan| is_quick(plan) && plan.has_standalone && !plan.is_quiet;
    assert_eq!(missed(&[Mistake::OwnRequestCounts, Mistake::RequestConfirmsOthers], fits), []);
}

fn assert_found_in_forwarding(mistake: forwarding::Mistake) {
    let plant = |plan| Plan { forwarding_mistake: Some(mistake), ..plan };
    let fits = |plan: &Plan| plan.is_short && plan.has_standalone && !plan.is_quiet;
    assert!(is_found(&format!("{mistake:?}"), fits, plant), "{mistake:?} is not found");
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn rights_that_are_dropped_when_a_request_is_sent_again_are_found() {
    assert_found_in_forwarding(forwarding::Mistake::RightsOnlyOnce);
}

#[test]
#[ignore = "slow"]
fn mistakes_in_forwarding_are_found() {
    use forwarding::Mistake::{AcceptGaps, NoFence, ResendAfterSnapshot};
    [NoFence, ResendAfterSnapshot, AcceptGaps].into_iter().for_each(assert_found_in_forwarding);
}

#[test]
#[ignore = "takes minutes"]
fn rare_mistakes_are_found() {
    assert_found_in_forwarding(forwarding::Mistake::NoTermCheck);
    assert_eq!(missed(&[Mistake::VoteTwice, Mistake::NoUpToDateCheck], is_quick), []);
    assert_eq!(
        missed(&[Mistake::CommitOlderTerms, Mistake::NoDriftMargin, Mistake::NoPreVoteRefusal], has_long_lease),
        []
    );
}

/// Prints which of the hardest bugs are missed. That is no failure, because they may just need more seeds.
#[test]
#[ignore = "takes hours; for a person who changes what breaks by chance"]
fn search_for_the_rarest_mistakes() {
    let mistakes = [
        // This one needs an append that arrives after a later one, which is rare on connections.
        Mistake::TruncateMatching,
        Mistake::LeaseFromAnswer,
        Mistake::HeldSinceLost,
        Mistake::InstallOverNewer,
        Mistake::VoteBeforeSync,
        Mistake::LeaseSurvivesRestart,
        Mistake::RestoredTooOld,
    ];
    println!("not found: {:?}", missed(&missed(&mistakes, is_quick), has_long_lease));
}
