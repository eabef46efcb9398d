//! The files of a replica's directory, sorted by kind.

use super::access::Access;
use super::errors::Failure;
use super::files::Files;
use super::names::{self, Kind};

/// The files of a replica's directory, sorted by kind.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Listing {
    pub(super) has_header: bool,
    /// The numbers of the log segments, in ascending order.
    pub(super) segments: Vec<u64>,
    /// The last log index that each snapshot covers, in ascending order.
    pub(super) snapshots: Vec<u64>,
    /// The names of temporary files, such as a partly written snapshot.
    pub(super) temporary: Vec<String>,
    /// The names of files that do not belong to this program. They are left alone.
    pub(super) others: Vec<String>,
}

impl Listing {
    pub(super) fn of<F: Files>(access: &Access<F>) -> Result<Listing, Failure> {
        let mut listing = Listing::default();
        for name in access.list()? {
            match names::kind(&name) {
                Kind::Lock => {}
                Kind::Header => listing.has_header = true,
                Kind::Segment(number) => listing.segments.push(number),
                Kind::Snapshot(index) => listing.snapshots.push(index),
                Kind::Temporary => listing.temporary.push(name),
                Kind::Other => listing.others.push(name),
            }
        }
        listing.segments.sort_unstable();
        listing.snapshots.sort_unstable();
        listing.temporary.sort_unstable();
        listing.others.sort_unstable();
        Ok(listing)
    }
}
