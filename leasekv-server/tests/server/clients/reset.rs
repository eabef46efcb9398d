//! `RESET` makes a connection behave like a new one.

use std::net::SocketAddr;

use crate::client::{Client, Value, request};
use crate::cluster::{Cluster, MEMBERS_PASSWORD, await_reply};

/// Requests that change a connection's state. Each entry combines those that a connection can have at once.
const STATES: [&str; 4] = [
    "HELLO 3; AUTH app APP-PASSWORD; SELECT 1; CLIENT SETNAME a; CLIENT NO-EVICT ON; CLIENT NO-TOUCH ON; READONLY",
    "HELLO 3; CLIENT TRACKING ON BCAST; SUBSCRIBE c; PSUBSCRIBE c*; SSUBSCRIBE c; CLIENT REPLY OFF",
    "CLIENT TRACKING ON OPTIN; WATCH k; CLIENT CACHING YES; MULTI; PING",
    "MONITOR",
];
/// The cluster port refuses `SELECT`, and at a follower also `WATCH`. The standalone port refuses `READONLY`.
const REFUSALS: [&str; 3] = ["SELECT is not allowed", "MOVED", "cluster support disabled"];
/// The fields of `CLIENT INFO` that show such states.
const FIELDS: [&str; 10] = ["name", "flags", "db", "sub", "psub", "ssub", "multi", "user", "redir", "resp"];

/// Sends `lines` and `RESET` over a new connection.
fn reset_after(lines: &str, address: SocketAddr) -> Client {
    let mut client = Client::connect(address).expect("a connection");
    client.submit(&["AUTH", MEMBERS_PASSWORD]);
    for line in lines.split("; ").chain(["RESET"]) {
        client.send(&request(&line.split(' ').collect::<Vec<_>>())).expect("it is read");
    }
    loop {
        match client.read().expect("a reply") {
            Value::Error(error) => assert!(REFUSALS.iter().any(|it| error.contains(it)), "{lines}: {error}"),
            Value::List(_) | Value::Null => {}
            reply if reply.text() == "RESET" => return client,
            _ => {}
        }
    }
}

/// The replies that reveal a connection's state, after `other` has caused a message for each kind of listener.
fn behaviour(mut client: Client, other: &mut Client) -> Vec<Value> {
    for line in ["SET k v", "PUBLISH c m", "SPUBLISH c m"] {
        assert!(!matches!(other.submit_line(line), Value::Error(_)), "{line}");
    }
    let login = format!("AUTH {MEMBERS_PASSWORD}");
    let probes = ["ACL WHOAMI", &login, "GET k", "MULTI", "PING", "EXEC", "CLIENT TRACKINGINFO"];
    let mut replies = Vec::from(probes.map(|line| client.submit_line(line)));
    replies[0].assert_starts_with("NOAUTH");
    let info = client.submit_line("CLIENT INFO").text();
    for name in FIELDS {
        let field = info.split(' ').find(|it| it.starts_with(&format!("{name}=")));
        replies.push(Value::bulk(field.unwrap_or_else(|| panic!("no {name} in {info}"))));
    }
    replies
}

#[test]
fn a_connection_is_like_a_new_one_after_reset_at_each_port_of_the_leader_and_of_a_follower() {
    let users = "user default on >DEFAULT-PASSWORD ~* &* +@all\nuser app on >APP-PASSWORD ~* &* +@all\n";
    let cluster = Cluster::with_users(3, users, &[]);
    let leader = cluster.leader();
    let mut other = cluster.client(leader);
    for position in [leader, (leader + 1) % 3] {
        let mut client = cluster.standalone_client(position).logged_in("default");
        await_reply("it knows the leader", || client.submit_line("SET k v"), &Value::ok());
        for address in [cluster.address(position), cluster.standalone_address(position)] {
            let new = behaviour(Client::connect(address).expect("a connection"), &mut other);
            for lines in STATES {
                assert_eq!(behaviour(reset_after(lines, address), &mut other), new, "{lines}, at {address}");
            }
        }
    }
}
