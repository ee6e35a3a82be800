//! Certificates, keys, passwords, login rules and extension files as people's tools save them.

use std::{fs, path::Path, process::Command};

use tests::cluster::{binary, output, rows};

use super::{Process, START, assert_refused};

fn shell(dir: &Path, script: &str) -> anyhow::Result<String> {
    output(Command::new("sh").args(["-ec", script]).env("FLAREDB", binary()).current_dir(dir))
}

fn add_byte_order_mark(path: &Path) {
    fs::write(path, format!("\u{feff}{}", fs::read_to_string(path).unwrap())).unwrap();
}

fn log_in(node: &Process, password: &str, options: &str) -> anyhow::Result<String> {
    let target = format!("postgresql://postgres@{}?{options}", node.address("sql"));
    output(Command::new("psql").env("PGPASSWORD", password).args(["-XwAtq", "-c", "SELECT 1", &target]))
}

#[tokio::test]
async fn openssls_plain_certificate_is_served_and_an_encrypted_key_is_named() {
    let dir = tempfile::tempdir().unwrap();
    // OpenSSL 3.0 makes this a certificate of version 1.
    let script = "openssl req -new -newkey rsa:2048 -nodes -subj /CN=localhost -keyout s.key -out s.csr
        openssl x509 -req -in s.csr -signkey s.key -out s.crt
        openssl pkey -in s.key -aes128 -passout pass:pencil -out locked.key
        openssl rand -hex 32 >master.key";
    shell(dir.path(), script).unwrap();
    for name in ["s.crt", "s.key", "master.key"] {
        add_byte_order_mark(&dir.path().join(name));
    }

    let start = format!("{START} --encryption-key-file=master.key --sql-tls-cert=s.crt --sql-tls-key");
    assert_refused(dir.path(), &format!("{start}=locked.key"), &["locked.key", "passphrase"]).await;

    let node = Process::start(dir.path(), &format!("{start}=s.key")).await;
    rows(&node.connect().await.unwrap(), "ALTER ROLE postgres PASSWORD 'pencil'").await;
    log_in(&node, "pencil", "sslmode=require&channel_binding=require").unwrap();
}

#[tokio::test]
async fn an_unsupported_key_is_named() {
    let dir = tempfile::tempdir().unwrap();
    for (new_key, kind) in [
        ("rsa:1024", "RSA with 1024 bits"),
        ("ec -pkeyopt ec_paramgen_curve:P-521", "ECDSA with P-521"),
        ("ec -pkeyopt ec_paramgen_curve:secp256k1", "the curve 1.3.132.0.10"),
        ("ed448", "Ed448"),
    ] {
        let script = format!(
            "openssl req -x509 -newkey {new_key} -nodes -subj /CN=ca -keyout ca.key -out ca.crt
            echo subjectAltName=IP:127.0.0.1 >extensions
            openssl req -new -newkey ed25519 -nodes -subj /OU=node -keyout node.key -out node.csr
            openssl x509 -req -in node.csr -CA ca.crt -CAkey ca.key -CAcreateserial -extfile extensions -out node.crt"
        );
        shell(dir.path(), &script).unwrap();

        let served = format!("{START} --sql-tls-cert=ca.crt --sql-tls-key=ca.key");
        assert_refused(dir.path(), &served, &["ca.key", kind, "supported are"]).await;
        assert_refused(dir.path(), "cert --certs-dir=. create-client ann", &["ca.key", kind]).await;
        assert_refused(dir.path(), &format!("{START} --certs-dir=."), &["node.crt", "A CA's key must be"]).await;
    }
}

/// Runs the first block of shell commands on a page of the book in `dir`, with `node` as the server of psql.
fn follow_book(page: &str, dir: &Path, node: &Process) -> anyhow::Result<String> {
    let text = fs::read_to_string(tests::source::root().join("docs").join(page)).unwrap();
    let block = text.split("```").find_map(|block| block.strip_prefix("sh\n")).unwrap();
    let address = node.address("sql");
    let (host, port) = address.split_once(':').unwrap();
    shell(
        dir,
        &format!("export PGHOST={host} PGPORT={port} PGUSER=postgres PGDATABASE=postgres PSQLRC=/dev/null\n{block}"),
    )
}

#[tokio::test]
async fn the_book_loads_a_whole_file_or_none_of_it() {
    let dir = tempfile::tempdir().unwrap();
    let node = Process::start(dir.path(), START).await;
    let session = node.connect().await.unwrap();
    fs::write(dir.path().join("pgmq.control"), "default_version = 1").unwrap();

    for (page, file, first, second) in [
        ("develop/sql-extensions.md", "pgmq--1.sql", "CREATE TABLE a ();", "CREATE TABLE b AS SELECT 'é';"),
        ("operate/logins.md", "pg_hba.conf", "host all postgres all trust", "host all é all reject"),
    ] {
        let load = |bytes: &[u8]| {
            fs::write(dir.path().join(file), bytes).unwrap();
            follow_book(page, dir.path(), &node).map_err(|error| error.to_string())
        };
        let text = format!("{first}\r\n{second}\r\n");
        let latin1 = Vec::from_iter(text.chars().map(|letter| letter as u8));
        let in_latin1 = load(&latin1).unwrap_err();
        assert!(in_latin1.contains("UTF8") || in_latin1.contains("invalid multibyte"), "{file}: {in_latin1}");

        let with_nul = load(format!("{first}\n\0{second}").as_bytes()).unwrap_err();
        assert!(with_nul.contains("0x00") || with_nul.contains("NUL"), "{file}: {with_nul}");
        load(format!("\u{feff}{text}").as_bytes()).unwrap();
    }

    rows(&session, "CREATE EXTENSION pgmq").await;
    assert_eq!(rows(&session, "TABLE b").await, "é");
    assert_eq!(rows(&session, "SELECT user_name FROM pg_hba_file_rules ORDER BY line_number").await, "{postgres}\n{é}");
}

#[tokio::test]
async fn migrate_reads_the_password_file_as_psql_does() {
    let dir = tempfile::tempdir().unwrap();
    let node = Process::start(dir.path(), START).await;
    rows(&node.connect().await.unwrap(), r"ALTER ROLE postgres PASSWORD 'pen:c\il'").await;
    let address = node.address("sql");
    let lines = format!("{address}:other:*:wrong\r\n{address}:postgres:postgres:pen\\:c\\\\il\r\n");
    fs::write(dir.path().join(".pgpass"), lines).unwrap();

    let source = format!("postgresql://postgres@{address}/postgres");
    let run = |mode: &str, command: &str| {
        shell(dir.path(), &format!("chmod {mode} .pgpass; unset PGPASSWORD PGPASSFILE; HOME=$PWD {command}"))
    };
    run("600", &format!("psql -Xw -c SELECT {source}")).unwrap();

    // The command sees that both are one cluster only after its logins.
    let migrate = format!("$FLAREDB migrate --check --from {source} --to {address}");
    for (mode, message) in [("600", "name the same cluster"), ("644", "chmod 600")] {
        let error = run(mode, &migrate).unwrap_err().to_string();
        assert!(error.contains(message), "{error}");
    }
}

#[tokio::test]
async fn psql_logs_in_with_the_password_that_was_set() {
    let dir = tempfile::tempdir().unwrap();
    let node = Process::start(dir.path(), START).await;
    let session = node.connect().await.unwrap();
    let set_password = |bytes: &[u8]| {
        fs::write(dir.path().join("password"), bytes).unwrap();
        let endpoint = node.address("grpc");
        shell(dir.path(), &format!("$FLAREDB ctl --endpoint {endpoint} login set-password postgres <password"))
    };

    for (saved, password) in [("one\r", "one"), ("\u{feff}two\r\n", "two"), ("passᵃ\n", "passᵃ")] {
        set_password(saved.as_bytes()).unwrap();
        log_in(&node, password, "").expect(password);
    }
    assert!(set_password(b"a\0b\0\n\0").unwrap_err().to_string().contains("UTF-16"));

    // libpq checks these before it normalises them, or maps them to nothing.
    for password in ["wordᵃ", "ﬁ\u{a0}x\u{ad}", "\u{ad}", "e\u{340}", "א℀א", "א1", "a\tª"] {
        rows(&session, &format!("ALTER ROLE postgres PASSWORD '{password}'")).await;
        log_in(&node, password, "").expect(password);
    }
}
