//! Finds the latest version of the log format that all members can read. The log must not use a later one.

use super::peer::Peer;
use super::state::Peers;
use crate::redis::LogVersion;
use crate::redis::keyspace::clock::FIRST_VERSION;
use leasekv::id::Id;

impl Peers {
    /// The latest version of the log format that all members are known to support.
    pub fn version(&self) -> u32 {
        let others = self.peers.values();
        let others = others.map(|peer| peer.process.version.unwrap_or(FIRST_VERSION));
        others.fold(self.offered_version, u32::min)
    }

    /// Like [`version`](Self::version), as a [`LogVersion`].
    pub(crate) fn log_version(&self) -> LogVersion {
        LogVersion::new(self.version())
    }

    /// Returns a member that is known not to support `version` of the log format. That includes a reachable peer that
    /// has announced no version.
    pub(in crate::member) fn below_version(&self, version: LogVersion) -> Option<Id> {
        let version = version.number();
        let is_below = |peer: &Peer| peer.process.version.map_or(peer.is_reachable(), |supported| supported < version);
        let other = self.peers.iter().find_map(|(id, peer)| is_below(peer).then_some(*id));
        other.or((self.offered_version < version).then_some(self.members.own_id()))
    }
}
