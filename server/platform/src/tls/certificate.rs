//! Reads the name and role from a cluster's certificates (RFC 5280).
//!
//! The subject's organizational unit (OU) is the certificate role. The common name (CN) is a SQL role's name.

use std::{fmt, io};

/// The access that a certificate grants on the gRPC and HTTP ports. Each role also has the rights of the roles before
/// it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CertificateRole {
    /// The certificate is that of `flaredb proxy`. It may relay clients, who log in themselves, and use no service.
    Proxy,
    /// Of the gRPC services, the certificate may use only the public KV service. This is the default, for a certificate
    /// that names no role.
    Client,
    /// The certificate may use `ctl`, backup and restore, and the HTTP pages, in addition to the public KV service.
    Admin,
    /// The certificate may use everything, including the internal services: Raft, PD, the stores' KV service and
    /// cluster bootstrap.
    Node,
}

impl fmt::Display for CertificateRole {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            CertificateRole::Proxy => "proxy",
            CertificateRole::Client => "client",
            CertificateRole::Admin => "admin",
            CertificateRole::Node => "node",
        })
    }
}

/// The identity in a certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Subject {
    /// The certificate's common name (CN), or an empty string if it has none.
    pub name: String,
    /// The access that the certificate grants, taken from its organizational unit (OU).
    pub role: CertificateRole,
    /// The end of the certificate's validity, in seconds since 1970 UTC.
    pub expires: i64,
}

impl Subject {
    /// Reads a DER certificate, and verifies nothing.
    pub fn of(der: &[u8]) -> Option<Subject> {
        let (_, certificate) = x509_parser::parse_x509_certificate(der).ok()?;
        let subject = certificate.subject();
        let is_named = |role: &CertificateRole| {
            subject.iter_organizational_unit().any(|unit| unit.as_str() == Ok(&role.to_string()))
        };
        Some(Subject {
            name: subject.iter_common_name().next().and_then(|name| name.as_str().ok()).unwrap_or_default().to_owned(),
            role: [CertificateRole::Node, CertificateRole::Admin, CertificateRole::Proxy]
                .into_iter()
                .find(is_named)
                .unwrap_or(CertificateRole::Client),
            expires: certificate.validity().not_after.timestamp(),
        })
    }
}

pub(super) fn check_is_node(chain: &[impl AsRef<[u8]>]) -> io::Result<()> {
    match chain.first().and_then(|der| Subject::of(der.as_ref())) {
        Some(Subject { role: CertificateRole::Node, .. }) => Ok(()),
        _ => Err(io::Error::new(
            io::ErrorKind::InvalidData,
            "the certificate is no node certificate: its subject lacks OU=node",
        )),
    }
}
