//! `migrate` and subscriptions accept and refuse a server's certificate as psql does, and the SQL port a client's as
//! PostgreSQL does. `certificates.sh` makes the certificates.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    sync::Arc,
};

use anyhow::ensure;
use platform::tls::{self, Tls, TlsFiles, pem, sql_servers::SqlServerVerifier};
use tests::{
    cluster::{Cluster, READY_LIMIT, binary, output, rows},
    postgres::Postgres,
    wait,
};
use tokio_postgres::Client;
use tokio_rustls::{
    TlsAcceptor, TlsConnector,
    rustls::{
        ClientConfig, ServerConfig, SupportedProtocolVersion,
        sign::{CertifiedKey, SingleCertAndKey},
        version::{TLS12, TLS13},
    },
};

use super::{Process, START};

/// What a client is told that has got past TLS. It saves the work of a whole migration or subscription.
const IS_CONNECTED: &str = "database \"nowhere\" does not exist";

/// Certificates for `localhost` that neither side may accept under `roots.crt`, each with our reason.
const BAD_CHAINS: [(&str, &str); 13] = [
    ("by_stranger", "is not trusted"),
    ("by_impostor", "the signature of"),
    ("expired", "has expired"),
    ("future", "is not yet valid"),
    ("by_expired_root", "has expired"),
    ("by_expired_middle", "has expired"),
    ("by_plain_root", "is not that of a CA"),
    ("by_plain_middle", "is not that of a CA"),
    ("by_old_middle", "is not that of a CA"),
    ("by_unfit_middle", "is not that of a CA"),
    ("by_mail_middle", "lacks the usage"),
    ("by_deep_middle", "allows fewer CAs"),
    ("by_bound_middle", "name constraints"),
];
const GOOD_CHAINS: [&str; 3] = ["by_root", "by_middle", "by_old_root"];

fn make_certificates() -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    output(Command::new("sh").args(["-ec", include_str!("certificates.sh")]).current_dir(dir.path())).unwrap();
    dir
}

/// Returns all that a command prints, whether it fails or not.
fn printed(command: &mut Command) -> String {
    let outcome = command.output().unwrap();
    String::from_utf8_lossy(&[outcome.stdout, outcome.stderr].concat()).into_owned()
}

/// A PostgreSQL with TLS, and the folder of the certificates. That is also its clients' home and working directory.
struct Server {
    postgres: Postgres,
    admin: Client,
    dir: tempfile::TempDir,
    data_dir: PathBuf,
}

impl Server {
    async fn start() -> Server {
        let dir = make_certificates();
        let postgres = Postgres::start();
        let admin = postgres.connect().await.unwrap();
        let data_dir = PathBuf::from(rows(&admin, "SHOW data_directory").await);
        let script = r#"cp -p ./*.crt own.key "$0"; chown --reference "$0" "$0"/*.crt "$0"/own.key"#;
        output(Command::new("sh").args(["-ec", script]).arg(&data_dir).current_dir(dir.path())).unwrap();

        let server = Server { postgres, admin, dir, data_dir };
        for (name, value) in [("ssl_key_file", "own.key"), ("ssl_cert_file", "by_root.crt"), ("ssl", "on")] {
            server.set(name, value).await;
        }
        server
    }

    /// Changes a setting, and waits until new connections have it.
    async fn set(&self, name: &str, value: &str) {
        rows(&self.admin, &format!("ALTER SYSTEM SET {name} = '{value}'")).await;
        rows(&self.admin, "SELECT pg_reload_conf()").await;
        wait::until(name, READY_LIMIT, || async {
            ensure!(rows(&self.postgres.connect().await?, &format!("SHOW {name}")).await == value);
            Ok(())
        })
        .await;
    }

    /// Returns a connection string. Whatever host `options` name, it leads to this server.
    fn target(&self, options: &str) -> String {
        format!("{} hostaddr=127.0.0.1 host=localhost {options}", self.postgres.connection("nowhere"))
    }

    fn command(&self, program: impl AsRef<Path>, variables: &[(&str, &str)]) -> Command {
        let mut command = Command::new(program.as_ref());
        command.current_dir(self.dir.path()).env("HOME", self.dir.path()).envs(variables.iter().copied());
        command
    }

    fn psql(&self, target: &str, sql: &str, variables: &[(&str, &str)]) -> Command {
        let mut command = self.command("psql", variables);
        command.args(["-XwAtq", "-c", sql, "-d", target]);
        command
    }
}

/// The three clients of a server. All have the same environment variables.
struct Clients<'a> {
    server: &'a Server,
    node: Process,
    variables: &'a [(&'a str, &'a str)],
}

impl<'a> Clients<'a> {
    async fn start(server: &'a Server, variables: &'a [(&'a str, &'a str)]) -> Clients<'a> {
        let node = Process::spawn_command(server.command(binary(), variables).args(START.split(' ')));
        node.wait_until_ready().await;
        Clients { server, node, variables }
    }

    /// Returns what `migrate` and CREATE SUBSCRIPTION print.
    fn connect(&self, options: &str) -> [String; 2] {
        let source = self.server.target(options);
        let node = format!("postgresql://postgres@{}?sslmode=disable", self.node.address("sql"));
        let mut migrate = self.server.command(binary(), self.variables);
        migrate.args(["migrate", "--check", "--from", &source, "--to", &node]);

        let subscribe = format!("CREATE SUBSCRIPTION s CONNECTION '{source}' PUBLICATION p WITH (enabled = false)");
        [printed(&mut migrate), printed(&mut self.server.psql(&node, &subscribe, &[]))]
    }

    /// Checks that psql connects unless there is a `refusal`, and that our clients do the same and give that reason.
    fn check(&self, case: &str, options: &str, refusal: Option<&str>) {
        let of_psql = printed(&mut self.server.psql(&self.server.target(options), "SELECT 1", self.variables));
        assert_eq!(of_psql.contains(IS_CONNECTED), refusal.is_none(), "psql with {case}, {options}: {of_psql}");
        for ours in self.connect(options) {
            assert!(ours.contains(refusal.unwrap_or(IS_CONNECTED)), "{case}, {options}: {ours}");
        }
    }

    async fn check_with(&self, certificate: &str, options: &str, refusal: Option<&str>) {
        self.server.set("ssl_cert_file", &format!("{certificate}.crt")).await;
        self.check(certificate, options, refusal);
    }
}

#[tokio::test]
async fn a_servers_chain_is_verified_as_by_psql() {
    let server = Server::start().await;
    let clients = Clients::start(&server, &[]).await;
    let verify = "sslmode=verify-ca sslrootcert=roots.crt";

    for certificate in GOOD_CHAINS.into_iter().chain(["marked_as_ca"]) {
        clients.check_with(certificate, verify, None).await;
    }
    let bad_ends = [("for_clients", "serverAuth"), ("unknown_extension", "1.2.3.4"), ("self_signed", "is not trusted")];
    for (certificate, reason) in BAD_CHAINS.into_iter().chain(bad_ends) {
        clients.check_with(certificate, verify, Some(reason)).await;
    }

    clients.check_with("self_signed", "sslmode=verify-full sslrootcert=self_signed.crt", None).await;
    clients
        .check_with("expired_self_signed", "sslmode=require sslrootcert=expired_self_signed.crt", Some("expired"))
        .await;
    clients.check_with("by_stranger", "sslmode=require", None).await;
    clients.check_with("by_root", &format!("{verify} ssl_max_protocol_version=TLSv1.2"), None).await;

    clients.check_with("by_root", &format!("{verify} sslcrl=root.crl"), None).await;
    clients.check_with("by_root", &format!("{verify} sslcrl=impostor.crl"), Some("no current revocation list")).await;
    clients.check_with("by_middle", &format!("{verify} sslcrl=root.crl"), Some("no current revocation list")).await;
    clients.check_with("revoked", &format!("{verify} sslcrl=root.crl"), Some("is revoked")).await;
}

#[tokio::test]
async fn a_servers_name_is_verified_as_by_psql() {
    let server = Server::start().await;
    let clients = Clients::start(&server, &[]).await;
    let mismatch = Some("does not match host name");

    for (certificate, host, refusal) in [
        ("by_root", "localhost", None),
        ("by_root", "LOCALHOST", None),
        ("by_root", "db.example.com", mismatch),
        ("by_root", "127.0.0.1", mismatch),
        ("common_name", "localhost", None),
        ("other_name", "db.example.com", None),
        ("other_name", "localhost", mismatch),
        ("with_address", "localhost", None),
        ("with_address", "127.0.0.1", None),
        ("address", "127.0.0.1", None),
        ("other_address", "127.0.0.1", mismatch),
        ("wildcard", "db.example.com", None),
        ("wildcard", "a.db.example.com", mismatch),
        ("wildcard", "example.com", mismatch),
        ("within_bounds", "db.example.com", None),
        ("beyond_bounds", "db.example.org", Some("NameConstraintViolation")),
        ("common_name_beyond_bounds", "db.example.org", Some("not valid for name")),
    ] {
        let options = format!("host={host} sslmode=verify-full sslrootcert=roots.crt");
        clients.check_with(certificate, &options, refusal).await;
    }
}

#[tokio::test]
async fn variables_and_default_files_count_as_for_psql() {
    let server = Server::start().await;
    let clients = Clients::start(&server, &[("PGSSLMODE", "verify-full")]).await;
    let defaults = server.dir.path().join(".postgresql");
    fs::create_dir(&defaults).unwrap();
    let install = |file: &str, name: &str| fs::copy(server.dir.path().join(file), defaults.join(name)).unwrap();

    clients.check("no root.crt", "", Some("need sslrootcert"));
    install("root.crt", "root.crt");
    clients.check("root.crt", "", None);
    clients.check("root.crt", "host=db.example.com", Some("does not match host name"));
    clients.check_with("by_stranger", "sslmode=require", Some("is not trusted")).await;

    clients.check_with("revoked", "", None).await;
    install("root.crl", "root.crl");
    clients.check("root.crl", "", Some("is revoked"));

    // The server asks each login over TLS for a certificate. The test's own connections have no TLS.
    server.set("ssl_cert_file", "by_root.crt").await;
    let rules = "hostssl all all all trust clientcert=verify-ca\nhostnossl all all all trust\n";
    server.set("ssl_ca_file", "root.crt").await;
    fs::write(server.data_dir.join("pg_hba.conf"), rules).unwrap();
    server.set("work_mem", "5MB").await;

    let lacks_certificate = Some("requires a valid client certificate");
    clients.check("no postgresql.crt", "sslcert=missing.crt", lacks_certificate);
    install("by_middle.crt", "postgresql.crt");
    install("own.key", "postgresql.key");
    clients.check("postgresql.crt", "", None);
}

#[tokio::test]
async fn a_fallback_to_plain_text_is_told() {
    let server = Server::start().await;
    let clients = Clients::start(&server, &[]).await;
    let admin = clients.node.connect().await.unwrap();
    let connect = async |options: &str| {
        let printed = clients.connect(&format!("dbname=postgres {options}"));
        rows(&admin, "DROP SUBSCRIPTION s").await;
        printed
    };
    let set_rules = async |rules: &str, marker: &str| {
        fs::write(server.data_dir.join("pg_hba.conf"), rules).unwrap();
        server.set("work_mem", marker).await;
    };

    // Only this role's logins over TLS pass, so the certificate of version 1 has not turned TLS off.
    rows(&server.admin, "CREATE ROLE ann SUPERUSER LOGIN").await;
    set_rules("hostssl all ann all trust\nhost all postgres all trust\n", "5MB").await;
    clients.check("hostssl", "user=ann", None);
    assert!(connect("user=ann").await.iter().all(|printed| !printed.contains("not encrypted")));

    set_rules("hostnossl all all all trust\n", "6MB").await;
    for printed in connect("").await {
        assert!(printed.contains("not encrypted, because the attempt with TLS has failed"), "{printed}");
    }
    assert!(clients.node.stderr().contains("not encrypted"));
    clients.check("hostnossl", "sslmode=require", Some("no pg_hba.conf entry"));

    server.set("ssl", "off").await;
    for printed in connect("host=db.example.com").await {
        assert!(printed.contains("not encrypted, because the server offers no TLS"), "{printed}");
    }
    for options in ["", "host=db.example.com sslmode=disable"] {
        assert!(connect(options).await.iter().all(|printed| !printed.contains("not encrypted")), "{options}");
    }
}

#[tokio::test]
async fn a_clients_certificate_is_verified_as_by_postgresql() {
    let server = Server::start().await;
    server.set("ssl_ca_file", "roots.crt").await;
    rows(&server.admin, "CREATE ROLE localhost LOGIN").await;

    let cluster = Cluster::start_secured(1);
    let node = &cluster.nodes()[0];
    node.set_password("postgres", "pencil").unwrap();
    let authorities = [Path::new(cluster.certs()).join("ca.crt"), server.dir.path().join("roots.crt")];
    fs::write(&authorities[0], authorities.each_ref().map(|file| fs::read(file).unwrap()).concat()).unwrap();

    let ours = format!("host=127.0.0.1 port={} dbname=postgres sslmode=require", node.sql_port());
    let setup = "CREATE ROLE localhost LOGIN; CREATE ROLE bob LOGIN";
    for sql in [setup, "ALTER SYSTEM SET hba = 'hostssl all all all cert'"] {
        output(&mut server.psql(&format!("{ours} user=postgres password=pencil"), sql, &[])).unwrap();
    }

    let log_in = |target: &str, certificate: &str, options: &str| {
        let target = format!("{target} user=localhost sslcert={certificate}.crt sslkey=own.key {options}");
        output(&mut server.psql(&target, "SELECT 1", &[]))
    };
    let theirs = server.target("dbname=postgres sslmode=require");
    for target in [&theirs, &ours] {
        for certificate in GOOD_CHAINS {
            log_in(target, certificate, "").unwrap();
            log_in(target, certificate, "ssl_max_protocol_version=TLSv1.2").unwrap();
        }
        // With TLS 1.2 the refusal is part of the handshake, so psql always gets to read its alert.
        for (certificate, _) in BAD_CHAINS {
            let refusal = log_in(target, certificate, "ssl_max_protocol_version=TLSv1.2").expect_err(certificate);
            assert!(refusal.to_string().contains("SSL"), "{certificate} at {target}: {refusal}");
            log_in(target, certificate, "").expect_err(certificate);
        }
    }
    let refusal = log_in(&ours, "by_root", "user=bob").unwrap_err();
    assert!(refusal.to_string().contains("certificate authentication failed"), "{refusal}");
}

/// Returns `by_root.crt` with a key, which need not be its own.
fn identity(dir: &Path, key: &str) -> Arc<SingleCertAndKey> {
    let key = tls::crypto_provider().key_provider.load_private_key(pem::private_key(&dir.join(key)).unwrap()).unwrap();
    Arc::new(CertifiedKey::new(pem::certificates(&dir.join("by_root.crt")).unwrap(), key).into())
}

fn connector(version: &'static SupportedProtocolVersion, identity: Arc<SingleCertAndKey>) -> TlsConnector {
    let algorithms = tls::crypto_provider().signature_verification_algorithms;
    let verifier = Arc::new(SqlServerVerifier { authorities: None, checks_host: false, algorithms });
    let builder = ClientConfig::builder_with_provider(tls::crypto_provider()).with_protocol_versions(&[version]);
    let builder = builder.unwrap().dangerous().with_custom_certificate_verifier(verifier);
    TlsConnector::from(Arc::new(builder.with_client_cert_resolver(identity)))
}

/// psql and PostgreSQL refuse to load a key that is not the certificate's, so both peers are of rustls here.
#[tokio::test]
async fn a_peer_needs_the_key_of_its_certificate_and_only_the_sql_port_takes_version_1() {
    let certificates = make_certificates();
    let dir = certificates.path();
    output(Command::new("openssl").args(["genpkey", "-algorithm", "RSA", "-out", "other.key"]).current_dir(dir))
        .unwrap();
    let files =
        TlsFiles { certificate: dir.join("by_root.crt"), key: dir.join("own.key"), ca: Some(dir.join("root.crt")) };
    let port = Tls::open(files).unwrap();
    let host = || "localhost".try_into().unwrap();

    for version in [&TLS12, &TLS13] {
        for (key, protocol, is_accepted) in
            [("own.key", tls::POSTGRESQL, true), ("other.key", tls::POSTGRESQL, false), ("own.key", tls::GRPC, false)]
        {
            let (near, far) = tokio::io::duplex(1 << 16);
            let connecting = connector(version, identity(dir, key)).connect(host(), near);
            let (_connected, accepted) = tokio::join!(connecting, port.accept(far, protocol));
            assert_eq!(accepted.is_ok(), is_accepted, "a client with {key}, {version:?}");
        }

        for (key, is_accepted) in [("own.key", true), ("other.key", false)] {
            let (near, far) = tokio::io::duplex(1 << 16);
            let builder = ServerConfig::builder_with_provider(tls::crypto_provider());
            let builder = builder.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
            let accepting = TlsAcceptor::from(Arc::new(builder.with_cert_resolver(identity(dir, key)))).accept(far);
            let connecting = connector(version, identity(dir, "own.key")).connect(host(), near);
            let (connected, _accepted) = tokio::join!(connecting, accepting);
            assert_eq!(connected.is_ok(), is_accepted, "a server with {key}, {version:?}");
        }
    }
}
