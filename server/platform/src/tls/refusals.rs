//! Says in words why rustls refuses a key or a certificate. Its own errors are the names of variants, or lists of bytes.

use tokio_rustls::rustls::{CertificateError, Error};
use x509_parser::{
    asn1_rs::Tag,
    certificate::X509Certificate,
    oid_registry::{
        OID_EC_P256, OID_KEY_TYPE_EC_PUBLIC_KEY, OID_NIST_EC_P384, OID_NIST_EC_P521, OID_PKCS1_RSASSAPSS,
        OID_SIG_ED448, OID_SIG_ED25519,
    },
    public_key::PublicKey,
};

/// The kinds of keys with which `ring` signs.
const KEY_KINDS: &str = "RSA with 2048, 3072 or 4096 bits, ECDSA with P-256 or P-384, and Ed25519";

/// Names the algorithm and the size of a certificate's key.
fn key_kind(certificate: &X509Certificate<'_>) -> String {
    let key = certificate.public_key();
    if let Ok(PublicKey::RSA(rsa)) = key.parsed() {
        let bytes = rsa.modulus.iter().skip_while(|byte| **byte == 0).count();
        return format!("RSA with {} bits", 8 * bytes);
    }

    let algorithm = &key.algorithm.algorithm;
    let curve_name = key.algorithm.parameters.as_ref().filter(|parameters| parameters.tag() == Tag::Oid);
    let curve = curve_name.and_then(|name| name.as_oid().ok());
    let id = curve.as_ref().unwrap_or(algorithm);
    let names = [
        (OID_EC_P256, "ECDSA with P-256"),
        (OID_NIST_EC_P384, "ECDSA with P-384"),
        (OID_NIST_EC_P521, "ECDSA with P-521"),
        (OID_KEY_TYPE_EC_PUBLIC_KEY, "ECDSA with explicit parameters in place of a curve's name"),
        (OID_PKCS1_RSASSAPSS, "RSA-PSS"),
        (OID_SIG_ED25519, "Ed25519"),
        (OID_SIG_ED448, "Ed448"),
    ];
    match names.iter().find(|(known, _)| known.as_bytes() == id.as_bytes()) {
        Some((_, name)) => (*name).to_owned(),
        None if curve.is_some() => format!("ECDSA with the curve {id}"),
        None => format!("the algorithm {id}"),
    }
}

/// Explains why no key could be loaded for `certificate`.
pub(super) fn unusable_key(certificate: &X509Certificate<'_>) -> String {
    let kind = key_kind(certificate);
    format!(
        "the key is damaged or of an unsupported kind: the certificate's is {kind}; supported are {KEY_KINDS}. \
         The file of an ECDSA key must name its curve, and have the public key too"
    )
}

/// Explains why a node's certificate could not be verified with `ca.crt`.
pub(super) fn unverified_node(error: &Error) -> String {
    match error {
        Error::InvalidCertificate(CertificateError::UnknownIssuer) => {
            "no certificate in ca.crt has signed it; those of intermediate CAs belong behind the node's own".to_owned()
        }
        Error::InvalidCertificate(
            CertificateError::BadSignature
            | CertificateError::UnsupportedSignatureAlgorithmContext { .. }
            | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. },
        ) => "its signature cannot be verified: another CA of the same name has made it, or its algorithm is unsupported. \
              A CA's key must be RSA with 2048 bits or more, ECDSA with P-256 or P-384, or Ed25519, and its hash no SHA-1 or MD5"
            .to_owned(),
        Error::InvalidCertificate(CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. }) => {
            "a node is a server and a client of other nodes, so the extendedKeyUsage of its certificate, and of each \
             intermediate CA that has one, must name both serverAuth and clientAuth"
                .to_owned()
        }
        _ => error.to_string(),
    }
}
