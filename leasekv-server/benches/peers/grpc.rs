//! A minimal gRPC client for etcd's puts and gets. It sends one request at a time over HTTP/2.
//!
//! The client sends without checking HTTP/2's flow-control windows. A single request always fits: each window is at
//! least 64 KiB, and etcd extends it after every request.

use crate::codec::{Answer, Codec, VALUE};

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const GOAWAY: u8 = 7;
const WINDOW_UPDATE: u8 = 8;

/// The flag of the last [`DATA`] or [`HEADERS`] frame of a request or a response.
const END_STREAM: u8 = 1;
/// Marks a [`HEADERS`] frame as complete: no CONTINUATION frame follows.
const END_HEADERS: u8 = 4;
/// The flag of a [`SETTINGS`] or [`PING`] frame that only acknowledges a received one.
const ACK: u8 = 1;

const FRAME_HEADER_BYTES: usize = 9;
/// The client extends its flow-control window each time it has received this many bytes. The window is 64 KiB.
const WINDOW_UPDATE_BYTES: u32 = 32 << 10;

#[derive(Default)]
pub(crate) struct Grpc {
    /// The number of requests on this connection so far.
    requests: u32,
    /// The number of body bytes received so far for the current response.
    message_bytes: usize,
    /// The number of bytes received since the flow-control window was last extended.
    unacked_bytes: u32,
}

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8], to: &mut Vec<u8>) {
    to.extend_from_slice(&(payload.len() as u32).to_be_bytes()[1..]);
    to.extend_from_slice(&[kind, flags]);
    to.extend_from_slice(&stream.to_be_bytes());
    to.extend_from_slice(payload);
}

/// Appends a protobuf field of type `bytes`.
fn field(number: u8, bytes: &[u8], to: &mut Vec<u8>) {
    to.push(number << 3 | 2);
    let mut length = bytes.len();
    while length > 0x7F {
        to.push(length as u8 | 0x80);
        length >>= 7;
    }
    to.push(length as u8);
    to.extend_from_slice(bytes);
}

/// Encodes the headers of a call in HPACK. The first call adds four of them to the connection's header table, as
/// numbers 62 to 65. Later calls send only these numbers, so all calls on a connection must have the same `path`.
fn headers(path: &str, is_first: bool) -> Vec<u8> {
    const POST: u8 = 0x83;
    const HTTP: u8 = 0x86;
    if !is_first {
        return vec![POST, HTTP, 0x80 | 65, 0x80 | 64, 0x80 | 63, 0x80 | 62];
    }
    let mut block = vec![POST, HTTP];
    let mut text = |before: &[u8], text: &str| {
        block.extend_from_slice(before);
        block.push(text.len() as u8);
        block.extend_from_slice(text.as_bytes());
    };
    // The names `:path`, `:authority` and `content-type` have the numbers 4, 1 and 31 in HPACK's static table.
    text(&[0x40 | 4], path);
    text(&[0x40 | 1], "etcd");
    text(&[0x40 | 31], "application/grpc");
    text(&[0x40, 2, b't', b'e'], "trailers");
    block
}

impl Grpc {
    fn call(&mut self, path: &str, message: &[u8], to: &mut Vec<u8>) {
        let stream = 2 * self.requests + 1;
        let headers = headers(path, self.requests == 0);
        self.requests += 1;
        frame(HEADERS, END_HEADERS, stream, &headers, to);
        // A gRPC message has a prefix: a compression flag (0 for none), then the message's length.
        let mut data = vec![0];
        data.extend_from_slice(&(message.len() as u32).to_be_bytes());
        data.extend_from_slice(message);
        frame(DATA, END_STREAM, stream, &data, to);
    }
}

impl Codec for Grpc {
    fn open(&mut self, to: &mut Vec<u8>) {
        to.extend_from_slice(PREFACE);
        frame(SETTINGS, 0, 0, &[], to);
    }

    fn put(&mut self, key: &[u8], to: &mut Vec<u8>) {
        let mut message = Vec::with_capacity(300);
        field(1, key, &mut message);
        field(2, &VALUE, &mut message);
        self.call("/etcdserverpb.KV/Put", &message, to);
    }

    fn get(&mut self, key: &[u8], to: &mut Vec<u8>) {
        let mut message = Vec::with_capacity(20);
        field(1, key, &mut message);
        self.call("/etcdserverpb.KV/Range", &message, to);
    }

    fn parse_answer(&mut self, input: &[u8], output: &mut Vec<u8>) -> (usize, Option<Answer>) {
        let mut at = 0;
        while let Some((header, rest)) = input[at..].split_first_chunk::<FRAME_HEADER_BYTES>() {
            let length = u32::from_be_bytes([0, header[0], header[1], header[2]]);
            let Some(payload) = rest.get(..length as usize) else {
                break;
            };
            at += FRAME_HEADER_BYTES + payload.len();
            let flags = header[4];
            match header[3] {
                DATA => {
                    self.message_bytes += payload.len();
                    self.unacked_bytes += length;
                    if self.unacked_bytes > WINDOW_UPDATE_BYTES {
                        let increment = std::mem::take(&mut self.unacked_bytes);
                        frame(WINDOW_UPDATE, 0, 0, &increment.to_be_bytes(), output);
                    }
                }
                // A gRPC response ends with trailing headers. A response without a body means that the call failed.
                HEADERS if flags & END_STREAM != 0 => {
                    let answer = match std::mem::take(&mut self.message_bytes) {
                        0 => Answer::Refused("etcd has refused it".to_owned()),
                        bytes => Answer::Done(bytes),
                    };
                    return (at, Some(answer));
                }
                RST_STREAM | GOAWAY => {
                    let answer = Answer::Refused("etcd has given it up".to_owned());
                    return (at, Some(answer));
                }
                SETTINGS if flags & ACK == 0 => frame(SETTINGS, ACK, 0, &[], output),
                PING if flags & ACK == 0 => frame(PING, ACK, 0, payload, output),
                _ => {}
            }
        }
        (at, None)
    }
}
