//! Tests of the end of a failed run's output: its excerpt, its length, and that all of it is true.

use std::io::{BufRead, BufReader, Read};
use std::os::unix::process::CommandExt;

use rustix::process::{Pid, Signal, kill_process_group};

use super::*;

pub(super) fn trials() -> Vec<libtest_mimic::Trial> {
    let python = Need::python();
    Vec::from(trials!(
        python,
        [
            a_crash_shows_its_locals_and_the_debugger_stops_at_it,
            a_failure_is_short_and_has_the_value_that_decides,
            a_condition_has_the_outcome_and_the_values_of_its_test,
            an_operand_that_may_have_been_skipped_has_no_values,
            a_value_that_a_call_may_have_changed_is_left_out,
            the_leaders_condition_is_shown_rather_than_the_loop_that_waits_for_it,
            a_wrong_value_before_a_crash_is_the_cause,
            a_log_in_a_class_attribute_is_found,
            the_redirect_of_the_blamed_replica_is_shown,
            a_timeout_is_no_role,
            a_follower_that_answers_gets_is_blamed_before_an_early_ok,
            an_attempt_that_is_under_way_at_the_end_is_not_blamed,
            the_ok_for_gets_does_not_explain_unanswered_puts,
            a_getter_may_build_the_ok_for_puts,
            the_verdict_comes_before_the_only_replay_and_outlasts_ctrl_c,
        ]
    ))
}

pub(super) const KEEPS_FIRST_VALUE: (&str, &str) =
    ("self.store[entry[\"key\"]] = entry[\"value\"]", "self.store.setdefault(entry['key'], entry['value'])");
const KEEPS_VOTE: (&str, &str) = ("        self.voted_for = None\n", "");
pub(super) const REDIRECTS_SLOWLY: (&str, &str) = (
    "self.send(request[\"src\"], \"redirect\"",
    "time.sleep(0.01)\n            self.send(request[\"src\"], \"redirect\"",
);

/// Pastes the command after `Debug:`, and types `input`.
fn debug(student: &Student, output: &str, input: &str) -> String {
    student.run(output.lines().find_map(|it| it.strip_prefix("Debug: ")).unwrap(), input)
}

fn a_failure_is_short_and_has_the_value_that_decides() {
    let student = Student::new(CLASS, &[("[-self.majority]", "[0]")]);
    let output = student.run("./run -r ./3700kvstore dead-follower --virtual --seed 1", "");
    let (above, end) = output.split_at(output.find("FAILED dead-follower (seed 1): 6 of 10 puts unanswered").unwrap());
    assert_says(above, &["Seed: ", "## Correctness Checks", "## Over Time"], &["Guess", "did not recover"]);
    let parts =
        ["^ false: index = 5, self.commit_index = 5", "self.match_index = {'0000': 5, '0001': 11}", "- last ran at "];
    assert_says(why(end), &parts, &["assuming", "\n\n"]);
    assert!(end.lines().count() <= 20 && end.split_whitespace().count() <= 250, "{end}");
}

fn a_crash_shows_its_locals_and_the_debugger_stops_at_it() {
    let student =
        Student::new(CLASS, &[("self.store.get(entry[\"key\"], \"\")", "self.store[entry['MID']]"), REDIRECTS_SLOWLY]);
    let output = student.play(&json!({"requests": 15}));
    assert_says(
        why(&output),
        &[" in apply, replica ", "entry['MID'] = '", "entry = {'term': 1, 'op': 'get'"],
        &["self.port"],
    );
    let session = debug(&student, &output, "p entry['MID']\n");
    let mid = session.split_once("p entry['MID']\n").unwrap().1.lines().next().unwrap();
    assert_says(why(&output), &[&format!("entry['MID'] = {mid}")], &[]);
    assert_says(&session, &["after it crashed with KeyError"], &[]);
}

fn a_condition_has_the_outcome_and_the_values_of_its_test() {
    let timed_out =
        "self.role = 'timed_out'\n            if self.role == 'timed_out':\n                self.start_election()";
    let play = |edits: &[(&str, &str)]| {
        let student = Student::new(CLASS, edits);
        let output = student.play(&json!({"events": events(&[("kill_leader", 1.0)])}));
        assert_says(
            why(&output),
            &["true: message['voteGranted'] = False", ": false: message['src'] = '", "self.voted_for = '"],
            &[],
        );
        student.seen()
    };
    let seen = play(&[KEEPS_VOTE, REDIRECTS_SLOWLY]);
    assert_says(&seen, &["line 50: false: self.role = '", "line 49: true: self.deadline = "], &[]);
    let seen = play(&[KEEPS_VOTE, REDIRECTS_SLOWLY, ("self.start_election()", timed_out)]);
    assert_says(&seen, &["line 54: true: self.role = 'timed_out'"], &[]);
}

/// The output of a replica that never commits, because `condition` comes first in its test.
fn commits_if(condition: &str) -> String {
    let test = format!("if {condition} and index > self.commit_index");
    Student::new(CLASS, &[("if index > self.commit_index", &test)]).play(&json!({"requests": 15}))
}

fn an_operand_that_may_have_been_skipped_has_no_values() {
    // The result of `abs` is not recorded, so any operand may have decided.
    let output = commits_if("abs(self.term) < 0");
    assert_says(why(&output), &["^ false: self.term = "], &["self.commit_index = 0", "['term'] = "]);
}

fn a_value_that_a_call_may_have_changed_is_left_out() {
    let output = commits_if("(self.votes.add(index) or len(self.votes)) + self.term < index - 1000");
    assert_says(why(&output), &["^ false: index = "], &["self.votes = ", "len(self.votes) = ", "self.term = "]);
}

fn the_leaders_condition_is_shown_rather_than_the_loop_that_waits_for_it() {
    let edit = ("= max(self.match_index[peer]", "= min(self.match_index[peer]");
    let output = Student::new(CLASS, &[edit]).play(&json!({"requests": 15}));
    let leader = &output.split_once(" in on_append_reply, replica ").expect(&output).1[..4];
    assert_says(&output, &["^ false: index = 0, self.commit_index = 0", &format!("--break {leader}@")], &[]);
}

fn a_wrong_value_before_a_crash_is_the_cause() {
    let crashes = ("src, index = message", "assert len(self.log) < 55\n        src, index = message");
    let output =
        Student::new(CLASS, &[KEEPS_FIRST_VALUE, crashes]).play(&json!({"requests": 60, "lifetime": 6, "mix": 0.5}));
    assert_says(why(&output), &[" with the old value of put #", "self.store.setdefault("], &["crashed"]);
    assert_says(&output, &["Also: replica 0000 crashed"], &[]);
    assert_eq!(output.matches("INCORRECT: ").count(), 1, "{output}");
}

fn a_log_in_a_class_attribute_is_found() {
    let commits = "\"term\": self.term}\n            self.commit_index = len(self.log) - 1\n            self.apply()\n";
    let edits = [
        KEEPS_FIRST_VALUE,
        ("        self.log: list[dict[str, Any]] = [{\"term\": 0, \"op\": \"noop\"}]\n", ""),
        ("class Replica:\n", "class Replica:\n    log = [{'term': 0, 'op': 'noop'}]\n"),
        ("self.log.append(entry)", "self.log = self.log + [entry]"),
        ("\"term\": self.term}\n", commits),
    ];
    let student = Student::new(CLASS, &edits);
    let output = student.play(&json!({"requests": 60, "lifetime": 6, "mix": 0.5}));
    assert_says(why(&output), &["`self.log` got it"], &["no replica had"]);
    // The early `ok` has lost no put, so it is no cause, but it is recorded.
    let result = std::fs::read_to_string(student.folder.path().join("run.json")).unwrap();
    assert_says(&result, &["only 0002 had had it in `self.log`"], &["no replica had"]);
}

fn the_redirect_of_the_blamed_replica_is_shown() {
    let edits = [
        REDIRECTS_SLOWLY,
        ("self.voted_for: str", "self.old = None\n        self.voted_for: str"),
        ("= \"follower\", src", "= \"follower\", src\n        self.old = src"),
        ("= \"leader\", self.id", "= \"leader\", self.old or self.id"),
        ("elif self.role != \"leader\":", "elif self.leader != self.id:"),
    ];
    let student = Student::new(CLASS, &edits);
    for seed in 1..=4 {
        let changes = json!({"seed": seed, "requests": 10, "mix": 0.5, "end_wait": 0.5, "events": events(&[("kill_leader", 1.0)])});
        let output = student.play(&changes);
        let blamed = &why(&output).trim_start()[..4];
        let parts = [
            format!("{blamed} redirects clients to "),
            format!(" in on_request, replica {blamed} at "),
            format!("--break {blamed}@"),
        ];
        assert_says(&output, &parts.each_ref().map(String::as_str), &[]);
    }
}

fn a_follower_that_answers_gets_is_blamed_before_an_early_ok() {
    let answers = "if request['type'] == 'get' and self.role != 'leader':
            self.send(request['src'], 'ok', MID=request['MID'], value='')
        elif self.leader == BROADCAST:";
    let acknowledges = "if request['type'] == 'put':
                self.send(request['src'], 'ok', MID=request['MID'])
            else:
                self.pending[request['MID']] =";
    let edits = [
        ("if self.leader == BROADCAST:", answers),
        ("self.pending[request[\"MID\"]] =", acknowledges),
        // If a majority had the put, that alone would clear the early `ok`.
        ("first + BATCH]", "first + BATCH] if peer == self.peers[0] else []"),
        REDIRECTS_SLOWLY,
    ];
    // After a kill, clients ask a random replica.
    let changes = json!({"replicas": 5, "requests": 60, "mix": 0.7, "events": events(&[("kill_leader", 1.0)])});
    let output = Student::new(CLASS, &edits).play(&changes);
    assert_says(why(&output), &[" with an empty value", " as `leader`"], &["before a quorum", "must log a put first"]);
}

fn an_attempt_that_is_under_way_at_the_end_is_not_blamed() {
    // With the longer time, the retries queue up for seconds.
    for seconds in [0.005, 0.2] {
        let fails = format!(
            "elif request['type'] == 'get' and self.role == 'leader':
            time.sleep({seconds})
            self.send(request['src'], 'fail', MID=request['MID'])
        elif self.role != 'leader':"
        );
        let student = Student::new(CLASS, &[("elif self.role != \"leader\":", &fails)]);
        let output = student.play(&json!({"mix": 0.6, "lifetime": if seconds < 0.1 { 5 } else { 40 }}));
        assert_says(why(&output), &["got `fail` ", "all of them are gets"], &[]);
        let results = fs::read_to_string(student.folder.path().join("run.json")).unwrap();
        assert_says(&results, &[], &["\"kind\":\"unanswered\"", "does not lead"]);
    }
}

fn the_ok_for_gets_does_not_explain_unanswered_puts() {
    let (before, rest) = CLASS.split_once("            if request and entry[\"op\"] == \"put\":").unwrap();
    let source = format!("{before}{}", &rest[rest.find("        # After an entry").unwrap()..]);
    let ok = "self.send(request['src'], 'ok', MID=request['MID'], value=self.store.get(request['key'], ''))";
    let helper = format!("def read(self, request):\n        {ok}\n\n    def replicate(");
    for (answer, helper) in [(ok, "def replicate("), ("self.read(request)", &helper)] {
        let handler =
            format!("elif request['type'] == 'get':\n            {answer}\n        else:\n            entry = ");
        let edits = [("else:\n            entry = ", &*handler), ("def replicate(", helper)];
        let output = Student::new(&source, &edits).play(&json!({"requests": 15}));
        assert_says(why(&output), &["no put was ever answered"], &["never ran", " | "]);
    }
}

fn a_getter_may_build_the_ok_for_puts() {
    let (before, rest) = CLASS.split_once("if request and entry[\"op\"] == \"put\":").unwrap();
    let answer = "if request:\n                self.send(request['src'], **self.get_response(request))\n";
    let source = format!("{before}{answer}{}", &rest[rest.find("        # After an entry").unwrap()..]);
    let getter = "def get_response(self, request):
        return {'kind': 'ok', 'MID': request['MID'], 'value': self.store.get(request['key'], '')}

    def reset_timer(";
    let edits = [("def reset_timer(", getter), ("index > self.commit_index", "index < self.commit_index")];
    let output = Student::new(&source, &edits).play(&json!({"requests": 10}));
    assert_says(why(&output), &["| if index < self.commit_index", "never ran"], &[]);
}

fn a_timeout_is_no_role() {
    let numbered = [("self.role", "self.kind"), ("\"follower\"", "0"), ("\"candidate\"", "1"), ("= \"leader\"", "= 2")];
    let source = numbered.iter().fold(CLASS.to_owned(), |source, (old, new)| source.replace(old, new));
    let edits = [
        ("self.voted_for: str", "self.leader_timeout = random.uniform(0.5, 0.9)\n        self.voted_for: str"),
        ("time.time() + random.uniform(0.5, 0.9)", "time.time() + self.leader_timeout"),
        (
            "if self.leader == BROADCAST:",
            "if request['type'] == 'get':\n            return\n        if self.leader == BROADCAST:",
        ),
    ];
    let output = Student::new(&source, &edits).play(&json!({"seed": 2, "requests": 60, "lifetime": 6, "mix": 0.5}));
    assert_says(&output, &["true: request['type'] = 'get'"], &["rule of Raft", "leader_timeout"]);
}

fn the_verdict_comes_before_the_only_replay_and_outlasts_ctrl_c() {
    // In a replay, the replicas start only when the test lets them.
    let waits = "open('starts', 'a').write('x')\nwhile sys.gettrace() and not __import__('os').path.exists('go'):\n    pass\nBATCH = 40";
    let student = Student::new(CLASS, &[("[-self.majority]", "[0]"), ("BATCH = 40", waits)]);
    let command = "./run -r ./3700kvstore dead-follower --virtual --seed 1";
    let mut bench = student.command(command).process_group(0).stdout(Stdio::piped()).spawn().unwrap();
    let mut output = BufReader::new(bench.stdout.take().unwrap());
    assert!(output.by_ref().lines().any(|it| it.unwrap().starts_with("FAILED dead-follower")));
    kill_process_group(Pid::from_child(&bench), Signal::INT).unwrap();
    fs::write(student.folder.path().join("go"), "").unwrap();
    let rest = std::io::read_to_string(output).unwrap();
    assert_says(why(&rest), &["did not recover", "the search for the cause was interrupted"], &["other messages"]);
    assert_eq!(bench.wait().unwrap().code(), Some(1));

    fs::remove_file(student.folder.path().join("starts")).unwrap();
    student.run(command, "");
    assert_eq!(fs::read_to_string(student.folder.path().join("starts")).unwrap().len(), 2 * 3);
}
