//! A client's options of `CLIENT TRACKING`.

use crate::member::tracking::Mode;

/// The state of a client that has switched tracking on.
#[derive(Debug, Default)]
pub(crate) struct Tracking {
    pub(crate) mode: Mode,
    /// The approximate memory of the prefixes.
    pub(crate) bytes: usize,
    /// The ID of the connection that gets the invalidations.
    pub(crate) redirect: Option<u64>,
    pub(crate) is_redirect_broken: bool,
    pub(crate) is_opt_in: bool,
    pub(crate) is_opt_out: bool,
    /// Whether `CLIENT CACHING` has made an exception for the next request.
    pub(crate) has_exception: bool,
}

impl Tracking {
    pub(crate) fn is_broadcast(&self) -> bool {
        !self.mode.prefixes.is_empty()
    }

    /// The letters for `CLIENT LIST`.
    pub(crate) fn flags(&self) -> [(bool, char); 3] {
        [(true, 't'), (self.is_redirect_broken, 'R'), (self.is_broadcast(), 'B')]
    }

    /// Ends an exception once its command or transaction is over. `name` is that of the last command.
    pub(crate) fn note_request(&mut self, name: &[u8], is_in_transaction: bool) {
        self.has_exception &= is_in_transaction || name.eq_ignore_ascii_case(b"client");
    }
}
