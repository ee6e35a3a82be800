//! Opens a replication connection: the choice of a host, TLS and authentication (PostgreSQL manual, 34.1.2 and 55.2.1).

use std::{sync::Arc, time::Duration};

use catalog::error::{SqlError, SqlResult};
use futures::{StreamExt, stream::FuturesUnordered};
use platform::{
    resolver::Resolver,
    socket::{Socket, connect_tcp},
};
use postgres_protocol::{
    authentication::{
        md5_hash,
        sasl::{ChannelBinding, SCRAM_SHA_256, SCRAM_SHA_256_PLUS, ScramSha256},
    },
    message::{backend::Message, frontend},
};
use replication::subscription::Connection;
use rustix::net::sockopt;
use sha2::{Digest, Sha256, Sha384, Sha512};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::UnixStream,
};
use tokio_postgres::{
    Config,
    config::{self, Host, SslMode, SslNegotiation, TargetSessionAttrs},
};
use tokio_rustls::{
    TlsConnector,
    rustls::{ClientConfig, pki_types::ServerName},
};
use tools::postgres_client::plain_text_warning;

use super::{
    connection::{ReplicationConnection, server_error},
    connection_failure,
};

/// How long the login at one host may take, unless the connection string has `connect_timeout`.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(20);
/// How long the login at one host may take before the next host is tried beside it, unless the connection string has
/// `connect_timeout`.
const NEXT_HOST_DELAY: Duration = Duration::from_secs(1);
/// The idle time after which TCP probes the server, and the pause between the probes, unless the connection string asks
/// for shorter ones. They end a wait for a first copy from a machine that has vanished.
const KEEPALIVE: (Duration, Duration) = (Duration::from_secs(30), Duration::from_secs(5));
/// How long the publisher may leave data unacknowledged, unless `tcp_user_timeout` says otherwise.
const UNACKNOWLEDGED_LIMIT: Duration = Duration::from_secs(60);
const DEFAULT_PORT: u16 = 5432;
const DEFAULT_USER: &str = "postgres";
/// The SSLRequest message: its length, and the code 80877103.
const SSL_REQUEST: [u8; 8] = [0, 0, 0, 8, 4, 210, 22, 47];

/// One of the servers that a connection string lists.
struct HostCandidate<'a> {
    config: &'a Config,
    host: &'a Host,
    /// The value of `hostaddr`, which replaces the lookup of the host's name.
    address: Option<String>,
    port: u16,
}

/// Logs in at the first host that accepts it. The hosts are tried in their order, but a silent one does not hold the
/// others up. Fails with 08006 and each host's reason.
pub(super) async fn connect(config: &Config, tls: Arc<ClientConfig>) -> SqlResult<ReplicationConnection> {
    let delay = if config.get_connect_timeout().is_some() { Duration::MAX } else { NEXT_HOST_DELAY };
    let mut attempts = FuturesUnordered::new();
    let mut next_host = 0;
    let mut reasons = Vec::new();
    loop {
        if next_host < config.get_hosts().len() {
            attempts.push(try_host(config, next_host, &tls));
            next_host += 1;
        }

        match tokio::time::timeout(delay, attempts.next()).await {
            Ok(Some(Ok(connection))) => return Ok(connection),
            Ok(Some(Err(reason))) => reasons.push(reason),
            Ok(None) => return Err(connection_failure(reasons.join("; "))),
            Err(_) => {}
        }
    }
}

/// Logs in at the host with this index in the connection string. The error names the host.
async fn try_host(config: &Config, index: usize, tls: &Arc<ClientConfig>) -> Result<ReplicationConnection, String> {
    let host = &config.get_hosts()[index];
    let ports = config.get_ports();
    let port = ports.get(index).or(ports.first()).copied().unwrap_or(DEFAULT_PORT);
    let address = config.get_hostaddrs().get(index).map(|ip| ip.to_string());
    let candidate = HostCandidate { config, host, address, port };

    let limit = config.get_connect_timeout().copied().unwrap_or(CONNECT_TIMEOUT);
    let error = match tokio::time::timeout(limit, candidate.connect(tls)).await {
        Ok(Ok(connection)) => return Ok(connection),
        Ok(Err(error)) => error.message.clone(),
        Err(_) => "timeout expired".to_owned(),
    };

    let name = match host {
        Host::Tcp(name) => name.clone(),
        Host::Unix(folder) => folder.display().to_string(),
    };
    Err(format!("connection to server at \"{name}\", port {port} failed: {error}"))
}

/// Returns the hash of a server's certificate that SCRAM binds the login to (RFC 5929, `tls-server-end-point`).
fn tls_server_end_point(certificate: &[u8]) -> Option<Vec<u8>> {
    let (_, parsed) = x509_parser::parse_x509_certificate(certificate).ok()?;
    // The object identifiers are those of signatures by RSA and ECDSA.
    Some(match parsed.signature_algorithm.algorithm.to_id_string().as_str() {
        "1.2.840.113549.1.1.12" | "1.2.840.10045.4.3.3" => Sha384::digest(certificate).to_vec(),
        "1.2.840.113549.1.1.13" | "1.2.840.10045.4.3.4" => Sha512::digest(certificate).to_vec(),
        _ => Sha256::digest(certificate).to_vec(),
    })
}

fn unexpected_message_error(message: Message) -> SqlError {
    match message {
        Message::ErrorResponse(body) => server_error(&body),
        _ => connection_failure("the server asks for an authentication method that is not supported"),
    }
}

impl HostCandidate<'_> {
    async fn connect(&self, tls: &Arc<ClientConfig>) -> SqlResult<ReplicationConnection> {
        let mode = self.config.get_ssl_mode();
        let mut has_tls = false;
        let mut tls_failure = None;
        let mut connection = match self.log_in((mode != SslMode::Disable).then_some(tls), &mut has_tls).await {
            Err(error) if has_tls && mode == SslMode::Prefer => {
                has_tls = false;
                tls_failure = Some(error.message.clone());
                self.log_in(None, &mut has_tls).await.map_err(|_| error)?
            }
            outcome => outcome?,
        };
        if mode == SslMode::Prefer
            && !has_tls
            && let Host::Tcp(name) = self.host
        {
            let address =
                self.address.as_deref().filter(|_| name == "localhost" || name.parse::<std::net::IpAddr>().is_ok());
            connection.plain_text_warning = plain_text_warning(address.unwrap_or(name), tls_failure.as_deref());
        }

        let (expected, reason) = match self.config.get_target_session_attrs() {
            TargetSessionAttrs::ReadWrite => ("off", "session is read-only"),
            TargetSessionAttrs::ReadOnly => ("on", "session is not read-only"),
            _ => return Ok(connection),
        };
        let rows = connection.query("SHOW transaction_read_only").await?;
        if rows.concat() != [Some(expected.to_owned())] {
            return Err(connection_failure(reason));
        }
        Ok(connection)
    }

    /// Opens the socket, with TLS if `tls` is given and the server agrees. Returns it with the hash of the server's
    /// certificate. Sets `has_tls` once the handshake begins.
    async fn open(
        &self,
        tls: Option<&Arc<ClientConfig>>,
        has_tls: &mut bool,
    ) -> SqlResult<(Box<dyn Socket>, Option<Vec<u8>>)> {
        let name = match self.host {
            Host::Tcp(name) => name,
            Host::Unix(folder) => {
                let socket = UnixStream::connect(folder.join(format!(".s.PGSQL.{}", self.port)))
                    .await
                    .map_err(connection_failure)?;
                return Ok((Box::new(socket), None));
            }
        };

        let host = self.address.as_deref().unwrap_or(name);
        let address =
            if host.contains(':') { format!("[{host}]:{}", self.port) } else { format!("{host}:{}", self.port) };
        let limit = self.config.get_connect_timeout().copied().unwrap_or(CONNECT_TIMEOUT);
        let mut socket = connect_tcp(&Resolver::default(), &address, limit).await.map_err(connection_failure)?;
        if self.config.get_keepalives() {
            let idle = self.config.get_keepalives_idle().min(KEEPALIVE.0);
            let interval =
                self.config.get_keepalives_interval().map_or(KEEPALIVE.1, |interval| interval.min(KEEPALIVE.1));
            sockopt::set_socket_keepalive(&socket, true).map_err(connection_failure)?;
            sockopt::set_tcp_keepidle(&socket, idle).map_err(connection_failure)?;
            sockopt::set_tcp_keepintvl(&socket, interval).map_err(connection_failure)?;
        }

        // Keepalives never fire while status updates are unacknowledged.
        let patience = self.config.get_tcp_user_timeout().copied().unwrap_or(UNACKNOWLEDGED_LIMIT);
        sockopt::set_tcp_user_timeout(&socket, patience.as_millis().try_into().unwrap_or(u32::MAX))
            .map_err(connection_failure)?;

        let Some(tls) = tls else { return Ok((Box::new(socket), None)) };
        if self.config.get_ssl_negotiation() != SslNegotiation::Direct {
            socket.write_all(&SSL_REQUEST).await.map_err(connection_failure)?;
            match socket.read_u8().await.map_err(connection_failure)? {
                b'S' => {}
                b'N' if self.config.get_ssl_mode() == SslMode::Prefer => return Ok((Box::new(socket), None)),
                _ => return Err(connection_failure("server does not support SSL, but SSL was required")),
            }
        }

        *has_tls = true;
        let name = ServerName::try_from(name.clone()).map_err(connection_failure)?;
        let socket = TlsConnector::from(Arc::clone(tls)).connect(name, socket).await.map_err(connection_failure)?;
        let hash = socket.get_ref().1.peer_certificates().and_then(|chain| tls_server_end_point(chain.first()?));
        Ok((Box::new(socket), hash))
    }

    async fn log_in(&self, tls: Option<&Arc<ClientConfig>>, has_tls: &mut bool) -> SqlResult<ReplicationConnection> {
        let (socket, hash) = self.open(tls, has_tls).await?;
        let mut connection = ReplicationConnection::new(socket);

        let user = self.config.get_user().unwrap_or(DEFAULT_USER);
        let mut parameters = vec![
            ("user", user),
            ("database", self.config.get_dbname().unwrap_or(user)),
            ("replication", "database"),
            ("client_encoding", "UTF8"),
        ];
        parameters.extend(self.config.get_application_name().map(|name| ("application_name", name)));
        parameters.extend(self.config.get_options().map(|options| ("options", options)));
        connection.write(|message| frontend::startup_message(parameters, message)).await?;
        self.authenticate(&mut connection, user, hash).await?;

        loop {
            match connection.read().await? {
                Message::ParameterStatus(status) if status.name().is_ok_and(|name| name == "server_version") => {
                    let major = status.value().ok().and_then(|text| text.split(|c: char| !c.is_ascii_digit()).next());
                    connection.version = major.and_then(|digits| digits.parse().ok()).unwrap_or(0);
                }
                Message::ErrorResponse(body) => return Err(server_error(&body)),
                Message::ReadyForQuery(_) => return Ok(connection),
                _ => {}
            }
        }
    }

    /// Answers the server's request for a password. Channel binding is used only if the connection string requires it.
    async fn authenticate(
        &self,
        connection: &mut ReplicationConnection,
        user: &str,
        hash: Option<Vec<u8>>,
    ) -> SqlResult<()> {
        let password = || self.config.get_password().ok_or_else(|| connection_failure("no password supplied"));
        let must_bind = self.config.get_channel_binding() == config::ChannelBinding::Require;
        let unbound = || connection_failure("channel binding is required, but the server does not use it");

        match connection.read().await? {
            Message::AuthenticationSasl(_) => {
                let (mechanism, binding) = if must_bind {
                    (SCRAM_SHA_256_PLUS, ChannelBinding::tls_server_end_point(hash.ok_or_else(unbound)?))
                } else {
                    (SCRAM_SHA_256, ChannelBinding::unsupported())
                };
                run_scram_exchange(connection, mechanism, ScramSha256::new(password()?, binding)).await?;
            }
            Message::ErrorResponse(body) => return Err(server_error(&body)),
            _ if must_bind => return Err(unbound()),
            Message::AuthenticationOk => return Ok(()),
            Message::AuthenticationCleartextPassword => {
                let password = password()?;
                connection.write(|message| frontend::password_message(password, message)).await?;
            }
            Message::AuthenticationMd5Password(request) => {
                let hashed = md5_hash(user.as_bytes(), password()?, request.salt());
                connection.write(|message| frontend::password_message(hashed.as_bytes(), message)).await?;
            }
            other => return Err(unexpected_message_error(other)),
        }

        match connection.read().await? {
            Message::AuthenticationOk => Ok(()),
            other => Err(unexpected_message_error(other)),
        }
    }
}

async fn run_scram_exchange(
    connection: &mut ReplicationConnection,
    mechanism: &str,
    mut exchange: ScramSha256,
) -> SqlResult<()> {
    connection.write(|message| frontend::sasl_initial_response(mechanism, exchange.message(), message)).await?;
    match connection.read().await? {
        Message::AuthenticationSaslContinue(challenge) => {
            exchange.update(challenge.data()).map_err(connection_failure)?
        }
        other => return Err(unexpected_message_error(other)),
    }

    connection.write(|message| frontend::sasl_response(exchange.message(), message)).await?;
    match connection.read().await? {
        Message::AuthenticationSaslFinal(proof) => exchange.finish(proof.data()).map_err(connection_failure),
        other => Err(unexpected_message_error(other)),
    }
}
