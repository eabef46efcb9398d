//! The options of `./run cluster`.

use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::ops::Range;
use std::path::PathBuf;

use crate::server::config::command_line;
use crate::server::config::options::shown;

/// The servers that `./run cluster` starts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan {
    /// The address on which each server listens. The first server has ID 1.
    pub addresses: Vec<SocketAddr>,
    /// The address at which each server looks like an ordinary Redis server.
    pub standalone_addresses: Vec<SocketAddr>,
    /// The directory of `--keep`, for each server's data directory and a file with its output. Without it, they go into a
    /// temporary one.
    pub kept: Option<PathBuf>,
}

pub fn help() -> String {
    command_line::cluster_help()
}

impl Plan {
    /// Reads the command line. Chooses free ports if no port is given.
    ///
    /// # Errors
    ///
    /// An error message: an option is unknown, or its value or a port cannot be used.
    pub fn read(arguments: Vec<String>) -> Result<Plan, String> {
        let given = command_line::parse_cluster(&arguments)?.own;
        let number = |name: &str, range: std::ops::RangeInclusive<u16>| {
            let Some(value) = given.get(name) else {
                return Ok(None);
            };
            let number = value.parse().ok().filter(|number| range.contains(number));
            let (first, last) = (range.start(), range.end());
            number
                .map(Some)
                .ok_or_else(|| format!("--{name} {}: expected a number from {first} to {last}", shown(value)))
        };
        let count = number("replicas", 1..=9)?.unwrap_or(3);
        let (port, standalone_port) = (number("port", 1..=65_000)?, number("standalone-port", 1..=65_000)?);
        let mut ports = Ports { count, reserved: Vec::new() };
        let addresses = port.map(|port| ports.named("port", port)).transpose()?;
        let standalone_addresses = standalone_port.map(|port| ports.named("standalone-port", port)).transpose()?;
        let addresses = addresses.or_else(|| ports.first_free(7_001..60_000));
        let addresses = addresses.ok_or("no ports are free between 7001 and 60000; choose some with --port")?;
        // Clusters with different `--port`s may start at the same moment, so they must not compete for the usual ports.
        let standalone_addresses = standalone_addresses
            .or_else(|| if port.is_none() { ports.first_free(6_381..6_990) } else { None })
            .or_else(|| ports.any())
            .ok_or("no ports are free; choose some with --standalone-port")?;
        Ok(Plan { addresses, standalone_addresses, kept: given.get("keep").map(PathBuf::from) })
    }
}

/// Chooses groups of local addresses, each with one address for every server.
struct Ports {
    count: u16,
    /// Keeps the chosen ports in use, so that none is chosen twice.
    reserved: Vec<TcpListener>,
}

impl Ports {
    /// The ports from `first` on, which the user has named with `option`.
    fn named(&mut self, option: &str, first: u16) -> Result<Vec<SocketAddr>, String> {
        self.reserve(first..first + self.count).map_err(|taken| format!("--{option} {first}: {taken} is in use"))
    }

    /// Consecutive ports that begin at every tenth port of `firsts`.
    fn first_free(&mut self, firsts: Range<u16>) -> Option<Vec<SocketAddr>> {
        firsts.step_by(10).find_map(|first| self.reserve(first..first + self.count).ok())
    }

    /// Ports that the system chooses.
    fn any(&mut self) -> Option<Vec<SocketAddr>> {
        self.reserve((0..self.count).map(|_| 0)).ok()
    }

    /// Reserves all of `ports`, or none. The error is the first address that is in use.
    fn reserve(&mut self, ports: impl Iterator<Item = u16>) -> Result<Vec<SocketAddr>, SocketAddr> {
        let (mut addresses, mut listeners) = (Vec::new(), Vec::new());
        for port in ports {
            let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
            let listener = TcpListener::bind(address).map_err(|_| address)?;
            addresses.push(listener.local_addr().map_err(|_| address)?);
            listeners.push(listener);
        }
        self.reserved.append(&mut listeners);
        Ok(addresses)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plan(line: &str) -> Result<Plan, String> {
        Plan::read(line.split_whitespace().map(str::to_owned).collect())
    }

    #[test]
    fn without_words_there_are_three_and_nothing_stays() {
        let plan = plan("").expect("there are free ports");
        assert_eq!((plan.addresses.len(), plan.standalone_addresses.len(), plan.kept), (3, 3, None));
    }

    #[test]
    fn a_standalone_port_in_use_is_avoided_unless_it_is_named() {
        let taken = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a port");
        let port = taken.local_addr().expect("it has one").port();
        let problem = plan(&format!("--replicas 1 --standalone-port {port}")).expect_err("in use");
        assert_eq!(problem, format!("--standalone-port {port}: 127.0.0.1:{port} is in use"));
        let free = Ports { count: 1, reserved: Vec::new() }.first_free(port..port + 500).expect("a later port");
        assert!(free[0].port() > port);
    }

    #[test]
    fn a_port_in_use_is_named() {
        let taken = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a port");
        let port = taken.local_addr().expect("it has one").port().min(65_000);
        let problem = plan(&format!("--replicas 1 --port {port}")).expect_err("in use");
        assert!(problem.contains(&format!("127.0.0.1:{port} is in use")), "{problem}");
        let problem = plan("--replicas 10").expect_err("too many");
        assert_eq!(problem, "--replicas 10: expected a number from 1 to 9");
    }
}
