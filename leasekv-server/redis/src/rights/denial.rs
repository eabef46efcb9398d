//! Why a user may not run a command. The texts are those of Redis 7.4.

use super::Rights;
use crate::Error;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Denial<'a> {
    Command(&'static str),
    Key(&'a [u8]),
    Channel(&'a [u8]),
    /// `BY` or `GET`, whose pattern could name any key.
    SortOption(&'static str),
}

impl Denial<'_> {
    /// The reply to a request.
    pub fn error(self, rights: &Rights) -> Error {
        self.behind("NOPERM", rights)
    }

    /// The error of a script's call.
    pub(crate) fn error_in_script(self, rights: &Rights) -> Error {
        self.behind("ERR ACL failure in script:", rights)
    }

    /// The reply to a command that has lost its right since it was queued.
    pub fn error_at_exec(self, rights: &Rights) -> Error {
        let action = match self {
            Denial::Command(_) => "execute the command or subcommand",
            Denial::Key(_) => "touch the specified keys",
            Denial::Channel(_) => "access one of the channels used as arguments",
            Denial::SortOption(_) => return self.error(rights),
        };
        Error::new(format!(
            "NOPERM ACLs rules changed between the moment the transaction was accumulated and the EXEC call. This command \
             is no longer allowed for the following reason: no permission to {action}"
        ))
    }

    fn behind(self, start: &str, rights: &Rights) -> Error {
        match self {
            Denial::Command(_) => Error::new([start.as_bytes(), b" ", &self.explanation(rights)].concat()),
            Denial::Key(_) => Error::new(format!("{start} No permissions to access a key")),
            Denial::Channel(_) => Error::new(format!("{start} No permissions to access a channel")),
            Denial::SortOption(_) => Error::new([b"ERR ", &self.explanation(rights)[..]].concat()),
        }
    }

    /// The reply to `ACL DRYRUN`.
    pub fn explanation(self, rights: &Rights) -> Vec<u8> {
        let (verb, name, kind) = match self {
            Denial::Command(name) => ("run", name.as_bytes(), "command"),
            Denial::Key(name) => ("access", name, "key"),
            Denial::Channel(name) => ("access", name, "channel"),
            Denial::SortOption(option) => {
                return format!("{option} option of SORT denied due to insufficient ACL permissions.").into();
            }
        };
        [format!("User {} has no permissions to {verb} the '", rights.user).as_bytes(), name, b"' ", kind.as_bytes()]
            .concat()
    }
}
