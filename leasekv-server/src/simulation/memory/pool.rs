//! The clients. They send bytes, and discard what they receive.

use std::collections::VecDeque;
use std::io::{Read, Write};
use std::ops::Range;
use std::sync::Arc;

use rand::RngExt;
use rand::rngs::Xoshiro256PlusPlus;
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use tempfile::TempDir;

use crate::server::config::settings::TlsFiles;
use crate::server::process::stream::Stream;
use crate::server::process::tls::Tls;
use crate::simulation::cluster::{LISTEN_PORT, STANDALONE_PORT};
use crate::simulation::pick;
use crate::simulation::system::network::address;
use crate::simulation::system::{TcpStream, deliver_all};

/// A self-signed certificate, and its key.
pub(super) struct Certificate(TempDir);

impl Certificate {
    pub(super) fn new() -> Certificate {
        let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key");
        let certificate = rcgen::CertificateParams::new(["server".to_owned()]).and_then(|it| it.self_signed(&key));
        let directory = tempfile::tempdir().expect("a directory");
        for (name, text) in [("cert", certificate.expect("a certificate").pem()), ("key", key.serialize_pem())] {
            std::fs::write(directory.path().join(name), text).expect("a file");
        }
        Certificate(directory)
    }

    pub(super) fn for_server(&self) -> Tls {
        let [certificates, key] = ["cert", "key"].map(|name| self.0.path().join(name));
        Tls::read(&TlsFiles { certificates, key, authorities: None }).expect("the files are valid")
    }

    /// The default key exchange, P-384, would take half of the tests' time.
    fn for_client(&self) -> Arc<ClientConfig> {
        #[expect(deprecated, reason = "the server uses this provider too")]
        let provider = CryptoProvider { kx_groups: vec![ring::kx_group::X25519], ..ring::default_provider() };
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_file(self.0.path().join("cert")).expect("a file")).expect("a certificate");
        let config = ClientConfig::builder_with_provider(provider.into()).with_safe_default_protocol_versions();
        config.expect("ring supports them").with_root_certificates(roots).with_no_client_auth().into()
    }
}

struct Client {
    stream: Stream,
    unsent: VecDeque<u8>,
    reads: bool,
}

impl Client {
    /// Errors are ignored: the socket is full, or the server has closed the connection.
    fn exchange(&mut self, buffer: &mut [u8]) {
        while !self.unsent.is_empty()
            && let Ok(count @ 1..) = self.stream.write(self.unsent.as_slices().0)
        {
            self.unsent.drain(..count);
        }
        let _ = self.stream.flush();
        while self.reads && self.stream.read(buffer).is_ok_and(|count| count > 0) {}
    }
}

/// The first client is the writer, which causes what the others wait for. It always reads its replies.
pub(super) struct Pool {
    clients: Vec<Client>,
    buffer: Vec<u8>,
}

impl Pool {
    pub(super) fn connect(count: usize, certificate: Option<&Certificate>, rng: &mut Xoshiro256PlusPlus) -> Pool {
        let (config, port) = (certificate.map(Certificate::for_client), pick(&[LISTEN_PORT, STANDALONE_PORT], rng));
        let connect = |_| {
            let socket = TcpStream::connect(address(0, port)).expect("it cannot fail");
            let stream = match config.clone() {
                Some(config) => {
                    let connection = ClientConnection::new(config, "server".try_into().expect("a name"));
                    Stream::Opened(Box::new(StreamOwned::new(connection.expect("a valid config"), socket)))
                }
                None => Stream::Plain(socket),
            };
            Client { stream, unsent: b"HELLO 3\r\n".to_vec().into(), reads: true }
        };
        let clients = (0..=count).map(connect).collect();
        deliver_all();
        Pool { clients, buffer: vec![0; 64 << 10] }
    }

    pub(super) fn exchange(&mut self) {
        self.clients.iter_mut().for_each(|client| client.exchange(&mut self.buffer));
        deliver_all();
    }

    /// Lets most or all clients send `requests`. They then read their replies, or stall.
    pub(super) fn send_from_some(&mut self, requests: &[u8], reads: bool, rng: &mut Xoshiro256PlusPlus) {
        let share = pick(&[0.7, 1.0], rng);
        for client in self.clients[1..].iter_mut().filter(|_| !requests.is_empty() && rng.random_bool(share)) {
            client.unsent.extend(requests);
            client.reads = reads;
        }
    }

    pub(super) fn send_and_stall(&mut self, clients: Range<usize>, requests: &[u8]) {
        for client in &mut self.clients[clients] {
            client.unsent.extend(requests);
            client.reads = false;
        }
    }

    pub(super) fn send_from_writer(&mut self, requests: &[u8]) {
        self.clients[0].unsent.extend(requests);
    }

    pub(super) fn end_stalls(&mut self) {
        self.clients.iter_mut().for_each(|client| client.reads = true);
    }

    /// Ends the clients' transactions and subscriptions.
    pub(super) fn reset_all(&mut self) {
        self.clients.iter_mut().for_each(|client| client.unsent.extend(b"RESET\r\n"));
    }

    pub(super) fn close_all(&mut self) {
        self.clients.clear();
    }
}
