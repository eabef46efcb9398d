//! The options of `./run cluster`.

use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::ops::Range;
use std::path::PathBuf;

use clap::{Args, value_parser};

/// The comments of the fields are the texts of `--help`.
#[derive(Debug, Args)]
pub(crate) struct Options {
    /// The number of servers, 1 to 9
    #[arg(long, value_name = "N", value_parser = value_parser!(u16).range(1..=9), default_value_t = 3)]
    replicas: u16,
    /// The port of the first server; the others get the next ports [default: the first free ports from 7001]
    #[arg(long, value_parser = value_parser!(u16).range(1..=65_000))]
    port: Option<u16>,
    /// The first server's standalone port, for clients without cluster support; the others get the next ports [default:
    /// the first free ports from 6381; with --port, any free ones]
    #[arg(long, value_name = "PORT", value_parser = value_parser!(u16).range(1..=65_000))]
    standalone_port: Option<u16>,
    /// Store the servers' data in this directory, and keep it [default: a temporary directory]
    #[arg(long, value_name = "DIR")]
    keep: Option<String>,
}

/// The servers that `./run cluster` starts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Plan {
    /// The address on which each server listens. The first server has ID 1.
    pub addresses: Vec<SocketAddr>,
    /// The address at which each server looks like an ordinary Redis server.
    pub standalone_addresses: Vec<SocketAddr>,
    /// The directory of `--keep`, for each server's data directory and a file with its output. Without it, they go into a
    /// temporary one.
    pub kept: Option<PathBuf>,
}

impl Plan {
    /// Chooses free ports if no port is given.
    ///
    /// # Errors
    ///
    /// An error message: a port cannot be used.
    pub(crate) fn read(options: Options) -> Result<Plan, String> {
        let Options { replicas: count, port, standalone_port, keep } = options;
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
        Ok(Plan { addresses, standalone_addresses, kept: keep.map(PathBuf::from) })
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
        let command = Options::augment_args(clap::Command::new("cluster").no_binary_name(true));
        let matches = command.try_get_matches_from(line.split_whitespace()).expect(line);
        Plan::read(clap::FromArgMatches::from_arg_matches(&matches).expect(line))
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
    }
}
