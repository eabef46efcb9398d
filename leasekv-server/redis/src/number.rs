//! Decimal numbers in requests and values.

use super::shortest;
use super::version::LogVersion;

/// Parses a signed decimal integer. Like Redis, it accepts no spaces, no plus sign and no leading zeros.
pub fn integer(text: &[u8]) -> Option<i64> {
    let (is_negative, digits) = match text {
        [b'-', digits @ ..] => (true, digits),
        digits => (false, digits),
    };
    match digits {
        [b'0'] if !is_negative => return Some(0),
        // Any number of 19 digits fits into an unsigned 64-bit integer.
        [b'1'..=b'9', ..] if digits.len() <= 19 => {}
        _ => return None,
    }
    let mut value = 0_u64;
    for digit in digits {
        if !digit.is_ascii_digit() {
            return None;
        }
        value = value * 10 + u64::from(digit - b'0');
    }
    match is_negative {
        true => 0_i64.checked_sub_unsigned(value),
        false => i64::try_from(value).ok(),
    }
}

/// Parses a score or a timeout. Like Redis, it accepts `inf`, and rejects NaN and out-of-range numbers such as `1e999`
/// or `1e-999`.
pub(super) fn float(text: &[u8]) -> Option<f64> {
    let number: f64 = str::from_utf8(text).ok()?.parse().ok()?;
    let mut mantissa = text.iter().take_while(|byte| !byte.eq_ignore_ascii_case(&b'e'));
    let is_out_of_range = (number.is_infinite() || number == 0.0) && mantissa.any(|byte| matches!(byte, b'1'..=b'9'));
    (!number.is_nan() && !is_out_of_range).then_some(number)
}

/// How the score of a sorted set is written. Both texts read back as the same number.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Digits {
    /// As by Redis 7.0: `19.989999999999998`.
    Seventeen,
    /// As by Redis 7.4: `19.99`.
    Shortest,
}

impl Digits {
    pub(super) fn of(version: LogVersion) -> Digits {
        if version.has_short_scores() { Digits::Shortest } else { Digits::Seventeen }
    }

    /// Passes the text of `number` to `write`.
    pub(super) fn with_text(self, number: f64, write: impl FnOnce(&[u8])) {
        match self {
            Digits::Seventeen => with_17_digits(number, write),
            Digits::Shortest if number.is_nan() => write(b"nan"),
            Digits::Shortest if number == 0.0 && number.is_sign_negative() => write(b"-0"),
            Digits::Shortest => shortest::with_text(number, write),
        }
    }
}

/// Like C's `%.17g`.
fn with_17_digits(number: f64, write: impl FnOnce(&[u8])) {
    match number.fract() == 0.0 && number.abs() < 1e17 && number.to_bits() != (-0.0_f64).to_bits() {
        true => write(itoa::Buffer::new().format(number as i64).as_bytes()),
        false if (0.001..1e15).contains(&number.abs()) => with_fraction_text(number, write),
        false => write(&super::script::format::general(number, 17)),
    }
}

/// Like C's `%.17g`, for a number that is not whole, with a magnitude from 0.001 to 10¹⁵. Such a number has at most 19
/// decimals, so 128 bits hold its digits exactly.
fn with_fraction_text(number: f64, write: impl FnOnce(&[u8])) {
    // The magnitude is `mantissa / 2^shift`.
    let bits = number.abs().to_bits();
    let (mantissa, shift) = (bits & ((1 << 52) - 1) | 1 << 52, 1075 - (bits >> 52));
    let decimals = 19 - ((mantissa * 1000) >> shift).ilog10();
    let scaled = u128::from(mantissa) * u128::from(10_u64.pow(decimals));
    // A tie goes to the even neighbour.
    let rounded = (scaled + (1 << (shift - 1)) - 1 + (scaled >> shift & 1)) >> shift;
    let (mut buffer, mut text) = (itoa::Buffer::new(), [b'0'; 24]);
    let digits = buffer.format(rounded as u64).as_bytes();
    let (first, point) = (text.len() - digits.len(), text.len() - 1 - decimals as usize);
    text[first..].copy_from_slice(digits);
    text.copy_within(1..=point, 0);
    text[point] = b'.';
    let start = first.min(point) - 1;
    text[start - 1] = b'-';
    let end = text.iter().rposition(|digit| *digit != b'0').unwrap_or(point);
    write(&text[start - usize::from(number < 0.0)..=end]);
}

/// Bytes as hexadecimal digits in lower case.
pub fn hex(bytes: &[u8]) -> String {
    let digits = bytes.iter().flat_map(|byte| [byte >> 4, byte & 0xf]);
    digits.map(|digit| char::from(b"0123456789abcdef"[usize::from(digit)])).collect()
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    #[test]
    fn scores_have_the_digits_of_the_general_format() {
        let mut random = StdRng::seed_from_u64(1);
        let powers = (-5..18).map(|it| 10_f64.powi(it)).flat_map(|it| [it.next_down(), it, it.next_up()]);
        // Short mantissas give ties.
        let bits = 1e-5_f64.to_bits()..1e18_f64.to_bits();
        let others = (0..50_000).map(|at| f64::from_bits(random.random_range(bits.clone()) & u64::MAX << (at % 52)));
        for number in powers.chain(others).flat_map(|it| [it, -it]) {
            with_17_digits(number, |text| assert_eq!(text, crate::script::format::general(number, 17), "{number}"));
        }
    }

    #[test]
    fn integers_are_read_strictly() {
        for value in [0, 7, -7, 10, i64::MAX, i64::MIN] {
            assert_eq!(integer(value.to_string().as_bytes()), Some(value));
        }
        let wrong = "|-|-0|+1|01| 1|1 |1a|9223372036854775808|-9223372036854775809|99999999999999999999";
        for text in wrong.split('|') {
            assert_eq!(integer(text.as_bytes()), None, "{text:?}");
        }
    }
}
