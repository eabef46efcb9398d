//! Prefetches the keys of a pipeline before its requests are served.

use crate::redis::keyspace::PREFETCHED_REQUESTS;
use crate::redis::parse::peek;
use crate::redis::{Keyspace, Kind, find};

/// Looks at the first requests in `bytes`, and returns their length. Only requests that look up their keys on arrival
/// count: reads, and the writes for which the length of the reply is estimated.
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
