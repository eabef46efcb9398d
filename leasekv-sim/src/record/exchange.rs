//! What replicas that speak JSON sent each other, and what became of each request. `verdict::causes` reads it to
//! explain a failure. The texts are only copied during the run, so that the bench does not fall behind.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use super::journal::Fate;
use crate::protocol::message::{ClientRequest, Op};
use leasekv::id::Id;

/// The largest size of an exchange, in bytes. A larger one is dropped, because a part proves nothing about the rest.
const MAX_BYTES: usize = 64 << 20;

/// When something happened, and at which replica.
pub(crate) type Moment = (Duration, Id);

/// The messages and requests of a run.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Exchange {
    /// The messages between replicas, in the order of time.
    pub datagrams: Vec<Datagram>,
    /// The requests, by number.
    pub requests: Vec<Request>,
    /// The MID of each request's `ok`, by the request's number.
    pub(crate) ok_mids: HashMap<u32, String>,
    bytes: usize,
}

/// A message from one replica to another.
#[derive(Clone, Debug, PartialEq)]
pub struct Datagram {
    pub time: Duration,
    pub from: Id,
    pub to: Id,
    /// `UnderWay` if the network passed it on.
    pub fate: Fate,
    pub text: Arc<str>,
}

/// A client's request, with all its retries.
#[derive(Clone, Debug, PartialEq)]
pub struct Request {
    pub number: u32,
    /// When the client first sent it.
    pub time: Duration,
    pub op: Op,
    pub key: Arc<str>,
    pub value: Option<Arc<str>>,
    /// The last time that a replica got it from the client.
    pub received: Option<Moment>,
    /// Whether that replica has answered with `redirect` or `fail`.
    pub is_refused: bool,
    pub ok: Option<Moment>,
    /// For a get, the `leader` and the `value` of its `ok`.
    pub result: Option<(Id, String)>,
    pub first_fail: Option<Moment>,
    pub fails: u64,
}

impl Exchange {
    /// Adds a message. Returns `false` if the exchange has become too large.
    pub(crate) fn add_datagram(&mut self, time: Duration, (from, to): (Id, Id), fate: Fate, bytes: &[u8]) -> bool {
        let text = match self.datagrams.last() {
            Some(last) if last.text.as_bytes() == bytes => Arc::clone(&last.text),
            _ => Arc::from(String::from_utf8_lossy(bytes)),
        };
        self.bytes += size_of::<Datagram>() + bytes.len();
        self.datagrams.push(Datagram { time, from, to, fate, text });
        self.bytes <= MAX_BYTES
    }

    /// Adds a request, unless it is a retry.
    pub(crate) fn add_request(&mut self, time: Duration, number: u32, request: &ClientRequest) {
        if number as usize == self.requests.len() {
            self.requests.push(Request {
                number,
                time,
                op: request.op,
                key: Arc::clone(&request.key),
                value: request.value.clone(),
                received: None,
                is_refused: false,
                ok: None,
                result: None,
                first_fail: None,
                fails: 0,
            });
        }
    }
}
