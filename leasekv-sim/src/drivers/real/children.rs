//! Starts, pauses, kills and restarts the replicas' processes. This module must know nothing about their messages.
//!
//! No process outlives its run: dropping [`Children`] kills them all. If the simulator itself is killed, the modules
//! `guard` and `watchdog` do that job.

use std::io;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use rustix::process::Signal;

use super::directories::Directories;
use super::reading::Reader;
pub(crate) use super::replica_process::ExitEvent;
use super::replica_process::{DRAIN_TIMEOUT, GRACE_PERIOD, ReplicaProcess};
use super::strays::{self, ProcessTag};
use super::watchdog::Watchdog;
use leasekv::course::arguments::{DIRECTORY_VARIABLE, OPTIONS_VARIABLE};
use leasekv::course::{logging, state};
use leasekv::id::Id;

/// When the simulator's executable is started with this name as `argv[0]`, it runs as the built-in leasekv replica.
pub(crate) const BUILT_IN_REPLICA: &str = "leasekv";

/// The polling interval while the simulator waits for a replica to exit.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Whether `program` is the running simulator, or `leasekv` in the same directory.
pub(crate) fn is_own(program: &Path) -> bool {
    std::env::current_exe().is_ok_and(|own| own == program || own.with_file_name(BUILT_IN_REPLICA) == program)
}

/// Whether `program` is this project's replica under any name, such as the `3700kvstore` that `make` builds. `./run`
/// recognises it in the same way. This may read the file.
pub(crate) fn is_leasekv(program: &Path) -> bool {
    const MAX_BYTES: u64 = 1 << 26;
    let is_build =
        |bytes: Vec<u8>| !bytes.starts_with(b"#!") && String::from_utf8_lossy(&bytes).contains(OPTIONS_VARIABLE);
    is_own(program)
        || program.metadata().is_ok_and(|it| it.len() <= MAX_BYTES) && std::fs::read(program).is_ok_and(is_build)
}

/// The arguments with which a replica is started, and restarted.
#[derive(Clone, Debug)]
pub(crate) struct Arguments {
    pub program: PathBuf,
    /// The port of the simulator's socket for this replica.
    pub port: u16,
    pub id: Id,
    /// The IDs of the other replicas.
    pub peers: Vec<Id>,
}

/// The processes of a run's replicas.
#[derive(Debug)]
pub(crate) struct Children<'w> {
    watchdog: &'w Watchdog,
    /// A unique tag for this run. Every process has it in its environment, so leftovers can be found and killed.
    tag: ProcessTag,
    /// The replicas' directories, if they have any.
    directories: Option<Directories>,
    replicas: Vec<Replica>,
}

#[derive(Debug)]
struct Replica {
    arguments: Arguments,
    reader: Reader,
    /// The replica's directory, if it has one.
    directory: Option<PathBuf>,
    /// The number of earlier starts of this replica.
    restarts: u32,
    process: ReplicaProcess,
}

impl<'w> Children<'w> {
    /// Prepares for a run, without starting a replica yet. The replicas' data directories go under `kept`, and stay
    /// after the run. Without it, they are temporary if the replicas have disks, and otherwise there are none.
    ///
    /// # Errors
    ///
    /// If the directories cannot be created. The error names the path.
    pub(crate) fn new(watchdog: &'w Watchdog, kept: Option<&Path>, has_disks: bool) -> io::Result<Self> {
        let tag = watchdog.next_run_tag();
        let directories = match kept {
            Some(path) => Some(Directories::kept(path)?),
            None if has_disks => Some(Directories::temporary(watchdog.tag(), &tag)?),
            None => None,
        };
        Ok(Children { watchdog, tag, directories, replicas: Vec::new() })
    }

    /// Starts a new replica and returns its process ID. The replica's output goes to `reader`. If `reader.states` is
    /// set, an environment variable asks the replica to also print each change of its Raft state, for the run's trace.
    ///
    /// # Errors
    ///
    /// If the program cannot be started.
    pub(crate) fn start(&mut self, arguments: Arguments, reader: Reader) -> io::Result<u32> {
        let directory = self.directories.as_ref();
        let directory = directory.map(|all| all.create_empty(arguments.id)).transpose()?;
        let command = command(&arguments, &reader, directory.as_deref());
        let tag = self.tag.for_replica(arguments.id, 0);
        let process = ReplicaProcess::spawn(command, tag, self.watchdog)?;
        // From here on, dropping `self` kills the process.
        self.replicas.push(Replica { arguments, reader, directory, restarts: 0, process });
        self.read_output_of(self.replicas.len() - 1)
    }

    /// Restarts a replica that has [fully exited](Self::has_exited), and returns the new process ID. If `wiped` is set,
    /// the replica's data directory is emptied first.
    ///
    /// # Errors
    ///
    /// If the directory cannot be emptied, or the program cannot be started.
    pub(crate) fn restart(&mut self, replica: usize, wiped: bool) -> io::Result<u32> {
        let one = &mut self.replicas[replica];
        assert!(one.process.has_exited(), "a replica has one process at a time");
        if let Some(all) = self.directories.as_ref().filter(|_| wiped) {
            all.create_empty(one.arguments.id)?;
        }
        one.restarts += 1;
        let now = one.reader.began.elapsed();
        let states = one.reader.states.as_ref();
        one.reader.states = states.map(|states| states.after_restart(now));
        let command = command(&one.arguments, &one.reader, one.directory.as_deref());
        let tag = self.tag.for_replica(one.arguments.id, one.restarts);
        one.process = ReplicaProcess::spawn(command, tag, self.watchdog)?;
        self.read_output_of(replica)
    }

    fn read_output_of(&mut self, replica: usize) -> io::Result<u32> {
        let Replica { process, reader, .. } = &mut self.replicas[replica];
        process.read_output(reader)?;
        Ok(process.pid())
    }

    /// Sends SIGTERM to a replica's processes, and later SIGKILL if necessary. Does nothing if the replica has already
    /// died, so that its death is still reported as a crash.
    pub(crate) fn terminate(&mut self, replica: usize, now: Instant) {
        self.replicas[replica].process.terminate_all(now);
    }

    /// Sends SIGKILL to a replica's processes. Does nothing if the replica has already died, so that its death is still
    /// reported as a crash.
    pub(crate) fn kill(&mut self, replica: usize) {
        self.replicas[replica].process.kill();
    }

    /// Whether the replica's process and all its subprocesses have exited.
    pub(crate) fn has_exited(&self, replica: usize) -> bool {
        self.replicas[replica].process.has_exited()
    }

    pub(crate) fn pause(&self, replica: usize) {
        self.signal_running(replica, Signal::STOP);
    }

    pub(crate) fn resume(&self, replica: usize) {
        self.signal_running(replica, Signal::CONT);
    }

    fn signal_running(&self, replica: usize, signal: Signal) {
        let process = &self.replicas[replica].process;
        if process.is_running() {
            process.signal(signal);
        }
    }

    /// Polls all processes. Returns the new exit events, each with the replica's index.
    pub(crate) fn poll(&mut self, now: Instant) -> Vec<(usize, ExitEvent)> {
        let mut endings = Vec::new();
        for (index, replica) in self.replicas.iter_mut().enumerate() {
            let learnt = replica.process.poll(now, self.watchdog);
            endings.extend(learnt.into_iter().map(|ending| (index, ending)));
        }
        endings
    }

    /// The time until the caller should poll the processes again with [`Children::poll`]. `None` if no replica is
    /// in the middle of exiting: the caller can then just wait for SIGCHLD.
    pub(crate) fn next_poll_in(&self) -> Option<Duration> {
        let mut all = self.replicas.iter();
        all.any(|replica| !(replica.process.is_running() || replica.process.has_exited())).then_some(POLL_INTERVAL)
    }

    /// Ends all replicas: sends SIGTERM, and SIGKILL after half a second at most. Returns the exit events of replicas
    /// that had already died by themselves.
    pub(crate) fn stop_all(&mut self) -> Vec<(usize, ExitEvent)> {
        let begin = Instant::now();
        // Poll before sending any signal, to find the replicas that have died by themselves.
        let mut endings = self.poll(begin);
        for replica in &mut self.replicas {
            replica.process.terminate(begin);
        }
        // Wait only for a limited time, because a process that is stuck in the kernel survives even SIGKILL.
        while self.next_poll_in().is_some() && begin.elapsed() < GRACE_PERIOD + DRAIN_TIMEOUT {
            endings.extend(self.poll(Instant::now()));
            thread::sleep(POLL_INTERVAL);
        }
        // All processes have had time to exit by themselves. Kill those that are left.
        strays::kill(&self.tag);
        let begin = Instant::now();
        let talking = |replica: &Replica| replica.process.may_have_output();
        while self.replicas.iter().any(talking) && begin.elapsed() < DRAIN_TIMEOUT {
            thread::sleep(POLL_INTERVAL);
        }
        endings
    }
}

impl Drop for Children<'_> {
    fn drop(&mut self) {
        // The processes must end before their directories are removed.
        self.stop_all();
    }
}

/// Returns the command that starts a replica. It is the same for each restart.
fn command(arguments: &Arguments, reader: &Reader, directory: Option<&Path>) -> Command {
    let mut command = Command::new(&arguments.program);
    if std::env::current_exe().is_ok_and(|own| own == arguments.program) {
        command.arg0(BUILT_IN_REPLICA);
    }
    command
        .arg(arguments.port.to_string())
        .arg(arguments.id.to_string())
        .args(arguments.peers.iter().map(Id::to_string))
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    if reader.states.is_some() {
        command.env(state::VARIABLE, "1");
    }
    match directory {
        Some(path) => command.env(DIRECTORY_VARIABLE, path),
        // Do not let the replicas inherit a data directory from the simulator's environment: they would all share it.
        None => command.env_remove(DIRECTORY_VARIABLE),
    };
    if logging::Filter::from_env().warning().is_some() && is_leasekv(&arguments.program) {
        command.env(logging::WARNED_VARIABLE, "1");
    }
    command
}

#[cfg(test)]
mod tests {
    use super::super::printed::Outputs;
    use super::*;
    use std::fs;

    fn start(children: &mut Children<'_>, program: &str) {
        let arguments = Arguments { program: program.into(), port: 9, id: Id(0), peers: Vec::new() };
        let reader = Reader {
            id: Id(0),
            began: Instant::now(),
            output: Outputs::new([Id(0)].into_iter(), None, false).of(0),
            states: None,
        };
        children.start(arguments, reader).unwrap();
    }

    /// Creates a shell script in a directory.
    fn program(directory: &Path, text: &str) -> String {
        let path = directory.join("program");
        // If this process wrote the file, another test's child could inherit it, and it would be too busy to run.
        let write = r#"printf '#!/bin/sh\n%s\n' "$1" >"$0" && chmod +x "$0""#;
        assert!(Command::new("sh").args(["-c", write]).arg(&path).arg(text).status().unwrap().success());
        path.to_str().unwrap().to_owned()
    }

    fn wait_until(what: &str, mut done: impl FnMut() -> bool) {
        let begin = Instant::now();
        while !done() {
            assert!(begin.elapsed() < Duration::from_secs(10), "{what}");
            thread::sleep(POLL_INTERVAL);
        }
    }

    fn poll_until_gone(children: &mut Children<'_>) -> Vec<(usize, ExitEvent)> {
        let mut endings = Vec::new();
        wait_until("two endings", || {
            endings.extend(children.poll(Instant::now()));
            endings.len() >= 2
        });
        endings
    }

    #[test]
    fn the_watchdog_forgets_who_is_dead() {
        let (watchdog, told) = Watchdog::stand_in();
        let mut children = Children::new(&watchdog, None, false).unwrap();
        start(&mut children, "false");
        assert_eq!(poll_until_gone(&mut children), [(0, ExitEvent::Exited(1)), (0, ExitEvent::LastWords(Vec::new()))]);
        drop(children);
        drop(watchdog);
        assert!(Watchdog::groups_left(told).is_empty());
    }

    #[test]
    fn a_replica_that_is_dead_before_a_kill_died_on_its_own() {
        let (watchdog, _told) = Watchdog::stand_in();
        let mut children = Children::new(&watchdog, None, false).unwrap();
        start(&mut children, "false");
        wait_until("it is dead", || children.replicas[0].process.is_dead());
        children.terminate(0, Instant::now());
        let endings = poll_until_gone(&mut children);
        assert_eq!(endings[0], (0, ExitEvent::Exited(1)));
    }

    #[test]
    fn a_replica_that_does_not_end_when_asked_to_is_killed() {
        let outer = tempfile::tempdir().unwrap();
        let program = program(outer.path(), "trap '' TERM; : >\"$REPLICA_DIRECTORY/deaf\"\nsleep 60");
        let (watchdog, _told) = Watchdog::stand_in();
        let kept = outer.path().join("kept");
        let mut children = Children::new(&watchdog, Some(&kept), true).unwrap();
        start(&mut children, &program);
        wait_until("it is deaf", || kept.join("0000/deaf").exists());
        children.terminate(0, Instant::now());
        let mut endings = Vec::new();
        wait_until("it is over", || {
            endings.extend(children.poll(Instant::now()));
            children.has_exited(0)
        });
        assert_eq!(endings, [(0, ExitEvent::HadToBeKilled)]);
    }

    #[test]
    fn a_replica_that_starts_again_finds_its_directory_as_it_was_or_empty() {
        let outer = tempfile::tempdir().unwrap();
        let text = "echo life >>\"$REPLICA_DIRECTORY/lives\"\nexec sleep 60";
        let program = program(outer.path(), text);
        let (watchdog, _told) = Watchdog::stand_in();
        let kept = outer.path().join("kept");
        let mut children = Children::new(&watchdog, Some(&kept), true).unwrap();
        start(&mut children, &program);
        let lives = || fs::read_to_string(kept.join("0000/lives")).unwrap_or_default();
        wait_until("its first life", || lives() == "life\n");
        for (wiped, expected) in [(false, "life\nlife\n"), (true, "life\n")] {
            children.kill(0);
            wait_until("it is over", || {
                assert_eq!(children.poll(Instant::now()), []);
                children.has_exited(0)
            });
            children.restart(0, wiped).unwrap();
            wait_until(expected, || lives() == expected);
        }
    }
}
