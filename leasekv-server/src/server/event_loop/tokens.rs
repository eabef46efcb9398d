//! The mio tokens that identify the source of each event.

use mio::Token;

pub(super) const LISTENER: Token = Token(0);
pub(super) const WAKER: Token = Token(1);
pub(crate) const SIGNALS: Token = Token(2);
pub(super) const HTTP: Token = Token(3);
pub(super) const STANDALONE: Token = Token(4);
/// Links to other members use the tokens from this one up to [`FIRST_CONNECTION`].
pub(super) const FIRST_LINK: usize = 5;
/// A connection's token is this plus its index.
pub(super) const FIRST_CONNECTION: usize = 1_024;
