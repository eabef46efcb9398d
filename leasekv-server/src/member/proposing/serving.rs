//! Serves blocked clients while the leader creates an entry.
//!
//! The glossary in `docs/code/server.md` defines the terms.
//!
//! Redis serves a blocked client right after the request that makes its key ready, before any other request can take
//! the element. To match that, the leader uses a trial for each write to a key on which one of its own clients has a
//! blocked pop. The pop runs right after the write, in the same trial. Both then commit together.
//!
//! The leader never pops for a client of another member on its own initiative, because that member may have failed, and
//! the element would be lost. That member applies the write, sees that the key is ready, and then forwards its client's
//! pop as a new request, which goes into a later entry. For such clients, the leader only adds marks that show where
//! requests end. Each member can then answer its own blocked `XREAD`s between two requests.
//!
//! A trial stops serving pops once they have reached 16 MiB of replies, 1 MiB of log or 50 ms of work. The remaining
//! pops are woken once the entry is applied, and run in later entries.
//!
//! If a forwarded pop runs in a trial, its reply is stored in the log, and counts towards the entry's limit of 1 MiB.
//! Each entry needs a disk sync. So forwarded pops with long replies, as `XREADGROUP` often has, cost one sync for each
//! MiB of replies.

use std::collections::VecDeque;

use crate::member::clients::tracking::TriedRequest;
use crate::member::clients::{Blocked, Clients, Pop, Proposal, Submitted};
use crate::member::options::{Options, WORK_PER_TURN};
use crate::redis::keyspace::any_write;
use crate::redis::keyspace::trial::Trial;
use crate::redis::marks::Mark;
use crate::redis::{Keyspace, Reply, pack, unpack};
use leasekv::consensus::{Term, Time};

/// Whether any of these `writes` may make the key of a blocked pop ready. `writes` must not include an expensive
/// request, such as a script: its arguments do not show what it writes, so the result could be wrong. Such a request
/// gets a trial anyway.
pub(super) fn may_serve_pops(writes: &[u8], blocked: &Blocked, keyspace: &Keyspace) -> bool {
    any_write(writes, |spec, args| keyspace.may_fill(spec, args, |key| blocked.has_pop_at(key)))
}

/// Runs the blocked pops that the trial's last request has made ready, and then any pops that those pops make ready, as
/// `BLMOVE` can.
///
/// Stops at an entry's limits of bytes and time. The other pops stay queued, and are woken once the entry is applied.
/// The size and duration of the request that woke the pops do not count, so a large push or a slow script is still
/// followed by its pop.
///
/// `options.max_gathered_bytes` limits the replies that are held until the entry commits. A pop that client tracking or
/// `MONITOR` must see is added to `observed_requests`.
pub(super) fn serve_pops(
    trial: &mut Trial<'_>,
    clients: &mut Clients,
    observed_requests: &mut Vec<TriedRequest>,
    options: &Options,
    term: Term,
    now: Time,
) {
    let (mut keys, outcome_before, mut first_pop_at) = (VecDeque::new(), trial.outcome_bytes(), None);
    loop {
        trial.take_changed_keys(|changed| keys.extend(clients.blocked.awaited(changed)));
        let Some(key) = keys.pop_front() else { return };
        let mut queues = clients.blocked.pop_queues(key).into_iter().peekable();
        while let Some(&queue) = queues.peek() {
            let at = trial.keyspace().limits().stopwatch.read();
            if clients.served.bytes() >= options.max_gathered_bytes
                || trial.outcome_bytes() - outcome_before >= options.entry_bytes
                || first_pop_at.is_some_and(|first| at.saturating_sub(first) >= WORK_PER_TURN)
            {
                return;
            }
            let Some(((request, packed), error)) = clients.blocked.take_pop(key, queue, trial.keyspace()) else {
                queues.next();
                continue;
            };
            first_pop_at.get_or_insert(at);
            let (args, _) = unpack(&packed).expect("this process packed the request");
            let mut bytes = Vec::new();
            let (timer, reply) =
                (trial.keyspace().statistics().start(request.spec), &mut Reply::new(request.protocol, &mut bytes));
            let writes = trial.direct(|trial| match error {
                Some(error) => reply.error(&error),
                None => trial.request(request.spec, &args, reply),
            });
            clients.stop_timer(&request, timer, &args, trial.keyspace());
            if !writes.is_empty() {
                clients.returns.note_logging(&request, term, writes.start);
            }
            if request.interest.is_observed() {
                observed_requests.push(TriedRequest::new(request.clone(), &args, &bytes, None, writes));
            }
            drop(args);
            clients
                .served
                .add(Pop { request: Submitted { arrived_at: now, ..request }, args: packed, reply: bytes }, term);
        }
    }
}

/// Prepares the leader's own requests for an entry without a trial. Several writes could be taken for one transaction, so
/// they get a mark that says that each is a whole request. A blocked `XREAD` can then be answered between two of them,
/// and a dump of the history can end there. Returns the mark's length in bytes, or 0.
pub(super) fn mark_requests(proposal: &mut Proposal) -> usize {
    let mut mark = Vec::new();
    if proposal.requests.iter().filter(|request| request.is_write()).nth(1).is_some() {
        Mark::Direct { count: proposal.requests.len() as u64 }.encode(|words| pack(words, &mut mark));
        proposal.writes.splice(..0, mark.iter().copied());
    }
    mark.len()
}
