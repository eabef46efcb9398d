//! A common interface to the requests that a load sends, and to their responses.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

/// The value to which all keys are set.
pub(crate) const VALUE: [u8; 256] = [b'v'; 256];

/// Returns the key with the given number. All keys have 16 bytes.
pub(crate) fn key(mut number: u64) -> [u8; 16] {
    let mut key = *b"key:000000000000";
    for digit in key[4..].iter_mut().rev() {
        *digit += (number % 10) as u8;
        number /= 10;
    }
    key
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Answer {
    /// The request has succeeded.
    Done,
    /// The request was refused, with this error message.
    Refused(String),
}

/// The client's side of a protocol on one connection.
pub(crate) trait Codec: Send {
    /// Appends a request that sets a key to [`VALUE`].
    fn put(&mut self, key: &[u8], to: &mut Vec<u8>);

    /// Appends what follows each single request or pipeline.
    fn end_batch(&mut self, _to: &mut Vec<u8>) {}

    /// Parses the next response in `input`. Returns the number of bytes consumed, and the response if it is complete.
    fn parse_answer(&mut self, input: &[u8]) -> (usize, Option<Answer>);
}

/// A blocking connection that sends one request at a time.
pub(crate) struct BlockingClient {
    socket: TcpStream,
    codec: Box<dyn Codec>,
    input: Vec<u8>,
    output: Vec<u8>,
}

impl BlockingClient {
    /// Connects to a server. `timeout` is the timeout for connecting and for each read.
    pub(crate) fn connect(address: SocketAddr, codec: Box<dyn Codec>, timeout: Duration) -> io::Result<BlockingClient> {
        let socket = TcpStream::connect_timeout(&address, timeout)?;
        socket.set_nodelay(true)?;
        socket.set_read_timeout(Some(timeout))?;
        Ok(BlockingClient { socket, codec, input: Vec::new(), output: Vec::new() })
    }

    /// Sets a key to [`VALUE`], and waits for the response.
    pub(crate) fn put(&mut self, key: &[u8]) -> io::Result<Answer> {
        self.codec.put(key, &mut self.output);
        self.codec.end_batch(&mut self.output);
        loop {
            self.socket.write_all(&self.output)?;
            self.output.clear();
            let (used, answer) = self.codec.parse_answer(&self.input);
            self.input.drain(..used);
            if let Some(answer) = answer {
                return Ok(answer);
            }
            let mut bytes = [0; 4_096];
            match self.socket.read(&mut bytes)? {
                0 => return Err(ErrorKind::UnexpectedEof.into()),
                count => self.input.extend_from_slice(&bytes[..count]),
            }
        }
    }
}
