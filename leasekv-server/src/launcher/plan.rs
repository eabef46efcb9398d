//! The options of `./run cluster`.

use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::PathBuf;

use crate::server::config::command_line;
use crate::server::config::options::shown;

/// The servers that `./run cluster` starts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan {
    /// The address on which each server listens. The first server has ID 1.
    pub addresses: Vec<SocketAddr>,
    /// The directory that holds each server's data directory and a file with its output.
    pub directory: PathBuf,
    /// Whether `directory` is kept when the servers have stopped.
    pub is_kept: bool,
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
        let addresses = match number("port", 1..=65_000)? {
            Some(port) => {
                let addresses = addresses(port, count);
                let taken = addresses.iter().find(|address| !is_free(**address));
                if let Some(taken) = taken {
                    return Err(format!("--port {port}: {taken} is in use"));
                }
                addresses
            }
            None => {
                let mut groups = (7_001..60_000).step_by(10).map(|port| addresses(port, count));
                let free = groups.find(|group| group.iter().all(|address| is_free(*address)));
                free.ok_or("no ports are free between 7001 and 60000; choose some with --port")?
            }
        };
        let kept = given.get("keep").map(PathBuf::from);
        let temporary = format!("leasekv-cluster-{}", std::process::id());
        Ok(Plan {
            addresses,
            is_kept: kept.is_some(),
            directory: kept.unwrap_or_else(|| std::env::temp_dir().join(temporary)),
        })
    }
}

fn addresses(port: u16, count: u16) -> Vec<SocketAddr> {
    let ports = port..port + count;
    ports.map(|port| (Ipv4Addr::LOCALHOST, port).into()).collect()
}

fn is_free(address: SocketAddr) -> bool {
    TcpListener::bind(address).is_ok()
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
        assert_eq!((plan.addresses.len(), plan.is_kept), (3, false));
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
