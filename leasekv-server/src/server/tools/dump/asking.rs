//! Copies all keys from a running server, or from the leader of its cluster.

use std::io::{self, Write};
use std::time::Duration;

use crate::server::config::settings::Settings;
use crate::server::session::commands::export::{COMMAND, directory_id};
use crate::server::storage::identity::Identity;
use crate::server::tools::remote::{ErrorReply, Server, own_address};

/// The longest wait for a connection, and for each read or write.
const TIMEOUT: Duration = Duration::from_secs(60);
/// The maximum number of redirects to follow while looking for the leader.
const MAX_REDIRECTS: usize = 8;

/// Downloads all keys from the server that is running on `settings.data`, and writes them to `to`. If that server is a
/// follower, the keys come from its leader.
///
/// # Errors
///
/// An error message: the server cannot be reached or refuses the request, or `to` cannot be written.
pub(super) fn copy(settings: &Settings, to: &mut impl Write) -> Result<(), String> {
    let (directory, listen) = (settings.data.display(), settings.listen);
    let own = &settings.own_address(Identity::read(settings)?.id, None);
    let mut server = Server::connect(own_address(listen), own, settings, TIMEOUT).map_err(|error| {
        format!(
            "a server uses {directory}, but cannot be reached at --listen {listen}: {error}. Use the same --listen and TLS files \
             as it was started with, or stop it: then its files are read"
        )
    })?;
    let identity = directory_id(&settings.data).map_err(|error| format!("{directory}: {error}"))?;
    server
        .request(&[COMMAND, "DIRECTORY", &identity])
        .map_err(|problem| match ErrorReply::parse(&problem.to_string()) {
            ErrorReply::UnknownCommand => format!(
                "the server at {listen} runs another release, which cannot send its keys: stop it, then its files are read"
            ),
            _ => format!("a server uses {directory}, but not the one at --listen {listen}: {problem}"),
        })?;
    for _ in 0..MAX_REDIRECTS {
        // Check that this server has the latest data: `DBSIZE` succeeds only on a leader that has applied all
        // acknowledged writes.
        let Err(problem) = server.request(&["DBSIZE"]) else {
            return copy_keys(&mut server, settings.max_request_bytes, to)
                .map_err(|error| format!("not all keys of the server at {} were copied: {error}", server.address));
        };
        let problem = problem.to_string();
        let ErrorReply::Moved(leader) = ErrorReply::parse(&problem) else {
            return Err(format!("the server at {}: {problem}", server.address));
        };
        let found = Server::resolve_and_connect(leader, settings, TIMEOUT);
        server = found.map_err(|error| format!("the leader at {leader}: {error}"))?;
    }
    Err("the members report different leaders: try again".to_owned())
}

fn copy_keys(server: &mut Server, max_request_bytes: usize, to: &mut impl Write) -> io::Result<()> {
    server.send(&[COMMAND, "KEYS", &max_request_bytes.to_string()])?;
    loop {
        let line = server.read_line()?;
        if server.copy_bulk(&line, u64::MAX, to)? == 0 {
            return Ok(());
        }
    }
}
