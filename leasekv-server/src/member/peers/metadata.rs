//! What a member stores about itself and its peers, beside the log.

use std::collections::BTreeMap;

use serde::Serialize;
use serde::de::DeserializeOwned;

/// Metadata for the member's data directory: a map from storage key to encoded value. Saving a value overwrites the old
/// value of its key.
pub(crate) type Metadata = BTreeMap<u8, Vec<u8>>;

/// The storage key for the list of this member's startups, and for whether the cluster has been bootstrapped.
pub(super) const HISTORY: u8 = 3;
/// The storage key for the counter in this member's version stamp, which grows as the member writes to its directory.
/// It is stored apart from the list of startups, because it changes often.
pub(super) const COUNT: u8 = 4;
/// The storage key for the last known version of each peer's data directory, used to detect that a peer has lost data.
pub(super) const STAMPS: u8 = 5;
/// The storage key for the cluster's committed ID and the origins of the peers' directories. It is saved with the stamps.
pub(super) const LINEAGE: u8 = 6;
/// The storage key for the IDs of the cluster's initial members, which the caller writes.
pub(crate) const INITIAL_MEMBERS: u8 = 7;
/// The storage key for the clusters that this member has left by `member recover`.
pub(super) const FORMER_CLUSTERS: u8 = 8;

pub(super) fn write(what: &impl Serialize) -> Vec<u8> {
    postcard::to_vec(what).expect("writing to memory cannot fail")
}

/// Decodes the value with the storage key `key`. Returns the default if the key is missing.
pub(super) fn read<T: DeserializeOwned + Default>(metadata: &Metadata, key: u8) -> Result<T, String> {
    let read = metadata.get(&key).map(|bytes| postcard::from_bytes(bytes));
    let read = read.transpose();
    let read = read.map_err(|error| format!("cannot decode the metadata with key {key}: {error}"))?;
    Ok(read.unwrap_or_default())
}
