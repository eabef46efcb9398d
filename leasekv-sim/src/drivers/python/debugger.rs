//! `--break`: connects Python's debugger in a replica with the bench's standard input and output.

use std::io::{self, BufRead, IsTerminal, Read};
use std::sync::mpsc::{Receiver, RecvTimeoutError, sync_channel};
use std::time::Duration;

use crate::drivers::real::processes::RunContext;
use crate::drivers::real::signals::Signals;
use crate::show::terminal::Terminal;
use leasekv::id::Id;
use leasekv::text::{MAX_LINE_BYTES, printable};

/// The interval at which signals are checked while the user types.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A replica, and the time of the run at which it is to stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Breakpoint {
    pub replica: Id,
    pub time: Duration,
}

impl Breakpoint {
    /// Reads a text such as `0004@10.19`. Leading zeros may be left out, and the time may end with `s`.
    pub(crate) fn parse(text: &str) -> Result<Breakpoint, String> {
        let (replica, time) = text.split_once('@').ok_or("expected a replica and a time, such as 0004@10.19")?;
        let id = format!("{:0>4}", replica.trim()).parse().ok().filter(|_| !replica.trim().is_empty());
        let seconds = time.trim().trim_end_matches('s').trim_end().parse().ok();
        let time = seconds.and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
        Ok(Breakpoint {
            replica: id.ok_or("expected a replica's ID before the @, such as 0004")?,
            time: time.ok_or("expected the seconds since the start of the run after the @, such as 10.19")?,
        })
    }

    pub(super) fn index(self) -> usize {
        usize::from(self.replica.0)
    }
}

/// The user's side of the debugger.
#[derive(Debug)]
pub(super) struct Console {
    pub breakpoint: Breakpoint,
    terminal: Terminal,
    signals: Signals,
    /// The lines of standard input; `None` until the replica has stopped.
    lines: Option<Receiver<Vec<u8>>>,
    pub has_quit: bool,
}

impl Console {
    pub(super) fn new(breakpoint: Breakpoint, context: &RunContext<'_>) -> io::Result<Console> {
        let (terminal, signals) = (context.terminal.for_another_thread(true), context.signals.for_another_thread()?);
        Ok(Console { breakpoint, terminal, signals, lines: None, has_quit: false })
    }

    pub(super) fn has_stopped(&self) -> bool {
        self.lines.is_some()
    }

    /// Shows the debugger's text, and returns the user's next line. The end of the input and Ctrl-C end the run.
    pub(super) fn ask(&mut self, text: &str) -> Option<Vec<u8>> {
        self.terminal.end_progress();
        if !self.has_stopped() {
            let help = "`p NAME` prints a variable, `n` runs a line, `c` plays the run to its end, `q` quits.";
            self.terminal.text(format!("\nIn Python's debugger, {help}\n{} is stopped ", self.breakpoint.replica));
        }
        let shown: Vec<String> = text.split('\n').map(|line| printable(&line.replace('\t', "    "))).collect();
        self.terminal.text(shown.join("\n"));
        let lines = self.lines.get_or_insert_with(read_lines);
        while !self.signals.stop_requested() && !self.terminal.is_closed() {
            match lines.recv_timeout(POLL_INTERVAL) {
                Ok(line) => {
                    // A terminal shows what is typed by itself.
                    if !io::stdin().is_terminal() {
                        self.terminal.text(printable(String::from_utf8_lossy(&line).trim_end()) + "\n");
                    }
                    return Some(line);
                }
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => break,
            }
        }
        self.terminal.text("\n".to_owned());
        self.has_quit = true;
        None
    }
}

/// Reads standard input in a thread, because a signal does not end a read.
fn read_lines() -> Receiver<Vec<u8>> {
    let (sender, receiver) = sync_channel(0);
    // If the thread cannot be started, the input ends at once.
    let _ = std::thread::Builder::new().name("debugger".to_owned()).spawn(move || {
        loop {
            let mut line = Vec::new();
            let read = io::stdin().lock().take(MAX_LINE_BYTES as u64).read_until(b'\n', &mut line);
            if !matches!(read, Ok(1..)) || sender.send(line).is_err() {
                return;
            }
        }
    });
    receiver
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_breakpoint_is_read_as_people_type_it() {
        for text in ["0004@10.19", "4@10.190", "0004@10.19s", " 0004 @ 10.19 s"] {
            let expected = Breakpoint { replica: Id(4), time: Duration::from_millis(10_190) };
            assert_eq!(Breakpoint::parse(text), Ok(expected), "{text}");
        }
        for text in ["", "0004", "@1", "0004@", "00004@1", "g@1", "é@1", "4@-1", "4@nan", "4@inf", "4@1e99", "4@1@2"] {
            assert!(Breakpoint::parse(text).is_err(), "{text}");
        }
    }
}
