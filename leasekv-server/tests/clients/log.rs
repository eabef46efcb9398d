//! Records the clients' requests and replies as JSON lines, for the linearizability check.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use serde_json::{Value, json};

use super::WORKERS;
use crate::cluster::wait_until;

/// The history of all requests in one test.
pub(crate) struct Log {
    started: Instant,
    lines: Mutex<Lines>,
    is_over: AtomicBool,
}

#[derive(Default)]
struct Lines {
    text: String,
    /// The number of replies to each worker.
    answers: [usize; WORKERS],
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Request<'a> {
    pub(crate) worker: usize,
    pub(crate) number: usize,
    pub(crate) key: &'a str,
    /// The value to set; `None` for a get.
    pub(crate) value: Option<&'a str>,
}

impl Log {
    pub(crate) fn new() -> Log {
        Log { started: Instant::now(), lines: Mutex::default(), is_over: AtomicBool::new(false) }
    }

    /// Whether the test is ending. The workers then read all keys one last time, and stop.
    pub(crate) fn is_over(&self) -> bool {
        self.is_over.load(Ordering::Relaxed)
    }

    /// Returns a guard. When it is dropped, the workers stop.
    pub(crate) fn stop_on_drop(&self) -> impl Drop {
        struct StopGuard<'a>(&'a AtomicBool);
        impl Drop for StopGuard<'_> {
            fn drop(&mut self) {
                self.0.store(true, Ordering::Relaxed);
            }
        }
        StopGuard(&self.is_over)
    }

    /// Adds a request or reply to the history. `line` is the JSON that a client script has printed for it.
    pub(crate) fn add(&self, line: &str) {
        let event: Value = serde_json::from_str(line).unwrap_or_default();
        let mut lines = self.lines.lock().expect("nobody panics");
        if event["event"] == "ok" {
            let worker = event["client"].as_str().unwrap_or_default();
            let worker = usize::from_str_radix(worker, 16).expect("a number");
            lines.answers[worker] += 1;
        }
        lines.text.push_str(line);
        lines.text.push('\n');
    }

    /// Logs that a worker sends a request.
    pub(crate) fn invoke(&self, request: Request<'_>) {
        self.record("invoke", request, request.value.map(Value::from));
    }

    /// Logs the reply to a request. `found` is the value that a get has returned.
    pub(crate) fn answer(&self, request: Request<'_>, found: Option<String>) {
        let found = request.value.is_none().then(|| Value::from(found));
        self.record("ok", request, found);
    }

    fn record(&self, event: &str, request: Request<'_>, value: Option<Value>) {
        let Request { worker, number, key, value: put } = request;
        let mut line = json!({
            "event": event, "op": if put.is_some() { "put" } else { "get" },
            "client": format!("{worker:04x}"), "mid": format!("{worker}.{number}"), "request": number, "key": key,
        });
        if let Some(value) = value {
            line["value"] = value;
        }
        // Read the clock while holding the lock, so that the lines are in timestamp order.
        let mut lines = self.lines.lock().expect("nobody panics");
        line["time_ns"] = json!(self.started.elapsed().as_nanos() as u64);
        lines.text.push_str(&line.to_string());
        lines.text.push('\n');
        lines.answers[worker] += usize::from(event == "ok");
    }

    /// Waits until each worker has received `count` more replies.
    pub(crate) fn await_answers(&self, count: usize) {
        let answers = || self.lines.lock().expect("nobody panics").answers;
        let before = answers();
        wait_until("every client is answered", || {
            let mut all = answers().into_iter().zip(before);
            all.all(|(now, before)| now >= before + count).then_some(())
        });
    }

    pub(crate) fn into_lines(self) -> String {
        self.lines.into_inner().expect("nobody panics").text
    }
}
