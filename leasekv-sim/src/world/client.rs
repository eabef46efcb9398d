//! The simulated clients: they make requests, choose a replica for each, and process the answers. A client has no
//! timeout, so it waits for an answer forever.
//!
//! Sending the requests is left to the caller. This module must not depend on how replicas communicate.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use rand::RngExt;
use rustc_hash::FxHashMap;

use super::random::{Stream, StreamRng, alphanumeric, md5hex};
use crate::config::Config;
use crate::protocol::message::{Answer, AnswerKind, ClientRequest, Mid, Op};
use crate::protocol::roster::Roster;
use crate::record::history::{HistoryEvent, HistoryKind};
use crate::record::journal::Effect;
use crate::record::observed::Origin;
use crate::record::observed::{ANSWERED_BEFORE, WITHOUT_VALUE};
use crate::record::stats::Counters;
use leasekv::id::Id;

/// The maximum number of wrong get results per run that are traced back to a put. Tracing is slow.
const MAX_EXPLAINED: u64 = 10;
/// Error messages quote at most this many characters of a wrong value.
const QUOTED_CHARACTERS: usize = 40;

/// A client's request that is ready to be sent, either for the first time or as a retry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Dispatch {
    /// The index of the receiving replica. `None` if no replica is alive; the request then stays unanswered.
    pub to: Option<usize>,
    pub request: ClientRequest,
    /// The request's sequence number in the run. Retries keep the number.
    pub number: u32,
}

/// A client's reaction to an answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Reaction {
    /// The request is completed.
    Completed(Op),
    /// A get returned a wrong value, or none. Contains an error message and, if known, which put wrote that value.
    Wrong(String, Option<WrongGet>),
    /// The client tries again.
    Retry(Dispatch),
    /// A second answer to a request that was already answered with `ok`.
    Duplicate,
    /// The client was not waiting for this answer. Contains an explanation.
    Unexpected(String),
}

impl Reaction {
    /// Converts the reaction to an `Effect`, a summary for the run's trace.
    pub(crate) fn effect(&self) -> Effect {
        match self {
            Reaction::Completed(_) => Effect::Completed,
            Reaction::Wrong(..) => Effect::Wrong,
            Reaction::Retry(_) => Effect::Retry,
            Reaction::Duplicate => Effect::Duplicate,
            Reaction::Unexpected(_) => Effect::Unexpected,
        }
    }
}

/// A get that returned a wrong value, and where that value came from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct WrongGet {
    /// The get's sequence number among the run's requests.
    pub request: u32,
    /// The source of the wrong value, such as a refused put or a put to another key.
    pub origin: Origin,
    /// The request number of the put that wrote the expected value.
    pub expected_put: u32,
}

/// The settings for the simulated clients.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Workload {
    /// The share of gets among the requests.
    pub mix: f64,
    /// The number of keys that all clients share. If it is 0, each client has keys of its own.
    pub shared_keys: usize,
    /// Whether a get must return the value of the same client's latest acknowledged put. This is `false` if clients
    /// share keys, or if an acknowledgement can be lost, so that a put takes effect without its client knowing.
    pub own_values_are_current: bool,
}

impl Workload {
    pub(crate) fn of(config: &Config) -> Self {
        Workload {
            mix: config.mix,
            shared_keys: config.shared_keys,
            own_values_are_current: config.shared_keys == 0 && config.faults.client_drops == 0.0,
        }
    }
}

/// The clients of a run and all of their requests.
#[derive(Debug)]
pub(crate) struct Clients {
    roster: Roster,
    seed: u64,
    workload: Workload,
    clients: Vec<Client>,
    requests: Vec<Request>,
    /// All sent requests and retries, by message ID (MID). A fast, weak hash function is safe here: the simulator
    /// chooses the IDs at random, so replicas cannot provoke collisions.
    attempts: FxHashMap<Mid, Attempt>,
    mids: StreamRng,
    targets: StreamRng,
    history: Option<Vec<HistoryEvent>>,
}

#[derive(Debug)]
struct Client {
    leader: Id,
    /// The keys of this client's acknowledged puts, in the order in which they were first acknowledged.
    keys: Vec<Arc<str>>,
    /// The current value of each key in `keys`.
    values: HashMap<Arc<str>, Arc<str>>,
}

/// A client's get or put, including all its retries.
#[derive(Debug)]
struct Request {
    client: usize,
    op: Op,
    key: Arc<str>,
    value: Option<Arc<str>>,
    started: Duration,
    /// The time at which the request was answered with `ok`.
    completed: Option<Duration>,
    /// How often replicas have answered this request with `redirect` or `fail`.
    refusals: u32,
}

#[derive(Debug)]
struct Attempt {
    request: u32,
    client: usize,
    sent: Duration,
    state: AttemptState,
    /// Whether the replica had no chance to answer: the simulator delivered the request and killed the replica in the
    /// same round of its main loop.
    doomed: bool,
}

/// What is known of one attempt at a request.
#[derive(Clone, Copy, Debug)]
pub(super) struct SentAttempt {
    pub time: Duration,
    pub client: Id,
    pub op: Op,
    /// The request's number.
    pub request: u32,
    pub is_doomed: bool,
    /// When this or another attempt at the request got its `ok`.
    pub completed: Option<Duration>,
}

/// Counts of the requests that got no answer. Each retry counts as a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Unanswered {
    pub gets: u64,
    pub puts: u64,
    /// The number of unanswered gets and puts that reached a replica just before it was killed.
    pub doomed: u64,
}

/// The random choices that make up one get or put. They depend only on the run's seed and the request's number, not on
/// earlier answers.
struct RandomChoices {
    client: usize,
    wants_get: bool,
    wants_new_key: bool,
    /// A random number from 0 to 1 that selects one of the existing keys.
    which_key: f64,
    /// The generator for the letters of a new key.
    rng: StreamRng,
}

impl RandomChoices {
    fn of(seed: u64, number: u32, clients: usize, mix: f64) -> RandomChoices {
        // Draw every random value, needed or not, so that no choice depends on the outcome of another.
        let mut rng = Stream::Workload(number).rng(seed);
        RandomChoices {
            client: rng.random_range(0..clients),
            wants_get: rng.random_bool(mix),
            wants_new_key: rng.random_bool(0.5),
            which_key: rng.random(),
            rng,
        }
    }
}

/// A request as the seed has drawn it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PlannedRequest {
    /// The client's index.
    pub client: usize,
    pub wants_get: bool,
}

/// Returns the requests that are planned for a run, in their order.
pub(crate) fn planned_requests(config: &Config, seed: u64) -> impl Iterator<Item = PlannedRequest> {
    (0..config.requests).map(move |number| {
        let RandomChoices { client, wants_get, .. } = RandomChoices::of(seed, number, config.clients, config.mix);
        PlannedRequest { client, wants_get }
    })
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum AttemptState {
    Open,
    Completed,
    /// The attempt was answered with `redirect` or `fail`.
    Abandoned,
}

impl Clients {
    /// Creates a run's clients. At first, they do not know the leader and have stored nothing.
    pub(crate) fn new(roster: Roster, workload: Workload, seed: u64, keep_history: bool) -> Self {
        let new_client = || Client { leader: Id::UNKNOWN, keys: Vec::new(), values: HashMap::new() };
        Clients {
            roster,
            seed,
            workload,
            clients: (0..roster.clients()).map(|_| new_client()).collect(),
            requests: Vec::new(),
            attempts: FxHashMap::default(),
            mids: Stream::Mids.rng(seed),
            targets: Stream::Targets.rng(seed),
            history: keep_history.then(Vec::new),
        }
    }

    /// Counts the gets that the workload plans for the request numbers `0..requests`. Fewer may actually be sent: a
    /// client with no key to read yet sends a put instead.
    pub(crate) fn planned_gets(&self, requests: u32) -> u32 {
        let gets = (0..requests).filter(|&number| self.random_choices(number).wants_get);
        u32::try_from(gets.count()).expect("the count is at most the number of requests")
    }

    fn random_choices(&self, number: u32) -> RandomChoices {
        RandomChoices::of(self.seed, number, self.clients.len(), self.workload.mix)
    }

    /// Generates the workload's next get or put. `alive[i]` is whether replica `i` is alive.
    pub(crate) fn make_request(&mut self, now: Duration, alive: &[bool], counters: &mut Counters) -> Dispatch {
        let number = u32::try_from(self.requests.len()).unwrap_or(u32::MAX);
        let RandomChoices { client: chosen, wants_get, wants_new_key, which_key, mut rng } =
            self.random_choices(number);
        let client = &self.clients[chosen];
        let pick = |keys: usize| ((which_key * keys as f64) as usize).min(keys - 1);
        let own_key = (!client.keys.is_empty()).then(|| Arc::clone(&client.keys[pick(client.keys.len())]));
        let (op, key, value) = match own_key {
            _ if self.workload.shared_keys > 0 => {
                let key = Arc::from(format!("shared-{}", pick(self.workload.shared_keys)));
                if wants_get {
                    (Op::Get, key, None)
                } else {
                    // The value names the client and the request, so a checker can tell which put a get has seen.
                    let value = format!("{}-{number}", self.roster.client(chosen));
                    (Op::Put, key, Some(value))
                }
            }
            Some(key) if wants_get => (Op::Get, key, None),
            Some(key) if !wants_new_key => {
                let value = md5hex(&client.values[&key]);
                (Op::Put, key, Some(value))
            }
            _ => {
                counters.failed_to_generate_get += u64::from(wants_get && client.keys.is_empty());
                let new_key: [u8; 32] = alphanumeric(&mut rng);
                let key = String::from_utf8_lossy(&new_key);
                (Op::Put, Arc::from(&*key), Some(md5hex(&key)))
            }
        };
        let value = value.map(Arc::from);
        self.requests.push(Request { client: chosen, op, key, value, started: now, completed: None, refusals: 0 });
        self.start_attempt(number, now, alive)
    }

    /// Handles a replica's answer to a client. `leader` is the replica that the answer names as the leader. `alive[i]`
    /// is whether replica `i` is alive.
    pub(crate) fn receive(
        &mut self,
        answer: &Answer<'_>,
        leader: Id,
        now: Duration,
        alive: &[bool],
        counters: &mut Counters,
    ) -> Reaction {
        let known = Mid::parse(&answer.mid).and_then(|mid| Some((mid, self.attempts.get_mut(&mid)?)));
        let Some((mid, attempt)) = known else {
            let mid = quoted(&answer.mid);
            return Reaction::Unexpected(format!("answer to an unknown MID {mid}"));
        };
        if attempt.client != answer.client {
            return Reaction::Unexpected(format!(
                "answer to {} has the MID {mid} of a request by {}",
                self.roster.client(answer.client),
                self.roster.client(attempt.client),
            ));
        }
        match attempt.state {
            AttemptState::Open => {}
            AttemptState::Completed => {
                counters.duplicates += 1;
                return Reaction::Duplicate;
            }
            AttemptState::Abandoned => {
                return Reaction::Unexpected(format!("{ANSWERED_BEFORE}, MID {mid}"));
            }
        }
        attempt.state = match answer.kind {
            AnswerKind::Ok => AttemptState::Completed,
            AnswerKind::Redirect | AnswerKind::Fail => AttemptState::Abandoned,
        };
        let number = attempt.request;
        counters.answer_latencies.push(now.saturating_sub(attempt.sent));
        self.clients[answer.client].leader = leader;
        self.record(now, HistoryKind::from(answer.kind), mid, number, answer.value.as_deref());

        let request = &mut self.requests[number as usize];
        request.refusals += u32::from(answer.kind != AnswerKind::Ok);
        match (answer.kind, request.op) {
            (AnswerKind::Ok, _) => return self.complete(number, answer.value.as_deref(), now, counters),
            (AnswerKind::Redirect, _) => counters.redirects += 1,
            (AnswerKind::Fail, Op::Get) => counters.get_failures += 1,
            (AnswerKind::Fail, Op::Put) => counters.put_failures += 1,
        }
        Reaction::Retry(self.start_attempt(number, now, alive))
    }

    /// Makes all clients forget the leader.
    pub(crate) fn forget_leader(&mut self) {
        for client in &mut self.clients {
            client.leader = Id::UNKNOWN;
        }
    }

    /// Records that the request with the message ID `mid` reached a replica just before that replica was killed. If the
    /// request stays unanswered, it is counted in `Unanswered::doomed`.
    pub(crate) fn doom(&mut self, mid: Mid) {
        if let Some(attempt) = self.attempts.get_mut(&mid) {
            attempt.doomed = true;
        }
    }

    /// Counts the requests and retries that have no answer.
    pub(crate) fn unanswered(&self) -> Unanswered {
        let mut unanswered = Unanswered { gets: 0, puts: 0, doomed: 0 };
        for attempt in self.attempts.values().filter(|a| a.state == AttemptState::Open) {
            match self.requests[attempt.request as usize].op {
                Op::Get => unanswered.gets += 1,
                Op::Put => unanswered.puts += 1,
            }
            unanswered.doomed += u64::from(attempt.doomed);
        }
        unanswered
    }

    pub(super) fn attempt(&self, mid: Mid) -> Option<SentAttempt> {
        let &Attempt { request, client, sent, doomed, .. } = self.attempts.get(&mid)?;
        let Request { op, completed, .. } = self.requests[request as usize];
        Some(SentAttempt { time: sent, client: self.roster.client(client), op, request, is_doomed: doomed, completed })
    }

    /// The attempts at the request that waited longest for its `ok`, in their order. Empty if no request got `ok`.
    pub(super) fn attempts_at_slowest(&self) -> Vec<(Mid, SentAttempt)> {
        let waits = self
            .requests
            .iter()
            .zip(0..)
            .filter_map(|(it, number)| Some((it.completed?.saturating_sub(it.started), number)));
        let slowest = waits.max().map(|(_, number)| number);
        let mut attempts: Vec<_> = self.attempts.iter().filter(|(_, it)| Some(it.request) == slowest).collect();
        attempts.sort_by_key(|(_, it)| (it.sent, it.state == AttemptState::Completed));
        attempts.into_iter().filter_map(|(&mid, _)| Some((mid, self.attempt(mid)?))).collect()
    }

    pub(crate) fn any_put_acknowledged(&self) -> bool {
        self.clients.iter().any(|client| !client.keys.is_empty())
    }

    /// The number of gets and puts made so far, not counting retries.
    pub(crate) fn request_count(&self) -> u64 {
        self.requests.len() as u64
    }

    /// Returns each request's start time and completion time (`None` if it is unfinished).
    pub(crate) fn request_times(&self) -> Vec<(Duration, Option<Duration>)> {
        let times = |request: &Request| (request.started, request.completed);
        self.requests.iter().map(times).collect()
    }

    /// The number of requests sent, including retries.
    pub(crate) fn attempt_count(&self) -> usize {
        self.attempts.len()
    }

    /// How often the request to which the attempt `mid` belongs has been refused.
    pub(crate) fn refusals(&self, mid: Mid) -> u32 {
        self.attempts.get(&mid).map_or(0, |attempt| self.requests[attempt.request as usize].refusals)
    }

    /// Returns the history of the clients' operations, or `None` if `keep_history` was off.
    pub(crate) fn into_history(self) -> Option<Vec<HistoryEvent>> {
        self.history
    }

    fn start_attempt(&mut self, number: u32, now: Duration, alive: &[bool]) -> Dispatch {
        let request = &self.requests[number as usize];
        let known = self.clients[request.client].leader;
        let living = |replica: &usize| alive.get(*replica) == Some(&true);
        let (to, leader) = match self.roster.replica_index(known).filter(living) {
            Some(leader) => (Some(leader), known),
            None => {
                let living: Vec<usize> = (0..alive.len()).filter(living).collect();
                let to = match living.len() {
                    0 => None,
                    count => Some(living[self.targets.random_range(0..count)]),
                };
                (to, Id::UNKNOWN)
            }
        };
        let mid = Mid(alphanumeric(&mut self.mids));
        let sent = ClientRequest {
            client: self.roster.client(request.client),
            leader,
            mid,
            op: request.op,
            key: Arc::clone(&request.key),
            value: request.value.clone(),
        };
        let client = request.client;
        self.attempts
            .insert(mid, Attempt { request: number, client, sent: now, state: AttemptState::Open, doomed: false });
        self.record(now, HistoryKind::Invoke, mid, number, None);
        Dispatch { to, request: sent, number }
    }

    fn complete(&mut self, number: u32, answered: Option<&str>, now: Duration, counters: &mut Counters) -> Reaction {
        let request = &mut self.requests[number as usize];
        request.completed = Some(now);
        counters.completed += 1;
        counters.request_latencies.push(now.saturating_sub(request.started));
        let client = &mut self.clients[request.client];
        if let Some(value) = &request.value {
            let key = Arc::clone(&request.key);
            if client.values.insert(Arc::clone(&key), Arc::clone(value)).is_none() {
                client.keys.push(key);
            }
            return Reaction::Completed(Op::Put);
        }
        let current = client.values.get(&request.key).map_or("", |value| value);
        match answered {
            Some(value) if value == current || !self.workload.own_values_are_current => Reaction::Completed(Op::Get),
            Some(value) => {
                let text = format!(
                    "get of {} by {} gave {} where the current value is {}",
                    request.key,
                    self.roster.client(request.client),
                    quoted(value),
                    quoted(current),
                );
                // Explain only the first few wrong values, because each explanation searches all requests.
                let explained = counters.incorrect < MAX_EXPLAINED;
                let details = explained.then(|| self.explain(number, value)).flatten();
                Reaction::Wrong(text, details)
            }
            None => {
                let key = Arc::clone(&request.key);
                // Search only for the first few, as above.
                let puts = self.requests.iter().zip(0_u32..).take_while(|_| counters.incorrect < MAX_EXPLAINED);
                let acknowledged = puts.filter(|(it, _)| it.op == Op::Put && it.key == key && it.completed.is_some());
                let text = match acknowledged.max_by_key(|(it, _)| it.completed) {
                    Some((_, put)) => {
                        format!(
                            "put #{put} to {key} had been acknowledged, but get #{number} got an ok {WITHOUT_VALUE}"
                        )
                    }
                    None => format!("ok to a get of {key} {WITHOUT_VALUE}"),
                };
                Reaction::Wrong(text, None)
            }
        }
    }

    /// For a get that wrongly returned `value`, finds the put that wrote `value` and the put that the get should have
    /// seen.
    fn explain(&self, number: u32, value: &str) -> Option<WrongGet> {
        let get = &self.requests[number as usize];
        let puts = self.requests.iter().zip(0..);
        let puts = puts.filter(|(it, _)| it.op == Op::Put && it.client == get.client);
        let to_key = puts.clone().filter(|(it, _)| it.key == get.key);
        let (_, expected_put) = to_key.clone().max_by_key(|(it, _)| it.completed)?;
        let same = |(it, _): &(&Request, u32)| it.value.as_deref() == Some(value);
        let origin = match (to_key.filter(same).last(), puts.clone().find(same)) {
            _ if value.is_empty() => Origin::Empty,
            (Some((put, at)), _) if put.completed.is_some() => Origin::Overwritten(at),
            (Some((put, at)), _) if put.refusals > 0 => Origin::Refused(at),
            (Some((_, at)), _) => Origin::Pending(at),
            (None, Some((_, at))) => Origin::OtherKey(at),
            (None, None) => Origin::Unknown,
        };
        Some(WrongGet { request: number, origin, expected_put })
    }

    fn record(&mut self, time: Duration, event: HistoryKind, mid: Mid, number: u32, answered: Option<&str>) {
        let Some(history) = &mut self.history else {
            return;
        };
        let request = &self.requests[number as usize];
        let value = match (event, request.op) {
            (HistoryKind::Invoke, Op::Put) => Some(request.value.clone()),
            (HistoryKind::Ok, Op::Get) => Some(answered.map(Arc::from)),
            _ => None,
        };
        history.push(HistoryEvent {
            time,
            event,
            op: request.op,
            client: self.roster.client(request.client),
            mid,
            request: number,
            key: Arc::clone(&request.key),
            value,
        });
    }
}

impl From<AnswerKind> for HistoryKind {
    fn from(kind: AnswerKind) -> Self {
        match kind {
            AnswerKind::Ok => HistoryKind::Ok,
            AnswerKind::Redirect => HistoryKind::Redirect,
            AnswerKind::Fail => HistoryKind::Fail,
        }
    }
}

/// Returns the beginning of a text, in quotation marks and on one line.
fn quoted(text: &str) -> String {
    let short: String = text.chars().take(QUOTED_CHARACTERS).collect();
    let more = if short.len() < text.len() { "…" } else { "" };
    format!("{short:?}{more}")
}

#[cfg(test)]
mod tests;
