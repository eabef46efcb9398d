use std::sync::Arc;
use std::time::Duration;

use super::*;
use crate::config::Config;
use crate::config::suite::TESTS;
use crate::drivers::virtual_time::driver::MAX_STEPS;
use crate::record::journal::Fate;
use leasekv::replica::{Input, Options};

/// Loads the config of one of the university course's tests.
pub(super) fn course(name: &str) -> Arc<Config> {
    let file =
        std::path::Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/..")).join("configs").join(format!("{name}.json"));
    Arc::new(Config::load(&file).expect("one of the seventeen"))
}

fn run_traced(name: &str, seed: u64) -> Run {
    run(&RunSpec { keep_transcript: true, ..RunSpec::new(course(name), seed) })
}

#[test]
fn the_seventeen_run_without_a_broken_promise() {
    for test in TESTS {
        let run = run_traced(test.name, 1);
        assert_eq!(run.violation, None, "{}", test.name);
        assert_eq!(run.report.counters.incorrect, 0, "{}", test.name);
    }
}

#[test]
fn a_seed_replays_a_run_byte_for_byte() {
    let (first, second) = (run_traced("advanced-4", 7), run_traced("advanced-4", 7));
    assert_eq!(first.transcript, second.transcript);
    assert_eq!(first.report.history, second.report.history);
    assert_ne!(first.transcript, run_traced("advanced-4", 8).transcript);
}

/// Options with which a snapshot replaces log entries as soon as possible.
pub(super) const SNAPSHOTS: &str = "log_floor=0,log_percent=0";

/// No invariant may break when the log's size limit is so low that replicas constantly take and install snapshots.
#[test]
fn snapshots_are_taken_and_installed_all_the_time_and_no_promise_is_broken() {
    let snapshots = |name: &str, text: &str| {
        let run =
            run(&RunSpec { options: Options::from_text(text).expect("well-formed"), ..RunSpec::new(course(name), 1) });
        assert_eq!(run.violation, None, "{name} with {text}");
        assert_eq!(run.report.counters.incorrect, 0, "{name} with {text}");
        run.snapshots
    };
    // The three sets of options cover:
    // - snapshots that fit in one message
    // - snapshots that are split into many messages
    // - a log that is compacted only once it has 700 bytes, instead of as soon as possible
    let ways = [SNAPSHOTS, "log_floor=0,log_percent=0,max_append_bytes=400", "log_floor=700,log_percent=0"];
    let mut all = (0, 0);
    for name in ["crash-4", "advanced-4", "partition-4", "extra/chaos", "extra/one-way"] {
        for text in ways {
            let (compactions, installs) = snapshots(name, text);
            assert!(compactions > 100, "{name} with {text}: {compactions}");
            all = (all.0 + compactions, all.1 + installs);
        }
    }
    assert!(all.0 > 5_000 && all.1 > 100, "{all:?}");
    // With the default options, the log never grows large enough in this scenario to trigger a snapshot.
    assert_eq!(snapshots("simple-2", ""), (0, 0));
}

/// Recording a run's messages and state changes must not affect the run. The recorded messages must also match the
/// simulator's counters.
#[test]
fn a_recording_changes_nothing_and_agrees_with_the_counters() {
    let chaos = |keep_recording| {
        let file = std::path::Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/..")).join("configs/extra/chaos.json");
        run(&RunSpec {
            keep_transcript: true,
            keep_recording,
            ..RunSpec::new(Arc::new(Config::load(&file).expect("a config")), 3)
        })
    };
    let (plain, recorded) = (chaos(false), chaos(true));
    assert_eq!(plain.transcript, recorded.transcript);
    assert!(plain.recording.is_none());
    let counters = &recorded.report.counters;
    let Some(Recording { messages, states, .. }) = &recorded.recording else {
        panic!("no recording");
    };
    let between = |fate: Option<Fate>| {
        let peers = messages.iter().filter(|message| message.mid.is_none());
        let sent = peers.filter(|message| message.copy_of.is_none());
        let with = sent.filter(|message| fate.is_none_or(|fate| message.fate == fate));
        with.count() as u64
    };
    assert_eq!(between(None), counters.total_msgs);
    assert_eq!(between(Some(Fate::Lost)), counters.lost);
    assert_eq!(between(Some(Fate::Cut)), counters.cut);
    assert!(between(Some(Fate::Dead)) > 0);
    for message in messages {
        let times = [message.sent_ns, Some(message.time_ns), message.arrived_ns];
        let times: Vec<u64> = times.into_iter().flatten().collect();
        assert!(times.is_sorted(), "{message:?}");
        assert_eq!(message.arrived_ns.is_some(), message.fate == Fate::Delivered);
        assert!(message.sent_ns.is_some(), "{message:?}");
    }
    let caused = states.iter().filter(|state| state.causes.as_ref().is_some_and(|it| !it.is_empty()));
    assert!(caused.count() > 1_000);
    for state in states {
        for &cause in state.causes.as_deref().unwrap_or_default() {
            let cause = &messages[cause];
            assert_eq!((cause.to, cause.arrived_ns), (state.replica, Some(state.time_ns)));
        }
    }
}

/// If a replica panics, the run must still return the messages and state changes recorded up to that point.
#[test]
fn a_core_that_stops_leaves_its_recording() {
    let driver = Driver::new(&RunSpec { keep_recording: true, ..RunSpec::new(course("advanced-4"), 1) });
    let run = play_catching_panics(driver, |driver| {
        driver.steps = MAX_STEPS - 1_000;
        driver.play();
        // The replica asserts that it has made a write with this number.
        driver.step_node(0, [Input::Durable(u64::MAX)]);
    });
    let violation = run.violation.expect("a violation");
    assert_eq!(violation.promise, "a core stopped");
    assert!(violation.time > Duration::ZERO && !violation.description.is_empty());
    assert!(!run.report.complete);
    let recording = run.recording.expect("a recording");
    assert!(recording.messages.len() > 10 && !recording.states.is_empty());
}

#[test]
fn a_run_is_aborted_at_the_limit_of_steps() {
    let mut driver = Driver::new(&RunSpec::new(course("simple-1"), 1));
    driver.steps = MAX_STEPS - 10;
    driver.play();
    let run = finish(driver, None);
    assert_eq!(run.violation, None);
    assert!(run.aborted().is_some_and(|why| why.contains("step limit")));
}
