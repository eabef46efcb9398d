//! The Lua library `cmsgpack`. Its output and errors match Redis. As in Redis, the MessagePack types `bin` and `ext`
//! are not supported.

use mlua::{MultiValue, Result, Value};

use super::arguments::{Arguments, truncated};
use super::error::ScriptError;
use super::handles::Handles;
use super::host::{Account, Function, Host, MAX_RESULTS, return_string};
use super::numbers::canonical_nan;
use super::stack::{self, Item, RawStack, Table};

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
    let (budget, handles) = (&*host.budget, Handles::of(args.lua, host));
    let mut writer = Writer { args, budget, handles, needs_order: host.is_legacy(), bytes: Vec::with_capacity(256) };
    (1..=args.count()).try_for_each(|position| stack::read(args.lua, args.get(position), |it| writer.value(it, 0)))?;
    return_string(args, host, &writer.bytes)
}

struct Writer<'a> {
    args: &'a Arguments<'a>,
    budget: &'a dyn Account,
    handles: Handles<'a>,
    /// Whether keys are refused that Lua orders by their address.
    needs_order: bool,
    bytes: Vec<u8>,
}

impl Writer<'_> {
    fn value(&mut self, value: Item, depth: usize) -> Result<()> {
        self.budget.spend(VALUE_STEPS)?;
        match value {
            Item::Boolean(false) => self.bytes.push(FALSE),
            Item::Boolean(true) => self.bytes.push(TRUE),
            Item::Number(number) => self.number(canonical_nan(number)),
            Item::String(text) => {
                self.budget.spend_on_string(text.len())?;
                match text.len() {
                    len @ ..32 => self.bytes.push(FIX_STR + len as u8),
                    len => self.narrowest(STR_8, 1, len as i64),
                }
                self.bytes.extend_from_slice(text);
            }
            Item::Table(table) if depth < MAX_PACKED_DEPTH => self.table(table, depth + 1)?,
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
    fn table(&mut self, table: Table, depth: usize) -> Result<()> {
        let (mut count, mut highest) = (0, 0);
        let (mut has_only_indexes, mut has_order) = (true, true);
        // Do not stop at a key that cannot be packed, such as a table. Each visited key counts towards the script's
        // work limit, and that count must be the same on all members, although their iteration orders may differ.
        self.handles.pairs(table, |key, _| {
            count += 1;
            match (key.as_index(), key) {
                (Some(index), _) => highest = highest.max(index),
                (_, Item::Number(_) | Item::String(_) | Item::Boolean(_)) => has_only_indexes = false,
                _ => (has_order, has_only_indexes) = (false, false),
            }
            Ok(self.budget.spend(VALUE_STEPS)?)
        })?;
        if !has_order && self.needs_order {
            let text = "a packed table can only have strings, numbers and booleans as keys";
            return Err(self.args.error(text));
        }
        if has_only_indexes && highest == count {
            self.collection_header(FIX_ARRAY, ARRAY_16, count);
            return (1..=count as usize).try_for_each(|at| self.handles.element(table, at, |it| self.value(it, depth)));
        }
        self.collection_header(FIX_MAP, MAP_16, count);
        self.handles.pairs(table, |key, value| {
            self.value(key, depth)?;
            self.value(value, depth)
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
    let mut reader =
        Reader { args, budget: &*host.budget, handles: Handles::of(args.lua, host), held: Vec::new(), rest };
    let mut values = MultiValue::new();
    while !reader.rest.is_empty() && (takes_all || values.len() < limit) {
        if values.len() + args.count() > MAX_RESULTS {
            return Err(
                args.error("stack overflow (too many return values at once; use unpack_one or unpack_limit instead.)")
            );
        }
        values.push_back(stack::build(args.lua, |to| reader.value(0, to).map(|()| reader.held.clear()))?);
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
    handles: Handles<'a>,
    /// The handles of the values on the stack.
    held: Vec<Value>,
    /// The unread bytes.
    rest: &'a [u8],
}

impl<'a> Reader<'a> {
    /// Pushes the next value. It calls itself for each level, so the other work is in functions of its own.
    fn value(&mut self, depth: usize, to: &mut RawStack) -> Result<()> {
        let (count, is_map) = self.begin(depth, to)?;
        self.hold(to.peek(0))?;
        let held = self.held.len();
        for index in 1..=count {
            match is_map {
                true => self.value(depth + 1, to)?,
                false => to.push_number(index as f64),
            }
            self.value(depth + 1, to)?;
            self.store(index, is_map, to)?;
            self.held.truncate(held);
        }
        Ok(())
    }

    /// Pushes a scalar or an empty table. Returns the number of elements that follow, and whether they have keys.
    fn begin(&mut self, depth: usize, to: &mut RawStack) -> Result<(u64, bool)> {
        self.budget.spend(VALUE_STEPS)?;
        let marker = self.take(1)?[0];
        let contents = match marker {
            FIX_MAP..FIX_ARRAY => ((marker - FIX_MAP).into(), true),
            FIX_ARRAY..FIX_STR => ((marker - FIX_ARRAY).into(), false),
            ARRAY_16..MAP_16 => (self.unsigned(2 << (marker - ARRAY_16))?, false),
            MAP_16..FIX_NEGATIVE => (self.unsigned(2 << (marker - MAP_16))?, true),
            _ => return self.scalar(marker, to).map(|()| (0, false)),
        };
        if depth == MAX_UNPACKED_DEPTH {
            return Err(self.args.error("Too many nested tables in input."));
        }
        // Do not preallocate the table, because Redis does not. A script could see the difference: a table's capacity
        // affects the iteration order, and the result of `#` if the table has holes.
        to.push_table(0, 0);
        Ok(contents)
    }

    fn hold(&mut self, item: Item) -> Result<()> {
        self.held.extend(self.handles.take(item)?);
        Ok(())
    }

    /// Pops a key and a value, which are element number `index` of the table below.
    fn store(&self, index: u64, is_map: bool, to: &mut RawStack) -> Result<()> {
        check_key(to.peek(1))?;
        self.budget.grow_table(index as usize - 1, !is_map)?;
        Ok(to.set()?)
    }

    fn scalar(&mut self, marker: u8, to: &mut RawStack) -> Result<()> {
        let number = match marker {
            NIL => {
                to.push_nil();
                return Ok(());
            }
            FALSE | TRUE => {
                to.push_boolean(marker == TRUE);
                return Ok(());
            }
            FIX_STR..NIL => return self.string((marker - FIX_STR).into(), to),
            STR_8..ARRAY_16 => {
                let len = self.unsigned(1 << (marker - STR_8))?;
                return self.string(len as usize, to);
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
        to.push_number(canonical_nan(number));
        Ok(())
    }

    fn string(&mut self, len: usize, to: &mut RawStack) -> Result<()> {
        let text = self.take(len)?;
        self.budget.spend_on_string(len)?;
        to.push_string(text);
        Ok(())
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
fn check_key(key: Item) -> Result<()> {
    let problem = match key {
        Item::Nil => "table index is nil",
        Item::Number(number) if number.is_nan() => "table index is NaN",
        _ => return Ok(()),
    };
    Err(ScriptError::Text(problem.into()).into())
}
