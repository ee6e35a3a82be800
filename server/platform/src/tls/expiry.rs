//! When the certificates of a process expire, and the warnings about that.
//!
//! An expired certificate fails only new connections, and only in the client's log. So the process that presents it has
//! to speak up. It keeps its readiness, because certificates that were made together expire together.
//!
//! The warning begins 30 days before the end, or in the last quarter of a short life. Tools that renew certificates by
//! themselves usually do so when a third is left, so they cause no warning while they work.

use std::{
    collections::BTreeMap,
    fmt,
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, UNIX_EPOCH},
};

use kv::Clock;
use tokio_rustls::rustls::pki_types::CertificateDer;
use x509_parser::certificate::X509Certificate;

use super::Tls;
use crate::clock::SystemClock;

/// The name of the standing task that runs [`Certificates::watch`].
pub const TASK_NAME: &str = "certificate expiry";

const HOUR_SECONDS: u64 = 60 * 60;
/// How long before its end a certificate is warned about, at most.
const NOTICE_SECONDS: u64 = 30 * 24 * HOUR_SECONDS;
/// The interval at which [`Certificates::watch`] looks at the files and at the clock.
const WATCH_PAUSE: Duration = Duration::from_secs(5);

/// What a certificate is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CertificateKind {
    /// A node's certificate in `--certs-dir`.
    Node,
    /// A proxy's certificate in `--certs-dir`.
    Proxy,
    /// The SQL port's own certificate, if it has one.
    Sql,
    /// The certificate in `ca.crt` that has signed the node's or the proxy's.
    Ca,
}

impl CertificateKind {
    /// The name in metrics.
    pub fn name(self) -> &'static str {
        match self {
            CertificateKind::Node => "node",
            CertificateKind::Proxy => "proxy",
            CertificateKind::Sql => "sql",
            CertificateKind::Ca => "ca",
        }
    }

    fn advice(self) -> &'static str {
        match self {
            CertificateKind::Node => "renew it, as with `flaredb cert create-node --overwrite`; no restart is needed",
            CertificateKind::Proxy => "renew it, as with `flaredb cert create-proxy --overwrite`; no restart is needed",
            CertificateKind::Sql => "replace the files of --sql-tls-cert and --sql-tls-key; no restart is needed",
            CertificateKind::Ca => "append a new CA to every ca.crt, and then renew all certificates with it",
        }
    }
}

impl fmt::Display for CertificateKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            CertificateKind::Node => "the node's certificate",
            CertificateKind::Proxy => "the proxy's certificate",
            CertificateKind::Sql => "the SQL port's certificate",
            CertificateKind::Ca => "the CA's certificate",
        })
    }
}

/// How near a certificate is to its end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Urgency {
    /// There is nothing to do yet.
    Valid,
    /// It should be renewed now.
    Expiring,
    /// Peers refuse it.
    Expired,
}

/// The validity of a certificate, in seconds since 1970 UTC.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Validity {
    /// Its first second.
    pub not_before: u64,
    /// Its last second.
    pub not_after: u64,
}

impl Validity {
    fn of(certificate: &X509Certificate<'_>) -> Validity {
        let validity = certificate.validity();
        Validity {
            not_before: validity.not_before.timestamp().max(0) as u64,
            not_after: validity.not_after.timestamp().max(0) as u64,
        }
    }

    /// Returns the validity of the certificate of `chain` that expires first.
    pub(super) fn of_chain(chain: &[CertificateDer<'_>]) -> Option<Validity> {
        parse_all(chain).iter().map(Validity::of).min_by_key(|validity| validity.not_after)
    }

    /// Returns the validity of the CA among `trusted` that has signed a certificate of `chain`. Other CAs do not count,
    /// so a bundle may keep expired ones. Of a CA that was renewed under its name, the latest certificate counts.
    pub(super) fn of_issuer(chain: &[CertificateDer<'_>], trusted: &[CertificateDer<'_>]) -> Option<Validity> {
        let chain = parse_all(chain);
        let mut issuers = parse_all(trusted);
        issuers.retain(|ca| chain.iter().any(|issued| issued.issuer().as_raw() == ca.subject().as_raw()));
        issuers.iter().map(Validity::of).max_by_key(|validity| validity.not_after)
    }

    fn urgency(self, now: u64) -> Urgency {
        let notice = NOTICE_SECONDS.min(self.not_after.saturating_sub(self.not_before) / 4);
        match self.not_after.checked_sub(now) {
            None => Urgency::Expired,
            Some(left) if left <= notice => Urgency::Expiring,
            Some(_) => Urgency::Valid,
        }
    }
}

fn parse_all<'a>(certificates: &'a [CertificateDer<'_>]) -> Vec<X509Certificate<'a>> {
    let parsed = certificates.iter().filter_map(|der| x509_parser::parse_x509_certificate(der).ok());
    parsed.map(|(_, certificate)| certificate).collect()
}

/// The state of one certificate that is in use. Its text is a sentence without paths, which anybody may see.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Expiry {
    /// What the certificate is for.
    pub kind: CertificateKind,
    /// The file from which it was read.
    pub file: PathBuf,
    /// The end of its validity, in seconds since 1970 UTC.
    pub not_after: u64,
    /// How near that end is by this machine's clock, which handshakes use too.
    pub urgency: Urgency,
}

impl fmt::Display for Expiry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verb = if self.urgency == Urgency::Expired { "expired" } else { "expires" };
        let end = humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_secs(self.not_after));
        write!(f, "{} {verb} at {end}", self.kind)
    }
}

/// The certificates that a process presents.
#[derive(Clone, Debug)]
pub struct Certificates {
    /// The certificate of `--certs-dir`.
    own: Option<Arc<Tls>>,
    own_kind: CertificateKind,
    /// `None` if the SQL port shares `own`.
    sql: Option<Arc<Tls>>,
}

impl Certificates {
    /// Collects a node's certificate of `--certs-dir` and that of its SQL port, which may be the same.
    pub fn of_node(own: Option<Arc<Tls>>, sql: Option<Arc<Tls>>) -> Certificates {
        let sql = sql.filter(|sql| own.as_ref().is_none_or(|own| !Arc::ptr_eq(own, sql)));
        Certificates { own, own_kind: CertificateKind::Node, sql }
    }

    /// Collects those of a proxy.
    pub fn of_proxy(own: Option<Arc<Tls>>, sql: Option<Arc<Tls>>) -> Certificates {
        Certificates { own_kind: CertificateKind::Proxy, ..Certificates::of_node(own, sql) }
    }

    /// Reads all files again. A certificate whose files are broken stays as it was.
    pub fn reload(&self) {
        for tls in self.own.iter().chain(&self.sql) {
            tls.reload();
        }
    }

    /// Returns the state of each certificate, after loading those whose files have changed.
    pub fn expiries(&self) -> Vec<Expiry> {
        let now = SystemClock.wall_ms() / 1000;
        let expiry = |kind, file: &Path, validity: Validity| Expiry {
            kind,
            file: file.to_owned(),
            not_after: validity.not_after,
            urgency: validity.urgency(now),
        };

        let mut expiries = Vec::new();
        for (kind, tls) in [(self.own_kind, &self.own), (CertificateKind::Sql, &self.sql)] {
            let Some(tls) = tls else { continue };
            let loaded = tls.current();
            expiries.extend(loaded.validity.map(|validity| expiry(kind, &tls.files.certificate, validity)));
            if kind == self.own_kind
                && let (Some(file), Some(validity)) = (&tls.files.ca, loaded.issuer_validity)
            {
                expiries.push(expiry(CertificateKind::Ca, file, validity));
            }
        }
        expiries
    }

    /// Returns a line of `/readyz` for each certificate that has expired.
    pub fn readiness_notes(&self) -> String {
        let expired = self.expiries().into_iter().filter(|expiry| expiry.urgency == Urgency::Expired);
        expired.map(|expiry| format!("{expiry}\n")).collect()
    }

    /// Logs the certificates that expire soon or have expired. Never completes.
    pub async fn watch(self) {
        let mut warnings = Warnings::default();
        loop {
            for expiry in self.expiries() {
                if warnings.is_due(&expiry, SystemClock.wall_ms() / 1000) {
                    tracing::warn!(file = %expiry.file.display(), "{expiry}: {}", expiry.kind.advice());
                }
            }
            SystemClock.sleep(WATCH_PAUSE).await;
        }
    }
}

/// The last warning about each certificate, and its time in seconds since 1970.
#[derive(Default)]
struct Warnings(BTreeMap<CertificateKind, (Expiry, u64)>);

impl Warnings {
    /// Returns whether to warn now: at each change, and then daily before the end and hourly after it.
    fn is_due(&mut self, expiry: &Expiry, now: u64) -> bool {
        let pause = match expiry.urgency {
            Urgency::Valid => return false,
            Urgency::Expiring => 24 * HOUR_SECONDS,
            Urgency::Expired => HOUR_SECONDS,
        };
        if self.0.get(&expiry.kind).is_some_and(|(last, at)| last == expiry && now.abs_diff(*at) < pause) {
            return false;
        }

        self.0.insert(expiry.kind, (expiry.clone(), now));
        true
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::tls::{TlsFiles, authority::CertificateAndKey, certificate::CertificateRole};

    const DAY_SECONDS: u64 = 24 * HOUR_SECONDS;

    fn days(count: u64) -> Duration {
        Duration::from_secs(count * DAY_SECONDS)
    }

    #[test]
    fn the_notice_is_30_days_or_a_quarter_of_a_short_life() {
        for (life, day, urgency) in [
            (730, 699, Urgency::Valid),
            (730, 700, Urgency::Expiring),
            (730, 730, Urgency::Expiring),
            (730, 731, Urgency::Expired),
            (90, 61, Urgency::Valid),
            (90, 68, Urgency::Expiring),
        ] {
            let validity = Validity { not_before: 0, not_after: life * DAY_SECONDS };
            assert_eq!(validity.urgency(day * DAY_SECONDS), urgency, "day {day} of {life}");
        }
    }

    #[test]
    fn a_warning_is_repeated_daily_and_after_the_end_hourly() {
        let expiry = |urgency| Expiry { kind: CertificateKind::Node, file: PathBuf::new(), not_after: 0, urgency };
        let mut warnings = Warnings::default();
        for (urgency, now, is_due) in [
            (Urgency::Valid, 0, false),
            (Urgency::Expiring, 5, true),
            (Urgency::Expiring, DAY_SECONDS, false),
            (Urgency::Expiring, DAY_SECONDS + 5, true),
            (Urgency::Expired, DAY_SECONDS + 10, true),
            (Urgency::Expired, DAY_SECONDS + 15, false),
            (Urgency::Expired, DAY_SECONDS + 10 + HOUR_SECONDS, true),
        ] {
            assert_eq!(warnings.is_due(&expiry(urgency), now), is_due, "{urgency:?} at {now}");
        }
        assert_eq!(expiry(Urgency::Expired).to_string(), "the node's certificate expired at 1970-01-01T00:00:00Z");
    }

    #[test]
    fn only_the_ca_that_has_signed_the_node_counts() {
        let dir = tempfile::tempdir().unwrap();
        let files = TlsFiles::in_dir(dir.path(), "node");
        let old = CertificateAndKey::authority(Duration::from_secs(300)).unwrap();
        let new = CertificateAndKey::authority(days(3650)).unwrap();
        fs::write(dir.path().join("ca.crt"), format!("{}{}", old.certificate, new.certificate)).unwrap();
        let renew_with = |ca: &CertificateAndKey| {
            let node = ca.issue(CertificateRole::Node, "node", &["localhost".to_owned()], days(730)).unwrap();
            fs::write(&files.certificate, node.certificate).unwrap();
            fs::write(&files.key, node.key).unwrap();
        };

        renew_with(&old);
        let tls = Tls::open(files.clone()).unwrap();
        let certificates = Certificates::of_node(Some(tls.clone()), Some(tls));
        let states = || Vec::from_iter(certificates.expiries().iter().map(|expiry| (expiry.kind, expiry.urgency)));
        assert_eq!(states(), [(CertificateKind::Node, Urgency::Valid), (CertificateKind::Ca, Urgency::Expiring)]);

        renew_with(&new);
        certificates.reload();
        assert_eq!(states(), [(CertificateKind::Node, Urgency::Valid), (CertificateKind::Ca, Urgency::Valid)]);
    }
}
