//! Argument parsers that commands of several data types share. The errors match those of Redis.

use std::ops::Range;
use std::time::Duration;

use crate::errors::Error;
use crate::number::{self, float};

/// Whether an argument is this keyword, in upper or lower case.
pub(in crate::keyspace) fn is(arg: &[u8], word: &str) -> bool {
    arg.eq_ignore_ascii_case(word.as_bytes())
}

/// Returns an error with this text unless the condition holds.
pub(super) fn require(holds: bool, text: &'static str) -> Result<(), Error> {
    holds.then_some(()).ok_or(Error::constant(text))
}

pub(super) fn integer(arg: &[u8]) -> Result<i64, Error> {
    number::integer(arg).ok_or(Error::NOT_INTEGER)
}

/// Parses an integer. `text` is the error message.
pub(super) fn integer_or(arg: &[u8], text: &'static str) -> Result<i64, Error> {
    number::integer(arg).ok_or(Error::constant(text))
}

/// Parses an integer that must be at least `least`. `text` is the error message.
pub(super) fn at_least(least: usize, arg: &[u8], text: &'static str) -> Result<usize, Error> {
    usize::try_from(integer_or(arg, text)?).ok().filter(|it| *it >= least).ok_or(Error::constant(text))
}

/// Converts a limit of 0, which means unlimited, to `usize::MAX`.
pub(super) fn zero_as_unlimited(limit: usize) -> usize {
    if limit == 0 { usize::MAX } else { limit }
}

/// Parses the number of elements to pop.
pub(super) fn count(arg: &[u8]) -> Result<usize, Error> {
    at_least(0, arg, "ERR value is out of range, must be positive")
}

/// Parses an integer that may be negative, such as the count of SRANDMEMBER. Rejects `i64::MIN`, which cannot be
/// negated.
pub(super) fn signed(arg: &[u8]) -> Result<i64, Error> {
    let number = integer(arg)?;
    require(
        number != i64::MIN,
        "ERR value is out of range, value must between -9223372036854775807 and 9223372036854775807",
    )?;
    Ok(number)
}

/// Parses a choice between two keywords: `false` for the first, `true` for the second.
pub(super) fn is_second_keyword(arg: &[u8], words: [&str; 2]) -> Result<bool, Error> {
    words.iter().position(|word| is(arg, word)).map(|at| at == 1).ok_or(Error::SYNTAX)
}

/// Consumes an option's value, such as the `5` in `COUNT 5`. Fails if `rest` is empty.
pub(super) fn next_value<'a>(rest: &mut &[&'a [u8]]) -> Result<&'a [u8], Error> {
    rest.split_off_first().copied().ok_or(Error::SYNTAX)
}

/// Converts inclusive `start` and `stop` indices to a range within `len` elements. Negative indices count from the end.
pub(super) fn positions(start: i64, stop: i64, len: usize) -> Range<usize> {
    let len = len as i64;
    let from_start = |bound: i64| if bound < 0 { bound + len } else { bound };
    let start = from_start(start).clamp(0, len);
    start as usize..from_start(stop).saturating_add(1).clamp(start, len) as usize
}

/// The first `count` positions of `all`, or the last `count` if `is_at_end`. Fewer if `all` is shorter.
pub(in crate::keyspace) fn first_or_last(all: Range<usize>, count: usize, is_at_end: bool) -> Range<usize> {
    let count = count.min(all.len());
    match is_at_end {
        true => all.end - count..all.end,
        false => all.start..all.start + count,
    }
}

/// Parses the timeout of a blocking command, in seconds. Zero means no timeout.
pub(in crate::keyspace) fn timeout(arg: &[u8]) -> Result<Duration, Error> {
    let seconds = float(arg).ok_or(Error::constant("ERR timeout is not a float or out of range"))?;
    let ms = (seconds * 1000.0).ceil();
    require((0.0..i64::MAX as f64).contains(&ms), "ERR timeout is negative")?;
    Ok(Duration::from_millis(ms as u64))
}

/// The arguments of LMPOP, ZMPOP and their blocking variants.
pub(in crate::keyspace) struct MpopArgs<'a> {
    pub(crate) keys: &'a [&'a [u8]],
    pub(crate) is_at_end: bool,
    pub(crate) count: usize,
}

impl<'a> MpopArgs<'a> {
    /// Parses the request. `ends` are the keywords for the two ends of the collection, such as LEFT and RIGHT.
    pub(in crate::keyspace) fn parse(
        args: &'a [&'a [u8]],
        ends: [&str; 2],
        blocks: bool,
    ) -> Result<MpopArgs<'a>, Error> {
        let rest = &args[1 + usize::from(blocks)..];
        let keys = at_least(1, rest[0], "ERR numkeys should be greater than 0")?;
        let (keys, mut rest) = rest[1..].split_at_checked(keys).ok_or(Error::SYNTAX)?;
        let is_at_end = is_second_keyword(next_value(&mut rest)?, ends)?;
        let mut count = 1;
        if let [word, number, after @ ..] = rest
            && is(word, "count")
        {
            (count, rest) = (at_least(1, number, "ERR count should be greater than 0")?, after);
        }
        if !rest.is_empty() {
            return Err(Error::SYNTAX);
        }
        if blocks {
            timeout(args[1])?;
        }
        Ok(MpopArgs { keys, is_at_end, count })
    }
}
