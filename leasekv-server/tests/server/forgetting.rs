//! Tests of members that restart with an empty directory, or with an older copy of their directory.

use std::fs;
use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::Command;

use crate::addresses::free_addresses;
use crate::client::Value;
use crate::cluster::{Cluster, wait_until};

/// A cluster of three members, and an HTTP address for each member's readiness check.
struct Three {
    cluster: Cluster,
    http: Vec<SocketAddr>,
}

impl Three {
    /// Starts a cluster, sets a key, and waits until all members have it.
    fn start() -> Three {
        let three = Three {
            cluster: Cluster::start(3, &[]),
            http: free_addresses(3),
        };
        assert_eq!(three.cluster.insist(&["SET", "a", "1"]), Value::ok());
        for place in 0..3 {
            three.await_key(place, "a");
        }
        three
    }

    fn await_key(&self, place: usize, key: &str) {
        wait_until("a member has a key", || {
            let mut client = self.cluster.client(place);
            client.ask(&["READONLY"]);
            matches!(client.ask(&["GET", key]), Value::Bulk(_)).then_some(())
        });
    }

    /// Restarts a stopped member with its HTTP endpoint enabled.
    fn restart(&mut self, place: usize) {
        let http = self.http[place].to_string();
        self.cluster.restart_with(place, &["--http", &http]);
    }

    fn empty(&self, place: usize) {
        let data = self.cluster.data(place);
        // Retry, because a running member may create a file while the directory is being removed.
        while let Err(error) = fs::remove_dir_all(&data) {
            assert_eq!(error.kind(), ErrorKind::DirectoryNotEmpty);
        }
    }

    /// The response of a member to `/ready`.
    fn ready(&self, place: usize) -> String {
        let mut stream = TcpStream::connect(self.http[place]).expect("it listens");
        let request = b"GET /ready HTTP/1.1\r\n\r\n";
        stream.write_all(request).expect("it is read");
        let mut response = String::new();
        stream.read_to_string(&mut response).expect("it is a text");
        response
    }

    /// Waits until a member's `/ready` endpoint fails with `reason`. Asserts that the member has logged `reason` too.
    fn await_refusal(&self, place: usize, reason: &str) {
        wait_until("a member says why it is not ready", || {
            let response = self.ready(place);
            (response.contains(" 503 ") && response.contains(reason)).then_some(())
        });
        let log = self.cluster.log(place);
        assert!(log.contains("not ready: "), "{log}");
        assert!(log.contains(reason), "{log}");
    }

    /// Asserts that a member answers even `READONLY` reads with a `LOADING` error.
    fn assert_useless(&self, place: usize) {
        let mut client = self.cluster.client(place);
        client.ask(&["READONLY"]);
        let answer = client.ask(&["GET", "a"]).text();
        assert!(answer.starts_with("LOADING"), "{answer}");
    }
}

/// Copies a directory, as an administrator or a volume snapshot may do.
fn copy(from: &Path, to: &Path) {
    let copied = Command::new("cp").arg("-r").args([from, to]).status();
    assert!(copied.expect("it runs").success());
}

/// Two of three members restart with empty directories, as in a rolling update without persistent volumes. They must
/// not bootstrap a new cluster, because the third member still has data.
#[test]
fn two_emptied_members_found_no_cluster_beside_one_with_data() {
    for _ in 0..3 {
        let mut three = Three::start();
        let survivor = three.cluster.leader();
        let emptied: Vec<usize> = (0..3).filter(|place| *place != survivor).collect();
        for &place in &emptied {
            three.cluster.terminate(place);
            three.empty(place);
            three.restart(place);
            three.await_refusal(place, "this directory is empty");
        }
        // The two wiped members must stay out of service, even if the only member with data goes down for a while.
        three.cluster.terminate(survivor);
        std::thread::sleep(std::time::Duration::from_secs(1));
        three.restart(survivor);
        for &place in &emptied {
            three.await_refusal(place, "this directory is empty");
            three.assert_useless(place);
        }
        three.await_refusal(
            survivor,
            "is refused, because it has lost its latest directory",
        );
        // The keys can still be recovered by dumping the one member that was not wiped.
        three.cluster.terminate(survivor);
        let dump = String::from_utf8(three.cluster.dump(survivor)).expect("a text");
        assert!(dump.contains("\r\na\r\n"), "{dump}");
    }
}

#[test]
fn an_emptied_member_is_not_ready_and_the_others_go_on() {
    let mut three = Three::start();
    for place in [0, 1] {
        three.cluster.kill(place);
        three.restart(place);
    }
    three.cluster.kill(2);
    three.empty(2);
    three.restart(2);
    three.await_refusal(2, "this directory is empty, but member 000");
    three.assert_useless(2);
    assert_eq!(three.cluster.insist(&["SET", "b", "2"]), Value::ok());
    for place in [0, 1] {
        wait_until("the others are ready", || {
            three.ready(place).contains(" 200 ").then_some(())
        });
    }
}

/// A member must exit when its files are deleted. On Linux its writes would still succeed, but would not survive a
/// restart.
#[test]
fn a_member_ends_when_its_directory_is_emptied_while_it_runs() {
    let mut three = Three::start();
    let leader = three.cluster.leader();
    three.empty(leader);
    let status = three.cluster.ended(leader);
    assert_eq!(status.code(), Some(1));
    let log = three.cluster.log(leader);
    assert!(log.contains("nothing more is written"), "{log}");
    assert_eq!(three.cluster.insist(&["SET", "b", "2"]), Value::ok());
}

#[test]
fn an_older_copy_of_a_directory_is_refused_and_the_latest_one_welcome() {
    for is_running in [false, true, false, true] {
        let mut three = Three::start();
        let leader = three.cluster.leader();
        let place = (leader + 1) % 3;
        let data = three.cluster.data(place);
        let (old, latest) = (data.with_extension("old"), data.with_extension("latest"));
        if !is_running {
            three.cluster.terminate(place);
        }
        copy(&data, &old);
        if !is_running {
            three.cluster.restart(place);
        }
        assert_eq!(three.cluster.insist(&["SET", "b", "2"]), Value::ok());
        three.await_key(place, "b");
        three.cluster.terminate(place);
        fs::rename(&data, &latest).expect("one file system");
        copy(&old, &data);
        three.restart(place);
        three.await_refusal(place, "this directory is an older copy");
        three.assert_useless(place);
        // Kill the leader. The two remaining members must not form a majority, because one of them has an outdated
        // directory.
        three.cluster.kill(leader);
        std::thread::sleep(std::time::Duration::from_secs(2));
        three.await_refusal(place, "this directory is an older copy");
        three.cluster.terminate(place);
        three.empty(place);
        fs::rename(&latest, &data).expect("one file system");
        three.restart(place);
        assert_eq!(three.cluster.insist(&["GET", "b"]), Value::bulk("2"));
        wait_until("it is ready", || {
            three.ready(place).contains(" 200 ").then_some(())
        });
    }
}

#[test]
fn two_new_members_found_a_cluster_and_the_third_joins_later() {
    let mut three = Three {
        cluster: Cluster::start(3, &[]),
        http: free_addresses(3),
    };
    for place in 0..3 {
        three.cluster.kill(place);
        three.empty(place);
    }
    three.restart(0);
    three.restart(1);
    assert_eq!(three.cluster.insist(&["SET", "a", "1"]), Value::ok());
    three.restart(2);
    wait_until("it is ready", || {
        three.ready(2).contains(" 200 ").then_some(())
    });
    three.await_key(2, "a");
}
