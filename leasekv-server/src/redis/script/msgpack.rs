//! The Lua library `cmsgpack`. Its output and errors match Redis. As in Redis, the MessagePack types `bin` and `ext`
//! are not supported.

use mlua::{MultiValue, Result, Table, Value};

use super::arguments::{Arguments, truncated};
use super::error::ScriptError;
use super::host::{Account, Function, Host, MAX_RESULTS, return_string};
use super::numbers::canonical_nan;

/// The depth at which `pack` writes `nil` instead of a table. This stops the recursion for cyclic tables.
const MAX_PACKED_DEPTH: usize = 16;
/// The maximum nesting depth that `unpack` accepts.
const MAX_UNPACKED_DEPTH: usize = 1000;
/// The cost of packing or unpacking one value, in steps. A script may only use a limited number of steps.
const VALUE_STEPS: usize = 10;

pub(super) const FUNCTIONS: &[(&str, Function)] = &[
    ("pack", pack),
    ("unpack", |args, host| unpack(args, host, 0, 0)),
    ("unpack_limit", |args, host| unpack(args, host, args.integer(2)?, args.integer_or(3, 0)?)),
    ("unpack_one", |args, host| unpack(args, host, 1, args.integer_or(2, 0)?)),
];

// MessagePack's type markers. A `FIX` marker holds the length in its low bits. The sizes of one type have consecutive
// markers: uint 16 is `UINT_8 + 1`, uint 32 is `UINT_8 + 2`, and so on.
const FIX_MAP: u8 = 0x80;
const FIX_ARRAY: u8 = 0x90;
const FIX_STR: u8 = 0xa0;
const NIL: u8 = 0xc0;
const FALSE: u8 = 0xc2;
const TRUE: u8 = 0xc3;
const FLOAT_32: u8 = 0xca;
const FLOAT_64: u8 = 0xcb;
const UINT_8: u8 = 0xcc;
const INT_8: u8 = 0xd0;
const INT_64: u8 = 0xd3;
const STR_8: u8 = 0xd9;
const ARRAY_16: u8 = 0xdc;
const MAP_16: u8 = 0xde;
const FIX_NEGATIVE: u8 = 0xe0;

fn pack(args: &Arguments, host: &Host) -> Result<MultiValue> {
    if args.count() == 0 {
        return Err(args.bad_argument(0, "MessagePack pack needs input."));
    }
    let mut writer =
        Writer { args, budget: &*host.budget, needs_order: host.is_legacy(), bytes: Vec::with_capacity(256) };
    (1..=args.count()).try_for_each(|position| writer.value(args.get(position), 0))?;
    return_string(args, host, &writer.bytes)
}

struct Writer<'a> {
    args: &'a Arguments<'a>,
    budget: &'a dyn Account,
    /// Whether keys are refused that Lua orders by their address.
    needs_order: bool,
    bytes: Vec<u8>,
}

impl Writer<'_> {
    fn value(&mut self, value: &Value, depth: usize) -> Result<()> {
        self.budget.spend(VALUE_STEPS)?;
        match value {
            Value::Boolean(false) => self.bytes.push(FALSE),
            Value::Boolean(true) => self.bytes.push(TRUE),
            Value::Integer(number) => self.number(*number as f64),
            Value::Number(number) => self.number(canonical_nan(*number)),
            Value::String(text) => {
                let text = text.as_bytes();
                self.budget.spend_on_string(text.len())?;
                match text.len() {
                    len @ ..32 => self.bytes.push(FIX_STR + len as u8),
                    len => self.narrowest(STR_8, 1, len as i64),
                }
                self.bytes.extend_from_slice(&text);
            }
            Value::Table(table) if depth < MAX_PACKED_DEPTH => self.table(table, depth + 1)?,
            _ => self.bytes.push(NIL),
        }
        Ok(self.budget.hold(self.bytes.len())?)
    }

    fn number(&mut self, number: f64) {
        let integer = truncated(number);
        if integer as f64 == number {
            match integer {
                ..-32 => self.narrowest(INT_8, 1, integer),
                -32..128 => self.bytes.push(integer as u8),
                128.. => self.narrowest(UINT_8, 1, integer),
            }
        } else if f64::from(number as f32) == number {
            self.bytes.push(FLOAT_32);
            self.bytes.extend((number as f32).to_be_bytes());
        } else {
            self.bytes.push(FLOAT_64);
            self.bytes.extend(number.to_be_bytes());
        }
    }

    /// Writes a type marker and `number`, in the smallest encoding that fits. `marker` and `width` (in bytes) describe
    /// the first encoding to try, for example `UINT_8` and 1.
    fn narrowest(&mut self, mut marker: u8, mut width: usize, number: i64) {
        let bits = match number < 0 {
            true => 65 - number.leading_ones(),
            false => 64 - number.leading_zeros(),
        };
        while 8 * width < bits as usize {
            marker += 1;
            width *= 2;
        }
        self.bytes.push(marker);
        self.bytes.extend(&number.to_be_bytes()[8 - width..]);
    }

    /// Writes a table as an array if its keys are 1 to n, and otherwise as a map.
    fn table(&mut self, table: &Table, depth: usize) -> Result<()> {
        let (mut count, mut highest) = (0, 0);
        let (mut has_only_indexes, mut has_order) = (true, true);
        // Do not stop at a key that cannot be packed, such as a table. Each visited key counts towards the script's
        // work limit, and that count must be the same on all members, although their iteration orders may differ.
        for pair in table.pairs::<Value, Value>() {
            self.budget.spend(VALUE_STEPS)?;
            count += 1;
            match pair?.0 {
                Value::Integer(index @ 1..) => highest = highest.max(index),
                Value::Integer(_) | Value::Number(_) | Value::String(_) | Value::Boolean(_) => {
                    has_only_indexes = false;
                }
                _ => (has_order, has_only_indexes) = (false, false),
            }
        }
        if !has_order && self.needs_order {
            let text = "a packed table can only have strings, numbers and booleans as keys";
            return Err(self.args.error(text));
        }
        if has_only_indexes && highest == count {
            self.collection_header(FIX_ARRAY, ARRAY_16, count);
            return (1..=count).try_for_each(|index| self.value(&table.raw_get(index)?, depth));
        }
        self.collection_header(FIX_MAP, MAP_16, count);
        table.for_each(|key: Value, value: Value| {
            self.value(&key, depth)?;
            self.value(&value, depth)
        })
    }

    fn collection_header(&mut self, short: u8, long: u8, count: i64) {
        match count {
            ..16 => self.bytes.push(short + count as u8),
            _ => self.narrowest(long, 2, count),
        }
    }
}

/// Decodes up to `limit` values, starting at byte `offset`. Returns the next offset (-1 at the end of the input),
/// followed by the values.
///
/// If `limit` and `offset` are both 0, decodes the whole input and returns only the values.
fn unpack(args: &Arguments, host: &Host, limit: i64, offset: i64) -> Result<MultiValue> {
    let text = args.text(1)?;
    let (len, shown) = (text.len(), offset as i32);
    let (Ok(limit), Ok(offset)) = (usize::try_from(limit), usize::try_from(offset)) else {
        // Printing `len` as the limit is deliberate: it matches Redis' error message.
        let text = format!("Invalid request to unpack with offset of {shown} and limit of {len}.");
        return Err(args.error(&text));
    };
    let Some(rest) = text.get(offset..) else {
        let text = format!("Start offset {shown} greater than input length {len}.");
        return Err(args.error(&text));
    };
    let takes_all = limit == 0 && offset == 0;
    let budget = &*host.budget;
    let mut reader = Reader { args, budget, rest };
    let mut values = MultiValue::new();
    while !reader.rest.is_empty() && (takes_all || values.len() < limit) {
        if values.len() + args.count() > MAX_RESULTS {
            return Err(
                args.error("stack overflow (too many return values at once; use unpack_one or unpack_limit instead.)")
            );
        }
        values.push_back(reader.value(0)?);
    }
    if !takes_all {
        values.push_front(Value::Integer(match reader.rest.len() {
            0 => -1,
            left => (len - left) as i64,
        }));
    }
    Ok(values)
}

struct Reader<'a> {
    args: &'a Arguments<'a>,
    budget: &'a dyn Account,
    /// The unread bytes.
    rest: &'a [u8],
}

impl<'a> Reader<'a> {
    fn value(&mut self, depth: usize) -> Result<Value> {
        self.budget.spend(VALUE_STEPS)?;
        let marker = self.take(1)?[0];
        let (count, is_map) = match marker {
            FIX_MAP..FIX_ARRAY => ((marker - FIX_MAP).into(), true),
            FIX_ARRAY..FIX_STR => ((marker - FIX_ARRAY).into(), false),
            ARRAY_16..MAP_16 => (self.unsigned(2 << (marker - ARRAY_16))?, false),
            MAP_16..FIX_NEGATIVE => (self.unsigned(2 << (marker - MAP_16))?, true),
            _ => return self.scalar(marker),
        };
        if depth == MAX_UNPACKED_DEPTH {
            return Err(self.args.error("Too many nested tables in input."));
        }
        // Do not preallocate the table, because Redis does not. A script could see the difference: a table's capacity
        // affects the iteration order, and the result of `#` if the table has holes.
        let table = self.args.lua.create_table()?;
        for index in 1..=count {
            let key = match is_map {
                true => self.value(depth + 1)?,
                false => Value::Number(index as f64),
            };
            let value = self.value(depth + 1)?;
            check_key(&key)?;
            self.budget.grow_table(index as usize - 1, !is_map)?;
            table.raw_set(key, value)?;
        }
        Ok(Value::Table(table))
    }

    fn scalar(&mut self, marker: u8) -> Result<Value> {
        let number = match marker {
            NIL => return Ok(Value::Nil),
            FALSE | TRUE => return Ok(Value::Boolean(marker == TRUE)),
            FIX_STR..NIL => return self.string((marker - FIX_STR).into()),
            STR_8..ARRAY_16 => {
                let len = self.unsigned(1 << (marker - STR_8))?;
                return self.string(len as usize);
            }
            ..FIX_MAP | FIX_NEGATIVE.. => marker.cast_signed().into(),
            FLOAT_32 => f32::from_bits(self.unsigned(4)? as u32).into(),
            FLOAT_64 => f64::from_bits(self.unsigned(8)?),
            // As in Redis, unsigned values of 2^63 and above wrap around to negative numbers.
            UINT_8..INT_8 => self.unsigned(1 << (marker - UINT_8))?.cast_signed() as f64,
            INT_8..=INT_64 => {
                let width = 1 << (marker - INT_8);
                let unused = 64 - 8 * width;
                ((self.unsigned(width)? << unused).cast_signed() >> unused) as f64
            }
            _ => return Err(self.args.error("Bad data format in input.")),
        };
        Ok(Value::Number(canonical_nan(number)))
    }

    fn string(&mut self, len: usize) -> Result<Value> {
        let text = self.take(len)?;
        self.budget.spend_on_string(len)?;
        self.args.lua.create_string(text).map(Value::String)
    }

    fn unsigned(&mut self, width: usize) -> Result<u64> {
        let mut bytes = [0; 8];
        bytes[8 - width..].copy_from_slice(self.take(width)?);
        Ok(u64::from_be_bytes(bytes))
    }

    fn take(&mut self, len: usize) -> Result<&'a [u8]> {
        let taken = self.rest.split_off(..len);
        taken.ok_or_else(|| self.args.error("Missing bytes in input."))
    }
}

/// Rejects nil and NaN as table keys, with the same error messages as Lua.
fn check_key(key: &Value) -> Result<()> {
    let problem = match key {
        Value::Nil => "table index is nil",
        Value::Number(number) if number.is_nan() => "table index is NaN",
        _ => return Ok(()),
    };
    Err(ScriptError::Text(problem.into()).into())
}
