//! Addresses for the servers of tests and benchmarks.

use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::sync::atomic::{AtomicU16, Ordering};

/// Returns free local addresses. The ports are below the ephemeral range, so no outgoing connection can take them.
pub(crate) fn free_addresses(count: usize) -> Vec<SocketAddr> {
    static NEXT: AtomicU16 = AtomicU16::new(0);
    let start = (std::process::id() % 1_000) as u16 * 20;
    let addresses = std::iter::repeat_with(|| {
        let port = 10_000 + (start + NEXT.fetch_add(1, Ordering::Relaxed)) % 22_000;
        SocketAddr::from((Ipv4Addr::LOCALHOST, port))
    });
    let free = addresses.filter(|address| TcpListener::bind(address).is_ok());
    free.take(count).collect()
}
