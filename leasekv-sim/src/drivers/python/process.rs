//! A Python replica's process, and the simulator's connection to it.
//!
//! The process and the simulator take turns. The process runs until it blocks. It then reports its datagrams, its
//! printed lines and its wake-up time. `leasekv_virtual_time.py` implements the Python side of the connection.

use std::cell::RefCell;
use std::fs;
use std::io::{self, BufReader, ErrorKind, Read, Write};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::rc::Rc;
use std::time::{Duration, Instant};

use super::debugger::Console;
use super::raw_output::RawOutput;
use crate::drivers::real::replica_process::ExitEvent;
use crate::drivers::real::strays::{self, ProcessTag};
use crate::record::time::nanoseconds;
use leasekv::course::arguments::DIRECTORY_VARIABLE;
use leasekv::course::state;
use leasekv::id::Id;

/// The names and sources of the modules that Python loads into each replica's process to put it on virtual time.
pub(super) const MODULES: [(&str, &str); 12] = [
    ("sitecustomize.py", include_str!("sitecustomize.py")),
    ("leasekv_virtual_time.py", include_str!("leasekv_virtual_time.py")),
    ("leasekv_places.py", include_str!("leasekv_places.py")),
    ("leasekv_watch.py", include_str!("leasekv_watch.py")),
    ("leasekv_statements.py", include_str!("leasekv_statements.py")),
    ("leasekv_syntax.py", include_str!("leasekv_syntax.py")),
    ("leasekv_probes.py", include_str!("leasekv_probes.py")),
    ("leasekv_terms.py", include_str!("leasekv_terms.py")),
    ("leasekv_variables.py", include_str!("leasekv_variables.py")),
    ("leasekv_values.py", include_str!("leasekv_values.py")),
    ("leasekv_queues.py", include_str!("leasekv_queues.py")),
    ("leasekv_debugger.py", include_str!("leasekv_debugger.py")),
];
/// The file, next to the modules, in which `sitecustomize.py` says why it could not set up virtual time.
const REFUSAL_FILE: &str = "refusal";
/// The environment variable that passes the virtual-time settings to a replica's process.
const VARIABLE: &str = "LEASEKV_VIRTUAL_TIME";
/// The environment variable that asks for more than places.
const LOOK_VARIABLE: &str = "LEASEKV_LOOK";
/// In place of a number of datagrams: asks the process for its last notes, without or with its syntax.
const STOP: u32 = u32::MAX;
const STOP_WITH_SYNTAX: u32 = STOP - 1;
/// A replica counts as hung if it does not block for this much real time. Normally its process reports the hang
/// earlier, with the line. It cannot do so while it is stuck in native code.
const HANG_TIMEOUT: Duration = Duration::from_secs(20);
/// How much real time a process gets to exit after its last report.
const EXIT_TIMEOUT: Duration = Duration::from_secs(5);
/// How much real time a new process gets to start up. On an overloaded machine, Python can take many seconds.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(30);
/// In a series of short, idle turns, a process's descriptors are read only once in this much virtual time.
const RAW_OUTPUT_INTERVAL: Duration = Duration::from_millis(10);
/// A dummy port number for the replica's command line. The network is simulated, so no socket is bound to it.
const PORT: u16 = 33_000;
/// The most datagrams that a replica may send without blocking. The same limit applies to printed lines. A replica that
/// exceeds it is killed, and the limit is reported in place of its exit status.
const MAX_OUTPUTS_PER_TURN: u32 = 1_000_000;

/// A line that a replica has printed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Printed {
    pub time: Duration,
    /// `stdout` or `stderr`.
    pub stream: &'static str,
    pub text: String,
}

/// The report that a replica's process sends to the simulator each time it blocks, and when it exits.
#[derive(Debug)]
pub(super) struct Turn {
    /// The virtual time at which the process blocked or exited.
    pub now: Duration,
    /// The datagrams that the replica has sent since it last blocked, each with its send time.
    pub sent: Vec<(Duration, Vec<u8>)>,
    pub printed: Vec<Printed>,
    /// See [`super::notes`].
    pub notes: Vec<u8>,
    pub next: Next,
}

/// What a replica's process does after it hands control back to the simulator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Next {
    /// The replica waits for a datagram, with this deadline.
    Waits(Duration),
    /// The process has ended in this way.
    Ends(ExitEvent),
    /// The replica will never wait again. The text continues the words "0000 hangs".
    Hangs(String),
}

/// The settings for starting a Python replica.
#[derive(Clone, Debug)]
pub(super) struct Settings<'s> {
    pub program: &'s Path,
    pub index: usize,
    pub id: Id,
    pub peers: Vec<Id>,
    pub seed: u64,
    /// The virtual time at which the program starts.
    pub start: Duration,
    /// The drift of the replica's clock, in parts per billion. A positive value makes it run fast.
    pub drift_ppb: i64,
    /// The mean time by which a wait ends late.
    pub wake_up_delay: Duration,
    /// The directory to prepend to `PYTHONPATH`. It holds `sitecustomize.py`, which makes Python use virtual time.
    pub module_directory: &'s Path,
    /// The replica's data directory; `None` if it runs without a disk.
    pub directory: Option<PathBuf>,
    /// Whether the program is asked to report changes of its state.
    pub reports_state: bool,
    /// A unique tag in the process's environment, by which leftover processes can be found and killed.
    pub tag: ProcessTag,
    /// When a watched program begins to probe its conditions. `None` if it is not watched.
    pub probes_from: Option<Duration>,
    /// The debugger in which the program is to stop.
    pub console: Option<Rc<RefCell<Console>>>,
}

/// A replica's process. Dropping this value kills the process.
#[derive(Debug)]
pub(super) struct Process {
    child: Child,
    stream: BufReader<UnixStream>,
    /// The read timeout that is set on `stream`.
    timeout: Option<Duration>,
    /// Standard output and standard error.
    raw_outputs: [RawOutput; 2],
    /// The virtual time at which `raw_outputs` were last read.
    raw_outputs_read: Duration,
    refusal_file: PathBuf,
    /// Whether the process has finished starting up and has reported to the simulator.
    has_begun: bool,
    /// Whether the process has exceeded [`MAX_OUTPUTS_PER_TURN`].
    has_flooded: bool,
    /// Whether its last report was that it waits.
    is_waiting: bool,
    /// Whether the program has opened a debugger by itself.
    pub has_debugged: bool,
    /// The notes of the present turn.
    notes: Vec<u8>,
    console: Option<Rc<RefCell<Console>>>,
}

impl Process {
    /// Starts a replica's process. Call [`wait_for_turn`](Self::wait_for_turn) afterwards to wait until it first
    /// blocks.
    pub(super) fn start(settings: &Settings<'_>) -> io::Result<Process> {
        let (stream, theirs) = UnixStream::pair()?;
        stream.set_read_timeout(Some(STARTUP_TIMEOUT))?;
        let mut path = settings.module_directory.as_os_str().to_owned();
        if let Some(more) = std::env::var_os("PYTHONPATH").filter(|more| !more.is_empty()) {
            path.push(":");
            path.push(more);
        }
        let Settings { index, seed, drift_ppb, .. } = settings;
        let (start_ns, late_ns) = (nanoseconds(settings.start), nanoseconds(settings.wake_up_delay));
        let mut command = Command::new(settings.program);
        match &settings.directory {
            Some(path) => command.env(DIRECTORY_VARIABLE, path),
            None => command.env_remove(DIRECTORY_VARIABLE),
        };
        if settings.reports_state {
            command.env(state::VARIABLE, "1");
        }
        match (&settings.console, settings.probes_from) {
            (Some(console), _) => command.env(LOOK_VARIABLE, nanoseconds(console.borrow().breakpoint.time).to_string()),
            (None, Some(time)) => command.env(LOOK_VARIABLE, format!("watch {}", nanoseconds(time))),
            (None, None) => command.env_remove(LOOK_VARIABLE),
        };
        let (stdout, their_stdout) = RawOutput::create(settings.module_directory)?;
        let (stderr, their_stderr) = RawOutput::create(settings.module_directory)?;
        let child = command
            .arg(PORT.to_string())
            .arg(settings.id.to_string())
            .args(settings.peers.iter().map(Id::to_string))
            .env(strays::VARIABLE, settings.tag.to_string())
            .env("PYTHONPATH", path)
            .env("PYTHONHASHSEED", (seed % (1 << 32)).to_string())
            .env("PYTHONDONTWRITEBYTECODE", "1")
            .env(VARIABLE, format!("{PORT} {index} {seed} {start_ns} {drift_ppb} {late_ns}"))
            .stdin(Stdio::from(OwnedFd::from(theirs)))
            .stdout(their_stdout)
            .stderr(their_stderr)
            .spawn()?;
        Ok(Process {
            child,
            stream: BufReader::new(stream),
            timeout: Some(STARTUP_TIMEOUT),
            raw_outputs: [stdout, stderr],
            raw_outputs_read: Duration::ZERO,
            refusal_file: settings.module_directory.join(REFUSAL_FILE),
            has_begun: false,
            has_flooded: false,
            is_waiting: false,
            has_debugged: false,
            notes: Vec::new(),
            console: settings.console.clone(),
        })
    }

    /// Resumes the process at virtual time `now`, and gives it `datagrams`. Returns what it did until it blocked again
    /// or exited.
    pub(super) fn resume(&mut self, now: Duration, datagrams: &[impl AsRef<[u8]>]) -> Result<Turn, String> {
        let mut frame = nanoseconds(now).to_le_bytes().to_vec();
        frame.extend((datagrams.len() as u32).to_le_bytes());
        for datagram in datagrams.iter().map(AsRef::as_ref) {
            frame.extend((datagram.len() as u32).to_le_bytes());
            frame.extend(datagram);
        }
        // If the process has exited without notifying the simulator, the next read finds that out.
        let _ = self.stream.get_ref().write_all(&frame);
        self.wait_for_turn(now)
    }

    /// Ends the process at virtual time `now`. Returns its last notes.
    pub(super) fn stop(mut self, now: Duration, wants_syntax: bool) -> Vec<u8> {
        let stop = if wants_syntax { STOP_WITH_SYNTAX } else { STOP };
        let frame = [&nanoseconds(now).to_le_bytes()[..], &stop.to_le_bytes()].concat();
        if self.is_waiting && self.stream.get_ref().write_all(&frame).is_ok() {
            // Without an answer, only notes are missing.
            let _ = self.read_kind();
        }
        std::mem::take(&mut self.notes)
    }

    /// Waits until the process blocks or exits, and returns what it did. `now` is the virtual time at which it was
    /// started or resumed.
    ///
    /// # Errors
    ///
    /// A one-line message if the program cannot run in virtual time.
    pub(super) fn wait_for_turn(&mut self, now: Duration) -> Result<Turn, String> {
        let without_report = |next| Turn { now, sent: Vec::new(), printed: Vec::new(), notes: Vec::new(), next };
        let mut turn = match self.read_turn(now) {
            Ok(turn) => turn?,
            Err(error) => {
                if let Ok(why) = fs::read_to_string(&self.refusal_file) {
                    return Err(why);
                }
                match matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) {
                    false => without_report(Next::Ends(self.wait_for_exit())),
                    // Python sends notes as soon as it has started.
                    true if self.has_begun || !self.notes.is_empty() => without_report(Next::Hangs(format!(
                        ": it has not waited for a message or a timeout in {} s of real time",
                        HANG_TIMEOUT.as_secs()
                    ))),
                    true => {
                        return Err(format!(
                            "its start timed out after {} s of real time. On a busy machine, or with a slow wrapper such \
                             as pyenv's shim, try again; otherwise check that it starts Python, without -I, -E and -S",
                            STARTUP_TIMEOUT.as_secs()
                        ));
                    }
                }
            }
        };
        let returns_soon =
            matches!(turn.next, Next::Waits(until) if until < self.raw_outputs_read + RAW_OUTPUT_INTERVAL);
        if !(self.has_begun && returns_soon && turn.sent.is_empty() && turn.printed.is_empty()) {
            self.add_raw_output(&mut turn, now);
        }
        self.has_begun = true;
        self.is_waiting = matches!(turn.next, Next::Waits(_));
        turn.notes = std::mem::take(&mut self.notes);
        Ok(turn)
    }

    /// Adds what the process has written to its descriptors to the turn that began at `start`.
    fn add_raw_output(&mut self, turn: &mut Turn, start: Duration) {
        self.raw_outputs_read = turn.now;
        let has_ended = !matches!(turn.next, Next::Waits(_));
        // What a shell script prints before it starts Python comes first.
        let (time, mut position) =
            if self.has_begun || has_ended { (turn.now, turn.printed.len()) } else { (start, 0) };
        for (output, stream) in self.raw_outputs.iter_mut().zip(["stdout", "stderr"]) {
            let lines = output.take_lines(has_ended);
            let count = lines.len();
            if count > 0 {
                turn.printed.splice(position..position, lines.into_iter().map(|text| Printed { time, stream, text }));
                position += count;
            }
        }
    }

    /// Reads the report of the turn that began at `start`.
    fn read_turn(&mut self, start: Duration) -> io::Result<Result<Turn, String>> {
        let kind = self.read_kind()?;
        let mut now = self.read_time()?;
        let until = self.read_time()?;
        let (sent, printed) = (self.read_count()?, self.read_count()?);
        let sent = (0..sent).map(|_| Ok((self.read_time()?, self.read_bytes()?)));
        let sent: io::Result<Vec<_>> = sent.collect();
        let sent = sent?;
        let printed = (0..printed).map(|_| {
            Ok(Printed {
                time: self.read_time()?,
                stream: match self.read_array()? {
                    [1] => "stdout",
                    _ => "stderr",
                },
                text: String::from_utf8_lossy(&self.read_bytes()?).into_owned(),
            })
        });
        let printed: io::Result<Vec<Printed>> = printed.collect();
        let mut printed = printed?;
        let next = match kind {
            0 => Next::Waits(until),
            1 => Next::Ends(self.wait_for_exit()),
            4 => {
                // How far the replica's clock has got depends on the speed of this machine.
                now = start;
                Next::Hangs(printed.pop().map(|last| last.text).unwrap_or_default())
            }
            _ => {
                let why = printed.pop().map(|last| last.text);
                return Ok(Err(why.unwrap_or_default()));
            }
        };
        Ok(Ok(Turn { now, sent, printed, notes: Vec::new(), next }))
    }

    /// Reads the type byte of the next message from the process. While the program is stopped in a debugger, this waits
    /// without a timeout.
    fn read_kind(&mut self) -> io::Result<u8> {
        loop {
            match self.read_array()? {
                // The program has entered a debugger. Skip the rest of this message: two times and two counts.
                [3] => {
                    self.read_array::<24>()?;
                    self.set_timeout(None)?;
                    self.has_debugged = true;
                }
                // The program wants to bind a port, and waits until it is the only replica that runs.
                [5] => {
                    self.read_array::<24>()?;
                    self.stream.get_ref().write_all(&[0])?;
                }
                // Notes.
                [6] => {
                    let notes = self.read_bytes()?;
                    self.notes.extend(notes);
                    self.notes.push(b'\n');
                }
                // The debugger of `--break` asks for a line (7), or the user has quit it (8).
                [kind @ (7 | 8)] => self.answer_debugger(kind == 8)?,
                [kind] => {
                    self.set_timeout(Some(HANG_TIMEOUT))?;
                    return Ok(kind);
                }
            }
        }
    }

    fn answer_debugger(&mut self, has_quit: bool) -> io::Result<()> {
        let text = self.read_bytes()?;
        let line = self.console.as_ref().and_then(|console| {
            let mut console = console.borrow_mut();
            console.has_quit |= has_quit;
            if has_quit { None } else { console.ask(&String::from_utf8_lossy(&text)) }
        });
        let Some(line) = line else {
            self.child.kill()?;
            return Err(ErrorKind::UnexpectedEof.into());
        };
        self.set_timeout(None)?;
        self.stream.get_ref().write_all(&[&(line.len() as u32).to_le_bytes()[..], &line].concat())
    }

    fn set_timeout(&mut self, timeout: Option<Duration>) -> io::Result<()> {
        if self.timeout != timeout {
            self.stream.get_ref().set_read_timeout(timeout)?;
            self.timeout = timeout;
        }
        Ok(())
    }

    fn read_array<const SIZE: usize>(&mut self) -> io::Result<[u8; SIZE]> {
        let mut bytes = [0; SIZE];
        self.stream.read_exact(&mut bytes)?;
        Ok(bytes)
    }

    fn read_time(&mut self) -> io::Result<Duration> {
        Ok(Duration::from_nanos(u64::from_le_bytes(self.read_array()?)))
    }

    fn read_count(&mut self) -> io::Result<u32> {
        let count = u32::from_le_bytes(self.read_array()?);
        if count > MAX_OUTPUTS_PER_TURN {
            self.has_flooded = true;
            return Err(io::Error::from(ErrorKind::InvalidData));
        }
        Ok(count)
    }

    fn read_bytes(&mut self) -> io::Result<Vec<u8>> {
        let length = u32::from_le_bytes(self.read_array()?);
        let mut bytes = Vec::new();
        let mut part = Read::by_ref(&mut self.stream).take(length.into());
        part.read_to_end(&mut bytes)?;
        match bytes.len() == length as usize {
            true => Ok(bytes),
            false => Err(io::Error::from(ErrorKind::UnexpectedEof)),
        }
    }

    /// Waits for the process to exit, and returns how it ended. A process that has sent too much or does not
    /// exit is killed, and the event then gives that reason.
    fn wait_for_exit(&mut self) -> ExitEvent {
        if self.has_flooded {
            return ExitEvent::Died(format!(
                "killed for more than {MAX_OUTPUTS_PER_TURN} datagrams or lines without waiting"
            ));
        }
        let began = Instant::now();
        while began.elapsed() < EXIT_TIMEOUT {
            if let Ok(Some(status)) = self.child.try_wait() {
                return ExitEvent::of(status);
            }
            std::thread::sleep(Duration::from_millis(5));
        }
        ExitEvent::Died(format!("its exit timed out after {} s of real time", EXIT_TIMEOUT.as_secs()))
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // Errors mean that the process has already ended.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn connected() -> (Process, UnixStream) {
        let (stream, theirs) = UnixStream::pair().unwrap();
        let directory = tempfile::tempdir().unwrap();
        let process = Process {
            child: Command::new("true").spawn().unwrap(),
            stream: BufReader::new(stream),
            timeout: None,
            raw_outputs: [(); 2].map(|()| RawOutput::create(directory.path()).unwrap().0),
            raw_outputs_read: Duration::ZERO,
            refusal_file: directory.path().join(REFUSAL_FILE),
            has_begun: false,
            has_flooded: false,
            is_waiting: false,
            has_debugged: false,
            notes: Vec::new(),
            console: None,
        };
        (process, theirs)
    }

    #[test]
    fn silence_is_a_timeout_at_first_and_a_hang_once_python_has_started() {
        let (mut process, mut theirs) = connected();
        process.set_timeout(Some(Duration::from_millis(1))).unwrap();
        let why = process.wait_for_turn(Duration::ZERO).unwrap_err();
        assert!(why.starts_with("its start timed out after 30 s") && !why.contains("no Python"), "{why}");
        theirs.write_all(&[6, 0, 0, 0, 0]).unwrap();
        assert!(matches!(process.wait_for_turn(Duration::ZERO).unwrap().next, Next::Hangs(_)));
    }

    #[test]
    fn a_replica_that_sends_too_much_ends_with_the_reason() {
        let (mut process, mut theirs) = connected();
        // Send the start of a report that announces one datagram too many. The 17 bytes before that number are the
        // report's type (1 byte) and two times (8 bytes each).
        theirs.write_all(&[0; 17]).unwrap();
        theirs.write_all(&(MAX_OUTPUTS_PER_TURN + 1).to_le_bytes()).unwrap();
        let next = process.wait_for_turn(Duration::ZERO).unwrap().next;
        let Next::Ends(ExitEvent::Died(how)) = next else { panic!("{next:?}") };
        assert!(how.contains("more than 1000000 datagrams"), "{how}");
    }
}
