//! The replies to commands about the connection and the cluster, by protocol, by port, and with or without a leader.

use crate::simulation::SECOND;
use crate::simulation::clients::connection::{Owner, Port, words};
use crate::simulation::clients::direct::quiet_world;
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
fn tracking_refuses_options_that_conflict_and_tells_its_state() {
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
    let refused = "AUTH a,HELLO 3,SHUTDOWN,SENTINEL FAILOVER mymaster,LEASEKV.MEMBER LIST,LEASEKV.DUMP KEYS,\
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
fn only_the_cluster_port_tells_of_listed_servers_that_cannot_be_checked() {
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
