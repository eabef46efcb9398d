//! Scenes: the model checker's initial states. The search depth is limited, so many scenes start in the middle of a
//! run, close to the events of interest. Each scene is built from ordinary steps of the model.

pub(crate) mod five;
pub(crate) mod three;

use leasekv::consensus::Body;
use leasekv::id::Id;

use super::action::{Action, Kind};
use super::state::State;

/// Helpers that build the initial states of model checks, step by step. They panic if a step is not possible.
impl State {
    pub(crate) fn step(self, action: &Action) -> State {
        let next = self.after(action);
        let next = next.unwrap_or_else(|| panic!("{action} leads nowhere: {self:?}"));
        assert_eq!(next.broken, None, "{next:?}");
        next
    }

    pub(crate) fn elect(self, id: u16, voters: &[u16]) -> State {
        let voters = voters.iter().copied().map(Id).collect();
        self.step(&Action::Elect(Id(id), voters))
    }

    pub(crate) fn put(self, to: u16) -> State {
        self.step(&Action::Submit(Kind::Put, Id(to)))
    }

    pub(crate) fn disconnect(self, id: u16) -> State {
        self.step(&Action::Disconnect(Id(id)))
    }

    pub(crate) fn reconnect(self, id: u16) -> State {
        self.step(&Action::Reconnect(Id(id)))
    }

    /// Advances the time to a replica's next deadline, and fires its timers.
    pub(crate) fn wake_at_deadline(mut self, id: u16) -> State {
        while !self.is_due(Id(id)) {
            self = self.step(&Action::Elapse);
        }
        self.step(&Action::Wake(Id(id)))
    }

    pub(crate) fn lose_all(self) -> State {
        let in_flight = self.in_flight().cloned().collect();
        self.step(&Action::Lose(in_flight))
    }

    /// Delivers the message in flight to replica `id`. Panics unless there is exactly one.
    pub(crate) fn deliver_to(self, id: u16) -> State {
        let envelopes = self.in_flight().filter(|envelope| envelope.to == Id(id));
        let envelopes: Vec<_> = envelopes.cloned().collect();
        assert_eq!(envelopes.len(), 1, "{self:?}");
        self.step(&Action::Deliver(envelopes[0].clone()))
    }

    /// Makes every replica hear from every other, so that each can detect if a peer later loses its data. To do so,
    /// each follower broadcasts a pre-vote request. The responses are dropped, so no election starts.
    pub(crate) fn introduce_all(mut self) -> State {
        for id in self.ids().skip(1) {
            self = self.wake_at_deadline(id.0);
            let questions: Vec<_> = self.in_flight().cloned().collect();
            for question in questions {
                self = self.step(&Action::Deliver(question));
            }
            let is_answer = |body: &Body<_>| matches!(body, Body::PreVoteResponse(_));
            let answers = self.in_flight().filter(|it| is_answer(&it.peer_message.message.body));
            let answers = answers.cloned().collect();
            self = self.step(&Action::Lose(answers)).deliver_all();
        }
        self
    }

    /// Keeps delivering messages until none is in flight.
    pub(crate) fn deliver_all(mut self) -> State {
        loop {
            let next = self.in_flight().next().cloned();
            let Some(envelope) = next else {
                return self;
            };
            self = self.step(&Action::Deliver(envelope));
        }
    }
}
