//! Tests of which messages a subscriber gets.

use rustix::process::Signal;

use crate::client::{Client, Value};
use crate::cluster::{Cluster, STANDALONE, wait_until};

/// The words of a reply or a message, with spaces between them.
fn words(value: &Value) -> String {
    match value {
        Value::List(all) => all.iter().map(words).collect::<Vec<_>>().join(" "),
        other => other.text(),
    }
}

/// Sends requests at once, which are separated by commas. Returns all that arrives for them, in the same form.
fn pipeline(client: &mut Client, requests: &str) -> String {
    client.send(format!("{}\r\nPING end\r\n", requests.replace(", ", "\r\n")).as_bytes()).expect("it is open");
    let replies = std::iter::repeat_with(|| words(&client.read().expect("a reply")));
    replies.take_while(|reply| !reply.ends_with("end")).collect::<Vec<_>>().join(", ")
}

#[test]
fn subscriptions_change_in_the_order_of_a_pipeline() {
    let cluster = Cluster::with_data(3, &[STANDALONE]);
    let leader = cluster.leader();
    let clients =
        [cluster.client(leader), cluster.standalone_client(leader), cluster.standalone_client((leader + 1) % 3)];
    for (number, mut client) in clients.into_iter().enumerate() {
        for (requests, expected) in [
            ("SUBSCRIBE a#, PUBLISH a# hi, UNSUBSCRIBE a#", "subscribe a# 1, 1, message a# hi, unsubscribe a# 0"),
            ("SSUBSCRIBE b#, SPUBLISH b# hi, SUNSUBSCRIBE", "ssubscribe b# 1, 1, smessage b# hi, sunsubscribe b# 0"),
            ("SUBSCRIBE c#, PUBLISH c# hi, PING, RESET", "subscribe c# 1, 1, message c# hi, PONG, RESET"),
            ("SUBSCRIBE d#, PUBLISH d# hi, RESET", "subscribe d# 1, 1, message d# hi, RESET"),
            ("PUBSUB NUMSUB e#, PUBLISH e# old, SUBSCRIBE e#", "e# 0, 0, subscribe e# 1"),
            ("PUBLISH f# old, PSUBSCRIBE f#*", "0, psubscribe f#* 2"),
        ] {
            client.submit(&["HELLO", "3"]);
            let [requests, expected] = [requests, expected].map(|it| it.replace('#', &number.to_string()));
            assert_eq!(pipeline(&mut client, &requests), expected);
        }
    }
}

#[test]
fn applications_reach_neither_sentinel_clients_nor_operators() {
    let file = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(&file, "secret").expect("a file");
    let file = file.path().display().to_string();
    let cluster = Cluster::with_data(1, &[STANDALONE, "--insecure", "--standalone-password-file", &file]);
    let [mut application, mut other] = [(); 2].map(|()| cluster.standalone_client(0));
    let mut sentinel_client = cluster.client(0);
    pipeline(&mut sentinel_client, "PSUBSCRIBE *");
    pipeline(&mut other, "AUTH secret, SUBSCRIBE +switch-master");
    let publishing = "PUBLISH +switch-master a, EVAL \"return redis.call('publish','-sdown','b')\" 0, PUBLISH +49 c";
    pipeline(&mut application, &format!("AUTH secret, {publishing}"));
    assert_eq!(pipeline(&mut sentinel_client, ""), "pmessage * +49 c");
    assert_eq!(pipeline(&mut other, ""), "message +switch-master a");

    assert_eq!(application.submit(&["CLIENT", "LIST"]).text().lines().count(), 2);
    assert_eq!(pipeline(&mut application, "CLIENT KILL USER default"), "1");
    assert!(other.is_closed());
    assert_eq!(pipeline(&mut sentinel_client, "PUNSUBSCRIBE, CLIENT KILL USER default"), "punsubscribe * 0, 1");
    assert!(application.is_closed());
}

#[test]
fn a_member_that_catches_up_closes_the_subscribers_whose_messages_it_drops() {
    let mut cluster = Cluster::with_data(3, &[]);
    let leader = cluster.leader();
    let [late, other] = [1, 2].map(|step| (leader + step) % 3);
    cluster.submit_with_retries(&["PUBLISH", "quiet", "before the restart"]);
    cluster.submit_with_retries(&["SET", "stored", "yes"]);
    cluster.await_value(late, "stored", "yes");
    assert!(cluster.terminate(late).success());
    ["PUBLISH", "SPUBLISH"].iter().for_each(|command| drop(cluster.submit_with_retries(&[command, "news", "text"])));

    [leader, other].iter().for_each(|position| cluster.freeze(*position));
    cluster.restart(late);
    let [mut quiet, subscribers @ ..] =
        ["SUBSCRIBE quiet", "SUBSCRIBE news", "PSUBSCRIBE n*", "SSUBSCRIBE news"].map(|line| {
            let mut client = cluster.client(late);
            client.submit_line(line);
            client
        });
    [leader, other].iter().for_each(|position| cluster.signal(*position, Signal::CONT));
    for (number, mut subscriber) in subscribers.into_iter().enumerate() {
        assert!(subscriber.is_closed(), "subscriber {number}");
    }
    cluster.await_log(late, "it has missed messages");
    assert_eq!(words(&quiet.submit(&["PING", "open"])), "pong open");
}

#[test]
fn a_snapshot_closes_subscribers_whatever_they_wait_for() {
    let cluster = Cluster::with_data(3, &[STANDALONE]);
    let leader = cluster.leader();
    let follower = (leader + 1) % 3;
    let subscribe = |mut client: Client, first: &str, last: &str| {
        client.submit(&["HELLO", "3"]);
        pipeline(&mut client, first);
        client.send(format!("{last}\r\n").as_bytes()).expect("it is open");
        client
    };
    let application = || cluster.standalone_client(follower);
    let subscribers = [
        subscribe(application(), "SUBSCRIBE news", "BLPOP jobs 0"),
        subscribe(application(), "PSUBSCRIBE n*", "BZPOPMIN ranks 0\r\nSET behind 1"),
        subscribe(application(), "SSUBSCRIBE news", "XREAD BLOCK 0 STREAMS events $"),
        subscribe(application(), "SUBSCRIBE news", "WAIT 9 0"),
        subscribe(application(), "SUBSCRIBE news", "MULTI"),
        subscribe(cluster.client(follower), "READONLY, SUBSCRIBE news", "XREAD BLOCK 0 STREAMS events $"),
    ];
    let mut observer = cluster.client(follower);
    wait_until("they are blocked", || {
        let info = observer.submit(&["INFO", "clients"]).text();
        let count = info.lines().find_map(|line| line.strip_prefix("blocked_clients:")?.parse::<usize>().ok());
        (count >= Some(4)).then_some(())
    });
    cluster.signal(follower, Signal::STOP);
    let (mut client, value) = (cluster.standalone_client(leader), "x".repeat(1 << 20));
    (0..64).for_each(|_| assert_eq!(client.submit(&["SET", "key", &value]), Value::ok()));
    cluster.signal(follower, Signal::CONT);
    for (number, mut subscriber) in subscribers.into_iter().enumerate() {
        // The last three may get a reply first.
        let is_closed = subscriber.is_closed() || number >= 3 && subscriber.read().is_ok() && subscriber.is_closed();
        assert!(is_closed, "subscriber {number}");
    }
    client.submit(&["RPUSH", "jobs", "job"]);
    assert_eq!(pipeline(&mut application(), "LLEN jobs, EXISTS behind"), "1, 0");
}
