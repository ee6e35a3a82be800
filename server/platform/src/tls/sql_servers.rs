//! Verifies the certificate of a PostgreSQL server as libpq does (PostgreSQL manual, 32.19.1).

use std::net::IpAddr;

use anyhow::ensure;
use tokio_rustls::rustls::{
    DigitallySignedStruct, Error, OtherError, RootCertStore, SignatureScheme,
    client::{
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_cert_signed_by_trust_anchor, verify_server_name,
    },
    crypto::WebPkiSupportedAlgorithms,
    pki_types::{CertificateDer, ServerName, UnixTime},
    server::ParsedCertificate,
};
use x509_parser::{certificate::X509Certificate, extensions::GeneralName, x509::X509Version};

use super::{
    chain::{Authorities, Purpose},
    signature,
};

/// Checks as much of a server's certificate as `sslmode` asks for. The server must always have the certificate's key.
#[derive(Debug)]
pub struct SqlServerVerifier {
    /// Who must vouch for the certificate; `None` if any certificate is accepted.
    pub authorities: Option<Authorities>,
    /// Whether the certificate must also name the host.
    pub checks_host: bool,
    /// The algorithms that the signature of the handshake may use.
    pub algorithms: WebPkiSupportedAlgorithms,
}

impl SqlServerVerifier {
    fn verify(
        &self,
        own: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        now: UnixTime,
    ) -> anyhow::Result<()> {
        let Some(authorities) = &self.authorities else { return Ok(()) };
        let path = authorities.verify(own, intermediates, Purpose::Server, now)?;
        let certificate = &path.0[0];

        // Where rustls can read the path, it must agree. It alone evaluates name constraints.
        let is_readable = certificate.version() == X509Version::V3 && !certificate.is_ca();
        if is_readable && let [_, between @ .., root] = &path.0[..] {
            let mut roots = RootCertStore::empty();
            roots.add(root.as_raw().into())?;
            let between = Vec::from_iter(between.iter().map(|issuer| CertificateDer::from(issuer.as_raw())));
            let parsed = ParsedCertificate::try_from(own)?;
            verify_server_cert_signed_by_trust_anchor(&parsed, &roots, &between, now, self.algorithms.all)?;
        }

        if path.constrains_names() {
            ensure!(is_readable, "a CA with name constraints needs a certificate of X.509 version 3, without CA:TRUE");
            // The constraints were applied only to the alternative names, so the common name does not count.
            if self.checks_host {
                verify_server_name(&ParsedCertificate::try_from(own)?, host)?;
            }
        } else if self.checks_host {
            let host = host.to_str();
            let name = certificate.subject();
            ensure!(names_host(certificate, &host)?, "the certificate \"{name}\" does not match host name \"{host}\"");
        }
        Ok(())
    }
}

/// Returns whether a certificate is for `host`, a name or an address. Its first common name counts only if it has no
/// alternative name of the host's kind.
fn names_host(certificate: &X509Certificate<'_>, host: &str) -> anyhow::Result<bool> {
    let address = host.parse::<IpAddr>().ok();
    let alternatives = certificate.subject_alternative_name()?;

    let mut has_kind_of_host = false;
    for name in alternatives.iter().flat_map(|names| &names.value.general_names) {
        match (name, address) {
            (GeneralName::DNSName(pattern), _) if matches_host(pattern, host) => return Ok(true),
            (GeneralName::IPAddress(bytes), Some(IpAddr::V4(address))) if *bytes == address.octets() => {
                return Ok(true);
            }
            (GeneralName::IPAddress(bytes), Some(IpAddr::V6(address))) if *bytes == address.octets() => {
                return Ok(true);
            }
            (GeneralName::DNSName(_), None) | (GeneralName::IPAddress(_), Some(_)) | (GeneralName::Invalid(..), _) => {
                has_kind_of_host = true;
            }
            _ => {}
        }
    }

    let common_name = certificate.subject().iter_common_name().next().and_then(|name| name.as_str().ok());
    Ok(!has_kind_of_host && common_name.is_some_and(|pattern| matches_host(pattern, host)))
}

/// Compares without regard to case. A leading `*.` stands for one label of a name.
fn matches_host(pattern: &str, host: &str) -> bool {
    match (pattern.strip_prefix("*."), host.split_once('.')) {
        (Some(domain), Some((_, rest))) => {
            !domain.is_empty() && domain.eq_ignore_ascii_case(rest) && host.parse::<IpAddr>().is_err()
        }
        _ => pattern.eq_ignore_ascii_case(host),
    }
}

impl ServerCertVerifier for SqlServerVerifier {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let refusal = |error: anyhow::Error| Error::Other(OtherError(error.into_boxed_dyn_error().into()));
        self.verify(own, intermediates, host, now).map_err(refusal)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        signature::verify_tls12(message, certificate, signed, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        signature::verify_tls13(message, certificate, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
