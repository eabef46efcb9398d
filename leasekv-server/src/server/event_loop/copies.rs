//! Answers the clients that wait in `WAIT` or `WAITAOF`.

use std::collections::BTreeSet;
use std::time::Duration;

use super::Server;
use crate::server::session::Shared;
use crate::server::session::commands::wait;
use crate::server::session::connections::{Remote, mark_dirty};
use leasekv::consensus::Time;

/// A follower asks the leader again after a quarter of the time for which a client has waited, within these bounds.
const MIN_SURVEY_INTERVAL: Duration = Duration::from_millis(1);
const MAX_SURVEY_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Debug, Default)]
pub(super) struct Waiters {
    /// The IDs of their connections.
    pub(super) ids: BTreeSet<u64>,
    /// When one of them times out, or the leader must be asked.
    pub(super) deadline: Option<Time>,
    surveyed_at: Option<Time>,
    /// The time at which to ask the leader next.
    survey_at: Option<Time>,
}

impl Server {
    /// Asks the leader for news if a client needs them. Call this before messages are sent.
    pub(super) fn survey_copies(&mut self) {
        let node = &mut self.shared.node;
        if self.waiters.survey_at.take_if(|at| *at <= node.now()).is_some() {
            self.waiters.surveyed_at = Some(node.now());
            node.member.ask_for_copies();
        }
    }

    /// Ends the waits that can end. Call this after the replies to other requests are passed on.
    pub(super) fn answer_waiters(&mut self) {
        let Waiters { ids, deadline, surveyed_at, survey_at } = &mut self.waiters;
        (*deadline, *survey_at) = (None, None);
        if ids.is_empty() {
            return;
        }
        let Shared { node, connections, is_shutdown_requested, .. } = &mut self.shared;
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
            let is_ending = connection.is_closing || connection.is_half_closed || *is_shutdown_requested;
            wait::end(client, &mut connection.output, node, is_ending || wait.deadline.is_some_and(|at| at <= now));
            if client.wait.is_none() {
                mark_dirty(connection, &mut self.dirty);
                return false;
            }
            if client.waiting() == 0 {
                *deadline = earliest(*deadline, wait.deadline);
                if !node.member.consensus().is_leader() {
                    let interval = (now.since(wait.since) / 4).clamp(MIN_SURVEY_INTERVAL, MAX_SURVEY_INTERVAL);
                    *survey_at = earliest(*survey_at, Some(surveyed_at.map_or(now, |at| at + interval)));
                }
            }
            true
        });
        *deadline = earliest(*deadline, *survey_at);
    }
}
