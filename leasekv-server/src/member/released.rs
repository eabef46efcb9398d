//! Deprecated items. They are kept because earlier releases made them public.

#![allow(deprecated)]

use super::clients::{ConnectionId, Outgoing, Port};
use super::peers::{LinkState, Peers};
use super::state::Member;
use crate::redis::{Error, Spec};
use leasekv::consensus::Time;
use leasekv::id::Id;

/// An [`Outgoing`] in which a redirect is a reply like any other.
#[deprecated(note = "use `Outgoing`")]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Answer<'a> {
    Reply(&'a [u8]),
    Close,
}

impl Outgoing<'_> {
    #[deprecated(note = "match the `Outgoing` itself")]
    pub fn as_answer(&self) -> Answer<'_> {
        match self {
            Outgoing::Reply(bytes) => Answer::Reply(bytes),
            Outgoing::Redirect(bytes) => Answer::Reply(bytes),
            Outgoing::Close => Answer::Close,
        }
    }
}

impl Member {
    #[deprecated(note = "use `advance_timed`")]
    pub fn advance(&mut self, now: Time, wall_ms: u64) {
        self.advance_timed(|| now, wall_ms);
    }

    #[deprecated(note = "use `drain_outgoing`")]
    pub fn drain_replies(&mut self, mut give: impl FnMut(ConnectionId, Answer<'_>)) {
        self.drain_outgoing(|to, outgoing| give(to, outgoing.as_answer()));
    }

    /// Returns an error if it is known, without running the request, that memory or the disks have no room for it.
    #[deprecated(note = "use `submit`: from log version 5 on, its reply has the error")]
    pub fn refusal(&self, spec: &Spec, args: &[&[u8]]) -> Option<Error> {
        self.refusal_at(Port::Listen, spec, args)
    }

    /// Like [`refusal`](Self::refusal), for a [standalone](Self::open_standalone) connection at any member.
    #[deprecated(note = "use `submit`: its reply has the error")]
    pub fn standalone_refusal(&self, spec: &Spec, args: &[&[u8]]) -> Option<Error> {
        self.refusal_at(Port::Standalone, spec, args)
    }

    /// The highest format version in this member's log. The switch to it may not be committed yet.
    #[deprecated(note = "use `version` for the applied entries, or `disk_format` for what the directory needs")]
    pub fn stored_version(&self) -> u32 {
        self.stored_log_version().number()
    }
}

impl Peers {
    #[deprecated(note = "compare `link` with `LinkState::Unaccepted`")]
    pub fn is_unaccepted(&self, peer: Id) -> bool {
        self.link(peer) == LinkState::Unaccepted
    }
}
