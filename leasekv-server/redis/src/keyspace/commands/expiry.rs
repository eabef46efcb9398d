//! The commands for expiry times.

use super::arguments::is;
use crate::errors::Error;
use crate::keyspace::limits::CommandResult;
use crate::keyspace::storage::clock::Clock;
use crate::keyspace::storage::events::Class;
use crate::keyspace::storage::items::Items;
use crate::number::integer;
use crate::op::Op;
use crate::reply::Reply;
use crate::table::Spec;
use crate::trie::Position;

/// The unit of an expiry time in a request.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Unit {
    Seconds,
    Ms,
    UnixSeconds,
    UnixMs,
}

impl Unit {
    /// The unit of the option `EX`, `PX`, `EXAT` or `PXAT`.
    pub(super) fn named(word: &[u8]) -> Option<Unit> {
        let units = [("ex", Unit::Seconds), ("px", Unit::Ms), ("exat", Unit::UnixSeconds), ("pxat", Unit::UnixMs)];
        units.into_iter().find(|(name, _)| is(word, name)).map(|(_, unit)| unit)
    }
}

/// An expiry time in a request.
#[derive(Clone, Copy, Debug)]
pub(super) struct Expiry<'a> {
    pub(super) unit: Unit,
    pub(super) number: &'a [u8],
}

impl Expiry<'_> {
    /// Converts this expiry time to a timestamp on `clock`, in milliseconds. The result may be in the past, or even
    /// negative. `name` is the command's name, for error messages.
    pub(super) fn ms(self, clock: Clock, name: &str) -> Result<i64, Error> {
        let number = integer(self.number).ok_or(Error::NOT_INTEGER)?;
        let ms = match self.unit {
            Unit::Seconds | Unit::UnixSeconds => number.checked_mul(1000),
            Unit::Ms | Unit::UnixMs => Some(number),
        };
        let ms = match self.unit {
            Unit::Seconds | Unit::Ms => ms.and_then(|ms| ms.checked_add_unsigned(clock.ms)),
            Unit::UnixSeconds | Unit::UnixMs => ms.and_then(|ms| clock.to_signed_log_ms(ms)),
        };
        ms.ok_or_else(|| Error::invalid_expire_time(name))
    }

    /// Converts this expiry time to a timestamp on `clock`, in milliseconds. Rejects zero and negative arguments, such
    /// as `EX 0`.
    pub(super) fn positive_ms(self, clock: Clock, name: &str) -> Result<u64, Error> {
        let ms = self.ms(clock, name)?;
        match integer(self.number) {
            Some(1..) => Ok(ms.max(0) as u64),
            _ => Err(Error::invalid_expire_time(name)),
        }
    }
}

/// A Unix time in a request that is within some centuries of the latest possible one.
///
/// While the wall clock is behind the log's clock, such a time may overflow on the latter. The leader then logs the
/// latest time that does not.
pub(crate) struct FarExpiry {
    /// The number of words behind it.
    behind: usize,
    number: i64,
    unit_ms: i64,
}

impl FarExpiry {
    const MARGIN_MS: i64 = 1 << 43;

    /// `args` is a request without a prefix.
    pub(crate) fn of(spec: &Spec, args: &[&[u8]]) -> Option<FarExpiry> {
        let unit_ms = |word: &[u8]| if is(word, "pxat") { Some(1) } else { is(word, "exat").then_some(1000) };
        let last_option_from = |first| (first..args.len()).rev().find_map(|at| Some((at + 1, unit_ms(args[at])?)));
        let (at, unit_ms) = match spec.op {
            Op::Pexpireat => (2, 1),
            Op::Expireat => (2, 1000),
            Op::Set => last_option_from(3)?,
            Op::Getex | Op::Increx => last_option_from(2)?,
            Op::Msetex => last_option_from(2 + 2 * spec.keys(args).count())?,
            _ => return None,
        };
        let number = integer(args.get(at)?)?;
        let is_far = number.checked_mul(unit_ms)? > i64::MAX - FarExpiry::MARGIN_MS;
        is_far.then_some(FarExpiry { behind: args.len() - at - 1, number, unit_ms })
    }

    /// If the time overflows on `clock`, returns its position in `args` and the word to replace it.
    pub(in crate::keyspace) fn shortened(&self, args: &[&[u8]], clock: Clock) -> Option<(usize, String)> {
        let latest = i64::try_from(clock.to_unix_ms(i64::MAX.cast_unsigned())).ok()? / self.unit_ms;
        (latest < self.number).then(|| (args.len() - self.behind - 1, latest.to_string()))
    }
}

/// The conditions under which EXPIRE changes an expiry time.
#[derive(Debug, Default)]
struct Conditions {
    nx: bool,
    xx: bool,
    gt: bool,
    lt: bool,
}

fn conditions(words: &[&[u8]]) -> Result<Conditions, Error> {
    let mut conditions = Conditions::default();
    for word in words {
        let condition = match word.to_ascii_lowercase().as_slice() {
            b"nx" => &mut conditions.nx,
            b"xx" => &mut conditions.xx,
            b"gt" => &mut conditions.gt,
            b"lt" => &mut conditions.lt,
            _ => return Err(Error::new([b"ERR Unsupported option ", *word].concat())),
        };
        *condition = true;
    }
    let Conditions { nx, xx, gt, lt } = conditions;
    if nx && (xx || gt || lt) {
        return Err(Error::constant("ERR NX and XX, GT or LT options at the same time are not compatible"));
    }
    if gt && lt {
        return Err(Error::constant("ERR GT and LT options at the same time are not compatible"));
    }
    Ok(conditions)
}

impl Conditions {
    /// Whether the expiry time may change from `old_ms` to `expiry_ms`. A key without an expiry time counts as expiring
    /// later than any other.
    fn allow(&self, expiry_ms: i64, old_ms: Option<i64>) -> bool {
        let is_forbidden = (self.nx && old_ms.is_some())
            || (self.xx && old_ms.is_none())
            || (self.gt && old_ms.is_none_or(|old_ms| expiry_ms <= old_ms))
            || (self.lt && old_ms.is_some_and(|old_ms| expiry_ms >= old_ms));
        !is_forbidden
    }
}

/// Runs EXPIRE, PEXPIRE, EXPIREAT or PEXPIREAT. If the new expiry time is in the past, the key is deleted.
pub(in crate::keyspace) fn expire(items: &mut Items, spec: &Spec, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    let conditions = conditions(&args[3..])?;
    let unit = match spec.op {
        Op::Expire => Unit::Seconds,
        Op::Pexpire => Unit::Ms,
        Op::Expireat => Unit::UnixSeconds,
        _ => Unit::UnixMs,
    };
    let expiry_ms = Expiry { unit, number: args[2] }.ms(items.clock, spec.name)?;
    let position = items.locate_for_write(args[1]);
    let is_changed = items.at(&position).is_some_and(|item| {
        let old_ms = item.expiry_ms().map(|old_ms| old_ms as i64);
        conditions.allow(expiry_ms, old_ms)
    });
    if is_changed {
        set_expiry(items, args[1], position, u64::try_from(expiry_ms).unwrap_or(0));
    }
    reply.count(is_changed.into());
    Ok(())
}

/// Sets the expiry time of an existing key. If the time is in the past, the key is deleted.
pub(super) fn set_expiry(items: &mut Items, key: &[u8], position: Position, expiry_ms: u64) {
    if expiry_ms > items.clock.ms {
        items.set_expiry_ms(&position, Some(expiry_ms));
        items.notify(Class::Generic, "expire", key);
    } else {
        items.delete(position);
    }
}

pub(crate) fn persist(items: &mut Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    let position = items.locate_for_write(args[1]);
    reply.count(clear_expiry(items, args[1], &position).into());
    Ok(())
}

/// Removes the expiry time of a key. Returns whether there was one.
pub(super) fn clear_expiry(items: &mut Items, key: &[u8], position: &Position) -> bool {
    let has_expiry = items.at(position).is_some_and(|item| item.expiry_ms().is_some());
    if has_expiry {
        items.set_expiry_ms(position, None);
        items.notify(Class::Generic, "persist", key);
    }
    has_expiry
}

/// Runs TTL, PTTL, EXPIRETIME or PEXPIRETIME. The reply is -2 if the key does not exist, and -1 if it has no expiry
/// time.
pub(in crate::keyspace) fn ttl(
    items: &Items,
    spec: &Spec,
    args: &[&[u8]],
    now_ms: u64,
    reply: &mut Reply,
) -> CommandResult {
    reply.integer(match items.get(args[1]).map(|item| item.expiry_ms()) {
        None => -2,
        Some(None) => -1,
        Some(Some(expiry_ms)) => {
            let ms = match spec.op {
                Op::Ttl | Op::Pttl => expiry_ms.saturating_sub(now_ms) as i64,
                // Scripts in earlier entries may have stored the overflowed number.
                _ if !items.clock.log_version().has_capped_expiry_times() => items.clock.to_unix_ms(expiry_ms) as i64,
                _ => i64::try_from(items.clock.to_unix_ms(expiry_ms)).unwrap_or(i64::MAX),
            };
            match spec.op {
                Op::Ttl | Op::Expiretime => ms.saturating_add(500) / 1000,
                _ => ms,
            }
        }
    });
    Ok(())
}
