//! Runs `import --follow` as an operator does: reads its lines, and tells it to finish.

use std::io::{BufRead, BufReader, Read, Write};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, TryRecvError, channel};

use rustix::process::{Pid, Signal, kill_process};

use crate::cluster::wait_until;

/// An import that follows its source. It is killed when it is dropped.
pub(crate) struct Follower {
    process: Child,
    lines: Receiver<String>,
    /// The lines of stderr that were read so far.
    said: String,
}

impl Follower {
    /// Adds `--follow` to the command of an import, and starts it.
    pub(crate) fn start(command: &mut Command) -> Follower {
        command.arg("--follow").stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut process = command.spawn().expect("the server's program");
        let (stderr, (sender, lines)) = (BufReader::new(process.stderr.take().expect("a pipe")), channel());
        std::thread::spawn(move || stderr.lines().map_while(Result::ok).try_for_each(|line| sender.send(line)));
        Follower { process, lines, said: String::new() }
    }

    /// Like [`start`](Self::start), and waits for `ready:`.
    pub(crate) fn ready(command: &mut Command) -> Follower {
        let mut follower = Follower::start(command);
        follower.await_line("ready:");
        follower
    }

    /// Reads on to the next line that begins with `start`. Returns `None` if the import ends first.
    pub(crate) fn find_line(&mut self, start: &str) -> Option<String> {
        wait_until(&format!("the import says {start:?}, or ends"), || {
            loop {
                let line = match self.lines.try_recv() {
                    Ok(line) => line,
                    Err(TryRecvError::Empty) => return None,
                    Err(TryRecvError::Disconnected) => return Some(None),
                };
                self.said += &format!("{line}\n");
                if line.starts_with(start) {
                    return Some(Some(line));
                }
            }
        })
    }

    /// Reads on to the next line that begins with `start`, and returns it.
    #[track_caller]
    pub(crate) fn await_line(&mut self, start: &str) -> String {
        let Some(line) = self.find_line(start) else { panic!("the import has ended without {start:?}") };
        line
    }

    pub(crate) fn said(&self) -> &str {
        &self.said
    }

    pub(crate) fn id(&self) -> u32 {
        self.process.id()
    }

    pub(crate) fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.process), signal).expect("a process");
    }

    pub(crate) fn press_enter(&mut self) {
        self.process.stdin.as_mut().expect("a pipe").write_all(b"\n").expect("it is open");
    }

    /// Tells the import to finish, which must succeed. Returns all of its output.
    ///
    /// It must need no further comparison of all keys, which would lengthen the pause, and hide that changes were missed.
    #[track_caller]
    pub(crate) fn finish(self) -> String {
        self.signal(Signal::USR1);
        let (read, said) = (self.said.len(), self.expect(0, &[]));
        assert!(!said[read..].contains("comparing everything again"), "{said}");
        said
    }

    /// Waits for the end, and returns the exit status and all output.
    #[track_caller]
    pub(crate) fn end(&mut self) -> (Option<i32>, String) {
        assert_eq!(self.find_line("not finished:"), None);
        let mut stdout = String::new();
        self.process.stdout.take().expect("a pipe").read_to_string(&mut stdout).expect("text");
        self.said += &stdout;
        let status = self.process.wait().expect("a child");
        assert_eq!(stdout.ends_with("both sides are equal\n"), status.success());
        (status.code(), self.said.clone())
    }

    /// Waits for the end, checks the exit status and some parts of the output, and returns all of it.
    #[track_caller]
    pub(crate) fn expect(mut self, status: i32, parts: &[&str]) -> String {
        assert_eq!(self.end().0, Some(status));
        for part in parts {
            assert!(self.said.contains(part), "no {part:?}");
        }
        self.said.clone()
    }
}

impl Drop for Follower {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
        if std::thread::panicking() {
            eprintln!("--- the import\n{}{}", self.said, self.lines.iter().collect::<Vec<_>>().join("\n"));
        }
    }
}
