//! The client of FlareDB's public admin API.

use std::time::Duration;

use futures::{StreamExt, stream::FuturesUnordered};
use tonic::{
    Code, Status,
    transport::{Certificate, Channel, ClientTlsConfig, Endpoint, Identity},
};

use self::api::{Cluster, GetClusterRequest, MayStopRequest, admin_client::AdminClient};

/// The messages of `admin.proto`.
#[allow(clippy::all, dead_code)]
pub mod api {
    tonic::include_proto!("flaredb.admin.v1");
}

/// How long a node has to tell the cluster's state.
const PROBE_TIMEOUT: Duration = Duration::from_secs(4);
/// How long any call may take. PD answers a question within 3 s, and long work is not waited for.
const CALL_TIMEOUT: Duration = Duration::from_secs(20);

pub type Client = AdminClient<Channel>;

/// Why no node has told the cluster's state.
pub enum Silence {
    /// Each node has answered that it does not know the call.
    WithoutApi,
    Other(String),
}

/// Returns the TLS settings for a CA's certificate, a certificate and its key.
pub fn tls_config([ca, certificate, key]: [String; 3]) -> ClientTlsConfig {
    ClientTlsConfig::new().ca_certificate(Certificate::from_pem(ca)).identity(Identity::from_pem(certificate, key))
}

/// Returns the message of `status`, with the cause of a failed connection.
pub fn describe(status: &Status) -> String {
    let causes = std::iter::successors(std::error::Error::source(status), |error| error.source());
    causes.last().map_or_else(|| status.message().to_owned(), ToString::to_string)
}

/// Turns a failed call into an error for people.
pub fn failure(status: Status) -> anyhow::Error {
    anyhow::anyhow!(describe(&status))
}

async fn probe(address: &str, tls: Option<&ClientTlsConfig>) -> Result<(Client, Cluster), Status> {
    let scheme = if tls.is_some() { "https" } else { "http" };
    let endpoint = Endpoint::from_shared(format!("{scheme}://{address}")).and_then(|endpoint| match tls {
        Some(tls) => endpoint.tls_config(tls.clone()),
        None => Ok(endpoint),
    });
    let endpoint = endpoint.map_err(|error| Status::from_error(error.into()))?;

    let mut client = AdminClient::new(endpoint.timeout(CALL_TIMEOUT).connect_lazy());
    let answer = tokio::time::timeout(PROBE_TIMEOUT, client.get_cluster(GetClusterRequest {})).await;
    let cluster = answer.map_err(|_| Status::deadline_exceeded("no answer in time"))??.into_inner();
    Ok((client, cluster))
}

/// Asks all `addresses`, and returns the first node that knows the cluster with this `id`, or any if that is empty.
pub async fn connect(
    addresses: &[String],
    tls: Option<&ClientTlsConfig>,
    id: &str,
) -> Result<(Client, Cluster), Silence> {
    let ask = |address| async move { (address, probe(address, tls).await) };
    let mut answers = FuturesUnordered::from_iter(addresses.iter().map(String::as_str).map(ask));

    let mut reasons = Vec::new();
    while let Some((address, answer)) = answers.next().await {
        match answer {
            Ok((client, cluster)) if id.is_empty() || cluster.id == id => return Ok((client, cluster)),
            Ok((_, other)) => reasons.push(format!("{address} belongs to the cluster {}, and not to {id}", other.id)),
            Err(status) if status.code() == Code::Unimplemented => {}
            Err(status) => reasons.push(format!("{address}: {}", describe(&status))),
        }
    }
    Err(reasons.into_iter().min().map_or(Silence::WithoutApi, Silence::Other))
}

/// Asks whether each region keeps a quorum without a store. Returns what is in the way, if anything is.
pub async fn obstacle_to_stop(client: &Client, store_id: u64, reserve: bool) -> anyhow::Result<Option<String>> {
    let answer = client.clone().may_stop(MayStopRequest { store_id, reserve }).await.map_err(failure)?.into_inner();
    Ok((!answer.may_stop).then_some(answer.reason))
}
