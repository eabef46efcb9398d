//! Tests that the output names the attempts that count as failures.

use super::*;
use crate::show::output;
use crate::show::paint::Paint;

/// Lets 0000 lead, and returns the first request, which is sent at 1 s, with its receiver.
fn first_request(stage: &mut Stage) -> (usize, ClientRequest) {
    stage.elect(Id(0));
    requests(&stage.advance_to(1.0)).remove(0)
}

/// The lines that name failures, in the output of a run that ends now.
fn named(stage: Stage) -> Vec<String> {
    let report = Report { complete: true, ..stage.report() };
    let text = output::report(&report, false, Paint::new(false));
    let count = report.verdict.values[1].unwrap();
    let (_, rest) = text.split_once(&format!("\n## Failures: {count}\n")).expect(&text);
    rest.lines().take_while(|it| !it.is_empty()).map(|it| it.trim().to_owned()).collect()
}

fn line(request: &ClientRequest, outcome: &str) -> String {
    format!("at 1.0000 s, put #0 of client {}, MID {}: {outcome}", request.client, request.mid)
}

#[test]
fn a_fail_is_named_with_the_outcome_of_its_retries_and_a_redirect_is_not() {
    let mut stage = stage(json!({})).ready();
    let (_, first) = first_request(&mut stage);
    stage.advance_to(1.1);
    let (_, second) = requests(&stage.answer(2, &first, AnswerKind::Fail)).remove(0);
    let (_, third) = requests(&stage.answer(2, &second, AnswerKind::Redirect)).remove(0);
    stage.advance_to(1.2);
    stage.answer(0, &third, AnswerKind::Ok);
    assert_eq!(named(stage), [line(&first, "0002 answered `fail` at 1.1000 s; a retry got `ok` at 1.2000 s")]);
}

#[test]
fn after_ten_failures_the_rest_is_counted() {
    for (fails, last) in [(9, "and got no answer"), (10, "and 1 more"), (25, "and 16 more")] {
        let mut stage = stage(json!({})).ready();
        let (_, mut request) = first_request(&mut stage);
        for _ in 0..fails {
            request = requests(&stage.answer(0, &request, AnswerKind::Fail)).remove(0).1;
        }
        let lines = named(stage);
        assert_eq!(lines.iter().filter(|it| it.contains(", MID ")).count(), 10, "{lines:?}");
        assert!(lines[0].ends_with("no retry got `ok`") && lines.last().unwrap().ends_with(last), "{lines:?}");
    }
}

#[test]
fn an_early_unanswered_attempt_comes_before_later_fails() {
    let mut stage = stage(json!({})).ready();
    let (to, first) = first_request(&mut stage);
    let (_, mut request) = requests(&stage.advance_to(1.5)).remove(0);
    for _ in 0..10 {
        request = requests(&stage.answer(0, &request, AnswerKind::Fail)).remove(0).1;
    }
    let lines = named(stage);
    assert_eq!(lines[0], line(&first, &format!("sent to {}, and got no answer", Id(to as u16))));
    assert_eq!(lines[10..], ["and 2 more"]);
}

#[test]
fn an_unanswered_attempt_is_named_with_the_end_of_its_replica() {
    let (to, _) = first_request(&mut stage(json!({})).ready());
    let id = Id(to as u16);
    let event = |kind: &str, time: f64| json!({"type": kind, "time": time, "replica": id});
    let crash = json!({"type": "crash", "time": 0.25, "replica": id, "down": 1});
    for (events, end) in [
        (json!([]), String::new()),
        (json!([crash]), format!("; {id} was killed at 1.2500 s")),
        (json!([event("pause", 0.25)]), format!("; {id} was paused from 1.2500 s on")),
        (json!([event("pause", 0.125), event("resume", 0.25)]), String::new()),
    ] {
        let mut stage = stage(json!({ "events": events })).ready();
        let (_, request) = first_request(&mut stage);
        stage.advance_to(1.25);
        assert_eq!(named(stage), [line(&request, &format!("sent to {id}, and got no answer{end}"))]);
    }

    let mut stage = stage(json!({})).ready();
    let (_, request) = first_request(&mut stage);
    stage.advance_to(1.25);
    stage.send(to, Id(0), Body::Invalid("\x1b[2J".into()));
    stage.input(Input::Exited(to, 1));
    assert_eq!(
        named(stage),
        [line(&request, &format!("sent to {id}, and got no valid answer; {id} died at 1.2500 s"))]
    );
}

#[test]
fn an_unanswered_attempt_is_named_with_the_pause_in_which_it_was_sent() {
    // The second request is sent at 1.5 s. All replicas are paused, because it may go to any of them.
    let pause = |id: u16| json!({"type": "pause", "time": 0.25, "replica": Id(id), "duration": 0.5});
    let power_loss = json!({"type": "power_loss", "time": 0.875, "down": 1});
    for (last, death) in [(None, ""), (Some(power_loss), ", and was killed at 1.8750 s")] {
        let events: Vec<Value> = (0..5).map(pause).chain(last).collect();
        let mut stage = stage(json!({ "events": events })).ready();
        first_request(&mut stage);
        for time in [1.25, 1.5, 1.75, 1.875] {
            stage.advance_to(time);
        }
        let lines = named(stage);
        assert!(!lines[0].contains("paused"), "{lines:?}");
        assert!(lines[1].ends_with(&format!(" was paused from 1.2500 s to 1.7500 s{death}")), "{lines:?}");
    }
}

#[test]
fn an_attempt_that_no_replica_got_is_named() {
    let mut unready = stage(json!({}));
    unready.advance_to(1.0);
    assert!(named(unready)[0].ends_with(" had not sent its hello"));

    let mut dark = stage(json!({"events": [{"type": "power_loss", "time": 0, "down": 1}]})).ready();
    dark.advance_to(1.0);
    assert!(named(dark)[0].ends_with(": not delivered, because no replica was alive"));
}
