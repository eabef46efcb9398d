//! Model checks of configuration changes. The leader sends entries directly to each follower, as in the server.
//!
//! Replacing a member takes too many messages to explore every interleaving. So each step is a whole exchange: a
//! campaign among some replicas, or the leader's appends to one follower. Writes are durable immediately.

mod reads;
mod requests;

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;

use leasekv::consensus::image::StorageImage;
use leasekv::consensus::{
    self, Body, Change, Configuration, Consensus, Envelope, Index, LogId, Members, Options, Term, Time,
};
use leasekv::id::Id;
use stateright::{Checker, Expectation, HasDiscoveries, Model, Property};

use super::assert_on_page;
use super::options::{TICK, batched, with_disks};
use reads::{READ_IS_CONFIRMED, READ_IS_FRESH, Reads};
use requests::Request;

const INITIAL_MEMBERS: [Id; 3] = [Id(0), Id(1), Id(2)];
const NEW_MEMBER: Id = Id(3);
/// The simulated time that passes in one [`Step::Wait`]. All other steps take almost no time.
const WAIT: Duration = Duration::from_secs(600);
/// A lease duration that runs out as soon as the model advances its clock by `WAIT`.
const SHORT_LEASE: Duration = Duration::from_secs(300);
/// A lease duration that runs out only after the model has advanced its clock by `WAIT` twice.
const LONG_LEASE: Duration = Duration::from_secs(900);

const ONE_LEADER: &str = "one leader in a term";
const COMMITTED_KEPT: &str = "committed entries are kept";
const LEASE_SAFE: &str = "no lease outlasts a later leader's commit";
const CHANGE_COMPLETES: &str = "a later leader commits the last configuration";

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Put;

impl consensus::Command for Put {
    fn size_bound(&self) -> usize {
        1
    }

    fn check(&self, _: Index, _: &Members) -> Result<(), String> {
        Ok(())
    }
}

/// The configuration changes that a model check explores.
#[derive(Clone, Copy, Debug)]
enum Scene {
    /// Three voters and a learner, which do not change.
    Fixed,
    /// 3 → 4 → 3 voters: the learner is promoted, and then replica 0 or 1 is removed.
    AddFirst,
    /// 3 → 2 → 3 voters: replica 0 or 1 is removed, and then the learner is promoted.
    RemoveFirst,
    /// A configuration change sets a new lease duration: `(old, new)`.
    Lease(Duration, Duration),
}

impl Scene {
    fn changes(self, current: &Configuration) -> Vec<Change> {
        let is_promoted = current.voters().any(|id| id == NEW_MEMBER);
        match (self, is_promoted, current.removed.is_empty()) {
            (Scene::AddFirst, false, _) | (Scene::RemoveFirst, false, false) => {
                vec![Change::Promote(NEW_MEMBER)]
            }
            (Scene::AddFirst | Scene::RemoveFirst, _, true) => {
                vec![Change::Remove(Id(0)), Change::Remove(Id(1))]
            }
            (Scene::Lease(_, to), ..) if current.lease != to => vec![Change::Lease(to)],
            _ => Vec::new(),
        }
    }
}

/// The number of steps of each kind that may still happen.
#[derive(Clone, Copy, Debug, Default, Hash)]
struct Budget {
    campaigns: u8,
    crashes: u8,
    puts: u8,
    lost_receipts: u8,
    waits: u8,
    reads: u8,
    delays: u8,
    requests: u8,
}

#[derive(Clone, Debug, PartialEq)]
enum Step {
    /// A replica campaigns, and its messages reach only the listed replicas.
    Campaign(Id, Vec<Id>),
    Replicate {
        leader: Id,
        to: Id,
        is_receipt_lost: bool,
    },
    Put(Id),
    Change(Id, Change),
    /// A replica crashes, and restarts from its disk.
    Crash(Id),
    Wait,
    Reading(reads::Step),
    /// A read arrives at a replica, which sends a ReadIndex request to the leader of its term.
    Ask(Id),
}

#[derive(Clone, Debug)]
struct Replica {
    consensus: Consensus<Put>,
    disk: StorageImage<Put>,
}

#[derive(Clone, Debug)]
struct Cluster {
    replicas: Vec<Arc<Replica>>,
    now: Time,
    budget: Budget,
    /// Each term that had a leader, with that leader.
    leaders: Vec<(Term, Id)>,
    /// The entries that any replica has committed, each with the term in which it was first committed.
    committed: Vec<(LogId, Term)>,
    reads: Reads,
    request: Option<Request>,
    /// A hash of the terms, votes, logs, acknowledgements and leases. States with equal hashes are explored only once.
    fingerprint: u64,
}

impl Hash for Cluster {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.fingerprint.hash(hasher);
    }
}

impl PartialEq for Cluster {
    fn eq(&self, other: &Cluster) -> bool {
        self.fingerprint == other.fingerprint
    }
}

fn initial_members(id: Id) -> Members {
    let peers: Vec<Id> = INITIAL_MEMBERS.into_iter().filter(|it| *it != id).collect();
    match id {
        NEW_MEMBER => Members::unknown(id),
        _ => Members::new(id, &peers),
    }
}

impl Cluster {
    fn all(&self) -> impl Iterator<Item = &Consensus<Put>> {
        self.replicas.iter().map(|it| &it.consensus)
    }

    fn replica(&mut self, id: Id) -> &mut Replica {
        let replica = Arc::make_mut(&mut self.replicas[usize::from(id.0)]);
        replica.consensus.set_clock(self.now);
        replica
    }

    /// Makes a replica's pending writes durable, and returns its outgoing messages.
    fn output(&mut self, id: Id) -> Vec<Envelope<Put>> {
        let now = self.now;
        let Replica { consensus, disk } = self.replica(id);
        while let Some(write) = consensus.take_write() {
            disk.store(&write);
            consensus.on_durable(now, write.number);
        }
        consensus.flush(now);
        consensus.drain_outbox().collect()
    }

    /// Advances the time by `TICK`, fires the replica's due timers, and delivers messages until none are left.
    /// Messages for which `arrives` returns `false` are lost, and are returned with their senders.
    fn exchange(&mut self, id: Id, arrives: impl Fn(&Envelope<Put>) -> bool) -> Vec<(Id, Envelope<Put>)> {
        self.now = self.now + TICK;
        let now = self.now;
        self.replica(id).consensus.advance(now);
        let (mut senders, mut lost) = (vec![id], Vec::new());
        while let Some(from) = senders.pop() {
            for envelope in self.output(from) {
                if arrives(&envelope) {
                    senders.push(envelope.to);
                    self.deliver(from, envelope);
                } else {
                    lost.push((from, envelope));
                }
            }
        }
        lost
    }

    fn deliver(&mut self, from: Id, envelope: Envelope<Put>) {
        let now = self.now;
        self.reads.note_delivered(from, &envelope);
        self.replica(envelope.to).consensus.receive(now, from, envelope.message);
    }

    fn replicate(&mut self, leader: Id, to: Id) {
        self.exchange(leader, |it| it.to == leader || it.to == to);
    }

    fn campaign(&mut self, id: Id, voters: &[Id]) {
        self.replica(id).consensus.step_down();
        // Campaign twice. A candidate with an outdated term loses the first round, but learns the current term from it.
        for _ in 0..2 {
            self.exchange(id, |it| {
                !matches!(it.message.body, Body::Append(_)) && (it.to == id || voters.contains(&it.to))
            });
        }
    }

    /// Applies one step of the model. Returns `None` to prune the step, for example after too many campaigns.
    fn apply(&mut self, step: Step) -> Option<()> {
        let spend = |left: &mut u8| left.checked_sub(1).map(|rest| *left = rest);
        match step {
            Step::Campaign(id, voters) => {
                spend(&mut self.budget.campaigns)?;
                self.campaign(id, &voters);
                // Prune this step if the candidate lost. Other model checks cover lost elections.
                self.replica(id).consensus.is_leader().then_some(())?;
            }
            Step::Replicate { leader, to, is_receipt_lost: false } => self.replicate(leader, to),
            Step::Replicate { leader, to, .. } => {
                spend(&mut self.budget.lost_receipts)?;
                self.exchange(leader, |it| it.to == to);
            }
            Step::Put(id) => {
                spend(&mut self.budget.puts)?;
                self.replica(id).consensus.propose(Put).expect("it leads");
                self.output(id);
            }
            Step::Change(id, change) => {
                let consensus = &mut self.replica(id).consensus;
                consensus
                    .propose_configuration(configuration(consensus).with_change(&change).expect("a possible change"));
                self.output(id);
            }
            Step::Crash(id) => {
                spend(&mut self.budget.crashes)?;
                let Replica { consensus, disk } = self.replica(id);
                let (options, stored) = (consensus.options().clone(), disk.restored().expect("a state"));
                *consensus = Consensus::restore(initial_members(id), options, stored, 0, consensus.now())
                    .expect("its own state");
            }
            Step::Wait => {
                spend(&mut self.budget.waits)?;
                self.now = self.now + WAIT;
            }
            Step::Reading(step) => self.apply_read_step(step),
            Step::Ask(id) => {
                spend(&mut self.budget.requests)?;
                self.request = Some(self.request_of(id)?);
            }
        }
        self.observe();
        Some(())
    }

    fn has_lease(&self, replica: &Consensus<Put>) -> bool {
        replica.lease_left().is_some_and(|left| replica.now() + left > self.now)
    }

    fn observe(&mut self) {
        let mut hasher = DefaultHasher::new();
        for replica in &self.replicas {
            let (consensus, log) = (&replica.consensus, replica.consensus.log());
            let leader = (consensus.term(), consensus.members().own_id());
            if consensus.is_leader() && !self.leaders.contains(&leader) {
                self.leaders.push(leader);
            }
            for index in self.committed.len() as u64 + 1..=log.commit_index().0 {
                self.committed.push((log.id_at(Index(index)).expect("an entry"), consensus.term()));
            }
            (consensus.term(), consensus.voted_for(), consensus.role(), log.commit_index(), log.last())
                .hash(&mut hasher);
            consensus.match_indices().for_each(|receipt| receipt.hash(&mut hasher));
            for (index, entry) in log.entries() {
                let waits = log.held_since(index).map(|at| at.since_epoch().as_secs() / WAIT.as_secs());
                (entry, waits).hash(&mut hasher);
            }
        }
        (self.budget, &self.leaders, &self.committed, self.request).hash(&mut hasher);
        self.reads.fingerprint(&mut hasher);
        self.fingerprint = hasher.finish();
    }
}

fn configuration(replica: &Consensus<Put>) -> &Configuration {
    replica.log().configuration().expect("each scene begins with one")
}

#[derive(Clone, Copy, Debug)]
struct Search {
    scene: Scene,
    budget: Budget,
}

impl Model for Search {
    type State = Cluster;
    type Action = Step;

    /// Builds the initial state: replica 0 is the leader, and all replicas have its log.
    fn init_states(&self) -> Vec<Cluster> {
        let options = Options { members_change: true, ..with_disks(batched()).consensus };
        let first = |lease| Configuration::initial(INITIAL_MEMBERS.map(|id| (id, String::new())), lease);
        let join = Change::Join { id: NEW_MEMBER, address: String::new(), ticket: 0 };
        let first = match self.scene {
            Scene::Lease(from, _) => first(from),
            _ => first(options.timing.lease).with_change(&join).expect("an unused ID"),
        };
        let start = |id| {
            let consensus = Consensus::with_members(initial_members(id), options.clone(), id.0.into(), Time::ZERO);
            Arc::new(Replica { consensus, disk: StorageImage::default() })
        };
        let mut cluster = Cluster {
            replicas: first.ids().map(start).collect(),
            now: Time::ZERO,
            budget: self.budget,
            leaders: Vec::new(),
            committed: Vec::new(),
            reads: Reads::default(),
            request: None,
            fingerprint: 0,
        };
        first.ids().for_each(|id| drop(cluster.output(id)));
        cluster.campaign(Id(0), &INITIAL_MEMBERS);
        cluster.exchange(Id(0), |_| true);
        cluster.replica(Id(0)).consensus.propose_configuration(first);
        (0..2).for_each(|_| drop(cluster.exchange(Id(0), |_| true)));
        assert!(cluster.all().all(|it| it.log().commit_index() == Index(2)));
        cluster.observe();
        vec![cluster]
    }

    fn actions(&self, cluster: &Cluster, steps: &mut Vec<Step>) {
        steps.push(Step::Wait);
        steps.extend(cluster.read_steps().into_iter().map(Step::Reading));
        for replica in cluster.all() {
            let (id, others) = (replica.members().own_id(), replica.members().other_voters());
            steps.push(Step::Crash(id));
            steps.extend((cluster.budget.requests > 0).then_some(Step::Ask(id)));
            // Let this replica run for election, once with each set of voters that is just large enough to elect it.
            for chosen in
                (0..1_u32 << others.len()).filter(|it| it.count_ones() as usize + 1 == replica.members().quorum())
            {
                let voters = others.iter().zip(0..).filter(|(_, bit)| chosen >> bit & 1 == 1);
                steps.push(Step::Campaign(id, voters.map(|(id, _)| *id).collect()));
            }
            if replica.is_leader() {
                steps.push(Step::Put(id));
            }
            for (to, _) in replica.match_indices() {
                steps.extend([false, true].map(|is_receipt_lost| Step::Replicate { leader: id, to, is_receipt_lost }));
            }
            if replica.may_configure() {
                let changes = self.scene.changes(configuration(replica)).into_iter();
                steps.extend(changes.filter(|it| *it != Change::Remove(id)).map(|it| Step::Change(id, it)));
            }
        }
    }

    fn next_state(&self, cluster: &Cluster, step: Step) -> Option<Cluster> {
        let mut next = cluster.clone();
        next.apply(step).map(|()| next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let mut properties = vec![
            Property::always(ONE_LEADER, |_, cluster: &Cluster| {
                cluster
                    .leaders
                    .iter()
                    .all(|(term, id)| cluster.leaders.iter().all(|other| other.0 != *term || other.1 == *id))
            }),
            Property::always(COMMITTED_KEPT, |_, cluster: &Cluster| {
                cluster.committed.iter().all(|(entry, term)| {
                    let must_hold = |it: &&Consensus<Put>| {
                        it.log().commit_index() >= entry.index || it.is_leader() && it.term() >= *term
                    };
                    cluster.all().filter(must_hold).all(|it| it.log().holds(*entry))
                })
            }),
            Property::always(LEASE_SAFE, |_, cluster: &Cluster| {
                let mut leased = cluster.all().filter(|it| cluster.has_lease(it));
                leased.all(|it| cluster.committed.iter().all(|(_, term)| *term <= it.term()))
            }),
            Property::always("the members are those in the log", |_, cluster: &Cluster| {
                cluster.all().all(|it| *it.members() == configuration(it).members(it.members().own_id()))
            }),
            Property::always(READ_IS_FRESH, |_, cluster: &Cluster| cluster.is_read_fresh()),
            Property::sometimes(READ_IS_CONFIRMED, |search: &Search, cluster: &Cluster| {
                search.budget.reads == 0 || cluster.has_confirmed_read()
            }),
            Property::sometimes(CHANGE_COMPLETES, |search: &Search, cluster: &Cluster| {
                cluster.all().any(|it| {
                    it.term() > Term(1) && it.may_configure() && search.scene.changes(configuration(it)).is_empty()
                })
            }),
        ];
        if self.budget.requests > 0 {
            properties.extend(requests::properties());
        }
        properties
    }
}

/// Fails if a guarantee is violated, or an expected state is never reached. Returns the number of different states.
fn check(scene: Scene, budget: Budget) -> usize {
    let search = Search { scene, budget };
    let checker = search.checker().finish_when(HasDiscoveries::AnyFailures).spawn_bfs().join();
    println!(
        "{search:?}: {} states, {} different, depth {}",
        checker.state_count(),
        checker.unique_state_count(),
        checker.max_depth()
    );
    // A violation ends the search, perhaps before an expected state. So name all violations before the first failure.
    for promise in search.properties().iter().filter(|it| it.expectation == Expectation::Always) {
        if let Some(path) = checker.discovery(promise.name) {
            println!("broken: {}, by {:?}", promise.name, path.into_actions());
        }
    }
    checker.assert_properties();
    checker.unique_state_count()
}

const FAULTS: Budget =
    Budget { campaigns: 1, crashes: 1, puts: 0, lost_receipts: 1, waits: 0, reads: 0, delays: 0, requests: 0 };
const CONTEST: Budget = Budget { campaigns: 2, crashes: 0, lost_receipts: 0, ..FAULTS };
const WAITS: Budget = Budget { waits: 2, ..FAULTS };

#[test]
#[ignore = "slow"]
fn three_four_three_is_safe() {
    let [faults, contest] = [FAULTS, CONTEST].map(|budget| check(Scene::AddFirst, budget));
    assert_on_page("three, four, three", &format!("| {faults}; {contest} |"));
}

#[test]
fn three_two_three_is_safe() {
    let [faults, contest] = [FAULTS, CONTEST].map(|budget| check(Scene::RemoveFirst, budget));
    assert_on_page("three, two, three", &format!("| {faults}; {contest} |"));
}

#[test]
#[ignore = "slow"]
fn changes_of_the_lease_are_safe() {
    let longer = check(Scene::Lease(SHORT_LEASE, LONG_LEASE), WAITS);
    let shorter = check(Scene::Lease(LONG_LEASE, SHORT_LEASE), WAITS);
    assert_on_page("leases", &format!("| {longer}; {shorter} |"));
}

#[test]
#[ignore = "takes minutes"]
fn replacements_are_safe_within_wider_bounds() {
    for scene in [Scene::RemoveFirst, Scene::AddFirst] {
        check(scene, Budget { puts: 1, ..FAULTS });
        check(scene, Budget { crashes: 1, ..CONTEST });
    }
}
