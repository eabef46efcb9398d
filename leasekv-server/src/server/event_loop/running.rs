//! The life cycle of a server: starts it, runs the event loop until the server stops, and then cleans up.

use std::sync::Arc;

use log::{info, warn};

use super::config_file::ConfigFile;
use super::new_store;
use super::ports::Ports;
use super::tokens::SIGNALS;
use super::turn::{Phase, Server};
use super::waiting::{self, EarlySignals};
use crate::server::config::fatal::{Cause, Fatal};
use crate::server::config::safeguards::Safeguards;
use crate::server::config::settings::{PASSWORD_VARIABLE, Settings};
use crate::server::config::users::UsersFile;
use crate::server::outbound::{asking, enrolling};
use crate::server::process::machine::MemoryLimits;
use crate::server::process::max_memory::MaxMemory;
use crate::server::process::memory::Gauge;
use crate::server::process::node::Node;
use crate::server::process::signals::Requested;
use crate::server::process::system::{Events, Signals};
use crate::server::process::tls::Usage;
use crate::server::process::{machine, service};
use crate::server::storage::identity;
use crate::server::storage::replay::marker;
use leasekv::disk::Failure;

/// Runs a server on this thread, until it is stopped by a signal or by `SHUTDOWN`, or is removed from its cluster.
///
/// The server shares the process with its caller:
/// - SIGINT and SIGTERM stop it, and SIGHUP makes it read passwords, users and certificates again. These signals no
///   longer end the process, even after this function has returned.
/// - It logs through the crate `log`, raises the limit of open files, and reports to systemd when it is ready.
/// - It works with any allocator. The manual's figures for speed and memory were measured with the allocator that
///   `src/main.rs` selects.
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
    run_with_config_file(settings, safeguards, users, None)
}

/// Like [`run_server`], but SIGHUP also reads the `config` file again.
pub(crate) fn run_with_config_file(
    settings: Settings,
    safeguards: Safeguards,
    users: Option<UsersFile>,
    config: Option<ConfigFile>,
) -> Result<(), Fatal> {
    // Warn if the previous process died while it was replaying a log entry at startup, because the same entry may crash
    // this process too.
    marker::warning(&settings).iter().for_each(|warning| warn!("{warning}"));
    if users.is_some() && settings.password.is_none() {
        return Err(format!(
            "--users-file needs the members' password, from --password-file FILE or {PASSWORD_VARIABLE}: without one, \
             anyone can connect as a member"
        )
        .into());
    }
    users.iter().flat_map(|file| &file.warnings).for_each(|warning| warn!("{warning}"));
    let signals = EarlySignals::catch().map_err(Fatal::transient)?;
    settings.password_warnings().for_each(|warning| warn!("{warning}"));
    let data = settings.data.clone();
    let Some(mut server) =
        start(settings, safeguards, users, &signals).map_err(|error| identity::with_remedy(error, &data))?
    else {
        info!("exiting");
        return Ok(());
    };
    service::report_ready();
    if safeguards.reloads_on_change {
        server.watch_files();
    }
    config.into_iter().for_each(|file| server.add_config_file(file));
    // Act on the signals that arrived during startup.
    server.obey_signals(Requested { shutdown: signals.wants_stop(), reload: signals.wants_reload() });
    let served = run(&mut server);
    let (node, mut ending) = server.end();
    node.close();
    // Wait until the last replies have reached the clients.
    while let Some(pause) = ending.advance() {
        std::thread::sleep(pause);
    }
    served.map_err(|failure| Fatal { cause: Cause::Failed, text: failure.to_string() })
}

/// Runs the event loop until the server has shut down, or its disk has failed.
fn run(server: &mut Server) -> Result<(), Failure> {
    let (mut phase, mut events) = (Phase::FIRST, Events::with_capacity(1_024));
    while let Some(next) = server.run(phase, &mut events)? {
        phase = next;
    }
    Ok(())
}

/// Starts the server. Startup may have to wait: for the TLS files to be read, or for other servers with which to
/// bootstrap or join a cluster. Returns `None` if a stop is requested during such a wait.
fn start(
    mut settings: Settings,
    safeguards: Safeguards,
    users: Option<UsersFile>,
    early: &EarlySignals,
) -> Result<Option<Server>, Fatal> {
    if settings.ends_with_parent {
        machine::end_with_parent()?;
    }
    // With `--members`, the next step creates the directory.
    if !settings.members.is_empty() {
        new_store::check(&settings, safeguards)?;
    }
    // A server's *identity* is its member ID and its cluster ID, which are stored in its directory. With an empty
    // directory, the server gets them here (with `--members`) or further below (with `--join`).
    waiting::wait_for_identity(&mut settings, safeguards.reloads_on_change, early)?;
    if early.wants_stop() {
        return Ok(None);
    }
    settings.max_clients = machine::raise_file_limit(settings.max_clients);
    let memory_limits = MemoryLimits::read();
    let (gauge, given_max_memory) = (Gauge::new(memory_limits), settings.max_memory);
    let max_memory = MaxMemory::new(&settings, safeguards.has_max_memory);
    max_memory.derive(memory_limits, &mut settings);
    let default_max_memory = settings.max_memory.filter(|_| max_memory.given.is_none());
    if let Some(bytes) = default_max_memory {
        info!("the keys may take {} MiB, which is half of the memory limit (--max-memory)", bytes >> 20);
    }
    let tls = waiting::read_tls(&settings, early)?;
    if early.wants_stop() {
        return Ok(None);
    }
    let ports = Ports::bind(&mut settings)?;
    new_store::check(&settings, safeguards)?;
    let has_joined = identity::exists(&settings);
    if !settings.join.is_empty() && !has_joined {
        if let Some(tls) = &tls {
            let address = settings.advertise.clone();
            tls.check_joiner(&address.unwrap_or_else(|| settings.listen.to_string())).map_err(Fatal::transient)?;
        }
        waiting::wait_to_join(&settings, ports.http.as_ref().map(|http| &http.listener), early)?;
        if early.wants_stop() {
            return Ok(None);
        }
    }
    let signals = Signals::listen(ports.poll.registry(), SIGNALS).map_err(Fatal::transient)?;
    let disk_waker = Arc::clone(&ports.waker);
    // Refuse to start with a certificate that the other members would certainly reject.
    let check =
        |node: &Node| tls.iter().try_for_each(|tls| tls.check_member(&Usage::of(node))).map_err(Fatal::transient);
    let mut node = Node::start(&settings, safeguards, check, move || {
        if let Err(error) = disk_waker.wake() {
            warn!("cannot wake the event loop: {error}");
        }
    })?;
    let has_peers =
        !node.member.members().peers().is_empty() || !settings.join.is_empty() || settings.members.len() > 1;
    new_store::guard_open_store(&mut settings, safeguards, has_peers);
    if let Some((limit, max_memory)) = memory_limits.least().zip(given_max_memory).filter(|_| has_peers) {
        machine::low_limit_warning(limit, max_memory).inspect(|warning| warn!("{warning}"));
    }
    node.gauge = gauge.map(Arc::new);
    node.gauge.iter().for_each(|gauge| gauge.set_limits(memory_limits, max_memory.given));
    node.member.set_process_memory(node.gauge.clone().map(|gauge| gauge as _), default_max_memory.is_some());
    // If this server joined in an earlier run but has received nothing from the leader, it may have joined with a wrong
    // address. So it sends its current address to the cluster.
    if has_joined && !settings.join.is_empty() && node.awaits_first_entry() {
        asking::announce(&settings, &node).map_err(Fatal::no_thread)?;
    }
    // A member that has joined through `--members` starts as a learner, and asks the leader to make it a voter.
    enrolling::claim_vote(&settings, &node).map_err(Fatal::no_thread)?;
    Server::new(max_memory, settings, ports, signals, tls, users, node).map(Some)
}
