//! The replies to commands about the connection and the cluster, by protocol, by port, and with or without a leader.

use super::changes::join;
use crate::simulation::SECOND;
use crate::simulation::clients::connection::{Owner, Port, words};
use crate::simulation::clients::direct::quiet_world;
use crate::simulation::cluster::id;
use crate::simulation::world::{Plan, World};

/// Sends `lines`, which are separated by commas, on a new connection. Returns the last reply, with ";" for the end of
/// each line, or "closed".
fn last_reply(world: &mut World, member: usize, port: Port, lines: &str) -> String {
    let client = world.cluster.connect(Owner::Test, member, port);
    world.cluster.connections[client].is_to_be_closed = true;
    world.send_all(client, &Vec::from_iter(lines.split(',').map(words)));
    world.run_for(SECOND / 50);
    let reply = world.replies(client).pop().expect(lines).replace("\r\n", ";");
    world.cluster.close(client);
    reply
}

/// Checks the last reply of each row. A "…" in the expected one stands for any text.
fn check(world: &mut World, member: usize, port: Port, rows: &[(&str, &str)]) {
    for (lines, expected) in rows {
        let reply = last_reply(world, member, port, lines);
        let (mut parts, end) = (expected.split('…'), expected.rsplit('…').next().unwrap_or_default());
        let rest = reply.strip_prefix(parts.next().unwrap_or_default());
        let rest = rest.and_then(|rest| parts.try_fold(rest, |rest, part| Some(rest.split_once(part)?.1)));
        assert!(rest.is_some() && reply.ends_with(end), "{lines} at {port:?}: {reply}");
    }
}

#[test]
fn both_ports_answer_the_commands_about_a_connection_as_redis_does() {
    let mut world = quiet_world(1, Plan { members: 1, ..Plan::default() });
    let rows = [
        ("PING a", "$1;a;"),
        ("PING a b", "-ERR wrong number of arguments for 'ping' command;"),
        ("SUBSCRIBE news,PING", "*2;$4;pong;$0;;"),
        ("PSUBSCRIBE news,PING a", "*2;$4;pong;$1;a;"),
        ("HELLO 3,SUBSCRIBE news,PING", "+PONG;"),
        ("SUBSCRIBE a,PSUBSCRIBE b", "*3;$10;psubscribe;$1;b;:2;"),
        ("SUBSCRIBE a,SSUBSCRIBE b", "*3;$10;ssubscribe;$1;b;:1;"),
        ("CLIENT GETNAME", "$-1;"),
        ("HELLO 3,CLIENT GETNAME", "_;"),
        ("CLIENT SETNAME a,CLIENT GETNAME", "$1;a;"),
        ("CLIENT SETNAME a,CLIENT INFO", "$…name=a …"),
        ("HELLO 3,CLIENT INFO", "=…;txt:id=…"),
        ("CLIENT NO-EVICT On", "+OK;"),
        ("CLIENT NO-TOUCH off", "+OK;"),
        ("CLIENT NO-EVICT yes", "-ERR syntax error;"),
        ("CLIENT NO-TOUCH yes", "-ERR syntax error;"),
        ("CLIENT GETREDIR", ":-1;"),
        ("HELLO 3,CLIENT SETNAME a,RESET,CLIENT GETNAME", "$-1;"),
        ("SUBSCRIBE news,RESET,PUBSUB NUMSUB news", "*2;$4;news;:0;"),
        ("SELECT 1,SET selected 1,RESET,EXISTS selected", ":0;"),
        ("MULTI,RESET,EXEC", "-ERR EXEC without MULTI;"),
        ("WATCH a,SET a 1,MULTI,EXEC", "*-1;"),
        ("WATCH a,SET a 1,UNWATCH,MULTI,EXEC", "*0;"),
        ("WATCH a,SET a 1,RESET,MULTI,EXEC", "*0;"),
        ("WATCH a,SET a 1,MULTI,DISCARD,MULTI,EXEC", "*0;"),
        ("QUIT", "closed"),
    ];
    check(&mut world, 0, Port::Listen, &rows);
    check(&mut world, 0, Port::Standalone, &rows);
}

#[test]
fn tracking_refuses_options_that_conflict_and_reports_its_state() {
    let mut world = quiet_world(1, Plan { members: 1, ..Plan::default() });
    let rows = [
        ("CLIENT TRACKING yes", "-ERR syntax error;"),
        ("CLIENT TRACKING ON PREFIX a", "-ERR PREFIX option requires BCAST…"),
        ("CLIENT TRACKING ON BCAST OPTIN", "-ERR OPTIN and OPTOUT are not compatible…"),
        ("CLIENT TRACKING ON BCAST OPTOUT", "-ERR OPTIN and OPTOUT are not compatible…"),
        ("CLIENT TRACKING ON OPTIN OPTOUT", "-ERR You can't specify both…"),
        ("CLIENT TRACKING ON,CLIENT TRACKING ON BCAST", "-ERR You can't switch BCAST…"),
        ("CLIENT TRACKING ON OPTIN,CLIENT TRACKING ON OPTOUT", "-ERR You can't switch OPTIN…"),
        ("CLIENT TRACKING ON OPTOUT,CLIENT TRACKING ON OPTIN", "-ERR You can't switch OPTIN…"),
        ("CLIENT TRACKING ON OPTIN,CLIENT CACHING yes", "+OK;"),
        ("CLIENT TRACKING ON OPTIN,CLIENT CACHING no", "-ERR CLIENT CACHING NO…"),
        ("CLIENT TRACKINGINFO", "*6;$5;flags;*1;$3;off;$8;redirect;:-1;$8;prefixes;*0;"),
        (
            "HELLO 3,CLIENT TRACKING ON BCAST PREFIX a,CLIENT TRACKINGINFO",
            "%3;$5;flags;~2;$2;on;$5;bcast;…:0;…*1;$1;a;",
        ),
        ("CLIENT TRACKING ON,CLIENT TRACKINGINFO,CLIENT GETREDIR", ":0;"),
        ("CLIENT TRACKING ON,RESET,CLIENT GETREDIR", ":-1;"),
    ];
    check(&mut world, 0, Port::Standalone, &rows);
}

#[test]
fn a_transaction_takes_no_command_that_changes_the_replies_or_the_cluster() {
    let mut world = quiet_world(1, Plan { members: 1, ..Plan::default() });
    let refused = "AUTH a,HELLO 3,SHUTDOWN,SENTINEL FAILOVER mymaster,LEASEKV.MEMBER LIST,LEASEKV.DUMP LAST,\
                   CLIENT REPLY ON,MONITOR,SUBSCRIBE a,PUNSUBSCRIBE";
    for line in refused.split(',') {
        check(
            &mut world,
            0,
            Port::Listen,
            &[(&format!("MULTI,{line}"), "-ERR Command not allowed inside a transaction;")],
        );
    }
    let rows = [
        ("MULTI,PING,ECHO a,UNWATCH,CLIENT SETNAME b,CLIENT GETNAME,EXEC", "*5;+PONG;$1;a;+OK;+OK;$1;b;"),
        ("MULTI,SELECT 2,SET a 2,EXEC,GET a", "$1;2;"),
        ("MULTI,SELECT 2,DISCARD,GET a", "$-1;"),
        ("MULTI,MULTI", "-ERR MULTI calls can not be nested;"),
        ("MULTI,WATCH a", "-ERR WATCH inside MULTI is not allowed;"),
        ("MULTI,QUIT", "closed"),
    ];
    check(&mut world, 0, Port::Listen, &rows);
}

#[test]
fn shutdown_checks_its_options_and_its_port() {
    let mut world = quiet_world(1, Plan { members: 1, ..Plan::default() });
    check(&mut world, 0, Port::Standalone, &[("SHUTDOWN", "-ERR this port …")]);
    let rows = [
        ("SHUTDOWN later", "-ERR syntax error;"),
        ("SHUTDOWN save NOSAVE", "-ERR syntax error;"),
        ("SHUTDOWN abort now", "-ERR syntax error;"),
        ("SHUTDOWN abort", "-ERR No shutdown in progress.;"),
        ("PING", "+PONG;"),
        ("SHUTDOWN nosave now force", "closed"),
    ];
    check(&mut world, 0, Port::Listen, &rows);
    assert!(world.cluster.machines[0].process.is_none());
}

#[test]
fn a_sentinel_knows_one_master_and_sends_clients_on_once_it_has_no_leader() {
    let mut world = quiet_world(1, Plan::default());
    let leader = world.cluster.leader();
    let (follower, host) = ((leader + 1) % 3, format!("192.0.2.{}", leader + 1));
    for command in ["MASTER", "REPLICAS", "SLAVES", "SENTINELS", "CKQUORUM", "FAILOVER"] {
        let line = format!("SENTINEL {command} other");
        check(&mut world, follower, Port::Listen, &[(&line, "-ERR No such master with that name;")]);
    }
    let (address, replicas) = ("SENTINEL GET-MASTER-ADDR-BY-NAME mymaster", "SENTINEL REPLICAS mymaster");
    let rows = [
        (address, &*format!("*2;$9;{host};$4;7001;")),
        (replicas, "*0;"),
        ("SENTINEL SLAVES mymaster", "*0;"),
        ("SENTINEL SENTINELS mymaster", "*2;*10;…"),
        ("HELLO 3,SENTINEL MASTERS", "*1;%10;…flags;$6;master;…num-other-sentinels;$1;2;$6;quorum;$1;2;"),
        (
            "INFO sentinel",
            &format!("$…sentinel_masters:1;master0:name=mymaster,status=ok,address={host}:7001,slaves=0,sentinels=3;;"),
        ),
        ("READONLY,GET a", "$-1;"),
        ("READONLY,READWRITE,GET a", "-MOVED …"),
    ];
    check(&mut world, follower, Port::Listen, &rows);
    (1..3).for_each(|step| world.cluster.crash((follower + step) % 3));
    world.run_for(SECOND);
    let rows = [
        (replicas, "*0;"),
        (address, "closed"),
        ("SENTINEL GET-MASTER-ADDR-BY-NAME other", "*-1;"),
        ("SENTINEL MASTER mymaster", "*20;…s_down,o_down,master;…"),
        ("INFO sentinel", "$…status=odown…"),
    ];
    check(&mut world, follower, Port::Listen, &rows);
    world.run_for(2 * SECOND);
    check(&mut world, follower, Port::Listen, &[(replicas, "-IDONTKNOW …"), ("CLUSTER SLOTS", "-CLUSTERDOWN …")]);
}

#[test]
fn only_the_cluster_port_reports_listed_servers_that_cannot_be_checked() {
    let mut world = quiet_world(1, Plan { members: 1, ..Plan::default() });
    assert!(!last_reply(&mut world, 0, Port::Listen, "INFO replication").contains("split_brain_warning"));
    world
        .cluster
        .with_node(0, |node| node.peers.evidence.unchecked = vec!["a".into(), "b".into()])
        .expect("it is idle");
    let expected = "$…;split_brain_warning:the server at 192.0.2.1:7001 a; it b;…";
    check(&mut world, 0, Port::Listen, &[("INFO replication", expected)]);
    assert!(!last_reply(&mut world, 0, Port::Standalone, "INFO replication").contains("split_brain_warning"));
}

#[test]
fn only_a_voter_that_responds_can_take_over_and_a_leader_hands_over_for_its_removal() {
    let mut world = quiet_world(1, Plan::default());
    let (learner, leader) = (join(&mut world), world.cluster.leader());
    let [own, lost, sound] = [0, 1, 2].map(|step| id((leader + step) % 3));
    world.settle_down();
    world.cluster.crash((leader + 1) % 3);
    world.run_for(SECOND / 10);
    let transfer = |to| format!("LEASEKV.MEMBER TRANSFER {to}");
    let rows = [
        (&*transfer(id(9)), "-ERR there is no member …"),
        (&transfer(learner), "-ERR member … is a learner…"),
        (&transfer(lost), "-ERR member … does not respond;"),
        (&transfer(own), "$…leads\n;"),
        ("LEASEKV.MEMBER SUCCESSOR", &format!("$…;{sound};")),
        (&transfer(sound), "-TRYAGAIN the leader hands over…"),
        (&transfer(sound), "-MOVED 0 …"),
        ("LEASEKV.MEMBER STATE", "$6;member;"),
    ];
    check(&mut world, leader, Port::Listen, &rows);
    world.cluster.start((leader + 1) % 3);
    world.settle_down();
    let leader = usize::from(sound.0);
    check(&mut world, leader, Port::Listen, &[(&format!("LEASEKV.MEMBER REMOVE {sound}"), "-TRYAGAIN …")]);
    world.run_for(SECOND / 5);
    assert_eq!((world.cluster.leader_term(leader), world.cluster.leader_count()), (None, 1));
}

#[test]
fn a_failover_needs_another_voter_and_can_be_asked_of_any_member() {
    let mut world = quiet_world(1, Plan { members: 1, ..Plan::default() });
    let failover = "SENTINEL FAILOVER mymaster";
    let rows = [(failover, "-NOGOODSLAVE …"), ("LEASEKV.MEMBER SUCCESSOR", "-ERR member … the only one with a vote…")];
    check(&mut world, 0, Port::Listen, &rows);
    drop(world);
    let mut world = quiet_world(1, Plan::default());
    for step in 0..2 {
        let leader = world.cluster.leader();
        check(&mut world, (leader + step) % 3, Port::Listen, &[(failover, "+OK;")]);
        world.run_for(SECOND);
        assert_eq!((world.cluster.leader_term(leader), world.cluster.leader_count()), (None, 1));
    }
}

#[test]
fn each_view_of_the_cluster_shows_a_lost_voter_a_learner_and_the_loss_of_the_majority() {
    let mut world = quiet_world(1, Plan::default());
    let (learner, leader) = (usize::from(join(&mut world).0), world.cluster.leader());
    let [lost, sound] = [1, 2].map(|step| (leader + step) % 3);
    let [leader_host, lost_host, sound_host] = [leader, lost, sound].map(|index| format!("192.0.2.{}", index + 1));
    world.settle_down();
    world.cluster.crash(lost);
    world.run_for(SECOND / 10);
    let list = "LEASEKV.MEMBER LIST";
    let rows = [
        (list, &*format!("$…{leader_host}:7001  leader    up to date\n…learner   up to date\n;")),
        (list, &format!("$…{lost_host}:7001  follower  unreachable\n…")),
        ("CLUSTER SLOTS", &format!("*1;*4;:0;:16383;*4;$9;{leader_host};:7001;…*4;$9;{sound_host};:7001;…")),
        (
            "CLUSTER NODES",
            &format!("$…myself,master - … connected 0-16383\n…{lost_host}:7001@7001 slave,fail … disconnected\n…"),
        ),
        (
            "CLUSTER SHARDS",
            &format!("*1;…nodes;*3;…master;$6;health;$6;online;…{lost_host};$4;role;$7;replica;$6;health;$4;fail;…"),
        ),
        ("CLUSTER INFO", "$…cluster_state:ok;…cluster_slots_ok:16384;…cluster_slots_fail:0;cluster_known_nodes:3;…"),
        ("INFO replication", "$…role:master;connected_slaves:2;…raft_role:leader;…ready:1;…voters:3;learners:1;…"),
        ("INFO replication", &format!("$…unlinked_members:{};…follower_lag_entries:…", id(lost))),
    ];
    check(&mut world, leader, Port::Listen, &rows);
    let expected =
        format!("$…role:slave;master_host:{leader_host};…link_status:up;…slave_priority:100;…raft_role:follower;…");
    check(&mut world, sound, Port::Listen, &[("INFO replication", &expected)]);
    check(
        &mut world,
        sound,
        Port::Standalone,
        &[("INFO replication", "$…role:master;connected_slaves:0;…learners:1;;")],
    );
    let rows = [
        (
            "INFO replication",
            "$…slave_priority:0;…raft_role:learner;…ready:0;not_ready_reason:this member is a learner…",
        ),
        ("CLUSTER INFO", "$…cluster_known_nodes:4;…"),
    ];
    check(&mut world, learner, Port::Listen, &rows);
    world.cluster.crash(sound);
    world.run_for(3 * SECOND);
    let rows = [
        (list, &*format!("$…{leader_host}:7001  …  cut off\n…may be outdated…")),
        ("CLUSTER NODES", "$…myself,master,fail - …"),
        ("CLUSTER INFO", "$…cluster_state:fail;…cluster_slots_ok:0;…cluster_slots_fail:16384;…"),
        (
            "INFO replication",
            "$…role:slave;…master_link_status:down;…master_link_down_since_seconds:…leader:-;…ready:0;…",
        ),
    ];
    check(&mut world, leader, Port::Listen, &rows);
}

#[test]
fn client_kill_closes_a_client_only_if_it_meets_each_condition() {
    let mut world = quiet_world(1, Plan { members: 1, ..Plan::default() });
    let victim = world.connect_standalone(0);
    world.cluster.connections[victim].is_to_be_closed = true;
    assert!(world.cluster.reload_worker(0, "on &news"));
    world.send_all(victim, &["AUTH worker secret", "SUBSCRIBE news"].map(words));
    world.run_for(SECOND * 3 / 2);
    let address = world.cluster.connections[victim].address;
    let all = format!("CLIENT KILL ADDR {address} LADDR 192.0.2.1:6379 USER worker TYPE pubsub MAXAGE 1");
    for other in ["ADDR 192.0.2.9:1", "LADDR 192.0.2.1:7001", "USER default", "TYPE normal", "MAXAGE 2", "ID 1000000"] {
        check(&mut world, 0, Port::Standalone, &[(&format!("{all} {other}"), ":0;")]);
    }
    let rows = [
        ("CLIENT KILL USER nobody", "-ERR No such user 'nobody';"),
        ("CLIENT KILL MAXAGE 0", "-ERR maxage should be greater than 0;"),
        ("CLIENT KILL 192.0.2.9:1", "-ERR No such client;"),
        ("CLIENT KILL TYPE normal", ":0;"),
        ("CLIENT KILL TYPE normal SKIPME no", "closed"),
        (&format!("{all},{all}"), ":0;"),
    ];
    assert!(!world.cluster.connections[victim].has_ended);
    check(&mut world, 0, Port::Standalone, &rows);
    assert!(world.cluster.connections[victim].has_ended);
}

#[test]
fn info_counts_each_kind_of_client_and_only_recent_commands_for_its_rate() {
    let mut world = quiet_world(1, Plan { members: 1, ..Plan::default() });
    let kinds = ["BLPOP list 0", "SUBSCRIBE a", "WATCH a", "CLIENT TRACKING ON"];
    for (count, line) in (1..).zip(kinds) {
        for _ in 0..count {
            let client = world.connect_standalone(0);
            world.send(client, line);
        }
    }
    world.run_for(SECOND * 21 / 10);
    let rows = [
        ("INFO stats", "$…instantaneous_ops_per_sec:0;…pubsub_channels:1;pubsub_patterns:0;…"),
        (
            "INFO clients",
            "$…connected_clients:11;…blocked_clients:1;pubsub_clients:2;watching_clients:3;tracking_clients:4;…",
        ),
        ("SET a 1,GET a,GET b,GET c,INFO stats", "$…keyspace_hits:1;keyspace_misses:2;…"),
        ("CONFIG RESETSTAT,INFO stats", "$…total_connections_received:0;…keyspace_hits:0;keyspace_misses:0;…"),
    ];
    check(&mut world, 0, Port::Standalone, &rows);
}
