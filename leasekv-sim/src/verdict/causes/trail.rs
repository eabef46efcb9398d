//! Follows one put through the messages: who sent it at which index, when that index was committed, and who applied it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::cause::{list, seconds};
use super::diagnosis::Finding;
use super::entries::{applied_of, commit_of, first_index, has_value, reach_of};
use super::guess::{Claim, Guess};
use super::reading::{Message, REPLY_TIME, Reading, Role, in_term, senders};
use crate::record::exchange::Request;
use leasekv::id::Id;
use leasekv::text::excerpt;

/// A trail has at most this many legs.
const MAX_LEGS: usize = 6;
/// This many messages after a put are searched for empty or encoded entries.
const MAX_SEARCHED: usize = 200;
/// A longer string, or a list of more numbers than half of this, may be an encoded put.
const MAX_PLAIN: usize = 40;
const MATCH_FIRST: &str = "a follower must check that its log matches the leader's, and delete it from the first \
                           conflicting entry on, before it applies anything up to the commit index";

/// The messages of one type with which one replica sent a put in one term, at one index.
struct Leg<'a> {
    first: &'a Message<'a>,
    index: Option<i64>,
    /// The receivers that the network did not pass their first such message.
    missed: BTreeSet<Id>,
    /// When each receiver was first passed one.
    reached: BTreeMap<Id, Duration>,
}

/// What the messages tell about a put, up to some time.
pub(super) struct Trail<'a> {
    reading: &'a Reading<'a>,
    put: &'a Request,
    until: Duration,
    legs: Vec<Leg<'a>>,
    /// Whether the put seems to have different indices. Only the first one is kept.
    pub is_moved: bool,
}

impl<'a> Trail<'a> {
    pub(super) fn new(reading: &'a Reading<'a>, put: &'a Request, until: Duration) -> Self {
        let mut sent: Vec<_> = reading.during(put.time, until).iter().filter(|it| it.carries(put)).collect();
        // Some followers repeat the entries in their replies.
        if sent.iter().any(|it| it.role == Role::Leads) {
            sent.retain(|it| it.role == Role::Leads);
        }
        let mut legs: Vec<Leg<'a>> = Vec::new();
        // A client's open puts to one key have the same value. Once there are two, an index may be that of either.
        let mut twins = reading.requests.iter().filter(|it| it.number != put.number && it.key == put.key);
        let twin = twins.find(|it| it.value == put.value);
        let mut is_moved = false;
        for first in sent {
            let is_known = |index: &i64| legs.first().is_some_and(|it| it.index == Some(*index));
            let index = reading.layout.as_ref().and_then(|it| it.index_of(first, put));
            let index = index.filter(|index| twin.is_none_or(|it| first.time < it.time) || is_known(index));
            let differs = |index: &i64| legs.first().is_some_and(|it| it.index.is_some()) && !is_known(index);
            is_moved |= index.as_ref().is_some_and(differs);
            let index = index.filter(|index| !differs(index));
            let is_same = |it: &Leg<'_>| {
                (it.first.from, it.first.term, &it.first.kind, it.index) == (first.from, first.term, &first.kind, index)
            };
            if legs.len() < MAX_LEGS && !legs.iter().any(is_same) {
                legs.push(Leg { first, index, missed: BTreeSet::new(), reached: BTreeMap::new() });
            }
            if let Some(leg) = legs.iter_mut().find(|it| is_same(it)) {
                if first.passed {
                    leg.reached.entry(first.to).or_insert(first.time);
                } else if !leg.reached.contains_key(&first.to) {
                    leg.missed.insert(first.to);
                }
            }
        }
        Trail { reading, put, until, legs, is_moved }
    }

    /// The index at which the put was first sent.
    pub(super) fn index(&self) -> Option<i64> {
        self.legs.first()?.index
    }

    /// The messages of leaders since the put was first sent, except for those of older terms.
    fn later(&self) -> impl Iterator<Item = &'a Message<'a>> + use<'a> {
        let first = self.legs.first().map(|it| it.first);
        let later = first.map_or(&[][..], |it| self.reading.during(it.time, self.until));
        later.iter().filter(move |it| it.role == Role::Leads && it.term >= first.and_then(|it| it.term))
    }

    /// Quotes a field with a commit index or an applied index, if it covers the put's index.
    fn covering(&self, field: Option<&(String, i64)>) -> Option<String> {
        let field = field?;
        self.reading.layout.as_ref()?.covers(field.1, self.index()?).then(|| quoted(field))
    }

    /// The first message with a commit index that covers the put's index, and that field.
    pub(super) fn committed(&self) -> Option<(&'a Message<'a>, String)> {
        self.later().find_map(|it| Some((it, self.covering(commit_of(it))?)))
    }

    /// The last commit index that the put's first sender has sent, if none has covered the put.
    pub(super) fn uncommitted(&self) -> Option<String> {
        let first = self.legs.first().filter(|it| it.index.is_some() && self.committed().is_none())?.first;
        let last = self.later().filter(|it| it.from == first.from && it.time > first.time + REPLY_TIME).last()?;
        commit_of(last).map(quoted)
    }

    /// The first message of a later leader that has another entry at the put's index.
    fn rival(&self) -> Option<&'a Message<'a>> {
        let (layout, index, first) = (self.reading.layout.as_ref()?, self.index()?, self.legs.first()?.first);
        let mut others = self.later().filter(|it| (it.from, it.term) != (first.from, first.term));
        others.find(|it| layout.has_other(it, index, self.put))
    }

    /// Whether `id` went on leading, without a new election, after each message that another leader sent it since the
    /// put. It was then no follower, and advice for followers does not concern it.
    fn kept_leading(&self, id: Id) -> bool {
        let Some(first) = self.later().find(|it| it.to == id && it.passed) else { return false };
        let last = self.later().filter(|it| it.to == id && it.passed).last().unwrap_or(first);
        let own = self.reading.during(first.time, Duration::MAX).iter().filter(|it| it.from == id);
        own.take_while(|it| it.role != Role::Asks).any(|it| it.role == Role::Leads && it.time > last.time + REPLY_TIME)
    }

    /// Says where the put went, in one clause.
    pub(super) fn summary(&self) -> Option<String> {
        let first = self.legs.first()?;
        let text = format!("{} sent it{}{}", first.first.from, at_index(first.index), in_term(first.first.term));
        Some(match (self.committed(), self.uncommitted()) {
            (Some((message, field)), _) => {
                format!("{text}, and {field} of {} first covered that at {}", message.from, seconds(message.time))
            }
            (None, Some(field)) => format!("{text}, and its commit index never covered that ({field})"),
            (None, None) => text,
        })
    }

    /// Explains that `by` applied the put although a later leader, which lacked it, had committed other entries.
    pub(super) fn displaced(&self, by: Id) -> Option<Guess> {
        let Leg { first, index, .. } = self.legs.first()?;
        let (reading, put) = (self.reading, self.put);
        let holders: BTreeSet<Id> = reading.deliveries(put, self.until).iter().map(|it| it.0.to).collect();
        let has_sent = |id, term| self.legs.iter().any(|it| (it.first.from, it.first.term) == (id, term));
        let (leader, term, instead) = match self.rival() {
            Some(rival) => {
                let (commit, field) = self.committed().filter(|it| it.0.term >= rival.term)?;
                let text = format!(
                    "sent another entry for that index at {}, and {field} of {} first covered it at {}",
                    seconds(rival.time),
                    commit.from,
                    seconds(commit.time),
                );
                (rival.from, rival.term, text)
            }
            None => {
                let mut done = reading.requests.iter().filter(|it| it.value.is_some()).filter_map(|it| {
                    let (time, id) = it.ok.filter(|(time, _)| *time <= self.until)?;
                    Some((it.number, reading.reign_of(id, time).filter(|reign| reign.since > first.time)?))
                });
                let (number, reign) = done.find(|(_, it)| it.leader != first.from && !holders.contains(&it.leader))?;
                (reign.leader, reign.term, format!("lacked it, and committed put #{number}"))
            }
        };
        let has_followed = self.later().any(|it| (it.from, it.to, it.term, it.passed) == (leader, by, term, true));
        let had_put = by == first.from || holders.contains(&by);
        (had_put && has_followed && !self.kept_leading(by) && !has_sent(leader, term)).then(|| {
            let text = format!(
                "put #{} was never committed: {} sent it{}{}; {leader}, the leader{}, {instead}. {by} \
                 applied the put nevertheless: {MATCH_FIRST}",
                put.number,
                first.from,
                at_index(*index),
                in_term(first.term),
                in_term(term),
            );
            let gist = format!(
                "{by} applied put #{}{}, which was never committed: {MATCH_FIRST}",
                put.number,
                at_index(*index)
            );
            Guess { gist: Some(gist), ..text.into() }
        })
    }

    /// Explains that `by` held an entry of an older term at the put's index.
    pub(super) fn blocked(&self, by: Id) -> Option<Guess> {
        let (layout, index, first) = (self.reading.layout.as_ref()?, self.index()?, self.legs.first()?.first);
        let earlier = self.reading.during(Duration::ZERO, self.until).iter();
        let mut held = earlier.filter(|it| it.role == Role::Leads && it.term < first.term);
        let old = held
            .rfind(|it| (it.from == by || it.to == by && it.passed) && layout.has_other(it, index, self.put))
            .filter(|_| first.from != by && !self.kept_leading(by))?;
        let text = format!(
            "{}; {by} may have kept another entry at that index, which {} sent{} at {}: {MATCH_FIRST}",
            self.summary()?,
            old.from,
            in_term(old.term),
            seconds(old.time),
        );
        Some(Guess {
            gist: Some(format!("{by} may have kept another entry at index {index}: {MATCH_FIRST}")),
            ..text.into()
        })
    }

    /// Describes a follower that confirmed the put, and whose own messages show that its log lacks it.
    pub(super) fn unkept(&self, follower: Id) -> Option<Guess> {
        let (reading, layout) = (self.reading, self.reading.layout.as_ref()?);
        let messages = reading.during(self.put.time, self.until);
        let is_sent = |it: &&Message<'_>| it.to == follower && it.passed && it.role == Role::Leads;
        let sent = messages.iter().filter(is_sent).find(|it| it.carries(self.put))?;
        let index = layout.index_of(sent, self.put)?;
        let later = reading.during(sent.time, self.until);
        let is_reply = |it: &&Message<'_>| (it.from, it.to, it.role) == (follower, sent.from, Role::Other);
        let replies: Vec<_> = later.iter().filter(is_reply).filter(|it| it.term == sent.term).collect();
        // The messages that `reply` may answer. If each recent one got a reply, that is the last one.
        let asked = |reply: &Message<'_>| {
            let recent = reading.during(reply.time.saturating_sub(REPLY_TIME), reply.time).iter();
            let mut asked: Vec<_> = recent.clone().filter(is_sent).collect();
            let is_last = recent.clone().rfind(is_reply).is_some_and(|it| std::ptr::eq(it, reply));
            let is_next = recent.clone().rfind(|it| is_sent(it) || is_reply(it)).is_some_and(|it| is_reply(&it));
            if is_last && is_next && asked.len() == recent.filter(is_reply).count() {
                asked.drain(..asked.len() - 1);
            }
            asked
        };
        let answers = |reply, fits: &dyn Fn(&Message<'_>) -> bool| {
            let asked = asked(reply);
            !asked.is_empty() && asked.into_iter().all(fits)
        };
        let is_sure = |it: &&&'a Message<'a>| answers(it, &|sent| sent.carries(self.put));
        let confirmed = replies.iter().take(MAX_SEARCHED).filter(|it| it.confirms()).find(is_sure)?;
        let follows_put = |it: &Message<'_>| it.term == sent.term && first_index(it) == index.checked_add(1);
        let mut refusals = replies.iter().filter(|it| it.refuses() && it.time >= confirmed.time).take(MAX_SEARCHED);
        let refusal = refusals.find(|it| answers(it, &follows_put));
        // Replies count entries in many ways, so only one that stays short by two is certain.
        let is_short = |it: &Message<'_>| reach_of(it).is_some_and(|reach| reach.1 < index.saturating_sub(1));
        let mut own_term = later.iter().take_while(|it| it.role != Role::Leads || it.term <= sent.term);
        let stands = own_term.find(|it| it.from == follower && it.role == Role::Asks && it.time > confirmed.time);
        let shown = match (refusal, stands.filter(|it| is_short(it))) {
            (Some(it), _) => format!("at {} it refused the `{}` that follows that index", seconds(it.time), sent.kind),
            (_, Some(it)) => format!("its `{}` at {} had {}", it.kind, seconds(it.time), quoted(reach_of(it)?)),
            _ => return None,
        };
        let text = format!(
            "{follower} confirmed put #{} at index {index} at {} ({}), but {shown}",
            self.put.number,
            seconds(confirmed.time),
            confirmed.quoted(),
        );
        let advice = "a follower must append the entries that it confirms, and then report and compare the right index";
        Some(Claim::NotReplicated.says(text).advising(advice))
    }

    /// Whether a leader went on sending, and no put at all can be seen in the messages.
    pub(super) fn is_never_shown(&self) -> bool {
        !self.reading.shows_puts()
            && self.put.received.is_some_and(|(time, id)| self.reading.is_led(id, time, Duration::ZERO))
    }

    /// Says that no message carried the put's value or its key, unless the messages may have them in an encoded form.
    pub(super) fn uncarried(&self) -> Option<String> {
        let later = self.reading.during(self.put.time, self.until);
        let (number, (time, leader)) = (self.put.number, self.put.received?);
        let own = self.reading.during(time, self.until).iter().filter(|it| it.from == leader);
        let own: Vec<_> = own.take(MAX_SEARCHED).collect();
        if !self.legs.is_empty() || !self.reading.shows_puts() && own.iter().any(|it| may_be_encoded(it.text)) {
            return None;
        }
        if later.iter().any(|it| has_value(it.text, self.put)) {
            let has_key = later.iter().any(|it| it.text.contains(&*self.put.key));
            return (!has_key).then(|| format!("no message between replicas carried the key of put #{number}"));
        }
        let advice = match own.iter().find(|it| has_empty_entry(it.text)) {
            Some(empty) => format!(
                "; the `{}` of {leader} at {} has `{{}}` in its place: the key and the value must be encoded with each \
                 entry (in Go, only fields that begin with a capital letter are)",
                empty.kind,
                seconds(empty.time),
            ),
            None => ": a leader must send the key and the value of each put to its followers".to_owned(),
        };
        Some(format!("no message between replicas carried this value, that of put #{number}{advice}"))
    }

    /// Tells where the put went. `reader` is the replica that answered a get wrongly.
    pub(super) fn story(&self, reader: Id) -> Vec<Finding> {
        let (reading, put) = (self.reading, self.put);
        let mut story = Vec::new();
        let mut tell = |time, id, text| story.push(Finding::at(time, Some(id), Some(put.number), text).guessed());
        for Leg { first, index, missed, reached } in &self.legs {
            let (at_once, later): (Vec<(&Id, &Duration)>, _) =
                reached.iter().partition(|(id, time)| !missed.contains(id) && **time <= first.time + REPLY_TIME);
            let to = ids(&at_once.iter().map(|it| *it.0).collect());
            let missed = if missed.is_empty() { String::new() } else { format!("; it misses {}", ids(missed)) };
            let sent = format!("`{}` of {}{}", first.kind, first.from, in_term(first.term));
            tell(first.time, first.from, format!("{sent} carries its value{} to {to}{missed}", at_index(*index)));
            if let Some((_, time)) = later.iter().find(|it| *it.0 == reader) {
                tell(**time, reader, format!("only now {sent} carries its value to {reader}"));
            }
        }
        if let Some((time, id)) = put.received.filter(|it| self.legs.is_empty() && it.0 <= self.until) {
            let text = match self.uncarried() {
                Some(_) => "no message between replicas carries its key and value",
                None => "no message between replicas shows its key and value as text",
            };
            tell(time, id, text.to_owned());
        }
        let index = at_index(self.index());
        if let Some(rival) = self.rival() {
            let text = format!("`{}` of {}{} has another entry{index}", rival.kind, rival.from, in_term(rival.term));
            tell(rival.time, rival.from, text);
        }
        if let Some((first, field)) = self.committed() {
            let sent = format!("{field} of {}{}", first.from, in_term(first.term));
            tell(first.time, first.from, format!("{sent} is the first commit index that covers the entry{index}"));
            let mut told = self.later().filter(|it| it.to == reader && it.passed && first.from != reader);
            let told = told.find_map(|it| Some((it, self.covering(commit_of(it))?)));
            if let Some((message, field)) = told.filter(|it| it.0.time > first.time + REPLY_TIME) {
                tell(message.time, reader, format!("only now {reader} is sent such a commit index ({field})"));
            }
        } else if let Some(field) = self.uncommitted() {
            tell(self.until, reader, format!("no commit index has covered the entry{index} ({field})"));
        }
        let since = self.legs.first().map_or(self.until, |it| it.first.time);
        let applied = reading.during(since, self.until).iter().filter(|it| self.covering(applied_of(it)).is_some());
        let applied: Vec<_> = applied.collect();
        if let Some((first, field)) = applied.first().and_then(|it| Some((it, applied_of(it)?))) {
            let who = list(&senders(applied.iter().copied()));
            let text =
                format!("from now on, messages of {who} say that the entry{index} is applied ({})", quoted(field));
            tell(first.time, first.from, text);
        }
        let mut readers = BTreeSet::new();
        for get in reading.requests.iter().filter(|it| it.key == put.key) {
            let saw_it = get.result.as_ref().is_some_and(|it| Some(&*it.1) == put.value.as_deref());
            if let Some((time, id)) = get.ok.filter(|it| saw_it && it.0 < self.until && readers.insert(it.1)) {
                let text = format!("{id} answers get #{} with its value", get.number);
                story.push(Finding::at(time, Some(id), Some(put.number), text));
            }
        }
        story
    }
}

fn at_index(index: Option<i64>) -> String {
    index.map_or_else(String::new, |index| format!(" at index {index}"))
}

fn ids(ids: &BTreeSet<Id>) -> String {
    if ids.is_empty() { "nobody".to_owned() } else { list(&ids.iter().copied().collect::<Vec<_>>()) }
}

fn quoted((name, value): &(String, i64)) -> String {
    format!("`{}: {value}`", excerpt(name, MAX_PLAIN))
}

fn may_be_encoded(text: &str) -> bool {
    let is_bytes = |list: &str| list.matches(',').count() > MAX_PLAIN / 2 && !list.contains(['{', '[', 'n']);
    text.split('"').zip([false, true].into_iter().cycle()).any(|(part, is_string)| match is_string {
        true => part.len() > MAX_PLAIN || part.ends_with('\\'),
        false => part.split(['[', ']']).any(is_bytes),
    })
}

/// Whether a list in the message has an empty object, or something that holds one.
fn has_empty_entry(text: &str) -> bool {
    text.split_once('[').is_some_and(|(_, list)| list.rsplit_once(']').is_some_and(|(list, _)| list.contains("{}")))
}
