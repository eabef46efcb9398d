//! The transcript of a run: one line for each event, in the order in which they happen.
//!
//! A transcript shows every input and output in full, with times in nanoseconds. So equal transcripts mean identical
//! runs. A transcript is written only if requested, and must never influence a run.

use std::fmt::{self, Write as _};
use std::time::Duration;

use crate::world::interface::Action;
use leasekv::replica::{Input, Output};

/// The lines of the transcript so far, or `None` if no transcript was requested.
#[derive(Debug, Default)]
pub(super) struct Transcript(Option<String>);

impl Transcript {
    /// Creates an empty transcript. If `is_kept` is false, the transcript is disabled and records nothing.
    pub(super) fn new(is_kept: bool) -> Transcript {
        Transcript(is_kept.then(String::new))
    }

    /// Returns the recorded text, or `None` if no transcript was requested.
    pub(super) fn into_text(self) -> Option<String> {
        self.0
    }

    /// Records that replica `index` received an input.
    pub(super) fn input(&mut self, now: Duration, index: usize, input: &Input) {
        match input {
            Input::Peer { from, peer_message } => {
                self.line(now, format_args!("{from} -> {index:04X} {peer_message}: {peer_message:?}"))
            }
            Input::Request(request) => self
                .line(now, format_args!("{} -> {index:04X} {} {:?}", request.client, request.mid, request.operation)),
            Input::Durable(number) => {
                self.line(now, format_args!("disk -> {index:04X} write {number}"));
            }
        }
    }

    /// Records a disk problem that stopped replica `index` or kept it from starting.
    pub(super) fn disk(&mut self, now: Duration, index: usize, problem: &str) {
        self.line(now, format_args!("disk of {index:04X}: {problem}"));
    }

    /// Records that the timer of replica `index` fired.
    pub(super) fn timer(&mut self, now: Duration, index: usize) {
        self.line(now, format_args!("{index:04X} timer"));
    }

    /// Records that replica `index` produced an output.
    pub(super) fn output(&mut self, now: Duration, index: usize, output: &Output) {
        self.line(now, format_args!("{index:04X} wants {output:?}"));
    }

    /// Records that replica `index` missed a message. The replica is either dead, or paused with a full socket buffer.
    pub(super) fn missed(&mut self, now: Duration, index: usize, input: &Input) {
        self.line(now, format_args!("{index:04X} misses {input:?}"));
    }

    /// Records that an output of replica `index` reached the simulator.
    pub(super) fn reached_simulator(&mut self, now: Duration, index: usize, output: &Output) {
        self.line(now, format_args!("bench hears {index:04X}: {output:?}"));
    }

    /// Records an action of the simulator.
    pub(super) fn action<P: fmt::Debug>(&mut self, now: Duration, action: &Action<P>) {
        match action {
            Action::Note(text) => self.line(now, format_args!("bench {text}")),
            _ => self.line(now, format_args!("bench acts: {action:?}")),
        }
    }

    fn line(&mut self, now: Duration, what: fmt::Arguments<'_>) {
        if let Some(text) = &mut self.0 {
            let (seconds, nanos) = (now.as_secs(), now.subsec_nanos());
            writeln!(text, "{seconds}.{nanos:09} {what}").expect("writing to a string cannot fail");
        }
    }
}
