//! Prints a line to stderr whenever the replica's state changes, so that other programs can visualise a run. Set the
//! environment variable `LEASEKV_STATE=1` to enable the output.

use std::io::Write;

use super::state::{LINE_START, StateReport, StateWatch, VARIABLE};
use crate::replica::View;

/// Reports changes of the replica's state on stderr.
pub(super) struct StateReporter {
    watch: StateWatch,
}

impl StateReporter {
    /// Creates a reporter if the environment variable `LEASEKV_STATE` is `1`.
    pub(super) fn if_enabled() -> Option<StateReporter> {
        std::env::var_os(VARIABLE).filter(|value| value == "1")?;
        let watch = StateWatch::default();
        Some(StateReporter { watch })
    }

    /// Reports all changes since the last call. Errors in writing to stderr are ignored.
    pub(super) fn report(&mut self, view: &View<'_>) {
        let at_ns = u64::try_from(view.now().since_epoch().as_nanos()).unwrap_or(u64::MAX);
        while let Some(change) = self.watch.next_change(view) {
            if let Ok(text) = serde_json::to_string(&StateReport { at_ns, change }) {
                let _ = writeln!(std::io::stderr(), "{LINE_START}{text}");
            }
        }
    }
}
