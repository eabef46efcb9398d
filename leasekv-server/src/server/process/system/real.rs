//! The server's access to sockets, clocks and threads, implemented with the real operating system. Unit tests replace
//! this module with a simulated one that has the same items; see the parent module, `system`.

use std::ffi::{c_int, c_void};
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::path::Path;
use std::thread::{self, Thread};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use mio::{Interest, Token};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;
use rustix::ioctl::{Getter, Opcode, ioctl};
use rustix::net::{AddressFamily, SocketType};
use rustix::time::{ClockId, clock_gettime};

use super::Pause;
use crate::redis::Stopwatch;
use crate::server::storage::read_only::ReadOnly;
use leasekv::disk::DirectoryOwner;

pub(crate) use crate::server::process::kernel::{keep_alive, resident_bytes};
pub(crate) use crate::server::process::signals::Signals;
pub(crate) use crate::server::storage::directory::Directory;
pub(crate) use mio::event::Event;
pub(crate) use mio::net::{TcpListener, TcpStream};
pub(crate) use mio::{Events, Poll, Registry, Waker};
pub(crate) use rand::random;

/// The backlog passed to `listen`. The operating system may lower it.
const LISTEN_BACKLOG: i32 = 4_096;

/// A view of this server's data directory that ignores all writes, and the `owner` that its files name.
pub(crate) fn own_files(path: &Path, owner: DirectoryOwner) -> (ReadOnly<'_>, DirectoryOwner) {
    (ReadOnly(path), owner)
}

/// Binds a socket to `address` without listening yet. Connections are refused until [`listen`] is called.
///
/// `[::]` stands for all addresses of both families. If the kernel has no IPv6, that leaves those of IPv4, so that the
/// same options work on all machines.
pub(crate) fn bind(address: SocketAddr) -> io::Result<TcpListener> {
    let family = match address {
        SocketAddr::V4(_) => AddressFamily::INET,
        SocketAddr::V6(_) => AddressFamily::INET6,
    };
    let socket = match rustix::net::socket(family, SocketType::STREAM, None) {
        Err(Errno::AFNOSUPPORT) if address.ip() == Ipv6Addr::UNSPECIFIED => {
            return bind((Ipv4Addr::UNSPECIFIED, address.port()).into());
        }
        socket => socket?,
    };
    rustix::net::sockopt::set_socket_reuseaddr(&socket, true)?;
    rustix::io::ioctl_fionbio(&socket, true)?;
    rustix::net::bind(&socket, &address)?;
    Ok(TcpListener::from_std(socket.into()))
}

pub(crate) fn listen(mut listener: TcpListener, poll: &Poll, token: Token) -> io::Result<TcpListener> {
    rustix::net::listen(&listener, LISTEN_BACKLOG)?;
    poll.registry().register(&mut listener, token, Interest::READABLE)?;
    Ok(listener)
}

/// Duplicates a listener's file descriptor, for use with another [`Poll`].
pub(crate) fn duplicate_listener(listener: &TcpListener) -> io::Result<TcpListener> {
    Ok(TcpListener::from_std(listener.as_fd().try_clone_to_owned()?.into()))
}

/// Duplicates a socket's file descriptor, for use by another thread.
pub(crate) fn duplicate_socket(socket: &TcpStream) -> io::Result<OwnedFd> {
    socket.as_fd().try_clone_to_owned()
}

/// Makes closing the socket reset the connection (`SO_LINGER` with a timeout of zero).
pub(crate) fn reset_on_close(socket: &TcpStream) -> io::Result<()> {
    Ok(rustix::net::sockopt::set_socket_linger(socket, Some(Duration::ZERO))?)
}

/// Limits the bytes that a socket accepts before it can send them (`TCP_NOTSENT_LOWAT`); 0 selects the system's setting.
/// Only Linux charges them to the process's cgroup, so nothing is done elsewhere.
pub(crate) fn limit_unsent_bytes(socket: &TcpStream, bytes: u32) {
    // If this fails, the socket keeps its usual buffer.
    #[cfg(target_os = "linux")]
    let _ = socket2::SockRef::from(socket).set_tcp_notsent_lowat(bytes);
    #[cfg(not(target_os = "linux"))]
    let _ = (socket, bytes);
}

/// Blocks until a socket is writable, for `timeout` at most.
pub(crate) fn wait_until_writable(socket: &TcpStream, timeout: Duration) -> io::Result<()> {
    let timeout = Timespec::try_from(timeout).map_err(io::Error::other)?;
    match poll(&mut [PollFd::new(socket, PollFlags::OUT)], Some(&timeout)) {
        Ok(_) | Err(Errno::INTR) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

/// The number of bytes that were written to a TCP socket, but that the other side has not acknowledged. Returns 0 if
/// this is unknown, as on systems other than Linux.
pub(crate) fn undelivered_bytes(socket: impl AsFd) -> usize {
    /// Whether `SIOCOUTQ` has the value below on this platform. The value differs on architectures that are not listed.
    const IS_KNOWN: bool = cfg!(all(
        target_os = "linux",
        any(
            target_arch = "x86",
            target_arch = "x86_64",
            target_arch = "arm",
            target_arch = "aarch64",
            target_arch = "riscv64"
        )
    ));
    const SIOCOUTQ: Opcode = 0x5411;
    // SAFETY: on these systems, the request writes one `int` and has no other effect.
    #[expect(unsafe_code, reason = "rustix has no function for this request")]
    let bytes = IS_KNOWN.then(|| unsafe { ioctl(socket, Getter::<SIOCOUTQ, c_int>::new()) });
    bytes.and_then(|bytes| bytes.ok()?.try_into().ok()).unwrap_or(0)
}

/// The number of bytes that have arrived at a socket, and were not read yet.
pub(crate) fn unread_bytes(socket: &TcpStream) -> usize {
    rustix::io::ioctl_fionread(socket).map_or(0, |bytes| bytes as usize)
}

/// The time since data last arrived at a TCP socket. Returns zero if this is unknown, as on systems other than Linux.
pub(crate) fn time_since_input(socket: &TcpStream) -> Duration {
    times_since_data_and_packet(socket)[0]
}

/// The time since data last arrived at a TCP socket, and the time since any packet did, such as a FIN. Both are zero if
/// this is unknown.
pub(crate) fn times_since_data_and_packet(socket: &TcpStream) -> [Duration; 2] {
    const IPPROTO_TCP: c_int = 6;
    const TCP_INFO: c_int = 11;
    // The beginning of `struct tcp_info`, up to `tcpi_last_data_recv` and `tcpi_last_ack_recv`.
    let mut info = [0_u32; 15];
    let mut len = size_of_val(&info) as u32;
    // SAFETY: this is the declaration in POSIX, and the call writes at most `len` bytes to `info`.
    #[expect(unsafe_code, reason = "rustix has no function for this option")]
    let is_known = cfg!(target_os = "linux")
        && unsafe {
            unsafe extern "C" {
                fn getsockopt(socket: c_int, level: c_int, name: c_int, value: *mut c_void, len: *mut u32) -> c_int;
            }
            getsockopt(socket.as_raw_fd(), IPPROTO_TCP, TCP_INFO, info.as_mut_ptr().cast(), &raw mut len) == 0
        };
    [info[13], info[14]].map(|ms| Duration::from_millis(if is_known { ms.into() } else { 0 }))
}

/// Reads the monotonic clock that stops while the machine is suspended.
pub(crate) fn now() -> Instant {
    Instant::now()
}

/// Reads the monotonic clock that keeps counting while the machine is suspended.
pub(crate) fn time_since_boot() -> Duration {
    #[cfg(any(target_os = "linux", target_os = "android"))]
    const SOURCE: ClockId = ClockId::Boottime;
    /// On macOS and OpenBSD, this is the clock that counts suspended time.
    #[cfg(not(any(target_os = "linux", target_os = "android")))]
    const SOURCE: ClockId = ClockId::Monotonic;
    Duration::try_from(clock_gettime(SOURCE)).expect("the time since the boot is not negative")
}

pub(crate) fn unix_time() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}

/// Creates the stopwatch with which the run time of requests is measured, for `--max-request-time`.
pub(crate) fn stopwatch() -> Stopwatch {
    let started = Instant::now();
    Stopwatch::new(move || started.elapsed())
}

/// A thread that calls one function repeatedly. Each call returns a [`Pause`], which says how long to wait before the
/// next call.
#[derive(Debug)]
pub(crate) struct Repeater(Thread);

impl Repeater {
    pub(crate) fn start(name: &str, mut tick: impl FnMut() -> Pause + Send + 'static) -> io::Result<Repeater> {
        let repeat = move || {
            loop {
                match tick() {
                    Pause::For(pause) => thread::sleep(pause),
                    Pause::UntilWoken => thread::park(),
                    Pause::End => return,
                }
            }
        };
        let thread = thread::Builder::new().name(name.to_owned()).spawn(repeat)?;
        Ok(Repeater(thread.thread().clone()))
    }

    pub(crate) fn wake(&self) {
        self.0.unpark();
    }
}
