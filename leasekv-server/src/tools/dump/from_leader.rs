//! Finds the leader of a running cluster, and copies its keys.
//!
//! A backup must include every acknowledged write, so it is taken from the leader. The known addresses are tried in
//! turn, following `MOVED` redirects, until one server answers a linearizable read. That server is asked for its keys.
//!
//! There is one exception. A member whose files are deleted while it runs stops storing writes, but keeps its keys in
//! memory. If the members that still have their files are not a majority, the cluster cannot commit. The memory of a
//! member without files may then be the *last copy* of the keys. After every address has been tried, the backup is
//! taken from the member without files that has the highest applied index. A warning says that the backup may lack
//! acknowledged writes.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io::{self, Write};
use std::time::{Duration, Instant};

use super::{seal, warn};
use crate::server::config::settings::{Settings, read_address};
use crate::server::outbound::asking::{MAX_ADDRESSES, explain_error};
use crate::server::outbound::remote::{ErrorReply, Reported, RequestError, Server, TlsFailures, own_address};
use crate::server::session::commands::export::{COMMAND, directory_id};
use crate::server::storage::identity::Identity;
use leasekv::text::printable;

/// The read timeout while the keys are being copied.
const COPY_TIMEOUT: Duration = Duration::from_secs(60);
/// The longest wait for a connection or a reply, after which another member is tried.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);
/// The pause between two attempts.
const PAUSE: Duration = Duration::from_millis(50);

/// A connection on which a leader has begun to send its keys.
pub(super) struct Download {
    server: Server,
    /// The text that begins the backup: its format version, and a label that says when and from where it was made.
    heading: String,
}

/// Starts a download through the server that is running on `settings.data`.
///
/// # Errors
///
/// An error message: that server refuses the request, or either that server or the leader cannot be reached within
/// `timeout`.
pub(super) fn through_own_server(settings: &Settings, timeout: Duration) -> Result<Download, String> {
    let (directory, listen) = (settings.data.display(), settings.listen);
    let advertised = &settings.own_address(Identity::read(settings)?.id, None);
    // The `DIRECTORY` request below checks that the server at `--listen` really is the one that uses this directory.
    let identity = directory_id(&settings.data).map_err(|error| format!("{directory}: {error}"))?;
    let mut timer = SearchTimer::new(timeout);
    let unreachable = |error: RequestError| {
        format!(
            "a server uses {directory}, but cannot be reached at --listen {listen}: {error}. Unless it is starting, give the \
             same --listen and TLS files that it was started with. Or stop it, and read its files with --dump --data DIR"
        )
    };
    loop {
        let server = Server::connect(own_address(listen), advertised, settings, timer.attempt_timeout());
        match server.map(|mut server| server.request(&[COMMAND, "DIRECTORY", &identity])) {
            Ok(Ok(_)) => break,
            Err(error @ RequestError::Connection(..)) | Ok(Err(error @ RequestError::Connection(..))) => {
                timer.pause(&unreachable(error))?;
            }
            Err(error) => return Err(unreachable(error)),
            Ok(Err(error)) => {
                return Err(format!("a server uses {directory}, but not the one at --listen {listen}: {error}"));
            }
        }
    }
    search(vec![advertised.clone()], settings, timer, |name, wait| match name == advertised {
        true => Server::connect(own_address(listen), advertised, settings, wait),
        false => Server::resolve_and_connect(name, settings, wait),
    })
}

/// Starts a download through any of the members `at`.
///
/// # Errors
///
/// An error message: one of them refuses, or no leader is found within `timeout`.
pub(super) fn through_members(at: Vec<String>, settings: &Settings, timeout: Duration) -> Result<Download, String> {
    search(at, settings, SearchTimer::new(timeout), |name, wait| Server::resolve_and_connect(name, settings, wait))
}

/// The time limit for finding the leader, and the reasons for waiting that have been printed so far.
struct SearchTimer {
    start: Instant,
    timeout: Duration,
    reported: Reported,
    reported_at: Instant,
}

impl SearchTimer {
    fn new(timeout: Duration) -> SearchTimer {
        let start = Instant::now();
        SearchTimer { start, timeout, reported: Reported::default(), reported_at: start }
    }

    fn attempt_timeout(&self) -> Duration {
        ATTEMPT_TIMEOUT.min(self.timeout)
    }

    /// Sleeps until the next attempt, or fails if the timeout has passed. A new `reason` is printed at once. A repeated
    /// one is printed only if nothing has been printed for [`ATTEMPT_TIMEOUT`].
    fn pause(&mut self, reason: &str) -> Result<(), String> {
        if self.start.elapsed() >= self.timeout {
            return Err(format!("no leader was found in {} s (--timeout): {reason}", self.timeout.as_secs_f64()));
        }
        if self.reported.add(reason) || self.reported_at.elapsed() >= ATTEMPT_TIMEOUT {
            let _ = writeln!(io::stderr(), "waiting: {}", printable(reason));
            self.reported_at = Instant::now();
        }
        std::thread::sleep(PAUSE);
        Ok(())
    }
}

/// Tries the members in turn and follows their redirects, until a download starts. The download comes from the leader,
/// or from the memory of a member that has lost its files (the *last copy*; see the module comment).
fn search(
    at: Vec<String>,
    settings: &Settings,
    mut timer: SearchTimer,
    connect: impl Fn(&str, Duration) -> Result<Server, RequestError>,
) -> Result<Download, String> {
    let (mut addresses, wait) = (VecDeque::from(at), timer.attempt_timeout());
    let mut reason = "the members disagree about who the leader is".to_owned();
    // The first redirect is followed without a pause or a message, because it is normal to start at a follower.
    let mut is_redirected = false;
    let mut tls_failures = TlsFailures::default();
    // `last_copies` has the applied index of each member that may hold the last copy, by address.
    let (mut last_copies, mut unasked) = (BTreeMap::new(), addresses.clone());
    loop {
        let address = addresses.front().ok_or("no member address was given")?.clone();
        addresses.rotate_left(1);
        unasked.retain(|other| *other != address && addresses.contains(other));
        let attempt = connect(&address, wait).and_then(|mut server| {
            let seen = last_copies.remove(&address);
            let Some(applied) = last_copy(&mut server)? else {
                // Check that this server has the latest data: `DBSIZE` succeeds only on a leader that has applied all
                // acknowledged writes.
                server.request(&["DBSIZE"])?;
                return Download::begin(server, settings.max_request_bytes).map(Some);
            };
            // Download from this member's memory only if it has reported a last copy before, all other addresses have
            // been tried, and no other last copy has a higher applied index.
            let is_best = seen.is_some() && unasked.is_empty() && last_copies.values().all(|other| *other <= applied);
            last_copies.insert(address.clone(), applied);
            if !is_best {
                return Ok(None);
            }
            warn(&format!(
                "files of the member at {address} were removed, and no majority can store writes. This backup is taken from \
                 its memory as of entry {applied}, and may lack later writes that were acknowledged"
            ));
            let mut others: BTreeSet<String> = addresses.iter().cloned().chain(known_members(&mut server)).collect();
            others.retain(|other| !last_copies.contains_key(other) && connect(other, wait).is_ok_and(has_files));
            for other in others {
                warn(&format!(
                    "the member at {other} still has its files, which may have later writes. Run `leasekv-server --data DIR --dump \
                     --until now` there, and take the backup with the highest log index"
                ));
            }
            Download::begin(server, settings.max_request_bytes).map(Some)
        });
        match attempt {
            Ok(Some(download)) => return Ok(download),
            Ok(None) => continue,
            Err(RequestError::Tls(problem)) if tls_failures.add(&address, &addresses) => {
                return Err(format!("the server at {address} cannot be reached: {problem}"));
            }
            Err(RequestError::Connection(problem, _) | RequestError::Tls(problem)) => {
                last_copies.remove(&address);
                reason = format!("the server at {address} cannot be reached: {problem}");
            }
            Err(RequestError::Reply(error)) => match ErrorReply::parse(&error) {
                ErrorReply::Moved(leader) => {
                    addresses.retain(|other| other != leader);
                    addresses.push_front(leader.to_owned());
                    addresses.truncate(MAX_ADDRESSES);
                    if !std::mem::replace(&mut is_redirected, true) {
                        continue;
                    }
                }
                ErrorReply::NotReady | ErrorReply::TryAgain(_) | ErrorReply::OutOfDiskSpace | ErrorReply::LostFiles => {
                    reason = explain_error(&error, &address)
                }
                ErrorReply::Refused(why) => return Err(format!("the server at {address} refuses: {why}")),
                _ => return Err(explain_error(&error, &address)),
            },
        }
        // Ignore the timeout while a last copy is known: giving up could lose the only remaining copy of the keys.
        timer.pause(&reason).or_else(|problem| if last_copies.is_empty() { Err(problem) } else { Ok(()) })?;
    }
}

/// Asks a server whether its memory may be the last copy of the keys. Returns its applied index if so, and otherwise
/// `None`.
fn last_copy(server: &mut Server) -> Result<Option<u64>, RequestError> {
    match server.request(&[COMMAND, "LAST"]) {
        Ok(reply) => Ok(reply.parse().ok()),
        // The server repeats this error for the caller's next request, where it is handled.
        Err(RequestError::Reply(_)) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Returns the addresses of the members that a server knows. This request works without a leader.
fn known_members(server: &mut Server) -> Vec<String> {
    let nodes = server.request(&["CLUSTER", "NODES"]).unwrap_or_default();
    nodes.split(' ').filter_map(|word| read_address(word.split_once('@')?.0)).take(MAX_ADDRESSES).collect()
}

/// Whether a server presumably still has its files, because it answers that it holds no last copy.
fn has_files(mut server: Server) -> bool {
    server.request(&[COMMAND, "LAST"]).is_ok_and(|it| it == "no")
}

impl Download {
    fn begin(mut server: Server, max_request_bytes: usize) -> Result<Download, RequestError> {
        server.set_timeout(COPY_TIMEOUT)?;
        let heading = server.request(&[COMMAND, "FULL", &max_request_bytes.to_string()])?;
        Ok(Download { server, heading })
    }

    /// Writes the backup to `to`.
    ///
    /// # Errors
    ///
    /// An error message: the connection breaks, or `to` cannot be written.
    pub(super) fn copy(self, to: impl Write) -> Result<(), String> {
        let Download { mut server, heading } = self;
        let address = server.address;
        let copied = seal(Some(&heading), to, |to| {
            while server.client.copy_bulk_string(to)? > 0 {}
            Ok(())
        });
        copied.map_err(|error| {
            format!("not all keys of the server at {address} were copied: {}", RequestError::from(error))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tools::import::test_servers::Scripted;

    /// Asks all `members`, and returns the heading of the download.
    fn heading(members: &[&Scripted]) -> Result<String, String> {
        let at = members.iter().map(|it| it.address.clone()).collect();
        through_members(at, &Settings::with("", None), Duration::from_secs(60)).map(|it| it.heading)
    }

    #[test]
    fn the_keys_come_from_the_leader() {
        let leader = Scripted::new(&format!("{COMMAND} FULL 16777216 => full"));
        let follower = Scripted::new(&format!("DBSIZE => -MOVED 0 {}", leader.address));
        assert_eq!(heading(&[&follower]), Ok("full".to_owned()));
    }

    #[test]
    fn of_the_members_without_files_the_one_that_has_applied_most_is_taken() {
        let [a, b, c] =
            [5, 7, 6].map(|it| Scripted::new(&format!("{COMMAND} LAST => {it}; {COMMAND} FULL => at+{it}")));
        assert_eq!(heading(&[&a, &b, &c]), Ok("at 7".to_owned()));
        assert_eq!(heading(&[&a, &Scripted::new(&format!("{COMMAND} FULL => leader"))]), Ok("leader".to_owned()));
    }
}
