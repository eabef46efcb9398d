//! The client side of membership changes, such as adding or removing a member. Each request is retried until the leader
//! has carried it out.
//!
//! The `member` commands use this client, and so does a new server that joins with `--join` or `--members`. A new
//! server joins as a *learner*, which receives the log but does not vote. Each request is a subcommand of the server's
//! internal command `LEASEKV.MEMBER`, such as `LIST`, `JOIN` or `TRANSFER`. A follower redirects it with `MOVED`, and
//! the leader replies `TRYAGAIN` while the change is still in progress.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use log::{info, warn};

use super::remote::{ErrorReply, Reported, RequestError, Server, TlsFailures};
use crate::member::goal::HANDING_OVER;
use crate::server::config::fatal::Fatal;
use crate::server::config::settings::{Settings, read_id};
use crate::server::process::node::Node;
use crate::server::session::commands::members::COMMAND;
use leasekv::disk::header::SEEDED_FORMAT;
use leasekv::disk::real::RealFiles;
use leasekv::disk::{self, Directory, DirectoryOwner};
use leasekv::text::printable;

/// The pause before a membership request is retried.
const PAUSE: Duration = Duration::from_millis(40);
/// A leader that is asked to remove itself first transfers its leadership. This is the pause before the request is
/// repeated at the new leader. The pause gives the former leader time to redirect its clients before it is removed.
/// The clients may not know the address of any other current member.
const HANDOVER_PAUSE: Duration = Duration::from_secs(1);
/// The longest wait for a connection or a reply, after which another member is tried.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(3);
/// How long a new member keeps trying to join the cluster.
const JOIN_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a learner without a log keeps trying to announce its address.
const ANNOUNCE_TIMEOUT: Duration = Duration::from_secs(3_600);
/// The minimum interval between two progress reports.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// The maximum number of member addresses that are remembered for retries.
pub(crate) const MAX_ADDRESSES: usize = 64;

/// Sends this learner's address to the cluster in `--join`, with a `MOVE` request. This is for a learner that has
/// received nothing from the leader yet, possibly because it joined with a wrong address. The request runs on its own
/// thread, and a failure is logged.
///
/// # Errors
///
/// If the thread cannot be started.
pub(crate) fn announce(settings: &Settings, node: &Node) -> std::io::Result<()> {
    let (settings, address) = (settings.clone(), node.peers.own_address().to_owned());
    let id = node.identity.id.to_string();
    let expected = format!("{:032x}", node.identity.cluster);
    let announce = move || {
        let mut cluster =
            ClusterClient::for_server(settings.join.clone(), &settings, Instant::now() + ANNOUNCE_TIMEOUT);
        let request = ["MOVE", &id, &address, &expected];
        let report = |reason: &str| info!("waiting to join: {}", printable(reason));
        if let Err(problem) = cluster.submit_with_retries(&request, report) {
            warn!("--join: the cluster has not accepted the address {address}: {}", printable(&problem));
        }
    };
    let thread = std::thread::Builder::new().name("join".to_owned());
    thread.spawn(announce).map(drop)
}

/// Joins the cluster given by `--join` as a learner, and creates the data directory.
///
/// # Errors
///
/// An error message: the cluster cannot be reached or refuses, or the directory cannot be created.
pub(crate) fn join(settings: &Settings) -> Result<(), String> {
    // Check that the data directory is usable before joining. Otherwise the cluster could end up with a learner that
    // never starts.
    let files = RealFiles::lock(&settings.data).map_err(|error| error.to_string())?;
    let address = joining_address(settings);
    let others: Vec<String> = settings.join.iter().filter(|other| **other != address).cloned().collect();
    if others.is_empty() {
        return Err(format!("--join {address}: expected the address of another member"));
    }
    let mut cluster = ClusterClient::for_server(others, settings, Instant::now() + JOIN_TIMEOUT);
    let owner = cluster.join(rand::random(), |reason| info!("waiting to join: {}", printable(reason)));
    let owner = owner.map_err(|problem| format!("--join: {problem}"))?;
    create_directory(files, owner)?;
    let id = owner.replica;
    info!(
        "joined as member {id}, without a vote; `leasekv-server member add {id}` or `member replace OLD {id}` gives it one"
    );
    Ok(())
}

fn joining_address(settings: &Settings) -> String {
    settings.advertise.clone().unwrap_or_else(|| settings.listen.to_string())
}

/// Stores a new member's identity (`owner`: its ID, the cluster's ID and the hash seed) in its empty directory.
pub(crate) fn create_directory(files: RealFiles, owner: DirectoryOwner) -> Result<(), Fatal> {
    // Use the oldest disk format whose header can store the hash seed. The format is upgraded later only if the
    // cluster's log requires it.
    let seeded = disk::Settings { first_format: SEEDED_FORMAT, ..disk::Settings::default() };
    Directory::open_in(files, owner, seeded, |_| Ok(())).map(drop).map_err(Fatal::from)
}

/// Parses the reply to `JOIN`: the new member's ID, the cluster's ID, and the seed for hashing keys.
fn parse_identity(reply: &str) -> Option<DirectoryOwner> {
    let mut words = reply.split(' ');
    Some(DirectoryOwner {
        replica: read_id(words.next()?)?,
        cluster: u128::from_str_radix(words.next()?, 16).ok()?,
        seed: Some(u64::from_str_radix(words.next()?, 16).ok()?),
    })
}

/// A client that sends membership requests to the cluster, trying one member after another.
pub(crate) struct ClusterClient<'s> {
    /// The members' addresses, in the order in which they are tried. Never empty.
    pub addresses: VecDeque<String>,
    settings: &'s Settings,
    /// The deadline for the request, including all retries.
    until: Instant,
    /// Begins the error at the deadline. The last reason for waiting follows it.
    timed_out: &'static str,
    /// The connection errors that were already reported, so that each is reported only once.
    connection_errors: Reported,
    /// `Some` if the client gives up once TLS has failed at all addresses. The first successful request sets it to
    /// `None`, because that proves the TLS options correct.
    tls_failures: Option<TlsFailures>,
}

impl<'s> ClusterClient<'s> {
    /// Creates a client that retries until the deadline `until`, even while no member is reachable. Servers use this.
    pub(super) fn for_server(at: Vec<String>, settings: &'s Settings, until: Instant) -> ClusterClient<'s> {
        ClusterClient {
            addresses: at.into(),
            settings,
            until,
            timed_out: "timed out, and it is safe to try again: ",
            connection_errors: Reported::default(),
            tls_failures: None,
        }
    }

    /// Like [`for_server`](Self::for_server), for a caller that tries again by itself, and so reports no timeout.
    pub(super) fn for_round(at: Vec<String>, settings: &'s Settings, time: Duration) -> ClusterClient<'s> {
        ClusterClient { timed_out: "", ..ClusterClient::for_server(at, settings, Instant::now() + time) }
    }

    /// Like [`for_server`](Self::for_server), but fails at once if TLS fails at every address.
    pub(crate) fn for_operator(at: Vec<String>, settings: &'s Settings, until: Instant) -> ClusterClient<'s> {
        ClusterClient { tls_failures: Some(TlsFailures::default()), ..ClusterClient::for_server(at, settings, until) }
    }

    /// Adds this server to the cluster as a learner, and returns its identity. `ticket` is a random number by which the
    /// leader recognizes a retry, so every retry must use the same one.
    pub(super) fn join(&mut self, ticket: u64, report: impl Fn(&str)) -> Result<DirectoryOwner, String> {
        let (address, ticket) = (joining_address(self.settings), ticket.to_string());
        let wanted = self.settings.id.map_or(String::new(), |id| id.to_string());
        let expected = self.settings.cluster.map_or(String::new(), |id| format!("{id:032x}"));
        let reply = self.submit_with_retries(&["JOIN", &address, &ticket, &wanted, &expected], report)?;
        parse_identity(&reply).ok_or_else(|| format!("unexpected reply {reply:?}"))
    }

    /// Sends `request` to one member after another, following redirects, until it succeeds, is rejected, or the
    /// deadline passes. `report` receives the reasons for waiting.
    pub(crate) fn submit_with_retries(&mut self, request: &[&str], report: impl Fn(&str)) -> Result<String, String> {
        let request = [&[COMMAND], request].concat();
        let mut reported = (Instant::now(), String::new());
        let (mut reason, mut failures) = (String::new(), 0);
        loop {
            let address = self.addresses[0].clone();
            let server = Server::resolve_and_connect(&address, self.settings, TIMEOUT);
            // If a retry is needed, send it to another member: the one at `address` may be cut off from the majority.
            self.addresses.rotate_left(1);
            let mut pause = PAUSE;
            match server.and_then(|mut server| server.request(&request)) {
                Ok(text) => {
                    self.prefer(&address);
                    self.tls_failures = None;
                    return Ok(text);
                }
                Err(RequestError::Tls(problem))
                    if self.tls_failures.as_mut().is_some_and(|it| it.add(&address, &self.addresses)) =>
                {
                    return Err(format!("the server at {address} cannot be reached: {problem}"));
                }
                Err(RequestError::Connection(problem, _) | RequestError::Tls(problem)) => {
                    failures += 1;
                    let problem = format!("the server at {address} cannot be reached: {problem}");
                    if self.connection_errors.add(&problem) {
                        report(&problem);
                    }
                    // A member's reply explains the delay better than a connection error. So keep the earlier reason,
                    // unless every address has failed since then.
                    if failures >= self.addresses.len() || reason.is_empty() {
                        reason = problem;
                    }
                }
                Err(RequestError::Reply(error)) => {
                    failures = 0;
                    match ErrorReply::parse(&error) {
                        ErrorReply::Moved(leader) => self.prefer(leader),
                        ErrorReply::TryAgain(waiting) => {
                            if waiting.starts_with(HANDING_OVER) {
                                pause = HANDOVER_PAUSE;
                            }
                            waiting.clone_into(&mut reason);
                        }
                        _ => return Err(explain_error(&error, &address)),
                    }
                }
            }
            if Instant::now() >= self.until {
                return Err(format!("{}{reason}", self.timed_out));
            }
            if failures == 0 && reported.0.elapsed() >= REPORT_INTERVAL && reported.1 != reason {
                report(&reason);
                reported = (Instant::now(), reason.clone());
            }
            std::thread::sleep(pause.min(self.until.saturating_duration_since(Instant::now())));
        }
    }

    /// Makes `address` the next one to try.
    fn prefer(&mut self, address: &str) {
        self.addresses.retain(|other| other != address);
        self.addresses.push_front(address.to_owned());
        self.addresses.truncate(MAX_ADDRESSES);
    }
}

/// Turns a server's error into a message for the operator.
pub(crate) fn explain_error(error: &str, address: &str) -> String {
    match ErrorReply::parse(error) {
        ErrorReply::UnknownCommand | ErrorReply::Syntax => {
            format!("the server at {address} is not a leasekv-server, or runs an older release that lacks this command")
        }
        ErrorReply::Refused(reason) => reason.to_owned(),
        ErrorReply::NeedsPassword | ErrorReply::WrongPassword => format!(
            "the server at {address} needs its password, from --password-file FILE or LEASEKV_PASSWORD (with --user, that user's): {error}"
        ),
        ErrorReply::NoPermission => format!(
            "the server at {address}: {error}. Grant that permission in its --users-file. To change or verify \
             members, leave out --user, and give the members' password"
        ),
        _ => format!("the server at {address}: {error}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_latest_leader_is_asked_first_among_at_most_64_addresses() {
        let settings = Settings::with("", None);
        let mut cluster =
            ClusterClient::for_server(["a", "b", "c"].map(str::to_owned).into(), &settings, Instant::now());
        cluster.prefer("b");
        assert_eq!(cluster.addresses, ["b", "a", "c"]);
        (0..100).for_each(|number| cluster.prefer(&number.to_string()));
        assert_eq!((cluster.addresses.len(), &*cluster.addresses[0]), (64, "99"));
    }

    #[test]
    fn an_error_is_explained_by_its_likely_cause() {
        for (error, part) in [
            ("ERR unknown command 'a'", "is not a leasekv-server"),
            ("ERR syntax error", "lacks this command"),
            ("NOAUTH", "needs its password"),
            ("WRONGPASS", "needs its password"),
            ("NOPERM", "--users-file"),
            ("OOM", "the server at a:1: OOM"),
        ] {
            assert!(explain_error(error, "a:1").contains(part), "{error}");
        }
        assert_eq!(explain_error("ERR there is no member 7", "a:1"), "there is no member 7");
    }

    #[test]
    fn only_an_operator_gives_up_for_tls_and_only_before_the_first_reply() {
        const DONE: &str = "+PONG\r\n+done\r\n";
        let (settings, until) = (Settings::with("", None), Instant::now() + Duration::from_secs(60));
        let succeeds = |cluster: &mut ClusterClient<'_>| cluster.submit_with_retries(&["LIST"], |_| ()).is_ok();
        let address = Server::scripted(&[Server::TLS_ALERT, DONE, Server::TLS_ALERT, DONE]);
        let mut operator = ClusterClient::for_operator(vec![address], &settings, until);
        assert_eq!([(); 3].map(|()| succeeds(&mut operator)), [false, true, true]);
        assert!(succeeds(&mut ClusterClient::for_server(
            vec![Server::scripted(&[Server::TLS_ALERT, DONE])],
            &settings,
            until
        )));
    }
}
