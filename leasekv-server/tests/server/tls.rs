//! Tests of encrypted connections. Members also check each other's certificates.

use std::fs;
use std::path::Path;
use std::sync::Arc;

use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair, KeyUsagePurpose};
use rustls::crypto::ring;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::{ClientConfig, RootCertStore};

use crate::client::{Client, Value, request};
use crate::cluster::{Cluster, wait_until};

/// Creates a certificate authority and a certificate for this machine. Writes them as `NAME-ca`, `NAME-cert` and
/// `NAME-key`.
fn write_certificates(directory: &Path, name: &str) {
    let mut authority = CertificateParams::default();
    authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    authority.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    let key = KeyPair::generate().expect("a key");
    let own = authority.self_signed(&key).expect("a certificate");
    let issuer = Issuer::new(authority, key);
    let key = KeyPair::generate().expect("a key");
    let server = CertificateParams::new(vec!["127.0.0.1".to_owned()]).expect("an address");
    let server = server.signed_by(&key, &issuer).expect("a certificate");
    let write = |what: &str, text: String| {
        fs::write(directory.join(format!("{name}-{what}")), text).expect("a file");
    };
    write("ca", own.pem());
    write("cert", server.pem());
    write("key", key.serialize_pem());
}

/// Returns settings for a client that trusts the authority with this certificate.
fn client_config(path: &Path) -> Arc<ClientConfig> {
    let mut roots = RootCertStore::empty();
    let authority = CertificateDer::from_pem_file(path).expect("a certificate");
    roots.add(authority).expect("a sound one");
    #[expect(deprecated, reason = "as the server")]
    let provider = Arc::new(ring::default_provider());
    let config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .expect("there are some");
    Arc::new(config.with_root_certificates(roots).with_no_client_auth())
}

#[test]
fn clients_and_members_speak_encrypted_and_strangers_are_refused() {
    let directory = tempfile::tempdir().expect("a directory");
    write_certificates(directory.path(), "a");
    write_certificates(directory.path(), "b");
    let path = |name: &str| {
        let path = directory.path().join(name);
        path.to_str().expect("a plain name").to_owned()
    };
    let options = |cert: &str| {
        let files = [
            path(&format!("{cert}-cert")),
            path(&format!("{cert}-key")),
            path("a-ca"),
        ];
        let [cert, key, authority] = files;
        [
            "--tls-cert",
            &cert,
            "--tls-key",
            &key,
            "--tls-ca",
            &authority,
        ]
        .map(str::to_owned)
    };
    let trusted = options("a");
    let trusted: Vec<&str> = trusted.iter().map(String::as_str).collect();
    let tls = client_config(&directory.path().join("a-ca"));
    let mut cluster = Cluster::start_with(3, &trusted, Some(tls));
    assert_eq!(
        cluster.submit_with_retries(&["SET", "a", &"x".repeat(1_000_000)]),
        Value::ok()
    );
    assert_eq!(
        cluster.submit_with_retries(&["STRLEN", "a"]),
        Value::Integer(1_000_000)
    );
    // These replies do not fit into a socket's buffer, so the server must send them in several writes.
    let mut client = cluster.leader_client();
    client
        .send(&request(&["GET", "a"]).repeat(20))
        .expect("it is read");
    for _ in 0..20 {
        assert_eq!(client.read().expect("a reply").text().len(), 1_000_000);
    }

    let mut plain = Client::connect(cluster.address(0)).expect("it listens");
    assert!(plain.try_submit(&["PING"]).is_err());

    // A server with a certificate of another authority must not become a member.
    cluster.terminate(2);
    let foreign = options("b");
    let foreign: Vec<&str> = foreign.iter().map(String::as_str).collect();
    cluster.set_options(&[]);
    cluster.spawn(2, &foreign);
    wait_until("both sides refuse", || {
        let is_refused = cluster.log(0).contains("invalid peer certificate");
        (is_refused && cluster.log(2).contains("received fatal alert")).then_some(())
    });
    assert!(
        !cluster
            .log(2)
            .lines()
            .skip_while(|line| !line.contains("ending"))
            .any(|line| line.contains("linked to"))
    );
    assert_eq!(cluster.submit_with_retries(&["SET", "a", "1"]), Value::ok());
}
