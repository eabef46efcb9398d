//! Answers the commands about connections, the server and the cluster. They never change keys, so the server answers
//! them itself, without the Raft log. This file only selects the handler for each command.

use super::caller::Caller;
use super::{
    channels, cluster, config, connection_commands, databases, export, info, kill, latency, members, monitor, scripts,
    sentinel,
};
use super::{standalone, tracking, transactions, users, wait};
use crate::redis::op::{Op, handler_ops, internal_ops, read_ops, write_ops};
use crate::redis::{self, Error, Protocol, Reply, Spec};
use crate::server::session::shared::Shared;
use leasekv::consensus::Time;

/// Runs a command that does not use keys, and writes its reply. Returns whether the connection must be closed after the
/// reply.
pub(crate) fn run(mut caller: Caller<'_>, spec: &Spec, args: &[&[u8]], shared: &mut Shared, now: Time) -> bool {
    let answered = match spec.op {
        Op::SentinelFailover => {
            sentinel::failover(args[2], &mut shared.node).map(|()| caller.reply(|reply| reply.ok()))
        }
        Op::SentinelGetmasteraddrbyname if sentinel::must_close(args[2], caller.client, shared) => return true,
        Op::Bgrewriteaof => rewrite_log(shared).map(|text| caller.reply(|reply| reply.simple(text))),
        Op::LeasekvMember => members::run(&mut caller, args, shared),
        Op::LeasekvDump => export::run(&mut caller, args, shared),
        Op::Wait | Op::Waitaof => wait::begin(caller.client, spec, args, shared, now),
        _ => answer(&mut caller, spec, args, shared, now),
    };
    match answered {
        Ok(()) => {
            shared.is_shutdown_requested |= spec.op == Op::Shutdown;
            tracking::update_member(&mut caller, shared);
            if matches!(spec.op, Op::Monitor | Op::Reset) {
                monitor::switch(spec.op == Op::Monitor, &mut caller, shared);
            }
            if matches!(spec.op, Op::Discard | Op::Reset | Op::Unwatch) {
                let watches = caller.client.take_watches();
                transactions::unwatch_for(caller.client, &watches, &mut shared.node.member, now);
            }
            // Return `true` for a dump as well. The connection is then not closed, but it leaves the event loop,
            // because a separate thread sends the dump.
            matches!(spec.op, Op::Quit | Op::Shutdown) || caller.client.export.is_some()
        }
        Err(error) => {
            caller.reply(|reply| reply.error(&error));
            false
        }
    }
}

/// Runs a command that needs no `&mut` access to `shared`, and writes its reply unless there is an error. `EXEC` also
/// calls this for the commands in a transaction.
///
/// # Errors
///
/// The error to reply with.
#[rustfmt::skip]
pub(super) fn answer(
    caller: &mut Caller<'_>,
    spec: &Spec,
    args: &[&[u8]],
    shared: &Shared,
    now: Time,
) -> Result<(), Error> {
    sentinel::note_command(caller.client, spec);
    caller.client.max_reply_bytes = shared.keyspace().process_limits().max_unguarded_reply_bytes();
    let is_standalone = caller.client.is_standalone;
    let ok = |caller: &mut Caller<'_>| caller.reply(|reply| reply.ok());
    match spec.op {
        Op::Auth => users::auth(caller, args, shared)?,
        Op::AclCat => users::categories(caller, args)?,
        Op::AclDryrun => users::dry_run(caller, args[2], &args[3..], shared)?,
        Op::AclUsers => users::list(caller, shared),
        Op::AclWhoami => users::who_am_i(caller),

        Op::Hello => connection_commands::hello(caller, args, shared)?,
        Op::Select => databases::select(caller, args)?,
        Op::Ping if args.len() > 2 => return Err(Error::wrong_arity(spec.name)),
        Op::Ping => ping(caller, args.get(1).copied()),
        Op::Echo => caller.reply(|reply| reply.bulk(args[1])),
        Op::Readonly | Op::Readwrite => {
            caller.client.is_readonly = spec.op == Op::Readonly;
            ok(caller);
        }
        Op::Reset => {
            caller.client.subscriptions.unsubscribe_all(caller.connection_id, shared.member());
            latency::add_clients_to_slow_log(shared, Some(caller));
            connection_commands::reset(caller.client, shared);
            caller.reply(|reply| reply.simple("RESET"));
        }
        Op::Multi => transactions::begin(caller.client).map(|()| ok(caller))?,
        Op::Discard => transactions::discard(caller.client).map(|()| ok(caller))?,
        Op::Wait | Op::Waitaof => wait::answer(caller, spec, args, shared, now)?,
        Op::Asking | Op::Monitor | Op::Quit | Op::Unwatch => ok(caller),

        Op::ClientId => {
            let number = i64::try_from(caller.connection_id).unwrap_or(i64::MAX);
            caller.reply(|reply| reply.integer(number));
        }
        Op::ClientGetname => connection_commands::get_name(caller),
        Op::ClientInfo => connection_commands::describe_client(caller, args, now),
        Op::ClientSetinfo => connection_commands::set_info(caller, args)?,
        Op::ClientSetname => connection_commands::set_name(caller, args)?,
        Op::ClientList => connection_commands::list(caller, args, shared, now)?,
        Op::ClientKill => kill::run(caller, args, shared, now)?,
        Op::ClientNoevict | Op::ClientNotouch if is_on_or_off(args[2]) => ok(caller),
        Op::ClientNoevict | Op::ClientNotouch => return Err(Error::SYNTAX),
        Op::ClientReply => caller.client.reply_mode.set(args[2]).map(|()| ok(caller))?,
        Op::ClientTracking => tracking::switch(caller, args, shared).map(|()| ok(caller))?,
        Op::ClientCaching => tracking::set_caching_override(caller.client, args[2]).map(|()| ok(caller))?,
        Op::ClientTrackinginfo => tracking::info(caller),
        Op::ClientGetredir => {
            let redirect = tracking::redirect_id(caller.client);
            caller.reply(|reply| reply.integer(redirect));
        }

        Op::Subscribe | Op::Psubscribe | Op::Ssubscribe | Op::Unsubscribe | Op::Punsubscribe | Op::Sunsubscribe => {
            channels::run(caller, spec, &args[1..], shared)?;
        }
        Op::PubsubChannels | Op::PubsubNumpat | Op::PubsubNumsub | Op::PubsubShardchannels | Op::PubsubShardnumsub => {
            caller.reply(|reply| shared.keyspace().channels().answer_pubsub(spec.op, args, is_standalone, reply));
        }
        Op::ScriptExists | Op::ScriptFlush | Op::ScriptKill | Op::ScriptLoad => scripts::answer(caller, args, shared),

        Op::Time => caller.reply(|reply| reply.time(shared.node.take_unix_us())),
        Op::Info => {
            let mode = sentinel::mode(caller.client, shared);
            let text = info::text(args, mode, caller.client, shared);
            caller.reply(|reply| reply.verbatim(&text));
        }
        Op::SlowlogGet | Op::SlowlogLen | Op::SlowlogReset => latency::slow_log(caller, spec, args, shared),
        Op::Latency => caller.reply(|reply| latency::answer(spec, args, shared, reply)),
        Op::ConfigGet => caller.reply(|reply| config::get(&args[2..], is_standalone, shared, reply)),
        Op::ConfigSet => config::set(&args[2..], is_standalone, shared).map(|()| ok(caller))?,
        Op::ConfigResetstat => {
            shared.metrics.reset_all(&shared.node, &shared.connections);
            ok(caller);
        }
        // As in Redis, the connection is closed without a reply.
        Op::Shutdown => check_shutdown(&args[1..], shared)?,

        Op::ClusterSlots => caller.reply(|reply| cluster::slots(shared, reply)),
        Op::ClusterShards => caller.reply(|reply| cluster::shards(shared, reply)),
        Op::ClusterNodes => caller.reply(|reply| reply.verbatim(&cluster::nodes(shared))),
        Op::ClusterInfo => caller.reply(|reply| reply.verbatim(&cluster::info(shared, now))),
        Op::ClusterMyid => caller.reply(|reply| reply.bulk(cluster::own_id(shared).as_bytes())),
        Op::ClusterKeyslot => caller.reply(|reply| reply.integer(redis::slot(args[2]).into())),

        Op::Role if is_standalone => caller.reply(|reply| standalone::role(shared, reply)),
        Op::Role => caller.reply(|reply| sentinel::role(shared, reply)),
        Op::SentinelGetmasteraddrbyname => caller.reply(|reply| sentinel::address(args[2], shared, reply)),
        Op::SentinelMasters => caller.reply(|reply| {
            reply.array(1);
            sentinel::master(shared, reply);
        }),
        Op::SentinelCkquorum => for_master(caller, args[2], |reply| sentinel::check_quorum(&shared.node, reply))?,
        Op::SentinelMaster => for_master(caller, args[2], |reply| sentinel::master(shared, reply))?,
        Op::SentinelReplicas => sentinel::replicas(args[2], caller, shared)?,
        Op::SentinelSlaves => for_master(caller, args[2], |reply| reply.array(0))?,
        Op::SentinelSentinels => for_master(caller, args[2], |reply| sentinel::sentinels(shared, reply))?,

        Op::Commands | Op::CommandCount | Op::CommandDocs | Op::CommandGetkeys | Op::CommandInfo | Op::CommandList
        | Op::Help
        // The remaining commands never get here, and are listed only to make the match exhaustive. The following ones
        // always have a subcommand.
        | Op::Acl | Op::Client | Op::Cluster | Op::Config | Op::Container | Op::Function | Op::Pubsub | Op::Script
        | Op::Sentinel | Op::Slowlog
        // `run` answers the following ones.
        | Op::Bgrewriteaof | Op::LeasekvDump | Op::LeasekvMember | Op::SentinelFailover
        // The following ones are submitted to the member.
        | Op::Exec | Op::Watch | Op::FunctionDelete | Op::FunctionFlush | Op::FunctionLoad
        | handler_ops!() | read_ops!() | write_ops!() | internal_ops!() => {
            caller.reply(|reply| redis::answer_command(spec, args, reply));
        }
    }
    Ok(())
}

fn ping(caller: &mut Caller<'_>, text: Option<&[u8]>) {
    let is_subscribed = caller.client.subscriptions.count() > 0;
    caller.reply(|reply| match text {
        // In RESP2, subscribed clients expect only arrays.
        _ if is_subscribed && reply.protocol() == Protocol::Resp2 => {
            reply.array(2);
            reply.bulk(b"pong");
            reply.bulk(text.unwrap_or_default());
        }
        Some(text) => reply.bulk(text),
        None => reply.simple("PONG"),
    });
}

/// Replies to a subcommand of `SENTINEL`, if `name` is the master name under which Sentinel clients find this cluster.
fn for_master(caller: &mut Caller<'_>, name: &[u8], write: impl FnOnce(&mut Reply<'_>)) -> Result<(), Error> {
    sentinel::check_name(name).map(|()| caller.reply(write))
}

fn is_on_or_off(word: &[u8]) -> bool {
    word.eq_ignore_ascii_case(b"on") || word.eq_ignore_ascii_case(b"off")
}

/// Runs `BGREWRITEAOF`, and returns its reply. It concerns only this member's disk.
fn rewrite_log(shared: &mut Shared) -> Result<&'static str, Error> {
    let keyspace_bytes = shared.keyspace().bytes();
    let directory = &mut shared.node.directory;
    if directory.is_rewriting() {
        return Err(Error::constant("ERR Background append only file rewriting already in progress"));
    }
    // A snapshot in progress takes space that it will free again.
    let must_wait = directory.is_compacting();
    if directory.has_lost_files() || !must_wait && !directory.space.fits_snapshot(keyspace_bytes) {
        return Err(Error::constant("ERR this member cannot store a snapshot now; `leasekv-server status` says why"));
    }
    directory.request_rewrite();
    Ok(match must_wait {
        true => "Background append only file rewriting scheduled",
        false => "Background append only file rewriting started",
    })
}

/// Validates the options of `SHUTDOWN`. `SAVE`, `NOSAVE`, `NOW` and `FORCE` are accepted but ignored, because the data
/// is already on disk. `ABORT` always fails.
///
/// # Errors
///
/// The error to reply with, if the server must not shut down.
fn check_shutdown(words: &[&[u8]], shared: &Shared) -> Result<(), Error> {
    let has = |wanted: &[u8]| words.iter().any(|word| word.eq_ignore_ascii_case(wanted));
    let allowed: [&[u8]; 5] = [b"NOSAVE", b"SAVE", b"NOW", b"FORCE", b"ABORT"];
    let is_known = |word: &&[u8]| allowed.iter().any(|known| word.eq_ignore_ascii_case(known));
    let aborts = has(b"ABORT");
    let has_others = words.iter().any(|word| !word.eq_ignore_ascii_case(b"ABORT"));
    match words.iter().all(is_known) {
        true if (has(b"NOSAVE") && has(b"SAVE")) || (aborts && has_others) => Err(Error::SYNTAX),
        true if aborts && shared.is_shutdown_requested => {
            Err(Error::constant("ERR The shutdown cannot be aborted any more."))
        }
        true if aborts => Err(Error::constant("ERR No shutdown in progress.")),
        true => Ok(()),
        false => Err(Error::SYNTAX),
    }
}
