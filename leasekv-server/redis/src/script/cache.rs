//! The script cache. It maps each SHA-1 to a script's text, so that clients need to send the text only once.
//!
//! The cache is not part of the keyspace: each member caches the scripts that it has seen. A client that gets the error
//! `NOSCRIPT` sends the text again.

use std::mem::take;
use std::sync::Arc;

use rustc_hash::FxHashMap;

use super::sha1;

const MAX_SCRIPTS: usize = 2_000;
/// The maximum total size of the cached scripts.
const MAX_BYTES: usize = 32 << 20;
/// The number of [hints](ScriptCache::hints).
const HINTS: usize = 31;

/// A script cache that approximates LRU with two generations. When the newer generation fills half the cache, the older
/// one is evicted and an empty one is started.
#[derive(Debug, Default)]
pub(crate) struct ScriptCache {
    /// The recently used scripts, by SHA-1.
    new: FxHashMap<String, Arc<[u8]>>,
    /// The total size of the recently used scripts (`new`).
    new_bytes: usize,
    old: FxHashMap<String, Arc<[u8]>>,
    /// The SHA-1 of the last text that was added, by the remainder of its length. Comparing two texts is far quicker than
    /// hashing one.
    hints: [String; HINTS],
}

impl ScriptCache {
    /// Caches a script's source, and returns its SHA-1.
    pub(crate) fn add(&mut self, text: &[u8]) -> String {
        let hint = &mut self.hints[text.len() % HINTS];
        if self.new.get(hint).is_some_and(|known| **known == *text) {
            return hint.clone();
        }
        let sha1 = sha1(text);
        hint.clone_from(&sha1);
        if self.get(&sha1).is_none() {
            self.put(sha1.clone(), text.into());
        }
        sha1
    }

    /// Looks up a script by its SHA-1, given in lower-case hex.
    pub(crate) fn get(&mut self, sha1: &str) -> Option<Arc<[u8]>> {
        if let Some(text) = self.new.get(sha1) {
            return Some(Arc::clone(text));
        }
        let text = self.old.remove(sha1)?;
        self.put(sha1.to_owned(), Arc::clone(&text));
        Some(text)
    }

    pub(crate) fn has(&self, sha1: &str) -> bool {
        self.new.contains_key(sha1) || self.old.contains_key(sha1)
    }

    pub(crate) fn remove(&mut self, sha1: &str) {
        self.new_bytes -= self.new.remove(sha1).map_or(0, |text| text.len());
        self.old.remove(sha1);
    }

    pub(crate) fn clear(&mut self) {
        *self = ScriptCache::default();
    }

    fn put(&mut self, sha1: String, text: Arc<[u8]>) {
        if self.new.len() >= MAX_SCRIPTS / 2 || self.new_bytes + text.len() > MAX_BYTES / 2 {
            self.old = take(&mut self.new);
            self.new_bytes = 0;
        }
        self.new_bytes += text.len();
        self.new.insert(sha1, text);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_that_are_used_stay() {
        let mut cache = ScriptCache::default();
        let used = cache.add(b"return 1");
        assert_eq!(used, "e0e1f9fabfc9d4800c877a703b823ac0578ff8db");
        let unused = cache.add(b"return 2");
        for text in [b"return 2", b"return 1", b"return 1"] {
            assert_eq!(cache.add(text), sha1(text), "texts of the same length are told apart");
        }
        for number in 0..MAX_SCRIPTS {
            cache.add(format!("return '{number}'").as_bytes());
            assert_eq!(cache.get(&used).as_deref(), Some(&b"return 1"[..]));
        }
        assert!(!cache.has(&unused));
        assert!(cache.new.len() + cache.old.len() <= MAX_SCRIPTS);
        cache.clear();
        assert!(!cache.has(&used));
    }
}
