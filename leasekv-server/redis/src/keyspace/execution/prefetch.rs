//! Loads the keys of requests into the processor's cache before the requests run.
//!
//! A lookup in a large database mostly waits for memory. The waits of several lookups can overlap only if these are made
//! side by side, which a pipeline or a log entry allows.

use smallvec::SmallVec;

use crate::database::split_prefix;
use crate::keyspace::Keyspace;
use crate::keyspace::storage::items::Items;
use crate::table::Spec;
use crate::transaction::Reader;

/// The number of requests whose keys are worth prefetching together.
pub const PREFETCHED_REQUESTS: usize = 32;
/// Only so many keys of each request are prefetched. Commands for many keys, such as MGET, prefetch these themselves.
const KEYS_OF_REQUEST: usize = 4;

impl Keyspace {
    /// Whether a database is too large to stay in the processor's cache.
    pub fn gains_from_prefetching(&self, database: usize) -> bool {
        self.replicated.databases.get(database).gains_from_prefetching()
    }

    /// Prefetches the keys of some requests. Their words may have the prefix of a database, and need not be valid.
    pub fn prefetch_requests<'s, 'w>(&self, requests: impl Iterator<Item = (&'s Spec, impl AsRef<[&'w [u8]]>)>) {
        self.prefetch_requests_in(None, requests);
    }

    /// Like [`prefetch_requests`](Self::prefetch_requests). Without a `database`, all requests are assumed to use that
    /// of the first one. A wrong guess only wastes the prefetch.
    pub fn prefetch_requests_in<'s, 'w>(
        &self,
        database: Option<usize>,
        requests: impl Iterator<Item = (&'s Spec, impl AsRef<[&'w [u8]]>)>,
    ) {
        let mut items: Option<&Items> = None;
        let mut hashes = SmallVec::<u64, { 2 * PREFETCHED_REQUESTS }>::new();
        // Returns whether the database is too small.
        let mut add = |spec: &Spec, args: &[&[u8]]| {
            let (named, args) = split_prefix(args);
            if spec.is_internal() || spec.check_arity(args).is_err() {
                return false;
            }
            let items = *items.get_or_insert_with(|| self.replicated.databases.get(database.unwrap_or(named)));
            if !items.gains_from_prefetching() {
                return true;
            }
            spec.keys(args).take(KEYS_OF_REQUEST).for_each(|key| hashes.push(items.hash(key)));
            false
        };
        for (spec, args) in requests {
            let is_too_small = match spec.is_short_transaction() {
                true => Reader::new(args.as_ref().last()).any_write(&mut add),
                false => add(spec, args.as_ref()),
            };
            if is_too_small {
                return;
            }
        }
        items.inspect(|items| items.prefetch_hashes(hashes.into_iter()));
    }
}
