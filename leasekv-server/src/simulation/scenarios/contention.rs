//! Locks for which the clients of distant members compete.

use std::time::Duration;

use rand::RngExt;

use super::no_ops::ask;
use super::reads::{clients, set_round_trip};
use crate::simulation::SECOND;
use crate::simulation::clients::direct::quiet_world;
use crate::simulation::world::{Plan, World};

const MS: Duration = Duration::from_millis(1);
const TAKE: &str = "SET mutex mine NX";
/// The script of redis-py's `Lock`.
const RELEASE: &str = "EVAL return(redis.call('GET',KEYS[1])=='mine')and(redis.call('DEL',KEYS[1])) 1 mutex";

/// Five clients of each member compete for a lock.
#[derive(Clone, Copy, Debug)]
struct Contest<'a> {
    /// It gets a null if it fails.
    take: &'a str,
    /// It may have several lines. In all requests, `#` stands for a unique word.
    release: &'a str,
    database: usize,
    round_trip: Duration,
    hold: Duration,
    /// The time between a failed attempt and the next one. After a release, a client tries again at once.
    retry: Duration,
    hand_overs: usize,
}

const USUAL: Contest = Contest {
    take: TAKE,
    release: "DEL mutex",
    database: 0,
    round_trip: Duration::from_millis(10),
    hold: Duration::from_millis(10),
    retry: Duration::from_millis(10),
    hand_overs: 120,
};

impl Contest<'_> {
    /// Returns the member of each winner.
    fn play(self, world: &mut World) -> Vec<usize> {
        let client = world.connect_standalone(0);
        ask(world, client, "RPUSH tokens token");
        set_round_trip(self.round_trip);
        (0..3).for_each(|index| world.cluster.set_sync(index, 2 * MS));
        // Each has its connection, the number of its requests, and the next ones with their time.
        let mut clients = Vec::from_iter((0..15).map(|number| {
            let first_at = world.cluster.now + self.retry * number as u32 / 15;
            (world.connect_standalone(number % 3), 0, Some((self.take, first_at)))
        }));
        for (client, sent, _) in clients.iter_mut().filter(|_| self.database > 0) {
            world.send(*client, &format!("SELECT {}", self.database));
            *sent += 1;
        }
        let (mut winners, mut holders) = (Vec::new(), Vec::new());
        while winners.len() < self.hand_overs {
            world.run_for((self.hold / 1_000).max(MS / 2));
            for (client, sent, next) in &mut clients {
                let (now, connection) = (world.cluster.now, &world.cluster.connections[*client]);
                if next.is_none() && connection.replies.len() == *sent {
                    let has_released = holders.extract_if(.., |it| it == client).count() > 0;
                    let has_won = !has_released && connection.replies[*sent - 1] != b"$-1\r\n";
                    holders.extend(has_won.then_some(*client));
                    winners.extend(has_won.then_some(connection.member));
                    // Without a jitter, the clients would keep their order.
                    let retry = self.retry.mul_f64(world.cluster.rng.random_range(0.5..1.5));
                    *next = Some(if has_won { (self.release, now + self.hold) } else { (self.take, now + retry) });
                }
                for line in next.take_if(|(_, at)| *at <= now).into_iter().flat_map(|(lines, _)| lines.lines()) {
                    world.send(*client, &line.replace('#', &format!("{}-{sent}", client.0)));
                    *sent += 1;
                }
            }
        }
        winners
    }

    /// Each member's percentage of the wins, and the percentage of the wins that follow one at the same member.
    fn shares_and_repeats(self) -> ([usize; 3], usize) {
        let winners = self.play(&mut quiet_world(1, Plan::default()));
        let shares = [0, 1, 2].map(|member| winners.iter().filter(|it| **it == member).count());
        let repeats = winners.array_windows().filter(|[earlier, later]| earlier == later).count();
        (shares.map(|count| 100 * count / winners.len()), 100 * repeats / winners.len())
    }

    /// If all attempts are logged, a follower gets about 27 % of the wins, and a third are repeats. The bounds are over
    /// three standard deviations from there.
    fn assert_is_fair(self) {
        let (shares, repeats) = self.shares_and_repeats();
        assert!(shares.iter().all(|share| *share >= 13) && repeats <= 55, "{self:?}: {shares:?}, {repeats} % repeats");
    }
}

fn script(is_free: &str, write: &str) -> String {
    format!("EVAL return({is_free})and(redis.call({write})) 1 mutex")
}

#[test]
fn the_clients_of_each_member_get_a_contended_lock() {
    [2 * MS, 10 * MS]
        .into_iter()
        .for_each(|round_trip| Contest { release: RELEASE, round_trip, ..USUAL }.assert_is_fair());
}

#[test]
fn a_contended_lock_is_fair_in_another_database_too() {
    Contest { database: 3, ..USUAL }.assert_is_fair();
}

/// The clients retry as rarely as those of redis-py's `Lock`. Attempts in `ONCE` are always logged.
#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn each_member_wins_as_often_as_if_all_attempts_were_logged() {
    let contest = Contest { release: RELEASE, retry: 100 * MS, hand_overs: 500, ..USUAL };
    let [guessed, logged] =
        [TAKE, &format!("ONCE # {TAKE}")].map(|take| Contest { take, ..contest }.shares_and_repeats().0);
    assert!(guessed.iter().zip(logged).all(|(share, other)| share.abs_diff(other) <= 11), "{guessed:?}, {logged:?}");
}

#[test]
#[ignore = "slow"]
fn a_contended_lock_is_fair_whichever_command_frees_it() {
    let in_string = script("redis.call('GET',KEYS[1])~='held'", "'SET',KEYS[1],'held'");
    let in_field = script("redis.call('HGET',KEYS[1],'state')~='held'", "'HSET',KEYS[1],'state','held'");
    let in_sorted_set = script("redis.call('ZCARD',KEYS[1])==0", "'ZADD',KEYS[1],1,'me'");
    let is_even = script("(redis.call('GET',KEYS[1])or(0))%2==0", "'INCR',KEYS[1]");
    let is_large = script("redis.call('GETBIT',KEYS[1],99999)==0", "'SETBIT',KEYS[1],99999,1");
    for (take, release) in [
        (TAKE, "ONCE # DELEX mutex IFEQ mine"),
        (TAKE, "MULTI\nSET result 1\nDEL owner mutex\nEXEC"),
        (TAKE, "PEXPIREAT mutex 1"),
        (&in_string, "SET mutex free"),
        (&in_field, "HSET mutex state free"),
        (&in_sorted_set, "ZPOPMIN mutex"),
        (&is_even, "INCR mutex"),
        (&is_large, "SETBIT mutex 99999 0"),
        ("LPOP tokens", "RPUSH tokens token"),
    ] {
        Contest { take, release, ..USUAL }.assert_is_fair();
    }
}

#[test]
#[ignore = "slow"]
fn a_lock_that_is_held_for_ten_seconds_reaches_each_member() {
    let contest = Contest { hold: 10 * SECOND, retry: SECOND / 10, hand_overs: 24, ..USUAL };
    let winners = contest.play(&mut quiet_world(1, Plan::default()));
    assert!((0..3).all(|member| winners.contains(&member)), "{winners:?}");
}

#[test]
fn attempts_leave_the_log_once_a_holder_keeps_the_lock_and_renews_it() {
    let mut world = quiet_world(1, Plan::default());
    Contest { hand_overs: 10, ..USUAL }.play(&mut world);
    world.run_for(SECOND);
    let [holder, waiters @ ..] = [0, 1, 2].map(|member| world.connect_standalone(member));
    ask(&mut world, holder, "SET mutex mine");
    world.run_for(5 * SECOND);
    let by_script = script("redis.call('GET',KEYS[1])=='mine'", "'PEXPIRE',KEYS[1],9000");
    for renewal in ["PEXPIRE mutex 9000", "SET mutex mine XX PX 9000", "GETEX mutex PX 9000", &by_script] {
        for waiter in waiters.repeat(3) {
            ask(&mut world, holder, renewal);
            world.run_for(20 * MS);
            assert_eq!(ask(&mut world, waiter, TAKE), ("$-1".to_owned(), false), "{renewal}");
        }
    }
}

#[test]
fn an_idle_queue_and_a_kept_lock_leave_the_log_although_their_values_are_large() {
    let large = "x".repeat(5_000);
    let take = format!("SET mutex {large} NX");
    for (poll, change, meanwhile) in [
        ("RPOPLPUSH jobs taken", format!("RPUSH jobs {large}"), "EXISTS jobs"),
        (&take, "DEL mutex".to_owned(), "PEXPIRE mutex 90000"),
    ] {
        let mut world = quiet_world(1, Plan::default());
        let members = [0, 1, 2].map(|member| world.connect_standalone(member));
        let poll_at_each = |world: &mut World| {
            members.map(|client| {
                world.run_for(10 * MS);
                ask(world, client, poll).1
            })
        };
        for client in members.repeat(2) {
            ask(&mut world, client, &change);
            poll_at_each(&mut world);
        }
        let logged = Vec::from_iter((0..30).map(|_| {
            ask(&mut world, members[0], meanwhile);
            poll_at_each(&mut world)
        }));
        assert!(logged[0].contains(&true) && logged[29] == [false; 3], "{meanwhile}: {logged:?}");
    }
}

#[test]
fn a_lone_worker_and_a_script_that_only_reads_stay_out_of_the_log_beside_another_members_writes() {
    let mut world = quiet_world(1, Plan::default());
    let (_, [_, producer, client]) = clients(&mut world);
    let read = "EVAL return(redis.call('EXISTS',KEYS[1])) 1 count";
    ask(&mut world, client, read);
    for poll in [["LPOP jobs"; 5], ["EVAL return(redis.call('LPOP',KEYS[1])) 1 jobs"; 5]].concat() {
        for line in ["INCR count", "RPUSH jobs job", "RPUSH jobs job"] {
            ask(&mut world, producer, line);
        }
        world.run_for(20 * MS);
        // A script becomes a guess only after a run that has changed nothing.
        assert_eq!([(); 3].map(|()| ask(&mut world, client, poll).0), ["$3 job", "$3 job", "$-1"]);
        assert_eq!(ask(&mut world, client, poll), ("$-1".to_owned(), false));
        assert_eq!(ask(&mut world, client, read), (":1".to_owned(), false));
    }
}
