//! Queries on the replica's Python source: formats source locations for the report, and finds related statements, such
//! as the callers of a function or the conditions around a statement.
//!
//! A call stack is a list of [`SourceLocation`]s, innermost first. A *hub* is a function that all kinds of messages
//! pass through, such as the main loop. A hub says little about any one message, so the report prefers
//! other functions.
//!
//! This is part of the bench's diagnosis of a failed test run of a user's Raft replica, written in Python. A *path* is
//! a dotted name such as `self.state.votes`. A *span* is a range of source text, such as one expression.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::rc::Rc;

use crate::record::sight::{Sent, Sight, SourceLocation, Span, StackNumber};
use crate::record::syntax::{Kind, Part, Role, Statement};
use leasekv::text::excerpt;

/// At most this many frames of a call stack are printed.
const MAX_FRAMES: usize = 3;
/// A quotation from the source has at most this many characters.
const MAX_QUOTED: usize = 90;
/// A function is a hub if it is on the call stacks of at least this many types of sent messages.
const HUB_TYPES: usize = 3;

pub(super) struct Code<'a> {
    sight: &'a Sight,
    lines: Vec<Vec<&'a str>>,
    /// The call stacks that sent messages, each with the types of those messages.
    senders: BTreeMap<StackNumber, BTreeSet<&'a str>>,
    /// The hubs, by source file and name. A function is a hub if it is on a call stack that reads the socket or sends
    /// queued messages, or if it leads to at least [`HUB_TYPES`] types of messages.
    hubs: HashSet<(usize, &'a str)>,
    /// The names of the classes that the program does not use. Searches skip their statements.
    unused_classes: Rc<BTreeSet<&'a str>>,
}

impl<'a> Code<'a> {
    pub(super) fn new(sight: &'a Sight) -> Code<'a> {
        let texts = sight.sources.iter().map(|source| source.text.as_deref().unwrap_or_default());
        let lines: Vec<Vec<&str>> = texts.map(|text| text.lines().collect()).collect();
        let mut senders: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
        for sent in sight.replicas.iter().flat_map(|replica| &replica.sends) {
            senders
                .entry(creating_stack_with_helpers(sent))
                .or_default()
                .extend(sent.header.iter().map(|(_, kind)| &**kind));
        }
        let mut code = Code { sight, lines, senders, hubs: HashSet::new(), unused_classes: Rc::default() };
        code.unused_classes = Rc::new(code.find_unused_classes());
        let mut types: HashMap<_, BTreeSet<&str>> = HashMap::new();
        for (&stack, kinds) in &code.senders {
            for location in code.locations(stack) {
                types.entry((location.source, &*location.function)).or_default().extend(kinds);
            }
        }
        let drains = sight
            .replicas
            .iter()
            .flat_map(|replica| &replica.sends)
            .filter(|sent| sent.queued.is_some())
            .map(|sent| sent.stack);
        let readers: BTreeSet<_> =
            sight.replicas.iter().flat_map(|replica| &replica.reads).map(|read| read.stack).chain(drains).collect();
        let readers = readers
            .into_iter()
            .flat_map(|stack| code.locations(stack))
            .map(|location| (location.source, &*location.function));
        code.hubs =
            types.into_iter().filter(|entry| entry.1.len() >= HUB_TYPES).map(|entry| entry.0).chain(readers).collect();
        code
    }

    /// Variables and functions are matched by name, so the `self.state` of an abandoned class would be taken for the
    /// replica's. A class or a function outside of classes is *used* if its code has run, or if used code names it. So a
    /// class `Leader` is used even if nobody ever wins an election.
    fn find_unused_classes(&self) -> BTreeSet<&'a str> {
        let owner = |it: &'a Statement| if it.class.is_empty() { &*it.function } else { &*it.class };
        let traced = self.sight.replicas.iter().flat_map(|replica| replica.last_runs.keys().copied());
        let stacked = self.sight.stacks.iter().flatten().map(|location| (location.source, location.line));
        // A `def` and the body of a class run when the file is imported, which is no use.
        let ran = traced.chain(stacked).filter_map(|(source, line)| self.statement_in(source, line));
        let ran = ran.filter(|it| it.kind != Kind::Function && self.function(it).is_some());
        let mut used: BTreeSet<&str> = ran.map(owner).chain(["<module>"]).collect();
        let is_import = |it: &Statement| it.text.starts_with("import ") || it.text.starts_with("from ");
        let mut pending = Vec::from_iter(used.iter().copied());
        let mut names_in: HashMap<&str, Vec<&str>> = HashMap::new();
        let classes: BTreeSet<&str> = self.statements().map(|it| &*it.class).filter(|it| !it.is_empty()).collect();
        for statement in self.statements().filter(|it| !it.is_silent && !is_import(it)) {
            let names = names_in.entry(owner(statement)).or_default();
            // A `class` line and a `def` have no parts.
            if statement.parts.is_empty() {
                names.extend(statement.text.split(|letter: char| !letter.is_alphanumeric() && letter != '_'));
            }
            // Neither the string "Leader" nor the constant `Role.Leader` names a class `Leader`.
            for path in statement.names(Role::Read).chain(statement.names(Role::Call)) {
                match path.split_once('.') {
                    Some((class, _)) if classes.contains(class) => names.push(class),
                    _ => names.extend(path.split('.')),
                }
            }
        }
        while let Some(user) = pending.pop() {
            pending.extend(names_in.remove(user).into_iter().flatten().filter(|name| used.insert(*name)));
        }
        &classes - &used
    }

    pub(super) fn locations(&self, stack: StackNumber) -> &'a [SourceLocation] {
        self.sight.stacks.get(stack).map_or(&[], |locations| locations)
    }

    pub(super) fn is_hub(&self, location: &SourceLocation) -> bool {
        self.hubs.contains(&(location.source, &*location.function))
    }

    /// Whether the part `span` of a condition in a hub does nothing but test the type of a message.
    pub(super) fn dispatches(&self, test: &Statement, span: Span) -> bool {
        let is_sent = |word: &str| self.senders.values().any(|kinds| kinds.contains(word));
        let is_type = |part: &Part| match part.role {
            Role::Word => ["get", "put"].contains(&&*part.name) || is_sent(&part.name),
            _ => part.name.ends_with("type") && !part.name.starts_with("self."),
        };
        let inside = |span: Span| test.parts.iter().filter(move |part| span.contains(part.span));
        let choices = test.parts(Role::Choice, span).filter(|choice| inside(choice.span).any(is_type));
        self.is_hub(&test.location())
            && choices.clone().next().is_some()
            && inside(span).all(|part| choices.clone().any(|choice| choice.span.contains(part.span)))
    }

    /// Whether a statement calls `select` or `poll`, or uses the result of such a call in the same function.
    pub(super) fn waits(&self, statement: &'a Statement) -> bool {
        let selects = |other: &&Statement| other.names(Role::Call).any(|call| ["select", "poll"].contains(&call));
        let mut results = self.body(statement).filter(selects).flat_map(|wait| wait.locals.iter().chain(&wait.writes));
        selects(&statement) || results.any(|result| statement.part(Role::Read, result).is_some())
    }

    pub(super) fn file(&self, location: &SourceLocation) -> &'a str {
        self.sight.sources.get(location.source).map_or("", |source| &source.name)
    }

    /// Formats a source location, such as "line 12 in `run`". The file is named if the program has several.
    pub(super) fn location(&self, location: &SourceLocation) -> String {
        let file = if self.sight.sources.len() > 1 { format!(" of {}", self.file(location)) } else { String::new() };
        let function =
            if location.function.starts_with('<') { String::new() } else { format!(" in `{}`", location.function) };
        format!("line {}{file}{function}", location.line)
    }

    /// Formats a call stack, such as " at line 12 in `apply`, called from line 40 in `run`". Empty if none of the
    /// program's own code was running.
    pub(super) fn at(&self, stack: impl Into<Option<StackNumber>>) -> String {
        self.at_locations(stack.into().map_or(&[], |number| self.locations(number)))
    }

    /// Like [`Code::at`], for the line that made a message, without the helpers that send every message.
    pub(super) fn sent_at(&self, sent: &Sent) -> String {
        self.made_at(sent, false)
    }

    /// Like [`Code::sent_at`], but omits the callers if they begin with a hub.
    pub(super) fn briefly_sent_at(&self, sent: &Sent) -> String {
        self.made_at(sent, true)
    }

    /// The call stack that created a message, without the inner frames of shared helpers such as `send(message)`.
    ///
    /// The innermost frames count as a shared helper if another line has also called them, to send other types of
    /// messages. For example, if `vote` and `append` both call `send`, the result for a vote begins in `vote`.
    pub(super) fn creating_stack(&self, sent: &Sent) -> &'a [SourceLocation] {
        let (locations, kinds) =
            (self.locations(creating_stack_with_helpers(sent)), self.senders.get(&creating_stack_with_helpers(sent)));
        let is_helper = |&depth: &usize| {
            self.senders.iter().any(|(&other, other_kinds)| {
                let other = self.locations(other);
                Some(other_kinds) != kinds
                    && other.get(..depth) == locations.get(..depth)
                    && other.get(depth).is_some_and(|caller| *caller != locations[depth])
            })
        };
        // A shared helper may itself call functions that have no other caller. Skip those frames too.
        let depths = (1..locations.len()).skip_while(|depth| !is_helper(depth));
        &locations[depths.take_while(is_helper).last().unwrap_or(0)..]
    }

    fn made_at(&self, sent: &Sent, is_brief: bool) -> String {
        let locations = self.creating_stack(sent);
        let is_enough =
            is_brief && locations.get(1).is_some_and(|caller| self.is_hub(caller)) && !self.is_hub(&locations[0]);
        let at = self.at_locations(if is_enough { &locations[..1] } else { locations });
        if sent.queued.is_some() && !at.is_empty() { format!(" through a queue,{at}") } else { at }
    }

    fn at_locations(&self, locations: &[SourceLocation]) -> String {
        let locations = locations.iter().filter(|location| location.is_traced());
        // Omit the frames that were already on the stack of a replica's first read, such as the call of `main`.
        let is_start = |location: &SourceLocation| {
            let mut reads = self.sight.replicas.iter().filter_map(|replica| replica.reads.first());
            reads.any(|read| self.locations(read.stack).contains(location))
        };
        let shown = locations.enumerate().take(MAX_FRAMES).take_while(|&(depth, location)| match depth {
            0 => true,
            1 => !is_start(location),
            _ => !self.is_hub(location) && !is_start(location),
        });
        shown
            .map(|(depth, location)| {
                format!("{}{}", [" at ", ", called from ", ", from "][depth], self.location(location))
            })
            .collect()
    }

    pub(super) fn line(&self, source: usize, line: u32) -> &'a str {
        let lines = self.lines.get(source).map_or(&[][..], |lines| lines);
        (line as usize).checked_sub(1).and_then(|at| lines.get(at)).map_or("", |text| text)
    }

    /// All statements, except for those of unused classes.
    pub(super) fn statements(&self) -> impl DoubleEndedIterator<Item = &'a Statement> + Clone + use<'a> {
        let unused = Rc::clone(&self.unused_classes);
        let all = self.sight.sources.iter().flat_map(|source| &source.statements);
        all.filter(move |statement| !unused.contains(&*statement.class))
    }

    fn statement_in(&self, source: usize, line: u32) -> Option<&'a Statement> {
        let all = &self.sight.sources.get(source)?.statements;
        all[..all.partition_point(|statement| statement.line <= line)].last().filter(|statement| line <= statement.end)
    }

    pub(super) fn statement(&self, location: &SourceLocation) -> Option<&'a Statement> {
        self.statement_in(location.source, location.line)
    }

    /// Quotes the statement at a source location, such as "`if votes > 2`". `None` if the source is not known.
    pub(super) fn quote(&self, location: &SourceLocation) -> Option<String> {
        let text = self.statement(location)?.text.replace('\t', " ");
        Some(format!("`{}`", excerpt(text.trim_end_matches(':'), MAX_QUOTED)))
    }

    /// The `def` around a statement.
    pub(super) fn function(&self, of: &Statement) -> Option<&'a Statement> {
        self.statement_in(of.source, of.scope).filter(|statement| statement.kind == Kind::Function)
    }

    /// Whether a path in a statement begins with a parameter.
    pub(super) fn is_parameter(&self, of: &Statement, path: &str) -> bool {
        self.function(of)
            .is_some_and(|def| def.locals.iter().any(|parameter| path.split('.').next() == Some(parameter)))
    }

    /// The statements of the same function, without its `def`.
    pub(super) fn body(&self, of: &'a Statement) -> impl DoubleEndedIterator<Item = &'a Statement> + Clone + use<'a> {
        self.statements().filter(move |statement| {
            (statement.source, statement.scope) == (of.source, of.scope) && statement.kind != Kind::Function
        })
    }

    /// The conditions in its function on which a statement depends, innermost first, each with the outcome that lets
    /// the statement run.
    pub(super) fn guards(&self, of: &Statement) -> impl Iterator<Item = (&'a Statement, bool)> {
        let guard = |of: &Statement| {
            let (line, outcome) = of.guard.filter(|guard| guard.0 < of.line)?;
            Some((self.statement_in(of.source, line)?, outcome))
        };
        std::iter::successors(guard(of), move |inner| guard(inner.0))
    }

    pub(super) fn callers(&self, function: &str) -> impl Iterator<Item = &'a Statement> {
        self.statements().filter(move |statement| statement.part(Role::Call, function).is_some())
    }

    /// The keys under which a function appears in dict literals, as in a table of message handlers.
    pub(super) fn keys_of(&self, function: &str) -> impl Iterator<Item = &'a str> {
        self.statements().flat_map(move |table| {
            let values = table.parts(Role::Read, table.span()).filter(move |read| last_part(&read.name) == function);
            values.flat_map(|read| table.parts(Role::Field, read.span)).map(|key| &*key.name)
        })
    }

    /// The statements that may change the variable at `path`. One object can have several names, so only the last
    /// component of the path is compared.
    pub(super) fn writers(&self, path: &str) -> impl Iterator<Item = &'a Statement> {
        self.statements()
            .filter(move |statement| statement.writes.iter().any(|target| last_part(target) == last_part(path)))
    }

    /// The statements that produce a *word* for which `is_wanted` is true. A word is a short string or a capitalized
    /// name, such as `"ok"` or `LEADER`. A statement produces it if it uses it outside a comparison, for example to
    /// send or assign it. Unconditional statements outside functions, such as definitions of constants, do not count.
    pub(super) fn producers(&self, is_wanted: impl Fn(&str) -> bool) -> Vec<&'a Statement> {
        let simple = self.statements().filter(|statement| matches!(statement.kind, Kind::Other | Kind::Jump));
        let produces = |statement: &Statement| {
            let is_compared =
                |word| statement.parts(Role::Choice, statement.span()).any(|choice| choice.span.contains(word));
            statement.parts(Role::Word, statement.span()).any(|word| is_wanted(&word.name) && !is_compared(word.span))
        };
        simple
            .filter(|statement| {
                produces(statement) && (statement.guard.is_some() || self.function(statement).is_some())
            })
            .collect()
    }
}

/// The call stack that created a message. If the program put the message into a queue to send it later, this is the
/// stack that queued it. Otherwise it is the stack that sent it.
pub(super) fn creating_stack_with_helpers(sent: &Sent) -> StackNumber {
    sent.queued.unwrap_or(sent.stack)
}

/// Whether a statement assigns or changes a variable under the variable's own name, rather than by replacing an object
/// that contains the variable.
pub(super) fn assigns(statement: &Statement, variable: &str) -> bool {
    let name = variable.trim_end_matches("']").rsplit(['.', '\'']).next();
    statement.writes.iter().chain(&statement.locals).any(|target| Some(last_part(target)) == name)
}

/// The last component of a dotted name: `votes` for `self.state.votes`.
pub(super) fn last_part(name: &str) -> &str {
    name.rsplit('.').next().unwrap_or(name)
}
