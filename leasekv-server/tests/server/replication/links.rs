//! Tests of the connections between members, when these are slow, change bits, stall or are reset.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};

use crate::addresses::free_addresses;
use crate::client::{Value, request};
use crate::cluster::{Cluster, STANDALONE, release, wait_until};
use crate::proxy::Proxy;
use crate::stalls::Stalls;

/// Three members, each of which the others reach through a proxy.
fn behind_proxies() -> (Cluster, Vec<Proxy>) {
    start_behind_proxies(Cluster::launch(0, &[STANDALONE], None))
}

/// The same with the options of `cluster`, which has no servers yet.
pub(super) fn start_behind_proxies(mut cluster: Cluster) -> (Cluster, Vec<Proxy>) {
    let addresses = free_addresses(3);
    let proxies: Vec<Proxy> = addresses.iter().copied().map(Proxy::start).collect();
    cluster.set_peers(&proxies.iter().map(|it| it.address).collect::<Vec<_>>());
    for address in addresses {
        let position = cluster.add(address);
        cluster.restart(position);
    }
    await_links(&proxies);
    write_to_all(&cluster, "first");
    (cluster, proxies)
}

pub(super) fn await_links(proxies: &[Proxy]) {
    wait_until("each member has two working connections", || {
        (proxies.iter().all(|it| it.working_count() == 2)).then_some(())
    });
}

/// Writes a value, and waits until all running members have it.
pub(super) fn write_to_all(cluster: &Cluster, value: &str) {
    wait_until("the write succeeds", || {
        let reply = cluster.leader_client().try_submit(&["SET", "last", value]);
        (reply.ok()? == Value::ok()).then_some(())
    });
    for position in cluster.running() {
        cluster.await_value(position, "last", value);
    }
}

fn count_in_logs(cluster: &Cluster, text: &str) -> usize {
    (0..3).map(|it| cluster.log(it).matches(text).count()).sum()
}

#[test]
fn links_are_opened_again_while_the_resolver_fails() {
    let (stalls, addresses, mut cluster) = (Stalls::build(), free_addresses(3), Cluster::launch(0, &[], None));
    let proxies: Vec<Proxy> = addresses.iter().copied().map(Proxy::start).collect();
    let names = Vec::from_iter(proxies.iter().map(|it| format!("kv.test:{}", it.address.port())));
    stalls.resolve_names();
    cluster.set_shell_prelude(&stalls.prelude());
    for (address, name) in addresses.into_iter().zip(&names) {
        let position = cluster.add(address);
        cluster.spawn(position, &["--insecure", "--advertise", name, "--members", &names.join(",")]);
    }
    (0..3).for_each(|position| cluster.await_log(position, "] ready: "));
    wait_until("all links are open", || (count_in_logs(&cluster, "linked to member") >= 6).then_some(()));

    stalls.fail_names();
    for value in ["first", "second"] {
        let before = count_in_logs(&cluster, "linked to member");
        proxies.iter().for_each(Proxy::reset);
        wait_until("six links are new", || (count_in_logs(&cluster, "linked to member") >= before + 6).then_some(()));
        write_to_all(&cluster, value);
    }
    assert!((1..=6).contains(&count_in_logs(&cluster, "using the last known IP addresses")));
}

#[test]
fn stalled_links_are_opened_again_also_between_idle_followers() {
    let (cluster, proxies) = behind_proxies();
    proxies.iter().for_each(|it| it.stall(false));
    await_links(&proxies);
    write_to_all(&cluster, "second");
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn a_silent_cut_closes_both_ends_of_all_links_and_heals() {
    let (cluster, proxies) = behind_proxies();
    proxies.iter().for_each(|it| it.stall(true));
    wait_until("both ends have given up", || {
        let ends = ["does not answer", "nothing was received"];
        (ends.iter().all(|it| count_in_logs(&cluster, it) >= 6)).then_some(())
    });
    proxies.iter().for_each(|it| it.stall(false));
    write_to_all(&cluster, "second");
}

#[test]
fn resets_cause_no_election() {
    let (cluster, proxies) = behind_proxies();
    let (leader, elections) = (cluster.leader(), count_in_logs(&cluster, "leading term"));
    for round in 0..6 {
        proxies[(leader + 1 + round % 2) % 3].reset();
        await_links(&proxies);
        write_to_all(&cluster, &round.to_string());
    }
    assert_eq!(count_in_logs(&cluster, "leading term"), elections);
}

#[test]
fn a_changed_bit_in_an_entry_or_a_forwarded_write_is_not_stored() {
    let (cluster, proxies) = behind_proxies();
    // Only the first two members have a standalone port.
    let (leader, follower) = (0, 1);
    cluster.run_member("transfer 1");
    for (from, to, value) in [(leader, follower, "amount=1"), (follower, leader, "price=1")] {
        proxies[to].damage(value);
        assert_eq!(cluster.standalone_client(from).submit(&["SET", "order", value]), Value::ok());
        cluster.await_log(to, "a frame has a wrong checksum");
        (0..3).for_each(|position| cluster.await_value(position, "order", value));
    }
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn a_transfer_replaces_a_leader_whose_links_are_too_narrow_for_its_writes() {
    let (cluster, proxies) = behind_proxies();
    let (leader, mut client) = (cluster.leader(), cluster.leader_client());
    let (follower, before) = (&proxies[(leader + 1) % 3], proxies[(leader + 1) % 3].passed());
    proxies.iter().for_each(|proxy| proxy.throttle(150_000));
    client.send(&request(&["SET", "long", &"x".repeat(15_000_000)])).expect("it is read");
    wait_until("the leader has a backlog", || (follower.passed() > before + 300_000).then_some(()));
    cluster.run_member("transfer");
    cluster.await_log(leader, "stepping down without a hand-over");
    write_to_all(&cluster, "second");
    assert_ne!(cluster.leader(), leader);
}

/// The long value alone takes more time than the timeouts for elections and for links.
#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn a_slow_link_carries_each_byte_once_and_stays_open() {
    let (cluster, proxies) = behind_proxies();
    let follower = &proxies[(cluster.leader() + 1) % 3];
    let events = || ["leading term", "no link to"].map(|it| count_in_logs(&cluster, it));
    let (events_before, bytes_before) = (events(), follower.passed());
    proxies.iter().for_each(|it| it.throttle(500_000));
    let pipeline =
        [request(&["SET", "long", &"x".repeat(1_600_000)]), request(&["SET", "short", &"x".repeat(10_000)]).repeat(40)];
    let (pipeline, mut client) = (pipeline.concat(), cluster.leader_client());
    client.send(&pipeline).expect("it is read");
    for _ in 0..41 {
        assert_eq!(client.read().expect("a reply"), Value::ok());
    }
    write_to_all(&cluster, "second");
    assert_eq!(events(), events_before);
    let sent = follower.passed() - bytes_before;
    assert!(sent < pipeline.len() * 11 / 10, "{sent}");
}

#[test]
fn a_follower_that_has_missed_entries_gets_them_once() {
    let (mut cluster, proxies) = behind_proxies();
    let late = (cluster.leader() + 1) % 3;
    cluster.kill(late);
    let (mut client, value) = (cluster.leader_client(), "x".repeat(100_000));
    for _ in 0..20 {
        assert_eq!(client.submit(&["SET", "a", &value]), Value::ok());
    }
    proxies[late].throttle(1_250_000);
    let before = proxies[late].passed();
    cluster.restart(late);
    write_to_all(&cluster, "second");
    let sent = proxies[late].passed() - before;
    assert!(sent < 22 * value.len(), "{sent}");
}

#[test]
fn a_late_handshake_leaves_the_working_connection_open() {
    let mut cluster = Cluster::launch(0, &[], None);
    let addresses = free_addresses(2);
    cluster.set_peers(&addresses);
    for address in &addresses {
        cluster.add(*address);
    }
    let listener = TcpListener::bind(addresses[1]).expect("it is free");
    cluster.restart(0);
    let mut handshake = vec![0; 4_096];
    let (mut held, _) = listener.accept().expect("member 1 connects");
    let length = held.read(&mut handshake).expect("a handshake");
    drop(held);
    release(listener);
    cluster.restart(1);
    write_to_all(&cluster, "first");

    let losses = cluster.log(0).matches("no link to").count();
    let mut late = TcpStream::connect(addresses[1]).expect("it listens");
    late.write_all(&handshake[..length]).expect("it is read");
    late.read_exact(&mut [0]).expect("a response");
    drop(late);
    write_to_all(&cluster, "second");
    assert_eq!(cluster.log(0).matches("no link to").count(), losses);
}
