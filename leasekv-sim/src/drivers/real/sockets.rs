//! The simulator's sockets, one for each replica.
//!
//! This module must never look into a datagram.

use std::io::{self, ErrorKind};
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::os::fd::{AsFd, BorrowedFd};
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;
use rustix::net::sockopt;

/// The size of the buffer passed to `recv_from`: larger than any UDP datagram.
const DATAGRAM_BYTES: usize = 1 << 16;
/// The size of the kernel's receive buffer for each socket: enough for about ten thousand datagrams.
const BUFFER_BYTES: usize = 8 << 20;

#[derive(Debug)]
pub(super) struct Sockets {
    links: Vec<Link>,
    buffer: Vec<u8>,
}

/// The connection to one replica.
#[derive(Debug)]
struct Link {
    /// The socket in use. `None` while the replica is down, whether temporarily or for good.
    socket: Option<UdpSocket>,
    /// The socket, parked here while the replica is down. Keeping it open reserves its port for the restart.
    parked: Option<UdpSocket>,
    port: u16,
    /// The address from which the replica sent its first message, `hello`. `None` before that.
    address: Option<SocketAddr>,
    /// Whether the most recent `poll` found a datagram to read on the socket.
    readable: bool,
}

impl Sockets {
    /// Creates sockets for this number of replicas.
    ///
    /// # Errors
    ///
    /// If the operating system reports an error.
    pub(super) fn bind(replicas: usize) -> io::Result<Sockets> {
        let mut links = Vec::with_capacity(replicas);
        for _ in 0..replicas {
            let socket = UdpSocket::bind(SocketAddr::from((Ipv4Addr::LOCALHOST, 0)))?;
            socket.set_nonblocking(true)?;
            enlarge_buffer(&socket);
            links.push(Link {
                port: socket.local_addr()?.port(),
                socket: Some(socket),
                parked: None,
                address: None,
                readable: false,
            });
        }
        Ok(Sockets { links, buffer: vec![0; DATAGRAM_BYTES] })
    }

    /// Returns the port of the socket for a replica.
    pub(super) fn port(&self, replica: usize) -> u16 {
        self.links[replica].port
    }

    /// Waits until a replica's socket or `other` becomes readable, or the time is over. Returns whether `other` is
    /// readable.
    ///
    /// # Errors
    ///
    /// If the operating system reports an error. A signal is no error; it only ends the wait.
    pub(super) fn wait(&mut self, other: BorrowedFd<'_>, timeout: Duration) -> io::Result<bool> {
        let timeout = Timespec::try_from(timeout).map_err(io::Error::other)?;
        let open = self.links.iter().filter_map(|line| line.socket.as_ref());
        let fds = open.map(AsFd::as_fd).chain([other]);
        let mut fds: Vec<PollFd<'_>> = fds.map(|fd| PollFd::from_borrowed_fd(fd, PollFlags::IN)).collect();
        match poll(&mut fds, Some(&timeout)) {
            Ok(_) | Err(Errno::INTR) => {}
            Err(error) => return Err(error.into()),
        }
        let readable: Vec<bool> = fds.iter().map(|fd| !fd.revents().is_empty()).collect();
        let mut readable = readable.into_iter();
        for link in &mut self.links {
            link.readable = link.socket.is_some() && readable.next() == Some(true);
        }
        Ok(readable.next() == Some(true))
    }

    /// Whether a replica's socket was readable at the end of the last wait.
    pub(super) fn is_readable(&self, replica: usize) -> bool {
        self.links[replica].readable
    }

    /// Whether any replica's socket was readable at the end of the last wait.
    pub(super) fn any_readable(&self) -> bool {
        self.links.iter().any(|line| line.readable)
    }

    /// Reads one datagram from a replica, and returns it with its source address. Returns `None` unless the last `wait`
    /// found the socket readable. Each `wait` allows only one read per replica.
    pub(super) fn receive(&mut self, replica: usize) -> Option<(&[u8], SocketAddr)> {
        let link = &mut self.links[replica];
        if !std::mem::take(&mut link.readable) {
            return None;
        }
        let socket = link.socket.as_ref()?;
        loop {
            match socket.recv_from(&mut self.buffer) {
                Ok((length, source)) => return Some((&self.buffer[..length], source)),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                // A datagram that cannot be read counts as lost.
                Err(_) => return None,
            }
        }
    }

    /// Records a replica's address, learned from its startup message (`hello`).
    pub(super) fn set_address(&mut self, replica: usize, from: SocketAddr) {
        self.links[replica].address = Some(from);
    }

    /// Whether all replicas have sent their startup message (`hello`).
    pub(super) fn all_sent_hello(&self) -> bool {
        self.links.iter().all(|line| line.address.is_some())
    }

    /// Whether a datagram to this replica can be delivered.
    pub(super) fn is_reachable(&self, replica: usize) -> bool {
        let link = &self.links[replica];
        link.socket.is_some() && link.address.is_some()
    }

    /// Sends a datagram to a replica. If the kernel refuses it, the datagram is lost, as in a real network.
    pub(super) fn send(&self, to: usize, bytes: &[u8]) {
        let link = &self.links[to];
        if let (Some(socket), Some(replica)) = (&link.socket, link.address) {
            let _ = socket.send_to(bytes, replica);
        }
    }

    /// Closes the socket for a replica. Unread datagrams are discarded.
    pub(super) fn close(&mut self, replica: usize) {
        let link = &mut self.links[replica];
        link.socket = None;
        link.readable = false;
    }

    /// Disconnects a replica that is going down temporarily. Nothing is sent to it or read from it until
    /// [`Sockets::reopen`] is called.
    pub(super) fn disconnect(&mut self, replica: usize) {
        let link = &mut self.links[replica];
        if let Some(socket) = link.socket.take() {
            link.parked = Some(socket);
        }
        link.address = None;
        link.readable = false;
    }

    /// Reactivates the socket for a restarting replica, and discards unread datagrams. The replica's old process must
    /// have exited.
    pub(super) fn reopen(&mut self, replica: usize) {
        let link = &mut self.links[replica];
        let Some(socket) = link.parked.take() else {
            return;
        };
        loop {
            match socket.recv_from(&mut self.buffer) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                // Keep draining, even after an error. The error only reports that an earlier send failed, and more
                // datagrams may be queued.
                _ => {}
            }
        }
        link.socket = Some(socket);
    }
}

/// Enlarges a socket's receive buffer, so that no datagram is dropped while the simulator waits for a CPU. A replica
/// does not resend its answer to a client, so a dropped answer would be lost for good.
fn enlarge_buffer(socket: &UdpSocket) {
    // A privileged process may exceed the system's limit on buffer sizes, so try that first. Failure is harmless: even
    // the default size handles a few thousand datagrams per second.
    #[cfg(target_os = "linux")]
    if sockopt::set_socket_recv_buffer_size_force(socket, BUFFER_BYTES).is_ok() {
        return;
    }
    // macOS refuses a size above its limit. So try smaller and smaller sizes.
    let sizes = (0..8).map(|halvings| BUFFER_BYTES >> halvings);
    let mut results = sizes.map(|size| sockopt::set_socket_recv_buffer_size(socket, size));
    let _ = results.any(|result| result.is_ok());
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::Shutdown;
    use std::os::unix::net::UnixStream;

    const LONG: Duration = Duration::from_secs(5);

    /// Creates the replicas' sockets, connected to those of the simulator.
    fn replicas(sockets: &Sockets) -> Vec<UdpSocket> {
        let connect = |at: usize| {
            let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
            socket.connect(("127.0.0.1", sockets.port(at))).unwrap();
            socket.set_read_timeout(Some(LONG)).unwrap();
            socket
        };
        (0..sockets.links.len()).map(connect).collect()
    }

    #[test]
    fn one_datagram_of_each_is_had_after_each_wait() {
        let mut sockets = Sockets::bind(2).unwrap();
        let replicas = replicas(&sockets);
        let (other, far) = UnixStream::pair().unwrap();
        replicas[1].send(b"a").unwrap();
        replicas[1].send(b"").unwrap();
        assert!(!sockets.wait(other.as_fd(), LONG).unwrap());
        assert!(!sockets.is_readable(0) && sockets.is_readable(1));
        // This datagram arrives after `wait` has returned, so `receive` does not see it until the next `wait`.
        replicas[0].send(b"late").unwrap();
        assert!(sockets.receive(0).is_none());
        let (bytes, from) = sockets.receive(1).unwrap();
        assert_eq!((bytes, from), (&b"a"[..], replicas[1].local_addr().unwrap()));
        assert!(sockets.receive(1).is_none());
        far.shutdown(Shutdown::Both).unwrap();
        assert!(sockets.wait(other.as_fd(), LONG).unwrap());
        assert_eq!(sockets.receive(0).unwrap().0, b"late");
        assert_eq!(sockets.receive(1).unwrap().0, b"", "an empty one is one");
        sockets.wait(other.as_fd(), Duration::ZERO).unwrap();
        assert!(!sockets.any_readable());
    }

    #[test]
    fn a_replica_that_starts_again_is_heard_on_the_same_port_and_what_it_had_sent_is_lost() {
        let mut sockets = Sockets::bind(1).unwrap();
        let before = &replicas(&sockets)[0];
        let (other, _far) = UnixStream::pair().unwrap();
        sockets.set_address(0, before.local_addr().unwrap());
        assert!(sockets.is_reachable(0));
        before.send(b"read too late").unwrap();
        sockets.disconnect(0);
        before.send(b"sent too late").unwrap();
        sockets.wait(other.as_fd(), Duration::ZERO).unwrap();
        assert!(!sockets.any_readable() && !sockets.is_reachable(0));
        sockets.reopen(0);
        let after = &replicas(&sockets)[0];
        after.send(b"hello").unwrap();
        sockets.wait(other.as_fd(), LONG).unwrap();
        assert_eq!(sockets.receive(0).unwrap().0, b"hello");
        assert!(!sockets.is_reachable(0), "it is not greeted yet");
        sockets.set_address(0, after.local_addr().unwrap());
        sockets.send(0, b"welcome");
        let mut buffer = [0; 20];
        assert_eq!(after.recv(&mut buffer).unwrap(), 7);
    }

    #[test]
    fn nothing_is_had_of_a_closed_line_and_nothing_is_sent_on_it() {
        let mut sockets = Sockets::bind(2).unwrap();
        let replicas = replicas(&sockets);
        let (other, _far) = UnixStream::pair().unwrap();
        sockets.send(0, b"before its hello");
        sockets.set_address(0, replicas[0].local_addr().unwrap());
        sockets.send(0, b"hello");
        let mut buffer = [0; 20];
        assert_eq!(replicas[0].recv(&mut buffer).unwrap(), 5);
        replicas[0].send(b"a").unwrap();
        replicas[1].send(b"b").unwrap();
        sockets.wait(other.as_fd(), LONG).unwrap();
        sockets.close(0);
        assert!(sockets.receive(0).is_none());
        sockets.wait(other.as_fd(), LONG).unwrap();
        assert!(!sockets.is_readable(0));
        assert_eq!(sockets.receive(1).unwrap().0, b"b");
        sockets.send(0, b"nobody hears it");
        // With UDP, the first `send` to a closed port succeeds, and only the next one returns the error. Also, a child that
        // another test is starting keeps the port open between `fork` and `exec`.
        let refused = (0..1_000).any(|_| {
            std::thread::sleep(Duration::from_millis(10));
            replicas[0].send(b"c").is_err()
        });
        assert!(refused, "nobody is there");
    }
}
