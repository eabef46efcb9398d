//! What a database was like before some changes, so that they can be undone.

use std::collections::HashMap;
use std::hash::BuildHasherDefault;

use rustc_hash::FxHasher;
use smallvec::SmallVec;

use super::item::Item;
use super::items::Contents;
use super::watched::Watched;
use crate::types::SavedField;

/// With this many patches, a journal keeps whole items instead. A patch is larger than the words that cause it, and no
/// other limit counts it.
pub(super) const MAX_PATCHES: usize = 1 << 14;

/// The state of a database at the beginning of a journal, as far as it has changed since. Old items share their
/// unchanged parts with the new ones.
#[derive(Debug, Default)]
pub(super) struct Journal {
    /// For each hash under which a key has changed, all items that had this hash.
    pub(super) items: HashMap<u64, SmallVec<Item, 1>, BuildHasherDefault<FxHasher>>,
    /// Small changes of large strings and of hashes, in order. They happened before any change of their hash in `items`.
    pub(super) patches: Vec<Patch>,
    /// What the first FLUSHDB or FLUSHALL has removed. Later changes need no record, because putting this back undoes
    /// them all.
    pub(super) flushed: Option<Contents>,
    pub(super) watched: Watched,
}

/// What a part of an item was like. Keeping the whole item instead would make its change copy it.
#[derive(Debug)]
pub(super) struct Patch {
    /// The hash of the key. No other key has it.
    pub(super) hash: u64,
    pub(super) old: OldPart,
}

#[derive(Debug)]
pub(super) enum OldPart {
    String {
        /// Where `bytes` belong. It is at most `len`.
        offset: usize,
        bytes: SmallVec<u8, 16>,
        /// The length of the whole string.
        len: usize,
        expiry_ms: Option<u64>,
    },
    Field(SavedField),
}

impl OldPart {
    pub(super) fn restore(self, item: &mut Item) {
        match self {
            OldPart::String { offset, bytes, len, expiry_ms } => {
                item.overwrite(offset, &bytes);
                item.truncate(len);
                item.set_expiry_ms(expiry_ms);
            }
            OldPart::Field(saved) => item.change_hash(|hash| hash.restore_field(saved)),
        }
    }
}

impl Journal {
    /// Adds the records of a journal that began after this one.
    pub(super) fn absorb(&mut self, later: Journal) {
        if self.flushed.is_none() {
            self.patches.extend(later.patches.into_iter().filter(|patch| !self.items.contains_key(&patch.hash)));
            for (hash, items) in later.items {
                self.items.entry(hash).or_insert(items);
            }
            self.flushed = later.flushed;
        }
    }
}
