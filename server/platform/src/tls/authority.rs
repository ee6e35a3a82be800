//! Creates a cluster's certificate authority and issues certificates from it. All keys are ECDSA P-256.

use std::time::Duration;

use anyhow::Context;
use kv::Clock;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose,
};
use time::OffsetDateTime;

use super::{certificate::CertificateRole, refusals::unusable_key};
use crate::clock::SystemClock;

/// How far a new certificate's validity is backdated, for machines whose clocks are behind.
const BACKDATED: Duration = Duration::from_secs(60 * 60);

/// A certificate and its private key, as PEM.
pub struct CertificateAndKey {
    /// The X.509 certificate, as PEM.
    pub certificate: String,
    /// The private key in PKCS #8 format, as PEM.
    pub key: String,
}

fn params(name: &str, hosts: &[String], validity: Duration) -> anyhow::Result<CertificateParams> {
    let mut params = CertificateParams::new(hosts)?;
    let now = OffsetDateTime::from_unix_timestamp((SystemClock.wall_ms() / 1000) as i64)?;
    params.not_before = now - BACKDATED;
    params.not_after = now.checked_add(validity.try_into()?).context("the validity ends after the year 9999")?;
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::OrganizationName, "FlareDB");
    params.distinguished_name.push(DnType::CommonName, name);
    Ok(params)
}

impl CertificateAndKey {
    /// Creates a self-signed CA certificate and its key. The certificate is valid for `validity` from now.
    pub fn authority(validity: Duration) -> anyhow::Result<CertificateAndKey> {
        // During a rotation the old and the new CA are in one file, so their names have to differ.
        let mut params = params(&format!("FlareDB CA {:08x}", uuid::Uuid::new_v4().as_fields().0), &[], validity)?;
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let key = KeyPair::generate()?;
        Ok(CertificateAndKey { certificate: params.self_signed(&key)?.pem(), key: key.serialize_pem() })
    }

    /// Issues a certificate signed by this CA. Only that of a node or a proxy can authenticate a server, for `hosts`.
    pub fn issue(
        &self,
        role: CertificateRole,
        name: &str,
        hosts: &[String],
        validity: Duration,
    ) -> anyhow::Result<CertificateAndKey> {
        let (_, pem) = x509_parser::pem::parse_x509_pem(self.certificate.as_bytes())?;
        let authority = pem.parse_x509()?;
        let is_pkcs8 = self.key.contains("BEGIN PRIVATE KEY");
        anyhow::ensure!(is_pkcs8, "the CA's key is not in the format PKCS #8; `openssl pkey -in ca.key` prints it so");

        let signer =
            KeyPair::from_pem(&self.key).map_err(|_| anyhow::anyhow!("ca.key: {}", unusable_key(&authority)))?;
        let fits = authority.public_key().subject_public_key.data == signer.public_key_raw();
        anyhow::ensure!(fits, "the CA's key does not belong to the first certificate of ca.crt");

        let mut params = params(name, hosts, validity)?;
        params.distinguished_name.push(DnType::OrganizationalUnitName, role.to_string());
        params.is_ca = IsCa::ExplicitNoCa;
        params.use_authority_key_identifier_extension = true;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        if matches!(role, CertificateRole::Node | CertificateRole::Proxy) {
            params.extended_key_usages.push(ExtendedKeyUsagePurpose::ServerAuth);
        }

        let key = KeyPair::generate()?;
        let issuer = Issuer::from_ca_cert_pem(&self.certificate, signer)?;
        Ok(CertificateAndKey { certificate: params.signed_by(&key, &issuer)?.pem(), key: key.serialize_pem() })
    }
}
