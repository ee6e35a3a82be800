//! A node without certificates demands its secret on the gRPC port, and a token for its metrics.

use std::{
    collections::VecDeque,
    fs,
    os::unix::{fs::PermissionsExt, process::CommandExt},
    path::Path,
    process::Command,
    sync::Arc,
    time::Duration,
};

use hyper_util::rt::TokioIo;
use platform::{
    channels::Channels,
    port_secret::Callees,
    relay::{self, Routes},
    stubs::{admin_client::AdminClient, public_kv_client::PublicKvClient},
};
use proto::wire::{ClusterStatusRequest, ListNamespacesRequest};
use tests::cluster::{binary, output};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    time::timeout,
};
use tonic::transport::Endpoint;

use super::{Process, START};

/// The answer of a service to a call without a message.
const ADMITTED: &str = "Missing%20request%20message";
const UNAUTHENTICATED: &str = "grpc-status: 16";

const CLUSTER_STATUS: &str = "flaredb.v1.Admin/ClusterStatus";

fn bearer(dir: &Path, file: &str) -> String {
    let path = dir.join("flaredb-data").join(file);
    assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o600, "{file}");
    format!("Authorization: Bearer {}", fs::read_to_string(path).unwrap().trim())
}

/// Builds a generic client's call. It has no message, because curl drops an answer that precedes its request's end.
fn grpc_call(node: &Process, method: &str, header: &str) -> Command {
    let mut curl = Command::new("curl");
    curl.args(["-qsi", "--noproxy", "*", "--max-time", "20", "--http2-prior-knowledge", "-X", "POST"]);
    curl.args(["-H", "content-type: application/grpc", "-H", header]);
    curl.arg(format!("http://{}/{method}", node.address("grpc"))).current_dir("/");
    curl
}

fn assert_status(call: &mut Command, status: &str) {
    let headers = output(call).unwrap();
    assert!(headers.contains(status), "{call:?}: {headers}");
}

fn http_status(node: &Process, path: &str, header: &str) -> String {
    let mut curl = Command::new("curl");
    curl.args(["-s", "--noproxy", "*", "--max-time", "20", "-o", "/dev/null", "-w", "%{http_code}", "-H", header]);
    output(curl.arg(format!("http://{}{path}", node.address("http")))).unwrap()
}

/// Runs `ctl` in another folder than the node's, and without a home.
fn ctl(endpoint: &str, arguments: &[&str]) -> anyhow::Result<String> {
    let mut command = Command::new(binary());
    output(command.args(["ctl", "--endpoint", endpoint]).args(arguments).env_remove("HOME").current_dir("/"))
}

#[tokio::test]
async fn every_service_demands_the_secret_of_this_start() {
    let dir = tempfile::tempdir().unwrap();
    let node = Process::start(dir.path(), START).await;
    let former_secret = bearer(dir.path(), "SECRET");
    let metrics_token = bearer(dir.path(), "METRICS_TOKEN");
    drop(node);

    let node = Process::start(dir.path(), START).await;
    let secret = bearer(dir.path(), "SECRET");
    for method in [CLUSTER_STATUS, "flaredb.v1.PublicKv/ListNamespaces", "grpc.health.v1.Health/Check"] {
        assert_status(&mut grpc_call(&node, method, &secret), ADMITTED);
        for header in ["Authorization:", "Authorization: Bearer", &former_secret, &metrics_token] {
            assert_status(&mut grpc_call(&node, method, header), UNAUTHENTICATED);
        }
    }
    assert_status(&mut grpc_call(&node, "a.future.Service/Call", "Authorization:"), UNAUTHENTICATED);

    for (path, header, status) in [
        ("/metrics", "Authorization:", "401"),
        ("/metrics", &former_secret, "401"),
        ("/metrics", &secret, "200"),
        ("/metrics", &metrics_token, "200"),
        ("/healthz", "Authorization:", "200"),
        ("/", "Authorization:", "200"),
    ] {
        assert_eq!(http_status(&node, path, header), status, "{path} {header}");
    }
    ctl(&node.address("grpc"), &["cluster", "wait-ready"]).unwrap();
}

#[tokio::test]
async fn connections_without_the_secret_shut_no_client_out() {
    /// The preface of HTTP/2, with empty settings.
    const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
    let dir = tempfile::tempdir().unwrap();
    let node = Process::start(dir.path(), START).await;
    let address = node.address("grpc");
    let secret = bearer(dir.path(), "SECRET");

    // This client has one connection, and cannot open another.
    let mut socket = Some(TokioIo::new(TcpStream::connect(&address).await.unwrap()));
    let only_socket = tower::service_fn(move |_| std::future::ready(socket.take().ok_or("the connection has ended")));
    let channel = Endpoint::from_shared(format!("http://{address}")).unwrap().connect_with_connector(only_socket).await;
    let mut client = PublicKvClient::new(channel.unwrap());
    let mut list_namespaces = async || {
        let mut request = tonic::Request::new(ListNamespacesRequest {});
        request.metadata_mut().insert("authorization", secret.split_once(": ").unwrap().1.parse().unwrap());
        client.list_namespaces(request).await.unwrap();
    };
    list_namespaces().await;

    // These are more than clients may have. The node closes the oldest, and never one that has shown the secret.
    let mut strangers = VecDeque::new();
    for _ in 0..2100 {
        let mut stranger = TcpStream::connect(&address).await.unwrap();
        stranger.write_all(PREFACE).await.unwrap();
        stranger.read_u8().await.expect("the node sends its settings");
        strangers.push_back(stranger);

        if strangers.len() > 520 {
            let mut oldest = strangers.pop_front().unwrap();
            let end = timeout(Duration::from_secs(10), oldest.read_to_end(&mut Vec::new())).await;
            assert!(end.is_ok(), "a connection without the secret stays open");
        }
    }
    list_namespaces().await;
    assert_status(&mut grpc_call(&node, "flaredb.v1.PublicKv/ListNamespaces", &secret), ADMITTED);
}

#[tokio::test]
async fn frames_relays_and_sessions_need_the_proof() {
    let dir = tempfile::tempdir().unwrap();
    let node = Process::start(dir.path(), START).await;
    let address = node.address("grpc");

    for (callees, is_admitted) in [(Callees::OwnUser, true), (Callees::Unasked, false)] {
        let routes = Arc::new(Routes::to(callees));
        let channels = Channels::with_routes(None, routes.clone());
        assert_eq!(channels.connect_for_frames(&address).await.is_ok(), is_admitted);

        // This asks for a session of postgres. A host that grants it sends an empty response, and AuthenticationOk.
        let mut answer = [0xFF; 3];
        let session = async {
            let (mut socket, _) = channels.connect_for_session(&address).await?;
            socket.write_all(b"\x00\x16\x22\x14\x0a\x08postgres\x12\x08postgres").await?;
            socket.read_exact(&mut answer).await
        };
        assert_eq!(session.await.is_ok() && answer == *b"\0\0R", is_admitted);

        assert_eq!(relay::connect(&address, &address, None, callees).await.is_ok(), is_admitted);
        routes.set_relay(&address, Some(&address));
        assert_eq!(channels.connect_for_frames(&address).await.is_ok(), is_admitted);
    }
}

#[tokio::test]
async fn a_program_at_another_port_gets_neither_the_secret_nor_a_connection() {
    let dir = tempfile::tempdir().unwrap();
    let node = Process::start(dir.path(), START).await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let proxy = listener.local_addr().unwrap().to_string();

    let forwarding = async {
        let (mut caller, _) = listener.accept().await.unwrap();
        let mut callee = TcpStream::connect(node.address("grpc")).await.unwrap();
        tokio::io::copy_bidirectional(&mut caller, &mut callee).await.unwrap().0
    };
    let mut client = AdminClient::new(Channels::new(None).open(&proxy, None).unwrap());
    let (status, sent_bytes) = tokio::join!(client.cluster_status(ClusterStatusRequest {}), forwarding);

    let reason = platform::channels::reason(&status.unwrap_err());
    assert!(reason.contains("no other proxy or tunnel"), "{reason}");
    assert_eq!(sent_bytes, 1 + 32 + 18, "the caller sends only a marker, a nonce and an address");
}

#[tokio::test]
async fn until_an_upgrade_is_finalized_only_the_own_user_needs_no_secret() {
    const NOBODY: u32 = 65534;
    let dir = tempfile::tempdir().unwrap();
    drop(Process::start(dir.path(), &format!("{START} --cluster-versions=8-8")).await);

    let node = Process::start(dir.path(), START).await;
    assert!(node.stdout().contains("finalize-upgrade"), "{}", node.stdout());
    let call = || grpc_call(&node, CLUSTER_STATUS, "Authorization:");
    assert_status(&mut call(), ADMITTED);
    if rustix::process::geteuid().is_root() {
        assert_status(call().uid(NOBODY), UNAUTHENTICATED);
    }

    ctl(&node.address("grpc"), &["cluster", "wait-ready"]).unwrap();
    ctl(&node.address("grpc"), &["cluster", "finalize-upgrade"]).unwrap();
    tests::wait::until("the secret is demanded", tests::cluster::READY_LIMIT, || async {
        anyhow::ensure!(output(&mut call())?.contains(UNAUTHENTICATED), "the call is admitted");
        Ok(())
    })
    .await;
}
