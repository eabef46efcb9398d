//! `RUST_LOG` support for replicas that run inside the simulator. Each log message is shown with the virtual time and
//! the replica's ID, in the same format as the output of a replica process. With processes, only the
//! simulator's marks of lost messages come this way.

use std::io::{self, Write};

use env_logger::{Builder, Env, Target};

use crate::drivers::virtual_time::speaker::running_replica;
use crate::show::terminal::LineSender;
use crate::world::LOG_TARGET;

/// Shows the replicas' log messages from now on, as selected by `RUST_LOG`.
pub fn start(lines: LineSender) {
    let mut builder = Builder::from_env(Env::default().default_filter_or("off"));
    builder
        .format(|to, record| {
            let (level, what) = (record.level(), record.args());
            match running_replica() {
                _ if record.target() == LOG_TARGET => writeln!(to, "{what}"),
                Some((time, id)) if id.is_unknown() => writeln!(to, "[{:.4}  Simulator]: {what}", time.as_secs_f64()),
                Some((time, id)) => {
                    let time = time.as_secs_f64();
                    writeln!(to, "[{time:.4}  Replica {id}]: [{level:<5}] {what}")
                }
                None => writeln!(to, "[{level:<5}] {what}"),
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
