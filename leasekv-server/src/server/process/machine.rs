//! Helpers that call the operating system to enable TCP keepalive, lower a thread's priority, raise the open-file
//! limit, and stop the server when its parent process exits.

use std::path::Path;
use std::time::Duration;

use log::warn;
use rustix::process::{Resource, getrlimit, setrlimit};

use super::kernel::read_status;

pub(crate) use super::kernel::total_bytes;
pub use super::kernel::{keep_alive, limit_retransmission, resident_bytes};

/// The number of file descriptors that are reserved for everything but clients: files, links to other members,
/// listeners and the like.
const RESERVED_FILES: u64 = 128;

/// Lowers the calling thread's priority. Works only on Linux, which has per-thread priorities.
pub fn lower_thread_priority() {
    #[cfg(target_os = "linux")]
    if let Err(error) = rustix::process::nice(10) {
        warn!("cannot lower a thread's priority: {error}");
    }
}

/// The processor time of the process or the calling thread, in user mode and in the kernel. `None` if the system does not
/// tell, as only Linux does.
pub fn processor_times(of_thread: bool) -> Option<[Duration; 2]> {
    const TICK: Duration = Duration::from_millis(10);
    let status = read_status(if of_thread { "/proc/thread-self/stat" } else { "/proc/self/stat" })?;
    // The fields follow the program's name, which may have spaces.
    let mut fields = status.rsplit_once(") ")?.1.split(' ').skip(11);
    let mut next = || Some(TICK.mul_f64(fields.next()?.parse::<u64>().ok()? as f64));
    Some([next()?, next()?])
}

/// This machine's time of day, since 1970.
pub fn unix_time() -> Duration {
    super::system::unix_time()
}

/// The memory that this process may use, in bytes: the least of its resource limits and of those of its control groups.
pub fn memory_limit() -> Option<usize> {
    let own = [Resource::Data, Resource::As].map(|resource| getrlimit(resource).current);
    let groups = std::fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    let group = groups.lines().find_map(|line| line.strip_prefix("0::")).unwrap_or("/");
    let files = Path::new(group).ancestors().map(|group| format!("/sys/fs/cgroup{}/memory.max", group.display()));
    let files = files.chain(["/sys/fs/cgroup/memory/memory.limit_in_bytes".to_owned()]);
    let of_groups = files.map(|file| std::fs::read_to_string(file).ok()?.trim().parse::<u64>().ok());
    // Version 1 of control groups shows a huge number if there is no limit.
    usize::try_from(of_groups.chain(own).flatten().min().filter(|bytes| *bytes < 1 << 60)?).ok()
}

/// Tries to raise the open-file limit enough for `clients` connections. Returns the number of clients that the server
/// can accept: `clients`, or fewer if the system does not allow that many files.
pub fn raise_file_limit(clients: usize) -> usize {
    let needed = clients as u64 + RESERVED_FILES;
    // The largest cluster needs more while all places for operators are taken.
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
        "--max-clients {clients}: the system allows {open} open files, so {fewer} clients; raise it with ulimit -n or LimitNOFILE="
    );
    fewer
}

/// Arranges for this process to receive SIGTERM when its parent process exits.
///
/// # Errors
///
/// If the system does not support this.
pub fn end_with_parent() -> Result<(), String> {
    #[cfg(target_os = "linux")]
    {
        let signal = Some(rustix::process::Signal::TERM);
        let asked = rustix::process::set_parent_process_death_signal(signal);
        asked.map_err(|error| format!("--end-with-parent: {error}"))
    }
    #[cfg(not(target_os = "linux"))]
    Err("--end-with-parent: only supported on Linux".to_owned())
}
