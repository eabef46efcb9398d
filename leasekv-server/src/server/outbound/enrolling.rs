//! `--members`: how a server with an empty directory becomes a voter.
//!
//! All servers can be started with the same options, so an empty server must find out by itself whether the cluster is
//! new or already exists. Founding a second cluster by mistake would be a split brain. The server therefore asks all
//! other listed servers for their state, in repeated rounds:
//!
//! - If all are empty and have the same list, this server becomes a *founder*, one of the initial members. Its ID is
//!   its position in the sorted list.
//! - If any of them belongs to a cluster, this server joins that cluster as a learner, under a new ID. It then asks the
//!   leader to make it a voter, replacing the voter that had its address.
//! - If the listed servers belong to different clusters, this server waits. This can happen when a stale DNS name
//!   points to another cluster that has the same password, or when a former member runs after `member recover --force`.
//!   An empty server cannot tell these cases apart, so it does not choose a side.
//! - In all other cases, such as an unreachable server, it waits too.
//!
//! A server does not count as empty if its data files were removed, but its `history` subdirectory of old snapshots and
//! log still has data.
//!
//! Founding requires an answer from every listed server, so it cannot happen while any of them has the cluster's data.
//! A founder keeps reporting that it is empty until it has a log, and the first election requires all founders. So the
//! founders need not decide at the same moment, and a founder that loses its directory before that election can become
//! a founder again.
//!
//! The module also has the client side of the split-brain check, [`find_other_member`]. A running server uses it to
//! learn whether a member of a separate cluster is serving at another address.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use log::info;

use super::asking::{ClusterClient, TIMEOUT, explain_error};
use super::remote::{Breakage, ErrorReply, RequestError, Server};
use super::resp::info_field;
use crate::member::peers::split_brain::STOPPED_FIELD;
use crate::redis::number::hex;
use crate::redis::{Kind, Spec, find};
use crate::server::config::fatal::Fatal;
use crate::server::config::files::FileContents;
use crate::server::config::settings::{Password, Settings};
use crate::server::process::node::{FIRST_START_GRACE, Node};
use crate::server::session::commands::members::{COMMAND, State};
use crate::server::storage::identity;
use leasekv::disk::DirectoryOwner;
use leasekv::text::printable;

/// The pause between two rounds.
const PAUSE: Duration = Duration::from_millis(250);
/// How long a request to the leader is retried within one round.
const ROUND_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a server stays in [`Joiners`] after its last request.
const JOINER_TIMEOUT: Duration = Duration::from_secs(15);

/// A listed address, and the state of its server or the reason why that is unknown.
type Answer<'a> = (&'a str, Result<State, String>);

/// What a listed server's `INFO` says about its cluster.
#[derive(Debug)]
struct Membership {
    cluster_id: String,
    /// The server's member ID.
    id: String,
    /// The IDs of its cluster's members. Empty if it is the only one.
    member_ids: Vec<String>,
}

impl Membership {
    /// Returns `None` if the server reports no cluster ID, as in a new cluster.
    fn parse(info: &str) -> Option<Membership> {
        let field = |name| info_field(info.as_bytes(), name);
        let members = field("member_addresses").unwrap_or_default().split(',');
        Some(Membership {
            cluster_id: field("cluster_id")?.to_owned(),
            id: field("member")?.to_owned(),
            member_ids: members.filter_map(|member| Some(member.split_once('=')?.0.to_owned())).collect(),
        })
    }

    /// Whether this looks like a former member of the cluster in which `other` was recovered. The recovered member
    /// keeps its ID and removes all others, whereas those still count it as a member.
    fn is_left_by(&self, other: &Membership) -> bool {
        self.cluster_id != other.cluster_id
            && self.member_ids.contains(&other.id)
            && !other.member_ids.contains(&self.id)
    }
}

/// The listed servers that have asked to join this server while it is still empty, each with the time of its last
/// request.
///
/// This detects a mistake in the options. If this server lists another in `--members`, and the other was started with
/// `--join`, each waits for the other forever. The joining server answers no requests until it has joined, so its own
/// requests are the only sign that it is running. They let this server explain the deadlock to the operator.
#[derive(Clone, Debug, Default)]
pub(crate) struct Joiners(Arc<Mutex<BTreeMap<String, Instant>>>);

impl Joiners {
    pub(crate) fn note(&self, address: &[u8], settings: &Settings) {
        if let Some(listed) = settings.members.iter().find(|it| it.as_bytes() == address) {
            self.0.lock().expect("no holder panics").insert(listed.clone(), Instant::now());
        }
    }

    pub(crate) fn contains(&self, address: &str, now: Instant) -> bool {
        self.0.lock().expect("no holder panics").get(address).is_some_and(|at| now < *at + JOINER_TIMEOUT)
    }
}

/// Runs rounds until this server has an identity, as a founder or a learner.
///
/// - `refusal`: if present, the reason why this server must not found a cluster. It may still join one.
/// - `password`: returns the current password, which a reload may change between rounds.
/// - `report`: receives the reason for waiting after each unsuccessful round.
pub(crate) fn find_identity(
    settings: &Settings,
    refusal: Option<&str>,
    joiners: &Joiners,
    password: impl Fn() -> Option<Password>,
    report: impl Fn(String),
) -> DirectoryOwner {
    let (ticket, mut settings, started) = (rand::random(), settings.clone(), Instant::now());
    loop {
        settings.password = password();
        match round(&settings, refusal, joiners, ticket, started.elapsed()) {
            Ok(owner) => return owner,
            Err(reason) => report(format!("this directory is empty, and {}", printable(&reason))),
        }
        thread::sleep(PAUSE);
    }
}

/// Runs one round. Returns this server's new identity, or the reason why it must wait. `ticket` is a random number by
/// which the leader recognizes a repeated join request, and `waited` is the time since the first round.
fn round(
    settings: &Settings,
    refusal: Option<&str>,
    joiners: &Joiners,
    ticket: u64,
    waited: Duration,
) -> Result<DirectoryOwner, String> {
    let (answers, memberships): (Vec<_>, Vec<_>) = ask_others(settings).into_iter().unzip();
    let known = answers.iter().zip(memberships).filter_map(|((address, _), membership)| Some((*address, membership?)));
    check_one_cluster(&Vec::from_iter(known))?;
    let members = answers.iter().filter(|(_, state)| *state == Ok(State::Member));
    let members: Vec<String> = members.map(|(address, _)| (*address).to_owned()).collect();
    if members.is_empty() {
        let obstacles: Vec<String> = answers.iter().filter_map(|answer| obstacle(answer, settings, joiners)).collect();
        if let Some(refusal) = refusal {
            return Err([vec![refusal.to_owned()], obstacles].concat().join("; "));
        }
        if !obstacles.is_empty() {
            let obstacles = obstacles.join("; ");
            return Err(format!(
                "a cluster is founded only when all of --members answer that they are empty: {obstacles}"
            ));
        }
        let owner = identity::of_founder(settings);
        info!("all members are empty: founding a cluster as member {}", owner.replica);
        return Ok(owner);
    }
    let (at, is_minority) = (members.join(", "), 2 * members.len() <= settings.members.len());
    let mut cluster = ClusterClient::for_round(members, settings, ROUND_TIMEOUT);
    let owner = cluster.join(ticket, |_| ()).map_err(|problem| {
        let mut reason = format!("this server waits to join the cluster at {at}: {problem}");
        // A minority is normal for a while, if the members start at different times.
        if is_minority && waited >= FIRST_START_GRACE {
            reason += ". Start the members that do not run, or put lost directories back. If most are lost for \
                       good, stop all members, run `leasekv-server member recover` on one that has data, and start them again";
        }
        reason
    })?;
    info!("joined as member {}, which becomes a voter when it has caught up", owner.replica);
    Ok(owner)
}

/// Checks that the servers, each given with its address, do not belong to different clusters.
fn check_one_cluster(servers: &[(&str, Membership)]) -> Result<(), String> {
    let mut clusters = BTreeMap::<_, Vec<_>>::new();
    for (address, membership) in servers {
        clusters.entry(&membership.cluster_id).or_default().push(*address);
    }
    if clusters.len() < 2 {
        return Ok(());
    }
    let mut sides = Vec::from_iter(clusters.values().map(|addresses| addresses.join(", ")));
    sides.sort();
    let recovery = servers.iter().find_map(|(recovered, survivor)| {
        let former = servers.iter().filter(|(_, it)| it.is_left_by(survivor));
        let former = Vec::from_iter(former.map(|(address, it)| format!("member {} at {address}", it.id))).join(" and ");
        (!former.is_empty()).then(|| {
            format!("If you have run `member recover` at {recovered}, stop the former {former}, and this server joins. Otherwise")
        })
    });
    Err(format!(
        "the servers in --members belong to different clusters: one at {}. {}, check what these names resolve to, or stop \
         the servers of the wrong cluster",
        sides.join("; another at "),
        recovery.as_deref().unwrap_or("If this lasts")
    ))
}

/// Asks all other listed servers at the same time. Each answer comes with that server's membership, if it has one.
fn ask_others(settings: &Settings) -> Vec<(Answer<'_>, Option<Membership>)> {
    let others = settings.members.iter().filter(|it| Some(*it) != settings.advertise.as_ref());
    thread::scope(|scope| {
        let start = |address| thread::Builder::new().spawn_scoped(scope, move || ask(address, settings));
        let asked: Vec<_> = others.map(|address| (address.as_str(), start(address.as_str()))).collect();
        let answers = asked.into_iter().map(|(address, thread)| match thread {
            Ok(thread) => (address, thread.join().expect("asking does not panic")),
            Err(error) => (address, Err(Fatal::no_thread(error).text)),
        });
        let split = |(address, answer)| match answer {
            Ok((state, membership)) => ((address, Ok(state)), membership),
            Err(problem) => ((address, Err(problem)), None),
        };
        answers.map(split).collect()
    })
}

/// What the split-brain check has found at an address.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Finding {
    /// Nothing answers, or the server is still loading. It may serve clients all the same.
    Silence,
    /// The server has no store yet, or is this process itself.
    NoOtherMember,
    Member(OtherMember),
}

/// Another server that the split-brain check has found. It belongs to a cluster.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OtherMember {
    /// Whether it has stopped serving because of a split brain.
    pub has_stopped: bool,
    pub has_keys: bool,
    /// False, for example, while it starts or has no leader.
    pub is_ready: bool,
    /// Whether clients are using that server; see [`is_used`].
    pub is_used: bool,
    pub uptime_seconds: u64,
}

/// The reason why a server that replies cannot be checked for a split brain.
#[derive(Debug)]
pub(crate) enum CheckError {
    /// The server rejects this server's password, or the TLS handshake fails.
    Refused(String),
    /// The reply cannot be parsed, or is an unexpected error.
    Unreadable(String),
}

/// Looks for another cluster member at `address`, for the split-brain check. This process can be reachable under
/// several names, so it is recognized by the `run_id` in `INFO`.
///
/// # Errors
/// If a server replies at `address`, but cannot be checked. A server that is down or still loading is not an error.
pub(crate) fn find_other_member(address: &str, settings: &Settings, run_id: &[u8]) -> Result<Finding, CheckError> {
    let server = Server::resolve_and_connect(address, settings, TIMEOUT);
    server
        .and_then(|server| other_member(server, run_id))
        .or_else(|error| classify_failure(error).map(|()| Finding::Silence))
}

/// Classifies a failed request. Returns `Ok` if the failure means that no member is serving at that address.
fn classify_failure(error: RequestError) -> Result<(), CheckError> {
    match error {
        RequestError::Tls(problem) => Err(CheckError::Refused(problem)),
        RequestError::Connection(problem, Breakage::Unreadable) => Err(CheckError::Unreadable(problem)),
        RequestError::Connection(..) => Ok(()),
        RequestError::Reply(error) => match ErrorReply::parse(&error) {
            ErrorReply::NeedsPassword | ErrorReply::WrongPassword => Err(CheckError::Refused(error)),
            ErrorReply::NotReady | ErrorReply::TryAgain(_) => Ok(()),
            _ => Err(CheckError::Unreadable(error)),
        },
    }
}

/// Whether clients are using a server. In a split brain, this helps to decide which of two servers stops serving. A
/// server is in use if it has keys now, or if it has had keys and has received a write since it started. The second
/// case covers a server that is used for locks, which is empty most of the time.
///
/// `peak_bytes` is the peak memory use of its keys, and `called` lists the commands that clients have sent. The peak
/// alone is not enough, because replaying the log at startup raises it too.
pub(crate) fn is_used(has_keys: bool, peak_bytes: usize, mut called: impl Iterator<Item = &'static Spec>) -> bool {
    has_keys || peak_bytes > 0 && called.any(|spec| spec.kind == Kind::Write)
}

fn not_leasekv_error() -> RequestError {
    RequestError::Reply("its reply is not that of a leasekv-server".to_owned())
}

/// Asks a connected server whether it is another cluster member; see [`find_other_member`].
fn other_member(mut server: Server, run_id: &[u8]) -> Result<Finding, RequestError> {
    if State::parse(&server.request(&[COMMAND, "STATE"])?).ok_or_else(not_leasekv_error)? != State::Member {
        return Ok(Finding::NoOtherMember);
    }
    // Use `INFO`, because a starting server replies to it at once, whereas it delays commands that access keys.
    parse_other_member(&server.info(&["server", "replication", "keyspace", "memory", "commandstats"])?, run_id)
}

/// Reads a member's reply to `INFO`. `run_id` is the ID of this process.
fn parse_other_member(info: &str, run_id: &[u8]) -> Result<Finding, RequestError> {
    if info_field(info.as_bytes(), "run_id").ok_or_else(not_leasekv_error)? == hex(run_id) {
        return Ok(Finding::NoOtherMember);
    }
    let field = |name| info_field(info.as_bytes(), name).unwrap_or_default();
    let has_keys = info.contains(":keys=");
    let called = info.lines().filter_map(|line| find(line.strip_prefix("cmdstat_")?.split_once(':')?.0.as_bytes()));
    Ok(Finding::Member(OtherMember {
        has_stopped: field(STOPPED_FIELD) == "1",
        has_keys,
        is_ready: field("ready") == "1",
        is_used: is_used(has_keys, field("used_memory_peak").parse().unwrap_or(0), called),
        uptime_seconds: field("uptime_in_seconds").parse().unwrap_or(0),
    }))
}

/// Asks one listed server for its state, and for its membership if it belongs to a cluster.
fn ask(address: &str, settings: &Settings) -> Result<(State, Option<Membership>), String> {
    let ask = |mut server: Server| {
        let state = State::parse(&server.request(&[COMMAND, "STATE"])?);
        // Use the same connection, because the host name may resolve to another server by now.
        let info = (state == Some(State::Member)).then(|| server.info(&["replication"]).ok()).flatten();
        Ok(state.map(|state| (state, info.as_deref().and_then(Membership::parse))))
    };
    match Server::resolve_and_connect(address, settings, TIMEOUT).and_then(ask) {
        Ok(answer) => answer.ok_or_else(|| format!("the server at {address} is not a leasekv-server")),
        Err(RequestError::Connection(problem, _) | RequestError::Tls(problem)) => {
            Err(format!("{address} cannot be reached: {problem}"))
        }
        Err(RequestError::Reply(error)) => Err(explain_error(&error, address)),
    }
}

/// Returns the reason why this answer prevents founding a cluster, or `None` if it does not.
fn obstacle((asked, state): &Answer<'_>, settings: &Settings, joiners: &Joiners) -> Option<String> {
    match state {
        Err(_) if joiners.contains(asked, Instant::now()) => Some(format!(
            "{asked} is empty too, but has --join, and so waits for this server. If it is a standby, restart this server \
             without it in --members, and list it again once it has joined. If it is to vote, restart it with this --members \
             in place of --join"
        )),
        Err(problem) => Some(problem.clone()),
        Ok(State::Member) => Some(format!("{asked} belongs to a cluster")),
        Ok(State::Empty { address, .. }) if address != asked => {
            Some(format!("the server that answers at {asked} has the address {address}"))
        }
        Ok(State::Empty { members, .. }) if *members != settings.members => {
            Some(format!("{asked} has another list, {}", members.join(",")))
        }
        Ok(State::Empty { .. }) => None,
    }
}

/// Starts a thread that asks the leader to make this member a voter, and retries until that is done.
///
/// Only a member with `--members` that has joined an existing cluster does this. A founder is a voter from the start.
/// It is recognized by its record in the cluster's configuration (its `seat`), which lacks the random `ticket` that a
/// join request carries. Any other member repeats the request at every start, even if its own log shows it as a voter,
/// because that configuration entry may not be committed.
///
/// # Errors
///
/// If the thread cannot be started.
pub(crate) fn claim_vote(settings: &Settings, node: &Node) -> io::Result<()> {
    let (id, consensus) = (node.identity.id, node.member.consensus());
    let is_voter = consensus.members().is_voter(id);
    let seat = consensus.log().configuration().and_then(|it| it.seats.get(&id));
    if settings.members.is_empty() || is_voter && seat.is_none_or(|it| it.ticket.is_none()) {
        return Ok(());
    }
    let (mut settings, address) = (settings.clone(), node.peers.own_address().to_owned());
    let (id, cluster) = (id.to_string(), format!("{:032x}", node.identity.cluster));
    let claim = move || {
        let (mut reported, mut members) = (String::new(), settings.members.clone());
        loop {
            // The password may be changed during a long wait.
            let read_again = |it: &Password| it.read_again(FileContents::read(it.files(), u64::MAX).source()?);
            if let Some(Ok(Some(new))) = settings.password.as_ref().map(read_again) {
                settings.password = Some(new);
            }
            // An unresponsive member uses up the time of a whole round, so start each round with a different member.
            members.rotate_left(1);
            let mut leader = ClusterClient::for_round(members.clone(), &settings, ROUND_TIMEOUT);
            match leader.submit_with_retries(&["CLAIM", &id, &address, &cluster], |_| ()) {
                Ok(_) if is_voter => return,
                Ok(text) => return info!("{}", printable(text.trim_end())),
                Err(reason) if !is_voter && reason != reported => {
                    info!("waiting to become a voter: {}", printable(&reason));
                    reported = reason;
                }
                Err(_) => {}
            }
            thread::sleep(PAUSE);
        }
    };
    thread::Builder::new().name("vote".to_owned()).spawn(claim).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings() -> Settings {
        Settings::with("--insecure --advertise a:1 --members a:1,b:1", None)
    }

    #[test]
    fn a_listed_server_counts_as_a_joiner_for_15_seconds_after_its_last_request() {
        let joiners = Joiners::default();
        joiners.0.lock().expect("no holder panics").insert("b:1".to_owned(), Instant::now() - Duration::from_secs(1));
        let before = Instant::now();
        [b"b:1", b"c:1"].iter().for_each(|address| joiners.note(*address, &settings()));
        assert!(joiners.contains("b:1", before + Duration::from_millis(14_999)));
        assert!(!joiners.contains("b:1", Instant::now() + Duration::from_secs(15)));
        assert!(!joiners.contains("a:1", before) && !joiners.contains("c:1", before));
    }

    #[test]
    fn only_an_empty_server_with_the_same_list_and_its_own_address_is_no_obstacle() {
        let (settings, joiners) = (settings(), Joiners::default());
        joiners
            .0
            .lock()
            .expect("no holder panics")
            .insert("c:1".to_owned(), Instant::now() + Duration::from_secs(3_600));
        for (asked, reply, start) in [
            ("b:1", "empty b:1 a:1,b:1", None),
            ("c:1", "empty c:1 a:1,b:1", None),
            ("b:1", "empty a:1 a:1,b:1", Some("the server that answers at b:1 has the address a:1")),
            ("b:1", "empty b:1 a:1,b:1,c:1", Some("b:1 has another list, a:1,b:1,c:1")),
            ("b:1", "member", Some("b:1 belongs to a cluster")),
            ("b:1", "", Some("it is down")),
            ("c:1", "", Some("c:1 is empty too, but has --join, and so waits for this server")),
        ] {
            let answer = (asked, State::parse(reply).ok_or_else(|| "it is down".to_owned()));
            let obstacle = obstacle(&answer, &settings, &joiners);
            assert_eq!(obstacle.as_deref().and_then(|it| it.split('.').next()), start, "{reply}");
        }
    }

    #[test]
    fn only_two_known_cluster_ids_contradict_each_other() {
        let check = |ids: [Option<&str>; 3]| {
            let parse = |id: Option<&str>| Membership::parse(&format!("member:0001\r\ncluster_id:{}", id?));
            let servers = ["a", "b", "c"].into_iter().zip(ids).filter_map(|(at, id)| Some((at, parse(id)?)));
            check_one_cluster(&Vec::from_iter(servers))
        };
        assert_eq!(
            [[None; 3], [Some("1"), None, None], [Some("1"), None, Some("1")]].map(check),
            [Ok(()), Ok(()), Ok(())]
        );
        let reason = check([Some("2"), Some("1"), Some("2")]).expect_err("they differ");
        assert!(reason.contains("one at a, c; another at b. If this lasts"), "{reason}");
    }

    #[test]
    fn a_server_that_is_down_or_loading_is_no_error_of_the_check() {
        use RequestError::{Connection, Reply, Tls};
        use std::io::ErrorKind;
        for (error, expected) in [
            (Connection(String::new(), Breakage::Other), "none"),
            (io::Error::from(ErrorKind::WouldBlock).into(), "none"),
            (Reply("LOADING".into()), "none"),
            (Reply("TRYAGAIN later".into()), "none"),
            (Tls("it uses TLS".into()), "refused"),
            (Reply("NOAUTH".into()), "refused"),
            (Reply("WRONGPASS".into()), "refused"),
            (io::Error::from(ErrorKind::InvalidData).into(), "unreadable"),
            (Reply("ERR max number of clients reached".into()), "unreadable"),
            (Reply("ERR unknown command".into()), "unreadable"),
        ] {
            let text = error.to_string();
            let found = match classify_failure(error) {
                Ok(()) => "none",
                Err(CheckError::Refused(_)) => "refused",
                Err(CheckError::Unreadable(_)) => "unreadable",
            };
            assert_eq!(found, expected, "{text}");
        }
    }

    #[test]
    fn info_shows_whether_another_member_is_ready_and_in_use() {
        for (info, expected) in [
            ("run_id:01;ready:1;uptime_in_seconds:7", Some((true, false, 7))),
            ("run_id:01;ready:0;not_ready_reason:there is no leader", Some((false, false, 0))),
            ("run_id:01;db3:keys=1,expires=0", Some((false, true, 0))),
            ("run_id:01;used_memory_peak:1;cmdstat_get:calls=1;cmdstat_set:calls=1", Some((false, true, 0))),
            ("run_id:01;used_memory_peak:1;cmdstat_get:calls=1;cmdstat_info:calls=1", Some((false, false, 0))),
            ("run_id:01;used_memory_peak:0;cmdstat_del:calls=1", Some((false, false, 0))),
            ("run_id:01;ready:0;split_brain_stop:1", Some((false, false, 0))),
            ("run_id:ab;ready:1", None),
        ] {
            let member = match parse_other_member(&info.replace(';', "\r\n"), &[0xab]).expect(info) {
                Finding::Member(member) => Some(member),
                Finding::Silence | Finding::NoOtherMember => None,
            };
            let flags = (info.contains("stop:1"), info.contains("db3"));
            assert!(member.is_none_or(|it| (it.has_stopped, it.has_keys) == flags), "{info}");
            assert_eq!(member.map(|it| (it.is_ready, it.is_used, it.uptime_seconds)), expected, "{info}");
        }
        assert!(parse_other_member("ready:1", &[0xab]).is_err());
    }
}
