//! A bounded model for the `stateright` model checker. The search starts from given initial states (*scenes*), and
//! explores every state that the limits allow.

use std::sync::Arc;
use std::time::Duration;

use leasekv::consensus::{RoleName, Term};
use leasekv::id::Id;
use stateright::{Model, Property};

use super::action::{Action, Envelope, Kind};
use super::event::{Event, Seen};
use super::state::State;

/// The initial states (*scenes*) of a model check, and the limits on what can happen from there.
#[derive(Clone)]
pub(crate) struct Bounded {
    pub(crate) scenes: Vec<State>,
    /// The events that the search must reach at least once, such as an election. They keep a check from passing
    /// vacuously.
    pub(crate) must_happen: Vec<Event>,
    pub(crate) seen: Arc<Seen>,
    pub(crate) last_term: u64,
    /// The maximum number of entries in a log.
    pub(crate) entries: usize,
    /// The maximum number of messages in flight. Excess messages are dropped, and the search tries every choice of
    /// which ones to drop.
    pub(crate) in_flight: usize,
    pub(crate) duplicates: usize,
    /// The maximum number of timer events: timeouts, retries and heartbeats.
    pub(crate) timeouts: usize,
    /// The replicas whose timers can fire and that can receive client requests.
    pub(crate) active: Vec<Id>,
    /// Whether a replica must be a leader, as well as listed in `active`, to get timer events and client requests.
    pub(crate) only_leaders_act: bool,
    /// Whether only leaders receive requests. Otherwise followers receive them as well, and redirect the clients.
    pub(crate) ask_leaders: bool,
    pub(crate) puts: usize,
    pub(crate) gets: usize,
    /// The limit on simulated time. It applies only if the model gives all replicas one shared clock.
    pub(crate) time: Duration,
    /// How many times the model checker may take a shortcut, and run a whole election as a single step.
    pub(crate) elections: usize,
    /// The possible winners of a shortcut election, which the model checker runs as one step instead of message by
    /// message.
    pub(crate) candidates: Vec<Id>,
    /// The possible sets of voters in a shortcut election, which the model checker runs as one step.
    pub(crate) electorates: Vec<Vec<Id>>,
    /// The replicas that can be cut off, once each.
    pub(crate) leave: Vec<Id>,
    /// The replicas that may reconnect after being cut off.
    pub(crate) come_back: Vec<Id>,
    /// The replicas that can restart with all their state lost.
    pub(crate) forget: Vec<Id>,
    /// The maximum number of restarts that lose all state.
    pub(crate) most_forgotten: usize,
    /// The replicas that can crash and restart from their disks.
    pub(crate) crash: Vec<Id>,
    /// The maximum number of crashes in total.
    pub(crate) most_crashes: usize,
}

impl Bounded {
    /// Creates a model with the initial states `scenes`. By default, the only possible actions are delivering and
    /// losing messages.
    pub(crate) fn from(scenes: Vec<State>) -> Bounded {
        Bounded {
            scenes,
            must_happen: Vec::new(),
            seen: Arc::default(),
            last_term: u64::MAX,
            entries: usize::MAX,
            in_flight: 1,
            duplicates: 0,
            timeouts: 0,
            active: Vec::new(),
            only_leaders_act: false,
            ask_leaders: false,
            puts: 0,
            gets: 0,
            time: Duration::ZERO,
            elections: 0,
            candidates: Vec::new(),
            electorates: Vec::new(),
            leave: Vec::new(),
            come_back: Vec::new(),
            forget: Vec::new(),
            most_forgotten: 0,
            crash: Vec::new(),
            most_crashes: 0,
        }
    }

    /// The main limits as text.
    pub(crate) fn bounds(&self) -> String {
        let counts = [
            (self.in_flight, "in flight"),
            (self.timeouts, "timeouts"),
            (self.elections, "elections"),
            (self.duplicates, "duplicates"),
            (self.puts, "puts"),
            (self.gets, "gets"),
            (self.most_crashes, "crashes"),
        ];
        let counts = counts.iter().filter(|(count, _)| *count > 0);
        let counts: Vec<String> = counts.map(|(count, of)| format!("{count} {of}")).collect();
        counts.join(", ")
    }

    fn may_act(&self, state: &State, id: Id) -> bool {
        let leads = state.view(id).role() == RoleName::Leader;
        self.active.contains(&id) && !state.is_away(id) && (leads || !self.only_leaders_act)
    }

    fn timeouts(&self, state: &State, actions: &mut Vec<Action>) {
        if state.counts.timeouts >= self.timeouts {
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
                actions.push(Action::Oversleep(id));
            }
        }
    }

    fn requests(&self, state: &State, actions: &mut Vec<Action>) {
        for id in state.ids().filter(|&id| self.may_act(state, id)) {
            if self.ask_leaders && state.view(id).role() != RoleName::Leader {
                continue;
            }
            if state.counts.puts < self.puts {
                actions.push(Action::Ask(Kind::Put, id));
            }
            if state.counts.gets < self.gets {
                actions.push(Action::Ask(Kind::Get, id));
            }
        }
    }

    fn elections(&self, state: &State, actions: &mut Vec<Action>) {
        if state.counts.elections >= self.elections {
            return;
        }
        for &id in self.candidates.iter().filter(|id| !state.is_away(**id)) {
            let possible = self.electorates.iter();
            let possible = possible.filter(|voters| state.may_be_elected(id, voters));
            actions.extend(possible.map(|voters| Action::Elect(id, voters.clone())));
        }
    }

    fn faults(&self, state: &State, actions: &mut Vec<Action>) {
        let leave = self.leave.iter();
        let leave = leave.filter(|id| !state.counts.left.contains(id));
        actions.extend(leave.copied().map(Action::Leave));
        let come_back = self.come_back.iter().filter(|id| state.is_away(**id));
        actions.extend(come_back.copied().map(Action::Return));
        if state.counts.forgotten < self.most_forgotten {
            actions.extend(self.forget.iter().copied().map(Action::Forget));
        }
    }

    /// Adds the possible disk actions: a replica syncs its pending writes, or it crashes. Any prefix of the pending
    /// writes may survive a crash.
    fn disks(&self, state: &State, actions: &mut Vec<Action>) {
        let behind = state.ids().filter(|&id| state.parts_under_way(id) > 0);
        actions.extend(behind.map(Action::Sync));
        if state.counts.crashes < self.most_crashes {
            for &id in &self.crash {
                let parts = 0..=state.parts_under_way(id);
                actions.extend(parts.map(|parts| Action::Crash(id, parts)));
            }
        }
    }
}

impl Model for Bounded {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        self.scenes.clone()
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        if state.broken.is_some() {
            return;
        }
        let post: Vec<&Arc<Envelope>> = state.post().collect();
        if post.len() > self.in_flight {
            actions.extend(losses(&post, self.in_flight).into_iter().map(Action::Lose));
            return;
        }
        actions.extend(state.post().cloned().map(Action::Deliver));
        if state.counts.duplicates < self.duplicates {
            actions.extend(state.post().cloned().map(Action::Duplicate));
        }
        self.timeouts(state, actions);
        self.requests(state, actions);
        self.elections(state, actions);
        self.faults(state, actions);
        self.disks(state, actions);
        if state.has_common_clock() && state.elapsed() < self.time {
            actions.push(Action::Elapse);
        }
    }

    fn next_state(&self, state: &State, action: Action) -> Option<State> {
        let next = state.after(&action)?;
        self.seen.note(&next.events);
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let kept = |_: &Bounded, state: &State| state.broken.is_none();
        vec![Property::always("every promise is kept", kept)]
    }

    fn within_boundary(&self, state: &State) -> bool {
        let mut views = state.views();
        views.all(|view| {
            view.term() <= Term(self.last_term) && view.last().index.0 <= self.entries as u64
        })
    }
}

/// Lists every way to drop messages from `post` so that `kept` of them remain. Each result holds the dropped messages.
fn losses(post: &[&Arc<Envelope>], kept: usize) -> Vec<Vec<Arc<Envelope>>> {
    let Some((&first, rest)) = post.split_first() else {
        return vec![Vec::new()];
    };
    let mut all = Vec::new();
    if kept > 0 {
        all.extend(losses(rest, kept - 1));
    }
    if post.len() > kept {
        let mut without = losses(rest, kept);
        without
            .iter_mut()
            .for_each(|lost| lost.push(Arc::clone(first)));
        all.extend(without);
    }
    all
}
