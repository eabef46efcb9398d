//! The program's source for the page, and the lines at which it sent, read, waited and failed. `assets/code.js` reads
//! this JSON.

use std::collections::HashMap;

use serde_json::{Value, json};

use super::legible::legible;
use super::variables;
use crate::record::journal::Message;
use crate::record::sight::{Read, Replica, Sight, SourceLocation};
use crate::record::time::nanoseconds;
use leasekv::id::Id;

/// The largest size of all source files, as JSON.
const MAX_SOURCE_BYTES: usize = 1_200_000;
/// The largest size of all variables with their changes, as JSON.
const MAX_VARIABLES_BYTES: usize = 3_000_000;
/// The largest number of places in all call stacks. With many stacks, each keeps only its innermost places.
const MAX_PLACES: usize = 20_000;
const MAX_DEPTH: usize = 30;
/// The page has each replica's last exceptions.
const MAX_EXCEPTIONS: usize = 20;
const MAX_LINE_CHARACTERS: usize = 1_000;
const MAX_NAME_CHARACTERS: usize = 100;

/// What a page shows of a Python program.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Code<'a> {
    pub sight: &'a Sight,
    /// The time of the failure. A variable that changed too often is shown around this time.
    pub moment_ns: Option<u64>,
}

impl Code<'_> {
    /// Returns all that does not depend on which messages the page has.
    pub(super) fn to_json(self) -> Value {
        let Code { sight, moment_ns } = self;
        let until = sight.watched_until.map(nanoseconds);
        let variables = variables::to_json(&sight.replicas, moment_ns.or(until).unwrap_or(0), MAX_VARIABLES_BYTES);
        json!({
            "sources": sources(sight),
            "stacks": stacks(&sight.stacks),
            "replicas": sight.replicas.iter().map(replica).collect::<Vec<_>>(),
            "variables": variables,
            "watched_until": until,
            "gaps": sight.gaps.iter().map(ToString::to_string).collect::<Vec<_>>(),
        })
    }

    /// Returns two columns for the table of messages: `[stack, order, time, stack that queued it]` of each one's send,
    /// and `[stack, order, time]` of its read. An unknown one is 0.
    pub(super) fn of_messages(self, messages: &[&Message], replicas: &[Id]) -> Value {
        let reads = self.sight.replicas.iter().flat_map(|it| &it.reads);
        let reads: HashMap<usize, &Read> = reads.filter_map(|it| Some((it.number?, it))).collect();
        let send = |message: &&Message| {
            let sent = self.sight.send_of_message(message.from, message.copy_of.unwrap_or(message.number));
            let sent = sent.filter(|_| replicas.contains(&message.from));
            sent.map_or(json!(0), |it| json!([it.stack, it.order, nanoseconds(it.time), it.queued]))
        };
        let read = |message: &&Message| {
            reads.get(&message.number).map_or(json!(0), |it| json!([it.stack, it.order, nanoseconds(it.time)]))
        };
        json!({"sends": messages.iter().map(send).collect::<Value>(), "reads": messages.iter().map(read).collect::<Value>()})
    }
}

/// Returns the files with their lines. Those that occur in a call stack get their space first.
fn sources(sight: &Sight) -> Vec<Value> {
    let mut uses = vec![0_usize; sight.sources.len()];
    for location in sight.stacks.iter().flatten() {
        uses.get_mut(location.source).into_iter().for_each(|count| *count += 1);
    }
    let mut by_use: Vec<usize> = (0..uses.len()).collect();
    by_use.sort_by_key(|at| std::cmp::Reverse(uses[*at]));
    let mut files: Vec<Value> =
        sight.sources.iter().map(|it| json!({"name": legible(&it.name, MAX_NAME_CHARACTERS)})).collect();
    let mut left = MAX_SOURCE_BYTES;
    for at in by_use {
        let Some(text) = &sight.sources[at].text else { continue };
        let lines = json!(lines(text));
        if let Some(rest) = left.checked_sub(super::size(&lines.to_string())) {
            (left, files[at]["lines"]) = (rest, lines);
        }
    }
    files
}

/// Splits a file where Python counts a new line: at LF, CR and CRLF, but not at a form feed or U+2028.
fn lines(text: &str) -> Vec<String> {
    let text = text.strip_prefix('\u{feff}').unwrap_or(text).replace("\r\n", "\n");
    text.split_terminator(['\n', '\r']).map(|line| legible(line, MAX_LINE_CHARACTERS)).collect()
}

/// Returns each stack as a list of `[source, line, function]`. A last `null` stands for further callers.
fn stacks(stacks: &[Vec<SourceLocation>]) -> Vec<Value> {
    let depth = (MAX_PLACES / stacks.len().max(1)).clamp(1, MAX_DEPTH);
    let location = |it: &SourceLocation| json!([it.source, it.line, legible(&it.function, MAX_NAME_CHARACTERS)]);
    let stack = |locations: &Vec<SourceLocation>| {
        locations.iter().take(depth).map(location).chain((locations.len() > depth).then_some(Value::Null)).collect()
    };
    stacks.iter().take(MAX_PLACES).map(stack).collect()
}

fn replica(replica: &Replica) -> Value {
    let mut exceptions: Vec<_> = replica.exceptions.iter().collect();
    exceptions.sort_by_key(|it| std::cmp::Reverse((it.is_last, it.time)));
    let exceptions = exceptions.iter().take(MAX_EXCEPTIONS).map(|it| {
        json!({"time": nanoseconds(it.time), "text": legible(&it.text, MAX_LINE_CHARACTERS), "stack": it.stack,
            "count": it.count, "last": it.is_last})
    });
    json!({
        "wait": replica.wait.map(|it| json!({"time": nanoseconds(it.time), "stack": it.stack})),
        "exit": replica.exit.map(|(time, stack)| json!({"time": nanoseconds(time), "stack": stack})),
        "hang": replica.hang,
        "exceptions": exceptions.collect::<Value>(),
        "exceptions_left_out": replica.exceptions.len().saturating_sub(MAX_EXCEPTIONS),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::sight::Source;

    fn location(source: usize) -> SourceLocation {
        SourceLocation { source, line: 1, function: "run".into() }
    }

    #[test]
    fn lines_are_counted_as_python_counts_them() {
        let text = "\u{feff}a\r\n\tb\rc\u{c}d\u{2028}e\n\nf";
        assert_eq!(lines(text), ["a", "\tb", r"c\x0cd\u2028e", "", "f"]);
    }

    #[test]
    fn of_too_much_source_the_files_that_ran_stay() {
        let file = |name: &str| Source {
            name: name.to_owned(),
            text: Some("x = 1 < 2\n".repeat(50_000)),
            statements: Vec::new(),
        };
        let sight = Sight {
            sources: vec![file("data.py"), file("raft.py")],
            stacks: vec![vec![location(1)]],
            ..Sight::default()
        };
        let files = sources(&sight);
        assert_eq!(files[0], json!({"name": "data.py"}));
        assert_eq!(files[1]["lines"][49_999], "x = 1 < 2");
    }

    #[test]
    fn the_stacks_of_a_recursion_keep_their_innermost_locations() {
        let all: Vec<Vec<SourceLocation>> = (1..=1_000).map(|depth| vec![location(0); depth]).collect();
        let kept = stacks(&all);
        assert_eq!(kept[0], json!([[0, 1, "run"]]));
        let deepest = kept[999].as_array().unwrap();
        assert_eq!((deepest.len(), deepest.last()), (21, Some(&Value::Null)));
    }
}
