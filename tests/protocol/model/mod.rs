//! A model check of the protocol. The crate stateright tries every order of deliveries, losses, duplicates, requests
//! and timeouts, within limits. It runs the production code, and checks the cluster's invariants after every step.
//!
//! `docs/code/model-check.md` describes the scenarios, their limits and results, and how to read a counterexample.
//!
//! `cargo test` runs the small checks. `.ci/long models` runs the large ones, which take an hour.

mod action;
mod bounded;
mod disks;
mod event;
mod five;
mod forget;
mod history;
mod members;
mod options;
mod scenes;
mod state;
mod three;

use std::time::{Duration, Instant};

use bounded::BoundedModel;
use leasekv::promises::Broken;
use stateright::{Checker, HasDiscoveries, Model};

/// The maximum number of states, which limits the memory. A search that reaches it is reported as incomplete.
const MAX_STATES: usize = 40_000_000;

struct SearchResult {
    /// The search's state counts and depth, formatted for the Markdown table in `docs/code/model-check.md`.
    cells: String,
    is_complete: bool,
    broken: Option<Broken>,
}

/// Searches all states within the limits. Fails if a guarantee is violated, an expected event never occurs, the search
/// is incomplete, or its counts in `docs/code/model-check.md` are out of date. For a violation, it prints the steps
/// that lead there.
fn check(name: &str, bounded: BoundedModel) {
    let found = search(name, &bounded, 1, Duration::from_secs(600));
    if let Some(broken) = found.broken {
        panic!("{name}: {broken}");
    }
    for event in &bounded.must_happen {
        assert!(bounded.event_counts.has(*event), "{name}: {event:?} never happens");
    }
    assert!(found.is_complete, "{name}: not all was searched");
    assert_on_page(name, &found.cells);
}

/// Fails unless a table in `docs/code/model-check.md` has these cells. Commas in the page are ignored.
fn assert_on_page(name: &str, cells: &str) {
    let page = include_str!("../../../docs/code/model-check.md").replace(',', "");
    assert!(page.contains(cells), "{name}: update its row in docs/code/model-check.md to {cells}");
}

/// Like [`check`], but for large searches, which may end before they are complete.
fn check_widely(name: &str, bounded: BoundedModel) {
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    let name = format!("{name}, {}", bounded.bounds());
    let found = search(&name, &bounded, threads, Duration::from_secs(90));
    if let Some(broken) = found.broken {
        panic!("{name}: {broken}");
    }
}

/// Fails unless the search finds a state in which the guarantee with the name `promise` is violated.
fn expect_violation(name: &str, bounded: BoundedModel, promise: &str) {
    let found = search(name, &bounded, 1, Duration::from_secs(600));
    let broken = found.broken.map(|it| it.promise);
    assert_eq!(broken, Some(promise), "{name}: mended?");
}

fn search(name: &str, bounded: &BoundedModel, threads: usize, timeout: Duration) -> SearchResult {
    let start = Instant::now();
    let checker = bounded
        .clone()
        .checker()
        .threads(threads)
        .target_state_count(MAX_STATES)
        .timeout(timeout)
        .finish_when(HasDiscoveries::AnyFailures)
        .spawn_bfs()
        .join();
    let time = start.elapsed();
    let path = checker.discoveries().into_values().next();
    let is_complete = checker.state_count() < MAX_STATES && time < timeout;
    let ended = match (&path, is_complete) {
        (Some(_), _) => "broken",
        (None, true) => "all",
        (None, false) => "not all",
    };
    println!(
        "{name}: {ended}, {} states, {} different, depth {}, {:.1} s",
        checker.state_count(),
        checker.unique_state_count(),
        checker.max_depth(),
        time.as_secs_f64()
    );
    println!("  {:?}", bounded.event_counts);
    let broken = path.map(|path| {
        let last = path.last_state().clone();
        let steps = path.into_actions();
        println!("  in {} steps:", steps.len());
        steps.iter().for_each(|step| println!("    {step}"));
        println!("{last:?}");
        last.broken.expect("that is the property")
    });
    let (states, different) = (checker.state_count(), checker.unique_state_count());
    SearchResult { cells: format!("| {states} | {different} | {} |", checker.max_depth()), is_complete, broken }
}
