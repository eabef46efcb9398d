//! Finds the requests that the cluster's log version is too old for.
//!
//! From version 5 on, a member of an earlier release must never get such a request: a follower would reject the whole
//! entry, and a leader would drop the whole parcel. So the client's member refuses it, and a trial does before it logs.
//! Commands up to version 5 need none of this: before that version, all requests go to the leader, which refuses them.

use super::database::split_prefix;
use super::errors::Error;
use super::op::Op;
use super::table::{Spec, look_up};
use super::transaction::commands;
use super::version::LogVersion;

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
            true => Ok(()),
            false => Err(spec.too_new_error()),
        }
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
