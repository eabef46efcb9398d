//! Stand-ins for the types of mio and for signals, on the simulated [network](super::network).

use std::io::{self, ErrorKind, Read, Write};
use std::net::{Shutdown, SocketAddr};
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use mio::{Interest, Token};

use super::network::{SocketId, address};
use super::{with, with_network};
use crate::server::process::signals::Requested;

fn host() -> usize {
    with(|system| system.host.index)
}

#[derive(Debug)]
pub(crate) struct TcpStream(SocketId);

impl TcpStream {
    pub(crate) fn connect(to: SocketAddr) -> io::Result<TcpStream> {
        let from = host();
        Ok(TcpStream(with_network(|network| network.connect(from, to))))
    }

    /// The ends of a new connection with small buffers, for a test without a simulation.
    pub(crate) fn pair() -> (TcpStream, TcpStream) {
        let listener = bind(address(0, 1)).and_then(|it| listen(it, &Poll, Token(0))).expect("it is unused");
        with_network(|network| network.buffer_bytes = 4 << 10);
        let opened = TcpStream::connect(listener.address).expect("it cannot fail");
        with_network(|network| (0..2).for_each(|_| network.deliver()));
        (opened, listener.accept().expect("it has arrived").0)
    }

    pub(crate) fn set_nodelay(&self, _: bool) -> io::Result<()> {
        Ok(())
    }

    pub(crate) fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(with_network(|network| network.socket(self.0).address))
    }

    pub(crate) fn peer_addr(&self) -> io::Result<SocketAddr> {
        with_network(|network| match network.is_connected(self.0) {
            true => Ok(network.socket(self.0.other_end()).address),
            false => Err(ErrorKind::NotConnected.into()),
        })
    }

    pub(crate) fn peek(&self, to: &mut [u8]) -> io::Result<usize> {
        with_network(|network| network.read(self.0, to, true))
    }

    pub(crate) fn shutdown(&self, how: Shutdown) -> io::Result<()> {
        assert_eq!(how, Shutdown::Write);
        with_network(|network| network.end_output(self.0));
        Ok(())
    }

    /// Whether all that the other end has sent has been read.
    pub(in crate::simulation) fn has_got_all(&self) -> bool {
        self.peek(&mut [0]).is_err() && with_network(|network| network.undelivered_bytes(self.0.other_end())) == 0
    }

    /// Sets the size of the buffer for input; with `None`, to the usual one.
    pub(in crate::simulation) fn set_receive_buffer(&self, bytes: Option<usize>) {
        with_network(|network| network.set_receive_buffer(self.0, bytes));
    }
}

impl Read for TcpStream {
    fn read(&mut self, to: &mut [u8]) -> io::Result<usize> {
        with_network(|network| network.read(self.0, to, false))
    }
}

impl Write for TcpStream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        with_network(|network| network.write(self.0, bytes))
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Drop for TcpStream {
    fn drop(&mut self) {
        with_network(|network| network.close(self.0));
    }
}

/// Delivers all that is on its way, for a test without a simulation.
pub(crate) fn deliver_all() {
    with_network(|network| {
        while network.next_arrival() < Duration::MAX {
            network.now = network.now.max(network.next_arrival());
            network.deliver();
        }
    });
}

pub(crate) fn limit_unsent_bytes(_: &TcpStream, _: u32) {}

/// As on a system that does not tell.
pub(crate) fn unread_bytes(_: &TcpStream) -> usize {
    0
}

pub(crate) fn keep_alive(_: &TcpStream) -> io::Result<()> {
    Ok(())
}

pub(crate) fn reset_on_close(socket: &TcpStream) -> io::Result<()> {
    with_network(|network| network.socket(socket.0).resets_on_close = true);
    Ok(())
}

/// As on a system that does not tell.
pub(crate) fn time_since_input(_: &TcpStream) -> std::time::Duration {
    std::time::Duration::ZERO
}

/// As on a system that does not tell.
pub(crate) fn times_since_data_and_packet(_: &TcpStream) -> [Duration; 2] {
    [Duration::ZERO; 2]
}

pub(crate) fn undelivered_bytes(socket: &TcpStream) -> usize {
    with_network(|network| network.undelivered_bytes(socket.0))
}

/// Nothing is delivered while the caller blocks.
pub(crate) fn wait_until_writable(_: &TcpStream, timeout: Duration) -> io::Result<()> {
    std::thread::sleep(timeout);
    Ok(())
}

/// Only dumps need this, which are left to the tests with processes.
pub(crate) fn duplicate_socket(_: &TcpStream) -> io::Result<OwnedFd> {
    Err(ErrorKind::Unsupported.into())
}

/// Only `--join` needs this, which is left to the tests with processes.
pub(crate) fn duplicate_listener(_: &TcpListener) -> io::Result<TcpListener> {
    Err(ErrorKind::Unsupported.into())
}

#[derive(Debug)]
pub(crate) struct TcpListener {
    address: SocketAddr,
    is_listening: bool,
}

pub(crate) fn bind(address: SocketAddr) -> io::Result<TcpListener> {
    Ok(TcpListener { address, is_listening: false })
}

pub(crate) fn listen(mut listener: TcpListener, _: &Poll, token: Token) -> io::Result<TcpListener> {
    with_network(|network| network.listen(listener.address, token));
    listener.is_listening = true;
    Ok(listener)
}

impl TcpListener {
    pub(crate) fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.address)
    }

    pub(crate) fn accept(&self) -> io::Result<(TcpStream, SocketAddr)> {
        with_network(|network| {
            let id = network.accept(self.address).ok_or(ErrorKind::WouldBlock)?;
            Ok((TcpStream(id), network.socket(id.other_end()).address))
        })
    }
}

impl Drop for TcpListener {
    fn drop(&mut self) {
        if self.is_listening {
            with_network(|network| network.stop_listening(self.address));
        }
    }
}

#[derive(Debug)]
pub(crate) struct Event {
    token: Token,
    is_read_closed: bool,
}

impl Event {
    pub(crate) fn token(&self) -> Token {
        self.token
    }

    pub(crate) fn is_read_closed(&self) -> bool {
        self.is_read_closed
    }
}

#[derive(Debug)]
pub(crate) struct Events(Vec<Event>);

impl Events {
    pub(crate) fn with_capacity(_: usize) -> Events {
        Events(Vec::new())
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Event> {
        self.0.iter()
    }
}

/// The events of the machine that the simulation has entered.
#[derive(Debug)]
pub(crate) struct Poll;

impl Poll {
    pub(crate) fn new() -> io::Result<Poll> {
        let host = host();
        with_network(|network| network.take_events(host, |_, _| {}));
        Ok(Poll)
    }

    pub(crate) fn registry(&self) -> &Registry {
        &Registry
    }

    /// Returns at once: the simulation has done the waiting.
    pub(crate) fn poll(&mut self, events: &mut Events, _: Option<Duration>) -> io::Result<()> {
        let host = host();
        events.0.clear();
        with_network(|it| it.take_events(host, |token, is_read_closed| events.0.push(Event { token, is_read_closed })));
        Ok(())
    }
}

#[derive(Debug)]
pub(crate) struct Registry;

impl Registry {
    pub(crate) fn try_clone(&self) -> io::Result<Registry> {
        Ok(Registry)
    }

    pub(crate) fn register(&self, socket: &mut TcpStream, token: Token, _: Interest) -> io::Result<()> {
        let is_ready =
            socket.peer_addr().is_ok() || !socket.peek(&mut [0]).is_err_and(|it| it.kind() == ErrorKind::WouldBlock);
        with_network(|network| {
            network.socket(socket.0).token = Some(token);
            if is_ready {
                network.notify(socket.0);
            }
        });
        Ok(())
    }

    pub(crate) fn deregister(&self, socket: &mut TcpStream) -> io::Result<()> {
        with_network(|network| network.socket(socket.0).token = None);
        Ok(())
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Waker {
    host: usize,
    token: Token,
}

impl Waker {
    pub(crate) fn new(_: &Registry, token: Token) -> io::Result<Waker> {
        Ok(Waker { host: host(), token })
    }

    pub(crate) fn wake(&self) -> io::Result<()> {
        with_network(|network| network.wake(self.host, self.token));
        Ok(())
    }
}

/// The signals of a process. A clone can send them.
#[derive(Clone, Debug)]
pub(crate) struct Signals {
    waker: Waker,
    shutdown: Arc<AtomicBool>,
}

impl Signals {
    pub(crate) fn listen(registry: &Registry, token: Token) -> io::Result<Signals> {
        Ok(Signals { waker: Waker::new(registry, token)?, shutdown: Arc::default() })
    }

    pub(crate) fn take(&mut self) -> Requested {
        Requested { shutdown: self.shutdown.load(Ordering::Relaxed), reload: false }
    }

    /// Sends SIGTERM.
    pub(in crate::simulation) fn terminate(&self) {
        self.shutdown.store(true, Ordering::Relaxed);
        self.waker.wake().expect("it cannot fail");
    }
}
