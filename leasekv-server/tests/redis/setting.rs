//! The circumstances of a command, which the comparisons vary by seed.

use std::net::SocketAddr;

use leasekv_server::redis::{Kind, Protocol, Spec, look_up};

use super::replies;
use super::server::encode_request;
use crate::client::Client;
use crate::cluster::Cluster;

pub(super) type Words = Vec<Vec<u8>>;

/// So many seeds in a row have all settings. It is a prime, so that they also combine with whatever else a test chooses
/// by a remainder of the seed.
pub(super) const PERIOD: u64 = 37;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Port {
    Cluster,
    Standalone,
    /// The standalone port of a follower, or of a single server.
    Follower,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Way {
    Plain,
    Transaction,
    Script,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Setting {
    pub(super) seed: u64,
    pub(super) protocol: Protocol,
    pub(super) database: usize,
    /// A comparison with a keyspace ignores it.
    pub(super) port: Port,
    pub(super) way: Way,
}

impl Setting {
    pub(super) fn of(seed: u64) -> Setting {
        let number = (seed % PERIOD) as usize;
        Setting {
            seed,
            protocol: [Protocol::Resp2, Protocol::Resp3][number % 2],
            database: [0, [1, 2, 9, 10, 15][seed as usize % 5]][number / 2 % 2],
            port: [Port::Cluster, Port::Standalone, Port::Follower][number / 4 % 3],
            way: [Way::Plain, Way::Transaction, Way::Script][number / 12 % 3],
        }
    }

    /// The cluster must have standalone ports.
    pub(super) fn address(self, cluster: &Cluster) -> SocketAddr {
        let leader = cluster.leader();
        let member = match self.port {
            Port::Cluster => return cluster.address(leader),
            Port::Standalone => leader,
            Port::Follower => cluster.running().find(|it| *it != leader).unwrap_or(leader),
        };
        // This waits until the port is open.
        cluster.standalone_client(member);
        cluster.standalone_address(member)
    }

    /// The number for `HELLO` and `redis.setresp`.
    pub(super) fn version(self) -> &'static str {
        if self.protocol == Protocol::Resp3 { "3" } else { "2" }
    }

    /// Invalid requests, and those about the connection, are always plain. Redis 7.0 lets no script block.
    pub(super) fn way_of(self, command: &[Vec<u8>]) -> Way {
        if self.way == Way::Plain {
            return Way::Plain;
        }
        match spec(command).filter(|spec| spec.kind != Kind::Connection) {
            None => Way::Plain,
            Some(spec) if self.way == Way::Script && (spec.group == "scripting" || would_block(command)) => {
                Way::Transaction
            }
            Some(_) => self.way,
        }
    }

    /// Returns the command, or the script that calls it.
    pub(super) fn request(self, command: &[Vec<u8>]) -> Words {
        if self.way_of(command) != Way::Script {
            return command.to_vec();
        }
        // The PFCOUNT of Redis may write.
        let is_read = |spec: &Spec| spec.flags.contains("readonly") && spec.name != "pfcount";
        let is_read_only = self.seed % 2 == 1 && spec(command).is_some_and(is_read);
        let script = format!("redis.setresp({}) return redis.pcall(unpack(ARGV))", self.version());
        [&[if is_read_only { "eval_ro" } else { "eval" }.into(), script.into(), "0".into()], command].concat()
    }
}

pub(super) fn spec(command: &[Vec<u8>]) -> Option<&'static Spec> {
    look_up(&command.iter().map(Vec::as_slice).collect::<Vec<_>>()).ok()
}

pub(super) fn would_block(command: &[Vec<u8>]) -> bool {
    let has_block = || command.iter().any(|word| word.eq_ignore_ascii_case(b"block"));
    spec(command).is_some_and(|spec| spec.may_block() && (spec.group != "stream" || has_block()))
}

/// A connection to Redis or to this project's server, which sends commands as its setting says.
pub(super) struct Connection {
    pub(super) client: Client,
    pub(super) setting: Setting,
}

impl Connection {
    pub(super) fn open(address: SocketAddr, setting: Setting) -> Connection {
        let mut connection = Connection { client: Client::connect(address).expect("a connection"), setting };
        connection.switch(setting);
        connection
    }

    /// Takes on all of a setting but its port.
    pub(super) fn switch(&mut self, setting: Setting) {
        self.setting = setting;
        let select = vec!["select".into(), setting.database.to_string().into()];
        let replies = self.exchange(&[vec!["hello".into(), setting.version().into()], select]);
        let is_accepted = replies.iter().all(|reply| reply[0] != b'-');
        assert!(is_accepted, "{setting:?}: {}", replies::show(&replies.concat()));
    }

    pub(super) fn send(&mut self, requests: &[Words]) {
        let mut bytes = Vec::new();
        requests.iter().for_each(|request| encode_request(request, &mut bytes));
        self.client.send(&bytes).expect("it takes all");
    }

    pub(super) fn read(&mut self) -> Vec<u8> {
        replies::read(self.client.stream()).unwrap_or_else(|| panic!("{:?}: no reply", self.setting))
    }

    /// Sends requests as they are, and returns their replies.
    pub(super) fn exchange(&mut self, requests: &[Words]) -> Vec<Vec<u8>> {
        self.send(requests);
        requests.iter().map(|_| self.read()).collect()
    }

    /// Runs each command in the setting's way, and returns its reply. One that would block gets a transaction, in
    /// which it returns at once.
    pub(super) fn run(&mut self, commands: &[Words]) -> Vec<Vec<u8>> {
        let setting = self.setting;
        let is_queued = |command: &Words| setting.way_of(command) == Way::Transaction || would_block(command);
        let queued = Vec::from_iter(commands.iter().map(is_queued));
        let mut bytes = Vec::new();
        for (command, is_queued) in commands.iter().zip(&queued) {
            bytes.extend_from_slice(if *is_queued { b"MULTI\r\n" } else { b"" });
            encode_request(&setting.request(command), &mut bytes);
            bytes.extend_from_slice(if *is_queued { b"EXEC\r\n" } else { b"" });
        }
        self.client.send(&bytes).expect("it takes all");
        let replies = queued.into_iter().map(|is_queued| match is_queued {
            true => {
                let all = [self.read(), self.read(), self.read()].concat();
                let reply = all.strip_prefix(b"+OK\r\n+QUEUED\r\n*1\r\n");
                reply.unwrap_or_else(|| panic!("{setting:?}: {}", replies::show(&all))).to_vec()
            }
            false => self.read(),
        });
        replies.collect()
    }
}
