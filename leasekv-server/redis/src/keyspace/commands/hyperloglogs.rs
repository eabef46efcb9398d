//! The commands for strings that hold a HyperLogLog [sketch](crate::sketch).

use std::cell::RefCell;

use super::strings::{put, string};
use crate::errors::Error;
use crate::keyspace::limits::{CommandResult, Work};
use crate::keyspace::storage::item::Item;
use crate::keyspace::storage::items::Items;
use crate::reply::Reply;
use crate::sketch::{DENSE_BYTES, Registers, Sketch};

/// The number of estimates that are remembered, each with a copy of its sketch of about 12 KiB.
const REMEMBERED: usize = 128;

/// A sketch with its estimate.
type Estimated = (Box<[u8]>, i64);

thread_local! {
    /// A key's hash decides the slot.
    static ESTIMATES: RefCell<[Option<Estimated>; REMEMBERED]> = const { RefCell::new([const { None }; REMEMBERED]) };
}

fn sketch<'a>(items: &'a Items, key: &[u8]) -> Result<Option<Sketch<'a>>, Error> {
    string(items.get(key))?.map(Sketch::parse).transpose()
}

/// Replaces a key's value, and keeps its expiry time.
fn store(items: &mut Items, key: &[u8], value: &[u8]) {
    let position = items.locate_for_write(key);
    let expiry_ms = items.at(&position).and_then(Item::expiry_ms);
    put(items, &position, "pfadd", [key, value], expiry_ms);
}

/// Returns the registers of the union of the sketches at `keys`, and whether one of them is dense.
fn union(items: &Items, keys: &[&[u8]], reply: &Reply) -> Result<(Registers, bool), Error> {
    let (mut registers, mut has_dense, mut work) = (Registers::default(), false, Work::default());
    for key in keys {
        if let Some(sketch) = sketch(items, key)? {
            work.spend(DENSE_BYTES, reply)?;
            sketch.merge_into(&mut registers)?;
            has_dense |= sketch.is_dense();
        }
    }
    Ok((registers, has_dense))
}

pub(crate) fn pfadd(items: &mut Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    let old = sketch(items, args[1])?;
    let (mut is_changed, mut work) = (old.is_none(), Work::default());
    let mut sketch = old.unwrap_or_else(Sketch::empty);
    for element in &args[2..] {
        work.spend(sketch.bytes_per_addition(), reply)?;
        is_changed |= sketch.add(element)?;
    }
    if is_changed {
        let value = sketch.into_changed();
        store(items, args[1], &value);
    }
    reply.count(is_changed.into());
    Ok(())
}

/// Estimates the size of the sketch at `key`. Comparing it with a recent one is far quicker than estimating it again.
fn estimate(items: &Items, key: &[u8]) -> Result<i64, Error> {
    let Some(value) = string(items.get(key))? else {
        return Ok(0);
    };
    // Only the high bits of a hash are used.
    let slot = items.hash(key).reverse_bits() as usize % REMEMBERED;
    ESTIMATES.with_borrow_mut(|estimates| match &estimates[slot] {
        Some((known, estimate)) if **known == *value => Ok(*estimate),
        _ => Sketch::parse(value)?.estimate().inspect(|estimate| estimates[slot] = Some((value.into(), *estimate))),
    })
}

/// Runs PFCOUNT. Unlike in Redis, it does not cache its estimate in the value, because that would make it a write.
pub(crate) fn pfcount(items: &Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    reply.integer(match &args[1..] {
        [key] => estimate(items, key)?,
        keys => union(items, keys, reply)?.0.estimate(),
    });
    Ok(())
}

pub(crate) fn pfmerge(items: &mut Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    let (registers, has_dense) = union(items, &args[1..], reply)?;
    let mut sketch = sketch(items, args[1])?.unwrap_or_else(Sketch::empty);
    if has_dense {
        sketch.make_dense()?;
    }
    sketch.merge(&registers)?;
    let value = sketch.into_changed();
    store(items, args[1], &value);
    reply.ok();
    Ok(())
}
