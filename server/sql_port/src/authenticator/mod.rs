//! Checks the secret that a client has sent as it is: a password or a token. The SQL port, Flight SQL and the web
//! console share one [`Authenticator`], and with it the throttle for failed logins.
//!
//! ```text
//!  RequiredCredential ─┬─ Password, Md5Password ── password: the role's verifier
//!                      └─ External ─┬─ issuers: the issuer's keys ── token: signature and claims ─┬─ user map
//!                                   └─ directory: an LDAP bind ───────────────────────────────────┘
//! ```
//!
//! A login that waits for a provider holds no lock or permit that other logins need. A provider that cannot be reached
//! says nothing about the secret, so the throttle does not count that login. The client learns only that its login
//! failed; the reason goes to the log.

mod directory;
mod issuers;
mod token;
mod verdict;

use std::{net::IpAddr, sync::Arc};

use catalog::error::{SqlError, SqlState, sql_error};
use futures::FutureExt;
use gateway::login::{ExternalCredential, LoginRequest, RequiredCredential, provider::Provider, throttle::Throttle};
use kv::{Clock, MonotonicClock};
use parking_lot::Mutex;
use platform::clock::{SystemClock, Tasks};
use tokio::sync::Semaphore;

use self::{issuers::Issuers, verdict::Failure};
use crate::password;

/// A node's state for checking passwords and tokens.
pub struct Authenticator {
    throttle: Mutex<Throttle>,
    issuers: Issuers,
}

/// The reason why a login is refused.
#[derive(Debug)]
pub enum Refusal {
    /// Too many logins of this user from this address have failed.
    Throttled,
    /// The secret was not accepted.
    Failed(SqlError),
}

impl From<Refusal> for SqlError {
    fn from(refusal: Refusal) -> SqlError {
        match refusal {
            Refusal::Throttled => not_authorized("too many failed logins, try again later".to_owned()),
            Refusal::Failed(error) => error,
        }
    }
}

fn not_authorized(message: String) -> SqlError {
    SqlError::new(SqlState::INVALID_AUTHORIZATION_SPECIFICATION, message)
}

/// Returns the error 28P01 for a wrong password.
pub(crate) fn wrong_password(user: &str) -> SqlError {
    sql_error!(INVALID_PASSWORD, "password authentication failed for user \"{user}\"")
}

/// Returns the error 28000 for a login that `provider` has not confirmed.
pub(crate) fn not_confirmed(provider: &Provider, user: &str) -> SqlError {
    let method = match provider {
        Provider::OAuth(_) => "OAuth bearer",
        Provider::Ldap(_) => "LDAP",
    };
    not_authorized(format!("{method} authentication failed for user \"{user}\""))
}

/// Fails with 28000 if the client would send a token as its password without TLS.
pub(crate) fn check_password_transport(provider: &Provider, request: &LoginRequest<'_>) -> Result<(), SqlError> {
    if matches!(provider, Provider::OAuth(_)) && !request.tls {
        return Err(not_authorized("a token is accepted as a password only over TLS".to_owned()));
    }
    Ok(())
}

/// Returns the SYSTEM_USER of a client that its certificate has identified.
pub(crate) fn certificate_identity(request: &LoginRequest<'_>) -> Option<String> {
    request.certificate.map(|name| format!("cert:CN={name}"))
}

impl Authenticator {
    /// Creates the state. The keys of token issuers are fetched among `node_tasks`.
    pub(crate) fn new(node_tasks: Tasks) -> Self {
        Authenticator { throttle: Mutex::default(), issuers: Issuers::new(node_tasks, SystemClock) }
    }

    /// Checks what the client has sent as its password, and returns its SYSTEM_USER. `permits` limits the number of
    /// passwords that are hashed at once. `now_us` is cluster time, in microseconds since 1970 UTC.
    pub async fn check_password(
        &self,
        request: &LoginRequest<'_>,
        required: &RequiredCredential,
        password: String,
        permits: &Arc<Semaphore>,
        now_us: u64,
    ) -> Result<Option<String>, Refusal> {
        let user = request.user;
        match required {
            RequiredCredential::None => Ok(None),
            RequiredCredential::Certificate => Ok(certificate_identity(request)),
            RequiredCredential::External(external) => {
                check_password_transport(&external.provider, request).map_err(Refusal::Failed)?;
                self.check_external(request, external, &password, now_us).await.map(Some)
            }
            RequiredCredential::Password(_) | RequiredCredential::Md5Password(_) => {
                let is_right = password::matches(permits, user, password, required.clone()).await;
                self.record_attempt(request.address, user, is_right).await?;
                if is_right { Ok(Some(format!("password:{user}"))) } else { Err(Refusal::Failed(wrong_password(user))) }
            }
        }
    }

    /// Checks a token or a directory's password, and returns the client's SYSTEM_USER.
    pub(crate) async fn check_external(
        &self,
        request: &LoginRequest<'_>,
        external: &ExternalCredential,
        secret: &str,
        now_us: u64,
    ) -> Result<String, Refusal> {
        let user = request.user;
        // A client that is refused anyway must not go on guessing at the provider. A success is not recorded.
        let is_right = true;
        self.throttle.lock().attempt(SystemClock.now(), request.address, user, is_right).ok_or(Refusal::Throttled)?;

        let verdict = self.identify(external, user, secret, now_us).boxed().await;
        match &verdict {
            Ok(_) => {}
            Err(Failure::Rejected(reason)) => {
                tracing::info!(user, from = %request.address, reason = reason.as_str(), "an external login failed");
            }
            Err(Failure::Unavailable(reason)) => {
                tracing::warn!(user, reason = reason.as_str(), "an identity provider is not available");
            }
        }

        if !matches!(verdict, Err(Failure::Unavailable(_))) {
            self.record_attempt(request.address, user, verdict.is_ok()).await?;
        }
        verdict.map_err(|_| Refusal::Failed(not_confirmed(&external.provider, user)))
    }

    async fn identify(
        &self,
        external: &ExternalCredential,
        user: &str,
        secret: &str,
        now_us: u64,
    ) -> Result<String, Failure> {
        let (identity, system_user) = match &external.provider {
            Provider::OAuth(options) => {
                let key_id = token::key_id(secret)?;
                let keys = self.issuers.keys(&options.issuer, key_id.as_deref()).await?;
                let identity = token::verify(secret, &keys, options, now_us)?;
                let system_user = format!("oauth:{identity}");
                (identity, system_user)
            }
            Provider::Ldap(options) => {
                let dn = directory::authenticate(options, user, secret).await?;
                (user.to_owned(), format!("ldap:{dn}"))
            }
        };

        if !external.identities.contains(&identity) {
            return Err(Failure::Rejected(format!("the role does not exist, or \"{identity}\" is not mapped to it")));
        }
        Ok(system_user)
    }

    /// Records a login attempt, and waits as long as the failed ones before it require.
    pub(crate) async fn record_attempt(&self, address: IpAddr, user: &str, is_right: bool) -> Result<(), Refusal> {
        let wait = self.throttle.lock().attempt(SystemClock.now(), address, user, is_right);
        let wait = wait.ok_or(Refusal::Throttled)?;
        if !wait.is_zero() {
            SystemClock.sleep(wait).await;
        }
        Ok(())
    }
}
