//! Client-side caching: `CLIENT TRACKING`, `CLIENT CACHING` and related commands, and the delivery of invalidation
//! messages. The member decides which keys to invalidate.
//!
//! Terms, besides those in the glossary of `docs/code/server.md`:
//!
//! - A *tracker* is a client that has tracking on.
//! - `dirty` is the event loop's list of connections to flush or close, by their index in the connection table.

use super::caller::Caller;
use super::channels::PushBudget;
use super::standalone;
use crate::member::ConnectionId;
use crate::member::tracking::{Interest, Invalidation, Key};
use crate::redis::number::integer;
use crate::redis::{Error, Protocol, Reply};
use crate::server::session::client::Client;
use crate::server::session::client::tracking::Tracking;
use crate::server::session::connections::{Connections, Remote, mark_dirty};
use crate::server::session::shared::Shared;

/// The channel on which a RESP2 client gets the invalidations that are redirected to it.
pub(crate) const CHANNEL: &[u8] = b"__redis__:invalidate";
/// The maximum number of `BCAST` prefixes per client.
const MAX_PREFIXES: usize = 1_024;
/// The maximum length of a prefix, in bytes.
const MAX_PREFIX_BYTES: usize = 1_024;
/// The approximate memory that a prefix uses in addition to its own bytes.
const PREFIX_OVERHEAD_BYTES: usize = 200;

/// Returns what the member must record while it runs the client's next request: the keys that it reads, for tracking,
/// and the commands that its scripts call, for `MONITOR`.
#[inline]
pub(crate) fn interest(client: &Client, shared: &Shared) -> Interest {
    // `BCAST` mode tracks prefixes instead of reads. Otherwise reads are tracked by default, except with `OPTIN`.
    // `CLIENT CACHING` reverses the default of `OPTIN` or `OPTOUT`.
    let tracks_reads = |options: &Tracking| {
        !options.is_broadcast() && if options.has_caching_override { !options.is_opt_out } else { !options.is_opt_in }
    };
    Interest {
        has_tracking_on: client.tracking.is_some(),
        tracks_reads: client.tracking.as_deref().is_some_and(tracks_reads),
        shows_calls: shared.connections.monitors.are_present().then(|| client.viewers()),
    }
}

/// Passes a change of the client's tracking options to the member. The command handlers cannot do this themselves,
/// because they have no `&mut` access to `shared`.
pub(crate) fn update_member(caller: &mut Caller<'_>, shared: &mut Shared) {
    if std::mem::take(&mut caller.client.has_changed_tracking) {
        let mode = caller.client.tracking.as_ref().map(|tracking| tracking.mode.clone());
        shared.node.member.track(ConnectionId(caller.connection_id), mode, shared.settings.max_buffer_bytes);
    }
}

pub(super) fn switch_off(client: &mut Client) {
    client.has_changed_tracking |= client.tracking.take().is_some();
}

/// Replies to `CLIENT TRACKINGINFO`.
pub(super) fn info(caller: &mut Caller<'_>) {
    let redirect = redirect_id(caller.client);
    let tracking = caller.client.tracking.take();
    caller.reply(|reply| describe(tracking.as_deref(), redirect, reply));
    caller.client.tracking = tracking;
}

/// The ID of the connection to which the client redirects its invalidations; 0 without a redirect, and -1 if tracking
/// is off.
pub(super) fn redirect_id(client: &Client) -> i64 {
    client.tracking.as_ref().map_or(-1, |tracking| tracking.redirect.unwrap_or(0).cast_signed())
}

/// Runs `CLIENT TRACKING ON` or `OFF`.
pub(super) fn switch(caller: &mut Caller<'_>, args: &[&[u8]], shared: &Shared) -> Result<(), Error> {
    let (mut new, mut is_broadcast, mut prefixes) = (Tracking::default(), false, Vec::new());
    let mut words = args[3..].iter().copied();
    while let Some(word) = words.next() {
        match word.to_ascii_lowercase().as_slice() {
            b"bcast" => is_broadcast = true,
            b"optin" => new.is_opt_in = true,
            b"optout" => new.is_opt_out = true,
            b"noloop" => new.mode.skips_own_writes = true,
            b"prefix" => prefixes.push(words.next().ok_or(Error::SYNTAX)?),
            b"redirect" => {
                let id = words.next().ok_or(Error::SYNTAX)?;
                if new.redirect.is_some() {
                    return Err(Error::constant("ERR A client can only redirect to a single other client"));
                }
                new.redirect = Some(redirect_target(id, caller, shared)?);
            }
            _ => return Err(Error::SYNTAX),
        }
    }
    if args[2].eq_ignore_ascii_case(b"off") {
        switch_off(caller.client);
        return Ok(());
    }
    if !args[2].eq_ignore_ascii_case(b"on") {
        return Err(Error::SYNTAX);
    }
    let old = caller.client.tracking.as_deref();
    let conflicts = [
        (!is_broadcast && !prefixes.is_empty(), "ERR PREFIX option requires BCAST mode to be enabled"),
        (
            old.is_some_and(|old| old.is_broadcast() != is_broadcast),
            "ERR You can't switch BCAST mode on/off before disabling tracking for this client, and then re-enabling it \
             with a different mode.",
        ),
        (is_broadcast && (new.is_opt_in || new.is_opt_out), "ERR OPTIN and OPTOUT are not compatible with BCAST"),
        (new.is_opt_in && new.is_opt_out, "ERR You can't specify both OPTIN mode and OPTOUT mode"),
        (
            old.is_some_and(|old| old.is_opt_in && new.is_opt_out || old.is_opt_out && new.is_opt_in),
            "ERR You can't switch OPTIN/OPTOUT mode before disabling tracking for this client, and then re-enabling it \
             with a different mode.",
        ),
    ];
    if let Some((_, text)) = conflicts.into_iter().find(|(applies, _)| *applies) {
        return Err(Error::constant(text));
    }
    if is_broadcast {
        new.mode.prefixes = merge_prefixes(old.map_or(&[], |old| &old.mode.prefixes), &prefixes)?;
        new.bytes = new.mode.prefixes.iter().map(|prefix| prefix.len() + PREFIX_OVERHEAD_BYTES).sum();
    }
    new.has_caching_override = old.is_some_and(|old| old.has_caching_override);
    (caller.client.tracking, caller.client.has_changed_tracking) = (Some(Box::new(new)), true);
    Ok(())
}

/// Parses the argument of `REDIRECT`, and returns that connection ID. The connection must exist, and be visible to the
/// caller in `CLIENT LIST`.
fn redirect_target(word: &[u8], caller: &Caller<'_>, shared: &Shared) -> Result<u64, Error> {
    let id = integer(word).ok_or(Error::NOT_INTEGER)?.cast_unsigned();
    let other = shared
        .connections
        .get(Connections::index_of(id))
        .filter(|target| target.id == id)
        .and_then(|target| target.client());
    match id == caller.connection_id || other.is_some_and(|other| standalone::may_see(caller.client, other, shared)) {
        true => Ok(id),
        false => Err(Error::constant("ERR The client ID you want redirect to does not exist")),
    }
}

/// Returns the sorted union of the `old` and the `added` prefixes. If `added` is empty, the empty prefix is added,
/// which matches all keys.
fn merge_prefixes(old: &[Key], added: &[&[u8]]) -> Result<Vec<Key>, Error> {
    if old.len() + added.len() > MAX_PREFIXES || added.iter().any(|prefix| prefix.len() > MAX_PREFIX_BYTES) {
        return Err(Error::new(format!(
            "ERR a client can track up to {MAX_PREFIXES} prefixes of up to {MAX_PREFIX_BYTES} bytes"
        )));
    }
    for (at, prefix) in added.iter().enumerate() {
        let overlaps = |other: &&[u8]| other.starts_with(prefix) || prefix.starts_with(other);
        let existing = old.iter().map(|known| &**known).find(overlaps).map(|other| (other, "an existing"));
        let provided = || added[at + 1..].iter().copied().find(overlaps).map(|other| (other, "another provided"));
        if let Some((other, which)) = existing.or_else(provided) {
            let text = "ERR Prefix '%' overlaps with % prefix '%'. Prefixes for a single client must not overlap.";
            return Err(Error::from_template(text, &[prefix, which.as_bytes(), other]));
        }
    }
    let added = if added.is_empty() { &[&b""[..]] } else { added };
    let mut all: Vec<Key> = old.iter().cloned().chain(added.iter().map(|prefix| Key::from(*prefix))).collect();
    all.sort_unstable();
    all.dedup();
    Ok(all)
}

/// Runs `CLIENT CACHING YES` or `NO`.
pub(super) fn set_caching_override(client: &mut Client, word: &[u8]) -> Result<(), Error> {
    let tracking = client.tracking.as_mut().ok_or(Error::constant(
        "ERR CLIENT CACHING can be called only when the client is in tracking mode with OPTIN or OPTOUT mode enabled",
    ))?;
    let (fits, problem) = match word.to_ascii_lowercase().as_slice() {
        b"yes" => (tracking.is_opt_in, "ERR CLIENT CACHING YES is only valid when tracking is enabled in OPTIN mode."),
        b"no" => (tracking.is_opt_out, "ERR CLIENT CACHING NO is only valid when tracking is enabled in OPTOUT mode."),
        _ => return Err(Error::SYNTAX),
    };
    tracking.has_caching_override |= fits;
    fits.then_some(()).ok_or(Error::constant(problem))
}

fn describe(tracking: Option<&Tracking>, redirect: i64, reply: &mut Reply<'_>) {
    let off = Tracking::default();
    let options = tracking.unwrap_or(&off);
    let flags = [
        (tracking.is_none(), "off"),
        (tracking.is_some(), "on"),
        (options.is_broadcast(), "bcast"),
        (options.is_opt_in, "optin"),
        (options.is_opt_in && options.has_caching_override, "caching-yes"),
        (options.is_opt_out, "optout"),
        (options.is_opt_out && options.has_caching_override, "caching-no"),
        (options.mode.skips_own_writes, "noloop"),
        (options.is_redirect_broken, "broken_redirect"),
    ];
    let flags = flags.iter().filter(|(is_set, _)| *is_set);
    reply.map(3);
    reply.bulk(b"flags");
    reply.set(flags.clone().count());
    flags.for_each(|(_, name)| reply.bulk(name.as_bytes()));
    reply.bulk(b"redirect");
    reply.integer(redirect);
    reply.bulk(b"prefixes");
    reply.array(options.mode.prefixes.len());
    options.mode.prefixes.iter().for_each(|prefix| reply.bulk(prefix));
}

/// Writes an invalidation for the client `tracker` to the connection that gets its invalidations.
///
/// The message is written at once, and is not queued behind unanswered requests, which may block for a long time. The
/// message cannot overtake the replies that it invalidates, because they are already in the output.
pub(crate) fn deliver(
    tracker: u64,
    invalidation: &Invalidation,
    connections: &mut Connections,
    budget: &mut PushBudget,
    dirty: &mut Vec<usize>,
) {
    let tracking = connections.by_id(tracker).and_then(|connection| connection.client()?.tracking.as_deref());
    let Some(redirect) = tracking.map(|options| options.redirect) else {
        return;
    };
    // If the target of the redirect has disconnected, notify the tracking client itself with `tracking-redir-broken`.
    let closed_target = redirect.filter(|id| connections.by_id(*id).is_none());
    let Some(connection) = connections.by_id(redirect.filter(|_| closed_target.is_none()).unwrap_or(tracker)) else {
        return;
    };
    let Remote::Client(client) = &mut connection.remote else {
        return;
    };
    if let Some(tracking) = &mut client.tracking {
        tracking.is_redirect_broken |= closed_target.is_some();
    }
    let protocol = client.protocol;
    let is_subscriber = redirect.is_some() && closed_target.is_none() && client.subscriptions.count() > 0;
    let keys = match invalidation {
        Invalidation::Keys(keys) => Some(keys),
        Invalidation::All => None,
    };
    // RESP2 has no push messages, so an invalidation can only be sent as a Pub/Sub message to a subscribed connection.
    if protocol == Protocol::Resp2 && !is_subscriber {
        return;
    }
    let head: &[&[u8]] = match protocol {
        _ if closed_target.is_some() => &[b"tracking-redir-broken"],
        Protocol::Resp2 => &[b"message", CHANNEL],
        Protocol::Resp3 => &[b"invalidate"],
    };
    budget.deliver(connection, |client, output| {
        let before = output.len();
        let mut reply = Reply::new(protocol, output.buffer_mut());
        reply.push(head.len() + 1);
        head.iter().for_each(|word| reply.bulk(word));
        match (closed_target, keys) {
            (Some(id), _) => reply.integer(id.cast_signed()),
            (None, None) => reply.null(),
            (None, Some(keys)) => {
                reply.array(keys.len());
                keys.iter().for_each(|key| reply.bulk(key));
            }
        }
        // Update the upper bound on the unsent invalidations. The earlier ones take at most `before` bytes, which was
        // the length of the whole output.
        client.invalidation_bytes = client.invalidation_bytes.min(before) + output.len() - before;
    });
    mark_dirty(connection, dirty);
}

/// Returns a pair of connection IDs for each client with tracking on: its own, and that of the connection that receives
/// its invalidations.
pub(crate) fn trackers(shared: &Shared) -> Vec<(u64, u64)> {
    let all = shared.connections.iter().take_while(|_| shared.member().tracking_stats().clients > 0);
    all.filter_map(|connection| {
        Some((connection.id, connection.client()?.tracking.as_ref()?.redirect.unwrap_or(connection.id)))
    })
    .collect()
}
