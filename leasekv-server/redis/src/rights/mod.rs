//! What a named user may do. [`Rights::check`] decides for requests, the commands of transactions, and the calls of scripts.
//!
//! | file | contents |
//! | --- | --- |
//! | this one | the rights, and their check |
//! | `denial` | why a command is refused, in Redis' words |
//! | `lacking` | the names of commands that only Redis and Valkey have |
//! | `users` | users and their passwords |
//! | `file` | parses Redis' ACL file |

mod denial;
mod file;
mod lacking;
#[cfg(test)]
mod tests;
mod users;

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::glob;
use super::keyspace::commands::comparing::Comparison;
use super::keyspace::commands::sorting;
use super::op::Op;
use super::table::{Spec, look_up};

pub(crate) use super::specs::Access;
pub use super::specs::CATEGORIES;
pub use denial::Denial;
pub use file::{MAX_LINE_BYTES, is_placeholder};
pub use users::{DEFAULT_USER, User, Users};

/// The tokens of named users begin with this in the log: see [`User::own_token`].
const TOKEN_PREFIX: &[u8] = b"leasekv:user:";

/// Who has sent a request with scripts. It goes wherever they run.
#[derive(Debug)]
pub struct Requester {
    /// The client's address and user, for the log.
    pub label: String,
    /// `None` if the scripts may call anything.
    pub rights: Option<Arc<Rights>>,
}

/// Members send this to each other, so its encoding must not change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rights {
    user: String,
    /// Each rule grants (`true`) or denies commands. The last one that covers a command decides.
    commands: Vec<(bool, Commands)>,
    /// One pattern must give all the access that a command needs to a key.
    keys: Vec<(Access, String)>,
    channels: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Commands {
    All,
    /// A position in [`CATEGORIES`].
    Category(usize),
    /// A subcommand, or a command with its subcommands.
    Named(String),
}

impl Commands {
    fn cover(&self, spec: &Spec) -> bool {
        match self {
            Commands::All => true,
            Commands::Category(position) => spec.properties.has_category(*position),
            Commands::Named(name) => {
                matches!(spec.name.as_bytes().get(name.len()), None | Some(b'|')) && spec.name.starts_with(name)
            }
        }
    }
}

impl Rights {
    /// Decides whether the user may run a command. `spec` is what [`look_up`] gives for `args`.
    pub fn check<'a>(&self, spec: &Spec, args: &'a [&'a [u8]]) -> Result<(), Denial<'a>> {
        if spec.needs_no_login() {
            return Ok(());
        }
        if !self.may_run(spec) {
            return Err(Denial::Command(spec.name));
        }
        match (spec.op, args) {
            (Op::Once, [_, token, ..]) if self.user == DEFAULT_USER && token.starts_with(TOKEN_PREFIX) => {
                Err(Denial::Key(token))
            }
            // The leader may run a later release, and know a command that this member cannot check.
            (Op::Once, [_, _, _, ..]) => match look_up(&args[2..]) {
                Ok(inner) if inner.op != Op::Once => self.check(inner, &args[2..]),
                _ => Err(Denial::Command(spec.name)),
            },
            // An added member would be sent the members' password.
            (Op::LeasekvMember, [_, request, ..]) if request != b"LIST" => Err(Denial::Command(spec.name)),
            (Op::LeasekvDump, _) if !self.has_all_keys(Access::READ) => Err(Denial::Key(b"*")),
            (Op::Publish | Op::Spublish, [_, _, ..]) => self.check_channels(&args[1..2], matches),
            (Op::Subscribe | Op::Ssubscribe, _) => self.check_channels(&args[1..], matches),
            (Op::Psubscribe, _) => self.check_channels(&args[1..], |own, wanted| own.as_bytes() == wanted),
            (Op::Sunsubscribe, _) => Ok(()),
            (Op::Sort, _) if !self.has_all_keys(Access::READ) => {
                self.check_keys(spec, args)?;
                sorting::option_with_pattern(args).map_or(Ok(()), |option| Err(Denial::SortOption(option)))
            }
            _ => self.check_keys(spec, args),
        }
    }

    fn may_run(&self, spec: &Spec) -> bool {
        self.commands.iter().rfind(|(_, commands)| commands.cover(spec)).is_some_and(|(is_granted, _)| *is_granted)
    }

    fn check_keys<'a>(&self, spec: &Spec, args: &'a [&'a [u8]]) -> Result<(), Denial<'a>> {
        if self.has_all_keys(Access::ALL) {
            return Ok(());
        }
        let [mut needed, of_later_keys] = needed_access(spec, args);
        for key in spec.keys(args) {
            if !self.keys.iter().any(|(access, pattern)| access.covers(needed) && matches(pattern, key)) {
                return Err(Denial::Key(key));
            }
            needed = of_later_keys;
        }
        Ok(())
    }

    fn check_channels<'a>(&self, wanted: &[&'a [u8]], fits: fn(&str, &[u8]) -> bool) -> Result<(), Denial<'a>> {
        let foreign = wanted.iter().find(|wanted| !self.channels.iter().any(|own| own == "*" || fits(own, wanted)));
        foreign.map_or(Ok(()), |channel| Err(Denial::Channel(channel)))
    }

    fn has_all_keys(&self, needed: Access) -> bool {
        self.keys.iter().any(|(access, pattern)| pattern == "*" && access.covers(needed))
    }

    fn has_all_channels(&self) -> bool {
        self.channels.iter().any(|pattern| pattern == "*")
    }

    /// Whether the user has less than `+@all ~* &*`.
    pub fn are_restricted(&self) -> bool {
        !(self.commands == [(true, Commands::All)] && self.has_all_keys(Access::ALL) && self.has_all_channels())
    }
}

/// What a command needs of its first key, and of its later ones.
fn needed_access(spec: &Spec, args: &[&[u8]]) -> [Access; 2] {
    let has_option = |first: usize, options: &[&str]| {
        args.iter().skip(first).any(|word| options.iter().any(|it| word.eq_ignore_ascii_case(it.as_bytes())))
    };
    // The reply to a comparison confirms a guess of the value.
    let compares = |first: usize| args.iter().skip(first).any(|word| Comparison::named(word).is_some());
    match spec.op {
        Op::Set if !has_option(3, &["get"]) && !compares(3) => [Access::WRITE; 2],
        Op::Bitfield if !has_option(2, &["set", "incrby"]) => [Access::READ; 2],
        Op::Sort => [Access::READ, Access::WRITE],
        Op::Delex if compares(2) => [Access::ALL; 2],
        Op::Delifeq => [Access::ALL; 2],
        _ => spec.properties.key_access,
    }
}

fn matches(pattern: &str, name: &[u8]) -> bool {
    match pattern.as_bytes() {
        // As in Redis, a star does not match the empty name.
        _ if name.is_empty() => pattern.is_empty(),
        // The usual pattern need not read the whole name.
        [prefix @ .., b'*'] if !prefix.iter().any(|it| matches!(it, b'*' | b'?' | b'[' | b'\\')) => {
            name.starts_with(prefix)
        }
        pattern => glob::matches(pattern, name),
    }
}
