//! Test helpers that run the simulator in virtual time, and give access to the resulting trace and HTML page.

use std::fs;
use std::path::PathBuf;
use std::process::Output;

use serde_json::Value;
use tempfile::TempDir;

use crate::child;

/// A finished run, with its trace and its HTML report.
pub(crate) struct FinishedRun {
    directory: TempDir,
    /// The lines of the trace.
    pub(crate) lines: Vec<Value>,
}

pub(crate) fn simulator(arguments: &[&str]) -> Output {
    child::command(env!("CARGO_BIN_EXE_leasekv-sim"))
        // Run the simulator in the repository's root, so that HTML reports show the paths that a user would type.
        .current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/.."))
        .env("LEASEKV_SKIPPED_PROGRAMS", "3700kvstore 4730kvstore")
        .args(arguments)
        .output()
        .expect("the simulator runs")
}

impl FinishedRun {
    /// Runs `config` in virtual time, and keeps the trace and the HTML report.
    pub(crate) fn new(config: &str, seed: u64) -> FinishedRun {
        let directory = tempfile::tempdir().expect("a directory");
        let path = |name: &str| directory.path().join(name).display().to_string();
        let (trace, page) = (path("trace.jsonl"), path("report.html"));
        simulator(&[config, "--virtual", "--seed", &seed.to_string(), "--trace", &trace, "--report", &page]);
        let text = fs::read_to_string(trace).expect("a trace");
        let lines = text.lines().map(|line| serde_json::from_str(line).expect("JSON"));
        FinishedRun { lines: lines.collect(), directory }
    }

    pub(crate) fn page(&self) -> PathBuf {
        self.directory.path().join("report.html")
    }

    /// Renders an HTML report from `lines`, an edited trace. Returns the report's path.
    pub(crate) fn render(&self, lines: &[Value]) -> PathBuf {
        self.render_with(lines, &[])
    }

    /// Renders an HTML report from the edited trace `lines`, with the extra simulator options `more`. Returns the
    /// report's path.
    pub(crate) fn render_with(&self, lines: &[Value], more: &[&str]) -> PathBuf {
        let path = |name: &str| self.directory.path().join(name);
        let text: String = lines.iter().map(|line| format!("{line}\n")).collect();
        fs::write(path("other.jsonl"), text).expect("a trace can be written");
        let (from, to) = (path("other.jsonl"), path("other.html"));
        let mut arguments = vec!["--from", from.to_str().unwrap(), "--report", to.to_str().unwrap()];
        arguments.extend(more);
        let output = simulator(&arguments);
        assert!(output.status.success(), "{output:?}");
        to
    }

    /// Returns the trace lines whose event type is `event`.
    pub(crate) fn events(&self, event: &str) -> impl Iterator<Item = &Value> {
        self.lines.iter().filter(move |line| line["event"] == event)
    }

    /// Returns the first trace line whose event type is `event`.
    pub(crate) fn first_event(&self, event: &str) -> &Value {
        self.events(event).next().expect("the event is in the trace")
    }

    /// Returns one field of a replica's state at `time_ns`, according to the trace.
    pub(crate) fn state_at(&self, replica: &str, time_ns: u64, field: &str) -> Value {
        let reports = self.events("state").filter(|line| {
            line["replica"] == replica && line["time_ns"].as_u64() <= Some(time_ns) && !line[field].is_null()
        });
        reports.last().map(|line| line[field].clone()).unwrap_or_default()
    }
}
