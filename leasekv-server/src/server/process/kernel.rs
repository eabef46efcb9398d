//! Sets the kernel's TCP keepalive, and reads its memory statistics.

use std::io::{self, Read};
use std::os::fd::AsFd;
use std::path::Path;
use std::time::Duration;

use rustix::net::sockopt;

/// The idle time before the first TCP keepalive probe, and the time between probes. It is well below four minutes,
/// after which some load balancers drop an idle connection. The connection fails after three unanswered probes.
const KEEPALIVE: Duration = Duration::from_secs(60);

/// Turns on TCP keepalive, so that a connection fails if the other side has disappeared without closing it.
///
/// # Errors
///
/// If the system refuses.
pub(crate) fn keep_alive(socket: impl AsFd) -> io::Result<()> {
    sockopt::set_socket_keepalive(&socket, true)?;
    sockopt::set_tcp_keepidle(&socket, KEEPALIVE)?;
    sockopt::set_tcp_keepintvl(&socket, KEEPALIVE)?;
    sockopt::set_tcp_keepcnt(&socket, 3)?;
    Ok(())
}

/// Reads a short file in `/proc`. Such files report a size of zero, so `fs::read_to_string` would start with a tiny
/// buffer and need many reads.
pub(super) fn read_status(path: impl AsRef<Path>) -> Option<String> {
    let mut text = String::with_capacity(4_096);
    std::fs::File::open(path).ok()?.take(1 << 20).read_to_string(&mut text).ok()?;
    Some(text)
}

/// The resident set size of this process, in bytes. `None` on systems other than Linux.
pub(crate) fn resident_bytes() -> Option<u64> {
    read_size("/proc/self/status", "VmRSS:")
}

/// The machine's total memory, in bytes. `None` on systems other than Linux.
pub(crate) fn total_bytes() -> Option<u64> {
    read_size("/proc/meminfo", "MemTotal:")
}

pub(super) fn read_size(path: &str, name: &str) -> Option<u64> {
    size_in(&read_status(path)?, name)
}

/// Finds a line such as `VmRSS: 1234 kB` in the text of a file in `/proc`, and returns the size in bytes.
pub(super) fn size_in(status: &str, name: &str) -> Option<u64> {
    let size = status.lines().find_map(|line| line.strip_prefix(name))?;
    let kibibytes: u64 = size.trim().strip_suffix(" kB")?.parse().ok()?;
    Some(kibibytes << 10)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[cfg(target_os = "linux")]
    fn a_connection_is_probed_each_minute_and_fails_after_three_probes() -> io::Result<()> {
        let socket = rustix::net::socket(rustix::net::AddressFamily::INET, rustix::net::SocketType::STREAM, None)?;
        keep_alive(&socket)?;
        assert!(sockopt::socket_keepalive(&socket)?);
        assert_eq!([sockopt::tcp_keepidle(&socket)?, sockopt::tcp_keepintvl(&socket)?], [Duration::from_secs(60); 2]);
        assert_eq!(sockopt::tcp_keepcnt(&socket)?, 3);
        Ok(())
    }

    #[test]
    fn sizes_are_read_as_kibibytes() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(&file, format!("{}\nVmRSS:\t      12 kB\nThreads:\t3\n", "x".repeat(5_000))).expect("a file");
        let size = |name| read_size(file.path().to_str().expect("UTF-8"), name);
        assert_eq!(["VmRSS:", "Threads:", "MemTotal:"].map(size), [Some(12_288), None, None]);
    }
}
