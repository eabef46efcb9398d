//! Tests of `CLIENT TRACKING`: what clients with caches are told, and when.

use std::collections::BTreeSet;

use rustix::process::Signal;

use crate::addresses::free_addresses;
use crate::client::{Client, Value, assert_matches, request};
use crate::cluster::{Cluster, STANDALONE, await_reply, await_text, wait_until};

const CHANNEL: &str = "__redis__:invalidate";

fn list(words: &[&str]) -> Value {
    Value::List(words.iter().map(|word| Value::bulk(word)).collect())
}

fn invalidation(keys: &[&str]) -> Value {
    Value::List(vec![Value::bulk("invalidate"), list(keys)])
}

fn invalidation_of_all() -> Value {
    Value::List(vec![Value::bulk("invalidate"), Value::Null])
}

fn submit(client: &mut Client, line: &str) -> Value {
    client.submit(&line.split(' ').collect::<Vec<_>>())
}

fn next(client: &mut Client) -> Value {
    client.read().expect("it is open")
}

/// Switches to RESP3, and tracking on.
fn tracker(mut client: Client, options: &str) -> Client {
    submit(&mut client, "HELLO 3");
    assert_eq!(submit(&mut client, format!("CLIENT TRACKING ON {options}").trim()), Value::ok());
    client
}

/// Makes `client` a RESP2 subscriber of invalidations, and returns it with its ID.
fn receiver(mut client: Client) -> (Client, String) {
    let id = submit(&mut client, "CLIENT ID").text();
    client.submit(&["SUBSCRIBE", CHANNEL]);
    (client, id)
}

/// Sends requests, separated by `|`, as one pipeline. Returns all that arrives, once a later read has its reply.
fn exchange(client: &mut Client, lines: &str) -> Vec<Value> {
    let lines: Vec<Vec<&str>> = lines.split(" | ").map(|line| line.split(' ').collect()).collect();
    client.send(&lines.iter().flat_map(|words| request(words)).collect::<Vec<u8>>()).expect("it is open");
    let mut all = Vec::new();
    while all.iter().filter(|it| !is_invalidation(it)).count() < lines.len() {
        all.push(next(client));
    }
    all.extend(pushes(client));
    all
}

fn is_invalidation(value: &Value) -> bool {
    matches!(value, Value::List(parts) if parts.first() == Some(&Value::bulk("invalidate")))
}

/// The invalidations for all writes that have been acknowledged.
fn pushes(client: &mut Client) -> Vec<Value> {
    client.send(&request(&["DBSIZE"])).expect("it is open");
    std::iter::repeat_with(|| next(client)).take_while(is_invalidation).collect()
}

/// Runs a scenario with a connection for a cache and one for a writer, on each of the ways that a request can take.
fn on_each_route(scenario: impl Fn(Client, &mut Client)) {
    let cluster = Cluster::with_data(3, &[STANDALONE, "--max-outcome", "1mb"]);
    let (leader, mut writer) = (cluster.leader(), cluster.standalone_client(0));
    for client in
        [cluster.client(leader), cluster.standalone_client(leader), cluster.standalone_client((leader + 1) % 3)]
    {
        submit(&mut writer, "FLUSHALL");
        let mut client = client;
        submit(&mut client, "DBSIZE");
        scenario(client, &mut writer);
    }
}

#[test]
fn an_invalidation_follows_the_reply_that_it_invalidates() {
    on_each_route(|client, writer| {
        let (cache, ok) = (&mut tracker(client, ""), Value::ok);
        let replies = exchange(cache, "GET a | SET a 1 | PING | GET a");
        let position = replies.iter().position(is_invalidation);
        assert!(position > Some(1) && replies.len() == 5, "{replies:?}");
        submit(writer, "SET a 2");
        submit(writer, "SET a 3");
        assert_eq!(pushes(cache), [invalidation(&["a"])]);

        // The transaction gives the whole pipeline a trial.
        let replies = exchange(cache, "GET b | MULTI | SET b 1 | EXEC");
        assert_eq!(replies[3..], [Value::List(vec![ok()]), invalidation(&["b"])]);

        // A blocked client is told at once, although a reply waits behind an earlier one.
        let lines = [&["GET", "c"][..], &["SET", "d", "1"], &["PING"], &["BLPOP", "jobs", "0"]];
        cache.send(&lines.map(request).concat()).expect("it is open");
        assert_eq!([(); 3].map(|()| next(cache))[..2], [Value::Null, ok()]);
        submit(writer, "SET c 1");
        assert_eq!(next(cache), invalidation(&["c"]));
    });
}

#[test]
fn a_blocked_move_gets_its_reply_before_the_invalidation_of_its_destination() {
    on_each_route(|client, writer| {
        let cache = &mut tracker(client, "");
        let lines = [&["LLEN", "taken"][..], &["BLMOVE", "jobs", "taken", "LEFT", "LEFT", "0"]];
        cache.send(&lines.map(request).concat()).expect("it is open");
        assert_eq!(next(cache), Value::Integer(0));
        submit(writer, "SET after-the-move-has-arrived 1");
        submit(writer, "RPUSH jobs a");
        assert_eq!([next(cache), next(cache)], [Value::bulk("a"), invalidation(&["taken"])]);
    });
}

#[test]
fn a_blocked_worker_is_told_of_earlier_writes_before_it_gets_its_job() {
    on_each_route(|client, writer| {
        let cache = &mut tracker(client, "");
        let lines = [&["EXISTS", "task"][..], &["BLMOVE", "jobs", "taken", "LEFT", "LEFT", "0"]];
        cache.send(&lines.map(request).concat()).expect("it is open");
        assert_eq!(next(cache), Value::Integer(0));
        submit(writer, "SET after-the-move-has-arrived 1");
        for line in ["MULTI", "SET task new", "RPUSH jobs a", "EXEC"] {
            submit(writer, line);
        }
        assert_eq!([next(cache), next(cache)], [invalidation(&["task"]), Value::bulk("a")]);
    });
}

#[test]
fn a_blocked_reader_is_told_of_earlier_writes_also_if_a_worker_is_served_with_it() {
    let cluster = Cluster::with_data(1, &[STANDALONE]);
    let [mut reader, mut worker] = ["", "NOLOOP"].map(|options| tracker(cluster.standalone_client(0), options));
    let mut writer = cluster.standalone_client(0);
    assert_eq!(submit(&mut reader, "EXISTS task"), Value::Integer(0));
    assert_eq!(submit(&mut worker, "LLEN taken"), Value::Integer(0));
    reader.send(&request(&["XREAD", "BLOCK", "0", "STREAMS", "events", "0"])).expect("it is open");
    worker.send(&request(&["BLMOVE", "jobs", "taken", "LEFT", "LEFT", "0"])).expect("it is open");
    await_text("both are blocked", || submit(&mut writer, "INFO clients"), "blocked_clients:2");
    exchange(&mut writer, "MULTI | SET task new | XADD events * a b | RPUSH jobs a | EXEC");
    assert_eq!(next(&mut reader), invalidation(&["task"]));
    assert_eq!(next(&mut worker), Value::bulk("a"));
    assert_eq!(pushes(&mut worker), [], "the move is its own write");
}

#[test]
fn the_reads_of_a_transaction_are_tracked_at_their_place_and_a_trial_invalidates_nothing() {
    on_each_route(|client, writer| {
        let cache = &mut tracker(client, "");
        let replies = exchange(cache, "MULTI | GET old | SET old 1 | SET new 1 | GET new | SELECT 3 | TYPE far | EXEC");
        assert_eq!(replies[8..], [invalidation(&["old"])]);
        submit(writer, "MSET old 2 new 2");
        assert_eq!(pushes(cache), [invalidation(&["new"])]);

        let endless =
            "redis.call('select',3) redis.call('set','far',1) while true do redis.call('set','x',('x'):rep(1e5)) end";
        assert_matches!(writer.submit(&["EVAL", endless, "0"]), Value::Error(_));
        assert_eq!(pushes(cache), []);
        writer.submit(&["EVAL", "redis.call('select',3) redis.call('set','far',1)", "0"]);
        assert_eq!(pushes(cache), [invalidation(&["far"])]);
    });
}

#[test]
fn the_options_choose_the_keys() {
    on_each_route(|client, writer| {
        let cache = &mut tracker(client, "OPTIN");
        exchange(
            cache,
            "SET x 1 | GET a | CLIENT CACHING YES | GET b | GET c | CLIENT CACHING YES | MULTI | PTTL d | EXEC",
        );
        submit(writer, "MSET a 1 b 1 c 1 d 1");
        assert_eq!(pushes(cache), [invalidation(&["b"]), invalidation(&["d"])]);

        exchange(
            cache,
            "CLIENT TRACKING OFF | CLIENT TRACKING ON OPTOUT NOLOOP | CLIENT CACHING NO | GET a | MGET b c d",
        );
        assert_eq!(exchange(cache, "SET c 2 | MULTI | INCR d | EXEC").len(), 4);
        submit(writer, "MSET a 2 b 2");
        assert_eq!(pushes(cache), [invalidation(&["b"])]);

        exchange(cache, "CLIENT TRACKING OFF | CLIENT TRACKING ON BCAST PREFIX a: PREFIX b: NOLOOP");
        assert_eq!(exchange(cache, "SET a:own 1 | MULTI | INCR b:own | EXEC").len(), 4);
        submit(writer, "MSET a:1 1 c:1 1 b:1 1 a:2 1");
        assert_eq!(pushes(cache), [invalidation(&["a:1", "a:2"]), invalidation(&["b:1"])]);
    });
}

#[test]
fn expiry_and_flushes_invalidate_without_notifications() {
    on_each_route(|client, writer| {
        let cache = &mut tracker(client, "NOLOOP");
        assert_eq!(submit(cache, "MULTI"), Value::ok());
        let _ = ["SET brief 1 PX 20", "GET brief", "EXEC"].map(|line| submit(cache, line));
        assert_eq!(next(cache), invalidation(&["brief"]));
        submit(writer, "FLUSHDB");
        assert_eq!(pushes(cache), [invalidation_of_all()]);
    });
}

#[test]
fn renewing_a_lock_by_a_script_leaves_the_caches_of_other_holders_alone() {
    on_each_route(|client, writer| {
        let renew = "if(redis.call('get',KEYS[1]))then(redis.call)('pexpire',KEYS[1],60000)end";
        submit(writer, "MSET mine 1 theirs 1");
        let cache = &mut tracker(client, "OPTOUT NOLOOP");
        for request in ["EVAL $ 1 mine", "ONCE token EVAL $ 1 mine", "MULTI | EVAL $ 1 mine | EXEC"] {
            let request = request.replace('$', renew).replace("token", &submit(cache, "CLIENT ID").text());
            let replies = exchange(cache, &request);
            assert!(!replies.iter().any(|it| is_invalidation(it) || matches!(it, Value::Error(_))), "{replies:?}");
            submit(writer, &format!("EVAL {renew} 1 theirs"));
            assert_eq!(pushes(cache), [], "{request}");
            submit(writer, "SET mine 2");
            assert_eq!(pushes(cache), [invalidation(&["mine"])], "{request}");
        }
    });
}

#[test]
fn a_script_with_more_keys_than_the_leader_reports_invalidates_all() {
    let cluster = Cluster::with_data(3, &[STANDALONE]);
    let cache = &mut tracker(cluster.standalone_client((cluster.leader() + 1) % 3), "");
    let script = "for i = 1, 50 do redis.call('get', ('k'):rep(1e5) .. i) end return redis.call('get', 'a')";
    assert_eq!(cache.submit(&["EVAL", script, "0"]), Value::Null);
    submit(&mut cluster.standalone_client(0), "SET a 1");
    assert_eq!(pushes(cache), [invalidation_of_all()]);
}

#[test]
fn caches_at_followers_and_learners_stay_right_across_a_failover() {
    let mut cluster = Cluster::with_data(3, &[STANDALONE]);
    let (learner, first) = (cluster.add(free_addresses(1)[0]), cluster.address(0).to_string());
    cluster.restart_with(learner, &["--learner", "--join", &first]);
    let (leader, mut at_learner) = (cluster.leader(), tracker(cluster.standalone_client(learner), ""));
    let follower = (leader + 1) % 3;
    let mut readonly = tracker(cluster.client(follower), "");
    submit(&mut readonly, "READONLY");
    let ((mut subscriber, id), mut redirecting) =
        (receiver(cluster.standalone_client(follower)), cluster.standalone_client(follower));
    assert_eq!(submit(&mut redirecting, &format!("CLIENT TRACKING ON REDIRECT {id}")), Value::ok());
    for cache in [&mut at_learner, &mut readonly, &mut redirecting] {
        assert_eq!(submit(cache, "GET first"), Value::bulk("kept"));
    }
    cluster.kill(leader);
    cluster.submit_with_retries(&["SET", "first", "changed"]);
    // After a very slow election, a member may count as cut off.
    let is_told =
        |client: &mut Client, keys: Value, all: Value| client.read().map_or(true, |it| it == keys || it == all);
    for cache in [&mut at_learner, &mut readonly] {
        assert!(is_told(cache, invalidation(&["first"]), invalidation_of_all()));
    }
    let message = |keys| Value::List(vec![Value::bulk("message"), Value::bulk(CHANNEL), keys]);
    assert!(is_told(&mut subscriber, message(list(&["first"])), message(Value::Null)));
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn a_member_that_is_cut_off_closes_the_connections_that_track_or_get_invalidations() {
    let cluster = Cluster::with_data(3, &[]);
    let follower = (cluster.leader() + 1) % 3;
    let [mut receiver, mut plain] = [(); 2].map(|()| cluster.client(follower));
    submit(&mut receiver, "HELLO 3");
    let redirect = format!("REDIRECT {}", submit(&mut receiver, "CLIENT ID").text());
    let mut caches = ["", "BCAST", &redirect].map(|options| tracker(cluster.client(follower), options));
    for client in caches.iter_mut().chain([&mut plain]) {
        submit(client, "READONLY");
    }
    (0..3).filter(|it| *it != follower).for_each(|other| cluster.signal(other, Signal::STOP));
    for client in caches.iter_mut().chain([&mut receiver]) {
        wait_until("it is closed", || client.is_closed().then_some(()).or_else(|| client.read().ok().and(None)));
    }
    submit(&mut plain, "INFO clients").assert_contains("tracking_clients:0\r");
}

#[test]
fn ids_name_nobody_at_another_member_or_after_a_restart() {
    let mut cluster = Cluster::start(3, &[]);
    let mut ids = BTreeSet::new();
    for position in [0, 1, 2, 2] {
        let client = &mut cluster.client(position);
        for other in &ids {
            let reply = submit(client, &format!("CLIENT TRACKING ON REDIRECT {other}"));
            assert_eq!(reply.text(), "ERR The client ID you want redirect to does not exist");
        }
        let id: u64 = submit(client, "CLIENT ID").text().parse().expect("a number");
        assert!(id < 1 << 53 && ids.iter().all(|other: &u64| other >> 20 != id >> 20), "{id} and {ids:?}");
        submit(client, &format!("CLIENT LIST ID {id}")).assert_starts_with(&format!("id={id} "));
        ids.insert(id);
        if ids.len() == 3 {
            cluster.kill(2);
            cluster.restart(2);
        }
    }
}

#[test]
fn at_the_limit_the_oldest_keys_are_invalidated() {
    let cluster = Cluster::with_data(1, &[]);
    let (cache, observer) = (&mut tracker(cluster.client(0), ""), &mut cluster.client(0));
    submit(observer, "CONFIG SET tracking-table-max-keys 2");
    assert_eq!(exchange(cache, "MGET c b | GET a")[2..], [invalidation(&["c"])]);
    let info = submit(observer, "INFO").text();
    for line in ["tracking_clients:1", "tracking_total_keys:2", "tracking_total_items:2", "tracking_total_prefixes:0"] {
        assert!(info.lines().any(|it| it == line), "{line}: {info}");
    }
    let line = submit(cache, "CLIENT INFO").text();
    for field in ["fd=", "flags=t ", "qbuf-free=0", "argv-mem=10", "multi-mem=0", "obl=0", "oll=0", "redir=0"] {
        assert!(line.contains(field), "{field}: {line}");
    }
    submit(cache, "RESET");
    submit(observer, "INFO").assert_contains("tracking_total_keys:0\r");
}

#[test]
fn a_client_that_does_not_read_its_invalidations_is_disconnected() {
    let cluster = Cluster::with_data(1, &["--max-buffers", "1mb", "--max-request", "256kb"]);
    let (_cache, writer) = (tracker(cluster.client(0), "BCAST"), &mut cluster.client(0));
    let key = "k".repeat(200_000);
    wait_until("it is gone", || {
        (0..8).for_each(|_| assert_eq!(writer.submit(&["SET", &key, "1"]), Value::ok()));
        submit(writer, "INFO clients").text().contains("tracking_clients:0\r").then_some(())
    });
    assert!(cluster.log(0).contains("bytes of unread messages"));
}

#[test]
fn reads_between_the_writes_and_the_settings_of_a_transaction_are_tracked() {
    let cluster = Cluster::with_data(1, &[]);
    for lines in [
        "CLIENT TRACKING ON NOLOOP | MULTI | SET key 1 | GET key | COPY key other | EXEC",
        "MULTI | CLIENT TRACKING ON OPTOUT | GET key | CLIENT CACHING NO | GET other | EXEC",
    ] {
        let mut client = cluster.client(0);
        exchange(&mut client, &format!("HELLO 3 | {lines}"));
        submit(&mut cluster.client(0), "SET key 2");
        assert_eq!(pushes(&mut client), [invalidation(&["key"])], "{lines}");
    }
}

#[test]
fn unread_replies_do_not_count_as_unread_invalidations() {
    let cluster = Cluster::with_data(1, &[]);
    let (mut client, mut writer) = (tracker(cluster.client(0), ""), cluster.client(0));
    submit(&mut writer, "SETRANGE key 1000000 x");
    client.send(&[request(&["GET", "key"]).repeat(60), request(&["DEL", "key"])].concat()).expect("it is open");
    await_reply("the key is deleted", || submit(&mut writer, "EXISTS key"), &Value::Integer(0));
    let arrived: Vec<Value> = (0..62).map(|_| next(&mut client)).collect();
    assert_eq!(arrived.iter().filter(|it| is_invalidation(it)).count(), 1);
}
