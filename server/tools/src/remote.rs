//! Connects a command to a running cluster, and diagnoses a wrong `--endpoint` or a TLS mismatch.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::Context;
use clap::Args;
use platform::{
    DEFAULT_LISTEN,
    channels::{Channels, is_secret_fault, reason, was_never_sent},
    tls::{Tls, TlsFiles},
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};
use tonic::{Code, Status};

/// PostgreSQL's SSLRequest. A node's SQL, HTTP and gRPC ports each answer it differently, which identifies the port.
const PROBE: [u8; 8] = [0, 0, 0, 8, 4, 210, 22, 47];
/// The record type of a TLS alert.
const TLS_ALERT: u8 = 0x15;
/// The timeout for the answer to `PROBE`.
const PROBE_PATIENCE: Duration = Duration::from_secs(2);
/// The advice for a user who has not named a node, when none answers at the default address.
const ENDPOINT_HINT: &str = "Name a node with --endpoint; `flaredb demo` is at --endpoint 127.0.0.1:5533 by default";

/// Flags of every command that calls a node.
#[derive(Args, Debug)]
pub struct EndpointOptions {
    /// The gRPC address of any node (the value of its --listen flag).
    #[arg(long, value_name = "HOST:PORT", default_value = DEFAULT_LISTEN, env = "FLAREDB_ENDPOINT", global = true)]
    pub endpoint: String,
    /// For a cluster with TLS: the directory with ca.crt and the command's own certificate.
    #[arg(long, value_name = "DIR", env = "FLAREDB_CERTS_DIR", global = true)]
    certs_dir: Option<PathBuf>,
    /// Authenticates with client.NAME.crt [default: client.admin.crt, or node.crt if that is missing]
    #[arg(long, value_name = "NAME", env = "FLAREDB_CERT_NAME", global = true)]
    cert_name: Option<String>,
}

/// The error of a call that got no gRPC response, because the connection failed or the port speaks another protocol.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct NoResponseError(String);

/// Converts a gRPC status into a one-line error for the user.
pub fn describe_status(status: Status) -> anyhow::Error {
    match std::error::Error::source(&status) {
        _ if is_secret_fault(&status) => anyhow::anyhow!("{}", reason(&status)),
        _ if was_never_sent(&status) => NoResponseError(format!("no node answers there ({})", reason(&status))).into(),
        Some(_) => NoResponseError(reason(&status)).into(),
        None if status.code() == Code::Unimplemented && status.message().is_empty() => {
            anyhow::anyhow!("this node runs another release, which lacks the call: use that release's `flaredb`")
        }
        None => anyhow::anyhow!("{}", status.message()),
    }
}

impl EndpointOptions {
    /// Returns the options for `endpoint`, with the default certificate of `certs_dir`.
    pub(crate) fn new(endpoint: String, certs_dir: Option<&Path>) -> Self {
        EndpointOptions { endpoint, certs_dir: certs_dir.map(Path::to_owned), cert_name: None }
    }

    /// Returns the channel factory, with the command's certificate if `--certs-dir` is given. Otherwise each
    /// connection finds the secret of its node.
    pub fn channels(&self) -> anyhow::Result<Channels> {
        let Some(dir) = &self.certs_dir else { return Ok(Channels::new(None)) };
        let client = TlsFiles::in_dir(dir, &format!("client.{}", self.cert_name.as_deref().unwrap_or("admin")));
        let node = TlsFiles::in_dir(dir, "node");
        let is_node = self.cert_name.is_none() && !client.certificate.exists() && node.certificate.exists();
        Ok(Channels::new(Some(Tls::open(if is_node { node } else { client }).context("--certs-dir")?)))
    }

    /// Probes the endpoint and returns a hint if `error` was caused by a wrong port or by TLS on one side only.
    pub async fn mistake(&self, error: &anyhow::Error) -> Option<&'static str> {
        error.downcast_ref::<NoResponseError>()?;

        let probe = async {
            let mut stream = TcpStream::connect(&self.endpoint).await?;
            stream.write_all(&PROBE).await?;
            stream.read_u8().await
        };

        match (tokio::time::timeout(PROBE_PATIENCE, probe).await.ok()?.ok()?, &self.certs_dir) {
            (b'S' | b'N', _) => Some("this is a SQL port; --endpoint takes the address of the node's --listen"),
            (b'H', _) => Some("this is an HTTP port; --endpoint takes the address of the node's --listen"),
            (TLS_ALERT, None) => Some("this node demands TLS; name the certificates with --certs-dir"),
            (0, Some(_)) => Some("this node runs without TLS; leave --certs-dir out"),
            _ => None,
        }
    }

    /// Adds the endpoint to `error`, for display to the user. If the cause is a wrong port or a TLS mismatch, the error
    /// is replaced by a hint that says so. If no node answers at the default address, it tells how to name another.
    pub async fn explain(&self, error: anyhow::Error) -> anyhow::Error {
        let mistake = self.mistake(&error).await;
        let error = match mistake {
            Some(hint) => anyhow::Error::msg(hint),
            None if self.endpoint == DEFAULT_LISTEN && error.is::<NoResponseError>() => {
                anyhow::anyhow!("{error:#}. {ENDPOINT_HINT}")
            }
            None => error,
        };
        error.context(format!("asking {}", self.endpoint))
    }
}

/// Runs a command that calls nodes, and prints its answer.
pub fn print(answer: impl Future<Output = anyhow::Result<String>>) -> anyhow::Result<()> {
    print!("{}", tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(answer)?);
    Ok(())
}
