//! A bounded model for the `stateright` model checker. The search starts from given initial states (*scenes*), and
//! explores every state that the limits allow.

use std::sync::Arc;
use std::time::Duration;

use leasekv::consensus::{RoleName, Term};
use leasekv::id::Id;
use stateright::{Model, Property};

use super::action::{Action, Envelope, Kind};
use super::event::{Event, EventCounts};
use super::state::State;

/// The initial states (*scenes*) of a model check, and the limits on what can happen from there.
#[derive(Clone)]
pub(crate) struct BoundedModel {
    pub(crate) scenes: Vec<State>,
    /// The events that the search must reach at least once, such as an election. They keep a check from passing
    /// vacuously.
    pub(crate) must_happen: Vec<Event>,
    pub(crate) event_counts: Arc<EventCounts>,
    pub(crate) max_term: u64,
    /// The maximum number of entries in a log.
    pub(crate) max_entries: usize,
    /// The maximum number of messages in flight. Excess messages are dropped, and the search tries every choice of
    /// which ones to drop.
    pub(crate) max_in_flight: usize,
    pub(crate) max_duplicates: usize,
    /// The maximum number of timer events: timeouts, retries and heartbeats.
    pub(crate) max_timeouts: usize,
    /// The replicas whose timers can fire and that can receive client requests.
    pub(crate) active: Vec<Id>,
    /// Whether a replica must be a leader, as well as listed in `active`, to get timer events and client requests.
    pub(crate) only_leaders_act: bool,
    /// Whether only leaders receive requests. Otherwise followers receive them as well, and redirect the clients.
    pub(crate) only_leaders_get_requests: bool,
    pub(crate) max_puts: usize,
    pub(crate) max_gets: usize,
    /// The limit on simulated time. It applies only if the model gives all replicas one shared clock.
    pub(crate) max_time: Duration,
    /// How many times the model checker may take a shortcut, and run a whole election as a single step.
    pub(crate) max_elections: usize,
    /// The possible winners of a shortcut election, which the model checker runs as one step instead of message by
    /// message.
    pub(crate) candidates: Vec<Id>,
    /// The possible sets of voters in a shortcut election, which the model checker runs as one step.
    pub(crate) electorates: Vec<Vec<Id>>,
    /// The replicas that can be cut off, once each.
    pub(crate) may_disconnect: Vec<Id>,
    /// The replicas that may reconnect after being cut off.
    pub(crate) may_reconnect: Vec<Id>,
    /// The replicas that can restart with all their state lost.
    pub(crate) may_wipe: Vec<Id>,
    /// The maximum number of restarts that lose all state.
    pub(crate) max_wipes: usize,
    /// The replicas that can crash and restart from their disks.
    pub(crate) may_crash: Vec<Id>,
    /// The maximum number of crashes in total.
    pub(crate) max_crashes: usize,
}

impl BoundedModel {
    /// Creates a model with the initial states `scenes`. By default, the only possible actions are delivering and
    /// losing messages.
    pub(crate) fn from(scenes: Vec<State>) -> BoundedModel {
        BoundedModel {
            scenes,
            must_happen: Vec::new(),
            event_counts: Arc::default(),
            max_term: u64::MAX,
            max_entries: usize::MAX,
            max_in_flight: 1,
            max_duplicates: 0,
            max_timeouts: 0,
            active: Vec::new(),
            only_leaders_act: false,
            only_leaders_get_requests: false,
            max_puts: 0,
            max_gets: 0,
            max_time: Duration::ZERO,
            max_elections: 0,
            candidates: Vec::new(),
            electorates: Vec::new(),
            may_disconnect: Vec::new(),
            may_reconnect: Vec::new(),
            may_wipe: Vec::new(),
            max_wipes: 0,
            may_crash: Vec::new(),
            max_crashes: 0,
        }
    }

    /// The main limits as text.
    pub(crate) fn bounds(&self) -> String {
        let counts = [
            (self.max_in_flight, "in flight"),
            (self.max_timeouts, "timeouts"),
            (self.max_elections, "elections"),
            (self.max_duplicates, "duplicates"),
            (self.max_puts, "puts"),
            (self.max_gets, "gets"),
            (self.max_crashes, "crashes"),
        ];
        let counts = counts.iter().filter(|(count, _)| *count > 0);
        let counts: Vec<String> = counts.map(|(count, of)| format!("{count} {of}")).collect();
        counts.join(", ")
    }

    fn may_act(&self, state: &State, id: Id) -> bool {
        let leads = state.view(id).role() == RoleName::Leader;
        self.active.contains(&id) && !state.is_disconnected(id) && (leads || !self.only_leaders_act)
    }

    fn timeouts(&self, state: &State, actions: &mut Vec<Action>) {
        if state.counts.timeouts >= self.max_timeouts {
            return;
        }
        for id in state.ids().filter(|&id| self.may_act(state, id)) {
            if state.is_due(id) {
                actions.push(Action::Wake(id));
            }
            // For a leader, also try a long pause, after which all its timers are due at once. For other roles, that
            // would be no different from firing the next timer.
            let leads = state.view(id).role() == RoleName::Leader;
            if leads && !state.has_common_clock() && !self.only_leaders_act {
                actions.push(Action::WakeLate(id));
            }
        }
    }

    fn requests(&self, state: &State, actions: &mut Vec<Action>) {
        for id in state.ids().filter(|&id| self.may_act(state, id)) {
            if self.only_leaders_get_requests && state.view(id).role() != RoleName::Leader {
                continue;
            }
            if state.counts.puts < self.max_puts {
                actions.push(Action::Submit(Kind::Put, id));
            }
            if state.counts.gets < self.max_gets {
                actions.push(Action::Submit(Kind::Get, id));
            }
        }
    }

    fn elections(&self, state: &State, actions: &mut Vec<Action>) {
        if state.counts.elections >= self.max_elections {
            return;
        }
        for &id in self.candidates.iter().filter(|id| !state.is_disconnected(**id)) {
            let possible = self.electorates.iter();
            let possible = possible.filter(|voters| state.may_be_elected(id, voters));
            actions.extend(possible.map(|voters| Action::Elect(id, voters.clone())));
        }
    }

    fn faults(&self, state: &State, actions: &mut Vec<Action>) {
        let leave = self.may_disconnect.iter();
        let leave = leave.filter(|id| !state.counts.ever_disconnected.contains(id));
        actions.extend(leave.copied().map(Action::Disconnect));
        let come_back = self.may_reconnect.iter().filter(|id| state.is_disconnected(**id));
        actions.extend(come_back.copied().map(Action::Reconnect));
        if state.counts.wipes < self.max_wipes {
            actions.extend(self.may_wipe.iter().copied().map(Action::Wipe));
        }
    }

    /// Adds the possible disk actions: a replica syncs its pending writes, or it crashes. Any prefix of the pending
    /// writes may survive a crash.
    fn disks(&self, state: &State, actions: &mut Vec<Action>) {
        let behind = state.ids().filter(|&id| state.unsynced_parts(id) > 0);
        actions.extend(behind.map(Action::Sync));
        if state.counts.crashes < self.max_crashes {
            for &id in &self.may_crash {
                let parts = 0..=state.unsynced_parts(id);
                actions.extend(parts.map(|parts| Action::Crash(id, parts)));
            }
        }
    }
}

impl Model for BoundedModel {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        self.scenes.clone()
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        if state.broken.is_some() {
            return;
        }
        let in_flight: Vec<&Arc<Envelope>> = state.in_flight().collect();
        if in_flight.len() > self.max_in_flight {
            actions.extend(losses(&in_flight, self.max_in_flight).into_iter().map(Action::Lose));
            return;
        }
        actions.extend(state.in_flight().cloned().map(Action::Deliver));
        if state.counts.duplicates < self.max_duplicates {
            actions.extend(state.in_flight().cloned().map(Action::Duplicate));
        }
        self.timeouts(state, actions);
        self.requests(state, actions);
        self.elections(state, actions);
        self.faults(state, actions);
        self.disks(state, actions);
        if state.has_common_clock() && state.elapsed() < self.max_time {
            actions.push(Action::Elapse);
        }
    }

    fn next_state(&self, state: &State, action: Action) -> Option<State> {
        let next = state.after(&action)?;
        self.event_counts.note(&next.events);
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let kept = |_: &BoundedModel, state: &State| state.broken.is_none();
        vec![Property::always("every promise is kept", kept)]
    }

    fn within_boundary(&self, state: &State) -> bool {
        let mut views = state.views();
        views.all(|view| view.term() <= Term(self.max_term) && view.last().index.0 <= self.max_entries as u64)
    }
}

/// Lists every way to drop messages from `in_flight` so that `kept` of them remain. Each result holds the dropped
/// messages.
fn losses(in_flight: &[&Arc<Envelope>], kept: usize) -> Vec<Vec<Arc<Envelope>>> {
    let Some((&first, rest)) = in_flight.split_first() else {
        return vec![Vec::new()];
    };
    let mut all = Vec::new();
    if kept > 0 {
        all.extend(losses(rest, kept - 1));
    }
    if in_flight.len() > kept {
        let mut without = losses(rest, kept);
        without.iter_mut().for_each(|lost| lost.push(Arc::clone(first)));
        all.extend(without);
    }
    all
}
