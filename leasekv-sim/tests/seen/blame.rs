//! Tests that `Why:` says nothing false about a replica with two mistakes, or with an unusual style.

use super::excerpts::REDIRECTS_SLOWLY;
use super::*;

pub(super) fn trials() -> Vec<libtest_mimic::Trial> {
    Vec::from(trials!(
        Need::python(),
        [
            ignored_gets_are_named_before_refused_updates,
            a_leader_that_never_steps_down_gets_no_advice_for_followers,
            a_log_that_is_cut_and_extended_got_a_put_before_the_store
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
