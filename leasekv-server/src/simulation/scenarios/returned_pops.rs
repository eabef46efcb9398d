//! A worker's connection ends while its pop waits for a majority. The elements must come back, and only once.

use std::time::Duration;

use crate::simulation::SECOND;
use crate::simulation::clients::connection::{ConnectionId, words};
use crate::simulation::clients::direct::quiet_world;
use crate::simulation::world::{Plan, World};

const MOMENT: Duration = Duration::from_millis(200);

/// Where a worker is connected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Place {
    ClusterPort,
    Leader,
    Follower,
}

const PLACES: [Place; 3] = [Place::ClusterPort, Place::Leader, Place::Follower];

struct Scene {
    world: World,
    leader: usize,
    place: Place,
}

impl Scene {
    /// Starts five members, so that a follower can go on while the majority is frozen, and runs some requests.
    fn new(place: Place, lines: &[&str]) -> Scene {
        let mut world = quiet_world(1, Plan { members: 5, ..Plan::default() });
        let mut scene = Scene { leader: world.cluster.leader(), world, place };
        scene.ask(lines);
        scene
    }

    fn connect(&mut self) -> ConnectionId {
        match self.place {
            Place::ClusterPort => self.world.connect(self.leader),
            Place::Leader => self.world.connect_standalone(self.leader),
            Place::Follower => self.world.connect_standalone((self.leader + 1) % 5),
        }
    }

    fn send(&mut self, client: ConnectionId, lines: &[&str]) {
        if !lines.is_empty() {
            self.world.send_all(client, &Vec::from_iter(lines.iter().map(|line| words(line))));
        }
    }

    /// Runs requests at the present leader. Returns the replies without their headers, separated by spaces.
    fn ask(&mut self, lines: &[&str]) -> String {
        let leader = self.world.cluster.leader();
        let client = self.world.connect(leader);
        self.send(client, lines);
        self.world.run_for(MOMENT);
        self.replies(client)
    }

    fn replies(&self, client: ConnectionId) -> String {
        let all = self.world.replies(client).concat();
        Vec::from_iter(all.lines().filter(|line| !line.starts_with(['*', '$']))).join(" ")
    }

    fn stall(&mut self, time: Duration) {
        (2..5).for_each(|step| self.world.cluster.freeze((self.leader + step) % 5, time));
    }

    /// Freezes the majority for two seconds, and sends requests that cannot commit.
    fn send_in_stall(&mut self, lines: &[&str]) -> ConnectionId {
        let worker = self.connect();
        self.stall(2 * SECOND);
        self.send(worker, lines);
        self.world.run_for(MOMENT);
        worker
    }

    /// Lets a worker give up in a stall. It only half-closes, so that any byte for it shows. `meanwhile` is sent right
    /// behind its pop. Returns what the worker has got once the stall is over.
    fn give_up(&mut self, lines: &[&str], meanwhile: &[&str]) -> String {
        let (worker, other) = (self.connect(), self.world.connect(self.leader));
        self.stall(2 * SECOND);
        self.send(worker, lines);
        self.world.run_for(MOMENT / 10);
        self.send(other, meanwhile);
        self.world.run_for(MOMENT);
        self.world.cluster.half_close(worker);
        self.world.run_for(4 * SECOND);
        self.replies(worker)
    }
}

#[test]
fn each_kind_of_pop_gives_its_elements_back_in_their_order() {
    let filling = ["SELECT 3", "RPUSH l a b c", "ZADD z 0.5 a 2 b 3 c"];
    for place in PLACES {
        let mut scene = Scene::new(place, &filling);
        for pop in [
            "BLPOP none l 0",
            "BRPOP l 9",
            "BLMPOP 0 1 l LEFT COUNT 2",
            "BZPOPMIN z 0",
            "BZPOPMAX z 0",
            "BZMPOP 0 1 z MAX COUNT 9",
        ] {
            assert_eq!(scene.give_up(&["SELECT 3", pop], &[]), "+OK closed", "{pop} at {place:?}");
            let left = scene.ask(&["SELECT 3", "LRANGE l 0 -1", "ZRANGE z 0 -1 WITHSCORES"]);
            assert_eq!(left, "+OK a b c a 0.5 b 2 c 3", "{pop} at {place:?}");
        }
    }
}

#[test]
fn a_pop_is_told_from_the_other_writes_of_its_entry() {
    for place in PLACES {
        for first in ["INCR n", "EVAL redis.call('blpop','other',0) 0", "XADD s * f v"] {
            let mut scene = Scene::new(place, &["RPUSH l a b c d", "RPUSH other x"]);
            let workers = [(); 4].map(|()| scene.connect());
            scene.stall(2 * SECOND);
            for worker in workers {
                scene.send(worker, &[first, "GET none", "BLPOP l 0"]);
            }
            scene.world.run_for(MOMENT);
            [1, 2].into_iter().for_each(|number| scene.world.cluster.reset(workers[number]));
            scene.world.run_for(4 * SECOND);
            let delivered = [0, 3].map(|number| scene.replies(workers[number]));
            let mut jobs = Vec::from_iter(delivered.iter().filter_map(|it| it.chars().next_back()));
            jobs.extend(scene.ask(&["LRANGE l 0 -1"]).replace(' ', "").chars());
            jobs.sort_unstable();
            assert_eq!(String::from_iter(jobs), "abcd", "{first} at {place:?}");
        }
    }
}

#[test]
fn a_job_that_was_served_with_its_push_goes_to_the_next_worker() {
    for place in [Place::ClusterPort, Place::Leader] {
        let mut scene = Scene::new(place, &[]);
        let [first, second] = [(); 2].map(|()| {
            let worker = scene.connect();
            scene.send(worker, &["BRPOP l 0"]);
            scene.world.run_for(MOMENT);
            worker
        });
        scene.send_in_stall(&["LPUSH l a"]);
        scene.world.cluster.half_close(first);
        scene.world.run_for(4 * SECOND);
        assert_eq!([first, second].map(|it| scene.replies(it)), ["closed", "l a"], "{place:?}");
        assert_eq!(scene.ask(&["LLEN l"]), ":0");
    }
}

#[test]
fn a_job_comes_back_after_an_outage_in_which_the_member_has_disconnected_its_worker() {
    for place in PLACES {
        let mut scene = Scene::new(place, &["RPUSH l a b"]);
        let worker = scene.connect();
        scene.stall(20 * SECOND);
        scene.send(worker, &["INCR n", "GET n", "BLPOP l 0"]);
        scene.world.run_for(30 * SECOND);
        assert_eq!(scene.replies(worker), "closed", "{place:?}");
        assert_eq!(scene.ask(&["LRANGE l 0 -1"]), "a b", "{place:?}");
    }
}

#[test]
fn a_job_comes_back_if_the_next_leader_commits_the_pop() {
    for place in PLACES {
        let mut scene = Scene::new(place, &["RPUSH l a b"]);
        (0..5).for_each(|index| scene.world.cluster.set_sync(index, 2 * MOMENT));
        let worker = scene.connect();
        scene.send(worker, &["BLPOP l 0"]);
        scene.world.run_for(MOMENT / 2);
        scene.world.cluster.close(worker);
        scene.world.cluster.cut_off(scene.leader);
        (0..5).for_each(|index| scene.world.cluster.set_sync(index, MOMENT / 200));
        scene.world.run_for(3 * SECOND);
        scene.world.cluster.heal();
        scene.world.run_for(6 * SECOND);
        assert_ne!(scene.world.cluster.leader(), scene.leader);
        assert_eq!(scene.ask(&["LRANGE l 0 -1"]), "a b", "{place:?}");
    }
}

#[test]
fn a_return_respects_what_has_happened_to_its_key() {
    for place in PLACES {
        for (before, pop, meanwhile, read, expected) in [
            (&["RPUSH k a"][..], "BLPOP k 0", &["DEL k", "RPUSH k new"][..], "LRANGE k 0 -1", "new"),
            (&["RPUSH k a"], "BLPOP k 0", &["FLUSHALL"], "LLEN k", ":0"),
            (&["RPUSH k a"], "BLPOP k 0", &["EVAL redis.call('unlink','k') 0"], "LLEN k", ":0"),
            (&["RPUSH k a"], "BLPOP k 0", &["SET k text"], "GET k", "text"),
            (&["RPUSH k a"], "BLPOP k 0", &["DEL other", "RPUSH k b"], "LRANGE k 0 -1", "a b"),
            (&["ZADD k 1 a"], "BZPOPMIN k 0", &["ZADD k 7 a"], "ZSCORE k a", "7"),
            (&["RPUSH k a", "EXPIRE k 1"], "BLPOP k 0", &[], "LLEN k", ":0"),
            (&["RPUSH k a", "EXPIRE k 99"], "BLPOP k 0", &["RPUSH k b"], "TTL k", ":-1"),
            (&["RPUSH k a", "EXPIREAT k 4000000000"], "BLPOP k 0", &[], "EXPIRETIME k", ":4000000000"),
        ] {
            let mut scene = Scene::new(place, before);
            assert_eq!(scene.give_up(&[pop], meanwhile), "closed");
            assert_eq!(scene.ask(&[read]), expected, "{before:?} and {meanwhile:?} at {place:?}");
        }
    }
}

/// The leader doubts its quorum by then, so it logs the reset only after the pop has committed.
#[test]
fn a_semaphore_that_is_reset_late_in_the_stall_gains_no_token() {
    for place in PLACES {
        let mut scene = Scene::new(place, &["RPUSH tokens old"]);
        let worker = scene.send_in_stall(&["BLPOP tokens 0"]);
        scene.world.cluster.close(worker);
        scene.world.run_for(3 * SECOND / 2);
        scene.ask(&["DEL tokens", "RPUSH tokens new"]);
        scene.world.run_for(3 * SECOND);
        assert_eq!(scene.ask(&["LRANGE tokens 0 -1"]), "new", "{place:?}");
    }
}

#[test]
fn nothing_else_is_returned() {
    for place in PLACES {
        for lines in [
            &["ONCE token BLPOP l 0"][..],
            &["MULTI", "BLPOP l 0", "EXEC"],
            &["EVAL redis.call('blpop','l',0) 0"],
            &["CLIENT REPLY SKIP", "BLPOP l 0"],
            &["BLMOVE l other LEFT LEFT 0"],
            &["LPOP l"],
        ] {
            let mut scene = Scene::new(place, &["RPUSH l a b"]);
            let worker = scene.send_in_stall(lines);
            scene.world.cluster.reset(worker);
            scene.world.run_for(4 * SECOND);
            assert_eq!(scene.ask(&["LRANGE l 0 -1"]), "b", "{lines:?} at {place:?}");
        }
    }
}

#[test]
fn a_client_that_half_closes_right_after_its_pop_gets_the_element() {
    for place in PLACES {
        let mut scene = Scene::new(place, &["RPUSH l a b"]);
        let worker = scene.connect();
        scene.stall(2 * SECOND);
        scene.send(worker, &["BLPOP l 0"]);
        scene.world.cluster.half_close(worker);
        scene.world.run_for(4 * SECOND);
        assert_eq!([scene.replies(worker), scene.ask(&["LRANGE l 0 -1"])], ["l a closed", "b"], "{place:?}");
    }
}

#[test]
fn a_restart_returns_nothing_again() {
    for place in PLACES {
        let mut scene = Scene::new(place, &["RPUSH l a b"]);
        scene.give_up(&["BLPOP l 0"], &[]);
        (0..5).for_each(|index| scene.world.cluster.crash_for(index, MOMENT));
        scene.world.run_for(5 * SECOND);
        assert_eq!(scene.ask(&["LRANGE l 0 -1"]), "a b", "{place:?}");
    }
}
