//! The table of all commands. Flags, categories and tips are the same as in Redis, because clients use them.

mod channels;
mod data;
mod functions;
mod properties;
mod server;

pub(crate) use properties::{Access, Properties};
pub use properties::{CATEGORIES, Group};

use properties::derived;

use super::keyspace::clock::{FIRST_VERSION, OUTCOME_VERSION, TYPES_VERSION};
use super::keyspace::{MomentaryHandler, ReadHandler, WriteHandler};
use super::op::Op::{self, *};
use super::table::Kind::{Connection, Read, Write};
use super::table::{Handler, Kind, NoOp, Spec};

/// The [number](Spec::number) of a command that is not in the table.
pub(super) const UNCOUNTED: u16 = u16::MAX;

/// The log version of the commands that came with Redis 7.4, or that this server has gained with it.
const REDIS_7_4_VERSION: u32 = super::LogVersion::REDIS_7_4.number();
/// The log version of the commands that came with Redis 8.2 to 8.8.
const REDIS_8_VERSION: u32 = super::LogVersion::REDIS_8.number();

/// A template for the `Spec` of a command without a handler function. The keyspace or the server runs such a command in
/// a `match` on `Op`.
const fn special(op: Op, kind: Kind) -> Spec {
    let version = match kind {
        Connection => FIRST_VERSION,
        Read | Write => TYPES_VERSION,
    };
    Spec { op, kind, version, tips: "", ..EXEC }
}

/// A template for the `Spec` of a read command. `function` implements the command.
const fn read(function: ReadHandler) -> Spec {
    Spec { handler: Handler::Read(function), ..special(Plain, Read) }
}

/// Like [`read`], for a command whose reply depends on the time or on random numbers.
const fn momentary(function: MomentaryHandler) -> Spec {
    Spec { handler: Handler::Momentary(function), ..special(Plain, Read) }
}

/// A template for the `Spec` of a write command. `function` implements the command.
const fn write(function: WriteHandler) -> Spec {
    Spec { handler: Handler::Write(function), ..special(Plain, Write) }
}

/// The `EXEC` command that a client sends to run its transaction.
const EXEC: Spec = Spec {
    name: "exec",
    op: Exec,
    kind: Connection,
    handler: Handler::Special,
    number: UNCOUNTED,
    is_always_expensive: false,
    no_op: NoOp::Never,
    is_random: false,
    properties: Properties::NONE,
    version: 2,
    arity: 1,
    flags: "noscript loading stale skip_slowlog",
    keys: (0, 0, 0),
    key_flags: "",
    categories: "slow transaction",
    tips: "",
    group: "transactions",
    since: "1.2.0",
    syntax: "",
    summary: "Run the commands since MULTI as one",
};

/// The `WATCH` command that a client sends before a transaction.
const WATCH: Spec = Spec {
    name: "watch",
    op: Watch,
    arity: -2,
    flags: "noscript loading stale fast allow_busy",
    keys: (1, -1, 1),
    key_flags: "RO",
    categories: "fast transaction",
    since: "2.2.0",
    syntax: "key [key ...]",
    summary: "Let the next EXEC run nothing if one of these keys changes before",
    ..EXEC
};

/// The internal form of `WATCH`, which goes through the Raft log like a write: `watch KEY ... ID`. The ID is random,
/// and lets the client's transaction refer to this watch later.
pub static WATCH_WRITE: Spec = Spec { kind: Write, arity: -3, keys: (1, -2, 1), ..named("watch") };

/// A [transaction](super::transaction) with writes or watched keys.
pub static EXEC_WRITES: Spec = Spec { kind: Write, arity: -2, ..named("exec") };
/// A [short transaction](super::transaction), which the log holds as it is.
pub static SHORT_EXEC: Spec =
    Spec { name: "!exec", kind: Write, arity: 2, version: super::LogVersion::REDIS_8.number(), ..named("exec") };
/// A [transaction](super::transaction) that only reads.
pub static EXEC_READS: Spec = Spec { kind: Read, arity: 2, ..named("exec") };

/// The read with which the server makes a client wait until its member is up to date.
pub static CATCH_UP: Spec = Spec { number: UNCOUNTED, ..named("exists") };

/// `SCRIPT` with its subcommand, as the leader handles it: in the order of the connection's reads and writes.
pub static SCRIPT_READ: Spec = derived(Spec {
    name: "script",
    number: named("script").number,
    arity: -2,
    version: FIRST_VERSION,
    ..special(Script, Read)
});

/// A template for a write that only the server can put into the log. It is not in [`SPECS`], so no client or script can
/// name it.
const fn internal(name: &'static str, op: Op, arity: i8) -> Spec {
    derived(Spec { name, arity, version: OUTCOME_VERSION, ..special(op, Write) })
}

/// `!token TOKEN REPLY [FINGERPRINT]` stores the reply to a `ONCE` request. The fingerprint comes with log version 9.
pub(super) static KEEP_TOKEN: Spec = internal("!token", KeepToken, -3);
/// `!script ORIGIN TEXT` makes a script known to all members.
pub(super) static KEEP_SCRIPT: Spec = internal("!script", KeepScript, 3);
/// `!noscripts` makes all members forget all scripts.
pub(super) static FORGET_SCRIPTS: Spec = internal("!noscripts", ForgetScripts, 1);
/// `!library NAME TEXT …` adds or replaces a [library](super::script::Library::encode).
pub(super) static KEEP_LIBRARY: Spec = Spec { version: REDIS_7_4_VERSION, ..internal("!library", KeepLibrary, -3) };
/// `!nolibrary [NAME]` deletes one library, or all.
pub(super) static FORGET_LIBRARIES: Spec =
    Spec { version: REDIS_7_4_VERSION, ..internal("!nolibrary", ForgetLibraries, -1) };
/// `!events LETTERS` is what `CONFIG SET notify-keyspace-events LETTERS` becomes in the log.
pub static SET_EVENTS: Spec = internal("!events", SetEvents, 2);
/// `!place TICKET COUNT` and `!reply TICKET REPLY` are [marks](super::marks).
pub(super) static MARK_PLACE: Spec = internal("!place", MarkPlace, 3);
pub(super) static MARK_REPLY: Spec = internal("!reply", MarkReply, 3);

/// All commands and subcommands. Subcommands have names such as `client|list`.
pub(super) static SPECS: &[Spec] = ALL;

const ALL: &[Spec] = &{
    let mut all = [EXEC; data::SPECS.len() + functions::SPECS.len() + channels::SPECS.len() + server::SPECS.len()];
    let (first, rest) = all.split_at_mut(data::SPECS.len());
    let (second, rest) = rest.split_at_mut(functions::SPECS.len());
    let (third, fourth) = rest.split_at_mut(channels::SPECS.len());
    first.copy_from_slice(data::SPECS);
    second.copy_from_slice(functions::SPECS);
    third.copy_from_slice(channels::SPECS);
    fourth.copy_from_slice(server::SPECS);
    let mut number = 0;
    while number < all.len() {
        all[number] = derived(Spec { number: number as u16, ..all[number] });
        number += 1;
    }
    all
};

/// The command of this name, which must exist.
const fn named(name: &str) -> Spec {
    let mut number = 0;
    while !ALL[number].name.eq_ignore_ascii_case(name) {
        number += 1;
    }
    ALL[number]
}
