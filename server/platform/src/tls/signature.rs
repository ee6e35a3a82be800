//! Verifies signatures with the bare key of a certificate. rustls does so only for X.509 version 3. The algorithms are
//! those of rustls, so there is no SHA-1, and no RSA below 2048 bits.

use tokio_rustls::rustls::{
    CertificateError, DigitallySignedStruct, Error,
    client::danger::HandshakeSignatureValid,
    crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key},
    pki_types::SignatureVerificationAlgorithm,
};
use x509_parser::{
    asn1_rs::{Any, FromDer},
    certificate::X509Certificate,
};

/// Parses a certificate, with nothing behind it. Verifies nothing.
pub(super) fn parse_certificate(der: &[u8]) -> Result<X509Certificate<'_>, CertificateError> {
    match x509_parser::parse_x509_certificate(der) {
        Ok(([], certificate)) => Ok(certificate),
        _ => Err(CertificateError::BadEncoding),
    }
}

/// Returns the contents of the first DER value, and what follows that value.
fn split_value(der: &[u8]) -> Option<(&[u8], &[u8])> {
    Any::from_der(der).ok().map(|(rest, value)| (value.data, rest))
}

/// Returns whether the key of `signer` has made `signature` with `algorithm`.
fn has_signed(
    signer: &X509Certificate<'_>,
    algorithm: &dyn SignatureVerificationAlgorithm,
    message: &[u8],
    signature: &[u8],
) -> bool {
    let key = signer.public_key();
    let key_algorithm = split_value(key.raw).and_then(|(fields, _)| split_value(fields));
    key_algorithm.is_some_and(|(id, _)| id == algorithm.public_key_alg_id().as_ref())
        && algorithm.verify_signature(&key.subject_public_key.data, message, signature).is_ok()
}

/// Returns the three parts of a certificate or a revocation list: what is signed, the algorithm, and the signature.
fn signed_parts(der: &[u8]) -> Option<(&[u8], &[u8], &[u8])> {
    let (fields, _) = split_value(der)?;
    let (_, after_message) = split_value(fields)?;
    let (algorithm, after_algorithm) = split_value(after_message)?;
    let (bits, _) = split_value(after_algorithm)?;
    // A bit string begins with the number of its unused bits.
    Some((fields.strip_suffix(after_message)?, algorithm, bits.strip_prefix(&[0])?))
}

/// Returns whether the key of `issuer` has signed `der`, a certificate or a revocation list.
pub(super) fn is_signed_by(der: &[u8], issuer: &X509Certificate<'_>, algorithms: &WebPkiSupportedAlgorithms) -> bool {
    let Some((message, id, signature)) = signed_parts(der) else { return false };
    let mut named = algorithms.all.iter().filter(|algorithm| algorithm.signature_alg_id().as_ref() == id);
    named.any(|algorithm| has_signed(issuer, *algorithm, message, signature))
}

/// Checks that the peer of a TLS 1.2 handshake has the key of its certificate.
pub(super) fn verify_tls12(
    message: &[u8],
    certificate: &[u8],
    signed: &DigitallySignedStruct,
    algorithms: &WebPkiSupportedAlgorithms,
) -> Result<HandshakeSignatureValid, Error> {
    let signer = parse_certificate(certificate)?;
    let of_scheme = algorithms.mapping.iter().filter(|(scheme, _)| *scheme == signed.scheme);
    let mut candidates = of_scheme.flat_map(|(_, candidates)| candidates.iter());
    if candidates.any(|algorithm| has_signed(&signer, *algorithm, message, signed.signature())) {
        return Ok(HandshakeSignatureValid::assertion());
    }
    Err(CertificateError::BadSignature.into())
}

/// Checks that the peer of a TLS 1.3 handshake has the key of its certificate.
pub(super) fn verify_tls13(
    message: &[u8],
    certificate: &[u8],
    signed: &DigitallySignedStruct,
    algorithms: &WebPkiSupportedAlgorithms,
) -> Result<HandshakeSignatureValid, Error> {
    let signer = parse_certificate(certificate)?;
    verify_tls13_signature_with_raw_key(message, &signer.public_key().raw.into(), signed, algorithms)
}
