//! The part `untrained`: workloads that the training for the profile leaves out. With the profiled program in
//! `BENCH_SERVER` and an ordinary build in `BENCH_RELEASE`, it shows what the profile does for other people's work.

use std::time::Duration;

use comfy_table::Table;

use crate::ROUNDS;
use crate::standalone::{Comparison, Load, at_leader, job_rate, take_turns};
use crate::systems::Kind;
use crate::uses::query;

const TRAINING: &str = include_str!("../training/workloads.rs");
const KEYS: u64 = 1_000;
/// `@` is a random number below [`KEYS`].
const COMMANDS: [&str; 6] = [
    "GETSET s@ @",
    "HINCRBYFLOAT h@ 7 0.5",
    "SMISMEMBER t@ 7 70",
    "LPOS l@ 15",
    "ZCOUNT z@ 3 15",
    "XREVRANGE x@ + - COUNT 5",
];
const FILL: &str = "for key = 0, ARGV[1] - 1 do
      local function call(name, kind, ...) redis.call(name, string.format('%s%012d', kind, key), ...) end
      for i = 1, 20 do
        call('hset', 'h', i, i) call('rpush', 'l', i) call('sadd', 't', i) call('zadd', 'z', i, i) call('xadd', 'x', '*', 'f', i)
      end
    end";

pub(crate) fn measure(duration: Duration) -> Table {
    let mut results = Comparison::new(None);
    let systems = &mut results.start(Kind::Leasekv, 0);
    systems.iter().for_each(|system| query(system, &["EVAL", FILL, "0", &KEYS.to_string()]));
    let mut add = |what: &str, [rates, times]: [_; 2]| {
        results.add(what, &rates, "");
        results.add("  processor time of all servers for one, µs", &times, "");
    };
    for line in COMMANDS {
        let line = line.replace('@', "__rand_int__");
        let command: Vec<&str> = line.split(' ').collect();
        assert!(!TRAINING.to_uppercase().contains(command[0]), "{} is in the training", command[0]);
        let load = Load { command: &command, connections: 64, pipeline: 16, keys: KEYS, address: at_leader };
        add(&format!("{}, pipelines of 16: requests/s", command[0]), load.compare(systems, duration));
    }
    add("BullMQ jobs/s", take_turns(systems, ROUNDS, |_, system| job_rate(system, duration)));
    results.table
}
