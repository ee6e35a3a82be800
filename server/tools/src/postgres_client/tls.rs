//! The TLS options of a connection string (PostgreSQL manual, 34.19).

use std::{path::PathBuf, sync::Arc};

use anyhow::{Context, bail, ensure};
use platform::tls::{certified_key, pem};
use tokio_rustls::rustls::{
    self, ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme,
    client::{
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_cert_signed_by_trust_anchor, verify_server_name,
    },
    crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature},
    pki_types::{CertificateDer, ServerName, UnixTime},
    server::ParsedCertificate,
};

use super::ConnectionString;

/// The value of `sslrootcert` that selects the operating system's authorities.
const SYSTEM_ROOTS: &str = "system";

/// The values of `sslmode`, weakest first. `allow` counts as `prefer`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum SslMode {
    Disable,
    Prefer,
    Require,
    VerifyCa,
    VerifyFull,
}

impl SslMode {
    /// Returns the mode of `tokio-postgres`, which leaves all verification to the TLS library.
    pub fn negotiation(self) -> &'static str {
        match self {
            SslMode::Disable => "disable",
            SslMode::Prefer => "prefer",
            SslMode::Require | SslMode::VerifyCa | SslMode::VerifyFull => "require",
        }
    }
}

/// Checks as much of a server's certificate as `sslmode` asks for.
#[derive(Debug)]
struct Verifier {
    /// The trusted certificates, also as a store; `None` if any certificate is accepted.
    roots: Option<(Vec<CertificateDer<'static>>, RootCertStore)>,
    checks_host: bool,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        if let Some((roots, store)) = &self.roots {
            let parsed = ParsedCertificate::try_from(end_entity)?;
            // A self-signed certificate is usually marked as an authority, which rustls refuses at the end of a chain.
            if !roots.iter().any(|root| root[..] == end_entity[..]) {
                verify_server_cert_signed_by_trust_anchor(&parsed, store, intermediates, now, self.algorithms.all)?;
            }
            if self.checks_host {
                verify_server_name(&parsed, server_name)?;
            }
        }
        Ok(ServerCertVerified::assertion())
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

impl ConnectionString {
    pub(super) fn ssl_mode(&self) -> anyhow::Result<SslMode> {
        Ok(match self.get("sslmode") {
            None if self.get("sslrootcert") == Some(SYSTEM_ROOTS) => SslMode::VerifyFull,
            None | Some("allow" | "prefer") => SslMode::Prefer,
            Some("disable") => SslMode::Disable,
            Some("require") => SslMode::Require,
            Some("verify-ca") => SslMode::VerifyCa,
            Some("verify-full") => SslMode::VerifyFull,
            Some(_) => bail!("invalid value for option `sslmode`"),
        })
    }

    /// Returns the file that an option names, or else libpq's default file in `~/.postgresql` if that exists.
    fn file_option(&self, keyword: &str, default: &str) -> Option<PathBuf> {
        let at_home = || Some(PathBuf::from(std::env::var_os("HOME")?).join(".postgresql").join(default));
        self.get(keyword).map(PathBuf::from).or_else(|| at_home().filter(|path| path.exists()))
    }

    /// Returns the certificates that the server's must be signed by. As in libpq, `require` verifies if there are any.
    fn root_certificates(&self, mode: SslMode) -> anyhow::Result<Option<Vec<CertificateDer<'static>>>> {
        if self.get("sslrootcert") == Some(SYSTEM_ROOTS) {
            ensure!(mode == SslMode::VerifyFull, "sslrootcert=system needs sslmode=verify-full");
            return Ok(Some(rustls_native_certs::load_native_certs().certs));
        }
        let file = self.file_option("sslrootcert", "root.crt").filter(|_| mode >= SslMode::Require);
        ensure!(file.is_some() || mode < SslMode::VerifyCa, "sslmode=verify-ca and verify-full need sslrootcert");
        Ok(file.as_deref().map(pem::certificates).transpose()?)
    }

    /// Returns the TLS configuration. Reads the files of `sslrootcert`, `sslcert` and `sslkey`.
    pub fn tls(&self) -> anyhow::Result<Arc<ClientConfig>> {
        let mode = self.ssl_mode()?;
        let provider = platform::tls::crypto_provider();
        let roots = self.root_certificates(mode)?.map(|roots| {
            let mut store = RootCertStore::empty();
            store.add_parsable_certificates(roots.iter().cloned());
            (roots, store)
        });
        let algorithms = provider.signature_verification_algorithms;
        let verifier = Verifier { roots, checks_host: mode == SslMode::VerifyFull, algorithms };

        let builder = ClientConfig::builder_with_provider(provider.clone());
        let builder = match self.get("ssl_min_protocol_version") {
            Some("TLSv1.3") => builder.with_protocol_versions(&[&rustls::version::TLS13])?,
            _ => builder.with_safe_default_protocol_versions()?,
        };
        let builder = builder.dangerous().with_custom_certificate_verifier(Arc::new(verifier));

        let mut config = match self.file_option("sslcert", "postgresql.crt").filter(|_| mode != SslMode::Disable) {
            None => builder.with_no_client_auth(),
            Some(certificate) => {
                let path = self.file_option("sslkey", "postgresql.key").context("sslcert needs sslkey")?;
                let identity = certified_key(pem::certificates(&certificate)?, pem::private_key(&path)?, &provider)?;
                builder.with_client_cert_resolver(identity)
            }
        };

        config.enable_sni = self.get("sslsni") != Some("0");
        config.alpn_protocols = vec![b"postgresql".to_vec()];
        Ok(Arc::new(config))
    }
}
