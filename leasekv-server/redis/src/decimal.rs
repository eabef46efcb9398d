//! Adds decimal numbers, with the same result as Redis.
//!
//! Redis uses the 80-bit floating-point numbers of x86 processors, which have 64 significant bits. This module emulates
//! them with integers, so that all members get identical digits on any processor.

use std::cmp::Ordering;
use std::ops::{Add, Sub};

use num_bigint::BigUint;

use super::errors::Error;

const SIGNIFICANT_BITS: u32 = 64;
/// The number of decimals to which a result is rounded.
const DECIMALS: usize = 17;
/// The maximum length of an operand's text, in bytes. A formatted sum is always shorter.
const MAX_TEXT_BYTES: usize = 400;
/// The limit for the exponent in a number such as `1e5000`. Clamping to this limit does not change the result: the
/// number still overflows, or still rounds to zero.
const MAX_EXPONENT: i64 = 1000;
/// Up to this many decimals, a division of 128 bits leaves enough bits for [`Float::rounded`].
const MAX_QUICK_DECIMALS: i64 = 26;

pub(super) const INVALID: Error = Error::constant("ERR value is not a valid float");
pub(super) const TOO_LARGE: Error = Error::constant("ERR increment would produce NaN or Infinity");

/// Adds two decimal numbers, such as `10.5` and `3e-2`. Both operands and the sum are rounded to 64 significant bits.
/// The sum is then formatted with at most 17 decimal places.
pub(super) fn sum(a: &[u8], b: &[u8]) -> Result<String, Error> {
    let (a, b) = (Float::parse(a).ok_or(INVALID)?, Float::parse(b).ok_or(INVALID)?);
    let sum = a + b;
    match [a, b, sum].iter().any(|it| it.exponent > Float::MAX.exponent) {
        true => Err(TOO_LARGE),
        false => Ok(sum.text()),
    }
}

/// The number `mantissa * 2^exponent`. Unless it is [zero](Self::ZERO), the mantissa has exactly 64 bits and a sign.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Float {
    mantissa: i128,
    exponent: i64,
}

impl Float {
    /// Its exponent is below that of any other number.
    pub(super) const ZERO: Float = Float { mantissa: 0, exponent: i32::MIN as i64 };
    /// The largest number that a key may hold. It is just below 2^1024, as for an `f64`.
    pub(super) const MAX: Float = Float { mantissa: u64::MAX as i128, exponent: 1024 - SIGNIFICANT_BITS as i64 };
    const INFINITY: Float = Float { exponent: i32::MAX as i64, ..Float::MAX };

    /// Rounds `magnitude * 2^exponent`. If bits were cut off before, `magnitude` must be odd, and have 66 bits or more.
    /// It then rounds as the exact number would.
    fn rounded(magnitude: u128, exponent: i64) -> Float {
        if magnitude == 0 {
            return Float::ZERO;
        }
        let zeros = magnitude.leading_zeros();
        let mantissa = shifted_to_nearest(magnitude << zeros, SIGNIFICANT_BITS.into());
        let carry = (mantissa >> SIGNIFICANT_BITS) as u32;
        let exponent = exponent + i64::from(SIGNIFICANT_BITS + carry) - i64::from(zeros);
        Float { mantissa: (mantissa >> carry).cast_signed(), exponent }
    }

    pub(super) const fn negated(self) -> Float {
        Float { mantissa: -self.mantissa, ..self }
    }

    pub(super) fn parse(text: &[u8]) -> Option<Float> {
        if text.len() > MAX_TEXT_BYTES {
            return None;
        }
        let text = str::from_utf8(text).ok()?;
        let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text);
        let signed = |it: Float| if text.starts_with('-') { it.negated() } else { it };
        if ["inf", "infinity"].iter().any(|name| unsigned.eq_ignore_ascii_case(name)) {
            return Some(signed(Float::INFINITY));
        }
        let (number, exponent) = unsigned.split_once(['e', 'E']).unwrap_or((unsigned, "0"));
        let (whole, decimals) = number.split_once('.').unwrap_or((number, ""));
        let digits = whole.bytes().chain(decimals.bytes());
        let is_number = whole.len() + decimals.len() > 0 && digits.clone().all(|digit| digit.is_ascii_digit());
        if !is_number {
            return None;
        }
        let exponent: i64 = exponent.parse().ok()?;
        let exponent = exponent.clamp(-MAX_EXPONENT, MAX_EXPONENT) - decimals.len() as i64;
        Some(signed(Float::of_digits(digits.map(|digit| digit - b'0'), exponent)))
    }

    /// Rounds `digits * 10^exponent`, which is `digits * 5^exponent * 2^exponent`.
    fn of_digits(digits: impl Iterator<Item = u8> + Clone, exponent: i64) -> Float {
        let short = digits.clone().try_fold(0_u128, |sum, digit| sum.checked_mul(10)?.checked_add(digit.into()));
        let (quotient, has_rest, shift) = match short {
            Some(0) => return Float::ZERO,
            Some(short) if (-MAX_QUICK_DECIMALS..=0).contains(&exponent) => {
                let (above, below) = (short << short.leading_zeros(), 5_u128.pow(exponent.unsigned_abs() as u32));
                (above / below, !above.is_multiple_of(below), i64::from(short.leading_zeros()))
            }
            _ => {
                let power = |exponent: i64| BigUint::from(5_u8).pow(exponent.max(0) as u32);
                let above = digits.fold(BigUint::ZERO, |sum, digit| sum * 10_u8 + digit) * power(exponent);
                let below = power(-exponent);
                // The quotient gets 100 or 101 bits.
                let shift = 100 + below.bits().cast_signed() - above.bits().cast_signed();
                let (above, below) = (above << shift.max(0), below << (-shift).max(0));
                (
                    u128::try_from(&above / &below).expect("it has 101 bits at most"),
                    above % below != BigUint::ZERO,
                    shift,
                )
            }
        };
        Float::rounded(quotient | u128::from(has_rest), exponent - shift)
    }

    /// Formats the number with up to 17 decimal places, and without an exponent. It must not exceed [`MAX`](Self::MAX).
    pub(super) fn text(self) -> String {
        let scaled = self.mantissa.unsigned_abs() * 10_u128.pow(DECIMALS as u32);
        let mut text = match self.exponent {
            0.. => (BigUint::from(scaled) << self.exponent).to_string(),
            _ => {
                let (mut buffer, scaled) = (itoa::Buffer::new(), shifted_to_nearest(scaled, -self.exponent));
                let digits = buffer.format(scaled);
                let mut text = String::with_capacity(digits.len() + DECIMALS + 2);
                text.extend(std::iter::repeat_n('0', (DECIMALS + 1).saturating_sub(digits.len())));
                text + digits
            }
        };
        text.insert(text.len() - DECIMALS, '.');
        text.truncate(text.trim_end_matches('0').trim_end_matches('.').len());
        if self.mantissa < 0 && text != "0" {
            text.insert(0, '-');
        }
        text
    }
}

impl Add for Float {
    type Output = Float;

    fn add(self, other: Float) -> Float {
        const SPARE_BITS: i64 = 62;
        let exponent = self.exponent.max(other.exponent);
        let [a, b] = [self, other].map(|it| {
            let (wide, shift) = (it.mantissa << SPARE_BITS, (exponent - it.exponent).min(127));
            (wide >> shift) | i128::from((wide >> shift) << shift != wide)
        });
        let sum = Float::rounded((a + b).unsigned_abs(), exponent - SPARE_BITS);
        if a + b < 0 { sum.negated() } else { sum }
    }
}

impl Sub for Float {
    type Output = Float;

    fn sub(self, other: Float) -> Float {
        self.add(other.negated())
    }
}

impl PartialOrd for Float {
    fn partial_cmp(&self, other: &Float) -> Option<Ordering> {
        Some((*self - *other).mantissa.cmp(&0))
    }
}

/// Rounds `number / 2^bits` to the nearest integer, with ties to even. `bits` is positive.
fn shifted_to_nearest(number: u128, bits: i64) -> u128 {
    if bits > 128 {
        return 0;
    }
    let halves = number >> (bits - 1);
    let is_tie = halves << (bits - 1) == number;
    halves / 2 + u128::from(halves % 2 == 1 && (!is_tie || halves % 4 == 3))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sum_of(a: &str, b: &str) -> String {
        let sum = sum(a.as_bytes(), b.as_bytes());
        sum.unwrap_or_else(|error| error.to_string())
    }

    /// This test has fixed examples. `tests/redis` also compares the sums of random numbers with a real Redis.
    #[test]
    fn sums_are_rounded_like_80_bit_floating_point_numbers() {
        assert_eq!(sum_of("10.50", "0.1"), "10.6");
        assert_eq!(sum_of("5.0e3", "2.0e2"), "5200");
        assert_eq!(sum_of("3", "1.000000000000000005"), "4.00000000000000001");
        assert_eq!(sum_of("18446744073709551616", "1"), "18446744073709551616");
        assert_eq!(sum_of("0", "-1e-18"), "0");
        assert_eq!(sum_of("0", "0.000003814697265625"), "0.00000381469726562");
    }

    #[test]
    fn numbers_out_of_range_are_refused() {
        let (large, invalid) = (TOO_LARGE.to_string(), INVALID.to_string());
        assert_eq!(sum_of("1.5e308", "0").len(), 309);
        for (a, b) in [("1e308", "1e308"), ("2e308", "-2e308"), ("1", "-inf"), ("1e999999", "0")] {
            assert_eq!(sum_of(a, b), large, "{a} {b}");
        }
        let long = "0".repeat(MAX_TEXT_BYTES + 1);
        for text in ["", ".", "+", "--1", "1e", "1e1.5", "1_0", " 1", "1 ", "nan", "0x1", "é", &long] {
            assert_eq!(sum_of(text, "1"), invalid, "{text:?}");
        }
    }
}
