//! A minimal parser for the fields of X.509 certificates that rustls checks but does not expose, such as the validity
//! period and the algorithms. It verifies nothing.

const SEQUENCE: u8 = 0x30;
/// The DER tag of a certificate's version, which is its optional first field.
const VERSION: u8 = 0xa0;
/// The tag of a time with two digits for the year.
const UTC_TIME: u8 = 0x17;

/// Some fields of a certificate (RFC 5280, 4.1).
pub(super) struct Fields<'a> {
    /// The algorithm of the issuer's signature, as the contents of an `AlgorithmIdentifier`.
    pub signature_algorithm: &'a [u8],
    pub issuer: &'a [u8],
    /// The start of the validity period. This and `not_after` are Unix times in seconds.
    pub not_before: i64,
    pub not_after: i64,
    pub subject: &'a [u8],
    /// The subject's public key, as the contents of a `SubjectPublicKeyInfo`.
    pub key_info: &'a [u8],
}

impl Fields<'_> {
    pub(super) fn read(certificate: &[u8]) -> Option<Fields<'_>> {
        let (_, signed) = elements(certificate).next()?;
        let (_, fields) = elements(signed).next()?;
        // Skip the optional version and the serial number.
        let mut fields = elements(fields).skip_while(|(tag, _)| *tag == VERSION).skip(1);
        let mut next = || fields.next().filter(|(tag, _)| *tag == SEQUENCE).map(|(_, contents)| contents);
        let (signature_algorithm, issuer, validity, subject, key_info) = (next()?, next()?, next()?, next()?, next()?);
        let mut times = elements(validity).map(|(tag, time)| unix_seconds(tag, time));
        let (not_before, not_after) = (times.next()??, times.next()??);
        Some(Fields { signature_algorithm, issuer, not_before, not_after, subject, key_info })
    }
}

/// Splits DER-encoded bytes into their elements, as pairs of tag and contents. Stops at the first invalid element.
pub(super) fn elements(mut bytes: &[u8]) -> impl Iterator<Item = (u8, &[u8])> {
    std::iter::from_fn(move || {
        let (&[tag, first], rest) = bytes.split_first_chunk()?;
        // In DER, a byte below 0x80 is the length itself. `0x80 + n` means that the next `n` bytes hold the length.
        let (length, rest) = match first {
            0..=0x7f => (usize::from(first), rest),
            0x81..=0x83 => {
                let (digits, rest) = rest.split_at_checked(usize::from(first - 0x80))?;
                (digits.iter().fold(0, |length, digit| length << 8 | usize::from(*digit)), rest)
            }
            _ => return None,
        };
        let (contents, rest) = rest.split_at_checked(length)?;
        bytes = rest;
        Some((tag, contents))
    })
}

/// Converts a time of the form `[YY]YYMMDDhhmmssZ` to Unix time in seconds.
fn unix_seconds(tag: u8, text: &[u8]) -> Option<i64> {
    let pairs = text.strip_suffix(b"Z")?.chunks(2).map(|pair| str::from_utf8(pair).ok()?.parse().ok());
    let mut pairs: Vec<i64> = pairs.collect::<Option<_>>()?;
    if tag == UTC_TIME {
        pairs.insert(0, if *pairs.first()? < 50 { 20 } else { 19 });
    }
    let [century, year, month, day, hour, minute, second] = pairs[..] else {
        return None;
    };
    // Count years from March, so that the leap day is the last day of a year. `(153 * month + 2) / 5` is then the
    // number of days before a month, and 719,469 is the value that the other terms have on 1 January 1970.
    let (year, month) = (100 * century + year - i64::from(month < 3), (month + 9) % 12);
    let days = 365 * year + year / 4 - year / 100 + year / 400 + (153 * month + 2) / 5 + day - 719_469;
    Some(((days * 24 + hour) * 60 + minute) * 60 + second)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_short_time_from_1970_on_is_in_that_century() {
        assert_eq!(unix_seconds(UTC_TIME, b"700102030405Z"), Some(86_400 + 3 * 3_600 + 4 * 60 + 5));
    }
}
