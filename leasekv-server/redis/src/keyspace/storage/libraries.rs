//! The libraries of functions. They are part of the replicated state, from log version 6 on.
//!
//! Unlike a script, a library is never forgotten, because its clients need not have its text.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::errors::Error;
use crate::script::Library;

/// Copying this takes constant time. The first change of a copy takes time for each function.
#[derive(Clone, Debug, Default)]
pub(in crate::keyspace) struct Libraries(Arc<Contents>);

#[derive(Clone, Debug, Default)]
struct Contents {
    by_name: BTreeMap<Arc<[u8]>, Arc<Library>>,
    /// Each function's library and its position there, by its name in lower case.
    functions: BTreeMap<Arc<[u8]>, (Arc<Library>, usize)>,
    /// It exceeds the length of `functions` if names in one library differ only in case.
    function_count: usize,
    bytes: usize,
}

impl Libraries {
    pub(in crate::keyspace) fn len(&self) -> usize {
        self.0.by_name.len()
    }

    pub(in crate::keyspace) fn function_count(&self) -> usize {
        self.0.function_count
    }

    pub(in crate::keyspace) fn bytes(&self) -> usize {
        self.0.bytes
    }

    /// All libraries, in the order of their names.
    pub(in crate::keyspace) fn all(&self) -> impl Iterator<Item = &Library> {
        self.0.by_name.values().map(|it| &**it)
    }

    pub(in crate::keyspace) fn get(&self, name: &[u8]) -> Option<&Library> {
        self.0.by_name.get(name).map(|it| &**it)
    }

    /// Finds a function by its name in any case. Returns its library, and its position there.
    pub(in crate::keyspace) fn function(&self, name: &[u8]) -> Option<&(Arc<Library>, usize)> {
        self.0.functions.get(&*name.to_ascii_lowercase())
    }

    /// Checks that `library` can be added, in place of any library of its name.
    pub(in crate::keyspace) fn check(&self, library: &Library) -> Result<(), Error> {
        let is_taken = |name: &[u8]| self.function(name).is_some_and(|(other, _)| other.name != library.name);
        if let Some(function) = library.functions.iter().find(|it| is_taken(&it.name)) {
            return Err(Error::from_template("ERR Function % already exists", &[&function.name]));
        }
        let (functions, bytes) = self.get(&library.name).map_or((0, 0), |old| (old.functions.len(), old.bytes()));
        let fits = self.function_count() - functions + library.functions.len() <= Library::MAX_FUNCTIONS
            && self.bytes() - bytes + library.bytes() <= Library::MAX_BYTES;
        if fits { Ok(()) } else { Err(Library::limit_error()) }
    }

    /// Adds a library, in place of any library of its name. It also replaces those that have one of its functions, which
    /// can only happen after `--skip-entry` has dropped their deletion.
    pub(in crate::keyspace) fn add(&mut self, library: Library) {
        self.remove(&library.name);
        for function in &library.functions {
            if let Some((other, _)) = self.function(&function.name).cloned() {
                self.remove(&other.name);
            }
        }
        let (contents, library) = (Arc::make_mut(&mut self.0), Arc::new(library));
        for (position, function) in library.functions.iter().enumerate() {
            let name = function.name.to_ascii_lowercase().into();
            contents.functions.entry(name).or_insert_with(|| (Arc::clone(&library), position));
        }
        contents.function_count += library.functions.len();
        contents.bytes += library.bytes();
        contents.by_name.insert(library.name[..].into(), library);
    }

    pub(in crate::keyspace) fn remove(&mut self, name: &[u8]) {
        let contents = Arc::make_mut(&mut self.0);
        let Some(library) = contents.by_name.remove(name) else { return };
        for function in &library.functions {
            contents.functions.remove(&*function.name.to_ascii_lowercase());
        }
        contents.function_count -= library.functions.len();
        contents.bytes -= library.bytes();
    }
}
