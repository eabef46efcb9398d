//! Tests the simulation itself: it must find the deliberate bugs in forwarding from random seeds.

use super::play;
use super::searches::first_violation;
use super::seeds::{Kind, plan};
use super::world::Plan;
use crate::member::forwarding;

/// Asserts that a seed fails with `mistake`, and passes without it.
fn assert_found_in_forwarding(mistake: forwarding::Mistake) {
    let plant = |plan| Plan { forwarding_mistake: Some(mistake), ..plan };
    let fits = |plan: &Plan| plan.is_short && plan.has_standalone && !plan.is_quiet;
    let (seed, what) = first_violation(0.., fits, plant).unwrap_or_else(|| panic!("{mistake:?} is not found"));
    println!("{mistake:?}, SEED={seed} ({:?}): {what}", Kind::of(seed));
    assert_eq!(play(seed, &plan(seed)).err(), None, "SEED={seed} also fails without {mistake:?}");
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
}
