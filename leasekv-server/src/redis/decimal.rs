//! Adds decimal numbers, with the same result as Redis.
//!
//! Redis uses the 80-bit floating-point numbers of x86 processors, which have 64 significant bits. This module emulates
//! them with big integers, so that all members get identical digits on any processor.

use num_bigint::{BigInt, BigUint, Sign};

use super::errors::Error;

const SIGNIFICANT_BITS: i64 = 64;
/// The number of decimals to which a result is rounded.
const DECIMALS: usize = 17;
/// The magnitude of a number must be below `2^MAX_BITS`, as for an `f64`.
const MAX_BITS: u64 = 1024;
/// The maximum length of an operand's text, in bytes. A formatted sum is always shorter.
const MAX_TEXT_BYTES: usize = 400;
/// The limit for the exponent in a number such as `1e5000`. Clamping to this limit does not change the result: the
/// number still overflows, or still rounds to zero.
const MAX_EXPONENT: i64 = 1000;

pub(super) const INVALID: Error = Error::constant("ERR value is not a valid float");
pub(super) const TOO_LARGE: Error = Error::constant("ERR increment would produce NaN or Infinity");

/// Adds two decimal numbers, such as `10.5` and `3e-2`. Both operands and the sum are rounded to 64 significant bits.
/// The sum is then formatted with at most 17 decimal places.
pub(super) fn sum(a: &[u8], b: &[u8]) -> Result<String, Error> {
    let (a, b) = (Fraction::parse(a).ok_or(INVALID)?, Fraction::parse(b).ok_or(INVALID)?);
    let sum = a.plus(&b);
    match [a, b, sum.clone()].iter().any(Fraction::is_too_large) {
        true => Err(TOO_LARGE),
        false => Ok(sum.text()),
    }
}

/// A floating-point number with a 64-bit mantissa, stored as an exact fraction.
#[derive(Clone, Debug)]
struct Fraction {
    numerator: BigInt,
    denominator: BigUint,
}

impl Fraction {
    /// Rounds a fraction to 64 significant bits.
    fn rounded(numerator: BigInt, denominator: BigUint) -> Fraction {
        let (sign, numerator) = numerator.into_parts();
        let divided = |bits: i64| (&numerator << (-bits).max(0), &denominator << bits.max(0));
        // Find how many low bits to round away. The fraction is between 2^(bits - 1) and 2^(bits + 1), so its leading 1
        // is bit number `bits` if the fraction is at least 2^bits, and bit number `bits - 1` otherwise.
        let bits = numerator.bits() as i64 - denominator.bits() as i64;
        let (above, below) = divided(bits);
        let insignificant = bits + i64::from(above >= below) - SIGNIFICANT_BITS;
        let (above, below) = divided(insignificant);
        let significant = BigInt::from_biguint(sign, nearest(&above, &below));
        Fraction {
            numerator: significant << insignificant.max(0),
            denominator: BigUint::from(1_u8) << (-insignificant).max(0),
        }
    }

    fn parse(text: &[u8]) -> Option<Fraction> {
        let text = str::from_utf8(text).ok()?;
        let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text);
        if ["inf", "infinity"].contains(&&*unsigned.to_ascii_lowercase()) {
            let infinity = BigInt::from(1) << MAX_BITS;
            return Some(Fraction::rounded(infinity, BigUint::from(1_u8)));
        }
        let (number, exponent) = unsigned.split_once(['e', 'E']).unwrap_or((unsigned, "0"));
        let (whole, decimals) = number.split_once('.').unwrap_or((number, ""));
        let digits = [whole, decimals].concat();
        let is_number = digits.bytes().all(|digit| digit.is_ascii_digit());
        if !is_number || text.len() > MAX_TEXT_BYTES {
            return None;
        }
        let exponent: i64 = exponent.parse().ok()?;
        let exponent = exponent.clamp(-MAX_EXPONENT, MAX_EXPONENT) - decimals.len() as i64;
        let power = |exponent: i64| BigUint::from(10_u8).pow(exponent.max(0) as u32);
        let sign = match text.starts_with('-') {
            true => Sign::Minus,
            false => Sign::Plus,
        };
        let digits = BigUint::parse_bytes(digits.as_bytes(), 10)?;
        let numerator = BigInt::from_biguint(sign, digits * power(exponent));
        Some(Fraction::rounded(numerator, power(-exponent)))
    }

    fn plus(&self, other: &Fraction) -> Fraction {
        let scaled = |a: &Fraction, b: &Fraction| &a.numerator * BigInt::from(b.denominator.clone());
        let numerator = scaled(self, other) + scaled(other, self);
        Fraction::rounded(numerator, &self.denominator * &other.denominator)
    }

    fn is_too_large(&self) -> bool {
        *self.numerator.magnitude() >= &self.denominator << MAX_BITS
    }

    /// Formats the number with up to 17 decimal places, and without an exponent.
    fn text(&self) -> String {
        let scaled = self.numerator.magnitude() * BigUint::from(10_u8).pow(DECIMALS as u32);
        let digits = nearest(&scaled, &self.denominator).to_string();
        let digits = format!("{digits:0>width$}", width = DECIMALS + 1);
        let (whole, decimals) = digits.split_at(digits.len() - DECIMALS);
        let text = format!("{whole}.{decimals}");
        let text = text.trim_end_matches('0').trim_end_matches('.');
        match self.numerator.sign() {
            Sign::Minus if text != "0" => format!("-{text}"),
            _ => text.to_owned(),
        }
    }
}

/// Rounds a fraction to the nearest integer, with ties to even.
fn nearest(numerator: &BigUint, denominator: &BigUint) -> BigUint {
    let whole = numerator / denominator;
    let twice_rest = (numerator - &whole * denominator) * 2_u8;
    match twice_rest > *denominator || twice_rest == *denominator && whole.bit(0) {
        true => whole + 1_u8,
        false => whole,
    }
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
