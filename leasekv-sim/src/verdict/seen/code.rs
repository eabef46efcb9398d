//! The program's source: places in words, the conditions around a line, and what a branch leads to.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::ops::RangeInclusive;

use crate::record::sight::{Branch, Place, Sent, Sight, StackNumber};
use leasekv::text::excerpt;

/// A call stack is told with at most this many places.
const MAX_PLACES: usize = 3;
/// A quotation from the source has at most this many characters.
const MAX_QUOTED: usize = 90;
/// A quoted statement is read from at most this many lines.
const MAX_STATEMENT_LINES: u32 = 4;
/// A function that leads to this many types of messages only passes them on, like a main loop.
const HUB_TYPES: usize = 3;

/// Lines of one source file.
pub(super) type Span = (usize, RangeInclusive<u32>);

pub(super) struct Code<'a> {
    sight: &'a Sight,
    lines: Vec<Vec<&'a str>>,
    functions: HashMap<&'a str, Vec<Span>>,
    /// Each branch that some replica tested, once.
    branches: Vec<&'a Branch>,
    /// The stacks that sent messages, each with its types.
    senders: BTreeMap<StackNumber, BTreeSet<&'a str>>,
    /// The functions that read the socket, empty a queue into it, or pass messages on, by source and name.
    hubs: HashSet<(usize, &'a str)>,
}

impl<'a> Code<'a> {
    pub(super) fn new(sight: &'a Sight) -> Code<'a> {
        let texts = sight.sources.iter().map(|it| it.text.as_deref().unwrap_or_default());
        let lines: Vec<Vec<&str>> = texts.map(|it| it.lines().collect()).collect();
        let mut known = HashSet::new();
        let branches = sight.replicas.iter().flat_map(|it| &it.branches);
        let branches = branches.filter(|it| known.insert((&it.test, it.line))).collect();
        let mut senders: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
        for sent in sight.replicas.iter().flat_map(|it| &it.sends) {
            senders.entry(origin(sent)).or_default().extend(sent.header.iter().map(|(_, kind)| &**kind));
        }
        let functions = functions(&lines);
        let mut code = Code { sight, lines, functions, branches, senders, hubs: HashSet::new() };
        let mut types: HashMap<_, BTreeSet<&str>> = HashMap::new();
        for (&stack, kinds) in &code.senders {
            for place in code.places(stack) {
                types.entry((place.source, &*place.function)).or_default().extend(kinds);
            }
        }
        let drains = sight.replicas.iter().flat_map(|it| &it.sends).filter(|it| it.queued.is_some()).map(|it| it.stack);
        let readers: BTreeSet<_> =
            sight.replicas.iter().flat_map(|it| &it.reads).map(|it| it.stack).chain(drains).collect();
        let readers = readers.into_iter().flat_map(|it| code.places(it)).map(|it| (it.source, &*it.function));
        code.hubs = types.into_iter().filter(|it| it.1.len() >= HUB_TYPES).map(|it| it.0).chain(readers).collect();
        code
    }

    pub(super) fn places(&self, stack: StackNumber) -> &'a [Place] {
        self.sight.stacks.get(stack).map_or(&[], |it| it)
    }

    pub(super) fn is_hub(&self, place: &Place) -> bool {
        self.hubs.contains(&(place.source, &*place.function))
    }

    pub(super) fn file(&self, place: &Place) -> &'a str {
        self.sight.sources.get(place.source).map_or("", |it| &it.name)
    }

    /// Such as "line 12 in `run`". The file is named if the program has several.
    pub(super) fn place(&self, place: &Place) -> String {
        let file = if self.sight.sources.len() > 1 { format!(" of {}", self.file(place)) } else { String::new() };
        let function =
            if place.function.starts_with('<') { String::new() } else { format!(" in `{}`", place.function) };
        format!("line {}{file}{function}", place.line)
    }

    /// Such as " at line 12 in `apply`, called from line 40 in `run`". Empty if no code of the program was running.
    pub(super) fn at(&self, stack: impl Into<Option<StackNumber>>) -> String {
        self.at_places(stack.into().map_or(&[], |it| self.places(it)))
    }

    /// Like [`Code::at`], for the line that made a message, without the helpers that send every message.
    pub(super) fn sent_at(&self, sent: &Sent) -> String {
        self.made_at(sent, false)
    }

    /// Like [`Code::sent_at`], without callers that only pass messages on.
    pub(super) fn briefly_sent_at(&self, sent: &Sent) -> String {
        self.made_at(sent, true)
    }

    /// The places at which a message was made, without the helpers that send every message.
    pub(super) fn makers(&self, sent: &Sent) -> &'a [Place] {
        let (places, kinds) = (self.places(origin(sent)), self.senders.get(&origin(sent)));
        let is_helper = |&depth: &usize| {
            self.senders.iter().any(|(&other, other_kinds)| {
                let other = self.places(other);
                Some(other_kinds) != kinds
                    && other.get(..depth) == places.get(..depth)
                    && other.get(depth).is_some_and(|caller| *caller != places[depth])
            })
        };
        // A helper may call further ones, which have no other caller.
        let depths = (1..places.len()).skip_while(|it| !is_helper(it));
        &places[depths.take_while(is_helper).last().unwrap_or(0)..]
    }

    fn made_at(&self, sent: &Sent, is_brief: bool) -> String {
        let places = self.makers(sent);
        let is_enough = is_brief && places.get(1).is_some_and(|it| self.is_hub(it)) && !self.is_hub(&places[0]);
        let at = self.at_places(if is_enough { &places[..1] } else { places });
        if sent.queued.is_some() && !at.is_empty() { format!(" through a queue,{at}") } else { at }
    }

    fn at_places(&self, places: &[Place]) -> String {
        let places = places.iter().filter(|it| it.is_traced());
        // The call that starts the program says nothing.
        let is_start = |place: &Place| {
            let mut reads = self.sight.replicas.iter().filter_map(|it| it.reads.first());
            reads.any(|it| self.places(it.stack).contains(place))
        };
        let told = places.enumerate().take(MAX_PLACES).take_while(|&(depth, it)| match depth {
            0 => true,
            1 => !is_start(it),
            _ => !self.is_hub(it) && !is_start(it),
        });
        told.map(|(depth, it)| format!("{}{}", [" at ", ", called from ", ", from "][depth], self.place(it))).collect()
    }

    pub(super) fn line(&self, source: usize, line: u32) -> &'a str {
        let lines = self.lines.get(source).map_or(&[][..], |it| it);
        (line as usize).checked_sub(1).and_then(|at| lines.get(at)).map_or("", |it| it)
    }

    /// The statement that begins at a line, on one line and without comments.
    fn statement(&self, source: usize, first: u32) -> String {
        let mut parts = Vec::new();
        let mut depth = 0;
        for line in (0..MAX_STATEMENT_LINES).map(|it| self.line(source, first.saturating_add(it))) {
            let mut end = line.len();
            for (at, letter) in outside_strings(line) {
                match letter {
                    '(' | '[' | '{' => depth += 1,
                    ')' | ']' | '}' => depth -= 1,
                    '#' => end = at,
                    _ => {}
                }
            }
            let code = line[..end].trim();
            parts.push(code.trim_end_matches('\\').trim_end());
            if depth <= 0 && !code.ends_with('\\') {
                return parts.join(" ");
            }
        }
        parts.join(" ") + "…"
    }

    pub(super) fn text(&self, place: &Place) -> String {
        self.statement(place.source, place.line)
    }

    /// The statement at a place, such as "`if votes > 2`". `None` if the source is not known.
    pub(super) fn quote(&self, place: &Place) -> Option<String> {
        let text = self.text(place).replace('\t', " ");
        (!text.is_empty()).then(|| format!("`{}`", excerpt(text.trim_end_matches(':'), MAX_QUOTED)))
    }

    /// The conditions that the program has tested on its way to the innermost place, the last one first.
    pub(super) fn conditions(&self, places: &[Place]) -> Vec<&'a Place> {
        let around = |place: &Place| {
            let mut around: Vec<_> = self.branches.iter().filter(|it| contains(it, place)).collect();
            around.sort_by_key(|it| std::cmp::Reverse(it.line));
            around.into_iter().map(|it| &it.test)
        };
        let is_telling = |test: &&Place| {
            let text = self.text(test);
            !["for ", "while True", "if __name__"].iter().any(|it| text.starts_with(it)) && !text.contains("select(")
        };
        places.iter().flat_map(around).filter(is_telling).collect()
    }

    /// The functions that have the last part of a dotted name as their name.
    fn definitions(&self, name: &str) -> &[Span] {
        self.functions.get(last_part(name)).map_or(&[], |it| it)
    }

    /// Whether a line of a branch assigns a variable that the statement at `place` names. With `in_calls`, the
    /// lines of the functions that the branch calls count too.
    pub(super) fn assigns(&self, branch: &Branch, place: &Place, in_calls: bool) -> bool {
        let used = names(&self.text(place));
        let lines = (branch.line..=branch.end).map(|it| self.line(branch.test.source, it));
        // `queue.append` is not the program's own `append`.
        let is_own = |name: &String| in_calls && !name.trim_start_matches("self.").contains('.');
        let called = lines.clone().flat_map(names).filter(is_own).flat_map(|it| self.definitions(&it).to_vec());
        let lines = lines.chain(called.flat_map(|(source, span)| span.map(move |it| self.line(source, it))));
        let targets = lines.filter_map(|it| it.split_once(" = ").or(it.split_once(" += "))).flat_map(|it| names(it.0));
        targets.into_iter().any(|target| used.iter().any(|it| last_part(it) == last_part(&target)))
    }

    /// The lines of a branch, and of the functions that it leads to by name, except for those that `has_run`.
    pub(super) fn reach(&self, branch: &Branch, has_run: &HashSet<&str>) -> Vec<&'a str> {
        let mut spans = vec![(branch.test.source, branch.line..=branch.end)];
        let (mut lines, mut known) = (Vec::new(), HashSet::new());
        while let Some((source, span)) = spans.pop() {
            for line in span.map(|it| self.line(source, it)).filter(|it| !it.trim().is_empty()) {
                lines.push(line);
                for name in names(line).iter().map(|it| last_part(it)).filter(|it| !has_run.contains(it)) {
                    if known.insert(name.to_owned()) {
                        spans.extend_from_slice(self.definitions(name));
                    }
                }
            }
        }
        lines
    }
}

/// The stack that made a message: the one that queued it, or else the one that sent it.
pub(super) fn origin(sent: &Sent) -> StackNumber {
    sent.queued.unwrap_or(sent.stack)
}

pub(super) fn contains(branch: &Branch, place: &Place) -> bool {
    branch.test.source == place.source && (branch.line..=branch.end).contains(&place.line)
}

/// `votes` for `self.state.votes`.
pub(super) fn last_part(name: &str) -> &str {
    name.rsplit('.').next().unwrap_or(name)
}

/// The characters of a line that are not in a string, with their positions. The `#` of a comment is the last one.
fn outside_strings(line: &str) -> Vec<(usize, char)> {
    let (mut found, mut quote, mut is_escaped) = (Vec::new(), None, false);
    for (at, letter) in line.char_indices() {
        match quote {
            Some(_) if is_escaped => is_escaped = false,
            Some(_) if letter == '\\' => is_escaped = true,
            Some(open) => quote = Some(open).filter(|open| *open != letter),
            None => {
                found.push((at, letter));
                quote = Some(letter).filter(|it| matches!(it, '"' | '\''));
                if letter == '#' {
                    break;
                }
            }
        }
    }
    found
}

/// The dotted names in a line, such as `self.log.append`.
fn names(line: &str) -> Vec<String> {
    let code: String = outside_strings(line).into_iter().map(|it| it.1).collect();
    let words = code.split(|it: char| !it.is_alphanumeric() && it != '_' && it != '.');
    words.filter(|it| it.starts_with(|first: char| first.is_alphabetic() || first == '_')).map(str::to_owned).collect()
}

fn defined_name(line: &str) -> Option<&str> {
    let line = line.trim_start();
    let rest = line.strip_prefix("async ").unwrap_or(line).strip_prefix("def ")?;
    rest.split('(').next().map(str::trim)
}

/// Finds the lines of each function by their indentation.
fn functions<'a>(sources: &[Vec<&'a str>]) -> HashMap<&'a str, Vec<Span>> {
    let mut found: HashMap<_, Vec<Span>> = HashMap::new();
    for (source, lines) in sources.iter().enumerate() {
        let mut open: Vec<(&str, usize, u32)> = Vec::new();
        let mut last = 0;
        for (line, number) in lines.iter().copied().chain(["end"]).zip(1..) {
            let code = line.trim_start();
            if code.is_empty() || code.starts_with(['#', ')']) {
                continue;
            }
            let indent = line.len() - code.len();
            while let Some((name, _, first)) = open.pop_if(|it| it.1 >= indent) {
                found.entry(name).or_default().push((source, first..=last));
            }
            open.extend(defined_name(line).map(|name| (name, indent, number)));
            last = number;
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;
    use crate::record::sight::Source;

    fn sight(text: &str) -> Sight {
        Sight { sources: vec![Source { name: "a.py".to_owned(), text: Some(text.to_owned()) }], ..Sight::default() }
    }

    fn place(line: u32) -> Place {
        Place { source: 0, line, function: "f".into() }
    }

    #[test]
    fn a_condition_is_quoted_in_one_line_without_comments() {
        let sight = sight("def f(self):\n    if (free and 'it # \\'s' and  # self.term\n      self.is_late()):\n");
        assert_eq!(Code::new(&sight).quote(&place(2)).unwrap(), "`if (free and 'it # \\'s' and self.is_late())`");
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..ProptestConfig::default() })]

        #[test]
        fn any_source_is_quoted_in_one_printable_line(text in "(def |if |[a.é=:()'\"#\\\\ \t\n\x1b]){0,60}", line in 0..9u32) {
            let sight = sight(&text);
            let code = Code::new(&sight);
            prop_assert!(!code.quote(&place(line)).unwrap_or_default().contains(char::is_control));
        }
    }
}
