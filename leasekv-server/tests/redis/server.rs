//! Starts a real Redis without persistence.

use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::process::{Child, Stdio};
use std::time::Duration;

use super::releases::Release;
use crate::addresses::free_addresses;
use crate::child;
use crate::cluster::wait_until;

pub(crate) struct Redis {
    process: Child,
    address: SocketAddr,
}

impl Redis {
    pub(crate) fn start() -> Redis {
        Redis::start_release(Release::REDIS_7_0)
    }

    /// Starts Redis on a free port, and waits until it accepts connections.
    pub(crate) fn start_release(release: Release) -> Redis {
        let address = free_addresses(1)[0];
        let process = child::command(release.program)
            .args(["--port", &address.port().to_string(), "--bind", "127.0.0.1"])
            .args(["--save", "", "--appendonly", "no", "--proto-max-bulk-len", "16mb"])
            .stdout(Stdio::null())
            .spawn()
            .expect("redis-server starts");
        let redis = Redis { process, address };
        wait_until("Redis listens", || TcpStream::connect(address).ok());
        redis
    }

    pub(crate) fn address(&self) -> SocketAddr {
        self.address
    }

    pub(crate) fn connect(&self) -> TcpStream {
        let connection = TcpStream::connect(self.address()).expect("a connection");
        // A test must not wait for ever, for example for an endless script.
        let timeout = Some(Duration::from_secs(60));
        connection.set_read_timeout(timeout).expect("a timeout");
        connection
    }

    /// Sends requests, closes the sending side of the connection, and returns all replies.
    pub(crate) fn answers(&self, stream: &[u8]) -> Vec<u8> {
        let mut connection = self.connect();
        connection.write_all(stream).expect("it takes all");
        connection.shutdown(Shutdown::Write).expect("an end");
        let mut answers = Vec::new();
        connection.read_to_end(&mut answers).expect("all answers");
        answers
    }
}

impl Drop for Redis {
    fn drop(&mut self) {
        // The process may have ended already.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Appends a request, encoded as an array of bulk strings.
pub(crate) fn encode_request<A: AsRef<[u8]>>(args: &[A], to: &mut Vec<u8>) {
    write!(to, "*{}\r\n", args.len()).expect("it takes anything");
    for arg in args {
        let arg = arg.as_ref();
        write!(to, "${}\r\n", arg.len()).expect("it takes anything");
        to.extend_from_slice(arg);
        to.extend_from_slice(b"\r\n");
    }
}
