//! What only the Redis server needs of consensus. The course's replica has fixed members, talks over UDP, and reads
//! under its lease, so a reader of that replica can skip this folder.
//!
//! | file | content |
//! | --- | --- |
//! | [`configuration`] | log entries that set the membership and the lease duration |
//! | [`membership`] | when a leader may append such an entry |
//! | [`handover`] | transferring the leadership |
//! | [`hints`] | facts that only the caller knows, such as that it is short of memory |
//! | [`rounds`] | confirming reads without a lease, by empty appends or by a follower's own request |
//! | [`busy`] | keep-alives and timeouts for a caller whose own work can take long |
//! | [`links`] | sending each entry only once, over links such as TCP |
//! | [`window`] | the unacknowledged appends on such a link |
//! | [`pipeline`] | the unacknowledged parts of a snapshot on such a link |
//! | [`catching_up`] | the log that a leader keeps for followers during and after a snapshot |

mod busy;
pub(super) mod catching_up;
pub mod configuration;
mod handover;
mod hints;
mod links;
mod membership;
pub(super) mod pipeline;
pub(super) mod rounds;
pub(super) mod window;
