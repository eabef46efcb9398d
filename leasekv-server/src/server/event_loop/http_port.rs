//! The HTTP port (`--http`) of a running server.
//!
//! A balancer must tell a frozen member, whose clients it should disconnect, from one that runs a long command, whose
//! clients should wait. The event loop answers neither. So a thread serves this port, and answers `/live` itself: with
//! 200 while the event loop is idle or busy, and with 503 once it [hangs](Pulse::hangs). If the process is frozen, so is
//! the thread, and the probe times out.
//!
//! The other pages need the server's state. The thread leaves those requests in the [`Mailbox`], and the event loop
//! replaces them with their responses in its next turn.
//!
//! Beyond [`MAX_CONNECTIONS`], a new connection evicts the one whose *grace period* ended first. If none has ended, the new
//! connection stays in the listen backlog. So neither idle connections nor requests that wait for a long command keep a
//! probe out.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind, Read};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use log::warn;
use mio::{Interest, Token};

use super::tokens::{FIRST_CONNECTION, HTTP, WAKER};
use crate::server::process::keep_alive::{Pulse, lock};
use crate::server::process::links::Links;
use crate::server::process::stream::{Output, Stream};
use crate::server::process::system::{self, Events, Poll, TcpListener, Waker, bind, listen};
use crate::server::session::{Shared, http};

const MAX_CONNECTIONS: usize = 16;
/// The grace period of a connection that has sent nothing, counted from when it was accepted.
const SILENT_GRACE: Duration = Duration::from_millis(20);
/// The grace period of a connection that has sent something.
const REQUEST_GRACE: Duration = Duration::from_millis(200);
/// The pause before accepting is tried again.
const RETRY_INTERVAL: Duration = Duration::from_millis(10);
/// A connection is closed once it has sent more than this.
const MAX_INPUT_BYTES: usize = 1 << 20;

/// The port before its thread has started. Connections wait in the listen backlog.
#[derive(Debug)]
pub(super) struct HttpListener {
    pub(super) listener: TcpListener,
    poll: Poll,
}

/// The event loop's handle of the thread. The port is closed when this is dropped.
#[derive(Debug)]
pub(super) struct HttpPort {
    mailbox: Arc<Mutex<Mailbox>>,
    waker: Waker,
    thread: Option<JoinHandle<()>>,
}

/// What the thread and the event loop pass to each other. There is at most one entry for each open connection.
#[derive(Debug, Default)]
struct Mailbox {
    requests: BTreeMap<Token, Vec<u8>>,
    responses: BTreeMap<Token, Vec<u8>>,
    is_closed: bool,
}

impl HttpListener {
    pub(super) fn bind(address: SocketAddr) -> io::Result<HttpListener> {
        let poll = Poll::new()?;
        Ok(HttpListener { listener: listen(bind(address)?, &poll, HTTP)?, poll })
    }

    /// Starts the thread. It wakes the event loop with `event_loop` when it has a request for it.
    pub(super) fn serve(self, pulse: Pulse, event_loop: Arc<Waker>) -> io::Result<HttpPort> {
        let (waker, mailbox) = (Waker::new(self.poll.registry(), WAKER)?, Arc::default());
        let server = HttpServer {
            port: self,
            pulse,
            event_loop,
            mailbox: Arc::clone(&mailbox),
            connections: BTreeMap::new(),
            next_token: FIRST_CONNECTION,
        };
        let thread = thread::Builder::new().name("http".to_owned()).spawn(move || server.run())?;
        Ok(HttpPort { mailbox, waker, thread: Some(thread) })
    }
}

impl HttpPort {
    /// Answers the requests that wait for the event loop.
    pub(super) fn answer(&self, shared: &Shared, links: &Mutex<Links>) {
        let mut mailbox = lock(&self.mailbox);
        while let Some((token, request)) = mailbox.requests.pop_first() {
            http::answer(&request, shared, &lock(links), mailbox.responses.entry(token).or_default());
            wake(&self.waker);
        }
    }
}

impl Drop for HttpPort {
    fn drop(&mut self) {
        // After a panic, the lock may be poisoned.
        if !thread::panicking() {
            lock(&self.mailbox).is_closed = true;
            if self.waker.wake().is_ok() {
                self.thread.take().map(JoinHandle::join);
            }
        }
    }
}

fn wake(waker: &Waker) {
    if let Err(error) = waker.wake() {
        warn!("cannot pass on an HTTP request or response: {error}");
    }
}

/// The thread's state.
struct HttpServer {
    port: HttpListener,
    pulse: Pulse,
    event_loop: Arc<Waker>,
    mailbox: Arc<Mutex<Mailbox>>,
    connections: BTreeMap<Token, HttpConnection>,
    next_token: usize,
}

struct HttpConnection {
    stream: Stream,
    since: Instant,
    stage: Stage,
    /// The number of bytes that have arrived.
    received: usize,
    is_half_closed: bool,
}

enum Stage {
    Receiving(Vec<u8>),
    /// The request is with the event loop.
    Waiting,
    Sending(Output),
    /// The client is expected to close. If the server closed first, unread input would cause a reset, which can destroy
    /// the response.
    Sent,
}

impl HttpServer {
    fn run(mut self) {
        let (mut events, mut pause) = (Events::with_capacity(MAX_CONNECTIONS), Some(Duration::ZERO));
        while !lock(&self.mailbox).is_closed {
            if let Err(error) = self.port.poll.poll(&mut events, pause)
                && error.kind() != ErrorKind::Interrupted
            {
                warn!("cannot wait for HTTP requests: {error}");
                thread::sleep(REQUEST_GRACE);
            }
            // There are few connections, so all are served after any event. That also reads what has arrived before
            // `accept` looks for a silent connection.
            for token in Vec::from_iter(self.connections.keys().copied()) {
                self.serve(token);
            }
            pause = self.accept();
        }
    }

    /// Accepts the waiting connections. Returns the time after which to try again, if some may be left.
    fn accept(&mut self) -> Option<Duration> {
        loop {
            let evicted = match self.connections.len() < MAX_CONNECTIONS {
                true => None,
                false => match self.connections.iter().map(|(token, it)| (it.grace_end(), *token)).min() {
                    Some((end, token)) if end <= system::now() => Some(token),
                    _ => return Some(RETRY_INTERVAL),
                },
            };
            let mut socket = match self.port.listener.accept() {
                Ok((socket, _)) => socket,
                Err(error) if error.kind() == ErrorKind::WouldBlock => return None,
                // The process may be out of file descriptors. The other ports log that.
                Err(_) => return Some(RETRY_INTERVAL),
            };
            evicted.into_iter().for_each(|token| self.close(token));
            let token = Token(self.next_token);
            self.next_token += 1;
            if self.port.poll.registry().register(&mut socket, token, Interest::READABLE | Interest::WRITABLE).is_ok() {
                let (stream, since, stage) = (Stream::Plain(socket), system::now(), Stage::Receiving(Vec::new()));
                self.connections
                    .insert(token, HttpConnection { stream, since, stage, received: 0, is_half_closed: false });
                self.serve(token);
            }
        }
    }

    fn close(&mut self, token: Token) {
        self.connections.remove(&token);
        let mut mailbox = lock(&self.mailbox);
        mailbox.requests.remove(&token);
        mailbox.responses.remove(&token);
    }

    fn serve(&mut self, token: Token) {
        if !self.advance(token).unwrap_or(false) {
            self.close(token);
        }
    }

    /// Takes a connection through as many stages as possible. Returns whether it stays open.
    fn advance(&mut self, token: Token) -> io::Result<bool> {
        let connection = self.connections.get_mut(&token).expect("it is open");
        connection.read()?;
        let mut response = None;
        match &mut connection.stage {
            Stage::Receiving(request) => {
                let (mut own, mut needs_event_loop) = (Vec::new(), false);
                let page = |path: &str| {
                    needs_event_loop = path != "/live";
                    (!needs_event_loop).then(|| http::liveness(self.pulse.hangs()))
                };
                let is_complete = http::respond(request, page, &mut own);
                if needs_event_loop {
                    lock(&self.mailbox).requests.insert(token, std::mem::take(request));
                    wake(&self.event_loop);
                    connection.stage = Stage::Waiting;
                } else if is_complete {
                    response = Some(own);
                }
            }
            Stage::Waiting => response = lock(&self.mailbox).responses.remove(&token),
            Stage::Sending(_) | Stage::Sent => {}
        }
        if let Some(response) = response {
            let mut output = Output::with_idle_capacity(0);
            output.append(response.into());
            connection.stage = Stage::Sending(output);
        }
        if let Stage::Sending(output) = &mut connection.stage
            && output.send(&mut connection.stream)?
        {
            connection.stream.end_output();
            connection.stage = Stage::Sent;
        }
        // A client may close its sending direction after its request, and still read the response.
        Ok(!connection.is_half_closed || matches!(connection.stage, Stage::Waiting | Stage::Sending(_)))
    }
}

impl HttpConnection {
    fn grace_end(&self) -> Instant {
        self.since + if self.received == 0 { SILENT_GRACE } else { REQUEST_GRACE }
    }

    /// Reads all that has arrived. Only as much as may be part of the request's head is kept.
    fn read(&mut self) -> io::Result<()> {
        let mut buffer = [0; 4_096];
        while !self.is_half_closed {
            let count = match self.stream.read(&mut buffer) {
                Ok(count) if self.received + count > MAX_INPUT_BYTES => return Err(ErrorKind::InvalidData.into()),
                Ok(count) => count,
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                Err(error) if error.kind() == ErrorKind::Interrupted => continue,
                Err(error) => return Err(error),
            };
            (self.received, self.is_half_closed) = (self.received + count, count == 0);
            if let Stage::Receiving(request) = &mut self.stage
                && request.len() <= http::MAX_HEAD_BYTES
            {
                request.extend_from_slice(&buffer[..count]);
            }
        }
        Ok(())
    }
}
