//! The commands for queues, with those that show what they leave.

use rand::RngExt;

use super::Family;
use crate::redis::setting::Words;
use crate::redis::types::{self, ANY};

pub(super) const FAMILY: Family = Family {
    name: "streams",
    command: |rng| {
        let templates = match rng.random_range(0..10) {
            0 => return ["eval", REFILL, "1", "a", &rng.random_range(1..=5).to_string()].map(Vec::from).into(),
            1 => FILLING,
            _ => TEMPLATES,
        };
        let templates = templates.replace('J', "0-1|0-2|0-3|0-4|0-5").replace('D', "keepref|delref|acked|acked");
        let templates = templates.replace('G', "g|g|g|g|h|h|i|j|k");
        let command = types::command(&templates.replace('A', "a|a|a|a|a|a|a|a|a|b"), rng);
        // The error for a missing or surplus ID has changed after Redis 7.0.
        let streams = command.iter().position(|word| word == b"streams");
        command[..command.len() - streams.map_or(0, |at| (command.len() - at + 1) % 2)].to_vec()
    },
    reads: &[
        "xrange a - +",
        "xrange b - +",
        "xpending a g",
        "xpending a g - + 99",
        "xpending a h - + 99",
        "xpending a i - + 99",
        "xpending a j - + 99",
        "xpending a k - + 99",
        "xpending b g - + 99",
    ],
    blank,
    described: "xackdel xdelex xnack",
};

/// Creates a stream of five entries, with as many groups as its argument says. Four entries are pending in the group `g`, and
/// two in `h`. Each later group has read four, and has acknowledged the first ones.
const REFILL: &str = "local r = redis.call r('del', 'a') for i = 1, 5 do r('xadd', 'a', '0-*', 'f', 'v') end \
    for i = 1, ARGV[1] do local g = ('ghijk'):sub(i, i) r('xgroup', 'create', 'a', g, 0) \
    r('xreadgroup', 'group', g, 'u', 'count', i == 2 and 2 or 4, 'streams', 'a', '>') \
    for n = 3, i do r('xack', 'a', g, '0-' .. n - 2) end end";

const FILLING: &str = "xadd A 0-* f v, xadd A 0-* f v, xgroup create A G 0 mkstream, \
    xreadgroup group G U count 2 streams A >";

/// A is a key, D says what happens to references, and J is an ID. No reply depends on the speed of the test, because an entry is
/// idle for almost 0 or for 200 seconds.
const TEMPLATES: &str = "xackdel A G D ids 2 J J, xackdel A G ids 1 J ? D, xackdel A G D|x D|ids 1|2|0|x I, \
    xdelex A D ids 2 J J, xdelex A ids 1 J ? D, xdelex A D|x D|ids 1|2|0|x I, \
    xnack A G silent|fail|fatal ids 2 J J, xnack A G silent|fail|fatal ids 3 J J J ? force ? retrycount 0|5|-1|x, \
    xnack A G fail|x force|ids 1|ids 1|0|x I, xadd A D maxlen 1|2|3 0-* f v, xadd A minid J D ? 0-* f v, \
    xtrim A maxlen 0|1|2|3 D ? D, xtrim A delref|acked minid ~|= J ? limit 0|100, \
    xreadgroup group G U claim 0|100000 streams A >, xreadgroup group G U claim 0|100000|-1|x count 1|2 streams A >|>|0, \
    xreadgroup group G U noack claim 0|100000 streams a b > >, xread claim 0 streams A 0, \
    xclaim A G U 0|100000 J J ? idle 200000 ? justid|force, xautoclaim A G U 0|100000 0 ? count 1 ? justid, \
    xack A G J, xpending A G ? idle 100000 - + 9 ? U, xinfo groups A, xgroup delconsumer A G U";

fn blank(command: &Words, reply: &mut [&str]) {
    if [&b"xreadgroup"[..], b"xpending"].iter().any(|name| command[0].eq_ignore_ascii_case(name)) {
        // An idle time precedes a number of deliveries. That of a released entry is always -1.
        for at in 1..reply.len() {
            if reply[at].starts_with(':') && reply[at - 1].starts_with(':') && reply[at - 1] != ":-1" {
                reply[at - 1] = ANY;
            }
        }
    }
}
