//! The real servers that tests start, as references for replies and as sources of imports.

use crate::child;
use crate::needs::Need;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Release {
    name: &'static str,
    pub(crate) program: &'static str,
}

macro_rules! in_target {
    ($path:literal) => {
        concat!(env!("CARGO_MANIFEST_DIR"), "/../target/", $path)
    };
}

impl Release {
    /// Debian's package.
    pub(crate) const REDIS_7_0: Release = Release { name: "redis-server", program: "redis-server" };
    /// `.ci/install` installs this one and the next two.
    pub(crate) const REDIS_7_4: Release =
        Release { name: "Redis 7.4", program: in_target!("redis-7.4/bin/redis-server") };
    pub(crate) const REDIS_8: Release = Release { name: "Redis 8", program: in_target!("redis-8/bin/redis-server") };
    pub(crate) const VALKEY_9: Release =
        Release { name: "Valkey 9", program: in_target!("valkey-9/bin/valkey-server") };

    pub(crate) fn need(self) -> Need {
        Need::probe(self.name, child::command(self.program).arg("--version"))
    }
}
