//! Runs Traefik with its configuration in the store. It learns of changes by keyspace notifications.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::process::{Child, Stdio};

use libtest_mimic::Trial;

use super::standalone::Members;
use crate::addresses::free_addresses;
use crate::child;
use crate::client::{Client, Value};
use crate::cluster::wait_until;
use crate::needs::{Need, slow};

/// Where `.ci/install-long` puts it.
const PROGRAM: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../target/traefik-3/bin/traefik");

pub(crate) fn trial() -> Trial {
    let need = Need::probe("traefik", child::command(PROGRAM).arg("version"));
    slow(need.trial("traefik_sees_a_change_after_a_failover", sees_a_change_after_a_failover))
}

struct Traefik(Child);

impl Drop for Traefik {
    fn drop(&mut self) {
        // The process may have ended already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn routers(api: SocketAddr) -> Option<String> {
    let (mut connection, mut response) = (TcpStream::connect(api).ok()?, String::new());
    connection.write_all(b"GET /api/http/routers HTTP/1.0\r\n\r\n").ok()?;
    connection.read_to_string(&mut response).ok().map(|_| response)
}

fn sees_a_change_after_a_failover() {
    let mut members = Members::start();
    let leader = members.cluster.leader();
    let [watched, other] = [1, 2].map(|offset| members.standalone[(leader + offset) % 3]);
    let mut client = Client::connect(other).expect("it listens");
    let mut add_router = |name: &str| {
        let [rule, service] = ["rule", "service"].map(|key| format!("traefik/http/routers/{name}/{key}"));
        assert_eq!(client.submit(&["MSET", &rule, &format!("Path(`/{name}`)"), &service, "api@internal"]), Value::ok());
    };
    add_router("first");

    let api = free_addresses(1)[0];
    let mut command = child::command(PROGRAM);
    command.args(["--global.checknewversion=false", "--global.sendanonymoususage=false", "--api.insecure"]);
    command.args([format!("--entrypoints.traefik.address={api}"), format!("--providers.redis.endpoints={watched}")]);
    let _traefik = Traefik(command.stdout(Stdio::null()).spawn().expect("it is installed"));
    let await_router = |name: &str| {
        wait_until("Traefik has the router", || routers(api).filter(|all| all.contains(&format!("{name}@redis"))));
    };
    await_router("first");
    let mut observer = Client::connect(watched).expect("it listens");
    wait_until("Traefik has subscribed", || {
        (observer.submit(&["PUBSUB", "NUMPAT"]) == Value::Integer(1)).then_some(())
    });

    members.cluster.kill(leader);
    add_router("second");
    await_router("second");
}
