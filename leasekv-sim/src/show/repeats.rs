//! Groups the failed tests of a suite by their cause, so that each cause is explained once.

use super::failure_kinds::{describe, group_key};
use crate::protocol::stderr;
use crate::verdict::causes::{Diagnosis, join_with_and};

/// What the failures of one cause have in common.
#[derive(PartialEq)]
enum Key {
    /// An error, and its line if the replica printed it.
    Crash(String, Option<u32>),
    /// The kind of the cause, and the file and line of its excerpt.
    Line(&'static str, String, u32),
    Text(String),
}

impl Key {
    fn of(cause: &Diagnosis) -> Key {
        match cause.main_excerpt().and_then(|at| cause.seen[at].excerpt.as_ref()) {
            _ if matches!(cause.kind, "crash" | "crash_at_start") && !cause.quote.is_empty() => {
                let printed: [_; 2] = stderr::split(&cause.quote).into();
                Key::Crash(group_key(&cause.to_cause()), printed.into_iter().find_map(stderr::place).map(|it| it.line))
            }
            Some(it) => Key::Line(cause.kind, it.file.clone(), it.line),
            None => Key::Text(describe(&cause.text())),
        }
    }
}

#[derive(Default)]
pub(crate) struct Repeats(Vec<(Key, Vec<String>)>);

impl Repeats {
    pub(crate) fn knows(&self, cause: &Diagnosis) -> bool {
        self.0.iter().any(|it| it.0 == Key::of(cause))
    }

    /// Returns the first test with the same cause, if that is an earlier one.
    pub(crate) fn add(&mut self, test: &str, cause: &Diagnosis) -> Option<String> {
        let key = Key::of(cause);
        let Some((_, tests)) = self.0.iter_mut().find(|it| it.0 == key) else {
            self.0.push((key, vec![test.to_owned()]));
            return None;
        };
        tests.push(test.to_owned());
        tests.first().cloned()
    }

    /// A line for each cause that fails several tests.
    pub(crate) fn summary(&self) -> String {
        let groups = self.0.iter().map(|it| &it.1).filter(|it| it.len() > 1);
        groups.map(|it| format!("The cause shown for {} also fails {}.\n", it[0], join_with_and(&it[1..]))).collect()
    }
}
