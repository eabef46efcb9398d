//! The fields of X.509 certificates that rustls checks but does not expose, such as the validity period and the
//! algorithms. Nothing here verifies a certificate.

use x509_cert::certificate::{CertificateInner, Raw};
use x509_cert::der::{Any, Decode};
use x509_cert::name::Name;
use x509_cert::spki::AlgorithmIdentifierOwned;
use x509_cert::time::Time;

/// Some fields of a certificate (RFC 5280, 4.1).
pub(super) struct Fields {
    /// The algorithm of the issuer's signature, as the contents of an `AlgorithmIdentifier`, which is rustls' form.
    pub signature_algorithm: Vec<u8>,
    pub issuer: Name,
    /// The start of the validity period. This and `not_after` are Unix times in seconds.
    pub not_before: i64,
    pub not_after: i64,
    pub subject: Name,
    /// The type of the subject's public key, in the same form as `signature_algorithm`.
    pub key_algorithm: Vec<u8>,
    pub key: Vec<u8>,
}

impl Fields {
    pub(super) fn read(certificate: &[u8]) -> Option<Fields> {
        let certificate = CertificateInner::<Raw>::from_der(certificate).ok()?;
        let fields = certificate.tbs_certificate();
        let seconds = |time: Time| time.to_unix_duration().as_secs().try_into().ok();
        let contents = |algorithm: &AlgorithmIdentifierOwned| Some(Any::encode_from(algorithm).ok()?.value().to_vec());
        Some(Fields {
            signature_algorithm: contents(fields.signature())?,
            issuer: fields.issuer().clone(),
            not_before: seconds(fields.validity().not_before)?,
            not_after: seconds(fields.validity().not_after)?,
            subject: fields.subject().clone(),
            key_algorithm: contents(&fields.subject_public_key_info().algorithm)?,
            key: fields.subject_public_key_info().subject_public_key.raw_bytes().to_vec(),
        })
    }
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, DistinguishedName, DnType, DnValue, KeyPair, date_time_ymd};

    use super::*;

    #[test]
    fn odd_certificates_are_read() {
        let key = KeyPair::generate().expect("a key");
        let changes: [fn(&mut CertificateParams); 5] = [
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
