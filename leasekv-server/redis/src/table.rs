//! The command table: describes each command, finds commands by name, and checks their argument counts.

use std::sync::LazyLock;

use super::database::split_prefix;
use super::errors::Error;
use super::keyspace::commands::comparing::Comparison;
use super::keyspace::commands::sorting;
use super::keyspace::streams::reading::XreadArgs;
use super::keyspace::{MomentaryHandler, ReadHandler, WriteHandler};
use super::number::integer;
use super::op::{Op, internal_ops};
use super::specs::{
    EXEC_WRITES, FORGET_LIBRARIES, FORGET_SCRIPTS, Group, KEEP_LIBRARY, KEEP_SCRIPT, KEEP_TOKEN, MARK_PLACE,
    MARK_REPLY, Properties, SET_EVENTS, SHORT_EXEC, SPECS, WATCH_WRITE,
};
use super::transaction::commands;
use super::version::LogVersion;

/// A command's kind, which decides where in the server the command is handled.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Kind {
    /// The command reads the keyspace.
    Read,
    /// The command changes the keyspace, so it must enter the log.
    Write,
    /// The command concerns the connection or the server, and not the keyspace.
    Connection,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Handler {
    Read(ReadHandler),
    Momentary(MomentaryHandler),
    Write(WriteHandler),
    /// No handler in the table. The command is dispatched by a `match` on `Op`, as PUBLISH and EVAL are.
    Special,
}

/// When a write is known to do nothing, so that it needs no log entry.
#[derive(Clone, Copy, Debug)]
pub(super) enum NoOp {
    Never,
    /// If all of its keys are missing.
    IfMissing,
    /// If its first key is missing.
    IfSourceMissing,
    /// If any of its keys exists.
    IfExists,
    /// The function picks one of the above for a request, whose arity is already checked.
    ByOptions(fn(&[&[u8]]) -> NoOp),
}

impl NoOp {
    /// For a command that creates no key if `option` follows that key.
    pub(super) fn if_missing_with(option: &str, args: &[&[u8]]) -> NoOp {
        if args[2].eq_ignore_ascii_case(option.as_bytes()) { NoOp::IfMissing } else { NoOp::Never }
    }
}

#[derive(Clone, Copy, Debug)]
pub struct Spec {
    /// The name in lower case. The name of a subcommand has the form `client|id`.
    pub name: &'static str,
    pub op: Op,
    pub kind: Kind,
    pub(super) handler: Handler,
    /// The command's position in [`all`], under which its statistics are kept. Out of range for the server's own requests.
    pub number: u16,
    /// Whether the command is [expensive](super::class), whatever its arguments.
    pub(super) is_always_expensive: bool,
    pub(super) no_op: NoOp,
    /// Whether it is a read that draws its reply at random: from its key, or from all keys if it has no argument.
    pub(super) is_random: bool,
    /// What the texts below say. Code decides by this, and only shows the texts.
    pub properties: Properties,
    /// The first version of the [log format](super::keyspace::clock) that supports the command.
    pub version: u32,
    /// The number of words in a request, including the command's name. A negative value is a minimum.
    pub arity: i8,
    /// Redis' flags for the command, separated by spaces, as in `write denyoom`.
    pub flags: &'static str,
    /// The positions of the keys in a request, as `(first, last, step)`. For example, MSET has `(1, -1, 2)`: every
    /// second word, from word 1 to the end. `first` is 0 if no key has a fixed position.
    pub(crate) keys: (i8, i8, i8),
    /// Redis' flags for how the command uses its keys, separated by spaces. If the keys have different flags, `|`
    /// separates the lists, as in `RW access delete|RW insert`.
    pub key_flags: &'static str,
    /// Redis' categories for access control, separated by spaces.
    pub(crate) categories: &'static str,
    /// Redis' hints for clients of a cluster, separated by spaces.
    pub(crate) tips: &'static str,
    /// The section of Redis' documentation that describes the command.
    pub group: &'static str,
    /// The first version of Redis that has the command.
    pub since: &'static str,
    pub syntax: &'static str,
    pub(crate) summary: &'static str,
}

/// Returns the command or subcommand of a request.
///
/// # Errors
/// If the command or subcommand is unknown, or the number of arguments is wrong. The text is the same as in Redis.
///
/// # Panics
/// If `args` is empty.
pub fn look_up(args: &[&[u8]]) -> Result<&'static Spec, Error> {
    resolve(find(args[0]), args)
}

/// Like [`look_up`], if the first word's command has already been `found`.
pub fn resolve(found: Option<&'static Spec>, args: &[&[u8]]) -> Result<&'static Spec, Error> {
    let spec = found.filter(|spec| !spec.is_subcommand()).ok_or_else(|| Error::unknown_command(args))?;
    let spec = match args.get(1) {
        Some(second) if spec.has_subcommands() => {
            (spec.subcommands().find(|sub| sub.subcommand_name().as_bytes().eq_ignore_ascii_case(second)))
                .ok_or_else(|| Error::unknown_subcommand(args))?
        }
        _ => spec,
    };
    spec.check_arity(args)?;
    Ok(spec.for_request(args))
}

/// Finds a command by its name in lower or upper case. The name of a subcommand has the form `client|id`.
pub fn find(name: &[u8]) -> Option<&'static Spec> {
    let mut slot = first_slot(name);
    loop {
        // Linear probing ends at an empty slot. There always is one, because the table has more slots than there are
        // commands.
        let spec = SPECS.get(usize::from(NAME_INDEX[slot]))?;
        if spec.name.as_bytes().eq_ignore_ascii_case(name) {
            return Some(spec);
        }
        slot = (slot + 1) % NAME_INDEX.len();
    }
}

/// All commands and subcommands.
pub fn all() -> &'static [Spec] {
    SPECS
}

/// Looks up a command name that was read from the log. Returns `None` unless it names a write, EXEC, WATCH or one of
/// the internal writes.
pub fn find_write(name: &[u8]) -> Option<&'static Spec> {
    // Each forwarded script has two marks.
    let Some(spec) =
        (name != MARK_PLACE.name.as_bytes() && name != MARK_REPLY.name.as_bytes()).then(|| find(name)).flatten()
    else {
        let internal = [&MARK_PLACE, &MARK_REPLY, &SHORT_EXEC, &KEEP_TOKEN, &KEEP_SCRIPT, &FORGET_SCRIPTS, &SET_EVENTS];
        return internal.into_iter().chain([&KEEP_LIBRARY, &FORGET_LIBRARIES]).find(|it| it.name.as_bytes() == name);
    };
    match (spec.kind, spec.op) {
        (Kind::Write, _) => Some(spec),
        (_, Op::Exec) => Some(&EXEC_WRITES),
        (_, Op::Watch) => Some(&WATCH_WRITE),
        _ => None,
    }
}

/// A hash table from command names to indices in `SPECS`. Empty slots have an index that is out of range.
static NAME_INDEX: [u16; 1024] = {
    let mut slots = [u16::MAX; 1024];
    let mut number = 0;
    while number < SPECS.len() {
        let mut slot = first_slot(SPECS[number].name.as_bytes());
        while slots[slot] != u16::MAX {
            slot = (slot + 1) % slots.len();
        }
        slots[slot] = number as u16;
        number += 1;
    }
    slots
};

/// The first slot to probe for a command's name, ignoring case.
const fn first_slot(name: &[u8]) -> usize {
    let mut hash = 0_u32;
    let mut at = 0;
    while at < name.len() && at < 16 {
        hash = hash.wrapping_mul(31).wrapping_add((name[at] | 0x20) as u32);
        at += 1;
    }
    (hash ^ (hash >> 8)) as usize % 1024
}

/// SORT without `STORE`. It is a read, so that it needs no log entry.
static SORT_READ: LazyLock<Spec> = LazyLock::new(|| Spec {
    kind: Kind::Read,
    handler: Handler::Read(sorting::sort),
    ..*find(b"sort").expect("the table has SORT")
});

impl Spec {
    /// The form of this command that runs a request. It differs only for SORT without `STORE`, and for FUNCTION, whose
    /// subcommands are of different kinds.
    pub(super) fn for_request(&'static self, args: &[&[u8]]) -> &'static Spec {
        match (self.op, self.kind) {
            (Op::Sort, Kind::Write) if sorting::destination(args).is_none() => &SORT_READ,
            (Op::Function, Kind::Connection) if args.len() > 1 => look_up(args).unwrap_or(self),
            _ => self,
        }
    }

    /// Checks the number of words in a request.
    ///
    /// # Errors
    /// If the number is wrong. The text is the same as in Redis.
    pub(crate) fn check_arity(&self, args: &[&[u8]]) -> Result<(), Error> {
        let wanted = usize::from(self.arity.unsigned_abs());
        let is_right = match self.arity < 0 {
            true => args.len() >= wanted,
            false => args.len() == wanted,
        };
        match is_right {
            true => Ok(()),
            false => Err(Error::wrong_arity(self.name)),
        }
    }

    /// Unwraps `ONCE token command …`, the at-most-once wrapper, to the inner command and its arguments. Other requests
    /// are returned unchanged.
    pub fn inner<'a, 'b>(&'b self, args: &'a [&'a [u8]]) -> (&'b Spec, &'a [&'a [u8]]) {
        let inner = match self.op {
            Op::Once => args.get(2).and_then(|name| find(name)),
            _ => None,
        };
        match inner {
            Some(inner) => (inner, &args[2..]),
            None => (self, args),
        }
    }

    /// The keys in a request. For the wrapper `ONCE token command …`, these are the inner command's keys.
    pub fn keys<'a>(&self, args: &'a [&'a [u8]]) -> impl Iterator<Item = &'a [u8]> + use<'a> {
        let (spec, args) = self.inner(args);
        let (first, last, step) = spec.keys;
        let end = match last < 0 {
            true => (args.len() + 1).saturating_sub(usize::from(last.unsigned_abs())),
            false => (last as usize + 1).min(args.len()),
        };
        let keys = match first {
            0 => None,
            _ => args.get(first as usize..end),
        };
        let keys = keys.unwrap_or_default().iter().copied();
        let movable = spec.movable_keys(args).unwrap_or_default().iter().copied();
        keys.step_by(step.max(1) as usize).chain(movable.step_by(spec.movable_key_step().into()))
    }

    /// The distance between two [movable keys](Self::has_movable_keys).
    pub(super) fn movable_key_step(&self) -> u8 {
        if self.op == Op::Msetex { 2 } else { 1 }
    }

    /// Returns the words from the first to the last key of a command like EVAL or XREAD, where the keys' positions depend on
    /// other arguments.
    fn movable_keys<'a>(&self, args: &'a [&'a [u8]]) -> Option<&'a [&'a [u8]]> {
        if (self.op, self.kind) == (Op::Sort, Kind::Write) {
            return sorting::destination(args);
        }
        if !self.has_movable_keys() {
            return None;
        }
        let Some(at) = self.properties.numkeys_position else {
            return XreadArgs::parse(args).ok().map(|reading| reading.keys);
        };
        let count = usize::try_from(integer(args.get(at)?)?).ok()?;
        args[at + 1..].get(..=count.checked_sub(1)?.checked_mul(self.movable_key_step().into())?)
    }

    /// Whether the reply to this write may contain stored values, and so may be much longer than the request.
    ///
    /// A value whose digest is compared counts as returned, so that a pipeline hashes no more at once than it could read.
    pub fn returns_values(&self, args: &[&[u8]]) -> bool {
        let (spec, args) = self.inner(args);
        let compares_digests = |word: &&[u8]| Comparison::named(word).is_some_and(|it| it.is_of_digests);
        match spec.op {
            Op::Set => args.iter().skip(3).any(|it| it.eq_ignore_ascii_case(b"get") || compares_digests(it)),
            Op::Delex => args.get(2).is_some_and(compares_digests),
            Op::Getdel | Op::Getex | Op::Getset => true,
            Op::Exec | Op::Eval | Op::Evalsha | Op::Fcall => true,
            _ => spec.needs_types_version() && !spec.returns_only_numbers(),
        }
    }

    /// Whether the reply is short although the command accesses whole values.
    pub(super) fn returns_only_numbers(&self) -> bool {
        matches!(self.properties.group, Group::Bitmap | Group::HyperLogLog)
            || matches!(self.op, Op::Copy | Op::Digest | Op::Increx | Op::Move | Op::Msetex)
    }

    /// Whether some requests of this write need no log entry, because they change nothing.
    pub fn may_change_nothing(&self) -> bool {
        matches!(self.op, Op::Eval | Op::Evalsha) || !matches!(self.no_op, NoOp::Never)
    }

    /// Whether this is a blocking command, such as BLPOP.
    pub fn may_block(&self) -> bool {
        self.properties.may_block
    }

    /// Whether the positions of the keys depend on other arguments, as in EVAL and XREAD. SORT does not count:
    /// it has Redis' flag, but no key specification can describe its other keys.
    pub(crate) fn has_movable_keys(&self) -> bool {
        self.properties.has_movable_keys && self.op != Op::Sort
    }

    pub fn needs_no_login(&self) -> bool {
        matches!(self.op, Op::Auth | Op::Hello | Op::Quit | Op::Reset)
    }

    /// Whether a request runs a script or a function, itself or in its `ONCE`. `args` may have the prefix of a database.
    #[inline]
    pub fn is_script(&self, args: &[&[u8]]) -> bool {
        let spec = if self.op == Op::Once { self.inner(split_prefix(args).1).0 } else { self };
        matches!(spec.op, Op::Eval | Op::EvalRo | Op::Evalsha | Op::EvalshaRo | Op::Fcall | Op::FcallRo)
    }

    /// Like [`is_script`](Self::is_script), but also looks into a transaction.
    #[inline]
    pub fn has_script(&self, args: &[&[u8]]) -> bool {
        match self.op {
            Op::Exec => commands(split_prefix(args).1).any(|(spec, args)| spec.is_script(&args)),
            _ => self.is_script(args),
        }
    }

    /// Whether this is the request for a [short transaction](super::transaction).
    pub fn is_short_transaction(&self) -> bool {
        self.op == Op::Exec && self.name == SHORT_EXEC.name
    }

    pub fn is_flush(&self) -> bool {
        matches!(self.op, Op::Flushdb | Op::Flushall)
    }

    /// Whether this is FUNCTION LOAD, DELETE or FLUSH. The log gets internal writes in their place.
    pub(super) fn changes_libraries(&self) -> bool {
        matches!(self.op, Op::FunctionDelete | Op::FunctionFlush | Op::FunctionLoad)
    }

    /// Whether Redis refuses this command when memory is full. `args` may have the prefix of a database.
    pub fn may_add(&self, args: &[&[u8]]) -> bool {
        let (spec, args) = self.inner(split_prefix(args).1);
        let spec = match spec.op {
            Op::Container => look_up(args).unwrap_or(spec),
            _ => spec,
        };
        spec.properties.may_add
    }

    /// Whether this is `XREADGROUP`, also inside `ONCE`. Its length does not show how many pending entries it adds.
    #[inline]
    pub fn may_claim(&self, args: &[&[u8]]) -> bool {
        let spec = if self.op == Op::Once { self.inner(split_prefix(args).1).0 } else { self };
        spec.may_block() && spec.kind == Kind::Write && spec.properties.group == Group::Stream
    }

    /// Whether this command can create a key of any length, although Redis allows it when memory is full.
    pub(super) fn may_name_key(&self, args: &[&[u8]]) -> bool {
        let (spec, _) = self.inner(split_prefix(args).1);
        matches!(spec.op, Op::Rename | Op::Renamenx | Op::Smove)
    }

    /// Whether the command needs log format version 3 or later, as the commands for hashes, sets and streams do.
    pub fn needs_types_version(&self) -> bool {
        LogVersion::new(self.version).has_types()
    }

    /// Whether a log of this version can hold the command.
    pub fn exists_in(&self, version: LogVersion) -> bool {
        LogVersion::new(self.version) <= version
    }

    /// The reply to this command in a log entry whose version lacks it. A script may have stored this text.
    pub(super) fn too_new_error(&self) -> Error {
        Error::new(format!("ERR '{}' needs an upgrade of all members, and none may run with --hold-version", self.name))
    }

    /// Whether the command is older than trials, so that the scripts in old log entries may call it.
    pub(super) fn predates_trials(&self) -> bool {
        !LogVersion::new(self.version).has_trials()
    }

    /// Whether this is one of the writes that only the server can put into the log.
    pub(super) fn is_internal(&self) -> bool {
        matches!(self.op, internal_ops!())
    }

    pub(super) fn subcommands(&self) -> impl Iterator<Item = &'static Spec> {
        let name = self.name;
        let is_below = move |spec: &&Spec| {
            let own = spec.name.strip_prefix(name);
            own.is_some_and(|own| own.starts_with('|'))
        };
        SPECS.iter().filter(is_below)
    }

    fn has_subcommands(&self) -> bool {
        self.op == Op::Container || self.kind == Kind::Connection && self.subcommands().next().is_some()
    }

    pub(super) fn is_subcommand(&self) -> bool {
        self.properties.is_subcommand
    }

    fn subcommand_name(&self) -> &'static str {
        self.name.split_once('|').map_or(self.name, |(_, own)| own)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn args(line: &str) -> Vec<&[u8]> {
        line.split(' ').map(str::as_bytes).collect()
    }

    #[test]
    fn the_reads_that_the_manual_calls_random_are_marked() {
        for spec in SPECS.iter().filter(|spec| spec.kind == Kind::Read) {
            assert_eq!(spec.is_random, spec.name.contains("rand") || spec.summary.contains("andom"), "{}", spec.name);
        }
    }

    #[test]
    fn every_command_is_found_in_any_case() {
        for spec in SPECS {
            for name in [spec.name.to_owned(), spec.name.to_uppercase()] {
                let found = find(name.as_bytes()).expect(spec.name);
                assert_eq!(found.name, spec.name);
            }
        }
        for name in ["", "gets", "ge", "client|", "geoadd", &"x".repeat(1000)] {
            assert!(find(name.as_bytes()).is_none(), "{name}");
        }
    }

    #[test]
    fn requests_are_looked_up_with_redis_words_for_what_is_wrong() {
        let name = |line| look_up(&args(line)).map(|spec| spec.name).map_err(|error| error.to_string());
        assert_eq!(name("Get a"), Ok("get"));
        assert_eq!(name("CLIENT SetName a"), Ok("client|setname"));
        assert!(name("client|id x").is_err());
        assert_eq!(name("command"), Ok("command"));
        let error = |text: &str| Err(text.to_owned());
        assert_eq!(name("get"), error("ERR wrong number of arguments for 'get' command"));
        assert_eq!(name("client"), error("ERR wrong number of arguments for 'client' command"));
        assert_eq!(name("client id a"), error("ERR wrong number of arguments for 'client|id' command"));
        assert_eq!(name("client x a"), error("ERR unknown subcommand 'x'. Try CLIENT HELP."));
        assert_eq!(name("x a b"), error("ERR unknown command 'x', with args beginning with: 'a' 'b' "));
    }

    #[test]
    fn keys_are_where_the_table_says() {
        let keys = |line| {
            let args = args(line);
            let keys = find(args[0]).expect("a command").keys(&args);
            keys.map(String::from_utf8_lossy).collect::<Vec<_>>().join(" ")
        };
        assert_eq!(keys("get a"), "a");
        assert_eq!(keys("mset a 1 b 2"), "a b");
        assert_eq!(keys("once t msetex 2 a 1 b 2 ex 3"), "a b");
        assert_eq!(keys("del a b c"), "a b c");
        assert_eq!(keys("once t mset a 1 b 2"), "a b");
        assert_eq!(keys("eval x 2 a b c"), "a b");
        assert_eq!(keys("once t evalsha x 1 a b"), "a");
        for none in
            ["dbsize", "get", "del", "once", "once t", "eval", "eval x", "eval x 0 a", "eval x 2 a", "eval x y a"]
        {
            assert_eq!(keys(none), "", "{none}");
        }
    }
}
