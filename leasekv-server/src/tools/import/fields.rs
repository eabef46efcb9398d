//! Represents hash fields with their TTLs for an import, and compares them with the target's replies. No I/O.
//!
//! The *source* is the Redis that is copied, and the *target* is the cluster that receives the keys. Expiry times are
//! on the *import's clock*, [`now_ms`].
//!
//! A field expires on the two sides at slightly different times, and Redis counts an expired field in `HLEN` until it
//! has removed it. So different lengths do not prove that two hashes differ. Instead, each of the source's fields is
//! looked up in the target, where it may be missing only if it is about to expire. A [`Tally`] counts the matches, to
//! find out whether the target could have extra fields.

use std::collections::BTreeMap;

use super::connection::{Value, now_ms};
use super::link::Arrival;

/// How much the two sides may differ in an expiry time, or in the delivery time of a stream's pending entry. Clocks
/// drift, and a failover of the target extends TTLs.
pub(super) const TOLERANCE_MS: u64 = 2_000;
/// A key or field that expires within this time may already have expired on one side.
const EXPIRY_MARGIN_MS: i64 = 250;
/// The start of the year 4000. Later expiry times are capped to this, because Valkey accepts later ones for fields than
/// Redis and the target do.
const LATEST_EXPIRY_MS: i64 = 64_060_588_800_000;
/// The reply of `HPTTL` and `HPEXPIRETIME` for a missing field.
pub(super) const MISSING: i64 = -2;

pub(super) fn are_near(a_ms: i64, b_ms: i64) -> bool {
    a_ms.abs_diff(b_ms) <= TOLERANCE_MS
}

/// Whether a key or field with this expiry time at the source may already have expired on one side.
pub(super) fn is_expiring(expiry_ms: Option<i64>) -> bool {
    expiry_ms.is_some_and(|expiry_ms| expiry_ms <= now_ms() + EXPIRY_MARGIN_MS)
}

#[derive(Debug, PartialEq)]
pub(super) struct Field {
    pub name: Vec<u8>,
    pub value: Vec<u8>,
    /// When it expires, on the import's clock.
    pub expiry_ms: Option<i64>,
}

/// How a server is asked for the TTLs of fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TtlCommand {
    /// With `HPEXPIRETIME`.
    Absolute,
    /// With `HPTTL`, for a source that refuses `TIME` or `HPEXPIRETIME`. TTLs become longer by the delay of the reply.
    Relative,
}

impl TtlCommand {
    pub(super) fn command(self) -> &'static [u8] {
        if self == TtlCommand::Absolute { b"HPEXPIRETIME" } else { b"HPTTL" }
    }

    /// Converts a number in the reply to a time on the import's clock; `None` if the field has no TTL or is missing.
    fn expiry_ms(self, reported: i64, arrival: Arrival) -> Option<i64> {
        let start_ms = if self == TtlCommand::Absolute { -arrival.clock_offset_ms } else { arrival.read_at_ms };
        (reported >= 0).then(|| reported.saturating_add(start_ms).min(LATEST_EXPIRY_MS))
    }
}

/// Builds a request such as `HPTTL key FIELDS 2 a b` from `start` and `names`, and passes its words to `take`.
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

/// Builds fields from alternating names and values. The fields have no TTLs yet.
pub(super) fn pair(words: Vec<Vec<u8>>) -> Vec<Field> {
    let mut words = words.into_iter();
    std::iter::from_fn(|| Some(Field { name: words.next()?, value: words.next()?, expiry_ms: None })).collect()
}

/// Sets the fields' expiry times from the numbers in the source's reply. Drops the fields that have expired since their
/// values were read.
pub(super) fn with_ttls(fields: Vec<Field>, reported: &[i64], timing: TtlCommand, arrival: Arrival) -> Vec<Field> {
    let unexpired = fields.into_iter().zip(reported).filter(|(_, reported)| **reported != MISSING);
    unexpired.map(|(field, reported)| Field { expiry_ms: timing.expiry_ms(*reported, arrival), ..field }).collect()
}

/// Groups the names of the fields that have a TTL by their expiry time.
pub(super) fn by_expiry(fields: &[Field]) -> BTreeMap<i64, Vec<&[u8]>> {
    let mut names = BTreeMap::<_, Vec<_>>::new();
    for (expiry_ms, name) in fields.iter().filter_map(|it| Some((it.expiry_ms?, &it.name[..]))) {
        names.entry(expiry_ms).or_default().push(name);
    }
    names
}

/// Compares `fields` with the target's reply to `HMGET`. Returns how many of them the target has, or `None` if they
/// differ. A field that is about to expire may be missing.
pub(super) fn count_equal(fields: &[Field], reply: &Value) -> Option<i64> {
    let values = Some(reply.items()).filter(|it| it.len() == fields.len())?;
    fields.iter().zip(values).try_fold(0, |count, (field, value)| match value {
        Value::Text(value) if *value == field.value => Some(count + 1),
        Value::Null if is_expiring(field.expiry_ms) => Some(count),
        _ => None,
    })
}

/// Whether the target's reply to `HPEXPIRETIME` matches the expiry times of `fields`, within the tolerance.
pub(super) fn have_same_ttls(fields: &[Field], reply: &Value, arrival: Arrival) -> bool {
    let is_same =
        |(field, reported): (&Field, i64)| match (field.expiry_ms, TtlCommand::Absolute.expiry_ms(reported, arrival)) {
            _ if reported == MISSING => is_expiring(field.expiry_ms),
            (Some(a), Some(b)) => are_near(a, b),
            (a, b) => a == b,
        };
    numbers(reply, fields.len()).is_some_and(|reported| fields.iter().zip(reported).all(is_same))
}

/// What the comparison of one hash has counted.
#[derive(Default)]
pub(super) struct Tally {
    pub source_length: i64,
    /// The target's `HLEN`, which is read before the fields.
    pub target_length: i64,
    /// The number of the source's fields that the target has.
    pub equal: i64,
}

impl Tally {
    /// Whether the counts prove that the target has no extra fields.
    pub(super) fn rules_out_extra_fields(&self) -> bool {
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
        ends_ms.iter().map(|expiry_ms| Field { name: b"f".into(), value: b"v".into(), expiry_ms: *expiry_ms }).collect()
    }

    #[test]
    fn ttls_are_converted_to_the_clock_of_the_import() {
        let convert = |timing| with_ttls(fields(&[None; 4]), &[-1, MISSING, 5_000, i64::MAX], timing, arrival(700));
        assert_eq!(convert(TtlCommand::Absolute), fields(&[None, Some(4_300), Some(LATEST_EXPIRY_MS)]));
        assert_eq!(convert(TtlCommand::Relative), fields(&[None, Some(5_130), Some(LATEST_EXPIRY_MS)]));
    }

    #[test]
    fn only_a_field_that_is_due_may_be_missing() {
        let (due, late) = (now_ms(), now_ms() + 1_000_000);
        for (expiry_ms, reported, is_same) in [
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
            let reply = Value::List(vec![Value::Integer(reported)]);
            assert_eq!(have_same_ttls(&fields(&[expiry_ms]), &reply, arrival(0)), is_same, "{expiry_ms:?} {reported}");
        }
        let reply = Value::List(vec![Value::Text(b"v".into()), Value::Null]);
        let counts = [Some(due), Some(late), None].map(|expiry_ms| count_equal(&fields(&[None, expiry_ms]), &reply));
        assert_eq!(counts, [Some(1), None, None]);
    }
}
