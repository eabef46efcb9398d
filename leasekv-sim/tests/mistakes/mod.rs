//! Tests that the simulator diagnoses common programming mistakes. Each test runs a small Python replica with one
//! deliberate bug, and checks that the simulator's first diagnosis points to that bug.
//!
//! `raft.py` is the bug-free replica. `replica.py` has a subclass of it for each bug.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use serde_json::{Value, json};

use crate::child;
use crate::needs::{self, Need, trials};

pub(crate) fn trials() -> Vec<libtest_mimic::Trial> {
    let python = Need::python();
    let mut all = Vec::from(trials!(
        python,
        [
            a_refused_put_takes_effect,
            an_exit_shows_what_was_printed_on_stdout,
            a_crash_keeps_its_tabs_and_gets_no_advice_on_elections,
            a_deposed_leader_answers_a_get,
            an_unclear_reply_is_no_confirmation,
            a_candidate_that_names_itself_does_not_lead,
            a_silent_replica_is_not_called_blocked,
            redirects_between_replicas_are_called_so,
            mistakes_in_the_hello,
            mistakes_in_elections,
            other_styles_of_messages,
            an_inherited_put_is_never_answered,
            an_earlier_leader_lacked_a_put,
            a_value_is_read_too_early
        ]
    ));
    all.extend(trials!(python, [mistakes_in_answers, mistakes_in_replication]).map(needs::slow));
    all
}

/// A test case: (name of the mistake, expected kind of diagnosis, substrings that the diagnosis must contain). If the
/// simulator reports several diagnoses, only the first is checked.
type Mistake = (&'static str, &'static str, &'static [&'static str]);

/// Simulates faulty replicas for a few seconds of virtual time, and returns the results. `mistake` selects the bug, and
/// `changes` overrides keys of the config.
fn play(mistake: &str, changes: &Value) -> Value {
    play_with_output(mistake, changes).0
}

/// Like [`play`], but also returns what the simulator has printed.
fn play_with_output(mistake: &str, changes: &Value) -> (Value, String) {
    let folder = tempfile::tempdir().unwrap();
    let mut config = json!({
        "lifetime": 5, "start_wait": 2, "end_wait": 1, "replicas": 5, "requests": 60, "mix": 0.4, "max_packets": 6000,
        "seed": 1, "tests": {"maximum_get_generation_fail_fraction": 0.5, "benchmarks": {
            "total_msgs": [300, 1000, 5000], "failures": [1, 2, 5],
            "duplicates": [1, 2, 5], "median_latency": [0.001, 0.005, 0.05]
        }}
    });
    let changes = changes.as_object().unwrap().clone();
    config.as_object_mut().unwrap().extend(changes);
    fs::write(folder.path().join("short.json"), config.to_string()).unwrap();
    let program = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/mistakes/replica.py");
    let output = child::command(env!("CARGO_BIN_EXE_leasekv-sim"))
        .args(["short.json", "--virtual", "--silence", "--json", "run.json", "-r"])
        .arg(program)
        .env("MISTAKE", mistake)
        .current_dir(&folder)
        .output()
        .unwrap();
    let result = fs::read_to_string(folder.path().join("run.json"));
    let result = result.unwrap_or_else(|_| panic!("{mistake}: {output:?}"));
    (serde_json::from_str(&result).unwrap(), String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Runs a replica with each of the bugs in `mistakes`, and checks the simulator's first diagnosis. As a control, the
/// bug-free replica must pass without any diagnosis.
fn check(changes: &Value, mistakes: &[Mistake]) {
    let correct = play("Raft", changes);
    assert_eq!(correct["passed"], true, "{correct:#}");
    assert_eq!(correct["causes"], json!([]));
    for (mistake, kind, says) in mistakes {
        let result = play(mistake, changes);
        let cause = &result["causes"][0];
        assert_eq!(cause["kind"], **kind, "{mistake}: {result:#}");
        let text = cause["text"].as_str().unwrap();
        for part in *says {
            assert!(text.contains(part), "{mistake}: {part:?} is not in {text:?}");
        }
        assert_only_facts(cause);
        assert_eq!(text.contains("at random"), *mistake == "SameTimeout", "{mistake}: {text}");
        if *kind == "message_storm" {
            let mut others = result["causes"].as_array().unwrap().iter().skip(1);
            assert!(others.all(|it| it["hint"] == true), "requests in flight are no cause: {result:#}");
        }
        if text.contains(" was sent that put's value in ") {
            let story = cause["evidence"].to_string();
            for part in ["from its client", "is confirmed by", "acknowledges put", "begins to lead", "answers get"] {
                assert!(story.contains(part), "{mistake}: {part:?} is not in {story}");
            }
        }
    }
}

/// Checks that the fact of a cause has none of the words that need a reading of the replicas' own messages.
fn assert_only_facts(cause: &Value) {
    let fact = cause["fact"].as_str().unwrap();
    assert_says(fact, &[], &["in term", "index", "vote", "commit", " led ", "to lead", "heartbeat", "its log"]);
}

fn mistakes_in_the_hello() {
    check(
        &json!({}),
        &[
            ("HelloWithoutLeader", "no_hello", &["the first message of 0000 is malformed: no `leader`"]),
            ("HelloWithNull", "no_hello", &["`leader` is not a string"]),
            ("HelloAsDictionary", "no_hello", &["use `json.dumps`"]),
            ("HelloEncodedTwice", "no_hello", &["`json.dumps` was called twice"]),
            ("SpeaksAtOnce", "late_hello", &[" sent a message too early: to 00", "wait a second"]),
        ],
    );
}

fn mistakes_in_answers() {
    check(
        &json!({}),
        &[
            ("AnswersPort", "incorrect", &["`dst` is not four hexadecimal digits but \"33000\""]),
            ("AnswersItself", "misdirected_answer", &[" to itself at ", "the `src` of the request"]),
            ("WrongClient", "incorrect", &["answer to 00", " has the MID ", " of a request by 00"]),
            ("OtherMid", "incorrect", &[" has the MID ", " of a request by 00"]),
            ("NoMid", "incorrect", &["no `MID`: {"]),
            ("LowerCaseMid", "incorrect", &["no `MID`: {"]),
            ("LowerCaseClient", "incorrect", &["IDs have upper-case letters"]),
            ("WrongType", "incorrect", &["`success` is not ok, redirect or fail"]),
            ("NoValue", "incorrect", &["without a string as `value`"]),
            ("LeaderAsNumber", "incorrect", &["`leader` is not a string: {"]),
            ("AnswersOnlyPuts", "unanswered", &["left no put but "]),
        ],
    );
}

fn mistakes_in_replication() {
    check(
        &json!({}),
        &[
            ("AnswersBeforeQuorum", "early_answer", &["3 of 5 replicas must have a put"]),
            ("StopsAnswering", "unanswered", &["no put was acknowledged since ", "never acknowledged the put"]),
            ("FailsUpdates", "repeated_fails", &["all of them are puts that update an existing key"]),
            ("SendsNothing", "no_answers", &["nobody sent anything"]),
            ("IgnoresCandidates", "no_answers", &["nobody answered `elect`"]),
            ("CountsNoVotes", "no_answers", &["got answers from a majority", "and did not lead"]),
            ("OneValue", "incorrect", &["what the last put to the same key has stored"]),
            ("RepeatsPuts", "incorrect", &["the old value of put #", "applied an old put again"]),
            ("ManyHeartbeats", "message_storm", &["which ended the run; 50 % `append` mostly by "]),
            ("SameTimeout", "no_answers", &["draw each election timeout at random"]),
            ("Exits", "crash", &[" with status 0, though a replica must run until it is killed"]),
        ],
    );
    let killed = json!({"events": [{"type": "kill_non_leader", "time": 1}]});
    let waits: Mistake = ("WaitsForAll", "no_recovery", &["without waiting for dead replicas"]);
    check(&killed, &[waits]);
    let late = json!({"events": [{"type": "kill_non_leader", "time": 3.5}]});
    check(&late, &[("StopsAnswering", "unanswered", &["no put was acknowledged since "])]);
    let again: Mistake = ("SendsOnce", "unanswered", &["must be sent again"]);
    check(&json!({"drops": 0.2}), &[again]);
    let slow = json!({"latency": {"type": "exponential", "mean_ms": 5, "max_ms": 200}});
    let two: Mistake = ("QuorumOfTwo", "early_answer", &["only 0002 and 0003 can have confirmed it"]);
    check(&slow, &[two]);
}

fn mistakes_in_elections() {
    check(
        &json!({"events": [{"type": "kill_leader", "time": 4}]}),
        &[
            ("NoElections", "no_recovery", &["to another replica after ", "must start an election"]),
            ("ForgetsLog", "incorrect", &["an empty value", "it dropped the entry"]),
            ("OtherNames", "incorrect", &[" was sent that put's value in ", "began to lead in term 2"]),
            ("VotesOnceEver", "no_recovery", &["nobody answered `elect`", "a new vote in each new term"]),
            ("IgnoresClients", "unanswered", &["a non-leader must answer, too, with `redirect`"]),
            ("ErrorInSecondElection", "crash", &["KeyError: 'lastTerm'"]),
        ],
    );
    let rare: Mistake = ("RareHeartbeats", "silent_leader", &["leaders send too few heartbeats"]);
    check(&json!({"requests": 4, "mix": 0}), &[rare]);
}

fn other_styles_of_messages() {
    let why = |mistake, changes: &Value| play(mistake, changes)["causes"][0]["text"].as_str().unwrap().to_owned();
    for (mistake, parts) in [
        ("RefusesInWords", &["were refusals (`vote` with `granted: \"no\"`)"][..]),
        ("RefusesUnclearly", &["`elect` got "]),
        ("WinsOnlyPreVotes", &["no `elect` won a majority"]),
        ("VotesToItself", &["sent `vote` to itself at "]),
        ("KeepsItsTimer", &["must reset its timer when it starts an election"]),
    ] {
        assert_says(&why(mistake, &json!({})), parts, &["count the votes", "name itself"]);
    }
    let killed = json!({"events": [{"type": "kill_non_leader", "time": 1}]});
    // If nobody names the leader, the bench kills it unknowingly. Its successor has never committed, so the cause is open.
    for (mistake, says) in [
        ("NamesNoLeader", "a put that a majority has must be committed"),
        ("AlwaysNamesItself", "without waiting for dead replicas"),
    ] {
        assert_says(&why(mistake, &killed), &[says], &["claimed", "two leaders"]);
    }
}

/// Plays a replica that gives a wrong value, and returns the text of its cause. `When:` must be the time of that answer.
fn why_wrong(mistake: &str, changes: &Value) -> String {
    let (result, said) = play_with_output(mistake, changes);
    let line = |label| said.lines().find_map(|it| it.strip_prefix(label)).unwrap_or_else(|| panic!("{said}"));
    let [why, when] = ["Why:  at ", "When: at "].map(line);
    let seconds = |text: &str| text.split(' ').next().unwrap().parse::<f64>().unwrap();
    assert!((seconds(why) - seconds(when)).abs() < 0.001, "{why}\n{when}");
    result["causes"][0]["text"].as_str().unwrap().to_owned()
}

fn assert_says(why: &str, parts: &[&str], never: &[&str]) {
    assert!(parts.iter().all(|part| why.contains(part)), "{parts:?} are not all in {why:?}");
    assert!(!never.iter().any(|part| why.contains(part)), "one of {never:?} is in {why:?}");
}

fn a_deposed_leader_answers_a_get() {
    // After each kill, clients ask a random replica, and some reach the first leader.
    let changes = json!({"replicas": 7, "requests": 200, "mix": 0.6, "max_packets": 20000, "events": [
        {"type": "isolate_leader", "time": 0.5},
        {"type": "kill_leader", "time": 1.5},
        {"type": "kill_leader", "time": 3.5},
    ]});
    let why = why_wrong("NeverStepsDown", &changes);
    let parts = [" still leads in term 1, though ", " has led in term ", "must hear from a majority"];
    assert_says(&why, &parts, &["without that put", "vote only", "no vote"]);
}

fn an_earlier_leader_lacked_a_put() {
    let events = |[split, heal, kill]: [f64; 3]| json!([{"type": "part_easy", "time": split}, {"type": "part_end", "time": heal}, {"type": "kill_leader", "time": kill}]);
    let wrong_value = json!({"seed": 19, "requests": 40, "mix": 0.3, "events": events([0.2, 2.0, 2.8])});
    let storm = json!({"seed": 16, "requests": 30, "events": events([0.5, 2.5, 3.3])});
    for changes in [wrong_value, storm] {
        let result = play("ComparesNoLogs", &changes);
        let parts = [" without the acknowledged put #", "at least as up to date"];
        assert_says(
            result["causes"][0]["text"].as_str().unwrap(),
            &parts,
            &["dropped the entry", "go back in its log"],
        );
    }
}

fn an_unclear_reply_is_no_confirmation() {
    let changes = json!({"drops": 0.2, "requests": 100, "events": [{"type": "kill_non_leader", "time": 3}]});
    let why = play("RefusesByIndex", &changes)["causes"][0]["text"].take();
    assert_says(why.as_str().unwrap(), &["do not show whether they accept it"], &["makes a majority", "dead replicas"]);
}

fn a_value_is_read_too_early() {
    let changes =
        json!({"seed": 2, "requests": 200, "clients": 1, "mix": 0.5, "events": [{"type": "kill_leader", "time": 1}]});
    let why = why_wrong("ReadsOnArrival", &changes);
    assert_says(&why, &["before it acknowledged that put", "when its answer is sent"], &["did not apply"]);
}

fn an_inherited_put_is_never_answered() {
    // With this seed, the client also has a second put with the same value open, which was redirected at first.
    let changes =
        json!({"seed": 3, "requests": 200, "clients": 1, "mix": 0.5, "events": [{"type": "kill_leader", "time": 2}]});
    let why = why_wrong("AnswersNothingInherited", &changes);
    let parts = ["; nobody ever acknowledged it. ", " began to lead in term 2", "its client was not told"];
    assert_says(&why, &parts, &["in the order", "redirect"]);
}

fn a_refused_put_takes_effect() {
    let why = why_wrong("FailsButStores", &json!({"requests": 200, "clients": 1, "mix": 0.5, "max_packets": 500}));
    assert_says(&why, &["answered with redirect or fail must have no effect"], &["nobody ever"]);
}

fn a_candidate_that_names_itself_does_not_lead() {
    let (result, said) =
        play_with_output("NamesItselfToVoters", &json!({"events": [{"type": "kill_leader", "time": 2}]}));
    let cause = &result["causes"][0];
    assert_only_facts(cause);
    let guess = &cause["guesses"][0];
    assert_says(guess["assumes"].as_str().unwrap(), &["`request_rpc` asks for votes"], &[]);
    assert_says(guess["text"].as_str().unwrap(), &["nobody answered `request_rpc`"], &[]);
    assert_says(&said, &[], &["to lead in", "two leaders", "\nalso "]);
    let chart = said.lines().find_map(|line| line.strip_prefix("leader   ")).unwrap();
    let drawn: BTreeSet<char> = chart.chars().filter(char::is_ascii_digit).collect();
    assert_eq!(drawn.len(), 1, "{said}");
}

fn a_silent_replica_is_not_called_blocked() {
    let result = play("StaysCandidate", &json!({}));
    let cause = &result["causes"][0];
    let parts = [" has answered nothing since ", "its last message to a replica was `elect` at "];
    assert_says(cause["fact"].as_str().unwrap(), &parts, &[]);
    assert_says(cause["text"].as_str().unwrap(), &[], &["blocked", "socket", "recv"]);
}

fn redirects_between_replicas_are_called_so() {
    let result = play("RedirectsReplicas", &json!({"max_packets": 500}));
    assert_says(result["causes"][0]["fact"].as_str().unwrap(), &["`redirect` messages go to replicas"], &[]);
}

fn a_crash_keeps_its_tabs_and_gets_no_advice_on_elections() {
    let folder = tempfile::tempdir().unwrap();
    let program = folder.path().join("replica.py");
    let hello = "import json, socket, sys, time
hello = json.dumps({'src': sys.argv[2], 'dst': 'FFFF', 'leader': 'FFFF', 'type': 'hello'})
socket.socket(type=socket.SOCK_DGRAM).sendto(hello.encode(), ('localhost', int(sys.argv[1])))
time.sleep(1)";
    let crash = "exit('java.lang.NullPointerException\\n\\tat Replica.main(Replica.java:7)')";
    for (start, time) in [("", None), ("", Some("--virtual")), (hello, Some("--virtual"))] {
        crate::programs::write(&program, &format!("#!/usr/bin/env python3\n{start}\n{crash}\n"), 0o755);
        let mut bench = child::command(env!("CARGO_BIN_EXE_leasekv-sim"));
        bench.args(["election", "--silence", "-r"]).arg(&program).args(time).current_dir(&folder);
        let said = String::from_utf8(bench.output().unwrap().stdout).unwrap();
        assert_says(&said, &[" crashed at ", "        at Replica.main("], &["\u{FFFD}", "Also:", "an election"]);
    }
}

fn an_exit_shows_what_was_printed_on_stdout() {
    let folder = tempfile::tempdir().unwrap();
    let program = folder.path().join("replica.py");
    crate::programs::write(&program, "#!/usr/bin/env python3\nprint('cannot read', 'term')\nexit(1)\n", 0o755);
    for time in [None, Some("--virtual")] {
        let mut bench = child::command(env!("CARGO_BIN_EXE_leasekv-sim"));
        let output = bench.args(["election", "--silence", "-r"]).arg(&program).args(time).output().unwrap();
        assert_says(&String::from_utf8_lossy(&output.stdout), &["it last printed on stdout: cannot read term"], &[]);
    }
}
