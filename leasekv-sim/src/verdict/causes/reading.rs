//! Reads the messages between replicas, whose types and fields each author names differently.
//!
//! A type's role follows from how it is used: who sends it, and whether it begins a term. A put is recognised by its
//! key and value. What cannot be recognised stays unknown, and the rules then say nothing about it. All of
//! this can be wrong, so rules pass what they conclude through [`Reading::guess`].

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::cause::{join_with_and, seconds};
use super::entries::{Layout, has_value, has_word};
use super::fields::{Fields, has_part, is_own_term, may_be_term};
use super::guess::Guess;
use crate::record::exchange::{Datagram, Exchange, Request};
use crate::record::journal::Fate;
use leasekv::id::Id;

/// A follower that sends nothing back within this time has not answered.
pub(super) const REPLY_TIME: Duration = Duration::from_millis(25);
/// A message can be the reply to one of the same type for this long.
const OPEN_TIME: Duration = Duration::from_secs(1);
/// The copies of one request to several replicas are sent within this time.
const BURST_TIME: Duration = Duration::from_millis(5);
/// A leader repeats its heartbeat at least this often in a term.
const MIN_BEATS: usize = 3;
/// A guess names at most this many types that leaders send.
const MAX_KINDS: usize = 3;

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
    /// Whether it has no field that could be a refusal in an unknown form.
    is_plain: bool,
    is_broadcast: bool,
    /// Whether `leader` is its sender, or its receiver.
    pub names_itself: bool,
    names_receiver: bool,
    /// Whether it answers a message of its own type.
    is_reply: bool,
    shape: u64,
    pub numbers: Vec<(String, i64)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    /// It asks for a vote.
    Asks,
    /// It asks for a pre-vote, or answers that. Its term is not that of its sender, and is left unknown.
    Polls,
    /// It has a type that leaders send.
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
    /// What replicas sent to themselves.
    looped: Vec<&'a Datagram>,
    pub requests: &'a [Request],
    pub reigns: Vec<Reign>,
    pub elections: Vec<Election>,
    pub majority: usize,
    pub layout: Option<Layout>,
}

impl<'a> Reading<'a> {
    pub(super) fn new(exchange: &'a Exchange, replicas: usize) -> Self {
        let (looped, between): (Vec<_>, Vec<_>) = exchange.datagrams.iter().partition(|it| it.from == it.to);
        let mut messages: Vec<Message<'a>> = between.into_iter().map(Message::new).collect();
        find_terms(&mut messages);
        forget_constants(&mut messages);
        find_replies(&mut messages);
        let has_led = exchange.requests.iter().any(|it| it.value.is_some() && it.ok.is_some());
        find_roles(&mut messages, has_led, replicas);
        let (reigns, elections) = find_reigns(&messages);
        let layout = Layout::new(&messages, &exchange.requests);
        Reading {
            messages,
            looped,
            requests: &exchange.requests,
            reigns,
            elections,
            majority: replicas / 2 + 1,
            layout,
        }
    }

    /// Lets a guess name the roles which the types were given, so that a wrong one is obvious.
    pub(super) fn guess(&self, guess: impl Into<Guess>) -> Guess {
        let kinds = |role| {
            let kinds: BTreeSet<&str> = self.messages.iter().filter(|it| it.role == role).map(|it| &*it.kind).collect();
            let quoted: Vec<String> = kinds.iter().take(MAX_KINDS).map(|kind| format!("`{kind}`")).collect();
            (!quoted.is_empty()).then(|| quoted.join(" or "))
        };
        let mut assumed = Vec::new();
        assumed.extend(kinds(Role::Asks).map(|kind| format!("{kind} asks for votes")));
        assumed.extend(kinds(Role::Leads).map(|kinds| format!("only a leader sends {kinds}")));
        assumed.push("the messages work as in Raft".to_owned());
        guess.into().assuming(&join_with_and(&assumed))
    }

    /// Whether a replica's own ID in `leader` tells that it leads. Some put it into each request for votes.
    pub(super) fn only_leaders_name_themselves(&self) -> bool {
        !self.messages.iter().any(|it| it.role == Role::Asks && it.names_itself)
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

    /// Whether `id` led from `time` on for at least `lasting`.
    pub(super) fn is_led(&self, id: Id, time: Duration, lasting: Duration) -> bool {
        self.reign_of(id, time).is_some_and(|it| it.until >= time + lasting)
    }

    /// Describes a receiver of the type of `request` that addressed its reply to itself.
    pub(super) fn sent_to_itself(&self, request: &Message<'_>) -> Option<String> {
        self.looped.iter().filter(|it| it.time >= request.time).find_map(|looped| {
            let mut before = self.during(looped.time.saturating_sub(REPLY_TIME), looped.time).iter();
            let asked = before.rfind(|it| it.passed && it.to == looped.from && it.kind == request.kind)?;
            let kind = Fields::new(&looped.text).kind();
            (kind != request.kind).then(|| {
                format!(
                    "{} got it from {}, and sent `{kind}` to itself at {}; the `dst` of a reply must be the `src` of the \
                     request",
                    looped.from,
                    asked.from,
                    seconds(looped.time),
                )
            })
        })
    }

    /// Whether puts can be seen in the messages. They cannot if the replicas compress them, for example.
    pub(super) fn shows_puts(&self) -> bool {
        let acknowledged = self.requests.iter().filter(|it| it.value.is_some() && it.ok.is_some());
        let first = self.requests.iter().filter(|it| it.value.is_some()).take(3);
        acknowledged.take(3).chain(first).any(|put| self.messages.iter().any(|it| it.carries(put)))
    }

    /// The first message with `put` that each replica was passed by `until` and did not refuse, and its next message
    /// to the sender. A replica that is not listed lacks the put. One that is listed may have ignored the message.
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
        let fields = Fields::new(&datagram.text);
        let (agrees, flag) = fields.answer();
        Message {
            time: datagram.time,
            from: datagram.from,
            to: datagram.to,
            passed: datagram.fate == Fate::UnderWay,
            text: &datagram.text,
            kind: fields.kind(),
            term: None,
            role: if fields.is_pre_vote() { Role::Polls } else { Role::Other },
            agrees,
            flag,
            is_plain: fields.is_plain(datagram.from, datagram.to),
            is_broadcast: fields.names("dst", Id::UNKNOWN),
            names_itself: fields.names("leader", datagram.from),
            names_receiver: fields.names("leader", datagram.to),
            is_reply: false,
            shape: fields.shape(),
            numbers: fields.numbers(),
        }
    }

    /// Whether this answer is certainly a vote for its receiver in `term`. Some replicas answer only to say yes.
    pub(super) fn grants(&self, term: Option<i64>) -> bool {
        let is_current = self.term.is_none() || term.is_none() || self.term == term;
        self.passed && is_current && !self.is_broadcast && self.agrees.unwrap_or(self.is_plain)
    }

    /// Whether this answer may be a vote or a refusal.
    pub(super) fn is_unclear(&self) -> bool {
        !self.refuses() && (self.is_broadcast || self.agrees.is_none() && !self.is_plain)
    }

    pub(super) fn refuses(&self) -> bool {
        self.agrees == Some(false)
    }

    /// Whether this reply certainly accepts entries. One that neither confirms nor refuses may do either.
    pub(super) fn confirms(&self) -> bool {
        self.agrees.unwrap_or_else(|| Fields::new(self.text).acknowledges())
    }

    /// Whether the key and the value of `put` are in the message.
    pub(super) fn carries(&self, put: &Request) -> bool {
        has_value(self.text, put) && has_word(self.text, &put.key)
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

/// Finds each message's term. An entry's term in its place would show two leaders in one term, so the term stays
/// unknown unless the field is certain.
///
/// A field is certain if it has a usual name, and no other field with such a name disagrees. If no message has one, we
/// take the only number that all messages have and that no sender ever lowers. Unless its name suggests a term, it must
/// also change, but seldom.
fn find_terms(messages: &mut [Message<'_>]) {
    for message in messages.iter_mut().filter(|it| it.role != Role::Polls) {
        let mut named = message.numbers.iter().filter(|(name, _)| is_own_term(name)).map(|it| it.1);
        message.term = named.next().filter(|first| named.all(|other| other == *first));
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
        rises && (may_be_term(name) || values.len() > 1 && 4 * values.len() <= messages.len())
    };
    let names = messages.iter().take(1).flat_map(|it| &it.numbers).map(|it| &it.0);
    let names: Vec<String> = names.filter(behaves).cloned().collect();
    if let [name] = &names[..] {
        messages.iter_mut().for_each(|it| it.term = it.number(name));
    }
}

/// Drops each number that is the same in all messages of its type. It counts nothing, whatever its name says.
fn forget_constants(messages: &mut [Message<'_>]) {
    let mut values: BTreeMap<(&str, &str), Option<i64>> = BTreeMap::new();
    for message in messages.iter() {
        for (name, number) in &message.numbers {
            values.entry((&message.kind, name)).or_insert(Some(*number)).take_if(|first| first != number);
        }
    }
    let mut changing: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for ((kind, name), _) in values.into_iter().filter(|(_, constant)| constant.is_none()) {
        changing.entry(kind.to_owned()).or_default().insert(name.to_owned());
    }
    for message in messages {
        let names = changing.get(&message.kind);
        message.numbers.retain(|(name, _)| names.is_some_and(|it| it.contains(name)));
    }
}

/// Marks the replies of replicas that give them the types of their requests.
fn find_replies(messages: &mut [Message<'_>]) {
    // Whether a message is one of several that its sender sent to different replicas at once.
    let (mut fans_out, mut last) = (vec![false; messages.len()], BTreeMap::new());
    for (at, it) in messages.iter().enumerate() {
        if let Some(before) = last.insert(it.from, at) {
            let other = &messages[before];
            let is_alike = (&other.kind, other.term, other.agrees) == (&it.kind, it.term, it.agrees);
            if is_alike && other.to != it.to && it.time <= other.time + BURST_TIME {
                (fans_out[before], fans_out[at]) = (true, true);
            }
        }
    }
    let (mut open, mut counts) = (BTreeMap::<_, &Message<'_>>::new(), BTreeMap::<&str, (usize, usize)>::new());
    let mut replies = Vec::new();
    for (at, it) in messages.iter().enumerate() {
        let request = open.get(&(it.to, it.from, &it.kind)).filter(|request| it.time <= request.time + OPEN_TIME);
        let is_reply = request.is_some_and(|request| {
            let is_evident =
                it.agrees.is_some() && request.agrees.is_none() || it.names_receiver && request.names_itself;
            !it.is_broadcast && (is_evident || !fans_out[at] && (it.shape != request.shape || it.term == request.term))
        });
        let count = counts.entry(&it.kind).or_default();
        *count = (count.0 + usize::from(is_reply), count.1 + 1);
        if is_reply {
            replies.push(at);
        } else if it.passed {
            open.insert((it.from, it.to, &it.kind), it);
        }
    }
    // Requests of rivals cross now and then. Replies are a large part of their type.
    replies.retain(|&at| counts.get(&*messages[at].kind).is_some_and(|(replies, all)| 6 * replies >= *all));
    for at in replies {
        messages[at].is_reply = true;
    }
}

/// Finds the types that leaders send, and the type that asks for votes: the one that most often begins a term.
/// `has_led` is whether a put was acknowledged.
fn find_roles(messages: &mut [Message<'_>], has_led: bool, replicas: usize) {
    #[derive(Default)]
    struct Use {
        all: usize,
        as_leader: usize,
        begins_term: usize,
        /// Who sent and who got this type, in each term.
        senders: BTreeSet<(Option<i64>, Id)>,
        receivers: BTreeSet<(Option<i64>, Id)>,
        links: BTreeSet<(Option<i64>, Id, Id)>,
        is_first: bool,
    }
    let mut uses: BTreeMap<String, Use> = BTreeMap::new();
    let mut highest = None;
    for (at, message) in messages.iter().filter(|it| it.role != Role::Polls && !it.is_reply).enumerate() {
        let used = uses.entry(message.kind.clone()).or_default();
        used.all += 1;
        used.as_leader += usize::from(message.names_itself);
        used.begins_term += usize::from(at == 0 || message.term > highest);
        used.senders.insert((message.term, message.from));
        used.receivers.insert((message.term, message.to));
        used.links.insert((message.term, message.from, message.to));
        used.is_first |= at == 0;
        highest = highest.max(message.term);
    }
    // A type that many send to one is a reply, even if its senders put their own IDs into `leader`.
    let is_reply = |used: &Use| used.senders.len() > used.receivers.len();
    let of_leaders = |used: &Use| 5 * used.as_leader > 4 * used.all && !is_reply(used);
    let is_named = |kind: &str| has_part(kind, &["vote", "elect", "candida"]);
    let fans_out = |used: &Use| replicas <= 2 || 2 * used.links.len() >= 3 * used.senders.len();
    // Candidates may name themselves, too. Unlike a heartbeat, their type is not repeated, or another one follows it.
    let has_several = uses.values().filter(|used| of_leaders(used) && fans_out(used)).count() > 1;
    let is_heartbeat = |used: &Use| {
        let is_followed = has_several && used.is_first && used.begins_term > 1;
        of_leaders(used) && used.all >= MIN_BEATS * used.links.len() && !is_followed
    };
    let beginning = uses.iter().filter(|(kind, used)| used.begins_term > 0 && (!is_heartbeat(used) || is_named(kind)));
    let rank = |(kind, used): &(&String, &Use)| (used.begins_term, is_named(kind));
    // Replies begin the terms if the requests have theirs in a field that is not recognised. The request must then show
    // by its name or by its many receivers what it is, and any term that it seems to have is not the one that it asks for.
    let has_hidden_term = beginning.clone().max_by_key(rank).is_some_and(|(_, used)| is_reply(used));
    let may_ask = |(kind, used): &(&String, &Use)| {
        !is_reply(used) && (!has_hidden_term || is_named(kind) || used.is_first && fans_out(used))
    };
    let asking = beginning.filter(may_ask).max_by_key(rank).map(|(kind, _)| kind);
    // Some leaders name themselves only to clients. Their types are those that one replica sends to many.
    let are_unnamed =
        has_led && highest.is_some() && !uses.iter().any(|(kind, used)| Some(kind) != asking && of_leaders(used));
    // Only a type that goes to many begins a reign. Others may be the votes of replicas that always name themselves.
    let mut leading = BTreeSet::new();
    for message in messages.iter_mut().filter(|it| it.role != Role::Polls && !it.is_reply) {
        let used = &uses[&message.kind];
        let leads = match are_unnamed {
            true => {
                message.term.is_some() && !is_named(&message.kind) && 2 * used.senders.len() <= used.receivers.len()
            }
            false => message.names_itself && of_leaders(used),
        };
        if Some(&message.kind) == asking {
            message.role = Role::Asks;
            message.term.take_if(|_| has_hidden_term);
        } else if leads && (fans_out(used) || leading.contains(&(message.term, message.from))) {
            leading.insert((message.term, message.from));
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
            Role::Polls => {}
            Role::Other => {
                if let Some(&open) = standing.get(&to) {
                    elections[open].answers.push(at);
                }
            }
        }
    }
    (reigns, elections)
}
