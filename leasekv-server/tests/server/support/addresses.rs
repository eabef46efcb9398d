//! Addresses for the servers of tests and benchmarks.
//!
//! A process owns a block of TCP ports for as long as it holds the UDP port with the block's first number. It hands out
//! each port only once. So no other test, in this process or in another, can take the port of a stopped server.

use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::ops::Range;
use std::sync::Mutex;

use rustix::net::{AddressFamily, SocketType, bind, socket, sockopt};

/// These ports are below the ephemeral range, so no outgoing connection can take them.
const PORTS: Range<u16> = 10_000..32_000;
const BLOCK: u16 = 100;

struct Reserved {
    locks: Vec<UdpSocket>,
    /// What is left of the last block.
    unused: Range<u16>,
}

/// Returns local addresses with consecutive ports, which belong to the caller until the process ends.
pub(crate) fn free_addresses(count: usize) -> Vec<SocketAddr> {
    static RESERVED: Mutex<Reserved> = Mutex::new(Reserved { locks: Vec::new(), unused: 0..0 });
    assert!(count <= BLOCK.into());
    let mut reserved = RESERVED.lock().expect("no panic");
    loop {
        if reserved.unused.len() < count {
            let lock = |first| Some((first, UdpSocket::bind(local(first)).ok()?));
            let (first, lock) = PORTS.step_by(BLOCK.into()).find_map(lock).expect("a free block of ports");
            reserved.locks.push(lock);
            reserved.unused = first..first + BLOCK;
        }
        let addresses: Vec<SocketAddr> = reserved.unused.by_ref().take(count).map(local).collect();
        if addresses.iter().all(is_free) {
            return addresses;
        }
    }
}

fn local(port: u16) -> SocketAddr {
    (Ipv4Addr::LOCALHOST, port).into()
}

/// Whether no other program uses the address. The probe does not listen: a child that another thread starts may inherit
/// it, and would then keep the server from binding.
pub(crate) fn is_free(address: &SocketAddr) -> bool {
    let probe = socket(AddressFamily::INET, SocketType::STREAM, None).expect("a socket");
    sockopt::set_socket_reuseaddr(&probe, true).expect("an option");
    bind(&probe, address).is_ok()
}
