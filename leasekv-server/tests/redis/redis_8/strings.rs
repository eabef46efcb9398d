//! The commands for locks, counters and sessions.

use super::Family;
use crate::redis::types;

pub(super) const FAMILY: Family = Family {
    name: "strings",
    command: |rng| types::command(TEMPLATES, rng),
    reads: &["mget a b c", "pexpiretime a", "pexpiretime b", "pexpiretime c"],
    blank: |_, _| {},
    described: "getdel",
};

const TEMPLATES: &str = "set K V, set K V ifeq V ? get";
