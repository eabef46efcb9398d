//! The event loop: it waits for datagrams, passes them to the replica, and carries out the replica's outputs.

use std::io::{self, ErrorKind};
use std::time::{Duration, Instant};

use log::{info, warn};
use mio::{Events, Poll, Registry};

use super::arguments::Arguments;
use super::decode::{Incoming, decode};
use super::encode::{encode_answer, encode_hello, encode_peer_message};
use super::mailbox::{Mailbox, WhenFull};
use super::state_reporter::StateReporter;
use super::storage::StorageBackend;
use crate::consensus::Time;
use crate::id::Id;
use crate::replica::{Input, Options, Output, Replica, Restored};

/// The maximum number of datagrams read per iteration of the event loop. The limit keeps a flood from starving timers.
///
/// A Linux socket buffer holds fewer datagrams than this. So a replica that was paused reads all waiting messages in
/// one iteration, before it answers a client.
const MAX_RECEIVED_AT_ONCE: usize = 512;

/// Runs a replica until the network simulator, which relays its messages, exits. The callback `open` returns the
/// replica's storage and any state saved there.
///
/// # Errors
///
/// If the storage cannot be opened or fails, if the stored state does not fit this cluster, if the socket cannot
/// be opened or polled, or if there never was a simulator.
pub fn serve<M: StorageBackend>(
    arguments: &Arguments,
    options: Options,
    open: impl FnOnce(&Registry) -> io::Result<(M, Option<Restored>)>,
) -> io::Result<()> {
    let mut poll = Poll::new()?;
    let (mut storage, restored) = open(poll.registry())?;
    let mut events = Events::with_capacity(4);
    let port = arguments.port;
    let mut mailbox = Mailbox::open(port, poll.registry())
        .map_err(|error| io::Error::new(error.kind(), format!("port {port}: {error}")))?;
    let started = Instant::now();
    let clock = || Time::from_epoch(started.elapsed());
    let (id, peers, now) = (arguments.id, &arguments.peers, clock());
    let mut replica = match restored {
        Some(restored) => {
            Replica::restore(id, peers, options, restored, rand::random(), now).map_err(io::Error::other)?
        }
        None => Replica::new(id, peers, options, rand::random(), now),
    };
    let mut datagram = Vec::with_capacity(1024);
    let mut reporter = StateReporter::if_enabled();
    encode_hello(&mut datagram, arguments.id);
    mailbox.send(&datagram, WhenFull::Queue, poll.registry());
    let mut lacks_simulator = mailbox.was_refused();
    info!("replica {} with peers {}", arguments.id, peers.iter().map(Id::to_string).collect::<Vec<_>>().join(", "));
    loop {
        for _ in 0..MAX_RECEIVED_AT_ONCE {
            let Some(bytes) = mailbox.receive() else {
                break;
            };
            lacks_simulator = false;
            if let Some(input) = decode_input(bytes, arguments) {
                // Read the clock after each datagram arrives. The process can be paused at any time, and a timestamp
                // from before the pause could make an expired lease look valid.
                replica.receive(clock(), input);
            }
        }
        if let Some(number) = storage.newly_durable_write()? {
            replica.receive(clock(), Input::Durable(number));
        }
        replica.advance(clock());
        for output in replica.outputs() {
            let when_full = match &output {
                Output::Send { to, peer_message } => {
                    encode_peer_message(&mut datagram, arguments.id, *to, peer_message);
                    WhenFull::Discard
                }
                Output::Answer(answer) => {
                    encode_answer(&mut datagram, arguments.id, answer);
                    WhenFull::Queue
                }
            };
            mailbox.send(&datagram, when_full, poll.registry());
        }
        // Write to disk only after sending the messages, so that the peers need not wait for this write. That is safe,
        // because the replica holds back any message that depends on the write.
        storage.store(&mut replica);
        // Print the replica's state to stderr. This comes last, so that it delays nothing else.
        if let Some(reporter) = &mut reporter {
            reporter.report(&replica.view());
        }
        if mailbox.is_simulator_gone() {
            if lacks_simulator {
                return Err(io::Error::other(format!("no simulator listens on UDP port {port}; ./run starts one")));
            }
            info!("port {port} is closed: exiting");
            return Ok(());
        }
        if !mailbox.may_have_more() || mailbox.has_unsent() {
            let wait = match mailbox.may_have_more() {
                true => Duration::ZERO,
                false => replica.deadline().since(clock()),
            };
            match poll.poll(&mut events, Some(wait)) {
                Err(error) if error.kind() != ErrorKind::Interrupted => return Err(error),
                _ => {}
            }
            mailbox.note_events(&events);
        }
        mailbox.send_unsent(poll.registry());
    }
}

/// The input that a datagram contains; `None` if it cannot be decoded or is not addressed to this replica.
fn decode_input(bytes: &[u8], arguments: &Arguments) -> Option<Input> {
    let incoming = match decode(bytes) {
        Ok(incoming) => incoming,
        Err(error) => {
            warn!("ignoring a datagram of {} bytes: {error}", bytes.len());
            return None;
        }
    };
    let (to, input) = match incoming {
        Incoming::Request { to, request } => {
            let client = request.client;
            if client.is_unknown() || client == arguments.id || arguments.peers.contains(&client) {
                warn!("ignoring a request from {client}, which is not a client");
                return None;
            }
            (to, Input::Request(request))
        }
        Incoming::Peer { from, to, peer_message } => (to, Input::Peer { from, peer_message }),
    };
    if to != arguments.id && to != Id::BROADCAST {
        warn!("ignoring a datagram for {to}");
        return None;
    }
    Some(input)
}
