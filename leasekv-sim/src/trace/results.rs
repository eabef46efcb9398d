//! The results of a run as one line of JSON, for programs.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::{Value, json};

use crate::config::{Config, Metric};
use crate::record::host_delays::{HostDelays, Waiter};
use crate::record::observed::Phase;
use crate::record::stats::{mean, percentile};
use crate::verdict::costs;
use crate::verdict::report::Report;
use crate::verdict::scoring::{Tier, VERDICT_VERSION};

/// The JSON results list at most this many duplicate answers, and at most this many unanswered requests.
const MAX_LISTED: usize = 200;

/// Returns the results of a run as one JSON object without line breaks.
///
/// `metrics.median_latency`, `mean_latency` and `duration_s` are in seconds. Fields that end in `_ms` are in
/// milliseconds. Statistics about answers are `null` if there were no answers. The less obvious fields are:
///
/// - `linearizable`: `null` if the history was not checked or the check took too long
/// - `unpassable_draw`: whether the seed has drawn requests with which every replica fails
/// - `excused`: whether that is the run's only error
/// - `late`: signs that the host machine was overloaded, such as stalls; `null` if there were none
/// - `reachable`: for each metric, the grade that ideal replicas would have earned, given this run's faults
/// - `doomed`: the number of request messages whose receiver was killed before it could answer
/// - `bursts`: a histogram of how many requests the simulator sent in each iteration of its main loop
/// - `bursts_with_events`: like `bursts`, but events such as faults are counted too
/// - `jobs`: the number of simulations that ran in parallel
pub(crate) fn to_json(report: &Report) -> Value {
    let Report { config, counters, evidence, verdict, .. } = report;
    let latency = |quantile| percentile(&counters.request_latencies, quantile).map(milliseconds);
    let outages: Vec<f64> = counters.outages.iter().copied().map(milliseconds).collect();
    let mut object = json!({
        "config": config.name,
        "seed": report.seed,
        "passed": report.passed(),
        "errors": verdict.errors,
        "warnings": report.warnings,
        "metrics": by_metric(&|index| match (Metric::ALL[index], verdict.values[index]) {
            (_, None) => Value::Null,
            (Metric::MedianLatency, Some(seconds)) => json!(seconds),
            // All metrics except the latency are integers.
            (_, Some(number)) => json!(number as u64),
        }),
        "linearizable": report.linearizability.is_linearizable(),
        "thresholds": by_metric(&|index| json!(config.benchmarks[index])),
        "tiers": by_metric(&|index| json!(verdict.tiers[index].number())),
        "reachable": by_metric(&|index| json!(verdict.reachable[index].number())),
        "request_latency_ms": {"p50": latency(0.5), "p99": latency(0.99), "max": latency(1.0)},
        "outages_ms": outages,
        "unended_outages": report.observed.unended_outages.len(),
        "messages_by_type": counters.messages_by_type,
        "incorrect": counters.incorrect,
        "redirects": counters.redirects,
        "unanswered": evidence.unanswered_get + evidence.unanswered_put,
        "unanswered_get": evidence.unanswered_get,
        "unanswered_put": evidence.unanswered_put,
        "doomed": evidence.doomed,
        "bursts": counters.bursts,
        "bursts_with_events": counters.bursts_with_events,
        "late": host_delays(&report.host_delays),
        "jobs": report.host_delays.concurrent_runs + 1,
        "get_failures": counters.get_failures,
        "put_failures": counters.put_failures,
        "generated_get": counters.generated_get,
        "generated_put": counters.generated_put,
        "failed_to_generate_get": counters.failed_to_generate_get,
        "requests": config.requests,
        "completed": counters.completed,
        "answers": counters.answer_latencies.len(),
        "mean_latency": mean(&counters.answer_latencies).map(|time| time.as_secs_f64()),
        "dropped": counters.dropped(),
        "lost": counters.lost,
        "cut": counters.cut,
        "client_lost": counters.client_lost,
        "leader": report.leader,
        "duration_s": report.duration.as_secs_f64(),
    });
    let draw = report.draw();
    object["verdict_version"] = json!(VERDICT_VERSION);
    object["excused"] = json!(report.is_excused());
    object["unpassable_draw"] = json!(draw.is_unpassable());
    object["failed_to_generate_get_forced"] = json!(draw.forced);
    object["failed_to_generate_get_allowed"] = json!(draw.allowed);
    object["causes"] = json!(report.causes);
    object["messages_by_phase"] = phases(report);
    object["duplicate_answers"] = duplicates(report);
    object["unanswered_attempts"] = unanswered(report);
    object
}

/// Returns the line that `--json` writes for a run. `command` is the command line that reproduces the run, and
/// `violation` describes the first correctness violation, if any.
pub(crate) fn json_line(report: &Report, is_virtual: bool, command: &str, violation: Option<&str>) -> String {
    format!("{}\n", json_object(report, is_virtual, command, violation))
}

/// The object in a [`json_line`].
pub(crate) fn json_object(report: &Report, is_virtual: bool, command: &str, violation: Option<&str>) -> Value {
    let mut object = to_json(report);
    object["incomplete"] = json!(report.ended_early() || !report.complete);
    object["excused"] = json!(report.is_excused() && violation.is_none());
    object["virtual"] = json!(is_virtual);
    object["command"] = json!(command);
    object["violation"] = json!(violation);
    object
}

/// Returns the `--json` line for a virtual-time run in which a replica panicked. The line has no metrics, because the
/// run was aborted.
pub(crate) fn json_line_of_panic(config: &Config, seed: u64, command: &str, violation: Option<&str>) -> String {
    let object = json!({
        "config": config.name, "seed": seed, "passed": false, "incomplete": true, "jobs": 1,
        "virtual": true, "command": command, "violation": violation,
        "verdict_version": VERDICT_VERSION, "excused": false,
        "thresholds": by_metric(&|index| json!(config.benchmarks[index])),
        "reachable": by_metric(&|_| json!(Tier::Bonus.number())),
    });
    format!("{object}\n")
}

/// Builds a map from each metric's name to `value(index)`, where `index` is the metric's position in [`Metric::ALL`].
fn by_metric(value: &dyn Fn(usize) -> Value) -> BTreeMap<&'static str, Value> {
    Metric::ALL.iter().enumerate().map(|(index, metric)| (metric.name(), value(index))).collect()
}

/// Counts the messages between replicas, by message type and by the cluster's phase (idle, election, and so on).
fn phases(report: &Report) -> Value {
    let types = report.observed.types.iter().map(|it| {
        let phases = Phase::ALL.iter().zip(it.phases);
        let phases = phases.map(|(phase, count)| (phase.name().to_owned(), json!(count)));
        (it.kind.clone(), Value::Object(phases.collect()))
    });
    Value::Object(types.collect())
}

/// Lists the cases in which a client was answered twice, with the sender and the time of both answers.
fn duplicates(report: &Report) -> Value {
    let all = report.observed.duplicates.iter().take(MAX_LISTED);
    let all = all.map(|it| {
        let (first, by) = it.first;
        json!({"request": it.request, "op": it.op, "MID": it.mid, "by": it.by,
            "time_s": it.time.as_secs_f64(), "first_by": by, "first_s": first.as_secs_f64()})
    });
    all.collect()
}

/// Lists the client requests that got no answer. Each item says where the request was last seen.
fn unanswered(report: &Report) -> Value {
    let all = report.observed.unanswered.iter().take(MAX_LISTED);
    let all = all.map(|it| {
        json!({"request": it.request, "op": it.op, "MID": it.mid, "to": it.to,
            "time_s": it.time.as_secs_f64(), "last_seen": costs::last_seen(it)})
    });
    all.collect()
}

/// Reports signs of an overloaded host: stalls, waits for a CPU, and full socket buffers. `null` if there were none.
fn host_delays(delays: &HostDelays) -> Value {
    if delays.is_empty() {
        return Value::Null;
    }
    let waits = delays.cpu_waits.iter().map(|(who, time)| {
        let who = match who {
            Waiter::Simulator => "simulator".to_owned(),
            Waiter::Replica(id) => id.to_string(),
        };
        (who, json!(milliseconds(*time)))
    });
    json!({
        "turns": delays.stalls,
        "by_ms": milliseconds(delays.longest_stall),
        "overflowed_here": delays.simulator_overflows,
        "overflowed_there": delays.replica_overflows,
        "waits_ms": waits.collect::<serde_json::Map<_, _>>(),
    })
}

fn milliseconds(time: Duration) -> f64 {
    time.as_secs_f64() * 1e3
}
