//! The program's source: places in words, and the statements by their relations.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use crate::record::sight::{Place, Sent, Sight, Span, StackNumber};
use crate::record::syntax::{Kind, Part, Role, Statement};
use leasekv::text::excerpt;

/// A call stack is told with at most this many places.
const MAX_PLACES: usize = 3;
/// A quotation from the source has at most this many characters.
const MAX_QUOTED: usize = 90;
/// A function that leads to this many types of messages only passes them on, like a main loop.
const HUB_TYPES: usize = 3;

pub(super) struct Code<'a> {
    sight: &'a Sight,
    lines: Vec<Vec<&'a str>>,
    /// The stacks that sent messages, each with its types.
    senders: BTreeMap<StackNumber, BTreeSet<&'a str>>,
    /// The functions that read the socket, empty a queue into it, or pass messages on, by source and name.
    hubs: HashSet<(usize, &'a str)>,
}

impl<'a> Code<'a> {
    pub(super) fn new(sight: &'a Sight) -> Code<'a> {
        let texts = sight.sources.iter().map(|it| it.text.as_deref().unwrap_or_default());
        let lines: Vec<Vec<&str>> = texts.map(|it| it.lines().collect()).collect();
        let mut senders: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
        for sent in sight.replicas.iter().flat_map(|it| &it.sends) {
            senders.entry(origin(sent)).or_default().extend(sent.header.iter().map(|(_, kind)| &**kind));
        }
        let mut code = Code { sight, lines, senders, hubs: HashSet::new() };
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

    /// Whether this part of a condition only tells the types of messages apart.
    pub(super) fn dispatches(&self, test: &Statement, span: Span) -> bool {
        let is_sent = |word: &str| self.senders.values().any(|kinds| kinds.contains(word));
        let is_type = |part: &Part| match part.role {
            Role::Word => ["get", "put"].contains(&&*part.name) || is_sent(&part.name),
            _ => part.name.ends_with("type") && !part.name.starts_with("self."),
        };
        let inside = |span: Span| test.parts.iter().filter(move |part| span.contains(part.span));
        let choices = test.parts(Role::Choice, span).filter(|choice| inside(choice.span).any(is_type));
        self.is_hub(&test.place())
            && choices.clone().next().is_some()
            && inside(span).all(|part| choices.clone().any(|choice| choice.span.contains(part.span)))
    }

    /// Whether a statement waits for the socket, or uses the result of that.
    pub(super) fn waits(&self, statement: &'a Statement) -> bool {
        let selects = |other: &&Statement| other.names(Role::Call).any(|call| ["select", "poll"].contains(&call));
        let mut results = self.body(statement).filter(selects).flat_map(|wait| wait.locals.iter().chain(&wait.writes));
        selects(&statement) || results.any(|result| statement.part(Role::Read, result).is_some())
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

    pub(super) fn statements(&self) -> impl DoubleEndedIterator<Item = &'a Statement> + Clone + use<'a> {
        self.sight.sources.iter().flat_map(|it| &it.statements)
    }

    fn statement_in(&self, source: usize, line: u32) -> Option<&'a Statement> {
        let all = &self.sight.sources.get(source)?.statements;
        all[..all.partition_point(|it| it.line <= line)].last().filter(|it| line <= it.end)
    }

    pub(super) fn statement(&self, place: &Place) -> Option<&'a Statement> {
        self.statement_in(place.source, place.line)
    }

    /// The statement at a place, such as "`if votes > 2`". `None` if the source is not known.
    pub(super) fn quote(&self, place: &Place) -> Option<String> {
        let text = self.statement(place)?.text.replace('\t', " ");
        Some(format!("`{}`", excerpt(text.trim_end_matches(':'), MAX_QUOTED)))
    }

    /// The `def` around a statement.
    pub(super) fn function(&self, of: &Statement) -> Option<&'a Statement> {
        self.statement_in(of.source, of.scope).filter(|it| it.kind == Kind::Function)
    }

    /// Whether a path in a statement begins with a parameter.
    pub(super) fn is_parameter(&self, of: &Statement, path: &str) -> bool {
        self.function(of).is_some_and(|it| it.locals.iter().any(|it| path.split('.').next() == Some(it)))
    }

    /// The statements of the same function, without its `def`.
    pub(super) fn body(&self, of: &'a Statement) -> impl DoubleEndedIterator<Item = &'a Statement> + Clone + use<'a> {
        self.statements().filter(move |it| (it.source, it.scope) == (of.source, of.scope) && it.kind != Kind::Function)
    }

    /// The conditions of a statement in its function, the innermost first, with the outcomes that let it run.
    pub(super) fn guards(&self, of: &Statement) -> impl Iterator<Item = (&'a Statement, bool)> {
        let guard = |of: &Statement| {
            let (line, outcome) = of.guard.filter(|it| it.0 < of.line)?;
            Some((self.statement_in(of.source, line)?, outcome))
        };
        std::iter::successors(guard(of), move |it| guard(it.0))
    }

    pub(super) fn callers(&self, function: &str) -> impl Iterator<Item = &'a Statement> {
        self.statements().filter(move |it| it.part(Role::Call, function).is_some())
    }

    /// The keys under which dicts have a function.
    pub(super) fn keys_of(&self, function: &str) -> impl Iterator<Item = &'a str> {
        self.statements().flat_map(move |table| {
            let values = table.parts(Role::Read, table.span()).filter(move |it| last_part(&it.name) == function);
            values.flat_map(|it| table.parts(Role::Field, it.span)).map(|it| &*it.name)
        })
    }

    /// The statements that may change a path. One object has several names, so only the last part counts.
    pub(super) fn writers(&self, path: &str) -> impl Iterator<Item = &'a Statement> {
        self.statements().filter(move |it| it.writes.iter().any(|it| last_part(it) == last_part(path)))
    }

    /// The statements in functions that use a word, other than by testing for it.
    pub(super) fn producers(&self, is_it: impl Fn(&str) -> bool) -> Vec<&'a Statement> {
        let simple = self.statements().filter(|it| matches!(it.kind, Kind::Other | Kind::Jump));
        let produces = |it: &Statement| {
            let is_compared = |word| it.parts(Role::Choice, it.span()).any(|it| it.span.contains(word));
            it.parts(Role::Word, it.span()).any(|word| is_it(&word.name) && !is_compared(word.span))
        };
        simple.filter(|it| produces(it) && (it.guard.is_some() || self.function(it).is_some())).collect()
    }
}

/// The stack that made a message: the one that queued it, or else the one that sent it.
pub(super) fn origin(sent: &Sent) -> StackNumber {
    sent.queued.unwrap_or(sent.stack)
}

/// Whether a statement assigns or changes a variable by its own name, and not as a part of an object.
pub(super) fn assigns(statement: &Statement, variable: &str) -> bool {
    let name = variable.trim_end_matches("']").rsplit(['.', '\'']).next();
    statement.writes.iter().chain(&statement.locals).any(|target| Some(last_part(target)) == name)
}

/// `votes` for `self.state.votes`.
pub(super) fn last_part(name: &str) -> &str {
    name.rsplit('.').next().unwrap_or(name)
}
