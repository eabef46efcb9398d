//! The participants of a run: the IDs of replicas and clients.
//!
//! This module must not know which replicas are alive, which one is the leader, or how messages travel.

use leasekv::id::Id;

pub(crate) const DEFAULT_CLIENTS: usize = 8;

/// The gap between replica IDs and client IDs. With 5 replicas, the first client has the ID 5 + 16 = 21.
const CLIENT_ID_OFFSET: usize = 16;

/// The IDs of a run's replicas and clients. Replica IDs start at `0000`. Client IDs follow after a gap of 16.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Roster {
    replicas: usize,
    clients: usize,
}

/// The participant or group that an ID names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Party {
    /// The replica with this index.
    Replica(usize),
    /// The client with this index.
    Client(usize),
    /// The broadcast ID `FFFF`: all replicas except the sender.
    Broadcast,
    /// No participant of this run.
    Unknown,
}

impl Roster {
    /// A placeholder ID that belongs to no replica or client. IDs must be spelled exactly, so a misspelling such as
    /// `000a` for `000A` is parsed as this placeholder.
    pub(crate) const UNASSIGNED_ID: Id = Id(0xFFFE);

    /// Creates the participants of a run with this many replicas (3 to 21 in a valid config) and the default number of
    /// clients.
    pub(crate) fn new(replicas: usize) -> Self {
        Roster { replicas, clients: DEFAULT_CLIENTS }
    }

    /// Changes the number of clients (1 to 64 in a valid config).
    pub(crate) fn with_clients(self, clients: usize) -> Self {
        Roster { clients, ..self }
    }

    pub(crate) fn clients(&self) -> usize {
        self.clients
    }

    pub(crate) fn replicas(&self) -> usize {
        self.replicas
    }

    /// Returns the ID of the replica with this index.
    pub(crate) fn replica(&self, index: usize) -> Id {
        id(index)
    }

    /// Returns the ID of the client with this index.
    pub(crate) fn client(&self, index: usize) -> Id {
        id(self.replicas + CLIENT_ID_OFFSET + index)
    }

    /// Returns what `id` refers to: a replica, a client, the broadcast address, or nothing.
    pub(crate) fn party(&self, id: Id) -> Party {
        let number = usize::from(id.0);
        let first_client = self.replicas + CLIENT_ID_OFFSET;
        if id == Id::BROADCAST {
            Party::Broadcast
        } else if number < self.replicas {
            Party::Replica(number)
        } else if (first_client..first_client + self.clients).contains(&number) {
            Party::Client(number - first_client)
        } else {
            Party::Unknown
        }
    }

    /// Returns the index of the replica that `id` names, if it names one.
    pub(crate) fn replica_index(&self, id: Id) -> Option<usize> {
        match self.party(id) {
            Party::Replica(index) => Some(index),
            _ => None,
        }
    }
}

/// Converts a number to an ID. Numbers above `FFFF` do not occur in valid configs and become `FFFF`.
fn id(number: usize) -> Id {
    Id(u16::try_from(number).unwrap_or(u16::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn five_replicas_have_the_clients_0015_to_001c() {
        let roster = Roster::new(5);
        assert_eq!(roster.client(0), Id(0x15));
        assert_eq!(roster.client(DEFAULT_CLIENTS - 1), Id(0x1C));
        assert_eq!(roster.party(Id(4)), Party::Replica(4));
        assert_eq!(roster.party(Id(5)), Party::Unknown);
        assert_eq!(roster.party(Id(0x14)), Party::Unknown);
        assert_eq!(roster.party(Id(0x15)), Party::Client(0));
        assert_eq!(roster.party(Id(0x1C)), Party::Client(7));
        assert_eq!(roster.party(Id(0x1D)), Party::Unknown);
        assert_eq!(roster.party(Id(0xFFFF)), Party::Broadcast);
    }

    #[test]
    fn more_clients_follow_after_the_eighth() {
        let roster = Roster::new(5).with_clients(64);
        assert_eq!(roster.client(63), Id(0x54));
        assert_eq!(roster.party(Id(0x1D)), Party::Client(8));
        assert_eq!(roster.party(Id(0x54)), Party::Client(63));
        assert_eq!(roster.party(Id(0x55)), Party::Unknown);
        assert_eq!(roster.with_clients(1).party(Id(0x16)), Party::Unknown);
    }
}
