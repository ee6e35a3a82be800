//! The operator's CA and the certificates that it issues. Pure logic, but for the random keys.
//!
//! A certificate is renewed when a third of its life is left. So is that of the CA, with the same key and name, so that
//! the old and the new certificates verify each other.

use std::time::Duration;

use anyhow::Context;
use kube::ResourceExt;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose,
};
use time::OffsetDateTime;

use crate::{names::Holder, resource::FlareCluster};

const AUTHORITY_VALIDITY: Duration = Duration::from_hours(24 * 3650);
/// For machines whose clocks are behind.
const BACKDATING: Duration = Duration::from_mins(5);
/// The role as which Prometheus reads the metrics.
const METRICS_ROLE: &str = "prometheus";

/// A certificate and its private key, as PEM.
pub struct Credentials {
    pub certificate: String,
    pub key: String,
}

/// Returns whether `certificate` has at most a third of its life left, or cannot be read.
pub fn is_due(certificate: &str, now: OffsetDateTime) -> bool {
    let Ok((_, pem)) = x509_parser::pem::parse_x509_pem(certificate.as_bytes()) else { return true };
    pem.parse_x509().map_or(true, |parsed| {
        let start = parsed.validity().not_before.timestamp();
        let end = parsed.validity().not_after.timestamp();
        3 * (end - now.unix_timestamp()) <= end - start
    })
}

fn parameters(
    name: &str,
    hosts: Vec<String>,
    now: OffsetDateTime,
    validity: Duration,
) -> anyhow::Result<CertificateParams> {
    let mut parameters = CertificateParams::new(hosts).context("tls.dnsNames")?;
    parameters.not_before = now - BACKDATING;
    parameters.not_after = now + validity;
    parameters.distinguished_name = DistinguishedName::new();
    parameters.distinguished_name.push(DnType::OrganizationName, "FlareDB");
    parameters.distinguished_name.push(DnType::CommonName, name);
    Ok(parameters)
}

/// Returns a new certificate of the `cluster`'s CA, with its `key` if it has one.
pub fn authority(cluster: &FlareCluster, key: Option<&str>, now: OffsetDateTime) -> anyhow::Result<Credentials> {
    let key = key.map_or_else(KeyPair::generate, KeyPair::from_pem).context("the key of the CA")?;
    let mut parameters = parameters(&format!("CA of {}", cluster.name_any()), Vec::new(), now, AUTHORITY_VALIDITY)?;
    parameters.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    parameters.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    Ok(Credentials { certificate: parameters.self_signed(&key)?.pem(), key: key.serialize_pem() })
}

/// Returns the names under which `holder` serves.
pub fn hosts(cluster: &FlareCluster, holder: Holder) -> Vec<String> {
    let name = cluster.name_any();
    let namespace = cluster.namespace().unwrap_or_default();
    let of_service =
        [format!("{name}.{namespace}"), format!("{name}.{namespace}.svc"), cluster.service_host(&name), name];
    let hosts = of_service.into_iter().chain(cluster.spec.tls.dns_names.iter().cloned());
    match holder {
        Holder::Node => hosts.chain([cluster.pod_host("*")]).collect(),
        Holder::Proxy => hosts.collect(),
        Holder::Metrics => Vec::new(),
    }
}

/// Issues the certificate of `holder`. FlareDB reads its role from the subject's OU.
pub fn issue(
    cluster: &FlareCluster,
    holder: Holder,
    authority: &Credentials,
    now: OffsetDateTime,
) -> anyhow::Result<Credentials> {
    let (name, role) = match holder {
        Holder::Node => ("node", "node"),
        Holder::Proxy => ("proxy", "proxy"),
        Holder::Metrics => (METRICS_ROLE, "client"),
    };
    let mut parameters = parameters(name, hosts(cluster, holder), now, cluster.validity()?)?;
    parameters.distinguished_name.push(DnType::OrganizationalUnitName, role);
    parameters.is_ca = IsCa::ExplicitNoCa;
    parameters.use_authority_key_identifier_extension = true;
    parameters.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    parameters.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    parameters.extended_key_usages.extend((holder != Holder::Metrics).then_some(ExtendedKeyUsagePurpose::ServerAuth));

    let key = KeyPair::generate()?;
    let issuer = Issuer::from_ca_cert_pem(&authority.certificate, KeyPair::from_pem(&authority.key)?)?;
    Ok(Credentials { certificate: parameters.signed_by(&key, &issuer)?.pem(), key: key.serialize_pem() })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::validation::tests::cluster;

    #[test]
    fn certificates_are_due_with_a_third_left_and_a_renewed_authority_keeps_its_name_and_key() {
        let cluster = cluster(serde_json::json!({"tls": {"validity": "30d"}}));
        let day = |count: u64| OffsetDateTime::UNIX_EPOCH + Duration::from_hours(24 * (20_000 + count));
        let first = authority(&cluster, None, day(0)).unwrap();
        let node = issue(&cluster, Holder::Node, &first, day(0)).unwrap();
        assert_eq!([19, 21].map(|count| is_due(&node.certificate, day(count))), [false, true]);
        assert!(is_due(&first.certificate, day(2500)) && is_due("damaged", day(0)));

        let renewed = authority(&cluster, Some(&first.key), day(2500)).unwrap();
        let identity = |certificate: &str| {
            let (_, pem) = x509_parser::pem::parse_x509_pem(certificate.as_bytes()).unwrap();
            let parsed = pem.parse_x509().unwrap();
            (parsed.subject().to_string(), parsed.public_key().raw.to_vec())
        };
        assert_eq!(identity(&first.certificate), identity(&renewed.certificate));
        assert!(!is_due(&renewed.certificate, day(2500)));
    }
}
