//! The commands that treat a string as a sequence of bits. Bit 0 is the most significant bit of the first byte, and all
//! bits beyond the end are 0.

use std::ops::Range;

use super::arguments::{integer, is, is_second_keyword, require};
use super::strings::{put, string};
use crate::errors::Error;
use crate::keyspace::limits::{CommandResult, MAX_VALUE_BYTES, TOO_LONG, Work};
use crate::keyspace::storage::events::Class;
use crate::keyspace::storage::item::Item;
use crate::keyspace::storage::items::Items;
use crate::number;
use crate::op::Op;
use crate::reply::Reply;
use crate::table::Spec;
use crate::trie::Position;

/// An integer inside a string.
#[derive(Clone, Copy, Debug)]
struct Field {
    /// The position of its most significant bit.
    offset: usize,
    /// From 1 to 64.
    bits: usize,
    is_signed: bool,
}

impl Field {
    /// Parses the offset of SETBIT or GETBIT.
    fn single_bit(offset: &[u8]) -> Result<Field, Error> {
        Ok(Field { offset: bit_offset(offset, 1)?, bits: 1, is_signed: false })
    }

    /// Parses a type such as `u16`, and an offset. `#3` is the offset of the fourth field of that type.
    fn parse(kind: &[u8], offset: &[u8]) -> Result<Field, Error> {
        let (bits, is_signed) = match kind.split_first().map(|(sign, bits)| (sign, number::integer(bits))) {
            Some((b'i', Some(bits @ 1..=64))) => (bits as usize, true),
            Some((b'u', Some(bits @ 1..=63))) => (bits as usize, false),
            _ => {
                return Err(Error::constant(
                    "ERR Invalid bitfield type. Use something like i16 u8. Note that u64 is not supported but i64 is.",
                ));
            }
        };
        let offset = match offset {
            [b'#', index @ ..] => bit_offset(index, bits)?,
            _ => bit_offset(offset, 1)?,
        };
        Ok(Field { offset, bits, is_signed })
    }

    /// The positions of the bytes that hold the field. There are at most nine.
    fn bytes(self) -> Range<usize> {
        self.offset / 8..(self.offset + self.bits).div_ceil(8)
    }

    /// Those bytes as one number.
    fn window(self, value: &[u8]) -> i128 {
        self.bytes().fold(0, |window, at| window << 8 | i128::from(value.get(at).copied().unwrap_or(0)))
    }

    /// The number of bits behind the field in its last byte.
    fn shift(self) -> usize {
        self.bytes().end * 8 - self.offset - self.bits
    }

    fn min(self) -> i128 {
        if self.is_signed { -(1 << (self.bits - 1)) } else { 0 }
    }

    fn max(self) -> i128 {
        self.min() + self.mask()
    }

    fn mask(self) -> i128 {
        (1 << self.bits) - 1
    }

    /// The field's value that has the same low bits as `number`.
    fn wrapped(self, number: i128) -> i128 {
        ((number - self.min()) & self.mask()) + self.min()
    }

    fn get(self, value: &[u8]) -> i128 {
        self.wrapped(self.window(value) >> self.shift())
    }

    /// Stores `number` in the string at `position`.
    fn set(self, items: &mut Items, position: &Position, number: i128) {
        let others = self.window(value_at(items, position)) & !(self.mask() << self.shift());
        let window = (others | (number & self.mask()) << self.shift()).to_be_bytes();
        items.overwrite(position, self.bytes().start, &window[window.len() - self.bytes().len()..]);
    }
}

/// Parses an offset that counts units of `bits` bits, and returns it in bits.
fn bit_offset(arg: &[u8], bits: usize) -> Result<usize, Error> {
    let offset = number::integer(arg).and_then(|units| usize::try_from(units).ok()?.checked_mul(bits));
    (offset.filter(|offset| offset / 8 < MAX_VALUE_BYTES))
        .ok_or(Error::constant("ERR bit offset is not an integer or out of range"))
}

fn value_at<'a>(items: &'a Items, position: &Position) -> &'a [u8] {
    string(items.at(position)).unwrap_or_default().unwrap_or_default()
}

/// Pads a string with zeros to at least `len` bytes, and creates it if it is missing. Returns its position, and whether
/// it was too short.
fn pad(items: &mut Items, key: &[u8], len: usize) -> Result<(Position, bool), Error> {
    if len > MAX_VALUE_BYTES {
        return Err(TOO_LONG);
    }
    let mut position = items.locate_for_write(key);
    let is_short = string(items.at(&position))?.is_none_or(|value| value.len() < len);
    if !position.is_occupied() {
        items.put(&position, Item::string(key, b"", None));
        position = items.locate(key);
    }
    if is_short {
        items.overwrite(&position, len, b"");
    }
    Ok((position, is_short))
}

/// The length to which SETBIT or BITFIELD pads its string, in bytes; 0 for all other requests.
pub(crate) fn padded_len(spec: &Spec, args: &[&[u8]]) -> usize {
    match (spec.op, args) {
        (Op::Setbit, [_, _, offset, _]) => Field::single_bit(offset).map_or(0, |field| field.bytes().end),
        (Op::Bitfield, [_, _, words @ ..]) => steps(words).map_or(0, |steps| written_len(&steps)),
        _ => 0,
    }
}

pub(crate) fn getbit(items: &Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    let field = Field::single_bit(args[2])?;
    reply.integer(field.get(string(items.get(args[1]))?.unwrap_or_default()) as i64);
    Ok(())
}

pub(crate) fn setbit(items: &mut Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    let field = Field::single_bit(args[2])?;
    require(matches!(args[3], b"0" | b"1"), "ERR bit is not an integer or out of range")?;
    let step = Step { field, action: Action::Set((args[3] == b"1").into()), overflow: Overflow::Wrap };
    write_steps(items, args[1], &[step], reply)
}

/// What BITFIELD does with a number that does not fit into its field.
#[derive(Clone, Copy, Debug)]
enum Overflow {
    Wrap,
    Saturate,
    Fail,
}

#[derive(Clone, Copy, Debug)]
enum Action {
    Get,
    Set(i64),
    Increment(i64),
}

/// One `GET`, `SET` or `INCRBY` of BITFIELD.
#[derive(Clone, Copy, Debug)]
struct Step {
    field: Field,
    action: Action,
    overflow: Overflow,
}

impl Step {
    /// The field's next value; `None` if the step fails.
    fn next_value(self, old: i128) -> Option<i128> {
        let field = self.field;
        let wanted = match self.action {
            Action::Get => old,
            // As in Redis, a negative number is too high for an unsigned field, not too low.
            Action::Set(new) if !field.is_signed => new.cast_unsigned().into(),
            Action::Set(new) => new.into(),
            Action::Increment(by) => old + i128::from(by),
        };
        match self.overflow {
            Overflow::Wrap => Some(field.wrapped(wanted)),
            Overflow::Saturate => Some(wanted.clamp(field.min(), field.max())),
            Overflow::Fail => (field.min()..=field.max()).contains(&wanted).then_some(wanted),
        }
    }
}

fn steps(mut words: &[&[u8]]) -> Result<Vec<Step>, Error> {
    let (mut steps, mut overflow) = (Vec::new(), Overflow::Wrap);
    loop {
        let (field, action, rest) = match words {
            [] => return Ok(steps),
            [word, kind, offset, rest @ ..] if is(word, "get") => (Field::parse(kind, offset)?, Action::Get, rest),
            [word, kind, offset, new, rest @ ..] if is(word, "set") => {
                (Field::parse(kind, offset)?, Action::Set(integer(new)?), rest)
            }
            [word, kind, offset, by, rest @ ..] if is(word, "incrby") => {
                (Field::parse(kind, offset)?, Action::Increment(integer(by)?), rest)
            }
            [word, how, rest @ ..] if is(word, "overflow") => {
                overflow = match how {
                    _ if is(how, "wrap") => Overflow::Wrap,
                    _ if is(how, "sat") => Overflow::Saturate,
                    _ if is(how, "fail") => Overflow::Fail,
                    _ => return Err(Error::constant("ERR Invalid OVERFLOW type specified")),
                };
                words = rest;
                continue;
            }
            _ => return Err(Error::SYNTAX),
        };
        steps.push(Step { field, action, overflow });
        words = rest;
    }
}

/// The length of the shortest string that has all fields which the steps write. It is 0 if they only read.
fn written_len(steps: &[Step]) -> usize {
    let writes = steps.iter().filter(|step| !matches!(step.action, Action::Get));
    writes.map(|step| step.field.bytes().end).max().unwrap_or(0)
}

fn read_steps(items: &Items, key: &[u8], steps: &[Step], reply: &mut Reply) -> CommandResult {
    let value = string(items.get(key))?.unwrap_or_default();
    steps.iter().for_each(|step| reply.integer(step.field.get(value) as i64));
    Ok(())
}

/// Runs steps of which at least one writes. As in Redis, the string is padded even for a step that fails.
fn write_steps(items: &mut Items, key: &[u8], steps: &[Step], reply: &mut Reply) -> CommandResult {
    let (position, is_padded) = pad(items, key, written_len(steps))?;
    let mut is_changed = false;
    for step in steps {
        let old = step.field.get(value_at(items, &position));
        let Some(new) = step.next_value(old) else {
            reply.null();
            continue;
        };
        if new != old {
            step.field.set(items, &position, new);
        }
        is_changed |= new != old || is_padded && !matches!(step.action, Action::Get);
        reply.integer(if matches!(step.action, Action::Increment(_)) { new } else { old } as i64);
    }
    if is_changed {
        items.notify(Class::String, "setbit", key);
    }
    Ok(())
}

pub(crate) fn bitfield(items: &mut Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    let steps = steps(&args[2..])?;
    reply.array(steps.len());
    match written_len(&steps) {
        0 => read_steps(items, args[1], &steps, reply),
        _ => write_steps(items, args[1], &steps, reply),
    }
}

pub(crate) fn bitfield_ro(items: &Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    let steps = steps(&args[2..])?;
    require(written_len(&steps) == 0, "ERR BITFIELD_RO only supports the GET subcommand")?;
    reply.array(steps.len());
    read_steps(items, args[1], &steps, reply)
}

/// Parses the optional `BYTE|BIT`, and returns the number of bits in that unit.
fn unit_bits(unit: Option<&&[u8]>) -> Result<usize, Error> {
    let is_bit = unit.map_or(Ok(false), |unit| is_second_keyword(unit, ["byte", "bit"]))?;
    Ok(if is_bit { 1 } else { 8 })
}

/// Converts inclusive bounds, in units of `unit_bits`, to positions of bits in `value`. Negative bounds count from the
/// end. As in GETRANGE, one before the start stands for 0.
fn bit_range(value: &[u8], start: i64, end: i64, unit_bits: usize) -> Range<usize> {
    let len = (value.len() * 8 / unit_bits) as i64;
    let from_start = |bound: i64| i64::max(if bound < 0 { bound + len } else { bound }, 0);
    let end = from_start(end).saturating_add(1).min(len);
    from_start(start).min(end) as usize * unit_bits..end as usize * unit_bits
}

/// Splits a range of bits into the bits before its whole bytes, those bytes, and the bits behind them.
fn split_at_bytes(bits: Range<usize>) -> [Range<usize>; 3] {
    let start = bits.start.next_multiple_of(8).min(bits.end);
    let end = (bits.end / 8 * 8).max(start);
    [bits.start..start, start / 8..end / 8, end..bits.end]
}

fn is_set(value: &[u8], at: usize) -> bool {
    value[at / 8] & 0x80 >> (at % 8) != 0
}

fn count_ones(value: &[u8], bits: Range<usize>) -> usize {
    let [before, bytes, behind] = split_at_bytes(bits);
    let (words, last_bytes) = value[bytes].as_chunks();
    let (rows, last_words) = words.as_chunks();
    let (blocks, last_rows) = rows.as_chunks();
    let in_words = last_rows.iter().flatten().chain(last_words).map(|word| u64::from_ne_bytes(*word).count_ones());
    let in_rest: u32 = in_words.chain(last_bytes.iter().map(|byte| byte.count_ones())).sum();
    let in_blocks = if blocks.is_empty() { 0 } else { ones_in_blocks(blocks) };
    in_blocks + in_rest as usize + before.chain(behind).filter(|at| is_set(value, *at)).count()
}

/// The words in a row of [`ones_in_blocks`]. The compiler processes several of them with one instruction.
const LANES: usize = 16;

/// Counts by the method of Harley and Seal: carry-save adders reduce the 16 rows of a block to one that must be counted.
fn ones_in_blocks(blocks: &[[[[u8; 8]; LANES]; 16]]) -> usize {
    // Adds two words to `sum` bit by bit, and returns the carries.
    let add = |sum: &mut u64, a: u64, b: u64| {
        let carries = a & b | (a ^ b) & *sum;
        *sum ^= a ^ b;
        carries
    };
    let [mut ones, mut twos, mut fours, mut eights, mut sixteens] = [[0_u64; LANES]; 5];
    for block in blocks {
        for lane in 0..LANES {
            let word = |row: usize| u64::from_ne_bytes(block[row][lane]);
            let mut add_two = |row| add(&mut ones[lane], word(row), word(row + 1));
            let mut add_four = |row| add(&mut twos[lane], add_two(row), add_two(row + 2));
            let mut add_eight = |row| add(&mut fours[lane], add_four(row), add_four(row + 4));
            sixteens[lane] += u64::from(add(&mut eights[lane], add_eight(0), add_eight(8)).count_ones());
        }
    }
    let count = |words: [u64; LANES]| words.iter().map(|word| word.count_ones() as usize).sum::<usize>();
    16 * sixteens.iter().sum::<u64>() as usize + 8 * count(eights) + 4 * count(fours) + 2 * count(twos) + count(ones)
}

fn find_bit(value: &[u8], bits: Range<usize>, wanted: bool) -> Option<usize> {
    let [before, bytes, behind] = split_at_bytes(bits);
    let find = |mut bits: Range<usize>| bits.find(|at| is_set(value, *at) == wanted);
    let in_bytes = || {
        let other = if wanted { 0 } else { u8::MAX };
        let words = value[bytes.clone()].as_chunks::<16>().0;
        let skipped = 16 * words.iter().take_while(|word| **word == [other; 16]).count();
        find((bytes.start + skipped) * 8..bytes.end * 8)
    };
    find(before).or_else(in_bytes).or_else(|| find(behind))
}

pub(crate) fn bitcount(items: &Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    let value = string(items.get(args[1]))?;
    // As in Redis 7.0, the arguments for a missing key are not checked.
    reply.count(match (value, &args[2..]) {
        (None, _) => 0,
        (Some(value), []) => count_ones(value, 0..value.len() * 8),
        (Some(value), [start, end] | [start, end, _]) => match (integer(start)?, integer(end)?) {
            (start, end) if start < 0 && end < start => 0,
            (start, end) => count_ones(value, bit_range(value, start, end, unit_bits(args.get(4))?)),
        },
        _ => return Err(Error::SYNTAX),
    });
    Ok(())
}

pub(crate) fn bitpos(items: &Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    let bit = integer(args[2])?;
    require(matches!(bit, 0 | 1), "ERR The bit argument must be 1 or 0.")?;
    let Some(value) = string(items.get(args[1]))? else {
        reply.integer(if bit == 1 { -1 } else { 0 });
        return Ok(());
    };
    if args.len() > 6 {
        return Err(Error::SYNTAX);
    }
    let bound = |at: usize| args.get(at).copied().map(integer).transpose();
    let (start, unit_bits, end) = (bound(3)?, unit_bits(args.get(5))?, bound(4)?);
    let bits = bit_range(value, start.unwrap_or(0), end.unwrap_or(-1), unit_bits);
    // A range without an end includes the zeros behind the string.
    let behind = (bit == 0 && end.is_none() && !bits.is_empty()).then_some(bits.end);
    reply.integer(find_bit(value, bits, bit == 1).or(behind).map_or(-1, |at| at as i64));
    Ok(())
}

fn combine(result: &mut [u8], source: &[u8], operation: impl Fn(u8, u8) -> u8) {
    result.iter_mut().zip(source).for_each(|(result, source)| *result = operation(*result, *source));
}

pub(crate) fn bitop(items: &mut Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    let add: fn(&mut Vec<u8>, &[u8]) = match args[1] {
        name if is(name, "and") => |result, source| {
            result.truncate(source.len());
            combine(result, source, |a, b| a & b);
        },
        name if is(name, "or") => |result, source| combine(result, source, |a, b| a | b),
        name if is(name, "xor") || is(name, "not") => |result, source| combine(result, source, |a, b| a ^ b),
        _ => return Err(Error::SYNTAX),
    };
    require(!is(args[1], "not") || args.len() == 4, "ERR BITOP NOT must be called with a single source key.")?;
    let sources = args[3..].iter().map(|key| Ok(string(items.get(key))?.unwrap_or_default()));
    let sources = sources.collect::<Result<Vec<&[u8]>, Error>>()?;
    let len = sources.iter().map(|source| source.len()).max().unwrap_or(0);
    // AND starts with ones, and NOT is an XOR with ones.
    let mut result = vec![if is(args[1], "and") || is(args[1], "not") { u8::MAX } else { 0 }; len];
    let mut work = Work::default();
    for source in sources {
        work.spend(source.len(), reply)?;
        add(&mut result, source);
    }
    result.resize(len, 0);
    let position = items.locate_for_write(args[2]);
    match len {
        0 => _ = items.delete(position),
        _ => put(items, &position, "set", [args[2], &result], None),
    }
    reply.count(len);
    Ok(())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn ones_are_counted_as_one_by_one(value in prop::collection::vec(any::<u8>(), 0..12_000), a: usize, b: usize) {
            let [a, b] = [a, b].map(|at| at % (8 * value.len() + 1));
            let bits = a.min(b)..a.max(b);
            assert_eq!(count_ones(&value, bits.clone()), bits.filter(|at| is_set(&value, *at)).count());
        }
    }
}
