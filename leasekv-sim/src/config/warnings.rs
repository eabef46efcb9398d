//! Finds what a valid config asks for in vain, such as an event after the end of the run.

use std::time::Duration;

use serde_json::Value;

use super::file::Config;
use super::metric::Metric;
use super::repeated_keys::repeated_keys;
use super::suite::TESTS;
use crate::fault::{PlannedFault, Sides};

/// The most warnings that are shown for a file.
const MAX_WARNINGS: usize = 10;
/// The limit that the top level of a config tolerates, although it belongs under `tests`.
const MISPLACED: &str = "maximum_get_generation_fail_fraction";
/// Its value in those of the course's own files that have it there.
const COURSES_MISPLACED_VALUE: f64 = 0.2;

/// Returns a sentence for each oddity of `config`, which was read from `text`.
pub(crate) fn warnings(config: &Config, text: &[u8]) -> Vec<String> {
    let mut all = repeated_keys(text);
    all.extend(of_keys(config));
    all.extend(of_events(config));
    all.extend(of_quotes(&config.source));
    if all.len() > MAX_WARNINGS {
        all.truncate(MAX_WARNINGS);
        all.push("further warnings are left out".to_owned());
    }
    all
}

fn of_keys(config: &Config) -> Vec<String> {
    let mut all = Vec::new();
    if let Some(value) = config.source.get(MISPLACED) {
        let is_courses = *value == COURSES_MISPLACED_VALUE && TESTS.iter().any(|test| test.name == config.name);
        if !is_courses && super::as_number(value) != Some(config.maximum_get_generation_fail_fraction) {
            all.push(format!("{MISPLACED} is ignored at the top level; it belongs under tests"));
        }
    }
    let faults = &config.faults;
    match (faults.reorder > 0.0, faults.reorder_by.is_zero()) {
        (false, false) if config.source.get("reorder_ms").is_some() && config.source.get("reorder").is_none() => {
            all.push("reorder_ms has no effect without reorder".to_owned());
        }
        (true, true) => all.push("reorder has no effect, because reorder_ms is 0".to_owned()),
        _ => {}
    }
    all
}

/// The course's program reads numbers in quotes, except in events and thresholds.
fn of_quotes(source: &Value) -> Vec<String> {
    let events = source["events"].as_array().into_iter().flatten().enumerate();
    let times = events.filter(|(_, event)| event["time"].is_string()).map(|(at, _)| format!("events[{at}].time"));
    let has_quotes =
        |name: &&str| source["tests"]["benchmarks"][*name].as_array().is_some_and(|it| it.iter().any(Value::is_string));
    let tiers = Metric::ALL.into_iter().map(Metric::name).filter(has_quotes).map(|it| format!("tests.benchmarks.{it}"));
    tiers.chain(times).map(|key| format!("{key} has a number in quotes, which the course's program refuses")).collect()
}

fn of_events(config: &Config) -> Vec<String> {
    let end = config.lifetime + config.end_wait;
    let ending = format!("the run ends at {} s (lifetime + end_wait)", end.as_secs_f64());
    let (mut is_split, mut was_paused) = (false, false);
    let mut all = Vec::new();
    for (position, event) in config.events.iter().enumerate() {
        let next = config.events.get(position + 1).filter(|next| next.time == event.time);
        let replacement = next.filter(|next| matches!(next.kind, PlannedFault::Split(_) | PlannedFault::Heal));
        let back = event.time + event.duration.unwrap_or(Duration::ZERO);
        let oddity = match (&event.kind, replacement) {
            _ if event.time > end => Some(format!("never happens: {ending}")),
            _ if back > end => {
                Some(format!("lasts until {} s, so the replica never returns: {ending}", back.as_secs_f64()))
            }
            (PlannedFault::Heal, _) if !is_split => Some("has no partition or cut to end".to_owned()),
            (PlannedFault::Resume { .. }, _) if !was_paused => Some("has no pause to end".to_owned()),
            (PlannedFault::Cut { .. }, Some(next)) if next.kind != PlannedFault::Heal => None,
            (PlannedFault::Split(_) | PlannedFault::Cut { .. }, Some(next)) => {
                Some(format!("is ended at once by the {} at the same time", next.name))
            }
            (PlannedFault::Split(Sides::Listed(sides)), _)
                if !is_split && sides.iter().any(|it| it.len() == config.replicas) =>
            {
                Some("separates nobody: all replicas are on one side".to_owned())
            }
            _ => None,
        };
        all.extend(oddity.map(|it| format!("the event {} at {} s {it}", event.name, event.time.as_secs_f64())));
        match event.kind {
            PlannedFault::Split(_) | PlannedFault::Cut { .. } => is_split = true,
            PlannedFault::Heal => is_split = false,
            PlannedFault::Pause { .. } => was_paused = true,
            _ => {}
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::built_in;
    use crate::config::tests::config;
    use serde_json::json;

    /// The warnings for a run that ends at 7 s.
    fn of(changes: Value) -> Vec<String> {
        warnings(&config(changes), b"{}")
    }

    #[test]
    fn an_event_that_cannot_do_what_it_says_is_named() {
        let at = |kind: &str, time: f64| json!({"type": kind, "time": time});
        for (events, said) in [
            (json!([at("kill_leader", 7.5)]), "kill_leader at 7.5 s never happens: the run ends at 7 s"),
            (json!([at("part_easy", 1.0), at("part_end", 8.0)]), "part_end at 8 s never happens"),
            (json!([{"type": "power_loss", "time": 4, "down": 4}]), "lasts until 8 s, so the replica never returns"),
            (json!([at("part_easy", 3.0), at("part_end", 2.0)]), "part_end at 2 s has no partition or cut to end"),
            (json!([at("part_hard", 3.0), at("part_end", 3.0)]), "part_hard at 3 s is ended at once by the part_end"),
            (json!([at("resume", 1.0)]), "resume at 1 s has no pause to end"),
            (json!([{"type": "split", "time": 1, "sides": [["0000", "0001", "0002", "0003", "0004"]]}]), "nobody"),
        ] {
            let found = of(json!({"events": events}));
            assert!(matches!(&found[..], [only] if only.contains(said)), "{said}: {found:?}");
        }
        let sound = [at("part_hard", 1.0), at("part_end", 2.0), at("part_easy", 2.0), at("part_end", 7.0)];
        assert_eq!(of(json!({"events": sound})), [""; 0]);
        assert_eq!(of(json!({"events": vec![at("kill_leader", 9.0); 1000]})).len(), MAX_WARNINGS + 1);
    }

    #[test]
    fn a_key_without_effect_is_named() {
        assert_eq!(of(json!({"reorder_ms": 5})), ["reorder_ms has no effect without reorder"]);
        assert_eq!(of(json!({"reorder": 0.5, "reorder_ms": 0})).len(), 1);
        assert!(of(json!({MISPLACED: 0.2}))[0].ends_with("it belongs under tests"));
    }

    #[test]
    fn quotes_that_the_course_refuses_are_named() {
        let refused = |key: &str| [format!("{key} has a number in quotes, which the course's program refuses")];
        let events = json!([{"type": "kill_leader", "time": 3}, {"type": "kill_leader", "time": "2"}]);
        assert_eq!(of(json!({"events": events})), refused("events[1].time"));
        let tests = json!({"benchmarks": {"failures": [1, "2", "3"]}});
        assert_eq!(of(json!({"tests": tests})), refused("tests.benchmarks.failures"));
        assert_eq!(of(json!({"lifetime": "10", "mix": "0.5", "tests": {"maximum_get_fail_fraction": "0.5"}})), [""; 0]);
    }

    #[test]
    fn built_in_configs_and_the_courses_own_files_get_no_warning() {
        for it in built_in::ALL {
            let config = Config::parse(it.text.as_bytes(), it.path, it.group_and_name().1.to_owned()).unwrap();
            assert_eq!(warnings(&config, it.text.as_bytes()), [""; 0], "{}", it.path);
        }
        let original = Config { name: "crash-1".to_owned(), ..config(json!({MISPLACED: 0.2})) };
        assert_eq!(warnings(&original, b"{}"), [""; 0]);
    }
}
