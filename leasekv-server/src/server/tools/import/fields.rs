//! The fields of a hash with their lifetimes, and how the replies of the target are compared with them. No I/O.
//!
//! A field expires on the two sides at slightly different times, and Redis counts it in `HLEN` until it has removed it. So
//! different lengths alone are no difference.

use std::collections::BTreeMap;

use super::connection::{Value, now_ms};
use super::link::Arrival;

/// How much two lifetimes or delivery times may differ. Clocks drift, and a failover prolongs lifetimes.
pub(super) const TOLERANCE_MS: u64 = 2_000;
/// What expires within this time may have expired on one side already.
const EXPIRY_MARGIN_MS: i64 = 250;
/// The start of the year 4000. Valkey lets a field live for longer than Redis and the target do.
const LATEST_END_MS: i64 = 64_060_588_800_000;
/// The reply of `HPTTL` and `HPEXPIRETIME` for a missing field.
pub(super) const MISSING: i64 = -2;

pub(super) fn are_near(a_ms: i64, b_ms: i64) -> bool {
    a_ms.abs_diff(b_ms) <= TOLERANCE_MS
}

/// Whether what ends at this time at the source may have expired on one side already.
pub(super) fn is_expiring(end_ms: Option<i64>) -> bool {
    end_ms.is_some_and(|end_ms| end_ms <= now_ms() + EXPIRY_MARGIN_MS)
}

#[derive(Debug, PartialEq)]
pub(super) struct Field {
    pub name: Vec<u8>,
    pub value: Vec<u8>,
    /// When it expires, on the import's clock.
    pub end_ms: Option<i64>,
}

/// How a server is asked for the lifetimes of fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Timing {
    Absolute,
    /// For a source that does not tell its time. Lifetimes become longer by the delay of the reply.
    Relative,
}

impl Timing {
    pub(super) fn command(self) -> &'static [u8] {
        if self == Timing::Absolute { b"HPEXPIRETIME" } else { b"HPTTL" }
    }

    /// Converts a number in the reply to a time on the import's clock.
    fn end_ms(self, told: i64, arrival: Arrival) -> Option<i64> {
        let start_ms = if self == Timing::Absolute { -arrival.clock_offset_ms } else { arrival.read_at_ms };
        (told >= 0).then(|| told.saturating_add(start_ms).min(LATEST_END_MS))
    }
}

/// Makes a request that begins with `start` and names fields, such as `HPTTL key FIELDS 2 a b`.
pub(super) fn request<W: AsRef<[u8]>, T>(start: &[&[u8]], names: &[W], take: impl FnOnce(&[&[u8]]) -> T) -> T {
    let mut count = itoa::Buffer::new();
    let mut words = [start, &[b"FIELDS", count.format(names.len()).as_bytes()]].concat();
    words.extend(names.iter().map(W::as_ref));
    take(&words)
}

/// The numbers in a reply about `count` fields; `None` for any other reply.
pub(super) fn numbers(reply: &Value, count: usize) -> Option<Vec<i64>> {
    reply.items().iter().map(Value::integer).collect::<Option<Vec<_>>>().filter(|all| all.len() == count)
}

/// Pairs names and values. The fields have no lifetimes yet.
pub(super) fn pair(words: Vec<Vec<u8>>) -> Vec<Field> {
    let mut words = words.into_iter();
    std::iter::from_fn(|| Some(Field { name: words.next()?, value: words.next()?, end_ms: None })).collect()
}

/// Adds the lifetimes that the source has `told`, and drops the fields that have expired since they were read.
pub(super) fn with_lifetimes(fields: Vec<Field>, told: &[i64], timing: Timing, arrival: Arrival) -> Vec<Field> {
    let living = fields.into_iter().zip(told).filter(|(_, told)| **told != MISSING);
    living.map(|(field, told)| Field { end_ms: timing.end_ms(*told, arrival), ..field }).collect()
}

/// The names of the fields that expire, by their time.
pub(super) fn by_end(fields: &[Field]) -> BTreeMap<i64, Vec<&[u8]>> {
    let mut names = BTreeMap::<_, Vec<_>>::new();
    for (end_ms, name) in fields.iter().filter_map(|it| Some((it.end_ms?, &it.name[..]))) {
        names.entry(end_ms).or_default().push(name);
    }
    names
}

/// Compares the target's reply to `HMGET`. Returns the number of fields that it has, or `None` for a difference.
pub(super) fn count_equal(fields: &[Field], reply: &Value) -> Option<i64> {
    let values = Some(reply.items()).filter(|it| it.len() == fields.len())?;
    fields.iter().zip(values).try_fold(0, |count, (field, value)| match value {
        Value::Text(value) if *value == field.value => Some(count + 1),
        Value::Null if is_expiring(field.end_ms) => Some(count),
        _ => None,
    })
}

/// Compares the target's reply to `HPEXPIRETIME`.
pub(super) fn have_same_lifetimes(fields: &[Field], reply: &Value, arrival: Arrival) -> bool {
    let is_same = |(field, told): (&Field, i64)| match (field.end_ms, Timing::Absolute.end_ms(told, arrival)) {
        _ if told == MISSING => is_expiring(field.end_ms),
        (Some(a), Some(b)) => are_near(a, b),
        (a, b) => a == b,
    };
    numbers(reply, fields.len()).is_some_and(|told| fields.iter().zip(told).all(is_same))
}

/// What the comparison of one hash has counted.
#[derive(Default)]
pub(super) struct Tally {
    /// Whether the target lacks the key. That is no difference if all fields have expired.
    pub is_missing: bool,
    pub source_length: i64,
    /// It is read before the fields.
    pub target_length: i64,
    /// The number of the source's fields that the target has.
    pub equal: i64,
}

impl Tally {
    /// Whether the target is known to have no further fields.
    pub(super) fn is_even(&self) -> bool {
        self.source_length == self.target_length && self.equal == self.target_length
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn arrival(clock_offset_ms: i64) -> Arrival {
        Arrival { at_ms: 100, read_at_ms: 130, clock_offset_ms, bytes: 0 }
    }

    fn fields(ends_ms: &[Option<i64>]) -> Vec<Field> {
        ends_ms.iter().map(|end_ms| Field { name: b"f".into(), value: b"v".into(), end_ms: *end_ms }).collect()
    }

    #[test]
    fn lifetimes_are_converted_to_the_clock_of_the_import() {
        let convert =
            |timing| with_lifetimes(fields(&[None; 4]), &[-1, MISSING, 5_000, i64::MAX], timing, arrival(700));
        assert_eq!(convert(Timing::Absolute), fields(&[None, Some(4_300), Some(LATEST_END_MS)]));
        assert_eq!(convert(Timing::Relative), fields(&[None, Some(5_130), Some(LATEST_END_MS)]));
    }

    #[test]
    fn only_a_field_that_is_due_may_be_missing() {
        let (due, late) = (now_ms(), now_ms() + 1_000_000);
        for (end_ms, told, is_same) in [
            (None, -1, true),
            (None, MISSING, false),
            (None, late, false),
            (Some(late), late + 1_000, true),
            (Some(late), late + 3_000, false),
            (Some(late), -1, false),
            (Some(late), MISSING, false),
            (Some(due), MISSING, true),
            (Some(due), -1, false),
        ] {
            let reply = Value::List(vec![Value::Integer(told)]);
            assert_eq!(have_same_lifetimes(&fields(&[end_ms]), &reply, arrival(0)), is_same, "{end_ms:?} {told}");
        }
        let reply = Value::List(vec![Value::Text(b"v".into()), Value::Null]);
        let counts = [Some(due), Some(late), None].map(|end_ms| count_equal(&fields(&[None, end_ms]), &reply));
        assert_eq!(counts, [Some(1), None, None]);
    }
}
