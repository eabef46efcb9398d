//! Re-exports items of [`server`](super) under the paths that they had in earlier releases, so that code which uses
//! those paths still compiles.

pub use super::config::{options, settings};
pub use super::process::{frames, links, machine, node, problem, signals, stream, tls};
pub use super::session::{Shared, client, commands, connections, greeting, http, metrics, serving};
pub use super::storage::{directory, disk_space, identity};
pub use super::tools::remote;

pub mod dump {
    pub use crate::server::backup::requests;
    pub use crate::server::tools::dump::*;
}

pub mod export {
    pub use crate::server::session::commands::export::*;
    use crate::server::session::{Shared, commands::Caller};

    /// Answers [`COMMAND`], and returns whether an export starts. `None` for any other command.
    #[deprecated = "use `session::commands::run`, which answers this command like any other"]
    pub fn answer(caller: &mut Caller<'_>, args: &[&[u8]], shared: &Shared) -> Option<bool> {
        args[0].eq_ignore_ascii_case(COMMAND.as_bytes()).then(|| {
            if let Err(error) = run(caller, args, shared) {
                caller.reply(|reply| reply.error(&error));
            }
            caller.client.export.is_some()
        })
    }
}

pub mod members {
    pub use crate::server::tools::members::*;

    pub mod answering {
        use crate::server::session::Shared;
        use crate::server::session::commands::{Caller, members};

        /// Answers a `LEASEKV.MEMBER` request. Returns `false` for any other command.
        #[deprecated = "use `session::commands::run`, which answers this command like any other"]
        pub fn answer(caller: &mut Caller<'_>, args: &[&[u8]], shared: &mut Shared) -> bool {
            let is_meant = args[0].eq_ignore_ascii_case(members::COMMAND.as_bytes());
            if is_meant && let Err(error) = members::run(caller, args, shared) {
                caller.reply(|reply| reply.error(&error));
            }
            is_meant
        }
    }
}
