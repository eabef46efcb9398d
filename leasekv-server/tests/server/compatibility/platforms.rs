//! Tests of a cluster whose members are built for different processors.

use rand::SeedableRng;
use rand::rngs::StdRng;

use super::releases::emulation;
use super::upgrading::assert_members_stay_equal;
use crate::client::Value;
use crate::cluster::{Cluster, STANDALONE};

/// Writes that compute with floating-point numbers. C compilers for aarch64 round Lua's `%` differently.
const ARITHMETIC: [&[&str]; 4] = [
    &["INCRBYFLOAT", "sum", "0.1"],
    &["PFADD", "sketch", "a", "b", "ü"],
    &["PFCOUNT", "sketch"],
    &["EVAL", "return redis.call('RPUSH', 'results', 5.5 % 0.1, math.sin(1e22), tostring(0 / 0))", "0"],
];

#[test]
#[ignore = "needs a server for another processor: .ci/long platforms"]
fn an_emulated_member_stays_equal_to_the_others() {
    let mut cluster = Cluster::start(3, &[STANDALONE]);
    cluster.set_shell_prelude(&emulation().expect("LEASEKV_EMULATED is set"));
    let random = &mut StdRng::seed_from_u64(1);
    for leader in [1, 2] {
        assert!(cluster.terminate(0).success());
        cluster.restart(0);
        let id = leader.to_string();
        cluster.submit_with_retries(&["SET", "leader", &id]);
        cluster.await_value(0, "leader", &id);
        cluster.run_member(&format!("transfer {id}"));
        for request in ARITHMETIC {
            let reply = cluster.submit_with_retries(request);
            assert!(!matches!(reply, Value::Error(_)), "{reply:?}");
        }
        assert_members_stay_equal(&cluster, random, 30);
    }
}
