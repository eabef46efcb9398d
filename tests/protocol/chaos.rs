//! Random tests of replicas: messages are lost, delayed and duplicated, replicas are cut off, stopped and killed, and
//! clocks drift. The guarantees in `src/checking/promises` are checked after every step. At the end, the clients'
//! history must be linearizable. Each case is determined by a seed, which a failure reports.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use leasekv::consensus::Time;
use leasekv::id::Id;
use leasekv::kv::{Answer, Operation, Outcome, Request};
use leasekv::linearizability::{self, Kind};
use leasekv::promises::{Promises, Step as Seen};
use leasekv::replica::{Options, Output, Replica};
use leasekv::routes::Plan;
use rand::rngs::Xoshiro256PlusPlus;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};

use crate::cluster::{Clock, Cluster, Event, Step};
use crate::machine::submit;

const SEEDS: u64 = 25;
const RUN: Duration = Duration::from_secs(20);
/// The quiet period at the end of a run, without faults or new requests. It is long enough for all outstanding answers
/// to arrive, even those that are sent only after a timeout.
const CALM: Duration = Duration::from_secs(20);
const CLIENTS: u16 = 6;

#[test]
fn promises_hold_whatever_happens() {
    let mut answered = AnswerCounts::default();
    for seed in 0..SEEDS {
        answered.add(&play(seed, Plan::Route));
    }
    answered.assert_plausible(SEEDS as usize);
    // After a fault, two replicas may answer the same request. Allow that for less than 0.5 % of the requests. The
    // limit is generous, because the rate over a few seeds can be three times the long-run average.
    assert!(answered.duplicates * 200 < answered.ok, "too many second answers: {answered:?}");
    // Fewer than 1 in 20,000 requests may go unanswered. Requests to replicas that died do not count.
    assert!(answered.unanswered * 20_000 < answered.ok, "too many were never answered: {answered:?}");
    println!("{answered:?}");
}

#[test]
fn promises_hold_with_a_star() {
    let mut answered = AnswerCounts::default();
    for seed in 0..SEEDS / 3 {
        answered.add(&play(seed, Plan::Star));
    }
    answered.assert_plausible(SEEDS as usize / 3);
    println!("{answered:?}");
}

fn play(seed: u64, plan: Plan) -> AnswerCounts {
    let mut chaos = Chaos::new(seed, plan);
    chaos.run();
    chaos.check_history();
    chaos.answered
}

#[derive(Debug, Default)]
struct AnswerCounts {
    ok: usize,
    redirects: usize,
    fails: usize,
    duplicates: usize,
    /// The number of requests that never got an answer. Requests to replicas that died do not count.
    unanswered: usize,
}

impl AnswerCounts {
    fn add(&mut self, other: &AnswerCounts) {
        self.ok += other.ok;
        self.redirects += other.redirects;
        self.fails += other.fails;
        self.duplicates += other.duplicates;
        self.unanswered += other.unanswered;
    }

    /// Checks that enough requests were answered, because otherwise the other checks prove little.
    fn assert_plausible(&self, seeds: usize) {
        assert!(self.ok > seeds * 100 && self.redirects > seeds, "{self:?}");
    }
}

/// One attempt of a client to get its request answered.
struct Attempt {
    client: Id,
    request: u32,
    operation: Operation,
    sent_to: Id,
    invoked: Duration,
    outcome: Option<(Duration, Outcome)>,
}

struct NetworkFaults {
    rng: Xoshiro256PlusPlus,
    loss: f64,
    is_slow: bool,
}

impl NetworkFaults {
    fn delivery_delays(&mut self) -> Vec<Duration> {
        if self.rng.random_bool(self.loss) {
            return Vec::new();
        }
        let copies = if self.rng.random_bool(0.01) { 2 } else { 1 };
        let delays = (0..copies).map(|_| {
            Duration::from_micros(match self.is_slow && self.rng.random_bool(0.05) {
                true => self.rng.random_range(100..400_000),
                false => self.rng.random_range(50..300),
            })
        });
        delays.collect()
    }
}

struct Chaos {
    seed: u64,
    rng: Xoshiro256PlusPlus,
    cluster: Cluster<Replica>,
    network_faults: Rc<RefCell<NetworkFaults>>,
    promises: Promises,
    attempts: BTreeMap<String, Attempt>,
    attempt_count: usize,
    requests: u32,
    answered: AnswerCounts,
}

impl Chaos {
    fn new(seed: u64, plan: Plan) -> Chaos {
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(seed);
        let size = *[3u16, 4, 5, 5, 5, 7].choose(&mut rng).expect("not empty");
        let mut options = Options::default();
        options.routes.plan = plan;
        // Some runs send only one entry per append. Repairing a log then takes many steps, so faults can interrupt it.
        let usual = options.consensus.limits.max_append_entries;
        let batches = [1, usual];
        options.consensus.limits.max_append_entries = *batches.choose(&mut rng).expect("not empty");
        let prices = [0, 1, 30].map(Duration::from_millis);
        options.routes.message_price = *prices.choose(&mut rng).expect("not empty");
        let drift = i64::from(options.consensus.timing.max_clock_drift_ppm);
        let clocks: Vec<Clock> = (0..size)
            .map(|_| Clock {
                start: Duration::from_secs(rng.random_range(0..100_000)),
                drift_ppm: rng.random_range(-drift..=drift),
            })
            .collect();
        let losses = [0.0, 0.05, 0.15, 0.3];
        let network_faults = Rc::new(RefCell::new(NetworkFaults {
            loss: *losses.choose(&mut rng).expect("not empty"),
            is_slow: rng.random_bool(0.3),
            rng: Xoshiro256PlusPlus::seed_from_u64(rng.random()),
        }));
        let network_model = Rc::clone(&network_faults);
        let network_model = Box::new(move |_, _| network_model.borrow_mut().delivery_delays());
        Chaos {
            seed,
            rng,
            cluster: Cluster::new(&clocks, &options, network_model),
            network_faults,
            promises: Promises::new(usize::from(size)),
            attempts: BTreeMap::new(),
            attempt_count: 0,
            requests: 0,
            answered: AnswerCounts::default(),
        }
    }

    fn run(&mut self) {
        let mut next_request = Duration::from_millis(500);
        let mut next_fault = Duration::from_secs(3);
        while self.cluster.now < RUN {
            self.run_until(next_request.min(next_fault).min(RUN));
            let now = self.cluster.now;
            if now >= next_request {
                self.submit_random_request();
                next_request = now + Duration::from_millis(self.rng.random_range(1..30));
            }
            if now >= next_fault {
                self.change_faults();
                next_fault = now + Duration::from_millis(self.rng.random_range(20..3_000));
            }
        }
        self.cluster.cut_links.clear();
        {
            let mut network_faults = self.network_faults.borrow_mut();
            (network_faults.loss, network_faults.is_slow) = (0.0, false);
        }
        self.run_until(RUN + CALM);
        let alive: BTreeSet<Id> = self.cluster.living().into_iter().collect();
        let silent = self.attempts.values();
        self.answered.unanswered =
            silent.filter(|attempt| attempt.outcome.is_none() && alive.contains(&attempt.sent_to)).count();
    }

    fn run_until(&mut self, end: Duration) {
        while let Some(step) = self.cluster.next(end, &mut |_, _, _, _| true) {
            self.observe(step);
        }
    }

    /// Begins or ends a fault.
    fn change_faults(&mut self) {
        let ids: Vec<Id> = self.cluster.nodes.keys().copied().collect();
        let living = self.cluster.living();
        let victim = *living.choose(&mut self.rng).expect("a quorum lives");
        match self.rng.random_range(0..12) {
            0 if living.len() > ids.len() / 2 + 1 => self.cluster.node(victim).alive = false,
            1..=4 => {
                let mut shuffled = ids;
                shuffled.shuffle(&mut self.rng);
                let size = self.rng.random_range(1..shuffled.len());
                self.cluster.partition(&shuffled[..size]);
            }
            5 => {
                let pause = Duration::from_millis(self.rng.random_range(1..2_000));
                self.cluster.node(victim).paused_until = self.cluster.now + pause;
            }
            // Messages are lost in one direction only.
            6 => {
                self.cluster.cut_links.clear();
                self.cluster.cut_incoming(victim);
            }
            _ => self.cluster.cut_links.clear(),
        }
    }

    fn submit_random_request(&mut self) {
        let client = Id(0x100 + self.rng.random_range(0..CLIENTS));
        self.requests += 1;
        let key = self.rng.random_range(0..CLIENTS).to_string();
        // A client never has two outstanding puts to the same key, because their order would be undefined.
        let is_open = self.attempts.values().any(|attempt| {
            let is_put = matches!(&attempt.operation, Operation::Put { key: other, .. } if *other == key);
            attempt.client == client && is_put && attempt.outcome.is_none()
        });
        let operation = match !is_open && self.rng.random_bool(0.6) {
            true => Operation::Put { key, value: self.requests.to_string() },
            false => Operation::Get { key },
        };
        let to = *self.cluster.living().choose(&mut self.rng).expect("a quorum lives");
        self.submit(client, self.requests, operation, to);
    }

    fn submit(&mut self, client: Id, request: u32, operation: Operation, to: Id) {
        self.attempt_count += 1;
        let mid = format!("m{}", self.attempt_count);
        let attempt = Attempt {
            client,
            request,
            operation: operation.clone(),
            sent_to: to,
            invoked: self.cluster.now,
            outcome: None,
        };
        self.attempts.insert(mid.clone(), attempt);
        let request = Request { client, mid, operation };
        let call = move |replica: &mut Replica, now: Time| submit(replica, now, request);
        let event = Event::Call(Box::new(call));
        self.cluster.schedule(Duration::from_micros(50), to, event);
    }

    fn observe(&mut self, step: Step<Replica>) {
        let Step { id, outputs } = step;
        let node = &self.cluster.nodes[&id];
        let view = node.machine.view();
        let lease_end = view.lease_left().map(|left| node.clock.time_of_reading(view.now() + left));
        let seen: Vec<Output> = outputs
            .answers
            .iter()
            .cloned()
            .map(Output::Answer)
            .chain(outputs.peer_messages.iter().cloned().map(|(to, peer_message)| Output::Send { to, peer_message }))
            .collect();
        let checked = self.promises.check(&Seen { time: self.cluster.now, view, lease_end, outputs: &seen });
        if let Err(broken) = checked {
            panic!("seed {}: {broken}", self.seed);
        }
        for answer in outputs.answers {
            self.on_answer(answer);
        }
        self.cluster.send(id, outputs.peer_messages);
    }

    fn on_answer(&mut self, answer: Answer) {
        let Answer { mid, leader, outcome, .. } = answer;
        let attempt = self.attempts.get_mut(&mid).expect("it was asked");
        if attempt.outcome.is_some() {
            self.answered.duplicates += 1;
            return;
        }
        attempt.outcome = Some((self.cluster.now, outcome.clone()));
        match outcome {
            Outcome::Stored | Outcome::Value(_) => {
                self.answered.ok += 1;
                return;
            }
            Outcome::Redirect => self.answered.redirects += 1,
            Outcome::Fail => self.answered.fails += 1,
        }
        let (client, request) = (attempt.client, attempt.request);
        let operation = attempt.operation.clone();
        let living = self.cluster.living();
        let to = match living.contains(&leader) {
            true => leader,
            false => *living.choose(&mut self.rng).expect("a quorum lives"),
        };
        self.submit(client, request, operation, to);
    }

    /// Checks that the history is linearizable.
    fn check_history(&self) {
        let mut operations = Vec::new();
        for attempt in self.attempts.values() {
            let (kind, key, value) = match (&attempt.operation, &attempt.outcome) {
                (_, Some((_, Outcome::Redirect | Outcome::Fail))) => continue,
                (Operation::Put { key, value }, _) => (Kind::Put, key, value),
                (Operation::Get { key }, Some((_, Outcome::Value(value)))) => (Kind::Get, key, value),
                (Operation::Get { .. }, _) => continue,
            };
            let nanos = |time: Duration| time.as_nanos() as u64;
            operations.push(linearizability::Operation {
                client: attempt.client,
                request: attempt.request,
                kind,
                key: Arc::from(key.as_str()),
                value: Arc::from(value.as_str()),
                invoked_ns: nanos(attempt.invoked),
                returned_ns: attempt.outcome.as_ref().map(|(at, _)| nanos(*at)),
            });
        }
        match linearizability::check(&operations) {
            linearizability::Outcome::Violation(violation) => {
                panic!("seed {}: not linearizable\n{violation}", self.seed);
            }
            linearizability::Outcome::Linearizable { .. } => {}
            linearizability::Outcome::GaveUp { .. } => {
                panic!("seed {}: the history is too hard to decide", self.seed);
            }
        }
    }
}
