//! Decimal numbers in requests and values.

/// Parses a signed decimal integer. Like Redis, it accepts no spaces, no plus sign and no leading zeros.
pub(crate) fn integer(text: &[u8]) -> Option<i64> {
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

/// Formats a sorted set's score with up to 17 significant digits, and passes the text to `write`.
pub(super) fn with_float_text(number: f64, write: impl FnOnce(&[u8])) {
    match number.fract() == 0.0 && number.abs() < 1e17 && number.to_bits() != (-0.0_f64).to_bits() {
        true => write(itoa::Buffer::new().format(number as i64).as_bytes()),
        false => write(&super::script::format::general(number, 17)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
