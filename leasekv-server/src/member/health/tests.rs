//! Tests with one follower, whose link is described second by second.

use super::*;

const LEADER: Id = Id(2);
const WITNESS: Id = Id(3);

/// What a follower meets during one second.
#[derive(Clone, Copy)]
struct Second {
    runs: bool,
    leader: (Id, Term),
    is_fresh: bool,
    is_cut: bool,
    has_echoes: bool,
    passes_padding: bool,
    has_witness: bool,
    witness_has_queue: bool,
    breaks: bool,
    received: usize,
    request_bytes: usize,
}

const WELL: Second = Second {
    runs: true,
    leader: (LEADER, Term(1)),
    is_fresh: true,
    is_cut: false,
    has_echoes: true,
    passes_padding: true,
    has_witness: true,
    witness_has_queue: false,
    breaks: false,
    received: 0,
    request_bytes: 0,
};
const LATE: Second = Second { has_echoes: false, ..WELL };

/// Plays phases of so many seconds. Returns the seconds in which the follower becomes sick, or recovers.
fn changes(phases: &[(usize, Second)]) -> Vec<u64> {
    changes_of(|health, _| health.sick_link().is_some(), phases)
}

fn changes_of(verdict: fn(&Health, Time) -> bool, phases: &[(usize, Second)]) -> Vec<u64> {
    let (members, mut health) = (Members::new(Id(1), &[LEADER, WITNESS]), Health::new(u64::MAX - 7));
    let mut changes = Vec::new();
    let tenths = phases.iter().flat_map(|(seconds, second)| std::iter::repeat_n(second, 10 * seconds));
    for (tenth, second) in (0..).zip(tenths).filter(|(_, second)| second.runs) {
        let (now, mut outbox) = (Time::from_epoch(Duration::from_millis(100 * tenth + 500)), Vec::new());
        let (leader, term) = second.leader;
        health.follow(leader, term, now);
        health.note_links(|_| !second.is_cut);
        health.note_bytes(LEADER, second.received / 10, 0);
        if second.has_witness {
            health.note_testimony(WITNESS, Term(1), second.witness_has_queue, now);
        }
        if second.breaks && tenth % 20 == 0 {
            health.note_break(LEADER);
        }
        let request_bytes = second.request_bytes;
        health.update(
            Turn {
                now,
                members: &members,
                is_fresh: second.is_fresh,
                request_age: Duration::ZERO,
                is_serving: true,
                request_bytes,
            },
            &mut outbox,
        );
        for (_, message) in outbox {
            match message {
                Message::Probe { run, .. } if second.has_echoes => health.note_echo(leader, run, now),
                Message::Parcel(_) if !second.passes_padding => break,
                _ => {}
            }
        }
        if verdict(&health, now) != (changes.len() % 2 == 1) {
            changes.push((tenth + 1) / 10);
        }
    }
    changes
}

#[test]
fn a_narrow_link_makes_a_voter_sick_until_it_has_had_echoes_for_five_seconds() {
    let narrow = Second { received: 50_000, ..LATE };
    assert_eq!(changes(&[(20, narrow), (2, WELL), (8, narrow), (20, WELL)]), [10, 35]);
}

#[test]
fn small_probes_do_not_hide_a_link_that_drops_large_packets() {
    assert_eq!(changes(&[(2, Second { breaks: true, ..LATE }), (60, Second { passes_padding: false, ..WELL })]), [10]);
}

#[test]
fn load_in_either_direction_is_an_excuse_unless_the_link_keeps_breaking() {
    for loaded in [Second { received: 100_000, ..LATE }, Second { request_bytes: 16 << 20, ..LATE }] {
        assert!(changes(&[(100, loaded)]).is_empty());
        // The fifth reconnect is at second 8.
        assert!(matches!(changes(&[(100, Second { breaks: true, ..loaded })])[..], [10..=13]));
    }
}

#[test]
fn a_sick_member_recovers_only_with_fresh_keys_also_under_a_new_leader() {
    assert_eq!(changes(&[(12, LATE), (30, Second { is_fresh: false, ..WELL }), (10, WELL)]), [10, 47]);
    assert_eq!(changes(&[(12, LATE), (10, Second { leader: (WITNESS, Term(2)), ..WELL })]), [10, 17]);
}

#[test]
fn a_new_leader_ends_a_suspicion() {
    let replaced = Second { leader: (WITNESS, Term(2)), ..LATE };
    assert!(changes(&[(9, Second { received: 50_000, ..LATE }), (4, replaced)]).is_empty());
}

#[test]
fn partitions_make_nobody_sick() {
    let cut = Second { is_cut: true, ..LATE };
    assert!(changes(&[(3, LATE), (60, cut), (10, WELL)]).is_empty());
    assert!(changes(&[(2, LATE), (2, cut), (1, Second { breaks: true, ..WELL })].repeat(20)).is_empty());
}

#[test]
fn reconnections_at_the_end_of_a_cut_do_not_keep_the_port_closed() {
    let cut = Second { has_witness: false, ..LATE };
    let reconnecting = Second { is_cut: true, breaks: true, ..cut };
    let catching_up = Second { is_cut: true, is_fresh: false, ..WELL };
    assert!(changes(&[(10, WELL), (6, cut), (6, reconnecting), (1, catching_up), (10, WELL)]).is_empty());
}

#[test]
fn a_witness_that_returns_before_the_leader_does_not_keep_the_port_closed() {
    let cut = Second { has_witness: false, ..LATE };
    let closing = Second { has_witness: true, is_cut: true, ..cut };
    assert!(changes(&[(10, WELL), (5, cut), (1, closing), (10, WELL)]).is_empty());
}

#[test]
fn rare_faults_do_not_add_up_under_lasting_load() {
    let loaded = Second { received: 200_000, ..LATE };
    let batch = [(6, loaded), (2, WELL)];
    let with_reset = [(4, Second { breaks: true, ..loaded }), (2, loaded), (2, WELL)];
    assert!(changes(&[&with_reset[..], &with_reset, &batch, &batch].concat().repeat(9)).is_empty());
}

#[test]
fn a_member_that_has_recovered_does_not_close_again_under_load() {
    let loaded = Second { received: 200_000, ..LATE };
    assert_eq!(changes(&[(14, Second { breaks: true, ..loaded }), (6, WELL), (60, loaded)]).len(), 2);
}

#[test]
fn nobody_becomes_or_stays_sick_without_witnesses() {
    let alone = Second { has_witness: false, ..LATE };
    assert!(changes(&[(5, WELL), (2, LATE), (300, alone), (2, LATE), (10, WELL)]).is_empty());
    assert_eq!(changes(&[(20, LATE), (60, alone)]), [10, 42]);
}

#[test]
fn a_member_is_late_only_for_a_while_with_witnesses_and_without_load() {
    let lateness = |seconds, second| {
        changes_of(|health, now| health.is_late(Term(1), now), &[(10, WELL), (seconds, second), (10, WELL)])
    };
    assert_eq!(lateness(4, LATE), [11, 14]);
    assert_eq!(lateness(60, Second { received: 50_000, ..LATE }), [11, 26]);
    assert_eq!(lateness(60, Second { has_witness: false, ..LATE }), [11, 13]);
    assert!(lateness(60, Second { received: 100_000, ..LATE }).is_empty());
    assert!(lateness(60, Second { request_bytes: 16 << 20, ..LATE }).is_empty());
}

#[test]
fn a_long_turn_of_its_own_does_not_make_a_member_sick() {
    assert!(changes(&[(8, LATE), (20, Second { runs: false, ..LATE }), (3, LATE), (10, WELL)]).is_empty());
}

#[test]
fn repeated_pauses_of_its_process_do_not_make_a_member_sick() {
    let pause = [(2, Second { runs: false, ..LATE }), (2, Second { breaks: true, is_fresh: false, ..WELL })];
    assert!(changes(&pause.repeat(20)).is_empty());
}

#[test]
fn a_witness_with_a_queue_counts_only_against_a_broken_link_or_a_sick_member() {
    let queued = |second| Second { witness_has_queue: true, ..second };
    let wrong_mtu = queued(Second { passes_padding: false, ..WELL });
    assert!(changes(&[(60, queued(Second { received: 50_000, ..LATE }))]).is_empty());
    let breaking = queued(Second { breaks: true, ..LATE });
    assert!(changes(&[(8, breaking), (60, queued(LATE))]).is_empty(), "two resets");
    assert_eq!(changes(&[(10, breaking), (60, wrong_mtu)]), [13]);
    assert_eq!(changes(&[(12, LATE), (60, wrong_mtu), (10, queued(WELL))]).len(), 2);
    assert_eq!(changes(&[(12, LATE), (60, wrong_mtu)]), [10]);
}

#[test]
fn a_witness_tells_a_queue_from_distance() {
    // The echoes take these times in turn. Returns what the last testimony says.
    let has_queue = |round_trips_ms: &[u64]| {
        let (members, mut health) = (Members::new(Id(1), &[LEADER, WITNESS]), Health::new(0));
        let (mut round_trips, mut echoes, mut last) = (round_trips_ms.iter().cycle(), Vec::new(), None);
        for ms in (0..20_000).step_by(10) {
            let (now, mut outbox) = (Time::from_epoch(Duration::from_millis(ms)), Vec::new());
            health.follow(LEADER, Term(1), now);
            echoes.extract_if(.., |(at, _)| *at <= ms).for_each(|(_, run)| health.note_echo(LEADER, run, now));
            let turn = Turn {
                now,
                members: &members,
                is_fresh: true,
                is_serving: true,
                request_age: Duration::ZERO,
                request_bytes: 0,
            };
            health.update(turn, &mut outbox);
            for (_, message) in outbox {
                match message {
                    Message::Probe { run, .. } => echoes.push((ms + round_trips.next().expect("a cycle"), run)),
                    Message::Parcel(parcel) => last = Some(Meaning::of(parcel)),
                    _ => {}
                }
            }
        }
        last.expect("a testimony") == Meaning::Testimony { has_queue: true }
    };
    assert!(!has_queue(&[300, 340]));
    assert!(!has_queue(&[10, 10, 10, 10, 10, 10, 10, 200]));
    assert!(has_queue(&[10, 200, 300, 150]));
}

#[test]
fn a_link_is_slow_once_a_round_trip_takes_the_given_time_or_one_and_a_half_seconds() {
    for (limit_ms, ms, is_slow) in [(500, 499, false), (500, 501, true), (30_000, 1_499, false), (30_000, 1_501, true)]
    {
        let (limit, now) = (Duration::from_millis(limit_ms), Time::from_epoch(Duration::from_millis(ms)));
        let mut health = Health::new(0);
        health.follow(LEADER, Term(1), Time::ZERO);
        health.measure(LEADER, |link| link.probe(false, 0, Time::ZERO, &mut Vec::new()));
        assert_eq!(health.is_slow(limit, Term(1), now), is_slow, "no echo for {ms} ms");
        health.note_echo(LEADER, 0, now);
        assert_eq!(health.is_slow(limit, Term(1), now), is_slow, "an echo after {ms} ms");
        assert!(!health.is_slow(limit, Term(2), now));
    }
}
