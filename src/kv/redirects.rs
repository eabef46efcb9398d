//! Tracks which clients were recently redirected to the leader. If a client soon comes back with the same request, it
//! could not reach the leader. This is the earliest sign of a failed leader, and costs no extra messages.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

use super::client::{Operation, Request};
use crate::consensus::Time;
use crate::id::Id;

/// When requests were last redirected to the current leader, by client and hash. Only a hash is stored, because
/// requests can be large.
#[derive(Clone, Debug, Default)]
pub(super) struct Redirects(pub(super) BTreeMap<(Id, u64), Time>);

impl Redirects {
    /// Records that a client is redirected to the leader. If `limit` redirects are already stored, they are all dropped
    /// first, to bound memory.
    pub(super) fn note(&mut self, now: Time, request: &Request, limit: usize) {
        if self.0.len() >= limit {
            self.0.clear();
        }
        self.0.insert((request.client, hash(&request.operation)), now);
    }

    /// Whether this request was already redirected to the current leader less than `window` ago. If so, the client
    /// probably could not reach the leader.
    ///
    /// The client's other requests do not count, because it may have sent them before it got the redirect.
    pub(super) fn was_just_redirected(&self, now: Time, request: &Request, window: Duration) -> bool {
        self.0.get(&(request.client, hash(&request.operation))).is_some_and(|at| now.since(*at) < window)
    }

    /// Forgets all redirects, because the leader has changed.
    pub(super) fn clear(&mut self) {
        self.0.clear();
    }
}

fn hash(operation: &Operation) -> u64 {
    let mut hasher = DefaultHasher::new();
    operation.hash(&mut hasher);
    hasher.finish()
}
