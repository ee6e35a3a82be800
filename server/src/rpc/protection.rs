//! Chooses what closes a node's gRPC and HTTP ports: certificates, or the secret of [`platform::port_secret`].

use std::sync::Arc;

use node::NodeVersion;
use platform::{
    port_secret::{Callees, PortSecret},
    tls::Tls,
};
use proto::version::Feature;
use tonic::{Request, Status, service::Interceptor};

use super::incoming::Caller;
use crate::config::NodeSettings;

/// What a node's gRPC and HTTP ports demand of their callers.
#[derive(Clone)]
pub enum Protection {
    /// A certificate of the cluster's CA.
    Certificate(Arc<Tls>),
    /// The secret in the data directory. The version says whether nodes without one may still be in the cluster.
    Secret(Arc<PortSecret>, Arc<NodeVersion>),
    /// Nothing, because of `--insecure`.
    None,
}

impl Protection {
    /// Returns what `settings` ask for, and writes the secret if that is one. The node must already hold its ports.
    pub fn new(settings: &NodeSettings, tls: Option<Arc<Tls>>, version: Arc<NodeVersion>) -> anyhow::Result<Self> {
        Ok(match tls {
            Some(tls) => Protection::Certificate(tls),
            None if settings.security.insecure => Protection::None,
            None => {
                let secret = PortSecret::create(&settings.data_dir, settings.listen, &settings.advertise)?;
                Protection::Secret(Arc::new(secret), version)
            }
        })
    }

    /// Returns whether the node has a secret, but does not demand it of its own user because of an unfinished upgrade.
    pub fn awaits_upgrade(&self) -> bool {
        matches!(self, Protection::Secret(_, version) if !version.current().allows(Feature::PortSecret))
    }
}

/// Returns whom a node with these settings talks to.
pub(crate) fn callees(settings: &NodeSettings) -> Callees {
    if settings.security.node_tls.is_some() {
        Callees::Unasked
    } else if settings.security.insecure {
        Callees::Anybody
    } else {
        Callees::OwnUser
    }
}

/// As an interceptor of the whole port, this fails each call with UNAUTHENTICATED whose caller owes the secret.
impl Interceptor for Protection {
    fn call(&mut self, request: Request<()>) -> Result<Request<()>, Status> {
        let Protection::Secret(secret, _) = self else { return Ok(request) };
        let caller =
            request.extensions().get::<Arc<Caller>>().ok_or_else(|| Status::internal("a call has no caller"))?;
        if !caller.owes_secret {
            return Ok(request);
        }

        let authorization = request.metadata().get("authorization").and_then(|value| value.to_str().ok());
        if authorization.is_some_and(|value| secret.opens_all(value)) {
            return Ok(request);
        }

        Err(Status::unauthenticated(
            "this node demands the header \"authorization: Bearer …\" with the text of the file SECRET in its data \
             directory, which is new at each start",
        ))
    }
}
