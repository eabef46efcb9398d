//! What the texts of a [`Spec`] say about its command, as types. They are derived at compile time.

use crate::redis::table::Spec;

/// The [groups](Spec::group) whose commands are treated in a way of their own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Group {
    Bitmap,
    HyperLogLog,
    List,
    Stream,
    Other,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Properties {
    /// The flag `write`. SORT has it also where it runs as a read.
    pub(crate) may_write: bool,
    /// The flag `denyoom`.
    pub(crate) may_add: bool,
    /// The flag `admin`.
    pub(crate) is_admin: bool,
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
    /// The key flag `not_key`.
    pub(crate) has_channels_as_keys: bool,
    pub(crate) group: Group,
    /// The position of the argument `numkeys` in a request.
    pub(crate) numkeys_position: Option<usize>,
}

impl Properties {
    /// The placeholder in a `Spec` that has not passed through [`derived`] yet.
    pub(super) const NONE: Properties = Properties::of("", "", "", "", "");

    const fn of(flags: &str, categories: &str, key_flags: &str, group: &str, syntax: &str) -> Properties {
        Properties {
            may_write: has(flags, "write"),
            may_add: has(flags, "denyoom"),
            is_admin: has(flags, "admin"),
            is_barred_from_scripts: has(flags, "noscript"),
            has_movable_keys: has(flags, "movablekeys"),
            is_fast: has(categories, "fast"),
            may_block: has(categories, "blocking"),
            accesses_values: has(key_flags, "access"),
            has_channels_as_keys: has(key_flags, "not_key"),
            group: match group.as_bytes() {
                b"bitmap" => Group::Bitmap,
                b"hyperloglog" => Group::HyperLogLog,
                b"list" => Group::List,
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

/// Returns `spec` with the properties that its texts state.
pub(super) const fn derived(spec: Spec) -> Spec {
    Spec { properties: Properties::of(spec.flags, spec.categories, spec.key_flags, spec.group, spec.syntax), ..spec }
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
    use crate::redis::specs::SPECS;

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
                (it.group == Group::Stream, spec.group, "stream"),
            ] {
                assert_eq!(is_set, text.split([' ', '|']).any(|it| it == word), "{word} of {}", spec.name);
            }
            let before = spec.syntax.split(' ').position(|word| word == "numkeys");
            assert_eq!(it.numkeys_position, before.map(|before| 1 + before), "{}", spec.name);
        }
    }
}
