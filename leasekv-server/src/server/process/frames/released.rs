//! Deprecated functions. They are kept so that code written for earlier releases still compiles.

use super::{Frame, next_with_supplement, read_response_with_time, write_status_with};
use crate::member::peers::handshake::{DiskState, HandshakeResponse, StatusUpdate};

#[deprecated = "it always reports a working disk"]
pub fn write_status(update: &StatusUpdate, to: &mut Vec<u8>) {
    write_status_with(update, DiskState::Works, to);
}

#[deprecated = "it drops the peer's time"]
pub fn read_response(frame: &[u8]) -> Result<Option<HandshakeResponse>, String> {
    read_response_with_time(frame).map(|(answer, _)| answer)
}

#[deprecated = "it drops the state of the peer's disk"]
pub fn next_frame(bytes: &[u8], at: &mut usize) -> Result<Option<Frame>, String> {
    Ok(next_with_supplement(bytes, at, false)?.map(|(frame, _)| frame))
}
