//! Creates TLS connections from the certificates and keys in the settings.
//!
//! A member uses one certificate both as a server and, on the connections that it opens to other members (its *links*),
//! as a client. If its peers reject that certificate, the error appears only when a new connection is opened, possibly
//! long after a reload. So at startup and at each reload, a member verifies its own certificate as its peers would. A
//! *flaw* is a reason why peers would reject the certificate. If every peer is certain to reject the certificate, for
//! example because it has expired, the flaw is an error for a member that depends on peers. At startup, other flaws only
//! cause a warning, because the peers may trust other CAs, or know this member under another name. A reload has working
//! files to compare with, so it also refuses any flaw that those lack.
//!
//! *Authorities* are the CA certificates in `--tls-ca`.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use log::warn;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{WebPkiServerVerifier, verify_server_name};
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms, ring, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{AlertDescription, CertificateError, DigitallySignedStruct, SignatureScheme, StreamOwned, version};
use rustls::{ClientConfig, ClientConnection, RootCertStore, ServerConfig, ServerConnection};

use super::algorithms::{self, KEY_TYPES, Unsupported};
use super::expiry;
use super::node::Node;
use super::records::{Position, RecordSocket};
use super::stream::Stream;
use super::system::TcpStream;
use crate::server::config::files::{FileError, Source};
use crate::server::config::settings::TlsFiles;
use leasekv::text;

/// A certificate that becomes valid within this time has no flaw: the clock of the machine that has just issued it may be
/// ahead, and links retry until it is valid.
const ISSUER_CLOCK_SKEW: Duration = Duration::from_secs(60);

/// A shared handle to the TLS configuration. Reloading the certificates affects all clones.
#[derive(Clone, Debug)]
pub(crate) struct Tls(Arc<Mutex<Configs>>);

/// The rustls configurations for incoming and outgoing connections.
#[derive(Debug)]
struct Configs {
    /// The configuration for incoming connections at `--listen`, from both clients and other members.
    accepting: Arc<ServerConfig>,
    /// The configuration for the standalone port (`--listen-standalone`), which only applications use. Unlike
    /// `accepting`, it does not ask for a client certificate. An application might present one that was issued for its
    /// previous Redis server, and the handshake would then fail.
    for_applications: Arc<ServerConfig>,
    /// The configuration for connections to other members. `None` if no CA file is configured.
    opening: Option<Arc<ClientConfig>>,
    /// This server's certificate, with the checks that peers apply to it. `None` if no CA file is configured.
    own: Option<OwnCertificate>,
    /// See [`Tls::expires_at`].
    expires_at: Option<i64>,
    /// Two lists: the server's own certificate chain, and the authorities. They are kept to detect what a reload
    /// changes.
    contents: [Vec<CertificateDer<'static>>; 2],
}

/// How a server uses its certificate. This decides which flaws of the certificate are errors.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Usage<'a> {
    /// The "host:port" at which other members connect to this server.
    address: &'a str,
    has_peers: bool,
    /// Whether this server needs its peers for a quorum. False for a sole voter, even if the cluster has learners.
    needs_peers: bool,
}

impl Usage<'_> {
    pub(crate) fn of(node: &Node) -> Usage<'_> {
        let members = node.member.members();
        Usage {
            address: node.peers.own_address(),
            has_peers: !members.peers().is_empty(),
            needs_peers: !members.is_sole_voter(),
        }
    }
}

/// This server's certificate, with the checks that other members apply to it.
#[derive(Debug)]
struct OwnCertificate {
    path: PathBuf,
    chain: Vec<CertificateDer<'static>>,
    /// The verifier that a peer applies when this server connects to it.
    as_client: Arc<dyn ClientCertVerifier>,
    /// The verifier that a peer applies when it connects to this server.
    as_server: Arc<WebPkiServerVerifier>,
    /// Whether the certificate is signed by none of this server's own authorities.
    has_unknown_issuer: bool,
    /// The unsupported algorithm, if any, that keeps this server from verifying the certificate.
    unsupported: Option<Unsupported>,
}

/// A reason why other members would refuse a certificate.
#[derive(Debug, PartialEq, Eq)]
enum Flaw {
    /// It lacks this extended key usage.
    Purpose(&'static str),
    Expired,
    /// It is not valid yet. The peers' clocks may differ.
    Premature,
    /// It is a CA certificate, which cannot identify a server.
    Authority,
    /// It is not valid for this host. Peers may know the member under another name.
    Name(String),
    /// No authority of this server has signed it. Peers may have other authorities.
    Issuer,
    /// Its chain uses an unsupported algorithm. Peers that trust an intermediate CA directly may never have to verify
    /// that part of the chain.
    Algorithm(Unsupported),
    /// Any other error. Peers may still accept the certificate.
    Other(String),
}

/// Verifies a chain as a peer does when it accepts a connection. Returns the flaw, or `None` if the chain is accepted.
/// A chain that is not valid yet is verified as of the start of its validity, because it may have just been issued by a
/// machine whose clock is ahead.
fn flaw_as_client(verifier: &dyn ClientCertVerifier, chain: &[CertificateDer<'_>]) -> Option<Flaw> {
    let error_at = |time| verifier.verify_client_cert(&chain[0], &chain[1..], time).err();
    let error = match error_at(UnixTime::now())? {
        rustls::Error::InvalidCertificate(CertificateError::NotValidYetContext { not_before, .. }) => {
            error_at(not_before)?
        }
        error => error,
    };
    Flaw::of(error, "clientAuth")
}

impl OwnCertificate {
    /// Checks whether these files may replace the `present` ones in a reload of the member at `address`.
    ///
    /// Rejects a flaw that the present files lack, such as a missing name or an incomplete CA rotation. The peers probably
    /// have the same CA file, and would find the same flaw. Open links are not affected, so the mistake would stay hidden
    /// until the next restart or network fault.
    fn check_successor_of(&self, present: &OwnCertificate, address: &str) -> Result<(), FileError> {
        let accepted = present.flaws(address);
        // Such files are not worth keeping. Also, verification stops at that flaw, so their other flaws are unknown.
        if accepted.iter().any(Flaw::is_certain) {
            return Ok(());
        }
        match self.flaws(address).iter().find(|flaw| !accepted.contains(flaw)) {
            Some(flaw @ Flaw::Issuer) => {
                Err(self.refusal(format_args!("{flaw}. First add its authority to that file on all members")))
            }
            Some(flaw) => Err(self.refusal(flaw)),
            None => Ok(()),
        }
    }

    /// Verifies the certificate twice: as a client certificate, and as the certificate of a server at `address`.
    /// Returns all flaws.
    fn flaws(&self, address: &str) -> Vec<Flaw> {
        let (own, intermediates, now) = (&self.chain[0], &self.chain[1..], UnixTime::now().as_secs());
        // Verify a chain that is not valid yet as of the start of its validity, which would otherwise hide other flaws.
        let valid_at = expiry::valid_from(&self.chain).map_or(now, |from| now.max(from.max(0).cast_unsigned()));
        let time = UnixTime::since_unix_epoch(Duration::from_secs(valid_at));
        let mut flaws = Vec::new();
        let client = self.as_client.verify_client_cert(own, intermediates, time);
        flaws.extend(client.err().and_then(|it| Flaw::of(it, "clientAuth")));
        if let (Ok(name), Ok(parsed)) = (server_name(address), ParsedCertificate::try_from(own)) {
            let server = (self.as_server).verify_server_cert(own, intermediates, &name, &[], time);
            flaws.extend(server.err().and_then(|it| Flaw::of(it, "serverAuth")));
            if verify_server_name(&parsed, &name).is_err() {
                flaws.push(Flaw::Name(name.to_str().into_owned()));
            }
        }
        flaws.dedup();
        if valid_at - now > ISSUER_CLOCK_SKEW.as_secs() {
            flaws.push(Flaw::Premature);
        }
        if let Some(unsupported) = self.unsupported {
            flaws.retain(|flaw| !matches!(flaw, Flaw::Issuer | Flaw::Algorithm(_)));
            flaws.push(Flaw::Algorithm(unsupported));
        }
        flaws
    }

    /// Returns an error for the first flaw for which `is_fatal` is true. If no flaw is fatal, logs all flaws as
    /// warnings.
    fn check(&self, address: &str, is_fatal: impl Fn(&Flaw) -> bool) -> Result<(), FileError> {
        let flaws = self.flaws(address);
        if let Some(flaw) = flaws.iter().find(|flaw| is_fatal(flaw)) {
            return Err(self.refusal(flaw));
        }
        flaws.iter().for_each(|flaw| warn!("{}", self.refusal(flaw).text));
        Ok(())
    }

    /// The message that reports a flaw to the operator.
    fn refusal(&self, flaw: impl std::fmt::Display) -> FileError {
        file_error(&self.path, format!("other members would refuse this certificate: {flaw}"))
    }
}

impl Flaw {
    /// The flaw that a check for `purpose` has found. `None` for a wrong name, which is checked separately.
    fn of(error: rustls::Error, purpose: &'static str) -> Option<Flaw> {
        use CertificateError as E;
        if webpki_error(&error) == Some(&webpki::Error::CaUsedAsEndEntity) {
            return Some(Flaw::Authority);
        }
        let rustls::Error::InvalidCertificate(error) = error else {
            return Some(Flaw::Other(error.to_string()));
        };
        Some(match error {
            E::NotValidForName | E::NotValidForNameContext { .. } => return None,
            E::InvalidPurpose | E::InvalidPurposeContext { .. } => Flaw::Purpose(purpose),
            E::Expired | E::ExpiredContext { .. } => Flaw::Expired,
            E::UnsupportedSignatureAlgorithmContext { .. } => Flaw::Algorithm(Unsupported::Signature),
            // The last two errors mean that a CA has the issuer's name, but a different or unsupported key.
            E::UnknownIssuer | E::BadSignature | E::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => {
                Flaw::Issuer
            }
            other => Flaw::Other(other.to_string()),
        })
    }

    /// Whether every member rejects a certificate with this flaw, regardless of that member's configuration.
    fn is_certain(&self) -> bool {
        matches!(self, Flaw::Purpose(_) | Flaw::Expired | Flaw::Authority)
    }
}

impl std::fmt::Display for Flaw {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Flaw::Purpose(purpose) => {
                write!(f, "its extended key usage lacks {purpose}; members both open and accept connections")
            }
            Flaw::Expired => f.write_str("it has expired"),
            Flaw::Premature => f.write_str("it is not valid yet by this machine's clock"),
            Flaw::Authority => f.write_str(
                "it is an authority's certificate (CA:TRUE), as `openssl req -x509` makes them by default. Make it again with \
                 -addext basicConstraints=critical,CA:FALSE",
            ),
            Flaw::Name(host) => {
                write!(f, "it is not valid for the name {host} in this member's address (see --advertise)")
            }
            Flaw::Issuer => f.write_str("it is not signed by an authority in --tls-ca"),
            Flaw::Algorithm(unsupported) => unsupported.fmt(f),
            Flaw::Other(text) => f.write_str(text),
        }
    }
}

impl Tls {
    /// Reads the certificates and keys.
    ///
    /// # Errors
    ///
    /// An error message with the file that cannot be used.
    pub(crate) fn read(files: &TlsFiles) -> Result<Tls, String> {
        Ok(Tls::read_from(Source::Disk, files)?)
    }

    pub(crate) fn read_from(source: Source<'_>, files: &TlsFiles) -> Result<Tls, FileError> {
        Ok(Tls(Arc::new(Mutex::new(Configs::read(source, files)?))))
    }

    /// Rejects a `new` certificate that is not valid yet, unless the present one has already expired.
    pub(crate) fn check_not_premature(&self, new: &Tls, files: &TlsFiles) -> Result<(), FileError> {
        let is_in_future = |time: Option<i64>| time.is_some_and(|it| it > UnixTime::now().as_secs().cast_signed());
        match is_in_future(expiry::valid_from(&new.configs().contents[0])) && is_in_future(self.expires_at()) {
            true => Err(file_error(
                &files.certificates,
                "it is not valid yet by this machine's clock, and will be loaded later",
            )),
            false => Ok(()),
        }
    }

    /// Checks the certificates in `new`, and starts using them for new connections. This is the part of a reload that
    /// does no I/O. `new` must not be a clone of this handle: both handles are locked at once, so that would deadlock.
    #[expect(clippy::needless_pass_by_value, reason = "`new` is left with the previous certificates")]
    pub(crate) fn adopt(&self, new: Tls, usage: Option<&Usage<'_>>) -> Result<(), FileError> {
        let mut new = new.configs();
        if let Some(usage) = usage {
            if usage.has_peers
                && let (Some(new), Some(present)) = (&new.own, &self.configs().own)
            {
                new.check_successor_of(present, usage.address)?;
            }
            new.check(usage.address, |flaw| usage.has_peers && flaw.is_certain())?;
        }
        std::mem::swap(&mut *self.configs(), &mut *new);
        Ok(())
    }

    /// Compares the present certificates with those in `new`. Returns a pair for each kind of change: whether it has
    /// happened, and its text for the log.
    pub(crate) fn changes_in(&self, new: &Tls) -> [(bool, &'static str); 2] {
        let differs = |position: usize| self.configs().contents[position] != new.configs().contents[position];
        [(differs(0), "the certificate has changed"), (differs(1), "the authorities have changed")]
    }

    /// Checks the server's certificate as other members would, and logs what they might refuse.
    ///
    /// # Errors
    ///
    /// If the server needs other members, and they would certainly refuse the certificate.
    pub(crate) fn check_member(&self, usage: &Usage<'_>) -> Result<(), String> {
        let is_fatal = |flaw: &Flaw| usage.needs_peers && flaw.is_certain();
        Ok(self.configs().check(usage.address, is_fatal)?)
    }

    /// Checks the certificate of a server that is about to join a cluster. The members will connect to that server at
    /// `address`.
    ///
    /// # Errors
    ///
    /// If the members would refuse the certificate.
    pub(crate) fn check_joiner(&self, address: &str) -> Result<(), String> {
        let is_fatal = |flaw: &Flaw| flaw.is_certain() || matches!(flaw, Flaw::Name(_));
        Ok(self.configs().check(address, is_fatal)?)
    }

    /// When the certificate in use or one of its issuers expires, in seconds since 1970.
    pub(crate) fn expires_at(&self) -> Option<i64> {
        self.configs().expires_at
    }

    /// Whether the certificate in use is not signed by an authority in this server's `--tls-ca`.
    pub(crate) fn has_unknown_issuer(&self) -> bool {
        self.configs().own.as_ref().is_some_and(|own| own.has_unknown_issuer)
    }

    /// Whether the chain of the certificate in use has an algorithm that members cannot verify.
    pub(crate) fn has_unsupported_algorithm(&self) -> bool {
        self.configs().own.as_ref().is_some_and(|own| own.unsupported.is_some())
    }

    fn configs(&self) -> MutexGuard<'_, Configs> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Creates the server side of a TLS connection.
    ///
    /// # Errors
    ///
    /// If rustls rejects the configuration.
    pub(crate) fn accept(&self, socket: TcpStream) -> Result<Stream, rustls::Error> {
        accept_with(Arc::clone(&self.configs().accepting), socket)
    }

    /// Like [`accept`](Self::accept), for the standalone port.
    pub(crate) fn accept_application(&self, socket: TcpStream) -> Result<Stream, rustls::Error> {
        accept_with(Arc::clone(&self.configs().for_applications), socket)
    }

    /// Creates the client side of a TLS connection to another member. `address` has the form "host:port". The other
    /// member's certificate must be valid for this host.
    ///
    /// # Errors
    ///
    /// If the host is neither a valid name nor an IP address, or no CA file is configured.
    pub(crate) fn open(&self, socket: TcpStream, address: &str) -> Result<Stream, String> {
        let name = server_name(address)?;
        let opening = self.configs().opening.clone();
        let opening = opening.ok_or("--tls-ca is needed to verify the other members' certificates")?;
        let connection = ClientConnection::new(opening, name).map_err(|error| error.to_string())?;
        let stream = StreamOwned::new(connection, socket);
        Ok(Stream::Opened(Box::new(stream)))
    }
}

fn accept_with(config: Arc<ServerConfig>, socket: TcpStream) -> Result<Stream, rustls::Error> {
    let socket = RecordSocket { socket, position: Position::default() };
    Ok(Stream::Accepted(Box::new(StreamOwned::new(ServerConnection::new(config)?, socket))))
}

impl Configs {
    fn check(&self, address: &str, is_fatal: impl Fn(&Flaw) -> bool) -> Result<(), FileError> {
        let own = self.own.as_ref();
        own.map_or(Ok(()), |own| own.check(address, is_fatal))
    }

    fn read(source: Source<'_>, files: &TlsFiles) -> Result<Configs, FileError> {
        let provider = provider();
        let own = certificates(source, &files.certificates)?;
        let key = private_key(source, &files.key)?;
        let issuers = files.authorities.as_deref().map(|path| certificates(source, path)).transpose()?;
        let contents = [own.clone(), issuers.unwrap_or_default()];
        let expires_at = expiry::of_chain(&own, &contents[1]);
        let unusable = |error| file_error(&files.certificates, describe(&error));
        let versions = [&version::TLS13, &version::TLS12];
        let accepting = ServerConfig::builder_with_provider(Arc::clone(&provider))
            .with_protocol_versions(&versions)
            .map_err(unusable)?;
        let for_applications = accepting.clone().with_no_client_auth().with_single_cert(own.clone(), key.clone_key());
        let for_applications = Arc::new(for_applications.map_err(unusable)?);
        let Some(path) = &files.authorities else {
            let accepting = Arc::clone(&for_applications);
            return Ok(Configs { accepting, for_applications, opening: None, own: None, expires_at, contents });
        };
        let authorities = Arc::new(authorities(source, path)?);
        // Redis clients need no certificate, so the TLS handshake must succeed without one. Other members do need one,
        // which is checked later, when they identify themselves.
        let clients = WebPkiClientVerifier::builder_with_provider(Arc::clone(&authorities), Arc::clone(&provider));
        let clients = clients.allow_unauthenticated().build();
        let clients = clients.map_err(|error| file_error(path, error))?;
        let accepting = accepting.with_client_cert_verifier(Arc::clone(&clients));
        let accepting = accepting.with_single_cert(own.clone(), key.clone_key()).map_err(unusable)?;
        let servers = WebPkiServerVerifier::builder_with_provider(authorities, Arc::clone(&provider)).build();
        let servers = servers.map_err(|error| file_error(path, error))?;
        let flaw = flaw_as_client(&*clients, &own);
        let find = || algorithms::find_unsupported(&own, &contents[1], &provider.signature_verification_algorithms);
        let unsupported = match flaw {
            Some(Flaw::Issuer) => find(),
            Some(Flaw::Algorithm(unsupported)) => find().or(Some(unsupported)),
            _ => None,
        };
        let opening = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&version::TLS13])
            .map(|config| config.with_webpki_verifier(Arc::clone(&servers)))
            .and_then(|config| config.with_client_auth_cert(own.clone(), key))
            .map_err(|error| file_error(path, error))?;
        Ok(Configs {
            accepting: Arc::new(accepting),
            for_applications,
            opening: Some(Arc::new(opening)),
            expires_at,
            contents,
            own: Some(OwnCertificate {
                path: files.certificates.clone(),
                has_unknown_issuer: flaw == Some(Flaw::Issuer) && unsupported.is_none(),
                unsupported,
                chain: own,
                as_client: clients,
                as_server: servers,
            }),
        })
    }
}

/// Opens a TLS connection to the member at `address` ("host:port"). `files` may be the TLS files of any member of the
/// cluster. Used for command-line actions such as `--dump` and `--join`.
///
/// # Errors
///
/// An error message: a file cannot be used, or the host is neither a valid name nor an IP address.
pub(crate) fn connect_blocking(
    files: &TlsFiles,
    socket: std::net::TcpStream,
    address: &str,
) -> Result<StreamOwned<ClientConnection, std::net::TcpStream>, String> {
    let provider = provider();
    let own = certificates(Source::Disk, &files.certificates)?.swap_remove(0);
    let signed = files.authorities.as_ref().map(|path| {
        let authorities = Arc::new(authorities(Source::Disk, path)?);
        let signed = WebPkiServerVerifier::builder_with_provider(authorities, provider.clone());
        signed.build().map_err(|error| file_error(path, error))
    });
    let known = PinnedOrSignedVerifier {
        pinned: own,
        signed: signed.transpose()?,
        algorithms: provider.signature_verification_algorithms,
    };
    let config = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&version::TLS13])
        .map_err(|error| error.to_string())?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(known))
        .with_no_client_auth();
    connect_with(Arc::new(config), socket, address)
}

/// Opens a TLS connection to the server at `address` ("host:port").
pub(crate) fn connect_with(
    config: Arc<ClientConfig>,
    socket: std::net::TcpStream,
    address: &str,
) -> Result<StreamOwned<ClientConnection, std::net::TcpStream>, String> {
    let connection = ClientConnection::new(config, server_name(address)?);
    let connection = connection.map_err(|error| error.to_string())?;
    Ok(StreamOwned::new(connection, socket))
}

/// Creates the configuration for connections to a server that is not a member, such as the Redis server from which keys
/// are imported.
///
/// - `trusted`: a file with the server's authorities, or with its own certificate. Without it, the system's
///   authorities are trusted.
/// - `identity`: the files with a client certificate and its key.
pub(crate) fn foreign_config(
    trusted: Option<&Path>,
    identity: Option<(&Path, &Path)>,
) -> Result<Arc<ClientConfig>, String> {
    let provider = provider();
    let config = ClientConfig::builder_with_provider(Arc::clone(&provider));
    let config = config.with_safe_default_protocol_versions().map_err(|error| error.to_string())?;
    let config = match trusted {
        Some(path) => {
            let signed = WebPkiServerVerifier::builder_with_provider(
                Arc::new(authorities(Source::Disk, path)?),
                provider.clone(),
            );
            config.dangerous().with_custom_certificate_verifier(Arc::new(PinnedOrSignedVerifier {
                pinned: certificates(Source::Disk, path)?.swap_remove(0),
                signed: Some(signed.build().map_err(|error| file_error(path, error))?),
                algorithms: provider.signature_verification_algorithms,
            }))
        }
        None => {
            let mut roots = RootCertStore::empty();
            roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
            config.with_root_certificates(roots)
        }
    };
    let Some((chain, key)) = identity else {
        return Ok(Arc::new(config.with_no_client_auth()));
    };
    let config = config.with_client_auth_cert(certificates(Source::Disk, chain)?, private_key(Source::Disk, key)?);
    config.map(Arc::new).map_err(|error| file_error(chain, describe(&error)).text)
}

/// A certificate verifier that accepts:
///
/// - exactly the certificate `pinned`, which was read from a local file, for any host name;
/// - a certificate that `signed` accepts: one from a trusted CA that matches the host name.
#[derive(Debug)]
struct PinnedOrSignedVerifier {
    pinned: CertificateDer<'static>,
    signed: Option<Arc<WebPkiServerVerifier>>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for PinnedOrSignedVerifier {
    fn verify_server_cert(
        &self,
        presented: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        match &self.signed {
            _ if *presented == self.pinned => Ok(ServerCertVerified::assertion()),
            Some(signed) => signed.verify_server_cert(presented, intermediates, name, ocsp_response, now),
            None => Err(rustls::Error::General(
                "its certificate differs from the one in --tls-cert (a server reads its files again after SIGHUP)"
                    .to_owned(),
            )),
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

fn provider() -> Arc<CryptoProvider> {
    #[expect(
        deprecated,
        reason = "the recommended provider adds a post-quantum key exchange, but takes minutes to build"
    )]
    Arc::new(ring::default_provider())
}

/// Extracts the host from "host:port". The peer's certificate is checked against this name.
fn server_name(address: &str) -> Result<ServerName<'static>, String> {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let host = host.trim_start_matches('[').trim_end_matches(']');
    let name = ServerName::try_from(host.to_owned());
    name.map_err(|error| format!("{host}: {error}"))
}

const EXPECTED_FORMAT: &str = "It must be in PEM format, and saved as UTF-8";

/// Reads a PEM file.
fn read(source: Source<'_>, path: &Path) -> Result<Vec<u8>, FileError> {
    let bytes = source.read(path).map_err(|error| file_error(path, error))?;
    // Recognize a binary DER file by its start: a SEQUENCE tag, followed by a length of one or two bytes.
    if matches!(bytes[..], [0x30, 0x81 | 0x82, ..]) {
        return Err(file_error(
            path,
            "it is binary, and not in PEM format. Convert it with `openssl x509`, `openssl pkey` or `openssl pkcs12 -nodes`",
        ));
    }
    // The comments around the PEM blocks may be in any encoding.
    Ok(text::strip_bom(&bytes).to_vec())
}

fn private_key(source: Source<'_>, path: &Path) -> Result<PrivateKeyDer<'static>, FileError> {
    let bytes = read(source, path)?;
    let has = |line: &str| String::from_utf8_lossy(&bytes).contains(line);
    if has("BEGIN ENCRYPTED PRIVATE KEY") || has("Proc-Type: 4,ENCRYPTED") {
        return Err(file_error(
            path,
            "the key has a passphrase. Make a copy without one: openssl pkey -in KEY -out COPY",
        ));
    }
    let key = PrivateKeyDer::from_pem_slice(&bytes).map_err(|error| match error {
        pem::Error::NoItemsFound => file_error(path, format!("there is no private key in it. {EXPECTED_FORMAT}")),
        _ => file_error(path, error),
    })?;
    if provider().key_provider.load_private_key(key.clone_key()).is_err() {
        let advice = "An ECDSA key must include its public part, which Java's keytool leaves out. Make a copy with it: \
                      openssl ec -in KEY -out COPY";
        return Err(file_error(path, format!("the key is damaged, or has an unsupported type. {KEY_TYPES}. {advice}")));
    }
    Ok(key)
}

fn certificates(source: Source<'_>, path: &Path) -> Result<Vec<CertificateDer<'static>>, FileError> {
    let bytes = read(source, path)?;
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&bytes).collect();
    let found = found.map_err(|error| file_error(path, error))?;
    match found.is_empty() {
        true => Err(file_error(path, format!("there is no certificate in it. {EXPECTED_FORMAT}"))),
        false => Ok(found),
    }
}

fn authorities(source: Source<'_>, path: &Path) -> Result<RootCertStore, FileError> {
    let mut store = RootCertStore::empty();
    for certificate in certificates(source, path)? {
        store.add(certificate).map_err(|error| file_error(path, error))?;
    }
    Ok(store)
}

/// Extracts the TLS error, if any, from the error of a read or a write.
pub(crate) fn error_in(error: &std::io::Error) -> Option<&rustls::Error> {
    error.get_ref()?.downcast_ref()
}

fn webpki_error(error: &rustls::Error) -> Option<&webpki::Error> {
    let rustls::Error::InvalidCertificate(CertificateError::Other(other)) = error else { return None };
    other.0.downcast_ref()
}

/// Whether `error` means that a certificate has X.509 version 1, which rustls does not support.
pub(crate) fn is_version_1(error: &rustls::Error) -> bool {
    webpki_error(error) == Some(&webpki::Error::UnsupportedCertVersion)
}

/// Describes a TLS error for the operator. Adds a remedy where the message from rustls suggests none.
pub(crate) fn describe(error: &rustls::Error) -> String {
    match error {
        _ if is_version_1(error) => {
            "the certificate has X.509 version 1, which cannot be checked. Sign it again with an \
            extension, as by `openssl x509 -req ... -extfile <(echo subjectAltName=DNS:HOST)`, or with IP:ADDRESS"
                .to_owned()
        }
        rustls::Error::InconsistentKeys(_) => "its first certificate does not belong to the key".to_owned(),
        rustls::Error::InvalidCertificate(CertificateError::UnsupportedSignatureAlgorithmContext { .. }) => {
            format!("invalid peer certificate: {}", Unsupported::Signature)
        }
        rustls::Error::InvalidCertificate(CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext {
            public_key_algorithm_id: id,
            ..
        }) => match algorithms::is_key_type_supported(id, &provider().signature_verification_algorithms) {
            true => "invalid peer certificate: it was signed by another authority with the same name".to_owned(),
            false => format!("invalid peer certificate: {}", Unsupported::IssuerKey),
        },
        _ => error.to_string(),
    }
}

/// Describes why the TLS handshake with a client or a member has failed.
pub(crate) fn describe_handshake(error: &rustls::Error) -> String {
    let advice = match error {
        rustls::Error::InvalidCertificate(_) => {
            ". A member needs a certificate from --tls-ca; a client should send none"
        }
        rustls::Error::InvalidMessage(_) => ". It may not use TLS; a client's URL must begin with rediss://",
        // A member sends this after its timeout, as does a client that closes.
        rustls::Error::AlertReceived(AlertDescription::CloseNotify | AlertDescription::UserCanceled) => {
            ". The other side has given up, as it does if this server was paused or busy"
        }
        rustls::Error::AlertReceived(_) => ". It may not trust this server's certificate, or expect another name in it",
        _ => "",
    };
    format!("the TLS handshake has failed: {}{advice}", describe(error))
}

/// Formats an error message that begins with the file's path.
fn file_error(path: &Path, error: impl std::fmt::Display) -> FileError {
    FileError { file: Some(path.to_owned()), text: format!("{}: {error}", path.display()) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::{
        BasicConstraints, CertificateParams, CertifiedIssuer, ExtendedKeyUsagePurpose, IsCa, KeyPair, date_time_ymd,
    };

    #[test]
    fn certificates_are_read_as_editors_save_them() {
        let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).expect("a key");
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("cert.pem");
        let text = made.cert.pem().replace("\r\n", "\n").replace('\n', "\r\n");
        std::fs::write(&path, format!("\u{feff}{text}")).expect("a file");
        let found = certificates(Source::Disk, &path).expect("a certificate");
        assert_eq!(found, [made.cert.der().clone()]);
    }

    type Authority = CertifiedIssuer<'static, KeyPair>;

    /// The default curve, P-384, is slow.
    fn new_key() -> KeyPair {
        KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key")
    }

    fn authority(name: &str) -> Authority {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(rcgen::DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        Authority::self_signed(params, new_key()).expect("a certificate")
    }

    /// Reads a certificate for the host "a", after `change`.
    fn issued(issuer: &Authority, trusted: &[&Authority], change: fn(&mut CertificateParams)) -> Tls {
        let (directory, key) = (tempfile::tempdir().expect("a directory"), new_key());
        let mut params = CertificateParams::new(["a".to_owned()]).expect("a host");
        change(&mut params);
        let write = |name, text: String| {
            let path = directory.path().join(name);
            std::fs::write(&path, text).expect("a file");
            path
        };
        let files = TlsFiles {
            certificates: write("cert", params.signed_by(&key, issuer).expect("a certificate").pem()),
            key: write("key", key.serialize_pem()),
            authorities: Some(write("ca", trusted.iter().map(|it| it.pem()).collect())),
        };
        Tls::read(&files).expect("the files are valid")
    }

    const ALONE: Usage<'_> = Usage { address: "a:1", has_peers: false, needs_peers: false };
    const WITH_STANDBY: Usage<'_> = Usage { has_peers: true, ..ALONE };
    const IN_CLUSTER: Usage<'_> = Usage { needs_peers: true, ..WITH_STANDBY };
    const SOUND: fn(&mut CertificateParams) = |_| {};
    const EARLY: fn(&mut CertificateParams) = |it| it.not_before = date_time_ymd(4000, 1, 1);

    #[test]
    fn a_flaw_is_fatal_only_where_other_members_would_certainly_refuse_the_certificate() {
        let own = authority("own");
        let rows = [
            (SOUND, "a:1", false, false),
            (EARLY, "a:1", false, false),
            (SOUND, "b:1", true, false),
            (|it| it.not_after = date_time_ymd(2000, 1, 1), "a:1", true, true),
            (|it| it.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth], "a:1", true, true),
            (|it| it.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth], "a:1", true, true),
            (|it| it.is_ca = IsCa::Ca(BasicConstraints::Unconstrained), "a:1", true, true),
        ];
        for (row, (change, address, stops_joiner, is_certain)) in rows.into_iter().enumerate() {
            let (tls, present) = (issued(&own, &[&own], change), issued(&own, &[&own], SOUND));
            assert_eq!(tls.check_joiner(address).is_err(), stops_joiner, "row {row}");
            let stops = [WITH_STANDBY, IN_CLUSTER].map(|usage| tls.check_member(&Usage { address, ..usage }).is_err());
            assert_eq!(stops, [false, is_certain], "row {row}");
            assert_eq!(present.adopt(tls, Some(&Usage { address, ..ALONE })), Ok(()), "row {row}");
        }
    }

    #[test]
    fn a_member_with_peers_reloads_only_flaws_that_its_present_files_have() {
        type Change = fn(&mut CertificateParams);
        const NAMELESS: Change = |it| it.subject_alt_names.clear();
        const EXPIRED: Change = |it| it.not_after = date_time_ymd(2000, 1, 1);
        fn valid_in<const SECONDS: u64>(params: &mut CertificateParams) {
            params.not_before = date_time_ymd(1970, 1, 1) + Duration::from_secs(UnixTime::now().as_secs() + SECONDS);
        }
        let own = authority("own");
        let rows: [(Change, Change, Option<&str>); 9] = [
            (SOUND, SOUND, None),
            (SOUND, NAMELESS, Some("not valid for the name a")),
            (NAMELESS, NAMELESS, None),
            (NAMELESS, SOUND, None),
            (SOUND, valid_in::<60>, None),
            (SOUND, valid_in::<600>, Some("not valid yet")),
            (SOUND, EXPIRED, Some("has expired")),
            (EXPIRED, EXPIRED, Some("has expired")),
            (EXPIRED, valid_in::<600>, None),
        ];
        for (row, (present, new, refusal)) in rows.into_iter().enumerate() {
            let error = issued(&own, &[&own], present).adopt(issued(&own, &[&own], new), Some(&WITH_STANDBY)).err();
            assert_eq!(error.is_some(), refusal.is_some(), "row {row}: {error:?}");
            assert!(error.map(String::from).unwrap_or_default().contains(refusal.unwrap_or_default()), "row {row}");
        }
    }

    #[test]
    fn a_reload_refuses_authorities_that_lack_the_certificates_issuer() {
        let old = authority("old");
        for new in [authority("new"), authority("old")] {
            let present = issued(&old, &[&old], SOUND);
            assert!(present.adopt(issued(&old, &[&new], SOUND), Some(&IN_CLUSTER)).is_err());
            // The manual's rotation.
            for (issuer, trusted) in [(&old, &[&new, &old][..]), (&new, &[&new, &old]), (&new, &[&new])] {
                assert_eq!(present.adopt(issued(issuer, trusted, SOUND), Some(&IN_CLUSTER)), Ok(()));
            }
        }
    }

    #[test]
    fn an_issuer_is_unknown_also_before_the_certificate_is_valid_or_with_a_known_name() {
        let (own, other, namesake) = (authority("own"), authority("other"), authority("own"));
        for (issuer, is_unknown) in [(&own, false), (&other, true), (&namesake, true)] {
            for change in [SOUND, EARLY] {
                let tls = issued(issuer, &[&own], change);
                assert_eq!(tls.has_unknown_issuer(), is_unknown);
                assert_eq!((tls.check_joiner("a:1"), tls.check_member(&IN_CLUSTER)), (Ok(()), Ok(())));
            }
        }
    }

    #[test]
    fn a_reload_refuses_an_unknown_issuer_only_if_peers_seem_to_share_the_authorities() {
        let (old, new) = (authority("old"), authority("new"));
        for (present_issuer, trusted, usage, is_adopted) in [
            (&old, &[&old][..], WITH_STANDBY, false),
            (&old, &[&old], ALONE, true),
            (&old, &[&old, &new], IN_CLUSTER, true),
            (&new, &[&old], IN_CLUSTER, true),
        ] {
            let (present, next) = (issued(present_issuer, &[&old], SOUND), issued(&new, trusted, SOUND));
            assert_eq!(present.changes_in(&next).map(|it| it.0), [true, trusted.len() == 2]);
            assert_eq!(present.adopt(next, Some(&usage)).is_ok(), is_adopted, "{usage:?}");
            assert_eq!(present.has_unknown_issuer(), is_adopted && trusted.len() == 1, "{usage:?}");
        }
    }
}
