//! Lets test scripts make up a replica's log, or inject a message that no replica has sent.

use std::time::Duration;

use goldenscript::{Argument, Command};
use leasekv::consensus::message::{Append, AppendOutcome, AppendResponse, Receipt, VoteRequest, VoteResponse};
use leasekv::consensus::{Body, Entry, Incarnation, Index, LogId, Message, Payload, Term, Time};
use leasekv::id::Id;

use crate::harness::Harness;
use crate::script::{Result, Subject, positional, replica};

/// Fills a replica's log with one entry for each element of `terms`. The entries appear to have come from the leaders
/// of those terms some time ago.
pub(crate) fn forge_log<M: Subject>(
    harness: &mut Harness<M>,
    id: Id,
    terms: &[u64],
    format_answer: &mut dyn FnMut(&M::Answer) -> String,
) {
    let members: Vec<Id> = harness.cluster.nodes.keys().copied().collect();
    let mut previous = LogId::default();
    for &term in terms {
        let term = Term(term);
        let leader = pretend_leader(&members, id, term);
        let at = LogId { term, index: previous.index.next() };
        let payload = match previous.term < term {
            true => Payload::Noop,
            // A put names the replica that must answer the client. Make that choice depend only on the term, so that
            // forged entries with the same index and term are identical in all logs.
            false => {
                let answerer = members[(term.0 % members.len() as u64) as usize];
                Payload::Command(M::command(&format!("x{at}"), at, answerer))
            }
        };
        let append = Append {
            entries: vec![Entry { term, payload }],
            // Forbid the replica to commit the forged entry on its own. The entry must stay uncommitted until a leader
            // that the script elects later commits it.
            deferred: true,
            ..empty_append(previous)
        };
        let message = Message { term, leader, incarnation: incarnation(harness, leader), body: Body::Append(append) };
        harness.forge(leader, id, M::peer_message(message, None));
        harness.run(Duration::ZERO, format_answer);
        previous = at;
    }
    harness.cluster.lose_all();
    // A replica refuses pre-votes if it has just heard from a leader. Advance its clock, so that the forged appends are
    // no longer recent.
    harness.cluster.node(id).clock.start += Duration::from_millis(2_200);
}

/// Picks a replica other than `id` to pose as the leader of `term` in a forged log.
fn pretend_leader(members: &[Id], id: Id, term: Term) -> Id {
    let others: Vec<Id> = members.iter().copied().filter(|&other| other != id).collect();
    others[term.0 as usize % others.len()]
}

/// The replica's current incarnation: a number that changes when it restarts without its state. Forged messages must
/// carry it to be accepted.
fn incarnation<M: Subject>(harness: &Harness<M>, id: Id) -> Incarnation {
    match harness.cluster.nodes.get(&id) {
        Some(node) => node.machine.consensus().incarnation(),
        None => Incarnation(0),
    }
}

fn empty_append<C>(previous: LogId) -> Append<C> {
    Append {
        previous,
        entries: Vec::new(),
        commit: Index::ZERO,
        response_wanted: true,
        deferred: false,
        in_doubt: false,
        route: Vec::new(),
        receipts: Vec::new(),
        sent_at: Time::ZERO,
    }
}

pub(crate) fn forge_message<M: Subject>(harness: &Harness<M>, command: &Command) -> Result<M::PeerMessage> {
    let arguments = ForgeArguments { command, sender: replica(command, 0)? };
    let term = Term(arguments.number("term")?);
    let (index, commit) = (Index(arguments.number("index")?), Index(arguments.number("commit")?));
    let at = LogId { term: Term(arguments.number("at")?), index };
    let entry_term = match arguments.text("entry_term") {
        Some(term) => Term(term.parse()?),
        None => term,
    };
    let follower = arguments.id("for")?.unwrap_or(arguments.sender);
    let asker = &harness.cluster.nodes[&replica(command, 1)?];
    let response = |outcome| {
        let receipt = receipt(harness, follower, outcome);
        Body::AppendResponse(AppendResponse {
            receipts: vec![receipt],
            commit,
            // A response repeats the send time of its append. There was no real append, so use the present time on the
            // clock of the replica that gets the response.
            sent_at: asker.clock.reading_at(harness.cluster.now),
        })
    };
    let request = VoteRequest { last: at, leader_suspected: arguments.has("suspicion") };
    let granted = VoteResponse { granted: true, last: at };
    let body = match positional(command, 2)? {
        "append" => Body::Append(Append {
            entries: arguments.entries::<M>(entry_term, index),
            commit,
            response_wanted: !arguments.has("quiet"),
            deferred: arguments.has("deferred"),
            in_doubt: arguments.has("in_doubt"),
            route: arguments.id("then")?.into_iter().collect(),
            receipts: arguments.receipts(harness)?,
            ..empty_append(at)
        }),
        "matched" => response(AppendOutcome::Matched(index)),
        "refused" => response(AppendOutcome::Refused { previous: index, hint: at }),
        "pre_vote" => Body::PreVote(request),
        "pre_vote_granted" => Body::PreVoteResponse(granted),
        "vote" => Body::Vote(request),
        "vote_granted" => Body::VoteResponse(granted),
        other => return Err(format!("cannot forge {other}").into()),
    };
    let message = Message {
        term,
        leader: arguments.id("leader")?.unwrap_or(arguments.sender),
        incarnation: incarnation(harness, arguments.sender),
        body,
    };
    let report = match (arguments.text("applied"), arguments.text("settled")) {
        (None, None) => None,
        _ => Some((Index(arguments.number("applied")?), Index(arguments.number("settled")?))),
    };
    Ok(M::peer_message(message, report))
}

/// The arguments of a test script's `forge` command, which injects a made-up message.
struct ForgeArguments<'a> {
    command: &'a Command,
    sender: Id,
}

impl ForgeArguments<'_> {
    fn text(&self, key: &str) -> Option<&str> {
        let mut arguments = self.command.args.iter();
        arguments.find_map(|argument| match argument {
            Argument::KeyValue(name, value) if name == key => Some(value.as_str()),
            _ => None,
        })
    }

    fn number(&self, key: &str) -> Result<u64> {
        Ok(self.text(key).unwrap_or("0").parse()?)
    }

    fn id(&self, key: &str) -> Result<Option<Id>> {
        let number = self.text(key).map(str::parse).transpose()?;
        Ok(number.map(Id))
    }

    fn has(&self, flag: &str) -> bool {
        let mut arguments = self.command.args.iter();
        arguments.any(|argument| matches!(argument, Argument::Positional(text) if text == flag))
    }

    fn entries<M: Subject>(&self, term: Term, before: Index) -> Vec<Entry<M::Command>> {
        let mut index = before;
        let names = self.text("entries").unwrap_or_default();
        let entries = names.split_terminator(',').map(|name| {
            index = index.next();
            let at = LogId { term, index };
            let command = M::command(name, at, self.sender);
            let payload = Payload::Command(command);
            Entry { term, payload }
        });
        entries.collect()
    }

    fn receipts<M: Subject>(&self, harness: &Harness<M>) -> Result<Vec<Receipt>> {
        let receipts = self.text("receipts").unwrap_or_default();
        let receipts = receipts.split_terminator(',').map(|text| {
            let (follower, index) = text.split_once(':').ok_or("ID:INDEX")?;
            let matched = AppendOutcome::Matched(Index(index.parse()?));
            Ok(receipt(harness, Id(follower.parse()?), matched))
        });
        receipts.collect()
    }
}

fn receipt<M: Subject>(harness: &Harness<M>, follower: Id, outcome: AppendOutcome) -> Receipt {
    Receipt { follower, incarnation: incarnation(harness, follower), outcome }
}
