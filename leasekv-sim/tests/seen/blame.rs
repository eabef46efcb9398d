//! Tests that `Why:` says nothing false about a replica with two mistakes, or with an unusual style.

use super::excerpts::{KEEPS_FIRST_VALUE, REDIRECTS_SLOWLY};
use super::*;

pub(super) fn trials() -> Vec<libtest_mimic::Trial> {
    Vec::from(trials!(
        Need::python(),
        [
            ignored_gets_are_named_before_refused_updates,
            a_leader_that_never_steps_down_gets_no_advice_for_followers,
            a_log_that_is_cut_and_extended_got_a_put_before_the_store,
            a_harmless_exception_does_not_hide_the_mistake,
            an_exception_that_loses_a_put_comes_first,
            an_exception_that_stops_the_cluster_comes_first,
            followers_may_ignore_a_leader_that_never_steps_down,
            the_term_of_an_entry_is_not_taken_for_the_senders,
            a_new_leader_that_commits_nothing_is_not_said_to_wait_for_the_dead,
            an_early_ok_is_not_blamed_for_a_put_that_the_new_leader_has,
            a_class_that_nothing_uses_is_not_shown,
            a_role_is_no_use_of_the_class_with_its_name,
            a_method_that_nothing_calls_does_not_get_the_main_mark,
            a_null_for_an_acknowledged_put_names_that_put_first,
            rival_leaders_come_before_their_early_oks,
            votes_are_not_taken_for_requests_whose_term_is_not_recognised,
            logs_that_differed_long_ago_are_not_blamed_for_a_stall,
            logs_that_differ_are_blamed_if_the_follower_refuses_all_later_appends,
            logs_that_differ_are_not_blamed_if_they_began_to_differ_after_the_stall,
            logs_that_differ_are_not_blamed_because_notices_of_commits_get_no_answer,
            a_candidate_that_answers_clients_is_not_taken_for_a_leader_without_votes,
            a_leader_without_votes_is_found_with_any_spelling_of_its_role,
            a_key_error_shows_the_keys_of_its_dict
        ]
    ))
}

/// The branch in which the leader logs a request.
const LOGS: &str = "else:\n            entry = ";

fn ignored_gets_are_named_before_refused_updates() {
    let branches = format!(
        "elif request['type'] == 'get':
            pass
        elif request['key'] in self.store:
            time.sleep(0.01)
            self.send(request['src'], 'fail', MID=request['MID'])
        {LOGS}"
    );
    let output = Student::new(CLASS, &[(LOGS, &branches)]).play(&json!({"requests": 60}));
    assert_says(why(&output), &[" gets unanswered", "request['type'] == 'get'"], &["`fail`"]);
    assert_says(&output, &["puts that update an existing key"], &[]);
}

fn a_leader_that_never_steps_down_gets_no_advice_for_followers() {
    let reads_and_stores = "elif request['type'] == 'get':
            self.send(request['src'], 'ok', MID=request['MID'], value=self.store.get(request['key'], ''))
        else:
            self.store[request['key']] = request['value']
            entry = ";
    let stays = "if self.role == 'leader':
                return
            self.step_down(";
    let student = Student::new(CLASS, &[(LOGS, reads_and_stores), ("self.step_down(", stays), REDIRECTS_SLOWLY]);
    let events = events(&[("part_hard", 1.0), ("part_end", 3.0)]);
    let output = student.play(&json!({"replicas": 5, "requests": 60, "lifetime": 8, "events": events}));
    assert_says(why(&output), &[&student.line("= request['value']"), "must log a put first"], &["a follower must"]);
}

fn a_log_that_is_cut_and_extended_got_a_put_before_the_store() {
    let edits = [
        ("first = self.next_index[peer]", "first = 1"),
        ("for entry in message", "del self.log[index + 1 :]\n        for entry in message"),
        ("self.store.get(entry[\"key\"], \"\")", "self.store[entry['key']] if self.term == 1 else ''"),
        REDIRECTS_SLOWLY,
    ];
    let output = Student::new(CLASS, &edits).play(&json!({"events": events(&[("kill_leader", 2.0)])}));
    let [logged, stored] = ["`self.log` got it at ", "`self.store` got it at "].map(|text| {
        let (_, rest) = why(&output).split_once(text).expect(&output);
        rest.split_once(' ').unwrap().0.parse::<f64>().unwrap()
    });
    assert!(logged < stored, "{output}");
}

/// Followers learn from an exception that an entry is new. That is correct.
const TRIES_INDEX: (&str, &str) = (
    "if index < len(self.log) and self.log[index][\"term\"] != entry[\"term\"]:\n                del self.log[index:]",
    "try:
                if self.log[index]['term'] != entry['term']:
                    del self.log[index:]
            except IndexError:
                pass",
);

fn a_harmless_exception_does_not_hide_the_mistake() {
    let student = Student::new(CLASS, &[KEEPS_FIRST_VALUE, TRIES_INDEX, REDIRECTS_SLOWLY]);
    let output = student.play(&json!({"requests": 60}));
    assert_says(why(&output), &["self.store.setdefault("], &["IndexError"]);
    assert_says(&student.seen(), &["IndexError"], &[]);

    // The replica that answers has itself caught the exception, when it got the put as a follower.
    let forgets =
        ("self.role, self.leader = \"leader\", self.id", "self.role, self.leader, self.store = 'leader', self.id, {}");
    let student = Student::new(CLASS, &[forgets, TRIES_INDEX, REDIRECTS_SLOWLY]);
    let output = student.play(&json!({"events": events(&[("kill_leader", 2.0)])}));
    assert_says(why(&output), &["self.store = 'leader', self.id, {}"], &["IndexError"]);

    let student = Student::new(CLASS, &[("[-self.majority]", "[0]"), TRIES_INDEX]);
    let output = student.run("./run -r ./3700kvstore dead-follower --virtual --seed 1", "");
    assert_says(why(&output), &["| if index > self.commit_index"], &["IndexError"]);
}

fn an_exception_that_loses_a_put_comes_first() {
    let updates = "try:
                    if entry['key'] in self.store:
                        self.store[entry['key']] = entry['val']
                    self.store.setdefault(entry['key'], entry['value'])
                except KeyError:
                    pass";
    let student = Student::new(CLASS, &[(KEEPS_FIRST_VALUE.0, updates), TRIES_INDEX, REDIRECTS_SLOWLY]);
    let output = student.play(&json!({"requests": 60}));
    assert_says(why(&output), &["KeyError: 'val'", "self.store[entry['key']] = entry['val']"], &["IndexError"]);
}

fn an_exception_that_stops_the_cluster_comes_first() {
    let catches = "try:
            handlers[message['type']](message)
        except KeyError:
            pass";
    let misspelt = ("peer = message[\"src\"]", "peer = message['src' if self.commit_index < 5 else 'source']");
    let student = Student::new(CLASS, &[("handlers[message[\"type\"]](message)", catches), misspelt, TRIES_INDEX]);
    assert_says(why(&student.play(&json!({}))), &["KeyError: 'source'", "| peer = message["], &["IndexError"]);
}

fn followers_may_ignore_a_leader_that_never_steps_down() {
    let stays = "if self.role == 'leader' and message['term'] != self.term or message['term'] < self.term:
            return
        if message['term'] > self.term:";
    let student = Student::new(CLASS, &[("if message[\"term\"] > self.term:", stays), REDIRECTS_SLOWLY]);
    let events = events(&[("isolate_leader", 0.5), ("part_end", 3.5)]);
    let output = student.play(&json!({"lifetime": 10, "clients": 1, "events": events}));
    assert_says(why(&output), &["true: message['term'] = 2, self.role = 'leader'"], &["must confirm entries"]);
}

fn the_term_of_an_entry_is_not_taken_for_the_senders() {
    for [own, previous] in
        [["currentTerm", "prefixTerm"], ["rpc_term", "p_term"], ["t", "baseTerm"], ["term", "leaderTerm"]]
    {
        let source = CLASS.replace("term=self.term", &format!("{own}=self.term")).replace("prevLogTerm", previous);
        let source = source.replace("message[\"term\"]", &format!("message['{own}']"));
        let student = Student::new(&source, &[("[-self.majority]", "[0]"), REDIRECTS_SLOWLY]);
        let output = student.play(&json!({"events": events(&[("kill_leader", 1.0)])}));
        assert_says(&output, &["a majority has"], &["two leaders", "voted for both"]);
        assert_says(&fs::read_to_string(student.folder.path().join("run.json")).unwrap(), &["in term 2"], &[]);
    }
}

fn a_new_leader_that_commits_nothing_is_not_said_to_wait_for_the_dead() {
    // The loop needs only a majority, but ends at the uncommitted entry that a new leader has inherited.
    let commits = "for index in range(self.commit_index + 1, len(self.log)):
            if self.log[index]['term'] != self.term:
                break
            if 1 + sum(it >= index for it in self.match_index.values()) >= self.majority:
                self.commit_index = index
        if True:";
    let edits = [
        ("index = sorted([len(self.log) - 1, *self.match_index.values()])[-self.majority]", commits),
        ("        if index > self.commit_index and self.log[index][\"term\"] == self.term:\n", ""),
        ("self.commit_index = index\n            self.apply()", "self.apply()"),
        ("min(message[\"leaderCommit\"], index)", "min(message['leaderCommit'], index - 1)"),
        REDIRECTS_SLOWLY,
    ];
    let output = Student::new(CLASS, &edits).play(&json!({"events": events(&[("kill_leader", 1.0)])}));
    assert_says(why(&output), &["if self.log[index]['term'] != self.term:"], &["dead replicas"]);
}

fn an_early_ok_is_not_blamed_for_a_put_that_the_new_leader_has() {
    let answers_at_once = "elif request['type'] == 'get':
            self.send(request['src'], 'ok', MID=request['MID'], value=self.store.get(request['key'], ''))
        else:
            self.store[request['key']] = request['value']
            self.send(request['src'], 'ok', MID=request['MID'])
            entry = ";
    let edits = [
        (LOGS, answers_at_once),
        ("self.pending[request[\"MID\"]] = {**request, \"term\": self.term}", "pass"),
        ("self.store[entry[\"key\"]] = entry[\"value\"]", "pass"),
        REDIRECTS_SLOWLY,
    ];
    let student = Student::new(CLASS, &edits);
    let output = student.play(&json!({"events": events(&[("kill_leader", 2.0)])}));
    assert_says(why(&output), &["`self.store` did not get it"], &["must log a put first", "before a quorum"]);
    assert_says(&fs::read_to_string(student.folder.path().join("run.json")).unwrap(), &["before a quorum"], &[]);
}

fn a_class_that_nothing_uses_is_not_shown() {
    let abandoned = "class Old:
    def promote(self):
        self.role = 'leader'

class Older(Old):
    def on_vote(self, message):
        self.votes = {message['src']}

def old_main():
    Older().promote()

class Replica:";
    for mistake in [
        ("len(self.votes) >= self.majority", "len(self.votes) > 5"),
        ("self.role, self.leader = \"candidate\", BROADCAST", "self.leader = BROADCAST"),
    ] {
        let student = Student::new(CLASS, &[("class Replica:", abandoned), mistake]);
        let output = student.play(&json!({"requests": 10}));
        assert_says(why(&output), &[" in on_vote, replica "], &["promote", "old_main", "{message['src']}"]);
    }
}

fn a_role_is_no_use_of_the_class_with_its_name() {
    for role in ["'Candidate'", "Role.Candidate"] {
        let classes = format!(
            "class Role:
    Candidate = 'Candidate'

class Candidate:
    def enter(self):
        self.role = {role}

class Replica:"
        );
        let edits = [
            ("class Replica:", &*classes),
            ("self.role, self.leader = \"candidate\", BROADCAST", "self.leader = BROADCAST"),
            ("\"candidate\"", role),
        ];
        let output = Student::new(CLASS, &edits).play(&json!({"requests": 10}));
        assert_says(why(&output), &[" in on_vote, replica "], &["enter"]);
    }
}

fn a_method_that_nothing_calls_does_not_get_the_main_mark() {
    let unused = "def promote(self):
        self.role = 'leader'
        self.leader = self.id

    def stand(self):
        self.role = 'candidate'

    def step_down(";
    for (mistake, condition) in [
        (("len(self.votes) >= self.majority", "len(self.votes) > 5"), "if len(self.votes) > 5"),
        (("self.role, self.leader = \"candidate\", BROADCAST", "self.leader = BROADCAST"), "!= \"candidate\""),
        (("self.role, self.leader = \"leader\", self.id", "pass"), "!= \"leader\" or"),
    ] {
        let student = Student::new(CLASS, &[("def step_down(", unused), mistake]);
        let output = student.play(&json!({"requests": 10}));
        let line = student.source[..student.source.find(condition).unwrap()].lines().count();
        assert_says(why(&output), &[&format!("--> 3700kvstore:{line} in ")], &["in promote", "in stand"]);
    }
}

fn a_null_for_an_acknowledged_put_names_that_put_first() {
    let edits = [(KEEPS_FIRST_VALUE.0, "pass"), (".get(entry[\"key\"], \"\")", ".get(entry['key'])"), REDIRECTS_SLOWLY];
    let output = Student::new(CLASS, &edits).play(&json!({}));
    let (first, _) = why(&output).split_once("`value`").expect(&output);
    assert_says(first, &["put #", " had been acknowledged, but get #"], &["unknown key"]);
}

fn rival_leaders_come_before_their_early_oks() {
    let answers_at_once = "elif request['type'] == 'get':
            self.send(request['src'], 'ok', MID=request['MID'], value=self.store.get(request['key'], ''))
        else:
            self.store[request['key']] = request['value']
            self.send(request['src'], 'ok', MID=request['MID'])
            entry = ";
    let hasty = [
        (LOGS, answers_at_once),
        ("self.pending[request[\"MID\"]] = {**request, \"term\": self.term}", "pass"),
        ("self.log.append(entry)", "self.log.append(entry); self.store[entry.get('key')] = entry.get('value')"),
        (KEEPS_FIRST_VALUE.0, "pass"),
        REDIRECTS_SLOWLY,
    ];
    let all_lead = [
        ("if message[\"term\"] > self.term:", "if self.role == 'leader':\n            return\n        if False:"),
        ("self.role, self.leader = \"follower\", src\n        self.reset_timer()", "pass"),
        (
            "last = len(self.log) - 1\n",
            "self.on_vote({'term': self.term, 'voteGranted': True, 'src': self.id})\n        last = 0\n",
        ),
        ("len(self.votes) >= self.majority", "len(self.votes) >= 1"),
    ];
    let kill = json!({"replicas": 5, "events": events(&[("kill_leader", 2.0)])});
    assert_says(&Student::new(CLASS, &hasty).play(&kill), &["\nPASSED"], &[]);

    let output = Student::new(CLASS, &[&hasty[..], &all_lead].concat()).play(&kill);
    let rivals = "  0000, 0001, 0002, 0003 and 0004 named themselves as `leader` at the same time";
    assert!(why(&output).starts_with(rivals), "{output}");
    assert_says(why(&output), &["if len(self.votes) >= 1"], &["before a quorum"]);

    // A leader that is cut off is no rival. Its early `ok` is what loses the put.
    let partition = json!({"clients": 3, "events": events(&[("isolate_leader", 0.1), ("part_end", 2.5)])});
    assert_says(why(&Student::new(CLASS, &hasty).play(&partition)), &["before a quorum"], &["named themselves"]);
}

fn votes_are_not_taken_for_requests_whose_term_is_not_recognised() {
    for fields in ["newterm=self.term", "term=self.term - 1, newterm=self.term"] {
        let request = format!("\"RequestVote\", {fields}");
        let reads =
            "message['term'] = message.get('newterm', message.get('term'))\n        if message[\"term\"] > self.term:";
        let edits = [
            ("\"RequestVote\", term=self.term", &*request),
            ("if message[\"term\"] > self.term:", reads),
            ("len(self.votes) >= self.majority", "len(self.votes) > 5"),
        ];
        let student = Student::new(&CLASS.replace("RequestVoteReply", "vote"), &edits);
        student.play(&json!({"replicas": 5, "requests": 10}));
        let results = fs::read_to_string(student.folder.path().join("run.json")).unwrap();
        assert_says(&results, &["`RequestVote` asks for votes", "got answers from a majority"], &["`vote` asks"]);
    }
}

fn logs_that_differed_long_ago_are_not_blamed_for_a_stall() {
    let edits = [
        ("self.log.append(entry)", "self.log.append(entry if index != 2 else {'term': entry['term'], 'op': 'noop'})"),
        ("if index > self.commit_index and", "if 15 > index > self.commit_index and"),
        REDIRECTS_SLOWLY,
    ];
    let output = Student::new(CLASS, &edits).play(&json!({}));
    assert_says(why(&output), &["| if 15 > index"], &["differed"]);
    assert_says(&output, &["may not concern this failure", "the two differed"], &[]);
}

/// From index 12 on, a follower logs a put in the wrong place. It then refuses all appends.
const SHIFTS_AND_REFUSES: [(&str, &str); 4] = [
    ("self.log.append(entry)", "self.log += [self.log[0]] * (index >= 12 and entry['op'] == 'put') + [entry]"),
    ("if index >= len(self.log) or", "if self.log[0] in self.log[1:] or index >= len(self.log) or"),
    ("len(self.log))\n            self.send_entries(peer)", "len(self.log))"),
    REDIRECTS_SLOWLY,
];

fn logs_that_differ_are_blamed_if_the_follower_refuses_all_later_appends() {
    let output = Student::new(CLASS, &SHIFTS_AND_REFUSES).play(&json!({}));
    assert_says(why(&output), &["differed"], &[]);
}

fn logs_that_differ_are_not_blamed_if_they_began_to_differ_after_the_stall() {
    let stalls = ("if index > self.commit_index and", "if 5 > index > self.commit_index and");
    let output = Student::new(CLASS, &[&SHIFTS_AND_REFUSES[..], &[stalls]].concat()).play(&json!({}));
    assert_says(why(&output), &[], &["differed"]);
    assert_says(&output, &["may not concern this failure", "the two differed"], &[]);
}

fn logs_that_differ_are_not_blamed_because_notices_of_commits_get_no_answer() {
    // A follower logs an entry when it is told of its commit. It misses the third notice, which does no harm.
    let logs_commits = "def on_commit(self, message):
        if message['index'] != 3:
            self.log.append(message['entry'])

    def on_offer(self, message):
        self.role, self.leader = 'follower', message['src']
        self.reset_timer()
        index = message['prevLogIndex'] + len(message['entries'])
        self.send(message['src'], 'AppendEntriesReply', term=self.term, success=True, matchIndex=index)

    def on_append(";
    let notifies = "self.send(BROADCAST, 'Commit', term=self.term, index=self.last_applied, entry=entry)
            self.applied_term = entry[";
    let edits = [
        ("def on_append(", logs_commits),
        ("self.on_append,", "self.on_offer, 'Commit': self.on_commit,"),
        ("self.applied_term = entry[", notifies),
        ("if index > self.commit_index and", "if 15 > index > self.commit_index and"),
        REDIRECTS_SLOWLY,
    ];
    let student = Student::new(CLASS, &edits);
    let output = student.play(&json!({}));
    assert_says(why(&output), &[" if 15 > index"], &["differed"]);
    assert_says(&fs::read_to_string(student.folder.path().join("run.json")).unwrap(), &["the two differed"], &[]);
}

/// The Python expressions for a follower, a candidate and a leader.
const SPELLINGS: [[&str; 3]; 5] = [
    ["'Follower'", "'Candidate'", "'Leader'"],
    ["Role.FOLLOWER", "Role.CANDIDATE", "Role.LEADER"],
    ["'F'", "'C'", "'L'"],
    ["'passive'", "'electing'", "'master'"],
    ["0", "1", "2"],
];

fn with_roles(source: &str, [follower, candidate, leader]: [&str; 3]) -> String {
    let roles = "import enum\nRole = enum.Enum('Role', 'FOLLOWER CANDIDATE LEADER')\nBATCH = 40";
    let source = source.replace("BATCH = 40", roles).replace("\"leader\": self", "'leader': self");
    source.replace("\"follower\"", follower).replace("\"candidate\"", candidate).replace("\"leader\"", leader)
}

fn a_candidate_that_answers_clients_is_not_taken_for_a_leader_without_votes() {
    // A candidate names itself as the leader. It waits for its votes, and then leads without changing its role.
    let source = CLASS
        .replace("\"candidate\", BROADCAST", "\"candidate\", self.id")
        .replace("self.role, self.leader = \"leader\", self.id", "pass")
        .replace("self.role == \"leader\"", "self.leader == self.id and self.next_index")
        .replace("self.role != \"leader\"", "self.leader != self.id");
    for spelling in SPELLINGS {
        let student = Student::new(&with_roles(&source, spelling), &[KEEPS_FIRST_VALUE, REDIRECTS_SLOWLY]);
        let output = student.play(&json!({"requests": 60}));
        assert_says(&output, &["self.store.setdefault("], &["rule of Raft", "needs the votes"]);
        assert_says(&fs::read_to_string(student.folder.path().join("run.json")).unwrap(), &[], &["needs the votes"]);
    }
}

fn a_leader_without_votes_is_found_with_any_spelling_of_its_role() {
    for spelling in SPELLINGS {
        let edits = [(">= self.majority:", ">= 2:"), KEEPS_FIRST_VALUE, REDIRECTS_SLOWLY];
        let output = Student::new(&with_roles(CLASS, spelling), &edits).play(&json!({"replicas": 5}));
        assert_says(&output, &[&format!("became {} at ", spelling[2]), "needs the votes of 3 of 5"], &[]);
    }
}

fn a_key_error_shows_the_keys_of_its_dict() {
    let keys = "['src', 'dst', 'leader', 'type', 'term', 'prevLogIndex', 'prevLogTerm', 'entries', 'leaderCommit']";
    for misspelt in ["message['leader_commit']", "message.pop('leader_commit')"] {
        let student = Student::new(CLASS, &[("message[\"leaderCommit\"]", misspelt)]);
        let output = student.play(&json!({}));
        assert_says(why(&output), &["KeyError: 'leader_commit'", "with the keys ['src', ", "'leaderCommit']"], &[]);
        assert_says(&fs::read_to_string(student.folder.path().join("run.json")).unwrap(), &[keys], &["a dict of"]);
    }
}
