//! Tests of members that restart with an empty directory, or with an older copy of their directory.

use std::fs;
use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;

use crate::addresses::free_addresses;
use crate::child;
use crate::client::Value;
use crate::cluster::{Cluster, wait_until};

/// A cluster of three members, and an HTTP address for each member's readiness check.
struct ProbedCluster {
    cluster: Cluster,
    http: Vec<SocketAddr>,
}

impl ProbedCluster {
    /// Starts a cluster, sets a key, and waits until all members have it.
    fn start() -> ProbedCluster {
        let three = ProbedCluster { cluster: Cluster::start(3, &[]).with_peers(), http: free_addresses(3) };
        assert_eq!(three.cluster.submit_with_retries(&["SET", "a", "1"]), Value::ok());
        for position in 0..3 {
            three.await_key(position, "a");
        }
        three
    }

    fn await_key(&self, position: usize, key: &str) {
        wait_until("a member has a key", || {
            let mut client = self.cluster.client(position);
            client.submit(&["READONLY"]);
            matches!(client.submit(&["GET", key]), Value::Bulk(_)).then_some(())
        });
    }

    /// Restarts a stopped member with its HTTP endpoint enabled.
    fn restart(&mut self, position: usize) {
        let http = self.http[position].to_string();
        self.cluster.restart_with(position, &["--http", &http]);
    }

    fn wipe(&self, position: usize) {
        let data = self.cluster.data_dir(position);
        // Retry, because a running member may create a file while the directory is being removed.
        while let Err(error) = fs::remove_dir_all(&data) {
            assert_eq!(error.kind(), ErrorKind::DirectoryNotEmpty);
        }
    }

    /// The response of a member to `/ready`.
    fn get_ready(&self, position: usize) -> String {
        let mut stream = TcpStream::connect(self.http[position]).expect("it listens");
        let request = b"GET /ready HTTP/1.1\r\n\r\n";
        stream.write_all(request).expect("it is read");
        let mut response = String::new();
        stream.read_to_string(&mut response).expect("it is a text");
        response
    }

    /// Waits until a member's `/ready` endpoint fails with `reason`. Asserts that the member has logged `reason` too.
    fn await_not_ready(&self, position: usize, reason: &str) {
        wait_until("a member says why it is not ready", || {
            let response = self.get_ready(position);
            (response.contains(" 503 ") && response.contains(reason)).then_some(())
        });
        self.cluster.await_log(position, "not ready: ");
        self.cluster.await_log(position, reason);
    }

    /// Asserts that a member answers even `READONLY` reads with a `LOADING` error.
    fn assert_loading(&self, position: usize) {
        let mut client = self.cluster.client(position);
        client.submit(&["READONLY"]);
        let answer = client.submit(&["GET", "a"]).text();
        assert!(answer.starts_with("LOADING"), "{answer}");
    }
}

/// Copies a directory, as an administrator or a volume snapshot may do.
fn copy(from: &Path, to: &Path) {
    let copied = child::command("cp").arg("-r").args([from, to]).status();
    assert!(copied.expect("it runs").success());
}

/// Two of three members restart with empty directories, as in a rolling update without persistent volumes. They must
/// not bootstrap a new cluster, because the third member still has data.
#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn two_emptied_members_found_no_cluster_beside_one_with_data() {
    for _ in 0..3 {
        let mut three = ProbedCluster::start();
        let survivor = three.cluster.leader();
        let emptied: Vec<usize> = (0..3).filter(|position| *position != survivor).collect();
        for &position in &emptied {
            three.cluster.terminate(position);
            three.wipe(position);
            three.restart(position);
            three.await_not_ready(position, "this directory is empty");
        }
        // The two wiped members must stay out of service, even if the only member with data goes down for a while.
        three.cluster.terminate(survivor);
        std::thread::sleep(std::time::Duration::from_secs(1));
        three.restart(survivor);
        for &position in &emptied {
            three.await_not_ready(position, "this directory is empty");
            three.assert_loading(position);
        }
        three.await_not_ready(survivor, "is refused, because it has lost its latest directory");
        // The keys can still be recovered by dumping the one member that was not wiped.
        three.cluster.terminate(survivor);
        let dump = String::from_utf8(three.cluster.dump(survivor)).expect("a text");
        assert!(dump.contains("\r\na\r\n"), "{dump}");
    }
}

#[test]
fn an_emptied_member_is_not_ready_and_the_others_go_on() {
    let mut three = ProbedCluster::start();
    for position in [0, 1] {
        three.cluster.kill(position);
        three.restart(position);
    }
    three.cluster.kill(2);
    three.wipe(2);
    three.restart(2);
    three.await_not_ready(2, "this directory is empty, but member 000");
    three.assert_loading(2);
    assert_eq!(three.cluster.submit_with_retries(&["SET", "b", "2"]), Value::ok());
    for position in [0, 1] {
        wait_until("the others are ready", || three.get_ready(position).contains(" 200 ").then_some(()));
    }
}

/// A member must exit when its files are deleted. On Linux its writes would still succeed, but would not survive a
/// restart.
#[test]
fn a_member_ends_when_its_directory_is_emptied_while_it_runs() {
    let mut three = ProbedCluster::start();
    let leader = three.cluster.leader();
    three.wipe(leader);
    let status = three.cluster.await_exit(leader);
    assert_eq!(status.code(), Some(1));
    three.cluster.await_log(leader, "writing has stopped");
    assert_eq!(three.cluster.submit_with_retries(&["SET", "b", "2"]), Value::ok());
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn an_older_copy_of_a_directory_is_refused_and_the_latest_one_welcome() {
    for is_running in [false, true, false, true] {
        let mut three = ProbedCluster::start();
        let leader = three.cluster.leader();
        let position = (leader + 1) % 3;
        let data = three.cluster.data_dir(position);
        let (old, latest) = (data.with_extension("old"), data.with_extension("latest"));
        if !is_running {
            three.cluster.terminate(position);
        }
        copy(&data, &old);
        if !is_running {
            three.cluster.restart(position);
        }
        // A follower can apply a write before it has synced it. The copy is outdated only once the others know of that.
        wait_until("both followers acknowledge a write", || {
            let mut client = three.cluster.client(three.cluster.leader());
            let replies = [client.submit(&["SET", "b", "2"]), client.submit(&["WAIT", "2", "1000"])];
            (replies == [Value::ok(), Value::Integer(2)]).then_some(())
        });
        three.cluster.terminate(position);
        fs::rename(&data, &latest).expect("one file system");
        copy(&old, &data);
        three.restart(position);
        three.await_not_ready(position, "this directory is an older copy");
        three.assert_loading(position);
        // Kill the leader. The two remaining members must not form a majority, because one of them has an outdated
        // directory.
        three.cluster.kill(leader);
        std::thread::sleep(std::time::Duration::from_secs(2));
        three.await_not_ready(position, "this directory is an older copy");
        three.cluster.terminate(position);
        three.wipe(position);
        fs::rename(&latest, &data).expect("one file system");
        three.restart(position);
        assert_eq!(three.cluster.submit_with_retries(&["GET", "b"]), Value::bulk("2"));
        wait_until("it is ready", || three.get_ready(position).contains(" 200 ").then_some(()));
    }
}

#[test]
fn two_new_members_wait_for_the_third() {
    let mut three = ProbedCluster { cluster: Cluster::start(3, &[]).with_peers(), http: free_addresses(3) };
    for position in 0..3 {
        three.cluster.kill(position);
        three.wipe(position);
    }
    three.restart(0);
    three.restart(1);
    wait_until("it waits", || three.get_ready(0).contains("member 0003 has not reported yet").then_some(()));
    three.restart(2);
    assert_eq!(three.cluster.submit_with_retries(&["SET", "a", "1"]), Value::ok());
    wait_until("it is ready", || three.get_ready(2).contains(" 200 ").then_some(()));
    three.await_key(2, "a");
}

#[test]
fn a_recent_copy_does_not_displace_a_member_that_runs() {
    let mut three = ProbedCluster::start();
    let (cluster, address) = (&mut three.cluster, free_addresses(1)[0]);
    let (leader, twin) = (cluster.leader(), cluster.add(address));
    let follower = (leader + 1) % 3;
    // Once the follower has saved its last stamp, the copy lacks nothing.
    std::thread::sleep(std::time::Duration::from_millis(500));
    copy(&cluster.data_dir(follower), &cluster.data_dir(twin));
    cluster.restart(twin);
    wait_until("the leader refuses the copy", || cluster.log(leader).contains("refusing a member").then_some(()));
    cluster.kill(twin);

    cluster.kill(follower);
    cluster.restart(follower);
    assert_eq!(cluster.submit_with_retries(&["SET", "b", "1"]), Value::ok());
    three.await_key(follower, "b");
}
