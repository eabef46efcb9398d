//! Computes the validity period of a certificate chain.

use rustls::pki_types::CertificateDer;

use super::x509::Fields;

/// When a server's `chain` expires, as Unix time in seconds. That is the earliest expiry among its certificates and its
/// issuer in `authorities`. Returns `None` if no certificate can be parsed.
pub(super) fn of_chain(chain: &[CertificateDer<'_>], authorities: &[CertificateDer<'_>]) -> Option<i64> {
    let chain: Vec<Fields> = chain.iter().filter_map(|it| Fields::read(it)).collect();
    let issuer = &chain.last()?.issuer;
    // A renewed CA certificate has the same subject as the old one. If both are present, the later expiry counts.
    let issuers = authorities.iter().filter_map(|it| Fields::read(it)).filter(|it| it.subject == *issuer);
    chain.iter().map(|it| it.not_after).chain(issuers.map(|it| it.not_after).max()).min()
}

/// When all certificates of a `chain` have become valid, as Unix time in seconds.
pub(super) fn valid_from(chain: &[CertificateDer<'_>]) -> Option<i64> {
    chain.iter().filter_map(|it| Fields::read(it)).map(|it| it.not_before).max()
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
    }
}
