//! Commands about client connections: `HELLO`, `RESET` and `CLIENT`.
//!
//! The glossary in `docs/code/server.md` defines the terms.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use super::caller::{Caller, text};
use super::{databases, standalone, tracking, users};
use crate::redis::{Error, Protocol, REDIS_VERSION};
use crate::server::session::client::subscriptions::Subscriptions;
use crate::server::session::client::{Client, Totals};
use crate::server::session::connections::{BufferUsage, Connections};
use crate::server::session::shared::Shared;
use leasekv::consensus::Time;

/// Replies to `HELLO [version [AUTH user password] [SETNAME name]]`. On an error, the protocol and the name stay
/// unchanged. But if `AUTH` had already succeeded, the client stays logged in.
pub(super) fn hello(caller: &mut Caller<'_>, args: &[&[u8]], shared: &Shared) -> Result<(), Error> {
    let protocol = match args.get(1) {
        None => caller.client.protocol,
        Some(&b"2") => Protocol::Resp2,
        Some(&b"3") => Protocol::Resp3,
        Some(version) => {
            let is_number = str::from_utf8(version).is_ok_and(|digits| digits.parse::<i64>().is_ok());
            return Err(Error::constant(match is_number {
                true => "NOPROTO unsupported protocol version",
                false => "ERR Protocol version is not an integer or out of range",
            }));
        }
    };
    let mut name = None;
    let mut rest = args.get(2..).unwrap_or_default();
    while let Some((word, after)) = rest.split_first() {
        rest = match (word.to_ascii_uppercase().as_slice(), after) {
            (b"AUTH", [user, password, after @ ..]) => {
                users::log_in(caller, user, password, shared)?;
                after
            }
            (b"SETNAME", [given, after @ ..]) => {
                name = Some(client_name(given)?);
                after
            }
            _ => {
                let option = text(word);
                return Err(Error::new(format!("ERR Syntax error in HELLO option '{option}'")));
            }
        };
    }
    if !caller.client.is_authenticated {
        return Err(Error::new(
            "NOAUTH HELLO must be called with the client already authenticated, otherwise the HELLO AUTH <user> \
             <pass> option can be used to authenticate the client and select the RESP protocol version at the same time",
        ));
    }
    caller.client.protocol = protocol;
    if let Some(name) = name {
        caller.client.name = name;
    }
    let leads = shared.node.leader() == shared.node.identity.id && !shared.node.is_cut_off(shared.node.now());
    let (mode, leads) =
        if caller.client.is_standalone { ("standalone", true) } else { (databases::mode(shared), leads) };
    let number = i64::try_from(caller.connection_id).unwrap_or(i64::MAX);
    caller.reply(|reply| {
        reply.map(7);
        for (name, value) in [("server", "redis"), ("version", REDIS_VERSION)] {
            reply.bulk(name.as_bytes());
            reply.bulk(value.as_bytes());
        }
        reply.bulk(b"proto");
        reply.integer(if protocol == Protocol::Resp3 { 3 } else { 2 });
        reply.bulk(b"id");
        reply.integer(number);
        reply.bulk(b"mode");
        reply.bulk(mode.as_bytes());
        reply.bulk(b"role");
        reply.bulk(if leads { b"master" } else { b"replica" });
        reply.bulk(b"modules");
        reply.array(0);
    });
    Ok(())
}

/// Restores a client's settings to their defaults for `RESET`, and logs it out.
pub(super) fn reset(client: &mut Client, shared: &Shared) {
    client.protocol = Protocol::Resp2;
    client.reply_mode.reset();
    client.is_readonly = false;
    client.transaction = None;
    client.subscriptions = Subscriptions::default();
    client.database = 0;
    client.is_authenticated = shared.settings.client_passwords(client.is_standalone).is_empty();
    client.set_user(None);
    client.name.clear();
    tracking::switch_off(client);
}

/// Runs `CLIENT SETINFO`.
pub(super) fn set_info(caller: &mut Caller<'_>, args: &[&[u8]]) -> Result<(), Error> {
    let value = client_name(args[3])?;
    match args[2].to_ascii_lowercase().as_slice() {
        b"lib-name" => caller.client.library.0 = value,
        b"lib-ver" => caller.client.library.1 = value,
        _ => {
            let option = text(args[2]);
            return Err(Error::new(format!("ERR Unrecognized option '{option}'")));
        }
    }
    caller.reply(|reply| reply.ok());
    Ok(())
}

/// Runs `CLIENT SETNAME`.
pub(super) fn set_name(caller: &mut Caller<'_>, args: &[&[u8]]) -> Result<(), Error> {
    caller.client.name = client_name(args[2])?;
    caller.reply(|reply| reply.ok());
    Ok(())
}

/// Validates a client name. Spaces and special characters are refused, because they would garble `CLIENT LIST`.
fn client_name(arg: &[u8]) -> Result<String, Error> {
    let is_plain = arg.len() <= 256 && arg.iter().all(u8::is_ascii_graphic);
    match is_plain {
        true => Ok(text(arg)),
        false => Err(Error::new("ERR Client names cannot contain spaces, newlines or special characters.")),
    }
}

/// Replies to `CLIENT GETNAME`.
pub(super) fn get_name(caller: &mut Caller<'_>) {
    let name = caller.client.name.clone();
    caller.reply(|reply| reply.bulk_or_null(Some(name.as_bytes()).filter(|name| !name.is_empty())));
}

/// Replies to `CLIENT INFO`. It has only the fields of Redis 7.4, because go-redis 9.0.4 to 9.11 fails on any other.
pub(super) fn describe_client(caller: &mut Caller<'_>, args: &[&[u8]], now: Time) {
    let own = caller_line(caller, args, now) + "\n";
    caller.reply(|reply| reply.verbatim(&own));
}

/// Replies to `CLIENT LIST [TYPE type] [ID id ...]`.
pub(super) fn list(caller: &mut Caller<'_>, args: &[&[u8]], shared: &Shared, now: Time) -> Result<(), Error> {
    let is_wanted = filter(&args[2..])?;
    let mut lines = Vec::new();
    if is_wanted(caller.connection_id, caller.client) {
        lines.push((caller.connection_id, caller_line(caller, args, now) + &totals(caller.client)));
    }
    for other in shared.connections.iter() {
        if let Some(client) = other.client()
            && is_wanted(other.id, client)
            && standalone::may_see(caller.client, client, shared)
        {
            let line = line(other.id, other.from, other.since, other.measured_usage, 0, client, now);
            lines.push((other.id, line + &totals(client)));
        }
    }
    // A connection that is receiving a dump has moved to its own thread, and is no longer in `shared.connections`.
    for dump in super::export::receivers().iter() {
        if is_wanted(dump.id, &dump.client) && standalone::may_see(caller.client, &dump.client, shared) {
            let line = line(dump.id, dump.from, dump.since, BufferUsage::default(), 0, &dump.client, now);
            lines.push((dump.id, line + &totals(&dump.client)));
        }
    }
    lines.sort_unstable();
    let text: String = lines.into_iter().map(|(_, line)| line).collect();
    caller.reply(|reply| reply.verbatim(&text));
    Ok(())
}

/// Parses the options of `CLIENT LIST` into a predicate. The predicate takes a connection ID and its client.
fn filter(words: &[&[u8]]) -> Result<impl Fn(u64, &Client) -> bool, Error> {
    let first = words.first().map(|word| word.to_ascii_lowercase());
    let (is_of_type, numbers): (fn(&Client) -> bool, _) = match (first.as_deref(), words) {
        (None, _) => (|_| true, None),
        (Some(b"type"), [_, kind]) => (client_type(kind)?, None),
        (Some(b"id"), [_, ids @ ..]) if !ids.is_empty() => {
            let number = |id: &&[u8]| text(id).parse::<i64>().ok();
            let numbers: Option<BTreeSet<i64>> = ids.iter().map(number).collect();
            let invalid = Error::constant("ERR Invalid client ID");
            (|_| true, Some(numbers.ok_or(invalid)?))
        }
        _ => return Err(Error::SYNTAX),
    };
    Ok(move |number: u64, client: &Client| {
        let is_named = |numbers: &BTreeSet<i64>| numbers.contains(&number.cast_signed());
        is_of_type(client) && numbers.as_ref().is_none_or(is_named)
    })
}

/// Returns a predicate for the `TYPE` filter of `CLIENT LIST` and `CLIENT KILL`.
pub(super) fn client_type(name: &[u8]) -> Result<fn(&Client) -> bool, Error> {
    match name.to_ascii_lowercase().as_slice() {
        b"normal" => Ok(|client| client.subscriptions.count() == 0),
        b"pubsub" => Ok(|client| client.subscriptions.count() > 0),
        // No client has one of these three types. Unlike Redis, this server does not count replication links as clients.
        b"master" | b"replica" | b"slave" => Ok(|_| false),
        _ => Err(Error::from_template("ERR Unknown client type '%'", &[name])),
    }
}

/// Formats the caller's own line for `CLIENT LIST` and `CLIENT INFO`.
fn caller_line(caller: &mut Caller<'_>, args: &[&[u8]], now: Time) -> String {
    // As in Redis, the current request counts towards the input buffer. Compute its size as a RESP array.
    let header_bytes = |number: usize| number.to_string().len() + 3;
    let encoded: usize = args.iter().map(|arg| header_bytes(arg.len()) + arg.len() + 2).sum();
    let requests = header_bytes(args.len()) + encoded;
    let held =
        BufferUsage { requests, replies: caller.output.len() + caller.client.held_bytes(), ..BufferUsage::default() };
    let (number, from, since) = (caller.connection_id, caller.from, caller.since);
    line(number, from, since, held, args.iter().map(|arg| arg.len()).sum(), caller.client, now)
}

/// The letters of the field `flags` in `CLIENT LIST`.
fn flags(client: &Client) -> String {
    let states = [
        (client.is_monitor, 'O'),
        (client.subscriptions.count() > 0, 'P'),
        (client.transaction.is_some(), 'x'),
        (client.blocking_bytes().is_some() || client.wait.is_some(), 'b'),
    ];
    let tracking = client.tracking.iter().flat_map(|options| options.flags());
    let all = states.into_iter().chain(tracking).chain([(client.is_readonly, 'r')]);
    let letters: String = all.filter_map(|(is_set, letter)| is_set.then_some(letter)).collect();
    if letters.is_empty() { "N".to_owned() } else { letters }
}

/// The fields with which `CLIENT LIST` ends a client's [line](line()).
fn totals(client: &Client) -> String {
    let Totals { commands, input_bytes, output_bytes } = client.totals;
    format!(" tot-net-in={input_bytes} tot-net-out={output_bytes} tot-cmds={commands}\n")
}

/// Formats a client's line, without its end. Fields for Redis buffers that this server does not have are 0. `fd` is
/// not a file descriptor, but the connection's index in the table plus 1.
fn line(
    id: u64,
    from: SocketAddr,
    since: Time,
    held: BufferUsage,
    argument_bytes: usize,
    client: &Client,
    now: Time,
) -> String {
    let (command, last_at) = client.last_command;
    let (age, idle) = (now.since(since).as_secs(), now.since(last_at).as_secs());
    let (channels, patterns) = (&client.subscriptions.channels, &client.subscriptions.patterns);
    let (slot, flags, redirect) = (Connections::index_of(id) + 1, flags(client), tracking::redirect_id(client));
    let protocol = if client.protocol == Protocol::Resp3 { 3 } else { 2 };
    let local = client.local_address.map(|address| address.to_string()).unwrap_or_default();
    let (name, (library, version)) = (&client.name, &client.library);
    let (BufferUsage { requests, replies, .. }, user) = (held, client.user_name());
    let (queued, queued_bytes) =
        client.transaction.as_ref().map_or((-1, 0), |open| (open.count().cast_signed(), open.bytes()));
    format!(
        "id={id} addr={from} laddr={local} fd={slot} name={name} age={age} idle={idle} flags={flags} db={} sub={} psub={} \
         ssub={} multi={queued} qbuf={requests} qbuf-free=0 argv-mem={argument_bytes} multi-mem={queued_bytes} rbs=0 rbp=0 \
         obl=0 oll=0 omem={replies} tot-mem={} events=r cmd={command} user={user} redir={redirect} resp={protocol} \
         lib-name={library} lib-ver={version}",
        client.database,
        channels.len(),
        patterns.len(),
        client.subscriptions.shard_channels.len(),
        held.bytes()
    )
}
