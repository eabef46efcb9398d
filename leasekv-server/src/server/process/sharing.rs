//! Measures the memory that other programs take from the limits which this process shares with them: the machine's, and those
//! of its cgroups.
//!
//! Only memory that the kernel cannot reclaim counts. A cgroup's usage is mostly page cache, so its `memory.stat` is read
//! instead.
//!
//! Cgroup v2 also charges a process for its sockets and their buffers, which its resident size lacks. [`SocketMemory`] measures
//! them, so that they count as the process's own.

use std::path::PathBuf;

use super::kernel::{read_status, size_in, total_bytes};
use super::machine::{cgroup_limits, cgroup_values};

/// A limit that several programs may share.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct SharedLimit {
    pub bytes: usize,
    /// The cgroup's `memory.stat`. `None` for the machine.
    statistics: Option<PathBuf>,
}

impl SharedLimit {
    pub(super) fn all() -> Vec<SharedLimit> {
        let Some(total) = total_bytes() else { return Vec::new() };
        let groups = cgroup_limits().into_iter().filter(|(_, bytes)| *bytes < total);
        let all = groups.map(|(group, bytes)| (Some(group.join("memory.stat")), bytes)).chain([(None, total)]);
        all.filter_map(|(statistics, bytes)| Some(SharedLimit { bytes: bytes.try_into().ok()?, statistics })).collect()
    }

    /// What all programs take of this limit, in bytes. This process is one of them.
    pub(super) fn used_bytes(&self) -> Option<usize> {
        let used = match &self.statistics {
            Some(file) => used_in_cgroup(&read_status(file)?),
            None => {
                let zfs = read_status("/proc/spl/kstat/zfs/arcstats").unwrap_or_default();
                used_in_machine(&read_status("/proc/meminfo")?, &zfs)?
            }
        };
        used.try_into().ok()
    }
}

/// The `memory.stat` of the cgroup v2 that is charged for this process's sockets. It does not tell the programs in a cgroup
/// apart, so the sockets of the others count too.
#[derive(Debug)]
pub(super) struct SocketMemory(PathBuf);

impl SocketMemory {
    pub(super) fn find() -> Option<SocketMemory> {
        Some(SocketMemory(cgroup_values("memory.current").first()?.0.join("memory.stat")))
    }

    /// The bytes of the buffers, and those of the kernel's objects, of which each socket takes about 3 KiB.
    pub(super) fn bytes(&self) -> Option<[usize; 2]> {
        let statistics = read_status(&self.0)?;
        Some(["sock", "slab_unreclaimable"].map(|name| figure(&statistics, name) as usize))
    }
}

/// Finds a line of words that begins with `name` and ends with a number.
fn figure(text: &str, name: &str) -> u64 {
    let line = text.lines().find(|line| line.split(' ').next() == Some(name));
    line.and_then(|line| line.rsplit(' ').next()?.parse().ok()).unwrap_or(0)
}

fn used_in_cgroup(statistics: &str) -> u64 {
    const V1: [&str; 2] = ["total_rss", "total_shmem"];
    const V2: [&str; 6] = ["anon", "shmem", "sock", "kernel_stack", "pagetables", "slab_unreclaimable"];
    let names = if statistics.contains(V1[0]) { &V1[..] } else { &V2[..] };
    names.iter().map(|name| figure(statistics, name)).sum()
}

/// `MemAvailable` omits the cache of ZFS, which shrinks to `c_min` when programs need the memory.
fn used_in_machine(meminfo: &str, zfs: &str) -> Option<u64> {
    let available = size_in(meminfo, "MemAvailable:")? + figure(zfs, "size").saturating_sub(figure(zfs, "c_min"));
    Some(size_in(meminfo, "MemTotal:")?.saturating_sub(available))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn page_cache_is_free_in_both_versions_of_cgroups() {
        let v1 = "cache 9000\nrss 1\nshmem 2\ntotal_cache 9000\ntotal_rss 100\ntotal_rss_huge 7\ntotal_shmem 20\n";
        let v2 = "anon 100\nfile 9000\nkernel 500\nkernel_stack 1\npagetables 2\nsock 300\nshmem 20\nanon_thp 7\n\
                  slab_reclaimable 400\nslab_unreclaimable 4\n";
        assert_eq!([v1, v2, ""].map(used_in_cgroup), [120, 427, 0]);
    }

    #[test]
    fn the_cache_of_zfs_is_free_down_to_its_minimum() {
        let meminfo = "MemTotal:       100 kB\nMemFree:         5 kB\nMemAvailable:     30 kB\n";
        let zfs = "name    type data\nc       4    99999\nc_min   4    1024\nsize    4    21504\nl2_size 4    7\n";
        assert_eq!(["", zfs].map(|zfs| used_in_machine(meminfo, zfs)), [Some(70 << 10), Some(50 << 10)]);
        assert_eq!(used_in_machine("MemTotal: 100 kB\n", ""), None);
    }
}
