//! The text of a score, and of a number that a script passes to a command, as in `redis.call('SET', 'price', 19.99)`.
//!
//! Scripts store that text, and use it in the names of keys, so it must be that of Redis 7.4 byte for byte. Redis finds
//! the digits with Grisu2 (Loitsch, "Printing Floating-Point Numbers Quickly and Accurately with Integers"). They always
//! read back as the same number, but for one number in a thousand they are not the shortest or the nearest. So Rust's
//! own formatting does not serve: it gives `1e23`, and Redis `99999999999999990000000`.

use std::sync::LazyLock;

use num_bigint::BigUint;
use smallvec::SmallVec;

/// Whole numbers up to this magnitude are written with all their digits.
const MAX_EXACT: f64 = (1_u64 << 62) as f64;

/// 10^`decimal`, rounded to `mantissa` × 2^`binary`. The mantissa's highest bit is set.
struct Power {
    decimal: i32,
    mantissa: u64,
    binary: i32,
}

/// Every eighth power of ten, in ascending order. Another choice would give other digits for a few numbers.
static POWERS: LazyLock<Vec<Power>> = LazyLock::new(|| {
    /// Makes the quotient for the lowest power longer than a mantissa.
    const SCALE: i32 = 1_280;
    let power = |decimal: i32| {
        let (one, tens) = (BigUint::from(1_u8) << SCALE, BigUint::from(10_u8).pow(decimal.unsigned_abs()));
        let scaled = if decimal < 0 { one / tens } else { one * tens };
        let excess = scaled.bits() as i32 - 64;
        let rounded = ((scaled >> (excess - 1)) + 1_u8) >> 1_u8;
        Power { decimal, mantissa: u64::try_from(rounded).expect("no power rounds up to 2^64"), binary: excess - SCALE }
    };
    (-348..=340).step_by(8).map(power).collect()
});

/// Passes the text of `number` to `write`.
pub(super) fn with_text(number: f64, write: impl FnOnce(&[u8])) {
    // Lua's -0 becomes 0, because commands take no "-0" for an integer.
    if number.abs() <= MAX_EXACT && number as i64 as f64 == number {
        return write(itoa::Buffer::new().format(number as i64).as_bytes());
    }
    // A NaN's sign depends on the processor, so it always gets that of x86.
    let sign = if number.is_nan() || number < 0.0 { "-" } else { "" };
    if !number.is_finite() {
        return write([sign, if number.is_nan() { "nan" } else { "inf" }].concat().as_bytes());
    }
    let ((digits, exponent), mut buffer) = (grisu2(number.abs()), itoa::Buffer::new());
    let digits = buffer.format(digits);
    // How many digits stand before the decimal point. It is negative if zeros follow the point.
    let whole = digits.len() as i32 + exponent;
    let zeros = |count: i32| &"0000000"[..count.unsigned_abs() as usize];
    let mut power = itoa::Buffer::new();
    let parts: &[&str] = if (0..8).contains(&exponent) {
        &[sign, digits, zeros(exponent)]
    } else if exponent >= 0 || exponent <= -7 && (whole - 1).abs() >= 4 {
        let (point, e) = (if digits.len() > 1 { "." } else { "" }, if whole > 0 { "e+" } else { "e" });
        &[sign, &digits[..1], point, &digits[1..], e, power.format(whole - 1)]
    } else if whole > 0 {
        &[sign, &digits[..whole as usize], ".", &digits[whole as usize..]]
    } else {
        &[sign, "0.", zeros(whole), digits]
    };
    let mut text = SmallVec::<u8, 32>::new();
    parts.iter().for_each(|part| text.extend(part.as_bytes()));
    write(&text);
}

/// Returns `(digits, exponent)`, such that `digits` × 10^`exponent` reads back as `number`, which is finite and positive.
fn grisu2(number: f64) -> (u64, i32) {
    const HIDDEN_BIT: u64 = 1 << 52;
    let (fraction, biased) = (number.to_bits() % HIDDEN_BIT, (number.to_bits() >> 52) as i32);
    let (mantissa, binary) = if biased == 0 { (fraction, -1_074) } else { (fraction | HIDDEN_BIT, biased - 1_075) };
    // All reals from `low` to `high` round to the number. Below a power of two, the neighbour is half as far.
    let (middle, high) = (4 * mantissa, 4 * mantissa + 2);
    let low = if mantissa == HIDDEN_BIT { middle - 1 } else { middle - 2 };
    let shift = high.leading_zeros();
    // Multiply by a power of ten, so that the products have from 32 to 60 bits after the binary point.
    let point = |power: &Power| -(binary - 2 - shift as i32 + power.binary + 64);
    let power = &POWERS[POWERS.partition_point(|power| point(power) > 60)];
    let scaled = |value: u64| (u128::from(value << shift) * u128::from(power.mantissa) + (1 << 63)) >> 64;
    // A product may be wrong by one, so the interval shrinks by that.
    let (low, middle, high) = (scaled(low) + 1, scaled(middle), scaled(high) - 1);
    let point = point(power);
    let one = 1_u128 << point;

    // Take digits of `high` until they are within the interval. `rest` is what they lack, and `unit` the last one's value.
    let (mut digits, mut exponent, mut unit) = (0, 9 - power.decimal, one * 1_000_000_000);
    let (mut rest, mut width, mut to_middle) = (high, high - low, high - middle);
    loop {
        // This is `rest / unit`. Both whole parts have at most 32 bits, and such a division is several times as fast.
        let digit = (rest >> point) as u32 / (unit >> point) as u32;
        (digits, rest) = (10 * digits + u64::from(digit), rest - u128::from(digit) * unit);
        let is_before_point = exponent + power.decimal >= 0;
        if rest < width || rest == width && is_before_point {
            break;
        }
        exponent -= 1;
        match unit > one {
            true => unit = u128::from((unit >> point) as u32 / 10) << point,
            false => (rest, width, to_middle) = (10 * rest, 10 * width, 10 * to_middle),
        }
    }
    // Lower the last digit while that comes nearer to the number, and stays within the interval.
    while rest + unit <= width && (rest + unit).abs_diff(to_middle) < rest.abs_diff(to_middle) {
        (digits, rest) = (digits - 1, rest + unit);
    }
    (digits, exponent)
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    fn text(number: f64) -> String {
        let mut text = String::new();
        with_text(number, |bytes| text = bytes.escape_ascii().to_string());
        text
    }

    #[test]
    fn numbers_have_the_texts_of_redis_7_4() {
        for (number, expected) in [
            (19.99, "19.99"),
            (-0.0, "0"),
            (1e17, "100000000000000000"),
            (-MAX_EXACT, "-4611686018427387904"),
            (MAX_EXACT.next_up(), "4611686018427389000"),
            (2.0 * MAX_EXACT, "9223372036854776000"),
            (5e18, "5e+18"),
            (1e23, "99999999999999990000000"),
            (1.234_567_890_123_456_8e24, "1.2345678901234568e+24"),
            (1_234.123_456_7, "1234.1234567"),
            (12_345.123_456_7, "1.23451234567e+4"),
            (0.001_234_567, "0.001234567"),
            (0.000_123_456_7, "1.234567e-4"),
            (1e-6, "0.000001"),
            (-1e-7, "-1e-7"),
            (5e-324, "5e-324"),
            (f64::MAX, "1.7976931348623157e+308"),
            (f64::NEG_INFINITY, "-inf"),
            (f64::NAN, "-nan"),
        ] {
            assert_eq!(text(number), expected);
        }
    }

    #[test]
    fn the_text_reads_back_as_the_same_number() {
        let mut random = StdRng::seed_from_u64(1);
        for zeros in (0..53).cycle().take(50_000) {
            let number = f64::from_bits(random.random_range(0..f64::INFINITY.to_bits()) >> zeros << zeros);
            assert_eq!(text(number).parse(), Ok(number));
        }
    }
}
