//! Tests in which a member restarts at a new address, or with options that contradict the membership on its disk.

use crate::addresses::free_addresses;
use crate::cluster::{Cluster, wait_until};

/// Runs a server until its start is recorded on disk. It tries to reach its peers only after that.
fn start_and_stop_alone(cluster: &mut Cluster, position: usize) {
    cluster.restart(position);
    cluster.await_log(position, "no link to member");
    cluster.terminate(position);
}

fn restart_all(cluster: &mut Cluster) {
    let positions: Vec<usize> = cluster.running().collect();
    positions.iter().for_each(|position| cluster.kill(*position));
    positions.iter().for_each(|position| cluster.restart(*position));
    cluster.assert_works();
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn the_stored_members_count_if_peers_is_stale_or_missing() {
    let mut cluster = Cluster::with_data(3, &[]);
    cluster.join();
    cluster.run_member("replace 2 4");
    cluster.assert_leaves(1);
    restart_all(&mut cluster);
    cluster.set_peers(&[]);
    restart_all(&mut cluster);
}

#[test]
fn a_directory_of_the_old_format_needs_peers_only_until_it_is_migrated() {
    let mut cluster = Cluster::from_archive("0.1.0-early/directories.tar.xz", &["1", "2", "3"], &[]).with_peers();
    cluster.submit_with_retries(&["SET", "first", "kept"]);
    for position in 0..3 {
        cluster.await_latest_format(position);
    }
    cluster.assert_works();
    cluster.set_peers(&[]);
    for position in 0..3 {
        cluster.terminate(position);
        cluster.restart(position);
    }
    cluster.assert_works();
}

#[test]
fn a_member_moves_by_a_restart_with_another_address() {
    let mut cluster = Cluster::with_data(3, &[]);
    cluster.set_peers(&[]);
    let moved = cluster.leader();
    cluster.terminate(moved);
    let address = cluster.relocate(moved);
    cluster.restart(moved);
    cluster.assert_works();

    cluster.terminate(moved);
    // `127.1` is short for 127.0.0.1. Unlike `localhost`, it never resolves to an IPv6 address.
    let name = format!("127.1:{}", address.port());
    cluster.restart_with(moved, &["--advertise", &name]);
    wait_until("the name is listed", || cluster.run_member("list").contains(&name).then_some(()));
}

#[test]
fn a_member_keeps_its_address_while_the_advertised_one_does_not_work() {
    let mut cluster = Cluster::with_data(3, &[]);
    cluster.set_peers(&[]);
    let follower = (cluster.leader() + 1) % 3;
    cluster.terminate(follower);
    cluster.restart_with(follower, &["--advertise", &free_addresses(1)[0].to_string()]);
    // The first check has the member apply a write. The second sees whatever the leader has stored by then.
    cluster.assert_works();
    cluster.assert_works();
}

/// The old format stores no members, like the log of a member that has stopped right after its cluster was founded.
#[test]
fn a_member_moves_before_its_log_lists_the_members() {
    let mut cluster = Cluster::unpacked("0.1.0-early/directories.tar.xz", &["1", "2", "3"], &[]);
    start_and_stop_alone(&mut cluster, 2);
    cluster.restart(0);
    cluster.restart(1);
    cluster.submit_with_retries(&["SET", "first", "kept"]);
    cluster.relocate(2);
    cluster.set_peers(&[0, 1, 2].map(|position| cluster.address(position)));
    cluster.restart(2);
    cluster.await_latest_format(2);
    cluster.assert_works();
}

#[test]
fn a_founder_moves_before_the_first_election() {
    let (mut cluster, addresses) = (Cluster::launch(0, &[], None), free_addresses(3));
    cluster.set_peers(&addresses);
    addresses.into_iter().for_each(|address| _ = cluster.add(address));
    start_and_stop_alone(&mut cluster, 2);
    cluster.restart(0);
    cluster.restart(1);
    cluster.relocate(2);
    cluster.set_peers(&[0, 1, 2].map(|position| cluster.address(position)));
    cluster.restart(2);
    cluster.submit_with_retries(&["SET", "first", "kept"]);
    cluster.assert_works();
}

#[test]
fn a_server_with_the_clusters_id_but_an_unknown_member_id_is_refused_at_each_start() {
    let mut cluster = Cluster::with_data(3, &["--cluster", "abc"]);
    let unknown = cluster.add(free_addresses(1)[0]);
    cluster.set_peers(&[0, 1, 2, unknown].map(|position| cluster.address(position)));
    let refusals = |cluster: &Cluster| cluster.log(unknown).matches("there is no other member 0004").count();
    for start in 1..=2 {
        cluster.restart(unknown);
        wait_until("all members refuse it", || (refusals(&cluster) >= 3 * start).then_some(()));
        cluster.terminate(unknown);
    }
    cluster.assert_works();
}

#[test]
fn all_members_move_at_once_with_new_peers() {
    let mut cluster = Cluster::with_data(3, &[]);
    (0..3).for_each(|position| cluster.kill(position));
    let addresses = [0, 1, 2].map(|position| cluster.relocate(position));
    cluster.set_peers(&addresses);
    (0..3).for_each(|position| cluster.restart(position));
    cluster.assert_works();
    cluster.set_peers(&[]);
    restart_all(&mut cluster);
}
