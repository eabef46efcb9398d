use std::sync::Arc;
use std::time::Duration;

use super::*;
use crate::config::Config;
use crate::config::suite::TESTS;
use crate::record::journal::Fate;
use crate::verdict::samples::Sample;
use leasekv::consensus::mistakes::Mistake;
use leasekv::disk::Settings;
use leasekv::disk::mistakes::Mistake as DiskMistake;
use leasekv::kv::mistakes::Mistake as ServiceMistake;
use leasekv::replica::Options;

/// Loads the config of one of the university course's tests.
fn course(name: &str) -> Arc<Config> {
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

/// A test case that injects a bug, and tries seeds until a run exposes it.
struct Search {
    name: &'static str,
    make: fn(&mut RunSpec),
    config: &'static str,
    /// The replica options that help to expose this bug. They are added to [`PINNED`].
    options: &'static str,
}

/// The number of seeds to try before giving up on finding an injected bug. Each bug shows in at least one run in five,
/// so this is plenty.
const MAX_SEEDS: u64 = 100;

/// The replica options for all runs with an injected bug. They are set explicitly, so that changing a default cannot
/// make these tests miss a bug.
const PINNED: &str = "lease=300ms,heartbeat_interval=1500ms,message_price=1ms,answerer_doubt=100ms,burst_routes=1";

/// A replica option that limits each append to one entry. Followers then catch up slowly, so a fault is more likely to
/// strike halfway through.
const ONE_AT_A_TIME: &str = "max_append_entries=1";

/// A replica option that lets the old leader's lease outlast the election of a new leader.
const LONG_LEASE: &str = "lease=3s";

/// Options with which replicas often become candidates at the same time.
const HASTY: &str = "campaign_retry_min=1ms,objection_time=0ms";

macro_rules! search {
    (@ $mistake:ident, $make:expr, $config:literal, $options:expr) => {
        Search {
            name: stringify!($mistake),
            make: $make,
            config: $config,
            options: $options,
        }
    };
    (consensus $mistake:ident, $($rest:tt)+) => {
        search!(@ $mistake, |order| order.options.consensus.mistake = Some(Mistake::$mistake), $($rest)+)
    };
    (service $mistake:ident, $($rest:tt)+) => {
        search!(@ $mistake, |order| order.options.kv.mistake = Some(ServiceMistake::$mistake), $($rest)+)
    };
    (disk $mistake:ident, $($rest:tt)+) => {
        search!(@ $mistake, |order| order.directories = Some(directories(DiskMistake::$mistake)), $($rest)+)
    };
}

/// Options with which a snapshot replaces log entries as soon as possible.
const SNAPSHOTS: &str = "log_floor=0,log_percent=0";

/// Returns storage settings that inject the bug `mistake` and make log segments short.
fn directories(mistake: DiskMistake) -> Settings {
    // Most storage bugs show up only if the log is split into many segment files, so keep the files short. The
    // exception is a bug that needs corruption in the middle of a file.
    let segment_bytes = match mistake {
        DiskMistake::DamageTakenForEnd => 4_000,
        _ => 400,
    };
    Settings { mistake: Some(mistake), ..Settings::with_segment_bytes(segment_bytes) }
}

const SEARCHES: [Search; 29] = [
    search!(consensus CommitOlderTerms, "advanced-4", ONE_AT_A_TIME),
    search!(consensus VoteTwice, "extra/contention", HASTY),
    search!(consensus NoUpToDateCheck, "crash-4", ""),
    search!(consensus TruncateMatching, "extra/reorder-duplicate", ONE_AT_A_TIME),
    search!(consensus NoDeferral, "extra/chaos", ""),
    search!(consensus NoDriftMargin, "extra/drift", ""),
    search!(consensus ClockReadTooEarly, "extra/pause", ""),
    search!(consensus LeaseFromAnswer, "extra/chaos", ""),
    search!(consensus RouteIsNoQuorum, "extra/chaos", ""),
    search!(consensus NoPreVoteRefusal, "partition-4", ""),
    search!(consensus HeldSinceLost, "extra/crash-restart", SNAPSHOTS),
    search!(consensus InstallOverNewer, "extra/reorder-duplicate", SNAPSHOTS),
    search!(service SnapshotOfUnsettled, "extra/chaos", SNAPSHOTS),
    search!(service AnswerBeforeQuorum, "simple-1", ""),
    search!(service RedirectInLimbo, "extra/one-way", ""),
    search!(service GetOverlooksLimbo, "extra/contention", ""),
    search!(service FollowerAnswersGets, "advanced-4", ""),
    search!(consensus VoteBeforeSync, "extra/crash-restart", ""),
    search!(consensus ReceiptBeforeSync, "extra/crash-restart", ""),
    search!(consensus LeaderCountsUnsynced, "extra/crash-restart", ""),
    search!(consensus LeaseSurvivesRestart, "extra/crash-restart", ""),
    search!(consensus RestoredTooOld, "extra/crash-restart", LONG_LEASE),
    search!(service AnswerAgain, "extra/power-loss", ""),
    search!(disk SyncRetried, "extra/disk-faults", ""),
    search!(disk SnapshotRenamedBeforeSync, "extra/disk-faults", SNAPSHOTS),
    search!(disk TornTakenForWhole, "extra/disk-faults", ""),
    search!(disk DamageTakenForEnd, "extra/disk-faults", ""),
    search!(disk StartNotSynced, "extra/disk-faults", ""),
    search!(disk LogCutBeforeSnapshot, "extra/disk-faults", SNAPSHOTS),
];

impl Search {
    /// Runs the simulation with `seed`, and describes its first violation, if any. `inject` turns the injected bug on.
    fn violation(&self, seed: u64, inject: bool) -> Option<String> {
        let options = Options::from_text(&format!("{PINNED},{}", self.options));
        let mut order = RunSpec { options: options.expect("well-formed"), ..RunSpec::new(course(self.config), seed) };
        if inject {
            (self.make)(&mut order);
        }
        let run = run_catching_panics(&order);
        Sample::of(&run.report, run.violation.as_ref()).violation
    }
}

#[test]
fn a_mistake_of_each_layer_is_found() {
    let quick = ["NoUpToDateCheck", "AnswerBeforeQuorum", "TornTakenForWhole"];
    let searches: Vec<&Search> = SEARCHES.iter().filter(|search| quick.contains(&search.name)).collect();
    assert_eq!(searches.len(), quick.len());
    assert_mistakes_found(searches);
}

#[test]
#[ignore = "slow"]
fn every_built_in_mistake_is_found_and_the_honest_build_survives_the_same_runs() {
    assert_mistakes_found(&SEARCHES);
}

fn assert_mistakes_found<'a>(searches: impl IntoIterator<Item = &'a Search>) {
    let mut missed = Vec::new();
    for search in searches {
        let (name, config) = (search.name, search.config);
        let mut seeds = 0..MAX_SEEDS;
        let found = seeds.find_map(|seed| Some((seed, search.violation(seed, true)?)));
        match found {
            Some((seed, what)) => println!("{name}: {config} seed {seed}: {what}"),
            None => missed.push(name),
        }
        for seed in 0..seeds.start {
            assert_eq!(search.violation(seed, false), None, "{name}, seed {seed}");
        }
    }
    assert!(missed.is_empty(), "not found: {missed:?}");
}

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
    let config = course("advanced-4");
    let stopped = (0..20).find_map(|seed| {
        let order = RunSpec { keep_recording: true, ..RunSpec::new(Arc::clone(&config), seed) };
        let mut order = order;
        order.options.consensus.limits.max_append_entries = 1;
        // A deliberate bug, which trips an assertion in the replica with some seeds.
        order.options.consensus.mistake = Some(Mistake::CommitOlderTerms);
        let run = run_catching_panics(&order);
        let is_stop = run.violation.as_ref()?.promise == "a core stopped";
        is_stop.then_some(run)
    });
    let run = stopped.expect("the core asserts what a lease rests on");
    let violation = run.violation.expect("a violation");
    assert!(violation.time > Duration::ZERO && !violation.description.is_empty());
    assert!(!run.report.complete);
    let recording = run.recording.expect("a recording");
    assert!(recording.messages.len() > 10 && !recording.states.is_empty());
}

#[test]
fn a_run_is_aborted_at_the_limit_of_steps() {
    let mut driver = Driver::new(&RunSpec::new(course("simple-1"), 1));
    driver.steps = crate::drivers::virtual_time::driver::MAX_STEPS - 10;
    driver.play();
    let run = finish(driver, None);
    assert_eq!(run.violation, None);
    assert!(run.aborted().is_some_and(|why| why.contains("step limit")));
}
