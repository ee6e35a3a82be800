//! `flaredb cert`: a certificate authority for one cluster.

use std::{
    fs,
    io::Write,
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context, ensure};
use clap::{Args, Subcommand};
use platform::tls::{TlsFiles, authority::CertificateAndKey, certificate::CertificateRole};
use tokio_rustls::rustls::pki_types::ServerName;

use crate::units::{DAY, DURATION_MAX, SECOND, parse_lifetime};

const CA_VALIDITY: Duration = DAY.saturating_mul(3650);
const LEAF_VALIDITY: Duration = DAY.saturating_mul(730);

fn parse_validity(text: &str) -> anyhow::Result<Duration> {
    parse_lifetime(text, Some("days"), SECOND..=DURATION_MAX)
}

/// Flags and subcommands of `flaredb cert`.
#[derive(Args, Debug)]
pub struct CertOptions {
    /// The directory for the new files and a copy of ca.crt. It is created if missing.
    #[arg(long, value_name = "DIR", default_value = "certs", global = true)]
    certs_dir: PathBuf,
    /// The directory with ca.crt and ca.key. Nodes do not need ca.key [default: --certs-dir]
    #[arg(long, value_name = "DIR", global = true)]
    ca_dir: Option<PathBuf>,
    /// How long the certificate is valid [default: 3650days for the CA, otherwise 730days]
    #[arg(long, value_name = "DURATION", global = true, value_parser = parse_validity)]
    valid_for: Option<Duration>,
    /// Replaces an existing certificate of a node, a proxy or a client, to renew it. A running node reloads the files automatically.
    #[arg(long, global = true)]
    overwrite: bool,
    #[command(subcommand)]
    verb: CertCommand,
}

#[derive(Debug, Subcommand)]
enum CertCommand {
    /// Writes ca.crt and ca.key.
    #[command(name = "create-ca")]
    Ca,
    /// Writes node.crt and node.key.
    #[command(name = "create-node")]
    Node {
        /// All names and IP addresses by which nodes and clients reach the node, without ports.
        #[arg(required = true)]
        hosts: Vec<String>,
    },
    /// Writes proxy.crt and proxy.key, which allow `flaredb proxy` to relay clients, and nothing else.
    #[command(name = "create-proxy")]
    Proxy {
        /// All names and IP addresses by which clients reach the proxy, without ports.
        #[arg(required = true)]
        hosts: Vec<String>,
    },
    /// Writes client.NAME.crt and client.NAME.key.
    #[command(name = "create-client")]
    Client {
        /// The SQL role that the certificate authenticates.
        name: String,
        /// Makes an administrator's certificate, which also allows ctl, backup and restore.
        #[arg(long)]
        admin: bool,
    },
}

/// Runs a `cert` subcommand: writes the files and prints their paths.
pub fn run(options: CertOptions) -> anyhow::Result<()> {
    let ca = TlsFiles::in_dir(options.ca_dir.as_ref().unwrap_or(&options.certs_dir), "ca");
    let (role, name, hosts, stem) = match &options.verb {
        CertCommand::Ca => {
            ensure!(
                !ca.certificate.exists() && !ca.key.exists(),
                "{} or its key exists already; a CA is never overwritten",
                ca.certificate.display()
            );
            return write_pair(&ca, &CertificateAndKey::authority(options.valid_for.unwrap_or(CA_VALIDITY))?);
        }
        CertCommand::Node { hosts } => (CertificateRole::Node, "node", &hosts[..], "node".to_owned()),
        CertCommand::Proxy { hosts } => (CertificateRole::Proxy, "proxy", &hosts[..], "proxy".to_owned()),
        CertCommand::Client { name, admin } => (
            if *admin { CertificateRole::Admin } else { CertificateRole::Client },
            name.as_str(),
            &[][..],
            format!("client.{name}"),
        ),
    };

    ensure!((1..64).contains(&name.len()) && !name.contains('/'), "a name has 1 to 63 bytes and no slash");
    for host in hosts {
        ensure!(
            ServerName::try_from(host.trim_start_matches("*.")).is_ok(),
            "{host:?} is neither a host name nor an IP address"
        );
    }

    let read = |path: &Path| {
        let text = platform::tls::pem::read(path).map(|text| text.to_string());
        text.with_context(|| format!("{} cannot be read (flaredb cert create-ca writes it)", path.display()))
    };
    let authority = CertificateAndKey { certificate: read(&ca.certificate)?, key: read(&ca.key)? };

    // These two name what is wrong with a file.
    platform::tls::pem::certificates(&ca.certificate)?;
    platform::tls::pem::private_key(&ca.key)?;

    let files = TlsFiles::in_dir(&options.certs_dir, &stem);
    ensure!(
        options.overwrite || !files.certificate.exists(),
        "{} exists already; --overwrite replaces it",
        files.certificate.display()
    );

    let issued = authority.issue(role, name, hosts, options.valid_for.unwrap_or(LEAF_VALIDITY))?;
    if let Some(roots) = &files.ca {
        if !roots.exists() {
            write(roots, &authority.certificate, 0o644)?;
        }
        ensure!(
            read(roots)?.contains(authority.certificate.trim()),
            "{} does not have this CA; append {} to it first",
            roots.display(),
            ca.certificate.display()
        );
    }

    write_pair(&files, &issued)
}

fn write_pair(files: &TlsFiles, pair: &CertificateAndKey) -> anyhow::Result<()> {
    write(&files.key, &pair.key, 0o600)?;
    write(&files.certificate, &pair.certificate, 0o644)
}

/// Writes a file through a rename, so that a running node never reads a partial file, and prints its path.
fn write(path: &Path, text: &str, mode: u32) -> anyhow::Result<()> {
    let written = || {
        path.parent().map_or(Ok(()), fs::create_dir_all)?;
        let partial = path.with_extension(uuid::Uuid::new_v4().to_string());
        let mut file = fs::File::options().write(true).create_new(true).mode(mode).open(&partial)?;
        file.write_all(text.as_bytes())?;
        file.sync_all()?;
        fs::rename(partial, path)
    };
    written().with_context(|| format!("{} cannot be written", path.display()))?;
    println!("{}", path.display());
    Ok(())
}
