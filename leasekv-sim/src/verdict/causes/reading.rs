//! Reads the messages between replicas, whose types and fields each author names differently.
//!
//! A type's role follows from how it is used: who sends it, and whether it begins a term. A put is recognised by its
//! key and value. What cannot be recognised stays unknown, and the rules then say nothing about it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde_json::value::RawValue;

use crate::record::exchange::{Datagram, Exchange, Request};
use crate::record::journal::Fate;
use leasekv::id::Id;
use leasekv::text::excerpt;

/// Names of types and fields are cut to this many characters.
const MAX_NAME: usize = 40;
/// Parts of the usual names for a term, and for the terms of log entries.
const TERM: [&str; 5] = ["term", "epoch", "ballot", "view", "generation"];
const ENTRY_TERM: [&str; 6] = ["prev", "last", "log", "entry", "conflict", "commit"];
/// Parts of names that mean yes, that mean no, and of flags that mean neither.
const YES: [&str; 5] = ["grant", "succe", "accept", "ok", "vote"];
const NO: [&str; 8] = ["reject", "deny", "denied", "refus", "fail", "nack", "conflict", "mismatch"];
const NEITHER: [&str; 4] = ["beat", "pre", "read", "empty"];

/// A message between replicas, as far as it is understood.
#[derive(Debug)]
pub(super) struct Message<'a> {
    pub time: Duration,
    pub from: Id,
    pub to: Id,
    /// Whether the network passed it on.
    pub passed: bool,
    pub text: &'a str,
    pub kind: String,
    pub term: Option<i64>,
    pub role: Role,
    /// Whether it says yes or no, if it does.
    pub agrees: Option<bool>,
    /// The field that says so, such as `success: false`.
    flag: Option<String>,
    names_itself: bool,
    numbers: Vec<(String, i64)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    /// It asks for a vote.
    Asks,
    /// Its sender names itself as the leader, as is usual for this type.
    Leads,
    Other,
}

/// The time in which a replica led one term.
#[derive(Debug)]
pub(super) struct Reign {
    pub leader: Id,
    pub term: Option<i64>,
    /// The times of its first and last message as the leader.
    pub since: Duration,
    pub until: Duration,
    /// The index of the election that it won.
    pub election: Option<usize>,
}

/// One candidate's attempt to be elected.
#[derive(Debug)]
pub(super) struct Election {
    pub candidate: Id,
    pub term: Option<i64>,
    pub time: Duration,
    /// The indices of its requests, and of what it was sent until it led or tried again.
    pub requests: Vec<usize>,
    pub answers: Vec<usize>,
}

/// The messages of a run, with the elections and leaders that they show. All lists are in the order of time.
#[derive(Debug)]
pub(super) struct Reading<'a> {
    pub messages: Vec<Message<'a>>,
    pub requests: &'a [Request],
    pub reigns: Vec<Reign>,
    pub elections: Vec<Election>,
    pub majority: usize,
}

impl<'a> Reading<'a> {
    pub(super) fn new(exchange: &'a Exchange, replicas: usize) -> Self {
        let between = exchange.datagrams.iter().filter(|it| it.from != it.to);
        let mut messages: Vec<Message<'a>> = between.map(Message::new).collect();
        find_terms(&mut messages);
        find_roles(&mut messages);
        let (reigns, elections) = find_reigns(&messages);
        Reading { messages, requests: &exchange.requests, reigns, elections, majority: replicas / 2 + 1 }
    }

    /// The messages from `since` to `until`, both included.
    pub(super) fn during(&self, since: Duration, until: Duration) -> &[Message<'a>] {
        let rest = &self.messages[self.messages.partition_point(|it| it.time < since)..];
        &rest[..rest.partition_point(|it| it.time <= until)]
    }

    pub(super) fn answers(&self, election: &Election) -> Vec<&Message<'a>> {
        election.answers.iter().map(|&at| &self.messages[at]).collect()
    }

    /// The type with which a candidate asked for votes.
    pub(super) fn request_kind(&self, election: &Election) -> &str {
        &self.messages[election.requests[0]].kind
    }

    /// The last reign of `leader` that had begun by `time`.
    pub(super) fn reign_of(&self, leader: Id, time: Duration) -> Option<&Reign> {
        self.reigns.iter().rfind(|it| it.leader == leader && it.since <= time)
    }

    /// Whether puts can be seen in the messages. They cannot if the replicas compress them, for example.
    pub(super) fn shows_puts(&self) -> bool {
        let acknowledged = self.requests.iter().filter(|it| it.value.is_some() && it.ok.is_some());
        acknowledged.take(3).any(|put| self.messages.iter().any(|it| it.carries(put)))
    }

    /// The first message with `put` that each replica was passed by `until` and did not refuse, and its next message
    /// to the sender.
    pub(super) fn deliveries(&self, put: &Request, until: Duration) -> Vec<(&Message<'a>, Option<&Message<'a>>)> {
        let messages = self.during(put.time, until);
        let mut found: Vec<(&Message<'a>, Option<&Message<'a>>)> = Vec::new();
        for (at, message) in messages.iter().enumerate() {
            if !message.passed || found.iter().any(|(it, _)| it.to == message.to) || !message.carries(put) {
                continue;
            }
            let mut back = messages[at..].iter().filter(|it| it.role == Role::Other);
            let reply = back.find(|it| (it.from, it.to) == (message.to, message.from));
            if !reply.is_some_and(Message::refuses) {
                found.push((message, reply));
            }
        }
        found
    }
}

impl<'a> Message<'a> {
    fn new(datagram: &'a Datagram) -> Self {
        let object = |text: &'a str| serde_json::from_str::<BTreeMap<String, &'a RawValue>>(text).unwrap_or_default();
        let mut fields = object(&datagram.text);
        // Some replicas keep their own fields in an object of their own.
        let inner = fields.values().filter(|it| it.get().starts_with('{')).flat_map(|it| object(it.get()));
        let inner: Vec<_> = inner.collect();
        if fields.values().all(|it| it.get().starts_with(['"', '{'])) {
            for (name, value) in inner {
                fields.entry(name).or_insert(value);
            }
        }
        let string = |name: &str| fields.get(name).and_then(|it| serde_json::from_str::<String>(it.get()).ok());
        let kind = excerpt(&string("type").unwrap_or_default(), MAX_NAME);
        let flags = fields.iter().filter_map(|(name, value)| Some((name, value.get().parse::<bool>().ok()?)));
        let flags: Vec<_> = flags.filter(|(name, _)| !has_part(name, &NEITHER)).collect();
        let flag = match flags[..] {
            [only] => Some(only),
            _ => flags.iter().copied().find(|(name, _)| has_part(name, &YES)),
        };
        let numbers = fields.iter().filter_map(|(name, value)| Some((name.clone(), value.get().parse().ok()?)));
        Message {
            time: datagram.time,
            from: datagram.from,
            to: datagram.to,
            passed: datagram.fate == Fate::UnderWay,
            text: &datagram.text,
            term: None,
            role: Role::Other,
            agrees: flag.map(|(name, value)| value != has_part(name, &NO)).or(has_part(&kind, &NO).then_some(false)),
            flag: flag.map(|(name, value)| format!("{}: {value}", excerpt(name, MAX_NAME))),
            names_itself: string("leader") == Some(datagram.from.to_string()),
            numbers: numbers.collect(),
            kind,
        }
    }

    pub(super) fn refuses(&self) -> bool {
        self.agrees == Some(false)
    }

    /// Whether the key and the value of `put` are in the message.
    pub(super) fn carries(&self, put: &Request) -> bool {
        let has = |word: &str| {
            let mut ends = self.text.match_indices(word).map(|(at, _)| &self.text[at + word.len()..]);
            self.text.contains(word) && ends.any(|rest| !rest.starts_with(char::is_alphanumeric))
        };
        put.value.as_deref().is_some_and(has) && has(&put.key)
    }

    /// Quotes the type, and the field that says yes or no.
    pub(super) fn quoted(&self) -> String {
        match &self.flag {
            Some(flag) => format!("`{}` with `{flag}`", self.kind),
            None => format!("`{}`", self.kind),
        }
    }

    fn number(&self, name: &str) -> Option<i64> {
        self.numbers.iter().find(|it| it.0 == name).map(|it| it.1)
    }
}

/// Formats a term as " in term 3", or as nothing if it is unknown.
pub(super) fn in_term(term: Option<i64>) -> String {
    term.map_or_else(String::new, |term| format!(" in term {term}"))
}

/// The senders of `messages`, each once.
pub(super) fn senders<'a>(messages: impl IntoIterator<Item = &'a Message<'a>>) -> Vec<Id> {
    let ids: BTreeSet<Id> = messages.into_iter().map(|it| it.from).collect();
    ids.into_iter().collect()
}

fn has_part(name: &str, parts: &[&str]) -> bool {
    let name = name.to_ascii_lowercase();
    parts.iter().any(|part| name.contains(part))
}

/// Finds each message's term: by a usual name, or else as the only number that all messages have, that no sender ever
/// lowers, and that seldom changes.
fn find_terms(messages: &mut [Message<'_>]) {
    for message in messages.iter_mut() {
        let named = message.numbers.iter().filter(|(name, _)| has_part(name, &TERM) && !has_part(name, &ENTRY_TERM));
        message.term = named.min_by_key(|(name, _)| name.len()).map(|it| it.1);
    }
    if messages.iter().any(|it| it.term.is_some()) {
        return;
    }
    let behaves = |name: &&String| {
        let (mut last, mut values) = (BTreeMap::new(), BTreeSet::new());
        let rises = messages.iter().all(|it| {
            values.insert(it.number(name));
            it.number(name).is_some_and(|number| last.insert(it.from, number) <= Some(number))
        });
        rises && 4 * values.len() <= messages.len()
    };
    let names = messages.iter().take(1).flat_map(|it| &it.numbers).map(|it| &it.0);
    let names: Vec<String> = names.filter(behaves).cloned().collect();
    if let [name] = &names[..] {
        messages.iter_mut().for_each(|it| it.term = it.number(name));
    }
}

/// Finds the types that leaders send, and the type that asks for votes: the one that most often begins a term.
fn find_roles(messages: &mut [Message<'_>]) {
    #[derive(Default)]
    struct Use {
        all: usize,
        as_leader: usize,
        begins_term: usize,
    }
    let mut uses: BTreeMap<String, Use> = BTreeMap::new();
    let mut highest = None;
    for (at, message) in messages.iter().enumerate() {
        let used = uses.entry(message.kind.clone()).or_default();
        used.all += 1;
        used.as_leader += usize::from(message.names_itself);
        used.begins_term += usize::from(at == 0 || message.term > highest);
        highest = highest.max(message.term);
    }
    let of_leaders = |used: &Use| 5 * used.as_leader > 4 * used.all;
    let is_named = |kind: &str| has_part(kind, &["vote", "elect", "candida"]);
    let asking = uses.iter().filter(|(kind, used)| used.begins_term > 0 && (!of_leaders(used) || is_named(kind)));
    let asking = asking.max_by_key(|(kind, used)| (used.begins_term, is_named(kind))).map(|(kind, _)| kind);
    for message in messages {
        if Some(&message.kind) == asking {
            message.role = Role::Asks;
        } else if message.names_itself && of_leaders(&uses[&message.kind]) {
            message.role = Role::Leads;
        }
    }
}

fn find_reigns(messages: &[Message<'_>]) -> (Vec<Reign>, Vec<Election>) {
    let (mut reigns, mut elections) = (Vec::<Reign>::new(), Vec::<Election>::new());
    // Each replica's current reign and election.
    let (mut leading, mut standing) = (BTreeMap::<Id, usize>::new(), BTreeMap::<Id, usize>::new());
    for (at, message) in messages.iter().enumerate() {
        let Message { time, from, to, term, .. } = *message;
        match message.role {
            Role::Asks => {
                leading.remove(&from);
                let goes_on = |it: &Election| match term {
                    Some(_) => it.term == term,
                    None => it.requests.iter().all(|&earlier| messages[earlier].to != to),
                };
                if let Some(&open) = standing.get(&from).filter(|&&open| goes_on(&elections[open])) {
                    elections[open].requests.push(at);
                } else {
                    standing.insert(from, elections.len());
                    elections.push(Election { candidate: from, term, time, requests: vec![at], answers: Vec::new() });
                }
            }
            Role::Leads => {
                if let Some(&open) = leading.get(&from).filter(|&&open| term.is_none() || reigns[open].term == term) {
                    reigns[open].until = time;
                } else {
                    leading.insert(from, reigns.len());
                    reigns.push(Reign {
                        leader: from,
                        term,
                        since: time,
                        until: time,
                        election: standing.remove(&from),
                    });
                }
            }
            Role::Other => {
                if let Some(&open) = standing.get(&to) {
                    elections[open].answers.push(at);
                }
            }
        }
    }
    (reigns, elections)
}
