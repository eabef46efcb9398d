//! `--break`: connects Python's debugger in a replica with the bench's standard input and output.

use std::collections::VecDeque;
use std::io::{self, IsTerminal, Read};
use std::sync::mpsc::{Receiver, RecvTimeoutError, sync_channel};
use std::time::Duration;

use rustix::termios::{self, LocalModes, OptionalActions, SpecialCodeIndex, Termios};

use super::line_editor::{LineEditor, Typed};
use crate::drivers::real::processes::RunContext;
use crate::drivers::real::signals::Signals;
use crate::show::terminal::{self, Terminal};
use leasekv::id::Id;
use leasekv::text::{MAX_LINE_BYTES, printable};

/// The interval at which signals are checked while the user types.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The width of a terminal that does not tell it.
const DEFAULT_COLUMNS: usize = 80;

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
    /// Standard input; `None` until the replica has stopped.
    input: Option<Receiver<Vec<u8>>>,
    unread: VecDeque<u8>,
    editor: LineEditor,
    pub has_quit: bool,
}

impl Console {
    pub(super) fn new(breakpoint: Breakpoint, context: &RunContext<'_>) -> io::Result<Console> {
        let (terminal, signals) = (context.terminal.for_another_thread(true), context.signals.for_another_thread()?);
        Ok(Console {
            breakpoint,
            terminal,
            signals,
            input: None,
            unread: VecDeque::new(),
            editor: LineEditor::default(),
            has_quit: false,
        })
    }

    pub(super) fn has_stopped(&self) -> bool {
        self.input.is_some()
    }

    /// Shows the debugger's text, and returns the user's next line. The end of the input and Ctrl-C end the run.
    pub(super) fn ask(&mut self, text: &str) -> Option<Vec<u8>> {
        self.terminal.end_progress();
        if !self.has_stopped() {
            let help = "`p NAME` prints a variable, `n` runs a line, `c` plays the run to its end, `q` quits.";
            self.terminal.text(format!("\nIn Python's debugger, {help}\n{} is stopped ", self.breakpoint.replica));
        }
        let shown: Vec<String> = text.split('\n').map(|line| printable(&line.replace('\t', "    "))).collect();
        // The user may type as soon as the prompt appears.
        let keys = SingleKeys::start();
        self.terminal.verbatim(shown.join("\n"));
        self.input.get_or_insert_with(read_input);
        let line = match keys {
            Some(_) => self.edit_line(shown.last().map_or(0, |it| console::measure_text_width(it))),
            None => self.read_line(),
        };
        if line.is_none() {
            self.terminal.text("\n".to_owned());
            self.has_quit = true;
        }
        line
    }

    fn edit_line(&mut self, prompt_width: usize) -> Option<Vec<u8>> {
        loop {
            let byte = self.next_byte()?;
            let typed = self.editor.press(byte);
            if typed.is_some() || self.unread.is_empty() {
                let columns = terminal::columns().map_or(DEFAULT_COLUMNS, usize::from);
                self.terminal.verbatim(self.editor.redraw(columns.saturating_sub(prompt_width)));
            }
            match typed {
                Some(Typed::Line(line)) => {
                    self.editor.next_line();
                    self.terminal.text("\n".to_owned());
                    return Some((line + "\n").into_bytes());
                }
                Some(Typed::End) => return None,
                None => {}
            }
        }
    }

    fn read_line(&mut self) -> Option<Vec<u8>> {
        let mut line = vec![self.next_byte()?];
        while line.last() != Some(&b'\n') && line.len() < MAX_LINE_BYTES {
            line.push(self.next_byte().unwrap_or(b'\n'));
        }
        // A terminal shows what is typed by itself.
        if !io::stdin().is_terminal() {
            self.terminal.verbatim(printable(String::from_utf8_lossy(&line).trim_end()) + "\n");
        }
        Some(line)
    }

    /// `None` at the end of the input, and after Ctrl-C.
    fn next_byte(&mut self) -> Option<u8> {
        while !self.signals.stop_requested() && !self.terminal.is_closed() {
            if let Some(byte) = self.unread.pop_front() {
                return Some(byte);
            }
            match self.input.as_ref()?.recv_timeout(POLL_INTERVAL) {
                Ok(bytes) => self.unread.extend(bytes),
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => break,
            }
        }
        None
    }
}

/// While this exists, the terminal passes on each key at once and does not show it. Ctrl-C remains a signal.
struct SingleKeys(Termios);

impl SingleKeys {
    /// `None` unless input and output are a terminal that can move its cursor.
    fn start() -> Option<SingleKeys> {
        let can_draw = io::stdout().is_terminal() && std::env::var_os("TERM").is_none_or(|it| it != "dumb");
        let before = termios::tcgetattr(io::stdin()).ok().filter(|_| can_draw)?;
        let mut keys = before.clone();
        keys.local_modes -= LocalModes::ICANON | LocalModes::ECHO;
        (keys.special_codes[SpecialCodeIndex::VMIN], keys.special_codes[SpecialCodeIndex::VTIME]) = (1, 0);
        termios::tcsetattr(io::stdin(), OptionalActions::Now, &keys).ok().map(|()| SingleKeys(before))
    }
}

impl Drop for SingleKeys {
    fn drop(&mut self) {
        // An error means that the terminal is gone.
        let _ = termios::tcsetattr(io::stdin(), OptionalActions::Now, &self.0);
    }
}

/// Reads standard input in a thread, because a signal does not end a read.
fn read_input() -> Receiver<Vec<u8>> {
    let (sender, receiver) = sync_channel(0);
    // If the thread cannot be started, the input ends at once.
    let _ = std::thread::Builder::new().name("debugger".to_owned()).spawn(move || {
        let mut bytes = [0; 1_024];
        while let Ok(count @ 1..) = io::stdin().read(&mut bytes) {
            if sender.send(bytes[..count].to_vec()).is_err() {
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
