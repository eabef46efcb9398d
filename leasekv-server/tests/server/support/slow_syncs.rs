//! Servers whose disks are slow.

use std::path::Path;

use crate::child;
use crate::cluster::Cluster;

/// The source of a C library that delays `fsync` and `fdatasync` by `SYNC_MS`.
const SLOW_SYNCS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/server/support/slow_syncs.c");

/// Compiles [`SLOW_SYNCS`] into `directory`, and returns the shell commands that make a server use it. The server's
/// build needs `cc`, too.
pub(crate) fn slow_syncs_prelude(directory: &Path, sync_ms: u32) -> String {
    let library = directory.join("slow.so");
    if !library.exists() {
        let status = child::command("cc").args(["-shared", "-fPIC", SLOW_SYNCS, "-ldl", "-o"]).arg(&library).status();
        assert!(status.expect("a C compiler").success());
    }
    format!("export LD_PRELOAD='{}' SYNC_MS={sync_ms}; ", library.display())
}

impl Cluster {
    /// Delays each sync of the servers that are started from now on.
    pub(crate) fn delay_syncs(&mut self, sync_ms: u32) {
        let prelude = slow_syncs_prelude(self.data_dir(0).parent().expect("the cluster's directory"), sync_ms);
        self.set_shell_prelude(&prelude);
    }

    /// Starts a cluster in today's format, each of whose syncs takes at least `sync_ms`.
    pub(crate) fn with_slow_syncs(count: usize, options: &[&str], sync_ms: u32) -> Cluster {
        let mut cluster = Cluster::with_data(count, options);
        if sync_ms > 0 {
            (0..count).for_each(|position| cluster.kill(position));
            cluster.delay_syncs(sync_ms);
            (0..count).for_each(|position| cluster.restart(position));
            cluster.submit_with_retries(&["SET", "slow", "1"]);
            (0..count).for_each(|position| cluster.await_value(position, "slow", "1"));
        }
        cluster
    }
}
