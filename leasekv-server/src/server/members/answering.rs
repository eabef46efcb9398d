//! Answers the requests of `leasekv-server member` and of new members. A follower redirects them to the leader.
//!
//! | request | reply |
//! | --- | --- |
//! | `LIST` | a table of the members |
//! | `JOIN address ticket id cluster` (the last two may be empty) | member ID, cluster ID and key hash seed, in hex |
//! | `ADD new`, `REMOVE old`, `REPLACE old new` | a sentence for the operator |
//!
//! In `JOIN`, `ticket` is a random number that lets the leader recognize a retry.

use std::net::SocketAddr;

use super::{COMMAND, TRY_AGAIN};
use crate::member::goal::{Goal, GoalError, Health};
use crate::redis::Error;
use crate::server::Shared;
use crate::server::commands::Caller;
use crate::server::node::Node;
use crate::server::settings::{is_local, read_address, read_id};
use leasekv::id::Id;

/// Answers a `LEASEKV.MEMBER` request. Returns `false` for any other command.
pub fn answer(caller: &mut Caller<'_>, args: &[&[u8]], shared: &mut Shared) -> bool {
    if !args[0].eq_ignore_ascii_case(COMMAND.as_bytes()) {
        return false;
    }
    let words = args[1..]
        .iter()
        .map(|arg| str::from_utf8(arg).unwrap_or_default());
    let member = &shared.node.member;
    let leader = member.consensus().leader().filter(|id| *id != member.id());
    let answer = match leader.and_then(|id| member.address(id)) {
        Some(address) => Err(Error::moved(0, address)),
        None => run(&words.collect::<Vec<_>>(), shared).map_err(|unreached| match unreached {
            GoalError::Waiting(reason) => Error::new(format!("{TRY_AGAIN}{reason}")),
            GoalError::Refused(reason) => Error::new(format!("ERR {reason}")),
        }),
    };
    caller.reply(|reply| match answer {
        Ok(text) => reply.bulk(text.as_bytes()),
        Err(error) => reply.error(&error),
    });
    true
}

fn run(words: &[&str], shared: &mut Shared) -> Result<String, GoalError> {
    let invalid = || GoalError::Refused("syntax error".to_owned());
    let id = |text: &str| read_id(text).ok_or_else(invalid);
    let new = |text: &str, old| match read_address(text) {
        Some(address) => find(&address, old, &shared.node),
        None => id(text),
    };
    let goal = match *words {
        ["LIST"] => return Ok(list(&shared.node)),
        ["JOIN", address, ticket, wanted, cluster] => {
            let own = format!("{:032x}", shared.node.identity.cluster);
            if !cluster.is_empty() && cluster != own {
                return Err(GoalError::Refused(format!(
                    "these members belong to the cluster {own}, but --cluster names another one"
                )));
            }
            let address = read_address(address).ok_or_else(invalid)?;
            check_growth(&address, shared).map_err(GoalError::Refused)?;
            Goal::Join {
                id: (!wanted.is_empty()).then(|| id(wanted)).transpose()?,
                address,
                ticket: ticket.parse().map_err(|_| invalid())?,
            }
        }
        ["ADD", learner] => Goal::Add(new(learner, None)?),
        ["REMOVE", old] => Goal::Remove(id(old)?),
        ["REPLACE", old, learner] => Goal::Replace {
            old: id(old)?,
            new: new(learner, read_id(old))?,
        },
        _ => return Err(invalid()),
    };
    let node = &mut shared.node;
    let id = node.member.pursue(&goal, &node.peers)?;
    Ok(match goal {
        Goal::Join { .. } => format!("{id} {:x} {:x}", node.identity.cluster, node.identity.seed),
        Goal::Add(_) => format!("member {id} has a vote\n"),
        Goal::Remove(_) => format!("member {id} is removed\n"),
        Goal::Replace { old, .. } => format!("member {id} has replaced member {old}\n"),
    })
}

/// Finds the ID of the member that has just joined from `address`.
///
/// A previous member with the same address may still be in the configuration. So the search skips the member being
/// replaced (`old`) and all unreachable voters.
fn find(address: &str, old: Option<Id>, node: &Node) -> Result<Id, GoalError> {
    let members = node
        .member
        .consensus()
        .log()
        .configuration()
        .into_iter()
        .flat_map(|it| &it.seats);
    let there = members.filter(|(id, member)| member.address == address && Some(**id) != old);
    let found = there
        .filter(|(id, member)| !member.is_voter || node.is_reachable(**id))
        .min_by_key(|(_, member)| member.is_voter);
    found.map(|(id, _)| *id).ok_or_else(|| {
        GoalError::Waiting(format!(
            "no new member at {address} has joined yet; start it with --join"
        ))
    })
}

/// Checks that this server and a new member at `address` can connect to each other.
fn check_growth(address: &str, shared: &Shared) -> Result<(), String> {
    let own = shared.node.peers.own_address();
    if shared
        .settings
        .tls
        .as_ref()
        .is_some_and(|files| files.authorities.is_none())
    {
        Err(format!(
            "the server at {own} cannot check the certificates of other members: restart it with --tls-ca FILE"
        ))
    } else if own
        .parse()
        .is_ok_and(|own: SocketAddr| own.ip().is_unspecified())
    {
        Err(format!(
            "the server listens on {own}, which other members cannot connect to: restart it with --advertise HOST:PORT"
        ))
    } else if is_local(address) && !is_local(own) {
        Err(format!(
            "other machines cannot reach {address}: use --listen or --advertise with another address"
        ))
    } else {
        Ok(())
    }
}

fn list(node: &Node) -> String {
    let (member, consensus) = (&node.member, node.member.consensus());
    let members = consensus.members();
    let mut ids = [members.peers(), &[members.own_id()]].concat();
    ids.sort_unstable();
    let address = |id| node.address(id).unwrap_or("-");
    let width = ids.iter().map(|id| address(*id).len()).fold(7, usize::max);
    let mut text = format!("ID    {:width$}  ROLE      STATE\n", "ADDRESS");
    for id in ids {
        let role = match members.is_voter(id) {
            true if consensus.leader() == Some(id) => "leader",
            true => "follower",
            false => "learner",
        };
        let has_all = |(other, index)| other == id && index >= consensus.log().commit_index();
        let state = match member.health(id, &node.peers) {
            Health::Lost => "unreachable",
            _ if !consensus.is_leader() => "no leader",
            Health::Behind if !consensus.match_indices().any(has_all) => "catching up",
            Health::Behind | Health::Current => "up to date",
        };
        text += &format!("{id}  {:width$}  {role:8}  {state}\n", address(id));
    }
    text
}
