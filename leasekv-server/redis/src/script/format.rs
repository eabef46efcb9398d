//! A Rust implementation of `printf`'s number formats, so that scripts get the same text on every platform.

use std::fmt::Write as _;

/// The flags, width and precision of a `printf` specifier, such as `%-5.2f`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Options {
    /// `-`: the text is padded on the right.
    pub(super) is_left: bool,
    /// `+`: positive numbers have a sign.
    pub(super) has_plus: bool,
    /// A space: positive numbers begin with a space.
    pub(super) has_space: bool,
    /// The printf flag `#`: hexadecimal numbers start with `0x`, and floating-point numbers always have a decimal
    /// point.
    pub(super) is_alternative: bool,
    /// `0`: numbers are padded with zeros.
    pub(super) has_zeros: bool,
    pub(super) width: usize,
    pub(super) precision: Option<usize>,
}

impl Options {
    /// Adds the sign, the prefix and the padding to the digits of a number.
    fn pad(self, is_negative: bool, prefix: &str, digits: &str, may_have_zeros: bool) -> Vec<u8> {
        let sign = match is_negative {
            true => "-",
            false if self.has_plus => "+",
            false if self.has_space => " ",
            false => "",
        };
        let missing = (self.width).saturating_sub(sign.len() + prefix.len() + digits.len());
        let padding = |with: &str| with.repeat(missing);
        let text = match self.is_left {
            true => format!("{sign}{prefix}{digits}{}", padding(" ")),
            false if self.has_zeros && may_have_zeros => {
                format!("{sign}{prefix}{}{digits}", padding("0"))
            }
            false => format!("{}{sign}{prefix}{digits}", padding(" ")),
        };
        text.into_bytes()
    }

    /// Writes a string, as `%s` does: truncated to the precision, then padded to the width.
    pub(super) fn text(self, text: &[u8]) -> Vec<u8> {
        let text = &text[..text.len().min(self.precision.unwrap_or(usize::MAX))];
        let padding = vec![b' '; self.width.saturating_sub(text.len())];
        match self.is_left {
            true => [text, &padding].concat(),
            false => [&padding, text].concat(),
        }
    }

    /// Writes a signed integer, as `%d` does.
    pub(super) fn signed(self, number: i64) -> Vec<u8> {
        let digits = self.digits(number.unsigned_abs().to_string());
        self.pad(number < 0, "", &digits, self.precision.is_none())
    }

    /// Writes an unsigned integer, as `%u`, `%o`, `%x` and `%X` do.
    pub(super) fn unsigned(self, kind: u8, number: u64) -> Vec<u8> {
        let options = Options { has_plus: false, has_space: false, ..self };
        let digits = match kind {
            b'o' => format!("{number:o}"),
            b'x' => format!("{number:x}"),
            b'X' => format!("{number:X}"),
            _ => number.to_string(),
        };
        let mut digits = self.digits(digits);
        if self.is_alternative && kind == b'o' && !digits.starts_with('0') {
            digits.insert(0, '0');
        }
        let prefix = match kind {
            b'x' if self.is_alternative && number != 0 => "0x",
            b'X' if self.is_alternative && number != 0 => "0X",
            _ => "",
        };
        options.pad(false, prefix, &digits, self.precision.is_none())
    }

    /// Adds leading zeros up to the precision. With precision 0, the number 0 has no digits.
    fn digits(self, digits: String) -> String {
        match self.precision {
            Some(0) if digits == "0" => String::new(),
            Some(precision) => format!("{digits:0>precision$}"),
            None => digits,
        }
    }

    /// Writes a floating-point number, as `%f`, `%e`, `%E`, `%g` and `%G` do.
    pub(super) fn float(self, kind: u8, number: f64) -> Vec<u8> {
        let is_upper = kind.is_ascii_uppercase();
        if !number.is_finite() {
            let name = match (number.is_nan(), is_upper) {
                (true, false) => "nan",
                (true, true) => "NAN",
                (false, false) => "inf",
                (false, true) => "INF",
            };
            // All servers must produce the same text, but a NaN's sign depends on the processor. So always write
            // `-nan`, as on x86.
            return self.pad(number.is_nan() || number < 0.0, "", name, false);
        }
        let size = number.abs();
        let precision = self.precision.unwrap_or(6);
        let mut digits = match kind.to_ascii_lowercase() {
            b'f' => fixed(size, precision, self.is_alternative),
            b'e' => scientific(size, precision, self.is_alternative),
            _ => {
                let precision = precision.max(1);
                let exponent = exponent_of(size, precision - 1);
                let text = match exponent < -4 || exponent >= precision as i32 {
                    true => scientific(size, precision - 1, self.is_alternative),
                    false => {
                        let decimals = precision as i32 - 1 - exponent;
                        fixed(size, decimals as usize, self.is_alternative)
                    }
                };
                match self.is_alternative {
                    true => text,
                    false => without_zeros(&text),
                }
            }
        };
        if is_upper {
            digits.make_ascii_uppercase();
        }
        self.pad(number.is_sign_negative(), "", &digits, true)
    }
}

/// Writes a number with up to `precision` significant digits, as `%.*g` does.
pub(crate) fn general(number: f64, precision: usize) -> Vec<u8> {
    // Most numbers are small integers, which need no rounding.
    if number.fract() == 0.0 && number.abs() < 1e14 && precision >= 14 && number.to_bits() != (-0.0_f64).to_bits() {
        return itoa::Buffer::new().format(number as i64).as_bytes().to_vec();
    }
    let options = Options { precision: Some(precision), ..Options::default() };
    options.float(b'g', number)
}

fn fixed(number: f64, decimals: usize, keeps_point: bool) -> String {
    let point = if keeps_point && decimals == 0 { "." } else { "" };
    format!("{number:.decimals$}{point}")
}

/// The exponent of `number` in scientific notation, after rounding to `decimals` places. For example, 999 with one
/// decimal place is `1.0e3`, so the result is 3.
fn exponent_of(number: f64, decimals: usize) -> i32 {
    let text = format!("{number:.decimals$e}");
    let exponent = text.rsplit('e').next();
    exponent.and_then(|text| text.parse().ok()).unwrap_or_default()
}

fn scientific(number: f64, decimals: usize, keeps_point: bool) -> String {
    let text = format!("{number:.decimals$e}");
    let (digits, exponent) = text.split_once('e').unwrap_or((&text, "0"));
    let mut text = digits.to_owned();
    if keeps_point && decimals == 0 {
        text.push('.');
    }
    let (sign, exponent) = match exponent.strip_prefix('-') {
        Some(exponent) => ('-', exponent),
        None => ('+', exponent),
    };
    write!(text, "e{sign}{exponent:0>2}").expect("a string takes any text");
    text
}

/// Removes trailing zeros after the decimal point: `1.500e3` becomes `1.5e3`, and `2.0` becomes `2`.
fn without_zeros(text: &str) -> String {
    let (digits, exponent) = match text.split_once('e') {
        Some((digits, exponent)) => (digits, format!("e{exponent}")),
        None => (text, String::new()),
    };
    let digits = match digits.contains('.') {
        true => digits.trim_end_matches('0').trim_end_matches('.'),
        false => digits,
    };
    digits.to_owned() + &exponent
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks a few fixed examples. `tests/redis` also tries random formats, and compares the output with Redis'.
    #[test]
    fn numbers_are_written_as_in_c() {
        let text = |number, precision| String::from_utf8(general(number, precision)).expect("text");
        for (number, expected) in [
            (0.1, "0.1"),
            (0.0, "0"),
            (-0.0, "-0"),
            (1e14, "1e+14"),
            (99_999_999_999_999.0, "99999999999999"),
            (1e300, "1e+300"),
            (0.000_012_5, "1.25e-05"),
            (1.0 / 3.0, "0.33333333333333"),
            (f64::NAN, "-nan"),
            (f64::NEG_INFINITY, "-inf"),
        ] {
            assert_eq!(text(number, 14), expected);
        }
        assert_eq!(text(0.1, 17), "0.10000000000000001");
        let options = Options { width: 8, precision: Some(2), has_zeros: true, ..Options::default() };
        assert_eq!(options.float(b'f', -2.345_67), b"-0002.35");
        assert_eq!(options.signed(7), b"      07");
        assert_eq!(options.unsigned(b'x', 255), b"      ff");
    }
}
