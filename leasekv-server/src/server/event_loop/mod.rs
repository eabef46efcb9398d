//! The event loop. Each iteration waits for events, reads from all connections that have data, and processes the input
//! as one batch. Then it sends Raft messages and client replies.
//!
//! All write commands of one iteration share one log entry, and thus one disk sync.
//!
//! A slow socket never stalls the loop, because output is buffered. Disk writes are queued for a separate thread, so a
//! slow disk stalls the loop only when that queue is full.
//!
//! An iteration is called a *turn*. Start reading at `Server::run` in `turn.rs`, which lists the steps of a turn in
//! order. The simulation in the unit tests calls the same function.
//!
//! An expensive command can make a turn take seconds. During such a *long turn*, the thread in
//! `keep_alive` sends heartbeats, so that the other members do not consider this one
//! failed. The server reads nothing during that time, so it does not count the turn's duration towards the timeouts of
//! peers and clients.
//!
//! A file may use only the files above it in this table.
//!
//! | file | contents |
//! | --- | --- |
//! | `tokens` | the mio tokens that identify the sources of events |
//! | `closing` | closes a connection at once |
//! | `lingering` | `Lingering` keeps closed connections until their last replies have arrived |
//! | `output` | `Output` sends replies, and closes the connections that are done |
//! | `copies` | `Waiters` answers `WAIT` and `WAITAOF` |
//! | `members` | sends to the other members, and receives from them |
//! | `resuming` | resumes read requests that were paused for backpressure |
//! | `intake` | decides how much is read from a client while memory for requests is short |
//! | `input` | `Input` reads from connections, and pauses and resumes them |
//! | `clients` | the rules by which clients are disconnected |
//! | `budgeting` | `Budgeting` derives the clients' budget from the memory that is left |
//! | `standalone` | opens and closes the standalone port |
//! | `http_port` | a thread that serves the HTTP port, and answers `/live` even during a long turn |
//! | `ports` | `Ports` accepts connections |
//! | `full_memory` | `FullMemory` logs when writes are refused for `--max-memory` |
//! | `housekeeping` | `Housekeeping` runs the checks that are due once a second |
//! | `inquiry` | `Inquiry` polls the other addresses in a single server's `--members`, to detect a split brain |
//! | `config_file` | `ConfigFile` finds what has changed in the config file, and applies `max-memory` |
//! | `reloading` | `Reloaders` reloads the TLS, password, users and config files after SIGHUP or a change |
//! | `shutdown` | `Shutdown` shuts the server down gracefully |
//! | `turn` | `Server` consists of these parts, and calls them in each turn |
//! | `waiting` | a minimal loop for a server with an empty directory, until it has bootstrapped or joined a cluster |
//! | `new_store` | refuses to create a store where the path, the directory or the passwords show a mistake |
//! | `running` | starts the server, runs its turns, and cleans up |

mod budgeting;
mod clients;
mod closing;
mod config_file;
mod copies;
mod full_memory;
mod housekeeping;
mod http_port;
mod input;
mod inquiry;
mod intake;
mod lingering;
mod members;
mod new_store;
mod output;
mod ports;
mod reloading;
mod resuming;
mod running;
mod shutdown;
mod standalone;
mod tokens;
mod turn;
mod waiting;

pub(crate) use config_file::ConfigFile;
pub use running::run_server;
pub(crate) use running::run_with_config_file;
#[cfg(test)]
pub(crate) use {
    ports::Ports,
    shutdown::Ending,
    tokens::SIGNALS,
    turn::{Phase, Server},
};
