//! Authenticates a client, between its startup message and its session.
//!
//! ```text
//!  user ── Gateway::proof ─┬─ RequiredCredential::None ──────────────────────────────────────▶ welcome
//!                          ├─ RequiredCredential::Password ── SCRAM-SHA-256, -PLUS over TLS ─▶ welcome, or 28P01
//!                          ├─ RequiredCredential::Md5Password ── MD5 challenge ──────────────▶ welcome, or 28P01
//!                          └─ RequiredCredential::External ── OAUTHBEARER, or a password ────▶ welcome, or 28000
//! ```
//!
//! The server stores a [`Verifier`], never the password, and the SCRAM exchange reveals neither. Over TLS, channel
//! binding keeps a man in the middle from relaying the exchange. The crate `pgwire` implements SCRAM.
//!
//! `gateway::login` decides which client has to authenticate, and how.

use std::net::SocketAddr;

use catalog::error::{SqlError, SqlState};
use gateway::{
    Gateway,
    audit_log::log_refused_login,
    login::{
        ExternalCredential, LoginRequest, RequiredCredential, Verifier,
        provider::{OAuth, Provider},
    },
};
use pgwire::{
    api::auth::sasl::{
        SCRAM_SHA_256_METHOD, SCRAM_SHA_256_PLUS_METHOD,
        scram::{ScramSecret, ScramServerAuth},
    },
    error::PgWireError,
    messages::{
        PgWireFrontendMessage,
        startup::{Authentication, MESSAGE_TYPE_BYTE_PASSWORD_MESSAGE_FAMILY, PasswordMessageFamily, Startup},
    },
};
use platform::{clock::on_thread, port_secret::socket_owner};
use tokio::io::{AsyncRead, AsyncWrite};

use super::{
    authenticator::{Authenticator, certificate_identity, check_password_transport, not_confirmed, wrong_password},
    oauth_bearer,
    startup::{self, StartupFailure},
    wire::MessageStream,
};

/// The facts about a client's connection that authentication needs.
#[derive(Debug)]
pub struct ClientInfo {
    /// The client's address.
    pub address: SocketAddr,
    /// The address to which the client has connected.
    pub local_address: SocketAddr,
    /// Whether the client has come through a load balancer that sends the PROXY protocol.
    pub is_balanced: bool,
    /// Whether these facts are what `flaredb proxy` has reported.
    pub is_proxied: bool,
    /// The common name of the client's verified certificate.
    pub certificate: Option<String>,
    /// The SCRAM channel binding to the server's certificate; `None` without TLS.
    pub tls: Option<ScramServerAuth>,
}

fn scram_secret(verifier: Verifier) -> ScramSecret {
    let Verifier { iterations, salt, stored_key, server_key } = verifier;
    ScramSecret::Verifier { salt, iterations, stored_key, server_key }
}

/// Writes the audit line of a login that has ended with `error`.
pub fn log_refusal(hello: &Startup, client_info: &ClientInfo, error: &SqlError) {
    let user = startup::user(hello).unwrap_or_default();
    let database = startup::database(hello).unwrap_or_default();
    let transport = if client_info.tls.is_some() { "TLS" } else { "plain" };
    log_refused_login(transport, client_info.address, user, database, &error.message);
}

/// Returns how a client that has connected `from` one address `to` another must authenticate. Fails as
/// [`Gateway::proof`] does.
pub async fn required_credential(
    gateway: &Gateway,
    applicant: &LoginRequest<'_>,
    from: SocketAddr,
    to: SocketAddr,
) -> Result<RequiredCredential, SqlError> {
    let required = gateway.proof(applicant).await?;

    let catalog = gateway.known_catalog();
    let depends_on_os_user =
        gateway::login::admits_node_user(catalog.roles(), catalog.configuration(), gateway.trust(), applicant.user);
    if depends_on_os_user && on_thread(move || socket_owner::is_own(from, to).unwrap_or(false)).await {
        return Ok(RequiredCredential::None);
    }
    Ok(required)
}

/// Authenticates the client, and returns its SYSTEM_USER. Fails with FATAL 28000 or 28P01 if it is rejected, and 08P01
/// on a protocol violation.
pub async fn authenticate<S: AsyncRead + AsyncWrite + Unpin>(
    gateway: &Gateway,
    authenticator: &Authenticator,
    hello: &Startup,
    wire: &mut MessageStream<S>,
    client_info: &ClientInfo,
) -> Result<Option<String>, StartupFailure> {
    let user = startup::user(hello)?;
    let database = startup::database(hello)?;
    let address = client_info.address.ip();
    let applicant = LoginRequest {
        user,
        database,
        address,
        tls: client_info.tls.is_some(),
        certificate: client_info.certificate.as_deref(),
        is_proxied: client_info.is_proxied,
    };
    // A load balancer must not lend its own user to its clients.
    let required = if client_info.is_balanced {
        gateway.proof(&applicant).await?
    } else {
        required_credential(gateway, &applicant, client_info.address, client_info.local_address).await?
    };
    let verifier = match required {
        RequiredCredential::None => return Ok(None),
        RequiredCredential::Certificate => return Ok(certificate_identity(&applicant)),
        RequiredCredential::External(external) => {
            return authenticate_externally(gateway, authenticator, &applicant, &external, wire).await.map(Some);
        }
        RequiredCredential::Password(verifier) => verifier,
        RequiredCredential::Md5Password(hash) => {
            let salt = uuid::Uuid::new_v4().as_bytes()[..4].to_vec();
            wire.say().message(Authentication::MD5Password(salt.clone()));
            let answer = read_password(wire).await?;

            let is_right = hash.accepts(&salt, &answer);
            authenticator.record_attempt(address, user, is_right).await.map_err(SqlError::from)?;
            if !is_right {
                return Err(wrong_password(user).into());
            }
            return Ok(Some(format!("md5:{user}")));
        }
    };

    let scram = client_info.tls.clone().unwrap_or_default();
    let plus = scram.supports_channel_binding().then_some(SCRAM_SHA_256_PLUS_METHOD);
    let methods: Vec<String> = plus.into_iter().chain([SCRAM_SHA_256_METHOD]).map(str::to_owned).collect();

    wire.say().message(Authentication::SASL(methods.clone()));
    let first = read_auth_response(wire).await?.into_sasl_initial_response().map_err(malformed_message_error)?;
    if !methods.contains(&first.auth_method) {
        return Err(protocol_violation("client selected an invalid SASL authentication mechanism"));
    }
    let data = first.data.unwrap_or_default();
    let (challenge, pending) =
        scram.on_client_first_message_with_secret(&data, scram_secret(verifier)).map_err(malformed_message_error)?;

    wire.say().message(Authentication::SASLContinue(challenge.into()));
    let last = read_auth_response(wire).await?.into_sasl_response().map_err(malformed_message_error)?;
    let verdict = pending.on_client_final_message(&last.data);
    authenticator.record_attempt(address, user, verdict.is_ok()).await.map_err(SqlError::from)?;
    let signature = verdict.map_err(|error| match error {
        PgWireError::InvalidPassword(_) => StartupFailure::from(wrong_password(user)),
        other => malformed_message_error(other),
    })?;
    wire.say().message(Authentication::SASLFinal(signature.into()));
    Ok(Some(format!("scram-sha-256:{user}")))
}

/// Asks for a token or a directory's password, and returns the client's SYSTEM_USER. Only one mechanism is offered,
/// because libpq never tries a second one, and some drivers fail on a list with OAUTHBEARER.
async fn authenticate_externally<S: AsyncRead + AsyncWrite + Unpin>(
    gateway: &Gateway,
    authenticator: &Authenticator,
    applicant: &LoginRequest<'_>,
    external: &ExternalCredential,
    wire: &mut MessageStream<S>,
) -> Result<String, StartupFailure> {
    let options = match &external.provider {
        Provider::OAuth(options) if !options.token_as_password => options,
        provider => {
            check_password_transport(provider, applicant)?;
            wire.say().message(Authentication::CleartextPassword);
            let password = read_password(wire).await?;
            let verdict = authenticator.check_external(applicant, external, &password, gateway.now_us()).await;
            return verdict.map_err(|refusal| StartupFailure::from(SqlError::from(refusal)));
        }
    };

    let token = read_bearer_token(wire).await?;
    if token.is_empty() {
        send_issuer(wire, options).await?;
        return Err(StartupFailure::Discovery(not_confirmed(&external.provider, applicant.user)));
    }

    let verdict = authenticator.check_external(applicant, external, &token, gateway.now_us()).await;
    if verdict.is_err() {
        // The login counts as refused even if the client leaves without its acknowledgement.
        let _ = send_issuer(wire, options).await;
    }
    verdict.map_err(|refusal| StartupFailure::from(SqlError::from(refusal)))
}

async fn read_bearer_token<S: AsyncRead + AsyncWrite + Unpin>(
    wire: &mut MessageStream<S>,
) -> Result<String, StartupFailure> {
    let malformed = || protocol_violation("malformed OAUTHBEARER message");
    wire.say().message(Authentication::SASL(vec![oauth_bearer::MECHANISM.to_owned()]));
    let first = read_auth_response(wire).await?.into_sasl_initial_response().map_err(|_| malformed())?;
    if first.auth_method != oauth_bearer::MECHANISM {
        return Err(protocol_violation("client selected an invalid SASL authentication mechanism"));
    }

    let data = first.data.unwrap_or_default();
    oauth_bearer::parse_token(&data).map(str::to_owned).ok_or_else(malformed)
}

/// Tells the client where to get a token, and reads its acknowledgement.
async fn send_issuer<S: AsyncRead + AsyncWrite + Unpin>(
    wire: &mut MessageStream<S>,
    options: &OAuth,
) -> Result<(), StartupFailure> {
    wire.say().message(Authentication::SASLContinue(oauth_bearer::error_response(options).into()));
    read_auth_response(wire).await.map(drop)
}

async fn read_password<S: AsyncRead + AsyncWrite + Unpin>(
    wire: &mut MessageStream<S>,
) -> Result<String, StartupFailure> {
    let message = read_auth_response(wire).await?.into_password();
    message.map(|message| message.password).map_err(|_| protocol_violation("malformed password message"))
}

/// Reads the client's next SASL or password message. Refuses any other unread, since the client is unauthenticated.
async fn read_auth_response<S: AsyncRead + AsyncWrite + Unpin>(
    wire: &mut MessageStream<S>,
) -> Result<PasswordMessageFamily, StartupFailure> {
    wire.flush().await?;
    let kind = wire.peek().await?.ok_or(StartupFailure::Silent)?;
    if kind != MESSAGE_TYPE_BYTE_PASSWORD_MESSAGE_FAMILY {
        return Err(protocol_violation(format!("expected SASL response, got message type {kind}")));
    }

    match wire.message().await?.ok_or(StartupFailure::Silent)?.decode() {
        Ok(PgWireFrontendMessage::PasswordMessageFamily(response)) => Ok(response),
        _ => Err(protocol_violation("malformed SASL response")),
    }
}

fn malformed_message_error(error: PgWireError) -> StartupFailure {
    tracing::debug!(%error, "a client does not keep to the SCRAM exchange");
    protocol_violation("malformed SCRAM message")
}

fn protocol_violation(message: impl Into<String>) -> StartupFailure {
    StartupFailure::Refused(SqlError::new(SqlState::PROTOCOL_VIOLATION, message))
}
