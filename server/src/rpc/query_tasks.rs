//! The gRPC service through which other nodes run the tasks of distributed queries.

use std::{
    convert::Infallible,
    sync::Arc,
    task::{Context, Poll},
};

use futures::{FutureExt, future::BoxFuture};
use http_body_util::BodyExt;
use sql_port::SqlListener;
use tokio_util::task::AbortOnDropHandle;
use tonic::{
    Status,
    body::Body,
    codegen::http::{Request, Response},
    server::NamedService,
};
use tower::{Service, ServiceExt};

/// Serves each call of the columnar engine's worker, once its query is admitted, on the engine's threads. The tasks that the call spawns then run
/// there too, and not beside Raft and short statements.
#[derive(Clone)]
pub struct QueryTasks<S> {
    /// The worker's service.
    pub service: S,
    /// The engine that the worker belongs to.
    pub engine: columnar::Engine,
    /// The way to the node's resource groups, which are charged for the calls.
    pub sql_listener: Arc<SqlListener>,
}

impl<S: NamedService> NamedService for QueryTasks<S> {
    const NAME: &'static str = S::NAME;
}

impl<S> Service<Request<Body>> for QueryTasks<S>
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
        let threads = self.engine.runtime_for(request.headers());
        let share = columnar::share_of_request(request.headers());
        let account = self.sql_listener.gateway().and_then(|gateway| gateway.account_for_request(share));

        let service = self.service.clone();
        let engine = self.engine.clone();
        let serve = async move {
            let (parts, body) = request.into_parts();
            let admission = match engine.admit(&parts.headers).await {
                Ok(admission) => admission,
                Err(error) => return Ok(Status::unavailable(error.message.clone()).into_http()),
            };

            let response = service.oneshot(Request::from_parts(parts, body)).await?;
            let hold_admission = move |frame| {
                let _ = &admission;
                frame
            };
            Ok(response.map(|body| Body::new(body.map_frame(hold_admission))))
        };

        let call = AbortOnDropHandle::new(threads.spawn(kv::resource_group::bulk_task(account, serve.boxed())));
        call.map(|outcome| outcome.unwrap_or_else(|error| Ok(Status::internal(error.to_string()).into_http()))).boxed()
    }
}
