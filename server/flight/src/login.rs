//! Logins: a Handshake with a Basic header opens a session, and returns its Bearer token.
//!
//! The header `database` names the database. As on the SQL port, the default is the user's name.

use std::{
    collections::HashMap,
    sync::{Arc, Weak},
    time::Duration,
};

use base64::{Engine, engine::general_purpose::STANDARD_NO_PAD};
use catalog::error::{SqlError, SqlResult, SqlState, sql_error};
use gateway::{
    audit_log::log_refused_login,
    config::Startup,
    login::{LoginRequest, RequiredCredential},
};
use hyper::{HeaderMap, header::AUTHORIZATION};
use kv::Clock;
use platform::{clock::SystemClock, preauth_limit::PreauthPermit};
use sql_port::startup::starting_up;
use tokio::sync::watch;
use uuid::Uuid;

use super::{Port, results::ResultStream, session::SessionHandle, status::violation};

/// How long a session outlives its last connection, so that its client can connect again. Its locks stay that long.
const RECONNECT_GRACE: Duration = Duration::from_secs(5);

/// Sessions by token.
pub(super) type Sessions = HashMap<String, Arc<SessionHandle>>;

/// A session, and how its client has logged in. Dropping it ends the session.
pub(super) struct Login {
    port: Arc<Port>,
    token: String,
    session: Arc<SessionHandle>,
    database: String,
    has_tls: bool,
    /// What the login rules asked of the client.
    credential: RequiredCredential,
}

impl Drop for Login {
    fn drop(&mut self) {
        self.port.logins.lock().remove(&self.token);
        self.session.lose_client();
    }
}

/// One connection: who is at its other end, and the sessions that it has used.
pub(super) struct Client {
    pub port: Arc<Port>,
    pub permit: PreauthPermit,
    /// Counts the connection in the place of `permit`, from its first login on.
    pub slot: std::sync::OnceLock<tokio::sync::OwnedSemaphorePermit>,
    pub memory: Arc<sql_port::grpc_calls::ConnectionMemory>,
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

/// Returns the token of a Bearer header.
pub(super) fn bearer_token(headers: &HeaderMap) -> Option<String> {
    authorization(headers, "Bearer").map(str::to_owned)
}

/// Returns the user and password of a Basic header. Some drivers leave the padding of base64 out.
fn basic_credentials(headers: &HeaderMap) -> Option<(String, String)> {
    let decoded = STANDARD_NO_PAD.decode(authorization(headers, "Basic")?.trim_end_matches('=')).ok()?;
    let (user, password) = str::from_utf8(&decoded).ok()?.split_once(':')?;
    (!user.is_empty()).then(|| (user.to_owned(), password.to_owned()))
}

fn is_password(required: &RequiredCredential) -> bool {
    matches!(required, RequiredCredential::Password(_) | RequiredCredential::Md5Password(_))
}

/// Returns whether a login that has proved `proved` lacks a secret that `required` asks for.
fn lacks_secret(proved: &RequiredCredential, required: &RequiredCredential) -> bool {
    match required {
        RequiredCredential::External(_) => proved != required,
        _ => is_password(required) && !is_password(proved),
    }
}

impl Client {
    /// Returns the session of a call's token. Fails with 28000 if there is none, or if this connection has less
    /// protection than the login had, or needs a password that the login did not give.
    pub async fn session(self: &Arc<Self>, token: Option<String>) -> SqlResult<Arc<SessionHandle>> {
        let token = token.ok_or_else(|| refusal("log in with a user name first"))?;
        let attached_session = self.sessions.borrow().get(&token).cloned();
        if let Some(session) = attached_session {
            return Ok(session);
        }

        let login = self.port.logins.lock().get(&token).and_then(Weak::upgrade);
        let login = login.ok_or_else(|| refusal("the session has ended, or is on another node: log in again"))?;
        if login.has_tls && !self.has_tls {
            return Err(refusal("the session needs a connection with TLS").with_hint("Connect with grpc+tls://."));
        }

        let required = self.required_credential(&login.session.user, &login.database).await?;
        if lacks_secret(&login.credential, &required) {
            return Err(refusal("this connection needs a password: log in again"));
        }

        self.claim_slot()?;
        let session = Arc::clone(&login.session);
        self.attach(login);
        Ok(session)
    }

    /// Counts the connection among those that have logged in. Fails with 53300 if they are too many.
    fn claim_slot(&self) -> SqlResult<()> {
        if self.slot.get().is_none() {
            let slot = Arc::clone(&self.port.connection_slots).try_acquire_owned().map_err(|_| {
                sql_error!(TOO_MANY_CONNECTIONS, "sorry, too many clients already")
                    .with_detail("The limit of open files allows no more Flight SQL connections.")
            })?;
            self.slot.get_or_init(|| slot);
            self.permit.leave();
        }
        Ok(())
    }

    /// Keeps a login until its session ends, or until [`RECONNECT_GRACE`] after the end of this connection.
    fn attach(self: &Arc<Self>, login: Arc<Login>) {
        self.sessions.send_modify(|sessions| drop(sessions.insert(login.token.clone(), Arc::clone(&login.session))));

        let client = Arc::clone(self);
        self.port.tasks.run("Flight SQL login", async move {
            let absence = async {
                client.sessions.closed().await;
                SystemClock.sleep(RECONNECT_GRACE).await;
            };
            tokio::select! {
                () = login.session.await_end() => {}
                () = absence => {}
            }
            client.sessions.send_modify(|sessions| drop(sessions.remove(&login.token)));
        });
    }

    /// Returns the result of a ticket, once. It may come from another session of the same user, because a driver logs
    /// in again to read a partition. Fails with 08P01.
    pub fn redeem_ticket(&self, session: &SessionHandle, ticket: &[u8]) -> SqlResult<ResultStream> {
        let result = session.take_result(ticket).or_else(|| {
            // Dropping a login takes the lock, so none is dropped while it is held.
            let logins: Vec<Arc<Login>> = self.port.logins.lock().values().filter_map(Weak::upgrade).collect();
            logins
                .iter()
                .filter(|login| login.session.role == session.role && (self.has_tls || !login.has_tls))
                .find_map(|login| login.session.take_result(ticket))
        });
        result.ok_or_else(|| violation("the ticket is unknown, has expired or has been used"))
    }

    /// Returns what the login rules ask of this connection. Fails if they refuse it.
    async fn required_credential(&self, user: &str, database: &str) -> SqlResult<RequiredCredential> {
        let sql_node = self.port.sql_listener.sql_node.get().ok_or_else(starting_up)?;
        let request = self.login_request(user, database);
        sql_port::login::required_credential(
            sql_node.gateway(),
            &request,
            self.permit.address,
            self.permit.local_address,
        )
        .await
    }

    fn login_request<'a>(&'a self, user: &'a str, database: &'a str) -> LoginRequest<'a> {
        let address = self.permit.address.ip();
        LoginRequest {
            user,
            database,
            address,
            tls: self.has_tls,
            certificate: self.certificate.as_deref(),
            is_proxied: false,
        }
    }

    /// Authenticates the client and opens a session. Returns its token. Fails like a login on the SQL port.
    pub async fn log_in(self: &Arc<Self>, headers: &HeaderMap) -> SqlResult<String> {
        if self.port.sql_listener.config().tls_required && !self.has_tls {
            return Err(refusal("connections without TLS are not accepted").with_hint("Connect with grpc+tls://."));
        }

        let (user, password) = basic_credentials(headers).ok_or_else(|| refusal("the login has no user name"))?;
        let database = headers.get("database").map(|name| String::from_utf8_lossy(name.as_bytes()).into_owned());
        let database = database.unwrap_or_else(|| user.clone());

        let token = self.open_session(user.clone(), password, database.clone()).await;
        if let Err(error) = &token {
            log_refused_login(self.transport(), self.permit.address, &user, &database, &error.message);
        }
        token
    }

    fn transport(&self) -> &'static str {
        if self.has_tls { "Flight SQL, TLS" } else { "Flight SQL" }
    }

    async fn open_session(self: &Arc<Self>, user: String, password: String, database: String) -> SqlResult<String> {
        let listener = &self.port.sql_listener;
        let address = self.permit.address;
        let sql_node = listener.sql_node.get().ok_or_else(starting_up)?;

        let credential = self.required_credential(&user, &database).await?;
        let request = self.login_request(&user, &database);
        let system_user = listener
            .authenticator()
            .check_password(&request, &credential, password, &self.port.password_checks, sql_node.gateway().now_us())
            .await?;

        let slot = listener.claim_session(sql_node.gateway(), &user)?;
        self.claim_slot()?;
        let startup = Startup {
            user: user.clone(),
            database: database.clone(),
            client_address: address.to_string(),
            server_address: self.permit.local_address.to_string(),
            system_user,
            ..Startup::default()
        };
        sql_node.open_database(&startup.database).await?;
        let session = sql_node.connect(startup)?;
        session.log().connection(&address.to_string(), self.transport());

        let (session, serving) = SessionHandle::new(session, user, &self.port);
        let token = Uuid::new_v4().simple().to_string();
        let port = Arc::clone(&self.port);
        let has_tls = self.has_tls;
        let login = Arc::new(Login { port, token: token.clone(), session, database, has_tls, credential });
        self.port.logins.lock().insert(token.clone(), Arc::downgrade(&login));
        self.attach(login);

        listener.run_session_task(async move {
            serving.await;
            drop(slot);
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
