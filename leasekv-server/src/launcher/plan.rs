//! The options of `./run cluster`.

use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::PathBuf;

use crate::server::config::options::{self, GivenOptions, OptionSpec};

/// The options of `./run cluster`, with their descriptions for `--help`.
#[rustfmt::skip]
const LAUNCHER_OPTIONS: &[OptionSpec] = &[
    OptionSpec { name: "replicas", value: "N", help: "the number of servers, 1 to 9 [default: 3]" },
    OptionSpec { name: "port", value: "PORT", help: "the port of the first server; the others have the next ports\n[default: the first free ones from 7001 on]" },
    OptionSpec { name: "keep", value: "DIR", help: "the directory for their data, which is kept\n[default: a new one, removed at the end]" },
];

const HELP: &str = "\
Starts a few servers on this machine, prints how to connect, and shows their status until Ctrl-C stops them.

usage: ./run cluster [--WORD VALUE]...

";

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
    format!("{HELP}{}", options::help(LAUNCHER_OPTIONS))
}

impl Plan {
    /// Reads the command line. Chooses free ports if no port is given.
    ///
    /// # Errors
    ///
    /// An error message: an option is unknown, or its value or a port cannot be used.
    pub fn read(arguments: Vec<String>) -> Result<Plan, String> {
        let given = GivenOptions::default().parse_arguments(arguments.into_iter(), LAUNCHER_OPTIONS)?;
        let number = |name: &str, range: std::ops::RangeInclusive<u16>| {
            let Some(value) = given.get(name) else {
                return Ok(None);
            };
            let number = value.parse().ok().filter(|number| range.contains(number));
            let (first, last) = (range.start(), range.end());
            number.map(Some).ok_or_else(|| format!("--{name} {value}: expected {first} to {last}"))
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
                free.ok_or("no free ports from 7001 on")?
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
        assert_eq!(problem, "--replicas 10: expected 1 to 9");
    }
}
