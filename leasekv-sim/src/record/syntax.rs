//! The statements of a Python program, as Python's own parser has read them.

use std::sync::Arc;

use serde::Deserialize;

use super::sight::{SourceLocation, Span};

/// A simple statement, or the head of a compound one. Statements on one line count as one.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub(crate) struct Statement {
    /// As in a [`SourceLocation`].
    #[serde(skip)]
    pub source: usize,
    pub line: u32,
    pub end: u32,
    pub kind: Kind,
    /// On one line, and without comments.
    pub text: String,
    /// The name and the first line of its function, to which the `def` belongs too. `<module>` has the line 0.
    pub function: String,
    pub scope: u32,
    /// The name of the class around it, to which the `class` line belongs too. Empty outside of classes.
    pub class: String,
    /// The line of the condition on which it depends, and the outcome that lets it run. An `if` that ends with a jump
    /// also guards the rest of its block.
    pub guard: Option<(u32, bool)>,
    /// Whether Python may run it without reporting its line.
    pub is_silent: bool,
    /// The locals that it binds. For a `def`, the parameters without `self`.
    pub locals: Vec<String>,
    /// What else it may change, as paths like those of [`Role::Read`].
    pub writes: Vec<String>,
    pub parts: Vec<Part>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Kind {
    Test,
    Loop,
    Function,
    /// `return`, `continue`, `break` or `raise`.
    Jump,
    #[default]
    Other,
}

/// An expression in a statement.
#[derive(Clone, Debug, PartialEq, Deserialize)]
pub(crate) struct Part {
    pub role: Role,
    pub name: String,
    pub span: Span,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Role {
    /// Named by a path: `message.term` for `message["term"]`, and `self.log` for `self.log[i].term`.
    Read,
    /// Named by its function. The name is empty if the function is computed.
    Call,
    /// Named like `send.0`.
    Argument,
    /// A value under a key or keyword, or for one of several targets.
    Field,
    /// A short string or a capitalized name, such as a type or a role.
    Word,
    /// A test for a word. It has no name.
    Choice,
    /// Any other comparison, arithmetic, a number or a boolean. It has no name.
    Operation,
}

impl Statement {
    pub(crate) fn location(&self) -> SourceLocation {
        SourceLocation { source: self.source, line: self.line, function: Arc::from(&*self.function) }
    }

    /// All of its lines.
    pub(crate) fn span(&self) -> Span {
        Span { line: self.line, column: 0, end_line: self.end, end_column: usize::MAX }
    }

    pub(crate) fn is(&self, other: &Statement) -> bool {
        (self.source, self.line) == (other.source, other.line)
    }

    pub(crate) fn parts(&self, role: Role, within: Span) -> impl Iterator<Item = &Part> + Clone {
        self.parts.iter().filter(move |it| it.role == role && within.contains(it.span))
    }

    pub(crate) fn names(&self, role: Role) -> impl Iterator<Item = &str> + Clone {
        self.parts(role, self.span()).map(|it| &*it.name)
    }

    pub(crate) fn part(&self, role: Role, name: &str) -> Option<Span> {
        self.parts(role, self.span()).find(|it| it.name == name).map(|it| it.span)
    }
}

impl Span {
    pub(crate) fn contains(self, other: Span) -> bool {
        (self.line, self.column) <= (other.line, other.column)
            && (other.end_line, other.end_column) <= (self.end_line, self.end_column)
    }
}
