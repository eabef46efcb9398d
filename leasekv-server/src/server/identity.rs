//! The identity of a member: its ID, its cluster's ID, and the seed of its keyspace.
//!
//! Founding members derive their identity from the options. A member that joins later receives its identity from the
//! leader. After the first start, the identity is read from the header of the data directory.

use std::collections::BTreeMap;

use super::dump::files::ReadOnly;
use super::settings::Settings;
use crate::member;
use crate::redis::Keyspace;
use leasekv::disk::{DirectoryOwner, header};
use leasekv::id::Id;
use leasekv::stored::opening::{self, LOG_BYTES, Starting};

/// The identity of a member.
#[derive(Clone, Debug)]
pub struct Identity {
    /// The member's ID.
    pub id: Id,
    /// The cluster's ID.
    pub cluster: u128,
    /// The seed for hashing keys, derived from the founding members' IDs.
    pub seed: u64,
    /// The cluster's initial members and their addresses, taken from the server's options. They are used until the log
    /// has a configuration entry. Empty if the options do not list the members that founded the cluster.
    pub founders: BTreeMap<Id, String>,
}

/// Whether the data directory belongs to a member already.
pub fn exists(settings: &Settings) -> bool {
    settings.data.join("header").exists()
}

impl Identity {
    /// Reads the identity from the data directory, and derives missing parts from the options. If `--id` or `--cluster`
    /// contradicts the stored identity, the error is reported later, when the directory is opened.
    ///
    /// # Errors
    ///
    /// An error message: the directory's header cannot be read.
    pub fn read(settings: &Settings) -> Result<Identity, String> {
        let stored = exists(settings).then(|| header::owner(ReadOnly(&settings.data)));
        let stored = stored.transpose().map_err(|error| error.to_string())?;
        let id = settings.id.or(stored.map(|it| it.replica)).unwrap_or(Id(1));
        let mut founders = settings.peers.clone();
        founders.insert(id, settings.own_address(id, None));
        let derived = opening::whose(id, member::founders(id, &founders).peers()).cluster;
        // A directory has no stored seed if it is new or was written by an older release. In that case, derive the
        // cluster ID and the seed from the member list in the options.
        let stored = stored.and_then(|it| Some((it.cluster, it.seed?)));
        let (cluster, seed) = stored.unwrap_or((derived, derived as u64));
        if seed != derived as u64 {
            founders.clear();
        }
        Ok(Identity {
            id,
            cluster: settings.cluster.unwrap_or(cluster),
            seed,
            founders,
        })
    }

    /// Whether the cluster was created with `id` as its only member.
    pub fn is_only_founder(&self, id: Id) -> bool {
        opening::whose(id, &[]).cluster as u64 == self.seed
    }

    /// Returns the parameters for opening the data directory.
    pub fn starting(&self) -> Starting<Keyspace> {
        Starting {
            whose: DirectoryOwner {
                cluster: self.cluster,
                replica: self.id,
                seed: Some(self.seed),
            },
            members: member::founders(self.id, &self.founders),
            store: Keyspace::new(self.seed),
            log_bytes: LOG_BYTES,
        }
    }
}
