//! Verifies the certificates of PostgreSQL's clients. Unlike those on the other ports, they may be of X.509 version 1,
//! which is what PostgreSQL's manual makes.

use std::sync::Arc;

use anyhow::ensure;
use tokio_rustls::rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, OtherError, SignatureScheme,
    client::danger::HandshakeSignatureValid,
    pki_types::{CertificateDer, UnixTime},
    server::danger::{ClientCertVerified, ClientCertVerifier},
};
use x509_parser::x509::X509Version;

use super::{
    chain::{Authorities, Purpose},
    signature,
};

#[derive(Debug)]
pub(super) struct SqlClientVerifier {
    /// The verifier of the other ports.
    pub version_3: Arc<dyn ClientCertVerifier>,
    pub authorities: Authorities,
}

impl SqlClientVerifier {
    fn verify_version_1(&self, own: &[u8], intermediates: &[CertificateDer<'_>], now: UnixTime) -> anyhow::Result<()> {
        let path = self.authorities.verify(own, intermediates, Purpose::Client, now)?;
        let is_whole = path.0.last().is_some_and(|root| root.subject().as_raw() == root.issuer().as_raw());
        ensure!(is_whole, "a certificate of X.509 version 1 needs a chain to a self-signed CA");
        ensure!(!path.constrains_names(), "a CA with name constraints needs certificates of X.509 version 3");
        Ok(())
    }
}

impl ClientCertVerifier for SqlClientVerifier {
    fn offer_client_auth(&self) -> bool {
        self.version_3.offer_client_auth()
    }

    fn client_auth_mandatory(&self) -> bool {
        self.version_3.client_auth_mandatory()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.version_3.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        own: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        if signature::parse_certificate(own)?.version() != X509Version::V1 {
            return self.version_3.verify_client_cert(own, intermediates, now);
        }

        let refusal = |error: anyhow::Error| CertificateError::Other(OtherError(error.into_boxed_dyn_error().into()));
        self.verify_version_1(own, intermediates, now).map_err(refusal)?;
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        signature::verify_tls12(message, certificate, signed, &self.authorities.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        signature::verify_tls13(message, certificate, signed, &self.authorities.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.authorities.algorithms.supported_schemes()
    }
}
