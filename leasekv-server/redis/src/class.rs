//! Classifies a request as a read, a plain write, or a write that needs a [trial](super::keyspace::trial).
//!
//! A request is *expensive* if it can take far more time or memory than its size shows. All members apply the log
//! without limits, so the leader must first find out that such a request ends within them.
//!
//! The class depends only on the request. The leader also gives a plain write a trial if its state demands that, as
//! when memory is short: see `Proposer::append`.

use super::database::split_prefix;
use super::keyspace::commands::expiry::FarExpiry;
use super::keyspace::commands::{bitmaps, field_ttls, scans};
use super::op::Op;
use super::table::{Kind, Spec};
use super::transaction::commands;

/// A SETBIT or BITFIELD that writes beyond this many bytes is expensive.
pub(super) const MAX_UNTRIED_PADDING: usize = 4096;
/// A PFADD with more words than this is expensive.
pub(super) const MAX_UNTRIED_WORDS: usize = 1024;
/// A transaction of more reads than this is expensive, even if none of them is.
const MAX_CHEAP_READS: usize = 64;

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Class {
    Read,
    /// It runs within a turn's time budget, or in a trial, but never while an entry is applied.
    ExpensiveRead,
    /// It is logged as it is.
    Write,
    /// The same, unless memory is short, because the reply can be larger than all keys.
    PopWithCount,
    /// It needs a trial, which moves it to the beginning of an entry.
    Flush,
    /// It needs a trial, and the log gets its outcome.
    ExpensiveWrite,
}

impl Class {
    pub fn is_read(self) -> bool {
        matches!(self, Class::Read | Class::ExpensiveRead)
    }

    pub fn is_expensive(self) -> bool {
        matches!(self, Class::ExpensiveRead | Class::ExpensiveWrite)
    }

    /// Whether an entry for this request always needs a trial.
    pub fn needs_trial(self) -> bool {
        self.is_expensive() || self == Class::Flush
    }
}

impl Spec {
    /// Classifies a request. `args` may have the prefix of a database.
    pub fn class(&self, args: &[&[u8]]) -> Class {
        let (spec, args) = self.inner(split_prefix(args).1);
        let is_expensive = match spec.op {
            // SCRIPT takes little, but it uses the leader's cache, and only a trial can log what it changes.
            Op::Script => return Class::ExpensiveWrite,
            Op::Flushdb | Op::Flushall => return Class::Flush,
            Op::Eval | Op::EvalRo | Op::Evalsha | Op::EvalshaRo | Op::Fcall | Op::FcallRo => true,
            Op::Function | Op::FunctionDelete | Op::FunctionFlush | Op::FunctionLoad => true,
            Op::Exec if spec.kind == Kind::Read => commands(args)
                .enumerate()
                .any(|(count, (spec, args))| count == MAX_CHEAP_READS || spec.class(&args).is_expensive()),
            Op::Exec => !spec.is_short_transaction() && args.get(1).is_some_and(|commands| !commands.is_empty()),
            // Only a trial can store the number of receivers with the token.
            Op::Publish | Op::Spublish => self.op == Op::Once,
            Op::Copy | Op::Keys | Op::Sort => true,
            Op::Scan | Op::TableScan => scans::has_high_count(args),
            Op::Setbit | Op::Bitfield => bitmaps::padded_len(spec, args) > MAX_UNTRIED_PADDING,
            Op::Pfadd => args.len() > MAX_UNTRIED_WORDS,
            Op::Pfcount => args.len() > 2,
            // Only a trial can shorten such a time.
            Op::Set | Op::Getex | Op::Increx | Op::Msetex | Op::Expireat | Op::Pexpireat => {
                FarExpiry::of(spec, args).is_some()
            }
            Op::Hgetex => field_ttls::may_repeat_values(args),
            // Each new pending entry counts with the name of its group.
            Op::Xnack => args.iter().skip(4).any(|word| word.eq_ignore_ascii_case(b"force")),
            _ => spec.is_always_expensive,
        };
        match self.kind {
            Kind::Write if is_expensive => Class::ExpensiveWrite,
            Kind::Write if spec.properties.ends_with_count && args.len() > spec.arity.unsigned_abs().into() => {
                Class::PopWithCount
            }
            Kind::Write => Class::Write,
            _ if is_expensive => Class::ExpensiveRead,
            _ => Class::Read,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::table::{all, find, look_up};

    fn args(line: &str) -> Vec<&[u8]> {
        line.split(' ').map(str::as_bytes).collect()
    }

    #[test]
    fn the_class_is_the_same_in_any_database_and_inside_once() {
        for (line, class) in [
            ("incr n", Class::Write),
            ("lpop l", Class::Write),
            ("lpop l 2", Class::PopWithCount),
            ("zmpop 1 z min count 2", Class::PopWithCount),
            ("flushdb", Class::Flush),
            ("lrem l 0 a", Class::ExpensiveWrite),
        ] {
            for line in [line.to_owned(), format!("#3 {line}"), format!("#3 once t {line}")] {
                let args = args(&line);
                assert_eq!(look_up(split_prefix(&args).1).expect("a command").class(&args), class, "{line}");
            }
        }
        let pops = all().iter().filter(|spec| spec.kind == Kind::Write && spec.properties.ends_with_count);
        let names = Vec::from_iter(pops.map(|spec| spec.name)).join(" ");
        assert_eq!(names, "blmpop lmpop lpop rpop spop bzmpop zmpop zpopmax zpopmin zrangestore");
    }

    #[test]
    fn the_requests_that_the_manual_lists_get_a_dry_run() {
        let is_expensive =
            |line: &str| look_up(split_prefix(&args(line)).1).expect("a command").class(&args(line)).is_expensive();
        let pfadd = |count| format!("pfadd k{}", " a".repeat(count));
        for (cheap, expensive) in [
            ("setbit k 32767 1", "setbit k 32768 1"),
            ("bitfield k set u8 #4095 1 get u8 #4096", "#3 bitfield k incrby u8 #4096 1"),
            (&pfadd(1_022), &pfadd(1_023)),
            ("pfcount a", "pfcount a b"),
            ("scan 0 count 10000", "scan 0 match * COUNT 10001"),
            ("hscan k 0 count 10000", "hscan k 0 novalues count 10001"),
            ("sscan k 0", "#3 sscan k 0 count 10001"),
            ("zscan k 0", "zscan k 0 count 10001"),
            ("hgetex k fields 2 a b", "hgetex k fields 2 a a"),
            ("publish c text", "once t publish c text"),
            ("once t incr n", "#3 once t evalsha x 0"),
        ] {
            assert_eq!([cheap, expensive].map(is_expensive), [false, true], "{cheap:.40}");
        }
        let names = "eval evalsha fcall sunionstore sinterstore sdiffstore zunionstore zinterstore zdiffstore zrangestore \
                 linsert lrem xreadgroup xclaim xautoclaim copy sort bitop pfmerge function|load";
        for name in args(names) {
            assert!(find(name).expect("a command").class(&[name]).is_expensive(), "{}", name.escape_ascii());
        }
    }

    #[test]
    fn a_transaction_of_up_to_64_cheap_reads_is_cheap() {
        for (line, count, is_expensive) in [("get k", 64, false), ("get k", 65, true), ("keys *", 1, true)] {
            let mut packed = Vec::new();
            (0..count).for_each(|_| crate::pack(&args(line), &mut packed));
            assert_eq!(
                crate::transaction::EXEC_READS.class(&[b"exec", &packed]).is_expensive(),
                is_expensive,
                "{count} of {line}"
            );
        }
    }
}
