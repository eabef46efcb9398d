//! The functions that scripts find in the table `redis`, such as `redis.call`.

use log::Level;
use mlua::{IntoLuaMulti, MultiValue, Result, Table, Value};

use super::arguments::{Arguments, Text, number, text, truncated};
use super::error::ScriptError;
use super::format;
use super::host::{Function, Host};
use super::replies::{error_table, status_table};
use super::sha1;
use crate::LogVersion;
use crate::errors::Error;
use crate::keyspace::streams::reading::XreadArgs;
use crate::op::Op;
use crate::reply::{Protocol, Reply};
use crate::shortest;
use crate::table::{Kind, Spec, find, look_up};

/// `redis.log` cuts longer messages, as Redis does.
const MAX_LOGGED_BYTES: usize = 1024;
/// Operators select all lines of the server with `RUST_LOG=leasekv_server`.
const LOG_TARGET: &str = "leasekv_server::redis::script::commands";

/// The errors for the arguments of `redis.call`.
pub(super) const NO_ARGUMENTS: &str = "ERR Please specify at least one argument for this redis lib call";
pub(super) const WRONG_ARGUMENT: &str = "ERR Lua redis lib command arguments must be strings or integers";

pub(super) const FUNCTIONS: &[(&str, Function)] = &[
    // A legacy script may run all commands. The other interpreter replaces this function.
    ("acl_check_cmd", |args, host| command_to_check(args, host).and_then(|_| true.into_lua_multi(args.lua))),
    ("breakpoint", |args, _| false.into_lua_multi(args.lua)),
    ("debug", |_, _| Ok(MultiValue::new())),
    ("error_reply", error_reply),
    ("log", log),
    ("replicate_commands", |args, _| true.into_lua_multi(args.lua)),
    ("set_repl", set_repl),
    ("setresp", set_protocol),
    ("sha1hex", |args, host| {
        if args.count() != 1 {
            return raise("ERR wrong number of arguments");
        }
        // As in Redis, an argument that cannot be converted to a string is hashed as the empty string.
        let text = text(args.get(1)).unwrap_or(Text::Own(Vec::new()));
        host.budget.spend_on_string(4 * text.len())?;
        sha1(&text).into_lua_multi(args.lua)
    }),
    ("status_reply", |args, _| {
        let reply = match (args.count(), args.get(1)) {
            (1, Value::String(status)) => status_table(args.lua, &status.as_bytes())?,
            _ => wrong_arguments(args)?,
        };
        reply.into_lua_multi(args.lua)
    }),
];

/// Adds constants such as `redis.LOG_DEBUG` to the Lua table `to`, as a legacy script sees them.
pub(super) fn add_constants(to: &Table) -> Result<()> {
    let numbers = [
        ("LOG_DEBUG", 0),
        ("LOG_VERBOSE", 1),
        ("LOG_NOTICE", 2),
        ("LOG_WARNING", 3),
        ("REPL_NONE", 0),
        ("REPL_AOF", 1),
        ("REPL_SLAVE", 2),
        ("REPL_REPLICA", 2),
        ("REPL_ALL", 3),
    ];
    for (name, number) in numbers {
        to.raw_set(name, number)?;
    }
    set_version(to, LogVersion::FIRST)
}

/// Sets the constants that tell the version of Redis.
pub(super) fn set_version(to: &Table, version: LogVersion) -> Result<()> {
    let (text, number) = version.redis_version();
    to.raw_set("REDIS_VERSION_NUM", number)?;
    to.raw_set("REDIS_VERSION", text)
}

fn raise<T>(text: &str) -> Result<T> {
    Err(ScriptError::Reply(text.as_bytes().to_vec()).into())
}

fn wrong_arguments(args: &Arguments) -> Result<Table> {
    error_table(args.lua, b"ERR wrong number or type of arguments")
}

/// `redis.error_reply(message)`. A one-word message is assumed to lack an error code, so `ERR` is put in front of it.
fn error_reply(args: &Arguments, _: &Host) -> Result<MultiValue> {
    let reply = match (args.count(), args.get(1)) {
        (1, Value::String(text)) => {
            let text = text.as_bytes();
            let text = text.strip_prefix(b"-").unwrap_or(&text);
            let text = trimmed(text);
            match text.contains(&b' ') {
                true => error_table(args.lua, text)?,
                false => error_table(args.lua, &[b"ERR ", text].concat())?,
            }
        }
        _ => wrong_arguments(args)?,
    };
    reply.into_lua_multi(args.lua)
}

/// Removes leading and trailing line breaks.
fn trimmed(mut text: &[u8]) -> &[u8] {
    while let [b'\r' | b'\n', rest @ ..] | [rest @ .., b'\r' | b'\n'] = text {
        text = rest;
    }
    text
}

/// `redis.log(level, word, ...)`.
fn log(args: &Arguments, host: &Host) -> Result<MultiValue> {
    if args.count() < 2 {
        return raise("ERR redis.log() requires two arguments or more.");
    }
    let level = match number(args.lua, args.get(1)).map(truncated) {
        None => return raise("ERR First argument must be a number (log level)."),
        Some(0) => Level::Trace,
        Some(1) => Level::Debug,
        Some(2) => Level::Info,
        Some(3) => Level::Warn,
        Some(_) => return raise("ERR Invalid debug level."),
    };
    if log::log_enabled!(target: LOG_TARGET, level) && host.budget.may_log() {
        let mut message = Vec::new();
        for word in (2..=args.count()).filter_map(|position| text(args.get(position))) {
            let room = MAX_LOGGED_BYTES.saturating_sub(message.len());
            message.extend(b" ".iter().chain(&*word).take(room));
        }
        let mut escaped = String::new();
        for character in String::from_utf8_lossy(&message).chars() {
            match character {
                '"' | '\'' => escaped.push(character),
                _ => escaped.extend(character.escape_debug()),
            }
        }
        log::log!(target: LOG_TARGET, level, "script:{escaped}");
    }
    Ok(MultiValue::new())
}

/// `redis.set_repl`, which only checks its argument. All members have the same data, so a script cannot exclude
/// writes from replication.
fn set_repl(args: &Arguments, _: &Host) -> Result<MultiValue> {
    if args.count() != 1 {
        return raise("ERR redis.set_repl() requires two arguments.");
    }
    match args.integer(1)? {
        0..=3 => Ok(MultiValue::new()),
        _ => raise("ERR Invalid replication flags. Use REPL_AOF, REPL_REPLICA, REPL_ALL or REPL_NONE."),
    }
}

fn set_protocol(args: &Arguments, host: &Host) -> Result<MultiValue> {
    if args.count() != 1 {
        return raise("ERR redis.setresp() requires one argument.");
    }
    host.protocol.set(match args.integer(1)? {
        2 => Protocol::Resp2,
        3 => Protocol::Resp3,
        _ => return raise("ERR RESP version must be 2 or 3."),
    });
    Ok(MultiValue::new())
}

/// The command in the arguments of `redis.acl_check_cmd`.
pub(super) fn command_to_check(args: &Arguments, host: &Host) -> Result<&'static Spec> {
    find_for(host, &args.text(1)?).map_or_else(|| raise("ERR Invalid command passed to redis.acl_check_cmd()"), Ok)
}

/// Finds a command by its name.
fn find_for(host: &Host, name: &[u8]) -> Option<&'static Spec> {
    find(name).filter(|spec| exists_for(host, spec))
}

/// Whether a script can see a command. Those in old log entries see only the commands of their time, because they may
/// have stored the error for an unknown one.
fn exists_for(host: &Host, spec: &Spec) -> bool {
    !(host.is_legacy() && is_newer_than_legacy(spec))
}

/// Whether a command came after the legacy interpreter. Most commands about the server have the first log version,
/// whatever their age, so they are listed here.
fn is_newer_than_legacy(spec: &Spec) -> bool {
    use Op::*;
    match spec.op {
        FunctionFlush => false,
        Acl | AclCat | AclDryrun | AclUsers | AclWhoami => true,
        ClientCaching | ClientGetredir | ClientKill | ClientReply | ClientTracking | ClientTrackinginfo => true,
        Bgrewriteaof | Help | Latency | LeasekvDump | LeasekvMember | Monitor | Wait | Waitaof => true,
        PubsubShardchannels | PubsubShardnumsub | Ssubscribe | Sunsubscribe => true,
        Slowlog | SlowlogGet | SlowlogLen | SlowlogReset => true,
        _ => !spec.predates_trials(),
    }
}

/// Looks up the command that a script calls. Fails if the call is invalid, or not allowed for this script.
fn allowed_command(args: &[&[u8]], is_readonly: bool, host: &Host) -> std::result::Result<&'static Spec, &'static str> {
    let version = LogVersion::new(host.version());
    // Only a legacy script can fail to see the command to which a subcommand belongs.
    let spec = look_up(args).ok().filter(|_| !host.is_legacy() || find_for(host, args[0]).is_some());
    let has_too_many_words = |spec: &Spec| spec.op == Op::Zrank && args.len() > 3 && !version.has_options_of_7_4();
    let spec = spec.filter(|spec| exists_for(host, spec) && !has_too_many_words(spec));
    let spec = spec.ok_or_else(|| {
        let found = find_for(host, args[0]);
        let has_subcommand = args.len() > 1 && found.is_some_and(|it| it.arity == -2);
        match found {
            Some(spec) if !(has_subcommand && spec.kind == Kind::Connection) => {
                "ERR Wrong number of args calling Redis command from script"
            }
            _ => "ERR Unknown Redis command called from script",
        }
    })?;
    let is_allowed = match spec.kind {
        Kind::Connection => match spec.op {
            Op::Ping | Op::Echo | Op::Time => true,
            Op::Select | Op::Info | Op::Help => !host.is_legacy(),
            Op::SlowlogGet | Op::SlowlogLen | Op::SlowlogReset => !host.is_legacy(),
            _ => false,
        },
        // As in a transaction, it does not wait.
        _ if spec.may_block() && version.has_options_of_7_4() => true,
        Kind::Read | Kind::Write => spec.op != Op::Once && !spec.properties.is_barred_from_scripts,
    };
    match is_allowed {
        false => Err("ERR This Redis command is not allowed from script"),
        true if is_readonly && (spec.kind == Kind::Write || spec.properties.may_write) => {
            Err("ERR Write commands are not allowed from read-only scripts.")
        }
        true => Ok(spec),
    }
}

/// Whether a command is XREAD or XREADGROUP with the option BLOCK, in a version that refuses that.
fn has_forbidden_block(spec: &Spec, words: &[&[u8]], host: &Host) -> bool {
    let version = LogVersion::new(host.version());
    spec.may_block()
        && !version.has_options_of_7_4()
        && XreadArgs::parse_in(words, version).is_ok_and(|reading| reading.timeout.is_some())
}

/// Converts the Lua arguments of `redis.call` to strings. Numbers have 17 digits in old log entries.
pub(super) fn words(args: &Arguments, host: &Host) -> std::result::Result<Vec<Text>, &'static str> {
    if args.count() == 0 {
        return Err(NO_ARGUMENTS);
    }
    let word = |position| match args.get(position) {
        value @ (Value::Integer(_) | Value::Number(_)) => {
            let number = number(args.lua, value)?;
            let mut text = Vec::new();
            match host.is_legacy() {
                true => text = format::general(number, 17),
                false => shortest::with_text(number, |bytes| text.extend_from_slice(bytes)),
            }
            Some(Text::Own(text))
        }
        value => text(value),
    };
    let words: Option<_> = (1..=args.count()).map(word).collect();
    words.ok_or(WRONG_ARGUMENT)
}

/// What `redis.call` does about invalid arguments if `raises` is set, and otherwise what `redis.pcall` does.
pub(super) fn refused(args: &Arguments, problem: &str, raises: bool) -> Result<MultiValue> {
    match raises {
        true => raise(problem),
        false => error_table(args.lua, problem.as_bytes())?.into_lua_multi(args.lua),
    }
}

/// The conditions under which a script runs.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Rules {
    /// Whether writes are refused.
    pub(crate) is_readonly: bool,
    /// The Unix time that the script sees, in microseconds.
    pub(crate) unix_us: u64,
    /// The first state of `math.random`. The interpreter for old log entries ignores it.
    pub(crate) random_seed: u64,
}

impl Rules {
    /// Returns the command that the caller must run. If the call is refused, or needs no keys, this writes the reply
    /// instead.
    pub(super) fn admit(self, words: &[&[u8]], host: &Host, reply: &mut Reply<'_>) -> Option<&'static Spec> {
        self.admit_if(words, host, reply, |_| Ok(()))
    }

    /// Like [`admit`](Self::admit), but also refuses a call for which `authorize` fails.
    pub(super) fn admit_if(
        self,
        words: &[&[u8]],
        host: &Host,
        reply: &mut Reply<'_>,
        authorize: impl FnOnce(&Spec) -> std::result::Result<(), Error>,
    ) -> Option<&'static Spec> {
        let allowed = allowed_command(words, self.is_readonly, host).map_err(Error::constant);
        match allowed.and_then(|spec| authorize(spec).map(|()| spec)) {
            Err(error) => reply.error(&error),
            Ok(spec) if has_forbidden_block(spec, words, host) => {
                let problem = b" command is not allowed with BLOCK option from scripts";
                reply.error(&Error::new([b"ERR ", words[0], problem].concat()));
            }
            Ok(spec) => match (spec.op, words) {
                (Op::Ping, [_]) => reply.simple("PONG"),
                (Op::Ping | Op::Echo, [_, text]) => reply.bulk(text),
                (Op::Ping, _) => {
                    reply.error(&Error::constant("ERR Wrong number of args calling Redis command from script"))
                }
                (Op::Time, _) => reply.time(self.unix_us),
                _ => return Some(spec),
            },
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::table::all;

    #[test]
    fn legacy_scripts_see_no_new_command() {
        let seen = all().iter().filter(|spec| !is_newer_than_legacy(spec)).count();
        assert_eq!(seen, 233, "give a new command a log version, or list it in `is_newer_than_legacy`");
    }
}
