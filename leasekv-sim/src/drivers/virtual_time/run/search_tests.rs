//! Searches for broken promises: each test plays one config with many seeds, and with options that make rare cases
//! frequent. These tests must find the bugs that the repository's `tests/patches` plants in the replica.

use leasekv::disk::Settings;
use leasekv::replica::Options;

use super::tests::{SNAPSHOTS, course};
use super::{RunSpec, run_catching_panics};
use crate::verdict::samples::Sample;

/// Each planted bug shows in at least one run in five, so this is plenty.
const SEEDS: u64 = 100;

/// The replica options for all searches. They are set explicitly, so that changing a default cannot make these tests
/// miss a bug.
const PINNED: &str = "lease=300ms,heartbeat_interval=1500ms,message_price=1ms,answerer_doubt=100ms,burst_routes=1";

/// A replica option that limits each append to one entry. Followers then catch up slowly, so a fault is more likely to
/// strike halfway through.
const ONE_AT_A_TIME: &str = "max_append_entries=1";

/// A replica option that lets the old leader's lease outlast the election of a new leader.
const LONG_LEASE: &str = "lease=3s";

/// Options with which replicas often become candidates at the same time.
const HASTY: &str = "campaign_retry_min=1ms,objection_time=0ms";

/// Most storage bugs show only if the log is split into many files.
const SHORT_SEGMENT_BYTES: u64 = 400;

/// A file of this size has several frames, so damage can lie in its middle.
const LONG_SEGMENT_BYTES: u64 = 4_000;

/// Fails at the first seed whose run has a violation. `options` are added to [`PINNED`].
fn search(config: &str, options: &str, directories: Option<Settings>) {
    let options = Options::from_text(&format!("{PINNED},{options}")).expect("well-formed");
    let config = course(config);
    for seed in 0..SEEDS {
        let (options, directories) = (options.clone(), directories.clone());
        let run = run_catching_panics(&RunSpec { options, directories, ..RunSpec::new(config.clone(), seed) });
        if let Some(violation) = Sample::of(&run.report, run.violation.as_ref()).violation {
            panic!("seed {seed}: {violation}");
        }
    }
}

#[test]
#[ignore = "slow"]
fn without_faults() {
    search("simple-1", "", None);
}

#[test]
#[ignore = "slow"]
fn crashes() {
    search("crash-4", "", None);
}

#[test]
#[ignore = "slow"]
fn partitions() {
    search("partition-4", "", None);
}

#[test]
#[ignore = "slow"]
fn all_faults_of_the_course() {
    search("advanced-4", "", None);
}

#[test]
#[ignore = "slow"]
fn all_faults_of_the_course_with_short_appends() {
    search("advanced-4", ONE_AT_A_TIME, None);
}

#[test]
#[ignore = "slow"]
fn contended_keys() {
    search("extra/contention", "", None);
}

#[test]
#[ignore = "slow"]
fn hasty_candidates() {
    search("extra/contention", HASTY, None);
}

#[test]
#[ignore = "slow"]
fn reordering_with_short_appends() {
    search("extra/reorder-duplicate", ONE_AT_A_TIME, None);
}

#[test]
#[ignore = "slow"]
fn reordering_with_snapshots() {
    search("extra/reorder-duplicate", SNAPSHOTS, None);
}

#[test]
#[ignore = "slow"]
fn chaos() {
    search("extra/chaos", "", None);
}

#[test]
#[ignore = "slow"]
fn chaos_with_snapshots() {
    search("extra/chaos", SNAPSHOTS, None);
}

#[test]
#[ignore = "slow"]
fn drifting_clocks() {
    search("extra/drift", "", None);
}

#[test]
#[ignore = "slow"]
fn pauses() {
    search("extra/pause", "", None);
}

#[test]
#[ignore = "slow"]
fn one_way_partitions() {
    search("extra/one-way", "", None);
}

#[test]
#[ignore = "slow"]
fn restarts() {
    search("extra/crash-restart", "", None);
}

#[test]
#[ignore = "slow"]
fn restarts_with_snapshots() {
    search("extra/crash-restart", SNAPSHOTS, None);
}

#[test]
#[ignore = "slow"]
fn restarts_with_long_leases() {
    search("extra/crash-restart", LONG_LEASE, None);
}

#[test]
#[ignore = "slow"]
fn power_losses() {
    search("extra/power-loss", "", None);
}

#[test]
#[ignore = "slow"]
fn disk_faults() {
    search("extra/disk-faults", "", Some(Settings::with_segment_bytes(SHORT_SEGMENT_BYTES)));
}

#[test]
#[ignore = "slow"]
fn disk_faults_with_snapshots() {
    search("extra/disk-faults", SNAPSHOTS, Some(Settings::with_segment_bytes(SHORT_SEGMENT_BYTES)));
}

#[test]
#[ignore = "slow"]
fn disk_faults_with_long_segments() {
    search("extra/disk-faults", "", Some(Settings::with_segment_bytes(LONG_SEGMENT_BYTES)));
}
