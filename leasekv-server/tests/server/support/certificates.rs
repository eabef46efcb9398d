//! Certificate authorities and certificates for tests.

use std::fs;
use std::path::Path;
use std::sync::Arc;

use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair, KeyUsagePurpose};
use rustls::client::WantsClientCert;
use rustls::crypto::ring;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, ConfigBuilder, RootCertStore};

pub(crate) struct Authority {
    issuer: Issuer<'static, KeyPair>,
    certificate: String,
}

impl Authority {
    pub(crate) fn new() -> Authority {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        let key = new_key();
        let certificate = params.self_signed(&key).expect("a certificate").pem();
        Authority { issuer: Issuer::new(params, key), certificate }
    }

    /// Issues a certificate for `host`, and writes three files: `cert`, `key`, and `ca` (this authority's certificate).
    pub(crate) fn issue(&self, directory: &Path, host: &str) {
        self.issue_with(directory, host, |_| {});
    }

    /// Like [`issue`](Self::issue), but lets `change` alter the certificate.
    pub(crate) fn issue_with(&self, directory: &Path, host: &str, change: impl Fn(&mut CertificateParams)) {
        let key = new_key();
        let mut params = CertificateParams::new(vec![host.to_owned()]).expect("a host");
        change(&mut params);
        let signed = params.signed_by(&key, &self.issuer).expect("a certificate");
        let write = |name: &str, text: String| {
            fs::write(directory.join(name), text).expect("a file");
        };
        write("ca", self.certificate.clone());
        write("cert", signed.pem());
        write("key", key.serialize_pem());
    }

    /// Returns settings for a client that trusts only this authority.
    pub(crate) fn client_config(&self) -> Arc<ClientConfig> {
        Arc::new(self.trusting().with_no_client_auth())
    }

    /// Likewise, for a client that presents the certificate that [`issue`](Self::issue) has written into `directory`.
    pub(crate) fn config_with_identity(&self, directory: &Path) -> Arc<ClientConfig> {
        let certificate = CertificateDer::from_pem_file(directory.join("cert")).expect("a certificate");
        let key = PrivateKeyDer::from_pem_file(directory.join("key")).expect("a key");
        Arc::new(self.trusting().with_client_auth_cert(vec![certificate], key).expect("they belong together"))
    }

    fn trusting(&self) -> ConfigBuilder<ClientConfig, WantsClientCert> {
        let mut roots = RootCertStore::empty();
        let own = CertificateDer::from_pem_slice(self.certificate.as_bytes());
        roots.add(own.expect("a certificate")).expect("a sound one");
        #[expect(deprecated, reason = "as the server")]
        let provider = Arc::new(ring::default_provider());
        let config = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .expect("there are some");
        config.with_root_certificates(roots)
    }
}

/// Uses the manual's curve. `ring` has no assembly code for the default, P-384, which costs a second in each test.
fn new_key() -> KeyPair {
    KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key")
}
