//! Prefetches the keys of a pipeline into the CPU cache before its requests are served, so that their cache misses
//! overlap.

use crate::redis::keyspace::PREFETCHED_REQUESTS;
use crate::redis::parse::peek;
use crate::redis::{Keyspace, Kind, find};

/// Prefetches the keys of the first few requests in `bytes`, and returns the number of bytes that need no further
/// prefetching.
///
/// Prefetching helps only if a request's keys are looked up as soon as it arrives. That is the case for reads. It is
/// also the case for writes that return values, because the server looks up the values to estimate the size of the
/// reply.
pub(super) fn prefetch(bytes: &[u8], database: usize, keyspace: &Keyspace) -> usize {
    if !keyspace.gains_from_prefetching(database) {
        return bytes.len();
    }
    let mut rest = bytes;
    let requests = std::iter::from_fn(|| peek(&mut rest)).take(PREFETCHED_REQUESTS).filter_map(|args| {
        let spec = find(args[0]).filter(|spec| spec.kind == Kind::Read || spec.returns_values(&args))?;
        Some((spec, args))
    });
    keyspace.prefetch_requests_in(Some(database), requests);
    bytes.len() - rest.len()
}
