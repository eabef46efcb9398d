//! Tests the storage under random faults, with many seeds.

use super::lives::{Counts, play};

/// The default number of seeds. The environment variable below overrides it.
const SEEDS: u64 = 2_000;
const SEEDS_VARIABLE: &str = "LEASEKV_DISK_SEEDS";

#[test]
fn what_was_durable_survives_every_misfortune() {
    let seeds =
        std::env::var(SEEDS_VARIABLE).map_or(SEEDS, |text| text.parse().expect("a number of seeds in the variable"));
    let mut all = Counts::default();
    for seed in 0..seeds {
        let counts = play(seed).unwrap_or_else(|said| panic!("{said}"));
        all.opened += counts.opened;
        all.torn += counts.torn;
        all.refused += counts.refused;
        all.writes += counts.writes;
        all.survived += counts.survived;
        all.snapshots += counts.snapshots;
        all.full += counts.full;
        all.failed += counts.failed;
        all.cut_segments += counts.cut_segments;
    }
    println!("{seeds} seeds: {all:?}");
    // Make sure that every kind of fault has occurred.
    assert!(all.torn > seeds / 10, "{all:?}");
    assert!(all.refused > seeds / 10, "{all:?}");
    assert!(all.survived > seeds / 10, "{all:?}");
    assert!(all.snapshots > seeds, "{all:?}");
    assert!(all.full > seeds / 20, "{all:?}");
    assert!(all.failed > seeds / 20, "{all:?}");
    assert!(all.cut_segments > seeds / 10, "{all:?}");
}
