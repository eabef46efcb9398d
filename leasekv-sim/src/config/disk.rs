//! The config section for disk faults. It applies only to replicas that run inside the simulator, in virtual time.

use serde_json::Value;

use super::section::Section;
use leasekv::machine::disk::DiskFaults;

/// The key in the config file that this module reads.
pub(super) const KEY: &str = "disk";

/// The default fault rates of a simulated disk. A config can override them.
pub(crate) const DEFAULT_DISK_FAULTS: DiskFaults =
    DiskFaults { slow: 0.02, stuck: 0.0, fail: 0.0, full: 0.0, flip: 0.0 };

/// Reads the disk faults from the config file. Returns `None` if the file has no such section.
pub(super) fn read(top: &Section<'_>) -> Result<Option<DiskFaults>, String> {
    let allowed = "an object with any of \"slow\", \"stuck\", \"fail\", \"full\" and \"flip\"";
    let Some(map) = top.optional(KEY, allowed, Value::as_object)? else {
        return Ok(None);
    };
    let section = Section { file: top.file, path: "disk.", map };
    section.deny_unknown_keys(&["slow", "stuck", "fail", "full", "flip"])?;
    Ok(Some(DiskFaults {
        slow: section.fraction("slow", DEFAULT_DISK_FAULTS.slow)?,
        stuck: section.fraction("stuck", DEFAULT_DISK_FAULTS.stuck)?,
        fail: section.fraction("fail", DEFAULT_DISK_FAULTS.fail)?,
        full: section.fraction("full", DEFAULT_DISK_FAULTS.full)?,
        flip: section.fraction("flip", DEFAULT_DISK_FAULTS.flip)?,
    }))
}
