//! The fields of X.509 certificates that rustls checks but does not expose, such as the validity period and the
//! algorithms. Nothing here verifies a certificate.

use x509_cert::der::asn1::BitStringRef;
use x509_cert::der::{AnyRef, Decode, Tag, Tagged};
use x509_cert::time::Time;

/// Some fields of a certificate (RFC 5280, 4.1).
pub(super) struct Fields {
    /// The algorithm of the issuer's signature, as the contents of an `AlgorithmIdentifier`, which is rustls' form.
    pub signature_algorithm: Vec<u8>,
    pub issuer: Vec<u8>,
    /// The start of the validity period. This and `not_after` are Unix times in seconds.
    pub not_before: i64,
    pub not_after: i64,
    pub subject: Vec<u8>,
    /// The type of the subject's public key, in the same form as `signature_algorithm`.
    pub key_algorithm: Vec<u8>,
    pub key: Vec<u8>,
}

impl Fields {
    pub(super) fn read(certificate: &[u8]) -> Option<Fields> {
        // The library's own `Certificate` refuses long OIDs in extensions, which rustls accepts. So only these fields are decoded.
        let signed = *Vec::<AnyRef<'_>>::from_der(certificate).ok()?.first()?;
        let fields: Vec<AnyRef<'_>> = signed.decode_as().ok()?;
        // The version and the serial number come first.
        let sequences = Vec::from_iter(fields.into_iter().filter(|it| it.tag() == Tag::Sequence));
        let [signature_algorithm, issuer, validity, subject, key] = sequences.try_into().ok()?;
        let [not_before, not_after]: [Time; 2] = validity.decode_as::<Vec<_>>().ok()?.try_into().ok()?;
        let [key_algorithm, key]: [AnyRef<'_>; 2] = key.decode_as::<Vec<_>>().ok()?.try_into().ok()?;
        let seconds = |time: Time| time.to_unix_duration().as_secs().try_into().ok();
        Some(Fields {
            signature_algorithm: signature_algorithm.value().to_vec(),
            issuer: issuer.value().to_vec(),
            not_before: seconds(not_before)?,
            not_after: seconds(not_after)?,
            subject: subject.value().to_vec(),
            key_algorithm: key_algorithm.value().to_vec(),
            key: key.decode_as::<BitStringRef<'_>>().ok()?.raw_bytes().to_vec(),
        })
    }
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, CustomExtension, DistinguishedName, DnType, DnValue, KeyPair, date_time_ymd};

    use super::*;

    #[test]
    fn odd_certificates_are_read() {
        let key = KeyPair::generate().expect("a key");
        let changes: [fn(&mut CertificateParams); 7] = [
            |it| it.custom_extensions = vec![CustomExtension::from_oid_content(&[2, 25, u64::MAX], vec![5, 0])],
            |it| it.distinguished_name.push(DnType::CustomDnType([&[1, 3][..], &[9_999_999; 12]].concat()), "a"),
            |it| it.serial_number = Some(vec![0xff; 40].into()),
            |it| it.distinguished_name = DistinguishedName::new(),
            |it| it.distinguished_name.push(DnType::CommonName, DnValue::BmpString("é".try_into().expect("BMP"))),
            |it| it.not_before = date_time_ymd(1970, 1, 1),
            |it| it.not_after = date_time_ymd(9999, 12, 31),
        ];
        for change in changes {
            let mut params = CertificateParams::default();
            change(&mut params);
            let fields = Fields::read(params.self_signed(&key).expect("a certificate").der()).expect("it is read");
            let expected = [params.not_before, params.not_after].map(|time| time.unix_timestamp());
            assert_eq!([fields.not_before, fields.not_after], expected);
            assert_eq!(fields.issuer, fields.subject);
        }
    }
}
