//! `SUBSCRIBE` and similar commands, and the messages to subscribed clients.
//!
//! When the leader changes, the server publishes the same messages as a Redis Sentinel. Sentinel clients then connect
//! to the new leader, even if the old leader is frozen or cut off and has not closed their connections.
//!
//! Terms, besides those in the glossary of `docs/code/server.md`:
//!
//! - An *announcement* is a Sentinel message about a change of leader, as opposed to a message from `PUBLISH`.
//! - `dirty` is the event loop's list of connections to flush or close, by their index in the connection table.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::caller::Caller;
use super::sentinel;
use crate::redis::channels::{ChannelKind, Topic};
use crate::redis::op::Op;
use crate::redis::{Error, Protocol, Reply, Spec};
use crate::server::process::stream::Output;
use crate::server::session::client::Client;
use crate::server::session::connections::{Connection, Connections, Remote, SHORT_BYTES, mark_dirty};
use crate::server::session::shared::Shared;
use leasekv::id::Id;

pub(crate) use crate::server::session::client::subscriptions::Subscriptions;

/// The maximum length of the name of a channel or a pattern, in bytes.
const MAX_NAME_BYTES: usize = 4_096;
/// The approximate memory that a subscription uses, in bytes, not counting the channel name or pattern.
const OVERHEAD_BYTES: usize = 200;
/// A subscriber is disconnected if its unread messages exceed this many bytes. Redis has the same limit.
const MAX_UNREAD_BYTES: usize = 32 << 20;
/// During a burst of messages, a connection's output is flushed each time it has grown by this many bytes, or by half
/// of the client's fair share of `--max-buffers` if that is less.
const BURST_STEP_BYTES: usize = 64 << 10;
/// A message of at least this size is encoded once and shared by all subscribers, instead of being copied for each.
const MIN_SHARED_BYTES: usize = 16 << 10;

/// Whether this is `SUBSCRIBE`, `PSUBSCRIBE` or `SSUBSCRIBE`.
pub(super) fn subscribes(op: Op) -> bool {
    matches!(op, Op::Subscribe | Op::Psubscribe | Op::Ssubscribe)
}

/// Whether this command begins or ends subscriptions.
pub(crate) fn changes_subscriptions(op: Op) -> bool {
    subscribes(op) || matches!(op, Op::Unsubscribe | Op::Punsubscribe | Op::Sunsubscribe)
}

/// Returns an error if the client may not run this command while it is subscribed. Only RESP2 clients are restricted,
/// because they cannot tell replies from published messages.
pub(crate) fn refusal(client: &Client, spec: &Spec) -> Option<Error> {
    if client.subscriptions.count() == 0 || client.protocol == Protocol::Resp3 {
        return None;
    }
    let is_allowed = changes_subscriptions(spec.op) || matches!(spec.op, Op::Ping | Op::Quit | Op::Reset);
    (!is_allowed).then(|| {
        Error::new(format!(
            "ERR Can't execute '{}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this \
             context",
            spec.name
        ))
    })
}

/// Runs a command that begins or ends subscriptions. Each channel or pattern gets its own reply.
pub(super) fn run(caller: &mut Caller<'_>, spec: &Spec, names: &[&[u8]], shared: &Shared) -> Result<(), Error> {
    let Subscriptions { channels, patterns, shard_channels, bytes, counted_bytes } = &mut caller.client.subscriptions;
    let mut registry = shared.keyspace().channels();
    // Each reply has the number of the client's subscriptions. As in Redis, channels and patterns are counted together,
    // and shard channels separately. `others` is the part of that number which this command cannot change.
    let (others, subscribed, topic): (_, _, fn(_) -> _) = match spec.op {
        Op::Subscribe | Op::Unsubscribe => (patterns.len(), channels, Topic::Channel),
        Op::Psubscribe | Op::Punsubscribe => (channels.len(), patterns, Topic::Pattern),
        _ => (0, shard_channels, Topic::Shard),
    };
    let mut replies = Vec::new();
    if subscribes(spec.op) {
        let new = names.iter().filter(|name| !subscribed.contains(**name));
        let added: usize = new.map(|name| name.len() + OVERHEAD_BYTES).sum();
        let limit = shared.settings.max_buffer_bytes;
        if names.iter().any(|name| name.len() > MAX_NAME_BYTES) || *bytes + added > limit {
            return Err(Error::new(format!(
                "ERR a client can subscribe to names of up to {MAX_NAME_BYTES} bytes, which take up to {limit} bytes of \
                 memory together (--max-buffers)"
            )));
        }
        // The total is from before this client's present pipeline, and includes this request, which is about to be freed.
        let usage = shared.connections.buffer_usage;
        let total = usage.requests.saturating_sub(*counted_bytes) + *bytes + added;
        // Subscriptions never drain, so they leave a quarter to incomplete requests.
        let room = limit.min(shared.budget.for_requests(usage) / 4 * 3);
        if added > 0 && *bytes + added > SHORT_BYTES && total > room {
            return Err(Error::constant("OOM the server has no memory left for more subscriptions"));
        }
        for name in names {
            let name = registry.subscribe(topic(name.to_vec()), caller.connection_id);
            if subscribed.insert(name.clone()) {
                *bytes += name.len() + OVERHEAD_BYTES;
            }
            replies.push((Some(name), subscribed.len() + others));
        }
    } else {
        let removed: Vec<Arc<[u8]>> = match names {
            [] => subscribed.iter().cloned().collect(),
            _ => names.iter().map(|name| Arc::from(*name)).collect(),
        };
        for name in removed {
            if subscribed.remove(&name) {
                *bytes -= name.len() + OVERHEAD_BYTES;
            }
            registry.unsubscribe(topic(name.to_vec()), caller.connection_id);
            replies.push((Some(name), subscribed.len() + others));
        }
        if replies.is_empty() {
            replies.push((None, others));
        }
    }
    caller.client.reply_in_any_mode(caller.output, |reply| {
        for (name, count) in replies {
            reply.push(3);
            reply.bulk(spec.name.as_bytes());
            reply.bulk_or_null(name.as_deref());
            reply.count(count);
        }
    });
    Ok(())
}

/// Publishes Sentinel's failover messages, which inform the subscribed clients that a new leader has replaced the
/// member `before`.
pub(crate) fn announce(before: Id, shared: &Shared) {
    for (channel, text) in sentinel::messages(before, shared) {
        let mut registry = shared.keyspace().channels();
        registry.announcements += usize::from(registry.publish(channel.as_bytes(), text.as_bytes()) > 0);
    }
}

/// Limits the memory for pushed messages: Pub/Sub messages, invalidations and `MONITOR` lines.
///
/// Replies can be limited by pausing the client's requests, but pushed messages are caused by other clients. So a
/// receiver that reads too slowly is disconnected. That happens if its unread messages exceed [`MAX_UNREAD_BYTES`], or
/// if all clients together exceed [the budget for replies](Shared::reply_budget), and this client uses more than its
/// fair share.
#[derive(Debug)]
pub(crate) struct PushBudget {
    /// The budget for replies.
    max_bytes: usize,
    /// The memory that the output of all clients currently uses.
    used: usize,
    /// Each client's fair share of `max_bytes`. It applies only once `used` exceeds `max_bytes`.
    fair_share: usize,
    /// The indices of the connections that must be closed, because they have missed a message.
    pub(crate) slow: BTreeSet<usize>,
}

impl PushBudget {
    pub(crate) fn new(shared: &Shared) -> PushBudget {
        let (max_bytes, used) = (shared.reply_budget(), shared.connections.buffer_usage.replies);
        PushBudget { max_bytes, used, fair_share: shared.push_share(), slow: BTreeSet::new() }
    }

    /// Calls `write` to add a message to a client's output. If the client's unread messages then exceed a limit, its
    /// output is discarded, it is added to `slow`, and it gets no further messages.
    ///
    /// The output is flushed to the socket at regular steps, and before a client is judged to be slow. So only the
    /// bytes that the socket does not accept count as unread, and a large burst alone does not disconnect a fast
    /// reader.
    pub(super) fn deliver(&mut self, connection: &mut Connection, write: impl FnOnce(&mut Client, &mut Output)) {
        let index = Connections::index_of(connection.id);
        let Connection { remote: Remote::Client(client), output, stream, .. } = connection else { return };
        if self.slow.contains(&index) {
            return;
        }
        let (before, own, held) = (output.len(), output.own_len(), client.held_bytes());
        write(client, output);
        let (after, step) = (output.len(), (self.fair_share / 2).clamp(1, BURST_STEP_BYTES));
        let added = output.own_len() + client.held_bytes() - own - held;
        self.used += added;
        // Flush only if the output has grown past a multiple of `step`, or exceeds a limit.
        if before / step == after / step && self.excess(client, output, added).is_none() {
            return;
        }
        self.used = self.used.saturating_sub(output.own_len());
        // One message can fill the buffers of all receivers before any of them is measured.
        stream.limit_tls_buffer(self.fair_share / 4);
        // A socket error can be ignored here. It occurs again when the event loop flushes the connection.
        let _ = output.send(stream);
        client.sent_early += after - output.len();
        self.used += output.own_len();
        if let Some(reason) = self.excess(client, output, added) {
            self.used -= output.own_len();
            (client.closing_reason, *output) = (Some(reason), Output::with_idle_capacity(0));
            self.slow.insert(index);
        }
    }

    /// If the client's unread messages exceed a limit, returns the reason for the log. `last_bytes` is the size of the
    /// newest message.
    fn excess(&self, client: &Client, output: &Output, last_bytes: usize) -> Option<String> {
        let unread = match client.subscriptions.count() {
            // Do not count a monitor's newest line, because escaping can make a single line longer than the limit.
            _ if client.is_monitor => (output.len() + client.finished_bytes()).saturating_sub(last_bytes),
            // For a client that uses only tracking, count just the invalidations. Its replies have their own limits.
            0 => client.invalidation_bytes.min(output.len()),
            _ => output.len() + client.finished_bytes(),
        };
        // A long payload is stored once for all its subscribers. `len` counts the whole payload, and `own_len` only
        // this client's fraction of it. Only the fraction counts towards the fair share, so subtract the rest.
        let own = unread.saturating_sub(output.len() - output.own_len());
        let limit = match unread > MAX_UNREAD_BYTES {
            true => format!("the limit is {MAX_UNREAD_BYTES}"),
            false if self.used > self.max_bytes && own > self.fair_share => {
                format!(
                    "all clients together exceed their limit of {} (--max-buffers, or the memory left)",
                    self.max_bytes
                )
            }
            false => return None,
        };
        Some(format!("it has {unread} bytes of unread messages, and {limit}"))
    }
}

/// Writes newly published messages to the subscribers' connections, and adds the connections' indices to `dirty`.
/// Returns the indices of the connections that must be closed, because their unread messages take too much memory, or
/// because the keyspace has dropped a notification for them. The keyspace drops notifications if there are too many at
/// once, or while this member catches up.
pub(crate) fn deliver(shared: &mut Shared, dirty: &mut Vec<usize>) -> BTreeSet<usize> {
    let mut budget = PushBudget::new(shared);
    let (mut registry, connections) = (shared.node.member.keyspace().channels(), &mut shared.connections);
    for (connection_id, reason) in std::mem::take(&mut registry.missed) {
        if let Some(client) = connections.by_id(connection_id).and_then(Connection::client_mut) {
            client.closing_reason = Some(reason.to_string());
            budget.slow.insert(Connections::index_of(connection_id));
        }
    }
    // Announcements are at the end of the queue, after all published messages.
    let messages = registry.take_messages();
    let published = messages.count().saturating_sub(std::mem::take(&mut registry.announcements));
    for (position, (kind, channel, text)) in messages.iter().enumerate() {
        let (is_announcement, is_event) =
            (position >= published, kind == ChannelKind::Ordinary && sentinel::is_event(channel));
        // A long payload is encoded once, and each receiver's output holds a reference to it. For the memory limits, a
        // receiver is charged the payload's size divided by the `Arc`'s reference count at the moment of delivery. So
        // create all references first. Otherwise the first receiver would be charged for the whole payload.
        let mut references = Vec::new();
        if text.len() >= MIN_SHARED_BYTES {
            let mut encoded = Vec::new();
            Reply::new(Protocol::Resp2, &mut encoded).bulk(text);
            references.resize(registry.receivers_of(kind, channel).count(), Arc::new(encoded));
        }
        // The whole payload is in memory already, so count it now, before the first receiver is checked against the
        // limit. `PushBudget::deliver` will add each receiver's part once more. To avoid counting it twice, the loop
        // subtracts that part before each delivery.
        let bytes_per_receiver = text.len().checked_div(references.len()).unwrap_or(0);
        budget.used += bytes_per_receiver * references.len();
        for (connection_id, pattern) in registry.receivers_of(kind, channel) {
            let payload = references.pop();
            budget.used = budget.used.saturating_sub(bytes_per_receiver);
            let Some(connection) = connections.by_id(connection_id) else {
                continue;
            };
            // On Sentinel's event channels, clients of `--listen` get only this server's own announcements, so that a
            // `PUBLISH` cannot fake a failover. Clients of the standalone port get only the published messages.
            let is_hidden = is_event && connection.is_standalone == is_announcement;
            if is_hidden {
                continue;
            }
            let write_start = |reply: &mut Reply<'_>| {
                reply.push(3 + usize::from(pattern.is_some()));
                reply.bulk(match (kind, pattern) {
                    (ChannelKind::Shard, _) => b"smessage",
                    (_, Some(_)) => b"pmessage",
                    (_, None) => b"message",
                });
                pattern.into_iter().chain([channel]).for_each(|word| reply.bulk(word));
            };
            budget.deliver(connection, |client, output| match payload {
                Some(text) => client.push_long_message(output, write_start, text),
                None => client.push_message(output, |reply| {
                    write_start(reply);
                    reply.bulk(text);
                }),
            });
            mark_dirty(connection, dirty);
        }
    }
    budget.slow
}
