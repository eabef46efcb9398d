//! Lua's `bit` library, and versions of Lua's `math` functions that give the same results on every machine.

use std::cell::Cell;

use mlua::{IntoLuaMulti, MultiValue, Result, Value};

use super::arguments::Arguments;
use super::host::{Function, Host};

/// Redis' generator of random numbers: the same as `lrand48` of POSIX.
#[derive(Clone, Debug)]
pub(super) struct Random(Cell<u64>);

/// The initial state of the random number generator, as in Redis.
const INITIAL_STATE: u64 = 0x1234_ABCD_330E;
const MAX_RANDOM: u64 = i32::MAX as u64;

impl Default for Random {
    fn default() -> Random {
        Random(Cell::new(INITIAL_STATE))
    }
}

impl Random {
    /// Resets the generator, so that each script gets the same numbers.
    pub(super) fn reset(&self) {
        self.0.set(INITIAL_STATE);
    }

    /// Sets all 48 bits of the state. Only the lowest ones of `state` count.
    pub(super) fn set_state(&self, state: u64) {
        self.0.set(state);
    }

    pub(super) fn seed(&self, seed: u32) {
        self.0.set(u64::from(seed) << 16 | 0x330E);
    }

    /// Returns a random number in `[0, 1)`.
    fn next(&self) -> f64 {
        let next = self.0.get().wrapping_mul(0x0005_DEEC_E66D).wrapping_add(0xB) & ((1 << 48) - 1);
        self.0.set(next);
        ((next >> 17) % MAX_RANDOM) as f64 / MAX_RANDOM as f64
    }
}

/// Gives every NaN the same bit pattern, so that a script's result does not depend on the CPU. The pattern is that of
/// `0/0` on x86.
pub(super) fn canonical_nan(number: f64) -> f64 {
    match number.is_nan() {
        true => f64::from_bits(0xfff8 << 48),
        false => number,
    }
}

macro_rules! of_one {
    ($function:path) => {
        |args, _| $function(args.number(1)?).into_lua_multi(args.lua)
    };
}

/// Replacements for Lua's `math` functions. The originals round differently on different CPUs, so replicas that run the
/// same script could diverge.
pub(super) const MATH: &[(&str, Function)] = &[
    ("acos", of_one!(libm::acos)),
    ("asin", of_one!(libm::asin)),
    ("atan", of_one!(libm::atan)),
    ("atan2", |args, _| libm::atan2(args.number(1)?, args.number(2)?).into_lua_multi(args.lua)),
    ("cos", of_one!(libm::cos)),
    ("cosh", of_one!(libm::cosh)),
    ("exp", of_one!(libm::exp)),
    ("log", of_one!(libm::log)),
    ("log10", of_one!(libm::log10)),
    ("pow", |args, _| libm::pow(args.number(1)?, args.number(2)?).into_lua_multi(args.lua)),
    ("random", random),
    ("randomseed", |args, host| {
        host.random.seed(args.int(1)? as u32);
        Ok(MultiValue::new())
    }),
    ("sin", of_one!(libm::sin)),
    ("sinh", of_one!(libm::sinh)),
    ("tan", of_one!(libm::tan)),
    ("tanh", of_one!(libm::tanh)),
];

pub(super) fn random(args: &Arguments, host: &Host) -> Result<MultiValue> {
    let random = host.random.next();
    let (low, high) = match args.count() {
        0 => return random.into_lua_multi(args.lua),
        1 => (1, args.int(1)?),
        2 => (args.int(1)?, args.int(2)?),
        _ => return Err(args.error("wrong number of arguments")),
    };
    if low > high {
        return Err(args.bad_argument(args.count(), "interval is empty"));
    }
    let span = f64::from((high - low + 1) as i32);
    ((random * span).floor() + low as f64).into_lua_multi(args.lua)
}

/// Lua's `bit` library: bitwise operations on 32-bit integers.
pub(super) const BIT: &[(&str, Function)] = &[
    ("arshift", |args, _| shift(args, |value, by| (value.cast_signed() >> by).cast_unsigned())),
    ("band", |args, _| fold(args, |a, b| a & b)),
    ("bnot", |args, _| result(args, !word(args, 1)?)),
    ("bor", |args, _| fold(args, |a, b| a | b)),
    ("bswap", |args, _| result(args, word(args, 1)?.swap_bytes())),
    ("bxor", |args, _| fold(args, |a, b| a ^ b)),
    ("lshift", |args, _| shift(args, |value, by| value << by)),
    ("rol", |args, _| shift(args, u32::rotate_left)),
    ("ror", |args, _| shift(args, u32::rotate_right)),
    ("rshift", |args, _| shift(args, |value, by| value >> by)),
    ("tobit", |args, _| result(args, word(args, 1)?)),
    ("tohex", tohex),
];

/// Rounds the argument at position `number` to an integer, and returns the low 32 bits.
fn word(args: &Arguments, number: usize) -> Result<u32> {
    /// 2^52 + 2^51. Adding it to a float leaves the rounded integer in the lowest bits of the mantissa.
    const SHIFTING: f64 = 6_755_399_441_055_744.0;
    Ok((args.number(number)? + SHIFTING).to_bits() as u32)
}

fn result(args: &Arguments, word: u32) -> Result<MultiValue> {
    Value::Integer(word.cast_signed().into()).into_lua_multi(args.lua)
}

fn fold(args: &Arguments, join: fn(u32, u32) -> u32) -> Result<MultiValue> {
    let mut value = word(args, 1)?;
    for number in 2..=args.count() {
        value = join(value, word(args, number)?);
    }
    result(args, value)
}

fn shift(args: &Arguments, shift: fn(u32, u32) -> u32) -> Result<MultiValue> {
    result(args, shift(word(args, 1)?, word(args, 2)? & 31))
}

/// `bit.tohex`: formats a number with 8 hexadecimal digits, or as many as the second argument says. A negative count
/// selects capital letters.
fn tohex(args: &Arguments, _: &Host) -> Result<MultiValue> {
    let value = word(args, 1)?;
    let digits = match args.has(2) {
        true => word(args, 2)?.cast_signed(),
        false => 8,
    };
    let count = (digits.unsigned_abs() as usize).min(8);
    let text = match digits < 0 {
        true => format!("{value:08X}"),
        false => format!("{value:08x}"),
    };
    text[8 - count..].into_lua_multi(args.lua)
}
