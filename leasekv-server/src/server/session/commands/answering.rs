//! Answers the commands about connections, the server and the cluster. They never change keys.

use super::caller::Caller;
use super::{
    channels, cluster, config, databases, export, info, kill, latency, members, monitor, own, scripts, sentinel,
};
use super::{standalone, tracking, transactions, users, wait};
use crate::redis::table::Tag;
use crate::redis::{self, Command, Error, Protocol, Reply, Spec};
use crate::server::process::machine;
use crate::server::session::shared::Shared;
use leasekv::consensus::Time;

/// Runs a command that does not use keys, and writes its reply. Returns whether the connection must be closed after the
/// reply.
pub fn run(mut caller: Caller<'_>, spec: &Spec, args: &[&[u8]], shared: &mut Shared, now: Time) -> bool {
    let answered = match spec.command {
        Command::SentinelFailover => {
            sentinel::failover(args[2], &mut shared.node).map(|()| caller.reply(|reply| reply.ok()))
        }
        Command::LeasekvMember => members::run(&mut caller, args, shared),
        Command::LeasekvDump => export::run(&mut caller, args, shared),
        Command::Wait | Command::Waitaof => wait::begin(caller.client, spec, args, shared, now),
        _ => answer(&mut caller, spec, args, shared, now),
    };
    match answered {
        Ok(()) => {
            shared.is_shutdown_requested |= spec.command == Command::Shutdown;
            tracking::update_member(&mut caller, shared);
            if spec.tag == Tag::Monitor || spec.command == Command::Reset {
                monitor::switch(spec.tag == Tag::Monitor, &mut caller, shared);
            }
            if matches!(spec.command, Command::Discard | Command::Reset | Command::Unwatch) {
                let watches = caller.client.take_watches();
                transactions::unwatch_for(caller.client, &watches, &mut shared.node.member, now);
            }
            matches!(spec.command, Command::Quit | Command::Shutdown) || caller.client.export.is_some()
        }
        Err(error) => {
            caller.reply(|reply| reply.error(&error));
            false
        }
    }
}

/// Runs the command and writes its reply, unless there is an error.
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
    match spec.command {
        Command::Auth => return users::auth(caller, args, shared),
        _ if matches!(spec.tag, Tag::AclCat | Tag::AclDryrun | Tag::AclUsers | Tag::AclWhoami) => {
            return users::acl(caller, spec, args, shared);
        }
        Command::Hello => return own::hello(caller, args, shared),
        Command::Select => return databases::select(caller, args, shared),
        Command::ClientSetinfo => return own::set_info(caller, args),
        Command::ClientSetname => return own::set_name(caller, args),
        Command::Readonly => caller.client.is_readonly = true,
        Command::Readwrite => caller.client.is_readonly = false,
        _ if spec.tag.is_about_tracking() => return tracking::run(caller, spec, args, shared),
        _ if spec.tag == Tag::ClientReply => caller.client.reply_mode.set(args[2])?,
        Command::ClientList => return own::list(caller, args, shared, now),
        Command::ClientKill => return kill::run(caller, args, shared, now),
        Command::Wait | Command::Waitaof => return wait::answer(caller, spec, args, shared, now),
        Command::Slowlog => {
            latency::slow_log(caller, spec, args, shared);
            return Ok(());
        }
        Command::ClientId | Command::ClientGetname | Command::ClientInfo => {
            own::describe_client(caller, spec.command, args, now);
            return Ok(());
        }
        Command::Reset => {
            caller.client.subscriptions.unsubscribe_all(caller.connection_id, shared.member());
            latency::complete_slow_log(shared, Some(caller));
            own::reset(caller.client, shared);
        }
        command if channels::changes_subscriptions(command) => return channels::run(caller, spec, &args[1..], shared),
        Command::Multi => transactions::begin(caller.client)?,
        Command::Discard => transactions::discard(caller.client)?,
        Command::ClientNoevict | Command::ClientNotouch if !is_on_or_off(args[2]) => return Err(Error::SYNTAX),
        Command::Ping if args.len() > 2 => return Err(Error::wrong_arity(spec.name)),
        Command::ScriptExists | Command::ScriptFlush | Command::ScriptKill | Command::ScriptLoad => {
            scripts::answer(caller, args, shared);
            return Ok(());
        }
        Command::ConfigResetstat => shared.metrics.reset_all(&shared.node, &shared.connections),
        Command::ConfigSet => config::set(&args[2..], caller.client.is_standalone, shared)?,
        Command::Shutdown => check_shutdown(&args[1..], shared)?,
        Command::SentinelMaster | Command::SentinelReplicas | Command::SentinelSlaves
        | Command::SentinelSentinels => sentinel::check_name(args[2])?,
        _ => {}
    }
    let mode = sentinel::mode(caller.client, shared);
    let (is_standalone, is_counted) = (caller.client.is_standalone, caller.client.is_counted);
    let is_subscribed = caller.client.subscriptions.count() > 0;
    caller.reply(|reply| match spec.command {
        // In RESP2, subscribed clients expect only arrays.
        Command::Ping if is_subscribed && reply.protocol() == Protocol::Resp2 => {
            reply.array(2);
            reply.bulk(b"pong");
            reply.bulk(args.get(1).copied().unwrap_or_default());
        }
        Command::Ping => match args.get(1) {
            Some(text) => reply.bulk(text),
            None => reply.simple("PONG"),
        },
        Command::Echo => reply.bulk(args[1]),
        Command::Time => reply_time(reply),
        Command::Reset => reply.simple("RESET"),
        Command::Readonly | Command::Readwrite | Command::Asking | Command::Quit | Command::Multi | Command::Discard
        | Command::Unwatch | Command::ClientNoevict | Command::ClientNotouch | Command::ConfigResetstat
        | Command::ConfigSet | Command::FunctionFlush => reply.ok(),
        _ if matches!(spec.tag, Tag::ClientReply | Tag::Monitor) => reply.ok(),
        // As in Redis, the connection is closed without a reply.
        Command::Shutdown => {}
        Command::Info => reply.verbatim(&info::text(args, mode, is_standalone, is_counted, shared)),
        Command::Latency => latency::answer(spec, args, shared, reply),
        Command::ConfigGet => config::get(&args[2..], is_standalone, shared, reply),
        Command::ClusterSlots => cluster::slots(shared, reply),
        Command::ClusterShards => cluster::shards(shared, reply),
        Command::ClusterNodes => reply.verbatim(&cluster::nodes(shared)),
        Command::ClusterInfo => reply.verbatim(&cluster::info(shared, now)),
        Command::ClusterMyid => reply.bulk(cluster::own_id(shared).as_bytes()),
        Command::ClusterKeyslot => reply.integer(redis::slot(args[2]).into()),
        Command::PubsubChannels | Command::PubsubNumpat | Command::PubsubNumsub | Command::PubsubShardchannels
        | Command::PubsubShardnumsub => channels::describe(spec, args, is_standalone, shared, reply),
        Command::Role if is_standalone => standalone::role(shared, reply),
        Command::Role => sentinel::role(shared, reply),
        Command::SentinelGetmasteraddrbyname => sentinel::address(args[2], shared, reply),
        Command::SentinelMaster if spec.tag == Tag::SentinelCkquorum => sentinel::check_quorum(&shared.node, reply),
        Command::SentinelMaster => sentinel::master(shared, reply),
        Command::SentinelMasters => {
            reply.array(1);
            sentinel::master(shared, reply);
        }
        Command::SentinelReplicas | Command::SentinelSlaves => reply.array(0),
        Command::SentinelSentinels => sentinel::sentinels(shared, reply),
        _ => redis::answer_command(spec, args, reply),
    });
    Ok(())
}

/// Replies with this machine's time of day: the seconds since 1970, and the microseconds of the present second.
fn reply_time(reply: &mut Reply<'_>) {
    let now = machine::unix_time();
    reply.array(2);
    reply.bulk(now.as_secs().to_string().as_bytes());
    reply.bulk(now.subsec_micros().to_string().as_bytes());
}

fn is_on_or_off(word: &[u8]) -> bool {
    word.eq_ignore_ascii_case(b"on") || word.eq_ignore_ascii_case(b"off")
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
