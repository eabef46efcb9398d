//! The scripts that all members know, for `EVALSHA`. They are part of the replicated state, from log version 5 on.
//!
//! Scripts from `SCRIPT LOAD` and from `EVAL` have separate limits. So an application that generates a new text for each
//! `EVAL` cannot displace the scripts that another one has loaded.

use std::sync::Arc;

use crate::rope::{Element, Rope};
use crate::script::sha1;

/// The command with which a client has sent a script.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::keyspace) enum Origin {
    Eval,
    Load,
}

impl Origin {
    /// The name in the log and in snapshots.
    pub(in crate::keyspace) fn name(self) -> &'static [u8] {
        match self {
            Origin::Eval => b"eval",
            Origin::Load => b"load",
        }
    }

    pub(in crate::keyspace) fn from_name(name: &[u8]) -> Option<Origin> {
        let all = [Origin::Eval, Origin::Load];
        all.into_iter().find(|origin| origin.name() == name)
    }

    /// The most scripts of this origin, and their most bytes. Beyond these, the oldest are forgotten.
    fn limits(self) -> (usize, usize) {
        match self {
            Origin::Eval => (2_000, 16 << 20),
            Origin::Load => (10_000, 32 << 20),
        }
    }
}

#[derive(Debug)]
pub(in crate::keyspace) struct KnownScript {
    pub(in crate::keyspace) sha1: String,
    pub(in crate::keyspace) origin: Origin,
    pub(in crate::keyspace) text: Arc<[u8]>,
}

impl Element for Arc<KnownScript> {
    fn bytes(&self) -> usize {
        self.text.len()
    }
}

/// Copying this takes constant time.
#[derive(Clone, Debug, Default)]
pub(in crate::keyspace) struct KnownScripts {
    by_sha1: Rope<Arc<KnownScript>>,
    /// The scripts of each origin, the oldest first.
    by_age: [Rope<Arc<KnownScript>>; 2],
}

impl KnownScripts {
    pub(in crate::keyspace) fn len(&self) -> usize {
        self.by_sha1.len()
    }

    pub(in crate::keyspace) fn bytes(&self) -> usize {
        self.by_sha1.bytes()
    }

    /// All scripts, in an order in which adding them gives the same state again.
    pub(in crate::keyspace) fn all(&self) -> impl Iterator<Item = &KnownScript> {
        self.by_age.iter().flat_map(Rope::iter).map(|it| &**it)
    }

    fn search(&self, sha1: &str) -> Result<(usize, &Arc<KnownScript>), usize> {
        self.by_sha1.search(|script| script.sha1.as_str().cmp(sha1))
    }

    pub(in crate::keyspace) fn get(&self, sha1: &str) -> Option<&Arc<KnownScript>> {
        self.search(sha1).ok().map(|(_, script)| script)
    }

    /// Whether adding this script would change nothing.
    pub(in crate::keyspace) fn has(&self, sha1: &str, origin: Origin) -> bool {
        self.get(sha1).is_some_and(|known| known.origin >= origin)
    }

    pub(in crate::keyspace) fn add(&mut self, text: &[u8], origin: Origin) {
        let sha1 = sha1(text);
        if self.has(&sha1, origin) {
            return;
        }
        if self.get(&sha1).is_some() {
            let mut evaluated = self.by_age[Origin::Eval as usize].iter();
            let position = evaluated.position(|script| script.sha1 == sha1);
            self.forget(Origin::Eval, position.expect("a script from EVAL is in the EVAL sequence"));
        }
        let position = self.search(&sha1).expect_err("the script is new");
        let text = text.into();
        let script = Arc::new(KnownScript { sha1, origin, text });
        self.by_sha1.insert(position, Arc::clone(&script));
        self.by_age[origin as usize].push(script);
        let (count, bytes) = origin.limits();
        let is_over = |all: &Rope<_>| all.len() > count || all.bytes() > bytes && all.len() > 1;
        while is_over(&self.by_age[origin as usize]) {
            self.forget(origin, 0);
        }
    }

    fn forget(&mut self, origin: Origin, position: usize) {
        let script = self.by_age[origin as usize].get(position);
        let found = self.search(&script.expect("the script exists").sha1);
        let (sorted_position, _) = found.expect("each script is in both sequences");
        self.by_sha1.remove(sorted_position);
        self.by_age[origin as usize].remove(position);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_script_is_forgotten_beyond_the_limit_of_its_origin() {
        assert_eq!([Origin::Eval, Origin::Load].map(Origin::limits), [(2_000, 16 << 20), (10_000, 32 << 20)]);
        let mut scripts = KnownScripts::default();
        for origin in [Origin::Eval, Origin::Load, Origin::Eval] {
            scripts.add(b"loaded", origin);
        }
        (0..=2_000).for_each(|number| scripts.add(number.to_string().as_bytes(), Origin::Eval));
        assert_eq!(["loaded", "0", "1"].map(|text| scripts.get(&sha1(text.as_bytes())).is_some()), [true, false, true]);
        assert_eq!(scripts.len(), 2_001);
    }
}
