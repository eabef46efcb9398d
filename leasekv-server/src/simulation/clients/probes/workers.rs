//! Workers that block on a new queue, and a client that pushes one job at a time until none of them waits.
//!
//! - No worker stays blocked beside a job, or beyond its timeout. None times out early.
//! - Each job is delivered once, or is still there. Only a pop that was under way when its worker was lost may lose one.
//! - No job is returned to its queue twice, or after it was sent to a worker. To show that, some workers leave by closing
//!   only their sending side. The server cannot tell that from a full close, but they see all that it still sends.
//! - No worker gets a job while one that was blocked at its member before it came still is, except in place of its timeout,
//!   or behind a slow link.
//! - A change of rights loses no job. A worker that has lost its right does not stay blocked, and the others notice nothing.

use std::time::Duration;

use rand::RngExt;
use rand::seq::IndexedRandom;

use super::restricted::WORKER;
use super::{Complaint, News, Probe, connect, integers, next_news, send};
use crate::redis::Keyspace;
use crate::simulation::SECOND;
use crate::simulation::clients::connection::{ConnectionId, Owner, words};
use crate::simulation::cluster::Cluster;
use crate::simulation::coverage::Case;
use crate::simulation::judge::read;
use crate::simulation::service::Cause;
use crate::simulation::system::with_network;

/// How to push, to pop and to list the jobs. `@` stands for the queue, `%` for a job, and `~` for a timeout.
const KINDS: [[&str; 3]; 4] = [
    ["RPUSH @ %", "BLPOP @ ~", "LRANGE @ 0 -1"],
    ["LPUSH @ %", "BRPOP @:other @ ~", "LRANGE @ 0 -1"],
    ["RPUSH @ %", "BLMOVE @ @:done LEFT RIGHT ~", "LRANGE @ 0 -1"],
    ["ZADD @ 1 %", "BZPOPMIN @ ~", "ZRANGE @ 0 -1"],
];
/// How long a member leaves a job to a worker at another member, which may claim it twice.
const TIME_FOR_RIVAL: Duration = Duration::from_millis(2 * 220);
const MAX_WORKERS: usize = 5;
/// The manual's bound for a member that may soon step aside.
const MAX_DEFERRAL: Duration = Duration::from_secs(15);
/// A member measures its link about once a second or more often, and in whole milliseconds.
const MEASUREMENT_AGE: Duration = Duration::from_millis(1_250);
const MEASUREMENT_ERROR: Duration = Duration::from_millis(1);

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Waiting,
    Answered,
    /// It has left or was disconnected, and its pop may still take a job.
    Lost,
    /// Its member has forgotten it before there was a job.
    Forgotten,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Login {
    None,
    Sent,
    Accepted,
}

struct Worker {
    id: ConnectionId,
    state: State,
    login: Login,
    /// The workers that were blocked at its member when it came.
    older: Vec<ConnectionId>,
    /// Whom its member took for the leader then.
    leader: Option<usize>,
    /// When its user has lost the right to the queue, or was disabled.
    revoked_at: Option<Duration>,
    /// Zero if it waits for ever.
    timeout: Duration,
    /// When it was first seen to be blocked.
    blocked_at: Option<Duration>,
    /// For how long it has been seen blocked beside the present job.
    overlooked_for: Duration,
    /// The same while its member defers pops. Up to [`MAX_DEFERRAL`], that time does not count above.
    deferred_for: Duration,
}

struct Round {
    queue: String,
    kind: [&'static str; 3],
    /// The member of the pusher, and of most workers.
    home: usize,
    workers: Vec<Worker>,
    pusher: Option<ConnectionId>,
    sent: usize,
    acknowledged: usize,
    delivered: Vec<String>,
}

#[derive(Default)]
pub(super) struct Workers {
    rounds: Vec<Round>,
    last_turn: Duration,
}

impl Round {
    fn begin(cluster: &mut Cluster, owner: Owner, queue: String) -> Round {
        let (kind, home) = (*KINDS.choose(&mut cluster.rng).expect("there are some"), cluster.ready_member());
        let mut round = Round {
            queue,
            kind,
            home,
            workers: Vec::new(),
            pusher: None,
            sent: 0,
            acknowledged: 0,
            delivered: Vec::new(),
        };
        (0..cluster.rng.random_range(2..=3)).for_each(|_| round.add_worker(cluster, owner));
        round
    }

    fn add_worker(&mut self, cluster: &mut Cluster, owner: Owner) {
        let is_home = cluster.rng.random_bool(0.8) && cluster.machines[self.home].takes_part(cluster.now);
        let member = if is_home { self.home } else { cluster.ready_member() };
        let ms = if cluster.rng.random_bool(0.7) { 0 } else { cluster.rng.random_range(1..300) };
        let timeout = Duration::from_millis(ms);
        let Some(id) = connect(cluster, owner, member) else { return };
        let mut login = Login::None;
        // Granting the right again would end the revocation for the earlier workers.
        if cluster.rng.random()
            && self.workers.iter().all(|it| it.revoked_at.is_none())
            && cluster.reload_worker(member, WORKER)
        {
            send(cluster, id, &["AUTH worker secret"]);
            login = Login::Sent;
        }
        send(cluster, id, &[self.kind[1].replace('@', &self.queue).replace('~', &timeout.as_secs_f64().to_string())]);
        let is_older = |it: &&Worker| cluster.connections[it.id].member == member && cluster.is_blocked(it.id);
        self.workers.push(Worker {
            id,
            state: State::Waiting,
            login,
            older: self.waiting().filter(is_older).map(|it| it.id).collect(),
            leader: leader_of(cluster, member),
            revoked_at: None,
            timeout,
            blocked_at: None,
            overlooked_for: Duration::ZERO,
            deferred_for: Duration::ZERO,
        });
    }

    fn jobs(&self, keyspace: &Keyspace) -> Vec<String> {
        let reply = read(keyspace, 0, &words(&self.kind[2].replace('@', &self.queue)));
        jobs_in(&String::from_utf8_lossy(&reply)).collect()
    }

    fn waiting(&self) -> impl Iterator<Item = &Worker> {
        self.workers.iter().filter(|it| it.state == State::Waiting)
    }

    /// Looks at a worker, if its member sleeps. The last look was `interval` ago.
    fn watch(&mut self, cluster: &Cluster, position: usize, interval: Duration) -> Result<(), Complaint> {
        let connection = &cluster.connections[self.workers[position].id];
        let Some(shared) = cluster.sleeper(connection.member) else {
            return Ok(());
        };
        let (member, stats) = (&shared.node.member, shared.node.member.stats());
        let is_blocked = cluster.is_blocked(self.workers[position].id);
        let (is_idle, has_job) = (stats.waiting + stats.held == 0, !self.jobs(member.keyspace()).is_empty());
        let rivals = self.workers.iter().filter(|it| cluster.connections[it.id].member != connection.member).count();
        let worker = &mut self.workers[position];
        if worker.state == State::Lost && worker.blocked_at.is_some() && is_idle && self.sent == 0 {
            worker.state = State::Forgotten;
        }
        if worker.state != State::Waiting || !is_blocked {
            return Ok(());
        }
        if worker.login == Login::Accepted && worker.revoked_at.is_some() {
            return Err((worker.id, "a worker stays blocked without the right".to_owned()));
        }
        let wakes_at = cluster.machines[connection.member].alarm.0;
        let blocked_for = wakes_at - *worker.blocked_at.get_or_insert(cluster.now);
        if !worker.timeout.is_zero() && blocked_for > worker.timeout * 11 / 10 + Duration::from_millis(2) {
            return Err((worker.id, "a member sleeps beyond a worker's timeout".to_owned()));
        }
        let waited = interval * u32::from(is_idle && has_job);
        match member.defers_pops() && worker.deferred_for < MAX_DEFERRAL {
            true => worker.deferred_for += waited,
            false => worker.overlooked_for += waited,
        }
        match worker.overlooked_for > SECOND / 8 + TIME_FOR_RIVAL * rivals as u32 {
            true => Err((worker.id, "a worker stays blocked beside a job".to_owned())),
            false => Ok(()),
        }
    }

    /// Lets a worker leave, if possible one whose pop is under way.
    fn leave(&mut self, cluster: &mut Cluster) {
        let waiting = self.workers.iter_mut().filter(|it| it.state == State::Waiting);
        if let Some(worker) = waiting.min_by_key(|it| cluster.is_blocked(it.id)) {
            worker.state = State::Lost;
            [Cluster::close, Cluster::reset, Cluster::half_close][cluster.rng.random_range(0..3)](cluster, worker.id);
        }
    }

    /// Changes the rights at the member of a worker, if possible one whose pop is under way.
    fn change_rights(&mut self, cluster: &mut Cluster) {
        let users = self.waiting().filter(|worker| worker.login != Login::None && worker.revoked_at.is_none());
        let Some(chosen) = users.min_by_key(|worker| cluster.is_blocked(worker.id)) else {
            return;
        };
        let member = cluster.connections[chosen.id].member;
        let rules = ["on ~queue* ~more:*", "on ~other", "off"][cluster.rng.random_range(0..3)];
        if cluster.reload_worker(member, rules) && !rules.starts_with(WORKER) {
            for worker in &mut self.workers {
                if worker.login != Login::None && cluster.connections[worker.id].member == member {
                    worker.revoked_at = Some(cluster.now);
                    cluster.connections[worker.id].is_to_be_closed = rules == "off";
                }
            }
        }
    }

    /// Pushes a job, unless an earlier one has not been taken. That would wake the workers again.
    fn push(&mut self, cluster: &mut Cluster, owner: Owner) {
        let sees_job = |it: &Worker| {
            let member = cluster.machines[cluster.connections[it.id].member].member();
            member.is_some_and(|member| !self.jobs(member.keyspace()).is_empty())
        };
        if self.pusher.is_some() || self.acknowledged > self.workers.len() || self.waiting().any(sees_job) {
            return;
        }
        let member = if cluster.machines[self.home].takes_part(cluster.now) { self.home } else { cluster.leader() };
        self.pusher = connect(cluster, owner, member);
        if let Some(id) = self.pusher {
            self.sent += 1;
            self.workers
                .iter_mut()
                .for_each(|worker| (worker.overlooked_for, worker.deferred_for) = Default::default());
            send(cluster, id, &[self.kind[0].replace('@', &self.queue).replace('%', &format!("job{}", self.sent))]);
            self.race_with_push(cluster, owner);
        }
    }

    /// A job is on its way. Sometimes another worker comes now, one leaves or loses its right, or the leader is cut off
    /// before it can commit.
    fn race_with_push(&mut self, cluster: &mut Cluster, owner: Owner) {
        let (leader, may_cut) =
            (cluster.leader(), cluster.plan.has_faults && cluster.plan.is_short && !cluster.is_calm);
        match cluster.rng.random_range(0..10) {
            0..4 if self.workers.len() < MAX_WORKERS => {
                cluster.coverage.count(Case::Latecomer);
                self.add_worker(cluster, owner);
            }
            4 => self.leave(cluster),
            5 => self.change_rights(cluster),
            6 | 7 if may_cut && leader == self.home => cluster.cut_off(leader),
            _ => {}
        }
    }

    /// A worker has just been woken. Sometimes its rights change now, it leaves, or the leader crashes. Random faults
    /// rarely hit that moment.
    fn interrupt(&mut self, cluster: &mut Cluster) {
        if cluster.rng.random_bool(0.3) {
            self.change_rights(cluster);
        }
        if self.waiting().count() < 2 || !cluster.rng.random_bool(0.5) {
            return;
        }
        if cluster.rng.random_bool(0.8) {
            self.leave(cluster);
        }
        let leader = cluster.leader();
        if cluster.plan.has_faults && !cluster.is_calm && leader != self.home && cluster.rng.random_bool(0.7) {
            cluster.log(|| format!("{leader} crashes during a pop"));
            let down = Duration::from_millis(cluster.rng.random_range(1..500));
            cluster.crash_for(leader, down);
        }
    }
}

fn jobs_in(reply: &str) -> impl Iterator<Item = String> {
    reply.lines().filter(|line| line.starts_with("job")).map(str::to_owned)
}

fn leader_of(cluster: &Cluster, member: usize) -> Option<usize> {
    cluster.machines[member].member()?.leader().map(|id| usize::from(id.0))
}

/// An upper bound for the round trips to `leader` that a member can have gone by since `since`.
fn longest_round_trip(cluster: &Cluster, member: usize, leader: Option<usize>, since: Duration) -> Duration {
    match leader {
        Some(leader) if leader == member => Duration::ZERO,
        Some(leader) if cluster.leader_term(leader).is_some() => {
            with_network(|network| network.longest_round_trip(member, leader, since.saturating_sub(MEASUREMENT_AGE)))
                .saturating_add(MEASUREMENT_ERROR)
        }
        _ => Duration::MAX,
    }
}

impl Worker {
    /// The manual's rule: a new pop with a timeout runs at once while a round trip to the leader takes over half of that
    /// timeout. These timeouts are too short for its other limit, of 1.5 s.
    fn may_skip_line(&self, cluster: &Cluster) -> bool {
        let connection = &cluster.connections[self.id];
        let is_slow = |leader| {
            longest_round_trip(cluster, connection.member, leader, connection.opened_at) > self.least_timeout() / 2
        };
        !self.timeout.is_zero() && (is_slow(self.leader) || is_slow(leader_of(cluster, connection.member)))
    }

    /// How long its timeout takes on a fast clock.
    fn least_timeout(&self) -> Duration {
        self.timeout * 9 / 10
    }
}

impl Probe for Workers {
    fn take_turn(&mut self, cluster: &mut Cluster, owner: Owner) -> Result<(), Complaint> {
        let interval = (cluster.now - std::mem::replace(&mut self.last_turn, cluster.now)).min(super::MAX_PAUSE);
        let Some(round) = self.rounds.last_mut().filter(|it| it.waiting().count() > 0 || it.pusher.is_some()) else {
            if cluster.rng.random_bool(0.3) {
                self.rounds.push(Round::begin(cluster, owner, format!("queue{}", self.rounds.len())));
            }
            return Ok(());
        };
        (0..round.workers.len()).try_for_each(|position| round.watch(cluster, position, interval))?;
        match cluster.rng.random_range(0..12) {
            0 if round.sent == 0 => round.leave(cluster),
            1..5 => round.push(cluster, owner),
            5 => round.change_rights(cluster),
            _ => {}
        }
        Ok(())
    }

    fn on_news(&mut self, cluster: &mut Cluster, id: ConnectionId) -> Result<(), Complaint> {
        let has_left = |round: &&mut Round| round.workers.iter().any(|it| it.id == id && it.state != State::Waiting);
        if let Some(round) = self.rounds.iter_mut().rfind(has_left) {
            while let Some(News::Reply(reply)) = next_news(cluster, id) {
                round.delivered.extend(jobs_in(&reply));
            }
            return Ok(());
        }
        let (Some(round), Some(news)) = (self.rounds.last_mut(), next_news(cluster, id)) else {
            return Ok(());
        };
        if let News::Reply(reply) = &news
            && let Some(worker) = round.workers.iter_mut().find(|worker| worker.id == id && worker.login == Login::Sent)
        {
            worker.login = if reply == "+OK\r\n" { Login::Accepted } else { Login::None };
            return self.on_news(cluster, id);
        }
        cluster.close(id);
        if round.pusher.take_if(|pusher| *pusher == id).is_some() {
            match news {
                News::Reply(reply) if integers(&reply).is_empty() => return Err((id, "a push fails".to_owned())),
                News::Reply(_) => {
                    round.acknowledged += 1;
                    round.interrupt(cluster);
                }
                News::End => {}
            }
            return Ok(());
        }
        let Some(worker) = round.workers.iter_mut().find(|it| it.id == id && it.state == State::Waiting) else {
            return Ok(());
        };
        let News::Reply(reply) = news else {
            // A disabled user's connection first gets its reply, within a limit of time.
            let connection = &cluster.connections[id];
            let is_orderly = connection.cause == Some(Cause::Asked)
                && connection.life == cluster.machines[connection.member].life
                && worker.revoked_at.is_some_and(|at| cluster.now < at + 5 * SECOND);
            worker.state = if is_orderly { State::Answered } else { State::Lost };
            return Ok(());
        };
        worker.state = State::Answered;
        let may_time_out =
            !worker.timeout.is_zero() && cluster.now > cluster.connections[id].opened_at + worker.least_timeout();
        let may_overtake = may_time_out || worker.may_skip_line(cluster);
        match jobs_in(&reply).next() {
            Some(job) if round.delivered.contains(&job) => return Err((id, format!("{job} is delivered twice"))),
            Some(_) if !may_overtake && worker.older.iter().any(|older| cluster.is_blocked(*older)) => {
                return Err((id, "a worker overtakes an older one".to_owned()));
            }
            Some(job) => {
                worker.revoked_at.inspect(|_| cluster.coverage.count(Case::JobAfterLostRight));
                round.delivered.push(job);
            }
            None if worker.revoked_at.is_some() && reply.starts_with("-NOPERM") => {
                cluster.coverage.count(Case::PopRefused)
            }
            None if may_time_out && reply.ends_with("-1\r\n") => cluster.coverage.count(Case::PopTimedOut),
            None => return Err((id, "a worker gets no job, although its time is not up".to_owned())),
        }
        Ok(())
    }

    fn check_keys(&self, keyspace: &Keyspace) -> Result<(), Complaint> {
        for round in &self.rounds {
            let mut jobs = [round.delivered.clone(), round.jobs(keyspace)].concat();
            jobs.sort_unstable();
            if let Some([job, _]) = jobs.windows(2).find(|pair| pair[0] == pair[1]) {
                let suspect = round.workers.iter().max_by_key(|it| it.state == State::Lost).expect("it had some");
                return Err((suspect.id, format!("{job} is delivered or left twice")));
            }
            let (known, Round { sent, acknowledged, .. }) = (jobs.len(), round);
            let unsure = round.workers.iter().filter(|it| matches!(it.state, State::Waiting | State::Lost)).count();
            if known > *sent || known + unsure < *acknowledged {
                let suspect = round.workers.iter().max_by_key(|it| it.state == State::Forgotten).expect("it had some");
                let what =
                    format!("of {sent} jobs, {acknowledged} were acknowledged, but {known} are delivered or left");
                return Err((suspect.id, what));
            }
        }
        Ok(())
    }
}
