//! Tests of a server with `--join` whose cluster is not there.

use rustix::process::Signal;

use crate::addresses::free_addresses;
use crate::cluster::Cluster;
use crate::operations::probes_and_signals::http;

#[test]
fn a_server_that_waits_to_join_answers_probes_and_signals() {
    let (addresses, mut cluster) = (free_addresses(3), Cluster::launch(0, &[], None));
    let [first, joiner] = [0, 1].map(|it| cluster.add(addresses[it]));
    let options = ["--join", &addresses[0].to_string(), "--http", &addresses[2].to_string()];
    let probe = |path| http(addresses[2], "GET", path);
    cluster.spawn(joiner, &options);
    cluster.await_log(joiner, "waits to join");
    cluster.signal(joiner, Signal::HUP);
    assert!(probe("/live").starts_with("HTTP/1.1 200"));
    let ready = probe("/ready");
    assert!(ready.starts_with("HTTP/1.1 503") && ready.contains(options[1]), "{ready}");
    assert!(cluster.terminate(joiner).success());

    cluster.spawn(joiner, &options);
    cluster.restart(first);
    cluster.await_log(joiner, "listening on");
    assert!(probe("/metrics").contains("leasekv_voter 0"));
}
