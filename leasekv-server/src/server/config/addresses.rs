//! Reads and checks the address options: where a server listens, and how it finds the other members of its cluster.
//!
//! There are three ways to name the other members. `--peers` gives the IDs and addresses for a new cluster. `--join`
//! gives addresses of an existing cluster. `--members` lists the addresses of all voters, and works for both a new and
//! an existing cluster.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use super::options::GivenOptions;
use super::settings::{Purpose, Settings};
use super::values::{ADDRESSES, read_address, read_addresses, read_flag, read_id, read_peers};
use leasekv::consensus::members::MAX_MEMBERS;
use leasekv::id::Id;

/// Reads the address options, and the IDs of this member and its cluster, into `settings`.
pub(super) fn read(given: &mut GivenOptions, settings: &mut Settings) -> Result<(), String> {
    let mut socket = |name| given.take(name, "IP:PORT, such as 127.0.0.1:7001", |value| value.parse().ok());
    settings.listen = socket("listen")?.unwrap_or(settings.listen);
    settings.listen_standalone = socket("listen-standalone")?;
    settings.http = socket("http")?;
    settings.id = given.take("id", "one to four hexadecimal digits, not ffff", read_id)?;
    let peers = "ID=HOST:PORT,..., such as 2=127.0.0.1:7002,3=127.0.0.1:7003, each ID once";
    settings.peers = given.take("peers", peers, read_peers)?.unwrap_or_default();
    settings.join = given.take("join", ADDRESSES, read_addresses)?.unwrap_or_default();
    settings.members = given.take("members", ADDRESSES, read_addresses)?.unwrap_or_default();
    settings.is_learner = given.take("learner", "yes or no", read_flag)?.unwrap_or(false);
    settings.advertise = given.take("advertise", "HOST:PORT, such as 10.0.0.1:7001", |value| {
        read_address(value).filter(|it| !is_wildcard(it))
    })?;
    let read_cluster = |value: &str| u128::from_str_radix(value, 16).ok();
    settings.cluster = given.take("cluster", "up to 32 hexadecimal digits", read_cluster)?;
    Ok(())
}

/// Checks that the options for the cluster are consistent, and that the other members can reach this server. Also sorts
/// `--members`, so that all members derive the same IDs from it.
pub(super) fn check_and_normalize(settings: &mut Settings, purpose: Purpose) -> Result<(), String> {
    if !settings.members.is_empty() && purpose == Purpose::Serve {
        check_and_adopt_members(settings)?;
    }
    settings.members.sort_unstable();
    match other_peers(settings) + 1 {
        ..=MAX_MEMBERS if purpose == Purpose::Serve => check_reachable(settings),
        ..=MAX_MEMBERS => Ok(()),
        size => Err(format!("--peers makes a cluster of {size} members, but the limit is {MAX_MEMBERS}")),
    }
}

/// Checks a server's `--members`. The list must contain this member's own address, which is then stored in
/// `settings.advertise`.
fn check_and_adopt_members(settings: &mut Settings) -> Result<(), String> {
    let Settings { members, listen, .. } = &*settings;
    let conflicts = [
        (settings.id.is_some(), "--id: the ID is chosen at the first start, and kept in the directory"),
        (!settings.peers.is_empty(), "--peers: --members already lists the members of a new cluster"),
        (!settings.join.is_empty(), "--join: --members already joins an existing cluster"),
        (settings.is_learner, "--learner: every listed member gets a vote. Start a learner with --join"),
    ];
    if let Some((_, conflict)) = conflicts.iter().find(|(is_given, _)| *is_given) {
        return Err(format!("--members cannot be used with {conflict}"));
    }
    if members.len() > MAX_MEMBERS {
        return Err(format!("--members lists {} members, but the limit is {MAX_MEMBERS}", members.len()));
    }
    let mut seen = BTreeSet::new();
    for address in members {
        if !seen.insert(address) {
            return Err(format!("--members lists {address} twice"));
        }
        if is_wildcard(address) {
            return Err(format!("--members {address}: the other members cannot connect to this address"));
        }
    }
    let own = settings.advertise.clone().unwrap_or_else(|| listen.to_string());
    if !members.contains(&own) {
        return Err(format!(
            "--members does not list this member's address, {own}: add it, or name one of the listed addresses with \
             --advertise HOST:PORT"
        ));
    }
    settings.advertise = Some(own);
    Ok(())
}

/// The number of other members in `--peers`. Without `--id`, this member's ID is taken to be 1.
pub(super) fn other_peers(settings: &Settings) -> usize {
    settings.peers.keys().filter(|peer| **peer != settings.id.unwrap_or(Id(1))).count()
}

/// Checks that this member has an address to advertise. A wildcard IP or port 0 in `--listen` is of no use to the other
/// members, so the address must then come from `--advertise` or `--peers`.
fn check_reachable(settings: &Settings) -> Result<(), String> {
    let (listen, own) = (settings.listen, settings.id.unwrap_or(Id(1)));
    if (listen.ip().is_unspecified() || listen.port() == 0) && settings.advertise.is_none() {
        let problem = format!("--listen {listen}: the other members cannot connect to this address");
        if !settings.join.is_empty() {
            return Err(format!("{problem}; give this member's address with --advertise HOST:PORT"));
        }
        if !settings.peers.is_empty() && !settings.peers.contains_key(&own) {
            return Err(format!("{problem}; add this member's address to --peers: {own}=HOST:PORT"));
        }
    }
    Ok(())
}

/// Checks that `--listen-standalone` and `--http` do not conflict with `--listen`. A wildcard IP conflicts with every
/// IP of its family. Port 0 never conflicts, because the system then picks a free port.
pub(super) fn check_ports_differ(settings: &Settings) -> Result<(), String> {
    let listen = settings.listen;
    let overlaps = |other: &SocketAddr| {
        let has_same_ip = other.ip() == listen.ip() || other.ip().is_unspecified() || listen.ip().is_unspecified();
        has_same_ip && other.is_ipv4() == listen.is_ipv4() && other.port() == listen.port() && other.port() != 0
    };
    let others = [("listen-standalone", settings.listen_standalone), ("http", settings.http)];
    match others.into_iter().find_map(|(option, address)| Some((option, address.filter(overlaps)?))) {
        None => Ok(()),
        Some((option, address)) => Err(format!(
            "--{option} {address}: --listen uses this port, as {listen}; give --listen another one, such as \
             127.0.0.1:7001"
        )),
    }
}

/// Whether the address has the IP `0.0.0.0` or `::`, on which a server can listen, but to which others cannot connect.
fn is_wildcard(address: &str) -> bool {
    address.parse().is_ok_and(|it: SocketAddr| it.ip().is_unspecified())
}
