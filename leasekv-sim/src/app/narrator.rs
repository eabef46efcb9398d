//! `RUST_LOG` support for replicas that run inside the simulator. Each log message is shown with the virtual time and
//! the replica's ID, in the same format as the output of a replica process. With processes, only the
//! simulator's marks of lost messages come this way. Also tells the user why a log that was asked for is missing.

use std::io::{self, Write};
use std::sync::atomic::{AtomicBool, Ordering};

use env_logger::{Builder, Target};
use log::LevelFilter;

use super::plan::ReplicaMode;
use super::prepare::warn;
use crate::drivers::virtual_time::speaker::running_replica;
use crate::show::terminal::LineSender;
use crate::verdict::report::Report;
use crate::world::LOG_TARGET;
use leasekv::course::logging::{self, Filter};

/// Whether this process's logger has shown a line.
static HAS_LOGGED: AtomicBool = AtomicBool::new(false);

/// Warns before the runs of this project's replica if `RUST_LOG` cannot have its effect.
pub(super) fn warn_if_unusable(replicas: &ReplicaMode, is_single_run: bool) {
    let filter = Filter::from_env();
    if !filter.is_on() || !replicas.is_leasekv() {
        return;
    }
    if !is_single_run {
        warn(
            "RUST_LOG: only a single run shows its log. Name one test, with --seed N, and without --seeds, --runs or --shrink",
        );
    } else if let Some(warning) = filter.warning() {
        warn(&warning);
    }
}

/// Warns after a single run of this project's replica if a valid `RUST_LOG` has selected no line.
pub(super) fn warn_if_empty(replicas: &ReplicaMode, report: &Report) {
    let has_lines =
        HAS_LOGGED.load(Ordering::Relaxed) || report.observed.replicas.iter().any(|it| it.printed.lines > 0);
    // At the levels `warn` and `error`, an empty log is what the user hopes for.
    if !has_lines
        && log::max_level() >= LevelFilter::Info
        && Filter::from_env().warning().is_none()
        && replicas.is_leasekv()
    {
        warn("RUST_LOG: no line of this run was selected. Try more modules or a higher level, as in RUST_LOG=debug");
    }
}

/// Shows the replicas' log messages from now on, as selected by `RUST_LOG`.
pub(crate) fn start(lines: LineSender) {
    let mut builder = Builder::new();
    builder
        .parse_filters(&Filter::from_env().valid())
        .format(|to, record| {
            HAS_LOGGED.store(true, Ordering::Relaxed);
            let (line, what) = (logging::line(record), record.args());
            match running_replica() {
                _ if record.target() == LOG_TARGET => writeln!(to, "{what}"),
                Some((time, id)) if id.is_unknown() => writeln!(to, "[{:.4}  Simulator]: {what}", time.as_secs_f64()),
                Some((time, id)) => {
                    let time = time.as_secs_f64();
                    writeln!(to, "[{time:.4}  Replica {id}]: {line}")
                }
                None => writeln!(to, "{line}"),
            }
        })
        .target(Target::Pipe(Box::new(TerminalWriter(lines))));
    // Ignore an error: a process can have only one logger, and in tests another one may be installed already.
    let _ = builder.try_init();
}

/// Sends log messages to the terminal. The logger always writes complete lines.
struct TerminalWriter(LineSender);

impl Write for TerminalWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let text = String::from_utf8_lossy(bytes);
        self.0.send(text.trim_end_matches('\n').to_owned());
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
