//! Short names for `postcard`, which encodes the members' messages and the rows of snapshots.

use std::convert::Infallible;

use serde::Serialize;

pub type DecodeError = postcard::DeserializerError<postcard::UnexpectedEnd, Infallible>;
pub type Decoded<T> = Result<T, DecodeError>;

pub fn append(what: &impl Serialize, to: &mut Vec<u8>) {
    postcard::to_extend(what, to).expect("writing to memory cannot fail");
}
