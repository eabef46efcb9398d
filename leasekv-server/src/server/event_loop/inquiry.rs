//! A single server that starts with other addresses in `--members` asks whether they are members of a cluster already.
//! The event loop runs meanwhile, because they may be asking the same.

use std::io;
use std::sync::mpsc::{Receiver, TryRecvError};
use std::time::Duration;

use crate::server::config::settings::Settings;
use crate::server::process::node::Node;
use crate::server::tools::members::enrolling;
use crate::server::tools::remote::ask_each;

/// The time between two looks at the answers.
pub(super) const PAUSE: Duration = Duration::from_millis(5);

#[derive(Debug)]
pub(super) struct Inquiry {
    /// The addresses that have answered that they are members.
    members: Receiver<String>,
}

impl Inquiry {
    /// Call this only once the server listens. Then, of two that start together, at least one finds the other.
    pub(super) fn begin(settings: &Settings, run_id: [u8; 20]) -> io::Result<Inquiry> {
        let others = settings.members.iter().filter(|it| Some(*it) != settings.advertise.as_ref());
        let members = ask_each(others, settings, move |address, settings| {
            enrolling::is_other_member(address, settings, &run_id).then(|| address.to_owned())
        })?;
        Ok(Inquiry { members })
    }

    /// Passes an answer on, even a late one. Returns whether the inquiry is over.
    pub(super) fn advance(&self, node: &mut Node) -> bool {
        let answer = self.members.try_recv();
        let is_over = answer != Err(TryRecvError::Empty);
        node.peers.evidence.awaits_listed = !is_over;
        node.peers.evidence.listed_member = answer.ok();
        is_over
    }
}
