//! Tests of the rules that diagnose why a run failed. Each rule is tested with runs that must trigger it, and with runs
//! that must not.

use std::time::Duration;

use serde_json::{Value, json};

use super::kind::CauseKind;
use super::{Claim, Diagnosis, RuleInput};
use crate::config::tests::config;
use crate::protocol::message::{Mid, Op};
use crate::record::exchange::{Exchange, Request};
use crate::record::journal::Fate;
use crate::record::observed::{
    Death, Deposed, EarlyAnswer, MessageTypeCounts, Observed, ObservedReplica, Origin, Printed, Redirected, Redirects,
    TwoLeaders, Unanswered, WrongValue,
};
use crate::record::run_data::Evidence;
use crate::record::stats::Counters;
use crate::verdict::history_check::Linearizability;
use crate::verdict::scoring::judge;
use leasekv::id::Id;

/// The data of a made-up run. It starts out flawless, and each test adds a problem.
struct Scene {
    counters: Counters,
    evidence: Evidence,
    observed: Observed,
    linearizability: Linearizability,
    first_incorrect: Option<Duration>,
}

/// Builds a flawless run, lets `change` add a problem, and returns the diagnosis. The run lasts 30 s, and all 5
/// replicas start up in 3 ms.
fn diagnose(change: impl Fn(&mut Scene)) -> Vec<Diagnosis> {
    let mut scene = Scene {
        counters: Counters { total_msgs: 1_000, generated_get: 5, generated_put: 5, ..Counters::default() },
        evidence: Evidence { any_put_acknowledged: true, ..Evidence::default() },
        observed: Observed {
            replicas: (0..5)
                .map(|index| ObservedReplica {
                    hello: Some(Duration::from_millis(3)),
                    ..ObservedReplica::new(Id(index))
                })
                .collect(),
            ..Observed::default()
        },
        linearizability: Linearizability::Holds,
        first_incorrect: None,
    };
    change(&mut scene);
    let config = config(json!({"max_packets": 20_000}));
    let verdict = judge(&config, &scene.counters, &scene.evidence);
    super::diagnose(
        &RuleInput {
            config: &config,
            duration: Duration::from_secs(30),
            counters: &scene.counters,
            evidence: &scene.evidence,
            observed: &scene.observed,
            verdict: &verdict,
            linearizability: &scene.linearizability,
        },
        scene.first_incorrect,
    )
}

/// Returns the `kind` of each diagnosed cause, with `?` appended if the diagnosis is uncertain.
fn kinds(causes: &[Diagnosis]) -> Vec<String> {
    let name = |cause: &Diagnosis| format!("{}{}", cause.kind.name(), if cause.hint { "?" } else { "" });
    causes.iter().map(name).collect()
}

fn s(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

fn fails(scene: &mut Scene) {
    scene.evidence.unanswered_put = 4;
}

fn death(time: Duration, words: &[&str]) -> Death {
    Death {
        time,
        reason: "exit status 1".to_owned(),
        exit_code: Some(1),
        sent_unreadable: false,
        stderr_tail: words.iter().map(|it| (*it).to_owned()).collect(),
    }
}

#[test]
fn where_all_is_well_nothing_is_said() {
    assert_eq!(diagnose(|_| {}), []);
}

#[test]
fn a_failure_that_no_rule_explains_has_the_broken_rule_as_its_cause() {
    let found = diagnose(fails);
    assert_eq!(kinds(&found), ["rule"]);
    assert!(found[0].text().starts_with("4 puts unanswered"), "{found:?}");
}

#[test]
fn a_script_whose_interpreter_is_missing_is_named_by_the_first_line() {
    let words = [
        "/usr/bin/env: 'python3\\r': No such file or directory",
        "/usr/bin/env: use -[v]S to pass options in shebang lines",
    ];
    let found = diagnose(|scene| {
        let replica = &mut scene.observed.replicas[0];
        replica.hello = None;
        replica.death =
            Some(Death { reason: "exit status 127".to_owned(), exit_code: Some(127), ..death(s(1), &words) });
        scene.evidence.deaths = vec!["replica 0000 died before its hello: exit status 127".to_owned()];
    });
    assert!(found[0].text().ends_with(words[0]), "{found:?}");
}

#[test]
fn a_crash_is_named_by_the_last_line_and_quoted_in_whole() {
    let traceback = ["Traceback:", "  line 3", "KeyError: 'x'", ""];
    let found = diagnose(|scene| {
        for (index, time) in [(3, 2), (1, 1)] {
            let replica = &mut scene.observed.replicas[index];
            replica.hello = None;
            replica.death = Some(death(s(time), &traceback));
        }
        scene.evidence.deaths = vec!["replica 0001 died before its hello: exit status 1".to_owned()];
        scene.evidence.any_put_acknowledged = false;
    });
    assert_eq!(found[0].kind, CauseKind::CrashAtStart);
    assert_eq!(
        found[0].text(),
        "replica 0001 and 1 more crashed at startup, before sending a hello (exit status 1): KeyError: 'x'"
    );
    assert_eq!(found[0].quote, traceback);
    assert_eq!(found[0].time_ns(), Some(1_000_000_000));
    let later = diagnose(|scene| {
        scene.observed.replicas[2].death = Some(death(s(12), &[]));
        scene.evidence.deaths = vec!["replica 0002 died on its own: exit status 1".to_owned()];
    });
    assert_eq!(kinds(&later), ["crash"]);
    assert_eq!(later[0].text(), "replica 0002 crashed at 12.000 s (exit status 1): nothing on stderr");
}

#[test]
fn a_missing_or_late_hello_is_reported_before_its_consequences() {
    let silent = diagnose(|scene| {
        let replica = &mut scene.observed.replicas[4];
        replica.hello = None;
        replica.contacted_before_hello = Some((s(5), Id(0x17)));
        scene.observed.two_leaders.add(TwoLeaders { time: s(9), one: Id(0), other: Id(1) });
        scene.evidence.deaths = vec!["replica 0004 counts as dead".to_owned()];
    });
    assert_eq!(kinds(&silent), ["no_hello"], "nothing is guessed at");
    assert!(silent[0].text().starts_with("replica 0004 never sent a hello"));
    assert_eq!(silent[0].evidence[0].text, "0017 sent 0004 a message, which was not delivered");
    let late = diagnose(|scene| {
        let replica = &mut scene.observed.replicas[4];
        replica.hello = Some(s(6));
        replica.contacted_before_hello = Some((s(5), Id(0x17)));
        scene.evidence.deaths = vec!["replica 0004 counts as dead".to_owned()];
    });
    assert_eq!(kinds(&late), ["late_hello"]);
    assert!(late[0].text().contains("0017 sent 0004 a message at 5.000 s, its hello came at 6.000 s"));
}

#[test]
fn a_peer_is_advised_to_wait_also_if_all_start_slowly() {
    // The sender's hello, its message, and the receiver's hello. The clients begin at 5 s.
    for (times, expected) in [
        ([1_500, 1_700, 1_800], "wait a second before"),
        ([1_100, 1_300, 2_600], "wait 2 seconds before"),
        ([100, 1_200, 8_000], "sent its hello too late"),
    ] {
        let [sender, message, receiver] = times.map(Duration::from_millis);
        let found = diagnose(|scene| {
            scene.observed.replicas[0].hello = Some(sender);
            scene.observed.replicas[4].hello = Some(receiver);
            scene.observed.replicas[4].contacted_before_hello = Some((message, Id(0)));
            scene.evidence.deaths = vec!["replica 0004 counts as dead".to_owned()];
        });
        assert!(found[0].text().contains(expected), "{}", found[0].text());
    }
}

#[test]
fn a_replica_that_does_not_come_back_is_named_if_it_had_the_time() {
    let silent = |started: u64| {
        diagnose(|scene| {
            let replica = &mut scene.observed.replicas[1];
            (replica.started, replica.hello) = (s(started), None);
        })
    };
    assert_eq!(kinds(&silent(9)), ["no_second_hello?"]);
    assert!(silent(9)[0].text().contains("(the first at 9.000 s)"));
    // A replica must send `hello` after each start. This one restarts only 2 s before the run ends, which is too little
    // time to blame it for staying silent.
    assert_eq!(silent(28), []);
    let crashed = diagnose(|scene| {
        let replica = &mut scene.observed.replicas[1];
        (replica.started, replica.hello) = (s(9), None);
        replica.death = Some(death(s(10), &["no memory"]));
    });
    let text = "replica 0001 crashed when it was restarted, before sending a hello (exit status 1): no memory";
    assert_eq!(crashed[0].text(), text);
}

#[test]
fn a_replica_that_has_to_be_killed_is_named() {
    let found = diagnose(|scene| scene.observed.replicas[3].ignored_sigterm = Some(s(7)));
    assert_eq!(kinds(&found), ["ignores_sigterm?"]);
    assert!(found[0].text().starts_with("replica 0003 did not exit on SIGTERM"));
}

#[test]
fn where_replicas_have_started_again_they_may_have_forgotten_something() {
    let violated = |started: u64| {
        let found = diagnose(|scene| {
            scene.linearizability = Linearizability::Violated("a diagram".to_owned());
            scene.observed.history_violation = Some("get returned \"\" although".to_owned());
            scene.observed.replicas[3].started = s(started);
        });
        found[0].text()
    };
    let said = "what the clients saw is not linearizable: get returned \"\" although";
    assert_eq!(violated(0), said);
    let more = "; replica 0003 had restarted. Guess, assuming that the restart lost data: acknowledged puts must survive a \
                restart, in the replica's directory";
    assert_eq!(violated(9), format!("{said}{more}"));
}

#[test]
fn an_answer_before_the_quorum_is_the_cause_of_what_is_not_linearizable() {
    let early = |scene: &mut Scene| {
        scene.observed.early_answers.add(EarlyAnswer { time: s(8), by: Id(2), request: 17, holders: vec![Id(2)] });
    };
    assert_eq!(kinds(&diagnose(early)), ["early_answer?"]);
    let found = diagnose(|scene| {
        early(scene);
        scene.linearizability = Linearizability::Violated("a diagram".to_owned());
        scene.observed.history_violation = Some("get returned \"\" although 1 was put".to_owned());
    });
    assert_eq!(kinds(&found), ["early_answer", "not_linearizable"]);
    assert_eq!(found[1].text(), "what the clients saw is not linearizable: get returned \"\" although 1 was put");
    assert!(
        found[0]
            .text()
            .contains("replica 0002 answered #17 when no other replica can have confirmed it, at 8.000 s; 3 of 5")
    );
    assert_eq!(found[0].evidence[0].request, Some(17));
}

#[test]
fn redirects_to_the_dead_and_in_circles_are_told_apart() {
    let to_the_dead = diagnose(|scene| {
        fails(scene);
        scene.observed.replicas[0].killed = Some(s(10));
        let redirects = Redirects { count: 900, to_dead: 800, first_to_dead: Some((s(11), 5)) };
        scene.observed.redirects.insert((Id(1), Id(0)), redirects);
        scene.observed.most_redirected =
            Some(Redirected { request: 5, count: 800, first: s(11), last: s(29), hops: vec![(Id(1), Id(0)); 6] });
    });
    assert_eq!(kinds(&to_the_dead), ["redirects_to_the_dead"]);
    assert!(to_the_dead[0].text().starts_with("0001 redirects clients to 0000, which is dead: 800"));
    let round = |hops: Vec<(Id, Id)>| {
        diagnose(|scene| {
            fails(scene);
            scene.observed.most_redirected =
                Some(Redirected { request: 5, count: 800, first: s(11), last: s(29), hops: hops.clone() });
        })
    };
    let circle = round(vec![(Id(1), Id(2)), (Id(2), Id(1)), (Id(1), Id(2))]);
    assert_eq!(circle[0].kind, CauseKind::RedirectsInACircle);
    assert!(circle[0].text().ends_with("in the end 0001 → 0002 → 0001 → 0002"), "{circle:?}");
    assert!(round(vec![(Id(1), Id(1)); 3])[0].text().ends_with("by 0001 to itself"));
    let nobody = round(vec![(Id(1), Id::UNKNOWN); 3]);
    assert!(nobody[0].text().ends_with("without naming a leader"));
}

#[test]
fn a_cluster_that_does_not_recover_is_named_with_the_kill() {
    let found = diagnose(|scene| {
        fails(scene);
        scene.observed.unended_outages = vec![(s(10), Id(2))];
        scene.observed.unanswered = vec![Unanswered {
            time: s(11),
            request: 80,
            mid: Mid(*b"abcdefghijklmnop"),
            op: Op::Put,
            to: Some(Id(3)),
            fate: Fate::UnderWay,
        }];
    });
    assert_eq!(found[0].kind, CauseKind::NoRecovery);
    assert!(found[0].text().contains("the leader 0002 at 10.000 s no put was acknowledged any more, for 20.000 s"));
}

#[test]
fn a_storm_says_what_it_is_made_of() {
    let storm = |total: u64| {
        diagnose(move |scene| {
            scene.counters.total_msgs = total;
            scene.observed.per_second = vec![10, total - 10];
            scene.observed.types = vec![
                MessageTypeCounts {
                    kind: "beat".to_owned(),
                    phases: [total / 10, 0, 0, 0],
                    senders: vec![0, total / 10, 0, 0, 0],
                },
                MessageTypeCounts {
                    kind: "echo\n".to_owned(),
                    phases: [0, total - total / 10, 0, 0],
                    senders: vec![total / 10; 5],
                },
            ];
        })
    };
    assert_eq!(kinds(&storm(900)), [""; 0]);
    assert_eq!(kinds(&storm(9_000)), ["message_storm?"]);
    let ended = storm(20_000);
    assert_eq!(ended[0].kind, CauseKind::MessageStorm);
    assert!(ended[0].text().ends_with("90 % `echo\u{FFFD}` by all and 10 % `beat` mostly by 0001"), "{ended:?}");
}

#[test]
fn what_is_only_likely_says_so_and_comes_first_if_nothing_is_sure() {
    let found = diagnose(|scene| {
        fails(scene);
        scene.observed.deposed.add(Deposed { time: s(9), from: Id(1), to: Id(2), silence: Duration::from_millis(310) });
        // This leader sent a message just before it was replaced, so it must not be reported as silent.
        scene.observed.deposed.add(Deposed { time: s(10), from: Id(2), to: Id(1), silence: Duration::from_millis(1) });
        scene.observed.replicas[3].printed = Printed { lines: 1_000_000, bytes: 507_000_000 };
    });
    assert_eq!(kinds(&found), ["prints_without_end?", "silent_leader?", "rule"]);
    assert!(found[1].fact.contains("to any replica for 310.0 ms, then 0002 named itself"));
    assert!(found[1].fact.ends_with("that was seen once"));
    assert!(found[0].text().contains("507 MB in 1000000 lines"));
}

#[test]
fn an_unknown_value_is_unknown_only_to_the_client_that_asked() {
    let found = diagnose(|scene| {
        scene.counters.incorrect = 1;
        scene.observed.wrong_value = Some(WrongValue {
            time: s(3),
            by: Id(0),
            request: 2,
            origin: Origin::Unknown,
            expected_put: 1,
            acknowledged: None,
            named_leader: Id(0),
            leader: None,
            is_first: true,
        });
    });
    let text = &found[0].text();
    assert!(text.contains("this client has never put"), "{text}");
}

/// The messages and requests of a made-up run. Times are in milliseconds, and each message has its own.
#[derive(Clone, Default)]
struct Script(Exchange);

impl Script {
    fn send(&mut self, time: u64, from: u16, to: &[u16], leader: u16, fields: &Value) {
        for &to in to {
            let mut message = json!({"src": Id(from).to_string(), "leader": Id(leader).to_string()});
            message.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
            let (time, text) = (Duration::from_millis(time), message.to_string());
            self.0.add_datagram(time, (Id(from), Id(to)), Fate::UnderWay, text.as_bytes());
        }
    }

    /// An election that `leader` wins. As in all these messages, replies have the type and the fields of requests.
    fn elect(&mut self, time: u64, leader: u16, term: u64, voters: &[u16]) {
        self.send(time, leader, voters, 0xFFFF, &json!({"type": "vote", "Term": term, "Granted": false}));
        for &voter in voters {
            self.send(time + 1, voter, &[leader], 0xFFFF, &json!({"type": "vote", "Term": term, "Granted": true}));
        }
    }

    /// A message of `leader` that `to` confirm. `place` is the term, the previous index and the commit index.
    fn append(&mut self, time: u64, leader: u16, to: &[u16], place: [u64; 3], entries: &Value) {
        let [term, previous, commit] = place;
        let mut fields =
            json!({"type": "ae", "Term": term, "Prev": previous, "Commit": commit, "Log": entries, "Ok": false});
        self.send(time, leader, to, leader, &fields);
        (fields["Log"], fields["Ok"]) = (Value::Null, json!(true));
        for &follower in to {
            self.send(time + 1, follower, &[leader], leader, &fields);
        }
    }

    /// Adds a put that `leader` gets, and returns its entry.
    fn put(&mut self, time: u64, leader: u16, is_acknowledged: bool) -> Value {
        let (number, time) = (self.0.requests.len() as u32, Duration::from_millis(time));
        let (key, value) = (format!("key{number}"), format!("value{number}"));
        self.0.requests.push(Request {
            number,
            time,
            op: Op::Put,
            key: key.as_str().into(),
            value: Some(value.as_str().into()),
            received: Some((time, Id(leader))),
            is_refused: false,
            ok: is_acknowledged.then_some((time + Duration::from_millis(2), Id(leader))),
            result: None,
            first_fail: None,
            fails: 0,
        });
        json!([{"Key": key, "Value": value}])
    }

    /// Diagnoses a wrong answer of 0001 at 9 s, which should have had the value of put #0.
    fn read_wrongly(&self, origin: Origin) -> Diagnosis {
        self.read_wrongly_naming(Id(1), origin)
    }

    fn read_wrongly_naming(&self, named_leader: Id, origin: Origin) -> Diagnosis {
        let mut found = diagnose(|scene| {
            scene.counters.incorrect = 1;
            scene.observed.last_put = Some(s(8));
            scene.observed.exchange = Some(self.0.clone());
            scene.observed.wrong_value = Some(WrongValue {
                time: s(9),
                by: Id(1),
                request: 99,
                origin,
                expected_put: 0,
                acknowledged: self.0.requests[0].ok,
                named_leader,
                leader: Some(Id(1)),
                is_first: true,
            });
        });
        found.remove(0)
    }
}

#[test]
fn fails_are_blamed_if_they_come_from_a_leader_and_not_from_an_election() {
    // All puts got many `fail`s, and no answer to their last attempts. Replica 0 leads from 1.1 s on.
    let causes = |first_fail: Duration, last_attempts: [u64; 4]| {
        let mut script = Script::default();
        script.elect(1_000, 0, 1, &[1, 2, 3, 4]);
        (11..300).for_each(|tenth| script.append(100 * tenth, 0, &[1, 2, 3, 4], [1, 0, 0], &json!([])));
        for time in last_attempts {
            script.put(time, 0, false);
        }
        for put in &mut script.0.requests {
            (put.time, put.first_fail, put.fails) = (first_fail, Some((first_fail, Id(0))), 1_000);
        }
        let found = diagnose(|scene| {
            scene.evidence.any_put_acknowledged = false;
            scene.observed.replicas[0].last_leader_claim = Some(s(30));
            scene.observed.replicas[0].requests = 4_004;
            scene.observed.exchange = Some(script.0.clone());
        });
        found.iter().map(Diagnosis::text).collect::<Vec<_>>().join("\n")
    };
    let text = causes(Duration::from_millis(500), [1_200; 4]);
    assert!(text.contains("a leader must send the key and the value"), "{text}");
    assert!(!text.contains("got `fail`"), "{text}");
    // The retries last until the end of the run, or stop before it.
    for last in [29_990, 9_000] {
        let text = causes(s(5), [6_000, 7_000, 8_000, last]);
        assert!(text.contains("4 requests got `fail` 4000 times") && !text.contains("a leader must send"), "{text}");
    }
}

/// The causes of a run in which 0000 leads term 1 and sends a put from 6 s on, but gets no reply.
fn without_replies(meanwhile: impl Fn(&mut Script)) -> String {
    let mut script = Script::default();
    script.elect(1_000, 0, 1, &[1, 2, 3, 4]);
    (11..20).for_each(|tenth| script.append(100 * tenth, 0, &[1, 2, 3, 4], [1, 0, 0], &json!([])));
    let entry = script.put(6_000, 0, false);
    for tenth in 60..300 {
        let append = json!({"type": "ae", "Term": 1, "Prev": 0, "Commit": 0, "Log": entry, "Ok": false});
        script.send(100 * tenth, 0, &[1, 2, 3, 4], 0, &append);
    }
    meanwhile(&mut script);
    script.0.datagrams.sort_by_key(|it| it.time);
    let found = diagnose(|scene| {
        scene.evidence.any_put_acknowledged = false;
        scene.observed.replicas[0].requests = 1;
        scene.observed.exchange = Some(script.0.clone());
    });
    found.iter().map(Diagnosis::text).collect::<Vec<_>>().join("\n")
}

#[test]
fn followers_need_not_confirm_the_entries_of_a_term_that_is_over() {
    const GUESS: &str = "followers must confirm entries";
    let text = without_replies(|_| {});
    assert!(text.contains(GUESS), "{text}");
    // 0003 is elected before or long after the put. Its messages reach the old leader, or only the others.
    for (elected, followers) in [(3_000, &[0, 1, 2][..]), (12_000, &[0, 1, 2]), (3_000, &[1, 2])] {
        let text = without_replies(|script| {
            script.elect(elected, 3, 2, &[1, 2, 4]);
            let heartbeat = json!({"type": "ae", "Term": 2, "Prev": 0, "Commit": 0, "Log": [], "Ok": false});
            (elected + 50..30_000).step_by(100).for_each(|time| script.send(time, 3, followers, 3, &heartbeat));
        });
        assert!(!text.contains(GUESS), "{text}");
        assert_eq!(text.contains("s, but 0000 led term 1 until 29.900 s"), followers.contains(&0), "{text}");
    }
}

#[test]
fn only_a_replica_that_does_not_lead_is_told_to_redirect_gets() {
    let is_told =
        |script: &Script| script.read_wrongly_naming(Id::UNKNOWN, Origin::Empty).text().contains("only the leader");
    let mut script = Script::default();
    script.elect(1_000, 0, 1, &[1, 2, 3, 4]);
    let entry = script.put(2_000, 0, true);
    script.append(2_000, 0, &[1, 2, 3, 4], [1, 0, 0], &entry);
    assert!(is_told(&script), "it follows");
    script.elect(7_000, 1, 2, &[2, 3, 4]);
    script.append(7_100, 1, &[2, 3, 4], [2, 1, 1], &json!([]));
    assert!(!is_told(&script), "it leads");
    script.elect(8_000, 2, 3, &[1, 3, 4]);
    assert!(is_told(&script), "it has stepped down");
}

fn guessed_story(cause: &Diagnosis) -> Vec<&str> {
    cause.evidence.iter().filter(|it| it.is_guess).map(|it| &*it.text).collect()
}

/// 0000 sends put #1 at index 2 only to 0001. Then 0002 leads, and at last 0001.
fn after_a_partition(is_replaced: bool) -> Diagnosis {
    let mut script = Script::default();
    script.elect(1_000, 0, 1, &[1, 2, 3, 4]);
    let entry = script.put(2_000, 0, true);
    script.append(2_000, 0, &[1, 2, 3, 4], [1, 0, 0], &entry);
    let entry = script.put(3_000, 0, false);
    script.append(3_001, 0, &[1], [1, 1, 1], &entry);
    if is_replaced {
        script.elect(4_000, 2, 2, &[3, 4]);
        let other = script.put(5_000, 2, true);
        script.append(5_000, 2, &[3, 4], [2, 1, 1], &other);
        script.append(6_000, 2, &[1, 3, 4], [2, 2, 2], &json!([]));
    }
    script.elect(7_000, 1, 3, &[2, 3, 4]);
    script.append(7_100, 1, &[2, 3, 4], [3, 2, 2], &json!([]));
    script.read_wrongly(Origin::Pending(1))
}

#[test]
fn a_put_whose_index_went_to_another_entry_was_applied_without_being_committed() {
    let cause = after_a_partition(true);
    let parts = [
        "put #1 was never committed: 0000 sent it at index 2 in term 1; 0002, the leader in term 2",
        "`Commit: 2` of 0002 first covered it at 6.000 s",
        "a follower must check that its log matches",
    ];
    assert!(parts.iter().all(|it| cause.text().contains(it)), "{}", cause.text());
    assert!(!cause.fact.contains(['`']) && !cause.fact.contains("index"), "{}", cause.fact);
    let assumes = "`vote` asks for votes, only a leader sends `ae` and the messages work as in Raft";
    assert_eq!(cause.guesses[0].assumes, assumes);
    let story = guessed_story(&cause);
    assert!(story.contains(&"`ae` of 0000 in term 1 carries its value at index 2 to 0001"), "{story:?}");
    assert!(story.contains(&"`ae` of 0002 in term 2 has another entry at index 2"), "{story:?}");
}

#[test]
fn a_put_that_a_successor_seems_to_commit_may_also_be_in_a_wrong_log() {
    let text = after_a_partition(false).text();
    assert!(text.contains("`Commit: 2` of 0001 first covered that at 7.100 s"), "{text}");
    assert!(text.contains("as happens if logs differ, or it was committed and its client was not told"), "{text}");
}

#[test]
fn a_value_is_said_to_be_missing_only_if_no_message_can_hide_it() {
    let why = |entries: Value| {
        let mut script = Script::default();
        script.elect(1_000, 0, 1, &[1, 2, 3, 4]);
        script.put(2_000, 0, true);
        script.append(2_000, 0, &[1, 2, 3, 4], [1, 0, 0], &entries);
        script.elect(7_000, 1, 2, &[2, 3, 4]);
        script.append(7_100, 1, &[2, 3, 4], [2, 1, 1], &json!([]));
        script.read_wrongly(Origin::Empty).text()
    };
    let empty = why(json!([{}]));
    assert!(empty.contains("no message between replicas carried this value") && empty.contains("`{}`"), "{empty}");
    for encoded in [json!("eJyr".repeat(20)), json!(vec![120; 40])] {
        assert!(!why(encoded).contains("no message"));
    }
}

/// 0000 acknowledges put #0, and 0001 succeeds it and answers a get without it. `between` adds messages before that.
fn after_a_succession(between: impl Fn(&mut Script, &Value)) -> Diagnosis {
    let mut script = Script::default();
    script.elect(1_000, 0, 1, &[1, 2, 3, 4]);
    let entry = script.put(2_000, 0, true);
    script.append(2_000, 0, &[1, 2, 3, 4], [1, 0, 0], &entry);
    script.0.datagrams.retain(|it| it.time < s(2) || it.from != Id(1));
    script.0.datagrams.iter_mut().filter(|it| it.time == s(2) && it.to == Id(1)).for_each(|it| it.fate = Fate::Cut);
    between(&mut script, &entry);
    script.elect(7_000, 1, 2, &[2, 3, 4]);
    script.append(7_100, 1, &[2, 3, 4], [2, 1, 1], &json!([]));
    script.read_wrongly(Origin::Empty)
}

#[test]
fn a_message_with_a_value_need_not_deliver_the_put() {
    let cause = after_a_succession(|script, entry| {
        script.send(3_000, 0, &[1, 2, 3, 4], 0, &json!({"type": "news", "Term": 1, "Done": entry}));
    });
    let guess = &cause.guesses[0].text;
    assert!(guess.contains("in `news` at 3.000 s") && guess.contains("do not show whether it stored"), "{guess}");
    assert_eq!(cause.guesses[0].claims, [Claim::MayLackPut]);
}

#[test]
fn a_story_tells_when_a_value_got_past_a_cut() {
    let cause = after_a_succession(|script, entry| script.append(3_000, 0, &[1], [1, 0, 1], entry));
    let story = guessed_story(&cause);
    assert_eq!(story[0], "`ae` of 0000 in term 1 carries its value at index 1 to 0002, 0003 and 0004; it misses 0001");
    let late = cause.evidence.iter().find(|it| it.text.ends_with("carries its value to 0001"));
    assert_eq!(late.unwrap().time_ns, Some(3_000_000_000));
}

#[test]
fn a_put_is_not_told_at_two_indices() {
    let cause = after_a_succession(|script, entry| script.append(3_000, 0, &[1, 2], [1, 5, 1], entry));
    assert!(!format!("{cause:?}").contains("index 6"), "{cause:?}");
}

#[test]
fn a_constant_field_is_no_index() {
    let cause = after_a_succession(|script, entry| {
        script.append(3_000, 0, &[1], [1, 0, 1], entry);
        script.send(4_000, 1, &[0], 0, &json!({"type": "pong", "Term": 1, "Applied": 7}));
    });
    assert!(!format!("{cause:?}").contains("Applied"), "{cause:?}");
}

#[test]
fn a_crash_has_its_place_or_else_what_was_printed_on_stdout() {
    let why = |code, words: &[&str]| {
        let found = diagnose(|scene| {
            scene.observed.replicas[2].death = Some(Death { exit_code: code, ..death(s(12), words) });
        });
        found[0].fact.split_once("12.000 s").unwrap().1.to_owned()
    };
    let traceback = ["Traceback:", "  File \"/app/raft.py\", line 3, in f", "KeyError: 'x'"];
    assert_eq!(why(Some(1), &traceback), " (exit status 1), at line 3 of raft.py: KeyError: 'x'");
    assert_eq!(
        why(Some(1), &["(stdout)", "up", "'x'"]),
        " (exit status 1): nothing on stderr; it last printed on stdout: 'x'"
    );
    assert!(why(None, &["(stdout)", "up"]).ends_with("nothing on stderr"));
    let printed = why(Some(0), &[&["(stdout)"], &traceback[..], &["bye"]].concat());
    assert!(printed.ends_with("it printed on stdout an error at line 3 of raft.py: KeyError: 'x'"), "{printed}");
}

#[test]
fn of_a_crash_and_an_incorrect_answer_the_earlier_one_comes_first() {
    let first = |incorrect: u64| {
        let found = diagnose(|scene| {
            scene.observed.replicas[2].death = Some(death(s(7), &[]));
            (scene.evidence.incorrect, scene.evidence.has_malformed) = (vec!["malformed message".to_owned()], true);
            (scene.counters.incorrect, scene.first_incorrect) = (1, Some(s(incorrect)));
        });
        kinds(&found)
    };
    assert_eq!(first(3), ["incorrect", "crash"]);
    assert_eq!(first(7), ["crash", "incorrect"]);
}
