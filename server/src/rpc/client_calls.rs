//! Stands in front of the gRPC port's services: counts a connection as what its first call shows it to be, and the
//! calls of clients and administrators for the node's memory ([`sql_port::grpc_calls`]).

use std::{
    convert::Infallible,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use axum::http::{Request, Response};
use futures::{FutureExt, future::BoxFuture};
use memory::MemoryCharge;
use platform::{MESSAGE_BYTES_MAX, tls::certificate::CertificateRole};
use sql_port::grpc_calls::{CALL_BYTES, CallCost};
use tokio::time::timeout;
use tonic::{Status, body::Body};
use tower::{Service, ServiceExt};

use super::incoming::Caller;

/// The message limit of the public KV service: the largest write, plus encoding overhead.
pub(super) const PUBLIC_MESSAGE_BYTES: usize = kv::space::BATCH_BYTES_MAX + (1 << 20);

/// A Write exists as its message, as the records of its transaction, and as proposals.
const CLIENT_COST: CallCost = CallCost {
    call_bytes: CALL_BYTES,
    assured_calls: 8,
    max_message_bytes: PUBLIC_MESSAGE_BYTES,
    message_copies: 3,
    counts_short_messages: false,
};
/// A Write keeps its keys until it has committed.
const WRITE_COST: CallCost = CallCost { counts_short_messages: true, ..CLIENT_COST };
/// A stream of reflection computes some descriptions of files ahead of its client.
const REFLECTION_COST: CallCost = CallCost { call_bytes: 512 << 10, assured_calls: 1, ..CLIENT_COST };
/// An administrator's first short calls are served however full the node is.
const ADMIN_COST: CallCost = CallCost {
    call_bytes: 0,
    assured_calls: 16,
    max_message_bytes: MESSAGE_BYTES_MAX,
    message_copies: 2,
    counts_short_messages: false,
};

/// How long a client's call may take with the arrival of its request. The KV service answers in half of that.
const LONGEST_CLIENT_CALL: Duration = Duration::from_secs(40);

/// The names of the services that are not for clients, with the roles that they demand.
pub(super) type ServiceRoles = Arc<[(&'static str, CertificateRole)]>;

/// Wraps the services of the gRPC port.
#[derive(Clone)]
pub(super) struct ClientCalls<S> {
    pub services: S,
    pub roles: ServiceRoles,
}

impl<S> ClientCalls<S> {
    /// Returns as what the caller of the method `path` acts.
    fn role_of(&self, path: &str, caller: &Caller) -> CertificateRole {
        let service = path.split('/').nth(1).unwrap_or_default();
        let demanded_role = self.roles.iter().find(|(name, _)| *name == service).map(|(_, role)| *role);
        demanded_role.unwrap_or(CertificateRole::Client).min(caller.subject.role)
    }
}

impl<S> Service<Request<Body>> for ClientCalls<S>
where
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible, Future: Send> + Clone + Send + 'static,
{
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Response<Body>, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let refuse = |status: Status| std::future::ready(Ok(status.into_http())).boxed();
        let Some(caller) = request.extensions().get::<Arc<Caller>>() else {
            return refuse(Status::internal("a call has no caller"));
        };
        let role = self.role_of(request.uri().path(), caller);
        if let Err(status) = caller.admit(role) {
            return refuse(status);
        }

        let services = self.services.clone();
        if role == CertificateRole::Node {
            return services.oneshot(request).boxed();
        }

        let memory = Arc::clone(&caller.memory);
        let handler = move |request| services.oneshot(request).map(|Ok(response)| response).boxed();
        if role == CertificateRole::Admin {
            return memory.serve(request, ADMIN_COST, MemoryCharge::default(), handler).map(Ok).boxed();
        }

        let cost = match request.uri().path() {
            "/flaredb.v1.PublicKv/Write" => WRITE_COST,
            path if path.starts_with("/grpc.reflection.") => REFLECTION_COST,
            _ => CLIENT_COST,
        };
        let call = timeout(LONGEST_CLIENT_CALL, memory.serve(request, cost, MemoryCharge::default(), handler));
        let late = |_| Status::deadline_exceeded("the request has not arrived in time").into_http();
        call.map(move |answer| Ok(answer.unwrap_or_else(late))).boxed()
    }
}
