//! The replica's command line, as the simulator of the university course passes it, and its environment variables.

use std::ffi::OsString;

use crate::consensus::members::MAX_MEMBERS;
use crate::id::Id;
use crate::replica::Options;

/// The environment variable that sets protocol options, for example `lease=250ms,heartbeat_interval=1s`.
pub const OPTIONS_VARIABLE: &str = "LEASEKV_OPTIONS";

/// The environment variable that names the replica's data directory. If it is unset, nothing is stored on disk.
pub const DIRECTORY_VARIABLE: &str = "REPLICA_DIRECTORY";

pub(crate) const MAX_PEERS: usize = MAX_MEMBERS - 1;

pub const HELP: &str = "\
A replica of a key-value store, for the course's simulator or for leasekv-sim.

Usage: leasekv <UDP port> <own ID> <peer ID> [<peer ID> ...]

Arguments:
  <UDP port>  the simulator's port for this replica on 127.0.0.1, 1 to 65535
  <own ID>    four hexadecimal digits, not FFFF
  <peer ID>   the other replicas' IDs, in any order

Options:
  -h, --help     print this help
  -V, --version  print the version

Environment:
  RUST_LOG         the level of the log on stderr: info (roles, terms, leaders), debug (every message, the lease)
                   or trace; for one module, as in leasekv::consensus=debug
  LEASEKV_OPTIONS  the protocol's options, such as lease=250ms,heartbeat_interval=1s; the same for all
                   replicas of a cluster, or its guarantees do not hold
  REPLICA_DIRECTORY  the directory in which this replica stores its state, so that it survives a restart.
                   Each replica needs its own. Without it, the state is kept in memory only

A replica sends `hello` to the port and exits soon after that port is closed.
";

/// The action that the command line requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    /// Run a replica.
    Serve(Arguments),
    Help,
    Version,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Arguments {
    /// The local UDP port of the network simulator, which relays all of this replica's messages.
    pub port: u16,
    pub id: Id,
    pub peers: Vec<Id>,
}

/// Parses the arguments, without the program's name.
///
/// # Errors
///
/// One line with the argument, its value and what was expected.
pub fn parse(arguments: impl IntoIterator<Item = String>) -> Result<Command, String> {
    let arguments: Vec<String> = arguments.into_iter().collect();
    for argument in &arguments {
        match argument.as_str() {
            "-h" | "--help" => return Ok(Command::Help),
            "-V" | "--version" => return Ok(Command::Version),
            option if option.starts_with('-') => {
                return Err(format!("unknown option {option:?}; the options are --help and --version"));
            }
            _ => {}
        }
    }
    let [port, id, peers @ ..] = arguments.as_slice() else {
        return Err(format!(
            "expected <UDP port> <own ID> <peer ID> ..., but the number of arguments is {}",
            arguments.len()
        ));
    };
    let port = match port.parse() {
        Ok(0) | Err(_) => {
            return Err(format!("UDP port {port:?}: expected a number from 1 to 65535"));
        }
        Ok(port) => port,
    };
    let id = parse_id("own ID", id)?;
    if peers.is_empty() || peers.len() > MAX_PEERS {
        return Err(format!("expected 1 to {MAX_PEERS} peer IDs, found {}", peers.len()));
    }
    let mut members = vec![id];
    for peer in peers {
        let peer = parse_id("peer ID", peer)?;
        if members.contains(&peer) {
            return Err(format!("peer ID {peer}: the IDs must be distinct"));
        }
        members.push(peer);
    }
    Ok(Command::Serve(Arguments { port, id, peers: members.split_off(1) }))
}

/// Parses the value of [`OPTIONS_VARIABLE`]. Without a value, all options have their defaults.
///
/// # Errors
///
/// One line with the variable, the option, its value and what was expected.
pub fn parse_options(value: Option<OsString>) -> Result<Options, String> {
    let value = value.unwrap_or_default();
    let text = value.to_str().ok_or_else(|| format!("{OPTIONS_VARIABLE}: {value:?} is not UTF-8"))?;
    Options::from_text(text).map_err(|error| format!("{OPTIONS_VARIABLE}: {error}"))
}

fn parse_id(what: &str, text: &str) -> Result<Id, String> {
    match text.parse::<Id>() {
        Ok(id) if !id.is_unknown() => Ok(id),
        _ => Err(format!("{what} {text:?}: expected four hexadecimal digits, not FFFF")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_line(line: &str) -> Result<Command, String> {
        parse(line.split_whitespace().map(str::to_owned))
    }

    #[test]
    fn the_courses_command_line_is_read() {
        assert_eq!(
            parse_line("4711 0001 0002 0000"),
            Ok(Command::Serve(Arguments { port: 4711, id: Id(1), peers: vec![Id(2), Id(0)] }))
        );
        assert_eq!(parse_line("4711 --help"), Ok(Command::Help));
        assert_eq!(parse_line("-V"), Ok(Command::Version));
    }

    #[test]
    fn a_bad_argument_is_named_with_its_value_and_what_was_expected() {
        for (line, expected) in [
            ("", "the number of arguments is 0"),
            ("4711", "the number of arguments is 1"),
            ("4711 0001", "expected 1 to 20 peer IDs, found 0"),
            ("0 0001 0002", "\"0\": expected a number from 1 to 65535"),
            ("65536 0001 0002", "\"65536\": expected a number"),
            ("port 0001 0002", "\"port\": expected a number"),
            ("4711 1 0002", "own ID \"1\": expected four hexadecimal digits"),
            ("4711 FFFF 0002", "own ID \"FFFF\": expected"),
            ("4711 0001 00G2", "peer ID \"00G2\": expected"),
            ("4711 0001 0002 0002", "0002: the IDs must be distinct"),
            ("4711 0001 0001", "0001: the IDs must be distinct"),
            ("4711 0001 0002 --fast", "unknown option \"--fast\""),
        ] {
            let message = parse_line(line).expect_err(line);
            assert!(message.contains(expected), "{line}: {message}");
        }
    }

    #[test]
    fn options_come_from_the_environment_and_mistakes_in_them_are_named() {
        assert_eq!(parse_options(None), Ok(Options::default()));
        let options = parse_options(Some("lease=250ms".into())).expect("an option");
        let lease = options.consensus.timing.lease;
        assert_eq!(lease, std::time::Duration::from_millis(250));
        let message = parse_options(Some("lease=soon".into())).expect_err("no time");
        assert!(message.starts_with("LEASEKV_OPTIONS: lease: \"soon\" is not a time"), "{message}");
    }
}
