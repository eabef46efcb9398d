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
//! | `housekeeping` | `Housekeeping` runs the checks of each second |
//! | `inquiry` | `Inquiry` asks the others in a single server's `--members` at its start |
//! | `reloading` | `Reloads` reads files again after SIGHUP |
//! | `shutdown` | `Shutdown` ends the server gracefully |
//! | `turn` | `Server` consists of these parts, and calls them in each turn |
//! | `waiting` | the time before a server with `--members` or `--join` has an identity |
//! | this one | the start, the loop, and the end of the process |

mod clients;
mod closing;
mod copies;
mod housekeeping;
mod input;
mod inquiry;
mod lingering;
mod members;
mod output;
mod ports;
mod reloading;
mod resuming;
mod shutdown;
mod standalone;
mod tokens;
mod turn;
mod waiting;

use std::fmt;
use std::sync::Arc;

use log::{info, warn};

use crate::server::config::fatal::{Cause, Fatal};
use crate::server::config::safeguards::Safeguards;
use crate::server::config::settings::{PASSWORD_VARIABLE, Settings};
use crate::server::config::users::UsersFile;
use crate::server::process::node::Node;
use crate::server::process::signals::Requested;
use crate::server::process::system::{Events, Signals};
use crate::server::process::tls::Usage;
use crate::server::process::{machine, service};
use crate::server::storage::identity;
use crate::server::storage::replay::marker;
use crate::server::tools::members::{asking, enrolling};
use leasekv::disk::Failure;
use waiting::EarlySignals;

pub(crate) use ports::Ports;
#[cfg(test)]
pub(crate) use shutdown::Ending;
pub(crate) use tokens::SIGNALS;
pub(crate) use turn::{Phase, Server};

/// The reason why the server could not start or has stopped, as an error message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Problem {
    /// The server cannot start: an address, a file or a directory cannot be used.
    Unusable(String),
    /// The disk has failed while the server was running.
    Failed(String),
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (Problem::Unusable(text) | Problem::Failed(text)) = self;
        f.write_str(text)
    }
}

impl std::error::Error for Problem {}

/// Like [`run_server`], with the default safeguards and without named users.
#[deprecated(since = "0.7.0", note = "use `run_server`, which takes all options")]
pub fn serve(settings: Settings) -> Result<(), Problem> {
    #[expect(deprecated, reason = "both remain for earlier callers")]
    serve_with(settings, Safeguards::default())
}

/// Like [`run_server`], without named users.
#[deprecated(since = "0.7.0", note = "use `run_server`, which takes all options")]
pub fn serve_with(settings: Settings, safeguards: Safeguards) -> Result<(), Problem> {
    run_server(settings, safeguards, None).map_err(|Fatal { cause, text }| match cause {
        Cause::Failed => Problem::Failed(text),
        _ => Problem::Unusable(text),
    })
}

/// Runs a server on this thread, until it is stopped by a signal or by `SHUTDOWN`, or is removed from its cluster.
///
/// The server shares the process with its caller:
/// - SIGINT and SIGTERM stop it, and SIGHUP makes it read passwords, users and certificates again. These signals no
///   longer end the process, even after this function has returned.
/// - It logs through the crate `log`, raises the limit of open files, and reports to systemd when it is ready.
/// - It works with any allocator. The manual's figures for speed and memory hold for that of `src/main.rs`.
///
/// # Examples
///
/// ```no_run
#[cfg_attr(doc, doc = include_str!("../../../examples/embedded.rs"))]
/// ```
///
/// # Errors
///
/// If the server cannot start, or its disk fails.
pub fn run_server(settings: Settings, safeguards: Safeguards, users: Option<UsersFile>) -> Result<(), Fatal> {
    marker::warning(&settings).iter().for_each(|warning| warn!("{warning}"));
    if users.is_some() && settings.password.is_none() {
        return Err(format!(
            "--users-file needs the members' password, from --password-file FILE or {PASSWORD_VARIABLE}: without one, \
             anyone can connect as a member"
        )
        .into());
    }
    users.iter().flat_map(|file| &file.warnings).for_each(|warning| warn!("{warning}"));
    let signals = EarlySignals::catch().map_err(Fatal::passing)?;
    settings.password_warnings().for_each(|warning| warn!("{warning}"));
    let data = settings.data.clone();
    let Some(mut server) =
        start(settings, safeguards, users, &signals).map_err(|error| identity::with_remedy(error, &data))?
    else {
        info!("ending");
        return Ok(());
    };
    service::report_ready();
    server.obey_signals(Requested { shutdown: signals.wants_stop(), reload: signals.wants_reload() });
    let served = run(&mut server);
    let (node, mut ending) = server.end();
    node.close();
    while let Some(pause) = ending.advance() {
        std::thread::sleep(pause);
    }
    served.map_err(|failure| Fatal { cause: Cause::Failed, text: failure.to_string() })
}

fn run(server: &mut Server) -> Result<(), Failure> {
    let (mut phase, mut events) = (Phase::FIRST, Events::with_capacity(1_024));
    while let Some(next) = server.run(phase, &mut events)? {
        phase = next;
    }
    Ok(())
}

/// Starts the server. `None` if a stop is requested before it has an identity.
fn start(
    mut settings: Settings,
    safeguards: Safeguards,
    users: Option<UsersFile>,
    early: &EarlySignals,
) -> Result<Option<Server>, Fatal> {
    if settings.ends_with_parent {
        machine::end_with_parent()?;
    }
    waiting::wait_for_identity(&settings, early)?;
    if early.wants_stop() {
        return Ok(None);
    }
    settings.max_clients = machine::raise_file_limit(settings.max_clients);
    if let Some(bytes) = machine::memory_limit() {
        settings.fit_buffers_into(bytes);
        if settings.max_memory.is_none() {
            warn!(
                "this process ends if it needs more than {bytes} bytes of memory: set --max-memory to refuse writes before that"
            );
        }
    }
    let tls = waiting::read_tls(&settings, early)?;
    if early.wants_stop() {
        return Ok(None);
    }
    let ports = Ports::bind(&mut settings)?;
    let has_joined = identity::exists(&settings);
    if !settings.join.is_empty() && !has_joined {
        if let Some(tls) = &tls {
            let address = settings.advertise.clone();
            tls.check_joiner(&address.unwrap_or_else(|| settings.listen.to_string())).map_err(Fatal::passing)?;
        }
        waiting::wait_to_join(&settings, ports.http.as_ref(), early)?;
        if early.wants_stop() {
            return Ok(None);
        }
    }
    let signals = Signals::listen(ports.poll.registry(), SIGNALS).map_err(Fatal::passing)?;
    let disk_waker = Arc::clone(&ports.waker);
    let check = |node: &Node| tls.iter().try_for_each(|tls| tls.check_member(&Usage::of(node))).map_err(Fatal::passing);
    let node = Node::start_with(&settings, safeguards, check, move || {
        if let Err(error) = disk_waker.wake() {
            warn!("cannot wake the event loop: {error}");
        }
    })?;
    if has_joined && !settings.join.is_empty() && node.awaits_first_entry() {
        asking::announce(&settings, &node).map_err(Fatal::no_thread)?;
    }
    enrolling::claim_vote(&settings, &node).map_err(Fatal::no_thread)?;
    Server::new(settings, ports, signals, tls, users, node).map(Some)
}
