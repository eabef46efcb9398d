//! The leader's side of forwarding: the parcels that wait for the log, and the members that wait for news.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use ::log::warn;

use super::message::{Item, Parcel};
use super::questions::Questions;
use super::{Mistake, makes};
use crate::member::batch::unpack_all;
use crate::member::group::Load;
use crate::redis::database::split_prefix;
use crate::redis::keyspace::PREFETCHED_REQUESTS;
use crate::redis::keyspace::observing::Calls;
use crate::redis::keyspace::trial::Trial;
use crate::redis::marks::{Mark, Ticket};
use crate::redis::transaction::{self, SCRIPT_READ};
use crate::redis::{Command, Kind, Spec, find_write, look_up, pack, unpack};
use leasekv::consensus::{Index, Term, Time};
use leasekv::id::Id;

/// For this long after a member's last message, the leader tells it of each commit at once.
const INTEREST: Duration = Duration::from_secs(1);
/// While the waiting parcels have more bytes than this, further ones are dropped. Their origins send them again.
const MAX_BYTES: usize = 128 << 20;

/// An accepted parcel, or the part of it that is not in the log yet.
#[derive(Debug)]
struct Accepted {
    from: Id,
    next: Ticket,
    items: VecDeque<Item>,
    writes: Vec<u8>,
    /// The length of the writes that are in the log.
    logged: usize,
    /// The load of the whole parcel.
    load: Load,
}

/// What a leader keeps for one term.
#[derive(Debug, Default)]
pub(in crate::member) struct Inbox {
    /// The term in which this member leads; `None` if it does not.
    pub(super) term: Option<Term>,
    /// The number of accepted requests in each run.
    accepted: BTreeMap<u64, u64>,
    parcels: VecDeque<Accepted>,
    bytes: usize,
    pub(super) questions: Questions,
    /// When each member has last sent a message.
    listeners: BTreeMap<Id, Time>,
    /// The commit index that the listeners have been told.
    announced: Index,
    /// Whether the parcels had the last entry that had no room for both them and the leader's other requests.
    had_turn: bool,
    /// The contents of the next [`Message::Durations`](super::Message::Durations) for each member.
    pub(super) durations: BTreeMap<Id, Vec<(u64, u64, Duration)>>,
    /// This member's ID, while its own origin needs the calls of scripts.
    pub(super) observed: Option<Id>,
    /// Those calls, until the end of the turn.
    pub(super) calls: Vec<(Ticket, Calls)>,
}

impl Inbox {
    pub(super) fn new(term: Option<Term>) -> Inbox {
        Inbox { term, ..Inbox::default() }
    }

    pub(in crate::member) fn is_empty(&self) -> bool {
        self.parcels.is_empty()
    }

    pub(in crate::member) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether a question has arrived after the entry `last`, which ends the log.
    pub(in crate::member) fn has_question_after(&self, last: Index) -> bool {
        self.questions.need_entry(last)
    }

    /// The number of the next request that is expected in `run`.
    pub(super) fn expected(&self, run: u64) -> u64 {
        self.accepted.get(&run).copied().unwrap_or(0)
    }

    /// Queues a parcel if it is of this term, and continues its run without a gap. Otherwise drops it.
    pub(super) fn accept(&mut self, from: Id, parcel: Parcel) {
        let Parcel { term, run, first, items, writes } = parcel;
        let is_of_term = Some(term) == self.term || makes(Mistake::NoTermCheck);
        let is_next = first == self.expected(run) || first > self.expected(run) && makes(Mistake::AcceptGaps);
        if !is_of_term || !is_next || items.is_empty() || self.bytes > MAX_BYTES {
            return;
        }
        let Some(load) = measure(&items, &writes) else {
            return warn!("ignoring invalid requests from member {from}");
        };
        self.accepted.insert(run, first + items.len() as u64);
        self.bytes += load.bytes;
        let next = Ticket { run, number: first };
        self.parcels.push_back(Accepted { from, next, items: items.into(), writes, logged: 0, load });
    }

    /// Records a message from `member`. Returns whether the member may have missed a commit.
    pub(super) fn note_listener(&mut self, member: Id, now: Time) -> bool {
        self.listeners.insert(member, now).is_none_or(|at| now.since(at) >= INTEREST)
    }

    /// Returns the members that must be told of the commit index, if it is new.
    pub(super) fn announce(&mut self, commit: Index, now: Time) -> impl Iterator<Item = Id> {
        let is_new = std::mem::replace(&mut self.announced, commit) < commit;
        self.listeners.retain(|_, at| now.since(*at) < INTEREST);
        self.listeners.keys().copied().filter(move |_| is_new)
    }

    /// Decides what the next entry holds, if the leader's other requests take `own_bytes`. Returns whether it holds
    /// those, and the number and the load of its parcels. If there is no room for both kinds, they take turns.
    pub(in crate::member) fn plan(&self, own_bytes: usize, entry_bytes: usize) -> (bool, usize, Load) {
        let has_own = !self.is_crowded(own_bytes, entry_bytes) || self.had_turn;
        let taken = if has_own { own_bytes } else { 0 };
        let (mut count, mut load) = (0, Load::default());
        for parcel in &self.parcels {
            if taken + load.bytes + parcel.load.bytes > entry_bytes && (taken > 0 || count > 0) {
                break;
            }
            (count, load) = (count + 1, load + parcel.load);
        }
        (has_own, count, load)
    }

    fn is_crowded(&self, own_bytes: usize, entry_bytes: usize) -> bool {
        own_bytes > 0 && self.parcels.front().is_some_and(|next| own_bytes + next.load.bytes > entry_bytes)
    }

    /// Appends the first `count` parcels to the writes of an entry.
    pub(in crate::member) fn pack(&mut self, count: usize, to: &mut Vec<u8>) {
        self.had_turn = count > 0;
        for parcel in self.parcels.drain(..count) {
            Mark::Place(parcel.next, parcel.items.len() as u64).encode(|words| pack(words, to));
            to.extend_from_slice(&parcel.writes[parcel.logged..]);
            self.bytes -= parcel.load.bytes;
        }
    }

    /// Runs the requests of the first `count` parcels in a trial, until `is_enough` says so after one of them.
    pub(in crate::member) fn try_parcels(
        &mut self,
        mut count: usize,
        trial: &mut Trial<'_>,
        is_enough: impl Fn(&Trial<'_>) -> bool,
    ) {
        self.had_turn = count > 0;
        let mut tried_in_parcel = 0;
        while count > 0 {
            let parcel = self.parcels.front_mut().expect("the parcels were counted");
            if tried_in_parcel % PREFETCHED_REQUESTS == 0 {
                let next = unpack_all(&parcel.writes[parcel.logged..]).take(PREFETCHED_REQUESTS);
                let next = next.filter_map(|args| Some((find_write(split_prefix(&args).1[0])?, args)));
                trial.keyspace().prefetch_requests(next);
            }
            tried_in_parcel += 1;
            match parcel.items.pop_front().expect("a queued parcel has a request").protocol() {
                None => trial.mark(Mark::Place(parcel.next, 1)),
                Some(protocol) => {
                    let (args, rest) = unpack(&parcel.writes[parcel.logged..]).expect("the parcel was checked");
                    let spec = spec_of(&args).expect("the parcel was checked");
                    let started = trial.keyspace().statistics().now();
                    let is_observed = self.observed == Some(parcel.from);
                    is_observed.then(|| trial.keyspace().record_calls());
                    trial.forwarded(parcel.next, spec, &args, protocol);
                    if is_observed {
                        self.calls.extend(trial.keyspace().take_calls().map(|calls| (parcel.next, calls)));
                    }
                    let took = trial.keyspace().statistics().now().saturating_sub(started);
                    if !took.is_zero() {
                        self.durations.entry(parcel.from).or_default().push((
                            parcel.next.run,
                            parcel.next.number,
                            took,
                        ));
                    }
                    parcel.logged = parcel.writes.len() - rest.len();
                }
            }
            parcel.next.number += 1;
            if parcel.items.is_empty() {
                self.bytes -= parcel.load.bytes;
                self.parcels.pop_front();
                (count, tried_in_parcel) = (count - 1, 0);
            }
            if is_enough(trial) {
                return;
            }
        }
    }
}

/// Checks the contents of a parcel, and returns their load. `None` if they are invalid.
fn measure(items: &[Item], mut writes: &[u8]) -> Option<Load> {
    let mut load = Load { bytes: items.len(), ..Load::default() };
    for _ in items.iter().filter(|item| **item != Item::Place) {
        let (args, rest) = unpack(writes).ok()?;
        load = load + Load::of_write(spec_of(&args)?, &args, writes.len() - rest.len());
        writes = rest;
    }
    writes.is_empty().then_some(load)
}

/// The command of a forwarded write; `None` if no client's request looks like this.
fn spec_of(args: &[&[u8]]) -> Option<&'static Spec> {
    let args = split_prefix(args).1;
    let logged = find_write(args[0]);
    match logged.map(|spec| spec.command) {
        Some(Command::Exec) => transaction::check(args).ok().and(logged),
        Some(Command::Watch | Command::SetEvents) => logged,
        _ => look_up(args).ok().and_then(|spec| match spec.command {
            Command::ScriptExists | Command::ScriptFlush | Command::ScriptLoad => Some(&SCRIPT_READ),
            _ => Some(spec).filter(|spec| spec.kind == Kind::Write),
        }),
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    fn parcel(term: u64, first: u64, line: &str) -> Parcel {
        let mut writes = Vec::new();
        pack(&line.split(' ').map(str::as_bytes).collect::<Vec<_>>(), &mut writes);
        Parcel { term: Term(term), run: 9, first, items: vec![Item::Place, Item::Resp2Write], writes }
    }

    #[test]
    fn only_the_next_valid_parcel_of_the_term_is_accepted() {
        let mut inbox = Inbox::new(Some(Term(3)));
        let steps = [
            (parcel(2, 0, "incr a"), 0),
            (parcel(3, 2, "incr a"), 0),
            (parcel(3, 0, "get a"), 0),
            (parcel(3, 0, "!token a b"), 0),
            (parcel(3, 0, "incr a"), 2),
            (parcel(3, 0, "incr a"), 2),
            (parcel(3, 2, "#3 script load x"), 4),
        ];
        for (parcel, expected) in steps {
            inbox.accept(Id(2), parcel.clone());
            assert_eq!(inbox.expected(9), expected, "{parcel:?}");
        }
        assert_eq!(inbox.plan(0, 1_000).1, 2);
    }

    #[test]
    fn parcels_and_other_requests_share_an_entry_or_take_turns() {
        let mut inbox = Inbox::new(Some(Term(3)));
        (0..3).for_each(|number| inbox.accept(Id(2), parcel(3, 2 * number, "incr a")));
        let size = inbox.bytes() / 3;
        let mut next = |own_bytes| {
            let (has_own, count, _) = inbox.plan(own_bytes, size + 5);
            inbox.pack(count, &mut Vec::new());
            (has_own, count)
        };
        let entries = [100, 100, 100, 5, 100].map(&mut next);
        assert_eq!(entries, [(false, 1), (true, 0), (false, 1), (true, 1), (true, 0)]);
    }

    #[test]
    fn a_damaged_parcel_is_dropped_or_fit_for_the_log() {
        use leasekv::consensus::{Command as _, Members};
        let mut random = StdRng::seed_from_u64(1);
        for _ in 0..20_000 {
            let lines = ["#3 setrange a 7 b", "exec \x01\x04ping", "once t incr a", "watch a 12345678"];
            let mut damaged = parcel(3, 0, lines[random.random_range(0..lines.len())]);
            let at = random.random_range(0..damaged.writes.len());
            damaged.writes[at] = random.random_range(0..128);
            let (mut inbox, mut writes) = (Inbox::new(Some(Term(3))), Vec::new());
            inbox.accept(Id(2), damaged);
            inbox.pack(inbox.parcels.len(), &mut writes);
            let batch = crate::member::Batch { at_ms: 0, requests: writes.into() };
            assert_eq!(batch.check(Index(1), &Members::new(Id(1), &[])), Ok(()));
        }
    }
}
