//! A sample report for tests, and its expected text. No two numbers in the report are equal, so a test notices if two
//! values are mixed up.

use serde_json::json;

use std::sync::Arc;
use std::time::Duration;

use super::output;
use super::paint::Paint;
use super::table;
use crate::config::tests::config;
use crate::protocol::message::{Mid, Op};
use crate::record::host_delays::{HostDelays, Waiter};
use crate::record::journal::Fate;
use crate::record::observed::{Duplicate, MessageTypeCounts, Observed, Unanswered};
use crate::record::run_data::Evidence;
use crate::record::stats::Counters;
use crate::record::timeline::{Note, Timeline};
use crate::trace::results;
use crate::verdict::history_check::Linearizability;
use crate::verdict::report::Report;
use crate::verdict::scoring::Tier;
use crate::verdict::scoring::Verdict;
use leasekv::id::Id;

/// Returns a made-up report of a successful run. The numbers are arbitrary, so they do not add up.
pub(crate) fn report() -> Report {
    let microseconds = |times: &[u64]| -> Vec<Duration> { times.iter().copied().map(Duration::from_micros).collect() };
    let mut config = config(json!({"requests": 9001, "tests": {"benchmarks": {
        "total_msgs": [101, 102, 103], "failures": [104, 105, 106],
        "duplicates": [107, 108, 109], "median_latency": [0.110, 0.111, 0.112]
    }}}));
    config.name = "unreliable-3".to_owned();
    let counters = Counters {
        total_msgs: 1001,
        lost: 1002,
        cut: 1003,
        messages_by_type: [("append".to_owned(), 1004), ("vote".to_owned(), 1005)].into(),
        bursts: [(1, 1017), (2, 1018)].into(),
        bursts_with_events: [(1, 1019), (3, 1020)].into(),
        generated_get: 1006,
        generated_put: 1007,
        failed_to_generate_get: 1008,
        duplicates: 1009,
        redirects: 1010,
        get_failures: 1011,
        put_failures: 1012,
        incorrect: 1013,
        client_lost: 1016,
        completed: 1014,
        answer_latencies: microseconds(&[1100, 2200, 5700]),
        request_latencies: (1..=200).map(|n| Duration::from_micros(n * 1015)).collect(),
        outages: microseconds(&[216_000, 317_000]),
    };
    Report {
        config: Arc::new(config),
        seed: 2001,
        duration: Duration::from_millis(2002),
        complete: true,
        leader: Id(0x2003),
        counters,
        evidence: Evidence {
            unanswered_get: 3001,
            unanswered_put: 3002,
            doomed: 3003,
            unsent: 0,
            any_put_acknowledged: true,
            has_leader: true,
            deaths: Vec::new(),
            incorrect: Vec::new(),
            has_malformed: false,
        },
        warnings: vec!["a warning".to_owned()],
        verdict: Verdict {
            errors: Vec::new(),
            values: [Some(4001.0), Some(4002.0), Some(4003.0), Some(0.404)],
            tiers: [Tier::Bonus, Tier::Full, Tier::Partial, Tier::None],
            reachable: [Tier::Bonus, Tier::Bonus, Tier::Full, Tier::Partial],
        },
        causes: Vec::new(),
        observed: observed(),
        linearizability: Linearizability::Holds,
        history: None,
        host_delays: HostDelays {
            stalls: 6001,
            longest_stall: Duration::from_millis(6002),
            simulator_overflows: 6003,
            replica_overflows: 6004,
            cpu_waits: vec![
                (Waiter::Simulator, Duration::from_micros(6005)),
                (Waiter::Replica(Id(6)), Duration::from_micros(6006)),
            ],
            concurrent_runs: 6006,
            is_estimated: false,
        },
        timeline: Timeline {
            failures: vec![Note { time: Duration::from_millis(7012), text: "the first failure".to_owned() }],
            ..Timeline::default()
        },
    }
}

/// Returns made-up diagnostic details, such as duplicate answers, for the sample [`report`].
fn observed() -> Observed {
    let at = Duration::from_millis;
    Observed {
        types: vec![MessageTypeCounts {
            kind: "vote".to_owned(),
            phases: [7001, 7002, 7003, 7004],
            senders: vec![7005],
        }],
        duplicates: vec![Duplicate {
            time: at(7010),
            by: Id(0x7011),
            first: (at(7006), Id(0x7007)),
            request: 7008,
            mid: Mid(*b"7009abcdefghijkl"),
            op: Op::Put,
        }],
        unanswered: vec![Unanswered {
            time: at(7012),
            request: 7013,
            mid: Mid(*b"7014abcdefghijkl"),
            op: Op::Get,
            to: Some(Id(0x7015)),
            fate: Fate::UnderWay,
        }],
        unended_outages: vec![(at(7016), Id(0x7017))],
        ..Observed::default()
    }
}

#[test]
fn every_field_is_in_its_place_in_the_json() {
    let shown = serde_json::to_string_pretty(&results::to_json(&report())).unwrap();
    assert_eq!(shown.trim(), include_str!("golden/report.json").trim());
}

#[test]
fn every_field_is_in_its_place_in_the_text() {
    let shown = output::report(&report(), false, Paint::new(false));
    assert_eq!(shown.trim(), include_str!("golden/report.txt").trim());
}

#[test]
fn every_field_is_in_its_place_in_the_table() {
    let shown = table::table(&[report()], 5001, Paint::new(false), None);
    assert_eq!(shown.trim(), include_str!("golden/table.txt").trim());
}
