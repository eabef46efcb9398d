//! Reads from certificates when they expire. rustls checks that time, but does not tell it.

use rustls::pki_types::CertificateDer;

const SEQUENCE: u8 = 0x30;
/// The tag of the optional first field of a certificate.
const VERSION: u8 = 0xa0;
/// The tag of a time with two digits for the year.
const UTC_TIME: u8 = 0x17;

/// When a server's `chain` stops being valid, in seconds since 1970: at the first expiry of one of its certificates, or
/// of its issuer among the `authorities`. `None` if no certificate can be read.
pub(super) fn of_chain(chain: &[CertificateDer<'_>], authorities: &[CertificateDer<'_>]) -> Option<i64> {
    let chain: Vec<Fields<'_>> = chain.iter().filter_map(|it| Fields::read(it)).collect();
    let issuer = chain.last()?.issuer;
    // A renewed authority has the name of its predecessor.
    let issuers = authorities.iter().filter_map(|it| Fields::read(it)).filter(|it| it.subject == issuer);
    chain.iter().map(|it| it.not_after).chain(issuers.map(|it| it.not_after).max()).min()
}

/// When a certificate becomes valid, in seconds since 1970.
pub(super) fn valid_from(certificate: &CertificateDer<'_>) -> Option<i64> {
    Some(Fields::read(certificate)?.not_before)
}

/// Some fields of a certificate (RFC 5280, 4.1).
struct Fields<'a> {
    issuer: &'a [u8],
    not_before: i64,
    not_after: i64,
    subject: &'a [u8],
}

impl Fields<'_> {
    fn read(certificate: &[u8]) -> Option<Fields<'_>> {
        let (_, signed) = elements(certificate).next()?;
        let (_, fields) = elements(signed).next()?;
        // The issuer follows the serial number and the algorithm.
        let mut fields = elements(fields).skip_while(|(tag, _)| *tag == VERSION).skip(2);
        let ((SEQUENCE, issuer), (SEQUENCE, validity), (SEQUENCE, subject)) =
            (fields.next()?, fields.next()?, fields.next()?)
        else {
            return None;
        };
        let mut times = elements(validity).map(|(tag, time)| unix_seconds(tag, time));
        Some(Fields { issuer, not_before: times.next()??, not_after: times.next()??, subject })
    }
}

/// Splits DER into the tags and the contents of its elements. Ends at the first invalid one.
fn elements(mut bytes: &[u8]) -> impl Iterator<Item = (u8, &[u8])> {
    std::iter::from_fn(move || {
        let (&[tag, first], rest) = bytes.split_first_chunk()?;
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

/// Converts a time of the form `[YY]YYMMDDhhmmssZ`.
fn unix_seconds(tag: u8, text: &[u8]) -> Option<i64> {
    let pairs = text.strip_suffix(b"Z")?.chunks(2).map(|pair| str::from_utf8(pair).ok()?.parse().ok());
    let mut pairs: Vec<i64> = pairs.collect::<Option<_>>()?;
    if tag == UTC_TIME {
        pairs.insert(0, if *pairs.first()? < 50 { 20 } else { 19 });
    }
    let [century, year, month, day, hour, minute, second] = pairs[..] else {
        return None;
    };
    // Let years begin in March, so that a leap day is the last day.
    let (year, month) = (100 * century + year - i64::from(month < 3), (month + 9) % 12);
    let days = 365 * year + year / 4 - year / 100 + year / 400 + (153 * month + 2) / 5 + day - 719_469;
    Some(((days * 24 + hour) * 60 + minute) * 60 + second)
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, DnType, Issuer, KeyPair, date_time_ymd};

    use super::*;

    #[test]
    fn a_chain_expires_with_its_first_certificate_or_its_authority() {
        let key = KeyPair::generate().expect("a key");
        let params = |name: &str, (year, month, day)| {
            let mut params = CertificateParams::default();
            params.distinguished_name.push(DnType::CommonName, name);
            params.not_after = date_time_ymd(year, month, day);
            params
        };
        let authority = |name, date| params(name, date).self_signed(&key).expect("a certificate").der().clone();
        let authorities = [authority("a", (2020, 1, 1)), authority("a", (2060, 3, 1)), authority("b", (2001, 1, 1))];
        let issuer = Issuer::new(params("a", (2060, 3, 1)), &key);
        for date in [(1999, 12, 31), (2028, 2, 29), (2049, 12, 31), (2050, 1, 1), (2100, 3, 1)] {
            let chain = [params("member", date).signed_by(&key, &issuer).expect("a certificate").der().clone()];
            let seconds = |(year, month, day)| Some(date_time_ymd(year, month, day).unix_timestamp());
            assert_eq!(of_chain(&chain, &[]), seconds(date));
            assert_eq!(of_chain(&chain, &authorities), seconds(date.min((2060, 3, 1))));
            assert!((0..chain[0].len()).all(|end| Fields::read(&chain[0][..end]).is_none()));
        }
        assert_eq!(unix_seconds(UTC_TIME, b"700102030405Z"), Some(86_400 + 3 * 3_600 + 4 * 60 + 5));
    }
}
