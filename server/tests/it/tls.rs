//! Sessions over TLS, with certificates made for each test.

use std::{fs, path::Path, sync::Arc};

use platform::tls::{Tls, TlsFiles};
use sql_port::ListenerConfig;
use tokio::net::TcpStream;
use tokio_rustls::{
    TlsConnector,
    client::TlsStream,
    rustls::{
        ClientConfig, RootCertStore,
        pki_types::{CertificateDer, ServerName},
    },
};

use crate::client::{Client, Port, kinds, patient, query};

const SSL_REQUEST: [u8; 8] = [0, 0, 0, 8, 4, 210, 22, 47];

/// A SQL port with TLS enabled, and its certificate.
pub struct TlsPort {
    pub port: Port,
    pub dir: tempfile::TempDir,
    certificate: CertificateDer<'static>,
}

/// Writes a new certificate and its key.
fn certify(dir: &Path) -> CertificateDer<'static> {
    let certified = rcgen::generate_simple_self_signed(["localhost".to_owned()]).expect("a certificate");
    fs::write(dir.join("server.key"), certified.signing_key.serialize_pem()).expect("a file");
    fs::write(dir.join("server.crt"), certified.cert.pem()).expect("a file");
    certified.cert.der().clone()
}

impl TlsPort {
    pub async fn open(required: bool) -> TlsPort {
        let dir = tempfile::tempdir().expect("a folder");
        let certificate = certify(dir.path());
        let file = dir.path().join("server.crt");
        let key = dir.path().join("server.key");
        let tls = Tls::open(TlsFiles { certificate: file, key, ca: None }).expect("good files");
        let port = Port::open_with(ListenerConfig { tls: Some(tls), tls_required: required, ..patient() }).await;
        TlsPort { port, dir, certificate }
    }

    /// Performs the TLS handshake on a connection where the server expects one, trusting only `self.certificate`.
    async fn shake_hands(&self, stream: TcpStream, protocol: Option<&str>) -> std::io::Result<TlsStream<TcpStream>> {
        let mut roots = RootCertStore::empty();
        roots.add(self.certificate.clone()).expect("a certificate");
        let mut config = ClientConfig::builder_with_provider(platform::tls::crypto_provider())
            .with_safe_default_protocol_versions()
            .expect("ring knows them")
            .with_root_certificates(roots)
            .with_no_client_auth();
        config.alpn_protocols = protocol.iter().map(|name| name.as_bytes().to_vec()).collect();
        TlsConnector::from(Arc::new(config)).connect(ServerName::try_from("localhost").expect("a name"), stream).await
    }

    /// Returns a client that has sent SSLRequest and completed the handshake, but has sent no startup message yet.
    pub async fn client(&self) -> std::io::Result<Client> {
        use tokio::io::{AsyncReadExt, AsyncWriteExt};
        let mut stream = self.port.connect().await;
        stream.write_all(&SSL_REQUEST).await?;
        assert_eq!(stream.read_u8().await?, b'S');
        Ok(Client::over(self.shake_hands(stream, None).await?))
    }
}

/// Asserts that the client can start a session and run a query.
async fn serves(mut client: Client) {
    client.startup(&[("user", "postgres")]).await;
    let greeting = client.until_ready().await;
    assert_eq!(greeting[0].kind, 'R', "{greeting:?}");
    assert_eq!(client.rows("SELECT 1").await, [[Some("1".to_owned())]]);
}

#[tokio::test]
async fn who_asks_for_tls_gets_it() {
    let secured = TlsPort::open(false).await;
    serves(secured.client().await.expect("a handshake")).await;
    assert_eq!(secured.port.session().await.rows("SELECT 2").await.len(), 1, "it is not demanded");
}

#[tokio::test]
async fn who_begins_with_tls_names_the_protocol() {
    let secured = TlsPort::open(true).await;
    let direct = secured.shake_hands(secured.port.connect().await, Some("postgresql")).await.expect("a handshake");
    serves(Client::over(direct)).await;
    for protocol in [None, Some("http/1.1")] {
        if let Ok(stranger) = secured.shake_hands(secured.port.connect().await, protocol).await {
            assert!(Client::over(stranger).until_closed().await.is_empty(), "{protocol:?}");
        }
    }
}

#[tokio::test]
async fn where_tls_is_demanded_nobody_has_a_session_without() {
    let secured = TlsPort::open(true).await;
    let mut plain = secured.port.socket().await;
    plain.startup(&[("user", "postgres")]).await;
    let answer = plain.until_closed().await;
    assert_eq!((kinds(&answer).as_str(), answer[0].sqlstate().as_str()), ("E", "28000"));
    serves(secured.client().await.expect("a handshake")).await;
}

#[tokio::test]
async fn what_was_sent_ahead_of_the_handshake_is_refused() {
    let secured = TlsPort::open(false).await;
    let mut client = secured.port.socket().await;
    client.send(&[&SSL_REQUEST[..], &query("SELECT 1")].concat()).await;
    let answer = client.until_closed().await;
    assert_eq!((kinds(&answer).as_str(), answer[0].sqlstate().as_str()), ("E", "08P01"));
}

#[tokio::test]
async fn a_renewed_certificate_is_used_without_a_restart() {
    let mut secured = TlsPort::open(false).await;
    let renewed = certify(secured.dir.path());
    assert!(secured.client().await.is_err(), "the former certificate is gone");
    secured.certificate = renewed;
    serves(secured.client().await.expect("a handshake")).await;
    fs::remove_file(secured.dir.path().join("server.key")).expect("it is there");
    serves(secured.client().await.expect("the last good files count")).await;
}

#[tokio::test]
async fn statements_are_cancelled_over_tls() {
    let secured = TlsPort::open(true).await;
    let mut session = secured.client().await.expect("a handshake");
    session.startup(&[("user", "postgres")]).await;
    let greeting = session.until_ready().await;
    let key = &greeting.iter().find(|m| m.kind == 'K').expect("a key for cancelling").body;
    let request = [&80_877_102u32.to_be_bytes()[..], key].concat();
    session.send(&query("SELECT pg_sleep(60)")).await;
    let answer = loop {
        let mut canceller = secured.client().await.expect("a handshake");
        canceller.send(&[&(request.len() as u32 + 4).to_be_bytes()[..], &request].concat()).await;
        assert!(canceller.until_closed().await.is_empty(), "a canceller is told nothing");
        // A cancel request that arrives before the statement begins has no effect, so it is repeated.
        if let Ok(answer) = tokio::time::timeout(std::time::Duration::from_millis(50), session.until_ready()).await {
            break answer;
        }
    };
    assert_eq!(answer.iter().find(|m| m.kind == 'E').expect("an error").sqlstate(), "57014");
}
