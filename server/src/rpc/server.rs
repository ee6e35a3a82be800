//! The gRPC port: all services, health, reflection. Each service demands a certificate role. A node's
//! secret is demanded in front of them all, so no service can be added without it.

use std::time::Duration;

use futures::FutureExt;
use platform::{
    DESCRIPTORS, MESSAGE_BYTES_MAX,
    channels::{CONNECTION_WINDOW_BYTES, STREAM_WINDOW_BYTES},
    port_secret::Callees,
    stubs::{
        admin_server::AdminServer, backup_server::BackupServer, encryption_server::EncryptionServer,
        founding_server::FoundingServer, integrity_server::IntegrityServer, kv_server::KvServer, pd_server::PdServer,
        public_kv_server::PublicKvServer, raft_server::RaftServer,
    },
    tls::certificate::CertificateRole,
};
use tokio::{net::TcpListener, sync::watch};
use tonic::{
    service::{InterceptorLayer, interceptor::InterceptedService},
    transport::Server,
};
use tower::util::MapRequestLayer;
use web_console::wire::samples_server::SamplesServer;

use super::{
    audit,
    incoming::{RequireRole, admitted},
    protection::Protection,
    query_tasks::QueryTasks,
    services::Services,
};

/// The limit on concurrent calls per connection, which a node's sessions share. Beyond it, callers wait.
const STREAMS_PER_CONNECTION: u32 = 10_000;

/// The limit on HTTP/2 streams that a client has reset before the server accepted them. Beyond it, the crate `h2`
/// closes the connection. With its default of 20, a few client timeouts on a busy node would fail all other calls on
/// that connection.
const CANCELLED_STREAMS: usize = 1_000;

/// The message limit of the cluster bootstrap and admin services, which send only addresses and short region lists.
const SMALL_MESSAGE_BYTES: usize = 4 << 20;

/// The message limit of the public KV service: the largest write, plus encoding overhead.
const PUBLIC_MESSAGE_BYTES: usize = kv::space::BATCH_BYTES_MAX + (1 << 20);

/// The HTTP/2 ping interval, by which a vanished peer is noticed and its streams are dropped.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(5);

/// Serves the gRPC port until `stopping` turns true, and then lets the calls in progress finish.
pub async fn serve(
    services: Services,
    engine: columnar::Engine,
    listener: TcpListener,
    protection: Protection,
    callees: Callees,
    mut stopping: watch::Receiver<bool>,
) -> anyhow::Result<()> {
    let (health, health_service) = tonic_health::server::health_reporter();
    health.set_serving::<KvServer<Services>>().await;
    health.set_serving::<PublicKvServer<Services>>().await;
    let reflection = tonic_reflection::server::Builder::configure()
        .register_encoded_file_descriptor_set(DESCRIPTORS)
        .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
        .build_v1()?;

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
    let integrity = IntegrityServer::new(services.clone());
    let encryption = EncryptionServer::new(services.clone());
    let samples = SamplesServer::new(services.clone());
    let query_tasks = QueryTasks {
        service: engine.worker().into_worker_server(),
        engine,
        sql_listener: services.sql_listener.clone(),
    };
    let sql_listener = services.sql_listener.clone();
    let tasks = services.tasks.clone();
    let connections =
        admitted(listener, protection.clone(), callees, services.node.clone(), sql_listener.clone(), tasks);
    let audit_layer = MapRequestLayer::new(move |mut request: axum::http::Request<tonic::body::Body>| {
        audit::log_call(&mut request, sql_listener.gateway());
        request
    });
    let admin = AdminServer::new(services).max_encoding_message_size(MESSAGE_BYTES_MAX);

    Server::builder()
        .layer(InterceptorLayer::new(protection))
        .layer(audit_layer)
        .http2_keepalive_interval(Some(KEEP_ALIVE_INTERVAL))
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_concurrent_streams(STREAMS_PER_CONNECTION)
        .http2_max_pending_accept_reset_streams(Some(CANCELLED_STREAMS))
        .add_service(InterceptedService::new(kv, RequireRole(CertificateRole::Node)))
        .add_service(InterceptedService::new(raft, RequireRole(CertificateRole::Node)))
        .add_service(InterceptedService::new(pd, RequireRole(CertificateRole::Node)))
        .add_service(InterceptedService::new(founding, RequireRole(CertificateRole::Node)))
        .add_service(InterceptedService::new(samples, RequireRole(CertificateRole::Node)))
        .add_service(InterceptedService::new(query_tasks, RequireRole(CertificateRole::Node)))
        .add_service(InterceptedService::new(admin, RequireRole(CertificateRole::Admin)))
        .add_service(InterceptedService::new(integrity, RequireRole(CertificateRole::Admin)))
        .add_service(InterceptedService::new(encryption, RequireRole(CertificateRole::Admin)))
        .add_service(InterceptedService::new(backup, RequireRole(CertificateRole::Admin)))
        .add_service(InterceptedService::new(public, RequireRole(CertificateRole::Client)))
        .add_service(health_service)
        .add_service(reflection)
        .serve_with_incoming_shutdown(connections, async move { stopping.wait_for(|stop| *stop).map(|_| ()).await })
        .await?;
    Ok(())
}
