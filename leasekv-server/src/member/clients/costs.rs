//! Estimates how long a request will keep the leader busy, so that connections take turns.
//!
//! Requests enter the log in the order of their arrival, and forwarded ones cannot be reordered once they have numbers.
//! So 3,000 slow `LREM`s in one pipeline would delay all later writes of their member. The driver therefore runs no more
//! of a connection's requests while the estimates for its unanswered ones add up to [`WINDOW_US`]. Its next requests
//! then queue behind those that other connections have sent meanwhile.
//!
//! Only requests that need a trial count. The estimate is the recent mean for the same *kind* of request: the command,
//! its script, and the magnitudes of its length and its keys. So thousands of cheap scripts fit into the window, also on
//! a new connection, and cheap `LREM`s on short lists say nothing about one on a long list.

use std::hash::BuildHasher;
use std::time::Duration;

use rustc_hash::{FxBuildHasher, FxHashMap};

use super::request::Submitted;
use crate::redis::budget::Budget;
use crate::redis::database::split_prefix;
use crate::redis::op::Op;
use crate::redis::transaction::commands;
use crate::redis::{Class, Keyspace, Spec};

/// The work that one connection may have waiting. It fills two trials, so one is ready while the other commits.
pub(crate) const WINDOW_US: Budget = Budget { usual: 100_000, least: 1_000 };
/// The estimate for a new kind. It lets 32 requests into the window.
const UNKNOWN: Duration = Duration::from_micros(WINDOW_US.usual as u64 / 32);
/// A flush is quick, but needs an entry of its own. One for each of the 16 databases fits into the window.
const FLUSH: Duration = Duration::from_micros(WINDOW_US.usual as u64 / 16);
/// A new measurement has the weight 1/`DAMPING` in the moving average, so a preempted trial hardly narrows the window.
const DAMPING: u32 = 16;
/// Beyond so many means, all are forgotten.
const MAX_MEANS: usize = 8_192;

#[derive(Debug, Default)]
pub(crate) struct Costs {
    means: FxHashMap<u64, Duration>,
}

impl Costs {
    /// Sets the kind of a request that needs a trial, and returns its estimate.
    pub(crate) fn estimate(&self, request: &mut Submitted, args: &[&[u8]], keyspace: &Keyspace) -> Duration {
        if request.class == Class::Flush {
            return FLUSH;
        }
        // `SCRIPT LOAD` only compiles, which takes time in proportion to the request's size.
        if request.spec.op == Op::Script {
            return Duration::ZERO;
        }
        let kind = *request.cost_kind.insert(kind(request.spec, args, keyspace));
        *self.means.get(&kind).or_else(|| self.means.get(&new_kinds(request))).unwrap_or(&UNKNOWN)
    }

    #[inline]
    pub(crate) fn note(&mut self, request: &Submitted, took: Option<Duration>) {
        let (Some(kind), Some(took)) = (request.cost_kind, took) else { return };
        if self.means.len() >= MAX_MEANS {
            self.means.clear();
        }
        let update = |mean: &mut Duration| *mean = (*mean * (DAMPING - 1) + took) / DAMPING;
        if self.means.get_mut(&kind).map(update).is_none() {
            self.means.insert(kind, took);
            update(self.means.entry(new_kinds(request)).or_insert(UNKNOWN));
        }
    }
}

/// Stands for all new kinds of a command on one connection. Some clients never repeat a script, because they write its
/// arguments into the text.
fn new_kinds(request: &Submitted) -> u64 {
    FxBuildHasher.hash_one((request.connection, request.spec.number))
}

fn kind(spec: &Spec, prefixed: &[&[u8]], keyspace: &Keyspace) -> u64 {
    let magnitude = |bytes: usize| (bytes >> 13).checked_ilog(4);
    let (inner, args) = spec.inner(split_prefix(prefixed).1);
    let detail = match spec.op {
        Op::Exec => commands(args)
            .filter(|(spec, args)| spec.class(args).needs_trial())
            .fold(0, |sum, (spec, args)| kind(spec, &args, keyspace).wrapping_add(sum)),
        // `LREM` with the count 0 scans the whole list. With any other count, it may stop early.
        _ if inner.name == "lrem" => args.get(2).is_some_and(|count| *count == b"0").into(),
        _ => FxBuildHasher.hash_one(args.get(1).filter(|_| inner.is_script(args))),
    };
    let sizes = [args.iter().map(|arg| arg.len() + 1).sum(), keyspace.largest_key_bytes(spec, prefixed)];
    FxBuildHasher.hash_one((inner.number, detail, sizes.map(magnitude)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::redis::transaction::EXEC_WRITES;
    use crate::redis::{Protocol, Reply, look_up, pack};

    fn words(line: &str) -> Vec<&[u8]> {
        line.split(' ').map(str::as_bytes).collect()
    }

    /// The request for `line`, in which `multi` makes a transaction of the rest, and its estimate.
    fn estimate(costs: &Costs, connection: u64, line: &str, keyspace: &Keyspace) -> (Submitted, Duration) {
        let (mut args, mut packed) = (words(line.trim_start_matches("multi ")), Vec::new());
        let mut request = Submitted::of(connection, &args);
        if line.starts_with("multi ") {
            pack(&args, &mut packed);
            args = vec![&b"exec"[..], &packed[..]];
            (request.spec, request.class) = (&EXEC_WRITES, Class::ExpensiveWrite);
        }
        let estimate = costs.estimate(&mut request, &args, keyspace);
        (request, estimate)
    }

    #[test]
    fn a_quick_request_vouches_only_for_the_same_work_on_keys_of_the_same_size() {
        let mut keyspace = Keyspace::latest(1);
        for (key, count) in [("short1", 1), ("short2", 1), ("long1", 50_000), ("long2", 50_000)] {
            let line = format!("rpush {key}{}", " element".repeat(count));
            let args = words(&line);
            keyspace.write(
                look_up(&args).expect("a command"),
                &args,
                &mut Reply::new(Protocol::Resp2, &mut Vec::new()),
            );
        }
        let long_argument = format!("eval a 1 KEY {}", "x".repeat(100_000));
        let lines =
            ["lrem KEY 0 a", "lrem KEY 1 a", "sort KEY store to", "eval a 1 KEY", "eval b 1 KEY", &long_argument];
        for wrapper in ["", "once t ", "multi "] {
            let sized = |line: &str| {
                ["short", "long"].map(|size| wrapper.to_owned() + &line.replace("KEY", &format!("{size}#")))
            };
            let kinds = Vec::from_iter(lines.into_iter().flat_map(sized));
            for quick in &kinds {
                let mut costs = Costs::default();
                let (request, _) = estimate(&costs, 1, &quick.replace('#', "1"), &keyspace);
                costs.note(&request, Some(Duration::ZERO));
                for other in &kinds {
                    let expected = if other == quick { Duration::ZERO } else { UNKNOWN };
                    let (_, estimate) = estimate(&costs, 2, &other.replace('#', "2"), &keyspace);
                    assert_eq!(estimate, expected, "{other:.40} after {quick:.40}");
                }
            }
        }
    }
}
