//! The commands for locks, counters and sessions.

use rand::RngExt;
use rand::rngs::Xoshiro256PlusPlus;
use rand::seq::IndexedRandom;

use super::Family;
use crate::redis::setting::Words;
use crate::redis::types;

pub(super) const FAMILY: Family = Family {
    name: "strings",
    command,
    reads: &["mget a b c", "pexpiretime a", "pexpiretime b", "pexpiretime c"],
    blank,
    described: "delex digest increx msetex",
};

/// [Templates](types::TEMPLATES) with the further words of [`WORDS`].
///
/// `SET … GET` gets only digests of the right length, and `SET` no time in the past: see [the differences](crate::redis).
const TEMPLATES: &str = "set K V, set K @int, set K @float, rpush c x, digest K, pexpiretime K, \
    set K V ifeq|ifne|IFNE V ? @set ? @set, set K V ifdeq|ifdne @digest ? @set ? @set, set K V ifdeq|ifdne x|@digest|, \
    set K V @set ifeq|ifne|ifdeq|ifdne @digest ? ifeq|ifne|ifdeq @digest, set K V ifne V @unit @time ? @set, \
    delex K ifeq|ifne|x V, delex K ifdeq|IFDNE @digest|@digest|x, delex K ? ifeq, \
    msetex 2 K V K V ? @set ? @unit @time ? @set, msetex 1|1|0|3|-1|x|2147483648 K V ? @unit @time ? @unit @time, \
    command getkeys msetex 1|2|2|3|0|x K V K ? V, \
    increx K ? byint @int ? lbound|ubound @int ? saturate, increx K saturate ? ubound @int ? lbound @int ? byint @int, \
    increx K byfloat @float ? lbound|ubound @float ? saturate, increx K byfloat @float saturate lbound @float ubound @float, \
    increx K @unit @time|@time|1000 ? enx ? ubound N ? byint|byfloat N, increx K enx|persist ? @unit @time, \
    increx K @increx ? @increx|1 ? @increx|1 ? @increx|1";

const WORDS: [(&str, &str); 7] = [
    ("@int", "0|1|2|5|-1|-7|10|9223372036854775807|-9223372036854775808|9223372036854775808|1.5"),
    ("@float", "0|1|-1|0.1|-0.25|1.50|5|1e3|1000000.1|1e-7|1e25|-1e25|inf|-inf|x"),
    // Those of "1", "a" and the empty string, and none.
    ("@digest", "65cd25028f98f158|65CD25028F98F158|e6c632b61e964e1f|2d06800538d394c2|zzzzzzzzzzzzzzzz"),
    ("@set", "nx|xx|XX|get|keepttl|persist"),
    ("@increx", "byint|byfloat|lbound|ubound|saturate|persist|enx|keepttl"),
    ("@unit", "ex|PX|exat|pxat"),
    ("@time", "4102444800000|4102444800001|4102444800002|0|-1|x"),
];

fn command(rng: &mut Xoshiro256PlusPlus) -> Words {
    let mut command = types::command(TEMPLATES, rng);
    for word in &mut command {
        if let Some((_, choices)) = WORDS.iter().find(|(name, _)| name.as_bytes() == word) {
            *word = Vec::from_iter(choices.split('|')).choose(rng).expect("a word").as_bytes().into();
        }
    }
    // This time is in the past as a Unix time. As a TTL, it must outlast the test.
    if let [_, _, unit, time, ..] = &mut command[..]
        && time == b"1000"
    {
        *unit = if rng.random() { "exat" } else { "pxat" }.into();
    }
    command
}

#[allow(clippy::ptr_arg, reason = "`Family` gives the signature")]
fn blank(command: &Words, reply: &mut [&str]) {
    // A script returns a double with 17 digits, as in Redis 7.0. So the digits of most fractions are compared only in RESP2.
    let is_long = |number: f64| number.abs() > 1e9 || (4.0 * number).fract() != 0.0;
    for line in
        reply.iter_mut().filter(|line| line.strip_prefix(',').and_then(|it| it.parse().ok()).is_some_and(is_long))
    {
        *line = types::ANY;
    }
    // An expiry time that counts from the present is not one of those that the requests name.
    let is_named = |line: &str| line.starts_with(":-") || line.starts_with(":410244480000");
    if command[0].eq_ignore_ascii_case(b"pexpiretime") && reply[0].starts_with(':') && !is_named(reply[0]) {
        reply[0] = types::ANY;
    }
}
