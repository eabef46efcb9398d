//! Functions that call the operating system to enable TCP keepalive, lower a thread's priority, read CPU times and
//! memory limits, raise the open-file limit, and stop the server when its parent process exits.

use std::path::{Path, PathBuf};
use std::time::Duration;

use log::warn;
use rustix::process::{Resource, getrlimit, setrlimit};

use super::kernel::{read_size, read_status};

pub(crate) use super::kernel::resident_bytes;
pub(crate) use super::kernel::total_bytes;

/// The number of file descriptors that are reserved for everything but clients: files, connections to other members,
/// listeners and the like.
const RESERVED_FILES: u64 = 128;

/// Lowers the calling thread's priority. Works only on Linux, which has per-thread priorities.
pub(crate) fn lower_thread_priority() {
    #[cfg(target_os = "linux")]
    if let Err(error) = rustix::process::nice(10) {
        warn!("cannot lower a thread's priority: {error}");
    }
}

/// The CPU time of the process or of the calling thread, as `[user, system]`. `None` on systems other than Linux.
pub(crate) fn processor_times(of_thread: bool) -> Option<[Duration; 2]> {
    const TICK: Duration = Duration::from_millis(10);
    let status = read_status(if of_thread { "/proc/thread-self/stat" } else { "/proc/self/stat" })?;
    // The fields follow the program's name, which is in parentheses and may contain spaces. `utime` and `stime` are the
    // 12th and 13th fields after it, in units of `TICK`.
    let mut fields = status.rsplit_once(") ")?.1.split(' ').skip(11);
    let mut next = || Some(TICK.mul_f64(fields.next()?.parse::<u64>().ok()? as f64));
    Some([next()?, next()?])
}

/// This machine's wall-clock time, as Unix time.
pub(crate) fn unix_time() -> Duration {
    super::system::unix_time()
}

/// The limits on the memory of this process, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct MemoryLimits {
    /// The least of the machine's memory and the limits of the cgroups. Child processes share it.
    pub resident: Option<usize>,
    /// `ulimit -d`, which each child process has to itself.
    pub data: Option<usize>,
    /// `ulimit -v`, likewise.
    pub address_space: Option<usize>,
}

impl MemoryLimits {
    pub(crate) fn read() -> MemoryLimits {
        // If there is no limit, cgroup v1 reports a huge number.
        let bytes = |limit: Option<u64>| usize::try_from(limit.filter(|bytes| *bytes < 1 << 60)?).ok();
        let of_groups = cgroup_limits().into_iter().map(|(_, bytes)| bytes);
        MemoryLimits {
            resident: bytes(of_groups.chain(total_bytes()).min()),
            data: bytes(getrlimit(Resource::Data).current),
            address_space: bytes(getrlimit(Resource::As).current),
        }
    }

    pub(crate) fn least(self) -> Option<usize> {
        [self.resident, self.data, self.address_space].into_iter().flatten().min()
    }

    /// The default of `--max-memory` for each of `servers` processes under these limits: half of what each may use.
    pub(crate) fn default_max_memory(self, servers: usize) -> Option<usize> {
        let share = MemoryLimits { resident: self.resident.map(|bytes| bytes / servers), ..self };
        share.least().map(|bytes| bytes / 2)
    }
}

/// The limits of this process's cgroups and their ancestors, each with its cgroup's directory. Above `memory.high`, the kernel
/// does not kill the process, but throttles it until it no longer replies.
pub(super) fn cgroup_limits() -> Vec<(PathBuf, u64)> {
    ["memory.max", "memory.high", "memory.limit_in_bytes"].into_iter().flat_map(cgroup_values).collect()
}

/// The numbers in the files of this `name` in this process's cgroups and their ancestors, the innermost first.
pub(super) fn cgroup_values(name: &str) -> Vec<(PathBuf, u64)> {
    let groups = read_status("/proc/self/cgroup").unwrap_or_default();
    let value = |directory: &Path| read_status(directory.join(name))?.trim().parse().ok();
    cgroup_directories(&groups).filter_map(|directory| value(&directory).map(|value| (directory, value))).collect()
}

/// The directories of a process's memory cgroups and their ancestors, for cgroup v2 and v1. `groups` is the content of
/// `/proc/self/cgroup`. Not all of them need to exist: a container may see only the root of the hierarchy.
fn cgroup_directories(groups: &str) -> impl Iterator<Item = PathBuf> {
    ["", "memory"].into_iter().flat_map(|controller| {
        let group = groups.lines().find_map(|line| {
            let (controllers, group) = line.split_once(':')?.1.split_once(':')?;
            controllers.split(',').any(|it| it == controller).then_some(group)
        });
        let root = Path::new("/sys/fs/cgroup").join(controller);
        Path::new(group.unwrap_or("").trim_start_matches('/')).ancestors().map(move |group| root.join(group))
    })
}

/// Whether this process alone would leave the kernel no room within `limit` if it took `wanted` more bytes.
///
/// Only anonymous memory counts, because the kernel can reclaim the pages of files. The margin is for page tables, sockets and
/// the pages of the program that are in use.
pub(super) fn is_about_to_kill(limit: u64, wanted: u64) -> bool {
    let size = |path, name| read_size(path, name).unwrap_or(0);
    let needed = size("/proc/self/status", "RssAnon:") + wanted + (6 << 20) + limit / 256;
    needed >= limit && {
        let swapped = size("/proc/self/status", "VmSwap:");
        needed + swapped >= limit + allowed_swap(limit).min(swapped + size("/proc/meminfo", "SwapFree:"))
    }
}

/// The swap space that the cgroups let this process use beyond `limit`. With a swappiness of 0, the kernel swaps only when the
/// whole machine is short of memory.
fn allowed_swap(limit: u64) -> u64 {
    let values = |name| cgroup_values(name).into_iter().map(|(_, value)| value);
    let swappiness = || read_status("/proc/sys/vm/swappiness")?.trim().parse().ok();
    if values("memory.swappiness").next().or_else(swappiness) == Some(0) && Some(limit) < total_bytes() {
        return 0;
    }
    // The limit of cgroup v1 is for the sum of memory and swap.
    let of_v1 = values("memory.memsw.limit_in_bytes").map(|bytes| bytes.saturating_sub(limit));
    values("memory.swap.max").chain(of_v1).min().unwrap_or(u64::MAX)
}

/// The limit that lets a member hold keys of `max_memory` bytes, a copy of them and their log, so that no write has to wait.
pub(crate) fn advised_limit(max_memory: usize) -> usize {
    max_memory.saturating_mul(3).saturating_add(max_memory / 2).saturating_add(100 << 20)
}

/// Returns a warning if the keys of a cluster member may be unable to reach a given `--max-memory` within its `limit`.
pub(crate) fn low_limit_warning(limit: usize, max_memory: usize) -> Option<String> {
    (max_memory > limit / 2).then(|| {
        format!(
            "--max-memory is more than half of the memory limit of {} MiB, so writes may get OOM before the keys reach it: \
             raise the limit to {} MiB, or lower --max-memory",
            limit >> 20,
            advised_limit(max_memory).div_ceil(1 << 20)
        )
    })
}

/// Tries to raise the open-file limit enough for `clients` connections. Returns the number of clients that the server
/// can accept: `clients`, or fewer if the system does not allow that many files.
pub(crate) fn raise_file_limit(clients: usize) -> usize {
    let needed = clients as u64 + RESERVED_FILES;
    // Ask for more than `needed`, because `RESERVED_FILES` is not enough in the worst case: a cluster of the maximum
    // size, in which operators also use all the extra connections that are allowed beyond `--max-clients`.
    let wanted = needed + RESERVED_FILES;
    let mut limit = getrlimit(Resource::Nofile);
    if limit.current.is_none_or(|current| current >= wanted) {
        return clients;
    }
    let before = limit.current;
    limit.current = Some(limit.maximum.map_or(wanted, |most| most.min(wanted)));
    if setrlimit(Resource::Nofile, limit).is_err() {
        limit.current = before;
    }
    let open = limit.current.unwrap_or(needed);
    if open >= needed {
        return clients;
    }
    let fewer = usize::try_from(open.saturating_sub(RESERVED_FILES)).unwrap_or(clients);
    let fewer = fewer.clamp(1, clients);
    warn!(
        "--max-clients {clients}: the system allows {open} open files, so {fewer} clients can connect; raise that \
         limit with ulimit -n or LimitNOFILE="
    );
    fewer
}

/// Arranges for this process to receive SIGTERM when its parent process exits.
///
/// # Errors
///
/// If the system does not support this.
pub(crate) fn end_with_parent() -> Result<(), String> {
    #[cfg(target_os = "linux")]
    {
        let signal = Some(rustix::process::Signal::TERM);
        let asked = rustix::process::set_parent_process_death_signal(signal);
        asked.map_err(|error| format!("--end-with-parent: {error}"))
    }
    #[cfg(not(target_os = "linux"))]
    Err("--end-with-parent: only supported on Linux".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limits_of_a_control_group_and_its_ancestors_count_in_both_versions() {
        for (groups, expected) in [
            ("", &["", "memory"][..]),
            ("0::/a/b:c\n", &["a/b:c", "a", "", "memory"]),
            ("5:cpu,cpuacct:/other\n4:memory:/a\n0::/\n", &["", "memory/a", "memory"]),
        ] {
            let expected = Vec::from_iter(expected.iter().map(|it| Path::new("/sys/fs/cgroup").join(it)));
            assert_eq!(Vec::from_iter(cgroup_directories(groups)), expected);
        }
    }

    #[test]
    fn a_max_memory_above_the_default_gets_a_warning_with_the_manuals_limit() {
        assert_eq!(low_limit_warning(512 << 20, 256 << 20), None);
        assert!(low_limit_warning((512 << 20) - 1, 256 << 20).is_some_and(|it| it.contains("to 996 MiB")));
        assert!(low_limit_warning(1 << 30, usize::MAX).is_some());
    }

    #[test]
    fn servers_share_the_machine_and_the_cgroup_but_not_a_ulimit() {
        let limits = MemoryLimits { resident: Some(6_000), data: Some(3_000), address_space: None };
        assert_eq!([1, 2, 3].map(|servers| limits.default_max_memory(servers)), [1_500, 1_500, 1_000].map(Some));
    }
}
