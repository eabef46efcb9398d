//! Tests of encrypted connections. Members also check each other's certificates.

use std::fs;

use crate::certificates::Authority;
use crate::client::{Client, Value, request};
use crate::cluster::{Cluster, wait_until};

#[test]
fn clients_and_members_speak_encrypted_and_strangers_are_refused() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = |folder: &str, name: &str| {
        let path = directory.path().join(folder).join(name);
        path.to_str().expect("a plain name").to_owned()
    };
    // Issues a certificate into `folder`. The returned options use it, and trust the authority in the folder "a".
    let options = |authority: &Authority, folder: &str| {
        fs::create_dir(directory.path().join(folder)).expect("a directory");
        authority.issue(&directory.path().join(folder), "127.0.0.1");
        let (cert, key, ca) = (path(folder, "cert"), path(folder, "key"), path("a", "ca"));
        ["--tls-cert", &cert, "--tls-key", &key, "--tls-ca", &ca].map(str::to_owned)
    };
    let authority = Authority::new();
    let trusted = options(&authority, "a");
    let trusted: Vec<&str> = trusted.iter().map(String::as_str).collect();
    let tls = authority.client_config();
    let mut cluster = Cluster::start_with(3, &trusted, Some(tls));
    assert_eq!(
        cluster.submit_with_retries(&["SET", "a", &"x".repeat(1_000_000)]),
        Value::ok()
    );
    assert_eq!(
        cluster.submit_with_retries(&["STRLEN", "a"]),
        Value::Integer(1_000_000)
    );
    // These replies do not fit into a socket's buffer, so the server must send them in several writes.
    let mut client = cluster.leader_client();
    client
        .send(&request(&["GET", "a"]).repeat(20))
        .expect("it is read");
    for _ in 0..20 {
        assert_eq!(client.read().expect("a reply").text().len(), 1_000_000);
    }

    let mut plain = Client::connect(cluster.address(0)).expect("it listens");
    assert!(plain.try_submit(&["PING"]).is_err());

    // A server with a certificate of another authority must not become a member.
    cluster.terminate(2);
    let foreign = options(&Authority::new(), "b");
    let foreign: Vec<&str> = foreign.iter().map(String::as_str).collect();
    cluster.set_options(&[]);
    cluster.spawn(2, &foreign);
    wait_until("both sides refuse", || {
        let is_refused = cluster.log(0).contains("invalid peer certificate");
        (is_refused && cluster.log(2).contains("received fatal alert")).then_some(())
    });
    assert!(
        !cluster
            .log(2)
            .lines()
            .skip_while(|line| !line.contains("ending"))
            .any(|line| line.contains("linked to"))
    );
    assert_eq!(cluster.submit_with_retries(&["SET", "a", "1"]), Value::ok());
}
