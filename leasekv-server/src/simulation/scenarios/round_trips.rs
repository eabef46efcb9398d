//! Counts the round trips between members that requests take, at the standalone ports.

use std::time::Duration;

use super::reads::set_round_trip;
use crate::redis::op::Op;
use crate::redis::table::all;
use crate::redis::{Kind, look_up};
use crate::simulation::SECOND;
use crate::simulation::clients::connection::{ConnectionId, Request, request, words};
use crate::simulation::clients::direct::quiet_world;
use crate::simulation::system::with_network;
use crate::simulation::world::{Plan, World};

const ROUND_TRIP: Duration = Duration::from_millis(40);
/// The elements of a large collection, and their length.
const LARGE: usize = 2_000;
const ELEMENT_BYTES: usize = 500;

/// A request for each command. `@l`, `@h`, `@e`, `@z` and `@x` are a list, a hash, a set, a sorted set and a stream, either
/// small or large. Commands that return or replace a whole collection name the small one.
const SAMPLES: &str = "get s;getrange s 0 1;mget s s;strlen s;substr s 0 1;bitcount s;bitfield_ro s get u8 0;bitpos s 1;\
    getbit s 1;pfcount p;llen @l;lrange @l 0 9;lrange @l -10 -1;lindex @l 3;lpos @l none;hexists @h f;hget @h f;hgetall h;\
    hkeys h;hlen @h;hmget @h f g;hrandfield @h;hrandfield @h -5;hscan @h 0;hstrlen @h f;hvals h;hexpiretime @h fields 1 f;\
    hpexpiretime @h fields 1 f;hpttl @h fields 1 f;httl @h fields 1 f;scard @e;sdiff e e;sinter e @e;sintercard 2 e @e;\
    sismember @e m;smembers e;smismember @e m n;srandmember @e 3;sscan @e 0 count 20;sunion e e;zcard @z;zcount @z 1 5;\
    zdiff 2 z z;zinter 2 z @z;zintercard 2 z @z;zlexcount @z - +;zmscore @z m n;zrandmember @z;zrange @z 0 9;\
    zrange @z 1 9 byscore;zrangebylex @z - + limit 0 5;zrangebyscore @z -inf +inf limit 0 5;zrank @z m;zrevrange @z 0 9;\
    zrevrangebylex @z + - limit 0 5;zrevrangebyscore @z 9 1;zrevrank @z m;zscan @z 0;zscore @z m;zunion 2 z z;\
    xinfo consumers x g;xinfo groups x;xinfo stream x;xlen @x;xpending x g;xrange @x - + count 5;xrange @x 1 5;\
    xread count 2 streams @x 0;xrevrange @x + - count 5;dbsize;exists @l;expiretime @l;keys none;memory usage @l;\
    object encoding @l;object freq @l;object idletime @l;object refcount @l;pexpiretime @l;pttl @l;randomkey;scan 0;\
    sort_ro l alpha;touch @l;ttl @l;type @l;eval_ro return(1) 1 @l;evalsha_ro 0 0;fcall_ro none 0;\
    digest s;delex t ifeq a;increx n ubound 9 ex 99;msetex 2 t a u b ex 99;\
    append t a;decr n;decrby n 2;delifeq t a;getdel t;getex s;getset t a;incr n;incrby n 2;incrbyfloat f 0.5;mset t a u b;\
    msetnx t a;psetex t 99999 a;set t a;setex t 99 a;setnx t a;setrange t 1 a;bitfield t set u8 0 1;bitop and t s s;\
    setbit t 1 1;pfadd p a;pfmerge p;rpush @l a;lpush @l a;linsert @l before a b;lmove @l @l left right;lmpop 1 @l left;\
    lpushx @l a;lpop @l;lrem @l 1 none;lset @l 0 a;ltrim @l 0 -1;rpushx @l a;rpop @l;rpoplpush @l @l;hdel @h g;\
    hincrby @h n 1;hincrbyfloat @h n 1;hmset @h g v;hset @h g v;hsetnx @h g v;hexpire @h 99 fields 1 g;\
    hexpireat @h 1 fields 1 g;hpexpire @h 99999 fields 1 g;hpexpireat @h 1 fields 1 g;hpersist @h fields 1 g;\
    hgetdel @h fields 1 g;hgetex @h fields 1 g;hsetex @h fields 1 g v;sadd @e a;sdiffstore o e @e;sinterstore o e @e;\
    smove @e o2 none;spop o3;srem @e a;sunionstore o e e;zadd @z 1 a;zdiffstore o 2 z @z;zincrby @z 1 a;\
    zinterstore o 2 z @z;zrangestore o @z 0 1;zrem @z a;zremrangebylex @z [0 [0;zremrangebyrank @z 9999 9999;\
    zremrangebyscore @z -2 -1;zunionstore o 1 z;zmpop 1 @z min;zpopmax @z;zpopmin @z;xack @x g 1-1;xadd @x * f v;\
    xautoclaim @x g c 0 0;xclaim @x g c 0 1-1;xdel @x 1-1;xgroup create @x g2 0;xgroup createconsumer @x g c;\
    xgroup delconsumer @x g c;xgroup destroy @x g2;xgroup setid @x g 0;xreadgroup group g c count 1 streams @x >;\
    xackdel @x g ids 1 1-1;xdelex @x acked ids 1 1-1;xnack @x g fail ids 1 1-1;\
    xsetid @x 1-1;xtrim @x maxlen 9999;copy s t;del t;expire t 99;expireat t 1;move t 1;once token set t a;persist t;\
    pexpire t 99999;pexpireat t 1;rename t u;renamenx t u;sort l alpha;unlink t;eval return(1) 1 @l;evalsha 0 0;\
    fcall none 0;publish c m;spublish c m";

/// Returns a cluster with distant members, and a client at the leader and at a follower. `prepare` runs before the delay.
fn distant_world(has_quorum_reads: bool, prepare: impl FnOnce(&mut World, ConnectionId)) -> (World, [ConnectionId; 2]) {
    let mut world = quiet_world(1, Plan { has_quorum_reads, ..Plan::default() });
    with_network(|network| network.buffer_bytes = 4 << 20);
    (0..3).for_each(|index| world.cluster.set_sync(index, Duration::from_micros(500)));
    let leader = world.cluster.leader();
    let clients = [leader, (leader + 1) % 3].map(|index| world.connect_standalone(index));
    prepare(&mut world, clients[0]);
    world.run_for(SECOND);
    set_round_trip(ROUND_TRIP);
    // The leader measures the commits, and chooses its lease.
    (0..60).for_each(|_| _ = round_trips(&mut world, clients[0], &[words("set warm 1")]));
    (world, clients)
}

/// Sends a pipeline, and returns how long its replies take.
fn round_trips(world: &mut World, client: ConnectionId, requests: &[Request]) -> f64 {
    let began = world.cluster.now;
    world.cluster.connections[client].replies.clear();
    world.send_all(client, requests);
    while world.cluster.connections[client].replies.len() < requests.len() {
        world.run_for(ROUND_TRIP / 20);
        assert!(world.cluster.now < began + 60 * SECOND, "{:.200}", world.replies(client).concat());
    }
    (world.cluster.now - began).div_duration_f64(ROUND_TRIP)
}

fn fill(world: &mut World, client: ConnectionId) {
    for (prefix, count, length) in [("", 3, 1), ("large:", LARGE, ELEMENT_BYTES)] {
        let forms = ["rpush @l M", "hset @h N M", "sadd @e M", "zadd @z N M", "xadd @x N-0 f M"];
        for number in 1..=count {
            let line = |form: &str| {
                form.replace('@', prefix).replace('N', &number.to_string()).replace('M', &format!("{number:0length$}"))
            };
            world.send_all(client, &forms.map(|form| words(&line(form))));
        }
        world.send(client, &format!("xgroup create {prefix}x g 0"));
    }
    world.send(client, "set s text");
    world.await_replies(5 * (3 + LARGE) + 3);
}

#[test]
fn there_is_a_sample_for_each_command_on_keys() {
    let sample = |line: &str| look_up(&line.split(' ').map(str::as_bytes).collect::<Vec<_>>()).expect(line).name;
    let sampled: Vec<_> = SAMPLES.split(';').map(sample).collect();
    let has_sample = |name: &str| sampled.iter().any(|it| it.split('|').next() == name.split('|').next());
    let on_keys = all().iter().filter(|it| it.kind != Kind::Connection && !it.may_block() && !it.is_flush());
    let missing: Vec<_> =
        on_keys.map(|it| it.name).filter(|it| !has_sample(it) && !it.starts_with("function")).collect();
    assert_eq!(missing, [""; 0]);
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn a_pipeline_of_20_takes_as_long_as_its_slowest_request() {
    let mut failures = Vec::new();
    for has_quorum_reads in [false, true] {
        let (mut world, clients) = distant_world(has_quorum_reads, fill);
        let lines = SAMPLES.split(';').flat_map(|it| [it.replace('@', ""), it.replace('@', "large:")]);
        let mut lines: Vec<_> = lines.collect();
        lines.dedup();
        for line in lines {
            let args: Vec<_> = line.split(' ').map(str::as_bytes).collect();
            let spec = look_up(&args).expect("a command");
            let is_read = spec.kind == Kind::Read && spec.op != Op::Script;
            let (sample, write) = (words(&line), words("set other 1"));
            for (hops, client) in (0..).zip(clients) {
                let alone =
                    (vec![sample.clone(); 20], if is_read { hops.max(u8::from(has_quorum_reads)) } else { hops + 1 });
                let mixed = ((0..20).flat_map(|_| [write.clone(), sample.clone()]).collect(), hops + 1);
                // An expensive read lets no write pass.
                let pipelines = [Some(alone), (!(is_read && spec.class(&args).is_expensive())).then_some(mixed)];
                for (requests, wanted) in pipelines.into_iter().flatten() {
                    // This renews the lease.
                    round_trips(&mut world, client, std::slice::from_ref(&write));
                    let took = round_trips(&mut world, client, &requests);
                    if took > f64::from(wanted) + 0.7 {
                        let count = requests.len();
                        failures.push(format!("{line}: {took:.1} for {count}, {hops} hops, quorum {has_quorum_reads}"));
                    }
                }
            }
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
fn reads_behind_an_expensive_read_share_its_round_trip() {
    let (mut world, clients) = distant_world(true, |_, _| {});
    let script = "eval_ro return(1) 0";
    for client in clients {
        for (lines, count) in
            [(&[script, "get a"][..], 40), (&[script], 640), (&["keys *", "multi", "get a", "exec"], 40)]
        {
            let requests = Vec::from_iter(lines.iter().cycle().take(count * lines.len()).map(|line| words(line)));
            let took = round_trips(&mut world, client, &requests);
            // The scripts themselves take time.
            assert!(took < 1.5 + count as f64 / 400.0, "{lines:?}: {took}");
        }
    }
}

#[test]
fn a_long_pipeline_of_cheap_scripts_takes_one_commit_on_a_new_connection() {
    let (mut world, [first, _]) = distant_world(true, |_, _| {});
    let (leader, script) = (world.cluster.leader(), words("eval return(redis.call('incr','n')) 0"));
    for client in [world.connect(leader), first] {
        round_trips(&mut world, client, &vec![script.clone(); 100]);
    }
    for client in [world.connect(leader), world.connect_standalone(leader)] {
        round_trips(&mut world, client, &[words("ping")]);
        let took = round_trips(&mut world, client, &vec![script.clone(); 100]);
        assert!(took < 1.9, "{took}");
    }
}

#[test]
fn a_hundred_short_ranges_of_a_large_collection_take_one_round_trip_at_a_follower() {
    let (mut world, [_, client]) = distant_world(false, fill);
    round_trips(&mut world, client, &[words("set warm 1")]);
    let took = round_trips(&mut world, client, &vec![words("zrevrange large:z 0 9"); 100]);
    assert!(took < 1.5, "{took}");
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn writes_of_sixteen_workers_hardly_wait_for_each_other() {
    for (hops, most) in [(0, 1.25), (1, 2.25)] {
        let (mut world, _) = distant_world(false, |_, _| {});
        let member = (world.cluster.leader() + hops) % 3;
        let mut workers: Vec<_> = (0..16).map(|_| (world.connect_standalone(member), 0)).collect();
        let (began, mut random) = (world.cluster.now, 1_usize);
        let (mut waited, mut sent_at) = (Duration::ZERO, [None; 16]);
        while world.cluster.now < began + 4 * SECOND {
            for ((client, count), sent_at) in workers.iter_mut().zip(&mut sent_at) {
                random = random.wrapping_mul(1_103_515_245).wrapping_add(12_345);
                if world.cluster.connections[*client].replies.len() > *count {
                    *count += 1;
                    waited += world.cluster.now - sent_at.take().expect("a request");
                } else if sent_at.is_none() && (random >> 16).is_multiple_of(16) {
                    // Workers pause a little, or they would all move in step.
                    *sent_at = Some(world.cluster.now);
                    world.send(*client, "set key value");
                }
            }
            world.run_for(ROUND_TRIP / 100);
        }
        let mean = waited.div_duration_f64(ROUND_TRIP) / workers.iter().map(|it| it.1).sum::<usize>() as f64;
        println!("{hops} hops: {mean:.2}");
        assert!(mean < most, "{hops} hops: {mean}");
    }
}

#[test]
fn expected_replies_do_not_count_as_unread_messages() {
    let (mut world, [publisher, client]) = distant_world(false, |world, client| {
        let add =
            |number: usize| request(&["zadd", "z", &number.to_string(), &format!("{number}{}", "x".repeat(500_000))]);
        round_trips(world, client, &[add(1), add(2)]);
    });
    round_trips(&mut world, client, &["hello 3", "subscribe news"].map(words));
    // Each of these reads is expected to return the whole set.
    let reads = vec![words("zdiff 2 z z"); 20];
    world.cluster.connections[client].replies.clear();
    for step in 0..20 {
        if step == 10 {
            world.send_all(client, &[&[words("multi")], &reads[..], &[words("exec")]].concat());
        }
        world.send(publisher, "publish news x");
        world.run_for(ROUND_TRIP / 4);
    }
    world.run_for(SECOND);
    assert_eq!((world.replies(client).len(), world.cluster.connections[client].messages.len()), (22, 20));
}

#[test]
fn a_publisher_to_many_subscribers_is_slowed_down() {
    let (mut world, [publisher, _]) = distant_world(false, |_, _| {});
    let leader = world.cluster.leader();
    let subscriber = world.connect_standalone(leader);
    world.send_all(subscriber, &Vec::from_iter((0..500).map(|number| words(&format!("psubscribe new[s{number}]")))));
    assert_eq!(world.wait_for("subscriptions", 60 * SECOND, |it| it.replies(subscriber).len() == 500), Ok(()));
    world.cluster.connections[publisher].replies.clear();
    world.send_all(publisher, &vec![words("publish news x"); 300]);
    world.run_for(ROUND_TRIP * 3 / 2);
    assert!((1..=200).contains(&world.replies(publisher).len()), "{}", world.replies(publisher).len());
}
