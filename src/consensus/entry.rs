//! Log entries. Consensus does not interpret the commands in them.

use std::fmt::Debug;
use std::hash::Hash;

use serde::{Deserialize, Serialize};

use super::configuration::Configuration;
use super::members::Members;
use super::types::{Index, Term};

/// A command for the replicated state machine. The Raft code stores, sends and compares commands, but never interprets
/// them.
pub trait Command: Clone + Debug + PartialEq + Eq + Hash {
    /// An upper bound for the command's encoded size in a message, in bytes. It lets the leader decide how many entries
    /// fit into an append without encoding them.
    fn size_bound(&self) -> usize;

    /// Validates a command received from another replica: could a correct leader have put it at `index`?
    ///
    /// # Errors
    ///
    /// A description of the problem.
    fn check(&self, index: Index, members: &Members) -> Result<(), String>;
}

/// One entry of the replicated log.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Entry<C> {
    /// The term of the leader that created the entry.
    pub term: Term,
    pub payload: Payload<C>,
}

/// The content of an entry.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Payload<C> {
    /// An empty entry. A leader appends one at the start of its term, to commit the entries of earlier terms (Raft
    /// §5.4.2, §8). It also appends no-ops to renew its read lease, because a lease starts with a committed entry.
    Noop,
    Command(C),
    /// A new configuration, in force from this entry on.
    Configuration(Box<Configuration>),
}

impl<C> Entry<C> {
    /// The command; `None` for other entries.
    pub fn command(&self) -> Option<&C> {
        match &self.payload {
            Payload::Noop | Payload::Configuration(_) => None,
            Payload::Command(command) => Some(command),
        }
    }
}

impl<C: Command> Entry<C> {
    /// An upper bound for the entry's encoded size in a message, in bytes.
    pub fn size_bound(&self) -> usize {
        /// An upper bound for the encoded size of the term, the field names and the separators, in bytes.
        const FRAME: usize = 50;
        match &self.payload {
            Payload::Noop => FRAME,
            Payload::Command(command) => FRAME + command.size_bound(),
            Payload::Configuration(configuration) => FRAME + configuration.size_bound(),
        }
    }

    /// Validates the entry: could a correct leader have put it at `index`?
    ///
    /// # Errors
    ///
    /// A description of the problem.
    pub fn check(&self, index: Index, members: &Members) -> Result<(), String> {
        match &self.payload {
            Payload::Noop => Ok(()),
            Payload::Command(command) => command.check(index, members),
            Payload::Configuration(configuration) => configuration.check(),
        }
    }
}
