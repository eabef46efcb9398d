//! Runs in which most clients use the standalone port of any member. Beyond the other checks, they must get no error, and
//! their connections may be closed only for the reasons that the manual states.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::env;
use std::time::Duration;

use rand::RngExt;

use super::client::{Client, PendingRequest, request};
use super::cluster::{Cluster, to_member};
use super::coverage::{Case, Coverage};
use super::event::Request;
use super::scenarios::{SECOND, calm_world_of};
use super::world::{Plan, World};
use super::{assert_no_violations, find_failures, members_from_env, play, seeds_from_env, short_runs};
use crate::member::forwarding::{Availability, Mistake};
use crate::member::{ConnectionId, Member, may_wait};
use crate::redis::keyspace::clock::OUTCOME_VERSION;
use crate::redis::{Command, Keyspace, Kind, Protocol, Reply, find};
use leasekv::consensus::{Index, Term};

/// The clients from this number on use the standalone port.
pub(super) const FIRST_CLIENT: usize = 2;
/// The list to which clients push, and from which they pop with `BLPOP`.
const QUEUE: &str = "queue";
/// What a member's clock and its steps may take off a timeout.
const SLACK: Duration = Duration::from_millis(1_100);

/// What the server keeps for one standalone connection.
#[derive(Default)]
struct Session {
    unread: VecDeque<Request>,
    /// For each unanswered request, whether the leader has to run it, and the term in which it arrived.
    unanswered: VecDeque<(bool, Term)>,
    /// Whether further requests must wait until all earlier ones are answered.
    must_drain: bool,
    /// Whether it has had a request before log version 5, which is not forwarded.
    is_early: bool,
}

/// The standalone port of one process.
#[derive(Default)]
pub(super) struct Port {
    sessions: BTreeMap<ConnectionId, Session>,
    /// When the member was last in touch with a working leader, or started.
    led_at: Option<Duration>,
    /// The member's applied index, and when it got there.
    applied: (Index, Duration),
}

impl Cluster {
    /// Handles requests that arrive at a standalone port.
    pub(super) fn receive_standalone(&mut self, index: usize, connection: ConnectionId, requests: Vec<Request>) {
        let node = &mut self.nodes[index];
        let is_current = self.client_links.iter().any(|link| link.connection == connection);
        let Some(member) = node.member.as_mut().filter(|_| is_current) else {
            return;
        };
        if self.closed.contains(&connection) || member.availability() == Availability::Closed {
            return self.reply(connection, None);
        }
        member.open_standalone(connection);
        node.port.sessions.entry(connection).or_default().unread.extend(requests);
        self.read_standalone(index);
    }

    /// Passes on the requests that need not wait, as the server does.
    pub(super) fn read_standalone(&mut self, index: usize) {
        let node = &mut self.nodes[index];
        let now = node.now(self.now);
        let Some(member) = node.member.as_mut().filter(|it| it.availability() == Availability::Open) else {
            return;
        };
        let mut has_read = false;
        for (connection, session) in &mut node.port.sessions {
            while let Some(words) = session.unread.pop_front_if(|_| !session.must_drain) {
                let (request, args) = to_member(*connection, false, &words, now);
                let needs_leader = request.spec.kind == Kind::Write || request.spec.command == Command::Script;
                session.must_drain = may_wait(request.spec, &args) || !needs_leader && request.spec.is_costly(&args);
                session.unanswered.push_back((needs_leader, member.consensus().term()));
                session.is_early |= member.version() < OUTCOME_VERSION;
                member.submit(request, &args);
                has_read = true;
            }
        }
        if has_read {
            self.with_member(index, |_, _| {});
        }
    }

    /// Tells a member that a client has closed its connection.
    pub(super) fn leave_standalone(&mut self, index: usize, connection: ConnectionId) {
        let node = &mut self.nodes[index];
        if let (Some(member), Some(_)) = (&mut node.member, node.port.sessions.remove(&connection)) {
            member.note_client_disconnected(connection);
        }
    }

    /// Checks the answers of a member's step. A refusal before log version 5 becomes a closed connection.
    pub(super) fn check_standalone(&mut self, index: usize, answers: &mut Vec<(ConnectionId, Option<Vec<u8>>)>) {
        let (node, now) = (&mut self.nodes[index], self.now);
        let (Some(member), port) = (&mut node.member, &mut node.port) else {
            return;
        };
        let has_skipped = member.take_skipped();
        let consensus = member.consensus();
        let is_linked = consensus.leader().is_some_and(|it| it == member.id() || node.peers.is_linked(it));
        let is_served = is_linked && node.peers.reaches_majority() && member.is_fresh(consensus.now());
        let led_at = port.led_at.filter(|_| !(is_served && member.version() >= OUTCOME_VERSION)).unwrap_or(now);
        port.led_at = Some(led_at);
        if port.applied.0 != member.stats().applied {
            port.applied = (member.stats().applied, now);
        }
        let mut wrong = None;
        answers.retain_mut(|(connection, reply)| {
            let Some(session) = port.sessions.get_mut(connection) else {
                return !self.closed.contains(connection);
            };
            let is_refusal = |it: &mut Vec<u8>| ["-MOVED", "-CLUSTERDOWN"].iter().any(|s| it.starts_with(s.as_bytes()));
            let refusal = reply.take_if(is_refusal);
            if reply.is_some() {
                let (is_write, term) = session.unanswered.pop_front().expect("one answer a request");
                session.must_drain &= !session.unanswered.is_empty();
                if is_write && term < member.consensus().term() {
                    self.coverage.count(Case::WriteAcrossFailover);
                }
                return true;
            }
            let has_write = session.unanswered.iter().any(|(is_write, _)| *is_write);
            if has_skipped && has_write {
                self.coverage.count(Case::ClosedBySnapshot);
            }
            let is_excused = session.is_early
                || refusal.is_none()
                    && (member.version() < OUTCOME_VERSION
                        || has_skipped && has_write
                        || now - led_at + SLACK >= 5 * SECOND
                        || !session.unanswered.is_empty() && now - port.applied.1 + SLACK >= 10 * SECOND);
            if !is_excused {
                wrong = Some(format!("{index} closes or refuses standalone {connection:?} without a reason"));
            }
            port.sessions.remove(connection);
            member.note_client_disconnected(*connection);
            self.closed.insert(*connection);
            true
        });
        wrong.into_iter().for_each(|what| self.record_violation(what));
    }
}

/// A request that only standalone clients send.
#[derive(Clone, Debug)]
pub(super) enum Expected {
    /// A read or a write of a counter that only this connection uses. It must have this value afterwards.
    Count(u32),
    Enqueue(String),
    Dequeue,
}

/// What a standalone client has done.
#[derive(Default)]
pub(super) struct Doings {
    /// The value of the present connection's counter.
    pub(super) count: u32,
    enqueued: Vec<String>,
    dequeued: Vec<String>,
    /// The number of pops whose connection was lost.
    pub(super) lost_pops: usize,
}

/// Returns further requests for the end of a standalone client's pipeline.
pub(super) fn next_requests(client: &mut Client, cluster: &mut Cluster, number: usize) -> Vec<Request> {
    let link = cluster.client_links[number];
    let member = cluster.nodes[link.member].member.as_ref();
    if !cluster.is_standalone(link.connection) || member.is_none_or(|it| it.version() < OUTCOME_VERSION) {
        return Vec::new();
    }
    let (counter, mut all) = (format!("count{}", link.connection.0), Vec::new());
    for _ in 0..cluster.rng.random_range(0..4) {
        let (is_write, words): (_, &[&str]) = match cluster.rng.random_range(0..6) {
            0 => (true, &["EVAL", "return redis.call('INCR', KEYS[1])", "1", &counter]),
            1 => (false, &["EVAL_RO", "return redis.call('GET', KEYS[1])", "1", &counter]),
            2 | 3 => (true, &["INCR", &counter]),
            _ => (false, &["GET", &counter]),
        };
        client.doings.count += u32::from(is_write);
        all.push((request(words), Expected::Count(client.doings.count)));
    }
    match cluster.rng.random_range(0..8) {
        0 => all.push((request(&["BLPOP", QUEUE, "0.3"]), Expected::Dequeue)),
        1 => {
            let element = client.unique_string();
            all.push((request(&["RPUSH", QUEUE, &element]), Expected::Enqueue(element)));
        }
        _ => {}
    }
    let add = |(request, expected)| {
        client.add_pending(PendingRequest::Standalone(expected));
        request
    };
    all.into_iter().map(add).collect()
}

impl Doings {
    pub(super) fn check_reply(&mut self, expected: &Expected, reply: &[u8]) -> Result<(), String> {
        let text = String::from_utf8_lossy(reply);
        let last = text.lines().last().unwrap_or_default().trim_start_matches(':');
        match expected {
            Expected::Count(count) if last == count.to_string() || *count == 0 && last == "$-1" => {}
            Expected::Count(count) => return Err(format!("a connection's counter is {text:?} instead of {count}")),
            Expected::Enqueue(element) => self.enqueued.push(element.clone()),
            Expected::Dequeue if last == "*-1" => {}
            Expected::Dequeue => self.dequeued.push(last.to_owned()),
        }
        Ok(())
    }
}

/// Checks that each element of the queue was delivered at most once, and is missing only if a pop has lost its client.
pub(super) fn check_queue(clients: &[Client], keyspace: &Keyspace) -> Result<(), String> {
    let (args, mut left): ([&[u8]; 4], _) = ([b"LRANGE", QUEUE.as_bytes(), b"0", b"-1"], Vec::new());
    keyspace.read(find(args[0]).expect("a command"), &args, 0, &mut Reply::new(Protocol::Resp2, &mut left));
    let (left, all) = (String::from_utf8_lossy(&left), || clients.iter().map(|client| &client.doings));
    let mut seen = BTreeSet::new();
    for element in all().flat_map(|it| &it.dequeued).map(String::as_str).chain(left.lines().skip(2).step_by(2)) {
        if !seen.insert(element) {
            return Err(format!("{element} has been in the queue twice"));
        }
    }
    let missing: Vec<&String> = all().flat_map(|it| &it.enqueued).filter(|it| !seen.contains(it.as_str())).collect();
    match missing.len() <= all().map(|it| it.lost_pops).sum() {
        true => Ok(()),
        false => Err(format!("{missing:?} were popped, but not delivered")),
    }
}

pub(super) fn plan(members: usize, has_changes: bool) -> Plan {
    Plan { has_standalone: true, ..short_runs::plan(members, has_changes) }
}

/// Plays the seeds up to `count`, with several sizes of clusters. A tenth are long runs, in which partitions lose messages.
fn play_mix(count: u64) {
    let long = Plan { has_standalone: true, ..Plan::default() };
    let plans = [(0..9, plan(3, false)), (9..10, plan(1, true)), (10..13, plan(5, false)), (13..18, plan(3, true))];
    let mut coverage = Coverage::default();
    for (twentieths, plan) in plans.into_iter().chain([(18..20, long)]) {
        coverage.add(&assert_no_violations(count * twentieths.start / 20..count * twentieths.end / 20, &plan));
    }
    println!("{coverage:?}");
    assert!(coverage.has(Case::WriteAcrossFailover) && coverage.has(Case::ClosedBySnapshot));
}

#[test]
fn clients_of_any_member_see_only_pauses_under_dense_faults() {
    play_mix(40);
}

/// Plays 10,000 runs, or `COUNT=N`. To choose others, set `SEEDS=A..B`, `MEMBERS=N` and perhaps `CHANGES=1`.
#[test]
#[ignore = "slow: .ci/long simulation"]
fn thousands_of_seeds_with_standalone_clients() {
    match seeds_from_env() {
        Some(seeds) => _ = assert_no_violations(seeds, &plan(members_from_env(), env::var("CHANGES").is_ok())),
        None => play_mix(env::var("COUNT").map_or(10_000, |it| it.parse().expect("COUNT=N"))),
    }
}

#[test]
fn mistakes_in_forwarding_are_found() {
    for mistake in [Mistake::NoFence, Mistake::NoTermCheck, Mistake::ResendAfterSnapshot, Mistake::AcceptGaps] {
        let found = find_failures(0..2_000, 1, &Plan { forwarding_mistake: Some(mistake), ..plan(3, false) });
        let (seed, what) = found.first().unwrap_or_else(|| panic!("{mistake:?} was not found"));
        println!("{mistake:?}, seed {seed}: {what}");
        assert_eq!(play(*seed, &plan(3, false)), Ok(()), "without {mistake:?}, seed {seed}");
    }
}

fn calm_world(seed: u64) -> World {
    let mut world = calm_world_of(seed, Plan { has_standalone: true, has_changes: true, ..Plan::default() });
    // No member is to need a snapshot.
    for member in world.cluster.nodes.iter_mut().filter_map(|node| node.member.as_mut()) {
        member.core.options.log_bytes = usize::MAX;
    }
    world.run_for(SECOND);
    world
}

#[test]
fn a_leader_that_is_frozen_for_long_keeps_its_clients() {
    for seed in 0..3 {
        let mut world = calm_world(seed);
        let (leader, closed) = (world.cluster.leader(), world.cluster.closed.len());
        world.cluster.nodes[leader].paused_until = world.cluster.now + 12 * SECOND;
        world.run_for(14 * SECOND);
        assert_eq!(world.cluster.closed.len(), closed);
        assert!(world.clients.all.iter().all(|client| client.served_at > world.cluster.now - SECOND));
    }
}

#[test]
fn a_member_that_is_cut_off_closes_its_port_and_opens_it_again() {
    let mut world = calm_world(1);
    let availability =
        |world: &World, index: usize| world.cluster.nodes[index].member.as_ref().map(Member::availability);
    let leader = world.cluster.leader();
    for index in [(leader + 1) % 3, leader] {
        world.cluster.sides[index] = false;
        world.run_for(4 * SECOND);
        assert_eq!(availability(&world, index), Some(Availability::Open));
        world.run_for(5 * SECOND);
        assert_eq!(availability(&world, index), Some(Availability::Closed));
        world.cluster.sides.fill(true);
        world.run_for(3 * SECOND);
        assert_eq!(availability(&world, index), Some(Availability::Open));
    }
}
