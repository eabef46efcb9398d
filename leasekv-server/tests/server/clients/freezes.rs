//! Tests of members that stand still, while their clients give up and write newer values elsewhere.

use std::io::Read;
use std::thread::sleep;
use std::time::Duration;

use rustix::process::Signal;

use crate::addresses::free_addresses;
use crate::client::{Client, Value, request};
use crate::cluster::{Cluster, STANDALONE, Transport, wait_until, with_and_without_tls};
use crate::pauses::with_short_freezes;

/// Just over the manual's six seconds.
const LONG_FREEZE: Duration = Duration::from_millis(6_100);

with_and_without_tls!(
    #[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
    a_frozen_leader_and_a_frozen_follower_run_no_unread_write
);

fn send_old(mut client: Client, key: &str) -> Client {
    client.send(&request(&["SET", key, "old"])).expect("it is open");
    client
}

/// Sets `keys` at the member `other`, and resumes the `frozen` members after a long time. Checks that the new values stay,
/// and that the `old` connections are closed without a reply.
fn check_resume(cluster: &Cluster, frozen: &[usize], other: usize, keys: &[&str], old: Vec<Client>) {
    let mut client = cluster.standalone_client(other);
    keys.iter().for_each(|key| assert_eq!(client.submit(&["SET", key, "new"]), Value::ok()));
    sleep(LONG_FREEZE);
    frozen.iter().for_each(|position| cluster.signal(*position, Signal::CONT));
    old.into_iter().for_each(|mut client| assert!(client.is_closed()));
    for position in frozen {
        // This write follows all that the member still had to pass on.
        wait_until("it serves again", || cluster.standalone_client(*position).try_submit(&["INCR", "later"]).ok());
    }
    keys.iter().for_each(|key| assert_eq!(client.submit(&["GET", key]), Value::bulk("new"), "{key}"));
}

fn a_frozen_leader_and_a_frozen_follower_run_no_unread_write(transport: Transport) {
    let cluster = Cluster::start_over(transport, 5, &[STANDALONE]);
    (0..5).for_each(|position| cluster.await_latest_format(position));
    let leader = cluster.leader();
    let frozen = [leader, (leader + 1) % 5];
    let clients = frozen.map(|position| [(); 3].map(|()| cluster.standalone_client(position)));
    frozen.iter().for_each(|position| cluster.freeze(*position));
    let (mut old, mut before_handshake) = (Vec::new(), Vec::new());
    for ([idle, staying, leaving], position) in clients.into_iter().zip(frozen) {
        drop(send_old(leaving, "left"));
        let unaccepted = Client::connect(cluster.standalone_address(position)).expect("the kernel accepts it");
        old.extend([idle, send_old(staying, "stayed")]);
        match transport {
            Transport::Plain => old.push(send_old(unaccepted, "unaccepted")),
            Transport::Tls => before_handshake.push(unaccepted),
        }
    }
    check_resume(&cluster, &frozen, (leader + 2) % 5, &["left", "stayed", "unaccepted"], old);
    for mut client in before_handshake {
        // The alert `close_notify` may come first.
        let _ = client.stream().read_exact(&mut [0; 7]);
        assert!(client.is_closed());
    }
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn a_frozen_follower_does_not_send_its_queue_to_the_next_leader() {
    let mut cluster = Cluster::with_data(3, &[STANDALONE]);
    let leader = cluster.leader();
    let (follower, other) = ((leader + 1) % 3, (leader + 2) % 3);
    let mut client = cluster.standalone_client(follower);
    cluster.kill(other);
    cluster.kill(leader);
    // The first reply shows that the member has read both requests.
    client.send(&[request(&["PING"]), request(&["SET", "key", "old"])].concat()).expect("it is open");
    assert_eq!(client.read().expect("a reply").text(), "PONG");
    cluster.freeze(follower);
    cluster.restart(leader);
    cluster.restart(other);
    check_resume(&cluster, &[follower], other, &["key"], vec![client]);
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn a_sole_voter_keeps_its_clients_through_a_long_freeze() {
    let mut cluster = Cluster::with_data(1, &[STANDALONE]);
    let (learner, voter) = (cluster.add(free_addresses(1)[0]), cluster.address(0).to_string());
    cluster.restart_with(learner, &["--learner", "--join", &voter]);
    let [_, client] = [learner, 0].map(|position| cluster.standalone_client(position));
    cluster.freeze(0);
    let mut client = send_old(client, "key");
    sleep(LONG_FREEZE);
    cluster.signal(0, Signal::CONT);
    assert_eq!(client.read().expect("it stays open"), Value::ok());
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn a_member_that_gets_a_twentieth_of_the_time_keeps_its_clients() {
    with_short_freezes(
        || Cluster::with_data(3, &[STANDALONE]),
        |cluster| {
            let follower = (cluster.leader() + 1) % 3;
            let mut client = cluster.standalone_client(follower);
            for _ in 0..8 {
                cluster.freeze(follower);
                client.send(&request(&["INCR", "n"])).expect("it stays open");
                sleep(Duration::from_millis(950));
                cluster.signal(follower, Signal::CONT);
                sleep(Duration::from_millis(50));
            }
            (1..=8).for_each(|count| assert_eq!(client.read().expect("it stays open"), Value::Integer(count)));
        },
    );
}
