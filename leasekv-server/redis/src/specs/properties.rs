//! What the texts of a [`Spec`] say about its command, as types. They are derived at compile time.

use serde::{Deserialize, Serialize};

use crate::op::Op;
use crate::table::Spec;

/// Redis' categories of commands. Members send each other positions in this list, so new ones go at its end.
#[rustfmt::skip]
pub const CATEGORIES: [&str; 21] = [
    "keyspace", "read", "write", "set", "sortedset", "list", "hash", "string", "bitmap", "hyperloglog", "geo", "stream",
    "pubsub", "admin", "fast", "slow", "blocking", "dangerous", "connection", "transaction", "scripting",
];

/// See [`Properties::returns_number`].
const RETURNING_NUMBERS: &str = "decr decrby incr incrby incrbyfloat getbit setbit hincrby hincrbyfloat zcount zincrby \
    zscore ttl pttl expiretime pexpiretime";

/// What a user may do with a key, or a command does. A command such as EXISTS neither reads nor writes the value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Access {
    reads: bool,
    writes: bool,
}

impl Access {
    pub(crate) const READ: Access = Access { reads: true, writes: false };
    pub(crate) const WRITE: Access = Access { reads: false, writes: true };
    pub(crate) const ALL: Access = Access { reads: true, writes: true };

    const fn of(flags: &str) -> Access {
        Access {
            reads: has(flags, "access"),
            writes: has(flags, "insert") || has(flags, "update") || has(flags, "delete"),
        }
    }

    pub(crate) fn with(self, other: Access) -> Access {
        Access { reads: self.reads | other.reads, writes: self.writes | other.writes }
    }

    pub(crate) fn writes(self) -> bool {
        self.writes
    }

    pub(crate) fn covers(self, needed: Access) -> bool {
        self.with(needed) == self
    }
}

/// The [groups](Spec::group) whose commands are treated in a way of their own. Those with blocking commands come first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Group {
    List,
    SortedSet,
    Stream,
    Bitmap,
    Generic,
    HyperLogLog,
    Scripting,
    Other,
}

#[derive(Clone, Copy, Debug)]
pub struct Properties {
    pub(crate) is_subcommand: bool,
    /// The flag `write`. SORT has it also where it runs as a read.
    pub(crate) may_write: bool,
    /// The flag `denyoom`.
    pub(crate) may_add: bool,
    /// The flag `admin`.
    pub is_admin: bool,
    /// The flag `noscript`.
    pub(crate) is_barred_from_scripts: bool,
    /// The flag `movablekeys`.
    pub(crate) has_movable_keys: bool,
    /// The category `fast`.
    pub(crate) is_fast: bool,
    /// The category `blocking`.
    pub(crate) may_block: bool,
    /// The key flag `access`.
    pub(crate) accesses_values: bool,
    /// Whether the reply is a number or a null, although the command accesses values.
    pub(crate) returns_number: bool,
    /// Whether it only removes elements of one collection, and does not return them, as `HDEL` and `XACK` do.
    pub(crate) only_removes: bool,
    /// The key flag `not_key`.
    pub(crate) has_channels_as_keys: bool,
    /// Whether its keys are its first two arguments. For a blocking command, those are a source and a destination.
    pub(crate) has_destination: bool,
    /// Whether the command may add elements to a list or a sorted set, change them, or pop them, but discards none.
    pub(crate) keeps_elements: bool,
    /// Whether its arguments are a key and a range of positions, as in LTRIM.
    pub(crate) has_range_of_positions: bool,
    /// Whether its arguments are a key, the most elements to remove, and their value, as in LREM.
    pub(crate) has_count_of_removals: bool,
    /// Whether its last argument is an optional number of elements, as in LPOP.
    pub(crate) ends_with_count: bool,
    /// The key flags of the first key, and of the later ones.
    pub(crate) key_access: [Access; 2],
    /// A bit for each position in [`CATEGORIES`].
    categories: u32,
    pub group: Group,
    /// The position of the argument `numkeys` in a request.
    pub(crate) numkeys_position: Option<usize>,
}

impl Properties {
    /// The placeholder in a `Spec` that has not passed through [`derived`] yet.
    pub(super) const NONE: Properties = Properties::of("", "", "", "", "");

    pub fn has_category(&self, position: usize) -> bool {
        position < CATEGORIES.len() && self.categories & 1 << position != 0
    }

    const fn of(flags: &str, categories: &str, key_flags: &str, group: &str, syntax: &str) -> Properties {
        Properties {
            is_subcommand: false,
            may_write: has(flags, "write"),
            may_add: has(flags, "denyoom"),
            is_admin: has(flags, "admin"),
            is_barred_from_scripts: has(flags, "noscript"),
            has_movable_keys: has(flags, "movablekeys"),
            is_fast: has(categories, "fast"),
            may_block: has(categories, "blocking"),
            accesses_values: has(key_flags, "access"),
            has_channels_as_keys: has(key_flags, "not_key"),
            returns_number: false,
            only_removes: false,
            has_destination: false,
            keeps_elements: matches!(group.as_bytes(), b"list" | b"sorted-set")
                && !has(key_flags, "OW")
                && (has(key_flags, "access") || !has(key_flags, "delete")),
            has_range_of_positions: syntax.eq_ignore_ascii_case("key start stop"),
            has_count_of_removals: syntax.eq_ignore_ascii_case("key count element"),
            ends_with_count: matches!(syntax.as_bytes(), [.., b'c', b'o', b'u', b'n', b't', b']']),
            key_access: key_access(key_flags),
            categories: category_bits(categories),
            group: match group.as_bytes() {
                b"bitmap" => Group::Bitmap,
                b"generic" => Group::Generic,
                b"hyperloglog" => Group::HyperLogLog,
                b"list" => Group::List,
                b"scripting" => Group::Scripting,
                b"sorted-set" => Group::SortedSet,
                b"stream" => Group::Stream,
                _ => Group::Other,
            },
            numkeys_position: match position(syntax, "numkeys") {
                Some(before) => Some(1 + before),
                None => None,
            },
        }
    }
}

/// Returns `spec` with the properties that its texts state, and with the public `command` for its `op`.
pub(super) const fn derived(spec: Spec) -> Spec {
    let mut properties = Properties::of(spec.flags, spec.categories, spec.key_flags, spec.group, spec.syntax);
    properties.has_destination = matches!(spec.keys, (1, 2, 1));
    properties.returns_number = has(RETURNING_NUMBERS, spec.name);
    properties.only_removes = matches!(spec.keys, (1, 1, 1) | (2, 2, 1))
        && !properties.accesses_values
        && (has(spec.key_flags, "RW") && has(spec.key_flags, "delete") || has("xack", spec.name));
    let mut at = 0;
    while at < spec.name.len() {
        properties.is_subcommand |= spec.name.as_bytes()[at] == b'|';
        at += 1;
    }
    // The texts are those of Redis 7.0, but rights follow 7.4.
    if matches!(spec.op, Op::Wait | Op::Waitaof) {
        properties.categories |= category_bits("blocking");
    }
    Spec { properties, ..spec }
}

const fn key_access(key_flags: &str) -> [Access; 2] {
    let (first, later) = split_once(key_flags, b'|');
    [Access::of(first), Access::of(if later.is_empty() { first } else { later })]
}

/// An unknown category does not compile.
const fn category_bits(names: &str) -> u32 {
    if names.is_empty() {
        return 0;
    }
    let ((name, others), mut position) = (split_once(names, b' '), 0);
    while !CATEGORIES[position].eq_ignore_ascii_case(name) {
        position += 1;
    }
    1 << position | category_bits(others)
}

/// The second part is empty if there is no `separator`.
const fn split_once(text: &str, separator: u8) -> (&str, &str) {
    let (bytes, mut at) = (text.as_bytes(), 0);
    while at < bytes.len() {
        if bytes[at] == separator {
            return (text.split_at(at).0, text.split_at(at + 1).1);
        }
        at += 1;
    }
    (text, "")
}

const fn has(text: &str, word: &str) -> bool {
    position(text, word).is_some()
}

/// The number of spaces before `word`, if it is one of the words of `text`. Spaces and `|` separate them.
const fn position(text: &str, word: &str) -> Option<usize> {
    let mut rest = text.as_bytes();
    let (mut spaces, mut length) = (0, 0);
    loop {
        if length < rest.len() && !matches!(rest[length], b' ' | b'|') {
            length += 1;
            continue;
        }
        let (first, after) = rest.split_at(length);
        if first.eq_ignore_ascii_case(word.as_bytes()) {
            return Some(spaces);
        }
        let [separator, next @ ..] = after else {
            return None;
        };
        spaces += (*separator == b' ') as usize;
        (rest, length) = (next, 0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::specs::SPECS;

    #[test]
    fn the_properties_of_each_command_are_those_in_its_texts() {
        for spec in SPECS {
            let it = spec.properties;
            for (is_set, text, word) in [
                (it.may_write, spec.flags, "write"),
                (it.may_add, spec.flags, "denyoom"),
                (it.is_admin, spec.flags, "admin"),
                (it.is_barred_from_scripts, spec.flags, "noscript"),
                (it.has_movable_keys, spec.flags, "movablekeys"),
                (it.is_fast, spec.categories, "fast"),
                (it.may_block, spec.categories, "blocking"),
                (it.accesses_values, spec.key_flags, "access"),
                (it.has_channels_as_keys, spec.key_flags, "not_key"),
                (it.group == Group::SortedSet, spec.group, "sorted-set"),
                (it.group == Group::Stream, spec.group, "stream"),
            ] {
                assert_eq!(is_set, text.split([' ', '|']).any(|it| it == word), "{word} of {}", spec.name);
            }
            if it.may_block {
                assert_eq!(it.has_destination, spec.syntax.contains("destination"), "{}", spec.name);
                assert!(matches!(it.group, Group::List | Group::SortedSet | Group::Stream), "{}", spec.name);
            }
            let before = spec.syntax.split(' ').position(|word| word == "numkeys");
            assert_eq!(it.numkeys_position, before.map(|before| 1 + before), "{}", spec.name);
        }
    }
}
