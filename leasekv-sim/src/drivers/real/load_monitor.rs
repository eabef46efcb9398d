//! Detects signs of an overloaded host during a run: scheduling delays and full socket buffers. The data comes from
//! Linux's `/proc`. On other systems, nothing is detected.
//!
//! The checks run a few times a second on a separate thread, so that they do not delay the routing of messages.

use std::collections::HashMap;
use std::fs;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, AtomicU32, Ordering};
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use crate::record::host_delays::{HostDelays, Waiter};
use leasekv::id::Id;

/// The interval between checks for scheduling delays.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);
/// Socket buffers are checked for overflows only once in this many checks for scheduling delays.
const SOCKETS_EVERY: u32 = 10;
/// The shortest wait for a CPU that is reported as a sign of an overloaded host. A process's waits are summed over each
/// sampling interval.
const LONG_WAIT: Duration = Duration::from_millis(20);

/// Monitors one run for signs of an overloaded host: scheduling delays and full socket buffers.
#[derive(Debug)]
pub(super) struct LoadMonitor {
    /// Dropping this sender stops the monitoring thread.
    stop: Option<Sender<()>>,
    thread: Option<JoinHandle<Findings>>,
    ports: Arc<[AtomicU16]>,
    processes: Arc<[AtomicU32]>,
}

/// The monitor's results: long waits for a CPU, and socket buffer overflows.
#[derive(Debug, Default)]
struct Findings {
    waits: Vec<(Waiter, Duration)>,
    /// The number of datagrams that did not fit into a socket's buffer, by the socket's port.
    overflowed: HashMap<u16, u64>,
}

/// A process whose scheduling delays are being measured.
struct Watched {
    who: Waiter,
    /// The replica's index, or `None` for the simulator.
    replica: Option<usize>,
    /// The process's total scheduling delay, as of the previous check.
    before: Option<Duration>,
    longest: Duration,
}

impl LoadMonitor {
    /// Starts monitoring the calling thread and the replicas. `replicas` holds `(replica ID, process ID)` pairs.
    pub(super) fn start(replicas: &[(Id, u32)]) -> LoadMonitor {
        let ports: Arc<[AtomicU16]> = replicas.iter().map(|_| AtomicU16::new(0)).collect();
        // This symlink resolves to `PID/task/TID` of the calling thread.
        let own = fs::read_link("/proc/thread-self").unwrap_or_default();
        let own = format!("/proc/{}/schedstat", own.display());
        let processes: Arc<[AtomicU32]> = replicas.iter().map(|it| it.1.into()).collect();
        let others = replicas.iter().enumerate();
        let others = others.map(|(at, (id, _))| (Waiter::Replica(*id), Some(at)));
        let mut watched: Vec<Watched> = std::iter::once((Waiter::Simulator, None))
            .chain(others)
            .map(|(who, replica)| Watched { who, replica, before: None, longest: Duration::ZERO })
            .collect();
        let present = Arc::clone(&processes);
        let file_of = move |replica: Option<usize>| match replica {
            None => own.clone(),
            Some(at) => format!("/proc/{}/schedstat", present[at].load(Ordering::Relaxed)),
        };
        let look_at = move |watched: &mut Vec<Watched>| {
            watched.iter_mut().for_each(|one| one.sample(&file_of(one.replica)));
        };
        let (stop, stopped) = channel();
        let work = move || {
            let mut found = Findings::default();
            for look in 0_u32.. {
                look_at(&mut watched);
                if look % SOCKETS_EVERY == 0 {
                    found.sample_sockets();
                }
                if stopped.recv_timeout(SAMPLE_INTERVAL) != Err(RecvTimeoutError::Timeout) {
                    break;
                }
            }
            look_at(&mut watched);
            found.sample_sockets();
            let long = watched.iter().filter(|one| one.longest >= LONG_WAIT);
            found.waits = long.map(|one| (one.who, one.longest)).collect();
            found
        };
        let thread = thread::Builder::new().name("watch".to_owned()).spawn(work);
        LoadMonitor {
            stop: Some(stop),
            // If the monitoring thread cannot be started, the run continues without it.
            thread: thread.ok(),
            ports,
            processes,
        }
    }

    /// Updates a replica's process ID after a restart.
    pub(super) fn set_pid(&self, replica: usize, process: u32) {
        self.processes[replica].store(process, Ordering::Relaxed);
    }

    /// Records a replica's port, so that buffer overflows on that port are counted.
    pub(super) fn set_port(&self, replica: usize, port: u16) {
        self.ports[replica].store(port, Ordering::Relaxed);
    }

    /// Stops monitoring, and stores the observed scheduling delays and buffer overflows in `lateness`.
    /// `simulator_ports` lists the simulator's ports. Call this before any socket is closed.
    pub(super) fn finish(&mut self, simulator_ports: &[u16], lateness: &mut HostDelays) {
        self.stop = None;
        let found = self.thread.take().and_then(|thread| thread.join().ok());
        let found = found.unwrap_or_default();
        let of = |port: &u16| found.overflowed.get(port).copied().unwrap_or(0);
        lateness.simulator_overflows = simulator_ports.iter().map(of).sum();
        let theirs = self.ports.iter().map(|port| port.load(Ordering::Relaxed));
        lateness.replica_overflows = theirs.map(|port| of(&port)).sum();
        lateness.cpu_waits = found.waits;
    }
}

impl Watched {
    fn sample(&mut self, file: &str) {
        let text = fs::read_to_string(file).unwrap_or_default();
        let Some(now) = waited(&text) else { return };
        if let Some(before) = self.before.replace(now) {
            self.longest = self.longest.max(now.saturating_sub(before));
        }
    }
}

impl Findings {
    fn sample_sockets(&mut self) {
        for file in ["/proc/net/udp", "/proc/net/udp6"] {
            let text = fs::read_to_string(file).unwrap_or_default();
            for (port, count) in text.lines().filter_map(overflow) {
                let most = self.overflowed.entry(port).or_default();
                *most = count.max(*most);
            }
        }
    }
}

/// Parses a thread's `schedstat` file in `/proc`. Returns the second field: the total time spent waiting for a CPU.
fn waited(schedstat: &str) -> Option<Duration> {
    let nanoseconds = schedstat.split_whitespace().nth(1)?;
    nanoseconds.parse().ok().map(Duration::from_nanos)
}

/// Reads a socket's port and its number of lost datagrams from a line of `/proc/net/udp`. Returns `None` if no datagram
/// was lost.
fn overflow(line: &str) -> Option<(u16, u64)> {
    let mut columns = line.split_whitespace();
    let (_, port) = columns.nth(1)?.rsplit_once(':')?;
    let port = u16::from_str_radix(port, 16).ok()?;
    let count = columns.next_back()?.parse().ok()?;
    (count > 0).then_some((port, count))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_linux_tells_is_read() {
        let nanos = Duration::from_nanos;
        assert_eq!(waited("553812 3204487 2\n"), Some(nanos(3_204_487)));
        assert_eq!(waited(""), None);
        let head = "   sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   \
                    uid  timeout inode ref pointer drops";
        let line = |drops: u32| {
            format!(
                " 1160: 0100007F:D2F1 00000000:0000 07 00000000:00000300 00:00000000 00000000     \
                 0        0 2403870 2 0000000000000000 {drops}"
            )
        };
        assert_eq!(overflow(head), None);
        assert_eq!(overflow(&line(0)), None);
        assert_eq!(overflow(&line(17)), Some((0xD2F1, 17)));
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn datagrams_that_find_a_socket_full_are_found() {
        use std::net::UdpSocket;
        let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
        rustix::net::sockopt::set_socket_recv_buffer_size(&socket, 1).unwrap();
        let mut watch = LoadMonitor::start(&[(Id(3), std::process::id())]);
        let port = socket.local_addr().unwrap().port();
        watch.set_port(0, port);
        let sender = UdpSocket::bind("127.0.0.1:0").unwrap();
        for _ in 0..100 {
            sender.send_to(&[0; 1000], ("127.0.0.1", port)).unwrap();
        }
        let mut lateness = HostDelays::default();
        watch.finish(&[], &mut lateness);
        if fs::read_to_string("/proc/net/udp").is_ok_and(|text| text.contains(&format!("{port:04X}"))) {
            assert!(lateness.replica_overflows > 50, "{lateness:?}");
        }
        assert_eq!(lateness.simulator_overflows, 0);
    }
}
