//! Answers the clients that wait in `WAIT` or `WAITAOF`.

use std::collections::BTreeSet;
use std::time::Duration;

use super::output::Output;
use crate::server::process::node::Node;
use crate::server::session::Shared;
use crate::server::session::commands::wait;
use crate::server::session::connections::Remote;
use leasekv::consensus::Time;

/// A follower asks the leader again after a quarter of the time for which a client has waited, within these bounds.
const MIN_SURVEY_INTERVAL: Duration = Duration::from_millis(1);
const MAX_SURVEY_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Debug, Default)]
pub(super) struct Waiters {
    /// The IDs of their connections.
    ids: BTreeSet<u64>,
    /// When one of them times out, or the leader must be asked.
    pub(super) deadline: Option<Time>,
    surveyed_at: Option<Time>,
    /// The time at which to ask the leader next.
    survey_at: Option<Time>,
}

impl Waiters {
    pub(super) fn add(&mut self, id: u64) {
        self.ids.insert(id);
    }

    /// Asks the leader for news if a client needs them. Call this before messages are sent.
    pub(super) fn survey(&mut self, node: &mut Node) {
        if self.survey_at.take_if(|at| *at <= node.now()).is_some() {
            self.surveyed_at = Some(node.now());
            node.member.ask_for_copies();
        }
    }

    /// Ends the waits that can end. Call this after the replies to other requests are passed on.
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
            if client.waiting() == 0 {
                *deadline = earliest(*deadline, wait.deadline);
                if !node.member.is_leader() {
                    let interval = (now.since(wait.since) / 4).clamp(MIN_SURVEY_INTERVAL, MAX_SURVEY_INTERVAL);
                    *survey_at = earliest(*survey_at, Some(surveyed_at.map_or(now, |at| at + interval)));
                }
            }
            true
        });
        *deadline = earliest(*deadline, *survey_at);
    }

    /// Ends the sessions of the clients that have gone while they are blocked in `WAIT`. Nothing behind it runs.
    fn drop_abandoned(&self, shared: &mut Shared, output: &mut Output) {
        for id in &self.ids {
            if let Some(connection) = shared.connections.by_id(*id).filter(|it| it.is_half_closed)
                && let Remote::Client(client) = &mut connection.remote
                && wait::is_blocked(client, &shared.node)
            {
                client.drop_pending();
                output.end_session(connection);
            }
        }
    }
}
