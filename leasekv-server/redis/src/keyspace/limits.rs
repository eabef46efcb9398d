//! The limits for keys, values and replies, and their errors.

use super::storage::items::Items;
use crate::errors::Error;
use crate::reply::Reply;
use crate::request_limits::{LONG_ALLOCATION_BYTES, Limit, MAX_REPLY_BYTES};

/// The maximum size in bytes of a key, a string value, a collection element or a stream entry.
pub const MAX_VALUE_BYTES: usize = 16 * 1024 * 1024;
/// The maximum length in bytes of an idempotency token, which the command `ONCE` uses to run a write at most once.
pub(crate) const MAX_TOKEN_BYTES: usize = 128;

/// What changing one element of a shared collection copies, at most: its block, and the branches above it.
pub(super) const BLOCK_BYTES: usize = 4 << 10;

pub(super) const TOO_LONG: Error = Error::constant("ERR string exceeds maximum allowed size (proto-max-bulk-len)");

/// The result of a command. On failure, any partly written reply is discarded, and the client gets only the error.
pub(super) type CommandResult = Result<(), Error>;

/// Returns an error if the reply that began at `start` is too long.
pub(super) fn check_reply(start: usize, reply: &Reply) -> CommandResult {
    check_length(reply.position() - start, reply)
}

/// Returns an error if a reply of this length is too long.
pub(super) fn check_length(bytes: usize, reply: &Reply) -> CommandResult {
    if let Some(guard) = &reply.guard {
        guard.check_reply(bytes)?;
        // The request must be undone, because its reply may have elements that it has taken.
        guard.check(Limit::ReplyLength, bytes > MAX_REPLY_BYTES)?;
    }
    match bytes > MAX_REPLY_BYTES {
        true => Err(Error::new(format!("ERR the reply would have more than {MAX_REPLY_BYTES} bytes"))),
        false => Ok(()),
    }
}

/// Calls `write` for each value. Returns an error as soon as the total output exceeds the limit for replies.
pub(super) fn write_each<T>(
    all: impl IntoIterator<Item = T>,
    reply: &mut Reply,
    mut write: impl FnMut(T, &mut Reply),
) -> CommandResult {
    let start = reply.approx_bytes();
    all.into_iter().try_for_each(|value| {
        write(value, reply);
        check_length(reply.approx_bytes() - start, reply)
    })
}

/// Adds `value` to `all`. Fails if the process lacks the memory to enlarge the vector.
pub(super) fn push_checked<T>(all: &mut Vec<T>, value: T, reply: &Reply) -> CommandResult {
    if all.len() == all.capacity() {
        reply.check_room(2 * size_of_val(all.as_slice()))?;
    }
    all.push(value);
    Ok(())
}

/// Collects values of which there may be one for each key or element. Fails if the process lacks the memory.
pub(super) fn collect_checked<T>(values: impl IntoIterator<Item = T>, reply: &Reply) -> Result<Vec<T>, Error> {
    let mut all = Vec::new();
    values.into_iter().try_for_each(|value| push_checked(&mut all, value, reply))?;
    Ok(all)
}

/// Fails if the process lacks the memory to remove `count` scattered elements of the collection at `key`. To be able to
/// undo that, a trial copies each block of elements that changes.
pub(super) fn check_removal(items: &Items, key: &[u8], count: usize, reply: &Reply) -> CommandResult {
    match count.saturating_mul(BLOCK_BYTES) {
        most if most < LONG_ALLOCATION_BYTES => Ok(()),
        most => reply.check_room(items.at(&items.locate(key)).map_or(0, |item| most.min(item.size().footprint))),
    }
}

/// Counts the work of a long command, and checks the request's time limit now and then.
#[derive(Debug, Default)]
pub(super) struct Work {
    unchecked_bytes: usize,
}

impl Work {
    const BYTES_BETWEEN_CHECKS: usize = 1 << 20;

    /// Notes work that takes about as long as visiting `bytes` bytes.
    pub(super) fn spend(&mut self, bytes: usize, reply: &Reply) -> CommandResult {
        self.unchecked_bytes += bytes;
        if self.unchecked_bytes < Work::BYTES_BETWEEN_CHECKS {
            return Ok(());
        }
        self.unchecked_bytes = 0;
        reply.check_time()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Protocol;

    #[test]
    fn a_reply_has_up_to_256_mib() {
        let fits = |bytes| check_length(bytes, &Reply::new(Protocol::Resp2, &mut Vec::new())).is_ok();
        assert_eq!([256 << 20, (256 << 20) + 1].map(fits), [true, false]);
    }
}
