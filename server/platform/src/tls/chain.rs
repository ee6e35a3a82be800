//! Finds the path from a peer's certificate to a trusted one, by the rules that PostgreSQL and libpq have from OpenSSL.
//!
//! rustls cannot do it alone. It refuses what PostgreSQL's manual makes ("Creating Certificates"): X.509 version 1, and
//! a server's certificate that is marked as a CA. And it checks neither the times nor the rights of a trusted
//! certificate. Here each certificate of the path is checked, the trusted one included.
//!
//! Name constraints are not evaluated. [`Path::constrains_names`] reports them, and the caller must then refuse the
//! certificate, or have rustls verify it too.

use anyhow::{Context, anyhow, bail, ensure};
use tokio_rustls::rustls::{
    crypto::WebPkiSupportedAlgorithms,
    pki_types::{CertificateDer, CertificateRevocationListDer, UnixTime},
};
use x509_parser::{
    certificate::X509Certificate, extensions::ParsedExtension, oid_registry::OID_X509_EXT_NAME_CONSTRAINTS,
    revocation_list::CertificateRevocationList, x509::X509Version,
};

use super::signature::{is_signed_by, parse_certificate};

/// The most issuers that one search tries. It bounds the signatures that a peer can make us verify, and the path.
const MAX_ISSUERS_TRIED: usize = 32;

/// The side of a connection that a certificate stands for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// A server, whose certificates need the usage `serverAuth` if they name any.
    Server,
    /// A client, whose certificates need the usage `clientAuth` if they name any.
    Client,
}

/// The certificates that are trusted, and those that they have withdrawn.
#[derive(Debug)]
pub struct Authorities {
    /// The trusted certificates. One that cannot be parsed is passed over.
    pub roots: Vec<CertificateDer<'static>>,
    /// If there is any revocation list, each issuer on a path needs a current one.
    pub revocation_lists: Vec<CertificateRevocationListDer<'static>>,
    /// The algorithms that signatures may use.
    pub algorithms: WebPkiSupportedAlgorithms,
}

/// A verified path: the peer's certificate, its issuers in their order, and last a trusted one. A certificate that is
/// itself trusted is its whole path.
pub struct Path<'a>(pub Vec<X509Certificate<'a>>);

impl Path<'_> {
    /// Returns whether an issuer restricts the names for which it vouches.
    pub fn constrains_names(&self) -> bool {
        let mut extensions = self.0.iter().skip(1).flat_map(|issuer| issuer.extensions());
        extensions.any(|extension| extension.oid == OID_X509_EXT_NAME_CONSTRAINTS)
    }
}

impl Authorities {
    /// Verifies the certificate of a peer, which has also sent `intermediates`. It does not look at the peer's name.
    /// The error says which certificate is refused, and why.
    pub fn verify<'a>(
        &'a self,
        own: &'a [u8],
        intermediates: &'a [CertificateDer<'_>],
        purpose: Purpose,
        now: UnixTime,
    ) -> anyhow::Result<Path<'a>> {
        let own = parse_certificate(own).ok().context("the certificate is damaged")?;
        let now = now.as_secs().cast_signed();
        check_use(&own, purpose, now)?;
        check_key_usage_of_peer(&own, purpose)?;

        let lists = self.revocation_lists.iter().map(|der| x509_parser::parse_x509_crl(der).map(|(_, list)| list));
        let lists = lists.collect::<Result<Vec<_>, _>>().ok().context("a revocation list is damaged")?;
        check_not_revoked(&own, &lists)?;
        if self.roots.iter().any(|root| root[..] == *own.as_raw()) {
            return Ok(Path(vec![own]));
        }

        let roots = self.roots.iter().map(|der| (&der[..], true));
        let all = roots.chain(intermediates.iter().map(|der| (&der[..], false)));
        let issuers =
            all.filter_map(|(der, is_root)| Some(Issuer { certificate: parse_certificate(der).ok()?, is_root }));
        let search = Search { issuers: issuers.collect(), lists, algorithms: self.algorithms, purpose, now };
        search.complete(&[&own], &mut 0)
    }
}

/// A certificate that may have issued another one.
struct Issuer<'a> {
    certificate: X509Certificate<'a>,
    is_root: bool,
}

/// The search for one path.
struct Search<'a> {
    /// The trusted ones come first, so the shortest path is found.
    issuers: Vec<Issuer<'a>>,
    lists: Vec<CertificateRevocationList<'a>>,
    algorithms: WebPkiSupportedAlgorithms,
    purpose: Purpose,
    /// In seconds since 1970.
    now: i64,
}

impl<'a> Search<'a> {
    /// Leads the verified beginning of a path on to a trusted certificate. Issuers may share a name, as they do while a
    /// CA is renewed, so each is tried.
    fn complete(&self, path: &[&X509Certificate<'a>], tried: &mut usize) -> anyhow::Result<Path<'a>> {
        let last = path.last().context("the path is empty")?;
        let is_candidate = |issuer: &&Issuer<'a>| {
            issuer.certificate.subject().as_raw() == last.issuer().as_raw()
                && path.iter().all(|earlier| earlier.as_raw() != issuer.certificate.as_raw())
        };

        let mut first_refusal = None;
        for issuer in self.issuers.iter().filter(is_candidate) {
            *tried += 1;
            ensure!(*tried <= MAX_ISSUERS_TRIED, "the chain of certificates is too long");

            let longer = [path, &[&issuer.certificate]].concat();
            let refusal = match self.check_issuer(issuer, last, path.len() - 1) {
                Ok(()) if issuer.is_root && !self.has_trusted_issuer(&issuer.certificate) => {
                    return Ok(Path(longer.into_iter().cloned().collect()));
                }
                Ok(()) => match self.complete(&longer, tried) {
                    Ok(found) => return Ok(found),
                    Err(refusal) => refusal,
                },
                Err(refusal) => refusal,
            };
            first_refusal.get_or_insert(refusal);
        }

        let unknown =
            || anyhow!("the issuer \"{}\" of the certificate \"{}\" is not trusted", last.issuer(), last.subject());
        Err(first_refusal.unwrap_or_else(unknown))
    }

    /// Returns whether a path goes on above a trusted certificate, so that the limits of its own issuer apply too.
    fn has_trusted_issuer(&self, certificate: &X509Certificate<'_>) -> bool {
        let above = certificate.issuer().as_raw();
        above != certificate.subject().as_raw()
            && self.issuers.iter().any(|other| other.is_root && other.certificate.subject().as_raw() == above)
    }

    /// Checks that `issuer` has signed `issued`, and had the right to. `depth` counts the CAs below the issuer.
    fn check_issuer(&self, issuer: &Issuer<'a>, issued: &X509Certificate<'a>, depth: usize) -> anyhow::Result<()> {
        let certificate = &issuer.certificate;
        ensure!(
            issued.signature_algorithm == issued.tbs_certificate.signature
                && is_signed_by(issued.as_raw(), certificate, &self.algorithms),
            "the signature of the certificate \"{}\" is wrong, or its algorithm is unsupported",
            issued.subject()
        );
        check_use(certificate, self.purpose, self.now)?;
        check_may_issue(issuer, depth)?;
        check_not_revoked(certificate, &self.lists)?;

        let has_list =
            self.lists.is_empty() || self.lists.iter().any(|list| self.is_current_list_of(list, certificate));
        ensure!(has_list, "there is no current revocation list of \"{}\"", certificate.subject());
        Ok(())
    }

    fn is_current_list_of(&self, list: &CertificateRevocationList<'_>, issuer: &X509Certificate<'_>) -> bool {
        // A critical extension marks a list that has only some of the certificates, or only the latest changes.
        list.issuer().as_raw() == issuer.subject().as_raw()
            && list.last_update().timestamp() <= self.now
            && list.next_update().is_none_or(|next| self.now <= next.timestamp())
            && list.extensions().iter().all(|extension| !extension.critical)
            && issuer.key_usage().is_ok_and(|usage| usage.is_none_or(|usage| usage.value.crl_sign()))
            && is_signed_by(list.as_raw(), issuer, &self.algorithms)
    }
}

/// Checks what each certificate of a path must meet: its times, its extensions, and its purpose.
fn check_use(certificate: &X509Certificate<'_>, purpose: Purpose, now: i64) -> anyhow::Result<()> {
    let name = certificate.subject();
    let validity = certificate.validity();
    ensure!(validity.not_before.timestamp() <= now, "the certificate \"{name}\" is not yet valid");
    ensure!(now <= validity.not_after.timestamp(), "the certificate \"{name}\" has expired");

    for extension in certificate.extensions().iter().filter(|extension| extension.critical) {
        let is_known = matches!(
            extension.parsed_extension(),
            ParsedExtension::BasicConstraints(_)
                | ParsedExtension::KeyUsage(_)
                | ParsedExtension::ExtendedKeyUsage(_)
                | ParsedExtension::SubjectAlternativeName(_)
                | ParsedExtension::CertificatePolicies(_)
                | ParsedExtension::NameConstraints(_)
        );
        ensure!(is_known, "the certificate \"{name}\" has the unknown critical extension {}", extension.oid);
    }

    let Some(usage) = certificate.extended_key_usage()? else { return Ok(()) };
    match purpose {
        Purpose::Server if !usage.value.server_auth => bail!("the certificate \"{name}\" lacks the usage serverAuth"),
        Purpose::Client if !usage.value.client_auth => bail!("the certificate \"{name}\" lacks the usage clientAuth"),
        _ => Ok(()),
    }
}

fn check_key_usage_of_peer(certificate: &X509Certificate<'_>, purpose: Purpose) -> anyhow::Result<()> {
    for extension in certificate.extensions() {
        if let ParsedExtension::NSCertType(kind) = extension.parsed_extension() {
            let fits = if purpose == Purpose::Server { kind.ssl_server() } else { kind.ssl_client() };
            ensure!(fits, "the nsCertType of the certificate \"{}\" is for another purpose", certificate.subject());
        }
    }

    let Some(usage) = certificate.key_usage()? else { return Ok(()) };
    let is_for_tls = usage.value.digital_signature()
        || usage.value.key_agreement()
        || (purpose == Purpose::Server && usage.value.key_encipherment());
    ensure!(is_for_tls, "the certificate \"{}\" lacks the usage digitalSignature", certificate.subject());
    Ok(())
}

fn check_may_issue(issuer: &Issuer<'_>, depth: usize) -> anyhow::Result<()> {
    let certificate = &issuer.certificate;
    let name = certificate.subject();
    let usage = certificate.key_usage()?;
    let constraints = certificate.basic_constraints()?;

    // Version 1 has no way to mark a CA, so only a self-signed one that is trusted counts as such.
    let is_old_root = certificate.version() == X509Version::V1 && name.as_raw() == certificate.issuer().as_raw();
    let is_authority = match &constraints {
        Some(constraints) => constraints.value.ca,
        None => issuer.is_root && (is_old_root || usage.is_some()),
    };
    let may_sign = usage.is_none_or(|usage| usage.value.key_cert_sign());
    ensure!(is_authority && may_sign, "the certificate \"{name}\" has signed another one, and is not that of a CA");

    let max_depth = constraints.and_then(|constraints| constraints.value.path_len_constraint);
    ensure!(max_depth.is_none_or(|max| depth <= max as usize), "the CA \"{name}\" allows fewer CAs below it");
    Ok(())
}

fn check_not_revoked(certificate: &X509Certificate<'_>, lists: &[CertificateRevocationList<'_>]) -> anyhow::Result<()> {
    let of_issuer = lists.iter().filter(|list| list.issuer().as_raw() == certificate.issuer().as_raw());
    let mut revoked = of_issuer.flat_map(|list| list.iter_revoked_certificates());
    let is_revoked = revoked.any(|entry| *entry.serial() == certificate.serial);
    ensure!(!is_revoked, "the certificate \"{}\" is revoked", certificate.subject());
    Ok(())
}
