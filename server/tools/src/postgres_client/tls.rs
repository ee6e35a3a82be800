//! The TLS options of a connection string, with libpq's variables and default files (PostgreSQL manual, 32.19).

use std::{path::PathBuf, sync::Arc};

use anyhow::{Context, bail, ensure};
use platform::tls::{certified_key, chain::Authorities, pem, sql_servers::SqlServerVerifier};
use tokio_rustls::rustls::{
    ClientConfig, SupportedProtocolVersion,
    crypto::{CryptoProvider, WebPkiSupportedAlgorithms},
    sign::SingleCertAndKey,
    version::{TLS12, TLS13},
};

use super::ConnectionString;

/// The value of `sslrootcert` that selects the operating system's authorities.
const SYSTEM_ROOTS: &str = "system";

/// libpq's environment variables about the protection of a connection, and the options whose defaults they set.
const VARIABLES: [(&str, &str); 15] = [
    ("PGSSLMODE", "sslmode"),
    ("PGSSLROOTCERT", "sslrootcert"),
    ("PGSSLCERT", "sslcert"),
    ("PGSSLKEY", "sslkey"),
    ("PGSSLCERTMODE", "sslcertmode"),
    ("PGSSLCRL", "sslcrl"),
    ("PGSSLCRLDIR", "sslcrldir"),
    ("PGSSLSNI", "sslsni"),
    ("PGSSLNEGOTIATION", "sslnegotiation"),
    ("PGSSLMINPROTOCOLVERSION", "ssl_min_protocol_version"),
    ("PGSSLMAXPROTOCOLVERSION", "ssl_max_protocol_version"),
    ("PGCHANNELBINDING", "channel_binding"),
    ("PGGSSENCMODE", "gssencmode"),
    ("PGREQUIREAUTH", "require_auth"),
    ("PGREQUIREPEER", "requirepeer"),
];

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

impl ConnectionString {
    /// Gives each option of TLS or of the login that is not set the value of its variable, such as `PGSSLMODE`.
    pub fn add_tls_variables(&mut self) {
        for (variable, keyword) in VARIABLES {
            if self.get(keyword).is_none() {
                self.set(keyword, std::env::var(variable).unwrap_or_default());
            }
        }

        if self.get("sslmode").is_none() && std::env::var("PGREQUIRESSL").is_ok_and(|value| value.starts_with('1')) {
            self.set("sslmode", "require");
        }
    }

    pub(super) fn ssl_mode(&self) -> anyhow::Result<SslMode> {
        let mode = match self.get("sslmode") {
            None if self.get("sslrootcert") == Some(SYSTEM_ROOTS) => SslMode::VerifyFull,
            None | Some("allow" | "prefer") => SslMode::Prefer,
            Some("disable") => SslMode::Disable,
            Some("require") => SslMode::Require,
            Some("verify-ca") => SslMode::VerifyCa,
            Some("verify-full") => SslMode::VerifyFull,
            Some(_) => bail!("invalid value for option `sslmode`"),
        };
        let is_weak = self.get("sslrootcert") == Some(SYSTEM_ROOTS) && mode != SslMode::VerifyFull;
        ensure!(!is_weak, "sslrootcert=system needs sslmode=verify-full");

        // libpq ignores the mode for a Unix socket.
        let has_only_sockets = self.get("host").is_some_and(|hosts| hosts.split(',').all(|host| host.starts_with('/')));
        Ok(if has_only_sockets && self.get("hostaddr").is_none() { SslMode::Disable } else { mode })
    }

    /// Returns the file that an option names, or else libpq's default file in `~/.postgresql` if that exists.
    fn file_option(&self, keyword: &str, default: &str) -> Option<PathBuf> {
        let at_home = || Some(std::env::home_dir()?.join(".postgresql").join(default));
        self.get(keyword).map(PathBuf::from).or_else(|| at_home().filter(|path| path.exists()))
    }

    /// Returns who must vouch for the server. As in libpq, `require` verifies if there is a file of authorities. `prefer`
    /// does not, because after a refusal it would go on in plain text.
    fn authorities(&self, mode: SslMode, algorithms: WebPkiSupportedAlgorithms) -> anyhow::Result<Option<Authorities>> {
        if mode < SslMode::Require {
            return Ok(None);
        }
        if self.get("sslrootcert") == Some(SYSTEM_ROOTS) {
            let roots = rustls_native_certs::load_native_certs().certs;
            let lists = self.get("sslcrl").map(|path| pem::revocation_lists(path.as_ref())).transpose()?;
            return Ok(Some(Authorities { roots, revocation_lists: lists.unwrap_or_default(), algorithms }));
        }

        let Some(file) = self.file_option("sslrootcert", "root.crt") else {
            ensure!(
                mode == SslMode::Require,
                "sslmode=verify-ca and verify-full need sslrootcert, or ~/.postgresql/root.crt"
            );
            return Ok(None);
        };
        let roots = pem::certificates(&file)?;
        let lists = self.file_option("sslcrl", "root.crl").map(|path| pem::revocation_lists(&path)).transpose()?;
        Ok(Some(Authorities { roots, revocation_lists: lists.unwrap_or_default(), algorithms }))
    }

    /// Returns the client's certificate with its key. As in libpq, there is none if the certificate's file is missing.
    fn identity(&self, mode: SslMode, provider: &CryptoProvider) -> anyhow::Result<Option<Arc<SingleCertAndKey>>> {
        let is_wanted = match self.get("sslcertmode") {
            None | Some("allow") => mode != SslMode::Disable,
            Some("disable") => false,
            Some(_) => bail!("the option `sslcertmode` supports only allow and disable"),
        };
        let certificate = self.file_option("sslcert", "postgresql.crt");
        let Some(certificate) = certificate.filter(|path| is_wanted && !matches!(path.try_exists(), Ok(false))) else {
            return Ok(None);
        };

        let key = self.file_option("sslkey", "postgresql.key").context("sslcert needs sslkey")?;
        certified_key(pem::certificates(&certificate)?, pem::private_key(&key)?, provider).map(Some)
    }

    fn protocol_versions(&self) -> anyhow::Result<Vec<&'static SupportedProtocolVersion>> {
        let minor_version = |keyword: &str, default: usize| {
            let Some(name) = self.get(keyword) else { return Ok(default) };
            let mut names = ["TLSv1", "TLSv1.1", "TLSv1.2", "TLSv1.3"].into_iter();
            let minor = names.position(|known| known.eq_ignore_ascii_case(name));
            minor.with_context(|| format!("invalid value for option `{keyword}`"))
        };
        let allowed = minor_version("ssl_min_protocol_version", 2)?..=minor_version("ssl_max_protocol_version", 3)?;

        let versions = [(2, &TLS12), (3, &TLS13)].into_iter().filter(|(minor, _)| allowed.contains(minor));
        let versions = Vec::from_iter(versions.map(|(_, version)| version));
        ensure!(!versions.is_empty(), "ssl_max_protocol_version allows neither TLSv1.2 nor TLSv1.3");
        Ok(versions)
    }

    /// Returns the TLS configuration. Reads the files of `sslrootcert`, `sslcrl`, `sslcert` and `sslkey`.
    pub fn tls(&self) -> anyhow::Result<Arc<ClientConfig>> {
        let mode = self.ssl_mode()?;
        let provider = platform::tls::crypto_provider();
        let algorithms = provider.signature_verification_algorithms;
        let authorities = self.authorities(mode, algorithms)?;
        let verifier = SqlServerVerifier { authorities, checks_host: mode == SslMode::VerifyFull, algorithms };

        let builder = ClientConfig::builder_with_provider(provider.clone());
        let builder = builder.with_protocol_versions(&self.protocol_versions()?)?;
        let builder = builder.dangerous().with_custom_certificate_verifier(Arc::new(verifier));
        let mut config = match self.identity(mode, &provider)? {
            Some(identity) => builder.with_client_cert_resolver(identity),
            None => builder.with_no_client_auth(),
        };

        config.enable_sni = self.get("sslsni") != Some("0");
        config.alpn_protocols = vec![platform::tls::POSTGRESQL.to_vec()];
        Ok(Arc::new(config))
    }
}
