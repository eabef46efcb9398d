//! Lua's `struct` library. On every platform, it uses the sizes and the default byte order of Redis on x86-64.

use mlua::{IntoLuaMulti, MultiValue, Result, Value};

use super::arguments::{Arguments, number, truncated};
use super::host::{Function, Host, MAX_RESULTS, return_string};
use super::numbers::canonical_nan;

/// The maximum size of an integer, in bytes.
const MAX_INTEGER_BYTES: usize = 32;
/// The cost of parsing one byte of a format string, in steps of the script's execution budget.
const FORMAT_STEPS: usize = 10;
/// The bit pattern to write for any `f32` NaN, so that all processors produce the same bytes.
const NAN_32: u32 = 0xffc0_0000;

pub(super) const FUNCTIONS: &[(&str, Function)] = &[("pack", pack), ("size", size), ("unpack", unpack)];

/// One parsed item of a format string, such as `i4` (a 4-byte integer) or `x` (a padding byte).
struct Field {
    letter: u8,
    /// The size in bytes; 0 for strings of variable length.
    size: usize,
    alignment: usize,
    is_big_endian: bool,
}

impl Field {
    /// Returns the field's position if the previous field ends at `end`.
    fn start(&self, end: usize) -> usize {
        let mask = self.alignment - 1;
        end.saturating_add((self.alignment - (end & mask)) & mask)
    }

    fn write_number(&self, number: f64, to: &mut Vec<u8>) {
        let bits = match self.letter {
            b'f' if number.is_nan() => NAN_32.into(),
            b'f' => (number as f32).to_bits().into(),
            b'd' => canonical_nan(number).to_bits(),
            _ if number >= 2_f64.powi(64) => 0,
            _ if number >= 0.0 => number as u64,
            _ => truncated(number).cast_unsigned(),
        };
        let start = to.len();
        to.extend(bits.to_le_bytes());
        to.resize(start + self.size, 0);
        if self.is_big_endian {
            to[start..].reverse();
        }
    }

    fn read_number(&self, bytes: &[u8]) -> f64 {
        let append = |bits: u64, byte: &u8| bits << 8 | u64::from(*byte);
        let bits = match self.is_big_endian {
            true => bytes.iter().fold(0, append),
            false => bytes.iter().rfold(0, append),
        };
        match self.letter {
            b'f' => canonical_nan(f32::from_bits(bits as u32).into()),
            b'd' => canonical_nan(f64::from_bits(bits)),
            b'A'..=b'Z' => bits as f64,
            _ => {
                let unused = 64 - 8 * self.size.clamp(1, 8);
                ((bits << unused).cast_signed() >> unused) as f64
            }
        }
    }
}

/// Reads the format in the first argument.
fn fields(args: &Arguments, host: &Host) -> Result<Vec<Field>> {
    let format = args.text(1)?;
    host.budget.spend(format.len() * FORMAT_STEPS)?;
    host.budget.hold(format.len() * size_of::<Field>())?;
    let mut rest = &*format;
    let (mut is_big_endian, mut max_alignment) = (false, 1);
    let mut fields = Vec::new();
    while let Some(&letter @ 1..) = rest.split_off_first() {
        let size = match letter {
            b' ' => continue,
            b'<' | b'>' => {
                is_big_endian = letter == b'>';
                continue;
            }
            b'!' => {
                max_alignment = digits(args, &mut rest)?.unwrap_or(8);
                if !max_alignment.is_power_of_two() {
                    let text = format!("alignment {max_alignment} is not a power of 2");
                    return Err(args.error(&text));
                }
                continue;
            }
            b's' => 0,
            b'b' | b'B' | b'x' => 1,
            b'h' | b'H' => 2,
            b'f' => 4,
            b'l' | b'L' | b'T' | b'd' => 8,
            b'c' => digits(args, &mut rest)?.unwrap_or(1),
            b'i' | b'I' => digits(args, &mut rest)?.unwrap_or(4),
            _ => {
                let problem = format!("invalid format option '{}'", letter.escape_ascii());
                return Err(args.bad_argument(1, &problem));
            }
        };
        let alignment = match letter {
            b'c' => 1,
            _ if size <= MAX_INTEGER_BYTES => size.clamp(1, max_alignment),
            _ => {
                return Err(args.error(&format!("integral size {size} is larger than limit of {MAX_INTEGER_BYTES}")));
            }
        };
        fields.push(Field { letter, size, alignment, is_big_endian });
    }
    Ok(fields)
}

/// Parses the decimal number at the start of `rest`, if there is one, and advances `rest` past it.
fn digits(args: &Arguments, rest: &mut &[u8]) -> Result<Option<usize>> {
    let mut number = None;
    while let [digit @ b'0'..=b'9', after @ ..] = *rest {
        let longer = number.unwrap_or(0) * 10 + u64::from(digit - b'0');
        if i32::try_from(longer).is_err() {
            return Err(args.error("integral size overflow"));
        }
        (number, *rest) = (Some(longer), after);
    }
    Ok(number.map(|number| number as usize))
}

/// `struct.pack(format, value, ...)`.
fn pack(args: &Arguments, host: &Host) -> Result<MultiValue> {
    let mut bytes = Vec::new();
    let mut position = 1;
    for field in fields(args, host)? {
        bytes.resize(field.start(bytes.len()), 0);
        position += usize::from(field.letter != b'x');
        match field.letter {
            b'x' => bytes.push(0),
            b'c' | b's' => {
                let text = args.text(position)?;
                let part = match field.size {
                    0 => Some(&*text),
                    size => text.get(..size),
                };
                // The argument number in this error is off by one on purpose, to match Redis.
                let part = part.ok_or_else(|| args.bad_argument(position + 1, "string too short"))?;
                host.budget.spend_on_string(part.len())?;
                host.budget.hold(bytes.len() + part.len())?;
                bytes.extend_from_slice(part);
                bytes.extend((field.letter == b's').then_some(0));
            }
            _ => field.write_number(args.number(position)?, &mut bytes),
        }
    }
    return_string(args, host, &bytes)
}

/// Implements Lua's `struct.unpack(format, data, position)`. Returns the decoded values, followed by the position of
/// the first unread byte of `data`.
fn unpack(args: &Arguments, host: &Host) -> Result<MultiValue> {
    let (fields, data) = (fields(args, host)?, args.text(2)?);
    let too_short = || args.bad_argument(2, "data string too short");
    let mut at = match args.integer_or(3, 1)? {
        0 => return Err(args.bad_argument(3, "offset must be 1 or greater")),
        position => usize::try_from(position).map_err(|_| too_short())? - 1,
    };
    let mut values = MultiValue::new();
    for field in fields {
        if values.len() + args.count() > MAX_RESULTS {
            return Err(args.error("stack overflow (too many results)"));
        }
        at = field.start(at);
        let rest = data.get(at..).ok_or_else(too_short)?;
        let len = match (field.letter, field.size) {
            (b's', _) => memchr::memchr(0, rest).ok_or_else(|| args.error("unfinished string in data"))?,
            (b'c', 0) => {
                let len = values.pop_back().and_then(|len| number(args.lua, &len));
                let len = len.ok_or_else(|| args.error("format 'c0' needs a previous size"))?;
                usize::try_from(truncated(len)).map_err(|_| too_short())?
            }
            (_, size) => size,
        };
        let bytes = rest.get(..len).ok_or_else(too_short)?;
        at += len + usize::from(field.letter == b's');
        match field.letter {
            b'x' => {}
            b'c' | b's' => values.extend(return_string(args, host, bytes)?),
            _ => values.push_back(Value::Number(field.read_number(bytes))),
        }
    }
    values.push_back(Value::Number(at as f64 + 1.0));
    Ok(values)
}

/// Implements Lua's `struct.size(format)`: the length of the packed data, in bytes.
fn size(args: &Arguments, host: &Host) -> Result<MultiValue> {
    let mut end = 0;
    for field in fields(args, host)? {
        end = match (field.letter, field.size) {
            (b's', _) => return Err(args.bad_argument(1, "option 's' has no fixed size")),
            (b'c', 0) => return Err(args.bad_argument(1, "option 'c0' has no fixed size")),
            (_, size) => field.start(end).saturating_add(size),
        };
    }
    end.into_lua_multi(args.lua)
}
