//! The event loop. Each iteration waits for events, reads from all connections that have data, and processes the input
//! as one batch. Then it sends Raft messages and client replies.
//!
//! All write commands of one iteration share one log entry, and thus one disk sync.
//!
//! A slow socket never stalls the loop, because output is buffered. Disk writes are queued for a separate thread, so a
//! slow disk stalls the loop only when that queue is full.
//!
//! An iteration is called a *turn*. Begin with `Server::run` in `turn.rs`, which has its steps in their order. The
//! simulation calls that function, too.
//!
//! A costly command makes its turn long. [`keep_alive`](super::process::keep_alive) then keeps in touch with the
//! other members, and the time does not count against those who were not heard meanwhile.
//!
//! A file may use only those above it in this table.
//!
//! | file | contents |
//! | --- | --- |
//! | `tokens` | the sources of events |
//! | `closing` | closes a connection at once |
//! | `lingering` | `Lingering` keeps closed connections until their last replies have arrived |
//! | `output` | `Output` sends replies, and closes the connections that are done |
//! | `copies` | `Waiters` answers `WAIT` and `WAITAOF` |
//! | `members` | sends to the other members, and receives from them |
//! | `resuming` | resumes paused reads |
//! | `input` | `Input` reads from connections, and pauses and resumes them |
//! | `clients` | the rules by which clients are disconnected |
//! | `standalone` | opens and closes the port for applications |
//! | `ports` | `Ports` accepts connections |
//! | `full_memory` | `FullMemory` logs when writes are refused for `--max-memory` |
//! | `housekeeping` | `Housekeeping` runs the checks of each second |
//! | `inquiry` | `Inquiry` keeps asking the others in a single server's `--members` |
//! | `reloading` | `Reloads` reads files again after SIGHUP |
//! | `shutdown` | `Shutdown` ends the server gracefully |
//! | `turn` | `Server` consists of these parts, and calls them in each turn |
//! | `waiting` | the time before a server with `--members` or `--join` has an identity |
//! | `running` | the start, the loop, and the end of the process |
//! | `released` | what remains only because it was released |

mod clients;
mod closing;
mod copies;
mod full_memory;
mod housekeeping;
mod input;
mod inquiry;
mod lingering;
mod members;
mod output;
mod ports;
mod released;
mod reloading;
mod resuming;
mod running;
mod shutdown;
mod standalone;
mod tokens;
mod turn;
mod waiting;

#[expect(deprecated, reason = "released under these paths")]
pub use released::{Problem, serve, serve_with};
pub use running::run_server;
#[cfg(test)]
pub(crate) use {
    ports::Ports,
    shutdown::Ending,
    tokens::SIGNALS,
    turn::{Phase, Server},
};
