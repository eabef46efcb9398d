//! Tests of the analysis on synthetic recordings. Times are in milliseconds.

use std::sync::Arc;

use serde_json::json;

use super::*;
use crate::config::tests::config;
use crate::protocol::message::Op;
use crate::record::exchange::{Exchange, Request};
use crate::record::sight::{
    Change, Edit, Exception, Expression, Probe, Read, Replica, Scope, Sent, Source, SourceLocation, Span, Value,
    Variable,
};
use crate::record::syntax::{Kind, Part, Role, Statement};
use crate::verdict::causes::{CauseKind, Finding, Guess};
use crate::world::simulation::Simulation;

const SOURCE: &str = "def run(self):
    if self.role == 'leader':
        self.beat()
    else:
        self.term += 1
";
const CLIENT: Id = Id(0x15);

fn ms(time: u64) -> Duration {
    Duration::from_millis(time)
}

fn location(line: u32) -> SourceLocation {
    SourceLocation { source: 0, line, function: "run".into() }
}

fn statements() -> Vec<Statement> {
    let all = [
        (1, Kind::Function, None),
        (2, Kind::Test, None),
        (3, Kind::Other, Some((2, true))),
        (5, Kind::Other, Some((2, false))),
    ];
    let plain = Statement { function: "run".to_owned(), scope: 1, ..Statement::default() };
    all.map(|(line, kind, guard)| Statement { line, end: line, kind, guard, ..plain.clone() }).to_vec()
}

fn text(text: &str) -> Value {
    Value::Text(text.into())
}

fn plain(text: &str) -> Value {
    Value::Plain(text.into())
}

/// A failed run of three replicas that lasts 10 s, and is watched to its end. A stack has the number of its only line.
struct Scene {
    report: Report,
    sight: Sight,
}

impl Scene {
    fn new() -> Scene {
        let simulation: Simulation<()> = Simulation::new(Arc::new(config(json!({"replicas": 3}))), 1, false);
        let report = Report { complete: true, duration: ms(10_000), ..Report::of(simulation.finish()) };
        let sight = Sight {
            sources: vec![Source {
                name: "raft.py".to_owned(),
                text: Some(SOURCE.to_owned()),
                statements: statements(),
            }],
            stacks: (0..=5).map(|line| Vec::from_iter((line > 0).then(|| location(line)))).collect(),
            replicas: vec![Replica::default(); 3],
            watched_until: Some(report.duration),
            exchange: Some(Exchange::default()),
            ..Sight::default()
        };
        Scene { report, sight }
    }

    fn at(&mut self, id: usize) -> (usize, &mut Replica) {
        let replica = &mut self.sight.replicas[id];
        (replica.sends.len() + replica.reads.len(), replica)
    }

    fn set(&mut self, id: usize, time: u64, name: &str, value: Value) {
        let (order, replica) = self.at(id);
        if replica.variables.iter().all(|it| it.name != name) {
            replica.variables.push(Variable { name: name.to_owned(), scope: Scope::Attribute });
        }
        let variable = replica.variables.iter().position(|it| it.name == name).unwrap();
        replica.changes.push(Change { order, time: ms(time), variable, stack: Some(5), edit: Edit::Set(value) });
    }

    fn send(&mut self, id: usize, time: u64, kind: &str, fields: &str) {
        let (order, replica) = self.at(id);
        let (time, text) = (ms(time), format!(r#"{{"type": "{kind}", {fields}}}"#).into());
        let header = Some((CLIENT, kind.into()));
        replica.sends.push(Sent {
            order,
            time,
            handled: Some(time),
            numbers: 0..0,
            header,
            text,
            stack: 5,
            queued: None,
        });
    }

    fn read(&mut self, id: usize, time: u64) {
        let (order, replica) = self.at(id);
        replica.reads.push(Read { order, time: ms(time), number: None, text: "{}".into(), size: 9, stack: 1 });
    }

    /// Replica 0 tests the condition in line 2.
    fn test(&mut self, time: u64, role: &str) {
        let (order, replica) = self.at(0);
        let (time, outcome, changes) = (ms(time), Some(role == "leader"), replica.changes.len());
        let span = Span { line: 2, column: 7, end_line: 2, end_column: 28 };
        let expressions = vec![Expression { span, outcome, values: vec![("self.role".to_owned(), role.to_owned())] }];
        replica.probes.push(Probe { time, order, changes, stack: 2, is_raised: false, expressions });
        replica.last_runs.extend([((0, 2), time), ((0, 5), time)]);
    }

    /// Adds a put that replica 0 acknowledges.
    fn acknowledge(&mut self, time: u64, value: &str) {
        self.send(0, time, "ok", &format!(r#""MID": "m{value}""#));
        let exchange = self.sight.exchange.as_mut().unwrap();
        let number = exchange.requests.len() as u32;
        exchange.ok_mids.insert(number, format!("m{value}"));
        exchange.requests.push(Request {
            number,
            time: ms(time),
            op: Op::Put,
            key: "key".into(),
            value: Some(value.into()),
            received: Some((ms(time), Id(0))),
            is_refused: false,
            ok: Some((ms(time), Id(0))),
            result: None,
            first_fail: None,
            fails: 0,
        });
    }

    fn run(&self) -> RecordedRun<'_> {
        RecordedRun::new(&self.report, &self.sight)
    }

    /// Explains a cause whose evidence names a replica and a time.
    fn explain(mut self, cause: Diagnosis, id: u16, time: u64) -> Vec<Diagnosis> {
        let evidence = Finding::at(ms(time), Some(Id(id)), None, String::new());
        self.report.causes = vec![cause.with_evidence([evidence].into_iter(), 0)];
        explain(&mut self.report, &self.sight);
        self.report.causes
    }

    /// The labels of the excerpt of line 5, just before a change of replica 0.
    fn labels_before(&self, change: usize) -> Vec<String> {
        let run = self.run();
        let excerpt = excerpts::why_it_ran(&run, run.before_change(Id(0), change), &[location(5)]).unwrap();
        excerpt.marks.iter().map(|it| it.label()).filter(|it| !it.is_empty()).collect()
    }
}

fn cause(kind: CauseKind) -> Diagnosis {
    Diagnosis::new(kind, "it failed".to_owned())
}

#[test]
fn a_condition_has_the_outcome_and_the_values_of_its_own_test() {
    let mut scene = Scene::new();
    scene.set(0, 1, "self.role", text("follower"));
    scene.test(500, "timed_out");
    scene.set(0, 500, "self.term", plain("1"));
    scene.test(500, "candidate");
    assert_eq!(scene.labels_before(1), ["false: self.role = timed_out"]);
}

#[test]
fn an_earlier_test_has_its_time_and_one_of_an_earlier_step_is_left_out() {
    let mut scene = Scene::new();
    scene.read(0, 500);
    scene.test(500, "follower");
    scene.set(0, 600, "self.term", plain("1"));
    scene.read(0, 700);
    scene.set(0, 700, "self.term", plain("2"));
    assert_eq!(scene.labels_before(0), ["at 0.500 s: false: self.role = follower"]);
    assert_eq!(scene.labels_before(1), [""; 0]);
}

#[test]
fn nothing_is_reported_about_a_time_that_was_not_watched() {
    let mut scene = Scene::new();
    scene.test(500, "follower");
    scene.set(0, 501, "self.term", plain("1"));
    scene.sight.watched_until = Some(ms(500));
    assert_eq!(scene.labels_before(0), [""; 0]);
}

#[test]
fn a_mark_outside_of_the_source_is_left_out() {
    for (line, column, end_line, end_column) in [(9, 0, 9, 5), (0, 0, 0, 0), (2, 9, 1, 0), (2, 0, u32::MAX, 1)] {
        let mut scene = Scene::new();
        scene.test(500, "follower");
        scene.set(0, 500, "self.term", plain("1"));
        scene.sight.replicas[0].probes[0].expressions[0].span = Span { line, column, end_line, end_column };
        assert_eq!(scene.labels_before(0), [""; 0]);
    }
}

#[test]
fn a_branch_that_never_ran_is_shown_with_the_last_test_of_its_condition() {
    let mut scene = Scene::new();
    scene.sight.sources[0].text = Some(SOURCE.replace("self.beat()", "self.become('leader')"));
    let leads = &mut scene.sight.sources[0].statements[2];
    leads.parts.push(Part { role: Role::Word, name: "leader".to_owned(), span: leads.span() });
    scene.test(8_000, "candidate");
    scene.test(9_000, "follower");
    let cause = scene.explain(cause(CauseKind::NoAnswers), 0, 2_000).remove(0);
    let excerpt = cause.seen[cause.main_excerpt().unwrap()].excerpt.as_ref().unwrap();
    let marks: Vec<_> = excerpt.marks.iter().map(|it| (it.span.line, it.label())).collect();
    assert_eq!(marks, [(2, "false: self.role = follower".to_owned()), (3, "never ran".to_owned())]);
    assert_eq!((excerpt.time_ns, cause.stop), (9_000_000_000, Some((Id(0), ms(9_000) - REACTION_TIME / 20))));
}

#[test]
fn the_debugger_stops_at_a_crash_and_else_at_the_read_before_an_exit() {
    for (is_caught, time) in [(false, 3_001), (true, 3_000)] {
        let mut scene = Scene::new();
        scene.read(1, 3_000);
        let raised =
            Exception { time: ms(3_000), text: "KeyError".to_owned(), stack: 5, count: 1, is_caught, is_last: true };
        scene.sight.replicas[1].exceptions.push(raised);
        scene.report.observed.replicas[1].death = Some(crate::record::observed::Death {
            time: ms(3_001),
            reason: String::new(),
            exit_code: Some(1),
            sent_unreadable: false,
            stderr_tail: Vec::new(),
        });
        assert_eq!(scene.explain(cause(CauseKind::Crash), 1, 3_001)[0].stop, Some((Id(1), ms(time))));
    }
}

#[test]
fn the_redirect_of_the_evidence_is_the_one_that_is_shown() {
    let mut scene = Scene::new();
    scene.send(1, 4_000, "redirect", r#""leader": "0002""#);
    scene.send(0, 5_000, "redirect", r#""leader": "0001""#);
    let first = &scene.explain(cause(CauseKind::RedirectsToTheDead), 1, 4_000)[0].seen[0];
    assert_eq!((first.replica, first.time_ns), (Some(Id(1)), Some(4_000_000_000)));
}

#[test]
fn a_log_that_is_not_found_is_unknown_and_not_empty() {
    let violation = |leaders_log: &str| {
        let mut scene = Scene::new();
        let log = |length| Value::List("list".into(), ["a", "b", "c"][..length].iter().map(|it| text(it)).collect());
        for (id, name) in [leaders_log, "self.log", "self.log"].into_iter().enumerate() {
            scene.set(id, 1, name, log(0));
        }
        for (length, value) in (1..).zip(["a", "b", "c"]) {
            let time = 1_000 * length as u64;
            scene.set(0, time, leaders_log, log(length));
            scene.acknowledge(time, value);
            (1..3).for_each(|id| scene.set(id, time + 10, "self.log", log(length)));
        }
        let run = scene.run();
        checks::commit(&run, &Puts::new(&run), &run.requests()[0]).map(|it| it.text)
    };
    assert!(violation("self.log").unwrap().contains("only 0000 had had it in `self.log`"));
    assert_eq!(violation("Replica.log"), None);
}

#[test]
fn a_role_changes_within_one_replica() {
    let reigns = |name: &str, first: [&str; 3], then: &str| {
        let mut scene = Scene::new();
        first.iter().enumerate().for_each(|(id, it)| scene.set(id, 1, name, plain(it)));
        scene.set(0, 500, name, plain(then));
        scene.acknowledge(1_000, "a");
        Roles::new(&scene.run()).reigns.len()
    };
    assert_eq!(reigns("self.state", ["0", "0", "0"], "2"), 1);
    assert_eq!(reigns("self.leader_rank", ["2", "0", "1"], "2"), 0);
    assert_eq!(reigns("self.leader_wait", ["None", "None", "None"], "0.52"), 0);
}

#[test]
fn a_guess_is_dropped_by_what_it_claims_and_not_by_its_words() {
    let kept = |leader: u16| {
        let mut scene = Scene::new();
        (0..3).for_each(|id| scene.set(id, 1, "self.role", text("follower")));
        scene.set(0, 500, "self.role", text("leader"));
        let guess = Guess { claims: vec![Claim::Led(Id(leader))], ..Guess::new("it works", "any words") };
        scene.explain(cause(CauseKind::Incorrect).with_guess(guess), 0, 2_000)[0].guesses.len()
    };
    assert_eq!((kept(0), kept(1)), (1, 0));
}
