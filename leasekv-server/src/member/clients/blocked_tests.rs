//! The rules for blocked clients, on a keyspace without a log. A number stands for a client's connection.

use std::time::Duration;

use super::blocked::{Admission, SkipCheck};
use super::claims::Claim;
use super::connections::Clients;
use super::may_wait;
use super::replies::Outgoing;
use super::request::{ConnectionId, Packed, Submitted, packed};
use super::served::Pop;
use crate::redis::database::split_prefix;
use crate::redis::keyspace::clock::LATEST_VERSION;
use crate::redis::{Error, Keyspace, Protocol, Reply, look_up, unpack};
use leasekv::consensus::{Index, LogId, Term, Time};
use leasekv::id::Id;

const NONE: [&str; 0] = [];
/// The entry of a push whose trial has served a pop.
const PUSH: LogId = LogId { term: Term(1), index: Index(5) };

fn words(line: &str) -> Vec<&[u8]> {
    line.split(' ').map(str::as_bytes).collect()
}

/// Stands in for a member. Each step checks the indexes.
struct Scene {
    clients: Clients,
    keyspace: Keyspace,
    now: Time,
    defers_pops: bool,
    skip_check: SkipCheck,
    /// The requests that were admitted or woken, and have yet to run.
    dispatched: Vec<Packed>,
}

impl Scene {
    /// Begins with the clients 1, 2, … blocked in these requests.
    fn with_blocked(lines: &[&str]) -> Scene {
        let (clients, keyspace) = (Clients::new(usize::MAX), Keyspace::new(0));
        let mut scene = Scene {
            clients,
            keyspace,
            now: Time::ZERO,
            defers_pops: false,
            skip_check: SkipCheck::Never,
            dispatched: Vec::new(),
        };
        scene.pass_ms(0);
        (1..).zip(lines).for_each(|(client, line)| scene.block(client, line));
        scene
    }

    fn check(&self) {
        assert_eq!(self.clients.blocked.inconsistency(&self.clients.served), None);
    }

    /// Advances the time, and begins a log entry.
    fn pass_ms(&mut self, ms: u64) {
        self.now = self.now + Duration::from_millis(ms);
        let mut clock = self.keyspace.clock();
        clock.upgrade_to(LATEST_VERSION);
        clock.advance_to(clock.ms() + ms);
        self.keyspace.set_clock(clock);
        self.check();
    }

    /// Applies a write of some other client.
    fn write(&mut self, line: &str) {
        let args = words(line);
        self.keyspace.forget_changed_keys();
        self.keyspace.write(
            look_up(split_prefix(&args).1).expect("a command"),
            &args,
            &mut Reply::new(Protocol::Resp2, &mut Vec::new()),
        );
        self.clients.note_entry(&mut self.keyspace);
    }

    /// Submits a blocking request. Returns whether it may pop at once.
    fn submit(&mut self, client: u64, line: &str) -> bool {
        let (args, blocked) = (words(line), &mut self.clients.blocked);
        let mut request = Submitted { arrived_at: self.now, ..Submitted::of(client, &args) };
        blocked.arrive(&request, Index::ZERO);
        if let Some(wait) = self.keyspace.blocking_pop(request.spec, &args) {
            request.only_checks =
                blocked.admit(&request, &args, wait, self.skip_check, &self.keyspace) == Admission::Check;
        }
        self.dispatched.push(packed(request.clone(), &args));
        self.check();
        request.is_write()
    }

    /// Submits a request that must wait, and lets it join its queues.
    fn block(&mut self, client: u64, line: &str) {
        assert!(!self.submit(client, line));
        let request = self.dispatched.pop().expect("it was just submitted");
        self.run(request);
        self.wake();
        assert!(self.clients.blocked.is_queued(ConnectionId(client)));
    }

    fn run(&mut self, (request, args): Packed) {
        let (args, _) = unpack(&args).expect("a request");
        self.clients.run(&request, &args, &mut self.keyspace, |keyspace, reply| match request.is_write() {
            true => keyspace.write(request.spec, &args, reply),
            false => request.read(&args, keyspace, 0, reply),
        });
        self.check();
    }

    /// Wakes requests, and times out others. Returns the woken clients.
    fn wake(&mut self) -> Vec<u64> {
        let Clients { blocked, replies, .. } = &mut self.clients;
        blocked.note_log_time(self.keyspace.time_ms());
        let woken = blocked.take_ready(&self.keyspace, replies, self.now, self.defers_pops, |_| true);
        let clients = woken.iter().map(|(request, _)| request.connection.0).collect();
        self.dispatched.extend(woken);
        self.clients.time_out_blocked(self.now);
        self.check();
        clients
    }

    /// Wakes and runs requests. Returns each reply's client and last line, such as the popped element.
    fn turn(&mut self) -> Vec<String> {
        self.wake();
        std::mem::take(&mut self.dispatched).into_iter().for_each(|request| self.run(request));
        let mut replies = Vec::new();
        self.clients.replies.drain(|ConnectionId(client), outgoing| {
            let Outgoing::Reply(bytes) = outgoing else { return replies.push(format!("{client}: closed")) };
            let text = String::from_utf8_lossy(&bytes).replace("*-1", "null");
            replies.push(format!("{client}: {}", text.lines().last().expect("a reply")));
        });
        replies
    }

    /// Tries `RPUSH jobs a` as a leader does, and logs it as [`PUSH`]. Returns the client that it serves, if any.
    fn try_push(&mut self) -> Option<u64> {
        let (Clients { blocked, served, .. }, push, mut client) = (&mut self.clients, words("rpush jobs a"), None);
        let spec = look_up(&push).expect("a command");
        let key = (self.keyspace.key_ids(spec, &push).next().expect("a key"), None);
        self.keyspace.trial(self.keyspace.clock(), 1 << 20, |trial| {
            trial.request(spec, &push, &mut Reply::new(Protocol::Resp2, &mut Vec::new()));
            if let Some(((request, args), _)) = blocked.take_pop(key, blocked.pop_queues(key)[0], trial.keyspace()) {
                let mut reply = Vec::new();
                trial.request(
                    request.spec,
                    &unpack(&args).expect("a pop").0,
                    &mut Reply::new(Protocol::Resp2, &mut reply),
                );
                client = Some(request.connection.0);
                served.add(Pop { request, args, reply }, PUSH.term);
            }
        });
        served.note_logged(PUSH);
        self.check();
        client
    }

    fn take_announcements(&mut self) -> Vec<Option<Claim>> {
        self.clients.blocked.claims.announcements.drain(..).map(|(_, claim)| claim).collect()
    }

    /// Receives member 2's claim for a client that has sent this request.
    fn hear_claim(&mut self, line: &str) {
        let claim = Scene::with_blocked(&[line]).take_announcements().remove(0).expect("a claim");
        self.clients.blocked.claims.add((Id(2), 1), claim);
    }
}

mod order {
    use super::*;

    #[test]
    fn each_element_wakes_one_pop_and_the_oldest_first() {
        let mut scene = Scene::with_blocked(&["blpop jobs 0"; 3]);
        scene.write("rpush jobs a b");
        assert_eq!(scene.wake(), [1, 2]);
        assert_eq!(scene.turn(), ["1: a", "2: b"]);
    }

    #[test]
    fn a_pop_that_is_woken_at_one_key_counts_at_its_others() {
        let mut scene = Scene::with_blocked(&["blpop high low 0"; 2]);
        ["rpush high a", "del high", "rpush low b"].into_iter().for_each(|line| scene.write(line));
        assert_eq!(scene.wake(), [1]);
    }

    #[test]
    fn a_woken_pop_that_finds_no_list_keeps_its_place() {
        for theft in ["lpop jobs", "set jobs text"] {
            let mut scene = Scene::with_blocked(&["blpop jobs 0"; 2]);
            scene.write("rpush jobs a");
            assert_eq!(scene.wake(), [1]);
            scene.write(theft);
            assert_eq!(scene.turn(), NONE);
            scene.write("del jobs");
            scene.write("rpush jobs b");
            assert_eq!(scene.turn(), ["1: b"]);
        }
    }

    #[test]
    fn a_woken_pop_that_is_cancelled_leaves_its_element_to_the_next() {
        let mut scene = Scene::with_blocked(&["blpop jobs 0"; 2]);
        scene.write("rpush jobs a");
        assert_eq!(scene.wake(), [1]);
        scene.clients.remove(ConnectionId(1));
        assert_eq!(scene.wake(), [2]);
    }

    #[test]
    fn a_woken_pop_that_is_refused_leaves_its_element_to_the_next() {
        let mut scene = Scene::with_blocked(&["blpop jobs 0"; 2]);
        scene.write("rpush jobs a");
        assert_eq!(scene.wake(), [1]);
        let (request, _) = scene.dispatched.remove(0);
        scene.clients.refuse(&request, &Error::LOADING);
        assert_eq!(scene.wake(), [2]);
    }

    #[test]
    fn a_pop_that_has_waited_takes_the_key_that_was_filled_first() {
        let mut scene = Scene::with_blocked(&["blpop high low 0"]);
        scene.write("rpush low a");
        scene.write("rpush high b");
        assert_eq!(scene.turn(), ["1: a"]);
    }

    #[test]
    fn all_readers_get_an_entry_before_a_later_write_deletes_it() {
        let mut scene = Scene::with_blocked(&["xread block 0 streams news $"; 2]);
        scene.write("xadd news 1-1 field a");
        scene.clients.serve_readers(&mut scene.keyspace);
        scene.write("del news");
        assert_eq!(scene.turn(), ["1: a", "2: a"]);
    }
}

mod queues {
    use super::*;

    #[test]
    fn only_a_request_with_a_timeout_may_wait() {
        for (line, expected) in [
            ("blpop jobs 0", true),
            ("lpop jobs", false),
            ("xread streams news $", false),
            ("#3 xread block 0 streams news $", true),
            ("xreadgroup group g c streams news >", false),
            ("xreadgroup group g c block 5 streams news >", true),
        ] {
            assert_eq!(may_wait(Submitted::of(1, &words(line)).spec, &words(line)), expected, "{line}");
        }
    }

    #[test]
    fn each_database_and_each_type_has_its_own_queue_at_a_key() {
        let lines = ["blpop jobs 0", "#3 blpop jobs 0", "bzpopmin jobs 0", "xread block 0 streams jobs $"];
        for (write, woken) in
            [("rpush jobs a b", 1), ("#3 rpush jobs a b", 2), ("zadd jobs 1 a 2 b", 3), ("xadd jobs 1 f v", 4)]
        {
            let mut scene = Scene::with_blocked(&lines);
            scene.write(write);
            assert_eq!((scene.wake(), scene.clients.blocked.len()), (vec![woken], 3), "{write}");
        }
    }

    #[test]
    fn an_entry_wakes_one_consumer_of_each_group_and_the_end_of_a_group_fails_its_consumers() {
        let mut scene = Scene::with_blocked(&[]);
        ["xgroup create news g 0 mkstream", "xgroup create news h 0"].into_iter().for_each(|line| scene.write(line));
        for (client, group) in (1..).zip(["g", "g", "h", "h"]) {
            scene.block(client, &format!("xreadgroup group {group} c{client} block 0 streams news >"));
        }
        scene.write("xadd news 1-1 field a");
        assert_eq!(scene.turn(), ["1: a", "3: a"]);
        scene.write("xgroup destroy news h");
        assert!(matches!(&scene.turn()[..], [reply] if reply.starts_with("4: -NOGROUP")));
        assert_eq!(scene.clients.blocked.len(), 1);
    }

    #[test]
    fn a_woken_move_fails_if_its_destination_has_another_type_and_leaves_the_element() {
        let mut scene = Scene::with_blocked(&["blmove jobs text left left 0", "blpop jobs 0"]);
        ["set text v", "rpush jobs a"].into_iter().for_each(|line| scene.write(line));
        assert!(matches!(&scene.turn()[..], [reply] if reply.starts_with("1: -WRONGTYPE")));
        assert_eq!(scene.turn(), ["2: a"]);
    }

    #[test]
    fn a_connections_next_request_forgets_its_last_one_and_that_ones_refusal() {
        let mut scene = Scene::with_blocked(&["blpop old 0"]);
        scene.clients.blocked.refusals.insert(ConnectionId(1), Error::LOADING);
        scene.block(1, "blpop new 1");
        scene.write("rpush old a");
        scene.pass_ms(1_000);
        assert_eq!(scene.turn(), ["1: null"]);
    }

    #[test]
    fn a_snapshot_may_have_filled_any_key() {
        let mut scene = Scene::with_blocked(&["blpop jobs 0"]);
        let mut source = Scene::with_blocked(&[]);
        source.write("rpush jobs a");
        scene.keyspace = source.keyspace;
        assert_eq!(scene.turn(), NONE);
        scene.clients.note_snapshot(&mut scene.keyspace);
        assert_eq!(scene.turn(), ["1: a"]);
    }
}

mod making_way {
    use super::*;

    #[test]
    fn a_pop_on_empty_keys_runs_only_if_it_may_skip_the_check() {
        for (skip_check, runs) in [
            (SkipCheck::Never, [false, false]),
            (SkipCheck::IfOldest, [true, false]),
            (SkipCheck::Always, [true, true]),
        ] {
            for (key, runs) in ["other", "jobs"].into_iter().zip(runs) {
                let mut scene = Scene { skip_check, ..Scene::with_blocked(&["blpop jobs 0"]) };
                assert_eq!(scene.submit(2, &format!("blpop {key} 0")), runs, "{skip_check:?} at {key}");
            }
        }
    }

    #[test]
    fn a_new_pop_runs_only_if_each_older_one_has_an_element_too() {
        let mut scene = Scene::with_blocked(&["blpop jobs 0"]);
        scene.write("rpush jobs a b");
        assert!(scene.submit(2, "blpop jobs 0"));
        assert!(!scene.submit(3, "blpop jobs 0"));
    }

    #[test]
    fn a_pop_that_has_only_made_way_keeps_the_order_of_its_keys() {
        let mut scene = Scene::with_blocked(&["blpop high low 0"]);
        scene.write("rpush low a");
        scene.block(2, "blpop high low 0");
        scene.write("rpush high b c");
        assert_eq!(scene.turn(), ["1: b", "2: c"]);
    }

    #[test]
    fn a_late_member_wakes_no_pop_until_it_recovers() {
        let mut scene = Scene::with_blocked(&["blpop jobs 0"]);
        scene.defers_pops = true;
        scene.write("rpush jobs a");
        assert_eq!(scene.turn(), NONE);
        scene.defers_pops = false;
        assert_eq!(scene.turn(), ["1: a"]);
    }

    #[test]
    fn a_late_member_runs_a_pop_with_a_timeout_unless_it_has_seen_its_keys_empty() {
        for (write, replies) in [("lset jobs 0 b", &["1: b"][..]), ("del jobs", &NONE)] {
            let mut scene = Scene::with_blocked(&[]);
            scene.hear_claim("blpop jobs 0");
            scene.write("rpush jobs a");
            scene.block(1, "blpop jobs 5");
            scene.write(write);
            assert_eq!(scene.turn(), NONE);
            scene.defers_pops = true;
            scene.write("rpush jobs c");
            assert_eq!(scene.turn(), replies);
        }
    }
}

mod claims {
    use super::*;

    #[test]
    fn a_reader_is_not_claimed_and_a_claim_holds_only_for_its_database() {
        assert_eq!(Scene::with_blocked(&["xread block 0 streams news $"]).take_announcements(), []);
        let mut scene = Scene::with_blocked(&[]);
        scene.hear_claim("#3 blpop jobs 0");
        scene.write("rpush jobs a");
        assert!(scene.submit(1, "blpop jobs 0"));
    }

    #[test]
    fn an_element_is_free_as_soon_as_its_claim_ends() {
        let mut scene = Scene::with_blocked(&[]);
        scene.hear_claim("blpop jobs 0");
        scene.block(1, "blpop jobs 5");
        scene.write("rpush jobs a");
        assert_eq!(scene.turn(), NONE);
        assert_eq!(scene.clients.blocked.next_timeout(), Some(scene.now + Duration::from_millis(200)));
        scene.clients.blocked.claims.remove_all(|member| member == Id(3));
        assert_eq!(scene.turn(), NONE);
        scene.clients.blocked.claims.remove((Id(2), 1));
        assert_eq!(scene.turn(), ["1: a"]);
    }

    #[test]
    fn a_claim_is_repeated_when_its_key_changes_but_at_most_every_200_ms() {
        let mut scene = Scene::with_blocked(&["blpop jobs 0"]);
        scene.take_announcements();
        for (ms, claims) in [(199, 0), (1, 1), (199, 0)] {
            scene.pass_ms(ms);
            ["rpush jobs a", "lpop jobs"].into_iter().for_each(|line| scene.write(line));
            assert_eq!((scene.wake().len(), scene.take_announcements().len()), (0, claims));
        }
    }

    #[test]
    fn a_pop_is_claimed_while_it_waits() {
        let mut scene = Scene::with_blocked(&["blpop jobs 0"]);
        assert!(matches!(scene.take_announcements()[..], [Some(_)]));
        scene.write("rpush jobs a");
        assert_eq!(scene.turn(), ["1: a"]);
        assert_eq!(scene.take_announcements(), [None]);
    }

    #[test]
    fn a_pop_that_times_out_releases_its_claim() {
        let mut scene = Scene::with_blocked(&["blpop jobs 1"]);
        assert!(matches!(scene.take_announcements()[..], [Some(_)]));
        scene.pass_ms(1_000);
        assert_eq!(scene.turn(), ["1: null"]);
        assert_eq!(scene.take_announcements(), [None]);
    }

    #[test]
    fn a_woken_pop_that_is_refused_releases_its_claim_with_the_connections_next_pop() {
        let mut scene = Scene::with_blocked(&["blpop jobs 0"]);
        scene.write("rpush jobs a");
        assert_eq!(scene.wake(), [1]);
        scene.dispatched.clear();
        scene.clients.blocked.note_not_run(ConnectionId(1));
        scene.block(1, "blpop other 0");
        assert!(matches!(scene.take_announcements()[..], [Some(_), None, Some(_)]));
    }

    #[test]
    fn an_element_is_left_to_an_older_claim_for_200_ms() {
        let mut scene = Scene::with_blocked(&[]);
        scene.hear_claim("blpop jobs 0");
        scene.block(1, "blpop jobs 0");
        assert_eq!(scene.try_push(), None);
        scene.write("rpush jobs a");
        for ms in [199, 1] {
            assert_eq!(scene.turn(), NONE);
            scene.pass_ms(ms);
        }
        assert_eq!(scene.turn(), ["1: a"]);
    }

    #[test]
    fn a_later_claim_delays_nobody() {
        let mut scene = Scene::with_blocked(&["blpop jobs 0"]);
        scene.hear_claim("blpop jobs 0");
        scene.write("rpush jobs a");
        assert_eq!(scene.turn(), ["1: a"]);
    }
}

mod timeouts {
    use super::*;

    #[test]
    fn the_earliest_timeout_comes_first() {
        let mut scene = Scene::with_blocked(&["blpop jobs 0", "blpop jobs 2", "xread block 500 streams news $"]);
        for (ms, reply) in [(500, "3: null"), (1_500, "2: null")] {
            assert_eq!(scene.clients.blocked.next_timeout(), Some(scene.now + Duration::from_millis(ms)));
            scene.pass_ms(ms);
            assert_eq!(scene.turn(), [reply]);
        }
    }

    #[test]
    fn a_pop_whose_element_expires_keeps_its_place_and_its_timeout() {
        for is_woken in [false, true] {
            let mut scene = Scene::with_blocked(&["blpop jobs 0", "blpop jobs 1"]);
            ["rpush jobs a b", "pexpire jobs 1"].into_iter().for_each(|line| scene.write(line));
            if is_woken {
                assert_eq!(scene.wake(), [1, 2]);
            }
            scene.pass_ms(2);
            assert_eq!(scene.turn(), NONE);
            scene.write("rpush jobs c");
            assert_eq!(scene.turn(), ["1: c"]);
            scene.pass_ms(998);
            assert_eq!(scene.turn(), ["2: null"]);
        }
    }

    #[test]
    fn a_timeout_counts_from_the_arrival_also_after_a_vain_wakeup() {
        let mut scene = Scene::with_blocked(&["blpop jobs 1", "blpop jobs 0"]);
        scene.pass_ms(999);
        scene.write("rpush jobs a");
        assert_eq!(scene.wake(), [1]);
        scene.write("lpop jobs");
        assert_eq!(scene.turn(), NONE);
        scene.pass_ms(1);
        assert_eq!(scene.turn(), ["1: null"]);
    }

    #[test]
    fn a_pop_that_has_only_made_way_runs_at_its_timeout() {
        let mut scene = Scene::with_blocked(&[]);
        scene.hear_claim("blpop jobs 0");
        scene.write("rpush jobs a");
        scene.block(1, "blpop jobs 0.1");
        scene.pass_ms(100);
        assert_eq!(scene.turn(), ["1: a"]);
    }

    #[test]
    fn a_refusal_spares_a_pop_that_is_under_way() {
        let mut scene = Scene::with_blocked(&["blpop jobs 0"; 2]);
        scene.write("rpush jobs a");
        assert_eq!(scene.wake(), [1]);
        for connection in [1, 2].map(ConnectionId) {
            scene.clients.blocked.refusals.insert(connection, Error::new("NOPERM no".to_owned()));
            scene.clients.unblock(connection);
        }
        assert_eq!(scene.turn(), ["2: -NOPERM no", "1: a"]);
    }
}

mod served_pops {
    use super::*;

    #[test]
    fn the_reply_waits_for_the_commit_even_beyond_the_timeout() {
        let mut scene = Scene::with_blocked(&["blpop jobs 1", "blpop jobs 0"]);
        assert_eq!(scene.try_push(), Some(1));
        scene.pass_ms(2_000);
        scene.clients.settle_served(LogId { index: Index(4), ..PUSH }, &scene.keyspace);
        assert_eq!(scene.turn(), NONE);
        scene.clients.settle_served(PUSH, &scene.keyspace);
        assert_eq!(scene.turn(), ["1: a"]);
    }

    #[test]
    fn a_trial_leaves_an_element_to_an_older_pop_until_that_is_in_the_log() {
        let mut scene = Scene::with_blocked(&[]);
        scene.write("rpush jobs first");
        assert!(scene.submit(1, "blpop jobs 0"));
        scene.block(2, "blpop jobs 0");
        scene.write("lpop jobs");
        assert_eq!(scene.try_push(), None);
        scene.clients.blocked.note_all_logged();
        assert_eq!(scene.try_push(), Some(2));
    }

    #[test]
    fn a_pop_whose_entry_is_replaced_returns_to_its_place() {
        let mut scene = Scene::with_blocked(&["blpop jobs 0"; 2]);
        assert_eq!(scene.try_push(), Some(1));
        scene.clients.settle_served(LogId { term: Term(2), ..PUSH }, &scene.keyspace);
        assert_eq!(scene.turn(), NONE);
        scene.write("rpush jobs b");
        assert_eq!(scene.turn(), ["1: b"]);
    }

    #[test]
    fn a_snapshot_hides_the_fate_of_a_pop_so_its_connection_closes() {
        let mut scene = Scene::with_blocked(&["blpop jobs 0"]);
        assert_eq!(scene.try_push(), Some(1));
        scene.clients.note_snapshot(&mut scene.keyspace);
        assert_eq!(scene.turn(), ["1: closed"]);
    }
}

mod idle_entries {
    use super::*;

    fn read(consumer: &str, options: &str) -> String {
        format!("xreadgroup group g {consumer} {options} block 0 streams s >")
    }

    /// Begins with three pending entries, and the clients 1, 2, … blocked with these options.
    fn scene(options: &[&str]) -> Scene {
        let mut scene = Scene::with_blocked(&[]);
        scene.write("xgroup create s g 0 mkstream");
        (1..=3).for_each(|id| scene.write(&format!("xadd s {id} f v")));
        scene.write("xreadgroup group g gone streams s >");
        (1..).zip(options).for_each(|(client, options)| scene.block(client, &read("c", options)));
        scene
    }

    #[test]
    fn they_wake_as_many_claiming_clients_as_they_can_serve() {
        let mut scene = scene(&["count 1", "claim 900", "claim 100 count 2", "claim 100 count 2", "claim 100 count 2"]);
        assert_eq!(scene.clients.blocked.next_idle_ms(), Some(100));
        scene.pass_ms(99);
        assert!(scene.wake().is_empty());
        scene.pass_ms(1);
        assert_eq!(scene.turn(), ["3: :1", "4: :1"]);
        assert!(scene.wake().is_empty());
        assert_eq!(scene.clients.blocked.next_idle_ms(), Some(200));
    }

    #[test]
    fn a_claiming_client_keeps_its_place_for_new_entries() {
        let mut scene = scene(&["claim 100", "count 1"]);
        scene.write("xadd s 4 f v");
        assert_eq!(scene.turn(), ["1: :0"]);
        assert_eq!(scene.clients.blocked.next_idle_ms(), None);
    }

    #[test]
    fn the_timer_follows_the_pending_entries() {
        let mut scene = scene(&["claim 100"]);
        scene.pass_ms(60);
        ["xack s g 1", "xdel s 2", "xclaim s g other 0 3"].into_iter().for_each(|line| scene.write(line));
        assert!(scene.wake().is_empty());
        assert_eq!(scene.clients.blocked.next_idle_ms(), Some(160));
        scene.write("xack s g 3");
        assert!(scene.wake().is_empty());
        assert_eq!(scene.clients.blocked.next_idle_ms(), None);
    }
}
