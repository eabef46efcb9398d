//! INCREX, which adds to a counter within bounds, and sets its time to live.

use std::ops::{Add, Sub};

use super::arguments::{is, require};
use super::expiry::{Expiry, Unit};
use super::strings::{put, string};
use crate::decimal::Float;
use crate::errors::Error;
use crate::keyspace::limits::CommandResult;
use crate::keyspace::storage::events::Class;
use crate::keyspace::storage::item::Item;
use crate::keyspace::storage::items::Items;
use crate::number::integer;
use crate::reply::Reply;

/// The numbers of `BYINT` or `BYFLOAT`. They have a wider range than a key's value, so that no sum overflows.
trait Number: Copy + PartialOrd + Add<Output = Self> + Sub<Output = Self> {
    const ZERO: Self;
    /// The range of a key's value.
    const LIMITS: [Self; 2];
    /// Completes "value is not" in an error.
    const DESCRIPTION: &str;
    const OVERFLOW: &str;
    const EVENT: &str;

    fn from_text(text: &[u8]) -> Option<Self>;

    /// Writes the number as a reply, and passes its text to `store`.
    fn write(self, reply: &mut Reply, store: impl FnOnce(&[u8]));

    /// `name` is for the error.
    fn parse_as(name: &str, text: &[u8]) -> Result<Self, Error> {
        Self::from_text(text).ok_or_else(|| Error::new(format!("ERR {name} is not {}", Self::DESCRIPTION)))
    }

    fn fits(self) -> bool {
        Self::LIMITS[0] <= self && self <= Self::LIMITS[1]
    }
}

impl Number for i128 {
    const ZERO: i128 = 0;
    const LIMITS: [i128; 2] = [i64::MIN as i128, i64::MAX as i128];
    const DESCRIPTION: &str = "an integer or out of range";
    const OVERFLOW: &str = "ERR applied increment would overflow";
    const EVENT: &str = "incrby";

    fn from_text(text: &[u8]) -> Option<i128> {
        integer(text).map(i128::from)
    }

    fn write(self, reply: &mut Reply, store: impl FnOnce(&[u8])) {
        reply.integer(self as i64);
        store(itoa::Buffer::new().format(self as i64).as_bytes());
    }
}

impl Number for Float {
    const ZERO: Float = Float::ZERO;
    const LIMITS: [Float; 2] = [Float::MAX.negated(), Float::MAX];
    const DESCRIPTION: &str = "a valid float";
    const OVERFLOW: &str = "ERR applied increment would be Infinity";
    const EVENT: &str = "incrbyfloat";

    fn from_text(text: &[u8]) -> Option<Float> {
        Float::parse(text)
    }

    fn write(self, reply: &mut Reply, store: impl FnOnce(&[u8])) {
        let text = self.text();
        reply.double(text.as_bytes());
        store(text.as_bytes());
    }
}

#[derive(Clone, Copy, Debug)]
enum Increment {
    Integer(i128),
    Float(Float),
}

#[derive(Debug, Default)]
struct Options<'a> {
    increment: Option<Increment>,
    lower_bound: Option<&'a [u8]>,
    upper_bound: Option<&'a [u8]>,
    saturates: bool,
    expiry: Option<Expiry<'a>>,
    persists: bool,
    /// `ENX`: `expiry` is only for a key that has no time to live.
    keeps_ttl: bool,
}

impl<'a> Options<'a> {
    /// Unlike in SET, no option may be repeated.
    fn parse(mut rest: &[&'a [u8]]) -> Result<Options<'a>, Error> {
        let mut it = Options::default();
        while let Some(word) = rest.split_off_first() {
            let has_ttl_option = it.expiry.is_some() || it.persists;
            if is(word, "saturate") && !it.saturates {
                it.saturates = true;
            } else if is(word, "enx") && !it.keeps_ttl && !it.persists {
                it.keeps_ttl = true;
            } else if is(word, "persist") && !it.keeps_ttl && !has_ttl_option {
                it.persists = true;
            } else {
                let number = *rest.split_off_first().ok_or(Error::SYNTAX)?;
                match Unit::named(word) {
                    Some(unit) if !has_ttl_option => it.expiry = Some(Expiry { unit, number }),
                    _ if is(word, "lbound") && it.lower_bound.is_none() => it.lower_bound = Some(number),
                    _ if is(word, "ubound") && it.upper_bound.is_none() => it.upper_bound = Some(number),
                    _ if is(word, "byint") && it.increment.is_none() => {
                        it.increment = Some(Increment::Integer(i128::parse_as("Increment", number)?));
                    }
                    _ if is(word, "byfloat") && it.increment.is_none() => {
                        let by = Float::parse_as("Increment", number)?;
                        require(by.fits(), "ERR BYFLOAT increment cannot be Infinity")?;
                        it.increment = Some(Increment::Float(by));
                    }
                    _ => return Err(Error::SYNTAX),
                }
            }
        }
        Ok(it)
    }
}

pub(crate) fn increx(items: &mut Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    let options = Options::parse(&args[2..])?;
    match options.increment.unwrap_or(Increment::Integer(1)) {
        Increment::Integer(by) => add(items, args[1], by, &options, reply),
        Increment::Float(by) => add(items, args[1], by, &options, reply),
    }
}

/// Replies with the new value, and with what was added.
fn add<N: Number>(items: &mut Items, key: &[u8], by: N, options: &Options, reply: &mut Reply) -> CommandResult {
    let lowest = options.lower_bound.map_or(Ok(N::LIMITS[0]), |text| N::parse_as("LBOUND", text))?;
    let highest = options.upper_bound.map_or(Ok(N::LIMITS[1]), |text| N::parse_as("UBOUND", text))?;
    require(lowest <= highest, "ERR LBOUND can't be greater than UBOUND")?;
    require(options.expiry.is_some() || !options.keeps_ttl, "ERR ENX flag requires an expiration")?;
    let expiry_ms = options.expiry.map(|it| it.positive_ms(items.clock, "increx")).transpose()?;

    let position = items.locate_for_write(key);
    let item = items.at(&position);
    let old = string(item)?.map_or(Ok(N::ZERO), |text| N::parse_as("value", text))?;
    require(old.fits(), "ERR value cannot be Infinity")?;
    reply.array(2);
    let new = match old + by {
        sum if lowest <= sum && sum <= highest => sum,
        sum if options.saturates && sum < lowest => lowest,
        _ if options.saturates => highest,
        _ => {
            old.write(reply, |_| {});
            N::ZERO.write(reply, |_| {});
            return Ok(());
        }
    };
    let added = new - old;
    require(new.fits() && added.fits(), N::OVERFLOW)?;

    let old_ms = item.and_then(Item::expiry_ms);
    let expiry_ms = expiry_ms.filter(|_| !(options.keeps_ttl && old_ms.is_some()));
    new.write(reply, |text| {
        if expiry_ms.is_some_and(|expiry_ms| expiry_ms <= items.clock.ms) {
            items.delete(position);
            return;
        }
        put(items, &position, N::EVENT, [key, text], expiry_ms.or(old_ms.filter(|_| !options.persists)));
        if expiry_ms.is_some() {
            items.notify(Class::Generic, "expire", key);
        } else if options.persists && old_ms.is_some() {
            items.notify(Class::Generic, "persist", key);
        }
    });
    added.write(reply, |_| {});
    Ok(())
}
