//! Writes that change nothing, at the standalone ports.

use std::io::Read;
use std::time::Duration;

use super::intervals::send_unread;
use super::reads::{NO_DISK, SLOW_SYNC, clients, entries, set_round_trip, time_of};
use crate::simulation::SECOND;
use crate::simulation::clients::connection::{ConnectionId, Owner, Port, words};
use crate::simulation::clients::direct::quiet_world;
use crate::simulation::world::{Plan, World};

/// Allows two requests for each key.
const LIMIT: &str = "EVAL return(redis.call('LLEN',KEYS[1])<2)and(redis.call('LPUSH',KEYS[1],1)) 1";

/// Runs `test` with two clients of the leader, and again with two of a follower. The lock is held.
fn at_each_member(test: impl Fn(&mut World, [ConnectionId; 2])) {
    for number in 1..3 {
        let mut world = quiet_world(1, Plan::default());
        let both = [(); 2].map(|()| clients(&mut world).1[number]);
        time_of(&mut world, both[0], &["SET lock mine"], 1);
        test(&mut world, both);
    }
}

/// Returns the reply to a request, and whether it has needed a log entry.
pub(super) fn ask(world: &mut World, client: ConnectionId, line: &str) -> (String, bool) {
    let leader = world.cluster.leader();
    let before = entries(world, leader);
    time_of(world, client, &[line], 1);
    (world.replies(client).pop().expect("a reply").trim_end().replace("\r\n", " "), entries(world, leader) > before)
}

#[test]
fn only_a_request_that_is_known_to_change_nothing_needs_no_entry() {
    at_each_member(|world, [client, _]| {
        let (attacker, user) = (format!("{LIMIT} attacker"), format!("{LIMIT} user"));
        for (line, reply, is_logged) in [
            ("SET lock other NX PX 100", "$-1", false),
            ("SET lock other NX GET", "$4 mine", false),
            ("RPOP jobs", "$-1", false),
            ("LREM jobs 0 a", ":0", false),
            ("DEL none lock2", ":0", false),
            ("ONCE token RPOP jobs", "$-1", true),
            ("PUBLISH nobody text", ":0", true),
            (&attacker, ":1", true),
            (&attacker, ":2", true),
            (&attacker, "$-1", true),
            (&attacker, "$-1", false),
            (&user, ":1", true),
            (&attacker, "$-1", false),
            ("DEL attacker", ":1", true),
            (&attacker, ":1", true),
            ("SCRIPT FLUSH", "+OK", true),
            ("EVAL return(7) 0", ":7", true),
            ("EVAL return(7) 0", ":7", false),
            ("SCRIPT FLUSH", "+OK", true),
            ("EVAL return(7) 0", ":7", true),
        ] {
            assert_eq!(ask(world, client, line), (reply.to_owned(), is_logged), "{line}");
        }
    });
}

#[test]
fn a_script_that_only_reads_soon_needs_no_entry_for_new_keys() {
    at_each_member(|world, [client, _]| {
        let logged = (0..20).filter(|key| ask(world, client, &format!("EVAL return(1) 1 key{key}")).1);
        assert_eq!(logged.count(), 8);
    });
}

#[test]
fn an_attempt_follows_a_pending_release_on_another_connection() {
    for release in [&["DEL lock"][..], &["FLUSHALL"], &["MULTI", "UNLINK lock", "EXEC"]] {
        at_each_member(|world, [holder, waiter]| {
            (0..3).for_each(|index| world.cluster.set_sync(index, SLOW_SYNC));
            world.send_all(holder, &Vec::from_iter(release.iter().map(|line| words(line))));
            world.run_for(NO_DISK);
            assert_eq!(ask(world, waiter, "SET lock other NX").0, "+OK", "{release:?}");
        });
    }
}

#[test]
fn a_poll_takes_no_job_that_its_member_receives_afterwards() {
    let script = "EVAL return(redis.call('RPOP',KEYS[1])) 1 jobs";
    for poll in ["RPOP jobs", "LMOVE jobs taken LEFT LEFT", script] {
        for push in [&["RPUSH jobs a"][..], &["MULTI", "RPUSH jobs a", "EXEC"]] {
            for then in ["wait", "write", "leave"] {
                at_each_member(|world, [worker, producer]| {
                    ask(world, worker, poll);
                    set_round_trip(Duration::from_millis(40));
                    world.send(worker, poll);
                    world.run_for(NO_DISK);
                    world.send_all(producer, &Vec::from_iter(push.iter().map(|line| words(line))));
                    world.run_for(NO_DISK);
                    match then {
                        "write" => world.send(worker, "INCR polls"),
                        "leave" => world.cluster.close(worker),
                        _ => {}
                    }
                    world.run_for(SECOND);
                    assert_eq!(ask(world, producer, "LLEN jobs").0, ":1", "{poll}, {push:?}, {then}");
                });
            }
        }
    }
}

#[test]
fn attempts_at_a_hot_lock_leave_the_log_again_after_a_renewal() {
    at_each_member(|world, [holder, _]| {
        let member = world.cluster.connections[holder].member;
        let waiters = [(); 5].map(|()| world.connect_standalone(member));
        (0..3).for_each(|index| world.cluster.set_sync(index, Duration::from_millis(20)));
        world.send(holder, "PEXPIRE lock 60000");
        // At any time, some attempt is unanswered.
        for waiter in waiters.iter().cycle().take(40) {
            world.send(*waiter, "SET lock other NX");
            world.run_for(Duration::from_millis(12));
        }
        assert!(time_of(world, holder, &["SET lock other NX"], 1) < NO_DISK);
    });
}

/// Each script has a chance of one in five to return 1, and otherwise returns null.
#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn a_script_that_branches_on_chance_has_the_same_odds_at_both_ports() {
    const RUNS: usize = 150;
    let mut world = quiet_world(1, Plan::default());
    let (_, all) = clients(&mut world);
    // The database has five keys, and each collection five members.
    for line in
        ["SELECT 1", "SADD s 1 2 3 4 5", "HSET h 1 a 2 b 3 c 4 d 5 e", "ZADD z 1 1 2 2 3 3 4 4 5 5", "MSET 1 a won 0"]
    {
        all.iter().for_each(|client| _ = ask(&mut world, *client, line));
    }
    for draw in [
        "math.random()<0.2",
        "select(2,pcall(math.random,5))==1",
        "redis.call('SRANDMEMBER','s')=='1'",
        "redis.pcall('HRANDFIELD','h',-1)[1]=='1'",
        "redis.call('ZRANDMEMBER','z')=='1'",
        "redis.call('RANDOMKEY')=='1'",
    ] {
        // A failure is given up like a write.
        for rare in ["redis.call('INCR','won')", "redis.pcall('INCR','s')"] {
            let line = format!("EVAL return({draw})and({rare})and(1) 0");
            for client in all {
                let count = (0..RUNS).filter(|_| ask(&mut world, client, &line).0 == ":1").count();
                // That is three standard deviations. Repeating the rare draws would give about 7.
                assert!(count.abs_diff(RUNS / 5) <= 15, "{line}: {count}");
            }
        }
    }
}

#[test]
fn only_a_run_that_draws_is_logged_for_it() {
    at_each_member(|world, [client, _]| {
        let limiter =
            "EVAL return(redis.call('SCARD',KEYS[1])<1)and(redis.call('SADD',KEYS[1],math.random(1,1))) 1 user";
        let (poll, clock) = ("EVAL return(redis.call('SRANDMEMBER',KEYS[1])) 1 jobs", "EVAL return(os.clock()>=0) 0");
        for (line, reply, is_logged) in [
            (poll, "$-1", true),
            (poll, "$-1", false),
            (clock, ":1", true),
            (clock, ":1", true),
            (limiter, ":1", true),
            (limiter, "$-1", true),
            (limiter, "$-1", false),
            ("DEL user", ":1", true),
            (limiter, ":1", true),
            (limiter, "$-1", true),
            (limiter, "$-1", false),
        ] {
            assert_eq!(ask(world, client, line), (reply.to_owned(), is_logged), "{line}");
        }
    });
}

/// Such a script runs again if it meets the expired key, so it must not have drawn by then.
#[test]
fn a_read_only_script_keeps_its_odds_beside_an_expired_key() {
    const RUNS: usize = 100;
    let mut world = quiet_world(1, Plan::default());
    let (_, all) = clients(&mut world);
    for client in all {
        let count = (0..RUNS).filter(|_| {
            ask(&mut world, client, "SET brief v PX 5");
            world.run_for(Duration::from_millis(6));
            ask(&mut world, client, "EVAL_RO return(math.random()<0.5)and(redis.call('EXISTS','brief')) 0").0 == ":0"
        });
        let count = count.count();
        assert!(count.abs_diff(RUNS / 2) <= 15, "{count}");
    }
}

#[test]
fn a_write_behind_a_guess_waits_no_longer_than_alone() {
    at_each_member(|world, [client, _]| {
        set_round_trip(Duration::from_millis(40));
        (0..60).for_each(|_| _ = time_of(world, client, &["INCR warm"], 1));
        let alone = time_of(world, client, &["INCR n"], 1);
        let behind = time_of(world, client, &["SET lock other NX", "GET n", "INCR n"], 3);
        assert!(behind < alone + NO_DISK, "{behind:?} against {alone:?}");
        assert!(world.replies(client).ends_with(&["$-1\r\n", "$1\r\n1\r\n", ":2\r\n"].map(String::from)));
    });
}

#[test]
fn a_wrong_guess_runs_once_and_before_the_later_requests_of_its_connection() {
    for leaves in [false, true] {
        at_each_member(|world, [client, observer]| {
            let (leader, pop) = (world.cluster.leader(), "EVAL return(redis.call('LPOP',KEYS[1])) 1 jobs");
            ask(world, client, pop);
            let producer = world.connect(leader);
            ask(world, producer, "RPUSH jobs a b");
            set_round_trip(Duration::from_millis(40));
            world.send_all(client, &[words(pop), words("LLEN jobs")]);
            if leaves {
                world.run_for(NO_DISK);
                world.cluster.close(client);
            }
            world.run_for(SECOND);
            assert!(leaves || world.replies(client).ends_with(&["$1\r\na\r\n", ":1\r\n"].map(String::from)));
            assert_eq!(ask(world, observer, "LRANGE jobs 0 -1").0, "*1 $1 b");
        });
    }
}

/// All that a single server shows of the requests of a restricted user: the replies, the lines of `MONITOR`, the
/// statistics without their times, and the denials.
fn observe(port: Port, lines: &[String]) -> Vec<String> {
    let mut world = quiet_world(1, Plan { members: 1, guesses_always: true, ..Plan::default() });
    let (operator, client) = (world.connect(0), world.cluster.connect(Owner::Test, 0, port));
    time_of(&mut world, operator, &["SET foreign secret"], 1);
    time_of(&mut world, client, &["AUTH of-0 secret"], 1);
    let (mut monitor, mut seen) = (send_unread(&mut world, "MONITOR"), Vec::new());
    for line in lines {
        seen.push(format!("{line}: {}", ask(&mut world, client, line).0));
        world.run_for(NO_DISK);
        let mut shown = String::new();
        monitor.read_to_string(&mut shown).expect_err("it stays open");
        seen.extend(shown.lines().filter_map(|line| Some(line.split_once("] ")?.1.to_owned())));
    }
    let info = ask(&mut world, operator, "INFO commandstats errorstats stats").0;
    let is_count =
        |field: &&str| ["cmdstat_", "errorstat_", "keyspace_", "acl_"].iter().any(|it| field.starts_with(it));
    let counts = info.split(' ').filter(is_count).flat_map(|field| field.split(','));
    seen.extend(counts.filter(|part| !part.starts_with("usec")).map(str::to_owned));
    seen
}

/// The cluster port logs every write, so it shows what a guess must look like, whether that is right or wrong.
#[test]
fn a_guess_has_the_rights_and_leaves_the_traces_of_a_logged_request() {
    let commands = ["SETNX own:lock a", "LPOP own:jobs", "GET own:lock", "LPOP own:lock", "GET foreign", "DEL other"];
    let mut lines = Vec::new();
    for command in commands {
        let call = format!("('{}')", command.replace(' ', "','"));
        let script = |name| format!("EVAL redis.call('GET','own:lock')return(redis.{name}{call}) 0");
        // A script's first run is always logged. With the lock free, the last one is a wrong guess of `SETNX`.
        for line in [command.to_owned(), script("call"), script("pcall")] {
            lines.extend([&line, &line, "DEL own:lock", &line].map(str::to_owned));
        }
    }
    let [logged, guessed] = [Port::Listen, Port::Standalone].map(|port| observe(port, &lines));
    assert!(logged.iter().any(|it| it == r#""GET" "own:lock""#) && logged.iter().any(|it| it.starts_with("cmdstat_")));
    logged.iter().zip(&guessed).for_each(|(logged, guessed)| assert_eq!(guessed, logged));
    assert_eq!(guessed.len(), logged.len());
}

/// The leader removes expired keys only at intervals, so a guess meets one that is still stored.
#[test]
fn a_guess_treats_a_key_as_missing_as_soon_as_its_ttl_has_ended() {
    for line in [
        "SET brief new NX",
        "SET brief new NX GET",
        "MSETNX brief new",
        "EVAL return(redis.call('SETNX',KEYS[1],'new')) 1 brief",
        "EVAL return(redis.call('EXISTS',KEYS[1])) 1 brief",
    ] {
        at_each_member(|world, [client, other]| {
            let missing = ask(world, client, line).0;
            ask(world, other, "SET brief old");
            ask(world, client, line);
            let (present, is_logged) = ask(world, client, line);
            assert!(present != missing && !is_logged, "{line}: {present}");
            ask(world, other, "PEXPIRE brief 20");
            world.run_for(Duration::from_millis(25));
            let leader = world.cluster.leader();
            assert_eq!(world.cluster.member(leader).keyspace().len(), 2);
            assert_eq!(ask(world, client, line).0, missing, "{line}");
        });
    }
}
