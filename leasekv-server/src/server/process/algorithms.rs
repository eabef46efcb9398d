//! Detects algorithms in a certificate chain that ring, the cryptography library, cannot verify.
//!
//! This is only used for better error messages. rustls reports some unsupported algorithms as a bad signature or an
//! unknown issuer, and others as a list of hexadecimal identifiers. Neither kind of message shows the operator what to
//! change.
//!
//! *Authorities* are the CA certificates in `--tls-ca`. A `chain` is this server's certificate, followed by its
//! intermediate certificates.

use std::fmt;

use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::{CertificateDer, alg_id};
use x509_cert::der::Decode;
use x509_cert::der::asn1::UintRef;

use super::x509::Fields;

/// The advice for a key that ring cannot use.
pub(super) const KEY_TYPES: &str = "Use ECDSA with P-256 or P-384, Ed25519, or RSA with 2048, 3072 or 4096 bits";

/// The part of a certificate chain that uses an unsupported algorithm.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Unsupported {
    Signature,
    IssuerKey,
}

impl fmt::Display for Unsupported {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Unsupported::Signature => f.write_str(
                "it or an intermediate certificate is signed with an unsupported algorithm, such as ECDSA with SHA-512, or \
                 SHA-1. Sign it again with -sha256 or -sha384",
            ),
            Unsupported::IssuerKey => {
                write!(f, "its authority or an intermediate one has an unsupported type of key, such as P-521. {KEY_TYPES}")
            }
        }
    }
}

/// Checks whether an unsupported algorithm explains why `chain` cannot be verified with these `authorities`. Call this
/// only after verification has failed: a valid chain may contain unused certificates with any algorithm.
pub(super) fn find_unsupported(
    chain: &[CertificateDer<'_>],
    authorities: &[CertificateDer<'_>],
    supported: &WebPkiSupportedAlgorithms,
) -> Option<Unsupported> {
    let [chain, authorities] =
        [chain, authorities].map(|all| Vec::from_iter(all.iter().filter_map(|it| Fields::read(it))));
    let (own, intermediates) = chain.split_first()?;
    // Select the certificates whose signatures a peer must verify. The server's own is always one of them. Intermediate
    // certificates count only if the chain leads to one of our authorities. If it does not, the peers may trust an
    // intermediate CA directly, and then never verify that CA's own certificate. The signature of a self-signed root is
    // never verified.
    let leads_to_authority =
        chain.iter().any(|certificate| authorities.iter().any(|issuer| issuer.subject == certificate.issuer));
    let checked = intermediates
        .iter()
        .filter(|certificate| leads_to_authority && certificate.issuer != certificate.subject)
        .chain([own]);
    let mut issuers =
        intermediates.iter().chain(&authorities).filter(|issuer| checked.clone().any(|it| it.issuer == issuer.subject));
    // Report an unsupported issuer key first, because signing again with another hash would not fix that.
    if issuers.any(|issuer| is_key_supported(issuer, supported) == Some(false)) {
        return Some(Unsupported::IssuerKey);
    }
    let is_known = |id: &[u8]| supported.all.iter().any(|algorithm| *algorithm.signature_alg_id() == *id);
    checked.clone().any(|it| !is_known(&it.signature_algorithm)).then_some(Unsupported::Signature)
}

/// Whether ring supports the type of public key that has the algorithm identifier `id`.
pub(super) fn is_key_type_supported(id: &[u8], supported: &WebPkiSupportedAlgorithms) -> bool {
    supported.all.iter().any(|algorithm| *algorithm.public_key_alg_id() == *id)
}

/// Whether ring can verify signatures with this certificate's public key. Returns `None` if the key cannot be parsed.
fn is_key_supported(certificate: &Fields, supported: &WebPkiSupportedAlgorithms) -> Option<bool> {
    /// The first byte of an uncompressed elliptic curve point. ring does not support compressed points.
    const UNCOMPRESSED: u8 = 4;
    let (id, key) = (&certificate.key_algorithm[..], &certificate.key[..]);
    Some(if *id == *alg_id::RSA_ENCRYPTION {
        // An RSA key is a sequence of the modulus and the exponent.
        let modulus = *Vec::<UintRef<'_>>::from_der(key).ok()?.first()?;
        (2_048..=8_192).contains(&(8 * modulus.as_bytes().len()))
    } else if *id == *alg_id::ECDSA_P256 || *id == *alg_id::ECDSA_P384 {
        key.first() == Some(&UNCOMPRESSED)
    } else {
        is_key_type_supported(id, supported)
    })
}
