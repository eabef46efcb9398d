//! Tests that the excerpt leads from a symptom to the line that decided.

use super::excerpts::REDIRECTS_SLOWLY;
use super::*;

pub(super) fn trials() -> Vec<libtest_mimic::Trial> {
    let mut all = Vec::from(trials!(
        Need::python(),
        [
            the_timer_explains_a_missing_election_and_other_mistakes_do_not,
            a_value_is_followed_into_another_file,
            an_early_answer_leads_to_the_commit_index,
            an_answer_from_a_stale_store_has_the_state_of_the_log,
            a_follower_that_confirms_without_logging_is_shown,
            a_refusal_is_followed_into_its_sender_in_any_format,
            a_crash_in_a_batch_names_the_message_that_was_handled,
            a_suite_explains_each_cause_once,
            a_comparison_with_a_constant_explains_a_missing_election,
            a_default_of_a_class_is_not_set_by_the_line_that_makes_the_object,
            a_case_is_shown_only_if_it_drops_the_message,
            a_malformed_answer_is_no_silence,
            a_literal_datagram_without_a_field_is_shown,
            the_branch_that_forgets_a_request_is_shown,
            elections_do_not_explain_ignored_requests,
            a_guard_that_drops_requests_leads_to_what_it_waits_for,
            a_value_that_is_no_string_leads_to_its_lookup,
            a_wait_is_shown_only_if_its_timeout_matters,
        ]
    ));
    all.extend(trials!(Need::python(), [a_slow_timer_is_not_blamed_in_a_storm_of_redirects]).map(crate::needs::slow));
    all
}

const WAITS_FOR_COMMIT: &str = "self.pending[request[\"MID\"]] = {**request, \"term\": self.term}\n";

/// Plays a test in which the leader is killed.
fn killed(edits: &[(&str, &str)], time: f64, mix: f64) -> String {
    let student = Student::new(CLASS, &[edits, &[REDIRECTS_SLOWLY]].concat());
    student.play(&json!({"requests": 60, "clients": 3, "mix": mix, "events": events(&[("kill_leader", time)])}))
}

fn the_timer_explains_a_missing_election_and_other_mistakes_do_not() {
    let answers_at_once = (WAITS_FOR_COMMIT, "self.send(request['src'], 'ok', MID=request['MID'])\n");
    for other in [answers_at_once, ("self.log.append(entry)", "self.log += [entry, entry]")] {
        let output = killed(&[("random.uniform(0.5, 0.9)", "500"), other], 0.5, 0.0);
        let parts = ["did not recover", "self.deadline = time.time() + 500", "^ false: self.deadline = ", " (in 49"];
        assert_says(why(&output), &parts, &["before a quorum", "[entry, entry]"]);
    }
}

fn a_slow_timer_is_not_blamed_in_a_storm_of_redirects() {
    let edits = [("random.uniform(0.5, 0.9)", "random.uniform(1.2, 1.4)"), ("[-self.majority]", "[0]")];
    let config = json!({"requests": 60, "mix": 0.0, "events": events(&[("kill_leader", 0.5)])});
    assert_says(why(&Student::new(CLASS, &edits).play(&config)), &["values()])[0]"], &["self.deadline"]);
}

fn a_value_is_followed_into_another_file() {
    let edits =
        [("import time\n", "import time, timers\n"), ("time.time() + 1 + random.uniform(0, 0.4)", "timers.first()")];
    let student = Student::new(CLASS, &edits);
    let timers = "import time\ndef first():\n    return (time.time()\n        + 500)\n";
    fs::write(student.folder.path().join("timers.py"), timers).unwrap();
    let parts = ["self.deadline = timers.first()", "::: timers.py:3 in first", "return (time.time()", "+ 500)"];
    assert_says(why(&student.play(&json!({}))), &parts, &["(\"get\", \"put\")"]);
}

fn an_early_answer_leads_to_the_commit_index() {
    let advances = format!("{WAITS_FOR_COMMIT}            self.advance()\n");
    let tested = "if index > self.commit_index and self.log[index][\"term\"] == self.term:\n            self.commit_index = index\n    ";
    let edits = [
        ("index = sorted", "self.advance()\n\n    def advance(self):\n        index = sorted"),
        ("[-self.majority]", "[-1]"),
        (tested, "self.commit_index=max(index, self.commit_index)\n"),
        (WAITS_FOR_COMMIT, &advances),
    ];
    let output =
        Student::new(CLASS, &edits).play(&json!({"events": events(&[("isolate_leader", 0.5), ("part_end", 2.0)])}));
    assert_says(
        why(&output),
        &[
            " in advance, replica ",
            "values()])[-1]",
            "self.match_index = {",
            " from 3 to 4",
            "true: self.last_applied = 3",
        ],
        &[],
    );
}

fn an_answer_from_a_stale_store_has_the_state_of_the_log() {
    let answers = "elif request['type'] == 'get':
            self.send(request['src'], 'ok', MID=request['MID'], value=self.store.get(request['key'], ''))
        else:\n            entry =";
    let output =
        killed(&[("index))\n        self.apply()", "index))"), ("else:\n            entry =", answers)], 2.0, 0.7);
    let parts = ["self.store.get(request['key']", "`self.last_applied` = 0", "`self.log` = a list of "];
    assert_says(why(&output), &parts, &["= entry[\"value\"]"]);
}

fn a_follower_that_confirms_without_logging_is_shown() {
    let confirms = "if len(self.log) == 1:
            return self.send(src, 'AppendEntriesReply', term=self.term, success=True, matchIndex=index + len(message['entries']))
        if index >= len";
    let output = killed(&[("if index >= len", confirms)], 2.0, 0.4);
    assert_says(why(&output), &[" in on_append, replica ", "true: len(self.log) = 1"], &[]);
}

fn a_refusal_is_followed_into_its_sender_in_any_format() {
    let marks = |source: &str| {
        let student = Student::new(source, &[(">= (self.log[-1]", "< (self.log[-1]")]);
        assert_says(why(&student.play(&json!({}))), &["< (self.log[-1]", "message['lastLogIndex'] = 0"], &[]);
        // Only the numbers of the lines may differ.
        student.seen().split("line ").map(|it| it.trim_start_matches(char::is_numeric)).collect::<String>()
    };
    let other = CLASS.replace(" = ", "=").replace(" += ", "+=").replace(", term=", ",  # granted = (\n term=");
    assert_eq!(marks(CLASS), marks(&other.replace("-> None:\n", "-> None:\n        '''\ndef f():\n granted = 1'''\n")));
}

fn a_crash_in_a_batch_names_the_message_that_was_handled() {
    let batches = "time.sleep(0.1)
                batch = []
                while select.select([self.socket], [], [], 0)[0]:
                    batch.append(json.loads(self.socket.recv(65535)))
                for message in batch:
                    self.receive(message)";
    let edits = [("self.receive(json.loads(self.socket.recv(65535)))", batches), ("[\"leaderCommit\"]", "['commit']")];
    let output = Student::new(CLASS, &edits).play(&json!({"start_wait": 1, "requests": 300}));
    assert_says(why(&output), &["was handling `AppendEntries`", " in `send_entries`"], &["had just read"]);
}

fn a_suite_explains_each_cause_once() {
    let student = Student::new(CLASS, &[("[\"leaderCommit\"]", "['commit']")]);
    let output = student.run("./run -r ./3700kvstore election put get --virtual --seed 1", "");
    assert_eq!(["Traceback", "--> ", "as for election"].map(|it| output.matches(it).count()), [1, 1, 2], "{output}");
    assert_says(&output, &["The cause shown for election also fails put and get."], &[]);
}

fn a_comparison_with_a_constant_explains_a_missing_election() {
    let waits = "elif self.leader == BROADCAST:\n                    self.start";
    let output = killed(&[("else:\n                    self.start", waits)], 1.0, 0.4);
    assert_says(why(&output), &["^ false: self.leader = '0002'"], &["message[\"type\"]"]);
}

fn a_default_of_a_class_is_not_set_by_the_line_that_makes_the_object() {
    let edits = [
        ("class Replica:\n", "class Replica:\n    asked_at = None\n"),
        ("self.term += 1", "self.term += time.time() - self.asked_at"),
        ("Replica(int", "node = Replica(int"),
        (").run()", ")\n    node.run()"),
    ];
    assert_says(why(&Student::new(CLASS, &edits).play(&json!({}))), &["self.asked_at = None"], &["node = "]);
}

fn a_case_is_shown_only_if_it_drops_the_message() {
    let cases = "match message['type']:
            case 'AppendEntries':
                self.on_append(message)
            case 'RequestVote':
                self.on_request_vote(message)
            case 'RequestVoteReply':
                self.on_vote(message)
            case 'AppendEntriesReply':
                self.on_append_reply(message)";
    let table = "handlers[message[\"type\"]](message)";
    let output = killed(&[(table, cases), ("[-self.majority]", "[0]")], 1.0, 0.4);
    assert_says(why(&output), &["^ false: index = 0"], &["case "]);
    let output = Student::new(CLASS, &[(table, &cases.replace("RequestVoteReply", "Vote"))]).play(&json!({}));
    assert_says(why(&output), &["case 'Vote':", "^ false: message['type'] = 'RequestVoteReply'"], &[]);
    let guarded = cases.replace("'RequestVoteReply'", "'RequestVoteReply' if self.term < 0");
    assert_says(why(&Student::new(CLASS, &[(table, &guarded)]).play(&json!({}))), &["Reply', self.term = "], &[]);
}

fn a_malformed_answer_is_no_silence() {
    let edits = [("\"redirect\", MID", "'redirect', leader=None, MID"), ("elif self.role != \"leader\"", "elif True")];
    let output = Student::new(CLASS, &edits).play(&json!({}));
    assert_says(&output, &["leader=None", "sent 30 malformed messages"], &["clients nothing", "answered no client"]);
}

fn the_branch_that_forgets_a_request_is_shown() {
    let student = Student::new(FUNCTIONS, &[("reads.append((s.round + 1, len(log), msg))", "pass")]);
    assert_says(why(&student.play(&json!({}))), &[" in got_request, ", "^ true: msg['type'] = 'get'"], &["post("]);
}

fn a_literal_datagram_without_a_field_is_shown() {
    let sends = r#"self.socket.sendto(b'{"type": "ok"}', ("localhost", self.port))"#;
    let output = Student::new(CLASS, &[("self.on_request(message)", sends)]).play(&json!({}));
    assert_says(why(&output), &["| self.socket.sendto(b'"], &[]);
}

fn elections_do_not_explain_ignored_requests() {
    let edits = [("self.on_request(message)", "pass"), ("uniform(0.5, 0.9)", "uniform(0.05, 0.1)")];
    let output = Student::new(CLASS, &edits).play(&json!({}));
    assert_says(
        why(&output),
        &["and ignored it", "^ true: message['type'] = 'put'"],
        &["self.deadline", "election timer"],
    );
    let keeps = ("self.on_request(message)", "self.later = [*getattr(self, 'later', []), lambda: message]");
    assert_says(why(&Student::new(CLASS, &[keeps]).play(&json!({}))), &["never answered"], &["neither kept"]);
}

fn a_guard_that_drops_requests_leads_to_what_it_waits_for() {
    let guard = "if self.role == 'leader' and self.commit_index == 0:
            return
        if self.leader == BROADCAST:";
    let edits =
        [("if self.leader == BROADCAST:", guard), ("if index > self.commit_index", "if index < self.commit_index")];
    let output = Student::new(CLASS, &edits).play(&json!({}));
    assert_says(why(&output), &["and ignored it", "self.commit_index == 0", "if index < self.commit_index"], &[]);
}

fn a_value_that_is_no_string_leads_to_its_lookup() {
    let answers = "elif request['type'] == 'get':
            value = self.store.get(request['MID'])
            self.reply(request, value)
        else:\n            entry =";
    let sends = "def reply(self, request, value):
        self.send(request['src'], 'ok', MID=request['MID'], value=value)\n\n    def run";
    let output = Student::new(CLASS, &[("else:\n            entry =", answers), ("def run", sends)]).play(&json!({}));
    assert_says(why(&output), &["value = self.store.get("], &["elif "]);
}

fn a_wait_is_shown_only_if_its_timeout_matters() {
    let select = "if select.select([self.socket], [], [], max(0, self.deadline - time.time()))[0]:";
    let waits = (
        select,
        "ready = select.select([self.socket], [], [], 0.1 if self.leader == self.id else 0.5)[0]\n            if ready:",
    );
    let never_elects = ("self.start_election()", "pass");
    let output = Student::new(CLASS, &[waits, never_elects]).play(&json!({"requests": 0}));
    assert_says(why(&output), &[], &["ready"]);
    let late =
        include_str!("../patches/with_roles.py").replacen("= election_deadline()", "= election_deadline() + 60", 1);
    assert_says(why(&Student::new(&late, &[]).play(&json!({}))), &["+ 60", "select.select("], &["if kind in"]);
    let only_if_idle = ("if time.time() >= self.deadline", "elif time.time() >= self.deadline");
    assert_says(why(&killed(&[waits, only_if_idle], 1.0, 0.4)), &["ready = select", "if ready:"], &[]);
}
