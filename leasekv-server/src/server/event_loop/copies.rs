//! Replies to the clients that are blocked in `WAIT` or `WAITAOF`.
//!
//! These commands wait until enough members have stored the client's writes. The leader knows how much of the log each
//! member has stored. A follower does not, so it polls the leader while a client is waiting. Such a poll is called a
//! *survey* here. For each member, the leader's response gives the last committed entry on that member's disk. The code
//! calls this list the *copies*. A `WAIT` for all followers also needs them to apply the writes, and for that the leader
//! polls the followers.

use std::collections::BTreeSet;
use std::time::Duration;

use super::output::Output;
use crate::server::process::node::Node;
use crate::server::session::Shared;
use crate::server::session::commands::wait;
use crate::server::session::connections::Remote;
use leasekv::consensus::Time;

/// The bounds for the time between two surveys. Within these bounds, the interval is a quarter of the time that the
/// client has already waited. So a short wait ends promptly, and a long one causes few messages.
const MIN_SURVEY_INTERVAL: Duration = Duration::from_millis(1);
const MAX_SURVEY_INTERVAL: Duration = Duration::from_millis(100);

/// The clients that are blocked in `WAIT` or `WAITAOF`.
#[derive(Debug, Default)]
pub(super) struct Waiters {
    /// The IDs of their connections.
    ids: BTreeSet<u64>,
    /// The time by which the event loop must run again: the earliest timeout of a client, or the next survey.
    pub(super) deadline: Option<Time>,
    /// When the last survey was sent.
    surveyed_at: Option<Time>,
    /// When to send the next survey. `None` if no client needs that.
    survey_at: Option<Time>,
}

impl Waiters {
    /// Registers the connection `id`, whose client has sent `WAIT` or `WAITAOF`.
    pub(super) fn add(&mut self, id: u64) {
        self.ids.insert(id);
    }

    /// Asks for the members' progress, if a survey is due. Call this before the turn's messages are sent.
    pub(super) fn survey(&mut self, node: &mut Node) {
        if self.survey_at.take_if(|at| *at <= node.now()).is_some() {
            self.surveyed_at = Some(node.now());
            node.member.ask_for_copies();
        }
    }

    /// Replies to each `WAIT` that is satisfied, has timed out, or must end because its connection or the server is
    /// closing. Then schedules the next deadline and survey.
    ///
    /// Call this after the turn's other replies have been delivered. The reply to a `WAIT` must come after the replies
    /// to the same client's earlier requests.
    pub(super) fn answer(&mut self, shared: &mut Shared, output: &mut Output) {
        self.drop_abandoned(shared, output);
        let Waiters { ids, deadline, surveyed_at, survey_at } = self;
        (*deadline, *survey_at) = (None, None);
        if ids.is_empty() {
            return;
        }
        let Shared { node, connections, is_shutdown_requested, .. } = shared;
        let now = node.now();
        let earliest = |a: Option<Time>, b: Option<Time>| a.into_iter().chain(b).min();
        ids.retain(|id| {
            let Some(connection) = connections.by_id(*id) else {
                return false;
            };
            let Remote::Client(client) = &mut connection.remote else {
                return false;
            };
            let Some(wait) = client.wait else {
                return false;
            };
            let is_ending =
                connection.is_closing || connection.is_half_closed || *is_shutdown_requested || node.is_stopped();
            wait::end(client, &mut connection.output, node, is_ending || wait.deadline.is_some_and(|at| at <= now));
            if client.wait.is_none() {
                output.mark_dirty(connection);
                return false;
            }
            // While earlier requests are unanswered, the `WAIT` cannot end, and so needs neither a timer nor a survey.
            if client.waiting() == 0 {
                *deadline = earliest(*deadline, wait.deadline);
                if !node.member.is_leader() || wait.awaits_apply(client.is_standalone, node) {
                    let interval = (now.since(wait.since) / 4).clamp(MIN_SURVEY_INTERVAL, MAX_SURVEY_INTERVAL);
                    *survey_at = earliest(*survey_at, Some(surveyed_at.map_or(now, |at| at + interval)));
                }
            }
            true
        });
        *deadline = earliest(*deadline, *survey_at);
    }

    /// Ends the sessions of clients that have disconnected while blocked in `WAIT`. Requests that they had pipelined
    /// after the `WAIT` are not run.
    fn drop_abandoned(&self, shared: &mut Shared, output: &mut Output) {
        for id in &self.ids {
            if let Some(connection) = shared.connections.by_id(*id).filter(|connection| connection.is_half_closed)
                && let Remote::Client(client) = &mut connection.remote
                && wait::is_blocked(client, &shared.node)
            {
                client.drop_pending();
                output.end_session(connection);
            }
        }
    }
}
