//! Tests of what the output says about the inside of Python replicas. Each plays a correct replica of `tests/patches`
//! with a few edits, and looks for the lines and variables of the mistake.

mod blame;
mod excerpts;
mod slices;
mod storms;
mod terminal;

use std::fs;
use std::io::Write as _;
use std::path::Path;
use std::process::{Command, Stdio};

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::child;
use crate::needs::{Need, trials};

pub(crate) fn trials() -> Vec<libtest_mimic::Trial> {
    let python = Need::python();
    let mut all = Vec::from(trials!(
        python,
        [
            a_leader_without_a_majority_shows_the_line_that_counts,
            a_caught_exception_has_its_line,
            a_stuck_candidate_still_reads,
            logs_differ_since_the_line_that_truncates,
            a_put_that_only_came_by_was_never_stored,
            a_storm_has_the_line_that_sends_it,
            the_branch_behind_the_read_never_ran,
            a_malformed_message_has_the_line_that_queued_it,
            a_broken_rule_is_a_hint_unless_it_concerns_the_failure,
            harmless_styles_break_no_rule,
            elections_go_on_while_leaders_never_step_down,
            a_line_after_an_early_return_is_skipped_by_its_condition,
            an_answer_to_the_wrong_receiver_is_shown,
            missing_variables_are_announced,
            a_passing_run_gets_no_finding,
            the_verdict_and_the_grades_tell_of_a_skipped_kill,
            the_manual_shows_a_real_session
        ]
    ));
    all.extend(blame::trials());
    all.extend(excerpts::trials());
    all.extend(slices::trials());
    all.extend(storms::trials());
    all.extend(terminal::trials());
    all
}

const CLASS: &str = include_str!("../patches/with_class.py");
const FUNCTIONS: &str = include_str!("../patches/with_functions.py");

/// A replica with a mistake, in a folder of its own.
struct Student {
    source: String,
    folder: TempDir,
}

impl Student {
    fn new(source: &str, edits: &[(&str, &str)]) -> Student {
        let source = edits.iter().fold(source.to_owned(), |source, (old, new)| {
            assert_eq!(source.matches(old).count(), 1, "{old}");
            source.replace(old, new)
        });
        let folder = TempDir::new().unwrap();
        crate::programs::write(&folder.path().join("3700kvstore"), &source, 0o755);
        Student { source, folder }
    }

    /// Such as "line 12", for the only line that contains `text`.
    fn line(&self, text: &str) -> String {
        assert_eq!(self.source.matches(text).count(), 1, "{text}");
        format!("line {}", self.source.lines().position(|it| it.contains(text)).unwrap() + 1)
    }

    /// A command of the bench as it would be typed.
    fn command(&self, command: &str) -> Command {
        let mut bench = child::command(env!("CARGO_BIN_EXE_leasekv-sim"));
        bench.args(command.split(' ').skip(1)).env("LEASEKV_COMMAND", "./run").current_dir(&self.folder);
        bench
    }

    /// Runs a command, and returns the output.
    fn run(&self, command: &str, input: &str) -> String {
        let mut child = self.command(command).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        child.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
        String::from_utf8(child.wait_with_output().unwrap().stdout).unwrap()
    }

    /// Plays a short config with these `changes`.
    fn play(&self, changes: &Value) -> String {
        let mut config = json!({
            "lifetime": 5, "start_wait": 2, "end_wait": 1, "replicas": 3, "requests": 30, "mix": 0.4, "max_packets": 3000,
            "seed": 1, "tests": {"maximum_get_generation_fail_fraction": 0.9, "benchmarks": {
                "total_msgs": [300, 1000, 5000], "failures": [1, 2, 5],
                "duplicates": [1, 2, 5], "median_latency": [0.001, 0.005, 0.05]
            }}
        });
        config.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
        fs::write(self.folder.path().join("short.json"), config.to_string()).unwrap();
        self.run("./run -r ./3700kvstore short.json --virtual --silence --json run.json", "")
    }

    /// All evidence of the last play's main cause, of which the terminal shows only a part.
    fn seen(&self) -> String {
        let results: Value = serde_json::from_slice(&fs::read(self.folder.path().join("run.json")).unwrap()).unwrap();
        let evidence = results["causes"][0]["evidence"].as_array().unwrap();
        evidence.iter().map(|it| it["text"].as_str().unwrap()).collect::<Vec<_>>().join("\n")
    }
}

fn events(events: &[(&str, f64)]) -> Value {
    events.iter().map(|(kind, time)| json!({"type": kind, "time": time})).collect()
}

/// The lines from `Why:` up to `When:`.
fn why(output: &str) -> &str {
    let from = output.split_once("\nWhy:").unwrap_or_else(|| panic!("{output}")).1;
    from.split_once("\nWhen:").unwrap().0
}

#[track_caller]
fn assert_says(text: &str, parts: &[&str], never: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "{part:?} is not in {text}");
    }
    for part in never {
        assert!(!text.contains(part), "{part:?} is in {text}");
    }
}

fn the_verdict_and_the_grades_tell_of_a_skipped_kill() {
    let hides_leader = ("\"leader\": self.leader,", "\"leader\": BROADCAST if 'Append' in kind else self.leader,");
    let student = Student::new(CLASS, &[hides_leader, excerpts::REDIRECTS_SLOWLY]);
    let output = student.play(&json!({"requests": 3, "mix": 0, "events": events(&[("kill_leader", 2.5)])}));
    let skipped = "the kill aimed at the leader at 4.5";
    assert_says(&output, &[&format!("\nPASSED short (seed 1)\nNOT TESTED: {skipped}")], &["Hint:"]);

    fs::copy(student.folder.path().join("short.json"), student.folder.path().join("other.json")).unwrap();
    for (runs, said) in [
        (
            "-r ./3700kvstore short.json other.json --virtual",
            "A fault was skipped, and so not tested, in: short, other",
        ),
        ("-r ./3700kvstore short.json --virtual --seeds 2", "runs that passed with a skipped fault"),
        ("--merge run.json", "runs that passed with a skipped fault"),
    ] {
        let output = student.run(&format!("./run {runs} --gradescope g.json --junit j.xml"), "");
        assert_says(&output, &[said], &["incomplete"]);
        let [grades, junit] = ["g.json", "j.xml"].map(|it| fs::read_to_string(student.folder.path().join(it)).unwrap());
        assert_says(&grades, &[skipped, "\"score\": 1.0", "\"status\": \"passed\""], &[]);
        assert_says(&junit, &[skipped], &["<failure", "<skipped"]);
    }

    let output =
        Student::new(CLASS, &[excerpts::REDIRECTS_SLOWLY]).play(&json!({"events": events(&[("kill_leader", 2.5)])}));
    assert_says(&output, &["\nPASSED"], &["skipped"]);
}

fn a_stuck_candidate_still_reads() {
    let only_followers =
        "elif self.role == 'candidate':\n                    self.reset_timer()\n                else:\n";
    let only_votes =
        "if self.role == 'candidate' and message['type'] != 'RequestVoteReply':\n            return\n        ";
    let student = Student::new(
        CLASS,
        &[
            (
                "else:\n                    self.start_election()",
                &format!("{only_followers}                    self.start_election()"),
            ),
            ("if message[\"type\"] in (", &format!("{only_votes}if message[\"type\"] in (")),
        ],
    );
    let events = events(&[("part_easy", 0.1), ("part_end", 1.2), ("kill_leader", 1.5)]);
    let output = student.play(&json!({"events": events}));
    let parts = [
        " sent `RequestVote` at line ",
        "and then nothing to any replica until ",
        "it still reads, last at ",
        &format!("{} in `run`", student.line(".recv(")),
        "`self.role` = 'candidate' (since ",
        &format!("{} in `start_election`", student.line("= \"candidate\", BROADCAST")),
    ];
    assert_says(why(&output), &parts, &["blocked", "bytes"]);
}

fn a_leader_without_a_majority_shows_the_line_that_counts() {
    let student = Student::new(
        &CLASS.replace("\"RequestVote\"", "\"request_rpc\""),
        &[
            ("self.votes: set[str] = set()", "self.votes = []"),
            ("self.voted_for, self.votes = self.id, {self.id}", "self.voted_for = self.id; self.votes.append(self.id)"),
            ("self.votes.add(", "self.votes.append("),
            ("\"leader\": self.leader,", "\"leader\": self.leader if 'MID' in fields else self.id,"),
        ],
    );
    let events = events(&[("part_easy", 0.1), ("part_end", 2.6)]);
    let output = student.play(&json!({"replicas": 5, "events": events}));
    let parts = [
        &format!("became 'leader' at {} in `on_vote`", student.line("= \"leader\", self.id")),
        " only, but a leader needs the votes of 3 of 5 replicas",
        "| if len(self.votes) >= self.majority:",
        "true: len(self.votes) = 4, self.majority = 3",
    ];
    assert_says(why(&output), &parts, &[]);
}

fn logs_differ_since_the_line_that_truncates() {
    let student = Student::new(CLASS, &[("del self.log[index:]", "del self.log[index + 1 :]")]);
    let events = events(&[("isolate_leader", 1.0), ("part_end", 2.5)]);
    let output = student.play(&json!({"requests": 50, "clients": 2, "events": events}));
    let line = format!("had last changed it at {} in `on_append`", student.line("del self.log["));
    assert_says(why(&output), &["the logs differed: at index ", &line], &["must answer the client"]);

    let student = Student::new(FUNCTIONS, &[("log[start:] =", "log[start - (start > 8) :] =")]);
    let output = student.play(&json!({}));
    let line = format!("into `log`, which it changed at {} in `got_sync`", student.line("(start > 8)"));
    assert_says(why(&output), &[&line, "and then the two differed: at index 8"], &[]);
}

fn a_put_that_only_came_by_was_never_stored() {
    let student = Student::new(
        FUNCTIONS,
        &[
            (
                "        sent[msg[\"src\"]] = min(msg[\"have\"], len(log))\n        sync(msg[\"src\"])\n",
                "        pass\n",
            ),
            (" and not behind:", ":"),
            (
                "        writes[msg",
                "        post('FFFF', dict(type='news', term=s.term, value=msg['value']))\n        writes[msg",
            ),
            ("def dispatch(", "def got_news(msg):\n    pass\n\n\ndef dispatch("),
        ],
    );
    let events = events(&[("part_easy", 0.0), ("part_end", 0.2), ("kill_leader", 1.5)]);
    let output = student.play(&json!({"events": events}));
    let parts = [" never stored put #", " in `log`, though its value came: ", " in `got_elect_me`"];
    assert_says(why(&output), &parts, &["whether it stored", "had not applied"]);
}

fn a_caught_exception_has_its_line() {
    let catching =
        "    try:\n        main()\n    except Exception as error:\n        print(error)\n        sys.exit(1)\n";
    let student = Student::new(FUNCTIONS, &[("    main()\n", catching), ("(msg[\"log_term\"],", "(msg['last_term'],")]);
    let output = student.play(&json!({}));
    let caught = format!("it caught an exception from {} of 3700kvstore", student.line("last_term"));
    let exited = format!("then exited at {} of 3700kvstore", student.line("sys.exit"));
    assert_says(why(&output), &[&caught, &exited, "KeyError: 'last_term'", "had just read `elect_me`"], &[]);
}

fn a_storm_has_the_line_that_sends_it() {
    let student = Student::new(
        CLASS,
        &[
            ("message[\"type\"] in (\"get\", \"put\")", "message['type'] == 'get' or 'put'"),
            ("if self.leader == BROADCAST:", "if False:"),
            ("\"redirect\", MID=request[\"MID\"]", "\"redirect\", MID=request.get('MID', '')"),
        ],
    );
    let output = student.play(&json!({"max_packets": 500}));
    let line = format!("sends to replicas were `redirect`, sent at {} in `on_request`", student.line("\"redirect\""));
    assert_says(why(&output), &[&line, "| if message['type'] == 'get' or 'put':"], &[]);
}

fn the_branch_behind_the_read_never_ran() {
    let buffered = "self.buffer += self.socket.recv(65535)
                while b'\\n' in self.buffer:
                    line, self.buffer = self.buffer.split(b'\\n', 1)
                    self.receive(json.loads(line))";
    let student = Student::new(
        CLASS,
        &[
            ("self.receive(json.loads(self.socket.recv(65535)))", buffered),
            ("self.voted_for: str", "self.buffer = b''\n        self.voted_for: str"),
        ],
    );
    let output = student.play(&json!({}));
    let first: Vec<&str> = why(&output).lines().skip(1).take(7).collect();
    let parts =
        [" in run, replica ", "| while b'\\n' in self.buffer:", "^ false: self.buffer = b'{", ".split(", "- never ran"];
    assert_says(&first.join("\n"), &parts, &[]);
}

fn a_malformed_message_has_the_line_that_queued_it() {
    let flush = "while True:
            while self.outbox:
                self.socket.sendto(json.dumps(self.outbox.pop(0)).encode(), ('localhost', self.port))\n";
    let student = Student::new(
        CLASS,
        &[
            (
                "self.socket.sendto(json.dumps(message).encode(), (\"localhost\", self.port))",
                "self.outbox.append(message)",
            ),
            ("while True:\n", flush),
            ("self.voted_for: str", "self.outbox = []\n        self.voted_for: str"),
            ("\"redirect\", MID=", "\"redirect\", mid="),
        ],
    );
    let output = student.play(&json!({"requests": 10}));
    let line = format!("called from {} in `on_request`", student.line("\"redirect\""));
    assert_says(why(&output), &["from a queue that was filled at ", &line], &[]);
}

/// With this edit, the first candidate leads without waiting for votes.
const UNELECTED: (&str, &str) = (
    "    for other in others:\n        post(other, {\"type\": \"elect_me\"",
    "    if s.term == 1:\n        supporters.update(others)\n        return got_ballot({'src': me, 'term': 1})\n    \
     for other in others:\n        post(other, {\"type\": \"elect_me\"",
);

fn a_broken_rule_is_a_hint_unless_it_concerns_the_failure() {
    let student = Student::new(FUNCTIONS, &[UNELECTED, ("writes[msg[\"MID\"]] = (s.term, msg)", "answer(msg, 'ok')")]);
    let output = student.play(&json!({"events": events(&[("isolate_leader", 0.5), ("part_end", 2.0)])}));
    let line = format!(" at {} in `got_request`", student.line("answer(msg, 'ok')"));
    assert_says(why(&output), &[&line, "in `log`, but 2 of 3 replicas must log a put first"], &["needs the votes"]);
    let hint = output.lines().find(|it| it.starts_with("Hint: a rule of Raft")).unwrap_or_else(|| panic!("{output}"));
    assert_says(hint, &["`s.state` of ", "had read no other replica's message"], &[]);
}

fn harmless_styles_break_no_rule() {
    let dies = (
        "        self.deadline = time.time() + HEARTBEAT\n",
        "        self.deadline = time.time() + HEARTBEAT\n        assert self.commit_index < 25 or self.id != '0002'\n",
    );
    let start = |more: &str| format!("{more}\n        self.voted_for: str");
    let receive = |more: &str| format!("{more}\n        if message[\"type\"] in (");
    // A list of all messages is no log, and a copy of a message's term is not the replica's.
    let (lists, keeps) = (
        start("self.inbox, self.mterm = [], 0"),
        receive("self.inbox.append(message)\n        self.mterm = message.get('term', self.mterm)"),
    );
    let edits = [dies, ("self.voted_for: str", &lists), ("if message[\"type\"] in (", &keeps)];
    let output = Student::new(&CLASS.replace("self.term", "self.current_term"), &edits).play(&json!({"mix": 0.2}));
    assert_says(&output, &["AssertionError"], &["rule of Raft", "must equal", "needs the votes"]);

    // The leader empties a list of entries when it has 15, as in a compaction. The followers keep theirs.
    let log = start("self.log = []");
    let edits = [
        dies,
        ("self.voted_for: str", &log),
        (
            "self.all.append(entry)",
            "self.all.append(entry)\n                self.log += [entry] * bool(entry.get('value'))",
        ),
        (
            "self.pending[request[\"MID\"]] =",
            "self.log = self.log * (len(self.log) < 15) + [request] * ('value' in request)\n            self.pending[request[\"MID\"]] =",
        ),
    ];
    let output = Student::new(&CLASS.replace("self.log", "self.all"), &edits).play(&json!({"mix": 0.2}));
    assert_says(&output, &["AssertionError"], &["rule of Raft", "must equal"]);
}

fn elections_go_on_while_leaders_never_step_down() {
    let edits = [
        (
            "self.replicate()\n                else:",
            "self.term += 1\n                    self.reset_timer()\n                else:",
        ),
        ("if len(self.votes) >= self.majority:", "if False:"),
        ("self.role, self.leader = \"candidate\", BROADCAST", "self.role = 'leader'"),
        ("self.role, self.leader = \"follower\", BROADCAST", "pass"),
    ];
    let output = Student::new(CLASS, &edits).play(&json!({"replicas": 5, "start_wait": 1, "requests": 10}));
    assert_says(why(&output), &["the highest `self.term` rose from "], &[]);
}

fn a_line_after_an_early_return_is_skipped_by_its_condition() {
    let student = Student::new(CLASS, &[("or not message[\"voteGranted\"]", "or message['voteGranted']")]);
    let output = student.play(&json!({"requests": 10}));
    assert_says(why(&output), &["^ true: message['voteGranted'] = True", "| self.votes.add(", "- never ran"], &[]);
}

fn an_answer_to_the_wrong_receiver_is_shown() {
    let edits = [
        ("request[\"src\"], \"ok\", MID=request[\"MID\"])", "self.peers[0], 'ok', MID=request['MID'], term=0)"),
        ("handlers[message[\"type\"]](message)", "handlers.get(message['type'], id)(message)"),
    ];
    let student = Student::new(CLASS, &edits);
    let output = student.play(&json!({"requests": 10}));
    let line = format!("sent `ok` with its MID to 0000 at {} in `apply`", student.line("self.peers[0]"));
    assert_says(why(&output), &[&line], &["never answered that", "must answer the client"]);
}

fn missing_variables_are_announced() {
    // The second play finds the files of the first.
    let counts = "open(me, 'a').write('x')\nplays = len(open(me).read())\nQUORUM = 9";
    let edits = [("QUORUM = (len(others) + 1) // 2 + 1", counts), ("\"log_len\": len(log)", "\"log_len\": plays")];
    let output = Student::new(FUNCTIONS, &edits).play(&json!({}));
    assert_says(
        why(&output),
        &["Variables are missing: the program sent other messages"],
        &["never ran", "values in", "true:", "false:"],
    );
}

fn a_passing_run_gets_no_finding() {
    let output = Student::new(FUNCTIONS, &[UNELECTED]).play(&json!({"requests": 10}));
    assert_says(&output, &["All correct"], &["rule of Raft", " in `", "--break"]);
}

/// Repeats the session in the debugger of `debugging.md`. `readme.rs` checks the failure before it.
fn the_manual_shows_a_real_session() {
    let page = fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/bench/debugging.md")).unwrap();
    let blocks: Vec<&str> = page.split("```text\n").skip(1).map(|it| it.split_once("```").unwrap().0).collect();
    let student = Student::new(CLASS, &[("[-self.majority]", "[0]")]);
    let failure = student.run("./run -r ./3700kvstore dead-follower --virtual --seed 1", "");
    let command = failure.lines().find_map(|it| it.strip_prefix("Debug: ")).unwrap();
    let typed: String = blocks[1].lines().filter_map(|it| Some(format!("{}\n", it.strip_prefix("(Pdb) ")?))).collect();
    let shown = blocks[1].lines().filter(|it| !it.starts_with("(Pdb) ") && !it.starts_with("> "));
    assert_says(&student.run(command, &typed), &shown.collect::<Vec<_>>(), &[]);
}
