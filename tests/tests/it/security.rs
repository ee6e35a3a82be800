//! TLS, authentication and authorisation on real processes, covering each way in which access is refused.

use std::{process::Command, sync::Arc};

use anyhow::{Result, ensure};
use platform::{
    channels::Channels,
    relay::Routes,
    stubs,
    tls::{Tls, TlsFiles},
};
use proto::wire;
use tests::{
    cluster::{Cluster, READY_LIMIT, binary, output, rows},
    wait,
};
use tokio::net::TcpStream;
use tokio_rustls::rustls::{
    self,
    pki_types::{CertificateDer, pem::PemObject},
};

const POSTGRES: &str = "user=postgres password=pencil";

fn with_password(nodes: usize) -> Cluster {
    let cluster = Cluster::start_secured(nodes);
    cluster.nodes()[0].set_password("postgres", "pencil").expect("the first password");
    cluster
}

fn target(cluster: &Cluster, login: &str) -> String {
    let port = cluster.nodes()[0].sql_port();
    let certs = cluster.certs();
    format!("host=127.0.0.1 port={port} dbname=postgres sslmode=verify-full sslrootcert={certs}/ca.crt {login}")
}

fn psql(cluster: &Cluster, login: &str, sql: &str) -> Result<String> {
    output(Command::new("psql").args(["-XwAtq", "-v", "VERBOSITY=verbose", "-c", sql, "-d", &target(cluster, login)]))
}

fn cert(dir: &str, args: &[&str]) -> Result<String> {
    output(Command::new(binary()).args(["cert", "--certs-dir", dir]).args(args))
}

#[track_caller]
fn refused<T: std::fmt::Debug>(result: Result<T>, reason: &str) {
    let message = format!("{:#}", result.expect_err(reason));
    assert!(message.contains(reason), "{reason}: {message}");
}

#[tokio::test]
async fn a_new_cluster_admits_no_client_before_the_first_password() {
    let cluster = Cluster::start_secured(1);
    let node = &cluster.nodes()[0];
    wait::until("the first start says how", READY_LIMIT, || async {
        ensure!(node.log().contains("login set-password postgres"));
        Ok(())
    })
    .await;

    refused(psql(&cluster, "user=postgres", "SELECT 1"), "no role has a password yet");
    refused(node.set_password("nobody", "pencil"), "does not exist");

    node.set_password("postgres", "pencil").unwrap();
    psql(
        &cluster,
        &format!("{POSTGRES} channel_binding=require"),
        "CREATE ROLE old LOGIN PASSWORD 'x' VALID UNTIL '2001-01-01'",
    )
    .unwrap();

    refused(psql(&cluster, "user=postgres password=pen", "SELECT 1"), "password authentication failed");
    refused(psql(&cluster, "user=old password=x", "SELECT 1"), "password authentication failed");
    refused(psql(&cluster, &format!("{POSTGRES} sslmode=disable"), "SELECT 1"), "without TLS");
    output(Command::new("pgbench").args(["-i", "-I", "dt", &target(&cluster, POSTGRES)])).unwrap();
}

#[test]
fn login_rules_choose_the_method() {
    let cluster = with_password(1);
    let certs = cluster.certs();
    cert(certs, &["create-client", "ann"]).unwrap();

    let with_certificate =
        |user: &str| format!("user={user} sslcert={certs}/client.ann.crt sslkey={certs}/client.ann.key");
    let rules = "host all eve all reject\nhostssl all +staff 127.0.0.0/8 cert\nhost all postgres all scram-sha-256";
    let setup = format!(
        "CREATE ROLE staff; CREATE USER ann IN ROLE staff; CREATE USER bob IN ROLE staff; ALTER SYSTEM SET hba = '{rules}'"
    );
    psql(&cluster, POSTGRES, &setup).unwrap();

    let row = psql(&cluster, POSTGRES, "SELECT * FROM pg_hba_file_rules WHERE line_number = 2").unwrap();
    assert_eq!(row, "2||2|hostssl|{all}|{+staff}|127.0.0.0|255.0.0.0|cert|{clientcert=verify-full}|");

    assert_eq!(psql(&cluster, &with_certificate("ann"), "SELECT current_user").unwrap(), "ann");
    refused(psql(&cluster, &with_certificate("bob"), "SELECT 1"), "certificate authentication failed");
    refused(psql(&cluster, "user=ann", "SELECT 1"), "requires a valid client certificate");
    refused(psql(&cluster, "user=eve", "SELECT 1"), "rejects connection");
    refused(psql(&cluster, "user=carl", "SELECT 1"), "no pg_hba.conf entry");

    for sql in ["ALTER SYSTEM RESET hba", "TABLE pg_hba_file_rules", "TABLE flaredb.stores"] {
        refused(psql(&cluster, &with_certificate("ann"), sql), "42501");
    }
    refused(psql(&cluster, POSTGRES, "ALTER SYSTEM SET hba = 'host all all'"), "22023");

    psql(&cluster, POSTGRES, "ALTER SYSTEM SET hba = 'host all all all reject'").unwrap();
    refused(psql(&cluster, POSTGRES, "SELECT 1"), "rejects connection");
    cluster.nodes()[0].ctl(&["login", "reset-rules"]).unwrap();
    psql(&cluster, POSTGRES, "SELECT 1").unwrap();
}

/// Returns the gRPC services that accept a caller with these TLS files.
async fn served(address: &str, files: Option<TlsFiles>) -> String {
    let channels = Channels::new(files.map(|files| Tls::open(files).unwrap()));
    let channel = channels.open(address, None).unwrap();
    let to = || channel.clone();
    let answers = [
        (
            "public",
            stubs::public_kv_client::PublicKvClient::new(to())
                .list_namespaces(wire::ListNamespacesRequest::default())
                .await
                .is_ok(),
        ),
        (
            "admin",
            stubs::admin_client::AdminClient::new(to()).cluster_status(wire::ClusterStatusRequest {}).await.is_ok(),
        ),
        ("backup", stubs::backup_client::BackupClient::new(to()).activity(wire::ActivityRequest {}).await.is_ok()),
        (
            "kv",
            stubs::kv_client::KvClient::new(to())
                .call(futures::stream::iter([wire::KvRequest::default()]))
                .await
                .is_ok(),
        ),
        (
            "pd",
            stubs::pd_client::PdClient::new(to())
                .call(futures::stream::iter([wire::PdRequest::default()]))
                .await
                .is_ok(),
        ),
        ("raft", stubs::raft_client::RaftClient::new(to()).verify(wire::VerifyRequest::default()).await.is_ok()),
        (
            "founding",
            stubs::founding_client::FoundingClient::new(to()).probe(wire::ProbeRequest::default()).await.is_ok(),
        ),
        ("frames", channels.connect_for_frames(address).await.is_ok()),
    ];

    Vec::from_iter(answers.iter().filter(|(_, answered)| *answered).map(|(name, _)| *name)).join(" ")
}

#[tokio::test]
async fn each_grpc_service_demands_its_certificate_role() {
    let cluster = Cluster::start_secured(1);
    let node = &cluster.nodes()[0];
    let certs = cluster.certs();
    cert(certs, &["create-client", "node"]).unwrap();

    let files = |dir: &str, name| TlsFiles::in_dir(dir.as_ref(), name);
    for (name, services) in [
        ("client.node", "public"),
        ("client.admin", "public admin backup"),
        ("node", "public admin backup kv pd raft founding frames"),
    ] {
        assert_eq!(served(&node.address(), Some(files(certs, name))).await, services, "{name}");
    }
    assert_eq!(served(&node.address(), None).await, "", "plain text");

    let other = format!("{certs}/other");
    cert(&other, &["create-ca"]).and_then(|_| cert(&other, &["create-node", "127.0.0.1"])).unwrap();
    let stranger = TlsFiles { ca: files(certs, "node").ca, ..files(&other, "node") };
    assert_eq!(served(&node.address(), Some(stranger)).await, "", "a node of another CA");

    refused(node.ctl(&["--cert-name", "node", "cluster", "wait-ready"]), "42501");

    let ctl = |endpoint: String| {
        output(Command::new(binary()).args(["ctl", "--endpoint", &endpoint, "cluster", "wait-ready"]))
    };
    refused(ctl(node.address()), "--certs-dir");
    refused(ctl(format!("127.0.0.1:{}", node.sql_port())), "SQL port");
    refused(ctl(node.http_address()), "HTTP port");
}

#[tokio::test]
async fn a_relay_connects_only_nodes_and_only_to_stores() {
    let cluster = Cluster::start_secured(1);
    let store = cluster.nodes()[0].address();
    let certs = cluster.certs();
    let tls = |name: &str| Tls::open(TlsFiles::in_dir(certs.as_ref(), name)).unwrap();
    let routes = Arc::<Routes>::default();
    routes.set_relay(&store, Some(&store));
    for (name, is_relayed) in [(Some("node"), true), (Some("client.admin"), false), (None, false)] {
        let channels = Channels::with_routes(name.map(tls), routes.clone());
        assert_eq!(channels.connect_for_frames(&store).await.is_ok(), is_relayed, "{name:?}");
        let channel = channels.open(&store, None).unwrap();
        let status = stubs::admin_client::AdminClient::new(channel).cluster_status(wire::ClusterStatusRequest {}).await;
        assert_eq!(status.is_ok(), is_relayed, "{name:?}: {status:?}");
    }
    let no_store = cluster.nodes()[0].http_address();
    assert!(platform::relay::connect(&store, &no_store, Some(&*tls("node")), Default::default()).await.is_err());
}

#[test]
fn http_pages_need_an_admin_or_pg_monitor() {
    let cluster = with_password(1);
    let node = &cluster.nodes()[0];
    let certs = cluster.certs();
    cert(certs, &["create-client", "ann"]).unwrap();
    psql(&cluster, POSTGRES, "CREATE USER ann").unwrap();

    let ca = format!("{certs}/ca.crt");
    let get = |name: &str, path| {
        node.get(
            "https",
            path,
            &[
                "--cacert",
                &ca,
                "--cert",
                &format!("{certs}/client.{name}.crt"),
                "--key",
                &format!("{certs}/client.{name}.key"),
            ],
        )
    };

    refused(node.get("http", "/metrics", &[]), "42501");
    refused(node.get("https", "/metrics", &["--cacert", &ca]), "42501");
    refused(get("ann", "/metrics"), "42501");
    get("admin", "/metrics").unwrap();

    // The console's login form needs HTTPS but no certificate.
    refused(node.get("http", "/", &[]), "42501");
    node.get("https", "/", &["--cacert", &ca]).unwrap();
    refused(node.get("https", "/api/cluster", &["--cacert", &ca, "-H", "X-FlareDB-Token: none"]), "log in first");

    psql(&cluster, POSTGRES, "GRANT pg_monitor TO ann").unwrap();
    get("ann", "/metrics").unwrap();
    node.get("https", "/healthz", &["--cacert", &ca]).unwrap();
}

#[test]
fn running_nodes_take_the_certificates_of_a_new_ca() {
    let mut cluster = with_password(2);
    let certs = cluster.certs().to_owned();
    refused(cert(&certs, &["create-ca"]), "never overwritten");
    std::fs::remove_dir_all(&certs).unwrap();
    cert(&certs, &["create-ca"]).and_then(|_| cert(&certs, &["create-node", "127.0.0.1"])).unwrap();
    // Restart the second node, so that it knows only the new CA. A commit needs both nodes, so its success shows that
    // the first node has picked up the new certificates while running.
    cluster.kill(1);
    cluster.start(1);
    cluster.nodes()[1].ctl(&["cluster", "wait-ready"]).unwrap();
    psql(&cluster, POSTGRES, "CREATE TABLE t (id int)").unwrap();
}

#[test]
fn a_node_keeps_its_certificate_when_the_new_one_names_another_host() {
    let cluster = with_password(1);
    for file in ["node.crt", "node.key"] {
        std::fs::remove_file(format!("{}/{file}", cluster.certs())).unwrap();
    }
    cert(cluster.certs(), &["create-node", "elsewhere.example"]).unwrap();
    psql(&cluster, POSTGRES, "SELECT 1").unwrap();
}

/// Opens a tokio-postgres session with SCRAM over direct TLS, without an SSLRequest.
async fn direct_session(cluster: &Cluster) -> tokio_postgres::Client {
    let mut roots = rustls::RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(format!("{}/ca.crt", cluster.certs())).unwrap()).unwrap();
    #[expect(deprecated, reason = "it takes ring, the only provider in this build")]
    let mut config = rustls::ClientConfig::builder().with_root_certificates(roots).with_no_client_auth();
    config.alpn_protocols = vec![b"postgresql".to_vec()];
    let socket = TcpStream::connect(("127.0.0.1", cluster.nodes()[0].sql_port())).await.unwrap();
    let socket = tokio_rustls::TlsConnector::from(Arc::new(config))
        .connect("localhost".try_into().unwrap(), socket)
        .await
        .unwrap();
    let (client, connection) =
        POSTGRES.parse::<tokio_postgres::Config>().unwrap().connect_raw(socket, tokio_postgres::NoTls).await.unwrap();
    #[allow(clippy::disallowed_methods, reason = "a real client on a real runtime")]
    tokio::spawn(connection);
    client
}

#[tokio::test]
async fn ten_thousand_silent_connections_keep_no_client_out() {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    let cluster = with_password(1);
    let node = &cluster.nodes()[0];
    let session = direct_session(&cluster).await;

    let files = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: files.maximum, ..files }).unwrap();
    // To stay below this test's own open-file limit, drop its oldest sockets. The node has closed those connections
    // long before.
    let connection_limit = files.maximum.map_or(usize::MAX, |most| most as usize - 100);

    for (address, count) in
        [(format!("127.0.0.1:{}", node.sql_port()), 10_000), (node.address(), 2_000), (node.http_address(), 1_000)]
    {
        let mut silent = std::collections::VecDeque::new();
        for number in 1..=count {
            silent.push_front(TcpStream::connect(&address).await.unwrap());
            silent.truncate(connection_limit);
            if number % 50 == 0 {
                assert_eq!(rows(&session, "SELECT 1").await, "1");
            }
        }

        psql(&cluster, POSTGRES, "SELECT 1").unwrap();
        node.ctl(&["cluster", "status"]).unwrap();
        node.get("http", "/healthz", &[]).unwrap();
        let open = std::fs::read_dir(format!("/proc/{}/fd", node.pid().unwrap())).unwrap().count();
        assert!(open < 1_600, "the node holds {open} files");
    }
}

#[tokio::test]
async fn a_client_certificate_needs_grants_on_kv_namespaces() {
    let cluster = with_password(1);
    let certs = cluster.certs();
    let address = cluster.nodes()[0].address();
    cert(certs, &["create-client", "ann"]).unwrap();
    let tls = Tls::open(TlsFiles::in_dir(std::path::Path::new(certs), "client.ann")).unwrap();
    let ann = stubs::public_kv_client::PublicKvClient::new(Channels::new(Some(tls)).open(&address, None).unwrap());

    let allowed = async |name: &str| {
        let mut ann = ann.clone();
        let namespace = name.to_owned();
        let described = wire::Namespace { name: namespace.clone(), mode: wire::NamespaceMode::Strong as i32 };
        let key = bytes::Bytes::from_static(b"k");
        let keys = vec![bytes::Bytes::from_static(b"k")];
        let changes = vec![wire::KeyChange { key: key.clone(), value: None }];
        let swap = wire::CompareAndSwapRequest { namespace: namespace.clone(), key, expected: None, value: None };

        let answers = [
            ("create", ann.create_namespace(wire::CreateNamespaceRequest { namespace: Some(described) }).await.err()),
            ("write", ann.write(wire::WriteRequest { namespace: namespace.clone(), changes }).await.err()),
            ("read", ann.read(wire::ReadRequest { namespace: namespace.clone(), keys }).await.err()),
            ("list", ann.list(wire::ListRequest { namespace, ..Default::default() }).await.err()),
            ("swap", ann.compare_and_swap(swap).await.err()),
        ];
        assert!(answers.iter().flat_map(|(_, error)| error).all(|error| error.code() == tonic::Code::PermissionDenied));
        Vec::from_iter(answers.iter().filter(|(_, error)| error.is_none()).map(|(call, _)| *call)).join(" ")
    };
    let run = |sql: &str| psql(&cluster, POSTGRES, sql).unwrap();

    assert_eq!(allowed("carts").await, "");
    run("CREATE ROLE staff; CREATE USER ann IN ROLE staff PASSWORD 'x'; GRANT UPDATE ON NAMESPACE carts TO staff");
    assert_eq!((allowed("carts").await, allowed("other").await), ("create write".to_owned(), String::new()));
    refused(psql(&cluster, "user=ann password=x", "GRANT SELECT ON NAMESPACE carts TO ann"), "42501");

    run("GRANT ALL PRIVILEGES ON NAMESPACE carts TO PUBLIC");
    assert_eq!(allowed("carts").await, "create write read list swap");
    run("REVOKE UPDATE ON NAMESPACE carts FROM PUBLIC, staff");
    assert_eq!(allowed("carts").await, "read list");
    assert_eq!(run("TABLE flaredb.namespace_grants"), "carts|PUBLIC|t|f");

    run("DROP ROLE ann");
    assert_eq!(allowed("carts").await, "");
    let listed = ann.clone().list_namespaces(wire::ListNamespacesRequest {}).await.unwrap();
    assert!(listed.get_ref().namespaces.is_empty());
}
