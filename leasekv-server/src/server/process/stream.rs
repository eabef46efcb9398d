//! A connection with or without TLS, and a buffer for its output.

use std::borrow::Cow;
use std::collections::VecDeque;
use std::io::{self, ErrorKind, Read, Write};
use std::net::Shutdown;
use std::sync::Arc;

use rustls::{ClientConnection, ConnectionCommon, ServerConnection, StreamOwned};

use super::records::RecordSocket;
use super::system::{self, TcpStream};
use crate::redis::buffer;

/// The bounds for the bytes that are encrypted at once. Each write takes a system call, and rustls's default is the upper one.
const MIN_TLS_BUFFER_BYTES: usize = 4 << 10;
const MAX_TLS_BUFFER_BYTES: usize = 64 << 10;
/// What rustls takes to assemble a record of the greatest length, and for its plaintext.
const RECEIVED_RECORD_BYTES: usize = 48 << 10;

/// A non-blocking connection. Reads and writes that are not possible now fail with [`ErrorKind::WouldBlock`].
///
/// After any event of the socket, both reading and writing should be tried: with TLS, a write may first have to read
/// from the socket, and a read may have to write.
#[derive(Debug)]
pub(crate) enum Stream {
    /// Without TLS.
    Plain(TcpStream),
    /// With TLS, opened by the other side.
    Accepted(Box<StreamOwned<ServerConnection, RecordSocket>>),
    /// With TLS, opened by this side.
    Opened(Box<StreamOwned<ClientConnection, TcpStream>>),
}

impl Stream {
    pub(crate) fn socket(&mut self) -> &mut TcpStream {
        match self {
            Stream::Plain(socket) => socket,
            Stream::Accepted(stream) => &mut stream.sock.socket,
            Stream::Opened(stream) => &mut stream.sock,
        }
    }

    /// The bytes that wait in the socket's receive buffer.
    pub(crate) fn unread_bytes(&self) -> usize {
        super::system::unread_bytes(match self {
            Stream::Plain(socket) => socket,
            Stream::Accepted(stream) => &stream.sock.socket,
            Stream::Opened(stream) => &stream.sock,
        })
    }

    /// Makes dropping this stream reset the connection and discard its unsent bytes. Use this for a dead connection:
    /// after a normal close, the kernel would keep retransmitting those bytes for minutes.
    pub(crate) fn abort(&mut self) {
        // If this fails, the connection merely ends in the ordinary way.
        let _ = system::reset_on_close(self.socket());
    }

    /// Whether the other side has presented a valid certificate.
    pub(crate) fn is_certified(&self) -> bool {
        match self {
            Stream::Plain(_) => false,
            Stream::Accepted(stream) => stream.conn.peer_certificates().is_some(),
            Stream::Opened(stream) => stream.conn.peer_certificates().is_some(),
        }
    }

    /// Whether the other side has sent the first message of a TLS handshake.
    pub(crate) fn has_begun_tls(&self) -> bool {
        matches!(self, Stream::Accepted(stream) if stream.conn.protocol_version().is_some())
    }

    /// Whether the other side has opened this connection, and its TLS handshake is not finished.
    pub(crate) fn is_in_handshake(&self) -> bool {
        matches!(self, Stream::Accepted(stream) if stream.conn.is_handshaking())
    }

    /// Whether the socket may have more data after a read that asked for `buffer` bytes and got `filled` bytes. On
    /// plain TCP, a short read means that the socket is drained. With TLS, a short read proves nothing.
    pub(crate) fn may_have_more(&self, filled: usize, buffer: usize) -> bool {
        filled == buffer || !matches!(self, Stream::Plain(_))
    }

    /// Limits how much is encrypted ahead. What the socket does not accept stays in rustls, as a copy for each connection,
    /// even of a message that thousands share.
    pub(crate) fn limit_tls_buffer(&mut self, bytes: usize) {
        if let Stream::Accepted(stream) = self {
            stream.conn.set_buffer_limit(Some(bytes.clamp(MIN_TLS_BUFFER_BYTES, MAX_TLS_BUFFER_BYTES)));
        }
    }

    /// The memory that rustls takes for records. It keeps the buffer of the last one until the next read, which may
    /// have to wait `amid_long_input`.
    pub(crate) fn tls_bytes(&mut self, amid_long_input: bool) -> usize {
        let Stream::Accepted(stream) = self else { return 0 };
        // Each read processes its packets, so this call only returns the sizes.
        let Ok(sizes) = stream.conn.process_new_packets() else { return 0 };
        let has_record =
            amid_long_input || stream.sock.position.is_within_record() || sizes.plaintext_bytes_to_read() > 0;
        sizes.tls_bytes_to_write() + if has_record { RECEIVED_RECORD_BYTES } else { 0 }
    }

    /// Closes the sending direction.
    pub(crate) fn end_output(&mut self) {
        self.notify_close();
        // The connection may be broken.
        let _ = self.socket().shutdown(Shutdown::Write);
    }

    /// Sends the TLS alert `close_notify`, so that the other side can distinguish a regular end from a broken
    /// connection.
    fn notify_close(&mut self) {
        // Errors are ignored: the connection may be broken, or may not accept any bytes now.
        let _ = match self {
            Stream::Plain(_) => Ok(0),
            Stream::Accepted(stream) => {
                stream.conn.send_close_notify();
                stream.conn.write_tls(&mut stream.sock)
            }
            Stream::Opened(stream) => {
                stream.conn.send_close_notify();
                stream.conn.write_tls(&mut stream.sock)
            }
        };
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        self.notify_close();
    }
}

impl Read for Stream {
    fn read(&mut self, to: &mut [u8]) -> io::Result<usize> {
        match self {
            Stream::Plain(socket) => socket.read(to),
            Stream::Accepted(stream) => read_tls(stream, to),
            Stream::Opened(stream) => read_tls(stream, to),
        }
    }
}

/// Reads all TLS records that have arrived and fit into `to`. A single read from rustls returns only one record.
fn read_tls(stream: &mut impl Read, to: &mut [u8]) -> io::Result<usize> {
    let mut filled = 0;
    while filled < to.len() {
        match stream.read(&mut to[filled..]) {
            Ok(0) => break,
            Ok(count) => filled += count,
            // Many clients close their side without `close_notify`, and may still wait for replies, so treat this as a
            // normal end. That is safe because both the Redis protocol and the one between members mark where a request
            // ends, so a truncated request is never run.
            Err(error) if error.kind() == ErrorKind::UnexpectedEof => break,
            // Return the bytes that were read. The next call reports the error again, or the end of the stream.
            Err(_) if filled > 0 => break,
            Err(error) => return Err(error),
        }
    }
    Ok(filled)
}

impl Write for Stream {
    fn write(&mut self, from: &[u8]) -> io::Result<usize> {
        match self {
            Stream::Plain(socket) => socket.write(from),
            Stream::Accepted(stream) => stream.write(from),
            Stream::Opened(stream) => stream.write(from),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        match self {
            Stream::Plain(_) => Ok(()),
            Stream::Accepted(stream) => flush_tls(&mut stream.conn, &mut stream.sock),
            Stream::Opened(stream) => flush_tls(&mut stream.conn, &mut stream.sock),
        }
    }
}

/// Writes all buffered TLS records to the socket. rustls's own `flush` reports success after writing only some of them,
/// which would leave the end of a reply unsent.
fn flush_tls<S>(connection: &mut ConnectionCommon<S>, socket: &mut impl Write) -> io::Result<()> {
    while connection.wants_write() {
        match connection.write_tls(socket) {
            Ok(0) => return Err(ErrorKind::WriteZero.into()),
            Err(error) if error.kind() != ErrorKind::Interrupted => return Err(error),
            Ok(_) | Err(_) => {}
        }
    }
    Ok(())
}

/// A buffer of output to which nothing more is appended. It may be shared with other connections, for example if it
/// holds a published message.
#[derive(Debug)]
struct Part {
    bytes: Arc<Vec<u8>>,
    /// The number of bytes that count towards the memory usage of the other connections that share this buffer. Each
    /// connection is charged an equal share, so that `--max-buffers` counts the buffer only once.
    others_bytes: usize,
}

impl Part {
    /// Recomputes `others_bytes` from the number of connections that now hold the buffer, and returns it.
    fn count_others_bytes(&mut self) -> usize {
        self.others_bytes = self.bytes.len() - self.bytes.len().div_ceil(Arc::strong_count(&self.bytes));
        self.others_bytes
    }
}

/// A connection's unsent bytes. Short output is copied into one vector. Long or shared output is queued as a separate
/// part, so that it is never copied.
#[derive(Debug)]
pub(crate) struct Output {
    /// The parts that are sent before `bytes`, in order.
    earlier: VecDeque<Part>,
    /// The total length of the parts in `earlier`.
    earlier_bytes: usize,
    /// The sum of `others_bytes` over the parts in `earlier`.
    others_bytes: usize,
    /// The sum of their unused capacities.
    spare_bytes: usize,
    /// The last buffer, to which new output is appended.
    bytes: Vec<u8>,
    /// The number of bytes that are already sent from the first buffer: the front of `earlier`, or `bytes` if `earlier`
    /// is empty.
    sent: usize,
    /// The capacity to which the buffer shrinks once everything has been sent.
    idle_capacity: usize,
}

impl Output {
    /// Creates an empty buffer. Whenever everything has been sent, the capacity is reduced to `idle_capacity` if it is
    /// larger.
    pub(crate) fn with_idle_capacity(idle_capacity: usize) -> Output {
        Output {
            earlier: VecDeque::new(),
            earlier_bytes: 0,
            others_bytes: 0,
            spare_bytes: 0,
            bytes: Vec::new(),
            sent: 0,
            idle_capacity,
        }
    }

    /// The underlying vector, to which new output is appended. It may begin with bytes that are already sent.
    pub(crate) fn buffer_mut(&mut self) -> &mut Vec<u8> {
        &mut self.bytes
    }

    /// Appends bytes. Borrowed bytes are copied, and an owned vector is queued as it is.
    pub(crate) fn append(&mut self, bytes: Cow<'_, [u8]>) {
        match bytes {
            Cow::Borrowed(bytes) => buffer::append(&mut self.bytes, bytes),
            Cow::Owned(long) => self.append_shared(Arc::new(long)),
        }
    }

    /// Appends bytes without copying them. Their memory is charged in equal shares to all connections that hold them.
    pub(crate) fn append_shared(&mut self, long: Arc<Vec<u8>>) {
        for bytes in [Arc::new(std::mem::take(&mut self.bytes)), long].into_iter().filter(|it| !it.is_empty()) {
            let mut part = Part { bytes, others_bytes: 0 };
            self.earlier_bytes += part.bytes.len();
            self.spare_bytes += buffer::spare_bytes(&part.bytes);
            self.others_bytes += part.count_others_bytes();
            self.earlier.push_back(part);
        }
    }

    /// Recomputes this connection's share of the shared buffers. The share grows when other connections release them.
    pub(crate) fn recount(&mut self) {
        self.others_bytes = self.earlier.iter_mut().map(Part::count_others_bytes).sum();
    }

    /// The number of bytes in memory, including those that were sent but not yet freed. For a buffer that is shared
    /// with other connections, only this connection's share counts.
    pub(crate) fn held_bytes(&self) -> usize {
        self.earlier_bytes + self.bytes.len() - self.others_bytes
    }

    /// The memory besides [`held_bytes`](Self::held_bytes).
    pub(crate) fn spare_bytes(&self) -> usize {
        let part_bytes = size_of::<Part>() + size_of::<Vec<u8>>();
        self.spare_bytes + buffer::spare_bytes(&self.bytes) + self.earlier.capacity() * part_bytes
    }

    /// The number of unsent bytes.
    pub(crate) fn len(&self) -> usize {
        self.earlier_bytes + self.bytes.len() - self.sent
    }

    /// The number of unsent bytes that this connection is charged for: [`len`](Self::len), but at most
    /// [`held_bytes`](Self::held_bytes), which counts only this connection's share of shared buffers.
    pub(crate) fn own_len(&self) -> usize {
        self.len().min(self.held_bytes())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Sends as many bytes as the connection accepts. Returns whether everything is sent. If not, call this again once
    /// the poll reports an event for the socket.
    ///
    /// # Errors
    ///
    /// If the connection is broken.
    pub(crate) fn send(&mut self, to: &mut Stream) -> io::Result<bool> {
        while !self.is_empty() {
            if let Some(done) = self.earlier.pop_front_if(|part| part.bytes.len() == self.sent) {
                (self.earlier_bytes, self.sent) = (self.earlier_bytes - done.bytes.len(), 0);
                self.others_bytes -= done.others_bytes;
                self.spare_bytes -= buffer::spare_bytes(&done.bytes);
            }
            match to.write(&self.earlier.front().map_or(&self.bytes, |part| &part.bytes)[self.sent..]) {
                // With TLS, this means that rustls's own buffer is full, because the socket has blocked.
                Ok(0) if !matches!(to, Stream::Plain(_)) => {
                    self.drop_sent();
                    return Ok(false);
                }
                Ok(0) => return Err(ErrorKind::WriteZero.into()),
                Ok(count) => self.sent += count,
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    self.drop_sent();
                    return Ok(false);
                }
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        (self.earlier, self.earlier_bytes, self.others_bytes, self.spare_bytes) = (VecDeque::new(), 0, 0, 0);
        self.bytes.clear();
        self.bytes.shrink_to(self.idle_capacity);
        self.sent = 0;
        match to.flush() {
            Err(error) if error.kind() == ErrorKind::WouldBlock => Ok(false),
            flushed => flushed.map(|()| true),
        }
    }

    /// Drops all that could not be sent to `to`. rustls would otherwise try again, and fail, before each read.
    pub(crate) fn discard(&mut self, to: &mut Stream) {
        *self = Output::with_idle_capacity(self.idle_capacity);
        while let Stream::Accepted(stream) = to
            && stream.conn.write_tls(&mut io::sink()).is_ok_and(|count| count > 0)
        {}
    }

    /// Removes the sent bytes from the front of the buffer. This moves all remaining bytes, so it is done only once
    /// more than half of the buffer has been sent.
    fn drop_sent(&mut self) {
        if self.earlier.is_empty() && self.sent > self.bytes.len() / 2 {
            self.bytes.drain(..self.sent);
            self.sent = 0;
        }
    }
}
