//! Tests that a peer of release 0.6.0 or earlier is refused. The test plays that peer.

use std::collections::BTreeMap;
use std::fs;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use crate::addresses::free_addresses;
use crate::cluster::{Cluster, wait_until};

const TOO_OLD: &str = "member 0001 runs release 0.6.0 or earlier, which is too old";

/// What 0.11.0 sends. The opening is from member 1, which has data, to member ABC.
fn recorded(name: &str) -> Vec<u8> {
    let mut lines = include_str!("../releases/0.11.0/frames.txt").lines();
    let hex = lines.find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')).expect("a line");
    (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).expect("a byte")).collect()
}

/// What 0.6.0 sends instead. The frame begins at `start`.
fn without_checksum(mut bytes: Vec<u8>, start: usize) -> Vec<u8> {
    let offer = memchr::memmem::rfind(&bytes, b"\0crc32c").expect("an offer");
    let removed = bytes.drain(offer - 4..offer + 7).len();
    bytes[start] -= u8::try_from(removed).expect("it is short");
    bytes
}

fn files(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let paths = fs::read_dir(directory).expect("a directory").flatten().map(|entry| entry.path());
    paths.filter_map(|path| Some((path.clone(), fs::read(path).ok()?))).collect()
}

#[test]
fn a_peer_without_checksums_is_refused_in_both_directions_and_changes_nothing() {
    let addresses = free_addresses(2);
    let listener = TcpListener::bind(addresses[1]).expect("a free port");
    listener.set_nonblocking(true).expect("a socket");
    let (id, peers) = (format!("{:x}", u128::MAX - 5), format!("1={}", addresses[1]));
    let mut cluster = Cluster::launch(0, &["--id", "abc", "--cluster", &id, "--peers", &peers], None);
    cluster.add(addresses[0]);
    cluster.restart(0);
    // A server answers before the writes of its start are done.
    let before = wait_until("the files no longer change", || {
        let seen = files(&cluster.data_dir(0));
        std::thread::sleep(Duration::from_secs(3));
        (files(&cluster.data_dir(0)) == seen).then_some(seen)
    });

    let mut connection = TcpStream::connect(addresses[0]).expect("it listens");
    connection.write_all(&without_checksum(recorded("opening"), 12)).expect("it is open");
    let mut response = Vec::new();
    connection.read_to_end(&mut response).expect("it is closed");
    let reason = String::from_utf8_lossy(&response[4..]);
    assert!(reason.starts_with(TOO_OLD) && reason.contains("Upgrade all members to 0.11.0 first"), "{reason}");
    cluster.await_log(0, &reason);

    let (mut links, began) = (Vec::new(), Instant::now());
    wait_until("it gives up its link", || {
        if let Ok((mut link, _)) = listener.accept() {
            // The attempt may have timed out already.
            let _ = link.write_all(&without_checksum(recorded("acceptance"), 0));
            links.push(link);
        }
        cluster.log(0).contains(&format!("no link to member 0001 at {}: {TOO_OLD}", addresses[1])).then_some(())
    });
    // A peer that refuses is asked again after 10 s. An unreachable one would be asked at once.
    while listener.accept().is_ok() {}
    std::thread::sleep(Duration::from_secs(2));
    assert!(listener.accept().is_err() || began.elapsed() >= Duration::from_secs(10));
    let log = cluster.log(0);
    assert!(["has connected", "linked to", "member 0001 has data"].iter().all(|text| !log.contains(text)));
    assert!(files(&cluster.data_dir(0)) == before);

    // Once the peer is upgraded, the same handshake is accepted, and is stored.
    let mut connection = TcpStream::connect(addresses[0]).expect("it listens");
    connection.write_all(&recorded("opening")).expect("it is open");
    cluster.await_log(0, "member 0001 has connected");
    wait_until("it remembers the peer", || (files(&cluster.data_dir(0)) != before).then_some(()));
}
