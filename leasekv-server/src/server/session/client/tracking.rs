//! A client's `CLIENT TRACKING` options, for client-side caching.

use crate::member::tracking::Mode;

/// The state of a client that has switched tracking on.
#[derive(Debug, Default)]
pub(crate) struct Tracking {
    pub(crate) mode: Mode,
    /// The approximate memory used by the `BCAST` prefixes, in bytes.
    pub(crate) bytes: usize,
    /// The ID of the connection that receives the invalidations, if the client has used `REDIRECT`.
    pub(crate) redirect: Option<u64>,
    /// Whether an invalidation could not be delivered, because the connection in `redirect` was closed.
    pub(crate) is_redirect_broken: bool,
    pub(crate) is_opt_in: bool,
    pub(crate) is_opt_out: bool,
    /// Whether `CLIENT CACHING` has overridden the default of `OPTIN` or `OPTOUT` for the next command or transaction.
    pub(crate) has_caching_override: bool,
}

impl Tracking {
    pub(crate) fn is_broadcast(&self) -> bool {
        !self.mode.prefixes.is_empty()
    }

    /// The tracking flags in `CLIENT LIST`, each with whether it is set.
    pub(crate) fn flags(&self) -> [(bool, char); 3] {
        [(true, 't'), (self.is_redirect_broken, 'R'), (self.is_broadcast(), 'B')]
    }

    /// Clears the override of `CLIENT CACHING` once the command or transaction that it applies to is over. `name` is
    /// the command that was just processed. As in Redis, `CLIENT` commands do not use up the override.
    pub(crate) fn note_request(&mut self, name: &[u8], is_in_transaction: bool) {
        self.has_caching_override &= is_in_transaction || name.eq_ignore_ascii_case(b"client");
    }
}
