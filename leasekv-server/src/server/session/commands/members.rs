//! Implements the internal command `LEASEKV.MEMBER`, which `leasekv-server member` and joining servers send. A follower
//! redirects most requests to the leader.
//!
//! A membership change takes several steps, but a request never blocks. It advances the change as far as possible, and
//! gets `TRYAGAIN` until the change is complete. The sender repeats the request until then.
//!
//! | request | reply |
//! | --- | --- |
//! | `LIST` | a table of the members |
//! | `JOIN address ticket id cluster` (the last two may be empty) | member ID, cluster ID and key hash seed, in hex |
//! | `ADD new`, `REMOVE old`, `REPLACE old new` | a sentence for the operator |
//! | `MOVE id address cluster`, from a learner whose log is still empty | empty |
//! | `CLAIM id address cluster`, from a learner with `--members` | a message for its log, once it is a voter |
//! | `STATE`, from an empty server with `--members` | either `member` or `empty ADDRESS MEMBERS` |
//! | `SUCCESSOR` | the ID of a voter that could take over |
//! | `TRANSFER id` | a sentence for the operator, once that member is the leader |
//! | `CHECKPOINT id` | a line with the ID and the address of each member |
//! | `DIGEST member id question` | `ready INDEX answer`, `busy INDEX`, or `applied INDEX` (see below) |
//!
//! In `JOIN`, `ticket` is a random number that lets the leader recognize a retry.
//!
//! `STATE` and `DIGEST` are about the server that receives them, so they are not redirected.
//!
//! `member verify` uses the last two requests to compare the members' keys. `CHECKPOINT` appends a checkpoint with the
//! given ID to the log, and `DIGEST` queries one member's keys as of that checkpoint. The `question` is one of:
//!
//! - `SUMMARY`, which asks for a digest of each bucket;
//! - a comma-separated list of bucket numbers, which asks for the keys in those buckets;
//! - `FORGET`, which releases the checkpoint.
//!
//! The reply to `DIGEST` is `busy` while the answer is being computed, and `applied` if the member does not have that
//! checkpoint. The `INDEX` after `applied` is the member's last applied index, which shows whether the member may still
//! reach the checkpoint.
//!
//! With `CLAIM`, a learner asks to become a voter. If an unreachable member has the same address, the learner replaces
//! that member. Otherwise the learner is simply promoted. `MOVE` changes a learner's address in the configuration. A
//! learner sends `MOVE` if no entries have arrived from the leader, because the learner may have joined with a wrong
//! address. In both requests, `cluster` is the sender's cluster ID, which must match the receiver's.
//!
//! Terms, besides those in the glossary of `docs/code/server.md`:
//!
//! - A *checkpoint* is a log entry at which every member keeps a snapshot of its keys, so that all members are compared
//!   at the same index.
//! - A *bucket* is a group of keys, chosen by hash.

use std::fmt;
use std::net::SocketAddr;

use super::caller::Caller;
use crate::member::goal::{Goal, GoalError, Health};
use crate::member::peers::handshake::DiskState;
use crate::member::peers::split_brain::ServingState;
use crate::redis::Error;
use crate::server::config::settings::{Password, Settings, is_local, read_address, read_addresses, read_id};
use crate::server::process::bootstrap_risk;
use crate::server::process::checkpoints::Question;
use crate::server::process::node::Node;
use crate::server::session::shared::Shared;
use leasekv::consensus::RoleName;
use leasekv::id::Id;

/// The command that asks a server to list or change the cluster's members.
pub(crate) const COMMAND: &str = "LEASEKV.MEMBER";
/// An error reply with this prefix asks the client to retry its request.
pub(crate) const TRY_AGAIN: &str = "TRYAGAIN ";
/// The maximum number of differing keys that `member verify` prints. It is also the maximum number of buckets that one
/// `DIGEST` request lists.
pub(crate) const MAX_LISTED_DIFFERENCES: usize = 10;

/// The reply to `STATE`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum State {
    /// The server has no data, and is ready to bootstrap a cluster of `members`. Its own address is `address`.
    Empty { address: String, members: Vec<String> },
    /// The server belongs to a cluster.
    Member,
}

impl State {
    pub(crate) fn empty(settings: &Settings) -> State {
        State::Empty { address: settings.advertise.clone().unwrap_or_default(), members: settings.members.clone() }
    }

    pub(crate) fn parse(text: &str) -> Option<State> {
        match text.split(' ').collect::<Vec<_>>()[..] {
            ["member"] => Some(State::Member),
            ["empty", address, members] => {
                Some(State::Empty { address: read_address(address)?, members: read_addresses(members)? })
            }
            _ => None,
        }
    }

    fn of(shared: &Shared) -> State {
        let member = shared.member();
        // A founder is a server that has bootstrapped a cluster from `--members`. As long as its log is empty, it still
        // reports `empty`, so that the other listed servers can bootstrap too.
        let is_founder = !shared.settings.members.is_empty() && !shared.node.identity.initial_members.is_empty();
        // A candidate does not report itself as empty, even without a log. It may be counting a vote that the asking
        // server cast before losing its data directory. If that server bootstrapped again, it could vote twice in one
        // term.
        match is_founder && !member.has_log() && member.consensus().role() != RoleName::Candidate {
            true => State::empty(&shared.settings),
            false => State::Member,
        }
    }
}

impl fmt::Display for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            State::Empty { address, members } => write!(f, "empty {address} {}", members.join(",")),
            State::Member => f.write_str("member"),
        }
    }
}

/// Runs `LEASEKV.MEMBER`.
pub(crate) fn run(caller: &mut Caller<'_>, args: &[&[u8]], shared: &mut Shared) -> Result<(), Error> {
    let words = args[1..].iter().map(|arg| str::from_utf8(arg).unwrap_or_default());
    let member = shared.member();
    let is_about_this_server = args.get(1).is_some_and(|request| request == b"DIGEST" || request == b"STATE");
    let leader = member.leader().filter(|id| *id != member.id() && !is_about_this_server);
    let answer = match leader.and_then(|id| member.address(id)) {
        Some(address) => Err(Error::moved(0, address)),
        None => carry_out(&words.collect::<Vec<_>>(), shared).map_err(|error| match error {
            GoalError::Waiting(mut reason) => {
                for (id, problem) in shared.node.peers.unlinked_learners() {
                    let problem = problem.replace(char::is_control, " ");
                    reason += &format!("; no link to member {id}: {problem}");
                }
                Error::new(format!("{TRY_AGAIN}{reason}"))
            }
            GoalError::Refused(reason) => Error::new(format!("ERR {reason}")),
        }),
    };
    answer.map(|text| caller.reply(|reply| reply.bulk(text.as_bytes())))
}

/// Runs one request from the table at the top of this file, and returns the text of the reply.
fn carry_out(words: &[&str], shared: &mut Shared) -> Result<String, GoalError> {
    let invalid = || GoalError::Refused("syntax error".to_owned());
    let id = |text: &str| read_id(text).ok_or_else(invalid);
    let learner_id = |text: &str, old| match read_address(text) {
        Some(address) => find_new_member(&address, old, &shared.node),
        None => id(text),
    };
    // This server's cluster ID, in the form that requests use.
    let own_cluster = format!("{:032x}", shared.node.identity.cluster);
    // A server refuses most requests while it checks at startup whether its data is outdated, and after it has found
    // that its data may be wrong. `REMOVE` is allowed, because it can be the remedy: a sole voter stops serving if a
    // learner reports the voter's directory as outdated, and the operator must then be able to remove that learner.
    if shared.node.serving_state != ServingState::Serving && !matches!(words, ["STATE" | "LIST" | "REMOVE", ..]) {
        let (address, reason) = (shared.node.peers.own_address(), shared.node.problem().unwrap_or_default());
        return Err(GoalError::Waiting(format!("the server at {address} says: {reason}")));
    }
    let goal = match *words {
        ["MOVE" | "CLAIM", _, _, cluster] if cluster != own_cluster => {
            return Err(GoalError::Refused(format!("these members belong to another cluster, {own_cluster}")));
        }
        ["MOVE", learner, address, _] => {
            let address = read_address(address).ok_or_else(invalid)?;
            check_connectivity(&address, shared).map_err(GoalError::Refused)?;
            let node = &mut shared.node;
            node.member.move_learner(id(learner)?, &address, &node.peers)?;
            return Ok(String::new());
        }
        ["SUCCESSOR"] => {
            let node = &mut shared.node;
            return Ok(node.member.choose_successor(&node.peers)?.to_string());
        }
        ["TRANSFER", to] => {
            let (to, node) = (id(to)?, &mut shared.node);
            node.member.transfer_to(to, &node.peers)?;
            return Ok(format!("member {to} leads\n"));
        }
        ["STATE"] => return Ok(State::of(shared).to_string()),
        ["LIST"] => return Ok(list(&shared.node)),
        ["CHECKPOINT", id] => {
            return checkpoint(id.parse().map_err(|_| invalid())?, &mut shared.node);
        }
        ["DIGEST", member, checkpoint, question] => {
            let checkpoint = checkpoint.parse().map_err(|_| invalid())?;
            return digest(id(member)?, checkpoint, question, &mut shared.node);
        }
        ["JOIN", address, ticket, wanted, cluster] => {
            if !cluster.is_empty() && cluster != own_cluster {
                return Err(GoalError::Refused(format!(
                    "these members belong to the cluster {own_cluster}, but --cluster names another one"
                )));
            }
            let address = read_address(address).ok_or_else(invalid)?;
            check_connectivity(&address, shared).map_err(GoalError::Refused)?;
            Goal::Join {
                id: (!wanted.is_empty()).then(|| id(wanted)).transpose()?,
                address,
                ticket: ticket.parse().map_err(|_| invalid())?,
            }
        }
        ["CLAIM", learner, address, _] => {
            let (learner, Node { member, peers, .. }) = (id(learner)?, &shared.node);
            match member.configuration() {
                Some(present) => Goal::for_promotion_request(learner, address, present, |id| member.health(id, peers))?,
                None => Goal::Add(learner),
            }
        }
        ["ADD", learner] => Goal::Add(learner_id(learner, None)?),
        ["REMOVE", old] => Goal::Remove(id(old)?),
        ["REPLACE", old, learner] => Goal::Replace { old: id(old)?, new: learner_id(learner, read_id(old))? },
        _ => return Err(invalid()),
    };
    // A learner's own claim passes if this server has any `--members`: a StatefulSet that grows from one pod starts the
    // new pods first, and gives the first pod the longer list only once they are ready.
    let is_exempt = matches!(words, ["CLAIM", ..]) && !shared.settings.members.is_empty();
    if !is_exempt && let Some(reason) = bootstrap_risk::refusal_to_grow(&goal, &shared.settings, &shared.node) {
        return Err(GoalError::Refused(reason));
    }
    let node = &mut shared.node;
    let id = node.member.pursue(&goal, &node.peers)?;
    Ok(match goal {
        Goal::Join { .. } => format!("{id} {:x} {:x}", node.identity.cluster, node.identity.seed),
        Goal::Add(_) => format!("member {id} has a vote\n"),
        Goal::Remove(_) => format!("member {id} is removed\n"),
        Goal::Replace { old, .. } => format!("member {id} has replaced member {old}\n"),
    })
}

/// Handles `CHECKPOINT`: proposes a checkpoint entry, and returns the ID and the address of each member.
fn checkpoint(id: u64, node: &mut Node) -> Result<String, GoalError> {
    if !node.member.request_checkpoint(id) {
        return Err(GoalError::Waiting("a leader with a majority is needed".to_owned()));
    }
    let line = |id| format!("{id} {}\n", node.address(id).unwrap_or("-"));
    Ok(ids(node).into_iter().map(line).collect())
}

/// Handles `DIGEST`: answers a query about this member's keys at a checkpoint.
fn digest(member: Id, id: u64, question: &str, node: &mut Node) -> Result<String, GoalError> {
    let own_id = node.identity.id;
    if member != own_id {
        return Err(GoalError::Refused(format!("the server at its address is member {own_id}")));
    }
    let question = match question {
        "FORGET" => {
            node.checkpoints.remove(id);
            return Ok("ready 0".to_owned());
        }
        "SUMMARY" => Question::Summary,
        buckets => {
            let buckets = buckets.splitn(MAX_LISTED_DIFFERENCES, ',').map(|bucket| bucket.parse().ok());
            let buckets = buckets.collect::<Option<_>>();
            Question::List(buckets.ok_or_else(|| GoalError::Refused("syntax error".to_owned()))?)
        }
    };
    match node.checkpoints.ask(id, question) {
        Some((index, Some(answer))) => Ok(format!("ready {} {answer}", index.0)),
        Some((index, None)) => Ok(format!("busy {}", index.0)),
        // The checkpoint is missing. If the member has a leader, report how far it has applied the log. That includes a
        // member which serves no clients yet, because it is receiving its first snapshot.
        None if node.member.leader().is_some() => Ok(format!("applied {}", node.member.stats().applied.0)),
        None => Err(GoalError::Waiting(node.problem().unwrap_or_default())),
    }
}

/// The IDs of all members, in ascending order.
fn ids(node: &Node) -> Vec<Id> {
    let members = node.member.members();
    let mut ids = [members.peers(), &[members.own_id()]].concat();
    ids.sort_unstable();
    ids
}

/// Finds the ID of the member that has just joined from `address`.
///
/// A previous member with the same address may still be in the configuration. So the search skips the member being
/// replaced (`old`) and all unreachable voters.
fn find_new_member(address: &str, old: Option<Id>, node: &Node) -> Result<Id, GoalError> {
    let members = node.member.configuration().into_iter().flat_map(|configuration| &configuration.seats);
    let there = members.filter(|(id, member)| member.address == address && Some(**id) != old);
    let found = there
        .filter(|(id, member)| !member.is_voter || node.is_reachable(**id))
        .min_by_key(|(_, member)| member.is_voter);
    found
        .map(|(id, _)| *id)
        .ok_or_else(|| GoalError::Waiting(format!("no new member at {address} has joined yet; start it with --join")))
}

/// Checks that this server and a new member at `address` can connect to each other.
fn check_connectivity(address: &str, shared: &Shared) -> Result<(), String> {
    let own = shared.node.peers.own_address();
    if shared.settings.tls.as_ref().is_some_and(|files| files.authorities.is_none()) {
        Err(format!(
            "the server at {own} cannot check the certificates of other members: restart it with --tls-ca FILE"
        ))
    } else if shared.settings.password.as_ref().is_some_and(Password::is_shared) {
        Err(format!("the server at {own} has no password for members: restart it with --password-file FILE"))
    } else if own.parse().is_ok_and(|own: SocketAddr| own.ip().is_unspecified()) {
        Err(format!(
            "the server listens on {own}, which other members cannot connect to: restart it with --advertise HOST:PORT"
        ))
    } else if is_local(address) && !is_local(own) {
        Err(format!("other machines cannot reach {address}: use --listen or --advertise with another address"))
    } else {
        Ok(())
    }
}

/// A member's state, as this server sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MemberState {
    UpToDate,
    CatchingUp,
    Unreachable,
    DiskHangs,
    FilesRemoved,
    CutOff,
    NoLeader,
}

/// A row of `member list`.
#[derive(Debug)]
pub(super) struct ListedMember<'a> {
    pub id: Id,
    pub address: &'a str,
    pub role: &'static str,
    pub state: MemberState,
}

/// All members that this server knows, in the order of their IDs.
pub(super) fn listed(node: &Node) -> impl Iterator<Item = ListedMember<'_>> {
    let member = &node.member;
    let is_cut_off = !node.peers.reaches_majority() || member.is_leader() && !node.has_working_leader();
    ids(node).into_iter().map(move |id| {
        let role = match member.members().is_voter(id) {
            true if member.leader() == Some(id) => "leader",
            true => "follower",
            false => "learner",
        };
        let has_all_committed = |(other, index)| other == id && index >= member.commit_index();
        let is_in_touch = id == member.id() || node.peers.is_linked(id);
        let state = match member.health(id, &node.peers) {
            _ if is_in_touch && node.peers.disk(id) == DiskState::Hangs => MemberState::DiskHangs,
            _ if is_in_touch && node.peers.disk(id) == DiskState::LostFiles => MemberState::FilesRemoved,
            Health::Lost => MemberState::Unreachable,
            _ if id == member.id() && is_cut_off => MemberState::CutOff,
            _ if !member.is_leader() || is_cut_off => MemberState::NoLeader,
            _ if !is_in_touch => MemberState::Unreachable,
            Health::Behind if !member.consensus().match_indices().any(has_all_committed) => MemberState::CatchingUp,
            Health::Behind | Health::Current => MemberState::UpToDate,
        };
        ListedMember { id, address: node.address(id).unwrap_or("-"), role, state }
    })
}

/// Builds the table that `member list` prints.
fn list(node: &Node) -> String {
    let member = &node.member;
    let width = listed(node).map(|it| it.address.len()).fold(7, usize::max);
    let mut text = format!("ID    {:width$}  ROLE      STATE\n", "ADDRESS");
    for ListedMember { id, address, role, state } in listed(node) {
        let state = match state {
            MemberState::UpToDate => "up to date",
            MemberState::CatchingUp => "catching up",
            MemberState::Unreachable => "unreachable",
            MemberState::DiskHangs => "disk hangs",
            MemberState::FilesRemoved => "files removed",
            MemberState::CutOff => "cut off",
            MemberState::NoLeader => "no leader",
        };
        text += &format!("{id}  {address:width$}  {role:8}  {state}\n");
    }
    if let Some(problem) = node.problem().filter(|_| !node.has_working_leader()) {
        text += &format!("This is the view of member {}, and may be outdated: {problem}\n", member.id());
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_state_is_read_as_it_was_written_and_no_part_of_it_is_mistaken_for_it() {
        let members = ["[::1]:7001", "kv-0.example:7001"].map(str::to_owned).to_vec();
        for state in [State::Member, State::Empty { address: members[1].clone(), members }] {
            let text = state.to_string();
            assert_eq!(State::parse(&text).as_ref(), Some(&state));
            assert!((0..text.len()).all(|end| State::parse(&text[..end]).as_ref() != Some(&state)));
            assert_eq!(State::parse(&format!("{text} more")), None);
        }
    }
}
