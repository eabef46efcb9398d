//! Sends all keys to `leasekv-server --dump`.
//!
//! The dump program asks for the keys with an internal command. Once all earlier replies are sent, the connection moves
//! from the event loop to its own thread, so that other clients are not delayed.
//!
//! The thread encodes a snapshot of the keyspace as Redis commands. It sends them in chunks, and holds only one chunk
//! in memory at a time.
//!
//! Terms:
//!
//! - An *export* is one such transfer.
//! - A backup's *label* is a text that says when and where the backup was made.
//! - A member *may hold the last copy* if files were removed from its data directory, and the other members cannot
//!   commit without this member. Some of the data may then exist only in its memory.

use std::fs;
use std::io::{self, BufWriter, Write};
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use log::{info, warn};
use rustix::net::Shutdown;

use super::caller::Caller;
use super::members::TRY_AGAIN;
use crate::redis::Error;
use crate::server::backup::label::{self, Origin};
use crate::server::backup::requests::{Export, MAX_EXPORTS};
use crate::server::process::machine;
use crate::server::process::node::Node;
use crate::server::process::stream::{Output, Stream};
use crate::server::process::system::{self, Registry};
use crate::server::session::client::Client;
use crate::server::session::connections::{Connection, Remote};
use crate::server::session::shared::Shared;
use leasekv::consensus::Time;

/// The internal Redis command with which `leasekv-server --dump` fetches a server's keys.
pub(crate) const COMMAND: &str = "LEASEKV.DUMP";

/// An export fails if the receiver reads nothing for this long.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);
/// The size of an export's chunks, in bytes. A chunk is larger only if a single key or value exceeds this size.
const CHUNK_BYTES: usize = 1 << 18;

/// Returns a string that identifies a directory. It is the same for all paths to the directory.
///
/// # Errors
///
/// If the directory cannot be accessed.
pub(crate) fn directory_id(directory: &Path) -> io::Result<String> {
    let found = fs::metadata(directory)?;
    Ok(format!("{}:{}", found.dev(), found.ino()))
}

/// Handles the three forms of [`COMMAND`]:
///
/// - `LEASEKV.DUMP DIRECTORY id` lets the client check that it has reached the right server. The command fails unless
///   `id` is the [`directory_id`] of this server's data directory.
/// - `LEASEKV.DUMP FULL n` exports all data as Redis commands, of at most `n` bytes each where possible. The reply is a
///   series of bulk strings that ends with an empty one. The first contains the format and the backup's label. Only the
///   leader and a member that may hold the last copy accept this form.
/// - `LEASEKV.DUMP LAST` returns the applied index if this member's memory may hold the last copy, and otherwise `no`.
///
/// Once the client [has an export](crate::server::session::client::Client::export), the caller must take the
/// connection out of the event loop.
///
/// # Errors
///
/// The error to reply with.
pub(crate) fn run(caller: &mut Caller<'_>, args: &[&[u8]], shared: &Shared) -> Result<(), Error> {
    match args[1..] {
        [b"DIRECTORY", wanted] => {
            check_directory(wanted, shared)?;
            caller.reply(|reply| reply.ok());
        }
        [b"FULL", max_request_bytes] => caller.client.export = Some(begin_backup(max_request_bytes, shared)?),
        [b"LAST"] if shared.node.may_hold_last_copy() => {
            caller.reply(|reply| reply.bulk(shared.member().stats().applied.to_string().as_bytes()));
        }
        [b"LAST"] => caller.reply(|reply| reply.bulk(b"no")),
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
    let export = Export::begin(shared.keyspace(), max_request_bytes);
    export.ok_or_else(|| Error::new(format!("ERR too many dumps are under way: the limit is {MAX_EXPORTS}")))
}

/// Starts an export with a label, for backup format 2 or 3.
fn begin_backup(max_request_bytes: &[u8], shared: &Shared) -> Result<Export, Error> {
    let Node { member, identity, peers, .. } = &shared.node;
    let origin = match member.is_leader() {
        _ if shared.node.may_hold_last_copy() => Origin::Memory(peers.own_address()),
        true => Origin::Leader(peers.own_address()),
        false => return Err(Error::new(format!("{TRY_AGAIN}this member does not lead"))),
    };
    let index = member.stats().applied;
    let label = label::text(machine::unix_time(), identity, index, member.keyspace().clock(), origin);
    Ok(begin(max_request_bytes, shared)?.with_label(label))
}

/// A client whose connection has left the event loop, because it is being sent a dump.
#[derive(Debug)]
pub(super) struct Receiver {
    pub id: u64,
    pub from: SocketAddr,
    pub since: Time,
    pub client: Box<Client>,
    /// A duplicate of the socket's file descriptor, with which `CLIENT KILL` can shut the connection down.
    socket: OwnedFd,
}

/// The clients that are being sent a dump. The limit on exports bounds their number.
pub(super) fn receivers() -> MutexGuard<'static, Vec<Receiver>> {
    static RECEIVERS: Mutex<Vec<Receiver>> = Mutex::new(Vec::new());
    RECEIVERS.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Receiver {
    /// Aborts the dump by shutting down the socket. The export thread then fails at its next write.
    pub(super) fn disconnect(&self) {
        // The connection may be broken already.
        let _ = rustix::net::shutdown(&self.socket, Shutdown::Both);
    }
}

/// Aborts the dumps that are being sent. Returns whether there was any.
pub(crate) fn abort_all() -> bool {
    let receivers = receivers();
    receivers.iter().for_each(Receiver::disconnect);
    !receivers.is_empty()
}

/// If the client has requested an export, starts a thread that sends the keys. The caller must have removed the
/// connection from [`Connections`](crate::server::session::connections::Connections).
pub(crate) fn send(connection: Connection, registry: &Registry) {
    let Connection { remote: Remote::Client(mut client), mut stream, id, from, since, .. } = connection else {
        return;
    };
    let Some(export) = client.export.take() else {
        return;
    };
    let label = client.label(from);
    let forget = move || receivers().retain(|receiver| receiver.id != id);
    let copy = move |stream| {
        machine::lower_thread_priority();
        let copied = copy(&export, stream, STALL_TIMEOUT);
        drop(export);
        forget();
        match copied {
            Ok(()) => info!("{label} was sent a dump of all keys"),
            Err(error) => warn!("a dump for {label} was interrupted: {error}"),
        }
    };
    let begun = registry.deregister(stream.socket()).and_then(|()| {
        let socket = system::duplicate_socket(stream.socket())?;
        receivers().push(Receiver { id, from, since, client, socket });
        let thread = std::thread::Builder::new().name("export".to_owned());
        thread.spawn(move || copy(stream))
    });
    if let Err(error) = begun {
        forget();
        warn!("cannot send a dump to {from}: {error}");
    }
}

/// Writes the whole export to the connection, followed by the empty bulk string that marks its end.
fn copy(export: &Export, stream: Stream, stall_timeout: Duration) -> io::Result<()> {
    let mut bulks = BulkWriter { stream, output: Output::with_idle_capacity(2 * CHUNK_BYTES), stall_timeout };
    if let Some(heading) = export.heading() {
        bulks.send(heading.as_bytes())?;
    }
    let mut to = BufWriter::with_capacity(CHUNK_BYTES, &mut bulks);
    let written = export.write(&mut to).and_then(|()| to.flush());
    // Discard what is still buffered. Simply dropping the `BufWriter` would flush it, and so write to a connection that
    // has already failed.
    drop(to.into_parts());
    written.and_then(|()| bulks.send(b""))
}

/// A [`Write`] adapter: each `write` call sends one RESP bulk string.
struct BulkWriter {
    stream: Stream,
    output: Output,
    stall_timeout: Duration,
}

impl BulkWriter {
    /// Sends a bulk string, and fails if the receiver accepts no bytes for `stall_timeout`. The socket's send timeout
    /// cannot measure that, because it restarts after every partial write.
    fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        let buffer = self.output.buffer_mut();
        write!(buffer, "${}\r\n", bytes.len())?;
        buffer.extend_from_slice(bytes);
        buffer.extend_from_slice(b"\r\n");
        let (mut left, mut moved_at) = (self.output.len(), Instant::now());
        while !self.output.send(&mut self.stream)? {
            if self.output.len() < left {
                (left, moved_at) = (self.output.len(), Instant::now());
            } else if moved_at.elapsed() >= self.stall_timeout {
                self.stream.abort();
                return Err(io::Error::other(format!("it has read nothing for {} s", self.stall_timeout.as_secs())));
            }
            // A socket accepts more bytes long before `poll` reports it as writable. Use a short timeout and retry, so
            // that a slow receiver is not mistaken for a stalled one.
            system::wait_until_writable(self.stream.socket(), self.stall_timeout / 60)?;
        }
        Ok(())
    }
}

impl Write for BulkWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if !bytes.is_empty() {
            self.send(bytes)?;
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::redis::{Keyspace, Protocol, Reply, look_up};

    #[test]
    fn a_dump_that_nobody_reads_ends() {
        let (mut keyspace, value) = (Keyspace::new(7), vec![0; 4 << 20]);
        let args: [&[u8]; 3] = [b"SET", b"key", &value];
        keyspace.write(look_up(&args).expect("a command"), &args, &mut Reply::new(Protocol::Resp2, &mut Vec::new()));
        let (socket, _unread) = system::TcpStream::pair();
        let export = Export::begin(&keyspace, 1 << 20).expect("few others are running");
        let copied = copy(&export, Stream::Plain(socket), Duration::from_millis(200));
        assert!(copied.expect_err("it cannot finish").to_string().contains("it has read nothing"));
    }
}
