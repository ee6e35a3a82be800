//! The gRPC port: all services, health, reflection. Each service demands a certificate role. A node's
//! secret is demanded in front of them all, so no service can be added without it.
//!
//! Clients and tools get less of HTTP/2 than nodes do, because what lies in its windows is not counted.

use std::{convert::Infallible, io, pin::pin, time::Duration};

use admin::AdminService;
use axum::http::{Request, Response};
use futures::{FutureExt, Stream, StreamExt, TryFutureExt, future::try_join3};
use platform::{
    DESCRIPTORS, MESSAGE_BYTES_MAX,
    admin_api::{admin_server::AdminServer, encryption_server::EncryptionServer},
    channels::{CONNECTION_WINDOW_BYTES, STREAM_WINDOW_BYTES},
    port_secret::Callees,
    stubs::{
        admin_server::AdminServer as InternalAdminServer, backup_server::BackupServer, founding_server::FoundingServer,
        kv_server::KvServer, pd_server::PdServer, public_kv_server::PublicKvServer, raft_server::RaftServer,
    },
    tls::certificate::CertificateRole,
};
use tokio::{
    net::TcpListener,
    sync::{mpsc, watch},
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{
    body::Body,
    server::NamedService,
    service::{InterceptorLayer, RoutesBuilder, interceptor::InterceptedService},
    transport::Server,
};
use tower::{Service, layer::layer_fn, util::MapRequestLayer};
use web_console::wire::samples_server::SamplesServer;

use super::{
    audit,
    client_calls::{ClientCalls, PUBLIC_MESSAGE_BYTES, ServiceRoles},
    incoming::{AuthenticatedConnection, RequireRole, admitted},
    protection::Protection,
    query_tasks::QueryTasks,
    services::Services,
};

/// What HTTP/2 allows one connection.
#[derive(Clone, Copy)]
struct Http2Limits {
    /// The number of concurrent calls. Beyond it, callers wait.
    streams: u32,
    stream_window_bytes: u32,
    connection_window_bytes: u32,
}

/// All sessions of a node share its connection.
const LINK_LIMITS: Http2Limits = Http2Limits {
    streams: 10_000,
    stream_window_bytes: STREAM_WINDOW_BYTES,
    connection_window_bytes: CONNECTION_WINDOW_BYTES,
};
const CLIENT_LIMITS: Http2Limits =
    Http2Limits { streams: 1_000, stream_window_bytes: 1 << 20, connection_window_bytes: 2 << 20 };

/// The limit on HTTP/2 streams that a client has reset before the server accepted them. Beyond it, the crate `h2`
/// closes the connection. With its default of 20, a few client timeouts on a busy node would fail all other calls on
/// that connection.
const CANCELLED_STREAMS: usize = 1_000;

/// The message limit of the cluster bootstrap and admin services, which send only addresses and short region lists.
const SMALL_MESSAGE_BYTES: usize = 4 << 20;

/// The HTTP/2 ping interval, by which a vanished peer is noticed and its streams are dropped.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(5);

/// The services of the port, and the roles that they demand.
#[derive(Default)]
struct GuardedServices {
    routes: RoutesBuilder,
    roles: Vec<(&'static str, CertificateRole)>,
}

impl GuardedServices {
    fn add<S>(&mut self, service: S, role: CertificateRole)
    where
        S: Service<Request<Body>, Response = Response<Body>, Error = Infallible, Future: Send + 'static>,
        S: NamedService + Clone + Send + Sync + 'static,
    {
        self.routes.add_service(InterceptedService::new(service, RequireRole(role)));
        self.roles.push((S::NAME, role));
    }
}

/// Reflection lists only the services that stay compatible.
fn reflection() -> tonic_reflection::server::Builder<'static> {
    tonic_reflection::server::Builder::configure()
        .register_encoded_file_descriptor_set(DESCRIPTORS)
        .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
        .with_service_name(AdminServer::<AdminService>::NAME)
        .with_service_name(EncryptionServer::<Services>::NAME)
        .with_service_name(PublicKvServer::<Services>::NAME)
        .with_service_name(tonic_health::pb::health_server::SERVICE_NAME)
}

async fn all_services(services: Services, engine: columnar::Engine) -> anyhow::Result<GuardedServices> {
    let (health, health_service) = tonic_health::server::health_reporter();
    health.set_serving::<KvServer<Services>>().await;
    health.set_serving::<PublicKvServer<Services>>().await;
    health.set_serving::<AdminServer<AdminService>>().await;
    health.set_serving::<EncryptionServer<Services>>().await;

    let kv = KvServer::new(services.clone())
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX);
    let raft = RaftServer::new(services.clone()).max_decoding_message_size(MESSAGE_BYTES_MAX);
    let pd = PdServer::new(services.clone())
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX);
    let founding = FoundingServer::new(services.clone()).max_decoding_message_size(SMALL_MESSAGE_BYTES);
    let public = PublicKvServer::new(services.clone())
        .max_decoding_message_size(PUBLIC_MESSAGE_BYTES)
        .max_encoding_message_size(MESSAGE_BYTES_MAX);
    let backup = BackupServer::new(services.clone()).max_decoding_message_size(MESSAGE_BYTES_MAX);
    let encryption = EncryptionServer::new(services.clone());
    let samples = SamplesServer::new(services.clone());
    let query_tasks = QueryTasks {
        service: engine.worker().into_worker_server(),
        engine,
        sql_listener: services.sql_listener.clone(),
    };
    let admin = AdminServer::new(services.admin.clone()).max_encoding_message_size(MESSAGE_BYTES_MAX);
    let internal_admin = InternalAdminServer::new(services).max_encoding_message_size(MESSAGE_BYTES_MAX);

    let mut all = GuardedServices::default();
    all.add(kv, CertificateRole::Node);
    all.add(raft, CertificateRole::Node);
    all.add(pd, CertificateRole::Node);
    all.add(founding, CertificateRole::Node);
    all.add(samples, CertificateRole::Node);
    all.add(query_tasks, CertificateRole::Node);
    all.add(admin, CertificateRole::Admin);
    all.add(internal_admin, CertificateRole::Admin);
    all.add(encryption, CertificateRole::Admin);
    all.add(backup, CertificateRole::Admin);
    all.add(public, CertificateRole::Client);
    all.routes.add_service(health_service).add_service(reflection().build_v1()?);
    // Python's client knows only this version.
    all.routes.add_service(reflection().build_v1alpha()?);
    Ok(all)
}

/// Serves the gRPC port until `stopping` turns true, and then lets the calls in progress finish.
pub async fn serve(
    services: Services,
    engine: columnar::Engine,
    listener: TcpListener,
    protection: Protection,
    callees: Callees,
    stopping: watch::Receiver<bool>,
) -> anyhow::Result<()> {
    let sql_listener = services.sql_listener.clone();
    let tasks = services.tasks.clone();
    let connections =
        admitted(listener, protection.clone(), callees, services.node.clone(), sql_listener.clone(), tasks);
    let audit_layer = MapRequestLayer::new(move |mut request: Request<Body>| {
        audit::log_call(&mut request, sql_listener.gateway());
        request
    });
    let GuardedServices { routes, roles } = all_services(services, engine).await?;
    let roles = ServiceRoles::from(roles);

    let stopped = || crate::process::wait_for_stop(stopping.clone());
    let start_server = |limits: Http2Limits| {
        let (sender, receiver) = mpsc::channel(1);
        let roles = roles.clone();
        let server = Server::builder()
            .layer(InterceptorLayer::new(protection.clone()))
            .layer(audit_layer.clone())
            .layer(layer_fn(move |services| ClientCalls { services, roles: roles.clone() }))
            .http2_keepalive_interval(Some(KEEP_ALIVE_INTERVAL))
            .initial_stream_window_size(limits.stream_window_bytes)
            .initial_connection_window_size(limits.connection_window_bytes)
            .max_concurrent_streams(limits.streams)
            .http2_max_pending_accept_reset_streams(Some(CANCELLED_STREAMS))
            .add_routes(routes.clone().routes())
            .serve_with_incoming_shutdown(ReceiverStream::new(receiver).map(io::Result::Ok), stopped());
        (sender, server.err_into::<anyhow::Error>().boxed())
    };

    let (links, link_server) = start_server(LINK_LIMITS);
    let (clients, client_server) = start_server(CLIENT_LIMITS);
    let dealing = deal(connections.take_until(stopped()), links, clients).map(Ok);
    try_join3(link_server, client_server, dealing).await?;
    Ok(())
}

/// Passes each connection to the server for its kind.
async fn deal(
    connections: impl Stream<Item = AuthenticatedConnection>,
    links: mpsc::Sender<AuthenticatedConnection>,
    clients: mpsc::Sender<AuthenticatedConnection>,
) {
    let mut connections = pin!(connections);
    while let Some(connection) = connections.next().await {
        let server = if connection.is_link { &links } else { &clients };
        drop(server.send(connection).await);
    }
}
