//! TLS for all ports and for calls to other nodes: loads certificate files and performs handshakes.
//!
//! The files are checked before every handshake and reloaded when one has changed, so a renewed certificate needs no
//! restart. While the new files are inconsistent, the last good ones stay in use. Open connections are not affected.

pub mod authority;
pub mod certificate;
pub mod chain;
pub mod expiry;
pub mod pem;
mod refusals;
mod signature;
mod sql_clients;
pub mod sql_servers;

use std::{
    fs, io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    sync::{Arc, OnceLock},
};

use anyhow::{Context, anyhow, ensure};
use base64::{Engine, engine::general_purpose::STANDARD};
use parking_lot::Mutex;
use pgwire::api::auth::sasl::scram::ScramServerAuth;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::{
    TlsAcceptor, TlsConnector, client,
    rustls::{
        self, ClientConfig, RootCertStore, ServerConfig,
        crypto::{CryptoProvider, ring},
        pki_types::{CertificateDer, PrivateKeyDer, ServerName},
        server::{WebPkiClientVerifier, danger::ClientCertVerifier},
        sign::{CertifiedKey, SingleCertAndKey},
    },
    server,
};
use x509_parser::{oid_registry, x509::X509Version};

use self::{certificate::Subject, chain::Authorities, expiry::Validity, sql_clients::SqlClientVerifier};

/// The first byte that a TLS client sends (the record type "handshake"). It tells TLS from plaintext, because no
/// plaintext protocol of a node begins with it.
pub const HANDSHAKE: u8 = 0x16;
/// The ALPN name of gRPC's HTTP/2.
pub const GRPC: &[u8] = b"h2";
/// The ALPN name of PostgreSQL's protocol.
pub const POSTGRESQL: &[u8] = b"postgresql";

/// The paths of the PEM files of one TLS identity.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsFiles {
    /// The file with the certificate chain: this side's certificate, followed by any intermediate certificates.
    pub certificate: PathBuf,
    /// The certificate's private key.
    pub key: PathBuf,
    /// The file with the CA certificates that verify the peer. If it is `None`, clients are not asked for a
    /// certificate.
    pub ca: Option<PathBuf>,
}

impl TlsFiles {
    /// Returns the paths of the files `NAME.crt`, `NAME.key` and `ca.crt` in `dir`.
    pub fn in_dir(dir: &Path, name: &str) -> TlsFiles {
        TlsFiles {
            certificate: dir.join(format!("{name}.crt")),
            key: dir.join(format!("{name}.key")),
            ca: Some(dir.join("ca.crt")),
        }
    }

    fn versions(&self) -> Vec<Option<FileVersion>> {
        let version =
            |path| fs::metadata(path).ok().map(|file| (file.ino(), file.size(), file.ctime(), file.ctime_nsec()));
        [&self.certificate, &self.key].into_iter().chain(&self.ca).map(version).collect()
    }
}

/// One certificate and key, used for both accepted and outgoing connections.
#[derive(Debug)]
pub struct Tls {
    files: TlsFiles,
    /// The node's advertised address, which a renewed certificate must cover. Unset for clients.
    node_address: OnceLock<String>,
    /// The versions of the certificate files when they were last read, and the last TLS configuration that loaded
    /// successfully.
    current: Mutex<(Vec<Option<FileVersion>>, Arc<LoadedConfig>)>,
}

#[derive(Debug)]
struct LoadedConfig {
    server: ServerConfig,
    /// Like `server`, but it also takes client certificates of X.509 version 1.
    sql_server: ServerConfig,
    client: Arc<ClientConfig>,
    channel_binding: ScramServerAuth,
    chain: Vec<CertificateDer<'static>>,
    roots: Arc<RootCertStore>,
    /// The validity of the certificate of `chain` that expires first.
    validity: Option<Validity>,
    /// The validity of the CA that has signed `chain`, if the file of CAs has it.
    issuer_validity: Option<Validity>,
}

/// Identifies a file's version, to detect changes: inode, size, and time of the last change in seconds and nanoseconds.
type FileVersion = (u64, u64, i64, i64);

/// A connection after the server's side of a handshake.
pub struct AcceptedConnection<S> {
    /// The established TLS stream.
    pub stream: server::TlsStream<S>,
    /// The subject of the client's verified certificate, if it presented one. That of a proxy identifies no user, and
    /// does not count.
    pub subject: Option<Subject>,
    /// The subject of the client's verified certificate, if that is a proxy's.
    pub proxy: Option<Subject>,
    /// The server's certificate, in DER.
    pub own_certificate: Vec<u8>,
    /// The SCRAM channel binding to the server's certificate.
    pub binding: ScramServerAuth,
}

/// An error in the certificate files.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// A file cannot be read.
    #[error("{0}: {1}")]
    File(PathBuf, io::Error),
    /// A file contains no certificate, or no key. The last field says why.
    #[error("{0}: there is no {1} in it that can be read: {2}")]
    Pem(PathBuf, &'static str, String),
    /// A private key is protected by a passphrase.
    #[error("{0}: the private key is encrypted with a passphrase; `openssl pkey -in FILE` prints it without one")]
    EncryptedKey(PathBuf),
    /// The certificate and its private key do not match, or use an unsupported algorithm.
    #[error("certificate {0} and key {1}: {2}")]
    Pair(PathBuf, PathBuf, anyhow::Error),
}

impl Tls {
    /// Loads the files. Unlike a later reload, this fails if they are invalid.
    pub fn open(files: TlsFiles) -> Result<Arc<Tls>, TlsError> {
        let current = Mutex::new((files.versions(), Arc::new(load(&files)?)));
        Ok(Arc::new(Tls { files, node_address: OnceLock::new(), current }))
    }

    /// Performs the server side of a TLS handshake. `protocol` is the port's ALPN name. The client need not present a
    /// certificate, but an invalid one fails the handshake.
    pub async fn accept<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        stream: S,
        protocol: &[u8],
    ) -> io::Result<AcceptedConnection<S>> {
        let loaded = self.current();
        let mut config = if protocol == POSTGRESQL { loaded.sql_server.clone() } else { loaded.server.clone() };
        config.alpn_protocols = vec![protocol.to_vec()];
        let stream = TlsAcceptor::from(Arc::new(config)).accept(stream).await?;

        let mut subject = stream.get_ref().1.peer_certificates().and_then(|chain| Subject::of(chain.first()?));
        let proxy = subject.take_if(|subject| subject.role == certificate::CertificateRole::Proxy);
        let own_certificate = loaded.chain[0].to_vec();
        Ok(AcceptedConnection { stream, subject, proxy, own_certificate, binding: loaded.channel_binding.clone() })
    }

    /// Performs the client side of a TLS handshake with the gRPC port at `address`. The server must present a node
    /// certificate for that host.
    pub async fn connect<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        stream: S,
        address: &str,
    ) -> io::Result<client::TlsStream<S>> {
        let stream = TlsConnector::from(self.current().client.clone()).connect(server_name(address)?, stream).await?;
        certificate::check_is_node(stream.get_ref().1.peer_certificates().unwrap_or_default())?;
        Ok(stream)
    }

    /// Checks that other nodes will accept this node's certificate, both when they connect to `address` and when it
    /// connects to them. The address is remembered, so that renewed certificates get the same check.
    pub fn serve_as_node(&self, address: &str) -> io::Result<()> {
        self.current().check_node(self.node_address.get_or_init(|| address.to_owned()))
    }

    /// The subject of this side's current certificate.
    pub fn subject(&self) -> Option<Subject> {
        Subject::of(&self.current().chain[0])
    }

    /// Reads the files again, even if they have not changed: a certificate that was refused may have become valid.
    pub fn reload(&self) {
        self.current.lock().0.clear();
        self.current();
    }

    fn reload_and_check(&self) -> io::Result<LoadedConfig> {
        let loaded = load(&self.files).map_err(io::Error::other)?;
        self.node_address.get().map_or(Ok(()), |address| loaded.check_node(address))?;
        Ok(loaded)
    }

    /// Returns the current TLS configuration, after reloading the certificate files if they have changed. Checking the
    /// files on every call is cheap compared with a handshake.
    fn current(&self) -> Arc<LoadedConfig> {
        let mut current = self.current.lock();
        let versions = self.files.versions();
        if current.0 != versions {
            current.0 = versions;
            match self.reload_and_check() {
                Ok(config) => {
                    if !config.has_same_certificates(&current.1) {
                        tracing::info!(certificate = %self.files.certificate.display(), "a new certificate is in use");
                    }
                    current.1 = Arc::new(config);
                }
                Err(error) => {
                    let certificate = self.files.certificate.display();
                    tracing::warn!(%certificate, %error, "the last good certificate stays in use");
                }
            }
        }
        current.1.clone()
    }
}

impl LoadedConfig {
    fn has_same_certificates(&self, other: &LoadedConfig) -> bool {
        self.chain == other.chain && self.roots.roots == other.roots.roots
    }

    fn check_node(&self, address: &str) -> io::Result<()> {
        use tokio_rustls::rustls::client::{WebPkiServerVerifier, danger::ServerCertVerifier};
        let LoadedConfig { chain, roots, .. } = self;
        certificate::check_is_node(chain)?;
        let (_, own) = x509_parser::parse_x509_certificate(&chain[0]).map_err(io::Error::other)?;
        if own.version() != X509Version::V3 {
            return Err(io::Error::other("it is of X.509 version 1, and a node needs version 3 with a subjectAltName"));
        }
        if own.is_ca() {
            return Err(io::Error::other("it is that of a CA, and a node needs one without CA:TRUE"));
        }

        let provider = crypto_provider();
        let now = rustls::pki_types::UnixTime::now();
        let refusal = |error| io::Error::other(refusals::unverified_node(&error));

        let as_server = WebPkiServerVerifier::builder_with_provider(roots.clone(), provider.clone());
        let as_server = as_server.build().map_err(io::Error::other)?;
        as_server.verify_server_cert(&chain[0], &chain[1..], &server_name(address)?, &[], now).map_err(refusal)?;

        let as_client = WebPkiClientVerifier::builder_with_provider(roots.clone(), provider);
        let as_client = as_client.build().map_err(io::Error::other)?;
        as_client.verify_client_cert(&chain[0], &chain[1..], now).map_err(refusal)?;
        Ok(())
    }
}

/// The host of `HOST:PORT`.
fn server_name(address: &str) -> io::Result<ServerName<'static>> {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']']);
    ServerName::try_from(host.to_owned()).map_err(io::Error::other)
}

/// Returns the settings of a client that trusts the system's root certificates, or those of `SSL_CERT_FILE` and
/// `SSL_CERT_DIR`. It reads their files, and leaves out those that it cannot use.
pub fn client_with_system_roots() -> Result<Arc<ClientConfig>, rustls::Error> {
    let found = rustls_native_certs::load_native_certs();
    for error in &found.errors {
        tracing::info!(%error, "a file of root certificates is left out");
    }
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(found.certs);

    let builder = ClientConfig::builder_with_provider(crypto_provider());
    Ok(Arc::new(builder.with_safe_default_protocol_versions()?.with_root_certificates(roots).with_no_client_auth()))
}

/// Pairs a chain with its private key. rustls would do that only for X.509 version 3, and OpenSSL 3.0 writes version 1
/// unless it is asked for an extension.
pub fn certified_key(
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
    provider: &CryptoProvider,
) -> anyhow::Result<Arc<SingleCertAndKey>> {
    let own = chain.first().and_then(|der| x509_parser::parse_x509_certificate(der).ok());
    let (_, own) = own.context("the file's first certificate is damaged")?;
    let key = provider.key_provider.load_private_key(key).map_err(|_| anyhow!(refusals::unusable_key(&own)))?;

    let is_its_key = key.public_key().is_none_or(|public| public.as_ref() == own.public_key().raw);
    ensure!(is_its_key, "the key is not that of the file's first certificate");
    Ok(Arc::new(CertifiedKey::new(chain, key).into()))
}

fn server_config(
    verifier: Arc<dyn ClientCertVerifier>,
    identity: Arc<SingleCertAndKey>,
) -> Result<ServerConfig, rustls::Error> {
    let builder = ServerConfig::builder_with_provider(crypto_provider()).with_safe_default_protocol_versions()?;
    let mut server = builder.with_client_cert_verifier(verifier).with_cert_resolver(identity);
    // Disable TLS session resumption, because a session could be resumed after its client certificate has expired.
    server.session_storage = Arc::new(rustls::server::NoServerSessionStorage {});
    server.send_tls13_tickets = 0;
    Ok(server)
}

fn load(TlsFiles { certificate, key, ca }: &TlsFiles) -> Result<LoadedConfig, TlsError> {
    let chain = pem::certificates(certificate)?;
    let secret = pem::private_key(key)?;
    let provider = crypto_provider();

    let trusted = ca.as_deref().map(pem::certificates).transpose()?.unwrap_or_default();
    let mut roots = RootCertStore::empty();
    let mut verifier = WebPkiClientVerifier::no_client_auth();
    if let Some(ca) = ca {
        let (_, damaged) = roots.add_parsable_certificates(trusted.iter().cloned());
        if damaged > 0 {
            tracing::warn!(file = %ca.display(), damaged, "certificates that are damaged are left out");
        }
        let builder = WebPkiClientVerifier::builder_with_provider(Arc::new(roots.clone()), provider.clone());
        let unusable = |_| TlsError::Pem(ca.clone(), "certificate", "each of them is damaged".to_owned());
        verifier = builder.allow_unauthenticated().build().map_err(unusable)?;
    }
    let roots = Arc::new(roots);

    let unfit_pair = |error| TlsError::Pair(certificate.clone(), key.clone(), error);
    let identity = certified_key(chain.clone(), secret, &provider).map_err(unfit_pair)?;
    let unfit = |error: rustls::Error| unfit_pair(error.into());
    let server = server_config(verifier.clone(), identity.clone()).map_err(unfit)?;

    let validity = Validity::of_chain(&chain);
    let issuer_validity = Validity::of_issuer(&chain, &trusted);

    let algorithms = provider.signature_verification_algorithms;
    let authorities = Authorities { roots: trusted, revocation_lists: Vec::new(), algorithms };
    let sql_verifier = Arc::new(SqlClientVerifier { version_3: verifier, authorities });
    let sql_server = server_config(sql_verifier, identity.clone()).map_err(unfit)?;

    let client = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions().map_err(unfit)?;
    let mut client = client.with_root_certificates(roots.clone()).with_client_cert_resolver(identity);
    client.alpn_protocols = vec![GRPC.to_vec()];

    let binding = channel_binding(&chain[0]);
    if !binding.supports_channel_binding() {
        tracing::info!("SCRAM-SHA-256-PLUS is not offered, because of the algorithm that has signed this certificate");
    }
    let client = Arc::new(client);
    Ok(LoadedConfig { server, sql_server, client, channel_binding: binding, chain, roots, validity, issuer_validity })
}

/// Returns the SCRAM channel binding to a server's certificate, which is in DER. It is off if that allows none.
pub fn channel_binding(certificate: &[u8]) -> ScramServerAuth {
    let mut binding = ScramServerAuth::new();
    if has_hash_for_binding(certificate) {
        let pem = format!("-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n", STANDARD.encode(certificate));
        if let Err(error) = binding.configure_certificate(pem.as_bytes()) {
            tracing::debug!(%error, "a certificate allows no channel binding");
        }
    }
    binding
}

/// Returns the cryptography of all TLS connections.
#[expect(deprecated, reason = "ring lacks post-quantum key exchange, but pgwire, tonic and ldap3 are built with it")]
pub fn crypto_provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}

/// Returns whether `pgwire` and clients agree on the hash of `certificate` to which SCRAM binds. For other signatures,
/// such as Ed25519, `pgwire` takes SHA-256, while libpq chooses the binding if it is offered, and then fails.
fn has_hash_for_binding(certificate: &[u8]) -> bool {
    let signatures = [
        oid_registry::OID_PKCS1_SHA1WITHRSA,
        oid_registry::OID_PKCS1_SHA256WITHRSA,
        oid_registry::OID_PKCS1_SHA384WITHRSA,
        oid_registry::OID_PKCS1_SHA512WITHRSA,
        oid_registry::OID_SIG_ECDSA_WITH_SHA256,
        oid_registry::OID_SIG_ECDSA_WITH_SHA384,
        oid_registry::OID_SIG_ECDSA_WITH_SHA512,
    ];
    let Ok((_, parsed)) = x509_parser::parse_x509_certificate(certificate) else { return false };
    signatures.iter().any(|known| known.as_bytes() == parsed.signature_algorithm.algorithm.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_certificate_needs_both_usages_at_the_start_and_at_a_reload() {
        use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};

        let dir = tempfile::tempdir().unwrap();
        let files = TlsFiles::in_dir(dir.path(), "node");
        let mut authority = rcgen::CertificateParams::default();
        authority.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        let authority = rcgen::CertifiedIssuer::self_signed(authority, rcgen::KeyPair::generate().unwrap()).unwrap();
        fs::write(dir.path().join("ca.crt"), authority.pem()).unwrap();

        let key = rcgen::KeyPair::generate().unwrap();
        fs::write(&files.key, key.serialize_pem()).unwrap();
        let issue = |name: &str, usages: &[rcgen::ExtendedKeyUsagePurpose]| {
            let mut node = rcgen::CertificateParams::new(["localhost".to_owned()]).unwrap();
            node.distinguished_name.push(rcgen::DnType::CommonName, name);
            node.distinguished_name.push(rcgen::DnType::OrganizationalUnitName, "node");
            node.extended_key_usages = usages.to_vec();
            fs::write(&files.certificate, node.signed_by(&key, &authority).unwrap().pem()).unwrap();
        };
        let start = || {
            let tls = Tls::open(files.clone()).unwrap();
            tls.serve_as_node("localhost:1").map(|()| tls)
        };

        issue("first", &[ServerAuth, ClientAuth]);
        let running = start().unwrap();
        let first = running.current();
        running.reload();
        assert!(running.current().has_same_certificates(&first));

        for usage in [ServerAuth, ClientAuth] {
            issue("half", &[usage]);
            assert!(start().unwrap_err().to_string().contains("both serverAuth and clientAuth"));
            running.reload();
            assert_eq!(running.subject().unwrap().name, "first");
        }

        issue("unrestricted", &[]);
        running.reload();
        assert_eq!(running.subject().unwrap().name, "unrestricted");
        assert!(!running.current().has_same_certificates(&first));
    }

    #[test]
    fn channel_binding_is_not_offered_with_a_signature_that_names_no_hash() {
        let dir = tempfile::tempdir().unwrap();
        let files = TlsFiles { certificate: dir.path().join("a.crt"), key: dir.path().join("a.key"), ca: None };
        for (algorithm, is_offered) in [(&rcgen::PKCS_ECDSA_P256_SHA256, true), (&rcgen::PKCS_ED25519, false)] {
            let key = rcgen::KeyPair::generate_for(algorithm).unwrap();
            let certificate = rcgen::CertificateParams::default().self_signed(&key).unwrap();
            fs::write(&files.key, key.serialize_pem()).unwrap();
            fs::write(&files.certificate, certificate.pem()).unwrap();
            assert_eq!(load(&files).unwrap().channel_binding.supports_channel_binding(), is_offered);
        }
    }

    #[test]
    fn files_that_cannot_be_used_are_named() {
        let dir = tempfile::tempdir().unwrap();
        let write = |name: &str, text: &str| {
            let path = dir.path().join(name);
            fs::write(&path, text).unwrap();
            path
        };
        let certified = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
        let stranger = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
        let certificate = write("a.crt", &certified.cert.pem());
        let key = write("a.key", &certified.signing_key.serialize_pem());
        let other = write("b.key", &stranger.signing_key.serialize_pem());

        let open = |certificate: &PathBuf, key: &PathBuf| {
            Tls::open(TlsFiles { certificate: certificate.clone(), key: key.clone(), ca: None })
                .map_err(|error| error.to_string())
        };
        assert!(open(&certificate, &key).is_ok());
        assert!(open(&certificate, &dir.path().join("c.key")).unwrap_err().contains("c.key: No such file"));
        assert!(open(&key, &key).unwrap_err().contains("a.key: there is no certificate"));
        assert!(open(&certificate, &certificate).unwrap_err().contains("a.crt: there is no private key"));
        assert!(open(&certificate, &other).unwrap_err().contains("b.key"), "they don't belong together");
    }
}
