//! Finds the latest version of the log format that all members can read. The log must not use a later one.

use super::state::Peers;

impl Peers {
    /// The latest version of the log format that all members are known to support; 0 while one has not connected.
    pub(crate) fn version(&self) -> u32 {
        let others = self.peers.values();
        let others = others.map(|peer| peer.process.version.unwrap_or_default());
        others.fold(self.offered_version, u32::min)
    }
}
