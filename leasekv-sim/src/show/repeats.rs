//! Groups the failed tests of a suite by their cause, so that each cause is explained once.

use super::failure_kinds::{describe, group_key};
use super::paint::Paint;
use super::reasons::sanitize;
use super::wrap::pieces;
use crate::protocol::stderr;
use crate::verdict::causes::{CauseKind, Diagnosis, join_with_and};

/// What the failures of one cause have in common.
#[derive(PartialEq)]
enum Key {
    /// An error, and its line if the replica printed it.
    Crash(String, Option<u32>),
    /// The kind of the cause, and the file and line of its excerpt.
    Line(CauseKind, String, u32),
    Text(String),
}

impl Key {
    fn of(cause: &Diagnosis) -> Key {
        match cause.main_excerpt().and_then(|at| cause.seen[at].excerpt.as_ref()) {
            _ if matches!(cause.kind, CauseKind::Crash | CauseKind::CrashAtStart) && !cause.quote.is_empty() => {
                let printed: [_; 2] = stderr::split(&cause.quote).into();
                Key::Crash(group_key(cause), printed.into_iter().find_map(stderr::location).map(|it| it.line))
            }
            Some(it) => Key::Line(cause.kind, it.file.clone(), it.line),
            None => Key::Text(describe(&cause.text())),
        }
    }
}

/// A cause in few words.
fn gist(cause: &Diagnosis, key: &Key) -> String {
    match (key, stderr::error_line(&cause.quote)) {
        (Key::Crash(_, Some(line)), Some(error)) => format!("crash at line {line}: {error}"),
        (Key::Crash(_, None), Some(error)) => format!("crash: {error}"),
        _ => format!("{}{}", if cause.hint { "probably: " } else { "" }, cause.text()),
    }
}

struct Group {
    key: Key,
    gist: String,
    tests: Vec<String>,
}

#[derive(Default)]
pub(crate) struct Repeats(Vec<Group>);

impl Repeats {
    pub(crate) fn knows(&self, cause: &Diagnosis) -> bool {
        self.0.iter().any(|group| group.key == Key::of(cause))
    }

    /// Returns the first test with the same cause, if that is an earlier one.
    pub(crate) fn add(&mut self, test: &str, cause: &Diagnosis) -> Option<String> {
        let key = Key::of(cause);
        let Some(Group { tests, .. }) = self.0.iter_mut().find(|group| group.key == key) else {
            self.0.push(Group { gist: sanitize(&gist(cause, &key)), key, tests: vec![test.to_owned()] });
            return None;
        };
        tests.push(test.to_owned());
        tests.first().cloned()
    }

    /// A line for each cause, cut off at the terminal's width.
    pub(crate) fn causes(&self, paint: Paint) -> String {
        let room = paint.columns.map_or(usize::MAX, usize::from).saturating_sub(" ...".len());
        let line = |Group { gist, tests, .. }: &Group| {
            let more = if tests.len() > 1 { format!(" and {} more", tests.len() - 1) } else { String::new() };
            let line = format!("{} {gist}", paint.bad(&format!("{}{more}:", tests[0])));
            match pieces(&line, (room, room), |letter| letter == ' ').as_slice() {
                [first, _, ..] => format!("{} ...\n", &line[..first.end]),
                _ => line + "\n",
            }
        };
        self.0.iter().map(line).collect()
    }

    /// A line for each cause that fails several tests.
    pub(crate) fn summary(&self) -> String {
        let groups = self.0.iter().map(|group| &group.tests).filter(|it| it.len() > 1);
        groups.map(|it| format!("The cause shown for {} also fails {}.\n", it[0], join_with_and(&it[1..]))).collect()
    }
}
