//! A cluster whose members have standalone ports.

use std::net::SocketAddr;

use crate::addresses::free_addresses;
use crate::child;
use crate::client::Client;
use crate::cluster::{Cluster, wait_until};

/// Three members, and the addresses of their standalone and HTTP ports.
pub(crate) struct Members {
    pub(crate) cluster: Cluster,
    pub(crate) standalone: Vec<SocketAddr>,
    pub(crate) http: Vec<SocketAddr>,
}

impl Members {
    /// Starts the members, and waits until all of them serve applications.
    pub(crate) fn start() -> Members {
        Members::start_after("")
    }

    /// Like [`start`](Self::start), with shell commands that run before each member starts.
    pub(crate) fn start_after(prelude: &str) -> Members {
        Members::launch(prelude, &[])
    }

    /// Like [`start`](Self::start), with further options.
    pub(crate) fn start_with(options: &[&str]) -> Members {
        Members::launch("", options)
    }

    fn launch(prelude: &str, options: &[&str]) -> Members {
        let (mut cluster, addresses) = (Cluster::launch(0, options, None), free_addresses(3));
        cluster.set_shell_prelude(prelude);
        cluster.set_members(&addresses);
        let mut members = Members { cluster, standalone: free_addresses(3), http: free_addresses(3) };
        for address in addresses {
            let position = members.cluster.add(address);
            members.spawn(position);
        }
        (0..3).for_each(|position| members.await_service(position));
        members
    }

    /// Starts a stopped member, and waits until it serves applications.
    pub(crate) fn restart(&mut self, position: usize) {
        self.spawn(position);
        self.await_service(position);
    }

    /// Kills the leader and starts it again. If the member `spared` leads, it first hands over.
    pub(crate) fn crash_leader_but_not(&mut self, spared: usize) {
        let leader = wait_until("another member leads", || {
            let leader = self.cluster.leader();
            if leader == spared {
                let mut command = child::command(env!("CARGO_BIN_EXE_leasekv-server"));
                command.args(["member", "transfer", "--at", &self.cluster.address(leader).to_string()]);
                command.output().expect("it runs");
            }
            (leader != spared).then_some(leader)
        });
        self.cluster.kill(leader);
        self.cluster.leader();
        self.restart(leader);
    }

    fn spawn(&mut self, position: usize) {
        let [standalone, http] = [&self.standalone, &self.http].map(|addresses| addresses[position].to_string());
        self.cluster.spawn(position, &["--listen-standalone", &standalone, "--http", &http]);
    }

    fn await_service(&self, position: usize) {
        wait_until("the standalone port answers, and the member is ready", || {
            let pong = Client::connect(self.standalone[position]).ok()?.try_submit(&["PING"]).ok()?;
            let info = self.cluster.client(position).submit(&["INFO", "replication"]).text();
            (pong.text() == "PONG" && info.contains("\nready:1")).then_some(())
        });
    }
}

pub(crate) fn url(address: SocketAddr) -> String {
    format!("redis://{address}")
}
