//! Connection startup, from the accepted socket to the session's first ReadyForQuery.

use std::{io, net::SocketAddr, sync::Arc};

use bytes::{Bytes, BytesMut};
use catalog::error::{SqlError, SqlState, sql_error};
use pgwire::messages::{
    PgWireFrontendMessage, SslNegotiationMetaMessage,
    response::SslResponse,
    startup::{Authentication, Startup},
};
use platform::{
    preauth_limit::PreauthPermit,
    proxy_protocol::Balancers,
    tls::{AcceptedConnection, POSTGRESQL, Tls},
};
use rustix::net::SendFlags;
use session::{Session, SqlNode};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
};
use uuid::Uuid;

use super::{
    backend::Backend,
    guard::{BadFrame, NEWEST},
    wire::{MessageStream, WireError},
};

/// The maximum number of packets that a client may send during startup. A correct client needs at most three:
/// SSLRequest, GSSENCRequest and StartupMessage.
const OPENINGS_MAX: usize = 4;

/// Why a connection does not become a session.
pub enum StartupFailure {
    /// The packet was a CancelRequest, or the client left. Nothing is sent in response.
    Silent,
    /// The client's SSLRequest was accepted, and startup begins again over TLS.
    Tls,
    /// The connection is refused with this FATAL error.
    Refused(SqlError),
    /// The client has only asked where to get a token. It gets this FATAL error, but its login has not failed.
    Discovery(SqlError),
}

impl From<WireError> for StartupFailure {
    fn from(error: WireError) -> Self {
        fatal(&error).map_or(StartupFailure::Silent, StartupFailure::Refused)
    }
}
impl From<SqlError> for StartupFailure {
    fn from(error: SqlError) -> Self {
        StartupFailure::Refused(error)
    }
}
impl From<io::Error> for StartupFailure {
    fn from(_: io::Error) -> Self {
        StartupFailure::Silent
    }
}

/// Returns the FATAL error to send for a wire error; `None` if the connection is already gone.
pub fn fatal(error: &WireError) -> Option<SqlError> {
    let state = match error {
        WireError::Io(_) => return None,
        WireError::Frame(BadFrame::TooLong(_)) => SqlState::PROGRAM_LIMIT_EXCEEDED,
        WireError::Frame(_) | WireError::Startup(_) => SqlState::PROTOCOL_VIOLATION,
        WireError::Unread(error) => return Some(error.clone().fatal()),
        WireError::Skipped(message) => return Some(SqlError::from(*message).fatal()),
    };
    Some(SqlError::new(state, error.to_string()).fatal())
}

/// What a port offers and demands, and what a connection has.
#[derive(Clone, Copy, Debug)]
pub struct Encryption {
    /// Whether the port has a certificate.
    pub is_offered: bool,
    /// Whether a client without TLS is refused.
    pub is_required: bool,
    /// Whether the TLS handshake has been made.
    pub is_active: bool,
}

/// What a client has connected for.
pub enum Opening {
    /// A session.
    Startup(Startup),
    /// A CancelRequest, with its process id and its secret. Nothing is sent in response.
    Cancel(u32, Bytes),
}

/// Returns the address of the client on a new connection. That is the peer, unless that is one of `balancers`. Returns
/// `None` if the connection is to be closed, because it has no valid header.
pub async fn client_address(balancers: &Balancers, stream: &TcpStream, permit: &PreauthPermit) -> Option<SocketAddr> {
    match balancers.client_address(stream, permit.address).await {
        Ok(address) => address.map(|address| SocketAddr::new(address.ip().to_canonical(), address.port())),
        Err(missing) => {
            tracing::info!(target: gateway::backend::SQL_LOG, from = %permit.address, reason = %missing, "a SQL connection was refused");
            let mut report = BytesMut::new();
            Backend(&mut report, pg::Encoding::default()).report(&sql_error!(PROTOCOL_VIOLATION, "{missing}").fatal());
            // The buffer of a new socket has room for the error, unless the peer is gone.
            let _ = rustix::net::send(stream, &report, SendFlags::DONTWAIT | SendFlags::NOSIGNAL);
            None
        }
    }
}

/// Performs the TLS handshake with a client. `is_direct` means that it has sent no SSLRequest.
pub async fn accept_tls<S: AsyncRead + AsyncWrite + Unpin>(
    tls: &Tls,
    stream: S,
    is_direct: bool,
) -> io::Result<AcceptedConnection<S>> {
    let accepted = tls.accept(stream, POSTGRESQL).await?;
    // Direct TLS requires ALPN. It prevents cross-protocol attacks, in which a TLS connection meant for another
    // service is redirected to this port.
    if is_direct && accepted.stream.get_ref().1.alpn_protocol() != Some(POSTGRESQL) {
        return Err(io::Error::other("the client began with TLS and did not name the protocol (ALPN)"));
    }
    Ok(accepted)
}

/// Waits for the startup message or a cancel request, and answers the requests for encryption before it.
pub async fn hello<S: AsyncRead + AsyncWrite + Unpin>(
    wire: &mut MessageStream<S>,
    encryption: Encryption,
) -> Result<Opening, StartupFailure> {
    let accepts_tls = encryption.is_offered && !encryption.is_active;
    for _ in 0..OPENINGS_MAX {
        match wire.opening().await? {
            None => return Err(StartupFailure::Silent),
            Some(PgWireFrontendMessage::Startup(_)) if encryption.is_required && !encryption.is_active => {
                return Err(StartupFailure::Refused(tls_required_error()));
            }
            Some(PgWireFrontendMessage::Startup(hello)) => {
                negotiate_version(&hello, wire);
                return Ok(Opening::Startup(hello));
            }
            Some(PgWireFrontendMessage::CancelRequest(request)) => {
                return Ok(Opening::Cancel(request.pid as u32, request.secret_key.to_bytes()));
            }
            Some(PgWireFrontendMessage::SslNegotiation(SslNegotiationMetaMessage::PostgresSsl(_))) if accepts_tls => {
                if wire.has_unread_input() {
                    return Err(StartupFailure::Refused(unencrypted_data_error()));
                }
                wire.send_byte(SslResponse::BYTE_ACCEPT).await?;
                return Err(StartupFailure::Tls);
            }
            // Decline a request for encryption that is not available: GSSAPI, or TLS.
            Some(_) => wire.send_byte(SslResponse::BYTE_REFUSE).await?,
        }
    }

    let error = sql_error!(PROTOCOL_VIOLATION, "too many encryption requests before the startup packet");
    Err(StartupFailure::Refused(error.fatal()))
}

/// Sends NegotiateProtocolVersion if the client asked for a newer version or for protocol extensions.
fn negotiate_version<S: AsyncRead + AsyncWrite + Unpin>(hello: &Startup, wire: &mut MessageStream<S>) {
    // Parameters named `_pq_.*` request protocol extensions. FlareDB supports none, so all are reported as unknown.
    let unknown: Vec<String> = hello.parameters.keys().filter(|name| name.starts_with("_pq_.")).cloned().collect();
    let requested_minor = hello.protocol_number_minor;
    let (_, newest) = NEWEST.version_number();
    if requested_minor > newest || !unknown.is_empty() {
        wire.say().negotiate_version(requested_minor.min(newest), unknown);
    }
}

/// Returns the user name from the startup message.
pub fn user(hello: &Startup) -> Result<&str, SqlError> {
    hello.parameters.get("user").map(String::as_str).filter(|user| !user.is_empty()).ok_or_else(|| {
        sql_error!(INVALID_AUTHORIZATION_SPECIFICATION, "no PostgreSQL user name specified in startup packet")
    })
}

/// The database that the client wants: by default the one with the user's name.
pub fn database(hello: &Startup) -> Result<&str, SqlError> {
    hello.parameters.get("database").map(String::as_str).filter(|name| !name.is_empty()).map_or_else(|| user(hello), Ok)
}

/// The error (SQLSTATE 57P03) for a client that connects before the node has joined its cluster.
pub fn starting_up() -> SqlError {
    sql_error!(CANNOT_CONNECT_NOW, "the database system is starting up")
        .with_hint("This node has not found its cluster yet; ask /readyz or flaredb ctl cluster status.")
}
pub(crate) fn tls_required_error() -> SqlError {
    sql_error!(INVALID_AUTHORIZATION_SPECIFICATION, "connections without TLS are not accepted")
        .with_hint("Connect with sslmode=require, or better verify-full.")
}
/// The error for plaintext that follows an SSLRequest, which a man in the middle could have injected.
fn unencrypted_data_error() -> SqlError {
    sql_error!(PROTOCOL_VIOLATION, "received unencrypted data after SSL request")
        .with_detail("This could be either a client-software bug or evidence of an attempted man-in-the-middle attack.")
}

/// Returns whether the client asks for a replication connection. Fails if it asks for an unknown or unsupported kind.
pub fn asks_for_replication(hello: &Startup) -> Result<bool, SqlError> {
    hello.parameters.get("replication").map(String::as_str).map_or(Ok(false), session::asks_for_replication)
}

/// Returns the parameters of the session that an authenticated client asks for.
pub fn session_parameters(
    hello: &Startup,
    system_user: Option<String>,
    client_address: SocketAddr,
    server_address: SocketAddr,
) -> Result<gateway::config::Startup, SqlError> {
    let settings = hello.parameters.iter().filter(|(name, _)| is_setting(name));
    Ok(gateway::config::Startup {
        user: user(hello)?.to_owned(),
        database: database(hello)?.to_owned(),
        parameters: settings.map(|(name, value)| (name.clone(), value.clone())).collect(),
        client_address: client_address.to_string(),
        server_address: server_address.to_string(),
        is_replication: asks_for_replication(hello)?,
        system_user,
        ..Default::default()
    })
}

/// Loads the database's catalog, and creates the session. Fails as [`SqlNode::connect`] does.
pub async fn open_session(sql_node: &Arc<SqlNode>, startup: gateway::config::Startup) -> Result<Session, SqlError> {
    sql_node.open_database(&startup.database).await?;
    sql_node.connect(startup)
}

/// Logs the connection, and writes all startup responses except the first ReadyForQuery. The client speaks version
/// 3.`protocol_minor` of the protocol.
pub fn welcome<S: AsyncRead + AsyncWrite + Unpin>(
    session: &mut Session,
    client_address: &str,
    has_tls: bool,
    protocol_minor: u32,
    wire: &mut MessageStream<S>,
) {
    session.log().connection(client_address, if has_tls { "TLS" } else { "plain" });
    let secret = generate_cancel_key(protocol_minor);
    session.backend().set_secret(secret.clone());

    wire.encoding = session.client_encoding();
    let mut say = wire.say();
    say.message(Authentication::Ok);
    for (name, value) in session.take_parameter_changes().iter() {
        say.parameter_status(name, value);
    }
    say.key_data(session.backend().pid, secret);
}

/// Generates a session's cancel key for protocol 3.`minor`. Before 3.2 the key has exactly four bytes.
fn generate_cancel_key(minor: u32) -> Bytes {
    const BYTES_3_0: usize = 4;
    // Use a version 4 UUID as the source of secure random bytes. Its first four bytes are fully random.
    let random = Bytes::copy_from_slice(Uuid::new_v4().as_bytes());
    if minor < 2 { random.slice(..BYTES_3_0) } else { random }
}

fn is_setting(key: &str) -> bool {
    !matches!(key, "user" | "database" | "replication") && !key.starts_with("_pq_.")
}

#[cfg(test)]
mod tests {
    #[test]
    fn secrets_fit_their_protocol() {
        assert_eq!((super::generate_cancel_key(0).len(), super::generate_cancel_key(2).len()), (4, 16));
        assert_ne!(super::generate_cancel_key(2), super::generate_cancel_key(2));
    }
}
