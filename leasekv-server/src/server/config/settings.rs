//! The settings of a server: the validated values of its options.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use leasekv::consensus::Index;
use leasekv::id::Id;

pub use super::password::{PASSWORD_VARIABLE, Password, STANDALONE_PASSWORD_VARIABLE};
pub use super::values::{ADDRESSES, is_local, read_address, read_addresses, read_id, read_seconds};

/// The error message when a cluster member has TLS enabled but no CA file.
pub const NEEDS_AUTHORITIES: &str = "--tls-ca FILE is needed: members check each other's certificates";

#[derive(Clone, Debug)]
pub struct Settings {
    /// The ID of this member, if the options contain one.
    pub id: Option<Id>,
    /// The cluster port, on which the server listens for clients and other members.
    pub listen: SocketAddr,
    /// The standalone port, at which this member looks like a single Redis server and forwards requests to the leader.
    pub listen_standalone: Option<SocketAddr>,
    /// The password for the standalone port. `None` if that port uses `password`.
    pub standalone_password: Option<Password>,
    /// The file from which `standalone_password` was read.
    pub standalone_password_file: Option<PathBuf>,
    /// The initial members of a new cluster, each with its "host:port". This server is a member even if not listed.
    pub peers: BTreeMap<Id, String>,
    /// The addresses of an existing cluster to join. Used only if the data directory is empty.
    pub join: Vec<String>,
    /// The addresses in `--members`, sorted. If there are any, `advertise` is one of them.
    pub members: Vec<String>,
    /// Whether this member is meant to stay without a vote.
    pub is_learner: bool,
    /// The address at which clients and other members reach this member, if the options contain one.
    pub advertise: Option<String>,
    pub data: PathBuf,
    /// Whether `data` is from a config file. A single server then does not create that directory.
    pub is_data_from_file: bool,
    /// The cluster's ID, if the options contain one.
    pub cluster: Option<u128>,
    /// The password for clients and other members.
    pub password: Option<Password>,
    /// The reason why the password could not be read. The command-line tools carry on without a password, and
    /// show this reason only if the server rejects them.
    pub password_error: Option<String>,
    /// The files for TLS. `None` if connections are not encrypted.
    pub tls: Option<TlsFiles>,
    /// The address for HTTP requests to `/metrics`, `/live` and `/ready`.
    pub http: Option<SocketAddr>,
    pub max_clients: usize,
    /// The maximum length of a request in bytes.
    pub max_request_bytes: usize,
    /// The longest that one script, transaction or expensive command may run.
    pub max_request_time: Duration,
    /// The most bytes that one script or transaction may write to the log.
    pub max_outcome_bytes: usize,
    /// The memory limit for all clients' buffers together, in bytes. It applies separately to requests and to replies.
    pub max_buffer_bytes: usize,
    /// Whether `max_buffer_bytes` is the default, because `--max-buffers` was not given.
    pub has_default_buffers: bool,
    /// The memory limit for the keyspace, in bytes. `None` if there is no limit.
    pub max_memory: Option<usize>,
    /// The disk space in bytes that must stay free in addition to the space for the next snapshot. `None` chooses the
    /// default.
    pub disk_reserve: Option<u64>,
    /// Whether the server stops when its parent process exits.
    pub ends_with_parent: bool,
    /// Whether to keep the cluster's present data format, so that a rollback to the previous release stays possible.
    pub holds_version: bool,
    /// The log entries that the tools `--dump` and `member recover` skip (`--skip-entry`). A server ignores this.
    pub skipped_entries: BTreeSet<Index>,
    /// Whether `member recover` continues even if another member of the old cluster still answers (`--force`). A server
    /// ignores this.
    pub is_forced: bool,
}

/// The task that the program was started for. It determines which settings are required.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// Run a server.
    Serve,
    /// Run `--dump` or `member recover`. An unreadable password file is not an error here: these commands must work on
    /// a stopped server, whose file may be gone. (With `LoadCredential=`, systemd removes it when the service stops.)
    Dump,
    /// Act as a client of a running server. No data directory is needed.
    Client,
}

/// The PEM files with certificates and keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsFiles {
    /// The server's own certificate, followed by those of its issuers.
    pub certificates: PathBuf,
    pub key: PathBuf,
    /// The certificates of the authorities that sign the members' certificates. Optional for a server without peers.
    pub authorities: Option<PathBuf>,
}

impl Settings {
    /// Lowers the default of `--max-buffers` to a sixth of `process_bytes`, the memory limit of the process. The
    /// default is not lowered below 32 MiB or below twice `--max-request`, and it is never raised. This only applies to
    /// a server with `--max-memory` and without an explicit `--max-buffers`.
    pub fn fit_buffers_into(&mut self, process_bytes: usize) {
        if self.has_default_buffers && self.max_memory.is_some() {
            let least = (2 * self.max_request_bytes).max(32 << 20);
            self.max_buffer_bytes = self.max_buffer_bytes.min((process_bytes / 6).max(least));
        }
    }

    /// The hard limit on unread replies, in bytes, beyond which clients are disconnected. It applies to each client,
    /// and to the total of all clients except the one with the most. The server normally stops reading requests when
    /// the estimated size of the replies reaches `--max-buffers`. So this limit is reached only if replies are far
    /// longer than estimated.
    pub fn max_unread_bytes(&self) -> usize {
        self.max_buffer_bytes.saturating_mul(2).saturating_add(32 << 20)
    }

    /// Warnings about probable mistakes in the passwords, such as a space at the end of a line.
    pub fn password_warnings(&self) -> impl Iterator<Item = &str> {
        self.password.iter().chain(&self.standalone_password).flat_map(Password::warnings)
    }

    /// Makes the command-line tools log in as `user` (`--user`), with the password in these settings.
    ///
    /// # Errors
    ///
    /// If there is no password.
    pub fn log_in_as(&mut self, user: &str) -> Result<(), String> {
        let missing = || format!("--user needs that user's password, from --password-file FILE or {PASSWORD_VARIABLE}");
        let password = self.password.as_mut().ok_or_else(|| self.password_error.clone().unwrap_or_else(missing))?;
        password.user = Some(user.to_owned());
        Ok(())
    }

    /// The passwords that a client may log in with, on the standalone port or on the cluster port. Empty if no password
    /// is required.
    pub fn client_passwords(&self, is_standalone: bool) -> &[Password] {
        match is_standalone && self.standalone_password.is_some() {
            true => self.standalone_password.as_slice(),
            false => self.password.as_slice(),
        }
    }

    /// Makes `--listen` ask for the password of the standalone port.
    pub(crate) fn share_standalone_password(&mut self) {
        self.password = self.standalone_password.clone().map(|it| it.shared(self.standalone_password_file.as_deref()));
    }

    /// The addresses of the other servers in `--members`, `--peers` and `--join`. With an empty directory, this server
    /// asks them before it serves. If there are none, it founds a store alone.
    pub(crate) fn named_peers(&self) -> impl Iterator<Item = &String> {
        let members = self.members.iter().filter(|address| Some(*address) != self.advertise.as_ref());
        let peers = self.peers.iter().filter(|(id, _)| **id != self.id.unwrap_or(Id(1))).map(|(_, address)| address);
        members.chain(peers).chain(&self.join)
    }

    /// Chooses the address at which others reach this member. `configured` is the member's address in the Raft
    /// configuration, if it has one. The options may override it, so that a member can move to a new address by
    /// restarting with other options. The first rule that applies wins:
    ///
    /// 1. `--advertise`, if given.
    /// 2. If `configured` is `None`: this member's address in `--peers`, or else `--listen`.
    /// 3. This member's address in `--peers`, if its port matches `--listen`.
    /// 4. `--listen`, if it is not a wildcard, `--peers` omits this member, and `configured` is an IP address.
    /// 5. `configured`.
    pub fn own_address(&self, id: Id, configured: Option<&str>) -> String {
        if let Some(address) = &self.advertise {
            return address.clone();
        }
        let (listen, named) = (self.listen, self.peers.get(&id));
        let Some(configured) = configured else {
            return named.cloned().unwrap_or_else(|| listen.to_string());
        };
        let is_ip = configured.parse::<SocketAddr>().is_ok();
        match named {
            Some(named) if named.ends_with(&format!(":{}", listen.port())) => named.clone(),
            None if is_ip && !listen.ip().is_unspecified() => listen.to_string(),
            _ => configured.to_owned(),
        }
    }
}
