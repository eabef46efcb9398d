//! Tests of when a leader creates an entry. The tests deliver no messages, so none of these entries commits.

use std::time::Duration;

use super::serving::mark_requests;
use super::{Agenda, Sources, Space, Step};
use crate::member::Member;
use crate::member::clients::{Load, Proposal, Submitted};
use crate::member::log::Upgrade;
use crate::member::tests::machines::{Machines, upgraded_cluster};
use crate::redis::marks::Mark;
use crate::redis::{DiskRoom, Error, Protocol, Reply, RequestLimits, find_write, look_up, unpack};

const USUAL: Agenda = Agenda {
    upgrade: Upgrade::None,
    must_inform_successor: false,
    must_renew: false,
    may_read: true,
    may_run_trial: true,
    may_run_pops: false,
    next_entry_at: None,
    redo_at: None,
};
const SCRIPT: &str = "eval redis.call('incr','n') 0";
const TRIAL_TIME: Duration = Duration::from_millis(10);

fn words(line: &str) -> Vec<&[u8]> {
    line.split(' ').map(str::as_bytes).collect()
}

fn leader(machines: &mut Machines) -> &mut Member {
    let position = machines.leader();
    machines.member_mut(position)
}

/// Submits a write, and returns whether it gets an entry at once.
fn propose(machines: &mut Machines, agenda: Agenda, line: &str) -> bool {
    let position = machines.leader();
    machines.send(position, Protocol::Resp2, line);
    let Member { core, clients, requests, forwarding, proposer, space, .. } = leader(machines);
    let (inbox, end) = (&mut forwarding.inbox, core.now() + TRIAL_TIME);
    proposer.next_step(agenda, core, requests, inbox, space) == Step::Append
        && proposer.append(agenda, core, Sources { clients, requests, inbox }, space, &|| end)
}

/// A write that takes this many bytes in the log.
fn write_of(bytes: usize) -> String {
    format!("set k {}", "v".repeat(bytes - if bytes < 128 { 8 } else { 10 }))
}

#[test]
fn two_entries_are_in_flight_or_eight_full_ones_or_32_small_ones_that_are_due() {
    // A full entry has 100 bytes here. Beyond eight entries, another one is allowed only while those in flight have
    // less than (8 - 1) * 100 = 700 bytes. Entries of 50 bytes reach that with 14. With 49 bytes, 14 entries have only
    // 686 bytes, so a 15th follows.
    for (bytes, due_in_us, in_flight) in
        [(99, None, 2), (10, Some(1), 2), (100, None, 8), (10, Some(0), 32), (50, Some(0), 14), (49, Some(0), 15)]
    {
        let mut machines = upgraded_cluster(3);
        let core = &mut leader(&mut machines).core;
        core.options.entry_bytes = 100;
        let agenda = Agenda { next_entry_at: due_in_us.map(|us| core.now() + Duration::from_micros(us)), ..USUAL };
        let count = (0..99).take_while(|_| propose(&mut machines, agenda, &write_of(bytes))).count();
        assert_eq!(count, in_flight, "{bytes} bytes, due in {due_in_us:?} µs");
    }
}

#[test]
fn a_trial_runs_on_top_of_up_to_64_kib_in_flight() {
    for (in_flight, redo_in_us, is_tried) in [
        ("incr n", Some(0), true),
        ("incr n", Some(1), false),
        ("incr n", None, false),
        ("#3 once token incr n", Some(0), true),
        (&write_of(65_536), Some(0), true),
        (&write_of(65_537), Some(0), false),
    ] {
        let mut machines = upgraded_cluster(3);
        assert!(propose(&mut machines, USUAL, in_flight));
        let redo_at = redo_in_us.map(|us| leader(&mut machines).core.now() + Duration::from_micros(us));
        assert_eq!(
            propose(&mut machines, Agenda { redo_at, ..USUAL }, SCRIPT),
            is_tried,
            "{in_flight:.20}, {redo_in_us:?}"
        );
        assert_eq!(leader(&mut machines).requests.gathered().is_empty(), is_tried);
    }
}

#[test]
fn no_trial_begins_while_long_replies_wait() {
    assert!(!propose(&mut upgraded_cluster(3), Agenda { may_run_trial: false, ..USUAL }, SCRIPT));
}

#[test]
fn after_a_trial_the_next_one_waits_twice_as_long_and_the_leader_wakes_up_for_it() {
    let mut machines = upgraded_cluster(3);
    let start = leader(&mut machines).core.now();
    assert!(propose(&mut machines, USUAL, SCRIPT));
    let next_redo_at = leader(&mut machines).proposer.next_redo_at;
    assert_eq!(next_redo_at, start + 3 * TRIAL_TIME);
    let resting = Agenda { redo_at: Some(next_redo_at), ..USUAL };
    assert!(!propose(&mut machines, resting, SCRIPT));
    let Member { core, requests, forwarding, .. } = leader(&mut machines);
    for (next_entry_ms, wakeup_ms) in [(10, 30), (11, 11), (31, 30)] {
        let agenda = Agenda { next_entry_at: Some(start + Duration::from_millis(next_entry_ms)), ..resting };
        let wakeup = agenda.next_entry_wakeup(core, requests, &forwarding.inbox);
        assert_eq!(wakeup, Some(start + Duration::from_millis(wakeup_ms)));
    }
}

#[test]
fn requests_are_marked_only_if_several_of_them_write() {
    for (lines, count) in [
        (&["xadd s * f v"][..], None),
        (&["del s", "get k"], None),
        (&["del s", "xadd s * f v"], Some(2)),
        (&["xadd s * f v", "del s"], Some(2)),
        (&["get k", "rename a s", "del s"], Some(3)),
    ] {
        let mut proposal = Proposal::default();
        lines.iter().for_each(|line| proposal.add(Submitted::of(1, &words(line)), &words(line)));
        let writes = proposal.writes.clone();
        let start = mark_requests(&mut proposal);
        assert_eq!(proposal.writes[start..], writes);
        let (first, _) = unpack(&proposal.writes).expect("a write");
        let mark = Mark::decode(find_write(first[0]).expect("a write"), &first);
        assert_eq!(mark, count.map(|count| Mark::Direct { count }), "{lines:?}");
    }
}

#[test]
fn a_write_is_tried_if_it_may_not_fit_beside_those_in_flight() {
    let mut machines = upgraded_cluster(3);
    assert!(propose(&mut machines, USUAL, "set k v"));
    let member = leader(&mut machines);
    let (used, in_flight) = (member.keyspace().used_memory(), member.requests.proposed_growth());
    assert!(in_flight > 0);
    let (memory, disk) = (used + in_flight + 1_000, 2 * (in_flight + 1_000));
    for (max_memory, for_growth, lacks_disk, growth, is_tried) in [
        (Some(memory), disk, false, 1_000, false),
        (Some(memory), usize::MAX, false, 1_001, true),
        (None, disk, false, 1_001, true),
        (None, usize::MAX, true, 1, true),
        (Some(0), 0, true, 0, false),
    ] {
        member.set_limits(RequestLimits { max_memory, ..RequestLimits::default() });
        member.set_disk_room(DiskRoom { for_growth, ..DiskRoom::UNLIMITED });
        member.space.lacks_disk = lacks_disk;
        let load = Load { growth, ..Load::default() };
        assert_eq!(
            member.space.needs_trial(load, &member.core, &member.requests),
            is_tried,
            "{max_memory:?}, {for_growth}"
        );
    }
}

#[test]
fn new_keys_take_twice_their_size_from_the_last_measurement_of_the_disk() {
    let (mut space, mut keyspace) = (Space::default(), crate::redis::Keyspace::latest(1));
    let mut sizes = Vec::new();
    for line in ["set old v", "set new v"] {
        space.set_disk_room(DiskRoom { for_growth: 10_000, ..DiskRoom::UNLIMITED }, &keyspace);
        let args = words(line);
        keyspace.write(look_up(&args).expect("a command"), &args, &mut Reply::new(Protocol::Resp2, &mut Vec::new()));
        sizes.push(keyspace.bytes());
    }
    assert_eq!(space.disk_room(&keyspace).for_growth, 10_000 - 2 * (sizes[1] - sizes[0]));
}

#[test]
fn a_full_disk_refuses_at_once_only_what_adds_and_has_no_token() {
    let mut space = Space::default();
    space.lacks_disk = true;
    for (line, is_refused) in [("set k v", true), ("del k", false), ("get k", false), ("once t set k v", false)] {
        let refusal = space.refusal(look_up(&words(line)).expect("a command"), &words(line));
        assert_eq!(refusal, is_refused.then_some(Error::DISK_FULL), "{line}");
    }
}
