//! Certificates, keys and passwords as people's tools save them.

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
