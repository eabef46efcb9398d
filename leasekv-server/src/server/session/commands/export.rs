//! Sends all keys to `leasekv-server --dump`.
//!
//! The dump program asks for the keys with an internal command. Once all earlier replies are sent, the connection moves
//! from the event loop to its own thread, so that other clients are not delayed.
//!
//! The thread encodes a snapshot of the keyspace as Redis commands. It sends them in chunks, and holds only one chunk
//! in memory at a time.

use std::fs;
use std::io::{self, BufWriter, Write};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;

use log::{info, warn};
use mio::Registry;
use rustix::net::sockopt::{Timeout, set_socket_timeout};

use super::Caller;
use crate::redis::Error;
use crate::server::backup::requests::Export;
use crate::server::process::machine;
use crate::server::process::stream::Stream;
use crate::server::session::Shared;
use crate::server::session::connections::{Connection, Remote};

/// The internal Redis command with which `leasekv-server --dump` fetches a server's keys.
pub const COMMAND: &str = "LEASEKV.DUMP";

/// The send timeout: an export fails if the receiver reads nothing for this long.
const SEND_TIMEOUT: Duration = Duration::from_secs(60);
/// The size of an export's chunks, in bytes. A chunk is larger only if a single key or value exceeds this size.
const PART_BYTES: usize = 1 << 18;

/// Returns a string that identifies a directory. It is the same for all paths to the directory.
///
/// # Errors
///
/// If the directory cannot be accessed.
pub fn directory_id(directory: &Path) -> io::Result<String> {
    let found = fs::metadata(directory)?;
    Ok(format!("{}:{}", found.dev(), found.ino()))
}

/// Handles the two forms of [`COMMAND`]:
///
/// - `LEASEKV.DUMP DIRECTORY id` lets the client check that it has reached the right server. The command fails unless
///   `id` is the [`directory_id`] of this server's data directory.
/// - `LEASEKV.DUMP KEYS n` exports all keys as Redis commands, of at most `n` bytes each where possible. The reply is a
///   series of bulk strings that ends with an empty one.
///
/// Once the client [has an export](crate::server::session::client::Client::export), the caller must take the
/// connection out of the event loop.
///
/// # Errors
///
/// The error to reply with.
pub fn run(caller: &mut Caller<'_>, args: &[&[u8]], shared: &Shared) -> Result<(), Error> {
    match args[1..] {
        [b"DIRECTORY", wanted] => {
            check_directory(wanted, shared)?;
            caller.reply(|reply| reply.ok());
        }
        [b"KEYS", max_request_bytes] => caller.client.export = Some(begin(max_request_bytes, shared)?),
        _ => return Err(Error::SYNTAX),
    }
    Ok(())
}

fn check_directory(wanted: &[u8], shared: &Shared) -> Result<(), Error> {
    let directory = &shared.settings.data;
    match directory_id(directory) {
        Ok(own) if own.as_bytes() == wanted => Ok(()),
        _ => {
            let directory = directory.display();
            Err(Error::new(format!("ERR this server uses {directory}")))
        }
    }
}

fn begin(max_request_bytes: &[u8], shared: &Shared) -> Result<Export, Error> {
    let max_request_bytes = str::from_utf8(max_request_bytes).ok();
    let max_request_bytes = max_request_bytes.and_then(|text| text.parse().ok());
    let max_request_bytes = max_request_bytes.ok_or(Error::NOT_INTEGER)?;
    let export = Export::begin(shared.node.member.keyspace(), max_request_bytes);
    export.ok_or(Error::constant("ERR too many dumps are under way"))
}

/// If the client has requested an export, starts a thread that sends the keys. The caller must have removed the
/// connection from [`Connections`](crate::server::session::connections::Connections).
pub fn send(connection: Connection, registry: &Registry) {
    let Connection { remote: Remote::Client(client), mut stream, from, .. } = connection else {
        return;
    };
    let Some(export) = client.export else {
        return;
    };
    let copy = move |stream| match copy(&export, stream) {
        Ok(()) => info!("{from} was sent a dump of all keys"),
        Err(error) => warn!("a dump for {from} was interrupted: {error}"),
    };
    let begun = registry.deregister(stream.socket()).and_then(|()| {
        let thread = std::thread::Builder::new().name("export".to_owned());
        thread.spawn(move || copy(stream))
    });
    if let Err(error) = begun {
        warn!("cannot send a dump to {from}: {error}");
    }
}

fn copy(export: &Export, mut stream: Stream) -> io::Result<()> {
    machine::lower_thread_priority();
    let socket = stream.socket();
    rustix::io::ioctl_fionbio(&*socket, false)?;
    set_socket_timeout(&*socket, Timeout::Send, Some(SEND_TIMEOUT))?;
    // After a write has timed out, rustls tries to read. That must not wait for ever.
    set_socket_timeout(&*socket, Timeout::Recv, Some(Duration::from_millis(1)))?;
    let mut to = BufWriter::with_capacity(PART_BYTES, Bulks(stream));
    export.write(&mut to)?;
    to.flush()?;
    to.get_mut().end()
}

/// A [`Write`] adapter: each `write` call sends one RESP bulk string.
struct Bulks(Stream);

impl Bulks {
    fn end(&mut self) -> io::Result<()> {
        self.0.write_all(b"$0\r\n\r\n")?;
        self.0.flush()
    }
}

impl Write for Bulks {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if !bytes.is_empty() {
            write!(self.0, "${}\r\n", bytes.len())?;
            self.0.write_all(bytes)?;
            self.0.write_all(b"\r\n")?;
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}
