//! Writes lines to stdout and the progress to stderr. This module must not interpret the lines.
//!
//! A separate thread does the writing, so that a slow terminal or a full pipe never delays the simulation.

use std::collections::VecDeque;
use std::io::{self, IsTerminal, Write};
use std::sync::mpsc::{Receiver, SyncSender, TrySendError, sync_channel};
use std::sync::{Arc, OnceLock};
use std::thread::JoinHandle;

use super::paint::Paint;
use super::progress::{Progress, ProgressLog, ProgressState};
use super::wrap::fitted;

/// The capacity of the writer thread's queue, in lines. When it is full, the threads that forward the replicas' output
/// block.
const MAX_WAITING: usize = 4096;
/// The maximum number of the simulator's own lines that are buffered for a slow terminal. Further lines are dropped,
/// because the simulator must not block.
const MAX_BACKLOG: usize = 100_000;

enum Command {
    Text(String),
    Progress(ProgressState),
    EndProgress,
    Quit,
}

/// A handle with which other threads can write lines.
#[derive(Clone, Debug)]
pub(crate) struct LineSender(SyncSender<Command>);

impl LineSender {
    /// Writes a line. Blocks if too many lines are waiting.
    pub(crate) fn send(&self, line: String) {
        let _ = self.0.send(Command::Text(line + "\n"));
    }
}

/// The simulator's output: a terminal, or a file or pipe if stdout is redirected.
#[derive(Debug)]
pub(crate) struct Terminal {
    commands: SyncSender<Command>,
    backlog: VecDeque<String>,
    /// The first error that occurred while writing to stdout.
    write_error: Arc<OnceLock<io::Error>>,
    writer: Option<JoinHandle<()>>,
    colour: bool,
    has_progress_bar: bool,
    /// Whether this handle's reports of progress are shown, in the bar or as lines.
    shows_progress: bool,
}

impl Terminal {
    /// Starts the thread that writes to stdout. The thread also shows the progress on stderr: as a bar if that is a
    /// terminal, and otherwise as occasional lines.
    ///
    /// # Errors
    ///
    /// If the thread cannot be started.
    pub(crate) fn open() -> io::Result<Terminal> {
        let (commands, received) = sync_channel(MAX_WAITING);
        let write_error = Arc::new(OnceLock::new());
        let error = Arc::clone(&write_error);
        let has_progress_bar = io::stderr().is_terminal();
        let thread = std::thread::Builder::new().name("terminal".to_owned());
        let writer = thread.spawn(move || write(&received, &error, has_progress_bar))?;
        Ok(Terminal {
            commands,
            backlog: VecDeque::new(),
            write_error,
            writer: Some(writer),
            colour: io::stdout().is_terminal() && console::colors_enabled(),
            has_progress_bar,
            shows_progress: true,
        })
    }

    /// Returns a handle for another thread. `may_show_progress` tells whether the handle may update the progress bar.
    /// Only one handle may do this.
    pub(crate) fn for_another_thread(&self, may_show_progress: bool) -> Terminal {
        Terminal {
            commands: self.commands.clone(),
            backlog: VecDeque::new(),
            write_error: Arc::clone(&self.write_error),
            writer: None,
            colour: self.colour,
            has_progress_bar: self.has_progress_bar && may_show_progress,
            shows_progress: self.shows_progress && may_show_progress,
        }
    }

    /// Whether to use colours on stdout.
    pub(crate) fn colour(&self) -> bool {
        self.colour
    }

    pub(crate) fn paint(&self) -> Paint {
        Paint::new(self.colour).within(columns())
    }

    /// Whether there is a progress bar that must be updated.
    pub(crate) fn has_progress_bar(&self) -> bool {
        self.has_progress_bar
    }

    /// Whether a write to stdout has failed, for example because the pipe was closed.
    pub(crate) fn is_closed(&self) -> bool {
        self.write_error.get().is_some()
    }

    /// Writes everything that is still waiting. Returns the error if stdout could not be written. A closed pipe does
    /// not count as an error, because the reader may stop at any time.
    pub(crate) fn close(mut self) -> Option<String> {
        self.finish();
        let error = self.write_error.get()?;
        (error.kind() != io::ErrorKind::BrokenPipe).then(|| error.to_string())
    }

    fn finish(&mut self) {
        if let Some(writer) = self.writer.take() {
            self.text(String::new());
            let _ = self.commands.send(Command::Quit);
            let _ = writer.join();
        }
    }

    /// Returns a handle with which other threads can write lines.
    pub(crate) fn lines(&self) -> LineSender {
        LineSender(self.commands.clone())
    }

    /// Writes a line without ever blocking.
    pub(crate) fn line(&mut self, line: String) {
        if self.backlog.len() < MAX_BACKLOG {
            self.backlog.push_back(fitted(&line, columns()) + "\n");
        }
        self.try_writing();
    }

    /// Writes `text` without adding a newline. Blocks until the writer thread's queue has accepted all earlier output
    /// and this text.
    pub(crate) fn text(&mut self, text: String) {
        self.verbatim(fitted(&text, columns()));
    }

    /// Like [`Terminal::text`], but does not break long lines.
    pub(crate) fn verbatim(&mut self, text: String) {
        while let Some(line) = self.backlog.pop_front() {
            let _ = self.commands.send(Command::Text(line));
        }
        let _ = self.commands.send(Command::Text(text));
    }

    /// Shows the progress of a run, or of a batch. It never blocks: if the terminal is behind, the update is dropped.
    pub(crate) fn progress(&mut self, state: ProgressState) {
        self.try_writing();
        if self.shows_progress {
            let _ = self.commands.try_send(Command::Progress(state));
        }
    }

    /// Removes the progress bar.
    pub(crate) fn end_progress(&mut self) {
        if self.has_progress_bar {
            let _ = self.commands.send(Command::EndProgress);
        }
    }

    fn try_writing(&mut self) {
        while let Some(line) = self.backlog.pop_front() {
            if let Err(TrySendError::Full(Command::Text(line))) = self.commands.try_send(Command::Text(line)) {
                return self.backlog.push_front(line);
            }
        }
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        self.finish();
    }
}

/// The width of the terminal, if stdout is one.
pub(crate) fn columns() -> Option<u16> {
    console::Term::stdout().size_checked().map(|(_, columns)| columns)
}

fn write(commands: &Receiver<Command>, write_error: &OnceLock<io::Error>, has_progress_bar: bool) {
    let mut log = ProgressLog::new();
    let mut progress: Option<Progress> = None;
    while let Ok(command) = commands.recv() {
        match command {
            Command::Text(text) => {
                let print = || {
                    let mut stdout = io::stdout().lock();
                    stdout.write_all(text.as_bytes()).and_then(|()| stdout.flush())
                };
                let printed = match &progress {
                    Some(progress) => progress.suspend(print),
                    None => print(),
                };
                if let Err(error) = printed {
                    let _ = write_error.set(error);
                }
            }
            Command::Progress(sight) if !has_progress_bar => log.show(&sight),
            Command::Progress(sight) => progress.get_or_insert_with(Progress::new).show(&sight),
            Command::EndProgress => drop(progress.take()),
            Command::Quit => return,
        }
    }
}
