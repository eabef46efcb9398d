//! Tests with one follower, whose link is described second by second.

use super::*;

const LEADER: Id = Id(2);
const PEER: Id = Id(3);

/// The conditions of a follower and its link during one second.
#[derive(Clone, Copy)]
struct Second {
    runs: bool,
    leader: (Id, Term),
    is_fresh: bool,
    is_cut: bool,
    has_echoes: bool,
    passes_padding: bool,
    has_healthy_peer: bool,
    peer_has_queue: bool,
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
    has_healthy_peer: true,
    peer_has_queue: false,
    breaks: false,
    received: 0,
    request_bytes: 0,
};
const LATE: Second = Second { has_echoes: false, ..WELL };

/// Runs each phase for its number of seconds. Returns the seconds in which the follower becomes degraded, or recovers.
fn changes(phases: &[(usize, Second)]) -> Vec<u64> {
    changes_of(|health, _| health.leader_if_degraded().is_some(), phases)
}

fn changes_of(verdict: fn(&HealthCheck, Time) -> bool, phases: &[(usize, Second)]) -> Vec<u64> {
    let (members, mut health) = (Members::new(Id(1), &[LEADER, PEER]), HealthCheck::new(u64::MAX - 7));
    let mut changes = Vec::new();
    let tenths = phases.iter().flat_map(|(seconds, second)| std::iter::repeat_n(second, 10 * seconds));
    for (tenth, second) in (0..).zip(tenths).filter(|(_, second)| second.runs) {
        let (now, mut outbox) = (Time::from_epoch(Duration::from_millis(100 * tenth + 500)), Vec::new());
        let (leader, term) = second.leader;
        health.follow(leader, term, now);
        health.note_links(|_| !second.is_cut);
        health.note_bytes(LEADER, second.received / 10, 0);
        if second.has_healthy_peer {
            health.note_report(PEER, Term(1), second.peer_has_queue, now);
        }
        if second.breaks && tenth % 20 == 0 {
            health.note_reconnect(LEADER);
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
                Message::PaddedProbe { .. } | Message::HealthReport { .. } if !second.passes_padding => break,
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
fn a_narrow_link_makes_a_voter_degraded_until_it_has_had_echoes_for_five_seconds() {
    let narrow = Second { received: 50_000, ..LATE };
    assert_eq!(changes(&[(20, narrow), (2, WELL), (8, narrow), (20, WELL)]), [10, 35]);
}

#[test]
fn small_probes_do_not_hide_a_link_that_drops_large_packets() {
    assert_eq!(changes(&[(2, Second { breaks: true, ..LATE }), (60, Second { passes_padding: false, ..WELL })]), [10]);
}

#[test]
fn load_in_either_direction_gets_an_allowance_unless_the_link_keeps_breaking() {
    for loaded in [Second { received: 100_000, ..LATE }, Second { request_bytes: 16 << 20, ..LATE }] {
        assert!(changes(&[(100, loaded)]).is_empty());
        // The fifth reconnect is at second 8.
        assert!(matches!(changes(&[(100, Second { breaks: true, ..loaded })])[..], [10..=13]));
    }
}

#[test]
fn a_degraded_member_recovers_only_with_fresh_keys_also_under_a_new_leader() {
    assert_eq!(changes(&[(12, LATE), (30, Second { is_fresh: false, ..WELL }), (10, WELL)]), [10, 47]);
    assert_eq!(changes(&[(12, LATE), (10, Second { leader: (PEER, Term(2)), ..WELL })]), [10, 17]);
}

#[test]
fn a_new_leader_ends_a_suspicion() {
    let replaced = Second { leader: (PEER, Term(2)), ..LATE };
    assert!(changes(&[(9, Second { received: 50_000, ..LATE }), (4, replaced)]).is_empty());
}

#[test]
fn partitions_make_nobody_degraded() {
    let cut = Second { is_cut: true, ..LATE };
    assert!(changes(&[(3, LATE), (60, cut), (10, WELL)]).is_empty());
    assert!(changes(&[(2, LATE), (2, cut), (1, Second { breaks: true, ..WELL })].repeat(20)).is_empty());
}

#[test]
fn reconnections_at_the_end_of_a_cut_do_not_keep_the_port_closed() {
    let cut = Second { has_healthy_peer: false, ..LATE };
    let reconnecting = Second { is_cut: true, breaks: true, ..cut };
    let catching_up = Second { is_cut: true, is_fresh: false, ..WELL };
    assert!(changes(&[(10, WELL), (6, cut), (6, reconnecting), (1, catching_up), (10, WELL)]).is_empty());
}

#[test]
fn a_healthy_peer_that_returns_before_the_leader_does_not_keep_the_port_closed() {
    let cut = Second { has_healthy_peer: false, ..LATE };
    let closing = Second { has_healthy_peer: true, is_cut: true, ..cut };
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
fn nobody_becomes_or_stays_degraded_without_healthy_peers() {
    let alone = Second { has_healthy_peer: false, ..LATE };
    assert!(changes(&[(5, WELL), (2, LATE), (300, alone), (2, LATE), (10, WELL)]).is_empty());
    assert_eq!(changes(&[(20, LATE), (60, alone)]), [10, 42]);
}

#[test]
fn a_member_is_late_only_for_a_while_with_healthy_peers_and_without_load() {
    let lateness = |seconds, second| {
        changes_of(|health, now| health.is_late(Term(1), now), &[(10, WELL), (seconds, second), (10, WELL)])
    };
    assert_eq!(lateness(4, LATE), [11, 14]);
    assert_eq!(lateness(60, Second { received: 50_000, ..LATE }), [11, 26]);
    assert_eq!(lateness(60, Second { has_healthy_peer: false, ..LATE }), [11, 13]);
    assert!(lateness(60, Second { received: 100_000, ..LATE }).is_empty());
    assert!(lateness(60, Second { request_bytes: 16 << 20, ..LATE }).is_empty());
}

#[test]
fn a_long_turn_of_its_own_does_not_make_a_member_degraded() {
    assert!(changes(&[(8, LATE), (20, Second { runs: false, ..LATE }), (3, LATE), (10, WELL)]).is_empty());
}

#[test]
fn repeated_pauses_of_its_process_do_not_make_a_member_degraded() {
    let pause = [(2, Second { runs: false, ..LATE }), (2, Second { breaks: true, is_fresh: false, ..WELL })];
    assert!(changes(&pause.repeat(20)).is_empty());
}

#[test]
fn a_healthy_peer_with_a_queue_counts_only_against_a_broken_link_or_a_degraded_member() {
    let queued = |second| Second { peer_has_queue: true, ..second };
    let wrong_mtu = queued(Second { passes_padding: false, ..WELL });
    assert!(changes(&[(60, queued(Second { received: 50_000, ..LATE }))]).is_empty());
    let breaking = queued(Second { breaks: true, ..LATE });
    assert!(changes(&[(8, breaking), (60, queued(LATE))]).is_empty(), "two resets");
    assert_eq!(changes(&[(10, breaking), (60, wrong_mtu)]), [13]);
    assert_eq!(changes(&[(12, LATE), (60, wrong_mtu), (10, queued(WELL))]).len(), 2);
    assert_eq!(changes(&[(12, LATE), (60, wrong_mtu)]), [10]);
}

#[test]
fn a_healthy_peer_distinguishes_queueing_from_distance() {
    // The echoes take these times in turn. Returns what the last health report says.
    let has_delay = |round_trips_ms: &[u64]| {
        let (members, mut health) = (Members::new(Id(1), &[LEADER, PEER]), HealthCheck::new(0));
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
                    Message::HealthReport { has_delay, .. } => last = Some(has_delay),
                    _ => {}
                }
            }
        }
        last.expect("a health report")
    };
    assert!(!has_delay(&[300, 340]));
    assert!(!has_delay(&[10, 10, 10, 10, 10, 10, 10, 200]));
    assert!(has_delay(&[10, 200, 300, 150]));
}

#[test]
fn a_link_is_slow_once_a_round_trip_takes_the_given_time_or_one_and_a_half_seconds() {
    for (limit_ms, ms, is_slow) in [(500, 499, false), (500, 501, true), (30_000, 1_499, false), (30_000, 1_501, true)]
    {
        let (limit, now) = (Duration::from_millis(limit_ms), Time::from_epoch(Duration::from_millis(ms)));
        let mut health = HealthCheck::new(0);
        health.follow(LEADER, Term(1), Time::ZERO);
        health.measure(LEADER, |link| link.probe(false, 0, Time::ZERO, &mut Vec::new()));
        assert_eq!(health.is_slow(limit, Term(1), now), is_slow, "no echo for {ms} ms");
        health.note_echo(LEADER, 0, now);
        assert_eq!(health.is_slow(limit, Term(1), now), is_slow, "an echo after {ms} ms");
        assert!(!health.is_slow(limit, Term(2), now));
    }
}

fn at(ms: u64) -> Time {
    Time::from_epoch(Duration::from_millis(ms))
}

/// A link whose only probe was sent at time 0.
fn probed(bytes_ahead: u64) -> LinkMeasurements {
    let mut link = LinkMeasurements::new(LEADER, Term(1), 0);
    link.probe(false, bytes_ahead, Time::ZERO, &mut Vec::new());
    link
}

fn turn(members: &Members, ms: u64) -> Turn<'_> {
    Turn { now: at(ms), members, is_fresh: true, is_serving: true, request_bytes: 0, request_age: Duration::ZERO }
}

#[test]
fn an_echo_is_overdue_after_five_seconds_and_one_more_for_each_83_kb_ahead() {
    for (bytes_ahead, step_ms, now_ms, is_suspect) in [
        (0, 100, 4_999, false),
        (0, 100, 5_000, true),
        (83_000, 100, 5_990, false),
        (83_000, 100, 6_000, true),
        (0, 1_000, 5_000, true),
        (0, 1_001, 5_000, false),
    ] {
        let state = State::Healthy.next(
            &probed(bytes_ahead),
            HealthyPeers::Enough,
            true,
            Duration::from_millis(step_ms),
            at(now_ms),
        );
        assert_eq!(matches!(state, State::Suspect { .. }), is_suspect, "{bytes_ahead} bytes, {step_ms} ms to {now_ms}");
    }
}

#[test]
fn a_member_is_degraded_after_five_more_seconds_below_83_kb_a_second_or_with_five_reconnects() {
    for (overdue_ms, bytes, reconnects, is_degraded) in
        [(4_999, 0, 0, false), (5_000, 415_000, 0, true), (5_000, 420_000, 4, false), (5_000, 420_000, 5, true)]
    {
        let (mut link, step) = (probed(0), Duration::from_millis(100));
        (link.received_bytes, link.reconnects) = (1_000_000 + bytes, reconnects);
        let suspect = State::Suspect { overdue_for: Duration::from_millis(overdue_ms) - step, bytes_before: 1_000_000 };
        let state = suspect.next(&link, HealthyPeers::Enough, true, step, at(10_000));
        assert_eq!(
            matches!(state, State::Degraded { .. }),
            is_degraded,
            "{overdue_ms} ms, {bytes} bytes, {reconnects}"
        );
    }
}

#[test]
fn a_member_recovers_after_five_good_seconds_or_twenty_without_healthy_peers() {
    for (echoed_ms, healthy_peers, now_ms, has_recovered) in [
        (4_000, HealthyPeers::Enough, 4_999, false),
        (2_001, HealthyPeers::Enough, 5_000, true),
        (2_000, HealthyPeers::Enough, 5_000, false),
        (0, HealthyPeers::TooFew, 19_999, false),
        (0, HealthyPeers::TooFew, 20_000, true),
        (0, HealthyPeers::EnoughButDelayed, 20_000, false),
    ] {
        let (mut link, degraded) = (probed(0), State::Degraded { last_unfit_at: at(0), had_healthy_peers_at: at(0) });
        link.note_echo(echoed_ms, at(now_ms));
        let state = degraded.next(&link, healthy_peers, true, Duration::ZERO, at(now_ms));
        assert_eq!(matches!(state, State::Healthy), has_recovered, "{echoed_ms}, {healthy_peers:?}, {now_ms}");
    }
}

#[test]
fn pops_are_delayed_from_one_and_a_half_seconds_without_an_echo_until_fifteen() {
    let health = HealthCheck { link: Some(probed(0)), healthy_peers: HealthyPeers::Enough, ..HealthCheck::new(0) };
    assert_eq!([1_499, 1_500, 14_999, 15_000].map(|ms| health.is_late(Term(1), at(ms))), [false, true, true, false]);
}

#[test]
fn probes_leave_every_200_ms_and_padded_ones_every_second_up_to_a_limit() {
    for (is_padded, expected) in [(false, &[0, 200, 400, 600, 800, 1_000][..]), (true, &[0, 1_000])] {
        let (mut link, mut outbox) = (LinkMeasurements::new(LEADER, Term(1), 0), Vec::new());
        (0..1_200).for_each(|ms| link.probe(is_padded, 0, at(ms), &mut outbox));
        let sent_ms =
            outbox.into_iter().filter_map(|(_, it)| if let Message::Probe { run, .. } = it { Some(run) } else { None });
        assert_eq!(Vec::from_iter(sent_ms), expected);
    }
    let mut link = probed(0);
    (1..2_000).for_each(|second| link.probe(false, 0, at(1_000 * second), &mut Vec::new()));
    for (second, oldest) in [(1_022, Some(at(1_023_000))), (1_023, None)] {
        link.note_echo(1_000 * second, at(2_000_000));
        assert_eq!(link.oldest_unanswered().map(|it| it.sent_at), oldest);
    }
}

#[test]
fn a_link_ignores_an_echo_for_another_process_and_counts_each_byte_once() {
    let mut link = probed(0);
    link.reconnects = 3;
    link.note_echo(9_001, at(9_000));
    assert_eq!((link.echoed_sent_at, link.reconnects), (None, 3));
    link.note_echo(0, at(9_000));
    assert_eq!((link.echoed_sent_at, link.reconnects, link.round_trip), (Some(at(0)), 0, Duration::from_millis(1_500)));
    [(100, 30), (50, 50), (80, 0)].into_iter().for_each(|(bytes, partial)| link.note_bytes(bytes, partial));
    assert_eq!(link.received_bytes, 150);
}

#[test]
fn a_healthy_peer_serves_its_clients_and_reports_a_queue_of_over_50_ms() {
    let members = Members::new(Id(1), &[LEADER, PEER]);
    let aged = |ms| Turn { request_age: Duration::from_millis(ms), ..turn(&members, 1_499) };
    for (turn, queue_ms, has_delay) in [
        (aged(4_999), 50, Some(false)),
        (aged(0), 51, Some(true)),
        (aged(5_000), 0, None),
        (turn(&members, 1_500), 0, None),
        (Turn { is_fresh: false, ..aged(0) }, 0, None),
        (Turn { is_serving: false, ..aged(0) }, 0, None),
    ] {
        let (mut link, mut outbox) = (probed(0), Vec::new());
        (link.echoed_sent_at, link.queue_time) = (Some(at(0)), Duration::from_millis(queue_ms));
        HealthCheck { link: Some(link), ..HealthCheck::new(0) }.update(turn, &mut outbox);
        let expected = has_delay.map(|has_delay| (PEER, Message::HealthReport { term: Term(1), has_delay }));
        assert_eq!(outbox.into_iter().find(|(to, _)| *to != LEADER), expected, "{turn:?}");
    }
}

#[test]
fn a_health_report_counts_for_three_seconds_in_its_term() {
    let members = Members::new(Id(1), &[LEADER, PEER]);
    for (term, ms, expected) in
        [(1, 2_999, HealthyPeers::Enough), (1, 3_000, HealthyPeers::TooFew), (2, 0, HealthyPeers::TooFew)]
    {
        let mut health = HealthCheck { link: Some(probed(0)), ..HealthCheck::new(0) };
        health.note_report(PEER, Term(term), false, at(0));
        health.update(turn(&members, ms), &mut Vec::new());
        assert_eq!(health.healthy_peers, expected, "term {term} after {ms} ms");
    }
}
