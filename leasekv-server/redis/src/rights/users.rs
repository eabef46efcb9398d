//! Named users and their passwords.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use ring::digest::{SHA256, digest};
use subtle::ConstantTimeEq;

use super::{Rights, TOKEN_PREFIX};
use crate::keyspace::MAX_TOKEN_BYTES;

/// The user of a login without a name.
pub const DEFAULT_USER: &str = "default";

#[derive(Default)]
pub struct User {
    pub rights: Arc<Rights>,
    pub is_enabled: bool,
    /// The [`hash`] of each password.
    pub(super) passwords: Vec<String>,
}

impl fmt::Debug for User {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.rights.fmt(f)
    }
}

impl User {
    pub fn name(&self) -> &str {
        &self.rights.user
    }

    /// The token that replaces the user's own in `ONCE`, so that nobody gets another user's reply. `None` keeps it: `default`
    /// has had its tokens before there were users, and one that is too long must still be refused.
    pub fn own_token(&self, token: &[u8]) -> Option<Vec<u8>> {
        (self.name() != DEFAULT_USER && token.len() <= MAX_TOKEN_BYTES).then(|| {
            // No name has a space.
            [TOKEN_PREFIX, hash(&[self.name().as_bytes(), b" ", token].concat()).as_bytes()].concat()
        })
    }
}

/// All users by name. [`DEFAULT_USER`] is among them.
#[derive(Debug)]
pub struct Users(pub(super) BTreeMap<String, Arc<User>>);

impl Users {
    pub fn get(&self, name: &[u8]) -> Option<&Arc<User>> {
        self.0.get(str::from_utf8(name).ok()?)
    }

    pub fn names(&self) -> impl ExactSizeIterator<Item = &str> {
        self.0.keys().map(String::as_str)
    }

    /// The user who has this name and this password.
    pub fn with_password(&self, name: &[u8], password: &[u8]) -> Option<&Arc<User>> {
        let guess = hash(password);
        self.get(name).filter(|user| user.passwords.iter().any(|it| it.as_bytes().ct_eq(guess.as_bytes()).into()))
    }

    /// Says what differs from an `earlier` file, for the log.
    pub fn changes_since(&self, earlier: &Users) -> Vec<String> {
        let removed = earlier.names().filter(|name| !self.0.contains_key(*name));
        let mut changes: Vec<String> = removed.map(|name| format!("{name} is removed")).collect();
        let has_more = |user: &User, other: &User| user.passwords.iter().any(|hash| !other.passwords.contains(hash));
        for (name, new) in &self.0 {
            let Some(old) = earlier.0.get(name) else {
                changes.push(format!("{name} is new"));
                continue;
            };
            let possible = [
                (new.is_enabled != old.is_enabled, if new.is_enabled { "is enabled" } else { "is disabled" }),
                (new.rights != old.rights, "has other rights"),
                (has_more(new, old), "has a new password"),
                (has_more(old, new), "has lost a password"),
            ];
            changes.extend(possible.iter().filter(|(applies, _)| *applies).map(|(_, what)| format!("{name} {what}")));
        }
        changes
    }

    /// A digest of all but the passwords.
    pub fn digest(&self) -> u32 {
        let all: Vec<(bool, &Rights)> = self.0.values().map(|user| (user.is_enabled, &*user.rights)).collect();
        let encoded = postcard::to_vec(&all).expect("writing to memory cannot fail");
        u32::from_be_bytes(*digest(&SHA256, &encoded).as_ref().first_chunk().expect("it has 32 bytes"))
    }
}

/// SHA-256 in lower-case hex, as in the file.
pub(super) fn hash(text: &[u8]) -> String {
    crate::number::hex(digest(&SHA256, text).as_ref())
}
