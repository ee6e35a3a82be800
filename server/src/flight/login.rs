//! Logins: a Handshake with a Basic header opens a session, and returns its Bearer token.
//!
//! The header `database` names the database. As on the SQL port, the default is the user's name.

use std::{collections::HashMap, sync::Arc};

use base64::{Engine, engine::general_purpose::STANDARD_NO_PAD};
use catalog::error::{SqlError, SqlResult, SqlState};
use gateway::{
    config::Startup,
    login::{LoginRequest, RequiredCredential},
};
use hyper::{HeaderMap, header::AUTHORIZATION};
use tokio::sync::watch;
use uuid::Uuid;

use super::{Port, session::SessionHandle};
use crate::{
    password,
    pgwire::{login::throttle_attempt, startup::starting_up},
    preauth_limit::PreauthPermit,
};

/// Sessions by token.
pub(super) type Sessions = HashMap<String, Arc<SessionHandle>>;

/// One connection: who is at its other end, and the sessions that it has opened.
pub(super) struct Client {
    pub port: Arc<Port>,
    pub permit: PreauthPermit,
    pub has_tls: bool,
    /// The common name of the client's verified certificate.
    pub certificate: Option<String>,
    /// The open sessions. The channel is closed once the connection has ended.
    pub sessions: watch::Sender<Sessions>,
}

fn refusal(message: &str) -> SqlError {
    SqlError::new(SqlState::INVALID_AUTHORIZATION_SPECIFICATION, message)
}

fn authorization<'a>(headers: &'a HeaderMap, scheme: &str) -> Option<&'a str> {
    headers.get_all(AUTHORIZATION).iter().find_map(|value| {
        let (name, credentials) = value.to_str().ok()?.split_once(' ')?;
        name.eq_ignore_ascii_case(scheme).then_some(credentials)
    })
}

/// Returns the user and password of a Basic header. Some drivers leave the padding of base64 out.
fn basic_credentials(headers: &HeaderMap) -> Option<(String, String)> {
    let decoded = STANDARD_NO_PAD.decode(authorization(headers, "Basic")?.trim_end_matches('=')).ok()?;
    let (user, password) = str::from_utf8(&decoded).ok()?.split_once(':')?;
    (!user.is_empty()).then(|| (user.to_owned(), password.to_owned()))
}

impl Client {
    /// Returns the session of a call's token. Fails with 28000.
    pub fn session(&self, headers: &HeaderMap) -> SqlResult<Arc<SessionHandle>> {
        let token = authorization(headers, "Bearer").ok_or_else(|| refusal("log in with a user name first"))?;
        let session = self.sessions.borrow().get(token).cloned();
        session.ok_or_else(|| refusal("the session has ended, or belongs to another connection: log in again"))
    }

    /// Authenticates the client and opens a session. Returns its token. Fails like a login on the SQL port.
    pub async fn log_in(self: &Arc<Self>, headers: &HeaderMap) -> SqlResult<String> {
        let (listener, address) = (&self.port.sql_listener, self.permit.address);
        if listener.config().tls_required && !self.has_tls {
            return Err(refusal("connections without TLS are not accepted").with_hint("Connect with grpc+tls://."));
        }
        let (user, password) = basic_credentials(headers).ok_or_else(|| refusal("the login has no user name"))?;
        let database = headers.get("database").map(|name| String::from_utf8_lossy(name.as_bytes()).into_owned());
        let database = database.unwrap_or_else(|| user.clone());
        let sql_node = listener.sql_node.get().ok_or_else(starting_up)?;
        let certificate = self.certificate.as_deref();
        let request =
            LoginRequest { user: &user, database: &database, address: address.ip(), tls: self.has_tls, certificate };
        let required = sql_node.gateway().proof(&request).await?;
        let system_user = match &required {
            RequiredCredential::None => None,
            RequiredCredential::Certificate => Some(format!("cert:CN={user}")),
            RequiredCredential::Password(_) | RequiredCredential::Md5Password(_) => {
                let is_right = password::matches(&self.port.password_checks, &user, password, required).await;
                throttle_attempt(listener.throttle(), address.ip(), &user, is_right).await?;
                if !is_right {
                    let message = format!("password authentication failed for user \"{user}\"");
                    return Err(SqlError::new(SqlState::INVALID_PASSWORD, message));
                }
                Some(format!("password:{user}"))
            }
        };
        let slot = listener.claim_session(sql_node.gateway(), &user)?;
        let startup =
            Startup { user, database, client_address: address.to_string(), system_user, ..Startup::default() };
        let session = sql_node.connect(startup)?;
        session.log().connection(&address.to_string(), if self.has_tls { "Flight SQL, TLS" } else { "Flight SQL" });
        let (handle, serving) = SessionHandle::new(session, &self.port);
        let (token, client) = (Uuid::new_v4().simple().to_string(), Arc::clone(self));
        self.sessions.send_modify(|sessions| drop(sessions.insert(token.clone(), Arc::clone(&handle))));
        if self.sessions.is_closed() {
            handle.lose_client();
        }
        self.permit.leave();
        let ended_token = token.clone();
        listener.run_session_task(async move {
            serving.await;
            drop(slot);
            client.sessions.send_modify(|sessions| drop(sessions.remove(&ended_token)));
        });
        Ok(token)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_basic_header_may_lack_its_padding() {
        let read = |text: &str| basic_credentials(&HeaderMap::from_iter([(AUTHORIZATION, text.parse().unwrap())]));
        let expected = Some(("ann".to_owned(), "a:b".to_owned()));
        assert_eq!([read("Basic YW5uOmE6Yg=="), read("basic YW5uOmE6Yg")], [expected.clone(), expected]);
        assert_eq!([read("Basic OmE"), read("Basic !"), read("Bearer YW5uOmE6Yg")], [None, None, None]);
    }
}
