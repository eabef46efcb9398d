//! Combines a run's report, its recorded messages and its violations into one trace.

use serde_json::{Value, json};

use super::record::{End, FORMAT, Operation, Start, Trace, VERSION, Violation};
use super::recording::Recording;
use super::results;
use crate::config::Metric;
use crate::config::{Config, Latency};
use crate::record::time::nanoseconds;
use crate::verdict::history_check;
use crate::verdict::history_check::Linearizability;
use crate::verdict::report::Report;
use crate::verdict::violation;
use leasekv::linearizability::{self, Kind};

/// How a run was started. The trace records this alongside the config and the seed.
#[derive(Clone, Debug)]
pub(crate) struct Invocation {
    pub is_virtual: bool,
    /// The replica program's path, or a descriptive name if the replicas run inside the simulator.
    pub program: String,
    /// The replicas' settings, such as timeouts. Known only for replicas that run inside the simulator.
    pub replica_options: Value,
    /// The command that repeats the run.
    pub command: String,
}

/// Creates the trace of a run. Without a recording, the trace contains no messages.
pub(crate) fn compile(
    report: &Report,
    recording: Option<Recording>,
    violations: Vec<Violation>,
    invocation: &Invocation,
) -> Trace {
    let roster = report.config.roster();
    let start = Start {
        format: FORMAT.to_owned(),
        version: VERSION,
        config: config(&report.config),
        seed: report.seed,
        replicas: (0..roster.replicas()).map(|at| roster.replica(at)).collect(),
        clients: (0..roster.clients()).map(|at| roster.client(at)).collect(),
        options: json!({
            "virtual": invocation.is_virtual,
            "program": invocation.program,
            "replica": invocation.replica_options,
        }),
        command: invocation.command.clone(),
    };
    let recording = recording.unwrap_or_default();
    // The trace must not end before its last record. If a broken invariant aborted the run, some records can be later
    // than the reported end time.
    let ended = [
        recording.messages.last().map(|last| last.time_ns),
        recording.states.last().map(|last| last.time_ns),
        recording.output.last().map(|last| last.time_ns),
        violations.iter().map(|violation| violation.time_ns).max(),
    ];
    let ended = ended.into_iter().flatten().max().unwrap_or(0);
    let mut results = results::to_json(report);
    results["excused"] = json!(report.is_excused() && violations.is_empty());
    Trace {
        start,
        messages: recording.messages,
        states: recording.states,
        output: recording.output,
        leaders: report.timeline.leaders.clone(),
        faults: report.timeline.faults.clone(),
        notes: report.timeline.notes.clone(),
        end: End {
            time_ns: nanoseconds(report.duration).max(ended),
            complete: report.complete,
            passed: report.passed() && violations.is_empty(),
            left_out: recording.left_out,
            output_left_out: recording.output_left_out,
            results,
        },
        violations,
    }
}

/// Returns a run's violations in chronological order. `broken` is the consensus invariant that the run broke, if any.
pub(crate) fn violations(report: &Report, broken: Option<&violation::Violation>) -> Vec<Violation> {
    let mut found = Vec::new();
    if let Some(broken) = broken {
        found.push(Violation {
            time_ns: nanoseconds(broken.time),
            kind: "invariant".to_owned(),
            name: broken.promise.to_owned(),
            text: broken.description.clone(),
            operations: Vec::new(),
        });
    }
    // Run the linearizability check in two cases: to get the details of a known violation, or because a broken
    // invariant aborted the run before its history was checked.
    let needs_check = match report.linearizability {
        Linearizability::Violated(_) => true,
        Linearizability::Unchecked => broken.is_some(),
        Linearizability::Holds | Linearizability::Undecided => false,
    };
    let history = report.history.as_deref().filter(|_| needs_check);
    let operations = history_check::operations(history.unwrap_or_default());
    if let linearizability::Outcome::Violation(violation) = linearizability::check(&operations) {
        let returns = violation.operations.iter().filter_map(|o| o.returned_ns);
        let begins = violation.operations.iter().map(|o| o.invoked_ns);
        found.push(Violation {
            // The violation becomes visible when the last of its operations returns.
            time_ns: returns.max().or(begins.max()).unwrap_or(0),
            kind: "history".to_owned(),
            name: "linearizability".to_owned(),
            text: violation.explanation.clone(),
            operations: violation.operations.iter().map(operation).collect(),
        });
    }
    found.extend(report.timeline.incorrect().map(|(time, text)| Violation {
        time_ns: nanoseconds(time),
        kind: "incorrect".to_owned(),
        name: "incorrect answer or message".to_owned(),
        text: text.to_owned(),
        operations: Vec::new(),
    }));
    found.sort_by_key(|violation| violation.time_ns);
    found
}

fn operation(operation: &linearizability::Operation) -> Operation {
    Operation {
        client: operation.client,
        request: operation.request,
        op: match operation.kind {
            Kind::Get => "get",
            Kind::Put => "put",
        }
        .to_owned(),
        key: operation.key.to_string(),
        value: operation.value.to_string(),
        invoked_ns: operation.invoked_ns,
        returned_ns: operation.returned_ns,
    }
}

/// Converts a config to JSON, including its name. Times are in seconds.
pub(crate) fn config(config: &Config) -> Value {
    let benchmarks: serde_json::Map<String, Value> = Metric::ALL
        .iter()
        .zip(config.benchmarks)
        .map(|(metric, thresholds)| (metric.name().to_owned(), json!(thresholds)))
        .collect();
    let faults = &config.faults;
    let seconds = |time: std::time::Duration| time.as_secs_f64();
    json!({
        "name": config.name,
        "purpose": config.purpose,
        "replicas": config.replicas,
        "clients": config.clients,
        "shared_keys": config.shared_keys,
        "punctual": config.punctual,
        "requests": config.requests,
        "mix": config.mix,
        "start_wait": seconds(config.start_wait),
        "lifetime": seconds(config.lifetime),
        "end_wait": seconds(config.end_wait),
        "drops": config.drops,
        "max_packets": config.max_packets,
        "latency": match faults.latency {
            Latency::None => Value::Null,
            Latency::Uniform(min, max) => json!({"type": "uniform",
                "min_ms": seconds(min) * 1e3, "max_ms": seconds(max) * 1e3}),
            Latency::Exponential { mean, max } => json!({"type": "exponential",
                "mean_ms": seconds(mean) * 1e3, "max_ms": seconds(max) * 1e3}),
        },
        "reorder": faults.reorder,
        "duplicate": faults.duplicate,
        "client_drops": faults.client_drops,
        "clock_drift_ppm": faults.clock_drift_ppm,
        "benchmarks": benchmarks,
    })
}
