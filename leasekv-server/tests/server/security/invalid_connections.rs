//! Tests with invalid connections: random bytes, wrong passwords, and members of other clusters.

use crate::client::{Client, Value, assert_matches};
use crate::cluster::{Cluster, wait_until};

#[test]
fn garbage_ends_its_own_connection_only() {
    let cluster = Cluster::start(1, &[]);
    let mut seed = 1_u64;
    let mut client = cluster.leader_client();
    for _ in 0..200 {
        let garbage: Vec<u8> = (0..2_000)
            .map(|_| {
                seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
                (seed >> 56) as u8
            })
            .collect();
        let first = [b"*".as_slice(), b"", b"\0leasekv\x01\0\0\0", b"*1\r\n$"][seed as usize % 4];
        let mut other = cluster.client(0);
        // The server may close the connection before everything is sent.
        let _ = other.send(&[first, &garbage].concat());
    }
    assert_eq!(client.submit(&["SET", "a", "1"]), Value::ok());
}

#[test]
fn without_the_password_nothing_is_told_or_done() {
    let directory = tempfile::tempdir().expect("a directory");
    let file = directory.path().join("password");
    std::fs::write(&file, "secret\n").expect("a file");
    let file = file.to_str().expect("a plain name");
    let cluster = Cluster::start(1, &["--password-file", file]);
    let mut client = cluster.client(0);
    let error = |text: &str| Value::Error(text.to_owned());
    let refused = error("NOAUTH Authentication required.");
    for request in [&["GET", "a"][..], &["INFO"], &["PING"], &["CLUSTER", "SLOTS"]] {
        assert_eq!(client.submit(request), refused, "{request:?}");
    }
    let wrong = error("WRONGPASS invalid username-password pair or user is disabled.");
    assert_eq!(client.submit(&["AUTH", "secre"]), wrong);
    assert_eq!(client.submit(&["HELLO", "3", "AUTH", "other", "secret"]), wrong);
    assert_eq!(client.submit(&["GET", "a"]), refused);
    assert_eq!(client.submit(&["AUTH", "secret"]), Value::ok());
    assert_eq!(client.submit(&["PING"]), Value::Simple("PONG".to_owned()));
    let mut other = cluster.client(0);
    assert_matches!(other.submit(&["HELLO", "2", "AUTH", "default", "secret"]), Value::List(_));
}

/// A member tries to rejoin its two peers: first with a wrong password, then with another cluster's ID. Each time it
/// must be refused, and both sides must log why.
#[test]
fn a_member_with_a_wrong_password_or_of_another_cluster_is_refused() {
    let directory = tempfile::tempdir().expect("a directory");
    let file = |name: &str| {
        let path = directory.path().join(name);
        std::fs::write(&path, name).expect("a file");
        path.to_str().expect("a plain name").to_owned()
    };
    let mut cluster = Cluster::start(3, &["--password-file", &file("right")]).with_peers();
    cluster.terminate(2);
    cluster.set_options(&[]);
    cluster.restart_with(2, &["--password-file", &file("wrong")]);
    let both_say = |cluster: &Cluster, what: &str| {
        wait_until(what, || {
            let refuser_logged =
                cluster.log(0).lines().any(|it| it.contains("refusing a member from 127.0.0.1") && it.contains(what));
            let refused_logged = cluster.log(2).lines().any(|it| it.contains("refused: ") && it.contains(what));
            (refuser_logged && refused_logged).then_some(())
        });
    };
    both_say(&cluster, "its password is wrong");
    cluster.terminate(2);
    std::fs::remove_dir_all(cluster.data_dir(2)).expect("it was there");
    cluster.restart_with(2, &["--password-file", &file("right"), "--cluster", "abc"]);
    both_say(&cluster, "it has cluster ID 00000000000000000000000000000abc");
}

#[test]
fn half_a_greeting_holds_nobody_up() {
    let cluster = Cluster::start(1, &[]);
    let mut half: Vec<Client> = (0..10).map(|_| cluster.client(0)).collect();
    for client in &mut half {
        client.send(b"\0lease").expect("it is read");
    }
    assert_eq!(cluster.leader_client().submit(&["SET", "a", "1"]), Value::ok());
}
