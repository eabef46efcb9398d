//! Finds the requests that the cluster's log version is too old for.
//!
//! From version 5 on, a member of an earlier release must never get such a request: a follower would reject the whole
//! entry, and a leader would drop the whole parcel. So the client's member refuses it. If that member cannot tell, the
//! leader runs a trial, which refuses it before it logs.
//!
//! A newer option of an older command is refused here too, so that the error names the cause. Earlier releases do log such
//! requests, so the command itself must keep its old error in the entries of older versions.

use super::database::split_prefix;
use super::errors::Error;
use super::keyspace::any_write;
use super::keyspace::commands::streams::{entries, reading::XreadArgs};
use super::keyspace::commands::strings;
use super::op::Op;
use super::table::{Spec, look_up};
use super::transaction::commands;
use super::version::LogVersion;

const NEEDS_UPGRADE: &str = "needs an upgrade of all members, and none may run with --hold-version";

impl LogVersion {
    /// Whether any of an entry's `writes` needs a later version.
    pub(crate) fn lacks_any_of(self, writes: &[u8]) -> bool {
        !self.has_all_commands() && any_write(writes, |spec, args| spec.check_version(args, self).is_err())
    }
}

impl Spec {
    /// Fails if this request, or one in its `ONCE` or its transaction, needs a later version than 5 and than `version`.
    /// `args` may have the prefix of a database.
    #[inline]
    pub(crate) fn check_version(&self, args: &[&[u8]], version: LogVersion) -> Result<(), Error> {
        match version.has_all_commands() {
            true => Ok(()),
            false => self.check_old_version(split_prefix(args).1, version.max(LogVersion::OUTCOMES)),
        }
    }

    fn check_old_version(&self, args: &[&[u8]], version: LogVersion) -> Result<(), Error> {
        if self.op == Op::Exec {
            return commands(args).try_for_each(|(spec, args)| spec.check_command(split_prefix(&args).1, version));
        }
        self.check_command(args, version)
    }

    fn check_command(&self, args: &[&[u8]], version: LogVersion) -> Result<(), Error> {
        let (spec, args) = self.inner(args);
        // The log and transactions name a subcommand by its command.
        let spec = look_up(args).unwrap_or(spec);
        match spec.exists_in(version) {
            true if spec.has_too_many_words(args, version) => Err(Error::wrong_arity(spec.name)),
            // A client that tries an option, and can do without it, looks for a syntax error.
            true if !version.has_options_of_8() && spec.has_option_of_8(args) => {
                Err(Error::new(format!("ERR syntax error: an option of '{}' {NEEDS_UPGRADE}", spec.name)))
            }
            true => Ok(()),
            false => Err(spec.too_new_error()),
        }
    }

    fn has_option_of_8(&self, args: &[&[u8]]) -> bool {
        match self.name {
            "set" => strings::has_option_of_8(args),
            "xadd" | "xtrim" => entries::has_option_of_8(args),
            "xreadgroup" => XreadArgs::parse(args).is_ok_and(|it| it.min_idle_ms.is_some()),
            _ => false,
        }
    }

    /// The error reply for when this command needs a newer log format than the cluster uses.
    pub(super) fn too_new_error(&self) -> Error {
        Error::new(format!("ERR '{}' {NEEDS_UPGRADE}", self.name))
    }

    /// Whether a request fits the command's arity only in a later version than `version`.
    pub(super) fn has_too_many_words(&self, args: &[&[u8]], version: LogVersion) -> bool {
        self.op == Op::Zrank && args.len() > 3 && !version.has_options_of_7_4()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::redis::table::all;

    #[test]
    fn a_version_that_skips_the_gate_has_all_commands() {
        for version in (1..=LogVersion::LATEST.number()).map(LogVersion::new).filter(|it| it.has_all_commands()) {
            let missing = all().iter().find(|spec| !spec.exists_in(version)).map(|spec| spec.name);
            assert_eq!(missing, None, "`LogVersion::has_all_commands` must be false for version {version}");
        }
    }
}
