//! What a run does not prove.

use serde::Serialize;

use super::text::defused;
use leasekv::id::Id;

/// An explanation or a piece of advice that the run does not prove.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub(crate) struct Guess {
    pub text: String,
    /// What must be true for the guess to hold, as a clause.
    pub assumes: String,
    #[serde(skip)]
    pub claims: Vec<Claim>,
    /// What is left to say beside an excerpt, if that is less than `text`.
    #[serde(skip)]
    pub gist: Option<String>,
}

/// What a guess claims, as far as another guess may repeat it, or the variables of a replica may settle it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Claim {
    Unelected,
    TwoLeadersInTerm,
    IgnoresHigherTerm,
    FollowsOldTerm,
    ImpatientCandidates,
    NeedlessElections,
    NotReplicated,
    Led(Id),
    /// The replica that answered a get lacked a put; or the messages leave that open.
    LacksPut,
    MayLackPut,
    /// A committed put got no answer.
    CommitUnanswered,
    FollowerIgnoresClients,
    FollowerAnswersGets,
}

impl Guess {
    /// Advice that holds for Raft, whatever the replica's messages mean.
    pub(super) fn for_raft(text: &str) -> Guess {
        Guess::new("the replica is meant to work like Raft", text)
    }

    pub(crate) fn new(assumes: &str, text: &str) -> Guess {
        Guess::from(text.to_owned()).assuming(assumes)
    }

    pub(super) fn assuming(self, assumes: &str) -> Guess {
        Guess { text: defused(&self.text), assumes: defused(&assumes.replace(": ", ":\u{a0}")), ..self }
    }

    pub(super) fn claiming(mut self, claim: Claim) -> Guess {
        self.claims.push(claim);
        self
    }

    /// Ends the text with advice, which can also stand alone.
    pub(super) fn advising(self, advice: &str) -> Guess {
        Guess { text: format!("{}: {advice}", self.text), gist: Some(advice.to_owned()), ..self }
    }

    /// Puts `start`, which brings its own punctuation, before the text.
    pub(super) fn after(self, start: &str) -> Guess {
        Guess { text: format!("{start}{}", self.text), ..self }
    }
}

impl From<String> for Guess {
    fn from(text: String) -> Guess {
        Guess { text, ..Guess::default() }
    }
}

impl Claim {
    pub(super) fn says(self, text: String) -> Guess {
        Guess::from(text).claiming(self)
    }
}
