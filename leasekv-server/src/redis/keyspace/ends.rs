//! The commands for expiry times.

use super::clock::Clock;
use super::items::Items;
use super::limits::Outcome;
use crate::redis::errors::Error;
use crate::redis::number::integer;
use crate::redis::reply::Reply;
use crate::redis::table::{Command, Spec};
use crate::trie::Place;

/// The unit of an expiry time in a request.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Unit {
    Seconds,
    Ms,
    SecondsSince1970,
    MsSince1970,
}

/// An expiry time in a request.
#[derive(Clone, Copy, Debug)]
pub(super) struct End<'a> {
    pub(super) unit: Unit,
    pub(super) number: &'a [u8],
}

impl End<'_> {
    /// Converts this expiry time to a timestamp on `clock`, in milliseconds. The result may be in the past, or even
    /// negative. `name` is the command's name, for error messages.
    fn ms(self, clock: Clock, name: &str) -> Result<i64, Error> {
        let number = integer(self.number).ok_or(Error::NOT_INTEGER)?;
        let ms = match self.unit {
            Unit::Seconds | Unit::SecondsSince1970 => number.checked_mul(1000),
            Unit::Ms | Unit::MsSince1970 => Some(number),
        };
        let ms = match self.unit {
            Unit::Seconds | Unit::Ms => ms.and_then(|ms| ms.checked_add_unsigned(clock.ms)),
            Unit::SecondsSince1970 | Unit::MsSince1970 => ms.and_then(|ms| clock.of_log(ms)),
        };
        ms.ok_or_else(|| Error::invalid_expire_time(name))
    }

    /// Converts this expiry time to a timestamp on `clock`, in milliseconds. Rejects zero and negative arguments, such
    /// as `EX 0`.
    pub(super) fn in_future(self, clock: Clock, name: &str) -> Result<u64, Error> {
        let ms = self.ms(clock, name)?;
        match integer(self.number) {
            Some(1..) => Ok(ms.max(0) as u64),
            _ => Err(Error::invalid_expire_time(name)),
        }
    }
}

/// The conditions under which EXPIRE changes an expiry time.
#[derive(Debug, Default)]
struct Conditions {
    none: bool,
    any: bool,
    later: bool,
    earlier: bool,
}

fn conditions(words: &[&[u8]]) -> Result<Conditions, Error> {
    let mut conditions = Conditions::default();
    for word in words {
        let condition = match word.to_ascii_lowercase().as_slice() {
            b"nx" => &mut conditions.none,
            b"xx" => &mut conditions.any,
            b"gt" => &mut conditions.later,
            b"lt" => &mut conditions.earlier,
            _ => return Err(Error::new([b"ERR Unsupported option ", *word].concat())),
        };
        *condition = true;
    }
    let Conditions {
        none,
        any,
        later,
        earlier,
    } = conditions;
    if none && (any || later || earlier) {
        return Err(Error::constant(
            "ERR NX and XX, GT or LT options at the same time are not compatible",
        ));
    }
    if later && earlier {
        return Err(Error::constant(
            "ERR GT and LT options at the same time are not compatible",
        ));
    }
    Ok(conditions)
}

impl Conditions {
    /// Whether the expiry time may change from `old_ms` to `end_ms`. A key without an expiry time counts as expiring
    /// later than any other.
    fn allow(&self, end_ms: i64, old_ms: Option<i64>) -> bool {
        let is_forbidden = (self.none && old_ms.is_some())
            || (self.any && old_ms.is_none())
            || (self.later && old_ms.is_none_or(|old_ms| end_ms <= old_ms))
            || (self.earlier && old_ms.is_some_and(|old_ms| end_ms >= old_ms));
        !is_forbidden
    }
}

/// Runs EXPIRE, PEXPIRE, EXPIREAT or PEXPIREAT. If the new expiry time is in the past, the key is deleted.
pub(super) fn expire(items: &mut Items, spec: &Spec, args: &[&[u8]], reply: &mut Reply) -> Outcome {
    let conditions = conditions(&args[3..])?;
    let unit = match spec.command {
        Command::Expire => Unit::Seconds,
        Command::Pexpire => Unit::Ms,
        Command::Expireat => Unit::SecondsSince1970,
        _ => Unit::MsSince1970,
    };
    let end_ms = End {
        unit,
        number: args[2],
    }
    .ms(items.clock, spec.name)?;
    let place = items.place(args[1]);
    let is_changed = items.at(&place).is_some_and(|item| {
        let old_ms = item.end_ms().map(|old_ms| old_ms as i64);
        conditions.allow(end_ms, old_ms)
    });
    if is_changed {
        end_at(items, place, u64::try_from(end_ms).unwrap_or(0));
    }
    reply.count(is_changed.into());
    Ok(())
}

/// Sets the expiry time of an existing key. If the time is in the past, the key is deleted.
pub(super) fn end_at(items: &mut Items, place: Place, end_ms: u64) {
    match end_ms > items.clock.ms {
        true => items.change(&place, |item| item.set_end_ms(Some(end_ms))),
        false => drop(items.remove(place)),
    }
}

pub(crate) fn persist(items: &mut Items, args: &[&[u8]], reply: &mut Reply) -> Outcome {
    let place = items.place(args[1]);
    reply.count(end_never(items, &place).into());
    Ok(())
}

/// Removes the expiry time of a key. Returns whether there was one.
pub(super) fn end_never(items: &mut Items, place: &Place) -> bool {
    let has_end = items.at(place).is_some_and(|item| item.end_ms().is_some());
    if has_end {
        items.change(place, |item| item.set_end_ms(None));
    }
    has_end
}

/// Runs TTL, PTTL, EXPIRETIME or PEXPIRETIME. The reply is -2 if the key does not exist, and -1 if it has no expiry
/// time.
pub(super) fn ttl(
    items: &Items,
    spec: &Spec,
    args: &[&[u8]],
    now_ms: u64,
    reply: &mut Reply,
) -> Outcome {
    reply.integer(match items.get(args[1]).map(|item| item.end_ms()) {
        None => -2,
        Some(None) => -1,
        Some(Some(end_ms)) => {
            let ms = match spec.command {
                Command::Ttl | Command::Pttl => end_ms.saturating_sub(now_ms) as i64,
                _ => items.clock.since_1970(end_ms) as i64,
            };
            match spec.command {
                Command::Ttl | Command::Expiretime => ms.saturating_add(500) / 1000,
                _ => ms,
            }
        }
    });
    Ok(())
}
